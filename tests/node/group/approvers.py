"""Validators that admit players to one table, connected without a network."""

from functools import cache
from typing import Any

from msgspec.structs import replace

from consensus.encoding import DIGEST_BYTES, digest
from node.game.params import GameParams, JoinRule
from node.game.receipts import Receipt
from node.group.admission.addresses import Addresses
from node.group.admission.policy import Admission, AdmissionFacts, Held, verified_applicant
from node.group.admission.request_queue import PendingRequest
from node.group.presence import Answer, Computer, Presence, SignedRequest
from node.group.roster import Entry, Roster
from node.replica.genesis import Join, MemberKeys
from node.replica.membership import Admit, Member, Membership, needs_one_approval, new_member
from node.replica.names import name_key
from node.storage.keystore import Keys
from node.storage.table_file import member_of, sign_join
from node.texts import Wording, as_clause

CHAIN = b"c" * 32
PARAMS = GameParams(buy_in=1_000, join_rule=JoinRule.OPEN)
CODE = replace(PARAMS, join_rule=JoinRule.CODE)
LIFETIME_MS = 30_000


@cache
def keys_of(device: str) -> Keys:
    return Keys(digest("test", device.encode()))


def member_keys(device: str) -> MemberKeys:
    """Return the keys of a device. "Gina" and "Gina#2" are two devices with one name."""
    return member_of(keys_of(device), device.partition("#")[0])


def entry(device: str, guest: int = 0) -> Entry:
    return replace(Entry.of(member_keys(device)), guest=guest)


def signed(device: str, guest: int = 0, **changes: object) -> bytes:
    join = Join(replace(member_keys(device), **changes), guest)
    return sign_join(keys_of(device), CHAIN, join)


class Approver:
    """One member's `Admission` and roster. `changes` replaces fields of its facts."""

    def __init__(self, table: Table, slot: int) -> None:
        self.table, self.slot = table, slot
        self.admission, self.roster = Admission(addresses=Addresses(limit=0)), Roster()
        self.changes: dict[str, Any] = {}

    @property
    def facts(self) -> AdmissionFacts:
        others = (approver.presence for approver in self.table.approvers if approver is not self)
        return self._facts({other.sender.identity: other for other in others})

    def _facts(self, members: dict[bytes, Presence]) -> AdmissionFacts:
        facts = AdmissionFacts(
            chain_id=CHAIN, membership=self.table.membership, me=self.slot,
            params=self.table.params, roster=self.roster, members=members,
        )  # fmt: skip
        return replace(facts, **self.changes)

    @property
    def presence(self) -> Presence:
        own = Computer(member_keys(self.table.membership.members[self.slot].nickname))
        facts, admission = self._facts({}), self.admission
        return Presence(
            own, requests=admission.forwarded(facts), declined=admission.declined,
            wants_hall=int(admission.wants_hall(facts)),
        )  # fmt: skip

    def receive(
        self, envelope: bytes, *, invited: bool = True, source: str = ""
    ) -> Answer | Held | Wording | None:
        request = SignedRequest(envelope, int(invited))
        return self.admission.receive(self.facts, request, source, self.table.now_ms, LIFETIME_MS)

    def ask(self, device: str, guest: int = 0, *, invited: bool = True, source: str = "") -> str:
        """Pass on a request. Return the refusal, "" while it waits, "seated", or why it is held."""
        answer = self.receive(signed(device, guest), invited=invited, source=source)
        if isinstance(answer, Held):
            return f"held: {answer.reason}"
        if isinstance(answer, Wording):
            return as_clause(answer)
        return "seated" if answer is None else ""

    @property
    def requests(self) -> list[PendingRequest]:
        return self.admission.requests(self.facts)

    @property
    def listed(self) -> list[str]:
        return [request.applicant.nickname for request in self.requests]

    def know(self, *entries: Entry) -> None:
        self.roster = self.roster.approve(entries)

    def click(self, index: int = 0, *, approves: bool = True) -> None:
        request = self.requests[index]
        if approves:
            self.know(Entry.of(request.applicant))
        self.admission.decide(request, approves=approves)

    def expect_stack(self, name: str, stack: int) -> None:
        self.changes = {"keeps_stacks": True, "closing_stacks": {name_key(name): stack}}


class Table:
    """Validators who hear each other at once, and their replicated membership."""

    def __init__(self, *names: str, params: GameParams = PARAMS) -> None:
        self.params = params
        members = [new_member(keys, votes=True) for keys in map(member_keys, names)]
        self.membership = Membership.genesis(members, range(len(names)))
        self.approvers = [Approver(self, slot) for slot in range(len(names))]
        self.now_ms = 0

    def execute(self, slot: int, admit: Admit) -> None:
        applicant = (
            self.membership.find_applicant(admit.join)
            if len(admit.join) == DIGEST_BYTES
            else verified_applicant(admit.join, CHAIN)
        )
        assert isinstance(applicant, Member)
        applicant = replace(applicant, opening_stack=admit.stack, replaces=admit.replaces)
        outcome = self.membership.approve(
            slot, applicant, is_enough=needs_one_approval(applicant, self.params)
        )
        assert not (isinstance(outcome, Receipt) and outcome.code), outcome

    def settle(self) -> list[str]:
        """Execute approvals until none is due, and return the names of those admitted so far."""
        for _ in range(100):
            is_quiet = True
            for approver in self.approvers:
                approver.admission.expire(approver.facts, self.now_ms)
                for admit in approver.admission.due_approvals(approver.facts):
                    self.execute(approver.slot, admit)
                    is_quiet = False
            if is_quiet:
                return [m.nickname for m in self.newcomers if not m.removed]
        raise AssertionError("the validators never stop approving")

    @property
    def newcomers(self) -> tuple[Member, ...]:
        return self.membership.members[len(self.approvers) :]

    def seat_phone(self, device: str) -> None:
        for slot in range(len(self.approvers) // 2 + 1):
            self.execute(slot, Admit(signed(device, 1), PARAMS.buy_in, ()))
