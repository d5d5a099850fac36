"""Enrollment in a cluster, and the merging of its decisions (PROTOCOL 15.9)."""

from itertools import permutations
from pathlib import Path

import pytest

from node.errors import OperatorError
from node.game.params import GameParams, encode_params
from node.group.cluster import Cluster, read_secret
from node.group.presence import (
    DECISIONS_MAX,
    AddressRule,
    ClusterStatus,
    Computer,
    Presence,
    Terms,
)
from node.group.roster import Entry, Roster
from node.storage.keystore import Keys
from node.storage.table_file import member_of

SECRET, GROUP, URL = b"s" * 32, b"g" * 16, "https://craps.example.org"
TERMS = Terms("Friday", encode_params(GameParams()))
FIRST_CODE, NEW_CODE = b"1" * 16, b"2" * 16
ANN, BEN = (Computer(member_of(Keys(name.encode().ljust(32)), name)) for name in ("Ann", "Ben"))
PIA = Entry(b"p" * 32, "Pia", 1)


def node(path: Path) -> Cluster:
    return Cluster(SECRET, GROUP, URL, path)


def change(cluster: Cluster, old: Roster, new: Roster, now_ms: int) -> None:
    cluster.decide(cluster.changes(old, new), now_ms)


def test_proof_enrolls_one_key_with_the_same_secret_group_and_address(tmp_path: Path) -> None:
    def enrolls(prover: Cluster, sender: Computer) -> bool:
        status = ClusterStatus(prover.proof(ANN.identity))
        return node(path).enrolls(Presence(sender, cluster=(status,)))

    path = tmp_path / "file"
    assert enrolls(node(path), ANN)
    assert not enrolls(node(path), BEN)
    assert not node(path).enrolls(Presence(ANN))
    for settings in (b"t" * 32, GROUP, URL), (SECRET, b"h" * 16, URL), (SECRET, GROUP, f"{URL}:1"):
        assert not enrolls(Cluster(*settings, path), ANN)


def test_decisions_made_apart_all_count_in_any_order_and_after_a_restart(tmp_path: Path) -> None:
    first, second, third = nodes = [node(tmp_path / name) for name in "abc"]
    first.set_host_choices(FIRST_CODE, TERMS, 5_000)
    change(second, Roster(), Roster().remove([PIA]), 1_000)
    change(third, Roster(), Roster().reset_links(NEW_CODE), 1_000)
    third.decide([AddressRule("192.0.2.1", "blocked")], 1_000)
    for number, order in enumerate(permutations(nodes)):
        for other in order:
            node(tmp_path / str(number)).merge(other.decisions)
        cluster = node(tmp_path / str(number))
        roster = cluster.with_removals(Roster(), ANN.identity)
        assert (cluster.code, cluster.terms, roster.removed) == (NEW_CODE, TERMS, (PIA,))
        assert [*cluster.choices(AddressRule)] == [AddressRule("192.0.2.1", "blocked")]


def test_later_decision_wins_although_its_clock_is_behind(tmp_path: Path) -> None:
    ahead, behind, without_pia = node(tmp_path / "a"), node(tmp_path / "b"), Roster().remove([PIA])
    change(ahead, Roster(), without_pia, 9_000)
    behind.merge(ahead.decisions)
    change(behind, without_pia, Roster(), 1_000)
    assert ahead.merge(behind.decisions)
    assert ahead.with_removals(without_pia, ANN.identity).removed == ()
    assert not behind.merge(ahead.decisions)


def test_many_decisions_displace_neither_the_link_nor_the_terms(tmp_path: Path) -> None:
    cluster = node(tmp_path / "file")
    cluster.set_host_choices(FIRST_CODE, TERMS, 1_000)
    cluster.decide((AddressRule(str(n), "blocked") for n in range(2 * DECISIONS_MAX)), 2_000)
    cluster.decide([latest := AddressRule("latest", "blocked")], 3_000)
    assert (cluster.code, cluster.terms) == (FIRST_CODE, TERMS)
    assert (len(cluster.decisions), cluster.decisions[-1].choice) == (DECISIONS_MAX, latest)


def test_host_keeps_the_link_until_the_address_changes(tmp_path: Path) -> None:
    for url, code, expected in (
        (URL, FIRST_CODE, FIRST_CODE),
        (URL, NEW_CODE, FIRST_CODE),
        ("https://other.example.org", NEW_CODE, NEW_CODE),
    ):
        cluster = Cluster(SECRET, GROUP, url, tmp_path / "file")
        cluster.set_host_choices(code, TERMS, 1_000)
        assert cluster.code == expected


def test_short_secret_and_damaged_file_are_refused_with_their_remedy(tmp_path: Path) -> None:
    (path := tmp_path / "file").write_text(" password\n")
    with pytest.raises(OperatorError, match="has 8 characters, and needs at least 32"):
        read_secret(path)
    with pytest.raises(OperatorError, match="is damaged: delete"):
        node(path)
