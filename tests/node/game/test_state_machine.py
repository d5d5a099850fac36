"""The generic state machine, and every entry of the session's transition table."""

import pytest

from node.game.params import GameParams
from node.game.receipts import ReceiptCode
from node.game.rules import Refusal
from node.game.seat_sets import NOBODY
from node.game.session import (
    MACHINE,
    TRANSITIONS,
    GameSession,
    GuardContext,
    Phase,
    SessionEvent,
)
from node.game.state_machine import StateMachine, Transition
from tests.node.game.tiny import GAME, TinyGame


def guard_minimum_size(size: int) -> Refusal | None:
    return Refusal(90, (size,)) if size < 10 else None


def guard_even_size(size: int) -> Refusal | None:
    return Refusal(91) if size % 2 else None


SWITCH: StateMachine[str, str, int, str] = StateMachine(
    {
        ("off", "start"): Transition(
            "on", (guard_minimum_size, guard_even_size), ("beep", "light")
        ),
        ("on", "start"): Refusal(92),
        ("on", "stop"): Transition("off"),
    }
)


def test_firing_an_event_returns_the_target_state_and_effects_in_order() -> None:
    transition = SWITCH.fire("off", "start", 12)
    assert transition == Transition("on", (guard_minimum_size, guard_even_size), ("beep", "light"))


def test_firing_an_event_returns_the_refusal_of_the_first_failing_guard() -> None:
    assert SWITCH.fire("off", "start", 7) == Refusal(90, (7,))
    assert SWITCH.fire("off", "start", 11) == Refusal(91)


def test_firing_an_event_returns_a_refusal_listed_in_the_transition_table() -> None:
    assert SWITCH.fire("on", "start", 12) == Refusal(92)


def test_firing_an_event_missing_from_the_transition_table_fails_an_assertion() -> None:
    with pytest.raises(AssertionError, match="stop cannot happen in off"):
        SWITCH.fire("off", "stop", 12)


OP, BE, CL, XX, SE, FI = Phase
R = ReceiptCode
# Rows are phases and columns are events. An entry is the target phase, the refusal code, or None
# for an impossible pair. The columns are BET, EMPTIED, ROLL, WINDOW_OVER, DECLINE,
# BLOCK_END, DICE, PAID and FINISH.
EXPECTED: dict[Phase, tuple[Phase | ReceiptCode | None, ...]] = {
    OP: (BE, None, R.NO_BETS_PLACED, R.NO_TIMER, OP, None, None, None, FI),
    BE: (None, OP, CL, CL, BE, None, None, None, R.NOT_EMPTY),
    CL: (None, OP, R.ROLL_CALLED, R.ROLL_CALLED, R.ROLL_CALLED, XX, None, None,
         R.NOT_EMPTY),
    XX: (None, None, R.NO_MORE_BETS, R.NO_MORE_BETS, R.NO_MORE_BETS, None, SE,
         None, R.NOT_EMPTY),
    SE: (None, OP, None, None, None, None, None, BE, None),
    FI: (None,) * 9,
}  # fmt: skip


@pytest.mark.parametrize("phase", Phase)
@pytest.mark.parametrize("event", SessionEvent)
def test_every_pair_of_session_phase_and_event_has_the_expected_transition(
    phase: Phase, event: SessionEvent
) -> None:
    expected = EXPECTED[phase][list(SessionEvent).index(event)]
    match TRANSITIONS.get((phase, event)):
        case None:
            assert expected is None
        case Refusal(code=code):
            assert expected == ReceiptCode(code)
        case transition:
            assert expected == transition.target


@pytest.mark.parametrize("phase", [OP, BE, CL, XX])
@pytest.mark.parametrize(
    "event",
    [
        SessionEvent.ROLL,
        SessionEvent.WINDOW_OVER,
        SessionEvent.DECLINE,
        SessionEvent.FINISH,
    ],
)
def test_every_player_triggered_event_is_handled_in_every_phase_that_players_see(
    phase: Phase, event: SessionEvent
) -> None:
    assert (phase, event) in TRANSITIONS


def test_refused_event_does_not_modify_the_session() -> None:
    session = GameSession.create(TinyGame(), GAME, 1 << 16, 0, 500)
    session.sit(3, 500)
    assert session.sets.seated, "reading the sets brings them up to date"
    context = GuardContext(session, 0, 600, can_close=True, params=GameParams())
    fields = {name: getattr(session, name) for name in session.__struct_fields__}
    for event in (
        SessionEvent.ROLL,
        SessionEvent.WINDOW_OVER,
        SessionEvent.DECLINE,
        SessionEvent.FINISH,
    ):
        assert isinstance(MACHINE.fire(session.phase, event, context), Refusal)
    assert {name: getattr(session, name) for name in session.__struct_fields__} == fields


def test_session_performs_the_effects_of_a_transition_in_order() -> None:
    session = GameSession.create(TinyGame(), GAME, 1 << 16, 0, 500)
    session.sit(3, 500)
    session.sit(4, 500)
    session.dice = 1
    context = GuardContext(session, 1, 900, can_close=True, params=GameParams())
    # `call_roll` runs after `move_dice`, so it sees the new dice seat. `set_caller` runs last.
    session.perform(
        Transition(
            Phase.CLOSING,
            (),
            (GameSession.move_dice, GameSession.call_roll, GameSession.set_caller),
        ),
        context,
    )
    assert (session.phase, session.dice) == (Phase.CLOSING, 0)
    assert session.caller == 1
    session.perform(Transition(Phase.CLOSED, (), (GameSession.clear_caller,)), context)
    assert session.caller == NOBODY
