"""Harness that runs beacon nodes on one shared chain over a simulated, faulty network."""

import heapq
import random
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import cache, lru_cache

import msgspec
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

from consensus.beacon.block_items import BeaconContext, DealCertificate, Opening
from consensus.beacon.dealer import QUIET_ROLLS
from consensus.beacon.participant import Beacon
from consensus.beacon.state import BeaconState, SettledRoll
from consensus.crypto.signing import (
    Domain,
    SigningKey,
    build_envelope,
    parse_envelope,
    sign_envelope,
    verify,
)
from consensus.encoding import Digest, decode_as, digest, encode
from consensus.evidence import Offence, OffenceKind, verify_evidence
from consensus.protocol.effects import Effect, LogRecord, Now, PeerFault, Persist, Recovered, Send
from consensus.protocol.messages import FrameType, frame, parse_frame
from consensus.protocol.validators import ValidatorIndex, Validators, bitmap, quorum
from consensus.vss.dealing import Dealing, ack_payload
from consensus.vss.keys import BoxKey
from consensus.vss.reveal import RevealPayload

DELAY_MS = 20
STEPS_MAX = 10
"""Maximum number of steps of one node at one instant. More steps indicate an endless loop."""
CHAIN = digest("chain", b"beacon tests")

cached_verify = lru_cache(10_000)(verify)
"""Every node verifies the same signatures, and most tests start with the same dealings."""


@cache
def make_signers(n: int) -> list[SigningKey]:
    """Return the validators' keys in index order."""
    keys = [SigningKey(digest("signer", bytes((i,)))) for i in range(n)]
    return sorted(keys, key=lambda key: key.public_key)


def make_box_secrets(n: int) -> list[bytes]:
    return [digest("box", bytes((i,))) for i in range(n)]


def box_public_key(secret: bytes) -> bytes:
    return X25519PrivateKey.from_private_bytes(secret).public_key().public_bytes_raw()


def make_context(n: int, chain_id: bytes = CHAIN, epoch: int = 0) -> BeaconContext:
    keys = tuple(signer.public_key for signer in make_signers(n))
    return BeaconContext(chain_id, epoch, Validators(keys, digest("lead", b"")), cached_verify)


def corrupt_share(dealing: Dealing, index: int, holder: int, share: bytes) -> None:
    """Make the dealing inconsistent: commit to `share` as the holder's share of secret `index`."""
    rows = [list(row) for row in dealing.shares]
    rows[holder][index] = share
    dealing.commit(rows)


def make_dealing(n: int, dealer: int, batch: int = 0, epoch: int = 0) -> Dealing:
    """Return an honest dealing that is a deterministic function of the arguments."""
    entropy = digest("entropy", encode((n, dealer, batch, epoch)))
    return Dealing(CHAIN, epoch, dealer, batch, t=quorum(n), n=n, entropy=entropy)


def sign_deal(dealing: Dealing, n: int) -> bytes:
    signer = make_signers(n)[dealing.header.dealer]
    return sign_envelope(signer, Domain.DEAL, CHAIN, encode(dealing.header))


def sign_ack(dealing: Dealing, n: int, holder: int) -> bytes:
    signer = make_signers(n)[holder]
    envelope = sign_envelope(signer, Domain.ACK, CHAIN, ack_payload(dealing.header))
    return parse_envelope(envelope).signature


def certify(
    dealing: Dealing, n: int, ackers: Sequence[int], published: Sequence[int] = ()
) -> DealCertificate:
    """Return a deal certificate with the given acks and published shares, valid or not."""
    return DealCertificate(
        1,
        sign_deal(dealing, n),
        bitmap(ackers, n),
        tuple(sign_ack(dealing, n, holder) for holder in ackers),
        bitmap(published, n),
        dealing.grid(published) if published else b"",
    )


def open_secret(dealing: Dealing, index: int, holders: Sequence[int]) -> Opening:
    """Return the opening of secret `index` from the shares of `holders`."""
    shares = b"".join(dealing.shares[holder][index] for holder in holders)
    path = b"".join(dealing.shares_for(0).outer_path(index))
    return Opening(bitmap(holders, len(dealing.shares)), shares, path)


def open_void_secret(dealing: Dealing, index: int, holders: Sequence[int]) -> Opening:
    """Return an opening that claims, with the shares of `holders`, that the secret is void."""
    good = open_secret(dealing, index, holders)
    paths = [b"".join(dealing.shares_for(holder).inner_path(index)) for holder in holders]
    fault = (dealing.shares_for(0).roots[index], *paths)
    return Opening(good.holders, good.shares, good.path, fault)


@dataclass
class BeaconNode:
    """One validator's beacon, with its fake disk and the peer faults that it reported."""

    beacon: Beacon
    disk: list[LogRecord] = field(default_factory=list)
    alive: bool = True
    fault_reports: list[PeerFault[ValidatorIndex]] = field(default_factory=list)


class CrashError(Exception):
    """Raised by an `on_effect` callback to crash a node between two effects."""


FrameFilter = Callable[[int, int, bytes], Sequence[bytes]]
"""Maps (recipient, sender, frame) to the frames that are delivered."""


class BeaconTable:
    """A table of `n` beacon nodes with a virtual clock and a simulated network.

    There is no consensus: a block is final at every live node as soon as `add_block` creates it.
    """

    def __init__(
        self,
        n: int,
        seed: int = 1,
        *,
        needs_secrets: bool = True,
        on_effect: Callable[[int, Effect], None] = lambda _node, _effect: None,
        frame_filter: FrameFilter = lambda _to, _sender, frame: (frame,),
        jitter_ms: int = 0,
    ) -> None:
        """Start all nodes on the genesis state.

        Args:
            n: The number of validators.
            seed: The seed of `self.random`, which also draws the network jitter.
            needs_secrets: Whether the table needs secrets. If False, no node starts a dealing.
            on_effect: Called with the node index and the effect before each effect is performed.
            frame_filter: Applied to every frame that a node sends.
            jitter_ms: The maximum random delay that is added to `DELAY_MS`.
        """
        self.n = n
        self.random = random.Random(seed)
        self.signers = make_signers(n)
        self.box_secrets = make_box_secrets(n)
        self.box_keys = tuple(map(box_public_key, self.box_secrets))
        self.context = make_context(n)
        self.state = BeaconState.genesis(self.context)
        self.hash: bytes = digest("block", b"genesis")
        self.height = 0
        self.now_ms = 1_000
        self.needs_secrets = needs_secrets
        self.settled: list[SettledRoll] = []
        self.sent: list[tuple[int, int, bytes]] = []
        self.queue: list[tuple[int, int, int, int, bytes]] = []
        self.frame_count = 0
        self.frame_filter = frame_filter
        """Can drop, duplicate or replace each frame. Tests may reassign it at any time."""
        self.jitter_ms = jitter_ms
        self.on_effect = on_effect
        self.nodes = [BeaconNode(self.make_beacon(i)) for i in range(n)]
        for i in range(n):
            self.notify_final(i)

    @property
    def now(self) -> Now:
        return Now(self.now_ms, self.now_ms)

    def make_beacon(self, i: int, records: Sequence[LogRecord] = (), epoch: int = 0) -> Beacon:
        """Return a new beacon for node `i`, recovered from `records`."""
        return Beacon(
            make_context(self.n, epoch=epoch),
            ValidatorIndex(i),
            self.signers[i],
            BoxKey(self.box_secrets[i]),
            self.box_keys,
            Recovered.of(records),
        )

    # Nodes.

    def crash(self, i: int) -> None:
        self.nodes[i].alive = False

    def restart(self, i: int) -> None:
        node = self.nodes[i]
        node.beacon = self.make_beacon(i, node.disk)
        node.alive = True
        self.notify_final(i)

    def notify_final(self, i: int) -> None:
        """Notify node `i` that the table's current state is final."""
        self.nodes[i].beacon.finalized(
            self.state.fork(), self.now, block=self.hash, needed=self.needs_secrets
        )
        self.perform_effects(i)

    def perform_effects(self, i: int) -> None:
        """Advance node `i` and perform its effects until it has none left or crashes."""
        node = self.nodes[i]
        steps = 0
        while node.alive:
            effects = node.beacon.advance(self.now)
            if not effects:
                break
            steps += 1
            assert steps <= STEPS_MAX, f"node {i} keeps producing effects: {effects[-1]}"
            try:
                for effect in effects:
                    self.on_effect(i, effect)
                    self._perform_effect(i, node, effect)
            except CrashError:
                node.alive = False

    def _perform_effect(self, i: int, node: BeaconNode, effect: Effect) -> None:
        match effect:
            case Persist(records):
                node.disk.extend(records)
            case Send(recipient, frame):
                for j in range(self.n) if recipient is None else (recipient,):
                    if j != i:
                        self.sent.append((j, i, frame))
                        for copy in self.frame_filter(j, i, frame):
                            self.enqueue(j, i, copy)
            case PeerFault():
                node.fault_reports.append(effect)
            case _:
                raise AssertionError(effect)

    # Network and time.

    def enqueue(self, recipient: int, sender: int, frame: bytes) -> None:
        self.frame_count += 1
        jitter_ms = self.random.randrange(self.jitter_ms + 1)
        arrival_ms = self.now_ms + DELAY_MS + jitter_ms
        heapq.heappush(self.queue, (arrival_ms, self.frame_count, recipient, sender, frame))

    def run(self, ms: int = 200) -> None:
        """Deliver frames and fire timers for `ms` of virtual time."""
        end_ms = self.now_ms + ms
        while True:
            deadlines = [
                (node.beacon.deadline_ms, i)
                for i, node in enumerate(self.nodes)
                if node.alive and node.beacon.deadline_ms is not None
            ]
            next_ms, i = min(
                ((max(ms or 0, self.now_ms), i) for ms, i in deadlines), default=(end_ms + 1, 0)
            )
            if self.queue and self.queue[0][0] <= next_ms:
                if self.queue[0][0] > end_ms:
                    break
                self.now_ms, _, recipient, sender, frame = heapq.heappop(self.queue)
                self.deliver(recipient, sender, frame)
                continue
            if next_ms > end_ms:
                break
            self.now_ms = next_ms
            self.perform_effects(i)
        self.now_ms = end_ms

    def deliver(self, recipient: int, sender: int, frame: bytes) -> None:
        node = self.nodes[recipient]
        if node.alive:
            frame_type, message = parse_frame(frame)
            node.beacon.receive(ValidatorIndex(sender), frame_type, message, self.now)
            self.perform_effects(recipient)

    def deliver_dealing(
        self,
        dealing: Dealing,
        recipient: int,
        *,
        sender: int | None = None,
        deal: bytes | None = None,
    ) -> None:
        """Deliver a hand-made dealing to one holder.

        Args:
            dealing: The dealing, which is not the one that its dealer's node would create.
            recipient: The holder.
            sender: The peer that sends the message. The default is the dealer.
            deal: The signed deal header. The default has a valid signature by the dealer.
        """
        message = dealing.encrypt_for(
            recipient, self.box_keys[recipient], deal or sign_deal(dealing, self.n)
        )
        assert message is not None
        sender_index = dealing.header.dealer if sender is None else sender
        self.deliver(recipient, sender_index, frame(FrameType.DEAL, message))

    def last_reveal(self, holder: int) -> RevealPayload:
        """Return the payload of the most recent reveal that `holder` sent."""
        data = next(data for _, sender, data in reversed(self.sent)
                    if (sender, data[0]) == (holder, FrameType.REVEAL))  # fmt: skip
        return decode_as(parse_envelope(data[1:]).payload, RevealPayload)

    def make_reveal(self, holder: int, *, signer: int | None = None, **fields: object) -> bytes:
        """Return the holder's last reveal as an envelope, with `fields` replaced.

        The envelope has the holder's key id. If another `signer` is given, the signature is
        invalid.
        """
        payload = encode(msgspec.structs.replace(self.last_reveal(holder), **fields))
        signing_key = self.signers[holder if signer is None else signer]
        signature = sign_envelope(signing_key, Domain.REVEAL, CHAIN, payload)[-64:]
        return build_envelope(self.context.validators.kids[holder], payload, signature)

    def peer_faults(self, i: int) -> list[tuple[int, str]]:
        """Return (peer, error message) for each peer fault that node `i` reported."""
        return [(report.peer, report.fault) for report in self.nodes[i].fault_reports]

    # Blocks.

    def next_state(self) -> BeaconState:
        """Return a fork of the final state on which the next block can be executed."""
        state = self.state.fork()
        state.bind(self.hash)
        return state

    def add_block(self, proposer: int | None = None, *, close: bool = False) -> None:
        """Finalize a block with the system items of `proposer`, or of all live nodes.

        If `close` is True, the block also closes betting for a new roll.
        """
        state = self.next_state()
        live = [i for i in range(self.n) if self.nodes[i].alive]
        for i in live if proposer is None else (proposer,):
            for item in self.nodes[i].beacon.items(state):
                self.apply_item(state, item)
        self.height += 1
        if close:
            state.close(self.height)
        self.finalize_state(state)

    def apply_item(self, state: BeaconState, item: bytes) -> None:
        if item[1] == 1:
            assert state.add_certificate(item) is None
        else:
            settled = state.settle(item)
            assert isinstance(settled, SettledRoll), settled
            self.settled.append(settled)

    def finalize_state(self, state: BeaconState, late: Sequence[int] = ()) -> None:
        """Make `state` final, and notify all live nodes except those in `late`."""
        assert BeaconState.from_leaves(self.context, state.leaves()).root() == state.root()
        self.state = state
        self.hash = digest("block", Digest(self.hash) + state.root())
        for i in range(self.n):
            if self.nodes[i].alive and i not in late:
                self.notify_final(i)

    def deal_secrets(self) -> None:
        """Run until the nodes have dealt and certified all the secrets that they need."""
        for _ in range(4):
            self.run(600)
            self.add_block()

    def deal_second_batch(self) -> None:
        """Settle the rolls for which the second dealing waits, and let the nodes deal it."""
        while len(self.settled) < QUIET_ROLLS:
            assert self.roll() is not None
        self.deal_secrets()

    def roll(self, ms: int = 200) -> SettledRoll | None:
        """Close betting, run for `ms`, add a block, and return the settled roll if there is one."""
        before = len(self.settled)
        self.add_block(close=True)
        self.run(ms)
        self.add_block()
        return self.settled[-1] if len(self.settled) > before else None


def proven_offences(table: BeaconTable, node: int) -> list[tuple[int, OffenceKind]]:
    """Verify a node's evidence and return the sorted (offender, offence kind) pairs."""
    offences = []
    for proof in table.nodes[node].beacon.evidence:
        offence = verify_evidence(proof, table.context.validators, CHAIN, 0, verify)
        assert isinstance(offence, Offence), offence
        offences.append((int(offence.offender), offence.kind))
    return sorted(offences)


def count_frame_types(frames: Sequence[tuple[int, int, bytes]]) -> Counter[str]:
    return Counter(FrameType(frame[0]).name for _, _, frame in frames)


def assert_no_peer_faults(table: BeaconTable) -> None:
    assert [node.fault_reports for node in table.nodes] == [[]] * table.n
