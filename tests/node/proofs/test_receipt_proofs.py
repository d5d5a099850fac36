"""Receipts of a real table, checked by their paths, and every way to forge one."""

import json
import subprocess
import sys
from dataclasses import replace
from itertools import accumulate, combinations
from pathlib import Path

import msgspec
import pytest

from consensus.crypto.signing import PublicKey, verify
from consensus.encoding import decode_as, encode
from consensus.light_client import Trusted
from consensus.protocol.messages import Header
from node.cli.main import run_command
from node.errors import OperatorError
from node.game.craps.bets import CrapsBet
from node.game.operations import PassDice, PlaceBet, PlaceBets, Ready, Reduce, TakeDown, Working
from node.game.receipts import DONE
from node.game.registry import load_games
from node.proofs.receipt import OperationPart, ProvedReceipt, check_receipt, receipt_text, recipe_of
from node.proofs.replay import RefutedError
from node.replica.mempool import AnyOperation
from tests.node.signed_table import DescribedTable


@pytest.fixture(scope="module")
def played() -> DescribedTable:
    table = DescribedTable(seed=3, signatures="ed25519")
    table.play(2, limit_ms=300_000)
    many = [PlaceBet(0, CrapsBet.PASS, 0, 1)] * 70
    for player in range(4):  # receipts that fill more than one leaf, also in front of others
        table.submit(player, *many, Ready(0))
    table.settle()
    return table


def checked(played: DescribedTable, trusted: Trusted, part: OperationPart) -> ProvedReceipt:
    identity = PublicKey(played.agreed.descriptor.members[part.player].identity)
    return check_receipt(part, trusted, identity, verify)


def test_every_receipt_of_a_chain_is_proved_by_its_path(played: DescribedTable) -> None:
    proved = 0
    for result in played.results[:40]:
        receipts = [(player, seq, one) for player, seq, some in result.actions for one in some]
        for index, (player, seq, receipt) in list(enumerate(receipts))[::23]:
            trusted, part, member = played.find_receipt(result.height, index)
            found = checked(played, trusted, part)
            assert (found.player, found.seq, found.receipt) == (player, seq, receipt)
            assert (found.height, found.index) == (result.height, index)
            assert member.nickname == played.agreed.descriptor.members[player].nickname
            proved += 1
    assert proved > 10


@pytest.fixture(scope="module")
def crowded(played: DescribedTable) -> tuple[Trusted, OperationPart]:
    """The last receipt of the block with the most."""
    height, count = max(
        ((r.height, sum(len(some) for *_, some in r.actions)) for r in played.results),
        key=lambda pair: pair[1],
    )
    trusted, part, _ = played.find_receipt(height, count - 1)
    assert part.receipt.count > 3
    return trusted, part


def test_the_recipe_computes_the_root_of_the_header_with_sha_256_alone(
    crowded: tuple[Trusted, OperationPart],
) -> None:
    _, part = crowded
    command = recipe_of(part.receipt).replace("python3", sys.executable, 1)
    done = subprocess.run(command, shell=True, capture_output=True, text=True, check=True)
    root = decode_as(part.block.header, Header).receipts_root
    assert done.stdout.strip() == root.hex()


def test_a_header_that_no_quorum_signed_proves_nothing(
    played: DescribedTable,
    crowded: tuple[Trusted, OperationPart],
) -> None:
    trusted, part = crowded
    header = decode_as(part.block.header, Header)
    other = encode(msgspec.structs.replace(header, receipts_root=bytes(32)))
    block = msgspec.structs.replace(part.block, header=other)
    with pytest.raises(RefutedError):
        checked(played, trusted, msgspec.structs.replace(part, block=block))
    with pytest.raises(RefutedError):
        checked(played, replace(trusted, chain_id=bytes(32)), part)


def test_what_is_not_there_is_named(played: DescribedTable) -> None:
    with pytest.raises(OperatorError, match="has no operation 9999"):
        played.find_receipt(2, 9_999)
    with pytest.raises(OperatorError, match="there is no block 99999; the newest is"):
        played.find_receipt(99_999, 0)


def test_the_command_prints_the_sentence_the_path_and_a_verdict(
    played: DescribedTable, tmp_path: Path,
    capsys: pytest.CaptureFixture[str], crowded: tuple[Trusted, OperationPart],
) -> None:  # fmt: skip
    folder = played.write(tmp_path / "node")
    height = decode_as(crowded[1].block.header, Header).height
    place = f"{height}.{0}"
    assert run_command(["receipt", place, "--data", str(folder), "--json"]) == 0
    facts = json.loads(capsys.readouterr().out)
    assert (facts["height"], facts["verdict"]) == (height, "proved")
    assert {"leaf", "path", "header", "certificate", "sentence", "recipe"} <= facts.keys()
    assert run_command(["receipt", place, "--data", str(folder)]) == 0
    assert "under the receipts root of block" in capsys.readouterr().out
    assert run_command(["receipt", f"{height}.9999", "--data", str(folder)]) == 2
    assert "has no operation 9999" in capsys.readouterr().err
    assert run_command(["receipt", "12", "--data", str(folder)]) == 64


def test_an_action_does_not_get_the_receipt_of_another_one_in_its_block(
    played: DescribedTable,
) -> None:
    pairs = (
        (result, first, second)
        for result in played.results
        for first, second in combinations(range(len(result.actions)), 2)
        if result.actions[first][1] == result.actions[second][1]
    )
    shared, first, second = next(pairs)  # two players whose actions have one number
    starts = [0, *accumulate(len(some) for *_, some in shared.actions)]
    trusted, one, _ = played.find_receipt(shared.height, starts[first])
    _, other, _ = played.find_receipt(shared.height, starts[second])
    mixed = msgspec.structs.replace(one, receipt=other.receipt)
    with pytest.raises(RefutedError, match="the receipt is of another action"):
        checked(played, trusted, mixed)
    with pytest.raises(RefutedError, match="not signed by the player"):
        checked(played, trusted, msgspec.structs.replace(mixed, player=other.player))


@pytest.mark.parametrize(
    ("operation", "text"),
    [
        (PlaceBet(0, CrapsBet.HARD, 6, 1_000), "bet hard 6 1,000"),
        (
            PlaceBets(0, ((CrapsBet.PLACE, 6, 12), (CrapsBet.FIELD, 0, 5))),
            "bet place 6 12, field 5",
        ),
        (Reduce(0, CrapsBet.PLACE, 6, 6), "take 6 off place 6"),
        (TakeDown(0, CrapsBet.PLACE, 6), "take down place 6"),
        (Working(0, CrapsBet.PLACE, 6, 2), "call place 6 off"),
        (TakeDown(0, 99, 6), "take down a bet of kind 99 and number 6"),
        (PassDice(0), "pass dice"),
        (Ready(0), "be ready"),
    ],
)
def test_a_receipt_says_in_words_who_asked_for_what_and_when(
    crowded: tuple[Trusted, OperationPart], operation: AnyOperation, text: str
) -> None:
    found = ProvedReceipt(
        height=1_200, time_ms=1_797_000_000_000, index=0, player=0, seq=1, operation=operation,
        receipt=DONE,
    )  # fmt: skip
    [rules] = load_games(b"").values()  # type: ignore[union-attr]
    said = receipt_text(found, "anna", crowded[1], rules).splitlines()[0]
    assert said == f"anna asked to {text} in block 1,200 (2026-12-11 14:40 UTC): done"
