"""Targets: frames on an authenticated link to a running node, to a lobby and to a joiner."""

import os
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager, suppress
from typing import NamedTuple

import trio
from msgspec.structs import replace

from consensus.crypto.signing import Domain, key_id, sign_envelope
from consensus.encoding import encode
from consensus.protocol.messages import FrameType
from netsim.cluster.genesis import build_signed_table, member_keys
from netsim.model.host import WALL_MS_START
from node.control.control_socket import open_control
from node.game.params import GameParams, encode_params
from node.group.next_table.terms import continuing_terms
from node.group.presence import (
    Answer,
    Computer,
    Consent,
    LobbyDescription,
    Presence,
    SignedRequest,
    Terms,
    presence_frame,
)
from node.group.roles.lobby_host import NewTable
from node.lifecycle.node import AtHome, Hosting, Node, NodeOptions
from node.network.address_book import AddressEntry, PeerAddrs, genesis_entries
from node.network.forwarding import Direction, forwarding_frame
from node.network.hole_punching import ObservedAddresses
from node.network.invite import Invite
from node.replica.genesis import (
    NONCE_BYTES,
    Join,
    build_descriptor,
    lobby_id_of,
)
from node.results.result_exchange import (
    GetResult,
    ResultChunk,
    ResultOffer,
    ResultOffers,
    result_frame,
)
from node.runtime.runtime import ProtocolRuntime
from node.storage.config import Config, DataDir
from node.storage.keystore import Keys, credentials_of
from node.storage.table_file import Table, member_of, sign_accept, sign_join
from tests.fuzz.structure import Attacker
from tests.fuzz.target import Sandbox, Target
from tests.node.nodes import run_node
from transport.base import Address, Counters, LinkClosed, LinkRefused
from transport.link import NO_CHAIN, Link, open_link
from transport.stream_carrier import StreamCarrier

MEMBERS = member_keys(bytes([number]) * 32 for number in (1, 2, 3))
"""The node under test, the attacker and an absent member."""
STRANGER = Keys(b"s" * 32)
FRAME_SECONDS = 0.3
FRAMES_MAX = 40


def table_of(members: Sequence[Keys], address: str = "127.0.0.1:1") -> Table:
    addresses = [(address,), *[()] * (len(members) - 1)]
    return build_signed_table(members, encode_params(GameParams()), addresses=addresses)


TABLE = table_of(MEMBERS)
GROUP, NONCE = TABLE.descriptor.group, TABLE.descriptor.nonces[0]
SECRET = MEMBERS[0].invite_secret(GROUP, b"")
TERMS = Terms(TABLE.descriptor.name, TABLE.descriptor.params)
COMPUTERS = tuple(Computer(member, ("192.0.2.2:7002",)) for member in TABLE.descriptor.members)
SAM = Computer(member_of(STRANGER, "Sam"), ("192.0.2.1:7001", "sam.example:7"))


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


@asynccontextmanager
async def _node_at_home(sandbox: Sandbox, keys: Keys) -> AsyncIterator[Node]:
    """Yield a node that agrees to every lobby. It draws `NONCE`, so that a seed can contain it."""
    urandom = os.urandom
    sandbox.patch.setattr(
        os, "urandom", lambda size: NONCE if size == NONCE_BYTES else urandom(size)
    )
    node = Node(DataDir(sandbox.directory), NodeOptions(has_home=True, confirms=True), keys)
    async with node.running():
        yield node


async def _open_link(
    stream: trio.SocketStream, keys: Keys, chain_id: bytes, *, initiator: bool = True
) -> Link:
    carrier, credentials = StreamCarrier(stream, "node"), credentials_of(keys, chain_id)
    return await open_link(
        carrier, credentials, GROUP, lambda _: True, Counters(), initiator=initiator
    )


async def _send(link: Link, data: bytes) -> list[bytes]:
    """Send a frame unless it is empty, and return the replies."""
    replies: list[bytes] = []
    with suppress(LinkClosed), trio.move_on_after(FRAME_SECONDS):
        await link.send([data] if data else [])
        while True:
            replies += await link.receive()
    return replies


def request_of(chain_id: bytes, guest: int = 0) -> SignedRequest:
    return SignedRequest(sign_join(STRANGER, chain_id, Join(SAM.member, guest)), is_invited=1)


class NodeAttack(NamedTuple):
    is_member: bool
    frames: list[bytes]


def _node_seeds() -> Iterator[NodeAttack]:
    member, absent = MEMBERS[1].identity, MEMBERS[2].identity.public_key
    announcement = encode(PeerAddrs(WALL_MS_START, ("192.0.2.2:7002",), "192.0.2.2:7777"))
    signed = sign_envelope(member, Domain.PEER_ADDRS, TABLE.chain_id, announcement)
    terms, asking = (
        continuing_terms(TABLE.descriptor, TABLE.chain_id),
        (request_of(TABLE.chain_id),),
    )
    consent = Consent(terms, NONCE, 1, (absent,), (TABLE.descriptor,), TABLE.accepts[1])
    presence = Presence(
        COMPUTERS[1], TABLE.chain_id, (TABLE.record,), ("player 1",), ("player 1",),
        removed=(key_id(absent),), consent=(consent,), requests=asking, declined=(bytes(32),),
    )  # fmt: skip
    frames = [
        bytes((FrameType.PEER_ADDRS,)) + signed,
        ObservedAddresses((Address("192.0.2.2", 7002),), is_request=True).to_frame(),
        *(forwarding_frame(direction, absent, bytes(32)) for direction in Direction),
        presence_frame(presence),
        result_frame(GetResult(TABLE.chain_id, 0)),
        result_frame(ResultOffers((ResultOffer(bytes(32), 9, bytes(32)),))),
        result_frame(ResultChunk(b"result")),
    ]
    attacker = Attacker(TABLE.chain_id, member, STRANGER.identity)
    yield NodeAttack(True, [*map(attacker.unsign, frames)])
    newcomer = Presence(SAM, requests=asking, secret=SECRET)
    yield NodeAttack(False, [attacker.unsign(presence_frame(newcomer))])


def _feed_node(attack: NodeAttack, sandbox: Sandbox) -> bool:
    attacker = Attacker(TABLE.chain_id, MEMBERS[1].identity, STRANGER.identity)

    async def main() -> bool:
        async with (
            running_node(sandbox, MEMBERS) as (runtime, address, _),
            await trio.open_tcp_stream(*address) as stream,
            await open_control(sandbox.directory) as control,
        ):
            keys = MEMBERS[1] if attack.is_member else STRANGER
            link = await _open_link(stream, keys, TABLE.chain_id if attack.is_member else NO_CHAIN)
            for data in attack.frames[:FRAMES_MAX]:
                await _send(link, attacker.sign(data))
            view = await control.view()
            assert not runtime.ended.is_set()
        return bool(view.join_requests)

    return sandbox.run_async(main)


def _lobby_seeds() -> Iterator[list[bytes]]:
    members = COMPUTERS[0].member, SAM.member
    names = [member.nickname for member in members]
    draft = build_descriptor(TERMS.name, NONCE, members, TERMS.params, people=names)
    asking = Presence(SAM, requests=(request_of(lobby_id_of(GROUP)),), secret=SECRET)
    clicked, signed = (
        Consent(TERMS, NONCE),
        Consent(TERMS, NONCE, accept=sign_accept(STRANGER, draft)),
    )
    presences = (
        replace(asking, consent=consent, serial=serial)
        for serial, consent in enumerate(((), (clicked,), (signed,)))
    )
    yield [
        *map(Attacker(lobby_id_of(GROUP), STRANGER.identity).unsign, map(presence_frame, presences))
    ]


def _feed_lobby(frames: list[bytes], sandbox: Sandbox) -> bool:
    attacker = Attacker(lobby_id_of(GROUP), STRANGER.identity)

    async def main() -> bool:
        async with _node_at_home(sandbox, MEMBERS[0]) as node:
            address = sandbox.free_address()
            plan = NewTable(name=TERMS.name, params=TERMS.params, seats=2, group=GROUP)
            node.host(Config(nickname="player 0", listen=address), plan)
            await node.stage.wait_for(lambda stage: isinstance(stage, Hosting))
            async with await trio.open_tcp_stream(*address) as stream:
                link = await _open_link(stream, STRANGER, NO_CHAIN)
                for data in frames[:FRAMES_MAX]:
                    await _send(link, attacker.sign(data))
            assert not isinstance(node.stage.value, AtHome), "a stranger has closed the lobby"
        return bool(node.data_dir.table_ids())

    return sandbox.run_async(main)


def joiner_presences() -> Iterator[Presence]:
    """Yield what the host of `TABLE` tells a founder, from the first lobby to the signed table."""
    names = tuple(computer.member.nickname for computer in COMPUTERS)
    room = LobbyDescription(
        TERMS, 3, COMPUTERS, TABLE.descriptor.stacks, (*names, "Pia"), (bytes(8),)
    )
    lobby = Presence(COMPUTERS[0], hosted=(room,), answer=(Answer(0, 1),))
    yield lobby
    yield replace(lobby, consent=(Consent(TERMS, NONCE, 1, (), (TABLE.descriptor,)),), serial=1)
    yield Presence(COMPUTERS[0], TABLE.chain_id, (TABLE.record,), serial=2)


class JoinerAttack(NamedTuple):
    is_founder: bool
    frames: list[bytes]


def _joiner_seeds() -> Iterator[JoinerAttack]:
    yield JoinerAttack(True, [*map(presence_frame, joiner_presences())])
    entries = (*genesis_entries(TABLE), AddressEntry(SAM.identity, "Sam", ()))
    waiting = Presence(COMPUTERS[0], TABLE.chain_id, (TABLE.record,), answer=(Answer(1, 2),))
    admitted = replace(waiting, answer=(Answer(members=entries),), serial=1)
    yield JoinerAttack(False, [presence_frame(waiting), presence_frame(admitted)])


def _feed_joiner(attack: JoinerAttack, sandbox: Sandbox) -> bool:
    keys, name = (MEMBERS[1], "player 1") if attack.is_founder else (STRANGER, "Sam")
    frames, is_done = attack.frames[:FRAMES_MAX], trio.Event()

    async def serve(stream: trio.SocketStream) -> None:
        async with stream:
            with suppress(LinkRefused):
                chain_id = NO_CHAIN if attack.is_founder else TABLE.chain_id
                link = await _open_link(stream, MEMBERS[0], chain_id, initiator=False)
                while frames:
                    await _send(link, frames.pop(0))
        is_done.set()

    async def main() -> bool:
        async with trio.open_nursery() as nursery, _node_at_home(sandbox, keys) as node:
            address = await sandbox.serve(serve, nursery)
            invite = Invite(GROUP, COMPUTERS[0].identity, SECRET, (str(address),))
            node.join(Config(nickname=name, listen=sandbox.free_address()), invite)
            await is_done.wait()
            nursery.cancel_scope.cancel()
        return bool(node.data_dir.table_ids())

    return sandbox.run_async(main)


NODE_FRAMES = Target(NodeAttack, _node_seeds, _feed_node, weight=3)
LOBBY_FRAMES = Target(list[bytes], _lobby_seeds, _feed_lobby)
JOINER_FRAMES = Target(JoinerAttack, _joiner_seeds, _feed_joiner)
