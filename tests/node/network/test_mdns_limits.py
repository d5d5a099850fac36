"""The limits on what zeroconf reads and caches."""

import asyncio
import multiprocessing
import socket
import struct
from concurrent.futures import ThreadPoolExecutor

import pytest
from zeroconf import Zeroconf
from zeroconf.asyncio import AsyncZeroconf

from node.network.mdns import PORT, SERVICE
from node.network.mdns_limits import BURST_BYTES, CACHED_RECORDS_MAX, ENTRIES_MAX, LimitedZeroconf


def response(first: int, count: int, service: str = SERVICE) -> bytes:
    """Return a response with `count` different address records of one name."""
    name = b"".join(bytes([len(label)]) + label for label in service.encode().split(b"."))
    records = (name + struct.pack("!HHIHI", 1, 1, 120, 4, first + each) for each in range(count))
    return struct.pack("!6H", 0, 0x8400, 0, count, 0, 0) + b"".join(records)


def records_cached_after(*datagrams: bytes, kind: type[Zeroconf] = LimitedZeroconf) -> int:
    async def main() -> int:
        async with AsyncZeroconf(zc=kind(["127.0.0.1"], unicast=True)) as client:
            await client.zeroconf.async_wait_for_start()
            for data in datagrams:
                client.zeroconf.engine.protocols[0].datagram_received(data, ("127.0.0.1", PORT))
            return sum(map(len, client.zeroconf.cache.cache.values()))

    with ThreadPoolExecutor(1) as thread:  # Playwright may have an event loop in this thread.
        return thread.submit(asyncio.run, main()).result()


def test_datagram_without_a_header_or_with_too_many_records_is_ignored() -> None:
    assert records_cached_after(response(0, ENTRIES_MAX)) == ENTRIES_MAX
    assert records_cached_after(b"\0", response(0, ENTRIES_MAX + 1)) == 0


def test_cache_stops_growing_at_its_limit() -> None:
    flood = (response(number, 1) for number in range(2 * CACHED_RECORDS_MAX))
    assert records_cached_after(*flood) == CACHED_RECORDS_MAX


def test_other_services_take_no_room_from_tables() -> None:
    printers = (response(number, 1, "_ipp._tcp.local.") for number in range(CACHED_RECORDS_MAX))
    assert records_cached_after(*printers, response(0, 5)) == 5


def test_zeroconf_of_an_embedding_program_still_finds_other_services() -> None:
    assert records_cached_after(response(0, 3, "_ipp._tcp.local."), kind=Zeroconf) == 3


@pytest.mark.process
@pytest.mark.posix("forks")
@pytest.mark.real_os("forks")
@pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning")
def test_forked_worker_does_not_keep_the_socket():
    context = multiprocessing.get_context("fork")
    ours, theirs = context.Pipe()
    worker = context.Process(target=lambda: (theirs.send("started"), theirs.recv()), daemon=True)

    async def fork_while_open():
        async with AsyncZeroconf(zc=LimitedZeroconf(["127.0.0.1"], unicast=True)) as client:
            await client.zeroconf.async_wait_for_start()
            worker.start()
            assert ours.recv() == "started"
            return client.zeroconf.engine.readers[0].sock.getsockname()

    with ThreadPoolExecutor(1) as thread:
        address = thread.submit(asyncio.run, fork_while_open()).result()
    try:
        with socket.socket(type=socket.SOCK_DGRAM) as probe:
            probe.bind(address)
        assert worker.is_alive()
    finally:
        ours.send("stop")
        worker.join()


def test_flood_is_dropped_unread_and_the_limit_recovers(monkeypatch: pytest.MonkeyPatch) -> None:
    times_ms = iter([0] * 100 + [1_000])
    monkeypatch.setattr("node.network.mdns_limits.current_time_millis", lambda: next(times_ms))
    flood = (response(number, 1).ljust(BURST_BYTES // 64) for number in range(101))
    assert records_cached_after(*flood) == 64 + 1
