"""Whatever a table accepts under whatever options it can pay, for every throw: searched.

`GAME_EXAMPLES` says how many tables are tried; `make sweep` tries thousands.
"""

import os
from copy import copy
from typing import Any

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
from tests.node.game.tables import Game

EXAMPLES = int(os.environ.get("GAME_EXAMPLES", "25"))
PLAYERS = 3

bit = st.integers(0, 1)
pay = st.integers(0, 40)
limits = st.builds(StakeLimits, st.integers(1, 6), st.sampled_from([50, 1_000, 10_000]))
numbers = st.lists(st.sampled_from(CRAPLESS_POINTS), unique=True).map(sorted).map(tuple)
multiple = st.sampled_from([0, 10, 20, 25, 30, 40, 50, 100, MULTIPLE_MAX])
CHOICES: dict[str, st.SearchStrategy[Any]] = {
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
    "centre": limits,
    "feature": limits,
    "prize_most": st.sampled_from([0, 100, 100_000]),
}


def options_of(chosen: dict[str, Any]) -> CrapsParams:
    """Return options that `host` accepts: only crapless craps has all these numbers as points."""
    for name in ("buy_numbers", "lay_numbers", "put_numbers"):
        if not chosen.get("crapless"):
            chosen[name] = tuple(n for n in chosen.get(name, POINTS) if n in POINTS)
    return CrapsParams(**chosen, allow_unsound=1)


options = st.fixed_dictionaries({}, optional=CHOICES).map(options_of)
keys = st.sampled_from(sorted(ALL_KEYS))
players = st.integers(0, PLAYERS - 1)
Move = tuple[int, str, tuple[int, int], int]
moves = st.lists(
    st.tuples(
        players,
        st.sampled_from(["bet"] * 6 + ["less", "down", "call", "leave"]),
        keys,
        st.integers(1, 30),
    ),
    min_size=4,
    max_size=25,
)


def operation_of(game: Game, move: Move) -> Operation:
    """Return what a move means here: amounts are in units of the bet, so that many are accepted."""
    player, what, key, amount = move
    lying = [*game.bets(player)]
    if what != "bet" and lying and key not in lying:
        key = lying[amount % len(lying)]
    session = game.session()
    # Odd amounts as well: what pays exactly is for the rules to say. Odds on the line have a unit
    # only behind a point.
    has_unit = session.board[POINT] or key[0] not in {CrapsBet.PASS_ODDS, CrapsBet.DONT_PASS_ODDS}
    named = next(k for k in ALL_KEYS if k == key)
    unit = session.rules.exposure(session.board, named, 0).unit if has_unit else 1
    match what:
        case "bet":
            return PlaceBet(0, *key, amount * unit if amount < 25 else amount)
        case "less":
            return Reduce(0, *key, amount * unit if amount < 15 else amount)
        case "down":
            return TakeDown(0, *key)
        case "call":
            return Working(0, *key, amount % 3)
        case _:
            return Leave(0)


def table(chosen: CrapsParams, bank: int) -> Game:
    params = GameParams(
        bank=bank,
        absent_ms=TIMER_MS_MAX,
        rules=encode_choice(CRAPS, chosen),
        rake_bp=bank % 700,
        reserve_bp=10_000 + bank % 3 * 2_345,
    )
    return Game(PLAYERS, params, GAMES).seated(*range(PLAYERS), game=CRAPS)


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
# A buy that was made so small that its vig ate its win once stopped every node of a table.
@example(
    CrapsParams(vig_minimum=3),
    1_000_000,
    [
        ([(0, "bet", (CrapsBet.PASS, 0), 10)], PAIRS.index((2, 4))),
        ([(0, "bet", (CrapsBet.BUY, 4), 20), (0, "less", (CrapsBet.BUY, 4), 19)], 0),
    ],
)
def test_whatever_was_accepted_can_be_paid_for_every_throw(
    chosen: CrapsParams, bank: int, hands: list[tuple[list[Move], int]]
) -> None:
    assert not isinstance(load_games(encode_choice(CRAPS, chosen)), str)
    game = table(chosen, bank)
    for played, falls in hands:
        for move in played:
            game.block((move[0], Sit(0)), (move[0], operation_of(game, move)), ms=1)
        game.block((0, Tick(0)), ms=game.state.params.betting_max_ms)
        if game.session().phase != Phase.CLOSED:
            continue
        after = []
        for outcome in range(len(PAIRS)):
            one = copy(game)
            one.results = []
            one.block(faces=[(0, outcome)])
            assert one.results[0].failure == "", (one.state.failures, PAIRS[outcome])
            after.append(one)
        game = after[falls]
