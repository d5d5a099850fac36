"""A whole state as bytes, and what they must add up to: how the game travels (PROTOCOL 12)."""

from consensus.encoding import Record


class GameLeaves(Record, frozen=True):
    """A whole state as its leaves: treasury, accounts, and of each session itself and its seats."""

    treasury: bytes
    accounts: tuple[bytes, ...]
    sessions: tuple[tuple[bytes, tuple[bytes, ...]], ...]
