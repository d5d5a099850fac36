"""Whether a node may leave its table for another table of the same game (PROTOCOL 15.5).

The tables of a game form a tree, because any of their computers can continue them. Computers are
given by nickname, as in an `Origin`.
"""

from collections.abc import Collection, Mapping, Sequence

import msgspec
from msgspec.structs import replace

from consensus.protocol.validators import faults_tolerated
from node.game.params import decode_params
from node.proofs.checkpoint import Checkpoint
from node.replica.genesis import Descriptor, Origin
from node.texts import Text


class Branch(msgspec.Struct, frozen=True, kw_only=True):
    """A table, and what a node knows of its present state.

    Attributes:
        dealers: Its current validators.
        is_live: It has a quorum, and has not ended.
        is_finished: Its game is over, and cannot be continued.
    """

    chain_id: bytes
    descriptor: Descriptor
    dealers: tuple[str, ...]
    is_live: bool = False
    is_finished: bool = False

    @property
    def game(self) -> bytes:
        """The chain id of the game's first table."""
        return self.descriptor.continues or self.chain_id

    @property
    def lineage(self) -> tuple[bytes, ...]:
        """The chain ids of the tables that lead to this one, oldest first, and then its own."""
        return (*(origin.chain_id for origin in self.descriptor.origins), self.chain_id)

    @property
    def founders(self) -> frozenset[str]:
        """The computers that have signed the table."""
        return frozenset(member.nickname for member in self.descriptor.members)

    def origin_in(self, earlier: Branch) -> Origin | None:
        """Return the block of `earlier` from which this table descends, or None."""
        return next((o for o in self.descriptor.origins if o.chain_id == earlier.chain_id), None)


class Meeting(msgspec.Struct, frozen=True, kw_only=True):
    """A node's own table, and another table of the same game.

    Attributes:
        height: The height of the node's last final block.
        computers: The computers that count for the size of a branch, by identity key. A branch
            cannot grow by admitting others.
        locations: The chain id of the table at which a computer is or arrives, where the node has
            that from the computer itself.
    """

    own: Branch
    other: Branch
    height: int
    computers: Mapping[bytes, str] = {}
    locations: Mapping[bytes, bytes] = {}

    @property
    def lead(self) -> int:
        """By how many computers the other branch is larger. It is negative if that is smaller."""
        own, other = self.own, self.other
        here = set(own.founders)
        there = {self.computers.get(member.identity, "") for member in other.descriptor.members}
        if other.origin_in(own):
            here = set(own.dealers) - there
        elif origin := own.origin_in(other):
            there = {*origin.validators} - here
        sides = {own.chain_id: -1, other.chain_id: 1}
        return sum(
            sides.get(self.locations.get(identity, b""), (name in there) - (name in here))
            for identity, name in self.computers.items()
        )

    @property
    def discards(self) -> bool:
        """True if the other table's history may lack blocks that are final at this node."""
        origin = self.other.origin_in(self.own)
        return origin is None or origin.height < self.height

    @property
    def is_return(self) -> bool:
        """True if the other table continues the node's own, at which nobody can play."""
        return bool(self.other.origin_in(self.own)) and not self.own.is_live

    @property
    def is_rival(self) -> bool:
        """True unless the other table is an earlier one that has stopped, or has the same end."""
        own, other = self.own, self.other
        if own.origin_in(other):
            has_played = self.height > own.descriptor.start_height + 1
            return other.is_live or (other.is_finished and has_played)
        return self.discards or not own.is_finished

    @property
    def is_offered(self) -> bool:
        """True if the player is asked to move to the other table."""
        own, other, lead = self.own, self.other, self.lead
        if not self.is_rival:
            return False
        if own.is_finished:
            return other.is_finished and lead > 0
        if self.is_return and not (self.discards and other.is_finished):
            return True
        is_worse = own.is_live and not (other.is_live or other.is_finished)
        return lead > 0 or (lead == 0 and not is_worse)

    def sentences(self) -> tuple[Text, ...]:
        """Return who has made the dice that the player would accept, and what they would lose."""
        descriptor, shared = self.other.descriptor, self.own.lineage
        stages = [o.validators for o in descriptor.origins if o.chain_id not in shared]
        has_gap = bool(stages)  # An origin has only a table's last validators, and proves nothing.
        if self.other.chain_id not in shared:
            stages.append(tuple(descriptor.members[i].nickname for i in descriptor.validators))
        stages.append(self.other.dealers)
        dealers = tuple(sorted({name for stage in stages for name in stage}))
        houses = sorted({stage[0] for stage in stages if len(stage) == 1})
        texts = [Text("offer_dealers", {"names": dealers})] if len(dealers) > 1 else []
        texts += (Text("offer_was_house", {"name": name}) for name in houses)
        if has_gap and not houses:
            texts.append(Text("offer_maybe_house"))
        return (*texts, Text("offer_discards") if self.discards else Text("offer_counts"))


def may_go_back(validators: Collection[bytes], identity: bytes) -> bool:
    """Return True if a node may return to a table with these validators after it has left.

    Where every vote is needed, the others rely on the table never playing again. Those are also
    the only tables whose closed roll a successor throws anew.
    """
    return identity not in validators or faults_tolerated(len(validators)) > 0


def has_same_rules(one: Descriptor, other: Descriptor) -> bool:
    """Return True if two tables differ in no rule that a move must keep. Raises `DecodeError`.

    A checkpoint proves only the last move, so an earlier one could have changed any rule.
    """
    first, second = decode_params(one.params), decode_params(other.params)
    is_same = first == replace(second, barred=first.barred, hall=first.hall)
    return is_same and one.keeps_stacks == other.keeps_stacks


def fits_history(checkpoint: Checkpoint, seals: Sequence[tuple[int, bytes]]) -> bool:
    """Return True if a checkpoint agrees with the seals that a node has of the same table.

    Each seal is a height and a hash. The validators of an earlier epoch can sign any other seal,
    and any block beyond their own.
    """
    if any(own != other for (_, own), other in zip(seals, checkpoint.seals, strict=False)):
        return False
    return all(checkpoint.state.height <= height for height, _ in seals[len(checkpoint.seals) :])
