"""The role of a node at a table: it admits and removes players, and moves on to the next table.

The commands Play again and Continue open a lobby for the next table. They work only at a *stopped*
table, which is one that has ended or cannot make progress.
"""

import logging
from collections.abc import Collection, Sequence
from contextlib import suppress
from functools import cache

import trio
from msgspec.structs import replace

from consensus.crypto.signing import key_id
from node.errors import NoTableError, OperatorError, unless_results_are_lost
from node.game.params import decode_params, encode_params
from node.game.receipts import receipt_text
from node.group.admission.policy import AdmissionFacts
from node.group.autopilot.server import Server
from node.group.driver import Driver
from node.group.next_table.commands import AbandonJoin, AcceptOffer, Cancel
from node.group.next_table.facts import (
    PeerLink,
    Quorum,
    TableFacts,
    heard_on,
    member_with,
    present_members,
)
from node.group.next_table.move import OwnGame, OwnGameReader
from node.group.next_table.offers import Offer
from node.group.next_table.situation import Situation
from node.group.next_table.states import Following, Moved, Reason
from node.group.next_table.terms import continuing_terms, validate_terms
from node.group.next_table.view import next_game_view, offer_text, offer_view
from node.group.open_group import OpenGroup
from node.group.presence import Computer, Presence, Terms
from node.group.roles.approvals import Approvals
from node.group.roles.closing_stacks import ClosingStacks
from node.group.roles.other_tables import OtherTables
from node.group.roles.removals import Removals
from node.group.roles.stall_watch import StallWatch
from node.group.roster import Entry, Roster
from node.group.signature_store import SignatureStore
from node.group.unapproved import ComputerCheck
from node.replica.membership import Member, Membership, OpenHall
from node.results.result_exchange import ResultExchange
from node.runtime.events import GroupChanged
from node.runtime.runtime import ProtocolRuntime
from node.settings.table_rules import change_params
from node.storage.internet import InternetSettings
from node.storage.table_file import member_of
from node.texts import Text, Wording
from node.views.next_game import NextGameView, OfferView
from transport.wakeup import wait_for_tick

log = logging.getLogger(__name__)

GAME_IS_LIVE = Text("game_still_running")


class TableMember:
    """Reads the facts of a running table for the `Driver`, and takes the player's commands there.

    The attributes for display are those after the last step.

    Attributes:
        driver: Runs admission and the way to the next table.
        removals: Applies the player's removals to this table.
        stall: Times how long the table has made no progress.
        next_game: How far the players have agreed to continue the game or to start a new one.
        offer: The best of the group's other tables that the player could move to, or None.
        offer_text: A description of `offer` for the player, or the reason why an attempt to join
            another table has just failed, or "".
    """

    def __init__(
        self,
        group: OpenGroup,
        runtime: ProtocolRuntime,
        exchange: ResultExchange,
        next_internet: InternetSettings | None,
    ) -> None:
        """Make the table of `runtime`, which must not have started yet, the group's current role.

        `next_internet` holds the settings for internet play that will be stored with the group's
        next table.
        """
        table = runtime.table
        self._group, self._runtime, self._exchange = group, runtime, exchange
        self._keys = member_of(group.player.keys, dict(runtime.book.members)[group.identity])
        self._terms_by_hall = {
            is_hall: continuing_terms(table.descriptor, table.chain_id, is_hall=is_hall)
            for is_hall in (False, True)
        }
        self._first_members = table.first_members()
        self._signatures = SignatureStore(group.player.data_dir, table, group.identity)
        runtime.is_suspended = self._signatures.value.has_left
        group.enter(self, runtime.mesh.internet, next_internet, runtime, exchange)
        sound_params = [terms.params for terms in self._terms_by_hall.values()]
        self.driver = Driver(group, self, sound_params=sound_params, signatures=self._signatures)
        self.removals = Removals(runtime, group.notices, lambda: group.roster, group.set_roster)
        self.driver.requests.on_block = self.removals.forget_votes
        self.stall = StallWatch(runtime)
        self.next_game = NextGameView()
        self.offer: OfferView | None = None
        self.offer_text: Wording = ""
        self._computers = ComputerCheck(
            group.identity, table.descriptor, group.roster, wants_vote=group.player.votes
        )
        self._approves_earlier_members = group.player.confirms and runtime.replica.player is None
        runtime.unapproved_names = lambda: [member.nickname for member in self.unapproved()]
        self._approvals = Approvals(group, runtime, self.removals, self._facts_after_removals)
        self._stacks = ClosingStacks(group, runtime)
        self._game = OwnGameReader(table)
        self._other_tables = OtherTables(group, runtime)
        self._was_roll_held = False
        self._published: tuple[object, ...] = ()
        exchange.set_live_table(table.chain_id)
        group.peers.register(runtime.mesh)

    async def serve(self) -> None:
        """Run the driver, and the tasks beside it, until cancelled.

        Once the node has its next table or lobby, this stops the current one and returns.

        Raises:
            OperatorError: The roster or the next table cannot be stored.
        """
        driver = self.driver
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._follow_members)
            nursery.start_soon(self._approvals.run, driver.stepped)
            if driver.autopilot.server is not None:
                nursery.start_soon(self._submit_motions, driver.autopilot.server)
            nursery.start_soon(self._join_other_tables)
            nursery.start_soon(self._other_tables.search_lan, nursery, driver)
            try:
                await driver.run_at_table()
            finally:
                nursery.cancel_scope.cancel()
        self.removals.withdraw_warnings()
        self._group.notices.warn_about("split", "")
        self._runtime.stop()

    # The facts.

    @property
    def _membership(self) -> Membership:
        return self._runtime.replica.final.membership

    @property
    def own(self) -> Computer:
        """The record that describes this computer to its peers, under its name at this table."""
        runtime, member = self._runtime, member_with(self._membership, self._keys.identity)
        votes = runtime.departure.wants_vote and not (member and member.offence)
        return Computer(self._keys, runtime.book.addresses_of(self._keys.identity), int(votes))

    def _present(self, links: Sequence[PeerLink]) -> dict[bytes, Presence]:
        return present_members(links, self._membership, self._group.trusts)

    def admission_facts(self) -> AdmissionFacts:
        """Return the data needed to decide join requests, such as the current members and rules."""
        group, runtime = self._group, self._runtime
        return AdmissionFacts(
            chain_id=runtime.table.chain_id, membership=self._membership, me=runtime.replica.player,
            params=runtime.replica.setup.params, roster=group.roster,
            members=self._present(group.peers.links()), closing_stacks=self._stacks.opening(),
            keeps_stacks=True, counts_as=self._stacks.counts_as,
            people=group.results.people(group.id),
        )  # fmt: skip

    def unapproved(self) -> list[Member]:
        """Return the computers that the player must approve before this node takes a bet."""
        if self._group.player.approves_every_member:
            return []
        return self._computers.unapproved(self._membership, self._roster_after_joining())

    def _roster_after_joining(self) -> Roster:
        """Return the roster, to which a script's admission adds the computers that came before it.

        They are taken from the table's state, because an inviter's list could have invented ones.
        """
        roster, me = self._group.roster, self._runtime.replica.player
        if me is None or not self._approves_earlier_members:
            return roster
        earlier = (each for each in self._membership.members[:me] if not each.guest)
        return roster.approve(Entry.of(each) for each in earlier if not each.removed)

    def _facts_after_removals(self) -> AdmissionFacts:
        """Return `admission_facts`, once the removals in the newest block have ended the invite."""
        self._note_removals(self._present(self._group.peers.links()))
        return self.admission_facts()

    def _note_removals(self, present: dict[bytes, Presence]) -> None:
        group = self._group
        group.note_removals(self.removals.known(present.values(), group.earlier_members))

    def read_facts(self, links: Sequence[PeerLink], /) -> TableFacts:
        """Bring the removals and the stall timer up to date, and return the table's facts."""
        group, runtime, replica = self._group, self._runtime, self._runtime.replica
        membership, game, present = self._membership, replica.final.game, self._present(links)
        self._note_removals(present)
        self.removals.enforce()
        self.removals.warn_if_removed(key_id(group.identity), heard_on(links), group.known_name)
        quorum = Quorum.count(membership, replica.validators.q, group.identity, links)
        is_sole = membership.validator_slots == (replica.player,)
        cannot_vote = is_sole and bool(runtime.health.no_vote_text)  # Nobody could help it recover.
        elsewhere = {
            identity: presence
            for identity, presence in heard_on(links, members=False).items()
            if not presence.hosted and group.trusts(presence)
        }
        server_terms = group.server_terms  # A cluster's host may have changed the name.
        return TableFacts(
            table=runtime.table, terms=self._terms_by_hall[membership.is_hall],
            next_name=server_terms.name if server_terms else "",
            membership=membership, notarized_membership=replica.notarized.membership,
            first_members=self._first_members, height=replica.final.height,
            rolls=runtime.progress[1], me=replica.player, quorum=quorum,
            stall=self.stall.read(quorum, can_vote=not (cannot_vote or runtime.is_suspended)),
            signatures=self._signatures.value, present=present, elsewhere=elsewhere,
            other_tables=self._other_tables.read(), other_lobbies=self._other_tables.read_lobbies(),
            auto_joiners=group.enrolled(), read_ending=cache(self._other_tables.read_ending),
            removers=frozenset(self.removals.removers),
            has_removed_needed_validator=self.removals.is_suspended, cannot_vote=cannot_vote,
            is_halted=bool(runtime.halted), has_lost_records=replica.has_lost_records,
            has_closed_roll=bool(replica.notarized.closed), is_paused=game.pause.is_paused,
            has_pending_action=bool(replica.pending),
            is_match_over=bool(game.params.hands) and game.clock.is_over(game.params),
            is_match_over_elsewhere=group.results.counts_finished_match(runtime.table.chain_id),
            read_game=cache(self._read_game), read_phones=cache(group.phones),
            read_closing=cache(self._stacks.after),
        )  # fmt: skip

    def _read_game(self) -> OwnGame:
        result = self._group.results.verified(self._runtime.table.chain_id)
        return self._game.read(self._runtime.replica, result)

    # The outcome of a step.

    @property
    def quorum(self) -> Quorum:
        """The current validators, counted with the links of the last step.

        A view has the members of the newest block, and that may have come after the step.
        """
        facts, needed = self.driver.situation.facts, self._runtime.replica.validators.q
        if facts.table.membership is self._membership:
            return facts.table.quorum
        return Quorum.count(self._membership, needed, self._group.identity, facts.links)

    @property
    def is_live(self) -> bool:
        """True if a bet that was made at this node after the last step could become final."""
        return self.driver.situation.is_live

    @property
    def is_disputed(self) -> bool:
        """The value of `TableView.is_disputed`."""
        chain_id = self._runtime.table.chain_id
        game = self._group.results.game_at(chain_id) if self._membership.has_ended else None
        return bool(game and game.chosen and game.is_disputed(game.chosen))

    def show(self, now: Situation) -> None:
        """Update the attributes for display and the warnings, and tell the screens of a change.

        Once the node has its next table, they stay as they are, except that the player has agreed.
        """
        if not isinstance(now.state, Moved):
            self.offer, self.offer_text = offer_view(now), offer_text(now)
            phone_start = self.driver.autopilot.phone_start
            self.next_game = replace(next_game_view(now), phone_start=phone_start)
            self._warn(now)
            self._exchange.set_live_table(b"" if now.stop_reason else self._runtime.table.chain_id)
            if (server := self.driver.autopilot.server) is not None:
                self._note_cluster(now.facts.table, server)
        elif (click := now.state.click) is not None:  # The click and the move may share a step.
            self.next_game = replace(
                self.next_game, offer=click.terms.id, has_agreed=True, must_confirm=False
            )
        group, requests = self._group, self.driver.requests
        linked = {*heard_on(now.facts.links, members=True)}, self.quorum.elsewhere
        shown = (
            self.next_game, self.offer, self.offer_text, linked, self.is_live,
            requests.version_text, requests.pending(), group.roster.removed,
            group.serves_phones, requests.addresses(), requests.asks_for_hall(), self.is_disputed,
            [member.identity for member in self.unapproved()],
        )  # fmt: skip
        if shown != self._published:
            self._published = shown
            group.events.publish(GroupChanged())

    def _warn(self, now: Situation) -> None:
        notices, rivals = self._group.notices, now.offers.rivals
        split = Text("warning_split", {"names": rivals, "count": len(rivals)})
        notices.warn_about("split", split if rivals else "")
        if now.move.forger:
            text = Text("warning_false_checkpoint", {"name": now.move.forger})
            notices.warn_about("false checkpoint", text)
        if now.move.is_roll_held and not self._was_roll_held:
            log.warning("roll held height=%d", now.facts.table.height)
        self._was_roll_held = now.move.is_roll_held

    def _note_cluster(self, table: TableFacts, server: Server) -> None:
        """Store which other nodes of an unattended server's cluster are at its table."""
        group = self._group
        # A node that is alone may have lost the disk on which it knew the others.
        group.note_quorum(has_quorum=server.has_quorum and bool(table.present))
        members = (Entry.of(presence.sender.member) for presence in table.present.values())
        group.set_roster(group.roster.approve(e for e in members if not group.roster.knows(e)))
        if group.cluster is not None:
            group.cluster.note_present(table.present, table.terms.continues)

    # The tasks beside the driver.

    async def _follow_members(self) -> None:
        """After each change of the members, bring the roster up to date with the table."""
        while True:
            changed, group = self._runtime.members_changed.changed, self._group
            if self._approves_earlier_members and self._runtime.replica.player is not None:
                group.set_roster(self._roster_after_joining())
                self._approves_earlier_members = False
            removed = {key_id(m.identity) for m in self._membership.members if m.removed}
            if removed:
                group.set_roster(group.roster.forget(removed))
                group.admission.addresses.add_phones_of_removed(self._membership)
            group.wake()
            await changed.wait()

    async def _submit_motions(self, server: Server) -> None:
        """Approve the motions that an unattended server wants, at most once in each tick."""
        with suppress(NoTableError):
            while not self._membership.has_ended:
                await self.driver.stepped.changed.wait()
                if server.motions:
                    if server.is_abandoned:
                        log.info("game abandoned height=%d", self._runtime.replica.final.height)
                    with unless_results_are_lost():
                        await self._runtime.submit(server.motions)
                    await wait_for_tick()

    async def _join_other_tables(self) -> None:
        """Check the answer whenever the node asks another table for a seat."""
        driver = self.driver
        while True:
            changed = driver.stepped.changed
            if (offer := driver.situation.chosen) is not None:
                try:
                    await self._take_seat(offer)
                except OperatorError as error:
                    driver.step(AbandonJoin(offer.inviter, error.wording))
            await changed.wait()

    async def _take_seat(self, offer: Offer) -> None:
        """Move to an offered table if it has admitted this node. Raises `OperatorError`."""
        request = self.driver.seat_request
        admission = request.admission_by(offer.inviter)
        if admission is None or not self.driver.situation.is_welcome:
            return
        if (checked := await request.check(admission)) is not None:
            seat, checkpoint = checked
            self._other_tables.check(offer, seat.table, checkpoint)
            self.driver.step(seat)

    # The player's commands.

    def approve_computers(self, keys: Collection[bytes]) -> None:
        """Approve the `unapproved` computers that have these keys, even if the player removed them.

        Raises `OperatorError` if the roster cannot be stored.
        """
        entries = [Entry.of(member) for member in self.unapproved() if member.identity in keys]
        roster = self._group.roster
        for entry in entries:
            roster = roster.cancel_removal(entry.identity)
        self._group.set_roster(roster.approve(entries))
        self.driver.step()

    async def open_hall(self) -> None:
        """Vote to make this table a hall. Raises `OperatorError` if that is refused."""
        (result,) = await self._runtime.submit((OpenHall(),))
        if result.receipt.code:
            raise OperatorError(receipt_text(result.receipt))

    async def remove(self, name: str) -> bool:
        """Remove all devices of a person from the group, and vote to remove them from this table.

        Returns:
            True if a removed person is a validator and the table is too small to vote one out.
            This node then moves to a new table instead.

        Raises:
            OperatorError: Nobody else has that name, or the vote was refused or not finalized.
        """
        driver, removals = self.driver, self.removals
        slots = removals.remove(name, self._group.earlier_members)
        driver.autopilot.continues_after_removal = removals.must_suspend
        driver.step(Cancel(Reason.REMOVED) if driver.situation.click else None)
        if removals.must_suspend or self._membership.has_ended:
            return removals.must_suspend
        await removals.vote_out(slots)
        # The caller may ask for the new invite at once.
        self._note_removals(self._present(self._group.peers.links()))
        return False

    async def continue_game(self, offer: str, shown: str, without: Collection[str]) -> None:
        """Agree to continue a stopped game at a new table.

        If `offer` is not "", the player accepts the settings with that id, which another player has
        proposed. Otherwise, if the player's screen showed a new table at which the others already
        play, the node asks for a seat there. Otherwise the node proposes the old table's settings.

        `shown` and `without` are passed to `Driver.agree`.

        Raises:
            OperatorError: The game is running or cannot continue, the offer has changed, or
                `Driver.agree` failed.
        """
        if (now := self._require_stopped(shown, takes_offer=not offer)) is None:
            return
        driver = self.driver
        screen = driver.screen(shown)
        if offer:
            if screen.terms is None or screen.terms.id != offer:
                raise OperatorError(Text("offer_changed"))
            await driver.agree(shown, screen.terms, without=without)
        elif screen.other_table:
            chosen = next((o for o in now.offers.open if o.id == screen.other_table), None)
            if chosen is None:
                raise OperatorError(Text("offer_changed"))
            driver.step(AcceptOffer(chosen))
            driver.step()  # The reply shows the result that the offer has confirmed.
        elif not now.stop_reason or screen.is_game_over != now.is_game_over:
            raise OperatorError(Text("offer_changed"))
        elif now.move.is_roll_held and not now.is_game_over:
            raise OperatorError(Text("cannot_continue"))
        else:
            await driver.agree(shown, now.terms_to_play_on, without=without, is_proposal=True)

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
        if (now := self._require_stopped(shown)) is None:
            return
        same = now.facts.table.following_terms
        params = change_params(decode_params(same.params), rules)
        terms = Terms(same.name, encode_params(params), int(keeps_stacks))
        if problem := validate_terms(terms):
            raise OperatorError(f"cannot play with these rules: {problem}")
        await self.driver.agree(shown, terms, without=without, is_proposal=True)

    async def start(self, shown: str, without: Collection[str]) -> None:
        """Ask to start the next game without the computers named in `without`.

        If `without` is empty, the computers that are holding up the start are left out. `shown` is
        the id of the proposed table (`Screen`) that the player saw. Raises `OperatorError` if the
        current game is still running, or the player has not yet agreed to a next one.
        """
        if (now := self._require_stopped(shown)) is None:
            return
        if now.click is None:
            raise OperatorError(Text("agree_first"))
        without = without or now.agreement.waiting_for
        await self.driver.agree(shown, now.click.terms, without=without, is_proposal=True)

    def _require_stopped(self, shown: str, *, takes_offer: bool = False) -> Situation | None:
        """Return the situation after a new step, or None if the node already has its next table.

        Raises `OperatorError` if the table can play, unless the player `takes_offer` of a lobby.
        """
        self.driver.step()
        now = self.driver.situation
        if isinstance(now.state, Moved | Following):
            return None
        if now.stop_reason or (takes_offer and now.offers.open):
            return now
        if now.facts.table.me is None:
            raise OperatorError(Text("still_catching_up"))
        # Only a stopped table has a screen to click on, so the game has resumed since then.
        raise OperatorError(Text("offer_changed") if shown else GAME_IS_LIVE)
