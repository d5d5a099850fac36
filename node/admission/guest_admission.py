"""Admission of guests, on the node whose guest server they use (PROTOCOL 13.3).

A guest's page repeats its join request until the guest is a member. Each repetition is decided
again from the replicated state, so nothing here has to survive a restart, and a request that the
table has dropped is submitted again.

A guest who presents the guest invite from the QR code is *invited*, and the node approves that
request by itself. Any other request is only listed for the node's owner. It holds no seat and no
name, and it never reaches the chain unless the owner approves it.

A guest who returns from an earlier game of the group counts as invited, and needs no free seat. A
request to restore a seat never counts as invited, because it takes another key's chips.
"""

from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass

import trio
from msgspec.structs import replace

from consensus.crypto.signing import key_id, verify
from node.admission.desk import AdmissionServer
from node.errors import ErrorCode, OperatorError
from node.game.params import GameParams, JoinRule
from node.game.receipts import Receipt, ReceiptCode, describe
from node.replica.effects import SubmissionResult
from node.replica.execution import approvals_needed
from node.replica.membership import (
    REQUESTS_PER_VALIDATOR,
    Admit,
    Member,
    Membership,
    majority,
    verify_join_request,
)
from node.replica.names import name_key
from node.replica.replica import Replica
from node.storage.table_file import Table
from node.views.table import JoinRequestView

GUEST_SEATS_MAX = 64
"""A guest who has gone home keeps their seat, so this is well above the size of one party."""
UNINVITED_MAX = 8
"""Maximum number of waiting requests without the guest invite: as many as the owner can review."""
REQUEST_SECONDS = 30
"""Time after its last repetition at which a request is dropped. A page repeats it every second, so
this leaves room for a short loss of the Wi-Fi.
"""


@dataclass(slots=True)
class _GuestRequest:
    """The join request of a guest who is still waiting. It cannot expire while `is_in_flight`."""

    envelope: bytes
    guest: Member
    address: str
    expires_at: float = 0
    is_invited: bool = False
    is_in_flight: bool = False


def check_guest_seats(seats: int) -> None:
    """Raise `OperatorError` unless a node can offer this number of guest seats."""
    if not 1 <= seats <= GUEST_SEATS_MAX:
        raise OperatorError(
            f"can't offer {seats} guest seats: choose a number from 1 to {GUEST_SEATS_MAX}",
            ErrorCode.INVALID,
        )


class GuestAdmission:
    """Holds the join requests of this node's guests, and approves those of invited guests."""

    def __init__(
        self,
        table: Table,
        replica: Callable[[], Replica],
        newcomers: AdmissionServer,
        submit: Callable[[Sequence[Admit]], Awaitable[list[SubmissionResult]]],
        on_requests_changed: Callable[[], None],
    ) -> None:
        """Create the guest admission of one node.

        Args:
            table: The running table.
            replica: Returns the node's current replica, which is only read.
            newcomers: Holds the join requests of players with their own node.
            submit: Submits operations of the local player, and returns their results.
            on_requests_changed: Called when a request arrives that the owner must decide, and when
                the number of seats changes.
        """
        self._table = table
        self._replica = replica
        self._newcomers = newcomers
        self._submit = submit
        self._on_requests_changed = on_requests_changed
        self._requests: dict[bytes, _GuestRequest] = {}
        self.seats = 0
        """New guests are refused while the table has this many guests who were not removed."""

    def set_seats(self, seats: int) -> None:
        """Change `seats`. Guests who are at the table stay, even if there are more of them.

        Raises:
            OperatorError: `seats` is not from 1 to `GUEST_SEATS_MAX`.
        """
        check_guest_seats(seats)
        self.seats = seats
        self._on_requests_changed()

    async def receive(
        self, envelope: bytes, *, address: str, is_invited: bool, restores: bool
    ) -> tuple[int, str]:
        """Handle a guest's join request, or a repetition of it.

        Args:
            envelope: The signed join request.
            address: The IP address from which the request came.
            is_invited: Whether the guest presented this node's guest invite.
            restores: Whether the guest asks for the seat of the guest who has the same name.

        Returns:
            The height of the block with the approval that this call submitted, or 0, and the reason
            for a refusal. An empty reason means that the guest is a member or should ask again.

        Raises:
            OperatorError: The request is not a guest's, or the node stopped before the result.
        """
        guest = verify_join_request(envelope, self._table.chain_id, verify)
        if guest is None or not guest.guest:
            raise OperatorError(
                "this is not a valid guest join request for this table", ErrorCode.INVALID
            )
        if self._is_member(guest):
            return 0, ""
        if restores:
            if (slot := self._slot_named(guest.nickname)) is None:
                return 0, f"nobody at the table is named {guest.nickname}: join as a new player"
            guest = replace(guest, replaces=(slot,))
        self._drop_finished()
        request = self._requests.get(guest.identity) or _GuestRequest(envelope, guest, address)
        if request.guest != guest:
            return 0, ""  # A new name must wait, or it could change just before the owner approves.
        if not restores:
            request.is_invited |= (
                is_invited or self._is_approved(guest) or self._is_returning(guest)
            )
        if guest.identity not in self._requests:
            self._newcomers.declines.reopen(guest.identity)
        if (
            refusal := self._declined(guest)
            or self._refusal(request)
            or self._make_room_for(request)
        ):
            self._requests.pop(guest.identity, None)
            return 0, refusal
        is_new = guest.identity not in self._requests
        request.expires_at = trio.current_time() + REQUEST_SECONDS
        self._requests[guest.identity] = request
        if not request.is_invited:
            if is_new:
                self._on_requests_changed()
            return 0, ""
        if request.is_in_flight or self._is_approved(guest) or self._would_displace_a_request():
            return 0, ""
        return await self._approve(request)

    async def _approve(self, request: _GuestRequest) -> tuple[int, str]:
        request.is_in_flight = True
        try:
            (result,) = await self._submit(
                (Admit(request.envelope, self._stack(request.guest), ()),)
            )
        finally:
            request.is_in_flight = False
        # The next repetition detects any other lasting refusal. The rest are temporary.
        if result.receipt.code == ReceiptCode.TABLE_FULL:
            return result.height, describe(result.receipt)
        return result.height, ""

    def pending_requests(self, viewer: bytes = b"") -> tuple[JoinRequestView, ...]:
        """Return requests that are not on the chain yet.

        The guest with the identity key `viewer` gets their own request. By default, the result is
        the requests that the owner must decide.
        """
        self._drop_finished()
        return tuple(
            JoinRequestView(
                name=request.guest.nickname,
                approvals=0,
                needed=self._approvals_needed(request.guest),
                approved=request.is_invited,
                join=request.envelope,
                stack=self._stack(request.guest),
                uninvited=not request.is_invited,
                replaces=request.guest.replaces,
                guest=True,
            )
            for identity, request in self._requests.items()
            if (identity == viewer if viewer else not request.is_invited)
            and self._membership.find_applicant(identity) is None
            and not self._declined(request.guest)
        )

    def _declined(self, guest: Member) -> str:
        needed = self._approvals_needed(guest)
        return self._newcomers.declines.refusal(guest.identity, self._membership, needed)

    @property
    def _membership(self) -> Membership:
        return self._replica().final.membership

    @property
    def _params(self) -> GameParams:
        return self._replica().setup.params

    def _is_returning(self, guest: Member) -> bool:
        return self._newcomers.returning_stack(guest) is not None

    def _stack(self, guest: Member) -> int:
        """Return the opening stack with which this node approves a guest."""
        stack = self._newcomers.returning_stack(guest)
        return self._params.buy_in if stack is None else stack

    def _approvals_needed(self, guest: Member) -> int:
        count = len(self._membership.validator_slots)
        if guest.replaces:
            return majority(count)
        return approvals_needed(self._params, count, self._stack(guest))

    def _slot_named(self, name: str) -> int | None:
        """Return the slot of the member who has this name and was not removed, or None."""
        key = name_key(name)
        for slot, member in enumerate(self._membership.members):
            if not member.removed and name_key(member.nickname) == key:
                return slot
        return None

    def _is_member(self, guest: Member) -> bool:
        return self._membership.slot_of(key_id(guest.identity)) is not None

    def _is_approved(self, guest: Member) -> bool:
        """Return True if the chain holds the guest's request with this node's approval."""
        return any(
            replace(request.member, opening_stack=0) == guest
            and self._replica().player in request.approvers
            for request in self._membership.join_requests
        )

    def _drop_finished(self) -> None:
        """Drop the requests of guests who are members or have stopped asking."""
        self._requests = {
            identity: request
            for identity, request in self._requests.items()
            if (request.is_in_flight or trio.current_time() < request.expires_at)
            and not self._is_member(request.guest)
        }

    def _refusal(self, request: _GuestRequest) -> str:
        """Return why a request cannot wait for approval, or "" if it can."""
        membership, me = self._membership, self._replica().player
        if self._params.join_rule == JoinRule.CLOSED:
            return describe(Receipt(ReceiptCode.CLOSED_TABLE))
        if me is None or not membership.may_approve(me):
            return describe(Receipt(ReceiptCode.NOT_A_VALIDATOR))
        guest = request.guest
        # A locked table still restores seats.
        if (receipt := membership.admission_refusal()) and (
            membership.has_ended or not guest.replaces
        ):
            return describe(receipt)
        if receipt := membership.validate_applicant(guest):
            return describe(receipt)
        others = [other for other in self._requests.values() if other is not request]
        invited = [other for other in others if other.is_invited]
        needs_seat = not (guest.replaces or self._is_returning(guest))
        if needs_seat and membership.guest_count + len(invited) >= self.seats:
            return f"the table is full: ask {membership.members[me].nickname} to add a seat"
        rivals = invited if request.is_invited else others
        name = guest.nickname
        if any(name_key(other.guest.nickname) == name_key(name) for other in rivals):
            if guest.replaces:
                return f"someone else is asking for {name}'s seat: tell the table that it isn't you"
            return f"another player named {name} is already waiting to join: choose another name"
        return ""

    def _make_room_for(self, request: _GuestRequest) -> str:
        """Ensure that `request` has a waiting place and return "", or return the refusal.

        If all places are taken, the address with the most gives up its newest, unless it would then
        have fewer than the address of `request`. An address's only request is thus never dropped,
        which would let a stranger take over its name just before the owner approves it.
        """
        waiting = [
            other
            for other in self._requests.values()
            if not other.is_invited and other is not request
        ]
        if request.is_invited or len(waiting) < UNINVITED_MAX:
            return ""
        places = Counter(other.address for other in waiting)
        newest = max(reversed(waiting), key=lambda other: places[other.address])
        if places[newest.address] <= places[request.address] + 1:
            advice = "try again later" if request.guest.replaces else "scan the QR code instead"
            return f"{UNINVITED_MAX} others are already waiting to join: {advice}"
        del self._requests[newest.guest.identity]
        return ""

    def _would_displace_a_request(self) -> bool:
        """Return True if another approval would push a waiting applicant off the chain."""
        me = self._replica().player
        own = [
            request.member.identity
            for request in self._membership.join_requests
            if request.approvers[0] == me
        ]
        own += [
            identity
            for identity, request in self._requests.items()
            if request.is_in_flight and identity not in own
        ]
        displaced = own[: max(len(own) + 1 - REQUESTS_PER_VALIDATOR, 0)]
        return any(key in self._requests or self._newcomers.is_waiting(key) for key in displaced)
