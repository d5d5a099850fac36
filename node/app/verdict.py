"""The one verdict on a node's health, which `/health`, `bitcraps_healthy` and the log report."""

import os
import shutil
from pathlib import Path

from node.clock import monotonic_ms
from node.errors import describe_error, printable_line
from node.lifecycle.node import AtHome, Joining, Node, Stopped
from node.lifecycle.open_table import OpenTable
from node.runtime.reporting import absent_validators, diagnose_table
from node.runtime.status_log import STALL_MS
from node.texts import as_clause
from node.views.diagnosis import TOO_FEW_VALIDATORS, Cause

FREE_BYTES_MIN = 1 << 20
"""With less free space, the disk counts as full. An idle table would not notice that by itself."""
_CONTINUE = "`bitcraps play -c continue`"


def find_problem(node: Node, *, lacks_guest_server: bool) -> str:
    """Return why the node cannot serve its table or lobby, with the remedy, or "" if it can.

    `lacks_guest_server` says that the node should serve phones, but does not listen for them.
    """
    problem = _disk_problem(node.data_dir.root) or _stage_problem(node) or _cluster_problem(node)
    if not problem and lacks_guest_server:
        remedy = "open a table" if node.group is None else "if this lasts, see the log for why"
        problem = f"the server for phones is not listening: {remedy}"
    return printable_line(problem)


def _disk_problem(root: Path) -> str:
    try:
        if shutil.disk_usage(root).free < FREE_BYTES_MIN:
            return "the disk is full: free some space on it"
        if os.access(root, os.W_OK):
            return ""
    except OSError:
        pass
    return "the data directory cannot be written: check its disk, and restart the node"


def _stage_problem(node: Node) -> str:
    match node.stage.value:
        case Stopped():
            return "the node is stopping: start it again"
        case AtHome(error) if error is not None:
            return f"the table has closed ({describe_error(error)}): open it again in the app"
        case Joining(None, progress) if progress:
            return f"this node has no seat yet ({as_clause(progress)}): check the table's host"
        case _:
            return "" if node.table is None else _table_problem(node.table)


def _cluster_problem(node: Node) -> str:
    lost_ms = None if node.group is None else node.group.quorum_lost_ms
    if lost_ms is None or monotonic_ms() < lost_ms + STALL_MS:
        return ""
    return "this node is not at a table with a quorum of its cluster: start or reconnect the others"


def _table_problem(table: OpenTable) -> str:
    runtime = table.runtime
    membership = runtime.replica.final.membership
    if runtime.replica.is_record_false:
        return as_clause(runtime.halt_text)
    if runtime.halted:
        return f"this node has halted ({runtime.halted}): keep its data directory, and restart it"
    if membership.has_ended:
        lacks_voters = membership.lacks_validators
        return f"{as_clause(TOO_FEW_VALIDATORS)}: run {_CONTINUE}" if lacks_voters else ""
    diagnosis = diagnose_table(runtime)
    if diagnosis.cause is Cause.VOTING_DISABLED:
        return diagnosis.player
    if diagnosis.cause is Cause.NO_SIGNING_FLOOR and len(membership.validator_slots) == 1:
        return f"{diagnosis.player} with {_CONTINUE}"
    waited_ms = 0 if diagnosis.cause is Cause.PLAYERS else table.waited_ms
    if max(waited_ms, 1000 * table.member.stall.stalled_seconds) < STALL_MS:
        return ""
    reason = "voting is suspended" if runtime.is_suspended else diagnosis.player
    shortfall, *_ = absent_validators(runtime)
    if shortfall or runtime.is_suspended:
        return f"the table is stuck ({reason}): reconnect its computers, or run {_CONTINUE}"
    # After an outage, the wait is already long when the quorum is back and starts to vote.
    return f"play is delayed ({reason}): if this lasts, run {_CONTINUE}"
