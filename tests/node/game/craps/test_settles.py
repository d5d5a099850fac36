"""Property test: under any house options, all accepted bets can be settled for any roll.

The environment variable `GAME_EXAMPLES` sets how many tables are tried. The release check tries
hundreds.
"""

import os
from copy import copy
from typing import Any

import pytest
from hypothesis import HealthCheck, example, given, settings, strategies as st

from node.game.craps.bets import ALL_KEYS, CRAPLESS_POINTS, KIND_NAMES, POINTS, CrapsBet
from node.game.craps.board import POINT
from node.game.craps.dice import PAIRS
from node.game.craps.params import MULTIPLE_MAX, VIG_MINIMUM_MAX, CrapsParams
from node.game.operations import Leave, Operation, PlaceBet, Reduce, Sit, TakeDown, Tick, Working
from node.game.options import StakeLimits
from node.game.params import TIMER_MS_MAX, GameParams
from node.game.registry import CRAPS, GAMES, encode_choice, load_games
from node.game.session import Phase
from tests.node.game.tables import GameHarness

EXAMPLES = int(os.environ.get("GAME_EXAMPLES", "25"))
PLAYERS = 3

bit = st.integers(0, 1)
pay = st.integers(0, 40)
limits = st.builds(StakeLimits, st.integers(1, 6), st.sampled_from([50, 1_000, 10_000]))
numbers = st.lists(st.sampled_from(CRAPLESS_POINTS), unique=True).map(sorted).map(tuple)
multiple = st.sampled_from([0, 10, 20, 25, 30, 40, 50, 100, MULTIPLE_MAX])
OPTION_STRATEGIES: dict[str, st.SearchStrategy[Any]] = {
    "crapless": bit,
    "bar": st.sampled_from([2, 12]),
    "field_2": pay,
    "field_12": pay,
    "odds": st.tuples(*[multiple] * 5),
    "odds_round_up": bit,
    "vig_on_win": bit,
    "vig_rounding": st.integers(0, 3),
    "vig_minimum": st.sampled_from([0, 1, 2, 3, 6, 20, VIG_MINIMUM_MAX]),
    "buy_numbers": numbers,
    "lay_numbers": numbers,
    "put_numbers": numbers,
    "place_lose": bit,
    "hard_off_come_out": bit,
    "lay_off_come_out": bit,
    "big_as_place": bit,
    "small_tall_pay": pay,
    "all_pay": pay,
    "new_shooter_only": bit,
    "closed": st.lists(st.sampled_from(sorted(KIND_NAMES)), unique=True, max_size=3)
    .map(sorted)
    .map(tuple),
    "line": limits,
    "number": limits,
    "field": limits,
    "center": limits,
    "feature": limits,
    "prize_max": st.sampled_from([0, 100, 100_000]),
}


def options_of(chosen: dict[str, Any]) -> CrapsParams:
    """Return options that `host` accepts. 2, 3, 11 and 12 are points only in crapless craps."""
    for name in ("buy_numbers", "lay_numbers", "put_numbers"):
        if not chosen.get("crapless"):
            chosen[name] = tuple(n for n in chosen.get(name, POINTS) if n in POINTS)
    return CrapsParams(**chosen, allow_unsound=1)


options = st.fixed_dictionaries({}, optional=OPTION_STRATEGIES).map(options_of)
keys = st.sampled_from(sorted(ALL_KEYS))
players = st.integers(0, PLAYERS - 1)
Move = tuple[int, str, tuple[int, int], int]
moves = st.lists(
    st.tuples(
        players,
        st.sampled_from(["bet"] * 6 + ["reduce", "down", "call", "leave"]),
        keys,
        st.integers(1, 30),
    ),
    min_size=4,
    max_size=25,
)


def operation_of(game: GameHarness, move: Move) -> Operation:
    """Convert a move to an operation. Most amounts are whole units, to get bets accepted."""
    player, action, key, amount = move
    existing = [*game.bets(player)]
    if action != "bet" and existing and key not in existing:
        key = existing[amount % len(existing)]
    session = game.session()
    # Also try amounts that are not whole units, which the rules must check. Line odds have a unit
    # only while a point is set.
    has_unit = session.board[POINT] or key[0] not in {CrapsBet.PASS_ODDS, CrapsBet.DONT_PASS_ODDS}
    bet_key = next(k for k in ALL_KEYS if k == key)
    unit = session.rules.exposure(session.board, bet_key, 0).unit if has_unit else 1
    match action:
        case "bet":
            return PlaceBet(0, *key, amount * unit if amount < 25 else amount)
        case "reduce":
            return Reduce(0, *key, amount * unit if amount < 15 else amount)
        case "down":
            return TakeDown(0, *key)
        case "call":
            return Working(0, *key, amount % 3)
        case _:
            return Leave(0)


def table(chosen: CrapsParams, bank: int) -> GameHarness:
    params = GameParams(
        bank=bank,
        absent_ms=TIMER_MS_MAX,
        rules=encode_choice(CRAPS, chosen),
        rake_bp=bank % 700,
        reserve_bp=10_000 + bank % 3 * 2_345,
    )
    return GameHarness(PLAYERS, params, GAMES).open_session(*range(PLAYERS), game=CRAPS)


@pytest.mark.slow
@settings(
    max_examples=EXAMPLES,
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow, HealthCheck.filter_too_much],
)
@given(
    chosen=options,
    bank=st.sampled_from([100, 3_000, 1_000_000]),
    hands=st.lists(st.tuples(moves, st.integers(0, len(PAIRS) - 1)), min_size=1, max_size=4),
)
# Regression: a buy bet reduced until its vig exceeded its win crashed every node of a table.
@example(
    CrapsParams(vig_minimum=3),
    1_000_000,
    [
        ([(0, "bet", (CrapsBet.PASS, 0), 10)], PAIRS.index((2, 4))),
        ([(0, "bet", (CrapsBet.BUY, 4), 20), (0, "reduce", (CrapsBet.BUY, 4), 19)], 0),
    ],
)
def test_accepted_bets_settle_without_failure_for_every_roll(
    chosen: CrapsParams, bank: int, hands: list[tuple[list[Move], int]]
) -> None:
    assert not isinstance(load_games(GameParams(rules=encode_choice(CRAPS, chosen))), str)
    game = table(chosen, bank)
    for hand_moves, next_outcome in hands:
        for move in hand_moves:
            game.run_block((move[0], Sit(0)), (move[0], operation_of(game, move)), ms=1)
        game.run_block((0, Tick(0)), ms=game.state.params.betting_max_ms)
        if game.session().phase != Phase.CLOSED:
            continue
        branches = []
        for outcome in range(len(PAIRS)):
            branch = copy(game)
            branch.results = []
            branch.run_block(outcomes=[(0, outcome)])
            assert branch.results[0].failure == "", (branch.state.failures, PAIRS[outcome])
            branches.append(branch)
        game = branches[next_outcome]
