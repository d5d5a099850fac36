"""`bitcraps init`: create a player."""

import click

from node.cli.options import ask_new_passphrase, data_option, input_validation
from node.storage.config import DEFAULT_LISTEN, DataDir, parse_config, write_config
from node.storage.keystore import create_keys
from node.storage.player import created_text, parse_nickname, require_no_player


@click.command()
@data_option
@click.option("--nickname", required=True, help="Your name at the table, 1 to 24 characters.")
@click.option(
    "--listen",
    default=DEFAULT_LISTEN,
    show_default=True,
    metavar="HOST:PORT",
    help="Address to listen on. Port 0 picks a free port.",
)
@click.option(
    "--passphrase",
    "encrypted",
    is_flag=True,
    help="Encrypt your keys with a passphrase, typed at a prompt or set in BITCRAPS_PASSPHRASE.",
)
def init(data_dir: DataDir, nickname: str, listen: str, encrypted: bool) -> None:
    """Create your player with a passphrase or other settings.

    This is optional, because `host` and `join` create a player when they first run. Only your user
    account can read the key file (mode 0600).
    """
    with input_validation():
        parse_config({"nickname": nickname, "listen": listen})
        require_no_player(data_dir)
        passphrase = ask_new_passphrase() if encrypted else ""
    write_config(data_dir, nickname, listen)
    click.echo(created_text(data_dir, nickname, create_keys(data_dir.identity, passphrase)))


def ask_nickname(default: str | None) -> str:
    """Ask a new player for a nickname until it is valid."""

    def parse(text: str) -> str:
        with input_validation():
            return parse_nickname(text)

    return str(click.prompt("Your name at the table", default, value_proc=parse, err=True))
