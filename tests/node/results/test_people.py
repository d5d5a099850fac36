"""A seat is not an identity: for whom a new key counts, and which stack it gets."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from consensus.encoding import encode
from node.control.requests import GetStandings, NextGame, SetAlias
from node.game.params import encode_params
from node.group.roles.lobby_host import NewTable
from node.network.invite import parse_invite
from node.replica.names import name_key
from node.results.report import NewDevice
from node.results.result_store import LABELS_FILE, ResultStore, Source
from node.storage.files import write_atomic
from node.storage.keystore import Keys
from tests.english import english
from tests.node.group.groups import PARAMS, Party, Player, end_game, party, start, together
from tests.node.results.summaries import GROUP, key_of, nets_of, report_of, result_of

NEW = key_of("Gina/new")
APART = f"Gina ({NEW.hex()[:8]})"
FIRST = result_of("first", {"Ben": 0, "Cy": 0, "Gina": 30})
PHONE = Keys(bytes([7]) * 32)
MARK = "On a new device, which counts under that name in new games: Gina."


@pytest.fixture
def store(tmp_path: Path) -> ResultStore:
    store = ResultStore(tmp_path, key_of("Ben"))
    store.add(FIRST, Source.OWN)
    return store


def ginas(store: ResultStore) -> dict[str, int]:
    return {name: net for name, net in nets_of(store).items() if net}


def test_new_key_has_its_own_row_and_stack_until_it_is_merged(store: ResultStore) -> None:
    store.add(result_of("second", {"Gina/new": -900}, height=2), Source.OWN)
    assert ginas(store) == {"Gina": 30, APART: -900}
    assert store.closing_stacks(GROUP)[name_key("Gina")] == 1_030
    assert report_of(store).new_devices == (NewDevice(NEW.hex(), "Gina", APART),)
    store.set_alias(NEW.hex(), "Gina")
    assert (ginas(store), report_of(store).new_devices) == ({"Gina": -870}, ())
    assert store.closing_stacks(GROUP)[name_key("Gina")] == 100


def test_recognition_covers_only_later_games(store: ResultStore, tmp_path: Path) -> None:
    store.add(result_of("second", {"Gina/new": -100}, height=3), Source.OWN)
    store.recognize(GROUP, [(NEW, "Gina")], 3_500)
    store.add(result_of("more", {"Gina/new": -20}, height=4, continues="second"), Source.OWN)
    for height, net in ((2, -3), (5, 400)):
        missed = result_of(f"at {height}", {"Gina/new": net}, height=height, founders=("Ben", "Cy"))
        store.add(missed, Source.VERIFIED, key_of("Cy"))
    assert ginas(ResultStore(tmp_path, key_of("Ben"))) == {"Gina": 430, APART: -123}


@pytest.mark.parametrize(("click_ms", "missed_ms"), [(1_500, 5), (10**12, 3_000)])
def test_recognition_covers_a_later_missed_game_whatever_the_clocks_say(
    store: ResultStore, click_ms: int, missed_ms: int
) -> None:
    store.recognize(GROUP, [(NEW, "Gina")], click_ms)
    store.add(result_of("second", {"Gina/new": -9}, height=2), Source.OWN)
    missed = result_of("third", {"Gina/new": 400}, height=3, founders=("Ben", "Cy"))
    summary = replace(missed.summary, time_ms=missed_ms)
    missed = replace(missed, summary=summary, follows=((key_of("second"), 2),))
    store.add(missed, Source.VERIFIED, key_of("Cy"))
    assert ginas(store) == {"Gina": 421}


@pytest.mark.parametrize(("group", "name"), [(GROUP, "Cy"), (bytes(16), "Gina")])
def test_recognition_covers_one_name_in_one_group(
    store: ResultStore, group: bytes, name: str
) -> None:
    store.recognize(group, [(NEW, name)], 1_500)
    store.add(result_of("second", {"Gina/new": -9}, height=2), Source.OWN)
    assert ginas(store) == {"Gina": 30, APART: -9}


def test_resuming_an_old_game_keeps_the_rows(store: ResultStore) -> None:
    store.recognize(GROUP, [(NEW, "Gina")], 1_500)
    store.add(result_of("second", {"Gina/new": -9}, height=2), Source.OWN)
    store.add(replace(FIRST, summary=replace(FIRST.summary, height=3, time_ms=3_000)), Source.OWN)
    assert ginas(store) == {"Gina": 21}


@pytest.mark.parametrize("devices", [(APART, "Gina/new"), ("Gina/new", APART)])
def test_typing_the_name_of_a_row_does_not_reach_it(
    store: ResultStore, devices: tuple[str, ...]
) -> None:
    store.add(result_of("second", dict.fromkeys(devices, -9), height=2), Source.OWN)
    assert [*ginas(store).values()] == [30, -9, -9]


def test_labels_without_recognitions_are_kept(tmp_path: Path) -> None:
    data = encode((((NEW, "Gina"),), (), ()))
    write_atomic(tmp_path / LABELS_FILE, "labels-file", data, replace=True)
    assert ResultStore(tmp_path, b"").labels.aliases == ((NEW, "Gina"),)


async def second_lobby(group: Party) -> tuple[Player, Player, bytes]:
    """Open a lobby that keeps stacks, after Gina has left with 1,030. Also return its secret."""
    ann, bob = await group.player("Ann"), await group.player("Bob")
    for player in (ann, bob):
        player.node.results.add(FIRST, Source.OWN)
    plan = NewTable(name="Friday", params=encode_params(PARAMS), group=GROUP, keeps_stacks=True)
    bob.join(link := await ann.host(plan))
    return ann, bob, parse_invite(link).secret


async def games_of_ginas(player: Player) -> list[int]:
    await player.view(lambda view: len(view.players) > 2)
    rows = (await player.control.call(GetStandings())).history.players
    return [row.games for row in rows if row.name.startswith("Gina")]


@pytest.mark.slow
async def test_start_ready_and_approving_a_restored_seat_recognize_a_phone(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        ann, bob, secret = await second_lobby(group)
        await ann.ask_as_phone(PHONE, "Gina", secret)
        for player in (ann, bob):
            await player.lobby(lambda lobby: MARK in english(lobby.agreement.notes))
        await start(ann, bob)
        await ann.ask_as_phone(PHONE, "Gina", secret)
        assert await games_of_ginas(ann) == await games_of_ginas(bob) == [2]
        assert (await bob.view()).players[2].stack == 1_030
        await ann.ask_as_phone(Keys(bytes([8]) * 32), "Gina", secret)
        for player in (ann, bob):
            await player.approve("Gina")
        await bob.view(lambda view: len(view.players) == 4)
        assert await games_of_ginas(bob) == [2]


@pytest.mark.slow
async def test_false_phone_gets_neither_row_nor_stack_and_play_again_does_not_merge_its_game(
    tmp_path: Path,
) -> None:
    async with party(tmp_path) as group:
        ann, bob, secret = await second_lobby(group)
        await start(ann, bob)
        await ann.ask_as_phone(PHONE, "Gina", secret)
        assert await games_of_ginas(bob) == [1, 1]
        assert (await bob.view()).players[2].stack == PARAMS.buy_in
        old = await end_game(ann, bob)
        for player in (ann, bob):
            view = await player.view(lambda view: MARK in english(view.next_game.notes))
            await player.control.call(NextGame(action="new", shown=view.next_game.shown))
        await together(ann, bob, after=old)
        await ann.ask_as_phone(PHONE, "Gina", secret)
        assert await games_of_ginas(bob) == [2, 1]
        await bob.control.call(SetAlias(PHONE.identity.public_key.hex(), "Gina"))
        assert await games_of_ginas(bob) == [3]


@pytest.mark.slow
async def test_latecomer_is_merged_before_any_stored_result_lists_it(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        ann, bob, _ = await second_lobby(group)
        await start(ann, bob)
        await ann.ask_as_phone(PHONE, "Gina")
        await ann.approve("Gina")
        assert await games_of_ginas(ann) == [1, 1]
        await ann.control.call(SetAlias(PHONE.identity.public_key.hex()[:8], "Gina"))
        assert (await games_of_ginas(ann), await games_of_ginas(bob)) == ([2], [1, 1])
