"""Four unattended servers behind one name, as processes (PROTOCOL 15.9)."""

import secrets
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
import trio

from netsim.tiers.node.browser import Browser, Json
from netsim.tiers.node.live_protocol import RefusedError
from node.control.requests import DecideAddress, LetBack, RemovePlayer, ResetInvite, Submit
from node.game.operations import SetPaused
from node.storage.player import unlock_keys
from node.storage.table_file import load_table
from tests.harness.crowd_phones import Guest
from tests.harness.unattended import (
    NO_COUNTDOWN,
    SHORT_MATCH,
    Cluster,
    play_to_the_end,
    take_seat,
    unattended_server,
)
from tests.node.clusters import call, views, wait_for_votes
from tests.node.processes import TIMEOUT_SECONDS, run_checked, wait_until

pytestmark = [pytest.mark.process, pytest.mark.extended]

URL = "https://127.0.0.1:9"
"""No proxy listens there. The phones use each node's own port."""
ALL = range(4)
WAITS_MS = NO_COUNTDOWN | {"unattended.EMPTY_MS": 3_600_000}
"""No game is abandoned while a slow machine restarts a node."""


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    with ExitStack() as stack:
        nodes = Cluster(stack, tmp_path, URL, waits_ms=WAITS_MS)
        for number in ALL:
            nodes.start(number)
        wait_for_votes(nodes, *ALL)
        yield nodes


def as_visitor(
    cluster: Cluster, node: int, number: int, *, finishes: bool = True, source: str = "127.0.0.1"
) -> Json:
    """Take a seat at one node with the host's link, and return the view of that moment."""

    async def come_and_go() -> Json:
        guest = Guest(number, (cluster.nodes[node].code[0], cluster.nodes[0].code[1]), source)
        with trio.fail_after(TIMEOUT_SECONDS):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(guest.phone.run)
                view = await take_seat(guest)
                if finishes:
                    await play_to_the_end(guest)
                nursery.cancel_scope.cancel()
        return view

    return trio.run(come_and_go)


def accepts(cluster: Cluster, node: int, code: str) -> bool:
    try:
        trio.run(Browser().fetch, cluster.nodes[node].code[0], "GET", f"app?invite={code}")
    except RefusedError as error:
        if error.code != "status 403":
            raise
        return False
    return True


def test_matches_go_on_without_the_host_which_gets_its_vote_back(cluster: Cluster) -> None:
    assert len({server.code[1] for server in cluster.nodes.values()}) == 1
    first = as_visitor(cluster, 0, 1, finishes=False)
    cluster.kill(0)
    assert as_visitor(cluster, 1, 1)["chain"] == first["chain"]
    second, third = as_visitor(cluster, 2, 3), as_visitor(cluster, 3, 4)
    assert len({view["chain"] for view in (first, second, third)}) == 3
    assert third["has_one_operator"]
    cluster.start(0, "--name", "Sunday")
    wait_for_votes(cluster, *ALL)
    as_visitor(cluster, 0, 5)
    wait_until(lambda: [view.ended for view in views(cluster, *ALL)] == [True] * 4)
    cluster.kill(0)
    assert as_visitor(cluster, 1, 6, finishes=False)["table"] == "Sunday"


def test_no_match_starts_without_a_quorum_and_the_nodes_say_so(cluster: Cluster) -> None:
    first = as_visitor(cluster, 1, 1)
    wait_until(lambda: [view.ended for view in views(cluster, *ALL)] == [True] * 4)
    cluster.kill(0)
    cluster.kill(1)
    wait_until(lambda: all("quorum" in cluster.health(number) for number in (2, 3)))
    for view in views(cluster, 2, 3):
        assert (view.chain, view.next_game.phone_start) == (first["chain"], None)
    cluster.start(1)
    assert as_visitor(cluster, 2, 2, finishes=False)["chain"] != first["chain"]
    wait_for_votes(cluster, 1, 2, 3)


def test_returning_node_makes_up_for_one_of_the_three_that_have_gone_on(cluster: Cluster) -> None:
    as_visitor(cluster, 1, 1)
    cluster.kill(3)
    last = as_visitor(cluster, 1, 2)
    wait_until(lambda: [view.ended for view in views(cluster, 0, 1, 2)] == [True] * 3)
    cluster.kill(0)
    cluster.start(3)
    wait_for_votes(cluster, 1, 2, 3)
    assert as_visitor(cluster, 3, 3, finishes=False)["chain"] != last["chain"]


def test_founder_that_crashed_before_it_stored_the_table_completes_its_quorum(
    cluster: Cluster,
) -> None:
    as_visitor(cluster, 1, 1)
    wait_until(lambda: [view.ended for view in views(cluster, *ALL)] == [True] * 4)
    # The lowest key drafts the table, and the others get it from there.
    victim = max(ALL, key=lambda n: unlock_keys(cluster.data_dir(n)).identity.public_key)
    killed, *others = (number for number in ALL if number != victim)
    (tables := cluster.data_dir(victim).tables_root).rename(aside := tables.with_name("aside"))
    tables.touch()
    second = as_visitor(cluster, others[0], 2, finishes=False)
    cluster.kill(victim)
    cluster.kill(killed)
    tables.unlink()
    aside.rename(tables)
    cluster.start(victim)
    wait_for_votes(cluster, victim, *others)
    assert as_visitor(cluster, victim, 3, finishes=False)["chain"] == second["chain"]


def test_further_node_takes_over_the_rules_with_the_hosts_command(
    cluster: Cluster, tmp_path: Path
) -> None:
    as_visitor(cluster, 1, 1)
    wait_until(lambda: [view.ended for view in views(cluster, *ALL)] == [True] * 4)
    cluster.kill(0)
    cluster.kill(1)
    group = load_table(cluster.data_dir(1).require_current().table).descriptor.group
    options = "--public-url", URL, "--cluster-secret", str(cluster.secret), "--group", group.hex()
    listen = f"127.0.0.1:{cluster.link_port(1)}"
    host = *SHORT_MATCH, "--name", "Monday"
    with unattended_server(tmp_path / "Node1", *options, "--listen", listen, *host):
        assert as_visitor(cluster, 2, 2, finishes=False)["table"] == "Monday"


def test_pause_by_a_validator_that_is_not_enrolled_does_not_keep_an_empty_game(
    tmp_path: Path,
) -> None:
    (other := tmp_path / "other-secret").write_text(secrets.token_hex(32))
    with ExitStack() as stack:
        cluster = Cluster(stack, tmp_path, URL, waits_ms=(waits_ms := dict(WAITS_MS)))
        for number in ALL:
            cluster.start(number)
        wait_for_votes(cluster, *ALL)
        cluster.start(3, "--cluster-secret", str(other))
        call(cluster, 3, Submit((SetPaused(1),)))
        wait_until(lambda: [view.paused for view in views(cluster, 0)] == [True])
        waits_ms["unattended.EMPTY_MS"] = 500
        cluster.start(0)
        wait_until(lambda: [view.ended for view in views(cluster, 1)] == [True])


def test_host_that_knows_no_other_node_is_unhealthy(tmp_path: Path) -> None:
    with ExitStack() as stack:
        cluster = Cluster(stack, tmp_path, URL)
        link = cluster.start(0).link
        as_visitor(cluster, 0, 1)
        assert "quorum" in cluster.health(0)
        cluster.kill(0)
        (decisions,) = cluster.data_dir(0).results.glob("*.cluster")
        decisions.unlink()
        assert cluster.start(0).link == link
        cluster.start(1)
        wait_for_votes(cluster, 0, 1)


def test_decisions_at_one_node_take_effect_at_all_also_at_one_that_was_down(
    cluster: Cluster,
) -> None:
    def removed(number: int) -> list[str]:
        return [p.name for view in views(cluster, number) for p in view.players if p.removed]

    for number in 1, 2, 3:
        as_visitor(cluster, 1, number, finishes=False)
    # Without a proxy's header, all phones have one address.
    wait_until(lambda: [len(a.names) for v in views(cluster, 2) for a in v.addresses] == [3])
    old = cluster.nodes[0].code[1]
    cluster.kill(0)
    call(cluster, 2, RemovePlayer("Guest 1"))
    wait_until(lambda: removed(3) == ["Guest 1"])
    (address,) = views(cluster, 3)[0].addresses
    call(cluster, 3, DecideAddress(address.address, "blocked"))
    wait_until(lambda: len(removed(2)) == 3)
    call(cluster, 3, ResetInvite())
    (new,) = {cluster.nodes[number].next_secret() for number in (1, 2, 3)}
    cluster.start(0)
    wait_for_votes(cluster, *ALL)
    wait_until(lambda: accepts(cluster, 0, new))  # Decisions follow the proof of the secret.
    for number in ALL:
        assert (accepts(cluster, number, old), accepts(cluster, number, new)) == (False, True)
    for view in views(cluster, *ALL):
        assert (view.removed_names, view.addresses[0].state) == (("Guest 1",), "blocked")
    call(cluster, 0, LetBack("Guest 1"))
    wait_until(lambda: [view.removed_names for view in views(cluster, *ALL)] == [()] * 4)


def test_validator_that_only_claims_the_name_shares_nothing_and_loses_its_place(
    cluster: Cluster, tmp_path: Path
) -> None:
    (other := tmp_path / "other-secret").write_text(secrets.token_hex(32))
    cluster.start(3, "--cluster-secret", str(other))
    wait_until(lambda: [view.offline for view in views(cluster, 0, 3)] == [(), ()])
    call(cluster, 3, ResetInvite())
    forged = cluster.nodes[3].next_secret()
    as_visitor(cluster, 0, 1)
    next_game = as_visitor(cluster, 1, 2, finishes=False)
    assert "Node3 (table)" not in {player["name"] for player in next_game["players"].values()}
    call(cluster, 1, ResetInvite())
    new = cluster.nodes[0].next_secret()
    assert not any(accepts(cluster, number, forged) for number in ALL[:3])
    assert (accepts(cluster, 3, new), accepts(cluster, 3, forged)) == (False, True)
    assert "quorum" in cluster.health(3)
    _, errors = run_checked(
        "join", cluster.invite, "--unattended", "--data", tmp_path / "stranger",
        "--public-url", URL, "--cluster-secret", other, "--listen", "127.0.0.1:0", code=1,
    )  # fmt: skip
    assert "this node is not enrolled" in errors
