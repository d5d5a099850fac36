"""Keep the journal's blocks in memory, for a program that does not load them on request."""

from collections.abc import Iterable

from consensus.protocol.effects import BlockLogged, FinalLogged, LogRecord, Recovered


class BlockArchive:
    """Every block that a coordinator has recovered or logged. A peer may need any of them."""

    def __init__(self, recovered: Recovered) -> None:
        self._blocks: dict[bytes, BlockLogged] = {}
        self._certificates: dict[bytes, bytes] = {}
        self.add((*recovered.blocks, *recovered.finals))

    def add(self, records: Iterable[LogRecord]) -> None:
        """Keep the blocks and the finalizations among `records`."""
        for record in records:
            if isinstance(record, BlockLogged):
                self._blocks[record.hash] = record
            elif isinstance(record, FinalLogged):
                self._certificates[record.hash] = record.certificate

    def load(self, hash_: bytes) -> tuple[bytes, bytes, bytes] | None:
        """Return a block as a `LoadBlock` does."""
        if (block := self._blocks.get(hash_)) is None:
            return None
        return block.header, block.body, self._certificates.get(hash_, b"")
