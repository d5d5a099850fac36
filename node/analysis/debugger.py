"""Replay debugger: inspect a node's state after any input of its recording.

Stepping backward replays the run from its start, which may take a few seconds.
"""

import operator
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

import msgspec

from node.analysis.sources import Recording, Step
from node.analysis.timeline import TimelineBuilder, format_event
from node.errors import OperatorError
from node.recording.entries import Input, RunStart
from node.recording.playback import Playback
from node.replica.effects import ReplicaEffect
from node.replica.replica import Replica
from node.time_format import format_time
from node.views.diagnosis import explain

_COMPARE: Mapping[str, Callable[[int, int], bool]] = {
    "==": operator.eq, "!=": operator.ne, ">=": operator.ge, "<=": operator.le,
    ">": operator.gt, "<": operator.lt,
}  # fmt: skip
BREAKPOINT_VARIABLES: Mapping[str, Callable[[Replica], int]] = {
    "view": lambda replica: replica.engine.view,
    "block": lambda replica: replica.final.height,
    "epoch": lambda replica: replica.final.membership.epoch,
    "pending_rolls": lambda replica: len(replica.final.closed),
    "pending_operations": lambda replica: len(replica.pending),
    "active": lambda replica: int(replica.engine.is_active),
}
"""Variables that a breakpoint condition can use.

`pending_rolls` counts rolls for which betting has closed but which are not settled.
`pending_operations` counts the local player's operations that are not yet final.
"""
_COMPARISON = re.compile(
    rf"\s*({'|'.join(BREAKPOINT_VARIABLES)})\s*({'|'.join(_COMPARE)})\s*(\d+)\s*"
)


@dataclass(frozen=True, slots=True)
class Breakpoint:
    """A stop condition: a list of comparisons that must all be true."""

    comparisons: tuple[tuple[str, str, int], ...]

    @classmethod
    def parse(cls, text: str) -> "Breakpoint":
        """Parse a condition such as `view > 40 and epoch == 1`; raise `ValueError` if invalid."""
        matches = [_COMPARISON.fullmatch(part) for part in re.split(r"\band\b", text)]
        comparisons = tuple(
            (match[1], match[2], int(match[3])) for match in matches if match is not None
        )
        if len(comparisons) != len(matches):
            raise ValueError(
                f"{text!r} is not a valid condition: compare {', '.join(BREAKPOINT_VARIABLES)} "
                "with numbers, as in 'view > 40 and epoch == 1'"
            )
        return cls(comparisons)

    def matches(self, replica: Replica) -> bool:
        """Return True if all comparisons are true for `replica`."""
        return all(
            _COMPARE[symbol](BREAKPOINT_VARIABLES[name](replica), value)
            for name, symbol, value in self.comparisons
        )


class ReplayDebugger:
    """Steps through the inputs of a recording, and holds the replica as of the current input.

    The replica has already processed the current input.
    """

    def __init__(self, source: Recording) -> None:
        """Load a recording and replay its first input; raise `OperatorError` if it has none."""
        self._runs: list[RunStart] = []
        self._inputs: list[tuple[int, Input]] = []  # (index of the run, input)
        self._times_ms: list[int] = []  # The time of each input on the common timeline.
        for run in source.runs():
            correct = run.clock.input_corrector()
            for entry in run.read():
                if isinstance(entry, RunStart):
                    self._runs.append(entry)
                elif isinstance(entry, Input) and self._runs:
                    self._inputs.append((len(self._runs) - 1, entry))
                    self._times_ms.append(correct(entry).wall_ms)
        if not self._inputs:
            raise OperatorError(f"{source.data_dir} has no run that can be replayed")
        self.effects: Sequence[ReplicaEffect] = ()
        """The effects of the current input."""
        self.index = -1
        """Zero-based index of the current input."""
        self._playback: Playback
        self.seek(0)

    def __len__(self) -> int:
        return len(self._inputs)

    @property
    def replica(self) -> Replica:
        """The live replica. Modifying it affects only this replay."""
        return self._playback.replica

    @property
    def current_input(self) -> Input:
        """The input that the replica processed last."""
        return self._inputs[self.index][1]

    def seek(self, target: int) -> None:
        """Move to the input with index `target`, clamped to the recording."""
        target = min(max(target, 0), len(self._inputs) - 1)
        run = self._inputs[target][0]
        if target < self.index or self.index < 0 or self._inputs[self.index][0] != run:
            self._playback = Playback(self._runs[run])
            self.index = (
                next(index for index, (run_index, _) in enumerate(self._inputs) if run_index == run)
                - 1
            )
        while self.index < target:
            self.index += 1
            self.effects = self._playback.play(self._inputs[self.index][1])

    def run_until(self, condition: Breakpoint) -> bool:
        """Advance until `condition` is true after an input; return False if it never is."""
        while self.index + 1 < len(self._inputs):
            self.seek(self.index + 1)
            if condition.matches(self.replica):
                return True
        return False

    def seek_time(self, ms: int) -> None:
        """Move to the last input at or before the time `ms` on the common timeline."""
        earlier = [index for index, input_ms in enumerate(self._times_ms) if input_ms <= ms]
        self.seek(earlier[-1] if earlier else 0)

    def text(self) -> str:
        """Format the node's current state and the events of the current input."""
        replica = self.replica
        entry = msgspec.structs.replace(self.current_input, wall_ms=self._times_ms[self.index])
        values = ", ".join(
            f"{name} {value(replica)}" for name, value in BREAKPOINT_VARIABLES.items()
        )
        diagnosis = explain(replica.status())
        builder = TimelineBuilder()
        step = Step(self._playback, entry, self.effects, ())
        event_lines = [format_event(event, builder.names) for event in builder.events(step)]
        return "\n".join(
            (
                f"input {self.index + 1:,} of {len(self):,}, "
                f"{format_time(entry.wall_ms)}: {values}",
                diagnosis.player,
                diagnosis.developer,
                *(f"  {line}" for line in event_lines),
            )
        )
