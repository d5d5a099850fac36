"""HTML reports: self-contained, covering the whole run, and showing the violation."""

import re
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest
from playwright.sync_api import Browser, expect

import netsim
from netsim.checkers.rules import RULES
from netsim.runner.artifacts import DATABASE_FILE, save_run
from netsim.runner.report import ReportError, write_report
from netsim.runner.simulate import simulate
from netsim.scenario.parse import parse_scenario
from node.analysis.html_report import MESSAGES_MAX
from tests.netsim.scenarios import LIVENESS_FAILURE_SCENARIO
from tests.node.analysis.reports import open_report

pytestmark = pytest.mark.extended


LONG_SCENARIO = """
name = "long"
duration = "35s"
nodes.count = 4
link.loss = 0.05
workload.think = "1s"
byzantine = [{strategy = "equivocator", nodes = [3]}]
fault = [{kind = "partition", at = "10s", for = "15s", groups = [[0], [1], [2, 3]]}]
"""


def test_report_is_self_contained_and_shows_first_violation(
    browser: Browser, tmp_path: Path
) -> None:
    outcome, run = simulate(parse_scenario(LIVENESS_FAILURE_SCENARIO), 1, trace_limit=1_000)
    path = write_report(save_run(tmp_path, outcome, run))
    assert not re.search(r"(?:src|href)\s*=|https?://", path.read_text("utf-8"))
    with open_report(browser, path) as page:
        assert page.inner_text("#verdict") == "VIOLATED"
        findings = page.inner_text("#findings")
        assert RULES["L"] in findings  # the rule's description, not only its code
        assert "the last one, partition" in findings
        assert "Byzantine nodes: node 0 (silent)" in findings
        assert "violation" in page.inner_text("#events")
        assert page.inner_text("#command") == f"netsim replay {outcome.token}"
        # The page opens at the violation, and the messages that lead up to it are complete.
        assert re.fullmatch(r"[1-9]\d+ messages shown", page.inner_text("#shown"))


def test_report_shows_bets_rolls_and_the_view_and_block_of_messages(
    browser: Browser, tmp_path: Path
) -> None:
    text = 'name = "play"\nduration = "3s"\nnodes.count = 4\nworkload.think = "300ms"\n'
    outcome, run = simulate(parse_scenario(text), 1, trace_limit=MESSAGES_MAX)
    finals = [event.text.split() for event in run.traces[0] if event.kind == "final"]
    height, _, view = finals[2]
    with open_report(browser, write_report(save_run(tmp_path, outcome, run))) as page:
        assert "Left out" not in page.inner_text("#findings")
        play = page.inner_text("#play")
        assert len(re.findall(r"roll\t\d+ is [1-6] [1-6]", play)) == outcome.counters["rolls"] > 0
        assert re.search(r"node \d\tbet\tbet pass \d+", play)
        assert re.search(r"; player \d [+-]\d", play)
        page.fill("#filter", f"vote view:{view}")
        expect(page.locator("#play td")).to_have_count(0)
        rows = [line.split("\t") for line in page.inner_text("#messages").splitlines()[1:]]
        assert {(row[1], row[2], row[4]) for row in rows} == {(height, view, "vote")}


def test_report_of_long_run_shows_its_early_partition_stall_and_conviction(
    browser: Browser, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    shown, limit = 500, 1_000
    monkeypatch.setattr("node.analysis.html_report.MESSAGES_MAX", shown)
    outcome, run = simulate(parse_scenario(LONG_SCENARIO), 1, trace_limit=limit)
    directory = save_run(tmp_path, outcome, run)
    events = run.traces[0]
    assert sum(event.peer >= 0 for event in events) == limit
    assert run.traffic[0].complete_from_ms > 25_000  # after the partition
    heights = [int(event.text.split()[0]) for event in events if event.kind == "final"]
    assert heights == list(range(1, len(heights) + 1))
    with closing(sqlite3.connect(directory / DATABASE_FILE)) as db:
        [(sent,)] = db.execute("SELECT sum(frames) FROM traffic")
    assert sent > limit

    path = write_report(directory)
    with open_report(browser, path) as page:
        assert page.inner_text("#verdict") == "PASSED"
        counts = rf"{len(heights)} finalized blocks, [1-9]\d* view changes?, {sent:,} messages"
        assert re.search(counts, page.inner_text("#overview-heading"))
        assert f"{sent - shown:,} of {sent:,} messages" in page.inner_text("#findings")
        listed = page.inner_text("#events")
        assert "partition 0 | 1 | 2 3, for 15.0 s" in listed
        assert "evidence\tagainst node 3" in listed
        assert listed.count("node 3\tconviction") == 1
        stall = re.search(r"longest (\S+) s from (\S+) s", page.inner_text("#intervals-heading"))
        assert stall is not None
        assert float(stall[1]) >= 15
        assert float(stall[2]) < 10.5
        assert page.inner_text("#shown").startswith(f"{shown} messages shown; those before")


def test_every_violation_rule_has_a_description() -> None:
    sources = [path.read_text("utf-8") for path in Path(netsim.__file__).parent.rglob("*.py")]
    raised = {
        rule
        for text in sources
        for rule in re.findall(r'InvariantViolationError\(\s*f?"([\w-]+)', text)
    }
    assert len(raised) > 25
    assert raised <= set(RULES), raised - set(RULES)


def test_report_fails_for_directory_without_saved_run(tmp_path: Path) -> None:
    with pytest.raises(ReportError, match="does not contain a saved run"):
        write_report(tmp_path)


@pytest.mark.simulation
@pytest.mark.posix("creating a symbolic link needs a privilege on Windows")
def test_report_replaces_a_link_instead_of_writing_through_it(tmp_path: Path) -> None:
    scenario = parse_scenario('name = "short"\nduration = "100ms"\n[nodes]\ncount = 1\n')
    directory = save_run(tmp_path, *simulate(scenario, 1, trace_limit=100))
    (own := tmp_path / "notes.txt").write_text("my own file")
    (directory / "report.html").symlink_to(own)
    write_report(directory)
    assert own.read_text("utf-8") == "my own file"
