"""Who sits at a node: a person at a terminal, or a bot with a strategy.

Both see the table through `NodeAccess` and type the same words; neither knows whether the node runs in
this process. They look when something has happened, and never just to see whether it has.
"""

import logging
import math
from collections.abc import Awaitable, Callable, Sequence

import msgspec
import trio

from node.client.bots import next_moves, operations_of
from node.client.commands import Command, Help, Look, Play, Players, Quit, Say, Show, parse_line
from node.client.status_text import QuitTexts, as_sentence, parting_texts
from node.client.strategies.moves import Move, Strategy
from node.client.terminal import WIDTH, changes, fitted, help_text, render_table
from node.errors import NodeEndedError, OperatorError
from node.game.receipts import Receipt, ReceiptCode, describe
from node.game.rules import GameRules
from node.replica.effects import Answer
from node.replica.membership import Admit
from node.replica.mempool import AnyOperation
from node.runtime.control import NodeAccess, news
from node.runtime.events import VIEW_EVENTS, EventSource
from node.views.players import PlayerSession, players_text
from node.views.table import TableView

log = logging.getLogger(__name__)

PENDING_MAX = 16
"""Lines of one person that no final block holds yet."""
ANSWER_SECONDS = 30
"""How long a line of a script, or the end of the input, waits for what was typed before it."""
PATIENCE_SECONDS = 2
"""Before a terminal tells that the table waits: a node that just started has no links yet, and most
lines are done sooner."""
RETRY_SECONDS = 1
"""Before a bot tries again although nothing has happened: a refusal may have been of the moment."""
OPENING_SECONDS = 0.3
"""Times its index, and then its pace, before a bot opens a game: one opens it, the others find it
open. A bot with a pace plays with a person, who opens it sooner and throws first."""


class Terminal:
    """A person's terminal: lines in, text out. `show` prints one text with its line ends."""

    def __init__(
        self,
        node: NodeAccess,
        rules: GameRules,
        show: Callable[[str], None],
        *,
        columns: Callable[[], int],
        parting: QuitTexts,
    ) -> None:
        """Play at a node; `columns` says how wide lines may be, `parting` what it means to quit."""
        self._node = node
        self._rules = rules
        self._print = show
        self._columns = columns
        self._parting = parting
        self._pending: dict[Command, str] = {}
        """What was typed here and is not done yet, with its line."""
        self._changed = trio.Event()
        self._shown = -1

    async def run(
        self, read_line: Callable[[], Awaitable[str]], *, first: str = "", in_turn: bool
    ) -> None:
        """Play until the input ends or says so; `read_line` returns "" at its end.

        `first` is a line to begin with. `in_turn` waits for what each line leads to before it reads
        the next, the roll included: for input that nobody types.
        """
        async with self._node.watch(*VIEW_EVENTS) as events, trio.open_nursery() as nursery:
            self._view = await self._first_view()
            self._draw()
            nursery.start_soon(self._follow, events)
            line = first
            while True:
                if line:
                    command = parse_line(line, self._view, self._rules)
                    if isinstance(command, Quit):
                        self._part()
                        break
                    self._obey(line.strip(), command, nursery)
                    if in_turn:
                        with trio.move_on_after(ANSWER_SECONDS):
                            await self._settle()
                line = await read_line()
                if not line:
                    with trio.move_on_after(ANSWER_SECONDS):
                        await self._settle()
                    break
            nursery.cancel_scope.cancel()

    async def _first_view(self) -> TableView:
        with trio.move_on_after(PATIENCE_SECONDS):
            return await self._node.see(lambda view: not view.waits_for)
        return await self._node.view()

    @property
    def _width(self) -> int:
        return min(WIDTH, self._columns())

    @property
    def _waiting(self) -> tuple[str, ...]:
        """What is not done yet: the lines of this terminal, else bets from before it was opened."""
        return tuple(self._pending.values()) or self._view.pending

    def _draw(self) -> None:
        self._show(render_table(self._view, self._waiting, self._width))

    def _show(self, text: str) -> None:
        self._print(fitted(text, self._columns()))

    def _obey(self, line: str, command: Command, nursery: trio.Nursery) -> None:
        match command:
            case Show():
                self._draw()
            case Help(topic):
                self._show(
                    help_text(self._rules, topic, quitting=self._parting.about, width=self._width)
                )
            case Say(text):
                self._show(f"  {text}\n")
            case Play() | Look() | Players() if (
                command in self._pending or line.lower() in self._view.pending
            ):
                self._show(f"  {line}: that waits already, and is not done a second time\n")
            case Play() | Look() | Players() if len(self._pending) >= PENDING_MAX:
                self._show(
                    f"  {PENDING_MAX} lines wait for the table already; this one is dropped\n"
                )
            case Play() | Look() | Players():
                self._pending[command] = line
                nursery.start_soon(self._carry_out, line, command)
                nursery.start_soon(self._explain, line, command)
            case Quit():
                raise AssertionError("the reader ends the terminal")

    async def _carry_out(self, line: str, command: Play | Look | Players) -> None:
        """Do what a line asks for, and own it until then."""
        try:
            match command:
                case Play():
                    await self._submit(line, command)
                case Look(session):
                    await self._show_game(session)
                case Players():
                    players = (await self._node.status())["players"]
                    self._show(players_text(msgspec.convert(players, tuple[PlayerSession, ...])))
        except OperatorError as error:
            self._show(f"  {line}: {error}\n")
        finally:
            del self._pending[command]
            self._changed.set()

    async def _explain(self, line: str, command: Command) -> None:
        """Say what a line waits for: at once if the table waits, else if it is not done soon."""
        if not self._view.waits_for:
            await trio.sleep(PATIENCE_SECONDS)
        if command in self._pending:
            why = (await self._node.why())["player"]
            if command in self._pending:
                self._show(f"  {line}: waiting. {as_sentence(why)}\n")

    async def _submit(self, line: str, play: Play) -> None:
        if play.note:
            self._show(f"  {line}: {play.note}\n")
        answers = await self._node.submit(play.operations)
        refusals = {
            self._sentence(answer.receipt): None for answer in answers if answer.receipt.code
        }
        for sentence in refusals:
            self._show(f"  {line}: {sentence}\n")
        if play.shows is not None and not refusals:
            await self._show_game(play.shows)
        else:
            await self._catch_up(max(answer.height for answer in answers))

    def _part(self) -> None:
        texts = parting_texts(self._view, self._waiting, self._parting)
        self._show("".join(f"  {text}\n" for text in texts))

    def _sentence(self, receipt: Receipt) -> str:
        """Return why something was refused, players by their names."""
        sentence = describe(receipt, self._rules)
        if receipt.code == ReceiptCode.NOT_THROWER:
            (player,) = receipt.values
            sentence = sentence.replace(f"player {player}", self._view.players[player].name)
        return sentence

    async def _settle(self) -> None:
        """Wait until nothing typed here is pending and no dice are out."""
        while self._pending or (self._view.session >= 0 and not self._view.betting):
            self._changed = trio.Event()
            await self._changed.wait()

    async def _follow(self, events: EventSource) -> None:
        while True:
            await news(events, self._view)
            await self._look()

    async def _show_game(self, session: int) -> None:
        """Look at this game from now on."""
        self._shown = session
        self._view = await self._node.view(session)
        self._draw()

    async def _catch_up(self, height: int) -> None:
        """Take a view of at least this height and tell what is new in it."""
        if self._view.height < height:
            await self._look()

    async def _look(self) -> None:
        """Take a view and tell what is new in it."""
        shown = self._shown
        view = await self._node.view(shown, since=self._view.rolls)
        if shown != self._shown or view.height < self._view.height or view == self._view:
            return
        before, self._view = self._view, view
        self._changed.set()
        if lines := changes(before, view, self._width):
            self._show("\n".join(lines) + "\n")


class AutoApprover:
    """Says yes for this node to everybody who asks to join."""

    def __init__(self, node: NodeAccess) -> None:
        """Act at a node."""
        self._node = node

    async def run(self) -> None:
        """Let people in until cancelled, or until the node ends."""
        async with self._node.watch(*VIEW_EVENTS) as events:
            while True:
                view = await self._node.view()
                wanted = [Admit(asking.join) for asking in view.asking if not asking.approved]
                if wanted and view.own.votes:
                    await _submit_or_look_again(self._node, wanted)
                with trio.move_on_after(RETRY_SECONDS if wanted else math.inf):
                    await news(events, view)


class Bot:
    """A strategy at a node: looks whenever something has happened there."""

    def __init__(
        self,
        node: NodeAccess,
        strategy: Strategy,
        rules: GameRules,
        *,
        pace_seconds: float,
        patience_seconds: float,
    ) -> None:
        """Play at a node.

        With the dice it throws `pace_seconds` after its bets at the earliest, and waits
        `patience_seconds` for others that are not ready.
        """
        self._node = node
        self._strategy = strategy
        self._rules = rules
        self._pace_seconds = pace_seconds
        self._patience_seconds = patience_seconds

    async def run(self, rolls_max: int | None) -> None:
        """Play until cancelled, or until the node ends.

        After `rolls_max` settled rolls it only watches: its bets stay, but it neither bets nor
        throws.

        Raises:
            NodeEndedError: The node ended.
        """
        async with self._node.watch(*VIEW_EVENTS) as events:
            bet_for, bet_at = -1, trio.current_time()
            view = await self._node.view()
            while True:
                if view.session < 0 <= view.me:
                    with trio.move_on_after(OPENING_SECONDS * view.me + self._pace_seconds):
                        await self._node.see(lambda view: view.session >= 0)
                    view = await self._node.view()
                moves: tuple[Move, ...] = ()
                if rolls_max is None or view.rolls < rolls_max:
                    waited = trio.current_time() - bet_at
                    patient = waited < self._patience_seconds
                    moves = next_moves(self._strategy, view, self._rules, bet_for, patient=patient)
                    if moves == ("roll",) and waited < self._pace_seconds:
                        view = await self._look_after(events, view, self._pace_seconds - waited)
                        continue
                if moves and await self._do(moves, view):
                    if moves[-1] == "ready":
                        bet_for, bet_at = view.rolls, trio.current_time()
                    view = await self._node.view()
                    continue
                # Nothing tells when the patience of a thrower ends, or the reason of a refusal.
                has_to_ask = moves or view.thrower == view.me
                pause = RETRY_SECONDS if has_to_ask else math.inf
                view = await self._look_after(events, view, pause)

    async def _look_after(self, events: EventSource, view: TableView, seconds: float) -> TableView:
        """Look again when something has happened that `view` does not show, or so much later."""
        with trio.move_on_after(seconds):
            await news(events, view)
        return await self._node.view()

    async def _do(self, moves: Sequence[Move], view: TableView) -> bool:
        """Submit what the moves mean, together; say whether the last of them was done."""
        operations = operations_of(moves, view, self._rules)
        if not operations:
            return False
        answers = await _submit_or_look_again(self._node, operations)
        return bool(answers) and answers[-1].receipt.code == 0


async def _submit_or_look_again(
    node: NodeAccess, operations: Sequence[AnyOperation]
) -> list[Answer]:
    """Submit operations for a robot; it gets no answers when the node could not tell.

    The node may have been far behind and fetched the table: what became of them is to be seen there.

    Raises:
        NodeEndedError: There is no node any more.
    """
    try:
        return await node.submit(operations)
    except NodeEndedError:
        raise
    except OperatorError as error:
        log.info("a robot's moves stay without an answer reason=%s", error)
        return []
