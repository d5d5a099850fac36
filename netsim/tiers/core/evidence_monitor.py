"""Check that every offence that an honest node can prove leads to a conviction.

This module connects a core-tier table to two checkers. `OffenceTracker` determines when a node has
received proof of an offence. `AccountabilityChecker` verifies that the chain convicts the offender.
"""

from collections import Counter
from collections.abc import Sequence

from consensus.beacon.block_items import RollProof
from consensus.encoding import decode_as
from consensus.protocol.effects import (
    Committed,
    EvidenceLogged,
    Persist,
    RollLogged,
    Send,
    SharesLogged,
)
from netsim.checkers.accountability import AccountabilityChecker, ExpectedConviction
from netsim.checkers.invariants import InvariantViolationError
from netsim.checkers.provable_offences import OffenceTracker, ProvableOffence, ReceiveWindow
from netsim.cluster.replica_cluster import ReplicaCluster
from netsim.tiers.table_run import TableRun
from node.replica.effects import BlockExecuted, PeerId


class EvidenceMonitor:
    """Tracks the evidence that one table's honest nodes hold against its Byzantine nodes."""

    def __init__(self, run: TableRun, cluster: ReplicaCluster) -> None:
        """Start watching a table for provable offences that must lead to convictions.

        Faulty hosts are not expected to report offences.
        """
        self._cluster = cluster
        self._byzantine, self._faulty = sorted(run.strategies), run.faulty
        self._accountability = AccountabilityChecker()
        self._tracker = OffenceTracker(
            cluster.chain_id, cluster.verify, cluster.invariants, self._byzantine, cluster.parse
        )
        # Dealers of an invalid dealing, each with the height of the roll that exposed it.
        self._false_dealers: dict[int, int] = {}
        if self._byzantine:
            cluster.network.on_receive = self._on_receive

    def _on_receive(self, host: int, frames: Sequence[tuple[PeerId, bytes]]) -> None:
        """Inspect the frames that an honest validator is about to process."""
        replica = self._cluster.replicas[host]
        frames = [frame for frame in frames if self._tracker.may_prove(*frame)]
        if not frames or host in self._faulty or not replica.is_validator:
            return
        beacon, coordinator = replica.final.beacon, replica.coordinator
        window = ReceiveWindow(
            host=host,
            boot=self._cluster.network.hosts[host].boots,
            epoch=replica.final.membership.epoch,
            view=coordinator.view,
            final_view=coordinator.final.view,
            next_batches=[beacon.next_batch(dealer) for dealer in range(replica.validators.n)],
            next_roll=beacon.next_roll,
            pending=[roll.roll for roll in beacon.pending],
        )
        for sender, data in frames:
            for offence in self._tracker.on_receive(window, sender, data):
                self._require_conviction(host, window.epoch, offence)

    def observe(self, host: int, effect: object) -> None:
        """Inspect an effect of an honest node: a sent frame, a stored record or a final block."""
        if not self._byzantine or host in self._faulty:
            return
        boot = self._cluster.network.hosts[host].boots
        match effect:
            case Send(_, data):
                for offence in self._tracker.on_send(host, boot, data):
                    self._require_conviction(
                        host, self._cluster.replicas[host].final.membership.epoch, offence
                    )
            case Persist(records):
                for record in records:
                    if isinstance(record, SharesLogged):
                        self._tracker.on_store(host, record)
                    elif isinstance(record, RollLogged):
                        self._record_false_dealers(record)
            case Committed(header=header, body=body):
                for offence in self._tracker.on_finalize(host, boot, header.epoch, body):
                    self._require_conviction(host, header.epoch, offence)
            case BlockExecuted(height):
                self._check_false_dealers_convicted(host, height)
            case _:
                pass

    def _require_conviction(self, host: int, epoch: int, offence: ProvableOffence) -> None:
        """Record that the table must convict the offender, because `host` can prove `offence`.

        Nothing is recorded if `host` crashes within a millisecond, because it may not have stored
        the evidence yet.
        """
        network = self._cluster.network
        boot, node = network.hosts[host].boots, network.hosts[host]

        def register() -> None:
            if node.node is not None and node.boots == boot:
                height = self._cluster.invariants.height
                self._accountability.require(
                    ExpectedConviction(host, offence.offender, epoch, height, offence.kind)
                )

        network.at(network.now_ms + 1, register)

    def _record_false_dealers(self, record: RollLogged) -> None:
        """Record each validator whose dice secret could not be reconstructed (PROTOCOL 11.5).

        Such a validator distributed inconsistent shares. The block that settles the roll in
        `record` must convict it.
        """
        proof = decode_as(record.proof, RollProof)
        for entry in proof.secrets:
            if not entry.secret:
                dealer, _ = self._cluster.invariants.keys_at(proof.epoch)[entry.dealer]
                self._false_dealers.setdefault(dealer, record.height)

    def _check_false_dealers_convicted(self, host: int, height: int) -> None:
        members = self._cluster.replicas[host].final.membership.members
        for slot, since in self._false_dealers.items():
            if since <= height and not members[slot].offence:
                raise InvariantViolationError(
                    f"attribution: the roll that host {host} settled at height {since} "
                    f"has no valid secret from host {slot}, but that host is not convicted"
                )

    def check_convictions(
        self, reference: int, running: Sequence[int], *, since: int
    ) -> dict[str, int]:
        """Check that an idle table has convicted the provable cheaters.

        Args:
            reference: The host whose finalized state is checked.
            running: The hosts that are up. Only their evidence has to lead to a conviction.
            since: The height at which all faults had ended.

        Returns:
            Counters by name: the number of offenders whose conviction was required and has
            happened, and the convictions for each kind of offence that occurred.

        Raises:
            InvariantViolationError: A provable offence did not lead to a conviction.
        """
        state = self._cluster.replicas[reference].final
        convictions = self._accountability.check(
            [slot for slot, member in enumerate(state.membership.members) if member.offence],
            [slot for slot in state.membership.validator_slots if slot in running],
            state.membership.epoch,
            since=since,
            height=state.height,
            is_stored=self._has_proof,
        )
        counters = Counter(
            f"convicted_for_{kind}" for kinds in convictions.values() for kind in kinds
        )
        counters.update("convicted_for_false_dealings" for _ in self._false_dealers)
        return {"required_convictions": len(convictions), **counters}

    def _has_proof(self, expected: ExpectedConviction) -> bool:
        records = self._cluster.network.hosts[expected.witness].disk.records
        return any(
            isinstance(record, EvidenceLogged) and record.slot == expected.offender
            for record in records
        )
