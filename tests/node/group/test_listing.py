"""One computer on a network advertises the names of a table, and the others only their keys."""

from collections.abc import Sequence
from functools import partial
from pathlib import Path

import pytest
import trio
from msgspec.structs import replace

from netsim.model.virtual_sockets import WILDCARD
from node.app.listing import TAKEOVER_SECONDS
from node.app.table_services import serve_table
from node.network import mdns
from node.network.invite import format_invite
from node.replica.membership import SetLocked
from tests.harness.ports import SIMULATED_PORTS, on_host_of
from tests.harness.simulated_os import simulated_network
from tests.node.group.groups import (
    PLAN,
    Party,
    Player,
    continue_with,
    end_game,
    party,
    start,
    table_of,
    together,
)
from transport.base import Address

pytestmark = [pytest.mark.simulation, pytest.mark.slow, pytest.mark.fast_network]


async def open_table(group: Party, *names: str, bot: str = "") -> list[Player]:
    """Start a table whose computers advertise it as the app does, except for the `bot`."""
    host, *others = players = [await group.player(name) for name in names]
    for player in players:
        listen = Address(WILDCARD, player.config.listen.port)
        player.config = replace(player.config, listen=listen)
        if player.name != bot:
            with on_host_of(listen.port):
                serve = partial(serve_table, player.node)
                group.nursery.start_soon(player.node.for_each_table, serve)
    link = await host.host(replace(PLAN, advertises=True))
    for player in others:
        player.join(link)
        await player.lobby()
    await start(*players)
    return players


async def names_seen_by(player: Player, seconds: float = TAKEOVER_SECONDS + 20) -> set[str]:
    """Return every nickname that is advertised on a player's network for a while."""
    names = set[str]()
    with trio.move_on_after(seconds), on_host_of(player.config.listen.port):
        while True:
            names |= {table.member for table in await mdns.browse_tables() if table.name}
    return names


def move(players: Sequence[Player], network: str) -> None:
    for number, player in enumerate(players, 1):
        host = SIMULATED_PORTS.index(player.config.listen.port)
        simulated_network().moved[host] = f"{network}.{number}"


async def test_only_the_host_advertises_names_also_in_the_next_game(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        _, ben, _ = players = await open_table(group, "Zoe", "Ben", "Cy")
        assert await names_seen_by(ben) == {"Zoe"}
        keys = {table.require_invite().host for table in await mdns.browse_tables()}
        assert keys == {player.keys.identity.public_key for player in players}
        await end_game(*players)
        await continue_with(*players)
        assert await names_seen_by(ben) == {"Zoe"}


async def test_only_the_successor_lists_a_table_that_was_locked(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        ann, *others = await open_table(group, "Ann", "Ben", "Cy", "Dev")
        await ann.go_home()
        for is_locked, listed in (1, set()), (0, {"Ben"}):
            for player in others:
                await player.control.submit([SetLocked(is_locked)])
            await trio.sleep(2)
            assert await names_seen_by(others[0]) == listed


@pytest.mark.parametrize(("bot", "successor"), [("", "Ben"), ("Ben", "Cy")])
async def test_one_computer_lists_the_table_until_the_host_is_back(
    tmp_path: Path, bot: str, successor: str
) -> None:
    async with party(tmp_path) as group:
        ann, *_, dev = players = await open_table(group, "Ann", "Ben", "Cy", "Dev", bot=bot)
        table = table_of(ann).runtime.table
        await ann.go_home()
        await trio.sleep(2)
        assert await names_seen_by(dev) == {successor}
        ann.node.resume(ann.config, table)
        await together(*players)
        await trio.sleep(3)
        assert await names_seen_by(dev) == {"Ann"}


async def test_newcomer_joins_from_the_list_after_a_continue_without_the_host(
    tmp_path: Path,
) -> None:
    async with party(tmp_path) as group:
        ann, ben, cy = await open_table(group, "Ann", "Ben", "Cy")
        await ann.go_home()
        await continue_with(ben, cy)
        assert await names_seen_by(cy) == {"Ben"}
        (found,) = mdns.distinct_games(await mdns.browse_tables())
        (dev := await group.player("Dev")).join(format_invite(found.require_invite()))
        for player in ben, cy:
            await player.approve("Dev")
        await together(ben, cy, dev)


@pytest.mark.parametrize("listed", [set(), {"Ben"}], ids=["alone", "two"])
async def test_network_without_the_host_has_a_name_only_if_two_players_share_it(
    tmp_path: Path, listed: set[str]
) -> None:
    async with party(tmp_path) as group:
        _, ben, cy = players = await open_table(group, "Ann", "Ben", "Cy")
        move([ben, cy] if listed else [ben], "10.9.0")
        await trio.sleep(30)
        await together(*players)
        assert await names_seen_by(ben) - {"Ann"} == listed  # The model has one multicast domain.
