"""`GameState`: chip conservation, Merkle roots, rebuilding from leaves, hostile input."""

import enum
import os
import subprocess
import sys
from pathlib import Path

import msgspec
import pytest
from hypothesis import given, settings, strategies as st

from consensus.encoding import INT_MAX, DecodeError, decode, digest, encode
from node.game.operations import (
    CreateSession,
    Finish,
    Leave,
    Operation,
    PassDice,
    PlaceBet,
    Ready,
    Reduce,
    Roll,
    Sit,
    TakeDown,
    Tick,
    Working,
)
from node.game.params import CHIPS_MAX, PLAYERS_MAX, GameParams
from node.game.players import Account, RollHistoryEntry, parse_account
from node.game.receipts import ReceiptCode
from node.game.rules import intern_key
from node.game.seat import Seat
from node.game.session import Phase
from node.game.snapshot import GameLeaves
from node.game.state import GameState
from tests.node.game.tables import (
    SHORT_TIMERS,
    GameHarness,
    count_chips,
    roots,
    roots_from_scratch,
    roots_of,
)
from tests.node.game.tiny import (
    ACE,
    FIELD,
    GAME,
    GAMES,
    LAY,
    MOVE,
    NO_FLAT,
    OFF,
    RIDE,
    SIDE,
    SIDES,
    STAY,
)

ROOT = Path(__file__).parents[3]


def test_genesis_mints_the_bank_and_a_buy_in_for_each_player() -> None:
    state = GameState.genesis(GameParams(buy_in=50, bank=700), 3, GAMES)
    assert (state.bank, state.minted) == (700, 850)
    assert [account.chips for account in state.accounts] == [50] * 3


ALL_OPERATIONS: list[Operation] = [
    CreateSession(GAME),
    Sit(0),
    Leave(0),
    PlaceBet(0, FIELD, 0, 1),
    Reduce(0, FIELD, 0, 1),
    TakeDown(0, FIELD, 0),
    Working(0, STAY, 2, 1),
    Ready(0),
    Roll(0),
    PassDice(0),
    Tick(0),
    Finish(0),
]


@pytest.mark.parametrize("operation", ALL_OPERATIONS, ids=lambda op: type(op).__name__)
@pytest.mark.parametrize("player", [-1, 4, 2**62])
def test_every_operation_from_a_non_member_is_refused(operation: Operation, player: int) -> None:
    game = GameHarness().open_session(0)
    assert game.expect_refusal(player, operation).code == ReceiptCode.NOT_A_MEMBER


@pytest.mark.parametrize("slot", [-1, 1, 1_023, 2**62])
@pytest.mark.parametrize("operation", ALL_OPERATIONS[1:], ids=lambda op: type(op).__name__)
def test_operation_on_a_nonexistent_session_is_refused(operation: Operation, slot: int) -> None:
    game = GameHarness().open_session(0)
    misdirected = msgspec.structs.replace(operation, session=slot)
    assert game.expect_refusal(0, misdirected).code == ReceiptCode.NO_SESSION


@pytest.mark.parametrize("operation", ALL_OPERATIONS[2:10], ids=lambda op: type(op).__name__)
def test_operation_that_needs_a_seat_is_refused_for_an_unseated_player(
    operation: Operation,
) -> None:
    game = GameHarness().open_session(0)
    game.bet(0, RIDE, 1)
    assert game.expect_refusal(1, operation).code == ReceiptCode.NOT_SEATED


@pytest.mark.parametrize("amount", [0, -1, -(2**63), CHIPS_MAX + 1, 2**63])
def test_zero_negative_and_oversized_amounts_are_refused(amount: int) -> None:
    game = GameHarness().open_session(0)
    assert game.expect_refusal(0, PlaceBet(0, FIELD, 0, amount)).code == ReceiptCode.INVALID_AMOUNT
    game.bet(0, FIELD, 3)
    assert game.expect_refusal(0, Reduce(0, FIELD, 0, amount)).code == ReceiptCode.EXCEEDS_STAKE


def test_betting_more_than_the_player_has_or_removing_more_than_the_stake_is_refused() -> None:
    game = GameHarness().open_session(0)
    assert (
        game.expect_refusal(0, PlaceBet(0, FIELD, 0, 10_001)).code == ReceiptCode.NOT_ENOUGH_CHIPS
    )
    game.bet(0, FIELD, 10_000)
    assert game.expect_refusal(0, PlaceBet(0, FIELD, 0, 1)).values == (1, 0)
    assert game.expect_refusal(0, Reduce(0, FIELD, 0, 10_001)).values == (10_001, 10_000)


def test_dependent_bet_without_its_flat_bet_is_refused() -> None:
    game = GameHarness().open_session(0)
    assert game.expect_refusal(0, PlaceBet(0, SIDE, 0, 1)).code == NO_FLAT


def test_unknown_bets_games_operations_and_calls_are_refused() -> None:
    game = GameHarness().open_session(0)
    for kind, number in ((0, 0), (99, 0), (255, 255), (STAY, 7), (-1, -1)):
        assert game.expect_refusal(0, PlaceBet(0, kind, number, 6)).code >= 100
        assert game.expect_refusal(0, TakeDown(0, kind, number)).code == ReceiptCode.NO_BET
        assert game.expect_refusal(0, Working(0, kind, number, 1)).code == ReceiptCode.NO_BET
    assert game.expect_refusal(0, CreateSession(GAME + 1)).code == ReceiptCode.NO_GAME
    assert game.expect_refusal(0, "roll").code == ReceiptCode.UNKNOWN_OPERATION  # type: ignore[arg-type]
    game.bet(0, STAY, 6, 2)
    assert game.expect_refusal(0, Working(0, STAY, 2, 3)).code == ReceiptCode.INVALID_CALL


def test_players_who_sit_down_in_one_block_with_no_open_session_share_a_new_one() -> None:
    game = GameHarness(players=4)
    assert game.expect_refusal(0, Sit(1)).code == ReceiptCode.NO_SESSION
    assert not any(game.state.sessions)
    receipts = game.run_block((0, Sit(0)), (1, Sit(0)), (2, Sit(0)))
    assert [receipt.code for receipt in receipts] == [ReceiptCode.DONE] * 3
    (session,) = game.state.sessions
    assert session is not None
    assert sorted(session.seat_of) == [0, 1, 2]
    game.expect_ok(
        (0, CreateSession(GAME)), *((player, Leave(0)) for player in range(3)), (0, Finish(0))
    )
    # Another session is open, so sitting down does not create session 0.
    assert game.expect_refusal(1, Sit(0)).code == ReceiptCode.NO_SESSION


def test_operation_index_too_large_for_a_bet_id_is_refused_as_block_full() -> None:
    state = GameState.genesis(SHORT_TIMERS, 2, GAMES)
    state.begin_block(1, 1, can_close=True)
    assert state.apply(0, CreateSession(GAME), 0xFFFF).code == ReceiptCode.DONE
    assert state.apply(0, CreateSession(GAME), 0x1_0000).code == ReceiptCode.BLOCK_FULL


def test_missing_chip_fails_an_assertion_at_the_end_of_the_block() -> None:
    state = GameState.genesis(SHORT_TIMERS, 2, GAMES)
    state.accounts[1].chips -= 1
    with pytest.raises(AssertionError, match="1019999 chips exist, but 1020000 were minted"):
        state.end_block()


def test_ledger_that_disagrees_with_the_bets_fails_an_assertion_at_the_end_of_the_block() -> None:
    game = GameHarness().open_session(0)
    game.bet(0, FIELD, 5)
    state = game.state.fork()
    state.begin_block(99, 99, can_close=True)
    state.treasury.layout += 1
    state.treasury.bank -= 1
    with pytest.raises(AssertionError, match="layout 6 in the ledger, 5 in bets"):
        state.end_block()


def test_next_sequence_number_counts_a_players_actions_without_changing_parent_state() -> None:
    state = GameState.genesis(SHORT_TIMERS, 3, GAMES)
    before = state.accounts_root()
    fork = state.fork()
    assert [fork.next_seq(1), fork.next_seq(1)] == [1, 2]
    assert (fork.seqs(), state.seqs()) == ((0, 2, 0), (0, 0, 0))
    assert fork.accounts_root() != before == state.accounts_root()


def test_account_round_trips_through_its_merkle_leaf() -> None:
    account = Account(5, 6, 7, 8, 9, 10, 12, bytes(64), 13, 14)
    assert parse_account(account.leaf()) == account
    with pytest.raises(DecodeError):
        parse_account(encode((1, 2, 3)))


def test_account_counters_saturate_at_the_protocols_largest_integer() -> None:
    account = Account(5, rolls=INT_MAX, won=INT_MAX - 1, lost=INT_MAX - 1)
    account.record_roll(1, 2, 40, 50)
    assert (account.rolls, account.won, account.lost) == (INT_MAX,) * 3
    assert parse_account(account.leaf()) == account
    assert account.roll_history() == (RollHistoryEntry(1, 2, 40, 50),)


def game_in_progress() -> GameHarness:
    """Return a table with varied bets, a departed player, a pending roll and a free slot."""
    game = GameHarness(players=5).open_session(0, 1, 2).open_session(3, 1).open_session(4)
    game.expect_ok((2, PlaceBet(0, RIDE, 0, 5)), (0, PlaceBet(0, RIDE, 0, 10)))
    game.bet(1, MOVE, 3)
    game.bet(1, LAY, 40)
    game.roll(3)
    game.bet(1, STAY, 12, 5)
    game.expect_ok((1, Working(0, STAY, 5, OFF)), (2, Leave(0)), (1, Ready(0)))
    game.expect_ok((3, PlaceBet(1, RIDE, 0, 7)), (1, PlaceBet(1, FIELD, 0, 9)))
    game.expect_ok((1, Ready(1)), (3, Roll(1)))
    game.expect_ok((4, Leave(2)), (4, Finish(2)))
    return game


def test_state_rebuilt_from_its_merkle_leaves_behaves_like_the_original() -> None:
    game = game_in_progress()
    leaves = msgspec.msgpack.decode(msgspec.msgpack.encode(game.state.leaves()), type=GameLeaves)
    rebuilt = GameState.from_leaves(SHORT_TIMERS, leaves, GAMES)
    assert roots(rebuilt) == roots(game.state)
    assert (rebuilt.due(), rebuilt.needs_roll()) == (game.state.due(), game.state.needs_roll())
    states = [game.state.fork(), rebuilt.fork()]
    outcomes = []
    for state in states:
        state.begin_block(50, 60_000, can_close=True)
        roll_result = state.settle(1, digest("seed", b"1"))
        receipts = [
            state.apply(player, operation, index)
            for index, (player, operation) in enumerate(
                [(p, o) for p in range(5) for o in ALL_OPERATIONS]
            )
        ]
        outcomes.append((roll_result, receipts, state.end_block(), roots(state), state.due()))
    assert outcomes[0] == outcomes[1]


def test_computing_state_roots_rejects_seat_leaves_that_do_not_match_their_session() -> None:
    state = game_in_progress().state
    leaves = state.leaves()
    assert roots_of(leaves) == (state.accounts_root(), state.sessions_root())
    (leaf, seats), *others = leaves.sessions
    swapped = msgspec.structs.replace(leaves, sessions=((leaf, seats[::-1]), *others))
    assert roots_of(swapped) is None
    orphaned_seats = msgspec.structs.replace(leaves, sessions=(*leaves.sessions, (b"", seats)))
    assert roots_of(orphaned_seats) is None


def test_admitting_a_player_mints_a_new_buy_in() -> None:
    game = GameHarness(players=2).open_session(0)
    state = game.state.fork()
    state.begin_block(9, 99_000, can_close=True)
    assert state.admit(10_000) == 2
    assert state.apply(2, Sit(0), 0).code == ReceiptCode.DONE
    assert state.apply(2, PlaceBet(0, FIELD, 0, 10_000), 1).code == ReceiptCode.DONE
    state.end_block()
    assert (state.minted, game.state.minted) == (1_030_000, 1_020_000)
    assert len(game.state.accounts) == 2
    rebuilt = GameState.from_leaves(SHORT_TIMERS, state.leaves(), GAMES)
    assert roots(rebuilt) == roots(state) == roots_from_scratch(state)


@pytest.mark.parametrize(
    ("params", "players"),
    [(GameParams(buy_in=CHIPS_MAX // 4, bank=0), 3), (GameParams(), PLAYERS_MAX - 1)],
)
def test_no_player_is_admitted_beyond_the_chip_limit_or_the_player_limit(
    params: GameParams, players: int
) -> None:
    state = GameState.genesis(params, players, GAMES)
    assert state.has_room(params.buy_in)
    assert state.admit(params.buy_in) == players
    assert not state.has_room(params.buy_in)
    assert state.admit(params.buy_in) is None


def test_state_leaves_whose_chips_do_not_add_up_fail_to_decode() -> None:
    leaves = game_in_progress().state.leaves()
    missing_account = msgspec.structs.replace(leaves, accounts=leaves.accounts[1:])
    with pytest.raises(DecodeError, match="do not add up to"):
        GameState.from_leaves(SHORT_TIMERS, missing_account, GAMES)


def test_state_leaves_with_a_session_of_an_unknown_game_fail_to_decode() -> None:
    game = game_in_progress()
    with pytest.raises(DecodeError, match="invalid session of game"):
        GameState.from_leaves(SHORT_TIMERS, game.state.leaves(), {GAME + 1: GAMES[GAME]})


@pytest.mark.parametrize("player", [0, INT_MAX], ids=["second seat", "huge number"])
def test_state_leaves_with_an_impossible_seat_fail_to_decode(player: int) -> None:
    leaves = GameHarness().open_session(0).state.leaves()
    [(session, seats)] = leaves.sessions
    forged = msgspec.structs.replace(
        leaves, sessions=((session, (*seats, Seat(player, 0).leaf())),)
    )
    with pytest.raises(DecodeError, match="no account, or two seats"):
        GameState.from_leaves(SHORT_TIMERS, forged, GAMES)


def test_has_bets_is_true_only_after_a_bet_is_placed() -> None:
    game = GameHarness().open_session(0)
    assert not game.state.needs_roll()
    game.bet(0, FIELD, 1)
    assert game.state.needs_roll()


def test_next_due_time_is_the_earliest_timer_of_all_sessions() -> None:
    game = GameHarness().open_session(0).open_session(1)
    game.bet(1, FIELD, 1, slot=1)
    first_bet_ms = game.state.time_ms
    game.bet(0, FIELD, 1, slot=0)
    assert game.state.due() == (first_bet_ms + 30_000, 1)
    game.expect_ok((1, TakeDown(1, FIELD, 0)))
    assert game.state.due() == (first_bet_ms + 31_000, 0)


def test_settling_a_session_whose_betting_is_still_open_fails_an_assertion() -> None:
    game = GameHarness().open_session(0)
    game.bet(0, RIDE, 1)
    state = game.state.fork()
    with pytest.raises(AssertionError, match="cannot happen"):
        state.settle(0, bytes(32))


HOSTILE = st.one_of(
    st.integers(-2, 8), st.sampled_from([2**31, 2**53 - 1, 2**53, 2**63 - 1, 2**63, -(2**63)])
)
KIND = st.one_of(st.sampled_from([RIDE, SIDE, FIELD, STAY, LAY, MOVE, ACE]), HOSTILE)
OPERATIONS = st.one_of(
    st.builds(CreateSession, st.one_of(st.just(GAME), HOSTILE)),
    *(st.builds(kind, st.one_of(st.integers(0, 1), HOSTILE)) for kind in
      (Sit, Leave, Ready, Roll, PassDice, Tick, Finish)),
    st.builds(PlaceBet, st.integers(0, 1), KIND, HOSTILE, st.one_of(st.integers(1, 60), HOSTILE)),
    st.builds(Reduce, st.integers(0, 1), KIND, HOSTILE, HOSTILE),
    st.builds(TakeDown, st.integers(0, 1), KIND, HOSTILE),
    st.builds(Working, st.integers(0, 1), KIND, HOSTILE, HOSTILE),
)  # fmt: skip


@pytest.mark.slow
@settings(max_examples=30, deadline=None)
@given(
    blocks=st.lists(
        st.tuples(
            st.lists(st.tuples(st.one_of(st.integers(0, 2), HOSTILE), OPERATIONS), max_size=12),
            st.integers(1, 40_000),
            st.booleans(),
            st.integers(0, 5),
        ),
        max_size=8,
    )
)
def test_hostile_operations_never_raise_or_break_chip_conservation(
    blocks: list[tuple[list[tuple[int, Operation]], int, bool, int]],
) -> None:
    params = msgspec.structs.replace(SHORT_TIMERS, bank=500, buy_in=200)
    game = GameHarness(players=3, params=params)
    game.open_session(0, 1)
    game.bet(0, RIDE, 5)
    for operations, ms, can_close, face in blocks:
        closed = game.closed
        game.run_block(
            *operations,
            ms=ms,
            can_close=can_close,
            outcomes=[(slot, (face + slot) % len(SIDES)) for slot in closed],
        )
        assert count_chips(game.state) == game.state.minted


# Plays a fixed game in a separate process, whose hash seed and clock must not affect the roots.
SCRIPT = """
import sys, time, random
time.time = lambda: float(sys.argv[1])
from tests.node.game.test_state import game_in_progress
game = game_in_progress()
for face in (2, 0, 4):
    if game.closed:
        game.run_block(outcomes=[(slot, face) for slot in game.closed])
state = game.state
print((state.accounts_root() + state.sessions_root() + state.leaf()).hex())
"""


@pytest.mark.process
@pytest.mark.slow
def test_state_roots_do_not_depend_on_the_hash_seed_or_the_wall_clock() -> None:
    outputs = []
    for hash_seed, clock in (("0", "0"), ("1", "1700000000")):
        # The environment differs only in the hash seed.
        environment = {**os.environ, "PYTHONHASHSEED": hash_seed}
        run = subprocess.run(
            [sys.executable, "-c", SCRIPT, clock],
            cwd=ROOT,
            env=environment,
            check=True,
            capture_output=True,
            text=True,
        )
        outputs.append(run.stdout)
    assert len(outputs[0]) > 128
    assert outputs[0] == outputs[1]


def test_incrementally_updated_roots_equal_roots_computed_from_scratch() -> None:
    game = game_in_progress()
    assert roots(game.state) == roots_from_scratch(game.state)
    assert game.session(1).phase == Phase.CLOSED


def test_intern_key_returns_plain_integers_even_if_first_called_with_an_enum() -> None:
    class BetEnum(enum.IntEnum):
        BET = 251

    assert [type(part) for part in intern_key(BetEnum.BET, 0)] == [int, int]
    assert intern_key(251, 0) is intern_key(BetEnum.BET, 0)


@pytest.mark.parametrize("phase", [0, Phase.SETTLING, Phase.FINISHED])
def test_state_leaves_with_a_session_in_an_invalid_or_transient_phase_fail_to_decode(
    phase: int,
) -> None:
    leaves = GameHarness().open_session(0).state.leaves()
    [(session, seats)] = leaves.sessions
    fields = decode(session)
    assert isinstance(fields, list | tuple)
    invalid_leaf = encode((*fields[:4], phase, *fields[5:]))
    with pytest.raises(DecodeError, match=f"in phase {phase}"):
        GameState.from_leaves(
            SHORT_TIMERS, msgspec.structs.replace(leaves, sessions=((invalid_leaf, seats),)), GAMES
        )
