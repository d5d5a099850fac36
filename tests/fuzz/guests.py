"""Targets: a guest's requests to a running node: over HTTP, a WebSocket and a relay."""

import random
from base64 import b64encode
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
from node.group.admission.policy import Approves
from node.lifecycle.node import NodeOptions
from node.replica.genesis import Join
from node.replica.mempool import AnyOperation, sign_action
from node.storage.config import Config, DataDir
from node.storage.keystore import credentials_of
from node.storage.table_file import member_of, sign_join
from node.web.api.routes import API
from node.web.guests.server import GuestServer
from node.web.http.server import HttpServer
from node.web.site.gateway import GUEST_HEADER, HANDSHAKE, FrameKind, Gateway
from tests.fuzz.links import STRANGER, table_of
from tests.fuzz.structure import Attacker
from tests.fuzz.target import Sandbox, Target
from tests.harness import raw_socket as raw
from tests.node.nodes import running_node
from tests.node.web.link_client import GROUP_SECRET, NODE, TOPIC, LinkClient

CHAIN_ID = table_of([NODE]).chain_id
GUEST = Attacker(CHAIN_ID, STRANGER.identity)
BODY_LENGTH = b"<length>"
"""In a request's head, this stands for the length of its body."""
ENVELOPE = b"<envelope>"
"""In a message, this stands for the body in base64."""
INVITE = NODE.invite_secret(table_of([NODE]).descriptor.group, b"").hex()
PUBLIC_HOST = "table.example"
THROUGH_PROXY = 1
"""The `kind` of an HTTP request whose connection comes from the table's reverse proxy."""
REQUEST_SECONDS = 0.4
REQUESTS_MAX = 20


class GuestRequest(NamedTuple):
    """A request. `head` is the head of an HTTP request, a path and query, or a message.

    `kind` is a link's `FrameKind`, or the first byte of a WebSocket frame, or 0 for no framing.
    """

    kind: Annotated[int, msgspec.Meta(ge=0, le=255)]
    head: bytes
    body: bytes

    @property
    def message(self) -> bytes:
        """The head, with the signed body in it."""
        return self.head.replace(ENVELOPE, b64encode(GUEST.sign(self.body)), 1)


def _requests() -> Iterator[list[GuestRequest]]:
    def message(kind: str, body: bytes = b"", **fields: object) -> GuestRequest:
        fields |= {"envelope": ENVELOPE.decode()} if body else {}
        text = msgspec.json.encode({"type": kind} | fields)
        frame_kind = FrameKind.LIVE if kind == "hello" else FrameKind.MESSAGE
        return GuestRequest(frame_kind, text, GUEST.unsign(body))

    def action(seq: int, *operations: AnyOperation) -> GuestRequest:
        envelope = sign_action(STRANGER.identity, CHAIN_ID, 1, seq, operations).envelope
        return message("action", envelope, id=seq)

    join = sign_join(STRANGER, CHAIN_ID, Join(member_of(STRANGER, "Sam"), guest=1))
    key, chain, place = STRANGER.identity.public_key.hex(), CHAIN_ID.hex(), (0, CrapsBet.PLACE, 6)
    yield [
        message("hello", key=key, invite=INVITE),
        message("join", join, id=4, chain=chain, invite=INVITE, withdraw=False),
        action(1, Sit(0), PlaceBet(0, CrapsBet.PASS, 0, 10)),
        action(
            2,
            PlaceBets(0, ((CrapsBet.PLACE, 6, 12), (CrapsBet.FIELD, 0, 5))),
            Reduce(*place, 6),
            Working(*place, 1),
        ),
        action(3, TakeDown(*place), Ready(0), Roll(0), Rebuy(), PassDice(0), Leave(0)),
        message("seat_proof", id=5, chain=chain, slot=1),
        message("payout_proof", id=6, chain=chain, slot=1, session=0, roll=1),
    ]
    targets = ("app", f"table?as={key}", "odds?bet=field", "report", "standings.csv")
    yield [
        GuestRequest(FrameKind.GET, f"{API}/{target}".encode(), b"")
        for target in (*targets, "rolls/1?session=0", "failover-frame")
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
        (await node.at_table()).group.serve_phones(serves=True)
        yield server, nursery
        await pages.feed.page_state(STRANGER.identity.public_key)  # The node still responds.
        nursery.cancel_scope.cancel()


def _http_seeds() -> Iterator[list[GuestRequest]]:
    def as_http(target: bytes, body: bytes = b"") -> GuestRequest:
        head = (
            b"%b %b HTTP/1.1\r\nHost: [::1]:7777\r\nOrigin: http://[::1]:7777\r\n"
            b"Content-Length: %b\r\n\r\n"
        ) % (b"POST" if body else b"GET", target, BODY_LENGTH)
        return GuestRequest(0, head, body)

    _, reading = _requests()
    yield [
        *(as_http(request.head) for request in reading),
        as_http(f"/guests.svg?invite={INVITE}".encode()),
        as_http(f"{API}/operations".encode(), b'{"op":"sit"}'),
    ]
    through_proxy = (
        f"GET / HTTP/1.1\r\nHost: {PUBLIC_HOST}\r\nX-Forwarded-For: ::1, 192.0.2.1\r\n"
        f'Cookie: __Host-bitcraps=invite={INVITE}\r\nIf-None-Match: W/"a",\r\n "b"\r\n'
        "Accept-Encoding: gzip;q=0.5\r\nExpect: 100-continue\r\nConnection: close\r\n\r\n"
    )
    yield [GuestRequest(THROUGH_PROXY, through_proxy.encode(), b"")]


def _feed_http(requests: list[GuestRequest], sandbox: Sandbox) -> bool:
    writes = [head.replace(BODY_LENGTH, b"%d" % len(body)) + body for _, head, body in requests]
    is_public = any(request.kind == THROUGH_PROXY for request in requests)
    responses = _exchange(writes, sandbox, is_public=is_public)
    # A well-formed request can still be for a roll that does not exist, or for the owner's route.
    return b"HTTP/1.1 200" in responses and b"HTTP/1.1 400" not in responses


def _socket_seeds() -> Iterator[list[GuestRequest]]:
    playing, _ = _requests()
    for offer, flag in ("", 0), (raw.OFFERS_DEFLATE, raw.DEFLATED):
        yield [
            GuestRequest(0, raw.handshake("[::1]:7777", offer), b""),
            *(request._replace(kind=raw.FINAL | flag | raw.TEXT) for request in playing),
            GuestRequest(
                0, raw.frame(b'{"type":', raw.TEXT) + raw.frame(b'"hello"}', raw.FINAL), b""
            ),
            GuestRequest(raw.FINAL | raw.PING, b"still open", b""),
            GuestRequest(raw.FINAL | raw.CLOSE, (1000).to_bytes(2), b""),
        ]


def _feed_socket(requests: list[GuestRequest], sandbox: Sandbox) -> bool:
    def framed(request: GuestRequest) -> bytes:
        payload = raw.deflate(request.message) if request.kind & raw.DEFLATED else request.message
        return raw.frame(payload, request.kind) if request.kind else payload

    responses = _exchange([*map(framed, requests)], sandbox)
    return b"still open" in responses and b'"type":"error"' not in responses


def _exchange(writes: list[bytes], sandbox: Sandbox, *, is_public: bool = False) -> bytearray:
    """Make the writes on one connection, and return all that the node has sent."""
    responses = bytearray()

    async def read(stream: trio.SocketStream) -> None:
        with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
            async for data in stream:
                responses.extend(data)

    async def main() -> None:
        async with _guest_server(sandbox) as (server, nursery):
            if is_public:
                server._group.set_public_url(f"https://{PUBLIC_HOST}")
            http = HttpServer(server.handle_request, server.budget, proxy=server.proxy)
            address = await sandbox.serve(http.handle, nursery)
            async with await trio.open_tcp_stream(*address) as stream:
                nursery.start_soon(read, stream)
                for data in writes[:REQUESTS_MAX]:
                    with suppress(trio.BrokenResourceError), trio.move_on_after(REQUEST_SECONDS):
                        await stream.send_all(data)
                    await trio.sleep(REQUEST_SECONDS)

    sandbox.run_async(main)
    return responses


def _gateway_seeds() -> Iterator[list[GuestRequest]]:
    playing, reading = _requests()
    control = (FrameKind.PING, FrameKind.SEAT, FrameKind.CANCEL)
    yield [
        *playing[:3],
        *reading,
        *(GuestRequest(kind, bytes(96), b"") for kind in control),
    ]


def _feed_gateway(requests: list[GuestRequest], sandbox: Sandbox) -> bool:
    async def main() -> bool:
        brokers = SimulatedBrokers(1, random.Random(1))
        async with _guest_server(sandbox) as (server, nursery), brokers[0].connect() as session:
            gateway = Gateway(
                brokers.urls, GROUP_SECRET, credentials_of(NODE), server.handle_api, server.budget,
                is_seated=server.is_seated, connect=brokers.connect,
            )  # fmt: skip
            nursery.start_soon(gateway.run)
            await trio.sleep(1)
            client = await LinkClient(STRANGER).connect(session)
            for request in requests[:REQUESTS_MAX]:
                kind, head, body = request
                request_id = -1 if kind == FrameKind.GET else REQUESTS_MAX
                session.publish(TOPIC, client.id + head + body)  # Anyone can publish this.
                session.publish(TOPIC, GUEST_HEADER.pack(head, HANDSHAKE) + body)
                client.send(kind, request.message, request_id)  # type: ignore[arg-type]
                await trio.sleep(REQUEST_SECONDS)
            return len(gateway._links) == 1

    return sandbox.run_async(main)


GUEST_HTTP = Target(list[GuestRequest], _http_seeds, _feed_http, weight=2)
GUEST_SOCKET = Target(list[GuestRequest], _socket_seeds, _feed_socket, weight=3)
GUEST_GATEWAY = Target(list[GuestRequest], _gateway_seeds, _feed_gateway, weight=2)
