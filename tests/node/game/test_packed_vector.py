"""Packed integer vectors, and the sum-of-prizes shortcut for the exposure check (R29)."""

import pytest
from hypothesis import example, given, settings, strategies as st

from node.game.operations import (
    CreateSession,
    Finish,
    Leave,
    Operation,
    PlaceBet,
    Reduce,
    Sit,
    TakeDown,
    Working,
)
from node.game.packed_vector import LANE_BYTES, max_entry, pack, unpack
from node.game.params import GameParams
from node.game.state import GameState
from tests.node.game.tables import GameHarness, roots, with_bank
from tests.node.game.tiny import ACE, FIELD, GAME, LAY, OFF, RIDE, SIDE, STAY

HUGE_PRIZE = 10**12
LANE_MAX = 2 ** (8 * LANE_BYTES - 1) - 1

vectors = st.lists(st.integers(-(2**70), 2**70), min_size=1, max_size=40)


@pytest.mark.slow
@given(vectors)
@example([0])
@example([-1, 0, -1])
@example([LANE_MAX, -LANE_MAX - 1, LANE_MAX])
def test_unpack_and_max_entry_recover_the_values_of_a_packed_vector(values: list[int]) -> None:
    packed = pack(values)
    assert unpack(packed, len(values)) == values
    assert max_entry(packed, len(values)) == max(values)


@pytest.mark.slow
@given(vectors, st.data(), st.integers(-(2**20), 2**20))
def test_adding_a_multiple_of_a_packed_vector_adds_it_to_each_entry(
    values: list[int], data: st.DataObject, factor: int
) -> None:
    addend = data.draw(st.lists(st.integers(-(2**70), 2**70), min_size=len(values),
                                max_size=len(values)))  # fmt: skip
    total = unpack(pack(values) + factor * pack(addend), len(values))
    assert total == [a + factor * b for a, b in zip(values, addend, strict=True)]


players, slots = st.integers(0, 2), st.integers(0, 1)
bet_keys = st.sampled_from(
    [(RIDE, 0), (SIDE, 0), (FIELD, 0), (STAY, 2), (STAY, 5), (LAY, 0), (ACE, 0)]
)
chips = st.sampled_from([1, 2, 5, 6, 12, 20, 30, 60])
bets = st.tuples(
    st.sampled_from([PlaceBet, PlaceBet, PlaceBet, Reduce]), slots, bet_keys, chips
).map(lambda drawn: drawn[0](drawn[1], *drawn[2], drawn[3]))
other_operations = st.one_of(
    st.tuples(slots, bet_keys).map(lambda drawn: TakeDown(drawn[0], *drawn[1])),
    st.tuples(slots, st.integers(2, 5), st.integers(0, 2)).map(
        lambda drawn: Working(drawn[0], STAY, drawn[1], drawn[2])
    ),
    slots.map(Leave),
    slots.map(Sit),
    slots.map(Finish),
    st.just(CreateSession(GAME)),
)


BET_AND_TAKE_DOWN = [(0, PlaceBet(0, STAY, 2, 12)), (0, TakeDown(0, STAY, 2))]
"""A bet that is made and taken down, after which no chips may remain reserved for it."""


def state_with_two_sessions(params: GameParams) -> GameState:
    game = GameHarness(3, params)
    game.run_block(*[(0, CreateSession(GAME))] * 2)
    game.run_block(*[(player, Sit(slot)) for player in range(3) for slot in range(2)])
    state = game.state.fork()
    state.begin_block(state.height + 1, state.time_ms + 1_000, can_close=False)
    return state


@pytest.mark.slow
@settings(max_examples=300)
@given(
    st.sampled_from([with_bank(60), with_bank(7), with_bank(0)]),
    st.lists(st.tuples(players, st.one_of(bets, bets, other_operations)), max_size=40),
)
@example(with_bank(60), [*BET_AND_TAKE_DOWN, (1, PlaceBet(1, RIDE, 0, 60))])
@example(
    with_bank(60),
    [
        *BET_AND_TAKE_DOWN,
        *((i, Leave(0)) for i in range(3)),
        (0, Finish(0)),
        (1, PlaceBet(1, RIDE, 0, 60)),
    ],
)
@example(with_bank(44), [
    (0, PlaceBet(1, STAY, 5, 24)), (1, PlaceBet(1, ACE, 0, 5)), (2, PlaceBet(1, RIDE, 0, 10)),
    *[(0, PlaceBet(0, ACE, 0, 1)), (0, TakeDown(0, ACE, 0))] * 2,
    (0, Working(1, STAY, 5, OFF)),
])  # fmt: skip
def test_quick_bank_coverage_check_gives_the_same_receipts_as_the_exact_one(
    params: GameParams, operations: list[tuple[int, Operation]]
) -> None:
    shortcut, exact = state_with_two_sessions(params), state_with_two_sessions(params)
    for index, (player, operation) in enumerate(operations):
        # No bank covers this sum of prizes, which forces the exact worst-case calculation.
        exact.treasury.prizes += HUGE_PRIZE
        assert shortcut.apply(player, operation, index) == exact.apply(player, operation, index)
        exact.treasury.prizes -= HUGE_PRIZE
    assert shortcut.treasury.prizes == exact.treasury.prizes >= exact.total_exposure()
    assert shortcut.total_exposure() == exact.total_exposure()
    assert shortcut.treasury.covers(shortcut.total_exposure())
    assert shortcut.end_block() == exact.end_block()
    assert roots(shortcut) == roots(exact)
