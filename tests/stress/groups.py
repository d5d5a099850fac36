"""Randomized test of how a group of players founds tables and admits members (PROTOCOL 15).

Four honest players press buttons at random while links close, nodes crash and backups are restored.
The attacker, Mal, has three keys. The first key runs a node, and each key can send any status
message and approve anyone. Then the faults end, and the honest players must all meet at one table,
three times in a row.
"""

from collections import Counter
from collections.abc import Sequence
from copy import deepcopy
from random import Random
from typing import TypeVar

from msgspec.structs import replace

from consensus.crypto.signing import key_id
from netsim.model.determinism import determinism_guard
from node.game.params import GameParams, JoinRule, decode_params, encode_params
from node.group.desk import verified_applicant
from node.group.lobby import continuing_terms
from node.group.presence import Computer, Consent, Presence, Room, Terms
from node.group.roster import Entry, Roster
from node.replica.genesis import Descriptor, build_descriptor
from node.replica.membership import Member, Remove
from node.replica.names import name_key
from node.storage.keystore import Keys
from node.storage.table_file import Table, sign_accept
from tests.stress.group_checks import PlayerRecord, require
from tests.stress.group_cluster import (
    FRESH_TERMS,
    GROUP,
    REQUEST_MS,
    GroupCluster,
    GroupNode,
    signed_request,
)

T = TypeVar("T")
HONEST, HOSTILE = ("Ann", "Bob", "Cy", "Dan"), ("Mal", "Max", "Moe")
OTHER_TERMS = Terms("friday", encode_params(GameParams(rake_bp=100, join_rule=JoinRule.OPEN)))
EVENTS = 500
"""The number of random events in a run's first phase, after which the faults end.

An event is a step of a node, an attack, a player's button press, or a fault.
"""
ROUNDS_MAX = 6
"""How many times an honest player may have to press the start button again to get a new table.

The attacker meanwhile disrupts the lobby. The test fails if more presses are needed.
"""


class GroupRun:
    """One run of the randomized founding and admission test, determined by its seed.

    With an odd seed, all players start at the same table. With an even seed, they start at two.
    """

    def __init__(self, seed: int) -> None:
        """Create the honest and the hostile nodes, and seat them at their first tables."""
        self._random = Random(seed)
        # In half of the runs, Mal has the lowest key, and thus hosts Play again.
        cluster = GroupCluster(self._random, (*HOSTILE, *HONEST), sorts_keys=seed % 4 < 2)
        self._cluster = cluster
        self._hostile, self._honest = cluster.nodes[: len(HOSTILE)], cluster.nodes[len(HOSTILE) :]
        self._running = [*self._honest, self._hostile[0]]
        self._phones = [Keys(self._random.randbytes(32)) for _ in range(2)]
        self._backups: dict[str, tuple[Roster, Table | None, PlayerRecord]] = {}
        self._drafts: list[Descriptor] = []
        self._accepts: dict[bytes, None] = {}  # Every acceptance that an honest node has published.
        for node in cluster.nodes:
            node.is_honest = node in self._honest
            node.own = replace(node.own, votes=int(not self._chance(0.15)))
        for node in self._some(self._honest, 0.3):
            node.remove(Entry.of(self._hostile[-1].own.member))
        for party in [self._running] if seed % 2 else [self._running[:2], self._running[2:]]:
            cluster.seat(party)

    def run(self) -> Counter[str]:
        """Run the test, and return how often each kind of event happened.

        Raises `InvariantViolationError` if a check fails.
        """
        cluster, random = self._cluster, self._random
        with determinism_guard():
            cluster.crash_rate = 0.05
            for event in random.choices(
                (self._step, self._attack, self._click, self._fail), (62, 24, 12, 2), k=EVENTS
            ):
                event(random.choice(self._honest))
            cluster.crash_rate = 0
            self._found_despite_attacks(host=random.choice(self._honest).identity)
            self._play_again_with_one_click()
            self._found_despite_attacks(host=b"")
        return cluster.counts

    def _chance(self, probability: float) -> bool:
        return self._random.random() < probability

    def _some(self, items: Sequence[T], share: float) -> list[T]:
        return [item for item in items if self._chance(share)]

    # Honest players and accidents.

    def _step(self, _node: GroupNode) -> None:
        self._cluster.step(node := self._random.choice(self._running), delay_rate=0.3)
        if node.lobby.click is not None:
            self._accepts[node.lobby.click.consent.accept] = None
        if node.host and not node.agreement.has_agreed and self._chance(0.2):
            node.press()

    def _click(self, node: GroupNode) -> None:
        random, venue, other = self._random, node.venue(), self._random.choice(self._running)
        match random.choice(
            ("press",) * 3
            + ("confirm",) * 3
            + ("decide", "phone", "join") * 2
            + ("host", "remove", "let back")
        ):
            case "press" if node.table:
                same = continuing_terms(node.table.descriptor, node.table.chain_id)
                again = replace(same, keeps_stacks=1, continues=b"")
                terms = random.choice((again, again, FRESH_TERMS, OTHER_TERMS))
                for player in self._some(self._running, 0.85):
                    if player.table == node.table and not player.host:
                        player.press(terms, self._some(HONEST + HOSTILE, 0.1))
            case "confirm":
                for player in self._some(self._running, 0.7):
                    player.press(without=self._some(player.agreement.waiting_for, 0.5))
            case "decide" if venue and (requests := node.desk.requests(venue)):
                node.decide(random.choice(requests))
            case "phone" if venue:
                signed = signed_request(random.choice(self._phones), "Gina", venue.chain_id, 1)
                node.desk.receive(venue, signed, "phone", self._cluster.now_ms, REQUEST_MS)
            case "join" if other.table and other.table != node.table:
                is_member = (
                    self._cluster.membership(other.table).slot_of(key_id(node.identity)) is not None
                )
                node.enter(other.table if is_member else node.table)
                node.asked = b"" if is_member else other.identity
            case "host":
                for player in (other, *self._some(self._running, 0.5)):
                    player.enter(player.table, other.identity)
            case "remove" if venue:
                slot = random.randrange(len(venue.membership.members))
                if slot != venue.me:
                    node.remove(Entry.of(venue.membership.members[slot]))
                    for approver in self._some(venue.membership.validator_slots, 0.7):
                        venue.membership.approve_motion(approver, Remove(slot), 0)
            case "let back":
                node.let_back()
            case _:
                pass

    def _fail(self, node: GroupNode) -> None:
        cluster = self._cluster
        kind = self._random.choice(("losses", "partitions", "crashes", "backups", "other results"))
        cluster.counts[kind] += 1
        match kind:
            case "losses":
                cluster.close_links(node, self._some(cluster.nodes, 0.5))
            case "partitions":
                cluster.partition(() if cluster.cut else self._some(cluster.nodes, 0.4))
            case "other results":
                node.stacks = {name_key(self._random.choice(HONEST)): 9_000}
            case "backups" if node.name not in self._backups:
                self._backups[node.name] = node.roster, node.table, deepcopy(node.player)
            case _:
                if kind == "backups":  # The player's later decisions are lost too.
                    node.roster, node.table, node.player = self._backups.pop(node.name)
                node.restart()

    # The attacker.

    def _attack(self, victim: GroupNode, names: Sequence[str] = HONEST[:1]) -> None:
        """Send `victim` a random forged status message from one of the attacker's nodes.

        The sender is chosen at random, and may use one of `names` as a false name. One time in
        five, it sends nothing and instead discards the messages that it forged earlier.
        """
        random, venue, click = self._random, victim.venue(), victim.lobby.click
        liar = random.choice((*self._hostile, *self._hostile[:1] * 4))
        if self._chance(0.2):
            liar.lies.clear()
            return
        name = random.choice((liar.name,) * 9 + tuple(names))
        dealing_key = random.choice((liar,) * 15 + tuple(self._honest)).own.member.dealing_key
        sender = Computer(
            replace(liar.own.member, nickname=name, dealing_key=dealing_key),
            votes=liar.own.votes ^ self._chance(0.1),
        )
        removed = tuple(key_id(node.identity) for node in self._some(self._cluster.nodes, 0.03))
        lie = Presence(
            sender,
            removed=removed,
            table=tuple(table.record for table in self._some(self._signed_tables(), 0.7)[-1:]),
        )
        if venue is not None:
            signed = signed_request(liar.keys, name, venue.chain_id, int(self._chance(0.4)))
            lie = replace(lie, chain_id=venue.chain_id, requests=(signed,))
            applicant = verified_applicant(signed.envelope, venue.chain_id)
            if victim.table and not victim.host and isinstance(applicant, Member):
                applicant = replace(
                    applicant, opening_stack=random.choice((10_000,) * 3 + (99_000,))
                )
                for approver in self._hostile:
                    self._cluster.admit(victim.table, approver.identity, applicant)
        if victim.host == liar.identity:
            shown = (sender, *(node.own for node in self._some(self._cluster.nodes, 0.4)))
            stacks = tuple(random.choice((10_000,) * 5 + (99_000,)) for _ in shown)
            lie = replace(lie, room=(Room(FRESH_TERMS, 16, shown, stacks, (name,)),))
        if click is not None:
            self._drafts += (*click.consent.draft, draft := self._forge_draft(victim, sender))
            accept = b"".join(
                sign_accept(liar.keys, own) for own in self._some(click.consent.draft, 0.7)
            )
            lie = replace(
                lie, consent=(Consent(click.consent.terms, GROUP, draft=(draft,), accept=accept),)
            )
        liar.lies[victim.identity] = lie
        self._cluster.send(liar, victim, lie)
        self._cluster.step(victim)

    def _forge_draft(self, victim: GroupNode, sender: Computer) -> Descriptor:
        """Return a randomly falsified descriptor of the table to which `victim` last agreed."""
        click, nodes = victim.lobby.click, self._cluster.nodes
        assert click is not None, "a draft is for a click"
        terms = OTHER_TERMS if self._chance(0.1) else click.consent.terms
        computers = (
            *(n.own for n in self._some(self._hostile, 0.15) + self._some(nodes, 0.05)),
            *self._some(click.screen.computers, 0.9),
            victim.own,
            sender,
        )
        founders = sorted(
            {c.identity: c for c in computers}.values(), key=lambda c: c.votes == self._chance(0.05)
        )
        barred = (
            *self._some(victim.roster.removed_ids, 0.6),
            *(key_id(n.identity) for n in self._some(nodes, 0.05)),
        )
        params = encode_params(replace(decode_params(terms.params), barred=barred))
        voters = sum(c.votes for c in self._some(founders, 0.95))
        return build_descriptor(
            terms.name, GROUP, [c.member for c in founders], params, voters or None, group=GROUP,
            stacks={c.identity: 99_000 for c in self._some(founders, 0.08)},
            keeps_stacks=bool(terms.keeps_stacks), continues=terms.continues,
            nonces={n.identity: n.lobby.click.consent.nonce for n in self._honest if n.lobby.click},
        )  # fmt: skip

    def _signed_tables(self) -> list[Table]:
        """Return the fully signed tables that the attacker can build from proposed descriptors.

        Each of the last six descriptors qualifies if all of its honest founders have signed it.
        """
        nodes, tables = {node.identity: node for node in self._cluster.nodes}, []
        for draft in self._drafts[-6:]:
            founders = [nodes[member.identity] for member in draft.members]
            if all(
                not n.is_honest or sign_accept(n.keys, draft) in self._accepts for n in founders
            ):
                accepts = tuple(sign_accept(node.keys, draft) for node in founders)
                tables.append(Table(draft, accepts, ((),) * len(accepts)))
        return tables

    # Liveness.

    def _found_despite_attacks(self, host: bytes) -> None:
        """Check that honest players can start a table although the attacker disrupts their lobby.

        After their first click to start, the simulated players click again only if their lobby
        screen gives them a reason to, and at most `ROUNDS_MAX` times.
        """
        cluster = self._cluster
        for node in cluster.nodes:
            node.let_back()
            node.lies.clear()
            node.restart()
        cluster.partition(())
        cluster.seat(self._running)
        old = self._running[0].table
        for node in self._running:
            node.enter(old, host)
        cluster.settle(self._running)
        for node in self._running:
            node.press(FRESH_TERMS)
        for node in self._honest * 2:
            self._attack(node, names=())
        for _ in range(ROUNDS_MAX):
            cluster.settle(self._running)
            if not (waiting := [node for node in self._honest if node.table == old]):
                break
            for node in waiting:
                agreement = node.agreement
                named = [
                    name for name in HOSTILE if name in agreement.waiting_for + agreement.disputed
                ]
                if agreement.must_confirm or not agreement.has_agreed or named:
                    node.press(without=() if node.asked and node.identity != host else named)
        self._require_one_table(old, "stall: no screen offers a click that starts the game")

    def _play_again_with_one_click(self) -> None:
        """Check that one click by each honest player leads all of them to the same next table.

        The players click Play again in random order. Each click refers to an outdated list of
        players, which was displayed while some links were down.
        """
        cluster, old = self._cluster, self._honest[0].table
        cluster.partition(self._hostile)
        for node in self._honest:
            node.stacks = {}
            cluster.close_links(node, self._some(self._honest, 0.3))
            node.step()
        screens = [
            (node, node.agreement.shown) for node in self._random.sample(self._honest, len(HONEST))
        ]
        cluster.settle(self._honest)
        for node, shown in screens:
            node.press(FRESH_TERMS, shown=shown)
            for other in self._random.choices(self._honest, k=self._random.choice((0, 3, 20))):
                cluster.step(other)
        cluster.settle(self._honest)
        self._require_one_table(old, "one-table: one click each has not led to one table")

    def _require_one_table(self, old: Table | None, text: str) -> None:
        first = self._honest[0].table
        states = {node.name: node.agreement for node in self._honest}
        require(
            first != old and all(node.table == first for node in self._honest), f"{text}: {states}"
        )
