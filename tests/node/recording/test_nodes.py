"""Recordings of running nodes: a replay sends exactly the frames that the peers received."""

from collections import defaultdict
from pathlib import Path

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from consensus.protocol.effects import Send
from node.analysis.run_summaries import node_reports
from node.analysis.sources import Recording
from node.analysis.traffic import read_traffic
from node.cli.main import run_command
from node.game.operations import CreateSession, Sit
from node.network.channel import PathRank
from node.recording import ring_buffer as ring
from node.recording.entries import InputKind, RunStart
from node.recording.ring_buffer import RING_DIR, read_entries, ring_files
from node.replica import replica as replica_module
from tests.node.recording.harness import replay_inputs
from tests.node.restartable_nodes import RestartableNode, at_height, fill_blocks, four_nodes, play
from transport.base import parse_address

SNAPSHOT_INTERVAL = 12


def count_runs(node: RestartableNode) -> int:
    entries = read_entries(ring_files(node.data_dir.require_current().root / RING_DIR))
    return sum(isinstance(entry, RunStart) for entry in entries)


@pytest.mark.slow
@pytest.mark.smoke
async def test_replay_sends_the_frames_that_peers_recorded_as_received(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(replica_module, "SNAPSHOT_BLOCKS", SNAPSHOT_INTERVAL)
    monkeypatch.setattr(ring, "RUN_BYTES_MAX", 20_000)
    nodes = four_nodes(tmp_path)
    with trio.fail_after(60):
        async with trio.open_nursery() as nursery:
            meshes = [
                (await (await nursery.start(node.run)).at_table()).runtime.mesh for node in nodes
            ]
            # A node that starts late is forwarded at first, and on a forwarded link a short frame
            # can overtake a long one.
            while any({*mesh.path_ranks().values()} != {PathRank.DIRECT} for mesh in meshes):  # noqa: ASYNC110
                await trio.sleep(0.05)
            async with await nodes[0].client() as client:
                await client.submit((CreateSession(1), Sit(0)))
            nursery.start_soon(play, nodes[1])
            await fill_blocks(nodes[0], 5 * SNAPSHOT_INTERVAL)
            while min(map(count_runs, nodes)) < 2:  # A long run is split at an idle moment.
                await trio.sleep(ring.FLUSH_SECONDS)
                await fill_blocks(nodes[0], 2)
            height = (await nodes[0].view()).height
            for node in nodes:
                await at_height(node, height)
            data_dir = str(nodes[2].data_dir.root)
            assert await trio.to_thread.run_sync(run_command, ["log", data_dir]) == 0
            # A running node is not reported as killed.
            assert "no problems found" in capsys.readouterr().out
            nursery.cancel_scope.cancel()
    for node in nodes:  # The saved reports equal those from a replay.
        source = Recording(node.data_dir.require_current().root)
        assert all(run.recorded.saved_reports() for run in source.runs())
        assert node_reports([source]) == node_reports(
            [Recording(source.data_dir, force_replay=True)]
        )
        # No addresses are recorded.
        hosts = [parse_address(address).host.encode() for (address,) in node.table.addresses]
        assert not any(host in file.read_bytes() for file in source.files for host in hosts)
    sent: defaultdict[tuple[int, int], list[bytes]] = defaultdict(list)
    received: defaultdict[tuple[int, int], list[bytes]] = defaultdict(list)
    for me, node in enumerate(nodes):
        entries = list(read_entries(ring_files(node.data_dir.require_current().root / RING_DIR)))
        replayed_height = 0
        for playback, entry, effects in replay_inputs(entries):
            replayed_height = playback.replica.final.height
            if entry.kind == InputKind.RECEIVE:
                for peer, frame in entry.arguments:
                    received[peer, me].append(frame)
            for effect in effects:
                if isinstance(effect, Send):
                    for peer in range(4) if effect.to is None else (effect.to,):
                        sent[me, peer].append(effect.frame)
        assert replayed_height >= height
    assert len(received) == 12
    for link, frames in received.items():
        remaining = iter(sent[link])
        assert all(frame in remaining for frame in frames)  # In order, and each frame once.


async def test_link_down_and_up_in_one_event_loop_turn_are_recorded_in_order(
    tmp_path: Path,
) -> None:
    node, *_ = four_nodes(tmp_path)
    async with trio.open_nursery() as nursery:
        mesh = (await (await nursery.start(node.run)).at_table()).runtime.mesh
        for up in (True, False, True):  # A node sees this sequence when it wakes from sleep.
            mesh._record_link_change(mesh._peers[1], up=up)
        await wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()
    traffic = read_traffic(Recording(node.data_dir.require_current().root))
    [(_, closed_ms), (reopened_ms, _)] = traffic.links[1]
    assert reopened_ms == closed_ms
