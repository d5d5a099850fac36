"""Admission of new members to a running table, on the inviting side (PROTOCOL 15).

A member creates a single-use invite that contains the chain ID. The newcomer signs a join request
for that chain, and the validators decide on it according to the table's join rule. The member then
sends what a node needs to start: the table descriptor, the genesis members' signatures, and the
member list with addresses. The newcomer verifies this data against the chain ID in the invite and
follows the chain from its first block, so it does not have to trust the member.
"""

import contextlib
import hmac
import logging
import math
import os
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

import trio

from consensus.crypto.signing import key_id, verify
from consensus.encoding import DecodeError
from node.admission.declines import PAYLOAD_BYTES, Declines
from node.admission.lobby_messages import (
    CONTACTS_PER_FRAME,
    JOIN_TIMEOUT_SECONDS,
    REASON_CHARS_MAX,
    REQUEST_LINGER_SECONDS,
    AwaitingApproval,
    Contacts,
    LobbyFrameType,
    LobbyRefusal,
    TableMessage,
    lobby_frame,
)
from node.errors import OperatorError
from node.game.params import GameParams, JoinRule, decode_params
from node.game.receipts import Receipt, ReceiptCode, describe
from node.network.address_book import AddressBook
from node.network.frames import ServiceFrame
from node.network.invite import EXPIRES_S_MAX, TABLE_INVITE, Invite, format_invite
from node.network.mesh import Mesh
from node.replica.execution import approvals_needed
from node.replica.genesis import NO_INVITE, RULES_VERSION, SECRET_BYTES, Join
from node.replica.membership import Member, Membership, majority, new_member, verify_join_request
from node.replica.names import name_key, validate_name
from node.storage.internet import InternetSettings
from node.storage.table_file import Table, params_of, validate_addresses, verify_join
from node.views.table import JoinRequestView
from node.views.versions import OTHER_RULES_REFUSAL, Version
from transport.base import LinkClosed, parse_address
from transport.link import Link

log = logging.getLogger(__name__)

INVITES_MAX = 16
"""Maximum number of this node's invites that are valid at once. The oldest is dropped first."""
NEARBY_REQUESTS_MAX = 8
"""Maximum number of pending join requests that use the open invite for nearby players."""
INVITE_SECONDS = 24 * 3600
"""Lifetime of an invite to a running table. Invites also expire when the node's process exits."""
VERSION_NOTICE_SECONDS = 120
"""How long players are told that an invited newcomer was refused because of its version."""
REQUESTS_MAX = 64
"""Maximum number of stored join requests; more than the newcomers that can be connected at once.

Beyond it, the oldest request of a disconnected newcomer is dropped.
"""
DELEGATED_INVITES_MAX = 4
"""Maximum number of invites delegated here by one member. The oldest is dropped first."""
_KEY_BYTES = 32


@dataclass(slots=True)
class _ValidInvite:
    """An invite that this node currently accepts."""

    expires_at: float
    used_by: bytes = b""
    inviter: bytes = b""
    """The identity key of the member that delegated the invite; empty for a local invite."""
    has_reported_version: bool = False


@dataclass(slots=True)
class _JoinRequest:
    """A newcomer's signed request to join. `link` is None unless it is connected to this node."""

    envelope: bytes
    join: Join
    link: Link | None
    delegate: bytes = b""
    """The identity key of the member that the newcomer is connected to, if not this node."""
    forwarded_to: tuple[bytes, ...] = ()
    """The identity keys of the validators to which this node has forwarded the request."""


class AdmissionServer:
    """Issues invites and serves the connections of newcomers that request to join a table."""

    def __init__(  # noqa: PLR0917  (three dependencies and three callbacks)
        self,
        table: Table,
        identity: bytes,
        book: AddressBook,
        on_requests_changed: Callable[[], None],
        send_now: Callable[[bytes, bytes], bool] = lambda *_: False,
        public_peers: Callable[[], Sequence[tuple[bytes, str]]] = tuple,
    ) -> None:
        """Create the admission server of one member.

        Args:
            table: The running table.
            identity: This member's identity key.
            book: Provides the member list for newcomers and stores their addresses.
            on_requests_changed: Called when a join request arrives or its sender disconnects.
            send_now: Sends a frame to a member, and returns False if that is not possible.
            public_peers: Returns the identity key and address of each publicly reachable member.
        """
        self.returning_stack: Callable[[Member], int | None] = lambda _: None
        """Returns the stack with which an applicant is approved automatically, or None."""
        self._send_now, self._public_peers = send_now, public_peers
        self._on_requests_changed = on_requests_changed
        self._table = table
        self._identity = identity
        self._book = book
        self._invites: dict[bytes, _ValidInvite] = {}
        # the secret of the open invite that is advertised to nearby players
        self._nearby_secret = b""
        self._offered: set[bytes] = set()
        self._requests: dict[bytes, _JoinRequest] = {}
        self._refused_version: tuple[dict[str, Version], float] = ({}, 0.0)  # with its expiry time
        self._membership: Membership | None = None
        self._genesis_members = {member.identity: None for member in table.descriptor.members}
        self._changed = trio.Event()
        self.declines = Declines(identity, self._broadcast)

    def _broadcast(self, payload: bytes) -> None:
        for member in self._membership.members if self._membership else ():
            if not (member.guest or member.removed or member.identity == self._identity):
                self._send_now(member.identity, bytes((ServiceFrame.DELEGATED_INVITE,)) + payload)

    # Called by the runtime.

    def register(self, mesh: Mesh) -> None:
        """Serve the newcomers that connect to `mesh`, and the invites that members delegate."""
        mesh.register(
            ServiceFrame.DELEGATED_INVITE,
            lambda peer, _link, frame: self.receive_delegation(peer.identity, frame),
            visitors=self,
        )

    def decline(self, join: bytes, membership: Membership) -> None:
        """Decline a request, given as the `join` of its `JoinRequestView`."""
        self._membership = membership
        applicant = verify_join_request(join, self._table.chain_id, verify)
        self.declines.decline(join if applicant is None else applicant.identity)
        self._on_requests_changed()
        self._notify()

    def invite(
        self,
        membership: Membership,
        me: int | None,
        wall_ms: int,
        internet: InternetSettings | None = None,
    ) -> str:
        """Return a single-use invite that is valid for one day.

        With `internet`, the invite names its servers. Otherwise, if this node has no public
        address, the invite points to a reachable member where possible.

        Raises:
            OperatorError: The table admits nobody, the local player is not a member, or this node
                has no address.
        """
        if refusal := admission_refusal(self._table, membership):
            raise OperatorError(refusal)
        if me is None or membership.is_removed(me):
            raise OperatorError("only members can invite, and you are not a member of this table")
        addresses = self._book.addresses_of(self._identity)
        if not addresses:
            raise OperatorError("cannot invite: this node has not announced an address")
        self._membership = membership
        secret = os.urandom(SECRET_BYTES)
        self._add_invite(secret, b"", INVITES_MAX)
        expires_s = wall_ms // 1000 + INVITE_SECONDS
        host = self._identity
        if internet is None and not any(parse_address(text).is_public for text in addresses):
            for member, address in self._public_peers():
                if self._send_now(member, bytes((ServiceFrame.DELEGATED_INVITE,)) + secret):
                    host, addresses = member, (address,)
                    break
        chain_id, group = self._table.chain_id, self._table.descriptor.group
        invite = Invite(TABLE_INVITE, chain_id, host, secret, addresses, expires_s, group)
        return format_invite(invite.with_internet(internet))

    def _add_invite(self, secret: bytes, inviter: bytes, limit: int) -> None:
        """Accept an invite secret, dropping the inviter's oldest one if it already has `limit`."""
        secrets = [
            other_secret
            for other_secret, invite in self._invites.items()
            if invite.inviter == inviter
        ]
        if len(secrets) >= limit:
            del self._invites[secrets[0]]
        self._invites[secret] = _ValidInvite(trio.current_time() + INVITE_SECONDS, inviter=inviter)

    def nearby_invite(self, membership: Membership, me: int | None, address: str) -> Invite | None:
        """Return the open invite for nearby players, or None if this node cannot admit anyone.

        The invite is valid until this process exits.
        """
        if admission_refusal(self._table, membership) or me is None or membership.is_removed(me):
            return None
        self._membership = membership
        self._nearby_secret = self._nearby_secret or os.urandom(SECRET_BYTES)
        return Invite(
            TABLE_INVITE,
            self._table.chain_id,
            self._identity,
            self._nearby_secret,
            (address,),
            EXPIRES_S_MAX,
            self._table.descriptor.group,
        )

    def refused_version(self) -> dict[str, Version]:
        """Return the nickname and version of a newcomer just refused for its rules, if any."""
        newcomer, expires_at = self._refused_version
        return newcomer if newcomer and trio.current_time() < expires_at else {}

    def expect_return(self, identity: bytes) -> None:
        """Let a known computer of the group ask to join without an invite (PROTOCOL 14.5)."""
        self._offered.add(identity)

    def update_membership(self, membership: Membership) -> None:
        """Update the pending join requests after a finalized block has changed the membership."""
        self._membership = membership
        for identity, request in self._requests.items():
            if membership.slot_of(key_id(identity)) is not None:
                self._book.add_unsigned(identity, request.join.addresses)
        self._notify()

    def pending_requests(self, me: int | None) -> tuple[JoinRequestView, ...]:
        """Return the join requests that are waiting for approval.

        Requests already proposed on the chain come first, then those with a personal invite, then
        those from nearby players. If two have the same nickname, that nickname refers to the first.
        """
        membership = self._membership
        if membership is None:
            return ()
        proposed = []
        for newcomer in membership.join_requests:
            member = newcomer.member
            approvals = sum(map(membership.may_approve, newcomer.approvers))
            needed = self._approvals_needed(membership, member.opening_stack)
            if member.replaces:
                needed = majority(len(membership.validator_slots))
            if self.declines.refusal(member.identity, membership, needed):
                continue
            proposed.append(
                JoinRequestView(
                    name=member.nickname,
                    approvals=approvals,
                    needed=needed,
                    # After validators have left, it can take a repeated approval to admit.
                    approved=me in newcomer.approvers and approvals < needed,
                    join=member.identity,
                    stack=member.opening_stack,
                    returning_stack=self.returning_stack(member),
                    replaces=member.replaces,
                    guest=bool(member.guest),
                )
            )
        unproposed = [
            self._unproposed_view(membership, request)
            for identity, request in sorted(
                self._requests.items(), key=lambda item: self._is_nearby(item[1].join)
            )
            if self.is_waiting(identity)
            and self._identity not in self.declines.decliners(identity)
            and membership.find_applicant(identity) is None
            and membership.slot_of(key_id(identity)) is None
        ]
        return (*proposed, *unproposed)

    def _unproposed_view(self, membership: Membership, request: _JoinRequest) -> JoinRequestView:
        returning_stack = self.returning_stack(_applicant_of(request.join))
        stack = self._params.buy_in if returning_stack is None else returning_stack
        return JoinRequestView(
            name=request.join.member.nickname,
            approvals=0,
            needed=self._approvals_needed(membership, stack),
            approved=False,
            join=request.envelope,
            stack=stack,
            returning_stack=returning_stack,
        )

    def is_waiting(self, identity: bytes) -> bool:
        """Return True if the newcomer with this identity key is connected and asks to join."""
        request = self._requests.get(identity)
        return request is not None and (request.link is not None or bool(request.delegate))

    @property
    def _params(self) -> GameParams:
        return decode_params(self._table.descriptor.params)

    def _approvals_needed(self, membership: Membership, stack: int) -> int:
        """Return the number of approvals that a newcomer needs under the table's join rule."""
        return approvals_needed(self._params, len(membership.validator_slots), stack)

    # Called by the mesh.

    def expects(self, identity: bytes) -> bool:
        """Return True if `identity` may connect in order to request a seat or download the table.

        This includes an admitted newcomer that has never announced an address, because its node has
        not started yet. It never includes a guest, which has no node.
        """
        membership = self._membership
        if membership is not None and (slot := self._slot_of(identity)) is not None:
            has_started = identity in self._genesis_members or self._book.has_announced(identity)
            member = membership.members[slot]
            return not (has_started or member.guest or member.removed)
        self._expire_invites()
        is_known = identity in self._requests or identity in self._offered
        return is_known or bool(self._invites or self._nearby_secret)

    def receive_delegation(self, member: bytes, frame: bytes) -> bool:
        """Handle a frame about an invite that one member serves for another; False if malformed.

        The payload is one of:

        - the secret of an invite that the member delegates to this node;
        - the join request of a newcomer that connected to the member, and that has this node's
          invite or is a returning player;
        - the identity key of such a newcomer, after it has disconnected;
        - a payload of `Declines`.
        """
        payload = frame[1:]
        if len(payload) == SECRET_BYTES and self._params.join_rule != JoinRule.CLOSED:
            self._add_invite(payload, member, DELEGATED_INVITES_MAX)
            return True
        if len(payload) == PAYLOAD_BYTES:
            is_valid = self.declines.receive(member, payload)
            self._on_requests_changed()
            self._notify()
            return is_valid
        if len(payload) == _KEY_BYTES:
            request = self._requests.get(payload)
            if request is not None and request.delegate == member:
                request.delegate = b""
                self._on_requests_changed()
            return True
        try:
            join = verify_join(self._table.chain_id, payload)
        except DecodeError:
            return False
        invite = self._invites.get(join.secret)
        if invite is not None and not invite.inviter:
            is_accepted = not self._validate_request(payload, join)
        else:
            stored = self._requests.get(join.member.identity)
            is_accepted = self._is_returning(join) and (stored is None or stored.link is None)
        if is_accepted:
            self._store_request(_JoinRequest(payload, join, None, member))
            self._on_requests_changed()
        return True

    def _is_returning(self, join: Join) -> bool:
        """Return True for the request of a computer that this node would approve by itself."""
        return join.secret != NO_INVITE and self.returning_stack(_applicant_of(join)) is not None

    def _other_approvers(self) -> tuple[bytes, ...]:
        """Return the identity keys of the validators if this node cannot approve, else ()."""
        membership, me = self._membership, self._slot_of(self._identity)
        if membership is None or (me is not None and membership.may_approve(me)):
            return ()
        return tuple(map(membership.identity_of, membership.validator_slots))

    def _forward(self, request: _JoinRequest, payload: bytes) -> None:
        """Tell the members that have to know about a join request, or about its disconnect."""
        invite = self._invites.get(request.join.secret)
        inviter = () if invite is None or not invite.inviter else (invite.inviter,)
        for member in dict.fromkeys((*inviter, *request.forwarded_to)):
            self._send_now(member, bytes((ServiceFrame.DELEGATED_INVITE,)) + payload)

    async def receive(self, link: Link) -> list[bytes]:
        """Serve a newcomer's link until it closes.

        Returns:
            The frames received so far if the peer turns out to be a member with a running node, so
            that the mesh can take over the link. Otherwise an empty list.
        """
        with trio.move_on_after(JOIN_TIMEOUT_SECONDS) as timeout:
            frames = await link.receive()
        if timeout.cancelled_caught:
            return []
        if frames[0][0] != LobbyFrameType.JOIN and self._slot_of(link.peer) is not None:
            return frames
        if refusal := self._accept_request(link, frames[0]):
            log.info("newcomer refused peer=%s reason=%s", link.remote, refusal)
            reason = refusal[:REASON_CHARS_MAX]
            await link.send([lobby_frame(LobbyFrameType.REFUSED, LobbyRefusal(reason))])
            return []
        async with trio.open_nursery() as nursery:
            nursery.start_soon(link.keep_alive)
            nursery.start_soon(self._send_progress, link)
            with contextlib.suppress(LinkClosed):
                # The only message expected is SAVED, after the table was sent.
                await link.receive()
            nursery.cancel_scope.cancel()
        request = self._requests.get(link.peer)
        if (
            request is not None
            and self._is_nearby(request.join)
            and self._slot_of(link.peer) is None
        ):
            await trio.sleep(REQUEST_LINGER_SECONDS)
        if request is not None and request.link is link:
            request.link = None
            self._forward(request, link.peer)
            self._on_requests_changed()
        return []

    def _slot_of(self, identity: bytes) -> int | None:
        return None if self._membership is None else self._membership.slot_of(key_id(identity))

    def _expire_invites(self) -> None:
        now = trio.current_time()
        self._invites = {
            secret: invite for secret, invite in self._invites.items() if now < invite.expires_at
        }

    def _accept_request(self, link: Link, frame: bytes) -> str:
        """Validate and store a join request. Return the reason for refusing it, or "" if valid."""
        if frame[0] != LobbyFrameType.JOIN:
            return "the first message is not a join request"
        try:
            join = verify_join(self._table.chain_id, frame[1:])
        except DecodeError as error:
            return f"the join request is malformed: {error}"
        if join.member.identity != link.peer:
            return "the join request does not match the identity of this connection"
        if link.peer_version[0] != RULES_VERSION:
            self._report_version(join, link.peer_version)
            return OTHER_RULES_REFUSAL
        is_member = self._slot_of(link.peer) is not None
        if not is_member and (refusal := self._validate_request(frame[1:], join)):
            return refusal
        request = _JoinRequest(frame[1:], join, link)
        self._store_request(request)
        if not is_member:
            self.declines.reopen(link.peer)
            if self._is_returning(join):
                request.forwarded_to = self._other_approvers()
            self._forward(request, request.envelope)
            self._on_requests_changed()
        self._notify()
        return ""

    def _report_version(self, join: Join, version: Version) -> None:
        """Tell the player about a newcomer with other rules, once for each unused personal invite.

        Anyone nearby has the open invite, so it causes no notice.
        """
        invite, name = self._invites.get(join.secret), join.member.nickname
        if invite is None or invite.used_by or invite.has_reported_version:
            return
        if not validate_name("nickname", name):
            invite.has_reported_version = True
            self._refused_version = {name: version}, trio.current_time() + VERSION_NOTICE_SECONDS
            self._on_requests_changed()

    def _store_request(self, request: _JoinRequest) -> None:
        self._requests[request.join.member.identity] = request
        disconnected = [
            identity for identity, stored in self._requests.items() if stored.link is None
        ]
        if len(self._requests) > REQUESTS_MAX and disconnected:
            del self._requests[disconnected[0]]

    def _validate_request(self, envelope: bytes, join: Join) -> str:
        """Validate a join request and mark its invite as used. Return an error message or ""."""
        membership = self._membership
        if membership is not None and (refusal := admission_refusal(self._table, membership)):
            return refusal
        if join.member.identity in self._offered and join.secret != NO_INVITE:
            invite: _ValidInvite | None = _ValidInvite(math.inf)
        elif self._is_nearby(join):
            name = join.member.nickname
            for key, stored in self._requests.items():
                other = stored.join.member.nickname
                if (
                    stored.link
                    and key != join.member.identity
                    and name_key(other) == name_key(name)
                ):
                    return (
                        f"another player named {other} is already waiting to join; choose a "
                        "different name"
                    )
            if not self._make_room_for_nearby(join.member.identity):
                return (
                    f"{NEARBY_REQUESTS_MAX} others are already waiting to join; try again soon, "
                    "or ask for an invite"
                )
            invite = _ValidInvite(math.inf)
        else:
            invite = next(
                (
                    stored
                    for key, stored in self._invites.items()
                    if hmac.compare_digest(key, join.secret)
                ),
                None,
            )
        if invite is None:
            return "this invite is unknown or has expired; ask for a new one"
        if invite.used_by not in {b"", join.member.identity}:
            return "this invite has already been used; ask for a new one"
        if problem := validate_name("nickname", join.member.nickname):
            return problem
        if problem := validate_addresses(join.addresses):
            return problem
        assert membership is not None, "creating an invite sets the membership"
        newcomer = verify_join_request(envelope, self._table.chain_id, verify)
        # No block would accept this request, so do not show it to the players.
        if newcomer is None:
            return describe(Receipt(ReceiptCode.KEYS_IN_USE))
        if (receipt := membership.validate_applicant(newcomer)) is not None:
            return describe(receipt)
        invite.used_by = join.member.identity
        return ""

    def _is_nearby(self, join: Join) -> bool:
        """Return True if the join request uses the invite advertised to nearby players."""
        return hmac.compare_digest(self._nearby_secret, join.secret)

    def _make_room_for_nearby(self, identity: bytes) -> bool:
        """Return True if a nearby player's request fits; evict a disconnected one if full."""
        others = [
            key for key, request in self._requests.items()
            if key != identity and self._is_nearby(request.join)
        ]  # fmt: skip
        if len(others) < NEARBY_REQUESTS_MAX:
            return True
        disconnected = next((key for key in others if self._requests[key].link is None), None)
        if disconnected is not None:
            del self._requests[disconnected]
        return disconnected is not None

    async def _send_progress(self, link: Link) -> None:
        """Send approval progress to a newcomer, then the table data once it is admitted."""
        last_sent: AwaitingApproval | None = None
        while True:
            assert self._membership is not None, "creating an invite sets the membership"
            if self._slot_of(link.peer) is not None:
                with contextlib.suppress(LinkClosed):
                    await link.send(list(self._handover_frames()))
                return
            proposed = self._membership.find_applicant(link.peer)
            approvers = [
                len(newcomer.approvers)
                for newcomer in self._membership.join_requests
                if newcomer.member == proposed
            ]
            stack = self._params.buy_in if proposed is None else proposed.opening_stack
            progress = AwaitingApproval(
                sum(approvers), self._approvals_needed(self._membership, stack)
            )
            request = self._requests.get(link.peer)
            invite = None if request is None else self._invites.get(request.join.secret)
            if refusal := admission_refusal(self._table, self._membership) or self.declines.refusal(
                link.peer, self._membership, progress.needed, invite.inviter if invite else b""
            ):
                with contextlib.suppress(LinkClosed):
                    await link.send([lobby_frame(LobbyFrameType.REFUSED, LobbyRefusal(refusal))])
                return
            if progress != last_sent:
                last_sent = progress
                with contextlib.suppress(LinkClosed):
                    await link.send([lobby_frame(LobbyFrameType.WAITING, progress)])
            else:
                await self._changed.wait()

    def _handover_frames(self) -> Iterator[bytes]:
        """Yield the frames with the descriptor, signatures and member list for a new member."""
        table, entries = self._table, self._book.entries()
        yield lobby_frame(LobbyFrameType.DESCRIPTOR, table.descriptor)
        message = TableMessage(table.chain_id, table.accepts, table.addresses)
        yield lobby_frame(LobbyFrameType.TABLE, message)
        for first in range(0, len(entries), CONTACTS_PER_FRAME):
            chunk = entries[first : first + CONTACTS_PER_FRAME]
            yield lobby_frame(LobbyFrameType.CONTACTS, Contacts(len(entries), first, chunk))

    def _notify(self) -> None:
        self._changed.set()
        self._changed = trio.Event()


def admission_refusal(table: Table, membership: Membership) -> str:
    """Return why a table admits nobody now: it has ended, or is locked or closed. Otherwise ""."""
    if params_of(table).join_rule == JoinRule.CLOSED:
        return "this table is closed to new players (join_rule=0)"
    if membership.has_ended:
        return "this game has ended, so players can be invited only to the next one"
    receipt = membership.admission_refusal()
    return "" if receipt is None else describe(receipt)


def _applicant_of(join: Join) -> Member:
    """Return the member record that the join request of a computer would create."""
    keys = join.member
    return new_member(
        keys.identity, keys.nickname, keys.consensus_key, keys.dealing_key, votes=False
    )
