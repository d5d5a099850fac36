"""Benchmark how much speed a table keeps after many of its members have gone home.

Two tables of four nodes run in this process, with loopback links and durable storage. One of them
has also admitted 100 members whose nodes are offline. Bots play at the two tables alternately, so a
change in the machine's load affects both. `ratio` is the median of the crowded table's speed
divided by the other's, and `cpu_ratio` is the same per second of CPU time. Dialing the absent
members slows both tables alike, so it is measured afterwards: `idle_cpu_share` is the share of one
core that each node of the crowded table uses without play.
"""

import argparse
import json
import socket
import statistics
import tempfile
import time
from collections.abc import Sequence
from contextlib import ExitStack, closing
from pathlib import Path

import trio

from bench import print_interpreter
from bench.measures import rounded
from bench.runtimes import play
from bench.table import PARAMS, make_keys, make_table
from consensus.crypto.signing import key_id
from consensus.encoding import digest
from consensus.protocol.validators import quorum
from node.network.mesh import LinkSetup
from node.replica.genesis import Join
from node.replica.membership import Admit
from node.replica.replica import Replica
from node.runtime.runtime import ProtocolRuntime, replica_setup
from node.storage.journal import NodeJournal
from node.storage.keystore import Keys, credentials_of
from node.storage.table_file import member_of, sign_join
from transport.base import Address

NODES = 4
CLOSED_ADDRESS = "127.0.0.1:1"
RATIO_MIN = 0.9
"""Target for the share of its speed that a table keeps with 100 former members."""


async def start_table(
    nursery: trio.Nursery, stack: ExitStack, former: int
) -> list[ProtocolRuntime]:
    """Start the nodes of a table, and admit `former` members that never connect."""
    with ExitStack() as sockets:
        servers = [
            sockets.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(NODES)
        ]
        ports = [server.getsockname()[1] for server in servers]
    keys = make_keys(NODES)
    table = make_table(keys, ports, PARAMS)
    runtimes = []
    for own_keys, port in zip(keys, ports, strict=True):
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        journal = NodeJournal(folder, table.chain_id, key_id(own_keys.identity.public_key))
        stack.enter_context(closing(journal))
        replica = Replica(replica_setup(table, own_keys), journal.load(), journal.block)
        runtimes.append(
            ProtocolRuntime(replica, journal, table, LinkSetup(credentials_of(own_keys)))
        )
        await nursery.start(runtimes[-1].run, Address("127.0.0.1", port))
    for number in range(former):
        absent = Keys(digest("former", number.to_bytes(2)))
        request = Join(member_of(absent, f"former {number}"))
        envelope = sign_join(absent, table.chain_id, request)
        for runtime in runtimes[: quorum(NODES)]:
            [result] = await runtime.submit([Admit(envelope, PARAMS.buy_in, ())])
            assert not result.receipt.code, result
        for runtime in runtimes:
            runtime.book.add_unsigned(absent.identity.public_key, [CLOSED_ADDRESS])
            runtime.mesh.dial_soon(absent.identity.public_key)
    return runtimes


async def time_rolls(runtimes: Sequence[ProtocolRuntime], rolls: int) -> tuple[float, float]:
    """Play until the table has had `rolls` rolls. Return the wall-clock and CPU seconds."""
    start, cpu_start = time.perf_counter(), time.process_time()
    async with trio.open_nursery() as nursery:
        for runtime in runtimes:
            nursery.start_soon(play, runtime, rolls)
    return time.perf_counter() - start, time.process_time() - cpu_start


async def measure(former: int, rounds: int, rolls: int, idle_s: float) -> dict[str, object]:
    """Play `rounds` times `rolls` rolls at each table, after one round to warm up."""
    with ExitStack() as stack:
        async with trio.open_nursery() as nursery:
            tables = [await start_table(nursery, stack, count) for count in (0, former)]
            _, *pairs = [
                [await time_rolls(table, (number + 1) * rolls) for table in tables]
                for number in range(rounds + 1)
            ]
            await trio.sleep(idle_s)  # The intervals between dials are still growing.
            cpu_start = time.process_time()
            await trio.sleep(idle_s)
            idle_cpu_s = time.process_time() - cpu_start
            nursery.cancel_scope.cancel()
    ratio = statistics.median(plain[0] / crowded[0] for plain, crowded in pairs)
    return {
        "benchmark": "former_members",
        "former_members": former,
        "rolls_per_s": statistics.median(rolls / plain[0] for plain, _ in pairs),
        "crowded_rolls_per_s": statistics.median(rolls / crowded[0] for _, crowded in pairs),
        "ratio": ratio,
        "cpu_ratio": statistics.median(plain[1] / crowded[1] for plain, crowded in pairs),
        "idle_cpu_share": idle_cpu_s / idle_s / NODES,
        "meets_target": ratio >= RATIO_MIN,
    }


def main() -> None:
    """Run the benchmark from the command line, and print one JSON object."""
    parser = argparse.ArgumentParser(prog="python -m bench.former_members", description=__doc__)
    parser.add_argument("--former", type=int, default=100, help="members who are offline")
    parser.add_argument("--rounds", type=int, default=30)
    parser.add_argument("--rolls", type=int, default=10, help="rolls per table and round")
    parser.add_argument("--idle-seconds", type=float, default=20)
    arguments = parser.parse_args()
    result = trio.run(
        measure, arguments.former, arguments.rounds, arguments.rolls, arguments.idle_seconds
    )
    print(json.dumps(rounded(result)))


if __name__ == "__main__":
    print_interpreter()
    main()
