"""Games from installed packages: their checks, and the match with a table's manifest.

A package is imported only when its game is needed or listed. Whatever it raises here becomes a
message, so that it cannot affect another game.
"""

from collections.abc import Iterator
from functools import cache, lru_cache

from consensus.encoding import Record, encode
from node.game.definition import PACKAGED, Game, validate_options
from node.game.felt import boxes
from node.game.manifest import Manifest, ManifestError, manifest_of
from node.game.options import rule_help
from node.game.params import RULES_BYTES_MAX
from node.game.rules import GameRules
from node.game_packages import GAMES_GROUP, PackageError, load_offer, offers_in
from node.texts import Text

MANIFEST_BYTES_MAX = RULES_BYTES_MAX - 8
"""The rest of `GameParams.rules` is the game's number and two CBOR heads."""
MESSAGE_CHARS_MAX = 300
"""The most that is shown of a package's own error message."""


def package_problem(name: str, reason: str) -> str:
    """Return the line which says that the installed game `name` cannot be used."""
    packages = (f"{each.package} {each.version}" for each in offers_in(GAMES_GROUP)[name])
    line = f"the game {name} from {' and '.join(packages)} cannot be used: {reason}"
    return "".join(each if each.isprintable() else " " for each in line[:MESSAGE_CHARS_MAX])


@cache
def installed_game(name: str) -> Game | str:
    """Return the game of an entry point in `GAMES_GROUP`, or its `package_problem`."""
    try:
        return _checked_game(load_offer(offers_in(GAMES_GROUP)[name]), name)
    except Exception as error:  # noqa: BLE001  (a package can raise anything)
        return package_problem(name, _reason(error))


def _reason(error: Exception) -> str:
    is_ours = isinstance(error, PackageError | ManifestError)
    return str(error) if is_ours else f"its rules raised {error!r}"


def _checked_game(game: object, name: str) -> Game:
    if not isinstance(game, Game):
        raise PackageError(f"its entry point leads to a {type(game).__name__}, not to a Game")
    if game.number != PACKAGED or game.presets or game.load_version:
        raise PackageError("only a built-in game has a number, presets or load_version")
    if problem := validate_options(game):
        raise PackageError(problem)
    rules, _ = _described(game, name, b"")
    if not name == game.name == rules.name:
        raise PackageError("its entry point, its Game and its rules must have the same name")
    for text in map(str, _texts_of(game, rules)):
        if not text.isprintable():
            raise PackageError(f"its text {text!r} has a character that cannot be printed")
    return game


def _texts_of(game: Game, rules: GameRules) -> Iterator[object]:
    """Yield what the screens show of a game besides its manifest."""
    board = rules.opening_board()
    yield from (game.title, rules.shooter_requirement, *rules.board_labels(board), *game.strategies)
    for rule in rule_help(game.options).values():
        yield from (rule.label, rule.unit, rule.meaning, rule.reference, *rule.choices.values())
    for row in rules.bet_help:
        yield from row
    for area in boxes(rules, board, {}, game.presentation.box_labels(rules, board, {})):
        yield from (area.pays, area.rule, area.closed_reason)


def _described(game: Game, name: str, options: bytes) -> tuple[GameRules, Manifest]:
    if isinstance(rules := game.load(options), str):
        raise PackageError(rules)
    manifest = manifest_of(rules, offers_in(GAMES_GROUP)[name][0].version)
    if (size := len(encode(manifest))) > MANIFEST_BYTES_MAX:
        raise PackageError(
            f"its manifest has {size:,} bytes, but the limit is {MANIFEST_BYTES_MAX:,}: "
            "use fewer bets, or shorter names"
        )
    return rules, manifest


@lru_cache(maxsize=16)
def _edition(name: str, options: bytes) -> tuple[GameRules, Manifest] | str:
    """Return an installed game's rules and manifest under encoded options, or an error message."""
    if isinstance(game := installed_game(name), str):
        return game
    try:
        return _described(game, name, options)
    except Exception as error:  # noqa: BLE001  (the options may come from a peer)
        return _reason(error)


def encode_manifest(game: Game, options: Record) -> bytes | str:
    """Return the encoded manifest of an installed game with `options`, or an error message."""
    edition = _edition(game.name, encode(options))
    return edition if isinstance(edition, str) else encode(edition[1])


def installed_rules(manifest: Manifest) -> GameRules | Text:
    """Return the installed rules that have exactly this manifest, or what the player must do."""
    values = {"game": manifest.name, "version": manifest.version}
    if not (offers := offers_in(GAMES_GROUP).get(manifest.name)):
        return Text("game_not_installed", {**values})
    if isinstance(problem := installed_game(manifest.name), str):
        return Text("game_broken", {**values, "reason": problem})
    if offers[0].version != manifest.version:
        return Text("game_other_version", {**values, "installed": offers[0].version})
    edition = _edition(manifest.name, manifest.options)
    if isinstance(edition, str) or edition[1] != manifest:
        return Text("game_other_edition", {**values})
    return edition[0]
