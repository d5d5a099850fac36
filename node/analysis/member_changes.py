"""Find out from which input on a recorded run leaves the table's members as they are.

Of the replicated state, only the members tree contains names. A bundle needs the hash of each
version of its leaves, and a replay finds no new one after the last change.

An operation can undo another, so each membership operation is searched for. The other changes are
convictions and new epochs. They cannot be undone, so the start of the next run shows them.
"""

from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import islice

import msgspec

from consensus.crypto.signing import Domain, KeyId, parse_envelope
from consensus.encoding import DecodeError, Digest, decode_as
from consensus.evidence import ITEM_EVIDENCE
from consensus.protocol.messages import (
    Blocks,
    Body,
    Draft,
    FrameType,
    Proposal,
    SystemItems,
    gossiped_actions,
    parse_frame,
)
from node.analysis.run_cache import RecordedRun
from node.analysis.sources import RunStarted, replay_entries
from node.analysis.transcript import signed_messages
from node.recording.entries import Entry, InputKind, RunStart, decode_recovered
from node.recording.ring_buffer import Gap
from node.replica.execution import item_kind
from node.replica.membership import MEMBER_OPERATIONS
from node.replica.mempool import ActionBody
from node.replica.replica import Replica

_CARRIERS = frozenset(
    bytes((each,))
    for each in (FrameType.PROPOSAL, FrameType.DRAFT, FrameType.BLOCKS, FrameType.SYSTEM_ITEMS)
)
"""The first bytes of the frames that contain block bodies or evidence."""


class LastChange(msgspec.Struct, frozen=True):
    """The point in a run after which no member changes, and no input contains a name.

    Attributes:
        entries: The number of entries through the last one with a name or a membership operation.
        share: The fraction of the run that those entries are.
        seqs: The number of each player's last action with a membership operation. The key id of
            the node's own player is empty.
        root: The root of the members tree at the end of the run.
    """

    entries: int
    share: float
    seqs: dict[KeyId, int]
    root: Digest

    def is_behind(self, entries: int, replica: Replica) -> bool:
        """Return True if a replica that has replayed this many entries is past the point."""
        state = replica.final
        if entries < self.entries or state.membership.root() != self.root:
            return False
        for kid, seq in self.seqs.items():
            slot = state.membership.slot_of(kid) if kid else replica.player
            if slot is None or state.game.accounts[slot].seq < seq:
                return False
        return True


def last_change(
    run: RecordedRun, next_run: RecordedRun, has_name: Callable[[bytes], bool]
) -> LastChange | None:
    """Return the last change of members in a run, or None if only a whole replay shows it."""
    if len(run.segments) < len(run.parts) or (root := _root_at_start(next_run)) is None:
        return None
    search, count, last = _Search(), 0, 0
    for segment in run.segments:
        is_needed = has_name(segment.content())
        for entry in segment.read():
            if isinstance(entry, Gap):
                return None
            count += 1
            is_needed |= search.finds_operation(entry)
        last = count if is_needed else last
    if search.is_incomplete:
        return None
    return LastChange(last, last / max(count, 1), search.seqs, root)


def _root_at_start(run: RecordedRun) -> Digest | None:
    """Return the root of the members tree, if a run continues another with no pending change."""
    started = next(replay_entries(islice(run.read(), 1)), None)
    if not (isinstance(started, RunStarted) and started.playback and started.start.same_process):
        return None
    state, recovered = started.playback.replica.final, decode_recovered(started.start.recovered)
    may_convict = recovered.evidence or state.closed  # A settlement can convict a dealer.
    may_seal = state.membership.needs_new_epoch or state.membership.is_ending
    return None if may_convict or may_seal else state.membership.root()


class _Search:
    """Collects the membership operations and the evidence that a node has held in a run."""

    def __init__(self) -> None:
        self.seqs: dict[KeyId, int] = {}
        self.is_incomplete = False
        """True if the node held evidence, or parts of a state that it was downloading.

        Evidence also changes a member in a block that never becomes final.
        """
        self._seen: set[bytes] = set()  # An action arrives by itself, and then in blocks.

    def finds_operation(self, entry: Entry) -> bool:
        """Search the next entry, and return True if it has a new membership operation."""
        is_found = False
        for kid, payload in self._actions_in(entry):
            if kid + payload not in self._seen:
                self._seen.add(kid + payload)
                with suppress(DecodeError):
                    action = decode_as(payload, ActionBody)
                    if not MEMBER_OPERATIONS.isdisjoint(map(type, action.operations)):
                        self.seqs[kid], is_found = max(action.seq, self.seqs.get(kid, 0)), True
        return is_found

    def _actions_in(self, entry: Entry) -> Iterator[tuple[KeyId, bytes]]:
        for action in self._envelopes_in(entry):
            with suppress(DecodeError):
                envelope = parse_envelope(action)
                yield envelope.kid, envelope.payload
        for signed in () if isinstance(entry, RunStart) else signed_messages(entry):
            if signed.domain == Domain.ACTION:
                yield KeyId(b""), signed.payload

    def _envelopes_in(self, entry: Entry) -> Iterator[bytes]:
        if isinstance(entry, RunStart):
            with suppress(DecodeError):
                recovered = decode_recovered(entry.recovered)
                self.is_incomplete |= bool(recovered.evidence or recovered.fetched)
                yield from (action.envelope for action in recovered.actions)
                for block in recovered.blocks:
                    yield from self._actions_of_body(block.body)
        elif entry.kind == InputKind.FORWARD:
            yield from (action for _, action in entry.arguments)
        elif entry.kind == InputKind.RECEIVE:
            for _, frame in entry.arguments:
                try:
                    yield from self._actions_of_frame(frame)
                except DecodeError:
                    continue

    def _actions_of_frame(self, frame: bytes) -> Iterator[bytes]:
        if frame[:1] not in _CARRIERS:
            yield from gossiped_actions(frame)
            return
        match parse_frame(frame)[1]:
            case Proposal(body=body) | Draft(body=body):
                yield from self._actions_of_body(body)
            case Blocks(blocks=blocks):
                for _, body in blocks:
                    yield from self._actions_of_body(body)
            case SystemItems(items):
                self._note_items(items)
            case _:
                pass

    def _actions_of_body(self, encoded: bytes) -> tuple[bytes, ...]:
        try:
            body = decode_as(encoded, Body)
        except DecodeError:
            return ()
        self._note_items(body.system)
        return body.actions

    def _note_items(self, items: tuple[bytes, ...]) -> None:
        self.is_incomplete |= ITEM_EVIDENCE in map(item_kind, items)
