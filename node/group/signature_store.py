"""The files that hold a node's `Signatures` (PROTOCOL 15.6).

The mark "has left" is in the directory of the table that was left, and names the voidable
signature. The void signatures are in the directory of the game's first table.
"""

import logging

from msgspec.structs import replace

from consensus.encoding import encode
from node import system
from node.errors import DiskError, OperatorError, trying_to
from node.group.next_table.signatures import Signatures, VoidSignature
from node.group.stored_tables import may_have_run
from node.storage.config import CHAIN_ID_HEX, DataDir
from node.storage.files import exists, read_if_present, read_record, write_atomic, write_file
from node.storage.table_file import Table
from node.storage.watermark import SigningWatermark

log = logging.getLogger(__name__)

FILE_BYTES_MAX = 128 << 10
"""Room for `HEARD_MAX` void signatures of peers, and for the node's own."""
_TAG = "void-signatures"
_BOUND = "This game has moved to another table.\n"
_SIGNED = "This computer has signed a move to the table {}\n"


class SignatureStore:
    """Owns the `Signatures` of a node at its current table.

    Attributes:
        value: What is stored. Change it with `set`.
    """

    def __init__(self, data_dir: DataDir, table: Table, identity: bytes) -> None:
        """Load the files of `table`, before it runs. Raises `OperatorError`."""
        game = table.descriptor.continues or table.chain_id
        self._mark = data_dir.table_dir(table.chain_id).superseded
        self._void_path = data_dir.table_dir(game).void_signatures
        self.value = Signatures(identity=identity, void=load_void_signatures(data_dir, game))
        if (data := read_if_present(self._mark, FILE_BYTES_MAX)) is None:
            return
        text = data.decode(errors="replace")
        signed = bytes.fromhex(found[0]) if (found := CHAIN_ID_HEX.search(text)) else b""
        self.value = replace(self.value, is_bound=_BOUND in text or not signed, voidable=signed)
        # A backup may be older than the moment at which the node stored the signed table.
        is_original = SigningWatermark(self._mark.parent, table.chain_id).is_original
        if signed and is_original and not may_have_run(data_dir, signed):
            _undo_interrupted_store(data_dir, signed)
        else:
            self.set(self.value.leave())

    def set(self, signatures: Signatures) -> None:
        """Durably store a new state. Raises `OperatorError`.

        The mark is written last, so a crash cannot free the node of a signature that is not void.
        """
        if signatures.void != self.value.void:
            write_atomic(self._void_path, _TAG, encode(signatures.void), replace=True)
            for new in signatures.void[len(self.value.void) :]:
                log.info("signature void table=%s by=%s", new.chain_id.hex(), new.signer[:4].hex())
        if (text := _mark_text(signatures)) != _mark_text(self.value):
            self._write_mark(text)
        if signatures.has_left and not self.value.has_left:
            log.info("left for a signed table")
        self.value = signatures

    def _write_mark(self, text: str) -> None:
        if text:
            write_file(self._mark, text.encode(), replace=True)
        else:
            with trying_to(f"delete {self._mark}"):
                system.remove(self._mark)
                system.sync_directory(self._mark.parent)


def load_void_signatures(data_dir: DataDir, game: bytes) -> tuple[VoidSignature, ...]:
    """Return those of the game whose first table has the id `game`.

    A damaged file counts as empty, because `Signatures.has_given_up` does not depend on it.
    Raises `DiskError` if the disk fails to read the file.
    """
    path = data_dir.table_dir(game).void_signatures
    try:
        if exists(path, skips_closed=True):
            return read_record(path, _TAG, FILE_BYTES_MAX, tuple[VoidSignature, ...])
    except DiskError:
        raise
    except OperatorError as error:
        log.warning("void signatures skipped reason=%s", error)
    return ()


def _mark_text(signatures: Signatures) -> str:
    signed = _SIGNED.format(signatures.voidable.hex()) if signatures.voidable else ""
    return _BOUND + signed if signatures.is_bound else signed


def _undo_interrupted_store(data_dir: DataDir, chain_id: bytes) -> None:
    """Delete the file of a table that a crash has kept from becoming the current one."""
    table_dir = data_dir.table_dir(chain_id)
    if exists(table_dir.table, skips_closed=True):
        with trying_to(f"delete {table_dir.table}"):
            system.remove(table_dir.table)
            system.sync_directory(table_dir.root)
