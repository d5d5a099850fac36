"""One cheater of four stops nobody by its choice of block times or clocks (PROTOCOL 8, 12.5)."""

import pytest
from msgspec.structs import replace

from consensus.protocol.messages import FrameType, frame
from netsim.model.distributions import DurationDistribution
from netsim.model.network_model import Links
from node.game.craps.bets import CrapsBet
from node.game.operations import (
    CreateSession,
    PlaceBet,
    Ready,
    Roll,
    SetPaused,
    Sit,
    TakeDown,
    Tick,
)
from node.game.params import GameParams
from node.game.receipts import DONE
from node.replica.membership import EPOCH_MS_MIN, SetVote
from node.replica.mempool import AnyOperation, sign_action
from tests.harness.craps_cluster import CRAPS, CrapsCluster

pytestmark = pytest.mark.simulation

CHEATER = 3
PARAMS = GameParams(max_sessions=100)
PASS_BET = PlaceBet(0, CrapsBet.PASS, 0, 10)
FIELD_BET = PlaceBet(0, CrapsBet.FIELD, 0, 5)


def wait(table: CrapsCluster, ms: int) -> None:
    table.network.run(table.network.now_ms + ms)


def send_action(table: CrapsCluster, *operations: AnyOperation) -> None:
    """Send the cheater's next action to the honest nodes, without any local check."""
    seq = table.replicas[0].final.game.accounts[CHEATER].seq + 1
    action = sign_action(table.key_of(CHEATER), table.chain_id, CHEATER, seq, operations)
    for host in range(CHEATER):
        data = frame(FrameType.ACTION, action.envelope)
        table.network.transmit(CHEATER, host, data, may_drop=False)


def table_with_dice(params: GameParams = PARAMS) -> CrapsCluster:
    """Return an idle table with dice but no bets. The cheater is the shooter of session 0."""
    links = Links(latency=DurationDistribution("2ms"))
    table = CrapsCluster(4, seed=1, params=params, links=links, damaged=[CHEATER])
    for player in CHEATER, 0, 1, 2:
        table.submit_and_wait(player, Sit(0))
    table.submit_and_wait(CHEATER, PASS_BET)
    wait(table, 1_000)
    assert table.replicas[0].final.beacon.can_close()
    assert table.submit_and_wait(CHEATER, TakeDown(0, CrapsBet.PASS, 0)).code == DONE.code
    wait(table, 500)
    return table


def open_backdated_window(
    age_ms: int, *, may_restart: bool = False, params: GameParams = PARAMS
) -> CrapsCluster:
    """Return a table whose window has just opened, `age_ms` ago by the silent cheater's block.

    Unless `may_restart` is true, that block also ends a pause, which uses up the window's restart.
    """
    table = table_with_dice(params)
    replica = table.replicas[CHEATER]
    slots = replica.final.membership.validator_slots
    while slots[replica.validators.leader(replica.coordinator.view)] != CHEATER:
        table.submit_and_wait(CHEATER, Ready(0))
        wait(table, 200)
    wait(table, age_ms)
    replica.coordinator.timing.table_clock = lambda now: table.results[-1].time_ms  # type: ignore[method-assign]
    answers = len(table.answers[CHEATER])
    table.submit(CHEATER, PASS_BET, *(() if may_restart else (SetPaused(1), SetPaused(0))))
    while len(table.answers[CHEATER]) == answers:
        wait(table, 1)
    assert table.network.clock(0).wall_ms - replica.final.game.session_in(0).since_ms >= age_ms
    table.network.should_drop = lambda sender, _peer, _frame: sender == CHEATER
    wait(table, 100)
    return table


@pytest.mark.parametrize("age_ms", [3_000, 6_000, 9_000, 12_000, 31_000])
def test_backdated_window_does_not_put_off_the_automatic_roll(age_ms: int) -> None:
    table = open_backdated_window(age_ms, may_restart=True)
    opened_ms = table.network.now_ms
    table.run_until(lambda: bool(table.rolls))
    assert PARAMS.betting_min_ms < table.network.now_ms - opened_ms < PARAMS.betting_max_ms + 1_000


def test_backdated_window_does_not_shorten_the_time_of_a_crowd(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("node.game.session.PLAYERS_PER_SECOND", 1)  # Four players get 4 s.
    table = open_backdated_window(4_000, params=GameParams(betting_min_ms=500, hall=1))
    opened_ms = table.network.now_ms
    wait(table, 600)
    assert table.submit_and_wait(0, FIELD_BET) == DONE
    send_action(table, Roll(0))
    table.run_until(lambda: bool(table.rolls))
    assert 3_800 < table.network.now_ms - opened_ms < 5_500


def test_validator_measures_the_countdown_of_a_quick_roll_on_its_own_clock() -> None:
    table = table_with_dice()
    table.submit_and_wait(0, FIELD_BET)
    execution = table.replicas[0]._epoch.execution
    session = replace(execution.final.game.session_in(0), is_quick=True)
    close_ms = execution.close_ms(session, session.since_ms + 5_000)
    assert 4_800 < close_ms - table.network.clock(0).mono_ms <= 5_000


@pytest.mark.parametrize("caller", ["the cheater", "the honest validators' timers"])
def test_players_can_bet_throughout_a_window_that_a_cheater_has_backdated(caller: str) -> None:
    is_called = caller == "the cheater"
    table = open_backdated_window(PARAMS.betting_min_ms if is_called else PARAMS.betting_max_ms)
    opened_ms = table.network.now_ms
    table.submit(0, FIELD_BET)
    if is_called:
        send_action(table, Roll(0))  # The next leader has both actions, and must keep the bet.
    wait(table, 2_000)
    height = len(table.results)
    for player in range(CHEATER):
        assert table.submit_and_wait(player, FIELD_BET) == DONE
    assert table.network.now_ms - opened_ms < 4_000
    wait(table, 5_000)
    assert table.submit_and_wait(0, FIELD_BET) == DONE
    wait(table, 5_000)
    assert len(table.results) - height < 10, "the leaders must not wait by making empty blocks"
    table.run_until(lambda: bool(table.rolls))
    assert abs(table.network.now_ms - opened_ms - PARAMS.betting_min_ms) < 1_500
    assert {bet.player for bet in table.rolls[0].bets} >= {*range(CHEATER)}


def test_roll_does_not_wait_for_a_backdated_window_once_everyone_is_ready() -> None:
    """A window also seems backdated to a validator that was suspended during it."""
    table = open_backdated_window(PARAMS.betting_min_ms)
    opened_ms = table.network.now_ms
    for player in range(CHEATER):
        assert table.submit_and_wait(player, Ready(0)) == DONE
    send_action(table, Roll(0))
    table.run_until(lambda: bool(table.rolls))
    assert table.network.now_ms - opened_ms < 3_000


@pytest.mark.parametrize("age_ms", [29_855, 29_870, 29_885])
def test_tick_of_the_game_clock_holds_up_no_bet_in_a_backdated_window(age_ms: int) -> None:
    """Only the shooter is ready. A tick that is sent at once would arrive as the window ends."""
    links = Links(latency=DurationDistribution("20ms"))
    table = CrapsCluster(4, seed=1, params=GameParams(minutes=30), links=links, damaged=[CHEATER])
    for player in 1, CHEATER:
        table.submit_and_wait(player, Sit(0))
    table.submit_and_wait(CHEATER, PASS_BET)
    wait(table, 1_500)
    assert table.submit_and_wait(CHEATER, SetPaused(1)) == DONE
    wait(table, 500)
    replica = table.replicas[CHEATER]
    slots = replica.final.membership.validator_slots
    while slots[replica.validators.leader(replica.coordinator.view)] != CHEATER:
        table.submit_and_wait(CHEATER, Ready(0))
        wait(table, 500)
    wait(table, table.results[-1].time_ms + age_ms - table.network.clock(0).wall_ms)
    replica.coordinator.timing.table_clock = lambda now: table.results[-1].time_ms  # type: ignore[method-assign]
    height = len(table.results)
    table.submit(CHEATER, Ready(0), SetPaused(0))
    table.run_until(lambda: len(table.results) > height)
    del replica.coordinator.timing.table_clock
    wait(table, 1_000)
    assert table.submit_and_wait(1, FIELD_BET) == DONE


@pytest.mark.slow
def test_automatic_pauses_from_other_sessions_do_not_keep_the_timer_from_rolling() -> None:
    """The cheater never rolls, and pauses the table again whenever a player has ended the pause."""
    table = table_with_dice()
    spare = range(1, 9)
    bets = [PlaceBet(slot, CrapsBet.PLACE, 6, 6) for slot in spare]
    send_action(table, *[CreateSession(CRAPS)] * len(spare), *map(Sit, spare), *bets)
    for operation in Ready(0), PASS_BET:  # The first restarts the windows of the spare sessions.
        wait(table, 1_000 if operation is PASS_BET else PARAMS.betting_max_ms + 1_000)
        table.submit_and_wait(CHEATER, operation)
    wait(table, PARAMS.betting_max_ms)
    for _ in range(len(spare)):
        table.submit(0, Ready(0))
        wait(table, 5)
        send_action(table, *bets, *map(Tick, spare))
        wait(table, 20_000)
    assert any(roll.session == 0 for roll in table.rolls)


@pytest.mark.slow
def test_validator_cannot_keep_the_timer_from_rolling_by_switching_its_vote_off_and_on() -> None:
    """Its rolls in another session keep the epoch open, and ticks arrive while its vote is off."""
    params = GameParams(betting_min_ms=1_000, betting_max_ms=2_000, max_sessions=100)
    links = Links(latency=DurationDistribution("60ms"))
    table = CrapsCluster(4, seed=1, params=params, links=links, damaged=[CHEATER])
    spare_bet = PlaceBet(1, CrapsBet.PASS, 0, 10)
    for operation in Sit(0), CreateSession(CRAPS), Sit(1), spare_bet:
        table.submit_and_wait(CHEATER, operation)
    wait(table, EPOCH_MS_MIN)
    table.submit_and_wait(CHEATER, PASS_BET)
    seq = table.replicas[CHEATER].final.game.accounts[CHEATER].seq
    limit_ms = table.network.now_ms + 4 * params.betting_max_ms
    while not any(roll.session == 0 for roll in table.rolls):
        assert table.network.now_ms < limit_ms
        wait(table, 15)
        # The cheater has fast links, so it answers each block as soon as that is proposed.
        states = [
            s for replica in table.replicas for s in replica._epoch.execution._states.values()
        ]
        newest = max(states, key=lambda state: state.height)
        if newest.game.accounts[CHEATER].seq < seq:
            continue
        operations: tuple[AnyOperation, ...] = (Ready(0) if newest.result.closed else SetVote(1),)
        if newest.membership.members[CHEATER].wants_vote:
            operations = spare_bet, Roll(1), SetVote(0)
        seq += 1
        action = sign_action(table.key_of(CHEATER), table.chain_id, CHEATER, seq, operations)
        data = frame(FrameType.ACTION, action.envelope)
        for host in range(4):
            table.network.transmit(0 if host == CHEATER else CHEATER, host, data, may_drop=False)


def table_in_open_window(size: int) -> CrapsCluster:
    """Return a table on a LAN, at which player 0 has just made the first bet."""
    links = Links(latency=DurationDistribution("2ms"), stream=True)
    table = CrapsCluster(size, seed=1, params=PARAMS, links=links)
    table.submit_and_wait(0, Sit(0))
    wait(table, 1_000)
    table.submit_and_wait(0, PASS_BET)
    return table


def test_bets_made_during_an_outage_count_for_the_coming_roll() -> None:
    table = table_in_open_window(3)
    table.network.partition([0, 1], [2])
    for _ in range(2):
        wait(table, 4_000)
        table.submit(0, PlaceBet(0, CrapsBet.FIELD, 0, 5, roll=1))
    wait(table, 24_000)
    table.network.heal()
    wait(table, PARAMS.betting_min_ms)
    assert [answer.receipt for answer in table.answers[0][-2:]] == [DONE, DONE]
    assert (table.replicas[0].final.game.chips_at_stake(0), len(table.rolls)) == (20, 0)
    table.run_until(lambda: bool(table.rolls))


@pytest.mark.parametrize("offline", range(4))
def test_one_offline_validator_of_four_causes_no_outage(offline: int) -> None:
    table = table_in_open_window(4)
    wait(table, 1_000)
    table.network.crash(offline)
    wait(table, PARAMS.betting_max_ms + 5_000)
    assert table.rolls
