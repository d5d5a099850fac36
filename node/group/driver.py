"""The loop that runs a node's group protocols in one lobby or at one table (PROTOCOL 15).

Each step answers the join requests, reads one snapshot of the facts, calls `NextTable`, and
performs its effects in order. Only then does the node vote, show the outcome and tell its peers.
"""

import logging
import os
import time
from collections.abc import Collection
from contextlib import suppress
from functools import partial
from itertools import chain

import trio

from node.clock import monotonic_ms, wall_clock_ms
from node.errors import ErrorCode, OperatorError, trying_to
from node.game.params import decode_params
from node.group.autopilot.autopilot import Autopilot
from node.group.autopilot.facts import AutopilotFacts
from node.group.autopilot.reasons import AutoReason
from node.group.join_requests import JoinRequestHandler
from node.group.next_table.commands import Agree, Command
from node.group.next_table.effects import (
    CountResult,
    Effect,
    LogTransition,
    ReopenTable,
    ReportEndlessStep,
    ReportFailedJoin,
    StoreFoundedTable,
    StoreJoinedTable,
    StoreSignatures,
)
from node.group.next_table.lobby import Screen
from node.group.next_table.machine import NextTable
from node.group.next_table.situation import Situation
from node.group.next_table.states import (
    Agreed,
    Following,
    Joining,
    Moved,
    Signed,
    State,
    Syncing,
)
from node.group.open_group import OpenGroup, Role
from node.group.presence import Terms
from node.group.presence_sender import PresenceSender
from node.group.roster import Entry
from node.group.rules_check import RulesCheck, missing_next_game
from node.group.seat_request import SeatRequest
from node.group.signature_store import SignatureStore
from node.group.stored_tables import make_current, store_admitted, store_new_table
from node.network.address_book import FOUNDING_MS, AddressBook, load_address_book
from node.network.invite import Invite
from node.network.mesh import PAUSE_FACTOR
from node.recording.quotes import RECORDED, Anonymous
from node.replica.genesis import NONCE_BYTES, chain_id_of
from node.replica.names import normalize_name
from node.results.report import ID_CHARS
from node.storage.table_file import Table
from node.texts import Text, join_names
from node.views.lobby import PhoneStart
from node.watched import Watched
from transport.base import Counters, LinkFault
from transport.wakeup import wait_for_tick

log = logging.getLogger(__name__)

STEP_SECONDS_MIN = 0.02
HANDOVER_SECONDS = 3.0
"""How long a node that has agreed on a new table waits for the other founders to store it.

The node keeps its links to them open during that time.
"""
LAST_PRESENCE_SECONDS = 0.1
"""How long the links stay open for the members that a move leaves behind, who send no reply.

A removal and the move without that player can take a single step, and the player should hear why.
"""


class Driver:
    """Runs admission, `NextTable` and the autopilot for one role, until there is a next table.

    Attributes:
        group: The group, which has entered the role.
        machine: Owns the state of the way to the next table. Only `step` may change it.
        autopilot: Clicks in place of an absent owner.
        requests: Handles the join requests.
        seat_request: Asks another table for a seat.
        rules_check: Checks the rules to which the player is asked to agree.
        counters: Those of the handshakes of the role's links.
        stepped: Counts the steps, so that tasks can wait for the next one.
    """

    def __init__(
        self,
        group: OpenGroup,
        role: Role,
        *,
        sound_params: Collection[bytes] = (),
        signatures: SignatureStore | None = None,
    ) -> None:
        """`sound_params` are encoded rules that need no check. Only a table has `signatures`."""
        player, new_nonce = group.player, partial(os.urandom, NONCE_BYTES)
        self.group, self._role, self._runtime = group, role, group.runtime
        self.machine = NextTable(player.keys, new_nonce)
        self.autopilot = Autopilot(
            new_nonce, confirms=player.confirms, is_server=player.unattended is not None
        )
        self.requests = JoinRequestHandler(group, role, self.step)
        self.rules_check = RulesCheck(sound_params, self.step)
        self.seat_request = SeatRequest(group, self.rules_check)
        self.counters = Counters() if self._runtime is None else self._runtime.mesh.counters
        self.stepped = Watched(0)
        self._signatures = signatures
        self._sender = PresenceSender(group, self.requests, self.seat_request, self.autopilot)
        self._failure: OperatorError | None = None
        self._is_closed = False

    @property
    def situation(self) -> Situation:
        """The state and the facts after the last step."""
        return self.machine.situation

    @property
    def next_table(self) -> Table | None:
        """The next table, once it is stored. No other table may then become current."""
        state = self.machine.state
        return state.table if isinstance(state, Moved) and self._failure is None else None

    @property
    def next_lobby(self) -> Invite | None:
        """An invite to the lobby for which the player leaves this table, or None.

        It needs no secret, because the host knows this computer.
        """
        if not isinstance(state := self.machine.state, Following) or self._failure is not None:
            return None
        invite = Invite(self.group.id, state.lobby.host, b"", state.lobby.addresses)
        return invite.with_internet(self.group.internet)

    @property
    def has_met_copy(self) -> bool:
        """True if a link or a vote has shown that another program is using this node's key.

        PROTOCOL 9.2 describes how a node finds a vote that it did not cast.
        """
        has_vote = self._runtime and self._runtime.replica.coordinator.sign_guard.disabled_reason
        return self.counters.faults[LinkFault.COPY] > 0 or bool(has_vote)

    # The loop.

    async def run(self) -> Table:
        """Make steps until this node has stored the group's next table, and return that table.

        Before returning, wait up to `HANDOVER_SECONDS` for the other founders to store it too.

        Raises:
            OperatorError: A step has failed, even if another task has made it.
        """
        try:
            while (table := self.next_table) is None:
                await self._step_and_wait()
            with trio.move_on_after(HANDOVER_SECONDS):
                while self._is_awaited():
                    await self._step_and_wait()
            members = (peer.link.peer for peer in self.group.peers if peer.is_member)
            if any(table.slot_of(identity) is None for identity in members):
                await trio.sleep(LAST_PRESENCE_SECONDS)
            return table
        finally:
            self._is_closed = True

    async def run_at_table(self) -> None:
        """Like `run`, but also return once the player has chosen `next_lobby`."""
        async with trio.open_nursery() as nursery:

            async def end_at_lobby() -> None:
                await self.stepped.wait_for(lambda _: self.next_lobby)
                nursery.cancel_scope.cancel()

            nursery.start_soon(end_at_lobby)
            await self.run()
            nursery.cancel_scope.cancel()

    def _is_awaited(self) -> bool:
        """Return True if this node has founded a table at which a linked founder is not yet."""
        state = self.machine.state
        if not isinstance(state, Moved) or state.click is None:
            return False
        return any(
            state.table.slot_of(identity) is not None and presence.chain_id != state.table.chain_id
            for identity, presence in self.group.peers.presences().items()
        )

    async def _step_and_wait(self) -> None:
        woken = self.group.next_wake()
        started = time.thread_time()
        self.step()
        pause = max(STEP_SECONDS_MIN, PAUSE_FACTOR * (time.thread_time() - started))
        resumes_at = trio.current_time() + pause
        await wait_for_tick(unless=woken)  # Only timers need the tick: each change sets `woken`.
        await trio.sleep_until(resumes_at)

    def step(self, command: Command | None = None) -> None:
        """Make one step, in which the machine also gets `command`. After `run`, do nothing.

        Raises:
            OperatorError: A file cannot be written, or the role has failed. The machine may then be
                ahead of the disk, so every later step fails too, and nothing more is sent.
        """
        if self._failure is not None:
            raise self._failure
        if self._is_closed:
            return
        try:
            self._step(command)
        except OperatorError as error:
            self._failure = error
            if self._runtime is not None:  # It may have stored that it has left its table.
                self._runtime.is_suspended = True
            self.group.wake()
            raise
        self.stepped.set(self.stepped.value + 1)

    def _step(self, command: Command | None) -> None:
        group = self.group
        group.hear_cluster()
        answers = self.requests.answer_peers() if self.next_table is None else {}
        group.save_addresses()
        facts = self._advance(command)
        if (automatic := self.autopilot.step(self.situation, facts)) is not None:
            self._advance(automatic)
            group.wake()
        now, copied = self.situation, group.peers.check_copies()
        if self._runtime is not None:
            self._runtime.is_suspended = now.is_suspended
            known = (each for key, each in group.peers.presences().items() if group.knows(key))
            group.notices.warn_about("missing game", missing_next_game(known))
        self._role.show(now)
        if self.next_table is not None:
            # The presence now names the next table, at which these answers admit nobody.
            answers = {}
        self._sender.send(now, answers, copied)
        group.copy_warnings.update(
            copied, group.known_name, now.inviter, has_met_copy=self.has_met_copy
        )

    def _advance(self, command: Command | None) -> AutopilotFacts:
        """Read a snapshot, call the machine, and perform its effects. Return the snapshot."""
        facts = self._read_facts()
        for effect in self.machine.step(facts, command):
            self._perform(effect)
        return facts

    def _read_facts(self) -> AutopilotFacts:
        group, links = self.group, self.group.peers.links()
        has_moved = self.next_table is not None  # The old lobby or table then no longer matters.
        role = self.situation.facts.role if has_moved else self._role.read_facts(links)
        return AutopilotFacts(
            now_ms=monotonic_ms(), group=group.id, own=self._role.own, roster=group.roster,
            people=group.results.people(group.id), links=links, known_name=group.known_name,
            rules_progress=self.rules_check.progress, role=role,
            final=None if self._runtime is None else self._runtime.replica.final,
            phones_may_start=group.phones_may_start,
            is_public=bool(group.public_url or (group.internet and group.internet.site)),
            enrolled=group.enrolled(), server_terms=group.server_terms,
            sound_params=self.rules_check.sound, read_connected_phones=group.connected_phones,
            read_welcome_phones=self.requests.welcome_phones,
        )  # fmt: skip

    # Effects.

    def _perform(self, effect: Effect) -> None:
        match effect:
            case LogTransition(old, new, reason):
                log.log(
                    logging.WARNING if reason is AutoReason.VOTES_LOST else logging.INFO,
                    "next table state=%s was=%s reason=%s game=%s table=%s players=%s",
                    _name_of(new), _name_of(old), reason, _game_of(new), _table_of(new),
                    join_names(_players_of(new)) or None, extra=RECORDED,
                )  # fmt: skip
                if isinstance(new, Moved):
                    self.group.wake()
            case StoreSignatures(signatures):
                assert self._signatures is not None, "only a table can be continued"
                self._signatures.set(signatures)
            case StoreFoundedTable():
                self._store_founded(effect)
            case StoreJoinedTable():
                self._store_joined(effect)
            case ReopenTable(table):
                make_current(self.group.player.data_dir, table)
            case CountResult(result):
                with suppress(OperatorError):  # A later result has replaced it, and awaits a click.
                    self.group.results.decide(result.hex()[:ID_CHARS], counts=True)
            case ReportEndlessStep(state, reason):
                log.error("next table does not settle state=%s reason=%s", _name_of(state), reason)
            case ReportFailedJoin(problem):
                log.warning("cannot join the group's other table reason=%s", problem)
                if self.situation.has_company:  # A running table has no dialog that could show it.
                    self.group.notices.warn(self.situation.memory.failure)

    def _store_founded(self, founded: StoreFoundedTable) -> None:
        """Approve the devices of a table that this node has founded, and then store the table."""
        group, table = self.group, founded.table
        self._approve(table, founded.screen)
        book = self._address_book(table)
        if self._runtime is not None and table.descriptor.continues:
            for entry in self._runtime.book.entries():  # The new table dials those who are absent.
                if entry.addresses and table.slot_of(entry.identity) is None:
                    book.prefer_addresses(entry.identity, entry.addresses)
        # The others may know this node's addresses only from the host.
        book.announce(group.player.keys.identity, self._role.own.addresses, FOUNDING_MS)
        store_new_table(group.player.data_dir, table, internet=group.next_internet)

    def _approve(self, table: Table, screen: Screen) -> None:
        """Approve the founders of `table`, and the other devices on the screen of the click."""
        group = self.group
        has_owner = group.player.unattended is None  # A server stores nothing about its visitors.
        members = (*(each.member for each in screen.all_computers), *table.descriptor.members)
        computers = (Entry.of(member) for member in members if member.identity != group.identity)
        roster = group.roster.approve((*(screen.phones if has_owner else ()), *computers))
        group.set_roster(roster.forget(decode_params(table.descriptor.params).barred))
        group.recognize(screen.new if has_owner else ())

    def _store_joined(self, joined: StoreJoinedTable) -> None:
        """Store a running table that has admitted this node."""
        group, table, offer, own = self.group, joined.table, joined.offer, self._role.own
        data_dir = group.player.data_dir
        if joined.screen is not None:
            self._approve(table, joined.screen)
        if offer is not None and offer.meeting is not None:  # The node may have left it earlier.
            with trying_to(f"delete {(mark := data_dir.table_dir(table.chain_id).superseded)}"):
                mark.unlink(missing_ok=True)
        store_admitted(data_dir, table, joined.members, own, internet=group.next_internet)
        identity = group.player.keys.identity
        self._address_book(table).announce(identity, own.addresses, wall_clock_ms())

    def _address_book(self, table: Table) -> AddressBook:
        table_dir = self.group.player.data_dir.table_dir(table.chain_id)
        return load_address_book(table_dir.address_book, table)

    # What people ask for.

    async def agree(
        self,
        shown: str,
        terms: Terms | None = None,
        *,
        without: Collection[str] = (),
        is_proposal: bool = False,
    ) -> None:
        """Record that the player agrees to start the table that a screen showed them.

        Args:
            shown: The id of the `Screen` that the player saw, or "" for the current one.
            terms: The table's name and rules. The default is the terms on that screen.
            without: The names of the computers to leave out.
            is_proposal: True if the player chose the terms, False if they agree to another's.

        Raises:
            OperatorError: The screen is outdated, a name is not in it, or the rules are unsound.
        """
        self.step()
        if self.next_table is not None:  # The click has come too late to matter.
            return
        screen, lobby = self.screen(shown), self.situation.lobby
        if (terms := terms or screen.terms) is None:
            raise OperatorError(Text("offer_changed"))
        left_out = [lobby.others_named(screen, normalize_name(name)) for name in without]
        if not all(left_out):
            raise OperatorError(
                f"no other computer here is named {' or '.join(without)}", ErrorCode.NOT_FOUND
            )
        await self.rules_check.require_sound(terms.params)
        self.step(Agree(screen, terms, [*chain(*left_out)], is_proposal))

    def screen(self, shown: str) -> Screen:
        """Return the screen with this id, or the latest for "". Raises `OperatorError`."""
        if (screen := self.machine.screen(shown)) is None:
            raise OperatorError(Text("players_changed"))
        return screen

    def tap_start(self, start_id: str, key: bytes, signature: bytes) -> PhoneStart:
        """Count a phone's tap on Start or Again. Raises `OperatorError` as `StartVote.tap` does."""
        shown, is_news = self.autopilot.tap_start(start_id, key, signature)
        if is_news:
            self.group.wake()
        return shown

    def set_site(self, site: str) -> None:
        """Call `OpenGroup.set_site`, unless the next table has been stored with the old site."""
        if self.next_table is not None:
            raise OperatorError(Text("site_needs_internet"))
        self.group.set_site(site)
        self.step()


def _name_of(state: State) -> Anonymous:
    return Anonymous(type(state).__name__.lower())


def _game_of(state: State) -> Anonymous | None:
    """Return to which kind of game the player has agreed, or None without a click."""
    if not isinstance(state, Agreed | Syncing | Signed):
        return None
    return Anonymous("continued" if state.click.terms.continues else "new")


def _table_of(state: State) -> str | None:
    """Return the id of the table that is drafted, offered or stored, in hexadecimal, or None."""
    match state:
        case Agreed(click) | Syncing(click) | Signed(click) if click.draft is not None:
            return chain_id_of(click.draft).hex()
        case Joining(offer):
            return offer.chain_id.hex()
        case Moved(table):
            return table.chain_id.hex()
        case _:
            return None


def _players_of(state: State) -> list[str]:
    """Return the names of the next table's founders, or of the players at an offered table."""
    match state:
        case Agreed(click) | Syncing(click) | Signed(click):
            founders = click.listed.values() or click.screen.computers  # A new click lists none.
            return sorted(computer.member.nickname for computer in founders)
        case Joining(offer):
            return list(offer.view.names)
        case Moved(table):
            return sorted(member.nickname for member in table.descriptor.members)
        case _:
            return []
