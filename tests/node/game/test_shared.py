"""Code that all games share must not import a specific game or use its vocabulary."""

import ast
import io
import re
import tokenize
from collections.abc import Iterator
from pathlib import Path, PurePosixPath

import pytest

ROOT = Path(__file__).parents[3]
REGISTRIES = ("node/game/registry.py",)
"""The module that lists all games, so that no other module has to import them."""
GAME_SPECIFIC = (
    "node/game/craps",
    "node/game/sicbo",
    "node/views/calls.py",  # Only craps has matches, whose calls are about the point.
    "node/web/state/feed.py",  # The web UI shows the puck.
)
MATCHES = "node.game.craps.match"
"""Shared code may import this, because a match is a format of the table that only craps has."""
GAME_TERMS = re.compile(
    r"\b(?:craps|crapless|puck|come-?outs?|seven-?outs?|hardways?|line bets?|pass lines?"
    r"|don'?t pass|dont|point ?on|points? is|makes? (?:a|the) point"
    r"|sic ?bo)\b",
    re.IGNORECASE,
)
"""Terms that belong to one game. "Shooter" is not among them, because every game has one."""

ALLOWED_PHRASES = re.compile(r"docs/craps\.md|Play craps with friends")
"""The path of the rules document, and the product description in `bitcraps --help`."""


def shared_modules() -> list[PurePosixPath]:
    """Return the paths of the node's modules that must work with any game."""
    paths = (PurePosixPath(path.relative_to(ROOT).as_posix()) for path in ROOT.glob("node/**/*.py"))
    return sorted(
        path
        for path in paths
        if str(path) not in REGISTRIES
        and not any(path.is_relative_to(prefix) for prefix in GAME_SPECIFIC)
    )


def game_terms(source: str) -> Iterator[str]:
    """Yield each game-specific term in a module's names, strings and comments, with its line."""
    if not GAME_TERMS.search(source.replace("_", " ")):  # Much faster than the tokenizer.
        return
    for token in tokenize.generate_tokens(io.StringIO(source).readline):
        # Split names at underscores, so that `puck_width` matches. "BitCraps" does not match.
        text = token.string.replace("_", " ") if token.type == tokenize.NAME else token.string
        if token.line.startswith(f"from {MATCHES} import "):
            continue
        for match in GAME_TERMS.finditer(ALLOWED_PHRASES.sub("", text)):
            yield f"line {token.start[0]}: {match.group()}"


def game_imports(source: str) -> Iterator[str]:
    """Yield the game-specific modules that a module imports."""
    for node in ast.walk(ast.parse(source)):
        names = [alias.name for alias in node.names] if isinstance(node, ast.Import) else []
        if isinstance(node, ast.ImportFrom):
            names = [f"{node.module}.{alias.name}" for alias in node.names]
        for name in names:
            if name.startswith(f"{MATCHES}."):
                continue
            if re.match(r"node\.(?:game|strategies)\.(?:craps|sicbo)\b", name):
                yield name


@pytest.mark.slow
@pytest.mark.parametrize("path", shared_modules(), ids=str)
def test_shared_module_does_not_mention_or_import_a_specific_game(path: PurePosixPath) -> None:
    source = (ROOT / path).read_text(encoding="utf-8")
    assert [*game_terms(source), *game_imports(source)] == []


def test_game_term_and_import_detectors_match_known_examples() -> None:
    assert len(shared_modules()) > 40
    assert list(game_terms("# the puck is off\n")) == ["line 1: puck"]
    assert list(game_terms('x = "a line bet"\n')) == ["line 1: line bet"]
    assert list(game_terms("puck_width = 1\n")) == ["line 1: puck"]
    assert list(game_terms('"""`bitcraps demo` of BitCraps."""\n')) == []
    assert list(game_imports("from node.game.craps import dice\n")) == ["node.game.craps.dice"]
    assert list(game_imports("from node.game import craps\n")) == ["node.game.craps"]


def test_game_term_and_import_detectors_flag_the_craps_modules() -> None:
    for path in ("node/game/craps/rules.py", "node/game/craps/strategies.py"):
        source = (ROOT / path).read_text(encoding="utf-8")
        assert [*game_terms(source), *game_imports(source)]
