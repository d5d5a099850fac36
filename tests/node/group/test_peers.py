"""The limits on the number, lifetime and traffic of group links (PROTOCOL 14.5)."""

import math

import pytest
import trio
from msgspec.structs import replace

from consensus.protocol.messages import FrameType
from node.group.peers import (
    BYTES_PER_SECOND,
    COPY_SECONDS,
    FRAMES_PER_SECOND,
    KEYS_WATCHED,
    LINKS_PER_PEER,
    STRANGER_SECONDS,
    Peer,
)
from node.group.presence import (
    PRESENCE_BYTES_MAX,
    Answer,
    Computer,
    LobbyDescription,
    Presence,
    SignedRequest,
    Terms,
    presence_frame,
)
from node.network.address_book import AddressEntry
from node.network.frames import ServiceFrame
from node.storage.keystore import Keys
from tests.node.group.peer_links import ANN, BOB, open_links
from tests.transport.links import STRANGER

MEMBERS = (AddressEntry(ANN.identity, "Ann", ("x" * 80,) * 8),) * 1_200
LARGE = Presence(ANN, answer=(Answer(members=MEMBERS),))


@pytest.mark.slow
async def test_link_closes_after_a_few_seconds_unless_the_node_extends_it() -> None:
    async with open_links() as links:
        (short, _), (long, kept) = await links.connect(), await links.connect()
        kept.scope.deadline = math.inf
        started = trio.current_time()
        await short.closed.wait()
        assert trio.current_time() - started == pytest.approx(STRANGER_SECONDS, abs=0.1)
        await trio.sleep(2 * STRANGER_SECONDS)
        assert (long.closed.is_set(), list(links.peers)) == (False, [kept])


async def test_further_link_of_a_key_closes_its_oldest_and_the_newest_presence_counts() -> None:
    async with open_links() as links:
        assert not await links.peers.wait_closed(ANN.identity)
        ends = [await links.connect() for _ in range(LINKS_PER_PEER + 1)]
        assert list(links.peers) == [peer for _, peer in ends[1:]]
        for ann, _ in reversed(ends[1:]):
            await ann.send()
        await trio.sleep(0.1)
        assert links.peers.heard()[ANN.identity][0] is ends[-1][1]
        assert await links.peers.wait_closed(ANN.identity)
        assert not links.peers.heard()


@pytest.mark.parametrize(
    ("programs", "is_copied"),
    [("aaaa", False), ("abcdef", False), ("aabb", False), ("aba", True), ("abca", True)],
)
async def test_key_counts_as_copied_only_if_an_earlier_program_returns(
    programs: str, is_copied: bool
) -> None:
    async with open_links() as links:
        for program in programs:
            await links.connect(program)
        assert links.peers.check_copies() == ({ANN.identity} if is_copied else set())


async def test_delayed_handshake_of_a_stopped_program_is_not_a_copy() -> None:
    async with open_links() as links:
        await links.connect("killed")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(links.connect, "killed", 2)
            await trio.sleep(1)
            await links.connect("standby")
        await links.connect("standby")
        assert not links.peers.check_copies()


async def test_only_a_new_program_closes_links_and_only_those_of_other_programs_with_its_key() -> (
    None
):
    async with open_links() as links:
        _, other_key = await links.connect(master=STRANGER.master)
        await links.connect("first")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(links.connect, "slow", 2)
            await trio.sleep(1)
            _, second = await links.connect("second")
        *earlier, delayed = links.peers
        assert earlier == [other_key, second]
        _, newest = await links.connect("slow")
        assert list(links.peers) == [other_key, delayed, newest]


async def test_stranger_at_the_limit_closes_the_oldest_link_of_a_stranger_without_a_request(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("node.group.peers.NON_MEMBER_LINKS_MAX", 5)
    async with open_links() as links:

        async def connect(name: str) -> Peer:
            master = name.encode().ljust(32)
            if name.startswith("friend"):
                links.known.add(Keys(master).identity.public_key)
            return (await links.connect(master=master))[1]

        friend, asking, idle, *_ = [
            await connect(name) for name in ("friend", "asking", "idle", "Mal", "Mal")
        ]
        asking.scope.deadline = math.inf
        for name in ("friend 2", "Mal"):  # Mal's third link takes the place of her first.
            await connect(name)
            assert list(links.peers)[:3] == [friend, asking, idle]
        await connect("late")
        assert (list(links.peers)[:2], idle in links.peers) == ([friend, asking], False)


async def test_known_computer_does_not_wait_for_the_turns_of_strangers() -> None:
    async with open_links() as links, links.peers._strangers_turns._lock:
        links.known.add(ANN.identity)
        ann, peer = await links.connect()
        await ann.send()
        await trio.sleep(1)
        assert peer.presence is not None


@pytest.mark.slow
async def test_copies_keep_their_links_and_count_until_one_has_gone() -> None:
    async with open_links() as links:
        first, _ = await links.connect("a")
        _, copy = await links.connect("b")
        assert first.closed.is_set()
        _, original = await links.connect("a")
        copy.scope.deadline = original.scope.deadline = math.inf
        for _ in range(4):
            await trio.sleep(COPY_SECONDS / 2)
            assert links.peers.check_copies()
        copy.close()
        await trio.sleep(COPY_SECONDS)
        assert not links.peers.check_copies()


@pytest.mark.slow
async def test_only_the_latest_keys_are_watched_for_copies() -> None:
    async with open_links() as links:
        for program in "aba":
            await links.connect(program)
        for number in range(1, KEYS_WATCHED + 1):  # 0 is Ann's key.
            assert links.peers.check_copies()
            await links.connect(master=number.to_bytes(32))
        assert not links.peers.check_copies()


async def test_presence_that_was_overtaken_is_ignored() -> None:
    async with open_links() as links:
        ann, peer = await links.connect()
        await ann.send(serial=2, is_suspended=1)
        await ann.send(serial=1)
        await trio.sleep(1)
        assert peer.presence is not None
        assert peer.presence.is_suspended


@pytest.mark.slow
@pytest.mark.parametrize("presence", [Presence(ANN), LARGE], ids=["small", "large"])
async def test_flood_of_presences_is_read_at_the_limited_rate(presence: Presence) -> None:
    async with open_links() as links, trio.open_nursery() as nursery:
        ann, peer = await links.connect()
        peer.outgoing.set(Presence(BOB, requests=(SignedRequest(b""),)))
        rate = min(FRAMES_PER_SECOND, BYTES_PER_SECOND // len(presence_frame(presence)))
        frames = [presence_frame(replace(presence, serial=serial)) for serial in range(3 * rate)]
        before = links.changes
        nursery.start_soon(ann.link.send, frames)
        await trio.sleep(1)
        assert rate <= links.changes - before <= rate + 1
        nursery.cancel_scope.cancel()


INVALID_FRAMES = {
    "frame of a table": bytes((FrameType.PEER_ADDRS, 0)),
    "forwarding frame": bytes((ServiceFrame.FORWARDING,)),
    "presence of another type": bytes((FrameType.PEER_ADDRS,)) + presence_frame(Presence(ANN))[1:],
    "garbage": bytes((ServiceFrame.PRESENCE, 0x80)),
    "presence of another key": presence_frame(Presence(BOB)),
    "unprintable name": presence_frame(Presence(Computer(replace(ANN.member, nickname="\x1b[J")))),
    "unprintable name at its table": presence_frame(Presence(ANN, online=("\x1b[J",))),
    "unprintable dealer": presence_frame(Presence(ANN, dealers=("\x1b[J",))),
    "invalid address": presence_frame(Presence(replace(ANN, addresses=("nowhere",)))),
    "member list that nobody asked for": presence_frame(LARGE),
}


@pytest.mark.parametrize("forwards", [False, True], ids=["no request", "host that forwards"])
async def test_node_without_a_request_of_its_own_has_not_asked_for_a_member_list(
    *, forwards: bool
) -> None:
    lobby = LobbyDescription(Terms("Friday", b""), 2, (BOB,), (0,), ("Bob",))
    hosting = Presence(BOB, hosted=(lobby,), requests=(SignedRequest(b""),))
    async with open_links() as links:
        ann, peer = await links.connect()
        peer.outgoing.set(hosting if forwards else Presence(BOB))
        await ann.link.send([presence_frame(LARGE)])
        await ann.closed.wait()
        assert peer.presence is None


@pytest.mark.parametrize("case", INVALID_FRAMES)
async def test_invalid_frame_closes_the_link_at_once(case: str) -> None:
    assert len(presence_frame(LARGE)) > PRESENCE_BYTES_MAX
    async with open_links() as links:
        ann, peer = await links.connect()
        await ann.link.send([INVALID_FRAMES[case]])
        with trio.fail_after(STRANGER_SECONDS / 2):
            await ann.closed.wait()
        assert (peer.presence, list(links.peers)) == (None, [])
