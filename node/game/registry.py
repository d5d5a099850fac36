"""Registry of the available games, keyed by the game number used on the wire.

A table plays one game, possibly in several sessions at once. `GameParams.rules` selects the game
and its house options. It is empty for the first game with default options, and an encoded
`GameChoice` otherwise. Shared code reaches what only one game has, such as matches, through here.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Annotated, TypeAlias

import msgspec

from consensus.encoding import DecodeError, Record, decode_as, encode
from node.game.craps.bets import TOTALS as TOTALS
from node.game.craps.board import POINT
from node.game.craps.dice import SUMS as SUMS
from node.game.craps.match import (
    MATCH_OPTIONS,
    rules_in_hand as rules_in_hand,
    stake_in_hand as stake_in_hand,
)
from node.game.craps.option_format import OPTION_FORMATS as CRAPS_FORMATS
from node.game.craps.outlook import outlook as outlook
from node.game.craps.params import MULTIPLE_MAX, MULTIPLE_SCALE, CrapsParams
from node.game.craps.rules import GAME_NAME as CRAPS_NAME, load_rules as load_craps
from node.game.odds import validate_house_edge
from node.game.options import OptionFormat, StakeLimits, parse_options, rule_help
from node.game.params import CHIPS_MAX, PLAYERS_MAX, GameParams, decode_params
from node.game.rules import Board, GameRules
from node.game.sicbo.params import SicboParams
from node.game.sicbo.rules import GAME_NAME as SICBO_NAME, load_rules as load_sicbo
from node.texts import Text, Wording, as_clause

OnProgress: TypeAlias = Callable[[Wording], None]
"""A callback that shows the player what they are waiting for. An empty string clears the text."""

CHECKING_EDGES = Text("progress_edges")

ODDS_MULTIPLE_MAX = MULTIPLE_MAX // MULTIPLE_SCALE
"""The highest limit on odds that a table can have, in flat bets."""

CRAPS = 1
SICBO = 2


class Game(msgspec.Struct, frozen=True):
    """What BitCraps must know about a game before a table has chosen its house options.

    Attributes:
        number: Identifies the game on the wire, from 1 to 255. Never reuse one.
        name: The `GameRules.name` of its rules.
        options: The record of its house options.
        load: Builds rules from encoded options (empty for the defaults), or returns an error.
        title: The name in the player's language. The default is `name`.
        presets: The `Preset.rules` of each choice in the New table form, by id. The default is one
            choice with the standard rules, whose id is `name`.
        formats: The text formats of the options that are not simple numbers, by option name.
        other_limits: The options that only limit stakes, but are not of type `StakeLimits`.
        load_version: Like `load`, for a table's rules version. A game needs it only if its rules
            differ between versions.
    """

    number: int
    name: str
    options: type[Record]
    load: Callable[[bytes], GameRules | str]
    title: Wording = ""
    presets: Mapping[str, Mapping[str, str]] = {}
    formats: Mapping[str, OptionFormat] = {}
    other_limits: tuple[str, ...] = ()
    load_version: Callable[[bytes, int], GameRules | str] | None = None


def index_games(*games: Game) -> Mapping[int, Game]:
    """Return `games` by number, after asserting what shared code expects of each."""
    by_number: dict[int, Game] = {}
    for game in games:
        for other in by_number.values():
            assert game.number != other.number, f"{game.name} needs a number of its own"
            assert game.name != other.name, f"game {game.number} needs a name of its own"
        defaults, explained = msgspec.structs.asdict(game.options()), rule_help(game.options)
        has_limits = any(isinstance(value, StakeLimits) for value in defaults.values())
        assert has_limits, f"{game.name} needs an option of the type StakeLimits"
        assert "allow_unsound" in defaults, f"{game.name} needs the option allow_unsound"
        for name in defaults:
            option = f"the option {name} of {game.name}"
            assert name in explained, f"{option} needs a RuleHelp annotation"
            assert name not in GameParams.__struct_fields__, f"{option} has a table rule's name"
        by_number[game.number] = game
    return by_number


GAMES = index_games(
    Game(
        CRAPS,
        CRAPS_NAME,
        CrapsParams,
        load_craps,
        title=Text("terms_craps"),
        presets={
            "match": {"hands": "5"},
            "casino": {"closed": "unusual"},
            "friendly": {"odds": "10x", "field_12": "3", "closed": "unusual"},
            "crapless": {"crapless": "1", "closed": "unusual"},
        },
        formats=CRAPS_FORMATS,
        other_limits=("odds", "odds_round_up", "prize_max", "closed"),
        load_version=load_craps,
    ),
    Game(SICBO, SICBO_NAME, SicboParams, load_sicbo, title=Text("terms_sicbo")),
)
NUMBERS: Mapping[str, int] = {game.name: game.number for game in GAMES.values()}
"""The number of each game, by the game's name."""
DEFAULT_GAME = GAMES[CRAPS].name


def game_named(name: str) -> Game:
    """Return the game with this name, which must be in `NUMBERS`."""
    return GAMES[NUMBERS[name]]


class Preset(msgspec.Struct, frozen=True):
    """A game with a set of rules. `rules` has the values that differ from the default."""

    id: str
    game: str
    rules: Mapping[str, str]


PRESETS = tuple(
    Preset(preset_id, game.name, rules)
    for game in GAMES.values()
    for preset_id, rules in (game.presets or {game.name: {}}).items()
)
"""The choices in the app's New table form. The page's catalog has their labels, by id."""


def variant_of(rules: GameRules) -> str:
    """Return the name of a game, or "crapless" for that variant of craps."""
    options = rules.options
    return "crapless" if isinstance(options, CrapsParams) and options.crapless else rules.name


def game_title(rules: GameRules) -> Wording:
    """Return the name of a game or of its variant, in English if the catalog has none."""
    if variant_of(rules) == "crapless":
        return Text("terms_crapless")
    return game_named(rules.name).title or rules.name


def is_point_made(board: Board, dice: Sequence[int]) -> bool:
    """Return True if `dice` add up to the point on a craps `board`. False for other games."""
    return bool(board) and board[POINT] == sum(dice)


def side_of(bet_name: str) -> int:
    """Return 1 for a match's bets with the shooter, -1 for those against, and 0 for any other."""
    word, _, number = bet_name.partition(" ")
    sides = {"buy": 1, "lay": -1} if number else {"pass": 1, "dont": -1}
    return sides.get(word, 0)


def session_rules(params: GameParams, rules: GameRules) -> GameRules:
    """Return the rules that settle bets at a table with `rules`. A match's hands all pay alike."""
    return rules_in_hand(rules, 1) if params.hands and rules.name == CRAPS_NAME else rules


def is_in_effect(params: GameParams, option: str) -> bool:
    """Return False if `option` is a house option that the table ignores, as a match does."""
    is_ignored = option in CrapsParams.__struct_fields__ and option not in MATCH_OPTIONS
    return not (params.hands and is_ignored) or option == "allow_unsound"


def odds_terms(rules: GameRules) -> tuple[Text, ...]:
    """Return a label for a table's limit on odds, if its game has one."""
    if not isinstance(rules.options, CrapsParams):
        return ()
    return (Text("terms_odds", {"odds": CRAPS_FORMATS["odds"].show(rules.options.odds)}),)


def deciding_totals(board: Board) -> tuple[int, ...]:
    """Return the totals that decide the point of a craps board, lowest first; () without one."""
    return tuple(sorted((board[POINT], 7))) if board[POINT] else ()


class GameChoice(Record, frozen=True):
    """A table's game number and its encoded house options (empty for the defaults)."""

    game: Annotated[int, msgspec.Meta(ge=1, le=255)]
    options: bytes = b""


def encode_choice(game: int, options: Record | None = None) -> bytes:
    """Encode a game and its house options as the value of `GameParams.rules`."""
    is_default = options is None or options == type(options)()
    choice = GameChoice(game, b"" if is_default else encode(options))
    return b"" if choice == GameChoice(CRAPS) else encode(choice)


def decode_choice(rules: bytes, games: Mapping[int, Game] = GAMES) -> GameChoice | str:
    """Decode `GameParams.rules` into a `GameChoice`, or return an error message."""
    default_game = next(iter(games))
    if not rules:
        return GameChoice(default_game)
    try:
        choice = decode_as(rules, GameChoice)
    except DecodeError as error:
        return f"invalid game choice: {error}"
    if choice.game not in games:
        return f"this version does not support game number {choice.game}"
    if choice == GameChoice(default_game):
        return "non-canonical game choice: the default game must be encoded as empty bytes"
    return choice


def load_games(
    params: GameParams, games: Mapping[int, Game] = GAMES
) -> Mapping[int, GameRules] | str:
    """Load a table's game as a {game number: rules} mapping, or return an error message."""
    choice = decode_choice(params.rules, games)
    if isinstance(choice, str):
        return choice
    game = games[choice.game]
    if game.load_version is None:
        game_rules = game.load(choice.options)
    else:
        game_rules = game.load_version(choice.options, params.rules_version)
    if isinstance(game_rules, str):
        return game_rules
    if choice.options and game_rules.options == type(game_rules.options)():
        return "non-canonical game choice: the default options must be encoded as empty bytes"
    return {choice.game: game_rules}


def valid_rules(params: GameParams) -> GameRules:
    """Load the game rules of a table whose parameters are known to be valid."""
    rules = rules_of_table(params)
    assert not isinstance(rules, str), rules
    return rules


def rules_of_table(params: GameParams) -> GameRules | str:
    """Load the rules of a table's game under its rules version, or return an error message."""
    loaded = load_games(params)
    return loaded if isinstance(loaded, str) else next(iter(loaded.values()))


def named_options(game: int, overrides: Mapping[str, object]) -> Record | str:
    """Build a game's options from values by name and defaults, or return an error message."""
    return parse_options(GAMES[game].options, GAMES[game].name, overrides)


def validate_params(params: GameParams, players: int) -> str | None:
    """Return an error message if `params` are invalid for this number of players, or None."""
    if not 1 <= players <= PLAYERS_MAX:
        return f"{players} players; a table must have 1 to {PLAYERS_MAX}"
    total = params.bank + players * params.buy_in
    if not 1 <= total <= CHIPS_MAX:
        return f"{total} chips in total; a table must have 1 to {CHIPS_MAX}"
    if params.betting_min_ms > params.betting_max_ms:
        return (
            f"betting_max_ms is {params.betting_max_ms}, but the automatic roll cannot come before "
            f"the minimum betting time: raise it, or lower betting_min_ms ({params.betting_min_ms})"
        )
    if params.hands:
        return _validate_match(params)
    return None


def _validate_match(params: GameParams) -> str | None:
    hands, rules = params.hands, rules_of_table(params)
    problem = f"hands is {hands}, but a match"
    if params.minutes:
        return f"{problem} cannot also last {params.minutes} minutes: set one of them to 0"
    if params.max_sessions > 1:
        return f"{problem} has one set of dice, not {params.max_sessions}: set max_sessions to 1"
    if isinstance(rules, str):
        return rules
    if rules.name != CRAPS_NAME:
        return f"{problem} needs a shooter: play craps, or set it to 0"
    if too_high := validate_last_stake(params, rules):
        return as_clause(too_high)
    return None


def validate_offered_params(data: bytes, on_progress: OnProgress = lambda _: None) -> str | None:
    """Return the reason why a joining node should reject these encoded `GameParams`, or None.

    This can take seconds. See `validate_edges`, also for `on_progress`.
    """
    try:
        params = decode_params(data)
    except DecodeError as error:
        return f"they cannot be decoded: {error}"
    rules = rules_of_table(params)
    return rules if isinstance(rules, str) else validate_edges(params, rules, on_progress)


def validate_last_stake(params: GameParams, rules: GameRules) -> Text | None:
    """Return an error message if the table is a match whose last stake is above the buy-in."""
    is_match = params.hands and rules.name == CRAPS_NAME
    if is_match and (stake := stake_in_hand(rules, params.hands)) > params.buy_in:
        return Text("invalid_stake", {"stake": stake, "limit": params.buy_in})
    return None


def validate_edges(params: GameParams, rules: GameRules, on_progress: OnProgress) -> str | None:
    """Return an error message if a bet's house edge is out of bounds, else None.

    The check is skipped for rules that explicitly allow such bets. It is also skipped for a
    built-in preset without a rake, whatever its bet limits, because the test suite checks the
    presets. For all other rules, the exact edges are computed. That takes seconds, so a caller that
    has an event loop must use a thread.

    Args:
        params: The table's parameters.
        rules: The rules that `params` select.
        on_progress: Called with `CHECKING_EDGES` before an exact check, and with "" after it.
    """
    if rules.allows_unsound or (not params.rake_bp and _is_preset(rules)):
        return None
    on_progress(CHECKING_EDGES)
    problem = validate_house_edge(session_rules(params, rules), params.rake_bp)
    on_progress("")
    return problem


def _is_preset(rules: GameRules) -> bool:
    """Return True if the rules equal one of the built-in `PRESETS`, apart from their limits."""
    game = game_named(rules.name)
    presets = (_options_of(preset) for preset in PRESETS if preset.game == game.name)
    return _without_limits(game, rules.options) in (_without_limits(game, each) for each in presets)


def _options_of(preset: Preset) -> Record:
    game = game_named(preset.game)
    formats = game.formats
    values = {
        name: formats[name].read(text) if name in formats else int(text)
        for name, text in preset.rules.items()
        if name in game.options.__struct_fields__
    }
    options = named_options(game.number, values)
    assert not isinstance(options, str), options
    return options


def _without_limits(game: Game, options: Record) -> dict[str, object]:
    """Return the options that can change a house edge, by name.

    A limit only decides which stakes are accepted. It never changes what a stake wins or the vig
    that it pays, and `validate_house_edge` chooses its stakes without regard to the limits.
    """
    return {
        name: value
        for name, value in msgspec.structs.asdict(options).items()
        if not isinstance(value, StakeLimits) and name not in game.other_limits
    }
