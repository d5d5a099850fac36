"""Turn a replay into timeline events: every message, vote, deadline and decision of a node."""

from bisect import insort
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import lru_cache
from hashlib import blake2b
from itertools import batched
from typing import get_args
from zlib import compress, decompress

import msgspec
from msgspec.msgpack import Decoder, decode, encode
from msgspec.structs import replace

from consensus.crypto.signing import SIGNATURE_BYTES, Domain, KeyId, build_envelope, key_id
from consensus.protocol.effects import (
    CertificateLogged,
    Committed,
    EvidenceLogged,
    Halt,
    PeerFault,
    Persist,
    Send,
)
from consensus.protocol.messages import Body, FrameType, VoteKind, frame
from node.analysis.clocks import RunClock
from node.analysis.describer import FRAME_KINDS, Describer, MessageInfo, roll_summary, short_hash
from node.analysis.facts import (
    FactFinder,
    Facts,
    Operations,
    block_facts,
    operations_facts,
    pack_facts,
)
from node.analysis.roster import Roster
from node.analysis.run_cache import RecordedRun
from node.analysis.sources import (
    Divergence,
    ReplayGap,
    ReplayItem,
    RunStarted,
    Step,
    Transcribed,
    replay_entries,
    with_corrected_times,
)
from node.analysis.transcript import BettingClosed, Nullified, SeenBlock, Signed, signed_messages
from node.game.receipts import BlockResult, describe
from node.game.rules import GameRules
from node.recording.entries import TIME_MS_MAX, Input, InputKind
from node.recording.notes import Logged, Note, decode_note, unpack_slots
from node.recording.ring_buffer import Gap, LayoutGap
from node.replica.effects import BlockExecuted, ReplicaEffect, StateSyncCompleted, SubmissionResult
from node.replica.membership import offence_text
from node.replica.replica import Replica
from node.texts import some_names
from node.time_format import format_duration, format_exact_time
from node.views.columns import max_width, pad
from node.views.wording import name_at, plural

FRAME_HASH_BYTES = 8
CHUNK_EVENTS = 1_000
"""The number of events of a run that are held in memory uncompressed."""
EVENT_KINDS = (
    *(number.name.lower() for number in FrameType if number is not FrameType.DRAFT),
    "malformed", "start", "link", "submit", "forward", "entropy", "deadline", "end", "error",
    "final", "roll", "receipt", "fault", "halt", "state-sync", "gap", "divergence", "slow-sync",
    "view-change", "evidence", "conviction", "bet", "betting-closed", "cut", "payout", "taken-down",
    *(str(note.__struct_config__.tag) for note in get_args(Note)),
)  # fmt: skip
"""All event kinds: message types, other inputs of a node, and their results."""
UNKNOWN_DICE = "settled, with unknown dice"
_BROADCAST_DOMAINS = frozenset({Domain.VOTE, Domain.ACTION, Domain.REVEAL})
"""The signed messages that a node sends to everybody. Only a replay shows where the others go."""
_SIGNED_FRAMES = frozenset({*_BROADCAST_DOMAINS, FrameType.PROPOSAL})
"""These frames end with a signature. It identifies them even if the sender's copy is missing."""


class TimelineEvent(msgspec.Struct, frozen=True, kw_only=True, array_like=True, gc=False):
    """One event in a node's timeline.

    Attributes:
        ms: The Unix time by the median of the validators' clocks. In cached events, it is still the
            node's own clock, with backward jumps removed.
        node: The name of the node's player.
        kind: A message type or another value from `EVENT_KINDS`.
        direction: "<" for a received message, ">" for a sent one, otherwise "".
        peer: The other member's slot, or -1 for a broadcast or no peer.
        view: The view that the event concerns, or 0.
        block: The block height that the event concerns, or 0.
    """

    ms: int
    node: str
    kind: str
    direction: str = ""
    peer: int = -1
    view: int = 0
    block: int = 0
    text: str = ""
    frame_hash: bytes = b""
    """Hash of the message's frame, used to pair the sender's event with the receiver's."""
    size: int = 0
    """Length of the message's frame in bytes."""
    is_replayed: bool = True
    """False if the event is from a `Transcript`, which lacks most messages that the node sent."""
    packed_facts: bytes = b""
    """The encoded `facts`. Millions of events take far less memory this way."""
    operations: Operations = ()
    """The operations that the event submits, gossips or decides."""
    frame: bytes = b""
    """The message's frame, if it was asked for and the recording has all of it."""

    @property
    def facts(self) -> Facts:
        """The fields that only some kinds of events have, apart from those of `operations`."""
        return decode(self.packed_facts, type=Facts) if self.packed_facts else {}

    def with_facts(self, facts: Facts) -> TimelineEvent:
        """Return a copy with other `facts`."""
        return replace(self, packed_facts=pack_facts(facts))


class TimelineBuilder:
    """Converts the items of a replay to timeline events."""

    def __init__(self, *, with_frames: bool = False) -> None:
        self.name = "?"
        """Name of the recording node's player, or "?" until it is known."""
        self.slot: int | None = None
        self.names: tuple[str, ...] = ()
        self._describer = Describer()
        self._finder = FactFinder()
        self._with_frames = with_frames
        self._final_body: Body | None = None
        self._recovered_count = 0
        self._convicted: set[int] = set()
        self._ms = self._start_ms = 0
        self._roster: Roster | None = None  # Set while the inputs are not replayed.

    def events(self, item: ReplayItem) -> Iterator[TimelineEvent]:
        """Yield the events of one replay item in order."""
        match item:
            case RunStarted(start, playback):
                self._recovered_count, self._roster = len(start.recovered), None
                self._finder.start_run()
                members = playback.replica.final.membership.members if playback else ()
                self._convicted = {slot for slot, member in enumerate(members) if member.offence}
            case Gap():
                yield self._event("gap", item.text)
            case Divergence(entry, error):
                self._ms = entry.wall_ms
                yield self._event("divergence", str(error))
            case Step():
                yield from self._step_events(item)
            case Transcribed():
                yield from self._transcribed_events(item)

    def _event(
        self,
        kind: str,
        text: str,
        *,
        peer: int = -1,
        view: int = 0,
        block: int = 0,
        operations: Operations = (),
    ) -> TimelineEvent:
        assert kind in EVENT_KINDS, f"{kind} is missing from EVENT_KINDS"
        return TimelineEvent(
            ms=self._ms, node=self.name, kind=kind, text=text, peer=peer, view=view, block=block,
            is_replayed=self._roster is None, operations=operations,
        )  # fmt: skip

    def _step_events(self, step: Step) -> Iterator[TimelineEvent]:
        replica, entry = step.playback.replica, step.entry
        self._ms, self._describer.replica = entry.wall_ms, replica
        members = replica.final.membership.members
        if len(members) != len(self.names) or self.slot is None:
            self.names, self.slot = tuple(member.nickname for member in members), replica.player
            self.name = "?" if self.slot is None else self.names[self.slot]
        rules, _ = self._describer.rules_and_names(replica)
        self._finder.rules, self._finder.names = rules, self.names
        self._finder.slot_of = replica.final.membership.slot_of
        yield from self._input_events(entry)
        view, timers = step.playback.expired
        if timers or entry.kind == InputKind.DEADLINE:
            text = ", ".join(timers) or "no timer had expired"
            facts: Facts = {"timers": timers}
            if "proposal timeout" in timers:
                leader = self._describer.validator_name(replica.validators.leader(view))
                text += f"; the leader is {leader}"
                facts["leader"] = leader
            yield self._event("deadline", text, view=view).with_facts(facts)
        if entry.error and entry.kind != InputKind.END:
            yield self._event("error", entry.error)
        for effect in step.effects:
            if isinstance(effect, Send) and _is_new_action(effect.frame, entry):
                self._finder.signed(effect.frame[1:], knows_refusals=True)
            yield from self._effect_events(effect, replica, rules)

    def _input_events(self, entry: Input) -> Iterator[TimelineEvent]:
        """Yield the events of an input itself, which need no replay."""
        match InputKind(entry.kind):
            case InputKind.RECEIVE:
                for peer, data in entry.arguments:
                    yield self._message_event("<", peer, data)
            case InputKind.SUBMIT:
                for ticket, operation in entry.arguments:
                    facts = self._finder.submitted(ticket, operation, self.name)
                    yield self._event("submit", facts.text, operations=(facts,))
            case InputKind.FORWARD:
                for _, action in entry.arguments:
                    operations = self._finder.operations(action)
                    yield self._event("forward", _text_of(operations), operations=operations)
            case InputKind.PEER_UP | InputKind.PEER_DOWN as change:
                is_up = change is InputKind.PEER_UP
                yield self._event("link", "up" if is_up else "down", peer=entry.arguments[0][0])
            case InputKind.END:
                yield self._event("end", entry.error or "stopped")
            case InputKind.SLOW_SYNC:
                ms = entry.arguments[0][0]
                event = self._event("slow-sync", f"the disk took {ms:,} ms")
                yield event.with_facts({"duration_ms": ms})
            case InputKind.NOTE:
                yield self._note_event(decode_note(entry.arguments[0][1]))
            case InputKind.DEADLINE:
                pass  # Any input can fire a timer, so a replay adds this event.
            case InputKind.START:
                self._start_ms = entry.wall_ms
                yield self._event("start", f"with {plural(self._recovered_count, 'record')}")
            case kind:
                yield self._event(kind.name.lower(), "")

    def _transcribed_events(self, item: Transcribed) -> Iterator[TimelineEvent]:
        entry, roster = item.entry, item.transcript.roster
        self._ms, self._roster, self._describer.replica = entry.wall_ms, roster, None
        if len(roster.names) >= len(self.names):
            self.names, self.slot = roster.names, roster.me
            self.name = "?" if self.slot is None else name_at(self.names, self.slot)
        self._finder.rules, self._finder.names = roster.rules, self.names
        self._finder.slot_of = roster.slot_of
        yield from self._input_events(entry)
        if entry.error and entry.kind != InputKind.END:
            yield self._event("error", entry.error)
        for finding in item.findings:
            match finding:
                case Signed() if finding.domain in _BROADCAST_DOMAINS:
                    yield self._signed_event(finding, key_id(item.transcript.start.keys[0]))
                case SeenBlock():
                    yield from self._block_events(finding)
                case BettingClosed(block):
                    yield self._event("betting-closed", "", block=block.height)
                case Nullified(epoch, view):
                    yield self._view_change(epoch, view)
                case _:
                    pass

    def _signed_event(self, signed: Signed, identity_kid: KeyId) -> TimelineEvent:
        """Return the event for a message of which the recording has only the signed part."""
        envelope = build_envelope(identity_kid, signed.payload, signed.signature)
        if signed.domain == Domain.ACTION:
            self._finder.signed(envelope, knows_refusals=False)
        event = self._message_event(">", -1, frame(FrameType(signed.domain), envelope))
        if signed.domain != Domain.ACTION:  # It has another key's id, which is unknown.
            event = replace(event, frame=b"")
        if block := signed.proposed:
            self._describer.heights[block.hash] = block.height
            event = replace(event, kind="proposal", text=short_hash(block.hash), block=block.height)
            return event.with_facts(block_facts(block.hash, None))
        return event

    def _block_events(self, block: SeenBlock) -> Iterator[TimelineEvent]:
        contents = "proposed by this node"
        if block.body is not None:
            contents = f"with {plural(len(block.body.actions), 'action')}"
        text = f"{short_hash(block.hash)} {contents}"
        final = self._event("final", text, view=block.view, block=block.height)
        yield final.with_facts(block_facts(block.hash, block.body))
        if block.body is not None:
            yield from self._bet_events(
                block.height, self._finder.finalized(block.height, block.body)
            )
        for _ in block.rolls:
            yield self._event("roll", UNKNOWN_DICE, block=block.height)

    def _bet_events(
        self, height: int, by_player: Mapping[int, Operations]
    ) -> Iterator[TimelineEvent]:
        for player, operations in by_player.items():
            text = "; ".join(operation.result_text for operation in operations)
            yield self._event("bet", text, peer=player, block=height, operations=operations)

    def _play_events(self, result: BlockResult, rules: GameRules) -> Iterator[TimelineEvent]:
        """Yield the bets, the end of betting and the rolls of the block that has become final."""
        assert self._final_body is not None, "BlockExecuted follows Committed"
        height = result.height
        receipts = (receipt for _, _, receipts in result.actions for receipt in receipts)
        yield from self._bet_events(
            height, self._finder.finalized(height, self._final_body, receipts)
        )
        for session in result.closed:
            closed = self._event("betting-closed", f"in session {session}", block=height)
            yield closed.with_facts({"session": session})
        for roll in result.rolls:
            text = roll_summary(roll, rules, dict(enumerate(self.names)))
            yield self._event("roll", text, block=height).with_facts(self._finder.roll(roll))

    def _view_change(self, epoch: int, view: int) -> TimelineEvent:
        event = self._event("view-change", f"view {view} of epoch {epoch} was nullified", view=view)
        return event.with_facts({"epoch": epoch})

    def _note_event(self, note: Note | None) -> TimelineEvent:
        if note is None:
            return self._event("malformed", "a note that this version cannot read")
        if isinstance(note, Logged):
            return self._log_event(note)
        fields = msgspec.structs.asdict(note)
        peer, slots = fields.pop("peer", -1), unpack_slots(fields.pop("slots", b""))
        words = [f"{name}={value}" for name, value in fields.items()]
        if players := [name_at(self.names, slot) for slot in slots]:
            words.append(some_names(players))
            fields["players"] = players
        kind = str(note.__struct_config__.tag)
        event = self._event(kind, " ".join(words), peer=slots[0] if len(slots) == 1 else peer)
        return event.with_facts(fields)

    def _log_event(self, note: Logged) -> TimelineEvent:
        """Return the event for a quoted log line, dated when the node logged it.

        A line from before the run is dated at the run's start, so that no time filter hides it.
        """
        ms, text = self._ms - note.ago_ms, f"{note.level}: {note.text}"
        if note.count > 1:
            text += f" ({note.count:,} times in {format_duration(note.span_ms)})"
        if (early_ms := self._start_ms - ms) >= 1_000:
            text += f" (logged {format_duration(early_ms)} earlier)"
        event = replace(self._event("log", text), ms=max(ms, self._start_ms))
        return event.with_facts({"level": note.level, "count": note.count})

    def _message_event(self, direction: str, peer: int, data: bytes) -> TimelineEvent:
        info, number = self._describer.message(data), int.from_bytes(data[:1])
        facts, operations = self._finder.message(data)
        if self._roster and info.kind == "malformed":  # It may be intact in another layout.
            kind = FRAME_KINDS.get(number, info.kind)
            info = MessageInfo(kind, "a message that this version cannot read", 0, 0)
        elif self._roster and number == FrameType.ACTION:
            info = info._replace(text=_text_of(operations))
        identity = data[-SIGNATURE_BYTES:] if number in _SIGNED_FRAMES else data
        return TimelineEvent(
            ms=self._ms, node=self.name, kind=info.kind, direction=direction, peer=peer,
            view=info.view, block=info.block, text=info.text,
            frame_hash=blake2b(identity, digest_size=FRAME_HASH_BYTES).digest(), size=len(data),
            is_replayed=self._roster is None, packed_facts=facts,
            operations=operations, frame=data if self._with_frames else b"",
        )  # fmt: skip

    def _effect_events(
        self, effect: ReplicaEffect, replica: Replica, rules: GameRules
    ) -> Iterator[TimelineEvent]:
        match effect:
            case Send(to, data):
                yield self._message_event(">", -1 if to is None else to, data)
            case Committed(height, block_digest, header, body):
                self._final_body = body
                text = f"{short_hash(block_digest)} with {plural(len(body.actions), 'action')}"
                final = self._event("final", text, view=header.view, block=height)
                yield final.with_facts(block_facts(block_digest, body))
            case BlockExecuted(_, result):
                yield from self._play_events(result, rules)
                for slot, member in enumerate(replica.final.membership.members):
                    if member.offence and slot not in self._convicted:
                        self._convicted.add(slot)
                        yield self._event("conviction", offence_text(member), peer=slot)
            case Persist(records):
                for record in records:
                    if isinstance(record, CertificateLogged) and record.kind == VoteKind.NULLIFY:
                        yield self._view_change(record.epoch, record.view)
                    elif isinstance(record, EvidenceLogged):
                        yield self._event(
                            "evidence", "proof of an offence stored", peer=record.slot
                        )
            case SubmissionResult(ticket, height, receipt):
                text, operations = describe(receipt, rules), self._finder.answered(ticket, receipt)
                yield self._event("receipt", text, block=height, operations=operations)
            case PeerFault(peer, fault):
                yield self._event("fault", fault, peer=peer)
            case Halt(reason):
                yield self._event("halt", reason)
            case StateSyncCompleted(height):
                yield self._event("state-sync", "resumed from a downloaded snapshot", block=height)
            case _:
                pass  # Other effects follow from the messages already shown.


def _is_new_action(data: bytes, entry: Input) -> bool:
    """Return True if a frame is an action that the node has signed for this input."""
    return data[0] == FrameType.ACTION and any(
        data.endswith(signed.signature) for signed in signed_messages(entry)
    )


def _text_of(operations: Operations) -> str:
    return ", ".join(operation.text for operation in operations)


def _with_final_block(event: TimelineEvent) -> TimelineEvent:
    """Give an event the block in which its operations later became final, if that is one block."""
    blocks = {operation.block for operation in event.operations}
    return replace(event, block=blocks.pop()) if len(blocks) == 1 and not event.block else event


class EventFilter(msgspec.Struct, frozen=True, kw_only=True):
    """Selects timeline events. An unset field matches all; ranges are inclusive."""

    since_ms: int = 0
    until_ms: int = TIME_MS_MAX
    peer: str = ""
    kinds: tuple[str, ...] = ()
    blocks: tuple[int, int] | None = None
    views: tuple[int, int] | None = None
    where: Callable[[TimelineEvent], bool] | None = None
    with_frames: bool = False
    """Whether the selected messages need their frames."""

    def matches(self, event: TimelineEvent, names: Sequence[str]) -> bool:
        """Return True if the event passes the filter; `names` are the members' names by slot."""
        return (
            self.since_ms <= event.ms <= self.until_ms
            and (not self.peer or (event.peer >= 0 and name_at(names, event.peer) == self.peer))
            and (not self.kinds or event.kind in self.kinds)
            and (self.blocks is None or self.blocks[0] <= event.block <= self.blocks[1])
            and (self.views is None or self.views[0] <= event.view <= self.views[1])
            and (self.where is None or self.where(event))
        )


_CHUNK_DECODER = Decoder(list[TimelineEvent])


class RunEvents(msgspec.Struct, frozen=True):
    """All timeline events of one run, with the node's slot and the members' names at its end.

    `gaps` has the time and text of each part that was not replayed. Only damage is also an event.
    """

    slot: int | None
    names: tuple[str, ...]
    chunks: list[bytes]
    """The events in compressed groups of `CHUNK_EVENTS`."""
    gaps: list[tuple[int, str]]

    def select(self, event_filter: EventFilter, clock: RunClock) -> Iterator[TimelineEvent]:
        """Yield the events that match the filter, in order and with corrected times."""
        correct = lru_cache(1)(clock.correct)  # The events of one input have the same time.
        for chunk in self.chunks:
            for stored in _CHUNK_DECODER.decode(decompress(chunk)):
                ms = correct(stored.ms)
                event = stored if ms == stored.ms else replace(stored, ms=ms)
                if event_filter.matches(event, self.names):
                    yield event


def encode_run_events(run: RecordedRun, *, with_frames: bool = False) -> bytes:
    """Replay a run and return its encoded `RunEvents`."""
    builder = TimelineBuilder(with_frames=with_frames)
    events: list[TimelineEvent] = []
    gaps = []
    for item in with_corrected_times(replay_entries(run.read(), get_saved=run.last_reports)):
        for event in builder.events(item):
            if isinstance(item, Gap):
                gaps.append((event.ms, event.text))
            if event.kind == "log":  # A node records its log lines a little later.
                insort(events, event, key=lambda event: event.ms)
            elif not isinstance(item, ReplayGap | LayoutGap):
                events.append(event)
    events = [_with_final_block(event) if event.operations else event for event in events]
    groups = batched(events, CHUNK_EVENTS, strict=False)
    chunks = [compress(encode(group), level=1) for group in groups]
    slot, names = builder.slot, builder.names
    for saved in run.last_reports() if run.is_excerpt else ():  # Members may have joined later.
        slot, names = saved.report.me, saved.report.names
    return encode(RunEvents(slot, names, chunks, gaps))


def format_event(event: TimelineEvent, names: Sequence[str]) -> str:
    """Format an event as one line of `bitcraps log show`."""
    peer_name = name_at(names, event.peer) if event.peer >= 0 else "all" if event.direction else ""
    ends = _ends_columns(event.node, event.direction, peer_name, tuple(names))
    text = event.text + _operations_label(event)
    text = text.replace("\n", " ")  # A forged text must not look like another event.
    position = " ".join(
        [f"view {event.view}"] * bool(event.view) + [f"block {event.block}"] * bool(event.block)
    )
    return f"{format_exact_time(event.ms)} {ends} {event.kind:12} {position:18} {text}".rstrip()


@lru_cache
def _ends_columns(node: str, direction: str, peer: str, names: tuple[str, ...]) -> str:
    width = max(max_width(names), len("all"))
    return f"{pad(node, width)} {direction or ' '} {pad(peer, width)}"


def _operations_label(event: TimelineEvent) -> str:
    """Return the author, the number and the bet ids of an event's action, in brackets."""
    facts = operations_facts(event.operations)
    parts = [f"{facts['author']} #{facts['seq']}"] if {"author", "seq"} <= facts.keys() else []
    if ids := facts.get("bet_ids"):
        parts.append(f"id {', '.join(ids)}")
    return f"  [{', '.join(parts)}]" if parts else ""


def event_to_dict(event: TimelineEvent, names: Sequence[str]) -> dict[str, object]:
    """Return an event as a JSON object."""
    return {
        "ms": event.ms,
        "node": event.node,
        "direction": event.direction,
        "peer": name_at(names, event.peer) if event.peer >= 0 else "",
        "kind": event.kind,
        "view": event.view,
        "block": event.block,
        "text": event.text,
        **({"size": event.size} if event.direction else {}),
        **event.facts,
        **operations_facts(event.operations),
    }
