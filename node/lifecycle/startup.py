"""Start a node from its data directory: journal, replica, runtime and control socket."""

import logging
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, closing
from functools import partial

import trio

from consensus.crypto.signing import SigningKey, key_id, verify
from consensus.encoding import DecodeError
from consensus.protocol.effects import NOTHING_RECOVERED, Now, Recovered
from consensus.vss.keys import BoxKey
from node.admission.join import Admitted
from node.control.control_socket import serve_control
from node.errors import LeftTableError, OperatorError
from node.group.result_store import ResultStore
from node.lifecycle.log_setup import logging_to
from node.lifecycle.next_game import NextGameService
from node.lifecycle.rejoining import Rejoining
from node.lifecycle.result_exchange import ResultExchange
from node.lifecycle.status_log import CLEAN_SHUTDOWN, is_blocked, log_start, run_status_log
from node.network.address_book import AddressBook, load_address_book
from node.network.mesh import LocalLinkFactory
from node.network.upnp import maintain_port_mapping
from node.recording.entries import InputKind, describe_error
from node.recording.recorder import RecordedReplica, RecordingTape
from node.recording.ring_buffer import RecordingRing
from node.replica.key_ring import EpochKeys
from node.replica.membership import genesis_members
from node.replica.peer_budget import Stopwatch
from node.replica.replica import Replica, Setup
from node.runtime.clock import wall_clock_ms
from node.runtime.personal_limits import PersonalLimits
from node.runtime.result_keeper import ResultKeeper, is_stored
from node.runtime.runtime import ProtocolRuntime
from node.runtime.saved_statistics import (
    load_statistics,
    read_history,
    save_statistics_periodically,
)
from node.storage.config import Config, DataDir, TableDir, load_internet
from node.storage.encryption import EncryptedJournal, read_own_shares, without_secrets
from node.storage.files import lock_data_dir, make_directory, restrict_directory
from node.storage.internet import (
    NO_OPTIONS,
    InternetOptions,
    InternetSettings,
    choose_internet,
    public_hosts,
    write_internet,
)
from node.storage.journal import NodeJournal, open_for_reading
from node.storage.keystore import Keys, credentials_of
from node.storage.store import Store
from node.storage.table_file import Table, load_table, params_of, rules_of, save_table
from node.storage.watermark import SigningWatermark
from transport.base import Address, parse_address

log = logging.getLogger(__name__)


def replica_setup(table: Table, keys: Keys, *, slots: int = 0) -> Setup:
    """Return the replica's setup: the genesis members, table parameters and local keys.

    `slots` is the current number of members according to this node's address book.
    """
    descriptor = table.descriptor
    return Setup(
        chain_id=table.chain_id,
        members=genesis_members(descriptor),
        validator_slots=descriptor.validators,
        params=params_of(table),
        identity=keys.identity,
        keys=EpochKeys(keys.consensus, BoxKey(keys.dealing_secret)),
        make_signer=SigningKey,
        verify=verify,
        slot_count=slots,
        stopwatch=Stopwatch(time.perf_counter_ns),
    )


def announced_port(table: Table, book: AddressBook, keys: Keys) -> int:
    """Return the port that this node has announced to the other members.

    Raises:
        OperatorError: The keys belong to no member, or the member has no address.
    """
    own_identity = keys.identity.public_key
    if own_identity not in {identity for identity, _ in book.members}:
        raise OperatorError(
            f"these keys do not belong to a member of the table {table.descriptor.name!r}"
        )
    addresses = book.addresses_of(own_identity)
    if not addresses:
        raise OperatorError(f"this node has no address at the table {table.descriptor.name!r}")
    return parse_address(addresses[0]).port


def store_new_table(
    data_dir: DataDir,
    table: Table,
    may_have_voted: bool = False,
    *,
    internet: InternetSettings | None = None,
) -> None:
    """Store a table and, as the last and atomic step, make it the current one.

    If this node has been at the table before, it keeps its signing watermark and its store.
    `internet` is stored with the table, unless it is None.

    Pass `may_have_voted` if the table may have run before this call. If the directory may come
    from a backup, the node then runs the recovery check before it votes (PROTOCOL 9.2).

    Raises:
        OperatorError: A file cannot be written.
    """
    table_dir = data_dir.table_dir(table.chain_id)
    if not table_dir.table.exists():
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


def load_results(data_dir: DataDir, keys: Keys, running: bytes = b"") -> ResultStore:
    """Load the player's results, and add what a crash left only in the store of a table.

    The caller must hold the lock of the data directory. The table whose chain id is `running` is
    skipped. A table that cannot be read is logged, and keeps its stored result.
    """
    results = ResultStore(data_dir.results, keys.identity.public_key)
    for message in results.damaged:
        log.warning("result skipped reason=%s", message)
    for chain_id in data_dir.table_ids():
        table_dir = data_dir.table_dir(chain_id)
        if chain_id == running or not table_dir.table.exists():
            continue
        try:
            with closing(open_for_reading(table_dir.root)) as store:
                height, stored = store.final_height(), results.verified(chain_id)
                is_behind = stored is not None and stored.summary.height > height
                if not (is_behind or is_stored(results, chain_id, height)):
                    _write_result(results, load_table(table_dir.table), store, data_dir, keys)
        except (OperatorError, DecodeError) as error:
            log.info("result not updated table=%s reason=%s", chain_id[:4].hex(), error)
    return results


def _write_result(
    results: ResultStore, table: Table, store: Store, data_dir: DataDir, keys: Keys
) -> None:
    """Write the result of a table that is not running. Its replica only executes stored blocks."""
    replica = Replica(replica_setup(table, keys), without_secrets(store.load()), store.block)
    load = partial(_own_shares, data_dir, keys, table.chain_id)
    ResultKeeper(results, table, store, lambda: replica, load).write_now()


def _own_shares(data_dir: DataDir, keys: Keys, chain_id: bytes) -> Recovered:
    """Return the seals and shares in this node's store of a table; none if it has no store."""
    try:
        return read_own_shares(data_dir.table_dir(chain_id).root, keys)
    except OperatorError as error:
        log.warning("shares not available table=%s reason=%s", chain_id[:4].hex(), error)
        return NOTHING_RECOVERED


def _keep_results(
    runtime: ProtocolRuntime, data_dir: DataDir, keys: Keys, store: NodeJournal
) -> tuple[ResultExchange, Callable[[], Awaitable[None]]]:
    """Give the runtime its results and write its own. Return the exchange and the keeper's task."""
    table, load = runtime.table, partial(_own_shares, data_dir, keys)
    runtime.results = results = load_results(data_dir, keys, running=table.chain_id)
    runtime.read_history = partial(read_history, data_dir)
    runtime.result_keeper = keeper = ResultKeeper(
        results, table, store, lambda: runtime.replica, partial(load, table.chain_id)
    )
    keeper.write_now()
    exchange = ResultExchange(results, table.descriptor.group, keys.identity.public_key, load)
    exchange.register(runtime.mesh)
    exchange.live_table = table.chain_id
    return exchange, partial(keeper.run, exchange, partial(is_blocked, runtime))


def store_admitted(
    data_dir: DataDir,
    identity: bytes,
    admitted: Admitted,
    *,
    internet: InternetSettings | None = None,
) -> None:
    """Store the address book of a table that this node has joined, and then the table.

    A directory without any table counts as new, unless its player is a founder.
    """
    table = admitted.table
    table_dir = data_dir.table_dir(table.chain_id)
    AddressBook(table.chain_id, admitted.entries, table_dir.address_book).save()
    has_played = table.slot_of(identity) is not None or data_dir.current() is not None
    store_new_table(data_dir, table, may_have_voted=has_played, internet=internet)


def _is_original(data_dir: DataDir) -> bool:
    """Return True if the current table's watermark shows that the directory is not a copy."""
    current = data_dir.current()
    if current is None:
        return False
    return SigningWatermark(current.root, bytes.fromhex(current.root.name)).is_original


async def serve_node(
    data_dir: DataDir,
    table: Table,
    keys: Keys,
    config: Config,
    task_status: "trio.TaskStatus[ProtocolRuntime]" = trio.TASK_STATUS_IGNORED,
    *,
    json_log: bool = False,
    bluetooth: LocalLinkFactory | None = None,
    internet: InternetOptions = NO_OPTIONS,
) -> None:
    """Run the node in a data directory until it is stopped.

    Reports the runtime through `task_status` once the control socket accepts clients. If the
    configured port is 0, the node listens on the port that it announced earlier. It announces its
    current addresses to its peers; links over `bluetooth` need no address. `internet` changes
    the table's stored settings for internet play.

    Raises:
        OperatorError: Another node is using the directory, a file is invalid, or listening or a
            disk write failed.
    """
    table_dir = data_dir.table_dir(table.chain_id)
    book = load_address_book(table_dir.address_book, table)
    port = announced_port(table, book, keys)
    listen = Address(config.listen.host, config.listen.port or port)
    kid = key_id(keys.identity.public_key)
    restrict_directory(table_dir.root)
    watermark = SigningWatermark(table_dir.root, table.chain_id)
    with (
        lock_data_dir(data_dir.root),
        closing(NodeJournal(table_dir.root, table.chain_id, kid, watermark)) as store,
        closing(RecordingRing(table_dir.root)) as ring,
        logging_to(data_dir.root, as_json=json_log),
    ):
        journal = EncryptedJournal(store, keys)
        tape = RecordingTape(ring.append)
        ring.get_report = tape.encode_reports

        def resume() -> Replica:
            setup = replica_setup(table, keys, slots=len(book.members))
            signing_floor = watermark.signing_floor(store.newest_vote())
            try:
                return RecordedReplica(tape, setup, journal.load(), store.block, signing_floor)
            except DecodeError as error:
                raise OperatorError(f"{store.path} is damaged: {error}") from None

        replica = resume()
        restored = load_statistics(table_dir.root, store, rules_of(table), replica.pop_replayed())
        settings, inherited = _choose_internet(table_dir, internet, config)
        runtime = ProtocolRuntime(
            replica, journal, table, credentials_of(keys),
            book=book, limits=PersonalLimits(data_dir.root), resume=resume,
            is_restart_due=ring.is_run_too_long, on_sync=tape.record_sync,
            counters=restored.counters, rolls=restored.rolls, internet=settings,
            local_links=bluetooth and bluetooth(table.descriptor.group, table.chain_id),
        )  # fmt: skip
        public = public_hosts(config.public, settings)
        exchange, keep_results = _keep_results(runtime, data_dir, keys, store)
        next_game, rejoining = _follow_group(
            runtime, data_dir, keys, inherited, bluetooth, exchange=exchange
        )
        if table.slot_of(keys.identity.public_key) is None:
            # So far only the inviting member has this newcomer's address.
            own_addresses = book.addresses_of(keys.identity.public_key)
            book.announce(keys.identity, own_addresses, wall_clock_ms())
        log_start(runtime, table_dir.root)
        async with _recording_shutdown(tape, runtime), trio.open_nursery() as nursery:
            nursery.start_soon(ring.run)
            nursery.start_soon(runtime.announcer.run, keys.identity, listen, public)
            if not public:
                nursery.start_soon(
                    maintain_port_mapping, listen, runtime.announcer.set_external_address
                )
            await nursery.start(runtime.run, listen)
            nursery.start_soon(rejoining.run)
            nursery.start_soon(save_statistics_periodically, runtime, table_dir.root)
            nursery.start_soon(keep_results)
            nursery.start_soon(next_game.run)
            nursery.start_soon(run_status_log, runtime, tape, data_dir.root)
            await nursery.start(serve_control, runtime, data_dir.root)
            task_status.started(runtime)
            await runtime.ended.wait()
            nursery.cancel_scope.cancel()


def _choose_internet(
    table_dir: TableDir, options: InternetOptions, config: Config
) -> tuple[InternetSettings | None, InternetSettings | None]:
    """Store the table's internet settings. Return those for this run and for its successors.

    Turning internet play off lasts for one run, so that the group's secret is not lost.
    """
    stored = load_internet(table_dir)
    if (internet := choose_internet(options, config.internet, stored)) is None:
        return None, stored
    if internet != stored:
        write_internet(table_dir.internet, internet)
    return internet, internet


def _follow_group(
    runtime: ProtocolRuntime,
    data_dir: DataDir,
    keys: Keys,
    internet: InternetSettings | None,
    bluetooth: LocalLinkFactory | None,
    *,
    exchange: ResultExchange,
) -> tuple[NextGameService, Rejoining]:
    """Create the services that move the node to another table, which inherits `internet`."""
    store_next = partial(store_new_table, data_dir, internet=internet)
    next_game = NextGameService(runtime, keys, store_next)
    runtime.next_game = next_game
    runtime.sync_members()
    store_joined = partial(store_admitted, data_dir, keys.identity.public_key, internet=internet)
    rejoining = Rejoining(
        runtime, data_dir, keys, store_joined, bluetooth, exchange=exchange, next_game=next_game
    )
    return next_game, rejoining


def _now() -> Now:
    return Now(round(trio.current_time() * 1_000), wall_clock_ms())


@asynccontextmanager
async def _recording_shutdown(tape: RecordingTape, runtime: ProtocolRuntime) -> AsyncIterator[None]:
    """On exit, write the reason for stopping to the recording and the log.

    After a clean stop, also flush the replica's deferred records and write the table's result.
    """
    failure = ""
    try:
        yield
    except BaseException as error:
        cause: BaseException = error
        while isinstance(cause, BaseExceptionGroup):
            cause = cause.exceptions[0]
        failure = (
            "" if isinstance(cause, trio.Cancelled | LeftTableError) else describe_error(cause)
        )
        raise
    finally:
        if not failure:
            runtime.flush()
            try:
                if runtime.result_keeper is not None:
                    runtime.result_keeper.write_now()
            except OperatorError as error:  # The next start writes it from the journal.
                log.warning("result not written reason=%s", error)
        tape.record_event(InputKind.END, _now(), error=failure)
        log.info("stop height=%d reason=%s", runtime.progress[0], failure or CLEAN_SHUTDOWN)
