"""Table state for the web UI: one connection to the node, shared by all viewers.

The feed reconnects whenever the node restarts. Each viewer gets the table from their own seat. A
guest is identified by an identity key, and the owner (the player who runs the node) by `b""`.
"""

from collections.abc import AsyncGenerator, Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import lru_cache
from pathlib import Path

import msgspec
import trio

from node.control.control import NodeAccess
from node.control.control_socket import open_control
from node.errors import OperatorError
from node.game.craps.board import POINT
from node.game.craps.felt import bets_off, box_labels, combinations
from node.game.craps.rules import CrapsRules
from node.game.felt import (
    BetControl,
    BettingArea,
    Combination,
    bet_controls,
    boxes,
    static_box_labels,
)
from node.game.receipts import BlockResult
from node.game.rules import Bet, BetKey, Board, GameRules
from node.offline.inspection import SettledRoll
from node.replica.effects import BlockExecuted, DiceRevealed
from node.replica.replica import DEFER_MS_MAX
from node.runtime.events import VIEW_EVENTS, EventsDropped
from node.runtime.runtime import CHECKPOINT_WAITS_SECONDS
from node.views.table import TableView

BATCH_SECONDS = 0.2
"""Longest time for which updates are batched before they are sent. A roll is sent immediately."""
HEARTBEAT_SECONDS = 5
"""Interval between heartbeats on an idle event stream, so that a browser can detect a dead one."""
RETRY_SECONDS = 1
"""Delay before reconnecting to the node."""
RESULTS_KEPT = 64
"""Number of recent final blocks for which a browser can request a proof."""
RESULT_TIMEOUT_SECONDS = 1
"""How long a proof request waits for the result of a block that has not reached the feed yet."""
STORE_RETRIES = round(2 * sum(CHECKPOINT_WAITS_SECONDS) * 1_000 / DEFER_MS_MAX)
"""Retries when reading a final block from the store. Together they last twice as long as a busy
node can take to write the block.
"""
NODE_STOPPED = "the table is not running on this computer: wait, or start BitCraps there again"
RECENT_ROLLS = 24
"""Number of recent rolls sent to a browser."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PageState:
    """Everything that the web UI needs to draw the table for one viewer.

    Attributes:
        host: The name of the player who runs the node.
        chain: The table id in hexadecimal. Every signature covers it.
        group: The group id in hexadecimal. A guest has one key for each group.
        terms: The table's rules as `Label: value`. A page compares them with the last game's.
        view: The table from the viewer's seat.
        game: The name of the game played at the table.
        point: The point, or 0 if the puck is off or the game has no puck.
        bar: The total on which Don't Pass and Don't Come push, or 0 if the game is not craps.
        betting_areas: Each bet on the layout, with its limits or the reason why it is closed.
        combinations: The bets of several parts that the table offers, such as the horn.
        bet_controls: For each of the viewer's bets, whether it can be taken down or called off.
        may_pass_dice: True if the viewer is the shooter and may pass the dice now.
        has_shooter_bet: True if the viewer's bets would allow them to roll.
        guest_address: The address of this node's guest server, or "" if it is not running.
        guest_invite: The secret in the guests' QR code. It is "" for every viewer but the owner.
        site_link: The https link for phones, or "" without a site. Only the owner gets it.
        internet_notice: For the owner, which servers internet play uses, or "" if it is off.
        warnings: For the owner, the node's warnings as complete sentences.
        full: True if the table has as many guests as this node offers seats.
        node_error: Why the node is unreachable, or "". If set, the other fields are the last known
            values.
        proof: Proof of the latest roll and of the finality of its block.
        oldest_provable: The height of the oldest block whose proof this server offers.
    """

    host: str
    chain: str
    group: str = ""
    terms: tuple[str, ...] = ()
    view: TableView
    game: str
    point: int
    bar: int = 0
    betting_areas: tuple[BettingArea, ...]
    combinations: tuple[Combination, ...] = ()
    bet_controls: tuple[BetControl, ...] = ()
    may_pass_dice: bool = False
    has_shooter_bet: bool = False
    guest_address: str = ""
    guest_invite: str = ""
    site_link: str = ""
    internet_notice: str = ""
    warnings: tuple[str, ...] = ()
    full: bool = False
    node_error: str = ""
    proof: "BlockReply | None" = None
    oldest_provable: int = 0


@lru_cache(maxsize=64)
def _seat_layout(
    rules: GameRules, board: Board, own_bets: tuple[tuple[BetKey, Bet], ...]
) -> tuple[tuple[BettingArea, ...], tuple[Combination, ...], tuple[BetControl, ...]]:
    """Return the betting areas, combinations and bet controls for a seat with these bets.

    The result is cached because many viewers have the same board and bets.
    """
    bets = dict(own_bets)
    if not isinstance(rules, CrapsRules):
        areas = tuple(boxes(rules, board, bets, static_box_labels(rules)))
        return areas, (), tuple(bet_controls(rules, board, bets, ()))
    areas = tuple(boxes(rules, board, bets, box_labels(rules, board, bets)))
    controls = bet_controls(rules, board, bets, bets_off(rules, board, bets))
    return areas, tuple(combinations(board, bets, areas)), tuple(controls)


def game_page_state(rules: GameRules, view: TableView) -> PageState:
    """Return the page state that follows from the rules and the view, without the node's fields."""
    board, bets = view.board or rules.opening_board(), view.own_bets
    areas, combination_bets, controls = _seat_layout(rules, board, tuple(bets.items()))
    has_next_shooter = any(
        player.seated and not player.sits_out
        for index, player in enumerate(view.players)
        if index != view.me
    )
    has_dice = 0 <= view.me == view.shooter and view.betting and not view.ended
    return PageState(
        host="",
        chain=view.chain,
        view=view,
        game=rules.name,
        point=board[POINT] if isinstance(rules, CrapsRules) else 0,
        bar=rules.params.bar if isinstance(rules, CrapsRules) else 0,
        betting_areas=areas,
        combinations=combination_bets,
        bet_controls=controls,
        may_pass_dice=has_dice and has_next_shooter and rules.may_pass_dice(board),
        has_shooter_bet=rules.may_shoot(board, bets),
    )


def encode_update(state: PageState, previous: PageState | None) -> bytes:
    """Return as JSON the fields of `state` and of its view that differ from `previous`."""
    if previous is None:
        return msgspec.json.encode(state)
    changes = _changed_fields(state, previous)
    if "view" in changes:
        changes["view"] = _changed_fields(state.view, previous.view)
    return msgspec.json.encode(changes)


def _changed_fields(new: PageState | TableView, old: PageState | TableView) -> dict[str, object]:
    names = new.__dataclass_fields__
    return {name: getattr(new, name) for name in names if getattr(new, name) != getattr(old, name)}


ProveBlock = Callable[[BlockResult], tuple[bytes, tuple[bytes, ...], bytes, tuple[bytes, ...]]]
"""Reads the proofs for a `BlockReply` from the node's store. Raises `OperatorError` on failure."""


@dataclass(frozen=True, slots=True)
class BlockReply:
    """Proof of a final block's results that can be verified without trusting the node.

    Binary values are in hexadecimal. `docs/bitcraps.cddl` defines their formats.

    Attributes:
        height: The height of the block.
        descriptor: The table's `descriptor`, whose hash is the table id.
        epoch_steps: One `epoch-step` for each completed epoch.
        block: `[final-header, [leaf, ...]]`, with all leaves under the block's receipts root.
        rolls: The rolls that the block settled.
    """

    height: int
    descriptor: str
    epoch_steps: tuple[str, ...]
    block: str
    rolls: tuple["RollReply", ...]


@dataclass(frozen=True, slots=True)
class RollReply:
    """A settled roll with its proof in hexadecimal. `session` is the game's serial number."""

    session: int
    number: int
    height: int
    dice: tuple[int, ...]
    proof: str


FindRoll = Callable[[int, int | None], SettledRoll]
"""Reads a settled roll from the node's store, given its number and the game's serial number (None
for the latest game). Raises `OperatorError` if there is no such roll.
"""


@dataclass(frozen=True, slots=True)
class ServedTable:
    """The table at which a node plays, with the functions that read proofs from its store."""

    rules: GameRules
    chain_id: bytes
    prove_block: ProveBlock
    find_roll: FindRoll
    group: bytes = b""
    terms: tuple[str, ...] = ()
    internet_notice: str = ""
    site_link: Callable[[bytes], str] = lambda _identity: ""


class TableFeed:
    """Subscribes to a node's events and produces each viewer's `PageState` updates."""

    def __init__(self, data_dir: Path, load_table: Callable[[], ServedTable]) -> None:
        """Create a source of table updates for browsers, from the node in `data_dir`.

        The node need not be running yet. `load_table` returns its current table, and is called
        again whenever the node has moved to another one.
        """
        self._load_table = load_table
        self._loaded_table: ServedTable | None = None
        with suppress(OperatorError):  # The app has no table before its first game.
            self._loaded_table = load_table()
        self._connection = trio.CancelScope()
        self._connected = trio.Event()
        self.host = ""
        """The name of the player who runs the node, or "" before the first connection."""
        self.guest_address = ""
        self.guest_invite = ""
        self.site_link = ""
        """The https link with which phones reach this node, or "" if the table has no site."""
        self.guest_seats = 0
        """The number of guest seats to set at a node that has none, such as after its restart."""
        self.started = trio.Event()
        """Set once the first attempt to connect to the node has succeeded or failed."""
        self._data_dir = data_dir
        self._node: NodeAccess | None = None
        self._was_connected = False
        self._node_error = "the node is not responding yet"
        self._updated = trio.Event()
        self._update_timer = trio.CancelScope()
        self._view: TableView | None = None
        self._proof: BlockReply | None = None
        self._results: dict[int, BlockResult] = {}
        self._result_added = trio.Event()
        self._connected_height = 0  # The feed gets the results of all later blocks.

    @property
    def _table(self) -> ServedTable:
        if self._loaded_table is None:
            raise OperatorError("you are not at a table")
        return self._loaded_table

    @property
    def rules(self) -> GameRules:
        """The rules of the current table's game."""
        return self._table.rules

    @property
    def chain_id(self) -> bytes:
        """The id of the current table."""
        return self._table.chain_id

    @property
    def newest_block(self) -> tuple[bytes, int]:
        """The table's id, and the height of the last block that has reached the feed or 0."""
        return self.chain_id, max(self._results, default=0)

    @property
    def node(self) -> NodeAccess:
        """The connection to the node. Raises `OperatorError` while the node is unreachable."""
        if self._node is None:
            raise OperatorError(self._node_error)
        return self._node

    async def run(self) -> None:
        """Stay connected to the node and publish its updates to browsers until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._publish_updates)
            while True:
                with trio.CancelScope() as self._connection:
                    try:
                        await self._watch_node()
                    except OperatorError:  # Its text names terminal commands and local paths.
                        self._node, self._node_error = None, NODE_STOPPED
                        self.started.set()
                        self._schedule_update()
                    await trio.sleep(RETRY_SECONDS)

    async def connect_to(self, data_dir: Path, load_table: Callable[[], ServedTable]) -> None:
        """Switch a running feed to the node in `data_dir`, and wait until it is connected."""
        self._data_dir, self._load_table = data_dir, load_table
        self._node, self._loaded_table, self._connected = None, None, trio.Event()
        self.site_link = ""
        self._connection.cancel()
        await self._connected.wait()

    async def _watch_node(self) -> None:
        """Connect and process the node's events. Raises `OperatorError` on disconnection."""
        async with (
            await open_control(self._data_dir) as node,
            node.watch(*VIEW_EVENTS, BlockExecuted) as events,
        ):
            await self._on_connected(node)
            while True:
                match await events.receive():
                    case BlockExecuted(result=result):
                        self._add_result(result)
                    case DiceRevealed():
                        self._schedule_update(0)
                    case EventsDropped(count=0):  # The subscription has reconnected.
                        await self._on_connected(node)
                    case _:
                        self._schedule_update()

    async def _on_connected(self, node: NodeAccess) -> None:
        view = await node.view()
        self._follow_move(view)
        self.host, self._connected_height = view.own.name, view.height
        if view.me >= 0:
            identity = bytes.fromhex(view.member_keys[view.me])
            self.site_link = self._table.site_link(identity)
        if self.guest_address:
            await node.set_guest_address(self.guest_address)
        # The option of a server that has just started overrides what an earlier one has set.
        if self.guest_seats and not (view.guest_seats and self._was_connected):
            await node.set_guest_seats(self.guest_seats)
        self._node, self._was_connected = node, True
        self._connected.set()
        self.started.set()
        self._schedule_update()

    def _follow_move(self, view: TableView) -> None:
        """Switch tables if `view` shows another one. Raises `OperatorError` during a move."""
        if self._loaded_table is None or view.chain != self.chain_id.hex():
            self._loaded_table = self._load_table()
            self._view, self._proof, self._results = None, None, {}
            self._connected_height = 0
        if view.chain != self.chain_id.hex():
            raise OperatorError("the node is moving to the next game")

    async def _publish_updates(self) -> None:
        """Fetch one shared view whenever an update is due, then wake all subscribers."""
        while True:
            with self._update_timer:
                await trio.sleep_forever()
            previous, self._view = self._view, None
            has_subscribers = self._updated.statistics().tasks_waiting > 0
            if has_subscribers:
                await self._prove_latest_roll()
            # The view fetched below covers all earlier events, so the timer is reset first.
            self._update_timer = trio.CancelScope(deadline=trio.current_time() + HEARTBEAT_SECONDS)
            if has_subscribers:
                with suppress(OperatorError):  # Each subscriber gets the error when it retries.
                    self._view = await self._fetch_view(previous)
            self._updated.set()
            self._updated = trio.Event()

    async def announce_guest_address(self, address: str) -> None:
        """Publish the guest server's address to the viewers and to the other members.

        Raises:
            OperatorError: The request to the node failed.
        """
        self.set_guest_address(address)
        if self._node is not None:
            await self._node.set_guest_address(address)

    def set_guest_address(self, address: str) -> None:
        """Publish the guest server's address to this node's browsers, but not to other members."""
        self.guest_address = address
        self._schedule_update()

    def _schedule_update(self, seconds: float = BATCH_SECONDS) -> None:
        """Schedule an update for all subscribers at most `seconds` from now."""
        self._update_timer.deadline = min(
            self._update_timer.deadline, trio.current_time() + seconds
        )

    def _add_result(self, result: BlockResult) -> None:
        self._results[result.height] = result
        if len(self._results) > RESULTS_KEPT:
            del self._results[min(self._results)]
        if result.rolls:
            self._schedule_update(0)
        self._result_added.set()
        self._result_added = trio.Event()

    async def wait_for_block(self, height: int) -> None:
        """Wait until the block at `height` has reached the feed, or until a timeout."""
        with trio.move_on_after(RESULT_TIMEOUT_SECONDS):
            while height > max(self._results, default=0):
                await self._result_added.wait()

    async def prove(self, height: int) -> BlockReply:
        """Return the proof of a recent final block. Raises `OperatorError` if unavailable."""
        if height not in self._results:
            raise OperatorError(
                f"no proof is available for block {height}: only the latest {RESULTS_KEPT} "
                "blocks since this server connected to its node can be proven"
            )
        result = self._results[height]
        descriptor, steps, block, proofs = await self._prove_stored(result)
        rolls = tuple(
            RollReply(roll.serial, roll.number, height, roll.dice, proof.hex())
            for roll, proof in zip(result.rolls, proofs, strict=True)
        )
        return BlockReply(
            height, descriptor.hex(), tuple(step.hex() for step in steps), block.hex(), rolls
        )

    async def _prove_stored(
        self, result: BlockResult
    ) -> tuple[bytes, tuple[bytes, ...], bytes, tuple[bytes, ...]]:
        """Read a block's proofs from the store, with retries.

        The node reports that a block is final before it stores that fact (PROTOCOL 9.1).
        """
        for _ in range(STORE_RETRIES):
            with suppress(OperatorError):
                return await trio.to_thread.run_sync(self._table.prove_block, result)
            await trio.sleep(DEFER_MS_MAX / 1000)
        return await trio.to_thread.run_sync(self._table.prove_block, result)

    async def roll(self, number: int, serial: int | None = None) -> RollReply:
        """Return a settled roll. Raises `OperatorError` if the store does not have it."""
        roll = await trio.to_thread.run_sync(self._table.find_roll, number, serial)
        return RollReply(roll.session, roll.number, roll.height, roll.dice, roll.proof.hex())

    async def _prove_latest_roll(self) -> None:
        """Cache the latest roll's proof for the next update. On failure, browsers request it."""
        newest = next((result for result in reversed(self._results.values()) if result.rolls), None)
        if newest is not None and (self._proof is None or self._proof.height != newest.height):
            with suppress(OperatorError):
                self._proof = await self.prove(newest.height)

    async def _fetch_view(self, previous: TableView | None, member: bytes = b"") -> TableView:
        """Fetch a member's view from the node, with at most `RECENT_ROLLS` rolls."""
        since = max(0, previous.rolls - RECENT_ROLLS) if previous else 0
        view = await self.node.view(since=since, member=member)
        self._follow_move(view)
        return replace(view, recent_rolls=view.recent_rolls[-RECENT_ROLLS:])

    async def page_state(self, member: bytes = b"", previous: TableView | None = None) -> PageState:
        """Return the current state for one viewer.

        While at most one game is open, subscribers who are members share a cached view.

        Args:
            member: A guest's identity key, or `b""` for the owner.
            previous: The view last sent to this viewer, if any.

        Raises:
            OperatorError: The node is unreachable.
        """
        view = self._view
        if (
            previous is None
            or previous.me < 0
            or view is None
            or view.chain != previous.chain  # The viewer's slot differs at the next table.
            or view.height < previous.height  # It may not contain this member yet.
            or len(view.games) > 1
            or view.next_game.has_moved  # Each viewer has their own cashed-out bets.
        ):
            view = await self._fetch_view(previous, member)
        elif member:
            seq = view.players[previous.me].seq
            view = replace(view, me=previous.me, seq=seq, join_requests=(), pending=())
        guests = sum(player.guest and not player.left for player in view.players)
        return replace(
            game_page_state(self.rules, view),
            host=self.host,
            chain=self.chain_id.hex(),
            group=self._table.group.hex(),
            terms=self._table.terms,
            guest_address=self.guest_address,
            guest_invite="" if member else self.guest_invite,
            site_link="" if member else self.site_link,
            internet_notice="" if member else self._table.internet_notice,
            full=0 < view.guest_seats <= guests,
            proof=self._proof,
            oldest_provable=1 + max(self._connected_height, view.height - RESULTS_KEPT),
        )

    async def events(self, member: bytes = b"") -> AsyncGenerator[bytes, None]:
        """Yield the full state as JSON, then the changed fields after each update.

        A slow consumer skips intermediate states. An empty value is a heartbeat.
        """
        previous: PageState | None = None
        state: PageState | None
        while True:
            updated = self._updated
            try:
                state = await self.page_state(member, previous.view if previous else None)
            except OperatorError as error:
                state = replace(previous, node_error=str(error)) if previous else None
            yield b"" if state is None or state == previous else encode_update(state, previous)
            previous = state
            await updated.wait()
