"""Create a data directory with a seat, and search a directory for unencrypted secrets."""

from collections.abc import Sequence
from pathlib import Path

from consensus.protocol.effects import EpochKeysLogged, LogRecord, SharesLogged
from netsim.cluster.genesis import build_signed_table
from node.group.stored_tables import store_new_table
from node.storage.config import DataDir
from node.storage.journal import NodeJournal
from node.storage.keystore import load_keys
from tests.node.processes import new_data_dir, table_root


def secrets_of(records: Sequence[LogRecord]) -> list[bytes]:
    """Return every secret key and share in the journal records."""
    secrets: list[bytes] = []
    for record in records:
        match record:
            case EpochKeysLogged():
                secrets += [record.vote_seed, record.box_secret]
            case SharesLogged():
                secrets.append(record.shares)
            case _:
                pass
    return secrets


def files_with_plaintext(data_dir: Path, secrets: Sequence[bytes]) -> list[str]:
    """Return the names of files that contain the first or last 32 bytes of any secret."""
    parts = {part for secret in secrets for part in (secret[:32], secret[-32:])}
    files = {path.name: path.read_bytes() for path in data_dir.iterdir() if path.is_file()}
    return sorted(name for name, data in files.items() if any(part in data for part in parts))


def new_seat(path: Path) -> DataDir:
    """Create a data directory with a key, a one-player table and an empty store."""
    data_dir = DataDir(new_data_dir(path))
    keys = load_keys(data_dir.identity)
    table = build_signed_table([keys], b"params", addresses=[("127.0.0.1:7000",)])
    store_new_table(data_dir, table)
    NodeJournal(table_root(path), table.chain_id, keys.identity.public_key).close()
    return data_dir
