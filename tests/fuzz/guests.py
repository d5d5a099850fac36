"""Targets: a guest's requests to a running node, over HTTP and through a relay (PROTOCOL 14.7)."""

import random
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, suppress
from typing import Annotated, NamedTuple

import msgspec
import trio

from netsim.model.broker import SimulatedBrokers
from node.app.page import NodePages
from node.app.requests import ROUTES
from node.game.craps.bets import CrapsBet
from node.game.operations import (
    Leave,
    PassDice,
    PlaceBet,
    PlaceBets,
    Ready,
    Rebuy,
    Reduce,
    Roll,
    Sit,
    TakeDown,
    Working,
)
from node.group.desk import Approves
from node.lifecycle.node import NodeOptions
from node.replica.genesis import Join
from node.replica.mempool import AnyOperation, sign_action
from node.storage.config import Config, DataDir
from node.storage.keystore import credentials_of
from node.storage.table_file import member_of, sign_join
from node.web.guest_gateway import GUEST_HEADER, HANDSHAKE, FrameKind, Gateway
from node.web.guests import GuestServer
from node.web.http import HttpServer
from node.web.routes import API
from tests.fuzz.links import STRANGER, table_of
from tests.fuzz.structure import Attacker
from tests.fuzz.target import Sandbox, Target
from tests.node.nodes import running_node
from tests.node.web.link_client import GROUP_SECRET, NODE, TOPIC, LinkClient

CHAIN_ID = table_of([NODE]).chain_id
GUEST = Attacker(CHAIN_ID, STRANGER.identity)
BODY_LENGTH = b"<length>"
"""In a request's head, this stands for the length of its body."""
INVITE = NODE.invite_secret(table_of([NODE]).descriptor.group, b"").hex()
REQUEST_SECONDS = 0.4
REQUESTS_MAX = 20


class GuestRequest(NamedTuple):
    """Over HTTP, `head` is the head of a request. Through a relay, it is its path and query."""

    kind: Annotated[int, msgspec.Meta(ge=0, le=255)]
    head: bytes
    body: bytes


def _requests() -> Iterator[list[GuestRequest]]:
    def request(kind: int, target: str, body: bytes = b"") -> GuestRequest:
        return GuestRequest(kind, f"{API}/{target}".encode(), GUEST.unsign(body))

    def action(seq: int, *operations: AnyOperation) -> GuestRequest:
        envelope = sign_action(STRANGER.identity, CHAIN_ID, 1, seq, operations).envelope
        return request(FrameKind.POST, "actions", envelope)

    join = sign_join(STRANGER, CHAIN_ID, Join(member_of(STRANGER, "Sam"), guest=1))
    viewer, place = f"as={STRANGER.identity.public_key.hex()}", (0, CrapsBet.PLACE, 6)
    yield [
        request(FrameKind.POST, f"join?chain={CHAIN_ID.hex()}&invite={INVITE}&withdraw=0", join),
        action(1, Sit(0), PlaceBet(0, CrapsBet.PASS, 0, 10)),
        action(
            2,
            PlaceBets(0, ((CrapsBet.PLACE, 6, 12), (CrapsBet.FIELD, 0, 5))),
            Reduce(*place, 6),
            Working(*place, 1),
        ),
        action(3, TakeDown(*place), Ready(0), Roll(0), Rebuy(), PassDice(0), Leave(0)),
        request(FrameKind.STREAM, f"table?{viewer}"),
    ]
    targets = ("app", f"table?{viewer}", "odds?bet=field", "report", "standings.csv")
    yield [
        *(
            request(FrameKind.GET, target)
            for target in (*targets, "rolls/1?session=0", "proofs/seat?chain=00&slot=1")
        ),
        request(FrameKind.GET, "failover-frame"),
    ]


@asynccontextmanager
async def _guest_server(sandbox: Sandbox) -> AsyncIterator[tuple[GuestServer, trio.Nursery]]:
    address, data_dir = sandbox.free_address(), DataDir(sandbox.directory)
    table, config = table_of([NODE], str(address)), Config(nickname="player 0", listen=address)
    options = NodeOptions(approves=Approves.INVITED)
    async with (
        running_node(data_dir, table, NODE, config, options) as node,
        trio.open_nursery() as nursery,
    ):
        pages = NodePages(node, ROUTES)
        nursery.start_soon(pages.run)
        server = await pages.wait_for_guests()
        pages.feed.guest_address = f"{sandbox.host}:7777"
        (await node.at_table()).place.group.serve_phones(serves=True)
        yield server, nursery
        await pages.feed.page_state(STRANGER.identity.public_key)  # The node still responds.
        nursery.cancel_scope.cancel()


def _http_seeds() -> Iterator[list[GuestRequest]]:
    def as_http(kind: int, target: bytes, body: bytes) -> GuestRequest:
        method = b"POST" if kind == FrameKind.POST else b"GET"
        accepts = b"text/event-stream" if kind == FrameKind.STREAM else b"*/*"
        head = (
            b"%b %b HTTP/1.1\r\nHost: [::1]:7777\r\nOrigin: http://[::1]:7777\r\n"
            b"Accept: %b\r\nContent-Length: %b\r\n\r\n"
        ) % (method, target, accepts, BODY_LENGTH)
        return GuestRequest(0, head, body)

    playing, reading = _requests()
    reading.append(GuestRequest(FrameKind.GET, f"/guests.svg?invite={INVITE}".encode(), b""))
    for requests in (playing, reading):
        yield [as_http(*request) for request in requests]


def _feed_http(requests: list[GuestRequest], sandbox: Sandbox) -> bool:
    responses = bytearray()

    async def read(stream: trio.SocketStream) -> None:
        with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
            async for data in stream:
                responses.extend(data)

    async def main() -> None:
        async with _guest_server(sandbox) as (server, nursery):
            http = HttpServer(server.handle_request, server.budget)
            address = await sandbox.serve(http.handle, nursery)
            async with await trio.open_tcp_stream(*address) as stream:
                nursery.start_soon(read, stream)
                for _, head, body in requests[:REQUESTS_MAX]:
                    signed = GUEST.sign(body)
                    with suppress(trio.BrokenResourceError), trio.move_on_after(REQUEST_SECONDS):
                        await stream.send_all(
                            head.replace(BODY_LENGTH, b"%d" % len(signed)) + signed
                        )
                    await trio.sleep(REQUEST_SECONDS)

    sandbox.run_async(main)
    # A well-formed request can still be for a roll that does not exist, or for the owner's route.
    return b"HTTP/1.1 200" in responses and b"HTTP/1.1 400" not in responses


def _gateway_seeds() -> Iterator[list[GuestRequest]]:
    playing, reading = _requests()
    control = (FrameKind.PING, FrameKind.SEAT, FrameKind.CANCEL)
    yield [
        playing[0],
        playing[-1],
        *reading,
        *(GuestRequest(kind, bytes(96), b"") for kind in control),
    ]


def _feed_gateway(requests: list[GuestRequest], sandbox: Sandbox) -> bool:
    async def main() -> bool:
        brokers = SimulatedBrokers(1, random.Random(1))
        async with _guest_server(sandbox) as (server, nursery), brokers[0].connect() as session:
            gateway = Gateway(
                brokers.urls, GROUP_SECRET, credentials_of(NODE), server.handle_api, server.budget,
                is_seated=server._is_seated, connect=brokers.connect,
            )  # fmt: skip
            nursery.start_soon(gateway.run)
            await trio.sleep(1)
            client = await LinkClient(STRANGER).connect(session)
            for kind, head, body in requests[:REQUESTS_MAX]:
                session.publish(TOPIC, client.id + head + body)  # Anyone can publish this.
                session.publish(TOPIC, GUEST_HEADER.pack(head, HANDSHAKE) + body)
                client.send(kind, head + b"\n" + GUEST.sign(body))  # type: ignore[arg-type]
                await trio.sleep(REQUEST_SECONDS)
            return len(gateway._links) == 1

    return sandbox.run_async(main)


GUEST_HTTP = Target(list[GuestRequest], _http_seeds, _feed_http, weight=3)
GUEST_GATEWAY = Target(list[GuestRequest], _gateway_seeds, _feed_gateway, weight=2)
