"""Replicate a dictionary on four nodes, with the package `consensus` alone.

The network loses one frame in ten. One node crashes and misses 300 blocks. Then all four restart
with their journals, and end with the same dictionary. `consensus` performs no I/O, so this program
simulates the network, the clock and the disks.

Run it as `python key_value.py`.
"""

import random
from collections import defaultdict
from dataclasses import dataclass
from typing import NamedTuple

from consensus import (
    BlockHash,
    Body,
    BuiltBlock,
    Committed,
    ConsensusCoordinator,
    DecodeError,
    Digest,
    Header,
    Now,
    Persist,
    Recovered,
    Send,
    SigningKey,
    ValidatorIndex,
    Validators,
    decode_as,
    decode_records,
    digest,
    encode,
    encode_records,
    genesis,
    parse_frame,
    verify,
)

CHAIN_ID = digest("chain", b"key-value example")
NODES = 4
LOSS = 0.1
WRITES_BEFORE, WRITES_MISSED, WRITES_AFTER = 15, 300, 15
WRITES_PER_BLOCK_MAX = 8
"""Keeps a block far below `consensus.BODY_BYTES_MAX`."""
TICK_MS = 20
WRITE_TIME_LIMIT_MS = 120_000


# The state machine.


class Write(NamedTuple):
    """The client's request to set a key. The client numbers its writes from 0.

    A real client would also sign them. Otherwise a dishonest leader can invent writes.
    """

    number: int
    key: str
    value: int


@dataclass(frozen=True)
class State:
    """The dictionary after the block at `height`, and the number of writes that it includes."""

    height: int
    writes: int
    values: dict[str, int]

    def after(self, writes: list[Write]) -> State:
        """Return the state after one more block with these writes."""
        changes = {write.key: write.value for write in writes}
        return State(self.height + 1, self.writes + len(writes), self.values | changes)

    def root(self) -> Digest:
        """Return the hash by which the nodes compare their states."""
        return digest("state", encode((self.writes, sorted(self.values.items()))))


class Store:
    """The replicated dictionary. It implements `consensus.Application`.

    A node executes a block before it is final, and the block may yet be abandoned. So the store
    keeps one state for each block, and only `final` is safe to read.
    """

    def __init__(self) -> None:
        self.final = State(height=0, writes=0, values={})
        self.pending: list[Write] = []
        self._states: dict[bytes, State] = {genesis(CHAIN_ID).hash: self.final}
        self._built = self.final

    def _next_writes(self, block: BlockHash) -> list[Write]:
        first = self._states[block].writes
        return [write for write in self.pending if write.number >= first][:WRITES_PER_BLOCK_MAX]

    def has_work(self, tip: BlockHash) -> bool:
        """Return True if another block is needed. Without work, the nodes are idle."""
        return bool(self._next_writes(tip))

    def build(self, parent: BlockHash, height: int, time_ms: int, view: int) -> BuiltBlock:
        """As the leader, choose the writes of the next block."""
        writes = self._next_writes(parent)
        self._built = self._states[parent].after(writes)
        return BuiltBlock(
            system=(),
            actions=tuple(encode(write) for write in writes),
            state_root=self._built.root(),
            receipts_root=digest("receipts", b""),  # This state machine has no receipts.
        )

    def adopt(self, block: BlockHash) -> None:
        """Keep the state that `build` computed, now that its block has a hash."""
        self._states[block] = self._built

    def execute(self, block: BlockHash, header: Header, body: Body) -> str | None:
        """Execute another node's block. Return why it is invalid, or None."""
        parent = self._states[header.parent_hash]
        try:
            writes = [decode_as(action, Write) for action in body.actions]
        except DecodeError as error:
            return f"malformed write: {error}"
        if any(write.number != number for number, write in enumerate(writes, parent.writes)):
            return "a write is repeated or out of order"
        state = parent.after(writes)
        if state.root() != header.state_root:
            return "wrong state root"
        self._states[block] = state
        return None

    def early_ms(self, block: BlockHash) -> int:
        """Return 0, because no write has to wait for a certain time."""
        return 0

    def finalize(self, block: BlockHash) -> None:
        """Make the state of `block` final, and drop what is older."""
        self.final = self._states[block]
        self.pending = [write for write in self.pending if write.number >= self.final.writes]
        self._states = {
            key: state for key, state in self._states.items() if state.height >= self.final.height
        }


# The network and the nodes.


class Network:
    """Delivers each frame when its receiver next runs, unless the frame is lost."""

    def __init__(self, rng: random.Random) -> None:
        self.lost = 0
        self._rng = rng
        self._inboxes: dict[int, list[tuple[ValidatorIndex, bytes]]] = defaultdict(list)

    def send(self, sender: ValidatorIndex, to: int | None, frame: bytes) -> None:
        """Send a frame to one node, or to all others if `to` is None."""
        for receiver in range(NODES):
            if receiver == sender or to not in {None, receiver}:
                continue
            if self._rng.random() < LOSS:
                self.lost += 1
            else:
                self._inboxes[receiver].append((sender, frame))

    def receive(self, receiver: int) -> list[tuple[ValidatorIndex, bytes]]:
        """Return the frames that wait for a node, each with its sender."""
        return self._inboxes.pop(receiver, [])


class Node:
    """Connects one store and its coordinator to the network and to a journal."""

    def __init__(
        self, key: SigningKey, validators: Validators, network: Network, journal: list[bytes]
    ) -> None:
        """Create a node. The coordinator executes the journal's final blocks on the empty store."""
        self.index = ValidatorIndex(validators.keys.index(key.public_key))
        self.store = Store()
        self.journal = journal
        records = [record for entry in journal for record in decode_records(entry)]
        self.coordinator = ConsensusCoordinator(
            chain_id=CHAIN_ID,
            epoch=0,
            validators=validators,
            me=self.index,
            signer=key,
            verify=verify,
            app=self.store,
            recovered=Recovered.of(records),
        )
        self._network = network

    def step(self, now: Now) -> None:
        """Pass the received frames to the coordinator, and perform its effects in order.

        A real node would sleep until it gets a frame or a write, or until the coordinator's
        `deadline_ms`.
        """
        for sender, frame in self._network.receive(self.index):
            try:
                frame_type, message = parse_frame(frame)
            except DecodeError as error:
                print(f"Node {self.index} ignores a frame from node {sender}: {error}")
            else:
                self.coordinator.receive(sender, frame_type, message, now)
        for effect in self.coordinator.advance(now):
            match effect:
                case Persist(records):
                    self.journal.append(encode_records(records))  # A real node syncs it to disk.
                case Send(to, frame):
                    self._network.send(self.index, to, frame)
                case Committed():
                    pass  # The block is final and stored. A real node answers the client here.
                case _:
                    # `PeerFault`, `FetchStalled` or `Halt`
                    print(f"Node {self.index} reports {effect}")


def clock(ms: int) -> Now:
    """Return the clock readings `ms` milliseconds after the start."""
    return Now(mono_ms=ms, wall_ms=1_800_000_000_000 + ms)


class Cluster:
    """The nodes that are running, their client, and the journals that outlast a crash."""

    def __init__(self, rng: random.Random) -> None:
        # A real node makes its key from `secrets.token_bytes(32)`, and shares only the public key.
        keys = [SigningKey(rng.randbytes(32)) for _ in range(NODES)]
        self._keys = sorted(keys, key=lambda key: key.public_key)
        self._validators = Validators(tuple(key.public_key for key in self._keys), CHAIN_ID)
        self.network = Network(rng)
        self.journals: list[list[bytes]] = [[] for _ in range(NODES)]
        self.nodes: dict[int, Node] = {}
        self._ms = self._writes = 0

    def start(self, index: int) -> Node:
        """Start or restart a node. Only its key and its journal are left from an earlier run."""
        self.network.receive(index)  # The frames that arrived meanwhile are lost.
        node = Node(self._keys[index], self._validators, self.network, self.journals[index])
        node.coordinator.start(clock(self._ms))
        self.nodes[index] = node
        return node

    def write(self, count: int) -> None:
        """Send writes to every running node. Each is final at all of them before the next."""
        for number in range(self._writes, self._writes + count):
            for node in self.nodes.values():
                node.store.pending.append(Write(number, "abc"[number % 3], number))
            self._writes += 1
            self.settle()

    def settle(self) -> None:
        """Run until every running node has finalized every write."""
        deadline_ms = self._ms + WRITE_TIME_LIMIT_MS
        while any(node.store.final.writes < self._writes for node in self.nodes.values()):
            self._ms += TICK_MS
            if self._ms > deadline_ms:
                raise TimeoutError(f"a write was not final after {WRITE_TIME_LIMIT_MS} ms")
            for node in self.nodes.values():
                node.step(clock(self._ms))


def replicate(rng: random.Random) -> list[Node]:
    """Send all writes, with a crash and a restart among them, and return the nodes."""
    cluster = Cluster(rng)
    for index in range(NODES):
        cluster.start(index)
    cluster.write(WRITES_BEFORE)

    crashed = cluster.nodes.pop(NODES - 1)
    print(f"Node {crashed.index} crashes after {crashed.store.final.writes} writes.")
    cluster.write(WRITES_MISSED)

    for index in range(NODES):
        print(f"Node {index} restarts with {cluster.start(index).store.final.writes} writes.")
    cluster.settle()
    cluster.write(WRITES_AFTER)
    print(f"The network lost {cluster.network.lost} frames.")
    return list(cluster.nodes.values())


if __name__ == "__main__":
    for each in replicate(random.Random(1)):
        print(f"Node {each.index} has {each.store.final.values}")
