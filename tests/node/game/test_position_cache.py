"""The position cache returns the same results as direct computation, in bounded memory."""

import random
from collections.abc import Iterator

import pytest
from msgspec.structs import replace

from consensus.encoding import digest
from node.game.craps.bets import ALL_KEYS, FLAT_OF, bet_key
from node.game.craps.board import OPENING, POINT
from node.game.craps.params import CrapsParams
from node.game.craps.rules import CrapsRules
from node.game.operations import (
    CreateSession,
    Leave,
    Operation,
    PlaceBet,
    Reduce,
    Roll,
    Sit,
    TakeDown,
    Working,
)
from node.game.params import TIMER_MS_MAX, GameParams
from node.game.position_cache import PositionCache
from node.game.receipts import Receipt, RollResult
from node.game.registry import CRAPS, encode_choice
from node.game.rules import Bet, BetKey, Board
from node.game.session import Phase
from node.game.stakes import StakeChange
from node.game.state import GameState

PLAYERS, BLOCKS = 6, 400
HOUSE_RULES = {
    "default rules": CrapsParams(),
    "new shooters only": CrapsParams(new_shooter_only=1, vig_on_win=1, hard_off_come_out=1),
}
CACHE_SIZE_TARGET = "node.game.position_cache.CACHE_SIZE_MAX"


def params(options: CrapsParams) -> GameParams:
    return GameParams(
        buy_in=1_000_000,
        bank=100_000_000,
        rake_bp=300,
        max_sessions=100,
        operations_per_block=64,
        betting_min_ms=0,
        betting_max_ms=TIMER_MS_MAX,
        absent_ms=TIMER_MS_MAX,
        rules=encode_choice(CRAPS, options),
    )


REPEATED_BETS = (
    (1, 0, 10),
    (5, 0, 20),
    (3, 0, 10),
    (12, 4, 20),
    (17, 6, 5),
    (11, 10, 20),
    (7, 6, 10),
)
"""Pass and come with odds, lay, buy and a hardway: bets that stay up, travel or pay a vig."""


def random_operations(rng: random.Random, state: GameState) -> Iterator[tuple[int, Operation]]:
    """Yield random bets and bet changes. Half of the players keep repeating the same bets."""
    session = state.sessions[0]
    assert session is not None
    for player in range(PLAYERS):
        seat = session.seats[player]
        bets = [] if seat is None else sorted(seat.bets)
        if player % 2:
            for kind, number, chips in REPEATED_BETS[: 2 + player]:
                if (kind, number) not in bets or rng.random() < 0.01:
                    yield player, PlaceBet(0, kind, number, chips)
        else:
            for key in rng.sample([*ALL_KEYS], 3):
                yield player, PlaceBet(0, *key, rng.choice([12, 20, 60]))
        if bets and rng.random() < 0.1:
            key, chips = rng.choice(bets), rng.choice([6, 10, 20])
            changes: list[Operation] = [Working(0, *key, rng.randrange(3)), TakeDown(0, *key)]
            yield player, rng.choice([*changes, Reduce(0, *key, chips)])


def play(options: CrapsParams, seed: int) -> tuple[GameState, list[Receipt], list[RollResult]]:
    """Play a random game whose operations depend on the seed but not on any cache contents."""
    rng, dice = random.Random(seed), digest("dice", seed.to_bytes(8, "big"))
    state = GameState.genesis(params(options), PLAYERS)
    state.begin_block(1, 1_000, can_close=True)
    receipts, rolls = [state.apply(0, CreateSession(CRAPS), 0)], []
    receipts += [state.apply(player, Sit(0), player) for player in range(PLAYERS)]
    state.end_block()
    for height in range(2, BLOCKS):
        state = state.fork()
        state.begin_block(height, height * 1_000, can_close=True)
        session = state.sessions[0]
        assert session is not None
        if session.phase == Phase.CLOSED:
            dice = digest("dice", dice)
            rolls.append(state.settle(0, dice))
        actions = list(random_operations(rng, state))
        shooter = state.shooter(0)
        assert shooter is not None
        for index, (player, operation) in enumerate([*actions, (shooter, Roll(0))]):
            receipts.append(state.apply(player, operation, index))
        state.end_block()
    return state, receipts, rolls


@pytest.mark.slow
@pytest.mark.parametrize("name", HOUSE_RULES)
def test_random_game_has_the_same_results_with_and_without_the_position_cache(
    name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    options = HOUSE_RULES[name]
    for seed in range(3):
        with monkeypatch.context() as patch:
            patch.setattr(CACHE_SIZE_TARGET, 0)
            uncached_state, *uncached_results = play(options, seed)
        state, *cached_results = play(options, seed)
        assert cached_results == uncached_results
        assert state.leaves() == uncached_state.leaves()
        cache = state._games[CRAPS]
        assert len(cache._positions) > 20
        assert len(cache._stake_changes) >= 40
        assert sum(map(len, cache._settlements.values())) > 20


@pytest.mark.parametrize(
    "change", [Working(0, 9, 6, 2), Reduce(0, 9, 6, 6), TakeDown(0, 9, 6), Leave(0)], ids=str
)
def test_changing_a_bet_invalidates_the_cached_set_of_bets_of_its_seat(change: Operation) -> None:
    state = GameState.genesis(params(CrapsParams()), 1)
    state.begin_block(1, 1_000, can_close=True)
    place, six = PlaceBet(0, 9, 6, 12), BetKey(9, 6)
    for index, operation in enumerate(
        [CreateSession(CRAPS), Sit(0), *[place, TakeDown(0, *six)] * 2]
    ):
        assert state.apply(0, operation, index).code == 0
    assert state.apply(0, place, 90).code == 0
    session = state.sessions[0]
    assert session is not None
    seat = session.writable_seat(0)
    assert seat.position is not None
    assert seat.position.bets == {six: Bet(12, 0)}
    assert state.apply(0, change, 91).code == 0
    assert seat.position is (state._games[CRAPS]._empty if type(change) is TakeDown else None)


@pytest.mark.slow
@pytest.mark.parametrize("bank", [2_000, 100_000_000])
def test_cached_batch_of_bet_changes_matches_uncached_changes_applied_one_by_one(
    bank: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    table_params = replace(params(CrapsParams()), buy_in=300, bank=bank, bets_per_seat=3)
    state, rng, codes = GameState.genesis(table_params, 2), random.Random(bank), set[int]()
    state.begin_block(1, 1_000, can_close=True)
    for player in range(2):
        for operation in (CreateSession(CRAPS), Sit(0), Sit(1)):
            state.apply(player, operation, 0)
    for height in range(2, BLOCKS):
        cached, uncached, player = (
            state.fork(),
            GameState.from_leaves(table_params, state.leaves()),
            height % 2,
        )
        uncached._games = {CRAPS: PositionCache(uncached._games[CRAPS].rules, 0)}
        operations: list[Operation] = []
        for kind, number, chips in rng.choices(REPEATED_BETS, k=12):
            target, amount = (
                (rng.choice([0, 0, 1, 2]), kind, number),
                chips * rng.choice([1, 1, 9]),
            )
            choices: list[Operation] = [PlaceBet(*target, amount), Reduce(*target, amount)]
            operations.append(rng.choice([*choices, TakeDown(*target)]))
        for fork in (cached, uncached):
            fork.begin_block(height, height * 1_000, can_close=True)
        with monkeypatch.context() as patch:
            patch.setattr(CACHE_SIZE_TARGET, 0)
            receipts = [uncached.apply(player, op, index) for index, op in enumerate(operations, 5)]
        assert cached.apply_batch(player, operations, 5) == receipts
        assert (cached.end_block(), cached.leaves()) == (uncached.end_block(), uncached.leaves())
        assert (cached.total_exposure(), cached.due()) == (
            uncached.total_exposure(),
            uncached.due(),
        )
        state = cached
        codes |= {receipt.code for receipt in receipts}
    assert len(codes) >= 8
    assert state.apply_batch(0, [Roll(0)], 0) is None
    assert state.apply_batch(player, [TakeDown(0, 9, 6)] * (64 - 12 + 1), 20) is None


def sample_boards(options: CrapsParams) -> list[Board]:
    """Return the opening board and the distinct boards reached in 60 random rolls."""
    rules, rng, board = CrapsRules(options), random.Random(1), OPENING
    boards = {board: None}
    for _ in range(60):
        (outcome,) = rng.choices(range(21), rules.outcome_weights)
        board, _ended = rules.advance(board, outcome)
        boards[board] = None
    return list(boards)


@pytest.mark.slow
@pytest.mark.parametrize("name", HOUSE_RULES)
def test_bets_not_marked_history_dependent_behave_alike_in_states_with_equal_cache_keys(
    name: str,
) -> None:
    rules, boards = CrapsRules(HOUSE_RULES[name]), sample_boards(HOUSE_RULES[name])
    allowed_keys, history_dependent = [key for key in ALL_KEYS if rules.params.allows(key)], 0
    for key in allowed_keys:
        flat = bet_key(FLAT_OF[ALL_KEYS[key]], key.number) if ALL_KEYS[key] in FLAT_OF else key
        results_by_key: dict[object, object] = {}
        differs = False
        for board in boards:
            off = not board[POINT] and flat != key and not key.number
            stake = 1 if off else rules.exposure(board, key, 0).unit
            bets = {flat: Bet(stake, 0), key: Bet(stake, 0, 0, rules.vig(key, stake))}
            checks = [rules.check_bet(board, existing, key, stake) for existing in ({}, bets)]
            checks.append(rules.check_reduce(board, bets, key, stake))
            rows = [] if off else [rules.settle(board, bets, outcome) for outcome in range(21)]
            results = checks, rows
            differs |= results_by_key.setdefault(rules.board_key(board), results) != results
        history_dependent += differs
        assert key in rules.history_dependent_bets or not differs, key
    assert history_dependent > 5


def test_sets_of_bets_share_a_cache_entry_only_if_they_differ_just_in_order_and_ids() -> None:
    cache = PositionCache(CrapsRules(CrapsParams()), 0)
    line, odds, lay, fire = (BetKey(*key) for key in ((1, 0), (5, 0), (12, 4), (26, 0)))
    bets = {line: Bet(10, 1), odds: Bet(20, 2), lay: Bet(40, 3, 0, 1)}
    position = cache._intern(bets)
    assert position is cache._intern({lay: Bet(40, 9, 0, 1), odds: Bet(20, 8), line: Bet(10, 7)})
    others: tuple[dict[BetKey, Bet], ...] = (
        {line: Bet(10, 1), lay: Bet(40, 3, 0, 1)},
        {**bets, odds: Bet(30, 2)},
        {**bets, lay: Bet(40, 3, 0, 2)},
        {**bets, lay: Bet(40, 3, 2, 1)},
        {**bets, BetKey(5, 4): Bet(20, 4)},
        {},
    )
    position_ids = {id(cache._intern(other)) for other in others}
    assert len(position_ids) == len(others)
    assert id(position) not in position_ids
    assert cache._intern({}) is cache._empty
    assert cache._intern({**bets, fire: Bet(5, 4)}) is None


def recount_size(cache: PositionCache) -> int:
    """Recompute the cache's size from its contents, in the units that `_size` uses."""
    return (
        sum(1 + len(position.bets) for position in cache._positions.values())
        + len(cache._stake_changes)
        + sum(1 + len(by_position) for by_position in cache._settlements.values())
        + sum(
            len(settlement.rows)
            for by_position in cache._settlements.values()
            for settlement in by_position.values()
        )
        + len(cache._requested_once)
    )


def test_position_cache_is_bounded_and_is_cleared_after_too_many_misses(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(CACHE_SIZE_TARGET, 200)
    monkeypatch.setattr("node.game.position_cache.MISSES_BEFORE_RESET", 500)
    cache, peak_size = PositionCache(CrapsRules(CrapsParams()), 0), 0

    def bet_and_roll(chips: int) -> bool:
        """Bet and roll as a seat does, and return True if the bet had a cached position."""
        change = cache.stake_change({}, None, OPENING, PlaceBet(0, 1, 0, chips))
        assert type(change) is StakeChange
        position = change.after
        if position is not None:
            rows = cache.rules.settle(OPENING, position.bets, 14)
            cache.cache_settlement(position, OPENING, 14, rows)
        return position is not None

    for chips in range(1, 2_000):
        for _ in range(4):
            bet_and_roll(chips)
            assert recount_size(cache) == cache._size
            peak_size = max(peak_size, recount_size(cache))
    assert 200 <= peak_size < 210
    while cache._size < 200:
        bet_and_roll(cache._size)
    cache._misses = 498
    assert [bet_and_roll(2_000) for _ in range(4)] == [False, False, True, True]
    assert recount_size(cache) < 20
