"""`bitcraps app`, which plain `bitcraps` runs: create, join and play tables in a browser.

One app runs for each data directory. It holds a file lock, and writes its link into the locked file
once it listens. A second command reads the link from there, and never asks the port: whatever
listens on the port of an app that was killed must not receive the token.
"""

import sys
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import IO

import click
import trio

from node.app.signals import run_until_ended
from node.cli.launcher import Launcher
from node.cli.options import data_option, input_validation, internet_options, unlock
from node.cli.web import has_local_browser, open_browser, print_link
from node.errors import OperatorError
from node.runtime.clock import wall_clock_ms
from node.storage.app_settings import load_app_settings, update_app_settings
from node.storage.config import DataDir
from node.storage.files import announce_in_lock, read_status_file, try_lock_file
from node.storage.internet import NO_OPTIONS, InternetOptions
from node.storage.keystore import Keys, is_encrypted
from node.system import is_terminal
from node.web.server import listen_on_loopback, new_token, page_link

POLL_SECONDS = 0.05
START_TIMEOUT_SECONDS = 10
"""How long a second command waits for the link of an app that is starting, or for one to stop."""
TOKEN_IDLE_MS_MAX = 24 * 3_600_000
"""The token is replaced if neither the app nor a game was started for this long. An open tab has to
survive a restart during a game night, but a link that has leaked should not work forever.
"""


@click.command()
@data_option
@click.option(
    "--port", type=click.IntRange(1, 65_535), metavar="PORT",
    help="Serve the page on this loopback port. Default: the same port as last time.",
)  # fmt: skip
@click.option("--no-browser", is_flag=True, help="Only print the link.")
@internet_options
def app(
    data_dir: DataDir, *, port: int | None, no_browser: bool, internet: InternetOptions
) -> None:
    """Open the app in your browser. This is what plain `bitcraps` does.

    Create or join a table there, or practice with bots. Keep this command running while you play.
    If it is stopped during a game, the next start returns to that game, in the same browser tab. If
    the app is already running, this command only opens it.
    """
    opens_browser = not no_browser and has_local_browser()
    run_app(data_dir, port=port, opens_browser=opens_browser, internet=internet)


def run_app(
    data_dir: DataDir,
    *,
    port: int | None = None,
    opens_browser: bool,
    internet: InternetOptions = NO_OPTIONS,
    first: Callable[[Launcher, Callable[[], None]], Awaitable[str]] | None = None,
) -> None:
    """Run the app until the process is stopped, or show the app that is already running.

    Args:
        data_dir: The player's data directory.
        port: The page's loopback port. By default, it is the previous one if that is free.
        opens_browser: Whether to open the link as well as print it.
        internet: Overrides the configuration file's settings for internet play.
        first: The activity to start with. It gets the launcher and a function that stops the app.

    Raises:
        OperatorError: `port` or the data directory cannot be used.
    """

    async def show(link: str) -> None:
        print_link(link)
        if opens_browser:
            await open_browser(link)

    async def serve(lock: IO[bytes], keys: Keys | None) -> None:
        listener, token = await _listen(data_dir, port)
        link = page_link(listener.socket.getsockname()[1], token)
        launcher = Launcher(data_dir, token, keys, internet)
        async with trio.open_nursery() as nursery:
            activity = first and partial(first, launcher, nursery.cancel_scope.cancel)
            await nursery.start(launcher.run, activity)
            nursery.start_soon(launcher.server.run, listener)
            nursery.start_soon(_announce, lock, link)
            if first is None:
                click.echo("Keep this window open while you play. Ctrl-C quits.", err=True)
            await show(link)

    match trio.run(_lock_or_find_link, data_dir):
        case str() if first is not None:
            raise OperatorError("the app is already running: run `bitcraps` to open it")
        case str(link):
            click.echo("BitCraps is already running.", err=True)
            trio.run(show, link)
        case lock:
            with lock:
                run_until_ended(partial(serve, lock, _ask_for_passphrase(data_dir)))


async def _lock_or_find_link(data_dir: DataDir) -> IO[bytes] | str:
    """Return the app's lock, or the link of the app that holds it."""
    with trio.move_on_after(START_TIMEOUT_SECONDS):
        while True:
            if found := try_lock_file(data_dir.app_lock) or read_status_file(data_dir.app_lock):
                return found
            await trio.sleep(POLL_SECONDS)
    raise OperatorError(
        "the other BitCraps has not opened its page: see whether its window asks for a passphrase"
    )


async def _announce(lock: IO[bytes], link: str) -> None:
    """Offer the link to other commands until canceled. The lock outlasts the listener."""
    announce_in_lock(lock, link)
    try:
        await trio.sleep_forever()
    finally:
        announce_in_lock(lock, "")


def _ask_for_passphrase(data_dir: DataDir) -> Keys | None:
    """Unlock an encrypted key file in the terminal, so that the page never sees the passphrase.

    Returns None if there is nothing to ask or no terminal. Home then shows any problem.
    """
    with suppress(OperatorError):
        if is_terminal(sys.stdin) and is_encrypted(data_dir.identity):
            with input_validation():
                return unlock(data_dir)
    return None


async def _listen(data_dir: DataDir, port: int | None) -> tuple[trio.SocketListener, str]:
    """Return the page's listener and token, which are the previous ones if possible.

    If the previous port is taken, the token changes too, because an open tab has sent it there.
    """
    saved, listener = load_app_settings(data_dir), None
    is_recent = 0 <= wall_clock_ms() - saved.used_ms < TOKEN_IDLE_MS_MAX
    if port in {None, saved.port}:
        with suppress(OperatorError):
            listener = await listen_on_loopback(saved.port, "--port")
    token = saved.token if saved.token and listener and is_recent else new_token()
    update_app_settings(data_dir, token=token, used_ms=wall_clock_ms())
    listener = listener or await listen_on_loopback(port or 0, "--port")
    update_app_settings(data_dir, port=listener.socket.getsockname()[1])
    return listener, token
