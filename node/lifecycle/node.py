"""One player's running program, which outlives its tables.

The life cycle has these stages:

    AtHome --host--> Joining --> Hosting --+
    AtHome --join--> Joining --------------+--> Starting --> AtTable --> AtHome
    AtHome --resume------------------------+       ^------------+
                                                    the next game

The offer of a lobby leads from `AtTable` back to `Joining`.

`go_home` and every failure lead back to `AtHome`. A node that has no Home screen to show goes to
`Stopped` instead. The time from leaving `AtHome` until the return is called an activity.
"""

import gc
import logging
import os
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AbstractContextManager, asynccontextmanager, suppress
from functools import partial
from typing import TypeAlias

import msgspec
import trio
from msgspec.structs import replace

from node import system
from node.errors import (
    ErrorCode,
    NodeEndedError,
    NoTableError,
    OperatorError,
    printable_line,
    trying_to,
    unwrap_operator_error,
)
from node.group.admission.addresses import SEATS_PER_ADDRESS
from node.group.admission.policy import Approves
from node.group.autopilot.settings import Unattended
from node.group.driver import Driver
from node.group.notices import Notices
from node.group.open_group import LocalPlayer, OpenGroup
from node.group.roles.first_table import lobby_status
from node.group.roles.joiner import Joiner, join_table
from node.group.roles.lobby_host import LobbyHost, NewTable, host_table
from node.group.roster import clear_roster
from node.group.stored_tables import make_current, recover_results
from node.lifecycle.open_table import MakeRuntime, OpenTable, node_log, open_table
from node.network.adapter import Adapter, bluetooth_notice
from node.network.invite import Invite
from node.network.public_url import NOT_PUBLIC, PublicOptions
from node.recording.log_routing import logging_for
from node.recording.quotes import LogQuotes
from node.replica.genesis import NONCE_BYTES
from node.results.result_store import ResultStore
from node.results.served_games import enter_game
from node.results.stored_games import (
    StoredGame,
    delete_empty_games,
    delete_files,
    list_games,
    migrate_relay_only,
    relay_only_choice,
)
from node.results.stored_reports import StoredReports
from node.runtime.events import EventDispatcher, StageChanged
from node.runtime.runtime import ProtocolRuntime
from node.storage.config import Config, DataDir, require_no_links, require_not_exported
from node.storage.files import LOCK_FILE, exists, lock_data_dir
from node.storage.internet import NO_OPTIONS, InternetOptions
from node.storage.keystore import Keys
from node.storage.player import (
    create_player,
    created_text,
    is_new_player,
    replace_player,
    unlock_keys,
)
from node.storage.relay_only import forget_direct, save_relay_only
from node.storage.stored_lobby import delete_lobby, load_lobby
from node.storage.table_file import Table
from node.storage.version_mark import write_mark
from node.texts import Text, Wording
from node.views.lobby import LobbyView
from node.watched import Watched

log = logging.getLogger(__name__)

RELEASE_SECONDS = 1.0
"""The time after the start of a table by which the node's services have let go of the last one."""


class AtHome(msgspec.Struct, frozen=True):
    """Stage: the node has no lobby or table. `error` is the failure that ended the last one."""

    error: BaseException | None = None


class Joining(msgspec.Struct, frozen=True):
    """Stage: the node is opening a lobby of its own, or waits for a seat at another node's table.

    `progress` is a sentence that tells the player what the node is waiting for, or "".
    """

    lobby: LobbyView | None = None
    progress: Wording = ""


class Hosting(msgspec.Struct, frozen=True):
    """Stage: the node hosts a lobby."""

    lobby: LobbyView


class Starting(msgspec.Struct, frozen=True):
    """Stage: the node is loading a stored table. Requests for the table wait."""


class AtTable(msgspec.Struct, frozen=True):
    """Stage: the node runs a table."""

    table: OpenTable


class Stopped(msgspec.Struct, frozen=True):
    """Stage: the node has stopped, and cannot be started again."""


Stage: TypeAlias = AtHome | Joining | Hosting | Starting | AtTable | Stopped


class NodeOptions(msgspec.Struct, frozen=True, kw_only=True):
    """How a node takes part in its tables.

    Attributes:
        has_home: When a lobby or table closes, wait in the stage `AtHome` instead of stopping.
        takes_seat: Seat the player at the first table, without a request from a page or terminal.
        votes: Ask for a vote, so that this node is a validator.
        approves: Whose join requests are approved without asking the player.
        seats_per_address: How many new phones one address gets without a click, or 0 for any.
        confirms: Agree to a table without asking the player, for use in scripts. That approves its
            founders or, at a running table, the computers that have joined it earlier.
        bluetooth: The first value of `Node.uses_bluetooth`.
        internet: Overrides the stored settings for internet play.
        public: The public address for phones, and its proxy.
        json_log: Write `node.log` as JSON lines.
        log_level: The lowest level in `node.log`, as a constant of `logging`.
        unattended: The settings of an unattended server, or None if the node has an owner.
    """

    has_home: bool = False
    takes_seat: bool = False
    votes: bool = True
    approves: Approves = Approves.NOBODY
    seats_per_address: int = SEATS_PER_ADDRESS
    confirms: bool = False
    bluetooth: bool = False
    internet: InternetOptions = NO_OPTIONS
    public: PublicOptions = NOT_PUBLIC
    json_log: bool = False
    log_level: int = logging.INFO
    unattended: Unattended | None = None


class _Activity(msgspec.Struct, frozen=True):
    group: OpenGroup
    find_table: Callable[[OpenGroup], Awaitable[Table | None]]
    scope: trio.CancelScope = msgspec.field(default_factory=trio.CancelScope)
    ended: trio.Event = msgspec.field(default_factory=trio.Event)
    failures: list[Exception] = msgspec.field(default_factory=list)  # Those of its services.


class Node:
    """The top-level object of one player's node, which moves between lobbies and tables.

    It owns a data directory with its keys and results, and one event stream.

    `host`, `join` and `resume` start their work in the background and return at once, so cancelling
    the caller does not interrupt it. They raise `OperatorError` if the node is already in a lobby
    or at a table, or has no usable keys. They may be called before `running` is entered.

    Attributes:
        stage: Where the node is in its life cycle. Only the node sets it.
        events: The events of the node and of all of its tables.
        notices: What the node has to tell its player.
        adapter: The Bluetooth adapter.
        uses_bluetooth: Whether the player wants Bluetooth. It is read when the node starts to host,
            join or resume.
        decisions: How often the player has confirmed or rejected a result, or renamed a device.
    """

    def __init__(
        self,
        data_dir: DataDir,
        options: NodeOptions,
        keys: Keys | None = None,
        *,
        make_runtime: MakeRuntime = ProtocolRuntime,
    ) -> None:
        """Create a node that is in no game. Without `keys`, it loads or creates them on demand."""
        self.data_dir = data_dir
        self.options = options
        self.stage = Watched[Stage](AtHome())
        self.events = EventDispatcher()
        self.notices = Notices(self.events)
        self.adapter = Adapter(self._show_bluetooth_problem)
        self.uses_bluetooth = Watched(options.bluetooth)
        self.decisions = Watched(0)
        self._keys, self._make_runtime = keys, make_runtime
        self._results: ResultStore | None = None
        self._quotes = LogQuotes()
        self._activity = Watched[_Activity | None](None)

    @asynccontextmanager
    async def running(self) -> AsyncIterator[trio.Nursery]:
        """Lock the data directory, and run the node's lobbies and tables until the context exits.

        Yields the nursery for the node's servers, which thus outlive its tables.

        Raises:
            DirectoryInUseError: Another process has locked the data directory.
            OperatorError: The directory cannot be used. Or a lobby or table failed on a node
                that has no Home screen to return to; that error is inside an exception group.
        """
        with lock_data_dir(self.data_dir.root) as lock, self._quotes.collecting():
            try:
                write_mark(self.data_dir)
                migrate_relay_only(self.data_dir)
                if self.options.has_home and exists(self.data_dir.setting_aside):
                    self.replace_player()
                async with self.adapter.running(), trio.open_nursery() as nursery:
                    nursery.start_soon(self._run)
                    yield nursery
                    nursery.cancel_scope.cancel()
            finally:
                with suppress(OperatorError, OSError):  # That would hide why the node stopped.
                    if not self.data_dir.table_ids():  # Leave the directory as it was.
                        if not exists(self.data_dir.results):
                            system.remove(self.data_dir.version_mark)
                        system.remove_locked(lock, self.data_dir.root / LOCK_FILE)

    def own_log(self) -> AbstractContextManager[None]:
        """Return a context in which a client's task writes to this node's log, and no other."""
        return logging_for(self._quotes)

    # Transitions.

    def host(self, config: Config, plan: NewTable) -> None:
        """Host a lobby with the settings in `plan`, and then play at the table that it founds.

        If the node was stopped in this lobby, it keeps its group, and thus its invite.

        Raises:
            OperatorError: The node is not at Home, or cannot use its data directory.
        """
        stored = load_lobby(self.data_dir)
        if stored and not (stored.can_reopen(self.data_dir) and plan.reopens(stored)):
            stored = None

        def show(lobby: LobbyView | None, _progress: Wording) -> None:
            self._enter(Joining() if lobby is None else Hosting(lobby))

        async def find_table(group: OpenGroup) -> Table | None:
            if stored is None:
                self._forget_lobby()
            with node_log(group.player, delay=True):
                found = await host_table(group, plan, show, stored)
            if isinstance(found, Invite):
                self._forget_lobby(playing_with=group.id)
                self._enter(Joining(None, Text("progress_looking")))
                return await self._follow(group, found, may_resume=False)
            if found is not None:
                self.results.mark_hosted(group.id)
            return found

        group_id = stored.group if stored else plan.group or os.urandom(NONCE_BYTES)
        has_relays = bool(stored and stored.internet) or self._has_relays(plan.previous)
        internet = self._internet_for(group_id, config, plan.internet, has_relays=has_relays)
        self._begin(config, group_id, internet, find_table, Joining())

    def _forget_lobby(self, *, playing_with: bytes = b"", only_of: OpenGroup | None = None) -> None:
        """Delete the stored lobby, and with it a group that has never had a table.

        `playing_with` is the id of a group that is known to have one. With `only_of`, the lobby of
        any other group is kept.
        """
        lobby = None
        with suppress(OperatorError):  # A lobby that has ended must go even if it is unreadable.
            lobby = load_lobby(self.data_dir)
        is_same = only_of and lobby and lobby.group == only_of.id
        if only_of and not (is_same or isinstance(only_of.role, LobbyHost)):
            return
        try:
            delete_lobby(self.data_dir)
            if lobby is not None and lobby.is_first and lobby.group != playing_with:
                played = {game.group for game in list_games(self.data_dir, self.results)}
                if lobby.group not in played:
                    with trying_to(f"delete {(roster := self.data_dir.roster(lobby.group))}"):
                        roster.unlink(missing_ok=True)
                    self._delete_notes(lobby.group)
        except OperatorError as error:
            log.warning("lobby not deleted reason=%s", error)

    async def _follow(self, group: OpenGroup, invite: Invite, *, may_resume: bool) -> Table:
        def show(lobby: LobbyView | None, progress: Wording) -> None:
            self._enter(Joining(lobby, progress))

        with node_log(group.player, delay=True):
            return await join_table(group, invite, show, may_resume=may_resume)

    def join(self, config: Config, invite: Invite, *, may_resume: bool = True) -> None:
        """Follow an invite to the current game of its group, and play there.

        `join_table` explains `may_resume`.
        """
        find_table = partial(self._follow, invite=invite, may_resume=may_resume)
        # `join_table` explains why a hidden player cannot follow an invite without a relay.
        internet = self._internet_for(invite.group, config, has_relays=True)
        self._begin(config, invite.group, internet, find_table, Joining())

    def resume(self, config: Config, table: Table) -> None:
        """Play at a stored table."""

        async def find_table(_group: OpenGroup) -> Table:
            make_current(self.data_dir, table)
            return table

        group_id, has_relays = table.descriptor.group, self._has_relays(table.chain_id)
        internet = self._internet_for(group_id, config, has_relays=has_relays)
        self._begin(config, group_id, internet, find_table, Starting())

    def _has_relays(self, chain_id: bytes) -> bool:
        settings = self.data_dir.table_dir(chain_id).internet
        return bool(chain_id) and exists(settings, skips_closed=True)

    def _internet_for(
        self,
        group_id: bytes,
        config: Config,
        request: InternetOptions = NO_OPTIONS,
        *,
        has_relays: bool,
    ) -> InternetOptions:
        """Return the options for playing with a group, including its stored `relay_only`.

        `request` may turn internet play on or off. `has_relays` says whether the table's relays are
        known. If they are not, a stored choice does not turn to the built-in ones by itself.

        Raises:
            OperatorError: The stored choice cannot be read, or it needs internet play.
        """
        options = self.options.internet
        choice = relay_only_choice(self.data_dir, group_id, options, config.internet)
        if choice and not options.relay_only:
            is_enabled = request.over(options).over(config.internet).enabled
            if not (has_relays if is_enabled is None else is_enabled):
                raise OperatorError(
                    Text("hidden_needs_internet"),
                    hint="add --internet or --relay, or show your address with --direct",
                )
        return replace(options, relay_only=choice)

    def go_home(self) -> None:
        """Close the lobby or the table, if there is one. The player keeps their seat.

        A node without a Home screen stops instead, so it keeps its lobby for the next start.
        """
        if (activity := self._activity.value) is None:
            return
        role = activity.group.role
        if self.options.has_home and isinstance(role, LobbyHost) and not role.driver.next_table:
            role.close()
        else:
            activity.scope.cancel()

    def require_home(self) -> None:
        """Raise `OperatorError` unless the node is in the stage `AtHome` (no lobby or table)."""
        if not isinstance(self.stage.value, AtHome):
            raise OperatorError(Text("table_already_open"))

    def _begin(
        self,
        config: Config,
        group_id: bytes,
        internet: InternetOptions,
        find_table: Callable[[OpenGroup], Awaitable[Table | None]],
        stage: Stage,
    ) -> None:
        self.require_home()
        self.create_keys(config)
        require_no_links(self.data_dir)
        require_not_exported(self.data_dir)
        if internet.relay_only is not None:
            save_relay_only(self.data_dir, group_id, is_hidden=internet.relay_only)
        options = self.options
        player = LocalPlayer(
            data_dir=self.data_dir, keys=self.keys, config=config, votes=options.votes,
            approves=options.approves, confirms=options.confirms, internet=internet,
            adapter=self.adapter if self.uses_bluetooth.value else None, json_log=options.json_log,
            seats_per_address=options.seats_per_address, public_url=options.public.url,
            unattended=options.unattended, log_level=options.log_level, has_home=options.has_home,
        )  # fmt: skip
        group = OpenGroup(player, group_id, self.results, self.events, self.notices)
        self.notices.warn_of_copy("")
        self.notices.clear()
        self._activity.set(_Activity(group, find_table))
        self._enter(stage)

    def _enter(self, stage: Stage) -> None:
        if stage == self.stage.value:
            return
        self.stage.set(stage)
        match stage:
            case Joining(lobby, progress):
                self.events.publish(StageChanged(lobby, progress))
            case Hosting(lobby):
                self.events.publish(StageChanged(lobby))
            case _:
                self.events.publish(StageChanged())

    async def _run(self) -> None:
        try:
            while True:
                activity = await self._activity.wait_for(bool)
                assert activity is not None, "it was awaited"
                try:
                    await self._carry_out(activity)
                    home = AtHome()
                except Exception as error:
                    if not self.options.has_home:
                        raise
                    home = AtHome(error=unwrap_operator_error(error))
                finally:
                    self._activity.set(None)
                    activity.ended.set()
                await trio.lowlevel.checkpoint_if_cancelled()  # A stopping node is not at Home.
                if not self.options.has_home:
                    if self.options.unattended is None:  # A server deletes only its own games.
                        self._delete_empty_games()  # With Home, `games` does this.
                    return
                if not home.error:  # A failure keeps the lobby.
                    self._forget_lobby(only_of=activity.group)
                self.notices.clear()
                self._enter(home)
        finally:
            self._enter(Stopped())
            self.events.close()

    async def _carry_out(self, activity: _Activity) -> None:
        """Run `_play` until it ends or is cancelled, for example by `go_home`.

        The failure of a task started by `for_each_activity` or `for_each_table` also cancels
        `_play`. This method then raises that task's error.
        """
        with activity.scope:
            await self._play(activity)
            return
        if activity.failures:
            raise activity.failures[0]

    async def _play(self, activity: _Activity) -> None:
        """Find a table, play at it, and then play at each table that the group moves on to."""
        group = activity.group
        if group.player.adapter is not None:
            await self._check_bluetooth()
        if (table := await activity.find_table(group)) is not None:
            self._forget_lobby(playing_with=group.id)
        takes_seat = self.options.takes_seat
        while table is not None:
            table, takes_seat = await self._play_at(group, table, takes_seat=takes_seat)

    async def _check_bluetooth(self) -> None:
        """Check that the Bluetooth adapter works.

        If it does not, the app only shows a warning, but a terminal command fails with
        `OperatorError`.
        """
        try:
            await self.adapter.check()
        except OperatorError as error:
            if not self.options.has_home:
                raise
            self._show_bluetooth_problem(error.wording)
        else:
            self.notices.tell_once(bluetooth_notice())

    def _show_bluetooth_problem(self, problem: Wording) -> None:
        """Warn that Bluetooth does not work, or withdraw that warning if `problem` is ""."""
        warning = problem and Text("warning_bluetooth", {"problem": problem})
        self.notices.warn_about("bluetooth", warning)

    async def _play_at(
        self, group: OpenGroup, table: Table, *, takes_seat: bool
    ) -> tuple[Table | None, bool]:
        """Run one table until it closes. Return the next one, and whether the player had a seat.

        With `takes_seat`, the node seats its player there.
        """
        self._enter(Starting())
        if (unattended := self.options.unattended) is not None:
            takes_seat = False
            enter_game(self.data_dir, self.results, table, kept=unattended.games_kept)
        else:  # No server may delete a game that a person has opened.
            self.results.unmark_served(group.id, table.descriptor.continues or table.chain_id)
        async with open_table(
            group, table, self._quotes, takes_seat=takes_seat, make_runtime=self._make_runtime
        ) as opened:
            save_relay_only(self.data_dir, group.id, is_hidden=group.is_hidden)
            if (internet := opened.runtime.mesh.internet) is not None:
                self.notices.tell_once(internet.notice)
            self.notices.tell(f"{table.descriptor.name}: at the table")
            self._enter(AtTable(opened))
            if unattended is not None:
                await _free_last_table(opened)
            await opened.runtime.ended.wait()
        if (invite := opened.driver.next_lobby) is None:
            return opened.driver.next_table, opened.is_seated
        self.notices.clear()
        self._enter(Joining(None, Text("progress_looking")))
        found = await self._follow(group, invite, may_resume=True)
        return found, opened.is_seated or self.options.takes_seat

    # What the node owns.

    @property
    def keys(self) -> Keys:
        """The player's keys. Raises `OperatorError` if they are missing or cannot be unlocked."""
        self._keys = self._keys or unlock_keys(self.data_dir)
        return self._keys

    def create_keys(self, config: Config) -> Keys:
        """Return `keys`, after creating them if the player is new. Raises `OperatorError`."""
        if self._keys is None and is_new_player(self.data_dir):
            self._keys = create_player(self.data_dir, config)
            self.notices.tell(created_text(self.data_dir, config.nickname, self._keys))
        return self.keys

    def replace_player(self) -> None:
        """Set the player's files aside, so that the node starts again as a new player.

        Raises `OperatorError` unless the node is at Home, the start screen outside any game.
        """
        self.require_home()
        self._keys = self._results = None
        old = replace_player(self.data_dir)
        self.notices.warn_of_copy("")
        self.notices.warn(Text("warning_new_player", {"folder": printable_line(str(old))}))

    @property
    def results(self) -> ResultStore:
        """The results of the player's games, or of an unattended server's current game.

        Raises `OperatorError` as `keys` does.
        """
        if self._keys is None and is_new_player(self.data_dir):
            return ResultStore(self.data_dir.results, b"")  # Only adding a result needs a key.
        if self._results is None:
            identity, is_server = self.keys.identity.public_key, self.options.unattended is not None
            self._results = ResultStore(self.data_dir.results, identity, is_limited=is_server)
        return self._results

    def games(self) -> list[StoredGame]:
        """Return the player's games, oldest first.

        Call this only while no lobby or table is open; it may run in a worker thread. It first
        saves any game result that a crash kept from being saved, and deletes the games that ended
        without a roll.

        Raises:
            OperatorError: The keys or the data directory cannot be read.
        """
        if self.data_dir.table_ids():
            recover_results(self.results, self.data_dir, self.keys)
            self._delete_empty_games()
        return list_games(self.data_dir, self.results)

    def _delete_empty_games(self) -> None:
        try:
            delete_empty_games(self.data_dir, self.results)
        except OperatorError as error:
            log.warning("game without a roll not deleted reason=%s", error)

    def delete(self, tables: Sequence[StoredGame], *, force: bool) -> None:
        """Delete the files of tables, except their signing watermarks. Their results stay.

        Raises:
            OperatorError: The node is not at Home, a roll is unsettled and `force` is not set, or
                a file cannot be deleted. In the last case, the call can be repeated.
        """
        self.require_home()
        if not force and any(table.has_unsettled_roll for table in tables):
            raise OperatorError(Text("shares_still_needed"))
        for table in tables:
            delete_files(self.data_dir, table.chain_id)

    def delete_group(self, tables: Sequence[StoredGame], *, force: bool) -> None:
        """Delete a group's tables as `delete` does, and then its results, local notes and roster.

        A choice to hide the IP address from the group stays.

        Raises:
            OperatorError: As for `delete`.
        """
        self.delete(tables, force=force)
        group = tables[0].group
        clear_roster(self.data_dir.roster(group))
        self._delete_notes(group)

    def _delete_notes(self, group: bytes) -> None:
        for path in self.data_dir.addresses(group), self.data_dir.cluster(group):
            with trying_to(f"delete {path}"):
                path.unlink(missing_ok=True)
        forget_direct(self.data_dir, group)
        self.results.delete_group(group)

    @property
    def reports(self) -> OpenTable | StoredReports:
        """The source of standings and game reports: the running table, or else the files."""
        return self.table or StoredReports(self.data_dir)

    # Following the life cycle.

    @property
    def group(self) -> OpenGroup | None:
        """The group whose lobby or table this node is at or is joining, or None."""
        return None if self._activity.value is None else self._activity.value.group

    async def driver(self) -> Driver:
        """Return the driver of the node's lobby or table, or else raise `NoTableError`."""
        return self.current_driver or (await self.at_table()).driver

    @property
    def current_driver(self) -> Driver | None:
        """The driver of the lobby or table that the node is at in this moment, or None."""
        if isinstance(self.stage.value, Hosting | Joining):
            role = self.group.role if self.group else None
            return role.driver if isinstance(role, LobbyHost | Joiner) else None
        return self.table.driver if self.table else None

    @property
    def table(self) -> OpenTable | None:
        """The table that is running at this moment, or None."""
        stage = self.stage.value
        if isinstance(stage, AtTable) and not stage.table.runtime.ended.is_set():
            return stage.table
        return None

    async def at_table(self) -> OpenTable:
        """Return the running table. If the node is starting or closing one, wait for the outcome.

        Raises:
            NoTableError: The node is on the Home screen or in a lobby, or has stopped.
        """
        while (table := self.table) is None:
            match self.stage.value:
                case AtHome():
                    raise NoTableError(
                        "you are not at a table: open, join or resume one in the app"
                    )
                case Joining(lobby, progress):
                    raise NoTableError(lobby_status(lobby, progress), ErrorCode.UNAVAILABLE)
                case Hosting(lobby):
                    raise NoTableError(lobby_status(lobby), ErrorCode.UNAVAILABLE)
                case Stopped():
                    raise NodeEndedError
                case _:
                    await self.stage.changed.wait()
        return table

    async def wait_stopped(self) -> None:
        """Return once the node has stopped."""
        await self.stage.wait_for(lambda stage: isinstance(stage, Stopped))

    async def for_each_activity(self, serve: Callable[[], Awaitable[None]]) -> None:
        """Run `serve` whenever the node starts to play with a group, and cancel it when that ends.

        This repeats until cancelled.
        """
        while True:
            if (activity := await self._activity.wait_for(bool)) is not None:
                await self._serve_until(activity.ended, serve)

    async def for_each_table(self, serve: Callable[[OpenTable], Awaitable[None]]) -> None:
        """Run `serve` for each table that the node opens, and cancel it when that table closes.

        This repeats until cancelled.
        """
        while True:
            await self.stage.wait_for(lambda _: self.table)
            if (table := self.table) is not None:
                await self._serve_until(table.runtime.ended, partial(serve, table))

    async def _serve_until(self, ended: trio.Event, serve: Callable[[], Awaitable[None]]) -> None:
        """Run `serve` until `ended` is set, and then cancel it.

        If `serve` fails, its error ends the node's current lobby or game, instead of being raised
        to the caller.
        """
        activity = self._activity.value
        assert activity is not None, "a service starts during an activity"
        try:
            await _run_until(ended, serve)
        except Exception as error:
            if activity.ended.is_set():
                raise
            activity.failures.append(error)
            activity.scope.cancel(repr(error))  # The table records this reason.
            await activity.ended.wait()


async def _free_last_table(opened: OpenTable) -> None:
    """Free the memory of the table before `opened`.

    A table has reference cycles, and Python would let several old halls pile up.
    """
    with trio.move_on_after(RELEASE_SECONDS):
        await opened.runtime.ended.wait()
    gc.collect()


async def _run_until(ended: trio.Event, serve: Callable[[], Awaitable[None]]) -> None:
    """Run `serve` until `ended` is set, and then cancel it.

    A `NoTableError` from `serve` is ignored, because it only means that the table has closed.
    """
    try:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(serve)
            await ended.wait()
            nursery.cancel_scope.cancel()
    except* NoTableError:
        await ended.wait()
