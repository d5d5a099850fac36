"""Convert the recordings of a real play session into a scenario.

The scenario repeats each player operation at its original time, with the session's restarts, pauses
and slow nodes as faults that a tester can then edit. The simulated dice differ from the recorded
ones, so some operations may no longer be valid; the table rejects those.
"""

from collections.abc import Iterator, Sequence

from consensus.crypto.signing import parse_envelope
from consensus.encoding import decode_as
from consensus.protocol.effects import Committed
from netsim.scenario.schema import Scenario, ScenarioError, parse_scenario
from node.analysis.run_summaries import node_report, slow_validators
from node.analysis.sources import Recording, Step, replay_entries
from node.game.operations import (
    CreateSession,
    Leave,
    PassDice,
    Ready,
    Reduce,
    Roll,
    Sit,
    TakeDown,
    bets_of,
)
from node.recording.ring_buffer import read_entries
from node.recording.run_summary import NodeReport
from node.replica.effects import BlockExecuted
from node.replica.mempool import ActionBody, AnyOperation

OPERATIONS_MAX = 20_000
"""Limit on scripted operations per scenario. An eight-player session produces fewer."""
_COMMANDS = {
    CreateSession: "open", Sit: "sit", Leave: "leave", Ready: "ready", Roll: "roll",
    PassDice: "pass-dice",
}  # fmt: skip
"""Scenario `command` for each operation type that takes no arguments."""


def scenario_from_recordings(name: str, sources: Sequence[Recording]) -> Scenario:
    """Build a scenario from the recordings of one or more nodes of a table.

    Raises:
        ScenarioError: The recordings contain no player operations.
    """
    all_reports = [node_report(source) for source in sources]
    reports = [report for report in all_reports if report.runs]
    begin_ms = min((report.runs[0].since_ms for report in reports), default=0)
    end_ms = max((report.runs[-1].until_ms for report in reports), default=0)
    # Use the recording that contains the most operations.
    operations = max((list(_format_operations(s, begin_ms, end_ms)) for s in sources), key=len)
    if not reports or not operations:
        raise ScenarioError(f"{sources[0].data_dir} contains no player operations to convert")
    count = max(len(report.names) for report in reports)
    faults = [fault for report in reports for fault in _format_faults(report, begin_ms)]
    for slot, (_, median_ms) in slow_validators(reports).items():
        delay = f'delay = "{median_ms // 2}ms"\n'
        faults.append(_format_fault("latency-spike", 0, end_ms - begin_ms, slot) + delay)
    header = (
        f'name = "{name}"\ndescription = "Converted from a recording."\n'
        f'duration = "{end_ms - begin_ms}ms"\n'
        f'[nodes]\ncount = {count}\n[workload]\nkind = "idle"\n'
    )
    return parse_scenario(header + "".join((*operations[:OPERATIONS_MAX], *faults)), name)


def _format_operations(source: Recording, begin_ms: int, end_ms: int) -> Iterator[str]:
    """Yield a TOML `[[operation]]` entry for each finalized player operation.

    Each entry's time is its block's timestamp minus `begin_ms`, the start of the recorded period. A
    wrong clock can put the first block's timestamp outside that period. Times are then counted from
    that timestamp instead.
    """
    origin_ms: int | None = None
    block: Committed | None = None
    for replay_item in replay_entries(read_entries(source.files)):
        for effect in replay_item.effects if isinstance(replay_item, Step) else ():
            if isinstance(effect, Committed):
                block = effect
            elif isinstance(effect, BlockExecuted) and block is not None:
                time_ms = block.header.time_ms
                if origin_ms is None:
                    origin_ms = begin_ms if begin_ms <= time_ms <= end_ms else time_ms
                at_ms = min(time_ms - origin_ms, end_ms - begin_ms)
                for envelope, (player, _, _) in zip(
                    block.body.actions, effect.result.actions, strict=True
                ):
                    body = decode_as(parse_envelope(envelope).payload, ActionBody)
                    for operation in body.operations:
                        for keys in _format_command(operation):
                            yield f'[[operation]]\nat = "{at_ms}ms"\nnode = {player}\n{keys}'


def _format_command(operation: AnyOperation) -> Iterator[str]:
    """Yield the TOML keys of each `[[operation]]` entry that repeats a recorded operation.

    An operation that places several bets yields one entry per bet. An operation for which scenarios
    have no `command` yields nothing.
    """
    for bet in bets_of(operation):
        yield f'command = "bet"\nkind = {bet.kind}\nnumber = {bet.number}\nchips = {bet.amount}\n'
    match operation:
        case Reduce(kind=kind, number=number, amount=amount):
            yield f'command = "reduce"\nkind = {kind}\nnumber = {number}\nchips = {amount}\n'
        case TakeDown(kind=kind, number=number):
            yield f'command = "take-down"\nkind = {kind}\nnumber = {number}\n'
        case _ if type(operation) in _COMMANDS:
            yield f'command = "{_COMMANDS[type(operation)]}"\n'
        case _:
            pass


def _format_faults(report: NodeReport, begin_ms: int) -> Iterator[str]:
    """Yield a TOML `[[fault]]` entry for each restart and pause of one node."""
    slot = report.me
    if slot is None:
        return
    for run, next_run in zip(report.runs, report.runs[1:], strict=False):
        yield _format_fault(
            "crash", run.until_ms - begin_ms, next_run.since_ms - run.until_ms, slot
        )
    for since_ms, jump_ms in report.clock_jumps:
        yield _format_fault("pause", since_ms - begin_ms, jump_ms, slot)


def _format_fault(kind: str, at_ms: int, duration_ms: int, node: int) -> str:
    return (
        f'[[fault]]\nkind = "{kind}"\nat = "{at_ms}ms"\nfor = "{max(duration_ms, 1)}ms"\n'
        f"nodes = [{node}]\n"
    )
