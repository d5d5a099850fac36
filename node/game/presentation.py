"""What the screens show of a game, beyond what its `GameRules` say."""

from collections.abc import Collection, Iterable, Mapping
from typing import NamedTuple

from node.game.felt import BettingArea, BoxLabel, Combination, static_box_labels
from node.game.rules import BetKey, Bets, Board, GameRules
from node.texts import Text, TextValue, Wording


class NetRange(NamedTuple):
    """The least and the most chips that a total wins, after vig and rake. A loss is negative.

    They differ if a bet depends on the dice that make the total.
    """

    worst: int
    best: int


class Presentation:
    """The defaults, which suit a game without a point, whose layout never changes."""

    def variant(self, rules: GameRules) -> str:
        """Return the name of the game, or of its variant."""
        return rules.name

    def variant_title(self, rules: GameRules) -> Wording:
        """Return the title of the variant, or "" if it is the game's own."""
        return ""

    def terms(self, rules: GameRules) -> tuple[Text, ...]:
        """Return labels for the house options that a table's summary mentions."""
        return ()

    def entry_problem(self, option: str, text: str, values: Mapping[str, TextValue]) -> Text | None:
        """Return why the form's `text` is invalid for an option with a format of its own, or None.

        `values` describe the form's field, for the message.
        """
        return None

    def rules_in_hand(self, rules: GameRules, hand: int) -> GameRules:
        """Return the rules of `hand` (from 1) of a match."""
        return rules

    def point(self, board: Board) -> int:
        """Return the point, or 0 if there is none."""
        return 0

    def bar(self, rules: GameRules) -> int:
        """Return the total on which the bets against the shooter push, or 0."""
        return 0

    def side_of(self, bet_name: str) -> int:
        """Return 1 for a match's bets with the shooter, -1 for those against, and otherwise 0."""
        return 0

    def box_labels(self, rules: GameRules, board: Board, bets: Bets) -> Iterable[BoxLabel]:
        """Return the betting areas that a seat with `bets` sees."""
        return static_box_labels(rules)

    def bets_off(self, rules: GameRules, board: Board, bets: Bets) -> Collection[BetKey]:
        """Return the bets that the next roll can neither win nor lose."""
        return ()

    def combinations(
        self, board: Board, bets: Bets, areas: Iterable[BettingArea]
    ) -> Iterable[Combination]:
        """Return the bets of several parts that `areas` allow."""
        return ()

    def outlook(
        self, rules: GameRules, board: Board, bets: Bets, rake_bp: int
    ) -> Mapping[int, NetRange]:
        """Return what a seat's `bets` win on each total of the next roll. It may be empty."""
        return {}
