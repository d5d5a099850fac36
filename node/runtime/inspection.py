"""What folders can show without their nodes: where each stands, its rolls, and whether they agree.

Reading changes nothing and works beside a running node. A standing is worked out again from the
journal, as a node that starts would do, so it is this program's result and not a stored claim.
"""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import asdict, dataclass, replace

from consensus.beacon.block_items import recompute_seed
from consensus.encoding import DecodeError, decode_as, digest
from consensus.protocol.effects import RollLogged
from consensus.protocol.messages import Header
from node.errors import OperatorError
from node.game.rules import GameRules
from node.replica.membership import member_facts
from node.replica.replica import Replica
from node.runtime.startup import setup_of
from node.storage.config import DataDir
from node.storage.encryption import readable
from node.storage.journal import open_to_read
from node.storage.keystore import Keys
from node.storage.store import Store
from node.storage.table_file import load_table, rules_of
from node.views.diagnosis import Diagnosis, explain_down
from node.views.players import agreed_half

ROOTS_READ = 32
"""Blocks below the last one whose state roots a standing holds."""
_NOBODY = Keys(bytes(32))
"""A replica that is never started signs nothing and opens no box."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RollFacts:
    """A settled roll as one node stored it. `proof` is what recomputes the dice."""

    session: int
    number: int
    height: int
    dice: tuple[int, ...]
    proof: bytes


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeSummary:
    """Where one node stands after its last final block: chips by player, `layout` all bets.

    `roots` are the state roots (hex) after its latest blocks by height, that of `height` among them.
    """

    height: int
    roots: Mapping[int, str]
    rolls: tuple[RollFacts, ...]
    chips: Mapping[str, int]
    bank: int
    layout: int
    minted: int

    @property
    def total(self) -> int:
        """Every chip there is; equal to `minted`, always."""
        return sum(self.chips.values()) + self.layout + self.bank


@contextmanager
def open_store(folder: DataDir) -> Iterator[Store]:
    """Open a folder's store to read; raises `OperatorError`."""
    store = open_to_read(folder.root)
    try:
        yield store
    finally:
        store.close()


def read_node_summary(folder: DataDir) -> NodeSummary:
    """Return where the node of a folder stands, worked out from its journal.

    Raises:
        OperatorError: There is no table or store, or it is damaged or diverges.
    """
    table = load_table(folder.table)
    with open_store(folder) as store:
        replica = Replica(setup_of(table, _NOBODY), readable(store.load()), store.block)
        rolls = tuple(read_rolls(store, rules_of(table)))
        height = replica.final.height
        roots = {at: state_root_at(store, at) for at in range(max(1, height - ROOTS_READ), height)}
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


def read_members(folder: DataDir) -> dict[str, list[dict[str, object]]]:
    """Return `members` and `players` as a running node tells them, as far as they are agreed."""
    with open_store(folder) as store:
        setup = setup_of(load_table(folder.table), _NOBODY)
        final = Replica(setup, readable(store.load()), store.block).final
    membership = final.membership
    slots = range(len(membership.members))
    return {
        "members": [member_facts(membership, slot) for slot in slots],
        "players": [
            {"agreed": asdict(agreed_half(final.game, membership, slot))} for slot in slots
        ],
    }


def read_diagnosis(folder: DataDir) -> Diagnosis:
    """Return why a node that does not run is where it is; raises `OperatorError`."""
    table = load_table(folder.table)
    with open_store(folder) as store:
        found = readable(store.load())
        replica = Replica(setup_of(table, _NOBODY), replace(found, votes=()), store.block)
        return explain_down(replica.situation(), found.votes)


def state_root_at(store: Store, height: int) -> str:
    """Return the state root that the final block at a height states, as hex; "" if there is none."""
    final = store.final(height)
    return "" if final is None else decode_as(final.header, Header).state_root.hex()


def read_rolls(store: Store, rules: GameRules) -> Iterator[RollFacts]:
    """Yield every settled roll, its dice recomputed from its proof."""
    for record in store.rolls():
        yield _facts_of(record, rules)


def _facts_of(record: RollLogged, rules: GameRules) -> RollFacts:
    try:
        dice = dice_of(rules, record.proof, record.session, record.number)
    except DecodeError as error:
        raise OperatorError(f"roll {record.number} has no proof: {error}") from None
    return RollFacts(
        session=record.session,
        number=record.number,
        height=record.height,
        dice=dice,
        proof=record.proof,
    )


def dice_of(rules: GameRules, proof: bytes, serial: int, number: int) -> tuple[int, ...]:
    """Return the dice of roll `number` of session `serial`; raises `DecodeError`."""
    seed = recompute_seed(proof) + serial.to_bytes(8, "big") + number.to_bytes(8, "big")
    return rules.outcome(digest("dice", seed))[1]


def recipe(roll: RollFacts) -> str:
    """Return one line of Python that recomputes the dice with nothing but SHA-256.

    A byte of 252 or more is passed over, so every side is as likely as the others.
    """
    what = roll.session.to_bytes(8, "big") + roll.number.to_bytes(8, "big")
    return (
        'python3 -c "from hashlib import sha256 as h; '
        f"p = bytes.fromhex('{roll.proof.hex()}'); "
        r"s = h(b'\x04roll' + p).digest(); "
        rf"d = h(b'\x04dice' + s + bytes.fromhex('{what.hex()}')).digest(); "
        f'print([b % 6 + 1 for b in d if b < 252][:{len(roll.dice)}])"'
    )


def find_roll(folder: DataDir, number: int, session: int | None) -> RollFacts:
    """Return a settled roll by its number, of the game that threw last if none is named.

    Raises:
        OperatorError: There is none; the text names how many the newest game has.
    """
    with open_store(folder) as store:
        last = store.newest_roll()
        if last is None:
            raise OperatorError("no roll is settled yet")
        found = store.roll(last.session if session is None else session, number)
    if found is None:
        raise OperatorError(
            f"this game has no settled roll {number}; the newest one, {last.session}, has {last.number}"
        )
    return _facts_of(found, rules_of(load_table(folder.table)))


def common_height(standings: Mapping[str, NodeSummary]) -> int:
    """Return the greatest height that every node has reached: nodes end within a block or two."""
    return min(standing.height for standing in standings.values())


def disagreement(standings: Mapping[str, NodeSummary], rolls: int) -> str | None:
    """Say where the first two nodes differ, or what none of them may look like; None if all agree.

    They agree if at the greatest height that all have reached they have one state root, if until
    there they hold the same `rolls` or more rolls with the same dice and proofs, and if each counts
    as many chips as were minted.
    """
    height = common_height(standings)
    behind = next(name for name, standing in standings.items() if standing.height == height)
    for name, standing in standings.items():
        if height not in standing.roots:
            return f"{name} stands at block {standing.height}, {behind} at block {height}"
    (first, one), *others = standings.items()
    for name, other in others:
        if difference := _difference(first, one, name, other, height):
            return difference
    held = len(_until(standings[behind], height))
    if held < rolls:
        return f"{behind} holds {held} settled rolls of {rolls} at block {height}"
    for name, standing in standings.items():
        if standing.total != standing.minted:
            return f"{name} counts {standing.total:,} chips; {standing.minted:,} were minted"
    return None


def _difference(
    first: str, one: NodeSummary, name: str, other: NodeSummary, height: int
) -> str | None:
    mine, theirs = _until(one, height), _until(other, height)
    for here, there in zip(mine, theirs, strict=False):
        if here != there:
            return (
                f"roll {here.number} of session {here.session} is {_dice(here)} at {first}, "
                f"roll {there.number} of session {there.session} is {_dice(there)} at {name}"
            )
    if len(mine) != len(theirs):
        return f"at block {height} {first} holds {len(mine)} settled rolls, {name} {len(theirs)}"
    if one.roots[height] != other.roots[height]:
        return (
            f"at block {height} {first} has state root {one.roots[height]}, "
            f"{name} {other.roots[height]}"
        )
    return None


def _until(standing: NodeSummary, height: int) -> list[RollFacts]:
    return [roll for roll in standing.rolls if roll.height <= height]


def _dice(roll: RollFacts) -> str:
    return f"{' '.join(map(str, roll.dice))} (block {roll.height}, proof {roll.proof[:4].hex()}…)"
