"""A table with a length ends by itself, in the same way on every replica (PROTOCOL 12.4)."""

from pathlib import Path

import pytest

from consensus.crypto.signing import verify
from node.bots.bot import next_moves, operations_of
from node.bots.strategies import strategies_of
from node.game.craps.bets import CrapsBet
from node.game.game_clock import CLOCK_STEP_MS_MAX, MINUTE_MS
from node.game.operations import PlaceBet, Sit, TakeDown
from node.game.params import GameParams
from node.game.registry import valid_rules
from node.proofs.audit import audit_data_dir
from node.proofs.verifier import check_bundle
from node.views.table import build_view
from tests.harness.craps_cluster import CrapsCluster
from tests.node.game.real_games import MATCH
from tests.node.signed_table import SignedTable

pytestmark = [pytest.mark.simulation, pytest.mark.slow]


def idle_table(minutes: int) -> CrapsCluster:
    """Return a table of four whose clock has been started by a bet that is down again."""
    table = CrapsCluster(4, seed=1, params=GameParams(minutes=minutes))
    for operation in Sit(0), PlaceBet(0, CrapsBet.FIELD, 0, 5), TakeDown(0, CrapsBet.FIELD, 0):
        assert not table.submit_and_wait(0, operation).code
    return table


def ended_after(table: CrapsCluster, ms: int) -> set[bool]:
    table.network.run(table.network.now_ms + ms)
    return {replica.final.membership.has_ended for replica in table.replicas}


def test_idle_table_ends_on_time_with_few_blocks() -> None:
    table = idle_table(2)
    height = table.replicas[0].final.height
    assert ended_after(table, 2 * MINUTE_MS - 3_000) == {False}
    assert ended_after(table, 5_000) == {True}
    final = table.replicas[0].final
    assert not final.membership.lacks_validators
    assert final.height - height < 20


def test_outage_does_not_use_up_the_time() -> None:
    table = idle_table(2)
    for index in range(4):
        table.network.crash(index)
    table.network.run(table.network.now_ms + 10 * MINUTE_MS)
    for index in range(4):
        table.network.boot(index)
    assert ended_after(table, 2 * MINUTE_MS - CLOCK_STEP_MS_MAX - 5_000) == {False}
    assert ended_after(table, CLOCK_STEP_MS_MAX + 5_000) == {True}


def test_last_roll_is_a_seven_out() -> None:
    params = GameParams(minutes=1, betting_min_ms=0, betting_max_ms=1_000)
    table = CrapsCluster(4, seed=1, params=params)
    table.submit_and_wait(0, Sit(0))
    in_time = 0
    for _ in range(220):
        table.submit(0, PlaceBet(0, CrapsBet.FIELD, 0, 5))
        if not table.replicas[0].final.game.clock.is_up(params):
            in_time = len(table.rolls)
        if ended_after(table, 500) == {True}:
            break
    assert ended_after(table, 1_000) == {True}
    *earlier, last = table.rolls[in_time:]
    assert (any(roll.hand_ended for roll in earlier), last.hand_ended) == (False, 1)


def test_bots_play_a_whole_match_that_can_be_audited_and_proved(tmp_path: Path) -> None:
    table, rules = SignedTable(2, params=MATCH), valid_rules(MATCH)
    strategy, last_bets = strategies_of("craps")["pass"](rules, 0), [-1, -1]
    while ended_after(table, 1_000) != {True}:
        assert table.network.now_ms < 10 * MINUTE_MS
        for me, replica in enumerate(table.replicas):
            clock_ms = replica.coordinator.timing.table_clock(table.network.clock(me))
            view = build_view(
                replica.final.game, (), table="t", names=("Ann", "Ben"), me=me,
                state_root=replica.final.root, clock_ms=clock_ms,
            )  # fmt: skip
            moves = next_moves(strategy, view, rules, last_bets[me])
            last_bets[me] = view.rolls if "ready" in moves else last_bets[me]
            table.submit(me, *operations_of(moves, view, rules))
    assert not any(answer.receipt.code for answer in (*table.answers[0], *table.answers[1]))
    assert sum(roll.hand_ended for roll in table.rolls) == MATCH.hands
    assert audit_data_dir(table.write(tmp_path), table.chain_id).rolls == len(table.rolls)
    for bet in table.bets[0], table.bets[-1]:
        assert check_bundle(table.prove(bet.id), verify).rolls
