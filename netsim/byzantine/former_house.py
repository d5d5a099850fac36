"""The `former-house` fault: a sole validator hands its table over with a false state.

The validator's own node stays honest, so the checkers can follow the true table. The attack uses
that node's key to show each of its victims a history of their own (PROTOCOL 10.1).
"""

# A cheater may use the insides of its own node.
# ruff: noqa: SLF001

from collections.abc import Callable, Iterable

from msgspec.structs import replace

from consensus.crypto.signing import Domain, key_id, parse_envelope, sign_envelope
from consensus.encoding import digest, encode
from consensus.light_client import FinalHeader
from consensus.protocol.messages import (
    Anchor,
    BlockFlag,
    Blocks,
    Body,
    Certificate,
    FrameType,
    GetAnchor,
    GetBlocks,
    GetState,
    Header,
    Status,
    VoteKind,
    block_hash,
    body_hash,
    frame,
    parse_frame,
    vote_payload,
)
from consensus.protocol.validators import bitmap
from netsim.byzantine.false_states import FORGERS, Handover
from netsim.checkers.invariants import InvariantViolationError
from netsim.cluster.replica_cluster import ReplicaCluster
from netsim.scenario.cheats import StatePart
from node.game.operations import Sit
from node.game.receipts import BlockResult
from node.replica import state_sync
from node.replica.epoch_change import build_epoch_change
from node.replica.state import encode_snapshot, receipts_root
from node.replica.state_sync import ServedState

HOUSE = 0
"""The host of the sole validator."""
POLL_MS = 50
"""Interval at which the attack takes its next step."""
_EMPTY_BODY = Body(b"", (), (), ())


class FalseHistory:
    """A block with a certified state, which the house serves to one host in place of its table.

    Attributes:
        hash: The hash of the block.
        served: The state after it.
    """

    def __init__(
        self, cluster: ReplicaCluster, victim: int, forge: Callable[[Handover], None]
    ) -> None:
        """Certify the handover to `victim` that `forge` has changed, and cut that host off."""
        self._network, self._victim = cluster.network, victim
        house = cluster.replicas[HOUSE]
        true, accomplice = house.final, cluster.invent_phone(victim)[0]
        blocks = state_sync.SYNC_LAG_BLOCKS  # A certificate does not show whether they exist.
        handover = Handover.after(true, house._chain_context, victim, accomplice, blocks)
        position = handover.position
        forge(handover)
        state = handover.state()
        result = BlockResult(handover.height, position.time_ms, (), (), (), handover.next_keys)
        self._header = header = Header(
            version=1, chain_id=cluster.chain_id, epoch=true.membership.epoch, view=position.view,
            height=handover.height, time_ms=position.time_ms, parent_view=position.view - 1,
            parent_hash=digest("false", b"parent"), proposer=0, flags=handover.flags,
            body_hash=body_hash(_EMPTY_BODY), state_root=state.root,
            receipts_root=receipts_root(result),
        )  # fmt: skip
        self.hash = block_hash(encode(header))
        proof = FinalHeader(encode(header), (), self._finalize(cluster))
        if header.flags == BlockFlag.SEAL:
            change = encode(build_epoch_change(result, proof))
            self._anchor = Anchor(header.epoch, (change,), self.hash, b"")
        else:
            self._anchor = Anchor(header.epoch, (), self.hash, encode(proof))
        self.served = ServedState(self.hash, self._anchor.final, encode_snapshot(state))
        self._other_filter = self._network.should_drop
        self._network.should_drop = self._intercept

    def _finalize(self, cluster: ReplicaCluster) -> bytes:
        keys, header = cluster.replicas[HOUSE]._epoch.voting_keys, self._header
        assert keys is not None, "the house votes"
        statement = VoteKind.FINALIZE, header.epoch, header.view, self.hash
        vote = sign_envelope(keys.signer, Domain.VOTE, cluster.chain_id, vote_payload(*statement))
        return encode(Certificate(*statement, bitmap([0], 1), (parse_envelope(vote).signature,)))

    def announce(self) -> None:
        """Tell the victim that it is far behind."""
        header = self._header
        status = Status(0, header.epoch, 0, header.height, 0, self.hash, header.time_ms, 0)
        self._send(frame(FrameType.STATUS, status))

    def _intercept(self, sender: int, receiver: int, data: bytes) -> bool:
        if (sender, receiver) == (self._victim, HOUSE):
            self._answer(data)
        if self._victim in {sender, receiver}:
            return True
        return self._other_filter is not None and self._other_filter(sender, receiver, data)

    def _answer(self, request: bytes) -> None:
        match parse_frame(request)[1]:
            case GetAnchor(epoch) if epoch > self._anchor.epoch:
                self._send(frame(FrameType.ANCHOR, replace(self._anchor, epoch=epoch, steps=())))
            case GetAnchor():
                self._send(frame(FrameType.ANCHOR, self._anchor))
            case GetState() as wanted if chunk := self.served.chunk(wanted):
                self._send(frame(FrameType.STATE_CHUNK, chunk))
            case GetBlocks(self.hash):
                block = encode(self._header), encode(_EMPTY_BODY)
                self._send(frame(FrameType.BLOCKS, Blocks(self.hash, (block,), ())))
            case _:
                pass

    def _send(self, data: bytes) -> None:
        self._network.transmit(HOUSE, self._victim, data, may_drop=False)


class FormerHouse:
    """Admits one newcomer after another, and shows each a state with the next part falsified."""

    def __init__(self, cluster: ReplicaCluster, parts: Iterable[StatePart], end_ms: int) -> None:
        """Start the attack. It ends with the parts or the newcomers, and takes none after `end_ms`.

        It waits for as long as the table has several validators.
        """
        self._cluster, self._network, self._end_ms = cluster, cluster.network, end_ms
        newcomers = range(len(cluster.replicas), len(cluster.network.hosts))
        self._turns = zip(newcomers, parts, strict=False)
        self._next_turn()

    def _next_turn(self) -> None:
        if self._network.now_ms < self._end_ms and (turn := next(self._turns, None)):
            self._prepare(*turn)

    def _later(self, step: Callable[[], None]) -> None:
        self._network.at(self._network.now_ms + POLL_MS, step)

    def _prepare(self, victim: int, part: StatePart) -> None:
        """Admit the victim and let it sit down, and then begin to lie to it."""
        cluster, true = self._cluster, self._cluster.replicas[HOUSE].final
        if true.membership.slot_of(key_id(cluster.identity_of(victim))) is None:
            cluster.approve_newcomers(range(victim, victim + 1))
        elif len(cluster.replicas) == victim:
            self._network.boot(victim)
        elif (replica := cluster.replicas[victim]).player is None or replica.pending:
            pass
        elif replica.final.game.seated_in(victim) is None:
            cluster.submit(victim, Sit(0))
        elif true.membership.validator_slots == (HOUSE,) and not true.closed:
            history = FalseHistory(cluster, victim, FORGERS[part])
            cluster.invariants.expect_false_state(victim, history.hash, part)
            self._await_halt(victim, history)
            return
        self._later(lambda: self._prepare(victim, part))

    def _await_halt(self, victim: int, history: FalseHistory) -> None:
        """Wait until the victim has halted, and check that a restart does not make it forget."""
        if not self._cluster.replicas[victim].is_record_false:
            history.announce()
            self._later(lambda: self._await_halt(victim, history))
            return
        if not self._network.is_up(victim):
            self._network.boot(victim)
        if self._network.is_up(victim):
            raise InvariantViolationError(
                f"false-state: host {victim} runs on at a table whose record it has found false"
            )
        self._network.trace.count("false_states")
        self._next_turn()
