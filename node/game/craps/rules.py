"""Craps as a `GameRules`: what may be bet, what a roll pays, what the bank must hold.

Everything that depends on the parameters alone is worked out when the rules are made; what a bet
does on each of the 21 outcomes is worked out once for each state of the puck that it meets, from
`decide`, and remembered.
"""

from collections.abc import Mapping, Sequence
from fractions import Fraction
from functools import lru_cache
from math import lcm
from operator import attrgetter
from typing import NamedTuple

from node.game.craps import bet_catalog as offers, bet_names as words, bet_parser as calls, dice
from node.game.craps.bets import (
    ALL_KEYS,
    FLAT_OF,
    KIND_NAMES,
    LAID_ODDS,
    LIMIT_CLASSES,
    ODDS_OF,
    CrapsBet,
    LimitClass,
    bet_key,
)
from node.game.craps.board import OLD, OPENING, POINT, ROLLS, advance, project_board, sight
from node.game.craps.params import MULTIPLE_PART, VIG_EXACT, CrapsParams
from node.game.craps.payouts import LAY_ODDS, TRUE_ODDS
from node.game.craps.refusals import CrapsRefusal, describe
from node.game.craps.resolution import (
    LOSE,
    NOTHING,
    RETURN,
    BetFate,
    BetVerdict,
    Throw,
    decide,
    is_callable,
    prizes,
)
from node.game.craps.vig import VIG_KINDS, exact_vig_unit, least_worthwhile, vig_due
from node.game.options import load_options
from node.game.rules import (
    Bet,
    BetKey,
    Bets,
    Board,
    Exposure,
    Odds,
    Offer,
    Refusal,
    Settlement,
    key_of,
)

GAME_NAME = "craps"
THROWER_NEEDS = "a pass or don't pass bet"

_BEFORE = attrgetter("before")
_WIN_AND_STAY = BetFate.WIN_AND_STAY  # a member of an Enum is found slowly
_PASS, _DONT_PASS = bet_key(CrapsBet.PASS), bet_key(CrapsBet.DONT_PASS)

# When a bet may be made.
_ALWAYS, _PUCK_OFF, _PUCK_ON, _NEW_HAND, _AFTER_SEVEN, _NEVER = range(6)
_WINDOWS: Mapping[int, int] = {
    CrapsBet.PASS: _PUCK_OFF,
    CrapsBet.DONT_PASS: _PUCK_OFF,
    CrapsBet.MUGGSY: _PUCK_OFF,
    CrapsBet.COME: _PUCK_ON,
    CrapsBet.DONT_COME: _PUCK_ON,
    CrapsBet.PUT: _PUCK_ON,
    **dict.fromkeys((CrapsBet.FIRE, CrapsBet.RIDE_LINE, CrapsBet.REPLAY), _NEW_HAND),
    **dict.fromkeys(
        (
            CrapsBet.SMALL,
            CrapsBet.TALL,
            CrapsBet.ALL,
            CrapsBet.REPEAT,
            CrapsBet.HOT_ROLLER,
            CrapsBet.DOUBLES,
        ),
        _AFTER_SEVEN,
    ),
}

# A bet that must ride does so from when this place of the board is not 0,
_RIDES: Mapping[int, int] = {
    **{kind: ROLLS for kind, window in _WINDOWS.items() if window == _AFTER_SEVEN},
    **dict.fromkeys((CrapsBet.FIRE, CrapsBet.RIDE_LINE, CrapsBet.REPLAY), OLD),
    **dict.fromkeys((CrapsBet.PASS, CrapsBet.MUGGSY), POINT),
}
# or from when it is on a number.
_TRAVELS = frozenset({CrapsBet.COME, CrapsBet.TWICE_HARD, CrapsBet.PUT})


class _Entry(NamedTuple):
    """What `check_bet` needs to know of a bet; `unit` 0 sends it to the rules of odds.

    `least` and `most` are stakes that pay exactly; below `worthwhile` the vig costs too much.
    """

    window: int
    unit: int
    least: int
    most: int
    worthwhile: int = 0


class _OddsLimit(NamedTuple):
    """Odds of at most `flat * times // per`, up to a whole `unit` with `up`, in whole units."""

    times: int
    per: int
    up: int
    unit: int


class _Row(NamedTuple):
    """What every outcome does to a bet in one state of the board."""

    verdicts: tuple[BetVerdict, ...]
    exposure: Exposure


RULES_REMEMBERED = 8
"""Options whose rules are kept with the rows worked out: a process has few tables."""


class CrapsRules:
    """The rules of one table, R1 to R30. A value but for the memory of rows worked out."""

    def __init__(self, params: CrapsParams) -> None:
        """Take parameters without a `problem`."""
        assert (problem := params.problem()) is None, problem
        self.params = params
        self.name = GAME_NAME
        self.options = params
        self.allows_unsound = bool(params.allow_unsound)
        self.thrower_needs = THROWER_NEEDS
        self.outcome_names = dice.NAMES
        self.outcome_weights = dice.WEIGHTS
        self.kind_names = KIND_NAMES
        self._entries = {key: _entry(params, key) for key in ALL_KEYS if params.takes(key)}
        self._flats = {
            key: bet_key(FLAT_OF[kind], key.number)
            for key, kind in ALL_KEYS.items()
            if kind in FLAT_OF
        }
        self._odds_limits = {
            (kind.value, number): _odds_limit(params, kind, number)
            for kind in FLAT_OF
            for number in params.points
        }
        self._sights = {key: caps for key in ALL_KEYS if any((caps := sight(key))[POINT + 1 :])}
        self._line_least = params.line.least
        self.history_dependent_bets = self._sights.keys()
        self._prizes = {key: _greatest_prize(params, key) for key in ALL_KEYS}
        self._rows: dict[tuple[Board | int, BetKey, int], _Row] = {}
        # By puck and outcome, what becomes of bets that look at the puck alone and are not called.
        self._usual: Mapping[int, Sequence[dict[BetKey, BetVerdict]]] = {
            point: [{} for _ in dice.PAIRS] for point in (0, *params.points)
        }

    @property
    def bet_words(self) -> Sequence[tuple[str, str]]:
        """What a player may type to bet, with what each bet pays."""
        return words.bet_words(self.params)

    def opening_board(self) -> Board:
        """Return the board before the first roll: puck off, a new hand."""
        return OPENING

    def board_texts(self, board: Board) -> tuple[str, ...]:
        """Return the puck, and the points with the one under it in brackets."""
        return words.puck_texts(self.params, board[POINT])

    def glance(self, board: Board) -> int:
        """Return the number under the puck: most bets look at nothing else."""
        return board[POINT]

    def outcome(self, seed: bytes) -> tuple[int, tuple[int, ...]]:
        """Return (outcome index, the two dice in order) of a 32-byte seed."""
        first, second = dice.throw(seed)
        return dice.outcome_of(first, second), (first, second)

    def check_bet(self, board: Board, bets: Bets, key: BetKey, amount: int) -> Refusal | None:
        """Say why `amount` more may not be put on `key`, or None (R7, R10 to R18, R28)."""
        entry = self._entries.get(key)
        if entry is None:
            known = key in ALL_KEYS
            return Refusal(
                CrapsRefusal.NOT_TAKEN if known else CrapsRefusal.NO_SUCH_BET, tuple(key)
            )
        if amount <= 0:
            return Refusal(CrapsRefusal.NOT_POSITIVE, (*key, amount))
        if entry.window and (closed := self._check_window(board, key, entry.window)):
            return closed
        bet = bets.get(key)
        total = amount if bet is None else bet.stake + amount
        if not entry.unit:
            return self._check_odds(board, bets, key, total)
        return _check_stake(entry, key, total)

    def _check_window(self, board: Board, key: BetKey, window: int) -> Refusal | None:
        point = board[POINT]
        if window == _PUCK_OFF:
            return Refusal(CrapsRefusal.NEEDS_PUCK_OFF, (*key, point)) if point else None
        if window == _PUCK_ON:
            return None if point else Refusal(CrapsRefusal.NEEDS_PUCK_ON, tuple(key))
        if window == _NEVER:
            return Refusal(CrapsRefusal.MOVES_BY_ITSELF, tuple(key))
        if board[OLD] and (window == _NEW_HAND or self.params.new_shooter_only):
            return Refusal(CrapsRefusal.NEEDS_NEW_HAND, tuple(key))
        if board[ROLLS] and window == _AFTER_SEVEN:
            return Refusal(CrapsRefusal.NEEDS_SEVEN, tuple(key))
        return None

    def _check_odds(self, board: Board, bets: Bets, key: BetKey, total: int) -> Refusal | None:
        """Check odds of `total` chips: on a number, within their flat bet, exact (R17, R18)."""
        kind, number = key
        number = number or board[POINT]
        flat = bets.get(self._flats[key])
        if flat is None or not number:
            return Refusal(CrapsRefusal.NO_FLAT_BET, tuple(key))
        most = self._odds_most(kind, number, flat.stake)
        if total > most:
            return Refusal(CrapsRefusal.OVER_ODDS_LIMIT, (*key, total, most))
        unit = self._odds_limits[kind, number].unit
        return _inexact(key, total, unit) if total % unit else None

    def most_odds(self, board: Board, bets: Bets, key: BetKey) -> int:
        """Return the most odds that the flat bet before `key` carries now, 0 without one (R18)."""
        flat, number = bets.get(self._flats[key]), key.number or board[POINT]
        return self._odds_most(key.kind, number, flat.stake) if flat and number else 0

    def _odds_most(self, kind: int, number: int, flat: int) -> int:
        """Return the most odds behind a flat stake; laid odds are bounded by what they win."""
        times, per, up, unit = self._odds_limits[kind, number]
        return (flat * times // per + up) // unit * unit

    def check_reduce(self, board: Board, bets: Bets, key: BetKey, amount: int) -> Refusal | None:
        """Say why `amount` may not come down from `key`, or None (R11 to R13, R23)."""
        bet = bets.get(key)
        if bet is None:
            return Refusal(CrapsRefusal.NO_BET, tuple(key)) if key in ALL_KEYS else _unknown(key)
        if amount <= 0:
            return Refusal(CrapsRefusal.NOT_POSITIVE, (*key, amount))
        if amount > bet.stake:
            return Refusal(CrapsRefusal.MORE_THAN_UP, (*key, amount, bet.stake))
        if self.is_contract(board, key):
            return Refusal(CrapsRefusal.CONTRACT, tuple(key))
        rest = bet.stake - amount
        if rest == 0:
            return None
        entry = self._entries[key]
        if entry.unit:
            refusal = _check_stake(entry, key, rest)
        else:
            refusal = self._check_odds(board, bets, key, rest)
        if refusal is not None:
            return refusal
        for other in self.dependents(bets, key):
            number = key.number or board[POINT]
            if bets[other].stake > self._odds_most(other.kind, number, rest):
                return Refusal(CrapsRefusal.ODDS_TOO_MUCH, (*key, rest, bets[other].stake))
        return None

    def check_working(self, board: Board, bets: Bets, key: BetKey, working: int) -> Refusal | None:
        """Say why the bet may not be called on (1), off (2) or as the rules say (0), or None."""
        del board  # a bet may be called at any time before the dice are out (R17, R21)
        if key not in bets:
            return Refusal(CrapsRefusal.NO_BET, tuple(key)) if key in ALL_KEYS else _unknown(key)
        if not is_callable(self.params, key.kind):
            return Refusal(CrapsRefusal.NOT_CALLABLE, tuple(key))
        return None if working in {0, 1, 2} else Refusal(CrapsRefusal.NO_SUCH_CALL, (working,))

    def vig(self, key: BetKey, stake: int) -> int:
        """Return the vig that lies on the layout beside a bet of this stake (R22)."""
        if key.kind not in VIG_KINDS or self.params.vig_on_win:
            return 0
        return vig_due(self.params, key, stake)

    def dependents(self, bets: Bets, key: BetKey) -> tuple[BetKey, ...]:
        """Return the odds that come down with their flat bet (R20)."""
        kind = ODDS_OF.get(key.kind)
        if kind is None:
            return ()
        odds = bet_key(kind, key.number)
        return (odds,) if odds in bets else ()

    def may_throw(self, board: Board, bets: Bets) -> bool:
        """Say whether a seat may throw: with a line bet on a come-out, always after (R2, R5)."""
        if board[POINT]:
            return True
        least = self._line_least
        bet = bets.get(_PASS)
        if bet is not None and bet.stake >= least:
            return True
        bet = bets.get(_DONT_PASS)
        return bet is not None and bet.stake >= least

    def may_pass_dice(self, board: Board) -> bool:
        """Say whether the shooter may pass the dice: on a come-out (R5)."""
        return not board[POINT]

    def is_contract(self, board: Board, key: BetKey) -> bool:
        """Say whether the bet must ride to its decision (R11, R13, R28, R30).

        A feature bet may be taken back for as long as it could still be made.
        """
        kind, number = key
        return board[_RIDES[kind]] != 0 if kind in _RIDES else number != 0 and kind in _TRAVELS

    def exposure(self, board: Board, key: BetKey, working: int) -> Exposure:
        """Return what the bank must hold for each unit of stake on a bet, by outcome (R29)."""
        if key not in self._sights:
            # Nearly always: the first look at what `_row` would find.
            row = self._rows.get((board[POINT], key, working))
            if row is not None:
                return row.exposure
        return self._row(board, key, working).exposure

    def prize(self, key: BetKey, stake: int) -> int:
        """Return the most that a bet of this stake can win, wherever the puck is."""
        win, per = self._prizes[key]
        return -(-stake * win // per)

    def _row(self, board: Board, key: BetKey, working: int) -> _Row:
        caps = self._sights.get(key)
        state = board[POINT] if caps is None else project_board(board, caps)
        row = self._rows.get((state, key, working))
        if row is None:
            row = self._rows[state, key, working] = self._work_out(board, key, working)
        return row

    def _work_out(self, board: Board, key: BetKey, working: int) -> _Row:
        verdicts = tuple(
            decide(
                self.params,
                key,
                working,
                Throw(board, advance(board, outcome, self.params.points)[0], low, high),
            )
            for outcome, (low, high) in enumerate(dice.PAIRS)
        )
        pays = [odds for _, odds in prizes(self.params, key, board[POINT])]
        unit = lcm(*(odds.per for odds in pays))
        full = max(odds.profit(unit) for odds in pays)
        per_unit = []
        for verdict in verdicts:
            match verdict.effect:
                case BetFate.NOTHING | BetFate.MOVE:
                    per_unit.append(full)
                case BetFate.LOSE:
                    per_unit.append(-unit)
                case BetFate.WIN | BetFate.WIN_AND_STAY:
                    per_unit.append(verdict.odds.profit(unit))
                case BetFate.RETURN:
                    per_unit.append(0)
        return _Row(verdicts, Exposure(unit, tuple(per_unit)))

    def settle(self, board: Board, bets: Bets, outcome: int) -> tuple[Settlement, ...]:
        """Return what the outcome does to the bets of one seat, in key order (R8).

        A bet that moves comes last: the bet whose place it takes is decided by the same roll.
        """
        rows: list[Settlement] = []
        moved: list[Settlement] = []
        usual = self._usual[board[POINT]][outcome]
        for key, bet in bets.items():
            verdict = None if bet.working else usual.get(key)
            if verdict is None:
                verdict = self._row(board, key, bet.working).verdicts[outcome]
                if not bet.working and key not in self._sights:
                    usual[key] = verdict
            if verdict is NOTHING:
                continue
            stake, vig = bet.stake, bet.vig
            if verdict is LOSE:
                rows.append(Settlement(key, stake, 0, vig, 0, key, 0, 0))
            elif verdict is RETURN:
                rows.append(Settlement(key, 0, 0, 0, stake + vig, key, 0, 0))
            elif verdict.number:
                to = key_of(key.kind, verdict.number)
                moved.append(Settlement(key, 0, 0, 0, 0, to, stake, vig))
            else:
                rows.append(self._won(key, bet, verdict))
        if len(rows) > 1:
            rows.sort(key=_BEFORE)
        if moved:
            rows += sorted(moved, key=_BEFORE)
        return tuple(rows)

    def _won(self, key: BetKey, bet: Bet, verdict: BetVerdict) -> Settlement:
        """Return a win: the vig is taken now, from the layout or from the win (R22)."""
        stake, vig = bet.stake, bet.vig
        profit, stays = verdict.odds.profit(stake), verdict.effect is _WIN_AND_STAY
        if key.kind not in VIG_KINDS:
            if stays:
                return Settlement(key, 0, profit, 0, profit, key, stake, 0)
            return Settlement(key, 0, profit, 0, stake + profit, key, 0, 0)
        taken = vig_due(self.params, key, stake) if self.params.vig_on_win else vig
        # A bet that stays up has its next vig taken from the win as well.
        left, left_vig = (stake, vig) if stays else (0, 0)
        returned = stake + vig + profit - taken - left - left_vig
        assert returned >= 0, f"{key} wins {profit} with a vig of {taken}"
        return Settlement(key, 0, profit, taken, returned, key, left, left_vig)

    def advance(self, board: Board, outcome: int) -> tuple[Board, bool]:
        """Return the board after the outcome, and whether the hand ended (R3, R4)."""
        return advance(board, outcome, self.params.points)

    def describe(self, refusal: Refusal) -> str:
        """Return the sentence of one of the game's own refusals."""
        return describe(refusal)

    def bet_name(self, key: BetKey) -> str:
        """Return what a player types to make this bet, without the amount."""
        return words.bet_name(key)

    def parse_bet(
        self, typed: Sequence[str], board: Board, bets: Bets
    ) -> Sequence[tuple[BetKey, int]] | str:
        """Return the bets that typed words ask for, or the sentence why they mean none."""
        return calls.parse_bet(self, typed, board, bets)

    def own_bets(self, typed: Sequence[str], bets: Bets) -> Sequence[BetKey]:
        """Return which of these bets typed words speak of; none if they speak of no such bet."""
        return calls.own_bets(typed, bets)

    def offers(self) -> Sequence[Offer]:
        """Return every bet that this table takes, for its table of odds."""
        return tuple(offers.offers(self))

    def seen(self, board: Board, keys: Sequence[BetKey]) -> Board:
        """Return one board for all that treat these bets alike, now and after any roll."""
        return offers.seen(board, keys)


def load_rules(params: bytes) -> CrapsRules | str:
    """Return the rules of encoded `CrapsParams` (none: the usual ones), or what is wrong with them.

    Whether the pays are sound is for `node.game.odds.problem`: it has to count.
    """
    options = load_options(CrapsParams, GAME_NAME, params)
    if isinstance(options, str):
        return options
    return options.problem() or rules_under(options)


@lru_cache(maxsize=RULES_REMEMBERED)
def rules_under(options: CrapsParams) -> CrapsRules:
    """Return the rules under these options, made once for all states and nodes of a process."""
    return CrapsRules(options)


def _entry(params: CrapsParams, key: BetKey) -> _Entry:
    kind = CrapsBet(key.kind)
    if kind in FLAT_OF:
        return _Entry(_ALWAYS, 0, 1, 0)
    moves_only = key.number and kind in {CrapsBet.COME, CrapsBet.DONT_COME, CrapsBet.TWICE_HARD}
    pays = [odds for _, odds in prizes(params, key, 0)]
    unit = lcm(*(odds.per for odds in pays))
    limits = params.limits(LIMIT_CLASSES[kind])
    most, worthwhile = limits.most, 0
    if LIMIT_CLASSES[kind] == LimitClass.FEATURE:
        most = min([most, *(params.prize_most * odds.per // odds.win for odds in pays if odds.win)])
    if kind in VIG_KINDS:
        if params.vig_rounding == VIG_EXACT:
            unit = exact_vig_unit(key, unit)
        worthwhile = least_worthwhile(params, key, unit)
    window = _NEVER if moves_only else _WINDOWS.get(kind, _ALWAYS)
    return _Entry(window, unit, -(-limits.least // unit) * unit, most // unit * unit, worthwhile)


def _check_stake(entry: _Entry, key: BetKey, total: int) -> Refusal | None:
    """Check a whole stake, put up or left: in the limits, worth its vig, exact (R10, R22, R23)."""
    _, unit, least, most, worthwhile = entry
    if total < least:
        return Refusal(CrapsRefusal.UNDER_LIMIT, (*key, total, least))
    if total > most:
        return Refusal(CrapsRefusal.OVER_LIMIT, (*key, total, most))
    if total < worthwhile:
        return Refusal(CrapsRefusal.VIG_TOO_MUCH, (*key, total, worthwhile))
    return _inexact(key, total, unit) if total % unit else None


def _greatest_prize(params: CrapsParams, key: BetKey) -> Odds:
    """Return the best odds that a bet may ever have; odds on the line ask for the puck."""
    pucks = params.points if key.kind in FLAT_OF else (0, *params.points)
    pays = [odds for point in pucks for _, odds in prizes(params, key, point)]
    return max(pays, key=lambda odds: Fraction(odds.win, odds.per))


def _odds_limit(params: CrapsParams, kind: CrapsBet, number: int) -> _OddsLimit:
    times, per, pays = params.odds_multiple(number), MULTIPLE_PART, TRUE_ODDS[number]
    if kind in LAID_ODDS:
        pays = LAY_ODDS[number]
        times, per = times * pays.per, per * pays.win
    return _OddsLimit(times, per, (pays.per - 1) * params.odds_round_up, pays.per)


def _unknown(key: BetKey) -> Refusal:
    return Refusal(CrapsRefusal.NO_SUCH_BET, tuple(key))


def _inexact(key: BetKey, total: int, unit: int) -> Refusal:
    below = total // unit * unit
    return Refusal(CrapsRefusal.NOT_EXACT, (*key, total, below, below + unit))
