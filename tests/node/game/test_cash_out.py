"""Closing stacks: the value of each bet, pending rolls, and the three bank modes."""

from fractions import Fraction
from itertools import combinations
from math import floor
from random import Random

import pytest
from hypothesis import given, settings, strategies as st

from node.game.cash_out import CashOut, bet_value, cash_out
from node.game.craps.bets import CrapsBet, bet_key
from node.game.craps.params import VIG_UP, CrapsParams
from node.game.odds import entry_statistics
from node.game.operations import Operation, PlaceBet, Tick, Working
from node.game.params import GameParams
from node.game.registry import CRAPS, GAMES, SICBO, encode_choice, rules_of_table
from node.game.rules import Bet, BetKey, Board, GameRules
from node.game.state import GameState
from tests.node.game.tables import GameHarness, seed_for

CHOICES = {
    "craps": b"",
    "crapless": encode_choice(CRAPS, CrapsParams(crapless=1)),
    "vig on win": encode_choice(CRAPS, CrapsParams(vig_on_win=1, vig_rounding=VIG_UP)),
    "sic bo": encode_choice(SICBO),
}
WAYS = {2: 1, 3: 2, 4: 3, 5: 4, 6: 5, 8: 5, 9: 4, 10: 3, 11: 2, 12: 1}


def rules_named(name: str) -> GameRules:
    rules = rules_of_table(GameParams(rules=CHOICES[name]))
    assert not isinstance(rules, str), rules
    return rules


def outcome_of(total: int) -> int:
    low = max(total - 6, 1)
    return rules_named("craps").outcome_names.index(f"{low}-{total - low}")


def board_after(rules: GameRules, *totals: int) -> Board:
    board = rules.opening_board()
    for total in totals:
        board, _ = rules.advance(board, outcome_of(total))
    return board


@pytest.mark.parametrize("point", WAYS)
@pytest.mark.parametrize(("stake", "rake_bp"), [(30, 0), (1_999, 0), (19, 500), (1_999, 500)])
def test_line_bets_on_a_point_are_worth_their_chance_of_winning(
    point: int, stake: int, rake_bp: int
) -> None:
    rules = rules_named("craps" if 4 <= point <= 10 else "crapless")
    board, paid = board_after(rules, point), 2 * stake - stake * rake_bp // 10_000
    wins = Fraction(WAYS[point], WAYS[point] + 6)
    for kind, number, expected in (
        (CrapsBet.PASS, 0, floor(wins * paid)),
        (CrapsBet.COME, point, floor(wins * paid)),
        (CrapsBet.DONT_PASS, 0, max(floor((1 - wins) * paid), stake)),
    ):
        assert bet_value(rules, rake_bp, board, bet_key(kind, number), Bet(stake, 0)) == expected


@pytest.mark.parametrize("working", [0, 1, 2])
def test_removable_bet_with_a_house_edge_is_refunded_with_its_vig(working: int) -> None:
    rules = rules_named("craps")
    buy = Bet(100, 0, working, vig=5)
    assert bet_value(rules, 0, board_after(rules, 6), bet_key(CrapsBet.BUY, 4), buy) == 105


def test_side_bet_in_progress_matches_inclusion_exclusion() -> None:
    rules, missing = rules_named("craps"), (2, 5, 6)
    wins = sum(
        (-1) ** size * Fraction(6, 6 + sum(WAYS[number] for number in subset))
        for size in range(4)
        for subset in combinations(missing, size)
    )
    value = bet_value(rules, 0, board_after(rules, 3, 4), bet_key(CrapsBet.SMALL), Bet(1_000, 0))
    assert value == floor(wins * 35_000)


class AllContracts:
    """A game in which no bet can be taken down, so that no refund hides an expected value."""

    def __init__(self, rules: GameRules) -> None:
        self._rules = rules

    def __getattr__(self, name: str) -> object:
        return (lambda *_: True) if name == "is_contract" else getattr(self._rules, name)


@pytest.mark.slow
@pytest.mark.parametrize("name", ["craps", "sic bo"])
def test_every_bet_has_the_expected_value_that_the_odds_table_computes_forward(name: str) -> None:
    rules = rules_named(name)
    contracts: GameRules = AllContracts(rules)  # type: ignore[assignment]  # it delegates
    for entry in rules.bet_catalog():
        bets = tuple(
            (key, Bet(bet.stake * 997, 0, bet.working, rules.vig(key, bet.stake * 997)))
            for key, bet in entry.bets
        )
        if len(bets) == 1:
            ((key, bet),) = bets
            edge = entry_statistics(rules, entry._replace(bets=bets), 250).edge
            expected = floor((1 - edge) * (bet.stake + bet.vig))
            assert bet_value(contracts, 250, entry.board, key, bet) == expected, entry.name


def close_rolls(game: GameHarness, *slots: int) -> None:
    ticks = [(1, Tick(slot)) for slot in slots]
    game.run_block(*ticks, ms=game.state.params.betting_max_ms)


def table_params(**changes: int | bytes) -> GameParams:
    return GameParams(absent_ms=86_400_000, max_sessions=100, **changes)  # type: ignore[arg-type]


def test_each_account_counts_its_own_worst_outcome_of_a_closed_roll() -> None:
    game = GameHarness(3, table_params(), GAMES).open_session(1, 2, game=CRAPS)
    game.bet(1, CrapsBet.PASS, 30)
    game.roll(outcome_of(4))
    assert cash_out(game.state) == CashOut((10_000, 9_990, 10_000), 1_000_010, 0)
    game.bet(2, CrapsBet.FIELD, 100)
    close_rolls(game, 0)
    # A 7 is worst for both players. A 2 is worst for the bank: it pays 200, and Pass is worth 20.
    assert cash_out(game.state) == CashOut((10_000, 9_970, 9_900), 999_810, 320)


def settled(state: GameState, outcomes: list[tuple[int, int]]) -> GameState:
    after = state.fork()
    after.begin_block(state.height + 1, state.time_ms + 1, True)
    for slot, outcome in outcomes:
        after.settle(slot, seed_for(after, slot, outcome))
    return after


def assert_balanced(state: GameState) -> CashOut:
    closing = cash_out(state)
    nets = sum(closing.stacks) - sum(account.bought_in for account in state.accounts)
    assert nets + closing.bank - state.params.bank + closing.on_hold == 0
    assert min(*closing.stacks, closing.bank, closing.on_hold) >= 0
    return closing


@pytest.mark.slow
@settings(max_examples=20, deadline=None)
@given(
    st.sampled_from(list(CHOICES)),
    st.sampled_from([0, 333]),
    st.integers(1, 2),
    st.randoms(use_true_random=True),
)
def test_no_provisional_stack_exceeds_the_settled_one_and_all_chips_are_counted(
    name: str, rake_bp: int, sessions: int, random: Random
) -> None:
    game = GameHarness(4, table_params(rules=CHOICES[name], rake_bp=rake_bp), GAMES)
    rules, slots = rules_named(name), range(sessions)
    for _ in slots:
        game.open_session(1, 2, 3, game=SICBO if name == "sic bo" else CRAPS)
    offers: list[tuple[BetKey, Bet]] = [bet for entry in rules.bet_catalog() for bet in entry.bets]
    outcomes = range(len(rules.outcome_weights))
    for _ in range(4):
        actions: list[tuple[int, Operation]] = []
        for key, bet in random.choices(offers, k=12):
            player, slot = random.randint(1, 3), random.choice(slots)
            actions.append((player, PlaceBet(slot, *key, bet.stake * random.randint(1, 9))))
            actions.append((player, Working(slot, *key, random.randint(0, 2))))
        game.run_block(*actions)
        assert assert_balanced(game.state).on_hold == 0
        close_rolls(game, *slots)
        provisional, closed = assert_balanced(game.state), game.closed
        finals = [
            assert_balanced(settled(game.state, [*zip(closed, rolled, strict=False)]))
            for rolled in ((outcome, random.choice(outcomes)) for outcome in outcomes)
        ]
        assert not any(final.on_hold for final in finals)
        worst = [*map(min, zip(*((*final.stacks, final.bank) for final in finals), strict=True))]
        counted = [*provisional.stacks, provisional.bank]
        assert all(map(int.__le__, counted, worst, strict=False))
        if len(closed) == 1:
            assert counted == worst
        game.run_block(outcomes=[(slot, random.choice(outcomes)) for slot in closed])
