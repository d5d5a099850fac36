"""Tokens: they hold all of a run, and one that cannot be used is refused with the reason."""

import pytest

from netsim.scenario.replay_token import TokenError, describe_scenario, parse_token
from netsim.scenario.schema import Scenario, load_scenario, parse_scenario
from tests.netsim.test_cli import QUICK

PARTY = describe_scenario(load_scenario("party"))


@pytest.mark.parametrize("scenario", [load_scenario("party"), parse_scenario(QUICK)])
def test_a_token_holds_a_scenario_whole(scenario: Scenario) -> None:
    token = parse_token(f"netsim1:{describe_scenario(scenario)}:7:abc:3.11:00")
    assert (token.scenario, token.seed, token.digest) == (scenario, 7, "00")


@pytest.mark.parametrize(
    ("token", "reason"),
    [
        ("party", "'party' is not a token"),
        (f"netsim2:{PARTY}:7:abc:3.11:00", "is not a token"),
        (f"netsim1:{PARTY}:x:abc:3.11:00", "'x' is not a seed"),
        ("netsim1:party:7:abc:3.11:00", "names 'party', and no such scenario is shipped"),
        ("netsim1:./own.toml:7:abc:3.11:00", "names './own.toml', and no such"),
        (f"netsim1:{PARTY}0:7:abc:3.11:00", "party has changed since the token was made"),
        ("netsim1:z.eNqr:7:abc:3.11:00", "is damaged"),
    ],
)
def test_a_token_that_cannot_be_used_is_refused_with_the_reason(token: str, reason: str) -> None:
    with pytest.raises(TokenError, match=reason):
        parse_token(token)
