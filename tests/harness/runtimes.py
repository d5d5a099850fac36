"""Waiting and playing at a bare `ProtocolRuntime`, which has no node and thus no clients."""

from collections.abc import Callable

from node.bots.bot import next_moves, operations_of
from node.runtime.events import VIEW_EVENTS
from node.runtime.reporting import table_view
from node.runtime.runtime import ProtocolRuntime
from node.storage.table_file import rules_of
from node.views.table import TableView


async def wait_for_view(
    runtime: ProtocolRuntime, condition: Callable[[TableView], object]
) -> TableView:
    """Wait until the table view satisfies `condition`, and return that view."""
    with runtime.events.subscribe(*VIEW_EVENTS) as events:
        while not condition(view := table_view(runtime)):
            await events.receive()
    return view


async def play(runtime: ProtocolRuntime, rolls: float) -> None:
    """Bet on the field before each roll, until the table has had `rolls` rolls."""
    rules, rolls_at_last_bet = rules_of(runtime.table), -1
    while (view := table_view(runtime)).rolls < rolls:
        moves = next_moves(lambda _view: ("field 5",), view, rules, rolls_at_last_bet)
        if moves:
            rolls_at_last_bet = view.rolls if "ready" in moves else rolls_at_last_bet
            results = await runtime.submit(operations_of(moves, view, rules))
            if results and not results[-1].receipt.code:
                continue
        await wait_for_view(runtime, lambda new: new.height > view.height)
