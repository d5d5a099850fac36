"""Targets: frames on an authenticated link to a running node, to a lobby and to a joiner."""

from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager, suppress
from typing import NamedTuple

import trio
from msgspec.structs import replace

from consensus.crypto.signing import Domain, sign_envelope
from consensus.encoding import decode_as, encode
from consensus.protocol.messages import FrameType
from netsim.cluster.genesis import build_signed_table, member_keys
from netsim.model.host import WALL_MS_START
from node.admission.join import join, join_running_table
from node.admission.lobby_messages import (
    AwaitingApproval,
    Contacts,
    LobbyFrameType,
    RoomMessage,
    Saved,
    TableMessage,
)
from node.control.control_socket import open_control
from node.errors import OperatorError
from node.game.params import GameParams, encode_params
from node.game.registry import validate_offered_params
from node.group.next_game import NEXT_GAME_FRAME, Consent, Founded, Founder, same_terms
from node.lifecycle.result_exchange import (
    GetResult,
    ResultChunk,
    ResultOffer,
    ResultOffers,
    result_frame,
)
from node.network.address_book import AddressEntry, PeerAddrs, genesis_entries
from node.network.forwarding import Direction, forwarding_frame
from node.network.frames import ServiceFrame
from node.network.hole_punching import ObservedAddresses
from node.network.invite import LOBBY_INVITE, TABLE_INVITE, Invite, format_invite, parse_invite
from node.replica.genesis import Descriptor, Join, chain_id_of, lobby_id_of
from node.runtime.runtime import ProtocolRuntime
from node.storage.config import Config, DataDir
from node.storage.keystore import Keys, credentials_of
from node.storage.table_file import Accept, Table, member_of, sign_join
from tests.fuzz.structure import Attacker
from tests.fuzz.target import Sandbox, Target
from tests.node.admission.lobbies import Lobby, frame
from tests.node.nodes import run_node
from transport.base import Address, Counters, LinkClosed, LinkRefused, parse_address
from transport.link import Link, open_link
from transport.stream_carrier import StreamCarrier

MEMBERS = member_keys(bytes([number]) * 32 for number in (1, 2, 3))
"""The node under test, the attacker and an absent member."""
STRANGER = Keys(b"s" * 32)
SECRET, CHAIN_ID = b"<invite  secret>", b"<chain id>".ljust(32)
"""In an input, these stand for values that differ in each run."""
FRAME_SECONDS = 0.3
FRAMES_MAX = 40


def table_of(members: Sequence[Keys], address: str = "127.0.0.1:1") -> Table:
    addresses = [(address,), *[()] * (len(members) - 1)]
    return build_signed_table(members, encode_params(GameParams()), addresses=addresses)


TABLE = table_of(MEMBERS)


@asynccontextmanager
async def running_node(
    sandbox: Sandbox, members: Sequence[Keys]
) -> AsyncIterator[tuple[ProtocolRuntime, Address, trio.Nursery]]:
    """Run the first member's node. Yield it, its address and a nursery that ends with it."""
    address = sandbox.free_address()
    config = Config(nickname="player 0", listen=address)
    table, data_dir = table_of(members, str(address)), DataDir(sandbox.directory)
    async with trio.open_nursery() as nursery:
        node = await nursery.start(run_node, data_dir, table, members[0], config)
        yield (await node.at_table()).runtime, address, nursery
        nursery.cancel_scope.cancel()


async def _open_link(
    stream: trio.SocketStream, keys: Keys, prologue: bytes, *, initiator: bool = True
) -> Link:
    carrier, credentials = StreamCarrier(stream, "node"), credentials_of(keys, TABLE.chain_id)
    return await open_link(
        carrier, credentials, prologue, lambda _: True, Counters(), initiator=initiator
    )


async def _send(link: Link, data: bytes) -> list[bytes]:
    """Send a frame unless it is empty, and return the replies."""
    replies: list[bytes] = []
    with suppress(LinkClosed), trio.move_on_after(FRAME_SECONDS):
        await link.send([data] if data else [])
        while True:
            replies += await link.receive()
    return replies


def _join_frame(keys: Keys, chain_id: bytes) -> bytes:
    request = Join(SECRET, member_of(keys, "Sam"), ("192.0.2.1:7001", "sam.example:7"))
    return frame(LobbyFrameType.JOIN, sign_join(keys, chain_id, request))


class NodeAttack(NamedTuple):
    is_member: bool
    frames: list[bytes]


def _node_seeds() -> Iterator[NodeAttack]:
    member, absent = MEMBERS[1].identity, MEMBERS[2].identity.public_key
    announcement = encode(PeerAddrs(WALL_MS_START, ("192.0.2.2:7002",), "192.0.2.2:7777"))
    signed = sign_envelope(member, Domain.PEER_ADDRS, TABLE.chain_id, announcement)
    join_frame, delegated = (
        _join_frame(STRANGER, TABLE.chain_id),
        bytes((ServiceFrame.DELEGATED_INVITE,)),
    )
    founders = [Founder(keys, ("192.0.2.2:7002",), 1, b"") for keys in TABLE.descriptor.members]
    consent = Consent(same_terms(TABLE), 1, founders[1], (founders[2],), (absent,))
    founded = Founded(TABLE.descriptor, TABLE.accepts, TABLE.addresses)
    frames = [
        bytes((FrameType.PEER_ADDRS,)) + signed,
        ObservedAddresses((Address("192.0.2.2", 7002),), is_request=True).to_frame(),
        *(forwarding_frame(direction, absent, bytes(32)) for direction in Direction),
        *(delegated + payload for payload in (bytes(16), join_frame[1:], bytes(32), bytes(33))),
        *(bytes((NEXT_GAME_FRAME,)) + encode(body) for body in (consent, founded)),
        result_frame(GetResult(TABLE.chain_id, 0)),
        result_frame(ResultOffers((ResultOffer(bytes(32), 9, bytes(32)),))),
        result_frame(ResultChunk(b"result")),
    ]
    attacker = Attacker(TABLE.chain_id, member, STRANGER.identity)
    yield NodeAttack(True, [*map(attacker.unsign, frames)])
    yield NodeAttack(False, [attacker.unsign(join_frame)])


def _feed_node(attack: NodeAttack, sandbox: Sandbox) -> bool:
    attacker = Attacker(TABLE.chain_id, MEMBERS[1].identity, STRANGER.identity)

    async def main() -> bool:
        async with (
            running_node(sandbox, MEMBERS) as (runtime, address, _),
            await trio.open_tcp_stream(*address) as stream,
            await open_control(sandbox.directory) as control,
        ):
            secret = parse_invite(runtime.invite()).secret
            keys = MEMBERS[1] if attack.is_member else STRANGER
            link = await _open_link(stream, keys, TABLE.descriptor.group)
            for data in attack.frames[:FRAMES_MAX]:
                await _send(link, attacker.sign(data.replace(SECRET, secret)))
            view = await control.view()
            assert not runtime.ended.is_set()
        return bool(view.join_requests)

    return sandbox.run_async(main)


def _lobby_seeds() -> Iterator[list[bytes]]:
    accept = sign_envelope(STRANGER.identity, Domain.ACCEPT, CHAIN_ID, encode(Accept(CHAIN_ID)))
    frames = (
        _join_frame(STRANGER, CHAIN_ID),
        frame(LobbyFrameType.ACCEPT, accept),
        frame(LobbyFrameType.SAVED, Saved(CHAIN_ID)),
    )
    yield [*map(Attacker(CHAIN_ID, STRANGER.identity).unsign, frames)]


def _feed_lobby(frames: list[bytes], sandbox: Sandbox) -> bool:
    async def main() -> bool:
        lobby = Lobby(2)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(lobby.host)
            await lobby.changed.wait()
            invite = parse_invite(lobby.invite)
            address, chain_id = parse_address(invite.addresses[0]), invite.lobby_id
            sandbox.reachable.add(address)
            async with await trio.open_tcp_stream(*address) as stream:
                link = await _open_link(stream, STRANGER, invite.prologue)
                for data in frames[:FRAMES_MAX]:
                    filled = data.replace(SECRET, invite.secret).replace(CHAIN_ID, chain_id)
                    signed = Attacker(chain_id, STRANGER.identity).sign(filled)
                    for reply in await _send(link, signed):
                        if reply[0] == LobbyFrameType.DESCRIPTOR:
                            chain_id = chain_id_of(decode_as(reply[1:], Descriptor))
            nursery.cancel_scope.cancel()
        return bool(lobby.tables)

    return sandbox.run_async(main)


class JoinerAttack(NamedTuple):
    is_running: bool
    frames: list[bytes]


def _joiner_seeds() -> Iterator[JoinerAttack]:
    descriptor = frame(LobbyFrameType.DESCRIPTOR, TABLE.descriptor)
    table = frame(
        LobbyFrameType.TABLE, TableMessage(TABLE.chain_id, TABLE.accepts, TABLE.addresses)
    )
    room = frame(LobbyFrameType.ROOM, RoomMessage(3, ("player 0", "player 1")))
    yield JoinerAttack(False, [room, descriptor, table])
    entries = (*genesis_entries(TABLE), AddressEntry(STRANGER.identity.public_key, "Sam", ()))
    contacts = frame(LobbyFrameType.CONTACTS, Contacts(len(entries), 0, entries))
    waiting = frame(LobbyFrameType.WAITING, AwaitingApproval(1, 2))
    yield JoinerAttack(True, [waiting, descriptor, table, contacts])


def _feed_joiner(attack: JoinerAttack, sandbox: Sandbox) -> bool:
    """The host chooses the invite, so it can make the invite match any descriptor."""
    descriptor, host = TABLE.descriptor, MEMBERS[0].identity.public_key
    for data in attack.frames:
        if data[:1] == bytes((LobbyFrameType.DESCRIPTOR,)):
            with suppress(ValueError):
                descriptor = decode_as(data[1:], Descriptor)
    invite = Invite(LOBBY_INVITE, lobby_id_of(host, descriptor), host, SECRET, (), 0)
    if attack.is_running:
        invite = Invite(TABLE_INVITE, TABLE.chain_id, host, SECRET, (), 1, TABLE.descriptor.group)
    saved: list[object] = []

    async def serve(stream: trio.SocketStream) -> None:
        with suppress(LinkRefused):
            link = await _open_link(stream, MEMBERS[0], invite.prologue, initiator=False)
            for data in attack.frames[:FRAMES_MAX]:
                await _send(link, data)

    async def main() -> bool:
        async with trio.open_nursery() as nursery:
            address = await sandbox.serve(serve, nursery)
            reachable = replace(invite, addresses=(str(address),))
            with suppress(OperatorError), trio.move_on_after(3):
                if attack.is_running:
                    await join_running_table(
                        STRANGER, "Sam", reachable, (), on_wait=lambda _: None,
                        save=saved.append, validate_params=validate_offered_params,
                    )  # fmt: skip
                else:
                    await join(
                        MEMBERS[1], "player 1", format_invite(reachable), (),
                        on_change=lambda _: None, save=saved.append,
                        validate_params=validate_offered_params,
                    )  # fmt: skip
            nursery.cancel_scope.cancel()
        return bool(saved)

    return sandbox.run_async(main)


NODE_FRAMES = Target(NodeAttack, _node_seeds, _feed_node, weight=3)
LOBBY_FRAMES = Target(list[bytes], _lobby_seeds, _feed_lobby)
JOINER_FRAMES = Target(JoinerAttack, _joiner_seeds, _feed_joiner)
