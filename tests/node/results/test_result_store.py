"""Merging results, deciding which of them count, and keeping them within limits on disk."""

from pathlib import Path

import pytest
from hypothesis import given, settings, strategies as st
from msgspec.structs import replace

from consensus.encoding import decode_as
from node.errors import OperatorError
from node.replica.names import name_key
from node.results import result_store
from node.results.report import ID_CHARS
from node.results.result_keeper import is_stored
from node.results.result_store import RESULT_BYTES_MIN, ResultStore, Source
from node.results.standings import Decision, HeldResult, accepted, merge
from node.results.summary import EVIDENCE_BYTES_MAX, Result, Status, Summary, summary_id
from tests.harness.simulated_disk import simulated_disk
from tests.node.results.summaries import GROUP, decide_best, key_of, result_of

ME, BOB, EVE = map(key_of, ("me", "bob", "eve"))
OWN, VERIFIED, UNVERIFIED = Source.OWN, Source.VERIFIED, Source.UNVERIFIED
FIRST = result_of("first", {"me": 5, "bob": -5, "eve": 0, "gus": 0}, guests=("gus",))


@pytest.fixture
def store(tmp_path: Path) -> ResultStore:
    store = ResultStore(tmp_path, ME)
    assert store.add(FIRST, OWN)
    return store


def counted_after_restart(store: ResultStore, directory: Path) -> list[Result]:
    results = store.results(GROUP)
    assert ResultStore(directory, ME).results(GROUP) == results
    return results


def test_higher_block_and_then_settled_roll_replace_a_result(
    store: ResultStore, tmp_path: Path
) -> None:
    pending = result_of("first", {"me": -20}, height=2, on_hold=50)
    settled = result_of("first", {"me": 10}, height=2)
    assert store.add(pending, VERIFIED, BOB)
    assert not store.add(FIRST, OWN)
    assert store.add(settled, VERIFIED, BOB)
    assert not store.add(pending, VERIFIED, BOB)
    assert store.add(pending, OWN)  # It replaces only the node's own result.
    assert counted_after_restart(store, tmp_path) == [settled]
    assert [held.result for held in store.all()] == [settled, pending]
    assert store.add(settled, OWN)
    assert len(list(tmp_path.iterdir())) == 1


def test_replaced_result_that_a_power_cut_brought_back_is_deleted_with_its_table(
    store: ResultStore, tmp_path: Path
) -> None:
    (path,) = tmp_path.iterdir()
    replaced = path.read_bytes()
    assert store.add(result_of("first", {"me": 10}, height=2), OWN)
    path.write_bytes(replaced)
    ResultStore(tmp_path, ME).discard(FIRST.summary.chain_id)
    assert ResultStore(tmp_path, ME).all() == []


def test_new_evidence_replaces_that_of_the_same_summary_only_if_verified(
    store: ResultStore,
) -> None:
    merged = replace(FIRST, evidence=b"more reveals")
    assert store.add(merged, VERIFIED, BOB)
    assert not store.add(merged, VERIFIED, EVE)
    assert not store.add(replace(FIRST, evidence=b"junk"), UNVERIFIED, EVE)
    assert store.get(FIRST.summary.chain_id) == merged


@pytest.mark.parametrize("source", [OWN, VERIFIED])
def test_unverified_result_never_replaces_a_verified_one(
    store: ResultStore, source: Source
) -> None:
    real = result_of("second", {"bob": 7, "eve": -7}, height=2)
    assert store.add(real, source, BOB)
    assert not store.add(result_of("second", {"eve": 900}, height=99), UNVERIFIED, EVE)
    assert store.results(GROUP) == [FIRST, real]


def test_confirmation_applies_to_one_unverified_summary(store: ResultStore, tmp_path: Path) -> None:
    honest = result_of("old", {"bob": 7, "eve": -7}, height=2)
    forged = result_of("old", {"bob": -900, "eve": 900}, height=3)
    assert store.add(honest, UNVERIFIED, BOB)
    assert store.add(forged, UNVERIFIED, EVE)
    assert store.results(GROUP) == [FIRST]
    store.decide(summary_id(honest.summary).hex()[:ID_CHARS], counts=True)
    assert store.add(result_of("old", {"eve": 901}, height=4), UNVERIFIED, EVE)
    assert counted_after_restart(store, tmp_path) == [FIRST, honest]
    store.decide(summary_id(forged.summary).hex()[:ID_CHARS], counts=True)
    assert counted_after_restart(store, tmp_path) == [FIRST, forged]


def test_later_block_of_a_table_with_one_computer_needs_its_own_confirmation(
    store: ResultStore,
) -> None:
    modest, huge = (result_of("solo", {"eve": net}, height=net) for net in (5, 48_000))
    store.add(modest, VERIFIED, EVE)
    decide_best(store, "solo", counts=True)
    store.add(huge, VERIFIED, EVE)
    assert store.results(GROUP) == [FIRST, modest]


@pytest.mark.parametrize(
    ("founders", "counts"),
    [
        (("bob", "eve"), True),
        (("eve",), False),
        (("eve", "eve"), False),
        (("eve", "stranger"), False),
        (("eve", "gus"), False),
    ],
)
def test_verified_result_counts_if_two_founders_are_known_computers(
    store: ResultStore, founders: tuple[str, ...], *, counts: bool
) -> None:
    result = result_of("second", dict.fromkeys(founders, 1), founders=founders)
    assert store.add(result, VERIFIED, EVE)
    assert (result in store.results(GROUP)) == counts


def test_removed_player_is_not_a_known_founder(tmp_path: Path) -> None:
    me, bob, eve, gus = FIRST.summary.players
    first = with_summary(FIRST, players=(me, bob, replace(eve, removed=1), gus))
    store = ResultStore(tmp_path, ME)
    assert store.add(first, OWN)
    assert store.add(result_of("second", {"bob": 1, "eve": 1}), VERIFIED, EVE)
    assert store.results(GROUP) == [first]


def test_confirmation_of_a_later_block_overrides_the_rejection_of_an_earlier_one() -> None:
    early, late = (held_result("x", height, 0, VERIFIED, "ab") for height in (1, 2))
    late = replace(late, decision=Decision.CONFIRMED)
    assert merge([replace(early, decision=Decision.REJECTED), late]) == [late]


def test_unverified_summary_is_dropped_once_a_later_one_is_confirmed() -> None:
    early, late = (held_result("x", height, 0, UNVERIFIED, "ab") for height in (1, 2))
    late = replace(late, decision=Decision.CONFIRMED)
    assert merge([early, late]) == [late]


@pytest.mark.parametrize(
    ("stored", "source", "is_replaced"),
    [
        (UNVERIFIED, VERIFIED, True),
        (VERIFIED, VERIFIED, False),
        (VERIFIED, OWN, True),
        (OWN, VERIFIED, False),
    ],
)
def test_peer_replaces_only_unverified_links_but_the_node_itself_replaces_any(
    stored: Source, source: Source, *, is_replaced: bool
) -> None:
    old = HeldResult(summary_id(FIRST.summary), FIRST, stored, Decision.NONE, BOB)
    linked = replace(FIRST, evidence=b"more reveals", follows=((key_of("earlier"), 1),))
    [kept] = merge([old, replace(old, result=linked, source=source)])
    assert kept.result == (linked if is_replaced else replace(linked, follows=FIRST.follows))


def test_only_an_own_settled_result_of_the_same_block_needs_no_rewrite(store: ResultStore) -> None:
    store.add(result_of("received", {"bob": 1}), VERIFIED, BOB)
    store.add(result_of("pending", {"me": -20}, on_hold=50), OWN)
    assert is_stored(store, key_of("first"), 1)
    for table, height in (("first", 2), ("received", 1), ("pending", 1), ("unknown", 1)):
        assert not is_stored(store, key_of(table), height)


def test_result_counts_once_a_later_arrival_makes_its_founders_known(store: ResultStore) -> None:
    third = result_of("third", {"bob": 1, "dan": 2}, height=3)
    second = result_of("second", {"bob": 1, "eve": 1, "dan": 0}, height=2, founders=("bob", "eve"))
    store.add(third, VERIFIED, BOB)
    assert store.results(GROUP) == [FIRST]
    assert name_key("dan") not in store.closing_stacks(GROUP)
    store.add(second, VERIFIED, BOB)
    assert store.results(GROUP) == [FIRST, second, third]
    dan = name_key("dan")
    assert store.closing_stacks(GROUP)[dan] == third.summary.players[1].stack
    earlier = store.closing_stacks(GROUP, before=key_of("third"))
    assert earlier[dan] == second.summary.players[2].stack
    assert store.closing_stacks(bytes(16)) == {}


def test_rejected_table_stays_rejected_until_the_player_confirms_it(
    store: ResultStore, tmp_path: Path
) -> None:
    early, late = (result_of("second", {"bob": 1, "eve": 1}, height=height) for height in (2, 3))
    store.add(early, VERIFIED, EVE)
    decide_best(store, "second", counts=False)
    assert not store.add(early, VERIFIED, EVE)
    store.add(late, VERIFIED, EVE)
    assert counted_after_restart(store, tmp_path) == [FIRST]
    decide_best(store, "second", counts=True)
    assert counted_after_restart(store, tmp_path) == [FIRST, late]


def test_rejection_of_a_superseded_result_survives_a_power_cut(tmp_path: Path) -> None:
    early, later = (result_of("solo", {"eve": net}, height=net) for net in (5, 9))
    name = summary_id(early.summary).hex()[:ID_CHARS]
    for seed in range(12):  # A deletion is undone on about half of the seeds.
        (directory := tmp_path / str(seed)).mkdir()
        with simulated_disk(directory, seed) as disk:
            store = ResultStore(directory, ME)
            assert store.add(FIRST, OWN)
            assert store.add(early, VERIFIED, EVE)
            store.decide(name, counts=True)
            assert store.add(later, VERIFIED, EVE)
            store.decide(name, counts=False)
            disk.cut_power()
        assert counted_after_restart(store, directory) == [FIRST]


def test_own_and_unknown_results_cannot_be_rejected(store: ResultStore) -> None:
    with pytest.raises(OperatorError, match="always counts"):
        decide_best(store, "first", counts=False)
    with pytest.raises(OperatorError, match="there is no result"):
        store.decide("0" * ID_CHARS, counts=False)


def with_summary(result: Result, **changes: object) -> Result:
    return replace(result, summary=replace(result.summary, **changes))


@pytest.mark.parametrize(
    "result",
    [
        with_summary(result_of("unbalanced", {"eve": 900}), bank_closing=1_000_000),
        with_summary(result_of("twice", {}), players=FIRST.summary.players[2:3] * 2),
        result_of("large", {"eve": 0}, evidence=bytes(EVIDENCE_BYTES_MAX + 1)),
    ],
    ids=lambda result: result.summary.name,
)
@pytest.mark.parametrize("source", [OWN, VERIFIED])
def test_invalid_result_is_refused(store: ResultStore, result: Result, source: Source) -> None:
    assert not store.add(result, source, EVE)
    assert store.get(result.summary.chain_id) is None


def test_invented_game_that_charges_the_player_is_kept_but_does_not_count(
    store: ResultStore, tmp_path: Path
) -> None:
    invented = result_of("invented", {"me": -900, "eve": 900}, founders=("bob", "eve"))
    assert store.add(invented, VERIFIED, EVE)
    assert counted_after_restart(store, tmp_path) == [FIRST]


def test_flood_of_results_fills_only_its_senders_share(
    store: ResultStore, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(result_store, "SENDER_BYTES_MAX", 3 * RESULT_BYTES_MIN)
    monkeypatch.setattr(result_store, "RECEIVED_BYTES_MAX", 5 * RESULT_BYTES_MIN)

    def flood(sender: str) -> int:
        results = (result_of(f"{sender} {n % 9}", {"eve": n}, height=n) for n in range(30))
        return sum(store.add(result, UNVERIFIED, key_of(sender)) for result in results)

    assert [flood("eve"), flood("bob"), flood("dan")] == [3, 2, 0]
    assert store.add(result_of("mine", {"me": 1}), OWN)
    decide_best(store, "eve 0", counts=False)
    assert [flood("eve"), flood("dan")] == [0, 1]
    assert len(list(tmp_path.iterdir())) == 8


def test_larger_evidence_is_charged_to_the_peer_that_sent_it(store: ResultStore) -> None:
    result = result_of("second", {"bob": 1, "eve": 1})
    store.add(result, VERIFIED, BOB)
    store.add(replace(result, evidence=b"padding"), VERIFIED, EVE)
    held = store.best(key_of("second"))
    assert held is not None
    assert held.sender == EVE


def test_damaged_file_is_reported_and_skipped(store: ResultStore, tmp_path: Path) -> None:
    (path,) = tmp_path.iterdir()
    second = result_of("second", {"me": 1})
    store.add(second, OWN)
    path.write_bytes(path.read_bytes()[:-1])
    reopened = ResultStore(tmp_path, ME)
    assert reopened.damaged == [f"{path} is damaged: restore it from a backup, or delete it"]
    assert reopened.results(GROUP) == [second]


def test_file_that_a_crash_left_undeleted_does_not_count_twice(
    store: ResultStore, tmp_path: Path
) -> None:
    (path,) = tmp_path.iterdir()
    old, later = path.read_bytes(), result_of("first", {"me": 9}, height=2)
    store.add(later, OWN)
    path.write_bytes(old)
    assert counted_after_restart(store, tmp_path) == [later]


def test_summary_of_any_rules_version_keeps_its_encoding() -> None:
    """Never change these bytes: they stand for the files that players already have."""
    key = "5820" + "11" * 32
    player = f"88 {key} 6161 00 01 0a 07 02 04"
    encoded = f"8e 50{'22' * 16} {key} 6174 1863 05 06 02 81{key} 80 00 03 00 81{player} {key}"
    summary = decode_as(bytes.fromhex(encoded), Summary)
    assert (summary.rules_version, summary.height, summary.status) == (99, 5, Status.ENDED)
    assert (summary.players[0].net, summary.players[0].removed, summary.bank_result) == (-3, 1, 3)
    assert (summary.players[0].rebuys, summary.players[0].color) == (2, 4)
    assert summary.continues == b"\x11" * 32


def held_result(table: str, height: int, on_hold: int, source: Source, names: str) -> HeldResult:
    result = result_of(table, dict.fromkeys(names, 1), height=height, on_hold=on_hold)
    return HeldResult(summary_id(result.summary), result, source, Decision.NONE, b"")


@pytest.mark.slow
@settings(deadline=None)
@given(
    st.lists(
        st.builds(
            held_result,
            st.sampled_from("xyz"),
            st.integers(1, 2),
            st.integers(0, 1),
            st.sampled_from(Source),
            st.sampled_from(["ab", "bc", "abc", "cd"]),
        ),
        max_size=10,
    ),
    st.data(),
)
def test_merging_is_independent_of_order_and_repetition(
    results: list[HeldResult], data: st.DataObject
) -> None:
    def merged(arrivals: list[HeldResult]) -> tuple[object, object]:
        tables: dict[bytes, list[HeldResult]] = {}
        for held in arrivals:
            chain_id = held.summary.chain_id
            tables[chain_id] = merge([*tables.get(chain_id, ()), held])
        return tables, accepted([held for table in tables.values() for held in table], ME)

    assert merged(data.draw(st.permutations(results * 2))) == merged(results)


def test_alias_must_be_a_valid_name(store: ResultStore) -> None:
    with pytest.raises(OperatorError, match="name"):
        store.set_alias(BOB.hex(), "two\x1blines")


def test_only_an_own_result_brings_back_a_table_that_was_deleted_as_empty(
    store: ResultStore,
) -> None:
    result = result_of("empty", {"me": 0})
    store.mark_empty([result.summary.chain_id])
    assert not store.add(result, VERIFIED, BOB)
    assert store.add(result, OWN)


@pytest.mark.parametrize(
    ("own", "later", "buy_in", "counts"),
    [
        ({"me": 0}, {"me": 5}, 1_000, True),
        ({"me": 0}, {"me": 5}, 2_000, False),
        ({"me": 0}, {"bob": 5}, 1_000, False),
        ({"bob": 0}, {"me": 0}, 1_000, True),
        ({"bob": 0}, {"me": -5}, 1_000, False),
    ],
)
def test_later_result_cannot_change_the_players_buy_in_drop_them_or_add_them_with_a_net(
    store: ResultStore, own: dict[str, int], later: dict[str, int], buy_in: int, *, counts: bool
) -> None:
    result = result_of("second", later, height=3, buy_ins={"me": buy_in})
    assert store.add(result_of("second", own, height=2), OWN)
    store.add(result, VERIFIED, BOB)
    assert (result in store.results(GROUP)) == counts
