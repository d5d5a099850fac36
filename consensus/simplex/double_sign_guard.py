"""Double-sign protection for a node that may have lost its vote records (PROTOCOL 9.2).

A data directory can be an old copy, and another device can hold the same key. A node cannot detect
either case locally. So a starting node waits before it votes: its peers first send back its own
recent votes, and then report their current views. The wait costs nothing, because a vote is useless
until q - 1 other validators are reachable.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from consensus.encoding import INT_MAX
from consensus.protocol.effects import FloorLogged
from consensus.protocol.messages import VoteKind
from consensus.protocol.validators import Validators

ABSTAIN_VIEWS = 16
"""Number of views for which a node with an unknown signing floor abstains, to detect another device
that votes with its key.
"""


@dataclass(frozen=True, slots=True)
class SigningFloor:
    """The highest epoch and view in which a node may have cast votes that its journal lacks.

    The storage layer creates this value, and only `DoubleSignGuard` interprets it.
    """

    epoch: int = 0
    view: int | None = 0
    """The last view of the epoch that may have such a vote, or None if that view is unknown."""


NO_SIGNING_FLOOR = SigningFloor()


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
        self._initial_floor = initial_floor
        logged_view = max((record.view for record in logged if record.epoch == epoch), default=0)
        lost_view = self._floor_view(initial_floor) if is_validator else 0
        self.floor = lost_view if not logged_view else max(logged_view, lost_view or 0)
        """This node must not vote in any view up to this one. None while the view is unknown."""
        is_new = lost_view is not None and lost_view > logged_view
        self.new_records = (
            (FloorLogged(epoch=epoch, view=lost_view),) if is_new and lost_view else ()
        )
        """Floor records that the caller must add to the journal for the next start."""
        self.is_waiting_for_peers = True
        """True until enough peers have reported their views for this node to vote safely."""
        self.disabled_reason = ""
        """The reason why this node stopped voting (its key is in use elsewhere), or ""."""
        # any lost vote of this node is in this view or an earlier one
        self._last_lost_view = INT_MAX

    def _floor_view(self, floor: SigningFloor) -> int | None:
        """Return the last view of this epoch in which this node may have cast a now lost vote.

        Return None if that view is unknown.
        """
        if floor.view is None:
            return None
        if self._epoch < floor.epoch:
            return INT_MAX
        return floor.view if self._epoch == floor.epoch else 0

    def floor_for_next_epoch(self) -> SigningFloor:
        """Return the signing floor (the last view barred from voting) for the next epoch.

        The result includes a floor that was determined during this epoch.
        """
        if self._initial_floor.view is None and self.floor:
            return SigningFloor(self._epoch, self.floor)
        return self._initial_floor

    @property
    def may_have_signed(self) -> bool:
        """True while this node needs `Status` responses from its peers before it can vote."""
        return self.floor is None or self.is_waiting_for_peers

    @property
    def journal_is_complete(self) -> bool:
        """True if there is no sign that this key signed anything that the journal lacks."""
        return self.floor == 0 and not self.is_waiting_for_peers and not self.disabled_reason

    def may_vote(self, view: int) -> bool:
        """Return True if this node can vote in `view` without risk of equivocation."""
        floor = self.floor
        is_enabled = (
            self._is_validator and not self.disabled_reason and not self.is_waiting_for_peers
        )
        return is_enabled and floor is not None and view > floor

    def update(
        self, unknown_votes: Sequence[tuple[VoteKind, int]], peer_views: Sequence[int], view: int
    ) -> bool:
        """Update the signing floor (the last view barred from voting) from peers' responses.

        Why the floor is safe: let u be the last view in which this node voted. Then q validators
        entered u through certificates of view u - 1. At least n - 2f - 1 of them are honest, are
        not this node, and are still in u - 1 or later. Any 2f + 1 responding peers include one of
        them. So if M is a locally certified view that none of these peers exceeds, then M >= u - 1
        and M + 2 > u. For the same reason, a vote two views above all reported views is new rather
        than lost, which indicates another device. Only responses to this node's requests count,
        because other messages may have been sent before the last vote arrived.

        Args:
            unknown_votes: The kind and view of votes by this key that the journal lacks.
            peer_views: The view that each responding peer reported.
            view: This node's current view.

        Returns:
            True if a restriction on voting was lifted.
        """
        f, floor = self._validators.f, self.floor
        if not self._is_validator:
            return False
        if self.is_waiting_for_peers and f and floor is not None:
            # Either the data is an old copy or another device has the key. Abstaining shows which.
            self.floor = None if any(vote_view > floor for _, vote_view in unknown_votes) else floor
        if self._last_lost_view == INT_MAX and len(peer_views) > 2 * f:
            self._last_lost_view = max(peer_views) + 1
        self._detect_duplicate_key(unknown_votes)
        responders = sum(peer_view <= view for peer_view in peer_views)
        if self.is_waiting_for_peers:
            self.is_waiting_for_peers = responders < self._validators.q - 1
            return not self.is_waiting_for_peers
        # With f = 0 every certificate needs this node, so the table cannot advance while it
        # abstains.
        if self.floor is not None or not f or responders <= 2 * f:
            return False
        self.floor = max((view + 1, *(vote_view for _, vote_view in unknown_votes))) + ABSTAIN_VIEWS
        return True

    def _detect_duplicate_key(self, unknown_votes: Sequence[tuple[VoteKind, int]]) -> None:
        past = self._last_lost_view if self.floor is None else min(self._last_lost_view, self.floor)
        for kind, view in unknown_votes:
            if view > past and not self.disabled_reason:
                self.disabled_reason = (
                    f"a {kind.name} vote in view {view} is signed with this node's key, "
                    "but this node did not cast it: another device uses the key, or this "
                    "data directory is an old copy"
                )
