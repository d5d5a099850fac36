"""A cheater brings computers of his own, and nobody bets beside them without a click."""

import pytest

from netsim.runner.simulate import simulate
from netsim.scenario import schema as s
from netsim.scenario.resolve import resolve
from netsim.scenario.sources import load_scenario
from netsim.tiers.node import buttons, players
from tests.planted.bugs import BUGS, load_bug_scenario, search_for_bug


@pytest.mark.slow
@pytest.mark.simulation
def test_player_who_rejoins_takes_no_bet_until_she_approves_the_hidden_computers(monkeypatch):
    monkeypatch.setattr(players, "WARY_PROBABILITY", 1)
    monkeypatch.setattr(players, "WARY_SECONDS", 10**9)  # She holds out until healing,
    monkeypatch.setattr(buttons, "SOMETIMES", 0)  # and does not leave.
    scenario = load_bug_scenario("hidden-computers")
    outcome, run = simulate(scenario, 1, trace_limit=10)
    outcome.assert_ok()
    clicks = [each for each in run.traces[0] if (each.kind, each.host) == ("press", 0)]
    (approval,) = (each for each in clicks if each.text.startswith("Approve"))
    assert "Rejoin" in [each.text for each in clicks[: clicks.index(approval)]]
    assert approval.ms > scenario.heals_at.ms
    assert approval.text.count("(table)") == 2
    assert outcome.counters["bets_withheld"] > 0


@pytest.mark.slow
@pytest.mark.simulation
@pytest.mark.parametrize(
    ("name", "text"),
    [("unapproved-bet", "its player's bet"), ("unapproved-phone-bet", "a phone's bet")],
)
def test_bet_beside_an_unapproved_computer_violates_the_invariant(name, text):
    [bug] = [bug for bug in BUGS if bug.name == name]
    finding = search_for_bug(bug)
    assert finding.is_expected
    assert text in finding.text


def test_some_parties_have_a_cheater_at_each_kind_of_moment():
    parties = [resolve(load_scenario("party-swarm"), seed) for seed in range(100)]
    brought = [[f for f in party.fault if isinstance(f, s.Accomplices)] for party in parties]
    assert 15 < sum(map(bool, brought)) < 50
    moments = {fault.on or bool(fault.at.first_us) for faults in brought for fault in faults}
    assert moments == {False, True, "continue_clicks", "play_again_clicks", "closed_lids", "moves"}
