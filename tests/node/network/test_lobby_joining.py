"""PROTOCOL 15, the joiner: what no host can do, and what a broken link costs."""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import TypeAlias

import msgspec
import pytest
import trio

from consensus.crypto.signing import parse_envelope
from consensus.encoding import decode_as
from node.errors import OperatorError
from node.network.invite import Invite, format_invite
from node.network.join import HOST_AWAY_SECONDS, VISIT_SECONDS, join
from node.network.lobby_messages import (
    HANDOVER_SECONDS,
    JOIN_SECONDS,
    LobbyFrameType,
    LobbyRefusal,
    LobbyView,
    RoomMessage,
    Saved,
    TableMessage,
)
from node.replica.genesis import (
    Descriptor,
    Join,
    MemberKeys,
    build_descriptor,
    chain_id_of,
    lobby_id_of,
)
from node.storage.table_file import Table, member_of, sign_accept
from tests.node.network.lobbies import (
    HERE,
    KEYS,
    PARAMS,
    came_of,
    frame,
    frames_of,
    listening,
    next_of,
    run,
)
from transport.base import Address
from transport.link import PING_SECONDS, SILENCE_SECONDS, Link

pytestmark = pytest.mark.trio(run=partial(run, seconds_max=2 * HOST_AWAY_SECONDS))

# What hosts may try.


class CrookedHost:
    """Says to a guest whatever a test wants, with the keys of a real host."""

    def __init__(self, script: "Script") -> None:
        """Run `script` for every guest after its Join."""
        self.script = script
        self.own = member_of(KEYS[0], "host")
        self.nonce = bytes(16)
        self.lobby_id = lobby_id_of(self.own.identity, "friday", self.nonce, 2, PARAMS)
        self.address = HERE
        self.closing = trio.CancelScope()
        self.rooms: list[LobbyView] = []
        self.saved: list[Table] = []

    def show(self, room: LobbyView) -> None:
        """Note what the guest is shown; from the time that it finds no host there is none."""
        self.rooms.append(room)
        if not room.seats:
            self.closing.cancel()

    async def serve(self, link: Link) -> None:
        """Read the Join and run the script."""
        (first, *_) = await link.receive()
        payload = parse_envelope(first[1:]).payload
        await self.script(self, link, decode_as(payload, Join))

    def invite(self) -> str:
        """Return an invite to this lobby."""
        parts = (1, self.lobby_id, self.own.identity, bytes(16), (str(self.address),), 0)
        return format_invite(Invite(*parts))

    def terms(self, *members: MemberKeys, **changes: object) -> Descriptor:
        """Return terms with these members, some of them changed."""
        honest = build_descriptor("friday", self.nonce, members, PARAMS)
        return msgspec.structs.replace(honest, **changes)

    async def join(self) -> Table:
        """Join this lobby as person 1."""
        return await join(
            KEYS[1], "guest", self.invite(), [Address("127.0.0.1", 7001)],
            on_change=self.show, save=self.saved.append,
        )  # fmt: skip


Script: TypeAlias = Callable[[CrookedHost, Link, Join], Awaitable[None]]


async def join_crooked(script: Script) -> tuple[Table | OperatorError, float, CrookedHost]:
    """Join a lobby run by `script`; return what came of it and after how many seconds."""
    crooked = CrookedHost(script)
    async with listening(
        KEYS[0], crooked.lobby_id, crooked.serve, closing=crooked.closing
    ) as crooked.address:
        outcome, seconds = await came_of(crooked.join())
    return outcome, seconds, crooked


async def offer(link: Link, terms: Descriptor) -> bytes:
    """Send terms and return the guest's consent."""
    await link.send([frame(LobbyFrameType.DESCRIPTOR, terms)])
    return await next_of(link, LobbyFrameType.ACCEPT)


STRANGER = member_of(KEYS[2], "stranger")
replace = msgspec.structs.replace
WRONG_TERMS: dict[str, Callable[[CrookedHost, MemberKeys], Descriptor]] = {
    "another name": lambda host, guest: host.terms(host.own, guest, name="saturday"),
    "another nonce": lambda host, guest: host.terms(host.own, guest, nonce=bytes([1]) * 16),
    "another game": lambda host, guest: host.terms(host.own, guest, params=b"other"),
    "fewer voters": lambda host, guest: host.terms(host.own, guest, validators=(0,)),
    "seats in another order": lambda host, guest: host.terms(host.own, guest, seats=(1, 0)),
    "without this seat": lambda host, _: host.terms(host.own, STRANGER),
    "another consensus key": lambda host, guest: host.terms(
        host.own, replace(guest, consensus_key=STRANGER.consensus_key)
    ),
    "another dealing key": lambda host, guest: host.terms(
        host.own, replace(guest, dealing_key=STRANGER.dealing_key)
    ),
    "another nickname": lambda host, guest: host.terms(host.own, replace(guest, nickname="other")),
    "without the host": lambda host, guest: host.terms(guest, STRANGER),
    "more seats": lambda host, guest: host.terms(host.own, guest, STRANGER),
    "fewer seats": lambda host, guest: host.terms(guest),
    "a twin": lambda host, guest: host.terms(guest, guest),
}


@pytest.mark.parametrize("what", WRONG_TERMS)
async def test_terms_that_are_not_those_of_the_invite_are_not_signed(what: str) -> None:
    async def script(crooked: CrookedHost, link: Link, asked: Join) -> None:
        await offer(link, WRONG_TERMS[what](crooked, asked.member))
        raise AssertionError("the guest signed")

    outcome, _, crooked = await join_crooked(script)
    assert isinstance(outcome, OperatorError)
    assert "terms" in str(outcome)
    assert crooked.saved == []


def agreed(terms: Descriptor, accept: bytes) -> TableMessage:
    """Return the table of a host and a guest, whose consent is `accept`."""
    guest = KEYS[1].identity.public_key
    accepts = [
        accept if member.identity == guest else sign_accept(KEYS[0], terms)
        for member in terms.members
    ]
    return TableMessage(chain_id_of(terms), tuple(accepts), ((), ()))


WRONG_TABLES: dict[str, Callable[[TableMessage], TableMessage]] = {
    "other chain": lambda table: replace(table, chain_id=bytes(32)),
    "one consent": lambda table: replace(table, accepts=table.accepts[:1]),
    "consents swapped": lambda table: replace(table, accepts=table.accepts[::-1]),
    "consent twice": lambda table: replace(table, accepts=(table.accepts[1],) * 2),
    "no addresses": lambda table: replace(table, addresses=()),
    "a wrong address": lambda table: replace(table, addresses=(("nowhere",), ())),
}


@pytest.mark.parametrize("what", WRONG_TABLES)
async def test_a_table_that_not_all_agreed_to_is_not_saved(what: str) -> None:
    async def script(crooked: CrookedHost, link: Link, asked: Join) -> None:
        terms = crooked.terms(crooked.own, asked.member)
        table = WRONG_TABLES[what](agreed(terms, await offer(link, terms)))
        await link.send([frame(LobbyFrameType.TABLE, table)])
        await frames_of(link)

    outcome, _, crooked = await join_crooked(script)
    assert isinstance(outcome, OperatorError)
    assert "table" in str(outcome)
    assert crooked.saved == []


async def test_a_host_that_offers_two_tables_cannot_start_either_alone() -> None:
    # Guest 1 signs one set of terms. The other table needs its consent too, and has none.
    async def script(crooked: CrookedHost, link: Link, asked: Join) -> None:
        terms = crooked.terms(crooked.own, asked.member)
        await offer(link, terms)
        other = crooked.terms(member_of(KEYS[0], "Host"), asked.member)
        accept = sign_accept(KEYS[0], other)
        message = TableMessage(chain_id_of(terms), (accept, accept), ((), ()))
        await link.send([frame(LobbyFrameType.TABLE, message)])
        await frames_of(link)

    outcome, _, crooked = await join_crooked(script)
    assert isinstance(outcome, OperatorError)
    assert "does not verify" in str(outcome)
    assert crooked.saved == []


WRONG_MESSAGES = {
    "table first": (frame(LobbyFrameType.TABLE, TableMessage(bytes(32), (), ())), "another table"),
    "room garbage": (frame(LobbyFrameType.ROOM, b"\x01"), "cannot be read"),
    "room names": (frame(LobbyFrameType.ROOM, RoomMessage(2, ("\x1b[2J",))), "wrong room"),
    "terms garbage": (frame(LobbyFrameType.DESCRIPTOR, b"\xa0"), "cannot be read"),
    "unknown": (b"\xff", "message number 255"),
    "a guest's": (frame(LobbyFrameType.SAVED, Saved(bytes(32))), "message number 35"),
    "long": (bytes((LobbyFrameType.TABLE,)) + bytes(70_000), "70001 bytes"),
    "refusal": (
        frame(LobbyFrameType.REFUSED, LobbyRefusal("go\x1b[2J away\n")),
        "refuses: go[2J away",
    ),
    "long refusal": (
        frame(LobbyFrameType.REFUSED, b"\x81\x79\x01\x00" + b"x" * 256),
        "cannot be read",
    ),
}


@pytest.mark.parametrize("which", WRONG_MESSAGES)
async def test_a_message_that_does_not_belong_ends_the_visit_with_a_reason(which: str) -> None:
    message, words = WRONG_MESSAGES[which]

    async def script(_crooked: CrookedHost, link: Link, _asked: Join) -> None:
        await link.send([message])
        await frames_of(link)

    outcome, took, crooked = await join_crooked(script)
    assert isinstance(outcome, OperatorError)
    assert words in str(outcome)
    assert took < 1
    assert crooked.saved == []


async def test_a_host_that_never_answers_is_left_after_ten_seconds_though_it_pings() -> None:
    async def script(_crooked: CrookedHost, link: Link, _asked: Join) -> None:
        while True:
            await link._write([b""])
            await trio.sleep(PING_SECONDS)

    outcome, took, _ = await join_crooked(script)
    assert "does not answer" in str(outcome)
    assert took == pytest.approx(JOIN_SECONDS, abs=1)


async def test_a_host_that_goes_silent_is_noticed_and_dialled_for_ten_minutes() -> None:
    async def script(_crooked: CrookedHost, link: Link, asked: Join) -> None:
        await link.send([frame(LobbyFrameType.ROOM, RoomMessage(2, (asked.member.nickname,)))])
        await trio.sleep_forever()

    outcome, took, crooked = await join_crooked(script)
    assert "the host does not answer" in str(outcome)
    assert HOST_AWAY_SECONDS <= took - SILENCE_SECONDS < HOST_AWAY_SECONDS + 20
    assert crooked.rooms == [LobbyView("", 2, ("guest",)), LobbyView("", 0, ())]


async def test_a_guest_that_the_host_took_for_gone_sits_down_again_each_time() -> None:
    visits: list[bytes] = []

    async def script(crooked: CrookedHost, link: Link, asked: Join) -> None:
        await link.send([frame(LobbyFrameType.ROOM, RoomMessage(2, ("host",)))])
        visits.append(link.peer)
        if len(visits) < 4:
            with trio.move_on_after(VISIT_SECONDS + 1):
                await frames_of(link)
            return  # the guest sleeps, and the host waits no longer
        terms = crooked.terms(crooked.own, asked.member)
        table = agreed(terms, await offer(link, terms))
        await link.send([frame(LobbyFrameType.TABLE, table)])
        assert await next_of(link, LobbyFrameType.SAVED)

    outcome, _, _ = await join_crooked(script)
    assert isinstance(outcome, Table)


async def test_a_host_that_dies_before_the_terms_ends_the_visit_at_once() -> None:
    async def script(_crooked: CrookedHost, link: Link, _asked: Join) -> None:
        await link.send([frame(LobbyFrameType.ROOM, RoomMessage(2, ("host",)))])

    outcome, took, _ = await join_crooked(script)
    assert "the host left before the table started" in str(outcome)
    assert took < 1


async def test_a_host_that_dies_with_the_consent_is_dialled_for_ten_seconds_and_no_longer() -> None:
    async def script(crooked: CrookedHost, link: Link, asked: Join) -> None:
        await offer(link, crooked.terms(crooked.own, asked.member))

    outcome, took, crooked = await join_crooked(script)
    assert "the host left before the table started" in str(outcome)
    assert HANDOVER_SECONDS - 1 <= took <= HANDOVER_SECONDS + 2
    assert crooked.saved == []


async def test_a_host_that_is_gone_for_good_after_the_consent_is_given_up() -> None:
    async def script(crooked: CrookedHost, link: Link, asked: Join) -> None:
        await offer(link, crooked.terms(crooked.own, asked.member))
        crooked.closing.cancel()

    outcome, took, _ = await join_crooked(script)
    assert "the host does not answer" in str(outcome)
    assert HANDOVER_SECONDS - 1 <= took <= HANDOVER_SECONDS + 2


async def test_a_link_that_breaks_during_the_handover_costs_nothing() -> None:
    visits: list[bytes] = []

    async def script(crooked: CrookedHost, link: Link, asked: Join) -> None:
        terms = crooked.terms(crooked.own, asked.member)
        if not visits:
            visits.append(await offer(link, terms))
            return
        await link.send([frame(LobbyFrameType.TABLE, agreed(terms, visits[0]))])
        assert await next_of(link, LobbyFrameType.SAVED)

    outcome, took, crooked = await join_crooked(script)
    assert isinstance(outcome, Table)
    assert crooked.saved == [outcome]
    assert took < HANDOVER_SECONDS


async def test_an_invite_leads_to_its_host_only() -> None:
    async def script(_crooked: CrookedHost, _link: Link, _asked: Join) -> None:
        raise AssertionError("the guest came in")

    crooked = CrookedHost(script)
    async with listening(KEYS[3], crooked.lobby_id, crooked.serve) as crooked.address:
        with pytest.raises(OperatorError, match="not on the roster"):
            await crooked.join()
