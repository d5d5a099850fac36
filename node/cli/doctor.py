"""`bitcraps doctor`: what this computer can do to play with others, and what to do about the rest."""

import json
import textwrap
from collections.abc import Mapping
from contextlib import aclosing
from dataclasses import asdict
from typing import Any

import click
import trio

from node.cli.options import checking_input, data_option
from node.cli.status import live_facts
from node.client.status_text import as_sentence
from node.network.address_book import load_book
from node.network.diagnostics import DiagnosticResult, run_diagnostics
from node.storage.config import Config, DataDir, parse_config, read_config
from node.storage.table_file import load_table
from transport.base import parse_address

COLUMNS = 100


@click.command()
@data_option
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object a line.")
def doctor(folder: DataDir, as_json: bool) -> int:
    """Say how this computer reaches other players.

    It tries each way, asks the node if it runs, and says what to do about the ways that are shut. No
    folder is needed. Exit code 1 if nobody else could play with this computer.
    """
    with checking_input():
        is_made = folder.config.exists()
        config = read_config(folder) if is_made else parse_config({"nickname": "you"})
    return trio.run(_examine, folder, config, as_json)


async def _examine(folder: DataDir, config: Config, as_json: bool) -> int:
    live = await live_facts(folder)
    seen_as = None if live is None else live["seen_as"]
    is_reached = False
    async with aclosing(run_diagnostics(config, _port(folder, config, live), seen_as)) as abilities:
        async for ability in abilities:
            click.echo(json.dumps(asdict(ability)) if as_json else _text(ability))
            is_reached |= ability.way and ability.works
    return int(not is_reached)


def _port(folder: DataDir, config: Config, live: Mapping[str, Any] | None) -> int:
    """Return the port that the node has, or had at its table; 0 if it has had none yet."""
    if live is not None:
        return parse_address(live["listening"][0]).port
    if not folder.table.exists():
        return config.listen.port
    book = load_book(folder.book, load_table(folder.table))
    own = [book.addresses_of(who) for who, name in book.members if name == config.nickname]
    return parse_address(own[0][0]).port if own and own[0] else config.listen.port


def _text(ability: DiagnosticResult) -> str:
    sign = "yes" if ability.works else "no"
    said = as_sentence(ability.told) + (f" {as_sentence(ability.todo)}" if ability.todo else "")
    head = f"{ability.what:11}{sign:5}"
    return textwrap.fill(said, COLUMNS, initial_indent=head, subsequent_indent=" " * len(head))
