"""A state together with the facts of one step, and everything that follows from the two."""

from collections import Counter
from functools import cached_property

import msgspec
from msgspec.structs import replace

from consensus.protocol.validators import faults_tolerated, quorum
from node.group.next_table.branches import Branch
from node.group.next_table.facts import Facts, HostFacts, JoinerFacts, TableFacts
from node.group.next_table.lobby import Click, Lobby, Screen, hosted_lobby, joined_lobby
from node.group.next_table.lobby_screen import describe_lobby, is_overdue, show_lobby
from node.group.next_table.move import Move, remaining_validators
from node.group.next_table.offers import Offer, OfferMemory, Offers, find_offers
from node.group.next_table.signatures import Signatures
from node.group.next_table.states import Agreed, Joining, Moved, Reason, Signed, State, Syncing
from node.group.next_table.terms import with_valid_terms
from node.group.presence import Computer, LobbyDescription, Terms
from node.group.roster import Entry
from node.replica.genesis import MEMBERS_MAX, Descriptor
from node.views.lobby import Agreement

ALONE_MS = 7_000
"""How long a node must have had no link to a member before it may start a new table alone.

The wait lets the node find the other players' table first, if it has just started or they have just
moved to a new table. It must exceed 5 s, because of two nodes, the one with the greater key waits
that long before it dials (`backoff.DIRECT`).
"""


class Situation(msgspec.Struct, frozen=True, kw_only=True, dict=True):
    """The inputs for one step of the machine, and the conclusions that follow from them.

    Attributes:
        state: The machine's state.
        facts: The snapshot of this step.
        signatures: The node's signatures, including the changes of this step.
        memory: What the node remembers of earlier offers.
        move: The checkpoint from which the game would continue.
        heard_member_ms: When the node last heard another member, or else when it came to the table.
    """

    state: State
    facts: Facts
    signatures: Signatures
    memory: OfferMemory
    move: Move
    heard_member_ms: int

    @property
    def click(self) -> Click | None:
        """The player's agreement to a table that the node has not moved to yet, or None."""
        return self.state.click if isinstance(self.state, Agreed | Syncing | Signed) else None

    @property
    def chosen(self) -> Offer | None:
        """The offer of the table at which the node asks for a seat, or None."""
        return self.state.offer if isinstance(self.state, Joining) else None

    @property
    def inviter(self) -> bytes:
        """The identity key of the peer that the node asks for a seat, or empty."""
        if isinstance(self.facts.role, JoinerFacts) and not isinstance(self.state, Moved):
            return self.facts.role.inviter
        return b"" if self.chosen is None else self.chosen.inviter

    # Voting.

    @property
    def is_leaving(self) -> bool:
        """True from when all founders have agreed to continue the game, until that table exists."""
        is_signed_move = isinstance(self.state, Signed) and bool(self.state.descriptor.continues)
        return is_signed_move or isinstance(self.state, Syncing)

    @property
    def reported_checkpoint(self) -> bytes:
        """The id of the checkpoint that the node tells the other founders, or empty."""
        return self.move.checkpoint.id if self.is_leaving and self.move.checkpoint else b""

    @property
    def is_suspended(self) -> bool:
        """True if the node must neither vote nor reveal at its table (PROTOCOL 15.6 and 15.7).

        A node that is catching up has no checkpoint to report, and must first go on.
        """
        is_removing = self.facts.is_at_table and self.facts.table.has_removed_needed_validator
        return self.signatures.has_left or bool(self.reported_checkpoint) or is_removing

    @property
    def lacks_quorum(self) -> bool:
        """True if this node's table cannot finalize a block here."""
        table = self.facts.table
        return self.is_suspended or table.cannot_vote or table.quorum.is_lacking

    @property
    def is_live(self) -> bool:
        """True if a bet that is made at this node's table can become final."""
        table = self.facts.table
        has_stopped = table.is_halted or table.membership.has_ended or self.lacks_quorum
        return table.is_in_game and not has_stopped

    @property
    def has_company(self) -> bool:
        """True if the table is live, and another member is linked."""
        return any(link.is_member for link in self.facts.links) and self.is_live

    @cached_property
    def stop_reason(self) -> Reason | None:
        """Why the player may agree to a next table, or None if they may not (PROTOCOL 15.4)."""
        if not isinstance(table := self.facts.role, TableFacts):
            return Reason.NO_TABLE
        # Any member can open a lobby, and that must not stop a table at which the others play on.
        plays_on = all(offer.kind == "lobby" for offer in self.offers.open) and self.has_company
        if (self.offers.open and not plays_on) or self.offers.gathered:
            return Reason.OFFERED
        if table.me is None:  # A node that has not caught up cannot judge its table.
            return None
        if table.membership.has_ended:
            return Reason.ENDED
        if self.lacks_quorum:
            return Reason.SUSPENDED if self.is_suspended else Reason.NO_QUORUM
        return Reason.STALLED if table.stall.is_long else None

    def signatures_after_release(self) -> Signatures:
        """Return the node's signatures, without those that a failed move lets it take back.

        It voids its signature once a quorum is back at the table. A quorum that votes without it
        frees it of any other signature too, because the table then no longer needs its vote.
        """
        signatures = self.signatures
        if self.is_leaving or not signatures.has_left:
            return signatures
        table, membership = self.facts.table, self.facts.table.membership
        needed = quorum(len(membership.validator_slots))
        here = [each for each in table.present.values() if each.chain_id == table.table.chain_id]
        voting = [each.sender.identity for each in here if not each.is_suspended]
        if remaining_validators(membership, voting) >= needed:
            return replace(signatures.void_own(), is_bound=False)
        # A host that still has a draft may be about to store the table.
        back = [each.sender.identity for each in here if not any(c.draft for c in each.consent)]
        has_quorum = remaining_validators(membership, (*back, signatures.identity)) >= needed
        return signatures.void_own() if has_quorum and not membership.has_ended else signatures

    # The player's click.

    @property
    def is_game_over(self) -> bool:
        """True if the game cannot be continued, or the player has left it for the group's next."""
        return self.facts.table.is_game_over or bool(self.offers.gathered)

    @property
    def terms_to_play_on(self) -> Terms:
        """The terms of Continue, or those of a new game if this one cannot be continued."""
        table = self.facts.table
        return table.following_terms if self.is_game_over or self.move.is_roll_held else table.terms

    @property
    def is_searching_for_members(self) -> bool:
        """True while a node that would play alone still looks for the other members."""
        is_alone = self.click is not None and self.click.is_alone and not self.facts.hears_member
        return is_alone and self.facts.now_ms < self.heard_member_ms + ALONE_MS

    @property
    def have_all_agreed_to_continue(self) -> bool:
        """True if all founders of a table that continues this game have clicked.

        A latecomer takes part only once that table is overdue. The others may then be counting it
        as a founder, and waiting for its checkpoint, because they do not hear one of its founders.
        """
        click = self.click
        if click is None or not click.terms.continues or click.since_ms is None:
            return False
        takes_part = self.lobby.is_founder or is_overdue(self.lobby)
        return takes_part and not self.is_searching_for_members

    def withdrawal_reason(self, click: Click) -> Reason | None:
        """Return why the player's click no longer stands, or None if it does (PROTOCOL 15.4)."""
        if not isinstance(table := self.facts.role, TableFacts):
            if self.lobby.has_lost_computer:
                return Reason.COMPUTER_LEFT
            return Reason.TERMS_CHANGED if self.lobby.has_other_terms else None
        if table.rolls != click.rolls:
            return Reason.ROLLED
        if not (self.stop_reason or isinstance(self.state, Signed)):
            return Reason.RUNNING
        if self._is_overtaken(click):
            return Reason.OVERTAKEN
        if click.terms.continues and not self.terms_to_play_on.continues:
            return Reason.CANNOT_CONTINUE
        return None

    def _is_overtaken(self, click: Click) -> bool:
        """Return True if a click on Continue should give way to the offer of another table.

        It should if the player would play alone, or if a computer of the click has already
        continued without this node. A latecomer has agreed to that.
        """
        if self._covered_offers:
            return False
        if click.is_alone and click.terms == self.facts.table.terms and self.offers.open:
            return True
        awaited = {computer.identity for computer in click.screen.computers}
        return bool(click.terms.continues) and any(
            self.facts.own.member not in offer.meeting.other.descriptor.members
            for offer in self.offers.open
            if offer.meeting is not None and offer.inviter in awaited
        )

    # The lobby.

    @cached_property
    def lobby(self) -> Lobby:
        """The agreement on the next table."""
        match self.facts.role:
            case HostFacts() as host:
                return hosted_lobby(self.facts, host, self.click)
            case JoinerFacts() as joiner:
                return joined_lobby(self.facts, joiner, self.click)
            case TableFacts() as table:
                lobby = self._lobby_at(table)
                return lobby if self.click is None else self._with_click(lobby, self.click)

    def _lobby_at(self, table: TableFacts) -> Lobby:
        """Return who is there to play on after this table. It is empty while the table runs."""
        own, terms = self.facts.own, self.terms_to_play_on
        visitors, following = self._computers_from_other_tables(), table.following_terms
        names = [
            each.branch.descriptor.name for each in table.other_tables if each.inviter in visitors
        ]
        # A computer at another table has another state of the game, so it can only start a new one.
        peers = {k: with_valid_terms(p, following, names) for k, p in table.elsewhere.items()}
        names.append(table.next_name)
        peers |= {k: with_valid_terms(p, terms, names) for k, p in table.present.items()}
        other_table = next((offer.id for offer in self.offers.open), b"")
        alone = Screen(computers=(own,), other_table=other_table)
        lobby = Lobby(facts=self.facts, click=self.click, peers=peers, present=alone)
        if self.click is None and not self.stop_reason:
            return lobby
        gone_ahead = {key: computer for key, (computer, _) in self.memory.gone_ahead.items()}
        others = gone_ahead | visitors | {key: peer.sender for key, peer in table.present.items()}
        validators = {*map(table.membership.identity_of, table.membership.validator_slots)}
        willing = {member.identity for member in table.membership.members if member.wants_vote}
        leading = lobby.leading_terms()
        screen = Screen(
            terms=None if leading is None else leading[0],
            computers=(own, *others.values()),
            phones=table.read_phones(),
            other_table=other_table,
            is_game_over=self.is_game_over,
        )
        if table.membership.has_ended:
            computers = (Entry.of(computer.member) for computer in screen.computers)
            lobby = replace(lobby, devices=(*computers, *screen.phones))
        if terms.continues:
            members = (member for member in table.membership.members if not member.removed)
            lobby = replace(lobby, members=tuple(map(Entry.of, members)))
        return replace(
            lobby, present=screen, validators=validators, willing=willing, gone_ahead=gone_ahead
        )

    def _computers_from_other_tables(self) -> dict[bytes, Computer]:
        """Return the approved computers at other tables that found the next game with this one."""
        facts, table = self.facts, self.facts.table
        gathered = {offer.inviter for offer in self.offers.gathered}
        return {
            identity: presence.sender
            for identity, presence in table.elsewhere.items()
            if identity in gathered
            or (table.is_finished and presence.awaits == table.table.chain_id)
            if facts.has_approved(presence)
        }

    def _with_click(self, lobby: Lobby, click: Click) -> Lobby:
        """Add what the node needs to draft, check and sign the table that follows its own."""
        table = self.facts.table
        may_sign = bool(self.stop_reason) and table.is_in_game and not self.is_searching_for_members
        if not click.terms.continues:
            closing = table.read_closing(click.terms)
            return replace(
                lobby, may_sign=may_sign, closing_stacks=closing.stacks, people=closing.people
            )
        lobby = replace(
            lobby, may_sign=may_sign and self.is_leaving, checkpoint=self.reported_checkpoint,
            voiders=self.signatures.voiders,
        )  # fmt: skip
        # While the node still votes, its checkpoint can become outdated.
        is_final = self.is_leaving or self.signatures.has_left
        return replace(lobby, successor=self.move.successor) if is_final else lobby

    @cached_property
    def _shown(self) -> tuple[Screen, Agreement]:
        return show_lobby(self.lobby, has_signed=isinstance(self.state, Signed))

    @property
    def screen(self) -> Screen:
        """The proposed table to which the player can agree."""
        return self._shown[0]

    @property
    def agreement(self) -> Agreement:
        """The description of `screen` for a user interface."""
        return self._shown[1]

    @cached_property
    def hosted(self) -> LobbyDescription | None:
        """What the host of a lobby tells the computers in it. It is None at any other node."""
        role = self.facts.role
        return (
            describe_lobby(self.lobby, self.screen, role) if isinstance(role, HostFacts) else None
        )

    # The group's other tables.

    @cached_property
    def own_branch(self) -> Branch:
        """This node's table, for comparison with another."""
        table, membership = self.facts.table, self.facts.table.membership
        names = sorted(membership.members[slot].nickname for slot in membership.validator_slots)
        return Branch(
            chain_id=table.table.chain_id, descriptor=table.table.descriptor,
            dealers=tuple(names[:MEMBERS_MAX]), is_finished=table.is_finished,
            is_live=self.is_live and not table.stall.has_old_links,
        )  # fmt: skip

    @cached_property
    def offers(self) -> Offers:
        """The other tables that the player could move to."""
        if not self.facts.is_at_table or isinstance(self.state, Moved):
            return Offers()
        return find_offers(
            self.facts, self.own_branch, self.signatures, self.memory, has_company=self.has_company
        )

    @cached_property
    def _covered_offers(self) -> list[Offer]:
        """The founders' offers of a table that the player has agreed to join as a latecomer.

        An offer that discards rolls or confirms a result needs a click of its own.
        """
        if not self.offers.open or self.click is None:
            return []
        covered = []
        for offer in (offer for offer in self.offers.open if offer.kind == "table"):
            table = self._descriptor_of(offer)
            is_from_founder = any(member.identity == offer.inviter for member in table.members)
            is_next = all(o.chain_id == self.own_branch.chain_id for o in table.origins[-1:])
            has_news = offer.view.discards or offer.view.is_finished or offer.result
            is_plain = is_from_founder and is_next and not has_news
            if is_plain and self.lobby.covers_as_latecomer(table):
                covered.append(offer)
        return covered

    def _descriptor_of(self, offer: Offer) -> Descriptor:
        branches = (each.branch for each in self.facts.table.other_tables)
        return next(each.descriptor for each in branches if each.chain_id == offer.chain_id)

    @property
    def agreed_offer(self) -> Offer | None:
        """The offer that a latecomer accepts without a further click, or None.

        More than f founders must offer the table, so that one is honest. The latecomer's nonce is
        not in the descriptor, so a cheater could show an old table, or one that it has withheld
        from the other founders.
        """
        offered_by = Counter(offer.chain_id for offer in self._covered_offers)
        for offer in self._covered_offers:
            cheaters = faults_tolerated(len(self._descriptor_of(offer).members))
            if offered_by[offer.chain_id] > cheaters and not self.lapse_reason(offer):
                return offer
        return None

    def lapse_reason(self, chosen: Offer) -> Reason | None:
        """Return why the node must stop asking for a seat, or None if it may go on.

        A lost link to the inviter is no reason, because the inviter may be moving to that table.
        """
        facts, own = self.facts, self.own_branch.chain_id
        if chosen.chain_id > own and any(  # The two would swap tables, so the lower id stays.
            (peer.chain_id, peer.joins) == (chosen.chain_id, own) and facts.known_name(identity)
            for identity, peer in facts.heard.items()
            if chosen.is_rival or identity == chosen.inviter
        ):
            return Reason.SWAP
        is_away = chosen.inviter not in facts.heard and facts.known_name(chosen.inviter)
        if self.offers.include(chosen) or (is_away and not self.has_company):
            return None
        return Reason.OFFER_LAPSED

    @property
    def is_welcome(self) -> bool:
        """True if the node may move to the chosen table once its inviter reports an admission.

        Besides the inviter, f computers there must confirm it. A cheater could otherwise strand the
        node at a table where it is no member. No computer of a rival may be moving to this table.
        """
        if not isinstance(state := self.state, Joining):
            return True
        there = {
            identity: presence
            for identity, presence in self.facts.heard.items()
            if presence.chain_id == state.offer.chain_id and presence.dealers
            if self.facts.known_name(identity)
        }
        if state.offer.is_rival and not all(presence.welcomes for presence in there.values()):
            return False
        founders = () if state.click is None else state.click.screen.computers
        others = (presence for key, presence in there.items() if key != state.offer.inviter)
        cheaters = faults_tolerated(max(1, len(there), len(founders)))
        return sum(presence.has_admitted for presence in others) >= cheaters
