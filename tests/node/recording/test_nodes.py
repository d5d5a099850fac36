"""Real nodes record themselves: each one's evening, played again, is what the others heard of it."""

from collections import defaultdict
from pathlib import Path

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from consensus.protocol.effects import Send
from node.analysis.run_summaries import accounts_of
from node.analysis.sources import Recording
from node.cli.main import run_command
from node.game.operations import CreateSession, Sit
from node.network.channel import PathRank
from node.recording import ring_buffer as ring
from node.recording.entries import Kind, RunBegins
from node.recording.ring_buffer import RING_FOLDER, read_entries, ring_files
from node.replica import replica as replica_module
from tests.e2e.test_catching_up import RestartableNode, at_height, fill_blocks, play
from tests.node.recording.harness import replayed
from tests.node.tables import HOST

SNAPSHOT = 12


def runs_of(node: RestartableNode) -> int:
    entries = read_entries(ring_files(node.folder.root / RING_FOLDER))
    return sum(isinstance(entry, RunBegins) for entry in entries)


async def test_what_nodes_heard_of_each_other_is_what_their_recordings_say_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(replica_module, "SNAPSHOT_BLOCKS", SNAPSHOT)
    monkeypatch.setattr(ring, "RUN_BYTES_MAX", 20_000)
    nodes = [RestartableNode(tmp_path, at) for at in range(4)]
    with trio.fail_after(60):
        async with trio.open_nursery() as nursery:
            meshes = [(await nursery.start(node.run)).mesh for node in nodes]
            # Who starts late is relayed to at first, and there a short frame overtakes a long one.
            while any({*mesh.reached().values()} != {PathRank.DIRECT} for mesh in meshes):  # noqa: ASYNC110
                await trio.sleep(0.05)
            async with await nodes[0].client() as client:
                await client.submit((CreateSession(1), Sit(0)))
            nursery.start_soon(play, nodes[1])
            await fill_blocks(nodes[0], 5 * SNAPSHOT)
            while min(map(runs_of, nodes)) < 2:  # a long run ends itself, at a quiet moment
                await fill_blocks(nodes[0], 2)
            height = (await nodes[0].view()).height
            for node in nodes:
                await at_height(node, height)
            folder = str(nodes[2].folder.root)
            assert await trio.to_thread.run_sync(run_command, ["log", folder]) == 0
            assert "went wrong" in capsys.readouterr().out  # nothing did, and the node runs on
            nursery.cancel_scope.cancel()
    for node in nodes:  # what it said of its runs is what comes out when they are played again
        source = Recording(node.folder.root)
        assert all(run.of.told() for run in source.runs())
        assert accounts_of([source]) == accounts_of([source], replays=True)
        assert not any(HOST.encode() in file.read_bytes() for file in source.files)  # no addresses
    said: defaultdict[tuple[int, int], list[bytes]] = defaultdict(list)
    heard: defaultdict[tuple[int, int], list[bytes]] = defaultdict(list)
    for me, node in enumerate(nodes):
        entries = list(read_entries(ring_files(node.folder.root / RING_FOLDER)))
        reached = 0
        for played, entry, effects in replayed(entries):
            reached = played.replica.final.height
            if entry.kind == Kind.RECEIVE:
                for peer, frame in entry.given:
                    heard[peer, me].append(frame)
            for effect in effects:
                if isinstance(effect, Send):
                    for peer in range(4) if effect.to is None else (effect.to,):
                        said[me, peer].append(effect.frame)
        assert reached >= height
    assert len(heard) == 12
    for link, frames in heard.items():
        rest = iter(said[link])
        assert all(frame in rest for frame in frames)  # in order, each once


async def test_a_link_that_goes_and_comes_within_one_turn_is_recorded_in_that_order(
    tmp_path: Path,
) -> None:
    node = RestartableNode(tmp_path, 0)
    async with trio.open_nursery() as nursery:
        mesh = (await nursery.start(node.run)).mesh
        for up in (True, False, True):  # as a node finds it that has slept
            mesh._changed(mesh._peers[1], up=up)
        await wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()
    [account] = accounts_of([Recording(node.folder.root)])
    [(since_ms, until_ms)] = account.away[1]
    assert until_ms == since_ms
