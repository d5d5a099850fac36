"""The node tier runs the whole program: a lobby, phones, and the way from table to table."""

import re
from collections.abc import Sequence
from pathlib import Path
from unittest.mock import patch

import pytest

from consensus.crypto.signing import key_id
from consensus.protocol.effects import Now
from netsim import api
from netsim.runner.simulate import simulate
from netsim.scenario.parse import parse_scenario
from netsim.scenario.schema import ScenarioError
from netsim.scenario.sources import load_scenario
from netsim.tiers.node.players import Player
from netsim.tiers.node.runtime import SimulatedRuntime
from netsim.tiers.outcome import Outcome
from node.analysis.event_log import TraceEvent
from node.game.registry import valid_rules
from node.replica.effects import PeerId, ReplicaEffect
from node.results import result_exchange
from node.storage.config import DataDir
from node.storage.table_file import load_table, params_of
from node.views.crowd import Ranking
from tests.fork_server import ROOT
from tests.planted.bugs import BUGS, load_bug_scenario, planted, search_for_bug
from tests.planted.night_bugs import RESULT

ALL_BUTTONS = 'buttons = ["play-again", "continue", "offer"]'


def play(
    text: str, duration: str, *, nodes: int, think: str = "1s", directory: Path | None = None
) -> tuple[Outcome, list[TraceEvent]]:
    """Run a node-tier scenario whose `text` starts with keys of `[workload]`."""
    head = f'name = "night"\ntier = "node"\nduration = "{duration}"\n[nodes]\ncount = {nodes}\n'
    scenario = parse_scenario(f'{head}[workload]\nthink = "{think}"\n{text}')
    outcome, run = simulate(scenario, 1, trace_limit=10, directory=directory)
    return outcome, run.traces[0]


def texts(events: list[TraceEvent], kind: str, host: int) -> list[str]:
    return [event.text for event in events if (event.kind, event.host) == (kind, host)]


@pytest.mark.slow
@pytest.mark.simulation
def test_lobby_founds_a_table_with_the_scenarios_rules_and_seats_a_phone(tmp_path: Path) -> None:
    table = '[table]\nlobby = true\nguests = [0]\nrules = ["field_12=3", "rake_bp=100"]'
    outcome, events = play(table, "15s", nodes=2, directory=tmp_path)
    outcome.assert_ok()
    assert texts(events, "press", 0) == ["New table", "Start now"]
    assert texts(events, "press", 1) == ["Join player 0", "Ready"]
    assert outcome.counters["guest_bets"] > 0
    wanted = parse_scenario(f'name = "x"\ntier = "node"\n{table}').params
    params = params_of(load_table(DataDir(tmp_path / "0-1").require_current().table))
    assert valid_rules(params).options == valid_rules(wanted).options
    assert (params.buy_in, params.rake_bp, params.betting_max_ms) == (10_000, 100, 10_000)


@pytest.mark.slow
@pytest.mark.simulation
def test_documented_scenario_crashes_the_host_during_play_again_and_all_play_on() -> None:
    guide = (ROOT / "docs" / "netsim.md").read_text(encoding="utf-8")
    (text,) = re.findall(r'```toml\n(name = "again".*?)```', guide, re.DOTALL)
    outcome, _ = simulate(parse_scenario(text), 1)
    outcome.assert_ok()
    assert [fault.kind for fault in outcome.faults] == ["end-game", "crash"]
    assert outcome.counters["tables"] >= 2


@pytest.mark.slow
@pytest.mark.simulation
def test_ended_game_stays_ended_if_nobody_presses_play_again() -> None:
    outcome, _ = play('[[fault]]\nkind = "end-game"\non = "rolls"\nnth = 3', "25s", nodes=2)
    outcome.assert_ok()
    assert (outcome.counters["endings"], outcome.counters["tables"]) == (1, 1)


@pytest.mark.slow
@pytest.mark.simulation
def test_player_continues_alone_and_the_other_returns_by_the_offer() -> None:
    fault = '[[fault]]\nkind = "crash"\non = "rolls"\nnodes = [1]\nfor = "45s"'
    outcome, events = play(f"{ALL_BUTTONS}\n{fault}", "60s", nodes=2, think="2s")
    outcome.assert_ok()
    assert texts(events, "table", -1)[1:] == ["table 2 continues a game: player 0"]
    assert texts(events, "press", 0)[0] == "Continue"
    assert texts(events, "press", 1) == ["Rejoin"]


@pytest.mark.slow
@pytest.mark.simulation
def test_player_who_has_pressed_continue_in_vain_takes_an_offer() -> None:
    choose = Player._choose

    async def hesitate(player: Player) -> object:
        """Player 1 presses nothing until player 2 is at the next table."""
        runtime = player._party.computers[2].runtime
        has_moved = runtime is not None and runtime.table.descriptor.continues
        return await choose(player) if has_moved or player.computer.index != 1 else None

    fault = '[[fault]]\nkind = "partition"\non = "rolls"\ngroups = [[0], [1, 2]]\nfor = "24s"'
    with patch.object(Player, "_choose", hesitate):
        outcome, events = play(f"{ALL_BUTTONS}\n{fault}", "45s", nodes=3, think="3s")
    outcome.assert_ok()
    presses = [text for text in texts(events, "press", 2) if text != "Confirm a result"]
    assert presses[:2] == ["Continue", "Rejoin"]


@pytest.mark.slow
@pytest.mark.simulation
def test_start_without_the_third_of_five_says_that_bets_may_be_lost() -> None:
    text = """
    name = "five"
    tier = "node"
    duration = "60s"
    nodes.count = 5
    workload = { kind = "idle", buttons = ["continue"] }
    fault = [
      { kind = "crash", at = "2s", nodes = [3, 4], for = "58s" },
      { kind = "distraction", at = "2s", nodes = [2], for = "58s" },
    ]
    """
    outcome, _ = simulate(parse_scenario(text), 1, until_ms=50_000)
    assert outcome.violations == ()
    assert (outcome.counters["start_without_clicks"], outcome.counters["moves"]) == (2, 1)


@pytest.mark.slow
@pytest.mark.simulation
def test_newcomer_who_never_caught_up_takes_the_offer_of_the_next_table() -> None:
    receive = SimulatedRuntime._receive

    def ignore_table_1(
        runtime: SimulatedRuntime, frames: Sequence[tuple[PeerId, bytes]], now: Now
    ) -> list[ReplicaEffect]:
        return receive(runtime, frames if runtime._tables.of(runtime).number > 1 else [], now)

    text = f"""
    name = "late"
    tier = "node"
    duration = "60s"
    nodes.count = 2
    table.lobby = true
    workload = {{ think = "4s", whims = ["browse"], {ALL_BUTTONS} }}
    fault = [
      {{ kind = "distraction", at = "0s", nodes = [1], for = "28s" }},
      {{ kind = "crash", on = "approve_clicks", after = "1s", nodes = [1], for = "15s" }},
      {{ kind = "end-game", on = "approve_clicks", after = "2s" }},
    ]
    """
    with patch.object(SimulatedRuntime, "_receive", ignore_table_1):
        outcome, run = simulate(parse_scenario(text), 1, trace_limit=10)
    outcome.assert_ok()
    assert texts(run.traces[0], "press", 1)[:2] == ["Join player 0", "Rejoin"]


@pytest.mark.slow
@pytest.mark.simulation
def test_player_whose_bets_are_kept_out_is_offered_continue() -> None:
    receive = SimulatedRuntime._receive

    def ignore_player_0(
        runtime: SimulatedRuntime, frames: Sequence[tuple[PeerId, bytes]], now: Now
    ) -> list[ReplicaEffect]:
        if runtime.progress[1] and not runtime.table.descriptor.continues:
            victim = key_id(runtime.replica.final.membership.identity_of(0))
            frames = [(peer, data) for peer, data in frames if peer or data.find(victim) < 0]
        return receive(runtime, frames, now)

    with patch.object(SimulatedRuntime, "_receive", ignore_player_0):
        outcome, events = play(ALL_BUTTONS, "80s", nodes=2, think="2s")
    outcome.assert_ok()
    assert texts(events, "press", 0)[0] == "Continue"
    assert texts(events, "table", -1)[1].startswith("table 2 continues a game")


@pytest.mark.slow
@pytest.mark.simulation
def test_phone_bets_through_another_computer_while_its_host_is_down() -> None:
    text = '[table]\nguests = [0]\n[link]\ntransport = "udp"\nloss = 0.01\n'
    fault = '[[fault]]\nkind = "crash"\nat = "8s"\nnodes = [0]\nfor = "20s"'
    outcome, _ = play(text + fault, "22s", nodes=4, think="2s")
    outcome.assert_ok()
    assert outcome.counters["failovers"] > 0


@pytest.mark.slow
@pytest.mark.simulation
@pytest.mark.parametrize(("nodes", "tables"), [(3, 2), (4, 1)])
def test_others_play_on_without_a_removed_player(nodes: int, tables: int) -> None:
    fault = '[[fault]]\nkind = "remove"\nat = "4s"\nnodes = [1]'
    outcome, _ = play(f"{ALL_BUTTONS}\n{fault}", "15s", nodes=nodes, think="2s")
    outcome.assert_ok()
    assert (outcome.counters["removals"], outcome.counters["tables"]) == (1, tables)


@pytest.mark.slow
@pytest.mark.simulation
def test_wrong_payout_under_house_rules_is_found_in_this_tier_too() -> None:
    table = '[table]\ngame = "sicbo"\nrules = ["pair_pay=6"]'
    play(f"{table}\nguests = [1]", "8s", nodes=2, think="400ms")[0].assert_ok()
    with planted(next(bug for bug in BUGS if bug.name == "wrong-sicbo-payout")):
        outcome, _ = play(table, "60s", nodes=2, think="400ms")
    assert [violation.rule for violation in outcome.violations] == ["payout"]


@pytest.mark.slow
@pytest.mark.simulation
@pytest.mark.parametrize("name", ["ready-unasked", "guest-sees-owner", "refusal-hidden"])
def test_game_night_finds_a_planted_bug_that_shows_early(name: str) -> None:
    """`make planted-bugs` runs the others."""
    finding = search_for_bug(next(bug for bug in BUGS if bug.name == name))
    assert finding.is_expected, finding.text


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("[table]\nlobby = true", "a lobby and buttons need tier node"),
        ('[[fault]]\nkind = "crash"\non = "endings"', "endings needs tier node"),
        ('[[fault]]\nkind = "crash"\nat = "1s"\nnodes = "host"', "host needs tier node"),
        ('tier = "node"\n[workload]\nsessions = 2\nbuttons = ["offer"]', "need one session"),
        ('tier = "node"\n[table]\nlobby = true\nrules = ["bank=5"]', "the bank follows from"),
        ('tier = "node"\n[table]\nguests = [0]\n[relays]\ncount = 1\nonly = true', "no port"),
        ('tier = "node"\n[nodes]\ncount = 17', "17 nodes exceed a table's 16 founders"),
        ('tier = "process"\n[table]\nguests = [0]', "needs tier core or node"),
    ],
)
def test_scenario_that_the_program_cannot_play_is_refused(text: str, message: str) -> None:
    with pytest.raises(ScenarioError, match=message):
        parse_scenario(f'name = "x"\n{text}')


@pytest.mark.slow
@pytest.mark.simulation
def test_slow_table_spends_no_bandwidth_on_its_own_result() -> None:
    with patch.object(result_exchange, "result_frame", wraps=result_exchange.result_frame) as spy:
        outcome, _ = simulate(load_scenario("slow-links"), 7, until_ms=48_000)
    assert outcome.counters["dealings"] > 0
    sent = (call.args[0] for call in spy.call_args_list)
    assert [message for message in sent if isinstance(message, result_exchange.GetResult)] == []


@pytest.mark.slow
@pytest.mark.simulation
def test_phone_gets_its_stream_in_order_although_the_nodes_use_udp() -> None:
    outcome, events = play('[table]\nguests = [0]\n[link]\ntransport = "udp"', "12s", nodes=2)
    outcome.assert_ok()
    assert texts(events, "phone", 2)[-1] == "plays at table 1 through node 0"


@pytest.mark.slow
@pytest.mark.simulation
def test_result_of_a_game_with_a_removed_player_matches_the_ledger() -> None:
    simulate(load_bug_scenario(RESULT), 0)[0].assert_ok()


ONE_PASS_BET = """
from netsim import RandomPlayer
from node.game.craps.bets import CrapsBet
from node.game.operations import PlaceBet

class Mine(RandomPlayer):
    def choose_bets(self, slot, session, seat):
        return [] if self.slot or seat.bets else [PlaceBet(slot, CrapsBet.PASS, 0, 100)]
"""


@pytest.mark.slow
@pytest.mark.simulation
def test_spectator_does_not_win_a_game_that_ends_on_its_first_point(tmp_path: Path) -> None:
    (plugin := tmp_path / "mine.py").write_text(ONE_PASS_BET, "utf-8")
    text = (
        'name = "a"\ntier = "node"\nduration = "14s"\nnodes.count = 2\nexpect.bets = 0\n'
        'workload = {players = ["mine"], think = "1s"}\nfault = [{kind = "end-game", on = "rolls"}]'
    )
    scenario = api.parse_scenario(text, [plugin])
    outcomes = (api.simulate(scenario, seed) for seed in range(1, 20))
    next(each for each in outcomes if not each.counters["bets_settled"]).assert_ok()


@pytest.mark.slow
@pytest.mark.simulation
def test_wrong_rank_on_a_screen_is_a_violation(monkeypatch: pytest.MonkeyPatch) -> None:
    rank = Ranking.rank
    monkeypatch.setattr(Ranking, "rank", lambda *args: rank(*args) and rank(*args) + 1)
    text = (  # A phone has a rank only after one of its bets is decided, which can take many rolls.
        'name = "a"\ntier = "node"\nduration = "30s"\nnodes.count = 1\ntable.guests = [0]\n'
        'workload.think = "500ms"'
    )
    [violation] = simulate(parse_scenario(text), 1)[0].violations
    assert re.match(r"screen: \w+ 0 is shown `rank`", violation.text)
