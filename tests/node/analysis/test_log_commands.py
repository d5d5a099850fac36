"""`bitcraps log` for developers: every moment, where two nodes part, a bet's life, a node at a moment."""

import io
import json
import re
from pathlib import Path

import pytest

from consensus.protocol.messages import FrameType
from consensus.simplex.engine import Engine
from consensus.simplex.views import ViewState
from node.analysis.merge import clock_offsets, merge, moments_of
from node.analysis.sources import find_sources
from node.analysis.timeline import Filter, TimelineEvent
from tests.node.analysis.recordings import CALM, Spoken, simulated


def test_of_several_nodes_what_was_sent_stands_before_what_came_of_it(rough: Path) -> None:
    sent: set[tuple[int, bytes]] = set()
    heard = 0
    for one, names in moments_of(find_sources([rough]), Filter()):
        slot = names.index(one.node)
        if one.way == ">":
            sent.add((slot, one.frame))
        elif one.way == "<":
            assert (one.peer, one.frame) in sent, one
            heard += 1
    assert heard > 1_000


def moment(ms: int, way: str, peer: int, frame: bytes) -> TimelineEvent:
    return TimelineEvent(ms=ms, node="", kind="vote", way=way, peer=peer, frame=frame)


def test_what_came_waits_for_what_was_sent_whatever_clocks_say() -> None:
    sent = [moment(1_000, ">", -1, b"a"), moment(1_000, ">", 1, b"b"), moment(9_000, ">", 1, b"a")]
    came = [moment(10, "<", 0, b"a"), moment(20, "<", 0, b"b"), moment(30, "<", 0, b"lost")]
    nodes = {0: sent, 1: came}
    ordered = list(merge(nodes, clock_offsets(nodes)))
    assert ordered == [sent[0], came[0], sent[1], came[1], came[2], sent[2]]


def test_the_offset_of_a_clock_is_half_of_what_both_ways_differ() -> None:
    nodes = {
        0: [moment(1_000, ">", 1, b"a"), moment(1_050, "<", 1, b"b")],
        1: [moment(61_010, "<", 0, b"a"), moment(61_030, ">", 0, b"b")],
    }
    assert clock_offsets(nodes) == {0: 0, 1: 59_995}


def test_moments_are_chosen_by_time_peer_kind_block_and_view(calm: Path, log: Spoken) -> None:
    node = calm / "node-0"
    code, told = log("show", node, "--kind", "vote", "--peer", "player 2", "--view", 5)
    assert code == 0
    lines = told.splitlines()
    assert lines
    assert all("< player 2 vote         view 5 " in line for line in lines)
    finals = [
        json.loads(line)
        for line in log("show", node, "--kind", "final", "--json")[1].split("\n")[:-1]
    ]
    assert [one["block"] for one in finals] == [*range(1, len(finals) + 1)]
    late = log("show", node, "--kind", "final", "--since", "22:13:24", "--until", "22:13:25")[1]
    assert re.findall(r"^22:13:(\d\d)", late, re.MULTILINE) == ["24"] * late.count("\n") != []
    assert log("show", node, "--since", "soon")[0] == 64


def test_nodes_that_decided_the_same_are_said_to_have(calm: Path, log: Spoken) -> None:
    code, told = log("diff", calm / "node-0", calm / "node-3")
    assert code == 0
    assert "decided the same up to block" in told


def test_a_rule_that_one_node_has_changed_is_found_at_its_first_decision(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, log: Spoken
) -> None:
    timeout_ms = Engine._timeout_ms

    def impatient(engine: Engine, known: ViewState | None) -> int | None:
        return 0 if engine.me == 2 and engine.view == 7 else timeout_ms(engine, known)

    with monkeypatch.context() as changed:
        changed.setattr(Engine, "_timeout_ms", impatient)
        simulated(CALM, tmp_path)
    code, told = log("diff", tmp_path / "node-0", tmp_path / "node-2")
    assert code == 1
    first = told.splitlines()[0]
    assert re.search(r"player 2's node signed NULLIFY in view 7; this program signs \w+", first), (
        told
    )
    assert re.search(
        r"^22:13:2\d\.\d{3} player 0 .*view [67] ", told, re.MULTILINE
    )  # there as well
    assert log("diff", tmp_path / "node-0", tmp_path / "node-1")[0] == 0
    assert log("diff", tmp_path)[1].startswith(first), "among all four as well"


def test_the_life_of_a_bet_is_told_from_the_request_to_the_payout(calm: Path, log: Spoken) -> None:
    told = log("show", calm / "node-1", "--kind", "final", "--json")[1]
    assert told
    life = ""
    for height in range(2, 20):
        code, life = log("explain", f"{height}.0", calm / "node-1")
        assert code in {0, 2}
        if "proof: bitcraps prove" in life:
            break
    assert re.search(r"asked here to bet|signed action was here, to bet", life)
    assert re.search(
        r"block \d+ with it was final, which player \d proposed and \d of 4 finalized", life
    )
    assert "betting closed with block" in life
    assert re.search(r"the dice were \d \d: it (won|lost) \d+", life)


def test_a_node_is_shown_at_any_moment_forwards_and_backwards(
    calm: Path, log: Spoken, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO("next 5\nback 5\nquit\n"))
    code, told = log("step", calm / "node-0", "--break", "block > 3 and awake == 0")
    assert code == 0
    first, later, again = re.findall(r"^input .*(?:\n(?!input).*)*", told, re.MULTILINE)
    assert re.search(r"block [4-9], .* awake 0", first)
    assert first.strip() == again.strip() != later.strip()
    assert log("step", calm / "node-0", "--break", "block > 9999")[0] == 2
    assert log("step", calm / "node-0", "--break", "luck > 1")[0] == 64


def test_the_picture_has_blocks_and_an_arrow_for_each_message(
    calm: Path, log: Spoken, tmp_path: Path
) -> None:
    assert log("export", calm, "--perfetto", tmp_path / "picture.json") == (0, "")
    events = json.loads((tmp_path / "picture.json").read_text())["traceEvents"]
    assert {event["args"]["name"] for event in events if event["ph"] == "M"} >= {
        "player 0",
        "block",
    }
    begins = {event["id"] for event in events if event["ph"] == "s"}
    ends = [event["id"] for event in events if event["ph"] == "f"]
    assert len(ends) > 100
    assert begins.issuperset(ends)
    assert any(
        event["name"] == "block 5" and event["dur"] > 1_000
        for event in events
        if event["ph"] == "X"
    )
    assert FrameType.PROPOSAL.name.lower() in {event["name"] for event in events}
