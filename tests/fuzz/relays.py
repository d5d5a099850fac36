"""Targets: the bytes that a relay or a proxy sends, and the messages that a member publishes."""

from collections.abc import Iterator
from contextlib import suppress
from random import Random
from typing import Annotated, NamedTuple, TypeAlias

import msgspec
import trio
from websockets import Frame, Opcode, ServerProtocol, State
from websockets.utils import accept_key

from netsim.model.broker import SimulatedBrokers
from tests.fuzz.target import Sandbox, Target
from tests.transport.links import A, B, credentials
from transport.base import Address, LinkClosed
from transport.broker.dialing import _dial_through
from transport.broker.envelope import (
    CLOSE,
    NONCE_BYTES,
    OPEN,
    RESEND,
    SECRET_BYTES,
    STREAM_ID_BYTES,
    GroupCipher,
    Segment,
    stream_address,
)
from transport.broker.mqtt import connect_broker, encode_packet
from transport.broker.rendezvous import Rendezvous
from transport.broker.session import BrokerError, BrokerUrl
from transport.framing import join_frames
from transport.stream_carrier import StreamCarrier

ACCEPT_TOKEN, STREAM_ADDRESS, TEST_TOPIC = b"<accept token>", b"<stream>", b"<topic>".ljust(32)
"""In an input, these stand for values that differ in each run."""
Uint64: TypeAlias = Annotated[int, msgspec.Meta(ge=0)]
StreamId: TypeAlias = Annotated[bytes, msgspec.Meta(min_length=8, max_length=8)]


class BrokerWrite(NamedTuple):
    """Bytes on the TCP stream, or an MQTT fragment to send in a valid WebSocket message."""

    is_mqtt: bool
    data: bytes


def _mqtt_seeds() -> Iterator[list[BrokerWrite]]:
    upgrade = (
        b"HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
        b"Sec-WebSocket-Protocol: mqtt\r\nSec-WebSocket-Accept: %b\r\n\r\n"
    ) % ACCEPT_TOKEN
    publish = encode_packet(0x30, b"\0\1t" + bytes(130))
    packets = (
        encode_packet(0x20, b"\0\0"),
        encode_packet(0x90, b"\0\1\0"),
        encode_packet(0x30, b"\0\x20" + TEST_TOPIC),
        encode_packet(0x90, b"\0\1\0"),
        publish[:9],
        publish[9:],
    )
    ping, close = b"\x89\1p", b"\x88\4\x03\xe8ok"
    yield [
        BrokerWrite(False, upgrade),
        *(BrokerWrite(True, packet) for packet in packets),
        *(BrokerWrite(False, message) for message in (ping, close)),
    ]


def _feed_mqtt(writes: list[BrokerWrite], sandbox: Sandbox) -> bool:
    messages = []

    async def serve(stream: trio.SocketStream) -> None:
        request = (await stream.receive_some()).decode()
        token = accept_key(request.partition("-Key: ")[2].partition("\r")[0]).encode()
        topic, client = TEST_TOPIC, ServerProtocol(state=State.OPEN)
        with suppress(trio.BrokenResourceError):
            for is_mqtt, data in writes[:40]:
                await stream.send_all(
                    Frame(Opcode.BINARY, data.replace(TEST_TOPIC, topic)).serialize(mask=False)
                    if is_mqtt
                    else data.replace(ACCEPT_TOKEN, token)
                )
                with trio.move_on_after(0.01):
                    async for received in stream:
                        client.receive_data(bytes(received))
                for event in client.events_received():
                    if isinstance(event, Frame) and event.data[:2] == b"\x82\x25":
                        topic = bytes(event.data[6:38])  # The first SUBSCRIBE.

    async def main() -> None:
        async with trio.open_nursery() as nursery:
            url = BrokerUrl(*await sandbox.serve(serve, nursery), is_secure=False)
            with suppress(BrokerError):
                async with connect_broker(url) as session:
                    await session.subscribe("t")
                    while True:
                        messages.append(await session.receive())
            nursery.cancel_scope.cancel()

    sandbox.run_async(main)
    return bool(messages)


class Publish(NamedTuple):
    """A signed and encrypted message. `patch` overwrites its plaintext from `patch_offset` on."""

    delay_ms: Annotated[int, msgspec.Meta(ge=0, le=6_000)]
    number: Uint64
    segments: list[tuple[int, StreamId, StreamId, Uint64, Uint64, bytes]]
    patch_offset: Annotated[int, msgspec.Meta(ge=0, le=200)] = 96
    patch: bytes = b""


def _rendezvous_seeds() -> Iterator[list[Publish]]:
    source, data = bytes(STREAM_ID_BYTES), join_frames([b"one", b"two"])
    segments = [
        (OPEN, A.identity.public_key[:STREAM_ID_BYTES], source, 0, 0, b""),
        (0, STREAM_ADDRESS, source, 0, 0, data),
        (RESEND, STREAM_ADDRESS, source, len(data), 1, data),
        (CLOSE, STREAM_ADDRESS, source, 2 * len(data), len(data), b""),
    ]
    yield [Publish(200, number, [segment]) for number, segment in enumerate(segments)]


def _encrypt(cipher: GroupCipher, publish: Publish, address: bytes) -> bytes:
    segments = [
        Segment(
            flags % 256, to.replace(STREAM_ADDRESS, address), source, offset, read, data[:9_000]
        )
        for flags, to, source, offset, read, data in publish.segments
    ]
    nonce, start = bytes(NONCE_BYTES), publish.patch_offset
    sealed = cipher.encrypt(nonce, publish.number, segments)[NONCE_BYTES:]
    plaintext = bytearray(cipher._cipher.decrypt(nonce, sealed, None))
    plaintext[start : start + len(publish.patch)] = publish.patch
    signed = bytes(plaintext[64:])
    return nonce + cipher._cipher.encrypt(nonce, B.sign_link(cipher._digest(signed)) + signed, None)


def _feed_rendezvous(publishes: list[Publish], sandbox: Sandbox) -> bool:
    frames: list[bytes] = []

    async def echo(carrier: StreamCarrier, _peer: bytes) -> None:
        with suppress(LinkClosed):
            while True:
                frames.extend(received := await carrier.receive_frames())
                await carrier.send_frames(received)

    async def main() -> None:
        brokers, secret = SimulatedBrokers(1, Random(1)), bytes(SECRET_BYTES)
        cipher, address = GroupCipher(secret, credentials(B)), STREAM_ADDRESS
        node = Rendezvous(brokers.urls, secret, credentials(A), brokers.connect)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(node.run, echo)
            await trio.sleep(1)
            for publish in publishes[:20]:
                payload = _encrypt(cipher, publish, address)
                brokers[0].route(trio.current_time(), cipher.topic, payload)
                await trio.sleep(publish.delay_ms / 1_000)
                for sent in brokers[0].published[-1:]:
                    reply = cipher.decrypt(sent.payload)
                    assert reply is not None
                    address = stream_address(reply.sender, reply.segments[0].source)
            nursery.cancel_scope.cancel()

    sandbox.run_async(main)
    return bool(frames)


class ProxyReply(NamedTuple):
    is_socks: bool
    data: bytes


def _proxy_seeds() -> Iterator[ProxyReply]:
    yield ProxyReply(
        False, b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nVia: a,\r\n b\r\n\r\n"
    )
    yield ProxyReply(True, b"\5\2\1\0\5\0\0\3\1a\0\7")


def _feed_proxy(reply: ProxyReply, sandbox: Sandbox) -> bool:
    async def serve(stream: trio.SocketStream) -> None:
        with suppress(trio.BrokenResourceError):
            await stream.send_all(reply.data)
        await trio.sleep(1)

    async def main() -> bool:
        is_open, scheme = False, "socks5" if reply.is_socks else "http"
        async with trio.open_nursery() as nursery:
            setting = f"{scheme}://user:password@{await sandbox.serve(serve, nursery)}"
            with suppress(BrokerError):
                async with await _dial_through(setting, Address("relay.example", 443)):
                    is_open = True
            nursery.cancel_scope.cancel()
        return is_open

    return sandbox.run_async(main)


PROXY_REPLIES = Target(ProxyReply, _proxy_seeds, _feed_proxy)
MQTT = Target(list[BrokerWrite], _mqtt_seeds, _feed_mqtt)
RENDEZVOUS = Target(list[Publish], _rendezvous_seeds, _feed_rendezvous)
