"""A terminal that has attached to a node whose table has not started yet."""

import trio

from node.control.commands import QUIT_WORDS
from node.control.control import NodeAccess
from node.errors import ErrorCode, NoTableError, OperatorError
from node.runtime.events import StageChanged
from node.terminal.console import Keyboard, print_answer, run_terminal, tell
from node.terminal.script import run_line
from node.terminal.status_text import QuitTexts
from node.views.wording import as_sentence


async def play(node: NodeAccess, read: Keyboard, quit_texts: QuitTexts) -> None:
    """Run the terminal UI in the node's lobbies and at its tables, as `run_terminal` does."""
    while await attend_lobby(node, read):
        try:
            return await run_terminal(node, read, quit_texts)
        except NoTableError as error:
            if error.code != ErrorCode.UNAVAILABLE:  # Otherwise the node has gone to a lobby.
                raise
    return None


async def attend_lobby(node: NodeAccess, read: Keyboard) -> bool:
    """Say what the node waits for, and carry out the commands of a lobby, until its table runs.

    Returns:
        True once the node is at a table, or False after `quit` or the end of input.

    Raises:
        NoTableError: The node is on the Home screen, or has stopped.
    """
    shown, reading = "", trio.CancelScope()

    async def end_reading_at_each_change() -> None:
        while True:
            await changes.receive()
            reading.cancel()

    async with node.watch(StageChanged) as changes, trio.open_nursery() as nursery:
        nursery.start_soon(end_reading_at_each_change)
        while status := await _lobby_status(node):
            if status != shown:
                tell(as_sentence(shown := status))
            with reading:
                line = await read()
            is_changed, reading = reading.cancelled_caught, trio.CancelScope()
            if is_changed or line.isspace():
                continue
            if not line or line.strip().lower() in QUIT_WORDS:
                break
            await _run_command(node, line, read)
        nursery.cancel_scope.cancel()
    return not status


async def _run_command(node: NodeAccess, line: str, read: Keyboard) -> None:
    try:
        print_answer(await run_line(node, line))
    except OperatorError as error:
        read.failures += 1
        tell(as_sentence(str(error)))


async def _lobby_status(node: NodeAccess) -> str:
    """Return why the node's table has not started, or "" if it runs."""
    try:
        await node.rules()
    except OperatorError as error:
        if error.code != ErrorCode.UNAVAILABLE:
            raise
        return str(error)
    return ""
