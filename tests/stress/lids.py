"""Close a lid and cut the power at every message of a roll, a move and a return (PROTOCOL 15.6).

Each run is a short scenario of netsim's node tier, with all of its checks. The runs of a series are
identical until the message at which their fault starts. In the end, all must play at one table.
"""

import tempfile
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import get_args

import trio
from trio.testing import MockClock

from netsim.checkers.invariants import InvariantViolationError
from netsim.model.environment import deterministic_environment
from netsim.scenario.cheats import FounderCheat
from netsim.scenario.parse import parse_scenario
from netsim.scenario.resolve import resolve
from netsim.scenario.schema import Button
from netsim.tiers.node.run import NodeTierRun
from netsim.tiers.outcome import FaultRecord, TableResult
from node.analysis.event_log import TraceEvent

ROLL_MS = 20_000
"""When the shooter rolls. A node that has just started would not ask about Continue in time."""
NEVER = 1_000_000
"""The number of a message that no run reaches."""
LAST_VOTE, LAST_SHARE = 6, 7
"""At two computers, the messages of a roll with the last vote to close it, and its last share."""
HOSTS = {3: 0, 4: 1}
"""Which of the nodes 0 and 1 drafts their next table, by the number of computers."""
LID = 'kind = "closed-lid", nodes = "sender", for = "1h"'
POWER_CUT = 'kind = "crash", nodes = "sender", for = "1h"'
RESTART = 'kind = "crash", nodes = "sender", for = "2s"'
DELAY = 'kind = "partition", groups = [[0], [1]], for = "4s"'
"""Holds up the founders' messages, so that the absent computers return in the middle of a move."""
_FATES = {
    "held": "roll held",
    "moves_carrying_rolls": "roll thrown anew",
    "moves_settling_rolls": "roll settled by the move",
    "moves": "moved between rolls",
}


def party(
    computers: int,
    seconds: int,
    *faults: str,
    buttons: Sequence[str] = get_args(Button),
    roll_ms: int = ROLL_MS,
) -> str:
    """Return a scenario without a name. Each of `faults` has the keys of one fault."""
    entries = "".join(f"    {{{fault}}},\n" for fault in faults)
    return f"""
tier = "node"
duration = "{seconds}s"
nodes = {{count = {computers}, speeds = []}}
link.latency = "2ms"
workload.roll_every = "{roll_ms}ms"
workload.buttons = {[*buttons]}
workload.reaction = "200ms"
liveness.within = "80s"
expect.bets = 0
fault = [
{entries}]
"""


def lid(*nodes: int, at_ms: int = ROLL_MS - 500, seconds: float = 3_600) -> str:
    """Return the keys of a fault that closes these lids, by default until healing."""
    return f'kind = "closed-lid", nodes = {[*nodes]}, at = "{at_ms}ms", for = "{seconds}s"'


def at_message(fault: str, nth: int, from_ms: int = ROLL_MS) -> str:
    """Return the keys of `fault`, and those that aim it at a message."""
    return f'{fault}, at = "{from_ms}ms", on = "messages", nth = {nth}'


def founder(cheat: FounderCheat, node: int, seconds: int = 3_600) -> str:
    """Return the keys of a fault with which a node cheats from the start."""
    keys = f'behavior = "{cheat}", nodes = [{node}], at = "0s", for = "{seconds}s"'
    return f'kind = "faulty-founder", {keys}'


def failed_move(computers: int) -> tuple[str, str]:
    """Return faults with which the host loses power after the other founder has signed."""
    host = HOSTS[computers]
    crash = f'kind = "crash", nodes = [{host}], at = "34s", for = "1s"'
    return founder("withheld-signature", host, seconds=34), crash


def cheating(cheat: FounderCheat) -> str:
    """Return a scenario with a cheating host, in which node 2 leaves just after its shares."""
    return party(3, 62, founder(cheat, HOSTS[3]), lid(2, at_ms=ROLL_MS + 9))


def distracted(node: int, at: str, duration: str = "1h") -> str:
    """Return the keys of a fault with which a player does not look at the screen."""
    return f'kind = "distraction", nodes = [{node}], at = "{at}", for = "{duration}"'


def late_move(computers: int, *more: str, away: float = 3_600) -> str:
    """Return a scenario whose host keeps a signed table, moves there after a roll, and stays.

    All but two computers are `away` for these seconds. `more` has the keys of further faults.
    """
    host, absence = HOSTS[computers], lid(*range(2, computers), seconds=away)
    return party(
        computers, 50, founder("late-move", host), distracted(host, "40100ms"), absence, *more
    )


def late_move_after_return(computers: int) -> str:
    """Return a `late_move` whose roll is at the old table, because the host clicks only once.

    Those who go away make no bet before that, so that the shooter stays and asks for the roll.
    The others click at a fixed time, whenever their nodes notice the stall.
    """
    watchers = (distracted(node, "0s", f"{ROLL_MS}ms") for node in range(2, computers))
    clickers = (distracted(node, "21s", "10900ms") for node in range(2))
    host = distracted(HOSTS[computers], "33s", "6s")
    return late_move(computers, host, *watchers, *clickers, away=16)


def late_move_unseen() -> str:
    """Return a `late_move` in which the signer tells node 2, and is away when the host completes.

    Node 2 restarts in between, and its player does not look at the screen until then.
    """
    restart = 'kind = "crash", nodes = [2], at = "41s", for = "1s"'
    return late_move(3, lid(1, at_ms=40_020), distracted(2, "19s", "23s"), restart, away=16.5)


def failed_move_in_roll(closed_ms: int) -> str:
    """Return a scenario with a failed move, in which node 2 is not heard from `closed_ms` on."""
    unheard = f'groups = [[2], [0, 1]], oneway = true, at = "{closed_ms}ms", for = "1h"'
    faults = f'kind = "partition", {unheard}', lid(2, at_ms=21_000), *failed_move(3)
    return party(3, 35, *faults, roll_ms=20_500)


def forged_move() -> str:
    """Return a scenario in which node 1 is offered a table that robs it, then the true one."""
    new_links = 'kind = "reset", nodes = [1], at = "45s"'  # A link's table is read only once.
    return party(2, 46, founder("forged-move", 0, seconds=44), lid(1, seconds=17), new_links)


@dataclass(frozen=True)
class LidRun:
    """What has happened in a run. `fate` says what became of the game, and of a closed roll."""

    events: Sequence[TraceEvent]
    faults: Sequence[FaultRecord]
    fate: str

    def times_of(self, kind: str, text: str = "", from_ms: int = ROLL_MS) -> list[int]:
        """Return the milliseconds of the events of this kind that contain `text`."""
        return [e.ms for e in self.events if e.kind == kind and text in e.text and e.ms >= from_ms]


def play(text: str, until_ms: int | None = None) -> LidRun:
    """Run a scenario from `party`.

    Raises:
        InvariantViolationError: A check has failed. The message includes the scenario.
    """
    text = f'name = "lids"\nseed = 0{text}'
    scenario = resolve(parse_scenario(text), 0)

    def count_held_rolls(_now_ms: int) -> None:
        for member in (computer.member for computer in run.computers):
            if member is not None and member.next_game.is_suggested:
                run.trace.count("held", member.next_game.is_roll_held)

    async def simulate() -> TableResult:
        await run.run(until_ms, count_held_rolls)
        return run.result()

    with tempfile.TemporaryDirectory(prefix="netsim-") as root, deterministic_environment(0):
        run = NodeTierRun(scenario, 0, 0, Path(root), trace_limit=1)
        result = trio.run(simulate, clock=MockClock(autojump_threshold=0))
    if result.violation is not None:
        raise InvariantViolationError(f"{result.violation.describe()}\n{text}")
    fates = (fate for counter, fate in _FATES.items() if result.counters.get(counter))
    return LidRun(result.traces, result.faults, next(fates, "not moved"))


@dataclass(frozen=True)
class Series:
    """The runs that aim one fault at each message of a period.

    Attributes:
        computers: The size of the table.
        seconds: When all faults end.
        fault: The keys of the fault, without its time.
        others: The faults that all runs have.
        button: The period lasts from the first click on this button to the next final block.
            Without one, it is that of the roll.
    """

    computers: int
    seconds: int
    fault: str
    others: tuple[str, ...] = ()
    button: str = ""

    def scenario(self, nth: int, from_ms: int = ROLL_MS) -> str:
        """Return the scenario whose fault starts at the `nth` message from `from_ms`."""
        aimed = at_message(self.fault, nth, from_ms)
        return party(self.computers, self.seconds, *self.others, aimed)

    def period(self) -> tuple[int, int]:
        """Return the first and last millisecond of the period, from a run without the fault."""
        if not self.button:
            return ROLL_MS, play(self.scenario(NEVER), ROLL_MS + 2_000).times_of("roll")[0]
        run = play(self.scenario(NEVER), 2 * ROLL_MS)
        clicked_ms = run.times_of("press", self.button)[0]
        return clicked_ms, run.times_of("final", from_ms=clicked_ms)[0]

    def count_fates(self, numbers: range) -> Counter[str]:
        """Aim the fault at each of these messages that is in the period, and count the fates.

        Raises:
            InvariantViolationError: A run has failed.
        """
        first_ms, last_ms = self.period()
        fates = Counter[str]()
        for nth in numbers:
            run = play(self.scenario(nth, first_ms))
            started_ms = run.times_of("fault", from_ms=first_ms)
            if not started_ms or started_ms[-1] > last_ms:  # The run may have fewer messages.
                break
            fates[run.fate] += 1
        return fates


def _series() -> Iterator[tuple[str, Series]]:
    # After a second lid, the others have time to move again.
    kinds = ("lid", LID, LID, 68), ("power", POWER_CUT, RESTART, 39)
    for name, in_roll, in_move, seconds in kinds:
        for size in 2, 3, 4:
            yield f"roll-{name}-{size}", Series(size, 38, in_roll)
        watcher = distracted(3, "0s", f"{ROLL_MS}ms")  # The shooter must not be the one who leaves.
        yield f"roll-{name}-3-of-4", Series(4, 38, in_roll, (watcher, lid(3)))
        for size in 3, 4:  # One of two computers moves without a message.
            absence = lid(*range(2, size))
            yield f"move-{name}-{size}", Series(size, seconds, in_move, (absence,), "Continue")
        for size in 2, 3, 4:
            absence = lid(*range((size + 1) // 2, size), seconds=17)
            yield f"return-{name}-{size}", Series(size, seconds, in_move, (absence,), "Rejoin")
        cheat = founder("late-move", HOSTS[3])
        yield f"late-{name}-3", Series(3, 68, in_move, (lid(2), cheat), "Continue")
    for size in 3, 4:
        absence = lid(*range(2, size), seconds=14)
        yield f"return-in-move-{size}", Series(size, 39, DELAY, (absence,), "Continue")


SERIES = dict(_series())
