"""Players who come back find their group by their screens, and the invariants get to judge that."""

import pytest

from netsim.runner.simulate import simulate
from tests.planted.bugs import load_bug_scenario
from tests.planted.return_bugs import RETURN_SCENARIOS


@pytest.mark.slow
@pytest.mark.simulation
@pytest.mark.parametrize("name", RETURN_SCENARIOS)
def test_player_comes_back_without_a_link(name):
    outcome, _ = simulate(load_bug_scenario(name), 0)
    outcome.assert_ok()
    assert "join_clicks" not in outcome.counters
