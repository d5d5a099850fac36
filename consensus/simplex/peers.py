"""Tracks the consensus progress of each peer (PROTOCOL 8).

Only messages from a peer's own link update its entry, and they are not verified. A peer that
misreports its progress harms only itself, because it may then miss certificates.
"""

from consensus.protocol.messages import VoteKind
from consensus.protocol.validators import ValidatorIndex

_FINALIZE = VoteKind.FINALIZE


class Peer:
    """The progress of one peer, inferred from the messages that it sent."""

    __slots__ = (
        "final_view",
        "is_unresponsive",
        "next_catch_up_ms",
        "reported_view",
        "sent_status",
        "view",
        "votes_echoed",
    )

    def __init__(self) -> None:
        """Start with no known progress."""
        self.view = 0
        self.final_view = 0
        self.votes_echoed = True  # its own votes were sent back to it on the current link
        self.sent_status = False  # it has sent a Status since this node started
        # The view in its newest response to a Status request that this node sent since starting.
        self.reported_view: int | None = None
        self.is_unresponsive = False  # it missed its last turn as leader and has sent nothing since
        self.next_catch_up_ms = 0  # earliest time at which to send it catch-up certificates again

    def on_vote(self, kind: VoteKind, view: int) -> None:
        """Infer progress from the peer's vote. A finalize vote implies that it left the view."""
        if kind is _FINALIZE:
            self.final_view = max(self.final_view, view)
            view += 1
        self.view = max(self.view, view)


class Peers(list[Peer]):
    """The state of all peers by index: validators first, then followers."""

    def __init__(self, peer_count: int, me: ValidatorIndex) -> None:
        """Create `peer_count` entries, including one for this node."""
        self.me = me
        self._turn = me
        self.others: tuple[tuple[ValidatorIndex, Peer], ...] = ()
        """The index and state of every peer other than this node, in index order."""
        self.grow(peer_count)

    def grow(self, peer_count: int) -> None:
        """Append entries for new non-voting members until there are `peer_count` entries."""
        self.extend([Peer() for _ in range(peer_count - len(self))])
        self.others = tuple(
            (ValidatorIndex(index), peer) for index, peer in enumerate(self) if index != self.me
        )

    def next_round_robin(self) -> ValidatorIndex:
        """Return the next peer in round-robin order. There must be at least one other peer."""
        self._turn = self.after(self._turn)
        return self._turn

    def after(self, index: int) -> ValidatorIndex:
        """Return the peer after `index`, wrapping around and skipping this node."""
        following = (index + 1) % len(self)
        return ValidatorIndex(following if following != self.me else (following + 1) % len(self))
