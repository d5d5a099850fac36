"""A node as it was at any moment of its evening, forwards and backwards.

Backwards is forwards again from the beginning of the run, which takes a moment.
"""

import operator
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from node.analysis.sources import Recording, Step
from node.analysis.time_format import clock
from node.analysis.timeline import TimelineBuilder, line_of
from node.errors import OperatorError
from node.recording.entries import Input, RunBegins
from node.recording.playback import Playback
from node.recording.ring_buffer import read_entries
from node.replica.effects import ReplicaEffect
from node.replica.replica import Replica
from node.views.diagnosis import explain

_COMPARE: Mapping[str, Callable[[int, int], bool]] = {
    "==": operator.eq, "!=": operator.ne, ">=": operator.ge, "<=": operator.le,
    ">": operator.gt, "<": operator.lt,
}  # fmt: skip
FIELDS: Mapping[str, Callable[[Replica], int]] = {
    "view": lambda one: one.engine.view,
    "block": lambda one: one.final.height,
    "epoch": lambda one: one.final.membership.epoch,
    "waiting": lambda one: len(one.final.closed),
    "pending": lambda one: len(one.pending),
    "awake": lambda one: int(one.engine.awake),
}
"""What a break may ask for: `waiting` are rolls that were called and not paid, `pending` own operations."""
_TERM = re.compile(rf"\s*({'|'.join(FIELDS)})\s*({'|'.join(_COMPARE)})\s*(\d+)\s*")


@dataclass(frozen=True, slots=True)
class Breakpoint:
    """Where to stop: all of some comparisons hold."""

    terms: tuple[tuple[str, str, int], ...]

    @classmethod
    def parse(cls, text: str) -> "Breakpoint":
        """Read `view > 40 and epoch == 1`; raises `ValueError` with the reason."""
        found = [_TERM.fullmatch(part) for part in re.split(r"\band\b", text)]
        terms = tuple((one[1], one[2], int(one[3])) for one in found if one is not None)
        if len(terms) != len(found):
            raise ValueError(
                f"{text!r} is no place to stop: compare {', '.join(FIELDS)} with numbers, as in "
                "'view > 40 and epoch == 1'"
            )
        return cls(terms)

    def holds(self, replica: Replica) -> bool:
        """Say whether to stop here."""
        return all(_COMPARE[how](FIELDS[name](replica), value) for name, how, value in self.terms)


class ReplayDebugger:
    """One recording, and the node in it behind one of its inputs."""

    def __init__(self, source: Recording) -> None:
        """Stand at the first input; raises `OperatorError` if there is none that can be played."""
        self._runs: list[RunBegins] = []
        self._inputs: list[tuple[int, Input]] = []  # each behind the number of its run
        for entry in read_entries(source.files):
            if isinstance(entry, RunBegins):
                self._runs.append(entry)
            elif isinstance(entry, Input) and self._runs:
                self._inputs.append((len(self._runs) - 1, entry))
        if not self._inputs:
            raise OperatorError(f"{source.where} has no run to go through")
        self.effects: Sequence[ReplicaEffect] = ()
        """What the input led to."""
        self.at = -1
        """Which input it is, from 0 on."""
        self._played: Playback
        self.go(0)

    def __len__(self) -> int:
        return len(self._inputs)

    @property
    def replica(self) -> Replica:
        """The node, alive: whoever changes it changes this playback alone."""
        return self._played.replica

    @property
    def given(self) -> Input:
        """The input behind which the node stands."""
        return self._inputs[self.at][1]

    def go(self, to: int) -> None:
        """Go to an input, or as near to it as there is one."""
        to = min(max(to, 0), len(self._inputs) - 1)
        run = self._inputs[to][0]
        if to < self.at or self.at < 0 or self._inputs[self.at][0] != run:
            self._played = Playback(self._runs[run])
            self.at = next(at for at, (of, _) in enumerate(self._inputs) if of == run) - 1
        while self.at < to:
            self.at += 1
            self.effects = self._played.play(self._inputs[self.at][1])

    def find(self, where: Breakpoint) -> bool:
        """Go on to the next input behind which a break holds; say whether there is one."""
        while self.at + 1 < len(self._inputs):
            self.go(self.at + 1)
            if where.holds(self.replica):
                return True
        return False

    def find_time(self, ms: int) -> None:
        """Go to the last input before a time of the day."""
        before = [at for at, (_, given) in enumerate(self._inputs) if given.wall_ms <= ms]
        self.go(before[-1] if before else 0)

    def text(self) -> str:
        """Return the node as it stands, for people."""
        replica, given = self.replica, self.given
        values = ", ".join(f"{name} {value(replica)}" for name, value in FIELDS.items())
        why = explain(replica.situation())
        narrator = TimelineBuilder()
        step = Step(self._played, given, self.effects, ())
        happened = [line_of(one, narrator.names) for one in narrator.moments(step)]
        return "\n".join(
            (
                f"input {self.at + 1:,} of {len(self):,}, {clock(given.wall_ms)}: {values}",
                why.player,
                why.developer,
                *(f"  {line}" for line in happened),
            )
        )
