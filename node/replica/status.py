"""Status of a replica, used to diagnose why a table has stalled."""

from collections.abc import Callable, Mapping, Sequence

import msgspec

from consensus.beacon.participant import RollWaiting
from consensus.evidence import OffenceKind
from consensus.simplex.progress import ConsensusProgress
from node.replica.state import ChainState


class ReplicaStatus(msgspec.Struct, frozen=True, kw_only=True):
    """A point-in-time summary of one node's consensus, state sync and dice progress.

    Attributes:
        halted: The reason why the coordinator halted, or "".
        disabled_reason: The reason why this node has stopped voting, or "".
        floor: The view up to which this node must not vote, or None while it is still determining
            that from its peers.
        lacks_key: True if this node is a validator but does not have its key for this epoch.
        progress: The progress of the consensus coordinator.
        state_sync: While state sync pauses consensus, the target height and the number of leaves
            downloaded.
        rolls: The closed rolls whose secrets this node has not yet reconstructed.
        final: The state after the newest final block.
        accused: The offences for which this node has evidence that is not in a final block, by
            member slot.
        kept_out: The players whose actions do not become final although the views advance.
        has_waited_long: True if an action has waited long for a final block.
        is_timer_stuck: True if a game timer has long expired, but not by the blocks' time.
        is_connected: Returns True if this node has a link to a slot. None if unknown.
        is_elsewhere: Returns True if a slot is linked, but not at this table. None if unknown.
    """

    halted: str
    disabled_reason: str
    floor: int | None
    lacks_key: bool = False
    progress: ConsensusProgress
    state_sync: tuple[int, int] | None = None
    rolls: tuple[RollWaiting, ...]
    final: ChainState
    accused: Mapping[int, OffenceKind]
    kept_out: tuple[int, ...] = ()
    has_waited_long: bool = False
    is_timer_stuck: bool = False
    is_connected: Callable[[int], bool] | None = None
    is_elsewhere: Callable[[int], bool] | None = None

    @property
    def validator_slots(self) -> tuple[int, ...]:
        """The member slot of each validator, in validator index order."""
        return self.final.membership.validator_slots

    @property
    def names(self) -> Sequence[str]:
        """The nickname of each member, in slot order."""
        return [member.nickname for member in self.final.membership.members]
