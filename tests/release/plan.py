"""The steps of the release check: their commands, and what each must reach in order to pass."""

import json
import re
import sys
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from itertools import zip_longest

from netsim.checkers.house_edge import combine_sums
from netsim.runner.sweep import find_dice_bias
from tests.bluetooth_lab.images import PROGRAMS as LAB_PROGRAMS
from tests.release.runner import PRODUCT_CODE, CriterionError, Job, Result, Step
from tests.windows.wine import REQUIRED_PROGRAMS

OLDEST_PYTHON, NEWEST_PYTHON = "python3.11", "python3.15"
TEST_RUNS = 5
TEST_SECONDS_MAX = 300
"""Each run of `make test` on the oldest Python must take less time than this."""
SEEDS_MIN = 10_000
MIXED_SEEDS_MIN = 3_000
MIXED_SCENARIOS = ("swarm", "swarm-short")
"""Whole craps tables, at which each seed mixes network, host, disk and Byzantine faults."""
KILLS_MIN = 1_000
KILL_ROUNDS = 5
FUZZ_SECONDS = 1_800
CHUNK_SECONDS = 120
"""The intended duration of one job of seeds, which is what an interruption can cost."""
PIECE_SECONDS = 600
"""How long a command that saves its own progress runs at a time."""


@dataclass(frozen=True)
class Seeds:
    """How many seeds of a scenario run. `seconds_each`, a rough CPU time, sizes the jobs."""

    count: int
    seconds_each: float


SWEEPS = {
    "swarm-short": Seeds(3_600, 0.8),
    "swarm": Seeds(400, 2.2),
    "disk-and-version-faults": Seeds(2_500, 0.6),
    "wipes": Seeds(2_200, 0.6),
    "omission": Seeds(1_000, 1.2),
    "departures": Seeds(300, 1.0),
    "twins": Seeds(300, 1.0),
    "coalition-over-limit": Seeds(100, 0.04),
    "lifecycle": Seeds(100, 3.2),
    "crashes": Seeds(100, 2.3),
    "equivocator": Seeds(100, 1.4),
    "slow-links": Seeds(20, 8.0),
    "small-queues": Seeds(100, 1.6),
    "cities": Seeds(40, 1.4),
    "relay": Seeds(60, 3.4),
    "churn": Seeds(20, 6.0),
    "partition": Seeds(30, 3.8),
    "nodes": Seeds(30, 3.8),
    "coalition": Seeds(20, 4.5),
    "party": Seeds(10, 4.0),
    "phones": Seeds(10, 6.0),
    "chain-topology": Seeds(15, 6.2),
    "nat": Seeds(15, 8.0),
    "flood": Seeds(15, 6.8),
    "lossy-udp": Seeds(15, 6.9),
    "timed": Seeds(15, 6.0),
    "guests": Seeds(10, 4.5),
    "idle": Seeds(5, 5.5),
}
"""The seed plan. Scenarios get more seeds the more faults they mix, and the less a seed costs."""
SINGLE_RUNS = {"processes": 3, "thousand": 1, "tenthousand": 1}
"""The numbers of seeds for the scenarios of which one run needs the whole machine."""

TEST_PROGRAMS = (
    "npm", "chromium", "firefox-esr", "WebKitWebDriver", "Xvfb", "nft", "mosquitto", "nats-server",
    "nginx", "turnserver", "strace",
)  # fmt: skip
"""Without one of these, the extended tests would fail, hours after the check has started."""

PYTEST = (sys.executable, "-m", "pytest", "-q")
NETSIM = (sys.executable, "-m", "netsim")
STRESS = (*NETSIM, "stress")


# Criteria.


def find_last(pattern: str, result: Result) -> re.Match[str]:
    """Return the last match in a job's output. Raises `CriterionError` if there is none."""
    matches = list(re.finditer(pattern, result.output, re.MULTILINE))
    if not matches:
        raise CriterionError("a command did not print its counts")
    return matches[-1]


def find_count(pattern: str, result: Result) -> int:
    """Return the number that `NUMBER` in the pattern stands for, in the last match."""
    return int(find_last(pattern.replace("NUMBER", r"(\d[\d,]*)"), result)[1].replace(",", ""))


def require_count(count: int, minimum: int, unit: str) -> None:
    if count < minimum:
        raise CriterionError(f"{count:,} {unit}, but {minimum:,} are required")


def last_lines(results: Sequence[Result]) -> str:
    """Summarize commands whose exit code is the whole criterion, and that end with their counts."""
    return "; ".join(find_last(r"^\w.*", result)[0] for result in results)


def count_tests(result: Result) -> str:
    return find_last(r"\d+ passed(, \d+ skipped)?", result)[0]


def summarize_repeated_tests(results: Sequence[Result]) -> str:
    """Check the duration of each `make test` among the results of `make_jobs`."""
    _installation, *runs, extended = results
    times = ", ".join(f"{int(run.seconds) // 60}:{int(run.seconds) % 60:02}" for run in runs)
    if any(run.seconds >= TEST_SECONDS_MAX for run in runs):
        raise CriterionError(f"no test failed, but not every run took under 5 minutes: {times}")
    return f"{summarize_both_parts([runs[-1], extended])}; minutes for each `make test`: {times}"


def summarize_both_parts(results: Sequence[Result]) -> str:
    """Count the tests of `make test-all`, whose two parts are the last two results."""
    return f"{count_tests(results[-2])}; extended: {count_tests(results[-1])}"


def summarize_seeds(results: Sequence[Result]) -> str:
    """Count the seeds, and test the dice of each scenario over all of its jobs together."""
    summaries = [json.loads(find_last(r"^\{.*", result)[0]) for result in results]
    counts: dict[str, int] = {}
    for summary in summaries:  # `netsim run` has one seed, and prints no count.
        counts[summary["name"]] = counts.get(summary["name"], 0) + summary.get("seeds", 1)
    total = sum(counts.values())
    mixed = sum(summary["ok"] for summary in summaries if summary["name"] in MIXED_SCENARIOS)
    require_count(total, SEEDS_MIN, "seeds")
    require_count(mixed, MIXED_SEEDS_MIN, "conclusive seeds under mixed faults")
    for name in counts:
        sums = (summary.get("dice_sums", {}) for summary in summaries if summary["name"] == name)
        if bias := find_dice_bias(combine_sums(sums)):
            raise CriterionError(f"{name}: {bias}")
    inconclusive = sum(summary.get("unknown", 0) for summary in summaries)
    return (
        f"{total:,} seeds of {len(counts)} scenarios without a violation; {inconclusive:,} lacked "
        f"an event that their scenario expects, and {mixed:,} of the others had mixed faults"
    )


def summarize_kills(results: Sequence[Result]) -> str:
    kills = sum(find_count(r"[:,] kill NUMBER", result) for result in results)
    bets = sum(find_count(r"[:,] bets NUMBER", result) for result in results)
    require_count(kills, KILLS_MIN, "kills")
    return f"{kills:,} kills in {len(results)} rounds; all {bets:,} accepted bets were kept"


def summarize_fuzzing(results: Sequence[Result]) -> str:
    require_count(find_count(r"for NUMBER of \S+ s", results[0]), FUZZ_SECONDS, "seconds")
    return last_lines(results)


def summarize_soak(results: Sequence[Result]) -> str:
    counters = json.loads(find_last(r"^\{.*", results[0])[0])["counters"]
    names = ("rolls", "crashes", "partitions", "wipes")
    return ", ".join(f"{counters[name]:,} {name}" for name in names)


def summarize_standalone(results: Sequence[Result]) -> str:
    games, start = results
    sizes = " and ".join(re.findall(r"bitcraps-\S+: ([\d.]+ MB)", games.output))
    ratio = json.loads(find_last(r"^\{.*", start)[0])["ratio"]
    return f"{count_tests(games)}; {sizes}; starts in {ratio} times the installed command's time"


def summarize_long_tests(results: Sequence[Result]) -> str:
    return f"{count_tests(results[0])}, and {len(results) - 1} runs of property tests"


# Jobs.


def make_jobs(python: str, runs: int) -> list[Job]:
    """Return jobs that install the lock files for an interpreter, and run `make test-all`.

    Its first part, `make test`, runs `runs` times.
    """
    variables = (f"PYTHON={python}", f"VENV=.venv/{python}")
    tests = [Job(f"run-{run + 1}", ("make", "test", *variables)) for run in range(runs)]
    extended = Job("extended", ("make", "test-extended", "STRICT=1", *variables))
    return [Job("install-and-check", ("make", "check", *variables)), *tests, extended]


def run_scenario(scenario: str, seed: int) -> Job:
    options = ("--seed", str(seed), "--json", "--runs", "{directory}")
    return Job(f"{scenario}-{seed}", (*NETSIM, "run", scenario, *options))


def sweep_jobs(scenario: str, seeds: Seeds) -> Iterator[Job]:
    """Yield jobs of equal size that together run the seeds from 0 to `seeds.count - 1`."""
    chunks = max(1, round(seeds.count * seeds.seconds_each / CHUNK_SECONDS))
    for chunk in range(chunks):
        first, last = seeds.count * chunk // chunks, seeds.count * (chunk + 1) // chunks - 1
        options = ("--seeds", f"{first}..{last}", "--jobs", "1", "--json", "--runs", "{directory}")
        command = (*NETSIM, "sweep", scenario, *options)
        yield Job(f"{scenario}-{first}-{last}", command, is_exclusive=False)


def seed_jobs() -> list[Job]:
    """Return the jobs of the seed plan. The scenarios take turns, so a short run tries many."""
    turns = zip_longest(*(sweep_jobs(scenario, seeds) for scenario, seeds in SWEEPS.items()))
    return [
        *(job for turn in turns for job in turn if job is not None),
        *(run_scenario(name, n + 1) for name, count in SINGLE_RUNS.items() for n in range(count)),
    ]


def long_test_jobs() -> list[Job]:
    """Return the `long` tests, and the property tests with more examples than `make test` tries."""
    settles = (*PYTEST, "tests/node/game/craps/test_settles.py")
    stateful = (*PYTEST, "tests/simulated/test_stateful.py")
    return [
        Job("marked-long", ("make", "test-long", "STRICT=1")),
        Job("settles", settles, {"GAME_EXAMPLES": "2000"}, is_exclusive=False),
        # Each run of this test draws other examples.
        *(
            Job(f"stateful-{run + 1}", stateful, {"NETSIM_EXAMPLES": "250"}, is_exclusive=False)
            for run in range(4)
        ),
    ]


def netsim_step(
    name: str,
    title: str,
    jobs: Sequence[Job],
    summarize: Callable[[Sequence[Result]], str] = last_lines,
    programs: Sequence[str] = (),
) -> Step:
    """Return a step of `netsim` commands. Its results stay valid if only tests change."""
    return Step(name, title, jobs, summarize, programs, PRODUCT_CODE)


def on_one_core(*command: str) -> list[Job]:
    """Return the only job of a step that can run beside other jobs."""
    return [Job("all", command, is_exclusive=False)]


_KILL_JOBS = [
    Job(f"round-{number}", (*STRESS, "crash-recovery", "--seed", str(number)))
    for number in range(1, KILL_ROUNDS + 1)
]
_CRASH_POINT_JOBS = [Job("all", (*STRESS, "crash-points"))]
_STANDALONE_JOBS = [
    Job("games", ("make", "test-dist")),
    Job("start", (sys.executable, "-m", "bench.startup", "--runs", "9", "--standalone",
                  "dist/bitcraps-linux-x86_64")),
]  # fmt: skip
_MUTANTS = (sys.executable, "-m", "tests.mutation", "--results", "{directory}/progress.jsonl")
_FUZZ = (sys.executable, "-m", "tests.fuzz", "--directory", "{directory}/progress")
_FLOOD_JOBS = [
    Job("member", (*STRESS, "flood", "--seconds", "120")),
    Job("followers", (*STRESS, "flood", "--seconds", "20", "--followers", "16")),
    Job("datagrams", (*STRESS, "flood", "--seconds", "60", "--datagrams", "1000000")),
]

STEPS = (
    Step("test", f"`make test-all` with {OLDEST_PYTHON}, and `make test` {TEST_RUNS} times",
         make_jobs(OLDEST_PYTHON, TEST_RUNS), summarize_repeated_tests,
         (OLDEST_PYTHON, *TEST_PROGRAMS)),
    Step("test-newest", f"`make test-all` with {NEWEST_PYTHON}", make_jobs(NEWEST_PYTHON, 1),
         summarize_both_parts, (NEWEST_PYTHON, *TEST_PROGRAMS)),
    Step("windows", "`make test-windows`", [Job("wine", ("make", "test-windows"))],
         lambda results: find_last("under Wine: (.*)", results[0])[1], tuple(REQUIRED_PROGRAMS)),
    Step("standalone", "`make test-dist`, and the start of the Linux file", _STANDALONE_JOBS,
         summarize_standalone, (*REQUIRED_PROGRAMS, "chromium", "mosquitto", "unshare")),
    Step("bluetooth", "`make test-bluetooth`", [Job("lab", ("make", "test-bluetooth"))],
         lambda results: count_tests(results[0]), tuple(LAB_PROGRAMS)),
    Step("long", "Tests marked `long`, and property tests", long_test_jobs(), summarize_long_tests,
         TEST_PROGRAMS),
    netsim_step("twins", "Twins", on_one_core(*STRESS, "twins")),
    netsim_step("groups", "Group invariants", on_one_core(*STRESS, "groups")),
    netsim_step("planted-bugs", "Planted bugs", on_one_core(*NETSIM, "selftest")),
    netsim_step("stopping", "Stopping a game", on_one_core(*STRESS, "stopping"),
                lambda _: "no strategy gains chips"),
    netsim_step("catch-up", "Catching up", on_one_core(*STRESS, "catch-up"),
                lambda _: "both nodes caught up, with and without state sync"),
    netsim_step("seeds", "Seed sweeps", seed_jobs(), summarize_seeds),
    netsim_step("kills", "Crash recovery", _KILL_JOBS, summarize_kills, ("strace",)),
    netsim_step("crash-points", "Crash points", _CRASH_POINT_JOBS, last_lines, ("strace",)),
    Step("mutants", "Mutation testing",
         [Job("all", (*_MUTANTS, "--seconds", str(PIECE_SECONDS)), saves_progress=True)],
         last_lines),
    Step("fuzz", "Fuzzing",
         [Job("all", (*_FUZZ, "--seconds", str(FUZZ_SECONDS), "--stop-after", str(PIECE_SECONDS)),
              saves_progress=True)],
         summarize_fuzzing),
    netsim_step("soak", "The scenario `soak`", [run_scenario("soak", 1)], summarize_soak),
    netsim_step("flood", "Flood tests", _FLOOD_JOBS),
)  # fmt: skip
"""In the order in which they run. Those that are most likely to fail come first."""
