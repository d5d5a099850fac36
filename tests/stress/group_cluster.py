"""Simulate how the computers of a group of players start tables and admit newcomers.

The simulation uses the real `Lobby`, `Desk`, `Roster` and `Membership`, and `GroupNode` replaces
the I/O code in `node/lifecycle`. No consensus runs: a table is one shared `Membership` object, and
at any time its players can admit others or agree on a new table. A link delivers status messages in
order, and loses those in transit when it closes. Continue needs a chain, so only `netsim` has it.
"""

from collections import Counter, defaultdict, deque
from collections.abc import Collection, Sequence
from functools import lru_cache
from random import Random

from msgspec.structs import replace

from consensus.crypto.signing import key_id
from netsim.cluster.genesis import build_signed_table
from node.game.params import GameParams, JoinRule, encode_params
from node.group.desk import Desk, Venue, verified_applicant
from node.group.lobby import (
    GRACE_MS,
    Lobby,
    Screen,
    Situation,
    continuing_terms,
    hosting_situation,
    joining_situation,
    room_of,
    with_valid_terms,
)
from node.group.presence import (
    Computer,
    Presence,
    SignedRequest,
    Terms,
    parse_presence,
    presence_frame,
)
from node.group.request_queue import DeskRequest
from node.group.roster import Entry, Roster
from node.replica.genesis import MEMBERS_MAX, NONCE_BYTES, Descriptor, Join, lobby_id_of
from node.replica.membership import (
    Member,
    Membership,
    SetVote,
    genesis_members,
    new_member,
)
from node.storage.keystore import Keys
from node.storage.table_file import Table, member_of, params_of, sign_accept, sign_join
from node.views.lobby import Agreement
from tests.stress.group_checks import PlayerRecord, require

GROUP = bytes(NONCE_BYTES)
PARAMS = GameParams(join_rule=JoinRule.OPEN)
FRESH_TERMS = Terms("friday", encode_params(PARAMS))
STEP_MS = 20
TURNS_MAX = 30
REQUEST_MS = 30_000


class GroupNode:
    """One simulated computer of a group. A restart keeps its `roster`, `table` and `stacks`.

    Attributes:
        stacks: Each person's closing stack according to this node's game results, by `name_key`.
        host: The key of the computer whose lobby this node waits in, or b"" if it is at `table`.
        asked: The key of the computer that this node asks for a seat, or b"".
        heard: The latest status message (`Presence`) received on each open link.
        lies: False status messages that this node sends instead of its true one, by recipient.
        player: The decisions of this node's player. They are checked only if the node `is_honest`.
    """

    def __init__(self, cluster: "GroupCluster", keys: Keys, name: str) -> None:
        """Create a simulated computer that is at no table and has approved no other device."""
        self.cluster, self.keys, self.name = cluster, keys, name
        self.own = Computer(member_of(keys, name))
        self.identity, self.roster, self.player = self.own.identity, Roster(), PlayerRecord()
        self.is_honest = True
        self.table: Table | None = None
        self.attended: list[bytes] = []
        self.stacks: dict[str, int] = {}
        self.heard: dict[bytes, Presence] = {}
        self.lies: dict[bytes, Presence] = {}
        self.enter(None)

    def enter(self, table: Table | None, host: bytes = b"") -> None:
        """Set this node's table and, if `host` is given, put the node in that host's lobby.

        `table` is None for a node without a table, and `host` is an identity key.

        The node forgets its pending join requests, and its player's agreement to start a new table.
        """
        self.table, self.host, self.asked = table, host, host
        self.lobby, self.desk, self.agreement = Lobby(self.keys, GROUP), Desk(), Agreement()
        if table is not None:
            self.attended.append(table.chain_id)

    def restart(self) -> None:
        """Simulate a crash and restart: close all links, and return to the table stored on disk."""
        self.cluster.close_links(self, self.cluster.nodes)
        self.enter(self.table)

    def press(
        self, terms: Terms | None = None, without: Collection[str] = (), shown: str = ""
    ) -> None:
        """Simulate the player pressing the lobby button that agrees to start a new table.

        `shown` is the id of the lobby screen that the player saw; the default is the latest.
        `terms`, the table's name and rules, default to those that the player agreed to before, or
        else to those on the screen. `without` names the players to leave out. Nothing happens if
        there is no such screen, or there are no terms.
        """
        click, screen = self.lobby.click, self.lobby.screen(shown)
        if screen is None or not (
            terms := terms or (click.consent.terms if click else screen.terms)
        ):
            return
        if click is None:
            self.player.click, self.player.left_out = None, []
        keys = [key for name in without for key in self.lobby.others_named(screen, name)]
        self.player.press(screen, terms, keys)
        nonce = self.cluster.random.randbytes(NONCE_BYTES)
        self.lobby.press(screen, terms, nonce, without=keys, is_proposal=terms != screen.terms)

    def decide(self, request: DeskRequest) -> None:
        """Simulate this node's player approving a request to join."""
        self.player.requests.append(request.applicant)
        self.approve([Entry.of(request.applicant)])
        self.desk.decide(request, approves=True)

    def approve(self, entries: Sequence[Entry]) -> None:
        """Add devices to the player's list of approved devices, as if approved in earlier games."""
        self.player.approved += entries
        self.roster = self.roster.approve(entries)

    def remove(self, entry: Entry) -> None:
        """Remove a device from the group."""
        self.player.removed.append(entry.identity)
        self.roster = self.roster.remove([entry])
        self.lobby.cancel()

    def let_back(self) -> None:
        """Undo this player's removals of devices, so that those devices may ask to join again."""
        self.player.removed.clear()
        for entry in self.roster.removed:
            self.roster = self.roster.let_back(entry.name)

    def venue(self) -> Venue | None:
        """Return the lobby or table for which this node handles join requests, or None."""
        if self.host == self.identity:
            alone = Membership.genesis([new_member(self.own.member, votes=True)], [0])
            return Venue(
                chain_id=lobby_id_of(GROUP), membership=alone, me=0, params=PARAMS,
                roster=self.roster, seats=MEMBERS_MAX,
            )  # fmt: skip
        if self.host or (table := self.table) is None:
            return None
        membership = self.cluster.membership(table)
        seated = {
            (m.identity, m.nickname) for m in membership.members if not (m.guest or m.removed)
        }
        members = {
            key: peer
            for key, peer in self.heard.items()
            if peer.chain_id == table.chain_id and (key, peer.sender.member.nickname) in seated
            if not self.roster.is_removed(key)
        }
        return Venue(
            chain_id=table.chain_id, membership=membership, params=params_of(table),
            me=membership.slot_of(key_id(self.identity)), roster=self.roster, members=members,
            closing_stacks=self.stacks,
            keeps_stacks=bool(table.descriptor.keeps_stacks),
        )  # fmt: skip

    def _situation(self, venue: Venue | None) -> Situation:
        own, roster, heard, stacks = self.own, self.roster, self.heard, self.stacks
        if venue is None:
            return joining_situation(own, roster, self.host, heard, closing_stacks=stacks)
        if self.host or self.table is None:
            asking = [request.applicant for request in self.desk.requests(venue)]
            return hosting_situation(own, roster, FRESH_TERMS, asking, heard, closing_stacks=stacks)
        terms = continuing_terms(self.table.descriptor, self.table.chain_id)
        approved = {entry.identity for entry in roster.entries if not entry.guest}
        known = {key: peer for key, peer in heard.items() if key in approved}
        peers = {key: with_valid_terms(p, terms) for key, p in {**known, **venue.members}.items()}
        present = Screen(computers=(own, *(peer.sender for peer in venue.members.values())))
        return Situation(
            own=own, roster=roster, peers=peers, present=present, closing_stacks=stacks
        )

    def step(self) -> Presence:
        """Process the join requests, advance the lobby, and return this node's status message."""
        now_ms, venue = self.cluster.now_ms, self.venue()
        if venue is not None:
            self._serve_requests(venue)
        situation, before = self._situation(venue), self.lobby.click
        if (table := self.lobby.step(situation, now_ms)) is not None:
            self._move(table, situation)
            return self.step()
        self.agreement = self.lobby.view(situation, now_ms)
        click, screen, roster = self.lobby.click, self.lobby.screen(""), self.roster
        if click and before and click.consent.accept not in {b"", before.consent.accept}:
            for draft in (d for peer in self.heard.values() for c in peer.consent for d in c.draft):
                if sign_accept(self.keys, draft) == click.consent.accept:
                    self._check_founding(draft, situation)
        presence = Presence(
            self.own, removed=roster.removed_ids, consent=(click.consent,) if click else ()
        )
        if self.host == self.identity and screen is not None:
            return replace(presence, room=(room_of(screen, situation, FRESH_TERMS, MEMBERS_MAX),))
        if self.host or self.table is None or venue is None:
            return presence
        return replace(
            presence,
            chain_id=self.table.chain_id,
            table=(self.table.record,),
            requests=self.desk.forwarded(venue),
            removals=len(venue.membership.removed_guests),
        )

    def _serve_requests(self, venue: Venue) -> None:
        membership, now_ms = venue.membership, self.cluster.now_ms
        self.roster = self.roster.forget(
            [key_id(m.identity) for m in membership.members if m.removed]
        )
        for key, peer in self.heard.items():
            for signed in peer.requests[:1] if key not in venue.members else ():
                self.desk.receive(venue, signed, key.hex(), now_ms, REQUEST_MS)
        self.desk.expire(venue, now_ms)
        if self.host or self.table is None:
            return
        for admit in self.desk.due_approvals(venue):
            asked = membership.find_applicant(admit.join) or verified_applicant(
                admit.join, venue.chain_id
            )
            if isinstance(asked, Member):
                applicant = replace(asked, opening_stack=admit.stack, replaces=admit.replaces)
                if self.is_honest:
                    is_pending = any(r.member == applicant for r in membership.join_requests)
                    stack = venue.expected_stack(applicant)
                    self.player.check_approval(applicant, stack, is_pending=is_pending)
                self.cluster.admit(self.table, self.identity, applicant)

    def _check_founding(self, draft: Descriptor, situation: Situation) -> None:
        if self.is_honest:
            self.player.check_founding(draft, self.identity, self.roster, situation.expected_stack)

    def _move(self, table: Table, situation: Situation) -> None:
        require(table.chain_id not in self.attended, "new-table: a node has voted at its new table")
        require(table.validate() is None, "consent: a founder has not signed the table")
        self._check_founding(table.descriptor, situation)
        self.roster = self.lobby.roster_after(table, self.roster)
        if self.cluster.random.random() < self.cluster.crash_rate:
            self.restart()  # The roster is stored, and the table is not.
        else:
            self.cluster.counts["moves"] += 1
            self.enter(table)


class GroupCluster:
    """The simulated computers of one group of players, with their links and their tables.

    Attributes:
        nodes: The computers, in the order of `names`.
        cut: The nodes on one side of a partition.
        crash_rate: The probability that a node crashes while it moves to a new table, after it has
            stored its list of approved devices (the roster) but before it has stored the table.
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
        self.nodes = [GroupNode(self, *pair) for pair in zip(keys, names, strict=True)]
        self.cut: list[GroupNode] = []
        self.counts = Counter[str]()
        self._memberships: dict[bytes, Membership] = {}
        self._approvers = defaultdict[tuple[bytes, Member], set[bytes]](set)
        self._links = defaultdict[tuple[bytes, bytes], deque[bytes]](deque)
        self._sent: dict[tuple[bytes, bytes], Presence] = {}

    def seat(self, nodes: Sequence[GroupNode]) -> None:
        """Put nodes at a new table of the group, as if their players had founded it."""
        nodes = sorted(nodes, key=lambda node: node.own.member.consensus_key)
        params = encode_params(replace(PARAMS, bank=10**6 + self.now_ms))  # Makes the table unique.
        table = build_signed_table(
            [n.keys for n in nodes], params, nicknames=[n.name for n in nodes]
        )
        for node in nodes:
            node.approve([Entry.of(other.own.member) for other in nodes if other is not node])
            node.enter(table)

    def membership(self, table: Table) -> Membership:
        """Return the membership state of a table, creating it from the descriptor on first use."""
        if table.chain_id not in self._memberships:
            members, validators = genesis_members(table.descriptor), table.descriptor.validators
            self._memberships[table.chain_id] = Membership.genesis(members, validators)
        return self._memberships[table.chain_id]

    def admit(self, table: Table, approver: bytes, applicant: Member) -> None:
        """Apply one member's approval of `applicant`.

        If this admits the applicant, check that a quorum of the validators has approved it, or a
        majority for a phone. An admitted computer becomes a validator at once.
        """
        membership = self.membership(table)
        slot = membership.slot_of(key_id(approver))
        if slot is None or key_id(applicant.identity) in params_of(table).barred:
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
        """Let a node read its links, run the lobby protocol once, and send peers its new status.

        `delay_rate` is the probability that a message, and all behind it on its link, stay unread
        in this step.
        """
        self.now_ms += STEP_MS
        for sender in self.nodes:
            link = self._links[sender.identity, node.identity]
            while link and self.random.random() >= delay_rate:
                node.heard[sender.identity] = parse_presence(link.popleft(), sender.identity)
        presence = node.step()
        for other in self.nodes:
            told = presence
            if other.identity == node.asked and (venue := other.venue()) is not None:
                told = replace(
                    told, requests=(signed_request(node.keys, node.name, venue.chain_id),)
                )
            self.send(node, other, node.lies.get(other.identity, told))

    def send(self, sender: GroupNode, recipient: GroupNode, presence: Presence) -> None:
        """Queue a status message for `recipient`, unless it is a repeat or the link is cut."""
        link = sender.identity, recipient.identity
        is_linked = sender is not recipient and (sender in self.cut) == (recipient in self.cut)
        if is_linked and self._sent.get(link) != presence:
            self._sent[link] = presence
            self.counts["presences"] += 1
            self._links[link].append(presence_frame(presence))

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
                if is_silent := sent == self.counts["presences"]:
                    break
            require(is_silent, "one-table: presences never stop changing")


@lru_cache(maxsize=64)
def signed_request(keys: Keys, name: str, chain_id: bytes, guest: int = 0) -> SignedRequest:
    """Return the signed request of a computer, or of a guest's phone, to join `chain_id`.

    The request is marked as coming from an invited device.
    """
    return SignedRequest(sign_join(keys, chain_id, Join(member_of(keys, name), guest)), 1)
