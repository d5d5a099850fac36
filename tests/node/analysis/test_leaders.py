"""The detector of Byzantine leaders, on the recordings of simulated tables."""

from pathlib import Path

import pytest

import netsim
from netsim.model.host import WALL_MS_START
from netsim.runner.record import record_table
from node.analysis.incidents import Kind
from node.analysis.sources import find_sources
from node.analysis.summary import summarize, summarize_recordings
from node.recording.notes import Level, Logged
from tests.node.analysis.recordings import (
    HEALTHY_SCENARIO,
    LogCommand,
    record_full_nodes,
    record_scenario,
)

pytestmark = [pytest.mark.slow, pytest.mark.simulation]

CENSOR_PLUGIN = """
from netsim import Strategy


class Censor(Strategy):
    def on_receive(self, adversary, sender, data):
        adversary.context.node._mempool.actions_after = lambda *args: []
        return []
"""
"""A leader that proposes on time, but never includes an action."""


def faulty_leader(node: int, start_seconds: int, behavior: str) -> str:
    return (
        f'kind = "faulty-leader"\nat = "{start_seconds}s"\nfor = "5s"\nnodes = [{node}]\n'
        f'behavior = "{behavior}"\ndelay = "400ms"'
    )


@pytest.fixture(scope="module")
def table_with_faulty_leaders(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The data directories of a table whose four nodes misbehave one after the other."""
    behaviors = ("silent", "slow", "invalid", "equivocating")
    faults = (faulty_leader(node, 1 + 5 * node, name) for node, name in enumerate(behaviors))
    return record_full_nodes(tmp_path_factory.mktemp("leaders"), *faults, seconds=18, think="500ms")


@pytest.mark.parametrize(
    ("leader", "failure"),
    [(0, "sent no block"), (1, "proposed late"), (2, "invalid block"), (3, "two different blocks")],
)
def test_leader_is_named_with_its_failure_without_its_own_recording(
    table_with_faulty_leaders: Path, leader: int, failure: str
) -> None:
    sources = find_sources([table_with_faulty_leaders])
    del sources[leader]
    incidents = summarize_recordings(sources).incidents
    (incident,) = (incident for incident in incidents if leader in incident.nodes)
    assert (incident.kind, incident.nodes) == (Kind.BYZANTINE_LEADER, (leader,))
    assert failure in incident.text
    assert 0 <= incident.start_ms - WALL_MS_START - 1_000 * (1 + 5 * leader) < 2_000


def test_leader_is_not_accused_if_a_node_has_logged_that_it_was_copied(
    table_with_faulty_leaders: Path,
) -> None:
    before = summarize_recordings(find_sources([table_with_faulty_leaders])[:3])
    assert ("byzantine-leader?", (3,)) in {(each.label, each.nodes) for each in before.incidents}
    table, warning = before.table, Logged(Level.WARNING, (), ("player 3",), "copy_of_peer")
    table.traffic[0].notes.insert(0, (table.start_ms, warning))
    after = summarize(table.reports, table.live, table.traffic)
    accused = {each.nodes for each in after.incidents if each.kind is Kind.BYZANTINE_LEADER}
    assert (3,) not in accused
    assert accused


def test_disconnection_excuses_a_missing_block_but_not_a_signed_one(
    table_with_faulty_leaders: Path,
) -> None:
    def accused(leader: int, start_seconds: int) -> set[tuple[int, ...]]:
        sources = find_sources([table_with_faulty_leaders])
        del sources[leader]
        table = summarize_recordings(sources).table
        words, name = "peer banned temporarily peer=", f"player {leader}"
        ban = Logged(Level.WARNING, (words,), (name,), ago_ms=5_000, span_ms=5_000)
        table.traffic[1].notes.append((WALL_MS_START + 1_000 * (start_seconds + 5), ban))
        incidents = summarize(table.reports, table.live, table.traffic).incidents
        return {each.nodes for each in incidents if each.kind is Kind.BYZANTINE_LEADER}

    assert (0,) not in accused(0, 1)
    assert (2,) in accused(2, 11)
    assert (3,) in accused(3, 16)


def test_one_recording_is_not_enough_to_accuse_a_leader(table_with_faulty_leaders: Path) -> None:
    incidents = summarize_recordings(find_sources([table_with_faulty_leaders / "0-3"])).incidents
    assert {(incident.kind, incident.nodes) for incident in incidents} == {(Kind.UNKNOWN, ())}
    assert "only the recording of player 3 shows that player 0's node" in incidents[0].text


def test_mildly_slow_disks_do_not_hide_a_silent_leader(tmp_path: Path, log: LogCommand) -> None:
    disks = (
        'kind = "slow-host"\nat = "0s"\nfor = "99s"\ncpu = "0ms"\nwrite = "130ms"\n'
        "nodes = [0, 1, 2, 3]"
    )
    silent = faulty_leader(1, 3, "silent").replace("5s", "99s")
    record_full_nodes(tmp_path, disks, silent, seconds=16, think="700ms")
    others = [incident for incident in log.incidents(tmp_path) if incident[0] != "slow-disk"]
    assert others == [("byzantine-leader", ["player 1"])]


def test_leader_whose_clock_was_set_back_is_not_accused(tmp_path: Path, log: LogCommand) -> None:
    step = 'kind = "clock"\nat = "2s"\nfor = "99s"\nstep = "-10m"\nnodes = [1]'
    record_full_nodes(tmp_path, step, seconds=7, think="700ms")
    assert log.incidents(tmp_path) == [("clock-skew", ["player 1"])]


@pytest.mark.parametrize(
    ("fault", "kind"),
    [
        ('[[byzantine]]\nstrategy = "silent"\nnodes = [3]', "byzantine-leader"),
        ('[[fault]]\nkind = "crash"\nat = "1s"\nfor = "22s"\nnodes = [3]', "crash"),
    ],
)
def test_silence_on_open_links_is_byzantine_only_if_the_node_was_running(
    fault: str, kind: str, tmp_path: Path, log: LogCommand
) -> None:
    record_scenario(HEALTHY_SCENARIO.replace("9s", "24s").replace("300ms", "2s") + fault, tmp_path)
    assert log.incidents(tmp_path) == [(kind, ["player 3"])]


def test_leader_that_leaves_actions_out_of_its_blocks_is_named(
    tmp_path: Path, log: LogCommand
) -> None:
    (plugin := tmp_path / "censor.py").write_text(CENSOR_PLUGIN, encoding="utf-8")
    text = (
        HEALTHY_SCENARIO.replace("300ms", "1s") + '[[byzantine]]\nstrategy = "censor"\nnodes = [3]'
    )
    record_table(netsim.parse_scenario(text, plugins=[plugin]), 1, 0, tmp_path)
    assert log.incidents(tmp_path) == [("byzantine-leader", ["player 3"])]
    assert "left out a pending action" in log(tmp_path)[1]
