"""Detection of local problems that a player should see: not voting, or a wrong clock."""

from node.replica.replica import Replica
from node.runtime.events import ClockChanged, EventDispatcher, VotingChanged
from node.texts import Wording, as_clause
from node.views.diagnosis import clock_text, vote_text


class HealthMonitor:
    """Tracks whether this node can vote and whether its wall clock agrees with its peers."""

    def __init__(self, events: EventDispatcher) -> None:
        """Create a monitor that publishes an event to `events` when a problem starts or ends."""
        self.no_vote_text = ""
        """The reason why this node does not vote, worded for the player; empty if there is none."""
        self.clock_text = ""
        """A warning for the player that the local clock is wrong; empty if it is not."""
        self._events = events
        self._last_inputs: tuple[object, ...] = ()

    def check(self, replica: Replica, halt_text: Wording) -> None:
        """Publish an event if the reason why this node cannot vote, or its clock warning, changed.

        Clients normally refresh when a block arrives. They need this event because these changes
        happen without a block. The event loop calls this after every step.
        """
        coordinator = replica.coordinator
        sign_guard, lead_ms = coordinator.sign_guard, coordinator.timing.clock_lead_ms
        peers = coordinator.timing.clocks_compared
        inputs = (
            coordinator,
            sign_guard.disabled_reason,
            sign_guard.floor,
            lead_ms,
            peers,
            halt_text,
        )
        if inputs == self._last_inputs:
            return
        self._last_inputs = inputs
        no_vote = vote_text(sign_guard.disabled_reason, sign_guard.floor, replica.validators.n)
        if halt_text:
            no_vote = as_clause(halt_text)
        if no_vote != self.no_vote_text:
            self.no_vote_text = no_vote
            self._events.publish(VotingChanged(no_vote))
        if lead_ms is not None and (problem := clock_text(lead_ms, peers)) != self.clock_text:
            self.clock_text = problem
            self._events.publish(ClockChanged(problem))
