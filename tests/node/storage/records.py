"""Sample records for a store, and a reader of everything that it holds."""

from consensus.protocol.effects import (
    BlockLogged,
    FinalLogged,
    Recovered,
    RollLogged,
    SnapshotLogged,
    VoteLogged,
)
from node.storage.store import Store


def vote(view: int, kind: int = 1, epoch: int = 0, digest: bytes = bytes(32)) -> VoteLogged:
    return VoteLogged(
        kind=kind, epoch=epoch, view=view, digest=digest, envelope=b"vote%d" % view + digest
    )


def final(block: BlockLogged, certificate: bytes = b"proof") -> FinalLogged:
    return FinalLogged(
        height=block.height, view=block.view, hash=block.hash, certificate=certificate
    )


def snapshot(block: BlockLogged, size: int = 100) -> SnapshotLogged:
    return SnapshotLogged(height=block.height, hash=block.hash, state=b"s" * size)


def roll(number: int, height: int, session: int = 1) -> RollLogged:
    return RollLogged(session=session, number=number, height=height, proof=b"dice%d" % number)


def read_everything(reader: Store) -> tuple[object, Recovered, object]:
    """Return everything that can be read from a store."""
    heights = range(reader.final_height() + 1)
    finals = [reader.final(height) for height in heights]
    rolls = list(reader.rolls())
    blocks = [reader.block(final_block.hash) for final_block in finals if final_block is not None]
    return (
        (reader.chain_id, reader.owner, reader.snapshot()),
        reader.load(),
        (finals, blocks, rolls),
    )
