"""What makes proofs finds the right parts: others of their kind stand beside them in a block."""

import pytest

from consensus.crypto.signing import verify
from consensus.encoding import decode_as
from node.errors import OperatorError
from node.game.craps.bets import CrapsBet
from node.game.craps.rules import CrapsRules
from node.game.operations import CreateSession, PlaceBet, Ready, Roll, Sit
from node.game.params import GameParams, JoinRule
from node.game.receipts import ReceiptCode
from node.game.registry import CRAPS
from node.game.rules import Bets, Board, Settlement
from node.proofs.bet_outcome import BetName
from node.proofs.verifier import MAGIC, Bundle, check_bundle
from tests.node.proof_fixtures import FIELD, but, hold_reveals, refuted, release
from tests.node.signed_table import DescribedTable


def test_of_two_rolls_that_one_block_settles_each_is_proved_by_its_own_secrets() -> None:
    played = DescribedTable(4, seed=5)
    played.play(1, limit_ms=300_000)
    reveals = hold_reveals(played)
    bet = PlaceBet(1, CrapsBet.PASS, 0, 10)
    for operation in (CreateSession(CRAPS), Sit(1), bet, Ready(1), Roll(1)):
        assert played.ask(0, operation).code == ReceiptCode.DONE
    while len(played.replicas[0].final.closed) < 2:
        played.let_play(400)
    played.network.run(played.network.now_ms + 100)
    release(played, reveals)
    [both] = [result for result in played.results if len(result.rolls) == 2]
    for roll in both.rolls:
        data = played.prove_roll(roll.number, roll.serial)
        assert check_bundle(data, verify).rolls[0].result == roll


def test_who_came_later_is_named_by_its_leaf_and_a_founder_by_the_terms() -> None:
    params = GameParams(join_rule=JoinRule.ANY_VOTER)
    played = DescribedTable(1, seed=1, newcomers=1, params=params)
    played.join(1)
    played.play(4, limit_ms=300_000)  # the first bets on the field are decided by then
    played.settle()
    bundles = list[Bundle]()
    for player in range(2):
        placed = next(
            one for one in played.bets if (one.player, one.key) == (f"player {player}", FIELD)
        )
        data = played.prove(placed.name)
        proved = check_bundle(data, verify)
        assert proved.bet is not None
        assert proved.bet.player == placed.player
        bundles.append(decode_as(data[len(MAGIC) :], Bundle))
    founders, later = bundles
    assert founders.bet[0].identity == ()
    nobody = but(later, bet=(but(later.bet[0], identity=()),))
    refuted(nobody, "nothing proves who player 1 is")


def test_what_is_no_bet_is_not_proved_as_one() -> None:
    played = DescribedTable(1, seed=1)
    played.play(1, limit_ms=300_000)
    played.settle()
    for height, index, match in (
        (1, 0, "operation 0 of block 1 is CreateSession, not a bet"),
        (1, 9, "block 1 has no operation 9"),
        (999, 0, "there is no block 999; the newest is"),
    ):
        with pytest.raises(OperatorError, match=match):
            played.prove(BetName(height, index))


def test_a_bet_on_a_game_whose_rules_failed_is_proved_to_have_come_back(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    pay = CrapsRules.settle

    def fail(self: CrapsRules, board: Board, bets: Bets, outcome: int) -> tuple[Settlement, ...]:
        assert FIELD not in bets
        return pay(self, board, bets, outcome)

    monkeypatch.setattr(CrapsRules, "settle", fail)
    params = GameParams(rake_bp=1)  # of no other table, whose pays this process may remember
    played = DescribedTable(1, seed=1, params=params)
    played.play(1, limit_ms=300_000)
    played.settle()
    [failed] = played.rolls
    assert failed.failure
    for placed in played.bets:
        proved = check_bundle(played.prove(placed.name), verify)
        assert proved.bet is not None
        assert (proved.bet.is_down, proved.bet.chips) == (True, 0)
        assert [roll.result for roll in proved.rolls] == [failed]
        assert proved.rolls[0].height == proved.bet.end
