"""Presets skip the exact house edge check. These tests show that it would accept them."""

import cProfile
from collections.abc import Sequence
from fractions import Fraction
from random import Random

import msgspec
import pytest

from node.game.craps.params import CrapsParams
from node.game.craps.vig import VIG_KINDS
from node.game.odds import EDGE_MAX, analyze, entry_statistics, validate_house_edge
from node.game.options import StakeLimits
from node.game.params import CHIPS_MAX, GameParams, encode_params
from node.game.registry import (
    CHECKING_EDGES,
    PRESETS,
    Preset,
    game_named,
    validate_edges,
    validate_offered_params,
)
from node.game.rules import Bet, GameRules
from node.settings.new_table import TableRequest, table_settings
from node.settings.table_rules import parse_params
from node.texts import Wording

AMOUNTS = (1, 2, 3, 7, 19, 21, 333, 10_001, CHIPS_MAX)
OTHER_VALUES = {
    "craps": (
        "bar=2", "field_2=3", "field_12=4", "vig_on_win=1", "vig_rounding=3", "vig_minimum=0",
        "buy_numbers=4", "lay_numbers=4", "put_numbers=4", "place_lose=0", "hard_off_come_out=1",
        "lay_off_come_out=1", "big_as_place=1", "small_tall_pay=40", "all_pay=150",
        "new_shooter_only=1", "rake_bp=1",
    ),
    "sicbo": (
        "totals=62,31,18,12,8,7,6", "number_pays=1,2,12", "double_pay=8", "pair_pay=6",
        "triple_pay=150", "any_triple_pay=24", "odd_even=0", "rake_bp=1",
    ),
}  # fmt: skip
"""For each game, a value that no preset has for each rule that is not a limit."""
CRAPS_PRESETS = [preset for preset in PRESETS if preset.game == "craps"]

each_preset = pytest.mark.parametrize("preset", PRESETS, ids=lambda preset: preset.id)


def table_of(preset: Preset, changes: Sequence[str] = ()) -> tuple[GameParams, GameRules]:
    """Return a preset's table with all bets, because a host may open any without a check."""
    values = {name: value for name, value in preset.rules.items() if name != "closed"}
    values |= dict(change.split("=") for change in changes)
    return parse_params(preset.game, [f"{name}={value}" for name, value in values.items()])


def sample_limits(preset: Preset, seed: int) -> list[str]:
    """Return a random value for every limit of the preset's game, as `NAME=VALUE`."""
    rng, defaults = Random(seed), game_named(preset.game).options()
    limits = []
    for name, value in msgspec.structs.asdict(defaults).items():
        if isinstance(value, StakeLimits):
            minimum, maximum = sorted(rng.choices(AMOUNTS, k=2))
            limits.append(f"{name}={minimum}-{maximum}")
    if isinstance(defaults, CrapsParams):
        limits.append(f"odds={rng.choice(('0x', '0.1x', '2.5x', '1-7-100x'))}")
        limits.append(f"odds_round_up={seed % 2}")
        limits.append(f"prize_max={rng.choice((0, *AMOUNTS))}")
    return limits


@pytest.mark.slow
@each_preset
def test_exact_edges_of_a_preset_are_in_range_and_the_same_with_other_limits(
    preset: Preset,
) -> None:
    rows = analyze(table_of(preset)[1])
    assert all(0 <= Fraction(row.house_edge) <= EDGE_MAX for row in rows)
    assert analyze(table_of(preset, sample_limits(preset, seed=1))[1]) == rows


@pytest.mark.slow
@each_preset
def test_limits_change_neither_the_bets_that_are_checked_nor_how_they_settle(
    preset: Preset, seed: int
) -> None:
    def settlements(rules: GameRules) -> list[object]:
        return [
            (entry, rules.settle(entry.board, dict(entry.bets), outcome))
            for entry in rules.bet_catalog()
            for outcome in range(len(rules.outcome_weights))
        ]

    expected = settlements(table_of(preset)[1])
    for sample in 2 * seed, 2 * seed + 1:
        assert settlements(table_of(preset, sample_limits(preset, sample))[1]) == expected


@pytest.mark.slow
@pytest.mark.parametrize("preset", CRAPS_PRESETS, ids=lambda preset: preset.id)
def test_rounded_vig_keeps_the_edge_in_range_at_any_stake_that_limits_may_force(
    preset: Preset,
) -> None:
    """Only the vig makes an edge depend on the stake. Its rounding matters most at small stakes."""
    _, rules = table_of(preset)
    edges = []
    for entry in rules.bet_catalog():
        key, bet = entry.bets[0]
        for stake in range(1, 42 if key.kind in VIG_KINDS else 0):
            if rules.check_bet(entry.board, {}, key, stake) is None:
                bets = ((key, Bet(stake, 0, bet.working, rules.vig(key, stake))),)
                edges.append(entry_statistics(rules, entry._replace(bets=bets)).edge)
    assert 0 < min(edges) < max(edges) <= EDGE_MAX


def functions_called(profile: cProfile.Profile) -> list[object]:
    return [entry.code for entry in profile.getstats()]


@each_preset
def test_host_and_joiner_compute_no_edge_for_a_preset_with_odd_limits(preset: Preset) -> None:
    limits = dict(limit.split("=") for limit in sample_limits(preset, seed=3)) | {"hands": "0"}
    shown: list[Wording] = []
    with cProfile.Profile() as profile:
        _, params = table_settings(TableRequest("A", preset=preset.id, rules=limits), shown.append)
        assert validate_offered_params(params, shown.append) is None
    assert validate_edges.__code__ in functions_called(profile)
    assert entry_statistics.__code__ not in functions_called(profile)
    assert shown == []


class CheckStartedError(Exception):
    """Stops an exact check before it has computed anything."""


@pytest.mark.slow
@each_preset
def test_any_rule_other_than_a_limit_starts_the_exact_check(preset: Preset) -> None:
    def stop(_text: Wording) -> None:
        raise CheckStartedError

    changes = OTHER_VALUES[preset.game]
    covered = {change.partition("=")[0] for change in (*changes, *sample_limits(preset, seed=0))}
    options = game_named(preset.game).options.__struct_fields__
    assert set(options) - covered <= {"crapless", "allow_unsound", "closed"}
    for change in changes:
        with pytest.raises(CheckStartedError):
            validate_edges(*table_of(preset, [change]), stop)


def test_exact_check_is_announced_until_it_ends_and_gives_its_verdict() -> None:
    params, rules = parse_params("sicbo", ["double_pay=8", "number=3-7"])
    shown: list[Wording] = []
    problem = validate_offered_params(encode_params(params), shown.append)
    assert problem is not None
    assert problem == validate_house_edge(rules)
    assert shown == [CHECKING_EDGES, ""]
