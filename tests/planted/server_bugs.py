"""Planted bugs that show only at unattended servers, or once a computer is permanently lost."""

from typing import Any

from msgspec.structs import replace

from netsim.runner.patcher import Patcher
from node.group.presence import ClusterStatus
from node.group.presence_sender import PresenceSender
from node.replica.table_timers import TableTimers
from tests.planted.declaration import bug


@bug("no-stand-in", rule="timer", scenario="dropout", seeds=3)
def _no_stand_in(patcher: Patcher) -> None:
    """Only the first validator in line fires a game timer."""
    due_operation = TableTimers.due_operation

    def first_only(self: TableTimers, execution: Any, slot: int | None, *rest: Any) -> Any:
        operation, final = due_operation(self, execution, slot, *rest), execution.final
        validators = final.membership.validator_slots
        return operation if slot == validators[final.height % len(validators)] else None

    patcher.patch(TableTimers, "due_operation", first_only)


@bug("others-players-ignored", rule="server", scenario="cluster", seeds=2)
def _others_players_ignored(patcher: Patcher) -> None:
    """A node ends a game as abandoned if its players are all at other nodes."""
    status = PresenceSender._cluster_status

    def deny_players(*args: Any) -> tuple[ClusterStatus, ...]:
        return tuple(replace(each, has_player=0) for each in status(*args))

    patcher.patch(PresenceSender, "_cluster_status", deny_players)
