"""What an unattended server does at a table in place of an owner (PROTOCOL 15.8 and 15.9).

A single server is treated as a cluster that has no other nodes.
"""

import logging
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress

from consensus.crypto.signing import key_id
from consensus.protocol.validators import quorum
from node.clock import monotonic_ms
from node.errors import NoTableError, unless_results_are_lost
from node.group import auto_start
from node.group.auto_start import Occasion
from node.group.lobby import Lobby, Screen
from node.group.open_group import OpenGroup
from node.group.other_tables import OtherTables
from node.group.presence import Presence, Terms
from node.group.roster import Entry
from node.group.stall_watch import StallWatch
from node.group.unattended import Abandonment
from node.replica.membership import EndGame, Membership, Motion
from node.runtime.runtime import ProtocolRuntime
from transport.wakeup import wait_for_tick

log = logging.getLogger(__name__)

CONSENT_TIMEOUT_MS = 10_000
"""How long a game that is due waits for a node that is linked and has not agreed to it."""

Press = Callable[[Screen, Terms, Sequence[bytes]], None]
"""Agrees to a screen with these terms, and leaves out the computers with these identity keys."""


class UnattendedTable:
    """Ends an abandoned game, and takes the node to the next one with a quorum of its computers."""

    def __init__(
        self,
        group: OpenGroup,
        runtime: ProtocolRuntime,
        stall: StallWatch,
        other_tables: OtherTables,
        present: Callable[[], Mapping[bytes, Presence]],
    ) -> None:
        """`present` returns the presences of the table's other enrolled members."""
        self._group, self._runtime, self._stall = group, runtime, stall
        self._other_tables, self._present = other_tables, present
        self._due_ms: int | None = None  # Since when the next game has been due.
        # The terms and the other founders to which this node has last agreed.
        self._agreed: tuple[Terms, frozenset[bytes]] | None = None

    @property
    def _membership(self) -> Membership:
        return self._runtime.replica.final.membership

    @property
    def has_player(self) -> bool:
        """True if a player of this game is connected to this node."""
        desk, membership = self._group.desk, self._membership
        return any(desk.is_seated(membership, key) for key in self._group.connected_phones())

    @property
    def is_due(self) -> bool:
        """True while the node wants the next game now."""
        return self._due_ms is not None

    @property
    def _nodes_elsewhere(self) -> int:
        """How many nodes of the cluster are linked to this one, and not at its table."""
        heard = self._group.peers.heard().values()
        return sum(not peer.is_member and self._group.enrolls(status) for peer, status in heard)

    @property
    def _computers(self) -> set[bytes]:
        """The identity keys of the computers that decide on the next game.

        A table that continues a game also lists those without which the operator has gone on.
        They count only once they vote again.
        """
        membership, table = self._membership, self._runtime.table
        slots = {slot for slot in membership.computer_slots if not membership.is_removed(slot)}
        if table.descriptor.continues:
            founders = (membership.slot_of(key_id(m.identity)) for m in table.descriptor.members)
            slots &= {*founders, *membership.validator_slots}
        return {*map(membership.identity_of, slots)}

    def _may_found(self, others: Iterable[bytes]) -> bool:
        """Return True if this node and the `others` at its table are enough for the next game.

        Together with the nodes elsewhere, which will join that game, they must make a quorum.
        Both sides of a partition could count those nodes, so they must also be a majority.
        """
        computers = self._computers
        needed = max(quorum(len(computers)) - self._nodes_elsewhere, len(computers) // 2 + 1)
        return len(computers & {self._group.identity, *others}) >= needed

    @property
    def has_quorum(self) -> bool:
        """True if enough enrolled nodes are here to play this game, or to found the next."""
        present, replica = self._present(), self._runtime.replica
        if not self._membership.has_ended:
            return self._stall.is_live and 1 + len(present) >= replica.validators.q
        is_member = replica.player is not None and not self._membership.is_removed(replica.player)
        return is_member and self._may_found(present)

    # The running game.

    async def run(self) -> None:
        """End the game once it is abandoned, and approve what the other nodes have approved."""
        runtime = self._runtime
        abandonment = Abandonment(runtime.replica.setup.params, monotonic_ms())
        with suppress(NoTableError):
            while not self._membership.has_ended:
                others = (status for peer in self._present().values() for status in peer.cluster)
                abandonment.observe(
                    runtime.progress[1], monotonic_ms(),
                    has_player=self.has_player or any(status.has_player for status in others),
                    is_held=self._is_paused_by_operator or not self.has_quorum,
                )  # fmt: skip
                is_abandoned = abandonment.is_abandoned(monotonic_ms())
                if motions := self._motions_to_approve(is_abandoned=is_abandoned):
                    if is_abandoned:
                        log.info("game abandoned height=%d", runtime.replica.final.height)
                    with unless_results_are_lost():
                        await runtime.submit(motions)
                await wait_for_tick()

    @property
    def _is_paused_by_operator(self) -> bool:
        slot = self._runtime.replica.final.game.pause.paused_by
        own = {self._group.identity, *self._present()}
        return slot is not None and self._membership.identity_of(slot) in own

    def _motions_to_approve(self, *, is_abandoned: bool) -> tuple[Motion, ...]:
        """Return the motions that the cluster wants, and that lack this node's approval.

        It wants each motion that one of its nodes has approved, and the end of an abandoned game.
        """
        membership, replica = self._membership, self._runtime.replica
        if replica.player is None or not membership.may_approve(replica.player):
            return ()
        enrolled = {membership.slot_of(key_id(key)) for key in self._present()}
        approvers = membership.open_motions(replica.final.time_ms)
        wanted = [motion for motion, slots in approvers.items() if not enrolled.isdisjoint(slots)]
        if is_abandoned and EndGame() not in wanted:
            wanted.append(EndGame())
        return tuple(motion for motion in wanted if replica.player not in approvers.get(motion, ()))

    # The next game.

    def occasion(self, phones: tuple[Entry, ...], *, is_finished: bool) -> Occasion | None:
        """Return the podium of a game that has ended, or None if no countdown may run.

        Only a match that `is_finished`, and so was played to its end, shows that its phones want
        another. A node of the cluster that is not at this table needs a running game to join.
        """
        if self.is_due or not self.has_quorum:
            return None
        others = (status for peer in self._present().values() for status in peer.cluster)
        waits_ms = [1_000 * seconds for status in others for seconds in status.starts_in]
        if self._nodes_elsewhere:
            waits_ms.append(auto_start.COUNTDOWN_MS)
        return Occasion(
            phones=phones, is_podium=True, is_automatic=True, is_wanted=is_finished,
            due_in_ms=min(waits_ms, default=None),
        )  # fmt: skip

    def start(self) -> None:
        """Note that the next game is due."""
        self._due_ms = monotonic_ms()
        self._group.wake()

    def step(self, lobby: Lobby, terms: Terms, press: Press, *, must_confirm: bool) -> None:
        """Join the cluster's other table, or keep the node's agreement to the next game current."""
        group, present = self._group, self._present()
        # A node that is alone may have lost the disk on which it knew the others.
        group.note_quorum(has_quorum=self.has_quorum and bool(present))
        members = (Entry.of(presence.sender.member) for presence in present.values())
        group.set_roster(group.roster.approve(e for e in members if not group.roster.knows(e)))
        if group.cluster is not None:
            table = self._runtime.table
            group.cluster.note_present(present, table.descriptor.continues or table.chain_id)
        heard = group.peers.presences()
        offers = (o for o in self._other_tables.offers() if group.enrolls(heard[o.inviter]))
        if (offer := next(offers, None)) is not None:
            self._other_tables.accept(offer.id)
        if self._must_give_up:
            if lobby.click is None and (screen := lobby.screen("")):
                log.warning("game given up reason=the data directory was copied or has lost votes")
                press(screen, terms, ())
        elif self.is_due and (offer is not None or not self.has_quorum):
            self._due_ms = self._agreed = None
            lobby.cancel()
        elif self.is_due:
            self._agree(lobby, terms, press, must_confirm=must_confirm)

    @property
    def _must_give_up(self) -> bool:
        """True if this node cannot vote. It is the only validator, so that lasts."""
        membership, replica, stall = self._membership, self._runtime.replica, self._stall
        is_sole = membership.validator_slots == (replica.player,)
        is_stuck = stall.lacks_quorum or (replica.has_lost_records and stall.is_stalled_for_long)
        return is_sole and is_stuck and not membership.has_ended

    def _agree(self, lobby: Lobby, terms: Terms, press: Press, *, must_confirm: bool) -> None:
        present, screen = self._present(), lobby.screen("")
        assert screen is not None, "the lobby has shown the table that has ended"
        assert self._due_ms is not None, "the caller has checked that"
        left_out = {
            identity
            for identity, presence in present.items()
            if all(consent.terms != terms for consent in presence.consent)
        }
        has_timed_out = monotonic_ms() >= self._due_ms + CONSENT_TIMEOUT_MS
        if not (has_timed_out and self._may_found(present.keys() - left_out)):
            left_out.clear()
        wanted = terms, frozenset(present.keys() - left_out)
        drafted = (computer.identity for computer in screen.computers)
        if lobby.click is None:
            press(screen, terms, sorted(left_out))
            self._agreed = wanted
        elif wanted != self._agreed:
            lobby.cancel()  # The next step has a screen without the old click's computers.
            self._group.wake()
        elif must_confirm and screen.shows_draft and self._may_found(drafted):
            # The node that drafts the table is linked to other nodes than this one is.
            press(screen, terms, ())
