"""PROTOCOL 15: a seat for people on the same network who have no invite; real links in virtual time."""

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
from node.game.params import JoinRule
from node.network.admission import NEAR_MAX
from node.network.invite import Invite
from node.network.lobby import ASKING_MAX, _Host
from node.network.lobby_messages import (
    ASKED_SECONDS,
    LobbyFrameType,
    LobbyView,
    RoomMessage,
    lobby_frame,
)
from node.network.mdns import DiscoveredTable, _announce, lan_address
from node.replica.genesis import Join
from node.storage.keystore import Keys, credentials_of
from node.storage.table_file import member_of, sign_join
from tests.namespaces import own_network
from tests.node.network.lobbies import KEYS, frames_of, listening, next_of, reason_in, run
from tests.node.network.test_admission import Entrance, opened, request_of
from tests.node.processes import ROOT
from transport.base import Address, Counters
from transport.endpoint import dial
from transport.link import Link

in_virtual_time = pytest.mark.trio(run=run)
STRANGERS = [Keys(bytes([100 + i]) * 32) for i in range(ASKING_MAX + 2)]


async def until(so: Callable[[], bool]) -> None:
    while not so():  # noqa: ASYNC110
        await trio.sleep(0.1)


@dataclass
class WaitingRoom:
    """A lobby of three seats whose host lets people in by name."""

    host: _Host
    views: list[LobbyView]
    address: Address
    admit: trio.MemorySendChannel[str]
    links: list[Link] = field(default_factory=list)

    async def ask(self, keys: Keys, nickname: str, secret: bytes | None = None) -> Link:
        """Come to the door with the secret that is announced near by, or another."""
        lobby_id = self.host.lobby_id
        link = await dial(self.address, credentials_of(keys), lobby_id, lambda _: True, Counters())
        self.links.append(link)
        member = msgspec.structs.replace(member_of(keys, "x"), nickname=nickname)
        asked = Join(secret or self.host.near_secret, member, ("127.0.0.1:1",))
        await link.send([lobby_frame(LobbyFrameType.JOIN, sign_join(keys, lobby_id, asked))])
        return link

    async def shows(self, *asking: str) -> None:
        """Wait until the host sees these people at its door."""
        await until(lambda: bool(self.views) and self.views[-1].asking == asking)


@asynccontextmanager
async def room() -> AsyncIterator[WaitingRoom]:
    views: list[LobbyView] = []
    host = _Host(KEYS[0], member_of(KEYS[0], "anna"), "friday", b"p", 3, views.append)
    admit, admitted = trio.open_memory_channel[str](0)
    async with (
        listening(KEYS[0], host.lobby_id, host.serve_guest) as address,
        trio.open_nursery() as nursery,
    ):
        nursery.start_soon(host.run, [address])
        nursery.start_soon(host.let_in, admitted.receive)
        open_room = WaitingRoom(host, views, address, admit)
        yield open_room
        for link in open_room.links:
            await link.aclose()
        nursery.cancel_scope.cancel()


@in_virtual_time
async def test_who_comes_from_near_by_sits_only_when_the_host_has_named_them() -> None:
    async with room() as friday:
        ben = await friday.ask(KEYS[1], "ben")
        carla = await friday.ask(KEYS[2], "carla")
        await next_of(ben, LobbyFrameType.WAITING)
        await next_of(carla, LobbyFrameType.WAITING)
        assert set(friday.views[-1].asking) == {"ben", "carla"}
        await friday.admit.send("dora")
        await friday.admit.send("BEN")
        seated = decode_as(await next_of(ben, LobbyFrameType.ROOM), RoomMessage)
        assert seated.nicknames == ("anna", "ben")
        await friday.shows("carla")
        await carla.aclose()
        await friday.shows()
        assert friday.views[-1].nicknames == ("anna", "ben")


@in_virtual_time
async def test_a_crowd_or_a_name_that_turns_the_terminal_around_is_not_shown_to_the_host() -> None:
    async with room() as friday:
        refused = reason_in(await frames_of(await friday.ask(KEYS[1], "ben\u202e")))
        assert "does not print" in refused
        assert not any(view.asking for view in friday.views)
        for number, keys in enumerate(STRANGERS[:ASKING_MAX]):
            await next_of(await friday.ask(keys, f"s{number}"), LobbyFrameType.WAITING)
        refused = reason_in(await frames_of(await friday.ask(STRANGERS[ASKING_MAX], "late")))
        assert refused == f"{ASKING_MAX} others ask already: wait a moment"
        guest = await friday.ask(KEYS[1], "ben", friday.host.secret)  # who was invited has a seat
        await next_of(guest, LobbyFrameType.ROOM)


@in_virtual_time
async def test_who_asks_again_before_the_old_link_is_missed_is_still_let_in() -> None:
    async with room() as friday:
        old = await friday.ask(KEYS[1], "ben")
        await next_of(old, LobbyFrameType.WAITING)
        new = await friday.ask(KEYS[1], "ben")
        await next_of(new, LobbyFrameType.WAITING)
        await old.aclose()
        await friday.shows("ben")
        await friday.admit.send("ben")
        await next_of(new, LobbyFrameType.ROOM)


@in_virtual_time
async def test_one_yes_lets_in_one_person_whoever_else_takes_that_name() -> None:
    async with room() as friday:
        ben = await friday.ask(KEYS[1], "ben")
        await next_of(ben, LobbyFrameType.WAITING)
        refused = reason_in(await frames_of(await friday.ask(KEYS[2], "Ben")))
        assert refused == "somebody else called ben asks already: take another name"
        await friday.admit.send("ben")
        await next_of(ben, LobbyFrameType.ROOM)


@in_virtual_time
async def test_a_crowd_that_comes_and_goes_can_still_be_read() -> None:
    async with room() as friday, opened(Entrance()) as entrance:
        near = entrance.reception.invite_near(entrance.membership, 0, "10.0.0.1:1")
        assert isinstance(near, Invite)
        start = trio.current_time()
        for number in range(50):
            keys = Keys(bytes([50 + number]) * 32)
            await (await friday.ask(keys, f"s{number}")).aclose()
            link = await entrance.ask(keys, request_of(entrance, keys, near, f"s{number}"))
            await link.aclose()
        await trio.sleep(1)
        assert trio.current_time() < start + ASKED_SECONDS
        assert len({name for view in friday.views for name in view.asking}) <= ASKING_MAX
        assert len({name for names in entrance.told for name in names}) <= NEAR_MAX


@in_virtual_time
async def test_no_name_is_shown_before_it_was_looked_at() -> None:
    async with room() as friday:
        async with trio.open_nursery() as nursery:  # as one is refused the others are at the door
            for number, keys in enumerate(STRANGERS):
                nursery.start_soon(friday.ask, keys, f"\x1b[{number}J")
        for link in friday.links:
            assert "does not print" in reason_in(await frames_of(link))
        assert not any(view.asking for view in friday.views)


@in_virtual_time
async def test_at_a_table_that_plays_many_ask_with_the_one_invite_for_all_near_by() -> None:
    async with opened(Entrance()) as entrance:
        near = entrance.reception.invite_near(entrance.membership, 0, "10.0.0.1:1")
        assert isinstance(near, Invite)
        links = [
            await entrance.waits(keys, request_of(entrance, keys, near, f"s{number}"))
            for number, keys in enumerate(STRANGERS[:NEAR_MAX])
        ]
        late = STRANGERS[NEAR_MAX]
        request = request_of(entrance, late, near, "late")
        assert "others ask here already" in await entrance.refusal(late, request)
        await links[0].aclose()
        await until(lambda: "s0" not in entrance.told[-1])
        await entrance.waits(late, request)
        refused = await entrance.refusal(KEYS[5], request_of(entrance, KEYS[5], near, "S1"))
        assert refused == "somebody else called s1 asks already: take another name"
        own = entrance.invite()
        invited = STRANGERS[NEAR_MAX + 1]
        await entrance.waits(invited, request_of(entrance, invited, own, "invited"))


@in_virtual_time
async def test_who_was_invited_is_meant_by_a_name_that_somebody_near_by_has_taken_first() -> None:
    async with opened(Entrance()) as entrance:
        near = entrance.reception.invite_near(entrance.membership, 0, "10.0.0.1:1")
        assert isinstance(near, Invite)
        requests = []
        for keys, invite in zip(STRANGERS, (near, entrance.invite()), strict=False):
            requests.append(request_of(entrance, keys, invite, "elena"))
            await entrance.waits(keys, requests[-1])
        assert [one.join for one in entrance.reception.asking(0)] == requests[::-1]


def test_a_table_that_takes_nobody_in_is_not_announced() -> None:
    entrance = Entrance(JoinRule.CLOSED)
    assert entrance.reception.invite_near(entrance.membership, 0, "10.0.0.1:1") is None
    assert Entrance().reception.invite_near(entrance.membership, None, "10.0.0.1:1") is None


async def test_an_address_that_dns_has_no_form_for_ends_no_node() -> None:
    host = Entrance()
    place = Address("fe80::1%lo", 7_777)
    assert lan_address(place) == place
    way = host.reception.invite_near(host.membership, 0, str(place))
    assert way is not None
    await _announce(place, DiscoveredTable("friday", "anna", way))


@own_network
@pytest.mark.slow
def test_three_people_on_one_network_meet_without_an_invite(tmp_path: Path) -> None:
    words = ["unshare", "-rn", sys.executable, "-m", "tests.node.network.netns_lan", str(tmp_path)]
    done = subprocess.run(words, cwd=ROOT, check=False, capture_output=True, text=True)
    assert (done.returncode, done.stdout.split()) == (0, ["0", "0", "0"]), done.stderr
