"""`party-swarm` draws its party, and its people use the whole API."""

import re
from collections import Counter
from typing import get_args

import pytest

from netsim.runner.simulate import simulate
from netsim.scenario.buttons import WHIMS
from netsim.scenario.parse import parse_scenario
from netsim.scenario.resolve import resolve
from netsim.scenario.schema import ScenarioError
from netsim.scenario.sources import load_scenario
from netsim.scenario.toml_format import format_scenario
from node.app.requests import ROUTES
from node.web.api.operations import NamedOperation
from tests.fork_server import ROOT

LEFT_OUT = {
    "Only the terminal asks for it.": (
        "GetLobby GetEncodedRules GetWarnings GetStatus GetDiagnosis ServePhones CloseTable "
        "OpenSessionOperation FinishSessionOperation"
    ),
    "The people do the same with another request, or in the protocol's form.": (
        "GetApp GetTable SendOperations SitOperation BetOperation CallOperation RollOperation"
    ),
    "A phone makes it, but by its path.": "GetService",
    "It only saves a file from the stored game.": "GetRollProof",
    "It only serves to draw the page.": "GetTableForm CheckTable GetFailoverFrame",
    "It needs real hardware, servers, logs or processes.": (
        "SetBluetooth CheckConnections SwitchToInternet SetSite CheckPublicUrl SetPublicUrl "
        "ChooseGuestNetwork GetProblemReport GetLogFile Practice"
    ),
    "It needs a hall, or phones that share an address.": (
        "DecideHall DecideAddress RemoveGuestsOperation"
    ),
    "The checkers give each person one key, and expect all results to be kept.": (
        "SetAlias ReplacePlayer DeleteGroup"
    ),
}
"""The requests and operations that no simulated person makes, by reason."""


@pytest.mark.slow
def test_people_make_every_request_that_is_not_listed_as_left_out() -> None:
    folder = ROOT / "netsim" / "tiers" / "node"
    code = "".join(path.read_text(encoding="utf-8") for path in folder.glob("*.py"))
    phone = (folder / "phone.py").read_text(encoding="utf-8")
    unused = {
        kind.__name__
        for kind in (*(route.request for route in ROUTES), *get_args(NamedOperation))
        if not re.search(rf"\b{kind.__name__}\(", code)
        if f'("{kind.__struct_config__.tag}", ' not in phone  # A phone names a request by its tag.
    }
    assert unused == {name for names in LEFT_OUT.values() for name in names.split()}


def test_seeds_draw_mostly_small_parties_with_every_whim_and_can_be_saved() -> None:
    scenario = load_scenario("party-swarm")
    drawn = [resolve(scenario, seed) for seed in range(150)]
    parties = [each for each in drawn if not each.table.unattended]
    servers = [each for each in drawn if each.table.unattended]
    assert {each.table_size for each in servers} == {1, 2, 4}
    for group in parties, servers:
        assert {"lost-computer", "lost-guest"} <= {f.tag for each in group for f in each.fault}
    sizes = Counter(party.table_size for party in parties)
    assert sorted(sizes) == [1, 2, 3, 4, 5, 6]
    assert {size for size, _ in sizes.most_common(3)} == {1, 2, 3}
    assert {len(party.table.guests) for party in parties} == {0, 1, 2, 3}
    assert {whim for party in parties for whim in party.workload.whims} == WHIMS.keys()
    for party in (*parties[:6], *servers[:4]):
        assert parse_scenario(format_scenario(party)) == party == resolve(party, 1)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ('workload.whims = ["dance"]', "'dance' is not one of join-nearby"),
        ('workload.whims = ["leave"]', "whims need the buttons"),
        ('swarm.rules = [["hands=1", "hands=99"]]', "hands"),
        ('swarm = {guest_counts = [0, 1], rules = [["join_rule=0"]]}', "late arrivals"),
        ('fault = [{kind = "phone-reload", at = "1s", guests = [0]}]', "there is no guest 0"),
        ('fault = [{kind = "lost-computer", at = "1s"}]', "needs the buttons"),
        ('table = {unattended = true, rules = ["hands=1"]}', "servers need guests"),
        ("table = {unattended = true, guests = [0]}", "the rule hands or minutes"),
        ("swarm.server_counts = [0, 4]", "hands or minutes.*if the swarm draws servers"),
    ],
)
def test_party_that_cannot_play_is_refused(text: str, message: str) -> None:
    with pytest.raises(ScenarioError, match=message):
        parse_scenario(f'name = "x"\ntier = "node"\n{text}')


@pytest.mark.slow
@pytest.mark.simulation
def test_party_reaches_a_podium_plays_again_and_repeats_from_its_saved_scenario() -> None:
    scenario = load_scenario("party-swarm")
    parties = ((seed, resolve(scenario, seed)) for seed in range(100))
    small = ((seed, p) for seed, p in parties if (p.table_size, p.player_count) == (1, 2))
    seed, party = next((seed, p) for seed, p in small if not p.table.unattended)
    outcome, _ = simulate(scenario, seed)
    outcome.assert_ok()
    assert outcome.counters["tables"] > outcome.counters["podiums"] > 0
    assert simulate(party, seed, trace_limit=10)[0].digest == outcome.digest
