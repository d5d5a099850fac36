"""A real node's lobby and table, and computers that ask or misbehave there (PROTOCOL 15.3)."""

from pathlib import Path

import pytest
import trio
from msgspec.structs import replace

from consensus.crypto.signing import key_id
from node.control.requests import AgreeToLobby, DecideRequest, RemovePlayer, StartGame
from node.errors import OperatorError
from node.game.params import JoinRule, encode_params
from node.group.admission.policy import WAITING_MAX
from node.group.admission.request_queue import Pool
from node.group.notices import WARNINGS_MAX
from node.group.presence import Consent, Presence, SignedRequest, parse_presence
from node.group.roster import Entry
from node.lifecycle.node import NodeOptions
from node.network.frames import ServiceFrame
from node.network.invite import parse_invite
from node.replica.genesis import MEMBERS_MAX, Join
from node.replica.membership import Admit, SetLocked
from node.storage.keystore import Keys
from node.storage.table_file import member_of, sign_accept, sign_join
from tests.english import english
from tests.harness.ports import occupy
from tests.node.group.groups import (
    PARAMS,
    PLAN,
    Player,
    open_lobby_or_table,
    party,
    start,
    together,
)
from tests.node.group.lobbies import KEYS, RawPeer, visit
from tests.node.nodes import until
from transport.endpoint import NON_MEMBER_LINKS_MAX

pytestmark = pytest.mark.slow

at_each_place = pytest.mark.parametrize("has_started", [False, True], ids=["lobby", "table"])


async def waiting(player: Player) -> list[str]:
    return [request.name for request in (await player.node.driver()).requests.pending()]


def assert_has_seen_nothing(peer: RawPeer, removed: tuple[bytes, ...] = ()) -> None:
    for frame in peer.frames:
        assert frame[0] == ServiceFrame.PRESENCE
        presence = parse_presence(frame, peer.link.peer)
        bare = Presence(replace(presence.sender, addresses=()), removed=removed)
        assert replace(presence, answer=(), serial=0) == bare
        assert not any(answer.members for answer in presence.answer)


@at_each_place
async def test_stranger_sees_nothing_and_keeps_no_link(tmp_path: Path, has_started: bool) -> None:
    async with party(tmp_path) as group:
        ann, invite = await open_lobby_or_table(group, has_started=has_started)
        idle = await visit(group.nursery, invite, "Idle")
        await idle.send()
        for secret in (b"", b"x" * 16):
            peer = await visit(group.nursery, invite, "Mal")
            assert "no longer valid" in await peer.ask(replace(invite, secret=secret))
            await peer.closed.wait()
            assert_has_seen_nothing(peer)
        await idle.closed.wait()
        assert_has_seen_nothing(idle)
        assert await waiting(ann) == []


@at_each_place
async def test_stranger_cannot_claim_to_see_a_copy(tmp_path: Path, has_started: bool) -> None:
    async with party(tmp_path) as group:
        ann, invite = await open_lobby_or_table(group, has_started=has_started)
        mal = await visit(group.nursery, invite, "Mal")
        await mal.send(requests=(mal.request(invite),), secret=invite.secret, sees_copy=1)
        await mal.hear(lambda presence: presence.answer)
        assert not ann.node.notices.copy_warning


async def test_known_computer_that_claims_to_see_a_copy_only_causes_a_warning_in_its_name(
    tmp_path: Path,
) -> None:
    async with party(tmp_path) as group:
        ann, invite = await open_lobby_or_table(group, has_started=True)
        mal, opened, keys = await visit(group.nursery, invite, "Mal"), ann.node.group, ann.node.keys
        assert opened is not None
        opened.set_roster(opened.roster.approve([Entry(mal.own.identity, "Mal")]))
        driver = await ann.node.driver()
        await mal.send(sees_copy=1)
        await driver.stepped.wait_for(
            lambda _: "Mal's computer" in english(ann.node.notices.copy_warning)
        )
        await mal.send()
        await driver.stepped.wait_for(lambda _: not ann.node.notices.warnings)
        assert (ann.node.keys, await ann.node.driver()) == (keys, driver)


@at_each_place
async def test_invite_holder_with_copied_keys_hides_no_warning_and_blames_no_player(
    tmp_path: Path, has_started: bool
) -> None:
    async with party(tmp_path) as group:
        ann, invite = await open_lobby_or_table(group, has_started=has_started)
        ann.node.notices.warn("real")
        for name in ("Ann", *(f"p{number}" for number in range(WARNINGS_MAX))):
            for program in (b"first", b"second", b"first"):
                keys = Keys(name.encode().ljust(32), link_salt=program)
                peer = await visit(group.nursery, invite, name, keys)
                await peer.ask(invite)
        real, copied = ann.node.notices.warnings
        assert (real, str(copied).partition(",")[0]) == ("real", "Two computers are playing as p0")


@at_each_place
async def test_removed_key_and_strangers_keep_no_invited_computer_out(
    tmp_path: Path, has_started: bool
) -> None:
    async with party(tmp_path) as group:
        ann, invite = await open_lobby_or_table(group, has_started=has_started)
        opened = (await ann.node.driver()).group
        opened.set_roster(opened.roster.remove([Entry(KEYS[1].identity.public_key, "Mal")]))
        for number in range(NON_MEMBER_LINKS_MAX):
            peer = await visit(group.nursery, invite, f"p{number}", None if number else KEYS[1])
            if number:
                await peer.link.send([bytes((ServiceFrame.RESULT,))])
            else:
                assert "has removed you" in await peer.ask(invite)
        bob = await visit(group.nursery, invite, "Bob")
        await until(lambda: bob.closed.is_set() or bob.latest.value is not None)
        assert not bob.closed.is_set()


@at_each_place
async def test_computer_can_ask_only_for_itself(tmp_path: Path, has_started: bool) -> None:
    async with party(tmp_path) as group:
        ann, invite = await open_lobby_or_table(group, has_started=has_started)
        for number in range(5):
            peer = await visit(group.nursery, invite, f"Mal {number}")
            request, reason = (
                (peer.request(invite, KEYS[1]), "not that of this computer"),
                (peer.request(invite, guest=1), "not that of this computer"),
                (RawPeer(peer.link, peer.keys, "Bob").request(invite), "not that of this computer"),
                (
                    SignedRequest(sign_join(peer.keys, bytes(32), Join(peer.own.member))),
                    "not valid",
                ),
                (SignedRequest(b"junk"), "not valid"),
            )[number]
            assert reason in await peer.ask(invite, request)
        assert await waiting(ann) == []


@at_each_place
async def test_nearby_player_sees_nothing_until_approved_and_cannot_claim_an_invite(
    tmp_path: Path, has_started: bool
) -> None:
    async with party(tmp_path) as group:
        ann, invite = await open_lobby_or_table(group, has_started=has_started)
        driver = await ann.node.driver()
        driver.requests.open_to_nearby()
        found = driver.requests.advertisement("Friday", invite.addresses[0])
        assert found is not None
        assert (found.require_invite().secret, found.has_started) == (b"", has_started)
        old, new = [await visit(group.nursery, invite, "Bob") for _ in range(2)]
        for peer in (old, new):
            assert not await peer.ask(
                found.require_invite(), replace(peer.request(invite), is_invited=1)
            )
            assert_has_seen_nothing(peer)
        await old.link.aclose()
        (request,) = driver.requests.pending()
        assert request.uninvited
        await ann.control.call(DecideRequest(request.id, "approve"))
        await new.hear(lambda seen: seen.answer[0].members if has_started else seen.hosted)


@at_each_place
async def test_flood_of_nearby_links_changes_no_list_and_keeps_nobody_out(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_started: bool
) -> None:
    monkeypatch.setattr("node.group.join_requests.LINGER_MS", 600_000)
    async with party(tmp_path) as group:
        ann, invite = await open_lobby_or_table(group, has_started=has_started)
        (await ann.node.driver()).requests.open_to_nearby()
        limit = WAITING_MAX[Pool.UNINVITED_COMPUTERS]
        for number in range(limit + 3):
            peer = await visit(group.nursery, invite, f"p{number}")
            assert bool(await peer.ask(replace(invite, secret=b""))) == (number >= limit)
            await peer.link.aclose()
        for number in range(NON_MEMBER_LINKS_MAX):
            await visit(group.nursery, invite, f"silent {number}")
        assert not await (await visit(group.nursery, invite, "Bob")).ask(invite)
        assert await waiting(ann) == ["Bob", *(f"p{number}" for number in range(limit))]


async def test_table_starts_while_an_applicant_floods_it_with_presences(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        (ann, invite), bob = await open_lobby_or_table(group), await group.player("Bob")
        (await ann.node.driver()).requests.open_to_nearby()
        mal = await visit(group.nursery, invite, "Mal")
        request = mal.request(invite)
        for _ in range(200):
            await mal.send(requests=(request,))
        bob.join(await ann.link())
        await start(ann, bob)


async def test_declined_computer_is_told_and_can_ask_again(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        (ann, bob), cy = await group.table("Ann", "Bob"), await group.player("Cy")
        cy.join(await ann.link())
        (request,) = (await bob.view(lambda view: view.join_requests)).join_requests
        await bob.control.call(DecideRequest(request.id, "decline"))
        assert "Bob declined your request" in await cy.error()
        with pytest.raises(OperatorError, match="no longer waiting"):
            await ann.control.call(DecideRequest(request.id, "approve"))
        driver = await bob.node.driver()
        await driver.stepped.wait_for(lambda _: not driver.group.admission.declined)
        cy.join(await ann.link())
        await bob.approve("Cy")
        await cy.node.stage.wait_for(
            lambda stage: "1 of 2" in english(getattr(stage, "progress", ""))
        )
        await ann.approve("Cy")
        await together(ann, bob, cy)


async def test_locked_or_closed_table_is_not_advertised_and_tells_applicants_why(
    tmp_path: Path,
) -> None:
    async with party(tmp_path) as group:
        (ann,), bob = await group.table("Ann"), await group.player("Bob")
        bob.join(await ann.link())
        await ann.view(lambda view: view.join_requests)
        await ann.control.submit([SetLocked(1)])
        assert "this table is locked" in await bob.error()
        assert (await ann.node.driver()).requests.advertisement("Friday", "10.0.0.1:1") is None
        params = encode_params(replace(PARAMS, join_rule=JoinRule.CLOSED))
        link = await bob.host(replace(PLAN, params=params))
        await start(bob)
        await ann.go_home()
        ann.join(link)
        assert "closed to new players" in await ann.error()
        assert (await bob.node.driver()).requests.advertisement("Friday", "10.0.0.1:1") is None


async def test_phone_gets_no_member_list_and_a_removed_key_sees_no_table(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        ann, invite = await open_lobby_or_table(group, has_started=True)
        chain_id = bytes.fromhex((await ann.view()).chain)
        for keys, name, guest in ((KEYS[1], "Gina", 1), (KEYS[2], "Mal", 0)):
            envelope = sign_join(keys, chain_id, Join(member_of(keys, name), guest))
            await ann.control.submit([Admit(envelope, PARAMS.buy_in, ())])
        await ann.control.call(RemovePlayer("Mal"))
        gina = await visit(group.nursery, invite, "Gina", KEYS[1])
        assert "a phone's seat" in await gina.ask(invite)
        mal = await visit(group.nursery, invite, "Mal", KEYS[2])
        assert "has removed you" in await mal.ask(invite)
        mal.frames = [frame for frame in mal.frames if frame[0] != ServiceFrame.RESULT]
        assert_has_seen_nothing(mal, removed=(key_id(KEYS[2].identity.public_key),))


async def test_start_is_withdrawn_if_a_joiner_leaves_and_its_seat_is_free(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        ann, bob = await group.player("Ann"), await group.player("Bob")
        invite = parse_invite(link := await ann.host(replace(PLAN, seats=2)))
        mal = await visit(group.nursery, invite, "Mal")
        assert not await mal.ask(invite)
        await ann.lobby(lambda lobby: lobby.agreement.waiting_for == ("Mal",))
        await mal.link.send([b"junk"])
        lobby = await ann.lobby(lambda lobby: len(lobby.players) == 1)
        assert not lobby.agreement.has_agreed
        bob.join(link)
        await bob.control.call(AgreeToLobby((await bob.lobby()).agreement.shown))
        await together(ann, bob)


@pytest.mark.parametrize("signs", [False, True])
async def test_joiner_that_signs_wrongly_is_named_and_one_that_stores_nothing_is_not_awaited(
    tmp_path: Path, signs: bool
) -> None:
    async with party(tmp_path) as group:
        ann, invite = await open_lobby_or_table(group)
        mal = await visit(group.nursery, invite, "Mal")
        await mal.ask(invite)
        consent = Consent((await mal.hear(lambda seen: seen.hosted)).hosted[0].terms, b"n" * 16)
        asking = {"requests": (mal.request(invite),), "secret": invite.secret}
        await mal.send(consent=(consent,), **asking)
        await ann.control.call(StartGame())
        (draft,) = (
            (await mal.hear(lambda seen: any(c.draft for c in seen.consent))).consent[0].draft
        )
        accept = sign_accept(mal.keys, draft if signs else replace(draft, name="Saturday"))
        await mal.send(consent=(replace(consent, accept=accept),), **asking)
        if not signs:
            await ann.lobby(lambda lobby: lobby.agreement.waiting_for == ("Mal",))
            await ann.control.call(StartGame(without=("Mal",)))
        assert len((await ann.view()).players) == 1 + signs


async def test_full_lobby_of_the_most_computers_starts_by_itself(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        options = NodeOptions(confirms=True)
        players = [await group.player(f"p{n}", options=options) for n in range(MEMBERS_MAX)]
        link = await players[0].host()
        for player in players[1:]:
            player.join(link)
        views = [await player.view() for player in players]
        assert {(view.chain, len(view.players)) for view in views} == {
            (views[0].chain, MEMBERS_MAX)
        }


async def test_host_is_told_of_a_bad_seat_count_a_busy_port_and_a_failed_write(
    tmp_path: Path,
) -> None:
    async with party(tmp_path) as group:
        ann = await group.player("Ann")
        for seats in (0, MEMBERS_MAX + 1):
            ann.node.host(ann.config, replace(PLAN, seats=seats))
            assert f"1 to {MEMBERS_MAX} seats, not {seats}" in await ann.error()
        async with await occupy(ann.config.listen):
            ann.node.host(ann.config, PLAN)
            assert str(ann.config.listen.port) in await ann.error()
        await trio.Path(ann.data_dir.table_dir(bytes(32)).root.parent).touch()
        ann.node.host(ann.config, replace(PLAN, seats=1))
        assert "cannot" in await ann.error()


async def test_forged_link_with_the_players_own_key_is_no_proof_of_a_copy(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        _, invite = await open_lobby_or_table(group)
        ben = await group.player("Ben")
        ben.node.join(ben.config, replace(invite, host=ben.keys.identity.public_key))
        error = await ben.error()
        assert not ben.node.notices.copy_warning
        assert "this link names you as the host" in error
