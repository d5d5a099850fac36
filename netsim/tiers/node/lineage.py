"""Follows a game from table to table, so that one independent ledger covers all of it."""

from dataclasses import dataclass, field

from consensus.beacon.state import SettledRoll
from consensus.crypto.signing import verify
from consensus.encoding import Digest, decode_as
from consensus.protocol.messages import BlockFlag, BlockHash, Body, Header
from netsim.checkers.accounting import AccountingChecker
from netsim.checkers.blocks import GameBlock, MoveHeader
from netsim.checkers.invariants import Invariants, InvariantViolationError
from node.game.receipts import BlockResult
from node.proofs.checkpoint import CheckpointProof
from node.replica.replica import Replica
from node.replica.state import ChainState
from node.storage.table_file import Table, params_of


@dataclass(slots=True)
class Lineage:
    """One branch of the game that began at the table `first`.

    Attributes:
        blocks: Its blocks from height 1.
        roll_proofs: The proof of each of its rolls, by session serial and roll number.
    """

    first: Table
    blocks: list[GameBlock] = field(default_factory=list)
    roll_proofs: dict[tuple[int, int], bytes] = field(default_factory=dict)
    _ledgers: dict[int, AccountingChecker] = field(default_factory=dict)

    def open_ledger(self) -> AccountingChecker:
        """Return a new ledger at height 0."""
        table, descriptor = self.first, self.first.descriptor
        ledger = AccountingChecker(
            table.chain_id, params_of(table), [each.identity for each in descriptor.members],  # type: ignore[misc]
            verify, stacks=descriptor.stacks, validators=len(descriptor.validators),
        )  # fmt: skip
        ledger.roll_proofs = self.roll_proofs
        return ledger

    def ledger_at(self, height: int) -> AccountingChecker:
        """Return the ledger after the block at `height`. The caller must not change it."""
        if height not in self._ledgers:
            ledger = self.open_ledger()
            for block in self.blocks[:height]:
                ledger.post_block(*block)
            self._ledgers[ledger.height] = ledger
        return self._ledgers[height]

    def up_to(self, height: int) -> Lineage:
        """Return a new branch that has the blocks up to `height`."""
        blocks = self.blocks[:height]
        rolls = ((roll.serial, roll.number) for block in blocks for roll in block.result.rolls)
        return Lineage(self.first, blocks, {key: self.roll_proofs[key] for key in rolls})


class NotarizedBlocks:
    """The blocks of one table from which its game may be continued, although they are not final.

    Attributes:
        states: The state after each block that has been a node's newest notarized one, by hash.
    """

    def __init__(self) -> None:
        self.states: dict[bytes, ChainState] = {}
        self._encoded: dict[bytes, tuple[bytes, bytes]] = {}

    def observe(self, replica: Replica) -> None:
        """Note the blocks from a replica's final block to its newest notarized one."""
        coordinator, state_of = replica.coordinator, replica._epoch.execution.state_of  # noqa: SLF001
        self.states.setdefault(coordinator.final.hash, replica.final)
        block = coordinator.tip.hash
        while block not in self.states and (encoded := coordinator.bytes_of(block)):
            self.states[block], self._encoded[block] = state_of(block), encoded[:2]
            block = BlockHash(Digest(decode_as(encoded[0], Header).parent_hash))

    def continue_at(self, table: Table, final: Lineage, invariants: Invariants) -> Lineage:
        """Return the branch that leads to the start of `table`.

        `final` and `invariants` are those of the earlier table.

        Raises:
            InvariantViolationError: No node has seen the origin of `table` notarized.
        """
        block = origin = table.descriptor.origins[-1].block
        if origin not in self.states:
            raise InvariantViolationError("carried: a table starts from an unnotarized block")
        path: list[tuple[Header, Body, ChainState]] = []
        while block in self._encoded:
            header = decode_as(self._encoded[block][0], Header)
            if header in (each.header for each in final.blocks[header.height - 1 :][:1]):
                break
            if header.flags != BlockFlag.TAIL:
                path.append((header, decode_as(self._encoded[block][1], Body), self.states[block]))
            block = header.parent_hash
        branch = final.up_to(self.states[block].height)
        for header, body, state in reversed(path):
            validators = [slot for slot, _ in invariants.keys_at(header.epoch)]
            branch.blocks.append(GameBlock(header, body, state.result, validators))
            branch.roll_proofs |= {(each.session, each.number): each.proof for each in state.rolls}
        _add_move(branch, table, self.states[origin])
        return branch


def _add_move(branch: Lineage, table: Table, origin: ChainState) -> None:
    """Append the move to `table`. The ledger checks the rolls that it settles like any others."""
    descriptor, height = table.descriptor, len(branch.blocks) + 1
    time_ms = branch.blocks[-1].result.time_ms if branch.blocks else 0
    settlements = decode_as(table.checkpoint, CheckpointProof).settlements
    game, beacon, rolls = origin.game.fork(), origin.beacon.fork(), []
    beacon.bind(descriptor.origins[-1].block)
    game.begin_block(height, time_ms, can_close=False)
    for settled in map(beacon.settle, settlements):
        if not isinstance(settled, SettledRoll):
            raise InvariantViolationError(f"carried: a move has an invalid settlement: {settled}")
        for session in origin.closed[settled.roll]:
            rolls.append(roll := game.settle(session, settled.seed))
            branch.roll_proofs[roll.serial, roll.number] = settled.proof
    identities = [member.identity for member in origin.membership.members]
    founders = [identities.index(member.identity) for member in descriptor.members]
    branch.blocks.append(
        GameBlock(
            MoveHeader(table.chain_id, params_of(table), founders),
            Body(b"", (), settlements, ()),
            BlockResult(height, time_ms, (), tuple(rolls), ()),
            [founders[index] for index in descriptor.validators],
        )
    )
