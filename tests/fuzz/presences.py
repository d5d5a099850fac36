"""Target: hostile presences for `Admission` and `NextTable`, without any I/O (PROTOCOL 15)."""

from collections.abc import Iterator, Mapping
from typing import Literal, NamedTuple

from msgspec.structs import replace

from consensus.crypto.signing import key_id
from consensus.encoding import DecodeError
from node.game.params import decode_params
from node.group.admission.policy import Admission, AdmissionFacts
from node.group.next_table.commands import Agree, Command
from node.group.next_table.effects import StoreFoundedTable, StoreSignatures
from node.group.next_table.facts import Facts, HostFacts, JoinerFacts, PeerLink, TableFacts
from node.group.next_table.lobby import Screen
from node.group.next_table.lobby_screen import GRACE_MS
from node.group.next_table.machine import NextTable
from node.group.next_table.outgoing import presence_for
from node.group.next_table.signatures import Signatures
from node.group.next_table.states import Moved
from node.group.next_table.terms import continuing_terms, validate_terms
from node.group.presence import (
    Consent,
    Presence,
    SignedRequest,
    Terms,
    parse_presence,
    presence_frame,
)
from node.group.roster import Entry, Roster
from node.replica.genesis import MEMBERS_MAX, Join, build_descriptor
from node.replica.membership import Membership, genesis_members
from node.results.people import People
from node.storage.table_file import Table, sign_accept, sign_join
from tests.english import english
from tests.fuzz.files import CONTROL_CHARACTER
from tests.fuzz.links import (
    COMPUTERS,
    GROUP,
    MEMBERS,
    NONCE,
    SAM,
    STRANGER,
    TABLE,
    TERMS,
    joiner_presences,
    request_of,
)
from tests.fuzz.structure import Attacker
from tests.fuzz.target import Sandbox, Target
from tests.stress.group_tables import GroupTable, name_on

OWN = COMPUTERS[1]
"""The node under test."""
FRIENDS = COMPUTERS[0], COMPUTERS[2]
SENDERS = {computer.identity: computer for computer in (*FRIENDS, SAM)}
ATTACKER = Attacker(TABLE.chain_id, MEMBERS[0].identity, MEMBERS[2].identity, STRANGER.identity)
CONTINUING = continuing_terms(TABLE.descriptor, TABLE.chain_id)
STALLED = GroupTable(TABLE, MEMBERS)
"""The table of the role "member". The target `checkpoints` covers hostile checkpoints."""
STALLED.is_stalled = True
STEPS_MAX = 40

Role = Literal["host", "joiner", "member"]
Button = Literal["", "agree", "leave out", "approve", "decline", "remove"]


class Step(NamedTuple):
    """A presence arrives, time passes, and then the player may click."""

    frame: bytes
    is_late: bool = False
    click: Button = ""


class PresenceAttack(NamedTuple):
    role: Role
    steps: list[Step]


def _seeds() -> Iterator[PresenceAttack]:
    def step(presence: Presence) -> Step:
        return Step(ATTACKER.unsign(presence_frame(presence)), is_late=True, click="agree")

    yield PresenceAttack("joiner", [*map(step, joiner_presences())])
    stranger = Presence(SAM, requests=(request_of(TABLE.chain_id, guest=1),))
    members = TABLE.descriptor.members
    names = [computer.member.nickname for computer in (OWN, *FRIENDS)]
    roles: tuple[tuple[Role, Terms, list[str]], ...] = (
        ("host", TERMS, names),
        ("member", CONTINUING, []),
    )
    for role, terms, people in roles:
        draft = build_descriptor(
            terms.name, NONCE, members, terms.params, keeps_stacks=bool(terms.keeps_stacks),
            continues=terms.continues, people=people,
        )  # fmt: skip
        checkpoint = STALLED.checkpoint(0)
        if terms.continues:
            draft, _ = checkpoint.successor(replace(draft, stacks=(0,) * len(members)))
        accepts = tuple(sign_accept(keys, draft) for keys in MEMBERS)
        presences = [stranger]
        for slot in (0, 2):
            join = SignedRequest(sign_join(MEMBERS[slot], TABLE.chain_id, Join(members[slot])), 1)
            consent = Consent(terms, NONCE, 1, (SAM.identity,), (draft,), accepts[slot])
            presences.append(
                Presence(
                    COMPUTERS[slot], TABLE.chain_id, consent=(consent,), requests=(join,),
                    declined=(bytes(32),), checkpoint=checkpoint.id,
                )
            )  # fmt: skip
        signed = Table(draft, accepts, TABLE.addresses)
        moved = Presence(
            FRIENDS[0], signed.chain_id, (signed.record,), removed=(key_id(SAM.identity),)
        )
        yield PresenceAttack(role, [*map(step, (*presences, presences[-1], moved))])


class _Node:
    """Runs admission and the machine as `Driver` does, and checks what it would send."""

    def __init__(self, role: Role) -> None:
        self.role, self.heard = role, dict[bytes, Presence]()
        self.admission, self.machine = Admission(), NextTable(MEMBERS[1], lambda: NONCE)
        self.signatures = Signatures(identity=OWN.identity)
        self.roster = Roster().approve(Entry.of(computer.member) for computer in FRIENDS)
        members = genesis_members(TABLE.descriptor)[slice(1, 2) if role == "host" else slice(3)]
        self._membership = Membership.genesis(members, range(len(members)))

    @property
    def admission_facts(self) -> AdmissionFacts:
        is_host = self.role == "host"
        return AdmissionFacts(
            chain_id=TABLE.chain_id, membership=self._membership, me=0 if is_host else 1,
            params=decode_params(TERMS.params), roster=self.roster, seats=MEMBERS_MAX * is_host,
            members={} if is_host else self._friends(),
        )  # fmt: skip

    def _friends(self) -> Mapping[bytes, Presence]:
        approved = {entry.identity for entry in self.roster.entries if not entry.guest}
        return {key: peer for key, peer in self.heard.items() if key in approved}

    def _facts(self, now_ms: int) -> Facts:
        links = [
            PeerLink(
                identity=key, is_member=self.role == "member" and key != SAM.identity, presence=peer
            )
            for key, peer in self.heard.items()
        ]
        role: HostFacts | JoinerFacts | TableFacts
        if self.role == "host":
            applicants = [request.applicant for request in self.admission.waiting]
            role = HostFacts(terms=TERMS, seats=MEMBERS_MAX, applicants=applicants)
        elif self.role == "joiner":
            role = JoinerFacts(inviter=FRIENDS[0].identity)
        else:
            role = STALLED.facts(self.signatures, self.roster, links, 0, {})
        return Facts(
            now_ms=now_ms, group=GROUP, own=OWN, roster=self.roster, people=People(), links=links,
            known_name=lambda identity: name_on(self.roster, identity), role=role,
        )  # fmt: skip

    def receive(self, frame: bytes, now_ms: int) -> None:
        for sender in SENDERS:
            try:
                presence = parse_presence(frame, sender)
            except DecodeError:
                continue
            if not any(validate_terms(room.terms) for room in presence.hosted):
                self.heard[sender] = presence
                for request in presence.requests:
                    self.admission.receive(
                        self.admission_facts, request, sender.hex(), now_ms, 9 * GRACE_MS
                    )

    def step(self, now_ms: int, command: Command | None = None) -> bool:
        """Return True if the node has moved to a table."""
        admission_facts = self.admission_facts
        self.admission.expire(admission_facts, now_ms)
        self.admission.due_approvals(admission_facts)
        requests = [
            self.admission.view(admission_facts, request)
            for request in self.admission.requests(admission_facts)
        ]
        for effect in self.machine.step(self._facts(now_ms), command):
            match effect:
                case StoreSignatures(signatures):
                    self.signatures = signatures
                case StoreFoundedTable(table, Screen(phones=phones)):
                    assert table.validate() is None
                    self.roster.approve((*phones, *map(Entry.of, table.descriptor.members)))
                case _:
                    pass
        now = self.machine.situation
        if isinstance(now.state, Moved):
            return True
        view = now.agreement
        shown = (
            *english(view.notes),
            *view.computers,
            *view.phones,
            *(request.name for request in requests),
        )
        assert not CONTROL_CHARACTER.search("".join(shown))
        for link in now.facts.links:
            own = replace(
                presence_for(now, link), requests=self.admission.forwarded(admission_facts),
                declined=self.admission.declined,
            )  # fmt: skip
            assert parse_presence(presence_frame(own), OWN.identity) == own
        return False

    def click(self, button: Button) -> Command | None:
        """Press a button, and return the command for the machine if it has one."""
        screen = self.machine.situation.screen
        match button:
            case "agree" | "leave out" if screen.terms is not None:
                without = [c.identity for c in screen.computers[:1] if button == "leave out"]
                return Agree(screen, screen.terms, without)
            case "approve" | "decline":
                for request in self.admission.requests(self.admission_facts)[:1]:
                    self.admission.decide(request, approves=button == "approve")
            case "remove":
                self.roster = self.roster.remove([Entry.of(FRIENDS[1].member)])
            case _:
                pass
        return None


def _feed(attack: PresenceAttack, _sandbox: Sandbox) -> bool:
    node, now_ms = _Node(attack.role), 0
    for frame, is_late, click in attack.steps[:STEPS_MAX]:
        node.receive(ATTACKER.sign(frame), now_ms)
        for _ in range(2):
            if node.step(now_ms):
                return True
            now_ms += GRACE_MS * is_late
        if (command := node.click(click)) and node.step(now_ms, command):
            return True
    return False


PRESENCES = Target(PresenceAttack, _seeds, _feed, weight=2)
