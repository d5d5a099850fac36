"""The games that this program can play: the built-in ones, and those of installed packages.

A table plays one game, possibly in several sessions at once. `GameParams.rules` selects the game
and its house options. It is empty for the first game with default options, and an encoded
`GameChoice` otherwise. Shared code reaches what only one game has through that game's `Game`.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import lru_cache
from typing import Annotated, TypeAlias

import msgspec

from consensus.encoding import DecodeError, Record, decode_as, encode
from node.game.craps.game import GAME as CRAPS_GAME
from node.game.craps.match import session_rules, validate_last_stake
from node.game.definition import PACKAGED, Game as Game
from node.game.manifest import Manifest, ManifestError, decode_manifest, outcome_index
from node.game.odds import validate_house_edge
from node.game.options import StakeLimits, load_options, parse_options
from node.game.packaged import encode_manifest, installed_game, installed_rules, package_problem
from node.game.params import CHIPS_MAX, PLAYERS_MAX, GameParams, decode_params
from node.game.presentation import Presentation
from node.game.rules import GameRules
from node.game.sicbo.game import GAME as SICBO_GAME
from node.game.versions import PACKAGED_GAMES_RULES
from node.game_packages import GAMES_GROUP, offers_in
from node.texts import Text, Wording, as_clause

OnProgress: TypeAlias = Callable[[Wording], None]
"""A callback that shows the player what they are waiting for. An empty string clears the text."""

CHECKING_EDGES = Text("progress_edges")

CRAPS = CRAPS_GAME.number
SICBO = SICBO_GAME.number
GAMES: Mapping[int, Game] = {CRAPS: CRAPS_GAME, SICBO: SICBO_GAME}
"""The built-in games, by number."""
BUILT_IN: Mapping[str, Game] = {game.name: game for game in GAMES.values()}
DEFAULT_GAME = CRAPS_GAME.name


class Preset(msgspec.Struct, frozen=True):
    """A game with a set of rules. `rules` has the values that differ from the default.

    `title` is empty if the page's catalog has a label for `id`. `limits` are those of the main
    bets, unless the form's defaults apply.
    """

    id: str
    game: str
    rules: Mapping[str, str]
    title: Wording = ""
    limits: tuple[int, ...] = ()


PRESETS = tuple(
    Preset(preset_id, game.name, rules)
    for game in GAMES.values()
    for preset_id, rules in (game.presets or {game.name: {}}).items()
)
"""The built-in choices in the app's New table form."""
_TAKEN_NAMES = (*BUILT_IN, *(preset.id for preset in PRESETS))


def _packaged_game(name: str) -> Game | str:
    if name in _TAKEN_NAMES:
        return package_problem(name, "a built-in game or preset has that name")
    return installed_game(name)


def _packaged_games() -> Iterator[Game | str]:
    return map(_packaged_game, offers_in(GAMES_GROUP))


def all_games() -> tuple[Game, ...]:
    """Return the built-in games, and then the installed ones that can be used."""
    return *GAMES.values(), *(game for game in _packaged_games() if isinstance(game, Game))


def package_problems() -> tuple[str, ...]:
    """Return one line for each installed game that cannot be used."""
    return tuple(problem for problem in _packaged_games() if isinstance(problem, str))


def all_presets() -> tuple[Preset, ...]:
    """Return `PRESETS`, and then one with the standard rules of each installed game."""
    installed = (game for game in all_games() if game.number == PACKAGED)
    return *PRESETS, *map(_standard_preset, installed)


def _standard_preset(game: Game) -> Preset:
    values = msgspec.structs.astuple(game.options())
    main = next(value for value in values if isinstance(value, StakeLimits))
    return Preset(game.name, game.name, {}, game.title or game.name, (main.minimum, main.maximum))


def find_game(name: str) -> Game | str:
    """Return the game with this name, or an error message."""
    if name in BUILT_IN:
        return BUILT_IN[name]
    if name in offers_in(GAMES_GROUP):
        return _packaged_game(name)
    return f"unknown game {name[:40]!r}; choose from {', '.join(g.name for g in all_games())}"


def game_named(name: str) -> Game:
    """Return the game with this name, which must be usable."""
    game = find_game(name)
    assert isinstance(game, Game), game
    return game


def presentation_of(name: str) -> Presentation:
    """Return what the screens show of a game. One that this program lacks gets the defaults."""
    game = find_game(name)
    return game.presentation if isinstance(game, Game) else Presentation()


def game_title(rules: GameRules) -> Wording:
    """Return the name of a game or of its variant, in English if the catalog has none."""
    game = game_named(rules.name)
    return game.presentation.variant_title(rules) or game.title or game.name


def outcome_name(rules: GameRules, dice: Sequence[int]) -> str:
    """Return the name of a roll's outcome, or "" for a built-in game, whose dice say it all."""
    if rules.name in BUILT_IN or not dice:
        return ""
    return rules.outcome_names[outcome_index(rules, dice)]


class GameChoice(Record, frozen=True):
    """A table's game number and its encoded house options (empty for the defaults).

    With the number `PACKAGED`, `options` is a `Manifest`.
    """

    game: Annotated[int, msgspec.Meta(ge=1, le=255)]
    options: bytes = b""


def encode_choice(game: int, options: Record | None = None) -> bytes:
    """Encode a built-in game and its house options as the value of `GameParams.rules`."""
    is_default = options is None or options == type(options)()
    choice = GameChoice(game, b"" if is_default else encode(options))
    return b"" if choice == GameChoice(CRAPS) else encode(choice)


def choice_for(game: Game, options: Record) -> bytes | str:
    """Return the value of `GameParams.rules` for any game, or an error message."""
    if game.number != PACKAGED:
        return encode_choice(game.number, options)
    manifest = encode_manifest(game, options)
    return manifest if isinstance(manifest, str) else encode(GameChoice(PACKAGED, manifest))


def decode_choice(rules: bytes, games: Mapping[int, Game] = GAMES) -> GameChoice | str:
    """Decode `GameParams.rules` into a `GameChoice`, or return an error message."""
    default_game = next(iter(games))
    if not rules:
        return GameChoice(default_game)
    try:
        choice = decode_as(rules, GameChoice)
    except DecodeError as error:
        return f"invalid game choice: {error}"
    if choice.game == PACKAGED:
        try:
            name = decode_manifest(choice.options).name
        except ManifestError as error:
            return f"invalid game choice: {error}"
        return "invalid game choice: a built-in name" if name in _TAKEN_NAMES else choice
    if choice.game not in games:
        return f"this version does not support game number {choice.game}"
    if choice == GameChoice(default_game):
        return "non-canonical game choice: the default game must be encoded as empty bytes"
    return choice


@lru_cache(maxsize=32)
def manifest_in(rules: bytes) -> Manifest | None:
    """Return the manifest in `GameParams.rules`, or None for a built-in or invalid choice."""
    choice = decode_choice(rules)
    if isinstance(choice, str) or choice.game != PACKAGED:
        return None
    return decode_manifest(choice.options)


def missing_package(rules: bytes) -> Text | None:
    """Return what the player must install for the game in `GameParams.rules`, or None."""
    manifest = manifest_in(rules)
    found = None if manifest is None else installed_rules(manifest)
    return found if isinstance(found, Text) else None


def missing_package_in(params: bytes) -> Text | None:
    """Like `missing_package`, for encoded `GameParams`. None also if they are malformed."""
    try:
        return missing_package(decode_params(params).rules)
    except DecodeError:
        return None


def with_installed_edition(params: GameParams) -> GameParams | None:
    """Return the parameters for a next game with the installed package, or None without one.

    The house options are kept if this edition accepts them.
    """
    manifest = manifest_in(params.rules)
    if manifest is None or isinstance(game := find_game(manifest.name), str):
        return None
    for encoded in (manifest.options, b""):
        options = load_options(game.options, game.name, encoded)
        if not (isinstance(options, str) or isinstance(choice := choice_for(game, options), str)):
            return msgspec.structs.replace(params, rules=choice)
    return None


def load_games(
    params: GameParams, games: Mapping[int, Game] = GAMES
) -> Mapping[int, GameRules] | str:
    """Load a table's game as a {game number: rules} mapping, or return an error message."""
    choice = decode_choice(params.rules, games)
    if isinstance(choice, str):
        return choice
    if choice.game == PACKAGED:
        if params.rules_version < PACKAGED_GAMES_RULES:
            return f"rules version {params.rules_version} has only the built-in games"
        found = installed_rules(decode_manifest(choice.options))
        return as_clause(found) if isinstance(found, Text) else {PACKAGED: found}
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
    if rules.name != CRAPS_GAME.name:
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
    options = parse_options(game.options, game.name, values)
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
