"""Where the join requests of phones and computers enter a node."""

import logging
from collections.abc import Callable
from weakref import WeakKeyDictionary

from node.clock import monotonic_ms
from node.group.credentials import Codes, PhoneRequest
from node.group.desk import Desk, Held, PhoneVerdict, Venue, verified_applicant
from node.group.peers import Peer
from node.group.presence import Answer, Computer, Presence, SignedRequest
from node.group.request_queue import Standing
from node.group.seat_request import refusal_answer
from node.network.address_book import AddressEntry
from node.network.interfaces import address_group
from node.replica.genesis import RULES_VERSION
from node.storage import keystore
from node.texts import Text, Wording
from node.views.lobby import AddressView, JoinRequestView
from node.views.versions import OTHER_RULES_REFUSAL, versions_text
from transport.base import BROKER_PATH, split_remote
from transport.rate_limit import TokenBucket

log = logging.getLogger(__name__)

LINGER_MS = 5_000
"""How long the request of an uninvited computer stays listed after its link has closed.

Otherwise a flood of short connections would change the list faster than anyone can read it.
"""
WAKES_PER_SECOND = 2
WAKES_BURST = 20
"""Rate limit on the steps that phones' requests cause, because a step passes over all seats.

Beyond it, a request is noticed by the step of the next second, or after the next approval.
"""
NOT_ENROLLED = (
    "this node is not enrolled: it must not have been removed, and needs the cluster secret and "
    "the public address of the other nodes"
)


class Reception:
    """Passes the join requests of one lobby or table to the `Desk`, and checks computers' links.

    Attributes:
        version_text: A notice that an invited player was refused for their version, or "".
    """

    def __init__(
        self,
        desk: Desk,
        own_name: str,
        *,
        venue: Callable[[], Venue | None],
        is_invited: Callable[[Peer], bool],
        codes: Callable[[], Codes],
        introduce: Callable[[Computer], tuple[AddressEntry, ...]],
        wake: Callable[[], None],
    ) -> None:
        """`introduce` is called for an admitted computer, and returns the members' addresses."""
        self.version_text: Wording = ""
        self._desk, self._own_name, self._venue = desk, own_name, venue
        self._is_invited, self._codes = is_invited, codes
        self._introduce, self._wake = introduce, wake
        self._wakes = TokenBucket(WAKES_PER_SECOND, WAKES_BURST)
        self._is_open_to_nearby = False
        self._refusals = WeakKeyDictionary[Peer, Answer]()  # Each stands while its peer asks.

    def open_to_nearby(self) -> None:
        """Let nearby computers ask to join without an invite."""
        self._is_open_to_nearby = True

    def join_requests(self) -> tuple[JoinRequestView, ...]:
        """Return the join requests that wait for approval at this lobby or table."""
        desk, venue = self._desk, self._venue()
        if venue is None or venue.membership.has_ended:
            return ()
        return tuple(
            desk.view(venue, r) for r in desk.requests(venue) if not desk.walks_in(venue, r)
        )

    def addresses(self) -> tuple[AddressView, ...]:
        """Return the addresses that phones share here, that ask for more, or that are kept out."""
        venue = self._venue()
        return () if venue is None else self._desk.address_views(venue)

    def asks_for_hall(self) -> bool:
        """Return True if the player has to decide whether to let a whole hall in."""
        venue = self._venue()
        return venue is not None and self._desk.asks_for_hall(venue)

    def receive_phone(
        self,
        envelope: bytes,
        source: str,
        secret: bytes,
        *,
        withdraws: bool,
        new_seat: bool = False,
    ) -> PhoneVerdict:
        """Pass a `PhoneRequest` from the IP address `source` or `RELAY` to the desk."""
        venue, now_ms = self._venue(), monotonic_ms()
        assert venue is not None, "the caller has checked for which table the request is signed"
        request = PhoneRequest(
            envelope=envelope, source=address_group(source), secret=secret, withdraws=withdraws,
            new_seat=new_seat,
        )  # fmt: skip
        verdict, has_changed = self._desk.receive_phone(venue, self._codes(), request, now_ms)
        if has_changed and not self._wakes.take(1, now_ms):
            self._wake()
        return verdict

    def answer(self, peer: Peer, venue: Venue | None) -> Answer | None:
        """Handle a peer's join request, and return the answer, or None if none is needed.

        A peer that is already a member of this node's table gets no answer, because it only
        forwards the requests of others.
        """
        presence = peer.presence
        if venue is None or peer.is_member or presence is None or not presence.requests:
            self._refusals.pop(peer, None)
            return None
        if peer not in self._refusals:
            answer = self._receive_computer(peer, presence, venue)
            if not answer.refusal:
                return answer
            log.info(
                "newcomer refused remote=%s via=%s reason=%s",
                *split_remote(peer.link.remote),
                answer.refusal,
            )
            self._refusals[peer] = answer
        return self._refusals[peer]

    def _receive_computer(self, peer: Peer, presence: Presence, venue: Venue) -> Answer:
        link, sender = peer.link, presence.sender.member
        envelope, is_invited = presence.requests[0].envelope, self._is_invited(peer)
        if is_invited and link.peer_version != keystore.VERSION:
            self.version_text = versions_text(
                [(self._own_name, keystore.VERSION), (sender.nickname, link.peer_version)]
            )
        if link.peer_version[0] != RULES_VERSION:
            return Answer(refusal=OTHER_RULES_REFUSAL)
        is_nearby = (
            self._is_open_to_nearby and not presence.secret and link.path.name != BROKER_PATH
        )
        if self._desk.is_unattended and not is_invited:
            return refusal_answer(NOT_ENROLLED if presence.cluster else Text("join_only_phones"))
        if not (is_invited or is_nearby or venue.roster.is_removed(link.peer)):
            return refusal_answer(Text("join_link_expired"))
        if not _is_own_request(envelope, presence.sender, venue.chain_id):
            return Answer(refusal="the join request is not that of this computer")
        signed = SignedRequest(envelope, int(is_invited))
        source = address_group(link.remote.rpartition(":")[0].strip("[]"))
        answer = self._desk.receive(venue, signed, source, monotonic_ms(), LINGER_MS)
        assert not isinstance(answer, Held), "only a phone is held"
        if answer is not None:
            return answer if isinstance(answer, Answer) else refusal_answer(answer)
        members = self._introduce(presence.sender)
        return Answer(members=members) if members else Answer(refusal="this key has a phone's seat")

    def drop_departed(self, venue: Venue, answers: dict[Peer, Answer | None], now_ms: int) -> None:
        """Drop the join requests of applicants who have left."""
        desk = self._desk
        asking = {peer.link.peer for peer, answer in answers.items() if answer is not None}
        for request in desk.waiting:
            has_gone = not (request.applicant.guest or request.applicant.identity in asking)
            if has_gone and request.standing(venue.roster) != Standing.UNINVITED:
                desk.withdraw(request.applicant.identity)
        desk.expire(venue, now_ms)


def _is_own_request(envelope: bytes, sender: Computer, chain_id: bytes) -> bool:
    """Return True if the join request in `envelope` asks to seat the computer that sent it.

    Return False if it is for a phone, or has other keys or another name than `sender`. An invalid
    request also gives True, so that it reaches `Desk.receive`, which refuses it with the reason.
    """
    applicant = verified_applicant(envelope, chain_id)
    if isinstance(applicant, str):
        return True  # The desk says what is wrong with it.
    return not applicant.guest and applicant.as_founder() == sender.member
