"""Assembles a process from a node, its servers, and a user interface or bot.

The commands `app`, `host`, `join`, `run` and `play` differ only in what the node does first, such
as hosting or joining a table, and in the user interface that they attach.
"""

import logging
import os
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING

import msgspec
import trio
from msgspec.structs import replace

from node.app.lobby_console import LobbyConsole
from node.app.monitor import Monitor
from node.app.servers import GetLinks, Servers
from node.app.table_services import BotOptions, serve_table
from node.control.control import Control, NodeAccess
from node.control.control_socket import ControlClient, open_control, query_node
from node.control.requests import GetWarnings
from node.errors import (
    DirectoryInUseError,
    NodeEndedError,
    NoTableError,
    OperatorError,
)
from node.group.admission.addresses import SEATS_PER_ADDRESS
from node.lifecycle.node import AtTable, Node, NodeOptions, Starting, Stopped
from node.network.invite import format_invite
from node.network.public_url import NOT_PUBLIC, PublicOptions
from node.recording.log_setup import app_log
from node.runtime.events import Event, EventsDropped, GroupChanged, Notice, StageChanged
from node.storage.app_settings import load_app_settings
from node.storage.config import DataDir
from node.storage.files import is_locked
from node.storage.folder import check_folder
from node.storage.internet import InternetOptions
from node.storage.keystore import Keys
from node.storage.version_mark import require_no_other_version
from node.system import has_desktop, is_stderr_a_log, is_terminal
from node.terminal.console import (
    Keyboard,
    keyboard,
    print_guest_link,
    run_terminal,
    tell,
    tell_secret,
)
from node.terminal.lobby import play
from node.terminal.status_text import QUIT_STOPS_NODE, QuitTexts
from node.views.wording import as_sentence
from transport.base import Address

if TYPE_CHECKING:
    from node.app.demo_table import DemoPlan
    from node.app.page import NodePages

RECONNECT_TIMEOUT_SECONDS = 10
"""How long a client waits for a node to start, or for a standby process to replace the node."""
RECONNECT_POLL_SECONDS = 0.1
CHECK_PAUSE_SECONDS_MIN, CHECK_PAUSE_SECONDS_MAX = 1, 300
"""The pause after a failed address check. It doubles, so that a lasting fault costs little."""
QUIT_ENDS_DEMO = QuitTexts(
    "end the demo and stop its bots", "Game over. The demo table is closed.", ends_table=True
)


class RunOptions(msgspec.Struct, frozen=True, kw_only=True):
    """Options for a terminal command that runs a node, and for the services beside the node.

    Attributes:
        node: How the node takes part in its tables.
        bot: The bot that plays, if any.
        exit_on_eof: Stop the node when standard input closes.
        page_port: Serve the page on this loopback port, or on any if it is 0.
        guests: Whether to serve players who have only a browser.
        metrics: The address for `/metrics` and `/health`.
        qr: Print the invite as a QR code too.
        prints_invite: Print the invite once the table runs, because no lobby waits for players.
        how_to_start: The words shown to a host before "to begin when everyone is here".
        how_to_rejoin: The sentence that tells a player who quits how to return to the game.
    """

    node: NodeOptions = msgspec.field(default_factory=NodeOptions)
    bot: BotOptions | None = None
    exit_on_eof: bool = False
    page_port: int | None = None
    guests: bool = False
    metrics: Address | None = None
    qr: bool = False
    prints_invite: bool = False
    how_to_start: str = "Type `start`"
    how_to_rejoin: str = QUIT_STOPS_NODE.way_back

    @property
    def is_interactive(self) -> bool:
        """True if a person plays at this process's terminal."""
        return is_terminal(sys.stdin) and not (self.exit_on_eof or self.bot or self.node.unattended)


@asynccontextmanager
async def _printing(
    node: Node, show_stage: Callable[[StageChanged], None]
) -> AsyncIterator[Callable[[], None]]:
    """Print the node's notices, and pass its `StageChanged` events to `show_stage`.

    This lasts while the context is active. Events that are still queued on exit are shown too.
    The context gives a function that shows the queued events now, ahead of other output.
    """

    def show(event: Event | EventsDropped) -> None:
        if isinstance(event, Notice) and not (event.is_logged and is_stderr_a_log()):
            tell(event.text)
        elif isinstance(event, StageChanged):
            show_stage(event)

    async def follow() -> None:
        with suppress(NodeEndedError):
            while True:
                show(await events.receive())

    def show_queued() -> None:
        for event in events.drain():
            show(event)

    with node.events.subscribe(Notice, StageChanged) as events:
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(follow)
                yield show_queued
                nursery.cancel_scope.cancel()
        finally:
            show_queued()


async def run_node(
    data_dir: DataDir,
    keys: Keys | None,
    options: RunOptions,
    begin: Callable[[Node], None],
    *,
    has_terminal: bool,
    at_table: Callable[[], Awaitable[None]] | None = None,
) -> None:
    """Run a node for a terminal command, until its player quits or the node is stopped.

    Args:
        data_dir: The node's data directory.
        keys: The node's unlocked keys, or None if the node can load or create them itself.
        options: What to run beside the node.
        begin: Called once the node runs, to make it host, join or resume a table.
        has_terminal: Whether to take commands from standard input.
        at_table: A further task, which starts once the first table runs.

    Raises:
        OperatorError: The node has failed. It may be in an exception group.
    """
    check_folder(data_dir)
    node = Node(data_dir, replace(options.node, confirms=not options.is_interactive), keys)
    console = LobbyConsole(node, qr=options.qr, how_to_start=options.how_to_start)
    async with AsyncExitStack() as stack:
        read = await stack.enter_async_context(keyboard()) if has_terminal else None
        show_queued = await stack.enter_async_context(_printing(node, console.show))
        nursery = await stack.enter_async_context(node.running())
        begin(node)
        servers = Servers(node, nursery)
        await servers.open_socket()
        await Monitor(node, servers, wants_phones=options.guests).start(nursery, options.metrics)
        serve = partial(serve_table, node, bot=options.bot)
        nursery.start_soon(node.for_each_table, serve)
        nursery.start_soon(node.for_each_table, servers.serve_phones)
        if options.node.unattended is not None:  # Its phones wait in the lobby too.
            with suppress(NoTableError):
                await _start_servers(node, servers, options, nursery)
                await _print_cluster_invite(node)
            await node.wait_stopped()
            return
        async with trio.open_nursery() as lobby:
            if read is not None and not isinstance(node.stage.value, Starting):
                lobby.start_soon(console.read_commands, read)
            await node.stage.wait_for(lambda stage: isinstance(stage, Starting | AtTable | Stopped))
            lobby.cancel_scope.cancel()
        with suppress(NoTableError):  # The node reports the reason itself.
            table = await node.at_table()
            if options.prints_invite:
                show_queued()
                console.show_invite(table.group.link)
            if at_table is not None:
                nursery.start_soon(at_table)
            await _start_servers(node, servers, options, nursery)
            if read is not None:
                quit_texts = replace(QUIT_STOPS_NODE, way_back=options.how_to_rejoin)
                await play(Control(node), read, quit_texts)
                node.go_home()
        await node.wait_stopped()


async def _print_cluster_invite(node: Node) -> None:
    """Print an invite for further nodes. It needs no secret, because the cluster's enrolls them."""
    group = (await node.driver()).group
    if group.cluster is not None:
        invite = format_invite(replace(group.invite(), secret=b""))
        tell(f"Further nodes of the cluster join with this invite: {invite}")


async def _start_servers(
    node: Node, servers: Servers, options: RunOptions, nursery: trio.Nursery
) -> None:
    """Start the player's web page and the guest server, as `options` ask.

    A guest is a player who has only a browser. If `options` ask for no guests but the table
    uses internet play, this waits until the node has created its guest server.
    """
    has_owner = options.node.unattended is None
    if options.page_port is not None or (options.guests and has_owner):
        link = await servers.page.link(options.page_port or 0, "--page-port")
        await _show_link(link, opens_browser=is_terminal(sys.stdout))
    if options.guests:
        await nursery.start(_invite_guests, servers.page.shown)
    elif (await node.at_table()).runtime.mesh.internet is not None:
        await servers.page.shown.wait_for_guests()


async def _invite_guests(
    pages: NodePages, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
) -> None:
    """Admit guests, and print their link now and whenever it changes."""
    print_guest_link(link := await pages.invite_guests())
    server = pages.require_guests()
    with pages.feed.node.events.subscribe(GroupChanged) as changes:
        task_status.started()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_check_until_it_works, pages)
            while True:
                await changes.receive()
                if server.address.value and pages.feed.guest_invite and pages.guest_link != link:
                    print_guest_link(link := pages.guest_link)


async def _check_until_it_works(pages: NodePages) -> None:
    """Repeat the check of the public address, if there is one, and print each new result.

    At boot, the network, the name and the proxy's certificate may all come later than the node.
    """
    pause, last = CHECK_PAUSE_SECONDS_MIN, None
    while finding := await (await pages.wait_for_guests()).check_public_url():
        if finding != last:
            tell(as_sentence(finding.message))
        if finding.works is not False:  # Behind a password, a further check learns nothing.
            return
        await trio.sleep(pause)
        pause, last = min(2 * pause, CHECK_PAUSE_SECONDS_MAX), finding


async def _show_link(link: str, *, opens_browser: bool) -> None:
    """Print the player's private link to the app, and open it in a browser if `opens_browser`."""
    tell_secret(f"Your private link:\n  {link}")
    if opens_browser:
        await open_browser(link)


async def open_browser(link: str) -> bool:
    """Open a link if the user would see the browser. Return False if none was started."""
    if "SSH_CONNECTION" in os.environ or not has_desktop():
        return False
    import webbrowser

    return await trio.to_thread.run_sync(webbrowser.open, link, abandon_on_cancel=True)


async def run_app(
    data_dir: DataDir,
    keys: Keys | None,
    internet: InternetOptions,
    *,
    public: PublicOptions = NOT_PUBLIC,
    seats_per_address: int = SEATS_PER_ADDRESS,
    metrics: Address | None = None,
    json_log: bool = False,
    log_level: int = logging.INFO,
    port: int = 0,
    opens_browser: bool = True,
    demo: tuple[DemoPlan, bool] | None = None,
) -> None:
    """Run the app until it is quit or stopped, or show the page of the node that already runs.

    Args:
        data_dir: The player's data directory.
        keys: The player's keys, if the player has typed their passphrase.
        internet: Overrides the configuration file's settings for internet play.
        public: The public address for phones, and its proxy.
        seats_per_address: See `NodeOptions`.
        metrics: See `RunOptions`.
        json_log: See `NodeOptions`.
        log_level: See `NodeOptions`.
        port: The page's loopback port, or 0 for the previous one if that is free.
        opens_browser: Whether to open the link as well as print it.
        demo: Start at this practice table, with or without guests. The terminal plays the
            same seat, and quitting there stops the app.

    Raises:
        OperatorError: `port` or the data directory cannot be used.
    """
    check_folder(data_dir)
    bluetooth = load_app_settings(data_dir).bluetooth
    options = NodeOptions(
        has_home=True,
        bluetooth=bluetooth,
        internet=internet,
        public=public,
        seats_per_address=seats_per_address,
        json_log=json_log,
        log_level=log_level,
    )
    node = Node(data_dir, options, keys)
    async with AsyncExitStack() as stack:
        stack.enter_context(app_log(data_dir.root))
        await stack.enter_async_context(_printing(node, lambda _change: None))
        while True:
            with suppress(DirectoryInUseError):
                nursery = await stack.enter_async_context(node.running())
                break
            if demo is not None:
                raise OperatorError("the app is already running: run `bitcraps` to open it")
            if link := await _ask_for_link(data_dir):
                tell("BitCraps is already running.")
                if public != NOT_PUBLIC:
                    tell("Quit it first, or enter the public address beside its QR code.")
                await _show_link(link, opens_browser=opens_browser)
                return
        servers = Servers(node, nursery)
        await Monitor(node, servers, wants_phones=bool(public.url)).start(nursery, metrics)
        home = await servers.start_home(resumes=demo is None)
        link = await home.link(port, "--port")
        await servers.open_socket()
        if demo is None:
            tell("Keep this window open while you play. Ctrl-C quits.")
        else:
            tell("Seating the bots. `help` lists the commands, `quit` ends the demo.")
            home.demonstrate(demo[0], partial(_play_demo, guests=demo[1], has_quit=home.has_quit))
        await _show_link(link, opens_browser=opens_browser)
        await home.has_quit.wait()


async def _ask_for_link(data_dir: DataDir) -> str:
    """Ask the node that already runs in `data_dir` for the private URL of its web page.

    Return "" if that node's process has ended. The URL contains an access token, so it is requested
    through the local socket. The page's port is never contacted, because if the app was killed,
    another program may listen there and must not receive the token.
    """
    with trio.move_on_after(RECONNECT_TIMEOUT_SECONDS):
        while is_locked(data_dir.root):
            if links := await query_node(data_dir.root, GetLinks()):
                return links.owner
            require_no_other_version(data_dir)
            await trio.sleep(RECONNECT_POLL_SECONDS)  # The node is starting or stopping.
        return ""
    raise OperatorError(f"another command is using {data_dir.root}: wait until it has ended")


async def _play_demo(pages: NodePages, *, guests: bool, has_quit: trio.Event) -> None:
    async with keyboard() as read, trio.open_nursery() as nursery:
        with suppress(NoTableError):  # The player has left the table on the page.
            if guests:
                await nursery.start(_invite_guests, pages)
            await run_terminal(Control(pages.feed.node), read, QUIT_ENDS_DEMO)
            has_quit.set()
        nursery.cancel_scope.cancel()


async def attach_terminal(
    data_dir: DataDir, client: ControlClient, options: RunOptions, quit_texts: QuitTexts
) -> None:
    """Run the terminal interface for a node that runs in another process.

    If that process stops and its standby process takes over, the terminal reconnects.

    Raises:
        NoTableError: The node is on the Home screen, or it has stopped and nothing has replaced it.
    """
    if options.page_port is not None or options.guests:
        links = await client.call(GetLinks(options.page_port or 0, options.guests))
        await _show_link(links.owner, opens_browser=is_terminal(sys.stdout))
        if options.guests:
            print_guest_link(links.guests)
    async with keyboard() as read:
        while not await _play_remotely(client, read, quit_texts):
            tell("\n  The node has stopped. Reconnecting...")
            client = await _reconnect(data_dir)


async def _play_remotely(client: ControlClient, read: Keyboard, quit_texts: QuitTexts) -> bool:
    """Run the terminal and print the node's notices. Return False if the node has stopped."""
    has_quit = False
    try:
        async with client, trio.open_nursery() as nursery:
            await nursery.start(_print_remote_notices, client)
            await play(client, read, quit_texts)
            has_quit = True
            nursery.cancel_scope.cancel()
    except* NodeEndedError:
        pass
    return has_quit


async def _print_remote_notices(node: NodeAccess, task_status: trio.TaskStatus[None]) -> None:
    async with node.watch(Notice) as events:
        tell("\n".join(await node.call(GetWarnings())))
        task_status.started()
        with suppress(NodeEndedError):  # The terminal knows whether its player stopped the node.
            while True:
                if isinstance(event := await events.receive(), Notice):
                    tell(event.text)


async def _reconnect(data_dir: DataDir) -> ControlClient:
    """Wait for a node to start on the data directory and return a connection to it.

    Raises:
        NodeEndedError: No node started within `RECONNECT_TIMEOUT_SECONDS`.
    """
    with trio.move_on_after(RECONNECT_TIMEOUT_SECONDS):
        while True:
            with suppress(OperatorError):
                return await open_control(data_dir.root)
            await trio.sleep(RECONNECT_POLL_SECONDS)
    raise NodeEndedError
