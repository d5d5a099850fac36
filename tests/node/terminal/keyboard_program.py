"""A program that prints each line from `keyboard`, and prints events when it gets SIGUSR1."""

import signal
import sys

import click
import trio

from node.app.signals import run_until_ended
from node.terminal.console import keyboard


async def print_events(task_status: trio.TaskStatus[None]) -> None:
    with trio.open_signal_receiver(signal.Signals["SIGUSR1"]) as signals:
        task_status.started()
        async for _ in signals:
            click.echo("echo")
            click.echo("error", err=True)
            await trio.to_thread.run_sync(print, "print", "in", "a", "thread")


async def main() -> None:
    async with trio.open_nursery() as nursery, keyboard() as read:
        await nursery.start(print_events)
        while line := await read(lambda typed: [f"{typed}ace"]):
            click.echo(f"got {line.strip()[:20]!r} of {len(line)}")
            if line == "fail\n":
                raise RuntimeError
        nursery.cancel_scope.cancel()


if __name__ == "__main__":
    try:
        run_until_ended(main)
        click.echo(f"ended, prompt_toolkit imported: {'prompt_toolkit' in sys.modules}")
    except KeyboardInterrupt:
        click.echo("interrupted")
    except ExceptionGroup:
        click.echo("failed")
