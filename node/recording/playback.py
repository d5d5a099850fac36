"""Replay one recorded run through a fresh replica."""

from collections import deque
from collections.abc import Callable, Iterable
from contextlib import suppress

from consensus.crypto.signing import SIGNATURE_BYTES
from consensus.encoding import Digest, decode_as
from consensus.protocol.effects import Now
from consensus.protocol.messages import parse_frame
from consensus.simplex.double_sign_guard import SigningFloor
from node.game.params import decode_params
from node.recording.entries import (
    SLOW_LINK,
    CallResult,
    Input,
    InputKind,
    Overrides,
    RunStart,
    decode_recovered,
)
from node.recording.hash_substitution import set_substitutions
from node.recording.tape import DivergenceError, PublicKeyOnly, attach_tape
from node.replica.effects import PeerId, ReplicaEffect, Submission
from node.replica.inbound import Parse
from node.replica.key_ring import EpochKeys
from node.replica.membership import Member
from node.replica.mempool import AnyOperation
from node.replica.replica import Replica, Setup


class PlaybackTape:
    """The `Tape` for replay: answers a replica's calls to its environment from a recording."""

    def __init__(self) -> None:
        """Create a source of recorded call results for replay, with none loaded yet."""
        self._results: deque[CallResult] = deque()
        self._overrides: dict[int, int] = {}
        self._call_count = 0

    def load(self, results: Iterable[CallResult], overrides: Overrides) -> None:
        """Load the recorded results of the calls that the replica makes for the next input."""
        self._results, self._overrides, self._call_count = deque(results), dict(overrides), 0

    def expect(self, default: int, _actual: int, /) -> int:
        """Return the result that this call had in the recorded run, ignoring the live `_actual`.

        Calls are matched by their order. Only results that differed from `default` were recorded.
        """
        self._call_count += 1
        return self._overrides.get(self._call_count, default) if self._overrides else default

    def call[ResultT: (bytes, tuple[bytes, ...])](
        self, kind: type[ResultT], _compute: Callable[[], ResultT]
    ) -> ResultT:
        """Return the next recorded result; raise `DivergenceError` if it is not a `kind`."""
        result = self._results.popleft() if self._results else None
        if not isinstance(result, kind):
            raise DivergenceError(_first_signed_message((result, *self._results)))
        return result

    def check_exhausted(self) -> None:
        """Raise `DivergenceError` if the replica left recorded results unused."""
        if self._results:
            raise DivergenceError(_first_signed_message(self._results))


def _first_signed_message(results: Iterable[CallResult | None]) -> bytes:
    """Return the first signed message among recorded call results, or b"" if none."""
    for result in results:
        if isinstance(result, tuple) and len(result) == 2 and len(result[1]) == SIGNATURE_BYTES:
            return result[0]
    return b""


class Playback:
    """Replays one recorded run. `replica` holds the node's state after the latest input."""

    def __init__(self, start: RunStart, parse: Parse = parse_frame) -> None:
        """Recreate the replica as it was at the start of the run.

        Args:
            start: The first entry of the run.
            parse: The frame parser. A caller can wrap it to see each received message.

        Raises:
            DecodeError: The recording is malformed.
            DivergenceError: This version behaves differently from the one that recorded the run.
        """
        self._hashes = dict(start.hashes)
        set_substitutions(self._hashes)
        self._tape = PlaybackTape()
        self._tape.load(start.results, start.overrides)
        identity, vote, dice = map(PublicKeyOnly, start.keys)
        setup = Setup(
            chain_id=Digest(start.chain_id),
            members=tuple(decode_as(member, Member) for member in start.members),
            validator_slots=start.validators,
            params=decode_params(start.params),
            identity=identity,
            keys=EpochKeys(vote, dice),
            make_signer=PublicKeyOnly,
            make_dice_key=PublicKeyOnly,
            verify=lambda *_signed: False,
            parse=parse,
            start=start.carried,
            slot_count=start.slots,
        )
        setup, load_block = attach_tape(setup, lambda _hash: None, self._tape)
        recovered = decode_recovered(start.recovered)
        self.expired: tuple[int, tuple[str, ...]] = 0, ()
        """The consensus view, and the names of the expired timers, just before the last input.

        This is noted for inputs of any kind, because each of them fires the expired timers.
        """
        epoch, *view = start.signing_floor
        floor = SigningFloor(epoch, view[0] if view else None)
        self.replica = Replica(setup, recovered, load_block, floor)

    def play(self, entry: Input) -> list[ReplicaEffect]:
        """Feed the next recorded input to the replica and return its effects.

        An input that raised an exception in the original run yields no effects.

        Raises:
            DivergenceError: This version behaves differently from the one that recorded the run.
            DecodeError: The recording is malformed.
        """
        set_substitutions(self._hashes)
        self._tape.load(entry.results, entry.overrides)
        if entry.error:
            with suppress(Exception):  # The original run ended with an exception here.
                self._dispatch(entry)
            return []
        effects = self._dispatch(entry)
        self._tape.check_exhausted()
        return effects

    def _dispatch(self, entry: Input) -> list[ReplicaEffect]:
        replica, now, arguments = self.replica, Now(entry.mono_ms, entry.wall_ms), entry.arguments
        is_due = replica.deadline_ms is not None and replica.deadline_ms <= now.mono_ms
        self.expired = (
            replica.coordinator.view,
            replica.expired_timers(now.mono_ms) if is_due else (),
        )
        match InputKind(entry.kind):
            case InputKind.START:
                return replica.start(now)
            case InputKind.PEER_UP:
                peer, data = arguments[0]
                return replica.peer_up(PeerId(peer), now, is_slow=data == SLOW_LINK)
            case InputKind.PEER_DOWN:
                return replica.peer_down(PeerId(arguments[0][0]), now)
            case InputKind.RECEIVE:
                return replica.receive([(PeerId(peer), data) for peer, data in arguments], now)
            case InputKind.SUBMIT:
                return replica.submit([submission_of(*pair) for pair in arguments], now)
            case InputKind.FORWARD:
                return replica.forward([envelope for _, envelope in arguments], now)
            case InputKind.ENTROPY:
                return replica.entropy(arguments[0][1], now)
            case InputKind.DEADLINE:
                return replica.handle_deadline(now)
            case InputKind.END | InputKind.SLOW_SYNC | InputKind.NOTE | InputKind.CUT:
                self.expired = 0, ()
                return []


def submission_of(ticket: int, operation: bytes) -> Submission:
    """Decode a recorded operation of the local player; raise `DecodeError` if malformed."""
    return Submission(ticket, decode_as(operation, AnyOperation))  # type: ignore[arg-type]  # a union
