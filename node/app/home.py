"""Home: the screen from which the app's player opens, joins and resumes tables, or practices.

A request from the page is validated at once, and changes nothing if it is refused. The work that
an accepted request starts runs in other tasks, because an HTTP handler can be cancelled at any
time.
"""

import traceback
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import TypeAlias

import trio
from msgspec.structs import replace

from node.app.demo_table import MATCH_RULES, DemoPlan, practice_plan, practice_table
from node.app.group_places import GroupPlaces
from node.app.home_groups import describe_groups
from node.app.nearby import NearbyTables
from node.app.page import NodePages, OwnerPage
from node.clock import wall_clock_ms
from node.control.api import Route
from node.errors import (
    UNEXPECTED_ERROR,
    ErrorCode,
    OperatorError,
    describe_error,
    invalid_input,
    is_explained,
    printable_line,
    unwrap_operator_error,
)
from node.game.params import with_newest_rules
from node.group.roles.lobby_host import NewTable
from node.lifecycle.node import AtHome, AtTable, Node
from node.network.interfaces import ADDRESS_POLL_SECONDS, local_addresses
from node.network.invite import Invite, OtherRulesError, parse_invite
from node.network.invite_dialing import report_version
from node.network.mdns import DiscoveredTable
from node.recording.log_setup import log_failure
from node.results.stored_games import (
    StoredGame,
    find_group,
    hides_address,
    previous_params,
    relay_only_choice,
)
from node.settings.new_table import TableForm, TableRequest, request_for, table_form, table_settings
from node.storage.app_settings import load_app_settings, update_app_settings
from node.storage.config import Config, DataDir
from node.storage.folder import kept_or_temporary
from node.storage.internet import InternetOptions, choose_internet, internet_notice
from node.storage.player import parse_nickname, player_config
from node.storage.stored_lobby import StoredLobby, load_lobby
from node.storage.table_file import OtherVersionError, Table
from node.texts import Text, Wording
from node.views.wording import as_sentence
from node.web.guests.server import GuestServer
from node.web.state.app_state import HomeGroup

AwayTask: TypeAlias = Callable[[], Awaitable[None]]
"""A task that runs while the page shows a lobby or a table instead of Home.

If it raises an error, the page returns to Home and shows that error.
"""


class Home(OwnerPage):
    """The server side of the app's web page. It adds the Home (start) screen to `OwnerPage`.

    Each method that carries out a request raises `OperatorError` to refuse it.
    """

    def __init__(self, node: Node, routes: Sequence[Route], nursery: trio.Nursery) -> None:
        """Create the app's web page. Call `start` before `link`, which returns the page's URL."""
        super().__init__(node, routes, nursery)
        self._data_dir = node.data_dir
        self._update(nickname=_saved_nickname(node.data_dir))
        self._nearby = NearbyTables(self._show_nearby)
        self._places = GroupPlaces(node, self._show_places)
        self._games: list[StoredGame] = []
        self._send_away_task, self._away_tasks = trio.open_memory_channel[AwayTask](1)
        self._away_task_scope = trio.CancelScope()

    async def start(self, *, resumes: bool) -> None:
        """Show the app's Home screen. With `resumes`, reopen the last lobby or game, if open."""
        await self._show_home("")
        self._nursery.start_soon(self._run_away_tasks)
        self._nursery.start_soon(self._node.for_each_activity, self._serve_activity)
        if resumes:
            try:
                self._reopen_last()
            except OperatorError as error:
                self._update(error=self._report(error))

    def _reopen_last(self) -> None:
        lobby = load_lobby(self._data_dir)
        if lobby is not None and lobby.in_app and lobby.can_reopen(self._data_dir):
            self._reopen(lobby)
        elif load_app_settings(self._data_dir).is_playing:
            for game in self._games:
                if game.is_current and self._table_to_resume(game) is not None:
                    self.resume(game.chain_id.hex())
                elif (
                    game.is_current and game.error and not isinstance(game.error, OtherVersionError)
                ):
                    self._update(error=self._report(game.error))

    def _reopen(self, lobby: StoredLobby) -> None:
        plan = NewTable(
            name=lobby.name, params=with_newest_rules(lobby.params),
            internet=InternetOptions(enabled=bool(lobby.internet)),
            group=None if lobby.is_first else lobby.group, previous=lobby.previous,
            keeps_stacks=lobby.keeps_stacks,
        )  # fmt: skip
        try:
            self._host(self._config(_saved_nickname(self._data_dir) or None), plan)
        except OperatorError as error:
            self._update(error=self._report(error))
        if (group := self._node.group) is not None and group.roster.declines_phones:
            self._opens_guests = False

    def _show_nearby(self) -> None:
        self._update(nearby=self._nearby.listing(), nearby_problem=self._nearby.problem)

    def _show_places(self) -> None:
        if self.state.value.stage == "home":
            self._update(group_places=self._places.listing())

    async def _run_away_tasks(self) -> None:
        while True:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(
                    self._nearby.run, self._scan_bluetooth, self._node.uses_bluetooth
                )
                nursery.start_soon(self._places.run, self._nearby.on_network)
                nursery.start_soon(self._follow_decisions)
                away_task = await self._away_tasks.receive()
                nursery.cancel_scope.cancel()
            message: Wording = ""
            try:
                with self._away_task_scope:
                    await away_task()
            except Exception as error:  # noqa: BLE001  # The page must outlive a failed table.
                message = self._report(unwrap_operator_error(error))
            # If the app is stopping, this wait does not end, and the app resumes the game later.
            await self._node.stage.wait_for(lambda stage: isinstance(stage, AtHome))
            await trio.lowlevel.checkpoint()
            with suppress(OperatorError):
                update_app_settings(self._data_dir, is_playing=False)
            await self._show_home(message)

    async def _scan_bluetooth(self) -> tuple[DiscoveredTable, ...]:
        """Scan for tables in Bluetooth range, but only while the app is in a visible browser tab.

        Otherwise return no tables, because a scan costs power and slows down games that use
        Bluetooth.
        """
        if not self._viewers.value:
            return ()
        try:
            tables = await self._node.adapter.scan()
        except OperatorError as error:
            self._update(bluetooth_problem=error.wording)
            return ()
        self._update(bluetooth_problem="")
        return tables

    async def _follow_decisions(self) -> None:
        """Refresh the Home screen whenever the player edits the standings, until cancelled.

        An edit is the confirmation or rejection of a game result, or the renaming of a device.
        """
        while True:
            await self._node.decisions.changed.wait()
            with suppress(OperatorError):
                self._require_home()
                self._reload_groups()

    async def _follow_node(self) -> None:
        """Wait until the node has left its lobby or game. Raise the error that ended it, if any."""
        while not isinstance(stage := self._node.stage.value, AtHome):
            await self._node.stage.changed.wait()
        if stage.error is not None:
            raise stage.error

    async def _serve_activity(self) -> None:
        """Start the web server for phones if requested, then save the settings to resume the game.

        The settings are saved once the node is at a table. A restarted app uses them to return to
        that table.
        """
        guests = await self._own_pages.wait_for_guests()
        async with trio.open_nursery() as nursery:
            if self._opens_guests:
                await nursery.start(self._open_guests, guests)
                self._opens_guests = False
                self._show_stage()
            await self._node.stage.wait_for(lambda stage: isinstance(stage, AtTable))
            with suppress(OperatorError):
                update_app_settings(self._data_dir, is_playing=True, used_ms=wall_clock_ms())

    async def _open_guests(self, guests: GuestServer, task_status: trio.TaskStatus[None]) -> None:
        """Open the server for phones, or warn. With `--public-url`, go on until it is open."""

        async def try_to_open() -> bool:
            warning: Wording = ""
            try:
                await guests.open()
            except OperatorError as error:
                reason = error.wording
                detail = as_sentence(reason) if isinstance(reason, str) else reason
                warning = Text("warning_no_phones", {"detail": detail})
            self._node.notices.warn_about("phones", warning)
            return not warning

        is_open = await try_to_open()
        task_status.started()
        while self._node.options.public.url and not is_open:
            await trio.sleep(ADDRESS_POLL_SECONDS)
            if (group := self._node.group) and group.may_open_guest_port:
                is_open = await try_to_open()

    async def _show_home(self, message: Wording) -> None:
        groups: tuple[HomeGroup, ...] = ()
        try:
            groups = await trio.to_thread.run_sync(self._load_groups)
        except (OperatorError, OSError) as error:
            message = message or self._report(error)
        self._places.set_games(self._games)
        self._update(
            stage="home", error=message, progress="", practice=False, lobby=None, groups=groups,
            group_places=(),
        )  # fmt: skip

    def _report(self, error: BaseException) -> Wording:
        """Log and print an error, and return a sentence that describes it on the Home screen."""
        log_failure(error)
        if isinstance(error, OperatorError):
            self._node.notices.tell(as_sentence(printable_line(error.terminal_text)))
            if isinstance(error.wording, Text):
                return error.wording
        elif not is_explained(error):
            traceback.print_exception(error)
            return UNEXPECTED_ERROR
        return as_sentence(describe_error(error))

    def _load_groups(self) -> tuple[HomeGroup, ...]:
        self._games = self._node.games()
        return describe_groups(self._games, self._node, _saved_nickname(self._data_dir))

    def _reload_groups(self) -> None:
        self._update(groups=self._load_groups())
        self._places.set_games(self._games)

    def _config(self, nickname: str | None = None) -> Config:
        if nickname is not None:
            with invalid_input():
                parse_nickname(nickname)
        return player_config(self._data_dir, nickname)

    def _remember(self, nickname: str) -> None:
        update_app_settings(self._data_dir, nickname=nickname)
        self._update(nickname=nickname)

    def _require_home(self) -> None:
        if self.state.value.stage != "home":
            raise OperatorError(Text("table_already_open"))

    def _leave_home(
        self, away_task: AwayTask, progress: Wording, *, opens_guests: bool = False
    ) -> None:
        self._away_task_scope, self._opens_guests = trio.CancelScope(), opens_guests
        self._send_away_task.send_nowait(away_task)
        self._update(
            stage="joining", progress=progress, error="", groups=(), nearby=(), group_places=(),
            internet_notice="",
        )  # fmt: skip

    async def set_bluetooth(self, *, is_on: bool) -> None:
        """Store whether to use Bluetooth. Turning it on is refused unless the adapter works."""
        self._require_home()
        if is_on:
            await self._node.adapter.check()
        self._require_home()
        update_app_settings(self._data_dir, bluetooth=is_on)
        self._node.uses_bluetooth.set(is_on)
        self._update(bluetooth_problem="")
        self._show_stage()

    def table_form(self, group: str) -> TableForm:
        """Return the New table form, with this player's settings for internet play.

        With the id of a `group`, it is filled in with the rules of that group's last game.
        """
        form, is_on, options = table_form(), False, self._node.options.internet
        game = find_group(self._games, group) if group else None
        if game and (last := previous_params(game, self._node.results)):
            form = replace(form, defaults=request_for(last))
        try:
            config = self._config().internet
            if game and relay_only_choice(self._data_dir, game.group, options, config):
                options = replace(options, relay_only=True)
            saved = options.over(config)
            is_on = bool(saved.enabled)
            internet = choose_internet(InternetOptions(enabled=True), saved, is_new_table=True)
            notice = internet_notice(internet, is_host=True)
        except OperatorError as error:
            notice = as_sentence(str(error))
        defaults = replace(form.defaults, internet=is_on)
        return replace(form, defaults=defaults, internet_notice=notice)

    async def create_table(self, request: TableRequest) -> None:
        """Validate the New table form, and start opening a lobby with its settings.

        The table's name is only a label. Only `request.group` selects an existing group.
        """

        def show_progress(text: Wording) -> None:
            if self.state.value.stage == "home":  # Another tab may have left Home.
                self._update(progress=text)

        self._require_home()
        config = self._config(request.nickname)
        with invalid_input():
            name, params = await trio.to_thread.run_sync(
                table_settings, request, lambda text: trio.from_thread.run_sync(show_progress, text)
            )
        self._require_home()
        last = find_group(self._games, request.group) if request.group else None
        plan = NewTable(
            name=name, params=params, internet=InternetOptions(enabled=request.internet),
            group=last.group if last else None, previous=last.chain_id if last else b"",
            keeps_stacks=last is not None and request.keep_stacks,
        )  # fmt: skip
        self._host(config, plan)
        self._remember(config.nickname)

    def _host(self, config: Config, plan: NewTable) -> None:
        is_table = load_app_settings(self._data_dir).is_table
        self._node.host(config, replace(plan, advertises=True, is_table=is_table))
        # Otherwise the lobby says that phones need a network.
        has_network = bool(self._node.options.public.url or local_addresses())
        self._leave_home(self._follow_node, Text("progress_opening"), opens_guests=has_network)

    def join(self, nickname: str, link: str, nearby: str) -> None:
        """Start joining a table, or returning to one at which the player has a seat.

        `nearby` is the id of a nearby table or of a group's place. If it is "", the invite in the
        pasted text `link` is used.
        """
        self._require_home()
        config, place = self._config(nickname), self._places.find(nearby)
        try:
            if place is not None:
                invite = place.invite
            else:
                invite = self._nearby.invite(nearby) if nearby else _parse_link(link)
        except OtherRulesError as error:
            group, options = error.invite.group, self._node.options.internet
            is_hidden = hides_address(self._data_dir, group, options, config.internet)
            self._leave_home(partial(_refuse_version, error, is_hidden=is_hidden), "")
            return
        guest_group = load_app_settings(self._data_dir).guest_group
        self._node.join(config, invite, may_resume=place is None)
        self._leave_home(
            self._follow_node,
            Text("progress_looking"),
            opens_guests=self._serves_guests_again(guest_group),
        )
        self._update(internet_notice=internet_notice(invite.internet, is_host=False))
        self._remember(config.nickname)

    def resume(self, game_id: str) -> None:
        """Start rejoining an unfinished game or a group's `last_table`, without waiting for it."""
        self._require_home()
        game = next((game for game in self._games if game.chain_id.hex() == game_id), None)
        if game is None or (table := self._table_to_resume(game)) is None:
            raise OperatorError(Text("game_gone"), ErrorCode.NOT_FOUND)
        guest_group = load_app_settings(self._data_dir).guest_group
        self._node.resume(self._config(_saved_nickname(self._data_dir) or None), table)
        had_guests = self._serves_guests_again(guest_group)
        self._leave_home(self._follow_node, Text("progress_returning"), opens_guests=had_guests)

    def _table_to_resume(self, game: StoredGame) -> Table | None:
        is_last = any(group.last_table == game.chain_id.hex() for group in self.state.value.groups)
        return game.table if is_last else game.unfinished_table

    def _serves_guests_again(self, guest_group: bytes) -> bool:
        group = self._node.group
        return group is not None and group.id == guest_group and not group.roster.declines_phones

    def delete_game(self, game_id: str, *, force: bool) -> None:
        """Delete the files of a game, but keep its result.

        A game can span several tables. `game_id` is the id of any one of them, and all are deleted.
        """
        self._require_home()
        games = {table.game for table in self._games if table.chain_id.hex() == game_id}
        if not games:
            raise OperatorError(Text("game_not_here"), ErrorCode.NOT_FOUND)
        self._node.delete([table for table in self._games if table.game in games], force=force)
        self._reload_groups()

    def delete_group(self, group_id: str, *, force: bool) -> None:
        """Delete a group's tables and game results, and the player's local notes on that group."""
        self._require_home()
        tables = [table for table in self._games if table.group and table.group.hex() == group_id]
        if not tables:
            raise OperatorError(Text("group_not_here"), ErrorCode.NOT_FOUND)
        self._node.delete_group(tables, force=force)
        self._reload_groups()

    def practice(self, nickname: str, name: str = "") -> None:
        """Start opening a practice match against bots. It has its own keys, and keeps no result."""
        self._require_home()
        if nickname:
            with invalid_input():
                nickname = parse_nickname(nickname)
            self._remember(nickname)

        async def play() -> None:
            with kept_or_temporary(None) as root:
                await self._practice(practice_plan(root, nickname, rules=MATCH_RULES, table=name))

        self._leave_home(play, Text("progress_bots"))

    def demonstrate(self, plan: DemoPlan, also_run: Callable[[NodePages], Awaitable[None]]) -> None:
        """Start opening a practice table against bots, and run `also_run` while it is open."""
        self._leave_home(partial(self._practice, plan, also_run), Text("progress_bots"))

    async def _practice(
        self, plan: DemoPlan, also_run: Callable[[NodePages], Awaitable[None]] | None = None
    ) -> None:
        self._update(practice=True)
        async with practice_table(plan) as node, trio.open_nursery() as nursery:
            self.shown = NodePages(node, self._routes)
            try:
                nursery.start_soon(self.shown.run)
                await self.shown.wait_for_guests()
                self._update(stage="table", progress="", is_table=False)
                if also_run is not None:
                    nursery.start_soon(also_run, self.shown)
                await node.wait_stopped()
            finally:
                self.shown = self._own_pages
            nursery.cancel_scope.cancel()

    async def go_home(self) -> None:
        """Close the lobby or the table, and wait until the page shows the Home screen.

        The player keeps their seat, and can resume the game later.
        """
        self._away_task_scope.cancel()
        self._node.go_home()
        await self.state.wait_for(lambda state: state.stage == "home")
        self._update(error="")

    async def replace_player(self) -> None:
        """Return to the Home screen, and start over as a new player with new keys.

        This is refused unless the node has warned that another computer uses the player's keys.
        """
        if self._node.notices.copy_warning:
            await self.go_home()
        if not self._node.notices.copy_warning:  # Another tab may have been faster.
            raise OperatorError("no other computer is known to play as you")
        self._node.replace_player()
        self._remember("")
        self._reload_groups()


def _parse_link(text: str) -> Invite:
    """Return the invite in a pasted link or message. Raises `OperatorError`."""
    with invalid_input():
        return parse_invite(text)


async def _refuse_version(error: OtherRulesError, *, is_hidden: bool) -> None:
    """Tell the host that a player with another version has tried to join, and raise `error`.

    The host is not contacted if the player hides their IP address (`is_hidden`).
    """
    if not is_hidden:
        await report_version(error.invite)
    raise error


def _saved_nickname(data_dir: DataDir) -> str:
    """Return the name last entered, or else the one in the settings, or else the user name."""
    with suppress(OperatorError):
        last_entered = load_app_settings(data_dir).nickname or None
        return player_config(data_dir, last_entered).nickname
    return ""
