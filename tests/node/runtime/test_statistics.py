"""The counters from which a node's runtime statistics are computed."""

from types import SimpleNamespace
from typing import Any

from node.game.receipts import BlockResult, Posting, Receipt, RollResult
from node.game.treasury import BANK, FIRST_STACK, LAYOUT
from node.runtime.statistics import FAULT_NAMES_MAX, RuntimeCounters


def roll_result(dice: tuple[int, ...], *postings: tuple[int, int, int]) -> RollResult:
    return RollResult(
        session=0,
        serial=1 << 16,
        number=1,
        outcome=0,
        dice=dice,
        board_before=(),
        board=(),
        shooter=(),
        next_shooter=(),
        hand_ended=0,
        bets=(),
        returned=(),
        postings=tuple(Posting(*posting) for posting in postings),
        seed=bytes(32),
    )


def block_result(
    *,
    actions: tuple[tuple[int, int, tuple[Receipt, ...]], ...] = (),
    rolls: tuple[RollResult, ...] = (),
) -> BlockResult:
    return BlockResult(height=1, time_ms=1, actions=actions, rolls=rolls, closed=())


def test_rolls_are_counted_by_dice_total_and_chips_by_their_ledger_entries() -> None:
    counters = RuntimeCounters()
    postings = [(LAYOUT, BANK, 30), (BANK, FIRST_STACK, 12), (LAYOUT, FIRST_STACK, 10)]
    counters.count_result(block_result(rolls=(roll_result((3, 4), *postings), roll_result((1, 1)))))
    counters.count_result(block_result(rolls=(roll_result((5, 2), (BANK, FIRST_STACK + 1, 50)),)))
    assert counters.counts.outcomes == {7: 2, 2: 1}
    assert (counters.counts.rolls, counters.counts.volume, counters.counts.house_profit) == (
        3,
        40,
        30 - 12 - 50,
    )


def test_operation_count_includes_every_operation_of_each_action() -> None:
    counters = RuntimeCounters()
    counters.count_result(
        block_result(actions=((0, 1, (Receipt(0), Receipt(7))), (1, 1, (Receipt(0),))))
    )
    assert counters.counts.operations == 3


def sessions(*serials: int | None) -> list[Any]:
    return [None if serial is None else SimpleNamespace(serial=serial) for serial in serials]


def test_sessions_are_identified_by_serial_number_when_session_slots_are_reused() -> None:
    counters = RuntimeCounters()
    counters.scan_sessions(sessions(1, 2), 1_000)
    counters.scan_sessions(sessions(3, 2), 5_000)
    counters.scan_sessions(sessions(None, 2), 9_000)
    assert (
        counters.counts.games_total,
        counters.counts.games_ended,
        counters.counts.games_ended_ms,
    ) == (
        3,
        2,
        8_000,
    )


def test_scan_of_the_sessions_is_due_at_most_once_per_second_of_block_time() -> None:
    counters = RuntimeCounters()
    counters.scan_sessions(sessions(), 0)
    assert (counters.is_scan_due(999), counters.is_scan_due(1_000)) == (False, True)


def test_number_of_distinct_fault_names_is_bounded() -> None:
    counters = RuntimeCounters()
    for number in range(10 * FAULT_NAMES_MAX):
        counters.count_fault(f"bad {number}")
    counters.count_fault("bad 0")
    assert len(counters.counts.faults) == FAULT_NAMES_MAX + 1
    assert counters.counts.faults["bad 0"] == 2
    assert counters.counts.faults["other"] == 9 * FAULT_NAMES_MAX
