"""A phone that reconnects behind all other seats of a hall. Work is a jump of the clock."""

from contextlib import suppress
from functools import partial
from random import Random

import msgspec
import pytest
import trio
from trio.testing import MockClock

from netsim.model.network_model import NetworkModel
from netsim.model.virtual_sockets import HOST, PORT, VirtualNetwork, address_of
from netsim.tiers.node.phone import FIRST_EVENT_SECONDS, Phone
from node.game.params import GUESTS_MAX
from node.storage.keystore import Keys
from node.web.guests.server import HALL_BYTES
from node.web.http.budget import Budget, Client, Part
from node.web.http.channel import Channel, Piece
from node.web.http.server import HttpRequest, HttpServer, Identify, Upgrade

pytestmark = pytest.mark.slow

NODE, PHONE, ABSENT_NODE = range(3)
TURN_SECONDS = 0.000_5
"""About what a handshake or a `hello` takes in `bench.flood`."""


def hall_state(fallbacks: list[str]) -> Piece:
    """Return a `table` message with the fields that a phone reads."""
    view = {"hall": True, "ended": False, "epoch": 0, "rolls": 0}
    document = {
        "chain": "00", "group": "00", "guest_address": "", "seat": {"view": {"me": 1}},
        "host": "Anna", "service": "playing",
        "view": view | {"guest_servers": [("Ben", address) for address in fallbacks]},
    }  # fmt: skip
    return Piece(msgspec.json.encode({"type": "table", "reset": True, "patch": document}))


def flood(budget: Budget, clock: MockClock) -> None:
    """Keep every part busy, and let all other seats wait to prove themselves."""

    def work(client: Client) -> None:
        clock.jump(TURN_SECONDS)
        budget.submit(client, partial(work, client))

    for part in Part:
        for number in range(GUESTS_MAX - 1 if part is Part.KNOWN else 2):
            client = Client(part, str(number))
            budget.submit(client, partial(work, client))


@pytest.mark.parametrize(
    ("fallbacks", "seconds"), [([], 30), ([f"{address_of(ABSENT_NODE)}:{PORT}"], 40)]
)
async def test_phone_that_reconnects_last_keeps_its_place_until_it_is_served(
    autojump_clock: MockClock, fallbacks: list[str], seconds: int
) -> None:
    """A phone that can fail over first gives up one socket, which costs it a further turn."""

    async def greet(channel: Channel, _identify: Identify) -> None:
        with suppress(trio.EndOfChannel):
            while await channel.receive():
                channel.send((hall_state(fallbacks),))

    async def upgrade(_request: HttpRequest) -> Upgrade:
        autojump_clock.jump(TURN_SECONDS)
        return Upgrade(greet)

    network = VirtualNetwork(NetworkModel(3, Random(0)))
    trio.socket.set_custom_socket_factory(network)
    budget, shown = Budget(HALL_BYTES, trio.current_time), trio.lowlevel.ParkingLot()
    budget.client("Ann", address_of(PHONE))
    phone = Phone(Keys(b"a" * 32), "Ann", f"{address_of(NODE)}:{PORT}", "", shown.unpark_all)
    async with trio.open_nursery() as nursery:
        HOST.set(NODE)
        nursery.start_soon(network.run)
        nursery.start_soon(budget.run)
        nursery.start_soon(HttpServer(upgrade, budget).serve, await trio.open_tcp_listeners(PORT))
        HOST.set(PHONE)
        nursery.start_soon(phone.run)
        with trio.fail_after(FIRST_EVENT_SECONDS):
            await shown.park()
        flood(budget, autojump_clock)
        phone.reconnect()
        with trio.fail_after(seconds):
            await shown.park()
        assert phone.browser.sockets_ended == 1 + len(fallbacks)
        nursery.cancel_scope.cancel()


async def test_phone_drops_a_patch_that_it_had_read_before_it_reconnected(
    autojump_clock: MockClock,
) -> None:
    async def greet(channel: Channel, _identify: Identify) -> None:
        with suppress(trio.EndOfChannel):
            while await channel.receive():
                channel.send((hall_state([]),))
                channel.send((Piece(b'{"type": "table", "patch": {}}'),))

    async def upgrade(_request: HttpRequest) -> Upgrade:
        return Upgrade(greet)

    def reconnect_once() -> None:
        if not phone.browser.sockets_ended:
            phone.reconnect()

    network, budget = VirtualNetwork(NetworkModel(2, Random(0))), Budget(HALL_BYTES)
    trio.socket.set_custom_socket_factory(network)
    phone = Phone(Keys(b"a" * 32), "Ann", f"{address_of(NODE)}:{PORT}", "", reconnect_once)
    async with trio.open_nursery() as nursery:
        HOST.set(NODE)
        nursery.start_soon(network.run)
        nursery.start_soon(budget.run)
        nursery.start_soon(HttpServer(upgrade, budget).serve, await trio.open_tcp_listeners(PORT))
        HOST.set(PHONE)
        nursery.start_soon(phone.run)
        await trio.sleep(1)
        assert (phone.browser.sockets_ended, phone.document["chain"]) == (1, "00")
        nursery.cancel_scope.cancel()
