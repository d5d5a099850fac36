"""The lobby joiner: malicious hosts and broken links (PROTOCOL 15)."""

import socket
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TypeAlias

import msgspec
import pytest
import trio

from consensus.crypto.signing import parse_envelope
from consensus.encoding import decode_as
from node.admission.join import HOST_TIMEOUT_SECONDS, SHORT_LINK_SECONDS, _dial_inviter, join
from node.admission.lobby_messages import (
    HANDOVER_TIMEOUT_SECONDS,
    JOIN_TIMEOUT_SECONDS,
    LobbyFrameType,
    LobbyRefusal,
    LobbyView,
    RoomMessage,
    Saved,
    TableMessage,
)
from node.errors import OperatorError
from node.game.params import GameParams, encode_params
from node.network.invite import Invite, format_invite, parse_invite
from node.replica.genesis import (
    Descriptor,
    Join,
    MemberKeys,
    build_descriptor,
    chain_id_of,
    lobby_id_of,
    name_id,
)
from node.storage.table_file import Table, member_of, sign_accept
from tests.node.admission.lobbies import (
    KEYS,
    LOOPBACK,
    PARAMS,
    frame,
    listening,
    lobby,
    receive_next,
    receive_until_closed,
    run_in_virtual_time,
    timed_outcome,
)
from transport.base import Address
from transport.endpoint import DIAL_TIMEOUT_SECONDS
from transport.link import IDLE_TIMEOUT_SECONDS, PING_SECONDS, Link

pytestmark = pytest.mark.trio(
    run=partial(run_in_virtual_time, seconds_max=2 * HOST_TIMEOUT_SECONDS)
)

# Misbehaving hosts.


class ScriptedHost:
    """A lobby host with valid keys whose messages are determined by a test script."""

    def __init__(self, script: "Script", params: bytes = PARAMS) -> None:
        """Create a host that runs `script` for each joiner after receiving its join request."""
        self.script, self.params = script, params
        self.member = member_of(KEYS[0], "host")
        self.nonce = bytes(16)
        self.lobby_id = lobby_id_of(self.member.identity, self.make_descriptor(self.member))
        self.address = LOOPBACK
        self.listener_scope = trio.CancelScope()
        self.views: list[LobbyView] = []
        self.saved: list[Table] = []

    def record_view(self, view: LobbyView) -> None:
        """Record the joiner's view. Stop listening once the joiner reports an unresponsive host."""
        self.views.append(view)
        if not view.seats:
            self.listener_scope.cancel()

    async def serve(self, link: Link) -> None:
        """Read the join request and run the script."""
        (first, *_) = await link.receive()
        payload = parse_envelope(first[1:]).payload
        await self.script(self, link, decode_as(payload, Join))

    def invite(self) -> str:
        """Return an invite to this lobby."""
        parts = (1, self.lobby_id, self.member.identity, bytes(16), (str(self.address),), 0)
        return format_invite(Invite(*parts))

    def make_descriptor(self, *members: MemberKeys, **changes: object) -> Descriptor:
        """Return a descriptor with these members, with the fields in `changes` replaced."""
        valid = build_descriptor("friday", self.nonce, members, self.params)
        return msgspec.structs.replace(valid, **changes)

    async def join(self) -> Table:
        """Join this lobby with `KEYS[1]`, using the real joiner code."""
        return await join(
            KEYS[1], "guest", self.invite(), [Address("127.0.0.1", 7001)],
            on_change=self.record_view, save=self.saved.append,
        )  # fmt: skip


Script: TypeAlias = Callable[[ScriptedHost, Link, Join], Awaitable[None]]


async def join_scripted_host(
    script: Script, params: bytes = PARAMS
) -> tuple[Table | OperatorError, float, ScriptedHost]:
    """Join a lobby run by `script`. Return the table or error, the seconds taken and the host."""
    host = ScriptedHost(script, params)
    async with listening(
        KEYS[0], host.lobby_id, host.serve, listener_scope=host.listener_scope
    ) as host.address:
        outcome, seconds = await timed_outcome(host.join())
    return outcome, seconds, host


async def offer_descriptor(link: Link, descriptor: Descriptor) -> bytes:
    """Send a descriptor and return the joiner's signed acceptance."""
    await link.send([frame(LobbyFrameType.DESCRIPTOR, descriptor)])
    return await receive_next(link, LobbyFrameType.ACCEPT)


OTHER_MEMBER = member_of(KEYS[2], "stranger")
replace = msgspec.structs.replace
INVALID_DESCRIPTORS: dict[str, Callable[[ScriptedHost, MemberKeys], Descriptor]] = {
    "another name": lambda host, joiner: host.make_descriptor(host.member, joiner, name="saturday"),
    "another nonce": lambda host, joiner: host.make_descriptor(
        host.member, joiner, nonce=bytes([1]) * 16
    ),
    "another game": lambda host, joiner: host.make_descriptor(host.member, joiner, params=b"other"),
    "no vote": lambda host, joiner: host.make_descriptor(
        host.member, joiner, validators=(int(host.member.consensus_key > joiner.consensus_key),)
    ),
    "uneven stacks": lambda host, joiner: host.make_descriptor(host.member, joiner, stacks=(1, 0)),
    "one stack": lambda host, joiner: host.make_descriptor(host.member, joiner, stacks=(0,)),
    "another group": lambda host, joiner: host.make_descriptor(
        host.member, joiner, group=bytes([1]) * 16
    ),
    "without the joiner": lambda host, _: host.make_descriptor(host.member, OTHER_MEMBER),
    "another consensus key": lambda host, joiner: host.make_descriptor(
        host.member, replace(joiner, consensus_key=OTHER_MEMBER.consensus_key)
    ),
    "another dealing key": lambda host, joiner: host.make_descriptor(
        host.member, replace(joiner, dealing_key=OTHER_MEMBER.dealing_key)
    ),
    "another nickname": lambda host, joiner: host.make_descriptor(
        host.member, replace(joiner, nickname="other")
    ),
    "without the host": lambda host, joiner: host.make_descriptor(joiner, OTHER_MEMBER),
    "kept stacks": lambda host, joiner: host.make_descriptor(host.member, joiner, keeps_stacks=1),
    "duplicate member": lambda host, joiner: host.make_descriptor(joiner, joiner),
}


@pytest.mark.parametrize("case", INVALID_DESCRIPTORS)
async def test_joiner_does_not_sign_a_table_descriptor_that_does_not_match_the_invite(
    case: str,
) -> None:
    async def script(host: ScriptedHost, link: Link, request: Join) -> None:
        await offer_descriptor(link, INVALID_DESCRIPTORS[case](host, request.member))
        raise AssertionError("the joiner signed an invalid descriptor")

    outcome, _, host = await join_scripted_host(script)
    assert isinstance(outcome, OperatorError)
    assert "table parameters" in str(outcome)
    assert host.saved == []


@pytest.mark.parametrize(
    ("continues", "rebuys", "reason"),
    [
        (bytes(32), 0, "continue an earlier game"),
        (bytes(32), 3, "continue an earlier game"),
        (b"", 3, "a new game cannot start with used rebuys"),
        (b"x", 0, "the id of the continued game has 1 bytes"),
    ],
    ids=["continued game", "continued game with rebuys", "rebuys", "short id"],
)
async def test_joiner_does_not_sign_a_lobby_that_claims_an_earlier_game(
    continues: bytes, rebuys: int, reason: str
) -> None:
    async def script(host: ScriptedHost, link: Link, request: Join) -> None:
        descriptor = host.make_descriptor(host.member, request.member, continues=continues)
        await offer_descriptor(link, descriptor)
        raise AssertionError("the joiner signed an invalid descriptor")

    params = GameParams(rebuys_used=((name_id("guest"), rebuys),) if rebuys else ())
    outcome, _, host = await join_scripted_host(script, encode_params(params))
    assert isinstance(outcome, OperatorError)
    assert reason in str(outcome)
    assert host.saved == []


def make_table_message(descriptor: Descriptor, accept: bytes) -> TableMessage:
    """Return a valid table message for the host and the joiner, whose signature is `accept`."""
    joiner = KEYS[1].identity.public_key
    accepts = [
        accept if member.identity == joiner else sign_accept(KEYS[0], descriptor)
        for member in descriptor.members
    ]
    return TableMessage(chain_id_of(descriptor), tuple(accepts), ((), ()))


INVALID_TABLES: dict[str, Callable[[TableMessage], TableMessage]] = {
    "other chain": lambda table: replace(table, chain_id=bytes(32)),
    "missing signature": lambda table: replace(table, accepts=table.accepts[:1]),
    "signatures swapped": lambda table: replace(table, accepts=table.accepts[::-1]),
    "duplicate signature": lambda table: replace(table, accepts=(table.accepts[1],) * 2),
    "no addresses": lambda table: replace(table, addresses=()),
    "invalid address": lambda table: replace(table, addresses=(("nowhere",), ())),
}


@pytest.mark.parametrize("case", INVALID_TABLES)
async def test_joiner_does_not_save_a_table_with_invalid_signatures_or_addresses(case: str) -> None:
    async def script(host: ScriptedHost, link: Link, request: Join) -> None:
        descriptor = host.make_descriptor(host.member, request.member)
        table = INVALID_TABLES[case](
            make_table_message(descriptor, await offer_descriptor(link, descriptor))
        )
        await link.send([frame(LobbyFrameType.TABLE, table)])
        await receive_until_closed(link)

    outcome, _, host = await join_scripted_host(script)
    assert isinstance(outcome, OperatorError)
    assert "table" in str(outcome)
    assert host.saved == []


async def test_host_cannot_start_a_table_without_the_joiners_signature() -> None:
    # The joiner signs one descriptor. The host then sends its own signatures of another one.
    async def script(host: ScriptedHost, link: Link, request: Join) -> None:
        descriptor = host.make_descriptor(host.member, request.member)
        await offer_descriptor(link, descriptor)
        other = host.make_descriptor(member_of(KEYS[0], "Host"), request.member)
        accept = sign_accept(KEYS[0], other)
        message = TableMessage(chain_id_of(descriptor), (accept, accept), ((), ()))
        await link.send([frame(LobbyFrameType.TABLE, message)])
        await receive_until_closed(link)

    outcome, _, host = await join_scripted_host(script)
    assert isinstance(outcome, OperatorError)
    assert "has an invalid signature" in str(outcome)
    assert host.saved == []


UNEXPECTED_MESSAGES = {
    "table before descriptor": (
        frame(LobbyFrameType.TABLE, TableMessage(bytes(32), (), ())),
        "a different table",
    ),
    "malformed player list": (frame(LobbyFrameType.ROOM, b"\x01"), "sent a malformed message"),
    "unprintable nickname": (
        frame(LobbyFrameType.ROOM, RoomMessage(2, ("\x1b[2J",))),
        "invalid player list",
    ),
    "malformed descriptor": (frame(LobbyFrameType.DESCRIPTOR, b"\xa0"), "sent a malformed message"),
    "unknown frame type": (b"\xff", "unexpected frame type 255"),
    "joiner-only frame type": (
        frame(LobbyFrameType.SAVED, Saved(bytes(32))),
        "unexpected frame type 35",
    ),
    "oversized frame": (bytes((LobbyFrameType.TABLE,)) + bytes(70_000), "70001 bytes"),
    "refusal with control characters": (
        frame(LobbyFrameType.REFUSED, LobbyRefusal("go\x1b[2J away\n")),
        "refused: go[2J away",
    ),
    "oversized refusal": (
        frame(LobbyFrameType.REFUSED, b"\x81\x79\x01\x00" + b"x" * 256),
        "sent a malformed message",
    ),
}


@pytest.mark.parametrize("case", UNEXPECTED_MESSAGES)
async def test_unexpected_message_from_host_ends_the_join_with_an_error(case: str) -> None:
    message, expected_error = UNEXPECTED_MESSAGES[case]

    async def script(_host: ScriptedHost, link: Link, _request: Join) -> None:
        await link.send([message])
        await receive_until_closed(link)

    outcome, seconds, host = await join_scripted_host(script)
    assert isinstance(outcome, OperatorError)
    assert expected_error in str(outcome)
    assert seconds < 1
    assert host.saved == []


async def test_joiner_gives_up_after_ten_seconds_if_host_sends_only_keepalives() -> None:
    async def script(_host: ScriptedHost, link: Link, _request: Join) -> None:
        while True:
            await link._write([b""])
            await trio.sleep(PING_SECONDS)

    outcome, seconds, _ = await join_scripted_host(script)
    assert "did not respond to the join request" in str(outcome)
    assert seconds == pytest.approx(JOIN_TIMEOUT_SECONDS, abs=1)


@pytest.mark.slow
async def test_joiner_detects_a_silent_host_and_redials_for_ten_minutes(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    # Each jump of the virtual clock takes real time, so dial less often.
    monkeypatch.setattr("node.admission.join.LOBBY_REDIAL_SECONDS", 10)

    async def script(_host: ScriptedHost, link: Link, request: Join) -> None:
        await link.send([frame(LobbyFrameType.ROOM, RoomMessage(2, (request.member.nickname,)))])
        await trio.sleep_forever()

    outcome, seconds, host = await join_scripted_host(script)
    assert "the host is not responding" in str(outcome)
    assert HOST_TIMEOUT_SECONDS <= seconds - IDLE_TIMEOUT_SECONDS < HOST_TIMEOUT_SECONDS + 20
    assert host.views == [LobbyView("", 2, ("guest",)), LobbyView("", 0, ())]


@pytest.mark.slow
async def test_joiner_rejoins_each_time_the_host_drops_a_long_lived_link() -> None:
    connections: list[bytes] = []

    async def script(host: ScriptedHost, link: Link, request: Join) -> None:
        await link.send([frame(LobbyFrameType.ROOM, RoomMessage(2, ("host",)))])
        connections.append(link.peer)
        if len(connections) < 4:
            with trio.move_on_after(SHORT_LINK_SECONDS + 1):
                await receive_until_closed(link)
            return  # The host drops the link, as if the joiner's computer had been asleep.
        descriptor = host.make_descriptor(host.member, request.member)
        table = make_table_message(descriptor, await offer_descriptor(link, descriptor))
        await link.send([frame(LobbyFrameType.TABLE, table)])
        assert await receive_next(link, LobbyFrameType.SAVED)

    outcome, _, _ = await join_scripted_host(script)
    assert isinstance(outcome, Table)


async def test_join_fails_at_once_if_host_disconnects_before_sending_the_descriptor() -> None:
    async def script(_host: ScriptedHost, link: Link, _request: Join) -> None:
        await link.send([frame(LobbyFrameType.ROOM, RoomMessage(2, ("host",)))])

    outcome, seconds, _ = await join_scripted_host(script)
    assert "the host left before the table started" in str(outcome)
    assert seconds < 1


@pytest.mark.slow
async def test_joiner_redials_for_ten_seconds_if_host_disconnects_after_the_signature() -> None:
    async def script(host: ScriptedHost, link: Link, request: Join) -> None:
        await offer_descriptor(link, host.make_descriptor(host.member, request.member))

    outcome, seconds, host = await join_scripted_host(script)
    assert "the host left before the table started" in str(outcome)
    assert HANDOVER_TIMEOUT_SECONDS - 1 <= seconds <= HANDOVER_TIMEOUT_SECONDS + 2
    assert host.saved == []


@pytest.mark.slow
async def test_joiner_gives_up_if_host_stops_listening_after_the_signature() -> None:
    async def script(host: ScriptedHost, link: Link, request: Join) -> None:
        await offer_descriptor(link, host.make_descriptor(host.member, request.member))
        host.listener_scope.cancel()

    outcome, seconds, _ = await join_scripted_host(script)
    assert "the host is not responding" in str(outcome)
    assert HANDOVER_TIMEOUT_SECONDS - 1 <= seconds <= HANDOVER_TIMEOUT_SECONDS + 2


async def test_joiner_redials_and_gets_the_table_if_link_breaks_after_the_signature() -> None:
    accepts: list[bytes] = []

    async def script(host: ScriptedHost, link: Link, request: Join) -> None:
        descriptor = host.make_descriptor(host.member, request.member)
        if not accepts:
            accepts.append(await offer_descriptor(link, descriptor))
            return
        await link.send([frame(LobbyFrameType.TABLE, make_table_message(descriptor, accepts[0]))])
        assert await receive_next(link, LobbyFrameType.SAVED)

    outcome, seconds, host = await join_scripted_host(script)
    assert isinstance(outcome, Table)
    assert host.saved == [outcome]
    assert seconds < HANDOVER_TIMEOUT_SECONDS


async def test_joiner_refuses_a_host_whose_key_differs_from_the_invite() -> None:
    async def script(_host: ScriptedHost, _link: Link, _request: Join) -> None:
        raise AssertionError("the joiner connected to the wrong host")

    host = ScriptedHost(script)
    async with listening(KEYS[3], host.lobby_id, host.serve) as host.address:
        with pytest.raises(OperatorError, match="not on the roster"):
            await host.join()


async def test_silent_address_in_an_invite_does_not_hold_up_the_next_one() -> None:
    async with lobby(2) as harness:
        invite = parse_invite(harness.invite)
        with socket.create_server(("127.0.0.1", 0)) as silent:
            addresses = (str(Address(*silent.getsockname())), *invite.addresses)
            started = trio.current_time()
            link = await _dial_inviter(
                KEYS[1], msgspec.structs.replace(invite, addresses=addresses), None
            )
            assert trio.current_time() - started < DIAL_TIMEOUT_SECONDS
        await link.aclose()
        await harness.join_as(1)
