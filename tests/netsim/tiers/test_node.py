"""Whole nodes in virtual time: the same bytes on every wire whatever the process, and they recover."""

import json
import re
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from random import Random
from typing import TypeAlias

import pytest
import trio
from trio.testing import MockClock

from netsim.model.network_model import Links, NetworkModel, Rates
from netsim.model.trace import read_happenings
from netsim.model.virtual_sockets import HOST, PORT, VirtualNetwork, VirtualSocket, address_of
from netsim.runner.artifacts import EVENTS_FILE
from netsim.runner.report import write_report
from netsim.runner.simulate import simulate
from netsim.scenario.schema import ScenarioError, load_scenario, parse_scenario
from tests.netsim.test_cli import netsim

Connect: TypeAlias = Callable[[], Awaitable[tuple[VirtualSocket, VirtualSocket]]]


@asynccontextmanager
async def connected(wires: VirtualNetwork) -> AsyncIterator[Connect]:
    """Carry what two hosts say; yield what connects the first to the second."""
    HOST.set(1)
    listener = wires.socket()
    listener.listen()
    HOST.set(0)

    async def connect() -> tuple[VirtualSocket, VirtualSocket]:
        near = wires.socket()
        await near.connect((address_of(1), PORT))
        return near, (await listener.accept())[0]

    async with trio.open_nursery() as nursery:
        nursery.start_soon(wires.run)
        yield connect
        nursery.cancel_scope.cancel()


def test_whole_nodes_play_through_crashes_splits_and_flipped_bits() -> None:
    outcome, _ = simulate(load_scenario("nodes"), 1)
    assert outcome.violations == ()
    assert outcome.verdict == "ok"
    assert outcome.marks["restarts"] >= 1


def test_whole_nodes_on_a_line_play_through_each_other_over_udp_that_loses() -> None:
    outcome, run = simulate(load_scenario("line"), 1, keep=200_000)
    assert (outcome.violations, outcome.verdict) == ((), "ok")
    before_it_heals = [one for one in run.happenings[0] if one.what == "final" and one.ms < 9_000]
    assert len(before_it_heals) > 20


RESET = """
name = "reset"
tier = "node"
duration = "4s"
[nodes]
count = 4
[[fault]]
kind = "reset"
at = "2s"
nodes = "all"
"""


def test_whole_nodes_come_back_after_all_connections_were_reset() -> None:
    outcome, run = simulate(parse_scenario(RESET), 1, keep=20_000)
    assert (outcome.violations, outcome.verdict) == ((), "ok")
    assert outcome.marks["resets"] == 6
    told = run.happenings[0]
    assert {one.what for one in told} >= {"fault", "heal", "final", "status"}


async def test_a_stream_through_a_queue_that_is_full_keeps_its_bytes_and_their_order(
    autojump_clock: MockClock,
) -> None:
    data, received, sent = Random(1).randbytes(200_000), b"", 0
    rates = Rates(up=50_000, down=40_000, queue=10_000)
    wires = VirtualNetwork(NetworkModel(2, Random(2), links=Links(stream=True), rates=rates))
    with trio.fail_after(600):
        async with connected(wires) as connect:
            near, far = await connect()
            while len(received) < len(data):
                if sent < len(data):
                    sent += await near.send(data[sent : sent + 3_000])
                else:
                    received += await far.recv(100_000)
    assert wires.fabric.tolls.overflowed > 0
    assert received == data


BROKEN = """
name = "broken"
tier = "node"
duration = "7s"
[nodes]
count = 4
[link]
loss = 0.02
corruption = 0.0005
[[fault]]
kind = "crash"
at = "2s"
for = "1s"
[[fault]]
kind = "partition"
at = "4s"
for = "1s"
[[fault]]
kind = "pause"
at = "3s..6s"
for = "1s"
"""


def test_one_seed_is_one_run_whatever_the_hash_seed_and_whether_it_is_taken_down(
    tmp_path: Path,
) -> None:
    file, runs = tmp_path / "broken.toml", []
    file.write_text(BROKEN)
    for hash_seed, keep in (("1", "--no-save"), ("random", "--json")):
        code, out, _ = netsim(
            "run", str(file), "--seed", "3", "--json", "--runs", str(tmp_path), keep,
            hash_seed=hash_seed,
        )  # fmt: skip
        assert code == 0
        runs.append(json.loads(out))
    assert len({one["digest"] for one in runs}) == 1
    the_run_is_told(Path(runs[-1]["run"]))
    code, out, _ = netsim("replay", runs[0]["token"], "--until", "3s", "--node", "1")
    assert code == 2  # cut short, so it cannot tell
    assert re.search(r"ms +1 vote -> \d at \d+ \(12\d bytes\)", out)
    assert "cannot tell, missing: the end" in out


def the_run_is_told(folder: Path) -> None:
    """See that each frame stands there in the clear, with when it arrived or that it did not."""
    told = [one for _, one in read_happenings(folder / EVENTS_FILE)]
    assert [one.ms for one in told] == sorted(one.ms for one in told)
    assert {"boot", "fault", "crash", "heal", "final", "vote", "proposal"} <= {
        one.what for one in told
    }
    votes = [one for one in told if one.what == "vote"]
    arrived = [one for one in votes if one.at_ms >= 0]
    assert len(votes) > len(arrived) > 0.8 * len(votes)
    assert all(one.ms < one.at_ms for one in arrived)
    heights = [int(one.text.split()[0]) for one in told if one.what == "final"]
    assert heights == list(range(1, len(heights) + 1))
    assert write_report(folder).stat().st_size > 50_000


def test_what_whole_nodes_cannot_do_is_refused() -> None:
    text = 'name = "x"\ntier = "node"\nduration = "9s"\n'
    with pytest.raises(ScenarioError, match="line 5: a fault of kind wipe needs tier core"):
        parse_scenario(text + '[[fault]]\nkind = "wipe"\nat = "1s"\n')
    with pytest.raises(ScenarioError, match="traitors need tier core"):
        parse_scenario(text + '[[byzantine]]\nstrategy = "silent"\n')
