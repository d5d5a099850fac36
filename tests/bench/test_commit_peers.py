"""Test that the peers of `bench.commit` run, do the work that we claim, and have their targets."""

import dataclasses
import socket
from importlib.util import find_spec
from pathlib import Path
from typing import Any

import pytest

from bench import etcd
from bench.commit import find_installed, find_targets, format_peer_ratios, parse_arguments
from bench.commit_peers import PEERS, Load, Peer
from bench.processes import free_ports
from bench.targets import exit_if_missed

DURABLE, ETCD, BATCHED_ETCD, COUNTER = PEERS
NEEDS_PYSYNCOBJ = pytest.mark.skipif(not find_spec("pysyncobj"), reason="PySyncObj is missing")
NEEDS_ETCD = pytest.mark.needs("etcd")


@pytest.mark.process
@pytest.mark.slow
@pytest.mark.parametrize(
    "peer",
    [
        pytest.param(DURABLE, marks=NEEDS_PYSYNCOBJ, id="durable"),
        pytest.param(COUNTER, marks=NEEDS_PYSYNCOBJ, id="counter"),
        pytest.param(ETCD, marks=NEEDS_ETCD, id="etcd"),
        pytest.param(BATCHED_ETCD, marks=NEEDS_ETCD, id="batched-etcd"),
    ],
)
def test_peer_completes_operations_and_refuses_none(peer: Peer, tmp_path: Path) -> None:
    """A run also fails if etcd loses a put."""
    result = peer.measure(Load(4, 30, "varied", warm_s=0, seconds=2, folder=tmp_path))
    assert result["ops_per_s"] > 0
    assert result["refused"] == 0


@pytest.mark.process
@pytest.mark.slow
@NEEDS_ETCD
def test_etcd_run_fails_unless_the_stored_puts_are_the_acknowledged_ones(tmp_path: Path) -> None:
    with etcd.running_cluster(1, tmp_path) as members:
        etcd.run_clients(members, 3, None, warm_s=0, seconds=0)
        with pytest.raises(SystemExit, match=r"acknowledged 3 puts, but stored \[6\]"):
            etcd.run_clients(members, 3, None, warm_s=0, seconds=0)


@pytest.mark.slow
@NEEDS_PYSYNCOBJ
def test_durable_pysyncobj_applies_our_rules_and_answers_only_after_both_nodes_have_synced(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Importing PySyncObj replaces this function with one that works only on Windows.
    monkeypatch.setattr(socket, "inet_ntop", socket.inet_ntop)
    from pysyncobj.journal import FileJournal

    from bench.pysyncobj_node import TICK_SECONDS, make_machine

    synced_index: dict[int, int] = {}
    flush = FileJournal.flush

    def recording_flush(journal: Any) -> None:
        flush(journal)
        synced_index[id(journal)] = journal[-1][1]

    monkeypatch.setattr(FileJournal, "flush", recording_flush)
    addresses = [f"127.0.0.1:{port}" for port in free_ports(2)]
    config = {"addresses": addresses, "is_batched": True, "clients": 1, "workload": "repeated"}
    configs = [config | {"me": me, "journal": str(tmp_path / str(me))} for me in range(2)]
    machines = [make_machine(each) for each in configs]
    (source,) = machines[0].make_sources(configs[0])
    bet, take_down = next(source), next(source)
    answers: list[tuple[bool, int]] = []

    def on_answer(is_accepted: bool, _error: int) -> None:
        index = machines[0].raftLastApplied + 1
        answers.append((is_accepted, sum(synced >= index for synced in synced_index.values())))

    for operation in (take_down, bet, take_down, take_down):
        machines[0].apply_operation(operation, callback=on_answer)
    while len(answers) < 4:
        for machine in machines:
            machine.doTick(TICK_SECONDS)
    for machine in machines:
        machine.destroy()
    assert answers == [(False, 2), (True, 2), (True, 2), (False, 2)]


def result_with(clients: int, ops_per_s: float, peers_refused: int = 0) -> dict[str, Any]:
    """Return a result in which each peer has completed 100 operations a second."""
    peers = {peer.name: {"ops_per_s": 100, "refused": peers_refused} for peer in PEERS}
    return {"clients": clients, "ops_per_s": ops_per_s, "refused": 0, "peers": peers}


def test_only_the_durable_pysyncobj_sets_targets_for_our_rate() -> None:
    arguments = parse_arguments(["--peers", "--workload=repeated"])
    for clients, rate in ((1, 1), (256, 100), (2_048, 200)):
        exit_if_missed(*find_targets(arguments, result_with(clients, rate)))
    with pytest.raises(SystemExit) as raised:
        exit_if_missed(*find_targets(arguments, result_with(2_048, 199)))
    assert str(raised.value) == (
        "missed a target: our rate against PySyncObj, durable (2048 clients) is 1.99, "
        "but must be at least 2"
    )


def test_comparison_fails_if_a_peer_has_refused_an_operation() -> None:
    with pytest.raises(SystemExit, match="refused by etcd"):
        exit_if_missed(*find_targets(parse_arguments([]), result_with(1, 1, peers_refused=1)))


def test_table_of_ratios_has_every_peer_also_where_we_lose() -> None:
    heading, *rows = format_peer_ratios([result_with(1, 5), result_with(2_048, 300)]).splitlines()
    assert heading.split()[-2:] == ["1", "2,048"]
    assert [row.rsplit(maxsplit=2) for row in rows] == [[p.name, "0.05", "3.00"] for p in PEERS]


def test_missing_peer_is_skipped_with_a_notice(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    present = dataclasses.replace(COUNTER, missing=lambda: None)
    assert find_installed([ETCD, present]) == [present]
    assert capsys.readouterr().err == "skipped etcd: install the Debian package etcd-server\n"
