"""Running nodes write their results, and settle a withheld roll over their links."""

import logging
import shutil
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, closing
from pathlib import Path

import pytest
import trio
from msgspec.structs import replace
from trio.testing import MockClock, wait_all_tasks_blocked, wait_all_threads_completed

from consensus.protocol.effects import FinalLogged, Recovered
from node.game.craps.bets import CrapsBet
from node.game.operations import CreateSession, PlaceBet, Ready, Roll, Sit
from node.game.params import GameParams, encode_params
from node.group.stored_tables import read_games, store_new_table
from node.results.result_exchange import ResultExchange
from node.results.result_keeper import WRITE_INTERVAL_SECONDS, ResultKeeper
from node.results.result_store import ResultStore, Source
from node.results.summary import Status, Summary
from node.runtime.runtime import ProtocolRuntime
from node.storage.config import DataDir
from node.storage.keystore import Keys
from node.storage.store import NodeStore
from node.storage.table_file import Table
from tests.node.nodes import run_node, until
from tests.node.results.stalled_tables import ResultTable, withhold_reveals
from tests.node.tables import make_table

pytestmark = pytest.mark.slow

PARAMS = encode_params(GameParams(betting_min_ms=0))


@asynccontextmanager
async def running(
    dirs: Sequence[DataDir], table: Table, keys: Sequence[Keys]
) -> AsyncIterator[tuple[list[ProtocolRuntime], list[ResultStore]]]:
    async with trio.open_nursery() as nursery:
        runtimes, stores = [], []
        for data_dir, own_keys in zip(dirs, keys, strict=True):
            node = await nursery.start(run_node, data_dir, table, own_keys)
            runtimes.append((await node.at_table()).runtime)
            stores.append(node.results)
        with trio.fail_after(60):
            yield runtimes, stores
        nursery.cancel_scope.cancel()


async def settled_stacks(stores: Sequence[ResultStore], table: Table, height: int) -> object:
    """Wait until every node has a settled result from `height` on, and return the only one."""

    def summaries() -> list[Summary]:
        return [result.summary for store in stores if (result := store.verified(table.chain_id))]

    await until(lambda: all(s.height >= height and s.status == Status.OPEN for s in summaries()))
    [stacks] = {(summary.players, summary.bank_closing) for summary in summaries()}
    assert len(summaries()) == len(stores)
    return stacks


async def test_withheld_roll_is_settled_like_on_the_chain_at_this_table_and_at_the_next(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    table, keys, _ = make_table(3, params=PARAMS)
    dirs = [DataDir(tmp_path / str(slot)) for slot in range(3)]
    async with running(dirs, table, keys) as (runtimes, stores):
        for runtime in runtimes:
            withhold_reveals(runtime, monkeypatch)
        shooter = runtimes[0]
        bets = [PlaceBet(0, CrapsBet.PASS, 0, 30), PlaceBet(0, CrapsBet.FIELD, 0, 10)]
        await shooter.submit([CreateSession(1), Sit(0), *bets, Ready(0)])
        await until(lambda: bool(shooter.replica.final.beacon.can_close()))
        await shooter.submit([Roll(0)])
        await until(lambda: all(runtime.replica.final.closed for runtime in runtimes))
        height = shooter.replica.final.beacon.pending[0].height
        stalled = await settled_stacks(stores, table, height)
        assert shooter.replica.final.closed
    for data_dir in dirs:  # as after a crash, only the stores know of the roll
        shutil.rmtree(data_dir.results)
    next_table, _, _ = make_table(3, name="saturday", params=PARAMS)
    assert next_table.descriptor.group == table.descriptor.group
    async with running(dirs, next_table, keys) as (runtimes, stores):
        assert await settled_stacks(stores, table, height) == stalled
    for data_dir in dirs:
        shutil.rmtree(data_dir.results)
    async with running(dirs, table, keys) as (runtimes, stores):
        await until(lambda: not runtimes[0].replica.final.closed)
    written = ResultStore(dirs[0].results, keys[0].identity.public_key).get(table.chain_id)
    assert written is not None
    assert written.summary.height == runtimes[0].replica.final.height
    assert (written.summary.players, written.summary.bank_closing) == stalled


def test_unreadable_old_table_does_not_stop_the_node(tmp_path: Path) -> None:
    table, keys, _ = make_table(1, params=PARAMS)
    store_new_table(DataDir(tmp_path), table)
    (DataDir(tmp_path).table_dir(table.chain_id).root / "store.db").write_bytes(b"damaged")
    assert read_games(DataDir(tmp_path), keys[0])[0].get(table.chain_id) is None


def keeper_of(table: ResultTable, results: ResultStore, store: NodeStore) -> ResultKeeper:
    load = table.network.hosts[0].disk.load
    return ResultKeeper(results, table.signed_table, store, lambda: table.replicas[0], load)


@pytest.mark.simulation
async def test_result_is_written_after_a_roll_every_minute_and_when_the_table_is_blocked(
    tmp_path: Path, mock_clock: MockClock
) -> None:
    table, is_blocked = ResultTable(2), False
    results = ResultStore(tmp_path / "results", table.identity_of(0))
    exchange = ResultExchange(results, bytes(16), table.identity_of(0), lambda _id: Recovered())

    async def is_written_after(rolls: int, seconds: int) -> bool:
        stored = len(table.records)
        if rolls:
            table.play(rolls, 120_000)
        else:
            height = table.replicas[0].final.height
            table.submit(0, PlaceBet(0, CrapsBet.FIELD, 0, 10))
            table.run_until(lambda: table.replicas[0].final.height > height)
        table.network.perform(0, table.replicas[0].flush())
        store.append(table.records[stored:])
        for _ in range(seconds):
            await wait_all_tasks_blocked()
            mock_clock.jump(1)
            await wait_all_tasks_blocked()
            await wait_all_threads_completed()
        await wait_all_tasks_blocked()
        [result] = exchange.supplied(b"peer")
        assert result.evidence
        return result.summary.height == table.replicas[0].final.height

    with closing(NodeStore(tmp_path, table.chain_id, b"any host")) as store:
        store.append(table.records)
        keeper = keeper_of(table, results, store)
        assert keeper.write_now().height == 0
        async with trio.open_nursery() as nursery:
            nursery.start_soon(keeper.run, exchange, lambda: is_blocked)
            await wait_all_tasks_blocked()
            assert await is_written_after(1, 2)
            assert not await is_written_after(0, WRITE_INTERVAL_SECONDS - 5)
            assert await is_written_after(0, 10)
            is_blocked = True
            assert await is_written_after(0, 3)
            nursery.cancel_scope.cancel()


@pytest.mark.simulation
def test_result_of_a_node_that_still_lacks_a_certificate_is_no_warning(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """A node that catches up finalizes a block before the descendant that has the certificate."""
    table = ResultTable(2)
    table.play(1, 120_000)
    table.network.perform(0, table.replicas[0].flush())
    height = table.replicas[0].final.height
    records = [
        replace(each, certificate=b"") if isinstance(each, FinalLogged) else each
        for each in table.records
    ]
    results = ResultStore(tmp_path / "results", table.identity_of(0))
    with closing(NodeStore(tmp_path, table.chain_id, b"any host")) as store:
        store.append(records)
        assert keeper_of(table, results, store).write_now().height == height
    assert (own := results.verified(table.chain_id)) is not None
    assert not own.evidence
    assert not [record for record in caplog.records if record.levelno >= logging.WARNING]


@pytest.mark.simulation
def test_own_chain_replaces_a_branch_that_former_validators_signed(tmp_path: Path) -> None:
    table = ResultTable(4)
    results = ResultStore(tmp_path / "results", table.identity_of(0))
    assert results.add(table.result(0), Source.OWN)
    assert results.add(table.forge(table.proved(0).state, 1_000_000), Source.VERIFIED)
    table.change_vote(3, 0)
    honest = table.result(0)
    with closing(NodeStore(tmp_path, table.chain_id, b"any host")) as store:
        store.append(table.records)
        assert keeper_of(table, results, store).write_now() == honest.summary
