"""A node's one queue of join requests, and the approvals that it gives (PROTOCOL 15.3).

Computers and phones ask in the same way, in a lobby and at a table. Each repetition of a request is
decided again from the replicated state, so nothing here has to survive a restart. This module does
no I/O and reads no clock. Times are monotonic, in milliseconds.
"""

import enum
import itertools
from collections import Counter
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from functools import cached_property, lru_cache

import msgspec
from msgspec.structs import replace

from consensus.crypto.signing import key_id, parse_envelope, verify
from consensus.encoding import DecodeError, decode_as, digest, encode
from node.game.params import GUESTS_MAX, OPENING_STACK_MAX, GameParams, JoinRule
from node.game.receipts import Receipt, ReceiptCode, describe
from node.group.presence import DECLINED_MAX, FORWARDED_MAX, Answer, Presence, SignedRequest
from node.group.roster import Entry, Roster
from node.replica.execution import MEMBER_OPERATIONS_MAX
from node.replica.genesis import MEMBERS_MAX, Join
from node.replica.membership import (
    REQUESTS_PER_VALIDATOR,
    Admit,
    Member,
    Membership,
    needs_one_approval,
    request_id,
    validate_applicant_name,
    verify_join_request,
)
from node.replica.names import name_key, table_nickname, with_suffix
from node.views.lobby import JoinRequestView

DECLINES_PER_SOURCE = 3
"""After this many declined join requests, an IP address needs an invite to ask again.

Keys and names cost nothing, so a stranger could otherwise refill the queue of join requests as fast
as the player declines them.
"""


class Standing(enum.IntEnum):
    """How an applicant is related to this node. Join requests are listed in this order.

    An applicant is on the player's roster, has presented an invite, or neither.
    """

    KNOWN = 0
    INVITED = 1
    UNINVITED = 2


WAITING_MAX = {Standing.KNOWN: 24, Standing.INVITED: MEMBERS_MAX, Standing.UNINVITED: 8}
"""The most join requests that may be queued from known, invited and uninvited applicants.

Each limit applies separately to computers and to phones. Known and invited phones instead share
`GUESTS_MAX` places in a lobby, and `ARRIVALS_MAX` at a table.
"""
ARRIVALS_MAX = 64
"""About as many phones as a table seats in the second after which the others ask again."""


class Approves(enum.IntEnum):
    """Whose join requests an unattended node approves without asking its player."""

    NOBODY = 0
    INVITED = 1
    EVERYONE = 2


class Venue(msgspec.Struct, frozen=True, kw_only=True):
    """What this node knows of its lobby or table, as needed to decide on join requests.

    Attributes:
        chain_id: The table or lobby id that a join request's signature must cover.
        membership: The table's members. In a lobby, the only member is the host.
        me: This node's slot, or None while it is catching up.
        params: The table's parameters.
        roster: The devices that the player has approved or removed.
        closing_stacks: Each person's chips at the end of their last known table, by `name_key`.
        keeps_stacks: Whether returning players start with those chips, not the buy-in.
        members: The latest status messages of the table's other computers, by identity key.
        seats: In a lobby, the most computers including the host; 0 at a table.
        counts_as: `People.name_of` for this table's game.
    """

    chain_id: bytes
    membership: Membership
    me: int | None
    params: GameParams
    roster: Roster
    closing_stacks: Mapping[str, int] = msgspec.field(default_factory=dict)
    keeps_stacks: bool = False
    members: Mapping[bytes, Presence] = msgspec.field(default_factory=dict)
    seats: int = 0
    counts_as: Callable[[bytes, str], str] = lambda _identity, name: name

    def expected_stack(self, applicant: Member) -> int:
        """Return the chips with which `applicant` should start at this table.

        If stacks carry over, that is the player's last stack in the game results that this node has
        stored. Otherwise, or for a new player or a phone that is not recognized, it is the buy-in.
        """
        name = self.counts_as(applicant.identity, applicant.nickname)
        if not (applicant.guest or name_key(name) in self.closing_stacks):
            name = applicant.nickname  # Approving a computer recognizes it.
        kept = self.closing_stacks.get(name_key(name)) if self.keeps_stacks else None
        return self.params.buy_in if kept is None else min(kept, OPENING_STACK_MAX)

    def claims_owner(self, applicant: Member) -> bool:
        """Return True if this computer is the table, and a new device has its owner's used name."""
        name = applicant.nickname
        is_new = self.counts_as(applicant.identity, name) != name
        return is_new and name_key(table_nickname(name)) == name_key(_own_name(self))

    def approvals_needed(self, applicant: Member) -> int:
        """Return how many validators must approve `applicant`."""
        is_one = needs_one_approval(applicant, self.params)
        return 1 if is_one else self.membership.approvals_needed(applicant)

    @property
    def may_approve(self) -> bool:
        """True if this node's approvals count."""
        return self.me is not None and self.membership.may_approve(self.me)


class DeskRequest(msgspec.Struct, frozen=True, dict=True):
    """A pending request to join a table.

    `applicant` is the proposed member record, with its opening stack or the member that it
    replaces. `envelope` is the signed request, or empty if the request is known only from the
    chain. `approvers` are the member indexes of the validators whose approvals are on the chain.
    `claims_place` is True for a phone that asks under the name of another phone from the lobby. It
    counts as uninvited, and only the player can approve it.
    """

    applicant: Member
    envelope: bytes = b""
    is_invited: bool = False
    approvers: tuple[int, ...] = ()
    claims_place: bool = False

    @cached_property
    def id(self) -> str:
        """The id by which a client approves or declines this request: a hash of the applicant.

        It changes if any of the applicant's details change, so a decision cannot apply to details
        that the player has not seen.
        """
        return digest("decision", encode(self.applicant))[:16].hex()

    def standing(self, roster: Roster) -> Standing:
        """Return whether the applicant is already approved (on `roster`), invited, or neither."""
        if roster.knows(Entry.of(self.applicant)) and not self.claims_place:
            return Standing.KNOWN
        return Standing.INVITED if self.is_invited else Standing.UNINVITED


@dataclass(slots=True)
class _Waiting:
    """A pending join request that this node received from the IP address `source`."""

    request: DeskRequest
    source: str
    expires_ms: int


class Desk:
    """The requests that wait at one node, and its player's decisions on them.

    Attributes:
        approves: Whose requests are approved without asking the player.
    """

    def __init__(self, approves: Approves = Approves.NOBODY) -> None:
        """Start with an empty queue of join requests.

        `approves` selects the applicants that the node approves without asking its player.
        """
        self.approves = approves
        self._waiting: dict[bytes, _Waiting] = {}
        self._expected: dict[str, bytes] = {}  # The keys of the lobby's phones, by `name_key`.
        self._clicked: set[str] = set()
        self._declined: set[bytes] = set()
        self._declines_by_source = Counter[str]()

    def clear(self, roster: Roster) -> None:
        """Drop all requests, because they were signed for the previous lobby or table.

        The known and invited phones keep their names, so that they have time to ask again. One that
        asked for a guest's seat has no name of its own to keep.
        """
        phones = (request.applicant for request in self.waiting if _is_arrival(roster, request))
        self._expected = {name_key(p.nickname): p.identity for p in phones if not p.replaces}
        for collection in (self._waiting, self._clicked, self._declined):
            collection.clear()

    def end_invites(self) -> None:
        """Treat the waiting phones as uninvited, until they ask with the node's new invite."""
        for waiting in self._waiting.values():
            if waiting.request.applicant.guest:
                waiting.request = replace(waiting.request, is_invited=False)

    # Applicants.

    def receive(
        self, venue: Venue, signed: SignedRequest, source: str, now_ms: int, lifetime_ms: int
    ) -> Answer | None:
        """Queue or renew a join request from the IP address `source`, and return the answer.

        Returns None if the applicant is already a member. The request expires after `lifetime_ms`
        unless it is renewed. In a lobby, an invited phone may sleep until the game starts, so its
        expired request is dropped only to make room in a full queue. A phone for which the queue
        has no room is answered as if it waited, and gets its place by asking again.
        """
        request = self.read(venue, signed)
        if isinstance(request, str):
            return Answer(refusal=request)
        identity, membership = request.applicant.identity, venue.membership
        slot = membership.slot_of(key_id(identity))
        if slot is not None and not membership.is_removed(slot):
            return None
        waiting = _Waiting(request, source, now_ms + lifetime_ms)
        refusal = _table_refusal(venue, request.applicant)
        if refusal := refusal or self._enqueue(venue, waiting, now_ms):
            self.withdraw(identity)
            return Answer(refusal=refusal)
        approvals = (
            sum(map(membership.may_approve, proposal.approvers))
            for proposal in membership.join_requests
            if proposal.member.identity == identity
        )
        return Answer(max(approvals, default=0), venue.approvals_needed(request.applicant))

    def read(self, venue: Venue, signed: SignedRequest) -> DeskRequest | str:
        """Return the result of `request_of`, marked if it claims the place of another phone."""
        request = request_of(signed, venue)
        if isinstance(request, str) or not request.applicant.guest or request.applicant.replaces:
            return request
        phone = request.applicant
        if venue.seats:
            claims = self.lobby_namesake(venue, phone) is not None
        else:
            expected = self._expected.get(name_key(phone.nickname), phone.identity)
            claims = expected != phone.identity and not venue.roster.knows(Entry.of(phone))
        return replace(request, is_invited=False, claims_place=True) if claims else request

    def lobby_namesake(self, venue: Venue, phone: Member) -> Member | None:
        """Return the other phone that has a place in the lobby under this phone's name, or None."""
        own, key = self.request_by(phone.identity), name_key(phone.nickname)
        has_name = own is not None and name_key(own.applicant.nickname) == key
        if not venue.seats or (own and has_name and _is_arrival(venue.roster, own)):
            return None
        named = (other for other in self.waiting if name_key(other.applicant.nickname) == key)
        placed = (other.applicant for other in named if _is_arrival(venue.roster, other))
        return next((other for other in placed if request_id(other) not in self._declined), None)

    def _enqueue(self, venue: Venue, new: _Waiting, now_ms: int) -> str:
        """Give a request its place in the queue, if there is one. Return a refusal, or ""."""
        request, applicant = new.request, new.request.applicant
        is_arrival = _is_arrival(venue.roster, request)
        if is_arrival and self.request_by(applicant.identity) == request:
            self._waiting[applicant.identity].expires_ms = new.expires_ms
            return self._declined_text(venue, applicant)
        self._drop_ended(venue, now_ms)
        if refusal := self._refusal(venue, new):
            return refusal
        if self._make_room(venue, new, now_ms):
            self._waiting[applicant.identity] = new
            return ""
        self.withdraw(applicant.identity)
        if applicant.guest:
            is_full = is_arrival and venue.seats
            return describe(Receipt(ReceiptCode.TABLE_FULL, (GUESTS_MAX,))) if is_full else ""
        standing = request.standing(venue.roster)
        advice = ", or ask for the link" if standing == Standing.UNINVITED else ""
        return f"{WAITING_MAX[standing]} others are already waiting to join: try again soon{advice}"

    def request_by(self, identity: bytes) -> DeskRequest | None:
        """Return the queued request of the applicant with this identity key, or None."""
        return self._waiting[identity].request if identity in self._waiting else None

    def free_name(self, venue: Venue, name: str) -> str:
        """Return `name`, with a number after it if a member or a waiting applicant has it."""
        held = {name_key(request.applicant.nickname) for request in self.waiting}
        numbered = (with_suffix(name, f" {number}") for number in itertools.count(2))
        return next(
            free
            for free in itertools.chain([name], numbered)
            if name_key(free) not in held and venue.membership.slot_named(free) is None
        )

    def withdraw(self, identity: bytes) -> None:
        """Drop the request of an applicant. They may ask again, even if they were declined."""
        if (waiting := self._waiting.pop(identity, None)) is not None:
            self._clicked.discard(waiting.request.id)
            self._declined.discard(request_id(waiting.request.applicant))

    def expire(self, venue: Venue, now_ms: int) -> None:
        """Drop the join requests whose applicants are now members, or have stopped repeating them.

        In a lobby, the request of an invited phone does not expire, because the phone may be
        asleep.
        """
        self._drop_ended(venue, now_ms)
        if self._declined or self._clicked:
            pending = self._all_requests(venue)
            self._declined &= {request_id(request.applicant) for request in pending}
            self._clicked &= {request.id for request in pending}

    def _drop_ended(self, venue: Venue, now_ms: int) -> None:
        for identity, waiting in list(self._waiting.items()):
            is_over = now_ms >= waiting.expires_ms
            if venue.seats:
                is_over = is_over and not _is_arrival(venue.roster, waiting.request)
            elif venue.membership.slot_of(key_id(identity)) is not None:
                is_over = True
            if is_over:
                self.withdraw(identity)

    def _refusal(self, venue: Venue, waiting: _Waiting) -> str:
        """Return why a join request is refused instead of awaiting a decision, or ""."""
        request, roster = waiting.request, venue.roster
        applicant, standing = request.applicant, request.standing(roster)
        if refusal := self._declined_text(venue, applicant):
            return refusal
        host = _own_name(venue)
        is_uninvited = standing == Standing.UNINVITED
        if is_uninvited and self._declines_by_source[waiting.source] >= DECLINES_PER_SOURCE:
            return f"{host} declined your request: ask for the table's link"
        # An uninvited request holds no name and no seat against one that is invited.
        name, key = applicant.nickname, name_key(applicant.nickname)
        rivals = [
            other.request
            for identity, other in self._waiting.items()
            if identity != applicant.identity
            if not other.request.applicant.guest
            or name_key(other.request.applicant.nickname) == key
            if request_id(other.request.applicant) not in self._declined
            if is_uninvited or other.request.standing(roster) != Standing.UNINVITED
            if not (request.claims_place and _is_arrival(roster, other.request))
        ]
        if any(Entry.of(other.applicant).has_name(name) for other in rivals):
            if applicant.replaces or request.claims_place:
                return f"someone else is asking for {name}'s seat: tell the table that it isn't you"
            return f"another player is named {name}: choose another name"
        computers = 1 + sum(rival.standing(roster) != Standing.UNINVITED for rival in rivals)
        is_full = not applicant.guest and 0 < venue.seats <= computers
        return f"the table is full: it has {venue.seats} seats" if is_full else ""

    def _declined_text(self, venue: Venue, applicant: Member) -> str:
        """Return the message for an applicant whose request has been declined, otherwise "".

        A join request counts as declined if the local player has declined it, or if so many
        validators have declined it that the remaining ones are too few to admit the applicant.
        """
        if not (self._declined or any(peer.declined for peer in venue.members.values())):
            return ""
        declined, membership = request_id(applicant), venue.membership
        validators = [membership.members[slot] for slot in membership.validator_slots]
        names = [
            member.nickname
            for member in validators
            if member.identity in venue.members
            and declined in venue.members[member.identity].declined
        ]
        if declined in self._declined:
            names = [_own_name(venue)]
        elif len(validators) - len(names) >= venue.approvals_needed(applicant):
            return ""
        return f"{names[0]} declined your request: ask them before you try again"

    def _make_room(self, venue: Venue, new: _Waiting, now_ms: int) -> bool:
        """Make room in the queue of join requests for `new`. Return False if there is none.

        `WAITING_MAX` sets separate limits for known, invited and uninvited applicants. At the
        limit, an expired request is dropped, such as that of a phone that has gone to sleep. If
        none has expired, the IP address with the most requests loses its newest one. That address
        must have at least two more queued requests than the sender of `new`.
        """
        kind, limit = _places_for(venue, new.request)
        if len(self._waiting) < limit:
            return True
        others = [
            other
            for identity, other in self._waiting.items()
            if identity != new.request.applicant.identity
            if _places_for(venue, other.request)[0] == kind
        ]
        if len(others) < limit:
            return True
        places = Counter(other.source for other in others)
        victim = min(others, key=lambda other: other.expires_ms)
        if now_ms < victim.expires_ms:
            victim = max(reversed(others), key=lambda other: places[other.source])
            if places[victim.source] <= places[new.source] + 1:
                return False
        self.withdraw(victim.request.applicant.identity)
        return True

    # The other members.

    def forwarded(self, venue: Venue) -> tuple[SignedRequest, ...]:
        """Return the queued join requests that this node forwards to the table's other members.

        At most `FORWARDED_MAX` are returned, with those of known and invited applicants first. A
        phone that this node approves by itself needs no forwarding.
        """
        roster = venue.roster
        undecided = (r for r in self.waiting if not (venue.may_approve and self.walks_in(venue, r)))
        requests = sorted(undecided, key=lambda request: request.standing(roster))
        return tuple(
            SignedRequest(request.envelope, int(request.standing(roster) != Standing.UNINVITED))
            for request in requests[:FORWARDED_MAX]
        )

    @property
    def declined(self) -> tuple[bytes, ...]:
        """The `request_id` of each pending request that the player has declined."""
        return tuple(sorted(self._declined))[:DECLINED_MAX]

    # The player.

    @property
    def waiting(self) -> list[DeskRequest]:
        """The pending join requests that were made to this node, oldest first."""
        return [waiting.request for waiting in self._waiting.values()]

    def requests(self, venue: Venue) -> list[DeskRequest]:
        """Return the join requests that the player can approve.

        Those already on the chain come first, then known, invited and uninvited applicants. A
        validator can propose to restore any seat, but the player is shown only the applicant's
        name. The seat must therefore have that name.
        """
        return [
            request
            for request in self._all_requests(venue)
            if not self._declined_text(venue, request.applicant)
            and not _table_refusal(venue, request.applicant)
            and request.applicant.replaces == _seat_named(venue, request.applicant)
        ]

    def _all_requests(self, venue: Venue) -> list[DeskRequest]:
        # A member that has missed a removal still honors an invite that has ended.
        removals = len(venue.membership.removed_guests())
        forwarded = (
            request_of(
                signed if peer.removals == removals else SignedRequest(signed.envelope), venue
            )
            for peer in venue.members.values()
            for signed in peer.requests
        )
        signed = [*self.waiting, *(r for r in forwarded if isinstance(r, DeskRequest))]
        signed.sort(key=lambda request: request.standing(venue.roster))
        requests = {
            proposal.member: DeskRequest(proposal.member, approvers=proposal.approvers)
            for proposal in venue.membership.join_requests
        }
        for request in signed:
            earlier = requests.get(request.applicant, request)
            if earlier is request or not earlier.envelope:
                requests[request.applicant] = replace(request, approvers=earlier.approvers)
        return list(requests.values())

    def decide(self, request: DeskRequest, *, approves: bool) -> None:
        """Record that the player has approved or declined a request.

        After an approval, the caller adds the applicant to the roster.
        """
        if approves:
            self._clicked.add(request.id)
            if request.claims_place:
                self._hand_over(request.applicant)
            return
        self._declined.add(request_id(request.applicant))
        if (waiting := self._waiting.get(request.applicant.identity)) is not None:
            self._declines_by_source[waiting.source] += 1

    def _hand_over(self, phone: Member) -> None:
        """Make the request of `phone` the only one under its name."""
        for identity, waiting in list(self._waiting.items()):
            if identity == phone.identity:
                waiting.request = replace(waiting.request, claims_place=False)
            elif Entry.of(waiting.request.applicant).has_name(phone.nickname):
                self.withdraw(identity)

    def unattended(self, venue: Venue) -> list[Entry]:
        """Return roster entries for the applicants that are admitted without asking the player.

        The roster is the player's list of approved devices, and the setting `approves` decides
        which applicants are added to it automatically. An applicant is skipped if their entry would
        replace that of another waiting applicant, because the two would then replace each other
        without end.
        """
        if self.approves == Approves.NOBODY:
            return []
        requests = [r for r in self.requests(venue) if not (r.applicant.replaces or r.claims_place)]
        known = [
            Entry.of(r.applicant) for r in requests if r.standing(venue.roster) == Standing.KNOWN
        ]
        allowed = (r for r in requests if self.approves == Approves.EVERYONE or r.is_invited)
        entries = (
            Entry.of(request.applicant) for request in allowed if not self.walks_in(venue, request)
        )
        return [entry for entry in entries if not any(map(entry.replaces, known))]

    def approves_unasked(self, venue: Venue, request: DeskRequest) -> bool:
        """Return True if this node approves a join request without asking its player.

        The stack must be the one that this node expects. The player must have approved the same
        key, name and role before, unless the applicant is a phone that has the table's code or
        another validator's approval (PROTOCOL 15.3).
        """
        applicant, roster = request.applicant, venue.roster
        if roster.is_removed(applicant.identity) or applicant.replaces:
            return False
        if request.claims_place or applicant.opening_stack != venue.expected_stack(applicant):
            return False
        if roster.knows(Entry.of(applicant)):
            return True
        if not applicant.guest or name_key(applicant.nickname) in roster.protected_names:
            return False
        if venue.claims_owner(applicant):
            return False
        if request.approvers:
            return not roster.is_removed(venue.membership.identity_of(request.approvers[0]))
        return request.is_invited and venue.params.join_rule == JoinRule.CODE

    def walks_in(self, venue: Venue, request: DeskRequest) -> bool:
        """Return True for a phone that this node approves without showing it to its player."""
        is_open = venue.params.join_rule == JoinRule.CODE
        return is_open and bool(request.applicant.guest) and self.approves_unasked(venue, request)

    def _is_approved(self, venue: Venue, request: DeskRequest) -> bool:
        return request.id in self._clicked or self.approves_unasked(venue, request)

    def due_approvals(self, venue: Venue) -> list[Admit]:
        """Return the `Admit` operations that this node owes, as many as fit into one block."""
        membership, me = venue.membership, venue.me
        if membership.has_ended or not venue.may_approve:
            return []
        requests, approvals = self.requests(venue), []
        removals = (len(membership.removed_guests()),)
        # A proposal beyond the limit pushes this node's oldest off the chain. If that applicant
        # still waits, it is proposed again, so only those who have gone lose their places.
        room = REQUESTS_PER_VALIDATOR - sum(
            bool(request.envelope) for request in requests if request.approvers[:1] == (me,)
        )
        for request in requests:
            applicant, approvers = request.applicant, request.approvers
            # After validators have left, it can take a repeated approval to admit.
            count = sum(map(membership.may_approve, approvers))
            needed = venue.approvals_needed(applicant)
            has_approved, is_proposal = (
                me in approvers and count < needed,
                not approvers and needed > 1,
            )
            if has_approved or (is_proposal and not room) or not self._is_approved(venue, request):
                continue
            room -= is_proposal
            join = request_id(applicant) if approvers else request.envelope
            approvals.append(Admit(join, applicant.opening_stack, applicant.replaces, removals))
        return approvals[:MEMBER_OPERATIONS_MAX]

    def view(self, venue: Venue, request: DeskRequest) -> JoinRequestView:
        """Return the details of a join request, for display to this node's player."""
        applicant, membership = request.applicant, venue.membership
        standing = request.standing(venue.roster)
        note = stranger_note(Entry.of(applicant), venue.roster, venue.closing_stacks)
        return JoinRequestView(
            id=request.id,
            key=applicant.identity.hex(),
            name=applicant.nickname,
            guest=bool(applicant.guest),
            stack=applicant.opening_stack,
            approvals=sum(map(membership.may_approve, request.approvers)),
            needed=venue.approvals_needed(applicant),
            approved=venue.me in request.approvers or self._is_approved(venue, request),
            uninvited=standing == Standing.UNINVITED and not request.approvers,
            replaces=applicant.replaces,
            note=f"{applicant.nickname} in another browser" if request.claims_place else note,
        )


def stranger_note(entry: Entry, roster: Roster, names: Collection[str]) -> str:
    """Return a warning if an applicant uses a known person's name with a new key, otherwise "".

    `entry` is the applicant. A person is known if they are in `roster`, as approved or removed, or
    if their normalized name (`name_key`) is in `names`, which comes from the group's standings.
    """
    if roster.knows(entry):
        return ""
    if any(removed.has_name(entry.name) for removed in roster.removed):
        return "removed earlier"
    is_taken = name_key(entry.name) in names or name_key(entry.name) in roster.names
    return "on a new device" if is_taken else ""


def _is_arrival(roster: Roster, request: DeskRequest) -> bool:
    """Return True for a known or invited phone."""
    is_welcome = request.is_invited or request.standing(roster) == Standing.KNOWN
    return bool(request.applicant.guest) and is_welcome


def _places_for(venue: Venue, request: DeskRequest) -> tuple[tuple[Standing, int], int]:
    """Return the class of places in the queue for which a request competes, and their number."""
    if _is_arrival(venue.roster, request):
        return (Standing.INVITED, 1), GUESTS_MAX if venue.seats else ARRIVALS_MAX
    standing = request.standing(venue.roster)
    return (standing, request.applicant.guest), WAITING_MAX[standing]


def _own_name(venue: Venue) -> str:
    return "the host" if venue.me is None else venue.membership.members[venue.me].nickname


def _table_refusal(venue: Venue, applicant: Member) -> str:
    """Return why an applicant cannot join even if the validators approve, otherwise "".

    If the table has ended, only an applicant who was removed from the group or barred from the
    table is refused. Any other may wait for the group's next table.
    """
    membership = venue.membership
    if venue.roster.is_removed(applicant.identity):
        return f"{_own_name(venue)} has removed you from this group: ask them to let you back in"
    if key_id(applicant.identity) in venue.params.barred:
        return describe(Receipt(ReceiptCode.REMOVED))
    if membership.has_ended:
        return ""
    if venue.params.join_rule == JoinRule.CLOSED and (applicant.guest or not venue.seats):
        return describe(Receipt(ReceiptCode.CLOSED_TABLE))
    lock = None if applicant.replaces else membership.admission_refusal()
    receipt = lock or membership.validate_applicant(applicant)
    return "" if receipt is None else describe(receipt)


def _seat_named(venue: Venue, applicant: Member) -> tuple[int, ...]:
    """Return the slot of the guest under whose name a phone applies, if there is one."""
    slot = venue.membership.slot_named(applicant.nickname) if applicant.guest else None
    return (slot,) if slot is not None and venue.membership.members[slot].guest else ()


def request_of(signed: SignedRequest, venue: Venue) -> DeskRequest | str:
    """Verify a join request. Return it as a `DeskRequest`, or return why it is invalid.

    This node fills in the applicant's opening stack from its own records. A phone that uses the
    name of a guest at the table instead asks to take over that guest's seat.
    """
    applicant = verified_applicant(signed.envelope, venue.chain_id)
    if isinstance(applicant, str):
        return applicant
    replaces = _seat_named(venue, applicant)
    stack = 0 if replaces else venue.expected_stack(applicant)
    applicant = replace(applicant, opening_stack=stack, replaces=replaces)
    return DeskRequest(applicant, signed.envelope, bool(signed.is_invited))


@lru_cache(maxsize=2 * GUESTS_MAX)
def verified_applicant(envelope: bytes, chain_id: bytes) -> Member | str:
    """Return the applicant of a request that is signed for `chain_id`, or why it is invalid."""
    invalid = describe(Receipt(ReceiptCode.JOIN_INVALID))
    try:
        join = decode_as(parse_envelope(envelope).payload, Join)
    except DecodeError:
        return invalid
    if problem := validate_applicant_name(join):
        return problem
    return verify_join_request(envelope, chain_id, verify) or invalid
