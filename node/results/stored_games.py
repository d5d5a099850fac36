"""The games in a data directory, as known from its tables and its results."""

import os
import shutil
from collections.abc import Callable, Iterable, Sequence
from contextlib import closing, suppress
from pathlib import Path

import msgspec
from msgspec.structs import replace

from consensus.crypto.signing import verify
from consensus.encoding import DecodeError
from node import system
from node.errors import ErrorCode, OperatorError, trying_to
from node.game.params import GameParams
from node.game.registry import with_installed_edition
from node.game.versions import KNOWN_RULES
from node.proofs.replay import MissingError, RefutedError
from node.recording.ring_buffer import RING_DIR
from node.results.evidence import read_evidence
from node.results.order import interleave
from node.results.result_store import ResultStore, Source
from node.results.summary import Status, Summary
from node.runtime.saved_statistics import read_history
from node.storage.config import (
    TABLE_FILES,
    DataDir,
    TableDir,
    load_internet,
    require_no_links,
    require_not_exported,
)
from node.storage.files import LOCK_FILE, exists, list_entries, lock_data_dir
from node.storage.internet import InternetOptions
from node.storage.journal import open_for_reading
from node.storage.relay_only import load_relay_only, save_relay_only
from node.storage.store import STORE_FILE
from node.storage.stored_lobby import load_lobby
from node.storage.table_file import (
    MissingGameError,
    OtherVersionError,
    Table,
    load_table,
    params_of,
)
from node.storage.watermark import WATERMARK_FILE, SigningWatermark
from node.texts import Text

_INTERNET_FILE = TableDir(Path()).internet.name


class StoredGame(msgspec.Struct, frozen=True, kw_only=True):
    """A table that this player attended, as known from its files, its stored result, or both.

    Attributes:
        group: The group id, or b"" if neither the table file nor a result can be read.
        time_ms: When the game was last played, in milliseconds since the Unix epoch.
        has_files: Whether the table's files exist.
        table: The table, or None if it was deleted or cannot be read.
        error: The reason why the table file cannot be read, or None.
        summary: The stored result, or None.
        is_superseded: The game has not ended, but it was continued at another table. Playing here
            again would use the same chips twice.
        is_left: The node has since opened another table that has this whole game.
    """

    chain_id: bytes
    group: bytes
    name: str
    time_ms: int
    is_current: bool
    has_files: bool
    table: Table | None
    error: OperatorError | None
    summary: Summary | None
    is_superseded: bool = False
    is_left: bool = False

    @property
    def game(self) -> tuple[bytes, bytes]:
        """The ids of the table's group and game, which together identify the game.

        The game id alone is not enough, because a descriptor can claim to continue a game of
        another group.
        """
        if self.table is not None:
            return self.group, self.table.descriptor.continues or self.chain_id
        return self.group, self.chain_id if self.summary is None else self.summary.game

    def name_of(self, identity: bytes) -> str:
        """Return the nickname of a key in the stored result, or "" if it is not listed."""
        player = self.summary.player(identity) if self.summary else None
        return player.name if player else ""

    @property
    def has_ended(self) -> bool:
        """True if the stored result says that the game has ended."""
        return self.summary is not None and self.summary.status == Status.ENDED

    @property
    def has_other_rules(self) -> bool:
        """True if this program lacks the table's rules version, so that no package could help."""
        return type(self.error) is OtherVersionError

    @property
    def has_unsettled_roll(self) -> bool:
        """True if the last roll is unsettled, and settling it may need the dice shares stored here.

        It is False if the table's files are gone or are from another version of the rules.
        """
        if self.is_left:  # The move has settled the roll, or has carried it along.
            return False
        # No node of this version can settle a roll of another.
        is_usable = self.has_files and not self.has_other_rules
        return is_usable and self.summary is not None and self.summary.status == Status.ROLL_PENDING

    @property
    def unfinished_table(self) -> Table | None:
        """The table if a node can still play at it, else None."""
        return None if self.has_ended or self.is_superseded else self.table


def list_games(
    data_dir: DataDir, results: ResultStore, wanted: Callable[[bytes], bool] = lambda _id: True
) -> list[StoredGame]:
    """Return a `StoredGame` for each table that this player attended, oldest first.

    `wanted` selects tables by id. Only a selected table can supersede another.

    Raises `OperatorError` if the data directory cannot be read.
    """
    games = []
    current = data_dir.current()
    attended = {held.summary.chain_id for held in results.all() if held.source == Source.OWN}
    own = {key: held.summary for key in filter(wanted, attended) if (held := results.counting(key))}
    for chain_id in {*own, *filter(wanted, data_dir.table_ids())}:
        table_dir, summary = data_dir.table_dir(chain_id), own.get(chain_id)
        group, name, time_ms = (
            (summary.group, summary.name, summary.time_ms) if summary else (b"", "", 0)
        )
        table, error = None, None
        if has_files := exists(table_dir.table, skips_closed=True):
            time_ms = time_ms or table_dir.table.stat().st_mtime_ns // 1_000_000
            try:
                table = load_table(table_dir.table)
                group, name = table.descriptor.group, table.descriptor.name
            except OperatorError as load_error:
                error = load_error
        elif summary is None:
            continue
        games.append(
            StoredGame(
                chain_id=chain_id, group=group, name=name, time_ms=time_ms,
                is_current=table_dir == current, has_files=has_files,
                table=table, error=error, summary=summary, is_left=results.has_left(chain_id),
            )
        )  # fmt: skip
    games = _in_order(games, results)

    def precedence(game: StoredGame) -> tuple[bool, ...]:
        has_signed_move = exists(data_dir.table_dir(game.chain_id).superseded, skips_closed=True)
        is_closed = game.is_left and has_signed_move
        return game.is_current and not is_closed, not game.is_left, not has_signed_move

    latest = {game.game: game for game in sorted(games, key=precedence)}
    return [
        replace(game, is_superseded=not game.has_ended)
        if game.group and game is not latest.get(game.game)
        else game
        for game in games
    ]


def _in_order(games: Iterable[StoredGame], results: ResultStore) -> list[StoredGame]:
    """Sort each group's tables by its `GameOrder`. A table without a block has only its time."""
    tables = {game.chain_id: game for game in sorted(games, key=lambda g: (g.time_ms, g.chain_id))}
    groups = dict.fromkeys(game.summary.group for game in tables.values() if game.summary)
    timed = {key: game for key, game in tables.items() if game.summary and game.summary.time_ms}
    ordered = []
    for group in groups:
        chain_ids = (held.summary.chain_id for held in results.tally(group).accepted)
        ordered.append([timed[chain_id] for chain_id in chain_ids if chain_id in timed])
    others = [game for key, game in tables.items() if key not in timed]
    return interleave((others, *ordered), lambda game: game.time_ms)


def current_game(data_dir: DataDir, results: ResultStore | None = None) -> StoredGame | None:
    """Return the current table's entry of `list_games`, or None if it has no readable table.

    Without `results`, only those of that game are held in memory. Raises `OperatorError` as
    `list_games` does.
    """
    if (table_dir := data_dir.current()) is None:
        return None
    # Another table can take precedence only over one that is marked so.
    has_rivals = exists(table_dir.superseded, skips_closed=True)

    def find(results: ResultStore) -> StoredGame | None:
        games = list_games(
            data_dir, results, lambda chain_id: has_rivals or chain_id.hex() == table_dir.root.name
        )
        return next((game for game in games if game.is_current and game.table), None)

    if results is None:
        results = ResultStore(data_dir.results, b"", is_limited=True)
        if (current := find(results)) is None:
            return None
        results.limit_to(*current.game)
    return find(results)


def latest_game(games: Iterable[StoredGame]) -> StoredGame | None:
    """Return the node's current game if it is in `games`, else the most recent one, or None.

    `games` are in the order of `list_games`. Those whose group is unknown are ignored.
    """
    known = [game for game in games if game.group]
    return max(reversed(known), key=lambda game: (game.is_current, not game.is_left), default=None)


def relay_only_choice(
    data_dir: DataDir, group: bytes, options: InternetOptions, saved: InternetOptions
) -> bool | None:
    """Return whether the player hides their IP address from a group (PROTOCOL 15.2).

    The command line (`options`) overrides the stored choice. The result is None if the player has
    never chosen, or if the configuration file (`saved`) hides the address only in internet play.

    Raises:
        OperatorError: The answer depends on a directory that cannot be read.
    """
    if options.relay_only is not None:
        return options.relay_only
    if (choice := load_relay_only(data_dir, group)) is None:
        old = _old_choices(data_dir).get(group)
        if isinstance(old, OperatorError):
            raise old
        choice = old
    return None if saved.relay_only and not choice else choice


def hides_address(
    data_dir: DataDir, group: bytes, options: InternetOptions, saved: InternetOptions
) -> bool:
    """Like `relay_only_choice`, for following an invite, which the configuration also covers."""
    choice = relay_only_choice(data_dir, group, options, saved)
    return bool(saved.relay_only) if choice is None else choice


def migrate_relay_only(data_dir: DataDir) -> None:
    """Store for each group the choice that version 0.6.0 kept only with its tables and its lobby.

    Call this before deleting any of those. Raises `OperatorError`.
    """
    for group, choice in _old_choices(data_dir).items():
        if isinstance(choice, bool) and load_relay_only(data_dir, group) is None:
            save_relay_only(data_dir, group, is_hidden=choice)


def _old_choices(data_dir: DataDir) -> dict[bytes, bool | OperatorError]:
    """Return whether each group's latest settings hide the address, or why that is unknown.

    The result may omit a group that has never hidden it.
    """
    entries = filter(_may_have_internet, list_entries(data_dir.tables_root))
    tables = {entry.name: _old_choice(TableDir(Path(entry))) for entry in entries}
    choices: dict[bytes, bool | OperatorError] = {}
    if any(tables.values()):  # Otherwise the results need not be loaded.
        games = list_games(data_dir, ResultStore(data_dir.results, b""))
        for game in sorted(games, key=lambda game: (game.is_current, not game.is_left)):
            if game.group and (choice := tables.get(game.chain_id.hex())) is not None:
                choices[game.group] = choice
    with suppress(OperatorError):  # An unreadable lobby is reported when it would be reopened.
        lobby = load_lobby(data_dir)
        if lobby and lobby.internet and (lobby.internet[0].relay_only or lobby.group in choices):
            choices[lobby.group] = bool(lobby.internet[0].relay_only)
    return choices


def _may_have_internet(table: os.DirEntry[str]) -> bool:
    try:
        os.stat(f"{table.path}{os.sep}{_INTERNET_FILE}")  # noqa: PTH116  # A `Path` is five times as slow.
    except OSError as error:
        return not isinstance(error, FileNotFoundError)
    return True


def _old_choice(table_dir: TableDir) -> bool | OperatorError | None:
    """Return the choice at one table, or None without internet play. A bad file counts as True."""
    try:
        settings = load_internet(table_dir)
    except OperatorError as error:
        with suppress(OperatorError):
            return exists(table_dir.internet, skips_closed=True) or error
        return error
    return None if settings is None else bool(settings.relay_only)


def find_group(games: Sequence[StoredGame], group: str) -> StoredGame:
    """Return the `latest_game` of the group whose hexadecimal id starts with `group`.

    Raises `OperatorError` unless exactly one group matches.
    """
    matches = [game for game in games if game.group and game.group.hex().startswith(group.lower())]
    count = len({game.group for game in matches})
    last = latest_game(matches)
    if count != 1 or last is None:
        raise OperatorError(
            f"{group[:40]!r} names {count} of your groups",
            ErrorCode.NOT_FOUND,
            hint="use an id that `bitcraps standings --groups` lists",
        )
    return last


def previous_params(game: StoredGame, results: ResultStore) -> GameParams | None:
    """Return the parameters of a stored game, read from its table file or else its result.

    A table that its validators made a hall has the rule `hall`. Return None if neither can be read.
    Under other rules, the same bytes may mean something else.
    """
    if isinstance(game.error, MissingGameError):
        return with_installed_edition(game.error.params)
    params = None if game.table is None else params_of(game.table)
    result = results.get(game.chain_id)
    if result is not None and result.summary.rules_version in KNOWN_RULES:
        with suppress(DecodeError, MissingError, RefutedError):
            state = read_evidence(result.evidence, verify, is_trusted=True).state
            return replace(state.game.params, hall=int(state.membership.is_hall))
    return params


def delete_table(data_dir: DataDir, chain_id: bytes) -> None:
    """Delete a table's files, except its signing watermark. An interrupted call can be repeated.

    The watermark stays because this node could join the same table again, and must then not sign
    conflicting votes. `TableDir.superseded` and `TableDir.void_signatures` stay too.

    Raises:
        OperatorError: A node is running at the table, it is the current table and unfinished, its
            result is not stored, or its last roll is pending. Nothing was deleted.
    """
    require_no_links(data_dir)
    games = list_games(data_dir, ResultStore(data_dir.results, b""))
    game = next((game for game in games if game.chain_id == chain_id and game.has_files), None)
    if game is None:
        raise OperatorError(f"{data_dir.root} has no table {chain_id.hex()}")
    _check_deletable(data_dir, game)
    migrate_relay_only(data_dir)
    delete_files(data_dir, chain_id)


def delete_files(data_dir: DataDir, chain_id: bytes) -> None:
    """Delete a table's files like `delete_table`, but even if its game is unfinished.

    It does not check that the result is stored or the last roll settled. Raises `OperatorError`.
    """
    table_dir = data_dir.table_dir(chain_id)
    if not exists(table_dir.table, skips_closed=True):
        return
    require_no_links(data_dir)
    require_not_exported(data_dir)
    with trying_to(f"delete {table_dir.root}"):
        with lock_data_dir(table_dir.root):
            SigningWatermark(table_dir.root, chain_id).retire()
            shutil.rmtree(table_dir.root / RING_DIR, ignore_errors=True)
            # The table stays listed until its file is deleted, so that is done last.
            last = table_dir.table.name
            kept = WATERMARK_FILE, table_dir.superseded.name, table_dir.void_signatures.name
            others = {*kept, STORE_FILE, LOCK_FILE, last}
            for name in (STORE_FILE, *sorted(set(TABLE_FILES) - others), last):
                system.remove(table_dir.root / name)
            system.sync_directory(table_dir.root)
        system.remove(table_dir.root / LOCK_FILE)  # Windows cannot delete it while it is open.


def delete_empty_games(data_dir: DataDir, results: ResultStore) -> None:
    """Delete the tables and results of the games that have ended without a roll.

    The caller holds the lock of the data directory, and runs no table. The tables are durably
    labeled as empty before anything is deleted, so if this call is interrupted, the next call
    finishes the deletion. Raises `OperatorError`.
    """
    summaries = [held.summary for held in results.all()]
    played = {(each.group, each.game) for each in summaries if any(p.net for p in each.players)}
    own = (held.summary for held in results.all() if held.source == Source.OWN)
    known = {each.chain_id for each in own if (each.group, each.game) in played}
    candidates = list_games(data_dir, results, lambda chain_id: chain_id not in known)
    stored = [table for table in candidates if table.has_files]
    for game in {table.game for table in stored if table.chain_id not in results.labels.empty}:
        tables = [table for table in stored if table.game == game]
        if _is_empty(data_dir, tables, results):
            results.mark_empty([table.chain_id for table in tables])
    for chain_id in results.labels.empty:
        delete_files(data_dir, chain_id)
        results.discard(chain_id)


def _is_empty(data_dir: DataDir, tables: Sequence[StoredGame], results: ResultStore) -> bool:
    """Return True if `tables` are all the tables of a game that ended without a roll.

    Finding no stored roll is not enough, because a node that caught up from a snapshot has not
    stored the rolls that it skipped. Every player's net result must therefore be 0 as well.
    """
    group, game = tables[0].game
    summaries = [held.summary for held in results.held(group) if held.summary.game == game]
    if (
        {summary.chain_id for summary in summaries} != {table.chain_id for table in tables}
        or not all(table.table and table.summary for table in tables)
        or not max(reversed(tables), key=lambda table: not table.is_left).has_ended
        or any(table.has_unsettled_roll or table.unfinished_table for table in tables)
        or any(player.net for summary in summaries for player in summary.players)
    ):
        return False
    try:
        for table in tables:
            history = read_history(data_dir, table.chain_id)
            if history and history.rolls:  # No block has a roll that a move has settled.
                return False
            with closing(open_for_reading(data_dir.table_dir(table.chain_id).root)) as store:
                if store.newest_roll() is not None:
                    return False
    except OperatorError:
        return False
    return True


def _check_deletable(data_dir: DataDir, game: StoredGame) -> None:
    if game.is_current and game.unfinished_table is not None:
        raise OperatorError(Text("delete_current_table", {"table": game.name}))
    root, height = data_dir.table_dir(game.chain_id).root, 0
    if game.table is not None and exists(root / STORE_FILE):
        # The result is all that can be saved of a damaged store.
        with suppress(OperatorError), closing(open_for_reading(root)) as store:
            height = store.final_height()
    if game.summary is None or game.summary.height < height:
        program = "the version that created it" if game.table is None else "your node"
        raise OperatorError(
            f"the result of this table is not stored yet: start {program} once, then try again"
        )
    if game.has_unsettled_roll:
        raise OperatorError(Text("delete_pending_roll"))
