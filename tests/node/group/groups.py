"""Real nodes of one group in the test's process, driven as their players would drive them."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
import trio
from msgspec.structs import replace

from consensus.encoding import digest
from node.control.control import Control
from node.control.requests import (
    AgreeToLobby,
    ApproveComputers,
    DecideRequest,
    GetInvite,
    NextGame,
    StartGame,
)
from node.errors import NoTableError, OperatorError
from node.game.operations import Roll
from node.game.params import TIMER_MS_MAX, GameParams, encode_params
from node.group.roles.lobby_host import NewTable
from node.group.stored_tables import store_new_table
from node.lifecycle.node import AtHome, Hosting, Joining, Node, NodeOptions
from node.lifecycle.open_table import OpenTable
from node.network.invite import Invite, parse_invite
from node.replica.genesis import Join
from node.replica.membership import EndGame
from node.storage.config import Config, DataDir
from node.storage.keystore import Keys
from node.storage.table_file import Table, member_of, sign_join
from node.views.lobby import LobbyView
from node.views.table import TableView
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.harness.ports import free_address, on_host_of

PARAMS = GameParams(
    buy_in=1_000, betting_min_ms=0, betting_max_ms=TIMER_MS_MAX, absent_ms=TIMER_MS_MAX
)
PLAN = NewTable(name="Friday", params=encode_params(PARAMS))


class Player:
    """A person with an app. `device` tells their computers apart."""

    def __init__(self, root: Path, nursery: trio.Nursery, name: str, device: str = "") -> None:
        self.name, self._nursery = name, nursery
        self.keys = Keys(digest("test", f"{name}{device}".encode()))
        self.data_dir = DataDir(root / f"{name}{device}")
        self.data_dir.root.mkdir(exist_ok=True)
        self.config = Config(nickname=name, listen=free_address())

    async def start(self, options: NodeOptions | None = None) -> None:
        """Start the app, at Home."""
        self.node = Node(self.data_dir, replace(options or NodeOptions(), has_home=True), self.keys)
        self.control = Control(self.node)

        async def run(task_status: trio.TaskStatus[None]) -> None:
            async with self.node.running():
                task_status.started()
                await trio.sleep_forever()

        with on_host_of(self.config.listen.port):
            await self._nursery.start(run)

    async def go_home(self) -> None:
        """Close the table without leaving it, which looks like a crash to the others."""
        self.node.go_home()
        await self.node.stage.wait_for(lambda stage: isinstance(stage, AtHome))

    async def error(self) -> str:
        """Wait until the node is back at Home, and return why."""
        stage = await self.node.stage.wait_for(lambda stage: isinstance(stage, AtHome))
        assert isinstance(stage, AtHome)
        return str(stage.error)

    async def host(self, plan: NewTable | None = None) -> str:
        """Open a lobby, and return its link."""
        self.node.host(self.config, plan or NewTable(name="Friday", params=encode_params(PARAMS)))
        return (await self.lobby()).invite

    def join(self, link: str) -> None:
        self.node.join(self.config, parse_invite(link))

    async def link(self) -> str:
        return (await self.control.call(GetInvite())).invite

    async def lobby(self, condition: Callable[[LobbyView], object] = bool) -> LobbyView:
        """Wait until the player is in a lobby that satisfies `condition`."""
        while True:
            stage = self.node.stage.value
            assert not isinstance(stage, AtHome), stage
            if isinstance(stage, Hosting | Joining) and stage.lobby and condition(stage.lobby):
                return stage.lobby
            await self.node.stage.changed.wait()

    async def view(self, condition: Callable[[TableView], object] = bool) -> TableView:
        """Wait until the player is a member of a table whose view satisfies `condition`."""
        while True:
            assert not isinstance(self.node.stage.value, AtHome), self.node.stage.value
            try:
                return await self.control.wait_for_view(lambda v: v.me >= 0 and bool(condition(v)))
            except NoTableError:
                await self.node.stage.changed.wait()

    async def approve(self, name: str) -> None:
        view = await self.view(lambda view: any(r.name == name for r in view.join_requests))
        (request,) = (request for request in view.join_requests if request.name == name)
        await self.control.call(DecideRequest(request.id, "approve"))

    async def approve_computers(self):
        """Answer the question about the computers that are already at the table."""
        view = await self.view(lambda view: view.unapproved)
        await self.control.call(ApproveComputers(tuple(each.key for each in view.unapproved)))

    async def agree(self) -> None:
        """Click on the next game that the screen offers."""
        next_game = (await self.view(lambda view: view.next_game.offer)).next_game
        await self.control.call(
            NextGame(offer=next_game.offer, shown=next_game.shown, without=next_game.without)
        )

    async def ask_as_phone(
        self, phone: Keys, name: str, secret: bytes = b"", address: str = "192.0.2.7"
    ) -> object:
        """Pass a phone's request to this node, as its guest server does. Return the outcome."""
        driver = await self.node.driver()
        driver.group.serve_phones(serves=True)
        facts = driver.group.admission_facts()
        assert facts is not None
        envelope = sign_join(phone, facts.chain_id, Join(member_of(phone, name), guest=1))
        return driver.requests.receive_phone(envelope, address, secret, withdraws=False)


class Party:
    """Creates players, and plays the steps that most tests begin with."""

    def __init__(self, root: Path, nursery: trio.Nursery) -> None:
        self.root, self.nursery = root, nursery

    async def player(
        self, name: str, device: str = "", options: NodeOptions | None = None
    ) -> Player:
        player = Player(self.root, self.nursery, name, device)
        await player.start(options)
        return player

    async def table(self, *names: str) -> list[Player]:
        """Found a table by clicks, with the first player as its host."""
        host, *others = players = [await self.player(name) for name in names]
        link = await host.host()
        for player in others:
            player.join(link)
        await start(host, *others)
        return players


async def start(host: Player, *others: Player) -> None:
    """Press Ready and Start once everyone is in the lobby, and wait until all are linked."""
    count = 1 + len(others)
    for player in others:
        lobby = await player.lobby(lambda lobby: len(lobby.agreement.computers) == count)
        await player.control.call(AgreeToLobby(lobby.agreement.shown))
    lobby = await host.lobby(lambda lobby: len(lobby.agreement.computers) == count)
    await host.control.call(StartGame(lobby.agreement.shown))
    await together(host, *others)
    await until_playing(host, *others)


async def until_playing(*players: Player) -> None:
    """Wait until no screen offers a next game. Before its links are up, a table looks stopped."""
    for player in players:
        await player.view(lambda view: not view.next_game.is_possible)


async def together(*players: Player, after: str = "") -> TableView:
    """Wait until the players are linked at one table other than `after`, and return a view."""
    names = {player.name for player in players}

    def is_linked(view: TableView) -> bool:
        linked = linked_names(view).difference(view.offline)
        return view.chain != after and names <= linked | {view.own.name}

    views = [await player.view(is_linked) for player in players]
    assert len({view.chain for view in views}) == 1
    return views[0]


async def continue_with(*players: Player) -> TableView:
    """Press Continue once each screen lists just these computers, and return a new view."""
    names, old = {player.name for player in players}, (await players[0].view()).chain

    def lists_them(view: TableView) -> bool:
        # A screen can be left over from an earlier outage, although its absent players are linked.
        present = linked_names(view) - {*view.removed_names}
        return {*view.next_game.computers} == names and present <= names

    asked = [await player.view(lists_them) for player in players]
    # While one link replaces another, the latest screen lacks that peer.
    for player, view in zip(players, asked, strict=True):
        await player.control.call(NextGame(shown=view.next_game.shown))
    view = await together(*players, after=old)
    await until_playing(*players)
    return view


async def roll(shooter: Player) -> None:
    """Close betting, as soon as the validators have dealt."""
    while (await shooter.control.submit((Roll(0),)))[0].receipt.code:  # noqa: ASYNC110
        await trio.sleep(0.05)


async def end_game(*players: Player) -> str:
    """Vote to end the game, wait until everyone may play again, and return the table's id."""
    for player in players[: len(players) // 2 + 1]:
        await player.control.submit((EndGame(),))
    for player in players:
        await player.view(lambda view: len(view.next_game.computers) == len(players))
    return (await players[0].view()).chain


@asynccontextmanager
async def party(root: Path) -> AsyncIterator[Party]:
    """Yield a party whose nodes stop on exit."""
    with trio.fail_after(TIMEOUT_SECONDS):
        async with trio.open_nursery() as nursery:
            yield Party(root, nursery)
            nursery.cancel_scope.cancel()


async def open_lobby_or_table(group: Party, *, has_started: bool = False) -> tuple[Player, Invite]:
    ann = await group.player("Ann")
    invite = parse_invite(await ann.host())
    if has_started:
        await start(ann)
    return ann, invite


def player_names(view: TableView) -> list[str]:
    return sorted(player.name for player in view.players if not player.removed)


def linked_names(view: TableView) -> set[str]:
    return {p.name for p, link in zip(view.players, view.connections, strict=True) if link}


def table_of(player: Player) -> OpenTable:
    assert player.node.table is not None
    return player.node.table


async def code_of(player: Player) -> bytes:
    return (await player.node.driver()).group.secret


def crash_when_storing(player: Player, patch: pytest.MonkeyPatch, *, has_stored: bool) -> None:
    """End the player's activity just before or after its next table is stored."""

    def store_or_crash(data_dir: DataDir, table: Table, **options: Any) -> None:
        if data_dir != player.data_dir or has_stored:
            store_new_table(data_dir, table, **options)
        if data_dir == player.data_dir:
            raise OperatorError("the battery is empty")

    patch.setattr("node.group.driver.store_new_table", store_or_crash)
