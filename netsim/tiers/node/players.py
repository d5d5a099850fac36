"""The people at the computers of the node tier. They press only what their screens offer.

Their bets come from a `Behavior`, which reads the replica of the node that they play through.
"""

import itertools
import math
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, suppress

import trio
from msgspec.structs import replace

from netsim.checkers.consent import Founding, person_of
from netsim.checkers.decisions import Decision, Fact
from netsim.checkers.nicknames import next_name
from netsim.cluster.players import Behavior, PacedPlayer
from netsim.model.distributions import US_PER_S
from netsim.tiers.node import buttons, home
from netsim.tiers.node.computer import App, Computer, running_app
from netsim.tiers.node.decided import SETTLE_SECONDS, DecisionWatch
from netsim.tiers.node.party import PATIENCE_SECONDS, Party, Press
from node.app import requests as app
from node.control import requests as control
from node.errors import ErrorCode, NodeEndedError, OperatorError
from node.lifecycle.node import NodeOptions
from node.lifecycle.open_table import MakeRuntime
from node.replica.genesis import MEMBERS_MAX
from node.replica.mempool import AnyOperation
from node.replica.replica import Replica
from node.results.report import ResultView, StandingsReport
from node.storage.internet import InternetOptions
from node.texts import Text
from node.views.lobby import JoinRequestView
from node.views.table import TableView
from node.watched import Watched
from node.web.api.requests import SubmitOperations
from node.web.state.app_state import AppState
from node.web.state.lobby import LobbyState

LOOK_SECONDS = 1.0
"""Interval at which a player looks at the screen."""
WARY_PROBABILITY = 2 / 3
WARY_SECONDS = 20
"""How often, and for how long on average, a player holds out against a cheater's computer."""
RENAMES = 1 / 3
"""How often a player who looks at Home types a new name, if that whim is allowed."""
STAY_HOME_PROBABILITY = 1 / 2
"""The probability that a player who has pressed Home on the results stays there until healing."""
PACED_ACTIONS = 2
"""Actions of each player per roll if the workload sets `roll_every`, besides the roll itself."""


class Player:
    """The person at one computer.

    Attributes:
        qr_code: The address and the secret with which phones join, once the screen has shown them.
        has_looked: True once the screen has been checked since the app started.
        is_asked: True if it listed unapproved computers at the last look at a table.
    """

    def __init__(self, party: Party, computer: Computer, behavior: Behavior) -> None:
        """Create the player, who bets as `behavior` decides."""
        self.computer, self.has_looked, self.is_asked = computer, False, False
        self.qr_code = Watched[tuple[str, str] | None](None)
        self._party, self._behavior, self._nickname = party, behavior, computer.name
        self._scenario, self._rng = party.scenario, behavior.rng
        self._consents = party.tables.hosts.consents[computer.index]
        self._watch = DecisionWatch(party, computer)
        self._waiting: tuple[object, float] = None, 0.0  # For what, and since when.
        self._has_left = False
        self._wary_until: dict[str, float] = {}  # By the name of a cheater's computer.

    async def set_up(self) -> None:
        """Prepare the computer for the first start of its program. An app needs nothing."""

    def program(
        self, internet: InternetOptions, make_runtime: MakeRuntime
    ) -> AbstractAsyncContextManager[App]:
        """Return a context in which the app runs."""
        return running_app(self.computer.data_dir, self._options(internet), make_runtime)

    def _options(self, internet: InternetOptions) -> NodeOptions:
        return NodeOptions(has_home=True, internet=internet)

    async def run(self) -> None:
        """Play while the computer's app runs, until cancelled or until the player quits it."""
        self._waiting, self.has_looked = (None, 0.0), False
        async with trio.open_nursery() as nursery:
            is_paced = isinstance(self._behavior, PacedPlayer)
            nursery.start_soon(self._bet_paced if is_paced else self._bet, nursery)
            if self._scenario.uses_screens:
                await self._use_screens()
                nursery.cancel_scope.cancel()

    async def _use_screens(self) -> None:
        self._watch.see_first_screen(self._screen)
        while True:
            await trio.sleep(LOOK_SECONDS)
            with suppress(OperatorError):
                if self._screen.has_quit:
                    return
                press = await self._choose()
                if press is not None and not self._holds_back(press):
                    await self._press(press)

    def _holds_back(self, press: Press) -> bool:
        """Return True if the player is distracted, or the group waits for somebody to come back."""
        party, index, runtime = self._party, self.computer.index, self.computer.runtime
        moves_on = press.founds is not None or press.opens_lobby
        # A stalled table can admit nobody, so its players do not wait.
        members = runtime and runtime.replica.final.membership
        is_stalled = members and (members.lacks_validators or not members.has_ended)
        must_wait = index in party.awaited or (bool(party.awaited) and not is_stalled)
        return party.is_distracted(index) or (moves_on and must_wait)

    @property
    def _screen(self) -> AppState:
        if (screen := self.computer.screen) is None:
            raise NodeEndedError
        return screen

    async def standings(self) -> StandingsReport:
        """Decide on the results as the people who played would advise, and return the standings.

        They stand by every result, except that of a branch which they have given up. A question
        that the node should not have asked stays open.

        Raises `OperatorError` if a request is refused.
        """
        report = await self._watch.read_standings()
        undisputed = (each for each in report.results if each.no_winner != "disputed")
        tables = self._party.tables
        decidable = {"waiting", "rejected", "confirmed"}
        for result in (each for each in undisputed if each.state in decidable):
            if self.is_needless_question(result):
                continue
            counts = not tables.was_given_up(tables.by_chain[bytes.fromhex(result.chain)])
            if result.state != ("confirmed" if counts else "rejected"):
                await self._press(buttons.decide_result(result, counts=counts))
                return await self.standings()
        return report

    def is_needless_question(self, result: ResultView) -> bool:
        """Return True if the node asks about a branch whose computers all vote at its own table.

        They have joined that table since the game split, so its blocks show that they came over.
        """
        tables, runtime = self._party.tables, self.computer.runtime
        if result.state != "waiting" or runtime is None:
            return False
        own, branch = tables.of(runtime), tables.by_chain[bytes.fromhex(result.chain)]
        fork, slots = own.earlier, runtime.replica.final.membership.validator_slots
        if fork is None or fork is not branch.earlier or self.computer.index not in fork.visitors:
            return False
        voters = {host for slot, host in enumerate(own.hosts) if slot in slots}
        founders = {host for slot, host in enumerate(own.hosts) if slot in own.founders}
        is_abandoned = tables.was_given_up(branch) and voters - founders >= branch.visitors.keys()
        if own.has_ended or not is_abandoned:
            return False
        # Its own branch must have a better claim: a founder that voted before the split.
        return any(fork.hosts[slot] in founders for slot in own.origin.membership.validator_slots)

    async def reject_a_result(self) -> None:
        """Reject one of the results that peers have sent, if there is any."""
        with suppress(OperatorError):
            if press := await self._choose_result(counts=False):
                await self._press(press)

    # Bets.

    async def _bet(self, nursery: trio.Nursery) -> None:
        while True:
            await self._party.think(self._rng)
            self._act(self._behavior.next_operations, nursery)

    async def _bet_paced(self, nursery: trio.Nursery) -> None:
        """Act at random times between rolls, so that few actions share a block."""
        player, period = self._behavior, self._scenario.workload.roll_every.us / US_PER_S
        assert isinstance(player, PacedPlayer), "only such a player has a pace"

        def sit(replica: Replica) -> Sequence[AnyOperation]:
            may_sit = replica.player == 0 or replica.final.game.sessions
            return player.next_operations(replica) if may_sit else ()

        while not ((runtime := self.computer.runtime) and player.is_seated(runtime.replica)):
            await trio.sleep(LOOK_SECONDS / 2)
            self._act(sit, nursery)
        for roll in itertools.count(int(trio.current_time() // period) + 1):
            # The first tenth of the period is left for settling the previous roll.
            for fraction in sorted(self._rng.uniform(0.1, 0.9) for _ in range(PACED_ACTIONS)):
                await trio.sleep_until((roll - 1 + fraction) * period)
                self._act(player.bet, nursery)
            await trio.sleep_until(roll * period)
            self._act(player.roll, nursery)

    def _act(
        self, decide: Callable[[Replica], Sequence[AnyOperation]], nursery: trio.Nursery
    ) -> None:
        runtime = self.computer.runtime
        if runtime is not None and runtime.replica.player is not None and self._wants_to_bet:
            self._behavior.slot = runtime.replica.player
            if operations := tuple(decide(runtime.replica)):
                self._party.count_taps(operations)
                nursery.start_soon(self._submit, operations)

    @property
    def _wants_to_bet(self) -> bool:
        """The owner of a computer that is used as the table plays only if nobody else does."""
        party, runtime = self._party, self.computer.runtime
        if runtime is not None and self._screen.is_table:
            members, hosts = (
                runtime.replica.final.membership.members,
                party.tables.of(runtime).hosts,
            )
            seated = (hosts[slot] for slot, member in enumerate(members) if not member.removed)
            if not party.is_healed or sum(not party.is_out_of_reach(host) for host in seated) > 1:
                return False
        return party.is_playing and not party.is_distracted(self.computer.index)

    async def _submit(self, operations: tuple[AnyOperation, ...]) -> None:
        try:
            await self.computer.call(control.Submit(operations))
        except OperatorError as error:
            is_withheld = error.code == ErrorCode.UNAPPROVED_COMPUTERS
            self._party.tables.trace.count("bets_withheld", is_withheld)

    # Buttons.

    async def _press(self, press: Press) -> None:
        """Press a button after a person's reaction time, in which the screen may have changed."""
        party, index = self._party, self.computer.index
        if press.founds or press.button not in party.whims:
            self._waiting = None, 0.0
        await trio.sleep(self._scenario.workload.reaction.draw(self._rng) / US_PER_S)
        party.note_press(index, press.label, press.button, *press.variants)
        if press.founds is not None:
            self._consents.found(press.founds)
        self._consents.follow(press.follows)
        self._consents.may_discard |= press.discards
        # An operation at a stalled table gets no reply, and the screen has other buttons.
        may_stall = isinstance(press.request, SubmitOperations | control.RemovePlayer)
        with trio.move_on_after(SETTLE_SECONDS if may_stall else math.inf):
            try:
                with self._watch.pressing(press):
                    reply = await self.computer.call(press.request)
            except OperatorError as error:
                text = f"{press.label}: {error}"
                party.tables.trace.note(party.tables.now_ms(), index, "refusal", text)
                raise
            await self._follow_up(press, reply)

    async def _follow_up(self, press: Press, reply: object) -> None:
        party, index = self._party, self.computer.index
        match reply:
            case control.LeaveReply():
                await trio.sleep(SETTLE_SECONDS)
                if self._screen.stage != "home":
                    self._watch.decisions.fail("is still at a table after the click on Leave")
                self._watch.see_app(self._screen)
                if index not in party.next_hosts:
                    self._has_left = True
                    party.take_break(index, self._rng)
            case _:
                pass
        if press.button in {"sit-out", "home"}:
            party.take_break(index, self._rng)
        if press.button == "home" and self._rng.random() < STAY_HOME_PROBABILITY:
            party.distract(index, math.inf)
        if press.opens_lobby:
            party.next_hosts.discard(index)
        if self.computer.runtime is not None:
            self._watch.see_outcome(press, reply, await self.computer.call(control.GetView()))
        if press.decides and not (press.opens_lobby or press.button == "allow-phones"):
            party.decider = index
            party.tables.log.count("decisions")

    def _has_waited_too_long(self, *awaited: object) -> bool:
        """Return True if the player has waited `PATIENCE_SECONDS` for the same thing."""
        if self._waiting[0] != awaited:
            self._waiting = awaited, trio.current_time()
        return trio.current_time() >= self._waiting[1] + PATIENCE_SECONDS

    def _draw_whim(self, whims: buttons.Whims, among: int = 1) -> Press | None:
        """Draw one of `whims`, or none. `among` people share the probability of each."""
        party = self._party
        if not party.whims or party.is_distracted(self.computer.index):
            return None
        drawn = (each for p, each in whims if party.has_whim(each.button, p / among, self._rng))
        return next(drawn, None)

    def _friends(self, *stages: str) -> list[Computer]:
        """Return the other computers that show a link, and whose screen is in one of `stages`."""
        party = self._party
        return [
            computer
            for computer in party.computers
            if computer is not self.computer and computer.name not in party.outcasts
            if party.links.get(computer.index) and computer.screen
            if computer.screen.stage in stages
        ]

    def _is_unwelcome(self, nickname: str) -> bool:
        """Somebody who is unwelcome removes nobody."""
        unwelcome = self._party.unwelcome
        return person_of(nickname) in unwelcome and self.computer.name not in unwelcome

    async def _choose(self) -> Press | None:
        """Look at the screen, and return the button to press, if any."""
        self._watch.see_app(screen := self._screen)
        if self.computer.is_wanted_off:
            return buttons.QUIT
        if screen.stage == "table":
            return await self._choose_at_table()
        self._party.links[self.computer.index] = screen.lobby.link if screen.lobby else ""
        if screen.stage == "home":
            self._draw_name()
            return self._draw_whim(self._home_whims(screen)) or self._choose_at_home(screen)
        if press := self._way_back(screen):
            return press
        if screen.lobby is not None:
            return self._choose_in_lobby(screen.lobby)
        gives_up = self._has_waited_too_long("joining", screen.progress)
        return buttons.LEAVE_LOBBY if gives_up else None

    def _draw_name(self) -> None:
        """Draw whether the player types a new name at Home. A cheater's computer keeps its own."""
        party, computer = self._party, self.computer
        if computer.name not in party.cheaters and party.has_whim("rename", RENAMES, self._rng):
            self._nickname = next_name(self._nickname)
            party.note_press(computer.index, f"Change the name to {self._nickname}", "rename")

    def _join(self, button: str, friend: str, request: app.JoinTable | control.JoinGroup) -> Press:
        names = [computer.name for computer in self._party.computers]
        return Press(button, f"Join {friend}", request, follows=names)  # It leads to any of them.

    def _nearby_friends(self, screen: AppState) -> Iterator[Press]:
        """Yield the Join of each friend's entry under Found nearby."""
        friends = [friend.name for friend in self._friends("table", "lobby")]
        for table in (table for table in screen.nearby if person_of(table.host) in friends):
            request = app.JoinTable(self._nickname, nearby=table.id)
            yield self._join("join-nearby", f"{table.host} nearby", request)

    def _home_whims(self, screen: AppState) -> buttons.Whims:
        yield from ((1 / 2, press) for press in self._nearby_friends(screen))
        for group in screen.groups[:1]:
            press = buttons.new_table(self._scenario, self._nickname, group.id)
            yield buttons.OFTEN, replace(press, button="next-game", variants=[press.button])
        for game in (game for group in screen.groups for game in group.games):
            if self._party.tables.is_left_for_good(bytes.fromhex(game.id), self.computer.index):
                deletion, decides = app.DeleteGame(game.id), [Decision(Fact.DELETED, game.id)]
                yield 1, Press("delete-game", "Delete a game", deletion, decides)

    def _choose_at_home(self, screen: AppState) -> Press | None:
        party, name, group = self._party, self.computer.name, next(iter(screen.groups), None)
        if name in party.outcasts and not party.has_whim("remove", buttons.OFTEN, self._rng):
            return None
        if group and self.computer.index in party.next_hosts:
            return buttons.new_table(self._scenario, self._nickname, group.id)
        is_member = any(party.belongs_at(self.computer, place) for place in party.places())
        if is_member and not (self._has_left and self._friends("table")):
            return self._come_back(screen)
        games = group.games[:1] if group else ()
        if not (self._has_left and self._friends("table")):
            for game in (game for game in games if game.can_resume):
                return Press("resume", "Resume", app.ResumeGame(game.id))
        if friends := self._friends("table") or self._friends("lobby"):
            friend = self._rng.choice(friends)
            if screen.error == Text("link_to_left_table") and friend.runtime is not None:
                party.ending.append(party.tables.of(friend.runtime))  # As the error suggests.
            request = app.JoinTable(self._nickname, party.links[friend.index])
            return self._join("join", friend.name, request)
        hosts = (each.name for each in party.expected_computers)
        wants_game = group is None or "play-again" in self._scenario.workload.buttons
        if wants_game and name == next(hosts, None):
            return buttons.new_table(
                self._scenario, self._nickname, "" if group is None else group.id
            )
        return None

    def _way_back(self, screen: AppState) -> Press | None:
        """Return the button that leads to the group's lobby or table, if the screen has it."""
        if (request := home.way_back(screen, self._nickname)) is None:
            return None
        shown = screen.group_places[0]
        press = self._join("back-to-group", f"the {shown.kind} of {shown.host}", request)
        return replace(press, decides=[Decision(Fact.HOSTING, holds=None)])

    def _come_back(self, screen: AppState) -> Press | None:
        """Return to the group without a link. If it is split, the player may have to choose."""
        press = self._way_back(screen)
        if press or self.computer.index in self._party.awaited:
            return press
        has_waited = self._has_waited_too_long("the large button")
        return next(self._nearby_friends(screen), None) if has_waited else None

    def _choose_in_lobby(self, lobby: LobbyState) -> Press | None:
        party, agreement = self._party, lobby.agreement
        if lobby.address:
            self.qr_code.set((lobby.address, buttons.secret_of(lobby.link)))
        click = Founding(
            agreement.computers, agreement.without, phones=agreement.phones,
            keeps_stacks=buttons.says_stacks_are_kept(lobby.terms),
            latecomers=buttons.latecomers_in(agreement.notes),
        )  # fmt: skip
        must_agree = not agreement.has_agreed or agreement.must_confirm
        play_elsewhere = any(place.table for place in party.places()) and self._friends("table")
        if play_elsewhere and self._has_waited_too_long("lobby"):
            return buttons.LEAVE_LOBBY
        if press := self._draw_whim(buttons.lobby_whims(lobby)) or self._approve(lobby.requests):
            return press
        if not lobby.is_host:
            ready = Press("ready", "Ready", control.AgreeToLobby(agreement.shown), founds=click)
            return ready if must_agree else None
        if play_elsewhere or not must_agree or any(each.is_wanted_off for each in party.computers):
            return None
        has_starter = lobby.phone_start and lobby.phone_start.starter
        if has_starter and not self._has_waited_too_long("arrivals"):
            return None
        guests = self._scenario.table.guests.count(self.computer.index)
        brought = [*party.cheaters.values()].count(self.computer.index)
        expected = self._scenario.table_size + guests + brought
        is_complete = len(lobby.players) >= expected - len(party.outcasts)
        is_complete |= len(agreement.computers) == MEMBERS_MAX
        may_start = len(agreement.computers) > 1 or self._scenario.workload.whims
        if is_complete or (may_start and self._has_waited_too_long("arrivals")):
            start = control.StartGame(agreement.shown, agreement.without)
            return Press("start", "Start now", start, founds=click)
        return None

    def _approve(self, requests: Sequence[JoinRequestView]) -> Press | None:
        for request in requests:
            is_friend = self._party.tables.hosts.is_friend(request.key)
            is_doubted = self._is_unwelcome(request.name) or self._is_wary_of(request.name)
            if is_friend and not (request.approved or is_doubted):
                return buttons.approve(request)
        return None

    def _is_wary_of(self, nickname: str) -> bool:
        """Return True while an honest player holds out against another's further computer."""
        party, name, now = self._party, person_of(nickname), trio.current_time()
        is_own = party.cheaters.get(name) == self.computer.index
        if name not in party.cheaters or is_own or self.computer.name in party.cheaters:
            return False
        if name not in self._wary_until:
            is_wary = self._rng.random() < WARY_PROBABILITY
            self._wary_until[name] = now + is_wary * self._rng.expovariate(1 / WARY_SECONDS)
        return not party.is_healed and now < self._wary_until[name]

    async def _choose_at_table(self) -> Press | None:
        party, call = self._party, self.computer.call
        link = party.links[self.computer.index] = (await call(control.GetInvite())).invite
        view = await call(control.GetView())
        self._watch.see_table(view, link)
        self.has_looked, self.is_asked, self._has_left = True, bool(view.unapproved), False
        if self.computer.index in party.next_hosts:
            return buttons.HOME if view.ended else buttons.LEAVE
        if view.me < 0:
            return self._choose_next_game(view) if view.offer else None
        if view.own.removed:
            return None
        if view.offer is not None:  # The others' result is arriving, and must not count yet.
            await self._watch.read_standings()
        if party.has_whim("reject-result", buttons.SOMETIMES, self._rng):
            return await self._choose_result(counts=self._rng.random() < 1 / 2)
        return (
            self._choose_removal(view, link)
            or self._answer_question(view)
            or self._choose_whim(view, link)
            or self._choose_for_phones(view, link)
            or self._choose_as_validator(view)
            or self._choose_next_game(view)
        )

    async def _choose_result(self, *, counts: bool) -> Press | None:
        report = await self._watch.read_standings()
        states = {"waiting", "rejected"} if counts else {"waiting", "verified", "confirmed"}
        sent = [result for result in report.results if result.state in states]
        return buttons.decide_result(self._rng.choice(sent), counts=counts) if sent else None

    def _choose_whim(self, view: TableView, link: str) -> Press | None:
        """Draw a whim, and tell the others if it needs their votes."""
        party = self._party
        menu = buttons.menu_whims(view, link, party, self._rng)
        press = (
            self._draw_whim(buttons.prompt_whims(view, self._rng))
            or self._draw_whim(menu, among=self._scenario.table_size)
            or self._draw_whim(buttons.seat_whims(view.own, is_shooter=view.shooter == view.me))
        )
        match press:
            case Press(request=control.RemovePlayer(name=name)):
                party.turn_against(person_of(name))
            case Press(button="let-back"):
                party.unwelcome.clear()
            case Press(button="end-game"):
                party.ending.append(party.tables.by_chain[bytes.fromhex(view.chain)])
            case _:
                pass
        return press

    def _choose_removal(self, view: TableView, link: str) -> Press | None:
        """Remove whom the others remove, and let back whom they do."""
        for name in (name for name in view.removed_names if not self._is_unwelcome(name)):
            return buttons.let_back(name)
        can_vote = view.own.votes and not (view.ended or view.next_game.is_possible)
        for player in view.players:
            if player.removed or not self._is_unwelcome(player.name):
                continue
            if player.name not in view.removed_names:
                return buttons.remove(player, link)
            # The page says "still here" if a crash or an outage has cost the vote.
            is_needed = player.votes and not view.tolerated
            if can_vote and not is_needed and player.name in buttons.not_voted_out(view):
                return buttons.remove(player)
        return None

    def _answer_question(self, view: TableView) -> Press | None:
        """Approve the computers that keep the node from taking bets, or hold out, or leave."""
        names = [each.name for each in view.unapproved]
        if any(map(self._is_wary_of, names)):
            return buttons.LEAVE if self._rng.random() < buttons.SOMETIMES else None
        if not names or any(map(self._is_unwelcome, names)):
            return None
        is_decided = self._rng.random() < buttons.OFTEN  # Some bet first, and read afterward.
        return buttons.approve_computers(view.unapproved) if is_decided else None

    def _undoes(self) -> bool:
        """Draw whether the player now undoes a whim that keeps others from playing."""
        return self._party.is_healed or self._rng.random() < buttons.SOMETIMES

    def _choose_for_phones(self, view: TableView, link: str) -> Press | None:
        if address := dict(view.guest_servers).get(view.own.name):
            self.qr_code.set((address, buttons.secret_of(link)))
        if self._watch.decisions.holds(Fact.NO_PHONES) is not False and not address:
            return buttons.ALLOW_PHONES if self._undoes() else None
        has_allowed = self._watch.decisions.holds(Fact.PHONES)
        has_guests = self.computer.index in self._scenario.table.guests
        return buttons.ALLOW_PHONES if has_guests and not (address or has_allowed) else None

    def _choose_as_validator(self, view: TableView) -> Press | None:
        if not view.own.votes:
            return None
        if not (view.ended or view.next_game.is_possible):
            approvers = next((m.approvers for m in view.motions if m.kind == "end_game"), ())
            table = self._party.tables.by_chain[bytes.fromhex(view.chain)]
            if table in self._party.ending and view.me not in approvers:
                return buttons.END_GAME
            if view.locked and self._undoes():
                return buttons.UNLOCK
            if view.paused_by and self._undoes():
                return buttons.UNPAUSE
        elif view.paused_by and self._party.is_healed and not (view.ended or view.next_game.text):
            # A paused table says that it has stalled only to a player who tries to play on.
            return None if view.offer else buttons.UNPAUSE
        return self._approve(view.join_requests)

    def _choose_next_game(self, view: TableView) -> Press | None:
        """Return a button of the page's `next_game.js`: an offer, Play again or Continue."""
        game, allowed = view.next_game, self._scenario.workload.buttons
        if game.declined and self._party.is_healed:
            return buttons.RECONSIDER
        rejoin = None
        if view.offer is not None and not view.offer.is_asking and "offer" in allowed:
            rejoin = buttons.accept(view, view.offer)
        if view.offer is not None and not game.has_agreed:
            return rejoin
        is_suggested = game.has_agreed or (
            "play-again" in allowed if view.ended else game.text and "continue" in allowed
        )
        if game.is_checking or not (game.is_possible and is_suggested):
            return None
        asks_phones = (
            game.phone_start and game.phone_start.id and any(p.guest for p in view.players)
        )
        if asks_phones and not self._has_waited_too_long(view.chain, "the phones"):
            return None
        is_first = game.is_roll_held and not (game.has_agreed or game.offer)
        if is_first and not self._has_waited_too_long(view.chain, "the holder of the roll"):
            return None
        without = game.without
        if game.has_agreed and not game.must_confirm:
            if not self._has_waited_too_long(view.chain, game.waiting_for, game.disputed):
                return None
            if rejoin or not (without := game.waiting_for or self._take_sides(game.disputed)):
                return rejoin or buttons.CANCEL_NEXT_GAME
        elif game.disputed and not (game.has_agreed or without):
            without = self._take_sides(game.disputed)
        return buttons.agree(view, without, self._rng)

    def _take_sides(self, disputed: tuple[str, ...]) -> tuple[str, ...]:
        """Return whom to leave out of those who will not play together."""
        return tuple(filter(self._is_unwelcome, disputed)) or disputed[:1]
