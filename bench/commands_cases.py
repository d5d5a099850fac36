"""What `bench.commands` times: every command of `bitcraps` and `netsim`, and its targets."""

import math
from enum import Enum
from typing import NamedTuple


class Size(Enum):
    """What grows in a case's large input, and its amount in the usual input."""

    NOTHING = "", 0
    ROLLS = "rolls", 60
    GAMES = "games", 5
    HANDS = "hands", 1_000
    SESSIONS = "sessions", 100
    NODES = "nodes", 1
    SECONDS = "seconds", 10
    SEEDS = "seeds", 2

    def __init__(self, unit: str, usual: int) -> None:
        self.unit, self.usual = unit, usual

    def scaled(self, factor: int) -> int:
        """Return the amount in an input that is `factor` times as large, or the most allowed."""
        return min(self.usual * factor, {"sessions": 1_000, "nodes": 16}.get(self.unit, 10**6))


class Command(NamedTuple):
    """A command line with fields in braces, which `bench.commands` fills in.

    Attributes:
        line: The command. Without `size`, it runs once.
        size: What the large input has more of. The field `{size}` is its amount.
        before: A command that prepares this one, and is not timed.
        until: The text with which a node shows that it is ready. It is stopped then.
        beside: A node that is ready before the command starts, and is not timed.
        exit_codes: Those that mean that the command has done its work.
    """

    line: str
    size: Size = Size.NOTHING
    before: str = ""
    until: str = ""
    beside: str = ""
    exit_codes: tuple[int, ...] = (0,)
    growth_max: float = math.inf
    memory_mb_max: float = math.inf


SMALL_QUESTION = 2
"""The growth of a command that asks about one moment of a game, or about one game."""
AT_THE_TABLE = "at the table"
LOG_VERDICTS = 0, 1
"""A busy machine can stall a game, which is a problem that `log` then reports."""


def _log(line: str, growth_max: float = math.inf, memory_mb_max: float = math.inf) -> Command:
    return Command(
        f"bitcraps log {line}", Size.ROLLS,
        exit_codes=LOG_VERDICTS, growth_max=growth_max, memory_mb_max=memory_mb_max,
    )  # fmt: skip


PROVE = "bitcraps prove --data {anna} --out proof"
SIMULATE = "bitcraps simulate --game {game} --seed {seed} --hands {size} --strategy"
RUN = "netsim run {scenario} --seed {seed}"
FAILING = "--plugin {plugin}"
CASES = (
    Command("bitcraps init --data new --nickname Anna"),
    Command("bitcraps site site"),
    Command("bitcraps rules"),
    Command("bitcraps odds --game {game}"),
    Command("bitcraps doctor --data new --no-internet", exit_codes=(0, 1)),
    Command(f"{SIMULATE} {{main_bet}}", Size.HANDS),
    Command(f"{SIMULATE} {{strategy}}", Size.HANDS),
    Command("bitcraps demo --game {game} --rolls {size}", Size.ROLLS),
    Command("bitcraps run --data {anna}", Size.ROLLS, until=AT_THE_TABLE),
    Command("bitcraps join --data {ben}", Size.ROLLS, until=AT_THE_TABLE),
    Command("bitcraps play --data {anna} -c help", Size.ROLLS, beside="bitcraps run --data {anna}"),
    Command("bitcraps status --data {anna}", Size.ROLLS),
    Command("bitcraps fairness --data {anna}", Size.ROLLS, exit_codes=(0, 1)),
    Command("bitcraps verify {anna}", Size.ROLLS),
    Command(f"{PROVE} --roll 1", Size.ROLLS, growth_max=SMALL_QUESTION),
    Command(f"{PROVE} --roll {{size}}", Size.ROLLS),
    Command(f"{PROVE} --bet {{bet}}", Size.ROLLS, growth_max=SMALL_QUESTION),
    Command("bitcraps prove --data {anna} --list", Size.ROLLS),
    Command("bitcraps verify proof", Size.ROLLS, before=f"{PROVE} --roll {{size}}"),
    _log("summary {all}"),
    _log("summary {all} --since {last_rolls}", SMALL_QUESTION),
    _log("explain {bet} {all}", SMALL_QUESTION),
    _log("show {anna}"),
    _log("show {anna} --block 4", SMALL_QUESTION),
    _log("show {all} --bet {bet}", SMALL_QUESTION),
    _log("diff {all}"),
    _log("report {all}", memory_mb_max=200),
    _log("export {anna} --perfetto trace.json"),
    _log("bundle bundle.zip {anna}"),
    Command("bitcraps app --data {games} --no-browser", Size.GAMES, until="http://"),
    Command("bitcraps host --data {games} --seats 1", Size.GAMES, until=AT_THE_TABLE),
    Command("bitcraps standings --data {games}", Size.GAMES),
    Command("bitcraps tables --data {games}", Size.GAMES),
    Command("netsim list"),
    Command("netsim show party"),
    Command(RUN, Size.SECONDS),
    Command("netsim report {run}", Size.SECONDS, before=RUN),
    Command("netsim replay {run}", Size.SECONDS, before=RUN),
    Command(f"netsim shrink {{run}} {FAILING}", Size.SECONDS, f"{RUN} {FAILING}", exit_codes=(1,)),
    Command("netsim sweep swarm-short --seeds {seeds}", Size.SEEDS),
)

LIBRARY_TASKS = {
    "time_sessions": Size.SESSIONS,
    "time_after_rolls": Size.ROLLS,
    "time_opening": Size.GAMES,
    "time_founding": Size.NODES,
}
"""The functions of `bench.commands_library` that time calls."""
CALL_GROWTH_MAX = {"Session.bet": 1.5, "host_table": SMALL_QUESTION}

STRATEGY = """\
stake = 10


def strategy(table):
    global stake
    bet = "pass" if table.game == "craps" else "small"
    if result := table.results.get(bet):
        stake = min(2 * stake, 80) if result < 0 else 10
    return [] if table.point else [f"{bet} {stake}"]
"""
SCENARIO = """\
name = "bench"
duration = "{size}s"

[nodes]
count = 4

[[fault]]
kind = "crash"
at = "2s"
every = "4s"
for = "500ms"
"""
PLUGIN = """\
from netsim import Invariant


class NeverEnds(Invariant):
    def on_end(self, table):
        assert False, "the run has ended"
"""
"""Makes every run fail, so that `netsim shrink` has work."""
