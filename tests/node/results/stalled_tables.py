"""Simulated tables that stall during a roll, and the results of their nodes."""

import random
from collections.abc import Callable, Sequence

import pytest
from msgspec.structs import replace

from consensus.crypto.signing import Domain, Signer, parse_envelope, sign_envelope, verify
from consensus.encoding import encode
from consensus.light_client import FinalHeader
from consensus.protocol.messages import Certificate, FrameType, Header, VoteKind, block_hash
from consensus.protocol.validators import bitmap
from netsim.byzantine.strategies import adversary_factory
from node.game.params import GameParams
from node.proofs.replay import finality_of
from node.replica.effects import PeerId
from node.replica.state import ChainState, state_roots
from node.results.evidence import (
    ProvedState,
    build_evidence,
    merge_result,
    read_evidence,
    verify_result,
)
from node.results.summary import Result, Summary, result_at
from node.runtime.runtime import ProtocolRuntime
from node.storage.table_file import Table
from tests.harness.data_dirs import chain_of_records
from tests.node.signed_table import SignedTable

PARAMS = GameParams(betting_min_ms=200)
REVEALS = frozenset({FrameType.REVEAL, FrameType.REVEAL_PATHS})


def forge_result(
    table: Table,
    signers: Sequence[Signer],
    state: ChainState,
    height: int,
    *,
    claimed: int = 0,
    view: int = 9,
    summary: Summary | None = None,
) -> Result:
    """Return a result for `state` at `height`, signed by `signers` as a block of epoch 0.

    The block's header has the height `claimed`, if that is given. By default, the summary is
    the state's own.
    """
    position, game = replace(state.position, height=height, view=view), state.game.fork()
    game.height, game.time_ms = height, position.time_ms
    state = replace(state, position=position, game=game)
    roots = state_roots(state.position, state.closed, state.game, state.membership, state.beacon)
    root, zero, n = roots.root(), bytes(32), len(signers)
    header = Header(
        1,
        table.chain_id,
        0,
        view,
        claimed or height,
        position.time_ms,
        8,
        zero,
        0,
        0,
        zero,
        root,
        zero,
    )
    hashed = block_hash(encode(header))
    payload = encode((VoteKind.FINALIZE, 0, view, hashed))
    signatures = tuple(
        parse_envelope(sign_envelope(key, Domain.VOTE, table.chain_id, payload)).signature
        for key in signers
    )
    certificate = Certificate(VoteKind.FINALIZE, 0, view, hashed, bitmap(range(n), n), signatures)
    block = FinalHeader(encode(header), (), encode(certificate))
    evidence = build_evidence(table, state, block, ())
    return Result(summary, evidence) if summary else result_at(table.descriptor, state, evidence)


class ResultTable(SignedTable):
    """A signed table whose last node may follow a Byzantine `strategy`."""

    def __init__(self, players: int, strategy: str = "", params: GameParams = PARAMS) -> None:
        last = players - 1
        factory = adversary_factory(strategy, random.Random(1), ()) if strategy else None
        super().__init__(players, params=params, adversaries={last: factory} if factory else {})

    def stall(self, is_lost: Callable[[int, int], bool] = lambda _sender, _receiver: True) -> None:
        """Play until a roll is closed, and lose the reveals on the links that `is_lost` selects."""
        self.network.should_drop = lambda a, b, data: data[0] in REVEALS and is_lost(a, b)
        while not all(replica.final.closed for replica in self.replicas):
            assert self.network.now_ms < 600_000
            self.play_turn(400)
        self.network.run(self.network.now_ms + 2_000)

    def resume(self) -> None:
        """Deliver reveals again, until every node has settled the pending roll on the chain."""
        self.network.should_drop = None
        self.run_until(lambda: not any(replica.final.closed for replica in self.replicas))

    def proved(self, host: int) -> ProvedState:
        """Return a node's final state with its evidence."""
        replica, disk = self.replicas[host], self.network.hosts[host].disk
        self.network.perform(host, replica.flush())
        block = finality_of(chain_of_records(disk.records), replica.final.height)
        evidence = build_evidence(
            self.signed_table, replica.final, block, disk.load().seals, replica.known_shares()
        )
        return read_evidence(evidence, verify)

    def result(self, host: int) -> Result:
        """Return the result that a node writes."""
        return self._merge(host, self.proved(host), None)

    def receive(self, host: int, received: Result, stored: Result | None = None) -> Result:
        """Return the result that a node stores when it has `stored` and a peer sends `received`."""
        proved = verify_result(received, verify)
        assert isinstance(proved, ProvedState), proved
        return self._merge(host, proved, stored)

    def forge(
        self,
        state: ChainState,
        height: int,
        claimed: int = 0,
        summary: Summary | None = None,
        *,
        view: int = 9,
    ) -> Result:
        """Call `forge_result` with the keys of all founders."""
        signers = [key for key, _ in self._keys]
        return forge_result(
            self.signed_table, signers, state, height, claimed=claimed, view=view, summary=summary
        )

    def _merge(self, host: int, proved: ProvedState, stored: Result | None) -> Result:
        load = self.network.hosts[host].disk.load
        result = merge_result(proved, stored, self.identity_of(host), load)
        assert isinstance(result, Result), result
        return result


def withhold_reveals(runtime: ProtocolRuntime, monkeypatch: pytest.MonkeyPatch) -> None:
    send = runtime.mesh.send

    def send_others(to: PeerId | None, frame: bytes) -> None:
        if frame[0] not in REVEALS:
            send(to, frame)

    monkeypatch.setattr(runtime.mesh, "send", send_others)
