"""Compare TCP, QUIC and the BitCraps UDP transport on an emulated lossy path.

The benchmark measures the latency of small messages at several loss rates, the throughput of a 10
MB transfer, and the CPU time per message on plain loopback. Both ends run in this process. Run
`python -m bench.transports`; it requires Linux.
"""

import argparse
import asyncio
import contextlib
import datetime as dt
import json
import ssl
import struct
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import override

import trio
from aioquic.asyncio.client import connect as connect_quic
from aioquic.asyncio.protocol import QuicConnectionProtocol
from aioquic.asyncio.server import serve as serve_quic
from aioquic.quic.configuration import QuicConfiguration
from aioquic.quic.events import QuicEvent, StreamDataReceived
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from bench import print_interpreter
from bench.measures import quantile
from node.storage.keystore import Keys, credentials_of
from tests.harness.netem import (
    IN_NAMESPACE_OPTION,
    LOCAL_HOST,
    REMOTE_HOST,
    emulated_path,
    enter_namespace,
)
from transport.base import Address, Counters, LinkClosed, LinkRefused
from transport.endpoint import LinkListener
from transport.link import Link, open_link
from transport.stream_carrier import StreamCarrier
from transport.udp.connection import connect

ONE_WAY_SECONDS = 0.02
LOSSES = (0.0, 0.1, 0.3)
MESSAGE_BYTES = 200
MESSAGE_INTERVAL_SECONDS = 0.02
"""Interval between the messages of one sender, as at a table of four during a roll."""
LINKS = 4
SECONDS = 3.0
BULK_BYTES = 10_000_000
CPU_MESSAGES = 10_000
PORT = 7777
PROTOCOL = "bench"
TRANSPORTS = ("tcp", "quic", "udp")
_TIMESTAMP = struct.Struct(">d")


class LatencyLog:
    """Collects the one-way latencies and the total size of received messages."""

    def __init__(self) -> None:
        self.seconds: list[float] = []
        self.received = 0

    def make_message(self) -> bytes:
        """Return a new message that contains the current time."""
        return _TIMESTAMP.pack(time.monotonic()).ljust(MESSAGE_BYTES, b".")

    def record(self, message: bytes) -> None:
        """Record the size and latency of a received message."""
        self.received += len(message)
        if len(message) == MESSAGE_BYTES:
            self.seconds.append(time.monotonic() - _TIMESTAMP.unpack_from(message)[0])


# TCP and UDP. Both carry the same encrypted link.


async def dial(transport: str, host: str) -> Link:
    """Open a link over `transport` ("tcp" or "udp"), retrying until the handshake succeeds."""
    address = Address(host, PORT)
    credentials = credentials_of(Keys(bytes(32)))
    while True:
        if transport == "tcp":
            carrier = StreamCarrier(await trio.open_tcp_stream(*address), str(address))
        else:
            carrier = StreamCarrier(await connect(address), str(address))
        # With heavy loss, the handshake over TCP can exceed its 5 s timeout.
        with contextlib.suppress(LinkRefused):
            return await open_link(
                carrier, credentials, b"bench", lambda _: True, Counters(), initiator=True
            )


LinkHandler = Callable[[Link], Awaitable[None]]


async def run_links(
    transport: str, host: str, links: int, server: LinkHandler, client: LinkHandler
) -> float:
    """Open `links` links and run `server` and `client` on their two ends.

    Returns:
        The CPU seconds used until all clients have finished.
    """
    credentials = credentials_of(Keys(bytes((1,)) * 32))

    async def run_client() -> None:
        link = await dial(transport, host)
        await client(link)
        await link.aclose()

    started_at = time.process_time()
    async with trio.open_nursery() as nursery:
        listener = LinkListener(credentials, b"bench", lambda _: True, Counters(), server)
        await nursery.start(
            listener.serve, Address(LOCAL_HOST if host == REMOTE_HOST else host, PORT)
        )
        async with trio.open_nursery() as clients:
            for _ in range(links):
                clients.start_soon(run_client)
        nursery.cancel_scope.cancel()
    return time.process_time() - started_at


async def exchange_messages(transport: str, latencies: LatencyLog, seconds: float) -> None:
    """Send small messages in both directions on `LINKS` links for `seconds`."""

    async def receive_forever(link: Link) -> None:
        while True:
            for message in await link.receive():
                latencies.record(message)

    async def send_periodically(link: Link) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(receive_forever, link)
            while True:
                await link.send([latencies.make_message()])
                await trio.sleep(MESSAGE_INTERVAL_SECONDS)

    async def send_until_timeout(link: Link) -> None:
        try:
            with trio.move_on_after(seconds):
                await send_periodically(link)
        except* LinkClosed:
            pass  # The timeout cancelled a send, which closes the link.

    await run_links(transport, REMOTE_HOST, LINKS, send_periodically, send_until_timeout)


async def measure_bulk(transport: str, latencies: LatencyLog) -> float:
    """Return the seconds needed to transfer 10 MB over one link."""
    done = trio.Event()
    started_at = 0.0

    async def receive_all(link: Link) -> None:
        while latencies.received < BULK_BYTES:
            for message in await link.receive():
                latencies.record(message)
        done.set()
        await trio.sleep_forever()

    async def send_all(link: Link) -> None:
        nonlocal started_at
        started_at = time.monotonic()
        for _ in range(10):
            await link.send([bytes(BULK_BYTES // 10)])
        await done.wait()

    await run_links(transport, REMOTE_HOST, 1, receive_all, send_all)
    return time.monotonic() - started_at


async def measure_ping_pong(transport: str) -> float:
    """Return the CPU seconds per message of a ping-pong exchange on plain loopback."""

    async def echo(link: Link) -> None:
        while True:
            await link.send(await link.receive())

    async def ping(link: Link) -> None:
        for _ in range(CPU_MESSAGES // 2):
            await link.send([bytes(MESSAGE_BYTES)])
            await link.receive()

    return await run_links(transport, "127.0.0.1", 1, echo, ping) / CPU_MESSAGES


# QUIC, using aioquic with one stream per connection.


class QuicEndpoint(QuicConnectionProtocol):
    """QUIC endpoint that passes received stream data to `on_data`."""

    on_data: Callable[[QuicEndpoint, int, bytes], None]

    @override
    def quic_event_received(self, event: QuicEvent) -> None:
        """Pass received stream data to `on_data`, and ignore other events."""
        if isinstance(event, StreamDataReceived):
            self.on_data(self, event.stream_id, event.data)

    def send(self, stream: int, data: bytes) -> None:
        """Send `data` on `stream` immediately."""
        self._quic.send_stream_data(stream, data)
        self.transmit()


@contextlib.asynccontextmanager
async def open_quic(
    host: str, links: int, on_data: Callable[[QuicEndpoint, int, bytes], None]
) -> AsyncIterator[list[QuicEndpoint]]:
    """Open `links` QUIC connections and yield the client ends. Both ends use `on_data`."""
    server_config = QuicConfiguration(is_client=False, alpn_protocols=[PROTOCOL])
    with tempfile.TemporaryDirectory() as directory:
        server_config.load_cert_chain(*write_certificate(Path(directory)))
    client_config = QuicConfiguration(alpn_protocols=[PROTOCOL], verify_mode=ssl.CERT_NONE)
    protocol_class = type("End", (QuicEndpoint,), {"on_data": staticmethod(on_data)})
    server = await serve_quic(
        LOCAL_HOST if host == REMOTE_HOST else host,
        PORT,
        configuration=server_config,
        create_protocol=protocol_class,
    )
    async with contextlib.AsyncExitStack() as cleanup:
        opened = []
        for _ in range(links):
            connecting = connect_quic(
                host, PORT, configuration=client_config, create_protocol=protocol_class
            )
            connection = await cleanup.enter_async_context(connecting)
            assert isinstance(connection, QuicEndpoint), "created by `protocol_class`"
            opened.append(connection)
        yield opened
        server.close()


def write_certificate(directory: Path) -> tuple[Path, Path]:
    """Write a self-signed TLS certificate and its key, and return the two paths."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "bench")])
    certificate_data = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(1)
        .not_valid_before(dt.datetime(2020, 1, 1, tzinfo=dt.UTC))
        .not_valid_after(dt.datetime(2100, 1, 1, tzinfo=dt.UTC))
        .sign(key, hashes.SHA256())
    )
    (directory / "cert").write_bytes(certificate_data.public_bytes(serialization.Encoding.PEM))
    (directory / "key").write_bytes(
        key.private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.PKCS8,
            serialization.NoEncryption(),
        )
    )
    return directory / "cert", directory / "key"


async def exchange_messages_quic(latencies: LatencyLog, seconds: float) -> None:
    """Send small messages in both directions on `LINKS` QUIC connections for `seconds`."""
    buffers: dict[QuicEndpoint, bytearray] = {}
    until = time.monotonic() + seconds

    async def send_periodically(end: QuicEndpoint, stream: int) -> None:
        while time.monotonic() < until:
            end.send(stream, latencies.make_message())
            await asyncio.sleep(MESSAGE_INTERVAL_SECONDS)

    def on_data(end: QuicEndpoint, stream: int, data: bytes) -> None:
        if end not in buffers:
            buffers[end] = bytearray()
            if end not in opened:
                server_tasks.append(asyncio.ensure_future(send_periodically(end, stream)))
        buffer = buffers[end]
        buffer += data
        while len(buffer) >= MESSAGE_BYTES:
            latencies.record(bytes(buffer[:MESSAGE_BYTES]))
            del buffer[:MESSAGE_BYTES]

    opened: list[QuicEndpoint] = []
    server_tasks: list[asyncio.Future[None]] = []
    async with open_quic(REMOTE_HOST, LINKS, on_data) as ends:
        opened += ends
        until = time.monotonic() + seconds
        await asyncio.gather(*(send_periodically(end, 0) for end in ends))
        await asyncio.gather(*server_tasks)
        await asyncio.sleep(1)


async def measure_bulk_quic(latencies: LatencyLog) -> float:
    """Return the seconds needed to transfer 10 MB over one QUIC connection."""
    done = asyncio.Event()

    def on_data(_end: QuicEndpoint, _stream: int, data: bytes) -> None:
        latencies.received += len(data)
        if latencies.received >= BULK_BYTES:
            done.set()

    async with open_quic(REMOTE_HOST, 1, on_data) as (end,):
        started_at = time.monotonic()
        end.send(0, bytes(BULK_BYTES))
        await done.wait()
        return time.monotonic() - started_at


async def measure_ping_pong_quic() -> float:
    """Return the CPU seconds per message of a QUIC ping-pong exchange on plain loopback."""
    done = asyncio.Event()
    remaining = CPU_MESSAGES

    def on_data(end: QuicEndpoint, stream: int, data: bytes) -> None:
        nonlocal remaining
        remaining -= 1
        if remaining <= 0:
            done.set()
        else:
            end.send(stream, data)

    async with open_quic("127.0.0.1", 1, on_data) as (end,):
        started_at = time.process_time()
        end.send(0, bytes(MESSAGE_BYTES))
        await done.wait()
        return (time.process_time() - started_at) / CPU_MESSAGES


def measure(transport: str, seconds: float) -> dict[str, float]:
    """Run all measurements for one transport and return the results."""
    results = {}
    for loss in LOSSES:
        latencies = LatencyLog()
        with emulated_path(ONE_WAY_SECONDS, loss):
            if transport == "quic":
                asyncio.run(exchange_messages_quic(latencies, seconds))
            else:
                trio.run(exchange_messages, transport, latencies, seconds)
        ascending = sorted(latencies.seconds)
        for label, per_mille in (("p50", 500), ("p99", 990)):
            results[f"{label}_ms_at_{loss:.0%}"] = round(1000 * quantile(ascending, per_mille), 1)
    with emulated_path(ONE_WAY_SECONDS, 0.0):
        if transport == "quic":
            bulk_seconds = asyncio.run(measure_bulk_quic(LatencyLog()))
        else:
            bulk_seconds = trio.run(measure_bulk, transport, LatencyLog())
        results["bulk_mb_per_s"] = round(BULK_BYTES / bulk_seconds / 1e6, 1)
        cpu = (
            asyncio.run(measure_ping_pong_quic())
            if transport == "quic"
            else trio.run(measure_ping_pong, transport)
        )
        results["cpu_us_per_message"] = round(cpu * 1e6, 1)
    return results


def main() -> None:
    """Run the benchmark from the command line and print a Markdown table or JSON."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--json", action="store_true")
    parser.add_argument("--only", nargs="+", default=TRANSPORTS, choices=TRANSPORTS)
    parser.add_argument("--seconds", type=float, default=SECONDS, help="duration at each loss rate")
    parser.add_argument(IN_NAMESPACE_OPTION, action="store_true", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    enter_namespace("bench.transports")
    results = {transport: measure(transport, arguments.seconds) for transport in arguments.only}
    if arguments.json:
        print(json.dumps(results))
        return
    names = list(results)
    print("| | " + " | ".join(names) + " |\n" + "|---" * (len(names) + 1) + "|")
    for metric in results[names[0]]:
        print(
            f"| {metric.replace('_', ' ')} | "
            + " | ".join(str(results[n][metric]) for n in names)
            + " |"
        )


if __name__ == "__main__":
    print_interpreter()
    main()
