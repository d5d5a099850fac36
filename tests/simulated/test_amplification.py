"""A member cannot make other nodes flood a third party, and honest members reconnect quickly."""

from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path

import pytest
import trio

from netsim.model.nat import NatKind
from netsim.model.virtual_sockets import HOST, PORT, address_of
from node.network.address_book import ANNOUNCEMENT_INTERVAL_SECONDS, load_address_book
from node.network.dial_schedule import EARLY_ROUNDS_MAX, DialSchedule
from node.network.hole_punching import ObservedAddresses
from tests.node.network.meshes import MeshPeer, in_dial_order
from tests.node.tables import make_table
from tests.simulated.udp_meshes import UdpMesh, run_in_virtual_time
from transport.base import Address
from transport.endpoint import NEXT_ADDRESS_SECONDS
from transport.udp.connection import HELLO_ATTEMPTS_MAX
from transport.udp.sockets import SocketAddress

pytestmark = pytest.mark.slow

VICTIM = address_of(2)
"""The attacker's own host stands in for the victim, on ports at which nothing listens."""
VICTIM_PORTS = range(1_000, 1_008)
HELLOS_PER_ATTEMPT = 3


def run_attack(
    attack: Callable[[UdpMesh], Awaitable[None]], routers: Sequence[NatKind] = ()
) -> list[float]:
    """Return the times at which member 0 sent a datagram to the victim during an attack."""
    times: list[float] = []

    async def observe(mesh: UdpMesh) -> None:
        send = mesh.network.send_datagram

        def record(datagram: bytes, source: SocketAddress, to: SocketAddress) -> None:
            if source[0] == address_of(0) and to[1] in VICTIM_PORTS:
                times.append(trio.current_time())
            send(datagram, source, to)

        mesh.network.send_datagram = record  # type: ignore[method-assign]
        await attack(mesh)

    run_in_virtual_time(1, 0, observe, routers=routers)
    return times


def announce_victim(mesh: UdpMesh, number: int) -> None:
    """Let member 1 forward member 2's announcement of the victim's addresses to member 0."""
    attacker = mesh.peers[2]
    ports = sorted(VICTIM_PORTS, key=lambda port: (port + number) % len(VICTIM_PORTS))
    addresses = [f"{VICTIM}:{port}" for port in ports]
    frame = attacker.mesh._book.update_own_addresses(attacker.keys.identity, addresses, number)
    mesh.peers[1].send(0, frame)


def test_announced_address_that_never_answers_is_dialed_once_and_then_minutes_apart() -> None:
    async def attack(mesh: UdpMesh) -> None:
        announce_victim(mesh, 1)
        mesh.peers[2].scope.cancel()
        await trio.sleep(300)

    times = run_attack(attack)
    assert sum(time < times[0] + 30 for time in times) == HELLOS_PER_ATTEMPT
    assert len(times) == 4 * HELLOS_PER_ATTEMPT
    assert times[-HELLOS_PER_ATTEMPT] - times[-2 * HELLOS_PER_ATTEMPT] >= 120


def test_repeated_announcements_do_not_restart_the_backoff() -> None:
    async def attack(mesh: UdpMesh) -> None:
        mesh.peers[2].scope.cancel()
        for number in range(1, 25):
            announce_victim(mesh, number)
            await trio.sleep(ANNOUNCEMENT_INTERVAL_SECONDS)

    assert 0 < len(run_attack(attack)) <= (EARLY_ROUNDS_MAX + 1) * HELLOS_PER_ATTEMPT


def test_hole_punching_target_is_not_probed_again_without_another_padded_frame() -> None:
    async def attack(mesh: UdpMesh) -> None:
        attacker = mesh.peers[2]
        # The attacker no longer sends or answers hole-punching requests, except for this one.
        attacker.mesh.nat.discover_addresses = trio.sleep_forever  # type: ignore[method-assign]
        await trio.sleep(10)
        forged = ObservedAddresses((Address(VICTIM, VICTIM_PORTS[0]),), is_request=True)
        attacker.send(0, forged.to_frame())
        await trio.sleep(120)

    times = run_attack(attack, ["symmetric", "none", "symmetric"])
    assert 0 < len(times) <= 2 * HELLO_ATTEMPTS_MAX


def test_member_that_returns_to_its_verified_address_is_redialed_within_seconds() -> None:
    async def restart_after_two_minutes(mesh: UdpMesh) -> None:
        dialer, absent = in_dial_order(*mesh.peers)
        absent.scope.cancel()
        await trio.sleep(120)
        returned = MeshPeer(absent.table, absent.keys, absent.index, PORT)
        returned.address = absent.address
        returned.set_addresses(dialer)
        HOST.set(absent.index)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(returned.run)
            with trio.fail_after(7):
                await dialer.until_up(absent.index)
            nursery.cancel_scope.cancel()

    run_in_virtual_time(1, 0, restart_after_two_minutes, size=2)


def test_silent_address_of_a_member_does_not_delay_dialing_its_next_address() -> None:
    async def restart_dialer(mesh: UdpMesh) -> None:
        dialer, listener = in_dial_order(*mesh.peers)
        dialer.scope.cancel()
        await trio.sleep(120)
        restarted = MeshPeer(dialer.table, dialer.keys, dialer.index, PORT + 1)
        restarted.address = Address(dialer.address.host, PORT + 1)
        restarted.set_addresses(listener, "192.0.2.1:1", f"{address_of(listener.index)}:{PORT}")
        HOST.set(dialer.index)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(restarted.run)
            with trio.fail_after(2 * NEXT_ADDRESS_SECONDS):
                await restarted.until_up(listener.index)
            nursery.cancel_scope.cancel()

    run_in_virtual_time(1, 0, restart_dialer, size=2)


def test_round_has_one_address_per_network_and_the_others_take_turns() -> None:
    first = ["192.0.2.1:1", "[2001:db8::1]:1", "a.example:1"]
    second = ["192.0.2.2:1", "[2001:db8::2]:1", "broker.example:1"]
    schedule = DialSchedule()
    rounds = [schedule.take_due(first + second, now, are_announced=True) for now in (0, 29, 30)]
    assert rounds == [first, [], second]
    schedule.reset()
    assert schedule.take_due(first + second, 31, are_announced=True) == first


def test_only_an_address_that_answered_is_verified_after_a_restart(tmp_path: Path) -> None:
    table, keys, _ = make_table(2, [7001, 7002])
    answered, silent = (member.identity.public_key for member in keys)
    book = load_address_book(tmp_path / "book", table)
    book.mark_verified(answered, "127.0.0.1:7001")
    book.mark_verified(silent, "through anna")
    reloaded = load_address_book(tmp_path / "book", table)
    assert reloaded.verified_address_of(answered) == "127.0.0.1:7001"
    assert reloaded.verified_address_of(silent) == ""
