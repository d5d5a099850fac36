"""Simulate how the computers of a group start tables, continue games and admit newcomers.

The simulation uses the real `NextTable`, `Admission`, `Roster` and `Membership`. `GroupNode`
replaces the driver and the roles: it reads the facts, performs the effects and sends the presences.
No consensus runs, and nothing is written to a file (`group_tables.py`). A link delivers status
messages in order, and loses those in transit when it closes.
"""

from collections import Counter, defaultdict, deque
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager
from functools import lru_cache, partial
from random import Random
from typing import override

from msgspec.structs import replace

from consensus.crypto.signing import key_id, parse_envelope
from consensus.encoding import decode_as
from netsim.cluster.genesis import build_signed_table
from netsim.runner.patcher import Patcher
from node.game.params import GameParams, JoinRule, encode_params
from node.group.admission.policy import Admission, AdmissionFacts, verified_applicant
from node.group.admission.request_queue import PendingRequest
from node.group.next_table import lobby
from node.group.next_table.branches import Branch, may_go_back
from node.group.next_table.commands import (
    AbandonJoin,
    AcceptOffer,
    Agree,
    Cancel,
    Command,
    Resume,
    TakeSeat,
)
from node.group.next_table.effects import (
    Effect,
    LogTransition,
    ReopenTable,
    ReportFailedJoin,
    StoreFoundedTable,
    StoreJoinedTable,
    StoreSignatures,
)
from node.group.next_table.facts import (
    Facts,
    HostFacts,
    JoinerFacts,
    OtherTable,
    PeerLink,
    TableFacts,
    present_members,
)
from node.group.next_table.lobby import Screen
from node.group.next_table.lobby_screen import GRACE_MS
from node.group.next_table.machine import CHANGES_MAX, Change, NextTable
from node.group.next_table.move import OwnGame
from node.group.next_table.offers import Offer
from node.group.next_table.outgoing import presence_for
from node.group.next_table.situation import Situation
from node.group.next_table.states import Moved, Reason, State
from node.group.presence import (
    Answer,
    Computer,
    Presence,
    SignedRequest,
    Terms,
    parse_presence,
    presence_frame,
)
from node.group.roster import Entry
from node.network.address_book import AddressEntry
from node.replica.genesis import (
    MEMBERS_MAX,
    NONCE_BYTES,
    Descriptor,
    Join,
    chain_id_of,
    lobby_id_of,
)
from node.replica.membership import Member, Membership, SetVote, new_member
from node.results.people import People
from node.storage.keystore import Keys
from node.storage.table_file import Accept, Table, member_of, params_of, sign_join
from node.texts import Text
from node.views.lobby import Agreement
from tests.stress.group_checks import TRANSITIONS, PlayerRecord, require
from tests.stress.group_tables import GroupDisk, GroupTable, game_of, name_on
from transport.link import NO_CHAIN

GROUP = bytes(NONCE_BYTES)
PARAMS = GameParams(join_rule=JoinRule.OPEN)
FRESH_TERMS = Terms("friday", encode_params(PARAMS))
STEP_MS = 20
TURNS_MAX = 30
REQUEST_MS = 30_000
NO_PEOPLE = People()


class _CrashError(Exception):
    """A node loses power between two writes."""


class _CountingMachine(NextTable):
    """Counts the changes of a machine, because not every change has an effect."""

    changes = 0

    @override
    def transition(self, now: Situation, command: Command | None) -> Change | None:
        change = super().transition(now, command)
        self.changes += change is not None
        return change


class GroupNode:
    """One simulated computer of a group. A restart keeps its `disk`, `heights` and `stacks`.

    Attributes:
        at: The table that this node runs, or None in a lobby.
        host: The key of the computer whose lobby or invite this node follows, or b"" at a table.
        attended: The tables that it has run, by chain id. A restored backup does not change them.
        heights: The height of its newest block of each table that has had one, by chain id.
        is_catching_up: The node knows neither its slot nor a checkpoint.
        stacks: Each person's closing stack according to this node's game results, by `name_key`.
        heard: The latest status message on each open link, after the id of the sender's table.
        lies: False status messages that this node sends instead of its true one, by recipient.
        player: The decisions of this node's player. They are checked only if the node `is_honest`.
    """

    def __init__(self, cluster: GroupCluster, keys: Keys, name: str) -> None:
        """Create a simulated computer that is at no table and has approved no other device."""
        self.cluster, self.keys, self.name = cluster, keys, name
        self.own = Computer(member_of(keys, name))
        self.identity, self.disk, self.player = self.own.identity, GroupDisk(), PlayerRecord()
        self.is_honest, self.is_catching_up = True, False
        self.attended: dict[bytes, Table] = {}
        self.heights: dict[bytes, int] = {}
        self.stacks: dict[str, int] = {}
        self.heard: dict[bytes, tuple[bytes, Presence]] = {}
        self.lies: dict[bytes, Presence] = {}
        self.enter(None)

    @property
    def table(self) -> Table | None:
        """The current table on this node's disk."""
        return self.disk.table

    @property
    def chain_id(self) -> bytes:
        """The id of the table that this node runs, or `NO_CHAIN`."""
        return NO_CHAIN if self.at is None else self.at.table.chain_id

    @property
    def height(self) -> int:
        """The height of the newest block that this node has of the table that it runs."""
        start = 0 if self.at is None else self.at.table.descriptor.start_height
        return self.heights.get(self.chain_id, start)

    @property
    def situation(self) -> Situation:
        """The machine's state and facts after its last step."""
        return self.machine.situation

    @property
    def agreement(self) -> Agreement:
        """What the player sees of the lobby."""
        return self.situation.agreement

    def enter(self, table: Table | None, host: bytes = b"") -> None:
        """Make `table` the current one, and start a new machine there or in the lobby of `host`.

        `table` is None for a node without a table, and `host` is an identity key. The node forgets
        its pending join requests, and all that its player has agreed to.
        """
        self.disk.table, self.host = table, host
        self.at = None if host or table is None else self.cluster.shared(table)
        new_nonce = partial(self.cluster.random.randbytes, NONCE_BYTES)
        self.machine = _CountingMachine(self.keys, new_nonce)
        self.admission, self._answers = Admission(), dict[bytes, Answer]()
        self.player.cancel()
        if table is not None and not host:
            self.attended[table.chain_id] = table
            mark = self.disk.marks.get(table.chain_id)
            if mark is not None and mark.voidable in self.attended:  # As in `SignatureStore`.
                self.disk.marks[table.chain_id] = mark.leave()
        self.advance()

    def restart(self) -> None:
        """Simulate a crash and restart: close all links, and return to the table stored on disk."""
        self.cluster.close_links(self, self.cluster.nodes)
        self.enter(self.table)

    # The player.

    def press(
        self, terms: Terms | None = None, without: Collection[str] = (), shown: str = ""
    ) -> None:
        """Simulate the player pressing the lobby button that agrees to start a new table.

        `shown` is the id of the lobby screen that the player saw; the default is the latest.
        `terms`, the table's name and rules, default to those that the player agreed to before, or
        else to those on the screen. `without` names the players to leave out. Nothing happens if
        there is no such screen, or there are no terms. The peers hear of it in the next step.
        """
        now, screen = self.situation, self.machine.screen(shown)
        if screen is None or not (terms := terms or (now.click or screen).terms):
            return
        keys = [key for name in without for key in now.lobby.others_named(screen, name)]
        self.player.press(screen, terms, keys, self._rolls)
        self.advance(Agree(screen, terms, keys, is_proposal=terms != screen.terms))

    def press_continue(self, without: Collection[str] = ()) -> None:
        """Press Continue, which accepts the other table on the screen if there is one."""
        if self.at is None:
            return
        now = self.situation
        offer = next((o for o in now.offers.open if o.id == now.screen.other_table), None)
        if offer is None:
            self.press(now.terms_to_play_on, without)
        else:
            self.accept(offer)

    def accept(self, offer: Offer) -> None:
        """Accept the offer of another table."""
        self.player.accept(offer.chain_id, is_joining=self.situation.chosen is not None)
        self.advance(AcceptOffer(offer))

    def cancel(self, reason: Reason = Reason.CANCELED) -> None:
        """Press Cancel."""
        self.player.cancel()
        self.advance(Cancel(reason))

    def decide(self, request: PendingRequest) -> None:
        """Simulate this node's player approving a request to join."""
        self.player.requests.append(request.applicant)
        self.approve([Entry.of(request.applicant)])
        self.admission.decide(request, approves=True)

    def approve(self, entries: Sequence[Entry]) -> None:
        """Add devices to the player's list of approved devices, as if approved in earlier games."""
        self.player.approved += entries
        self.disk.roster = self.disk.roster.approve(entries)

    def remove(self, entry: Entry) -> None:
        """Remove a device from the group."""
        self.player.removed.append(entry.identity)
        self.disk.roster = self.disk.roster.remove([entry])
        if self.situation.click is not None:
            self.cancel(Reason.REMOVED)

    def let_back(self) -> None:
        """Undo this player's removals of devices, so that those devices may ask to join again."""
        self.player.removed.clear()
        for entry in self.disk.roster.removed:
            self.disk.roster = self.disk.roster.let_back(entry.name)

    # The facts.

    @property
    def _rolls(self) -> int:
        return 0 if self.at is None else self.at.rolls_until(self.height)

    def _known_name(self, identity: bytes) -> str:
        roster = self.disk.roster
        return self.at.known_name(roster, identity) if self.at else name_on(roster, identity)

    def _link(self, identity: bytes, chain_id: bytes, presence: Presence | None) -> PeerLink:
        at = self.at
        is_member = at is not None and chain_id == at.table.chain_id and at.seats(identity)
        return PeerLink(
            identity=identity, is_member=is_member, chain_id=chain_id, presence=presence
        )

    def _links(self) -> list[PeerLink]:
        return [self._link(identity, *heard) for identity, heard in self.heard.items()]

    def admission_facts(self) -> AdmissionFacts | None:
        """Return the lobby or table for which this node handles join requests, or None."""
        roster = self.disk.roster
        if self.host == self.identity:
            alone = Membership.genesis([new_member(self.own.member, votes=True)], [0])
            return AdmissionFacts(
                chain_id=lobby_id_of(GROUP), membership=alone, me=0, params=PARAMS, roster=roster,
                seats=self.cluster.founders_max,
            )  # fmt: skip
        if (at := self.at) is None:
            return None
        members = present_members(
            self._links(), at.membership, lambda peer: not roster.is_removed(peer.sender.identity)
        )
        return AdmissionFacts(
            chain_id=self.chain_id, membership=at.membership, params=at.params,
            me=at.membership.slot_of(key_id(self.identity)), roster=roster, members=members,
            closing_stacks=self.stacks, keeps_stacks=bool(at.table.descriptor.keeps_stacks),
        )  # fmt: skip

    def _facts(self) -> Facts:
        links = self._links()
        return Facts(
            now_ms=self.cluster.now_ms, group=GROUP, own=self.own, roster=self.disk.roster,
            people=NO_PEOPLE, links=links, known_name=self._known_name, role=self._role(links),
        )  # fmt: skip

    def _role(self, links: Sequence[PeerLink]) -> HostFacts | JoinerFacts | TableFacts:
        if (at := self.at) is not None:
            signatures = self.disk.signatures(self.identity, at.table)
            facts = at.facts(signatures, self.disk.roster, links, self.height, self.stacks)
            if self.is_catching_up:
                facts = replace(facts, me=None, read_game=lambda: OwnGame(checkpoint=None))
            others = [
                self._other_table(at.table, link.identity, link.presence)
                for link in links
                if link.presence and link.presence.dealers and link.chain_id != self.chain_id
                if self._known_name(link.identity)
            ]
            return replace(facts, other_tables=others)
        if (admission_facts := self.admission_facts()) is None:
            return JoinerFacts(
                inviter=self.host, latecomers=self._forwarded(), closing_stacks=self.stacks
            )
        waiting = [request.applicant for request in self.admission.latecomers(admission_facts)]
        asking = (request.applicant for request in self.admission.requests(admission_facts))
        return HostFacts(
            terms=FRESH_TERMS, seats=admission_facts.seats, closing_stacks=self.stacks,
            applicants=[each for each in asking if each not in waiting], latecomers=waiting,
        )  # fmt: skip

    def _forwarded(self) -> list[Member]:
        """Return the latecomers whose requests the host of this node's lobby has forwarded."""
        _, host = self.heard.get(self.host, (NO_CHAIN, None))
        requests = host.requests if host and host.hosted else ()
        applicants = (verified_applicant(each.envelope, lobby_id_of(GROUP)) for each in requests)
        return [each for each in applicants if isinstance(each, Member) and not each.guest]

    def _other_table(self, own: Table, inviter: bytes, presence: Presence) -> OtherTable:
        other = self.cluster.tables[presence.chain_id]
        branch = Branch(
            chain_id=presence.chain_id, descriptor=other.table.descriptor, dealers=presence.dealers,
            is_live=bool(presence.online), is_finished=bool(presence.is_finished),
        )  # fmt: skip
        if branch.game == game_of(own):
            has_left = self.disk.signatures(self.identity, other.table).has_left
            may_enter = not has_left or may_go_back(other.validators, self.identity)
        else:
            may_enter = self._table_of(branch.game) is None
        return OtherTable(
            inviter=inviter, branch=branch, may_enter=may_enter,
            may_have_voted=branch.chain_id in self.attended,
        )  # fmt: skip

    def _table_of(self, game: bytes) -> Table | None:
        return next((t for t in reversed(self.attended.values()) if game_of(t) == game), None)

    # The steps.

    def step(self) -> None:
        """Process the join requests, advance the machine, and act on the inviter's answer."""
        if isinstance(self.machine.state, Moved):  # The last step has told the peers.
            self.enter(self.table)
        if (admission_facts := self.admission_facts()) is not None:
            self._serve_requests(admission_facts)
        self.advance()
        if (command := self._read_answer()) is not None:
            self.advance(command)

    def advance(self, command: Command | None = None) -> None:
        """Make one step of the machine, perform its effects, and check the outcome."""
        machine, facts = self.machine, self._facts()
        machine.changes = 0
        effects = machine.step(facts, command)
        require(machine.changes < CHANGES_MAX, "fixed-point: a step has used up its changes")
        if self.at is not None:
            voting = (
                link.identity
                for link in facts.links
                if link.presence and link.presence.chain_id == self.chain_id
                if not link.presence.is_suspended
            )
            if self.at.has_quorum(voting):
                self.player.release(self.chain_id)
        try:
            for effect in effects:
                self._perform(effect)
        except _CrashError:
            self.cluster.counts["crashes in a step"] += 1
            self.restart()
            return
        if machine.changes:
            self._check_fixed_point(facts)
        now = machine.situation
        if not isinstance(now.state, Moved):
            self.player.see(has_agreed=now.click is not None, is_joining=now.chosen is not None)
        if self.at is not None and self.is_honest and not now.is_suspended:
            void = self.disk.void.get(game_of(self.at.table), ())
            self.player.check_vote(self.chain_id, self.identity, void, self.attended)

    def _check_fixed_point(self, facts: Facts) -> None:
        if self.at is not None:
            stored = self.disk.signatures(self.identity, self.at.table)
            facts = replace(facts, role=replace(facts.table, signatures=stored))
        self.machine.changes = 0
        effects = self.machine.step(facts)
        require(not (effects or self.machine.changes), f"fixed-point: a second step has {effects}")

    def _serve_requests(self, admission_facts: AdmissionFacts) -> None:
        membership, now_ms, at = admission_facts.membership, self.cluster.now_ms, self.at
        if removed := [key_id(m.identity) for m in membership.members if m.removed]:
            self.disk.roster = self.disk.roster.forget(removed)
        self._answers = {}
        for key, (_, peer) in self.heard.items():
            for signed in peer.requests[:1] if key not in admission_facts.members else ():
                if at is not None and at.seats(key):
                    entry = AddressEntry(key, peer.sender.member.nickname, ())
                    self._answers[key] = Answer(members=(entry,))
                    continue
                answer = self.admission.receive(
                    admission_facts, signed, key.hex(), now_ms, REQUEST_MS
                )
                if isinstance(answer, str | Text):
                    self._answers[key] = Answer(refusal="refused")
        self.admission.expire(admission_facts, now_ms)
        if at is None:
            return
        for admit in self.admission.due_approvals(admission_facts):
            asked = membership.find_applicant(admit.join) or verified_applicant(
                admit.join, admission_facts.chain_id
            )
            if isinstance(asked, Member):
                applicant = replace(asked, opening_stack=admit.stack, replaces=admit.replaces)
                if self.is_honest:
                    is_pending = any(r.member == applicant for r in membership.join_requests)
                    stack = admission_facts.expected_stack(applicant)
                    self.player.check_approval(applicant, stack, is_pending=is_pending)
                self.cluster.admit(at.table, self.identity, applicant)

    def _read_answer(self) -> Command | None:
        """Return the command for the inviter's answer. The machine decides whether it counts."""
        inviter = self.situation.inviter
        if inviter not in self.heard or not (presence := self.heard[inviter][1]).answer:
            return None
        (answer,) = presence.answer
        if answer.refusal:
            return AbandonJoin(inviter, answer.refusal)
        table = self.cluster.tables[presence.chain_id].table
        if self.host and (stored := self._table_of(game_of(table))) is not None:
            return Resume(stored)
        return TakeSeat(inviter, table, answer.members)

    # The effects.

    def _perform(self, effect: Effect) -> None:
        disk, counts = self.disk, self.cluster.counts
        match effect:
            case LogTransition(old, new, reason):
                require(type(new) in TRANSITIONS[type(old)], f"transition: {old} to {new}")
                self.cluster.transitions[type(old), type(new), reason] += 1
            case StoreSignatures(signatures):
                assert self.at is not None, "only a table can be continued"
                self._may_crash()
                disk.void[game_of(self.at.table)] = signatures.void
                self._may_crash()
                disk.marks[self.chain_id] = replace(signatures, void=())
            case StoreFoundedTable(table, screen):
                self._check_move(table)
                self._may_crash()
                self._approve_screen(table, screen)
                self._store(table)
                counts["continued" if table.descriptor.continues else "founded"] += 1
            case StoreJoinedTable(table, _, offer, screen):
                if self.is_honest and not self.host:
                    self.player.check_join(
                        table.descriptor, self.identity, disk.roster, self.stacks
                    )
                if screen is not None:
                    self._approve_screen(table, screen)
                    counts["latecomers"] += 1
                if offer is not None and offer.meeting is not None:
                    disk.marks.pop(table.chain_id, None)
                    self.player.release(table.chain_id)
                self._store(table)
                counts["joined"] += 1
            case ReopenTable(table):
                self._store(table)
            case ReportFailedJoin():
                counts["failed joins"] += 1

    def _approve_screen(self, table: Table, screen: Screen) -> None:
        """Approve the founders of `table`, and the other devices on the screen of the click."""
        members = (*(each.member for each in screen.all_computers), *table.descriptor.members)
        computers = (Entry.of(member) for member in members if member.identity != self.identity)
        approved = self.disk.roster.approve((*screen.phones, *computers))
        self.disk.roster = approved.forget(params_of(table).barred)

    def _may_crash(self) -> None:
        if self.cluster.random.random() < self.cluster.crash_rate:
            raise _CrashError

    def _store(self, table: Table) -> None:
        void = self.disk.void.get(game_of(table), ())
        is_void = any(
            (each.signer, each.chain_id) == (self.identity, table.chain_id) for each in void
        )
        require(not is_void, "void-table: a node moves to a table that it has made void")
        self._may_crash()
        self.disk.table = self.cluster.shared(table).table
        self._may_crash()

    def _check_move(self, table: Table) -> None:
        require(table.chain_id not in self.attended, "new-table: a node has voted at its new table")
        require(table.validate() is None, "consent: a founder has not signed the table")
        self._check_signature(table.descriptor, is_new=True)

    def _check_signature(self, draft: Descriptor, *, is_new: bool) -> None:
        """Check that this node may send its signature of `draft`, or move to that table."""
        if not self.is_honest:
            return
        self.player.check_click(self._rolls)
        if is_new:
            self.player.check_founding(draft, self.identity, self.disk.roster, self.stacks)
        if draft.continues:
            mark = self.disk.marks.get(self.chain_id)
            self.player.check_move(draft, self.chain_id, mark, self.height)

    # The presences.

    def presence_for(self, other: GroupNode) -> Presence:
        """Return this node's true status message for `other`, and check a signature in it."""
        link = self._link(other.identity, *self.heard.get(other.identity, (other.chain_id, None)))
        now = self.situation
        presence = presence_for(now, link)
        for accept in (consent.accept for consent in presence.consent if consent.accept):
            chain_id = decode_as(parse_envelope(accept).payload, Accept).chain_id
            self._check_signature(self.cluster.drafts[chain_id], is_new=accept != self.player.sent)
            self.player.sent = accept
            self.cluster.accepts.add(accept)
        if isinstance(now.state, Moved):
            return presence
        if link.is_member and (admission_facts := self.admission_facts()) is not None:
            removals = len(admission_facts.membership.removed_guests)
            return replace(
                presence, requests=self.admission.forwarded(admission_facts), removals=removals
            )
        if (
            other.identity == now.inviter
            and (admission_facts := other.admission_facts()) is not None
        ):
            request = signed_request(self.keys, self.name, admission_facts.chain_id)
            presence = replace(presence, requests=(request,))
        if presence.hosted and (admission_facts := self.admission_facts()) is not None:
            waiting = self.admission.latecomers(admission_facts)
            presence = replace(presence, requests=tuple(SignedRequest(r.envelope) for r in waiting))
        answer = self._answers.get(other.identity)
        return presence if answer is None else replace(presence, answer=(answer,))


class GroupCluster:
    """The simulated computers of one group of players, with their links and their tables.

    Attributes:
        nodes: The computers, in the order of `names`.
        cut: The nodes on one side of a partition.
        crash_rate: The probability that a node crashes before a write, or after that of a table.
        founders_max: The most founders of a new table. `limit_founders` changes it.
        offline: The nodes that never run, and so get no status messages.
        tables: The tables that a node has stored, by chain id.
        drafts: The drafts that have been sent, by chain id.
        accepts: The signatures of drafts that have been sent.
        transitions: How often a node has gone from one class of state to another, by reason.
    """

    def __init__(self, random: Random, names: Sequence[str], *, sorts_keys: bool = False) -> None:
        """Create one node for each name, with links between all of them.

        With `sorts_keys`, earlier names get lower identity keys, so they are preferred as the host
        of a new table.
        """
        keys = [Keys(random.randbytes(32)) for _ in names]
        if sorts_keys:
            keys.sort(key=lambda own: own.identity.public_key)
        self.random, self.now_ms, self.crash_rate = random, 0, 0.0
        self.founders_max = MEMBERS_MAX
        self.cut: list[GroupNode] = []
        self.offline: list[GroupNode] = []
        self.counts, self.transitions = Counter[str](), Counter[tuple[type, type, str]]()
        self.tables: dict[bytes, GroupTable] = {}
        self.drafts: dict[bytes, Descriptor] = {}
        self.accepts: set[bytes] = set()
        self.nodes = [GroupNode(self, *pair) for pair in zip(keys, names, strict=True)]
        self._approvers = defaultdict[tuple[bytes, Member], set[bytes]](set)
        self._links = defaultdict[tuple[bytes, bytes], deque[tuple[bytes, bytes]]](deque)
        self._sent: dict[tuple[bytes, bytes], tuple[bytes, Presence]] = {}

    @contextmanager
    def limit_founders(self, count: int) -> Iterator[None]:
        """Allow only `count` founders in the `with` body, so that a small group has latecomers."""
        patcher = Patcher()
        patcher.patch(lobby, "MEMBERS_MAX", count)
        patcher.patch(self, "founders_max", count)
        try:
            yield
        finally:
            patcher.undo()

    def seat(self, nodes: Sequence[GroupNode]) -> GroupTable:
        """Put nodes at a new table, as if their players had founded it and it had then stalled."""
        nodes = sorted(nodes, key=lambda node: node.own.member.consensus_key)
        params = encode_params(replace(PARAMS, bank=10**6 + len(self.tables)))  # For a new id.
        table = build_signed_table(
            [n.keys for n in nodes], params, nicknames=[n.name for n in nodes]
        )
        self.shared(table).is_stalled = True
        for node in nodes:
            node.approve([Entry.of(other.own.member) for other in nodes if other is not node])
            node.enter(table)
        return self.shared(table)

    def shared(self, table: Table) -> GroupTable:
        """Return the state of a table. It is created on first use, and is then running."""
        if table.chain_id not in self.tables:
            self.tables[table.chain_id] = GroupTable(table, [node.keys for node in self.nodes])
        return self.tables[table.chain_id]

    def add_block(self, nodes: Sequence[GroupNode], *, has_roll: bool = False) -> bool:
        """Let the table of the first of `nodes` make a block, which only `nodes` can get.

        Returns False if it cannot: it has stopped, or too few of the linked validators vote.
        """
        first = nodes[0]
        linked = [n for n in self.nodes if n.at is first.at and self._may_link(first, n)]
        voting = (node.identity for node in linked if not node.situation.is_suspended)
        if (at := first.at) is None or at.is_stalled or at.membership.has_ended:
            return False
        if not at.has_quorum(voting):
            return False
        at.height += 1
        at.rolls += [at.height] * has_roll
        self.counts["blocks"] += 1
        for node in nodes:
            if node in linked:
                node.heights[first.chain_id] = at.height
        return True

    def admit(self, table: Table, approver: bytes, applicant: Member) -> None:
        """Apply one member's approval of `applicant`.

        If this admits the applicant, check that a quorum of the validators has approved it, or a
        majority for a phone. An admitted computer becomes a validator at once.
        """
        membership = self.shared(table).membership
        slot = membership.slot_of(key_id(approver))
        is_barred = key_id(applicant.identity) in params_of(table).barred
        if slot is None or is_barred or membership.has_ended:
            return
        self._approvers[table.chain_id, applicant].add(approver)
        if isinstance(admitted := membership.approve(slot, applicant), int):
            member = replace(membership.members[admitted], sponsor=())  # The table adds that.
            count, n = len(self._approvers[table.chain_id, member]), len(membership.validator_slots)
            is_agreed = 2 * count > n if member.guest else 3 * count > 2 * n
            require(is_agreed, f"approvals: too few have approved {member.nickname} like this")
            self.counts["phones" if member.guest else "computers"] += 1
            membership.apply(slot, SetVote(1), self.now_ms)
            if not membership.is_ending:
                membership.seal(self.now_ms)

    def close_links(self, node: GroupNode, others: Sequence[GroupNode]) -> None:
        """Close the links between `node` and `others`, and drop the status messages in transit.

        The next step opens new links, unless a partition separates the nodes.
        """
        for other in others:
            for sender, recipient in ((node, other), (other, node)):
                self._links.pop((sender.identity, recipient.identity), None)
                self._sent.pop((sender.identity, recipient.identity), None)
                recipient.heard.pop(sender.identity, None)

    def partition(self, cut: Sequence[GroupNode]) -> None:
        """Separate these nodes from the others, until the next call."""
        self.cut = list(cut)
        for node in cut:
            self.close_links(node, [other for other in self.nodes if other not in cut])

    def step(self, node: GroupNode, delay_rate: float = 0.0) -> None:
        """Let a node read its links, make one step, and send peers its new status.

        `delay_rate` is the probability that a message, and all behind it on its link, stay unread
        in this step.
        """
        self.now_ms += STEP_MS
        for sender in self.nodes:
            link = self._links[sender.identity, node.identity]
            while link and self.random.random() >= delay_rate:
                chain_id, frame = link.popleft()
                node.heard[sender.identity] = chain_id, parse_presence(frame, sender.identity)
        node.step()
        for other in self.nodes:
            if other.identity in node.lies:
                self.send(node, other, node.lies[other.identity])
            elif other is not node and other not in self.offline and self._may_link(node, other):
                self.send(node, other, node.presence_for(other), node.chain_id)

    def _may_link(self, one: GroupNode, other: GroupNode) -> bool:
        return (one in self.cut) == (other in self.cut)

    def send(
        self, sender: GroupNode, recipient: GroupNode, presence: Presence, chain_id: bytes = b""
    ) -> None:
        """Queue a status message for `recipient`, unless it is a repeat or the link is cut.

        `chain_id` is the table that the sender has named for the link. It differs from that of the
        message only while the sender moves.
        """
        link, chain_id = (sender.identity, recipient.identity), chain_id or presence.chain_id
        if self._may_link(sender, recipient) and self._sent.get(link) != (chain_id, presence):
            self._sent[link] = chain_id, presence
            self.counts["presences"] += 1
            self.drafts |= {chain_id_of(d): d for each in presence.consent for d in each.draft}
            self._links[link].append((chain_id, presence_frame(presence)))

    def settle(self, nodes: Sequence[GroupNode], wait_ms: int = GRACE_MS) -> None:
        """Run `nodes` until they stop sending new status messages.

        Then advance the clock by `wait_ms`, and run them until they stop again.
        """
        for pause_ms in (0, wait_ms):
            self.now_ms += pause_ms
            is_silent = False
            for _ in range(TURNS_MAX):
                sent = self.counts["presences"]
                for node in nodes:
                    self.step(node)
                is_moving = any(isinstance(node.machine.state, Moved) for node in nodes)
                if is_silent := sent == self.counts["presences"] and not is_moving:
                    break
            require(is_silent, "one-table: presences never stop changing")

    def run_until(self, node: GroupNode, state: type[State], others: Sequence[GroupNode]) -> None:
        """Run `node` and `others` in turn, and stop right after `node` has reached `state`."""
        for _ in range(TURNS_MAX):
            self.step(node)
            if isinstance(node.machine.state, state):
                return
            for other in others:
                self.step(other)
        raise AssertionError(f"{node.name} stays in {node.machine.state}")


def seated(*names: str, apart: int = 0) -> list[GroupNode]:
    """Return linked nodes at a stalled table. The last `apart` are strangers without one.

    The nodes are in the order of their keys, so the first one hosts the next table.
    """
    cluster = GroupCluster(Random(0), names, sorts_keys=True)
    cluster.seat(cluster.nodes[: len(names) - apart])
    cluster.settle(cluster.nodes)
    return cluster.nodes


def hosted(*names: str) -> list[GroupNode]:
    """Return strangers in the lobby of the last one, which has the highest key."""
    cluster = GroupCluster(Random(0), names, sorts_keys=True)
    for node in cluster.nodes:
        node.enter(None, cluster.nodes[-1].identity)
    cluster.settle(cluster.nodes)
    return cluster.nodes


def settle(*nodes: GroupNode) -> None:
    """Call `GroupCluster.settle` for these nodes."""
    nodes[0].cluster.settle(nodes)


@lru_cache(maxsize=64)
def signed_request(keys: Keys, name: str, chain_id: bytes, guest: int = 0) -> SignedRequest:
    """Return the signed request of a computer, or of a guest's phone, to join `chain_id`.

    The request is marked as coming from an invited device.
    """
    return SignedRequest(sign_join(keys, chain_id, Join(member_of(keys, name), guest)), 1)
