"""All `bitcraps log` subcommands use one timeline, whatever the nodes' clocks showed."""

import json
import re
from pathlib import Path

import pytest

from consensus.encoding import encode
from consensus.protocol.messages import FrameType, Status, frame
from netsim.model.host import WALL_MS_START
from node.analysis.clock_skew import find_clock_skew
from node.analysis.clocks import run_clocks
from node.analysis.incidents import Kind, Table
from node.analysis.merge import tail_events
from node.analysis.run_summaries import node_reports
from node.analysis.sources import find_sources
from node.analysis.timeline import EventFilter
from node.recording.clock_log import PEER_SAMPLES_MAX, ClockLog, ClockPeriod, ClockSample
from node.recording.run_summary import NodeReport, NodeRun, RunReport
from tests.node.analysis.recordings import HEALTHY_SCENARIO, LogCommand, record_scenario

NAMES = ("anna", "ben", "carla", "dan")
START_MS, END_MS = 1_000_000, 2_000_000


@pytest.mark.slow
@pytest.mark.simulation
@pytest.mark.parametrize(("at_s", "step_s"), [(0, 90), (1, -7)])
def test_partition_is_reported_once_and_at_its_true_time_despite_a_wrong_clock(
    tmp_path: Path, log: LogCommand, at_s: int, step_s: int
) -> None:
    faults = (
        f'[[fault]]\nkind = "clock"\nat = "{at_s}s"\nfor = "99s"\nstep = "{step_s}s"\nnodes = [0]\n'
        '[[fault]]\nkind = "partition"\nat = "2s"\nfor = "15s"\ngroups = [[0, 1], [2, 3]]\n'
    )
    record_scenario(HEALTHY_SCENARIO.replace("9s", "21s") + faults, tmp_path)
    output = log(tmp_path)[1]
    assert re.match(r".* 22:13:20 to 22:13:4\d,", output), output
    assert len(re.findall(" stall ", output)) == 1, output
    assert "slept" not in output
    (views,) = re.findall(
        r"22:13:2[12] to 22:13:3[67] +lost .* +partition .* views ([\d.]+)\)", output
    )
    assert "nullify" in log("show", tmp_path, "--kind", "vote", "--view", views)[1]
    for report in node_reports(find_sources([tmp_path])):
        (stall,) = report.stalls
        assert stall.until_ms is not None
        assert 17_000 < stall.until_ms - WALL_MS_START < 19_000
    incidents = json.loads(log("--json", tmp_path)[1])["incidents"]
    assert [each["nodes"] for each in incidents if each["kind"] == "clock-skew"] == [["player 0"]]

    node = tmp_path / "node-0"
    followed = tail_events(node, EventFilter(kinds=("end",)))
    assert 20_000 < next(followed)[0].ms - WALL_MS_START < 30_000
    finals = log("show", node, "--kind", "final", "--since", "22:13:35")[1].splitlines()
    assert set(finals) < set(log("show", tmp_path, "--kind", "final")[1].splitlines())
    assert re.match(r"22:13:(3[7-9]|40)", finals[0])
    assert re.search(
        r"^22:13:2\d\.\d+  it became final", log("explain", "2.0", node)[1], re.MULTILINE
    )


def period(since_ms: int, jump_ms: int, *offsets_ms: int, error_ms: int = 10) -> ClockPeriod:
    """Return a period in which anna measured the offsets of the other players' clocks."""
    samples = [ClockSample(since_ms, offset_ms, error_ms) for offset_ms in offsets_ms]
    return ClockPeriod(since_ms, jump_ms, {slot: [s] for slot, s in enumerate(samples, 1)})


def corrected(*periods: ClockPeriod) -> NodeReport:
    """Return anna's corrected report of one run."""
    jumps = [(each.since_ms - each.jump_ms, each.jump_ms) for each in periods if each.jump_ms > 0]
    report = NodeReport(0, NAMES, (0, 1, 2, 3), 3, [NodeRun(START_MS, END_MS)], clock_jumps=jumps)
    run = RunReport(report, False, (0, START_MS), (0, END_MS), list(periods))
    (clock,) = run_clocks([[run]])
    return clock.correct_report(run).report


def skews(report: NodeReport) -> list[tuple[Kind, tuple[int, ...]]]:
    return [(each.kind, each.nodes) for each in find_clock_skew(Table([report], [False]))]


@pytest.mark.parametrize(
    ("offsets_ms", "block_age_ms", "was_set"),
    [((0, 0, 0), 0, False), ((-90_000,) * 3, 0, True), ((), 90_100, True), ((), 100, False)],
)
def test_forward_jump_is_sleep_unless_peers_or_blocks_show_that_the_clock_was_set(
    offsets_ms: tuple[int, ...], block_age_ms: int, was_set: bool
) -> None:
    later = period(1_500_000, 90_000, *offsets_ms)
    later.blocks, later.block_age_ms = 10, block_age_ms
    report = corrected(period(START_MS, 0, 0, 0, 0), later)
    assert report.clock_jumps == ([] if was_set else [(1_410_000, 90_000)])
    assert report.runs == [NodeRun(START_MS, END_MS - 90_000 * was_set)]
    assert skews(report) == [(Kind.CLOCK_SKEW, (0,))] * was_set


def test_congested_link_neither_moves_the_timeline_nor_counts_as_skew() -> None:
    report = corrected(period(START_MS, 0, 9_000, 9_000, 9_000, error_ms=9_500))
    assert (report.runs, skews(report)) == ([NodeRun(START_MS, END_MS)], [])


def test_one_peer_that_reports_a_false_time_cannot_move_the_timeline() -> None:
    report = corrected(period(START_MS, 0, 0, -500_000, 0))
    assert (report.runs, skews(report)) == ([NodeRun(START_MS, END_MS)], [(Kind.CLOCK_SKEW, (2,))])


def test_no_clock_is_blamed_if_half_of_the_clocks_differ_from_the_other_half() -> None:
    assert set(skews(corrected(period(START_MS, 0, 0, 60_000, 60_000)))) == {(Kind.UNKNOWN, ())}


def measured_by_anna(offsets_ms: list[int]) -> ClockPeriod:
    """Return a period in which ben responded every 100 s, with these clock offsets."""
    log = ClockLog()
    log.begin_period(log.read(0, START_MS))
    for index, offset_ms in enumerate(offsets_ms):
        sent_ms = START_MS + 100_000 * index
        status = Status(0, 0, 1, 0, 0, bytes(32), sent_ms + 10 + offset_ms, sent_ms)
        log.on_status(1, frame(FrameType.STATUS, encode(status)), sent_ms + 20, range(4))
    return log.periods[0]


def test_temporary_skew_of_a_peer_without_a_recording_is_reported_with_its_start_and_end() -> None:
    report = corrected(measured_by_anna([0, 0, 90_000, 90_000, 0]))
    (skew,) = find_clock_skew(Table([report], [False]))
    assert (skew.nodes, skew.start_ms, skew.end_ms) == ((1,), 1_200_020, 1_400_020)


def test_peer_that_reports_ever_new_times_cannot_enlarge_the_report() -> None:
    samples = measured_by_anna(list(range(0, 500_000, 10_000))).peers[1]
    assert (len(samples), samples[0].offset_ms) == (PEER_SAMPLES_MAX, 0)
