"""`bitcraps app`, which plain `bitcraps` runs: create, join and play tables in a browser."""

import sys
from contextlib import suppress
from functools import partial

import click

from node.app import requests  # noqa: F401  (the pages load faster while `main` collects no garbage)
from node.app.run import run_app
from node.app.signals import run_until_ended
from node.cli.options import (
    WholeNumber,
    data_option,
    input_validation,
    internet_options,
    public_options,
    unlock,
)
from node.cli.run_options import monitoring_options, seats_per_address_option, start_stderr_log
from node.errors import OperatorError
from node.network.public_url import PublicOptions
from node.storage.config import DataDir
from node.storage.files import exists, is_locked
from node.storage.internet import InternetOptions
from node.storage.keystore import Keys, is_encrypted
from node.system import is_terminal
from transport.base import Address


@click.command()
@data_option
@click.option(
    "--port", type=WholeNumber(1, 65_535), metavar="PORT",
    help="Serve the page on this loopback port. Default: the same port as last time.",
)  # fmt: skip
@click.option("--no-browser", is_flag=True, help="Only print the link.")
@public_options
@seats_per_address_option
@internet_options
@monitoring_options
def app(
    data_dir: DataDir,
    *,
    port: int | None,
    no_browser: bool,
    internet: InternetOptions,
    proxied: PublicOptions,
    seats_per_address: int,
    metrics: Address | None,
    log_format: str,
    log_level: int,
) -> None:
    """Open the app in your browser. This is what plain `bitcraps` does.

    Create or join a table there, or practice with bots. Keep this command running while you play.
    If it is stopped during a game, the next start returns to that game, in the same browser tab. If
    the app is already running, this command only opens it.
    """
    keys = ask_for_passphrase(data_dir)
    start_stderr_log(log_level, as_json=log_format == "json")
    run = partial(
        run_app, data_dir, keys, internet, public=proxied, seats_per_address=seats_per_address,
        metrics=metrics, json_log=log_format == "json", log_level=log_level,
    )  # fmt: skip
    run_until_ended(partial(run, port=port or 0, opens_browser=not no_browser))


def ask_for_passphrase(data_dir: DataDir) -> Keys | None:
    """Unlock an encrypted key file in the terminal, so that the page never sees the passphrase.

    Returns None if no passphrase is needed now, or if there is no terminal. The app's Home screen
    then shows any problem with the key file.
    """
    with suppress(OperatorError, OSError):
        if (
            is_terminal(sys.stdin)
            and not (is_locked(data_dir.root) or exists(data_dir.setting_aside))
            and is_encrypted(data_dir.identity)
        ):
            with input_validation():
                return unlock(data_dir)
    return None
