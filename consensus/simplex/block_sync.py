"""Block sync: fetch a certified block and its missing ancestors (PROTOCOL 10).

Headers are fetched backwards by hash from the certified block, until one extends a known block.
Bodies are then fetched forwards. Every response is verified against hashes that a certificate
proves, so one honest peer is enough. A Byzantine or unresponsive peer costs one timeout each time
that it is asked.
"""

from collections import deque
from collections.abc import Callable

from consensus.encoding import DecodeError, Digest, decode_as
from consensus.protocol.messages import (
    CERTIFIED_EVERY,
    HEADERS_PER_REQUEST_MAX,
    BlockHash,
    Blocks,
    Certificate,
    GetBlocks,
    Header,
    block_hash,
)
from consensus.protocol.timing import TIMER_MS_MAX
from consensus.protocol.validators import ValidatorIndex
from consensus.simplex.chain import Block, Chain, parse_block
from consensus.simplex.peers import Peers

HASHES_MAX = 100_000
"""Maximum number of hashes of missing blocks that one fetch holds (about 10 MB).

If more blocks are missing, the newest hashes are dropped and fetched again later.
"""
BODIES_PER_REQUEST = 16
BODIES_IN_FIRST_REQUEST = 4
"""The first request asks for this many full blocks, because usually only one block is missing."""
BLOCKS_BYTES_MAX = 768 << 10
"""Maximum size of the blocks in one response. It leaves room below the message size limit."""
FETCH_TIMEOUT_DELTAS = 4
"""Time that a peer has to respond to a block request, in multiples of the delay estimate Δ̂."""
TIMEOUT_DOUBLINGS_MAX = 6
"""The request timeout doubles after each consecutive timeout, at most this many times."""
STALLED_TIMEOUTS_MIN = 8
"""A fetch is stalled after this many timeouts in a row, or after one for each peer if that is more.
"""
REQUESTS_PER_TURN_MAX = 32
"""Maximum number of consecutive block requests to one peer, after which the next peer is asked. A
peer that answers each request just before the timeout thus delays only its own share of a long
fetch.
"""


class Fetch:
    """The download of a block that has a quorum certificate, and of its missing ancestors.

    That block is `target`. If `final` is True, it is finalized, so its ancestors can be applied as
    they arrive.
    """

    def __init__(self, target: BlockHash, *, final: bool, height: int) -> None:
        """Prepare to fetch the certified block `target` and its missing ancestors.

        `final` is True if `target` is known to be final. `height` is the local finalized height.
        """
        self.target = target
        self.final = final
        self.height = height
        self._hashes: deque[BlockHash] = deque(maxlen=HASHES_MAX)  # newest first
        self._next_hash = target  # hash of the next header to fetch
        self.is_connected = False
        self.is_fork = False  # the fetched chain does not contain the finalized block
        self._blocks: dict[BlockHash, Block] = {}

    def next_request(self) -> GetBlocks:
        """Return the next request of this fetch.

        It asks for older headers until they connect to the local chain, and then for bodies.
        """
        if not self.is_connected:
            if not self._hashes:
                return GetBlocks(self._next_hash, BODIES_IN_FIRST_REQUEST, 0)
            return GetBlocks(self._next_hash, HEADERS_PER_REQUEST_MAX, 1)
        for distance in range(min(BODIES_PER_REQUEST, len(self._hashes)), 0, -1):
            if self._hashes[-distance] not in self._blocks:
                return GetBlocks(self._hashes[-distance], distance, 0)
        raise AssertionError("all requested bodies have arrived, but none was consumed")

    def on_response(
        self, response: Blocks, is_known: Callable[[bytes], bool]
    ) -> tuple[list[int], str]:
        """Process a response to this or an earlier request. Unrequested blocks are ignored.

        Returns:
            The size in bytes of each accepted block, and an error message or "".
        """
        sizes: list[int] = []
        if response.blocks and block_hash(response.blocks[0][0]) != response.hash:
            return sizes, "block does not match the requested hash"
        for header_bytes, body_bytes in response.blocks:
            header_hash = block_hash(header_bytes)
            if self.is_connected:
                fault = self._accept_body(header_hash, header_bytes, body_bytes)
            else:
                fault = self._accept_header(header_hash, header_bytes, body_bytes, is_known)
            if fault:
                return sizes, fault
            if fault is not None:
                sizes.append(len(header_bytes) + len(body_bytes) * (header_hash in self._blocks))
        return sizes, ""

    def _accept_header(
        self,
        header_hash: BlockHash,
        header_bytes: bytes,
        body_bytes: bytes,
        is_known: Callable[[bytes], bool],
    ) -> str | None:
        """Accept a fetched header if it is the next one on the way back to the local chain.

        Return "" if it was accepted, None if it is not that header, or an error message.
        """
        if header_hash != self._next_hash:
            return None
        try:
            header = decode_as(header_bytes, Header)
            if body_bytes and len(self._blocks) < BODIES_PER_REQUEST:
                self._blocks[header_hash] = parse_block(header_bytes, body_bytes)
        except DecodeError:
            return "malformed block"
        self._hashes.append(header_hash)
        self._next_hash = BlockHash(Digest(header.parent_hash))
        self.is_connected = is_known(header.parent_hash)
        self.is_fork = not self.is_connected and header.height <= self.height
        return ""

    def _accept_body(
        self, header_hash: BlockHash, header_bytes: bytes, body_bytes: bytes
    ) -> str | None:
        for distance in range(1, min(BODIES_PER_REQUEST, len(self._hashes)) + 1):
            if self._hashes[-distance] == header_hash:
                break
        else:
            return None
        if header_hash in self._blocks or not body_bytes:
            return None
        try:
            self._blocks[header_hash] = parse_block(header_bytes, body_bytes)
        except DecodeError:
            return "block body does not match its header"
        return ""

    def next_block(self) -> Block | None:
        """Remove and return the oldest block of this fetch, or None if it has not arrived yet."""
        if not self.is_connected or not self._hashes:
            return None
        block = self._blocks.pop(self._hashes[-1], None)
        if block is not None:
            self._hashes.pop()
        return block

    @property
    def is_done(self) -> bool:
        """True if `next_block` has returned every block of the fetch."""
        return self.is_connected and not self._hashes

    @property
    def is_dead_end(self) -> bool:
        """True if the block being fetched is on a fork and not final, so the fetch should end.

        This is no fault: a block can be notarized in a view that is also skipped (nullified), and
        later blocks then need not extend it.
        """
        return not self.final and self.is_fork


def serve_blocks(chain: Chain, request: GetBlocks) -> Blocks | None:
    """Return the response to a block request, or None if this node lacks the first block."""
    blocks: list[tuple[bytes, bytes]] = []
    certificates: list[Certificate] = []
    next_hash, size = request.hash, 0
    while len(blocks) < request.count and (stored := chain.bytes_of(next_hash)) is not None:
        header, body, certificate = stored
        size += len(header) + (0 if request.headers_only else len(body))
        if blocks and size > BLOCKS_BYTES_MAX:
            break
        blocks.append((header, b"" if request.headers_only else body))
        parsed = decode_as(header, Header)
        next_hash = parsed.parent_hash
        has_room = not request.headers_only and size <= BLOCKS_BYTES_MAX
        if certificate and has_room and parsed.height % CERTIFIED_EVERY == 0:
            certificates.append(decode_as(certificate, Certificate))
    return Blocks(request.hash, tuple(blocks), tuple(certificates)) if blocks else None


class Fetcher:
    """Downloads missing blocks, one `Fetch` at a time, from one peer at a time.

    It switches to another peer if the current one is slow, sends invalid data or is disconnected.
    """

    def __init__(self, chain: Chain, peers: Peers) -> None:
        self._chain = chain
        self._peers = peers
        self._fetch: Fetch | None = None
        self._peer = ValidatorIndex(0)
        self._outstanding_count = 0  # blocks of the pending request that have not arrived
        self._turn_requests = 0  # requests sent to `_peer` in a row
        self._timeouts = 0
        # abandoned targets; cleared when the finalized block changes
        self._dead_ends: dict[BlockHash, None] = {}
        self.deadline_ms: int | None = None
        # two conflicting chains are final, so more than f validators are Byzantine
        self.conflict = False
        self.has_stalled = False  # the coordinator resets this when it reports the stall

    def set_target(
        self, target: BlockHash | None, *, final: bool, leader: ValidatorIndex, start_ms: int = 0
    ) -> None:
        """Set the block to fetch, or cancel fetching if `target` is None.

        The first request goes to `leader` at once. If `start_ms` is given, the first request is
        instead sent at that time, to another peer that is likely to have the block. `final` says
        that `target` is known to be finalized. The fetch of such a block is completed before
        another fetch starts.
        """
        fetch = self._fetch
        if target is None or (final and fetch is not None and not fetch.final):
            fetch = self._fetch = None
        if fetch is not None and (fetch.target == target or fetch.final):
            return
        self._fetch = None
        self.deadline_ms = None
        if target is not None and (final or not self.is_dead_end(target)):
            self._fetch = Fetch(target, final=final, height=self._chain.final.height)
            self._timeouts = 0
            self._ask(self._peers.first_from(leader))
            self.deadline_ms = start_ms

    def _ask(self, peer: ValidatorIndex) -> None:
        """Direct the following block requests to `peer`, and make the first one due now."""
        self._peer, self._turn_requests, self.deadline_ms = peer, 0, 0

    def on_link_changed(self, peer: ValidatorIndex) -> None:
        """Handle a link that has opened or closed, by switching to the next peer if necessary.

        That is necessary if the pending request was sent to `peer`, or to a peer without a link.
        """
        is_lost = peer == self._peer or not self._peers[self._peer].is_linked
        if self._fetch is not None and is_lost:
            self._ask(self._peers.after(self._peer))

    def on_finalized(self) -> None:
        """Handle a newly finalized block by dropping the current fetch, so that it starts afresh.

        The fetch is kept if the headers downloaded so far already connect to the local chain.
        """
        self._dead_ends.clear()
        if self._fetch is not None and not self._fetch.is_connected:
            self._fetch = self.deadline_ms = None

    def next_request(self, now_ms: int, delta_ms: int) -> tuple[ValidatorIndex, GetBlocks] | None:
        """Return the next request and the peer to send it to, or None if no request is due."""
        if self._fetch is None or self.deadline_ms is None or now_ms < self.deadline_ms:
            return None
        has_timed_out = self.deadline_ms > 0
        if has_timed_out and not self._turn_requests:  # Only the delay from `set_target` has ended.
            self._ask(self._peers.next_ahead(self._peer, self._chain.final.view))
        elif has_timed_out or self._turn_requests >= REQUESTS_PER_TURN_MAX:
            self._timeouts += has_timed_out
            if has_timed_out and self._timeouts % max(STALLED_TIMEOUTS_MIN, len(self._peers)) == 0:
                self.has_stalled = True
            self._ask(self._peers.after(self._peer))
        self._turn_requests += 1
        request = self._fetch.next_request()
        self._outstanding_count = request.count
        timeout_ms = FETCH_TIMEOUT_DELTAS * delta_ms << min(self._timeouts, TIMEOUT_DOUBLINGS_MAX)
        self.deadline_ms = now_ms + min(timeout_ms, TIMER_MS_MAX)
        return self._peer, request

    def on_response(self, sender: ValidatorIndex, response: Blocks, fault: str = "") -> str:
        """Process a block response and return an error message or "".

        If the caller already found a `fault` in the response, no block is accepted.
        """
        fetch = self._fetch
        if fetch is None:
            return fault
        was_connected = fetch.is_connected
        sizes: list[int] = []
        if not fault:
            sizes, fault = fetch.on_response(response, self._can_extend)
        # Only a completed request postpones the timeout, or a peer could supply one block at a time
        # and keep this node from asking anyone else. Blocks from all peers add up, or a peer could
        # make a full response look short by sending one of its blocks first.
        self._outstanding_count -= len(sizes)
        is_complete = (
            self._outstanding_count <= 0
            or 2 * sum(sizes) >= BLOCKS_BYTES_MAX
            or fetch.is_connected is not was_connected
        )
        if sender == self._peer and (fault or (sizes and not is_complete)):
            self._ask(self._peers.after(self._peer))
        elif sizes and is_complete:
            self._timeouts = self.deadline_ms = 0
        self.conflict = fetch.final and fetch.is_fork
        if fetch.is_dead_end:
            self._dead_ends[fetch.target] = None
            self._fetch = self.deadline_ms = None
        return fault

    def is_dead_end(self, target: BlockHash) -> bool:
        """Return True if this node gave up fetching `target` because that block is on a fork.

        The node forgets such blocks whenever it finalizes another one.
        """
        return target in self._dead_ends

    def next_block(self) -> tuple[Block, bool] | None:
        """Return the next fetched block in height order, and whether it is known to be final."""
        fetch = self._fetch
        while fetch is not None and (block := fetch.next_block()) is not None:
            if block.header.height > self._chain.final.height:
                return block, fetch.final
        if fetch is not None and fetch.is_done:
            self._fetch = self.deadline_ms = None
        return None

    def _can_extend(self, parent_hash: bytes) -> bool:
        """Return True if a fetched block can extend the local block with hash `parent_hash`."""
        if self._fetch is None or not self._fetch.final:
            return self._chain.tip_of(parent_hash) is not None
        _, root = self._chain.trace(BlockHash(Digest(parent_hash)), executed=False)
        return root == self._chain.final.hash
