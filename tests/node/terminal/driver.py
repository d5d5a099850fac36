"""Type into a `Terminal` and read its output."""

import contextlib

import trio
import trio.testing

from node.control.control import NodeAccess
from node.terminal.play import Terminal
from node.terminal.status_text import QUIT_DETACHES, QuitTexts
from node.terminal.table_text import WIDTH
from tests.node.view_fixtures import RULES


class TerminalDriver:
    """Runs a `Terminal` on a control client, types lines into it and collects its output."""

    def __init__(self, client: NodeAccess, quit_texts: QuitTexts = QUIT_DETACHES) -> None:
        self.text = ""
        self.lines, self._typed = trio.open_memory_channel[str](100)
        self._terminal = Terminal(
            client, RULES, self._show, columns=lambda: WIDTH, quit_texts=quit_texts
        )
        self._changed = trio.Event()

    def _show(self, text: str) -> None:
        self.text += text
        self._changed.set()
        self._changed = trio.Event()

    async def run(self) -> None:
        with contextlib.suppress(trio.Cancelled):
            await self._terminal.run(self._typed.receive, sequential=False)

    def type(self, line: str) -> None:
        self.lines.send_nowait(f"{line}\n")

    async def expect(self, *expected: str) -> None:
        """Wait for all these texts in any order, then discard the output through the last one."""
        with trio.move_on_after(20):
            while not all(text in self.text for text in expected):
                await self._changed.wait()
        for text in expected:
            assert text in self.text
        self.text = self.text[max(self.text.index(text) + len(text) for text in expected) :]
