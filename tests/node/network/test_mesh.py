"""The mesh over real sockets: dialing, duplicate links, backpressure and hostile peers."""

import contextlib
import itertools
import math
from typing import Any

import pytest
import trio
import trio.testing
from msgspec.structs import replace
from trio.testing import MockClock

from node.errors import OperatorError
from node.group.peers import Peers
from node.network import backoff, mesh as mesh_module, peer as peer_module
from node.network.address_book import AddressBook, genesis_entries
from node.network.channel import FRAME_COST_BYTES, INLINE_BYTES_MAX
from node.network.forwarding import QUEUE_BYTES_MAX
from node.network.mesh import OUTBOX_BYTES_MAX, Contact, LinkSetup, Mesh
from node.network.peer import INBOX_BYTES_MAX, INBOX_FRAMES_MAX, NEW_LINKS_BURST, PeerState
from node.replica.effects import PeerId
from node.storage.keystore import Keys, credentials_of
from tests.node.group.lobbies import run_in_virtual_time
from tests.node.network.meshes import (
    MeshPeer,
    channel_of,
    contacts_of,
    in_dial_order,
    running_meshes,
    set_delays,
)
from tests.node.nodes import until
from tests.node.tables import HOST, make_mesh, make_table
from transport import link as link_module
from transport.base import Address, Counters, LinkClosed, LinkFault, LinkRefused, PathInfo
from transport.endpoint import DIAL_TIMEOUT_SECONDS, dial
from transport.link import MESSAGE_BYTES_MAX, Link
from transport.stream_carrier import StreamCarrier
from transport.udp.connection import DatagramStream

DISCONNECT_FAULTS = (LinkFault.CLOSED, LinkFault.BROKEN)


@pytest.fixture(autouse=True)
def disable_forwarders(monkeypatch: pytest.MonkeyPatch) -> None:
    """Disable forwarding, so that only direct links are tested. See `test_forwarding.py`."""
    set_delays(monkeypatch, "FORWARDED", first_dial=3600, second_dial=3600)


async def connect(keys: Keys, peer: MeshPeer, group: bytes | None = None) -> Link:
    """Open a raw link to `peer` with these keys."""
    link = await dial(
        peer.address,
        credentials_of(keys, peer.table.chain_id),
        group or peer.table.descriptor.group,
        lambda _: True,
        Counters(),
    )
    peer.raw_links.append(link)
    return link


async def wait_for_close(link: Link) -> LinkFault:
    """Read from a link until it closes, and return the reason."""
    try:
        while True:
            await link.receive()
    except LinkClosed as error:
        return error.fault


async def wait_for_fault(peer: MeshPeer, fault: LinkFault) -> None:
    await until(lambda: peer.mesh.counters.faults[fault] > 0)


async def test_all_members_connect_to_each_other_and_frames_arrive_in_order() -> None:
    async with running_meshes(4) as (peers, _):
        for peer in peers:
            await peer.until_up(0, 1, 2, 3)
        for peer in peers:
            peer.mesh.send(None, b"all %d" % peer.index)
            for other in range(4):
                if other != peer.index:
                    peer.mesh.send(PeerId(other), b"one %d" % peer.index)
            peer.mesh.flush()
        for peer in peers:
            await peer.until_frames(6)
            for other in range(4):
                if other != peer.index:
                    received = [frame for sender, frame in peer.frames if sender == other]
                    assert received == [b"all %d" % other, b"one %d" % other]
        counters = peers[0].mesh.statistics()[1].counters
        assert (counters.frames_sent, counters.frames_received, counters.writes) == (2, 2, 1)


async def test_closed_link_is_redialed_and_both_ends_report_the_changes() -> None:
    async with running_meshes(2) as (peers, _):
        for peer in peers:
            await peer.until_up(0, 1)
        channel_of(peers[0], 1).close("closed by the test")
        for peer in peers:
            await peer.until_changes(3)
            assert peer.changes == [(1 - peer.index, up) for up in (True, False, True)]


@pytest.mark.posix("needs a closed port to refuse at once, but Windows retries the connection")
@pytest.mark.real_os("only a real closed port refuses at once")
@pytest.mark.trio(run=run_in_virtual_time)
async def test_addresses_are_tried_in_turn_and_the_working_one_is_dialed_first_next_time(
    caplog: pytest.LogCaptureFixture,
) -> None:
    caplog.set_level("DEBUG", "node.network.mesh")
    async with running_meshes(2, start=[]) as (peers, nursery):
        first, second = in_dial_order(*peers)
        dead = [f"127.0.{network}.1:{second.address.port}" for network in (1, 2, 3)]
        first.set_addresses(second, *dead[:2], str(second.address), dead[2])
        await nursery.start(second.run)
        await nursery.start(first.run)
        for count in (1, 2):
            await second.until_up(first.index)
            await first.until_up(second.index)
            assert first.mesh.counters.opened == count
            assert caplog.text.count("dial failed") == 2
            channel_of(first, second.index).close("closed by the test")
            await second.until(lambda: not second.is_up(first.index))


async def test_peer_is_reconnected_after_it_restarts() -> None:
    async with running_meshes(2) as (peers, nursery):
        survivor, stopped = peers
        await survivor.until_up(1)
        stopped.scope.cancel()
        await survivor.until(lambda: not survivor.is_up(1))
        restarted = MeshPeer(stopped.table, stopped.keys, 1, stopped.address.port)
        await nursery.start(restarted.run)
        await survivor.until_up(1)
        survivor.send(None, b"welcome")
        await restarted.until(lambda: restarted.frames == [(0, b"welcome")])


async def test_peer_with_greater_key_dials_when_the_other_has_no_address_for_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    set_delays(monkeypatch, "DIRECT", second_dial=0.05)
    async with running_meshes(2, start=[]) as (peers, nursery):
        first, second = in_dial_order(*peers)
        first.set_addresses(second)
        await nursery.start(first.run)
        await nursery.start(second.run)
        await first.until_up(second.index)


async def test_peer_with_greater_key_dials_at_once_if_only_the_other_has_a_public_address(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    set_delays(monkeypatch, "DIRECT", second_dial=3600)
    async with running_meshes(2, start=[]) as (peers, nursery):
        first, second = in_dial_order(*peers)
        first.set_addresses(second, f"{HOST}:9")  # a non-public address on which nothing listens
        # A hostname counts as public, and both peers run on this host.
        for peer in peers:
            peer.address = Address(HOST, 0)
        (address,) = await nursery.start(first.run)
        second.set_addresses(first, f"localhost:{address.port}")
        await nursery.start(second.run)
        await first.until_up(second.index)


async def test_peer_with_smaller_key_redials_after_an_accepted_link_closes(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    set_delays(monkeypatch, "DIRECT", second_dial=60)
    async with running_meshes(2, start=[]) as (peers, nursery):
        first, second = in_dial_order(*peers)
        unlinked_event = first.mesh._peers[second.index].unlinked
        await nursery.start(first.run)
        # This link is up before the peer's own dial succeeds.
        accepted = await connect(second.keys, first)
        await first.until_up(second.index)
        await until(lambda: unlinked_event.statistics().tasks_waiting > 0)
        await nursery.start(second.run)
        await accepted.aclose()
        await second.until_up(first.index)
        await first.until_up(second.index)


async def test_simultaneous_dials_result_in_one_link(monkeypatch: pytest.MonkeyPatch) -> None:
    set_delays(monkeypatch, "DIRECT", second_dial=0)
    async with running_meshes(2) as ((first, second), _nursery):
        await first.until_up(1)
        await second.until_up(0)
        await trio.sleep(DIAL_TIMEOUT_SECONDS)  # The slower dial may still replace the link.
        carriers: list[Any] = [
            channel_of(peer, 1 - peer.index).link._carrier for peer in (first, second)
        ]
        assert connection_ids(carriers[0]._stream) == connection_ids(carriers[1]._stream)
        first.send(None, b"x")
        second.send(None, b"y")
        await first.until_frames(1)
        await second.until_frames(1)


def connection_ids(stream: trio.SocketStream | DatagramStream) -> set[object]:
    """Return values that identify a connection and are equal at both of its ends."""
    if isinstance(stream, DatagramStream):
        return {stream._prefix[1:]}
    return {stream.socket.getsockname(), stream.socket.getpeername()}


async def test_duplicate_link_is_refused_if_the_existing_one_was_dialed_by_the_smaller_key() -> (
    None
):
    async with running_meshes(2, start=[]) as (peers, nursery):
        acceptor, remote = in_dial_order(*peers)
        acceptor.set_addresses(remote)
        await nursery.start(acceptor.run)
        existing = await connect(remote.keys, acceptor)
        await acceptor.until_up(remote.index)
        # Pretend that the acceptor dialed this link.
        channel_of(acceptor, remote.index).dialed_by_smaller = True
        assert await wait_for_close(await connect(remote.keys, acceptor)) in DISCONNECT_FAULTS
        acceptor.send(None, b"still here")
        assert await existing.receive() == [b"still here"]


async def test_newer_link_replaces_older_one_from_the_same_dialer() -> None:
    async with running_meshes(2, start=[]) as (peers, nursery):
        remote, acceptor = in_dial_order(*peers)
        await nursery.start(acceptor.run)
        old = await connect(remote.keys, acceptor)
        await acceptor.until_up(remote.index)
        new = await connect(remote.keys, acceptor)
        assert await wait_for_close(old) in DISCONNECT_FAULTS
        acceptor.send(None, b"still here")
        assert await new.receive() == [b"still here"]
        assert acceptor.changes == [(remote.index, True), (remote.index, True)]


async def test_links_beyond_the_burst_are_refused_until_a_second_has_passed(
    mock_clock: trio.testing.MockClock,
) -> None:
    peer = PeerState(PeerId(1), bytes(32), "ben", discharged=False, guest=False)
    assert [peer.refuse_new_link() for _ in range(NEW_LINKS_BURST)] == [""] * NEW_LINKS_BURST
    assert peer.refuse_new_link() == "too many new links"
    mock_clock.jump(1)
    assert peer.refuse_new_link() == ""


async def test_links_are_refused_during_a_ban_and_do_not_use_up_the_burst(
    mock_clock: MockClock,
) -> None:
    peer = PeerState(PeerId(1), bytes(32), "ben", discharged=False, guest=False)
    peer.banned_until = trio.current_time() + 1
    assert all("banned" in peer.refuse_new_link() for _ in range(NEW_LINKS_BURST))
    mock_clock.jump(1)
    assert [peer.refuse_new_link() for _ in range(NEW_LINKS_BURST)] == [""] * NEW_LINKS_BURST


async def test_trial_of_a_path_is_refused_if_the_answer_is_late(mock_clock: MockClock) -> None:
    peer = PeerState(PeerId(1), bytes(32), "ben", discharged=False, guest=False)
    trial = peer.permit_within(1)
    mock_clock.jump(1)
    assert (trial(peer.identity), trial(b"x" * 32)) == (True, False)
    mock_clock.jump(0.001)
    with pytest.raises(LinkRefused, match="no better than the current one"):
        trial(peer.identity)


async def test_only_a_trial_is_refused_if_another_link_has_opened_meanwhile() -> None:
    async with running_meshes(2, start=[0]) as (peers, _):
        peer = peers[0].mesh._peers[1]
        trial, ordinary = peer.permit_within(3_600), peer.permit_within(math.inf)
        await connect(peers[1].keys, peers[0])
        await peers[0].until_up(1)
        assert ordinary(peer.identity)
        with pytest.raises(LinkRefused, match="no better than the current one"):
            trial(peer.identity)


@pytest.mark.parametrize("attack", ["non-member", "wrong table", "garbage", "oversized"])
async def test_invalid_connection_is_closed_and_counted_without_affecting_other_links(
    attack: str,
) -> None:
    async with running_meshes(2) as (peers, _):
        peer = peers[0]
        await peer.until_up(1)
        await peers[1].until_up(0)
        fault = {
            "non-member": LinkFault.NOT_ON_ROSTER,
            "wrong table": LinkFault.CLOSED,  # The dialer detects the mismatch first and closes.
            "garbage": LinkFault.OVERSIZED,
            "oversized": LinkFault.OVERSIZED,
        }[attack]
        if attack == "non-member":
            # Only the last handshake message is rejected, so the dialer briefly has a link.
            assert (
                await wait_for_close(await connect(Keys(bytes([99]) * 32), peer))
                == LinkFault.CLOSED
            )
        elif attack == "wrong table":
            with pytest.raises(LinkRefused):
                await connect(peers[1].keys, peer, group=b"another group id")
        else:
            stream = await trio.open_tcp_stream(*peer.address)
            await stream.send_all(b"\xff" * 5000 if attack == "garbage" else b"\x7f\xff\xff\xff")
            with contextlib.suppress(trio.BrokenResourceError):
                assert await stream.receive_some() == b""
            await stream.aclose()
        await wait_for_fault(peer, fault)
        assert peer.mesh.counters.faults == {fault: 1}
        assert peer.changes == [(1, True)]
        assert peer.frames == []
        peers[1].send(None, b"undisturbed")
        await peer.until(lambda: peer.frames == [(1, b"undisturbed")])


@pytest.mark.slow
async def test_stranger_gets_a_group_link_unless_it_names_this_table() -> None:
    async with running_meshes(1, start=[]) as ((peer,), nursery):
        stranger, opened = Keys(b"s" * 32), trio.Event()
        peer.configure(group_links=Peers(lambda _: False, lambda _: None, opened.set))
        await nursery.start(peer.run)
        assert await wait_for_close(await connect(stranger, peer)) == LinkFault.CLOSED
        assert (opened.is_set(), peer.mesh.counters.faults[LinkFault.CRASHED]) == (False, 0)
        group = peer.table.descriptor.group
        link = await dial(peer.address, credentials_of(stranger), group, bool, Counters())
        peer.raw_links.append(link)
        await opened.wait()


async def test_frame_is_sent_at_once_only_to_a_linked_member_with_a_short_queue() -> None:
    async with running_meshes(3, start=[0, 1]) as (peers, _):
        await peers[0].until_up(1)
        mesh, (_, linked, absent) = peers[0].mesh, (p.keys.identity.public_key for p in peers)
        assert not any(mesh.send_now(identity, b"x") for identity in (absent, bytes(32)))
        assert not mesh.send_now(linked, bytes(QUEUE_BYTES_MAX + 1))
        assert mesh.send_now(linked, b"x")
        assert (mesh.is_up(99), mesh.is_slow(99)) == (False, False)


async def test_node_with_a_public_address_is_hidden_from_nobody() -> None:
    table, keys, ports = make_table(2)
    own, other = (MeshPeer(table, keys[index], index, ports[index]) for index in range(2))
    for peer, is_hidden in ((other, True), (own, False)):
        own.set_addresses(peer, "1.1.1.1:7000")
        assert own.mesh._is_hidden_from(own.mesh._peers[1]) == is_hidden


@pytest.mark.slow
async def test_flooding_peer_is_limited_by_its_inbox_and_does_not_starve_other_peers() -> None:
    async with running_meshes(3, start=[0]) as (peers, _nursery):
        peer, flooder, honest = peers
        peer.is_reading = False
        link = await connect(flooder.keys, peer)
        honest_link = await connect(honest.keys, peer)
        flood = [b"f" * 1000] * 100
        peer_state = peer.mesh._peers[flooder.index]

        async def keep_flooding() -> None:
            while True:
                await link.send(flood)

        async with trio.open_nursery() as flooding:
            flooding.start_soon(keep_flooding)
            await until(lambda: len(peer_state.inbox) >= INBOX_FRAMES_MAX)
            await trio.sleep(0.5)  # An inbox without a limit would go on growing.
            flooding.cancel_scope.cancel()
        assert len(peer_state.inbox) < INBOX_FRAMES_MAX + 100
        await honest_link.send([b"a", b"b"])
        await peer.until(lambda: len(peer.mesh._peers[honest.index].inbox) == 2)
        batch = peer.mesh.take(100)
        assert len(batch) == 100
        first, second, third, fourth = (sender for sender, _ in batch[:4])
        assert {first, second} == {flooder.index, honest.index}
        assert (third, fourth) == (first, second)


@pytest.mark.parametrize(
    ("count", "size", "is_discarded"),
    [(INBOX_FRAMES_MAX, 7, True), (10, 7, False), (2, INBOX_BYTES_MAX // 4, True)],
)
async def test_lasting_backlog_of_a_throttled_peer_is_discarded_if_it_is_large(
    mock_clock: MockClock, count: int, size: int, *, is_discarded: bool
) -> None:
    async with running_meshes(2, start=[0]) as (peers, _nursery):
        peer = peers[0]
        peer.is_reading = False
        link = await connect(peers[1].keys, peer)
        await link.send([b"r" * size] * count)
        inbox = peer.mesh._peers[1].inbox
        await peer.until(lambda: len(inbox) == count)
        for _ in range(mesh_module.BACKLOG_SECONDS_MAX):
            peer.mesh.throttle({1})
            peer.mesh.throttle(())  # A moment with budget does not end the backlog.
            assert len(inbox) == count
            mock_clock.jump(1)
        peer.mesh.throttle({1})
        assert len(inbox) == (0 if is_discarded else count)
        if is_discarded:
            assert await wait_for_close(link) in DISCONNECT_FAULTS


async def test_no_frames_are_lost_when_reading_pauses_for_a_full_inbox() -> None:
    async with running_meshes(2, start=[0]) as (peers, nursery):
        peer = peers[0]
        peer.is_reading = False
        link = await connect(peers[1].keys, peer)
        frames = [b"%d" % i for i in range(2000)]
        nursery.start_soon(link.send, frames)
        await peer.until(lambda: len(peer.mesh._peers[1].inbox) >= INBOX_FRAMES_MAX)
        received: list[bytes] = []
        while len(received) < len(frames):
            batch = peer.mesh.take(100)
            received += [frame for _, frame in batch]
            await trio.sleep(0.001)
        assert received == frames


@pytest.mark.slow
async def test_inbox_holds_at_most_two_frames_of_the_maximum_size() -> None:
    async with running_meshes(2, start=[0]) as (peers, _nursery):
        peer = peers[0]
        peer.is_reading = False
        link = await connect(peers[1].keys, peer)
        peer_state, start = peer.mesh._peers[1], trio.current_time()
        await link.send([bytes(MESSAGE_BYTES_MAX)])
        await peer.until(lambda: bool(peer_state.inbox))
        frame_seconds = trio.current_time() - start
        with trio.move_on_after(0.5 + 4 * frame_seconds):  # Long enough to exceed the limit.
            while True:
                await link.send([bytes(MESSAGE_BYTES_MAX)])
        assert peer_state.inbox_bytes == sum(map(len, peer_state.inbox)) <= 2 * MESSAGE_BYTES_MAX


@pytest.mark.slow
@pytest.mark.real_os("the buffers of real sockets fill up")
@pytest.mark.trio(run=run_in_virtual_time)
async def test_peer_that_does_not_read_fills_only_its_own_send_queue() -> None:
    async with running_meshes(3, start=[0, 1]) as (peers, _nursery):
        peer, reader, _ = peers
        await connect(peers[2].keys, peer)  # never receives
        await peer.until(lambda: peer.is_up(1) and peer.is_up(2))
        for count in range(1, 31):
            peer.send(None, bytes((count,)) * MESSAGE_BYTES_MAX)
            await reader.until_frames(count)
        await trio.testing.wait_all_tasks_blocked()  # A frame can arrive before it is counted.
        status = peer.mesh.statistics()
        assert status[2].queued_bytes <= OUTBOX_BYTES_MAX
        assert status[2].counters.dropped_queue_full > 10
        assert (status[1].counters.dropped_queue_full, status[1].counters.frames_sent) == (0, 30)


async def test_frames_stay_in_order_across_inline_and_background_writes() -> None:
    async with running_meshes(2, start=[0]) as (peers, nursery):
        peer = peers[0]
        link = await connect(peers[1].keys, peer)
        await peer.until_up(1)
        sent: list[bytes] = []
        # Mix small and large batches, in total more than the socket buffer holds.
        for i in range(400):
            batch = [
                b"%d " % i + bytes(size) for size in ((10, 100), (30_000,), (90_000, 7))[i % 3]
            ]
            if peer.mesh.statistics()[1].queued_bytes > OUTBOX_BYTES_MAX // 2:
                break
            peer.send(1, *batch)
            sent += batch
        assert peer.mesh.statistics()[1].queued_bytes > INLINE_BYTES_MAX
        received: list[bytes] = []
        while len(received) < len(sent):
            received += await link.receive()
        assert received == sent
        await trio.testing.wait_all_tasks_blocked()  # The sender counts a write after it has ended.
        assert peer.mesh.statistics()[1].counters.frames_sent == len(sent)
        assert peer.mesh.statistics()[1].queued_bytes == 0
        nursery.cancel_scope.cancel()


async def test_frame_in_transit_is_skipped_but_sent_again_if_the_peer_asks_after_delivery() -> None:
    async with running_meshes(2, start=[0]) as (peers, _nursery):
        peer = peers[0]
        link = await connect(peers[1].keys, peer)
        await peer.until_up(1)
        assert not peer.mesh.is_slow(1)
        for count in (1, 2):
            await link.send([b"request"])
            await peer.until_frames(count)
            peer.send(1, b"answer", b"answer")  # The first copy is still queued.
            peer.send(1, b"answer", b"end %d" % count)  # It is sent, but not acknowledged.
            received: list[bytes] = []
            while b"end %d" % count not in received:
                received += await link.receive()
            assert received == [b"answer", b"end %d" % count]


async def test_link_is_reported_again_when_it_becomes_slow_and_a_while_after_it_has_recovered(
    mock_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(peer_module, "SLOW_MEMORY_SECONDS", 2)
    async with running_meshes(2, start=[0]) as (peers, _nursery):
        peer, slow_flags = peers[0], list[bool]()
        await connect(peers[1].keys, peer)
        await peer.until_up(1)
        for round_trip in (0.9, 1.0, 0.5, 0.5, 0.4, 0.4):
            monkeypatch.setattr(StreamCarrier, "path", PathInfo("tcp", round_trip))
            mock_clock.jump(1)
            await trio.testing.wait_all_tasks_blocked()
            slow_flags.append(peer.mesh.is_slow(1))
        assert slow_flags == [False, True, True, True, True, False]
        assert peer.changes == [(1, True)] * 3


async def test_send_queue_limit_counts_a_fixed_overhead_for_each_frame() -> None:
    async with running_meshes(2, start=[0]) as (peers, _nursery):
        await connect(peers[1].keys, peers[0])
        await peers[0].until(lambda: peers[0].is_up(1))
        capacity = OUTBOX_BYTES_MAX // (3 + FRAME_COST_BYTES)
        peers[0].send(1, *(number.to_bytes(3) for number in range(capacity + 5)))
        assert peers[0].mesh.statistics()[1].counters.dropped_queue_full == 5


async def test_frame_for_a_disconnected_peer_is_counted_as_dropped_and_broadcasts_skip_it() -> None:
    table, keys, ports = make_table(2)
    peer = MeshPeer(table, keys[0], 0, ports[0])
    peer.send(None, b"x")
    peer.send(1, b"x")
    status = peer.mesh.statistics()[1]
    assert (status.counters.dropped_no_link, status.queued_bytes, status.up) == (1, 0, False)


@pytest.mark.slow
async def test_banned_peer_is_refused_until_the_ban_expires() -> None:
    async with running_meshes(2, start=[0]) as (peers, _nursery):
        peer = peers[0]
        link = await connect(peers[1].keys, peer)
        await peer.until_up(1)
        peer.is_reading = False
        await link.send([b"bad"] * 10)
        await peer.until(lambda: peer.mesh.has_input)
        peer.mesh.ban_temporarily(PeerId(1), "ten bad frames")
        ban_ends = trio.current_time() + mesh_module.BAN_SECONDS
        assert peer.mesh.take(100) == []
        assert await wait_for_close(link) in DISCONNECT_FAULTS
        second_link = await connect(peers[1].keys, peer)
        assert await wait_for_close(second_link) in DISCONNECT_FAULTS
        assert trio.current_time() < ban_ends  # An idle link would be closed too, but later.
        peer.is_reading = True
        await trio.sleep_until(ban_ends)
        await connect(peers[1].keys, peer)
        await peer.until_up(1)
        assert peer.mesh.statistics()[1].counters.bans == 1


async def test_link_is_closed_when_a_write_makes_no_progress(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(link_module, "WRITE_TIMEOUT_SECONDS", 0.2)
    async with running_meshes(2, start=[0]) as (peers, _nursery):
        peer = peers[0]
        await connect(peers[1].keys, peer)
        await peer.until_up(1)
        for count in range(12):
            peer.send(1, bytes((count,)) * MESSAGE_BYTES_MAX)
            await trio.sleep(0.01)
        await peer.until(lambda: not peer.is_up(1))


async def test_listening_on_an_address_in_use_raises_operator_error() -> None:
    table, keys, ports = make_table(2)
    with pytest.RaisesGroup(
        pytest.RaisesExc(
            OperatorError, match=r"cannot listen on .*(already in use|Only one usage|0x2740)"
        ),
        flatten_subgroups=True,
    ):
        async with trio.open_nursery() as nursery:
            await nursery.start(MeshPeer(table, keys[0], 0, ports[0]).run)
            await nursery.start(MeshPeer(table, keys[1], 1, ports[0]).run)


async def test_dial_backoff_doubles_from_100_ms_to_5_s_with_jitter(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    table, keys, ports = make_table(2)
    first, second = in_dial_order(*(MeshPeer(table, keys[i], i, ports[i]) for i in range(2)))
    times: list[float] = []

    async def refuse(*_args: object, **_options: object) -> Link:
        times.append(trio.current_time())
        await trio.lowlevel.checkpoint()
        raise LinkRefused(LinkFault.BROKEN, "connection refused")

    monkeypatch.setattr(mesh_module, "dial", refuse)
    first.mesh._book.mark_verified(second.keys.identity.public_key, str(second.address))
    with trio.move_on_after(100):
        await first.mesh._keep_linked(first.mesh._peers[second.index])
    # Round, because floating-point error could push a wait at the limit slightly over it.
    waits = [round(after - before, 6) for before, after in itertools.pairwise(times)]
    backoffs = [0.1, 0.2, 0.4, 0.8, 1.6, 3.2, *[5.0] * len(waits)]
    assert len(waits) > 20
    assert all(limit / 2 <= wait <= limit for wait, limit in zip(waits, backoffs, strict=False))
    assert len({round(wait, 3) for wait in waits[6:]}) > 5


@pytest.mark.slow
async def test_newcomer_is_dialed_at_the_address_forwarded_by_a_third_member() -> None:
    """At the start, neither of the other two members has the newcomer's address."""
    async with running_meshes(3, start=[]) as (peers, nursery):
        smallest = min(peers, key=lambda peer: peer.keys.identity.public_key)
        other, newcomer = (peer for peer in peers if peer is not smallest)
        for peer in (smallest, other):
            peer.set_addresses(newcomer)
        newcomer.set_addresses(smallest)  # The newcomer can dial only `other`.
        newcomer.mesh._book.announce(newcomer.keys.identity, (str(newcomer.address),), 5)
        for peer in peers:
            await nursery.start(peer.run)
        await smallest.until_up(newcomer.index)
        await other.until_up(newcomer.index)
        assert smallest.mesh._book.has_announced(newcomer.keys.identity.public_key)


@pytest.mark.slow
async def test_added_member_can_connect_and_is_disconnected_if_its_number_is_reassigned() -> None:
    async with running_meshes(3, start=[]) as (peers, nursery):
        first, _, last = peers
        contacts = contacts_of(first.table)
        first.mesh = Mesh(
            first.table, contacts[:2],
            AddressBook(first.table.chain_id, genesis_entries(first.table)[:2]),
            LinkSetup(credentials_of(first.keys)), first.wake,
        )  # fmt: skip
        for peer in peers:
            await nursery.start(peer.run)
        await first.until_up(1)
        with pytest.raises(LinkClosed):
            await (await connect(last.keys, first)).receive()
        first.mesh.update(contacts)
        await first.until_up(2)
        first.mesh.update([*contacts[:2], Contact(2, b"\x01" * 32, "other")])
        await last.until(lambda: not last.is_up(0))
        assert not first.is_up(2)


async def test_members_can_connect_after_their_numbers_are_swapped_but_not_after_removal() -> None:
    table, keys, _ = make_table(2, ports=[0, 0])
    mesh = make_mesh(table, keys[0], lambda: None)
    genesis_contacts = contacts_of(table)
    anna, ben = bytes([1]) * 32, bytes([2]) * 32
    mesh.update([*genesis_contacts, Contact(2, anna, "anna"), Contact(3, ben, "ben")])
    mesh.update([*genesis_contacts, Contact(2, ben, "ben"), Contact(3, anna, "anna")])
    assert mesh._may_connect(anna)
    assert mesh._may_connect(ben)
    mesh.update([*genesis_contacts, Contact(2, anna, "anna")])
    assert mesh._may_connect(anna)
    assert not mesh._may_connect(ben)
    assert len(mesh.statistics()) == 3
    # Banning a removed slot does nothing.
    mesh.ban_temporarily(PeerId(3), "an earlier fault")


@pytest.mark.slow
async def test_departed_member_is_disconnected_after_a_delay_and_can_return_only_briefly(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(mesh_module, "DEPARTED_LINK_SECONDS", 0.2)
    async with running_meshes(2) as (peers, _nursery):
        # The node with the smaller key dials without a delay.
        departed, remaining = sorted(peers, key=lambda peer: peer.mesh._credentials.identity)
        await remaining.until_up(departed.index)
        contacts = contacts_of(remaining.table)
        contacts[departed.index] = replace(contacts[departed.index], discharged=True)
        remaining.mesh.update(contacts)
        await remaining.until(lambda: not remaining.is_up(departed.index))
        await remaining.until_up(departed.index)
        await remaining.until(lambda: not remaining.is_up(departed.index))
        links = remaining.mesh.statistics()[departed.index].counters.links
        with trio.move_on_after(10 * mesh_module.DEPARTED_LINK_SECONDS):
            await remaining.until(lambda: remaining.is_up(departed.index))
        assert remaining.mesh.statistics()[departed.index].counters.links == links


async def test_absent_followers_share_one_rate_of_repeated_dials(
    caplog: pytest.LogCaptureFixture, autojump_clock: MockClock
) -> None:
    caplog.set_level("DEBUG", mesh_module.__name__)
    autojump_clock.autojump_threshold = 0.002
    table, keys, _ = make_table(16)
    me = min(range(16), key=lambda index: keys[index].identity.public_key)  # It dials at once.
    mesh, seconds = make_mesh(table, keys[me], lambda: None), 10
    mesh.update([replace(contact, is_follower=True) for contact in contacts_of(table)])
    with trio.move_on_after(seconds):
        await mesh.run(Address(HOST, 0))
    dialed = [record for record in caplog.records if record.msg.startswith("dial failed")]
    assert "no link opened" not in caplog.text
    assert 15 <= len(dialed) <= 15 + seconds / backoff.DIRECT.turn
