"""One trial of the crash tests, and tests of their checks. `make torture` runs whole rounds."""

from contextlib import closing, nullcontext as does_not_raise
from pathlib import Path
from typing import get_args

import pytest

from consensus.protocol.effects import VoteLogged
from netsim.checkers.invariants import InvariantViolationError
from netsim.tiers.process.run import ManagedNode
from node.app.demo_table import NodeProcess
from node.game.operations import PlaceBet
from node.storage.config import DataDir
from node.storage.files import write_file
from node.storage.store import NodeStore
from tests.node.storage.store_child import CHAIN_ID, OWNER
from tests.stress.continue_crashes import Sweep, open_stalled_table
from tests.stress.crash_recovery import (
    KILLS,
    CrashRecoveryRun,
    FaultKind,
    plan_faults,
)

pytestmark = pytest.mark.needs("strace")


@pytest.mark.process
@pytest.mark.slow
async def test_node_that_is_killed_while_it_stores_the_next_table_follows_its_peer_there(
    tmp_path: Path,
) -> None:
    async with open_stalled_table(tmp_path) as table:
        assert await table.run_trial(Sweep("kill-at-write", "/^mkdir", is_first=False), 1) == "new"


def test_crash_recovery_check_detects_accepted_bet_whose_block_is_missing(tmp_path: Path) -> None:
    data_dir = DataDir(tmp_path)
    data_dir.make_current(CHAIN_ID)
    write_file(data_dir.table_dir(CHAIN_ID).table, b"", replace=False)
    NodeStore(data_dir.table_dir(CHAIN_ID).root, CHAIN_ID, OWNER).close()
    node = ManagedNode(0, NodeProcess("anna", data_dir, ()))
    with pytest.raises(InvariantViolationError, match="accepted in block 1 but is missing"):
        CrashRecoveryRun(1, tmp_path, ())._check_bets(node, [(1, PlaceBet(0, 1, 0, 100))])


def test_crash_recovery_check_detects_conflicting_vote_in_same_view(tmp_path: Path) -> None:
    table = CrashRecoveryRun(1, tmp_path, ())
    for dir_name, digest, expectation in (
        ("a", 1, does_not_raise()),
        ("b", 2, pytest.raises(InvariantViolationError)),
    ):
        data_dir = DataDir(tmp_path / dir_name)
        data_dir.make_current(CHAIN_ID)
        write_file(data_dir.table_dir(CHAIN_ID).table, b"", replace=False)
        with closing(NodeStore(data_dir.table_dir(CHAIN_ID).root, CHAIN_ID, OWNER)) as store:
            store.append(
                [VoteLogged(kind=1, epoch=0, view=7, digest=bytes([digest] * 32), envelope=b"")]
            )
        node = ManagedNode(0, NodeProcess("anna", data_dir, ()))
        with expectation:
            table._check_votes(node)


def test_fault_plan_covers_every_kind_and_is_determined_by_seed() -> None:
    plan, other_plan = plan_faults(1), plan_faults(2)
    assert {fault.kind for fault in plan} == set(get_args(FaultKind))
    assert sum(fault.kind == "kill" for fault in plan) == KILLS
    assert [s.number for s in plan if s.number] != [s.number for s in other_plan if s.number]
    assert plan_faults(1) == plan
