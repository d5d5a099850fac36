"""Client side of joining a lobby or a running table with an invite (PROTOCOL 15).

Everything that the remote side sends is verified before it is used. The table data is saved to disk
before its receipt is confirmed.
"""

import contextlib
import logging
import math
import os
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import TypeAlias, TypeVar

import trio

from consensus.encoding import DecodeError, decode_as
from node.admission.lobby_messages import (
    HANDOVER_TIMEOUT_SECONDS,
    JOIN_TIMEOUT_SECONDS,
    LOBBY_FRAME_BYTES_MAX,
    AwaitingApproval,
    Contacts,
    LobbyFrameType,
    LobbyRefusal,
    LobbyView,
    RoomMessage,
    Saved,
    TableMessage,
    lobby_frame,
)
from node.errors import OperatorError
from node.network.address_book import (
    AddressEntry,
    dialable,
    genesis_entries,
    validate_address_entry,
)
from node.network.broker_links import dial_brokered, relay_outage
from node.network.invite import Invite, parse_invite
from node.network.mesh import LocalLinkFactory
from node.replica.genesis import (
    RULES_VERSION,
    Descriptor,
    Join,
    chain_id_of,
    has_fresh_stacks,
    lobby_id_of,
    validate_descriptor,
)
from node.replica.names import validate_name
from node.storage.keystore import VERSION, Keys, credentials_of
from node.storage.table_file import Table, member_of, sign_accept, sign_join
from node.views.versions import versions_text
from transport.base import Address, Counters, LinkClosed, LinkFault, LinkRefused, parse_address
from transport.broker.rendezvous import Rendezvous
from transport.endpoint import dial, dial_first
from transport.link import NO_CHAIN, Link

log = logging.getLogger(__name__)

LOBBY_REDIAL_SECONDS = 0.5
HOST_TIMEOUT_SECONDS = 600.0
"""How long a joiner redials a host that has stopped responding.

The host's computer may be asleep while the lobby waits for more players.
"""
SHORT_LINK_SECONDS = 10.0
"""The joiner gives up if the host closes the link and then closes the next one within this time."""
TABLE_REDIAL_SECONDS = 1.0
MEMBER_TIMEOUT_SECONDS = 60.0
"""How long a newcomer that is waiting for approval redials a member whose node is offline."""
CLOSE_TIMEOUT_SECONDS = 1
REPORT_TIMEOUT_SECONDS = 3
"""How long a joiner with other rules tries to tell the inviter, before it shows its own error."""
READ_AHEAD_BATCHES = 4
"""Batches of frames that can wait while the joiner checks the rules. An honest host sends one for
each change of the lobby.
"""

T = TypeVar("T")
Receiver: TypeAlias = Callable[[], Awaitable[list[bytes]]]
"""Returns the next frames of a link, or raises `LinkClosed`."""
MessageHandler: TypeAlias = Callable[[Link, int, bytes], Awaitable[T | None]]
"""Handles one message, given its frame type and body. Returns the result once it is complete."""


async def join(
    keys: Keys,
    nickname: str,
    invite: str,
    listen: Sequence[Address],
    *,
    on_change: Callable[[LobbyView], None],
    save: Callable[[Table], None],
    votes: bool = True,
    validate_params: Callable[[bytes], str | None] | None = None,
    on_descriptor: Callable[[Descriptor], None] = lambda _: None,
    bluetooth: LocalLinkFactory | None = None,
    rendezvous: Rendezvous | None = None,
) -> Table:
    """Join a lobby and return the table once all members have signed its descriptor.

    A broken link is redialed, because the host may have dropped it while this computer was asleep.
    If this node has already signed, it redials for 10 s, because the host may be distributing a
    table that includes this node.

    Args:
        keys: This player's private keys.
        nickname: This player's name at the table.
        invite: The invite text.
        listen: The concrete addresses at which other members will reach this node.
        on_change: Called whenever the state of the lobby changes.
        save: Stores the table durably, before the host receives a confirmation.
        votes: Whether this player is to be a validator.
        validate_params: Returns an error message if the game parameters should not be signed. It
            runs in a thread.
        on_descriptor: Called with each valid descriptor, before this node signs it.
        bluetooth: Used to reach the host if its addresses fail.
        rendezvous: Used to reach the host through a broker, in a race with its addresses.

    Raises:
        OperatorError: The invite is invalid, or the host is unreachable, refuses, or sends invalid
            data.
    """
    parsed = parse_invite(invite)
    request = Join(parsed.secret, member_of(keys, nickname), tuple(map(str, listen)), int(votes))
    client = _LobbyClient(keys, parsed, request, on_change, validate_params, on_descriptor)
    envelope = sign_join(keys, parsed.lobby_id, request)
    deadline = math.inf
    while True:
        dialed_at = trio.current_time()
        try:
            link = await _dial_inviter(keys, parsed, bluetooth, rendezvous)
        except OperatorError:
            if not trio.current_time() < deadline < math.inf:
                raise
        else:
            outcome = await _run_exchange(
                link, "host", envelope, client.handle, _with_confirmation(save)
            )
            if isinstance(outcome, Table):
                return outcome
            if isinstance(outcome, OperatorError):
                raise outcome
            log.info("lobby link lost reason=%s", outcome)
            now = trio.current_time()
            if outcome.fault is LinkFault.IDLE_TIMEOUT:
                deadline = now + HOST_TIMEOUT_SECONDS
                on_change(LobbyView("", 0, ()))
            elif deadline <= now < dialed_at + SHORT_LINK_SECONDS:
                raise OperatorError(f"the host left before the table started ({outcome})")
            elif client.descriptor is not None:
                deadline = min(deadline, now + HANDOVER_TIMEOUT_SECONDS)
            else:
                deadline = now  # retry once more
        await trio.sleep(LOBBY_REDIAL_SECONDS)


def _with_confirmation(save: Callable[[Table], None]) -> Callable[[Table], Saved]:
    """Wrap `save` so that it returns the confirmation to send to the host."""

    def save_and_confirm(table: Table) -> Saved:
        save(table)
        return Saved(table.chain_id)

    return save_and_confirm


@dataclass(frozen=True, slots=True)
class Admitted:
    """The data that an admitted newcomer needs to start its node: table and address book."""

    table: Table
    entries: tuple[AddressEntry, ...]


async def join_running_table(
    keys: Keys,
    nickname: str,
    invite: Invite,
    listen: Sequence[str],
    *,
    on_wait: Callable[[AwaitingApproval], None],
    save: Callable[[Admitted], None],
    validate_params: Callable[[bytes], str | None],
    bluetooth: LocalLinkFactory | None = None,
    rendezvous: Rendezvous | None = None,
) -> Admitted:
    """Request a seat at a running table, and return the data needed to start a node.

    Waits for the validators' approval without a time limit. A broken link is redialed for one
    minute.

    Raises:
        OperatorError: The inviting member refuses, is unreachable, or sends invalid data.
    """
    request = Join(invite.secret, member_of(keys, nickname), tuple(listen))
    client = _AdmissionClient(keys, invite, on_wait, validate_params)
    envelope = sign_join(keys, invite.lobby_id, request)

    def save_and_confirm(admitted: Admitted) -> Saved:
        save(admitted)
        return Saved(admitted.table.chain_id)

    while True:
        try:
            link = await _dial_inviter(keys, invite, bluetooth, rendezvous)
        except OperatorError as error:
            failure = error
        else:
            if link.peer_chain_id != invite.lobby_id:
                await link.aclose()
                raise OperatorError("the member has moved on to another game: ask for a new invite")
            client.reset()
            outcome = await _run_exchange(link, "member", envelope, client.handle, save_and_confirm)
            if isinstance(outcome, Admitted):
                return outcome
            if isinstance(outcome, OperatorError):
                raise outcome
            log.info("link to the inviting member lost reason=%s", outcome)
            failure = OperatorError("the member no longer accepts this invite; ask for a new one")
        if trio.current_time() - client.last_response_at >= MEMBER_TIMEOUT_SECONDS:
            raise failure
        await trio.sleep(TABLE_REDIAL_SECONDS)


async def report_version(nickname: str, invite: Invite) -> None:
    """Try to tell the sender of an invite for other rules why this player does not arrive.

    The join request proves that the player has the invite. It is certain to be refused, so it uses
    temporary keys, which need no passphrase. It is sent directly, so a relay-only player must not
    call this.
    """
    keys = Keys(os.urandom(32))
    envelope = sign_join(keys, invite.lobby_id, Join(invite.secret, member_of(keys, nickname), ()))
    with trio.move_on_after(REPORT_TIMEOUT_SECONDS), contextlib.suppress(OperatorError, LinkClosed):
        async with contextlib.aclosing(await _dial_inviter(keys, invite, None)) as link:
            if link.peer_version[0] != RULES_VERSION:
                await link.send([lobby_frame(LobbyFrameType.JOIN, envelope)])
                await link.receive()


async def _dial_inviter(
    keys: Keys,
    invite: Invite,
    bluetooth: LocalLinkFactory | None,
    rendezvous: Rendezvous | None = None,
) -> Link:
    """Race the invite's addresses and the broker, then try Bluetooth. Raises `OperatorError`."""
    failures, may_be_host = [], True
    chain_id = invite.lobby_id if invite.group else NO_CHAIN

    async def dial_one(text: str) -> Link:
        nonlocal may_be_host
        try:
            return await dial(
                parse_address(text),
                credentials_of(keys, chain_id),
                invite.prologue,
                lambda key: key == invite.host,
                Counters(),
            )
        except LinkRefused as error:
            failures.append(f"{text}: {error.fault}")
            may_be_host = may_be_host and error.fault is not LinkFault.HANDSHAKE
            raise

    attempts = [partial(dial_first, dialable(invite.addresses), dial_one)]
    if rendezvous is not None:
        credentials = credentials_of(keys, chain_id)
        attempts.append(
            partial(
                dial_brokered, rendezvous, invite.host, credentials, invite.prologue, Counters()
            )
        )
    with suppress(LinkRefused):
        return await dial_first(attempts, lambda attempt: attempt())
    if bluetooth is not None:
        try:
            return await bluetooth(invite.prologue, chain_id).dial(invite.host)
        except LinkRefused as error:
            failures.append(f"Bluetooth: {error.fault}")
            may_be_host = True
    if rendezvous is not None:
        raise OperatorError(
            relay_outage(rendezvous)
            or "the host is not responding through the relay: ask whether the table is still open"
        )
    addresses = " or ".join(invite.addresses)
    if not may_be_host:
        raise OperatorError(
            f"the node at {addresses} does not recognize this invite: the table has started, "
            "or the host opened a new one; ask for a new invite"
        )
    raise OperatorError(
        f"the host is not responding ({'; '.join(failures)}): ask whether the table is still open; "
        "from another network, you need an invite for internet play (`host --internet`)"
    )


async def _run_exchange(
    link: Link,
    role: str,
    envelope: bytes,
    handle: MessageHandler[T],
    save_and_confirm: Callable[[T], Saved],
) -> T | OperatorError | LinkClosed:
    """Send a join request over `link`, process the responses, and save the result.

    `role` names the remote side in error messages. Errors are returned, not raised.
    """
    outcome: T | OperatorError | LinkClosed
    try:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(link.keep_alive)
            receive = _read_ahead(link, nursery)
            try:
                await link.send([lobby_frame(LobbyFrameType.JOIN, envelope)])
                outcome = await _receive_result(link, receive, role, handle)
                await _confirm_saved(link, receive, save_and_confirm(outcome))
            except DecodeError as error:
                outcome = OperatorError(f"the {role} sent a malformed message: {error}")
            except (OperatorError, LinkClosed) as error:
                outcome = error
            nursery.cancel_scope.cancel()
    finally:
        await link.aclose()
    return outcome


def _read_ahead(link: Link, nursery: trio.Nursery) -> Receiver:
    """Read `link` in a task of `nursery`, and return the replacement for `link.receive`.

    A link notices keepalives only while it is read. A slow computer that stopped reading to check
    the rules would reach the idle timeout, and cancel the start of the table each time.
    """
    sender, batches = trio.open_memory_channel[list[bytes] | LinkClosed](READ_AHEAD_BATCHES)

    async def read() -> None:
        try:
            while True:
                await sender.send(await link.receive())
        except LinkClosed as error:
            while True:  # Every further call of `receive` fails too.
                await sender.send(error)

    async def receive() -> list[bytes]:
        if isinstance(batch := await batches.receive(), LinkClosed):
            raise batch
        return batch

    nursery.start_soon(read)
    return receive


async def _receive_result(link: Link, receive: Receiver, role: str, handle: MessageHandler[T]) -> T:
    """Pass messages to `handle` until it returns a result.

    Raises:
        OperatorError: The remote side refuses or does not respond.
        DecodeError: A message is malformed.
    """
    with trio.move_on_after(JOIN_TIMEOUT_SECONDS) as timeout:
        frames = await receive()
    if timeout.cancelled_caught:
        raise OperatorError(f"the {role} did not respond to the join request")
    while True:
        for frame in frames:
            if len(frame) > LOBBY_FRAME_BYTES_MAX:
                raise DecodeError(f"message of {len(frame)} bytes is too large")
            frame_type, body = frame[0], frame[1:]
            if frame_type == LobbyFrameType.REFUSED:
                reason = decode_as(body, LobbyRefusal).reason
                printable = "".join(char for char in reason if char.isprintable())
                raise OperatorError(f"the {role} refused: {printable}")
            if (result := await handle(link, frame_type, body)) is not None:
                return result
        frames = await receive()


async def _confirm_saved(link: Link, receive: Receiver, saved: Saved) -> None:
    """Confirm that the table is saved, then wait briefly for the remote side to disconnect.

    Closing a socket that has unread data could discard the confirmation.
    """
    with trio.move_on_after(CLOSE_TIMEOUT_SECONDS), contextlib.suppress(LinkClosed):
        await link.send([lobby_frame(LobbyFrameType.SAVED, saved)])
        while True:
            await receive()


@dataclass
class _LobbyClient:
    """A joiner's state in the lobby protocol. It is preserved across reconnects to the host."""

    keys: Keys
    invite: Invite
    request: Join
    on_change: Callable[[LobbyView], None]
    validate_params: Callable[[bytes], str | None] | None
    on_descriptor: Callable[[Descriptor], None]
    descriptor: Descriptor | None = None

    async def handle(self, link: Link, frame_type: int, body: bytes) -> Table | None:
        """Handle one message from the host. Raises `OperatorError` or `DecodeError`."""
        match frame_type:
            case LobbyFrameType.WAITING:
                decode_as(body, AwaitingApproval)
                self.on_change(LobbyView("", 0, (), (self.request.member.nickname,)))
            case LobbyFrameType.ROOM:
                room = decode_as(body, RoomMessage)
                _check_room(room, self.invite)
                versions = {"the host": link.peer_version, self.request.member.nickname: VERSION}
                view = LobbyView(
                    "", room.seats, room.nicknames, version_text=versions_text(versions),
                    guests=room.guests, preview=next(iter(room.preview), None),
                )  # fmt: skip
                self.on_change(view)
            case LobbyFrameType.DESCRIPTOR:
                descriptor = decode_as(body, Descriptor)
                _check_descriptor(descriptor, self.request, self.invite)
                if self.validate_params is not None:
                    await _check_params(descriptor, self.validate_params)
                self.on_descriptor(descriptor)
                self.descriptor = descriptor
                accept = sign_accept(self.keys, descriptor)
                with suppress(LinkClosed):  # The table may have arrived before the link closed.
                    await link.send([lobby_frame(LobbyFrameType.ACCEPT, accept)])
            case LobbyFrameType.TABLE:
                return _check_table(decode_as(body, TableMessage), self.descriptor)
            case _:
                raise DecodeError(f"unexpected frame type {frame_type} from the host")
        return None


def _check_room(room: RoomMessage, invite: Invite) -> None:
    """Raise `OperatorError` unless all names are valid and the preview matches the invite."""
    for name in (*room.nicknames, *room.guests):
        if problem := validate_name("nickname", name):
            raise OperatorError(f"the host sent an invalid player list: {problem}")
    for preview in room.preview:
        if problem := validate_name("table name", preview.name):
            raise OperatorError(f"the host sent invalid table parameters: {problem}")
        if lobby_id_of(invite.host, preview) != invite.lobby_id:
            raise OperatorError("the host sent table parameters that do not match the invite")


async def _check_params(
    descriptor: Descriptor, validate_params: Callable[[bytes], str | None]
) -> None:
    """Raise `OperatorError` if this node does not accept the descriptor's game parameters."""
    # Checking unusual house rules takes seconds, so use a thread to keep the link alive.
    if problem := await trio.to_thread.run_sync(validate_params, descriptor.params):
        raise OperatorError(f"cannot accept the rules of {descriptor.name!r}: {problem}")


def _check_descriptor(descriptor: Descriptor, request: Join, invite: Invite) -> None:
    """Raise `OperatorError` unless the descriptor is valid and matches the invite and this node."""
    if problem := validate_descriptor(descriptor):
        raise OperatorError(f"the host sent invalid table parameters: {problem}")
    if lobby_id_of(invite.host, descriptor) != invite.lobby_id:
        raise OperatorError("the host sent table parameters that do not match the invite")
    if descriptor.continues:
        raise OperatorError("the host sent table parameters that continue an earlier game")
    if not (descriptor.keeps_stacks or has_fresh_stacks(descriptor)):
        raise OperatorError("the host sent table parameters with stacks other than the buy-in")
    if request.member not in descriptor.members:
        raise OperatorError("the host sent table parameters that omit your seat or your keys")
    if (descriptor.members.index(request.member) in descriptor.validators) != request.votes:
        raise OperatorError("the host sent table parameters that change whether you have a vote")
    if all(member.identity != invite.host for member in descriptor.members):
        raise OperatorError("the host sent table parameters that omit the host")


def _check_table(message: TableMessage, descriptor: Descriptor | None) -> Table:
    if descriptor is None or message.chain_id != chain_id_of(descriptor):
        raise OperatorError("the host started a different table than the one you agreed to")
    table = Table(descriptor, message.accepts, message.addresses)
    if problem := table.validate():
        raise OperatorError(f"the host sent an invalid table: {problem}")
    return table


@dataclass
class _AdmissionClient:
    """A newcomer's state while it joins a running table. It is reset on each reconnect."""

    keys: Keys
    invite: Invite
    on_wait: Callable[[AwaitingApproval], None]
    validate_params: Callable[[bytes], str | None]
    descriptor: Descriptor | None = None
    table: Table | None = None
    entries: list[AddressEntry] = field(default_factory=list)
    last_response_at: float = -math.inf

    def reset(self) -> None:
        """Discard the data from the previous link, because each new link resends all of it."""
        self.descriptor = self.table = None
        self.entries.clear()

    async def handle(self, _: Link, frame_type: int, body: bytes) -> Admitted | None:
        """Handle one message from the inviting member. Raises `OperatorError` or `DecodeError`."""
        self.last_response_at = trio.current_time()
        match frame_type:
            case LobbyFrameType.WAITING:
                self.on_wait(decode_as(body, AwaitingApproval))
            case LobbyFrameType.DESCRIPTOR:
                descriptor = decode_as(body, Descriptor)
                if chain_id_of(descriptor) != self.invite.lobby_id:
                    raise OperatorError(
                        "the member sent a different table than the one in the invite"
                    )
                if descriptor.group != self.invite.group:
                    raise OperatorError("the member sent a table of a different group")
                await _check_params(descriptor, self.validate_params)
                self.descriptor = descriptor
            case LobbyFrameType.TABLE:
                self._handle_table(decode_as(body, TableMessage))
            case LobbyFrameType.CONTACTS:
                return self._handle_contacts(decode_as(body, Contacts))
            case _:
                raise DecodeError(f"unexpected frame type {frame_type} from the member")
        return None

    def _handle_table(self, message: TableMessage) -> None:
        if self.descriptor is None:
            raise DecodeError("the table arrived before its descriptor")
        table = Table(self.descriptor, message.accepts, message.addresses)
        if problem := table.validate():
            raise OperatorError(f"the member sent an invalid table: {problem}")
        self.table = table

    def _handle_contacts(self, message: Contacts) -> Admitted | None:
        table = self.table
        if table is None or message.first != len(self.entries):
            raise DecodeError("the member list arrived out of order")
        for entry in message.entries:
            if problem := validate_address_entry(table.chain_id, entry):
                raise OperatorError(f"the member sent an invalid member list: {problem}")
        self.entries += message.entries
        if len(self.entries) < message.count:
            return None
        genesis_members = [(entry.identity, entry.nickname) for entry in genesis_entries(table)]
        if [
            (entry.identity, entry.nickname) for entry in self.entries[: len(genesis_members)]
        ] != genesis_members:
            raise OperatorError("the member sent a member list that omits genesis members")
        if len({entry.identity for entry in self.entries}) < len(self.entries):
            raise OperatorError("the member sent a member list with a duplicate member")
        own_identity = self.keys.identity.public_key
        if all(entry.identity != own_identity for entry in self.entries[len(genesis_members) :]):
            raise OperatorError("the member sent a member list that omits you")
        return Admitted(table, tuple(self.entries))
