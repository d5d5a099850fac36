"""Who may enter at a node: its queue of join requests, and its approvals (PROTOCOL 15.3).

Computers and phones ask in the same way, in a lobby and at a table. Each repetition of a request is
decided again from the replicated state, so only `Addresses` has to survive a restart. This module
does no I/O and reads no clock. Times are monotonic, in milliseconds.
"""

import enum
import hmac
import itertools
import re
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from functools import lru_cache

import msgspec
from msgspec.structs import replace

from consensus.crypto.signing import key_id, parse_envelope, verify
from consensus.encoding import DecodeError, decode_as, digest
from node.game.params import GUESTS_MAX, OPENING_STACK_MAX, GameParams, JoinRule
from node.game.receipts import Receipt, ReceiptCode, describe, receipt_text
from node.group.admission.addresses import Addresses
from node.group.admission.credentials import Codes, PhoneRequest, SeatPass, pass_digest
from node.group.admission.refusals import LOBBY_FULL_CODE
from node.group.admission.request_queue import PendingRequest, Pool, RequestQueue, Standing, Waiting
from node.group.presence import DECLINED_MAX, FORWARDED_MAX, Answer, Presence, SignedRequest
from node.group.roster import Entry, Roster, stranger_note
from node.replica.execution import MEMBER_OPERATIONS_MAX
from node.replica.genesis import Join
from node.replica.guest_budget import PARTY_GUESTS_MAX
from node.replica.membership import (
    JOIN_BYTES_MAX,
    TABLE_VALIDATORS_MAX,
    Admit,
    Member,
    Membership,
    needs_one_approval,
    request_id,
    validate_applicant_name,
    verify_join_request,
)
from node.replica.names import TABLE_MARK, name_key, table_nickname, with_suffix
from node.results.people import People
from node.storage.keystore import verify_link_signature
from node.texts import Text, Wording
from node.views.lobby import AddressView, JoinRequestView

DECLINES_PER_SOURCE = 3
"""After this many declined join requests, an address needs an invite to ask again.

Keys and names cost nothing, so a stranger could otherwise refill the queue of join requests as fast
as the player declines them.
"""
DECLINED_SOURCES_MAX = 1_024
"""The most addresses whose declines are counted. Each took a click, and the oldest is dropped."""
ARRIVALS_MAX = PARTY_GUESTS_MAX
"""The most invited phones that wait at a party. It has no more seats."""
HALL_ARRIVALS_MAX = 512
"""About as many phones as a hall seats in the second after which the others ask again."""
WAITING_MAX = {
    Pool.KNOWN_COMPUTERS: TABLE_VALIDATORS_MAX,
    Pool.INVITED_COMPUTERS: 30,
    Pool.UNINVITED_COMPUTERS: 8,
    Pool.ARRIVALS: ARRIVALS_MAX,
    Pool.RESTORES: 16,
    Pool.UNINVITED_PHONES: 8,
}
"""The most join requests in each pool. The lobby of a hall has a place for each phone.

All latecomers of a group ask at once. A first lobby holds about as many computers as one Wi-Fi.
"""
PHONE_REQUEST_MS = 30_000
"""How long a phone's join request stays listed after it was last repeated.

The guest server repeats it while the phone is connected. This outlasts a short loss of the Wi-Fi.
"""
RETURN_MS = 30_000
"""How long a new table keeps seats for the phones of the lobby or table before it."""
NAME_NUMBERS = 10_000
"""The numbers that make a name free are below this one, so that most of them are unused."""
_COMPUTER_POOLS = {
    Standing.KNOWN: Pool.KNOWN_COMPUTERS,
    Standing.INVITED: Pool.INVITED_COMPUTERS,
    Standing.UNINVITED: Pool.UNINVITED_COMPUTERS,
}


class Approves(enum.IntEnum):
    """Whose join requests a node approves without asking its player.

    From `INVITED` on, the node also approves every computer that the others have admitted.
    """

    NOBODY = 0
    INVITED_PHONES = 1
    INVITED = 2
    EVERYONE = 3

    def covers(self, request: PendingRequest) -> bool:
        """Return True if this setting approves a join request."""
        if self == Approves.EVERYONE:
            return True
        needed = Approves.INVITED_PHONES if request.applicant.guest else Approves.INVITED
        return request.is_invited and self >= needed


class AdmissionFacts(msgspec.Struct, frozen=True, kw_only=True):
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
        people: For whom the group's devices count.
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
    people: People = msgspec.field(default_factory=People)

    def expected_stack(self, applicant: Member) -> int:
        """Return the chips with which `applicant` should start at this table.

        If stacks carry over, that is the player's last stack in the game results that this node has
        stored. Otherwise, or for a new player or a phone that is not recognized, it is the buy-in.
        """
        identity, name = applicant.identity, self.counts_as(applicant.identity, applicant.nickname)
        if not (applicant.guest or name_key(name) in self.closing_stacks):
            name = applicant.nickname  # Approving a computer recognizes it.
        if name == applicant.nickname:
            slots = map(
                self.membership.slot_of, map(key_id, self.people.devices_of(identity, name))
            )
            members = (self.membership.members[slot] for slot in slots if slot is not None)
            seated = ((m.identity, m.nickname) for m in members if m.identity != identity)
            name = self.people.stack_name(identity, name, seated)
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


class Held(msgspec.Struct, frozen=True):
    """The answer to a phone that has to wait for a seat, with the reason or "".

    Its request is not queued, so any number of phones can wait. The guest server repeats it.
    """

    reason: Wording = ""


class NameTaken(msgspec.Struct, frozen=True):
    """Somebody else has the name `name`, and nobody has `free_name`.

    `may_restore` is True if that is a guest at the table or in the lobby, for whose seat a phone
    can ask.
    """

    name: str
    free_name: str
    may_restore: bool


PhoneVerdict = PendingRequest | NameTaken | Held | Wording | None
"""The answer to a phone's join request.

It is the request if that awaits approval, `Held` if it awaits a seat, `NameTaken` or the reason if
it is refused, and None if the phone is a member or has withdrawn.
"""


class Admission:
    """Decides who may see a node's lobby or table from outside, and who gets a seat.

    It holds the waiting requests and the player's decisions on them. Callers supply the facts.
    Answering a request takes the same time however many seats and requests there are.

    Attributes:
        approves: Whose requests are approved without asking the player.
        is_unattended: The node refuses every request about which it would have to ask, and every
            phone that lacks the current code, even if it knows that phone.
        addresses: The addresses of the phones that this node has let in. The caller stores them
            before it forwards or approves a request.
        declines_hall: True if the player does not want this lobby or table to become a hall.
    """

    def __init__(
        self,
        approves: Approves = Approves.NOBODY,
        addresses: Addresses | None = None,
        *,
        is_unattended: bool = False,
    ) -> None:
        """Start with an empty queue of join requests.

        `approves` selects the applicants that the node approves without asking its player.
        """
        self.approves, self.is_unattended = approves, is_unattended
        self.addresses = Addresses() if addresses is None else addresses
        self.declines_hall = False
        self._queue, self._arrivals = RequestQueue(), itertools.count()
        self._sorted_by = Roster()  # The roster on which the requests' pools are based.
        self._expected: dict[str, bytes] = {}  # The keys of the lobby's phones, by `name_key`.
        self._awaited: set[bytes] = set()  # The phones for which seats are kept.
        self._awaited_until_ms = 0
        self._clicked: set[str] = set()
        self._declined: set[bytes] = set()
        self._declines_by_source = Counter[str]()
        # When the latest request expires that was held at a full party, or for each address.
        self._hall_wanted_until_ms = 0
        self._held_until_ms: dict[str, int] = {}
        self._last_phones = self._revoked = frozenset[bytes]()
        # The key and `Member.guest` of each device that is invited, whichever secret it has.
        self._invited: set[tuple[bytes, int]] = set()
        self._verify = lru_cache(2 * GUESTS_MAX)(verify_link_signature)

    def set_history(self, last_phones: Iterable[bytes], revoked: Iterable[bytes] = ()) -> None:
        """Note what the group's results say about keys, at the start of a lobby or table.

        Args:
            last_phones: The phones at the player's previous table. From now on, only they count as
                invited without a code.
            revoked: The devices that have lost their seat at any table.
        """
        self._last_phones = frozenset(() if self.is_unattended else last_phones)
        self._revoked = frozenset(revoked)
        self._invited = {(identity, 1) for identity in self._last_phones}

    def clear(self, roster: Roster, guests: Iterable[bytes] = (), now_ms: int = 0) -> None:
        """Drop all requests, because they were signed for the previous lobby or table.

        The known and invited phones keep their names, so that they have time to ask again. One that
        asked for a guest's seat has no name of its own to keep. They also keep their seats for
        `RETURN_MS`, and so do `guests`, the identity keys of the previous table's phones.
        """
        phones = (request.applicant for request in self.waiting if _is_arrival(roster, request))
        self._expected = {
            name_key(phone.nickname): phone.identity for phone in phones if not phone.replaces
        }
        self._awaited = {*guests} or {*self._expected.values()}
        self._awaited_until_ms = now_ms + RETURN_MS
        self._queue, self.declines_hall, self._hall_wanted_until_ms = RequestQueue(), False, 0
        for collection in (self._clicked, self._declined, self._held_until_ms):
            collection.clear()

    def _update(self, waiting: Waiting, request: PendingRequest) -> None:
        if (request, pool := self._pool_of(request)) != (waiting.request, waiting.pool):
            self._queue.put(replace(waiting, request=request, pool=pool))

    def _pool_of(self, request: PendingRequest) -> Pool:
        applicant, standing = request.applicant, request.standing(self._sorted_by)
        if not applicant.guest:
            return _COMPUTER_POOLS[standing]
        if standing == Standing.UNINVITED:
            return Pool.UNINVITED_PHONES
        if self._declined and request_id(applicant) in self._declined:
            return Pool.DECLINED
        return Pool.RESTORES if applicant.replaces else Pool.ARRIVALS

    def _follow(self, roster: Roster) -> None:
        """Sort the requests into their pools again if the roster has changed."""
        if roster is not self._sorted_by:
            self._sorted_by = roster
            for waiting in self._queue:
                self._update(waiting, waiting.request)

    # Codes and passes.

    def admits_outsider(
        self,
        facts: AdmissionFacts | None,
        roster: Roster,
        codes: Codes,
        secret: bytes,
        seat_pass: SeatPass | None,
    ) -> bool:
        """Return True if a request at the public address has the code or an expected phone's pass.

        `facts` is None while this node is itself joining.
        """
        if _is_phone_code(codes, secret):
            return True
        if seat_pass is None:
            return False
        return self._expects_phone(facts, roster, seat_pass.key) and self._is_genuine(seat_pass)

    def proves_seat(self, membership: Membership, seat_pass: SeatPass) -> bool:
        """Return True if a pass was signed by a phone that has a seat at the table."""
        return is_seated(membership, seat_pass.key) and self._is_genuine(seat_pass)

    def _is_genuine(self, seat_pass: SeatPass) -> bool:
        signed = pass_digest(seat_pass.server_address)
        return self._verify(seat_pass.key, signed, seat_pass.signature)

    def keeps_out(self, roster: Roster, identity: bytes) -> bool:
        """Return True if the player has removed this phone, or has blocked its address."""
        return roster.is_removed(identity) or self.addresses.is_blocked(identity)

    def _expects_phone(self, facts: AdmissionFacts | None, roster: Roster, identity: bytes) -> bool:
        """Return True if a phone has a seat here, or may take one without a code."""
        if facts is not None and facts.membership.slot_of(key_id(identity)) is not None:
            return is_seated(facts.membership, identity) and not roster.is_removed(identity)
        is_welcome = (identity, 1) in self._invited or roster.has_phone(identity)
        return is_welcome and not (self.is_unattended or self.keeps_out(roster, identity))

    def _invites_phone(self, codes: Codes, identity: bytes, secret: bytes) -> bool:
        """Return True if a phone has a current code, or needs none.

        No code covers a key that has lost its seat. It may be stolen, and it would get its
        person's row and stack.
        """
        has_code = _is_phone_code(codes, secret) and identity not in self._revoked
        return has_code or (identity, 1) in self._invited

    def invites_computer(
        self, roster: Roster, codes: Codes, identity: bytes, secret: bytes
    ) -> bool:
        """Return True if a computer has the current invite, or needs none."""
        has_invite = hmac.compare_digest(secret, codes.invite) and not roster.is_removed(identity)
        return has_invite or (identity, 0) in self._invited

    def retire_code(self, facts: AdmissionFacts) -> None:
        """Note that a code is being replaced. Only those with a place in a lobby stay invited."""
        if facts.seats and not self.is_unattended:
            staying = (request.applicant for request in self.requests(facts) if request.is_invited)
            self._invited.update((member.identity, member.guest) for member in staying)
        else:
            self.end_invites()

    def end_invites(self) -> None:
        """Treat the waiting phones as uninvited, until they ask with the node's new invite."""
        for waiting in self._queue:
            if waiting.request.applicant.guest:
                self._update(waiting, replace(waiting.request, is_invited=False))

    # Applicants.

    def receive_phone(
        self, facts: AdmissionFacts, codes: Codes, request: PhoneRequest, now_ms: int
    ) -> tuple[PhoneVerdict, bool]:
        """Return the answer to a phone's join request, and whether its queued request changed."""
        if (size := len(request.envelope)) > JOIN_BYTES_MAX:
            return f"the join request has {size} bytes; the limit is {JOIN_BYTES_MAX}", False
        phone = verified_applicant(request.envelope, facts.chain_id)
        if isinstance(phone, str):
            return phone, False
        if not phone.guest:
            return "only a phone can ask here: a computer joins with the table's link", False
        before = self._request_by(phone.identity)
        verdict = self._answer_phone(facts, codes, request, phone, now_ms)
        return verdict, self._request_by(phone.identity) != before

    def _answer_phone(
        self, facts: AdmissionFacts, codes: Codes, request: PhoneRequest, phone: Member, now_ms: int
    ) -> PhoneVerdict:
        if request.withdraws:
            self.withdraw(phone.identity)
            return None
        is_invited = self._invites_phone(codes, phone.identity, request.secret)
        signed = SignedRequest(request.envelope, int(is_invited))
        answer = self.receive(facts, signed, request.source, now_ms, PHONE_REQUEST_MS)
        if answer is None:
            return None
        if request.new_seat and (holder := self._name_holder(facts, phone)) is not None:
            self.withdraw(phone.identity)
            may_restore = bool(holder.guest) and not self.is_unattended
            return NameTaken(holder.nickname, self.free_name(facts, phone), may_restore)
        if isinstance(answer, Held):
            return answer
        if isinstance(answer, Answer):
            return self._read(facts, signed)
        if request.new_seat and (free_name := self.free_name(facts, phone)) != phone.nickname:
            return NameTaken(phone.nickname, free_name, may_restore=False)
        return answer

    def _name_holder(self, facts: AdmissionFacts, phone: Member) -> Member | None:
        """Return who has this phone's name at the table or in the lobby, or None."""
        if (slot := facts.membership.slot_named(phone.nickname)) is not None:
            return facts.membership.members[slot]
        return self._lobby_namesake(facts, phone)

    def receive(
        self,
        facts: AdmissionFacts,
        signed: SignedRequest,
        source: str,
        now_ms: int,
        lifetime_ms: int,
    ) -> Answer | Held | Wording | None:
        """Queue or renew a join request from the address `source`. Return the answer or refusal.

        Returns None if the applicant is already a member. The request expires after `lifetime_ms`
        unless it is renewed. In a lobby, an invited phone may sleep until the game starts, so its
        expired request is dropped only to make room in a full hall. A phone for which the queue
        has no room is answered as if it waited, and gets its place by asking again.
        """
        request = self._read(facts, signed)
        if isinstance(request, str):
            return request
        identity, membership = request.applicant.identity, facts.membership
        slot = membership.slot_of(key_id(identity))
        if slot is not None and not membership.is_removed(slot):
            self._drop_seated(identity)
            return None
        self._follow(facts.roster)
        self._drop_expired(facts, now_ms, keep=identity)
        old = self._queue.get(identity)
        if old is None and self._declined:
            self._declined.discard(request_id(request.applicant))
        arrival = next(self._arrivals) if old is None else old.arrival
        new = Waiting(request, source, now_ms + lifetime_ms, self._pool_of(request), arrival)
        obstacle = self._refusal(facts, new) or self._hold(facts, new)
        if obstacle := obstacle or self._enqueue(facts, new, now_ms):
            self.withdraw(identity)
            return obstacle
        approvals = (
            sum(map(membership.may_approve, proposal.approvers))
            for proposal in membership.join_requests
            if proposal.member.identity == identity
        )
        answer = Answer(max(approvals, default=0), facts.approvals_needed(request.applicant))
        if not request.applicant.guest and request in self.latecomers(facts):
            return replace(answer, code=LOBBY_FULL_CODE)
        return answer

    def latecomers(self, facts: AdmissionFacts) -> list[PendingRequest]:
        """Return the known and invited computers for which a lobby has no seat, oldest first.

        They get a seat that becomes free, or else ask again at the running table.
        """
        if not facts.seats:
            return []
        pools = map(self._queue.pool, (Pool.KNOWN_COMPUTERS, Pool.INVITED_COMPUTERS))
        queued = sorted(itertools.chain(*pools), key=lambda waiting: waiting.arrival)
        wanted = [
            w.request for w in queued if request_id(w.request.applicant) not in self._declined
        ]
        return wanted[facts.seats - 1 :]

    def _read(self, facts: AdmissionFacts, signed: SignedRequest) -> PendingRequest | str:
        """Return the result of `request_of`, marked if it claims the place of another phone."""
        request = request_of(signed, facts)
        if isinstance(request, str) or not request.applicant.guest or request.applicant.replaces:
            return request
        phone = request.applicant
        if facts.seats:
            claims = self._lobby_namesake(facts, phone) is not None
        else:
            expected = self._expected.get(name_key(phone.nickname), phone.identity)
            claims = expected != phone.identity and not facts.roster.knows(Entry.of(phone))
        return replace(request, is_invited=False, claims_place=True) if claims else request

    def _lobby_namesake(self, facts: AdmissionFacts, phone: Member) -> Member | None:
        """Return the other phone that has a place in the lobby under this phone's name, or None."""
        named = (waiting.request for waiting in self._queue.named(phone.nickname))
        placed = [other.applicant for other in named if _is_arrival(facts.roster, other)]
        if not facts.seats or any(other.identity == phone.identity for other in placed):
            return None
        return next((other for other in placed if request_id(other) not in self._declined), None)

    def _hold(self, facts: AdmissionFacts, new: Waiting) -> Held | None:
        """Return why a phone that wants a new seat has to wait, or None. Note what to ask."""
        host, membership = _own_name(facts).removesuffix(TABLE_MARK), facts.membership
        if self._exceeds_address(facts, new):
            self._held_until_ms[new.source] = new.expires_ms
            if self.is_unattended:
                return Held(Text("held_address_until_next_game"))
            return Held(Text("held_for_address", {"host": host}))
        if new.pool != Pool.ARRIVALS or membership.is_hall:
            return None
        old = self._queue.get(new.identity)
        is_queued = old is not None and old.pool == Pool.ARRIVALS
        if is_queued and facts.seats:
            return None
        queued = len(self._queue.pool(Pool.ARRIVALS))
        if (queued if facts.seats else membership.guest_count) >= PARTY_GUESTS_MAX:
            self._hall_wanted_until_ms = new.expires_ms
            if self.is_unattended:
                return Held(Text("held_until_next_game"))
            if self.declines_hall:
                return Held(Text("held_until_seat_free", {"count": PARTY_GUESTS_MAX, "host": host}))
            return Held(Text("held_for_hall", {"count": PARTY_GUESTS_MAX, "host": host}))
        if is_queued or not self._awaited or new.identity in self._awaited:
            return None
        is_kept = membership.guest_count + queued + len(self._awaited) >= PARTY_GUESTS_MAX
        return Held(Text("held_for_returning")) if is_kept else None

    def _exceeds_address(self, facts: AdmissionFacts, new: Waiting) -> bool:
        """Return True for a new key that wants a seat which its address does not have."""
        phone = new.request.applicant
        if not phone.guest or phone.replaces or new.request.claims_place:
            return False
        has_played = phone.identity in self._last_phones or facts.roster.knows(Entry.of(phone))
        # An unattended server releases keys, which then count again.
        is_new = (self.is_unattended or not has_played) and phone.identity not in self.addresses
        return is_new and self.addresses.is_full(new.source)

    def _enqueue(self, facts: AdmissionFacts, new: Waiting, now_ms: int) -> Wording:
        """Give a request its place in the queue, if there is one. Return a refusal, or ""."""
        request, applicant = new.request, new.request.applicant
        if self._make_room(facts, new, now_ms):
            self._queue.put(new)
            self._awaited.discard(new.identity)
            # Its approval may be on its way before it withdraws, so it counts from now on.
            is_wanted = new.pool == Pool.ARRIVALS or self.approves == Approves.EVERYONE
            if applicant.guest and is_wanted and not (applicant.replaces or request.claims_place):
                self.addresses.add(new.identity, new.source)
            return ""
        self.withdraw(new.identity)
        if applicant.guest:
            is_full = new.pool == Pool.ARRIVALS and facts.seats
            return receipt_text(Receipt(ReceiptCode.TABLE_FULL, (GUESTS_MAX,))) if is_full else ""
        advice = ", or ask for the link" if new.pool == Pool.UNINVITED_COMPUTERS else ""
        return f"{WAITING_MAX[new.pool]} others are already waiting to join: try again soon{advice}"

    def _request_by(self, identity: bytes) -> PendingRequest | None:
        """Return the queued request of the applicant with this identity key, or None."""
        waiting = self._queue.get(identity)
        return None if waiting is None else waiting.request

    def free_name(self, facts: AdmissionFacts, applicant: Member) -> str:
        """Return the applicant's name, with a number if a member or a waiting applicant has it.

        After 2 to 9, the numbers follow from the applicant's key, so that nobody can make the
        search long by taking them. The number replaces one that an earlier offer has added.
        """
        name, identity = applicant.nickname, applicant.identity
        hashes = (digest("free-name", identity + n.to_bytes(8)) for n in itertools.count())
        drawn = (int.from_bytes(value) % NAME_NUMBERS for value in hashes)

        def is_free(each: str) -> bool:
            return not self._queue.named(each) and facts.membership.slot_named(each) is None

        stem = re.sub(r" [0-9]+$", "", name)
        if is_free(stem):  # The player has typed that number, as in "Agent 007".
            stem = name
        numbered = (with_suffix(stem, f" {n}") for n in itertools.chain(range(2, 10), drawn))
        return next(filter(is_free, itertools.chain([name], numbered)))

    def withdraw(self, identity: bytes) -> None:
        """Drop the request of an applicant.

        A decline still applies to another validator's approval, until the applicant asks again.
        """
        if (waiting := self._queue.pop(identity)) is not None:
            self._clicked.discard(waiting.request.id)

    def _drop_seated(self, identity: bytes) -> None:
        """Drop the request of a new member, and note the address from which a phone has asked."""
        if (waiting := self._queue.get(identity)) and waiting.request.applicant.guest:
            self.addresses.add(identity, waiting.source)
        self.withdraw(identity)

    def _drop_expired(self, facts: AdmissionFacts, now_ms: int, keep: bytes) -> None:
        """Drop the expired requests at the front of each pool, up to the arrival of `keep`."""
        for pool in Pool:
            while oldest := next(iter(self._queue.pool(pool)), None):
                is_renewed = oldest.identity == keep and pool == Pool.ARRIVALS
                if is_renewed or not _has_expired(facts, oldest, now_ms):
                    break
                self.withdraw(oldest.identity)

    def expire(self, facts: AdmissionFacts, now_ms: int) -> None:
        """Drop the join requests whose applicants are now members, or have stopped repeating them.

        In a lobby, the request of an invited phone does not expire, because the phone may be
        asleep. This passes over all requests, so call it for each step and not for each request.
        """

        def is_member(identity: bytes) -> bool:
            return facts.membership.slot_of(key_id(identity)) is not None

        self._follow(facts.roster)
        for waiting in self._queue:
            if is_member(waiting.identity):
                self._drop_seated(waiting.identity)
            elif _has_expired(facts, waiting, now_ms) or self._is_blocked(waiting):
                self.withdraw(waiting.identity)
        if self._declined or self._clicked:
            pending = self._all_requests(facts)
            self._declined &= {request_id(request.applicant) for request in pending}
            self._clicked &= {request.id for request in pending}
        is_awaiting = now_ms < self._awaited_until_ms
        self._awaited = {key for key in self._awaited if is_awaiting and not is_member(key)}
        self._held_until_ms = {a: ms for a, ms in self._held_until_ms.items() if now_ms < ms}
        if now_ms >= self._hall_wanted_until_ms:
            self._hall_wanted_until_ms = 0
        self.addresses.trim(lambda key: is_member(key) or self._queue.get(key) is not None)

    def _is_blocked(self, waiting: Waiting) -> bool:
        is_blocked = self.addresses.state_of(waiting.source) == "blocked"
        is_phone = bool(waiting.request.applicant.guest)
        return is_phone and (is_blocked or self.addresses.is_blocked(waiting.identity))

    def _refusal(self, facts: AdmissionFacts, new: Waiting) -> Wording:
        """Return why a join request is refused instead of awaiting a decision, or ""."""
        applicant, host = new.request.applicant, _own_name(facts)
        if self._is_blocked(new):
            return Text("join_address_removed", {"host": host})
        if refusal := _table_refusal(facts, applicant) or self._declined_text(facts, applicant):
            return refusal
        if self.is_unattended and not self.approves_unasked(facts, new.request):
            return _refusal_without_owner(new.request)
        is_uninvited = new.request.standing(facts.roster) == Standing.UNINVITED
        if is_uninvited and self._declines_by_source[new.source] >= DECLINES_PER_SOURCE:
            return Text("join_declined_needs_link", {"host": host})
        if self._exceeds_address(facts, new) and self.addresses.state_of(new.source) == "declined":
            return Text("join_address_full", {"host": host})
        if new.pool == Pool.ARRIVALS and self._request_by(new.identity) == new.request:
            return ""  # It keeps the name that it has.
        return self._conflict(facts, new.request)

    def _conflict(self, facts: AdmissionFacts, request: PendingRequest) -> Wording:
        """Return a refusal if other requests hold the name or the last seats, otherwise ""."""
        roster, applicant, name = facts.roster, request.applicant, request.applicant.nickname
        is_uninvited = request.standing(roster) == Standing.UNINVITED

        def rivals(others: Iterable[Waiting]) -> list[PendingRequest]:
            # An uninvited request holds no name and no seat against one that is invited.
            return [
                other.request
                for other in others
                if other.identity != applicant.identity
                if facts.membership.slot_of(key_id(other.identity)) is None
                if request_id(other.request.applicant) not in self._declined
                if is_uninvited or other.request.standing(roster) != Standing.UNINVITED
                if not (request.claims_place and _is_arrival(roster, other.request))
            ]

        if rivals(self._queue.named(name)):
            if applicant.replaces or request.claims_place:
                return Text("join_seat_contested", {"name": name})
            return Text("join_name_in_use", {"name": name})
        if applicant.guest or not facts.seats or facts.params.join_rule != JoinRule.CLOSED:
            return ""  # Only a closed table cannot admit a computer after its start.
        pools = map(self._queue.pool, (Pool.KNOWN_COMPUTERS, Pool.INVITED_COMPUTERS))
        is_full = 1 + len(rivals(itertools.chain(*pools))) >= facts.seats
        return Text("join_lobby_full", {"count": facts.seats}) if is_full else ""

    def _declined_text(self, facts: AdmissionFacts, applicant: Member) -> Wording:
        """Return the message for an applicant whose request has been declined, otherwise "".

        A join request counts as declined if the local player has declined it, or if so many
        validators have declined it that the remaining ones are too few to admit the applicant.
        """
        if not (self._declined or any(peer.declined for peer in facts.members.values())):
            return ""
        declined, membership = request_id(applicant), facts.membership
        validators = [membership.members[slot] for slot in membership.validator_slots]
        names = [
            member.nickname
            for member in validators
            if member.identity in facts.members
            and declined in facts.members[member.identity].declined
        ]
        if declined in self._declined:
            names = [_own_name(facts)]
        elif len(validators) - len(names) >= facts.approvals_needed(applicant):
            return ""
        return Text("join_declined", {"name": names[0]})

    def _make_room(self, facts: AdmissionFacts, new: Waiting, now_ms: int) -> bool:
        """Make room in the queue of join requests for `new`. Return False if there is none.

        In a full pool, an expired request is dropped, such as that of a phone that has gone to
        sleep. If none has expired, an address with many places loses one, but no seat in a lobby.
        """
        is_seat = new.pool == Pool.ARRIVALS and bool(facts.seats)
        limit = WAITING_MAX[new.pool]
        if new.pool == Pool.ARRIVALS and facts.membership.is_hall:
            limit = GUESTS_MAX if is_seat else HALL_ARRIVALS_MAX
        others, old = self._queue.pool(new.pool), self._queue.get(new.identity)
        has_place = old is not None and old.pool == new.pool
        if len(others) - has_place < limit or (has_place and is_seat):
            return True
        victim: Waiting | None = next(iter(others))
        if victim and now_ms < victim.expires_ms:
            victim = None if is_seat else self._queue.crowded_out(new.pool, new.source)
        if victim is not None:
            self.withdraw(victim.identity)
        return victim is not None

    # The other members.

    def forwarded(self, facts: AdmissionFacts) -> tuple[SignedRequest, ...]:
        """Return the queued join requests that this node forwards to the table's other members.

        At most `FORWARDED_MAX` are returned, with those of known and invited applicants first. A
        phone that this node approves by itself needs no forwarding.
        """
        roster = facts.roster
        undecided = (
            r for r in self.waiting if not (facts.may_approve and self.admits_unseen(facts, r))
        )
        requests = sorted(undecided, key=lambda request: request.standing(roster))
        return tuple(
            SignedRequest(request.envelope, int(request.standing(roster) != Standing.UNINVITED))
            for request in requests[:FORWARDED_MAX]
        )

    @property
    def declined(self) -> tuple[bytes, ...]:
        """The `request_id` of each pending request that the player has declined."""
        return tuple(sorted(self._declined))[:DECLINED_MAX]

    def wants_hall(self, facts: AdmissionFacts) -> bool:
        """Return True if a phone waits here for a seat, and the player has not declined a hall."""
        return bool(self._hall_wanted_until_ms) and self._may_become_hall(facts)

    def _may_become_hall(self, facts: AdmissionFacts) -> bool:
        return not (self.declines_hall or facts.membership.is_hall or facts.membership.has_ended)

    # The player.

    def asks_for_hall(self, facts: AdmissionFacts) -> bool:
        """Return True if the player has to decide whether to let a whole hall in."""
        is_full = facts.membership.guest_count >= PARTY_GUESTS_MAX
        waits_elsewhere = is_full and any(peer.wants_hall for peer in facts.members.values())
        is_wanted = bool(self._hall_wanted_until_ms) or waits_elsewhere
        return is_wanted and facts.may_approve and self._may_become_hall(facts)

    def own_addresses(self, facts: AdmissionFacts) -> tuple[AddressView, ...]:
        """Return the addresses that the player should see, with the phones that joined here."""
        if facts.seats:
            arrivals = (waiting for waiting in self._queue if waiting.pool == Pool.ARRIVALS)
            phones = [waiting.request.applicant for waiting in arrivals]
        else:
            phones = facts.membership.guests()
        return self.addresses.views(phones, self._held_until_ms)

    def address_views(self, facts: AdmissionFacts) -> tuple[AddressView, ...]:
        """Return `own_addresses`, together with those of the other nodes of a cluster."""
        members = facts.members.values() if self.is_unattended else ()
        shared = (each for peer in members for status in peer.cluster for each in status.addresses)
        return self.addresses.merged(self.own_addresses(facts), shared)

    @property
    def waiting(self) -> list[PendingRequest]:
        """The pending join requests that were made to this node, oldest first."""
        return [waiting.request for waiting in self._queue]

    def requests(self, facts: AdmissionFacts) -> list[PendingRequest]:
        """Return the join requests that the player can approve.

        Those already on the chain come first, then known, invited and uninvited applicants. A
        validator can propose to restore any seat, but the player is shown only the applicant's
        name. The seat must therefore have that name.
        """
        return [
            request
            for request in self._all_requests(facts)
            if not self._declined_text(facts, request.applicant)
            and not _table_refusal(facts, request.applicant)
            and not self.addresses.is_blocked(request.applicant.identity)
            and request.applicant.replaces == _seat_named(facts, request.applicant)
        ]

    def _all_requests(self, facts: AdmissionFacts) -> list[PendingRequest]:
        # A member that has missed a removal still honors an invite that has ended.
        removals = len(facts.membership.removed_guests)
        forwarded = (
            request_of(
                signed if peer.removals == removals else SignedRequest(signed.envelope), facts
            )
            for peer in facts.members.values()
            for signed in peer.requests
        )
        signed = [*self.waiting, *(r for r in forwarded if isinstance(r, PendingRequest))]
        signed.sort(key=lambda request: request.standing(facts.roster))
        requests = {
            proposal.member: PendingRequest(proposal.member, approvers=proposal.approvers)
            for proposal in facts.membership.join_requests
        }
        for request in signed:
            earlier = requests.get(request.applicant, request)
            if earlier is request or not earlier.envelope:
                requests[request.applicant] = replace(request, approvers=earlier.approvers)
        return list(requests.values())

    def decide(self, request: PendingRequest, *, approves: bool) -> None:
        """Record that the player has approved or declined a request.

        After an approval, the caller adds the applicant to the roster.
        """
        waiting = self._queue.get(request.applicant.identity)
        if approves:
            self._clicked.add(request.id)
            if waiting is not None and request.applicant.guest:
                self.addresses.add(waiting.identity, waiting.source)
            if request.claims_place:
                self._hand_over(request.applicant)
            return
        self._declined.add(request_id(request.applicant))
        self._invited.discard((request.applicant.identity, request.applicant.guest))
        if waiting is not None:
            self._update(waiting, waiting.request)
            self._declines_by_source[waiting.source] += 1
            if len(self._declines_by_source) > DECLINED_SOURCES_MAX:
                del self._declines_by_source[next(iter(self._declines_by_source))]

    def _hand_over(self, phone: Member) -> None:
        """Make the request of `phone` the only one under its name."""
        for waiting in self._queue.named(phone.nickname):
            if waiting.identity == phone.identity:
                self._update(waiting, replace(waiting.request, claims_place=False))
            else:
                self.withdraw(waiting.identity)

    def approved_by_option(self, facts: AdmissionFacts) -> list[Entry]:
        """Return roster entries for the applicants that are admitted without asking the player.

        The roster is the player's list of approved devices, and the setting `approves` decides
        which applicants are added to it automatically. An applicant is skipped if their entry would
        replace that of another waiting applicant, because the two would then replace each other
        without end.
        """
        if self.approves == Approves.NOBODY:
            return []
        requests = [r for r in self.requests(facts) if not (r.applicant.replaces or r.claims_place)]
        known = [
            Entry.of(r.applicant) for r in requests if r.standing(facts.roster) == Standing.KNOWN
        ]
        allowed = filter(self.approves.covers, requests)
        entries = (
            Entry.of(request.applicant)
            for request in allowed
            if not self.admits_unseen(facts, request)
        )
        return [entry for entry in entries if not any(map(entry.replaces, known))]

    def approves_unasked(self, facts: AdmissionFacts, request: PendingRequest) -> bool:
        """Return True if this node approves a join request without asking its player.

        The stack must be the one that this node expects. The player must have approved the same
        key, name and role before, unless the applicant is a phone that has the table's code or
        another validator's approval (PROTOCOL 15.3).
        """
        applicant, roster = request.applicant, facts.roster
        if roster.is_removed(applicant.identity) or applicant.replaces:
            return False
        if request.claims_place or applicant.opening_stack != facts.expected_stack(applicant):
            return False
        if self.is_unattended and not applicant.guest:
            return request.is_invited  # Only an enrolled node is invited, or forwards requests.
        if roster.knows(Entry.of(applicant)) and not self.is_unattended:
            return True
        if not applicant.guest or roster.protects(applicant.nickname):
            return False
        if facts.claims_owner(applicant):
            return False
        if request.approvers:
            return not roster.is_removed(facts.membership.identity_of(request.approvers[0]))
        return request.is_invited and facts.params.join_rule == JoinRule.CODE

    def listed(self, facts: AdmissionFacts) -> tuple[list[PendingRequest], list[PendingRequest]]:
        """Return the requests in a lobby that Start approves, and those of uninvited applicants.

        Both lists are in order of arrival.
        """
        self._follow(facts.roster)
        shown = {request.applicant.identity for request in self.requests(facts)}
        shown -= {request.applicant.identity for request in self.latecomers(facts)}
        arrivals, uninvited = list[PendingRequest](), list[PendingRequest]()
        for request in self.waiting:
            if request.applicant.identity in shown:
                is_uninvited = request.standing(facts.roster) == Standing.UNINVITED
                (uninvited if is_uninvited else arrivals).append(request)
        return arrivals, uninvited

    def welcome_phones(self, facts: AdmissionFacts) -> list[Member]:
        """Return the phones in a lobby or at a table that this node approves without asking.

        They are in order of arrival. At a table, another validator may have let others in.
        """
        if facts.seats:
            phones = (request for request in self.listed(facts)[0] if request.applicant.guest)
            return [each.applicant for each in phones if self.approves_unasked(facts, each)]
        guests = facts.membership.guests()
        kept = (guest for guest in guests if not self.keeps_out(facts.roster, guest.identity))
        return [guest for guest in kept if self._readmits(facts, guest)]

    def _readmits(self, facts: AdmissionFacts, guest: Member) -> bool:
        applicant = replace(guest, opening_stack=facts.expected_stack(guest), replaces=())
        return self.approves_unasked(facts, PendingRequest(applicant, is_invited=True))

    def admits_unseen(self, facts: AdmissionFacts, request: PendingRequest) -> bool:
        """Return True for a phone that this node approves without showing it to its player."""
        is_open = facts.params.join_rule == JoinRule.CODE
        return is_open and bool(request.applicant.guest) and self.approves_unasked(facts, request)

    def _is_approved(self, facts: AdmissionFacts, request: PendingRequest) -> bool:
        return request.id in self._clicked or self.approves_unasked(facts, request)

    def due_approvals(self, facts: AdmissionFacts) -> list[Admit]:
        """Return the `Admit` operations that this node owes, as many as fit into one block."""
        membership, me = facts.membership, facts.me
        if membership.has_ended or not facts.may_approve:
            return []
        requests, approvals = self.requests(facts), []
        is_full = membership.guest_count >= membership.guests_max
        removals, admitted = (len(membership.removed_guests),), set[bytes]()
        # A proposal beyond the limit pushes this node's oldest off the chain. If that applicant
        # still waits, it is proposed again, so only those who have gone lose their places.
        room = membership.requests_max - sum(
            bool(request.envelope) for request in requests if request.approvers[:1] == (me,)
        )
        for request in requests:
            applicant, approvers = request.applicant, request.approvers
            if is_full and applicant.guest and not applicant.replaces:
                continue
            # After validators have left, it can take a repeated approval to admit.
            count = sum(map(membership.may_approve, approvers))
            needed = facts.approvals_needed(applicant)
            has_approved, is_proposal = (
                me in approvers and count < needed,
                not approvers and needed > 1,
            )
            if has_approved or (is_proposal and room < 1) or not self._is_approved(facts, request):
                continue
            # The stack of a person's second device is known only once the first has its seat.
            if not admitted.isdisjoint(
                facts.people.devices_of(applicant.identity, applicant.nickname)
            ):
                continue
            admitted.add(applicant.identity)
            room -= is_proposal
            join = request_id(applicant) if approvers else request.envelope
            approvals.append(Admit(join, applicant.opening_stack, applicant.replaces, removals))
            if len(approvals) == MEMBER_OPERATIONS_MAX:
                break
        return approvals

    def view(self, facts: AdmissionFacts, request: PendingRequest) -> JoinRequestView:
        """Return the details of a join request, for display to this node's player."""
        applicant, membership = request.applicant, facts.membership
        standing = request.standing(facts.roster)
        note = stranger_note(Entry.of(applicant), facts.roster, facts.closing_stacks)
        if request.claims_place:
            note = Text("applicant_other_browser", {"name": applicant.nickname})
        return JoinRequestView(
            id=request.id,
            key=applicant.identity.hex(),
            name=applicant.nickname,
            guest=bool(applicant.guest),
            stack=applicant.opening_stack,
            approvals=sum(map(membership.may_approve, request.approvers)),
            needed=facts.approvals_needed(applicant),
            approved=facts.me in request.approvers or self._is_approved(facts, request),
            uninvited=standing == Standing.UNINVITED and not request.approvers,
            replaces=applicant.replaces,
            note=note,
        )


def is_seated(membership: Membership, identity: bytes) -> bool:
    """Return True if this is the key of a phone that has a seat at the table."""
    if (slot := membership.slot_of(key_id(identity))) is None:
        return False
    member = membership.members[slot]
    return member.identity == identity and bool(member.guest) and not member.removed


def _is_phone_code(codes: Codes, secret: bytes) -> bool:
    return hmac.compare_digest(secret, codes.phone) or hmac.compare_digest(secret, codes.invite)


def _is_arrival(roster: Roster, request: PendingRequest) -> bool:
    """Return True for a known or invited phone."""
    is_welcome = request.is_invited or request.standing(roster) == Standing.KNOWN
    return bool(request.applicant.guest) and is_welcome


def _has_expired(facts: AdmissionFacts, waiting: Waiting, now_ms: int) -> bool:
    may_sleep = bool(facts.seats) and waiting.pool in {Pool.ARRIVALS, Pool.DECLINED}
    return now_ms >= waiting.expires_ms and not may_sleep


def _own_name(facts: AdmissionFacts) -> str:
    return "the host" if facts.me is None else facts.membership.members[facts.me].nickname


def _table_refusal(facts: AdmissionFacts, applicant: Member) -> Wording:
    """Return why an applicant cannot join even if the validators approve, otherwise "".

    If the table has ended, only an applicant who was removed from the group or barred from the
    table is refused. Any other may wait for the group's next table. A full party is no reason,
    because it can become a hall.
    """
    membership = facts.membership
    if facts.roster.is_removed(applicant.identity):
        return Text("join_removed", {"host": _own_name(facts)})
    if key_id(applicant.identity) in facts.params.barred:
        return receipt_text(Receipt(ReceiptCode.REMOVED))
    if membership.has_ended:
        return ""
    if facts.params.join_rule == JoinRule.CLOSED and (applicant.guest or not facts.seats):
        return receipt_text(Receipt(ReceiptCode.CLOSED_TABLE))
    lock = None if applicant.replaces else membership.admission_refusal()
    receipt = lock or membership.validate_applicant(applicant)
    if receipt is None or receipt.code == ReceiptCode.PARTY_FULL:
        return ""
    return receipt_text(receipt)


def _refusal_without_owner(request: PendingRequest) -> Text:
    """Return why an unattended server refuses a request about which another node would ask."""
    applicant = request.applicant
    if request.is_invited or request.claims_place:
        return Text("join_name_reserved", {"name": applicant.nickname})
    return Text("needs_current_link")


def _seat_named(facts: AdmissionFacts, applicant: Member) -> tuple[int, ...]:
    """Return the slot of the guest under whose name a phone applies, if there is one."""
    slot = facts.membership.slot_named(applicant.nickname) if applicant.guest else None
    return (slot,) if slot is not None and facts.membership.members[slot].guest else ()


def request_of(signed: SignedRequest, facts: AdmissionFacts) -> PendingRequest | str:
    """Verify a join request. Return it as a `PendingRequest`, or return why it is invalid.

    This node fills in the applicant's opening stack from its own records. A phone that uses the
    name of a guest at the table instead asks to take over that guest's seat.
    """
    applicant = verified_applicant(signed.envelope, facts.chain_id)
    if isinstance(applicant, str):
        return applicant
    replaces = _seat_named(facts, applicant)
    stack = 0 if replaces else facts.expected_stack(applicant)
    applicant = replace(applicant, opening_stack=stack, replaces=replaces)
    return PendingRequest(applicant, signed.envelope, bool(signed.is_invited))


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
