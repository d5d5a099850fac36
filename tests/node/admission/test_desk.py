"""Admission to a running table, tested over real links in virtual time (PROTOCOL 13.3, 15)."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial

import msgspec
import pytest
import trio

from consensus.encoding import decode_as
from consensus.protocol.messages import FrameType
from node.admission import desk
from node.admission.desk import DELEGATED_INVITES_MAX, INVITE_SECONDS, INVITES_MAX, AdmissionServer
from node.admission.join import Admitted, join_running_table
from node.admission.lobby_messages import (
    CONTACTS_PER_FRAME,
    JOIN_TIMEOUT_SECONDS,
    AwaitingApproval,
    Contacts,
    LobbyFrameType,
    lobby_frame,
)
from node.errors import OperatorError
from node.game.params import GameParams, JoinRule, encode_params
from node.network.address_book import AddressBook, genesis_entries
from node.network.frames import ServiceFrame
from node.network.invite import Invite, parse_invite
from node.replica.genesis import SECRET_BYTES, Join, MemberKeys
from node.replica.membership import JOIN_BYTES_MAX, Membership, Remove, genesis_members, new_member
from node.storage.keystore import Keys, credentials_of
from node.storage.table_file import member_of, sign_join
from tests.node.admission.lobbies import (
    LOOPBACK,
    listening,
    receive_next,
    receive_until_closed,
    refusal_reason,
    run_in_virtual_time,
)
from tests.node.tables import make_table
from transport.base import HOST_CHARS_MAX, Counters, LinkClosed
from transport.endpoint import dial
from transport.link import Link

pytestmark = pytest.mark.trio(run=run_in_virtual_time)
SEATS = 4
NEWCOMERS = [Keys(bytes([100 + i]) * 32) for i in range(INVITES_MAX + 1)]


class AdmissionHarness:
    """The `AdmissionServer` of player 0 at a four-player table, with a record of its outputs."""

    def __init__(self, rule: JoinRule = JoinRule.MAJORITY, first_port: int = 7001) -> None:
        """Create the server. Members listen on ports from `first_port`, or nowhere if it is 0."""
        params = encode_params(GameParams(join_rule=rule))
        listen_ports = [first_port and first_port + i for i in range(SEATS)]
        self.table, self.keys, _ = make_table(SEATS, listen_ports, params=params)
        self.membership = Membership.genesis(genesis_members(self.table.descriptor), range(SEATS))
        self.book = AddressBook(self.table.chain_id, genesis_entries(self.table))
        self.pending_history: list[list[str]] = []
        """The pending nicknames at each call of the server's `on_requests_changed` callback."""
        self.server = AdmissionServer(
            self.table,
            self.keys[0].identity.public_key,
            self.book,
            lambda: self.pending_history.append(
                [request.name for request in self.server.pending_requests(0)]
            ),
        )
        self.mesh_frames: list[list[bytes]] = []
        self.address = LOOPBACK
        self.links: list[Link] = []

    def invite(self, me: int | None = 0) -> Invite:
        """Create an invite and return it parsed."""
        return parse_invite(self.server.invite(self.membership, me, 0))

    async def serve(self, link: Link) -> None:
        """Pass a link to the server, and record the frames that it returns for the mesh."""
        self.mesh_frames.append(await self.server.receive(link))

    async def dial(self, keys: Keys) -> Link:
        """Open a link to the server with these keys."""
        link = await dial(
            self.address,
            credentials_of(keys, self.table.chain_id),
            self.table.descriptor.group,
            lambda _: True,
            Counters(),
        )
        self.links.append(link)
        return link

    async def send_request(self, keys: Keys, request: bytes) -> Link:
        """Open a link and send `request` in a JOIN frame."""
        link = await self.dial(keys)
        await link.send([lobby_frame(LobbyFrameType.JOIN, request)])
        return link

    async def expect_refusal(self, keys: Keys, request: bytes) -> str:
        """Send a join request that is expected to be refused, and return the reason."""
        return refusal_reason(await receive_until_closed(await self.send_request(keys, request)))

    async def expect_waiting(self, keys: Keys, request: bytes) -> Link:
        """Send a join request, and assert that it is waiting with 0 of 3 approvals."""
        link = await self.send_request(keys, request)
        assert decode_as(
            await receive_next(link, LobbyFrameType.WAITING), AwaitingApproval
        ) == AwaitingApproval(0, 3)
        return link

    def approve(self, keys: Keys, nickname: str, *validators: int, needed: int = 3) -> None:
        """Simulate a finalized block in which `validators` approve a newcomer."""
        member = member_of(keys, nickname)
        newcomer = new_member(
            member.identity, nickname, member.consensus_key, member.dealing_key, votes=False
        )
        self.membership = self.membership.fork()
        for validator in validators:
            self.membership.approve(validator, newcomer, needed)
        self.book.set_members(
            [
                (member_entry.identity, member_entry.nickname)
                for member_entry in self.membership.members
            ]
        )
        self.server.update_membership(self.membership)


def make_join_request(
    harness: AdmissionHarness, keys: Keys, invite: Invite, nickname: str, *addresses: str
) -> bytes:
    join = Join(invite.secret, member_of(keys, nickname), addresses)
    return sign_join(keys, harness.table.chain_id, join)


@asynccontextmanager
async def serving(harness: AdmissionHarness) -> AsyncIterator[AdmissionHarness]:
    """Run the admission server on loopback for the duration of the block."""
    chain_id, expects = harness.table.chain_id, harness.server.expects
    async with listening(
        harness.keys[0], harness.table.descriptor.group, harness.serve, expects, chain_id=chain_id
    ) as harness.address:
        try:
            yield harness
        finally:
            for link in harness.links:
                await link.aclose()


def pending_summary(harness: AdmissionHarness, me: int = 0) -> list[tuple[str, int, bool]]:
    return [
        (request.name, request.approvals, request.approved)
        for request in harness.server.pending_requests(me)
    ]


async def test_invite_of_unreachable_member_is_served_by_a_member_with_a_public_address() -> None:
    async with serving(AdmissionHarness()) as harness:
        delegate, inviter_key = (keys.identity.public_key for keys in harness.keys[:2])
        inviter = AdmissionServer(
            harness.table, inviter_key, harness.book, lambda: None,
            lambda member, frame: (
                member == delegate and harness.server.receive_delegation(inviter_key, frame)
            ),
            lambda: [(delegate, "11.0.0.1:7001")],
        )  # fmt: skip
        harness.server.update_membership(harness.membership)
        harness.server._send_now = lambda member, frame: (
            member == inviter_key and inviter.receive_delegation(delegate, frame)
        )
        invites = [
            parse_invite(inviter.invite(harness.membership, 1, 0))
            for _ in range(DELEGATED_INVITES_MAX + 1)
        ]
        assert {(item.host, item.addresses) for item in invites} == {(delegate, ("11.0.0.1:7001",))}
        elena, farid = NEWCOMERS[:2]
        reason = await harness.expect_refusal(
            farid, make_join_request(harness, farid, invites[0], "farid")
        )
        assert reason == "this invite is unknown or has expired; ask for a new one"
        request = make_join_request(harness, elena, invites[1], "elena")
        link = await harness.expect_waiting(elena, request)
        assert pending_summary(harness) == [("elena", 0, False)]
        assert [item.join for item in inviter.pending_requests(1)] == [request]
        third_member = harness.keys[2].identity.public_key
        inviter.receive_delegation(
            third_member, bytes((ServiceFrame.DELEGATED_INVITE,)) + elena.identity.public_key
        )
        assert [item.join for item in inviter.pending_requests(1)] == [request], (
            "only the member that the newcomer is connected to may report its disconnection"
        )
        await link.aclose()
        while pending_summary(harness):
            await trio.testing.wait_all_tasks_blocked(0.01)
        assert inviter.pending_requests(1) == ()
        assert not inviter.receive_delegation(
            delegate, bytes((ServiceFrame.DELEGATED_INVITE,)) + request[:-1]
        )


async def test_declined_newcomer_is_told_and_can_ask_again() -> None:
    async with serving(AdmissionHarness()) as harness:
        elena = NEWCOMERS[0]
        request = make_join_request(harness, elena, harness.invite(), "elena")
        link = await harness.expect_waiting(elena, request)
        harness.server.decline(request, harness.membership)
        assert not pending_summary(harness)
        assert "declined your request" in refusal_reason(await link.receive())
        await harness.expect_waiting(elena, request)
        assert pending_summary(harness) == [("elena", 0, False)]


async def test_stored_join_requests_from_delegated_invites_are_bounded(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(desk, "REQUESTS_MAX", 3)
    async with serving(AdmissionHarness()) as harness:
        harness.server.update_membership(harness.membership)
        member = harness.keys[1].identity.public_key
        for number, keys in enumerate(NEWCOMERS[:6]):
            secret = bytes([number]) * SECRET_BYTES
            assert harness.server.receive_delegation(
                member, bytes((ServiceFrame.DELEGATED_INVITE,)) + secret
            )
            member_keys = member_of(keys, f"s{number}")
            request = sign_join(keys, harness.table.chain_id, Join(secret, member_keys, ()))
            assert harness.server.receive_delegation(
                member, bytes((ServiceFrame.DELEGATED_INVITE,)) + request
            )
            assert pending_summary(harness) == [], (
                "a newcomer with an invite delegated to this node must connect to this node"
            )
            await (await harness.expect_waiting(keys, request)).aclose()
            while pending_summary(harness):
                await trio.testing.wait_all_tasks_blocked(0.01)
        assert len(harness.server._requests) == 3


async def test_link_is_closed_if_waiting_newcomer_sends_another_frame() -> None:
    async with serving(AdmissionHarness()) as harness:
        keys = NEWCOMERS[0]
        link = await harness.expect_waiting(
            keys, make_join_request(harness, keys, harness.invite(), "elena")
        )
        await link.send([bytes((FrameType.STATUS,))])
        with trio.fail_after(1), pytest.raises(LinkClosed):
            await link.receive()


async def test_invite_is_bound_to_its_first_user_and_that_user_may_reconnect() -> None:
    async with serving(AdmissionHarness()) as harness:
        invite = harness.invite()
        first, second = NEWCOMERS[:2]
        link = await harness.expect_waiting(
            first, make_join_request(harness, first, invite, "elena")
        )
        await link.aclose()
        reason = await harness.expect_refusal(
            second, make_join_request(harness, second, invite, "farid")
        )
        assert reason == "this invite has already been used; ask for a new one"
        await harness.expect_waiting(first, make_join_request(harness, first, invite, "elena"))


@pytest.mark.trio(run=partial(run_in_virtual_time, seconds_max=2 * INVITE_SECONDS))
async def test_unknown_or_expired_invite_is_refused() -> None:
    async with serving(AdmissionHarness()) as harness:
        invite, (keys, other, *_) = harness.invite(), NEWCOMERS
        request = make_join_request(harness, keys, invite, "elena")
        unknown_invite = msgspec.structs.replace(invite, secret=bytes(16))
        reason = await harness.expect_refusal(
            other, make_join_request(harness, other, unknown_invite, "farid")
        )
        assert reason == "this invite is unknown or has expired; ask for a new one"
        await (await harness.expect_waiting(keys, request)).aclose()
        await trio.sleep(INVITE_SECONDS)
        assert not harness.server.expects(other.identity.public_key)
        # A newcomer that has sent a request may still connect, and then receives a refusal.
        assert (await harness.expect_refusal(keys, request)).endswith("ask for a new one")


async def test_oldest_invite_is_dropped_when_the_invite_limit_is_exceeded() -> None:
    async with serving(AdmissionHarness()) as harness:
        first, second, *_ = [harness.invite() for _ in range(INVITES_MAX + 1)]
        keys, other, *_ = NEWCOMERS
        reason = await harness.expect_refusal(
            keys, make_join_request(harness, keys, first, "elena")
        )
        assert reason.endswith("ask for a new one")
        await harness.expect_waiting(other, make_join_request(harness, other, second, "farid"))


async def test_inviting_requires_an_open_table_an_address_and_current_membership() -> None:
    closed = AdmissionHarness(JoinRule.CLOSED)
    with pytest.raises(OperatorError, match="closed to new players"):
        closed.invite()
    without_address = AdmissionHarness(first_port=0)
    with pytest.raises(OperatorError, match="has not announced an address"):
        without_address.invite()
    harness = AdmissionHarness()
    with pytest.raises(OperatorError, match="only members can invite"):
        harness.invite(None)
    for slot in (1, 2, 3):
        harness.membership.approve_motion(slot, Remove(0), 0)
    with pytest.raises(OperatorError, match="only members can invite"):
        harness.invite()


async def test_invalid_join_requests_are_refused_with_a_reason() -> None:
    async with serving(AdmissionHarness()) as harness:
        invite, (keys, other, *_) = harness.invite(), NEWCOMERS
        valid_request = make_join_request(harness, keys, invite, "elena")
        existing = member_of(harness.keys[1], "player 1")
        valid = member_of(keys, "elena")
        invalid_key = msgspec.structs.replace(valid, consensus_key=bytes(32))
        reused_consensus_key = msgspec.structs.replace(valid, consensus_key=existing.consensus_key)

        def signed(member: MemberKeys) -> bytes:
            join = Join(invite.secret, member, ())
            return sign_join(keys, harness.table.chain_id, join)

        requests = {
            "is malformed": valid_request[:-1],
            "join request has an invalid signature": sign_join(
                keys, bytes(32), Join(invite.secret, valid, ())
            ),
            "trailing or repeated spaces": signed(
                msgspec.structs.replace(valid, nickname="el  na")
            ),
            "contains the unprintable character": signed(
                msgspec.structs.replace(valid, nickname="el\tna")
            ),
            "nowhere": make_join_request(harness, keys, invite, "elena", "nowhere"),
            r"\U0010ffff": make_join_request(harness, keys, invite, "elena", "\U0010ffff" * 80),
            "already uses this name": make_join_request(harness, keys, invite, "PLAYER 1"),
            "or these keys": signed(reused_consensus_key),
            "invalid or already in use": signed(invalid_key),
        }
        for reason, request in requests.items():
            assert reason in await harness.expect_refusal(keys, request)
        assert pending_summary(harness) == []
        # A valid request is refused if it arrives on a link with a different identity.
        assert "does not match the identity" in await harness.expect_refusal(other, valid_request)
        link = await harness.dial(other)
        await link.send([bytes((FrameType.STATUS,))])
        assert "not a join request" in refusal_reason(await receive_until_closed(link))
        # None of the refused requests has used up the invite.
        await harness.expect_waiting(keys, valid_request)


async def test_link_without_a_join_request_is_closed_after_the_timeout() -> None:
    async with serving(AdmissionHarness()) as harness:
        harness.invite()
        link = await harness.dial(NEWCOMERS[0])
        start = trio.current_time()
        with pytest.raises(LinkClosed):
            await link.receive()
        assert JOIN_TIMEOUT_SECONDS <= trio.current_time() - start < JOIN_TIMEOUT_SECONDS + 1
        assert harness.mesh_frames == [[]]


async def test_join_request_is_listed_while_newcomer_is_connected_and_shows_approvals() -> None:
    async with serving(AdmissionHarness()) as harness:
        invite, keys = harness.invite(), NEWCOMERS[0]
        request = make_join_request(harness, keys, invite, "elena", "127.0.0.1:7777")
        link = await harness.expect_waiting(keys, request)
        assert pending_summary(harness) == [("elena", 0, False)]
        assert [pending.join for pending in harness.server.pending_requests(0)] == [request]
        await link.aclose()
        await trio.sleep(1)
        assert pending_summary(harness) == []
        older, newer = (
            await harness.expect_waiting(keys, request),
            await harness.expect_waiting(keys, request),
        )
        await older.aclose()
        await trio.sleep(1)
        assert pending_summary(harness) == [("elena", 0, False)], "only the newest link counts"
        assert harness.pending_history == [["elena"], [], ["elena"], ["elena"]]
        harness.approve(keys, "elena", 1)
        assert pending_summary(harness) == [("elena", 1, False)]
        assert pending_summary(harness, me=1) == [("elena", 1, True)]
        assert harness.book.addresses_of(keys.identity.public_key) == ()
        progress = decode_as(await receive_next(newer, LobbyFrameType.WAITING), AwaitingApproval)
        assert progress == AwaitingApproval(1, 3)


@pytest.mark.trio(run=partial(run_in_virtual_time, seconds_max=2 * INVITE_SECONDS))
async def test_admitted_newcomer_receives_the_table_even_after_its_invite_expired() -> None:
    async with serving(AdmissionHarness()) as harness:
        invite, keys = harness.invite(), NEWCOMERS[0]
        request = make_join_request(harness, keys, invite, "elena", "127.0.0.1:7777")
        link = await harness.expect_waiting(keys, request)
        harness.approve(keys, "elena", 0, 1, 2)
        contacts = decode_as(await receive_next(link, LobbyFrameType.CONTACTS), Contacts)
        assert [entry.nickname for entry in contacts.entries] == [
            entry.nickname for entry in harness.membership.members
        ]
        assert contacts.entries[-1].addresses == ("127.0.0.1:7777",)
        assert pending_summary(harness) == []
        await link.aclose()
        await trio.sleep(INVITE_SECONDS)
        second_link = await harness.send_request(keys, request)
        assert (
            decode_as(await receive_next(second_link, LobbyFrameType.CONTACTS), Contacts)
            == contacts
        )
        assert harness.pending_history == [["elena"], []], (
            "a member's request is not listed as pending"
        )
        start = trio.current_time()
        await second_link.send([lobby_frame(LobbyFrameType.SAVED, b"\x80")])
        await receive_until_closed(second_link)
        assert trio.current_time() - start < 1, "the server closes the link after SAVED"
        # The newcomer's node starts, and the server passes its frames on to the mesh.
        node_link = await harness.dial(keys)
        status_frame = bytes((FrameType.STATUS,)) + b"hello"
        await node_link.send([status_frame])
        await receive_until_closed(node_link)
        assert harness.mesh_frames[-1] == [status_frame]


@pytest.mark.slow
async def test_newcomer_keeps_its_link_while_waiting_two_minutes_for_approval() -> None:
    async with serving(AdmissionHarness()) as harness:
        address = (str(harness.address),)
        invite, keys = (
            msgspec.structs.replace(harness.invite(), addresses=address),
            NEWCOMERS[0],
        )
        progress, saved = list[AwaitingApproval](), list[Admitted]()

        async def run_joiner() -> None:
            await join_running_table(
                keys, "elena", invite, ("127.0.0.1:7777",),
                on_wait=progress.append, save=saved.append, validate_params=lambda _params: None,
            )  # fmt: skip

        async with trio.open_nursery() as nursery:
            nursery.start_soon(run_joiner)
            await trio.sleep(120)
            assert (progress, harness.mesh_frames) == ([AwaitingApproval(0, 3)], [])
            harness.approve(keys, "elena", 0, 1, 2)
        [admitted] = saved
        assert admitted.table == harness.table


@pytest.mark.parametrize(
    "address",
    ["a" * HOST_CHARS_MAX + ":60000"]
    + ["[fe80::1%" + zone * 64 + "]:60000" for zone in ("a", "\U00010348")],
    ids=["name", "zone", "non-ASCII zone"],
)
async def test_largest_accepted_join_request_fits_in_an_admit_operation(
    address: str,
) -> None:
    """Otherwise the approving member would sign an operation that no node can decode.

    The largest requests have nicknames made of four-byte UTF-8 characters.
    """

    async with serving(AdmissionHarness()) as harness:
        invite, keys = harness.invite(), NEWCOMERS[0]
        request = make_join_request(harness, keys, invite, "\U00010348" * 24, *[address] * 8)
        if len(request) > JOIN_BYTES_MAX:
            assert "no IPv6 address in its brackets" in await harness.expect_refusal(keys, request)
        else:
            await harness.expect_waiting(keys, request)


async def test_long_member_list_is_sent_in_several_frames() -> None:
    harness = AdmissionHarness()
    members = [(bytes([i]) * 32, f"player {i}") for i in range(2 * CONTACTS_PER_FRAME + 1)]
    harness.book.set_members(members)
    *_, first, second, third = harness.server._handover_frames()
    parts = [decode_as(part[1:], Contacts) for part in (first, second, third)]
    assert [(part.count, part.first) for part in parts] == [(65, 0), (65, 32), (65, 64)]
    assert [entry.nickname for part in parts for entry in part.entries] == [
        name for _, name in members
    ]


async def test_server_expects_newcomers_from_first_invite_until_they_announce_an_address() -> None:
    harness = AdmissionHarness()
    expects, newcomer, genesis_member = harness.server.expects, NEWCOMERS[0], harness.keys[1]
    identity = newcomer.identity.public_key
    assert not expects(identity)
    harness.invite()
    assert expects(identity)
    assert not expects(genesis_member.identity.public_key), (
        "genesis members connect to the mesh directly"
    )
    harness.approve(newcomer, "elena", 0, 1, 2)
    assert expects(identity), "the admitted newcomer still has to download the table"
    harness.book.announce(newcomer.identity, ["127.0.0.1:7777"], 0)
    assert not expects(identity)
