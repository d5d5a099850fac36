"""The lobby host: seating, refusals and misbehaving joiners (PROTOCOL 15).

The sockets are real but time is virtual, so tests of 30-second timeouts are fast.
"""

from functools import partial

import msgspec
import pytest
import trio

from consensus.encoding import decode_as
from node.admission.join import join
from node.admission.lobby import SIGN_TIMEOUT_SECONDS, host
from node.admission.lobby_messages import (
    HANDOVER_TIMEOUT_SECONDS,
    JOIN_TIMEOUT_SECONDS,
    LobbyFrameType,
    Saved,
)
from node.errors import OperatorError
from node.network.invite import Invite, format_invite, parse_invite
from node.replica.genesis import Descriptor, Join, MemberKeys, chain_id_of
from node.storage.keystore import Keys
from node.storage.table_file import Table, member_of, sign_accept, sign_join
from tests.node.admission.lobbies import (
    KEYS,
    LOOPBACK,
    PARAMS,
    Lobby,
    frame,
    lobby,
    receive_next,
    receive_until_closed,
    refusal_reason,
    run_in_virtual_time,
)
from transport.base import Address, LinkClosed
from transport.link import IDLE_TIMEOUT_SECONDS

pytestmark = pytest.mark.trio(run=run_in_virtual_time)

# Honest joiners.


async def test_full_lobby_gives_every_player_the_same_table() -> None:
    async with lobby(4) as harness, trio.open_nursery() as nursery:
        for index in (1, 2, 3):
            nursery.start_soon(harness.join_as, index)
    assert len(harness.tables) == 4
    assert trio.current_time() < 2  # The host finishes as soon as all have saved the table.
    assert harness.views[-1].seats == 4
    assert len(harness.views[-1].nicknames) == 4
    addresses = {
        member.nickname: texts
        for member, texts in zip(
            harness.tables[0].descriptor.members, harness.tables[0].addresses, strict=True
        )
    }
    assert addresses["guest 2"] == ("127.0.0.1:7002",)


@pytest.mark.slow
async def test_tables_start_with_the_minimum_and_maximum_number_of_seats() -> None:
    async with lobby(1):
        pass
    async with lobby(16) as harness, trio.open_nursery() as nursery:
        for index in range(1, 16):
            nursery.start_soon(
                join_with_keys, harness, Keys(bytes([100 + index]) * 32), f"g{index}"
            )
    assert len(harness.tables) == 16


async def join_with_keys(harness: Lobby, keys: Keys, nickname: str) -> None:
    """Join with keys that are not in `KEYS`."""
    await join(
        keys, nickname, harness.invite, [], on_change=lambda _: None, save=harness.tables.append
    )


async def test_joiner_may_take_longer_than_the_idle_timeout_to_check_the_rules() -> None:
    def validate_slowly(_params: bytes) -> None:
        trio.from_thread.run(trio.sleep, 1.5 * IDLE_TIMEOUT_SECONDS)

    async with lobby(2) as harness:
        await harness.join_as(1, validate_params=validate_slowly)
    assert len(harness.tables) == 2


async def test_joiner_that_leaves_before_the_start_frees_its_seat() -> None:
    async with lobby(3) as harness, trio.open_nursery() as nursery:
        with trio.move_on_after(5):
            await harness.join_as(1)
        await harness.wait_for_players("host")
        nursery.start_soon(harness.join_as, 2)
        nursery.start_soon(harness.join_as, 3)
    names = {member.nickname for member in harness.tables[0].descriptor.members}
    assert names == {"host", "guest 2", "guest 3"}
    assert len(harness.tables) == 3


async def test_start_begins_with_the_seated_players_and_is_canceled_if_one_leaves() -> None:
    async with lobby(16) as harness, trio.open_nursery() as nursery:
        leaving = await harness.join_raw(1)
        await harness.wait_for_players("host", "guest 1")
        harness.start()
        await receive_next(leaving, LobbyFrameType.DESCRIPTOR)
        await leaving.aclose()
        await harness.wait_for_players("host")
        nursery.start_soon(harness.join_as, 2)
        await harness.wait_for_players("host", "guest 2")
        assert harness.tables == []
        harness.start()
    assert {member.nickname for member in harness.tables[0].descriptor.members} == {
        "host",
        "guest 2",
    }


# Misbehaving joiners.


def invalid_requests(harness: Lobby) -> dict[str, bytes]:
    """Return invalid first frames for `KEYS[1]`, keyed by part of the expected refusal."""
    invite = parse_invite(harness.invite)
    valid_member = member_of(KEYS[1], "guest 1")

    def join_frame(
        member: MemberKeys = valid_member, secret: bytes = invite.secret,
        lobby_id: bytes = invite.lobby_id, addresses: tuple[str, ...] = (),
    ) -> bytes:  # fmt: skip
        join = Join(secret, member, addresses)
        return frame(LobbyFrameType.JOIN, sign_join(KEYS[1], lobby_id, join))

    member_with = partial(msgspec.structs.replace, valid_member)
    return {
        "not a join": b"\xff\xff",
        "not a join request": frame(LobbyFrameType.SAVED, Saved(bytes(32))),
        "is malformed: not a COSE": frame(LobbyFrameType.JOIN, b"garbage"),
        "invite's secret is wrong": join_frame(secret=bytes(16)),
        "has an invalid signature": join_frame(lobby_id=bytes(32)),
        "does not match the identity of this connection": harness.join_frame(2),
        "same nickname": harness.join_frame(1, "HOST"),
        "two keys at the table are identical": join_frame(
            member_with(consensus_key=KEYS[0].consensus.public_key)
        ),
        "has an invalid Ed25519 key": join_frame(member_with(consensus_key=b"\1" + bytes(31))),
        "not host:port": join_frame(addresses=("nowhere",)),
        "unprintable character": join_frame(member_with(nickname="\x1b[2J")),
    }


async def test_invalid_join_request_is_refused_with_a_reason_and_gets_no_seat() -> None:
    async with lobby(2) as harness:
        for reason, first_frame in invalid_requests(harness).items():
            link = await harness.connect(1)
            await link.send([first_frame])
            assert reason in refusal_reason(await receive_until_closed(link))
            assert len(harness.views) == 1
        await harness.join_as(3)
    assert len(harness.tables) == 2


async def test_silent_joiner_times_out_and_joiner_at_a_full_table_is_refused() -> None:
    async with lobby(2) as harness:
        silent = await harness.connect(1)
        start = trio.current_time()
        with pytest.raises(LinkClosed):
            await silent.receive()
        assert trio.current_time() - start == pytest.approx(JOIN_TIMEOUT_SECONDS, abs=1)
        stuck = await harness.join_raw(4)  # This joiner fills the table but never signs.
        await harness.wait_for_players("host", "guest 4")
        late = await harness.join_raw(2)
        assert "table is full: 2 of 2" in refusal_reason(await receive_until_closed(late))
        await stuck.aclose()
        await harness.wait_for_players("host")
        await harness.join_as(3)
    assert len(harness.tables) == 2


@pytest.mark.slow
async def test_joiner_that_does_not_sign_loses_its_seat_after_the_timeout() -> None:
    async with lobby(3) as harness, trio.open_nursery() as nursery:
        nursery.start_soon(harness.join_as, 1)
        await harness.wait_for_players("host", "guest 1")
        non_signer = await harness.join_raw(2)
        start = trio.current_time()
        await receive_until_closed(non_signer)
        assert trio.current_time() - start == pytest.approx(SIGN_TIMEOUT_SECONDS, abs=1)
        # The joiner that has signed keeps its seat.
        assert all("guest 1" in view.nicknames for view in harness.views[-2:])
        nursery.start_soon(harness.join_as, 3)
    assert len(harness.tables) == 3


@pytest.mark.slow
async def test_signature_for_another_table_descriptor_or_by_another_key_is_ignored() -> None:
    async with lobby(2) as harness:
        link = await harness.join_raw(1)
        descriptor = decode_as(await receive_next(link, LobbyFrameType.DESCRIPTOR), Descriptor)
        other_descriptor = msgspec.structs.replace(descriptor, nonce=bytes(16))
        await link.send(
            [
                frame(LobbyFrameType.ACCEPT, sign_accept(KEYS[1], other_descriptor)),
                frame(LobbyFrameType.ACCEPT, sign_accept(KEYS[2], descriptor)),
                frame(LobbyFrameType.SAVED, Saved(chain_id_of(descriptor))),
            ]
        )
        start = trio.current_time()
        await receive_until_closed(link)
        assert trio.current_time() - start == pytest.approx(SIGN_TIMEOUT_SECONDS, abs=1)
        await harness.join_as(3)


@pytest.mark.parametrize(
    "garbage",
    [
        b"\xff",
        bytes((LobbyFrameType.JOIN,)) + b"again",
        bytes((LobbyFrameType.ACCEPT,)) + b"no envelope",
        bytes((LobbyFrameType.SAVED,)) + b"\x01",
        bytes((LobbyFrameType.TABLE,)) + b"\x80",
        bytes((LobbyFrameType.ACCEPT,)) + bytes(70_000),
    ],
)
async def test_seated_joiner_that_sends_garbage_is_disconnected_and_loses_its_seat(
    garbage: bytes,
) -> None:
    async with lobby(2) as harness:
        link = await harness.join_raw(1)
        await harness.wait_for_players("host", "guest 1")
        start = trio.current_time()
        await link.send([garbage])
        await receive_until_closed(link)
        assert trio.current_time() - start < 1
        await harness.wait_for_players("host")
        await harness.join_as(3)
    assert len(harness.tables) == 2


async def test_joiner_leaving_during_signing_leads_to_a_new_table_descriptor() -> None:
    async with lobby(3) as harness, trio.open_nursery() as nursery:
        nursery.start_soon(harness.join_as, 1)
        await harness.wait_for_players("host", "guest 1")
        leaver = await harness.join_raw(2)
        await receive_next(leaver, LobbyFrameType.DESCRIPTOR)
        start = trio.current_time()
        await leaver.aclose()
        await harness.wait_for_players("host", "guest 1")
        nursery.start_soon(harness.join_as, 3)
    assert trio.current_time() - start < SIGN_TIMEOUT_SECONDS
    names = {member.nickname for member in harness.tables[0].descriptor.members}
    assert names == {"host", "guest 1", "guest 3"}
    assert len(harness.tables) == 3


async def test_joiner_reconnecting_with_a_new_nickname_leads_to_a_new_table_descriptor() -> None:
    async with lobby(3) as harness, trio.open_nursery() as nursery:
        nursery.start_soon(harness.join_as, 1)
        await harness.wait_for_players("host", "guest 1")
        first = await harness.join_raw(2, "before")
        await receive_next(first, LobbyFrameType.DESCRIPTOR)
        start = trio.current_time()
        nursery.start_soon(partial(harness.join_as, 2, nickname="after"))
        await receive_until_closed(first)  # The host closes the older link.
        assert trio.current_time() - start < 1
    assert trio.current_time() - start < SIGN_TIMEOUT_SECONDS
    names = {member.nickname for member in harness.tables[0].descriptor.members}
    assert names == {"host", "guest 1", "after"}
    assert len(harness.tables) == 3


async def test_host_stops_waiting_for_a_signature_when_the_seat_is_reassigned() -> None:
    async with lobby(2) as harness:
        first = await harness.join_raw(1, "before")
        await receive_next(first, LobbyFrameType.DESCRIPTOR)
        start = trio.current_time()
        await harness.join_as(1, "after")
        assert trio.current_time() - start < 2
        await first.aclose()


async def test_joiner_reconnecting_during_signing_gets_the_same_table_descriptor_at_once() -> None:
    async with lobby(2) as harness:
        first = await harness.join_raw(1)
        descriptor = await receive_next(first, LobbyFrameType.DESCRIPTOR)
        start = trio.current_time()
        second = await harness.join_raw(1)
        assert await receive_next(second, LobbyFrameType.DESCRIPTOR) == descriptor
        await receive_until_closed(first)  # The host closes the older link.
        accept = sign_accept(KEYS[1], decode_as(descriptor, Descriptor))
        await second.send([frame(LobbyFrameType.ACCEPT, accept)])
        await receive_next(second, LobbyFrameType.TABLE)
        assert trio.current_time() - start < 1
        await first.aclose()
        await second.aclose()


async def test_joiner_that_does_not_read_does_not_delay_other_joiners() -> None:
    async with lobby(3) as harness, trio.open_nursery() as nursery:
        non_reader = await harness.join_raw(1)
        await harness.wait_for_players("host", "guest 1")
        start = trio.current_time()
        nursery.start_soon(harness.join_as, 2)
        await harness.wait_for_players("host", "guest 1", "guest 2")
        assert trio.current_time() - start < 1
        await non_reader.aclose()
        await harness.wait_for_players("host", "guest 2")
        await harness.join_as(3)


async def test_seated_joiner_without_keepalives_loses_its_seat_after_the_idle_timeout() -> None:
    async with lobby(4) as harness, trio.open_nursery() as nursery:
        nursery.start_soon(harness.join_as, 1)  # The real joiner code sends keepalives.
        await harness.wait_for_players("host", "guest 1")
        await harness.join_raw(2)
        await harness.wait_for_players("host", "guest 1", "guest 2")
        await harness.wait_for_players("host", "guest 1")
        assert IDLE_TIMEOUT_SECONDS - 1 <= trio.current_time() <= IDLE_TIMEOUT_SECONDS + 10
        for index in (3, 4):
            nursery.start_soon(harness.join_as, index)


async def test_host_waits_ten_seconds_for_a_joiner_that_never_confirms_saving() -> None:
    async with lobby(3) as harness, trio.open_nursery() as nursery:
        nursery.start_soon(harness.join_as, 1)
        await harness.wait_for_players("host", "guest 1")
        link = await harness.join_raw(2)
        descriptor = decode_as(await receive_next(link, LobbyFrameType.DESCRIPTOR), Descriptor)
        await link.send([frame(LobbyFrameType.ACCEPT, sign_accept(KEYS[2], descriptor))])
        body = await receive_next(link, LobbyFrameType.TABLE)
        start = trio.current_time()
        latecomer = await harness.join_raw(4)
        assert "table has already started" in refusal_reason(await receive_until_closed(latecomer))
        await link.send([frame(LobbyFrameType.SAVED, Saved(bytes(32)))])  # wrong chain ID
        await link.aclose()
        # The host is still waiting, so it sends the table again.
        second_link = await harness.join_raw(2)
        assert await receive_next(second_link, LobbyFrameType.TABLE) == body
        await receive_until_closed(second_link)
    assert harness.ended_at is not None
    assert harness.ended_at - start == pytest.approx(HANDOVER_TIMEOUT_SECONDS, abs=1)
    assert len(harness.tables) == 2


# Errors reported to the operator.


def raise_disk_full(_table: Table) -> None:
    raise OperatorError("cannot write: No space left on device")


async def test_host_reports_full_disk_busy_port_and_bad_seat_count_as_operator_errors() -> None:
    arguments = (KEYS[0], "host", "friday", PARAMS)
    with pytest.raises(OperatorError, match="No space left"):
        await host(*arguments, 1, LOOPBACK, on_change=lambda _: None, save=raise_disk_full)
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    busy_address = Address(*listener.socket.getsockname())
    with pytest.raises(OperatorError, match=r"cannot listen on 127\.0\.0\.1"):
        await host(*arguments, 1, busy_address, on_change=lambda _: None, save=raise_disk_full)
    await listener.aclose()
    for seats in (0, 17):
        with pytest.raises(OperatorError, match=f"1 to 16 seats, not {seats}"):
            await host(*arguments, seats, LOOPBACK, on_change=lambda _: None, save=raise_disk_full)


async def test_joiner_that_cannot_save_reports_the_error_and_the_host_times_out() -> None:
    async with lobby(2) as harness:
        with pytest.raises(OperatorError, match="No space left"):
            await join(
                KEYS[1], "guest", harness.invite, [], on_change=lambda _: None, save=raise_disk_full
            )
        start = trio.current_time()
    assert trio.current_time() - start == pytest.approx(HANDOVER_TIMEOUT_SECONDS, abs=1)


async def test_error_for_an_unreachable_host_lists_every_address_tried() -> None:
    invite = Invite(
        1, bytes(32), KEYS[0].identity.public_key, bytes(16), ("127.0.0.1:1", "[::1]:1"), 0
    )

    with pytest.raises(OperatorError, match=r"127\.0\.0\.1:1: .*\[::1\]:1: "):
        await join(
            KEYS[1], "guest", format_invite(invite), [], on_change=lambda _: None,
            save=lambda _: None,
        )  # fmt: skip
