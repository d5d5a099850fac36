"""Proofs and audits of a game that has moved to other tables (PROTOCOL 9.4, 15.6)."""

import dataclasses
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest
from msgspec.structs import replace

from consensus.crypto.signing import verify
from consensus.encoding import encode
from consensus.evidence import OffenceKind
from consensus.protocol.effects import BlockLogged
from consensus.protocol.messages import VoteKind
from node.errors import OperatorError
from node.proofs.certified_state import FalseStateError
from node.proofs.replay import RefutedError
from node.proofs.verifier import Bundle
from node.replica.genesis import start_hash
from node.replica.membership import EPOCH_MS_MIN, SetVote
from node.replica.state import ChainState, encode_snapshot
from node.results.evidence import ResultEvidence, read_evidence
from node.storage.config import DataDir
from node.storage.table_file import START_FILE, load_table, save_table, sign_accept
from tests.node.moving_game import ANNA, BEN, CARLA, FIELD, KEYS, MovingGame
from tests.node.proof_commands import Commands
from tests.node.proof_fixtures import assert_refuted

pytestmark = pytest.mark.simulation


@pytest.fixture
def cli(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> Commands:
    return Commands(tmp_path / "data", capsys)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "when", "dealers"),
    [
        pytest.param(VoteKind.FINALIZE, lambda state: state.closed, 2, id="thrown afterwards"),
        pytest.param(VoteKind.NOTARIZE, lambda state: state.closed, 3, id="settled by the move"),
        pytest.param(VoteKind.FINALIZE, lambda state: state.rolls, 3, id="only notarized"),
        pytest.param(VoteKind.FINALIZE, lambda _state: False, 3, id="final"),
    ],
)
def test_roll_and_bet_are_proved_wherever_a_lid_interrupts_the_roll(
    cli: Commands, kind: VoteKind, when: Callable[[ChainState], object], dealers: int
) -> None:
    first = MovingGame()
    first.act(ANNA, FIELD)
    first.lose_votes(kind, when)
    first.roll()
    second = first.move(BEN, CARLA)
    second.wait()
    second.move(BEN).write(cli.root)

    audit = cli.json("verify")
    assert audit["dealers"] == [{"names": ["anna", "ben", "carla"][-dealers:], "rolls": 1}]
    assert [move["validators"] for move in audit["moves"]] == [["ben", "carla"], ["ben"]]
    assert [move["dropped_blocks"] for move in audit["moves"]] == [0, 0]
    assert (audit["skipped"], audit["houses"]) == ([], {"ben": 0})
    proof, stored = cli.prove("--roll", 1), cli.json("status", "--roll", 1)
    (roll,) = proof["rolls"]
    assert proof["table_id"] == audit["table_id"]
    assert (roll["dice"], roll["height"]) == (stored["dice"], stored["height"])
    assert bool(cli.bundle.moved_rolls) == (kind == VoteKind.NOTARIZE)
    bet = cli.prove("--bet", cli.last_bet())["bet"]
    won = second.replicas[BEN].final.game.accounts[ANNA].chips - first.table.descriptor.stacks[0]
    assert (bet["player"], bet["won"], bet["end_height"]) == ("anna", won, roll["height"])


@pytest.mark.slow
def test_bet_that_only_the_absent_player_saw_as_final_is_proved_with_its_house(
    cli: Commands,
) -> None:
    first = MovingGame()
    first.lose_votes(VoteKind.FINALIZE, lambda _state: True)
    first.act(ANNA, FIELD)
    assert first.replicas[ANNA].final.height > first.replicas[BEN].final.height
    second = first.move(BEN)
    second.roll()
    second.write(cli.root)
    proof = cli.prove("--bet", cli.last_bet())
    assert (proof["bet"]["player"], proof["houses"]) == ("anna", {"ben": 1})
    text = cli.run("verify")
    assert "to the computer of ben, with the game as certified at the table of anna, ben" in text
    assert "ben's computer made 1 roll alone" in text

    assert_refuted(replace(cli.bundle, moves=()), "belongs to another table")
    assert_refuted(replace(cli.bundle, moved_rolls=((1, 0),)), "no move in block 1")
    other = encode(MovingGame().checkpoint().proof)
    assert_refuted(replace(cli.bundle, moves=(other,)), "does not start with the game")
    descriptor, accepts = first.table.descriptor, first.table.accepts
    unmoved = Bundle(descriptor, accepts, (), cli.bundle.bet, 0, (), ())
    assert_refuted(unmoved, "is not final")


@pytest.mark.slow
def test_founder_is_named_by_its_slot_and_needs_no_earlier_table(cli: Commands) -> None:
    first = MovingGame()
    second = first.move(BEN, CARLA)
    second.act(BEN, FIELD)
    second.roll()
    second.write(cli.root)
    shutil.rmtree(DataDir(cli.root).table_dir(first.table.chain_id).root)
    assert cli.prove("--bet", cli.last_bet())["bet"]["player"] == "ben"
    assert not cli.bundle.moves
    unnamed = replace(cli.bundle.bet[0], identity=())
    assert_refuted(replace(cli.bundle, bet=(unnamed,)), "does not identify player 1")
    assert f"skipped blocks 1 to {first.replicas[BEN].final.height}," in cli.run("verify")


def test_bet_that_comes_down_with_the_move_is_proved(cli: Commands) -> None:
    first = MovingGame()
    first.act(ANNA, FIELD)
    second = first.move(BEN, CARLA, barred=[ANNA])
    second.write(cli.root)
    bet = cli.prove("--bet", cli.last_bet())["bet"]
    assert (bet["came_down"], bet["end_height"]) == (True, second.table.descriptor.start_height)
    before, after = cli.bundle.down
    assert_refuted(replace(cli.bundle, down=(before, replace(after, seats=()))), "the seats do not")


@pytest.mark.slow
@pytest.mark.parametrize("is_seal_final", [False, True])
def test_game_is_proved_across_a_move_at_the_end_of_an_epoch(
    cli: Commands, is_seal_final: bool
) -> None:
    first = MovingGame()
    first.act(ANNA, FIELD)
    first.lose_votes(VoteKind.FINALIZE, lambda state: state.is_sealed and not is_seal_final)
    first.act(CARLA, SetVote(0))
    first.wait(EPOCH_MS_MIN)
    assert first.checkpoint().state.membership.epoch == 1
    assert first.replicas[BEN].final.membership.epoch == is_seal_final
    first.move(BEN, barred=[ANNA]).write(cli.root)
    assert not cli.json("verify")["skipped"]
    assert cli.prove("--bet", cli.last_bet())["bet"]["player"] == "anna"


@pytest.mark.slow
def test_roll_that_a_move_has_left_out_is_reported_and_proves_nothing(cli: Commands) -> None:
    first = MovingGame()
    first.act(BEN, FIELD)
    stale = first.checkpoint()
    first.roll()
    second = first.move(BEN, checkpoint=stale)
    second.roll()
    second.write(cli.root)
    dropped = first.replicas[BEN].final.height - stale.state.height
    assert f"that move has left out {dropped} final blocks" in cli.run("verify")
    cli.prove("--roll", 1, "--table", first.table.chain_id.hex())
    left_out = cli.bundle.rolls
    assert cli.prove("--bet", cli.last_bet())["houses"] == {"ben": 1}
    assert_refuted(replace(cli.bundle, rolls=left_out), "was not carried to the next table")


@pytest.mark.slow
def test_computer_that_lacks_the_last_blocks_before_a_move_says_so(cli: Commands) -> None:
    first = MovingGame()
    first.act(BEN, FIELD)
    records, height = first.network.hosts[BEN].disk.records, first.replicas[BEN].final.height
    count = len(records)
    first.roll()
    del records[count:]
    first.move(BEN).write(cli.root)
    assert cli.json("verify")["skipped"] == [[height + 1, first.replicas[BEN].final.height]]
    for options in ("--roll", 1), ("--bet", cli.last_bet()):
        assert "has stayed at the table (anna" in cli.run("prove", *options, code=2)
    assert "has not stored roll 1" in cli.run("status", "--roll", 1, code=2)


def test_forged_block_of_the_earlier_table_is_refuted(cli: Commands) -> None:
    first = MovingGame()
    records = first.network.hosts[BEN].disk.records
    one, two, *_ = (record for record in records if isinstance(record, BlockLogged))
    records[records.index(one)] = replace(one, header=two.header, body=two.body)
    first.move(BEN).write(cli.root)
    assert "block 1: it is stored under the wrong hash" in cli.run("verify", code=1)


def test_start_that_does_not_follow_from_its_checkpoint_is_refuted(cli: Commands) -> None:
    first = MovingGame()
    honest = first.checkpoint()
    forged = replace(honest, settled=replace(honest.settled, game=honest.settled.game.fork()))
    forged.settled.game.evict(ANNA)
    first.move(BEN, CARLA, checkpoint=forged).write(cli.root)
    assert "does not start with the game of its checkpoint" in cli.run("verify", code=1)


def test_move_has_no_bet_to_prove(cli: Commands) -> None:
    second = MovingGame().move(BEN)
    second.write(cli.root)
    bet, file = f"{second.table.descriptor.start_height}.0", cli.root.parent / "proof"
    assert "is a move" in cli.run("prove", "--bet", bet, "--out", file, code=2)


def test_start_file_of_another_table_is_named(tmp_path: Path) -> None:
    first = MovingGame()
    table, other = first.move(BEN).table, first.move(CARLA).table
    save_table(tmp_path / "table", dataclasses.replace(table, start=other.start))
    with pytest.raises(OperatorError, match=f"{START_FILE} belongs to another table"):
        load_table(tmp_path / "table")


@pytest.mark.parametrize("has_pending_roll", [False, True])
def test_result_without_a_block_needs_a_start_at_its_origin_without_a_pending_roll(
    *, has_pending_roll: bool
) -> None:
    first = MovingGame()
    table = first.move(BEN).table
    start, (origin,) = table.start, table.descriptor.origins
    if has_pending_roll:
        first.lose_votes(VoteKind.NOTARIZE, lambda state: state.closed)
        first.roll()
        state = first.replicas[BEN].final
        start, origin = encode_snapshot(state), replace(origin, height=state.height - 1)
    else:
        origin = replace(origin, height=origin.height + 1)
    descriptor = replace(table.descriptor, origins=(origin,), start=start_hash(start))
    evidence = ResultEvidence(descriptor, (sign_accept(KEYS[BEN], descriptor),), (), (), start, ())
    with pytest.raises(FalseStateError, match="the start of the table is false"):
        read_evidence(encode(evidence), verify)


def test_game_does_not_continue_with_a_voter_that_its_first_block_would_drop() -> None:
    """A conviction carries no proof. Anna would agree to vote, and the others make the dice."""
    first = MovingGame()
    true = first.checkpoint()
    membership = true.state.membership.fork()
    membership.convict(ANNA, OffenceKind.TWO_NOTARIZE)
    state = replace(true.state, membership=membership)
    checkpoint = replace(true, state=state, settled=state)
    with pytest.raises(RefutedError, match="anna is convicted at the earlier table"):
        first.move(ANNA, BEN, CARLA, checkpoint=checkpoint)
    assert first.move(BEN, CARLA, checkpoint=checkpoint).table.start
