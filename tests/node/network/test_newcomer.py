"""PROTOCOL 15: what a newcomer believes of the member that hands it a table that plays."""

from collections.abc import Callable

import msgspec
import pytest

from consensus.crypto.signing import Domain, build_envelope, key_id, parse_envelope, sign_envelope
from consensus.encoding import decode_as, encode
from node.errors import OperatorError
from node.network.address_book import AddressEntry, PeerAddrs
from node.network.invite import Invite
from node.network.join import GIVE_UP_SECONDS, Admitted, ask_to_join
from node.network.lobby_messages import (
    AwaitingApproval,
    Contacts,
    LobbyFrameType,
    TableMessage,
    lobby_frame,
)
from node.replica.genesis import Descriptor, chain_id_of
from tests.node.network.lobbies import Serve, came_of, listening, run
from tests.node.network.test_admission import STRANGERS, Entrance
from transport.link import Link

pytestmark = pytest.mark.trio(run=run)
NEWCOMER = STRANGERS[0]
replace = msgspec.structs.replace


class Handover:
    """What an honest member hands over to the newcomer, in pieces to be bent."""

    def __init__(self) -> None:
        """Let it be the fifth member of a table."""
        self.entrance = Entrance()
        self.entrance.approve(NEWCOMER, "elena", 0, 1, 2)
        terms, table, contacts = self.entrance.reception._handover()
        self.terms = decode_as(terms[1:], Descriptor)
        self.table = decode_as(table[1:], TableMessage)
        self.contacts = decode_as(contacts[1:], Contacts)

    @property
    def known(self) -> tuple[AddressEntry, ...]:
        return self.contacts.known

    def frames(self, *contacts: Contacts) -> list[bytes]:
        """Return everything in order, with other contacts if some are given."""
        return [
            lobby_frame(LobbyFrameType.DESCRIPTOR, self.terms),
            lobby_frame(LobbyFrameType.TABLE, self.table),
            *(lobby_frame(LobbyFrameType.CONTACTS, one) for one in contacts or (self.contacts,)),
        ]

    def with_known(self, at: int, **changes: object) -> list[bytes]:
        """Return everything with one member of the list changed."""
        bent = list(self.known)
        bent[at] = replace(bent[at], **changes)
        return self.frames(replace(self.contacts, known=tuple(bent)))


async def asked(
    handover: Handover, *scripts: Serve, problem: str | None = None
) -> tuple[Admitted | OperatorError, list[Admitted], float]:
    """Ask a member that runs one script after the other, a link each; return what came of it.

    With it come what was saved and how many seconds it took.
    """
    saved, left = list[Admitted](), list(scripts)
    host, chain_id = handover.entrance.keys[0], handover.entrance.table.chain_id

    async def serve(link: Link) -> None:
        await link.receive()
        await left.pop(0)(link)

    async with listening(host, chain_id, serve, lambda _: bool(left)) as address:
        invite = Invite(2, chain_id, host.identity.public_key, bytes(16), (str(address),), 0)
        outcome, seconds = await came_of(
            ask_to_join(
                NEWCOMER, "elena", invite, (), on_wait=lambda _: None, save=saved.append,
                validate_params=lambda _: problem,
            )
        )  # fmt: skip
    return outcome, saved, seconds


def saying(*frames: bytes) -> Serve:
    """Return the script of a member that says this and hears the answer."""

    async def script(link: Link) -> None:
        await link.send(list(frames))
        await link.receive()

    return script


def leaving(*frames: bytes) -> Serve:
    """Return the script of a member that says this and is gone."""

    async def script(link: Link) -> None:
        await link.send(list(frames))

    return script


def another_table(handover: Handover) -> list[bytes]:
    terms = replace(handover.terms, name="saturday")
    return [lobby_frame(LobbyFrameType.DESCRIPTOR, terms), *handover.frames()[1:]]


def a_consent_missing(handover: Handover) -> list[bytes]:
    table = replace(handover.table, accepts=handover.table.accepts[:-1])
    terms, _, contacts = handover.frames()
    return [terms, lobby_frame(LobbyFrameType.TABLE, table), contacts]


def without_the_newcomer(handover: Handover) -> list[bytes]:
    return handover.frames(Contacts(4, 0, handover.known[:4]))


def announced(handover: Handover, at: int, signer: int, *addresses: str) -> list[bytes]:
    """Return everything, with what one member is said to say of itself, by the signature of one."""
    key, terms = handover.entrance.keys[signer].identity, handover.terms
    identity = handover.known[at].identity
    payload = encode(PeerAddrs(2**60, addresses))
    said = parse_envelope(sign_envelope(key, Domain.PEER_ADDRS, chain_id_of(terms), payload))
    envelope = build_envelope(key_id(identity), payload, said.signature)
    return handover.with_known(at, said=envelope)


LIES: dict[str, tuple[Callable[[Handover], list[bytes]], str]] = {
    "another table": (another_table, "another table than that of the invite"),
    "a consent is missing": (a_consent_missing, "sent a wrong table: "),
    "a table without terms": (lambda h: h.frames()[1:], "a table before its terms"),
    "members without a table": (
        lambda h: [h.frames()[0], h.frames()[2]],
        "members out of order",
    ),
    "members out of order": (
        lambda h: h.frames(Contacts(5, 1, h.known[1:]), Contacts(5, 0, h.known[:1])),
        "members out of order",
    ),
    "a name that cannot be shown": (
        lambda h: h.with_known(4, nickname="el  na"),
        "wrong list of members: nickname",
    ),
    "an address that is none": (
        lambda h: h.with_known(4, addresses=("nowhere",)),
        "wrong list of members: 'nowhere'",
    ),
    "a founder under another name": (
        lambda h: h.with_known(1, nickname="mallory"),
        "without those of the terms",
    ),
    "a founder with another key": (
        lambda h: h.with_known(1, identity=bytes(32)),
        "without those of the terms",
    ),
    "a member at two places": (
        lambda h: h.frames(Contacts(6, 0, (*h.known, h.known[1]))),
        "one of them twice",
    ),
    "without the newcomer": (without_the_newcomer, "without this one"),
    "an announcement that is none": (
        lambda h: h.with_known(1, said=b"\x80"),
        "announcement that does not parse",
    ),
    "an announcement by another": (
        lambda h: announced(h, 1, 0, "127.0.0.1:7009"),
        "announcement whose signature does not verify",
    ),
    "an announcement of no address": (
        lambda h: announced(h, 0, 0, "nowhere"),
        "announcement of an address that is none: 'nowhere'",
    ),
    "something else": (lambda _: [lobby_frame(LobbyFrameType.ROOM, b"\x80")], "cannot be read"),
}


@pytest.mark.parametrize("lie", LIES)
async def test_a_member_that_lies_about_its_table_is_not_believed_and_nothing_is_saved(
    lie: str,
) -> None:
    bend, sentence = LIES[lie]
    handover = Handover()
    outcome, saved, _ = await asked(handover, saying(*bend(handover)))
    assert isinstance(outcome, OperatorError)
    assert sentence in str(outcome)
    assert saved == []


async def test_terms_that_nobody_should_play_by_are_not_saved() -> None:
    handover = Handover()
    outcome, saved, _ = await asked(handover, saying(*handover.frames()), problem="a field of lies")
    assert isinstance(outcome, OperatorError)
    assert str(outcome) == "the terms of 'friday': a field of lies"
    assert saved == []


async def test_what_a_member_says_of_itself_is_believed_by_its_signature() -> None:
    handover = Handover()
    outcome, saved, _ = await asked(handover, saying(*announced(handover, 1, 1, "127.0.0.1:7009")))
    assert saved == [outcome]


async def test_a_list_in_parts_is_whole_with_the_last_one() -> None:
    handover = Handover()
    parts = Contacts(5, 0, handover.known[:4]), Contacts(5, 4, handover.known[4:])
    outcome, saved, _ = await asked(handover, saying(*handover.frames(*parts)))
    assert saved == [outcome]
    assert isinstance(outcome, Admitted)
    assert outcome.known == handover.known


async def test_a_link_that_breaks_in_the_middle_costs_what_it_had_brought_and_no_more() -> None:
    handover = Handover()
    first = handover.frames(Contacts(5, 0, handover.known[:3]))
    outcome, saved, _ = await asked(handover, leaving(*first), saying(*handover.frames()))
    assert isinstance(outcome, Admitted)
    assert saved == [outcome]


async def test_a_member_that_lets_nobody_in_any_more_is_given_up_after_a_minute() -> None:
    waiting = lobby_frame(LobbyFrameType.WAITING, AwaitingApproval(0, 3))
    for said, patience in (
        ((waiting,), GIVE_UP_SECONDS),
        ((), 0),
    ):  # whom it never told to wait does not
        outcome, saved, seconds = await asked(Handover(), leaving(*said))
        assert isinstance(outcome, OperatorError)
        assert "lets nobody in with this invite: ask for a new one" in str(outcome)
        assert patience <= seconds < patience + 10
        assert saved == []
