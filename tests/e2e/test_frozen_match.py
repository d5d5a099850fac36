"""The match and the lobby that a release has left open go on, and this checkout can be frozen."""

import json
from urllib.parse import urljoin

import pytest

from node.storage.app_settings import update_app_settings
from node.storage.config import DataDir
from node.storage.watermark import SigningWatermark
from node.web.static_files import served_page
from tests.e2e.freeze import MATCH_RULES, freeze
from tests.e2e.rooms import on_loopback, room
from tests.frozen import PHONE_FILE, RELEASES, unpack
from tests.harness.ports import free_ports
from tests.node.processes import run_checked, wait_until
from tests.node.web.apps import App
from tests.node.web.conftest import TAP_JS

__all__ = ["room"]

pytestmark = pytest.mark.extended

RESUMABLE = [release for release in RELEASES if release != "0.5.0"]


def unpack_as_original(release, root):
    """Unpack samples as if they had been updated in place. A node would not vote from a copy."""
    expected = unpack(release, root)
    for table in root.glob("unfinished/*/tables/*"):
        mark = SigningWatermark(table, bytes.fromhex(table.name))
        assert mark.exists
        mark.raise_to(*mark.position)  # Stores the new file's inode number.
    for settings in root.glob("*/*/bitcraps-app.bin"):
        update_app_settings(DataDir(settings.parent), guest_port=free_ports(1)[0])
    return expected


def ask(*arguments):
    return json.loads(run_checked(*arguments, "--json")[0])


def play_to_the_end(apps, phone):
    def take_turns():
        for app in apps:
            state = app.call("table")
            view, operations = state["view"], [{"op": "sit"}]
            if not state["point"] and not view["players"][view["me"]]["bets"]:
                operations.append({"op": "bet", "bet": "pass", "amount": view["match"]["stake"]})
            app.call("operations", [*operations, {"op": "ready"}, {"op": "roll"}])
        phone.locator("#primary").evaluate_all(f"(all) => all.forEach((one) => ({TAP_JS})(one))")
        return view["ended"]

    wait_until(take_turns)


@pytest.mark.parametrize("release", RESUMABLE)
def test_unfinished_match_is_finished_with_its_bets_its_phone_and_its_rules(
    release, room, tmp_path
):
    expected, root = unpack_as_original(release, tmp_path), tmp_path / "unfinished"
    (old,) = (each for path, each in expected["tables"].items() if "unfinished/Anna" in path)
    with App(root / "Anna") as anna:
        view = anna.wait_for_view(lambda view: view["players"])  # Without Ben, nothing moves.
        assert [view[key] for key in ("chain", "height", "state_root")] == [
            old["status"][key] for key in ("chain_id", "height", "state_root")
        ]
        state = anna.call("table")
        assert state["point"]
        assert all(player["bets"] for player in state["view"]["players"])
        assert f"Field 12 pays: {MATCH_RULES['field_12']} to 1" in state["terms"]
        wait_until(lambda: anna.call("table")["guest_address"])
        link = on_loopback(
            "http://{guest_address}/#invite={guest_invite}".format(**anna.call("table"))
        )
        cleo = room.phone("Cleo", urljoin(link, served_page().urls["icon.svg"]))
        storage = json.loads((root / PHONE_FILE).read_bytes())
        cleo.page.evaluate("(items) => { Object.assign(localStorage, items); }", storage)
        cleo.page.goto(link)
        cleo.page.locator("#players .me").wait_for(state="attached")
        with App(root / "Ben") as ben:
            ben.wait_for_stage("table")
            play_to_the_end([anna, ben], cleo.page)
            cleo.page.locator("#results").wait_for()
            last = ben.wait_for_view(lambda view: view["ended"])
            assert (last["chain"], last["member_keys"]) == (view["chain"], view["member_keys"])
            assert last["match"]["is_over"]
            for app in anna, ben:
                app.call("next-game", {})
            anna.wait_for_view(lambda new: new["chain"] != view["chain"] and new["players"][2:])
    table = "--data", root / "Ben", "--table", view["chain"]
    report = ask("verify", *table)
    assert (report["ended"], report["rolls"]) == (True, last["rolls"])
    run_checked("prove", *table, "--roll", 1, "--out", tmp_path / "proof")
    (roll,) = ask("verify", tmp_path / "proof")["rolls"]
    first = next(each for each in expected["events"]["unfinished/Ben"] if each["kind"] == "roll")
    assert first["text"].startswith("1 is {} {}".format(*roll["dice"]))
    assert room.errors == []


@pytest.mark.process
@pytest.mark.parametrize("release", RESUMABLE)
def test_open_lobby_is_reopened(release, tmp_path):
    expected = unpack_as_original(release, tmp_path)["lobby"]
    with App(tmp_path / "lobby/Anna") as anna:
        lobby = anna.wait_for_stage("lobby")["lobby"]
    assert (lobby["table"], lobby["group"]) == (expected["table"], expected["group"])
    assert lobby["link"].split("#")[1].split("&")[0] in expected["link"]  # The phones' secret.


def test_this_checkout_can_be_frozen(room, tmp_path):
    with room.phone("Cleo", "about:blank").page as phone:
        frozen = freeze(None, tmp_path / "frozen", phone)
    expected = unpack(frozen, tmp_path)
    report = ask("verify", tmp_path / "finished/Anna")
    assert (report["ended"], len(report["moves"]), len(report["dealers"])) == (True, 1, 2)
    for path, table in expected["tables"].items():
        data_dir, _, table_id = path.partition("/tables/")
        status = ask("status", "--data", tmp_path / data_dir, "--table", table_id)
        assert status["state_root"] == table["status"]["state_root"]
