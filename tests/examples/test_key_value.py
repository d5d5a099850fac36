"""The example that replicates a dictionary, and with it the names that `consensus` exports."""

import random
import re
import runpy
import sys
from functools import partial
from pathlib import Path

import pytest

from consensus import Body, Header, encode, genesis
from consensus.simplex.chain import FINAL_BLOCKS_MAX
from docs.examples import key_value
from docs.examples.key_value import CHAIN_ID, NODES, Cluster, Store, Write

VALUES = {"a": 327, "b": 328, "c": 329}
"""The last of the 330 writes to each key."""


def test_program_prints_a_crash_four_restarts_and_four_equal_dictionaries(
    capsys: pytest.CaptureFixture[str],
) -> None:
    runpy.run_path(key_value.__file__, run_name="__main__")
    text = capsys.readouterr().out
    assert text.startswith("Node 3 crashes after 15 writes.")
    assert re.findall(r"restarts with (\d+) writes", text) == ["315", "315", "315", "15"]
    assert re.search(r"The network lost [1-9]\d* frames", text)
    assert re.findall(r" has (.*)", text) == [str(VALUES)] * NODES


def test_nodes_agree_whichever_frames_are_lost(
    seed: int, capsys: pytest.CaptureFixture[str]
) -> None:
    nodes = key_value.replicate(random.Random(seed))
    assert [node.store.final.values for node in nodes] == [VALUES] * NODES
    assert "reports" not in capsys.readouterr().out


def cluster_with_an_absent_node(seed: int, missed: int) -> Cluster:
    cluster = Cluster(random.Random(seed))
    for index in range(NODES):
        cluster.start(index)
    cluster.write(3)
    del cluster.nodes[0]
    cluster.write(missed)
    return cluster


def test_node_catches_up_from_peers_that_ran_for_longer_than_their_cache_holds(seed: int) -> None:
    cluster = cluster_with_an_absent_node(seed, FINAL_BLOCKS_MAX + 10)
    node = cluster.start(0)
    cluster.settle()
    assert node.store.final.values == cluster.nodes[1].store.final.values


def test_node_reports_that_no_peer_has_the_blocks_and_catches_up_once_one_has(
    seed: int, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    with monkeypatch.context() as patch:
        forgetful = partial(key_value.ConsensusCoordinator, load_block=lambda _hash: None)
        patch.setattr(key_value, "ConsensusCoordinator", forgetful)
        cluster = cluster_with_an_absent_node(seed, FINAL_BLOCKS_MAX + 10)
    node = cluster.start(0)
    with pytest.raises(TimeoutError):
        cluster.settle()
    report = f"Node 0 reports FetchStalled(height={node.store.final.height})"
    assert set(capsys.readouterr().out.splitlines()) == {report}
    cluster.start(1)
    cluster.settle()
    assert node.store.final.values == cluster.nodes[1].store.final.values


@pytest.mark.parametrize(
    ("action", "reason"),
    [
        (b"\xff", "malformed write"),
        (encode((0, 5, 5)), "malformed write"),
        (encode(Write(1, "a", 7)), "out of order"),
        (encode(Write(0, "a", 7)), "wrong state root"),
    ],
)
def test_store_rejects_an_invalid_block(action: bytes, reason: str) -> None:
    parent, zeros = genesis(CHAIN_ID).hash, bytes(32)
    header = Header(
        version=1, chain_id=CHAIN_ID, epoch=0, view=1, height=1, time_ms=1, parent_view=0,
        parent_hash=parent, proposer=0, flags=0, body_hash=zeros, state_root=zeros,
        receipts_root=zeros,
    )  # fmt: skip
    block = genesis(b"any other hash").hash
    assert reason in (Store().execute(block, header, Body(b"", (), (), (action,))) or "")


def test_example_imports_only_consensus_and_the_standard_library() -> None:
    source = Path(key_value.__file__).read_text("utf-8")
    modules = re.findall(r"^ *(?:from|import) ([\w.]+)", source, re.MULTILINE)
    assert set(modules) - sys.stdlib_module_names == {"consensus"}
