"""All that answers a replica while it works: clocks, signers, keys for dice, stored blocks.

Each answer goes through a `Tape`. One takes down what is really answered, another one gives back what
was answered then, so a run can be played again where neither its keys nor its store are.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Protocol, TypeVar

from consensus.crypto.signing import PublicKey, Signer, purpose_and_payload
from consensus.protocol.messages import DealMessage
from consensus.simplex.chain import LoadBlock
from consensus.vss.dealing import BATCH, DealHeader, HeldShares, blind_text, read_text
from consensus.vss.keys import DiceKey, OwnDealing
from node.replica.key_ring import EpochKeys
from node.replica.peer_budget import Stopwatch
from node.replica.replica import Setup

Said = TypeVar("Said", bytes, tuple[bytes, ...])


class Tape(Protocol):
    """What stands between a replica and its surroundings."""

    def ask(self, kind: type[Said], really: Callable[[], Said]) -> Said:
        """Return an answer: that of `really`, or in an old run what it was then.

        Raises:
            DivergenceError: The old run went on in another way than this one does.
        """
        ...

    def expect(self, usual: int, said: int, /) -> int:
        """Return an answer that is nearly always the `usual` one: only another is on the tape."""
        ...


class DivergenceError(Exception):
    """A replica that plays an old run again does something else than was done then."""

    def __init__(self, then: bytes, here: bytes = b"") -> None:
        """Hold what was signed then and what would be signed now, each empty if it is nothing.

        Both are a payload behind the number of its `Domain`.
        """
        super().__init__("this program decides otherwise than the one that wrote the recording")
        self.then = then
        self.here = here


def taped(setup: Setup, load_block: LoadBlock, tape: Tape) -> tuple[Setup, LoadBlock]:
    """Return the surroundings of a replica with a tape between it and them."""
    check, expect = setup.verify, tape.expect

    def verify(key: PublicKey, message: bytes, signature: bytes, /) -> bool:
        return expect(1, check(key, message, signature)) == 1

    def load(wanted: bytes) -> tuple[bytes, bytes, bytes] | None:
        found = tape.ask(tuple, lambda: load_block(wanted) or ())
        return (found[0], found[1], found[2]) if found else None

    keys = setup.keys
    made = replace(
        setup,
        identity=TapedSigner(setup.identity, tape),
        keys=EpochKeys(TapedSigner(keys.signer, tape), TapedDiceKey(keys.dice, tape), keys.is_new),
        make_signer=lambda seed: TapedSigner(setup.make_signer(seed), tape),
        make_dice_key=lambda secret: TapedDiceKey(setup.make_dice_key(secret), tape),
        verify=verify,
        stopwatch=TapedStopwatch(setup.stopwatch, tape),
    )
    return made, load


class TapedSigner:
    """A signer whose signatures are on the tape, each behind what it signs."""

    def __init__(self, signer: Signer, tape: Tape) -> None:
        """Stand before `signer`."""
        self.public_key = signer.public_key
        self._signer = signer
        self._tape = tape

    def sign(self, message: bytes) -> bytes:
        """Return the 64-byte signature of `message`."""
        here = purpose_and_payload(message)
        try:
            then, signature = self._tape.ask(tuple, lambda: (here, self._signer.sign(message)))
        except DivergenceError as error:
            raise DivergenceError(error.then, here) from None
        if then != here:
            raise DivergenceError(then, here)
        return signature


class TapedStopwatch(Stopwatch):
    """A stopwatch; on the tape is what took longer than its price."""

    __slots__ = ("_expect", "_really")

    def __init__(self, stopwatch: Stopwatch, tape: Tape) -> None:
        """Measure by the same clock as `stopwatch`."""
        super().__init__(stopwatch.read_ns)
        self._expect = tape.expect
        self._really = super().took_us

    def took_us(self, since_ns: int, price_us: int) -> int:  # type: ignore[explicit-override]  # typing.override is 3.12
        """Return what it took."""
        return self._expect(price_us, self._really(since_ns, price_us))


class TapedDiceKey:
    """A key for dice; of what it deals and holds that is on the tape which is no secret."""

    def __init__(self, key: DiceKey, tape: Tape) -> None:
        """Stand before `key`."""
        self.public_key = key.public_key
        self._key = key
        self._tape = tape

    def deal(  # noqa: PLR0917  (as `DiceKey` has them)
        self,
        chain_id: bytes,
        epoch: int,
        dealer: int,
        batch: int,
        t: int,
        box_keys: Sequence[bytes],
    ) -> OwnDealing:
        """Return the one dealing of this key as this batch."""
        made: list[OwnDealing] = []

        def really() -> bytes:
            made.append(self._key.deal(chain_id, epoch, dealer, batch, t, box_keys))
            return made[0].header.root

        header = DealHeader(epoch, dealer, batch, BATCH, self._tape.ask(bytes, really))
        return TapedDealing(header, len(box_keys), made, self._tape)

    def open(
        self, message: DealMessage, chain_id: bytes, header: DealHeader, holder: int, n: int
    ) -> HeldShares | str:
        """Return the holder's checked part of a dealing from its box, or say what is wrong."""
        return _take_part(
            lambda: self._key.open(message, chain_id, header, holder, n),
            header, holder, n, self._tape,
        )  # fmt: skip

    def restore(
        self, text: bytes, chain_id: bytes, header: DealHeader, holder: int, n: int
    ) -> HeldShares | str:
        """Return the same from what the journal holds; that is in the recording already."""
        held = self._key.restore(text, chain_id, header, holder, n)
        return held if isinstance(held, str) else TapedPart.of(held, self._tape)


class TapedDealing:
    """An own dealing; on the tape is what others are shown of it."""

    def __init__(
        self, header: DealHeader, n: int, dealing: Sequence[OwnDealing], tape: Tape
    ) -> None:
        """Stand before the one `dealing`, which an old run does not have."""
        self.header = header
        self._n = n
        self._dealing = dealing
        self._tape = tape

    def part(self, holder: int) -> HeldShares:
        """Return what is dealt to `holder`."""
        part = _take_part(
            lambda: self._dealing[0].part(holder), self.header, holder, self._n, self._tape
        )
        assert isinstance(part, HeldShares), f"an own dealing: {part}"
        return part

    def seal(self, holder: int, box_key: bytes, envelope: bytes) -> DealMessage | None:
        """Return the message for `holder`, or None when its key agrees on nothing."""

        def really() -> tuple[bytes, ...]:
            message = self._dealing[0].seal(holder, box_key, envelope)
            return () if message is None else (message.ephemeral, message.box)

        said = self._tape.ask(tuple, really)
        return DealMessage(envelope, *said) if said else None

    def grid(self, published: Sequence[int]) -> bytes:
        """Return what proves the shares of the holders `published`."""
        return self._tape.ask(bytes, lambda: self._dealing[0].grid(published))


@dataclass(frozen=True)
class TapedPart(HeldShares):
    """A holder's part of a dealing; on the tape is each share that was shown to everybody."""

    tape: Tape

    @classmethod
    def of(cls, part: HeldShares, tape: Tape) -> "TapedPart":
        """Stand before a part, whose shares are zeros in an old run."""
        return cls(part.header, part.holder, part.roots, part.shares, part.siblings, tape)

    def show(self, index: int) -> bytes:  # type: ignore[explicit-override]  # typing.override is 3.12
        """Return share `index`, which everybody may know from now on."""
        return self.tape.ask(bytes, lambda: self.shares[index])


def _take_part(
    really: Callable[[], HeldShares | str], header: DealHeader, holder: int, n: int, tape: Tape
) -> HeldShares | str:
    """Return a part that is dealt, or what is wrong with it; its shares stay off the tape."""
    taken: list[HeldShares] = []

    def told() -> tuple[bytes, ...]:
        part = really()
        if isinstance(part, str):
            return b"", part.encode()
        taken.append(part)
        return (blind_text(part.text()),)

    text, *fault = tape.ask(tuple, told)
    if fault:
        return fault[0].decode()
    part = taken[0] if taken else read_text(header, holder, n, text)
    return part if isinstance(part, str) else TapedPart.of(part, tape)


class PublicKeyOnly:
    """What a recording has of a signer and of a key for dice: nobody asks more of it."""

    def __init__(self, public_key: bytes) -> None:
        """Stand for the key."""
        self.public_key = PublicKey(public_key)

    def sign(self, message: bytes) -> bytes:
        """Never called: the signature is on the tape."""
        raise AssertionError(f"no key here signs {len(message)} bytes")

    def deal(self, *_place: object) -> OwnDealing:
        """Never called: the dealing is on the tape."""
        raise AssertionError("no key here deals")

    def open(self, *_message: object) -> HeldShares | str:
        """Never called: the part is on the tape."""
        raise AssertionError("no key here opens a box")

    def restore(
        self, text: bytes, _chain_id: bytes, header: DealHeader, holder: int, n: int
    ) -> HeldShares | str:
        """Return a part of which the shares are zeros."""
        return read_text(header, holder, n, text)
