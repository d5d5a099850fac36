"""From a folder to a running node: journal, replica, runtime and control socket."""

import logging
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, closing
from functools import partial

import trio

from consensus.crypto.signing import Signer, SigningKey, key_id, verify
from consensus.protocol.effects import Now
from consensus.vss.keys import BoxKey
from node.errors import LeftTableError, OperatorError
from node.network.address_book import AddressBook, load_book
from node.network.mesh import ByBluetooth
from node.network.upnp import maintain_port_mapping
from node.recording.entries import Kind, describe
from node.recording.recorder import RecordedReplica, RecordingTape
from node.recording.ring_buffer import RecordingRing
from node.replica.key_ring import EpochKeys
from node.replica.membership import founders_of
from node.replica.peer_budget import Stopwatch
from node.replica.replica import Replica, Setup
from node.runtime.control_socket import serve_control
from node.runtime.log_setup import logging_to
from node.runtime.personal_limits import PersonalLimits
from node.runtime.runtime import ProtocolRuntime, wall_clock_ms
from node.runtime.saved_statistics import recall, save_statistics_periodically
from node.runtime.status_log import ORDERLY, run_status_log, write_start
from node.storage.config import Config, DataDir, current_addresses, outward_host
from node.storage.encryption import EncryptedJournal
from node.storage.journal import NodeJournal
from node.storage.keystore import Keys, credentials_of
from node.storage.table_file import Table, params_of, rules_of, save_table
from node.storage.watermark import SigningWatermark
from transport.base import Address, parse_address

log = logging.getLogger(__name__)

WHEREABOUTS_SECONDS = 1
"""How often a node looks where it is: a laptop may come into another network, or wake up there."""


def setup_of(table: Table, keys: Keys, *, slots: int = 0) -> Setup:
    """Return who is at a table at its start, and the private keys of the one who is here.

    `slots` is how many members there are by now, as far as this node has heard.
    """
    descriptor = table.descriptor
    return Setup(
        chain_id=table.chain_id,
        members=founders_of(descriptor),
        voters=descriptor.validators,
        params=params_of(table),
        identity=keys.identity,
        keys=EpochKeys(keys.consensus, BoxKey(keys.dealing_secret)),
        make_signer=SigningKey,
        verify=verify,
        slots=slots,
        stopwatch=Stopwatch(time.perf_counter_ns),
    )


def own_port(table: Table, book: AddressBook, keys: Keys) -> int:
    """Return the port that these keys told the others; raises `OperatorError` for a stranger."""
    own = keys.identity.public_key
    if own not in {identity for identity, _ in book.members}:
        raise OperatorError(f"these keys are of no member of the table {table.descriptor.name!r}")
    addresses = book.addresses_of(own)
    if not addresses:
        raise OperatorError(f"no address of this node is known at {table.descriptor.name!r}")
    return parse_address(addresses[0]).port


def begin_table(folder: DataDir, table: Table) -> None:
    """Store a table that was just agreed on, at which nothing was signed yet; `OperatorError`."""
    # First the mark: a table without one is a folder that has lost it.
    SigningWatermark(folder.root, table.chain_id).begin()
    save_table(folder.table, table)


async def serve_node(
    folder: DataDir,
    table: Table,
    keys: Keys,
    config: Config,
    task_status: "trio.TaskStatus[ProtocolRuntime]" = trio.TASK_STATUS_IGNORED,
    *,
    json_log: bool = False,
    bluetooth: ByBluetooth | None = None,
) -> None:
    """Run the node of a folder until it is stopped; reports it when its control socket answers.

    Port 0 is the one that the others were told. They learn where this node is by now; by
    `bluetooth` they need not.

    Raises:
        OperatorError: Another node runs on the folder, or files, address or disk are at fault.
    """
    book = load_book(folder.book, table)
    told = own_port(table, book, keys)
    listen = Address(config.listen.host, config.listen.port or told)
    kid = key_id(keys.identity.public_key)
    mark = SigningWatermark(folder.root, table.chain_id)
    with (
        closing(NodeJournal(folder.root, table.chain_id, kid, mark)) as store,
        closing(RecordingRing(folder.root)) as ring,
        logging_to(folder.root, as_json=json_log),
    ):
        journal = EncryptedJournal(store, keys)
        tape = RecordingTape(ring.keep)
        ring.account = tape.account

        def resume() -> Replica:
            setup = setup_of(table, keys, slots=len(book.members))
            forgotten = mark.forgotten(store.newest_vote())
            return RecordedReplica(tape, setup, journal.load(), store.block, forgotten)

        replica = resume()
        known = recall(folder.root, store, rules_of(table), replica.take_replayed())
        runtime = ProtocolRuntime(
            replica, journal, table, credentials_of(keys),
            book=book, limits=PersonalLimits(folder.root), resume=resume,
            is_long=ring.is_long, on_unlinked=partial(tape.notes, Kind.PEER_DOWN),
            tally=known.tally, rolls=known.rolls,
        )  # fmt: skip
        runtime.mesh.neighbours = bluetooth and bluetooth(table.chain_id)
        runtime.follow_members()
        if table.slot_of(keys.identity.public_key) is None:
            # Nobody but the member that let it in has heard where it listens.
            own = book.addresses_of(keys.identity.public_key)
            book.announce(keys.identity, own, wall_clock_ms())
        write_start(runtime, folder.root)
        async with _ending_in(tape, runtime), trio.open_nursery() as nursery:
            nursery.start_soon(ring.run)
            nursery.start_soon(_tell_moves, runtime, keys.identity, listen, config.public)
            if not config.public:
                nursery.start_soon(maintain_port_mapping, listen, runtime.announce_external_address)
            await nursery.start(runtime.run, listen)
            nursery.start_soon(save_statistics_periodically, runtime, folder.root)
            nursery.start_soon(run_status_log, runtime, folder.root)
            await nursery.start(serve_control, runtime, folder.root)
            task_status.started(runtime)
            await runtime.ended.wait()
            nursery.cancel_scope.cancel()


def _now() -> Now:
    return Now(round(trio.current_time() * 1_000), wall_clock_ms())


@asynccontextmanager
async def _ending_in(tape: RecordingTape, runtime: ProtocolRuntime) -> AsyncIterator[None]:
    """Let recording and log know why the node ends."""
    why = ""
    try:
        yield
    except BaseException as error:
        worst: BaseException = error
        while isinstance(worst, BaseExceptionGroup):
            worst = worst.exceptions[0]
        why = "" if isinstance(worst, trio.Cancelled | LeftTableError) else describe(worst)
        raise
    finally:
        if not why:
            runtime.rest()
        tape.notes(Kind.END, _now(), error=why)
        log.info("stop height=%d reason=%s", runtime.progress[0], why or ORDERLY)


async def _tell_moves(
    runtime: ProtocolRuntime, signer: Signer, listen: Address, public: Sequence[str]
) -> None:
    """Tell the others where this node and its door for guests are, if that is news (PROTOCOL 14).

    What was dialled from an address that is gone has to be dialled anew.
    """
    last = outward_host(listen.host)
    while True:
        here = outward_host(listen.host) or last
        if here != last:
            last = here
            runtime.mesh.redial_all()
        outside = (runtime.outside,) if runtime.outside is not None else ()
        places = tuple(map(str, (*current_addresses(listen, public), *outside)))
        if said := runtime.book.follow(signer, places, wall_clock_ms()):
            log.info("moved places=%s door=%s", ",".join(places), runtime.book.door)
            runtime.mesh.send(None, said)
            runtime.mesh.flush()
        runtime.moved = trio.Event()
        with trio.move_on_after(WHEREABOUTS_SECONDS):
            await runtime.moved.wait()
