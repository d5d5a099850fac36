"""The node tier: complete nodes in virtual time are deterministic and survive faults."""

import json
import re
from pathlib import Path
from random import Random

import pytest
import trio
from trio.testing import MockClock

from netsim.model.network_model import Links, NetworkModel, Rates
from netsim.model.trace import read_events
from netsim.model.virtual_sockets import VirtualNetwork
from netsim.runner.artifacts import EVENTS_FILE
from netsim.runner.report import write_report
from netsim.runner.simulate import simulate
from netsim.scenario.parse import parse_scenario
from netsim.scenario.schema import ScenarioError
from tests.netsim.command import run_netsim
from tests.netsim.networks import two_host_network

RESET_SCENARIO = """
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


@pytest.mark.slow
@pytest.mark.simulation
@pytest.mark.smoke
def test_nodes_reconnect_after_all_connections_are_reset() -> None:
    outcome, run = simulate(parse_scenario(RESET_SCENARIO), 1, trace_limit=20_000)
    assert (outcome.violations, outcome.verdict) == ((), "ok")
    assert outcome.counters["resets"] == 6
    events = run.traces[0]
    assert {event.kind for event in events} >= {"fault", "heal", "final", "status", "bet"}
    numbers = [int(event.text.split()[0]) for event in events if event.kind == "roll"]
    assert numbers == list(range(1, len(numbers) + 1)) != []


async def test_virtual_socket_stream_through_full_queue_delivers_all_bytes_in_order(
    autojump_clock: MockClock,
) -> None:
    data, received, sent = Random(1).randbytes(200_000), b"", 0
    rates = Rates(up=50_000, down=40_000, queue=10_000)
    network = VirtualNetwork(NetworkModel(2, Random(2), links=Links(stream=True), rates=rates))
    with trio.fail_after(600):
        async with two_host_network(network) as connect:
            client, server = await connect()
            while len(received) < len(data):
                if sent < len(data):
                    sent += await client.send(data[sent : sent + 3_000])
                else:
                    received += await server.recv(100_000)
    assert network.model.counters.overflowed > 0
    assert received == data


FAULTY_SCENARIO = """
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


@pytest.mark.process
def test_full_nodes_survive_faults_and_their_run_is_saved_and_replayed(tmp_path: Path) -> None:
    file = tmp_path / "broken.toml"
    file.write_text(FAULTY_SCENARIO)
    code, out, _ = run_netsim("run", str(file), "--seed", "3", "--json", "--runs", str(tmp_path))
    assert code == 0
    result = json.loads(out)
    check_saved_trace(Path(result["run"]))
    code, out, _ = run_netsim("replay", result["token"], "--until", "1s", "--node", "1")
    assert code == 2  # stopped early, so the verdict is inconclusive
    assert re.search(r"ms +1 vote -> \d at \d+ \(12\d bytes\)", out)
    assert "inconclusive, missing: the end" in out


def check_saved_trace(run_dir: Path) -> None:
    """Check that a saved trace has decoded frames, each with its arrival time or as lost."""
    events = [event for _, event in read_events(run_dir / EVENTS_FILE)]
    assert [event.ms for event in events] == sorted(event.ms for event in events)
    assert {"boot", "fault", "crash", "heal", "final", "vote", "proposal"} <= {
        event.kind for event in events
    }
    votes = [event for event in events if event.kind == "vote"]
    arrived = [event for event in votes if event.at_ms >= 0]
    assert len(votes) > len(arrived) > 0.8 * len(votes)
    assert all(event.ms < event.at_ms for event in arrived)
    heights = [int(event.text.split()[0]) for event in events if event.kind == "final"]
    assert heights == list(range(1, len(heights) + 1))
    assert write_report(run_dir).stat().st_size > 50_000


def test_full_node_simulation_rejects_wipe_faults_and_byzantine_nodes() -> None:
    text = 'name = "x"\ntier = "node"\nduration = "9s"\n'
    with pytest.raises(ScenarioError, match="line 5: a fault of kind wipe needs tier core"):
        parse_scenario(text + '[[fault]]\nkind = "wipe"\nat = "1s"\n')
    with pytest.raises(ScenarioError, match="Byzantine nodes need tier core"):
        parse_scenario(text + '[[byzantine]]\nstrategy = "silent"\n')
