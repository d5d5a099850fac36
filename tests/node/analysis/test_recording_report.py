"""`bitcraps log report` writes the simulator's HTML report for recordings."""

import json
import re
from collections import Counter
from collections.abc import Sequence
from pathlib import Path

import pytest
from playwright.sync_api import Browser

from netsim.runner.simulate import simulate
from netsim.scenario.parse import parse_scenario
from node.analysis.event_log import LOST, UNKNOWN, MessageStatistics, TraceEvent
from node.analysis.html_report import Period, Report, TableReport, render_report
from node.analysis.recording_report import report_of_recordings
from node.analysis.sources import find_sources
from node.analysis.tables import group_by_table
from node.time_format import format_duration, format_time
from tests.node.analysis.recordings import LogCommand, record_scenario
from tests.node.analysis.reports import open_report

pytestmark = pytest.mark.extended

SCENARIO = """
name = "cheat"
duration = "6s"
nodes.count = 4
workload.think = "300ms"
byzantine = [{strategy = "equivocator", nodes = [3]}]
fault = [{kind = "partition", at = "2s", for = "2s", groups = [[0], [1, 2, 3]]}]
"""


@pytest.mark.slow
@pytest.mark.simulation
def test_report_of_recordings_agrees_with_the_trace_of_the_simulator(tmp_path: Path) -> None:
    _, run = simulate(parse_scenario(SCENARIO), 1, trace_limit=10_000)
    record_scenario(SCENARIO, tmp_path)
    honest = range(3)
    sources = find_sources([tmp_path / f"node-{slot}" for slot in honest])
    report = report_of_recordings(group_by_table(sources))
    events = report.tables[1].events

    for kind in ("final", "view-change", "conviction", "bet", "betting-closed", "roll"):
        expected = [(event.host, event.text) for event in run.traces[0] if event.kind == kind]
        assert [(event.host, event.text) for event in events if event.kind == kind] == expected
        assert expected
    assert any(event.kind == "evidence" for event in events)

    def outcomes(trace: Sequence[TraceEvent]) -> Counter[tuple[object, ...]]:
        # The simulator discards what is sent at 0 ms to a host that boots later in that instant.
        return Counter(
            (event.host, event.peer, event.size, event.at_ms == LOST, event.kind, event.view)
            for event in trace
            if event.host in honest and event.peer in honest and 0 < event.ms < 5_000
        )

    assert outcomes(events) == outcomes(run.traces[0])
    assert any(is_lost for *_, is_lost in outcomes(events))
    assert {event.at_ms for event in events if event.peer == 3} == {UNKNOWN}
    assert any(event.host == 3 and event.peer >= 0 for event in events)
    assert "There is no recording of player 3." in report.notes[-1]


def test_report_lists_the_incidents_of_the_summary_and_replaces_no_file(
    browser: Browser, faulty_table: Path, log: LogCommand, tmp_path: Path
) -> None:
    path = tmp_path / "game.html"
    assert log("report", faulty_table, "--out", path) == (0, f"{path}\n")
    incidents = json.loads(log("summary", faulty_table, "--json")[1])["incidents"]
    assert incidents
    with open_report(browser, path) as page:
        assert page.inner_text("#verdict") == "PROBLEMS FOUND"
        findings = page.inner_text("#findings")
        for incident in incidents:
            lost = format_duration(incident["lost"])
            assert f"lost {lost}\t{incident['kind']}\t{incident['text']}" in findings
            assert format_time(incident["start"]) in findings
            assert "blocks {}..{}".format(*incident["heights"]) in findings
        positions = [findings.index(incident["text"]) for incident in incidents]
        assert positions == sorted(positions)
        assert "\tstall\t" in findings
        assert re.search(r"longest (9|10)\.\d s", page.inner_text("#intervals-heading"))
    code, text = log("report", faulty_table, "--out", path)
    assert (code, "already exists" in text) == (2, True)


def test_report_of_many_events_is_small_and_says_what_it_left_out(
    browser: Browser, tmp_path: Path
) -> None:
    events = [
        TraceEvent(second * 1_000, host, kind, text=text, block=second)
        for second in range(1, 30_001)
        for host, kind, text in ((-1, "final", f"{second}"), (0, "bet", "bet field 5"))
        if not 100 < second < 110
    ]
    table = TableReport(names=["Anna"], events=events, traffic=MessageStatistics(), periods=[])
    report = Report(
        title="", description="", verdict="ok", verdict_text="", tables={0: table}, facts=[]
    )
    (path := tmp_path / "report.html").write_bytes(render_report(report))
    assert path.stat().st_size < 500_000
    with open_report(browser, path) as page:
        assert '25,991 of 29,991 "bet" events' in page.inner_text("#findings")
        assert "29,991 finalized blocks" in page.inner_text("#overview-heading")
        assert "longest 10.0 s from 100.0 s" in page.inner_text("#intervals-heading")
        assert "3,900 more" in page.inner_text("#play")


def test_markup_in_names_and_events_is_shown_as_text(browser: Browser, tmp_path: Path) -> None:
    markup = "</script><img id=injected>"
    table = TableReport(
        clock_ms=0,
        names=[markup],
        events=[TraceEvent(0, 0, markup, text=markup)],
        traffic=MessageStatistics(),
        periods=[Period(0, 1, markup, [0], markup)],
    )
    report = Report(
        title=markup, description=markup, verdict="ok", verdict_text=markup, tables={0: table},
        facts=[(markup, markup)], missing=[markup], notes=[markup],
    )  # fmt: skip
    (path := tmp_path / "report.html").write_bytes(render_report(report))
    with open_report(browser, path) as page:
        assert page.locator("#injected").count() == 0
        assert markup in page.inner_text("#events")
