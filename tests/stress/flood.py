"""Flood test: three node processes play while the fourth member floods them with messages.

The attacker has a member's keys and authenticated links, but runs no node. It sends each message
type in turn at full speed, then all types mixed, and reconnects whenever a link closes. The honest
nodes must finalize blocks at no less than half the rate that they reach while the attacker is
connected but silent. In other modes, the flood comes from many non-validators, or consists of
unauthenticated UDP datagrams.
"""

import itertools
import socket
import time
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager, closing, suppress
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import cast

import trio

from consensus.crypto.signing import verify
from consensus.protocol.messages import FrameType, GetBlocks, frame
from netsim.byzantine.consensus_attacks import Adversary, HonestStrategy
from netsim.byzantine.request_flood import FLOOD_TYPES, expensive_frame
from netsim.cluster.adversary import AdversaryContext, ConsensusNode
from netsim.cluster.event_loop import Network
from netsim.tiers.process.run import GAME_PARAMS
from node.app.demo_table import NodeProcess
from node.control.control_socket import open_control
from node.errors import OperatorError
from node.replica.effects import PeerId
from node.replica.genesis import Join
from node.replica.membership import Admit
from node.storage.keystore import Keys, credentials_of, load_keys
from node.storage.store import Store
from node.storage.table_file import member_of, sign_join
from node.watched import Watched
from tests.harness.data_dirs import create_data_dirs
from transport.base import Address, Counters, LinkClosed, LinkRefused, parse_address
from transport.endpoint import dial
from transport.link import Link
from transport.udp.congestion import DATAGRAM_BYTES_MAX
from transport.udp.connection import HELLO, TO_SERVER

PLAYERS, ATTACKER = 4, 3
WARMUP_BLOCKS = 20
START_TIMEOUT_SECONDS = 60
FRAMES_PER_WRITE = 20
"""Number of frames that the attacker builds per write."""
FOLLOWER_REPEATS = 50
"""How many copies of each frame the attacker sends per write when it acts as a non-validator.

The attacker runs on the same machine as the nodes, and large writes fill the socket buffers with
little CPU time.
"""
FLOOD_MIB_MAX = 64
"""Limit on the growth of a node's resident memory during a datagram flood."""
RECOVERY_SECONDS = 6
"""Time after a flood within which the table must be back at its normal block rate."""
_FIRST_FRAME = frame(FrameType.GET_BLOCKS, GetBlocks(bytes(32), 1, 1))
"""A small request that the attacker sends first on each link that it opens as a non-validator."""
_SEED = "siege"
TIP_POLL_SECONDS = 0.25
"""Interval at which the attacker reads the current chain tip, to keep its messages relevant."""


class FloodRun:
    """A table of three node processes and one attacker, with data directories under `root`."""

    def __init__(self, root: Path) -> None:
        """Create the data directories, the keys and the signed table parameters."""
        roots = [root / f"new-{number}" for number in range(PLAYERS)]
        self._table, data_dirs = create_data_dirs(roots, GAME_PARAMS)
        self._addresses = [parse_address(text) for (text,) in self._table.addresses[:ATTACKER]]
        self._data_dirs, self._keys = data_dirs[:ATTACKER], load_keys(data_dirs[ATTACKER].identity)
        self._kinds = Watched[tuple[FrameType, ...]](())
        """The frame types that the attacker currently sends; empty while it is silent."""
        self._batches = self._generate_frames()

    async def measure_message_flood(
        self, seconds: float, kinds: Sequence[FrameType] = FLOOD_TYPES
    ) -> tuple[float, float]:
        """Return the block rate with a silent attacker, and while it floods with `kinds`.

        Each measurement lasts `seconds`, and both rates are in blocks per second.
        """
        async with self._run_nodes(), trio.open_nursery() as nursery:
            for address in self._addresses:
                nursery.start_soon(self._attack, self._keys, address)
            await trio.sleep(1)  # Give the attacker time to connect.
            baseline_rate = await self._measure_rate([()], seconds)
            flooded_rate = await self._measure_rate(
                [*((kind,) for kind in kinds), tuple(kinds)], seconds
            )
            nursery.cancel_scope.cancel()
        return baseline_rate, flooded_rate

    async def measure_follower_flood(
        self, seconds: float, count: int
    ) -> tuple[float, float, float]:
        """Admit `count` followers, which then all flood the nodes with block requests.

        Returns:
            Blocks per second before the flood, during it, and from `RECOVERY_SECONDS` after it.
            Each measurement lasts `seconds`. The followers are connected during all three, because
            even a silent link costs a node a copy of each broadcast.
        """
        crowd = [Keys(bytes([number]) * 32) for number in range(count)]
        async with self._run_nodes(), trio.open_nursery() as nursery:
            for number, keys in enumerate(crowd):
                join = Join(member_of(keys, f"flooder {number}"))
                for data_dir in self._data_dirs:
                    async with await open_control(data_dir.root) as client:
                        await client.submit(
                            [Admit(sign_join(keys, self._table.chain_id, join), 0, ())]
                        )
            for keys, address in itertools.product(crowd, self._addresses):
                nursery.start_soon(self._attack, keys, address)
            await trio.sleep(1)  # Give the followers time to connect.
            before = await self._measure_rate([()], seconds)
            during = await self._measure_rate([(FrameType.GET_BLOCKS,)], seconds)
            await self._measure_rate([()], RECOVERY_SECONDS)
            after = await self._measure_rate([()], seconds)
            nursery.cancel_scope.cancel()
        return before, during, after

    async def measure_datagram_flood(
        self, seconds: float, datagrams: int
    ) -> tuple[float, float, float]:
        """Measure the effect of sending `datagrams` unauthenticated datagrams to each node.

        Returns:
            Blocks per second before the flood and during it, and the largest growth of a node's
            resident memory in MiB.
        """
        async with self._run_nodes() as processes, trio.open_nursery() as nursery:
            baseline_rate = await self._measure_rate([()], seconds)
            before = [read_memory_kib(process) for process in processes]
            nursery.start_soon(
                trio.to_thread.run_sync, send_junk_datagrams, self._addresses, datagrams, seconds
            )
            flooded_rate = await self._measure_rate([()], seconds)
            growth_kib = max(
                read_memory_kib(process) - kib
                for process, kib in zip(processes, before, strict=True)
            )
        return baseline_rate, flooded_rate, growth_kib / 1024

    @asynccontextmanager
    async def _run_nodes(self) -> AsyncIterator[list[NodeProcess]]:
        """Run the three honest nodes. The context is entered once they have warmed up.

        Raises:
            OperatorError: A node has exited when the context ends. This is checked because the
                measured block rate would not reveal a crash late in the test.
        """
        processes = []
        for data_dir in self._data_dirs:
            argv = ("run", "--data", str(data_dir.root), "--bot", "pass", "--pace", "0.1")
            processes.append(NodeProcess(data_dir.root.name, data_dir, argv))
        try:
            for process in processes:
                await process.start()
            with trio.fail_after(START_TIMEOUT_SECONDS):
                while self._read_tip()[0] < WARMUP_BLOCKS:  # noqa: ASYNC110  (polls a node's store)
                    await trio.sleep(0.1)
            yield processes
            for node in processes:
                if node.process and node.process.poll() is not None:
                    raise OperatorError(f"{node.name} exited during the flood: {node.log_tail()}")
        finally:
            with trio.CancelScope(shield=True):
                for process in processes:
                    await process.stop()

    async def _measure_rate(self, phases: Sequence[tuple[FrameType, ...]], seconds: float) -> float:
        """Flood the nodes for `seconds`, and return the blocks that they finalized per second.

        The time is divided equally among `phases`. Each phase lists the frame types to send during
        it.
        """
        start_height, started = self._read_tip()[0], trio.current_time()
        for kinds in phases:
            self._kinds.set(kinds)
            await trio.sleep(seconds / len(phases))
        return (self._read_tip()[0] - start_height) / (trio.current_time() - started)

    def _read_tip(self) -> tuple[int, bytes]:
        """Return the height and hash of the first node's latest finalized block."""
        with (
            suppress(OperatorError),
            closing(Store(self._data_dirs[0].require_current().root)) as store,
        ):
            height = store.final_height()
            block = store.final(height) if height else None
            return height, block.hash if block is not None else bytes(32)
        return 0, bytes(32)

    async def _attack(self, keys: Keys, address: Address) -> None:
        """Flood one node until cancelled, and reconnect whenever the link closes."""
        group = self._table.descriptor.group
        credentials = credentials_of(keys, self._table.chain_id)
        while True:
            try:
                link = await dial(address, credentials, group, lambda _: True, Counters())
            except LinkRefused:
                await trio.sleep(0.1)
                continue
            try:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(link.keep_alive)
                    nursery.start_soon(self._send_flood, link, keys is not self._keys)
                    with suppress(LinkClosed):
                        while True:
                            await link.receive()
                    nursery.cancel_scope.cancel()
            finally:
                with trio.CancelScope(shield=True):
                    await link.aclose()

    async def _send_flood(self, link: Link, is_follower: bool) -> None:
        repeats = FOLLOWER_REPEATS if is_follower else 1
        with suppress(LinkClosed):
            if is_follower:
                await link.send([_FIRST_FRAME])
            while True:
                await self._kinds.wait_for(bool)
                await link.send(next(self._batches) * repeats)

    def _generate_frames(self) -> Iterator[list[bytes]]:
        """Yield endless batches of attack frames. All links share one generator.

        Each frame's type is chosen at random from the types of the flood's current phase.
        """
        rng, adversary, refresh_at = Random(_SEED), self._build_adversary(), 0.0
        while True:
            if trio.current_time() > refresh_at:
                adversary = self._build_adversary()
                refresh_at = trio.current_time() + TIP_POLL_SECONDS
            yield [
                expensive_frame(adversary, PeerId(0), rng.choice(self._kinds.value))
                for _ in range(FRAMES_PER_WRITE)
            ]

    def _build_adversary(self) -> Adversary:
        """Return a simulator `Adversary` that knows the latest finalized block.

        The flood borrows the simulator's code for building expensive frames, which needs this
        object.
        """
        height, block_hash = self._read_tip()
        final = SimpleNamespace(hash=block_hash, view=height)
        node = SimpleNamespace(coordinator=SimpleNamespace(view=height + 1, final=final))
        seat = AdversaryContext(
            index=ATTACKER,
            key=self._keys.consensus,
            player_key=self._keys.identity,
            validators=self._table.validators(),
            verify=verify,
            # The attack reads only the current view and the finalized block.
            node=cast("ConsensusNode", node),
            network=cast("Network", None),
            chain_id=self._table.chain_id,
        )
        return Adversary(seat, HonestStrategy(), Random(_SEED))


def read_memory_kib(process: NodeProcess) -> int:
    """Return the resident memory of a running node process in KiB."""
    assert process.process is not None, "the process was started"
    status = Path(f"/proc/{process.process.pid}/status").read_text(encoding="ascii")
    return int(status.partition("VmRSS:")[2].split()[0])


def send_junk_datagrams(
    addresses: Sequence[tuple[str, int]], datagrams: int, seconds: float
) -> None:
    """Send `datagrams` junk UDP datagrams to each address, spread over `seconds`.

    They alternate between handshake hellos, data for an unknown connection, and random bytes.
    """
    rng = Random("junk")
    junk = [
        kind + rng.randbytes(size)
        for kind, size in ((HELLO, DATAGRAM_BYTES_MAX - 1), (TO_SERVER, 300), (b"\xff", 60))
    ]
    started = time.monotonic()
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
        for number in range(datagrams):
            for address in addresses:
                sender.sendto(junk[number % 3], address)
            ahead = number / datagrams * seconds - (time.monotonic() - started)
            if ahead > 0.005:
                time.sleep(ahead)
