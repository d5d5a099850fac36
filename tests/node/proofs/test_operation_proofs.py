"""Proofs of the operations that run a table, at a table that has ended."""

from pathlib import Path

import pytest

from consensus.encoding import decode_as
from node.cli.main import run_command
from node.game.craps.bets import CrapsBet
from node.game.operations import PlaceBet, Rebuy, SetPaused, Sit
from node.game.params import GameParams
from node.game.receipts import DONE, ReceiptCode
from node.proofs.verifier import MAGIC, Bundle
from node.replica.membership import Admit, EndGame, Remove, SetLocked
from node.replica.mempool import AnyOperation
from node.replica.outbox import PREVIEWED_MAX
from tests.node.proof_fixtures import assert_refuted, with_fields
from tests.node.replica.memberships import signed_join
from tests.node.signed_table import SignedTable

pytestmark = pytest.mark.simulation

TEXTS = (
    "approve a newcomer with 777 chips",
    "approve restoring the seat of bob",
    "approve removing bob",
    "pause the table",
    "resume play",
    "lock the table",
    "rebuy",
    "approve ending the game",
)


@pytest.fixture(scope="module")
def ended(tmp_path_factory: pytest.TempPathFactory) -> tuple[SignedTable, Path]:
    table = SignedTable(1, params=GameParams(buy_in=100))

    def submit(*operations: AnyOperation) -> None:
        for operation in operations:
            assert table.submit_and_wait(0, operation).code == DONE.code, operation

    old, new = (signed_join(name, chain_id=table.chain_id)[1] for name in (b"old", b"new"))
    submit(Admit(old, 777, ()), Admit(new, 0, (1,)), Remove(2))
    # A node refuses a bad bet without a block, unless the batch is too large to try out first.
    table.submit(0, *[PlaceBet(0, CrapsBet.FIELD, 0, 5)] * (PREVIEWED_MAX + 1))
    table.network.run(table.network.now_ms + 1_000)
    submit(SetPaused(1), SetPaused(0), SetLocked(1), Sit(0))
    while table.replicas[0].final.game.chips_of(0) >= 100:
        submit(PlaceBet(0, CrapsBet.ANY_SEVEN, 0, 50))
        table.network.run(table.network.now_ms + table.params.betting_max_ms + 1_000)
    submit(Rebuy(), EndGame())
    table.network.run(table.network.now_ms + 30_000)
    return table, table.write(tmp_path_factory.mktemp("ended"))


def run(capsys: pytest.CaptureFixture[bytes], root: Path, *arguments: str, code: int = 0) -> bytes:
    assert run_command([*arguments, "--data", str(root)]) == code
    return capsys.readouterr().out


def operation_ids(capsys: pytest.CaptureFixture[bytes], root: Path) -> dict[str, str]:
    lines = run(capsys, root, "prove", "--list-operations").decode().splitlines()
    return {line.split("\t")[2]: line.split("\t")[0] for line in lines}


def test_each_operation_is_listed_proved_and_described(
    ended: tuple[SignedTable, Path], tmp_path: Path, capsysbinary: pytest.CaptureFixture[bytes]
) -> None:
    _, root = ended
    ids, proof = operation_ids(capsysbinary, root), tmp_path / "proof"
    assert tuple(ids) == TEXTS
    for text, operation in ids.items():
        proof.write_bytes(run(capsysbinary, root, "prove", "--operation", operation))
        expected = f"player 0 asked to {text} in block".encode()
        assert expected in run(capsysbinary, tmp_path, "verify", str(proof))


def test_refused_bet_is_proved_with_the_reason(
    ended: tuple[SignedTable, Path], tmp_path: Path, capsysbinary: pytest.CaptureFixture[bytes]
) -> None:
    table, root = ended
    proof = tmp_path / "proof"
    height = next(
        result.height
        for result in table.results
        if any(receipts[0].code == ReceiptCode.NO_SESSION for *_, receipts in result.actions)
    )
    proof.write_bytes(run(capsysbinary, root, "prove", "--operation", f"{height}.0"))
    output = run(capsysbinary, tmp_path, "verify", str(proof)).decode()
    assert f"player 0 asked to bet field 5 in block {height} " in output
    assert "session 0 has ended or was never opened" in output


def test_proof_is_saved_to_a_new_file_and_one_saved_as_text_is_explained(
    ended: tuple[SignedTable, Path], tmp_path: Path, capsysbinary: pytest.CaptureFixture[bytes]
) -> None:
    root, proof = ended[1], tmp_path / "proof"
    arguments = "prove", "--roll", "1", "--out", str(proof)
    assert not run(capsysbinary, root, *arguments)
    run(capsysbinary, root, *arguments, code=2)
    assert run_command(["verify", str(proof)]) == 0
    proof.write_text(proof.read_text("cp437"), "utf-16")  # As `>` does in Windows PowerShell.
    assert run_command(["verify", str(proof)]) == 2
    assert b"prove --out" in capsysbinary.readouterr().err


def test_ended_table_is_verified(
    ended: tuple[SignedTable, Path], capsysbinary: pytest.CaptureFixture[bytes]
) -> None:
    output = run(capsysbinary, ended[1], "verify")
    assert b"ended the game" in output
    assert b"cannot show that the dice were fair: player 0's computer made" in output


def test_accepted_bet_cannot_be_proved_without_its_outcome(
    ended: tuple[SignedTable, Path], capsysbinary: pytest.CaptureFixture[bytes]
) -> None:
    table, root = ended
    bet = table.bets[0].id
    run(capsysbinary, root, "prove", "--operation", bet.text, code=2)
    assert_refuted(
        with_fields(decode_as(table.prove(bet)[len(MAGIC) :], Bundle), rolls=()),
        "how the bet ended",
    )


def test_proof_with_a_repeated_member_record_is_refuted(
    ended: tuple[SignedTable, Path], capsysbinary: pytest.CaptureFixture[bytes]
) -> None:
    _, root = ended
    removal = operation_ids(capsysbinary, root)["approve removing bob"]
    data = run(capsysbinary, root, "prove", "--operation", removal)
    bundle = decode_as(data[len(MAGIC) :], Bundle)
    (members,) = bundle.bet[0].identity
    part = with_fields(bundle.bet[0], identity=(with_fields(members, leaves=members.leaves * 2),))
    assert_refuted(with_fields(bundle, bet=(part,)), "does not identify")
