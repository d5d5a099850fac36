"""The layout of a node's data directory, and the node's local configuration.

A data directory belongs to one player. Each table at which the player has sat has a subdirectory of
`tables`, and one of them is the current table, at which the node runs.

Users may edit `bitcraps.toml`. All other files in the directory are written only by the node.
"""

import difflib
import os
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

import msgspec

from node import system
from node.errors import OperatorError
from node.replica.genesis import ADDRESSES_MAX
from node.replica.names import normalize_name, validate_person_name
from node.storage.files import (
    exists,
    list_entries,
    read_if_present,
    read_status_file,
    require_regular,
    write_file,
)
from node.storage.internet import NO_OPTIONS, InternetOptions, InternetSettings, read_internet
from node.storage.toml import parse_toml
from node.text_input import decode_text
from transport.base import Address, parse_address

CONFIG_BYTES_MAX = 64 << 10
DEFAULT_LISTEN = "0.0.0.0:0"
NODE_FILES = (
    "identity.key", "bitcraps.toml", "current.txt", "lobby.txt", "lobby.bin", "moved.txt",
    "node.log", "node.log.1", "node.log.2", "node.log.3",
)  # fmt: skip
"""The files of a data directory that belong to its player, without the lock file."""
NODE_DIRS = ("tables", "results", "bitcraps-setting-aside")
"""The subdirectories of a data directory that a node writes or deletes."""
APP_LOG_FILE = "bitcraps-app.log"
APP_FILES = ("bitcraps-app.bin", APP_LOG_FILE, "bitcraps-version.txt", "control.sock")
"""The files that the app keeps in a data directory. They may exist before it has a player."""
TABLE_FILES = (
    "table.bin", "peers.bin", "store.db", "store.db-wal", "store.db-shm", "store.db-journal",
    "store.lock", "steps.bin", "sign.mark", "statistics.json", "internet.bin", "superseded.txt",
    "start.bin", "void.bin", "result.mark",
)  # fmt: skip
"""The files of a table directory, except those of the flight recorder."""
CHAIN_ID_HEX = re.compile("[0-9a-f]{64}")


class TableDir(msgspec.Struct, frozen=True):
    """The directory with one table's file, address book, store, watermark and recording."""

    root: Path

    @property
    def table(self) -> Path:
        """The path of the table file. It is missing if the table was deleted or never started."""
        return self.root / "table.bin"

    @property
    def address_book(self) -> Path:
        """The path of the address book, which holds the members' latest network addresses.

        The table file has only the addresses that the genesis members had at the start.
        """
        return self.root / "peers.bin"

    @property
    def internet(self) -> Path:
        """The path of the settings for internet play, which are private. It may be missing."""
        return self.root / "internet.bin"

    def sibling(self, chain_id: bytes) -> TableDir:
        """Return the directory of another table of the same node. It need not exist."""
        return TableDir(self.root.absolute().with_name(chain_id.hex()))

    @property
    def superseded(self) -> Path:
        """The path of a file that exists once this node has left for a table that continues it."""
        return self.root / "superseded.txt"

    @property
    def void_signatures(self) -> Path:
        """The path of the void signatures of the game that began at this table, if it has any."""
        return self.root / "void.bin"


def load_internet(table_dir: TableDir) -> InternetSettings | None:
    """Return a table's settings for internet play, if it has any. Raises `OperatorError`."""
    return read_internet(table_dir.internet)


class DataDir(msgspec.Struct, frozen=True):
    """The paths of the files in one player's data directory."""

    root: Path

    @property
    def identity(self) -> Path:
        """The path of the key file, which is private."""
        return self.root / "identity.key"

    @property
    def config(self) -> Path:
        """The path of the configuration file."""
        return self.root / "bitcraps.toml"

    @property
    def tables_root(self) -> Path:
        """The path of the directory that holds the table directories."""
        return self.root / "tables"

    @property
    def results(self) -> Path:
        """The path of the directory that holds the results of all games."""
        return self.root / "results"

    @property
    def current_marker(self) -> Path:
        """The path of the file with the current table's chain id, in hexadecimal."""
        return self.root / "current.txt"

    @property
    def lobby(self) -> Path:
        """The path of the status file that describes what the lobby is waiting for.

        The file exists only while the lobby is open.
        """
        return self.root / "lobby.txt"

    @property
    def stored_lobby(self) -> Path:
        """The path of the private file from which the node reopens its lobby after a restart."""
        return self.root / "lobby.bin"

    @property
    def moved(self) -> Path:
        """The path of the marker file that `bitcraps export` wrote, up to version 0.2.0.

        Another computer has the same keys, so a node in this directory could sign twice.
        """
        return self.root / "moved.txt"

    @property
    def setting_aside(self) -> Path:
        """The path of the directory into which `replace_player` moves the previous player's files.

        While that directory exists, the replacement is unfinished, and no node may use the keys in
        the data directory.
        """
        return self.root / "bitcraps-setting-aside"

    def roster(self, group: bytes) -> Path:
        """Return the path of a group's roster: the approved and the removed devices."""
        return self.results / f"{group.hex()}.roster"

    def addresses(self, group: bytes) -> Path:
        """Return the path of the list of addresses from which a group's phones have joined."""
        return self.results / f"{group.hex()}.addresses"

    def cluster(self, group: bytes) -> Path:
        """Return the path of the decisions that the nodes of a group's cluster share."""
        return self.results / f"{group.hex()}.cluster"

    @property
    def app_settings(self) -> Path:
        """The path of the private file with the app's ports and its web page's access token."""
        return self.root / "bitcraps-app.bin"

    @property
    def version_mark(self) -> Path:
        """The path of the file that names the version of BitCraps that last ran a node here."""
        return self.root / "bitcraps-version.txt"

    def table_dir(self, chain_id: bytes) -> TableDir:
        """Return the directory for the table with this chain id. The directory need not exist."""
        return TableDir(self.tables_root / chain_id.hex())

    def table_ids(self) -> list[bytes]:
        """Return the sorted chain ids of the tables that this user can read, also deleted ones.

        Raises `OperatorError` after a disk error.
        """
        return [bytes.fromhex(entry.name) for entry in _table_entries(self)]

    def tables(self) -> list[TableDir]:
        """Return the directories that have a table file, in the order of their chain ids."""
        return [found for found in map(self.table_dir, self.table_ids()) if exists(found.table)]

    def current(self) -> TableDir | None:
        """Return the current table's directory, or None if there is none or it was deleted.

        Raises `OperatorError` if the file that names the current table is unreadable or damaged.
        """
        table_dir = self.last_used()
        return table_dir if table_dir and exists(table_dir.table, skips_closed=True) else None

    def last_used(self) -> TableDir | None:
        """Return the directory of the table that was last made current, or None.

        Raises:
            OperatorError: The file that names the current table is unreadable or damaged.
        """
        path = self.current_marker
        if (data := read_if_present(path, 128)) is None:
            return None
        name = data.decode(errors="replace").strip()
        if not CHAIN_ID_HEX.fullmatch(name):
            raise OperatorError(f"{path} is damaged: delete it, then open or join your table")
        return self.table_dir(bytes.fromhex(name))

    def require_current(self) -> TableDir:
        """Return the current table's directory.

        Raises:
            OperatorError: There is none, or a lobby is open. The message names the next step.
        """
        if lobby_status := read_status_file(self.lobby):
            raise OperatorError(lobby_status)
        if (table_dir := self.current()) is not None:
            return table_dir
        problem = "has no current table" if self.table_ids() else "has no table yet"
        raise OperatorError(
            f"{self.root} {problem}", hint="open one with `host`, or use an invite with `join`"
        )

    def make_current(self, chain_id: bytes) -> None:
        """Make a stored table the current one, atomically. Raises `OperatorError`."""
        write_file(self.current_marker, f"{chain_id.hex()}\n".encode(), replace=True)


def _table_entries(data_dir: DataDir) -> Iterator[os.DirEntry[str]]:
    for entry in list_entries(data_dir.tables_root):
        if not CHAIN_ID_HEX.fullmatch(entry.name):
            continue
        if not os.access(entry.path, os.R_OK | os.X_OK):
            exists(Path(entry), skips_closed=True)  # Raises the disk error, if there is one.
        elif entry.is_dir():
            yield entry


def find_table_dir(path: Path, chain_id: bytes | None = None) -> TableDir:
    """Return the table directory for a path that a user gave.

    If `path` is a data directory, return the directory of its table with `chain_id`. If there is no
    such table, return that of its current table. Any other path is taken as a table directory.

    Raises:
        OperatorError: The data directory's current table cannot be determined.
    """
    data_dir = DataDir(path)
    if chain_id is not None and exists(data_dir.table_dir(chain_id).table):
        return data_dir.table_dir(chain_id)
    return data_dir.current() or TableDir(path)


class Config(msgspec.Struct, frozen=True, kw_only=True):
    """The local settings of a node, which the other members do not need to agree on.

    `listen` may be a wildcard address and may have port 0. `public` lists the hosts that the node
    announces to its peers in place of the listening host.
    """

    nickname: str
    listen: Address
    public: tuple[str, ...] = ()
    internet: InternetOptions = NO_OPTIONS


class _ConfigFile(InternetOptions, frozen=True):
    """The settings in `bitcraps.toml`, with their types and defaults."""

    nickname: str = ""
    listen: str = DEFAULT_LISTEN
    public: tuple[str, ...] = ()


_NICKNAME_LINE = 'a line such as `nickname = "anna"`'
_SETTING_TYPES = {field.encode_name: field.type for field in msgspec.structs.fields(_ConfigFile)}
_TYPE_NAMES = {str: "a string", bool | None: "true or false", tuple[str, ...]: "a list of strings"}


def require_unused(data_dir: DataDir, *, ignore: Path) -> None:
    """Raise `OperatorError` if a node in this directory would overwrite a file that is there now.

    Call this before setting up a player in the directory, because the user may have a file of their
    own there with a name that the node uses, such as `lobby.txt`. The path `ignore` is not checked.
    """
    for path in (data_dir.root / name for name in (*NODE_FILES, *NODE_DIRS)):
        if path != ignore and exists(path, follow_symlinks=False, skips_closed=True):
            raise OperatorError(
                f"{path} already exists and will not be overwritten: choose another data directory"
            )


def require_not_exported(data_dir: DataDir) -> None:
    """Raise `OperatorError` if the keys in this data directory must not be used.

    That is the case after version 0.2.0 has exported the player to another computer, and after an
    interrupted attempt to replace the player with a new one.
    """
    if exists(data_dir.setting_aside):
        raise OperatorError("starting as a new player was interrupted: start the app to finish it")
    if exists(data_dir.moved):
        raise OperatorError(
            f"the seat in {data_dir.root} was exported, so its keys must not be used here: play on "
            "the computer that imported it, or choose another data directory"
        )


def require_no_links(data_dir: DataDir) -> None:
    """Raise `OperatorError` if a file that a node writes is a symbolic link or a special file.

    The directory may be someone else's, and a node would write through a link to any of the user's
    files. The key, the settings and the table file may be links: they are verified when read, and
    never written in place.
    """
    exempt = {data_dir.identity, data_dir.config}
    for name in (*NODE_FILES, *APP_FILES):
        if data_dir.root / name not in exempt and not name.endswith(".sock"):
            require_regular(data_dir.root / name)
    tables = [*_table_entries(data_dir)]
    directories: list[Path | os.DirEntry[str]] = [data_dir.tables_root, *tables]
    for directory in directories:
        if system.is_link(directory):
            raise OperatorError(f"{os.fspath(directory)} is a link, but must be a directory")
    written = set(TABLE_FILES) - {TableDir(data_dir.root).table.name}
    for path in (path for table in tables for path in _irregular_entries(table)):
        if path.name.casefold() in written:  # Some file systems ignore case.
            require_regular(path)
    _require_regular_tree(data_dir.results)


def _irregular_entries(directory: os.PathLike[str]) -> list[Path]:
    """Return all that is no regular file in a directory, unless that is closed to this user."""
    with suppress(PermissionError), os.scandir(directory) as entries:
        return [Path(entry) for entry in entries if not entry.is_file(follow_symlinks=False)]
    return []


def _require_regular_tree(path: Path) -> None:
    if system.is_link(path) or not path.is_dir():
        require_regular(path)
    else:
        for child in _irregular_entries(path):
            _require_regular_tree(child)


def read_config(data_dir: DataDir) -> Config:
    """Read the configuration of a data directory.

    Raises:
        OperatorError: The file is missing or not valid TOML, or a setting is unknown or invalid.
    """
    path = data_dir.config
    if (data := read_if_present(path, CONFIG_BYTES_MAX + 1)) is None:
        raise OperatorError(
            f"{path} does not exist",
            hint="create this data directory with `host`, `join` or `init`",
        )
    if len(data) > CONFIG_BYTES_MAX:
        raise OperatorError(f"{path} is longer than {CONFIG_BYTES_MAX} bytes")
    try:
        settings = parse_toml(decode_text(data))
    except ValueError as error:
        raise OperatorError(
            f"{path} is not valid TOML: {error}. Correct it, or replace its contents with "
            f"{_NICKNAME_LINE}"
        ) from None
    try:
        return parse_config(settings)
    except OperatorError as error:
        raise OperatorError(f"{path}: {error}") from None


def parse_config(settings: dict[str, object]) -> Config:
    """Validate parsed TOML settings and return them as a `Config`.

    Raises:
        OperatorError: A setting is missing, unknown or invalid. The message names the setting.
    """
    for key, value in settings.items():
        if (kind := _SETTING_TYPES.get(key)) is None:
            hint = f"the settings are {', '.join(_SETTING_TYPES)}"
            if matches := difflib.get_close_matches(key, _SETTING_TYPES, 1):
                hint = f"did you mean {matches[0]!r}?"
            raise OperatorError(f"unknown setting {key!r}; {hint}")
        try:
            msgspec.convert(value, kind)
        except msgspec.ValidationError:
            shown = re.sub("(?<![^/])[^/]*@", "", repr(value))[:80]  # A URL may contain a password.
            raise OperatorError(f"{key} = {shown} must be {_TYPE_NAMES[kind]}") from None
    if "nickname" not in settings:
        raise OperatorError(f"nickname is missing: add {_NICKNAME_LINE}")
    file = msgspec.convert(settings, _ConfigFile)
    nickname = normalize_name(file.nickname)
    if error_message := validate_person_name("nickname", nickname):
        raise OperatorError(error_message)
    return Config(
        nickname=nickname,
        listen=parse_listen(file.listen),
        public=parse_public(file.public),
        internet=file.validated(),
    )


def parse_listen(text: str) -> Address:
    """Parse the `listen` setting into an address. Raises `OperatorError` if it is invalid."""
    try:
        return parse_address(text)
    except ValueError as error:
        raise OperatorError(f"listen address {error}") from None


def parse_public(hosts: Sequence[str]) -> tuple[str, ...]:
    """Validate the public hosts at which peers can reach this node. Raises `OperatorError`."""
    if len(hosts) > ADDRESSES_MAX:
        raise OperatorError(f"{len(hosts)} public hosts; the limit is {ADDRESSES_MAX}")
    for host in hosts:
        try:
            parse_address(str(Address(host, 0)))
        except ValueError:
            raise OperatorError(
                f"public host {host[:80]!r} is not a host name or IP address"
            ) from None
        if Address(host, 0).is_wildcard:
            raise OperatorError(
                f"public host {host!r} is a wildcard address, which peers cannot connect to"
            )
    return tuple(hosts)


def write_config(data_dir: DataDir, nickname: str, listen: str = DEFAULT_LISTEN) -> None:
    """Write the initial configuration file of a data directory. Raises `OperatorError`."""
    text = (
        "# Settings for this node only. Table rules are set when the table is created.\n"
        f"nickname = {_quoted(nickname)}\n"
        "# The address to listen on. 0.0.0.0 means all network interfaces, IPv4 and IPv6.\n"
        "# With port 0, the node picks a free port once and keeps using it.\n"
        f"listen = {_quoted(listen)}\n"
        "# Host names or IP addresses at which other players can reach this node.\n"
        '# public = ["203.0.113.7"]\n'
        "# Play over the internet by default, and through your own servers.\n"
        "# internet = true\n"
        '# relays = ["wss://user:password@example.org:8884"]\n'
        '# stun = ["example.org:3478"]\n'
        "# Where you published the page for phones that `bitcraps site` writes.\n"
        '# site = "https://example.org/bitcraps/"\n'
    )
    write_file(data_dir.config, text.encode(), replace=True)


def _quoted(text: str) -> str:
    """Quote `text` as a TOML basic string. It must not contain control characters."""
    return '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'
