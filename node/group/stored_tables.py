"""The tables in a data directory: storing a new one, and recovering the results of old ones."""

import logging
from collections.abc import Sequence
from contextlib import closing
from functools import partial

from consensus.encoding import DecodeError
from consensus.protocol.effects import NOTHING_RECOVERED, Recovered
from node.errors import OperatorError
from node.game.versions import KNOWN_RULES
from node.group.presence import Computer
from node.network.address_book import (
    AddressBook,
    AddressEntry,
    genesis_entries,
    load_address_book,
    validate_address_entry,
)
from node.replica.replica import Replica
from node.results.result_keeper import ResultKeeper, is_stored
from node.results.result_store import ResultStore
from node.results.stored_games import StoredGame, list_games
from node.results.summary import Status
from node.runtime.runtime import replica_setup
from node.storage.config import DataDir
from node.storage.encryption import read_own_shares, without_secrets
from node.storage.files import exists, lock_data_dir, make_directory
from node.storage.internet import (
    InternetSettings,
    write_internet,
)
from node.storage.journal import open_for_reading
from node.storage.keystore import Keys
from node.storage.result_mark import is_marked, set_mark
from node.storage.store import STORE_FILE, Store
from node.storage.table_file import Table, load_table, save_table
from node.storage.wal import read_entries
from node.storage.watermark import WATERMARK_FILE, SigningWatermark
from node.texts import Text

log = logging.getLogger(__name__)


def store_new_table(
    data_dir: DataDir,
    table: Table,
    may_have_voted: bool = False,
    *,
    internet: InternetSettings | None = None,
) -> None:
    """Store a table and, as the last and atomic step, make it the current one.

    If this node has been at the table before, it keeps its database and its signing watermark (the
    file that bounds the views in which it has voted). `internet` is stored with the table, unless
    it is None.

    Pass `may_have_voted` if the table may have run before this call. If `data_dir` may also be a
    restored backup, the node will then ask its peers about its earlier votes before it votes again
    (PROTOCOL 9.2).

    Raises:
        OperatorError: A file cannot be written.
    """
    table_dir = data_dir.table_dir(table.chain_id)
    if not exists(table_dir.table):
        # Create the signing watermark first: a table file without one means that the watermark was
        # lost. A deleted table leaves its watermark behind.
        make_directory(table_dir.root)
        watermark = SigningWatermark(table_dir.root, table.chain_id)
        if may_have_voted and not watermark.exists and not _is_original(data_dir):
            watermark.mark_as_copy()
        elif watermark.is_blank:
            watermark.initialize()
        save_table(table_dir.table, table)
    if internet is not None:
        write_internet(table_dir.internet, internet)
    data_dir.make_current(table.chain_id)


def make_current(data_dir: DataDir, table: Table) -> None:
    """Record a stored table as the data directory's current table.

    Raises `OperatorError` if the table has been deleted meanwhile.
    """
    if not exists(data_dir.table_dir(table.chain_id).table):
        raise OperatorError(Text("table_deleted", {"table": repr(table.descriptor.name)}))
    if data_dir.current() != data_dir.table_dir(table.chain_id):
        data_dir.make_current(table.chain_id)


def has_run(data_dir: DataDir, chain_id: bytes) -> bool:
    """Return True if this node has run the table `chain_id` before, and so has its database.

    The table file would not prove that, because a crash can leave a table file without a database.
    """
    return exists(data_dir.table_dir(chain_id).root / STORE_FILE)


def may_have_run(data_dir: DataDir, chain_id: bytes) -> bool:
    """Like `has_run`, but also True for a deleted table, which leaves its signing watermark."""
    watermark = SigningWatermark(data_dir.table_dir(chain_id).root, chain_id)
    return has_run(data_dir, chain_id) or watermark.position > (0, 0)


def read_games(data_dir: DataDir, keys: Keys | None) -> tuple[ResultStore, list[StoredGame]]:
    """Return the results and the games of a player who has no running node.

    `keys` is None if the player has no tables.

    Raises:
        OperatorError: A node is running in the data directory, or a file cannot be read.
    """
    results = ResultStore(data_dir.results, keys.identity.public_key if keys else b"")
    if keys is not None:
        with lock_data_dir(data_dir.root):
            recover_results(results, data_dir, keys)
    return results, list_games(data_dir, results)


def recover_results(
    results: ResultStore, data_dir: DataDir, keys: Keys, running: bytes = b""
) -> None:
    """Save to `results` each table's result that is missing or outdated because of a crash.

    The result is recomputed from the blocks that the table has stored.

    The caller must hold the lock of the data directory. The table whose chain id is `running` is
    skipped. A table that cannot be read is logged, and keeps its stored result.
    """
    for message in results.damaged:
        log.warning("result skipped reason=%s", message)
    for chain_id in data_dir.table_ids():
        stored = results.own(chain_id)
        has_other_rules = stored is not None and stored.summary.rules_version not in KNOWN_RULES
        has_ended = stored is not None and stored.summary.status == Status.ENDED
        if chain_id == running or has_other_rules or has_ended:
            continue
        table_dir = data_dir.table_dir(chain_id)
        if (stored and is_marked(table_dir, stored.id)) or not exists(table_dir.table):
            continue
        try:
            with closing(open_for_reading(table_dir.root)) as store:
                height = store.final_height()
                is_behind = stored is not None and stored.summary.height > height
                is_left = stored and stored.summary.height == height and results.has_left(chain_id)
                if not (is_behind or is_left or is_stored(results, chain_id, height)):
                    _write_result(results, load_table(table_dir.table), store, data_dir, keys)
                # On a full disk, the newest blocks stay in the write-ahead log.
                is_whole = next(read_entries(table_dir.root, store.position), None) is None
            if is_whole and is_stored(results, chain_id, height) and (own := results.own(chain_id)):
                set_mark(table_dir, own.id)
        except (OperatorError, DecodeError) as error:
            log.info("result not updated table=%s reason=%s", chain_id[:4].hex(), error)


def _write_result(
    results: ResultStore, table: Table, store: Store, data_dir: DataDir, keys: Keys
) -> None:
    """Save the result of a table that is not running, computed from its stored blocks."""
    replica = Replica(replica_setup(table, keys), without_secrets(store.load()), store.block)
    load = partial(own_shares, data_dir, keys, table.chain_id)
    ResultKeeper(results, table, store, lambda: replica, load).write_now()


def own_shares(data_dir: DataDir, keys: Keys, chain_id: bytes) -> Recovered:
    """Return the epoch-ending blocks and the dice shares that this node stored for a table.

    The result is empty if the table's store cannot be read, or if the node has left the table for
    one that continues its game: that one may have thrown a closed roll (PROTOCOL 15.6).
    """
    if exists(data_dir.table_dir(chain_id).superseded):
        return NOTHING_RECOVERED
    try:
        return read_own_shares(data_dir.table_dir(chain_id).root, keys)
    except OperatorError as error:
        log.warning("shares not available table=%s reason=%s", chain_id[:4].hex(), error)
        return NOTHING_RECOVERED


def validate_member_list(table: Table, members: Sequence[AddressEntry], identity: bytes) -> None:
    """Check the list of a table's members that a peer has sent to the node with this identity key.

    Raises:
        OperatorError: The list is invalid (PROTOCOL 15.5).
    """
    listed = [(entry.identity, entry.nickname) for entry in members]
    founders = [(entry.identity, entry.nickname) for entry in genesis_entries(table)]
    problems = (validate_address_entry(table.chain_id, entry) for entry in members)
    if problem := next(filter(None, problems), None):
        raise OperatorError(f"the other computer sent an invalid member list: {problem}")
    names = dict(listed)
    if identity not in names or listed[: len(founders)] != founders or len(names) < len(listed):
        raise OperatorError(
            "the other computer sent a member list that omits you or a founder, or repeats someone"
        )


def store_admitted(
    data_dir: DataDir,
    table: Table,
    members: Sequence[AddressEntry],
    own: Computer,
    *,
    internet: InternetSettings | None = None,
) -> None:
    """Store a running table that has admitted this node, and the list of its members' addresses.

    `members` must have passed `validate_member_list`, and is stored first.

    This node's key may have voted at the table before if the player is one of its founders, has
    announced an address at it, or has used any table in this data directory. In these cases, the
    table is stored with `may_have_voted` set (see `store_new_table`).

    Raises:
        OperatorError: A file cannot be written.
    """
    _store_members(data_dir, table, members, own)
    entry = next(entry for entry in members if entry.identity == own.identity)
    is_founder = table.slot_of(own.identity) is not None
    has_tables = bool(data_dir.last_used() or data_dir.tables())
    has_played = is_founder or bool(entry.announcement) or has_tables
    store_new_table(data_dir, table, may_have_voted=has_played, internet=internet)


def restore_members(
    data_dir: DataDir, table: Table, members: Sequence[AddressEntry], own: Computer
) -> None:
    """Store a peer's list of a game's members, if this node's own list for `table` lacks this node.

    That happens if a node that is no founder loses its address book. The peer may be at a later
    table of the game, so the announcements, which are signed for one table, are dropped.

    Raises:
        OperatorError: The list is invalid, or cannot be written.
    """
    book = load_address_book(data_dir.table_dir(table.chain_id).address_book, table)
    if own.identity not in dict(book.members):
        entries = [AddressEntry(each.identity, each.nickname, each.addresses) for each in members]
        validate_member_list(table, entries, own.identity)
        _store_members(data_dir, table, entries, own)


def _store_members(
    data_dir: DataDir, table: Table, members: Sequence[AddressEntry], own: Computer
) -> None:
    entry = next(entry for entry in members if entry.identity == own.identity)
    # This node will listen on the port of its own address, and cannot start without one.
    own_entry = AddressEntry(own.identity, entry.nickname, own.addresses)
    entries = [own_entry if other is entry else other for other in members]
    AddressBook(table.chain_id, entries, data_dir.table_dir(table.chain_id).address_book).save()


def _is_original(data_dir: DataDir) -> bool:
    """Return True if the data directory is known to be the original, and not a copy.

    This is judged by the signing watermark of the table used last. That file records its own inode
    number, which copying changes.
    """
    current = data_dir.last_used()
    if current is None or not exists(current.root / WATERMARK_FILE, skips_closed=True):
        return False
    return SigningWatermark(current.root, bytes.fromhex(current.root.name)).is_original
