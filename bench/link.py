"""Benchmark one link over loopback TCP: small frames, bulk data and handshakes.

Both ends run in this process, so the cost of a frame includes encryption and decryption. Rates are
per second of CPU time, which other load on the machine affects little. Run `python -m bench.link`.
"""

import time

import trio

from node.storage.keystore import Keys, credentials_of
from transport.base import Address, Counters
from transport.endpoint import LinkListener, dial
from transport.link import Link

BATCH_FRAMES = 16
VOTE_BYTES = 166
BULK_BYTES = 1 << 20
SECONDS = 2


async def measure(size: int, batch: int) -> tuple[float, float]:
    """Return frames and bytes per CPU second, sending `batch` frames of `size` bytes per write."""
    client_keys, server_keys = Keys(bytes(32)), Keys(bytes([1]) * 32)
    received = 0

    async def sink(link: Link) -> None:
        nonlocal received
        while True:
            received += len(await link.receive())

    frames = [bytes((1,)) * size] * batch
    async with trio.open_nursery() as nursery:
        listener = LinkListener(
            credentials_of(server_keys), b"bench", lambda _: True, Counters(), sink
        )
        (address, *_) = await nursery.start(listener.serve, Address("127.0.0.1", 0))
        link = await dial(
            address, credentials_of(client_keys), b"bench", lambda _: True, Counters()
        )
        deadline, started_at = time.perf_counter() + SECONDS, time.process_time()
        sent = 0
        while time.perf_counter() < deadline:
            await link.send(frames)
            sent += batch
        while received < sent:  # noqa: ASYNC110  (polls the receiver's count)
            await trio.sleep(0.001)
        seconds = time.process_time() - started_at
        await link.aclose()
        nursery.cancel_scope.cancel()
    return sent / seconds, sent * size / seconds


async def measure_handshakes(count: int) -> float:
    """Return the CPU milliseconds per connection and handshake, summed over both ends."""
    client_keys, server_keys = Keys(bytes(32)), Keys(bytes([1]) * 32)

    async def echo(link: Link) -> None:
        await link.send(await link.receive())

    async with trio.open_nursery() as nursery:
        listener = LinkListener(
            credentials_of(server_keys), b"bench", lambda _: True, Counters(), echo
        )
        (address, *_) = await nursery.start(listener.serve, Address("127.0.0.1", 0))
        started_at = time.process_time()
        for _ in range(count):
            link = await dial(
                address, credentials_of(client_keys), b"bench", lambda _: True, Counters()
            )
            await link.send([b"x"])
            await link.receive()
            await link.aclose()
        seconds = time.process_time() - started_at
        nursery.cancel_scope.cancel()
    return 1000 * seconds / count


def main() -> None:
    """Run the measurements and print one line for each."""
    for name, size, batch in (
        ("votes, 1 per write", VOTE_BYTES, 1),
        ("votes, 16 per write", VOTE_BYTES, BATCH_FRAMES),
        ("votes, 100 per write", VOTE_BYTES, 100),
        ("1-byte frames, 100 per write", 1, 100),
        ("1 MiB frames", BULK_BYTES, 1),
    ):
        frames, size_per_second = trio.run(measure, size, batch)
        print(f"{name}: {frames:,.0f} frames/s, {size_per_second / 1e6:,.1f} MB/s")
    print(f"connection and handshake: {trio.run(measure_handshakes, 200):.2f} ms of CPU")


if __name__ == "__main__":
    main()
