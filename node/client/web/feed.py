"""The table at a node as pages draw it, for all who look at it there.

One connection serves them all, and is made again however often the node goes and comes back. Each looks
with eyes of their own: the player of the node, and guests by their keys.
"""

from collections.abc import AsyncGenerator, Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import lru_cache
from pathlib import Path

import msgspec
import trio

from node.errors import OperatorError
from node.game.craps.board import POINT
from node.game.craps.felt import prints
from node.game.craps.rules import CrapsRules
from node.game.felt import Box, boxes, prints_of
from node.game.receipts import BlockResult
from node.game.rules import Bet, BetKey, Board, GameRules
from node.replica.effects import Played
from node.replica.replica import REST_MS
from node.runtime.control import NodeAccess
from node.runtime.control_socket import open_control
from node.runtime.events import VIEW_EVENTS
from node.runtime.inspection import RollFacts
from node.runtime.runtime import QUIET_SECONDS
from node.views.table import TableView

FRAME_SECONDS = 0.2
"""So long a bet waits for others on the way to the browsers; a roll does not."""
HEARTBEAT_SECONDS = 5
"""After so long without news a line is sent all the same: a browser can tell silence from an end."""
RETRY_SECONDS = 1
"""Before the node is looked for again."""
RESULTS_KEPT = 64
"""Final blocks of which a page may still ask what they did."""
RESULT_SECONDS = 1
"""For so long who asks for a block of this moment waits to hear of it."""
STORED_TRIES = round(2 * sum(QUIET_SECONDS) * 1_000 / REST_MS)
"""To read a final block from the store, `REST_MS` apart: twice as long as a busy node takes to bring it there."""
ROLLS_SHOWN = 24
"""Past rolls that a page has at hand."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TablePage:
    """All that a page draws. `game` is what the table plays, `proof` what shows its newest roll and that it is final.

    `point` is the number under the puck, 0 while it is off and in a game without one.

    `host` is the name of the node's player, `chain` the table's id in hexadecimal, which every
    signature names. `lost` is why the node does not answer just now, and then the rest is as it was
    last seen. `entrance` is what guests type, empty while there is no door for them; `full` says that all its places
    are taken.
    """

    host: str
    chain: str
    view: TableView
    game: str
    point: int
    boxes: tuple[Box, ...]
    entrance: str = ""
    full: bool = False
    lost: str = ""
    proof: "BlockReply | None" = None


@lru_cache(maxsize=64)
def felt_of(rules: GameRules, board: Board, own: tuple[tuple[BetKey, Bet], ...]) -> tuple[Box, ...]:
    """Return all that a seat with these bets could bet now, or why it can't; many look at the same."""
    bets = dict(own)
    printed = prints(rules, board, bets) if isinstance(rules, CrapsRules) else prints_of(rules)
    return tuple(boxes(rules, board, bets, printed))


def change(page: TablePage, shown: TablePage | None) -> bytes:
    """Return as JSON what is new on a page, field by field, and of its view as well."""
    if shown is None:
        return msgspec.json.encode(page)
    news = _changed(page, shown)
    if "view" in news:
        news["view"] = _changed(page.view, shown.view)
    return msgspec.json.encode(news)


def _changed(new: TablePage | TableView, old: TablePage | TableView) -> dict[str, object]:
    names = new.__dataclass_fields__
    return {name: getattr(new, name) for name in names if getattr(new, name) != getattr(old, name)}


ProveBlock = Callable[[BlockResult], tuple[bytes, tuple[bytes, ...], bytes, tuple[bytes, ...]]]
"""Returns the parts of a `BlockReply` from the node's store; raises `OperatorError`."""


@dataclass(frozen=True, slots=True)
class BlockReply:
    """What shows what the final block at this height did, trusting nobody, in hexadecimal.

    `terms` is the `descriptor` of the table, `steps` has an `epoch-step` over each seal, and `block` is
    `[final-header, [leaf, ...]]` with all leaves under its receipts root (`docs/bitcraps.cddl`). `rolls`
    are those that it settled.
    """

    height: int
    terms: str
    steps: tuple[str, ...]
    block: str
    rolls: tuple["RollReply", ...]


@dataclass(frozen=True, slots=True)
class RollReply:
    """A settled roll of the game with this serial number; `proof` is in hexadecimal."""

    session: int
    number: int
    height: int
    dice: tuple[int, ...]
    proof: str


FindRoll = Callable[[int, int | None], RollFacts]
"""Reads a settled roll from the node's store by its number and the serial number of its game, None for the
newest; raises `OperatorError` if there is none."""


class TableFeed:
    """See the module's text. Whoever looks is named by an identity key, the node's player by none."""

    def __init__(
        self,
        folder: Path,
        rules: GameRules,
        chain_id: bytes,
        prove_block: ProveBlock,
        find_roll: FindRoll,
    ) -> None:
        """Show the table of the node that runs on a folder, whether it runs already or not."""
        self.rules = rules
        self.chain_id = chain_id
        self.host = ""
        """The name of the node's player, once it is known."""
        self.entrance = ""
        self._is_full = False
        self._folder = folder
        self._node: NodeAccess | None = None
        self._why = "the node does not answer yet"
        self._news = trio.Event()
        self._rest = trio.CancelScope()
        self._view: TableView | None = None
        self._prove_block = prove_block
        self._find_roll = find_roll
        self._proof: BlockReply | None = None
        self._results: dict[int, BlockResult] = {}
        self._heard = trio.Event()

    @property
    def node(self) -> NodeAccess:
        """The node; raises `OperatorError` while it does not answer."""
        if self._node is None:
            raise OperatorError(self._why)
        return self._node

    async def run(self) -> None:
        """Keep the connection until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._show)
            while True:
                try:
                    await self._follow()
                except OperatorError as error:
                    self._node, self._why = None, str(error)
                    self._tell()
                await trio.sleep(RETRY_SECONDS)

    async def _follow(self) -> None:
        """Hear what happens at the node; raises `OperatorError` when it is gone."""
        async with (
            await open_control(self._folder) as node,
            node.watch(*VIEW_EVENTS, Played) as events,
        ):
            self.host = (await node.view()).own.name
            if self.entrance:
                await node.open_door(self.entrance)
            self._node = node
            self._tell()
            while True:
                match await events.receive():
                    case Played(result=result):
                        self._remember(result)
                    case _:
                        self._tell()

    async def _show(self) -> None:
        """Look at the table when it is time, once for all who look on, and wake them together."""
        while True:
            with self._rest:
                await trio.sleep_forever()
            known, self._view = self._view, None
            is_seen = self._news.statistics().tasks_waiting > 0
            if is_seen:
                await self._prove_newest()
            # What happens until here is in the view, and nobody has to look again for it.
            self._rest = trio.CancelScope(deadline=trio.current_time() + HEARTBEAT_SECONDS)
            if is_seen:
                with suppress(OperatorError):  # whoever looks then finds out why
                    self._view = await self._ask(known)
            self._news.set()
            self._news = trio.Event()

    async def open_door(self, entrance: str) -> None:
        """Say where guests come in, also to the other members; raises `OperatorError`."""
        self.show_entrance(entrance)
        if self._node is not None:
            await self._node.open_door(entrance)

    def show_entrance(self, entrance: str) -> None:
        """Say where guests come in."""
        self.entrance = entrance
        self._tell()

    def show_places(self, free: int) -> None:
        """Say how many more guests could come in."""
        self._is_full = free <= 0
        self._tell()

    def _tell(self, seconds: float = FRAME_SECONDS) -> None:
        """Let all who look on see what is new, so many seconds from now at the latest."""
        self._rest.deadline = min(self._rest.deadline, trio.current_time() + seconds)

    def _remember(self, result: BlockResult) -> None:
        self._results[result.height] = result
        if len(self._results) > RESULTS_KEPT:
            del self._results[min(self._results)]
        if result.rolls:
            self._tell(0)
        self._heard.set()
        self._heard = trio.Event()

    async def prove(self, height: int) -> BlockReply:
        """Return what shows what a final block did; raises `OperatorError`."""
        with trio.move_on_after(RESULT_SECONDS):
            while height > max(self._results, default=0):
                await self._heard.wait()
        if height not in self._results:
            raise OperatorError(f"what block {height} did is not at hand")
        result = self._results[height]
        terms, steps, block, proofs = await self._prove_stored(result)
        rolls = tuple(
            RollReply(roll.serial, roll.number, height, roll.dice, proof.hex())
            for roll, proof in zip(result.rolls, proofs, strict=True)
        )
        return BlockReply(
            height, terms.hex(), tuple(step.hex() for step in steps), block.hex(), rolls
        )

    async def _prove_stored(
        self, result: BlockResult
    ) -> tuple[bytes, tuple[bytes, ...], bytes, tuple[bytes, ...]]:
        """Ask again for a moment: that a block is final is stored after it was told (PROTOCOL 9.1)."""
        for _ in range(STORED_TRIES):
            with suppress(OperatorError):
                return await trio.to_thread.run_sync(self._prove_block, result)
            await trio.sleep(REST_MS / 1000)
        return await trio.to_thread.run_sync(self._prove_block, result)

    async def roll(self, number: int, serial: int | None = None) -> RollReply:
        """Return a settled roll; raises `OperatorError`."""
        roll = await trio.to_thread.run_sync(self._find_roll, number, serial)
        return RollReply(roll.session, roll.number, roll.height, roll.dice, roll.proof.hex())

    async def _prove_newest(self) -> None:
        """Have at hand what shows the newest roll, if the node can; else a page has to ask."""
        newest = next((one for one in reversed(self._results.values()) if one.rolls), None)
        if newest is not None and (self._proof is None or self._proof.height != newest.height):
            with suppress(OperatorError):
                self._proof = await self.prove(newest.height)

    async def _ask(self, shown: TableView | None, member: bytes = b"") -> TableView:
        """Return the table from the node, which needs not tell all rolls to whom this was shown last."""
        since = max(0, shown.rolls - ROLLS_SHOWN) if shown else 0
        view = await self.node.view(since=since, member=member)
        return replace(view, last=view.last[-ROLLS_SHOWN:])

    async def look(self, member: bytes = b"", shown: TableView | None = None) -> TablePage:
        """Return the table as somebody sees it to whom this was shown last; raises `OperatorError`.

        While there is one game, all members who look on share a view.
        """
        view = self._view
        if shown is None or shown.me < 0 or view is None or len(view.games) > 1:
            view = await self._ask(shown, member)
        elif member:
            seq = view.players[shown.me].seq
            view = replace(view, me=shown.me, seq=seq, asking=(), pending=())
        board = view.board or self.rules.opening_board()
        return TablePage(
            host=self.host,
            chain=self.chain_id.hex(),
            view=view,
            game=self.rules.name,
            point=board[POINT] if isinstance(self.rules, CrapsRules) else 0,
            boxes=felt_of(self.rules, board, tuple(view.own_bets.items())),
            entrance=self.entrance,
            full=self._is_full,
            proof=self._proof,
        )

    async def events(self, member: bytes = b"") -> AsyncGenerator[bytes, None]:
        """Yield the table, and whenever it changes, what is new since; what came between is passed over."""
        shown: TablePage | None = None
        page: TablePage | None
        while True:
            news = self._news
            try:
                page = await self.look(member, shown.view if shown else None)
            except OperatorError as error:
                page = replace(shown, lost=str(error)) if shown else None
            yield b"" if page is None or page == shown else change(page, shown)
            shown = page
            await news.wait()
