"""When a direct way is gone another takes over within a second, and losses alone change nothing."""

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from random import Random

import pytest
import trio
from trio.testing import MockClock

from netsim.model.nat import RouterKind
from netsim.model.network_model import Links, NetworkModel
from netsim.model.virtual_sockets import HOST, PORT, VirtualNetwork, address_of
from netsim.tiers.node import virtual
from tests.node.network.test_mesh import MeshPeer
from tests.node.tables import make_table
from transport.base import Address

GAP_SECONDS = 0.1
"""Between two frames of one member, as while it plays."""


class Circle:
    """Members whom UDP connects, in virtual time."""

    def __init__(
        self, seed: int, loss: float, size: int, routers: Sequence[RouterKind] = ()
    ) -> None:
        self.fabric = NetworkModel(size, Random(seed), links=Links(loss=1000 * loss))
        self.wires = VirtualNetwork(self.fabric, datagrams=True, routers=routers)
        table, keys, _ = make_table(size, [PORT] * size)
        self.peers = [MeshPeer(table, keys[index], index, PORT) for index in range(size)]
        for index, peer in enumerate(self.peers):
            peer.address = Address(address_of(index), PORT)
        for peer in self.peers:
            for other in self.peers:
                peer.believes(other, str(other.address))

    async def run(self, what: Callable[["Circle"], Awaitable[None]]) -> None:
        """Link everybody to everybody, then do something."""
        trio.socket.set_custom_socket_factory(self.wires)
        with self.wires.instead_of_udp():
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self.wires.run)
                for index, peer in enumerate(self.peers):
                    HOST.set(index)
                    nursery.start_soon(peer.run)
                for peer in self.peers:
                    await peer.until_up(*range(len(self.peers)))
                await what(self)
                nursery.cancel_scope.cancel()

    async def talk(self) -> None:
        """Let everybody say what time it is."""
        while True:
            for peer in self.peers:
                peer.send(None, b"%d" % round(1000 * trio.current_time()))
            await trio.sleep(GAP_SECONDS)

    async def talk_apart(self) -> None:
        """Let two say so to each other alone."""
        while True:
            for one, two in ((1, 2), (2, 1)):
                self.peers[one].send(two, b"%d" % round(1000 * trio.current_time()))
            await trio.sleep(GAP_SECONDS)

    def has_heard(self, who: int, of: int, since: float) -> bool:
        """Say whether a member has got what another one said after a time."""
        return any(
            sender == of and int(frame) > 1000 * since for sender, frame in self.peers[who].frames
        )

    @property
    def links(self) -> list[int]:
        """How often anybody has got a link with somebody else."""
        status = (one for peer in self.peers for one in peer.mesh.statistics())
        return [one.counters.links for one in status if one.road]


def in_virtual_time(
    seed: int,
    loss: float,
    what: Callable[[Circle], Awaitable[None]],
    size: int = 3,
    routers: Sequence[RouterKind] = (),
) -> None:
    with virtual(seed):
        circle = Circle(seed, loss, size, routers)
        trio.run(circle.run, what, clock=MockClock(autojump_threshold=0))


def taken_over_in(seed: int, loss: float, size: int, *cut: tuple[int, int]) -> float:
    """Return how long two members hear nothing of each other once some ways are cut, the first theirs."""
    took = []

    async def talk(circle: Circle) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(circle.talk)
            await trio.sleep(10.05)
            circle.fabric.block([*cut, *((two, one) for one, two in cut)])
            cut_at = trio.current_time()
            one, two = cut[0]
            await circle.peers[two].until(partial(circle.has_heard, two, one, cut_at))
            await circle.peers[one].until(partial(circle.has_heard, one, two, cut_at))
            took.append(trio.current_time() - cut_at)
            nursery.cancel_scope.cancel()

    in_virtual_time(seed, loss, talk, size)
    return took[0]


@pytest.mark.parametrize("loss", [0.0, 0.1])
@pytest.mark.parametrize("seed", [1, 2])
def test_another_way_takes_over_within_a_second(seed: int, loss: float) -> None:
    assert taken_over_in(seed, loss, 3, (1, 2)) < 1


def test_it_leads_through_somebody_who_is_still_there() -> None:
    assert taken_over_in(1, 0.0, 4, (1, 2), (1, 0)) < 1


def test_another_way_takes_over_soon_where_the_third_had_nothing_to_say() -> None:
    took = list[float]()

    async def cut(circle: Circle) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(circle.talk_apart)
            await trio.sleep(10 + len(took) / 2)
            circle.fabric.block([(1, 2), (2, 1)])
            cut_at = trio.current_time()
            await circle.peers[2].until(partial(circle.has_heard, 2, 1, cut_at))
            took.append(trio.current_time() - cut_at)
            nursery.cancel_scope.cancel()

    for _ in range(4):  # it pings every 2 s
        in_virtual_time(1, 0.0, cut)
    assert max(took) < 1.1, took  # the third is asked first


def test_who_is_cut_off_from_everybody_goes_on_where_it_was() -> None:
    links = list[list[int]]()

    async def fall_into_a_hole(circle: Circle) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(circle.talk)
            await trio.sleep(5 + len(links) / 37)
            ways = [(1, 0), (0, 1), (1, 2), (2, 1)]
            circle.fabric.block(ways)
            await trio.sleep(4)
            circle.fabric.unblock(ways)
            await trio.sleep(4)
            nursery.cancel_scope.cancel()
        links.append(circle.links)

    for seed in range(6):
        in_virtual_time(seed, 0.0, fall_into_a_hole)
    assert links == [[1] * 6] * 6


def test_a_road_that_loses_a_third_is_kept() -> None:
    links = []

    async def play_and_rest(circle: Circle) -> None:
        with trio.move_on_after(5):
            await circle.talk()
        await trio.sleep(200)
        links.append(circle.links)

    in_virtual_time(1, 0.3, play_and_rest)
    assert links == [[1] * 6]


def test_a_way_through_two_home_routers_is_opened_again_when_both_were_restarted() -> None:
    took = []

    async def restart(circle: Circle) -> None:
        one, two = circle.peers[1:]

        def is_punched() -> bool:
            return one.mesh.statistics()[2].road == two.mesh.statistics()[1].road == "punched"

        async with trio.open_nursery() as nursery:
            nursery.start_soon(circle.talk)
            await one.until(is_punched)
            await trio.sleep(5.05)
            circle.wires.routers.restart()
            began = trio.current_time()
            await two.until(partial(circle.has_heard, 2, 1, began))
            await one.until(partial(circle.has_heard, 1, 2, began))
            took.append(trio.current_time() - began)
            await one.until(is_punched)
            took.append(trio.current_time() - began)
            nursery.cancel_scope.cancel()

    in_virtual_time(1, 0.0, restart, routers=("open", "easy", "easy"))
    heard, punched = took
    assert heard < 1
    assert punched < 2
