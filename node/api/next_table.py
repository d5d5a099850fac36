"""Agree to a group's next table for a program, without approving a computer behind its back."""

from contextlib import suppress

import trio

from node.api.session import RefusedError
from node.api.watcher import TableWatcher
from node.control.control import Control
from node.control.next_game import REJOIN_DELAY_SECONDS, agree_to_offers, agreement_to
from node.errors import ErrorCode, NoTableError, OperatorError
from node.group.roster import Entry
from node.lifecycle.node import Node
from node.lifecycle.open_table import OpenTable
from node.texts import join_names
from node.views.table import TableView


async def follow_offers(node: Node, table: OpenTable) -> None:
    """Agree to what the other players propose at a table, until it closes."""

    def may_agree(view: TableView) -> bool:
        return node.table is table and not strangers(table, view)

    with suppress(NoTableError):
        await agree_to_offers(Control(node), may_agree)


async def play_on(watcher: TableWatcher) -> None:
    """Do the work of `Player.play_on`."""
    table = await watcher.table()

    def is_done() -> bool:
        is_open = watcher.node.table is table
        return watcher.latest is not table or (is_open and not _is_stopped(table.view()))

    table.driver.step()
    with trio.move_on_after(0 if table.view().ended else REJOIN_DELAY_SECONDS):
        await watcher.wait_for_players(is_done)
    if watcher.node.table is table and not is_done():
        await _agree(watcher.node, table)
    async with trio.open_nursery() as nursery:
        # The players may change before all have agreed, and then the node must agree again.
        nursery.start_soon(follow_offers, watcher.node, table)
        with suppress(NoTableError):  # The last line raises it outside an exception group.
            await watcher.wait_for_players(is_done)
        nursery.cancel_scope.cancel()
    await watcher.table()


async def _agree(node: Node, table: OpenTable) -> None:
    table.driver.step()
    view = table.view()
    if names := [each.name for each in strangers(table, view)]:
        raise RefusedError(
            f"the next table would have {join_names(names)}: call `Player.approve`",
            ErrorCode.UNAPPROVED_COMPUTERS,
        )
    try:
        await Control(node).call(agreement_to(view))
    except NoTableError:
        raise
    except OperatorError as error:
        raise RefusedError(error.wording, error.code) from None


def _is_stopped(view: TableView) -> bool:
    return view.ended or view.next_game.is_possible or view.offer is not None


def strangers(table: OpenTable, view: TableView) -> list[Entry]:
    """Return the computers that an agreement to `view` would approve for the first time."""
    screen = table.driver.machine.screen(shown) if (shown := view.next_game.shown) else None
    if screen is None or table.player.approves_every_member:
        return []
    computers = screen.all_computers
    others = (Entry.of(each.member) for each in computers if each.identity != table.group.identity)
    return [each for each in others if not table.group.roster.knows(each)]
