"""Composes each peer's presence after a step, and shows a stranger no more than it may see."""

import math

import trio
from msgspec.structs import replace

from consensus.crypto.signing import key_id
from node.group.admission.addresses import to_share
from node.group.admission.policy import AdmissionFacts
from node.group.autopilot.autopilot import Autopilot
from node.group.join_requests import JoinRequestHandler
from node.group.next_table.outgoing import presence_for
from node.group.next_table.situation import Situation
from node.group.next_table.states import Moved
from node.group.open_group import OpenGroup
from node.group.peers import STRANGER_SECONDS, Peer
from node.group.presence import FORWARDED_MAX, Answer, ClusterStatus, Presence, SignedRequest
from node.group.seat_request import SeatRequest

FAREWELL_SECONDS = 1.0
"""How long a link to an unknown peer stays open if that peer has no pending join request.

The delay gives a refusal time to reach the peer.
"""


class PresenceSender:
    """Adds admission and the cluster to what `NextTable` tells each peer (PROTOCOL 15.2)."""

    def __init__(
        self,
        group: OpenGroup,
        requests: JoinRequestHandler,
        seat_request: SeatRequest,
        autopilot: Autopilot,
    ) -> None:
        """The arguments are those of one `Driver`."""
        self._group, self._requests = group, requests
        self._seat_request, self._autopilot = seat_request, autopilot

    def send(self, now: Situation, answers: dict[Peer, Answer], copied: set[bytes]) -> None:
        """Set the presence for each peer, and let the links of idle strangers close.

        `answers` are those to the peers' join requests. `copied` has the identity keys that two
        programs use.
        """
        group, admission = self._group, self._group.admission
        if not (peers := list(group.peers)):
            return
        facts = group.admission_facts() if now.facts.is_at_table else None
        status = self._cluster_status(facts)
        if isinstance(now.state, Moved):
            facts = None
        forwarded = () if facts is None else admission.forwarded(facts)
        latecomers = self._latecomers(now)
        in_lobby = {each.identity for each in now.screen.computers} if latecomers else set()
        for peer in peers:
            presence, answer = presence_for(now, peer.facts), answers.get(peer)
            if facts is not None:
                presence = replace(presence, removals=len(facts.membership.removed_guests))
            if facts is not None and peer.is_member:
                presence = replace(
                    presence, requests=forwarded, declined=admission.declined,
                    wants_hall=int(admission.wants_hall(facts)),
                )  # fmt: skip
            if peer.link.peer in in_lobby:
                presence = replace(presence, requests=latecomers)
            is_asked = now.inviter == peer.link.peer and not peer.is_member
            presence = self._visible_part(presence, peer, answer, is_asked=is_asked)
            if is_asked:
                presence = self._seat_request.add_to(presence, peer.facts)
            presence = replace(
                presence, answer=(answer,) if answer else (),
                cluster=self._visible_status(status, peer, is_asked=is_asked),
                sees_copy=int(peer.link.peer in copied),
            )  # fmt: skip
            peer.outgoing.set(presence)
            is_busy = is_asked or (answer is not None and not answer.refusal)
            self._set_deadline(peer, now, is_busy=is_busy)

    def _latecomers(self, now: Situation) -> tuple[SignedRequest, ...]:
        """Return the requests that the host of a full lobby forwards to the computers in it."""
        is_hosting = not isinstance(now.state, Moved) and now.hosted is not None
        facts = self._group.admission_facts() if is_hosting else None
        waiting = [] if facts is None else self._group.admission.latecomers(facts)
        return tuple(SignedRequest(request.envelope) for request in waiting[:FORWARDED_MAX])

    def _visible_part(
        self, presence: Presence, peer: Peer, answer: Answer | None, *, is_asked: bool
    ) -> Presence:
        """Return `presence` without what the peer may not see."""
        if self._group.knows(peer.link.peer) or (answer and answer.members):
            return presence
        if is_asked or self._requests.is_invited(peer):
            return replace(presence, table=())  # It has the addresses of the founders.
        removed = tuple({key_id(peer.link.peer)}.intersection(presence.removed))
        return Presence(replace(presence.sender, addresses=()), removed=removed)

    def _cluster_status(self, table: AdmissionFacts | None) -> tuple[ClusterStatus, ...]:
        """Return what this node tells the other nodes of its cluster, if it has one."""
        group, server, start = self._group, self._autopilot.server, self._autopilot.phone_start
        if group.cluster is None or server is None:
            return ()
        status = ClusterStatus(group.cluster.proof(group.identity), group.cluster.decisions)
        if table is not None:
            seconds = 0 if server.is_due else start and start.seconds
            status = replace(
                status, has_player=int(server.has_player),
                addresses=to_share(group.admission.own_addresses(table)),
                starts_in=(seconds,) if isinstance(seconds, int) else (),
            )  # fmt: skip
        return (status,)

    def _visible_status(
        self, status: tuple[ClusterStatus, ...], peer: Peer, *, is_asked: bool
    ) -> tuple[ClusterStatus, ...]:
        """Return the part of `status` that a peer may see. Of two nodes, one must prove first."""
        if not status or self._group.enrolls(peer.presence):
            return status
        is_expected = is_asked or self._group.knows(peer.link.peer)
        return tuple(ClusterStatus(each.proof) for each in status if is_expected)

    def _set_deadline(self, peer: Peer, now: Situation, *, is_busy: bool) -> None:
        """Make the link to a stranger close soon, unless it `is_busy` with a join request."""
        if is_busy or self._group.peers.knows(peer.link.peer):
            peer.scope.deadline = math.inf
        elif not isinstance(now.state, Moved):
            seconds = STRANGER_SECONDS if peer.presence is None else FAREWELL_SECONDS
            peer.scope.deadline = min(peer.scope.deadline, trio.current_time() + seconds)
