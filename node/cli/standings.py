"""`bitcraps standings`: who is winning, in this game and in all games of the group."""

import json

import click
import msgspec
import trio

from node.cli.options import data_option, input_validation
from node.control.control_socket import open_control
from node.control.requests import DecideResult, GetStandings, SetAlias
from node.errors import OperatorError, printable_line
from node.results.report import StandingsReport
from node.results.standings_text import (
    devices_text,
    groups_text,
    results_text,
    standings_csv,
    standings_text,
)
from node.results.stored_reports import StoredReports
from node.storage.config import DataDir
from node.views.columns import isolate_names


@click.command()
@data_option
@click.option("--group", default="", metavar="NAME", help="Name or id of another group to show.")
@click.option("--groups", "lists_groups", is_flag=True, help="List your groups.")
@click.option("--results", "lists_results", is_flag=True, help="List the group's results.")
@click.option("--devices", "lists_devices", is_flag=True, help="List each person's devices.")
@click.option(
    "--count-as", "alias", type=(str, str), metavar="DEVICE NAME",
    help='Count a device under another name, on this computer only. "" undoes it.',
)  # fmt: skip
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
    lists_devices: bool,
    alias: tuple[str, str] | None,
    show: str | None,
    confirm: str | None,
    reject: str | None,
    as_json: bool,
    as_csv: bool,
) -> None:
    """Show who is winning, in this game and in all games.

    People are counted by name, on the devices that you accept, and a continued game is one game.

    A player's net is their stack minus their buy-ins. Bets that are up count at their cash-out
    value. The nets, the bank's result and any chips on hold add up to zero. Your node does not need
    to be running.

    The result of a game that you missed may count only after you confirm it. `--results` lists
    those that wait.
    """
    ids = [result for result in (show, confirm, reject) if result is not None]
    if len(ids) + bool(group) > 1:
        raise click.UsageError("use only one of --group, --show, --confirm and --reject")
    if lists_groups + lists_results + lists_devices + as_json + as_csv > 1:
        raise click.UsageError("use only one of --groups, --results, --devices, --json and --csv")
    counts = None if confirm is None and reject is None else confirm is not None
    with input_validation():
        report = trio.run(_fetch_report, data_dir, group, "".join(ids), counts, alias)
    for message in report.damaged:
        click.echo(f"bitcraps: skipped: {printable_line(message)}", err=True)
    if as_json:
        # msgspec would not escape DEL and the C1 controls, which a forged result can contain.
        click.echo(json.dumps(msgspec.to_builtins(report)))
    elif as_csv:
        click.echo(standings_csv(report), nl=False)
    elif lists_devices:
        click.echo(isolate_names(devices_text(report)), nl=False)
    elif lists_groups:
        click.echo(isolate_names(groups_text(report)), nl=False)
    else:
        text = results_text(report) if lists_results else standings_text(report)
        click.echo(isolate_names(text), nl=False)


async def _fetch_report(
    data_dir: DataDir, group: str, result: str, counts: bool | None, alias: tuple[str, str] | None
) -> StandingsReport:
    """Return the standings, after making the changes that the arguments ask for.

    `alias` is a device and its new name, or None. `result` is the id of a game result. `counts` is
    True to confirm that result, False to reject it, and None to only show it. If a node is running,
    the requests are sent to it. Otherwise this function works on the data directory itself.
    """
    try:
        client = await open_control(data_dir.root)
    except OperatorError:
        stored = StoredReports(data_dir)
        if alias is not None:
            stored.set_alias(*alias)
        if counts is None:
            return await stored.standings(group, result)
        return await stored.decide_result(result, counts=counts)
    async with client:
        if alias is not None:
            await client.call(SetAlias(*alias))
        if counts is None:
            return await client.call(GetStandings(group, result))
        return await client.call(DecideResult(result, "confirm" if counts else "reject"))
