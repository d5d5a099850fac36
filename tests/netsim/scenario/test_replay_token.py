"""Parsing of replay tokens, which contain everything needed to repeat a run."""

import base64
import zlib

import pytest

from netsim.scenario.parse import parse_scenario
from netsim.scenario.replay_token import TokenError, encode_scenario, parse_token
from netsim.scenario.schema import Scenario
from netsim.scenario.sources import load_scenario
from tests.netsim.scenarios import QUICK_SCENARIO

PARTY = encode_scenario(load_scenario("party"))


@pytest.mark.parametrize("scenario", [load_scenario("party"), parse_scenario(QUICK_SCENARIO)])
def test_replay_token_round_trips_scenario_seed_and_digest(scenario: Scenario) -> None:
    token = parse_token(f"netsim1:{encode_scenario(scenario)}:7:abc:3.11:00")
    assert (token.scenario, token.seed, token.digest) == (scenario, 7, "00")


@pytest.mark.parametrize(
    ("token", "reason"),
    [
        ("party", "'party' is neither a directory nor a token"),
        (f"netsim2:{PARTY}:7:abc:3.11:00", "is neither a directory nor a token"),
        (f"netsim1:{PARTY}:x:abc:3.11:00", "'x' is not a seed"),
        ("netsim1:party:7:abc:3.11:00", "names 'party', which is not a built-in"),
        ("netsim1:./own.toml:7:abc:3.11:00", "names './own.toml', which is not"),
        (f"netsim1:{PARTY}0:7:abc:3.11:00", "party has changed since the token was created"),
        ("netsim1:z.eNqr:7:abc:3.11:00", "is damaged"),
    ],
)
def test_invalid_replay_token_is_rejected_with_reason(token: str, reason: str) -> None:
    with pytest.raises(TokenError, match=reason):
        parse_token(token)


def test_token_that_expands_beyond_the_limit_is_rejected() -> None:
    field = base64.urlsafe_b64encode(zlib.compress(b'name = "x"' + b" " * (5 << 20))).decode()
    with pytest.raises(TokenError, match="exceeds 4,194,304 bytes"):
        parse_token(f"netsim1:z.{field}:7:abc:3.11:00")
