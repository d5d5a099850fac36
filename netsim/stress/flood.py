"""Three real nodes play while the fourth member says every kind of message to them at full speed.

The besieged are processes that players' own command starts; the besieger has keys, links and no node. It
says one kind after the other, then all mixed, and links again at once whenever a link ends. The three
have to keep half the pace that they have beside one who is linked and silent.
"""

import argparse
import socket
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import ExitStack, asynccontextmanager, closing, suppress
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import cast

import trio

from consensus.crypto.signing import verify
from consensus.protocol.messages import FrameType
from netsim.byzantine.consensus_attacks import Adversary, Quiet
from netsim.byzantine.request_flood import KINDS, demand
from netsim.cluster.counter_cluster import AdversarySeat, Agreeing
from netsim.cluster.event_loop import Network
from netsim.cluster.genesis import agreed_table
from netsim.tiers.process import TERMS
from node.cli.demo_table import NodeProcess
from node.errors import OperatorError
from node.game.params import encode_params
from node.replica.effects import PeerId
from node.runtime.startup import begin_table
from node.storage.config import DataDir, held_port, write_config
from node.storage.keystore import Keys, create_keys, credentials_of
from node.storage.store import Store
from node.storage.table_file import Table
from transport.base import Address, Counters, LinkClosed, LinkRefused
from transport.endpoint import dial
from transport.link import Link
from transport.udp.congestion import DATAGRAM_BYTES_MAX
from transport.udp.connection import HELLO, TO_CALLED

PLAYERS, BESIEGER = 4, 3
WARM_BLOCKS = 20
START_SECONDS = 60
FRAMES = 20
"""Sent in one write."""
FLOOD_MIB_MAX = 64
TIP_SECONDS = 0.25
"""How often the besieger looks where the table stands."""


class FloodRun:
    """A table of four in the folders of `root`."""

    def __init__(self, root: Path) -> None:
        """Make folders, keys and everybody's consent."""
        with ExitStack() as held:
            listen = Address("127.0.0.1", 0)
            self._ports = [held.enter_context(held_port(listen)).port for _ in range(PLAYERS)]
        made: list[tuple[Keys, DataDir]] = []
        for number in range(PLAYERS):
            folder = DataDir(root / f"new-{number}")
            write_config(folder, f"player {number}", "127.0.0.1:0")
            made.append((create_keys(folder.identity), folder))
        made.sort(key=lambda pair: pair[0].consensus.public_key)
        self._keys = made[BESIEGER][0]
        addresses = tuple((f"127.0.0.1:{port}",) for port in self._ports)
        self._table: Table = agreed_table(
            [keys for keys, _ in made], encode_params(TERMS), addresses=addresses
        )
        self._folders = [folder for _, folder in made[:BESIEGER]]
        self._words: tuple[FrameType, ...] = ()
        """The kinds that are said now."""

    async def paces(self, seconds: float, kinds: Sequence[FrameType]) -> tuple[float, float]:
        """Return the blocks a second beside a silent member, and while it says all of that."""
        async with self._playing(), trio.open_nursery() as nursery:
            for port in self._ports[:BESIEGER]:
                nursery.start_soon(self._besiege, Address("127.0.0.1", port))
            await trio.sleep(1)  # until it is linked
            quiet = await self._pace([()], seconds)
            loud = await self._pace([*((kind,) for kind in kinds), tuple(kinds)], seconds)
            nursery.cancel_scope.cancel()
        return quiet, loud

    async def flooded(self, seconds: float, datagrams: int) -> tuple[float, float, float]:
        """Return the blocks a second alone, and while strangers send so many datagrams to each node.

        The last is by how many MiB the greatest of the nodes grew meanwhile.
        """
        async with self._playing() as processes, trio.open_nursery() as nursery:
            quiet = await self._pace([()], seconds)
            before = [memory_kib(process) for process in processes]
            places = [("127.0.0.1", port) for port in self._ports[:BESIEGER]]
            nursery.start_soon(trio.to_thread.run_sync, throw, places, datagrams, seconds)
            loud = await self._pace([()], seconds)
            grown = max(memory_kib(one) - kib for one, kib in zip(processes, before, strict=True))
        return quiet, loud, grown / 1024

    @asynccontextmanager
    async def _playing(self) -> AsyncIterator[list[NodeProcess]]:
        """Run the three nodes, from when they have found their pace."""
        processes = []
        for folder in self._folders:
            begin_table(folder, self._table)
            words = ("run", "--data", str(folder.root), "--bot", "pass", "--pace", "0.1")
            processes.append(NodeProcess(folder.root.name, folder, words))
        try:
            for process in processes:
                await process.start()
            with trio.fail_after(START_SECONDS):
                while self._tip()[0] < WARM_BLOCKS:  # noqa: ASYNC110  (another process writes)
                    await trio.sleep(0.1)
            yield processes
        finally:
            with trio.CancelScope(shield=True):
                for process in processes:
                    await process.stop()

    async def _pace(self, phases: Sequence[tuple[FrameType, ...]], seconds: float) -> float:
        """Say this and that, for `seconds` in all; return the blocks a second meanwhile."""
        first, started = self._tip()[0], trio.current_time()
        for self._words in phases:
            await trio.sleep(seconds / len(phases))
        return (self._tip()[0] - first) / (trio.current_time() - started)

    def _tip(self) -> tuple[int, bytes]:
        """Return height and hash of the newest final block of the first node."""
        with suppress(OperatorError), closing(Store(self._folders[0].root)) as store:
            height = store.final_height()
            found = store.final(height) if height else None
            return height, found.hash if found is not None else bytes(32)
        return 0, bytes(32)

    async def _besiege(self, address: Address) -> None:
        """Link to a node for ever and say what is to be said."""
        chain_id, credentials = self._table.chain_id, credentials_of(self._keys)
        while True:
            try:
                link = await dial(address, credentials, chain_id, lambda _: True, Counters())
            except LinkRefused:
                await trio.sleep(0.1)
                continue
            try:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(link.keep_alive)
                    nursery.start_soon(self._shout, link)
                    with suppress(LinkClosed):
                        while True:
                            await link.receive()
                    nursery.cancel_scope.cancel()
            finally:
                with trio.CancelScope(shield=True):
                    await link.aclose()

    async def _shout(self, link: Link) -> None:
        with suppress(LinkClosed):
            for frames in self._frames():
                if frames:
                    await link.send(frames)
                await trio.sleep(0 if frames else 0.01)

    def _frames(self) -> Iterator[list[bytes]]:
        """Yield what is to be said next, nothing while there is silence."""
        rng, me, known_until = Random("siege"), self._seated(), 0.0
        while True:
            if not self._words:
                yield []
                continue
            if trio.current_time() > known_until:
                me, known_until = self._seated(), trio.current_time() + TIP_SECONDS
            yield [demand(me, PeerId(0), rng.choice(self._words)) for _ in range(FRAMES)]

    def _seated(self) -> Adversary:
        """Return the besieger as the strategies of the simulator know one, at the newest block."""
        height, name = self._tip()
        final = SimpleNamespace(hash=name, view=height)
        node = SimpleNamespace(engine=SimpleNamespace(view=height + 1, final=final))
        seat = AdversarySeat(
            index=BESIEGER,
            key=self._keys.consensus,
            player_key=self._keys.identity,
            validators=self._table.validators(),
            verify=verify,
            node=cast("Agreeing", node),  # all that is asked of it is where the table stands
            network=cast("Network", None),
            chain_id=self._table.chain_id,
        )
        return Adversary(seat, Quiet(), Random("siege"))


def memory_kib(process: NodeProcess) -> int:
    """Return the memory that a process has now."""
    assert process.process is not None, "it was started"
    status = Path(f"/proc/{process.process.pid}/status").read_text(encoding="ascii")
    return int(status.partition("VmRSS:")[2].split()[0])


def throw(places: Sequence[tuple[str, int]], datagrams: int, seconds: float) -> None:
    """Send so many datagrams to each place in so many seconds: hellos, data of no link, and noise."""
    rng = Random("junk")
    junk = [
        kind + rng.randbytes(size)
        for kind, size in ((HELLO, DATAGRAM_BYTES_MAX - 1), (TO_CALLED, 300), (b"\xff", 60))
    ]
    began = time.monotonic()
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as stranger:
        for number in range(datagrams):
            for place in places:
                stranger.sendto(junk[number % 3], place)
            ahead = number / datagrams * seconds - (time.monotonic() - began)
            if ahead > 0.005:
                time.sleep(ahead)


def besieged(seconds: float, kinds: Sequence[FrameType] = KINDS) -> tuple[float, float]:
    """Run one siege, `seconds` of silence and as many of noise; return both paces."""
    with tempfile.TemporaryDirectory(prefix="netsim-") as root:
        return trio.run(FloodRun(Path(root)).paces, seconds, kinds)


def main() -> None:
    """Parse the arguments, run, print; exit 1 if the pace is less than half."""
    parser = argparse.ArgumentParser(
        prog="python -m netsim.stress.flood", description=__doc__.split("\n", 1)[0]
    )
    parser.add_argument("--seconds", type=float, default=120, help="of silence, and of noise")
    parser.add_argument(
        "--datagrams", type=int, default=0, help="let strangers send so many to each node instead"
    )
    chosen = parser.parse_args()
    if chosen.datagrams:
        with tempfile.TemporaryDirectory(prefix="netsim-") as root:
            quiet, loud, mib = trio.run(
                FloodRun(Path(root)).flooded, chosen.seconds, chosen.datagrams
            )
        print(  # noqa: T201
            f"{quiet:.2f} blocks/s alone, {loud:.2f} while {chosen.datagrams:,} datagrams came to each"
            f" node, with {mib:.1f} MiB more memory"
        )
        sys.exit(2 * loud < quiet or mib > FLOOD_MIB_MAX)
    quiet, loud = besieged(chosen.seconds)
    print(f"{quiet:.2f} blocks/s beside a silent member, {loud:.2f} while it says everything")  # noqa: T201
    sys.exit(2 * loud < quiet)


if __name__ == "__main__":
    main()
