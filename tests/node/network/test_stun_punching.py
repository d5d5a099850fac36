"""From a link through a broker to a direct one, with real servers (PROTOCOL 14.3).

Loopback has no NAT, so the members are kept apart by not knowing each other's addresses.
"""

import pytest
import trio

from node.network.hole_punching import ObservedAddresses, credible_addresses
from node.storage.internet import InternetSettings
from tests.harness.ports import free_address
from tests.harness.servers import LOOPBACK, Server
from tests.node.network.meshes import block_direct_paths, running_meshes
from transport.base import Address

pytestmark = pytest.mark.slow
SECRET = bytes(16)


async def test_brokered_link_becomes_direct_although_one_stun_server_is_down(
    mosquitto: Server, coturn: Server
) -> None:
    stun = (str(free_address()), coturn.url)
    async with running_meshes(2, start=[]) as (peers, nursery):
        block_direct_paths(peers, (0, 1))
        for peer in peers:
            peer.configure(internet=InternetSettings((mosquitto.url,), stun, "", SECRET))
            await nursery.start(peer.run)
        anna, ben = peers
        await anna.until(lambda: anna.mesh.statistics()[1].transport == "punched")
        await ben.until(lambda: ben.mesh.statistics()[0].transport == "punched")
        assert anna.mesh.statistics()[1].remote == str(ben.address)
        mosquitto.kill()
        anna.send(1, b"hello")
        await ben.until(lambda: (0, b"hello") in ben.frames)


def test_member_cannot_report_another_public_host_than_stun() -> None:
    stun, own, lan = Address("8.8.8.8", 1), Address("8.8.8.8", 2), Address("10.0.0.1", 1)
    reports = [Address("9.9.9.9", 1), Address("2620:fe::9", 1), own, lan]
    assert credible_addresses([stun], reports) == [stun, own, lan]
    assert credible_addresses([], reports) == reports


@pytest.mark.real_os("the server is a real UDP socket")
async def test_many_discoveries_at_once_send_one_query_to_a_stun_server() -> None:
    async with running_meshes(1) as ((anna,), _):
        with trio.socket.socket(type=trio.socket.SOCK_DGRAM) as server:
            await server.bind((LOOPBACK, 0))
            anna.mesh.nat.stun_servers = [Address(*server.getsockname())]
            async with trio.open_nursery() as discoveries:
                for _index in range(5):
                    discoveries.start_soon(anna.mesh.nat.discover_addresses)
            await server.sendto(b"end", server.getsockname())
            requests = set()
            while (request := await server.recv(100)) != b"end":
                requests.add(request)
            assert len(requests) == 1


async def test_relay_only_member_sends_nothing_to_a_stun_server_or_to_a_peers_address(
    mosquitto: Server,
) -> None:
    async with running_meshes(2, start=[]) as (peers, nursery):
        hidden, curious = peers
        with trio.socket.socket(type=trio.socket.SOCK_DGRAM) as trap:
            await trap.bind((LOOPBACK, 0))
            address = Address(*trap.getsockname())
            relays, stun = (mosquitto.url,), (str(address),)
            hidden.configure(internet=InternetSettings(relays, stun, "", SECRET, relay_only=1))
            curious.configure(internet=InternetSettings(relays, (), "", SECRET))
            hidden.set_addresses(curious, str(address))
            for peer in peers:
                await nursery.start(peer.run)
            await curious.until_up(0)
            curious.send(0, ObservedAddresses((address,), is_request=True).to_frame(), b"marker")
            await hidden.until(lambda: (1, b"marker") in hidden.frames)
            # A stranger on the LAN can name any address in an mDNS record.
            await hidden.mesh.dial_group_member(curious.mesh._credentials.identity, address)
            assert await hidden.mesh.nat.discover_addresses() == ()
            await trap.sendto(b"end", address)
            assert await trap.recv(2000) == b"end"
            assert curious.mesh.statistics()[0].transport == "broker"
