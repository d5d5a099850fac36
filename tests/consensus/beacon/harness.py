"""Beacon machines around one chain of beacon states, over a network that a test can spoil."""

import heapq
import random
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import cache

import msgspec
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

from consensus.beacon.block_items import DealCertificate, Opening
from consensus.beacon.participant import Beacon, BeaconContext, BeaconState, SettledRoll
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
"""Of one node at one moment: what is said again there and then would never end."""
CHAIN = digest("chain", b"beacon tests")


@cache
def make_signers(n: int) -> list[SigningKey]:
    """Return the validators' keys in index order."""
    keys = [SigningKey(digest("signer", bytes((i,)))) for i in range(n)]
    return sorted(keys, key=lambda key: key.public_key)


def make_box_secrets(n: int) -> list[bytes]:
    return [digest("box", bytes((i,))) for i in range(n)]


def box_public(secret: bytes) -> bytes:
    return X25519PrivateKey.from_private_bytes(secret).public_key().public_bytes_raw()


def make_context(n: int, chain_id: bytes = CHAIN, epoch: int = 0) -> BeaconContext:
    keys = tuple(signer.public_key for signer in make_signers(n))
    return BeaconContext(chain_id, epoch, Validators(keys, digest("lead", b"")), verify)


def spoil(dealing: Dealing, index: int, holder: int, share: bytes) -> None:
    """Make a dealer's trick of a dealing: one leaf commits to another share."""
    rows = [list(row) for row in dealing.shares]
    rows[holder][index] = share
    dealing.commit(rows)


def make_dealing(n: int, dealer: int, batch: int = 0, epoch: int = 0) -> Dealing:
    """Return a dealing as an honest dealer makes it; equal arguments, equal dealings."""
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
    """Return a certificate of these holders, whether they are enough or not."""
    return DealCertificate(
        1,
        sign_deal(dealing, n),
        bitmap(ackers, n),
        tuple(sign_ack(dealing, n, holder) for holder in ackers),
        bitmap(published, n),
        dealing.grid(published) if published else b"",
    )


def open_secret(dealing: Dealing, index: int, holders: Sequence[int]) -> Opening:
    """Return the opening of one secret by these holders."""
    shares = b"".join(dealing.shares[holder][index] for holder in holders)
    path = b"".join(dealing.part(0).outer_path(index))
    return Opening(bitmap(holders, len(dealing.shares)), shares, path)


def condemn_secret(dealing: Dealing, index: int, holders: Sequence[int]) -> Opening:
    """Return the proof by these holders that the dealer shared no secret there."""
    good = open_secret(dealing, index, holders)
    paths = [b"".join(dealing.part(holder).inner_path(index)) for holder in holders]
    fault = (dealing.part(0).roots[index], *paths)
    return Opening(good.holders, good.shares, good.path, fault)


@dataclass
class BeaconNode:
    """One machine with its disk."""

    beacon: Beacon
    disk: list[LogRecord] = field(default_factory=list)
    alive: bool = True
    reports: list[PeerFault[ValidatorIndex]] = field(default_factory=list)


class CrashError(Exception):
    """A test stops a node between two effects."""


Filter = Callable[[int, int, bytes], Sequence[bytes]]
"""From receiver, sender and frame to the frames that arrive."""


class BeaconTable:
    """The chain is one list of states that all nodes take as final when `block` makes one."""

    def __init__(
        self,
        n: int,
        seed: int = 1,
        *,
        wanted: bool = True,
        watch: Callable[[int, Effect], None] = lambda _node, _effect: None,
        spoil: Filter = lambda _to, _sender, frame: (frame,),
        jitter_ms: int = 0,
    ) -> None:
        self.n = n
        self.random = random.Random(seed)
        self.signers = make_signers(n)
        self.box_secrets = make_box_secrets(n)
        self.box_keys = tuple(map(box_public, self.box_secrets))
        self.context = make_context(n)
        self.state = BeaconState.genesis(self.context)
        self.hash: bytes = digest("block", b"genesis")
        self.height = 0
        self.now_ms = 1_000
        self.wanted = wanted
        self.settled: list[SettledRoll] = []
        self.sent: list[tuple[int, int, bytes]] = []
        self.queue: list[tuple[int, int, int, int, bytes]] = []
        self.count = 0
        self.spoil = spoil
        """What arrives of a frame: nothing, itself, copies, another."""
        self.jitter_ms = jitter_ms
        self.watch = watch
        self.nodes = [BeaconNode(self.machine(i)) for i in range(n)]
        for i in range(n):
            self.finalize_at(i)

    @property
    def now(self) -> Now:
        return Now(self.now_ms, self.now_ms)

    def machine(self, i: int, records: Sequence[LogRecord] = (), epoch: int = 0) -> Beacon:
        """Return the machine of a node that has these records, by default with an empty disk."""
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
        node.beacon = self.machine(i, node.disk)
        node.alive = True
        self.finalize_at(i)

    def finalize_at(self, i: int) -> None:
        self.nodes[i].beacon.finalized(
            self.state.fork(), self.now, block=self.hash, wanted=self.wanted
        )
        self.perform(i)

    def perform(self, i: int) -> None:
        node = self.nodes[i]
        steps = 0
        while node.alive:
            effects = node.beacon.advance(self.now)
            if not effects:
                break
            steps += 1
            assert steps <= STEPS_MAX, f"node {i} does not come to rest: {effects[-1]}"
            try:
                for effect in effects:
                    self.watch(i, effect)
                    self._perform_one(i, node, effect)
            except CrashError:
                node.alive = False

    def _perform_one(self, i: int, node: BeaconNode, effect: Effect) -> None:
        match effect:
            case Persist(records):
                node.disk.extend(records)
            case Send(to, frame):
                for j in range(self.n) if to is None else (to,):
                    if j != i:
                        self.sent.append((j, i, frame))
                        for copy in self.spoil(j, i, frame):
                            self.post(j, i, copy)
            case PeerFault():
                node.reports.append(effect)
            case _:
                raise AssertionError(effect)

    # Network and time.

    def post(self, to: int, sender: int, frame: bytes) -> None:
        self.count += 1
        late = self.random.randrange(self.jitter_ms + 1)
        at = self.now_ms + DELAY_MS + late
        heapq.heappush(self.queue, (at, self.count, to, sender, frame))

    def run(self, ms: int = 200) -> None:
        """Deliver messages and deadlines for a while."""
        end_ms = self.now_ms + ms
        while True:
            due = [
                (node.beacon.deadline_ms, i)
                for i, node in enumerate(self.nodes)
                if node.alive and node.beacon.deadline_ms is not None
            ]
            at, i = min(((max(ms or 0, self.now_ms), i) for ms, i in due), default=(end_ms + 1, 0))
            if self.queue and self.queue[0][0] <= at:
                if self.queue[0][0] > end_ms:
                    break
                self.now_ms, _, to, sender, frame = heapq.heappop(self.queue)
                self.deliver(to, sender, frame)
                continue
            if at > end_ms:
                break
            self.now_ms = at
            self.perform(i)
        self.now_ms = end_ms

    def deliver(self, to: int, sender: int, frame: bytes) -> None:
        node = self.nodes[to]
        if node.alive:
            number, message = parse_frame(frame)
            node.beacon.receive(ValidatorIndex(sender), number, message, self.now)
            self.perform(to)

    def deal(
        self, dealing: Dealing, to: int, *, by: int | None = None, deal: bytes | None = None
    ) -> None:
        """Let a dealer, whose machine is down, deal to a holder, perhaps `by` another's hands."""
        message = dealing.seal(to, self.box_keys[to], deal or sign_deal(dealing, self.n))
        assert message is not None
        sender = dealing.header.dealer if by is None else by
        self.deliver(to, sender, frame(FrameType.DEAL, message))

    def last_reveal(self, holder: int) -> RevealPayload:
        """Return what a holder revealed last."""
        data = next(data for _, sender, data in reversed(self.sent)
                    if (sender, data[0]) == (holder, FrameType.REVEAL))  # fmt: skip
        return decode_as(parse_envelope(data[1:]).payload, RevealPayload)

    def reveal_of(self, holder: int, *, signer: int | None = None, **fields: object) -> bytes:
        """Return the same with some fields changed, signed by the holder or in its name."""
        payload = encode(msgspec.structs.replace(self.last_reveal(holder), **fields))
        who = self.signers[holder if signer is None else signer]
        signature = sign_envelope(who, Domain.REVEAL, CHAIN, payload)[-64:]
        return build_envelope(self.context.validators.kids[holder], payload, signature)

    def faults(self, i: int) -> list[tuple[int, str]]:
        """Return whom a node reported, and for what."""
        return [(report.peer, report.fault) for report in self.nodes[i].reports]

    # Blocks.

    def draft(self) -> BeaconState:
        """Return the state that the next block is made on."""
        state = self.state.fork()
        state.bind(self.hash)
        return state

    def block(self, proposer: int | None = None, *, close: bool = False) -> None:
        """Make a block of what `proposer` (any live node by default) offers; all take it."""
        state = self.draft()
        live = [i for i in range(self.n) if self.nodes[i].alive]
        for i in live if proposer is None else (proposer,):
            for item in self.nodes[i].beacon.items(state):
                self.apply(state, item)
        self.height += 1
        if close:
            state.close(self.height)
        self.adopt(state)

    def apply(self, state: BeaconState, item: bytes) -> None:
        if item[1] == 1:
            assert state.add_certificate(item) is None
        else:
            settled = state.settle(item)
            assert isinstance(settled, SettledRoll), settled
            self.settled.append(settled)

    def adopt(self, state: BeaconState, late: Sequence[int] = ()) -> None:
        """Make a state final; those who are `late` are not told."""
        assert BeaconState.from_leaves(self.context, state.leaves()).root() == state.root()
        self.state = state
        self.hash = digest("block", Digest(self.hash) + state.root())
        for i in range(self.n):
            if self.nodes[i].alive and i not in late:
                self.finalize_at(i)

    def stock(self) -> None:
        """Let everybody deal until nobody wants to."""
        for _ in range(4):
            self.run(600)
            self.block()

    def roll(self, ms: int = 200) -> SettledRoll | None:
        """Close, let shares travel, and settle."""
        before = len(self.settled)
        self.block(close=True)
        self.run(ms)
        self.block()
        return self.settled[-1] if len(self.settled) > before else None


def proven(table: BeaconTable, node: int) -> list[tuple[int, OffenceKind]]:
    """Return whom a node can prove to have done what, by proofs that hold by themselves."""
    named = []
    for proof in table.nodes[node].beacon.evidence:
        offence = verify_evidence(proof, table.context.validators, CHAIN, 0, verify)
        assert isinstance(offence, Offence), offence
        named.append((int(offence.offender), offence.kind))
    return sorted(named)


def kinds(frames: Sequence[tuple[int, int, bytes]]) -> Counter[str]:
    return Counter(FrameType(frame[0]).name for _, _, frame in frames)


def no_reports(table: BeaconTable) -> None:
    assert [node.reports for node in table.nodes] == [[]] * table.n
