"""Create the data directories of a table without a lobby, for benchmarks and stress tests."""

from collections.abc import Sequence
from contextlib import ExitStack, closing
from pathlib import Path

import trio

from consensus.protocol.effects import BlockLogged, FinalLogged, LogRecord, SealLogged
from netsim.cluster.genesis import build_signed_table
from netsim.tiers.process.proxies import LOOPBACK
from netsim.tiers.process.run import GAME_PARAMS
from node.app.demo_table import NodeProcess
from node.game.params import GameParams, encode_params
from node.group.roster import Entry, Roster, save_roster
from node.group.stored_tables import store_new_table
from node.network.interfaces import reserve_port
from node.proofs.replay import StoredChain
from node.storage.config import DataDir, write_config
from node.storage.journal import open_for_reading
from node.storage.keystore import create_keys
from node.storage.store import STORE_FILE, FinalBlock
from node.storage.table_file import Table
from tests.harness.hangs import TIMEOUT_SECONDS
from transport.base import Address


def create_data_dirs(roots: Sequence[Path], params: GameParams) -> tuple[Table, list[DataDir]]:
    """Create a table on loopback with a member in each of `roots`.

    Returns the table, and the data directories in member order.
    """
    members = [(create_keys(data_dir.identity), data_dir) for data_dir in map(DataDir, roots)]
    members.sort(key=lambda pair: pair[0].consensus.public_key)
    with ExitStack() as stack:
        addresses = [(str(stack.enter_context(reserve_port(Address(LOOPBACK, 0)))),) for _ in roots]
    keys = [keys for keys, _ in members]
    table = build_signed_table(keys, encode_params(params), addresses=addresses)
    for member, (_, data_dir) in zip(table.descriptor.members, members, strict=True):
        roster = Roster().approve(Entry.of(m) for m in table.descriptor.members if m != member)
        write_config(data_dir, member.nickname, f"{LOOPBACK}:0")
        store_new_table(data_dir, table)
        save_roster(data_dir.roster(table.descriptor.group), roster)
    return table, [data_dir for _, data_dir in members]


async def create_played_data_dir(root: Path, blocks: int) -> Path:
    """Play a one-node table in a new data directory until it has at least `blocks` blocks.

    Returns `root`, the data directory of the stopped node.
    """
    _, (data_dir,) = create_data_dirs([root], GAME_PARAMS)
    process = NodeProcess("anna", data_dir, ("run", "--data", str(root), "--bot", "pass"))
    await process.start()
    with trio.fail_after(TIMEOUT_SECONDS):
        while _read_height(process.table_root) < blocks:  # noqa: ASYNC110
            await trio.sleep(0.05)
    await process.stop()
    return root


def _read_height(root: Path) -> int:
    if not (root / STORE_FILE).exists():
        return 0
    with closing(open_for_reading(root)) as store:
        return store.final_height()


def chain_of_records(records: Sequence[LogRecord]) -> StoredChain:
    """Return the chain contained in a list of journal records."""
    blocks = {
        record.hash: (record.header, record.body)
        for record in records
        if isinstance(record, BlockLogged)
    }
    finals = {
        record.height: FinalBlock(record.hash, *blocks[record.hash], record.certificate)
        for record in records
        if isinstance(record, FinalLogged)
    }
    seals = [record for record in records if isinstance(record, SealLogged)]
    return StoredChain(
        newest=max(finals, default=0),
        final=finals.get,
        block=blocks.get,
        seals={seal.epoch: seal.certificate for seal in seals},
        changes={seal.epoch: seal.step for seal in seals},
    )
