"""The app's main loop: it shows Home, runs one activity, and returns to Home.

An activity is a lobby and its game, a resumed game, or a practice table. A request from the page is
validated at once and changes nothing if it is refused. The activity then runs in the main loop,
because an HTTP handler can be canceled at any time.
"""

import traceback
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import TypeAlias

import click
import msgspec
import trio

from node.admission.join import report_version
from node.admission.lobby import host as host_lobby
from node.admission.lobby_messages import LobbyView
from node.app.app_lobby import HostedLobby, NearbyTables, joined_lobby_state, joining_progress
from node.app.demo_table import DemoPlan, demo_directory, open_table, practice_plan, prepare
from node.app.signals import unwrap_operator_error
from node.cli.init import parse_nickname, player_config, player_keys
from node.cli.play import DEFAULT_SEAT, SeatOptions, run_seat
from node.cli.seating import (
    LocalPlayer,
    NewTable,
    host_table,
    invited_table,
    join_table,
    make_current,
    read_games,
)
from node.cli.web import add_gateway, offer_guests, served_table, table_feed
from node.control.control_socket import open_control
from node.errors import OperatorError, printable_line
from node.group.result_store import ResultStore
from node.network.invite import Invite, OtherRulesError, parse_invite
from node.network.site_link import internet_notice
from node.offline.stored_games import StoredGame, latest_game
from node.offline.stored_reports import StoredReports
from node.runtime.clock import wall_clock_ms
from node.settings.new_table import TableForm, TableRequest, table_form, table_settings
from node.storage.app_settings import load_app_settings, update_app_settings
from node.storage.config import Config, DataDir, require_no_links, require_not_exported
from node.storage.files import is_locked
from node.storage.internet import InternetOptions, choose_internet
from node.storage.keystore import Keys
from node.storage.table_file import Table
from node.terminal.status_text import as_sentence
from node.web.app_server import AppServer, JoinTableRequest, PracticeRequest, ResumeRequest
from node.web.app_state import AppFeed, EarlierGame
from node.web.feed import TableFeed
from node.web.guests import DEFAULT_GUEST_SEATS, GuestServer

Activity: TypeAlias = Callable[[], Awaitable[str]]
"""Runs until the player is no longer at a table, and returns a sentence for Home, or ""."""

GAMES_LISTED = 100
"""Number of earlier games on Home. `bitcraps tables` lists all of them."""
LOCK_POLL_SECONDS = 0.5
STOPPED_CHECKS = 4
"""How often in a row another process's node must be gone. It restarts briefly between games."""
UNEXPECTED_ERROR = "BitCraps stopped because of a bug; the terminal has the details to report."


class Launcher:
    """Carries out the page's `AppActions` for the player in one data directory."""

    def __init__(
        self, data_dir: DataDir, token: str, keys: Keys | None, internet: InternetOptions
    ) -> None:
        """Create the app and its server. Pass `keys` if the player has typed their passphrase."""
        self._data_dir = data_dir
        self._unlocked_keys, self._internet = keys, internet
        self._app = AppFeed()
        self._app.update(stage="joining", has_home=True, nickname=_saved_nickname(data_dir))
        self.server = AppServer(
            table_feed(data_dir), token, self._app, self, StoredReports(data_dir)
        )
        self._nearby = NearbyTables(lambda: self._app.update(nearby=self._nearby.listing()))
        self._lobby: HostedLobby | None = None
        self._results = ResultStore(data_dir.results, b"")
        self._games: list[StoredGame] = []
        self._send_activity, self._activities = trio.open_memory_channel[Activity](1)
        self._activity_scope = trio.CancelScope()
        self._at_home = trio.Event()

    async def run(
        self,
        first: Activity | None = None,
        task_status: "trio.TaskStatus[None]" = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Run activities until canceled, starting with `first` if it is given.

        Otherwise, the app shows a node that is already running, or resumes an interrupted game.
        """
        if first is None and await _has_running_node(self._data_dir):
            first = self._show_other_node
        else:
            await self._show_home("")
        if first is not None:
            self._begin(first, "Opening the table…")
        elif load_app_settings(self._data_dir).is_playing:
            for game in self._games:
                if game.is_current and game.unfinished_table is not None:
                    self.resume(ResumeRequest(game.chain_id.hex()))
        task_status.started()
        while True:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._nearby.run)
                activity = await self._activities.receive()
                nursery.cancel_scope.cancel()
            message = await self._run_activity(activity)
            await trio.lowlevel.checkpoint()  # If the app is stopping, it resumes the game later.
            with suppress(OperatorError):
                update_app_settings(self._data_dir, is_playing=False)
            await self._show_home(message)

    async def _run_activity(self, activity: Activity) -> str:
        try:
            with self._activity_scope:
                return await activity()
        except Exception as error:  # noqa: BLE001  # The page must outlive a failed node.
            cause = unwrap_operator_error(ExceptionGroup("the activity failed", [error]))
            if isinstance(cause, OperatorError):
                return _report(cause)
            traceback.print_exception(error)
            return UNEXPECTED_ERROR
        return ""

    async def _show_home(self, message: str) -> None:
        games: tuple[EarlierGame, ...] = ()
        try:
            games = await trio.to_thread.run_sync(self._load_games)
        except OperatorError as error:
            message = message or _report(error)
        self._app.update(
            stage="home", error=message, progress="", practice=False, lobby=None, games=games
        )
        self._at_home.set()

    def _load_games(self) -> tuple[EarlierGame, ...]:
        keys = self._keys() if self._data_dir.table_ids() else None
        self._results, self._games = read_games(self._data_dir, keys)
        identity = keys.identity.public_key if keys else b""
        newest = [game for game in reversed(self._games) if game.group][:GAMES_LISTED]
        return tuple(_describe_game(game, identity) for game in newest)

    def _keys(self, nickname: str | None = None) -> Keys:
        """Return the player's keys. A new player is created with `nickname`."""
        if self._unlocked_keys is None:
            config = player_config(self._data_dir, nickname, None, (), ask=False)
            return player_keys(self._data_dir, config)
        require_no_links(self._data_dir)
        require_not_exported(self._data_dir)
        return self._unlocked_keys

    def _player(self, nickname: str | None) -> LocalPlayer:
        """Return the player, creating one if necessary, and remember their nickname."""
        config = player_config(self._data_dir, nickname, None, (), ask=False)
        config = replace(config, internet=self._internet.over(config.internet))
        player = LocalPlayer(self._data_dir, self._keys(nickname), config)
        if nickname is not None:
            self._remember(config.nickname)
        return player

    def _remember(self, nickname: str) -> None:
        update_app_settings(self._data_dir, nickname=nickname)
        self._app.update(nickname=nickname)

    def _require_home(self) -> None:
        if self._app.state.stage != "home":
            raise OperatorError("you already have a table open: go to Home first")

    def _begin(self, activity: Activity, progress: str) -> None:
        self._activity_scope, self._at_home = trio.CancelScope(), trio.Event()
        self._send_activity.send_nowait(activity)
        self._app.update(
            stage="joining", progress=progress, error="", games=(), nearby=(), internet_notice=""
        )

    def table_form(self) -> TableForm:
        """Return the New table form, with this player's settings for internet play."""
        form, is_on = table_form(), False
        try:
            config = player_config(self._data_dir, None, None, (), ask=False)
            saved = self._internet.over(config.internet)
            is_on = bool(saved.enabled)
            internet = choose_internet(InternetOptions(enabled=True), saved, is_new_table=True)
            notice = internet_notice(internet, is_host=True)
        except OperatorError as error:
            notice = as_sentence(str(error))
        defaults = msgspec.structs.replace(form.defaults, internet=is_on)
        return replace(form, defaults=defaults, internet_notice=notice)

    async def create_table(self, request: TableRequest) -> None:
        """Begin to open a lobby. A table with an earlier game's name belongs to the same group."""

        def show_progress(text: str) -> None:
            if self._app.state.stage == "home":  # Another tab may have begun an activity.
                self._app.update(progress=text)

        self._require_home()
        name, params = await trio.to_thread.run_sync(
            table_settings, request, lambda text: trio.from_thread.run_sync(show_progress, text)
        )
        self._require_home()
        last = latest_game(self._games, name)
        plan = NewTable(
            name=name,
            params=params,
            group=last.group if last else None,
            previous=last.chain_id if last else b"",
        )
        seat = replace(DEFAULT_SEAT, internet=InternetOptions(enabled=request.internet))
        player = self._player(request.nickname)
        self._begin(partial(self._host, player, plan, seat), "Opening the table…")

    def join(self, request: JoinTableRequest) -> None:
        """Begin to join a table, or to return to it if the player already has it."""
        self._require_home()
        try:
            invite = (
                self._nearby.invite(request.nearby) if request.nearby else _parse_link(request.link)
            )
        except OtherRulesError as error:
            config = player_config(self._data_dir, request.nickname, None, (), ask=False)
            config = replace(config, internet=self._internet.over(config.internet))
            self._begin(partial(_refuse_version, config, error), "")
            return
        stored = invited_table(self._games, invite)
        player = self._player(request.nickname)
        if stored is None:
            self._begin(partial(self._join, player, invite), "Looking for the table…")
        else:
            self._begin(partial(self._return_to, player, stored, invite), "Returning to the table…")
        self._app.update(internet_notice=internet_notice(invite.internet, is_host=False))

    def resume(self, request: ResumeRequest) -> None:
        """Begin to return to an unfinished game."""
        self._require_home()
        tables = {game.chain_id.hex(): game.unfinished_table for game in self._games}
        if (table := tables.get(request.id)) is None:
            raise OperatorError("that game has ended or was deleted: open a new table instead")
        self._begin(partial(self._return_to, self._player(None), table), "Returning to the table…")

    def practice(self, request: PracticeRequest) -> None:
        """Begin to open a practice table. It has its own keys, and leaves no result."""
        self._require_home()
        nickname = parse_nickname(request.nickname) if request.nickname else None
        if nickname is not None:
            self._remember(nickname)

        async def play() -> str:
            with demo_directory(None) as root:
                return await self.run_practice(practice_plan(root, nickname))

        self._begin(play, "Seating the bots…")

    async def go_home(self) -> None:
        """Stop the lobby or the node, and wait until the app is at Home. The seat is kept."""
        self._activity_scope.cancel()
        await self._at_home.wait()
        self._app.update(error="")

    def start_game(self) -> None:
        """Start the game with the players who are in the hosted lobby."""
        self._hosted_lobby().start()

    def decide(self, request_id: str, *, approve: bool) -> None:
        """Approve or decline a request to join the hosted lobby."""
        self._hosted_lobby().decide(request_id, approve=approve)

    def _hosted_lobby(self) -> HostedLobby:
        if self._lobby is None or self._app.state.stage != "lobby":
            raise OperatorError("you are not hosting a lobby")
        return self._lobby

    async def _host(self, player: LocalPlayer, plan: NewTable, seat: SeatOptions) -> str:
        def show() -> None:
            if (state := lobby.state()) is not None:
                self._app.update(stage="lobby", lobby=state, progress="")

        def on_change(view: LobbyView) -> None:
            add_gateway(guests, view.internet, player.keys)
            lobby.show(view)

        async with offer_guests(self.server, self._data_dir) as guests:
            guests.app.update(stage="lobby")
            await self._start_guest_server()
            self._lobby = lobby = HostedLobby(guests, player.keys.identity.public_key, show)
            try:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(lobby.run)
                    table = await host_table(
                        player, plan, seat, on_change=on_change, start=lobby.start,
                        run_lobby=partial(host_lobby, on_open=lobby.attach),
                    )  # fmt: skip
                    nursery.cancel_scope.cancel()
            finally:
                self._lobby = None
            return await self._play(player, table, guests)

    async def _join(self, player: LocalPlayer, invite: Invite) -> str:
        seat = DEFAULT_SEAT

        def show(view: LobbyView) -> None:
            nonlocal seat
            seat = replace(seat, lobby_guests=view.guests)
            if (state := joined_lobby_state(view, player.config.nickname)) is None:
                self._app.update(stage="joining", lobby=None, progress=joining_progress(view))
            else:
                self._app.update(stage="lobby", lobby=state, progress="")

        table = await join_table(
            player, invite, DEFAULT_SEAT, self._results,
            on_change=show, on_wait=lambda text: self._app.update(progress=text),
        )  # fmt: skip
        async with offer_guests(self.server, self._data_dir) as guests:
            return await self._play(player, table, guests, seat)

    async def _return_to(
        self, player: LocalPlayer, table: Table, invite: Invite | None = None
    ) -> str:
        make_current(self._data_dir, table, invite, player.keys)
        async with offer_guests(self.server, self._data_dir) as guests:
            if load_app_settings(self._data_dir).guest_group == table.descriptor.group:
                await self._start_guest_server()
            return await self._play(player, table, guests)

    async def _start_guest_server(self) -> None:
        with suppress(OperatorError):  # Without a network, the game continues without phones.
            await self.server.start_guest_server(DEFAULT_GUEST_SEATS)

    async def _play(
        self,
        player: LocalPlayer,
        table: Table,
        guests: GuestServer,
        seat: SeatOptions = DEFAULT_SEAT,
    ) -> str:
        async def show_table() -> None:
            await _connect(self.server.feed, self._data_dir)
            if guests.feed.guest_address:
                await _connect(guests.feed, self._data_dir)
            guests.app.update(stage="table")
            self._app.update(stage="table", lobby=None, progress="")
            await guests.is_open.wait()  # The player may start the guest server at any time.
            with suppress(OperatorError):
                update_app_settings(self._data_dir, guest_group=table.descriptor.group)

        update_app_settings(self._data_dir, is_playing=True, used_ms=wall_clock_ms())
        async with trio.open_nursery() as nursery:
            await run_seat(
                self._data_dir, table, player.keys, player.config, seat,
                interactive=False, on_started=partial(nursery.start_soon, show_table),
                guest_server=guests,
            )  # fmt: skip
            nursery.cancel_scope.cancel()
        return f"You have left {table.descriptor.name}."

    async def _show_other_node(self) -> str:
        """Show the table of a node that a terminal command runs, until that node stops."""
        async with offer_guests(self.server, self._data_dir):
            self._app.update(stage="table", progress="")
            stopped_checks = 0
            while stopped_checks < STOPPED_CHECKS:
                await trio.sleep(LOCK_POLL_SECONDS)
                stopped_checks = 0 if is_locked(self._data_dir.root) else stopped_checks + 1
        return "The command that ran your table has stopped."

    async def run_practice(
        self, plan: DemoPlan, also_run: Callable[[DataDir], Awaitable[None]] | None = None
    ) -> str:
        """Run a table of bots until the player's node stops. `also_run` gets its data directory."""
        self._app.update(practice=True)
        *_, own = nodes = prepare(plan)
        async with (
            open_table(plan, nodes),
            offer_guests(self.server, own.data_dir),
            trio.open_nursery() as nursery,
        ):
            await _connect(self.server.feed, own.data_dir)
            self._app.update(stage="table", progress="")
            if also_run is not None:
                nursery.start_soon(also_run, own.data_dir)
            assert own.process is not None, "the table is open"
            if await own.process.wait():
                raise OperatorError("the practice table has stopped: open a new one")
            nursery.cancel_scope.cancel()
        return "You have left the practice table."


async def _has_running_node(data_dir: DataDir) -> bool:
    with suppress(OperatorError):
        async with await open_control(data_dir.root):
            return True
    return False


def _parse_link(text: str) -> Invite:
    """Return the invite in a pasted link or message. Raises `OperatorError`."""
    if ("#invite=" in text or "#node=" in text) and "table=" not in text:
        raise OperatorError(
            "this link is for phones: open it in a browser, or ask the host to copy the full link"
        )
    return parse_invite(text)


async def _refuse_version(config: Config, error: OtherRulesError) -> str:
    """Let the host know that a player with another version has tried to join, then fail."""
    if not config.internet.relay_only:
        await report_version(config.nickname, error.invite)
    raise error


async def _connect(feed: TableFeed, data_dir: DataDir) -> None:
    await feed.connect_to(data_dir.root, partial(served_table, data_dir))


def _saved_nickname(data_dir: DataDir) -> str:
    """Return the name last entered, or else the one in the settings, or else the user name."""
    with suppress(OperatorError):
        last_entered = load_app_settings(data_dir).nickname or None
        return player_config(data_dir, last_entered, None, (), ask=False).nickname
    return ""


def _report(error: OperatorError) -> str:
    """Print an error as a sentence, and return that."""
    sentence = as_sentence(printable_line(str(error)))
    click.echo(sentence, err=True)
    return sentence


def _describe_game(game: StoredGame, identity: bytes) -> EarlierGame:
    players = game.summary.players if game.summary else ()
    founders = len(game.table.descriptor.members) if game.table else 0
    return EarlierGame(
        id=game.chain_id.hex(),
        group=game.group.hex(),
        name=game.name,
        date_ms=game.time_ms,
        players=len(players) or founders,
        net=sum(player.net for player in players if player.identity == identity),
        can_resume=game.unfinished_table is not None,
        has_result=game.summary is not None,
    )
