"""A bundle gets all hashes, although a run is replayed only up to its last change of members."""

from itertools import pairwise

import pytest
from msgspec.structs import replace

from node.analysis.member_changes import last_change
from node.analysis.pseudonyms import hashes_of_run, pseudonyms_for
from node.analysis.redactable import Omissions
from node.analysis.sources import find_sources
from node.recording import ring_buffer
from node.recording.entries import RunStart
from node.recording.hash_substitution import observe_hashes
from node.replica import replica
from tests.node.analysis.recordings import (
    HEALTHY_SCENARIO,
    pseudonymized,
    record_full_nodes,
    record_scenario,
    rewrite,
)

pytestmark = [pytest.mark.slow, pytest.mark.simulation]


def runs_at(node):
    (source,) = find_sources([node])
    return [run.recorded for run in source.runs()]


def count_hashing(work):
    hashed = []
    with observe_hashes(lambda _data, digest: hashed.append(digest)):
        work()
    return len(hashed)


def test_bundle_replays_less_than_the_whole_recording(tmp_path, monkeypatch, log):
    monkeypatch.setattr(replica, "SNAPSHOT_BLOCKS", 10)
    monkeypatch.setattr(ring_buffer, "RUN_BYTES_MAX", 90_000)
    node = min(record_full_nodes(tmp_path / "nodes", seconds=8, think="250ms").iterdir())
    runs = runs_at(node)
    pseudonyms = pseudonyms_for(runs)
    for run, next_run in pairwise(runs):
        change = last_change(run, next_run, pseudonyms.is_found_in)
        assert hashes_of_run(pseudonyms, run, change) == hashes_of_run(pseudonyms, run)
    whole = count_hashing(lambda: [hashes_of_run(pseudonyms, run) for run in runs])
    assert count_hashing(lambda: [*pseudonyms.rewrite(runs, Omissions())]) < whole
    assert log("bundle", tmp_path / "b.zip", node)[0] == 0
    shown = log("show", "--kind", "roll", "--kind", "divergence", "--json", node)[1]
    assert '"roll"' in shown
    bundled = log("show", "--kind", "roll", "--kind", "divergence", "--json", tmp_path / "b.zip")
    assert bundled == (0, pseudonymized(shown))


def as_continuation(entry):
    return replace(entry, same_process=1) if isinstance(entry, RunStart) else entry


@pytest.mark.parametrize(
    "change",
    ["", '[[byzantine]]\nstrategy = "equivocator"\nnodes = [1]\n'],
    ids=["next-keys", "evidence"],
)
def test_changes_are_found_although_the_next_run_does_not_show_them(tmp_path, change):
    nodes = record_scenario(HEALTHY_SCENARIO.replace("9s", "3s") + change, tmp_path / "nodes")
    (run,) = runs_at(nodes / "node-0")
    (unchanged,) = runs_at(rewrite(nodes / "node-0", tmp_path / "next", as_continuation))
    pseudonyms = pseudonyms_for([run])
    found = last_change(run, unchanged, lambda _content: False)
    assert (found is None) == bool(change)
    # An operation may become final long after the node has received it.
    early = found and replace(found, entries=0)
    assert hashes_of_run(pseudonyms, run, early) == hashes_of_run(pseudonyms, run)
    assert last_change(run, run, pseudonyms.is_found_in) is None  # The node has restarted.
