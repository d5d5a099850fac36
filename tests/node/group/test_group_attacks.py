"""Attacks on what lies between the mechanisms of a group, with real nodes (PROTOCOL 15)."""

import time
from functools import partial
from pathlib import Path

import pytest
import trio
from msgspec.structs import replace

from netsim.cluster.genesis import build_signed_table
from node.control.api import Caller, Handled
from node.control.requests import NextGame, RemovePlayer
from node.game.params import encode_params
from node.group.next_table.situation import Situation
from node.group.presence import Answer, Computer, Presence, presence_frame
from node.group.roles.lobby_host import NewTable
from node.group.roster import Roster
from node.lifecycle.node import AtHome, NodeOptions
from node.network.address_book import AddressEntry, genesis_entries
from node.network.frames import ServiceFrame
from node.network.invite import parse_invite
from node.results.stored_games import delete_files, list_games
from node.storage.keystore import Keys, credentials_of
from node.storage.relay_only import save_relay_only
from node.storage.table_file import Table, member_of
from tests.english import english
from tests.node.group.groups import (
    PARAMS,
    Party,
    Player,
    continue_with,
    end_game,
    party,
    start,
    table_of,
    together,
)
from tests.node.group.hostile_hosts import GROUP, MAL, hostile_host
from tests.node.group.lobbies import RawPeer, visit
from tests.node.group.peer_links import ANN, open_links
from tests.node.nodes import until
from tests.work import cpu_time_from_lines
from transport.base import Counters, parse_address
from transport.endpoint import NON_MEMBER_LINKS_MAX, dial

pytestmark = pytest.mark.slow

GINA = Keys(b"g" * 32)


def seat_at(table: Table, computer: Computer) -> Answer:
    entry = AddressEntry(computer.identity, computer.member.nickname, ())
    return Answer(members=(*genesis_entries(table), entry))


async def next_lobby(player: Player, buy_in: int = PARAMS.buy_in) -> str:
    """Leave the table, host a lobby of the same group, and return the link."""
    group, params = table_of(player).group.id, encode_params(replace(PARAMS, buy_in=buy_in))
    await player.go_home()
    return await player.host(NewTable(name="Friday", params=params, group=group))


@pytest.mark.parametrize("has_accomplice", [False, True])
async def test_remove_approves_no_device_that_the_removed_player_admitted(
    tmp_path: Path, has_accomplice: bool
) -> None:
    async with party(tmp_path) as group:
        (mal,), ann = await group.table("Mal"), await group.player("Ann")
        eve = await group.player("Eve", options=NodeOptions(votes=False))
        await mal.ask_as_phone(GINA, "Gina")
        await mal.approve("Gina")
        computers = (eve, ann) if has_accomplice else (ann,)
        for player in computers:
            player.join(await mal.link())
            await mal.approve(player.name)
        await together(mal, *computers)
        driver, replica = table_of(ann).driver, table_of(ann).runtime.replica
        await until(lambda: len(replica.final.membership.validator_slots) == 2)
        await until(lambda: len(driver.group.peers.heard()) == len(computers))
        await ann.control.call(RemovePlayer("Mal"))
        driver.step()
        if has_accomplice:
            assert not table_of(ann).member.next_game.has_agreed
            assert (
                "You have not approved the computer Eve. It could help to choose the dice."
                in english(table_of(ann).member.next_game.notes)
            )
        else:
            await until(lambda: driver.next_table is not None)
        assert driver.group.roster.entries == ()


async def offer_from_mal(group: Party, ann: Player, mal: Player) -> tuple[RawPeer, Table]:
    """Offer Ann a table of Mal alone, as if it were Bob's."""
    invite = parse_invite(await ann.link())
    table = build_signed_table(
        [mal.keys], encode_params(PARAMS), nonce=invite.group, nicknames=["Bob"]
    )
    peer = await visit(group.nursery, invite, "Bob", mal.keys)
    await peer.send(table=(table.record,), online=("Bob",))
    await ann.view(lambda view: view.offer)
    return peer, table


async def test_offer_that_comes_just_before_a_click_on_continue_is_not_accepted(
    tmp_path: Path,
) -> None:
    async with party(tmp_path) as group:
        ann, bob, mal = await group.table("Ann", "Bob", "Mal")
        await mal.go_home()
        view = await ann.view(lambda view: view.next_game.computers == ("Ann", "Bob"))
        await offer_from_mal(group, ann, mal)
        assert (await ann.control.call(NextGame(shown=view.next_game.shown))).has_agreed
        await bob.agree()
        await together(ann, bob, after=view.chain)


@pytest.mark.parametrize("click", ["cancel", "remove"])
async def test_late_answer_moves_nobody_who_has_cancelled_or_removed_its_sender(
    tmp_path: Path, click: str
) -> None:
    async with party(tmp_path) as group:
        ann, mal = await group.table("Ann", "Mal")
        await end_game(ann, mal)
        await mal.go_home()
        (peer, table), driver = await offer_from_mal(group, ann, mal), table_of(ann).driver
        await ann.control.call(NextGame(shown=table_of(ann).member.next_game.shown))
        hello = await peer.hear(lambda presence: presence.requests)
        answer = seat_at(table, hello.sender)
        if click == "cancel":
            await ann.control.call(NextGame(action="cancel"))
        else:
            await ann.control.call(RemovePlayer("Mal"))
        await peer.send(table=(table.record,), online=("Bob",), answer=(answer,))
        await until(lambda: any(p.answer for p in driver.group.peers.presences().values()))
        await until(lambda: bool(driver.next_table) or not (peer.latest.value or hello).requests)
        assert driver.next_table is None


@pytest.mark.parametrize("dismissal", [RemovePlayer("Mal"), NextGame(action="cancel")])
async def test_computer_that_is_known_only_from_the_last_game_is_named_and_can_be_removed(
    tmp_path: Path,
    dismissal: Handled[Caller, object],
) -> None:
    async with party(tmp_path) as group:
        ann, mal = await group.table("Ann", "Mal")
        table_of(ann).group.set_roster(Roster())  # As if others had admitted Mal.
        await mal.go_home()
        await next_lobby(ann)
        await start(ann)
        await offer_from_mal(group, ann, mal)
        assert str((await ann.view()).offer_text).startswith("Bob and Mal continued")
        await ann.control.call(dismissal)
        assert (await ann.view()).offer is None


async def test_host_cannot_seat_a_joiner_at_other_rules_than_the_lobby_has_shown(
    tmp_path: Path,
) -> None:
    async with hostile_host(tmp_path) as host:
        await host.accept()
        await host.draft()
        params = encode_params(replace(PARAMS, rebuys_max=99))
        table = build_signed_table([MAL], params, nonce=GROUP, nicknames=["Mal"])
        await host.peer.send(table=(table.record,), answer=(seat_at(table, host.joiner),))
        bob = host.bob
        await until(lambda: bob.node.table is not None or isinstance(bob.node.stage.value, AtHome))
        assert bob.node.table is None
        assert "other rules than its lobby showed" in await host.error()


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"betting_min_ms": 2, "betting_max_ms": 1}, "betting_max_ms is 1"),
        ({"bank": 0, "buy_in": 0}, "0 chips in total"),
    ],
)
async def test_host_cannot_seat_a_joiner_at_a_table_whose_parameters_are_invalid(
    tmp_path: Path, changes: dict[str, int], reason: str
) -> None:
    async with hostile_host(tmp_path) as host:
        params = encode_params(replace(PARAMS, **changes))
        table = build_signed_table([MAL], params, nonce=GROUP, nicknames=["Mal"])
        await host.accept()
        await host.peer.send(table=(table.record,), answer=(seat_at(table, host.joiner),))
        assert reason in await host.error()
        assert host.bob.node.table is None


async def test_latecomer_at_a_continued_game_gets_its_buy_in_and_not_last_weeks_stack(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.group.next_table.situation.ALONE_MS", 0)
    async with party(tmp_path) as group:
        ann, bob, dee = await group.table("Ann", "Bob", "Dee")
        await bob.go_home()
        await dee.go_home()
        bob.join(link := await next_lobby(ann, buy_in=50))
        await start(ann, bob)
        await bob.go_home()
        old = await ann.view(lambda view: view.next_game.is_possible)
        await ann.control.call(NextGame())
        await together(ann, after=old.chain)
        dee.join(link)
        assert (await dee.view()).own.stack == 50


async def test_applicants_learn_no_addresses_of_others_and_nothing_from_the_roster(
    tmp_path: Path,
) -> None:
    async with party(tmp_path) as group:
        ann, bob = await group.table("Ann", "Bob")
        invite = parse_invite(await ann.link())
        mal = await visit(group.nursery, invite, "Mal")
        assert not await mal.ask(invite)
        await ann.ask_as_phone(GINA, "Gina")
        await ann.approve("Gina")
        await ann.view(lambda view: len(view.players) == 3)
        await ann.control.call(RemovePlayer("Gina"))
        await ann.ask_as_phone(again := Keys(b"G" * 32), "Gina")
        request = table_of(ann).public_requests()[again.identity.public_key.hex()]
        has_leaked = str(bob.config.listen).encode() in b"".join(mal.frames)
        assert (has_leaked, request.note) == (False, "")


async def test_relay_only_player_who_pastes_the_link_again_stays_hidden(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        ann, bob = await group.table("Ann", "Bob")
        group_id = table_of(bob).group.id
        await bob.go_home()
        save_relay_only(bob.data_dir, group_id, is_hidden=True)
        bob.join(await ann.link())
        await until(lambda: bob.node.table is not None or isinstance(bob.node.stage.value, AtHome))
        assert bob.node.table is None
        assert "would reveal your IP address" in await bob.error()


async def test_strangers_who_hold_all_links_keep_no_invited_computer_out(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        (ann,) = await group.table("Ann")
        invite = parse_invite(await ann.link())
        for number in range(NON_MEMBER_LINKS_MAX):
            stranger = await visit(group.nursery, invite, f"stranger {number}")
            await stranger.link.send([bytes((ServiceFrame.RESULT,))])
        bob = await visit(group.nursery, invite, "Bob")
        await bob.send(requests=(bob.request(invite),), secret=invite.secret)
        await until(lambda: bob.closed.is_set() or bob.latest.value is not None)
        assert not bob.closed.is_set()
        await ann.view(lambda view: view.join_requests)


def costly_frames(sender: Computer, count: int) -> list[bytes]:
    members = (AddressEntry(bytes(32), "", ("abc",) * 8),) * 1_024
    presence = Presence(sender, answer=(Answer(members=members),))
    return [presence_frame(replace(presence, serial=serial)) for serial in range(count)]


async def test_strangers_together_get_a_small_share_of_the_time_for_their_presences() -> None:
    async with open_links() as links, trio.open_nursery() as nursery:
        frames = costly_frames(ANN, 100)
        for ann, _ in [await links.connect() for _ in range(2)]:
            nursery.start_soon(ann.link.send, frames)
        with cpu_time_from_lines():
            await trio.sleep(9)
            assert time.thread_time() / 9 < 0.2
        nursery.cancel_scope.cancel()


async def test_member_gets_a_small_share_of_the_time_for_its_presences(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        ann, mal = await group.table("Ann", "Mal")
        await mal.go_home()
        opened, invite = table_of(ann), parse_invite(await ann.link())
        credentials = credentials_of(mal.keys, opened.runtime.table.chain_id)
        address = parse_address(invite.addresses[0])
        link = await dial(address, credentials, invite.group, lambda _: True, Counters())
        group.nursery.start_soon(RawPeer(link, mal.keys, "Mal").run)
        frames = costly_frames(Computer(member_of(mal.keys, "Mal")), 12)
        presences = opened.group.peers.presences

        def has_arrived(serial: int) -> bool:
            return any(each.serial == serial and each.answer for each in presences().values())

        started = trio.current_time()
        with cpu_time_from_lines():
            for serial, frame in enumerate(frames):  # A node pauses only between batches.
                await link.send([frame])
                await until(partial(has_arrived, serial))
            assert time.thread_time() < (trio.current_time() - started) / 4


async def test_no_link_leads_back_to_a_table_that_the_player_has_continued(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with party(tmp_path) as group:
        ann, bob, mal = await group.table("Ann", "Bob", "Mal")
        old, link = table_of(mal).runtime.table, await mal.link()
        await mal.go_home()
        await continue_with(ann, bob)
        new = table_of(bob).runtime.table
        for player in (ann, bob):
            await player.go_home()
        monkeypatch.setattr(Situation, "is_live", True)  # Mal's lie.
        mal.node.resume(mal.config, old)
        await mal.view()
        ann.join(link)
        assert (await ann.view()).chain == new.chain_id.hex()

        assert bob.data_dir.table_dir(old.chain_id).superseded.exists()
        games = list_games(bob.data_dir, bob.node.results)
        assert [game.table for game in games if game.unfinished_table] == [new]
        for table in (old, new):
            delete_files(bob.data_dir, table.chain_id)
        bob.join(link)
        assert "a table that you left with Continue" in await bob.error()
