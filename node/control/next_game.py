"""Agree to a group's next table for a player who is a program, such as a bot."""

import logging
from collections.abc import Callable

import trio

from node.control.control import NodeAccess
from node.control.requests import NextGame
from node.errors import NoTableError, OperatorError
from node.runtime.events import GroupChanged, StageChanged
from node.views.table import TableView

log = logging.getLogger(__name__)

RETRY_SECONDS = 1
"""The pause between two agreements, because checking a peer's rules is expensive."""
REJOIN_DELAY_SECONDS = 2.0
"""How long a program at an ended or stalled table waits before it joins its group's other table.

The wait is needed because a node that has just started may only seem to be stalled.
"""


async def agree_to_offers(
    node: NodeAccess, may_agree: Callable[[TableView], bool] = lambda _view: True
) -> None:
    """Agree to every next game that another player proposes, but never propose one.

    If this table has ended or stalled while the group plays at another table, ask to join that one.
    Nothing happens while `may_agree` is false for the view.

    Raises:
        NoTableError: The node stopped, or moved to the next game.
    """
    refused = ""

    def is_asked(view: TableView) -> bool:
        next_game = view.next_game
        is_open = next_game.must_confirm or not next_game.has_agreed
        is_offered = _is_left_behind(view) or (next_game.offer not in {"", refused} and is_open)
        return is_offered and may_agree(view)

    def has_offer(view: TableView) -> bool:
        return view.offer is not None or view.next_game.offer != ""

    while True:
        # Blocks and dice bring no offer, so they need not wake this task during play.
        await node.wait_for_view(has_offer, GroupChanged, StageChanged)
        view = await node.wait_for_view(lambda view: is_asked(view) or not has_offer(view))
        if not is_asked(view):
            continue
        if _is_left_behind(view):
            await trio.sleep(REJOIN_DELAY_SECONDS)
            if not _is_left_behind(view := await node.view()):
                continue
        request = agreement_to(view)
        try:
            await node.call(request)
        except NoTableError:
            raise
        except OperatorError as error:
            log.info("the bot does not agree to the next game reason=%s", error)
            refused = request.offer
        await trio.sleep(RETRY_SECONDS)


def agreement_to(view: TableView) -> NextGame:
    """Return the request that accepts what `view` offers, or else proposes to play on."""
    next_game = view.next_game
    if _is_left_behind(view):
        return NextGame(shown=next_game.shown)
    return NextGame(offer=next_game.offer, shown=next_game.shown, without=next_game.without)


def _is_left_behind(view: TableView) -> bool:
    offer = view.offer
    if offer is None or offer.is_asking or (offer.discards and offer.is_smaller):
        return False
    return view.ended or view.quorum_shortfall > 0
