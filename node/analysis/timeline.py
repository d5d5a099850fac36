"""Every message, vote, deadline and decision of a node, one line each."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from hashlib import blake2b
from itertools import count
from operator import itemgetter
from zlib import compress, decompress

from msgspec.msgpack import decode, encode

from consensus.crypto.signing import Envelope, parse_envelope
from consensus.encoding import DecodeError, decode_as
from consensus.protocol.effects import Committed, Halt, PeerFault, Send
from consensus.protocol.messages import (
    Blocks,
    Body,
    Certificate,
    DealMessage,
    Draft,
    FrameType,
    GetBlocks,
    Header,
    Message,
    Proposal,
    Status,
    VoteKind,
    block_hash,
    parse_frame,
    parse_vote,
)
from consensus.vss.dealing import AckPayload, DealHeader
from consensus.vss.reveal import RevealPayload
from node.analysis.run_cache import RecordedRun
from node.analysis.sources import Divergence, RunStarts, Step, Told, play
from node.analysis.time_format import clock
from node.game.receipts import describe
from node.game.registry import rules_of_table
from node.game.rules import GameRules
from node.proofs.receipt import operation_text
from node.recording.entries import Kind
from node.recording.playback import submission_of
from node.recording.ring_buffer import Gap
from node.replica.effects import Answer, Played, Rebased, ReplicaEffect
from node.replica.mempool import ActionBody
from node.replica.replica import Replica

HASH_CHARS = 8
"""Of a block's name: enough to tell those of an evening apart."""
FRAME_NAME_BYTES = 8
PACKED_MOMENTS = 1_000
"""Read together: few enough that a block or a view is found at once."""
KINDS = (
    *(number.name.lower() for number in FrameType if number is not FrameType.DRAFT),
    "junk", "start", "link", "submit", "relay", "entropy", "deadline", "end", "error",
    "final", "roll", "answer", "fault", "halt", "leap", "gap", "parted",
)  # fmt: skip
"""Of moments: messages, what else a node is told, and what comes of it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TimelineEvent:
    """Something that happened at a node. `ms` is the time of its day.

    `kind` is the name of a message, or what happened here; `way` is `<` for what came, `>` for what was
    sent, else empty. `peer` is a slot, -1 for all or nobody. `view` and `block` are 0 where none is meant.
    """

    ms: int
    node: str
    kind: str
    way: str = ""
    peer: int = -1
    view: int = 0
    block: int = 0
    text: str = ""
    frame: bytes = b""
    """A hash that names the message, to find it again at who sent it."""


@dataclass(frozen=True, slots=True)
class _Said:
    """What a message is about."""

    text: str
    view: int = 0
    block: int = 0
    hash: bytes = b""


class TimelineBuilder:
    """Turns what a recording tells into moments."""

    def __init__(self) -> None:
        """Begin before the first run."""
        self.name = "?"
        """Whose node it is, once that is known."""
        self.slot: int | None = None
        self.names: tuple[str, ...] = ()
        self._heights: dict[bytes, int] = {}  # of proposed blocks: a vote has the hash alone
        self._resumed = 0
        self._ms = 0

    def moments(self, told: Told) -> Iterator[TimelineEvent]:
        """Yield the moments of one input, in their order."""
        match told:
            case RunStarts(begun, _):
                self._resumed = len(begun.recovered)
            case Gap(where, why):
                yield self._moment("gap", f"{where}: {why}")
            case Divergence(given, error):
                self._ms = given.wall_ms
                yield self._moment("parted", str(error))
            case Step():
                yield from self._of_step(told)

    def _moment(
        self, kind: str, text: str, *, peer: int = -1, view: int = 0, block: int = 0
    ) -> TimelineEvent:
        assert kind in KINDS, f"nobody could ask for {kind}"
        return TimelineEvent(
            ms=self._ms, node=self.name, kind=kind, text=text, peer=peer, view=view, block=block
        )

    def _of_step(self, step: Step) -> Iterator[TimelineEvent]:
        replica, given = step.played.replica, step.given
        self._ms = given.wall_ms
        members = replica.final.membership.members
        if len(members) != len(self.names) or self.slot is None:
            self.names, self.slot = tuple(one.nickname for one in members), replica.player
            self.name = "?" if self.slot is None else self.names[self.slot]
        rules = rules_of_table(replica.setup.params.rules)
        assert not isinstance(rules, str), rules
        match Kind(given.kind):
            case Kind.RECEIVE:
                for peer, frame in given.given:
                    yield self._message("<", peer, frame, replica)
            case Kind.SUBMIT:
                for ticket, operation in given.given:
                    asked = submission_of(ticket, operation).operation
                    yield self._moment("submit", operation_text(asked, rules))
            case Kind.PEER_UP | Kind.PEER_DOWN as change:
                is_up = change is Kind.PEER_UP
                yield self._moment("link", "up" if is_up else "gone", peer=given.given[0][0])
            case Kind.END:
                yield self._moment("end", given.error or "stopped")
            case Kind.START:
                yield self._moment("start", f"with {_count(self._resumed, 'record')}")
            case kind:
                yield self._moment(kind.name.lower(), "")
        if given.error and given.kind != Kind.END:
            yield self._moment("error", given.error)
        for effect in step.effects:
            yield from self._effect(effect, replica, rules)

    def _message(self, way: str, peer: int, frame: bytes, replica: Replica) -> TimelineEvent:
        try:
            number, message = parse_frame(frame)
            said = _said_in(number, message, replica)
            kind = (FrameType.PROPOSAL if number is FrameType.DRAFT else number).name.lower()
        except DecodeError as error:
            kind, said = "junk", _Said(str(error))
        if said.hash and said.block:
            self._heights[said.hash] = said.block
        return TimelineEvent(
            ms=self._ms, node=self.name, kind=kind, way=way, peer=peer,
            view=said.view, block=self._heights.get(said.hash, said.block), text=said.text,
            frame=blake2b(frame, digest_size=FRAME_NAME_BYTES).digest(),
        )  # fmt: skip

    def _effect(
        self, effect: ReplicaEffect, replica: Replica, rules: GameRules
    ) -> Iterator[TimelineEvent]:
        match effect:
            case Send(to, frame):
                yield self._message(">", -1 if to is None else to, frame, replica)
            case Committed(height, name, header, body):
                text = f"{_short(name)} with {_count(len(body.actions), 'action')}"
                yield self._moment("final", text, view=header.view, block=height)
            case Played(height, result):
                for roll in result.rolls:
                    dice = " ".join(map(str, roll.dice)) or roll.failure
                    yield self._moment("roll", f"{roll.number} is {dice}", block=height)
            case Answer(_, height, receipt):
                yield self._moment("answer", describe(receipt, rules), block=height)
            case PeerFault(peer, fault):
                yield self._moment("fault", fault, peer=peer)
            case Halt(reason):
                yield self._moment("halt", reason)
            case Rebased(height):
                yield self._moment("leap", "goes on from a state that was fetched", block=height)
            case _:
                pass  # what is stored is sent, or follows from what came


def _short(name: bytes) -> str:
    return name.hex()[:HASH_CHARS]


def _count(many: int, what: str) -> str:
    return f"{many} {what}{'' if many == 1 else 's'}"


def _said_in(number: FrameType, message: Message, replica: Replica) -> _Said:
    """Return what a message says; raises `DecodeError` if its inner part is malformed."""
    match message:
        case Envelope():
            return _signed_in(number, message, replica)
        case Proposal(header, body, _) | Draft(header, body):
            block, items = decode_as(header, Header), decode_as(body, Body)
            counts = f"{_count(len(items.actions), 'action')}, {_count(len(items.system), 'item')}"
            name = block_hash(header)
            if isinstance(message, Draft):
                counts += ", ahead of its vote"
            return _Said(f"{_short(name)} with {counts}", block.view, block.height, name)
        case Certificate(kind, _, view, digest, signers):
            many = sum(byte.bit_count() for byte in signers)
            return _Said(f"{_vote(kind, digest)} by {many}", view, hash=digest)
        case Status(ask=ask, view=view, final_height=height):
            return _Said("asks, and stands here" if ask else "stands here", view, height)
        case DealMessage(deal):
            dealt = decode_as(parse_envelope(deal).payload, DealHeader)
            return _Said(f"batch {dealt.batch} of {_voter(dealt.dealer, replica)}")
        case GetBlocks(wanted, count):
            return _Said(f"{_count(count, 'block')} up to {_short(wanted)}")
        case Blocks(blocks=blocks):
            return _Said(_count(len(blocks), "block"))
        case _:
            return _Said("")


def _signed_in(number: FrameType, message: Envelope, replica: Replica) -> _Said:
    match number:
        case FrameType.VOTE:
            vote = parse_vote(message.payload)
            return _Said(_vote(vote.kind, vote.digest), vote.view, hash=vote.digest)
        case FrameType.ACTION:
            rules = rules_of_table(replica.setup.params.rules)
            assert not isinstance(rules, str), rules
            operations = decode_as(message.payload, ActionBody).operations
            return _Said(", ".join(operation_text(one, rules) for one in operations))
        case FrameType.ACK:
            acked = decode_as(message.payload, AckPayload)
            return _Said(f"batch {acked.batch} of {_voter(acked.dealer, replica)}")
        case FrameType.REVEAL:
            return _Said(f"shares of roll {decode_as(message.payload, RevealPayload).roll}")
        case _:
            return _Said("")


def _vote(kind: int, about: bytes) -> str:
    name = VoteKind(kind).name.lower()
    return name if kind == VoteKind.NULLIFY else f"{name} {_short(about)}"


def _voter(index: int, replica: Replica) -> str:
    membership = replica.final.membership
    if index >= len(membership.voters):  # a peer may say anything
        return f"voter {index}"
    return membership.members[membership.voters[index]].nickname


@dataclass(frozen=True, slots=True, kw_only=True)
class Filter:
    """Which moments to show; what is not set lets all pass. Times are those of the day in milliseconds."""

    since_ms: int | None = None
    until_ms: int | None = None
    peer: str = ""
    kinds: tuple[str, ...] = ()
    block: int | None = None
    view: int | None = None

    def is_in_time(self, one: TimelineEvent) -> bool:
        """Say whether a moment is of the chosen time."""
        return (self.since_ms is None or one.ms >= self.since_ms) and (
            self.until_ms is None or one.ms <= self.until_ms
        )

    def takes(self, one: TimelineEvent, names: Sequence[str]) -> bool:
        """Say whether to show a moment; `names` are the members' by slot."""
        return (
            self.is_in_time(one)
            and (not self.peer or (one.peer >= 0 and names[one.peer] == self.peer))
            and (not self.kinds or one.kind in self.kinds)
            and self.block in {None, one.block}
            and self.view in {None, one.view}
        )


@dataclass(frozen=True, slots=True)
class PackedMoments:
    """Some moments of one kind, each with its place among all; and their least and greatest numbers."""

    ms: tuple[int, int]
    blocks: tuple[int, int]
    views: tuple[int, int]
    packed: bytes

    @classmethod
    def of(cls, some: Sequence[tuple[int, TimelineEvent]]) -> "PackedMoments":
        """Pack them."""
        ms, blocks, views = (
            sorted(getattr(one, name) for _, one in some) for name in ("ms", "block", "view")
        )
        return cls(
            (ms[0], ms[-1]),
            (blocks[0], blocks[-1]),
            (views[0], views[-1]),
            compress(encode(some), level=1),
        )

    def read(self) -> list[tuple[int, TimelineEvent]]:
        """Unpack them."""
        return decode(decompress(self.packed), type=list[tuple[int, TimelineEvent]])

    def may_have(self, chosen: Filter) -> bool:
        """Say whether any of them may be chosen."""
        return (
            (chosen.since_ms is None or self.ms[1] >= chosen.since_ms)
            and (chosen.until_ms is None or self.ms[0] <= chosen.until_ms)
            and (chosen.block is None or self.blocks[0] <= chosen.block <= self.blocks[1])
            and (chosen.view is None or self.views[0] <= chosen.view <= self.views[1])
        )


@dataclass(frozen=True, slots=True)
class RunMoments:
    """All moments of a run by their kind."""

    slot: int | None
    names: tuple[str, ...]
    kinds: Mapping[str, Sequence[PackedMoments]]

    def chosen(self, chosen: Filter) -> list[TimelineEvent]:
        """Return the moments that a filter takes, in their order."""
        found = [
            (place, one)
            for kind, packs in self.kinds.items()
            if not chosen.kinds or kind in chosen.kinds
            for pack in packs
            if pack.may_have(chosen)
            for place, one in pack.read()
            if chosen.takes(one, self.names)
        ]
        return [one for _, one in sorted(found, key=itemgetter(0))]

    def votes_about(self, view: int) -> list[TimelineEvent]:
        """Return the votes that are packed with those in a view: of some hundred views."""
        return [
            one
            for pack in self.kinds.get("vote", ())
            if pack.views[0] <= view <= pack.views[1]
            for _, one in pack.read()
        ]

    @property
    def last_view(self) -> int:
        """The greatest view with a vote, 0 without any."""
        return max((pack.views[1] for pack in self.kinds.get("vote", ())), default=0)


def moments_of_run(run: RecordedRun) -> bytes:
    """Return the encoded `RunMoments` of a run."""
    narrator = TimelineBuilder()
    kinds: defaultdict[str, list[tuple[int, TimelineEvent]]] = defaultdict(list)
    place = count()
    for told in play(run.read()):
        for one in narrator.moments(told):
            kinds[one.kind].append((next(place), one))
    packed = {
        kind: [
            PackedMoments.of(moments[at : at + PACKED_MOMENTS])
            for at in range(0, len(moments), PACKED_MOMENTS)
        ]
        for kind, moments in kinds.items()
    }
    return encode(RunMoments(narrator.slot, narrator.names, packed))


def line_of(one: TimelineEvent, names: Sequence[str]) -> str:
    """Return a moment as a line for people."""
    whom = "all" if one.way and one.peer < 0 else names[one.peer] if one.peer >= 0 else ""
    width = max(map(len, names), default=1)
    about = " ".join(
        [f"view {one.view}"] * bool(one.view) + [f"block {one.block}"] * bool(one.block)
    )
    return (
        f"{clock(one.ms)}.{one.ms % 1_000:03} {one.node:{width}} {one.way or ' '} {whom:{width}} "
        f"{one.kind:12} {about:18} {one.text}"
    ).rstrip()


def facts_of_moment(one: TimelineEvent, names: Sequence[str]) -> dict[str, object]:
    """Return a moment as JSON holds it."""
    return {
        "ms": one.ms,
        "node": one.node,
        "way": one.way,
        "peer": names[one.peer] if one.peer >= 0 else "",
        "kind": one.kind,
        "view": one.view,
        "block": one.block,
        "text": one.text,
    }
