"""A key that takes an unused name keeps its row and its stack (PROTOCOL 16.3)."""

from itertools import permutations

import pytest
from msgspec.structs import replace

from node.replica.names import name_key
from node.results.report import build_report
from node.results.result_store import ResultStore
from node.results.standings import Decision, HeldResult, Source
from node.results.summary import NO_COLOR, summary_id
from tests.node.results.renamed_games import FOUNDERS, game, play, with_players
from tests.node.results.summaries import GROUP, key_of, nets_of, report_of, result_of

GINA, PHONE = key_of("Gina"), key_of("Gina/phone")


def rows(store):
    return {name: net for name, net in nets_of(store).items() if net}


def stack(store, key, name):
    name = store.people(GROUP).stack_name(key, name)
    return store.closing_stacks(GROUP).get(name_key(name))


def apart(name, device):
    return f"{name} ({key_of(device).hex()[:8]})"


@pytest.fixture
def store(tmp_path):
    store = ResultStore(tmp_path, key_of("Ben"))
    play(store, {"Gina": 30, "Ben": 1, "Cy": 2})
    return store


@pytest.fixture
def two_devices(store):
    store.recognize(GROUP, [(PHONE, "Gina")], 10_500)
    play(store, {"Gina/phone": 4})
    return store


@pytest.mark.parametrize("source", [Source.OWN, Source.VERIFIED])
@pytest.mark.parametrize(
    "names", [["Tina"], ["Tina", "Rita"], ["Tina", "Gina"], ["G1NA"], ["Tina", "Rita", "Tina"]]
)
def test_one_row_has_all_games_and_the_newest_name(store, names, source):
    assert stack(store, GINA, names[0]) == 1_030
    play(store, *({f"Gina>{name}": 100 + n} for n, name in enumerate(names)), source=source)
    report = report_of(store)
    (row,) = (row for row in report.history.players if GINA.hex() in row.devices)
    assert (row.name, row.games, report.new_devices) == (names[-1], 1 + len(names), ())
    assert row.net == 30 + sum(100 + n for n in range(len(names)))
    assert {stack(store, GINA, name) for name in ("Gina", "Zoe", *names)} == {1_099 + len(names)}


def test_earlier_game_shows_the_newest_name(store):
    play(store, {"Gina>Tina": 5})
    assert report_of(store, key_of("game 10").hex()).game.players[0].name == "Tina"


def test_own_key_keeps_its_row(store):
    play(store, {"Ben>Benny": 5})
    assert rows(store) == {"Gina": 30, "Benny": 6, "Cy": 2}


def test_order_of_arrival_does_not_matter(tmp_path):
    games = [game(11, {"Gina": 1}), game(12, {"Gina>Tina": 2}), game(13, {"Gina>Rita": 4})]
    for number, order in enumerate(permutations(games)):
        store = ResultStore(tmp_path / str(number), key_of("Ben"))
        play(store, {})
        for result in order:
            store.add(result, Source.VERIFIED, key_of("Cy"))
        assert (rows(store), stack(store, GINA, "Zoe")) == ({"Rita": 7}, 1_004)


def test_result_that_does_not_count_renames_nobody(store):
    play(store, {"Gina>Loser": 0}, source=Source.UNVERIFIED)
    assert rows(store)["Gina"] == 30
    assert not store.people(GROUP).has_name("Loser")


def test_game_whose_first_table_never_started_keeps_its_place(store):
    unstarted, continued = game(11, {"Gina": 0}), game(12, {"Gina": 4})
    moved = replace(continued.summary, continues=unstarted.summary.chain_id)
    store.add(replace(unstarted, summary=replace(unstarted.summary, time_ms=0)), Source.OWN)
    store.add(replace(continued, summary=moved), Source.OWN)
    play(store, {"Gina>Tina": 5})
    assert rows(store)["Tina"] == 39


def test_table_that_never_starts_renames_nobody(store):
    unstarted = game(11, {"Gina>Tina": 0})
    store.add(replace(unstarted, summary=replace(unstarted.summary, time_ms=0)), Source.OWN)
    play(store, {"Gina>Rita": 5})
    assert rows(store)["Rita"] == 35


@pytest.mark.parametrize("name", ["Gina", "Tina", "T1NA"])
def test_every_name_of_a_person_stays_reserved(store, name):
    play(store, {"Gina>Tina": 5}, {f"Mal>{name}": -900})
    assert rows(store) == {"Tina": 35, apart(name, "Mal"): -900, "Ben": 1, "Cy": 2}
    assert stack(store, GINA, "Tina") == 1_005


def test_players_who_swap_names_get_no_row_of_the_other(store):
    play(store, {"Gina>Cy": 100, "Cy>Gina": 200}, {"Gina>Tina": 5, "Cy>Cyril": 6})
    expected = {apart("Cy", "Gina"): 100, apart("Gina", "Cy"): 200}
    assert rows(store) == {"Tina": 35, "Cyril": 8, "Ben": 1, **expected}


def test_borrowed_computer_takes_its_own_row_to_a_new_name(store):
    store.recognize(GROUP, [(GINA, "Cy")], 10_500)
    store.add(with_players(lent := game(11, {"Gina>Cy": 9}), lent.summary.players[::2]), Source.OWN)
    play(store, {"Gina>Tina": 5})
    assert rows(store) == {"Tina": 35, "Cy": 11, "Ben": 1}


def test_unrecognized_key_keeps_its_own_row_and_not_that_of_its_first_name(store):
    play(store, {"Mal>Gina": -900}, {"Mal": -1})
    assert rows(store) == {"Gina": 30, "Mal": -901, "Ben": 1, "Cy": 2}
    assert report_of(store).new_devices == ()


@pytest.mark.parametrize("name", ["Gina", "Tina"])
def test_other_device_counts_under_either_name(two_devices, name):
    play(two_devices, {"Gina>Tina": 100}, {f"Gina/phone>{name}": 200})
    assert rows(two_devices) == {name: 334, "Ben": 1, "Cy": 2}


def test_device_that_is_lent_to_another_player_at_the_table_starts_a_row(two_devices):
    names = two_devices.people(GROUP).stack_names([(GINA, "Tina"), (PHONE, "Gina")])
    assert names == {GINA: "Tina", PHONE: "Gina"}
    play(two_devices, {"Gina>Tina": 100, "Gina/phone": 200}, {"Gina>Rita": 1})
    assert rows(two_devices) == {"Gina": 234, "Rita": 101, "Ben": 1, "Cy": 2}


def test_two_names_of_a_person_at_one_table_are_two_players_with_one_stack(two_devices):
    play(two_devices, {"Gina>Tina": 100})
    people = two_devices.people(GROUP)
    names = people.stack_names([(PHONE, "Gina"), (GINA, "Tina")])
    assert names == {GINA: "Tina", PHONE: apart("Gina", "Gina/phone")}
    assert people.stack_name(GINA, "Zoe", [(PHONE, "Gina")]) == "Zoe"
    play(two_devices, {"Gina>Tina": 7, "Gina/phone": -9})
    assert {row.name: row.net for row in report_of(two_devices).game.players if row.net} == {
        "Tina": 7,
        apart("Gina", "Gina/phone"): -9,
    }


def test_key_whose_seat_was_restored_takes_nothing_to_a_new_name(store):
    store.recognize(GROUP, [(PHONE, "Gina")], 10_500)
    restored = game(11, {"Gina": 0, "Gina/phone": 0})
    ben, cy, old, new = restored.summary.players
    store.add(with_players(restored, [ben, cy, replace(old, removed=1), new]), Source.OWN)
    assert (stack(store, GINA, "Thief"), stack(store, PHONE, "Tina")) == (None, 1_000)


@pytest.mark.parametrize("recognized_for", ["this game", "later games", "none"])
@pytest.mark.parametrize("devices", [["Gina/phone"], ["Gina/tablet", "Gina/phone"]])
def test_restored_seat_closes_with_the_stack_of_its_last_key(store, recognized_for, devices):
    restored = game(11, {"Gina": 10, **dict.fromkeys(devices, 5), "Gina/phone": -20})
    ben, cy, *old, new = restored.summary.players
    restored = with_players(restored, [ben, cy, *(replace(p, removed=1) for p in old), new])
    store.add(replace(restored, restored=tuple(range(3, 3 + len(devices)))), Source.OWN)
    if recognized_for != "none":
        table = restored.summary.chain_id if recognized_for == "this game" else b""
        store.recognize(GROUP, [(PHONE, "Gina")], 11_500, table)
    counts_as = store.people(GROUP).name_of(PHONE, "Gina")
    assert (stack(store, PHONE, counts_as), stack(store, GINA, "Gina")) == (980, 980)


def test_computer_as_the_table_neither_renames_its_row_nor_gets_its_stack(store):
    hosting = game(11, {"Gina>Gina (table)": 0})
    *others, table = hosting.summary.players
    store.add(with_players(hosting, [*others, replace(table, color=NO_COLOR)]), Source.OWN)
    assert stack(store, GINA, "Tina") == 1_030
    assert stack(store, GINA, "Tina (table)") is None
    play(store, {"Gina>Gina (table)": 5})
    assert rows(store) == {"Gina": 35, "Ben": 1, "Cy": 2}


def test_merged_device_follows_a_rename_and_a_chosen_name_stays(store):
    play(store, {"Gina/phone>Mobile": 4}, {"Gina>Tina": 5})
    store.set_alias(PHONE.hex(), "Gina")
    assert rows(store)["Tina"] == 39
    store.set_alias(GINA.hex(), "Gina")
    assert rows(store)["Gina"] == 39


@pytest.mark.parametrize("forger", ["Mal", "Cy"])
def test_backdated_results_cannot_merge_two_people(store, forger):
    store.recognize(GROUP, [(key_of(name), name) for name in ("Gina", "Hal", "Cy")], 10_500)
    play(store, {"Gina": 1}, {"Hal": 50})
    for height, name in enumerate(("Gina", "Hal"), 1):
        store.add(game(height, {f"{forger}>{name}": 0}), Source.VERIFIED, key_of("Cy"))
    play(store, {f"{forger}>Zed": -900}, source=Source.VERIFIED)
    people = store.people(GROUP)
    assert [people.newest_name(name) for name in ("Gina", "Hal")] == ["Gina", "Hal"]
    assert not people.is_own(key_of(forger), "Hal")
    assert (rows(store)["Hal"], stack(store, key_of("Hal"), "Hal")) == (50, 1_050)


def test_backdated_result_cannot_charge_the_player_under_another_name(store):
    store.add(game(1, {"Ben>Old": 0, "Mal>Ben": 0}), Source.VERIFIED, key_of("Cy"))
    play(store, {"Mal>Zed": -900}, source=Source.VERIFIED)
    assert rows(store)["Ben"] == 1


def test_missed_game_of_the_players_other_device_waits_under_any_name(tmp_path):
    store = ResultStore(tmp_path, key_of("Ben"))
    play(store, {"Ben": 1})
    store.recognize(GROUP, [(key_of("Ben/phone"), "Ben")], 10_500)
    play(store, {"Ben>Ben (table)": 0, "Ben/phone": 2})
    forged = result_of("forged", {"Ben/phone": -900}, height=20, founders=FOUNDERS)
    forged = with_players(forged, [replace(forged.summary.players[0], name="Zed")])
    store.add(forged, Source.VERIFIED, key_of("Cy"))
    assert (rows(store), store.count_waiting(GROUP)) == ({"Ben": 3}, 1)


def test_key_that_invents_thousands_of_names_has_one_row():
    results = [game(n, {f"Gina>Name {n:b}".replace("0", "x"): 1}) for n in range(1, 5_001)]
    held = [
        HeldResult(summary_id(each.summary), each, Source.OWN, Decision.NONE, key_of("Ben"))
        for each in results
    ]
    best = build_report(held, None).history.players[0]
    assert (best.name, best.games, best.net) == (results[-1].summary.players[2].name, 5_000, 5_000)
