"""The developer subcommands of `bitcraps log`: show, diff, explain and export."""

import json
import re
from pathlib import Path

import pytest
from msgspec.structs import replace

from consensus.protocol.messages import FrameType
from consensus.simplex.coordinator import ConsensusCoordinator
from consensus.simplex.views import ViewState
from node.analysis.bet_delays import DelayTracker, Phase, delay_lines
from node.analysis.merge import merged_events
from node.analysis.sources import find_sources
from node.analysis.timeline import EventFilter
from node.recording.run_summary import Stall
from tests.node.analysis.recordings import (
    HEALTHY_SCENARIO,
    LogCommand,
    record_scenario,
)


@pytest.mark.slow
@pytest.mark.simulation
def test_merged_timeline_shows_each_send_before_its_receipt(faulty_table: Path) -> None:
    sent: set[tuple[int, bytes]] = set()
    received_count = 0
    for event, names in merged_events(find_sources([faulty_table]), EventFilter()):
        slot = names.index(event.node)
        if event.direction == ">":
            sent.add((slot, event.frame_hash))
        elif event.direction == "<":
            assert (event.peer, event.frame_hash) in sent, event
            received_count += 1
    assert received_count > 1_000


def test_stall_while_betting_is_open_is_not_attributed_to_the_players() -> None:
    tracker = DelayTracker(1)
    tracker.phases.append(Phase("votes", 0, 0))
    tracker.on_betting_closed()
    betting = replace(tracker.phases[-1], until_ms=900)
    assert list(delay_lines([betting], [Stall(200, 5_000)], []))[1:] == [
        "     0.200 s  waiting for the players to finish betting",
        "     0.700 s  waiting for the table, which was stalled while betting was open",
    ]


@pytest.mark.slow
@pytest.mark.simulation
def test_log_show_filters_events_by_time_peer_kind_and_view(
    healthy_table: Path, log: LogCommand
) -> None:
    node = healthy_table / "node-0"
    code, output = log("show", node, "--kind", "vote", "--peer", "player 2", "--view", 5)
    assert code == 0
    lines = output.splitlines()
    assert lines
    assert all("< player 2 vote         view 5 " in line for line in lines)
    finals = [
        json.loads(line)
        for line in log("show", node, "--kind", "final", "--json")[1].split("\n")[:-1]
    ]
    assert [event["block"] for event in finals] == [*range(1, len(finals) + 1)]
    for option, field in ("--block", "block"), ("--view", "view"):
        output = log("show", node, "--kind", "final", option, "3..5")[1]
        assert re.findall(rf"{field} (\d+)", output) == ["3", "4", "5"]
        assert log("show", node, option, "5..3")[0] == 64
    in_range = log("show", node, "--kind", "final", "--since", "22:13:24", "--until", "22:13:25")[1]
    assert (
        re.findall(r"^22:13:(\d\d)", in_range, re.MULTILINE) == ["24"] * in_range.count("\n") != []
    )
    for text in "soon", "0001-01-01T00:00+05:00", "9999-12-31T23:59-12:00":
        assert log("show", node, "--since", text)[0] == 64


@pytest.mark.slow
@pytest.mark.simulation
def test_log_diff_reports_agreement_for_nodes_with_identical_decisions(
    healthy_table: Path, log: LogCommand
) -> None:
    code, output = log("diff", healthy_table / "node-0", healthy_table / "node-3")
    assert code == 0
    assert "made identical decisions up to block" in output


@pytest.mark.slow
@pytest.mark.simulation
def test_log_diff_finds_the_first_decision_of_a_node_with_a_changed_rule(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, log: LogCommand
) -> None:
    timeout_ms = ConsensusCoordinator._timeout_ms

    def premature_timeout(
        coordinator: ConsensusCoordinator, view_state: ViewState | None
    ) -> int | None:
        return (
            0
            if coordinator.me == 2 and coordinator.view == 7
            else timeout_ms(coordinator, view_state)
        )

    with monkeypatch.context() as patch:
        patch.setattr(ConsensusCoordinator, "_timeout_ms", premature_timeout)
        record_scenario(HEALTHY_SCENARIO, tmp_path)
    code, output = log("diff", tmp_path / "node-0", tmp_path / "node-2")
    assert code == 1
    first = output.splitlines()[0]
    assert re.search(r"player 2's node signed NULLIFY in view 7; this version signs \w+", first), (
        output
    )
    # The other node's events are shown too.
    assert re.search(r"^22:13:2\d\.\d{3} player 0 .*view [67] ", output, re.MULTILINE)
    assert log("diff", tmp_path / "node-0", tmp_path / "node-1")[0] == 0
    assert log("diff", tmp_path)[1].startswith(first), (
        "comparing all four nodes finds the same divergence"
    )


@pytest.mark.slow
@pytest.mark.simulation
def test_log_explain_traces_a_bet_from_submission_to_payout(
    healthy_table: Path, log: LogCommand
) -> None:
    output = log("show", healthy_table / "node-1", "--kind", "final", "--json")[1]
    assert output
    timeline = ""
    for height in range(2, 20):
        code, timeline = log("explain", f"{height}.0", healthy_table / "node-1")
        assert code in {0, 2}
        if "proof: bitcraps prove" in timeline:
            assert f"has no bet {height}.0.9" in log("explain", f"{height}.0.9", healthy_table)[1]
            break
    assert re.search(r"submitted a request to bet|first saw .* signed action to bet", timeline)
    assert re.search(
        r"final in block \d+, proposed by player \d and finalized by \d of 4", timeline
    )
    assert "betting closed in block" in timeline
    [table] = re.findall(r"prove --table (\w+) --bet \S+ --out ", timeline)
    assert log(healthy_table, "--table", table)[0] == 0
    assert re.search(r"finish betting\n.* s  waiting for the dice shares", timeline)
    assert re.search(r"rolled \d \d: the bet (won|lost) \d+", timeline)


@pytest.mark.slow
@pytest.mark.simulation
def test_log_explain_attributes_the_delay_of_a_bet_to_the_phase_in_which_the_table_stalled(
    tmp_path: Path, log: LogCommand
) -> None:
    # The runs are the same up to the pause, so one of them pauses the leader of the current view.
    # It must start while no block is being voted on.
    explanations = []
    for player, other, paused in ((0, 3, [2, 3]), (2, 1, [0, 1])):
        pause = f'[[fault]]\nkind = "pause"\nat = "4050ms"\nfor = "9s"\nnodes = {paused}\n'
        table = record_scenario(
            HEALTHY_SCENARIO.replace("9s", "18s") + pause, tmp_path / f"{player}"
        )
        nodes = table / f"node-{other}", table / f"node-{player}"
        output = log("show", nodes[1], "--kind", "receipt", "--since", "22:13:33", "--json")[1]
        height = next(
            event["block"] for event in map(json.loads, output.splitlines()) if event["block"]
        )
        outputs = (log("explain", f"{height}.{index}", *nodes)[1] for index in range(9))
        output = next(output for output in outputs if f"player {player} submitted" in output)
        assert f"as seen by player {player}'s node" in output
        phases = {text: float(s) for s, text in re.findall(r"([\d.]+) s  (.*)", output)}
        assert next(iter(phases)) == "queued at the player's node"
        longest = max(list(phases)[:3], key=phases.__getitem__)
        assert 5 < phases[longest] < 10
        assert "\nduring this time: " in output
        explanations.append(longest)
    assert any(
        re.search(rf"view \d+ \(led by player {leaders}\).* ended without a block", explanation)
        for leaders, explanation in zip(("[23]", "[01]"), explanations, strict=True)
    ), explanations


@pytest.mark.slow
@pytest.mark.simulation
def test_log_show_names_the_timer_of_every_deadline(faulty_table: Path, log: LogCommand) -> None:
    output = log("show", faulty_table / "node-0", faulty_table / "node-3", "--kind", "deadline")[1]
    assert "no timer had expired" not in output
    assert re.search(r"view \d+ +proposal timeout.*; the leader is player [123]", output)
    assert "vote retransmission" in output


@pytest.mark.slow
@pytest.mark.simulation
def test_perfetto_export_has_a_bar_per_block_and_an_arrow_per_message(
    healthy_table: Path, log: LogCommand, tmp_path: Path
) -> None:
    assert log("export", healthy_table, "--perfetto", tmp_path / "trace.json") == (0, "")
    code, text = log("export", healthy_table, "--perfetto", tmp_path / "trace.json")
    assert (code, "will not be overwritten" in text) == (2, True)
    events = json.loads((tmp_path / "trace.json").read_bytes())["traceEvents"]
    assert {event["args"]["name"] for event in events if event["ph"] == "M"} >= {
        "player 0",
        "block",
    }
    arrow_starts = {event["id"] for event in events if event["ph"] == "s"}
    arrow_ends = [event["id"] for event in events if event["ph"] == "f"]
    assert len(arrow_ends) > 100
    assert arrow_starts.issuperset(arrow_ends)
    assert any(
        event["name"] == "block 5" and event["dur"] > 1_000
        for event in events
        if event["ph"] == "X"
    )
    assert FrameType.PROPOSAL.name.lower() in {event["name"] for event in events}
