"""The group simulator reaches every transition, its rules hold, and it finds a planted bug."""

from collections.abc import Iterator

import pytest
from click.testing import CliRunner
from msgspec.structs import replace

from node.group.next_table.commands import Reconsider
from node.group.next_table.machine import JOIN_MS
from node.group.next_table.situation import ALONE_MS
from node.group.next_table.states import Agreed, Joining, Playing, Reason, Signed, Stopped, Syncing
from node.group.presence import LobbyDescription, Presence
from node.group.roster import Entry
from tests.planted.bugs import planted
from tests.planted.group_bugs import GROUP_BUGS
from tests.stress.__main__ import stress
from tests.stress.group_checks import TRANSITIONS
from tests.stress.group_cluster import FRESH_TERMS, GroupCluster, GroupNode, hosted, seated, settle
from tests.stress.group_tables import GroupTable
from tests.stress.groups import OTHER_TERMS, GroupRun

pytestmark = pytest.mark.simulation


def states(*nodes: GroupNode) -> list[type]:
    return [type(node.machine.state) for node in nodes]


def shared_table(node: GroupNode) -> GroupTable:
    assert node.at is not None
    return node.at


def sign_move(host: GroupNode, *others: GroupNode) -> None:
    """Let all press Continue, and run them until the last one has signed."""
    for node in (host, *others):
        node.press_continue()
    host.cluster.run_until(others[-1], Signed, [*others[:-1], host])


def continue_alone(node: GroupNode) -> None:
    """Let a player continue while the network is down, which it still is afterwards."""
    node.cluster.partition([node])
    settle(*node.cluster.nodes)
    node.press_continue()
    node.cluster.settle([node], ALONE_MS)


def new_games() -> Iterator[GroupCluster]:
    ann, bob, hal = hosted("Ann", "Bob", "Hal")
    cluster = hal.cluster
    for node in (ann, hal):
        node.press()
    lobby = LobbyDescription(OTHER_TERMS, 2, (hal.own,), (1,), ("Hal",))
    cluster.send(hal, ann, Presence(hal.own, hosted=(lobby,)))
    cluster.partition([bob])
    cluster.step(ann)
    cluster.step(hal)
    assert states(ann, hal) == [Stopped, Stopped]
    yield cluster

    ann, bob = seated("Ann", "Bob")
    for node in (ann, bob):
        node.press(replace(FRESH_TERMS, keeps_stacks=1))
    ann.cluster.run_until(bob, Signed, [ann])
    ann.stacks = {"bob": 9_000}
    settle(ann, bob)
    assert states(ann, bob) == [Agreed, Agreed]
    bob.press()
    settle(ann, bob)
    assert states(ann, bob) == [Playing, Playing]
    yield ann.cluster


def withdrawn_clicks() -> Iterator[GroupCluster]:
    ann, bob, cy = seated("Ann", "Bob", "Cy")
    shared = shared_table(ann)
    ann.press_continue()
    bob.press_continue()
    shared.is_stalled = False
    assert ann.cluster.add_block([ann], has_roll=True)
    settle(ann, bob)
    assert states(ann, bob) == [Playing, Playing]
    shared.is_stalled = True
    settle(ann, bob)
    ann.press_continue()
    bob.press_continue()
    ann.remove(Entry.of(cy.own.member))
    shared.end()
    settle(ann, bob)
    assert states(ann, bob) == [Stopped, Stopped]
    yield ann.cluster


def failed_moves() -> Iterator[GroupCluster]:
    ann, bob = seated("Ann", "Bob")
    sign_move(ann, bob)
    ann.cancel()
    settle(ann, bob)
    assert (states(bob), bob.situation.is_suspended) == ([Stopped], False)
    sign_move(ann, bob)
    ann.heights[ann.chain_id] = 1
    settle(ann, bob)
    assert states(ann, bob) == [Syncing, Syncing]
    bob.press_continue()
    ann.cluster.run_until(bob, Signed, [ann])
    bob.cancel()
    bob.is_catching_up = True
    settle(bob, ann)
    assert (states(bob, ann), bob.situation.is_suspended) == ([Playing, Agreed], False)
    yield ann.cluster


def return_to_a_continued_game() -> Iterator[GroupCluster]:
    ann, bob, cy = seated("Ann", "Bob", "Cy")
    cluster = ann.cluster
    cy.press_continue()
    cluster.partition([cy])
    settle(ann, bob)
    sign_move(ann, bob)
    settle(ann, bob)
    cluster.partition([])
    settle(ann, bob, cy)
    assert states(cy) == [Stopped]
    for is_joining in (False, True):
        if is_joining:
            cy.press_continue()
        cy.cancel()
        assert not cy.situation.offers.open
        cy.advance(Reconsider())
    cy.press_continue()
    cy.press(FRESH_TERMS)
    cy.press_continue()
    cluster.now_ms += JOIN_MS
    cy.advance()
    assert states(cy) == [Stopped]
    cy.press_continue()  # The other computer of that table offers it too.
    settle(cy, ann, bob)
    assert cy.table == ann.table
    cy.enter(cy.table, ann.identity)
    settle(cy, ann)
    assert cy.at is ann.at
    yield cluster


def offer_during_a_move() -> Iterator[GroupCluster]:
    ann, bob, cy, dan = seated("Ann", "Bob", "Cy", "Dan")
    continue_alone(ann)
    sign_move(bob, cy, dan)
    ann.cluster.partition([])
    for node in (dan, ann, dan, bob):
        ann.cluster.step(node)
    for node in (dan, bob):
        node.press_continue()
    assert states(dan, bob) == [Joining, Joining]
    settle(bob, cy, dan)
    assert not dan.situation.signatures.has_left
    yield ann.cluster


def invite_to_a_running_table() -> Iterator[GroupCluster]:
    ann, bob = seated("Ann", "Bob", apart=1)
    ann.approve([Entry.of(bob.own.member)])
    bob.enter(None, ann.identity)
    settle(bob, ann)
    assert bob.at is ann.at
    yield ann.cluster


def two_tables() -> Iterator[GroupCluster]:
    ann, bob, cy = nodes = seated("Ann", "Bob", "Cy")
    for node in nodes:
        ann.cluster.seat([node]).is_stalled = False
    settle(*nodes)
    for node, inviter in ((ann, bob), (bob, ann), (cy, ann)):
        node.accept(next(o for o in node.situation.offers.open if o.inviter == inviter.identity))
    ann.cluster.partition([cy])
    settle(ann, bob)
    assert ann.table == bob.table
    shared_table(ann).end()
    ann.cluster.partition([])
    settle(ann, bob, cy)
    assert states(cy) == [Playing]
    yield ann.cluster

    ann, bob = seated("Ann", "Bob")
    for node in (ann, bob):
        ann.cluster.seat([node]).is_stalled = False
    settle(ann, bob)
    bob.press_continue()
    shared_table(ann).membership.is_locked = True
    settle(bob, ann)
    assert (states(bob), ann.cluster.counts["failed joins"]) == ([Playing], 1)
    yield ann.cluster


def latecomers() -> Iterator[GroupCluster]:
    for continues in (False, True):
        *founders, di, ed = nodes = seated("Ann", "Bob", "Cy", "Di", "Ed")
        cluster = di.cluster
        with cluster.limit_founders(len(founders)):
            settle(*nodes)
            for node in nodes:
                node.press(node.situation.terms_to_play_on if continues else FRESH_TERMS)
            cluster.run_until(di, Joining, [*founders, ed])
            settle(*nodes)
        assert all(node.at is di.at for node in nodes)
        assert cluster.counts["latecomers"] == 2
        yield cluster


def test_simulator_reaches_every_transition_and_every_reason() -> None:
    """Random runs check against the same `TRANSITIONS`, but need many seeds for the rare ones."""
    scripts = (
        new_games, withdrawn_clicks, failed_moves, return_to_a_continued_game, offer_during_a_move,
        invite_to_a_running_table, two_tables, latecomers,
    )  # fmt: skip
    reached = [each for script in scripts for cluster in script() for each in cluster.transitions]
    legal = {(old, new) for old, following in TRANSITIONS.items() for new in following}
    assert {(old, new) for old, new, _ in reached} == legal
    assert {reason for _, _, reason in reached} == {*Reason}


@pytest.mark.slow
@pytest.mark.smoke
def test_run_passes_and_depends_only_on_its_seed(seed: int) -> None:
    assert GroupRun(seed).run() == GroupRun(seed).run()


@pytest.mark.slow
def test_run_with_latecomers_passes() -> None:
    """In this run, Mal sends a latecomer a draft that gives it the place of an honest founder."""
    GroupRun(25, founders_max=4).run()


@pytest.mark.slow
def test_latecomer_joins_after_the_founders_continue_without_an_absent_one() -> None:
    """In this run, Mal signs a full table that needs its vote, and then stays away."""
    GroupRun(1799216675, founders_max=4).run()


@pytest.mark.slow
def test_player_is_offered_a_table_founded_with_its_earlier_signature() -> None:
    """In this run, Dan signs a draft, and then confirms a list without Mal."""
    GroupRun(1799566390).run()


@pytest.mark.slow
def test_command_names_a_failing_seed_and_repeats_it() -> None:
    [bug] = [bug for bug in GROUP_BUGS if bug.name == "staller-unnamed"]
    with planted(bug):
        found = CliRunner().invoke(stress, ["groups", "--seeds", str(bug.seeds)])
        seed = found.output.removeprefix("seed ").partition(":")[0]
        repeat = ["groups", "--first", seed, "--seeds", "1"]
        again = CliRunner().invoke(stress, repeat)
    assert (found.exit_code, again.exit_code, again.output) == (1, 1, found.output)
    assert CliRunner().invoke(stress, repeat).output.startswith("no violation")
