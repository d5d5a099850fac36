"""The leader's batching delay for busy players, in virtual time (PROTOCOL 8)."""

import pytest

from node.game.craps.bets import CrapsBet
from node.game.operations import CreateSession, PlaceBet, Sit
from node.game.params import KB_PER_MINUTE_MAX, GameParams
from node.game.receipts import DONE, BlockResult
from node.replica import batch_wait
from node.replica.batch_wait import (
    BUSY_STREAK,
    GUEST_BLOCK_MS,
    GUEST_BLOCKS_BURST,
    SLOW_DELTA_MS,
    BatchWait,
)
from node.replica.mempool import Mempool
from tests.harness.craps_cluster import CRAPS, CrapsCluster

COMPUTERS, GUEST = range(4), 4
BET = PlaceBet(0, CrapsBet.FIELD, 0, 1)


@pytest.fixture
def table() -> CrapsCluster:
    """Return a cluster of four players seated in one session, whose timers cause no block."""
    params = GameParams(bank=10**9, kb_per_minute=KB_PER_MINUTE_MAX, betting_max_ms=180_000)
    table = CrapsCluster(4, seed=1, params=params)
    table.submit_and_wait(0, CreateSession(CRAPS))
    for player in range(4):
        table.submit_and_wait(player, Sit(0))
    table.settle()
    return table


def play(table: CrapsCluster, blocks: int, bets: list[int]) -> list[int]:
    """Play `blocks` blocks and return the number of actions in each.

    Player i submits `bets[i]` bets at a time, as soon as all of its previous bets have results.
    """
    first_block, pending = len(table.results), [0] * 4
    while len(table.results) < first_block + blocks:
        for player, count in enumerate(bets):
            pending[player] -= len(table.answers[player])
            table.answers[player].clear()
            if pending[player] <= 0 < count:
                pending[player] = count
                table.submit(player, *[BET] * count)
        table.network.run(table.network.now_ms + 1)
    return [len(result.actions) for result in table.results[first_block:]]


@pytest.mark.slow
@pytest.mark.simulation
def test_batching_delay_puts_the_actions_of_all_busy_players_into_one_block(
    table: CrapsCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    play(table, 20, [8] * 4)
    assert sum(play(table, 20, [8] * 4)) > 75
    monkeypatch.setattr(batch_wait, "BUSY_STREAK", 1_000)
    assert sum(play(table, 20, [8] * 4)) < 50


@pytest.mark.slow
@pytest.mark.simulation
def test_leader_waits_only_briefly_for_a_busy_player_who_stops_betting(
    table: CrapsCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With the delay raised to 1,000 deltas, the extra time is less than two full delays."""
    play(table, 20, [8] * 4)
    started_ms = table.network.now_ms
    play(table, 20, [8, 8, 8, 0])
    baseline_ms = table.network.now_ms - started_ms
    monkeypatch.setattr(batch_wait, "BATCH_WAIT_DELTAS", 1_000)
    play(table, 20, [8] * 4)
    started_ms = table.network.now_ms
    play(table, 20, [8, 8, 8, 0])
    wait_ms = 1_000 * table.replicas[0].coordinator.delta_ms
    assert wait_ms < table.network.now_ms - started_ms < baseline_ms + 2 * wait_ms


@pytest.mark.slow
@pytest.mark.simulation
def test_leader_never_waits_for_players_who_submit_one_bet_at_a_time(
    table: CrapsCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(batch_wait, "BATCH_WAIT_DELTAS", 1_000_000)
    started_ms = table.network.now_ms
    play(table, 40, [1, 1, 1, 0])
    play(table, 20, [0, 0, 1, 0])
    assert table.network.now_ms - started_ms < 10_000


@pytest.mark.slow
@pytest.mark.simulation
def test_leader_waits_after_a_roll_for_its_bettors_only_on_a_slow_network() -> None:
    table = CrapsCluster(4, seed=1)
    table.play(1, limit_ms=60_000)
    roll = next(result for result in table.results if result.rolls)
    mempool = Mempool(b"", lambda *_: True)
    for delta_ms, until_ms in ((SLOW_DELTA_MS - 1, 0), (SLOW_DELTA_MS, SLOW_DELTA_MS // 2)):
        wait = BatchWait()
        wait.on_parent(BlockResult(1, 1, ((0, 0, (DONE,)),), (), ()), COMPUTERS, 0, delta_ms)
        assert wait.until_ms(mempool) == 0
        wait.on_parent(roll, COMPUTERS, 0, delta_ms)
        assert wait.until_ms(mempool) == until_ms


def test_batching_delay_expires_cleanly_for_a_player_with_two_actions_per_block() -> None:
    """Any member can sign several actions in advance, and that must not crash a node."""
    wait, mempool = BatchWait(), Mempool(b"", lambda *_: True)
    for height in range(1, BUSY_STREAK + 2):
        actions = tuple((0, 2 * height + offset, (DONE,) * 8) for offset in (0, 1))
        wait.on_parent(
            BlockResult(height, height, actions, (), (), (), ()), COMPUTERS, 0, delta_ms=1
        )
    assert wait.until_ms(mempool) > 0
    wait.expire()
    assert wait.until_ms(mempool) == 0


def test_player_who_is_always_late_delays_blocks_only_at_long_intervals() -> None:
    wait, mempool, delayed_heights = BatchWait(), Mempool(b"", lambda *_: True), []
    for height in range(1, 201):
        wait.on_parent(
            BlockResult(height, height, ((0, height, (DONE,) * 8),), (), ()),
            COMPUTERS,
            0,
            delta_ms=1,
        )
        if height > 100 and wait.until_ms(mempool):
            wait.expire()
            delayed_heights.append(height)
    assert delayed_heights == [101, 102, 103, *range(101 + BUSY_STREAK, 201, BUSY_STREAK)]


def guest_block(height: int) -> BlockResult:
    return BlockResult(height, height, ((GUEST, height, (DONE,) * 8),), (), ())


def test_guests_start_a_burst_of_blocks_at_once_and_then_ten_a_second() -> None:
    wait, now_ms, delays_ms = BatchWait(), 10_000, []
    for height in range(1, 101):
        wait.on_parent(guest_block(height), COMPUTERS, now_ms, delta_ms=1)
        wait.on_parent(guest_block(height), COMPUTERS, now_ms, delta_ms=1)  # It counts once.
        delays_ms.append(max(wait.guests_until_ms - now_ms, 0))
        now_ms += delays_ms[-1]
        assert wait.until_ms(Mempool(b"", lambda *_: True)) == 0, "a guest is never waited for"
    assert delays_ms == [0] * GUEST_BLOCKS_BURST + [GUEST_BLOCK_MS] * (100 - GUEST_BLOCKS_BURST)


def test_crowd_starts_fewer_blocks_but_at_least_four_a_second() -> None:
    for guests, interval_ms in (64, 100), (600, 150), (5_000, 250):
        wait = BatchWait()
        for height in range(1, 100):
            wait.on_parent(guest_block(height), COMPUTERS, 0, delta_ms=1, guests=guests)
        assert wait.guests_until_ms == interval_ms


def test_blocks_that_computers_cause_leave_the_guests_no_debt() -> None:
    wait = BatchWait()
    for height in range(1, 1_000):
        wait.on_parent(guest_block(height), COMPUTERS, 10_000, delta_ms=1)
    assert wait.guests_until_ms == 10_000 + GUEST_BLOCK_MS
