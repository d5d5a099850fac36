"""Whom a lobby, a table and a joiner trust, what they reveal, and what they refuse (PROTOCOL 15).

Most tests run one real node. The other computers are raw peers.
"""

import math
from pathlib import Path

import pytest
import trio
from msgspec.structs import replace

from consensus.crypto.signing import key_id
from netsim.cluster.genesis import build_signed_table
from node.control.requests import LetBack, NextGame, RemovePlayer, StartGame
from node.errors import OperatorError
from node.game.params import encode_params
from node.game.versions import NEWEST_RULES
from node.group.driver import Driver
from node.group.next_table.commands import TakeSeat
from node.group.next_table.offers import Offer
from node.group.next_table.states import Joining, Moved
from node.group.peers import Peer
from node.group.presence import Answer, Computer, Presence
from node.group.presence_sender import FAREWELL_SECONDS
from node.group.roles.joiner import Joiner
from node.group.roles.lobby_host import LobbyHost
from node.group.roster import Entry, Roster, save_roster
from node.group.stored_tables import make_current, store_new_table
from node.lifecycle.node import NodeOptions
from node.network.address_book import AddressEntry, genesis_entries
from node.network.invite import Invite, parse_invite
from node.replica.genesis import Join
from node.replica.membership import Admit, EndGame, Remove, SetLocked
from node.storage.config import DataDir, load_internet
from node.storage.internet import InternetOptions, InternetSettings
from node.storage.keystore import Keys, credentials_of
from node.storage.table_file import Table, member_of, sign_join
from node.storage.watermark import SigningWatermark
from node.views.next_game import OfferView
from tests.english import english
from tests.node.group.groups import (
    PARAMS,
    PLAN,
    Party,
    Player,
    crash_when_storing,
    end_game,
    open_lobby_or_table,
    party,
    start,
    table_of,
    together,
)
from tests.node.group.hostile_hosts import GROUP, MAL, TABLE, hostile_host, send_seat
from tests.node.group.lobbies import KEYS, RawPeer, listening, visit
from tests.node.nodes import running_node, until
from tests.node.tables import make_table
from transport.base import Counters, parse_address
from transport.endpoint import dial
from transport.link import Link

pytestmark = pytest.mark.slow

CY, GINA = KEYS[1:3]
RELAY = "ws://127.0.0.1:1"


def entry(keys: Keys, name: str, guest: int = 0) -> Entry:
    return Entry(keys.identity.public_key, name, guest)


def approve(driver: Driver, *entries: Entry) -> None:
    driver.group.set_roster(driver.group.roster.approve(entries))


async def admit(player: Player, keys: Keys, name: str, guest: int = 0) -> None:
    """Seat a device at the table of a sole validator, without adding it to the roster."""
    chain_id = table_of(player).runtime.table.chain_id
    envelope = sign_join(keys, chain_id, Join(member_of(keys, name), guest))
    await player.control.submit([Admit(envelope, PARAMS.buy_in, ())])


async def link_as_member(nursery: trio.Nursery, player: Player, keys: Keys, name: str) -> RawPeer:
    table = table_of(player)
    credentials, invite = credentials_of(keys, table.runtime.table.chain_id), table.group.invite()
    link = await dial(
        parse_address(invite.addresses[0]), credentials, invite.group, bool, Counters()
    )
    nursery.start_soon((peer := RawPeer(link, keys, name)).run)
    return peer


async def tell(driver: Driver, raw: RawPeer, **fields: object) -> tuple[Peer, Presence]:
    """Send a presence. Return the node's end of the link, and what the node says there next."""
    await raw.send(**fields)
    sent = Presence(**{"sender": raw.own, **fields})  # type: ignore[arg-type]

    def receivers() -> list[Peer]:
        peers = driver.group.peers
        return [
            peer for peer in peers if peer.presence and replace(peer.presence, serial=0) == sent
        ]

    await until(lambda: bool(receivers()))
    driver.step()
    peer = receivers()[-1]
    assert peer.outgoing.value is not None
    return peer, peer.outgoing.value


# Any role.


async def test_click_on_something_that_is_not_there_is_an_error(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        ann, _ = await open_lobby_or_table(group)
        for request, match in (
            (StartGame("an old screen"), "the list of players has changed"),
            (StartGame(without=("Zed",)), "no other computer here is named Zed"),
        ):
            with pytest.raises(OperatorError, match=match):
                await ann.control.call(request)
        await start(ann)
        with pytest.raises(OperatorError, match="have not removed anyone named 'Zed'"):
            await ann.control.call(LetBack("Zed"))
        for name, match in (("Ann", "can't remove yourself"), ("Zed", "nobody in this group")):
            with pytest.raises(OperatorError, match=match):
                await ann.control.call(RemovePlayer(name))
        with pytest.raises(OperatorError, match="that offer has changed"):
            await table_of(ann).driver.agree("")


async def test_only_a_nearby_computer_without_an_old_link_may_ask_uninvited_and_only_if_advertised(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with party(tmp_path) as group:
        ann, invite = await open_lobby_or_table(group)

        async def ask(name: str, secret: bytes = b"") -> str:
            peer = await visit(group.nursery, invite, name)
            return await peer.ask(replace(invite, secret=secret))

        assert "no longer valid" in await ask("Early")
        (await ann.node.driver()).requests.open_to_nearby()
        assert "no longer valid" in await ask("Mal", b"x" * 16)
        assert not await ask("Bob")
        is_loopback = parse_address(invite.addresses[0]).is_loopback
        monkeypatch.setattr("node.group.join_requests.BROKER_PATH", "tcp" if is_loopback else "udp")
        assert "no longer valid" in await ask("Far")


async def test_notice_of_another_version_outlasts_the_next_applicant(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        ann, invite = await open_lobby_or_table(group)
        newer = await visit(group.nursery, invite, "Ben", version=(NEWEST_RULES, 9, 0, 0))
        assert not await newer.ask(invite)
        assert not await (await visit(group.nursery, invite, "Bob")).ask(invite)
        assert "Ben" in str((await ann.node.driver()).requests.version_text)


async def test_only_known_computers_and_applicants_keep_their_links(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        ann, invite = await open_lobby_or_table(group, has_started=True)
        approve(driver := await ann.node.driver(), entry(CY, "Cy"), entry(GINA, "Gina", 1))
        peer, told = await tell(driver, await visit(group.nursery, invite, "Gina", GINA))
        assert not told.table
        assert peer.scope.deadline <= trio.current_time() + FAREWELL_SECONDS
        peer, told = await tell(driver, cy := await visit(group.nursery, invite, "Cy", CY))
        assert (len(told.table), peer.scope.deadline) == (1, math.inf)
        bob = await visit(group.nursery, invite, "Bob")
        peer, told = await tell(driver, bob, requests=(bob.request(invite),), secret=invite.secret)
        assert (told.table, bool(told.sender.addresses), peer.scope.deadline) == (
            (),
            True,
            math.inf,
        )
        assert not await cy.ask(replace(invite, secret=b""))


# A lobby.


async def test_lobby_shows_only_invited_players_who_wait_and_only_to_them(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        ann, invite = await open_lobby_or_table(group)
        driver, watcher = await ann.node.driver(), await visit(group.nursery, invite, "Bob")
        await ann.ask_as_phone(CY, "Nearby")
        await ann.ask_as_phone(GINA, "Gina", invite.secret)
        lobby = await ann.lobby(lambda lobby: len(lobby.players) == 2)
        driver.requests.decide(lobby.players[1].request, approves=False)
        assert [player.name for player in (await ann.lobby()).players] == ["Ann"]
        assert (await tell(driver, watcher, secret=driver.group.secret))[1].hosted == ()


async def test_lobby_that_has_founded_its_table_changes_no_more(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        ann, invite = await open_lobby_or_table(group)
        driver, shown = await ann.node.driver(), (await ann.lobby()).agreement.shown
        host = driver.group.role
        assert isinstance(host, LobbyHost)
        bob = await visit(group.nursery, invite, "Bob")
        peer, _ = await tell(driver, bob, requests=(bob.request(invite),), secret=invite.secret)
        await driver.agree(shown)
        driver.step()
        assert peer.outgoing.value is not None
        assert (peer.outgoing.value.hosted, peer.scope.deadline) == ((), math.inf)
        with pytest.raises(OperatorError, match="has already started"):
            host.switch_to_internet()


async def test_every_step_fails_once_the_next_table_could_not_be_stored(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with party(tmp_path) as group:
        ann, _ = await open_lobby_or_table(group)
        driver = await ann.node.driver()
        crash_when_storing(ann, monkeypatch, has_stored=False)
        with pytest.raises(OperatorError, match="the battery is empty"):
            await driver.agree("")
        with pytest.raises(OperatorError, match="the battery is empty"):
            driver.step()


async def test_computer_cannot_pass_as_a_phone_by_omitting_its_key_binding(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        ann, invite = await open_lobby_or_table(group)
        mal = await visit(group.nursery, invite, "Mal")
        _, told = await tell(
            await ann.node.driver(), mal, sender=Computer(replace(mal.own.member, binding=b"")),
            requests=(mal.request(invite, guest=1),), secret=invite.secret,
        )  # fmt: skip
        assert "not that of this computer" in told.answer[0].refusal


async def test_lobby_needs_a_valid_name_and_does_not_reveal_a_hidden_address(
    tmp_path: Path,
) -> None:
    async with party(tmp_path) as group:
        ann = await group.player("Ann")
        ann.node.host(ann.config, replace(PLAN, name="two\nlines"))
        assert "table name" in await ann.error()
        hidden = InternetOptions(relays=(RELAY,), relay_only=True)
        ann.config = replace(ann.config, internet=hidden)
        await ann.host(replace(PLAN, internet=InternetOptions(enabled=False, relay_only=False)))
        driver = await ann.node.driver()
        host = driver.group.role
        assert isinstance(host, LobbyHost)
        with pytest.raises(OperatorError, match="would show your IP address"):
            host.switch_to_internet()


async def test_site_is_set_only_at_an_open_internet_table_and_unless_an_option_fixes_it(
    tmp_path: Path,
) -> None:
    async with party(tmp_path) as group:
        ann = await group.player("Ann")
        ann.config = replace(
            ann.config, internet=InternetOptions(relays=(RELAY,), site="https://127.0.0.1:1")
        )
        await ann.host(replace(PLAN, internet=InternetOptions(enabled=False)))
        driver, shown = await ann.node.driver(), (await ann.lobby()).agreement.shown
        host = driver.group.role
        assert isinstance(host, LobbyHost)
        with pytest.raises(OperatorError, match="played over the internet"):
            driver.set_site("https://127.0.0.1:2")
        host.switch_to_internet()
        with pytest.raises(OperatorError, match="change your site where you set it"):
            driver.set_site("https://127.0.0.1:2")
        await driver.agree(shown)
        with pytest.raises(OperatorError, match="needs an open table"):
            driver.set_site("https://127.0.0.1:2")


async def test_table_cannot_become_a_player_beside_its_owners_phone_or_after_start(
    tmp_path: Path,
) -> None:
    async with party(tmp_path) as group:
        ann, invite = await open_lobby_or_table(group)
        driver = await ann.node.driver()
        host = driver.group.role
        assert isinstance(host, LobbyHost)
        host.use_as_table(is_table=True)
        await ann.ask_as_phone(GINA, "Ann", invite.secret)
        lobby = await ann.lobby(lambda lobby: len(lobby.players) == 2)
        with pytest.raises(OperatorError, match="Ann is here on another device"):
            host.use_as_table(is_table=False)
        await driver.agree(lobby.agreement.shown)
        with pytest.raises(OperatorError, match="the game is starting"):
            host.use_as_table(is_table=False)


async def test_host_must_start_again_if_a_computer_comes_back_under_another_name(
    tmp_path: Path,
) -> None:
    async with party(tmp_path) as group:
        ann, invite = await open_lobby_or_table(group)
        await (await visit(group.nursery, invite, "Cy", CY)).ask(invite)
        lobby = await ann.lobby(lambda lobby: "Cy" in lobby.agreement.computers)
        await ann.control.call(StartGame(lobby.agreement.shown))
        await (await visit(group.nursery, invite, "Cyril", CY)).ask(invite)
        lobby = await ann.lobby(lambda lobby: lobby.players[-1].name == "Cyril")
        assert (lobby.agreement.computers, lobby.agreement.has_agreed) == (("Ann", "Cyril"), False)


# A joiner.


async def test_joiner_keeps_its_link_waits_for_the_host_and_advertises_nothing(
    tmp_path: Path,
) -> None:
    async with hostile_host(tmp_path) as host:
        await host.accept()
        driver = await host.bob.node.driver()
        peer, told = await tell(driver, host.peer, answer=(Answer(0, 1),))
        assert (bool(told.sender.addresses), peer.scope.deadline) == (True, math.inf)
        assert "the host to let you in" in english(
            getattr(host.bob.node.stage.value, "progress", "")
        )
        assert driver.requests.advertisement("Friday", "10.0.0.1:1") is None


async def test_joiner_stores_relays_only_from_a_known_computers_invite(tmp_path: Path) -> None:
    internet = InternetSettings((RELAY,), (), "", bytes(16))
    async with hostile_host(tmp_path) as host:
        await host.accept()
        driver, data_dir = await host.bob.node.driver(), host.bob.data_dir
        joiner = driver.group.role
        assert isinstance(joiner, Joiner)
        store_new_table(data_dir, TABLE)
        for friends, offered, stored in (
            ((), internet, None),
            ((entry(MAL, "Mal"),), None, None),
            ((), internet, internet),
        ):
            approve(driver, *friends)
            joiner._invite = joiner._invite.with_internet(offered)
            joiner._adopt_relays(TABLE)
            assert load_internet(data_dir.table_dir(TABLE.chain_id)) == stored


async def test_link_of_a_removed_player_a_copy_or_an_unusable_relay_is_refused(
    tmp_path: Path,
) -> None:
    async def serve(_: Link) -> None:
        pass

    async with party(tmp_path) as group:
        bob = await group.player(
            "Bob", options=NodeOptions(internet=InternetOptions(enabled=False))
        )
        save_roster(bob.data_dir.roster(GROUP), Roster(removed=(entry(MAL, "Mal"),)))
        async with listening(Keys(bob.keys.master, b"copy"), GROUP, serve) as address:
            own = Invite(GROUP, bob.keys.identity.public_key, b"", (str(address),))
            for invite, reason in (
                (own, "a computer that has your own keys"),
                (replace(own, host=MAL.identity.public_key), "you have removed the player"),
                (replace(own, addresses=(), relays=(RELAY,), rendezvous=GROUP), "only through a"),
            ):
                bob.node.join(bob.config, invite)
                assert reason in await bob.error()


async def test_player_who_hides_their_address_follows_no_invite_without_a_relay(
    tmp_path: Path,
) -> None:
    hidden = InternetOptions(relays=(RELAY,), relay_only=True)
    async with party(tmp_path) as group:
        bob = await group.player("Bob", options=NodeOptions(internet=hidden))
        bob.node.join(bob.config, Invite(GROUP, MAL.identity.public_key, b"", ("127.0.0.1:1",)))
        assert "would reveal your IP address" in await bob.error()


def test_table_must_be_stored_and_a_new_directory_may_have_voted_there(tmp_path: Path) -> None:
    with pytest.raises(OperatorError, match="was deleted"):
        make_current(data_dir := DataDir(tmp_path), TABLE)
    store_new_table(data_dir, TABLE, may_have_voted=True)
    watermark = SigningWatermark(data_dir.table_dir(TABLE.chain_id).root, TABLE.chain_id)
    assert watermark.signing_floor((0, 0)).view is None


def test_directory_whose_last_table_cannot_be_opened_counts_as_a_copy(tmp_path: Path) -> None:
    data_dir, last = DataDir(tmp_path), bytes(32)
    data_dir.tables_root.mkdir()
    data_dir.table_dir(last).root.touch()  # A file in place of the table's directory.
    data_dir.make_current(last)
    store_new_table(data_dir, TABLE, may_have_voted=True)
    watermark = SigningWatermark(data_dir.table_dir(TABLE.chain_id).root, TABLE.chain_id)
    assert watermark.signing_floor((0, 0)).view is None


# A table.


async def test_table_knows_its_computers_until_it_removes_them_and_never_its_phones(
    tmp_path: Path,
) -> None:
    async with party(tmp_path) as group:
        (ann,) = await group.table("Ann")
        await admit(ann, CY, "Cy")
        await admit(ann, GINA, "Gina", 1)
        driver, runtime = table_of(ann).driver, table_of(ann).runtime
        assert [driver.group.knows(keys.identity.public_key) for keys in (CY, GINA)] == [
            True,
            False,
        ]
        await ann.control.submit([Remove(1)])
        assert not driver.group.knows(CY.identity.public_key)
        runtime.submit_nowait(Remove(2), lambda _: None)
        with pytest.raises(OperatorError):  # The table refuses the second vote.
            await table_of(ann).member.remove("Gina")


async def test_approved_computer_is_unknown_at_a_table_that_bars_it(tmp_path: Path) -> None:
    barred = (key_id(MAL.identity.public_key),)
    table, keys, _ = make_table(1, params=encode_params(replace(PARAMS, barred=barred)))
    async with running_node(DataDir(tmp_path), table, keys[0]) as node:
        approve(driver := await node.driver(), entry(MAL, "Mal"), entry(GINA, "Gina"))
        names = [driver.group.known_name(each.identity.public_key) for each in (MAL, GINA)]
        assert names == ["", "Gina"]


@pytest.mark.parametrize("is_alone", [False, True])
async def test_locked_table_is_advertised_on_a_new_network_only_if_it_has_other_computers(
    tmp_path: Path, *, is_alone: bool
) -> None:
    async with party(tmp_path) as group:
        ann, *_ = players = await group.table(*(["Ann"] if is_alone else ["Ann", "Bob"]))
        for player in players:
            await player.control.submit([SetLocked(1)])
        driver, runtime = table_of(ann).driver, table_of(ann).runtime
        await until(lambda: bool(runtime.replica.final.membership.is_locked))
        runtime.mesh.woke_at = trio.current_time()
        assert (driver.requests.advertisement("Friday", "10.0.0.1:1") is None) == is_alone


@pytest.mark.parametrize("has_ended", [False, True], ids=["running", "ended"])
async def test_only_members_hear_of_requests_and_only_until_the_node_has_moved(
    tmp_path: Path, *, has_ended: bool
) -> None:
    async with party(tmp_path) as group:
        ann, invite = await open_lobby_or_table(group, has_started=True)
        await admit(ann, CY, "Cy")
        if has_ended:
            await ann.control.submit([EndGame()])
        approve(driver := table_of(ann).driver, entry(GINA, "Gina"))
        assert not await (bob := await visit(group.nursery, invite, "Bob")).ask(invite)
        _, told = await tell(driver, await visit(group.nursery, invite, "Gina", GINA))
        assert told.requests == ()
        cy = await link_as_member(group.nursery, ann, CY, "Cy")
        peer, told = await tell(driver, cy)
        assert [request.envelope for request in told.requests] == [bob.request(invite).envelope]
        driver.group.admission.decide(driver.group.admission.waiting[0], approves=False)
        for state, declined in ((driver.machine.state, 1), (Moved(TABLE), 0)):
            driver._sender.send(replace(driver.situation, state=state), {}, set())
            assert peer.outgoing.value is not None
            assert len(peer.outgoing.value.declined) == declined


async def test_member_is_present_only_on_the_tables_link_under_its_name_and_unless_removed(
    tmp_path: Path,
) -> None:
    async with party(tmp_path) as group:
        ann, invite = await open_lobby_or_table(group, has_started=True)
        await admit(ann, CY, "Cy")
        driver, member = table_of(ann).driver, table_of(ann).member
        await tell(driver, await visit(group.nursery, invite, "Cy", CY))
        assert not member.admission_facts().members
        cy = await link_as_member(group.nursery, ann, CY, "Cy")
        await tell(driver, cy, sender=Computer(member_of(CY, "Rob")))
        assert not member.admission_facts().members
        peer, told = await tell(driver, cy, is_suspended=1)
        assert member.admission_facts().members
        asking = Joining(Offer(inviter=cy.own.identity, chain_id=b"", view=OfferView(())), 0)
        driver._sender.send(replace(driver.situation, state=asking), {}, set())
        assert peer.outgoing.value == told  # Only a group link carries a request for a seat.
        driver.group.set_roster(driver.group.roster.remove([entry(CY, "Cy")]))
        driver.step()
        assert (member.admission_facts().members, peer.outgoing.value) == (
            {},
            replace(told, removed=driver.group.roster.removed_ids),
        )


async def test_member_that_is_not_yet_voted_out_gets_the_table_without_announcements(
    tmp_path: Path,
) -> None:
    async with party(tmp_path) as group:
        ann, invite = await open_lobby_or_table(group, has_started=True)
        await admit(ann, CY, "Cy")
        driver, book = table_of(ann).driver, table_of(ann).runtime.book
        book.announce(ann.keys.identity, ("127.0.0.1:9",), now_ms=1)
        driver.group.set_roster(driver.group.roster.remove([entry(CY, "Cy")]))
        cy = await visit(group.nursery, invite, "Cy", CY)
        _, told = await tell(driver, cy, requests=(cy.request(invite),))
        assert told.table
        assert [member.announcement for member in told.answer[0].members] == [b"", b""]


async def test_newcomer_that_is_catching_up_decides_nothing(tmp_path: Path) -> None:
    hint = AddressEntry(CY.identity.public_key, "Cy", ("127.0.0.1:1",))
    async with hostile_host(tmp_path) as host, trio.open_nursery() as nursery:
        await send_seat(host, TABLE.record, lambda mal, bob: (mal, bob, hint))
        await until(lambda: host.bob.node.table is not None)
        driver, member = table_of(host.bob).driver, table_of(host.bob).member
        approve(driver, entry(CY, "Cy"))
        await tell(driver, await link_as_member(nursery, host.bob, CY, "Cy"))
        assert (member.admission_facts().members, member.next_game.is_possible) == ({}, False)
        assert driver.requests.advertisement("Friday", "10.0.0.1:1") is None
        assert not await (await visit(nursery, driver.group.invite(), "Dee")).ask(
            driver.group.invite()
        )
        with pytest.raises(OperatorError, match="whose computer votes"):
            driver.requests.decide(driver.requests.pending()[0].id, approves=True)
        with pytest.raises(OperatorError, match="still catching up"):
            await member.continue_game("", "", ())
        assert not await member.remove("Mal")  # Only a validator stops voting.
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(("validators", "is_suspended"), [(3, True), (4, False)])
async def test_node_stops_voting_beside_a_removed_validator_only_if_no_vote_can_remove_it(
    tmp_path: Path, validators: int, is_suspended: bool
) -> None:
    table, keys, _ = make_table(validators, params=encode_params(PARAMS))
    async with running_node(DataDir(tmp_path), table, keys[0]) as node:
        driver, runtime = await node.driver(), (await node.at_table()).runtime
        driver.group.set_roster(Roster(removed=(Entry.of(table.descriptor.members[1]),)))
        driver.step()
        assert runtime.is_suspended == is_suspended


async def test_removal_at_an_ended_table_continues_nothing(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        ann, mal = await group.table("Ann", "Mal")
        await end_game(ann, mal)
        assert not (await ann.control.call(RemovePlayer("Mal"))).continues


async def test_table_is_not_live_for_a_node_that_was_removed_or_has_halted(
    tmp_path: Path,
) -> None:
    async with party(tmp_path) as group:
        ann = await group.player("Ann")
        bob = await group.player("Bob", options=NodeOptions(votes=False))
        bob.join(await ann.host())
        await start(ann, bob)
        anns, bobs = table_of(ann), table_of(bob)
        assert (anns.member.is_live, bobs.member.is_live) == (True, True)
        await ann.control.call(RemovePlayer("Bob"))
        await until(lambda: any(m.removed for m in bobs.runtime.replica.final.membership.members))
        anns.runtime.halted = "a test"
        anns.driver.step()
        bobs.driver.step()
        assert (anns.member.is_live, bobs.member.is_live) == (False, False)


async def ended_beside_cys_table(group: Party) -> tuple[Player, Driver, Presence]:
    """Return Ann at an ended table, and a presence in which her friend Cy offers another."""
    (ann,) = await group.table("Ann")
    await ann.control.submit([EndGame()])
    approve(driver := table_of(ann).driver, entry(CY, "Cy"))
    table = build_signed_table([CY], encode_params(PARAMS), nonce=driver.group.id, nicknames=["Cy"])
    return (
        ann,
        driver,
        Presence(Computer(member_of(CY, "Cy")), table=(table.record,), online=("Cy",)),
    )


async def test_offer_needs_a_table_and_players_and_cannot_be_accepted_once_withdrawn(
    tmp_path: Path,
) -> None:
    async with party(tmp_path) as group:
        ann, driver, offer = await ended_beside_cys_table(group)
        cy = await visit(group.nursery, parse_invite(await ann.link()), "Cy", CY)
        await tell(driver, cy, table=offer.table, online=offer.online)
        shown = table_of(ann).member.next_game.shown
        for fields in ({"table": offer.table}, {"online": offer.online}):
            await tell(driver, cy, **fields)
            for request in (NextGame(shown=shown), NextGame(offer="none")):
                with pytest.raises(OperatorError, match="that offer has changed"):
                    await ann.control.call(request)


async def test_seat_is_taken_only_once_from_the_computer_asked_and_at_the_offered_table(
    tmp_path: Path,
) -> None:
    async with party(tmp_path) as group:
        ann, driver, offer = await ended_beside_cys_table(group)
        cy = await visit(group.nursery, parse_invite(await ann.link()), "Cy", CY)
        await tell(driver, cy, table=offer.table, online=offer.online)
        (signed,), old = offer.table, table_of(ann).runtime.table
        table = Table(signed.descriptor, signed.accepts, signed.addresses)
        members = (*genesis_entries(table), AddressEntry(driver.group.identity, "Ann", ()))
        seat = TakeSeat(cy.own.identity, table, members)
        driver.step(seat)  # Ann has not asked for it.
        await ann.control.call(NextGame())
        driver.step(replace(seat, inviter=GINA.identity.public_key))
        driver.step(replace(seat, table=old))
        assert isinstance(driver.machine.state, Joining)
        with pytest.raises(OperatorError, match="that offer has changed"):
            table_of(ann).member._other_tables.check(driver.machine.state.offer, old, None)
        driver.step(seat)
        assert not driver._is_awaited()  # Only a founder waits for the other founders.
        driver.step(replace(seat, members=()))  # Storing this list would raise an error.
        assert ann.data_dir.current() == ann.data_dir.table_dir(table.chain_id)


async def test_founders_and_newcomers_sign_their_addresses_without_serving_phones(
    tmp_path: Path,
) -> None:
    async with party(tmp_path) as group:
        ann, bob = await group.table("Ann", "Bob")
        cy = await group.player("Cy")
        cy.join(await ann.link())
        for founder in ann, bob:
            await founder.approve("Cy")
        await together(ann, bob, cy)
        book = table_of(bob).runtime.book
        await until(lambda: len(book.announcements()) == 3)
        # A founder's addresses are still dialed like those of a join request.
        announced = [book.has_announced(p.keys.identity.public_key) for p in (ann, bob, cy)]
        assert announced == [False, False, True]
