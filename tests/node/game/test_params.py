"""Table parameters: encoding, bounds and validation."""

import msgspec
import pytest
from msgspec.structs import astuple

from consensus.encoding import DecodeError, encode
from node.game.craps.params import CrapsParams
from node.game.options import StakeLimits
from node.game.params import (
    CHIPS_MAX,
    GameParams,
    decode_params,
    encode_params,
)
from node.game.registry import validate_params
from node.game.sicbo.params import SicboParams

DEFAULTS = GameParams()


def params_with(**changes: object) -> GameParams:
    return msgspec.structs.replace(DEFAULTS, **changes)


def test_table_parameters_round_trip_through_their_encoding() -> None:
    params = params_with(buy_in=77, rake_bp=5, rules=b"\x80")
    assert decode_params(encode_params(params)) == params


def test_table_parameters_with_omitted_fields_are_rejected_as_non_canonical() -> None:
    with pytest.raises(DecodeError):
        decode_params(encode((1,)))


@pytest.mark.parametrize(
    "changes",
    [
        {"version": DEFAULTS.version + 1},
        {"buy_in": CHIPS_MAX + 1},
        {"reserve_bp": 9_999},
        {"rake_bp": 1_001},
        {"max_sessions": 0},
        {"max_sessions": 1_025},
        {"operations_per_block": 0},
        {"bets_per_seat": 257},
        {"betting_max_ms": 86_400_001},
        {"rules": bytes(10_241)},
    ],
)
def test_table_parameters_out_of_bounds_fail_to_decode(changes: dict[str, object]) -> None:
    with pytest.raises(DecodeError):
        decode_params(encode_params(params_with(**changes)))


@pytest.mark.parametrize(
    ("changes", "players", "message"),
    [
        ({}, 0, "0 players"),
        ({}, 6_145, "6145 players"),
        ({"bank": CHIPS_MAX - 10, "buy_in": 6}, 2, "chips in total"),
        ({"bank": 0, "buy_in": 0}, 2, "0 chips in total"),
        ({"betting_min_ms": 30_001}, 2, "betting_max_ms is 30000"),
    ],
)
def test_invalid_table_parameters_return_an_error_message(
    changes: dict[str, object], players: int, message: str
) -> None:
    error = validate_params(params_with(**changes), players)
    assert error is not None
    assert message in error


@pytest.mark.parametrize(
    ("changes", "players"),
    [
        ({}, 1),
        ({}, 6_144),
        ({"bank": CHIPS_MAX - 12, "buy_in": 6}, 2),
        ({"betting_min_ms": 20_000, "betting_max_ms": 20_000}, 2),
    ],
)
def test_valid_table_parameters_pass_validation(changes: dict[str, object], players: int) -> None:
    assert validate_params(params_with(**changes), players) is None


@pytest.mark.parametrize("options", [CrapsParams(), CrapsParams(crapless=1), SicboParams()])
def test_no_default_limit_allows_a_bet_of_the_whole_buy_in(options: msgspec.Struct) -> None:
    limits = [value for value in astuple(options) if isinstance(value, StakeLimits)]
    assert max(limit.maximum for limit in limits) <= DEFAULTS.buy_in // 5
