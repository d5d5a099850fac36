"""Admissions and removals at a running table, and the move to the group's next table.

The commands Play again and Continue open a lobby for the next table. They work only at a *stopped*
table, which is one that has ended or cannot make progress.

If a node cannot play with other computers at its own table, its player may instead join a table
that a known computer is playing at. The node cannot return in this way to a table at which it has
been before (PROTOCOL 15.5).
"""

import logging
import math
from collections.abc import Collection, Sequence
from contextlib import suppress
from dataclasses import asdict, replace
from functools import partial

import trio
from msgspec import structs

from consensus.crypto.signing import key_id
from consensus.encoding import DecodeError
from consensus.protocol.validators import faults_tolerated
from node.errors import ErrorCode, NoTableError, OperatorError
from node.game.params import decode_params, encode_params
from node.game.receipts import describe
from node.group.desk import Venue
from node.group.lobby import (
    Screen,
    Situation,
    continuing_terms,
    people_after,
    rebuys_after,
    validate_terms,
    with_valid_terms,
)
from node.group.open_group import OpenGroup, Place
from node.group.peers import Peer, Session
from node.group.presence import Computer, Presence, Terms
from node.group.roster import Entry
from node.network import mdns
from node.network.address_book import AddressEntry
from node.replica.genesis import MEMBERS_MAX, Descriptor
from node.replica.membership import Member, Membership, Remove
from node.replica.names import name_key, normalize_name
from node.results.result_exchange import ResultExchange
from node.results.standings import progress
from node.results.summary import PlayerResult, Summary, summarize
from node.runtime.events import GroupChanged
from node.runtime.reporting import absent_validators, diagnose_table
from node.runtime.runtime import ProtocolRuntime
from node.settings.table_rules import change_params, changed_settings
from node.storage.internet import InternetSettings
from node.storage.table_file import Table, member_of
from node.views.diagnosis import TOO_FEW_VALIDATORS, Cause
from node.views.next_game import NextGameView, OfferView, next_game_text
from transport.base import parse_address

log = logging.getLogger(__name__)

STALL_SECONDS = 30
"""How long a table is stalled before the player is advised to continue the game at a new table.

If a quorum is connected, the `continue` command is also refused until a stall has lasted this long.
"""
SAMPLE_SECONDS = 1.0
"""Interval between checks whether the table makes progress."""
ALONE_SECONDS = 7.0
"""How long a node must have had no link to a member before it may start a new table alone.

The wait lets the node find the other players' table first, if it has just started or they have just
moved to a new table. It must exceed 5 s, because of two nodes, the one with the greater key waits
that long before it dials (`backoff.DIRECT`).
"""
PENDING_ROLL_SECONDS = 10.0
"""The longest time that a node waits for a pending roll to settle before it stops voting.

A node stops voting if its player has removed another validator from the group, and the table is too
small to vote that validator out.
"""
RETRY_SECONDS = 1.0
"""Pause before this node resubmits its approval of a join request that the table has refused."""
JOIN_SECONDS = 45.0
"""How long a node that has asked to join another table of its group waits to be admitted."""
FAILED_OFFER_SECONDS = 30.0
"""How long a peer's table is not offered to the player after an attempt to join it has failed.

Otherwise `continue` would keep trying to join that table instead of starting a new one.
"""
DECLINED_OFFER_SECONDS = 300.0
"""How long a peer's table is not offered to the player again after they have declined to join it.

That is long enough to agree on a next game without that peer.
"""
SEARCH_DELAY_SECONDS = 6.0
"""The delay before a node first searches the LAN for other tables of its group.

It is also the pause between searches while the node's table has no quorum.
"""
SEARCH_SECONDS = 30.0
"""The pause between searches of the LAN for the group's other tables.

It applies if the node's own table has ended, or if the node plays there alone.
"""
GAME_IS_LIVE = "this game is still running: end the game for everyone first"


class TablePlace(Place):
    """Handles joins, removals and the agreement on the next game while a node is at a table.

    Attributes:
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
        inherited: InternetSettings | None,
    ) -> None:
        """Set up the handling of join requests and of the next game for the table of `runtime`.

        `runtime` must not have started yet. `inherited` holds the settings for internet play that
        will be stored with the group's next table.
        """
        table = runtime.table
        super().__init__(group, table.chain_id, runtime.mesh.internet, inherited)
        self.next_game = NextGameView()
        self.offer: OfferView | None = None
        self.offer_text = ""
        self._runtime, self._exchange = runtime, exchange
        self._counters = runtime.mesh.counters
        self._same_terms = continuing_terms(table.descriptor, table.chain_id)
        self._checked_params.add(self._same_terms.params)
        self._member = member_of(group.player.keys, dict(runtime.book.members)[group.identity])
        self._summary: Summary | None = None
        self._height, self._rolls = 0, runtime.progress[1]
        self._stall_text = self._failure = ""
        self._stalled_since = self._linked_at = trio.current_time()
        self._sampled_at = -math.inf
        self._suspends_at = math.inf
        self._continues_when_suspended = False
        self._known_unwelcome: set[bytes] = set()  # Removed keys that need no further warning.
        self._ignored_until: dict[bytes, float] = {}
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
            nursery.start_soon(self._join_offers)
            nursery.start_soon(self._search_lan, nursery)
            try:
                await self.run()
            finally:
                nursery.cancel_scope.cancel()
        self._withdraw_warnings()
        self._warn_of_results(0)
        self._runtime.stop()

    # The table's members.

    @property
    def own(self) -> Computer:  # type: ignore[explicit-override]  # typing.override is 3.12
        """The record that describes this computer to its peers, under its name at this table."""
        runtime, member = self._runtime, self._member_with(self.group.identity)
        votes = runtime.departure.wants_vote and not (member and member.offence)
        return Computer(self._member, runtime.book.addresses_of(self.group.identity), int(votes))

    @property
    def _membership(self) -> Membership:
        return self._runtime.replica.final.membership

    def _member_with(self, identity: bytes) -> Member | None:
        slot = self._membership.slot_of(key_id(identity))
        return None if slot is None else self._membership.members[slot]

    def _known_name(self, identity: bytes) -> str:  # type: ignore[explicit-override]  # typing.override is 3.12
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
    def _has_met_copy(self) -> bool:  # type: ignore[explicit-override]  # typing.override is 3.12
        """True if a link or a vote has shown that another program is using this node's key.

        PROTOCOL 9.2 describes how a node finds a vote that it did not cast.
        """
        sign_guard = self._runtime.replica.engine.sign_guard
        return super()._has_met_copy or bool(sign_guard.disabled_reason)

    def open_session(self, identity: bytes) -> Session:  # type: ignore[explicit-override]  # typing.override is 3.12
        """Return a session that exchanges game results with a newly linked peer of the group."""
        return self._exchange.open(identity)

    def _present(self) -> dict[bytes, Presence]:
        """Return the status messages of this table's connected members, by identity key.

        A member is left out if the player does not know its computer (see `knows`), or if the
        nickname in its message differs from its nickname at the table.
        """
        return {
            identity: presence
            for identity, (peer, presence) in self.group.peers.heard().items()
            if peer.is_member and (member := self._member_with(identity)) and self.knows(identity)
            if member.nickname == presence.sender.member.nickname
        }

    def venue(self) -> Venue:  # type: ignore[explicit-override]  # typing.override is 3.12
        """Return the data needed to decide join requests, such as the current members and rules."""
        group, runtime = self.group, self._runtime
        return Venue(
            chain_id=self._chain_id, membership=self._membership, me=runtime.replica.player,
            params=runtime.replica.setup.params, roster=group.roster, members=self._present(),
            closing_stacks=self._stacks_at(runtime.table.descriptor, self._chain_id),
            keeps_stacks=True,
        )  # fmt: skip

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
        return stacks | closing_stacks(game=terms.continues) if terms.continues else stacks

    def _members_for(self, newcomer: Computer) -> tuple[AddressEntry, ...]:  # type: ignore[explicit-override]  # typing.override is 3.12
        runtime, member = self._runtime, self._member_with(newcomer.identity)
        if member is None or member.guest:
            return ()
        if not runtime.book.addresses_of(newcomer.identity):
            runtime.book.add_unsigned(newcomer.identity, newcomer.addresses)
            runtime.mesh.dial_soon(newcomer.identity)
        # The other announcements would not fit into one frame, and its first link brings them.
        return tuple(
            entry
            if entry.identity == newcomer.identity
            else structs.replace(entry, announcement=b"")
            for entry in runtime.book.entries()
        )

    def _presence(self) -> Presence:  # type: ignore[explicit-override]  # typing.override is 3.12
        presence, desk = super()._presence(), self.group.desk
        if self.next_table is not None:
            return presence
        return structs.replace(
            presence, is_suspended=int(self._runtime.is_suspended),
            requests=desk.forwarded(self.group.roster), declined=desk.declined,
        )  # fmt: skip

    def _presence_for(self, peer: Peer, presence: Presence) -> Presence:  # type: ignore[explicit-override]  # typing.override is 3.12
        if peer.is_member:
            return presence
        runtime, members = self._runtime, self._membership.members
        validators, online = self._membership.validator_slots, list[str]()
        # A table that has never started may wait for this very founder.
        is_awaited = not runtime.progress[0] and runtime.table.slot_of(peer.link.peer) is not None
        if is_awaited or self._is_live:
            online = sorted(
                m.nickname for slot, m in enumerate(members) if runtime.mesh.is_up(slot)
            )
        return structs.replace(
            presence, table=(runtime.table.record,), online=tuple(online[:MEMBERS_MAX]),
            house=(members[validators[0]].nickname,) if len(validators) == 1 else (),
            requests=(), declined=(),
        )  # fmt: skip

    async def _follow_members(self) -> None:
        """After each membership change, withdraw the approval of members that the table removed.

        Also wake the task that updates the group's lobby.
        """
        while True:
            changed, group = self._runtime.members_changed.changed, self.group
            removed = {key_id(m.identity) for m in self._membership.members if m.removed}
            group.set_roster(group.roster.forget(removed))
            group.wake()
            await changed.wait()

    async def _submit_approvals(self) -> None:
        with suppress(NoTableError):
            while True:
                await self.stepped.changed.wait()
                if self._runtime.halted or not (due := self.group.desk.due_approvals(self.venue())):
                    continue
                try:
                    is_refused = any(
                        result.receipt.code for result in await self._runtime.submit(due)
                    )
                except NoTableError:
                    raise
                except OperatorError:  # State sync lost the results. The next step looks again.
                    is_refused = True
                await trio.sleep(RETRY_SECONDS if is_refused else 0)
                self.group.wake()

    # Removal.

    def unwelcome(self) -> list[int]:
        """Return the slots of people still at the table although this player removed them."""
        slots = (self._membership.slot_of(key_id(e.identity)) for e in self.group.roster.removed)
        return [
            slot for slot in slots if slot is not None and not self._membership.is_removed(slot)
        ]

    async def remove(self, name: str) -> bool:
        """Remove all devices of a person from the group, and vote to remove them from this table.

        Returns:
            True if a removed person is a validator and the table is too small to vote one out.
            This node then moves to a new table instead.

        Raises:
            OperatorError: Nobody else has that name, or the vote was refused or not finalized.
        """
        group, membership, me = self.group, self._membership, self._runtime.replica.player
        name = normalize_name(name)
        slots = [
            slot
            for slot, member in enumerate(membership.members)
            if not member.removed and Entry.of(member).has_name(name)
        ]
        devices = [e for e in (*self._earlier_members, *group.roster.entries) if e.has_name(name)]
        devices += (Entry.of(membership.members[slot]) for slot in slots)
        if me in slots:
            raise OperatorError("you can't remove yourself: leave the table instead")
        if not devices:
            raise OperatorError(f"nobody in this group is named {name!r}", ErrorCode.NOT_FOUND)
        group.set_roster(group.roster.remove(devices))
        self._withdraw_warnings(keep=self._known_unwelcome - {d.identity for d in devices})
        self._known_unwelcome.update(device.identity for device in devices)
        self._lobby.cancel()
        self._continues_when_suspended = self._must_suspend
        self.step()
        if self._must_suspend or membership.has_ended:
            return self._must_suspend
        if slots and me is not None and membership.may_approve(me):
            (result,) = await self._runtime.submit((Remove(slots[0]),))
            if result.receipt.code:
                raise OperatorError(describe(result.receipt))
        return False

    @property
    def _must_suspend(self) -> bool:
        """True if this node must stop playing, because its player has removed another validator.

        This applies if this node is a validator at a table that needs every validator's vote. Such
        a table cannot vote a validator out without that validator's help.
        """
        membership, validators = self._membership, self._membership.validator_slots
        if membership.has_ended or self._runtime.replica.player not in validators:
            return False
        is_needed = not faults_tolerated(len(validators))
        return is_needed and any(slot in validators for slot in self.unwelcome())

    def _enforce_removals(self) -> None:
        """Warn the local player if this table has a member that they have removed from the group.

        If that person is a validator, and the table is too small to vote them out, this node also
        stops voting. It first waits up to `PENDING_ROLL_SECONDS` for a roll in progress to settle.
        """
        runtime, now = self._runtime, trio.current_time()
        deadline = now + PENDING_ROLL_SECONDS
        self._suspends_at = min(self._suspends_at, deadline) if self._must_suspend else math.inf
        is_due = now >= self._suspends_at or not runtime.replica.final.closed
        runtime.is_suspended = self._must_suspend and (is_due or runtime.is_suspended)
        unwelcome = [self._membership.members[slot] for slot in self.unwelcome()]
        self._withdraw_warnings(keep={member.identity for member in unwelcome})
        for member in unwelcome:
            if member.identity not in self._known_unwelcome:
                self._known_unwelcome.add(member.identity)
                text = (
                    f"You removed {member.nickname}, but they are at this table. Let them back in, "
                    "remove them again, or leave."
                )
                self.group.notices.warn_about(("unwelcome", member.identity), text)

    def _warn_if_removed(self) -> None:
        """Warn the local player about each known peer that has removed this player from the group.

        A warning stays in place while the link to that peer is down.
        """
        notices, own_id = self.group.notices, key_id(self.group.identity)
        for identity, presence in self.group.peers.presences().items():
            if name := self._known_name(identity):
                text = f"{name} has removed you from the group, so the others may play without you."
                is_removed = own_id in presence.removed
                notices.warn_about(("removed by", identity), text if is_removed else "")

    def _withdraw_warnings(self, keep: Collection[bytes] = ()) -> None:
        for identity in self._known_unwelcome.difference(keep):
            self._known_unwelcome.remove(identity)
            self.group.notices.warn_about(("unwelcome", identity), "")

    # Play again and Continue.

    async def continue_game(self, offer: str, shown: str, without: Collection[str]) -> None:
        """Agree to continue a stopped game at a new table.

        If `offer` is not "", the player accepts the settings with that id, which another player has
        proposed. Otherwise, if the player's screen showed a new table at which the others already
        play, the node asks for a seat there. Otherwise the node proposes the old table's settings.

        `shown` is the id of the screen that the player saw. It and `without` are passed to `press`.

        Raises:
            OperatorError: The game is running, the offer has changed, or `press` failed.
        """
        self._require_stopped()
        if offer:
            terms = self._screen(shown).terms
            if terms is None or terms.id != offer:
                raise OperatorError("that offer has changed: look at the table and decide again")
            await self.press(shown, terms, without=without)
        elif inviter := self._screen(shown).offered_by:
            if inviter not in dict(self._offers()):
                raise OperatorError("that offer has changed: look at the table and decide again")
            self._lobby.cancel()
            self._asking = self._asking or (inviter, b"")
            self.step()
        else:
            await self.press(shown, self._same_terms, without=without, is_proposal=True)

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
        self._require_stopped()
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
        self._require_stopped()
        if (click := self._lobby.click) is None:
            raise OperatorError("agree to continue or to a new game first")
        without = without or self.agreement.waiting_for
        await self.press(shown, click.consent.terms, without=without, is_proposal=True)

    def cancel(self) -> None:  # type: ignore[explicit-override]  # typing.override is 3.12
        """Withdraw the player's agreement to a next game, and any request to join another table.

        If the player had not agreed to a next game, this means "no" to the peers' current
        invitations to their tables, which are then ignored for `DECLINED_OFFER_SECONDS`.
        """
        if self._lobby.click is None:
            until = trio.current_time() + DECLINED_OFFER_SECONDS
            self._ignored_until |= {identity: until for identity, _ in self._offers()}
            self._failure = ""
        self._asking = None
        super().cancel()

    def _require_stopped(self) -> None:
        if self._runtime.replica.player is None:
            raise OperatorError("your node is still catching up with this table: try again soon")
        self.step()
        if not self._is_stopped:
            raise OperatorError(GAME_IS_LIVE)

    @property
    def _lacks_quorum(self) -> bool:
        """True if too few validators are linked and willing to vote."""
        runtime, membership = self._runtime, self._membership
        heard = self.group.peers.heard().values()
        suspended = {peer.link.peer for peer, presence in heard if presence.is_suspended}
        voting = sum(
            runtime.mesh.is_up(slot) and membership.identity_of(slot) not in suspended
            for slot in membership.validator_slots
        )
        return runtime.is_suspended or voting < runtime.replica.validators.q

    @property
    def _is_live(self) -> bool:
        """True if this node's player is at a table that has not ended and has a quorum."""
        membership, me = self._membership, self._runtime.replica.player
        if self._runtime.halted or me is None or membership.is_removed(me):
            return False
        return not (membership.has_ended or self._lacks_quorum)

    @property
    def _is_stalled_for_long(self) -> bool:
        return trio.current_time() - self._stalled_since >= STALL_SECONDS

    @property
    def _is_stopped(self) -> bool:
        if self._runtime.replica.player is None:
            return False
        has_ended = self._membership.has_ended
        return has_ended or self._lacks_quorum or self._is_stalled_for_long or bool(self._offers())

    def _note_progress(self) -> None:
        """Update the stall timer, and withdraw the player's agreement to a new table if it is moot.

        The timer restarts whenever the current table makes progress or is not held up.

        The agreement is withdrawn when the current table recovers. Once this node has signed the
        new table's descriptor, only a roll counts as recovery. An agreement to continue alone is
        also withdrawn when the player could join another table of the group.
        """
        runtime, now, click = self._runtime, trio.current_time(), self._lobby.click
        has_rolled = runtime.progress[1] != self._rolls
        if has_rolled or now - self._sampled_at >= SAMPLE_SECONDS:
            diagnosis, height = diagnose_table(runtime), runtime.replica.final.height
            # A busy table lacks some votes at almost any moment, but it gets them.
            has_voted = diagnosis.stall is Cause.VOTES and height != self._height
            self._sampled_at, self._height, self._rolls = now, height, runtime.progress[1]
            self._stall_text = diagnosis.player
            if has_rolled or has_voted or not (absent_validators(runtime)[0] or diagnosis.stall):
                self._stalled_since = now
        if click is None:
            return
        is_alone = len(click.screen.computers) == 1 and click.consent.terms == self._same_terms
        is_moot = has_rolled or not (self._is_stopped or click.consent.accept)
        if is_moot or (is_alone and self._offers()):  # The player wanted to play with the others.
            self._lobby.cancel()

    def _situation(self) -> Situation:  # type: ignore[explicit-override]  # typing.override is 3.12
        self._enforce_removals()
        self._note_progress()
        if self._asking is not None and (self._has_company or not self.knows(self._asking[0])):
            self._asking = None  # This table has resumed, or the player has removed that one.
        group, own, present, now = self.group, self.own, self._present(), trio.current_time()
        if any(peer.is_member and peer.presence for peer in group.peers):
            self._linked_at = now
        elsewhere = {
            identity: presence
            for identity, (peer, presence) in group.peers.heard().items()
            if not (peer.is_member or presence.room) and self.knows(identity)
        }
        linked = (elsewhere | present).items()
        peers = {key: with_valid_terms(peer, self._same_terms) for key, peer in linked}
        situation = Situation(
            own=own, roster=group.roster, peers=peers, present=Screen(computers=(own,))
        )
        click, is_stopped = self._lobby.click, self._is_stopped
        if click is None and not is_stopped:
            return situation
        guests = (m for m in self._membership.members if m.guest and not m.removed)
        offer = self._lobby.offer(situation)
        screen = Screen(
            terms=None if offer is None else offer[0],
            computers=(own, *(presence.sender for presence in present.values())),
            phones=tuple(Entry.of(m) for m in guests if not group.roster.is_removed(m.identity)),
            offered_by=next((identity for identity, _ in self._offers()), b""),
        )
        if click is None:
            return replace(situation, present=screen)
        players, descriptor = self._players(), self._runtime.table.descriptor
        is_looking = (
            len(click.screen.computers) == 1
            and not present
            and (self._linked_at < now < self._linked_at + ALONE_SECONDS)
        )
        member, game = self._member_with(group.identity), self._runtime.replica.final.game
        return replace(
            situation, present=screen, rebuys=rebuys_after(descriptor, players),
            minutes_played=game.clock.minutes_played(game.params),
            closing_stacks=self._stacks_at(click.consent.terms, self._chain_id)
            | {name_key(player.name): player.stack for player in players},
            people=people_after(descriptor, players),
            may_sign=is_stopped and not (is_looking or member is None or member.removed),
        )  # fmt: skip

    def _players(self) -> tuple[PlayerResult, ...]:
        """Return each player's result at this table, as of the latest block that this node knows.

        That is this node's newest final block, unless the node has verified a peer's result for a
        later block.
        """
        runtime = self._runtime
        if self._summary is None or self._summary.height != runtime.replica.final.height:
            self._summary = summarize(runtime.table.descriptor, runtime.replica.final)
        summary, held = self._summary, self.group.results.counting(self._chain_id)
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

    def _update(self, situation: Situation) -> None:  # type: ignore[explicit-override]  # typing.override is 3.12
        if self._lobby.click is not None:  # The player has pressed Continue in the meantime.
            self._continues_when_suspended = False
        if self._continues_when_suspended and self._runtime.is_suspended and self._has_heard_all:
            self._continues_when_suspended = False
            # The player has not seen this screen, and the removed one may have let anyone in.
            if not self.agreement.notes:
                self._press(replace(self._screen(), phones=()), self._same_terms, is_proposal=True)
                return  # `agreement` lacks this click until the next step.
        self._warn_if_removed()
        self._warn_of_results(self.group.results.count_waiting(self.group.id, self._chain_id))
        self.offer = next((offer for _, offer in self._offers()), None)
        has_failed = trio.current_time() < max(self._ignored_until.values(), default=-math.inf)
        failure = self._failure if has_failed and not self._has_company else ""
        self.offer_text = failure if self.offer is None else self.offer.text
        is_stopped = self._is_stopped
        self.next_game = self._describe(situation) if is_stopped else NextGameView()
        self._exchange.set_live_table(b"" if is_stopped else self._chain_id)
        if (shown := self._shown()) != self._published:
            self._published = shown
            self.group.events.publish(GroupChanged())

    def _shown(self) -> tuple[object, ...]:
        """Return what the player sees about the next game, peers' versions and admission.

        The caller compares successive values to detect when the display must be updated.
        """
        return (
            self.next_game, self.offer, self.offer_text, self.version_text, self.join_requests(),
            self.group.roster.removed, self.group.desk.guest_seats,
        )  # fmt: skip

    def _warn_of_results(self, waiting: int) -> None:
        """Warn that `waiting` game results need the player's confirmation; 0 clears the warning.

        Results need confirmation when, for example, a player's new computer gets them from peers.
        """
        text = f"Earlier results to confirm: {waiting}. Open the standings to review them."
        self.group.notices.warn_about("results", text if waiting else "")

    def _move_to(self, table: Table) -> None:  # type: ignore[explicit-override]  # typing.override is 3.12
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
        terms, supporters = self._lobby.offer(situation) or (None, [])
        names = {key: self._known_name(key) for key in situation.peers}
        names[self.group.identity] = self._member.nickname
        view = NextGameView(
            **asdict(self.agreement),
            is_possible=True,
            reason=self._reason(),
            absent=absent_validators(self._runtime)[1],
            offer="" if terms is None else terms.id,
            terms="" if terms is None else self._terms_text(terms),
            supporters=tuple(names[key] for key in supporters),
        )
        if self.group.identity not in supporters:  # The others have proposed something else.
            view = replace(view, has_agreed=False, must_confirm=False, waiting_for=())
        if self.progress:
            return replace(view, is_checking=True, text=self.progress)
        is_removal = self._runtime.is_suspended or (bool(view.without) and self._lacks_quorum)
        is_suggested = terms is not None or is_removal or self._is_stalled_for_long
        return replace(view, text=next_game_text(view)) if is_suggested and not self.offer else view

    def _reason(self) -> str:
        if self._membership.has_ended:
            return TOO_FEW_VALIDATORS if self._membership.lacks_validators else ""
        return self._stall_text if self._is_stalled_for_long else ""

    def _terms_text(self, terms: Terms) -> str:
        """Describe the stacks and the changed settings of a proposed next game.

        Return "" if the proposal is to continue the current game unchanged.
        """
        if terms == self._same_terms:
            return ""
        stacks = "the same stacks" if terms.keeps_stacks else "fresh stacks"
        changes = changed_settings(*map(decode_params, (self._same_terms.params, terms.params)))
        return "; ".join((stacks, *changes)) if changes else f"{stacks}, the same rules"

    # The group's other tables.

    @property
    def _has_company(self) -> bool:
        """True if the player's table is running with a quorum, and another member is connected."""
        return any(peer.channel for peer in self._runtime.mesh.other_peers) and self._is_live

    def _offers(self) -> list[tuple[bytes, OfferView]]:
        """Return the group's other tables that the player can join, those with most players first.

        Each is paired with the identity key of a peer at that table.
        """
        offers = []
        for identity, (peer, presence) in self.group.peers.heard().items():
            if peer.is_member or not (presence.online and presence.table and self.knows(identity)):
                continue
            is_ignored = trio.current_time() < self._ignored_until.get(identity, -math.inf)
            if is_ignored or self._has_company or self._has_attended(peer.link.peer_chain_id):
                continue
            descriptor, is_asking = presence.table[0].descriptor, self._asking is not None
            with suppress(DecodeError):
                stack = self._stacks_at(descriptor, peer.link.peer_chain_id).get(
                    name_key(self._member.nickname), decode_params(descriptor.params).buy_in
                )
                # The sender can list any names, so add its own, which Remove needs.
                names = tuple(sorted({*presence.online, self._known_name(identity)}))
                house = "".join(presence.house)
                offers.append((identity, OfferView(names, stack, house, is_asking)))
        return sorted(offers, key=lambda pair: -len(pair[1].names))

    def _has_attended(self, chain_id: bytes) -> bool:
        """Return True if this node has played at the earlier table with this `chain_id`."""
        return self.group.results.own(chain_id) is not None or self._has_run(chain_id)

    async def _join_offers(self) -> None:
        while self.next_table is None:
            if self._asking is None:
                await self.stepped.changed.wait()
                continue
            identity, _ = self._asking
            try:
                with trio.move_on_after(JOIN_SECONDS):
                    await self._ask()
                    continue
                reason = "they have not let you in yet; ask them to admit you"
            except OperatorError as error:
                reason = str(error)
            log.warning("cannot join the group's other table reason=%s", reason)
            self._ignored_until[identity] = trio.current_time() + FAILED_OFFER_SECONDS
            self._failure = f"You could not rejoin the others: {reason}."

    async def _search_lan(self, nursery: trio.Nursery) -> None:
        """Look for the group's known computers on the LAN by mDNS, and dial those without a link.

        The search repeats until cancelled, but is skipped while the table is running and another
        member is connected.
        """
        runtime = self._runtime
        await trio.sleep(SEARCH_DELAY_SECONDS)
        while True:
            if not self._has_company and mdns.lan_address(runtime.bound_addresses[0]) is not None:
                with suppress(OperatorError):
                    for invite in (found.invite for found in await mdns.browse_tables()):
                        is_linked = invite.host in self.group.peers.heard()
                        if (
                            invite.group == self.group.id
                            and self.knows(invite.host)
                            and not is_linked
                        ):
                            address = parse_address(invite.addresses[0])
                            nursery.start_soon(runtime.mesh.dial_group_member, invite.host, address)
            is_stalled = not (self._is_live or self._membership.has_ended)
            await trio.sleep(SEARCH_DELAY_SECONDS if is_stalled else SEARCH_SECONDS)
