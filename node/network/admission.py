"""The door of a table that plays, at the node of a member (PROTOCOL 15).

A member invites one person; the invite names the chain. The newcomer signs a request for that chain,
the voters decide by the table's rule, and the member hands over what a node needs to start: terms,
consents, and who has which slot and listens where. The newcomer checks all of it against the chain
id of the invite and then follows the chain from its first block, so nobody has to be believed.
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
from node.errors import OperatorError
from node.game.params import JoinRule, decode_params
from node.game.receipts import Receipt, ReceiptCode, describe
from node.network.address_book import AddressBook
from node.network.invite import EXPIRES_S_MAX, TABLE_INVITE, Invite, format_invite
from node.network.lobby_messages import (
    ASKED_SECONDS,
    JOIN_SECONDS,
    KNOWN_PER_FRAME,
    REASON_CHARS_MAX,
    AwaitingApproval,
    Contacts,
    LobbyFrameType,
    LobbyRefusal,
    TableMessage,
    lobby_frame,
)
from node.replica.execution import approvals_needed
from node.replica.genesis import SECRET_BYTES, Join
from node.replica.membership import Membership, open_newcomer
from node.replica.names import name_key, validate_name
from node.storage.table_file import Table, open_join, validate_addresses
from node.views.table import AskingView
from transport.base import LinkClosed, parse_address
from transport.link import Link

log = logging.getLogger(__name__)

INVITES_MAX = 16
"""Invites of one node that are open at once; the oldest gives way."""
NEAR_MAX = 8
"""People who ask at once without an invite of their own, because they are near by."""
INVITE_SECONDS = 24 * 3600
"""How long an invite to a running table holds; it ends with the node's process as well."""


INVITED = 130
"""The first byte of frames between a member that nobody can reach and one at whose door its newcomers ask."""
REQUESTS_MAX = 64
"""Requests that are remembered, more than there can be links with guests; who has gone longest gives way."""
INVITED_MAX = 4
"""Invites of one other member that lead here; the oldest gives way."""
_KEY_BYTES = 32


@dataclass(slots=True)
class _Open:
    expires_at: float
    used_by: bytes = b""
    inviter: bytes = b""
    """The member that made it, if that is another one."""


@dataclass(slots=True)
class _Request:
    envelope: bytes
    join: Join
    link: Link | None
    door: bytes = b""
    """The member at whose door who asks stands, if that is another one."""


class AdmissionServer:
    """The door of one node for people who are no members yet."""

    def __init__(  # noqa: PLR0917  (who, of what, and whom to tell)
        self,
        table: Table,
        identity: bytes,
        book: AddressBook,
        on_asking: Callable[[], None],
        say: Callable[[bytes, bytes], bool] = lambda *_: False,
        doors: Callable[[], Sequence[tuple[bytes, str]]] = tuple,
    ) -> None:
        """Serve the table at which `identity` is a member.

        `on_asking` is called when somebody asks here, and when who asked is gone. `say` sends a member a
        frame if there is a way; `doors` returns members whom everybody reaches, and where.
        """
        self._say, self._doors = say, doors
        self._on_asking = on_asking
        self._table = table
        self._identity = identity
        self._book = book
        self._open: dict[bytes, _Open] = {}
        self._near = b""  # the secret that everybody near by is told
        self._requests: dict[bytes, _Request] = {}
        self._membership: Membership | None = None
        self._founders = {member.identity: None for member in table.descriptor.members}
        self._changed = trio.Event()

    # What the owner of the node calls.

    def invite(self, membership: Membership, me: int | None, wall_ms: int) -> str:
        """Return an invite for one person, good for a day from now; raises `OperatorError`."""
        if self._is_closed():
            raise OperatorError("this table takes nobody in: its terms say join_rule=0")
        if me is None or membership.has_left(me):
            raise OperatorError("only a member may invite, and you are none")
        addresses = self._book.addresses_of(self._identity)
        if not addresses:
            raise OperatorError("this node has told nobody an address at which it can be reached")
        self._membership = membership
        secret = os.urandom(SECRET_BYTES)
        self._keep(secret, b"", INVITES_MAX)
        expires_s = wall_ms // 1000 + INVITE_SECONDS
        host = self._identity
        if not any(parse_address(text).is_routable for text in addresses):
            for member, place in self._doors():
                if self._say(member, bytes((INVITED,)) + secret):
                    host, addresses = member, (place,)
                    break
        return format_invite(
            Invite(TABLE_INVITE, self._table.chain_id, host, secret, addresses, expires_s)
        )

    def _keep(self, secret: bytes, inviter: bytes, most: int) -> None:
        """Open the door to whoever comes with a secret."""
        same = [key for key, one in self._open.items() if one.inviter == inviter]
        if len(same) >= most:
            del self._open[same[0]]
        self._open[secret] = _Open(trio.current_time() + INVITE_SECONDS, inviter=inviter)

    def invite_near(self, membership: Membership, me: int | None, address: str) -> Invite | None:
        """Return what everybody near by may ask with until this process ends, None if nobody may."""
        if self._is_closed() or me is None or membership.has_left(me):
            return None
        self._membership = membership
        self._near = self._near or os.urandom(SECRET_BYTES)
        return Invite(
            TABLE_INVITE,
            self._table.chain_id,
            self._identity,
            self._near,
            (address,),
            EXPIRES_S_MAX,
        )

    def _is_closed(self) -> bool:
        return decode_params(self._table.descriptor.params).join_rule == JoinRule.CLOSED

    def follow(self, membership: Membership) -> None:
        """Take note of who became a member, or was proposed, in a final block."""
        self._membership = membership
        for identity, request in self._requests.items():
            if membership.slot_of(key_id(identity)) is not None:
                self._book.learn(identity, request.join.addresses)
        self._notify()

    def asking(self, me: int | None) -> tuple[AskingView, ...]:
        """Return who waits to be let in: proposed ones first, then those at this door, invited ones before others.

        The first of a name is the one that is meant by it.
        """
        membership = self._membership
        if membership is None:
            return ()
        needed = self._needed(membership)
        proposed = [
            AskingView(
                name=one.member.nickname,
                approvals=len(one.approvers),
                needed=needed,
                approved=me in one.approvers,
                join=one.member.identity,
            )
            for one in membership.newcomers
        ]
        here = [
            AskingView(
                name=request.join.member.nickname,
                approvals=0,
                needed=needed,
                approved=False,
                join=request.envelope,
            )
            for identity, request in sorted(
                self._requests.items(), key=lambda item: self._is_near(item[1].join)
            )
            if (request.link is not None or request.door)
            and membership.proposed(identity) is None
            and membership.slot_of(key_id(identity)) is None
        ]
        return (*proposed, *here)

    def _needed(self, membership: Membership) -> int:
        rule = decode_params(self._table.descriptor.params).join_rule
        return approvals_needed(rule, len(membership.voters))

    # What the mesh calls.

    def expects(self, identity: bytes) -> bool:
        """Say whether this identity may come in here: to ask, or to be handed the table.

        A newcomer that was let in and has never said where it listens has not started its node yet.
        """
        membership = self._membership
        if membership is not None and membership.slot_of(key_id(identity)) is not None:
            return identity not in self._founders and not self._book.has_announced(identity)
        self._expire()
        return bool(self._open or self._near) or identity in self._requests

    def hear(self, member: bytes, frame: bytes) -> bool:
        """Take what a member says of newcomers; return whether it makes sense.

        It is the secret of an invite of its own that leads here; or of who came to it with an invite of
        this node, the request to join, and later the identity of whoever has gone.
        """
        said = frame[1:]
        if len(said) == SECRET_BYTES and not self._is_closed():
            self._keep(said, member, INVITED_MAX)
            return True
        if len(said) == _KEY_BYTES:
            request = self._requests.get(said)
            if request is not None and request.door == member:
                request.door = b""
                self._on_asking()
            return True
        try:
            join = open_join(self._table.chain_id, said)
        except DecodeError:
            return False
        invite = self._open.get(join.secret)
        if invite is not None and not invite.inviter and not self._refusal(said, join):
            self._remember(_Request(said, join, None, member))
            self._on_asking()
        return True

    def _tell_inviter(self, request: _Request, said: bytes) -> None:
        """Tell a member of somebody who came here with its invite, or has gone."""
        opened = self._open.get(request.join.secret)
        if opened is not None and opened.inviter:
            self._say(opened.inviter, bytes((INVITED,)) + said)

    async def receive(self, link: Link) -> list[bytes]:
        """Run the link of a newcomer to its end.

        Returns the first frames if it is a member's after all, whose node has started.
        """
        with trio.move_on_after(JOIN_SECONDS) as patience:
            frames = await link.receive()
        if patience.cancelled_caught:
            return []
        if frames[0][0] != LobbyFrameType.JOIN and self._slot_of(link.peer) is not None:
            return frames
        if refusal := self._take(link, frames[0]):
            log.info("newcomer refused peer=%s reason=%s", link.remote, refusal)
            reason = refusal[:REASON_CHARS_MAX]
            await link.send([lobby_frame(LobbyFrameType.REFUSED, LobbyRefusal(reason))])
            return []
        async with trio.open_nursery() as nursery:
            nursery.start_soon(link.keep_alive)
            nursery.start_soon(self._tell, link)
            with contextlib.suppress(LinkClosed):
                await link.receive()  # that it has saved the table: there is nothing else to say
            nursery.cancel_scope.cancel()
        request = self._requests.get(link.peer)
        if request is not None and self._is_near(request.join) and self._slot_of(link.peer) is None:
            await trio.sleep(ASKED_SECONDS)
        if request is not None and request.link is link:
            request.link = None
            self._tell_inviter(request, link.peer)
            self._on_asking()
        return []

    def _slot_of(self, identity: bytes) -> int | None:
        return None if self._membership is None else self._membership.slot_of(key_id(identity))

    def _expire(self) -> None:
        now = trio.current_time()
        self._open = {key: one for key, one in self._open.items() if now < one.expires_at}

    def _take(self, link: Link, frame: bytes) -> str:
        """Take a request to join, or return the sentence that its sender reads."""
        if frame[0] != LobbyFrameType.JOIN:
            return "the first message is not a request to join"
        try:
            join = open_join(self._table.chain_id, frame[1:])
        except DecodeError as error:
            return f"the request to join cannot be read: {error}"
        if join.member.identity != link.peer:
            return "the request to join is not from the identity of this connection"
        is_member = self._slot_of(link.peer) is not None
        if not is_member and (refusal := self._refusal(frame[1:], join)):
            return refusal
        request = _Request(frame[1:], join, link)
        self._remember(request)
        if not is_member:
            self._tell_inviter(request, request.envelope)
            self._on_asking()
        self._notify()
        return ""

    def _remember(self, request: _Request) -> None:
        self._requests[request.join.member.identity] = request
        gone = [key for key, one in self._requests.items() if one.link is None]
        if len(self._requests) > REQUESTS_MAX and gone:
            del self._requests[gone[0]]

    def _refusal(self, envelope: bytes, join: Join) -> str:
        """Return why this request is not shown to anybody, or nothing."""
        if self._is_near(join):
            name = join.member.nickname
            for key, one in self._requests.items():
                other = one.join.member.nickname
                if one.link and key != join.member.identity and name_key(other) == name_key(name):
                    return f"somebody else called {other} asks already: take another name"
            if not self._has_room_near(join.member.identity):
                return f"{NEAR_MAX} others ask here already: wait a moment, or ask for an invite"
            opened: _Open | None = _Open(math.inf)
        else:
            opened = next(
                (one for key, one in self._open.items() if hmac.compare_digest(key, join.secret)),
                None,
            )
        if opened is None:
            return "the invite is none of this node, or no longer: ask for a new one"
        if opened.used_by not in {b"", join.member.identity}:
            return "somebody else has used this invite: ask for one of your own"
        if problem := validate_name("nickname", join.member.nickname):
            return problem
        if problem := validate_addresses(join.addresses):
            return problem
        membership = self._membership
        assert membership is not None, "an invite was made for a membership"
        newcomer = open_newcomer(envelope, self._table.chain_id, verify)
        if newcomer is None:  # no block would take it, so nobody is shown it
            return describe(Receipt(ReceiptCode.KEYS_IN_USE))
        if (refused := membership.refusal_of(newcomer)) is not None:
            return describe(refused)
        opened.used_by = join.member.identity
        return ""

    def _is_near(self, join: Join) -> bool:
        """Say whether somebody comes with the invite that everybody near by is told."""
        return hmac.compare_digest(self._near, join.secret)

    def _has_room_near(self, identity: bytes) -> bool:
        """Say whether one more may ask without an invite of its own; who is gone makes room."""
        others = [
            key for key, one in self._requests.items()
            if key != identity and self._is_near(one.join)
        ]  # fmt: skip
        if len(others) < NEAR_MAX:
            return True
        gone = next((key for key in others if self._requests[key].link is None), None)
        if gone is not None:
            del self._requests[gone]
        return gone is not None

    async def _tell(self, link: Link) -> None:
        """Tell a newcomer how its request stands, and hand over the table once it is a member."""
        told: AwaitingApproval | None = None
        while True:
            assert self._membership is not None, "there is an invite"
            if self._slot_of(link.peer) is not None:
                with contextlib.suppress(LinkClosed):
                    await link.send(list(self._handover()))
                return
            proposed = self._membership.proposed(link.peer)
            approvers = [
                len(one.approvers) for one in self._membership.newcomers if one.member == proposed
            ]
            news = AwaitingApproval(sum(approvers), self._needed(self._membership))
            if news != told:
                told = news
                with contextlib.suppress(LinkClosed):
                    await link.send([lobby_frame(LobbyFrameType.WAITING, news)])
            else:
                await self._changed.wait()

    def _handover(self) -> Iterator[bytes]:
        table, known = self._table, self._book.known()
        yield lobby_frame(LobbyFrameType.DESCRIPTOR, table.descriptor)
        message = TableMessage(table.chain_id, table.accepts, table.addresses)
        yield lobby_frame(LobbyFrameType.TABLE, message)
        for first in range(0, len(known), KNOWN_PER_FRAME):
            some = known[first : first + KNOWN_PER_FRAME]
            yield lobby_frame(LobbyFrameType.CONTACTS, Contacts(len(known), first, some))

    def _notify(self) -> None:
        self._changed.set()
        self._changed = trio.Event()
