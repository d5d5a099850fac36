"""`GameRules` for craps: validate bets, settle rolls and report the bank's exposure.

A bet's verdicts for the 21 outcomes are computed with `decide` on first use for each board state,
and then cached.
"""

from collections.abc import Mapping, Sequence
from fractions import Fraction
from functools import lru_cache
from math import lcm
from typing import NamedTuple

from msgspec.structs import astuple

from node.game.craps import bet_catalog, bet_names, bet_parser, dice
from node.game.craps.bets import (
    ALL_KEYS,
    FLAT_OF,
    KIND_NAMES,
    KINDS,
    LAID_ODDS,
    ODDS_OF,
    CrapsBet,
    LimitClass,
    bet_key,
    flat_key,
    has_traveled,
)
from node.game.craps.board import (
    HAND_STARTED,
    HIGHEST,
    OPENING,
    POINT,
    ROLLS,
    SIDE_BET_CAPS,
    advance,
    project_board,
)
from node.game.craps.params import MULTIPLE_SCALE, VIG_EXACT, CrapsParams, VersionedParams
from node.game.craps.payouts import LAY_ODDS, TRUE_ODDS
from node.game.craps.refusals import CrapsRefusal, describe
from node.game.craps.resolution import (
    LOSE,
    NOTHING,
    RETURN,
    BetEffect,
    BetVerdict,
    CrapsRoll,
    decide,
    is_callable,
    prizes,
)
from node.game.craps.vig import VIG_KINDS, exact_vig_unit, minimum_stake_for_vig, vig_due
from node.game.options import load_options
from node.game.rules import (
    NO_BET,
    Bet,
    BetKey,
    Bets,
    Board,
    CatalogEntry,
    Exposure,
    Odds,
    Refusal,
    Settlement,
    intern_key,
)
from node.game.versions import NEWEST_RULES
from node.texts import Text, Wording

GAME_NAME = "craps"
SHOOTER_REQUIREMENT = Text("shooter_bet_line")

_PASS, _DONT_PASS = bet_key(CrapsBet.PASS), bet_key(CrapsBet.DONT_PASS)

# The times at which a bet can be made.
_ALWAYS, _PUCK_OFF, _PUCK_ON, _NEW_HAND, _AFTER_SEVEN, _NEVER = range(6)
_WINDOWS: Mapping[int, int] = {
    CrapsBet.PASS: _PUCK_OFF,
    CrapsBet.DONT_PASS: _PUCK_OFF,
    CrapsBet.MUGGSY: _PUCK_OFF,
    CrapsBet.COME: _PUCK_ON,
    CrapsBet.DONT_COME: _PUCK_ON,
    CrapsBet.PUT: _PUCK_ON,
    **dict.fromkeys((CrapsBet.FIRE, CrapsBet.RIDE_LINE, CrapsBet.REPLAY), _NEW_HAND),
    **dict.fromkeys((CrapsBet.SMALL, CrapsBet.TALL, CrapsBet.ALL), _AFTER_SEVEN),
    **dict.fromkeys((CrapsBet.REPEAT, CrapsBet.HOT_ROLLER, CrapsBet.DOUBLES), _AFTER_SEVEN),
}

# These bets become contract bets once the given board entry is nonzero.
_CONTRACT_WHEN_SET: Mapping[int, int] = {
    **{kind: ROLLS for kind, window in _WINDOWS.items() if window == _AFTER_SEVEN},
    **dict.fromkeys((CrapsBet.FIRE, CrapsBet.RIDE_LINE, CrapsBet.REPLAY), HAND_STARTED),
    **dict.fromkeys((CrapsBet.PASS, CrapsBet.MUGGSY), POINT),
}
# These bets become contract bets once they have a number.
_CONTRACT_ON_NUMBER = frozenset({CrapsBet.COME, CrapsBet.TWICE_HARD, CrapsBet.PUT})


class _BetLimits(NamedTuple):
    """When one bet may be made, and with which stakes, precomputed for `check_bet`.

    A stake must be a multiple of `unit` to pay in whole chips, and `minimum` and `maximum` are such
    multiples. `unit` is 0 for an odds bet, whose limits depend on its flat bet. A stake below
    `vig_minimum_stake` is too small in relation to its vig (commission).
    """

    window: int
    unit: int
    minimum: int
    maximum: int
    vig_minimum_stake: int = 0


class _Row(NamedTuple):
    """How each dice outcome affects one bet and what it costs the bank, in one game state."""

    verdicts: tuple[BetVerdict, ...]
    exposure: Exposure


RULES_CACHE_SIZE = 8
"""The most `CrapsRules` objects that are cached, one for each set of house options.

It is small, because a process runs only a few tables.
"""


class CrapsRules:
    """The rules of one craps table (R1 to R30). Immutable, except for internal caches."""

    def __init__(self, options: CrapsParams, rules_version: int = NEWEST_RULES) -> None:
        """Build the rules from options that have passed `CrapsParams.validate`."""
        assert (error := options.validate()) is None, error
        self.params = params = VersionedParams(*astuple(options), rules_version)  # type: ignore[call-arg]
        self.name = GAME_NAME
        self.options = options
        self.allows_unsound = bool(params.allow_unsound)
        self.shooter_requirement = SHOOTER_REQUIREMENT
        self.shooter_bet = "pass"
        self.outcome_names = dice.NAMES
        self.outcome_weights = dice.WEIGHTS
        self.kind_names = KIND_NAMES
        self._limits = {key: _bet_limits(params, key) for key in ALL_KEYS if params.allows(key)}
        self.bet_keys = dict.fromkeys(filter(params.has_bet, ALL_KEYS)).keys()
        self._prizes = {key: _top_payout(params, key) for key in ALL_KEYS}
        self._rows: dict[tuple[Board | int, BetKey, int], _Row] = {}

    @property
    def bet_help(self) -> Sequence[tuple[str, str]]:
        """The help table: the syntax of each bet command, and its payout and description."""
        return bet_names.bet_help(self.params)

    def opening_board(self) -> Board:
        """Return the board before the first roll: puck off, new shooter."""
        return OPENING

    def board_labels(self, board: Board) -> tuple[str, ...]:
        """Return two display strings that show the current point.

        The first is `puck OFF`, or text such as `puck ON 6`. The second lists all possible points,
        with the current one in brackets.
        """
        return bet_names.puck_labels(self.params, board[POINT])

    def is_valid(self, board: Board, bets: Bets) -> bool:
        """Return True if the board is in range, and each bet is offered and pays in whole chips."""
        if len(board) != len(HIGHEST) or project_board(board, HIGHEST) != board:
            return False
        return board[POINT] in (0, *self.params.points) and all(
            key in self._limits
            and (key.number or board[POINT] or key.kind not in FLAT_OF)  # Odds need a number.
            and bet.stake >= self._limits[key].vig_minimum_stake
            and not bet.stake % (self._limits[key].unit or 1)
            and not bet.stake % self.exposure(board, key, bet.working).unit
            and bet.vig == self.vig(key, bet.stake)
            for key, bet in bets.items()
        )

    def outcome(self, seed: bytes) -> tuple[int, tuple[int, ...]]:
        """Derive the outcome index and the two dice, in rolled order, from a 32-byte seed."""
        first, second = dice.roll_dice(seed)
        return dice.outcome_of(first, second), (first, second)

    def check_bet(self, board: Board, bets: Bets, key: BetKey, amount: int) -> Refusal | None:
        """Return a `Refusal` if `amount` chips cannot be added to bet `key`, or None.

        This applies rules R7, R10 to R18 and R28.
        """
        entry = self._limits.get(key)
        if entry is None:
            is_known = key in self.bet_keys
            return Refusal(
                CrapsRefusal.NOT_OFFERED if is_known else CrapsRefusal.NO_SUCH_BET, tuple(key)
            )
        if amount <= 0:
            return Refusal(CrapsRefusal.NOT_POSITIVE, (*key, amount))
        if entry.window and (refusal := self._check_window(board, key, entry.window)):
            return refusal
        bet = bets.get(key)
        return self._check_total(board, bets, key, amount if bet is None else bet.stake + amount)

    def _check_total(self, board: Board, bets: Bets, key: BetKey, total: int) -> Refusal | None:
        """Check a bet's total stake against its limits, its vig and its unit (R10, R22, R23)."""
        if key.kind in FLAT_OF:
            return self._check_odds(board, bets, key, total)
        limits = self._limits[key]
        if total < limits.minimum:
            return Refusal(CrapsRefusal.UNDER_LIMIT, (*key, total, limits.minimum))
        if total > limits.maximum:
            return Refusal(CrapsRefusal.OVER_LIMIT, (*key, total, limits.maximum))
        if total < limits.vig_minimum_stake:
            return Refusal(CrapsRefusal.VIG_TOO_HIGH, (*key, total, limits.vig_minimum_stake))
        return _inexact(key, total, limits.unit) if total % limits.unit else None

    def _check_window(self, board: Board, key: BetKey, window: int) -> Refusal | None:
        point = board[POINT]
        if window == _PUCK_OFF:
            return Refusal(CrapsRefusal.NEEDS_PUCK_OFF, (*key, point)) if point else None
        if window == _PUCK_ON:
            return None if point else Refusal(CrapsRefusal.NEEDS_PUCK_ON, tuple(key))
        if window == _NEVER:
            return Refusal(CrapsRefusal.NOT_DIRECTLY_PLACEABLE, tuple(key))
        if board[HAND_STARTED] and (window == _NEW_HAND or self.params.new_shooter_only):
            return Refusal(CrapsRefusal.NEEDS_NEW_HAND, tuple(key))
        if board[ROLLS] and window == _AFTER_SEVEN:
            return Refusal(CrapsRefusal.NEEDS_SEVEN, tuple(key))
        return None

    def _check_odds(self, board: Board, bets: Bets, key: BetKey, total: int) -> Refusal | None:
        """Return a `Refusal` if the odds bet `key` may not have the stake `total`, or None.

        The player must have the matching flat bet, such as a pass bet. `total` must be within the
        limit that this flat bet allows, and must pay in whole chips (R17, R18).
        """
        number = key.number or board[POINT]
        if flat_key(key) not in bets or not number:
            return Refusal(CrapsRefusal.NO_FLAT_BET, tuple(key))
        maximum = self.max_odds(board, bets, key)
        if total > maximum:
            return Refusal(CrapsRefusal.OVER_ODDS_LIMIT, (*key, total, maximum))
        unit = _odds_payout(key.kind, number).per
        return _inexact(key, total, unit) if total % unit else None

    def max_odds(self, board: Board, bets: Bets, key: BetKey) -> int:
        """Return the maximum total for odds bet `key`, or 0 if it has no flat bet yet (R18)."""
        flat, number = bets.get(flat_key(key)), key.number or board[POINT]
        return self._odds_limit_for(key.kind, number, flat.stake) if flat and number else 0

    def _odds_limit_for(self, kind: int, number: int, flat: int) -> int:
        """Return the largest odds bet that is allowed on a flat (base) bet of `flat` chips.

        For don't pass and don't come odds, the table limits the win. The result is then the stake
        that corresponds to that limit.
        """
        win, unit = _odds_payout(kind, number)
        tenths = flat * self.params.odds_multiple(number)
        limit = (tenths * unit // win if kind in LAID_ODDS else tenths) // MULTIPLE_SCALE
        return (-(-limit // unit) if self.params.odds_round_up else limit // unit) * unit

    def limit_option(self, kind: int) -> str:
        """Return the name of the option that limits a kind of bet, or "" for odds."""
        limit_class = KINDS[CrapsBet(kind)].limit_class
        return "" if limit_class is None else limit_class.name.lower()

    def check_reduce(self, board: Board, bets: Bets, key: BetKey, amount: int) -> Refusal | None:
        """Return a `Refusal` if `amount` chips cannot be taken off a bet (R11 to R13, R23)."""
        bet = bets.get(key)
        if bet is None:
            return _missing_bet(self, key)
        if amount <= 0:
            return Refusal(CrapsRefusal.NOT_POSITIVE, (*key, amount))
        if amount > bet.stake:
            return Refusal(CrapsRefusal.EXCEEDS_STAKE, (*key, amount, bet.stake))
        if self.is_contract(board, key):
            return Refusal(CrapsRefusal.CONTRACT, tuple(key))
        remaining = bet.stake - amount
        if remaining == 0:
            return None
        if refusal := self._check_total(board, bets, key, remaining):
            return refusal
        for other in self.dependents(bets, key):
            number = key.number or board[POINT]
            if bets[other].stake > self._odds_limit_for(other.kind, number, remaining):
                return Refusal(CrapsRefusal.ODDS_TOO_HIGH, (*key, remaining, bets[other].stake))
        return None

    def check_working(self, board: Board, bets: Bets, key: BetKey, working: int) -> Refusal | None:
        """Return a `Refusal` if the player may not turn the bet `key` on or off, or None.

        `working` is the requested setting: 1 for on, 2 for off, or 0 for the default.
        """
        # Calls are allowed whenever betting is open (R17, R21).
        if key not in bets:
            return _missing_bet(self, key)
        if not is_callable(self.params, key.kind):
            return Refusal(CrapsRefusal.NOT_CALLABLE, tuple(key))
        return None if working in {0, 1, 2} else Refusal(CrapsRefusal.NO_SUCH_CALL, (working,))

    def vig(self, key: BetKey, stake: int) -> int:
        """Return the vig paid up front on a buy or lay bet, or 0 if none is due now (R22)."""
        if key.kind not in VIG_KINDS or self.params.vig_on_win:
            return 0
        return vig_due(self.params, key, stake)

    def dependents(self, bets: Bets, key: BetKey) -> tuple[BetKey, ...]:
        """Return the odds that are taken down together with flat bet `key` (R20)."""
        kind = ODDS_OF.get(key.kind)
        if kind is None:
            return ()
        odds = bet_key(kind, key.number)
        return (odds,) if odds in bets else ()

    def may_shoot(self, board: Board, bets: Bets) -> bool:
        """Return True if the seat may roll. Only a come-out roll needs a line bet (R2, R5)."""
        minimum = self.params.line.minimum
        return (
            board[POINT] != 0
            or bets.get(_PASS, NO_BET).stake >= minimum
            or bets.get(_DONT_PASS, NO_BET).stake >= minimum
        )

    def may_pass_dice(self, board: Board) -> bool:
        """Return True if the puck is off, the only time the shooter may pass the dice (R5)."""
        return not board[POINT]

    def is_contract(self, board: Board, key: BetKey) -> bool:
        """Return True if the bet must stay up until it is decided (R11, R13, R28, R30).

        A side bet can be taken down for as long as it could still be made.
        """
        if key.kind in _CONTRACT_WHEN_SET:
            return board[_CONTRACT_WHEN_SET[key.kind]] != 0
        return key.number != 0 and key.kind in _CONTRACT_ON_NUMBER

    def exposure(self, board: Board, key: BetKey, working: int) -> Exposure:
        """Return the chips that the bank must hold to cover a bet, per unit of stake (R29).

        The result has one amount for each outcome of the next roll.
        """
        return self._row(board, key, working).exposure

    def prize(self, key: BetKey, stake: int) -> int:
        """Return the most that a bet of this stake can win, whichever number is the point."""
        win, per = self._prizes[key]
        return -(-stake * win // per)

    def _row(self, board: Board, key: BetKey, working: int) -> _Row:
        caps = SIDE_BET_CAPS.get(key)
        state = board[POINT] if caps is None else project_board(board, caps)
        row = self._rows.get((state, key, working))
        if row is None:
            row = self._rows[state, key, working] = self._compute_row(board, key, working)
        return row

    def _compute_row(self, board: Board, key: BetKey, working: int) -> _Row:
        rolls = (
            CrapsRoll(board, self.advance(board, outcome)[0], *pair)
            for outcome, pair in enumerate(dice.PAIRS)
        )
        verdicts = tuple(decide(self.params, key, working, roll) for roll in rolls)
        pays = [odds for _, odds in prizes(self.params, key, board[POINT])]
        unit = lcm(*(odds.per for odds in pays))
        top_prize = max(odds.profit(unit) for odds in pays)
        per_unit = []
        for verdict in verdicts:
            match verdict.effect:
                case BetEffect.NOTHING | BetEffect.MOVE:
                    per_unit.append(top_prize)
                case BetEffect.LOSE:
                    per_unit.append(-unit)
                case BetEffect.WIN | BetEffect.WIN_AND_STAY:
                    per_unit.append(verdict.odds.profit(unit))
                case BetEffect.RETURN:
                    per_unit.append(0)
        return _Row(verdicts, Exposure(unit, tuple(per_unit)))

    def settle(self, board: Board, bets: Bets, outcome: int) -> tuple[Settlement, ...]:
        """Return one `Settlement` for each bet of a seat that the outcome affects (R8).

        The result is in key order, except that bets that move to a number, such as come bets, are
        last. This is because the same roll must first settle any bet that is already on that
        number.
        """
        rows: list[Settlement] = []
        moved: list[Settlement] = []
        for key, bet in sorted(bets.items()):
            verdict = self._row(board, key, bet.working).verdicts[outcome]
            if verdict is NOTHING:
                continue
            stake, vig = bet.stake, bet.vig
            if verdict is LOSE:
                rows.append(Settlement(key, stake, 0, vig, 0, key, 0, 0))
            elif verdict is RETURN:
                rows.append(Settlement(key, 0, 0, 0, stake + vig, key, 0, 0))
            elif verdict.number:
                new_key = intern_key(key.kind, verdict.number)
                moved.append(Settlement(key, 0, 0, 0, 0, new_key, stake, vig))
            else:
                rows.append(self._settle_win(key, bet, verdict))
        return (*rows, *moved)

    def _settle_win(self, key: BetKey, bet: Bet, verdict: BetVerdict) -> Settlement:
        """Settle a winning bet, collecting any vig from the layout or from the win (R22)."""
        stake, vig = bet.stake, bet.vig
        profit, stays = verdict.odds.profit(stake), verdict.effect is BetEffect.WIN_AND_STAY
        is_due_now = self.params.vig_on_win and key.kind in VIG_KINDS
        vig_collected = vig_due(self.params, key, stake) if is_due_now else vig
        # A bet that stays up also pays its next vig from the win.
        left, left_vig = (stake, vig) if stays else (0, 0)
        returned = stake + vig + profit - vig_collected - left - left_vig
        assert returned >= 0, f"{key} wins {profit} with a vig of {vig_collected}"
        return Settlement(key, 0, profit, vig_collected, returned, key, left, left_vig)

    def advance(self, board: Board, outcome: int) -> tuple[Board, bool]:
        """Return the board after the outcome, and True if it was a seven-out (R3, R4)."""
        return advance(board, outcome, self.params.points)

    def describe(self, refusal: Refusal) -> Wording:
        """Return the player-facing message for a craps refusal."""
        return describe(refusal)

    def bet_name(self, key: BetKey) -> str:
        """Return the command that makes this bet, without the amount."""
        return bet_names.bet_name(key)

    def parse_bet(
        self, tokens: Sequence[str], board: Board, bets: Bets
    ) -> Sequence[tuple[BetKey, int]] | str:
        """Parse a tokenized bet command into (key, chips) pairs, or return an error message."""
        return bet_parser.parse_bet(self, tokens, board, bets)

    def match_bets(self, tokens: Sequence[str], bets: Bets) -> Sequence[BetKey]:
        """Return the keys in `bets` that the player's tokens refer to; empty if none match."""
        return bet_parser.match_bets(tokens, bets)

    def bet_catalog(self) -> Sequence[CatalogEntry]:
        """Return every bet that this table offers, as input for the odds analyzer."""
        return tuple(bet_catalog.catalog_entries(self, self.params))

    def visible_board(self, board: Board, keys: Sequence[BetKey]) -> Board:
        """Return the game state reduced to the parts that the bets in `keys` depend on."""
        return bet_catalog.visible_board(board, keys)


def load_rules(params: bytes, rules_version: int = NEWEST_RULES) -> CrapsRules | str:
    """Build craps rules from encoded `CrapsParams`, or return an error message.

    Empty bytes select the defaults. The house edge is checked separately by
    `node.game.odds.validate_house_edge`, which is slow.
    """
    options = load_options(CrapsParams, GAME_NAME, params)
    if isinstance(options, str):
        return options
    return options.validate() or rules_for(options, rules_version)


@lru_cache(maxsize=RULES_CACHE_SIZE)
def rules_for(options: CrapsParams, rules_version: int) -> CrapsRules:
    """Return the process-wide `CrapsRules` for these options and this rules version."""
    return CrapsRules(options, rules_version)


def _bet_limits(params: VersionedParams, key: BetKey) -> _BetLimits:
    kind = CrapsBet(key.kind)
    if (limit_class := KINDS[kind].limit_class) is None:
        return _BetLimits(_ALWAYS, 0, 1, 0)
    pays = [odds for _, odds in prizes(params, key, 0)]
    unit = lcm(*(odds.per for odds in pays))
    limits = params.limits(limit_class)
    maximum, vig_minimum_stake = limits.maximum, 0
    if limit_class == LimitClass.FEATURE:
        maximum = min(
            [maximum, *(params.prize_max * odds.per // odds.win for odds in pays if odds.win)]
        )
    if kind in VIG_KINDS:
        if params.vig_rounding == VIG_EXACT:
            unit = exact_vig_unit(key, unit)
        vig_minimum_stake = minimum_stake_for_vig(params, key, unit)
    window = _NEVER if has_traveled(key) else _WINDOWS.get(kind, _ALWAYS)
    return _BetLimits(
        window, unit, -(-limits.minimum // unit) * unit, maximum // unit * unit, vig_minimum_stake
    )


def _top_payout(params: VersionedParams, key: BetKey) -> Odds:
    """Return a bet's highest payout ratio over all points."""
    points = params.points if key.kind in FLAT_OF else (0, *params.points)
    pays = [odds for point in points for _, odds in prizes(params, key, point)]
    return max(pays, key=lambda odds: Fraction(odds.win, odds.per))


def _odds_payout(kind: int, number: int) -> Odds:
    return (LAY_ODDS if kind in LAID_ODDS else TRUE_ODDS)[number]


def _missing_bet(rules: CrapsRules, key: BetKey) -> Refusal:
    is_known = key in rules.bet_keys
    return Refusal(CrapsRefusal.NO_BET if is_known else CrapsRefusal.NO_SUCH_BET, tuple(key))


def _inexact(key: BetKey, total: int, unit: int) -> Refusal:
    below = total // unit * unit
    return Refusal(CrapsRefusal.NOT_EXACT, (*key, total, below, below + unit))
