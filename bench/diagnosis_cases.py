"""Draw the cases of `bench.diagnosis`: a table, its faults, and what a summary must say of them."""

import json
import random
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import TypeAlias

from node.analysis.incidents import Kind

FAULT_KINDS = (
    Kind.CRASH, Kind.PAUSE, Kind.PARTITION, Kind.ONE_WAY_LOSS, Kind.SLOW_LINK, Kind.SLOW_DISK,
    Kind.CLOCK_SKEW, Kind.BYZANTINE_LEADER,
)  # fmt: skip
TABLE_SIZES = (4, 4, 4, 4, 4, 5, 5, 7)
LATENCIES = ("uniform(1ms,5ms)", "uniform(5ms,20ms)", "uniform(20ms,50ms)")
ROLL_MS_PER_PLAYER = (1_250, 1_750, 2_500)
"""A larger table rolls less often. Each player acts twice between two rolls."""
NOISES = {
    "disks": ("write", ("70ms", "85ms", "100ms")),
    "latency": ("latency", ("uniform(50ms,90ms)", "uniform(80ms,120ms)")),
    "loss": ("loss", (0.01, 0.02)),
    "cpu": ("cpu", ("2ms", "5ms")),
    "clocks": ("offset", ("uniform(-1s,1s)", "uniform(-2s,2s)")),
}
"""Mild trouble on all nodes for the whole run: the scenario's key, and the values to draw from."""
RECOVERY_MS = 8_000
"""Time for which a table plays on after its last fault, so that all links are opened again."""
FIRST_FAULT_MS_MIN = 4_000
HEALTHY_RUN_MS = 25_000
_FOREVER_MS = 3_600_000

_Entry: TypeAlias = dict[str, object]
"""The keys of a `[[fault]]` entry, apart from its times."""


@dataclass(frozen=True, slots=True)
class Fault:
    """An injected fault, in the terms of `node.analysis.incidents.Incident`.

    Attributes:
        kind: The kind that the summary must report.
        variant: How the fault was injected, for a reader.
        nodes: The slots at fault. For a partition, those outside the largest side, or all if there
            is none. For one-way loss, the node that all lost directions share, or both ends.
        start_ms: The virtual time at which the fault begins.
        end_ms: The virtual time at which it ends, or None if it lasts to the end of the run.
        sides: The sides of a partition, or the senders and receivers of the lost messages.
    """

    kind: Kind
    variant: str
    nodes: tuple[int, ...]
    start_ms: int
    end_ms: int | None
    sides: tuple[tuple[int, ...], ...] = ()


@dataclass(frozen=True, slots=True)
class Case:
    """A scenario in TOML, the virtual time at which all its nodes stop, and its faults."""

    scenario: str
    until_ms: int
    faults: tuple[Fault, ...]


def draw_case(kinds: Sequence[Kind], seed: int, noise: str = "") -> Case:
    """Return a table with one fault of each of `kinds`. The faults overlap, on different nodes.

    `noise` is a key of `NOISES`, or empty. It changes nothing else about the case.
    """
    rng = random.Random(f"diagnosis {'+'.join(kinds)} {seed}")
    size = rng.choice(TABLE_SIZES)
    targets = rng.sample(range(size), len(kinds))
    faults, entries, start_ms = [], [], rng.randint(FIRST_FAULT_MS_MIN, 8_000)
    for kind, node in zip(kinds, targets, strict=True):
        is_outage = kind in {Kind.CRASH, Kind.PAUSE, Kind.PARTITION, Kind.ONE_WAY_LOSS}
        length_ms = rng.randint(3_000 if is_outage else 10_000, 20_000)
        others = [other for other in rng.sample(range(size), size) if other != node]
        fault, keys = _draw_fault(
            Fault(kind, "", (node,), start_ms, start_ms + length_ms), others, rng
        )
        faults.append(fault)
        times = {
            "at": f"{fault.start_ms}ms",
            "for": f"{_FOREVER_MS if fault.end_ms is None else length_ms}ms",
        }
        entries += ["\n".join(_format_entry(entry | times)) for entry in keys]
        start_ms += rng.randrange(length_ms * 3 // 4)
    ends_ms = [fault.end_ms + RECOVERY_MS for fault in faults if fault.end_ms is not None]
    until_ms = max(ends_ms, default=HEALTHY_RUN_MS)
    settings: dict[str, object] = {
        "write": f"{rng.choice((0, 2, 8))}ms",
        "transport": rng.choice(("tcp", "udp")),
        "latency": rng.choice(LATENCIES),
        "loss": rng.choice((0, 0, 0.005)),
        "roll_every": f"{size * rng.choice(ROLL_MS_PER_PLAYER)}ms",
        "cpu": "0ms",
        "offset": "uniform(-300ms,300ms)",
    }
    if noise:
        key, values = NOISES[noise]
        settings[key] = rng.choice(values)
    table = f"""\
name = "diagnosis"
tier = "node"
duration = "{until_ms + 1_000}ms"
[nodes]
count = {size}
write = "{settings["write"]}"
cpu = "{settings["cpu"]}"
[clocks]
offset = "{settings["offset"]}"
[link]
transport = "{settings["transport"]}"
latency = "{settings["latency"]}"
loss = {settings["loss"]}
[workload]
roll_every = "{settings["roll_every"]}"
"""
    return Case("\n".join((table, *entries, "")), until_ms, tuple(faults))


def _format_entry(entry: _Entry) -> Iterator[str]:
    yield "[[fault]]"
    for key, value in entry.items():
        yield f"{key} = {json.dumps(value)}"


def _draw_fault(fault: Fault, others: list[int], rng: random.Random) -> tuple[Fault, list[_Entry]]:
    """Complete a fault on one node, and return it with the entries that inject it.

    `others` lists the other nodes in random order.
    """
    nodes = fault.nodes
    entry: _Entry
    match fault.kind:
        case Kind.CRASH:
            # The scopes with fewer recordings cover one that a power cut has destroyed.
            entries: list[_Entry] = [{"kind": "crash", "nodes": nodes, "keeps_unsynced": True}]
            if rng.random() < 0.5:
                return replace(fault, variant="killed"), entries
            # A computer without power does not even close its connections.
            entries.append({"kind": "partition", "groups": [nodes, others]})
            return replace(fault, variant="power loss"), entries
        case Kind.PARTITION | Kind.ONE_WAY_LOSS:
            draw = _draw_partition if fault.kind is Kind.PARTITION else _draw_one_way_loss
            fault = draw(fault, others, rng)
            is_one_way = fault.kind is Kind.ONE_WAY_LOSS
            return fault, [{"kind": "partition", "groups": fault.sides, "oneway": is_one_way}]
        case Kind.PAUSE:
            entry = {"kind": "pause"}
        case Kind.SLOW_LINK:
            bytes_per_s = rng.choice((2_000, 4_000, 4_000, 8_000))
            choices: tuple[_Entry, ...] = (
                {"kind": "throttle", "up": bytes_per_s, "down": 0},
                {"kind": "throttle", "up": 0, "down": bytes_per_s},
                {"kind": "latency-spike", "delay": f"{rng.randint(300, 1_500)}ms"},
            )
            entry = rng.choice(choices)
        case Kind.SLOW_DISK:
            entry = {"kind": "slow-host", "cpu": "0ms", "write": f"{rng.randint(100, 1_500)}ms"}
        case Kind.CLOCK_SKEW:
            step_seconds = rng.choice((-1, 1)) * rng.choice((10, 30, 90, 600))
            entry = {"kind": "clock", "step": f"{step_seconds}s"}
            fault = rng.choice(
                (fault, replace(fault, end_ms=None), replace(fault, start_ms=0, end_ms=None))
            )
        case _:
            behavior = rng.choice(("silent", "slow", "invalid", "equivocating", "censoring"))
            entry = {"kind": "faulty-leader", "behavior": behavior}
            if behavior == "slow":
                entry["delay"] = f"{rng.randint(300, 2_000)}ms"
    variant = " ".join(f"{key}={value}" for key, value in entry.items() if key != "kind")
    return replace(fault, variant=variant), [entry | {"nodes": nodes}]


def _draw_partition(fault: Fault, others: list[int], rng: random.Random) -> Fault:
    companions = rng.randrange((len(others) + 1) // 2)
    small = tuple(sorted((*fault.nodes, *others[:companions])))
    large = tuple(sorted(others[companions:]))
    nodes = small if len(small) < len(large) else tuple(sorted(small + large))
    return replace(fault, variant=f"{len(small)}|{len(large)}", nodes=nodes, sides=(small, large))


def _draw_one_way_loss(fault: Fault, others: list[int], rng: random.Random) -> Fault:
    node, rest, peer = fault.nodes, tuple(sorted(others)), (others[0],)
    return rng.choice((
        replace(fault, variant="outgoing", sides=(node, rest)),
        replace(fault, variant="incoming", sides=(rest, node)),
        replace(fault, variant="one link", nodes=tuple(sorted(node + peer)), sides=(node, peer)),
    ))  # fmt: skip
