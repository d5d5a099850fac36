"""One validator that builds and executes blocks, without consensus."""

from msgspec.structs import replace

from consensus.crypto.signing import SigningKey, verify
from consensus.encoding import digest
from consensus.protocol.messages import (
    BlockFlag,
    BlockHash,
    Body,
    Header,
    body_hash,
)
from consensus.simplex.coordinator import genesis
from node.game.params import GameParams
from node.replica.execution import Execution
from node.replica.genesis import MemberKeys
from node.replica.membership import (
    Membership,
    new_member,
)
from node.replica.mempool import (
    Action,
    AnyOperation,
    Mempool,
    sign_action,
)
from node.replica.state import ChainContext, genesis_state
from tests.node.replica.memberships import CHAIN

PLAYERS = 16
KEYS = [SigningKey(digest("key", bytes((i,)))) for i in range(PLAYERS)]


class ExecutionHarness:
    """One validator's `Execution` and mempool. It proposes `items` as its system items."""

    def __init__(
        self,
        players: int,
        items: tuple[bytes, ...] = (),
        *,
        params: GameParams = GameParams(),  # noqa: B008  (it is frozen)
        validators: int = PLAYERS,
        sealed: bool = False,
    ) -> None:
        members = [
            new_member(
                MemberKeys(
                    KEYS[i].public_key,
                    SigningKey(digest("vote", bytes((i,)))).public_key,
                    digest("box", bytes((i,))),
                    f"player {i}",
                ),
                votes=i < validators,
                stack=params.buy_in,
            )
            for i in range(players)
        ]
        context = ChainContext(CHAIN, params, verify)
        self.pool = Mempool(CHAIN, verify)
        state = genesis_state(context, Membership.genesis(members, range(min(players, validators))))
        if sealed:
            state = replace(state, position=replace(state.position, flags=BlockFlag.SEAL))
        self.pool.prune(state.game.accounts, state.membership)
        self.tip = genesis(CHAIN).hash
        self.height = 0
        self.execution = Execution(context, self.tip, state, self.pool, lambda _state: items)

    def build(self, *actions: Action, time_ms: int = 0) -> tuple[Header, Body]:
        """Build the next block from the mempool, after adding these actions to it.

        Header fields that only consensus checks get placeholder values.
        """
        for action in actions:
            self.pool.add(action)
        height = self.height + 1
        time_ms = time_ms or height * 1_000
        built = self.execution.build(self.tip, height, time_ms, height)
        body = Body(b"", (), built.system, built.actions)
        roots = (body_hash(body), built.state_root, built.receipts_root)
        header_fields = (1, CHAIN, 0, height, height, time_ms, self.height, self.tip, 0)
        return Header(*header_fields, built.flags, *roots), body

    def execute(self, header: Header, body: Body) -> str | None:
        """Execute a block. Finalize it and return None if it is valid, or return the error."""
        block_hash = BlockHash(digest("block", bytes((header.height,))))
        error = self.execution.execute(block_hash, header, body)
        if error is None:
            self.execution.finalize(block_hash)
            self.tip, self.height = block_hash, header.height
        return error

    def apply(self, player: int, operation: AnyOperation, key: SigningKey | None = None) -> int:
        """Finalize a block with one operation, and return its receipt code."""
        seq = self.execution.final.game.accounts[player].seq + 1
        action = sign_action(key or KEYS[player], CHAIN, player, seq, (operation,))
        assert self.execute(*self.build(action)) is None
        ((_, _, (receipt,)),) = self.execution.final.result.actions
        return receipt.code
