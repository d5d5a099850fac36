"""Memory bounds: a node's memory use does not grow with the traffic from one peer."""

from collections import deque
from collections.abc import Iterable, Iterator
from random import Random
from typing import Any, override

import msgspec
import pytest

from consensus.protocol.effects import Send
from netsim.byzantine.consensus_attacks import Adversary
from netsim.byzantine.memory_flood import JUNK_BUILDERS, MemoryFlooder, junk_frame
from netsim.runner.simulate import simulate
from netsim.scenario.parse import parse_scenario
from node.replica.effects import PeerId
from node.replica.replica import Replica
from tests.harness.craps_cluster import CrapsCluster

pytestmark = pytest.mark.simulation

FRAMES = 150
GROWTH_MAX = 60
"""Limit on new objects per `FRAMES` frames. Each retained frame would add at least three."""
EXCLUDED_ATTRIBUTES = frozenset({
    "setup", "_load_block", "_chain_context", "_verify", "app", "_app",
    "final", "_states", "_due_cache", "_recent",
})  # fmt: skip
"""Attributes that are not counted: the environment, agreed states and recent blocks."""


def referents(obj: Any) -> Iterator[Any]:
    """Yield the objects that `obj` refers to directly."""
    match obj:
        case dict():
            yield from obj.keys()
            yield from obj.values()
        case list() | tuple() | set() | frozenset() | deque():
            yield from obj
        case msgspec.Struct():
            fields = {*obj.__struct_fields__, *getattr(obj, "__dict__", ())}
            yield from (getattr(obj, name) for name in sorted(fields - EXCLUDED_ATTRIBUTES))
        case _ if type(obj).__module__.startswith(("consensus.", "node.")):
            names = [slot for cls in type(obj).__mro__ for slot in getattr(cls, "__slots__", ())]
            for name in (*names, *getattr(obj, "__dict__", ())):
                if name not in EXCLUDED_ATTRIBUTES:
                    yield getattr(obj, name, None)
        case _:
            pass


def count_objects(replica: Replica) -> int:
    """Return the number of distinct objects that are reachable from a replica."""
    seen: set[int] = set()
    todo: list[Any] = [replica]
    while todo:
        obj = todo.pop()
        if id(obj) not in seen:
            seen.add(id(obj))
            todo += referents(obj)
    return len(seen)


class ScriptedFlooder(MemoryFlooder):
    """A memory flooder that sends nothing by itself, so that the test controls its frames."""

    @override
    def on_receive(self, adversary: Adversary, sender: int, data: bytes) -> Iterable[Send[PeerId]]:
        return ()


@pytest.mark.slow
def test_replica_object_count_does_not_grow_under_flood_of_any_frame_type() -> None:
    def boot(context: Any) -> Adversary:
        flooders.append(Adversary(context, ScriptedFlooder(), Random("hoarder")))
        return flooders[-1]

    flooders = list[Adversary]()
    table = CrapsCluster(4, seed=4, adversaries={3: boot})
    table.play(2, limit_ms=600_000)
    network, growth = table.network, {}
    for frame_type in JUNK_BUILDERS:
        object_counts = []
        for _ in range(3):  # Few random frames hit a bounded window, so it takes two to fill it.
            for _ in range(FRAMES):
                network.transmit(3, 0, junk_frame(flooders[-1], 0, frame_type))
                network.run(network.now_ms + 2)
            network.run(network.now_ms + 500)
            object_counts.append(count_objects(table.replicas[0]))
        growth[frame_type.name] = object_counts[-1] - object_counts[-2]
    assert max(growth.values()) < GROWTH_MAX, growth


@pytest.mark.slow
def test_memory_flooder_does_not_stall_table_and_is_not_convicted() -> None:
    text = 'name = "hoarder"\nduration = "6s"\n[nodes]\ncount = 4\n'
    outcome, _ = simulate(parse_scenario(f'{text}[[byzantine]]\nstrategy = "memory-flooder"\n'), 1)
    assert (outcome.verdict, outcome.violations) == ("ok", ())
    assert outcome.counters["rolls"]
    assert not outcome.counters.get("evidence")
