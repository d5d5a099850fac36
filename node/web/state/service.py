"""Whether a phone can play through this node, or should look for another (docs/api.md)."""

from typing import Literal, TypeAlias

import msgspec

from node.lifecycle.open_table import OpenTable

ServiceStatus: TypeAlias = Literal["playing", "waiting", "cut_off", "ended"]


class Service(msgspec.Struct, frozen=True):
    """What a phone asks a server before it switches to it.

    Attributes:
        status: `waiting` if the node lacks a quorum but reaches at least half of the validators,
            and `cut_off` if it cannot play for any other reason than the game's end.
        chain: The table id in hexadecimal.
        group: The group id in hexadecimal.
        linked: The names of this node's player and of those to whose computers it has a link.
    """

    status: ServiceStatus
    chain: str
    group: str
    linked: tuple[str, ...]


def service_status(table: OpenTable) -> ServiceStatus:
    """Return `Service.status`."""
    membership = table.runtime.replica.final.membership
    if membership.has_ended:
        return "cut_off" if membership.lacks_validators else "ended"
    quorum = table.member.quorum  # The view has the same one.
    if table.member.is_live and not quorum.shortfall:
        return "playing"
    is_minority = 2 * len(quorum.absent) > len(membership.validator_slots)
    is_left_behind = is_minority or table.runtime.halted or table.member.offer
    return "waiting" if quorum.shortfall and not is_left_behind else "cut_off"


def service_of(table: OpenTable) -> Service:
    """Return the node's service. The cost does not grow with the number of phones."""
    runtime, membership = table.runtime, table.runtime.replica.final.membership
    linked = filter(runtime.mesh.is_up, membership.computer_slots)
    names = tuple(membership.members[slot].nickname for slot in linked)
    chain, group = runtime.table.chain_id.hex(), runtime.table.descriptor.group.hex()
    return Service(service_status(table), chain, group, names)


def founding_keys(table: OpenTable) -> tuple[tuple[str, str], ...]:
    """Return `PageState.founding_keys`."""
    membership = table.runtime.replica.final.membership
    computers = (membership.members[slot] for slot in membership.computer_slots)
    founders = {member.as_founder() for member in computers if not member.removed}
    founders.update(table.runtime.table.descriptor.members)
    return tuple(sorted((each.nickname, each.consensus_key.hex()) for each in founders))
