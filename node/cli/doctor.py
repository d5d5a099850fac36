"""`bitcraps doctor`: test this computer's connectivity and suggest fixes."""

import json
from collections.abc import Mapping
from contextlib import aclosing
from typing import Any

import click
import msgspec
import trio

from node.app.servers import GetPublicFinding
from node.cli.options import data_option, input_validation, internet_options
from node.control.control_socket import query_node
from node.control.requests import GetInvite, GetStatus
from node.network.address_book import load_address_book
from node.network.diagnostics import DiagnosticResult, check_paths, run_diagnostics
from node.network.invite import parse_invite
from node.network.server_checks import check_servers
from node.storage.app_settings import load_app_settings
from node.storage.config import Config, DataDir, load_internet, parse_config, read_config
from node.storage.files import exists
from node.storage.internet import InternetOptions, InternetSettings, choose_internet
from node.storage.table_file import load_table
from node.views.columns import wrap
from node.views.wording import as_sentence
from transport.base import parse_address

COLUMNS = 100


@click.command()
@data_option
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object per check.")
@internet_options
def doctor(data_dir: DataDir, as_json: bool, internet: InternetOptions) -> int:
    """Look for reasons why other players cannot connect.

    Tests each connection method, queries the node if it is running, and suggests a fix for each
    failure. "?" marks what only another device could test, such as a firewall. Works without a data
    directory. The exit code is 1 if every connection method has failed its test.

    Relays and STUN servers are tested only if you ask for internet play, here or in the
    configuration file, or if your current table uses it.
    """
    with input_validation():
        is_initialized = exists(data_dir.config)
        config = read_config(data_dir) if is_initialized else parse_config({"nickname": "you"})
        table_dir = data_dir.current()
        known = None if table_dir is None else load_internet(table_dir)
        settings = choose_internet(internet, config.internet, known, is_new_table=True)
    if settings is None and internet.stun:
        raise click.UsageError("--stun applies to internet play: add --internet or --relay")
    return trio.run(_run_checks, data_dir, config, settings, as_json)


async def _run_checks(
    data_dir: DataDir, config: Config, internet: InternetSettings | None, as_json: bool
) -> int:
    live = await query_node(data_dir.root, GetStatus())
    observed_addresses = None if live is None else live["observed_addresses"]
    port = _listen_port(data_dir, config, live)
    if live is None and (lobby := await query_node(data_dir.root, GetInvite())) is not None:
        addresses = parse_invite(lobby.invite).addresses
        port, observed_addresses = parse_address(addresses[0]).port if addresses else port, ()
    saved = load_app_settings(data_dir)
    checks = run_diagnostics(
        config, port, observed_addresses, saved.guest_port, saved.guest_network
    )
    results: list[DiagnosticResult] = []

    def show(*found: DiagnosticResult) -> None:
        results.extend(found)
        for result in found:
            click.echo(json.dumps(msgspec.to_builtins(result)) if as_json else _result_text(result))

    async with aclosing(checks):
        async for result in checks:
            show(result)
    if internet is not None:
        click.echo(internet.notice, err=True)
        show(*await check_servers(internet.brokers, internet.stun_servers))
    if public := await query_node(data_dir.root, GetPublicFinding()):
        show(public)
    show(*check_paths(() if live is None else live["peers"]))
    return int(not any(result.is_sufficient and result.works for result in results))


def _listen_port(data_dir: DataDir, config: Config, live: Mapping[str, Any] | None) -> int:
    """Return the node's current or last used port, else the configured one (possibly 0)."""
    if live is not None and live["listening"]:  # A relay-only node does not listen.
        return parse_address(live["listening"][0]).port
    if (table_dir := data_dir.current()) is None:
        return config.listen.port
    book = load_address_book(table_dir.address_book, load_table(table_dir.table))
    own = [book.addresses_of(key) for key, name in book.members if name == config.nickname]
    return parse_address(own[0][0]).port if own and own[0] else config.listen.port


def _result_text(result: DiagnosticResult) -> str:
    answer = {True: "yes", False: "no", None: "?"}[result.works]
    message = " ".join(as_sentence(text) for text in (result.message, result.advice) if text)
    prefix = f"{result.name:11}{answer:5}"
    return "\n".join(wrap(message, COLUMNS, label=prefix, indent=len(prefix)))
