"""`bitcraps tables`: list the groups and tables of a data directory, and delete an old table."""

import json
from collections.abc import Iterator, Sequence

import click

from node.cli.options import data_option, input_validation, select_table
from node.cli.stored_status import STATUS_TEXTS
from node.errors import printable_line
from node.results.result_store import ResultStore
from node.results.stored_games import StoredGame, delete_table, list_games
from node.results.summary import Status
from node.storage.config import DataDir
from node.storage.table_file import MissingGameError, OtherVersionError
from node.time_format import format_date
from node.views.columns import isolate_names

ID_CHARS = 12
"""Hexadecimal digits of an id in the list. Commands accept any unique prefix."""


@click.command()
@data_option
@click.option("--delete", metavar="ID", help="Delete this table's files, but keep its result.")
@click.option("--json", "as_json", is_flag=True, help="Print one JSON array.")
def tables(data_dir: DataDir, delete: str | None, as_json: bool) -> None:
    """List your groups and tables, or delete an old table.

    A star marks the current table. Deleting a table frees its disk space and keeps the standings,
    but you can no longer prove its bets and rolls.
    """
    with input_validation():
        if delete is not None:
            chain_id = bytes.fromhex(select_table(data_dir, delete).root.name)
            delete_table(data_dir, chain_id)
            click.echo(f"Deleted table {chain_id.hex()[:ID_CHARS]}. Its result is kept.", err=True)
        games = list_games(data_dir, ResultStore(data_dir.results, b""))
        if not games and not as_json:
            data_dir.require_current()
    if as_json:
        click.echo(json.dumps([_game_to_dict(game) for game in games]))
    else:
        click.echo(isolate_names("\n".join(_lines(games))))


def _game_to_dict(game: StoredGame) -> dict[str, object]:
    return {
        "id": game.chain_id.hex(),
        "group": game.group.hex(),
        "name": game.name,
        "time_ms": game.time_ms,
        "current": game.is_current,
        "status": _status_text(game),
        "files": _files_text(game),
        "needs": _needed_program(game),
    }


def _status_text(game: StoredGame) -> str:
    if game.is_superseded and (game.summary is None or game.summary.status == Status.OPEN):
        return "continued"
    if game.summary is None:
        return "no result yet" if game.error is None else "unknown"
    return STATUS_TEXTS[game.summary.status]


def _needed_program(game: StoredGame) -> str | None:
    return game.error.program if isinstance(game.error, OtherVersionError) else None


def _files_text(game: StoredGame) -> str:
    if game.error is None:
        return "stored" if game.has_files else "deleted"
    if isinstance(game.error, MissingGameError):
        return f"needs {game.error.program}"
    return "other version" if isinstance(game.error, OtherVersionError) else "damaged"


def _lines(games: Sequence[StoredGame]) -> Iterator[str]:
    """Yield the lines of `bitcraps tables`: a heading for each group, then its games.

    A group is a series of games with shared standings. Its heading is the name of its latest game,
    and its games are listed oldest first.
    """
    for group, name in {game.group: game.name for game in games}.items():
        yield (
            f"{printable_line(name)} (group {group.hex()[:ID_CHARS]})" if group else "unknown group"
        )
        for game in games:
            if game.group == group:
                needs = _needed_program(game)
                yield (
                    f"{'*' if game.is_current else ' '} {game.chain_id.hex()[:ID_CHARS]}  "
                    f"{format_date(game.time_ms)}  {_status_text(game):13}  {_files_text(game)}"
                    + (f" (from {needs})" if needs else "")
                )
