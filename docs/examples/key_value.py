"""Replicate a dictionary on four nodes, with the package `consensus` alone.

The network loses one frame in ten, and one node dies halfway. The other three still end with the
same dictionary. `consensus` performs no I/O, so this program simulates the network and the clock.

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
    LogRecord,
    Now,
    Persist,
    Send,
    SigningKey,
    ValidatorIndex,
    Validators,
    decode_as,
    digest,
    encode,
    genesis,
    parse_frame,
    verify,
)

CHAIN_ID = digest("chain", b"key-value example")
NODES = 4
LOSS = 0.1
WRITES = 30
WRITES_PER_BLOCK_MAX = 8
"""Keeps a block far below `consensus.BODY_BYTES_MAX`."""
TICK_MS = 20
TIME_LIMIT_MS = 120_000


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

    def __init__(self, key: SigningKey, validators: Validators, network: Network) -> None:
        self.index = ValidatorIndex(validators.keys.index(key.public_key))
        self.store = Store()
        self.journal: list[LogRecord] = []
        self.coordinator = ConsensusCoordinator(
            chain_id=CHAIN_ID,
            epoch=0,
            validators=validators,
            me=self.index,
            signer=key,
            verify=verify,
            app=self.store,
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
                    self.journal += records  # A real node syncs them to its disk here.
                case Send(to, frame):
                    self._network.send(self.index, to, frame)
                case Committed():
                    pass  # The block is final and stored. A real node answers the client here.
                case _:
                    print(f"Node {self.index} reports {effect}")  # `PeerFault` or `Halt`


def clock(ms: int) -> Now:
    """Return the clock readings `ms` milliseconds after the start."""
    return Now(mono_ms=ms, wall_ms=1_800_000_000_000 + ms)


def replicate(rng: random.Random) -> list[Node]:
    """Send all writes, and return the surviving nodes once each of them has finalized them."""
    # A real node makes its key from `secrets.token_bytes(32)`, and shares only the public key.
    keys = [SigningKey(rng.randbytes(32)) for _ in range(NODES)]
    validators = Validators(tuple(sorted(key.public_key for key in keys)), leader_seed=CHAIN_ID)
    network = Network(rng)
    nodes = [Node(key, validators, network) for key in keys]
    for node in nodes:
        node.coordinator.start(clock(0))

    # The client sends one write every 100 ms, to every node.
    schedule = {100 * number: Write(number, "abc"[number % 3], number) for number in range(WRITES)}
    death_ms = max(schedule) // 2
    for ms in range(0, TIME_LIMIT_MS, TICK_MS):
        if ms >= death_ms and len(nodes) == NODES:
            dead = nodes.pop()
            print(f"Node {dead.index} dies after {dead.store.final.writes} writes.")
        for node in nodes:
            if ms in schedule:
                node.store.pending.append(schedule[ms])
            node.step(clock(ms))
        if all(node.store.final.writes == WRITES for node in nodes):
            print(f"The network lost {network.lost} frames.")
            return nodes
    raise TimeoutError(f"the writes were not final after {TIME_LIMIT_MS} ms")


if __name__ == "__main__":
    for survivor in replicate(random.Random(1)):
        print(f"Node {survivor.index} has {survivor.store.final.values}")
