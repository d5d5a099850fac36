"""The states on the way to the next table, and the reasons for a change of state.

    Playing <-> Stopped -> Agreed -> Syncing -> Signed -> Moved
                   |          |                             ^
                   +----------+--> Joining -----------------+

An offer of a lobby leads from any state before `Joining` to `Following`, which is final like
`Moved`.

Only Continue passes through `Syncing`, and the founder who drafts the table skips `Signed`. Each
state on the way can also fall back to an earlier one.
A node without a table is `Stopped` until its player agrees to one. What must outlast a restart is
not a state, but one of the `Facts`: above all, the signatures that bind the node.
"""

import enum
from typing import TypeAlias

import msgspec

from node.group.next_table.facts import OtherLobby
from node.group.next_table.lobby import Click
from node.group.next_table.offers import Offer
from node.replica.genesis import Descriptor
from node.storage.table_file import Table


class Reason(enum.StrEnum):
    """Why the state has changed. The values are written to the log."""

    NO_TABLE = "the node has no table"
    ENDED = "the game has ended"
    SUSPENDED = "this node does not vote"
    NO_QUORUM = "too few validators are linked and voting"
    STALLED = "the table has made no progress"
    OFFERED = "another table is offered"
    RUNNING = "the table can play"

    AGREED = "the player has agreed"
    CANCELED = "the player has canceled"
    REMOVED = "the player has removed somebody"
    COMPUTER_LEFT = "a computer has left the lobby"
    TERMS_CHANGED = "the terms have changed"
    ROLLED = "the dice have been rolled"
    OVERTAKEN = "the others have continued without this node"
    CANNOT_CONTINUE = "the game cannot be continued"
    SIGNATURE_VOID = "the signed table was not founded, and the signature is void"
    RELEASED = "the signature of a move no longer binds this node"

    ALL_AGREED = "all founders have agreed"
    FOUNDER_MISSING = "a founder has not agreed"
    DRAFTED = "a table has been drafted"
    DRAFT_COVERED = "the draft is what the player agreed to"
    DRAFT_LAPSED = "the signed draft is gone or no longer acceptable"
    ALL_SIGNED = "all founders have signed"

    ACCEPTED = "the player has accepted an offer"
    FOUNDED_BY_OTHERS = "the others have founded the table that the player agreed to"
    OFFER_LAPSED = "the table is no longer offered"
    SWAP = "a computer of that table is coming to this one"
    JOIN_FAILED = "joining has failed"
    ADMITTED = "another table has admitted this node"
    RESUMED = "the node has a table of that game"


class Playing(msgspec.Struct, frozen=True):
    """The table can make progress, so the player cannot agree to another."""


class Stopped(msgspec.Struct, frozen=True):
    """The player may agree to a next table, and has not done so.

    `reason` is why they may. It is None only within a step, until the machine has read the facts.
    """

    reason: Reason | None = None


class Agreed(msgspec.Struct, frozen=True):
    """The player has agreed to a next table, and the node waits for the other founders."""

    click: Click


class Syncing(msgspec.Struct, frozen=True):
    """All founders have agreed to continue the game, and compare their checkpoints of it.

    The node does not vote, but it votes again if a founder withdraws.
    """

    click: Click


class Signed(msgspec.Struct, frozen=True):
    """The node sends `accept`, its signature of the host's draft `descriptor`.

    The host can complete that table at any later time. If it continues a game, the node has stored
    that it has left the old table, and that outlasts this state (`signatures.py`).
    """

    click: Click
    descriptor: Descriptor
    accept: bytes


class Joining(msgspec.Struct, frozen=True):
    """The player has accepted `offer`, and the node asks for a seat there until `deadline_ms`.

    `click` is that of a latecomer, who has agreed to the table before the others founded it.
    """

    offer: Offer
    deadline_ms: int
    click: Click | None = None


class Moved(msgspec.Struct, frozen=True):
    """The node has its next table. `click` is None unless it has just founded that table."""

    table: Table
    click: Click | None = None


class Following(msgspec.Struct, frozen=True):
    """The player has accepted the offer of a lobby. The node closes its table, and goes there."""

    lobby: OtherLobby


State: TypeAlias = Playing | Stopped | Agreed | Syncing | Signed | Joining | Moved | Following
