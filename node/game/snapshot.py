"""The serialized form of the game state, used for snapshots and state sync (PROTOCOL 12)."""

from consensus.encoding import Record


class GameLeaves(Record, frozen=True):
    """The whole game state as Merkle leaves: treasury, accounts, and sessions with their seats."""

    treasury: bytes
    accounts: tuple[bytes, ...]
    sessions: tuple[tuple[bytes, tuple[bytes, ...]], ...]
