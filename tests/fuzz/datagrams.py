"""Targets: UDP datagrams, STUN responses, and the replies of UPnP routers."""

import struct
from collections.abc import Iterator
from contextlib import suppress
from typing import Annotated, NamedTuple, TypeAlias

import msgspec
import trio

from node.network import upnp
from tests.fuzz.target import Sandbox, Target
from tests.node.network.upnp_router import FakeUpnpRouter, device_description
from transport.base import Address
from transport.udp import connection, stun
from transport.udp.congestion import DATAGRAM_BYTES_MAX
from transport.udp.connection import DatagramStream, UdpListener
from transport.udp.reliability import _HEADER, PREFIX_BYTES, ReliableStream

Milliseconds: TypeAlias = Annotated[int, msgspec.Meta(ge=0, le=20_000)]
CONNECTION_ID, TRANSACTION = b"<connection  id>", b"<stun trans>"
PORT = b"<port>"
"""In an input, these three stand for values that differ in each run."""
PREFIX = connection.TO_SERVER + CONNECTION_ID


class StreamStep(NamedTuple):
    """After a delay, the node writes some bytes and then receives a datagram."""

    delay_ms: Milliseconds
    write_bytes: Annotated[int, msgspec.Meta(ge=0, le=1 << 17)]
    header: Annotated[list[int], msgspec.Meta(min_length=9, max_length=9)]
    rest: bytes


def _stream_seeds() -> Iterator[list[StreamStep]]:
    """Yield exchanges with an honest peer, in which every `period`-th datagram is lost."""
    for period in (3, 100):
        node, peer = ReliableStream(PREFIX, 0), ReliableStream(PREFIX, 0)
        steps: list[StreamStep] = []
        for number in range(1, 13):
            now = number * 0.02
            node.write(bytes(3_000))
            for datagram in node.datagrams_to_send(now)[number % period == 0 :]:
                peer.receive(datagram, now)
            peer.write(b"%d" % number)
            peer.request_ack()
            datagram = peer.datagrams_to_send(now)[0]
            header = [*_HEADER.unpack_from(datagram, PREFIX_BYTES)]
            steps.append(StreamStep(20, 3_000, header, datagram[PREFIX_BYTES + _HEADER.size :]))
            node.receive(datagram, now)
        yield steps


def _datagram_of(step: StreamStep) -> bytes:
    widths = map(struct.calcsize, _HEADER.format[1:])
    fields = (value % 256**width for value, width in zip(step.header, widths, strict=True))
    return (PREFIX + _HEADER.pack(*fields) + step.rest)[: DATAGRAM_BYTES_MAX + 1]


def _feed_stream(steps: list[StreamStep], _sandbox: Sandbox) -> bool:
    stream, now, received = ReliableStream(PREFIX, 0), 0.0, b""
    for step in steps[:100]:
        now += step.delay_ms / 1_000
        if not stream.is_full:
            stream.write(bytes(step.write_bytes))
        sent = [*stream.datagrams_to_send(now)]
        assert all(len(datagram) <= DATAGRAM_BYTES_MAX for datagram in sent)
        assert stream.deadline > now, "the stream would spin"
        if stream.has_timed_out:
            break
        stream.receive(_datagram_of(step), now)
        received += stream.read(now)
        stream.is_unresponsive(now)
    return bool(received)


class Datagram(NamedTuple):
    delay_ms: Annotated[int, msgspec.Meta(ge=0, le=1_000)]
    is_from_second_port: bool
    data: bytes


def _listener_seeds() -> Iterator[list[Datagram]]:
    data = [_datagram_of(step) for step in next(_stream_seeds())[:2]]
    first = ReliableStream(PREFIX, 0)
    first.write(b"hello")
    kinds = (connection.PATH_CHALLENGE, connection.PATH_RESPONSE, connection.RESET)
    control = [kind + CONNECTION_ID + bytes(connection.COOKIE_BYTES) for kind in kinds]
    datagrams = (*first.datagrams_to_send(0), *data, *control)
    yield [Datagram(10, index == 2, datagram) for index, datagram in enumerate(datagrams)]


def _stun_seeds() -> Iterator[list[Datagram]]:
    for address in (b"\1" + bytes(range(1, 7)), b"\2" + bytes(range(1, 19))):
        software = struct.pack("!HH", 0x8022, 3) + b"abc\0"
        attributes = software + struct.pack("!HHx", 0x0020, 1 + len(address)) + address
        header = struct.pack("!HH", 0x0101, len(attributes)) + stun.MAGIC_COOKIE + TRANSACTION
        yield [Datagram(0, False, header + attributes)]


def _feed_listener(datagrams: list[Datagram], sandbox: Sandbox) -> bool:
    """Send datagrams to a listener that has issued a cookie and waits for a STUN response."""
    accepted: list[DatagramStream] = []

    async def echo(stream: DatagramStream) -> None:
        with suppress(trio.BrokenResourceError):
            while data := await stream.receive_some():
                await stream.send_all(data)

    async def main() -> None:
        address = sandbox.free_address()
        with await sandbox.udp_socket() as first, await sandbox.udp_socket() as second:
            async with trio.open_nursery() as nursery:

                def accept(stream: DatagramStream, _source: object) -> None:
                    accepted.append(stream)
                    nursery.start_soon(echo, stream)

                listener = UdpListener(address, accept)
                nursery.start_soon(listener.serve)
                await first.sendto(connection.HELLO.ljust(connection.WELCOME_BYTES), address)
                connection_id = (await first.recv(100))[1:PREFIX_BYTES]
                nursery.start_soon(listener.query_stun, Address(*first.getsockname()))
                transaction = (await first.recv(100))[-stun.TRANSACTION_BYTES :]
                for delay_ms, is_second, data in datagrams[:20]:
                    filled = data.replace(CONNECTION_ID, connection_id)
                    filled = filled.replace(TRANSACTION, transaction)[: 2 * DATAGRAM_BYTES_MAX]
                    await (second if is_second else first).sendto(filled, address)
                    await trio.sleep(0.001 + delay_ms / 1_000)
                nursery.cancel_scope.cancel()

    sandbox.run_async(main)
    return bool(accepted) or any(stun.parse_mapped_address(item.data) for item in datagrams)


class RouterReplies(NamedTuple):
    """The reply to the SSDP search, and the head and body of each HTTP response in turn."""

    ssdp: bytes
    http: list[tuple[bytes, bytes]]


def _upnp_seeds() -> Iterator[RouterReplies]:
    ssdp = (
        b"HTTP/1.1 200 OK\r\nST: urn:schemas-upnp-org:device:InternetGatewayDevice:1\r\n"
        b"LOCATION: http://router:%b/root.xml?a=b\r\n\r\n"
    ) % PORT
    description = device_description().replace("<device>", "<URLBase> </URLBase><device>", 1)
    address = FakeUpnpRouter("8.8.4.4").handle_action("<u:GetExternalIPAddress")
    head = b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n"
    chunked = (
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n",
        b"4;a=b\r\n<a/>\r\n0\r\nX: y\r\n z\r\n\r\n",
    )
    sized = b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\n", b"<a/>"
    yield RouterReplies(
        ssdp, [(head, description.encode()), (head, address.encode()), chunked, sized]
    )


def _feed_upnp(replies: RouterReplies, sandbox: Sandbox) -> bool:
    responses = iter(replies.http)

    async def respond(stream: trio.SocketStream) -> None:
        with suppress(trio.BrokenResourceError):
            await stream.receive_some()
            await stream.send_all(b"".join(next(responses, ())))

    async def answer_search(udp: trio.socket.SocketType, web: Address) -> None:
        _, source = await udp.recvfrom(1_000)
        sandbox.reachable.add(source)
        await udp.sendto(replies.ssdp.replace(PORT, b"%d" % web.port)[:8_000], source)

    async def main() -> bool:
        with await sandbox.udp_socket() as udp:
            sandbox.patch.setattr(upnp, "SSDP_ADDRESS", Address(*udp.getsockname()))
            sandbox.patch.delenv(upnp.DISABLE_VARIABLE)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(answer_search, udp, await sandbox.serve(respond, nursery))
                mapped = await upnp.add_port_mapping(7_000, {})
                nursery.cancel_scope.cancel()
        return mapped is not None

    return sandbox.run_async(main)


UDP_STREAM = Target(list[StreamStep], _stream_seeds, _feed_stream)
UDP_LISTENER = Target(list[Datagram], _listener_seeds, _feed_listener)
STUN = Target(list[Datagram], _stun_seeds, _feed_listener)
UPNP = Target(RouterReplies, _upnp_seeds, _feed_upnp)
