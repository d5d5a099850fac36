"""The order of games under links that are missing, false, cyclic or very many."""

from collections.abc import Iterable, Sequence
from pathlib import Path

from hypothesis import given, strategies as st
from msgspec.structs import replace

from node.results.order import GameOrder
from node.results.result_store import ResultStore
from node.results.standings import Decision, HeldResult, Source
from node.results.summary import Result, summary_id
from tests.node.results.summaries import GROUP, key_of, report_of, result_of

OWN, PEER = Source.OWN, Source.VERIFIED
HEIGHT = 10


def game(name: str, time_ms: int, *follows: str, height: int = HEIGHT, net: int = 5) -> Result:
    """Return a result that links to the games `follows` at `HEIGHT`."""
    result = result_of(name, {"Ann": 0, "Bob": net, "Cy": 0}, height=height)
    links = tuple((key_of(earlier), HEIGHT) for earlier in follows)
    return replace(result, summary=replace(result.summary, time_ms=time_ms), follows=links)


def held(result: Result, source: Source = OWN) -> HeldResult:
    return HeldResult(summary_id(result.summary), result, source, Decision.NONE, key_of("Ann"))


def names(results: Sequence[HeldResult], uncounted: Iterable[HeldResult] = ()) -> list[str]:
    order = GameOrder([*results, *uncounted], results)
    return [each.summary.name for each in sorted(results, key=order.key)]


def test_links_decide_and_time_orders_the_rest() -> None:
    results = [game("a", 50), game("c", 9, "a"), game("b", 8, "a"), game("old", 40)]
    assert names([*map(held, results)]) == ["old", "a", "b", "c"]


def test_resumed_game_is_the_latest_although_later_games_link_to_it() -> None:
    resumed = game("a", 3, "c", height=HEIGHT + 1)
    results = [resumed, game("b", 2, "a"), game("c", 1, "b")]
    assert names([*map(held, results)]) == ["b", "c", "a"]


def test_game_that_others_have_resumed_is_the_latest_for_a_node_that_stayed_away() -> None:
    resumed = held(game("a", 3, "b", height=HEIGHT + 1), PEER)
    assert names([resumed, held(game("b", 2, "a"))], [held(game("a", 1))]) == ["b", "a"]


def test_table_without_a_block_is_not_the_latest_game() -> None:
    assert names([held(game("a", 5)), held(game("void", 0, "a", height=0))]) == ["void", "a"]


def test_game_that_does_not_count_moves_no_other() -> None:
    results = [held(game("a", 1, "forged"), PEER), held(game("b", 2))]
    assert names(results, [held(game("forged", 99), Source.UNVERIFIED)]) == ["a", "b"]


@given(st.data())
def test_no_claim_of_a_peer_reorders_the_games_that_the_node_attended(data: st.DataObject) -> None:
    times, heights = st.integers(1, 9), st.integers(HEIGHT - 1, HEIGHT + 1)
    lies = st.lists(st.sampled_from("abcxyz?"), max_size=8)
    own = [
        held(game(name, data.draw(times), *before, *data.draw(st.sets(st.sampled_from("xyz")))))
        for name, before in (("a", ""), ("b", "a"), ("c", "b"))
    ]
    claimed = [
        held(game(name, data.draw(times), *data.draw(lies), height=data.draw(heights)), PEER)
        for name in "xyz"
    ]
    signed_ms = data.draw(st.integers(1, own[1].summary.time_ms))  # Later, it may be resumed.
    later_block = held(game("a", signed_ms, *data.draw(lies), height=99), PEER)
    counted = data.draw(st.permutations([later_block, *own[1:], *claimed]))
    ordered = names(counted, own[:1])
    assert [name for name in ordered if name in "abc"] == ["a", "b", "c"]
    assert ordered == names(counted[::-1], own[:1])


def test_chain_of_5000_games_is_ordered_even_if_a_peer_closes_it_to_a_cycle() -> None:
    chain = [held(game(str(n), 9_000 - n, str(n - 1))) for n in range(1, 5_000)]
    first = held(game("0", 9_000, "4999"), PEER)
    assert names([*chain, first]) == [str(n) for n in range(5_000)]


def test_links_reach_past_games_without_a_roll() -> None:
    results = [held(game("played", 1)), *(held(game(str(n), 2 + n, net=0)) for n in range(20))]
    links = GameOrder(results, results).followed_by(key_of("new"), 1)
    assert {key_of("played"), key_of("19")} <= dict(links).keys()


def test_node_that_catches_up_does_not_link_to_the_games_that_came_after() -> None:
    results = [held(game("a", 1, height=2)), held(game("b", 2, "a"), PEER)]
    results.append(held(game("c", 3, "b"), PEER))
    order = GameOrder(results, results)
    assert order.followed_by(key_of("a"), HEIGHT) == ()
    assert dict(order.followed_by(key_of("a"), HEIGHT + 1)).keys() == {key_of("b"), key_of("c")}


def test_peer_cannot_replace_the_links_of_a_stored_result(tmp_path: Path) -> None:
    store = ResultStore(tmp_path, key_of("Ann"))
    for result, source in (game("a", 3), OWN), (game("b", 2, "a"), OWN), (game("c", 1, "b"), PEER):
        assert store.add(result, source, key_of("Bob"))
        store.add(replace(result, evidence=b"more shares", follows=()), PEER, key_of("Cy"))
    reloaded = ResultStore(tmp_path, key_of("Ann"))
    assert [result.summary.name for result in reloaded.results(GROUP)] == ["a", "b", "c"]
    assert report_of(reloaded).result.name == "c"


def test_name_belongs_to_the_key_of_the_earlier_game_whatever_its_time(tmp_path: Path) -> None:
    store = ResultStore(tmp_path, key_of("Ann"))
    second = result_of("b", {"Ann": 0, "Bob/other": 5})
    store.add(game("a", 5_000), OWN)
    store.add(replace(second, follows=((key_of("a"), HEIGHT),)), OWN)
    assert [device.device for device in report_of(store).new_devices] == [key_of("Bob/other").hex()]
