"""Turn a game state into closing stacks, as if the game stopped there (PROTOCOL 16.1).

A bet that cannot be taken down (a contract bet) is worth its expected value, rounded down. Any
other bet is worth its expected value or its refund, whichever is greater. A player therefore gains
nothing by stopping the game, because they could get as much by playing on or taking the bet down.

A roll whose betting has closed is never voided. Until its dice are known, each player and the bank
are credited with what they would have if the dice fell worst for them. The remaining chips are "on
hold" and belong to nobody. A validator therefore gains nothing by withholding the dice.

Expected values are exact. A bet's probabilities are solved once, independently of its stake, for
every game state (such as the point) that can occur while the bet is up. Valuing the first All, Fire
or Replay bet under a set of rules takes some tenths of a second. Later bets take microseconds.
Several threads may use the caches.
"""

from collections.abc import Mapping, Sequence
from fractions import Fraction
from functools import lru_cache
from math import floor
from typing import NamedTuple, TypeAlias

import msgspec

from node.game.odds import components_of, eliminate
from node.game.rules import Bet, BetKey, Bets, Board, GameRules, Settlement
from node.game.session import GameSession, Phase
from node.game.settlement import apply_settlement, rake_of
from node.game.shared_state import SharedState

RULES_CACHE_SIZE = 8
"""The most sets of house rules whose solvers are cached."""
VALUES_CACHED_MAX = 1 << 14
"""The most entries in the cache of bets' expected values. A full cache takes a few MiB."""
REFERENCE_UNITS = 10_000
"""The size of a trial stake, in multiples of the bet's unit.

A bet with this stake is settled against each roll, to find the rolls that give the same settlement.
A bet's unit is the smallest stake that pays in whole chips. The trial stake is large, so that it
exceeds any minimum vig (commission).
"""


class CashOut(msgspec.Struct, frozen=True):
    """How a table's chips are divided if its game stops. The fields add up to the chips minted.

    Attributes:
        stacks: Each player's chips, including the value of their open bets.
        bank: The closing balance of the bank.
        on_hold: The chips whose owner depends on a roll whose betting has closed, but whose dice
            are not known yet.
    """

    stacks: tuple[int, ...]
    bank: int
    on_hold: int


def cash_out(game: SharedState) -> CashOut:
    """Return each player's chips as if the game stopped now, with open bets valued in chips.

    `game` must be a state between two blocks, and is not modified.
    """
    stacks, bank = [account.chips for account in game.accounts], game.bank
    # Sessions roll independently, so an account's worst case is the sum of its worst cases.
    for session in (session for session in game.sessions if session and session.layout):
        cases = _outcomes(session, game.params.rake_bp)
        bank += session.layout - max(sum(case.values()) for case in cases)
        for player in cases[0]:
            stacks[player] += min(case[player] for case in cases)
    return CashOut(tuple(stacks), bank, game.minted - sum(stacks) - bank)


def _outcomes(session: GameSession, rake_bp: int) -> list[dict[int, int]]:
    """Return the cash-out value of each player's bets for each outcome of the pending roll.

    If betting has not closed for a roll, return one entry with their current value.
    """
    rules, board = session.rules, session.board
    seats = {seat.player: seat.bets for seat in session.seats if seat is not None and seat.bets}
    if session.phase != Phase.CLOSED:
        return [{player: _value(rules, rake_bp, board, bets) for player, bets in seats.items()}]
    return [
        {player: value_after(rules, rake_bp, board, seats[player], outcome) for player in seats}
        for outcome in range(len(rules.outcome_weights))
    ]


def value_after(rules: GameRules, rake_bp: int, board: Board, bets: Bets, outcome: int) -> int:
    """Return the chips that an outcome pays to a seat, plus the value of the remaining bets."""
    paid, remaining = settle_seat(rules, rake_bp, board, bets, outcome)
    return paid + _value(rules, rake_bp, rules.advance(board, outcome)[0], remaining)


def settle_seat(
    rules: GameRules, rake_bp: int, board: Board, bets: Bets, outcome: int
) -> tuple[int, Bets]:
    """Return the chips that an outcome pays to a seat after the rake, and the remaining bets."""
    remaining, paid = dict(bets), 0
    for row in rules.settle(board, bets, outcome):
        apply_settlement(remaining, row, 0)
        paid += row.returned - rake_of(row, rake_bp)
    return paid, remaining


def _value(rules: GameRules, rake_bp: int, board: Board, bets: Bets) -> int:
    return sum(bet_value(rules, rake_bp, board, key, bet) for key, bet in bets.items())


def bet_value(rules: GameRules, rake_bp: int, board: Board, key: BetKey, bet: Bet) -> int:
    """Return the whole chips for which one bet is cashed out, after vig and rake."""
    state = _BetState(rules.visible_board(board, (key,)), key, bet.working)
    expected = _expected_chips(rules, rake_bp, state, bet.stake, bet.vig)
    return expected if rules.is_contract(board, key) else max(expected, bet.chips)


class _BetState(NamedTuple):
    """An undecided bet, reduced to what its odds depend on.

    It has no stake, and `board` has only the part of the game's state that affects this bet.
    """

    board: Board
    key: BetKey
    working: int


_Decision: TypeAlias = tuple[_BetState, int]
"""One way in which a bet is decided, as (the bet's state before the roll, the roll's outcome).

If several such pairs lead to the same settlement, the first one found represents all of them.
"""


@lru_cache(VALUES_CACHED_MAX)
def _expected_chips(rules: GameRules, rake_bp: int, state: _BetState, stake: int, vig: int) -> int:
    """Return the expected number of chips that the player gets back from a bet, rounded down.

    Chips that stay on the layout after the roll that decides the bet count as returned. A bet that
    no roll can decide, such as a place bet that is called off, is returned in full.
    """
    gain = Fraction(0)
    for (last, outcome), probability in _solver(rules).decisions(state).items():
        (row,) = rules.settle(last.board, {last.key: Bet(stake, 0, last.working, vig)}, outcome)
        returned = row.returned - rake_of(row, rake_bp) + row.left + row.left_vig
        gain += probability * (returned - stake - vig)
    return stake + vig + floor(gain)


class _DecisionSolver:
    """Computes and caches the probability of each way in which a bet can be decided.

    The cache is bounded, because the rules reduce the board to finitely many states.
    """

    def __init__(self, rules: GameRules) -> None:
        self._rules = rules
        self._solved: dict[_BetState, dict[_Decision, Fraction]] = {}
        self._decision_of: dict[Settlement, _Decision] = {}

    def decisions(self, start: _BetState) -> Mapping[_Decision, Fraction]:
        """Return the probability of each way in which a bet in state `start` can be decided.

        The probabilities add up to 1, unless no roll can ever decide the bet.
        """
        moves: dict[_BetState, dict[_BetState, int]] = {}
        decided: dict[_BetState, dict[_Decision, int]] = {}
        frontier = [start]
        while frontier:
            state = frontier.pop()
            if state in self._solved:
                moves[state] = {}
            elif state not in moves:
                moves[state], decided[state] = self._next_roll(state)
                frontier += moves[state]
        for component in components_of(moves):
            if component[0] in decided:
                self._solve(component, moves, decided)
        return self._solved[start]

    def _next_roll(self, state: _BetState) -> tuple[dict[_BetState, int], dict[_Decision, int]]:
        """Return two dicts of what the next roll can do to a bet that is in `state`.

        The keys of the first are the states in which the bet is still undecided. The keys of the
        second are the ways in which it is decided. Each value is the number of dice combinations
        that lead to its key.
        """
        rules, (board, key, working) = self._rules, state
        stake = REFERENCE_UNITS * rules.exposure(board, key, working).unit
        bets = {key: Bet(stake, 0, working, rules.vig(key, stake))}
        moves: dict[_BetState, int] = {}
        decided: dict[_Decision, int] = {}
        for outcome, weight in enumerate(rules.outcome_weights):
            row = next(iter(rules.settle(board, bets, outcome)), None)
            if row is not None and (row.profit or row.left != stake):
                decision = self._decision_of.setdefault(row, (state, outcome))
                decided[decision] = decided.get(decision, 0) + weight
                continue
            moved = key if row is None else row.key
            visible = rules.visible_board(rules.advance(board, outcome)[0], (moved,))
            after = _BetState(visible, moved, working if moved == key else 0)
            moves[after] = moves.get(after, 0) + weight
        return moves, decided

    def _solve(
        self,
        component: Sequence[_BetState],
        moves: Mapping[_BetState, Mapping[_BetState, int]],
        decided: Mapping[_BetState, Mapping[_Decision, int]],
    ) -> None:
        """Compute, for each bet state in `component`, the probability of each way the bet can end.

        `component` is a strongly connected component of the graph `moves`, in which rolls lead from
        state to state. All other states that it leads to must already be in `_solved`.
        """
        exits: list[dict[_Decision, Fraction]] = []
        for state in component:
            weights = {decision: Fraction(weight) for decision, weight in decided[state].items()}
            for after, weight in moves[state].items():
                # Another thread may have solved this component in the meantime.
                solved = {} if after in component else self._solved[after]
                for decision, probability in solved.items():
                    weights[decision] = weights.get(decision, 0) + weight * probability
            exits.append(weights)
        decisions = list({decision: None for weights in exits for decision in weights})
        total = sum(self._rules.outcome_weights)
        rows = [
            [Fraction(total * (state == to) - moves[state].get(to, 0)) for to in component]
            + [weights.get(decision, Fraction(0)) for decision in decisions]
            for state, weights in zip(component, exits, strict=True)
        ]
        if decisions:
            eliminate(rows)
        for state, row in zip(component, rows, strict=True):
            self._solved[state] = dict(zip(decisions, row[len(component) :], strict=True))


@lru_cache(RULES_CACHE_SIZE)
def _solver(rules: GameRules) -> _DecisionSolver:
    return _DecisionSolver(rules)
