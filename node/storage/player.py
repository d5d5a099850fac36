"""The player of a data directory: their settings, and their keys."""

import getpass
import os
from collections.abc import Callable, Sequence
from contextlib import suppress
from itertools import count
from pathlib import Path

from node import system
from node.errors import OperatorError, trying_to
from node.storage.config import (
    CONFIG_BYTES_MAX,
    Config,
    DataDir,
    parse_config,
    parse_listen,
    parse_public,
    read_config,
    require_no_links,
    require_not_exported,
    require_unused,
    write_config,
)
from node.storage.files import exists, make_directory, read_if_present, write_file
from node.storage.keystore import Keys, create_keys, is_encrypted, load_keys
from node.storage.relay_only import copy_hidden_groups

PASSPHRASE_VARIABLE = "BITCRAPS_PASSPHRASE"  # noqa: S105  (a name, not a secret)
NO_PASSPHRASE = (
    "a passphrase is needed and there is no terminal to type it: start BitCraps in a terminal, "
    f"or set {PASSPHRASE_VARIABLE}"
)


def is_new_player(data_dir: DataDir) -> bool:
    """Return True if a data directory has neither keys nor tables. Raises `OperatorError`."""
    has_keys = exists(data_dir.identity, follow_symlinks=False, skips_closed=True)
    return not (has_keys or data_dir.table_ids())


def require_no_player(data_dir: DataDir) -> None:
    """Raise `OperatorError` if creating a player would overwrite a file."""
    require_unused(data_dir, ignore=data_dir.config)
    if exists(data_dir.config):
        read_config(data_dir)  # Replace only settings, not another file with that name.


def player_config(
    data_dir: DataDir,
    nickname: str | None = None,
    listen: str | None = None,
    public: Sequence[str] = (),
    *,
    ask_nickname: Callable[[str | None], str] | None = None,
) -> Config:
    """Return the saved settings as the arguments override them, without writing anything.

    A new player without `nickname` gets the login name. If `ask_nickname` is given, it is called
    with that suggestion, or with None if there is none, and returns the nickname.

    Raises:
        OperatorError: An argument or setting is invalid, or a new player would overwrite a file.
    """
    if is_new_player(data_dir):
        require_no_player(data_dir)
    if is_new_player(data_dir) and not exists(data_dir.config):
        name = _new_nickname(ask_nickname) if nickname is None else nickname
        saved = parse_config({"nickname": name})
    else:
        saved = read_config(data_dir)
    return Config(
        nickname=saved.nickname if nickname is None else parse_nickname(nickname),
        listen=parse_listen(listen) if listen else saved.listen,
        public=parse_public(public) if public else saved.public,
        internet=saved.internet,
    )


def parse_nickname(text: str) -> str:
    """Return the normalized nickname. Raises `OperatorError` if it is invalid."""
    return parse_config({"nickname": text}).nickname


def _new_nickname(ask: Callable[[str | None], str] | None) -> str:
    user_name = None
    with suppress(KeyError, OSError, OperatorError):  # A user id in a container may have no name.
        user_name = parse_nickname(getpass.getuser())
    if ask is not None:
        return ask(user_name)
    if user_name is None:
        raise OperatorError(
            "your user name cannot be a nickname", hint="choose one with --nickname"
        )
    return user_name


def create_player(data_dir: DataDir, config: Config) -> Keys:
    """Store a new player's settings and keys. Raises `OperatorError`.

    The keys are written last. An interrupted call thus leaves no key file, and can be repeated.
    """
    if not exists(data_dir.config):
        write_config(data_dir, config.nickname, str(config.listen))
    return create_keys(data_dir.identity)


def replace_player(data_dir: DataDir) -> Path:
    """Replace the player of a data directory with a new one, whose keys have no passphrase.

    The old player's keys, tables and results are moved into a subdirectory. The settings stay,
    and so does each choice to hide the IP address. The caller must hold the directory's lock, and
    must not be running a table.

    If this is interrupted, the subdirectory `DataDir.setting_aside` remains. No node may use the
    keys until another call has finished the replacement.

    Returns:
        The subdirectory with the old files, which is a complete data directory.

    Raises:
        OperatorError: A file cannot be moved or written.
    """
    old = DataDir(data_dir.setting_aside)
    make_directory(old.root)
    with trying_to(f"set the old player aside in {old.root}"):
        moved = old.identity, old.current_marker, old.stored_lobby, old.tables_root, old.results
        for path in moved:
            source = data_dir.root / path.name
            if exists(source, follow_symlinks=False) and not exists(path, follow_symlinks=False):
                system.replace(source, path)
        copy_hidden_groups(old, data_dir)
        if (settings := read_if_present(data_dir.config, CONFIG_BYTES_MAX)) is not None:
            write_file(old.config, settings, replace=True)
        system.sync_directory(old.root)
        system.sync_directory(data_dir.root)
        if not exists(data_dir.identity, follow_symlinks=False):
            create_keys(data_dir.identity)
        names = (data_dir.root / f"old-player-{number}" for number in count(1))
        target = next(name for name in names if not exists(name, follow_symlinks=False))
        system.replace(old.root, target)
        system.sync_directory(data_dir.root)
    return target


def created_text(data_dir: DataDir, nickname: str, keys: Keys) -> str:
    """Return the sentence that announces a new player."""
    key_prefix = keys.identity.public_key.hex()[:16]
    return f'Created player "{nickname}" in {data_dir.root} (key {key_prefix}).'


def unlock_keys(data_dir: DataDir, ask_passphrase: Callable[[], str] | None = None) -> Keys:
    """Load the player's keys. A passphrase comes from the environment, or else is asked for.

    Raises:
        OperatorError: The player was exported to another computer, one of the node's files is a
            symbolic link, or the keys cannot be read or decrypted.
    """
    require_no_links(data_dir)
    require_not_exported(data_dir)
    if not is_encrypted(data_dir.identity):
        return load_keys(data_dir.identity)
    if not (passphrase := os.environ.get(PASSPHRASE_VARIABLE)):
        if ask_passphrase is None:
            raise OperatorError(NO_PASSPHRASE)
        passphrase = ask_passphrase()
    return load_keys(data_dir.identity, passphrase)
