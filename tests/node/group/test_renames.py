"""A key that takes an unused name keeps its approval and its stack (PROTOCOL 15.1)."""

import pytest
from msgspec.structs import replace

from node.control.requests import GetStandings, NextGame, RemovePlayer
from node.group.renames import RosterWithPeople, without_people
from node.group.roster import Entry, Roster, load_roster, save_roster
from node.network.invite import parse_invite
from node.results.result_store import ResultStore, Source
from node.storage.keystore import Keys
from tests.english import english
from tests.node.group.groups import (
    PLAN,
    continue_with,
    end_game,
    party,
    start,
    together,
    until_playing,
)
from tests.node.results.renamed_games import game, play, with_players
from tests.node.results.summaries import GROUP, key_of

PHONE, OTHER_PHONE = Keys(bytes([7]) * 32), Keys(bytes([8]) * 32)


def device(key, name="", guest=0):
    return Entry(key_of(key), name or key, guest)


def roster_after(tmp_path, *games):
    """Return Ben's roster. Gina is on it, Hal only in the results, and Ivy only on the roster."""
    store = ResultStore(tmp_path, key_of("Ben"))
    play(store, {"Gina": 1, "Hal": 1}, *games)
    stored = Roster((device("Cy"), device("Gina"), device("Ivy", guest=1)), (device("Mal"),))
    return RosterWithPeople.of(stored, store.people(GROUP))


@pytest.mark.parametrize("name", ["Tina", "Gina (table)", "Tina (table)"])
def test_approval_covers_an_unused_name(tmp_path, name):
    assert roster_after(tmp_path).knows(device("Gina", name))


@pytest.mark.parametrize("name", ["Ben", "Cy", "CY", "Hal", "Ha1", "Ivy", "Mal", "Cy (table)"])
def test_approval_covers_no_name_of_another(tmp_path, name):
    assert not roster_after(tmp_path).knows(device("Gina", name))


def test_approval_covers_a_new_table_name_also_once_a_result_has_it(tmp_path):
    roster = roster_after(tmp_path, {"Gina>Tina (table)": 0}, {"Hal>Lou (table)": 0})
    assert roster.knows(device("Gina", "Tina (table)"))
    assert not roster.knows(device("Gina", "Lou (table)"))


def test_result_gives_no_approval_for_the_table_of_another_person(tmp_path):
    assert not roster_after(tmp_path, {"Gina>Hal (table)": 0}).knows(device("Gina", "Hal (table)"))


def test_approval_covers_no_other_key_or_role(tmp_path):
    roster = roster_after(tmp_path, {"Hal>Harry": 1})
    others = device("Gina", "Tina", guest=1), device("Ivy", "Iris"), device("Hal", "Harry")
    assert not any(map(roster.knows, (*others, device("Mal", "Zed"))))


def test_roster_has_the_newest_name_and_reserves_the_old_one(tmp_path):
    roster = roster_after(tmp_path, {"Gina>Tina": 1})
    assert without_people(roster).entries[1] == device("Gina", "Tina")
    assert roster.knows(device("Gina"))
    assert not roster.knows(device("Cy", "Gina"))
    assert roster.protects("Gina")


def test_roster_takes_no_invalid_name_from_a_result(tmp_path):
    assert roster_after(tmp_path, {"Gina>" + "x" * 96: 1}).entries[1] == device("Gina")


@pytest.mark.parametrize("name", ["Gina", "Tina"])
def test_new_computer_replaces_the_old_one_under_any_of_its_names(tmp_path, name):
    roster = roster_after(tmp_path, {"Gina>Tina": 1}).approve([device("Gina/new", name)])
    assert not any(roster.knows(device("Gina", each)) for each in ("Gina", "Tina", "Rita"))


def give_history(players, stacks, phones=()):
    """Let `players` remember a game after which each key had a name and a stack."""
    result = game(
        1, {f"{n}>{name}": stack - 1_000 for n, (name, stack) in enumerate(stacks.values())}
    )
    entries = zip(result.summary.players[2:], stacks, strict=True)
    members = [replace(each, identity=key, guest=int(key in phones)) for each, key in entries]
    for player in players:
        player.node.results.add(with_players(result, members), Source.OWN)


async def friends(group):
    """Return Ann, Bob and Cy at Home. They have approved each other, and Bob has 1,200 chips."""
    players = [await group.player(name) for name in ("Ann", "Bob", "Cy")]
    stacks = {each.node.keys.identity.public_key: (each.name, 1_000) for each in players}
    stacks[players[1].keys.identity.public_key] = "Bob", 1_200
    stacks[phone := PHONE.identity.public_key] = "Gina", 1_030
    give_history(players, stacks, [phone])
    for player in players:
        entries = (Entry(key, name, int(key == phone)) for key, (name, _) in stacks.items())
        others = [entry for entry in entries if entry.name != player.name]
        save_roster(player.data_dir.roster(GROUP), Roster().approve(others))
    return players


def rename(player, name):
    player.name, player.config = name, replace(player.config, nickname=name)


async def stacks_at(player, count):
    view = await player.view(lambda view: len(view.players) == count)
    return {each.name: each.stack for each in view.players}


async def rows_at(player):
    history = (await player.control.call(GetStandings())).history
    return {row.name: row.games for row in history.players}


NEXT = replace(PLAN, group=GROUP, keeps_stacks=True)


@pytest.mark.slow
@pytest.mark.parametrize("hosts", [False, True])
async def test_renamed_founder_and_phone_are_no_news_and_keep_row_and_stack(tmp_path, hosts):
    async with party(tmp_path) as group:
        ann, bob, _ = await friends(group)
        rename(bob, "Rob")
        host, guest = (bob, ann) if hosts else (ann, bob)
        guest.join(link := await host.host(NEXT))
        secret = parse_invite(link).secret
        await host.ask_as_phone(PHONE, "Tina", secret)
        for player in (ann, bob):
            lobby = await player.lobby(lambda lobby: len(lobby.players) == 3)
            assert english(lobby.agreement.notes) == ()
            assert not any(each.note for each in lobby.players)
        await start(host, guest)
        await host.ask_as_phone(PHONE, "Tina", secret)
        assert await stacks_at(ann, 3) == {"Ann": 1_000, "Rob": 1_200, "Tina": 1_030}
        await stacks_at(bob, 3)
        rows = {"Ann": 1, "Rob": 1, "Tina": 2, "Cy": 1}  # The computers have not sat down.
        assert await rows_at(ann) == await rows_at(bob) == rows
        old = await end_game(ann, bob)
        for player in (ann, bob):
            view = await player.view()
            assert view.next_game.notes == ()
            await player.control.call(
                NextGame(action="new", shown=view.next_game.shown, keep_stacks=True)
            )
        await together(ann, bob, after=old)
        assert await stacks_at(ann, 2) == {"Ann": 1_000, "Rob": 1_200}
        assert "Rob" in {entry.name for entry in load_roster(ann.data_dir.roster(GROUP)).entries}


@pytest.mark.slow
async def test_renamed_latecomer_needs_no_click_and_is_one_person_after_continue(tmp_path):
    async with party(tmp_path) as group:
        ann, bob, cy = await friends(group)
        cy.join(link := await ann.host(NEXT))
        await start(ann, cy)
        rename(bob, "Rob")
        bob.join(link)
        await together(ann, bob, cy)
        await until_playing(ann, bob, cy)
        assert (await stacks_at(cy, 3))["Rob"] == 1_200
        assert [(await each.view()).unapproved for each in (ann, bob, cy)] == [(), (), ()]
        await cy.go_home()
        assert (await continue_with(ann, bob)).unapproved == ()
        assert (await rows_at(ann)).keys() == {"Ann", "Rob", "Cy", "Gina"}


@pytest.mark.slow
async def test_known_computer_under_a_taken_name_needs_a_click(tmp_path):
    async with party(tmp_path) as group:
        ann, bob, _ = await friends(group)
        link = await ann.host(NEXT)
        await start(ann)
        rename(bob, "Gina")
        bob.join(link)
        (request,) = (await ann.view(lambda view: view.join_requests)).join_requests
        assert (request.approved, english(request.note)) == (False, "on a new device")


@pytest.mark.slow
async def test_two_phones_of_a_person_get_one_stack_between_them(tmp_path):
    async with party(tmp_path) as group:
        ann, *_ = await friends(group)
        ann.node.results.recognize(GROUP, [(OTHER_PHONE.identity.public_key, "Gina")], 1_500)
        secret = parse_invite(await ann.host(NEXT)).secret
        await start(ann)
        for count in (2, 3):
            await ann.ask_as_phone(OTHER_PHONE, "Gina", secret)
            await ann.ask_as_phone(PHONE, "Tina", secret)
            view = await ann.view(lambda view, count=count: len(view.players) >= count)
        assert sorted(each.stack for each in view.players if each.guest) == [1_000, 1_030]


@pytest.mark.slow
async def test_removal_by_the_old_name_reaches_an_absent_player(tmp_path):
    async with party(tmp_path) as group:
        ann, bob, _ = await friends(group)
        renamed = game(2, {"Bob>Rob": 1})
        entry = replace(renamed.summary.players[2], identity=bob.keys.identity.public_key)
        ann.node.results.add(with_players(renamed, [entry]), Source.OWN)
        await ann.host(NEXT)
        await start(ann)
        await ann.control.call(RemovePlayer("Bob"))
        roster = load_roster(ann.data_dir.roster(GROUP))
        assert (roster.removed_names, roster.is_removed(entry.identity)) == (("Bob",), True)


@pytest.mark.slow
async def test_offer_lists_a_player_who_has_another_name_there_once(tmp_path):
    async with party(tmp_path) as group:
        ann, bob, cy = players = await group.table("Ann", "Bob", "Cy")
        plan = replace(PLAN, group=parse_invite(await ann.link()).group)
        await end_game(*players)
        for player in (ann, bob):
            await player.go_home()
        rename(bob, "Rob")
        bob.join(await ann.host(plan))
        await start(ann, bob)
        # Until Cy hears Bob's computer, only Ann can name him, and she knows him as Rob.
        view = await cy.view(lambda view: view.offer and "Bob" in view.offer.names)
        assert view.offer.names == ("Ann", "Bob")
