"""`bitcraps standings`: who is winning, in this game and in all games of the group."""

import click
import msgspec
import trio

from node.cli.options import data_option, input_validation
from node.client.standings_text import groups_text, results_text, standings_csv, standings_text
from node.errors import FORGED_DATA_ERRORS, OperatorError, printable_line
from node.group.report import StandingsReport, build_report, find_result
from node.group.result_store import ResultStore
from node.runtime.control_socket import open_control
from node.runtime.inspection import read_result_summary
from node.storage.config import DataDir
from node.storage.files import lock_data_dir


@click.command()
@data_option
@click.option("--group", default="", metavar="NAME", help="Name or id of another group to show.")
@click.option("--groups", "lists_groups", is_flag=True, help="List your groups.")
@click.option("--results", "lists_results", is_flag=True, help="List the group's results.")
@click.option("--show", metavar="ID", help="Show this result instead of the latest game.")
@click.option("--confirm", metavar="ID", help="Add this result to your standings.")
@click.option("--reject", metavar="ID", help="Keep this result out of your standings.")
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object.")
@click.option("--csv", "as_csv", is_flag=True, help="Print CSV, for a spreadsheet.")
def standings(
    data_dir: DataDir,
    *,
    group: str,
    lists_groups: bool,
    lists_results: bool,
    show: str | None,
    confirm: str | None,
    reject: str | None,
    as_json: bool,
    as_csv: bool,
) -> None:
    """Show who is winning, in this game and in all games.

    A player's net is their stack minus their buy-ins. Bets that are up count at their cash-out
    value. The nets, the bank's result and any chips on hold add up to zero. Your node does not need
    to be running.

    The result of a game that you missed may count only after you confirm it. `--results` lists
    those that wait.
    """
    ids = [result for result in (show, confirm, reject) if result is not None]
    if len(ids) + bool(group) > 1:
        raise click.UsageError("use only one of --group, --show, --confirm and --reject")
    if lists_groups + lists_results + as_json + as_csv > 1:
        raise click.UsageError("use only one of --groups, --results, --json and --csv")
    counts = None if confirm is None and reject is None else confirm is not None
    with input_validation():
        report = trio.run(_fetch_report, data_dir, group, "".join(ids), counts)
    for message in report.damaged:
        click.echo(f"bitcraps: skipped: {printable_line(message)}", err=True)
    if as_json:
        click.echo(msgspec.json.encode(report))
    elif as_csv:
        click.echo(standings_csv(report), nl=False)
    elif lists_groups:
        click.echo(groups_text(report), nl=False)
    else:
        click.echo(results_text(report) if lists_results else standings_text(report), nl=False)


async def _fetch_report(
    data_dir: DataDir, group: str, result: str, counts: bool | None
) -> StandingsReport:
    """Confirm or reject `result` unless `counts` is None, and return the report.

    A running node does both. Otherwise they are done in the data directory.
    """
    try:
        node = await open_control(data_dir.root)
    except OperatorError:
        if counts is not None:
            result = _decide(data_dir, result, counts=counts)
        return _read_report(data_dir, group, result)
    async with node:
        if counts is None:
            return await node.standings(group, result)
        return await node.decide_result(result, counts=counts)


def _decide(data_dir: DataDir, result: str, *, counts: bool) -> str:
    # Checked first, because taking the lock would create a missing data directory.
    find_result(_open_results(data_dir).all(), result)
    with lock_data_dir(data_dir.root):
        return _open_results(data_dir).decide(result, counts=counts)


def _open_results(data_dir: DataDir) -> ResultStore:
    return ResultStore(data_dir.results, b"")  # Only adding a result needs the player's identity.


def _read_report(data_dir: DataDir, group: str, result: str) -> StandingsReport:
    store = _open_results(data_dir)
    current, problems = None, list(store.damaged)
    try:
        table_dir = data_dir.current()
        current = None if table_dir is None else read_result_summary(table_dir)
    except (OperatorError, *FORGED_DATA_ERRORS) as error:
        problems.append(f"the current table cannot be read: {error}")
    if problems and current is None and not store.groups():
        raise OperatorError(problems[0])
    return build_report(store.all(), current, group=group, result=result, damaged=problems)
