"""What an unattended server does at a table in place of an owner (PROTOCOL 15.8 and 15.9).

A single server is treated as a cluster that has no other nodes.
"""

from collections.abc import Iterable, Iterator

from consensus.crypto.signing import key_id
from consensus.protocol.validators import quorum
from node.group.admission.policy import is_seated
from node.group.autopilot import phone_start
from node.group.autopilot.abandonment import Abandonment
from node.group.autopilot.facts import AutopilotFacts
from node.group.autopilot.phone_start import Occasion
from node.group.autopilot.reasons import AutoReason
from node.group.next_table.commands import AcceptOffer, Agree, Cancel, Command
from node.group.next_table.facts import TableFacts, heard_on
from node.group.next_table.situation import Situation
from node.group.presence import ClusterStatus, Terms
from node.replica.membership import EndGame, Motion

CONSENT_TIMEOUT_MS = 10_000
"""How long a game that is due waits for a node that is linked and has not agreed to it."""


class Server:
    """Ends an abandoned game, and takes the node to the next one with a quorum of its computers.

    Attributes:
        has_player: A player of this game is connected to this node.
        has_quorum: Enough enrolled nodes are here to play this game, or to found the next.
        is_abandoned: The players have left the running game, or have drawn it out for too long.
        motions: The motions that the cluster wants, and that lack this node's approval.
    """

    def __init__(self) -> None:
        """Start at a new table. The attributes follow from the first call of `observe`."""
        self.has_player = self.has_quorum = self.is_abandoned = False
        self.motions: tuple[Motion, ...] = ()
        self._abandonment: Abandonment | None = None
        self._due_ms: int | None = None  # Since when the next game has been due.
        # The terms and the other founders to which this node has last agreed.
        self._agreed: tuple[Terms, frozenset[bytes]] | None = None

    @property
    def is_due(self) -> bool:
        """True while the node wants the next game now."""
        return self._due_ms is not None

    def observe(self, now: Situation, facts: AutopilotFacts) -> None:
        """Update the attributes."""
        table, membership = facts.table, facts.table.membership
        self.has_player = any(is_seated(membership, key) for key in facts.read_connected_phones())
        if membership.has_ended:
            self.has_quorum = table.is_in_game and _may_found(facts, table.present)
            self.is_abandoned, self.motions = False, ()
            return
        self.has_quorum = now.is_live and 1 + len(table.present) >= table.quorum.needed
        self.is_abandoned = self._time_game(facts)
        self.motions = _motions_to_approve(facts, is_abandoned=self.is_abandoned)

    def _time_game(self, facts: AutopilotFacts) -> bool:
        """Advance the timers of the running game, and return True if it is abandoned."""
        assert facts.final is not None, "the node is at a table"
        table, game = facts.table, facts.final.game
        operators = {facts.own.identity, *table.present}
        slot = game.pause.paused_by
        is_paused = slot is not None and table.membership.identity_of(slot) in operators
        self._abandonment = self._abandonment or Abandonment(game.params, facts.now_ms)
        self._abandonment.observe(
            table.rolls, facts.now_ms, is_held=is_paused or not self.has_quorum,
            has_player=self.has_player or any(status.has_player for status in _statuses(table)),
        )  # fmt: skip
        return self._abandonment.is_abandoned(facts.now_ms)

    # The next game.

    def occasion(self, facts: AutopilotFacts) -> Occasion | None:
        """Return the podium of a game that has ended, or None if no countdown may run.

        Only a match that was played to its end shows that its phones want another. A node of the
        cluster that is not at this table needs a running game to join.
        """
        if self.is_due or not self.has_quorum:
            return None
        table = facts.table
        waits_ms = [1_000 * seconds for status in _statuses(table) for seconds in status.starts_in]
        if _nodes_elsewhere(facts):
            waits_ms.append(phone_start.COUNTDOWN_MS)
        return Occasion(
            phones=table.read_phones(), is_podium=True, is_automatic=True,
            is_wanted=table.is_match_finished, due_in_ms=min(waits_ms, default=None),
        )  # fmt: skip

    def start(self, now_ms: int) -> None:
        """Note that the next game is due."""
        self._due_ms = now_ms

    def command(self, now: Situation, facts: AutopilotFacts, terms: Terms) -> Command | None:
        """Join the cluster's other table, or keep the agreement to a game with `terms` current."""
        offer = next((each for each in now.offers.open if each.inviter in facts.enrolled), None)
        was_due = self.is_due
        if offer is not None or not self.has_quorum:
            self._due_ms = self._agreed = None
        if now.chosen is not None:
            return None
        if offer is not None and not now.lapse_reason(offer):
            return AcceptOffer(offer, AutoReason.CLUSTER_ELSEWHERE)
        if _must_give_up(now):
            give_up = Agree(now.screen, terms, is_proposal=True, reason=AutoReason.VOTES_LOST)
            return None if now.click else give_up
        if self._due_ms is not None:
            has_timed_out = facts.now_ms >= self._due_ms + CONSENT_TIMEOUT_MS
            return self._agree(now, facts, terms, has_timed_out=has_timed_out)
        return Cancel(AutoReason.TOO_FEW_NODES) if was_due and now.click else None

    def _agree(
        self, now: Situation, facts: AutopilotFacts, terms: Terms, *, has_timed_out: bool
    ) -> Command | None:
        present, screen = facts.table.present, now.screen
        left_out = {
            identity
            for identity, presence in present.items()
            if all(consent.terms != terms for consent in presence.consent)
        }
        if not (has_timed_out and _may_found(facts, present.keys() - left_out)):
            left_out.clear()
        wanted = terms, frozenset(present.keys() - left_out)
        if now.click is None:
            self._agreed = wanted
            return Agree(screen, terms, sorted(left_out), True, AutoReason.GAME_DUE)
        if wanted != self._agreed:  # The next step has a screen without the old click's computers.
            return Cancel(AutoReason.NODES_CHANGED)
        # The node that drafts the table may be linked to other nodes than this one is.
        drafted = (computer.identity for computer in screen.computers)
        if now.agreement.must_confirm and screen.shows_draft and _may_found(facts, drafted):
            return Agree(screen, terms, is_proposal=True, reason=AutoReason.GAME_DUE)
        return None


def _statuses(table: TableFacts) -> Iterator[ClusterStatus]:
    """Yield what the cluster's other nodes at this table report."""
    return (status for presence in table.present.values() for status in presence.cluster)


def _nodes_elsewhere(facts: AutopilotFacts) -> int:
    """Return how many nodes of the cluster are linked to this one, and not at its table."""
    return sum(identity in facts.enrolled for identity in heard_on(facts.links, members=False))


def _deciding_computers(table: TableFacts) -> set[bytes]:
    """Return the identity keys of the computers that decide on the next game.

    A table that continues a game also lists those without which the operator has gone on. They
    count only once they vote again.
    """
    membership, descriptor = table.membership, table.table.descriptor
    slots = {slot for slot in membership.computer_slots if not membership.is_removed(slot)}
    if descriptor.continues:
        founders = (membership.slot_of(key_id(member.identity)) for member in descriptor.members)
        slots &= {*founders, *membership.validator_slots}
    return {*map(membership.identity_of, slots)}


def _may_found(facts: AutopilotFacts, others: Iterable[bytes]) -> bool:
    """Return True if this node and the `others` at its table are enough for the next game.

    Together with the nodes elsewhere, which will join that game, they must make a quorum. Both
    sides of a partition could count those nodes, so they must also be a majority.
    """
    computers = _deciding_computers(facts.table)
    needed = max(quorum(len(computers)) - _nodes_elsewhere(facts), len(computers) // 2 + 1)
    return len(computers & {facts.own.identity, *others}) >= needed


def _must_give_up(now: Situation) -> bool:
    """Return True if this node cannot vote. It is the only validator, so that lasts."""
    table, membership = now.facts.table, now.facts.table.membership
    is_sole = membership.validator_slots == (table.me,)
    is_stuck = now.lacks_quorum or (table.has_lost_records and table.stall.is_long)
    return is_sole and is_stuck and not membership.has_ended


def _motions_to_approve(facts: AutopilotFacts, *, is_abandoned: bool) -> tuple[Motion, ...]:
    """Return the motions that the cluster wants, and that lack this node's approval.

    It wants each motion that one of its nodes has approved, and the end of an abandoned game.
    """
    assert facts.final is not None, "the node is at a table"
    table, membership = facts.table, facts.table.membership
    if table.me is None or not membership.may_approve(table.me):
        return ()
    enrolled = {membership.slot_of(key_id(key)) for key in table.present}
    approvers = membership.open_motions(facts.final.time_ms)
    wanted = [motion for motion, slots in approvers.items() if not enrolled.isdisjoint(slots)]
    if is_abandoned and EndGame() not in wanted:
        wanted.append(EndGame())
    return tuple(motion for motion in wanted if table.me not in approvers.get(motion, ()))
