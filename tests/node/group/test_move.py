"""From which state the founders continue a game, and what becomes of its roll (PROTOCOL 15.6)."""

import pytest
from msgspec.structs import replace

from consensus.crypto.signing import key_id, verify
from consensus.encoding import encode
from consensus.protocol.messages import FrameType
from node.game.session import Phase
from node.group.next_table.move import Move, OwnGameReader, may_lose_bets
from node.group.presence import Computer, Presence
from node.proofs.checkpoint import Checkpoint, verify_checkpoint
from node.proofs.replay import RefutedError
from node.replica.membership import SetLocked
from node.replica.state import encode_snapshot
from tests.harness.craps_cluster import wait
from tests.node.checkpoints import checkpoint_of, draft_of, hide_finality
from tests.node.results.stalled_tables import ResultTable

pytestmark = pytest.mark.simulation


def agree(table: ResultTable) -> tuple[Move, Move]:
    """Let hosts 0 and 1 exchange presences until each has the other's checkpoint."""
    first, second = moves = Move(), Move()
    readers = [OwnGameReader(table.signed_table) for _ in moves]
    sent = [Presence(Computer(member)) for member in table.signed_table.descriptor.members[:2]]
    for host in (0, 1) * 3:
        move, heard = moves[host], sent[1 - host]
        move.observe(readers[host].read(table.replicas[host], None))
        move.hear([heard])
        assert move.checkpoint is not None
        fetch, chunk = move.downloads.request(heard.sender.identity), move.serve(heard)
        sent[host] = replace(sent[host], checkpoint=move.checkpoint.id, fetch=fetch, chunk=chunk)
    assert sent[0].checkpoint == sent[1].checkpoint
    return first, second


def test_block_that_only_the_absent_computer_saw_as_final_is_kept() -> None:
    table = ResultTable(3)
    wait(table, 2_000)
    hide_finality(table, lambda: table.replicas[2].notarized.membership.is_locked)
    table.submit(2, SetLocked(1))
    wait(table, 2_000)
    assert [each.final.membership.is_locked for each in table.replicas] == [False, False, True]
    _, start = checkpoint_of(table, 0).successor(draft_of(table, [0, 1]))
    assert start.membership.is_locked


def test_roll_that_no_founder_has_revealed_stays_closed_for_the_new_table() -> None:
    table = ResultTable(3)
    hide_finality(table, lambda: table.replicas[2].notarized.closed)
    while not table.replicas[2].final.closed:
        assert table.network.now_ms < 60_000
        table.play_turn(400)
    draft = draft_of(table, [0, 1])
    descriptor, start = checkpoint_of(table, 0).successor(draft)
    assert [move.successor(draft) for move in agree(table)] == [descriptor] * 2
    assert (start.game.session_in(0).phase, start.closed) == (Phase.CLOSED, {})


def test_roll_that_the_absent_computer_can_know_is_not_thrown_again() -> None:
    table = ResultTable(3)
    table.stall()
    for move in agree(table):
        assert (move.is_roll_held, move.successor(draft_of(table, [0, 1]))) == (True, None)


def test_roll_that_one_founder_can_settle_gets_the_dice_of_the_old_table() -> None:
    table = ResultTable(3)
    table.stall()
    table.network.should_drop = lambda _, to, data: to != 1 or data[0] != FrameType.REVEAL
    for peer in (0, 2):
        table.network.reconnect(1, peer)
    wait(table, 2_000)
    assert [bool(checkpoint_of(table, host).settled.closed) for host in (0, 1)] == [True, False]
    checkpoint = agree(table)[0].checkpoint
    assert checkpoint is not None
    (roll,) = checkpoint.successor(draft_of(table, [0, 1]))[1].result.rolls
    table.resume()
    assert (roll.dice, roll.postings) == (table.rolls[-1].dice, table.rolls[-1].postings)


def test_table_of_four_never_throws_a_pending_roll_again() -> None:
    table = ResultTable(4)
    table.stall()
    with pytest.raises(RefutedError, match="may know the dice"):
        checkpoint_of(table, 0).successor(draft_of(table, [0, 1]))
    membership, keys = table.replicas[0].final.membership, [*map(table.identity_of, range(4))]
    assert [may_lose_bets(membership, keys[:count]) for count in (2, 3)] == [True, False]


@pytest.fixture(scope="module")
def history() -> tuple[ResultTable, list[Checkpoint]]:
    """A table, with checkpoints from its start, after a roll, and after a change of epoch."""
    table = ResultTable(3)
    checkpoints = [checkpoint_of(table, 0)]
    table.play(1, 60_000)
    checkpoints.append(checkpoint_of(table, 0))
    table.change_vote(2, 0)
    return table, [*checkpoints, checkpoint_of(table, 0)]


History = tuple[ResultTable, list[Checkpoint]]


def test_later_checkpoint_wins_unless_it_contradicts_a_seal(history: History) -> None:
    _, (first, second, third) = history
    for earlier, later in (first, second), (second, third):
        assert earlier.merge(later).id == later.merge(earlier).id == later.id != earlier.id
    assert third.merge(replace(second, seals=(bytes(32),) * 2)).id == third.id


def test_checkpoint_with_another_state_or_certificate_is_refused(history: History) -> None:
    _, (first, second, third) = history
    forged = [
        replace(first.proof, snapshot=second.proof.snapshot),
        replace(second.proof, snapshot=encode_snapshot(first.state)),
        replace(second.proof, certificate=second.proof.certificate[:-64] + bytes(64)),
        replace(third.proof, header=b"", snapshot=second.proof.snapshot),
    ]
    for proof in forged:
        with pytest.raises(RefutedError, match=r"start|snapshot|not notarized"):
            verify_checkpoint(encode(proof), verify)


def test_members_get_their_first_keys_back_and_a_barred_one_is_removed(history: History) -> None:
    table, (*_, checkpoint) = history
    draft = draft_of(table, [0], barred=(key_id(table.identity_of(2)),))
    start = checkpoint.successor(draft)[1]
    first = [member.consensus_key for member in table.signed_table.descriptor.members]
    assert [member.consensus_key for member in checkpoint.state.membership.members] != first
    assert [member.consensus_key for member in start.membership.members] == first
    assert [(m.dropped, m.removed) for m in start.membership.members] == [(0, 0), (1, 0), (0, 1)]
    session = start.game.session_in(0)
    assert session.sits_out(session.seat_of[1])
    assert session.seated_at(2) is None


def test_successor_cannot_change_the_rules(history: History) -> None:
    table, (*_, checkpoint) = history
    with pytest.raises(RefutedError, match="rules have changed"):
        checkpoint.successor(draft_of(table, [0], rake_bp=100))
