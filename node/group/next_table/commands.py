"""What the player, the autopilot and the node's own tasks can tell the machine.

The sender has checked a command. If the state has changed since then, so that the command no longer
applies, the machine ignores it.
"""

import enum
from collections.abc import Sequence
from typing import TypeAlias

import msgspec

from node.group.next_table.lobby import Screen
from node.group.next_table.offers import Offer
from node.group.next_table.states import Reason
from node.group.presence import Terms
from node.network.address_book import AddressEntry
from node.storage.table_file import Table
from node.texts import Wording


class Agree(msgspec.Struct, frozen=True):
    """Agree to found the table that `screen` shows, with `terms` whose rules are sound.

    `Lobby.click_on` explains the fields. `reason` is for the log.
    """

    screen: Screen
    terms: Terms
    without: Sequence[bytes] = ()
    is_proposal: bool = False
    reason: enum.StrEnum = Reason.AGREED


class Cancel(msgspec.Struct, frozen=True):
    """Withdraw the agreement to a table. Without one, decline the offers and stop joining."""

    reason: enum.StrEnum = Reason.CANCELED


class AcceptOffer(msgspec.Struct, frozen=True):
    """Follow the group to another table, or to its lobby."""

    offer: Offer
    reason: enum.StrEnum = Reason.ACCEPTED


class Reconsider(msgspec.Struct, frozen=True):
    """Offer the tables again that `Cancel` has declined."""


class TakeSeat(msgspec.Struct, frozen=True):
    """The computer `inviter` has admitted this node. Its table and list of members are valid."""

    inviter: bytes
    table: Table
    members: Sequence[AddressEntry]


class AbandonJoin(msgspec.Struct, frozen=True):
    """The computer `inviter` has refused this node, or its table has failed a check."""

    inviter: bytes
    problem: Wording


class Resume(msgspec.Struct, frozen=True):
    """An invite leads to a game of which this node has stored `table`."""

    table: Table


Command: TypeAlias = Agree | Cancel | AcceptOffer | Reconsider | TakeSeat | AbandonJoin | Resume
