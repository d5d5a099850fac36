"""A game that lacks something which shared code expects is refused with the reason."""

from typing import Annotated

import msgspec
import pytest
from msgspec.structs import replace

from consensus.encoding import Record
from netsim.checkers.references import reference_for
from node.errors import OperatorError
from node.game.options import AllowUnsound, RuleHelp, StakeLimits
from node.game.params import GameParams
from node.game.registry import GAMES, SICBO, Game, encode_choice, index_games, valid_rules
from node.game.rules import Bet

LIMITS = ("limits", Annotated[StakeLimits, RuleHelp("", "", "")], StakeLimits(1, 9))
UNSOUND = ("allow_unsound", AllowUnsound, 0)


def game_with(*fields: tuple[str, object, object]) -> Game:
    options = msgspec.defstruct("Options", fields, bases=(Record,))
    assert issubclass(options, Record)
    return replace(GAMES[SICBO], number=255, name="new", options=options)


@pytest.mark.parametrize(
    ("game", "message"),
    [
        (replace(GAMES[SICBO], name="new"), "new needs a number of its own"),
        (replace(GAMES[SICBO], number=255), "game 255 needs a name of its own"),
        (game_with(UNSOUND), "new needs an option of the type StakeLimits"),
        (game_with(LIMITS), "new needs the option allow_unsound"),
        (game_with(LIMITS, UNSOUND, ("pay", int, 1)), "pay of new needs a RuleHelp"),
        (game_with(LIMITS, UNSOUND, ("hall", AllowUnsound, 0)), "has a table rule's name"),
    ],
)
def test_incomplete_game_is_refused(game: Game, message: str) -> None:
    with pytest.raises(AssertionError, match=message):
        index_games(*GAMES.values(), game)


def test_simulator_says_where_to_add_a_missing_reference_model() -> None:
    with pytest.raises(OperatorError, match="add one for Options to REFERENCES"):
        reference_for(game_with(LIMITS, UNSOUND).options())


@pytest.mark.parametrize("game", GAMES.values(), ids=lambda game: game.name)
def test_rules_agree_with_their_record_and_their_model(game: Game) -> None:
    rules = valid_rules(GameParams(rules=encode_choice(game.number)))
    assert (rules.name, rules.options) == (game.name, game.options())
    assert reference_for(rules.options).dice_tag == f"{game.name}/dice".encode()
    bets = {key: Bet(10, 0) for key in rules.bet_keys if rules.bet_name(key) == rules.shooter_bet}
    assert rules.may_shoot(rules.opening_board(), bets)
