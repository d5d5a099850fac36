"""Durable pool of evidence that is waiting to be included in a block (PROTOCOL 9.3).

A member can be convicted only once, so the pool keeps one proof per offender. Whatever peers send,
it holds at most 23 KiB for each member that has ever been a validator. Every addition and removal
produces a journal record, which the caller must write before it performs the other effects of the
same step.
"""

from collections.abc import Sequence

from consensus.protocol.effects import EvidenceErased, EvidenceLogged, LogRecord
from node.replica.membership import Membership

EVIDENCE_BYTES_MAX = 64 << 10
"""Maximum total size of the evidence in one block or message. The largest proof is 23 KiB. Evidence
that does not fit waits for the next block.
"""


class EvidencePool:
    """Holds one proof of misbehavior per member. The caller verifies proofs before adding them."""

    def __init__(self, logged: Sequence[EvidenceLogged] = ()) -> None:
        """Restore the pool from its journal records."""
        self._proofs = {record.slot: record.proof for record in logged}
        self.new_records: list[LogRecord] = []
        """Journal records of additions and removals that have not been written yet."""
        self.changes = 0
        """Counts changes to the pool. An earlier lookup remains valid while this is unchanged."""

    def __contains__(self, proof: bytes) -> bool:
        return proof in self._proofs.values()

    def entries(self) -> tuple[tuple[int, bytes], ...]:
        """Return each offender's slot together with the evidence against it."""
        return tuple(self._proofs.items())

    def add(self, slot: int, proof: bytes) -> None:
        """Store verified evidence against a member, unless the pool already has some."""
        if slot not in self._proofs:
            self._proofs[slot] = proof
            self._log(EvidenceLogged(slot=slot, proof=proof))

    def erase(self, slot: int) -> None:
        """Remove the evidence against a member because it is in the chain or has expired."""
        if self._proofs.pop(slot, None) is not None:
            self._log(EvidenceErased(slot=slot))

    def _log(self, record: LogRecord) -> None:
        self.new_records.append(record)
        self.changes += 1

    def pop_records(self) -> tuple[LogRecord, ...]:
        """Return and clear the journal records that must be written before any other effect."""
        records, self.new_records = tuple(self.new_records), []
        return records

    def pending(self, membership: Membership) -> list[bytes]:
        """Return evidence against members that are not yet convicted, up to the block limit."""
        proofs, size = [], 0
        for slot, proof in self._proofs.items():
            if not membership.members[slot].offence:
                size += len(proof)
                if size > EVIDENCE_BYTES_MAX:
                    break
                proofs.append(proof)
        return proofs
