"""The record with which a game is registered (docs/writing-a-game.md)."""

from collections.abc import Callable, Mapping

import msgspec

from consensus.encoding import Record
from node.game.options import OptionFormat, StakeLimits, rule_help
from node.game.params import GameParams
from node.game.presentation import Presentation
from node.game.rules import Bets, Board, GameRules
from node.game.strategy import GameStrategy
from node.texts import Wording

PACKAGED = 255
"""The number that all games from packages have on the wire. Their manifests tell them apart."""


class Game(msgspec.Struct, frozen=True):
    """What BitCraps must know about a game before a table has chosen its house options.

    Attributes:
        name: The `GameRules.name` of its rules.
        options: The record of its house options.
        load: Builds rules from encoded options (empty for the defaults), or returns an error.
        title: The name for players. The default is `name`.
        strategies: The strategies of its bots, by name. The demo uses the first ones.
        formats: The text formats of the options that are not simple numbers, by option name.
        presentation: What the screens show of it.
        number: Identifies a built-in game on the wire. Never reuse one.
        presets: For a built-in game, the `Preset.rules` of each choice in the New table form, by
            id. The default is one choice with the standard rules, whose id is `name`.
        other_limits: The options that only limit stakes, but are not of type `StakeLimits`.
        load_version: Like `load`, for a table's rules version. A built-in game needs it if its
            rules differ between versions.
        relevant_board: Returns a board with 0 for all that cannot matter to a seat with these bets,
            when it changes them or when they are settled. It only speeds up `bitcraps simulate`.
    """

    name: str
    options: type[Record]
    load: Callable[[bytes], GameRules | str]
    title: Wording = ""
    strategies: Mapping[str, GameStrategy] = {}
    formats: Mapping[str, OptionFormat] = {}
    presentation: Presentation = Presentation()
    number: int = PACKAGED
    presets: Mapping[str, Mapping[str, str]] = {}
    other_limits: tuple[str, ...] = ()
    load_version: Callable[[bytes, int], GameRules | str] | None = None
    relevant_board: Callable[[Board, Bets], Board] = lambda board, _bets: board


def validate_options(game: Game) -> str | None:
    """Return what shared code would miss in a game's record of options, or None."""
    defaults, explained = msgspec.structs.asdict(game.options()), rule_help(game.options)
    if not any(isinstance(value, StakeLimits) for value in defaults.values()):
        return "it needs an option of the type StakeLimits"
    if "allow_unsound" not in defaults:
        return "it needs the option allow_unsound"
    for name, value in defaults.items():
        if name not in explained:
            return f"its option {name} needs a RuleHelp annotation"
        if name in {*GameParams.__struct_fields__, "game"}:
            return f"its option {name} has the name of a table rule"
        if not isinstance(value, int | tuple | StakeLimits):
            return f"its option {name} must be an integer, a tuple of integers or StakeLimits"
    return None
