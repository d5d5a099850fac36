"""Reconstruction of a roll's secrets from revealed shares (PROTOCOL 11.5).

On the fast path, a reveal has 32 bytes per secret and no Merkle paths. Any t shares determine the
polynomial, and the root over all its shares must equal the committed root. If it does not, the node
requests shares with paths and discards the invalid ones. If t proven shares still yield another
root, they prove that the dealer's shares were inconsistent. Reconstruction never depends on one
particular holder.
"""

from collections.abc import Sequence

import msgspec

from consensus.beacon.block_items import (
    BeaconContext,
    CertifiedDealing,
    KnownSecret,
    Opening,
    SecretPosition,
    Settle,
    encode_settle,
    recover_root,
)
from consensus.beacon.state import PendingRoll, open_roll
from consensus.crypto.merkle import MerkleTree
from consensus.crypto.signing import Envelope, build_envelope
from consensus.encoding import Bytes32, Digest, Record, Uint, decode_as, encode
from consensus.protocol.validators import ValidatorIndex, bitmap
from consensus.vss.dealing import (
    HeldShares,
    Holder,
    deal_tree,
    is_dealt,
    is_field_element,
    path_length,
    split_digests,
)
from consensus.vss.reveal import RevealPayload, SecretId, secrets_digest

Path = tuple[bytes, ...]


class ProvenShare(Record, frozen=True):
    """One validator's share of a secret, with the share's Merkle path as concatenated hashes.

    `secret` is the position of that secret in the roll's list of secrets.
    """

    secret: Uint
    holder: Holder
    value: Bytes32
    path: bytes


class KnownShares(Record, frozen=True):
    """The secret shares known so far for one pending roll (PROTOCOL 16.5).

    Attributes:
        close_hash: The hash of the block that closed betting for the roll.
        settle: The encoded block item that settles the roll, once all its secrets are
            reconstructed. `proven` and `reveals` are then empty.
        proven: The shares that have a Merkle proof, except those published on the chain.
        reveals: Signed messages that reveal shares without proofs, at most one per validator.
    """

    close_hash: Bytes32
    settle: bytes
    proven: tuple[ProvenShare, ...]
    reveals: tuple[bytes, ...]


class _Secret:
    """The shares collected for one secret of a roll."""

    def __init__(
        self,
        context: BeaconContext,
        position: SecretPosition,
        dealing: CertifiedDealing,
        held: HeldShares | None,
    ) -> None:
        self.context = context
        self.position = position
        self.dealing = dealing
        self.root: bytes | None = None
        self.outer: Path = ()
        self.unproven: dict[int, bytes] = {}
        self.proven: dict[int, tuple[bytes, Path]] = {}
        self.has_invalid_share = False
        self.lacking: dict[int, None] = {}  # the holders that revealed an empty share
        self.opening: Opening | None = None
        index = position.index
        if held is not None:
            self.root, self.outer = held.roots[index], held.outer_path(index)
            self.proven[held.holder] = (held.reveal_share(index), held.inner_path(index))
        elif dealing.published.holders:
            roots = split_digests(dealing.published.roots)
            self.root, self.outer = roots[index], deal_tree(roots).proof(index)
        for holder in dealing.published.holders:
            # Computing the path needs a whole tree, so defer it until an invalid dealing must be
            # proven.
            self.proven[holder] = (dealing.published.cell(holder, index), ())

    def add_proven_share(self, holder: int, share: bytes, path: Path) -> bool:
        """Add a share with its Merkle proof. Return False if the proof is invalid."""
        position, n = self.position, self.context.validators.n
        leaf = self.context.leaf_scheme(position.dealer, position.batch).leaf(
            position.index, holder, share
        )
        if not is_field_element(share) or not is_dealt(
            self.dealing.root, n, position.index, holder, leaf, path
        ):
            return False
        inner = path_length(n, holder)
        self.root, self.outer = path[0], path[1 + inner :]
        self.unproven.pop(holder, None)
        self.lacking.pop(holder, None)
        self.proven.setdefault(holder, (share, path[1 : 1 + inner]))
        return True

    def prove_leaf(self, holder: int, share: bytes) -> tuple[Digest, Path] | None:
        """Prove that `share` is not the share that the dealer committed to for `holder`.

        Return the hash of the true share and its Merkle proof. Return None if `share` is correct,
        or if the true shares are not known. They are never known if the dealer dealt inconsistent
        shares.
        """
        index = self.position.index
        cached = self.context.known_secret(self.dealing.root, index)
        if cached is None or cached.shares[holder] == share:
            return None
        scheme = self.context.leaf_scheme(self.position.dealer, self.position.batch)
        leaves = [scheme.leaf(index, j, true_share) for j, true_share in enumerate(cached.shares)]
        tree = MerkleTree(leaves)
        return leaves[holder], (tree.root(), *tree.proof(holder), *split_digests(cached.path))

    @property
    def needs_paths(self) -> bool:
        """True if the secret is not reconstructed yet, and shares with Merkle proofs may be needed.

        Validators normally reveal their shares without proofs (paths). Proofs are needed if a share
        was false, if the secret's Merkle root is unknown, or if a validator revealed an empty share
        because it lacked its own. Only a validator's first reveal without proofs counts, so if it
        recovers the share later, it must send it with a proof.
        """
        is_in_doubt = self.has_invalid_share or self.root is None or bool(self.lacking)
        return self.opening is None and is_in_doubt

    def try_reconstruct(self) -> None:
        """Given a threshold of shares, reconstruct the secret or prove that its dealer cheated."""
        if self.opening is not None or self.root is None:
            return
        # A holder is never in both `proven` and `unproven`.
        available = len(self.proven) + (0 if self.has_invalid_share else len(self.unproven))
        if available < self.context.t:
            return
        proven = {holder: share for holder, (share, _) in self.proven.items()}
        if not self.has_invalid_share:
            if self._interpolate(proven | self.unproven):
                return
            self.has_invalid_share = True
        if len(proven) >= self.context.t and not self._interpolate(proven):
            self._prove_invalid_dealing(sorted(proven)[: self.context.t])

    def _interpolate(self, shares: dict[int, bytes]) -> bool:
        context, position = self.context, self.position
        holders = tuple(sorted(list(shares)[: context.t]))
        chosen = [shares[holder] for holder in holders]
        scheme = context.leaf_scheme(position.dealer, position.batch)
        secret, all_shares, root = recover_root(
            scheme, position.index, context.validators.n, holders, chosen
        )
        if root != self.root:
            return False
        path = b"".join(self.outer)
        cached = KnownSecret(secret, all_shares, path)
        context.cache_secret(self.dealing.root, position.index, cached)
        self.opening = Opening(bitmap(holders, context.validators.n), b"".join(chosen), path)
        return True

    def _prove_invalid_dealing(self, holders: Sequence[int]) -> None:
        """Build a proof, from t verified shares, that the dealer's shares are inconsistent."""
        assert self.root is not None, "proven shares imply a known root"
        position, published = self.position, self.dealing.published
        scheme = self.context.leaf_scheme(position.dealer, position.batch)
        paths = (
            published.path(scheme, holder, position.index)
            if holder in published.holders
            else self.proven[holder][1]
            for holder in holders
        )
        self.opening = Opening(
            bitmap(holders, self.context.validators.n),
            b"".join(self.proven[holder][0] for holder in holders),
            b"".join(self.outer),
            (self.root, *map(b"".join, paths)),
        )


class InvalidReveal(msgspec.Struct, frozen=True):
    """Evidence that a holder revealed a false secret share.

    `position` is the index of the false share in the signed message `reveal`. `leaf` is the hash of
    the share that the holder was really dealt, and `path` is that leaf's Merkle proof.
    """

    holder: int
    reveal: Envelope
    position: int
    leaf: Digest
    path: Path


class RollReconstruction:
    """Collects the revealed shares of one roll until all of its secrets are reconstructed.

    The block that closed betting for the roll must be final.
    """

    def __init__(
        self,
        context: BeaconContext,
        roll: PendingRoll,
        dealings: Sequence[CertifiedDealing],
        held: Sequence[HeldShares | None],
    ) -> None:
        """Start reconstructing a roll from the published shares and this node's own.

        `held` has this node's shares of each of `dealings`, or None where it has none.
        """
        assert roll.close_hash, f"roll {roll.roll} has no close hash"
        self.roll = roll
        self.item: bytes | None = None
        """The encoded block item that settles the roll, or None until every secret is known."""
        self.revealed: dict[int, None] = {}
        """The validators from which this node has received revealed shares for this roll."""
        self.revealed_with_paths: dict[int, None] = {}
        """The holders that need not be asked again for shares with Merkle paths.

        Each of these holders has either sent all its shares with paths, or sent a false share.
        """
        self._unchecked_reveals: dict[tuple[int, bool], tuple[RevealPayload, Envelope]] = {}
        self.secrets = tuple(
            SecretId(position.dealer, position.batch, position.index, dealing.root)
            for position, dealing in zip(roll.positions, dealings, strict=True)
        )
        self._secrets_digest = secrets_digest(self.secrets)
        self._context = context
        self._secrets = [
            _Secret(context, position, dealing, own_shares)
            for position, dealing, own_shares in zip(roll.positions, dealings, held, strict=True)
        ]
        self._held = tuple(held)

    def payload(self) -> bytes:
        """Return the encoded `RevealPayload` with this node's shares."""
        roll = self.roll
        shares = tuple(
            b"" if held is None else held.reveal_share(position.index)
            for position, held in zip(roll.positions, self._held, strict=True)
        )
        epoch = self._context.epoch
        return encode(
            RevealPayload(epoch, roll.roll, roll.close_hash, self._secrets_digest, shares)
        )

    def paths(self) -> tuple[Path, ...]:
        """Return the Merkle proof of each secret share that this node reveals for the roll.

        The proofs are in the order of the shares in `payload`. A missing share has an empty proof.
        """
        return tuple(
            () if held is None else held.path(position.index)
            for position, held in zip(self.roll.positions, self._held, strict=True)
        )

    @property
    def needs_paths(self) -> bool:
        """True if reconstructing one of the roll's secrets may need shares with Merkle proofs.

        Shares are normally revealed without proofs. The proofs are needed if, for example, a holder
        has revealed a false share.
        """
        return any(secret.needs_paths for secret in self._secrets)

    def lacks_share(self, holder: int, dealer: int | None = None) -> bool:
        """Return True if `holder` has reported that it lacks a secret share that is still unknown.

        A holder reports this by revealing an empty share. If `dealer` is given, only the share of
        that dealer's secret is considered.
        """
        secrets = (each for each in self._secrets if dealer in {None, each.position.dealer})
        return any(holder in secret.lacking for secret in secrets)

    @property
    def is_blocked(self) -> bool:
        """True if the shares of some secret did not match its commitment, and it is unresolved.

        Either a holder revealed a false share or the dealer cheated. The secret is resolved once
        enough shares arrive with Merkle proofs, which show which shares were really dealt.
        """
        return any(secret.has_invalid_share and secret.opening is None for secret in self._secrets)

    def pop_invalid_reveals(self, *, is_settled: bool = False) -> list[InvalidReveal]:
        """Remove and return the reveals that contain a provably false share.

        Their signatures have not been verified. The list is empty until the secrets are known,
        either from local reconstruction or, if `is_settled` is True, from a block.
        """
        if self.item is None and not is_settled:
            return []
        invalid_reveals = []
        for (holder, _), (reveal, signed) in self._unchecked_reveals.items():
            for at, (secret, share) in enumerate(zip(self._secrets, reveal.shares, strict=True)):
                if share and (proof := secret.prove_leaf(holder, share)) is not None:
                    invalid_reveals.append(InvalidReveal(holder, signed, at, *proof))
                    break
        self._unchecked_reveals.clear()
        return invalid_reveals

    def start(self) -> None:
        """Try to reconstruct the roll's secrets before any peer has revealed its shares.

        This succeeds if this node is the only validator.
        """
        self._try_reconstruct()

    def check(self, reveal: RevealPayload) -> str | None:
        """Return an error message if `reveal` does not belong to this roll, otherwise None."""
        if reveal.close_hash != self.roll.close_hash:
            return f"reveal for roll {self.roll.roll} names another closing block"
        if reveal.secrets != self._secrets_digest:
            return f"reveal for roll {self.roll.roll} names other secrets"
        if len(reveal.shares) != len(self._secrets):
            return f"reveal has {len(reveal.shares)} shares for {len(self._secrets)} secrets"
        return None

    def add_reveal(
        self, holder: ValidatorIndex, reveal: RevealPayload, signed: Envelope
    ) -> str | None:
        """Add the shares that a holder has revealed without Merkle proofs.

        The reveal must have passed `check`. Only the first reveal of each holder counts.

        Returns:
            An error message if a share is not a field element, otherwise None.
        """
        if holder in self.revealed:
            return None
        self._unchecked_reveals.setdefault((holder, False), (reveal, signed))
        if not all(not share or is_field_element(share) for share in reveal.shares):
            return "a revealed share is not a field element"
        self.revealed[holder] = None
        for secret, share in zip(self._secrets, reveal.shares, strict=True):
            if share and holder not in secret.proven:
                secret.unproven[holder] = share
            elif holder not in secret.proven:
                secret.lacking[holder] = None
        self._try_reconstruct()
        return None

    def add_reveal_with_paths(
        self,
        holder: ValidatorIndex,
        reveal: RevealPayload,
        signed: Envelope,
        paths: Sequence[Path],
    ) -> tuple[SecretPosition, ...]:
        """Add the shares that `holder` revealed with their Merkle proofs, and verify each one.

        Return the positions of the secrets whose shares failed verification.
        """
        self.revealed.setdefault(holder, None)
        self._unchecked_reveals[holder, True] = (reveal, signed)
        invalid_positions = []
        for secret, share, path in zip(self._secrets, reveal.shares, paths, strict=True):
            if not share and holder not in secret.proven:
                secret.lacking[holder] = None
            elif share and not secret.add_proven_share(holder, share, path):
                invalid_positions.append(secret.position)
        if invalid_positions or not self.lacks_share(holder):
            self.revealed_with_paths[holder] = None
        self._try_reconstruct()
        return tuple(invalid_positions)

    def add_proven_shares(self, shares: Sequence[ProvenShare]) -> None:
        """Add those of `shares` whose Merkle paths are valid, and ignore the others."""
        for share in shares:
            if share.secret < len(self._secrets) and share.holder < self._context.validators.n:
                path = split_digests(share.path)
                self._secrets[share.secret].add_proven_share(share.holder, share.value, path)
        self._try_reconstruct()

    def seed(self) -> bytes | None:
        """Return the roll's random seed, or None while a secret is missing (PROTOCOL 11.6).

        The seed comes from `open_roll`, which verifies the reconstructed secrets just as it does
        when they arrive in a block.
        """
        if self.item is None:
            return None
        roots = [secret.root for secret in self.secrets]
        settled = open_roll(self._context, self.roll, roots, decode_as(self.item, Settle))
        return None if isinstance(settled, str) else settled.seed

    def known_shares(self) -> KnownShares:
        """Return the shares collected for this roll. The reveals' signatures are not verified."""
        if self.item is not None:
            return KnownShares(self.roll.close_hash, self.item, (), ())
        proven = tuple(
            ProvenShare(at, holder, value, b"".join((secret.root, *inner, *secret.outer)))
            for at, secret in enumerate(self._secrets)
            for holder, (value, inner) in sorted(secret.proven.items())
            if secret.root is not None and holder not in secret.dealing.published.holders
        )
        reveals = tuple(
            build_envelope(signed.kid, signed.payload, signed.signature)
            for (_, has_paths), (_, signed) in self._unchecked_reveals.items()
            if not has_paths
        )
        return KnownShares(self.roll.close_hash, b"", proven, reveals)

    def _try_reconstruct(self) -> None:
        if self.item is not None:
            return
        for secret in self._secrets:
            secret.try_reconstruct()
        openings = [secret.opening for secret in self._secrets if secret.opening is not None]
        if len(openings) == len(self._secrets):
            self.item = encode_settle(self.roll.roll, openings)
