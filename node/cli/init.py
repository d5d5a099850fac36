"""Create a player: with `bitcraps init`, or when `host` or `join` first runs."""

import getpass
import os
from collections.abc import Sequence
from contextlib import suppress

import click

from node.cli.options import ask_new_passphrase, data_option, input_validation, unlock
from node.errors import OperatorError
from node.storage.config import (
    DEFAULT_LISTEN,
    Config,
    DataDir,
    parse_config,
    parse_listen,
    parse_public,
    read_config,
    require_unused,
    write_config,
)
from node.storage.keystore import Keys, create_keys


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
        _require_no_player(data_dir)
        passphrase = ask_new_passphrase() if encrypted else ""
    write_config(data_dir, nickname, listen)
    click.echo(_create_keys(data_dir, nickname, passphrase)[1])


def _require_no_player(data_dir: DataDir) -> None:
    require_unused(data_dir, ignore=data_dir.config)
    if data_dir.config.exists():
        read_config(data_dir)  # Replace only settings, not another file with that name.


def _create_keys(data_dir: DataDir, nickname: str, passphrase: str) -> tuple[Keys, str]:
    """Write the key file, and return its keys and a message.

    Call this last, because creating a player can be repeated as long as no key exists.
    """
    keys = create_keys(data_dir.identity, passphrase)
    key_prefix = keys.identity.public_key.hex()[:16]
    return keys, f'Created player "{nickname}" in {data_dir.root} (key {key_prefix}).'


def _is_new(data_dir: DataDir) -> bool:
    return not (os.path.lexists(data_dir.identity) or data_dir.table_ids())


def player_config(
    data_dir: DataDir, nickname: str | None, listen: str | None, public: Sequence[str], *, ask: bool
) -> Config:
    """Return the settings for `host` or `join`, without writing anything.

    The options override the saved settings. A new player without `nickname` is asked for one if
    `ask` is set, and otherwise gets the user name.

    Raises:
        OperatorError: An option or setting is invalid, or a new player would overwrite a file.
    """
    if _is_new(data_dir):
        _require_no_player(data_dir)
    if _is_new(data_dir) and not data_dir.config.exists():
        saved = parse_config({"nickname": _new_nickname(ask) if nickname is None else nickname})
    else:
        saved = read_config(data_dir)
    return Config(
        nickname=saved.nickname if nickname is None else parse_nickname(nickname),
        listen=parse_listen(listen) if listen else saved.listen,
        public=parse_public(public) if public else saved.public,
        internet=saved.internet,
    )


def player_keys(data_dir: DataDir, config: Config) -> Keys:
    """Unlock the player's keys, or create the player with `config`. Raises `OperatorError`."""
    if not _is_new(data_dir):
        return unlock(data_dir)
    if not data_dir.config.exists():
        write_config(data_dir, config.nickname, str(config.listen))
    keys, message = _create_keys(data_dir, config.nickname, "")
    click.echo(message, err=True)
    return keys


def parse_nickname(text: str) -> str:
    """Return the normalized nickname. Raises `OperatorError` if it is invalid."""
    return parse_config({"nickname": text}).nickname


def _new_nickname(ask: bool) -> str:
    user_name = None
    with suppress(KeyError, OSError, OperatorError):  # A user id in a container may have no name.
        user_name = parse_nickname(getpass.getuser())

    def parse(text: str) -> str:
        with input_validation():
            return parse_nickname(text.strip())

    if ask:
        return str(click.prompt("Your name at the table", user_name, value_proc=parse, err=True))
    if user_name is None:
        raise OperatorError("your user name cannot be a nickname: choose one with --nickname")
    return user_name
