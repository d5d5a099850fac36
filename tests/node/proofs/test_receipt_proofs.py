"""Merkle proofs of a played table's receipts, and rejection of forged ones."""

from datetime import UTC, datetime
from itertools import accumulate, combinations

import msgspec
import pytest

from consensus.crypto.signing import PublicKey, verify
from consensus.encoding import decode_as, encode
from consensus.protocol.messages import Header
from node.errors import OperatorError
from node.game.craps.bets import CrapsBet
from node.game.operations import PassDice, PlaceBet, PlaceBets, Ready, Reduce, TakeDown, Working
from node.game.params import GameParams
from node.game.receipts import DONE
from node.game.registry import load_games
from node.proofs.receipt import (
    OperationPart,
    ProvedReceipt,
    outcome_text,
    read_receipt,
)
from node.proofs.replay import RefutedError
from node.proofs.verifier import MAGIC, Bundle, check_bundle
from node.replica.mempool import AnyOperation
from tests.node.proof_fixtures import with_fields
from tests.node.signed_table import SignedTable


@pytest.fixture(scope="module")
def table() -> SignedTable:
    table = SignedTable(seed=3, signatures="ed25519")
    table.play(2, limit_ms=300_000)
    bets = [PlaceBet(0, CrapsBet.PASS, 0, 1)] * 70
    for player in range(4):  # Make receipts span several leaves, also ahead of other actions.
        table.submit(player, *bets, Ready(0))
    table.settle()
    return table


def verify_part(table: SignedTable, part: OperationPart) -> ProvedReceipt:
    identity = PublicKey(table.signed_table.descriptor.members[part.player].identity)
    return read_receipt(part, decode_as(part.block.header, Header), identity, verify)


@pytest.mark.slow
@pytest.mark.simulation
def test_receipts_across_the_chain_verify_with_their_merkle_paths(table: SignedTable) -> None:
    checked_count = 0
    for result in table.results[:40]:
        receipts = [
            (player, seq, receipt)
            for player, seq, action_receipts in result.actions
            for receipt in action_receipts
        ]
        for index, (player, seq, receipt) in list(enumerate(receipts))[::23]:
            part = table.operation_part(result.height, index)
            verified = verify_part(table, part)
            assert (verified.player, verified.seq, verified.receipt) == (player, seq, receipt)
            assert (verified.height, verified.index) == (result.height, index)
            checked_count += 1
    assert checked_count > 10


@pytest.fixture(scope="module")
def last_receipt(table: SignedTable) -> OperationPart:
    """The proof of the last receipt in the block with the most receipts."""
    height, count = max(
        (
            (r.height, sum(len(action_receipts) for *_, action_receipts in r.actions))
            for r in table.results
        ),
        key=lambda pair: pair[1],
    )
    part = table.operation_part(height, count - 1)
    assert part.receipt.count > 3
    return part


@pytest.mark.slow
@pytest.mark.simulation
def test_receipt_is_refuted_if_no_quorum_signed_its_header(
    table: SignedTable, last_receipt: OperationPart
) -> None:
    descriptor, accepts = table.signed_table.descriptor, table.signed_table.accepts
    bundle = Bundle(descriptor, accepts, (), (last_receipt,), 0, (), ())
    assert check_bundle(MAGIC + encode(bundle), verify).operation
    header = decode_as(last_receipt.block.header, Header)
    other = with_fields(header, time_ms=header.time_ms + 1)
    block = with_fields(last_receipt.block, header=encode(other))
    forged = with_fields(bundle, bet=(with_fields(last_receipt, block=block),))
    with pytest.raises(RefutedError):
        check_bundle(MAGIC + encode(forged), verify)


@pytest.mark.slow
@pytest.mark.simulation
def test_receipt_lookup_names_the_missing_block_or_operation(table: SignedTable) -> None:
    with pytest.raises(OperatorError, match="has no operation 9999"):
        table.operation_part(2, 9_999)
    with pytest.raises(OperatorError, match="there is no block 99999; the newest is"):
        table.operation_part(99_999, 0)


@pytest.mark.slow
@pytest.mark.simulation
def test_action_paired_with_another_receipt_from_its_block_is_refuted(
    table: SignedTable,
) -> None:
    pairs = (
        (result, first, second)
        for result in table.results
        for first, second in combinations(range(len(result.actions)), 2)
        if result.actions[first][1] == result.actions[second][1]
    )
    shared, first, second = next(pairs)  # Two players whose actions have the same sequence number.
    starts = [0, *accumulate(len(action_receipts) for *_, action_receipts in shared.actions)]
    first_part = table.operation_part(shared.height, starts[first])
    second_part = table.operation_part(shared.height, starts[second])
    mixed = msgspec.structs.replace(first_part, receipt=second_part.receipt)
    with pytest.raises(RefutedError, match="the receipt belongs to another action"):
        verify_part(table, mixed)
    with pytest.raises(RefutedError, match="not signed by the player"):
        verify_part(table, msgspec.structs.replace(mixed, player=second_part.player))


@pytest.mark.slow
@pytest.mark.simulation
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
def test_outcome_text_names_the_player_the_operation_and_the_time(
    operation: AnyOperation, text: str
) -> None:
    verified = ProvedReceipt(
        height=1_200, time_ms=1_797_000_000_000, index=0, player=0, seq=1, operation=operation,
        receipt=DONE,
    )  # fmt: skip
    [rules] = load_games(GameParams()).values()  # type: ignore[union-attr]
    line = outcome_text(verified, {0: "anna"}, rules)
    when = datetime(2026, 12, 11, 14, 40, tzinfo=UTC).astimezone()
    assert line == f"anna asked to {text} in block 1,200 ({when:%Y-%m-%d %H:%M %z}): done"
