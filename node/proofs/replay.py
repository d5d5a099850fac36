"""Re-execute a stored chain from its first block without trusting any stored result.

Every signature is verified and every result is recomputed from the block bytes, so any third party
gets the same result. `node/proofs/audit.py` and `node/proofs/prover.py` build on this module.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

import msgspec

from consensus.crypto.signing import Verify
from consensus.encoding import DecodeError, Digest, decode_as
from consensus.light_client import (
    PATH_MAX,
    FinalHeader,
    TrustedEpoch,
    check_ancestry,
    check_certificate,
    check_final,
    trust_genesis,
    trust_next,
)
from consensus.protocol.effects import RollLogged, SealLogged, SnapshotLogged
from consensus.protocol.messages import (
    BODY_BYTES_MAX,
    BlockFlag,
    BlockHash,
    Body,
    Certificate,
    Header,
    VoteKind,
)
from consensus.simplex.chain import parse_block
from node.game.params import GameParams, decode_params
from node.game.registry import load_games, manifest_in, missing_package, validate_params
from node.game.rules import GameRules
from node.game.versions import KNOWN_RULES, release_of
from node.replica.epoch_change import EpochChange, verify_epoch_change
from node.replica.execution import Execution
from node.replica.genesis import Descriptor
from node.replica.mempool import Mempool
from node.replica.state import ChainContext, ChainState, open_epoch
from node.storage.store import FinalBlock, Store
from node.storage.table_file import Table


class RefutedError(Exception):
    """A proof or stored chain is invalid. The message names the item and the failed check."""


class MissingError(Exception):
    """Verification is inconclusive because data is missing or unreadable."""


class StoredChain(msgspec.Struct, frozen=True, kw_only=True):
    """Read access to the final blocks of a node's journal.

    Attributes:
        newest: The height of the newest final block.
        final: Returns the final block at a height, or None.
        block: Given a block's hash, returns a tuple that starts with its header and body, or None.
        seals: The certificate that finalized each epoch's last block, by epoch number.
        carried: If another table continues from block `newest`, the proof that it is notarized.
        changes: The encoded `EpochChange` that ended each epoch, by epoch number.
        rolls: Returns the stored rolls in block order.
        snapshots: Returns the stored states, oldest first.
        owner: The key id of the node's identity key.
    """

    newest: int
    final: Callable[[int], FinalBlock | None]
    block: Callable[[bytes], tuple[bytes, ...] | None]
    seals: Mapping[int, bytes]
    carried: FinalHeader | None = None
    changes: Mapping[int, bytes] = {}
    rolls: Callable[[], Iterable[RollLogged]] = tuple
    snapshots: Callable[[], Sequence[SnapshotLogged]] = tuple
    owner: bytes = b""

    @classmethod
    def of(cls, store: Store, seals: Iterable[SealLogged]) -> StoredChain:
        """Return a view of the chain in `store`. Its reads can raise `OperatorError`.

        `seals` are the stored finality proofs of each epoch's last block.
        """
        by_epoch = {seal.epoch: seal for seal in seals}
        return cls(
            newest=store.final_height(), final=store.final, block=store.block,
            seals={epoch: seal.certificate for epoch, seal in by_epoch.items()},
            changes={epoch: seal.step for epoch, seal in by_epoch.items()},
            rolls=lambda: store.rolls_above(0),
            snapshots=lambda: store.all_records(SnapshotLogged), owner=store.owner,
        )  # fmt: skip


class CertifiedBlock(msgspec.Struct, frozen=True, kw_only=True):
    """A block whose place in the chain and whose certificates are verified, with its epoch."""

    trusted: TrustedEpoch
    final: FinalBlock
    header: Header
    body: Body


class ReplayedBlock(CertifiedBlock, frozen=True, kw_only=True):
    """A re-executed block, with the chain state before and after it."""

    before: ChainState
    state: ChainState


def read_table_params(descriptor: Descriptor) -> tuple[GameParams, Mapping[int, GameRules]]:
    """Decode the table parameters and the game rules from a descriptor.

    Raises:
        MissingError: This version cannot read them.
        RefutedError: The parameters are invalid.
    """
    if (version := descriptor.version) not in KNOWN_RULES:
        raise MissingError(
            f"this version of BitCraps lacks the table's rules (version {version}, from "
            f"{release_of(version)})"
        )
    try:
        params = decode_params(descriptor.params)
    except DecodeError as error:
        raise MissingError(f"the table parameters cannot be read: {error}") from None
    if (manifest := manifest_in(params.rules)) and missing_package(params.rules):
        raise MissingError(
            f"this computer lacks the table's rules (the package of {manifest.name}, exactly as in "
            f"version {manifest.version})"
        )
    rules = load_games(params)
    if isinstance(rules, str):
        raise MissingError(f"the rules of the table cannot be read: {rules}")
    if problem := validate_params(params, len(descriptor.members)):
        raise RefutedError(f"the table: {problem}")
    return params, rules


def prove_epochs(table: Table, changes: Sequence[bytes], verify: Verify) -> list[TrustedEpoch]:
    """Verify a table's founding data and each change of epoch, and return all epochs in order.

    `changes` holds the encoded proofs of those changes.

    Raises:
        RefutedError: The table's descriptor, a founder's signature or a proof is invalid.
        DecodeError: A proof is malformed.
    """
    if problem := table.validate():
        raise RefutedError(f"the table: {problem}")
    trusted = trust_genesis(table.chain_id, table.validators().keys, table.descriptor.start_height)
    assert isinstance(trusted, TrustedEpoch), "a valid table has validators"
    epochs = [trusted]
    for encoded in changes:
        next_epoch = verify_epoch_change(epochs[-1], decode_as(encoded, EpochChange), verify)
        if isinstance(next_epoch, str):
            raise RefutedError(next_epoch)
        epochs.append(next_epoch[0])
    return epochs


def replay(
    context: ChainContext, state: ChainState, chain: StoredChain, *, certified_from: int = 0
) -> Iterator[ReplayedBlock]:
    """Verify, execute and yield every block of a chain, starting with the first.

    This does not check that each block is final. For that, call `finality_of`, which finds a
    certificate for the block or a descendant.

    Args:
        context: The chain id, the table parameters and the signature verification function.
        state: The table's `start_state`.
        chain: The stored blocks.
        certified_from: See `certified_blocks`.

    Raises:
        RefutedError: A block is invalid.
        MissingError: A block or the certificate of an epoch's last block is missing.
    """
    keys = state.membership.validators(context.chain_id).keys
    trusted = trust_genesis(context.chain_id, keys, state.height)
    if isinstance(trusted, str):
        raise RefutedError(trusted)
    yield from replay_from(context, trusted, state, chain, certified_from=certified_from)


def replay_from(
    context: ChainContext,
    trusted: TrustedEpoch,
    state: ChainState,
    chain: StoredChain,
    after: CertifiedBlock | None = None,
    *,
    certified_from: int = 0,
) -> Iterator[ReplayedBlock]:
    """Like `replay`, but `state` is that at the start of the epoch `trusted`, or `after` a block.

    That block must be of this epoch, and not its last one.
    """
    mempool = Mempool(context.chain_id, context.verify)
    mempool.prune(state.game.accounts, state.membership)
    base = trusted.hash if after is None else BlockHash(Digest(after.final.hash))
    execution = Execution(context, base, state, mempool, lambda _state: ())

    def next_keys(_seal: CertifiedBlock) -> Sequence[bytes]:
        return execution.final.membership.validators(context.chain_id).keys

    for block in certified_blocks(
        trusted, state.time_ms, chain, context.verify, next_keys, after=after,
        certified_from=certified_from,
    ):  # fmt: skip
        if execution.final.is_sealed:
            opened = open_epoch(execution.final, block.trusted.hash)
            execution = Execution(context, block.trusted.hash, opened, mempool, lambda _state: ())
        before, hash_ = execution.final, BlockHash(Digest(block.final.hash))
        if (failure := execution.execute(hash_, block.header, block.body)) is not None:
            raise RefutedError(f"block {block.header.height}: on re-execution, {failure}")
        execution.finalize(hash_)
        execution.pop_finalized()
        yield ReplayedBlock(
            trusted=block.trusted, final=block.final, header=block.header, body=block.body,
            before=before, state=execution.final,
        )  # fmt: skip


def certified_blocks(
    trusted: TrustedEpoch,
    time_ms: int,
    chain: StoredChain,
    verify: Verify,
    next_keys: Callable[[CertifiedBlock], Sequence[bytes]],
    *,
    after: CertifiedBlock | None = None,
    certified_from: int = 0,
) -> Iterator[CertifiedBlock]:
    """Yield the blocks of a chain after every check of `replay` that needs no execution.

    Args:
        trusted: The epoch at whose start to begin.
        time_ms: The block time at that start.
        chain: The stored blocks.
        verify: The signature verification function.
        next_keys: Returns the verified keys of the validators after an epoch's last block. It is
            called after that block was yielded.
        after: A block of that epoch after which to begin instead. `time_ms` is then its time.
        certified_from: Below this height, only the votes that end an epoch are verified. The caller
            must go on to a certified block, whose hash covers the earlier ones.
    """
    parent: tuple[BlockHash, Header | None] = (trusted.hash, None)
    if after is not None:
        parent = BlockHash(Digest(after.final.hash)), after.header
    for height in range((after.header if after else trusted).height + 1, chain.newest + 1):
        verify_vote = verify if height >= certified_from else lambda *_: True
        block = _certified_block(trusted, parent, chain, height, verify_vote)
        if block.header.time_ms <= time_ms:
            raise RefutedError(f"block {height}: its time is not after its parent's")
        yield block
        parent, time_ms = (BlockHash(Digest(block.final.hash)), block.header), block.header.time_ms
        if block.header.flags == BlockFlag.SEAL:
            trusted, parent = _next_epoch(block, chain, verify, next_keys), (parent[0], None)


def _certified_block(
    trusted: TrustedEpoch,
    parent: tuple[BlockHash, Header | None],
    chain: StoredChain,
    height: int,
    verify: Verify,
) -> CertifiedBlock:
    stored = chain.final(height)
    if stored is None:
        raise MissingError(f"block {height} is missing")
    try:
        block = parse_block(stored.header, stored.body)
    except DecodeError as error:
        raise RefutedError(f"block {height}: {error}") from None
    header, body = block.header, block.body
    if block.hash != stored.hash:
        raise RefutedError(
            f"block {height}: it is stored under the wrong hash {stored.hash.hex()[:16]}…"
        )
    if header.height != height:
        raise RefutedError(f"block {height}: its header has height {header.height}")
    if problem := check_ancestry(trusted, parent, header, body, verify):
        raise RefutedError(f"block {height}: {problem}")
    size = sum(len(item) for items in (body.system, body.actions) for item in items)
    if size > BODY_BYTES_MAX:
        raise RefutedError(
            f"block {height}: its items total {size} bytes, over the limit of {BODY_BYTES_MAX}"
        )
    if stored.certificate and (
        problem := check_certificate(
            trusted.vote_verifier(verify),
            stored.certificate,
            (VoteKind.FINALIZE,),
            header.view,
            block.hash,
        )
    ):
        raise RefutedError(f"block {height}: {problem}")
    return CertifiedBlock(trusted=trusted, final=stored, header=header, body=body)


def _next_epoch(
    seal: CertifiedBlock,
    chain: StoredChain,
    verify: Verify,
    next_keys: Callable[[CertifiedBlock], Sequence[bytes]],
) -> TrustedEpoch:
    """Verify that an epoch's last block is final, and return the epoch that follows it."""
    trusted, height = seal.trusted, seal.header.height
    proof = finality_of(chain, height)
    if proof is None:
        raise MissingError(
            f"block {height} seals epoch {trusted.epoch}, but its certificate is missing"
        )
    if isinstance(problem := check_final(trusted, proof, verify), str):
        raise RefutedError(f"the seal at block {height}: {problem}")
    next_epoch = trust_next(trusted, seal.final.header, next_keys(seal))
    if isinstance(next_epoch, str):
        raise RefutedError(f"the validator set after block {height}: {next_epoch}")
    return next_epoch


def finality_of(chain: StoredChain, height: int) -> FinalHeader | None:
    """Return an unverified proof that block `height` is final, or None if none is stored.

    The proof is a finalization of the block or of a descendant, with the headers that link the two.
    A descendant that is too far away for the limit of `PATH_MAX` headers is not used.
    """
    target = chain.final(height)
    if target is None:
        return None
    path: list[bytes] = []
    last = target
    while not last.certificate:
        header = decode_as(last.header, Header)
        if chain.carried is not None and header.height == chain.newest:
            path += chain.carried.path
            return FinalHeader(target.header, tuple(path), chain.carried.certificate)
        if header.flags == BlockFlag.SEAL:
            return _finality_of_seal(chain, target, path, last, header)
        child = chain.final(height + len(path) + 1)
        if child is None:
            return None
        parent_certificate = decode_as(child.body, Body).parent_cert
        # The child's leader included the parent's finalization (rule R1).
        if decode_as(parent_certificate, Certificate).kind == VoteKind.FINALIZE:
            return FinalHeader(target.header, tuple(path), parent_certificate)
        path.append(child.header)
        if len(path) == PATH_MAX:  # The last place is kept for a tail block.
            return None
        last = child
    return FinalHeader(target.header, tuple(path), last.certificate)


def _finality_of_seal(
    chain: StoredChain, target: FinalBlock, path: list[bytes], seal: FinalBlock, header: Header
) -> FinalHeader | None:
    """Build a finality proof from the stored certificate that ended an epoch.

    The certificate is for the epoch's last block, `seal`, or for an empty block after it.
    """
    certificate = chain.seals.get(header.epoch)
    if certificate is None:
        return None
    finalized = decode_as(certificate, Certificate).digest
    if finalized == seal.hash:
        return FinalHeader(target.header, tuple(path), certificate)
    tail = chain.block(finalized)
    return None if tail is None else FinalHeader(target.header, (*path, tail[0]), certificate)
