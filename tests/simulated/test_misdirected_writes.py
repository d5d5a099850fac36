"""Detection of misdirected disk writes, and recovery from them (PROTOCOL 9.2)."""

import random

import pytest

from consensus.protocol.effects import ActionLogged, BlockLogged, FinalLogged, VoteLogged
from consensus.simplex.double_sign_guard import NO_SIGNING_FLOOR, SigningFloor
from netsim.model.host import Disk, DiskError
from netsim.runner.simulate import simulate
from netsim.scenario.parse import parse_scenario

SCENARIO_TEMPLATE = """
name = "astray"
duration = "6s"
[nodes]
count = 4
[[fault]]
kind = "misdirected-write"
at = "2s"
for = "1s"
nodes = [{node}]
lost = {lost}
[expect]
counters = ["quarantines", "records_lost", "restarts"]
"""


def vote_record(view: int) -> VoteLogged:
    return VoteLogged(kind=1, epoch=0, view=view, digest=bytes(32), envelope=b"v%d" % view)


@pytest.mark.slow
@pytest.mark.parametrize("lost", ["true", "false"])
@pytest.mark.parametrize("node", [0, 3])
def test_node_quarantines_store_after_misdirected_write_and_does_not_equivocate(
    node: int, lost: str
) -> None:
    outcome, _ = simulate(parse_scenario(SCENARIO_TEMPLATE.format(node=node, lost=lost)), 1)
    assert (outcome.violations, outcome.verdict) == ((), "ok")
    assert outcome.counters["quarantines"] == 1


@pytest.mark.parametrize(("overwrites", "lost_records"), [(False, 2), (True, 3)])
def test_misdirected_write_is_detected_once_another_write_follows(
    overwrites: bool, lost_records: int
) -> None:
    disk = Disk()
    block = BlockLogged(hash=b"h", height=1, view=9, header=b"", body=b"")
    disk.append([vote_record(view) for view in range(1, 9)])
    disk.misdirect(random.Random(1), overwrites=overwrites)
    disk.append([vote_record(9), block])
    disk.check()
    assert disk.block(b"h") is not None
    disk.append([vote_record(10)])
    disk.append([vote_record(11)])
    assert len(disk.records) == 12 - lost_records
    with pytest.raises(DiskError, match=f"its disk has {12 - lost_records} records of 12"):
        disk.check()
    with pytest.raises(DiskError, match="a stored block is damaged"):
        disk.block(b"h")
    assert disk.block(b"i") is None


def test_misdirected_write_can_hold_the_same_block_twice() -> None:
    """A node logs a block twice if it receives the proposal and has also fetched the block."""
    disk = Disk()
    block = BlockLogged(hash=b"h", height=1, view=9, header=b"", body=b"")
    disk.misdirect(random.Random(1), overwrites=False)
    disk.append([block, block])
    disk.append([vote_record(10)])
    with pytest.raises(DiskError, match="a stored block is damaged"):
        disk.block(b"h")


def test_simulated_disk_and_its_copy_return_block_with_its_finalization() -> None:
    disk = Disk()
    disk.append([BlockLogged(hash=b"h", height=1, view=9, header=b"header", body=b"body")])
    assert disk.block(b"h") == (b"header", b"body", b"")
    disk.append([FinalLogged(height=1, view=9, hash=b"h", certificate=b"proof")])
    for candidate in (disk, disk.copy(2)):
        assert candidate.block(b"h") == (b"header", b"body", b"proof")


def test_misdirected_write_is_not_lost_if_it_is_the_last_before_power_cut() -> None:
    disk = Disk()
    disk.misdirect(random.Random(1), overwrites=False)
    disk.append([vote_record(1)])
    disk.power_cut(random.Random(1))
    disk.append([vote_record(2)])
    disk.check()
    assert len(disk.records) == 2


def test_power_cut_that_loses_cached_writes_does_not_mask_misdirected_write() -> None:
    disk = Disk()
    disk.misdirect(random.Random(1), overwrites=False)
    disk.append([vote_record(1)])
    disk.append([vote_record(2)])
    disk.lying = True
    disk.append([vote_record(3)])
    disk.power_cut(random.Random(1))
    with pytest.raises(DiskError):
        disk.check()


def test_quarantined_disk_keeps_record_of_highest_view_voted_in() -> None:
    disk = Disk()
    disk.append([vote_record(1), ActionLogged(seq=1, envelope=b"a")])
    assert disk.signing_floor == NO_SIGNING_FLOOR
    assert disk.quarantine() == 2
    assert disk.signing_floor == SigningFloor(0, 33)
    disk.check()
    disk.append([vote_record(34)])
    assert disk.signing_floor == NO_SIGNING_FLOOR
