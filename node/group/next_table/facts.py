"""The snapshot of what a node knows, which the driver reads once in each step.

A hall has thousands of phones. Facts that take a pass over all of them are therefore functions,
which the machine calls only while a table is stopped.
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from functools import cached_property
from typing import Self

import msgspec
from msgspec.structs import replace

from consensus.crypto.signing import key_id
from node.group.next_table.branches import Branch
from node.group.next_table.move import OwnGame
from node.group.next_table.signatures import Signatures
from node.group.next_table.terms import new_game_terms
from node.group.presence import Computer, Presence, Terms
from node.group.roster import Entry, Roster
from node.replica.membership import Member, Membership
from node.results.people import People
from node.storage.table_file import Table
from node.texts import Wording
from transport.link import NO_CHAIN


class PeerLink(msgspec.Struct, frozen=True, kw_only=True):
    """One open link to another computer.

    Attributes:
        identity: The peer's identity key.
        is_member: The link is one between two members of this node's table.
        chain_id: The id of the table that the peer named when the link opened, or `NO_CHAIN`.
        presence: The latest status message on this link, or None.
    """

    identity: bytes
    is_member: bool
    chain_id: bytes = NO_CHAIN
    presence: Presence | None = None


def heard_on(links: Iterable[PeerLink], *, members: bool | None = None) -> dict[bytes, Presence]:
    """Return each peer's presence by identity key, from its newest link that has delivered one.

    `links` are in order of age. With `members`, only the peers are included for which `is_member`
    of that link has this value.
    """
    newest = {link.identity: (link, link.presence) for link in links if link.presence is not None}
    return {
        identity: presence
        for identity, (link, presence) in newest.items()
        if members in {None, link.is_member}
    }


def member_with(membership: Membership, identity: bytes) -> Member | None:
    """Return the member of a table that has this identity key, or None."""
    slot = membership.slot_of(key_id(identity))
    return None if slot is None else membership.members[slot]


def present_members(
    links: Iterable[PeerLink], membership: Membership, is_trusted: Callable[[Presence], bool]
) -> dict[bytes, Presence]:
    """Return the presences of a table's linked members that are trusted, by identity key.

    A member is left out if its presence has another nickname than the table has. A convicted
    member's presence is changed to say that it does not want to vote.
    """
    present = {}
    for identity, presence in heard_on(links, members=True).items():
        member, sender = member_with(membership, identity), presence.sender
        if member and member.nickname == sender.member.nickname and is_trusted(presence):
            without_vote = replace(sender, votes=0)
            present[identity] = (
                replace(presence, sender=without_vote) if member.offence else presence
            )
    return present


class Quorum(msgspec.Struct, frozen=True, kw_only=True):
    """Which validators of a table a node can reach, by identity key.

    A link counts once it has delivered a presence, which shows if the peer is voting.

    Attributes:
        needed: How many validators make a quorum.
        linked: The validators with a link to this node, and this node if it is one.
        voting: Those of `linked` that have not said that they are suspended.
        absent: The names of the validators that are not in `linked`. It is empty after the end.
        elsewhere: Those of `absent` that have a link, but are at another table or in a lobby.
        shortfall: How many more validators must be linked. It is 0 once the table has ended.
    """

    needed: int
    linked: frozenset[bytes]
    voting: frozenset[bytes]
    absent: tuple[str, ...] = ()
    elsewhere: tuple[str, ...] = ()
    shortfall: int = 0

    @classmethod
    def count(
        cls, membership: Membership, needed: int, own: bytes, links: Sequence[PeerLink]
    ) -> Self:
        """Count the validators for the node with the identity key `own`."""
        heard = heard_on(links, members=True)
        validators = [membership.members[slot] for slot in membership.validator_slots]
        linked = frozenset(each.identity for each in validators) & {own, *heard}
        voting = linked - {identity for identity, peer in heard.items() if peer.is_suspended}
        if membership.has_ended:
            return cls(needed=needed, linked=linked, voting=voting)
        absent = sorted((v.nickname, v.identity) for v in validators if v.identity not in linked)
        outside = {link.identity for link in links if link.presence and not link.is_member}
        return cls(
            needed=needed, linked=linked, voting=voting, absent=tuple(name for name, _ in absent),
            elsewhere=tuple(name for name, identity in absent if identity in outside),
            shortfall=max(0, needed - len(linked)),
        )  # fmt: skip

    @property
    def offline(self) -> tuple[str, ...]:
        """The names of the validators to which this node has no link of any kind."""
        return tuple(name for name in self.absent if name not in self.elsewhere)

    @property
    def is_lacking(self) -> bool:
        """True if too few validators are linked and willing to vote."""
        return len(self.voting) < self.needed


class Stall(msgspec.Struct, frozen=True, kw_only=True):
    """How long a table has made no progress (PROTOCOL 15.6).

    Attributes:
        is_long: The table counts as stopped, even if it has a quorum.
        is_worth_asking: The player should hear of Continue.
        reason: The value for `NextGameView.reason`.
        holders: The names of the validators that a closed roll waits for, as far as they are known.
        has_old_links: The quorum rests on links from before a sleep, which may be dead.
    """

    is_long: bool = False
    is_worth_asking: bool = False
    reason: Wording = ""
    holders: tuple[str, ...] = ()
    has_old_links: bool = False


class Ending(msgspec.Struct, frozen=True):
    """A verified result with which this node's game has ended in its absence.

    `winners` has the names in first place if the game is a finished match.
    """

    id: bytes
    winners: tuple[str, ...] = ()


class MissedResult(msgspec.Struct, frozen=True):
    """A result with which others have continued this node's game.

    Attributes:
        id: The result's id.
        branch: Its table.
        ending: None unless the game has ended there.
    """

    id: bytes
    branch: Branch
    ending: Ending | None = None


class OtherTable(msgspec.Struct, frozen=True, kw_only=True):
    """A validly signed table at which a known computer is, and what this node has stored about it.

    Attributes:
        inviter: The identity key of that computer.
        branch: The table.
        may_enter: This node's own history does not rule out joining it (PROTOCOL 15.5).
        has_block: A verified result has a block of the table.
        may_have_voted: The table needs this node's vote, and this node may have cast it there.
        missed: If the table has another game, the result that joining it could confirm.
        is_new: The table has another game, which this node has never played.
        is_later: The stored results put the table's game after this node's.
        stored: If the table has another game, this node's own last table of that game, if any.
    """

    inviter: bytes
    branch: Branch
    may_enter: bool = True
    has_block: bool = False
    may_have_voted: bool = False
    missed: MissedResult | None = None
    is_new: bool = False
    is_later: bool = False
    stored: Table | None = None


class OtherLobby(msgspec.Struct, frozen=True):
    """A lobby with valid terms that a known computer hosts.

    Attributes:
        host: The identity key of that computer.
        addresses: Where it listens.
        missed: As in `OtherTable`.
    """

    host: bytes
    addresses: tuple[str, ...]
    missed: MissedResult | None = None


class Closing(msgspec.Struct, frozen=True):
    """What a new game takes over from a stopped one.

    Attributes:
        stacks: Each person's chips at the end of their last known table, by `name_key`.
        people: The players' names, in the order in which colors are assigned to them.
    """

    stacks: Mapping[str, int]
    people: Sequence[str] = ()


class HostFacts(msgspec.Struct, frozen=True, kw_only=True):
    """What the host of a lobby knows.

    Attributes:
        terms: The name and the rules of the table that it proposes.
        seats: The most computers, including the host.
        applicants: The known and the invited devices that ask for a seat, in order of arrival.
        latecomers: The further known and invited computers, for which the lobby has no seat.
        closing_stacks: As in `Closing`.
    """

    terms: Terms
    seats: int
    applicants: Sequence[Member] = ()
    latecomers: Sequence[Member] = ()
    closing_stacks: Mapping[str, int] = {}


class JoinerFacts(msgspec.Struct, frozen=True, kw_only=True):
    """What a node knows that follows an invite.

    Attributes:
        inviter: The identity key of the invite's sender. The terms of its lobby are valid.
        latecomers: The computers whose valid join requests the inviter has forwarded.
        closing_stacks: As in `Closing`.
    """

    inviter: bytes
    latecomers: Sequence[Member] = ()
    closing_stacks: Mapping[str, int] = {}


class TableFacts(msgspec.Struct, frozen=True, kw_only=True):
    """What a node knows of the table at which it is.

    Attributes:
        table: The table.
        terms: The terms that continue its game under the rules that it has now.
        next_name: A name that the next game may have instead of this table's, or "".
        membership: The members after the newest final block.
        notarized_membership: The members after the newest notarized block.
        first_members: The members at the table's start.
        height: The height of the newest final block.
        rolls: How many rolls this node has settled.
        me: This node's slot, or None while it is catching up.
        quorum: The validators that this node can reach.
        stall: How long the table has made no progress.
        signatures: The stored signatures of tables that would continue this one.
        present: The result of `present_members`.
        elsewhere: The presences of the trusted computers that are at another table or at none.
        other_tables: The group's other tables.
        other_lobbies: The group's lobbies.
        auto_joiners: The identity keys of the peers that accept every offer without a click.
        removers: The identity keys of the peers that have removed this node's player.
        has_removed_needed_validator: The player has removed a validator that the table cannot vote
            out, and it is time to stop voting (PROTOCOL 15.7).
        cannot_vote: This node is the only validator, and must not vote (PROTOCOL 9.2).
        is_halted: The replica has stopped permanently, because it has found a fault.
        has_lost_records: This node may have voted without having a record of it.
        has_closed_roll: A notarized block has closed the bets for a roll that is not settled.
        is_paused: A player has paused the game.
        has_pending_action: An action of this node's player waits for a block.
        is_match_over: The game is a match, and has been played to its end at this table.
        is_match_over_elsewhere: The player counts a result in which others have finished it.
        read_ending: Returns the result that counts, if it ends the game and this table has not.
        read_game: Returns the game as this node knows it.
        read_phones: Returns the phones that the player has neither removed nor blocked.
        read_closing: Returns what a new game with the given terms would take over.
    """

    table: Table
    terms: Terms
    next_name: str = ""
    membership: Membership
    notarized_membership: Membership
    first_members: Sequence[Member]
    height: int
    rolls: int = 0
    me: int | None
    quorum: Quorum
    stall: Stall = Stall()
    signatures: Signatures
    present: Mapping[bytes, Presence]
    elsewhere: Mapping[bytes, Presence] = {}
    other_tables: Sequence[OtherTable] = ()
    other_lobbies: Sequence[OtherLobby] = ()
    auto_joiners: Collection[bytes] = ()
    removers: Collection[bytes] = ()
    has_removed_needed_validator: bool = False
    cannot_vote: bool = False
    is_halted: bool = False
    has_lost_records: bool = False
    has_closed_roll: bool = False
    is_paused: bool = False
    has_pending_action: bool = False
    is_match_over: bool = False
    is_match_over_elsewhere: bool = False
    read_ending: Callable[[], Ending | None] = lambda: None
    read_game: Callable[[], OwnGame]
    read_phones: Callable[[], tuple[Entry, ...]]
    read_closing: Callable[[Terms], Closing]

    @property
    def is_in_game(self) -> bool:
        """True if this node has caught up, and the table has not removed its player."""
        return self.me is not None and not self.membership.is_removed(self.me)

    @property
    def is_finished(self) -> bool:
        """True if the table has ended for another reason than a lack of validators."""
        return self.membership.has_ended and not self.membership.lacks_validators

    @property
    def is_match_finished(self) -> bool:
        """True if this game is a match that has been played to its end, here or by the others."""
        return self.is_match_over or self.is_match_over_elsewhere

    @property
    def is_game_over(self) -> bool:
        """True if no table can continue this game."""
        return self.is_finished or self.is_match_over_elsewhere

    @property
    def following_terms(self) -> Terms:
        """The terms of a new game with these house rules. Stacks are kept, except after a match."""
        return new_game_terms(self.terms, keeps_stacks=not self.is_match_finished)


class Facts(msgspec.Struct, frozen=True, kw_only=True, dict=True):
    """Everything that the machine may know in one step.

    Attributes:
        now_ms: The time.
        group: The group id.
        own: This computer.
        roster: The devices that its player has approved or removed.
        people: The person behind each device, according to the group's stored results.
        links: The open links, oldest first.
        known_name: Returns the name under which the player knows the computer with an identity
            key, or "" for an unknown or removed one.
        rules_progress: A sentence for the player while unusual rules are being checked, or "".
        role: The facts of the node's role in the group.
    """

    now_ms: int
    group: bytes
    own: Computer
    roster: Roster
    people: People
    links: Sequence[PeerLink]
    known_name: Callable[[bytes], str]
    rules_progress: Wording = ""
    role: HostFacts | JoinerFacts | TableFacts

    @cached_property
    def heard(self) -> dict[bytes, Presence]:
        """The result of `heard_on` for all links."""
        return heard_on(self.links)

    def has_approved(self, presence: Presence) -> bool:
        """Return True if the sender of a presence is on the roster."""
        return self.roster.knows(Entry.of(presence.sender.member))

    @property
    def table(self) -> TableFacts:
        """`role`, for code that runs only at a table."""
        assert isinstance(self.role, TableFacts), "the caller knows that the node is at a table"
        return self.role

    @property
    def is_at_table(self) -> bool:
        """False in a lobby, and while the node follows an invite."""
        return isinstance(self.role, TableFacts)

    @property
    def hears_member(self) -> bool:
        """True if another member of the table is linked, and has sent its presence."""
        return any(link.is_member and link.presence for link in self.links)
