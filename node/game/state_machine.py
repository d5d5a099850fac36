"""A generic table-driven state machine with guards and effects.

The transition table is data, so a test can enumerate every pair of state and event. A guard is a
pure function that returns a refusal or None. An effect is a value that the caller acts on. The
machine itself changes nothing, so a refused event has no side effects.
"""

from collections.abc import Callable, Mapping

import msgspec

from node.game.rules import Refusal


class Transition[S, C, F](msgspec.Struct, frozen=True):
    """A target state, the guards that must pass first, and the effects to perform in order."""

    target: S
    guards: tuple[Callable[[C], Refusal | None], ...] = ()
    effects: tuple[F, ...] = ()


type Transitions[S, E, C, F] = Mapping[tuple[S, E], Transition[S, C, F] | Refusal]
"""Maps (state, event) to a transition or a fixed refusal. A missing pair is a programming error."""


class StateMachine[S, E, C, F](msgspec.Struct, frozen=True):
    """Looks up transitions in a table. `C` is the guards' context type and `F` the effect type."""

    table: Transitions[S, E, C, F]

    def fire(self, state: S, event: E, context: C) -> Transition[S, C, F] | Refusal:
        """Return the event's transition, or a refusal from the transition table or a guard."""
        transition = self.table.get((state, event))
        assert transition is not None, f"{event} cannot happen in {state}"
        if type(transition) is Refusal:
            return transition
        for guard in transition.guards:
            if refusal := guard(context):
                return refusal
        return transition
