"""Intercept a replica's calls to its environment: clocks, signers, dice keys and block store.

Every call result passes through a `Tape`. A recording tape stores the real results, and a playback
tape returns the stored ones. A run can therefore be replayed without the node's keys or store.
"""

from collections.abc import Callable, Sequence
from typing import Protocol, override

from msgspec.structs import replace

from consensus.crypto.signing import PublicKey, Signer, domain_and_payload
from consensus.protocol.messages import DealMessage
from consensus.simplex.chain import LoadBlock
from consensus.vss.dealing import DealHeader, HeldShares, parse_plaintext, redact_plaintext
from consensus.vss.keys import DiceKey, OwnDealing
from node.replica.key_ring import EpochKeys
from node.replica.peer_budget import Stopwatch
from node.replica.replica import Setup


class Tape(Protocol):
    """Records or replays the results of a replica's calls to its environment."""

    def call[ResultT: (bytes, tuple[bytes, ...])](
        self, kind: type[ResultT], compute: Callable[[], ResultT]
    ) -> ResultT:
        """Return the result of `compute`, or during replay the recorded result of type `kind`.

        Raises:
            DivergenceError: The recorded run did not make this call.
        """
        ...

    def expect(self, default: int, actual: int, /) -> int:
        """Record a call's result `actual` and return it. During replay, return the recorded result.

        Use this for results that nearly always equal `default`. To save space, only other values
        are recorded.
        """
        ...


class DivergenceError(Exception):
    """A replica behaved differently during replay than in the recorded run."""

    def __init__(self, recorded: bytes, replayed: bytes = b"") -> None:
        """Store the message signed in the recorded run and the one signed during replay.

        Each is a `Domain` number followed by the payload, or empty if nothing was signed.
        """
        super().__init__(
            "the replay diverged: this version behaves differently from the one that made "
            "the recording"
        )
        self.recorded = recorded
        self.replayed = replayed


def attach_tape(setup: Setup, load_block: LoadBlock, tape: Tape) -> tuple[Setup, LoadBlock]:
    """Wrap a replica's setup and block loader so that `tape` records or replays their results."""
    check, expect = setup.verify, tape.expect

    def verify(key: PublicKey, message: bytes, signature: bytes, /) -> bool:
        return expect(1, check(key, message, signature)) == 1

    def load(block_hash: bytes) -> tuple[bytes, bytes, bytes] | None:
        block = tape.call(tuple, lambda: load_block(block_hash) or ())
        return (block[0], block[1], block[2]) if block else None

    keys = setup.keys
    wrapped = replace(
        setup,
        identity=TapedSigner(setup.identity, tape),
        keys=EpochKeys(TapedSigner(keys.signer, tape), TapedDiceKey(keys.dice, tape), keys.is_new),
        make_signer=lambda seed: TapedSigner(setup.make_signer(seed), tape),
        make_dice_key=lambda secret: TapedDiceKey(setup.make_dice_key(secret), tape),
        verify=verify,
        stopwatch=TapedStopwatch(setup.stopwatch, tape),
    )
    return wrapped, load


class TapedSigner:
    """Wraps a signer to record or replay each signed message and its signature."""

    def __init__(self, signer: Signer, tape: Tape) -> None:
        """Wrap `signer` so that its signatures are recorded, or replayed from a recording."""
        self.public_key = signer.public_key
        self._signer = signer
        self._tape = tape

    def sign(self, message: bytes) -> bytes:
        """Return the 64-byte signature of `message`."""
        replayed = domain_and_payload(message)
        try:
            recorded, signature = self._tape.call(
                tuple, lambda: (replayed, self._signer.sign(message))
            )
        except DivergenceError as error:
            raise DivergenceError(error.recorded, replayed) from None
        if recorded != replayed:
            raise DivergenceError(recorded, replayed)
        return signature


class TapedStopwatch(Stopwatch):
    """Stopwatch whose measurements are recorded, so that a replay gets the same ones.

    The caller supplies an estimate of each duration. To save space, a measurement is recorded only
    if it exceeds that estimate. Otherwise the estimate is used, both live and in a replay.
    """

    def __init__(self, stopwatch: Stopwatch, tape: Tape) -> None:
        """Wrap `stopwatch` so that its measurements are recorded, or replayed from a recording."""
        super().__init__(stopwatch.read_ns)
        self._expect = tape.expect
        self._measure_us = super().elapsed_us

    @override
    def elapsed_us(self, since_ns: int, estimate_us: int) -> int:
        """Return the measured duration in microseconds, or the recorded one during replay."""
        return self._expect(estimate_us, self._measure_us(since_ns, estimate_us))


class TapedDiceKey:
    """Wraps a `DiceKey` to record or replay the public parts of its dealings and shares."""

    def __init__(self, key: DiceKey, tape: Tape) -> None:
        """Wrap `key` so that its results are recorded, or replayed from a recording."""
        self.public_key = key.public_key
        self._key = key
        self._tape = tape

    # Create a batch of secrets and their shares. Only the Merkle root is recorded.
    def deal(  # noqa: PLR0917
        self,
        chain_id: bytes,
        epoch: int,
        dealer: int,
        batch: int,
        t: int,
        box_keys: Sequence[bytes],
    ) -> OwnDealing:
        """Generate a batch of dice secrets and their shares. Record only its Merkle root."""
        dealings: list[OwnDealing] = []

        def compute() -> bytes:
            dealings.append(self._key.deal(chain_id, epoch, dealer, batch, t, box_keys))
            return dealings[0].header.root

        header = DealHeader(epoch, dealer, batch, self._tape.call(bytes, compute))
        return TapedDealing(header, len(box_keys), dealings, self._tape)

    def decrypt_shares(
        self, message: DealMessage, chain_id: bytes, header: DealHeader, holder: int, n: int
    ) -> HeldShares | str:
        """Decrypt and verify a holder's shares of a dealing; return them or an error message."""
        return _tape_shares(
            lambda: self._key.decrypt_shares(message, chain_id, header, holder, n),
            header, holder, n, self._tape,
        )  # fmt: skip

    def restore(
        self, plaintext: bytes, chain_id: bytes, header: DealHeader, holder: int, n: int
    ) -> HeldShares | str:
        """Rebuild a holder's shares from the journal, and wrap them so that reveals are recorded.

        `plaintext` holds the shares as read from the journal. It is not recorded here, because the
        recording already starts with the journal's records.
        """
        held = self._key.restore(plaintext, chain_id, header, holder, n)
        return held if isinstance(held, str) else TapedShares.of(held, self._tape)


class TapedDealing:
    """Wraps a batch of dice secrets that this node deals, to record or replay its outputs.

    The outputs are the shares for each holder, their encrypted form, and the published shares.
    """

    def __init__(
        self, header: DealHeader, n: int, dealing: Sequence[OwnDealing], tape: Tape
    ) -> None:
        """Wrap this node's own dealing (a batch of shared secrets) for recording or replay.

        `dealing` has the real dealing as its only item, or is empty during replay.
        """
        self.header = header
        self._n = n
        self._dealing = dealing
        self._tape = tape

    def shares_for(self, holder: int) -> HeldShares:
        """Return the shares dealt to `holder`."""
        held = _tape_shares(
            lambda: self._dealing[0].shares_for(holder), self.header, holder, self._n, self._tape
        )
        assert isinstance(held, HeldShares), f"this node's own dealing is invalid: {held}"
        return held

    def encrypt_for(self, holder: int, box_key: bytes, envelope: bytes) -> DealMessage | None:
        """Return the encrypted shares for `holder`, or None if key agreement with it fails."""

        def compute() -> tuple[bytes, ...]:
            message = self._dealing[0].encrypt_for(holder, box_key, envelope)
            return () if message is None else (message.ephemeral, message.box)

        fields = self._tape.call(tuple, compute)
        return DealMessage(envelope, *fields) if fields else None

    def grid(self, published: Sequence[int]) -> bytes:
        """Return the dice shares of the validators in `published`, and hashes of the other shares.

        The result is stored when recording, and read back when replaying.
        """
        return self._tape.call(bytes, lambda: self._dealing[0].grid(published))


class TapedShares(HeldShares, frozen=True):
    """A validator's secret dice shares, of which a recording stores only the revealed ones."""

    tape: Tape

    @classmethod
    def of(cls, held: HeldShares, tape: Tape) -> TapedShares:
        """Wrap the secret shares in `held`, so that each is recorded on `tape` when it is revealed.

        During replay, the shares in `held` are all zero, because a recording omits unrevealed
        shares. The revealed ones are then read from `tape`.
        """
        return cls(held.header, held.holder, held.roots, held.shares, held.siblings, tape)

    @override
    def reveal_share(self, index: int) -> bytes:
        """Return share `index` and record it, because it is public from now on."""
        return self.tape.call(bytes, lambda: self.shares[index])


def _tape_shares(
    compute: Callable[[], HeldShares | str], header: DealHeader, holder: int, n: int, tape: Tape
) -> HeldShares | str:
    """Call `compute` for a holder's secret shares or an error message, and record the result.

    The recording has zeros in place of the shares, so that it leaks no secret. During replay, the
    result is read from `tape` instead.
    """
    real_shares: list[HeldShares] = []

    def compute_redacted() -> tuple[bytes, ...]:
        held = compute()
        if isinstance(held, str):
            return b"", held.encode()
        real_shares.append(held)
        return (redact_plaintext(held.plaintext()),)

    plaintext, *fault = tape.call(tuple, compute_redacted)
    if fault:
        return fault[0].decode()
    held = real_shares[0] if real_shares else parse_plaintext(header, holder, n, plaintext)
    return held if isinstance(held, str) else TapedShares.of(held, tape)


class PublicKeyOnly:
    """Stand-in for a signer or dice key during replay, when only the public key is known."""

    def __init__(self, public_key: bytes) -> None:
        """Store the public key."""
        self.public_key = PublicKey(public_key)

    def sign(self, message: bytes) -> bytes:
        """Fail if called: during replay, signatures come from the recording."""
        raise AssertionError(f"cannot sign {len(message)} bytes: a replay has no private key")

    def deal(self, *_arguments: object) -> OwnDealing:
        """Fail if called: during replay, dealt secrets come from the recording."""
        raise AssertionError("cannot deal: a replay has no private key")

    def decrypt_shares(self, *_message: object) -> HeldShares | str:
        """Fail if called: during replay, decrypted shares come from the recording."""
        raise AssertionError("cannot decrypt shares: a replay has no private key")

    def restore(
        self, plaintext: bytes, _chain_id: bytes, header: DealHeader, holder: int, n: int
    ) -> HeldShares | str:
        """Parse this node's secret shares from a journal record during playback.

        The shares are all zeros, because recordings leave out secrets.
        """
        return parse_plaintext(header, holder, n, plaintext)
