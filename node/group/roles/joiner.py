"""The role of a node that follows an invite to a lobby or a running table (PROTOCOL 15.5)."""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import aclosing, suppress
from functools import partial

import trio
from msgspec.structs import replace

from node.errors import ErrorCode, OperatorError
from node.game.registry import missing_package_in
from node.group.admission.policy import verified_applicant
from node.group.admission.refusals import LOBBY_FULL_CODE
from node.group.copy_warnings import COPY_FOUND
from node.group.driver import Driver
from node.group.next_table.commands import Cancel, Resume
from node.group.next_table.facts import JoinerFacts, PeerLink, heard_on
from node.group.next_table.lobby_screen import stack_notes
from node.group.next_table.signatures import Signatures
from node.group.next_table.situation import Situation
from node.group.next_table.states import Agreed, Moved
from node.group.next_table.terms import has_rules, validate_terms
from node.group.open_group import OpenGroup
from node.group.presence import (
    Computer,
    LobbyDescription,
    Presence,
    Terms,
)
from node.group.roles.elsewhere import Elsewhere
from node.group.roles.first_table import (
    Show,
    describe_table,
    follow_addresses,
    own_computer,
    save_port,
    saved_port,
    with_status,
)
from node.group.roles.own_history import has_final_block
from node.group.signature_store import load_void_signatures
from node.group.stored_tables import restore_members
from node.group.whereabouts import Place
from node.network import mdns
from node.network.address_book import load_address_book
from node.network.broker_links import open_rendezvous, watch_outage
from node.network.interfaces import announced_addresses, reserve_port
from node.network.invite import Invite
from node.network.invite_dialing import OtherHostVersionError, dial_inviter
from node.replica.genesis import Descriptor, chain_id_of, lobby_id_of
from node.results.stored_games import latest_game, list_games
from node.storage import keystore
from node.storage.config import load_internet
from node.storage.files import exists
from node.storage.internet import (
    InternetSettings,
    choose_internet,
    public_hosts,
    write_internet,
)
from node.storage.keystore import credentials_of
from node.storage.table_file import Table
from node.texts import Text, Wording, as_clause
from node.views.lobby import LobbyPlayer, LobbyView
from node.views.versions import versions_text
from node.watched import Watched
from transport.base import Address, LinkFault, LinkRefused
from transport.broker.rendezvous import Rendezvous
from transport.endpoint import dial_first
from transport.link import NO_CHAIN, Link

REDIAL_SECONDS = 0.5
SEARCH_PAUSE_SECONDS = 6.0
"""The pause between searches of the LAN for an inviter whose link is lost."""
UNANSWERED_SECONDS = 2
"""The pause after which an unattended server dials an inviter again that it has never reached."""
ANSWER_SECONDS = 10
"""How long a joining node waits for the host's first status message, across all redials."""
ASLEEP_SECONDS = 600.0
"""How long a joining node redials an inviter that may be asleep, or restarting in its lobby."""
MOVING_SECONDS = 60.0
"""How long a joining node redials an inviter that closed the link while it had a table.

The inviter may be restarting, or moving to its next table.
"""

_UNKNOWN_HOST = Text("warning_unknown_host")
_OWN_LINK = Text("own_link")
"""The error shown when an invite names this player as the host, and dialing that host fails.

Such an invite may be outdated or forged, or it may list only a relay. A different error is shown if
the dial reaches a computer that has a copy of this player's keys.
"""


class Joiner:
    """Follows an invite to the lobby or the table at which its sender is now.

    Attributes:
        own: The record that describes this computer to its peers.
        driver: Runs the lobby, and asks for a seat.
        elsewhere: Offers the group's lobby or table while the inviter has neither to offer.
    """

    def __init__(
        self,
        group: OpenGroup,
        invite: Invite,
        own: Computer,
        internet: InternetSettings | None,
        show: Show,
    ) -> None:
        """Make this the group's current role. `follow` does the joining."""
        self.own, self._group, self._invite, self._show = own, group, invite, show
        self._host: Presence | None = None  # The latest, even if its link has closed.
        self._shown_terms: Terms | None = None  # Those of the last lobby.
        self._awaits_game_after: bytes | None = None  # A finished table that it cannot enter.
        self.elsewhere = Elsewhere(group, self._is_better)
        self._leaves_for = Watched[Invite | None](None)
        group.enter(self, internet, internet)
        self.driver = Driver(group, self)

    # The role.

    def admission_facts(self) -> None:
        """Return None, because nobody can join at a node that has no seat itself."""

    async def open_hall(self) -> None:
        """Raise `OperatorError`, because only the host can do that."""
        raise OperatorError(Text("only_host_opens_hall"))

    def read_facts(self, links: Sequence[PeerLink], /) -> JoinerFacts:
        """Return the facts about the host. Raises `OperatorError` if its rules are invalid."""
        group, host = self._group, heard_on(links).get(self._invite.host)
        self._host = host or self._host
        for lobby in host.hosted if host else ():
            if missing := missing_package_in(lobby.terms.params):
                raise OperatorError(missing)
            if problem := validate_terms(lobby.terms):
                raise OperatorError(f"cannot play with these rules: {problem}")
            self._shown_terms = lobby.terms
        forwarded = host.requests if host and host.hosted else ()
        applicants = (verified_applicant(r.envelope, lobby_id_of(group.id)) for r in forwarded)
        return JoinerFacts(
            inviter=self._invite.host,
            latecomers=[each for each in applicants if not (isinstance(each, str) or each.guest)],
            closing_stacks=group.results.closing_stacks(group.id),
        )

    def show(self, now: Situation) -> None:
        """Show the host's lobby, or what the node waits for. That stays once it has a table."""
        if isinstance(now.state, Moved):
            return
        if now.click is not None and self._group.player.confirms:  # Nobody has read the screen.
            for note in stack_notes(now.lobby, now.click.screen):
                self._group.notices.warn(f"Warning: {as_clause(note)}.")
        if (heard := self._group.peers.heard().get(self._invite.host)) is None:
            self._show(None, _unlinked_text(self._host) if self._host else "")
            return
        peer, host = heard
        if host.hosted:
            self._show(self._view(now, host.hosted[0], peer.link), now.facts.rules_progress)
        elif host.chain_id == self._awaits_game_after:
            self._show(None, Text("progress_next_game"))
        else:
            self._show(None, now.facts.rules_progress or _waiting_text(host))

    def _view(self, now: Situation, lobby: LobbyDescription, link: Link) -> LobbyView:
        roster = now.facts.roster
        computers = [computer.member.nickname for computer in lobby.computers]
        removed = [c.member.nickname for c in lobby.computers if roster.is_removed(c.identity)]
        notes = (
            *now.agreement.notes,
            *(Text("note_you_removed", {"name": name}) for name in removed),
        )
        own_name = self.own.member.nickname
        versions = (own_name, keystore.VERSION), (Text("versions_host"), link.peer_version)
        return LobbyView(
            table=lobby.terms.name, params=lobby.terms.params, seats=lobby.seats,
            keeps_stacks=bool(lobby.terms.keeps_stacks),
            players=tuple(
                LobbyPlayer(name, "computer" if name in computers else "phone")
                for name in dict.fromkeys((*lobby.people, *computers))  # The host can hide nobody.
            ),
            agreement=replace(now.agreement, notes=notes), warning=versions_text(versions),
            removed_names=roster.removed_names,
        )  # fmt: skip

    # The group's other places.

    def _is_stranded(self) -> bool:
        """Return True if the inviter has gone, or only has the results of a game."""
        host = self._group.peers.presences().get(self._invite.host)
        return self._host is not None and (host is None or bool(host.is_finished))

    def _is_better(self, place: Place) -> bool:
        host = self._group.peers.presences().get(self._invite.host)
        is_inviters = place.invite.host == self._invite.host
        is_same = is_inviters or (host is not None and place.kind == "results")
        return self._is_stranded() and not is_same

    async def join_elsewhere(self, place_id: str) -> None:
        """End `follow` in order to join the place that `elsewhere` offers, if that is still open.

        Raises `OperatorError` if it is not.
        """
        place = self.elsewhere.shown(place_id)
        if not await self.elsewhere.is_open(place):
            raise OperatorError(Text("group_not_found"), ErrorCode.NOT_FOUND)
        self._leaves_for.set(place.invite)

    async def _leave_on_request(self, scope: trio.CancelScope) -> None:
        await self._leaves_for.wait_for(bool)
        if self.driver.next_table is None:
            scope.cancel()

    # The link to the inviter.

    async def follow(
        self, listen: Address, rendezvous: Rendezvous | None, *, may_resume: bool = True
    ) -> Table | Invite:
        """Dial the inviter, ask for a seat, and return the table at which this node will play.

        The node will listen on `listen` there. After `join_elsewhere`, the result is the invite to
        follow instead. `may_resume` is explained at `join_table`.

        Raises:
            OperatorError: The inviter is unreachable, refuses, or sends invalid data.
        """
        group = self._group
        if group.roster.is_removed(self._invite.host):
            raise OperatorError(Text("link_of_removed_player"))

        async def dial() -> Link:
            player = group.player
            return await dial_inviter(
                player.keys, self._invite, player.bluetooth, rendezvous, self.driver.counters
            )

        try:
            link = await (self._dial_until_answered(dial) if may_resume else dial())
        except OperatorError as error:
            if self.driver.has_met_copy:
                group.notices.warn_of_copy(COPY_FOUND)
                raise OperatorError(Text("join_own_keys")) from None
            if not (may_resume or isinstance(error, OtherHostVersionError)):
                raise OperatorError(Text("group_not_found")) from None
            if may_resume and (table := self._unfinished_table()) is not None:
                return self._return_to(table)
            if self._invite.host == group.identity:
                raise OperatorError(_OWN_LINK) from None
            raise
        host = self._invite.host
        if group.results.results(group.id) and not self._group.knows(host):
            group.notices.warn_about("unknown host", _UNKNOWN_HOST)
        self.driver.seat_request.secret = self._invite.secret
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._wait_for_seat)
            nursery.start_soon(self._keep_linked, link, dial)
            nursery.start_soon(self._require_answer)
            nursery.start_soon(follow_addresses, group, self, listen)
            nursery.start_soon(self.elsewhere.search, self._is_stranded)
            nursery.start_soon(self._leave_on_request, nursery.cancel_scope)
            if rendezvous is not None:
                nursery.start_soon(watch_outage, rendezvous, group.notices.warn_of_outage)
            if group.player.confirms:
                nursery.start_soon(self._check_rules)
            await self.driver.run()
            nursery.cancel_scope.cancel()
        if (table := self.driver.next_table) is None:
            assert self._leaves_for.value is not None, "nothing else ends the driver early"
            return self._leaves_for.value
        state = self.driver.machine.state
        if isinstance(state, Moved) and state.click and not group.player.confirms:
            group.notices.warn_about("unknown host", "")  # The player has pressed Ready anyway.
        return table

    async def _dial_until_answered(self, dial: Callable[[], Awaitable[Link]]) -> Link:
        """Dial once, or without end for an unattended server, which may start before its host."""
        while True:
            try:
                return await self._dial_here_or_nearby(dial)
            except OperatorError as error:
                is_own = self.driver.has_met_copy or self._invite.host == self._group.identity
                if self._group.player.unattended is None or is_own:
                    raise
                self._show(None, error.wording)
            await trio.sleep(UNANSWERED_SECONDS)

    async def _dial_here_or_nearby(self, dial: Callable[[], Awaitable[Link]]) -> Link:
        """Dial the inviter at the invite's addresses, and search the LAN if that fails.

        The search looks for the inviter and for other known computers of the group. It is needed
        because the addresses in an old invite may be outdated, and a different player of the group
        may be hosting this time.
        """
        try:
            return await dial()
        except OperatorError:
            original = self._invite
            for found in await self._nearby_invites():
                secret = original.secret if found.host == original.host else b""
                self._invite = replace(
                    original, host=found.host, addresses=found.addresses, secret=secret
                )
                with suppress(OperatorError):
                    return await dial()
            self._invite = original
            raise

    async def _nearby_invites(self) -> list[Invite]:
        listen = self._group.player.config.listen
        if not self._group.is_hidden and mdns.lan_address(listen) is not None:
            with suppress(OperatorError):
                return [
                    invite
                    for invite in await mdns.browse_invites(self._group.id)
                    if invite.host == self._invite.host or self._group.knows(invite.host)
                ]
        return []

    async def _keep_linked(self, link: Link, dial: Callable[[], Awaitable[Link]]) -> None:
        """Serve the link to the inviter, and redial whenever it closes.

        Meanwhile the node searches the LAN, because the inviter may have a new address. Raises
        `OperatorError` after `MOVING_SECONDS` or `ASLEEP_SECONDS` without a link.
        """
        ways = (dial, REDIAL_SECONDS), (self._dial_new_address, SEARCH_PAUSE_SECONDS)
        while True:
            async with aclosing(link):
                fault = await self._group.peers.serve(link)
            has_table = self._host is not None and self._host.chain_id != NO_CHAIN
            is_moving = has_table and fault is not LinkFault.IDLE_TIMEOUT
            deadline = trio.current_time() + (MOVING_SECONDS if is_moving else ASLEEP_SECONDS)
            old_program = link.peer_static
            attempts = [partial(self._redial, way, pause, deadline) for way, pause in ways]
            await trio.sleep(REDIAL_SECONDS)
            try:
                link = await dial_first(attempts, lambda attempt: attempt())
            except LinkRefused:
                if self.driver.next_table is not None:
                    return
                raise OperatorError(Text("host_left")) from None
            # After a restart, the player looks at the lobby again. A signature may have been used.
            if link.peer_static != old_program and isinstance(self.driver.machine.state, Agreed):
                self.driver.step(Cancel())

    async def _redial(
        self, dial: Callable[[], Awaitable[Link]], pause_seconds: float, deadline: float
    ) -> Link:
        """Repeat `dial`. Raises `LinkRefused` after `deadline`, or once the node has its table.

        Raises `OtherHostVersionError` if the inviter is back with other rules.
        """
        while self.driver.next_table is None:
            try:
                return await dial()
            except OperatorError as error:
                is_attended = self._group.player.unattended is None
                if is_attended and isinstance(error, OtherHostVersionError):
                    raise
            if trio.current_time() >= deadline:
                break
            await trio.sleep(pause_seconds)
        raise LinkRefused(LinkFault.BROKEN, "the inviter does not answer")

    async def _dial_new_address(self) -> Link:
        """Dial the inviter where it is advertised, unless the invite has that address already.

        Anyone can forge an advertisement, so the invite changes only once the inviter has answered.
        Raises `OperatorError` if it does not.
        """
        old = self._invite
        nearby = (found for found in await self._nearby_invites() if found.host == old.host)
        advertised = dict.fromkeys(address for found in nearby for address in found.addresses)
        new = replace(old, addresses=tuple(a for a in advertised if a not in old.addresses))
        link = await dial_inviter(self._group.player.keys, new, None, None, self.driver.counters)
        self._invite = replace(old, addresses=(link.remote,))
        return link

    async def _require_answer(self) -> None:
        await trio.sleep(ANSWER_SECONDS)
        if self._host is None and self.driver.next_table is None:
            raise OperatorError(Text("join_unanswered"))

    # The seat.

    async def _check_rules(self) -> None:
        """Check the rules of each lobby, so that the autopilot can agree to them."""
        driver = self.driver
        while True:
            changed, terms = driver.stepped.changed, self._shown_terms
            if terms and terms.params not in driver.rules_check.sound and not driver.next_table:
                await driver.rules_check.require_sound(terms.params)
                self._group.wake()
            await changed.wait()

    async def _wait_for_seat(self) -> None:
        """Move to the inviter's table once it has admitted this node. Raises `OperatorError`."""
        driver = self.driver
        while driver.next_table is None:
            changed = driver.stepped.changed
            admission = driver.seat_request.admission_by(self._invite.host)
            if admission and admission.chain_id != self._awaits_game_after:
                await self._take_seat(admission)
            await changed.wait()

    async def _take_seat(self, admission: Presence) -> None:
        """Move to the table at which the inviter says that this node is a member.

        If the node has a table of the same game, it resumes the one that it used last. Only there
        can it check another table against its history, and ask its player.
        """
        games = list_games(self._group.player.data_dir, self._group.results)
        descriptor = admission.table[0].descriptor
        chain_id = chain_id_of(descriptor)
        game_id = self._group.id, descriptor.continues or chain_id
        attended = [game for game in games if game.game == game_id]
        last = latest_game(game for game in attended if game.is_current or not game.is_left)
        is_over = last is not None and last.has_ended and last.chain_id != chain_id
        if last is not None and last.table is not None:
            data_dir = self._group.player.data_dir
            restore_members(data_dir, last.table, admission.answer[0].members, self.own)
            self._adopt_relays(last.table)
            self._return_to(last.table)
        elif is_over or self._is_closed_to_me(descriptor):
            if not admission.is_finished:
                raise OperatorError(Text("link_to_left_table"))
            self._awaits_game_after = admission.chain_id
            self._group.wake()
        elif self._shown_terms and not has_rules(descriptor, self._shown_terms):
            raise OperatorError(Text("started_with_other_rules"))
        elif checked := await self.driver.seat_request.check(admission):
            self.driver.step(checked[0])

    def _is_closed_to_me(self, descriptor: Descriptor) -> bool:
        """Return True if this node has left a table, or knows that it is void (PROTOCOL 15.6)."""
        group, chain_id = self._group, chain_id_of(descriptor)
        void = load_void_signatures(group.player.data_dir, descriptor.continues or chain_id)
        is_void = Signatures(identity=group.identity, void=void).is_void(descriptor)
        is_superseded = exists(group.player.data_dir.table_dir(chain_id).superseded)
        return is_superseded or (is_void and not has_final_block(group.results, descriptor))

    def _unfinished_table(self) -> Table | None:
        games = list_games(self._group.player.data_dir, self._group.results)
        last = latest_game(game for game in games if game.group == self._group.id)
        return None if last is None else last.unfinished_table

    def _return_to(self, table: Table) -> Table:
        """Rejoin a table that is already stored in the data directory, and return it.

        The inviter's addresses from the invite will be dialed before its other known addresses.
        """
        table_dir, invite = self._group.player.data_dir.table_dir(table.chain_id), self._invite
        if invite.host != self._group.identity:
            book = load_address_book(table_dir.address_book, table)
            book.prefer_addresses(invite.host, invite.addresses)
        self.driver.step(Resume(table))
        return table

    def _adopt_relays(self, table: Table) -> None:
        """Save the invite's internet settings for `table`, if this player knows the inviter.

        If internet settings are already stored for `table`, they are
        replaced except for `site` and `relay_only`.
        """
        table_dir = self._group.player.data_dir.table_dir(table.chain_id)
        if (internet := self._invite.internet) is None or not self._group.knows(self._invite.host):
            return
        if (own := load_internet(table_dir)) is not None:
            internet = replace(internet, site=own.site, relay_only=own.relay_only)
        write_internet(table_dir.internet, internet)


def _unlinked_text(host: Presence) -> Text:
    """Return what a node waits for that has lost its inviter, whose last presence was `host`."""
    if host.chain_id == NO_CHAIN:
        return Text("progress_host_away", {"host": host.sender.member.nickname})
    return Text("progress_reconnecting")


def _waiting_text(host: Presence) -> Wording:
    """Return the sentence that tells a joining player that their request awaits approval.

    `host` is the latest status message of the node that sent the invite. The result is "" if that
    message reports no missing approval.
    """
    if (answer := next((answer for answer in host.answer if answer.needed), None)) is None:
        return ""
    if answer.code == LOBBY_FULL_CODE:
        return Text("progress_lobby_full")
    if host.is_finished:
        return Text("progress_next_game")
    if answer.needed > 1:
        return Text("progress_approvals", {"approvals": answer.approvals, "count": answer.needed})
    if host.chain_id == NO_CHAIN:
        return Text("progress_host_admits")
    return Text("progress_admission")


async def join_table(
    group: OpenGroup, invite: Invite, show: Show, *, may_resume: bool = True
) -> Table:
    """Join the table that an invite leads to, store it as the current table, and return it.

    If the inviter cannot be reached, the node looks for the group's other computers, and then
    resumes its own unfinished game of the group. Pass False as `may_resume` to fail instead,
    because the player has chosen a place at which the inviter has just been seen.

    Raises:
        OperatorError: The inviter is unreachable or refuses. The error may be wrapped in an
            exception group.
    """
    while isinstance(found := await _follow(group, invite, show, may_resume=may_resume), Invite):
        invite, may_resume = found, False
    return found


async def _follow(
    group: OpenGroup, invite: Invite, show: Show, *, may_resume: bool
) -> Table | Invite:
    player = group.player
    data_dir, config = player.data_dir, player.config
    stored = data_dir.table_ids()
    if (internet := _joiner_internet(invite, group)) is not None:
        group.notices.tell_once(internet.notice)
    meeting = internet if invite.relays else None
    with (
        with_status(data_dir, show) as show_lobby,
        reserve_port(config.listen, saved_port(data_dir)) as address,
    ):
        addresses = announced_addresses(address, public_hosts(config.public, internet))
        own = own_computer(player, addresses)
        joiner = Joiner(group, invite.with_internet(meeting), own, internet, show_lobby)
        async with open_rendezvous(meeting, credentials_of(player.keys)) as rendezvous:
            table = await joiner.follow(address, rendezvous, may_resume=may_resume)
    if isinstance(table, Table) and table.chain_id not in stored:
        save_port(data_dir, config, address)
        if table.slot_of(group.identity) is not None and player.unattended is None:
            describe_table(table.descriptor, group.notices)
    return table


def _joiner_internet(invite: Invite, group: OpenGroup) -> InternetSettings | None:
    """Return the internet settings with which to follow an invite, or None without internet play.

    Raises `OperatorError` if the settings rule out reaching the host.
    """
    player, saved = group.player, group.player.config.internet
    options = player.internet.over(saved)
    if options.relay_only and not invite.relays:
        raise OperatorError(Text("invite_reveals_address"), hint="or add --direct")
    if options.enabled is False and not invite.addresses:
        raise OperatorError(Text("invite_needs_internet"), hint="add --internet")
    return choose_internet(player.internet, saved, invite.internet)
