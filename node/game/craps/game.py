"""Craps as a registered game: its presets, its strategies, and what the screens show of it."""

from collections.abc import Collection, Iterable, Mapping
from typing import override

from node.game.craps import felt, match, strategies
from node.game.craps.board import POINT, relevant_board
from node.game.craps.option_format import OPTION_FORMATS
from node.game.craps.outlook import outlook
from node.game.craps.params import MULTIPLE_MAX, MULTIPLE_SCALE, CrapsParams
from node.game.craps.rules import GAME_NAME, CrapsRules, load_rules
from node.game.definition import Game
from node.game.felt import BettingArea, BoxLabel, Combination
from node.game.presentation import NetRange, Presentation
from node.game.rules import BetKey, Bets, Board, GameRules
from node.texts import Text, TextValue, Wording


def _craps(rules: GameRules) -> CrapsRules:
    assert isinstance(rules, CrapsRules), rules.name
    return rules


class CrapsPresentation(Presentation):
    """The puck, the odds, the combinations and the hands of a match."""

    @override
    def variant(self, rules: GameRules) -> str:
        return "crapless" if _craps(rules).params.crapless else rules.name

    @override
    def variant_title(self, rules: GameRules) -> Wording:
        return Text("terms_crapless") if _craps(rules).params.crapless else ""

    @override
    def terms(self, rules: GameRules) -> tuple[Text, ...]:
        odds = OPTION_FORMATS["odds"].show(_craps(rules).params.odds)
        return (Text("terms_odds", {"odds": odds}),)

    @override
    def entry_problem(self, option: str, text: str, values: Mapping[str, TextValue]) -> Text | None:
        if option == "odds" and isinstance(OPTION_FORMATS[option].read(text), str):
            return Text("invalid_odds", {**values, "max": MULTIPLE_MAX // MULTIPLE_SCALE})
        return None

    @override
    def rules_in_hand(self, rules: GameRules, hand: int) -> GameRules:
        return match.rules_in_hand(rules, hand)

    @override
    def point(self, board: Board) -> int:
        return board[POINT] if board else 0

    @override
    def bar(self, rules: GameRules) -> int:
        return _craps(rules).params.bar

    @override
    def side_of(self, bet_name: str) -> int:
        word, _, number = bet_name.partition(" ")
        sides = {"buy": 1, "lay": -1} if number else {"pass": 1, "dont": -1}
        return sides.get(word, 0)

    @override
    def box_labels(self, rules: GameRules, board: Board, bets: Bets) -> Iterable[BoxLabel]:
        return felt.box_labels(_craps(rules), board, bets)

    @override
    def bets_off(self, rules: GameRules, board: Board, bets: Bets) -> Collection[BetKey]:
        return felt.bets_off(_craps(rules), board, bets)

    @override
    def combinations(
        self, board: Board, bets: Bets, areas: Iterable[BettingArea]
    ) -> Iterable[Combination]:
        return felt.combinations(board, bets, areas)

    @override
    def outlook(
        self, rules: GameRules, board: Board, bets: Bets, rake_bp: int
    ) -> Mapping[int, NetRange]:
        return outlook(rules, board, bets, rake_bp)


GAME = Game(
    GAME_NAME,
    CrapsParams,
    load_rules,
    title=Text("terms_craps"),
    strategies={
        "pass": strategies.bet_pass,
        "place": strategies.bet_place,
        "dont": strategies.bet_dont,
        "field": strategies.bet_field,
        "come": strategies.bet_come,
        "cross": strategies.bet_cross,
        "hedge": strategies.bet_hedge,
        "martingale": strategies.double_pass,
    },
    formats=OPTION_FORMATS,
    presentation=CrapsPresentation(),
    number=1,
    presets={
        "match": {"hands": "5"},
        "casino": {"closed": "unusual"},
        "friendly": {"odds": "10x", "field_12": "3", "closed": "unusual"},
        "crapless": {"crapless": "1", "closed": "unusual"},
    },
    other_limits=("odds", "odds_round_up", "prize_max", "closed"),
    load_version=load_rules,
    relevant_board=relevant_board,
)
