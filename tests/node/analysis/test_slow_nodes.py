"""The detectors of slow links and slow disks, on constructed traffic and on a simulated table."""

import json
from collections.abc import Callable
from itertools import permutations
from pathlib import Path
from typing import TypeAlias

import pytest

from node.analysis.causes import find_incidents
from node.analysis.incidents import Incident, Kind, Table
from node.analysis.slow_nodes import find_slow_disks, find_slow_links
from node.analysis.summary import summarize
from node.analysis.traffic import Stamp, Traffic
from node.recording.run_summary import STOPPED, NodeReport, NodeRun
from tests.node.analysis.recordings import (
    HEALTHY_SCENARIO,
    LogCommand,
    record_full_nodes,
    record_scenario,
)

NAMES = ("anna", "ben", "carla", "dan")
ANNA, BEN = 0, 1
START_MS, END_MS, RUN_MS = 10_000, 30_000, 40_000
"""The start and the end of each fault, and the length of the recordings."""
USUAL_MS = 10

Arrival: TypeAlias = Callable[[int, int, int], int | None]
"""Returns when a vote arrives, given its sender, its receiver and the time of its signing."""


def table_with(arrival: Arrival, usual_ms: int = USUAL_MS, ben_lead_ms: int = 0) -> Table:
    """Return a table whose nodes vote every 250 ms. `arrival` applies during the fault."""
    nodes = {slot: Traffic() for slot in range(len(NAMES))}
    for sender, receiver in permutations(nodes, 2):
        sender_lead_ms, lead_ms = (ben_lead_ms * (slot == BEN) for slot in (sender, receiver))
        nodes[receiver].links[sender] = [(0, RUN_MS)]
        for ms in range(1_000, RUN_MS - 2_000, 250):
            signature = f"{sender} {ms}".encode()
            nodes[sender].signed[signature] = Stamp(ms + sender_lead_ms, 0)
            arrived_ms = arrival(sender, receiver, ms) if START_MS <= ms < END_MS else ms
            if arrived_ms is not None:
                arrived_ms += usual_ms + lead_ms
                nodes[receiver].received[sender][signature] = Stamp(arrived_ms, 0)
                nodes[receiver].frames_ms[sender].append(arrived_ms)
        nodes[receiver].frames_ms[sender].sort()
    report = NodeReport(ANNA, NAMES, runs=[NodeRun(0, RUN_MS)])
    return Table([report], [False], nodes)


def only_slow_link(table: Table) -> Incident:
    (incident,) = find_slow_links(table)
    assert incident.kind is Kind.SLOW_LINK
    return incident


@pytest.mark.parametrize(("part", "end"), [("uplink", 0), ("downlink", 1)])
def test_slow_link_is_named_with_its_direction_despite_a_clock_offset(part: str, end: int) -> None:
    table = table_with(lambda *vote: vote[2] + 600 * (vote[end] == ANNA), ben_lead_ms=700)
    incident = only_slow_link(table)
    assert incident.nodes == (ANNA,)
    assert incident.label == "slow-link?"
    assert f"this table is 10 ms; possible causes: a slow {part} at anna's" in incident.text
    assert abs(incident.start_ms - START_MS) <= 1_000
    assert abs((incident.end_ms or 0) - END_MS) <= 1_000


def test_single_slow_link_is_not_attributed_to_one_of_its_ends() -> None:
    incident = only_slow_link(table_with(lambda *vote: vote[2] + 600 * (vote[:2] == (ANNA, BEN))))
    assert incident.nodes == (ANNA, BEN)
    assert "a slow link at either end" in incident.text


def test_link_that_delivers_one_late_vote_and_then_nothing_is_slow() -> None:
    def arrival(_sender: int, receiver: int, ms: int) -> int | None:
        return ms if receiver != ANNA else ms + 1_000 if ms == START_MS else None

    assert only_slow_link(table_with(arrival)).nodes == (ANNA,)


@pytest.mark.parametrize(
    "arrival_from_anna",
    [
        pytest.param(lambda ms: max(ms, 24_000 + ms // 10), id="outage-that-drains-in-1.7-s"),
        pytest.param(lambda _ms: None, id="all-votes-lost"),
        pytest.param(lambda ms: ms + 200 * (ms % 1_000 == 0), id="every-fourth-vote-retransmitted"),
        pytest.param(lambda ms: ms + 5_000 * (ms == START_MS), id="one-vote-held-back"),
    ],
)
def test_other_causes_of_late_votes_are_not_a_slow_link(
    arrival_from_anna: Callable[[int], int | None],
) -> None:
    table = table_with(lambda sender, _, ms: arrival_from_anna(ms) if sender == ANNA else ms)
    assert not [*find_slow_links(table)]


def test_links_that_are_all_equally_long_are_not_slow() -> None:
    assert not [*find_slow_links(table_with(lambda *vote: vote[2], usual_ms=400))]


@pytest.mark.parametrize("end", [0, 1])
def test_votes_that_wait_for_a_slow_disk_at_either_end_are_not_a_slow_link(end: int) -> None:
    table = table_with(lambda *vote: vote[2] + 200 * (vote[end] == ANNA))
    assert only_slow_link(table).nodes == (ANNA,)
    table.traffic[ANNA].slow_syncs = [(ms, ms + 200) for ms in range(START_MS, END_MS, 250)]
    assert not [*find_slow_links(table)]
    (incident,) = find_slow_disks(table)
    assert (incident.kind, incident.nodes, incident.start_ms) == (Kind.SLOW_DISK, (ANNA,), START_MS)
    assert incident.label == "slow-disk?"
    assert incident.text == (
        "80 writes blocked anna's node for 200 ms; possible causes: a slow disk, or a process that "
        "got too little CPU time"
    )


@pytest.mark.parametrize("writer", [ANNA, BEN])
@pytest.mark.parametrize("write_ms", [150, 3_000])
def test_one_slow_write_does_not_hide_a_slow_link(writer: int, write_ms: int) -> None:
    table = table_with(lambda *vote: vote[2] + 400 * (ANNA in vote[:2]))
    table.traffic[writer].slow_syncs = [(20_000, 20_000 + write_ms)]
    # A long write explains the votes that it delayed, and so can split the incident in two.
    texts = {incident.text.partition(" took")[0] for incident in find_slow_links(table)}
    assert texts == {"votes from anna to ben, carla and dan"}


def test_delay_between_the_writes_of_a_slow_disk_is_not_a_slow_link() -> None:
    table = table_with(lambda *vote: vote[2] + 400 * (ANNA in vote[:2]))
    table.traffic[ANNA].slow_syncs = [(ms, ms + 200) for ms in range(START_MS, END_MS, 1_500)]
    assert not [*find_slow_links(table)]


@pytest.mark.parametrize("has_slow_disk", [False, True])
def test_summary_admits_that_slow_rounds_have_no_known_cause(has_slow_disk: bool) -> None:
    runs = [NodeRun(0, RUN_MS, STOPPED)]
    report = NodeReport(ANNA, NAMES[:1], (ANNA,), 1, runs, slow_rounds=7)
    writes = [(ms, ms + 200) for ms in range(START_MS, END_MS, 250) if has_slow_disk]
    (note,) = summarize([report], [False], {ANNA: Traffic(slow_syncs=writes)}).notes
    assert "7 rounds took more than a second" in note
    assert note.endswith("the recordings do not show why") != has_slow_disk


@pytest.mark.parametrize(
    ("waits", "detail"), [(2, "; the recordings do not show why"), (3, ", 3 waiting for ben")]
)
def test_peer_is_named_only_for_half_of_the_slow_rounds(waits: int, detail: str) -> None:
    report = NodeReport(ANNA, NAMES, (0, 1, 2, 3), 3, [NodeRun(0, RUN_MS, STOPPED)], slow_rounds=5)
    report.slow_rounds_by_slot[BEN] = waits
    (note,) = summarize([report], [False]).notes
    assert note.endswith(f"5 rounds took more than a second{detail}")


@pytest.mark.parametrize(
    ("error", "kinds"),
    [
        ("store.db is locked by another program", {Kind.CRASH}),
        ("disk error on store.db", {Kind.CRASH, Kind.SLOW_DISK}),
    ],
)
def test_wait_for_a_locked_database_is_not_a_slow_disk(error: str, kinds: set[Kind]) -> None:
    report = NodeReport(ANNA, NAMES[:1], (ANNA,), 1, [NodeRun(0, RUN_MS, error)])
    traffic = Traffic(slow_syncs=[(RUN_MS - 5_000, RUN_MS)])
    assert {each.kind for each in summarize([report], [False], {ANNA: traffic}).incidents} == kinds


@pytest.mark.parametrize(
    "syncs",
    [
        pytest.param([(START_MS, END_MS)], id="one-long-write"),
        pytest.param([(ms, ms + 60) for ms in range(0, RUN_MS, 1_000)], id="occasional-writes"),
    ],
)
def test_few_slow_writes_are_not_a_slow_disk(syncs: list[tuple[int, int]]) -> None:
    table = table_with(lambda *vote: vote[2])
    table.traffic[ANNA].slow_syncs = syncs
    assert not [*find_slow_disks(table)]


@pytest.mark.slow
@pytest.mark.simulation
def test_summary_names_an_uplink_of_32_kbit_per_second_and_none_of_the_other_nodes(
    tmp_path: Path, log: LogCommand
) -> None:
    throttle = 'kind = "throttle"\nat = "0s"\nfor = "99s"\nup = 4000\ndown = 0\nnodes = [0]'
    record_full_nodes(tmp_path, throttle, seconds=20, think="1s")
    code, output = log(tmp_path)
    assert code == 1
    assert "votes from player 0 to player 1, player 2 and" in output
    assert "a slow uplink at player 0's computer" in output
    assert log.incidents(tmp_path) == [("slow-link", ["player 0"])]
    own_view = log(tmp_path / "0-0")[1]
    assert "so its own link may be slow" in own_view
    assert "waiting for player" not in own_view
    peer_view = log(tmp_path / "0-1")[1]
    assert "recorded by the node of player 1" in peer_view
    assert "its own link" not in peer_view


@pytest.mark.slow
@pytest.mark.simulation
def test_slow_disk_is_named_and_its_writes_are_listed(tmp_path: Path, log: LogCommand) -> None:
    fault = '[[fault]]\nkind = "slow-host"\nat = "1s"\nfor = "5s"\ncpu = "0ms"\nwrite = "400ms"\n'
    record_scenario(HEALTHY_SCENARIO.replace("9s", "6s") + fault + "nodes = [3]", tmp_path)
    assert log.incidents(tmp_path) == [("slow-disk", ["player 3"])]
    assert "the disk took 400 ms" in log("show", tmp_path / "node-3", "--kind", "slow-sync")[1]


@pytest.mark.slow
@pytest.mark.simulation
def test_mildly_slow_disks_do_not_hide_that_all_packets_to_a_node_were_dropped(
    tmp_path: Path, log: LogCommand
) -> None:
    disks = [
        f'kind = "slow-host"\nat = "0s"\nfor = "99s"\ncpu = "0ms"\nwrite = "{70 + 10 * node}ms"\n'
        f"nodes = [{node}]"
        for node in range(4)
    ]
    loss = 'kind = "partition"\nat = "5s"\nfor = "20s"\ngroups = [[0, 1, 2], [3]]\noneway = true'
    record_full_nodes(tmp_path, *disks, loss, seconds=33, think="1s")
    first, *others = json.loads(log("--json", tmp_path)[1])["incidents"]
    assert (first["kind"], first["slots"]) == ("one-way-loss", [3])
    assert 18_000 < first["lost"] < 25_000
    assert not others


@pytest.mark.parametrize(
    ("slow", "delay_ms", "is_reported"),
    [(ANNA, 1_200, False), (ANNA, 4_000, True), (BEN, 1_200, True)],
)
def test_series_of_pauses_replaces_only_the_slow_link_that_it_explains(
    slow: int, delay_ms: int, is_reported: bool
) -> None:
    traffic = table_with(lambda _, receiver, ms: ms + delay_ms * (receiver == slow)).traffic
    reports = [NodeReport(me, NAMES, runs=[NodeRun(0, RUN_MS)]) for me in traffic]
    reports[ANNA].freezes = [(ms, ms + 1_400) for ms in range(START_MS, END_MS, 3_000)]
    kinds = [each.kind for each in find_incidents(Table(reports, [True] * 4, traffic), [])]
    assert sorted(kinds) == [Kind.PAUSE] + [Kind.SLOW_LINK] * is_reported
