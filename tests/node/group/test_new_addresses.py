"""Computers find each other within 15 s after their addresses change."""

from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Literal

import pytest
import trio
from msgspec.structs import replace

from netsim.model.virtual_sockets import WILDCARD, address_of
from node.app.table_services import serve_table
from node.network import mdns
from node.network.invite import format_invite, parse_invite
from node.replica.membership import SetLocked
from tests.harness.ports import SIMULATED_PORTS, on_host_of
from tests.harness.simulated_os import simulated_network
from tests.node.group.groups import PLAN, Party, Player, end_game, party, start, table_of
from tests.node.nodes import until
from transport.base import Address

pytestmark = [pytest.mark.simulation, pytest.mark.slow, pytest.mark.fast_network]

LIMIT_SECONDS = 15
NEW = ("10.0.7.1", "10.0.7.2", "10.0.7.3", "10.0.7.4")
NEWER = ("10.0.8.1", "10.0.8.2")
FIRST = (address_of(1), address_of(2))

Change = Sequence[Sequence[str] | float]
"""The computers' addresses at each step, with "" for none, and the seconds between the steps."""

CHANGES: dict[str, Change] = {
    "all": [NEW[:2]],
    "host": [(NEW[0], FIRST[1])],
    "joiner": [(FIRST[0], NEW[1])],
    "swapped": [FIRST[::-1]],
    "gap": [("", ""), 20, NEW[:2]],
    "twice": [NEW[:2], 4, NEWER],
    "host later": [("", NEW[1]), 21, NEW[:2]],
}
each_change = pytest.mark.parametrize(
    ("protocol", "change"),
    [*(("udp", name) for name in CHANGES), ("tcp", "all"), ("tcp", "swapped")],
)


async def open_lobby(group: Party, *names: str) -> list[Player]:
    """Gather players who listen on all addresses in a lobby, with the first as its host."""
    host, *others = players = [await group.player(name) for name in names]
    for player in players:
        listen = Address(WILDCARD, player.config.listen.port)
        player.config = replace(player.config, listen=listen)
        with on_host_of(listen.port):  # The app advertises each table.
            group.nursery.start_soon(player.node.for_each_table, partial(serve_table, player.node))
    link = await host.host(replace(PLAN, advertises=True))
    for player in others:
        player.join(link)
        await player.lobby()
    return players


async def apply(change: Change, players: Sequence[Player]) -> None:
    await trio.sleep(7)  # A node's first search of the LAN is over by then.
    hosts = [SIMULATED_PORTS.index(player.config.listen.port) for player in players]
    for step in change:
        if isinstance(step, Sequence):
            simulated_network().moved.update(zip(hosts, step, strict=True))
        else:
            await trio.sleep(step)


async def hear_each_other(host: Player, *others: Player) -> None:
    """Wait until data has passed both ways between the host and each of the others."""
    since = trio.current_time() + 1  # `heard_at` can be up to a second too late.

    async def hear(listener: Player, speaker: Player) -> None:
        peers, key = (await listener.node.driver()).group.peers, speaker.keys.identity.public_key
        await until(lambda: any(p.link.peer == key and p.link.heard_at > since for p in peers))

    with trio.fail_after(LIMIT_SECONDS):
        for player in others:
            await hear(host, player)
            await hear(player, host)


@each_change
async def test_members_of_a_table_find_each_other(
    tmp_path: Path, change: str, protocol: Literal["udp", "tcp"]
) -> None:
    simulated_network().protocols = (protocol,)
    async with party(tmp_path) as group:
        players = await open_lobby(group, "Ann", "Ben")
        await start(*players)
        await apply(CHANGES[change], players)
        await hear_each_other(*players)


async def test_four_members_that_all_move_are_all_linked_again(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        players = await open_lobby(group, "Ann", "Ben", "Cat", "Dan")
        await start(*players)
        await apply([NEW], players)
        async with trio.open_nursery() as nursery:
            for index in range(3):
                nursery.start_soon(partial(hear_each_other, *players[index:]))


@each_change
async def test_lobby_goes_on_and_founds_its_table_with_the_new_addresses(
    tmp_path: Path, change: str, protocol: Literal["udp", "tcp"]
) -> None:
    simulated_network().protocols = (protocol,)
    async with party(tmp_path) as group:
        ann, ben = players = await open_lobby(group, "Ann", "Ben")
        await apply(CHANGES[change], players)
        await hear_each_other(ann, ben)
        moved = simulated_network().moved
        new = [(f"{moved[host]}:{SIMULATED_PORTS[host]}",) for host in (1, 2)]
        assert parse_invite((await ann.lobby()).invite).addresses == new[0]
        await start(ann, ben)
        assert sorted(table_of(ann).runtime.table.addresses) == sorted(new)


async def test_table_whose_computers_stay_linked_never_searches(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def refuse() -> None:
        pytest.fail("a node has searched the LAN")

    monkeypatch.setattr(mdns, "browse_tables", refuse)  # That is the simulated system's function.
    async with party(tmp_path) as group:
        players = await open_lobby(group, "Ann", "Ben")
        await trio.sleep(10)
        await start(*players)
        await trio.sleep(40)


@pytest.mark.parametrize("has_ended", [False, True], ids=["locked", "ended"])
async def test_members_of_a_table_that_admits_nobody_find_each_other_unlisted(
    tmp_path: Path, *, has_ended: bool
) -> None:
    async with party(tmp_path) as group:
        players = await open_lobby(group, "Ann", "Ben")
        await start(*players)
        if has_ended:
            await end_game(*players)
        else:
            for player in players:
                await player.control.submit([SetLocked(1)])
        await trio.sleep(2)
        assert [table.name for table in await mdns.browse_tables()] == ["", ""]
        await apply(CHANGES["all"], players)
        await hear_each_other(*players)
        found = await mdns.browse_tables()
        assert [(table.name, table.member) for table in found] == [("", "")] * 2
        assert not mdns.distinct_games(found)
        text = format_invite(found[0].require_invite())
        assert [*mdns.parse_advertisement(text, "", "", "yes")] == [found[0]]
