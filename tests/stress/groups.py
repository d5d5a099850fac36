"""Randomized test of how a group of players moves from table to table (PROTOCOL 15).

Four honest players press buttons at random while their tables run, stall and end, links close,
nodes crash and backups are restored. The attacker, Mal, has three keys. The first key runs a node,
and each key can send any status message and approve anyone. Then the faults end, and the honest
players must all meet at one table, four times in a row.
"""

from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from copy import deepcopy
from itertools import product
from random import Random

from msgspec.structs import replace

from consensus.crypto.signing import key_id
from netsim.model.determinism import determinism_guard
from node.game.params import GameParams, JoinRule, decode_params, encode_params
from node.group.admission.policy import verified_applicant
from node.group.next_table.commands import Reconsider
from node.group.next_table.machine import JOIN_MS
from node.group.next_table.outgoing import own_consent
from node.group.next_table.states import Signed, Stopped
from node.group.presence import Computer, Consent, LobbyDescription, Presence, Terms
from node.group.roster import Entry
from node.proofs.replay import RefutedError
from node.replica.genesis import MEMBERS_MAX, Descriptor, build_descriptor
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
from tests.stress.group_tables import GroupDisk, GroupTable, game_of

HONEST, HOSTILE = ("Ann", "Bob", "Cy", "Dan"), ("Mal", "Max", "Moe")
OTHER_TERMS = Terms("friday", encode_params(GameParams(rake_bp=100, join_rule=JoinRule.OPEN)))
EVENTS = 500
"""The number of random events in a run's first phase, after which the faults end.

An event is a step of a node, an attack, a player's button press, a change of a table, or a fault.
"""
ROUNDS_MAX = 6
"""How many times an honest player may have to press the start button again to get a new table.

The attacker meanwhile disrupts the lobby. The test fails if more presses are needed.
"""


class GroupRun:
    """One run of the randomized founding and admission test, determined by its seed.

    With an odd seed, all players start at the same table. With an even seed, they start at two.
    """

    def __init__(self, seed: int, founders_max: int = MEMBERS_MAX) -> None:
        """Create the honest and the hostile nodes, and seat them at their first tables.

        Five nodes run, so a new table can have latecomers if `founders_max` is less than that.
        """
        self._random, self._founders_max = Random(seed), founders_max
        # In half of the runs, Mal has the lowest key, and thus hosts Play again.
        cluster = GroupCluster(self._random, (*HOSTILE, *HONEST), sorts_keys=seed % 4 < 2)
        self._cluster = cluster
        self._hostile, self._honest = cluster.nodes[: len(HOSTILE)], cluster.nodes[len(HOSTILE) :]
        self._running = [*self._honest, self._hostile[0]]
        self._phones = [Keys(self._random.randbytes(32)) for _ in range(2)]
        self._backups: dict[str, tuple[GroupDisk, PlayerRecord]] = {}
        self._drafts: list[Descriptor] = []
        cluster.offline = self._hostile[1:]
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
        with cluster.limit_founders(self._founders_max), determinism_guard():
            cluster.crash_rate = 0.02
            self._interrupt_a_move(random.choice(self._honest))
            events = self._step, self._attack_a_lobby, self._click, self._play, self._fail
            for event in random.choices(events, (58, 24, 12, 4, 2), k=EVENTS):
                event(random.choice(self._honest))
            cluster.crash_rate = 0
            self._found_despite_attacks(host=random.choice(self._honest).identity)
            self._play_again_with_one_click()
            self._continue_with_one_click()
            self._found_despite_attacks(host=b"")
        return cluster.counts + Counter(transitions=cluster.transitions.total())

    def _chance(self, probability: float) -> bool:
        return self._random.random() < probability

    def _some[T](self, items: Sequence[T], share: float) -> list[T]:
        return [item for item in items if self._chance(share)]

    # Honest players and accidents.

    def _step(self, _node: GroupNode) -> None:
        self._cluster.step(node := self._random.choice(self._running), delay_rate=0.3)
        if node.host and not node.agreement.has_agreed and self._chance(0.2):
            node.press()

    def _click(self, node: GroupNode) -> None:
        random, admission_facts, other = (
            self._random,
            node.admission_facts(),
            self._random.choice(self._running),
        )
        match random.choice(
            ("press", "confirm") * 4
            + ("decide", "phone", "continue") * 2
            + ("invite", "host", "back", "remove", "let back", "cancel", "reconsider")
        ):
            case "press" if node.at:
                self._press_together(node.at)
            case "continue":
                for player in self._some(self._running, 0.5):
                    if player is node or player.situation.offers.open:
                        player.press_continue()
            case "cancel":
                node.cancel()
            case "reconsider":
                node.advance(Reconsider())
            case "confirm":
                for player in self._some(self._running, 0.7):
                    player.press(without=self._some(player.agreement.waiting_for, 0.5))
            case "decide" if admission_facts and (
                requests := node.admission.requests(admission_facts)
            ):
                node.decide(random.choice(requests))
            case "phone" if admission_facts:
                signed = signed_request(
                    random.choice(self._phones), "Gina", admission_facts.chain_id, 1
                )
                node.admission.receive(
                    admission_facts, signed, "phone", self._cluster.now_ms, REQUEST_MS
                )
            case "invite" if other.at and other.at is not node.at:
                node.enter(node.table, other.identity)
            case "back":
                for player in self._running:
                    if player.host:
                        player.enter(player.table)
            case "host":
                for player in (other, *self._some(self._running, 0.5)):
                    player.enter(player.table, other.identity)
            case "remove" if admission_facts:
                slot = random.randrange(len(admission_facts.membership.members))
                if slot != admission_facts.me:
                    node.remove(Entry.of(admission_facts.membership.members[slot]))
                    for approver in self._some(admission_facts.membership.validator_slots, 0.7):
                        admission_facts.membership.approve_motion(approver, Remove(slot), 0)
            case "let back":
                node.let_back()
            case _:
                pass

    def _press_together(self, table: GroupTable) -> None:
        """Let most players of a table press the same button, which usually follows a stall."""
        again = replace(table.terms, keeps_stacks=1, continues=b"")
        terms = self._random.choice((again, again, FRESH_TERMS, OTHER_TERMS, None, None, None))
        players = [node for node in self._some(self._running, 0.85) if node.at is table]
        if terms is None and players:  # The founders of a move should differ in their checkpoints.
            self._cluster.add_block([players[0], *self._some(players, 0.5)])
        table.is_stalled |= self._chance(0.9)
        for player in players:
            player.advance()
            without = self._some(HONEST + HOSTILE, 0.1)
            if terms is None:
                player.press_continue(without)
            else:
                player.press(terms, without)

    def _interrupt_a_move(self, node: GroupNode) -> None:
        """Disturb a move once a founder has signed it, which random events alone rarely do."""
        cluster, random, table = self._cluster, self._random, node.at
        assert table is not None, "the run starts at a table"
        players = [each for each in self._running if each.at is table]
        cluster.settle(players, wait_ms=0)
        for player in players:
            player.press_continue()
        for player in players * 6:
            cluster.step(player)
            if isinstance(player.machine.state, Signed):
                break
        player = random.choice(players)
        match random.choice(("late block", "late block", "cancel", "crash", "partition")):
            case "late block":  # It was notarized before the founders stopped voting.
                table.height += 1
                player.heights[table.table.chain_id] = table.height
            case "cancel":
                player.cancel()
            case "crash":
                player.restart()
            case _:
                cluster.partition([player])
        for player in players * 4:
            cluster.step(player)

    def _play(self, node: GroupNode) -> None:
        if (table := node.at) is None:
            return
        match self._random.choice(("block", "block", "resume", "stall", "end", "wait", "catch up")):
            case "block":
                is_stalled, table.is_stalled = table.is_stalled, False
                nodes = [node, *self._some(self._running, 0.6)]
                self._cluster.add_block(nodes, has_roll=self._chance(0.5))
                table.is_stalled = is_stalled
            case "resume" | "stall" as kind:
                table.is_stalled = kind == "stall"
            case "end":
                table.end()
            case "wait":
                self._cluster.now_ms += self._random.randrange(2 * JOIN_MS)
            case _:
                for each in self._honest:
                    each.is_catching_up = each is node and self._chance(0.5)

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
                self._backups[node.name] = node.disk.backup(), deepcopy(node.player)
            case _:
                if kind == "backups":  # The player's later decisions are lost too.
                    node.disk, node.player = self._backups.pop(node.name)
                node.restart()

    # The attacker.

    def _attack_a_lobby(self, node: GroupNode) -> None:
        """Attack `node`, or more often a player who has agreed to a table."""
        agreed = [each for each in self._honest if each.situation.click is not None]
        self._attack(self._random.choice(agreed) if agreed and self._chance(0.5) else node)

    def _attack(self, victim: GroupNode, names: Sequence[str] = HONEST[:1]) -> None:
        """Send `victim` a random forged status message from one of the attacker's nodes.

        The sender is chosen at random, and may use one of `names` as a false name. One time in
        five, it sends nothing and instead discards the messages that it forged earlier.
        """
        random, admission_facts, click = (
            self._random,
            victim.admission_facts(),
            victim.situation.click,
        )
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
        if admission_facts is not None:
            signed = signed_request(
                liar.keys, name, admission_facts.chain_id, int(self._chance(0.4))
            )
            lie = replace(lie, chain_id=admission_facts.chain_id, requests=(signed,))
            applicant = verified_applicant(signed.envelope, admission_facts.chain_id)
            if victim.at and isinstance(applicant, Member):
                applicant = replace(
                    applicant, opening_stack=random.choice((10_000,) * 3 + (99_000,))
                )
                # The attacker also approves each waiting applicant, but with more chips.
                waiting = admission_facts.membership.join_requests
                inflated = [replace(each.member, opening_stack=99_000) for each in waiting]
                for approver, member in product(self._hostile, (applicant, *inflated)):
                    self._cluster.admit(victim.at.table, approver.identity, member)
        if victim.host == liar.identity:
            shown = (sender, *(node.own for node in self._some(self._cluster.nodes, 0.4)))
            stacks = tuple(random.choice((10_000,) * 5 + (99_000,)) for _ in shown)
            terms = OTHER_TERMS if self._chance(0.1) else FRESH_TERMS
            lie = replace(lie, hosted=(LobbyDescription(terms, 16, shown, stacks, (name,)),))
        if click is not None:
            (consent,) = own_consent(victim.situation)
            self._drafts += (*consent.draft, draft := self._forge_draft(victim, sender))
            accept = b"".join(sign_accept(liar.keys, own) for own in self._some(consent.draft, 0.7))
            lie = replace(
                lie, consent=(Consent(click.terms, GROUP, draft=(draft,), accept=accept),),
                checkpoint=victim.situation.reported_checkpoint, is_suspended=random.randrange(2),
            )  # fmt: skip
        liar.lies[victim.identity] = lie
        self._cluster.send(liar, victim, lie)
        self._cluster.step(victim)

    def _forge_draft(self, victim: GroupNode, sender: Computer) -> Descriptor:
        """Return a randomly falsified descriptor of the table to which `victim` last agreed."""
        click, nodes = victim.situation.click, self._cluster.nodes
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
            *self._some(victim.disk.roster.removed_ids, 0.6),
            *(key_id(n.identity) for n in self._some(nodes, 0.05)),
        )
        params = encode_params(replace(decode_params(terms.params), barred=barred))
        voters = sum(c.votes for c in self._some(founders, 0.95))
        clicks = {node.identity: node.situation.click for node in self._honest}
        draft = build_descriptor(
            terms.name, GROUP, [c.member for c in founders], params, voters or None, group=GROUP,
            stacks={c.identity: 99_000 for c in self._some(founders, 0.08)},
            keeps_stacks=bool(terms.keeps_stacks), continues=terms.continues,
            nonces={key: click.consent.nonce for key, click in clicks.items() if click},
        )  # fmt: skip
        if terms.continues and (table := victim.at) is not None:
            start = table.table.descriptor.start_height
            height = self._random.choice((victim.height, victim.height, table.height, start))
            with suppress(RefutedError):
                unstaked = replace(draft, stacks=(0,) * len(founders))
                return table.checkpoint(height).successor(unstaked)[0]
        return draft

    def _signed_tables(self) -> list[Table]:
        """Return the fully signed tables that the attacker can build from proposed descriptors.

        Each of the last six descriptors qualifies if all of its honest founders have signed it.
        """
        nodes, tables = {node.identity: node for node in self._cluster.nodes}, []
        for draft in self._drafts[-6:]:
            founders = [nodes[member.identity] for member in draft.members]
            honest = (node for node in founders if node.is_honest)
            if all(sign_accept(node.keys, draft) in self._cluster.accepts for node in honest):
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
            node.is_catching_up = False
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
            self._continue_for_latecomers(waiting)
            for node in waiting:
                agreement = node.agreement
                named = [
                    name for name in HOSTILE if name in agreement.waiting_for + agreement.disputed
                ]
                if self._is_left_behind(node) or self._is_offered_own_table(node):
                    node.press_continue()
                elif agreement.must_confirm or not agreement.has_agreed or named:
                    node.press(without=() if node.host and node.identity != host else named)
        self._require_one_table(old, "stall: no screen offers a click that starts the game")

    def _continue_for_latecomers(self, waiting: Sequence[GroupNode]) -> None:
        """Let the founders of a full table press Continue if that table cannot play.

        The attacker can sign a table and then stay away from it. Its latecomers are not offered
        the game until it runs (PROTOCOL 15.5).
        """
        for node in self._honest:
            if node in waiting or not isinstance(node.machine.state, Stopped):
                continue
            if all(self._began_full_without(node.chain_id, each) for each in waiting):
                node.press_continue()

    def _is_left_behind(self, node: GroupNode) -> bool:
        """Return True if `node` is offered a game that began with no room for it."""
        offer = next(iter(node.situation.offers.open), None)
        return offer is not None and self._began_full_without(offer.chain_id, node)

    def _is_offered_own_table(self, node: GroupNode) -> bool:
        """Return True if `node` is offered a table with a founder that it has since left out.

        A later click takes back no signature, so the others can still found the signed table.
        """
        offer, click = next(iter(node.situation.offers.open), None), node.situation.click
        if offer is None or click is None or offer.chain_id not in self._cluster.tables:
            return False
        founders = self._cluster.tables[offer.chain_id].table.descriptor.members
        listed = [computer.identity for computer in click.screen.computers]
        has_left_out = any(member.identity not in listed for member in founders)
        return has_left_out and node.own.member in founders

    def _began_full_without(self, chain_id: bytes, node: GroupNode) -> bool:
        """Return True if the first table of this table's game was full, and lacked `node`."""
        tables = self._cluster.tables
        founders = tables[game_of(tables[chain_id].table)].table.descriptor.members
        return len(founders) == self._founders_max and node.own.member not in founders

    def _play_again_with_one_click(self) -> None:
        """Check that one click by each honest player leads all of them to the same next table.

        The players click Play again in random order. Each click refers to an outdated list of
        players, which was displayed while some links were down. A player clicks again only if that
        list had a founder for whom the complete list has no room (PROTOCOL 15.4, condition 4).
        """
        cluster, old = self._cluster, self._honest[0].table
        cluster.partition(self._hostile)
        assert old is not None, "the players have just founded a table"
        cluster.shared(old).end()
        for node in self._honest:
            node.stacks = {}
            cluster.close_links(node, self._some(self._honest, 0.3))
            node.step()
        screens = [
            (node, node.agreement.shown) for node in self._random.sample(self._honest, len(HONEST))
        ]
        outdated = [(node, {*node.agreement.computers}) for node in self._honest]
        cluster.settle(self._honest)
        misled = [node for node, names in outdated if not names <= {*node.agreement.computers}]
        for node, shown in screens:
            node.press(FRESH_TERMS, shown=shown)
            for other in self._random.choices(self._honest, k=self._random.choice((0, 3, 20))):
                cluster.step(other)
        cluster.settle(self._honest)
        for node in misled if len(HONEST) > self._founders_max else ():
            if node.agreement.must_confirm:
                node.press()
                cluster.settle(self._honest)
        for node in misled:
            if node.table == old and self._is_left_behind(node):
                node.press_continue()
                cluster.settle(self._honest)
        self._require_one_table(old, "one-table: one click each has not led to one table")

    def _continue_with_one_click(self) -> None:
        """Check that one click each on Continue leads to one table, from the newest checkpoint."""
        cluster, random, old = self._cluster, self._random, self._honest[0].at
        assert old is not None, "the players have just founded a table"
        for _ in range(2):
            cluster.add_block(random.sample(self._honest, 2))
        old.is_stalled = True
        cluster.settle(self._honest, wait_ms=0)
        for node in random.sample(self._honest, len(HONEST)):
            node.press_continue()
            for other in random.choices(self._honest, k=random.choice((0, 3, 10))):
                cluster.step(other, delay_rate=0.3)
        cluster.settle(self._honest)
        self._require_one_table(old.table, "one-table: one click each has not continued the game")
        new = self._honest[0].table
        heights = [origin.height for origin in new.descriptor.origins] if new else []
        require(heights == [old.height], f"newest-start: block {heights} is not {old.height}")

    def _require_one_table(self, old: Table | None, text: str) -> None:
        first = self._honest[0].table
        states = {node.name: node.agreement for node in self._honest}
        require(
            first != old and all(node.table == first for node in self._honest), f"{text}: {states}"
        )
