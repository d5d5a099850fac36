"""What the app's lobby lets a computer choose: to be the table, unusual rules, to serve phones."""

import threading
from collections.abc import Callable
from itertools import count
from pathlib import Path
from typing import override

import msgspec
import pytest
import trio
from msgspec.structs import replace

from node.app.requests import AllowPhones, CreateTable, UseAsTable
from node.control.control import Control
from node.control.requests import AgreeToLobby, GetStandings, LetBack, RemovePlayer, StartGame
from node.game.craps.bets import CrapsBet
from node.game.operations import Operation, PlaceBet, Roll, Sit
from node.game.registry import CHECKING_EDGES
from node.group.roster import load_roster
from node.lifecycle.node import NodeOptions
from node.replica.mempool import sign_action
from node.replica.names import table_nickname
from node.results.result_store import ResultStore, Source
from node.results.summary import NO_COLOR
from node.settings.new_table import TableRequest
from node.storage.config import read_config
from node.storage.internet import NO_OPTIONS
from node.storage.keystore import Keys, create_keys
from node.web.api.requests import GetTable
from node.web.state.app_state import AppState, HomeGroup
from node.web.state.lobby import LobbyState
from tests.harness.crowd_phones import Guest
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.harness.unattended import play_to_the_end, take_seat
from tests.node.app.simulated_apps import SimulatedApp
from tests.node.group.groups import (
    Party,
    Player,
    code_of,
    end_game,
    party,
    start,
    table_of,
)
from tests.node.nodes import play_rolls
from tests.node.processes import UNTIMED_RULES
from tests.node.results.summaries import result_of

pytestmark = pytest.mark.slow

LONG_NAME = "Annabella Maria Rossi"
PHONE = Keys(b"p" * 32)


class AppPlayer(Player):
    """A player whose node runs in a `SimulatedApp`. It calls the app without HTTP."""

    def __init__(self, root: Path, nursery: trio.Nursery, name: str) -> None:
        super().__init__(root, nursery, name)
        self._app = SimulatedApp(self.data_dir.root, nursery, NO_OPTIONS)
        self.config, self.keys = read_config(self.data_dir), create_keys(self.data_dir.identity)

    @override
    async def start(self, options: NodeOptions | None = None) -> None:
        await self._app.start()
        self.node, self.home, self.control = self._app.node, self._app.home, Control(self._app.node)

    async def restart(self) -> None:
        await self._app.stop()
        await self.start()

    async def sees(self, condition: Callable[[AppState], object]) -> AppState:
        return await self.home.state.wait_for(condition)

    async def open_lobby(self, group: str = "", **rules: str) -> LobbyState:
        form = TableRequest(self.name, "Friday", "casino", rules=UNTIMED_RULES | rules, group=group)
        await CreateTable(form).handle(self.home.caller())
        lobby = (await self.sees(lambda state: state.lobby)).lobby
        assert lobby is not None
        return lobby

    async def use_as_table(self, *, on: bool = True) -> None:
        await UseAsTable(on).handle(self.home.caller())

    async def start_alone(self) -> None:
        await self.control.call(StartGame((await self.lobby()).agreement.shown))
        await self.view()

    async def finish(self) -> HomeGroup:
        """End the game, and return its group as Home lists it."""
        await end_game(self)
        await self.home.go_home()
        (group,) = self.home.state.value.groups
        return group


async def app_of(group: Party, root: Path, name: str) -> AppPlayer:
    player = AppPlayer(root, group.nursery, name)
    await player.start()
    return player


def games_played(group: HomeGroup) -> list[tuple[str, int]]:
    return [(row.name, row.games) for row in group.people]


async def roll_as_phone(host: Player) -> None:
    """Let `PHONE` sit down, bet and roll."""
    await host.view(lambda view: len(view.players) == 2)
    runtime, numbers = table_of(host).runtime, count(1)

    async def submit(*operations: Operation) -> None:
        action = sign_action(PHONE.identity, runtime.table.chain_id, 1, next(numbers), operations)
        await runtime.forward(action.envelope)

    await submit(Sit(0), PlaceBet(0, CrapsBet.PASS, 0, 10), PlaceBet(0, CrapsBet.FIELD, 0, 10))
    while not (await host.view()).rolls:  # A roll is refused until the computer has dealt.
        await submit(Roll(0))
        await trio.sleep(1)


@pytest.mark.parametrize("is_late", [False, True], ids=["in the lobby", "late"])
async def test_host_is_one_person_on_her_computer_and_on_her_phone(
    tmp_path: Path, is_late: bool
) -> None:
    async with party(tmp_path) as group:
        anna = await app_of(group, tmp_path, "Anna")
        await anna.open_lobby()
        await anna.start_alone()
        await play_rolls(anna.control, 1)
        friends = (await anna.finish()).id

        await anna.open_lobby(friends)
        await anna.use_as_table()
        if is_late:
            await anna.start_alone()
        await anna.ask_as_phone(PHONE, "Anna", await code_of(anna))
        if is_late:
            (request,) = (await anna.view(lambda view: view.join_requests)).join_requests
            assert not request.approved
            await anna.approve("Anna")
        else:
            await anna.lobby(lambda lobby: lobby.agreement.phones)
            await anna.start_alone()
            await anna.ask_as_phone(PHONE, "Anna", await code_of(anna))  # As its page does.
        await roll_as_phone(anna)
        await anna.control.call(RemovePlayer("Anna"))
        roster = load_roster(anna.data_dir.roster(bytes.fromhex(friends)))
        assert [entry.guest for entry in roster.removed] == [1]
        await anna.control.call(LetBack("Anna"))
        assert games_played(await anna.finish()) == [("Anna", 2)]

        await anna.restart()
        assert (await anna.open_lobby(friends)).is_table
        await anna.use_as_table(on=False)
        await anna.start_alone()
        await play_rolls(anna.control, 1)
        assert games_played(await anna.finish()) == [("Anna", 3)]


async def test_table_stays_one_after_continue_and_a_restart_and_is_listed_once_it_bets(
    tmp_path: Path,
) -> None:
    async with party(tmp_path) as group:
        anna, ben = [await app_of(group, tmp_path, name) for name in (LONG_NAME, "Ben")]
        ben.home.join("Ben", (await anna.open_lobby()).link, "")
        lobby = await ben.lobby(lambda lobby: len(lobby.agreement.computers) == 2)
        await ben.control.call(AgreeToLobby(lobby.agreement.shown))
        await anna.use_as_table()
        await ben.sees(lambda state: state.lobby and state.lobby.is_table)
        await anna.control.call(StartGame((await anna.lobby()).agreement.shown))
        lobby = await ben.lobby(lambda lobby: lobby.agreement.must_confirm)
        await ben.control.call(AgreeToLobby(lobby.agreement.shown))
        for app, is_table in (anna, True), (ben, False):
            assert (await app.sees(lambda state: state.stage == "table")).is_table == is_table
        await play_rolls(ben.control, 1)
        standings = await ben.control.call(GetStandings())
        assert [row.name for row in standings.game.players] == ["Ben"]
        assert await counted_players(ben) == 1

        first = (await anna.view(lambda view: view.rolls)).chain
        await anna.control.call(RemovePlayer("Ben"))
        view = await anna.view(lambda view: view.chain != first)
        assert [player.is_table for player in view.players if not player.removed] == [True]
        await anna.restart()
        assert (await anna.sees(lambda state: state.stage == "table")).is_table
        await anna.control.submit([Sit(0)])
        await play_rolls(anna.control, 1)
        assert await counted_players(anna) == 1
        names = {row.name for row in (await anna.finish()).people}
        assert names == {"Annabella Maria (table)", "Ben"}
        assert (await anna.open_lobby()).is_table, "also at the table of a new group"


async def counted_players(player: AppPlayer) -> int:
    state = msgspec.to_builtins(await GetTable().handle(player.home.caller()))
    return int(state["totals"]["players"])


async def test_home_counts_only_the_owners_row_for_a_table_with_a_shortened_name(
    tmp_path: Path,
) -> None:
    async with party(tmp_path) as group:
        anna = await app_of(group, tmp_path, LONG_NAME)
        me = anna.keys.identity.public_key
        nets = {table_nickname(LONG_NAME): 0, LONG_NAME: 30, f"{LONG_NAME}/false": 900}
        result = result_of("first", nets)
        table, *phones = result.summary.players
        summary = replace(result.summary, players=(replace(table, identity=me), *phones))
        ResultStore(anna.data_dir.results, me).add(replace(result, summary=summary), Source.OWN)
        await anna.restart()
        (listed,) = anna.home.state.value.groups
        assert listed.people[listed.me].name == LONG_NAME


async def test_home_counts_the_owners_phone_under_a_new_name(tmp_path):
    async with party(tmp_path) as group:
        anna = await app_of(group, tmp_path, "Anna")
        me = anna.keys.identity.public_key
        store = ResultStore(anna.data_dir.results, me)
        for height, name in enumerate(("Anna", "Annie"), 1):
            result = result_of(name, {"Anna (table)": 0, "Anna": 30}, height=height)
            table, phone = result.summary.players
            players = replace(table, identity=me, color=NO_COLOR), replace(phone, name=name)
            store.add(replace(result, summary=replace(result.summary, players=players)), Source.OWN)
        await anna.restart()
        (listed,) = anna.home.state.value.groups
        assert (listed.me, listed.people[0].name) == (0, "Annie")


async def test_phones_start_the_next_match_at_a_computer_that_is_the_table(tmp_path: Path) -> None:
    async def play(guest: Guest) -> None:
        await take_seat(guest)
        ended = await play_to_the_end(guest)
        assert (await take_seat(guest))["chain"] != ended["chain"]

    async with trio.open_nursery() as nursery:  # A match can outlast the time limit of a `party`.
        anna = AppPlayer(tmp_path, nursery, "Anna")
        await anna.start()
        address = (await anna.open_lobby(hands="1")).address
        await anna.use_as_table()
        guests = [Guest(number, (address, (await code_of(anna)).hex()), "") for number in range(2)]
        for guest in guests:
            nursery.start_soon(guest.phone.run)
        await anna.lobby(lambda lobby: len(lobby.agreement.phones) == 2)
        await anna.start_alone()
        async with trio.open_nursery() as phones:
            for guest in guests:
                phones.start_soon(play, guest)
        assert [player.seated for player in (await anna.view()).players] == [False, True, True]
        nursery.cancel_scope.cancel()


@pytest.mark.real_os("the check has to last, and a simulated thread takes no time")
async def test_host_and_joiner_are_told_that_unusual_rules_are_being_checked(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    may_end = threading.Semaphore(0)

    def check_slowly(*_rules: object) -> None:
        assert may_end.acquire(timeout=TIMEOUT_SECONDS)

    async def end_check_once_shown(player: AppPlayer, stage: str) -> None:
        await player.sees(lambda state: (state.stage, state.progress) == (stage, CHECKING_EDGES))
        may_end.release()

    monkeypatch.setattr("node.game.registry.validate_house_edge", check_slowly)
    async with party(tmp_path) as group:
        anna, ben = [await app_of(group, tmp_path, name) for name in ("Anna", "Ben")]
        group.nursery.start_soon(end_check_once_shown, anna, "home")
        group.nursery.start_soon(end_check_once_shown, ben, "lobby")
        ben.home.join("Ben", (await anna.open_lobby(field_2="3")).link, "")
        await start(anna, ben)
        assert (await ben.sees(lambda state: state.stage == "table")).progress == ""


async def test_computer_can_decline_to_serve_phones_before_and_after_the_start(
    tmp_path: Path,
) -> None:
    async def join_and_decline(player: AppPlayer) -> None:
        player.home.join(player.name, lobby.link, "")
        await player.sees(lambda state: state.backs_up_phones)
        await AllowPhones(allows=False).handle(player.home.caller())
        await player.sees(lambda state: state.backs_up_phones is False)

    async with party(tmp_path) as group:
        anna, ben, carla = [await app_of(group, tmp_path, n) for n in ("Anna", "Ben", "Carla")]
        lobby = await anna.open_lobby()
        assert anna.home.state.value.backs_up_phones is None
        await join_and_decline(ben)
        await start(anna, ben)
        await join_and_decline(carla)
        for player in anna, ben:
            await player.approve("Carla")
        for player in ben, carla:
            await player.view()
            assert load_roster(player.data_dir.roster(bytes.fromhex(lobby.group))).declines_phones
