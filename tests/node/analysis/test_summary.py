"""`bitcraps log summary` on data directories, on bundles and on a subset of the nodes."""

import re
from collections import Counter
from contextlib import closing
from pathlib import Path

import msgspec
import pytest

from node.analysis.stalls import SharedStall
from node.analysis.summary import summarize
from node.recording.entries import Entry, Input, InputKind, RunStart
from node.recording.ring_buffer import RING_DIR, Gap, RecordingRing, read_entries, ring_files
from node.recording.run_summary import STOPPED, NodeReport, NodeRun, Stall
from tests.node.analysis.recordings import (
    HEALTHY_SCENARIO,
    LogCommand,
    copy_with_flipped_bit,
    pseudonymized,
    record_scenario,
)


@pytest.mark.slow
@pytest.mark.simulation
def test_summary_of_a_session_without_faults_reports_no_problems(
    healthy_table: Path, log: LogCommand
) -> None:
    code, output = log(healthy_table)
    assert code == 0
    assert "quorum is 3 of 4 validators" in output
    assert output.endswith("\nno problems found\n")


@pytest.mark.slow
@pytest.mark.simulation
def test_summary_reports_each_fault_with_its_time_and_cause(
    faulty_table: Path, log: LogCommand
) -> None:
    code, output = log(faulty_table)
    assert code == 1
    assert re.search(r"22:13:2\d to 22:13:3\d +stall +the table finalized no block for", output)
    assert sorted(re.findall(r"pause +(player \d)'s computer", output)) == ["player 1", "player 2"]
    assert re.search(
        r"player 3's node ended .* without recording why.*; it was back after 1\.\d s at most",
        output,
    )


@pytest.mark.parametrize("until_ms", [None, 30_000])
def test_node_stop_near_end_of_recording_is_reported_only_if_other_nodes_kept_playing(
    until_ms: int | None,
) -> None:
    stall = Stall(15_000, until_ms, Counter({("waiting for ben", True): 1}))
    anna = NodeReport(0, ("anna", "ben"), runs=[NodeRun(1_000, 50_000, STOPPED)], stalls=[stall])
    ben = NodeReport(1, anna.names, runs=[NodeRun(1_000, 10_000, STOPPED)])
    stopped = re.findall(r"(\w+)'s node was stopped", summarize([anna, ben], [False, False]).text)
    assert stopped == (["ben"] if until_ms else [])


@pytest.mark.parametrize(("behind_samples", "expected"), [(4, "waiting for ben"), (6, "behind")])
def test_stall_is_attributed_to_members_if_most_samples_name_them_in_any_wording(
    behind_samples: int, expected: str
) -> None:
    reasons = Counter({("waiting for ben", True): 3, ("ben is offline", True): 2})
    reasons["behind", False] = behind_samples
    stalls = [Stall(15_000, 25_000, reasons)]
    anna = NodeReport(0, ("anna", "ben"), runs=[NodeRun(1_000, 50_000, STOPPED)], stalls=stalls)
    assert f"anna's node reported: {expected}" in summarize([anna], [False]).text


def stalls_of(*observations: tuple[list[Stall], list[tuple[int, int]]]) -> tuple[SharedStall, ...]:
    """Summarize the (stalls, clock jumps) of some of four validators, and return the stalls."""
    reports = [
        NodeReport(
            me, ("anna", "ben", "carla", "dan"), (0, 1, 2, 3), 3, [NodeRun(0, 60_000, STOPPED)],
            stalls, clock_jumps=clock_jumps,
        )
        for me, (stalls, clock_jumps) in enumerate(observations)
    ]  # fmt: skip
    return summarize(reports, [False] * len(reports)).stalls


def test_stalls_that_follow_each_other_closely_are_reported_separately() -> None:
    stalls = [
        Stall(10_000, 20_000, Counter({("waiting for carla", True): 1})),
        Stall(20_500, 40_000, Counter({("waiting for dan", True): 1})),
    ]
    assert [stall.reason for stall in stalls_of((stalls, []), (stalls, []))] == [
        "anna's node reported: waiting for carla",
        "anna's node reported: waiting for dan",
    ]


def test_stall_of_one_node_is_the_stall_of_the_table_only_if_no_quorum_was_left() -> None:
    waiting = [Stall(10_000, 20_000, Counter({("waiting for ben, carla and dan", True): 1}))]
    asleep, awake = [(11_000, 6_000)], list[tuple[int, int]]()
    texts = [
        stall.text
        for others in ([], [awake, awake, awake], [awake, asleep, asleep])
        for stall in stalls_of((waiting, []), *(([], jumps) for jumps in others))
    ]
    assert texts == [
        "no block reached anna for 10 s; the others may have kept playing",
        "no block reached anna for 10 s, but ben, carla and dan saw no stall",
        "the table finalized no block for 10 s",
    ]


def test_roll_count_sums_recordings_of_a_moved_player_but_not_of_a_copied_directory() -> None:
    old = NodeReport(0, ("anna",), runs=[NodeRun(1_000, 5_000, STOPPED)], rolls=3, height=9)
    new = NodeReport(0, old.names, runs=[NodeRun(6_000, 9_000, STOPPED)], rolls=4, height=20)
    output = summarize([new, old, old], [False] * 3).text
    assert "recorded by the node of anna\n7 rolls, up to block 20;" in output


@pytest.mark.slow
@pytest.mark.simulation
def test_log_show_merges_two_data_dirs_of_one_player_without_duplicates(
    faulty_table: Path, log: LogCommand, tmp_path: Path
) -> None:
    node, old, new = faulty_table / "node-3", tmp_path / "old", tmp_path / "new"
    entries = [*read_entries(ring_files(node / RING_DIR))]
    _, second_run_index = (
        index for index, entry in enumerate(entries) if isinstance(entry, RunStart)
    )
    for data_dir, dir_entries in (
        (old, entries[:second_run_index]),
        (new, entries[second_run_index:]),
    ):
        data_dir.mkdir()
        write_recording(data_dir, *dir_entries)
    full_output = log("show", node, "--kind", "final")
    assert log("show", new, old, old, "--kind", "final") == full_output
    corrupt = copy_with_flipped_bit(old, tmp_path / "torn", 0.3)
    code, output = log("show", corrupt, new, old, "--kind", "final")
    assert (code, output.partition("gap       00000001.rec: modified")[0]) == (2, full_output[1])


@pytest.mark.slow
@pytest.mark.simulation
def test_log_diff_and_log_show_make_no_claims_about_blocks_after_corruption(
    healthy_table: Path, log: LogCommand, tmp_path: Path
) -> None:
    corrupt = copy_with_flipped_bit(healthy_table / "node-2", tmp_path / "torn", 0.7)
    output = log("diff", healthy_table / "node-0", healthy_table / "node-1", corrupt)[1]
    agreed_height, intact_height, _, corrupt_height = map(int, re.findall(r"block (\d+)", output))
    assert agreed_height == corrupt_height < intact_height
    assert "gap in player 2's recording: 00000001.rec" in output
    code, output = log("show", corrupt, "--block", intact_height)
    assert code == 2
    assert "no readable events match" in output


@pytest.mark.slow
@pytest.mark.simulation
def test_start_of_computer_sleep_at_an_idle_table_is_computed_from_the_wakeup_time(
    healthy_table: Path, log: LogCommand, tmp_path: Path
) -> None:
    start, first, *_ = read_entries(ring_files(healthy_table / "node-1" / RING_DIR))
    assert isinstance(first, Input)
    wakeup = msgspec.structs.replace(
        first, kind=InputKind.END, mono_ms=first.mono_ms + 32_000, wall_ms=first.wall_ms + 50_000
    )
    write_recording(tmp_path, start, first, wakeup)
    assert re.search(r"22:13:50 to 22:14:10 +lost .* +pause +player 1's .* 20 s", log(tmp_path)[1])


@pytest.mark.slow
@pytest.mark.simulation
def test_log_show_rejects_an_unknown_event_kind_or_player_name(
    healthy_table: Path, log: LogCommand
) -> None:
    code, output = log("show", healthy_table, "--kind", "votes")
    assert code == 64
    assert re.search("unknown event kind 'votes'; choose from .*, vote", output)
    code, output = log("show", healthy_table, "--kind", "crash")
    assert (code, "is a kind of incident" in output, "--view" in output) == (64, True, True)
    code, output = log("show", healthy_table / "node-0", "--peer", "player2")
    assert code == 2
    assert "no player is named 'player2'; the players are player 0, player 1" in output


@pytest.mark.slow
@pytest.mark.simulation
def test_block_filter_includes_the_votes_for_that_block(
    healthy_table: Path, log: LogCommand
) -> None:
    output = log("show", healthy_table / "node-0", "--kind", "vote", "--block", "3")[1]
    assert set(re.findall(r"block (\d+) +(\w+)", output)) == {("3", "notarize"), ("3", "finalize")}


@pytest.mark.slow
@pytest.mark.simulation
def test_summary_names_the_validator_that_delayed_a_slow_round(
    log: LogCommand, tmp_path: Path
) -> None:
    pause = '[[fault]]\nkind = "pause"\nat = "2s"\nfor = "2s"\nnodes = [1, 2]\n'
    record_scenario(HEALTHY_SCENARIO.replace("9s", "4s") + pause, tmp_path)
    output = log(tmp_path / "node-0")[1]
    assert re.search(
        "slow      at player 0's node, 1 round took more than a second, 1 waiting for player [12]",
        output,
    ), output


@pytest.mark.slow
@pytest.mark.simulation
def test_peer_that_sends_malformed_frames_is_named_in_summary_and_timeline(
    log: LogCommand, tmp_path: Path
) -> None:
    hostile = '[[byzantine]]\nstrategy = "flooder"\nnodes = [3]\n'
    record_scenario(HEALTHY_SCENARIO.replace("9s", "2s") + hostile, tmp_path)
    code, output = log(tmp_path / "node-0")
    assert code == 1
    assert re.search(
        r"fault     a message from player 3's node was invalid \d+ times: mostly ", output
    ), output
    assert "player 3 malformed" in log("show", tmp_path)[1]


@pytest.mark.slow
@pytest.mark.simulation
def test_three_of_four_recordings_and_their_bundle_give_the_same_summary(
    faulty_table: Path, log: LogCommand, tmp_path: Path
) -> None:
    data_dirs = [faulty_table / f"node-{index}" for index in range(3)]
    code, output = log(*data_dirs)
    assert code == 1
    assert "recorded by the nodes of player 0, player 1 and player 2\n" in output
    assert "the table finalized no block" in output
    bundle = tmp_path / "bundle.zip"
    mapping = ", ".join(
        f"player {index} is {pseudonymized(f'player {index}')}" for index in range(4)
    )
    assert log("bundle", bundle, *data_dirs) == (0, f"{bundle}\npseudonyms: {mapping}\n")
    assert "\nmissing   no recording of player 3; " in output
    (views,) = re.findall(r"\nnext  .* `bitcraps log show --view (\d+\.\.\d+)`", output)
    assert log("show", data_dirs[0], "--kind", "vote", "--view", views)[1].count("\n") > 1
    assert log(bundle) == (code, pseudonymized(output))
    assert log("bundle", bundle, *data_dirs)[0] == 2


@pytest.mark.slow
@pytest.mark.simulation
def test_summary_reports_the_location_of_corruption_and_is_inconclusive(
    healthy_table: Path, log: LogCommand, tmp_path: Path
) -> None:
    code, output = log(copy_with_flipped_bit(healthy_table / "node-1", tmp_path / "node", 0.5))
    assert code == 2
    assert "gap       00000001.rec: modified or corrupt after byte" in output


@pytest.mark.slow
@pytest.mark.simulation
def test_summary_covers_the_last_play_session_unless_since_is_given(
    healthy_table: Path, log: LogCommand, tmp_path: Path
) -> None:
    start, *inputs = read_entries(ring_files(healthy_table / "node-1" / RING_DIR))
    first = inputs[0]
    assert isinstance(first, Input)
    before = msgspec.structs.replace(first, wall_ms=first.wall_ms - 10 * 3_600_000)
    write_recording(tmp_path, start, before, start, *inputs)
    code, output = log(tmp_path)
    assert code == 0
    assert output.startswith("Tue 14 Nov 2023, 22:13:20 to 22:13:")
    assert output.endswith("earlier   recordings go back to Tue 14 Nov 2023; see --since\n")
    assert "12:13:20 to 22:13" in log(tmp_path, "--since", "2023-11-14T12:00")[1]
    output = log(tmp_path, "--since", "22:13:24", "--until", "22:13:26")[1]
    assert "22:13:24 to 22:13:25" in output or "22:13:24 to 22:13:26" in output  # its last input


def write_recording(data_dir: Path, *entries: Entry | Gap) -> None:
    with closing(RecordingRing(data_dir)) as ring:
        for entry in entries:
            ring.append(msgspec.to_builtins(entry, builtin_types=(bytes,)))
            ring.flush()


@pytest.mark.slow
@pytest.mark.simulation
def test_run_from_an_incompatible_version_is_reported_as_a_gap(
    healthy_table: Path, log: LogCommand, tmp_path: Path
) -> None:
    start, *inputs = read_entries(ring_files(healthy_table / "node-1" / RING_DIR))
    assert isinstance(start, RunStart)
    other = msgspec.structs.replace(start, version="9.9", members=(b"\x80",))
    write_recording(tmp_path, other, *inputs)
    code, output = log(tmp_path)
    assert code == 2
    assert "this version cannot replay a recording of BitCraps 9.9" in output


@pytest.mark.slow
@pytest.mark.simulation
def test_recordings_of_different_tables_are_not_combined(
    healthy_table: Path, log: LogCommand, tmp_path: Path
) -> None:
    start, *inputs = read_entries(ring_files(healthy_table / "node-1" / RING_DIR))
    assert isinstance(start, RunStart)
    write_recording(tmp_path, msgspec.structs.replace(start, chain_id=bytes(32)), *inputs[:9])
    code, output = log(healthy_table / "node-0", tmp_path)
    assert sorted(re.findall("recorded by the node of (.*)", output)) == ["player 0", "player 1"]
    code, output = log("diff", healthy_table / "node-0", tmp_path)
    assert (code, "are from different tables" in output) == (2, True)


@pytest.mark.slow
@pytest.mark.simulation
def test_period_without_a_recording_is_refused_with_the_recorded_times(
    healthy_table: Path, log: LogCommand
) -> None:
    code, output = log(healthy_table, "--since", "2001-01-01T00:00", "--until", "2001-01-02T00:00")
    assert (code, "last play session was from 2023-11-14 22:13:20" in output) == (2, True)


def test_missing_path_is_not_called_a_directory_without_a_recording(
    log: LogCommand, tmp_path: Path
) -> None:
    assert "anna does not exist" in log(tmp_path / "anna")[1]


@pytest.mark.parametrize("path_name", ["missing-path", "invalid-file"])
def test_path_without_a_recording_is_inconclusive_and_named_in_the_error(
    path_name: str, log: LogCommand, tmp_path: Path
) -> None:
    (tmp_path / "invalid-file").write_text("something else")
    code, output = log(tmp_path / path_name)
    assert code == 2
    assert path_name in output


@pytest.mark.slow
@pytest.mark.simulation
def test_directory_without_a_recording_is_named_and_the_others_are_read(
    healthy_table: Path, log: LogCommand, tmp_path: Path
) -> None:
    paths = healthy_table / "node-0", healthy_table / "node-1", tmp_path
    missing = f"{tmp_path} contains no recording"
    code, output = log(*paths)
    assert (code, output.count(missing)) == (2, 1)
    assert "recorded by the nodes of player 0 and player 1\n" in output
    for command, expected in (["show", "--kind", "final"], 0), (["diff"], 2):
        code, output = log(*command, *paths)
        assert (code, output.count(missing)) == (expected, 1)
    (tmp_path / "node.log").touch()
    assert f"{missing}; see its node.log" in log(tmp_path)[1]
