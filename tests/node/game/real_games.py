"""The games that people play, set up for `GameHarness`."""

import msgspec

from node.game.params import decode_params
from node.game.registry import GAMES, SICBO, encode_choice
from node.settings.new_table import TableRequest, table_settings
from tests.node.game.tables import SHORT_TIMERS, GameHarness

MATCH = decode_params(table_settings(TableRequest("Anna"))[1])


def sicbo_game(players: int = 3, **changes: object) -> GameHarness:
    params = msgspec.structs.replace(SHORT_TIMERS, rules=encode_choice(SICBO), **changes)
    return GameHarness(players=players, params=params, games=GAMES).open_session(
        *range(players), game=SICBO
    )


def craps_game(players: int = 3, **changes: object) -> GameHarness:
    params = msgspec.structs.replace(SHORT_TIMERS, **changes)
    return GameHarness(players=players, params=params, games=GAMES)


def outcome_of(game: GameHarness, low: int, high: int) -> int:
    """Return the outcome index of a pair of dice."""
    return list(game.session().rules.outcome_names).index(f"{low}-{high}")
