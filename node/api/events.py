"""The events that `Player.events` yields, and how they follow from the runtime's events."""

from collections import deque
from collections.abc import AsyncIterator, Iterator
from typing import TypeAlias, override

import msgspec

from node.api.watcher import TableWatcher
from node.game.operations import bets_of
from node.game.receipts import RollResult
from node.game.registry import outcome_name
from node.game.rules import BetKey
from node.lifecycle.open_table import OpenTable
from node.replica.mempool import operations_in
from node.runtime.events import ActionsExecuted, EventsDropped, StateSynced, Subscription
from node.views.table import roll_view


class BetPlaced(msgspec.Struct, frozen=True, kw_only=True):
    """Event: the table has accepted a bet, or more chips for an existing bet.

    Attributes:
        session: The session's number.
        player: The player's nickname.
        bet: The bet's name, such as `pass` or `place 6`.
        chips: The chips that were added to the bet.
    """

    session: int
    player: str
    bet: str
    chips: int


class Payout(msgspec.Struct, frozen=True, kw_only=True):
    """What a roll did to one bet.

    Attributes:
        player: The player's nickname.
        bet: The bet's name.
        chips: The profit, or the loss as a negative number. It is 0 if the bet was returned, or
            has moved as a come bet does.
    """

    player: str
    bet: str
    chips: int


class DiceRolled(msgspec.Struct, frozen=True, kw_only=True):
    """Event: a roll is settled, and the stacks include its payouts.

    Attributes:
        session: The session's number.
        number: The roll's number in its session, from 1.
        dice: The face of each die. If the game draws an outcome instead, only its index.
        outcome: At a game from a package, the name of the outcome; otherwise "".
        payouts: The bets that the roll decided or moved. All other bets stay up.
    """

    session: int
    number: int
    dice: tuple[int, ...]
    payouts: tuple[Payout, ...]
    outcome: str = ""


TableEvent: TypeAlias = BetPlaced | DiceRolled | EventsDropped


def dice_rolled(table: OpenTable, roll: RollResult) -> DiceRolled:
    """Return the event for a settled roll."""
    payouts = tuple(
        Payout(player=_nickname(table, paid.player), bet=paid.name, chips=paid.chips)
        for paid in roll_view(roll, table.rules).payouts
    )
    return DiceRolled(
        session=roll.session,
        number=roll.number,
        dice=roll.dice,
        payouts=payouts,
        outcome=outcome_name(table.rules, roll.dice),
    )


def _bets_placed(table: OpenTable, block: ActionsExecuted) -> Iterator[BetPlaced]:
    for (slot, _, receipts), envelope in zip(block.result.actions, block.envelopes, strict=True):
        for operation, receipt in zip(operations_in(envelope), receipts, strict=True):
            for bet in () if receipt.code else bets_of(operation):
                player = _nickname(table, slot)
                name = table.rules.bet_name(BetKey(bet.kind, bet.number))
                yield BetPlaced(session=bet.session, player=player, bet=name, chips=bet.amount)


def _nickname(table: OpenTable, slot: int) -> str:
    return table.runtime.replica.final.membership.members[slot].nickname


class EventStream(AsyncIterator[TableEvent]):
    """Iterates over a subscription to `ActionsExecuted` and `StateSynced`, until the game ends."""

    def __init__(self, watcher: TableWatcher, table: OpenTable, blocks: Subscription) -> None:
        self._watcher, self._table, self._blocks = watcher, table, blocks
        self._queued = deque[TableEvent]()

    @override
    async def __anext__(self) -> TableEvent:
        watcher, blocks = self._watcher, self._blocks
        while True:
            await watcher.wait(lambda: self._queued or blocks.has_events or watcher.is_game_over)
            if self._queued:
                return self._queued.popleft()
            if not blocks.has_events:
                raise StopAsyncIteration
            match await blocks.receive():
                case ActionsExecuted(result=result) as block:  # Its rolls come before its actions.
                    self._queued.extend(dice_rolled(self._table, roll) for roll in result.rolls)
                    self._queued.extend(_bets_placed(self._table, block))
                case EventsDropped() as dropped:
                    return dropped
                case event:
                    assert isinstance(event, StateSynced), "the subscription has no other type"
                    return EventsDropped(0)
