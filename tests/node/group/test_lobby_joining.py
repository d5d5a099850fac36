"""A real node follows an invite to a host that misbehaves (PROTOCOL 15.4 and 15.5)."""

import socket
from pathlib import Path

import pytest
import trio
from msgspec.structs import replace

from consensus.crypto.signing import Domain, build_envelope, key_id, parse_envelope, sign_envelope
from consensus.encoding import DecodeError, encode
from netsim.cluster.genesis import build_signed_table
from node.errors import OperatorError
from node.game.params import encode_params
from node.game.versions import NEWEST_RULES
from node.group.admission.refusals import REFUSAL_CODES, refusal_answer, refusal_text
from node.group.presence import Answer, Presence, Terms, parse_presence, presence_frame
from node.lifecycle.node import Joining
from node.network.address_book import AddressEntry, PeerAddrs
from node.network.invite import parse_invite
from node.network.invite_dialing import dial_inviter
from node.storage.table_file import SignedTable
from node.texts import Text
from tests.fuzz.links import COMPUTERS
from tests.node.group.groups import PARAMS, party
from tests.node.group.hostile_hosts import (
    GROUP,
    MAL,
    NONCE,
    TABLE,
    TERMS,
    Members,
    hostile_host,
    send_seat,
)
from tests.node.group.lobbies import KEYS
from transport.base import Address

pytestmark = pytest.mark.slow


def terms_with(**changes: object) -> Terms:
    return Terms("Friday", encode_params(replace(PARAMS, **changes)))


@pytest.mark.parametrize(
    ("terms", "reason"),
    [
        (Terms("Friday", b"junk"), "cannot be decoded"),
        (replace(TERMS, continues=bytes(32)), "continue another game"),
        (terms_with(buy_in=0), "at least 1"),
        (terms_with(rules=b"junk"), ""),
    ],
    ids=["junk", "continued game", "no buy-in", "unknown game"],
)
async def test_lobby_with_invalid_rules_is_left(tmp_path: Path, terms: Terms, reason: str) -> None:
    async with hostile_host(tmp_path) as host:
        await host.accept()
        await host.peer.send(hosted=(host.room(terms=terms),))
        error = await host.error()
        assert error.startswith("cannot play with these rules: ")
        assert reason in error


@pytest.mark.parametrize(
    "changes",
    [{"stacks": (1,)}, {"people": ("\x1b[J",)}, {"terms": replace(TERMS, name="\x1b[J")}],
    ids=["missing stack", "unprintable player", "unprintable table"],
)
async def test_invalid_room_closes_the_link_and_is_never_shown(
    tmp_path: Path, changes: dict[str, object]
) -> None:
    async with hostile_host(tmp_path) as host:
        await host.accept()
        await host.peer.send(hosted=(host.room(**changes),))
        await host.peer.closed.wait()
        assert host.bob.node.stage.value == Joining()


@pytest.mark.parametrize(
    "changes", [{"name": "Saturday"}, {"params": terms_with(buy_in=5).params}, {"group": NONCE}]
)
async def test_draft_that_differs_from_the_lobby_is_not_signed(
    tmp_path: Path, changes: dict[str, object]
) -> None:
    async with hostile_host(tmp_path) as host:
        await host.accept()
        await host.offer(replace(await host.draft(), **changes))
        await host.bob.lobby(lambda lobby: lobby.agreement.waiting_for == ("Mal",))
        assert not (await host.peer.hear()).consent[0].accept


async def test_only_a_fully_signed_table_is_stored_even_if_it_comes_on_a_new_link(
    tmp_path: Path,
) -> None:
    async with hostile_host(tmp_path) as host:
        await host.accept()
        record = (table := await host.signed_table()).record
        for invalid in (
            replace(record, accepts=record.accepts[:1]),
            replace(record, accepts=record.accepts[::-1]),
            replace(record, accepts=record.accepts[:1] * 2),
            replace(record, addresses=()),
            replace(record, addresses=(("nowhere",), ())),
            TABLE.record,
        ):
            await host.wait_until_handled(table=(invalid,))
            assert not host.bob.data_dir.table_ids()
            await host.peer.link.aclose()
            await host.accept()
        await host.peer.send(chain_id=table.chain_id, table=(record,))
        assert (await host.bob.view()).chain == table.chain_id.hex()


def announced(entry: AddressEntry, signer: int, address: str) -> AddressEntry:
    payload = encode(PeerAddrs(1, (address,)))
    envelope = sign_envelope(KEYS[signer].identity, Domain.PEER_ADDRS, TABLE.chain_id, payload)
    signature = parse_envelope(envelope).signature
    return replace(entry, announcement=build_envelope(key_id(entry.identity), payload, signature))


INVALID_MEMBERS: dict[str, tuple[Members, str]] = {
    "invalid name": (lambda mal, bob: (mal, replace(bob, nickname="B  b")), "list: nickname"),
    "invalid address": (lambda mal, bob: (replace(mal, addresses=("far",)), bob), "list: 'far'"),
    "renamed founder": (lambda mal, bob: (replace(mal, nickname="Ann"), bob), "omits"),
    "replaced founder": (lambda mal, bob: (replace(mal, identity=bytes(32)), bob), "omits"),
    "repeated member": (lambda mal, bob: (mal, bob, mal), "repeats someone"),
    "without the newcomer": (lambda mal, _: (mal,), "omits you"),
    "junk announcement": (lambda mal, bob: (replace(mal, announcement=b"\x80"), bob), "malformed"),
    "forged announcement": (lambda mal, bob: (announced(mal, 1, "127.0.0.1:9"), bob), "signature"),
    "announced junk": (lambda mal, bob: (announced(mal, 0, "far"), bob), "invalid address"),
}


@pytest.mark.parametrize("case", INVALID_MEMBERS)
async def test_newcomer_stores_nothing_with_an_invalid_member_list(
    tmp_path: Path, case: str
) -> None:
    members, reason = INVALID_MEMBERS[case]
    async with hostile_host(tmp_path) as host:
        await send_seat(host, TABLE.record, members)
        assert reason in await host.error()


EARLY_ROLL = encode_params(replace(PARAMS, betting_min_ms=20_000, betting_max_ms=10_000))


@pytest.mark.parametrize(
    ("table", "reason"),
    [
        (replace(TABLE.record, accepts=()), "sent an invalid table"),
        (build_signed_table([MAL], TERMS.params).record, "a table of another group"),
        (build_signed_table([MAL], b"junk", nonce=GROUP).record, "cannot play with these rules"),
        (build_signed_table([MAL], EARLY_ROLL, nonce=GROUP).record, "betting_max_ms is"),
    ],
    ids=["unsigned", "another group", "invalid rules", "invalid timers"],
)
async def test_newcomer_stores_no_invalid_table(
    tmp_path: Path, table: SignedTable, reason: str
) -> None:
    async with hostile_host(tmp_path) as host:
        await send_seat(host, table, lambda *entries: entries)
        assert reason in await host.error()


async def test_newcomer_stores_a_valid_table_but_trusts_nobody_for_that(tmp_path: Path) -> None:
    async with hostile_host(tmp_path) as host:
        await send_seat(
            host, TABLE.record, lambda mal, bob: (announced(mal, 0, "127.0.0.1:9"), bob)
        )
        await host.bob.node.stage.wait_for(lambda stage: not isinstance(stage, Joining))
        table = await host.bob.node.at_table()
        assert table.runtime.book.addresses_of(MAL.identity.public_key) == ("127.0.0.1:9",)
        assert table.group.roster.entries == ()


async def test_refusal_is_shown_without_control_characters(tmp_path: Path) -> None:
    async with hostile_host(tmp_path) as host:
        await host.accept()
        await host.peer.send(answer=(Answer(refusal="no\x1b[J\nway", code="copy_found"),))
        error = await host.error()
        assert error.startswith("Mal's computer refused: no")
        assert error.isprintable()


@pytest.mark.parametrize("code", sorted(REFUSAL_CODES))
def test_ordinary_refusal_arrives_as_a_code_with_its_values(code: str) -> None:
    reason = Text(code, {"host": "Ann", "name": "Ben", "count": 4})
    assert refusal_text(refusal_answer(reason), "Ann") == reason
    assert str(refusal_text(Answer(refusal="no", code=code), "Mal")).endswith(".")


def test_name_in_a_refusal_must_be_valid() -> None:
    answer = Answer(refusal="no", code="join_declined", name=("\x1b[J",))
    frame = presence_frame(Presence(COMPUTERS[0], answer=(answer,)))
    with pytest.raises(DecodeError, match="unprintable"):
        parse_presence(frame, COMPUTERS[0].identity)


@pytest.mark.parametrize("closes_links", [False, True])
async def test_joiner_gives_up_on_a_host_that_never_answers(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, closes_links: bool
) -> None:
    monkeypatch.setattr("node.group.roles.joiner.ANSWER_SECONDS", 1)
    async with hostile_host(tmp_path) as host:
        host.closes_links = closes_links
        with trio.fail_after(20):
            assert "did not respond" in await host.error()


@pytest.mark.parametrize("has_signed", [False, True])
async def test_joiner_gives_up_on_a_host_that_does_not_return_to_its_lobby(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_signed: bool
) -> None:
    monkeypatch.setattr("node.group.roles.joiner.ASLEEP_SECONDS", 3)
    async with hostile_host(tmp_path) as host:
        await host.accept()
        await (host.signed_table() if has_signed else host.draft())
        left_at = trio.current_time()
        host.listener_scope.cancel()
        assert "the host left" in await host.error()
        assert trio.current_time() - left_at >= 3


async def test_joiner_keeps_dialing_a_host_that_stops_responding(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.group.roles.joiner.ASLEEP_SECONDS", 3)
    async with hostile_host(tmp_path) as host:
        await host.accept()
        await host.draft()
        monkeypatch.setattr(host.peer.link, "_ping", trio.sleep_forever)
        await host.peer.closed.wait()
        asleep_at = trio.current_time()
        host.listener_scope.cancel()
        assert "the host left" in await host.error()
        assert trio.current_time() - asleep_at > 2


async def test_only_the_key_in_the_invite_is_accepted_and_a_silent_address_is_passed_over(
    tmp_path: Path,
) -> None:
    async with party(tmp_path) as group:
        invite = parse_invite(await (await group.player("Ann")).host())
        with pytest.raises(OperatorError, match="not on the roster"):
            await dial_inviter(MAL, replace(invite, host=KEYS[1].identity.public_key), None, None)
        with pytest.raises(OperatorError, match="playing with another group"):
            await dial_inviter(MAL, replace(invite, group=GROUP), None, None)
        with socket.create_server(("127.0.0.1", 0)) as silent:
            addresses = (str(Address(*silent.getsockname())), *invite.addresses)
            link = await dial_inviter(MAL, replace(invite, addresses=addresses), None, None)
            await link.aclose()


async def test_redialing_ends_once_the_two_have_different_rules(tmp_path, monkeypatch):
    async with hostile_host(tmp_path) as host:
        await host.accept()
        await host.wait_until_handled()
        monkeypatch.setattr("node.storage.keystore.VERSION", (NEWEST_RULES - 1, 0, 1, 0))
        await host.peer.link.aclose()
        with trio.fail_after(10):
            assert "update yours" in await host.error()


async def test_running_table_that_the_player_has_left_is_refused(tmp_path):
    async with hostile_host(tmp_path) as host:
        marker = host.bob.data_dir.table_dir(TABLE.chain_id).superseded
        marker.parent.mkdir(parents=True)
        marker.touch()
        await send_seat(host, TABLE.record, lambda mal, bob: (mal, bob))
        with trio.fail_after(10):
            assert "a table that you left" in await host.bob.error()
