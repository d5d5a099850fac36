"""Run a node's bot at each table, or advertise the table nearby if the node has no bot."""

import secrets
from functools import partial

import msgspec
import trio

from node.app.listing import Listing
from node.app.practice_votes import vote_with
from node.bots.player import Bot
from node.bots.strategies import find_strategy, is_strategy_file, strategies_of
from node.bots.strategies.moves import Strategy
from node.bots.strategies.user_file import StrategyError
from node.control.control import Control
from node.control.next_game import agree_to_offers
from node.errors import unwrap_operator_error
from node.game.rules import GameRules
from node.lifecycle.node import Node
from node.lifecycle.open_table import OpenTable
from node.network.mdns import LAN_POLL_SECONDS, advertise_table
from node.storage.table_file import params_of
from node.terminal.console import tell
from transport.wakeup import wait_for_tick


class BotOptions(msgspec.Struct, frozen=True):
    """A bot that plays instead of a person.

    Attributes:
        strategy: The name of its strategy, or the path of its file.
        rolls: The number of settled rolls after which it stops betting, or None for no limit.
        pace_seconds: The minimum time between its bets and its roll.
        votes_with: At a practice table, the identity key of the person whose votes it repeats.
    """

    strategy: str
    rolls: int | None = None
    pace_seconds: float = 0
    votes_with: bytes = b""


async def serve_table(node: Node, table: OpenTable, *, bot: BotOptions | None = None) -> None:
    """Run `bot` at the table or, without a bot, advertise the table nearby, until cancelled."""
    if bot is None:  # A bot's table is only for those who have its invite.
        await _advertise(table)
        return
    async with trio.open_nursery() as nursery:
        nursery.start_soon(agree_to_offers, Control(node))
        nursery.start_soon(_run_bot, node, table, bot)
        if bot.votes_with:
            nursery.start_soon(vote_with, bot.votes_with, table, node.events)


async def _run_bot(node: Node, table: OpenTable, options: BotOptions) -> None:
    # Wait for other players for half of the time until the automatic roll, in seconds.
    ready_timeout = params_of(table.runtime.table).betting_max_ms / 2000
    try:
        bot = Bot(
            Control(node), _make_strategy(table.rules, options.strategy), table.rules,
            pace_seconds=options.pace_seconds, ready_timeout_seconds=ready_timeout,
        )  # fmt: skip
        await bot.run(options.rolls)
    except* StrategyError as errors:
        # The other players may need this node's vote, so only the bot stops.
        node.notices.warn(f"bitcraps: {unwrap_operator_error(errors)}")
        node.notices.warn(
            "The bot has stopped betting, and the node keeps running. Correct the file, then "
            "restart the node."
        )


def _make_strategy(rules: GameRules, name: str) -> Strategy:
    """Return the bot strategy `name`, or the game's first strategy if the game lacks that one.

    The name can be unknown because the node has moved to a table with a different game.

    Raises:
        StrategyError: The strategy's file cannot be read or compiled.
    """
    strategies = strategies_of(rules.name)
    if not (is_strategy_file(name) or name in strategies):
        name = next(iter(strategies))
    return find_strategy(rules, name, tell)(rules, secrets.randbits(64))


async def _advertise(table: OpenTable) -> None:
    """Advertise the table on the LAN and over Bluetooth, until cancelled.

    Over Bluetooth every computer gives its name, because a newcomer may be in range of only one.
    """
    runtime = table.runtime
    table.driver.requests.open_to_nearby()
    advertise = partial(table.driver.requests.advertisement, runtime.table.descriptor.name)
    listen, listing = runtime.bound_addresses[0], Listing(table, advertise)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(listing.run)
        warn = table.group.notices.warn_of_discovery
        nursery.start_soon(advertise_table, listen, listing.advertisement, warn)
        while runtime.mesh.local_links is not None:
            runtime.mesh.local_links.advertise(listen, advertise)  # The table may have been locked.
            await wait_for_tick(LAN_POLL_SECONDS)
