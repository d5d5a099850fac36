"""`bitcraps run` and `bitcraps play`: run a node, with a bot or a terminal as its player."""

from functools import partial

import click
from msgspec.structs import replace

from node.app.run import RunOptions, attach_terminal, run_node
from node.app.signals import command_output, run_until_ended
from node.app.standby import fork_standby
from node.bots.strategies import check_strategy
from node.cli.options import command_text, data_option, input_validation, require_table, unlock
from node.cli.run_options import (
    NodeCommand,
    bluetooth_option,
    guests_option,
    no_vote_option,
    page_options,
    run_options,
)
from node.control.control_socket import open_control
from node.errors import OperatorError
from node.lifecycle.node import Node, NodeOptions
from node.output import wait_for_reader
from node.storage.config import DataDir, read_config
from node.storage.table_file import rules_of
from node.terminal.console import print_answer
from node.terminal.script import run_line
from node.terminal.status_text import QUIT_DETACHES


@click.command(cls=NodeCommand)
@data_option
@click.option(
    "--standby",
    is_flag=True,
    help="Keep a standby process that takes over if this one crashes or hangs.",
)
@run_options
def run(data_dir: DataDir, options: RunOptions, standby: bool) -> None:
    """Run the node without the terminal UI, for example as a service.

    Add --bot to let a bot play, or attach a terminal later with `bitcraps play`.
    """
    with input_validation():
        table, keys, _ = require_table(data_dir), unlock(data_dir), read_config(data_dir)
        check_strategy(rules_of(table), options.bot.strategy if options.bot else None)
    serve = partial(run_node, data_dir, keys, options, _resume_current, has_terminal=False)
    if not standby:
        run_until_ended(serve, exit_on_eof=options.exit_on_eof)
        return
    with command_output():
        heartbeat = fork_standby(data_dir)
        with heartbeat.running():
            # Start the heartbeat only once the node runs. Otherwise the standby would kill a node
            # that starts slowly, and then be killed by its own standby for the same reason.
            serve = partial(serve, at_table=heartbeat.beat)
            run_until_ended(serve, exit_on_eof=options.exit_on_eof)


def _resume_current(node: Node) -> None:
    """Resume the data directory's current table.

    The table is looked up now rather than at startup, because this may be a standby process that
    takes over from a crashed node, and that node may have moved to another table meanwhile.
    """
    node.resume(read_config(node.data_dir), require_table(node.data_dir))


@click.command()
@data_option
@click.option(
    "-c", "--command", "lines", multiple=True, metavar="COMMAND",
    help="Run this command of the prompt at the running node, and print its answer; repeatable.",
)  # fmt: skip
@page_options
@guests_option
@bluetooth_option
@no_vote_option
def play(
    data_dir: DataDir,
    *,
    lines: tuple[str, ...],
    page_port: int | None,
    guests: bool,
    bluetooth: bool,
    no_vote: bool,
) -> None:
    """Play in the terminal, starting your node if necessary.

    With --page or --guests, the table also opens in your browser. Commands can come from a pipe;
    each one then completes before the next is read. The exit code is then 1 if one was refused.

    -c is for scripts. It never starts a node, and exits with 1 at the first refusal. `-c help`
    lists the commands.
    """
    if lines:
        if page_port is not None or guests or bluetooth or no_vote:
            raise click.UsageError("-c starts nothing, so it takes no other option than --data")
        run_until_ended(partial(_run_lines, data_dir, lines))
        return
    options = RunOptions(
        node=NodeOptions(votes=not no_vote, bluetooth=bluetooth), page_port=page_port, guests=guests
    )
    farewell = QUIT_DETACHES.farewell.replace("`bitcraps play`", command_text(data_dir, "play"))

    async def attach_or_run() -> None:
        try:
            client = await open_control(data_dir.root)
        except OperatorError:
            with input_validation():
                require_table(data_dir)
                keys, _ = unlock(data_dir), read_config(data_dir)
        else:
            await attach_terminal(
                data_dir, client, options, replace(QUIT_DETACHES, farewell=farewell)
            )
            return
        await run_node(data_dir, keys, options, _resume_current, has_terminal=True)

    run_until_ended(attach_or_run)


async def _run_lines(data_dir: DataDir, lines: tuple[str, ...]) -> None:
    async with await open_control(data_dir.root) as node:
        for line in lines:
            print_answer(await run_line(node, line))
            await wait_for_reader()
