"""The people of the node tier. They act only through the API, and press only what is offered.

Their bets come from a `Behavior`, which reads the replica of the node that they play through.
"""

import itertools
import math
import random
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any, cast
from urllib.parse import parse_qs

import msgspec
import trio

from netsim.checkers.consent import Consents, Founding
from netsim.checkers.invariants import InvariantViolationError
from netsim.cluster.players import Behavior, PacedPlayer
from netsim.model.distributions import US_PER_S
from netsim.model.virtual_sockets import HOST, host_at
from netsim.scenario import schema as s
from netsim.tiers.node.browser import Json
from netsim.tiers.node.computer import Computer
from netsim.tiers.node.live_protocol import RefusedError
from netsim.tiers.node.phone import Phone
from netsim.tiers.node.tables import ObservedTable, ObservedTables
from node.app import requests as app
from node.control import requests as control
from node.control.api import Handled
from node.errors import OperatorError
from node.game.registry import valid_rules
from node.replica.membership import MEMBER_OPERATIONS, EndGame
from node.replica.mempool import AnyOperation
from node.replica.replica import Replica
from node.replica.state import ChainState
from node.results.report import StandingsReport
from node.runtime.runtime import ProtocolRuntime
from node.settings.new_table import TableRequest, request_for
from node.settings.table_rules import inherited_rules
from node.storage.keystore import Keys
from node.views.lobby import JoinRequestView
from node.views.next_game import NextGameView
from node.views.table import TableView
from node.watched import Watched
from node.web.state.app_state import AppState
from node.web.state.lobby import LobbyState
from transport.base import parse_address

LOOK_SECONDS = 1.0
"""Interval at which a player looks at the screen."""
PATIENCE_SECONDS = 20
"""How long a player waits for others to arrive or agree, before going on without them."""
PACED_ACTIONS = 2
"""Actions of each player per roll if the workload sets `roll_every`, besides the roll itself."""
KEEP_STACKS_PROBABILITY = 1 / 3
"""The probability that a player who proposes the next game chooses to keep the stacks."""


@dataclass(slots=True, kw_only=True)
class Party:
    """What the people of a run know and want together, as friends in one room would.

    Attributes:
        is_playing: False once the players should stop betting, so that the table becomes idle.
        ending: The tables whose game the players want to end.
        unwelcome: The nicknames of those whom the others want to remove.
    """

    scenario: s.Scenario
    tables: ObservedTables
    players: list["Player"] = field(default_factory=list)
    is_playing: bool = True
    ending: list[ObservedTable] = field(default_factory=list)
    unwelcome: list[str] = field(default_factory=list)

    async def think(self, rng: random.Random) -> None:
        """Wait until a player's next decision about bets, or forever if the workload is idle."""
        workload = self.scenario.workload
        seconds = workload.think.us / US_PER_S * (0.5 + rng.random())
        await trio.sleep(math.inf if workload.kind == "idle" else seconds)


class _Press(msgspec.Struct, frozen=True):
    """A button, with its request. `counter` names the coverage counter and the event of a click."""

    label: str
    request: Handled[Any, object]
    counter: str = ""
    founds: Founding | None = None
    follows: Sequence[str] = ()


class Player:
    """The person at one computer.

    Attributes:
        link: The latest invite on this player's screen, which friends can use, or "".
        qr_code: The address and the secret with which phones join, once the screen has shown them.
    """

    def __init__(
        self, party: Party, computer: Computer, consents: Consents, behavior: Behavior
    ) -> None:
        """Create the player, who bets as `behavior` decides and records clicks in `consents`."""
        self.computer, self.link = computer, ""
        self.qr_code = Watched[tuple[str, str] | None](None)
        self._party, self._consents, self._behavior = party, consents, behavior
        self._scenario, self._rng = party.scenario, behavior.rng
        self._waiting: tuple[object, float] = None, 0.0  # For what, and since when.

    async def run(self) -> None:
        """Play while the computer's app runs, until cancelled."""
        self._waiting = None, 0.0
        async with trio.open_nursery() as nursery:
            is_paced = isinstance(self._behavior, PacedPlayer)
            nursery.start_soon(self._bet_paced if is_paced else self._bet, nursery)
            while self._scenario.uses_screens:
                await trio.sleep(LOOK_SECONDS)
                with suppress(OperatorError):
                    if (press := await self._choose()) is not None:
                        self._waiting = None, 0.0
                        await self._press(press)

    async def standings(self) -> StandingsReport:
        """Confirm the results that wait for that, and return the standings.

        Raises `OperatorError` if a request is refused.
        """
        report = await self.computer.call(control.GetStandings())
        for result in (result for result in report.results if result.state == "waiting"):
            decision = control.DecideResult(result.id, "confirm")
            await self._press(_Press("Confirm a result", decision, "confirmed_results"))
            return await self.standings()
        return report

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
        if self._party.is_playing and runtime is not None and runtime.replica.player is not None:
            self._behavior.slot = runtime.replica.player
            if operations := tuple(decide(runtime.replica)):
                nursery.start_soon(self._submit, operations)

    async def _submit(self, operations: tuple[AnyOperation, ...]) -> None:
        with suppress(OperatorError):
            await self.computer.call(control.Submit(operations))

    # Buttons.

    async def _press(self, press: _Press) -> None:
        """Press a button after a person's reaction time, in which the screen may have changed."""
        await trio.sleep(self._scenario.workload.reaction.draw(self._rng) / US_PER_S)
        tables = self._party.tables
        note = partial(tables.trace.note, host=self.computer.index)
        note(tables.now_ms(), kind="press", text=press.label)
        if press.founds is not None:
            self._consents.found(press.founds)
        self._consents.follow(press.follows)
        if press.counter:
            tables.log.count(press.counter)
        try:
            await self.computer.call(press.request)
        except OperatorError as error:
            note(tables.now_ms(), kind="refusal", text=f"{press.label}: {error}")
            raise

    def _has_lost_patience(self, *awaited: object) -> bool:
        """Return True if the player has waited `PATIENCE_SECONDS` for the same thing."""
        if self._waiting[0] != awaited:
            self._waiting = awaited, trio.current_time()
        return trio.current_time() >= self._waiting[1] + PATIENCE_SECONDS

    def _friends(self, *stages: str) -> list["Player"]:
        """Return the other players who can send a link, and whose screen is in one of `stages`."""
        return [
            player
            for player in self._party.players
            if player is not self and player.link and player.computer.name not in self._unwelcome
            if (screen := player.computer.screen) is not None and screen.stage in stages
        ]

    @property
    def _unwelcome(self) -> Sequence[str]:
        """The people whom this player wants to remove. Somebody who is unwelcome removes nobody."""
        return () if self.computer.name in self._party.unwelcome else self._party.unwelcome

    async def _choose(self) -> _Press | None:
        """Look at the screen, and return the button to press, if any."""
        screen = self.computer.screen
        assert screen is not None, "a player runs only beside the app"
        if screen.stage == "table":
            return await self._choose_at_table()
        self.link = screen.lobby.link if screen.lobby else ""
        if screen.lobby is not None:
            return self._choose_in_lobby(screen.lobby)
        if screen.stage == "home":
            return self._choose_at_home(screen)
        has_lost_patience = self._has_lost_patience("joining", screen.progress)
        return _Press("Cancel", app.GoHome()) if has_lost_patience else None

    def _choose_at_home(self, screen: AppState) -> _Press | None:
        name, group = self.computer.name, next(iter(screen.groups), None)
        if name in self._party.unwelcome:
            return None
        if group is not None and group.games and group.games[0].can_resume:
            return _Press("Resume", app.ResumeGame(group.games[0].id))
        names = [player.computer.name for player in self._party.players]
        if friends := self._friends("table") or self._friends("lobby"):
            friend = self._rng.choice(friends)
            label, request = f"Join {friend.computer.name}", app.JoinTable(name, friend.link)
            return _Press(label, request, follows=names)  # A link leads to anyone in its group.
        is_host = name == next(each for each in names if each not in self._party.unwelcome)
        if is_host and (group is None or "play-again" in self._scenario.workload.buttons):
            form = _fill_form(self._scenario, name, "" if group is None else group.id)
            return _Press("New table", app.CreateTable(form))
        return None

    def _choose_in_lobby(self, lobby: LobbyState) -> _Press | None:
        agreement = lobby.agreement
        click = Founding(agreement.computers, agreement.without)
        must_agree = not agreement.has_agreed or agreement.must_confirm
        if self._friends("table") and self._has_lost_patience("lobby"):  # They play elsewhere.
            return _Press("Leave the lobby", app.GoHome())
        if not lobby.is_host:
            ready = _Press("Ready", control.AgreeToLobby(agreement.shown), founds=click)
            return ready if must_agree else None
        if lobby.address:
            self.qr_code.set((lobby.address, parse_qs(lobby.link.partition("#")[2])["invite"][0]))
        if press := _approve(lobby.requests):
            return press
        expected = len(self._party.players) + self._scenario.table.guests.count(self.computer.index)
        is_complete = len(lobby.players) >= expected - len(self._party.unwelcome)
        if self._friends("table") or not must_agree:
            return None
        if is_complete or (len(agreement.computers) > 1 and self._has_lost_patience("arrivals")):
            start = control.StartGame(agreement.shown, agreement.without)
            return _Press("Start now", start, "start_clicks", click)
        return None

    async def _choose_at_table(self) -> _Press | None:
        call = self.computer.call
        self.link = (await call(control.GetInvite())).invite
        if self.computer.index in self._scenario.table.guests and self.qr_code.value is None:
            guests = await call(app.HostGuests())
            self.qr_code.set((guests.guest_address, guests.guest_invite))
        view = await call(control.GetView())
        if view.me < 0 or view.own.removed:
            return None
        members = (player.name for player in view.players if not player.removed)
        for name in members:
            if name in self._unwelcome and name not in view.removed_names:
                click = Founding((), (name,), continues=True)  # A small table moves on by itself.
                return _Press(f"Remove {name}", control.RemovePlayer(name), founds=click)
        approvers = next((m.approvers for m in view.motions if m.kind == "end_game"), ())
        is_ending = self._party.tables.by_chain[bytes.fromhex(view.chain)] in self._party.ending
        if is_ending and view.own.votes and not (view.ended or view.me in approvers):
            return _Press("End game", control.Submit((EndGame(),)))
        welcome = [each for each in view.join_requests if each.name not in self._unwelcome]
        return (view.own.votes and _approve(welcome)) or self._choose_next_game(view)

    def _choose_next_game(self, view: TableView) -> _Press | None:
        """Return a button of the page's `next_game.js`: an offer, Play again or Continue."""
        game, buttons = view.next_game, self._scenario.workload.buttons
        rejoin = None
        if view.offer is not None and not view.offer.is_asking and "offer" in buttons:
            request = control.NextGame(shown=game.shown)
            rejoin = _Press("Rejoin", request, "offer_clicks", follows=view.offer.names)
        if view.offer is not None and not game.has_agreed:
            return rejoin
        is_suggested = game.has_agreed or (
            "play-again" in buttons if view.ended else game.text and "continue" in buttons
        )
        if game.is_checking or not (game.is_possible and is_suggested):
            return None
        without = game.without
        if game.has_agreed and not game.must_confirm:
            if not self._has_lost_patience(view.chain, game.waiting_for, game.disputed):
                return None
            if rejoin or not (without := game.waiting_for or game.disputed[:1]):
                return rejoin or _Press("Cancel", control.NextGame("cancel"))
        elif game.disputed and not (game.has_agreed or without):
            without = game.disputed[:1]
        return self._agree(view, game, without)

    def _agree(self, view: TableView, game: NextGameView, without: tuple[str, ...]) -> _Press:
        request = control.NextGame(shown=game.shown, without=without, offer=game.offer)
        label, counter = ("Play again", "play_again_clicks")
        if not view.ended:
            label, counter = "Continue", "continue_clicks"
        elif not game.offer:
            keeps = self._rng.random() < KEEP_STACKS_PROBABILITY
            label = "Keep stacks" if keeps else label
            if not keeps or view.minutes_left == 0 or (view.match and view.match.is_over):
                request = msgspec.structs.replace(request, action="new", keep_stacks=keeps)
        continues = not game.terms if game.offer else request.action == "continue"
        label += f" without {', '.join(without)}" if without else ""
        return _Press(label, request, counter, Founding(game.computers, without, continues))


def _approve(requests: Sequence[JoinRequestView]) -> _Press | None:
    for request in (request for request in requests if not request.approved):
        return _Press(f"Let {request.name} in", control.DecideRequest(request.id, "approve"))
    return None


def _fill_form(scenario: s.Scenario, nickname: str, group: str) -> TableRequest:
    """Return the New table form with the scenario's rules."""
    params = scenario.params
    rules, form = valid_rules(params.rules), request_for(params)
    changed = (text.partition("=") for text in inherited_rules(params, rules, rules.name, ()))
    return msgspec.structs.replace(
        form, nickname=nickname, group=group, internet=bool(scenario.relays.count),
        rules=form.rules | {name: value for name, _, value in changed},
    )  # fmt: skip


class _Seat(msgspec.Struct, frozen=True):
    """What a `Behavior` reads of a replica, for a guest who has no action in flight."""

    final: ChainState
    player: int
    pending: tuple[()] = ()


class PhoneGuest:
    """The person at one phone, who also checks what the phone is told.

    Attributes:
        friend: The player whose QR code the guest scans.
        phone: The guest's browser, once the guest has scanned the code.
        is_waiting: True while an action has no answer.
        refused_at: The table at which a guest server has refused to forward the last action.
    """

    def __init__(
        self, party: Party, host: int, keys: Keys, friend: Player, behavior: Behavior
    ) -> None:
        """Create the guest whose phone is `host`, and who bets as `behavior` decides."""
        self.host, self.friend, self.is_waiting = host, friend, False
        self.phone: Phone | None = None
        self.refused_at: ObservedTable | None = None
        self._party, self._keys, self._behavior = party, keys, behavior
        self._noted = ""

    async def run(self) -> None:
        """Scan the code once it is shown, and play until cancelled.

        Raises:
            InvariantViolationError: A guest server has sent something false or private.
        """
        HOST.set(self.host)
        qr_code = await self.friend.qr_code.wait_for(bool)
        assert qr_code is not None, "it was awaited"
        name = self._party.tables.hosts.names[self.host]
        phone = self.phone = Phone(self._keys, name, *qr_code, self._check_state)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(phone.run)
            while True:
                await self._party.think(self._behavior.rng)
                if self._party.is_playing:
                    await self._take_turn(phone)

    @property
    def runtime(self) -> ProtocolRuntime | None:
        """The event loop of the node from which the phone gets its state."""
        if self.phone is None or not self.phone.state:
            return None
        return self._party.players[host_at(parse_address(self.phone.server).host)].computer.runtime

    async def _take_turn(self, phone: Phone) -> None:
        tables, runtime = self._party.tables, self.runtime
        if runtime is None or runtime.table.chain_id.hex() != phone.state["chain"]:
            tables.trace.count("guest_outages")
            return
        if (slot := phone.state["view"]["me"]) < 0:
            return
        self._behavior.slot = slot
        chosen = self._behavior.next_operations(cast("Replica", _Seat(runtime.replica.final, slot)))
        # A node refuses to forward operations that manage the table.
        if operations := [each for each in chosen if type(each) not in MEMBER_OPERATIONS]:
            self.is_waiting = True
            try:
                envelope, results = await phone.submit(operations)
            except RefusedError as error:
                self.refused_at = tables.of(runtime) if error.code else None
            else:
                self.refused_at = None
                self._check_results(tables.of(runtime), envelope, results)
                tables.trace.count("failovers", phone.has_failed_over and results[0]["height"] > 0)
            self.is_waiting = False

    def _check_state(self) -> None:
        assert self.phone is not None, "only a phone reports states"
        state = self.phone.state
        view, key = state["view"], self._keys.identity.public_key.hex()
        keys = view["member_keys"]
        listed = keys.items() if isinstance(keys, dict) else enumerate(keys)
        slot = next((slot for slot, each in listed if each == key), -1)
        if view["me"] != slot:
            self._fail(f"is shown the seat {view['me']}, but has the seat {slot}")
        if state["guest_invite"] or state["warnings"] or view["removed_names"]:
            self._fail("is shown what only the owner of the node may see")
        tables, server = self._party.tables, host_at(parse_address(self.phone.server).host)
        table = tables.by_chain[bytes.fromhex(state["chain"])].number
        text = f"{'watches' if slot < 0 else 'plays at'} table {table} through node {server}"
        if text != self._noted:
            self._noted = text
            tables.trace.note(tables.now_ms(), self.host, "phone", text)

    def _check_results(self, table: ObservedTable, envelope: bytes, results: list[Json]) -> None:
        refusals = [bool(result["refused"]) for result in results]
        if not (height := results[0]["height"]):
            if not all(refusals):
                self._fail("is told that an operation succeeded in no block")
            return
        for _, body, result, _ in table.blocks[height - 1 : height]:
            for action, (_, _, receipts) in zip(body.actions, result.actions, strict=True):
                if action == envelope and refusals == [bool(each.code) for each in receipts]:
                    return
        self._fail(f"is told a result that block {height} of table {table.number} does not have")

    def _fail(self, problem: str) -> None:
        name = self._party.tables.hosts.names[self.host]
        raise InvariantViolationError(f"phone: {name} {problem}")
