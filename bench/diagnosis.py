"""Measure how often `bitcraps log` names the fault that the simulator injected.

Full nodes play in virtual time and write ordinary recordings. For each seed, there is one table for
each kind of fault, one without a fault, and some with two overlapping faults. The summary of each
table's recordings is compared with the injected faults.

A fault has *delayed play* if it took a node down or paused it, or if any player waited a second or
more for an action or a roll. The simulator decides this, not the summary. A fault is *named* if an
incident that overlaps it in time has its kind, its nodes and its sides. With `--noise`, all nodes
also have mild trouble throughout, which must not hide the fault.

    python -m bench.diagnosis --seeds 0..9
    python -m bench.diagnosis --seeds 0..9 --noise
    python -m bench.diagnosis --seeds 3 --only crash+slow-disk --dir runs/diagnosis --verbose
"""

import argparse
import enum
import gc
import math
import multiprocessing
import os
import random
import shutil
import statistics
import tempfile
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass
from functools import partial
from itertools import chain
from pathlib import Path

import msgspec

from bench import print_interpreter
from bench.diagnosis_cases import FAULT_KINDS, FIRST_FAULT_MS_MIN, NOISES, Fault, draw_case
from bench.targets import Target, exit_if_missed
from netsim.model.host import WALL_MS_START
from netsim.runner.simulate import simulate
from netsim.scenario.parse import parse_scenario
from node.analysis.incidents import Kind
from node.analysis.sources import Recording, find_sources
from node.analysis.summary import summarize_session, summary_to_dict
from node.analysis.tables import group_by_table

NO_FAULT = "none"
TRUTH_FILE = "truth.json"
MISSED_PERCENT_MAX = 5
"""The share of the single faults that delayed play, without noise, that may go unnamed."""
COLUMNS = (
    "Fault", "Runs", "Delayed play", "Named, of these", "Named, of all", "Listed first",
    "Cannot tell", "Healthy node blamed", "Extra incident", "Start error", "End error",
)  # fmt: skip


class Scope(enum.StrEnum):
    """The recordings that a summary is given."""

    ALL = "all recordings"
    OTHERS = "without the faulty node's recording"
    OWN = "only the faulty node's recording"


class Truth(msgspec.Struct, frozen=True):
    """What the simulator knows about a run."""

    faults: tuple[Fault, ...]
    has_delayed_play: bool


class Reported(msgspec.Struct, frozen=True):
    """The compared fields of an incident in `bitcraps log --json`. Times are Unix milliseconds."""

    kind: Kind
    slots: tuple[int, ...]
    start: int
    end: int | None
    text: str
    sides: tuple[tuple[str, ...], ...] = ()


@dataclass(frozen=True, slots=True)
class Score:
    """The comparison of one run's summary with the truth.

    Attributes:
        name: The kinds of the faults joined by "+", or `NO_FAULT`; then "@" and any noise.
        seed: The seed of the case and of its run.
        scope: The recordings that the summary was given.
        truth: The injected faults.
        matches: For each fault, the incident that names it, or None.
        extras: The other incidents, except those of unknown cause and the slow disks of the noise.
        unknowns: The incidents for which the summary says that the recordings cannot tell.
        is_first: True if the first incident of the summary names a fault.
    """

    name: str
    seed: int
    scope: Scope
    truth: Truth
    matches: tuple[Reported | None, ...]
    extras: tuple[Reported, ...]
    unknowns: tuple[Reported, ...]
    is_first: bool

    @property
    def is_named(self) -> bool:
        """True if the summary names every fault."""
        return None not in self.matches

    @property
    def blames_healthy_node(self) -> bool:
        """True if an incident names a node that no fault affected."""
        faulty = {node for fault in self.truth.faults for node in fault.nodes}
        return any(not faulty.issuperset(incident.slots) for incident in self.extras)

    @property
    def is_correct(self) -> bool:
        """True if there is no extra incident, and no fault that delayed play is missing.

        If recordings are missing, it is enough that no healthy node is blamed.
        """
        if self.scope is not Scope.ALL:
            return not self.blames_healthy_node
        return not self.extras and (self.is_named or not self.truth.has_delayed_play)

    def describe(self) -> str:
        """Return the faults and the incidents, with their times in seconds of the run."""
        delay = "delayed play" if self.truth.has_delayed_play else "no delay"
        blame = ", HEALTHY NODE BLAMED" if self.blames_healthy_node else ""
        lines = [f"{self.name}-{self.seed}, {self.scope}: {delay}{blame}"]
        for fault, match in zip(self.truth.faults, self.matches, strict=True):
            lines.append(
                f"  {'named ' if match else 'MISSED'} {fault.kind} {fault.sides or fault.nodes} "
                f"{_format_period(fault.start_ms, fault.end_ms)} {fault.variant}"
            )
            if match is not None:
                lines[-1] += f" as {_format_period(match.start, match.end, WALL_MS_START)}"
        for incident in (*self.extras, *self.unknowns):
            period = _format_period(incident.start, incident.end, WALL_MS_START)
            lines.append(f"  extra  {incident.kind} {incident.slots} {period} {incident.text}")
        return "\n".join(lines)


def _format_period(start_ms: int, end_ms: int | None, origin_ms: int = 0) -> str:
    end = "" if end_ms is None else f"{(end_ms - origin_ms) / 1_000:.1f}"
    return f"{(start_ms - origin_ms) / 1_000:.1f}..{end}"


def record_case(name: str, seed: int, directory: Path) -> None:
    """Simulate a case. Write its nodes' data directories, scenario and truth to `directory`."""
    faults, _, noise = name.partition("@")
    kinds = [] if faults == NO_FAULT else [Kind(kind) for kind in faults.split("+")]
    case = draw_case(kinds, seed, noise)
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    (directory / "scenario.toml").write_text(case.scenario, encoding="utf-8")
    scenario = parse_scenario(case.scenario)
    outcome, _ = simulate(scenario, seed, until_ms=case.until_ms, directory=directory)
    assert not outcome.violations, f"{name}-{seed}: {outcome.violations}"
    has_delayed_play = any(outcome.counters.get(key) for key in ("long_waits", "crashes", "pauses"))
    (directory / TRUTH_FILE).write_bytes(msgspec.json.encode(Truth(case.faults, has_delayed_play)))


def score_case(name: str, seed: int, root: Path, *, replay: bool = False) -> list[Score]:
    """Compare a case's summary with the truth. The case is simulated unless `root` has it.

    The first score is for all recordings. A single fault is also scored for the other `Scope`s.
    With `replay`, the summary ignores the reports that the nodes saved.
    """
    directory = root / f"{name}-{seed}"
    if not (directory / TRUTH_FILE).exists():
        record_case(name, seed, directory)
    truth = msgspec.json.decode((directory / TRUTH_FILE).read_bytes(), type=Truth)
    sources = find_sources([directory])
    selections = {Scope.ALL: sources}
    if len(truth.faults) == 1:
        faulty = sources[truth.faults[0].nodes[0]]
        selections[Scope.OTHERS] = [source for source in sources if source is not faulty]
        selections[Scope.OWN] = [faulty]
    scores = []
    for scope, selected in selections.items():
        recordings = [Recording(source.data_dir, force_replay=replay) for source in selected]
        summary = summary_to_dict(summarize_session(group_by_table(recordings)))
        incidents = msgspec.convert(summary["incidents"], list[Reported])
        scores.append(compare(name, seed, scope, truth, incidents))
    return scores


def compare(
    name: str, seed: int, scope: Scope, truth: Truth, incidents: Sequence[Reported]
) -> Score:
    """Match each fault with the first incident that names it.

    If the noise is slow disks, a slow disk that is dated before any fault began is a true report of
    that noise. It neither names a fault nor counts as an extra.
    """
    first = incidents[0] if incidents else None
    if name.endswith("@disks"):
        calm_ms = WALL_MS_START + FIRST_FAULT_MS_MIN
        incidents = [
            item for item in incidents if item.kind is not Kind.SLOW_DISK or item.start >= calm_ms
        ]
    matches = tuple(
        next((incident for incident in incidents if _names(incident, fault)), None)
        for fault in truth.faults
    )
    rest = [incident for incident in incidents if all(incident is not match for match in matches)]
    unknowns = tuple(item for item in rest if item.kind is Kind.UNKNOWN and not item.slots)
    extras = tuple(incident for incident in rest if incident not in unknowns)
    return Score(
        name, seed, scope, truth, matches, extras, unknowns, first is not None and first in matches
    )


def _names(incident: Reported, fault: Fault) -> bool:
    sides = [sorted(side) for side in incident.sides]
    true_sides = [[f"player {node}" for node in side] for side in fault.sides]
    if fault.kind is Kind.PARTITION:
        sides, true_sides = sorted(sides), sorted(true_sides)
    return (
        (incident.kind, tuple(sorted(incident.slots)), sides)
        == (fault.kind, fault.nodes, true_sides)
        and (fault.end_ms is None or incident.start - WALL_MS_START <= fault.end_ms)
        and (incident.end is None or incident.end - WALL_MS_START >= fault.start_ms)
    )


def case_names(seed: int, pairs: int, *, has_noise: bool = False) -> list[str]:
    """Return the cases of a seed: no fault, each fault alone, and `pairs` random pairs.

    The kinds of noise take turns, so that five seeds in a row combine each with each fault.
    """
    rng = random.Random(f"pairs {seed}")
    drawn = ["+".join(rng.sample(FAULT_KINDS, 2)) for _ in range(pairs)]
    names = dict.fromkeys((NO_FAULT, *map(str, FAULT_KINDS), *drawn))
    return [
        f"{name}@{[*NOISES][index % len(NOISES)]}" if has_noise else name
        for index, name in enumerate(names, seed)
    ]


def find_targets(scores: Sequence[Score]) -> list[Target]:
    """Return the targets, which apply to the cases with a single fault and no noise."""
    singles = [score for score in scores if score.name in FAULT_KINDS]
    delayed = [each for each in singles if each.scope is Scope.ALL and each.truth.has_delayed_play]
    missed_percent = 100 * sum(not score.is_named for score in delayed) / max(len(delayed), 1)
    blames = sum(score.blames_healthy_node for score in singles)
    return [
        Target("missed_percent", missed_percent, MISSED_PERCENT_MAX),
        Target("healthy_nodes_blamed", blames, 0),
    ]


def format_table(scores: Sequence[Score]) -> str:
    """Return the results as a Markdown table. The errors are medians over the named faults."""
    complete = [score for score in scores if score.scope is Scope.ALL]
    singles = [score for score in complete if len(score.matches) == 1]
    groups = {
        **{
            str(kind): [score for score in singles if score.truth.faults[0].kind is kind]
            for kind in FAULT_KINDS
        },
        "all single faults": singles,
        **{
            f"single faults, noise: {noise}": [
                score for score in singles if score.name.endswith(f"@{noise}")
            ]
            for noise in NOISES
        },
        "pairs, both named": [score for score in complete if len(score.matches) == 2],
        "no fault": [score for score in complete if not score.matches],
        **{
            f"single faults, {scope}": [score for score in scores if score.scope is scope]
            for scope in (Scope.OTHERS, Scope.OWN)
        },
    }
    rows = [(label, *_format_cells(group)) for label, group in groups.items() if group]
    return "\n".join(f"| {' | '.join(row)} |" for row in (COLUMNS, ["---"] * len(COLUMNS), *rows))


def _format_cells(scores: Sequence[Score]) -> Iterator[str]:
    delayed = [score for score in scores if score.truth.has_delayed_play]
    yield from (str(len(scores)), str(len(delayed)))
    for group in (delayed, scores):
        named = sum(score.is_named for score in group)
        yield f"{named} ({named / len(group):.0%})" if group and group[0].matches else "-"
    yield str(sum(score.is_first for score in delayed))
    yield str(sum(bool(score.unknowns) and not score.is_named for score in scores))
    yield str(sum(score.blames_healthy_node for score in scores))
    yield str(sum(bool(score.extras) for score in scores))
    found = [
        (fault, match)
        for score in scores
        for fault, match in zip(score.truth.faults, score.matches, strict=True)
        if match is not None
    ]
    for times in (
        [(fault.start_ms, match.start) for fault, match in found],
        [(fault.end_ms, match.end) for fault, match in found],
    ):
        errors_ms = [
            abs(reported_ms - WALL_MS_START - true_ms)
            for true_ms, reported_ms in times
            if true_ms is not None and reported_ms is not None
        ]
        yield f"{statistics.median(errors_ms) / 1_000:.1f} s" if errors_ms else "-"


def _parse_seeds(text: str) -> range:
    first, _, last = text.partition("..")
    return range(int(first), int(last or first) + 1)


def _start_worker() -> None:
    """Collect garbage rarely, which saves CPU time in the simulation."""
    gc.set_threshold(100_000)


def _score_in_time(case: tuple[str, int], root: Path, until: float, *, replay: bool) -> list[Score]:
    return score_case(*case, root, replay=replay) if time.monotonic() < until else []


def main() -> None:
    """Run the cases that the command line selects, and print the table of results."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("--seeds", type=_parse_seeds, default="0..9", help="a seed, or an inclusive range A..B")
    add("--pairs", type=int, default=3, help="pairs of faults for each seed")
    add("--noise", action="store_true", help="add mild trouble on all nodes to each case")
    add("--only", nargs="+", metavar="CASE", help="such as none, pause+slow-disk or crash@loss")
    add("--dir", type=Path, help="keep the data directories here, and reuse those that exist")
    add("--replay", action="store_true", help="ignore the reports that the nodes saved")
    add("--seconds", type=float, default=math.inf, help="start no case after this time")
    add("--jobs", type=int, default=os.process_cpu_count(), help="worker processes")
    add("--verbose", action="store_true", help="describe every case, not only the wrong ones")
    add("--json", action="store_true", help="print the score of each case instead of the table")
    options = parser.parse_args()
    cases = [
        (name, seed)
        for seed in options.seeds
        for name in options.only or case_names(seed, options.pairs, has_noise=options.noise)
    ]
    scores = []
    with (
        tempfile.TemporaryDirectory(prefix="bitcraps-") as temporary,
        ProcessPoolExecutor(
            options.jobs, multiprocessing.get_context("spawn"), _start_worker
        ) as pool,
    ):
        run = partial(
            _score_in_time,
            root=options.dir or Path(temporary),
            until=time.monotonic() + options.seconds,
            replay=options.replay,
        )
        for score in chain.from_iterable(pool.map(run, cases)):
            scores.append(score)
            if not options.json and (options.verbose or not score.is_correct):
                print(score.describe(), flush=True)
    print(
        msgspec.json.encode({"scores": scores}).decode() if options.json else format_table(scores)
    )
    exit_if_missed(*find_targets(scores))


if __name__ == "__main__":
    print_interpreter()
    main()
