"""Admissions at a running table, and the move to the group's next table.

The commands Play again and Continue open a lobby for the next table. They work only at a *stopped*
table, which is one that has ended or cannot make progress.
"""

import logging
from collections.abc import Collection, Sequence
from contextlib import suppress
from functools import partial

import msgspec
import trio
from msgspec.structs import replace
from typing_extensions import override

from consensus.crypto.signing import key_id
from node.errors import NoTableError, OperatorError, unless_results_are_lost
from node.game.params import decode_params, encode_params
from node.game.receipts import receipt_text
from node.group.addresses import to_share
from node.group.auto_start import Occasion
from node.group.cluster import Cluster
from node.group.desk import Venue
from node.group.downloads import chunk_for
from node.group.lobby import (
    Screen,
    Situation,
    continuing_terms,
    people_after,
    validate_terms,
    with_valid_terms,
)
from node.group.move import Move, may_lose_bets, remaining_validators
from node.group.open_group import OpenGroup, Place
from node.group.other_tables import OtherTables
from node.group.own_history import OwnHistory
from node.group.peers import Peer, Session
from node.group.presence import Chunk, ClusterStatus, Computer, Presence, Terms
from node.group.removals import Removals
from node.group.roster import Entry
from node.group.signature_store import SignatureStore
from node.group.stall_watch import StallWatch
from node.group.unattended_table import UnattendedTable
from node.network.address_book import AddressEntry, load_address_book
from node.proofs.checkpoint import Checkpoint
from node.replica.execution import MEMBER_OPERATIONS_MAX
from node.replica.genesis import Descriptor
from node.replica.membership import Member, Membership, OpenHall
from node.replica.names import name_key
from node.results.people import People
from node.results.result_exchange import ResultExchange
from node.results.standings import progress
from node.results.summary import PlayerResult, Summary, summarize
from node.runtime.events import GroupChanged
from node.runtime.reporting import absent_validators
from node.runtime.runtime import ProtocolRuntime
from node.settings.table_rules import change_params, changed_settings
from node.storage.internet import InternetSettings
from node.storage.table_file import Table, member_of
from node.texts import Text, Wording
from node.views.lobby import AddressState
from node.views.next_game import NextGameView, OfferView, next_game_text, with_consequences

log = logging.getLogger(__name__)

ALONE_SECONDS = 7.0
"""How long a node must have had no link to a member before it may start a new table alone.

The wait lets the node find the other players' table first, if it has just started or they have just
moved to a new table. It must exceed 5 s, because of two nodes, the one with the greater key waits
that long before it dials (`backoff.DIRECT`).
"""
RETRY_SECONDS = 1.0
"""Pause before this node resubmits its approval of a join request that the table has refused."""
BATCH_SECONDS = 0.1
"""Pause between two batches of approvals in a hall, where a batch costs a pass over all seats."""
FILL_SECONDS_PER_SEAT = 0.000_2
"""After a batch that was not full, the pause grows with the hall, so that the next one fills."""
GAME_IS_LIVE = Text("game_still_running")


class TablePlace(Place):
    """Handles join requests and the agreement on the next game while a node is at a table.

    Attributes:
        next_game: How far the players have agreed to continue the game or to start a new one.
        offer: The best of the group's other tables that the player could move to, or None.
        offer_text: A description of `offer` for the player, or the reason why an attempt to join
            another table has just failed, or "".
        removals: Applies the player's removals to this table.
    """

    def __init__(
        self,
        group: OpenGroup,
        runtime: ProtocolRuntime,
        exchange: ResultExchange,
        inherited: InternetSettings | None,
    ) -> None:
        """Set up the handling of join requests and of the next game for the table of `runtime`.

        `runtime` must not have started yet. `inherited` holds the settings for internet play that
        will be stored with the group's next table.
        """
        table = runtime.table
        self._terms_by_hall = {
            is_hall: continuing_terms(table.descriptor, table.chain_id, is_hall=is_hall)
            for is_hall in (False, True)
        }
        member = member_of(group.player.keys, dict(runtime.book.members)[group.identity])
        super().__init__(
            group, table.chain_id, runtime.mesh.internet, inherited,
            own=Computer(member), checked_params=[t.params for t in self._terms_by_hall.values()],
        )  # fmt: skip
        self.next_game = NextGameView()
        self.offer: OfferView | None = None
        self.offer_text: Wording = ""
        self._runtime, self._exchange = runtime, exchange
        self._counters = runtime.mesh.counters
        self.removals = Removals(runtime, group.notices, lambda: group.roster, group.set_roster)
        self._signatures = SignatureStore(group.player.data_dir, table, group.identity)
        self._move = Move(table, self._downloads, lambda: self._signatures.value)
        runtime.is_suspended = self._move.has_left
        self._stall = StallWatch(runtime, group.peers)
        history = OwnHistory(group, runtime, self._signatures)
        self._other_tables = OtherTables(
            group, runtime, self._stall, self._seat_request, self._known_name, history=history
        )
        self._unattended: UnattendedTable | None = None
        if group.player.unattended is not None:
            self._unattended = UnattendedTable(
                group, runtime, self._stall, self._other_tables, self._present
            )
        self._summary: Summary | None = None
        self._stacks: tuple[People, dict[str, int]] | None = None
        self._linked_at = trio.current_time()
        self._continues_when_suspended = False
        exchange.set_live_table(table.chain_id)
        self._published = self._shown()
        group.peers.register(runtime.mesh)

    async def serve(self) -> None:
        """Handle join requests and proposals for the next game, until cancelled.

        Once the node has its next table, this stops the current one and returns.

        Raises:
            OperatorError: The roster or the next table cannot be stored.
        """
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._follow_members)
            nursery.start_soon(self._submit_approvals)
            if self._unattended is not None:
                nursery.start_soon(self._unattended.run)
            nursery.start_soon(self._other_tables.join)
            nursery.start_soon(self._other_tables.search_lan, nursery, self.group.identity)
            try:
                await self.run()
            finally:
                nursery.cancel_scope.cancel()
        self.removals.withdraw_warnings()
        self._other_tables.withdraw_warning()
        self._runtime.stop()

    # The table's members.

    @property
    @override
    def own(self) -> Computer:
        """The record that describes this computer to its peers, under its name at this table."""
        runtime, member = self._runtime, self._member_with(self.group.identity)
        votes = runtime.departure.wants_vote and not (member and member.offence)
        addresses = runtime.book.addresses_of(self._own.identity)
        return Computer(self._own.member, addresses, int(votes))

    @property
    def _membership(self) -> Membership:
        return self._runtime.replica.final.membership

    def _member_with(self, identity: bytes) -> Member | None:
        slot = self._membership.slot_of(key_id(identity))
        return None if slot is None else self._membership.members[slot]

    @override
    def _known_name(self, identity: bytes) -> str:
        """Return the nickname of a computer that the local player knows, or "" for an unknown one.

        A member of this table is known, unless it is a phone or was removed by the player or the
        table. Any other computer is known if `Place._known_name` finds it, unless this table has
        barred it from joining.
        """
        if self.group.roster.is_removed(identity):
            return ""
        if (member := self._member_with(identity)) is not None:
            return "" if member.guest or member.removed else member.nickname
        is_barred = key_id(identity) in self._runtime.replica.setup.params.barred
        return "" if is_barred else super()._known_name(identity)

    @property
    @override
    def _has_met_copy(self) -> bool:
        """True if a link or a vote has shown that another program is using this node's key.

        PROTOCOL 9.2 describes how a node finds a vote that it did not cast.
        """
        sign_guard = self._runtime.replica.coordinator.sign_guard
        return super()._has_met_copy or bool(sign_guard.disabled_reason)

    @override
    def open_session(self, identity: bytes) -> Session:
        """Return a session that exchanges game results with a newly linked peer of the group."""
        return self._exchange.open(identity)

    def _present(self) -> dict[bytes, Presence]:
        """Return the status messages of this table's connected members, by identity key.

        A member is left out unless this node `_listens_to` it, or if the nickname in its message
        differs from its nickname at the table.
        """
        return {
            identity: _without_vote(presence) if member.offence else presence
            for identity, (peer, presence) in self.group.peers.heard().items()
            if peer.is_member and (member := self._member_with(identity))
            if self._listens_to(presence) and member.nickname == presence.sender.member.nickname
        }

    def _listens_to(self, presence: Presence) -> bool:
        """Return True if the sender is known, and at an unattended server also enrolled."""
        is_trusted = self._unattended is None or self.group.enrolls(presence)
        return is_trusted and self.knows(presence.sender.identity)

    @override
    def venue(self) -> Venue:
        """Return the data needed to decide join requests, such as the current members and rules."""
        group, runtime = self.group, self._runtime
        return Venue(
            chain_id=self._chain_id, membership=self._membership, me=runtime.replica.player,
            params=runtime.replica.setup.params, roster=group.roster, members=self._present(),
            closing_stacks=self._opening_stacks(), keeps_stacks=True, counts_as=self._counts_as,
        )  # fmt: skip

    def _opening_stacks(self) -> dict[str, int]:
        """Return `_stacks_at` for this table. Each join request needs it, so it is cached."""
        people = self.group.results.people(self.group.id)  # A change of the results replaces it.
        if self._stacks is None or self._stacks[0] is not people:
            self._stacks = people, self._stacks_at(self._runtime.table.descriptor, self._chain_id)
        return self._stacks[1]

    @override
    def phones(self) -> tuple[Entry, ...]:
        """Return the phones at this table that the player has neither removed nor blocked."""
        return tuple(
            Entry.of(guest)
            for guest in self._membership.guests()
            if not self.group.desk.keeps_out(self.group.roster, guest.identity)
        )

    @override
    async def _open_hall(self) -> None:
        (result,) = await self._runtime.submit((OpenHall(),))
        if result.receipt.code:
            raise OperatorError(receipt_text(result.receipt))

    @override
    def decide_address(self, address: str, state: AddressState) -> None:
        """Set what the phones of an address get. Blocking it also votes to remove them."""
        super().decide_address(address, state)
        if state == "blocked":
            self.removals.forget_votes()

    def _counts_as(self, identity: bytes, name: str) -> str:
        people = self.group.results.people(self.group.id)
        return people.name_of(identity, name, self._same_terms.continues)

    def _stacks_at(self, terms: Terms | Descriptor, chain_id: bytes) -> dict[str, int]:
        """Return the opening stack that each person should get under `terms`, by `name_key`.

        Each person gets the buy-in or, if `terms` carry stacks over, their last closing stack in
        this node's stored results. The result of the table `chain_id` is ignored.

        Raises:
            DecodeError: The parameters are malformed.
        """
        closing_stacks = partial(self.group.results.closing_stacks, self.group.id, before=chain_id)
        stacks = closing_stacks()
        if not terms.keeps_stacks:
            stacks = dict.fromkeys(stacks, decode_params(terms.params).buy_in)
        return stacks

    @override
    def _introduce(self, newcomer: Computer) -> tuple[AddressEntry, ...]:
        runtime, member = self._runtime, self._member_with(newcomer.identity)
        if member is None or member.guest:
            return ()
        if not runtime.book.addresses_of(newcomer.identity):
            runtime.book.add_unsigned(newcomer.identity, newcomer.addresses)
            runtime.mesh.dial_soon(newcomer.identity)
        # The other announcements would not fit into one frame, and its first link brings them.
        return tuple(
            entry if entry.identity == newcomer.identity else replace(entry, announcement=b"")
            for entry in runtime.book.entries()
        )

    @override
    def _presence(self) -> Presence:
        voided = self._signatures.value.voided_by(self.group.identity)
        presence, desk = replace(super()._presence(), voided=voided), self.group.desk
        if self.next_table is not None:
            return presence
        venue = self.venue()
        return replace(
            presence, is_suspended=int(self._runtime.is_suspended), checkpoint=self._move.report,
            requests=desk.forwarded(venue), declined=desk.declined,
            removals=len(self._membership.removed_guests), wants_hall=int(desk.wants_hall(venue)),
        )  # fmt: skip

    @override
    def _cluster_status(self, cluster: Cluster) -> ClusterStatus:
        assert self._unattended is not None, "only an unattended server has a cluster"
        start = self.next_game.phone_start
        seconds = 0 if self._unattended.is_due else start and start.seconds
        return replace(
            super()._cluster_status(cluster), has_player=int(self._unattended.has_player),
            addresses=to_share(self.group.desk.own_addresses(self.venue())),
            starts_in=(seconds,) if isinstance(seconds, int) else (),
        )  # fmt: skip

    @override
    def _presence_for(self, peer: Peer, presence: Presence) -> Presence:
        if peer.presence is not None and peer.presence.fetch:
            presence = replace(presence, chunk=self._chunk_for(peer, peer.presence))
        if not peer.is_member:
            presence = replace(presence, requests=(), declined=(), wants_hall=0)
        return self._other_tables.describe(peer, presence)

    def _chunk_for(self, peer: Peer, presence: Presence) -> tuple[Chunk, ...]:
        """Serve the checkpoint of a move to its founders, and this table's to arriving members."""
        if not (self._member_with(peer.link.peer) and self.knows(peer.link.peer)):
            return ()
        if peer.is_member:
            return self._move.serve(presence)
        return chunk_for(presence, self._chain_id, self._runtime.table.checkpoint)

    async def _follow_members(self) -> None:
        """After each membership change, withdraw the approval of members that the table removed.

        Also wake the task that updates the group's lobby.
        """
        while True:
            changed, group = self._runtime.members_changed.changed, self.group
            removed = {key_id(m.identity) for m in self._membership.members if m.removed}
            if removed:
                group.set_roster(group.roster.forget(removed))
                group.desk.addresses.add_phones_of_removed(self._membership)
            group.wake()
            await changed.wait()

    def _note_removals(self) -> None:
        self.group.note_removals(
            self.removals.known(self._present().values(), self._earlier_members)
        )

    async def _submit_approvals(self) -> None:
        """Submit removals of blocked phones, and approvals. One task orders the two."""
        with suppress(NoTableError):
            while True:
                await self.stepped.changed.wait()
                # A step passes over all seats, so further batches do not wait for one.
                while not self._runtime.halted and await self._submit_batch():
                    self.group.wake()

    async def _submit_batch(self) -> bool:
        """Submit what is due and fits into one block. Return False if no approval was due."""
        group = self.group
        with unless_results_are_lost():
            await self.removals.vote_out_blocked(group.desk.addresses.is_blocked)
        self._note_removals()  # A block may have become final since the step.
        if not (due := group.desk.due_approvals(self.venue())):
            return False
        group.save_addresses()
        before = self._membership.root()
        with unless_results_are_lost():
            await self._runtime.submit(due)
        if self._membership.root() == before:
            await trio.sleep(RETRY_SECONDS)
        elif self._membership.is_hall:
            seats = self._membership.guest_count if len(due) < MEMBER_OPERATIONS_MAX else 0
            await trio.sleep(max(BATCH_SECONDS, seats * FILL_SECONDS_PER_SEAT))
        return True

    # Removal.

    async def remove(self, name: str) -> bool:
        """Remove all devices of a person from the group, and vote to remove them from this table.

        Returns:
            True if a removed person is a validator and the table is too small to vote one out.
            This node then moves to a new table instead.

        Raises:
            OperatorError: Nobody else has that name, or the vote was refused or not finalized.
        """
        slots = self.removals.remove(name, self._earlier_members)
        self._lobby.cancel()
        self._continues_when_suspended = self.removals.must_suspend
        self.step()
        if self.removals.must_suspend or self._membership.has_ended:
            return self.removals.must_suspend
        await self.removals.vote_out(slots)
        self._note_removals()  # The caller may ask for the new invite at once.
        return False

    # Play again and Continue.

    @property
    def _same_terms(self) -> Terms:
        """The terms that continue this game under the rules that it has now."""
        return self._terms_by_hall[self._membership.is_hall]

    def _terms_to_play_on(self, *, is_roll_held: bool) -> Terms:
        """Return the terms of Continue, which starts a new game if this one is over.

        That game keeps the stacks, unless it follows a finished match.
        """
        if is_roll_held or self._is_game_over:
            keeps_stacks = int(not self._is_match_finished)
            return replace(self._same_terms, keeps_stacks=keeps_stacks, continues=b"")
        return self._same_terms

    @property
    def _is_match_finished(self) -> bool:
        """True if this game is a match that has been played to its end, here or by the others."""
        game = self._runtime.replica.final.game
        is_over = bool(game.params.hands) and game.clock.is_over(game.params)
        return is_over or self.group.results.counts_finished_match(self._chain_id)

    @property
    def _is_game_over(self) -> bool:
        """True if the game has ended and cannot move, or the others have finished this match."""
        has_ended = self._membership.has_ended and not self._membership.lacks_validators
        return has_ended or self.group.results.counts_finished_match(self._chain_id)

    async def continue_game(self, offer: str, shown: str, without: Collection[str]) -> None:
        """Agree to continue a stopped game at a new table.

        If `offer` is not "", the player accepts the settings with that id, which another player has
        proposed. Otherwise, if the player's screen showed a new table at which the others already
        play, the node asks for a seat there. Otherwise the node proposes the old table's settings.

        `shown` is the id of the screen that the player saw. It and `without` are passed to `press`.

        Raises:
            OperatorError: The game is running or cannot continue, the offer has changed, or `press`
                failed.
        """
        self._require_stopped(shown)
        if offer:
            terms = self._screen(shown).terms
            if terms is None or terms.id != offer:
                raise OperatorError(Text("offer_changed"))
            await self.press(shown, terms, without=without)
        elif other_table := self._screen(shown).other_table:
            self._other_tables.accept(other_table)
            self._lobby.cancel()
            self.step()
        elif self._screen(shown).is_game_over != self._is_game_over:
            raise OperatorError(Text("offer_changed"))
        else:
            terms = self._terms_to_play_on(is_roll_held=False)
            if terms.continues and self._move.is_roll_held:
                raise OperatorError(Text("cannot_continue"))
            await self.press(shown, terms, without=without, is_proposal=True)

    async def new_game(
        self, rules: Sequence[str], shown: str, without: Collection[str], *, keeps_stacks: bool
    ) -> None:
        """Propose a new game, based on this table's rules.

        Args:
            rules: Changes to this table's rules, as `NAME=VALUE` strings.
            shown: The id of the lobby screen that the player saw.
            without: The names of the computers to leave out.
            keeps_stacks: If True, players start with their closing stacks instead of the buy-in.

        Raises:
            OperatorError: The game is still running, a rule is invalid, the screen is outdated, or
                a name in `without` is not on that screen.
        """
        self._require_stopped(shown)
        params = change_params(decode_params(self._same_terms.params), rules)
        terms = Terms(self._same_terms.name, encode_params(params), int(keeps_stacks))
        if problem := validate_terms(terms):
            raise OperatorError(f"cannot play with these rules: {problem}")
        await self.press(shown, terms, without=without, is_proposal=True)

    async def start(self, shown: str, without: Collection[str]) -> None:
        """Ask to start the next game without the computers named in `without`.

        If `without` is empty, the computers that are holding up the start are left out. `shown` is
        the id of the proposed table (`Screen`) that the player saw. Raises `OperatorError` if the
        current game is still running, or the player has not yet agreed to a next one.
        """
        self._require_stopped(shown)
        if (click := self._lobby.click) is None:
            raise OperatorError(Text("agree_first"))
        without = without or self.agreement.waiting_for
        await self.press(shown, click.consent.terms, without=without, is_proposal=True)

    @override
    def cancel(self) -> None:
        """Withdraw the player's agreement to a next game, and any request to join another table.

        If the player had not agreed to a next game, this means "no" to the peers' current
        invitations to their tables, which are then ignored for `DECLINED_OFFER_SECONDS`.
        """
        if self._lobby.click is None:
            self._other_tables.decline()
        self._seat_request.withdraw()
        super().cancel()

    def reconsider(self) -> None:
        """Offer the tables again that the player has declined with `cancel`."""
        self._other_tables.reconsider()
        self.step()

    def _require_stopped(self, shown: str) -> None:
        self.step()
        if self._runtime.replica.player is None and not self._is_stopped:
            raise OperatorError(Text("still_catching_up"))
        if not self._is_stopped:
            # Only a stopped table has a screen to click on, so the game has resumed since then.
            raise OperatorError(Text("offer_changed") if shown else GAME_IS_LIVE)

    @property
    def _is_stopped(self) -> bool:
        if self._runtime.replica.player is None:  # The others may have left before it caught up.
            return bool(self._other_tables.offers())
        has_ended = self._membership.has_ended
        return (
            has_ended
            or self._stall.lacks_quorum
            or self._stall.is_stalled_for_long
            or bool(self._other_tables.offers())
        )

    def _cancel_moot_click(self, *, has_rolled: bool) -> None:
        """Withdraw the player's agreement to a new table if it is moot.

        The agreement is withdrawn when the current table recovers. Once this node has signed the
        new table's descriptor, only a roll counts as recovery. An agreement to continue alone is
        also withdrawn when the player could join another table of the group. So is one to continue
        with a computer that has continued without this node.
        """
        if (click := self._lobby.click) is None:
            return
        is_alone = len(click.screen.computers) == 1 and click.consent.terms == self._same_terms
        is_moot = has_rolled or not (self._is_stopped or click.consent.accept)
        offers, awaited = self._other_tables.offers(), {c.identity for c in click.screen.computers}
        is_overtaken = click.consent.terms.continues and any(
            self._own.member not in offer.meeting.other.descriptor.members
            for offer in offers
            if offer.meeting is not None and offer.inviter in awaited
        )
        if is_moot or is_overtaken or (is_alone and offers):
            self._lobby.cancel()

    @override
    def _observe(self) -> None:
        self._note_removals()
        self.removals.enforce()
        known = (p for key, p in self.group.peers.presences().items() if self.knows(key))
        self._signatures.set(self._signatures.value.hear(known))
        self._other_tables.observe()
        self._cancel_moot_click(has_rolled=self._stall.sample())
        self._advance_move()
        if self._hears_member:
            self._linked_at = trio.current_time()

    @property
    def _is_moving(self) -> bool:
        """True if all founders of a table that continues this game have clicked."""
        click = self._lobby.click
        is_agreed = click and click.consent.terms.continues and self._lobby.founders
        return bool(is_agreed) and not self._is_looking

    @property
    def _is_looking(self) -> bool:
        """True while a node that would play alone still looks for the other members."""
        click = self._lobby.click
        is_alone = click is not None and len(click.screen.computers) == 1 and not self._hears_member
        return is_alone and trio.current_time() < self._linked_at + ALONE_SECONDS

    def _advance_move(self) -> None:
        """Stop or resume voting as a move requires, and pass it what this node has learned."""
        move, lobby, replica = self._move, self._lobby, self._runtime.replica
        was_held = move.is_roll_held
        has_roll = bool(replica.notarized.closed) or move.is_roll_held
        if lobby.signed_move is None and (self._is_moving or (has_roll and self._is_stopped)):
            move.observe(replica, self.group.results.verified(self._chain_id))
            present = self._present().items() if self._is_moving else ()
            move.hear(presence for key, presence in present if key in lobby.founders)
        if move.forger:
            text = Text("warning_false_checkpoint", {"name": move.forger})
            self.group.notices.warn_about("false checkpoint", text)
        if move.is_roll_held and not was_held:
            log.warning("roll held height=%d", replica.final.height)
        may_continue = self._terms_to_play_on(is_roll_held=move.is_roll_held).continues
        if lobby.click and lobby.click.consent.terms.continues and not may_continue:
            lobby.cancel()
        move.set_leaving(is_leaving=self._is_moving)
        signatures = move.go_back(self._membership, self._present().values())
        if signatures.voidable != self._signatures.value.voidable:
            lobby.cancel()  # The same click would lead to the same draft, which is now void.
        self._signatures.set(signatures)
        # A node that is catching up has no checkpoint to report, and must first go on.
        self._runtime.is_suspended = (
            move.has_left or bool(move.report) or self.removals.is_suspended
        )

    @override
    def _store_founded(self, table: Table) -> Table:
        if not table.descriptor.continues:
            return super()._store_founded(table)
        assert self._move.checkpoint is not None, "this node has signed the table's start"
        table = self._move.checkpoint.complete(table)
        self._signatures.set(self._signatures.value.sign(table.descriptor))
        path = self.group.player.data_dir.table_dir(table.chain_id).address_book
        book = load_address_book(path, table)
        for entry in self._runtime.book.entries():  # The new table dials those who are absent.
            if entry.addresses and table.slot_of(entry.identity) is None:
                book.prefer_addresses(entry.identity, entry.addresses)
        super()._store_founded(table)
        self._signatures.set(self._signatures.value.leave())
        return table

    @property
    def is_live(self) -> bool:
        """True if a bet that is made at this node can become final."""
        return self._stall.is_live

    @property
    def stalled_seconds(self) -> float:
        """See `StallWatch.stalled_seconds`."""
        return self._stall.stalled_seconds

    @property
    def _hears_member(self) -> bool:
        return any(peer.is_member and peer.presence for peer in self.group.peers)

    @override
    def _situation(self) -> Situation:
        group, own, present = self.group, self.own, self._present()
        elsewhere = {
            identity: presence
            for identity, (peer, presence) in group.peers.heard().items()
            if not (peer.is_member or presence.room) and self._listens_to(presence)
        }
        terms = self._terms_to_play_on(is_roll_held=self._move.is_roll_held)
        # A computer at another table has another state of the game, so it can only start a new one.
        new_game = self._terms_to_play_on(is_roll_held=True)
        peers = {key: with_valid_terms(peer, new_game) for key, peer in elsewhere.items()}
        name = self._next_terms.name  # A cluster's host may have changed it.
        peers |= {key: with_valid_terms(peer, terms, name) for key, peer in present.items()}
        situation = Situation(
            own=own, roster=group.roster, peers=peers, present=Screen(computers=(own,))
        )
        click, is_stopped = self._lobby.click, self._is_stopped
        if click is None and not is_stopped:
            return situation
        offer = self._lobby.offer(situation)
        screen = Screen(
            terms=None if offer is None else offer[0],
            computers=(own, *(presence.sender for presence in present.values())),
            phones=self.phones(),
            other_table=next((other.id for other in self._other_tables.offers()), b""),
            is_game_over=self._is_game_over,
        )
        if self._membership.has_ended:
            computers = (Entry.of(computer.member) for computer in screen.computers)
            situation = replace(situation, devices=(*computers, *screen.phones))
        if terms.continues:
            members = (m for m in self._membership.members if not m.removed)
            situation = replace(situation, members=tuple(map(Entry.of, members)))
        if click is None:
            return replace(situation, present=screen)
        member = self._member_with(group.identity)
        may_sign = is_stopped and not (self._is_looking or member is None or member.removed)
        situation = replace(situation, present=screen, may_sign=may_sign)
        if click.consent.terms.continues:
            return replace(
                situation, checkpoint=self._move.report, successor=self._move.successor,
                voiders=self._signatures.value.voiders,
            )  # fmt: skip
        players, descriptor = self._players(), self._runtime.table.descriptor
        stacks = {
            name_key(self._counts_as(p.identity, p.name) if p.guest else p.name): p.stack
            for p in players
        }
        return replace(
            situation, people=() if self._unattended else people_after(descriptor, players),
            closing_stacks=self._stacks_at(click.consent.terms, self._chain_id) | stacks,
        )  # fmt: skip

    def _players(self) -> tuple[PlayerResult, ...]:
        """Return each player's result at this table, as of the latest block that this node knows.

        That is this node's newest final block, unless the node has verified a peer's result for a
        later block, or the player has confirmed another table of this game.
        """
        runtime = self._runtime
        if self._summary is None or self._summary.height != runtime.replica.final.height:
            self._summary = summarize(runtime.table.descriptor, runtime.replica.final)
        game = self.group.results.game_at(self._chain_id)
        summary, held = self._summary, game.chosen if game else None
        if held is not None and held.summary.chain_id != self._chain_id:
            return held.summary.players
        if held is not None and held.is_verified:
            summary = max(held.summary, summary, key=progress)
        return summary.players

    @property
    def _has_heard_all(self) -> bool:
        """True if every connected member, except removed ones, has sent its status message.

        The node waits for this before it proposes a new table by itself, because the proposal would
        leave out the members whose status has not arrived.
        """
        return all(
            peer.presence is not None or self.group.roster.is_removed(peer.link.peer)
            for peer in self.group.peers
            if peer.is_member
        )

    @override
    def _update(self, situation: Situation) -> None:
        if (signed := self._lobby.signed_move) is not None:  # It is sent after this step.
            self._signatures.set(self._signatures.value.sign(signed))
        if self._is_moving != self._move.is_leaving:
            self.group.wake()
        if self._lobby.click is not None:  # The player has pressed Continue in the meantime.
            self._continues_when_suspended = False
        if self._continues_when_suspended and self.removals.is_suspended and self._has_heard_all:
            self._continues_when_suspended = False
            # The player has not seen this screen, and the removed one may have let anyone in.
            warns_of_lost_bets = self._describe(situation).may_lose_bets
            if not (self.agreement.notes or self._move.is_roll_held or warns_of_lost_bets):
                screen = replace(self._screen(), phones=())
                self._press(screen, self._same_terms, is_proposal=True)
                return  # `agreement` lacks this click until the next step.
        self.removals.warn_if_removed(
            key_id(self.group.identity), self.group.peers, self._known_name
        )
        self.offer = self._other_tables.view
        self.offer_text = self._other_tables.failure if self.offer is None else self.offer.text
        is_stopped = self._is_stopped
        self.next_game = self._describe(situation) if is_stopped else NextGameView()
        if (unattended := self._unattended) is not None:
            press, must_confirm = (
                partial(self._press, is_proposal=True),
                self.agreement.must_confirm,
            )
            unattended.step(self._lobby, self._next_terms, press, must_confirm=must_confirm)
        if phone_start := self._start_for_phones(self._occasion(situation), self._next_terms):
            self.next_game = replace(self.next_game, phone_start=phone_start)
        self._exchange.set_live_table(b"" if is_stopped else self._chain_id)
        if (shown := self._shown()) != self._published:
            self._published = shown
            self.group.events.publish(GroupChanged())

    @property
    def _next_terms(self) -> Terms:
        """The terms of a game that this node starts for its phones."""
        cluster, settings = self.group.cluster, self.group.player.unattended
        chosen = (cluster and cluster.terms) or (settings and settings.terms)
        return chosen or replace(self._same_terms, keeps_stacks=0, continues=b"")

    @override
    def _click_for_owner(self, occasion: Occasion, terms: Terms) -> None:
        if self._unattended is None:
            super()._click_for_owner(occasion, terms)
        else:
            self._unattended.start()

    def _occasion(self, situation: Situation) -> Occasion | None:
        """Return the phones that could start the next match, or None if only the owner can.

        A next match would undo the owner's End game or lock. An unattended server starts one all
        the same.
        """
        membership = self._membership
        if self._unattended is not None and membership.has_ended:
            return self._unattended.occasion(self.phones(), is_finished=self._is_match_finished)
        if not (membership.has_ended and self._is_match_finished) or membership.is_locked:
            return None
        computers = sum(not membership.is_removed(slot) for slot in membership.computer_slots)
        is_sole = computers == 1 and not (situation.peers or self.offer)
        desk, venue = self.group.desk, self.venue()
        if not (is_sole and self._is_party_table(venue)):
            return None
        approved = {guest.identity for guest in membership.guests() if desk.readmits(venue, guest)}
        phones = [phone for phone in self.phones() if phone.identity in approved]
        return Occasion(phones=phones, is_podium=True)

    def _shown(self) -> tuple[object, ...]:
        """Return what the player sees about the next game, peers' versions and admission.

        The caller compares successive values to detect when the display must be updated.
        """
        return (
            self.next_game, self.offer, self.offer_text, self.reception.version_text,
            self.reception.join_requests(), self.group.roster.removed, self.group.serves_phones,
            self.reception.addresses(), self.reception.asks_for_hall(), self.is_disputed,
        )  # fmt: skip

    @property
    def is_disputed(self) -> bool:
        """The value of `TableView.is_disputed`."""
        game = self.group.results.game_at(self._chain_id) if self._membership.has_ended else None
        return bool(game and game.chosen and game.is_disputed(game.chosen))

    @override
    def _move_to(self, table: Table) -> None:
        """Record `table` as the one to move to, and show that the player has agreed to play there.

        Normally `step` updates the displayed agreement, `next_game`. It is updated here too,
        because if this player is the last to agree, the move can begin before `step` has done so.
        """
        super()._move_to(table)
        if (click := self._lobby.click) is not None:
            offer = click.consent.terms.id
            self.next_game = replace(
                self.next_game, offer=offer, has_agreed=True, must_confirm=False
            )

    def _describe(self, situation: Situation) -> NextGameView:
        removers = self.removals.removers
        has_way_on = self.offer or self._lobby.click or self._present().keys() - removers
        removed_by = tuple(sorted(filter(None, map(self._known_name, removers))))
        if removed_by and not has_way_on:
            return NextGameView(removed_by=removed_by)
        terms, supporters = self._lobby.offer(situation) or (None, [])
        names = {key: self._known_name(key) for key in situation.peers}
        names[self.group.identity] = self._own.member.nickname
        view = NextGameView(
            **msgspec.structs.asdict(self.agreement),
            is_possible=True,
            reason=self._stall.reason,
            absent=absent_validators(self._runtime)[1],
            declined=self._other_tables.declined,
            offer="" if terms is None else terms.id,
            terms=() if terms is None else _terms_text(terms, self._same_terms),
            supporters=tuple(names[key] for key in supporters),
        )
        if not self._is_game_over:
            view = self._describe_move(view)
        elif not self._membership.has_ended:
            view = replace(view, consequences=(Text("move_match_finished"),))
        if self.group.identity not in supporters:  # The others have proposed something else.
            view = replace(view, has_agreed=False, must_confirm=False, waiting_for=())
        if checking := self._rules_check.progress:
            return replace(view, is_checking=True, text=str(checking))
        return view if self.offer else self._with_advice(view)

    def _with_advice(self, view: NextGameView) -> NextGameView:
        """Add `text` and `is_suggested` once the player should hear of a next table."""
        replica, has_left = self._runtime.replica, self._move.has_left
        is_removal = self.removals.is_suspended or bool(view.without and self._stall.lacks_quorum)
        is_asked = bool(view.offer) or is_removal or (has_left and not view.absent)
        is_due, is_paused = self._stall.has_waited_enough, replica.final.game.pause.is_paused
        # At a paused table, only a player who tries to play on is waiting for anything.
        if not (is_asked or has_left or (is_due and (replica.pending or not is_paused))):
            return view
        is_suggested = is_asked or (is_due and not (is_paused or view.is_minority))
        return replace(view, text=next_game_text(view), is_suggested=is_suggested)

    def _describe_move(self, view: NextGameView) -> NextGameView:
        """Add who would make the dice after Continue, and what it would risk."""
        membership, move = self._membership, self._move
        computers = [c for c in self._screen().computers if c.member.nickname not in view.without]
        founders = {computer.identity for computer in computers}
        dealers = [computer for computer in computers if computer.votes] or computers
        remaining = remaining_validators(membership, founders)
        is_unsure = self._may_lose_bets(founders) or self._runtime.replica.has_lost_records
        view = replace(
            view,
            dealers=tuple(sorted(computer.member.nickname for computer in dealers)),
            may_lose_bets=is_unsure and not membership.has_ended,
            is_minority=2 * remaining < len(membership.validator_slots) and bool(view.absent),
            is_roll_held=move.is_roll_held,
            lacks_game=move.is_leaving and move.checkpoint is None,
        )
        optional = tuple(sorted({*view.waiting_for, *view.disputed}))
        others = {c.identity for c in computers if c.member.nickname not in optional}
        needed = optional if self._may_lose_bets(others) and not membership.has_ended else ()
        return with_consequences(view, self._stall.holders, has_left=move.has_left, needed=needed)

    def _may_lose_bets(self, founders: Collection[bytes]) -> bool:
        """Return True if a table of `founders` could lack bets that are final.

        The notarized validators count too, because their block may already be final elsewhere.
        """
        replica = self._runtime.replica
        states = replica.final, replica.notarized
        return any(may_lose_bets(state.membership, founders) for state in states)

    # The group's other tables.

    @override
    async def _take_seat(self, presence: Presence, members: Sequence[AddressEntry]) -> None:
        if self._other_tables.is_welcome:
            await super()._take_seat(presence, members)

    @override
    def _store_admitted(
        self, table: Table, checkpoint: Checkpoint | None, members: Sequence[AddressEntry]
    ) -> None:
        self._other_tables.prepare(table, checkpoint)
        self._signatures.set(self._signatures.value.void_own(unless=table.chain_id))
        super()._store_admitted(table, checkpoint, members)
        if self._other_tables.conclude():
            self._signatures.set(self._signatures.value.leave())


def _without_vote(presence: Presence) -> Presence:
    return replace(presence, sender=replace(presence.sender, votes=0))


def _terms_text(terms: Terms, same_terms: Terms) -> tuple[Wording, ...]:
    """Describe the stacks and the changed settings of a proposed next game.

    Return () if the proposal is to continue the current game unchanged.
    """
    if terms == same_terms:
        return ()
    if changes := changed_settings(*map(decode_params, (same_terms.params, terms.params))):
        stacks = Text("next_same_stacks") if terms.keeps_stacks else Text("next_fresh_stacks")
        return stacks, *changes
    if terms.keeps_stacks:
        return (Text("next_same_stacks_and_rules"),)
    return (Text("next_fresh_stacks_same_rules"),)
