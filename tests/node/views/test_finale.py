"""Ranks, the crowd's split, the prediction of a match's result, and the bet to win."""

import random
from itertools import product

import pytest
from msgspec.structs import replace

from consensus.encoding import Digest
from node.bots.bot import operations_of
from node.bots.strategies import strategies_of
from node.game import operations as op
from node.game.cash_out import cash_out
from node.game.craps.bets import CrapsBet
from node.game.craps.dice import SUMS, outcome_of
from node.game.craps.match import rules_in_hand
from node.game.game_clock import GameClock
from node.game.registry import CRAPS, GAMES, valid_rules
from node.views.crowd import Ranking, totals_of
from node.views.finale import BETS_CACHED, BetToWin, Ending, finale_of
from node.views.table import BetView, PlayerView, TableView, build_view
from node.web.state.feed import TablePart, game_page_state
from tests.node.game.real_games import MATCH
from tests.node.game.tables import GameHarness
from tests.work import count_lines

NAMES = [f"P{slot}" for slot in range(8)]
LATECOMER, SPECTATOR = 6, 7
RULES = valid_rules(MATCH)


def last_hand(rake_bp: int = 0) -> GameHarness:
    params = replace(MATCH, betting_min_ms=0, buy_in=9_000, rake_bp=rake_bp)
    game = GameHarness(len(NAMES), params, GAMES)
    game.state.clock = GameClock(hands=4)
    return game.open_session(*range(len(NAMES)), game=CRAPS)


def view_of(game: GameHarness) -> TableView:
    view = build_view(game.state, [], table="t", names=NAMES, me=-1, state_root=Digest(bytes(32)))
    return replace(view, member_keys=("",) * len(NAMES), connections=("",) * len(NAMES))


def part_of(view: TableView) -> TablePart:
    return TablePart(RULES, game_page_state(RULES, view), 0)


def before_the_end(seed: int) -> GameHarness:
    """Return a last hand with the target 4, and random bets of all kinds that a match allows."""
    rng, game = random.Random(seed), last_hand(rake_bp=100 * seed)
    keys = (CrapsBet.BUY, 4), (CrapsBet.LAY, 4), (CrapsBet.FIELD, 0)
    for slot in range(LATECOMER):
        game.bet(slot, CrapsBet.DONT_PASS if slot % 2 else CrapsBet.PASS, 150)
    for dice in (1, 3), (4, 5), (2, 4):
        game.roll(outcome_of(*dice), ms=6_000)
        for slot in range(LATECOMER):
            bets = (op.PlaceBet(0, *key, rng.choice((120, 150))) for key in rng.sample(keys, 2))
            game.run_block(*((slot, bet) for bet in bets), ms=1)
    game.bet(LATECOMER, CrapsBet.BUY, 120, 4)
    assert len({bet.kind for player in view_of(game).players for bet in player.bets}) == 5
    return game


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, 1])
def test_prediction_is_the_result_of_really_rolling_each_total(seed: int) -> None:
    game = before_the_end(seed)
    part, endings = part_of(view_of(game)), []
    for total in range(2, 13):
        game = before_the_end(seed)
        game.roll(SUMS.index(total), ms=6_000)
        stacks, accounts = cash_out(game.state).stacks, game.state.accounts
        if not game.state.clock.is_over(game.state.params):
            stacks = tuple(map(game.state.chips_of, range(len(accounts))))
        nets = {n: stacks[n] - each.bought_in for n, each in enumerate(accounts)}
        nets = {slot: net for slot, net in nets.items() if net or accounts[slot].rolls}
        places = {slot: 1 + sum(net > nets[slot] for net in nets.values()) for slot in nets}
        predicted = [part.seat(slot)["places"][total - 2] for slot in range(len(NAMES))]
        assert predicted == [places.get(slot, 0) for slot in range(len(NAMES))]
        assert (LATECOMER in nets, SPECTATOR in nets) == (total in {4, 7}, False)
        if game.state.clock.is_over(game.state.params):
            names = tuple(NAMES[slot] for slot in places if places[slot] == 1)
            endings.append(Ending(total, names, len(names), max(nets.values())))
            assert part_of(view_of(game)).seat(0)["places"] == ()
    assert [ending.total for ending in endings] == [4, 7]
    assert [replace(each, is_out_of_reach=False) for each in part.state.finale] == endings


@pytest.mark.parametrize(("total", "reach"), [(4, 1_200), (7, -150)])
@pytest.mark.parametrize("margin", [0, 1])
def test_winner_is_out_of_reach_only_beyond_the_most_that_all_cards_win(
    total: int, reach: int, margin: int
) -> None:
    game = last_hand()
    game.bet(1, CrapsBet.PASS, 300)
    game.roll(outcome_of(1, 3))
    first, second, *_ = (view := view_of(game)).players
    leader = replace(first, net=reach + margin, is_ranked=True)
    endings = part_of(replace(view, players=(leader, second))).state.finale
    assert {each.total: each.is_out_of_reach for each in endings}[total] == bool(margin)


def test_total_that_decides_nothing_changes_no_place() -> None:
    game = last_hand()
    for slot, stake in enumerate((110, 100)):
        game.bet(slot, CrapsBet.PASS, stake)
        game.roll(outcome_of(3, 4))
    game.bet(0, CrapsBet.PASS, 100)
    game.roll(outcome_of(1, 3))
    assert part_of(view_of(game)).places(0) == (1, 1, 1, 1, 1, 2, 1, 1, 1, 1, 1)


def test_finale_counts_all_tied_winners_but_no_removed_player() -> None:
    game = last_hand()
    for slot in range(LATECOMER):
        game.bet(slot, CrapsBet.PASS, 100 if slot else 300)
    assert part_of(view_of(game)).state.finale == ()
    game.roll(outcome_of(1, 3))
    first, *others = (view := view_of(game)).players
    part = part_of(replace(view, players=(replace(first, removed=True), *others)))
    assert Ending(4, ("P1", "P2", "P3"), 5, 100) in part.state.finale
    assert not any(part.places(0))
    *players, last = part.state.view.players
    restored = replace(view, players=(*players, replace(last, replaces=(0,))))
    assert Ending(4, ("P7",), 1, 300) in part_of(restored).state.finale


def behind_by(gap: int, *bets: tuple[CrapsBet, int, int], rake_bp: int = 0) -> TableView:
    """Return a finale on 6 as P1 sees it, who has `bets` and is `gap` chips behind P0."""
    game = last_hand(rake_bp)
    game.bet(0, CrapsBet.FIELD, 100)
    game.roll(outcome_of(2, 4))
    for kind, number, chips in bets:
        game.bet(1, kind, chips, number)
    leader, own, *_ = (view := view_of(game)).players
    return replace(view, me=1, players=(replace(leader, net=gap), replace(own, is_ranked=True)))


def with_own(view: TableView, **changes: object) -> TableView:
    return replace(view, players=(view.players[0], replace(view.own, **changes)))


def offer_in(view: TableView) -> BetToWin | None:
    return game_page_state(RULES, view).bet_to_win


@pytest.mark.parametrize(
    ("gap", "bets", "offer"),
    [
        (0, (), BetToWin("buy 6", 100, 6)),  # A shared first place.
        (-1, (), None),
        (1, (), BetToWin("buy 6", 100, 6)),
        (239, (), BetToWin("buy 6", 200, 6)),
        (240, (), BetToWin("buy 6", 205, 6)),  # 200 would only tie.
        (359, (), BetToWin("buy 6", 300, 6)),
        (360, (), None),
        (119, [(CrapsBet.BUY, 6, 100)], None),  # First on 6.
        (120, [(CrapsBet.BUY, 6, 100)], BetToWin("buy 6", 5, 6)),  # Tied on 6.
        (100, [(CrapsBet.LAY, 6, 120)], BetToWin("lay 6", 6, 7)),
        (121, [(CrapsBet.BUY, 6, 100)], BetToWin("buy 6", 5, 6)),
        (101, [(CrapsBet.LAY, 6, 120)], BetToWin("lay 6", 6, 7)),
        (120, [(CrapsBet.FIELD, 0, 100)], BetToWin("buy 6", 185, 6)),
    ],
)
def test_bet_to_win_is_the_least_that_beats_the_leader(
    gap: int, bets: list[tuple[CrapsBet, int, int]], offer: BetToWin | None
) -> None:
    assert offer_in(behind_by(gap, *bets)) == offer


def test_bet_to_win_breaks_a_tie_although_the_other_total_is_cheaper() -> None:
    view = behind_by(0)
    leader = view.players[0]
    on_target = replace(leader, net=-120, bets=behind_by(0, (CrapsBet.BUY, 6, 100)).own.bets)
    rivals = on_target, view.own, replace(leader, name="P2", net=-1)
    assert offer_in(replace(view, players=rivals)) is None  # Alone on 7.
    rivals = replace(on_target, net=-110), view.own, replace(leader, name="P2")
    assert offer_in(replace(view, players=rivals)) == BetToWin("lay 6", 102, 7)


def test_bet_to_win_makes_up_for_the_rake() -> None:
    assert offer_in(behind_by(239, rake_bp=500)) == BetToWin("buy 6", 210, 6)


@pytest.mark.parametrize("short", [0, 1])
def test_bet_to_win_needs_the_chips_the_bank_and_room_on_the_seat(short: int) -> None:
    view = behind_by(359)
    for limited in (
        with_own(view, stack=300 - short),
        replace(view, bank_spare=360 - short),
        replace(view, bank_share=60 - short),
        replace(view, bets_per_seat=1 - short),
    ):
        assert offer_in(limited) == (None if short else BetToWin("buy 6", 300, 6))


def test_bet_to_win_needs_a_seat_and_a_rival_but_no_rank() -> None:
    view = behind_by(1)
    assert offer_in(newcomer := with_own(view, is_ranked=False))
    assert not offer_in(with_own(view, seated=False))
    assert not offer_in(with_own(view, removed=True))
    assert not offer_in(replace(newcomer, me=0, players=(newcomer.own,)))


@pytest.mark.slow
def test_bot_that_makes_the_bet_to_win_really_wins_alone_and_then_bets_no_more() -> None:
    bot, totals = strategies_of("craps")["field"](RULES, 0), set()
    for seed, slot in product((1, 2), range(len(NAMES))):
        game = before_the_end(seed)
        if not (offer := offer_in(view := replace(view_of(game), me=slot))):
            continue
        (receipt,) = game.run_block(*((slot, one) for one in operations_of(bot(view), view, RULES)))
        assert (receipt.code, game.stacks[slot]) == (0, view.own.stack - offer.amount)
        assert bot(replace(view_of(game), me=slot)) == ()
        game.roll(SUMS.index(offer.total), ms=6_000)
        nets = [player.net for player in view_of(game).players]
        assert nets.pop(slot) > max(nets)
        totals.add(offer.total)
    assert totals == {4, 7}


def test_player_without_a_decided_bet_is_not_ahead_of_those_who_lost() -> None:
    game = last_hand()
    game.bet(2, CrapsBet.PASS, 200)
    game.bet(3, CrapsBet.PASS, 100)
    game.roll(outcome_of(1, 1))
    game.bet(0, CrapsBet.PASS, 100)
    view = view_of(game)
    ranking = Ranking(view)
    assert [*map(ranking.rank, range(4))] == [0, 0, 2, 1]
    assert ranking.slots[:3] == [3, 2, 0]
    assert totals_of(view).ranked == 2


def test_crowd_is_split_by_each_players_larger_line_bet() -> None:
    game = last_hand()
    for slot, chips in enumerate((100, 200, 100, 100)):
        game.bet(slot, CrapsBet.PASS, chips)
    for slot, chips in enumerate((100, 100, 300), 1):
        game.bet(slot, CrapsBet.DONT_PASS, chips)
    totals = totals_of(view_of(game))
    assert (totals.with_shooter, totals.against_shooter) == (2, 1)


def test_tap_in_a_crowd_does_not_value_each_seats_bets_again() -> None:
    game, rng = before_the_end(0), random.Random(0)
    rules, view = rules_in_hand(RULES, 5), view_of(game)
    bets = [bet for player in view.players for bet in player.bets]
    first, *others = (replace(view.players[0], bets=(*rng.sample(bets, 6),)) for _ in range(500))
    assert finale_of(rules, replace(view, players=(first, *others)))
    tapped = replace(view, players=(replace(first, seq=first.seq + 1), *others))
    assert count_lines(lambda: finale_of(rules, tapped)) < 50 * len(tapped.players)


def test_finale_is_left_out_while_its_bets_would_overflow_the_cache() -> None:
    game = before_the_end(0)
    view = view_of(game)
    field = BetView(kind=CrapsBet.FIELD, number=0, name="field", stake=100)
    bets = (replace(field, stake=1 + n) for n in range(BETS_CACHED + 1))
    crowd = tuple(PlayerView(name="", stack=0, bets=(bet,)) for bet in bets)
    state = game_page_state(RULES, replace(view, players=crowd, me=0))
    assert (state.finale, state.places) == ((), ())
    assert part_of(view).state.finale
