"""Shows the checkers the signatures and dice shares that travel outside consensus."""

from collections.abc import Iterator
from contextlib import contextmanager
from unittest.mock import patch

from consensus.crypto.signing import parse_envelope
from consensus.encoding import decode_as
from netsim.checkers.invariants import InvariantViolationError
from netsim.model.virtual_sockets import HOST
from netsim.tiers.node.party import Party
from node.group import peers
from node.group.driver import Driver
from node.group.next_table.effects import Effect, LogTransition, ReportEndlessStep
from node.group.next_table.states import Moved
from node.group.presence import Presence, parse_presence, presence_frame
from node.replica.genesis import Descriptor, chain_id_of
from node.results.evidence import ResultEvidence
from node.results.result_exchange import ResultExchange
from node.results.summary import Result
from node.storage.table_file import Accept, Table

HEARING_MS = 1_000
"""How long a node may take to act on the message that a signature is void."""


class GroupMessages:
    """Reads the presences that the computers of a party send, and the results that they offer."""

    def __init__(self, party: Party) -> None:
        self._tables, self._computers = party.tables, party.computers
        self._drafts: dict[bytes, Descriptor] = {}
        self._offered: set[tuple[int, Result]] = set()
        self._told_ms: dict[tuple[int, int, bytes], int] = {}  # By recipient, signer and table.

    @contextmanager
    def installed(self) -> Iterator[None]:
        """Read the messages within this context."""
        supplied, perform = ResultExchange.supplied, Driver._perform  # noqa: SLF001

        def encode_presence(presence: Presence) -> bytes:
            if self._computers[HOST.get()].is_running:
                self._read_presence(HOST.get(), presence)
            return presence_frame(presence)

        def decode_presence(frame: bytes, sender: bytes) -> Presence:
            presence = parse_presence(frame, sender)
            self._note_voided(HOST.get(), presence)
            return presence

        def watch_moves(driver: Driver, effect: Effect) -> None:
            match effect:
                case LogTransition(new=Moved(table)) if driver.situation.facts.is_at_table:
                    self._check_move(self._tables.hosts.numbers[driver.group.identity], table)
                case ReportEndlessStep():  # A node only logs it.
                    raise AssertionError(f"the next table does not settle: {effect}")
                case _:
                    pass
            perform(driver, effect)

        def supply(exchange: ResultExchange, peer: bytes) -> list[Result]:
            host, results = HOST.get(), supplied(exchange, peer)
            for result in results:
                if self._computers[host].is_running and (host, result) not in self._offered:
                    self._offered.add((host, result))
                    self._read_result(host, result)
            return results

        with (
            patch.object(peers, "presence_frame", encode_presence),
            patch.object(peers, "parse_presence", decode_presence),
            patch.object(Driver, "_perform", watch_moves),
            patch.object(ResultExchange, "supplied", supply),
        ):
            yield

    def _read_presence(self, host: int, presence: Presence) -> None:
        for consent in presence.consent:
            self._drafts |= {chain_id_of(draft): draft for draft in consent.draft}
            if consent.accept:
                chain_id = decode_as(parse_envelope(consent.accept).payload, Accept).chain_id
                self._tables.note_signature(host, self._drafts[chain_id])
        attack = self._computers[host].founder
        for signed in presence.table:
            if not (attack and attack.forged and attack.forged.descriptor == signed.descriptor):
                self._tables.note_signature(host, signed.descriptor)

    def _note_voided(self, host: int, presence: Presence) -> None:
        member, key = self._computers[host].member, presence.sender.identity
        if presence.voided and member is not None and member.driver.group.knows(key):
            for chain_id in presence.voided:
                told = host, self._tables.hosts.numbers[key], chain_id
                self._told_ms.setdefault(told, self._tables.now_ms())

    def _check_move(self, host: int, table: Table) -> None:
        """Check that an honest node does not move to a table that was reported to it as void."""
        tables, now_ms = self._tables, self._tables.now_ms()
        for signer in tables.needed_hosts(table.descriptor):
            told_ms = self._told_ms.get((host, signer, table.chain_id), now_ms)
            if now_ms > told_ms + HEARING_MS and self._computers[host].founder is None:
                with tables.checking(tables.by_chain[table.descriptor.origins[-1].chain_id]):
                    raise InvariantViolationError(
                        f"left: node {host} joins a table whose signature node {signer} has voided"
                    )

    def _read_result(self, host: int, result: Result) -> None:
        if not result.evidence or not (table := self._tables.by_chain.get(result.summary.chain_id)):
            return
        evidence = decode_as(result.evidence, ResultEvidence)
        epoch, invariants = len(evidence.epochs), table.invariants
        with self._tables.checking(table):
            for known in evidence.shares:
                if known.settle:
                    table.moves.on_dice(known.close_hash)
                holders = [invariants.host_of(epoch, parse_envelope(r).kid) for r in known.reveals]
                holders += (invariants.keys_at(epoch)[share.holder][0] for share in known.proven)
                if host in table.hosts and (slot := table.hosts.index(host)) in holders:
                    self._tables.read_voided(host, table)
                    table.moves.on_share(slot, known.close_hash)
