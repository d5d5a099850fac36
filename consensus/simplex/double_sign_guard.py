"""Whether a node may vote: its key may have signed what it does not know of (PROTOCOL 9.2).

A disk may be an older one than the node believes, and another device may have the same key. Nothing
here shows that, so a node that starts listens before it votes: others show it its own votes, then tell
where they are. That costs nothing, for with fewer than q - 1 of them no vote is of use.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from consensus.encoding import INT_MAX
from consensus.protocol.effects import FloorLogged
from consensus.protocol.messages import VoteKind
from consensus.protocol.validators import Validators

WATCHED_VIEWS = 16
"""So long a node that had to ask looks whether another device votes with its key, before it does."""


@dataclass(frozen=True, slots=True)
class SigningFloor:
    """How far a node's keys may have signed votes that its journal has forgotten.

    Whoever keeps the journal makes it; only `DoubleSignGuard` looks inside.
    """

    epoch: int = 0
    view: int | None = 0
    """The last view of the epoch with such a vote, None if nobody knows how far."""


NOTHING_FORGOTTEN = SigningFloor()


class DoubleSignGuard:
    """What is known of the votes that were signed with a node's key in one epoch."""

    def __init__(
        self,
        validators: Validators,
        epoch: int,
        *,
        votes: bool,
        forgotten: SigningFloor = NOTHING_FORGOTTEN,
        logged: Sequence[FloorLogged] = (),
    ) -> None:
        """Begin above what may be `forgotten`, and above what the journal says of earlier starts."""
        self._validators = validators
        self._epoch = epoch
        self._votes = votes
        self._forgotten = forgotten
        known = max((one.view for one in logged if one.epoch == epoch), default=0)
        above = self._above(forgotten) if votes else 0
        self.floor = above if not known else max(known, above or 0)
        """The view up to which this node casts no vote, None while it has to find that out."""
        is_news = above is not None and above > known
        self.fresh = (FloorLogged(epoch=epoch, view=above),) if is_news and above else ()
        """What the next start has to know, and the journal does not."""
        self.is_listening = True
        """Whether this node has not heard yet where as many are as it needs to vote."""
        self.muted = ""
        """Why this node casts no vote any more: somebody else signs with its key."""
        self._past_view = INT_MAX  # in no later view has it cast a vote that it does not know

    def _above(self, forgotten: SigningFloor) -> int | None:
        """Return the view of this epoch up to which votes may be forgotten."""
        if forgotten.view is None:
            return None
        if self._epoch < forgotten.epoch:
            return INT_MAX
        return forgotten.view if self._epoch == forgotten.epoch else 0

    def floor_for_next_epoch(self) -> SigningFloor:
        """Return what the next epoch has to know: what this one found out is doubtful no more."""
        if self._forgotten.view is None and self.floor:
            return SigningFloor(self._epoch, self.floor)
        return self._forgotten

    @property
    def may_have_signed(self) -> bool:
        """Whether what others say of their place may let this node vote."""
        return self.floor is None or self.is_listening

    @property
    def remembers(self) -> bool:
        """Whether nothing hints at anything that was signed with this key and is not in the journal."""
        return self.floor == 0 and not self.is_listening and not self.muted

    def may_vote(self, view: int) -> bool:
        """Say whether this node votes in a view, as far as its memory and its key allow."""
        floor = self.floor
        may = self._votes and not self.muted and not self.is_listening
        return may and floor is not None and view > floor

    def review(
        self, forgotten: Sequence[tuple[VoteKind, int]], answered: Sequence[int], view: int
    ) -> bool:
        """Find out whether and where this node may vote; say whether it may do more than before.

        `forgotten` are votes of this key that the journal lacks, `answered` the views in which others
        were when they answered, `view` is proven here.

        Some u is the last view in which this node voted. Then q entered u by certificates of u - 1, and
        all honest ones of these but itself, n - 2f - 1, still are in u - 1 or above. Of 2f + 1 others
        that answer where they are, one is among them; so the highest view M that is proven here and
        that all of these have at most, is u - 1 or above, and M + 2 is above u. For the same reason a
        vote two views above all that they have said is not forgotten but new, so it waits for such.
        Only answers count: whatever else a peer says may have left it before that last vote came.
        """
        f, floor = self._validators.f, self.floor
        if not self._votes:
            return False
        if self.is_listening and f and floor is not None:
            # An old disk, or another device has the key: watching tells which.
            self.floor = None if any(seen > floor for _, seen in forgotten) else floor
        if self._past_view == INT_MAX and len(answered) > 2 * f:
            self._past_view = max(answered) + 1
        self._look_for_others(forgotten)
        heard = sum(at <= view for at in answered)
        if self.is_listening:
            self.is_listening = heard < self._validators.q - 1
            return not self.is_listening
        # Where every certificate takes all voters, nobody goes on meanwhile.
        if self.floor is not None or not f or heard <= 2 * f:
            return False
        self.floor = max((view + 1, *(seen for _, seen in forgotten))) + WATCHED_VIEWS
        return True

    def _look_for_others(self, forgotten: Sequence[tuple[VoteKind, int]]) -> None:
        past = self._past_view if self.floor is None else min(self._past_view, self.floor)
        for kind, view in forgotten:
            if view > past and not self.muted:
                self.muted = (
                    f"a {kind.name} vote in view {view} is signed with this node's key and not by "
                    "this node: another device uses the key, or this folder is an old copy"
                )
