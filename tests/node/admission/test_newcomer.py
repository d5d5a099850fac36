"""A newcomer verifies the table data that it receives from a member (PROTOCOL 15)."""

from collections.abc import Callable

import msgspec
import pytest

from consensus.crypto.signing import Domain, build_envelope, key_id, parse_envelope, sign_envelope
from consensus.encoding import decode_as, encode
from node.admission.join import MEMBER_TIMEOUT_SECONDS, Admitted, join_running_table
from node.admission.lobby_messages import (
    AwaitingApproval,
    Contacts,
    LobbyFrameType,
    TableMessage,
    lobby_frame,
)
from node.errors import OperatorError
from node.network.address_book import AddressEntry, PeerAddrs
from node.network.invite import Invite
from node.replica.genesis import Descriptor, chain_id_of
from tests.node.admission.lobbies import LinkHandler, listening, run_in_virtual_time, timed_outcome
from tests.node.admission.test_desk import NEWCOMERS, AdmissionHarness
from transport.link import Link

pytestmark = pytest.mark.trio(run=run_in_virtual_time)
NEWCOMER = NEWCOMERS[0]
replace = msgspec.structs.replace


class Handover:
    """The messages that an honest member sends to an admitted newcomer, for tests to corrupt."""

    def __init__(self) -> None:
        """Admit the newcomer as the fifth member of a table, and decode the resulting messages."""
        self.harness = AdmissionHarness()
        self.harness.approve(NEWCOMER, "elena", 0, 1, 2)
        descriptor, table, contacts = self.harness.server._handover_frames()
        self.descriptor = decode_as(descriptor[1:], Descriptor)
        self.table = decode_as(table[1:], TableMessage)
        self.contacts = decode_as(contacts[1:], Contacts)

    @property
    def entries(self) -> tuple[AddressEntry, ...]:
        return self.contacts.entries

    def frames(self, *contacts: Contacts) -> list[bytes]:
        """Return all frames in order. If `contacts` is given, it replaces the member list."""
        return [
            lobby_frame(LobbyFrameType.DESCRIPTOR, self.descriptor),
            lobby_frame(LobbyFrameType.TABLE, self.table),
            *(lobby_frame(LobbyFrameType.CONTACTS, part) for part in contacts or (self.contacts,)),
        ]

    def with_changed_entry(self, slot: int, **changes: object) -> list[bytes]:
        """Return all frames, with `changes` applied to the member list entry in `slot`."""
        entries = list(self.entries)
        entries[slot] = replace(entries[slot], **changes)
        return self.frames(replace(self.contacts, entries=tuple(entries)))


async def join_scripted_member(
    handover: Handover, *scripts: LinkHandler, params_error: str | None = None
) -> tuple[Admitted | OperatorError, list[Admitted], float]:
    """Join through a fake member that runs the next of `scripts` on each incoming link.

    Returns:
        The result or error, the data that the newcomer saved, and the duration in seconds.
    """
    saved, remaining = list[Admitted](), list(scripts)
    host, chain_id = handover.harness.keys[0], handover.harness.table.chain_id
    group = handover.harness.table.descriptor.group

    async def serve(link: Link) -> None:
        await link.receive()
        await remaining.pop(0)(link)

    async with listening(
        host, group, serve, lambda _: bool(remaining), chain_id=chain_id
    ) as address:
        invite = Invite(2, chain_id, host.identity.public_key, bytes(16), (str(address),), 0, group)
        outcome, seconds = await timed_outcome(
            join_running_table(
                NEWCOMER, "elena", invite, (), on_wait=lambda _: None, save=saved.append,
                validate_params=lambda _: params_error,
            )
        )  # fmt: skip
    return outcome, saved, seconds


def send_and_wait(*frames: bytes) -> LinkHandler:
    """Return a script that sends `frames` and waits for a response."""

    async def script(link: Link) -> None:
        await link.send(list(frames))
        await link.receive()

    return script


def send_and_close(*frames: bytes) -> LinkHandler:
    """Return a script that sends `frames` and disconnects."""

    async def script(link: Link) -> None:
        await link.send(list(frames))

    return script


def with_another_table(handover: Handover) -> list[bytes]:
    descriptor = replace(handover.descriptor, name="saturday")
    return [lobby_frame(LobbyFrameType.DESCRIPTOR, descriptor), *handover.frames()[1:]]


def with_missing_signature(handover: Handover) -> list[bytes]:
    table = replace(handover.table, accepts=handover.table.accepts[:-1])
    descriptor, _, contacts = handover.frames()
    return [descriptor, lobby_frame(LobbyFrameType.TABLE, table), contacts]


def without_the_newcomer(handover: Handover) -> list[bytes]:
    return handover.frames(Contacts(4, 0, handover.entries[:4]))


def with_announcement(handover: Handover, slot: int, signer: int, *addresses: str) -> list[bytes]:
    """Return all frames, with an announcement for `slot` that is signed by member `signer`."""
    key, descriptor = handover.harness.keys[signer].identity, handover.descriptor
    identity = handover.entries[slot].identity
    payload = encode(PeerAddrs(2**60, addresses))
    signed = parse_envelope(sign_envelope(key, Domain.PEER_ADDRS, chain_id_of(descriptor), payload))
    envelope = build_envelope(key_id(identity), payload, signed.signature)
    return handover.with_changed_entry(slot, announcement=envelope)


INVALID_HANDOVERS: dict[str, tuple[Callable[[Handover], list[bytes]], str]] = {
    "another table": (with_another_table, "a different table than the one in the invite"),
    "missing signature": (with_missing_signature, "sent an invalid table: "),
    "table without descriptor": (
        lambda h: h.frames()[1:],
        "the table arrived before its descriptor",
    ),
    "member list without table": (
        lambda h: [h.frames()[0], h.frames()[2]],
        "member list arrived out of order",
    ),
    "member list out of order": (
        lambda h: h.frames(Contacts(5, 1, h.entries[1:]), Contacts(5, 0, h.entries[:1])),
        "member list arrived out of order",
    ),
    "invalid nickname": (
        lambda h: h.with_changed_entry(4, nickname="el  na"),
        "invalid member list: nickname",
    ),
    "invalid address": (
        lambda h: h.with_changed_entry(4, addresses=("nowhere",)),
        "invalid member list: 'nowhere'",
    ),
    "genesis member with another name": (
        lambda h: h.with_changed_entry(1, nickname="mallory"),
        "omits genesis members",
    ),
    "genesis member with another key": (
        lambda h: h.with_changed_entry(1, identity=bytes(32)),
        "omits genesis members",
    ),
    "member in two slots": (
        lambda h: h.frames(Contacts(6, 0, (*h.entries, h.entries[1]))),
        "with a duplicate member",
    ),
    "without the newcomer": (without_the_newcomer, "omits you"),
    "malformed announcement": (
        lambda h: h.with_changed_entry(1, announcement=b"\x80"),
        "malformed address announcement",
    ),
    "announcement signed by another member": (
        lambda h: with_announcement(h, 1, 0, "127.0.0.1:7009"),
        "announcement signature does not verify",
    ),
    "announcement with invalid address": (
        lambda h: with_announcement(h, 0, 0, "nowhere"),
        "announcement has an invalid address: 'nowhere'",
    ),
    "unexpected frame type": (
        lambda _: [lobby_frame(LobbyFrameType.ROOM, b"\x80")],
        "sent a malformed message",
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("case", INVALID_HANDOVERS)
async def test_newcomer_rejects_invalid_table_data_and_saves_nothing(
    case: str,
) -> None:
    corrupt, expected_error = INVALID_HANDOVERS[case]
    handover = Handover()
    outcome, saved, _ = await join_scripted_member(handover, send_and_wait(*corrupt(handover)))
    assert isinstance(outcome, OperatorError)
    assert expected_error in str(outcome)
    assert saved == []


async def test_newcomer_does_not_save_a_table_with_unacceptable_game_parameters() -> None:
    handover = Handover()
    outcome, saved, _ = await join_scripted_member(
        handover, send_and_wait(*handover.frames()), params_error="invalid field payout"
    )
    assert isinstance(outcome, OperatorError)
    assert str(outcome) == "cannot accept the rules of 'friday': invalid field payout"
    assert saved == []


async def test_newcomer_accepts_an_announcement_signed_by_the_member_it_describes() -> None:
    handover = Handover()
    outcome, saved, _ = await join_scripted_member(
        handover, send_and_wait(*with_announcement(handover, 1, 1, "127.0.0.1:7009"))
    )
    assert saved == [outcome]


async def test_member_list_sent_in_parts_is_reassembled() -> None:
    handover = Handover()
    parts = Contacts(5, 0, handover.entries[:4]), Contacts(5, 4, handover.entries[4:])
    outcome, saved, _ = await join_scripted_member(
        handover, send_and_wait(*handover.frames(*parts))
    )
    assert saved == [outcome]
    assert isinstance(outcome, Admitted)
    assert outcome.entries == handover.entries


async def test_newcomer_redials_and_starts_over_if_the_link_breaks_during_the_download() -> None:
    handover = Handover()
    first = handover.frames(Contacts(5, 0, handover.entries[:3]))
    outcome, saved, _ = await join_scripted_member(
        handover, send_and_close(*first), send_and_wait(*handover.frames())
    )
    assert isinstance(outcome, Admitted)
    assert saved == [outcome]


@pytest.mark.slow
async def test_newcomer_redials_for_a_minute_if_told_to_await_approval_or_else_gives_up() -> None:
    waiting = lobby_frame(LobbyFrameType.WAITING, AwaitingApproval(0, 3))
    # Without a WAITING frame, the newcomer gives up at once.
    for frames, timeout in (
        ((waiting,), MEMBER_TIMEOUT_SECONDS),
        ((), 0),
    ):
        outcome, saved, seconds = await join_scripted_member(Handover(), send_and_close(*frames))
        assert isinstance(outcome, OperatorError)
        assert "no longer accepts this invite; ask for a new one" in str(outcome)
        assert timeout <= seconds < timeout + 10
        assert saved == []
