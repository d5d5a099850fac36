"""What the machine asks its driver to do.

The driver performs a step's effects in order, and before it sends a presence or lets the node vote.
If an effect fails, the driver must not use the machine again.
"""

import enum
from collections.abc import Sequence
from typing import TypeAlias

import msgspec

from node.group.next_table.lobby import Screen
from node.group.next_table.offers import Offer
from node.group.next_table.signatures import Signatures
from node.group.next_table.states import State
from node.network.address_book import AddressEntry
from node.storage.table_file import Table
from node.texts import Wording


class LogTransition(msgspec.Struct, frozen=True):
    """Log a change of state."""

    old: State
    new: State
    reason: enum.StrEnum


class StoreSignatures(msgspec.Struct, frozen=True):
    """Durably store the node's signatures, which the next `TableFacts` must have."""

    signatures: Signatures


class StoreFoundedTable(msgspec.Struct, frozen=True):
    """Store a table that this node has founded, and make it the current one (PROTOCOL 15.4).

    Attributes:
        table: The table.
        screen: That of the click. Its phones and latecomers join the roster with the founders.
    """

    table: Table
    screen: Screen


class StoreJoinedTable(msgspec.Struct, frozen=True):
    """Store a table that has admitted this node, and make it the current one (PROTOCOL 15.5).

    `offer` is None if the node has followed an invite. `screen` is that of a latecomer's click,
    which approves the same devices as that of a founder.
    """

    table: Table
    members: Sequence[AddressEntry]
    offer: Offer | None = None
    screen: Screen | None = None


class ReopenTable(msgspec.Struct, frozen=True):
    """Make a stored table the current one."""

    table: Table


class CountResult(msgspec.Struct, frozen=True):
    """Confirm the result with this id, which came with an offer that the player has accepted."""

    result: bytes


class ReportEndlessStep(msgspec.Struct, frozen=True):
    """Report a bug: the step has reached `CHANGES_MAX`. `reason` is that of its last change."""

    state: State
    reason: enum.StrEnum | None


class ReportFailedJoin(msgspec.Struct, frozen=True):
    """Report why this node could not join another table."""

    problem: Wording


Effect: TypeAlias = (
    LogTransition | StoreSignatures | StoreFoundedTable | StoreJoinedTable | ReopenTable
    | CountResult | ReportEndlessStep | ReportFailedJoin
)  # fmt: skip
