"""What a phone can repeat costs the same at a full table as at a small one.

The tests count work instead of timing it: lines of Python, temporary memory, which shows a copy of
all seats, and built-in searches of the list of seats.
"""

import tracemalloc
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple, TypeAlias, override

import pytest
from msgspec.structs import replace

from node.game import operations as op
from node.game.craps.bets import CrapsBet
from node.game.params import GameParams
from node.game.receipts import ReceiptCode as Code
from node.game.registry import CRAPS
from node.game.seat import Seat
from node.game.state import GameState
from tests.node.game.tables import seed_for
from tests.work import count_lines

FEW, MANY = 200, 2_048
PARAMS = GameParams(bank=10**9, betting_min_ms=4_000, betting_max_ms=5_000)
LAST = -1
"""The last player. Each player has the seat with their own number."""
SIT, LEAVE, READY, ROLL, TICK = op.Sit(0), op.Leave(0), op.Ready(0), op.Roll(0), op.Tick(0)
STAY_READY, PASS_DICE = op.Ready(0, op.STAY_READY), op.PassDice(0)
PASS = op.PlaceBet(0, CrapsBet.PASS, 0, 5)
FIELD, FIELD_DOWN = op.PlaceBet(0, CrapsBet.FIELD, 0, 5), op.TakeDown(0, CrapsBet.FIELD, 0)
PLACE_SIX = op.PlaceBet(0, CrapsBet.PLACE, 6, 6)

Step: TypeAlias = tuple[int, op.Operation, Code]
"""A player, their operation and its expected result."""


@pytest.fixture(autouse=True)
def same_time_to_bet(monkeypatch: pytest.MonkeyPatch) -> None:
    """Give both crowds the same timers, so that the same operations have the same results."""
    monkeypatch.setattr("node.game.session.CROWD_MS_MAX", 0)


class Table:
    """A craps table at which every player is seated, in the middle of a block."""

    def __init__(self, seats: int, **params: int) -> None:
        self.seats = seats
        self.state = GameState.genesis(replace(PARAMS, **params), seats)
        self.next_block()
        self.everybody(SIT)

    def next_block(self, ms: int = 1, *, can_close: bool = True) -> Table:
        self.state.end_block()
        self.state = state = self.state.fork()
        state.begin_block(state.height + 1, state.time_ms + ms, can_close)
        return self

    def do(self, player: int, operation: op.Operation, code: Code = Code.DONE) -> Table:
        receipt = self.state.apply(player % self.seats, operation, 0)
        assert receipt.code == code, (operation, receipt)
        return self

    def everybody(self, operation: op.Operation) -> Table:
        for player in range(self.seats):
            self.do(player, operation)
        return self

    def roll(self, outcome: str) -> Table:
        """Let the timer roll, and settle the roll in the next block."""
        self.next_block(PARAMS.betting_max_ms).do(0, TICK).next_block()
        index = self.state.session_in(0).rules.outcome_names.index(outcome)
        self.state.settle(0, seed_for(self.state, 0, index))
        return self


def sitting_out(seats: int) -> Table:
    """Everybody sits out, the point is 4, and the layout is empty."""
    return Table(seats).next_block().do(0, FIELD).roll("2-2")


def paused(seats: int) -> Table:
    """The table has paused itself."""
    table = Table(seats).everybody(PASS).roll("2-2").roll("2-3")
    assert table.state.pause.is_paused
    return table


def small_bank(seats: int) -> Table:
    """The bank cannot cover the sum of all prizes, and the point is 4."""
    table = Table(seats, bank=12 * seats + 100, max_sessions=2).everybody(PASS).roll("2-2")
    table.do(0, op.CreateSession(CRAPS)).everybody(op.Sit(1))
    table.do(0, op.PlaceBet(1, CrapsBet.PASS, 0, 5))
    table.everybody(op.PlaceBet(0, CrapsBet.PLACE, 5, 5))
    return table.everybody(op.PlaceBet(0, CrapsBet.ANY_SEVEN, 0, 1)).next_block()


def repeat(*steps: tuple[int, op.Operation] | Step) -> Callable[[Table], None]:
    """Return an attack that consists of these steps. By default, a step must succeed."""

    def attack(table: Table) -> None:
        for step in steps:
            table.do(*step)

    return attack


def pass_dice_on(table: Table) -> None:
    shooter = table.state.shooter(0)
    assert shooter is not None
    table.do(shooter, PASS_DICE)


def leave_with_the_dice(table: Table) -> None:
    holder = table.state.session_in(0).dice
    table.do(holder, LEAVE).do(holder, SIT)


def end_the_pause(table: Table) -> None:
    table.state.pause = replace(table.state.pause, automatic_rolls=2)
    table.do(LAST, READY).do(0, TICK, Code.NOT_DUE)


ATTACKS: dict[str, tuple[Callable[[int], Table], Callable[[Table], None]]] = {
    "first and last bet": (Table, repeat((LAST, FIELD), (LAST, FIELD_DOWN))),
    "leave and sit": (Table, repeat((LAST, LEAVE), (LAST, SIT))),
    "leave with the dice": (Table, leave_with_the_dice),
    "leave with the dice while all sit out": (sitting_out, leave_with_the_dice),
    "pass the dice on": (Table, pass_dice_on),
    "pass the dice while all sit out": (
        lambda seats: Table(seats).next_block().do(0, FIELD).roll("1-1"),
        repeat((0, PASS_DICE, Code.NO_OTHER_SHOOTER)),
    ),
    "ready and tick": (
        lambda seats: Table(seats).do(0, PASS),
        repeat((LAST, READY), (LAST, TICK, Code.NOT_DUE)),
    ),
    "tick without dice": (
        lambda seats: Table(seats).do(0, PASS).next_block(5_000, can_close=False),
        repeat((LAST, READY), (LAST, TICK, Code.NO_DICE)),
    ),
    "roll while the shooter is last": (
        lambda seats: Table(seats).do(LAST, PASS),
        repeat((0, READY), (0, ROLL, Code.NOT_SHOOTER)),
    ),
    "roll while nobody is eligible": (
        lambda seats: Table(seats).everybody(FIELD),
        repeat((0, READY), (0, ROLL, Code.SHOOTER_NEEDS_BET)),
    ),
    "roll while one player is not ready": (
        lambda seats: Table(seats).everybody(READY).do(0, PASS).do(LAST, FIELD),
        repeat((1, READY), (0, ROLL, Code.TOO_EARLY)),
    ),
    "roll in the short window": (
        lambda seats: Table(seats).everybody(STAY_READY).do(0, PASS).next_block(),
        repeat((LAST, READY), (0, ROLL, Code.TOO_EARLY), (LAST, STAY_READY)),
    ),
    "roll without dice": (
        lambda seats: Table(seats).do(0, PASS).everybody(READY).next_block(can_close=False),
        repeat((LAST, READY), (0, ROLL, Code.NO_DICE)),
    ),
    "roll too late": (sitting_out, repeat((LAST, op.Roll(0, 1), Code.TOO_LATE))),
    "roll and empty the layout": (
        lambda seats: sitting_out(seats).everybody(READY),
        repeat((LAST, FIELD), (LAST, READY), (0, ROLL), (LAST, FIELD_DOWN)),
    ),
    "roll at once and empty the layout": (
        lambda seats: (
            Table(seats, betting_min_ms=0).do(0, FIELD).roll("2-2").everybody(STAY_READY)
        ).next_block(),
        repeat((LAST, FIELD), (0, ROLL), (LAST, FIELD_DOWN)),
    ),
    "end the automatic pause": (paused, end_the_pause),
    "rebuy": (paused, repeat((LAST, op.Rebuy(), Code.REBUY_NOT_NEEDED))),
    "bet beyond the share": (
        small_bank,
        repeat((LAST, op.PlaceBet(0, CrapsBet.HARD, 6, 5), Code.EXCEEDS_BANK_SHARE)),
    ),
    "bet beyond the reserve": (
        small_bank,
        repeat((LAST, op.PlaceBet(0, CrapsBet.PLACE, 5, 100), Code.BANK_CANNOT_COVER)),
    ),
    "change bets near the reserve": (
        small_bank,
        repeat(
            (LAST, PLACE_SIX),
            (LAST, op.Working(0, CrapsBet.PLACE, 6, 2)),
            (LAST, op.Reduce(0, CrapsBet.PLACE, 6, 6)),
        ),
    ),
    "bets refused halfway": (
        lambda seats: Table(seats, bank=5 * seats + 20).everybody(PASS),
        repeat(
            (
                LAST,
                op.PlaceBets(0, ((CrapsBet.PLACE, 6, 6), (CrapsBet.HARD, 6, 5))),
                Code.BANK_CANNOT_COVER,
            )
        ),
    ),
}


class WatchedSeats(list[Seat | None]):
    """A list of seats that counts the calls that may pass over all of it."""

    passes = 0

    @override
    def __iter__(self) -> Iterator[Seat | None]:
        self.passes += 1
        return super().__iter__()

    @override
    def __contains__(self, seat: object) -> bool:
        self.passes += 1
        return super().__contains__(seat)

    @override
    def index(self, *arguments: Any) -> int:
        self.passes += 1
        return super().index(*arguments)


class Cost(NamedTuple):
    lines: int
    peak_bytes: int
    passes: int


def cost_of(name: str, seats: int) -> Cost:
    """Return the cost of one round of an attack that is repeated within a block."""
    arrange, attack = ATTACKS[name]
    table = arrange(seats)
    for _ in range(2):  # A block may pay once for copying the session and updating its sets.
        attack(table)
    session = table.state.session_in(0)
    session.seats = watched = WatchedSeats(session.seats)
    lines = count_lines(lambda: attack(table))
    tracemalloc.start()
    try:
        attack(table)
        return Cost(lines, tracemalloc.get_traced_memory()[1], watched.passes)
    finally:
        tracemalloc.stop()


@pytest.mark.slow
@pytest.mark.parametrize("name", ATTACKS)
def test_repeated_operations_make_no_pass_over_all_seats(name: str) -> None:
    few, many = cost_of(name, FEW), cost_of(name, MANY)
    assert many.lines <= few.lines + 20
    # A copy of the seats takes 8 bytes for each, and a bit set takes one bit.
    assert many.peak_bytes < few.peak_bytes + 4 * (MANY - FEW)
    assert many.passes == 0


def unseat_everybody(seats: int) -> Callable[[], object]:
    table = Table(seats, absent_ms=6_000).next_block().do(0, FIELD).roll("2-2").do(LAST, PLACE_SIX)
    table.next_block(3_000).next_block(3_000)

    def tick() -> None:
        assert table.state.apply(0, TICK, 0).values == (seats,)

    return tick


def refund_most_wins(seats: int) -> Callable[[], object]:
    table = Table(seats, bank=8 * seats).do(0, FIELD).roll("2-2").everybody(PLACE_SIX)
    state = table.next_block(PARAMS.betting_max_ms).do(0, TICK).next_block().state
    seed = seed_for(state, 0, state.session_in(0).rules.outcome_names.index("3-3"))

    def settle() -> None:
        assert len(state.settle(0, seed).returned) > seats // 2

    return settle


@pytest.mark.slow
@pytest.mark.parametrize("arrange", [unseat_everybody, refund_most_wins])
def test_work_for_all_seats_grows_only_with_their_number(
    arrange: Callable[[int], Callable[[], object]],
) -> None:
    assert count_lines(arrange(4 * FEW)) < 5 * count_lines(arrange(FEW))
