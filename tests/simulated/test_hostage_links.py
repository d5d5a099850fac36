"""Full nodes leave a forwarder or a relay that holds up their links (PROTOCOL 14.8)."""

import math
from dataclasses import dataclass, field
from itertools import groupby
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from netsim.model.environment import deterministic_environment
from netsim.scenario.parse import parse_scenario
from netsim.scenario.resolve import resolve
from netsim.tiers.node.run import NodeTierRun
from node.network.path_choice import URGENT_SECONDS
from node.runtime.reporting import diagnose_table
from node.views.diagnosis import Cause, Diagnosis

pytestmark = pytest.mark.slow

TABLE = """
name = "hostage"
tier = "node"
duration = "1h"
workload.think = "12s"
link.transport = "udp"
link.nat = {nat}
relays.count = {relays}
[[fault]]
at = "12s"
for = "1h"
{fault}
"""


def cheater(behavior: str, delay: str = "3s") -> str:
    return (
        f'kind = "faulty-forwarder"\nnodes = [0]\nbehaviors = ["{behavior}"]\ndelays = ["{delay}"]'
    )


@dataclass
class Seen:
    """In each second: node 2's route to node 3, its diagnosis, and the table's slowest link."""

    routes: list[str] = field(default_factory=list)
    diagnoses: list[Diagnosis] = field(default_factory=list)
    round_trips: list[float] = field(default_factory=list)


def watch(root: Path, fault: str, *, public: int, relays: int) -> Seen:
    """Watch a table from just before a fault until 40 s after its start.

    The first `public` nodes can forward, and the others are behind symmetric NATs.
    """
    nat = ["none"] * public + ["symmetric"] * (4 - public)
    scenario = parse_scenario(TABLE.format(nat=nat, relays=relays, fault=fault))
    run, seen = NodeTierRun(resolve(scenario, 1), 1, 0, root), Seen()

    def look(now_ms: int) -> None:
        if now_ms >= 11_000:
            runtime = run.runtimes()[2]
            seen.routes.append(runtime.mesh.statistics()[3].remote)
            seen.diagnoses.append(diagnose_table(runtime))
            peers = (peer for each in run.runtimes().values() for peer in each.mesh.other_peers)
            seen.round_trips.append(
                max(peer.channel.link.delay_seconds if peer.channel else math.inf for peer in peers)
            )

    with deterministic_environment(1):
        trio.run(run.run, 52_000, look, clock=MockClock(autojump_threshold=0))
    assert run.violation is None
    return seen


def test_link_moves_to_an_honest_forwarder(tmp_path: Path) -> None:
    routes = watch(tmp_path, cheater("trickle"), public=2, relays=0).routes
    assert (routes[0], set(routes[20:])) == ("through player 0", {"through player 1"})


def test_link_leaves_a_relay_that_is_just_too_quick_to_count_as_failed(tmp_path: Path) -> None:
    fault = 'kind = "degraded-relay"\nlatency = "300ms"'
    seen = watch(tmp_path, fault, public=0, relays=2)
    assert seen.routes[0] == "through relay relay0.invalid"
    # One MQTT message carries all links of a node, so a link can become fast without moving.
    assert max(seen.round_trips) > URGENT_SECONDS
    assert max(seen.round_trips[30:]) < 0.3  # Through the slow relay, one way takes twice as long.


def relay_fault(settings: str) -> str:
    return f'\n[[fault]]\nat = "11s"\nfor = "1h"\n{settings}'


def test_forwarder_that_closes_young_links_loses_them_to_a_slow_relay(tmp_path: Path) -> None:
    slow = relay_fault('kind = "degraded-relay"\nlatency = "400ms"')
    routes = watch(tmp_path, cheater("cut", "6s") + slow, public=1, relays=1).routes
    assert (routes[0], set(routes[30:])) == ("through player 0", {"through relay relay0.invalid"})


def test_failing_forwarder_is_asked_again_promptly_while_the_relay_is_down(tmp_path: Path) -> None:
    fault = cheater("cut", "6s") + relay_fault('kind = "relay-down"')
    routes = watch(tmp_path, fault, public=1, relays=1).routes
    outages = [len([*seconds]) for route, seconds in groupby(routes) if not route]
    assert len(outages) >= 3
    assert max(outages) <= 3


def test_only_path_is_kept_however_slow_and_its_other_end_is_not_blamed(tmp_path: Path) -> None:
    seen = watch(tmp_path, cheater("trickle", "5s"), public=1, relays=0)
    assert set(seen.routes) == {"through player 0"}
    causes = {diagnosis.cause for diagnosis in seen.diagnoses[15:] if {1, 3} & {*diagnosis.slots}}
    assert causes - {Cause.PLAYERS} == {Cause.NETWORK}
