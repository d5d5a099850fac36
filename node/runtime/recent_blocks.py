"""Recent final blocks in memory, and the proofs that they give one player (PROTOCOL 9.4).

A block's trees are built when its first proof is requested. Each further proof costs O(log n).
"""

from collections import deque
from collections.abc import Sequence
from functools import cached_property

from consensus.crypto.merkle import MerkleTree
from consensus.encoding import encode
from consensus.light_client import FinalHeader
from consensus.protocol.effects import Committed
from consensus.protocol.messages import body_leaves
from node.game.receipts import BlockResult
from node.replica.epoch_change import Leaf
from node.replica.state import (
    RECEIPTS_PER_LEAF,
    ChainState,
    StateRoots,
    receipt_leaves,
    state_roots,
)

ACTIONS_KEPT_MS = 60_000
"""How long an action can be proven, in block time. A page repeats its request within 30 s."""
ROLL_BLOCKS_KEPT = 16
"""The number of blocks whose rolls can be proven. A page checks at most the last 12 rolls."""
KEPT_BYTES_MAX = 48 << 20
"""Limit on the estimated memory for actions, and again for rolls. The newest block is exempt."""
ITEM_BYTES = 512
"""The estimated memory for a receipt, a bet or half of an account, with its part of a tree."""
DESCENDANTS_MAX = 16
"""A block gets no proof if the next certificate is further away, as it can be in block sync."""


class _Tree:
    """A Merkle tree with the contents of its leaves."""

    def __init__(self, leaves: Sequence[bytes]) -> None:
        self.leaves, self._tree = leaves, MerkleTree(leaves)

    def prove(self, index: int) -> Leaf:
        return Leaf(len(self.leaves), index, self.leaves[index], self._tree.proof(index))


class KeptBlock:
    """A final block and its result.

    Attributes:
        finality: The encoded `FinalHeader`, or b"" while no certificate covers the block.
        size: The estimated memory in bytes.
    """

    def __init__(self, block: Committed, result: BlockResult) -> None:
        """Keep a block, without building its trees."""
        self.header, self.result, self._body = encode(block.header), result, block.body
        self.finality = b""
        items = sum(len(receipts) for _, _, receipts in result.actions)
        items += sum(len(roll.bets) for roll in result.rolls)
        parts = (self.header, block.certificate, *block.body.system, *block.body.actions)
        self.size = sum(2 * len(part) + ITEM_BYTES for part in parts) + items * ITEM_BYTES

    @cached_property
    def receipts(self) -> _Tree:
        """The receipts tree."""
        return _Tree(receipt_leaves(self.result))

    @cached_property
    def _body_tree(self) -> MerkleTree:
        return MerkleTree(body_leaves(self._body))

    @cached_property
    def _places(self) -> dict[bytes, tuple[int, range]]:
        """For each signed action, its leaf in the body and its leaves in the receipts tree."""
        places, leaves = {}, range(0)
        actions = zip(self._body.actions, self.result.actions, strict=True)
        for index, (envelope, (_, _, receipts)) in enumerate(actions, 1 + len(self._body.system)):
            count = -(-len(receipts) // RECEIPTS_PER_LEAF)
            leaves = range(leaves.stop, leaves.stop + count)
            places[envelope] = index, leaves
        return places

    def action_proof(self, envelope: bytes) -> bytes:
        """Return the `page-action-proof` of a signed action, or b"" if there is none."""
        if not self.finality or envelope not in self._places:
            return b""
        (index, leaves), tree = self._places[envelope], self._body_tree
        receipts = [*map(self.receipts.prove, leaves)]
        return encode((self.finality, len(tree), index, tree.proof(index), receipts))


class KeptState:
    """A final block with the state after it."""

    def __init__(self, block: KeptBlock, state: ChainState) -> None:
        """Keep a state, without building its trees."""
        self.block, self.state = block, state

    @cached_property
    def size(self) -> int:
        """The estimated memory in bytes."""
        items = sum(2 + account.open_bets for account in self.state.game.accounts)
        return self.block.size + items * ITEM_BYTES

    @cached_property
    def _roots(self) -> StateRoots:
        state = self.state
        return state_roots(state.position, state.closed, state.game, state.membership, state.beacon)

    @cached_property
    def rolls_proof(self) -> bytes:
        """The `page-rolls-proof` of the rolls that the block settled."""
        result, receipts = self.block.result, self.block.receipts
        end = len(receipts.leaves) - bool(result.voters)
        summaries = [*map(receipts.prove, range(end - len(result.rolls), end))]
        return encode((self.block.finality, self._roots, summaries))

    def account_proof(self, slot: int) -> bytes:
        """Return the `leaf` of an account. For a later member, the last leaf shows the absence."""
        game = self.state.game
        index = min(slot, len(game.accounts) - 1)
        path = game.accounts_tree().proof(index)
        return encode(Leaf(len(game.accounts), index, game.accounts[index].leaf(), path))

    def member_proof(self, slot: int) -> bytes:
        """Return the `page-member-proof` of a slot, or b"" if this state has no such member."""
        membership = self.state.membership
        if slot >= len(membership.members):
            return b""
        tree = membership.tree()
        leaf = Leaf(len(tree), slot, encode(membership.members[slot]), tree.proof(slot))
        return encode((self.block.finality, self._roots, leaf))


class RecentBlocks:
    """The blocks from which pages get proofs. `rolls` has those that settled any, oldest first."""

    def __init__(self) -> None:
        """Start without blocks: those from before the node's start have no proofs."""
        self.rolls: deque[KeptState] = deque(maxlen=ROLL_BLOCKS_KEPT)
        self._actions: dict[int, KeptBlock] = {}
        self._action_bytes = 0
        self._unproven: deque[KeptBlock] = deque(maxlen=DESCENDANTS_MAX + 1)
        self._newest: KeptState | None = None
        self._members: KeptState | None = None

    def add(self, block: Committed, state: ChainState, seal: FinalHeader | None) -> None:
        """Keep the next final block. `seal` is its finality proof if it ends an epoch."""
        kept = KeptState(KeptBlock(block, state.result), state)
        if self._unproven and self._unproven[-1].result.height != block.height - 1:
            self._unproven.clear()  # State sync has skipped blocks.
        self._unproven.append(kept.block)
        path, certificate = (seal.path, seal.certificate) if seal else ((), block.certificate)
        if certificate:
            self._newest = kept
            while self._unproven:
                proven = self._unproven.pop()
                proven.finality = encode(FinalHeader(proven.header, path, certificate))
                path = (proven.header, *path)
        if state.rolls:
            self.rolls.append(kept)
            while sum(roll.size for roll in self.rolls) > max(KEPT_BYTES_MAX, kept.size):
                self.rolls.popleft()
        self._forget_actions(state.time_ms - ACTIONS_KEPT_MS)
        if any(state.membership.members[player].guest for player, _, _ in state.result.actions):
            self._actions[block.height] = kept.block
            self._action_bytes += kept.block.size

    def _forget_actions(self, before_ms: int) -> None:
        while oldest := next(iter(self._actions.values()), None):
            if oldest.result.time_ms >= before_ms and self._action_bytes <= KEPT_BYTES_MAX:
                return
            self._action_bytes -= self._actions.pop(oldest.result.height).size

    def action_proof(self, height: int, envelope: bytes) -> bytes:
        """Return the proof of a guest's action in a block, or b"" if that block is not kept."""
        return self._actions[height].action_proof(envelope) if height in self._actions else b""

    def member_proof(self, slot: int) -> bytes:
        """Return the proof of the identity key in a slot, or b"" if no kept block has that slot.

        A slot never changes its key, so one members tree serves until a newer member asks.
        """
        for kept in self._members, self._newest:
            if kept and (proof := kept.member_proof(slot)):
                self._members = kept
                return proof
        return b""
