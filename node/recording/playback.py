"""A run that is played again, from what a recording has of it."""

from collections import deque
from collections.abc import Callable, Iterable
from contextlib import suppress

from consensus.crypto.signing import SIGNATURE_BYTES
from consensus.encoding import Digest, decode_as
from consensus.protocol.effects import Now
from consensus.protocol.messages import parse_frame
from consensus.simplex.double_sign_guard import SigningFloor
from node.game.params import decode_params
from node.recording.entries import Answer, Input, Kind, Odd, RunBegins, decode_recovered
from node.recording.hash_substitution import know
from node.recording.tape import DivergenceError, PublicKeyOnly, Said, taped
from node.replica.effects import PeerId, ReplicaEffect, Submission
from node.replica.inbound import Parse
from node.replica.key_ring import EpochKeys
from node.replica.membership import Member
from node.replica.mempool import AnyOperation
from node.replica.replica import Replica, Setup


class PlayedTape:
    """Gives back what was answered in an old run."""

    def __init__(self) -> None:
        """Hold no answers yet."""
        self._answers: deque[Answer] = deque()
        self._odd: dict[int, int] = {}
        self._expected = 0

    def holds(self, answers: Iterable[Answer], odd: Odd) -> None:
        """Take the answers of the next input."""
        self._answers, self._odd, self._expected = deque(answers), dict(odd), 0

    def expect(self, usual: int, _said: int, /) -> int:
        """Return what was answered then."""
        self._expected += 1
        return self._odd.get(self._expected, usual) if self._odd else usual

    def ask(self, kind: type[Said], _really: Callable[[], Said]) -> Said:
        """Return what was answered then; raises `DivergenceError` if nothing of the kind was asked."""
        said = self._answers.popleft() if self._answers else None
        if not isinstance(said, kind):
            raise DivergenceError(_signed_among((said, *self._answers)))
        return said

    def end(self) -> None:
        """See that all was asked for that was asked for then; raises `DivergenceError`."""
        if self._answers:
            raise DivergenceError(_signed_among(self._answers))


def _signed_among(answers: Iterable[Answer | None]) -> bytes:
    """Return the first message that was signed among what was answered."""
    for said in answers:
        if isinstance(said, tuple) and len(said) == 2 and len(said[1]) == SIGNATURE_BYTES:
            return said[0]
    return b""


class Playback:
    """An old run, of which `replica` is the node as it was after each input."""

    def __init__(self, begun: RunBegins, parse: Parse = parse_frame) -> None:
        """Begin where the run began; `parse` may look at each message that is heard.

        Raises:
            DecodeError: The recording is malformed.
            DivergenceError: This program does something else than the one that wrote it.
        """
        self._hashes = dict(begun.hashes)
        know(self._hashes)
        self._tape = PlayedTape()
        self._tape.holds(begun.answers, begun.odd)
        identity, vote, dice = map(PublicKeyOnly, begun.keys)
        setup = Setup(
            chain_id=Digest(begun.chain_id),
            members=tuple(decode_as(one, Member) for one in begun.members),
            voters=begun.voters,
            params=decode_params(begun.params),
            identity=identity,
            keys=EpochKeys(vote, dice),
            make_signer=PublicKeyOnly,
            make_dice_key=PublicKeyOnly,
            verify=lambda *_signed: False,
            parse=parse,
            slots=begun.slots,
        )
        setup, load_block = taped(setup, lambda _hash: None, self._tape)
        recovered = decode_recovered(begun.recovered)
        self.replica = Replica(setup, recovered, load_block, _floor_of(begun))

    def play(self, one: Input) -> list[ReplicaEffect]:
        """Let the replica take the next input, and return its effects; none if it failed then.

        Raises:
            DivergenceError: This program does something else than the one that wrote the recording.
            DecodeError: The recording is malformed.
        """
        know(self._hashes)
        self._tape.holds(one.answers, one.odd)
        if one.error:
            with suppress(Exception):  # whatever it was, the run ended with it
                self._take(one)
            return []
        effects = self._take(one)
        self._tape.end()
        return effects

    def _take(self, one: Input) -> list[ReplicaEffect]:
        replica, now, given = self.replica, Now(one.mono_ms, one.wall_ms), one.given
        match Kind(one.kind):
            case Kind.START:
                return replica.start(now)
            case Kind.PEER_UP:
                return replica.peer_up(PeerId(given[0][0]), now)
            case Kind.RECEIVE:
                return replica.receive([(PeerId(peer), data) for peer, data in given], now)
            case Kind.SUBMIT:
                return replica.submit([submission_of(*one) for one in given], now)
            case Kind.RELAY:
                return replica.relay([envelope for _, envelope in given], now)
            case Kind.ENTROPY:
                return replica.entropy(given[0][1], now)
            case Kind.DEADLINE:
                return replica.handle_deadline(now)
            case Kind.PEER_DOWN | Kind.END:
                return []


def submission_of(ticket: int, operation: bytes) -> Submission:
    """Return an operation of the player here as the recording has it; raises `DecodeError`."""
    return Submission(ticket, decode_as(operation, AnyOperation))  # type: ignore[arg-type]  # a union


def _floor_of(begun: RunBegins) -> SigningFloor:
    epoch, *view = begun.forgotten
    return SigningFloor(epoch, view[0] if view else None)
