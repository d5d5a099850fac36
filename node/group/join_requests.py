"""Passes join requests from links, phones and the player to `Admission` (PROTOCOL 15.3)."""

import logging
from collections.abc import Callable
from weakref import WeakKeyDictionary

from msgspec.structs import replace

from node.clock import monotonic_ms
from node.errors import ErrorCode, OperatorError
from node.game.registry import manifest_in
from node.game.versions import NEWEST_RULES
from node.group.admission.credentials import PhoneRequest
from node.group.admission.policy import AdmissionFacts, Held, PhoneVerdict, verified_applicant
from node.group.admission.refusals import refusal_answer
from node.group.admission.request_queue import Standing
from node.group.next_table.facts import member_with
from node.group.open_group import OpenGroup, Role
from node.group.peers import Peer
from node.group.presence import Answer, Computer, Presence, SignedRequest, game_digest
from node.group.roster import Entry
from node.network.address_book import AddressEntry
from node.network.interfaces import address_group, is_address_group
from node.network.invite import Invite
from node.network.mdns import DiscoveredTable
from node.storage import keystore
from node.texts import Text, Wording
from node.views.lobby import AddressState, AddressView, JoinRequestView
from node.views.versions import Version, versions_text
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


class JoinRequestHandler:
    """Handles the join requests of one lobby or table.

    Attributes:
        version_text: A notice that a computer with another version has tried to join, or "".
        on_block: Is called when the player has blocked an address.
    """

    def __init__(self, group: OpenGroup, role: Role, step: Callable[[], None]) -> None:
        """`step` is called after each decision of the player, so that it takes effect at once."""
        self.version_text: Wording = ""
        self._mismatch: tuple[bytes, Version] = b"", ()  # The computer that it is about.
        self.on_block: Callable[[], None] = lambda: None
        self._group, self._admission, self._role, self._step = group, group.admission, role, step
        self._wakes = TokenBucket(WAKES_PER_SECOND, WAKES_BURST)
        self._is_open_to_nearby = False
        self._refusals = WeakKeyDictionary[Peer, Answer]()  # Each stands while its peer asks.

    # Nearby players.

    def open_to_nearby(self) -> None:
        """Let nearby computers ask to join without an invite."""
        self._is_open_to_nearby = True

    def advertisement(self, name: str, *addresses: str) -> DiscoveredTable | None:
        """Return what nearby players see of the table `name`, or None if it admits nobody.

        If the group has other computers, such a table has a nameless advertisement for them, which
        no list shows.
        """
        facts = self._role.admission_facts()
        if facts is None or facts.me is None:
            return None
        invite = Invite(self._group.id, self._group.identity, b"", addresses)
        if (facts.seats or facts.params.join_rule) and not facts.membership.admission_refusal():
            return DiscoveredTable(name, self._role.own.member.nickname, invite, not facts.seats)
        return DiscoveredTable("", "", invite, has_started=True) if self._may_be_sought() else None

    def _may_be_sought(self) -> bool:
        """Return True if the group has another computer, which may look for this one."""
        group = self._group
        entries = (*group.roster.entries, *group.earlier_members)
        has_known = any(not entry.guest and entry.identity != group.identity for entry in entries)
        return has_known or bool(group.runtime and group.runtime.mesh.other_peers)

    # The player.

    def pending(self) -> tuple[JoinRequestView, ...]:
        """Return the join requests that wait for approval at this lobby or table."""
        admission, facts = self._admission, self._role.admission_facts()
        if facts is None or facts.membership.has_ended:
            return ()
        shown = (r for r in admission.requests(facts) if not admission.admits_unseen(facts, r))
        return tuple(admission.view(facts, request) for request in shown)

    def addresses(self) -> tuple[AddressView, ...]:
        """Return the addresses that phones share here, that ask for more, or that are kept out."""
        facts = self._role.admission_facts()
        return () if facts is None else self._admission.address_views(facts)

    def asks_for_hall(self) -> bool:
        """Return True if the player has to decide whether to let a whole hall in."""
        facts = self._role.admission_facts()
        return facts is not None and self._admission.asks_for_hall(facts)

    def decide(self, request_id: str, *, approves: bool) -> None:
        """Approve or decline a join request, and raise `OperatorError` if it is gone."""
        group, facts = self._group, self._role.admission_facts()
        requests = () if facts is None else self._admission.requests(facts)
        request = next((request for request in requests if request.id == request_id), None)
        if facts is None or request is None:
            raise OperatorError(Text("no_longer_waiting"), ErrorCode.NOT_FOUND)
        if approves and not facts.may_approve:
            raise OperatorError(Text("only_voters_admit"))
        applicant = request.applicant
        if approves:
            group.set_roster(group.roster.approve([Entry.of(applicant)]))
        is_vouched_for = applicant.replaces or facts.claims_owner(applicant)
        if approves and (is_vouched_for or not applicant.guest):
            group.recognize([Entry.of(applicant)], group.chain_id)
        if facts.seats and not approves and applicant.guest and request.is_invited:
            self._end_invite(facts)  # This removes a phone from the lobby.
        self._admission.decide(request, approves=approves)
        self._step()

    async def decide_hall(self, *, approves: bool) -> None:
        """Approve or decline letting a whole hall in. Raises `OperatorError`."""
        if approves:
            await self._role.open_hall()
        self._admission.declines_hall = not approves
        self._step()

    def decide_address(self, address: str, state: AddressState) -> None:
        """Set what the phones of an address get. Raises `OperatorError` if it is unknown.

        Blocking it also replaces the invite, which those phones could use from another address.
        """
        group, shown = self._group, (view.address for view in self.addresses())
        may_be_elsewhere = group.cluster and (is_address_group(address) or address in shown)
        if not (may_be_elsewhere or self._admission.addresses.knows(address)):
            raise OperatorError(f"no phone has joined from {address!r}", ErrorCode.NOT_FOUND)
        group.decide_address(address, state)
        if state == "blocked" and (facts := self._role.admission_facts()) is not None:
            self._end_invite(facts)
            self.on_block()
        self._step()

    def _end_invite(self, facts: AdmissionFacts) -> None:
        """Replace the invite. Those who are in a lobby stay invited."""
        self._admission.retire_code(facts)
        self._group.reset_invite()

    # Phones.

    def receive_phone(
        self,
        envelope: bytes,
        source: str,
        secret: bytes,
        *,
        withdraws: bool,
        new_seat: bool = False,
    ) -> PhoneVerdict:
        """Answer a `PhoneRequest` from the IP address `source` or `RELAY`."""
        facts, now_ms = self._role.admission_facts(), monotonic_ms()
        assert facts is not None, "the caller has checked for which table the request is signed"
        request = PhoneRequest(
            envelope=envelope, source=address_group(source), secret=secret, withdraws=withdraws,
            new_seat=new_seat,
        )  # fmt: skip
        codes = self._group.codes()
        verdict, has_changed = self._admission.receive_phone(facts, codes, request, now_ms)
        if has_changed and not self._wakes.take(1, now_ms):
            self._group.wake()
        return verdict

    def welcome_phones(self) -> list[Entry]:
        """Return the phones in this lobby or at this table that need no click, oldest first."""
        facts = self._role.admission_facts()
        return [] if facts is None else [*map(Entry.of, self._admission.welcome_phones(facts))]

    # Computers.

    def is_invited(self, peer: Peer) -> bool:
        """Return True if a peer may receive this node's presence, and ask for a seat.

        The peer must be a member of the table, be known to the player, or hold a valid invite.
        An unattended server invites only the nodes of its cluster.
        """
        group, identity = self._group, peer.link.peer
        if group.player.unattended is not None:
            return group.enrolls(peer.presence)
        if peer.is_member or group.knows(identity):
            return True
        secret = b"" if peer.presence is None else peer.presence.secret
        return self._admission.invites_computer(group.roster, group.codes(), identity, secret)

    def answer_peers(self) -> dict[Peer, Answer]:
        """Answer the computers that ask for a seat, and drop the requests of those who have left.

        Raises `OperatorError` if the roster or the addresses cannot be stored.
        """
        group, admission = self._group, self._admission
        if (facts := self._role.admission_facts()) is None:
            return {}
        self._note_turned_away(facts)
        answers = {peer: answer for peer in group.peers if (answer := self._answer(peer, facts))}
        asking = {peer.link.peer for peer in answers}
        for request in admission.waiting:
            has_gone = not (request.applicant.guest or request.applicant.identity in asking)
            if has_gone and request.standing(facts.roster) != Standing.UNINVITED:
                admission.withdraw(request.applicant.identity)
        admission.expire(facts, monotonic_ms())
        group.set_roster(group.roster.approve(admission.approved_by_option(facts)))
        return answers

    def _note_turned_away(self, facts: AdmissionFacts) -> None:
        """Update `version_text` for the computers whose handshake has shown other rules.

        Anybody nearby can be the unknown computer, so only a lobby mentions it.
        """
        group = self._group
        for identity, version in group.peers.take_turned_away():
            if name := group.known_name(identity):
                self._note_version(identity, name, version)
            elif facts.seats and not self.version_text:
                self._mismatch, self.version_text = (identity, version), Text("versions_unknown")
        identity, version = self._mismatch
        if any(p.link.peer == identity and p.link.peer_version != version for p in group.peers):
            self._mismatch, self.version_text = (b"", ()), ""  # It has been updated.

    def _note_version(self, identity: bytes, name: str, version: Version) -> None:
        own = self._role.own.member.nickname, keystore.VERSION
        self._mismatch = identity, version
        self.version_text = versions_text([own, (name, version)])

    def _answer(self, peer: Peer, facts: AdmissionFacts) -> Answer | None:
        """Handle a peer's join request, and return the answer, or None if none is needed.

        A peer that is already a member of this node's table gets no answer, because it only
        forwards the requests of others.
        """
        presence = peer.presence
        if peer.is_member or presence is None or not presence.requests:
            self._refusals.pop(peer, None)
            return None
        if peer not in self._refusals:
            answer = self._receive_computer(peer, presence, facts)
            if not answer.refusal:
                return answer
            log.info(
                "newcomer refused remote=%s via=%s reason=%s",
                *split_remote(peer.link.remote),
                answer.refusal,
            )
            self._refusals[peer] = answer
        return self._refusals[peer]

    def _receive_computer(self, peer: Peer, presence: Presence, facts: AdmissionFacts) -> Answer:
        link, sender = peer.link, presence.sender.member
        envelope, is_invited = presence.requests[0].envelope, self.is_invited(peer)
        if is_invited and link.peer_version != keystore.VERSION:
            self._note_version(link.peer, sender.nickname, link.peer_version)
        is_nearby = (
            self._is_open_to_nearby and not presence.secret and link.path.name != BROKER_PATH
        )
        if self._admission.is_unattended and not is_invited:
            return refusal_answer(NOT_ENROLLED if presence.cluster else Text("join_only_phones"))
        if not (is_invited or is_nearby or facts.roster.is_removed(link.peer)):
            return refusal_answer(Text("join_link_expired"))
        if not _is_own_request(envelope, presence.sender, facts.chain_id):
            return Answer(refusal="the join request is not that of this computer")
        is_new = member_with(facts.membership, link.peer) is None
        if is_new and facts.params.rules_version != NEWEST_RULES and not facts.membership.has_ended:
            return refusal_answer(Text("join_older_game"))  # It would not take its seat.
        choice = facts.params.rules
        needs_package = is_new and not facts.membership.has_ended and manifest_in(choice)
        if needs_package and presence.has_game != game_digest(choice):
            return Answer(game=choice)
        signed = SignedRequest(envelope, int(is_invited))
        source = address_group(link.remote.rpartition(":")[0].strip("[]"))
        answer = self._admission.receive(facts, signed, source, monotonic_ms(), LINGER_MS)
        assert not isinstance(answer, Held), "only a phone is held"
        if answer is not None:
            return answer if isinstance(answer, Answer) else refusal_answer(answer)
        members = self._introduce(presence.sender, facts)
        return Answer(members=members) if members else Answer(refusal="this key has a phone's seat")

    def _introduce(self, newcomer: Computer, facts: AdmissionFacts) -> tuple[AddressEntry, ...]:
        """Connect to an admitted computer. Return the members' addresses; none without a table."""
        runtime, member = self._group.runtime, member_with(facts.membership, newcomer.identity)
        if runtime is None or member is None or member.guest:
            return ()
        if not runtime.book.addresses_of(newcomer.identity):
            runtime.book.add_unsigned(newcomer.identity, newcomer.addresses)
            runtime.mesh.dial_soon(newcomer.identity)
        # The other announcements would not fit into one frame, and its first link brings them.
        return tuple(
            entry if entry.identity == newcomer.identity else replace(entry, announcement=b"")
            for entry in runtime.book.entries()
        )


def _is_own_request(envelope: bytes, sender: Computer, chain_id: bytes) -> bool:
    """Return True if the join request in `envelope` asks to seat the computer that sent it.

    Return False if it is for a phone, or has other keys or another name than `sender`. An invalid
    request also gives True, so that `Admission.receive` refuses it with the reason.
    """
    applicant = verified_applicant(envelope, chain_id)
    if isinstance(applicant, str):
        return True
    return not applicant.guest and applicant.as_founder() == sender.member
