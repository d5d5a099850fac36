"""Sic bo as a registered game."""

from node.game.definition import Game
from node.game.sicbo import strategies
from node.game.sicbo.params import SicboParams
from node.game.sicbo.rules import GAME_NAME, load_rules
from node.texts import Text

GAME = Game(
    GAME_NAME,
    SicboParams,
    load_rules,
    title=Text("terms_sicbo"),
    strategies={
        "small": strategies.bet_small,
        "numbers": strategies.bet_numbers,
        "totals": strategies.bet_totals,
        "triples": strategies.bet_triples,
        "martingale": strategies.double_big,
    },
    number=2,
)
