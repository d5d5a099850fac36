"""The terminal UI at one table.

It uses `NodeAccess`, so the node can run in this process or in another. It refreshes its view when
the node publishes an event, and does not poll.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress

import trio
from msgspec.structs import replace

from node.control.commands import (
    Command,
    Help,
    ListSessions,
    Play,
    Quit,
    Redraw,
    Refused,
    RemoteCommand,
    WatchSession,
    parse_line,
)
from node.control.control import NodeAccess, wait_for_change
from node.control.requests import (
    GetDiagnosis,
    GetStandings,
    LeaveTable,
)
from node.errors import NoTableError, OperatorError, TableClosedError
from node.game.operations import for_roll
from node.game.rules import GameRules
from node.results.standings_text import standings_text
from node.runtime.events import VIEW_EVENTS, EventSource
from node.terminal.completion import complete_line
from node.terminal.execute import Answer, execute
from node.terminal.status_text import (
    QuitTexts,
    leave_text,
    quit_messages,
    sessions_text,
)
from node.terminal.table_text import WIDTH, describe_changes, help_text, render_table, wrap_lines
from node.views.table import TableView
from node.views.wording import as_sentence

PENDING_MAX = 16
"""Maximum number of commands from one terminal that can await finalization."""
COMMAND_TIMEOUT_SECONDS = 30
"""The longest that the terminal waits for pending commands to finish.

It waits after each command if the input is piped, and before it exits at the end of any input.
"""
WAIT_NOTICE_SECONDS = 2
"""Delay before the terminal reports that the table is waiting.

A node that has just started has no links yet, and most commands finish sooner than this.
"""


class Terminal:
    """Line-based terminal UI: reads a player's commands and prints changes at the table.

    Attributes:
        failures: The number of commands that were refused or have not been confirmed.
        has_quit: True once the player has quit or left the table.
    """

    def __init__(
        self,
        node: NodeAccess,
        rules: GameRules,
        show: Callable[[str], None],
        *,
        columns: Callable[[], int],
        quit_texts: QuitTexts,
    ) -> None:
        """Create a terminal for a node.

        Args:
            node: The node to play at.
            rules: The rules of the table's game.
            show: Prints a text, which includes its own line endings.
            columns: Returns the current maximum line width.
            quit_texts: The messages that explain what `quit` does.
        """
        self.failures = 0
        self.has_quit = False
        self._node = node
        self._rules = rules
        self._print = show
        self._columns = columns
        self._quit_texts = quit_texts
        self._pending: dict[Command, str] = {}
        """Commands from this terminal that are still in progress, with the line that was typed."""
        self._changed = trio.Event()
        self._shown_session = -1
        self._is_quitting = False

    async def run(self, read_line: Callable[[], Awaitable[str]], *, sequential: bool) -> None:
        """Run commands until `quit`, `leave table` or the end of input.

        Args:
            read_line: Returns the next input line, or "" at the end of input.
            sequential: Wait for each command, and any roll in progress, to finish before reading
                the next line. Use this for piped input. Otherwise a person is typing, and each
                command counts only for the roll on the screen.

        Raises:
            NoTableError: The node has closed the table, to stop or to move to another one.
        """
        async with self._node.watch(*VIEW_EVENTS) as events, trio.open_nursery() as nursery:
            self._view = await self._first_view()
            self._draw()
            if self._view.ended:
                self._show(standings_text(await self._node.call(GetStandings())))
            nursery.start_soon(self._follow, events)
            while line := await read_line():
                command = parse_line(line, self._view, self._rules)
                if isinstance(command, Play) and not sequential:
                    roll = self._view.rolls + 1
                    named = tuple(for_roll(op, roll) for op in command.operations)
                    command = replace(command, operations=named)
                await self._dispatch(line.strip(), command, nursery)
                if self.has_quit:
                    break
                if sequential:
                    await self._wait_until_idle()
            else:
                await self._wait_until_idle()
            nursery.cancel_scope.cancel()

    def complete(self, typed: str) -> list[str]:
        """Return the completions of a partly typed line. Any thread may call this during `run`."""
        return complete_line(typed, self._view, self._rules)

    async def _first_view(self) -> TableView:
        with trio.move_on_after(WAIT_NOTICE_SECONDS):
            return await self._node.wait_for_view(lambda view: not view.quorum_shortfall)
        return await self._node.view()

    @property
    def _width(self) -> int:
        return min(WIDTH, self._columns())

    @property
    def _pending_lines(self) -> tuple[str, ...]:
        """Return this terminal's commands that are waiting for a result.

        If there are none, return the player's pending bets instead.
        """
        return tuple(self._pending.values()) or self._view.pending

    def _draw(self) -> None:
        self._show(render_table(self._view, self._pending_lines, self._width))

    def _show(self, text: str) -> None:
        self._print(wrap_lines(text, self._columns()))

    def _refuse(self, text: str) -> None:
        self.failures += 1
        self._show(f"  {text}\n")

    async def _dispatch(self, line: str, command: Command, nursery: trio.Nursery) -> None:
        """Carry out a command, or start a task for it if the player can go on typing meanwhile."""
        match command:
            case Redraw():
                self._draw()
            case Help(topic):
                self._help(topic)
            case ListSessions():
                self._show(sessions_text(self._view))
            case Refused(text):
                self._refuse(text)
            case WatchSession(session):
                await self._show_session(session)
            case Quit():
                await self._quit()
            case LeaveTable():
                self._show("  Leaving the table...\n")
                self._is_quitting = True
                answer = await self._execute(line, command)
                self._is_quitting = self.has_quit = answer is not None
                self._show_answer(answer)
            case _ if command in self._pending or line.lower() in self._view.pending:
                self._refuse(f"{line}: already pending, so it was not sent again")
            case _ if isinstance(command, Play) and len(self._pending) >= PENDING_MAX:
                self._refuse(f"{PENDING_MAX} commands are already pending; this one was not sent")
            case _:
                self._pending[command] = line
                nursery.start_soon(self._run_pending, line, command)
                if isinstance(command, Play):
                    nursery.start_soon(self._report_delay, line, command)

    def _help(self, topic: str) -> None:
        rules, quit_help = self._view.current_rules(self._rules), self._quit_texts.help
        try:
            self._show(help_text(rules, topic, quit_help=quit_help, width=self._width))
        except OperatorError as error:
            self._refuse(str(error))

    async def _execute(self, line: str, command: RemoteCommand) -> Answer | None:
        """Return the answer to a command, or print why it was refused and return None."""
        self.failures += 1  # It also counts if this task is cancelled.
        try:
            answer = await execute(self._node, command, self._view, self._rules)
        except OperatorError as error:
            moved = isinstance(error, NoTableError) and self._view.next_game.has_agreed
            self._show(
                f"  {line}: {'not confirmed before this game stopped' if moved else error}\n"
            )
            return None
        self.failures -= 1
        return answer

    async def _run_pending(self, line: str, command: RemoteCommand) -> None:
        """Execute a command, print what it has changed, and remove it from the pending commands."""
        answer = None
        try:
            answer = await self._execute(line, command)
            with suppress(OperatorError):  # `_follow` reports a table that has closed.
                if answer is not None and isinstance(command, Play) and command.shows is not None:
                    await self._show_session(command.shows)
                else:
                    await self._refresh()
        finally:
            self._show_answer(answer)
            del self._pending[command]
            self._changed.set()

    def _show_answer(self, answer: Answer | None) -> None:
        if answer is not None:
            self._print(answer.verbatim)
            if answer.lines:
                self._show(answer.lines)
            for text in filter(None, (answer.text, answer.note)):
                self._show(f"  {text}\n")

    async def _report_delay(self, line: str, command: Command) -> None:
        """Print why a command is pending: at once if there is no quorum, else after a delay."""
        if not self._view.quorum_shortfall:
            await trio.sleep(WAIT_NOTICE_SECONDS)
        if command in self._pending:
            reason = (await self._node.call(GetDiagnosis()))["player"]
            if command in self._pending:
                self._show(f"  {line}: pending. {as_sentence(reason)}\n")

    async def _quit(self) -> None:
        """Carry out `quit`, and set `has_quit`."""
        has_ended = False  # The view may not show yet that leaving has ended the game.
        if self._quit_texts.leaves_table:
            self._show("  Leaving the table...\n")
            self._is_quitting = True
            reply = await self._node.call(LeaveTable())
            has_ended = reply.ended
            self._show(f"  {leave_text(reply)}\n")
        view = replace(self._view, ended=True) if has_ended else self._view
        texts = quit_messages(view, self._pending_lines, self._quit_texts)
        self._show("".join(f"  {text}\n" for text in texts))
        self.has_quit = True

    async def _wait_until_idle(self) -> None:
        """Wait for pending commands to finish, a closed roll to settle and an agreed game to start.

        The wait ends after `COMMAND_TIMEOUT_SECONDS` at the latest.
        """
        with trio.move_on_after(COMMAND_TIMEOUT_SECONDS):
            while self._pending or _is_busy(self._view):
                self._changed = trio.Event()
                await self._changed.wait()

    async def _follow(self, events: EventSource) -> None:
        while True:
            await wait_for_change(events, self._view)
            await self._refresh()

    async def _show_session(self, session: int) -> None:
        """Switch the display to another session and redraw the table."""
        self._shown_session = session
        self._view = await self._node.view(session)
        self._draw()

    async def _refresh(self) -> None:
        """Fetch the current view and print the changes since the previous one."""
        session = self._shown_session
        view = await self._node.view(session, since=self._view.rolls)
        if view.chain != self._view.chain:
            raise TableClosedError
        final = await self._node.call(GetStandings()) if _has_new_result(self._view, view) else None
        is_unchanged = view.is_same_except_clock(self._view)
        if session != self._shown_session or view.height < self._view.height or is_unchanged:
            return
        before, self._view = self._view, view
        self._changed.set()
        if lines := describe_changes(before, view, self._width, is_quitting=self._is_quitting):
            self._show("\n".join(lines) + "\n")
        if final is not None and _has_new_result(before, view):
            self._show(standings_text(final))


def _has_new_result(before: TableView, after: TableView) -> bool:
    return after.ended and (not before.ended or before.is_disputed != after.is_disputed)


def _is_busy(view: TableView) -> bool:
    if view.next_game.is_possible and view.next_game.has_agreed:
        return view.next_game.is_agreed
    return not (view.session < 0 or view.betting or view.ended)
