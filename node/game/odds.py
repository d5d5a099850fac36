"""Compute the exact odds and house edge of a game's bets, as fractions.

The analyzer builds an absorbing Markov chain from the rules themselves. It places bets with
`check_bet`, rolls with `settle` and `advance`, and continues until every bet is decided. The
outcome weights are its only probability input.

A state contains only the part of the board that its bets depend on, so the chain is finite.
Expected visit counts are solved for one strongly connected component at a time, in topological
order.
"""

from collections.abc import Callable, Generator, Hashable, Iterator, Mapping, Sequence
from fractions import Fraction
from math import isqrt
from typing import NamedTuple, TypeAlias

import msgspec

from node.game.params import BASIS
from node.game.parsing import tokenize
from node.game.rules import Bet, BetKey, Board, CatalogEntry, GameRules, Refusal
from node.game.settlement import rake_of
from node.texts import as_clause

EDGE_MAX = Fraction(1, 4)
"""The highest house edge that a new table may have on any bet."""
STATES_MAX = 100_000
"""The most states of a Markov chain that is analyzed. Larger chains take minutes to solve.

The largest single bet has about 1,500 states.
"""
DECIMALS = 6
CHIPS_WITH_RAKE = 100
"""The smallest total stake for which odds are computed if the bank takes a rake from wins.

The rake is rounded down, so with a small stake it would be 0 and not show in the odds.
"""
AMOUNTS_TRIED = 12
"""A refused bet is checked again with every stake below this number, to find out why it failed.

If the rules accept one of these stakes, only the bet's amount was wrong. The smallest valid stake
of every odds bet is below this number.
"""

Wager: TypeAlias = tuple[BetKey, int]
"""A bet and its stake in chips."""
type Steps[Result] = Generator[None, None, Result]
"""A computation that yields after each short piece of work, and then returns its result."""


class BetStatistics(msgspec.Struct, frozen=True, kw_only=True):
    """Exact statistics of one bet or a group of bets, played until all are decided.

    Attributes:
        win: The probability that the net result is positive.
        lose: The probability that it is negative.
        push: The probability that it is zero.
        edge: The expected loss per chip wagered, including vig and rake.
        rolls: The expected number of rolls with chips on the layout.
        variance: The variance of the net result per chip wagered.
    """

    win: Fraction
    lose: Fraction
    push: Fraction
    edge: Fraction
    rolls: Fraction
    variance: Fraction


class OddsRow(msgspec.Struct, frozen=True, kw_only=True):
    """One row of the odds table, with each statistic as a fraction in lowest terms.

    `standard_deviation` is a decimal. The figures are for a stake of `chips`, which matters because
    vig and rake are rounded to whole chips.
    """

    bet: str
    chips: int
    pays: str
    rule: str
    win: str
    lose: str
    push: str
    house_edge: str
    expected_rolls: str
    variance: str
    standard_deviation: str


class _State(NamedTuple):
    """A Markov chain state between two rolls. `net` and `wagered` are running chip totals."""

    board: Board
    layout: tuple[tuple[BetKey, Bet], ...]
    pending: tuple[Wager, ...]
    net: int
    wagered: int


_Transitions: TypeAlias = Mapping[_State, Mapping[_State, int]]
"""Each state's successors with their weights. A final state has no successors."""


def wager_statistics(
    rules: GameRules, wagers: Sequence[Wager], rake_bp: int = 0
) -> BetStatistics | str:
    """Return the combined statistics of the wagers, or an error message.

    The statistics cover every possible sequence of rolls. In each sequence, a wager is made once,
    as soon as the rules accept it. The remaining wagers are skipped once no bet is up and no
    further rolls could make the rules accept any of them. A bet that would stay up after a win is
    treated as decided and taken down.

    It is an error if the rules accept a wager in no sequence, or refuse it only because of its
    amount.

    Args:
        rules: The game's rules.
        wagers: The bets to make, with their stakes.
        rake_bp: The table's rake, in basis points.
    """
    chain = _ChainBuilder(rules, rake_bp)
    transitions = _finish(chain.explore(_State(rules.opening_board(), (), tuple(wagers), 0, 0)))
    if transitions is None:
        return f"these bets have over {STATES_MAX} states together: analyze fewer at once"
    if never_placed := [key for key, _ in wagers if key not in chain.placed]:
        return chain.never_placed_reason(never_placed[0])
    return chain.amount_error or _finish(_chain_statistics(transitions, chain.total_weight))


def analyze(rules: GameRules, rake_bp: int = 0) -> tuple[OddsRow, ...]:
    """Return an odds table row for every bet that these rules offer."""
    entries = rules.bet_catalog()
    if rake_bp:
        entries = [
            _scale_stakes(rules, entry, -(-CHIPS_WITH_RAKE // _total_stake(entry)))
            for entry in entries
        ]
    return tuple(
        _odds_row(entry, _total_stake(entry), entry_statistics(rules, entry, rake_bp))
        for entry in entries
    )


def _total_stake(entry: CatalogEntry) -> int:
    return sum(bet.stake for _, bet in entry.bets)


def _scale_stakes(rules: GameRules, entry: CatalogEntry, factor: int) -> CatalogEntry:
    """Return a copy of the catalog entry with its stakes multiplied by `factor`."""
    scaled = ((key, bet.stake * factor, bet.working) for key, bet in entry.bets)
    bets = ((key, Bet(stake, 0, working, rules.vig(key, stake))) for key, stake, working in scaled)
    return entry._replace(bets=tuple(bets))


def analyze_wagers(
    rules: GameRules, texts: Sequence[str], rake_bp: int = 0
) -> tuple[OddsRow, ...] | str:
    """Return the odds row for `BET:CHIPS` strings played together, or an error message."""
    wagers = parse_wagers(rules, texts)
    if isinstance(wagers, str):
        return wagers
    statistics = wager_statistics(rules, wagers, rake_bp)
    if isinstance(statistics, str):
        return statistics
    name = " + ".join(texts)
    entry = CatalogEntry(name, "combined", "each bet is played until it is decided", (), ())
    return (_odds_row(entry, sum(chips for _, chips in wagers), statistics),)


def parse_wagers(rules: GameRules, texts: Sequence[str]) -> tuple[Wager, ...] | str:
    """Parse strings such as `big:10` or `total 9:12` into wagers, or return an error message."""
    wagers: dict[BetKey, int] = {}
    for _ in range(2):  # Parse twice, because odds may be listed before their flat bet.
        bets = {key: Bet(stake, 0) for key, stake in wagers.items()}
        wagers = {}
        for text in texts:
            name, colon, chips = text.rpartition(":")
            if not colon:
                return f"{text!r} is not in the form BET:CHIPS"
            parsed = rules.parse_bet([*tokenize(name), chips], rules.opening_board(), bets)
            if isinstance(parsed, str):
                return parsed
            for key, stake in parsed:
                wagers[key] = wagers.get(key, 0) + stake
                bets[key] = Bet(wagers[key], 0)
    return tuple(wagers.items())


def validate_house_edge(rules: GameRules, rake_bp: int = 0) -> str | None:
    """Return an error message if any bet's house edge is outside 0% to 25%, or None.

    The lower bound is checked without the rake, because small wins pay none. The upper bound is
    checked with the full rake. The check takes seconds, and is skipped if `rules.allows_unsound` is
    set.
    """
    if rules.allows_unsound:
        return None
    for entry in rules.bet_catalog():
        edge, with_rake = entry_statistics(rules, entry).edge, ""
        if edge >= 0 and rake_bp:
            edge = entry_statistics(rules, _scale_stakes(rules, entry, BASIS), rake_bp).edge
            with_rake = ", rake included"
        if not 0 <= edge <= EDGE_MAX:
            return (
                f"{entry.name} at {entry.pays} has a house edge of {_decimal(edge * 100, 2)} %"
                f"{with_rake}, outside 0 to 25 %; set allow_unsound=1 to allow it"
            )
    return None


def entry_statistics(rules: GameRules, entry: CatalogEntry, rake_bp: int = 0) -> BetStatistics:
    """Return the statistics of one entry in a game's odds table.

    The entry's bets are made on `entry.board`, and are evaluated together until all are decided.
    """
    return _finish(entry_statistics_in_steps(rules, entry, rake_bp))


def entry_statistics_in_steps(
    rules: GameRules, entry: CatalogEntry, rake_bp: int = 0
) -> Steps[BetStatistics]:
    """Compute `entry_statistics` in steps. A bet that lasts a whole hand can take seconds."""
    paid = sum(bet.chips for _, bet in entry.bets)
    chain = _ChainBuilder(rules, rake_bp)
    transitions = yield from chain.explore(_State(entry.board, entry.bets, (), -paid, paid))
    assert transitions is not None, f"{entry.name} alone has over {STATES_MAX} states"
    return (yield from _chain_statistics(transitions, chain.total_weight))


def _finish[Result](steps: Steps[Result]) -> Result:
    try:
        while True:
            next(steps)
    except StopIteration as end:
        result: Result = end.value
        return result


def _odds_row(entry: CatalogEntry, chips: int, statistics: BetStatistics) -> OddsRow:
    return OddsRow(
        bet=entry.name,
        chips=chips,
        pays=entry.pays,
        rule=entry.rule,
        win=str(statistics.win),
        lose=str(statistics.lose),
        push=str(statistics.push),
        house_edge=str(statistics.edge),
        expected_rolls=str(statistics.rolls),
        variance=str(statistics.variance),
        standard_deviation=_decimal_root(statistics.variance),
    )


def _decimal(value: Fraction, places: int) -> str:
    """Format a fraction as a decimal number, rounded to `places` digits after the point."""
    units = round(value * 10**places)
    integer_part, fraction_digits = divmod(abs(units), 10**places)
    return f"{'-' if units < 0 else ''}{integer_part}.{fraction_digits:0{places}d}"


def _decimal_root(value: Fraction) -> str:
    """Format the square root of a fraction as a decimal, rounded down."""
    return _decimal(Fraction(isqrt(int(value * 10 ** (2 * DECIMALS))), 10**DECIMALS), DECIMALS)


class _ChainBuilder:
    """Builds the Markov chain for one set of wagers, and records why wagers were refused."""

    def __init__(self, rules: GameRules, rake_bp: int) -> None:
        self._rules = rules
        self._rake_bp = rake_bp
        self.total_weight = sum(rules.outcome_weights)
        self.placed: dict[BetKey, None] = {}
        self.amount_error = ""
        """The message for a wager that was refused only because of its amount, or ""."""
        self._refusals: dict[BetKey, dict[int, Refusal]] = {}
        self._can_place_cache: dict[tuple[Board, tuple[Wager, ...]], bool] = {}

    def explore(self, start: _State) -> Steps[_Transitions | None]:
        """Return the transitions reachable from `start`, or None if over `STATES_MAX` states."""
        transitions: dict[_State, dict[_State, int]] = {}
        frontier = [self._place_pending(start)]
        while frontier:
            state = frontier.pop()
            if state in transitions:
                continue
            if len(transitions) == STATES_MAX:
                return None
            successors: dict[_State, int] = {}
            transitions[state] = successors
            if not state.layout and not state.pending:
                continue
            for outcome, weight in enumerate(self._rules.outcome_weights):
                after = self._after_roll(state, outcome)
                successors[after] = successors.get(after, 0) + weight
                frontier.append(after)
            yield
        return transitions

    def never_placed_reason(self, key: BetKey) -> str:
        """Return the message that explains why the rules refused a bet in every state of the game.

        If the rules gave different reasons in different states, the second reason found is used.
        The first one may apply only before the game's first roll.
        """
        refusals = list(self._refusals[key].values())
        return as_clause(self._rules.describe(refusals[min(1, len(refusals) - 1)]))

    def _after_roll(self, state: _State, outcome: int) -> _State:
        """Return the state after an outcome, with any newly allowed wagers placed."""
        bets = dict(state.layout)
        net = state.net
        for row in self._rules.settle(state.board, bets, outcome):
            bet = bets.pop(row.before)
            net += row.returned - rake_of(row, self._rake_bp)
            if row.profit:
                net += row.left + row.left_vig
            elif row.left:
                bets[row.key] = Bet(row.left, 0, bet.working, row.left_vig)
        board, _ = self._rules.advance(state.board, outcome)
        return self._place_pending(
            _State(board, tuple(bets.items()), state.pending, net, state.wagered)
        )

    def _place_pending(self, state: _State) -> _State:
        """Return the state after placing every pending wager that the rules now accept."""
        bets = dict(state.layout)
        net, wagered = state.net, state.wagered
        still_pending = []
        for key, stake in state.pending:
            if key not in bets and self._accepts(state.board, bets, key, stake):
                bets[key] = bet = Bet(stake, 0, 0, self._rules.vig(key, stake))
                net -= stake + bet.vig
                wagered += stake + bet.vig
            else:
                still_pending.append((key, stake))
        pending = tuple(still_pending)
        if pending and not bets and not self._can_place_later(state.board, pending):
            pending = ()
        layout = tuple(sorted(bets.items()))
        board = self._rules.visible_board(state.board, [key for key, _ in (*layout, *pending)])
        return _State(board, layout, pending, net, wagered)

    def _accepts(self, board: Board, bets: Mapping[BetKey, Bet], key: BetKey, stake: int) -> bool:
        refusal = self._rules.check_bet(board, bets, key, stake)
        if refusal is None:
            self.placed[key] = None
            return True
        self._refusals.setdefault(key, {}).setdefault(refusal.code, refusal)
        if not self.amount_error and any(
            self._rules.check_bet(board, bets, key, amount) is None
            for amount in range(1, AMOUNTS_TRIED)
        ):
            board_note = "".join(f" ({text})" for text in self._rules.board_labels(board)[:1])
            self.amount_error = as_clause(self._rules.describe(refusal)) + board_note
        return False

    def _can_place_later(self, board: Board, pending: tuple[Wager, ...]) -> bool:
        """Return True if one of the `pending` wagers could be placed now or after further rolls.

        A board is the public game state, such as the point. Each board that can follow `board` is
        tried, assuming that the player has no other bets.
        """
        keys = [key for key, _ in pending]
        start = self._rules.visible_board(board, keys)
        is_possible = self._can_place_cache.get((start, pending))
        if is_possible is None:
            boards, frontier, is_possible = {start: None}, [start], False
            while frontier and not is_possible:
                board = frontier.pop()
                is_possible = any(self._accepts(board, {}, key, stake) for key, stake in pending)
                for outcome in range(len(self._rules.outcome_weights)):
                    after = self._rules.visible_board(self._rules.advance(board, outcome)[0], keys)
                    if after not in boards:
                        boards[after] = None
                        frontier.append(after)
            self._can_place_cache[start, pending] = is_possible
        return is_possible


def _chain_statistics(transitions: _Transitions, total_weight: int) -> Steps[BetStatistics]:
    """Compute the bet statistics from the expected number of visits to each state."""
    visits = yield from _expected_visits(transitions, total_weight)
    rolls = sum((visits[state] for state in transitions if state.layout), Fraction(0))
    final_states = [state for state in transitions if not transitions[state]]
    assert sum(visits[state] for state in final_states) == 1

    def expected(value: Callable[[_State], int]) -> Fraction:
        return sum((value(state) * visits[state] for state in final_states), Fraction(0))

    mean, wagered = expected(lambda state: state.net), expected(lambda state: state.wagered)
    mean_square = expected(lambda state: state.net * state.net)
    return BetStatistics(
        win=expected(lambda state: state.net > 0),
        lose=expected(lambda state: state.net < 0),
        push=expected(lambda state: state.net == 0),
        edge=Fraction(-mean, wagered),
        rolls=rolls,
        variance=Fraction(mean_square - mean * mean, wagered * wagered),
    )


def _expected_visits(transitions: _Transitions, total_weight: int) -> Steps[dict[_State, Fraction]]:
    """Return the expected number of visits to each state, starting in the first state."""
    inflow = dict.fromkeys(transitions, Fraction(0))
    inflow[next(iter(transitions))] = Fraction(1)
    visits: dict[_State, Fraction] = {}
    for component in reversed(components_of(transitions)):
        # The visits to a state are its inflow, plus the moves to it within its component.
        rows = [
            [
                int(source is state) - Fraction(transitions[source].get(state, 0), total_weight)
                for source in component
            ]
            + [inflow[state]]
            for state in component
        ]
        eliminate(rows)
        for state, row in zip(component, rows, strict=True):
            visits[state] = row[-1]
            for after, weight in transitions[state].items():
                if after not in visits:
                    inflow[after] += visits[state] * Fraction(weight, total_weight)
        yield
    return visits


def eliminate(rows: list[list[Fraction]]) -> None:
    """Solve a linear system in place, by Gauss-Jordan elimination without pivoting.

    Each row holds one coefficient per unknown, followed by right-hand sides, which become the
    solutions. The matrix must be the identity minus a substochastic block that play eventually
    leaves, so that no pivot is 0.
    """
    size = len(rows)
    for i in range(size):
        inverse_pivot = Fraction(1, rows[i][i])
        rows[i] = [value * inverse_pivot if value else value for value in rows[i]]
        for j in range(size):
            if j != i and (factor := rows[j][i]):
                rows[j] = [
                    a - factor * b if b else a for a, b in zip(rows[j], rows[i], strict=True)
                ]


def components_of[Vertex: Hashable](
    transitions: Mapping[Vertex, Mapping[Vertex, int]],
) -> list[list[Vertex]]:
    """Return the strongly connected components in reverse topological order (Tarjan)."""
    order: dict[Vertex, int] = {}
    low: dict[Vertex, int] = {}  # Only for the vertices on `path`.
    path: list[Vertex] = []
    components: list[list[Vertex]] = []
    call_stack: list[tuple[Vertex, Iterator[Vertex]]] = []

    def visit(vertex: Vertex) -> None:
        order[vertex] = low[vertex] = len(order)
        path.append(vertex)
        call_stack.append((vertex, iter(transitions[vertex])))

    for root in transitions:
        if root not in order:
            visit(root)
        while call_stack:
            state, successors = call_stack[-1]
            if (unseen := next((s for s in successors if s not in order), None)) is not None:
                visit(unseen)
                continue
            call_stack.pop()
            low[state] = min(low[s] for s in (state, *transitions[state]) if s in low)
            if low[state] == order[state]:
                components.append(path[path.index(state) :])
                for _ in components[-1]:
                    del low[path.pop()]
    return components
