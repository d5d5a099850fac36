"""The named operations of the HTTP API translate to the protocol's, and are all documented."""

import re
import typing
from pathlib import Path

import pytest

from node.errors import OperatorError
from node.game import operations as game
from node.game.craps.bets import CrapsBet
from node.game.params import GameParams
from node.game.registry import BUILT_IN, CRAPS, encode_choice, rules_of_table
from node.replica.membership import EndGame, RemoveGuests, SetLocked
from node.replica.mempool import AnyOperation
from node.web.api.operations import NamedOperation
from tests.node.web.page_json import SESSION, translate

PLACE = CrapsBet.PLACE
TRANSLATIONS: list[tuple[dict[str, object], AnyOperation]] = [
    ({"op": "sit"}, game.Sit(SESSION)),
    ({"op": "leave", "session": 0}, game.Leave(0)),
    ({"op": "bet", "bet": "pass", "amount": 10}, game.PlaceBet(SESSION, CrapsBet.PASS, 0, 10)),
    (
        {"op": "bets", "bets": [{"bet": "place 6", "amount": 6}]},
        game.PlaceBet(SESSION, PLACE, 6, 6),
    ),
    (
        {"op": "bets", "bets": [{"bet": "place 6", "amount": 6}, {"bet": "place 5", "amount": 5}]},
        game.PlaceBets(SESSION, ((PLACE, 6, 6), (PLACE, 5, 5))),
    ),
    ({"op": "take_down", "bet": "dontcome 4"}, game.TakeDown(SESSION, CrapsBet.DONT_COME, 4)),
    ({"op": "take_down", "bet": "place 6", "amount": 0}, game.Reduce(SESSION, PLACE, 6, 0)),
    ({"op": "call", "bet": "place 6", "working": "default"}, game.Working(SESSION, PLACE, 6, 0)),
    ({"op": "call", "bet": "place 6", "working": "on"}, game.Working(SESSION, PLACE, 6, 1)),
    ({"op": "call", "bet": "place 6", "working": "off"}, game.Working(SESSION, PLACE, 6, 2)),
    ({"op": "ready"}, game.Ready(SESSION)),
    ({"op": "ready", "stay": True}, game.Ready(SESSION, game.STAY_READY)),
    ({"op": "ready", "stay": False}, game.Ready(SESSION, game.STOP_STAYING_READY)),
    ({"op": "roll"}, game.Roll(SESSION)),
    ({"op": "roll", "roll": 7}, game.Roll(SESSION, 7)),
    ({"op": "pass_dice"}, game.PassDice(SESSION)),
    ({"op": "finish_session", "session": 1}, game.Finish(1)),
    ({"op": "open_session"}, game.CreateSession(CRAPS)),
    ({"op": "rebuy"}, game.Rebuy()),
    ({"op": "end_game"}, EndGame()),
    ({"op": "remove_guests", "guests": "0210"}, RemoveGuests.of((4, 9))),
    ({"op": "lock"}, SetLocked(1)),
    ({"op": "unlock"}, SetLocked(0)),
    ({"op": "pause"}, game.SetPaused(1)),
    ({"op": "resume"}, game.SetPaused(0)),
]


def test_every_named_operation_translates_alone_and_in_a_list() -> None:
    for named, expected in TRANSLATIONS:
        assert translate(named) == [expected]
    assert translate([named for named, _ in TRANSLATIONS]) == [each for _, each in TRANSLATIONS]


def test_api_reference_and_these_tests_cover_every_named_operation() -> None:
    names = {kind.__struct_config__.tag for kind in typing.get_args(NamedOperation)}
    assert {named["op"] for named, _ in TRANSLATIONS} == names
    text = (Path(__file__).parents[3] / "docs/api.md").read_text(encoding="utf-8")
    table = text.partition("| `op` |")[2].partition("\n\n")[0]
    first_cells = " ".join(re.findall(r"^\| (.*?) \|", table, re.MULTILINE))
    assert set(re.findall(r"\w+", first_cells)) == names


@pytest.mark.parametrize("name", BUILT_IN)
def test_every_bet_of_a_game_has_a_name_of_its_own(name: str) -> None:
    rules = rules_of_table(GameParams(rules=encode_choice(BUILT_IN[name].number)))
    assert not isinstance(rules, str), rules
    assert {key for entry in rules.bet_catalog() for key, _ in entry.bets} <= set(rules.bet_keys)
    for key in rules.bet_keys:
        named = {"op": "take_down", "bet": rules.bet_name(key)}
        assert translate(named, rules) == [game.TakeDown(SESSION, *key)]


@pytest.mark.parametrize(
    ("body", "message"),
    [
        ([[4, 0, 1, 0, 10]], "Expected `object`, got `array`"),
        ({"op": "shout"}, "Invalid value 'shout'"),
        ({"op": "bet", "bet": "pass"}, "missing required field `amount`"),
        (
            {"op": "bet", "bet": "pass", "amount": -1},
            "`int` >= 0 - at `$.operations.amount`",
        ),
        ({"op": "take_down", "bet": "pass", "amuont": 5}, "unknown field `amuont`"),
        ({"op": "bet", "bet": "feild", "amount": 5}, "craps has no bet 'feild'"),
        ({"op": "bet", "bet": "Field", "amount": 5}, "such as 'field'"),
        ([{"op": "ready"}] * 65, "length <= 64"),
    ],
)
def test_invalid_request_is_explained(body: object, message: str) -> None:
    with pytest.raises(OperatorError, match=re.escape(message)):
        translate(body)
