"""The groups, standings and phones in the data directories of earlier releases play on."""

import json
import os
import tempfile
from pathlib import Path
from urllib.parse import urljoin

import pytest

from node.web.static_files import served_page
from tests.e2e.rooms import Player, Room, on_loopback, room
from tests.frozen import EXPECTED_FILE, FROZEN, PHONE_FILE, lasting_facts, thaw
from tests.node.processes import (
    ROOT,
    UNTIMED_RULES,
    read_files,
    run_checked,
)
from tests.node.web.apps import App, State
from tests.node.web.playing import place_first_bet

__all__ = ["room"]

pytestmark = pytest.mark.extended


def return_to_lobby(room: Room, link: str, storage: dict[str, str]) -> Player:
    """Open a lobby's link in a browser with this local storage. Cleo gets in without a tap."""
    cleo = room.phone("Cleo", urljoin(link, served_page().urls["icon.svg"]))  # It runs no script.
    cleo.page.evaluate("(items) => { Object.assign(localStorage, items); }", storage)
    cleo.page.goto(on_loopback(link))
    cleo.sees("You’re in, Cleo.")
    return cleo


def restore(frozen: Path, root: Path) -> State:
    """Copy a frozen directory to `root`, check what is read from it, and return those facts."""
    for content in read_files(frozen).values():
        assert not any(os.fsencode(p) + b"/" in content for p in (ROOT, tempfile.gettempdir()))
    thaw(frozen, root)
    expected: State = json.loads((frozen / EXPECTED_FILE).read_bytes())
    output, errors = run_checked("standings", "--json", "--data", root)
    assert (errors, lasting_facts(root, json.loads(output))) == ("", expected)
    return expected


def open_next_lobby(app: App) -> State:
    (group,) = app.wait_for_stage("home")["groups"]
    assert len(group["games"]) == 2
    return app.open_lobby(group=group["id"], keep_stacks=True, rules=UNTIMED_RULES)


@pytest.mark.process
@pytest.mark.parametrize("version", sorted(path.name for path in FROZEN.glob("0.*/")))
def test_frozen_directory_is_read_and_its_group_plays_on(version: str, tmp_path: Path) -> None:
    expected = restore(FROZEN / version, root := tmp_path / "Anna")
    with App(root) as app:
        open_next_lobby(app)
        app.start_game()
        facts = lasting_facts(root, app.call("standings"))
        assert facts["stacks"] == {"Anna": expected["stacks"]["Anna"]}
        assert facts["nets"] == expected["nets"]


@pytest.mark.process
def test_frozen_match_keeps_its_win_and_a_killed_one_counts(tmp_path: Path) -> None:
    """Release 0.4.0 made this directory. Both computers were killed in their second match."""
    restore(FROZEN / "0.4.0-unfinished", root := tmp_path / "Anna")
    with App(root) as app:
        (group,) = app.wait_for_stage("home")["groups"]
    assert {row["name"]: row["wins"] for row in group["people"]} == {"Anna": 0, "Ben": 1}
    assert [(game["net"], game["winners"], game["can_resume"]) for game in group["games"]] == [
        (-5, [], False),
        (-20, ["Ben"], False),
    ]


@pytest.mark.parametrize(
    "version", sorted(path.parent.name for path in FROZEN.glob(f"*/{PHONE_FILE}"))
)
def test_frozen_phone_keeps_its_seat_in_the_next_game(
    version: str, room: Room, tmp_path: Path
) -> None:
    """No phone played in `0.3.0`, so `0.3.0-phone` was made later with the same release."""
    frozen, root = FROZEN / version, tmp_path / "Anna"
    expected, storage = restore(frozen, root), json.loads((frozen / PHONE_FILE).read_bytes())
    with App(root) as app:
        cleo = return_to_lobby(room, open_next_lobby(app)["lobby"]["link"], storage)
        app.start_game()
        app.call("operations", {"op": "sit"})  # Or Anna's computer counts as the table.
        place_first_bet(cleo.page)
        _, key = app.wait_for_view(lambda view: len(view["players"]) == 2)["member_keys"]
        assert expected["roster"][key] == "Cleo"
        facts = lasting_facts(root, app.call("standings"))
        del expected["stacks"]["Ben"]
        for fact in "roster", "stacks", "nets":
            assert facts[fact] == expected[fact], fact
    assert room.errors == []
