"""The steps of the release check: their commands, and what each must reach in order to pass."""

import json
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import zip_longest

from netsim.checkers.house_edge import combine_sums
from netsim.runner.sweep import find_dice_bias
from tests.bluetooth_lab.images import IMAGES, PROGRAMS as LAB_PROGRAMS
from tests.mutation.targets import AREAS
from tests.planted.bugs import BUGS, seed_budgets
from tests.release.runner import PRODUCT_CODE, CriterionError, Job, Result, Step, new_seed
from tests.stress.lids import SERIES
from tests.windows.wine import REQUIRED_PROGRAMS

OLDEST_PYTHON, NEWEST_PYTHON = "python3.11", "python3.15"
TEST_SECONDS_MAX = 300
"""`make test` must take less time than this."""
PARTY_SEEDS_MIN = 290
OMISSION_SEEDS_MIN = 190
MIXED_SEEDS_MIN = 250
OTHER_SEEDS_MIN = 800
"""The seeds of each sweep that must reach every event that their scenario expects."""
TWINS_PARTS = 8
DICE_DELAYS_MAX = 5
"""The one-way delays from the shooter's tap until the last node shows the dice, on direct links."""
BET_COSTS_MAX = {"frames_per_op": 32, "commits_per_op": 13, "signatures_per_op": 32}
"""The frames, syncs and signature operations that four nodes together may spend on a single bet.

They need about 30, 12 and 30. A node syncs for its two votes and for the final block, and a busy
node combines some of these. One more of a kind at each idle node exceeds its limit.
"""
CROWD_SIZES = (16, 64, 256, 1_000)
PHONE_KB_MAX = 50
"""What a phone may receive for each roll, in a crowd of any size."""
CROWD_LOSSES = ("sockets_cut", "taps_lost", "proofs_missing", "bets_lost_or_doubled")
MUTATED_AREAS = tuple(area for area in AREAS if area not in {"consensus", "replica"})
"""The planted bugs and Twins test the checks of those two. `make mutants` covers all areas."""
KILLS_MIN = 1_000
KILL_ROUNDS = 5
FUZZ_SECONDS = 480
CHUNK_SECONDS = 120
"""The intended duration of one job of seeds, which is what an interruption can cost."""
PIECE_SECONDS = 1_800
"""How long a command that saves its own progress runs at a time.

Mutation testing turns to its slow tests after half of this, so all quick ones should fit in a half.
"""


@dataclass(frozen=True)
class Seeds:
    """How many seeds of a scenario run. `seconds_each`, a rough CPU time, sizes the jobs."""

    count: int
    seconds_each: float


PARTY_SWEEPS = {"party-swarm": Seeds(300, 10.0)}
"""Complete nodes and phones, whose people press any button and close lids."""
OMISSION_SWEEPS = {"omission": Seeds(200, 2.5)}
"""Cheaters change their behavior in order to take a vote, silence a player or stop the table."""
MIXED_SWEEPS = {"swarm-short": Seeds(250, 0.8), "swarm": Seeds(30, 2.2)}
"""Whole craps tables, at which each seed mixes network, host, disk and Byzantine faults."""
OTHER_SWEEPS = {
    "disk-and-version-faults": Seeds(250, 0.6),
    "wipes": Seeds(250, 0.6),
    "blackout": Seeds(200, 0.3),
    "former-house": Seeds(20, 1.0),
    "forgery": Seeds(100, 0.6),
    "phone-flood": Seeds(200, 6.0),
    "departures": Seeds(100, 1.0),
    "twins": Seeds(50, 1.0),
    "coalition-over-limit": Seeds(50, 0.04),
    "lifecycle": Seeds(8, 3.2),
    "crashes": Seeds(8, 2.3),
    "equivocator": Seeds(8, 1.4),
    "slow-links": Seeds(3, 8.0),
    "small-queues": Seeds(8, 1.6),
    "cities": Seeds(5, 1.4),
    "relay": Seeds(5, 3.4),
    "churn": Seeds(4, 6.0),
    "partition": Seeds(5, 3.8),
    "nodes": Seeds(5, 3.8),
    "coalition": Seeds(4, 4.5),
    "party": Seeds(3, 4.0),
    "phones": Seeds(3, 6.0),
    "chain-topology": Seeds(3, 6.2),
    "nat": Seeds(3, 8.0),
    "flood": Seeds(3, 6.8),
    "lossy-udp": Seeds(3, 6.9),
    "timed": Seeds(4, 6.0),
    "guests": Seeds(3, 4.5),
    "game-night": Seeds(20, 25.0),
    "forwarder": Seeds(20, 13.0),
    "idle": Seeds(2, 5.5),
}
"""Scenarios get more seeds the more faults they mix, and the less a seed costs."""
SINGLE_RUNS = ("processes", "thousand", "tenthousand")
"""The scenarios of which one run needs the whole machine."""

TEST_PROGRAMS = (
    "npm", "chromium", "firefox-esr", "WebKitWebDriver", "Xvfb", "nft", "mosquitto", "nats-server",
    "nginx", "caddy", "haproxy", "turnserver", "strace",
)  # fmt: skip
"""Without one of these, the extended tests would fail, hours after the check has started."""

PROOF_TESTS = "tests/proof"
UPDATE_TESTS = "tests/e2e/test_update.py"
WINDOWS_TESTS = (
    "tests/transport", "tests/node/app", "tests/node/control", "tests/node/lifecycle",
    "tests/node/network", "tests/node/recording", "tests/node/results", "tests/node/runtime",
    "tests/node/storage", "tests/node/terminal", "tests/node/cli/test_cli.py", UPDATE_TESTS,
)  # fmt: skip
"""The tests of the code that uses files, sockets and processes most directly."""
IGNORE_OWN_STEPS = tuple(
    f"--ignore={path}" for path in (PROOF_TESTS, "tests/planted", "tests/stress")
)
"""Other steps run these `long` tests, or the same checks at a larger size."""

MODULE = ("{python}", "-m")
PYTEST = (*MODULE, "pytest", "-q", "--require-programs")
NETSIM = (*MODULE, "netsim")
PLANTED = (*MODULE, "tests.planted")
STRESS = (*MODULE, "tests.stress")
BENCH_CODE = (*PRODUCT_CODE, "bench", "tests/harness")
STRESS_CODE = (*PRODUCT_CODE, "tests/stress", "tests/harness/data_dirs.py")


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


def limit_count(count: float, maximum: int, unit: str) -> None:
    if count > maximum:
        raise CriterionError(f"{count:g} {unit}, but at most {maximum} are allowed")


def last_lines(results: Sequence[Result]) -> str:
    """Summarize commands whose exit code is the whole criterion, and that end with their counts."""
    return "; ".join(find_last(r"^\w.*", result)[0] for result in results)


def count_tests(results: Sequence[Result]) -> str:
    """Add up the counts of several runs of pytest. A run under Wine also prints "0 failed"."""
    pattern = r"(\d+) passed(?:, 0 failed)?(?:, (\d+) skipped)?"
    counts = [find_last(pattern, result) for result in results]
    passed = sum(int(count[1]) for count in counts)
    skipped = sum(int(count[2] or 0) for count in counts)
    return f"{passed:,} passed, {skipped:,} skipped"


def summarize_make_test(results: Sequence[Result]) -> str:
    """Check the duration of `make test`, which is the last of the results of `make_jobs`."""
    run = results[-1]
    duration = f"{int(run.seconds) // 60}:{int(run.seconds) % 60:02}"
    if run.seconds >= TEST_SECONDS_MAX:
        raise CriterionError(f"no test failed, but the run took {duration}, not under 5 minutes")
    return f"{count_tests([run])}; `make test` took {duration}"


def summarize_seeds(minimum: int, results: Sequence[Result]) -> str:
    """Require `minimum` conclusive seeds, and test each scenario's dice over all of its jobs."""
    summaries = [json.loads(find_last(r"^\{.*", result)[0]) for result in results]
    total = sum(summary.get("seeds", 1) for summary in summaries)  # `netsim run` prints no count.
    inconclusive = sum(summary.get("unknown", 0) for summary in summaries)
    require_count(total - inconclusive, minimum, "conclusive seeds")
    for name in {summary["name"] for summary in summaries}:
        sums = (summary.get("dice_sums", {}) for summary in summaries if summary["name"] == name)
        if bias := find_dice_bias(combine_sums(sums)):
            raise CriterionError(f"{name}: {bias}")
    return (
        f"{total:,} seeds without a violation, of which {inconclusive:,} lacked an event that "
        "their scenario expects"
    )


def summarize_lids(results: Sequence[Result]) -> str:
    runs = [find_count(r": NUMBER runs", result) for result in results]
    require_count(min(runs), 1, "runs in a series")
    return f"{sum(runs):,} runs in {len(runs)} series"


def summarize_planted_bugs(results: Sequence[Result]) -> str:
    found = sum(find_count(r"^NUMBER of \d+ planted bugs found", result) for result in results)
    require_count(found, len(BUGS), "planted bugs found")
    seeds = sum(find_count(r"false alarms in NUMBER seeds", result) for result in results)
    return f"all {found} found, and no false alarm in {seeds:,} seeds"


def summarize_twins(results: Sequence[Result]) -> str:
    count = sum(find_count(r"^NUMBER scenarios passed", result) for result in results)
    return f"{count:,} scenarios passed"


def summarize_windows(results: Sequence[Result]) -> str:
    *suite, table = results
    return f"under Wine: {count_tests(suite)}; mixed table: {count_tests([table])}"


def summarize_speed(results: Sequence[Result]) -> str:
    """Limit counts, because times differ more between runs than between versions."""
    bets, latency = results
    costs = json.loads(find_last(r"^\{[^}]*\}", bets)[0])
    for name, maximum in BET_COSTS_MAX.items():
        limit_count(costs[name], maximum, name)
    tables = json.loads(find_last(r"^\{.*", latency)[0])["tables"]
    delays = round(max(table["tap_to_dice"]["max"] for table in tables), 1)
    limit_count(delays, DICE_DELAYS_MAX, "delays from tap to dice")
    frames, syncs, signatures = (costs[name] for name in BET_COSTS_MAX)
    return (
        f"a bet takes {frames:.1f} frames, {syncs:.1f} syncs and {signatures:.1f} signatures; "
        f"tap to dice takes {delays:g} delays"
    )


def summarize_crowds(results: Sequence[Result]) -> str:
    plays = [json.loads(find_last(r'^\{"phase": "play",.*', result)[0]) for result in results]
    received = max(play["kb_per_phone_and_roll"] for play in plays)
    limit_count(received, PHONE_KB_MAX, "kB for each phone and roll")
    for loss in CROWD_LOSSES:
        limit_count(sum(play[loss] for play in plays), 0, loss)
    return f"at most {received:g} kB for each phone and roll, and nothing lost"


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
    _, games, start = results
    sizes = " and ".join(re.findall(r"bitcraps-\S+: ([\d.]+ MB)", games.output))
    ratio = json.loads(find_last(r"^\{.*", start)[0])["ratio"]
    return f"{count_tests([games])}; {sizes}; starts in {ratio} times the installed command's time"


# Jobs.


def make_jobs(python: str, *targets: str, **modules: Sequence[str]) -> list[Job]:
    """Return jobs that use a virtual environment for that interpreter.

    Args:
        python: The interpreter's command.
        targets: The make targets, which run after the installation.
        modules: By job name, a module with its arguments. These run last.
    """
    venv = f".venv/{python}"
    variables = (f"PYTHON={python}", f"VENV={venv}")
    return [
        Job("install", ("make", f"{venv}/.test", *variables)),
        *(Job(target, ("make", target, *variables)) for target in targets),
        *(Job(name, (f"{venv}/bin/python", "-m", *module)) for name, module in modules.items()),
    ]


def long_test_jobs() -> list[Job]:
    """Return the remaining `long` tests, and the property tests with more examples than usual."""
    settles = (*PYTEST, "tests/node/game/craps/test_settles.py")
    stateful = (*PYTEST, "tests/simulated/test_stateful.py")
    parallel = (*PYTEST, "-n", "logical", "--dist", "worksteal", *IGNORE_OWN_STEPS)
    return [
        Job("marked", (*parallel, "-m", "long")),
        Job("settles", settles, {"GAME_EXAMPLES": "500"}, is_exclusive=False),
        Job("stateful", stateful, {"NETSIM_EXAMPLES": "100"}, is_exclusive=False),
    ]


def windows_jobs() -> list[Job]:
    """Return the two parts of `make test-windows`, with only the `WINDOWS_TESTS`."""
    options = "-n logical --dist worksteal -m 'not long and not simulation'"
    suite = ("make", "test-windows", f"ARGS={options} {' '.join(WINDOWS_TESTS)}")
    return [Job("suite", suite), Job("table", ("make", "test-windows", "ARGS=--mixed-table"))]


def bluetooth_jobs() -> list[Job]:
    """Return the tests of the lab, in three parts, for the newest BlueZ."""
    image = IMAGES[-1]
    parts = {
        "streams": "streams.py",
        "games": "games.py and not resumes",
        "resuming": "games.py and resumes",
    }
    return [
        Job(
            f"{part}-{image.suite}",
            (*MODULE, "tests.bluetooth_lab", "-k", f"{image.bluez} and {words}"),
        )
        for part, words in parts.items()
    ]


def planted_bug_jobs() -> Iterator[Job]:
    """Yield a job for the planted bugs of each scenario, which share its runs without a bug."""
    for scenario in seed_budgets(BUGS):
        options = [f"--bug={bug.name}" for bug in BUGS if bug.scenario == scenario]
        yield Job(scenario, (*PLANTED, *options), is_exclusive=False)


def run_scenario(scenario: str) -> Job:
    options = ("--seed", new_seed(), "--json", "--runs", "{directory}")
    return Job(scenario, (*NETSIM, "run", scenario, *options))


def sweep_jobs(scenario: str, seeds: Seeds) -> Iterator[Job]:
    """Yield jobs of equal size that together run `seeds.count` new seeds."""
    chunks = max(1, round(seeds.count * seeds.seconds_each / CHUNK_SECONDS))
    for chunk in range(chunks):
        first, last = seeds.count * chunk // chunks, seeds.count * (chunk + 1) // chunks - 1
        numbers = f"{new_seed(first)}..{new_seed(last)}"
        options = ("--seeds", numbers, "--jobs", "1", "--json", "--runs", "{directory}")
        command = (*NETSIM, "sweep", scenario, *options)
        yield Job(f"{scenario}-{first}-{last}", command, is_exclusive=False)


def seed_jobs(sweeps: Mapping[str, Seeds]) -> list[Job]:
    """Return the jobs of some sweeps. The scenarios take turns, so a short run tries many."""
    turns = zip_longest(*(sweep_jobs(scenario, seeds) for scenario, seeds in sweeps.items()))
    return [job for turn in turns for job in turn if job is not None]


def netsim_step(
    name: str, title: str, jobs: Sequence[Job], summarize: Callable[[Sequence[Result]], str]
) -> Step:
    """Return a step of `netsim` commands. Its results stay valid if only tests change."""
    return Step(name, title, jobs, summarize, inputs=PRODUCT_CODE)


def stress_step(
    name: str,
    title: str,
    jobs: Sequence[Job],
    summarize: Callable[[Sequence[Result]], str] = last_lines,
    programs: Sequence[str] = (),
) -> Step:
    """Return a step of stress tests. Its results stay valid if only other tests change."""
    return Step(name, title, jobs, summarize, programs, STRESS_CODE)


def on_one_core(*command: str) -> list[Job]:
    """Return the only job of a step that can run beside other jobs."""
    return [Job("all", command, is_exclusive=False)]


_KILL_JOBS = [
    Job(f"round-{number}", (*STRESS, "crash-recovery", "--seed", new_seed(number)))
    for number in range(1, KILL_ROUNDS + 1)
]
_CRASH_POINT_JOBS = [
    Job(part, (*STRESS, "crash-points", "--only", part)) for part in ("play", "continue")
]
_LID_JOBS = [Job(name, (*STRESS, "lids", "--only", name), is_exclusive=False) for name in SERIES]
_TWINS_JOBS = [
    Job(
        f"part-{part}",
        (*STRESS, "twins", "--part", str(part), str(TWINS_PARTS)),
        is_exclusive=False,
    )
    for part in range(1, TWINS_PARTS + 1)
]
_PROOF_JOBS = [
    Job("safety", (*PYTEST, "-m", "not long", PROOF_TESTS), is_exclusive=False),
    Job("search", (*PYTEST, "-m", "long", PROOF_TESTS), is_exclusive=False),
]
_SPEED_JOBS = [
    Job("bets", (*MODULE, "bench.commit", "--clients=1", "--rate=5", "--runs=5", "--json")),
    Job("latency", (*MODULE, "bench.latency", "--links", "direct")),
]
_TARGET_JOBS = [
    Job("runtime", (*MODULE, "bench.runtime")),
    Job("proofs", (*MODULE, "bench.proofs")),
    Job("bluetooth", (*MODULE, "bench.bluetooth")),
    Job("flood", (*MODULE, "bench.flood")),
    Job("server", (*MODULE, "bench.server")),
    Job("pages", (*MODULE, "bench.web", "--only", "node")),
]
_AGREEMENT_JOBS = [Job("all", (*MODULE, "bench.agreement", "--validators", "16", "31"))]
_DRAWING_JOBS = [Job("all", (*MODULE, "bench.web", "--only", "browser"))]
_CROWD = (*MODULE, "bench.crowd", "--guests")
_CROWD_JOBS = [
    *(Job(f"phones-{size}", (*_CROWD, str(size), "--bare")) for size in CROWD_SIZES),
    Job("whole-path", (*_CROWD, "1000", "--rolls", "3")),
]
_STANDALONE_JOBS = make_jobs(
    NEWEST_PYTHON,
    "test-dist",
    start=("bench.startup", "--runs", "9", "--standalone", "dist/bitcraps-linux-x86_64"),
)
_MUTANTS = (*MODULE, "tests.mutation", "--results", "{directory}/progress.jsonl")
_FUZZ = (*MODULE, "tests.fuzz", "--directory", "{directory}/progress")
_FLOOD_JOBS = [
    Job("member", (*STRESS, "flood", "--seconds", "60")),
    Job("followers", (*STRESS, "flood", "--seconds", "20", "--followers", "16")),
    Job("datagrams", (*STRESS, "flood", "--seconds", "60", "--datagrams", "1000000")),
]

STEPS = (
    Step("test", f"`make test` with {OLDEST_PYTHON}", make_jobs(OLDEST_PYTHON, "test"),
         summarize_make_test, (OLDEST_PYTHON,)),
    Step("test-newest", f"`make test` with {NEWEST_PYTHON}", make_jobs(NEWEST_PYTHON, "test"),
         summarize_make_test, (NEWEST_PYTHON,)),
    Step("extended", "`make test-extended`, with Chromium, Firefox and WebKitGTK",
         [Job("all", ("make", "test-extended", "STRICT=1"))], count_tests, TEST_PROGRAMS),
    Step("update", "An update to other rules, and the frozen data directories",
         [Job("all", (*PYTEST, UPDATE_TESTS))], count_tests, ("chromium",)),
    Step("long", "Tests marked `long`, and property tests", long_test_jobs(), count_tests,
         TEST_PROGRAMS),
    Step("proof", "The safety proof, and the search for an unsafe run", _PROOF_JOBS, count_tests,
         inputs=(*PRODUCT_CODE, PROOF_TESTS)),
    Step("windows", "`make test-windows` for files, sockets and processes", windows_jobs(),
         summarize_windows, tuple(REQUIRED_PROGRAMS)),
    Step("standalone", f"`make test-dist` with {NEWEST_PYTHON}, and the start of the Linux file",
         _STANDALONE_JOBS, summarize_standalone,
         (NEWEST_PYTHON, *REQUIRED_PROGRAMS, "chromium", "mosquitto", "unshare")),
    Step("bluetooth", "`make test-bluetooth`", bluetooth_jobs(), count_tests, tuple(LAB_PROGRAMS),
         (*PRODUCT_CODE, "tests/bluetooth_lab", "tests/transport/ble")),
    Step("speed", "The cost of a bet, and the delays to the dice", _SPEED_JOBS, summarize_speed,
         inputs=BENCH_CODE),
    Step("crowd", "The crowd benchmark", _CROWD_JOBS, summarize_crowds, ("unshare",),
         BENCH_CODE),
    Step("planted-bugs", "Planted bugs", list(planted_bug_jobs()), summarize_planted_bugs,
         inputs=(*STRESS_CODE, "tests/planted")),
    Step("targets", "Targets for bets, proofs, Bluetooth, floods and pages", _TARGET_JOBS,
         lambda results: f"{len(results)} benchmarks met their targets", ("chromium", "unshare"),
         BENCH_CODE),
    Step("agreement", "The target for the CPU time of consensus", _AGREEMENT_JOBS,
         lambda _: "met", inputs=BENCH_CODE),
    Step("drawing", "The target for drawing a roll", _DRAWING_JOBS, lambda _: "met", ("chromium",)),
    stress_step("groups", "Group invariants",
                on_one_core(*STRESS, "groups", "--first", new_seed())),
    stress_step("stopping", "Stopping a game", on_one_core(*STRESS, "stopping"),
                lambda _: "no strategy gains chips"),
    stress_step("lids", "Interrupted rolls and moves", _LID_JOBS, summarize_lids),
    stress_step("catch-up", "Catching up", on_one_core(*STRESS, "catch-up", "--seed", new_seed()),
                lambda _: "both nodes caught up, with and without state sync"),
    netsim_step("parties", "Seeds of the scenario `party-swarm`", seed_jobs(PARTY_SWEEPS),
                partial(summarize_seeds, PARTY_SEEDS_MIN)),
    netsim_step("omission", "Seeds of the scenario `omission`", seed_jobs(OMISSION_SWEEPS),
                partial(summarize_seeds, OMISSION_SEEDS_MIN)),
    netsim_step("mixed-faults", "Seeds of `swarm` and `swarm-short`", seed_jobs(MIXED_SWEEPS),
                partial(summarize_seeds, MIXED_SEEDS_MIN)),
    netsim_step("scenarios", "Seeds of the other scenarios",
                [*seed_jobs(OTHER_SWEEPS), *map(run_scenario, SINGLE_RUNS)],
                partial(summarize_seeds, OTHER_SEEDS_MIN)),
    stress_step("twins", "Twins", _TWINS_JOBS, summarize_twins),
    stress_step("kills", "Crash recovery", _KILL_JOBS, summarize_kills, ("strace",)),
    stress_step("crash-points", "Crash points", _CRASH_POINT_JOBS, last_lines, ("strace",)),
    Step("mutants", "Mutation testing",
         [Job("all", (*_MUTANTS, "--seconds", str(PIECE_SECONDS), *MUTATED_AREAS),
              saves_progress=True)],
         last_lines),
    Step("fuzz", "Fuzzing",
         [Job("all", (*_FUZZ, "--seconds", str(FUZZ_SECONDS), "--stop-after", str(PIECE_SECONDS)),
              saves_progress=True)],
         summarize_fuzzing, inputs=(*PRODUCT_CODE, "tests/fuzz")),
    Step("growth", "Parsing time",
         on_one_core(*MODULE, "tests.fuzz.growth", "--first", new_seed()), last_lines),
    netsim_step("soak", "The scenario `soak`", [run_scenario("soak")], summarize_soak),
    stress_step("flood", "Flood tests", _FLOOD_JOBS),
)  # fmt: skip
"""In the order in which they run. Those that are most likely to fail come first."""
