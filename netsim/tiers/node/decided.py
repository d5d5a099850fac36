"""Shows a computer's screens and its player's clicks to the checker of decisions."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import NamedTuple

import trio

from consensus.crypto.signing import key_id
from netsim.checkers.consent import person_of
from netsim.checkers.decisions import Decision, Fact
from netsim.checkers.invariants import InvariantViolationError, quorum_of
from netsim.tiers.node.buttons import latecomers_in, names_in, not_voted_out, secret_of
from netsim.tiers.node.computer import Computer
from netsim.tiers.node.party import Party, Press
from netsim.tiers.node.tables import ObservedTable
from node.control.requests import (
    ApproveComputers,
    DecideRequest,
    GetStandings,
    RemovePlayer,
    RemoveReply,
)
from node.game.params import JoinRule
from node.replica.genesis import MEMBERS_MAX
from node.replica.names import TABLE_MARK
from node.results.report import UNCOUNTED, ResultView, StandingsReport
from node.storage.table_file import params_of
from node.texts import Text
from node.views.lobby import JoinRequestView, PhoneStart
from node.views.table import TableView
from node.web.api.requests import OperationResult
from node.web.state.app_state import AppState

SETTLE_SECONDS = 5
"""The time that a node has for what it does in the background after a click."""
SHORT_ABSENCE_MS = 10_000
"""An absence of less than this asks nothing (PROTOCOL 15.6)."""
WITHDRAW_MS = 2_000
"""The time that a node has to withdraw that question once the absent are back."""


class _Agreement(NamedTuple):
    """The names that a click for a new table approves, and those that were removed by then."""

    approved: Sequence[str] = ()
    removed: Sequence[str] = ()


_NO_AGREEMENT = _Agreement()
"""Stands for a way to a table that promises nothing, such as a link."""


class DecisionWatch:
    """Checks that one computer keeps to its player's decisions.

    Each method that takes a screen raises `InvariantViolationError` if it does not.
    """

    def __init__(self, party: Party, computer: Computer) -> None:
        """Watch `computer`."""
        self.decisions = party.tables.hosts.decisions[computer.index]
        self._party, self._computer = party, computer
        self._table: ObservedTable | None = None
        self._agreements: list[_Agreement] = []  # Any of them may lead to the next table.
        self._since: dict[str, float] = {}
        self._confirmed_tables: set[str] = set()
        self._shown_games: set[bytes] = set()
        self._epoch_at_click = 0

    def _lasts(self, condition: str, *, holds: bool) -> bool:
        """Return True if a condition has held at every look for `SETTLE_SECONDS`."""
        if not holds:
            self._since.pop(condition, None)
            return False
        now = trio.current_time()
        return now >= self._since.setdefault(condition, now) + SETTLE_SECONDS

    @contextmanager
    def pressing(self, press: Press) -> Iterator[None]:
        """Record a click, whose request is the `with` body."""
        decisions = self.decisions
        if (runtime := self._computer.runtime) is not None:
            self._epoch_at_click = runtime.replica.final.membership.epoch
        if (click := press.founds) is not None:
            is_invented = press.button == "ready" and len(click.computers) < MEMBERS_MAX
            named = (*click.computers, *(() if is_invented else click.latecomers), *click.phones)
            shown = [name for name in named if name not in click.without]
            self._agreements.append(_Agreement(shown, decisions.subjects(Fact.REMOVED)))
            for name in shown:
                decisions.allow(Decision(Fact.APPROVED, name))
        if press.follows or press.button in {"resume", "cancel"}:  # It may have signed already.
            self._agreements.append(_NO_AGREEMENT)
        if press.follows or press.opens_lobby or press.button == "resume":
            decisions.allow(Decision(Fact.PLAYING))
        lets_phones_start = any(each.fact is Fact.IS_TABLE for each in press.decides)
        may_start = press.founds is not None or lets_phones_start
        if press.opens_lobby or press.button == "leave-lobby" or may_start:
            decisions.record(Decision(Fact.HOSTING, holds=None))
        if press.counts:
            game = self._party.tables.by_chain[bytes.fromhex(press.counts)].game
            self._party.tables.accepted.add((self._computer.index, game))
        if press.button == "confirm-result":
            self._confirmed_tables |= {d.subject for d in press.decides if d.fact is Fact.REJECTED}
        for deleted in (each.subject for each in press.decides if each.fact is Fact.DELETED):
            game = self._party.tables.by_chain[bytes.fromhex(deleted)].game
            for table in (table for table in self._party.tables if table.game == game):
                table.deleted_by.add(self._computer.index)
        if press.decides:
            self._since.clear()
        with decisions.deciding(press.decides), self._approving(press.request):
            yield
        driver = self._computer.driver
        if (
            press.button == "cancel"
            and driver is not None
            and driver.situation.agreement.has_agreed
        ):
            decisions.fail("still agrees to a table after the click on Cancel")

    @contextmanager
    def _approving(self, request: object) -> Iterator[None]:
        """Record a click on Approve. It binds the node for the computers that are still there."""
        keys = request.keys if isinstance(request, ApproveComputers) else ()
        tables, runtime = self._party.tables, self._computer.runtime
        members = runtime.replica.final.membership.members if runtime and keys else ()
        shown = [member for member in members if member.identity.hex() in keys]
        for member in shown:
            self.decisions.allow(Decision(Fact.APPROVED, member.nickname))
            self.decisions.allow(Decision(Fact.REMOVED, member.nickname, holds=False))
        yield
        if runtime is not None and shown and self._computer.runtime is runtime:
            approvals = tables.hosts.approvals[self._computer.index]
            for member in approvals.needed(runtime.replica.final.membership):
                if member.identity.hex() in keys:
                    self.decisions.record(Decision(Fact.APPROVED, member.nickname))

    def see_first_screen(self, screen: AppState) -> None:
        """Check the screen with which the app has started."""
        self._since.clear()
        if self._agreements:
            self._agreements.append(_NO_AGREEMENT)  # A click is not stored.
        is_resuming, table = screen.stage != "home", self._table
        reopens_lobby = screen.progress == Text("progress_opening")
        self.decisions.check(Fact.HOSTING, shown=reopens_lobby)
        if reopens_lobby:
            if self.decisions.holds(Fact.IS_TABLE) is not False:  # A phone may start the game.
                self.decisions.record(Decision(Fact.HOSTING, holds=None))
            return
        if table is not None:  # The node may have followed the game, and crashed before a screen.
            table = self._party.tables.last_opened[self._computer.index, table.game]
        is_over = table is None or table.has_ended or self._computer.name in self._party.outcasts
        if is_resuming or not is_over:
            self.decisions.check(Fact.PLAYING, shown=is_resuming)
        if not is_resuming:
            self.decisions.allow(Decision(Fact.PLAYING, holds=False))

    def see_app(self, screen: AppState) -> None:
        """Check Home or a lobby."""
        decisions = self.decisions
        if self._lasts("at a table", holds=screen.stage == "table"):
            decisions.record(Decision(Fact.PLAYING))
        if screen.stage in {"home", "table"}:
            decisions.record(Decision(Fact.HOSTING, holds=False))
        if screen.stage == "home":
            decisions.record(Decision(Fact.PLAYING, holds=False))
        for game in (game for group in screen.groups for game in group.games):
            decisions.check(Fact.DELETED, game.id, shown=False)
        if (lobby := screen.lobby) is not None:
            decisions.group = lobby.group
            if not self._party.tables.by_chain:  # Only a click in a lobby leads to the first table.
                self._agreements = [each for each in self._agreements if each != _NO_AGREEMENT]
            self._see_phone_start(lobby.phone_start)
            decisions.check_list(Fact.REMOVED, lobby.removed_names)
            if lobby.is_host:
                may_start = lobby.is_table or lobby.agreement.has_agreed
                decisions.record(Decision(Fact.HOSTING, holds=None if may_start else True))
                decisions.check(Fact.IS_TABLE, shown=lobby.is_table)
                decisions.check(Fact.ENDED_LINK, secret_of(lobby.link), shown=False)
                self._see_requests(lobby.requests, lobby.link)

    def see_table(self, view: TableView, link: str) -> None:
        """Check a table's screen, and the invite on it."""
        decisions, table = self.decisions, self._party.tables.by_chain[bytes.fromhex(view.chain)]
        decisions.check_list(Fact.REMOVED, view.removed_names)
        decisions.check(Fact.ENDED_LINK, secret_of(link), shown=False)
        if table is not self._table:
            self._see_new_table(table)
        if decisions.holds(Fact.DELETED, view.chain):  # An invite has led back to that table.
            decisions.record(Decision(Fact.DELETED, view.chain, holds=False))
        decisions.allow(Decision(Fact.REJECTED, view.chain, holds=False))  # The player is there.
        self._see_phone_start(view.next_game.phone_start)
        is_serving = view.own.name in dict(view.guest_servers)
        if self._lasts("serving", holds=is_serving):
            decisions.check(Fact.NO_PHONES, shown=False)
        is_member = view.me >= 0 and not view.own.removed
        if self._lasts("not serving", holds=is_member and not is_serving):
            decisions.check(Fact.PHONES, shown=False)
        self._see_requests(view.join_requests, link)
        self._check_roster()
        self._check_unapproved(view)
        self._check_question(view, table)

    def _see_phone_start(self, start: PhoneStart | None) -> None:
        if start is not None:
            self.decisions.check(Fact.OWNER_STARTS, shown=not start.id)

    def _check_question(self, view: TableView, table: ObservedTable) -> None:
        """Check that a node does not suggest Continue for a short absence."""
        game, index, now_ms = view.next_game, self._computer.index, self._party.tables.now_ms()
        has_other_cause = game.offer or game.without or game.reason or view.removed_names
        if has_other_cause or game.is_over or not (game.is_suggested and game.absent):
            return
        window = range(now_ms - SHORT_ABSENCE_MS, now_ms - WITHDRAW_MS)
        heard_ms, slots = table.heard_ms[index], view.validator_slots
        heard = sum(slot == view.me or any(ms in window for ms in heard_ms[slot]) for slot in slots)
        if heard >= quorum_of(len(slots)) or heard_ms[view.me][0] > window.start:
            raise InvariantViolationError(
                f"premature: node {index} suggests Continue before an absence of "
                f"{SHORT_ABSENCE_MS} ms"
            )

    def _check_unapproved(self, view: TableView) -> None:
        """Check that no approved computer is asked about, and that Continue marks all others."""
        party, game = self._party, view.next_game
        approvals = party.tables.hosts.approvals[self._computer.index]
        for name in (each.name for each in view.unapproved):
            if approvals.is_approved(name) and person_of(name) not in party.outcasts:
                self.decisions.fail(f"asks again whether to approve {name}")
        marked = names_in(game.notes, "note_unapproved")
        for name in (*game.computers, *latecomers_in(game.notes)):
            is_own = person_of(name) == self._computer.name
            if approvals.is_approved(name) is False and not (is_own or name in marked):
                self.decisions.fail(f"offers a next table with {name}, and does not warn")

    def _check_roster(self) -> None:
        """Check the approved people. A screen would show a loss only after they miss a game."""
        if (feed := self._computer.feed) is None or (group := feed.node.group) is None:
            return
        listed = {person_of(entry.name) for entry in group.roster.entries}
        # The approval of a phone ends with its key.
        skipped = {self._computer.name, *self._party.outcasts, *self._party.reset_guests}
        for name in self.decisions.subjects(Fact.APPROVED):
            if any(each.has_name(name) and each.name != name for each in group.roster.entries):
                self.decisions.allow(Decision(Fact.APPROVED, name, holds=False))  # A namesake won.
            elif person_of(name) not in skipped:
                self.decisions.check(Fact.APPROVED, name, shown=person_of(name) in listed)

    def _see_new_table(self, table: ObservedTable) -> None:
        """Founding a table approves those on the screen, and bars the removed (PROTOCOL 15.4)."""
        agreements, self._agreements, self._table = self._agreements, [], table
        self._shown_games.add(table.game)
        hosts, decisions = self._party.tables.hosts, self.decisions
        founders = [hosts.numbers[each.identity] for each in table.table.descriptor.members]
        first = table.table.descriptor.members[0]
        # Phones can start a sole table, even before its screen has been looked at.
        is_sole = len(founders) == 1 and first.nickname.endswith(TABLE_MARK)
        if not agreements or is_sole or self._computer.index not in founders:
            return
        for name in agreements[0].approved:
            is_agreed = all(name in each.approved for each in agreements)
            if is_agreed and decisions.holds(Fact.APPROVED, name) is None:
                decisions.record(Decision(Fact.APPROVED, name))
        ids = {hosts.names[host]: key_id(key) for key, host in hosts.numbers.items()}
        for name in decisions.subjects(Fact.REMOVED):
            was_removed = all(name in each.removed for each in agreements)
            if was_removed and ids[person_of(name)] not in params_of(table.table).barred:
                decisions.fail(f"has founded table {table.number}, which does not bar {name}")

    def _see_requests(self, requests: Sequence[JoinRequestView], link: str) -> None:
        """Check that the player is asked nothing that a click or the link has answered."""
        party, decisions, hosts = self._party, self.decisions, self._party.tables.hosts
        for request in (request for request in requests if hosts.is_friend(request.key)):
            name = request.name
            if decisions.holds(Fact.REMOVED, name):
                decisions.fail(f"asks whether to admit {name}, who is removed")
            # What another validator has proposed may have another stack.
            if request.approved or request.approvals:
                continue
            if person_of(name) in {*party.outcasts, *party.reset_guests}:
                continue
            if decisions.holds(Fact.APPROVED, name):
                decisions.fail(f"asks again whether to admit {name}")
            has_code = party.codes_used.get(name) == {secret_of(link)}
            if has_code and (request.uninvited or hosts.params.join_rule == JoinRule.CODE):
                decisions.fail(f"asks whether to admit {name}, who has its code")

    def see_outcome(self, press: Press, reply: object, view: TableView) -> None:
        """Check the table right after the reply to a click."""
        match press.request, reply:
            case DecideRequest() as click, _:
                asked = (each for each in view.join_requests if each.id == click.id)
                has_effect = all(click.decision == "approve" and each.approved for each in asked)
            case RemovePlayer(name=name), RemoveReply(continues=False) if view.own.votes:
                # A new epoch lacks the vote (PROTOCOL 13.2) until `OwnApprovals` has repeated it.
                may_be_discarded = view.ended or view.epoch != self._epoch_at_click
                has_effect = may_be_discarded or name not in not_voted_out(view)
            case _, [OperationResult(refused="", height=view.height)]:
                has_effect = self._shows_operation(press.button, view)
            case _:
                has_effect = True
        if not has_effect:
            self.decisions.fail(f"shows no effect of the click on {press.label}")

    def _shows_operation(self, button: str, view: TableView) -> bool:
        """Return True if the view's block has had a button's effect, or may have undone it."""
        _, body, *_ = self._party.tables.by_chain[bytes.fromhex(view.chain)].blocks[view.height - 1]
        outcomes = {
            "lock": view.locked,
            "unlock": not view.locked,
            "pause": view.paused,
            "unpause": not view.paused_by,
            "sit-out": not view.own.seated,
        }
        return len(body.actions) > 1 or outcomes.get(button, True)

    async def read_standings(self) -> StandingsReport:
        """Return the checked standings. Raises `OperatorError` if there are none."""
        report = await self._computer.call(GetStandings())
        for result in report.results:
            if result.state not in {"played", "replaced"}:
                self._check_result(result)
        return report

    def _check_result(self, result: ResultView) -> None:
        decisions, tables, index = self.decisions, self._party.tables, self._computer.index
        table = tables.by_chain[bytes.fromhex(result.chain)]
        # A crash can undo the opening of a table, but only before its first screen.
        has_attended = table.game in self._shown_games
        is_own = not has_attended or tables.last_opened[index, table.game] is table
        if (index, table.game) in tables.accepted:
            decisions.allow(Decision(Fact.CONFIRMED, result.id))
        elif not (is_own or result.state in UNCOUNTED or result.chain in self._confirmed_tables):
            decisions.fail(f"counts table {table.number} in place of its own, unasked")
        decisions.check(Fact.CONFIRMED, result.id, shown=result.state == "confirmed")
        if result.state != "confirmed":  # It stays beside a later one that is rejected.
            decisions.check(Fact.REJECTED, result.chain, shown=result.state == "rejected")
