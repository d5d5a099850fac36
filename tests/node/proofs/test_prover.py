"""The prover selects the right parts when a block contains several of the same kind."""

import pytest

from consensus.crypto.signing import verify
from consensus.encoding import decode_as
from node.errors import OperatorError
from node.game.craps.bets import CrapsBet
from node.game.craps.rules import CrapsRules
from node.game.operations import CreateSession, PlaceBet, Ready, Roll, Sit
from node.game.params import GameParams
from node.game.receipts import ReceiptCode
from node.game.registry import CRAPS
from node.game.rules import Bets, Board, Settlement
from node.proofs.bet_outcome import BetId
from node.proofs.verifier import MAGIC, Bundle, check_bundle
from tests.node.proof_fixtures import (
    FIELD,
    assert_refuted,
    hold_reveals,
    release_to_leader,
    with_fields,
)
from tests.node.signed_table import SignedTable

pytestmark = pytest.mark.simulation


@pytest.mark.slow
def test_two_rolls_settled_in_one_block_are_each_proved_with_their_own_secrets() -> None:
    table = SignedTable(4, seed=5)
    table.play(1, limit_ms=300_000)
    reveals = hold_reveals(table)
    bet = PlaceBet(1, CrapsBet.PASS, 0, 10)
    for operation in (CreateSession(CRAPS), Sit(1), bet, Ready(1), Roll(1)):
        assert table.submit_and_wait(0, operation).code == ReceiptCode.DONE
    while len(table.replicas[0].final.closed) < 2:
        table.play_turn(400)
    table.network.run(table.network.now_ms + 100)
    release_to_leader(table, reveals)
    [block_result] = [result for result in table.results if len(result.rolls) == 2]
    for roll in block_result.rolls:
        data = table.prove_roll(roll.number, roll.serial)
        assert check_bundle(data, verify).rolls[0].result == roll


def test_only_a_member_who_joined_later_needs_a_membership_record_in_the_proof() -> None:
    table = SignedTable(1, seed=1, newcomers=1)
    table.join(1)
    table.play(4, limit_ms=300_000)  # By then the first field bets are decided.
    table.settle()
    bundles = list[Bundle]()
    for player in range(2):
        placed = next(
            bet for bet in table.bets if (bet.player, bet.key) == (f"player {player}", FIELD)
        )
        data = table.prove(placed.id)
        proved = check_bundle(data, verify)
        assert proved.bet is not None
        assert proved.bet.player == placed.player
        bundles.append(decode_as(data[len(MAGIC) :], Bundle))
    genesis_bundle, joiner_bundle = bundles
    assert genesis_bundle.bet[0].identity == ()
    without_identity = with_fields(
        joiner_bundle, bet=(with_fields(joiner_bundle.bet[0], identity=()),)
    )
    assert_refuted(without_identity, "does not identify player 1$")


def test_proving_a_missing_or_non_bet_operation_fails_with_a_specific_error() -> None:
    table = SignedTable(1, seed=1)
    table.play(1, limit_ms=300_000)
    table.settle()
    for height, index, match in (
        (1, 0, "operation 0 of block 1 is CreateSession, not a bet"),
        (1, 9, "block 1 has no operation 9"),
        (999, 0, "there is no block 999; the newest is"),
    ):
        with pytest.raises(OperatorError, match=match):
            table.prove(BetId(height, index))


def test_bet_is_proved_as_returned_when_a_rules_error_voids_the_roll(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    pay = CrapsRules.settle

    def fail(self: CrapsRules, board: Board, bets: Bets, outcome: int) -> tuple[Settlement, ...]:
        assert FIELD not in bets
        return pay(self, board, bets, outcome)

    monkeypatch.setattr(CrapsRules, "settle", fail)
    # Unique parameters, so that payouts cached for another test's table are not reused.
    params = GameParams(rake_bp=1)
    table = SignedTable(1, seed=1, params=params)
    table.play(1, limit_ms=300_000)
    table.settle()
    [failed] = table.rolls
    assert failed.failure
    for placed in table.bets:
        proved = check_bundle(table.prove(placed.id), verify)
        assert proved.bet is not None
        assert (proved.bet.is_taken_down, proved.bet.net_chips) == (True, 0)
        assert [roll.result for roll in proved.rolls] == [failed]
        assert proved.rolls[0].height == proved.bet.end_height
