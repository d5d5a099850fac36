"""How long messages take over TCP, QUIC and our UDP on a road that loses, and what that costs.

Small messages as a table sends them, then 10 MB at once, then the processor time of a message on plain
loopback. Both ends run in this process. Run it as `python -m bench.transports`; it needs Linux.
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

import trio
from aioquic.asyncio.client import connect as connect_quic
from aioquic.asyncio.protocol import QuicConnectionProtocol
from aioquic.asyncio.server import serve as serve_quic
from aioquic.quic.configuration import QuicConfiguration
from aioquic.quic.events import QuicEvent, StreamDataReceived
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from bench.measures import quantile
from bench.netem import HERE, INSIDE, THERE, enter, road
from node.storage.keystore import Keys, credentials_of
from transport.base import Address, Counters, LinkClosed, LinkRefused
from transport.endpoint import LinkListener
from transport.link import Link, open_link
from transport.stream_carrier import StreamCarrier
from transport.udp.connection import connect

ONE_WAY_SECONDS = 0.02
LOSSES = (0.0, 0.1, 0.3)
MESSAGE_BYTES = 200
GAP_SECONDS = 0.02
"""Between two messages of one end: what a table of four says while the dice roll."""
LINKS = 4
SECONDS = 3.0
BULK_BYTES = 10_000_000
CPU_MESSAGES = 10_000
PORT = 7777
PROTOCOL = "bench"
NAMES = ("tcp", "quic", "udp")
_STAMP = struct.Struct(">d")


class Times:
    """What the messages of one measurement took."""

    def __init__(self) -> None:
        self.seconds: list[float] = []
        self.received = 0

    def message(self) -> bytes:
        """Make one that knows when it was sent."""
        return _STAMP.pack(time.monotonic()).ljust(MESSAGE_BYTES, b".")

    def take(self, message: bytes) -> None:
        """Count a message that arrived."""
        self.received += len(message)
        if len(message) == MESSAGE_BYTES:
            self.seconds.append(time.monotonic() - _STAMP.unpack_from(message)[0])


# TCP and ours: the same encrypted link over either.


async def dial(name: str, host: str) -> Link:
    """Open a link by one of the two roads, however often that takes."""
    address = Address(host, PORT)
    a = credentials_of(Keys(bytes(32)))
    while True:
        if name == "tcp":
            carrier = StreamCarrier(await trio.open_tcp_stream(*address), str(address))
        else:
            carrier = StreamCarrier(await connect(address), str(address))
        with contextlib.suppress(LinkRefused):  # TCP does not always shake hands in 5 s
            return await open_link(carrier, a, b"bench", lambda _: True, Counters(), initiator=True)


Ends = Callable[[Link], Awaitable[None]]


async def between(name: str, host: str, links: int, called: Ends, calling: Ends) -> float:
    """Run both ends of some links until the calling ones are done; return the processor seconds."""
    b = credentials_of(Keys(bytes((1,)) * 32))

    async def call() -> None:
        link = await dial(name, host)
        await calling(link)
        await link.aclose()

    began = time.process_time()
    async with trio.open_nursery() as nursery:
        door = LinkListener(b, b"bench", lambda _: True, Counters(), called)
        await nursery.start(door.serve, Address(HERE if host == THERE else host, PORT))
        async with trio.open_nursery() as callers:
            for _ in range(links):
                callers.start_soon(call)
        nursery.cancel_scope.cancel()
    return time.process_time() - began


async def talk(name: str, times: Times, seconds: float) -> None:
    """Let both ends of some links say small things for so long."""

    async def hear(link: Link) -> None:
        while True:
            for message in await link.receive():
                times.take(message)

    async def say(link: Link) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(hear, link)
            while True:
                await link.send([times.message()])
                await trio.sleep(GAP_SECONDS)

    async def say_for_a_while(link: Link) -> None:
        try:
            with trio.move_on_after(seconds):
                await say(link)
        except* LinkClosed:
            pass  # it was ended in the middle of a message

    await between(name, THERE, LINKS, say, say_for_a_while)


async def carry(name: str, times: Times) -> float:
    """Return how long 10 MB take from one end to the other."""
    done = trio.Event()
    began = 0.0

    async def take(link: Link) -> None:
        while times.received < BULK_BYTES:
            for message in await link.receive():
                times.take(message)
        done.set()
        await trio.sleep_forever()

    async def give(link: Link) -> None:
        nonlocal began
        began = time.monotonic()
        for _ in range(10):
            await link.send([bytes(BULK_BYTES // 10)])
        await done.wait()

    await between(name, THERE, 1, take, give)
    return time.monotonic() - began


async def answer(name: str) -> float:
    """Return the processor seconds of a message that is answered by the next, on plain loopback."""

    async def echo(link: Link) -> None:
        while True:
            await link.send(await link.receive())

    async def ask(link: Link) -> None:
        for _ in range(CPU_MESSAGES // 2):
            await link.send([bytes(MESSAGE_BYTES)])
            await link.receive()

    return await between(name, "127.0.0.1", 1, echo, ask) / CPU_MESSAGES


# QUIC, by aioquic: one stream a connection.


class Quic(QuicConnectionProtocol):
    """One end that hands on what arrives, cut into messages where there are any."""

    heard: Callable[["Quic", int, bytes], None]

    def quic_event_received(self, event: QuicEvent) -> None:  # type: ignore[explicit-override]
        """Take the bytes of a stream."""
        if isinstance(event, StreamDataReceived):
            self.heard(self, event.stream_id, event.data)

    def say(self, stream: int, data: bytes) -> None:
        """Send at once."""
        self._quic.send_stream_data(stream, data)
        self.transmit()


@contextlib.asynccontextmanager
async def quic(
    host: str, links: int, heard: Callable[[Quic, int, bytes], None]
) -> AsyncIterator[list[Quic]]:
    """Open connections of QUIC; both ends do the same with what they hear."""
    called = QuicConfiguration(is_client=False, alpn_protocols=[PROTOCOL])
    with tempfile.TemporaryDirectory() as folder:
        called.load_cert_chain(*certificate(Path(folder)))
    calling = QuicConfiguration(alpn_protocols=[PROTOCOL], verify_mode=ssl.CERT_NONE)
    end = type("End", (Quic,), {"heard": staticmethod(heard)})
    server = await serve_quic(
        HERE if host == THERE else host, PORT, configuration=called, create_protocol=end
    )
    async with contextlib.AsyncExitStack() as held:
        opened = []
        for _ in range(links):
            made = connect_quic(host, PORT, configuration=calling, create_protocol=end)
            one = await held.enter_async_context(made)
            assert isinstance(one, Quic), "made by `end`"
            opened.append(one)
        yield opened
        server.close()


def certificate(folder: Path) -> tuple[Path, Path]:
    """Make what QUIC cannot do without."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "bench")])
    made = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(1)
        .not_valid_before(dt.datetime(2020, 1, 1, tzinfo=dt.UTC))
        .not_valid_after(dt.datetime(2100, 1, 1, tzinfo=dt.UTC))
        .sign(key, hashes.SHA256())
    )
    (folder / "cert").write_bytes(made.public_bytes(serialization.Encoding.PEM))
    (folder / "key").write_bytes(
        key.private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.PKCS8,
            serialization.NoEncryption(),
        )
    )
    return folder / "cert", folder / "key"


async def talk_quic(times: Times, seconds: float) -> None:
    """Do what `talk` does, over QUIC."""
    parts: dict[Quic, bytearray] = {}
    until = time.monotonic() + seconds

    async def say(end: Quic, stream: int) -> None:
        while time.monotonic() < until:
            end.say(stream, times.message())
            await asyncio.sleep(GAP_SECONDS)

    def heard(end: Quic, stream: int, data: bytes) -> None:
        if end not in parts:
            parts[end] = bytearray()
            if end not in opened:
                answering.append(asyncio.ensure_future(say(end, stream)))
        part = parts[end]
        part += data
        while len(part) >= MESSAGE_BYTES:
            times.take(bytes(part[:MESSAGE_BYTES]))
            del part[:MESSAGE_BYTES]

    opened: list[Quic] = []
    answering: list[asyncio.Future[None]] = []
    async with quic(THERE, LINKS, heard) as ends:
        opened += ends
        until = time.monotonic() + seconds
        await asyncio.gather(*(say(end, 0) for end in ends))
        await asyncio.gather(*answering)
        await asyncio.sleep(1)


async def carry_quic(times: Times) -> float:
    """Do what `carry` does, over QUIC."""
    done = asyncio.Event()

    def heard(_end: Quic, _stream: int, data: bytes) -> None:
        times.received += len(data)
        if times.received >= BULK_BYTES:
            done.set()

    async with quic(THERE, 1, heard) as (end,):
        began = time.monotonic()
        end.say(0, bytes(BULK_BYTES))
        await done.wait()
        return time.monotonic() - began


async def answer_quic() -> float:
    """Do what `answer` does, over QUIC."""
    done = asyncio.Event()
    left = CPU_MESSAGES

    def heard(end: Quic, stream: int, data: bytes) -> None:
        nonlocal left
        left -= 1
        if left <= 0:
            done.set()
        else:
            end.say(stream, data)

    async with quic("127.0.0.1", 1, heard) as (end,):
        began = time.process_time()
        end.say(0, bytes(MESSAGE_BYTES))
        await done.wait()
        return (time.process_time() - began) / CPU_MESSAGES


def measure(name: str, seconds: float) -> dict[str, float]:
    """Return all figures of one protocol."""
    found = {}
    for loss in LOSSES:
        times = Times()
        with road(ONE_WAY_SECONDS, loss):
            if name == "quic":
                asyncio.run(talk_quic(times, seconds))
            else:
                trio.run(talk, name, times, seconds)
        took = sorted(times.seconds)
        for label, per_mille in (("p50", 500), ("p99", 990)):
            found[f"{label}_ms_at_{loss:.0%}"] = round(1000 * quantile(took, per_mille), 1)
    with road(ONE_WAY_SECONDS, 0.0):
        if name == "quic":
            took_all = asyncio.run(carry_quic(Times()))
        else:
            took_all = trio.run(carry, name, Times())
        found["bulk_mb_per_s"] = round(BULK_BYTES / took_all / 1e6, 1)
        cpu = asyncio.run(answer_quic()) if name == "quic" else trio.run(answer, name)
        found["cpu_us_a_message"] = round(cpu * 1e6, 1)
    return found


def main() -> None:
    """Print the table, or one JSON object."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--json", action="store_true")
    parser.add_argument("--only", nargs="+", default=NAMES, choices=NAMES)
    parser.add_argument("--seconds", type=float, default=SECONDS, help="of talk at each loss")
    parser.add_argument(INSIDE, action="store_true", help=argparse.SUPPRESS)
    chosen = parser.parse_args()
    enter("bench.transports")
    found = {name: measure(name, chosen.seconds) for name in chosen.only}
    if chosen.json:
        print(json.dumps(found))
        return
    names = list(found)
    print("| | " + " | ".join(names) + " |\n" + "|---" * (len(names) + 1) + "|")
    for figure in found[names[0]]:
        print(
            f"| {figure.replace('_', ' ')} | "
            + " | ".join(str(found[n][figure]) for n in names)
            + " |"
        )


if __name__ == "__main__":
    main()
