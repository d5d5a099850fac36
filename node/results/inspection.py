"""Read-only inspection of stored tables: balances, rolls, and agreement between nodes.

These functions need no running node and are safe to use next to one. They recompute the state from
the journal, as a starting node would, instead of trusting stored results.
"""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import lru_cache
from itertools import accumulate

import msgspec
from msgspec.structs import replace

from consensus.crypto.signing import verify
from consensus.encoding import INT_MAX, DecodeError, decode_as
from consensus.protocol.effects import RollLogged
from consensus.protocol.messages import Header
from consensus.simplex.chain import parse_block
from node.errors import ErrorCode, OperatorError
from node.game.manifest import is_drawn
from node.game.registry import outcome_name
from node.game.rules import GameRules
from node.proofs.lineage import carried_chain, verify_move
from node.proofs.replay import RefutedError, StoredChain
from node.replica.execution import Execution
from node.replica.genesis import ORIGINS_MAX
from node.replica.membership import member_to_dict
from node.replica.mempool import Mempool
from node.replica.replica import Replica
from node.replica.state import ChainContext
from node.results.summary import Result, result_at
from node.results.without_rules import dice_of, stored_rolls, why_not_executable
from node.runtime.runtime import replica_setup
from node.runtime.saved_statistics import recompute_roll
from node.storage.config import TableDir
from node.storage.encryption import without_secrets
from node.storage.files import exists
from node.storage.journal import open_for_reading
from node.storage.keystore import Keys
from node.storage.sqlite_connection import describe_damage
from node.storage.store import STORE_FILE, Store
from node.storage.table_file import Table, load_table, rules_of
from node.system import PYTHON_COMMAND
from node.views.diagnosis import Diagnosis, explain_offline
from node.views.players import replicated_player
from node.views.wording import roll_text

RECENT_ROOTS = 32
"""Number of blocks before the latest one whose state roots a `NodeSummary` includes."""
_PLACEHOLDER_SECRET = bytes(32)
"""The master secret of a replica that only executes stored blocks, and never signs or decrypts."""


class SettledRoll(msgspec.Struct, frozen=True, kw_only=True):
    """A settled roll from a node's store. The dice can be recomputed from `proof`.

    `outcome` is the name of the outcome at a game from a package. If that game draws its outcomes,
    `weights` has their weights.
    """

    session: int
    number: int
    height: int
    dice: tuple[int, ...]
    proof: bytes
    outcome: str = ""
    weights: tuple[int, ...] = ()


class NodeSummary(msgspec.Struct, frozen=True, kw_only=True):
    """Balances, rolls and state roots of one node after its last finalized block.

    `chips` maps each nickname to its stack, and `layout` is the total of all bets. `roots` maps the
    heights of the latest blocks, including `height`, to their state roots in hex.
    """

    height: int
    roots: Mapping[int, str]
    rolls: tuple[SettledRoll, ...]
    chips: Mapping[str, int]
    bank: int
    layout: int
    minted: int

    @property
    def total(self) -> int:
        """The sum of all stacks, bets and the bank. It must always equal `minted`."""
        return sum(self.chips.values()) + self.layout + self.bank


@contextmanager
def open_store(table_dir: TableDir) -> Iterator[Store]:
    """Open the store of a table read-only. Raises `OperatorError` on failure."""
    store = open_for_reading(table_dir.root)
    try:
        yield store
    except DecodeError as error:  # The checksums detect only accidents, not a forged record.
        raise OperatorError(describe_damage(store.path, error)) from None
    finally:
        store.close()


def _replica_of(table: Table, store: Store) -> Replica:
    setup = replica_setup(table, Keys(_PLACEHOLDER_SECRET))
    return Replica(setup, without_secrets(store.load()), store.block)


def read_node_summary(table_dir: TableDir) -> NodeSummary:
    """Recompute a node's balances, rolls and state roots from its journal.

    Raises:
        OperatorError: The table file or store is missing or corrupt, or execution diverges.
    """
    table = load_table(table_dir.table)
    with open_store(table_dir) as store:
        replica, rules = _replica_of(table, store), rules_of(table)
        rolls = tuple(_settled_roll(record, rules) for record in store.rolls())
        first, height = table.descriptor.start_height + 1, replica.final.height
        roots = {
            earlier: state_root_at(store, earlier)
            for earlier in range(max(first, height - RECENT_ROOTS), height)
        }
    game = replica.final.game
    return NodeSummary(
        height=height,
        roots={**roots, height: replica.final.root.hex()},
        rolls=rolls,
        chips={
            member.nickname: account.chips
            for member, account in zip(replica.final.membership.members, game.accounts, strict=True)
        },
        bank=game.bank,
        layout=game.treasury.layout,
        minted=game.minted,
    )


def read_members(table_dir: TableDir) -> dict[str, list[dict[str, object]]]:
    """Read a table's members and players from its database, in the format of the node's status.

    Only the replicated fields are included, which are the same on every node.
    """
    with open_store(table_dir) as store:
        final = _replica_of(load_table(table_dir.table), store).final
    membership = final.membership
    slots = range(len(membership.members))
    return {
        "members": [member_to_dict(membership, slot) for slot in slots],
        "players": [
            {"agreed": msgspec.to_builtins(replicated_player(final.game, membership, slot))}
            for slot in slots
        ],
    }


def read_result(table_dir: TableDir) -> Result | None:
    """Return a table's result at its last stored block, or None if its node has never started.

    Raises:
        OperatorError: The table file or the store is corrupt.
    """
    table = load_table(table_dir.table)
    if not exists(table_dir.root / STORE_FILE):
        return None
    with open_store(table_dir) as store:
        return result_at(table.descriptor, _replica_of(table, store).final)


def read_diagnosis(table_dir: TableDir) -> Diagnosis:
    """Diagnose a node that is not running, from its database: where it stopped, and its votes.

    Raises `OperatorError` if the table cannot be read.
    """
    table = load_table(table_dir.table)
    with open_store(table_dir) as store:
        recovered = without_secrets(store.load())
        setup = replica_setup(table, Keys(_PLACEHOLDER_SECRET))
        replica = Replica(setup, replace(recovered, votes=()), store.block)
        return explain_offline(replica.status(), recovered.votes)


def state_root_at(store: Store, height: int) -> str:
    """Return the state root of the finalized block at `height` in hex, or "" if there is none."""
    final = store.final(height)
    return "" if final is None else decode_as(final.header, Header).state_root.hex()


def _settled_roll(record: RollLogged, rules: GameRules) -> SettledRoll:
    _, dice = recompute_roll(rules, record)
    outcome = outcome_name(rules, dice)
    return SettledRoll(
        session=record.session,
        number=record.number,
        height=record.height,
        dice=dice,
        proof=record.proof,
        outcome=outcome,
        weights=rules.outcome_weights if outcome and is_drawn(rules) else (),
    )


def verification_command(roll: SettledRoll) -> str:
    """Return a Python one-liner that recomputes the dice of a roll using only SHA-256.

    Bytes of 252 or more are skipped, so that all six faces are equally likely. For a draw, it
    prints the index of the outcome.
    """
    result = f"[b % 6 + 1 for b in d if b < 252][:{len(roll.dice)}]"
    if bounds := [*accumulate(roll.weights)]:
        result = f"[sum(n <= int.from_bytes(d, 'big') % {bounds[-1]} for n in {bounds})]"
    roll_id = roll.session.to_bytes(8, "big") + roll.number.to_bytes(8, "big")
    return (
        f'{PYTHON_COMMAND} -I -c "from hashlib import sha256 as h; '
        f"p = bytes.fromhex('{roll.proof.hex()}'); "
        r"s = h(b'\x04roll' + p).digest(); "
        rf"d = h(b'\x04dice' + s + bytes.fromhex('{roll_id.hex()}')).digest(); "
        f'print({result})"'
    )


def find_roll(table_dir: TableDir, number: int, session: int | None) -> SettledRoll:
    """Return a settled roll of a table's game. `session` defaults to the session that rolled last.

    Raises:
        OperatorError: There is no such roll. The message names the latest roll.
    """
    table, latest = load_table(table_dir.table, needs_rules=False), None
    if why_not_executable(table):
        rules, records = dice_of(table), iter(stored_rolls(table_dir, table))
    else:
        rules, records = rules_of(table), _candidate_rolls(table_dir, table, number, session)
    for record in records:
        latest = latest or record
        serial = latest.session if session is None else session
        if (record.session, record.number) == (serial, number):
            return _settled_roll(record, rules)
    if latest is None and not table.descriptor.continues:
        raise OperatorError("no rolls have been settled yet", ErrorCode.NOT_FOUND)
    if latest is None or (session in {None, latest.session} and 0 < number < latest.number):
        raise OperatorError(
            f"this computer has not stored roll {number}: ask a player whose computer was there",
            ErrorCode.NOT_FOUND,
        )
    raise OperatorError(
        f"this session has no settled roll {number}; the latest is roll {latest.number} of "
        f"session {latest.session}",
        ErrorCode.NOT_FOUND,
    )


def roll_height(table_dir: TableDir, number: int, session: int | None) -> int | None:
    """Return the height of the roll that `find_roll` finds, or None if it finds none."""
    try:
        return find_roll(table_dir, number, session).height
    except OperatorError as error:
        if error.code is not ErrorCode.NOT_FOUND:
            raise
        return None


def _candidate_rolls(
    table_dir: TableDir, table: Table, number: int, session: int | None
) -> Iterator[RollLogged]:
    """Yield some rolls of a game, newest first, including the latest one and the wanted one."""
    last_height = INT_MAX
    while True:
        if last_height:
            with open_store(table_dir) as store:
                newest = store.newest_roll(last_height)
                if newest is not None and session is None:
                    session = newest.session
                found = None if session is None else store.roll(session, number)
            yield from (roll for roll in (newest, found) if roll and roll.height <= last_height)
        if not table.descriptor.continues:
            return
        rolls, last_height = _rolls_of_move(table_dir)
        if rolls and session is None:
            session = rolls[-1].session
        yield from reversed(rolls)
        origin = table.descriptor.origins[-1].chain_id
        table_dir = table_dir.sibling(origin)
        if not exists(table_dir.table):
            return
        if (table := load_table(table_dir.table)).chain_id != origin:
            raise OperatorError(f"{table_dir.table} belongs to another table")


@lru_cache(ORIGINS_MAX)  # Any phone can ask for a roll, and the state of a hall is large.
def _rolls_of_move(table_dir: TableDir) -> tuple[tuple[RollLogged, ...], int]:
    """Return the rolls that became final by the move to a table, which no store has.

    Also return the height up to which the earlier table's stored rolls count, or 0.
    """
    table = load_table(table_dir.table)
    try:
        move = verify_move(table.descriptor, table.checkpoint, verify)
    except RefutedError as error:
        raise OperatorError(f"{table_dir.root} is damaged: {error}") from None
    earlier = table_dir.sibling(move.checkpoint.chain_id)
    if not exists(earlier.root / STORE_FILE):
        return move.state.rolls, 0
    with open_store(earlier) as store:
        chain, height = carried_chain(StoredChain.of(store, ()), move.checkpoint)
        replica = _replica_of(load_table(earlier.table), store)
        notarized = _rolls_after(replica, chain) if replica.final.height == height else ()
        return (*notarized, *move.state.rolls), height


def _rolls_after(replica: Replica, chain: StoredChain) -> Iterator[RollLogged]:
    """Execute the blocks of `chain` above a replica's final block, and yield their rolls."""
    context, state = (
        ChainContext(replica.setup.chain_id, replica.setup.params, verify),
        replica.final,
    )
    mempool = Mempool(context.chain_id, verify)
    mempool.prune(state.game.accounts, state.membership)
    execution = Execution(
        context, replica.coordinator.final.hash, state, mempool, lambda _state: ()
    )
    while (stored := chain.final(state.height + 1)) is not None and not state.is_sealed:
        block = parse_block(stored.header, stored.body)
        if block.hash != stored.hash or execution.execute(block.hash, block.header, block.body):
            raise DecodeError(f"block {state.height + 1} is invalid")
        state = execution.state_of(block.hash)
        yield from state.rolls


def common_height(summaries: Mapping[str, NodeSummary]) -> int:
    """Return the greatest height that all nodes have reached. Nodes stop a block or two apart."""
    return min(summary.height for summary in summaries.values())


def find_inconsistency(summaries: Mapping[str, NodeSummary], rolls: int) -> str | None:
    """Compare the summaries of several nodes, and describe the first inconsistency found.

    The nodes are consistent if three conditions hold. They have the same state root at their common
    height. Up to that height they have identical rolls and proofs, and at least `rolls` of them.
    Each node's chip total equals the number of chips minted.

    Returns:
        A description of the inconsistency, or None if the nodes are consistent.
    """
    height = common_height(summaries)
    slowest = next(name for name, summary in summaries.items() if summary.height == height)
    for name, summary in summaries.items():
        if height not in summary.roots:
            return f"{name} is at block {summary.height}, {slowest} at block {height}"
    first, *others = summaries
    for other in others:
        if difference := _difference(summaries, first, other):
            return difference
    roll_count = len(_rolls_up_to(summaries[slowest], height))
    if roll_count < rolls:
        return f"{slowest} has {roll_count} of {rolls} settled rolls at block {height}"
    for name, summary in summaries.items():
        if summary.total != summary.minted:
            return f"{name} counts {summary.total:,} chips; {summary.minted:,} were minted"
    return None


def _difference(summaries: Mapping[str, NodeSummary], first: str, other: str) -> str | None:
    height = common_height(summaries)
    rolls = _rolls_up_to(summaries[first], height)
    other_rolls = _rolls_up_to(summaries[other], height)
    for roll, other_roll in zip(rolls, other_rolls, strict=False):
        if roll != other_roll:
            return f"{_describe_roll(roll)} at {first}, {_describe_roll(other_roll)} at {other}"
    prefix = f"at block {height} {first} has"
    if len(rolls) != len(other_rolls):
        return f"{prefix} {len(rolls)} settled rolls, {other} {len(other_rolls)}"
    root = summaries[first].roots[height]
    other_root = summaries[other].roots[height]
    if root != other_root:
        return f"{prefix} state root {root}, {other} {other_root}"
    return None


def _rolls_up_to(summary: NodeSummary, height: int) -> list[SettledRoll]:
    return [roll for roll in summary.rolls if roll.height <= height]


def _describe_roll(roll: SettledRoll) -> str:
    dice = roll_text(roll.dice, roll.outcome)
    source = f"block {roll.height}, proof {roll.proof[:4].hex()}…"
    return f"roll {roll.number} of session {roll.session} is {dice} ({source})"
