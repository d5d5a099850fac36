"""Whom the next block waits for, in virtual time (PROTOCOL 8)."""

import pytest

from netsim.cluster.craps_cluster import CRAPS, CrapsCluster
from node.game.craps.bets import CrapsBet
from node.game.operations import CreateSession, PlaceBet, Sit
from node.game.params import GameParams
from node.game.receipts import DONE, BlockResult
from node.replica import batch_wait as gathering
from node.replica.batch_wait import STREAK, BatchWait
from node.replica.mempool import Mempool

BET = PlaceBet(0, CrapsBet.FIELD, 0, 1)


@pytest.fixture
def table() -> CrapsCluster:
    """Return four players at one game."""
    table = CrapsCluster(4, seed=1, params=GameParams(buy_in=10_000, bank=10**9))
    table.ask(0, CreateSession(CRAPS))
    for player in range(4):
        table.ask(player, Sit(0))
    table.settle()
    return table


def play(table: CrapsCluster, blocks: int, bets: list[int]) -> list[int]:
    """Let players bet, each again once it is answered; return how many acted in each block."""
    first, waits = len(table.results), [0] * 4
    while len(table.results) < first + blocks:
        for player, count in enumerate(bets):
            waits[player] -= len(table.answers[player])
            table.answers[player].clear()
            if waits[player] <= 0 < count:
                waits[player] = count
                table.submit(player, *[BET] * count)
        table.network.run(table.network.now_ms + 1)
    return [len(result.actions) for result in table.results[first:]]


def test_a_block_holds_what_all_who_act_without_a_pause_say_next(
    table: CrapsCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    play(table, 20, [8] * 4)
    assert sum(play(table, 20, [8] * 4)) > 75
    monkeypatch.setattr(gathering, "STREAK", 1_000)
    assert sum(play(table, 20, [8] * 4)) < 50


def test_who_falls_silent_is_waited_for_once(
    table: CrapsCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    play(table, 20, [8] * 4)
    began_ms = table.network.now_ms
    play(table, 20, [8, 8, 8, 0])
    took_ms = table.network.now_ms - began_ms
    monkeypatch.setattr(gathering, "GATHER_DELTAS", 1_000)
    play(table, 20, [8] * 4)
    began_ms = table.network.now_ms
    play(table, 20, [8, 8, 8, 0])
    wait_ms = 1_000 * table.replicas[0].engine.delta_ms
    assert wait_ms < table.network.now_ms - began_ms < took_ms + 2 * wait_ms


def test_nobody_is_waited_for_who_says_one_thing_at_a_time(
    table: CrapsCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(gathering, "GATHER_DELTAS", 1_000_000)
    began_ms = table.network.now_ms
    play(table, 40, [1, 1, 1, 0])
    play(table, 20, [0, 0, 1, 0])
    assert table.network.now_ms - began_ms < 10_000


def test_who_puts_two_actions_into_each_block_is_waited_for_and_given_up_once() -> None:
    """Any member may sign ahead: that must end no node."""
    quick, mempool = BatchWait(), Mempool(b"", lambda *_: True)
    mempool.prune([0])
    for height in range(1, STREAK + 2):
        acted = tuple((0, 2 * height + at, (DONE,) * 8) for at in (0, 1))
        quick.follow(BlockResult(height, height, acted, (), (), (), ()), 0, delta_ms=1)
    assert quick.until_ms(mempool) > 0
    quick.give_up()
    assert quick.until_ms(mempool) == 0


def test_one_block_in_a_streak_waits_in_vain_for_who_is_late_as_often_as_it_can() -> None:
    quick, mempool, waited = BatchWait(), Mempool(b"", lambda *_: True), []
    mempool.prune([0])
    for height in range(1, 201):
        quick.follow(
            BlockResult(height, height, ((0, height, (DONE,) * 8),), (), ()), 0, delta_ms=1
        )
        if height > 100 and quick.until_ms(mempool):
            quick.give_up()
            waited.append(height)
    assert waited == [101, 102, 103, *range(101 + STREAK, 201, STREAK)]
