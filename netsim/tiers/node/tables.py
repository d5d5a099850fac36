"""The checks of each table that the nodes of a node-tier run open, one after another.

The checkers of a table number its members by slot. Everything else numbers them by host.
"""

import re
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field

import msgspec
from msgspec.structs import replace

from consensus.crypto.signing import key_id, verify
from consensus.encoding import decode_as, encode
from consensus.protocol.effects import (
    BlockLogged,
    CertificateLogged,
    Committed,
    FinalLogged,
    Halt,
    LogRecord,
    Persist,
    Recovered,
    RollLogged,
    Send,
    VoteLogged,
)
from consensus.protocol.messages import Body, FrameType, Header, VoteKind, block_hash
from consensus.vss.reveal import RevealPayload
from netsim.checkers.abandonment import AbandonmentChecker
from netsim.checkers.accounting import AccountingChecker
from netsim.checkers.approvals import Approvals
from netsim.checkers.blocks import GameBlock
from netsim.checkers.consent import Consents
from netsim.checkers.custom import InvariantMonitor, TableView
from netsim.checkers.decisions import Decisions
from netsim.checkers.durability import check_recovered
from netsim.checkers.invariants import Invariants, InvariantViolationError, envelope_in, quorum_of
from netsim.checkers.moves import MoveChecker, Successor
from netsim.checkers.screens.page import PageChecker
from netsim.checkers.screens.record import TableRecord
from netsim.checkers.screens.sizes import SMALL_SIZES, Sizes
from netsim.checkers.standings import CountedTable, expect
from netsim.checkers.start import check_absent, check_start
from netsim.model.host import Disk
from netsim.tiers.node.frame_capture import FrameCapture
from netsim.tiers.node.lineage import Lineage, NotarizedBlocks
from netsim.tiers.table_run import TableRun
from node.game.params import GameParams, JoinRule
from node.game.receipts import BlockResult
from node.game.registry import valid_rules
from node.group.admission.policy import verified_applicant
from node.group.signature_store import load_void_signatures
from node.replica.effects import BlockExecuted, DiceRevealed, PeerId, ReplicaEffect
from node.replica.genesis import Descriptor, chain_id_of
from node.replica.membership import Admit, EndGame, Remove, request_id
from node.replica.mempool import AnyOperation
from node.replica.replica import Replica
from node.replica.state import ChainState
from node.results.report import GameTable
from node.runtime.runtime import ProtocolRuntime
from node.storage import store
from node.storage.config import DataDir
from node.storage.table_file import Table, params_of

_DERIVED_PARAMS = ("bank", "barred", "rules")
"""The parameters that depend on the group's history, or that have several encodings."""


class Hosts(msgspec.Struct, frozen=True, kw_only=True):
    """The computers and then the phones of a run, by host number.

    Attributes:
        names: Each host's nickname.
        numbers: The host number for each identity key. A phone's newest key is its last one.
        consents: The clicks of each computer's player.
        decisions: What each computer's player has decided.
        approvals: The computers that each computer's player has approved.
        faulty: The computers that are faulty leaders at some time.
        equivocators: Those among them that sign conflicting votes.
        params: The rules that the players want.
        runtimes: Returns the event loop of each computer that is at a table, by host number.
        data_dirs: Each computer's data directory.
        are_unattended: True if the computers are unattended servers.
    """

    names: Sequence[str]
    numbers: dict[bytes, int]
    consents: Sequence[Consents]
    decisions: Sequence[Decisions]
    approvals: Sequence[Approvals]
    faulty: Sequence[int]
    equivocators: Sequence[int]
    params: GameParams
    runtimes: Callable[[], Mapping[int, ProtocolRuntime]]
    data_dirs: Sequence[DataDir]
    are_unattended: bool

    def is_friend(self, key: str) -> bool:
        """Return True unless this identity key, in hexadecimal, is a stranger's."""
        return bytes.fromhex(key) in self.numbers


@dataclass(slots=True, kw_only=True, eq=False)
class ObservedTable:
    """What is known of one table.

    Attributes:
        number: Its position among the run's tables, counted from 1.
        hosts: The host of each member slot.
        journals: What each computer has written to its journal, by host.
        guest_bets: The actions with a phone's bet that some node has handed to its replica.
        deleted_by: The hosts whose players have asked to delete the table since they last ran it.
        names: The nickname of each member slot.
        visitors: Each computer that has opened the table, and whether its player had agreed.
        lineage: The whole game up to this table's newest final block.
        earlier: The table whose game this one continues.
        roll_heights: For each roll of the game, the height of the block that settled it.
        heard_ms: By host, when it has received frames from each slot, since it opened the table.
            Its own slot has the time of that opening.
        pipelined_height: That of the highest block that was stored before its parent was final.
        ended_by: The unattended server at which the operator ends the game, if any.
        has_finale: True once a roll could have ended its match.
        has_podium: True once its match has been played to the end.
    """

    number: int
    table: Table
    lineage: Lineage
    earlier: ObservedTable | None
    invariants: Invariants
    moves: MoveChecker
    ledger: AccountingChecker
    record: TableRecord
    pages: PageChecker
    monitor: InvariantMonitor
    abandonment: AbandonmentChecker
    equivocators: list[int]
    hosts: list[int] = field(default_factory=list)
    journals: dict[int, Disk] = field(default_factory=lambda: defaultdict(Disk))
    guest_bets: set[bytes] = field(default_factory=set)
    deleted_by: set[int] = field(default_factory=set)
    names: list[str] = field(default_factory=list)
    visitors: dict[int, bool] = field(default_factory=dict)
    notarized: NotarizedBlocks = field(default_factory=NotarizedBlocks)
    roll_heights: list[int] = field(default_factory=list)
    heard_ms: dict[int, dict[int, list[int]]] = field(default_factory=dict)
    pipelined_height: int = 0
    ended_by: int | None = None
    has_ended: bool = False
    has_finale: bool = False
    has_podium: bool = False

    @property
    def blocks(self) -> Sequence[GameBlock]:
        """The blocks of the game from height 1, including those of its earlier tables."""
        return self.lineage.blocks

    @property
    def start_height(self) -> int:
        """The height before the table's first block."""
        return self.table.descriptor.start_height

    @property
    def game(self) -> bytes:
        """The chain id of the first table of its game."""
        return self.lineage.first.chain_id

    @property
    def group(self) -> str:
        """The id of its group, in hexadecimal."""
        return self.table.descriptor.group.hex()

    @property
    def origin(self) -> ChainState:
        """The state of the earlier table from which this one continues the game."""
        assert self.earlier is not None, "a new game has no origin"
        return self.earlier.notarized.states[self.table.descriptor.origins[-1].block]

    @property
    def founders(self) -> list[int]:
        """The slots of the computers that have signed the table."""
        keys = [member.identity for member in self.table.descriptor.members]
        return [slot for slot, key in enumerate(self.ledger.identities) if key in keys]

    def post(self, block: GameBlock) -> None:
        """Check the next block of `lineage` against the ledger."""
        self.roll_heights += [block.result.height] * len(block.result.rolls)
        self.ledger.post_block(*block)
        self.record.on_block(block.result)

    def ledger_at(self, height: int) -> AccountingChecker:
        """Return the independent ledger after the finalized block at `height`."""
        return self.ledger if height == self.ledger.height else self.lineage.ledger_at(height)

    def closing_stacks(self, host: int, node: int) -> Iterator[int]:
        """Yield the stacks that the member `host` may carry to a later table, the likeliest first.

        They are those after each block that `node` may have taken for the last.
        """
        slots = [slot for slot, each in enumerate(self.hosts) if each == host]  # One for each key.
        lowest = self.stored_height(node) if node in self.visitors and self.roll_heights else 0
        for ledger in map(self.ledger_at, range(self.ledger.height, lowest - 1, -1)):
            for slot in [slot for slot in slots if slot < len(ledger.bought_in)][-1:]:
                yield from (ledger.bought_in[slot] + nets[slot] for nets in ledger.possible_nets())

    def is_known_to(self, member: int, host: int) -> bool:
        """Return True unless `member` joined after the last block that `host` has stored."""
        slot = self.hosts.index(member)
        if slot < max(self.hosts.index(host), len(self.table.descriptor.members)):
            return True
        height = max(self.start_height, self.stored_height(host))
        return slot < len(self.ledger_at(height).identities)

    def stored_height(self, host: int) -> int:
        """Return the height of the newest final block that a visitor has stored."""
        return self.invariants.stored_height(self.hosts.index(host))


class ObservedTables:
    """All tables of a run, by chain id and in the order in which a node first opened them."""

    def __init__(self, run: TableRun, hosts: Hosts, fail: Callable[[BaseException], None]) -> None:
        """Prepare to check the tables of `hosts`, also against the plug-ins' invariants.

        A failed check is passed to `fail`. If it were raised, the node would handle it.
        """
        self.by_chain: dict[bytes, ObservedTable] = {}
        self.hosts, self.log, self.trace, self.now_ms = hosts, run.log, run.trace, run.now_ms
        self.capture = FrameCapture(run.trace, run.now_ms) if run.trace.keep else None
        self.sizes = SMALL_SIZES if run.scenario.limits.small_screens else Sizes()
        self.last_opened: dict[tuple[int, bytes], ObservedTable] = {}
        """For each host and game, the table at which the host was last."""
        self.accepted: set[tuple[int, bytes]] = set()
        """Each host and game for which the player has confirmed a result by taking an offer."""
        self.latest: dict[int, ObservedTable] = {}
        """For each host, the table at which it was last."""
        self._kept: set[tuple[int, Descriptor]] = set()
        self._invariants, self._fail = run.registry.invariants, fail

    def __iter__(self) -> Iterator[ObservedTable]:
        """Iterate over the tables, oldest first."""
        return iter(self.by_chain.values())

    def of(self, runtime: ProtocolRuntime) -> ObservedTable:
        """Return the table that `runtime` runs."""
        return self.by_chain[runtime.table.chain_id]

    def is_left_for_good(self, chain_id: bytes, host: int) -> bool:
        """Return True if a game has ended at this table, and all but `host` have played on."""
        if (table := self.by_chain.get(chain_id)) is None or not table.has_ended:
            return False
        moved = [visitor for later in [*self][table.number :] for visitor in later.visitors]
        return all(visitor == host or visitor in moved for visitor in table.visitors)

    def was_given_up(self, table: ObservedTable) -> bool:
        """Return True if all computers of an open table have left it for another branch.

        No block records their return to an earlier table, or their arrival at one that has ended,
        so only they know of it. A table is also given up if another table of its game has ended,
        and all who stayed have confirmed another result.
        """
        if table.has_ended:
            return False
        keys = [(host, table.game) for host in table.visitors]
        if stayed := {key for key in keys if self.last_opened[key] is table}:
            has_end = any(other.game == table.game and other.has_ended for other in self)
            return has_end and stayed <= self.accepted
        destinations = [self.last_opened[key] for key in keys]
        return all(
            all(o.chain_id != table.table.chain_id for o in other.table.descriptor.origins)
            for other in destinations
        )

    def honest_replicas(self, chain_id: bytes) -> dict[int, Replica]:
        """Return the replicas that are now at a table and are never faulty leaders, by host."""
        return {
            host: runtime.replica
            for host, runtime in self.hosts.runtimes().items()
            if runtime.table.chain_id == chain_id and host not in self.hosts.faulty
        }

    def observe(self, host: int, runtime: ProtocolRuntime) -> NodeObserver:
        """Note that a node opens a table, and return the observer of its event loop."""
        chain_id, descriptor = runtime.table.chain_id, runtime.table.descriptor
        self.note_signature(host, descriptor)
        table = self.by_chain.get(chain_id) or self._add(runtime.table)
        self.hosts.decisions[host].group = descriptor.group.hex()
        self.hosts.decisions[host].withdrawn.clear()
        previous = self.last_opened.get((host, table.game))
        if previous is not table:
            with self.checking(table):
                self._check_arrival(host, table, previous, runtime.replica.final)
            self.last_opened[host, table.game] = table
        self.latest[host] = table
        self.trace.note(self.now_ms(), host, "table", f"opens table {table.number}")
        observer = NodeObserver(self, table, host, runtime)
        observer.on_start()
        return observer

    def _check_arrival(
        self, host: int, table: ObservedTable, previous: ObservedTable | None, state: ChainState
    ) -> None:
        """Check that a node may open `table` with `state`. `previous` has the same game."""
        consents, is_return = self.hosts.consents[host], host in table.visitors
        if (host, table.table.descriptor) in self._kept:
            table.visitors[host] = True
            return
        present, may_discard = [self.hosts.names[n] for n in table.visitors], consents.may_discard
        table.visitors[host] = consents.use(table.table.descriptor, present, is_return=is_return)
        if previous is None:
            return
        for left in (each for each in (previous, table.earlier) if each and host in each.hosts):
            with self.checking(left):
                self.read_voided(host, left)
                left.moves.on_open(left.hosts.index(host), table.table.chain_id)
        if not table.visitors[host]:
            raise InvariantViolationError(f"consent: node {host} changes its validators, unasked")
        own = previous.blocks[: previous.stored_height(host)]
        if previous.has_podium and own == previous.blocks and not table.ledger.lifecycle.must_end:
            raise InvariantViolationError(f"reopened: node {host} plays on in a finished match")
        # An end before the first roll has returned every bet, and Home deletes such a game.
        is_empty = previous.has_ended and not previous.roll_heights
        if own != table.blocks[: len(own)] and not is_empty:
            self.trace.count("discarded_branches")
            if not may_discard:
                raise InvariantViolationError(
                    f"lost-bet: node {host} discards block {len(own)} of table {previous.number}, "
                    "and had not said so"
                )
        if is_return:
            validators = state.membership.validator_slots
            table.moves.on_return(table.hosts.index(host), validators, has_clicked=True)

    def note_signature(self, host: int, descriptor: Descriptor) -> None:
        """Check that `host` may sign a table, if it is a founder and the table continues a game."""
        consents = self.hosts.consents[host]
        founders = (self.hosts.numbers[member.identity] for member in descriptor.members)
        if descriptor.origins and host in founders and descriptor not in consents.signed:
            with self.checking(earlier := self.by_chain[descriptor.origins[-1].chain_id]):
                consents.sign(descriptor)
                self.read_voided(host, earlier)
                earlier.moves.on_signature(
                    earlier.hosts.index(host), chain_id_of(descriptor),
                    is_needed=host in self.needed_hosts(descriptor),
                )  # fmt: skip

    def note_kept(self, host: int, descriptor: Descriptor) -> None:
        """Note that a cheater has a signed table, to which it may move at any time."""
        self.hosts.consents[host].sign(descriptor)
        self._kept.add((host, descriptor))

    def needed_hosts(self, descriptor: Descriptor) -> list[int]:
        """Return the founders of a table whose votes every block needs at first."""
        keys = [descriptor.members[slot].identity for slot in descriptor.validators]
        return [self.hosts.numbers[key] for key in keys if quorum_of(len(keys)) == len(keys)]

    def read_voided(self, host: int, table: ObservedTable) -> None:
        """Show the checker of `table` which signatures a computer has voided on its disk."""
        if table.moves.has_signed(slot := table.hosts.index(host)):
            stored = load_void_signatures(self.hosts.data_dirs[host], table.game)
            own = [each.chain_id for each in stored if self.hosts.numbers[each.signer] == host]
            table.moves.on_voided(slot, own)

    def _add(self, table: Table) -> ObservedTable:
        chain_id, descriptor, equivocators = table.chain_id, table.descriptor, list[int]()
        view = TableView(
            self.now_ms,
            lambda: self.honest_replicas(chain_id),
            self.log.active,
            lambda slot: self.by_chain[chain_id].hosts[slot],
        )
        earlier, lineage, validators = None, Lineage(table), [*descriptor.validators]
        for origin in descriptor.origins[-1:]:
            earlier = self.by_chain[origin.chain_id]
            lineage = earlier.notarized.continue_at(table, earlier.lineage, earlier.invariants)
            validators = [*lineage.blocks[-1].validators]
        record = TableRecord(table, lineage.open_ledger(), self.sizes)
        observed = self.by_chain[chain_id] = ObservedTable(
            number=len(self.by_chain) + 1,
            table=table,
            lineage=lineage,
            earlier=earlier,
            moves=MoveChecker(lineage.blocks),
            invariants=Invariants(
                table.validators(), chain_id, verify, hosts=validators,
                byzantine=equivocators, start_height=descriptor.start_height,
            ),
            ledger=record.ledger,
            record=record,
            pages=PageChecker(record, is_unattended=self.hosts.are_unattended),
            abandonment=AbandonmentChecker(self.now_ms()),
            monitor=InvariantMonitor(self._invariants, view),
            equivocators=equivocators,
        )  # fmt: skip
        names = ", ".join(sorted(member.nickname for member in descriptor.members))
        game = "continues a game" if descriptor.continues else "starts a game"
        self.trace.note(self.now_ms(), -1, "table", f"table {observed.number} {game}: {names}")
        self.log.count("tables")
        with self.checking(observed):
            for block in lineage.blocks:
                observed.post(block)
            observed.monitor.start()
            self._check_terms(table)
            if earlier is None:
                for member, stack in zip(descriptor.members, descriptor.stacks, strict=True):
                    host = self.hosts.numbers[member.identity]
                    self.check_stack(observed, host, stack, node=host)
        if earlier is not None:
            with self.checking(earlier):
                self._check_move(observed, earlier)
        return observed

    def _check_move(self, table: ObservedTable, earlier: ObservedTable) -> None:
        descriptor, origin, (*kept, move) = table.table.descriptor, table.origin, table.blocks
        settled = {roll.session for roll in move.result.rolls}
        rethrown = [
            roll.close_hash or descriptor.origins[-1].block
            for roll in origin.beacon.pending
            if settled.isdisjoint(origin.closed[roll.roll])
        ]
        hosts = {slot: self.hosts.numbers[table.ledger.identities[slot]] for slot in table.founders}
        clicks = {slot: self.hosts.consents[n].signed.get(descriptor) for slot, n in hosts.items()}
        self.log.count("moves")
        self.trace.count("moves_from_notarized", len(kept) > len(earlier.blocks))
        self.trace.count("moves_settling_rolls", bool(settled))
        self.trace.count("moves_carrying_rolls", bool(rethrown))
        successor = Successor(
            chain_id=table.table.chain_id,
            blocks=kept,
            validators=origin.membership.validator_slots,
            founders=table.founders,
            unwarned=[slot for slot, click in clicks.items() if not (click and click.warns)],
            rethrown=rethrown,
            is_after_end=origin.membership.has_ended,
        )
        earlier.moves.on_successor(successor)

    def _check_terms(self, table: Table) -> None:
        """Check a new table's rules and its game (PROTOCOL 15.1)."""
        params, wanted, descriptor = params_of(table), self.hosts.params, table.descriptor
        derived = {name: getattr(wanted, name) for name in _DERIVED_PARAMS}
        rules, wanted_rules = valid_rules(params), valid_rules(wanted)
        if replace(params, **derived) != wanted or rules.options != wanted_rules.options:
            raise InvariantViolationError("consent: the table does not have the players' rules")
        if (descriptor.continues or table.chain_id) != self.by_chain[table.chain_id].game:
            raise InvariantViolationError("standings: the table does not name its game's first one")

    def check_stack(self, table: ObservedTable, host: int, stack: int, node: int) -> None:
        """Check the opening stack that `node` proposes for the person at `host` (PROTOCOL 15.1)."""
        earlier = [each for each in self if host in each.hosts and each.game != table.game][::-1]
        if self.hosts.are_unattended or not table.table.descriptor.keeps_stacks:
            earlier = []
        is_known = any(self._knows_stack(node, host, each) for each in earlier[:1])
        has_new_key = [*self.hosts.numbers.values()].count(host) > 1
        if stack == params_of(table.table).buy_in and (has_new_key or not is_known):
            return
        if not any(stack in each.closing_stacks(host, node) for each in earlier):
            raise InvariantViolationError(
                f"standings: {self.hosts.names[host]} starts with {stack} chips, which are neither "
                "the buy-in of a new game nor a closing stack"
            )

    def _knows_stack(self, node: int, host: int, table: ObservedTable) -> bool:
        """Return True if `node` must have a closing stack of `host`, who has been at `table`."""
        if node not in table.visitors or not table.roll_heights:
            return False
        last = self.last_opened[node, table.game]
        members = last.ledger_at(last.stored_height(node)).identities
        return host == node or host in last.hosts[: len(members)]

    def count(
        self, part: GameTable, current: ObservedTable | None = None, own_height: int = 0
    ) -> CountedTable:
        """Check the result of one table, as a node shows it that has `own_height` of `current`."""
        table, height = self.by_chain[bytes.fromhex(part.result.chain)], part.result.height
        ledger, blocks = table.ledger_at(height), table.blocks[:height]
        where = f"at block {height} of table {table.number}"
        if part.nets not in (possible := ledger.possible_nets()):
            expect(f"the winnings {where}", part.nets, possible[-1])
        has_ended = part.result.status == "ended"
        if has_ended or height == table.ledger.height:
            expect(f"whether the game has ended {where}", has_ended, table.has_ended)
        if is_disputed := part.result.no_winner == "disputed":
            rivals = (each for each in self if each.game == table.game and each is not table)
            size = len(table.blocks[-1].validators)
            has_rival = any(each.has_podium and len(each.visitors) >= size for each in rivals)
            expect(f"whether as many have finished another branch {where}", True, has_rival)
        hands = table.record.params.hands
        is_finished = has_ended and ledger.position().hand > hands
        return CountedTable(
            gives_win=not hands or (is_finished and not is_disputed),
            ledger=ledger,
            names=table.names[: len(part.nets)],
            slot_nets=part.nets,
            rolls=[roll for _, _, result, _ in blocks for roll in result.rolls],
            time_ms=max((block.result.time_ms for block in blocks), default=0),
            has_ended=has_ended,
            is_current=table is current,
            is_behind=own_height < height,
            is_pending=min(possible) != max(possible),
        )

    @contextmanager
    def checking(self, table: ObservedTable) -> Iterator[None]:
        """Fail the run if the `with` body raises. The slots in a checker's message become hosts."""
        try:
            yield
        except InvariantViolationError as error:
            text = re.sub(r"\bhost (\d+)", lambda m: f"node {table.hosts[int(m[1])]}", str(error))
            where = f" (table {table.number})" if len(self.by_chain) > 1 else ""
            self._fail(InvariantViolationError(text + where))
        except Exception as error:  # noqa: BLE001  (a checker has met something impossible)
            self._fail(error)


class NodeObserver:
    """Passes what one node does at one table to that table's checkers, and to the trace."""

    def __init__(
        self, tables: ObservedTables, table: ObservedTable, host: int, runtime: ProtocolRuntime
    ) -> None:
        """Observe `runtime`, which runs `table` on `host`."""
        self._tables, self._table, self._host, self._runtime = tables, table, host, runtime
        self._trace, self._now_ms = tables.trace, tables.now_ms
        self._is_honest = host not in tables.hosts.faulty
        self._follow_members()
        self._slot = table.hosts.index(host)
        table.heard_ms[host] = defaultdict(list, {self._slot: [self._now_ms()]})
        identity, _ = runtime.book.members[self._slot]
        table.invariants.players[key_id(identity)] = self._slot

    def _follow_members(self) -> None:
        """Learn the hosts of new members, and let the trace describe this table."""
        table, hosts, runtime = self._table, self._tables.hosts, self._runtime
        members = runtime.replica.final.membership.members[len(table.hosts) :]
        named = [(member.identity, member.nickname) for member in members]
        # A newcomer learns its own slot from its inviter, before it has the block that admits it.
        named += runtime.book.members[len(table.hosts) + len(members) :]
        table.names += (name for _, name in named)
        for host in (hosts.numbers[identity] for identity, _ in named):
            if host in hosts.equivocators:
                table.equivocators.append(len(table.hosts))
            table.hosts.append(host)
        self._trace.describe_table(runtime.replica, table.hosts)

    def on_start(self) -> None:
        """Check the state from which the node's replica has just started."""
        table, replica, invariants = self._table, self._runtime.replica, self._table.invariants
        with self._tables.checking(table):
            is_at_start = replica.final.height == table.start_height
            if is_at_start and table.earlier is not None:
                self._check_start()
            # Home deletes a game that has ended without a roll, and a player can delete any other.
            is_deleted = self._host in table.deleted_by
            table.deleted_by.discard(self._host)
            if is_at_start and (is_deleted or (table.has_ended and not table.roll_heights)):
                if invariants.stored_height(self._slot) > table.start_height:
                    table.moves.on_lost_records(self._slot)
                invariants.replace_disk(self._slot, ())
                table.journals.pop(self._host, None)
            table.record.on_start(
                self._host, replica.final, has_snapshot=replica.snapshot_height > 0
            )
            invariants.enter_epoch(replica)
            invariants.check_restart(
                self._slot, replica.coordinator.final.height, replica.final.root
            )
            invariants.set_reported_height(self._slot, replica.final.height)

    def _check_start(self) -> None:
        table, start = self._table, self._runtime.replica.final
        validators = table.blocks[table.start_height - 1].validators
        check_absent(start, table.origin, table.founders)
        check_start(start, table.ledger_at(table.start_height), table.origin)
        expect("carried: the validators", [*start.membership.validator_slots], validators)

    def on_recovered(self, recovered: Recovered) -> None:
        """Check the records with which the node has opened the table."""
        table, slot = self._table, self._slot
        with self._tables.checking(table):
            final_seq = table.ledger.seqs[slot] if slot < len(table.ledger.seqs) else 0
            check_recovered(slot, table.journals[self._host].load(), recovered, final_seq)

    def on_release(self, send: Send[PeerId]) -> None:
        """Check a frame against what is stored at the moment when the links get it."""
        if self._is_honest:
            with self._tables.checking(self._table):
                self._table.invariants.observe(self._slot, send)
                self._check_has_not_left(send.frame)

    def _check_has_not_left(self, frame: bytes) -> None:
        moves, validators = (
            self._table.moves,
            self._runtime.replica.final.membership.validator_slots,
        )
        self._tables.read_voided(self._host, self._table)
        moves.on_return(self._slot, validators, has_clicked=False)
        if frame[0] in {FrameType.VOTE, FrameType.PROPOSAL, FrameType.CERTIFICATE}:
            moves.on_vote(self._slot)
        elif frame[0] in {FrameType.REVEAL, FrameType.REVEAL_PATHS}:
            envelope = envelope_in(frame)
            reveal = decode_as(envelope.payload, RevealPayload)
            if self._table.invariants.host_of(reveal.epoch, envelope.kid) == self._slot:
                moves.on_share(self._slot, reveal.close_hash)

    def on_submit(self, operations: Sequence[AnyOperation]) -> None:
        """Check that the node's votes on who plays follow from its player's decisions."""
        members = self._runtime.replica.final.membership.members
        with self._tables.checking(self._table):
            for operation in operations:
                if isinstance(operation, Admit):
                    self._check_admission(operation)
                elif isinstance(operation, Remove):
                    name = members[operation.slot].nickname
                    self._tables.hosts.decisions[self._host].check_removal(name)
                elif isinstance(operation, EndGame) and self._tables.hosts.are_unattended:
                    self._check_abandoned()

    def on_bet(self, envelope: bytes = b"") -> None:
        """Check a bet that the replica gets now: the player's, or one in a phone's `envelope`.

        A phone may send an action again, also through another node. That makes no new bet.
        """
        table, event = self._table, f"node {self._host} submits its player's bet"
        if envelope in table.guest_bets:
            return
        if envelope:
            table.guest_bets.add(envelope)
            event = f"node {self._host} forwards a phone's bet"
        with self._tables.checking(table):
            approvals = self._tables.hosts.approvals[self._host]
            approvals.check_bet(self._runtime.replica.final.membership, event)

    def _check_abandoned(self) -> None:
        """Check a server's vote to end the game, unless it follows the operator or another node."""
        table, final = self._table, self._runtime.replica.final
        is_seconded = EndGame() in final.membership.open_motions(final.time_ms)
        if not (is_seconded or table.ended_by == self._host):
            table.abandonment.check_end(self._host, self._now_ms())
            self._trace.count("abandonments")

    def _check_admission(self, admit: Admit) -> None:
        hosts, membership = self._tables.hosts, self._runtime.replica.final.membership
        join = admit.join
        proposed = {
            bytes(request_id(each.member)): each.member for each in membership.join_requests
        }
        applicant = proposed.get(join) or verified_applicant(join, self._table.table.chain_id)
        decisions = hosts.decisions[self._host]
        if isinstance(applicant, str):
            decisions.fail("votes to admit a stranger")
        if applicant.identity not in hosts.numbers:
            # A node that is behind may think that the name of an impostor with the code is free.
            free_names = set(hosts.names) - {member.nickname for member in membership.members}
            if hosts.params.join_rule == JoinRule.CODE and applicant.nickname in free_names:
                return  # `crash_gate` checks that the table refuses it.
            decisions.fail("votes to admit a stranger")
        walks_in = applicant.guest and (join in proposed or hosts.params.join_rule == JoinRule.CODE)
        needs_click = not (walks_in or hosts.are_unattended)
        decisions.check_admission(applicant.nickname, needs_click=needs_click)
        if join not in proposed and not admit.replaces:
            newcomer = hosts.numbers[applicant.identity]
            self._tables.check_stack(self._table, newcomer, admit.stack, self._host)

    def on_receive(self, frames: Sequence[tuple[PeerId, bytes]]) -> None:
        """Note the frames that have arrived, each with the slot of its sender."""
        for sender, _ in frames:
            self._table.heard_ms[self._host][sender].append(self._now_ms())
        if (capture := self._tables.capture) is not None:
            self._follow_members()
            for sender, data in frames:
                capture.on_receive(self._table.hosts[sender], self._host, data)

    def on_send(self, effects: Sequence[ReplicaEffect]) -> None:
        """Trace the frames that `effects` send."""
        if (capture := self._tables.capture) is not None:
            hosts, computers = self._table.hosts, len(self._tables.hosts.consents)
            for send in (effect for effect in effects if isinstance(effect, Send)):
                for receiver in hosts if send.to is None else (hosts[send.to],):
                    if receiver != self._host and receiver < computers:
                        capture.on_send(self._host, receiver, send.frame)

    def on_effects(self, effects: Sequence[ReplicaEffect]) -> None:
        """Check the effects of one step of the replica, before the runtime performs them."""
        table, replica = self._table, self._runtime.replica
        with self._tables.checking(table):
            self._follow_members()
            table.invariants.enter_epoch(replica)
            table.record.states.setdefault(replica.final.height, replica.final)
            table.notarized.observe(replica)
            for effect in effects:
                match effect:
                    case Persist(records):
                        for roll in (each for each in records if isinstance(each, RollLogged)):
                            table.ledger.record_proof(
                                self._slot, roll.session, roll.number, roll.proof
                            )
                    case Committed():
                        self._block = effect
                    case BlockExecuted(height, result):
                        table.record.executed[self._host].add(height)
                        if height > table.ledger.height:
                            self._post_block(self._block.header, self._block.body, result)
                    case DiceRevealed(height=height) if self._is_honest:
                        table.moves.on_dice(block_hash(encode(table.blocks[height - 1].header)))
                    case Halt():
                        table.invariants.observe(self._slot, effect)
                    case _:
                        pass
                if self._is_honest:
                    table.monitor.observe(self._host, effect)
                    self._tables.log.observe(effect, table.table.chain_id)

    def _post_block(self, header: Header, body: Body, result: BlockResult) -> None:
        """Check a block that no node has executed before, and trace it."""
        table, now_ms, final = self._table, self._now_ms(), self._runtime.replica.final
        validators = [slot for slot, _ in table.invariants.keys_at(header.epoch)]
        table.lineage.blocks.append(GameBlock(header, body, result, validators))
        table.post(table.blocks[-1])
        table.moves.check_blocks()
        if result.rolls:
            table.abandonment.on_roll(now_ms)
        if final.height == header.height:
            table.ledger.compare_state(self._slot, final)
            self._trace.note_convictions(now_ms, final.membership)
        where = f" at table {table.number}" if table.number > 1 else ""
        text = f"{header.height} view {header.view} by node {self._host}{where}"
        self._trace.note(now_ms, -1, "final", text)
        self._trace.note_play(now_ms, body, result)
        if header.epoch and not header.parent_view:
            self._trace.count("epochs")
        game = final.game
        if not table.has_finale and any(map(game.ending_totals, filter(None, game.sessions))):
            table.has_finale = True
            self._tables.log.count("finales")
        if not table.has_podium and game.params.hands and game.clock.is_over(game.params):
            table.has_podium = True
            self._tables.log.count("podiums")
        if final.membership.has_ended and not table.has_ended:
            table.has_ended = True
            self._trace.note(now_ms, -1, "table", f"the game at table {table.number} ends")
            self._tables.log.count("endings")

    def on_durable(self, records: Sequence[LogRecord]) -> None:
        """Check the records that the node has just stored."""
        table = self._table
        with self._tables.checking(table):
            self._follow_members()
            table.invariants.observe(self._slot, Persist(tuple(records)))
            table.journals[self._host].append(records)
            self._trace.note_records(self._now_ms(), self._host, records)
            for record in records:
                if isinstance(record, CertificateLogged) and record.kind == VoteKind.NULLIFY:
                    self._trace.count("view_changes")
                elif isinstance(record, BlockLogged):
                    final_height = self._runtime.replica.coordinator.final.height
                    if record.height > max(final_height + 1, table.pipelined_height):
                        table.pipelined_height = record.height
                        self._tables.log.count("pipelines")
                elif isinstance(record, FinalLogged):
                    self._trace.count("prunings", record.height % store.FINALS_PER_PRUNING == 0)
                elif isinstance(record, VoteLogged) and not table.visitors[self._host]:
                    raise InvariantViolationError(
                        f"consent: node {self._host} votes at a table that its player has not "
                        "agreed to"
                    )
