"""A small part of `make torture`, and whether its judges would notice."""

from contextlib import closing, nullcontext as does_not_raise
from pathlib import Path
from typing import get_args

import pytest

from consensus.protocol.effects import VoteLogged
from netsim.checkers.invariants import InvariantViolationError
from netsim.stress.crash_recovery import (
    KILLS,
    CrashRecoveryRun,
    InjectedFault,
    Kind,
    plan_of,
    run_round,
)
from netsim.tiers.process import _Node
from node.cli.demo_table import NodeProcess
from node.storage.config import DataDir
from node.storage.store import NodeStore
from tests.node.storage.store_child import CHAIN_ID, OWNER
from tests.tracing import needs_strace

pytestmark = needs_strace


@pytest.mark.slow
def test_a_table_that_is_killed_cut_off_and_let_down_loses_nothing(tmp_path: Path) -> None:
    plan = [
        InjectedFault("kill", 0), InjectedFault("write", 2, 9), InjectedFault("full", 3, 9), InjectedFault("cut", 1), InjectedFault("apart", 0),
    ]  # fmt: skip
    found = run_round(1, tmp_path, plan, 60)
    assert found["bets"] > 0
    assert found["found"] > 20
    assert found["states"] > 10


def test_a_node_that_signs_something_else_than_before_is_noticed(tmp_path: Path) -> None:
    table = CrashRecoveryRun(1, tmp_path, ())
    for folder, digest, seen in (
        ("a", 1, does_not_raise()),
        ("b", 2, pytest.raises(InvariantViolationError)),
    ):
        with closing(NodeStore(tmp_path / folder, CHAIN_ID, OWNER)) as store:
            store.append(
                [VoteLogged(kind=1, epoch=0, view=7, digest=bytes([digest] * 32), envelope=b"")]
            )
        node = _Node(0, NodeProcess("anna", DataDir(tmp_path / folder), ()))
        with seen:
            table._see_votes(node)


def test_a_round_has_every_kind_of_strike_and_another_one_other_calls() -> None:
    one, other = plan_of(1), plan_of(2)
    assert {strike.kind for strike in one} == set(get_args(Kind))
    assert sum(strike.kind == "kill" for strike in one) == KILLS
    assert [s.number for s in one if s.number] != [s.number for s in other if s.number]
    assert plan_of(1) == one
