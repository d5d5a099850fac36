"""The tables and the disks of the group simulator, which stand in for consensus and storage."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property

from msgspec.structs import replace

from consensus.crypto.signing import key_id, verify
from consensus.encoding import decode_as, encode
from consensus.protocol.validators import quorum
from node.group.next_table.facts import (
    Closing,
    PeerLink,
    Quorum,
    Stall,
    TableFacts,
    heard_on,
    member_with,
    present_members,
)
from node.group.next_table.move import OwnGame
from node.group.next_table.signatures import Signatures, VoidSignature
from node.group.next_table.terms import continuing_terms
from node.group.roster import Roster
from node.proofs.checkpoint import Checkpoint, CheckpointProof, verify_checkpoint
from node.replica.state import ChainContext, start_state
from node.results.evidence import ResultEvidence
from node.storage.keystore import Keys
from node.storage.table_file import Table, params_of
from tests.node.results.stalled_tables import forge_result


def game_of(table: Table) -> bytes:
    """Return the chain id of the first table of a table's game."""
    return table.descriptor.continues or table.chain_id


class GroupTable:
    """The state that the nodes of one table share.

    Its blocks are invented, and have the members of its start. A move therefore loses the changes
    to `membership`, and a computer that was admitted later cannot be its founder.

    Attributes:
        membership: The current members. Every node sees a change at once.
        height: The height of the newest block.
        rolls: The heights of the blocks that have settled a roll.
        is_stalled: The table makes no progress, even with a quorum.
    """

    def __init__(self, table: Table, keys: Iterable[Keys]) -> None:
        """`keys` must include those of the table's first validators."""
        self.table, self.params = table, params_of(table)
        self.terms = continuing_terms(table.descriptor, table.chain_id)
        context = ChainContext(table.chain_id, self.params, verify)
        self._start = start_state(context, table.descriptor, table.start)
        self.membership = self._start.membership.fork()
        self.height, self.rolls, self.is_stalled = self._start.height, list[int](), False
        self._keys = keys
        self._checkpoints: dict[int, Checkpoint] = {}

    @property
    def validators(self) -> list[bytes]:
        """The identity keys of the current validators."""
        return [*map(self.membership.identity_of, self.membership.validator_slots)]

    def has_quorum(self, identities: Iterable[bytes]) -> bool:
        """Return True if these computers include more than two thirds of the validators."""
        validators = self.validators
        return len({*identities}.intersection(validators)) >= quorum(len(validators))

    def seats(self, identity: bytes) -> bool:
        """Return True if this key is that of a member's computer that is not removed."""
        member = member_with(self.membership, identity)
        return member is not None and not (member.guest or member.removed)

    def end(self) -> None:
        """End the game."""
        if not self.membership.has_ended:
            self.membership.end()
            self.membership.seal(self.membership.start_ms)

    def rolls_until(self, height: int) -> int:
        """Return how many rolls a node has settled whose newest block has this height."""
        return sum(roll <= height for roll in self.rolls)

    def checkpoint(self, height: int) -> Checkpoint:
        """Return the checkpoint of a block, which the table's first validators have certified."""
        if height not in self._checkpoints:
            table = self.table
            proof = CheckpointProof(table.descriptor, table.accepts, (), b"", b"", table.start)
            if height > self._start.height:
                signers = [keys.consensus for keys in self._first_validators]
                result = forge_result(table, signers, self._start, height, view=height)
                evidence = decode_as(result.evidence, ResultEvidence)
                (block,) = evidence.block
                proof = replace(
                    proof, header=block.header, certificate=block.certificate,
                    snapshot=evidence.snapshot,
                )  # fmt: skip
            self._checkpoints[height] = verify_checkpoint(encode(proof), lambda *_: True)
        return self._checkpoints[height]

    @cached_property
    def _first_validators(self) -> list[Keys]:
        keys, membership = {k.identity.public_key: k for k in self._keys}, self._start.membership
        return [keys[membership.identity_of(slot)] for slot in membership.validator_slots]

    def known_name(self, roster: Roster, identity: bytes) -> str:
        """Return what `OpenGroup.known_name` does at this table."""
        if member := member_with(self.membership, identity):
            is_known = self.seats(identity) and not roster.is_removed(identity)
            return member.nickname if is_known else ""
        return "" if key_id(identity) in self.params.barred else name_on(roster, identity)

    def facts(
        self,
        signatures: Signatures,
        roster: Roster,
        links: Sequence[PeerLink],
        height: int,
        stacks: Mapping[str, int],
    ) -> TableFacts:
        """Return the facts of the node that has these `signatures`, without any other table."""
        membership, own = self.membership, signatures.identity
        heard = heard_on(links)
        known = {identity for identity in heard if self.known_name(roster, identity)}
        needed = quorum(len(membership.validator_slots))
        return TableFacts(
            table=self.table, terms=self.terms, membership=membership,
            notarized_membership=membership, first_members=self._start.membership.members,
            height=height, rolls=self.rolls_until(height), me=membership.slot_of(key_id(own)),
            quorum=Quorum.count(membership, needed, own, links),
            stall=Stall(is_long=self.is_stalled), signatures=signatures,
            present=present_members(links, membership, lambda p: p.sender.identity in known),
            elsewhere={
                identity: presence
                for identity, presence in heard_on(links, members=False).items()
                if identity in known and not presence.hosted
            },
            read_game=lambda: OwnGame(checkpoint=self.checkpoint(height)), read_phones=tuple,
            read_closing=lambda _: Closing(stacks),
        )  # fmt: skip


def name_on(roster: Roster, identity: bytes) -> str:
    """Return the name of an approved computer, or "" for any other key."""
    return next((e.name for e in roster.entries if e.identity == identity and not e.guest), "")


@dataclass(slots=True)
class GroupDisk:
    """What a simulated computer keeps across a restart.

    Attributes:
        roster: The devices that its player has approved or removed.
        table: Its current table, or None.
        marks: The signatures with which it has left each table, without `void`, by chain id.
        void: The void signatures of each game, by the chain id of its first table.
    """

    roster: Roster = field(default_factory=Roster)
    table: Table | None = None
    marks: dict[bytes, Signatures] = field(default_factory=dict)
    void: dict[bytes, tuple[VoidSignature, ...]] = field(default_factory=dict)

    def signatures(self, identity: bytes, table: Table) -> Signatures:
        """Return the stored signatures of the node with this identity key at `table`."""
        mark = self.marks.get(table.chain_id) or Signatures(identity=identity)
        return replace(mark, void=self.void.get(game_of(table), ()))

    def backup(self) -> GroupDisk:
        """Return a copy. Like `SignatureStore`, it treats each signature in it as binding."""
        marks = {key: mark.leave() for key, mark in self.marks.items() if mark.has_left}
        return GroupDisk(self.roster, self.table, marks, dict(self.void))
