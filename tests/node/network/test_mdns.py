"""Nearby players join without a personal invite, over real links in virtual time (PROTOCOL 15)."""

import subprocess
import sys
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path

import msgspec
import pytest
import trio

from consensus.encoding import decode_as
from node.admission.desk import NEARBY_REQUESTS_MAX
from node.admission.lobby import AWAITING_APPROVAL_MAX, DECLINES_PER_ADDRESS, OpenLobby
from node.admission.lobby_messages import (
    REQUEST_LINGER_SECONDS,
    LobbyFrameType,
    LobbyView,
    RoomMessage,
    lobby_frame,
)
from node.game.params import JoinRule
from node.network.invite import Invite
from node.network.mdns import DiscoveredTable, _register_service, lan_address
from node.replica.genesis import Join
from node.storage.keystore import Keys, credentials_of
from node.storage.table_file import member_of, sign_join
from tests.node.admission.lobbies import (
    KEYS,
    listening,
    receive_next,
    receive_until_closed,
    refusal_reason,
    run_in_virtual_time,
)
from tests.node.admission.test_desk import AdmissionHarness, make_join_request, serving
from tests.node.processes import ROOT
from transport.base import Address, Counters
from transport.endpoint import dial
from transport.link import Link

in_virtual_time = pytest.mark.trio(run=run_in_virtual_time)
NEWCOMERS = [Keys(bytes([100 + i]) * 32) for i in range(AWAITING_APPROVAL_MAX + 2)]


async def wait_until(condition: Callable[[], bool]) -> None:
    while not condition():  # noqa: ASYNC110
        await trio.sleep(0.1)


@dataclass
class NearbyLobby:
    """A three-seat lobby whose host approves nearby players by nickname."""

    host: OpenLobby
    views: list[LobbyView]
    address: Address
    links: list[Link] = field(default_factory=list)

    async def send_request(self, keys: Keys, nickname: str, secret: bytes | None = None) -> Link:
        """Send a join request with `secret`, by default the one advertised to nearby players."""
        lobby_id = self.host.lobby_id
        link = await dial(self.address, credentials_of(keys), lobby_id, lambda _: True, Counters())
        self.links.append(link)
        member = msgspec.structs.replace(member_of(keys, "x"), nickname=nickname)
        request = Join(secret or self.host.nearby_secret, member, ("127.0.0.1:1",))
        await link.send([lobby_frame(LobbyFrameType.JOIN, sign_join(keys, lobby_id, request))])
        return link

    def approve(self, nickname: str) -> None:
        """Approve the only request with this nickname."""
        (identity,) = (key for key, name in self.host.requests().items() if name == nickname)
        self.host.decide(identity, approve=True)

    async def wait_for_pending(self, *nicknames: str) -> None:
        """Wait until the host lists exactly these nicknames as awaiting approval."""
        await wait_until(lambda: bool(self.views) and self.views[-1].awaiting_approval == nicknames)


@asynccontextmanager
async def nearby_lobby() -> AsyncIterator[NearbyLobby]:
    views: list[LobbyView] = []
    host = OpenLobby(KEYS[0], member_of(KEYS[0], "anna"), "friday", b"p", 3, views.append)
    async with (
        listening(KEYS[0], host.lobby_id, host.serve_joiner) as address,
        trio.open_nursery() as nursery,
    ):
        nursery.start_soon(host.run, [address])
        harness = NearbyLobby(host, views, address)
        yield harness
        for link in harness.links:
            await link.aclose()
        nursery.cancel_scope.cancel()


@pytest.mark.slow
@in_virtual_time
async def test_nearby_player_is_seated_only_after_the_host_approves_it() -> None:
    async with nearby_lobby() as lobby:
        ben = await lobby.send_request(KEYS[1], "ben")
        carla = await lobby.send_request(KEYS[2], "carla")
        await receive_next(ben, LobbyFrameType.WAITING)
        await receive_next(carla, LobbyFrameType.WAITING)
        assert set(lobby.views[-1].awaiting_approval) == {"ben", "carla"}
        lobby.host.decide(KEYS[3].identity.public_key, approve=True)
        lobby.approve("ben")
        seated = decode_as(await receive_next(ben, LobbyFrameType.ROOM), RoomMessage)
        assert seated.nicknames == ("anna", "ben")
        await lobby.wait_for_pending("carla")
        await carla.aclose()
        await lobby.wait_for_pending()
        assert lobby.views[-1].nicknames == ("anna", "ben")


@in_virtual_time
async def test_address_whose_requests_keep_being_declined_needs_the_personal_invite() -> None:
    async with nearby_lobby() as lobby:
        strangers = NEWCOMERS[: DECLINES_PER_ADDRESS + 1]
        links = [await lobby.send_request(keys, f"s{n}") for n, keys in enumerate(strangers)]
        for link in links:
            await receive_next(link, LobbyFrameType.WAITING)
        for count, keys in enumerate(strangers[:-1]):
            assert len(lobby.host.requests()) == len(strangers) - count
            lobby.host.decide(keys.identity.public_key, approve=False)
        assert not lobby.host.requests()
        for link in (*links, await lobby.send_request(KEYS[1], "ben")):
            assert "anna declined" in refusal_reason(await receive_until_closed(link))

        lobby.host.set_guests(("Gus",))
        namesake = await lobby.send_request(KEYS[1], "gus", lobby.host.secret)
        assert "named gus" in refusal_reason(await receive_until_closed(namesake))
        ben = await lobby.send_request(KEYS[1], "ben", lobby.host.secret)
        room = decode_as(await receive_next(ben, LobbyFrameType.ROOM), RoomMessage)
        assert (room.nicknames, room.guests) == (("anna", "ben"), ("Gus",))


@in_virtual_time
async def test_lan_join_requests_over_the_limit_or_with_unprintable_names_are_refused() -> None:
    async with nearby_lobby() as lobby:
        reason = refusal_reason(
            await receive_until_closed(await lobby.send_request(KEYS[1], "ben\u202e"))
        )
        assert "unprintable character" in reason
        assert not any(view.awaiting_approval for view in lobby.views)
        for number, keys in enumerate(NEWCOMERS[:AWAITING_APPROVAL_MAX]):
            await receive_next(await lobby.send_request(keys, f"s{number}"), LobbyFrameType.WAITING)
        reason = refusal_reason(
            await receive_until_closed(
                await lobby.send_request(NEWCOMERS[AWAITING_APPROVAL_MAX], "late")
            )
        )
        assert (
            reason == f"{AWAITING_APPROVAL_MAX} others are already waiting to join; try again soon"
        )
        # An invited player is still seated.
        invited = await lobby.send_request(KEYS[1], "ben", lobby.host.secret)
        await receive_next(invited, LobbyFrameType.ROOM)


@pytest.mark.slow
@in_virtual_time
async def test_nearby_player_that_reconnects_before_its_old_link_closes_can_be_approved() -> None:
    async with nearby_lobby() as lobby:
        old = await lobby.send_request(KEYS[1], "ben")
        await receive_next(old, LobbyFrameType.WAITING)
        new = await lobby.send_request(KEYS[1], "ben")
        await receive_next(new, LobbyFrameType.WAITING)
        await old.aclose()
        await lobby.wait_for_pending("ben")
        lobby.approve("ben")
        await receive_next(new, LobbyFrameType.ROOM)


@in_virtual_time
async def test_second_lan_join_request_with_the_same_nickname_is_refused() -> None:
    """Otherwise the host's approval of that nickname could admit the wrong player."""
    async with nearby_lobby() as lobby:
        ben = await lobby.send_request(KEYS[1], "ben")
        await receive_next(ben, LobbyFrameType.WAITING)
        reason = refusal_reason(
            await receive_until_closed(await lobby.send_request(KEYS[2], "Ben"))
        )
        assert (
            reason == "another player named ben is already waiting to join; choose a different name"
        )
        lobby.approve("ben")
        await receive_next(ben, LobbyFrameType.ROOM)


@pytest.mark.slow
@in_virtual_time
async def test_flood_of_short_connections_cannot_churn_the_list_of_lan_join_requests() -> None:
    async with nearby_lobby() as lobby, serving(AdmissionHarness()) as harness:
        nearby_invite = harness.server.nearby_invite(harness.membership, 0, "10.0.0.1:1")
        assert isinstance(nearby_invite, Invite)
        start = trio.current_time()
        for number in range(50):
            keys = Keys(bytes([50 + number]) * 32)
            await (await lobby.send_request(keys, f"s{number}")).aclose()
            link = await harness.send_request(
                keys, make_join_request(harness, keys, nearby_invite, f"s{number}")
            )
            await link.aclose()
        await trio.sleep(1)
        assert trio.current_time() < start + REQUEST_LINGER_SECONDS
        assert (
            len({name for view in lobby.views for name in view.awaiting_approval})
            <= AWAITING_APPROVAL_MAX
        )
        assert (
            len({name for names in harness.pending_history for name in names})
            <= NEARBY_REQUESTS_MAX
        )


@in_virtual_time
async def test_nickname_is_never_displayed_before_it_is_validated() -> None:
    async with nearby_lobby() as lobby:
        # Send the requests concurrently, so that others are pending while one is refused.
        async with trio.open_nursery() as nursery:
            for number, keys in enumerate(NEWCOMERS):
                nursery.start_soon(lobby.send_request, keys, f"\x1b[{number}J")
        for link in lobby.links:
            assert "unprintable character" in refusal_reason(await receive_until_closed(link))
        assert not any(view.awaiting_approval for view in lobby.views)


@pytest.mark.slow
@in_virtual_time
async def test_running_table_accepts_a_limited_number_of_join_requests_from_the_lan() -> None:
    async with serving(AdmissionHarness()) as harness:
        nearby_invite = harness.server.nearby_invite(harness.membership, 0, "10.0.0.1:1")
        assert isinstance(nearby_invite, Invite)
        links = [
            await harness.expect_waiting(
                keys, make_join_request(harness, keys, nearby_invite, f"s{number}")
            )
            for number, keys in enumerate(NEWCOMERS[:NEARBY_REQUESTS_MAX])
        ]
        late = NEWCOMERS[NEARBY_REQUESTS_MAX]
        request = make_join_request(harness, late, nearby_invite, "late")
        assert "others are already waiting to join" in await harness.expect_refusal(late, request)
        await links[0].aclose()
        await wait_until(lambda: "s0" not in harness.pending_history[-1])
        await harness.expect_waiting(late, request)
        reason = await harness.expect_refusal(
            KEYS[5], make_join_request(harness, KEYS[5], nearby_invite, "S1")
        )
        assert (
            reason == "another player named s1 is already waiting to join; choose a different name"
        )
        personal_invite = harness.invite()
        invited = NEWCOMERS[NEARBY_REQUESTS_MAX + 1]
        await harness.expect_waiting(
            invited, make_join_request(harness, invited, personal_invite, "invited")
        )


@in_virtual_time
async def test_invited_player_is_listed_before_a_nearby_player_with_the_same_nickname() -> None:
    async with serving(AdmissionHarness()) as harness:
        nearby_invite = harness.server.nearby_invite(harness.membership, 0, "10.0.0.1:1")
        assert isinstance(nearby_invite, Invite)
        requests = []
        for keys, invite in zip(NEWCOMERS, (nearby_invite, harness.invite()), strict=False):
            requests.append(make_join_request(harness, keys, invite, "elena"))
            await harness.expect_waiting(keys, requests[-1])
        assert [pending.join for pending in harness.server.pending_requests(0)] == requests[::-1]


def test_closed_table_or_non_member_advertises_no_invite_on_the_lan() -> None:
    harness = AdmissionHarness(JoinRule.CLOSED)
    assert harness.server.nearby_invite(harness.membership, 0, "10.0.0.1:1") is None
    assert AdmissionHarness().server.nearby_invite(harness.membership, None, "10.0.0.1:1") is None


async def test_advertising_an_ipv6_address_with_a_zone_does_not_raise() -> None:
    """A DNS record cannot represent the zone of an address."""
    harness = AdmissionHarness()
    address = Address("fe80::1%lo", 7_777)
    assert lan_address(address) == address
    invite = harness.server.nearby_invite(harness.membership, 0, str(address))
    assert invite is not None
    await _register_service(address, DiscoveredTable("friday", "anna", invite))


@pytest.mark.namespace
@pytest.mark.needs("namespaces")
@pytest.mark.slow
def test_three_players_on_one_lan_join_a_table_without_an_invite(tmp_path: Path) -> None:
    command = [
        "unshare",
        "-rn",
        sys.executable,
        "-m",
        "tests.node.network.netns_lan",
        str(tmp_path),
    ]
    result = subprocess.run(command, cwd=ROOT, check=False, capture_output=True, text=True)
    assert (result.returncode, result.stdout.split()) == (0, ["0", "0", "0"]), result.stderr
