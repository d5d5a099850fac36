"""Target: hostile presences for the desk and the lobby protocol, without any I/O (PROTOCOL 15)."""

from collections.abc import Iterator, Mapping
from typing import Literal, NamedTuple

from msgspec.structs import replace

from consensus.crypto.signing import key_id
from consensus.encoding import DecodeError
from node.game.params import decode_params
from node.group.desk import Desk, Venue
from node.group.lobby import (
    GRACE_MS,
    Lobby,
    Screen,
    Situation,
    continuing_terms,
    hosting_situation,
    joining_situation,
    room_of,
    validate_terms,
    with_valid_terms,
)
from node.group.presence import (
    Consent,
    Presence,
    SignedRequest,
    Terms,
    parse_presence,
    presence_frame,
)
from node.group.roster import Entry, Roster
from node.replica.genesis import MEMBERS_MAX, Descriptor, Join, Origin, build_descriptor
from node.replica.membership import Membership, genesis_members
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

OWN = COMPUTERS[1]
"""The node under test."""
FRIENDS = COMPUTERS[0], COMPUTERS[2]
SENDERS = {computer.identity: computer for computer in (*FRIENDS, SAM)}
ATTACKER = Attacker(TABLE.chain_id, MEMBERS[0].identity, MEMBERS[2].identity, STRANGER.identity)
CONTINUING = continuing_terms(TABLE.descriptor, TABLE.chain_id)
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


def _successor(draft: Descriptor) -> Descriptor:
    """Add an origin and a start. The target `checkpoints` covers where they come from."""
    origins = (Origin(TABLE.chain_id, 0, bytes(32), ()),)
    return replace(draft, stacks=(0,) * len(draft.members), origins=origins, start=bytes(32))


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
        draft = _successor(draft) if terms.continues else draft
        accepts = tuple(sign_accept(keys, draft) for keys in MEMBERS)
        presences = [stranger]
        for slot in (0, 2):
            join = SignedRequest(sign_join(MEMBERS[slot], TABLE.chain_id, Join(members[slot])), 1)
            consent = Consent(terms, NONCE, 1, (SAM.identity,), (draft,), accepts[slot])
            presences.append(
                Presence(
                    COMPUTERS[slot], consent=(consent,), requests=(join,), declined=(bytes(32),)
                )
            )
        signed = Table(draft, accepts, TABLE.addresses)
        moved = Presence(
            FRIENDS[0], signed.chain_id, (signed.record,), removed=(key_id(SAM.identity),)
        )
        yield PresenceAttack(role, [*map(step, (*presences, presences[-1], moved))])


class _Node:
    """Drives a desk and a lobby as a `Place` does, and checks what it would send to its peers."""

    def __init__(self, role: Role) -> None:
        self.role, self.heard = role, dict[bytes, Presence]()
        self.desk, self.lobby = Desk(), Lobby(MEMBERS[1], GROUP)
        self.roster = Roster().approve(Entry.of(computer.member) for computer in FRIENDS)
        members = genesis_members(TABLE.descriptor)[slice(1, 2) if role == "host" else slice(3)]
        self._membership = Membership.genesis(members, range(len(members)))

    @property
    def venue(self) -> Venue:
        is_host = self.role == "host"
        return Venue(
            chain_id=TABLE.chain_id, membership=self._membership, me=0 if is_host else 1,
            params=decode_params(TERMS.params), roster=self.roster, seats=MEMBERS_MAX * is_host,
            members={} if is_host else self._friends(),
        )  # fmt: skip

    def _friends(self) -> Mapping[bytes, Presence]:
        approved = {entry.identity for entry in self.roster.entries if not entry.guest}
        return {key: peer for key, peer in self.heard.items() if key in approved}

    def _situation(self) -> Situation:
        if self.role == "host":
            applicants = [request.applicant for request in self.desk.waiting]
            return hosting_situation(
                OWN, self.roster, TERMS, applicants, self.heard, closing_stacks={}
            )
        if self.role == "joiner":
            return joining_situation(
                OWN, self.roster, FRIENDS[0].identity, self.heard, closing_stacks={}
            )
        peers = {key: with_valid_terms(peer, CONTINUING) for key, peer in self._friends().items()}
        present = Screen(computers=(OWN, *(peer.sender for peer in peers.values())))
        situation = Situation(
            own=OWN, roster=self.roster, peers=peers, present=present, successor=_successor
        )
        offer = self.lobby.offer(situation)
        return replace(situation, present=replace(present, terms=offer[0] if offer else None))

    def receive(self, frame: bytes, now_ms: int) -> None:
        for sender in SENDERS:
            try:
                presence = parse_presence(frame, sender)
            except DecodeError:
                continue
            if not any(validate_terms(room.terms) for room in presence.room):
                self.heard[sender] = presence
                for request in presence.requests:
                    self.desk.receive(self.venue, request, sender.hex(), now_ms, 9 * GRACE_MS)

    def step(self, now_ms: int) -> Table | None:
        venue, situation = self.venue, self._situation()
        self.desk.expire(venue, now_ms)
        self.desk.due_approvals(venue)
        requests = [self.desk.view(venue, request) for request in self.desk.requests(venue)]
        if (table := self.lobby.step(situation, now_ms)) is not None:
            assert table.validate() is None
            self.lobby.roster_after(table, self.roster)
            return table
        view, click = self.lobby.view(situation, now_ms), self.lobby.click
        shown = (
            *english(view.notes),
            *view.computers,
            *view.phones,
            *(request.name for request in requests),
        )
        assert not CONTROL_CHARACTER.search("".join(shown))
        screen = self.lobby.screen("")
        assert screen is not None
        own = Presence(
            OWN, removed=self.roster.removed_ids, consent=(click.consent,) if click else (),
            room=(room_of(screen, situation, TERMS, MEMBERS_MAX),) if self.role == "host" else (),
            requests=self.desk.forwarded(self.venue), declined=self.desk.declined,
        )  # fmt: skip
        assert parse_presence(presence_frame(own), OWN.identity) == own
        return None

    def click(self, button: Button) -> None:
        screen = self.lobby.screen("")
        assert screen is not None
        match button:
            case "agree" | "leave out" if screen.terms is not None:
                without = [c.identity for c in screen.computers[:1] if button == "leave out"]
                self.lobby.press(screen, screen.terms, NONCE, without=without)
            case "approve" | "decline":
                for request in self.desk.requests(self.venue)[:1]:
                    self.desk.decide(request, approves=button == "approve")
            case "remove":
                self.roster = self.roster.remove([Entry.of(FRIENDS[1].member)])
            case _:
                pass


def _feed(attack: PresenceAttack, _sandbox: Sandbox) -> bool:
    node, now_ms = _Node(attack.role), 0
    for frame, is_late, click in attack.steps[:STEPS_MAX]:
        node.receive(ATTACKER.sign(frame), now_ms)
        for _ in range(2):
            if node.step(now_ms) is not None:
                return True
            now_ms += GRACE_MS * is_late
        node.click(click)
    return False


PRESENCES = Target(PresenceAttack, _seeds, _feed, weight=2)
