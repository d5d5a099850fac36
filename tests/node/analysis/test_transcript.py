"""`bitcraps log` on recordings that this version cannot replay."""

import json
import re
from collections.abc import Callable
from pathlib import Path

import pytest
from msgspec import to_builtins
from msgspec.msgpack import encode
from msgspec.structs import replace

from node.recording.entries import Entry, Input, RunStart
from node.recording.notes import decode_note
from tests.frozen import unpack
from tests.node.analysis.recordings import LogCommand, record_full_nodes, rewrite, unrestorable

pytestmark = [pytest.mark.slow, pytest.mark.simulation]

CANNOT_REPLAY = "this version cannot replay a recording of BitCraps 9.9"


def other_release(entry: Entry) -> Entry:
    return replace(entry, version="9.9") if isinstance(entry, RunStart) else entry


def diverging(entry: Entry) -> Entry:
    """After four seconds, the other release makes a call that this one does not make."""
    if isinstance(entry, Input) and entry.wall_ms % 100_000 > 4_000:
        return replace(entry, results=(*entry.results, b""))
    return other_release(entry)


def events(log: LogCommand, path: Path, *kinds: str) -> list[dict[str, object]]:
    output = log("show", path, "--json", *(f"--kind={kind}" for kind in kinds))[1]
    return [json.loads(line) for line in output.splitlines() if line.startswith("{")]


def chain_in(log: LogCommand, path: Path) -> set[tuple[object, ...]]:
    """Return each node's final blocks with their views and hashes, and its rolls."""
    return {
        (each["node"], each["kind"], each["block"], each["view"], each["view"] and each["text"][:8])
        for each in events(log, path, "final", "roll", "betting-closed")
    }


@pytest.mark.parametrize("change", [unrestorable, diverging])
@pytest.mark.parametrize("has_reports", [True, False])
def test_blocks_rolls_and_received_messages_are_those_of_a_replay(
    change: Callable[[Entry], Entry],
    has_reports: bool,
    faulty_table: Path,
    log: LogCommand,
    tmp_path: Path,
) -> None:
    node = faulty_table / "node-3"  # It crashes, and starts again from its journal.
    old = rewrite(node, tmp_path, change, has_reports=has_reports)
    expected = chain_in(log, node)
    assert sum(kind == "roll" for _, kind, *_ in expected) > 3
    assert chain_in(log, old) == expected
    shown, replayed = (
        [each["text"] for each in events(log, path, "vote", "action") if each["direction"] == "<"]
        for path in (old, node)
    )
    assert shown == replayed
    assert log(old)[1].splitlines()[1] == log(node)[1].splitlines()[1]  # The rolls and the height.


def test_each_command_names_the_release_once_and_is_inconclusive(
    healthy_table: Path, log: LogCommand, tmp_path: Path
) -> None:
    old = rewrite(healthy_table, tmp_path / "old", unrestorable)
    report, trace = tmp_path / "report.html", tmp_path / "trace.json"
    for command in (
        ["summary"], ["show"], ["diff"], ["explain", "5.0"], ["explain", "9999.0"],
        ["report", "--out", report], ["export", "--perfetto", trace],
    ):  # fmt: skip
        code, output = log(*command, old)
        assert (code, output.count(CANNOT_REPLAY)) == (2, 1), command
    page = report.read_text("utf-8")
    assert "INCONCLUSIVE</title>" in page
    counts = json.loads(re.findall(r'"counts":(\{.*?\})', page)[0])
    one_node = healthy_table / "node-0"
    assert counts["roll"] == len(events(log, one_node, "roll"))
    assert counts["final"] == len({each["block"] for each in events(log, healthy_table, "final")})
    assert not re.search(r'"lost":[1-9]', page)
    assert '"name": "block 5"' in trace.read_text("utf-8")


def test_explain_finds_a_bet_in_the_recording_of_a_node_that_did_not_propose_it(
    healthy_table: Path, log: LogCommand, tmp_path: Path
) -> None:
    old = rewrite(healthy_table, tmp_path, unrestorable)
    for bet in events(log, healthy_table / "node-0", "bet")[:4]:
        replayed = log("explain", f"{bet['block']}.0", healthy_table)[1]
        request = re.findall(r"(player \d) submitted a request to (.*)", replayed)[0]
        output = log("explain", f"{bet['block']}.0", old)[1]
        assert "{}'s request to {} became final".format(*request) in output
        assert "roll settled" in output


def test_divergence_of_another_release_is_no_problem_of_the_node_and_no_clean_result(
    healthy_table: Path, log: LogCommand, tmp_path: Path
) -> None:
    old = rewrite(healthy_table, tmp_path / "old", diverging)
    code, output = log("diff", old)
    assert (code, "have the same final blocks" in output) == (2, True)
    code, output = log("report", old, "--out", tmp_path / "report.html")
    assert (code, output.count("the replay diverged from a recording of BitCraps 9.9")) == (2, 1)
    assert "INCONCLUSIVE</title>" in (tmp_path / "report.html").read_text("utf-8")
    for bet in events(log, healthy_table / "node-0", "bet"):
        code, output = log("explain", f"{bet['block']}.0", old / "node-0")
        assert (code == 2) == ("diverged" in output)
        assert (
            code == 2 or output == log("explain", f"{bet['block']}.0", healthy_table / "node-0")[1]
        )
    assert code == 2


def test_recording_of_another_release_is_replayed_if_the_replay_agrees(
    healthy_table: Path, log: LogCommand, tmp_path: Path
) -> None:
    old = rewrite(healthy_table / "node-0", tmp_path, other_release)
    for command in "summary", "show":
        assert log(command, old) == log(command, healthy_table / "node-0")
        assert log(command, old)[0] == 0


def test_unknown_layout_names_the_release_that_opens_it(
    healthy_table: Path, log: LogCommand, tmp_path: Path
) -> None:
    def with_new_field(entry: Entry) -> object:
        fields = to_builtins(other_release(entry), builtin_types=(bytes,))
        return [*fields, "new"] if isinstance(entry, RunStart) else fields

    new = rewrite(healthy_table, tmp_path / "new", with_new_field)
    file = tmp_path / "file"
    for command in (
        ["summary"], ["show"], ["explain", "5.0"], ["report", "--out", file],
        ["export", "--perfetto", file],
    ):  # fmt: skip
        code, output = log(*command, new)
        assert (code, output.count("open it with BitCraps 9.9")) == (2, 1), command
        assert not file.exists()


def test_dice_come_from_the_store_beside_the_recording(log: LogCommand, tmp_path: Path) -> None:
    node = min(record_full_nodes(tmp_path, seconds=6, think="200ms").iterdir())
    rolls = [(each["block"], each["text"].partition(";")[0]) for each in events(log, node, "roll")]
    assert rolls
    rewrite(node, node, unrestorable)
    assert [(each["block"], each["text"]) for each in events(log, node, "roll")] == rolls


def test_diff_compares_the_final_blocks_of_both_tables_of_a_game_of_0_5_0(
    log: LogCommand, tmp_path: Path
) -> None:
    unpack("0.5.0", tmp_path)
    code, output = log("diff", tmp_path / "finished")
    assert (code, output.count("the same final blocks"), output.count("0.5.0")) == (2, 2, 1)


def test_logged_errors_of_0_5_0_are_quoted() -> None:
    note = decode_note(encode(["logged-error", "KeyError", 3]))
    assert (note.level, note.text, note.count) == ("error", "an error of type KeyError", 3)
