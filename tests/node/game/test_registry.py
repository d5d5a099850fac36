"""A game that lacks something which shared code expects is refused with the reason."""

from typing import Annotated

import msgspec
import pytest
from msgspec.structs import replace

from consensus.encoding import Record
from netsim.checkers.references import reference_for
from node.game.definition import validate_options
from node.game.options import AllowUnsound, RuleHelp, StakeLimits
from node.game.params import GameParams
from node.game.registry import GAMES, SICBO, Game, encode_choice, valid_rules
from node.game.rules import Bet

LIMITS = ("limits", Annotated[StakeLimits, RuleHelp("", "", "")], StakeLimits(1, 9))
UNSOUND = ("allow_unsound", AllowUnsound, 0)


def game_with(*fields: tuple[str, object, object]) -> Game:
    return replace(GAMES[SICBO], options=msgspec.defstruct("Options", fields, bases=(Record,)))


@pytest.mark.parametrize(
    ("game", "message"),
    [
        (game_with(UNSOUND), "needs an option of the type StakeLimits"),
        (game_with(LIMITS), "needs the option allow_unsound"),
        (game_with(LIMITS, UNSOUND, ("pay", int, 1)), "option pay needs a RuleHelp"),
        (game_with(LIMITS, UNSOUND, ("hall", AllowUnsound, 0)), "has the name of a table rule"),
        (game_with(LIMITS, UNSOUND, ("game", AllowUnsound, 0)), "has the name of a table rule"),
        (game_with(LIMITS, UNSOUND, ("color", AllowUnsound, "red")), "must be an integer"),
    ],
)
def test_incomplete_game_is_refused(game: Game, message: str) -> None:
    assert message in str(validate_options(game))


@pytest.mark.parametrize("game", GAMES.values(), ids=lambda game: game.name)
def test_rules_agree_with_their_record_and_their_model(game: Game) -> None:
    rules = valid_rules(GameParams(rules=encode_choice(game.number)))
    assert validate_options(game) is None
    assert (rules.name, rules.options) == (game.name, game.options())
    assert reference_for(rules).dice_tag == f"{game.name}/dice".encode()
    bets = {key: Bet(10, 0) for key in rules.bet_keys if rules.bet_name(key) == rules.shooter_bet}
    assert rules.may_shoot(rules.opening_board(), bets)
