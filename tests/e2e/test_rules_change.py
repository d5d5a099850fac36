"""A table keeps its rules in a program whose newest rules pay the field differently."""

from pathlib import Path

import pytest

from node.game.versions import NEWEST_RULES
from node.storage.config import DataDir
from node.storage.table_file import load_table
from tests.e2e.newer_program import NewerApp, newer, run_newer, start_python
from tests.english import english
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.harness.ports import free_ports
from tests.node.processes import ROOT
from tests.node.web.apps import App, roll_once, running_app, start_together

__all__ = ["newer"]

pytestmark = [pytest.mark.extended, pytest.mark.process]

OLD_PAYOUTS, NEW_PAYOUT = {-100, 100, 200}, 700
API_PROGRAM = """
import sys, trio
from pathlib import Path
from node.api import host_table, join_table

async def main(root, port):
    rules, saved = {"betting_min_ms": 0, "rebuys_max": 7}, root / "invite"
    listen = f"127.0.0.1:{port}"
    async with host_table("Anna", seats=2, rules=rules, data_dir=root / "a", listen=listen) as anna:
        if not saved.exists():
            saved.write_text(anna.invite)
        async with join_table(saved.read_text(), "Ben", data_dir=root / "b") as ben:
            await (await ben.sit()).bet("field 10")
            view = await ben.view()
            print(view.chain, sum(bet.stake for bet in view.own.bets))

trio.run(main, Path(sys.argv[1]), sys.argv[2])
"""


def run_python(package_root: Path, *arguments: str | Path) -> str:
    process = start_python(package_root, *arguments)
    output, errors = process.communicate(timeout=5 * TIMEOUT_SECONDS)
    assert process.returncode == 0, output + errors
    return output


def field_payout(*apps: App) -> int:
    """Play a roll in which everybody has 100 on the field, and return what that bet won."""
    roll_once({app: {"field": 100} for app in apps})
    last = max(apps[0].call("table")["view"]["recent_rolls"], key=lambda roll: roll["number"])
    (chips,) = {payout["chips"] for payout in last["payouts"] if payout["name"] == "field"}
    return chips


def current_version(app: App) -> int:
    return load_table(DataDir(app.data_dir).current().table, needs_rules=False).descriptor.version


def at_next_table(old: dict, *apps: App) -> None:
    for app in apps:
        app.wait_for_view(lambda view: view["chain"] != old["chain"] and view["me"] >= 0)


def test_old_game_keeps_its_payout_and_the_next_game_has_the_new_one(
    newer: Path, tmp_path: Path
) -> None:
    with running_app(tmp_path / "Anna") as anna, running_app(tmp_path / "Ben") as ben:
        start_together(anna, ben)
        assert field_payout(anna, ben) in OLD_PAYOUTS
        anna.kill()
        with NewerApp(newer, anna.data_dir) as updated:
            for app in updated, ben:
                view = app.wait_for_view(lambda view: view["version_text"])
                assert "Ben must update to play with Anna" in english(view["version_text"])
                assert view["quorum_shortfall"]
            updated.kill()
        ben.kill()
    with NewerApp(newer, anna.data_dir) as anna:
        with NewerApp(newer, ben.data_dir) as ben:
            assert field_payout(anna, ben) in OLD_PAYOUTS
            assert not anna.call("table")["view"]["version_text"]
            ben.call("app/home", {})
        stopped = anna.wait_for_view(lambda view: view["next_game"]["computers"] == ["Anna"])
        anna.call("next-game", {"shown": stopped["next_game"]["shown"]})
        at_next_table(stopped, anna)
        assert field_payout(anna) in OLD_PAYOUTS
        assert current_version(anna) == NEWEST_RULES
        anna.call("operations", {"op": "end_game"})
        ended = anna.wait_for_view(lambda view: view["ended"] and view["next_game"]["is_possible"])
        run_newer(
            newer, "prove", "--data", anna.data_dir, "--roll", "1", "--out", tmp_path / "proof"
        )
        run_newer(newer, "verify", tmp_path / "proof")
        run_newer(newer, "verify", "--data", anna.data_dir)
        anna.call("next-game", {})
        at_next_table(ended, anna)
        assert field_payout(anna) == NEW_PAYOUT
        assert current_version(anna) == NEWEST_RULES + 1
    run_newer(newer, "verify", "--data", anna.data_dir)
    report, _ = run_newer(newer, "log", ben.data_dir, code=1)  # It reports the kill.
    assert "2 rolls, up to block" in report


def test_stored_lobby_reopens_with_the_newest_rules_and_its_old_link(
    newer: Path, tmp_path: Path
) -> None:
    with running_app(tmp_path / "Anna") as anna:
        old = anna.open_lobby(rules={"rebuys_max": "7"})["lobby"]
        anna.kill()
    with NewerApp(newer, anna.data_dir) as anna, running_app(tmp_path / "Ben") as ben:
        assert anna.wait_for_stage("lobby")["lobby"]["terms"] == old["terms"]
        ben.call("app/join", {"nickname": "Ben", "link": old["link"]})
        assert "update yours" in english(ben.wait_for(lambda state: state["error"])["error"])
        ben.stop()
        with NewerApp(newer, ben.data_dir) as updated:
            updated.join_lobby("Ben", old["link"])
            anna.wait_for(lambda state: not state["lobby"]["agreement"]["waiting_for"])
            anna.start_game()
            assert current_version(anna) == NEWEST_RULES + 1


def test_program_returns_to_its_game_with_its_rules_and_its_old_invite(
    newer: Path, tmp_path: Path
) -> None:
    arguments = "-c", API_PROGRAM, tmp_path, str(free_ports(1)[0])
    chain, stake = run_python(ROOT, *arguments).split()
    assert (stake, run_python(newer, *arguments).split()) == ("10", [chain, "20"])


def test_nobody_leads_a_node_back_to_older_rules(newer: Path, tmp_path: Path) -> None:
    cases = Path(__file__).with_name("older_rules_cases.py")
    options = "-o", f"pythonpath={newer}", "-p", "no:cacheprovider", "--basetemp", tmp_path
    run_python(newer, "-m", "pytest", "-q", *options, cases)
