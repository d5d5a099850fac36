"""A group knows its people across tables: real nodes, driven by clicks (PROTOCOL 15)."""

from pathlib import Path

import pytest
import trio
from msgspec.structs import replace

from node.bots.bot import operations_of
from node.control.requests import (
    AgreeToLobby,
    DecideRequest,
    LetBack,
    NextGame,
    RemovePlayer,
    ResetInvite,
    StartGame,
)
from node.game.craps.bets import CrapsBet
from node.game.operations import PlaceBet, Sit
from node.game.params import encode_params
from node.game.registry import valid_rules
from node.group.next_table.situation import ALONE_MS
from node.group.roles.lobby_host import NewTable
from node.lifecycle.node import AtTable, NodeOptions
from node.network.invite import parse_invite
from node.replica.genesis import MEMBERS_MAX, Join
from node.replica.membership import Admit
from node.runtime.events import WarningsChanged
from node.storage.keystore import Keys
from node.storage.table_file import member_of, sign_join
from node.terminal.table_text import turn_text
from node.views.table import TableView
from tests.english import english
from tests.node.group.groups import (
    PARAMS,
    Player,
    continue_with,
    end_game,
    party,
    player_names,
    roll,
    start,
    table_of,
    together,
)

GINA, GINA_AGAIN = Keys(b"g" * 32), Keys(b"G" * 32)


async def play_again(first: Player, *others: Player) -> TableView:
    old = await end_game(first, *others)
    await first.control.call(NextGame(action="new"))
    for player in others:
        await player.agree()
    return await together(first, *others, after=old)


@pytest.mark.slow
async def test_start_approves_the_lobby_and_its_phones_need_no_further_tap(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        ann, bob = await group.player("Ann"), await group.player("Bob")
        link = await ann.host()
        bob.join(link)
        await ann.ask_as_phone(GINA, "Gina", parse_invite(link).secret)
        lobby = await bob.lobby(lambda lobby: len(lobby.players) == 3)
        assert english(lobby.agreement.notes) == ("New to you: Ann and Gina.",)
        await start(ann, bob)
        await ann.ask_as_phone(GINA, "Gina")
        await bob.view(lambda view: player_names(view) == ["Ann", "Bob", "Gina"])


@pytest.mark.slow
async def test_nobody_starts_with_a_computer_that_their_screen_did_not_show(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        ann, bob, cy = [await group.player(name) for name in ("Ann", "Bob", "Cy")]
        link = await ann.host()
        bob.join(link)
        await bob.control.call(AgreeToLobby((await bob.lobby()).agreement.shown))
        cy.join(link)
        await cy.control.call(AgreeToLobby((await cy.lobby()).agreement.shown))
        await ann.control.call(StartGame())
        asked = (await bob.lobby(lambda lobby: lobby.agreement.must_confirm)).agreement
        assert "Cy plays too." in english(asked.notes)
        await ann.lobby(lambda lobby: lobby.agreement.waiting_for == ("Bob",))
        await bob.control.call(AgreeToLobby(asked.shown))
        await together(ann, bob, cy)


@pytest.mark.slow
async def test_a_request_just_before_start_waits_for_the_table(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        ann, bob = await group.player("Ann"), await group.player("Bob")
        link = await ann.host()
        shown = (await ann.lobby()).agreement.shown
        bob.join(link)
        await ann.lobby(lambda lobby: len(lobby.players) == 2)
        await ann.control.call(StartGame(shown))
        view = await ann.view(lambda view: view.join_requests)
        assert (player_names(view), view.join_requests[0].approved) == (["Ann"], False)
        await ann.approve("Bob")
        await together(ann, bob)


async def test_everyone_presses_play_again_at_once(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        players = await group.table("Ann", "Bob", "Cy")
        old = await end_game(*players)
        for player in players:
            await player.control.call(NextGame(action="new"))
        await together(*players, after=old)


async def test_continue_carries_the_hand_and_play_again_starts_over(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.group.next_table.situation.ALONE_MS", 0)
    async with party(tmp_path) as group:
        ann, bob = await group.player("Ann"), await group.player("Bob")
        params = encode_params(replace(PARAMS, hands=2, max_sessions=1))
        bob.join(await ann.host(NewTable(name="Friday", params=params)))
        await start(ann, bob)
        rules, first = valid_rules(PARAMS), (await ann.control.view()).match
        await ann.control.submit((Sit(0),))
        view = await ann.control.wait_for_view(lambda view: view.betting)
        while view.match and view.match.hand == 1:
            await ann.control.submit(operations_of(("pass 2", "roll"), view, rules))
            view = await ann.control.wait_for_view(lambda view: view.betting)
        await bob.go_home()
        await ann.view(lambda view: view.next_game.is_possible)
        await ann.control.call(NextGame())
        assert (await together(ann, after=view.chain)).match == view.match != first
        assert (await play_again(ann)).match == first


@pytest.mark.slow
async def test_continue_after_the_last_hand_is_a_new_match_with_the_buy_in(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        ann, bob = await group.player("Ann"), await group.player("Bob")
        params = encode_params(replace(PARAMS, hands=2, max_sessions=1))
        bob.join(await ann.host(NewTable(name="Friday", params=params)))
        await start(ann, bob)
        rules, first = valid_rules(PARAMS), (await ann.control.view()).match
        await ann.control.submit((Sit(0),))
        while not (old := await ann.control.wait_for_view(lambda v: v.betting or v.ended)).ended:
            await ann.control.submit(operations_of(("pass 4",), old, rules))
            await roll(ann)
        await ann.control.call(NextGame())
        await bob.agree()
        new = await together(ann, bob, after=old.chain)
        assert (new.match, new.own.stack, new.own.net) == (first, PARAMS.buy_in, 0)
        assert not table_of(ann).runtime.table.descriptor.keeps_stacks


@pytest.mark.slow
async def test_continue_after_the_end_starts_a_new_game_of_the_full_length(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        ann, bob = await group.player("Ann"), await group.player("Bob")
        params = encode_params(replace(PARAMS, minutes=30))
        bob.join(await ann.host(NewTable(name="Friday", params=params)))
        await start(ann, bob)
        await ann.control.submit((Sit(0), PlaceBet(0, CrapsBet.FIELD, 0, 5)))
        old = await end_game(ann, bob)
        await ann.control.call(NextGame())
        await bob.agree()
        view = await together(ann, bob, after=old)
        assert (view.minutes_left, view.layout, view.own.stack) == (30, 0, 1_000)
        assert not table_of(ann).runtime.table.descriptor.continues


@pytest.mark.slow
async def test_first_link_leads_to_the_third_game(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        ann, bob = await group.table("Ann", "Bob")
        link = await ann.link()
        await play_again(ann, bob)
        third = await play_again(bob, ann)
        await bob.go_home()
        bob.join(link)
        assert (await together(ann, bob)).chain == third.chain


@pytest.mark.slow
async def test_link_of_an_offline_host_resumes_the_unfinished_game(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        ann, bob = await group.table("Ann", "Bob")
        link, chain = await ann.link(), (await bob.view()).chain
        await ann.go_home()
        await bob.go_home()
        bob.join(link)
        assert (await bob.view()).chain == chain


@pytest.mark.slow
async def test_restarted_node_does_not_call_a_running_player_offline(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        _, bob = await group.table("Ann", "Bob")
        table = table_of(bob).runtime.table
        await bob.go_home()
        bob.node.resume(bob.config, table)
        await bob.node.stage.wait_for(lambda stage: isinstance(stage, AtTable))
        text = turn_text(table_of(bob).view())
        assert text == "Waiting for 1 more voting player: Ann is not connected."


@pytest.mark.slow
async def test_crashed_player_is_offered_the_continued_game_and_needs_no_approval(
    tmp_path: Path,
) -> None:
    async with party(tmp_path) as group:
        ann, bob, cy = await group.table("Ann", "Bob", "Cy")
        assert cy.node.table is not None
        old = cy.node.table.runtime.table
        await cy.go_home()
        await continue_with(ann, bob)
        cy.node.resume(cy.config, old)
        offer = (await cy.view(lambda view: view.offer)).offer
        assert offer is not None
        assert offer.names == ("Ann", "Bob")
        await cy.control.call(NextGame())
        await together(ann, bob, cy, after=old.chain_id.hex())


@pytest.mark.slow
async def test_phone_key_that_is_also_submitted_as_a_computer_gets_only_a_phones_seat(
    tmp_path: Path,
) -> None:
    async with party(tmp_path) as group:
        host, bob, cy = await group.table("Mal", "Bob", "Cy")
        chain_id = bytes.fromhex((await host.view()).chain)
        for guest in (0, 1):
            envelope = sign_join(GINA, chain_id, Join(member_of(GINA, "Gina"), guest))
            await host.control.submit((Admit(envelope, PARAMS.buy_in, ()),))
        for player in (bob, cy):
            view = await player.view(lambda view: "Gina" in player_names(view))
            assert view.players[-1].guest


@pytest.mark.slow
async def test_validator_removed_at_a_small_table_stays_out(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        ann, cy, mal = await group.table("Ann", "Cy", "Mal")
        old = (await ann.view()).chain
        assert (await ann.control.call(RemovePlayer("Mal"))).continues
        # Ann's offer can reach Cy before Cy's screen lists Mal's computer.
        view = await cy.view(lambda view: view.next_game.offer and view.next_game.without)
        asked = view.next_game
        assert (english(asked.notes), asked.without) == (("Ann has removed Mal.",), ("Mal",))
        await cy.agree()
        assert player_names(await together(ann, cy, after=old)) == ["Ann", "Cy"]
        assert (await mal.view()).offer is None
        with mal.node.events.subscribe(WarningsChanged) as changes:
            while not mal.node.notices.warnings:
                await changes.receive()
        assert english(mal.node.notices.warnings)[0].startswith(
            "Ann has removed you from the group"
        )
        await mal.go_home()
        mal.join(await cy.link())
        assert "removed" in await mal.error()


@pytest.mark.slow
async def test_remover_does_not_continue_without_a_member_that_has_only_just_connected(
    tmp_path: Path,
) -> None:
    async with party(tmp_path) as group:
        ann, cy, _ = await group.table("Ann", "Cy", "Mal")
        old, anns_group = (await ann.view()).chain, ann.node.group
        assert anns_group is not None
        identity = cy.keys.identity.public_key
        while not (heard := anns_group.peers.heard().get(identity)) or not heard[0].is_member:  # noqa: ASYNC110
            await trio.sleep(0.01)
        peer, presence = heard
        peer.presence = None  # As on a new link, over which Cy's presence is still on its way.
        assert (await ann.control.call(RemovePlayer("Mal"))).continues
        await ann.view(lambda view: view.next_game.computers)
        if identity not in anns_group.peers.heard():  # Cy may have sent a newer one since.
            peer.presence = presence
        # If Cy clicked before the screen lists Mal's computer, it would ask again about Mal.
        await cy.view(lambda view: view.next_game.offer and view.next_game.without)
        await cy.agree()
        assert player_names(await together(ann, cy, after=old)) == ["Ann", "Cy"]


async def test_removed_phone_with_a_new_key_needs_a_click_despite_the_old_link(
    tmp_path: Path,
) -> None:
    async with party(tmp_path) as group:
        (ann,) = await group.table("Ann")
        secret = parse_invite(await ann.link()).secret
        await ann.ask_as_phone(GINA, "Gina", secret)
        await ann.view(lambda view: "Gina" in player_names(view))
        await ann.control.call(RemovePlayer("gina"))
        assert "has removed you" in str(await ann.ask_as_phone(GINA, "Gina", secret))
        await ann.ask_as_phone(GINA_AGAIN, "Gina", secret)
        (request,) = (await ann.view()).join_requests
        assert (english(request.note), request.approved) == ("removed earlier", False)
        await ann.control.call(DecideRequest(request.id, "decline"))
        assert "declined" in str(await ann.ask_as_phone(GINA_AGAIN, "Gina", secret))


@pytest.mark.slow
async def test_phone_is_seated_at_the_next_table_although_its_host_is_gone(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        ann, bob, cy = await group.table("Ann", "Bob", "Cy")
        await ann.ask_as_phone(GINA, "Gina")
        await ann.approve("Gina")
        await bob.view(lambda view: "Gina" in player_names(view))
        old = (await cy.view(lambda view: "Gina" in player_names(view))).chain
        await ann.go_home()
        for player in (bob, cy):
            view = await player.view(lambda view: len(view.next_game.computers) == 2)
            assert view.next_game.phones == ("Gina",)
            await player.control.call(NextGame(shown=view.next_game.shown))
        await together(bob, cy, after=old)
        await cy.ask_as_phone(GINA, "Gina")
        await bob.view(lambda view: "Gina" in player_names(view))


@pytest.mark.slow
async def test_reset_link_refuses_strangers_and_still_lets_friends_in(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        ann, bob = await group.table("Ann", "Bob")
        link, dee = await ann.link(), await group.player("Dee")
        await ann.control.call(ResetInvite())
        dee.join(link)
        assert "no longer valid" in await dee.error()
        await bob.go_home()
        bob.join(link)
        await together(ann, bob)


@pytest.mark.slow
@pytest.mark.parametrize("lets_back", [False, True])
async def test_host_who_missed_a_removal_is_told(tmp_path: Path, lets_back: bool) -> None:
    async with party(tmp_path) as group:
        ann, cy, mal = await group.table("Ann", "Cy", "Mal")
        link = await cy.link()
        await end_game(ann, cy, mal)
        await cy.go_home()
        await ann.control.call(RemovePlayer("Mal"))
        if lets_back:
            await ann.control.call(LetBack("Mal"))
        await ann.go_home()
        await mal.go_home()
        params = encode_params(PARAMS)
        await cy.host(NewTable(name="Friday", params=params, group=parse_invite(link).group))
        ann.join(link)
        mal.join(link)
        if lets_back:
            await start(cy, ann, mal)
            return
        lobby = await cy.lobby(lambda lobby: len(lobby.players) == 3)
        assert english(lobby.agreement.notes) == ("Ann has removed Mal.",)
        await ann.control.call(AgreeToLobby((await ann.lobby()).agreement.shown))
        await cy.control.call(StartGame(lobby.agreement.shown, without=("Mal",)))
        await together(ann, cy)
        assert "removed" in await mal.error()


@pytest.mark.slow
async def test_full_lobby_of_the_app_waits_for_start(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        ann = await group.player("Ann")
        link = await ann.host()
        for number in range(MEMBERS_MAX - 1):
            (await group.player(f"Mal {number + 20}")).join(link)
        await ann.lobby(lambda lobby: len(lobby.players) == MEMBERS_MAX)
        (await ann.node.driver()).step()
        assert not (await ann.lobby()).agreement.has_agreed


@pytest.mark.slow
async def test_deleting_a_group_does_not_bring_back_a_link_that_was_reset(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        ann, bob = await group.table("Ann", "Bob")
        old = parse_invite(await ann.link())
        await ann.control.call(ResetInvite())
        for player in (ann, bob):
            await player.go_home()
        ann.node.delete_group(ann.node.games(), force=True)
        plan = NewTable(name="Friday", params=encode_params(PARAMS), group=old.group)
        assert parse_invite(await ann.host(plan)).secret != old.secret
        assert not (await ann.node.driver()).group.knows(bob.keys.identity.public_key)


@pytest.mark.slow
async def test_click_that_founds_a_table_at_once_is_in_its_reply(tmp_path: Path) -> None:
    async with party(tmp_path) as players:
        (anna,) = await players.table("anna")
        await end_game(anna)
        await trio.sleep(ALONE_MS / 1000)
        reply = await anna.control.call(NextGame())
        assert reply.has_agreed
        assert reply.offer


async def test_lobby_says_who_votes_unless_everyone_does(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        ann, cy = await group.player("Ann"), await group.player("Cy")
        bob = await group.player("Bob", options=NodeOptions(votes=False))
        link = await ann.host()
        bob.join(link)
        assert "Only Ann's computer votes, so Ann is the house." in english(
            (await bob.lobby()).agreement.notes
        )
        cy.join(link)
        assert "Only Ann and Cy vote now. Any computer can later." in english(
            (await cy.lobby()).agreement.notes
        )
