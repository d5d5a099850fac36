"""Tracks the consensus progress of each peer (PROTOCOL 8).

Only messages from a peer's own link update its entry, and they are not verified. A peer that
misreports its progress harms only itself, because it may then miss certificates.
"""

from typing import NamedTuple

from consensus.protocol.messages import VoteKind
from consensus.protocol.validators import ValidatorIndex

SILENT_ROUNDS_MAX = 3
"""Number of status intervals (`STATUS_IDLE_MS`) without a message after which a follower counts as
absent. A running follower sends a `Status` in each interval.
"""


class VoteReport(NamedTuple):
    """How far a validator claims to have voted, from its `Status` response (PROTOCOL 9.2)."""

    notarize_view: int
    view: int

    def bounds(self) -> tuple[int, int]:
        """Return a sort key that orders reports by how far the validator has voted, lowest first.

        The key is a pair: the last view in which the validator may have cast any vote, and the last
        in which it may have voted to notarize. A node keeps each peer's lowest report. If the node
        has lost the record of its own votes, those reports bound the views of the lost votes.
        """
        return max(self), self.notarize_view


class Peer:
    """The progress of one peer, inferred from the messages that it sent."""

    def __init__(self) -> None:
        self.is_linked = True  # assumed until `ConsensusCoordinator.peer_down` is called
        self.linked_in_view = 0  # this node's view when the current link opened
        self.is_present = False  # it is in `Peers.others`
        self.silent_rounds = 0  # calls of `Peers.expire` since its last message
        self.view = 0
        self.final_view = 0
        self.sent_status = False  # it has sent a Status since this node started
        # Its response with the lowest `bounds` to a Status request that this node sent since
        # starting. Each response bounds the votes from before that start.
        self.report: VoteReport | None = None
        self.claims_lost_votes = False  # its newest Status had lost votes above its view
        self.is_unresponsive = False  # it missed its last turn as leader and has sent nothing since
        self.next_catch_up_ms = 0  # earliest time at which to send it catch-up certificates again

    def on_vote(self, kind: VoteKind, view: int) -> None:
        """Update the peer's known view from its vote.

        A finalize vote for a view implies that the peer has moved on to the next view.
        """
        if kind is VoteKind.FINALIZE:
            self.final_view = max(self.final_view, view)
            view += 1
        self.view = max(self.view, view)


class Peers(list[Peer]):
    """The state of all peers by index: validators first, then followers.

    A follower is present from its first message until it stops sending. Only validators and present
    followers are sent certificates or requests, so members who have gone home cost nothing.
    """

    def __init__(self, peer_count: int, validator_count: int, me: ValidatorIndex) -> None:
        """Create `peer_count` entries, including one for this node."""
        self._validator_count = validator_count
        self.me = me
        self._turn = self._follower_turn = me
        self.others: tuple[tuple[ValidatorIndex, Peer], ...] = ()
        """The index and state of the other validators and the present followers, in index order."""
        self.grow(peer_count)
        for peer in self[:validator_count]:
            peer.is_present = True
        self._list_others()

    @property
    def other_validators(self) -> tuple[tuple[ValidatorIndex, Peer], ...]:
        """The entries of `others` that are validators."""
        return tuple(entry for entry in self.others if entry[0] < self._validator_count)

    def grow(self, peer_count: int) -> None:
        """Append entries for new non-voting members until there are `peer_count` entries."""
        self.extend([Peer() for _ in range(peer_count - len(self))])

    def mark_present(self, peer: Peer) -> None:
        """Record that a peer has connected or sent a message."""
        peer.silent_rounds = 0
        peer.is_unresponsive = False
        if not peer.is_present:
            peer.is_present = True
            self._list_others()

    def expire(self) -> None:
        """Count one more interval of `STATUS_IDLE_MS` in which each peer has been silent.

        A non-validator that has been silent for `SILENT_ROUNDS_MAX` intervals is marked as absent.
        """
        for index, peer in self.others:
            peer.silent_rounds += 1
            if index >= self._validator_count and peer.silent_rounds >= SILENT_ROUNDS_MAX:
                peer.is_present = False
        self._list_others()

    def _list_others(self) -> None:
        self.others = tuple(
            (ValidatorIndex(index), peer)
            for index, peer in enumerate(self)
            if peer.is_present and index != self.me
        )

    def next_round_robin(self) -> ValidatorIndex:
        """Return the next peer in round-robin order. There must be at least one other peer."""
        self._turn = self.after(self._turn)
        return self._turn

    def first_from(self, index: ValidatorIndex) -> ValidatorIndex:
        """Return the peer to send a request to, preferring the peer `index`.

        If `index` is this node, or this node has no link to it, the result is `after(index)`.
        """
        return index if index != self.me and self[index].is_linked else self.after(index)

    def next_ahead(self, index: ValidatorIndex, final_view: int) -> ValidatorIndex:
        """Return the next connected validator after `index` that has finalized beyond `final_view`.

        If there is no such validator other than `index`, return the next peer in the normal order
        of requests (see `after`).
        """
        ahead = [
            other
            for other, peer in self.others
            if other != index and other < self._validator_count
            if peer.is_linked and peer.final_view > final_view
        ]
        return _next_after(index, ahead) if ahead else self.after(index)

    def after(self, index: int) -> ValidatorIndex:
        """Return the next peer to send a request to, after the peer `index` has been tried.

        The order cycles through all validators and then one non-voting peer (a follower), a
        different one each time. Followers are asked rarely because, unlike the validators, they may
        all lack the requested block, and each failed request costs a timeout.

        Peers without a link are skipped, unless no peer has one. If there is no other validator
        and no follower is present, the next index other than this node's is returned.
        """
        linked = [other for other, peer in self.others if peer.is_linked]
        candidates = linked or [other for other, _ in self.others]
        validators = [other for other in candidates if other < self._validator_count]
        followers = candidates[len(validators) :]
        if followers and (not validators or validators[-1] <= index < self._validator_count):
            self._follower_turn = _next_after(self._follower_turn, followers)
            return self._follower_turn
        if validators:
            return _next_after(index, validators)
        following = (index + 1) % len(self)
        return ValidatorIndex(following if following != self.me else (following + 1) % len(self))


def _next_after(index: int, indices: list[ValidatorIndex]) -> ValidatorIndex:
    """Return the first of the sorted `indices` above `index`, wrapping around."""
    return next((other for other in indices if other > index), indices[0])
