"""Plays the example game from `docs/writing-a-game.md` in a real session."""

import re
import types
from fractions import Fraction
from pathlib import Path

import msgspec
import pytest

from consensus.encoding import encode
from node.game.odds import analyze, validate_house_edge
from node.game.operations import PassDice, PlaceBet, Roll
from node.game.receipts import ReceiptCode, describe
from node.game.registry import GameChoice, GameFactory, game_title, load_games
from node.game.rules import GameRules
from tests.node.game.tables import SHORT_TIMERS, GameHarness

GUIDE = Path(__file__).parents[3] / "docs" / "writing-a-game.md"
GAME_NUMBER = 3
UNDER, OVER, SEVEN = 1, 2, 3


def load_example() -> types.ModuleType:
    """Execute the guide's Python code block and return it as a module."""
    (source,) = re.findall(r"```python\n(.*?)```", GUIDE.read_text(encoding="utf-8"), re.DOTALL)
    module = types.ModuleType("example")
    exec(compile(source, str(GUIDE), "exec"), module.__dict__)
    return module


FACTORY: GameFactory = load_example().load_rules
GAMES = {GAME_NUMBER: FACTORY}


def rules() -> GameRules:
    loaded = load_games(b"", GAMES)
    assert not isinstance(loaded, str)
    return loaded[GAME_NUMBER]


def game(**changes: object) -> GameHarness:
    params = msgspec.structs.replace(SHORT_TIMERS, **changes)
    return GameHarness(players=3, params=params, games=GAMES).open_session(
        0, 1, 2, game=GAME_NUMBER
    )


def outcome(total: int) -> int:
    return rules().outcome_names.index(str(total))


def test_example_game_can_be_played_in_a_real_session() -> None:
    table = game()
    table.bet(0, UNDER, 10)
    table.bet(1, OVER, 10)
    table.bet(2, SEVEN, 10)
    assert table.expect_refusal(1, Roll(0)).code == ReceiptCode.NOT_SHOOTER
    result = table.roll(outcome(7))
    assert sum(result.dice) == 7
    assert table.stacks == [9_990, 9_990, 10_040]
    assert result.next_shooter == (1,)
    table.bet(1, OVER, 10)
    table.roll(outcome(11))
    assert table.stacks[1] == 10_000
    table.expect_ok((2, PassDice(0)))


def test_example_game_has_a_title_without_an_entry_in_the_catalog() -> None:
    assert game_title(rules()) == rules().name


def test_example_game_pays_every_total_as_documented() -> None:
    for total in range(2, 13):
        table = game()
        for player, kind in enumerate((UNDER, OVER, SEVEN)):
            table.bet(player, kind, 10)
        table.roll(outcome(total))
        net_wins = [10 if total < 7 else -10, 10 if total > 7 else -10, 40 if total == 7 else -10]
        assert [stack - 10_000 for stack in table.stacks] == net_wins


def test_example_game_refuses_a_bet_that_the_bank_cannot_cover() -> None:
    table = game(bank=120)
    table.bet(1, UNDER, 10)  # This bet can be taken down, so its stake cannot cover other bets.
    assert table.expect_refusal(0, PlaceBet(0, SEVEN, 0, 31)).code == ReceiptCode.BANK_CANNOT_COVER
    table.bet(0, SEVEN, 10)
    table.roll(outcome(7))
    assert table.state.bank == 120 + 10 - 40


def test_odds_analyzer_computes_the_house_edges_of_the_example_game() -> None:
    edges = {row.bet: Fraction(row.house_edge) for row in analyze(rules())}
    # These are the under/over payouts of N.J.A.C. 13:47-20.33. Of 36 rolls, 15 win for under or
    # over, and 6 win for seven.
    assert edges == dict.fromkeys(("under", "over", "seven"), Fraction(1, 6))
    assert validate_house_edge(rules()) is None


def test_example_game_parses_bet_commands_and_describes_refusals() -> None:
    assert rules().parse_bet(["seven", "5"], (), {}) == [((SEVEN, 0), 5)]
    refusal = game().expect_refusal(0, PlaceBet(0, UNDER, 0, 1_001))
    assert describe(refusal, rules()) == "1,001 chips on under: the maximum is 1,000"


def test_invalid_options_for_the_example_game_return_an_error_message() -> None:
    assert load_games(encode(GameChoice(GAME_NUMBER, b"\x01")), GAMES) == (
        "options of under-over: Expected `array`, got `int`"
    )


@pytest.mark.parametrize("name", [n for n in dir(GameRules) if not n.startswith("_")])
def test_game_writing_guide_mentions_every_member_of_the_game_rules_interface(name: str) -> None:
    assert f"`{name}`" in GUIDE.read_text(encoding="utf-8")
