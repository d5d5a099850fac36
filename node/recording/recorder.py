"""A replica that takes down its own life: what it resumed from, then each input with all answers."""

# mypy: disable-error-code="explicit-override"
# The decorator is of Python 3.12.

import logging
from collections.abc import Callable, Sequence
from importlib.metadata import version
from types import TracebackType
from typing import TypeAlias

import msgspec

from consensus.encoding import Value, encode, encode_common
from consensus.protocol.effects import NOTHING_RECOVERED, Now, Recovered
from consensus.simplex.chain import LoadBlock
from consensus.simplex.double_sign_guard import NOTHING_FORGOTTEN, SigningFloor
from node.game.params import encode_params
from node.recording.entries import (
    BARE_INPUT,
    INPUT,
    Answer,
    Kind,
    RunBegins,
    describe,
    encode_recovered,
    public_halves,
)
from node.recording.run_summary import Observer
from node.recording.tape import Said, taped
from node.replica.effects import PeerId, ReplicaEffect, Submission
from node.replica.key_ring import VOTE_SEED_BYTES
from node.replica.replica import Replica, Setup

log = logging.getLogger(__name__)

PROGRAM = version("bitcraps")
_START, _PEER_UP, _RECEIVE, _SUBMIT, _RELAY, _ENTROPY, _DEADLINE = map(int, tuple(Kind)[:7])
Plain: TypeAlias = Sequence[Value]
"""An entry as an array: the number of its kind, then its fields."""


class RecordingTape:
    """Hands an `Entry` to `keep`, as plain values, for the start of a run and for each input behind it."""

    def __init__(self, keep: Callable[[Plain], None]) -> None:
        """Begin with nothing taken down."""
        self._keep = keep
        self._answers: list[Answer] = []
        self._odd: list[tuple[int, int]] = []
        self._expected = 0
        self._input: tuple[int, int, int, Sequence[tuple[int, bytes]]] = (0, 0, 0, ())
        self.effects: Sequence[ReplicaEffect] = ()
        """What the input led to."""
        self._observer: Observer | None = None
        self._has_begun = False

    def ask(self, _kind: type[Said], really: Callable[[], Said]) -> Said:
        """Return what is really answered, and take it down."""
        said = really()
        self._answers.append(said)
        return said

    def expect(self, usual: int, said: int, /) -> int:
        """Return what is really answered, and take it down if it is not the usual."""
        self._expected += 1
        if said != usual:
            self._odd.append((self._expected, int(said)))  # a signature is true or false
        return said

    def hears(
        self, kind: int, now: Now, given: Sequence[tuple[int, bytes]] = ()
    ) -> "RecordingTape":
        """Return what takes down an input when the replica is through with it, or fails."""
        self._input = (kind, now.mono_ms, max(0, now.wall_ms), given)
        self.effects = ()
        if self._observer is not None and now.mono_ms >= self._observer.look_ms:
            self._observe()
        return self

    def account(self) -> bytes:
        """Return what the run so far says of its evening, encoded; empty if nothing does."""
        return b"" if self._observer is None else msgspec.msgpack.encode(self._observer.end())

    def _observe(self, error: str | None = None) -> None:
        """Let the observer see the input with what came of it; or what is, before the input comes.

        Where it fails, whoever plays the run again will see why.
        """
        if self._observer is None:
            return
        kind, mono_ms, wall_ms, given = self._input
        try:
            if error is None:
                self._observer.look(mono_ms)
            else:
                self._observer.take(kind, mono_ms, wall_ms, given, self.effects, error)
        except Exception:
            log.exception("the account of the evening ends, the node goes on")
            self._observer = None

    def __enter__(self) -> None:
        """Begin the input."""

    def __exit__(
        self,
        _kind: type[BaseException] | None,
        error: BaseException | None,
        _where: TracebackType | None,
    ) -> None:
        """Take down the input, with what it raised, and let the account have what came of it."""
        self._expected, raised = 0, "" if error is None else describe(error)
        self._observe(raised)
        if not self._answers and not self._odd and error is None:
            self._keep((BARE_INPUT, *self._input))
            return
        self._keep((INPUT, *self._input, self._answers, self._odd, raised))
        self._answers, self._odd = [], []

    def notes(self, kind: Kind, now: Now, peer: int = 0, error: str = "") -> None:
        """Take down what the replica is not told: that a link is gone, or that the node ends."""
        self.hears(int(kind), now, [(peer, b"")])
        self._keep((INPUT, *self._input, (), (), error))
        self._observe(error)

    def begins(
        self, begun: RunBegins, replica: Replica | None = None, error: BaseException | None = None
    ) -> None:
        """Take down the start of a run, with what was answered meanwhile; without a `replica` it failed."""
        answers, odd = tuple(self._answers), tuple(self._odd)
        self._answers, self._odd, self._expected = [], [], 0
        whole = msgspec.structs.replace(
            begun,
            goes_on=int(self._has_begun),
            answers=answers,
            odd=odd,
            error=describe(error),
        )
        self._keep(msgspec.to_builtins(whole, builtin_types=(bytes,)))
        # Only now: what was kept before is of the run before, and so is its account.
        self._observer = None if replica is None else Observer(replica, goes_on=self._has_begun)
        self._has_begun = True


class RecordedReplica(Replica):
    """A replica with a tape between it and everything else."""

    def __init__(
        self,
        tape: RecordingTape,
        setup: Setup,
        recovered: Recovered = NOTHING_RECOVERED,
        load_block: LoadBlock = lambda _hash: None,
        forgotten: SigningFloor = NOTHING_FORGOTTEN,
    ) -> None:
        """Resume as any replica does, and take down from what."""
        self.tape = tape
        self._untaped = setup
        begun = begin_run(setup, recovered, forgotten)
        try:
            taped_setup, load = taped(setup, load_block, tape)
            super().__init__(taped_setup, recovered, load, forgotten)
        except Exception as error:
            tape.begins(begun, error=error)
            raise
        tape.begins(begun, self)

    def _step(self, now: Now) -> list[ReplicaEffect]:
        self.tape.effects = effects = Replica._step(self, now)  # noqa: SLF001  (`super()` takes as long as a call)
        return effects

    def start(self, now: Now) -> list[ReplicaEffect]:
        """Begin, or resume after a restart."""
        with self.tape.hears(_START, now):
            return super().start(now)

    def peer_up(self, peer: PeerId, now: Now) -> list[ReplicaEffect]:
        """Greet a peer whose link came up."""
        with self.tape.hears(_PEER_UP, now, [(peer, b"")]):
            return super().peer_up(peer, now)

    def receive(self, batch: Sequence[tuple[PeerId, bytes]], now: Now) -> list[ReplicaEffect]:
        """Take frames from authenticated peers."""
        with self.tape.hears(_RECEIVE, now, batch):
            return Replica.receive(self, batch, now)

    def submit(self, batch: Sequence[Submission], now: Now) -> list[ReplicaEffect]:
        """Take operations of the player here."""
        given = [(one.ticket, encode_common(one.operation)) for one in batch]
        with self.tape.hears(_SUBMIT, now, given):
            return super().submit(batch, now)

    def relay(self, envelopes: Sequence[bytes], now: Now) -> list[ReplicaEffect]:
        """Take actions that members signed away from here."""
        with self.tape.hears(_RELAY, now, [(0, envelope) for envelope in envelopes]):
            return super().relay(envelopes, now)

    def entropy(self, data: bytes, now: Now) -> list[ReplicaEffect]:
        """Take the answer to a `RequestEntropy`; the tape has the public halves of what it makes."""
        secrets = data[:VOTE_SEED_BYTES], data[VOTE_SEED_BYTES:]
        public = b"".join(public_halves(*secrets, self._untaped))
        with self.tape.hears(_ENTROPY, now, [(0, public)]):
            return super().entropy(data, now)

    def handle_deadline(self, now: Now) -> list[ReplicaEffect]:
        """Do what is due."""
        with self.tape.hears(_DEADLINE, now):
            return super().handle_deadline(now)


def begin_run(setup: Setup, recovered: Recovered, forgotten: SigningFloor) -> RunBegins:
    """Return what a replica begins with, without any secret."""
    floor = (forgotten.epoch,) if forgotten.view is None else (forgotten.epoch, forgotten.view)
    return RunBegins(
        program=PROGRAM,
        goes_on=0,
        chain_id=setup.chain_id,
        members=tuple(map(encode, setup.members)),
        voters=setup.voters,
        params=encode_params(setup.params),
        keys=(
            setup.identity.public_key, setup.keys.signer.public_key, setup.keys.dice.public_key,
        ),
        slots=setup.slots,
        forgotten=floor,
        recovered=encode_recovered(recovered, setup),
        answers=(),
        odd=(),
        error="",
    )  # fmt: skip
