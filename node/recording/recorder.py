"""A replica that records its recovered state, every input and every call result."""

import logging
from collections.abc import Callable, Sequence
from typing import TypeAlias, override

import msgspec

from consensus.encoding import Value, encode, encode_cached
from consensus.protocol.effects import NOTHING_RECOVERED, Now, Recovered
from consensus.simplex.chain import LoadBlock
from consensus.simplex.double_sign_guard import NO_SIGNING_FLOOR, SigningFloor
from node import __version__
from node.game.params import encode_params
from node.recording.entries import (
    BARE_INPUT,
    INPUT,
    SLOW_LINK,
    CallResult,
    InputKind,
    RunStart,
    derive_public_keys,
    describe_error,
    encode_recovered,
)
from node.recording.notes import Note
from node.recording.run_summary import RunObserver
from node.recording.tape import attach_tape
from node.replica.effects import PeerId, ReplicaEffect, Submission
from node.replica.key_ring import VOTE_SEED_BYTES
from node.replica.replica import Replica, Setup

log = logging.getLogger(__name__)

SLOW_SYNC_MS = 50
"""The shortest disk write that is recorded as slow.

A healthy disk takes up to about 30 ms to write and sync.
"""
_START, _PEER_UP, _RECEIVE, _SUBMIT, _FORWARD, _ENTROPY, _DEADLINE = map(int, tuple(InputKind)[:7])
_PEER_DOWN = int(InputKind.PEER_DOWN)
EntryValues: TypeAlias = Sequence[Value]
"""An entry as a list of encodable values: its type tag, followed by its fields."""


class RecordingTape:
    """The `Tape` of a live replica: records its inputs and its calls to its environment.

    It emits one entry of the recording at the start of each run, and one for each input.
    """

    def __init__(self, emit: Callable[[EntryValues], None]) -> None:
        """Create a recorder of inputs and call results that passes each entry to `emit`."""
        self._emit = emit
        self._results: list[CallResult] = []
        self._overrides: list[tuple[int, int]] = []
        self._call_count = 0
        self._input: tuple[int, int, int, Sequence[tuple[int, bytes]]] = (0, 0, 0, ())
        self.effects: Sequence[ReplicaEffect] = ()
        """The effects of the current input."""
        self.observer: RunObserver | None = None
        """Summarizes the current run. None if it has failed, or if there is no replica."""
        self._has_started = False
        self.has_ended = False
        """True if the last event was the `END`."""

    def call[ResultT: (bytes, tuple[bytes, ...])](
        self, _kind: type[ResultT], compute: Callable[[], ResultT]
    ) -> ResultT:
        """Call `compute`, record its result and return it."""
        result = compute()
        self._results.append(result)
        return result

    def expect(self, default: int, actual: int, /) -> int:
        """Return `actual`, the result of a call by the replica, and record it for replay.

        A result that equals `default` is not recorded, because replay assumes that value.
        """
        self._call_count += 1
        if actual != default:
            # A signature check returns a bool, so convert it.
            self._overrides.append((self._call_count, int(actual)))
        return actual

    def begin_input(
        self, kind: int, now: Now, arguments: Sequence[tuple[int, bytes]] = ()
    ) -> RecordingTape:
        """Return a context manager within which the replica handles one input.

        The input is recorded on exit, even if handling it raised an exception.
        """
        self._input = (kind, now.mono_ms, max(0, now.wall_ms), arguments)
        self.effects = ()
        if self.observer is not None and now.mono_ms >= self.observer.next_sample_ms:
            self._observe()
        # A replay does not repeat the calls made between inputs, so they must not be counted.
        self._call_count = 0
        self._overrides.clear()
        return self

    def encode_reports(self) -> bytes:
        """Return the encoded `RunReport`s of the current run so far.

        Return b"" if no reports are being collected, because the replica has not been created or
        the `RunObserver` has failed.
        """
        return b"" if self.observer is None else msgspec.msgpack.encode(self.observer.reports())

    def _observe(self, error: str | None = None) -> None:
        """Pass the replica's current input to the observer that builds the summary of this run.

        Call this with None before the replica processes the input, so that the observer can note
        why the table is stalled. Call it afterwards with a description of the exception that
        processing raised, or "" if there was none. If the observer itself raises, the error is
        logged and the observer is disabled for this run.
        """
        if self.observer is None:
            return
        kind, mono_ms, wall_ms, arguments = self._input
        try:
            if error is None:
                self.observer.sample_stall(mono_ms)
            else:
                self.observer.observe(kind, mono_ms, wall_ms, arguments, self.effects, error)
        except Exception:
            log.exception("run summary failed and is disabled for this run; the node keeps running")
            self.observer = None

    def __enter__(self) -> None:
        """Do nothing, because `begin_input` has already started to record the input."""

    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        """Record the replica input just processed and any exception, and update the run summary."""
        if isinstance(error, KeyboardInterrupt):  # It is no failure, and no replay can repeat it.
            self._call_count, self._results, self._overrides = 0, [], []
            return
        self._call_count, error_text = 0, "" if error is None else describe_error(error)
        self._observe(error_text)
        if not self._results and not self._overrides and error is None:
            self._emit((BARE_INPUT, *self._input))
            return
        self._emit((INPUT, *self._input, self._results, self._overrides, error_text))
        self._results, self._overrides = [], []

    def record_event(
        self, kind: InputKind, now: Now, value: int = 0, error: str = "", data: bytes = b""
    ) -> None:
        """Record an event that the replica does not receive, such as the end of the run.

        `value` is the duration in ms for `SLOW_SYNC`, and `data` is the content of a `NOTE`.
        """
        self.begin_input(int(kind), now, [(value, data)])
        self._emit((INPUT, *self._input, (), (), error))
        self._observe(error)
        self.has_ended = kind is InputKind.END

    def record_note(self, now: Now, note: Note) -> None:
        """Record an observation. The caller limits their rate."""
        self.record_event(InputKind.NOTE, now, data=msgspec.msgpack.encode(note))

    def record_sync(self, start: Now, duration_ms: int) -> None:
        """Record a write to the disk if it blocked the node for `SLOW_SYNC_MS` or longer."""
        if duration_ms >= SLOW_SYNC_MS:
            self.record_event(InputKind.SLOW_SYNC, start, duration_ms)

    def record_start(
        self, start: RunStart, replica: Replica | None = None, error: BaseException | None = None
    ) -> None:
        """Record the start of a run, with the results of the external calls made during startup.

        `replica` is None if startup failed with `error`.
        """
        results, overrides = tuple(self._results), tuple(self._overrides)
        self._results, self._overrides, self._call_count = [], [], 0
        entry = msgspec.structs.replace(
            start,
            same_process=int(self._has_started),
            results=results,
            overrides=overrides,
            error=describe_error(error),
        )
        self._emit(msgspec.to_builtins(entry, builtin_types=(bytes,)))
        # Replace the observer only now: emitting the start entry flushes the previous run, which
        # needs the previous observer's report.
        self.observer = (
            None if replica is None else RunObserver(replica, same_process=self._has_started)
        )
        self._has_started = True


class RecordedReplica(Replica):
    """A replica whose inputs and calls to its environment are recorded on a tape."""

    def __init__(
        self,
        tape: RecordingTape,
        setup: Setup,
        recovered: Recovered = NOTHING_RECOVERED,
        load_block: LoadBlock = lambda _hash: None,
        signing_floor: SigningFloor = NO_SIGNING_FLOOR,
    ) -> None:
        """Restore the replica from its journal and record the state that it starts from."""
        self.tape = tape
        self._untaped = setup
        start = build_run_start(setup, recovered, signing_floor)
        try:
            taped_setup, load = attach_tape(setup, load_block, tape)
            super().__init__(taped_setup, recovered, load, signing_floor)
        except Exception as error:
            tape.record_start(start, error=error)
            raise
        tape.record_start(start, self)

    @override
    def _step(self, now: Now) -> list[ReplicaEffect]:
        # `super()` would cost as much as another call.
        self.tape.effects = effects = Replica._step(self, now)  # noqa: SLF001
        return effects

    @override
    def start(self, now: Now) -> list[ReplicaEffect]:
        """Record and handle the start of the node, or its restart."""
        with self.tape.begin_input(_START, now):
            return super().start(now)

    @override
    def peer_up(self, peer: PeerId, now: Now, *, is_slow: bool = False) -> list[ReplicaEffect]:
        """Record and handle a new link to a peer."""
        with self.tape.begin_input(_PEER_UP, now, [(peer, SLOW_LINK if is_slow else b"")]):
            return super().peer_up(peer, now, is_slow=is_slow)

    @override
    def peer_down(self, peer: PeerId, now: Now) -> list[ReplicaEffect]:
        """Record and handle the loss of the link to a peer."""
        with self.tape.begin_input(_PEER_DOWN, now, [(peer, b"")]):
            return super().peer_down(peer, now)

    @override
    def receive(self, batch: Sequence[tuple[PeerId, bytes]], now: Now) -> list[ReplicaEffect]:
        """Record and handle frames from authenticated peers."""
        with self.tape.begin_input(_RECEIVE, now, batch):
            return Replica.receive(self, batch, now)

    @override
    def submit(self, batch: Sequence[Submission], now: Now) -> list[ReplicaEffect]:
        """Record and handle operations of the local player."""
        arguments = [
            (submission.ticket, encode_cached(submission.operation)) for submission in batch
        ]
        with self.tape.begin_input(_SUBMIT, now, arguments):
            return super().submit(batch, now)

    @override
    def forward(self, envelopes: Sequence[bytes], now: Now) -> list[ReplicaEffect]:
        """Record and handle actions that were not signed by this node, such as those of guests."""
        with self.tape.begin_input(_FORWARD, now, [(0, envelope) for envelope in envelopes]):
            return super().forward(envelopes, now)

    @override
    def entropy(self, data: bytes, now: Now) -> list[ReplicaEffect]:
        """Handle the random bytes that the replica requested for its new keys.

        The bytes are secret, so only the public keys that are derived from them are recorded.
        """
        secrets = data[:VOTE_SEED_BYTES], data[VOTE_SEED_BYTES:]
        public = b"".join(derive_public_keys(*secrets, self._untaped))
        with self.tape.begin_input(_ENTROPY, now, [(0, public)]):
            return super().entropy(data, now)

    @override
    def handle_deadline(self, now: Now) -> list[ReplicaEffect]:
        """Record and handle an expired deadline."""
        with self.tape.begin_input(_DEADLINE, now):
            return super().handle_deadline(now)


def build_run_start(setup: Setup, recovered: Recovered, signing_floor: SigningFloor) -> RunStart:
    """Return the start entry for a new run, with all secrets redacted."""
    epoch, view = signing_floor.epoch, signing_floor.view
    return RunStart(
        version=__version__,
        same_process=0,
        chain_id=setup.chain_id,
        members=tuple(map(encode, setup.members)),
        validators=setup.validator_slots,
        params=encode_params(setup.params),
        keys=(
            setup.identity.public_key, setup.keys.signer.public_key, setup.keys.dice.public_key,
        ),
        slots=setup.slot_count,
        signing_floor=(epoch,) if view is None else (epoch, view),
        recovered=encode_recovered(recovered, setup),
        results=(),
        overrides=(),
        error="",
        carried=setup.start if recovered.snapshot is None else b"",
    )  # fmt: skip
