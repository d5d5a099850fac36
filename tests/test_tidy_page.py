"""Rules for the web UI's source that Biome does not cover (docs/architecture.md, "The page").

Each check is also tested on a violating example. The patterns rely on Biome's formatting.
"""

import posixpath
import re
from collections.abc import Callable, Iterator
from pathlib import Path, PurePosixPath
from typing import TypeAlias

import pytest

from tests.page_builds import read_page_modules

Check: TypeAlias = Callable[[PurePosixPath, str], Iterator[str]]

LAYERS = (
    "loader",
    "verify",
    "texts",
    "lib",
    "net",
    "game",
    "ui",
    "panels",
    "screens",
    "main.js",
    "site",
)
"""The entries of `node/web/page` that hold code, from the lowest."""
RELATIVE_MODULE = re.compile(r'"(\.\.?/[^"]+\.js)"')
"""Matches the path in any import, also that of a type or a worker."""
COMMENT = re.compile(r"/\*[\s\S]*?\*/|(?<!\S)//.*")
DOM_GLOBAL = re.compile(r"\b(?:document|window|globalThis|matchMedia|addEventListener)\b")
MODULE_VARIABLE = re.compile(r"^(?:export )?(?:let|var) ([^=;]*[^=; ])", re.MULTILINE)
MODULE_OBJECT = re.compile(
    r"^(?:export )?const ([a-z]\w*) =\s+(?:/\*\*.*?\*/ \()?(?:[{\[]|new (?:Weak)?(?:Map|Set)\b)",
    re.MULTILINE,
)
"""Matches a container that can hold state. The names of constant tables are in upper case."""
STATELESS_OBJECTS = {"op"}
"""Objects that only group functions."""
ADD_ON_READERS = {
    "lib/storage.js", "lib/viewer.js", "net/guest.js", "net/servers.js", "panels/invite.js",
    "screens/lobby/parts.js", "screens/table/top_bar.js", "main.js",
}  # fmt: skip
"""The modules whose behavior an add-on changes. As the last layer, `site` is imported by none."""


def page_modules() -> dict[PurePosixPath, str]:
    """Return the source of each JavaScript file by its path in `node/web/page`."""
    return {PurePosixPath(name): source for name, source in read_page_modules().items()}


def check_layers(path: PurePosixPath, source: str) -> Iterator[str]:
    """Report imports from a higher layer or from another screen."""
    layer = path.parts[0]
    if layer not in LAYERS:
        yield "belongs to no layer"
        return
    allowed = LAYERS[: LAYERS.index(layer) + 1]
    for relative in RELATIVE_MODULE.findall(source):
        target = PurePosixPath(posixpath.normpath(path.parent / relative))
        if target.parts[0] not in allowed:
            yield f"imports {target}, but its layer may only import {', '.join(allowed)}"
        elif layer == target.parts[0] == "screens" and target.parts[1] != path.parts[1]:
            yield f"imports {target} from another screen"


def check_add_on(path: PurePosixPath, source: str) -> Iterator[str]:
    """Report further modules that depend on the add-on, and imports of the separate loader."""
    imported = " ".join(RELATIVE_MODULE.findall(source))
    if "/add_on.js" in imported and str(path) not in {*ADD_ON_READERS, "site/install.js"}:
        yield "reads the add-on"
    if "/loader/" in imported:
        yield "imports the loader instead of using `window.loader`"


def check_game_draws_nothing(path: PurePosixPath, source: str) -> Iterator[str]:
    """Report game logic that reaches the DOM directly. `check_layers` keeps it from `ui`."""
    if path.is_relative_to("game"):
        for name in DOM_GLOBAL.findall(COMMENT.sub("", source)):
            yield f"uses {name}, but the game's logic draws nothing"


def check_state(path: PurePosixPath, source: str) -> Iterator[str]:
    """Report state outside the one object of a screen, a panel or a module of the game."""
    layer = path.parts[0]
    if layer not in {"game", "panels", "screens"}:
        return
    objects = [name for name in MODULE_OBJECT.findall(source) if name not in STATELESS_OBJECTS]
    may_have_one = layer != "screens" or path.parts[2:] == ("state.js",)
    surplus = objects[1:] if may_have_one else objects
    for name in MODULE_VARIABLE.findall(source) + surplus:
        yield f"keeps {name} outside its state object"


@pytest.mark.parametrize(
    "check", [check_layers, check_add_on, check_game_draws_nothing, check_state]
)
def test_page_follows_the_rule(check: Check) -> None:
    modules = page_modules()
    assert {path.parts[0] for path in modules} >= set(LAYERS)
    assert [f"{path}: {text}" for path in modules for text in check(path, modules[path])] == []


def test_add_on_is_installed_before_any_module_reads_it() -> None:
    modules, loaded = page_modules(), ["site/install.js"]
    for name in loaded:  # The list grows by what each module imports.
        source = COMMENT.sub("", modules[PurePosixPath(name)])
        for relative in RELATIVE_MODULE.findall(source):
            if (target := posixpath.normpath(f"{name}/../{relative}")) not in loaded:
                loaded.append(target)
    assert "verify/cbor.js" in loaded
    assert ADD_ON_READERS.isdisjoint(loaded)


def test_architecture_lists_the_layers_in_their_order() -> None:
    text = (Path(__file__).parent.parent / "docs/architecture.md").read_text("utf-8")
    section = text.partition("\n## The page\n")[2].partition("\n## ")[0]
    assert tuple(re.findall(r"^- `([\w.]+)`", section, re.MULTILINE)) == LAYERS


@pytest.mark.parametrize(
    ("check", "path", "source"),
    [
        (check_layers, "verify/bets.js", 'import { total } from "../lib/total.js";'),
        (check_layers, "game/betting.js", 'import {\n  toast,\n} from "../ui/dialog.js";'),
        (check_layers, "panels/help.js", 'await import("../screens/table/felt.js");'),
        (check_layers, "screens/table/rail.js", 'import "../lobby/lobby.js";'),
        (check_layers, "main.js", 'import "./site/link.js";'),
        (check_add_on, "game/bets.js", 'import { addOn } from "../lib/add_on.js";'),
        (check_add_on, "main.js", 'import "./loader/loader.js";'),
        (check_layers, "widgets/dial.js", ""),
        (check_game_draws_nothing, "game/betting.js", 'document.title = ""; // Of the window.'),
        (check_state, "screens/table/rail.js", "let timer;"),
        (check_state, "screens/table/rail.js", "const edges = new Map();"),
        (check_state, "screens/table/state.js", "export const state = {};\nconst rolls = [];"),
        (check_state, "panels/invite.js", "const state = {};\nconst a = /** @type {A} */ ({});"),
        (check_state, "game/betting.js", "export let chip = 5;"),
    ],
)
def test_check_reports_exactly_one_violation_in_a_bad_example(
    check: Check, path: str, source: str
) -> None:
    assert len(list(check(PurePosixPath(path), source))) == 1
