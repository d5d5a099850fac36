"""Slows down the views while they do not lead to final blocks (PROTOCOL 8).

Timeouts grow so that the honest validators eventually wait long enough for each other. Pauses
limit how quickly a Byzantine validator can make a node accumulate views and blocks that are not
final.
"""

from consensus.protocol.messages import Body, Header
from consensus.protocol.timing import backed_off
from consensus.simplex.views import Views

OPEN_BLOCKS_UNPAUSED_MAX = 16
"""The most notarized blocks that may await finalization without slowing consensus down.

With more, each view starts with a pause. Usually only two blocks await finalization.
"""
FIRST_PAUSE_MS = 100
"""Base length of the pause with which each view starts while too many blocks are not final.

It is multiplied by 1.5 for each non-final block beyond `OPEN_BLOCKS_UNPAUSED_MAX`. It does not
depend on the estimated network delay, so that all nodes pause equally long.
"""
OPEN_VIEWS_UNPAUSED_MAX, OPEN_VIEWS_PAUSE_MS = 256, 1_000
"""If more than `OPEN_VIEWS_UNPAUSED_MAX` views have passed since the final block, each view starts
with a pause of at least `OPEN_VIEWS_PAUSE_MS`. At a table of two or three, one validator could
otherwise nullify views as fast as the network allows.
"""


def pause_ms(open_blocks: int, open_views: int) -> int:
    """Return how long a node pauses after entering a view, so that finalization can catch up.

    During the pause, the node neither proposes, notarizes nor nullifies.

    Args:
        open_blocks: The height of the highest notarized block minus that of the final block.
        open_views: The current view minus the final view.
    """
    minimum_ms = OPEN_VIEWS_PAUSE_MS if open_views > OPEN_VIEWS_UNPAUSED_MAX else 0
    if open_blocks <= OPEN_BLOCKS_UNPAUSED_MAX:
        return minimum_ms
    return max(minimum_ms, backed_off(FIRST_PAUSE_MS, open_blocks - OPEN_BLOCKS_UNPAUSED_MAX))


class ViewBackoff:
    """Counts failed views, each of which lengthens the view timeouts by one step.

    A view has failed if it has no notarized block, or if this node voted to skip it. The count is
    reset only when blocks of f + 1 different leaders are final, so that at least one leader was
    honest. One final block would not show that the timeouts are long enough, because Byzantine
    validators can vote quickly for their own blocks and withhold their votes from others, which
    then need the vote of a slow, distant validator.
    """

    def __init__(self, views: Views, f: int) -> None:
        """Create a backoff based on the failed views in `views`, with `f` tolerated faults."""
        self._views, self._f = views, f
        self._ignored_view = 0  # failures up to this view do not count
        self._failed_below_final = 0
        self._final_leaders: dict[int, None] = {}
        self.empty_blocks = 0
        """The number of empty blocks at the end of the final chain. Each one lengthens the time for
        which a leader waits for finalize votes before it proposes another empty block. If that time
        stayed too short, an idle table would produce empty blocks forever.
        """

    def steps(self) -> int:
        """Return how many times the timeouts of the current view are lengthened by backoff.

        Each view that has failed since the newest final block adds one step. So does each recent
        failed view before that block, except for the first f, because f faulty leaders can cause
        that many failures even if the timeouts are long enough.
        """
        start = max(self._views.final.view, self._ignored_view)
        failed = self._views.view - 1 - start
        for view_state in self._views.open:
            failed -= view_state.view > start and view_state.nullify is None
        return max(failed, 0) + max(self._failed_below_final - self._f, 0)

    def on_final(self, header: Header, body: Body) -> None:
        """Update the backoff for a newly final block.

        The views that failed between the block and its parent are added to the count of failed
        views. The count returns to zero once blocks of f + 1 different leaders have become final
        since the last such reset.
        """
        self.empty_blocks = 0 if body.actions or body.system else self.empty_blocks + 1
        self._final_leaders[header.proposer] = None
        if len(self._final_leaders) > self._f:
            self._failed_below_final, self._final_leaders = 0, {}
        elif header.view > self._ignored_view:
            view_state = self._views.get(header.view)
            is_nullified = view_state is not None and view_state.nullify is not None
            skipped = header.view - 1 - max(header.parent_view, self._ignored_view)
            self._failed_below_final += skipped + is_nullified

    def reset(self) -> None:
        """Stop counting the failed views before the current one toward longer timeouts.

        Call this when the cause of the failures has ended, as when a quorum is connected again.
        """
        self._ignored_view = self._views.view - 1
        self._failed_below_final = self.empty_blocks = 0
