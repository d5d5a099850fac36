"""Double-sign protection for a node that may have lost its vote records (PROTOCOL 9.2).

A data directory can be an old copy, and another device can hold the same key. A node cannot detect
either case locally. So a starting node waits before it votes: its peers first send back its own
recent votes, and then report their current views. The wait costs nothing, because a vote is useless
until q - 1 other validators are reachable.

A node that has lost votes also runs the recovery check, which bounds their views. Let u be the last
view in which it voted. It entered u with a certificate of view u - 1, which q - 1 other validators
signed. Any 2f + 1 other validators include an honest one of those. So if 2f + 1 peers report that
they have not voted above view M, then u <= M + 1. Likewise, if 2f + 1 peers have not voted to
notarize above view N, then no later view was notarized, and the node cast no finalize vote there.
A false report can only raise these bounds, and a higher bound only keeps the node waiting.
"""

from collections.abc import Sequence

import msgspec

from consensus.encoding import INT_MAX
from consensus.protocol.effects import FloorLogged
from consensus.protocol.messages import VoteKind
from consensus.protocol.validators import Validators, faults_tolerated
from consensus.simplex.peers import VoteReport

ABSTAIN_VIEWS = 16
"""Number of extra views in which a node abstains if it may have lost the record of some votes.

The extra views follow the last view in which the node may have voted. The node cannot have voted in
them, so a vote signed with its key in one of them shows that another device is using the key. The
node resumes voting earlier if the table is stuck without its vote.
"""


class SigningFloor(msgspec.Struct, frozen=True):
    """The highest epoch and view in which a node may have cast votes that its journal lacks.

    The storage layer creates this value, and only `DoubleSignGuard` interprets it.
    """

    epoch: int = 0
    view: int | None = 0
    """The last view of `epoch` in which the node may have cast a lost vote, or None if unknown."""


NO_SIGNING_FLOOR = SigningFloor()
UNKNOWN_SIGNING_FLOOR = SigningFloor(view=None)


class DoubleSignGuard:
    """Decides in which views of one epoch this node can vote without risk of equivocation."""

    def __init__(
        self,
        validators: Validators,
        epoch: int,
        *,
        is_validator: bool,
        initial_floor: SigningFloor = NO_SIGNING_FLOOR,
        logged: Sequence[FloorLogged] = (),
    ) -> None:
        """Start with the highest known signing floor: `initial_floor` or one from the journal.

        The signing floor is the view up to which this node must not vote, because it may have voted
        there and lost the record.
        """
        self._validators = validators
        self._epoch = epoch
        self._is_validator = is_validator
        logged_views = [record.view for record in logged if record.epoch == epoch]
        self._initial_floor = UNKNOWN_SIGNING_FLOOR if logged_views == [0] else initial_floor
        self._logged_view = max(logged_views, default=0)
        self._records: list[FloorLogged] = []
        self.floor: int | None = self._logged_view
        """This node must not vote in any view up to this one. None while the view is unknown."""
        if self._initial_floor.view is None:
            self.floor = None if is_validator else 0
            if not logged_views:
                self._records.append(FloorLogged(epoch=epoch, view=0))
        elif is_validator and epoch <= initial_floor.epoch:
            lost_view = self._initial_floor.view if epoch == initial_floor.epoch else INT_MAX
            if lost_view > self._logged_view:
                self._raise_floor(lost_view)
        self.is_waiting_for_peers = True
        """True until enough peers have reported their views for this node to vote safely."""
        self.disabled_reason = ""
        """The reason why this node stopped voting (its key is in use elsewhere), or ""."""
        # The bounds from the recovery check: before this node started, it cast no vote above the
        # first view, and no block was notarized above the second.
        self._last_lost_view = self._last_notarized_view = INT_MAX
        # the highest view of each kind of vote by this key that the journal lacks
        self._unknown_views = dict.fromkeys(VoteKind, 0)
        self._nullify_floor = INT_MAX  # above this view, nullify votes are safe despite the floor

    def _raise_floor(self, view: int) -> None:
        self.floor = self._logged_view = max(view, self._logged_view)
        self._records.append(FloorLogged(epoch=self._epoch, view=self.floor))

    def pop_records(self) -> list[FloorLogged]:
        """Return and clear the records that the caller must add to the journal."""
        records, self._records = self._records, []
        return records

    def floor_for_next_epoch(self, seal_view: int) -> SigningFloor:
        """Return the next epoch's signing floor: the view up to which this node must not vote.

        A node that has lost data needs a floor so that it cannot contradict votes that it has
        forgotten. `seal_view` is the view of this epoch's last block. If that block may have been
        final before the data was lost, the node may also have forgotten votes in later epochs.
        Those epochs can have other validators, so the floor is then unknown, and the node must ask
        its peers again.
        """
        if not self._is_validator or self._epoch < self._initial_floor.epoch:
            return self._initial_floor
        is_seal_new = seal_view > min(self.last_unrecorded_view, self._last_notarized_view)
        is_known = is_seal_new and not self.disabled_reason
        return NO_SIGNING_FLOOR if is_known else UNKNOWN_SIGNING_FLOOR

    @property
    def last_unrecorded_view(self) -> int:
        """The last view in which this key may have cast a vote that the journal lacks.

        It is 0 if there is no such vote, and `INT_MAX` if this node cannot tell.
        """
        if self.floor is None or self.disabled_reason or not self._is_validator:
            return INT_MAX
        return min(self.floor, self._last_lost_view)

    @property
    def may_have_signed(self) -> bool:
        """True while this node cannot rule out that its key has signed votes that it does not know.

        It must then wait for `Status` responses from its peers before it votes.
        """
        return self.floor is None or self.is_waiting_for_peers

    @property
    def journal_is_complete(self) -> bool:
        """True unless this node may have signed votes that are missing from its journal."""
        return self.floor == 0 and not self.is_waiting_for_peers and not self.disabled_reason

    def may_vote(self, view: int, kind: VoteKind = VoteKind.NOTARIZE) -> bool:
        """Return True if this node can cast a vote of this kind in `view` without equivocating."""
        if self.floor is None or self.disabled_reason or self.is_waiting_for_peers:
            return False
        is_safe_nullify = kind is VoteKind.NULLIFY and view > self._nullify_floor
        return self._is_validator and (view > self.floor or is_safe_nullify)

    def update(
        self,
        unknown_votes: Sequence[tuple[VoteKind, int]],
        reports: Sequence[VoteReport],
        view: int,
        *,
        is_stuck: bool,
    ) -> bool:
        """Update the view up to which this node must not vote, from its peers' responses.

        Args:
            unknown_votes: The kind and view of newly seen votes by this key that the journal lacks.
            reports: How far each other validator has voted. Only replies to requests made since
                this node started count, because other messages may predate its last vote.
            view: This node's current view, which certificates have proven.
            is_stuck: True if the current view has gone on for long without a certificate.

        Returns:
            True if this node may now cast a vote in `view` that it could not cast before.
        """
        if not self._is_validator:
            return False
        could_vote = [self.may_vote(view, kind) for kind in VoteKind]
        if self.is_waiting_for_peers:
            responders = sum(report.view <= view for report in reports)
            self.is_waiting_for_peers = responders < self._validators.q - 1
        self._bound_lost_votes(reports)
        self._check_unknown_votes(unknown_votes)
        if self.floor is None and self._last_lost_view <= view + 1 and not self.disabled_reason:
            self._raise_floor(view + 1 + ABSTAIN_VIEWS)
        if is_stuck and self.floor and self._last_lost_view <= view + 1:
            self._stop_abstaining(self.floor)
        return could_vote != [self.may_vote(view, kind) for kind in VoteKind]

    def _bound_lost_votes(self, reports: Sequence[VoteReport]) -> None:
        """Lower the estimate of the last view in which this node may have cast a now lost vote.

        Each peer reports the latest view in which it has voted. The estimate is based on the
        `recovery_reports_needed` lowest reports only, so that a lying peer cannot raise it by
        reporting a view that is too high.
        """
        needed = recovery_reports_needed(self._validators.n)
        if len(reports) >= needed:
            # A peer that has lost votes itself reports their bound as its `notarize_view`.
            last_view = sorted(map(max, reports))[needed - 1]
            self._last_lost_view = min(last_view + 1, self._last_lost_view)
            self._last_notarized_view = sorted(reports)[needed - 1].notarize_view

    def _check_unknown_votes(self, unknown_votes: Sequence[tuple[VoteKind, int]]) -> None:
        """React to votes that are signed with this node's key but are not in its journal.

        A node that has lost data may have cast such votes itself, but only up to some view. A vote
        in a later view must come from another device with the same key, so this node stops voting.

        The node abstains in all views up to its signing floor, to avoid contradicting a lost vote.
        If a vote that may be its own lies above that floor, it asks its peers for a new floor. Only
        a vote's view matters, not its time of arrival, because a peer can replay a lost vote at any
        time.
        """
        for kind, view in unknown_votes:
            self._unknown_views[kind] = max(view, self._unknown_views[kind])
        for kind, view in self._unknown_views.items():
            if view > self._last_lost_view and not self.disabled_reason:
                self.disabled_reason = (
                    f"a {kind.name} vote in view {view} is signed with this node's key, "
                    "but this node did not cast it: another device uses the key"
                )
            elif self.floor is not None and view > self.floor:
                self.floor = None

    def _stop_abstaining(self, floor: int) -> None:
        """Let a node that may have forgotten some of its votes vote again, as far as is safe.

        The node abstains in all views up to its signing floor. When the table is stuck, this method
        lowers the floor to the last view that may hold a lost vote, or to `floor` if that is lower.

        Even at or below the floor, the node may then vote to nullify a view in which it cannot have
        voted to finalize. That view must be above all lost finalize votes that the peers have sent
        back. If the table tolerates no faulty validator (f = 0), the peers are trusted to have sent
        them all. If f > 0, the view must also be above the last one in which a block may have been
        notarized, according to the peers' reports.
        """
        self.floor = min(floor, self._last_lost_view)
        finalize_view = self._unknown_views[VoteKind.FINALIZE]
        notarized_view = self._last_notarized_view if self._validators.f else 0
        self._nullify_floor = max(finalize_view, notarized_view)


def recovery_reports_needed(validator_count: int) -> int:
    """Return how many other validators must report their views to a node that lost votes.

    That is 2f + 1. With f = 0 all of them must report, so that one cheater at a table of three
    cannot hide a view in which the node voted. A sole validator has nobody to ask, and so never
    gets enough reports.
    """
    f = faults_tolerated(validator_count)
    return 2 * f + 1 if f else max(validator_count - 1, 1)
