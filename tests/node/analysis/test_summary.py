"""What happened last night, for a person: from folders, from a bundle, from some of the nodes."""

import re
from collections import Counter
from contextlib import closing
from pathlib import Path

import msgspec
import pytest

from node.analysis.summary import tell
from node.recording.entries import Entry, Input, Kind, RunBegins
from node.recording.ring_buffer import RING_FOLDER, Gap, RecordingRing, read_entries, ring_files
from node.recording.run_summary import STOPPED, NodeReport, NodeRun, Stall
from tests.node.analysis.recordings import CALM, Spoken, flipped, named_otherwise, simulated


def test_an_evening_without_trouble_is_told_in_three_lines(calm: Path, log: Spoken) -> None:
    code, told = log(calm)
    assert code == 0
    assert "3 of 4 have to agree" in told
    assert told.endswith("\nnothing went wrong\n")


def test_each_thing_that_went_wrong_is_told_with_its_time_and_reason(
    rough: Path, log: Spoken
) -> None:
    code, told = log(rough)
    assert code == 1
    stall = re.search(r"22:13:2\d to 22:13:3\d\s+nothing became final: (.*)", told)
    assert stall is not None, told
    assert "waits for player 1 and player 2: 3 of 4 nodes have to agree and 2 do" in stall[1]
    assert re.search(
        r"player 3's node was killed, .* or later; it was back after 1\.\d s at most", told
    )
    assert "clock     player 2: the clock of this computer is 7 minutes ahead of those" in told


@pytest.mark.parametrize("until_ms", [None, 30_000])
def test_who_stopped_shortly_before_the_end_is_named_if_the_others_played_on(
    until_ms: int | None,
) -> None:
    stall = Stall(15_000, until_ms, Counter({("it waits", True): 1}))
    anna = NodeReport(0, ("anna", "ben"), runs=[NodeRun(1_000, 50_000, STOPPED)], stalls=[stall])
    ben = NodeReport(1, anna.names, runs=[NodeRun(1_000, 10_000, STOPPED)])
    stopped = re.findall(r"(\w+)'s node was stopped", tell([anna, ben], [False, False]).text)
    assert stopped == (["ben"] if until_ms else [])


def test_the_rolls_of_a_seat_that_moved_are_added_up_and_those_of_a_copy_are_not() -> None:
    old = NodeReport(0, ("anna",), runs=[NodeRun(1_000, 5_000, STOPPED)], rolls=3, height=9)
    new = NodeReport(0, old.names, runs=[NodeRun(6_000, 9_000, STOPPED)], rolls=4, height=20)
    told = tell([new, old, old], [False] * 3).text
    assert "as the node of anna saw it\n7 rolls, up to block 20;" in told


def test_a_seat_in_two_folders_is_shown_whole_and_nothing_twice(
    rough: Path, log: Spoken, tmp_path: Path
) -> None:
    node, old, new = rough / "node-3", tmp_path / "old", tmp_path / "new"
    entries = [*read_entries(ring_files(node / RING_FOLDER))]
    _, moved = (at for at, entry in enumerate(entries) if isinstance(entry, RunBegins))
    for folder, some in ((old, entries[:moved]), (new, entries[moved:])):
        folder.mkdir()
        write(folder, *some)
    whole = log("show", node, "--kind", "final")
    assert log("show", new, old, old, "--kind", "final") == whole
    torn = flipped(old, tmp_path / "torn", 0.3)
    assert log("show", torn, new, old, "--kind", "final") == whole


def test_nothing_is_claimed_of_what_lies_behind_damage(
    calm: Path, log: Spoken, tmp_path: Path
) -> None:
    torn = flipped(calm / "node-2", tmp_path / "torn", 0.7)
    told = log("diff", calm / "node-0", calm / "node-1", torn)[1]
    agreed, whole, _, part = map(int, re.findall(r"block (\d+)", told))
    assert agreed == part < whole
    assert "unread of player 2: 00000001.rec" in told
    code, told = log("show", torn, "--block", whole)
    assert code == 2
    assert "nothing that can be read fits" in told


def test_a_sleep_at_a_quiet_table_is_dated_by_its_end(
    calm: Path, log: Spoken, tmp_path: Path
) -> None:
    begun, first, *_ = read_entries(ring_files(calm / "node-1" / RING_FOLDER))
    assert isinstance(first, Input)
    woke = msgspec.structs.replace(
        first, kind=Kind.END, mono_ms=first.mono_ms + 32_000, wall_ms=first.wall_ms + 50_000
    )
    write(tmp_path, begun, first, woke)
    assert re.search(r"22:13:50 +player 1's computer slept.* 18 s or more", log(tmp_path)[1])


def test_a_kind_or_a_name_that_there_is_not_is_refused(calm: Path, log: Spoken) -> None:
    code, told = log("show", calm, "--kind", "votes")
    assert code == 64
    assert re.search("'votes' is no kind; there are .*, vote", told)
    code, told = log("show", calm / "node-0", "--peer", "player2")
    assert code == 2
    assert "nobody here is called 'player2'; there are player 0, player 1" in told


def test_the_votes_for_a_block_are_shown_with_it(calm: Path, log: Spoken) -> None:
    shown = log("show", calm / "node-0", "--kind", "vote", "--block", "3")[1]
    assert set(re.findall(r"block (\d+) +(\w+)", shown)) == {("3", "notarize"), ("3", "finalize")}


def test_a_slow_round_is_told_with_whom_it_waited_for(log: Spoken, tmp_path: Path) -> None:
    pause = '[[fault]]\nkind = "pause"\nat = "2s"\nfor = "2s"\nnodes = [1, 2]\n'
    simulated(CALM.replace("9s", "4s") + pause, tmp_path)
    told = log(tmp_path / "node-0")[1]
    assert re.search("slow      1 round took more than a second, 1 for player [12]", told), told


def test_who_sends_junk_is_named_and_troubles_no_reader(log: Spoken, tmp_path: Path) -> None:
    hostile = '[[byzantine]]\nstrategy = "flooder"\nnodes = [3]\n'
    simulated(CALM.replace("9s", "2s") + hostile, tmp_path)
    code, told = log(tmp_path / "node-0")
    assert code == 1
    assert re.search(r"fault     player 3's node broke a rule \d+ times: mostly ", told), told
    assert "player 3 junk" in log("show", tmp_path)[1]


def test_three_of_four_nodes_and_a_bundle_tell_the_same(
    rough: Path, log: Spoken, tmp_path: Path
) -> None:
    some = [rough / f"node-{at}" for at in range(3)]
    code, told = log(*some)
    assert code == 1
    assert "as the nodes of player 0, player 1 and player 2 saw it" in told
    assert "nothing became final: the table waits for player 1 and player 2" in told
    bundle = tmp_path / "evening.zip"
    who = ", ".join(f"player {at} is {named_otherwise(f'player {at}')}" for at in range(4))
    assert log("bundle", bundle, *some) == (0, f"in it {who}\n")
    assert log(bundle) == (code, named_otherwise(told))
    assert log("bundle", bundle, *some)[0] == 2


def test_what_is_damaged_is_named_and_the_rest_is_told(
    calm: Path, log: Spoken, tmp_path: Path
) -> None:
    code, told = log(flipped(calm / "node-1", tmp_path / "node", 0.5))
    assert code == 2
    assert "unread    00000001.rec: it was changed or damaged behind byte" in told


def test_of_several_evenings_the_last_one_is_told_unless_another_is_chosen(
    calm: Path, log: Spoken, tmp_path: Path
) -> None:
    begun, *inputs = read_entries(ring_files(calm / "node-1" / RING_FOLDER))
    first = inputs[0]
    assert isinstance(first, Input)
    before = msgspec.structs.replace(first, wall_ms=first.wall_ms - 10 * 3_600_000)
    write(tmp_path, begun, before, begun, *inputs)
    code, told = log(tmp_path)
    assert code == 0
    assert told.startswith("Tue 14 Nov 2023, 22:13:20 to 22:13:")
    assert told.endswith("before    it is recorded since Tue 14 Nov 2023: choose with --since\n")
    assert "12:13:20 to 22:13" in log(tmp_path, "--since", "2023-11-14T12:00")[1]
    assert "22:13:24 to 22:13:25" in log(tmp_path, "--since", "22:13:24", "--until", "22:13:26")[1]


def write(folder: Path, *entries: Entry | Gap) -> None:
    with closing(RecordingRing(folder)) as ring:
        for entry in entries:
            ring.keep(msgspec.to_builtins(entry, builtin_types=(bytes,)))
            ring.write()


def test_a_run_that_another_version_wrote_is_listed_and_not_told(
    calm: Path, log: Spoken, tmp_path: Path
) -> None:
    begun, *inputs = read_entries(ring_files(calm / "node-1" / RING_FOLDER))
    assert isinstance(begun, RunBegins)
    other = msgspec.structs.replace(begun, program="9.9", members=(b"\x80",))
    write(tmp_path, other, *inputs)
    code, told = log(tmp_path)
    assert code == 2
    assert (
        f"{len(inputs):,} inputs cannot be played again: BitCraps 9.9 plays by other rules" in told
    )


@pytest.mark.parametrize("place", ["nowhere", "no bundle"])
def test_where_nothing_was_recorded_nothing_can_be_told(
    place: str, log: Spoken, tmp_path: Path
) -> None:
    (tmp_path / "no bundle").write_text("something else")
    code, told = log(tmp_path / place)
    assert code == 2
    assert place in told
