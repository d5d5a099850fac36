"""Each check in `node/proofs/verifier.py` rejects a proof with exactly that one defect.

Where a forgery would need a quorum's signatures, the test makes the Merkle path check pass, as if
the quorum had signed the forged data.
"""

import shutil
import sqlite3
import tempfile
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any, TypeAlias

import pytest
from hypothesis import given, settings, strategies as st
from msgspec.structs import replace

from consensus.crypto.merkle import MerkleTree, merkle_root
from consensus.crypto.signing import parse_envelope, verify
from consensus.encoding import DecodeError, decode, decode_as, encode
from consensus.protocol.effects import (
    BlockLogged,
    FinalLogged,
    LogRecord,
    Recovered,
    RollLogged,
    SealLogged,
    SnapshotLogged,
    VoteLogged,
)
from consensus.protocol.messages import BlockFlag, Certificate, Header
from netsim.cluster.genesis import build_signed_table
from node.cli.main import run_command
from node.cli.proofs import EXIT_INCONCLUSIVE, _run_check
from node.game.params import decode_params
from node.game.receipts import RULES_FAILED, BetResult, Receipt, ReceiptCode, RollResult
from node.game.rules import BetKey
from node.proofs.audit import AuditResult, audit_data_dir, audit_file
from node.proofs.bet_outcome import is_decided
from node.proofs.prover import PlacedBet
from node.proofs.replay import MissingError, RefutedError, StoredChain, finality_of
from node.proofs.verifier import BUNDLE_BYTES_MAX, MAGIC, Bundle, check_bundle
from node.proofs.without_rules import missing_rules
from node.replica.epoch_change import Leaf, member_leaves
from node.replica.membership import Member
from node.replica.replica import Replica
from node.replica.state import ActionReceipts
from node.runtime.runtime import replica_setup
from node.storage.keystore import Keys
from node.storage.store import STORE_FILE, FinalBlock, _put_meta
from node.storage.table_file import Table
from tests.node.processes import table_root
from tests.node.proof_fixtures import (
    FIELD,
    ProofSamples,
    assert_refuted,
    find_bet_result,
    with_fields,
)
from tests.node.signed_table import write_data_dir
from tests.wire.goldens import ExampleTable

CHAIN_RECORDS: list[type[LogRecord]] = [
    BlockLogged,
    FinalLogged,
    RollLogged,
    SealLogged,
    SnapshotLogged,
    VoteLogged,
]


@pytest.fixture(scope="module")
def example() -> ProofSamples:
    return ProofSamples()


BundleForge: TypeAlias = Callable[[ProofSamples], Bundle]


def with_roll(example: ProofSamples, **changes: Any) -> Bundle:
    rolls = (with_fields(example.roll, **changes),)
    return with_fields(example.bundle, rolls=rolls)  # type: ignore[no-any-return]


def with_game(example: ProofSamples, **changes: Any) -> Bundle:
    return with_roll(example, closed=with_fields(example.roll.closed, **changes))


def with_bet(example: ProofSamples, **changes: Any) -> Bundle:
    return with_fields(example.bundle, bet=(with_fields(example.bet, **changes),))  # type: ignore[no-any-return]


def with_member_leaves(example: ProofSamples, *slots: int) -> Bundle:
    return with_bet(example, identity=(member_leaves(example.bet_block.state, slots),))


def bet_placed_after_roll_in_same_block(example: ProofSamples) -> Bundle:
    """Pair a roll with a bet that was placed later in the block that settled that roll."""
    height = example.late_height
    [result] = next(
        step.state.result.rolls for step in example.replayed_blocks if step.header.height == height
    )
    bet = example.cluster.operation_part(height, 0)
    assert bet.player == example.late_player
    rolls = (example.roll_part(result.number),)
    return with_fields(example.bundle, bet=(bet,), rolls=rolls)  # type: ignore[no-any-return]


def bets_in_two_sessions(example: ProofSamples) -> list[PlacedBet]:
    """Return one player's field bets in two sessions; the second session rolls first."""
    other_roll_height = next(
        item.height for item in example.cluster.results if item.rolls and item.rolls[0].session
    )
    fields = [
        item for item in example.placed if (item.key, item.player) == (FIELD, example.name_of(0))
    ]
    return [item for item in fields if item.id.height < other_roll_height][-2:]


def bet_with_roll_of_other_session(example: ProofSamples) -> Bundle:
    """Pair a bet with a roll of another session, in which the player had the same kind of bet."""
    first, second = (
        decode_as(example.prove(placed)[len(MAGIC) :], Bundle)
        for placed in bets_in_two_sessions(example)
    )
    return with_fields(second, rolls=first.rolls)  # type: ignore[no-any-return]


def changed_nickname(example: ProofSamples) -> Bundle:
    leaves = member_leaves(example.bet_block.state, (example.player,))
    [leaf] = leaves.leaves
    content = encode(with_fields(decode_as(leaf.content, Member), nickname="mallory"))
    return with_bet(
        example, identity=(with_fields(leaves, leaves=(with_fields(leaf, content=content),)),)
    )


def forged_receipts_root(example: ProofSamples) -> Bundle:
    """Forge a roll result and update the receipts root in its block header to match."""
    bundle, content = result_with(dice=(6, 6))(example)
    tree = MerkleTree([content])
    settle = bundle.rolls[0].settle
    header = with_fields(decode_as(settle.header, Header), receipts_root=tree.root())
    result = Leaf(1, 0, content, tree.proof(0))
    return with_roll(example, result=result, settle=with_fields(settle, header=encode(header)))


UNSIGNED_FORGERIES: dict[str, tuple[BundleForge, str]] = {
    "missing genesis signature": (
        lambda s: with_fields(s.bundle, accepts=s.bundle.accepts[:-1]),
        "^the table: ",
    ),
    "two rolls and no bet": (
        lambda s: with_fields(s.bundle, bet=(), rolls=(s.roll, s.roll_part(s.number + 1))),
        "without a bet must contain exactly one roll",
    ),
    "no roll and no bet": (
        lambda s: with_fields(s.bundle, bet=(), rolls=()),
        "without a bet must contain exactly one roll",
    ),
    "bet index without a bet": (
        lambda s: with_fields(s.bundle, bet=(), rolls=(s.roll,), part=1),
        "without a bet must contain exactly one roll",
    ),
    "takedown layout without a bet": (
        lambda s: with_fields(s.bundle, bet=(), down=(s.roll.closed,)),
        "without a bet must contain exactly one roll",
    ),
    "deciding roll omitted": (
        lambda s: with_fields(s.moved, rolls=s.moved.rolls[:1]),
        "does not show how the bet ended",
    ),
    "roll from before the bet was placed": (
        lambda s: with_fields(s.bundle, bet=(s.first_bet,), rolls=(s.roll_part(1),)),
        "is not on the layout",
    ),
    "roll from another session": (bet_with_roll_of_other_session, "is not on the layout"),
    "takedown layout for a decided bet": (
        lambda s: with_fields(s.bundle, down=(s.roll.closed,)),
        "so it was not taken down",
    ),
    "roll without the bet on the layout": (
        lambda s: with_fields(s.moved, rolls=(s.roll_part(2),)),
        "is not on the layout",
    ),
    "roll that moved the bet omitted": (
        lambda s: with_fields(s.moved, rolls=s.moved.rolls[1:]),
        "is not on the layout",
    ),
    "roll settled by its closing block": (
        lambda s: with_roll(s, settle=s.roll.closed.block),
        "cannot settle the roll that",
    ),
    "roll closed in another epoch": (
        lambda s: with_roll(s, closed=s.roll_part(2).closed),
        "cannot settle the roll that",
    ),
    "session leaf with wrong tree size": (
        lambda s: with_game(s, session=with_fields(s.roll.closed.session, count=2)),
        "the session is not under the state root",
    ),
    "dealings of another roll": (
        lambda s: with_roll(s, dealings=s.roll_part(s.number + 1).dealings),
        "the dealings do not match the table's state",
    ),
    "chain leaf of another roll": (
        lambda s: with_roll(s, chain=s.roll_part(s.number + 1).chain),
        "the dealings do not match the table's state",
    ),
    "secrets from another block": (lambda s: other_secrets(s)[0], "opened secrets are not in"),
    "session with another block's header": (
        lambda s: with_game(s, block=s.roll_part(s.number + 1).closed.block),
        "the subtree roots do not match the state root",
    ),
    "seats of another roll": (
        lambda s: with_game(s, seats=s.roll_part(s.number + 1).closed.seats),
        "the seats do not belong to the session",
    ),
    "changed dice with original receipts root": (
        lambda s: result_with(dice=(6, 6))(s)[0],
        "the result is not under the receipts",
    ),
    "changed dice with forged receipts root": (forged_receipts_root, "is not final"),
    "settlement leaf is not a system item": (
        lambda s: with_roll(s, item=s.leaf(s.settle_height, 0)),
        "opened secrets are not in",
    ),
    "extra roll after the deciding roll": (
        lambda s: with_fields(s.bundle, rolls=(s.roll, s.roll_part(s.number + 1))),
        "was decided before roll",
    ),
    "action leaf is not an action": (
        lambda s: with_bet(s, action=s.leaf(s.bet_block.header.height, 0)),
        "the action is not in",
    ),
    "action from another block": (
        lambda s: with_bet(s, action=s.bet_part(s.number + 1).action),
        "the action is not in",
    ),
    "receipt from another block": (
        lambda s: with_bet(s, receipt=s.bet_part(s.number + 1).receipt),
        "the receipt is not in",
    ),
    "unknown player without a member leaf": (
        lambda s: with_bet(s, player=9),
        "does not identify player 9$",
    ),
    "first non-genesis slot without a member leaf": (
        lambda s: with_bet(s, player=4),
        "does not identify player 4$",
    ),
    "member leaf of another player": (
        lambda s: with_member_leaves(s, (s.player + 1) % 4),
        "does not identify player",
    ),
    "extra member leaf of another player": (
        lambda s: with_member_leaves(s, s.player, (s.player + 1) % 4),
        "does not identify player",
    ),
    "empty list of member leaves": (with_member_leaves, "does not identify player"),
    "member leaf from another block": (
        lambda s: with_bet(s, identity=(member_leaves(s.replayed_blocks[0].state, (s.player,)),)),
        "^the player: ",
    ),
    "member leaf with changed nickname": (
        changed_nickname,
        "^the player: a member record is not in the state of block",
    ),
    "operation is not a bet": (
        lambda s: with_fields(s.bundle, bet=(s.first_operation,)),
        "the operation for bet 1.0 does not place that bet",
    ),
    "bet placed after the roll": (
        lambda s: with_fields(s.bundle, bet=(s.bet_part(s.number + 1),)),
        "is not on the layout",
    ),
    "bet placed in the block that settled the roll": (
        bet_placed_after_roll_in_same_block,
        "is not on the layout",
    ),
    "bet decided by an earlier roll": (
        lambda s: with_fields(s.bundle, rolls=(s.roll_part(s.number + 1),)),
        "is not on the layout",
    ),
}


NEUTRAL_RESULT = BetResult(0, FIELD.kind, 0, 0, 0, 0, 0, 0, FIELD.kind, 0, 5, 0)


def test_bet_is_decided_by_a_win_a_loss_or_a_push() -> None:
    """A winning bet that stays up may return no chips, because the next vig can use the win."""
    assert not is_decided(NEUTRAL_RESULT)
    for field_name in ("lost", "profit", "returned"):
        assert is_decided(with_fields(NEUTRAL_RESULT, **{field_name: 1}))


@pytest.mark.slow
@pytest.mark.simulation
@pytest.mark.parametrize("name", UNSIGNED_FORGERIES)
def test_proof_with_one_forged_part_is_refuted_with_the_matching_error(
    example: ProofSamples, name: str
) -> None:
    forge, match = UNSIGNED_FORGERIES[name]
    assert_refuted(forge(example), match)


def result_with(**changes: Any) -> Callable[[ProofSamples], tuple[Bundle, bytes]]:
    def forge(example: ProofSamples) -> tuple[Bundle, bytes]:
        content = encode(with_fields(decode_as(example.roll.result.content, RollResult), **changes))
        return with_roll(example, result=with_fields(example.roll.result, content=content)), content

    return forge


def other_outcome(example: ProofSamples) -> int:
    outcome = example.result(example.number).outcome
    return 0 if outcome else 1


def overpaid_bet(example: ProofSamples) -> tuple[Bundle, bytes]:
    first, *others = example.result(example.number).bets
    more = with_fields(first, profit=first.profit + 1, returned=first.returned + 1)
    return result_with(bets=(more, *others))(example)


def other_secrets(example: ProofSamples) -> tuple[Bundle, bytes]:
    item = example.roll_part(example.number + 1).item
    return with_roll(example, item=item), item.content


def session_that_did_not_close(example: ProofSamples) -> tuple[Bundle, bytes]:
    session = with_fields(example.roll.closed.session, index=1)
    return with_game(example, session=session), session.content


def invalid_signature(example: ProofSamples) -> tuple[Bundle, bytes]:
    envelope = bytearray(example.bet.action.content)
    index = envelope.index(parse_envelope(bytes(envelope[1:])).signature)
    envelope[index] ^= 1
    return with_bet(
        example, action=with_fields(example.bet.action, content=bytes(envelope))
    ), bytes(envelope)


def receipts_of(example: ProofSamples) -> ActionReceipts:
    return decode_as(example.bet.receipt.content, ActionReceipts)


def receipt_with(
    change: Callable[[ActionReceipts], ActionReceipts],
) -> Callable[[ProofSamples], tuple[Bundle, bytes]]:
    def forge(example: ProofSamples) -> tuple[Bundle, bytes]:
        content = encode(change(receipts_of(example)))
        return with_bet(example, receipt=with_fields(example.bet.receipt, content=content)), content

    return forge


def nickname_with_newline(example: ProofSamples) -> tuple[Bundle, bytes]:
    """Give a player a name with a newline that imitates a line of `verify` output."""
    leaves = member_leaves(example.bet_block.state, (example.player,))
    [leaf] = leaves.leaves
    content = encode(
        with_fields(decode_as(leaf.content, Member), nickname="eve\nproved  for table friday")
    )
    identity = (with_fields(leaves, leaves=(with_fields(leaf, content=content),)),)
    return with_bet(example, identity=identity), content


def position_past_last_operation(example: ProofSamples) -> tuple[Bundle, bytes]:
    """Point to a position past the action's last operation, and add a receipt for it."""
    leaf = receipts_of(example)
    content = encode(with_fields(leaf, receipts=(*leaf.receipts, *[Receipt(ReceiptCode.DONE)] * 9)))
    bet = with_fields(
        example.bet, position=9, receipt=with_fields(example.bet.receipt, content=content)
    )
    return with_fields(example.bundle, bet=(bet,)), content


SIGNED_FORGERIES: dict[str, tuple[Callable[[ProofSamples], tuple[Bundle, bytes]], str]] = {
    "result with wrong roll number": (result_with(number=77), "the result belongs to another roll"),
    "result with wrong session serial": (
        result_with(serial=77),
        "the result belongs to another roll",
    ),
    "wrong outcome": (
        lambda s: result_with(outcome=other_outcome(s))(s),
        "the opened secrets give the dice",
    ),
    "wrong dice": (result_with(dice=(6, 6)), "the opened secrets give the dice"),
    "wrong seed": (result_with(seed=bytes(32)), "do not give the seed"),
    "no payouts without a failure": (result_with(bets=()), "the payouts of roll"),
    "wrong dice and payouts beside a failure": (
        result_with(dice=(6, 6), failure=RULES_FAILED),
        "the opened secrets give the dice",
    ),
    "payout one chip too high": (overpaid_bet, "the payouts of roll"),
    "wrong board before the roll": (
        result_with(board_before=(77,)),
        "the result belongs to another roll",
    ),
    "wrong board after the roll": (result_with(board=(77,)), "the payouts of roll"),
    "secrets of another roll": (other_secrets, "^the dice: "),
    "session whose betting had not closed": (
        session_that_did_not_close,
        "betting in this session did not close",
    ),
    "session that had ended": (
        lambda s: (with_game(s, session=with_fields(s.roll.closed.session, content=b"")), b""),
        "the session had ended in block",
    ),
    "nickname with a newline": (nickname_with_newline, "^the player: nickname"),
    "invalid action signature": (invalid_signature, "the action was not signed by"),
    "receipt of another action": (
        receipt_with(lambda r: with_fields(r, seq=r.seq + 1)),
        "the receipt belongs to another action",
    ),
    "receipt of another player": (
        receipt_with(lambda r: with_fields(r, player=r.player + 1)),
        "the receipt belongs to another action",
    ),
    "receipt leaf without receipts": (
        receipt_with(lambda r: with_fields(r, receipts=())),
        "the receipt belongs to another action",
    ),
    "receipt leaf for later operations": (
        receipt_with(lambda r: with_fields(r, start=9)),
        "the receipt belongs to another action",
    ),
    "refused bet": (
        receipt_with(
            lambda r: with_fields(r, receipts=(Receipt(ReceiptCode.BLOCK_FULL),) * len(r.receipts))
        ),
        r"the table refused the bet \d+\.\d+ with code",
    ),
    "position past the last operation": (
        position_past_last_operation,
        "the receipt belongs to another action",
    ),
}


@pytest.mark.slow
@pytest.mark.simulation
@pytest.mark.parametrize("name", SIGNED_FORGERIES)
def test_false_data_is_refuted_even_if_a_quorum_signed_it(
    example: ProofSamples, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    forge, match = SIGNED_FORGERIES[name]
    bundle, content = forge(example)
    real_is_under = Leaf.is_in_tree
    monkeypatch.setattr(
        Leaf, "is_in_tree", lambda self, root: self.content == content or real_is_under(self, root)
    )
    assert_refuted(bundle, match)


@pytest.mark.slow
@pytest.mark.simulation
def test_proof_of_a_moved_come_bet_contains_both_of_its_rolls(example: ProofSamples) -> None:
    proved = check_bundle(MAGIC + encode(example.moved), verify)
    assert proved.bet is not None
    first, last = proved.bet.rows
    assert first.left == last.lost + last.returned - last.profit + last.left == 10
    assert proved.bet.net_chips == last.profit - last.lost


@pytest.mark.slow
@pytest.mark.simulation
def test_result_lookup_distinguishes_players_with_the_same_kind_of_bet(
    example: ProofSamples,
) -> None:
    result = example.result(example.number)
    players = [row.player for row in result.bets if BetKey(row.kind, row.number) == FIELD]
    assert len(players) > 1
    for player in players:
        row = find_bet_result(result, player, FIELD)
        assert row is not None
        assert row.player == player


@pytest.mark.slow
@pytest.mark.simulation
def test_bet_proof_uses_only_later_rolls_of_the_same_session(example: ProofSamples) -> None:
    """One bet is placed in a block that settles a roll; one is open while another game rolls."""
    fields = [bet for bet in example.placed if bet.key == FIELD]
    [late] = [bet for bet in fields if bet.id.height == example.late_height]
    open_bet, _ = bets_in_two_sessions(example)
    for placed in (late, open_bet):
        proved = check_bundle(example.prove(placed), verify)
        assert proved.bet is not None
        assert proved.bet.id.height == placed.id.height < proved.rolls[0].height
        assert proved.rolls[0].result.session == 0


def with_params(example: ProofSamples, **params: Any) -> Table:
    """Return a new table whose members accepted these parameters."""
    old = decode_params(example.table.descriptor.params)
    return build_signed_table(ExampleTable().keys, encode(with_fields(old, **params)))


@pytest.mark.slow
@pytest.mark.simulation
def test_invalid_table_parameters_refute_proofs_and_audits(
    example: ProofSamples, tmp_path: Path
) -> None:
    table = with_params(example, betting_min_ms=9, betting_max_ms=8)
    bundle = with_fields(example.bundle, descriptor=table.descriptor, accepts=table.accepts)
    with pytest.raises(RefutedError, match="betting_max_ms is 8"):
        check_bundle(MAGIC + encode(bundle), verify)
    with pytest.raises(RefutedError, match="betting_max_ms is 8"):
        audit_data_dir(write_data_dir(tmp_path / "node", table), None)


@pytest.mark.slow
@pytest.mark.simulation
@pytest.mark.parametrize(
    ("rules", "reason"),
    [
        (b"\xff", "the rules of the table cannot be read: "),
        (encode((77, b"")), "does not support game number 77"),
    ],
)
def test_unsupported_game_does_not_hide_that_the_blocks_are_from_another_table(
    example: ProofSamples, rules: bytes, reason: str
) -> None:
    table = with_params(example, rules=rules)
    assert reason in missing_rules(table.descriptor)
    bundle = with_fields(example.bundle, descriptor=table.descriptor, accepts=table.accepts)
    with pytest.raises(RefutedError, match="invalid seal of epoch 0"):
        check_bundle(MAGIC + encode(bundle), verify)


@pytest.mark.slow
@pytest.mark.simulation
def test_malformed_table_parameters_do_not_hide_that_nobody_signed_them(
    example: ProofSamples,
) -> None:
    descriptor = with_fields(example.bundle.descriptor, params=b"\x01")
    assert missing_rules(descriptor).startswith("the table parameters cannot be read: ")
    with pytest.raises(RefutedError, match="has an invalid signature"):
        check_bundle(MAGIC + encode(with_fields(example.bundle, descriptor=descriptor)), verify)


@pytest.mark.slow
@pytest.mark.simulation
@pytest.mark.parametrize("magic", [b"", b"bitcraps proof 4\n", b"bitcraps proof 6\n"])
def test_proof_of_another_format_version_is_inconclusive(
    example: ProofSamples, magic: bytes
) -> None:
    with pytest.raises(MissingError, match="its format version is not 5"):
        check_bundle(magic + encode(example.bundle), verify)


def bet_of_unknown_kind(example: ProofSamples) -> tuple[Bundle, bytes]:
    """Put a bet of an unknown kind on the layout."""
    seats = list(example.roll.closed.seats)
    index = next(index for index, seat in enumerate(seats) if seat)
    *fields, (bet, *others) = items_of(seats[index])
    seats[index] = encode([*fields, [[99, *items_of(encode(bet))[1:]], *others]])
    game = example.roll.closed
    content = game.session.content.replace(merkle_root(game.seats), merkle_root(tuple(seats)))
    session = with_fields(game.session, content=content)
    return with_game(example, session=session, seats=tuple(seats)), content


def items_of(data: bytes) -> list[Any]:
    items = decode(data)
    assert isinstance(items, list)
    return items


@pytest.mark.slow
@pytest.mark.simulation
def test_signed_impossible_game_state_is_reported_without_a_crash(
    example: ProofSamples, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The creator of a fake table holds all its keys and can sign any state."""
    bundle, content = bet_of_unknown_kind(example)
    real_is_under = Leaf.is_in_tree
    monkeypatch.setattr(
        Leaf, "is_in_tree", lambda self, root: self.content == content or real_is_under(self, root)
    )
    with pytest.raises(RefutedError, match="the rules cannot produce the board or bets"):
        check_bundle(MAGIC + encode(bundle), verify)


# Random mutations.


def assert_rejected_or_true(example: ProofSamples, data: bytes) -> None:
    """Assert that a bundle is either rejected or proves only true facts about this table."""
    proved = result_or_none(lambda: check_bundle(data, verify))
    if proved is not None:
        assert proved.table == without_addresses(example.table)
        assert all(roll.result in example.cluster.rolls for roll in proved.rolls)
        assert proved.bet in (None, *example.bets)


def result_or_none[T](check: Callable[[], T]) -> T | None:
    """Return the result of `check`, or None if it fails with a one-line error message."""
    message = ""
    try:
        return check()
    except (RefutedError, MissingError) as error:
        message = str(error)
    assert message
    assert "\n" not in message
    return None


def without_addresses(table: Table) -> Table:
    return Table(table.descriptor, table.accepts, ((),) * len(table.addresses))


@pytest.mark.slow
@pytest.mark.simulation
@settings(max_examples=60, deadline=None)
@given(cut=st.tuples(st.integers(0), st.integers(0), st.integers(0, 9)), bits=st.binary(max_size=3))
def test_mutated_proof_bytes_never_prove_a_false_fact(
    example: ProofSamples, cut: tuple[int, int, int], bits: bytes
) -> None:
    data, other = example.proofs
    first, index, length = cut[0] % len(data), cut[1] % len(other), cut[2]
    assert_rejected_or_true(example, data[:first] + bits + data[first + len(bits) :])
    assert_rejected_or_true(
        example, data[:first] + other[index : index + length] + data[first + length :]
    )
    assert_rejected_or_true(example, data[:first] + other[first:])
    assert_rejected_or_true(example, data[:first])


def mutate(draw: st.DrawFn, value: Any, other: Any) -> Any:
    """Return `value` with one nested item mutated, or replaced by that of another proof."""
    if isinstance(value, list | tuple) and value and draw(st.integers(0, 9)):
        items, index = list(value), draw(st.integers(0, len(value) - 1))
        match draw(st.sampled_from(("in", "in", "in", "in", "drop", "twice"))):
            case "drop":
                del items[index]
            case "twice":
                items.insert(index, items[index])
            case _:
                same = (
                    other[index] if isinstance(other, list | tuple) and index < len(other) else ()
                )
                items[index] = mutate(draw, items[index], same)
        return items
    if isinstance(value, bytes) and value and draw(st.booleans()):
        index = draw(st.integers(0, len(value) - 1))
        return (
            value[:index]
            + bytes([value[index] ^ 1 << draw(st.integers(0, 7))])
            + value[index + 1 :]
        )
    if isinstance(value, int) and draw(st.booleans()):
        return draw(st.sampled_from((0, value + 1, max(value - 1, 0), 2**63 - 1)))
    return draw(st.sampled_from((other, 0, b"", bytes(32), ())))


@pytest.mark.slow
@pytest.mark.simulation
@settings(max_examples=200, deadline=None)
@given(choices=st.data())
def test_mutated_proof_field_never_proves_a_false_fact(
    example: ProofSamples, choices: st.DataObject
) -> None:
    data, other = (decode(proof[len(MAGIC) :]) for proof in example.proofs)
    assert_rejected_or_true(
        example, MAGIC + encode(choices.draw(st.composite(mutate)(data, other)))
    )


def audit_or_none(root: Path) -> AuditResult | None:
    """Audit a data directory and return the result, or None if the audit fails."""
    result = result_or_none(lambda: audit_data_dir(root, None))
    return None if result is None else replace(result, signatures=0)


@pytest.fixture(scope="module")
def intact_dir(example: ProofSamples, tmp_path_factory: pytest.TempPathFactory) -> Path:
    root = tmp_path_factory.mktemp("whole") / "node"
    return example.cluster.write(root)


@pytest.fixture(scope="module")
def expected_audit(intact_dir: Path) -> AuditResult | None:
    return audit_or_none(intact_dir)


@pytest.mark.slow
@pytest.mark.simulation
@settings(max_examples=10, deadline=None)
@given(choices=st.data())
def test_audit_of_a_mutated_store_either_fails_or_gives_the_original_result(
    example: ProofSamples, expected_audit: AuditResult | None, choices: st.DataObject
) -> None:
    records = list(example.cluster.records)
    kind = choices.draw(st.sampled_from(CHAIN_RECORDS))
    indices = [index for index, record in enumerate(records) if isinstance(record, kind)]
    index, other = (choices.draw(st.sampled_from(indices)) for _ in range(2))
    names = [n for n in kind.__struct_fields__ if isinstance(getattr(records[index], n), bytes)]
    name = choices.draw(st.sampled_from(names))
    value = getattr(records[index], name), getattr(records[other], name)
    changed = choices.draw(st.composite(mutate)(*value))
    records[index] = with_fields(
        records[index], **{name: changed if isinstance(changed, bytes) else b""}
    )
    with tempfile.TemporaryDirectory() as root:
        try:
            data_dir = example.cluster.write(Path(root) / "node", records)
        except AssertionError, DecodeError:
            return  # The store refuses to write such a record.
        assert audit_or_none(data_dir) in (None, expected_audit)


@pytest.mark.slow
@pytest.mark.simulation
@pytest.mark.parametrize(
    ("kind", "field", "value"),
    [
        (VoteLogged, "epoch", "one"),
        (BlockLogged, "header", 1),
        (BlockLogged, "body", "text"),
        (FinalLogged, "certificate", 1.5),
        (RollLogged, "proof", None),
        (SnapshotLogged, "state", 1),
        (SealLogged, "certificate", "text"),
    ],
)
def test_store_value_of_wrong_type_is_reported_as_corrupt_despite_valid_checksum(
    example: ProofSamples, tmp_path: Path, kind: type[LogRecord], field: str, value: object
) -> None:
    """SQLite accepts any type in any column, and a forger can recompute the row checksums."""
    records = list(example.cluster.records)
    index = max(index for index, record in enumerate(records) if isinstance(record, kind))
    records[index] = with_fields(records[index], **{field: value})
    with pytest.raises(MissingError, match="a value of the wrong type"):
        audit_data_dir(example.cluster.write(tmp_path / "node", records), None)


@pytest.mark.slow
@pytest.mark.simulation
@pytest.mark.parametrize(
    ("seal", "match"), [(1 << 40, "the meta row seal"), (b"short", "its manifest has 5 bytes")]
)
def test_malformed_store_checksum_is_reported_as_corrupt(
    intact_dir: Path, tmp_path: Path, seal: Any, match: str
) -> None:
    root = tmp_path / "node"
    shutil.copytree(intact_dir, root)
    with closing(sqlite3.connect(table_root(root) / STORE_FILE)) as db:
        _put_meta(db, "seal", seal)
        db.commit()
    with pytest.raises(MissingError, match=match):
        audit_data_dir(root, None)


@pytest.mark.slow
@pytest.mark.simulation
def test_newest_block_with_malformed_header_is_reported_as_unreadable(
    example: ProofSamples, tmp_path: Path
) -> None:
    records = list(example.cluster.records)
    [newest] = [record.hash for record in records if isinstance(record, FinalLogged)][-1:]
    [index] = [
        index
        for index, record in enumerate(records)
        if isinstance(record, BlockLogged) and record.hash == newest
    ]
    records[index] = with_fields(records[index], header=b"\x80")
    with pytest.raises(MissingError, match=r"the final block at height \d+ cannot be read"):
        audit_data_dir(example.cluster.write(tmp_path / "node", records), None)


@pytest.mark.slow
@pytest.mark.simulation
@settings(max_examples=40, deadline=None)
@given(position=st.integers(0), bit=st.integers(0, 7), cut=st.integers(0, 3))
def test_corrupted_store_file_never_changes_a_successful_audit_result(
    intact_dir: Path, expected_audit: AuditResult | None, position: int, bit: int, cut: int
) -> None:
    data = bytearray((table_root(intact_dir) / STORE_FILE).read_bytes())
    index = position % len(data)
    data[index] ^= 1 << bit
    with tempfile.TemporaryDirectory() as root:
        data_dir = Path(root) / "node"
        shutil.copytree(intact_dir, data_dir)
        (table_root(data_dir) / STORE_FILE).write_bytes(data if cut else data[:index])
        assert audit_or_none(data_dir) in (None, expected_audit)


@pytest.mark.slow
@pytest.mark.simulation
def test_audit_is_inconclusive_if_a_stored_roll_is_missing(
    example: ProofSamples, tmp_path: Path
) -> None:
    records = list(example.cluster.records)
    records.remove(next(record for record in records if isinstance(record, RollLogged)))
    with pytest.raises(MissingError, match="1 stored rolls are missing"):
        audit_data_dir(example.cluster.write(tmp_path / "node", records), None)


@pytest.mark.slow
@pytest.mark.simulation
def test_audit_refutes_a_store_that_belongs_to_another_table(
    example: ProofSamples, tmp_path: Path
) -> None:
    root = write_data_dir(tmp_path / "node", example.table, chain_id=bytes(32))
    with pytest.raises(RefutedError, match=f"^the store belongs to table {bytes(32).hex()}"):
        audit_data_dir(root, None)


@pytest.mark.slow
def test_proof_file_over_the_size_limit_is_rejected_before_parsing(tmp_path: Path) -> None:
    path = tmp_path / "long.proof"
    path.write_bytes(MAGIC + bytes(BUNDLE_BYTES_MAX))
    with pytest.raises(MissingError, match="is longer than 8388608 bytes"):
        audit_file(path, None)
    path.write_bytes(MAGIC + bytes(BUNDLE_BYTES_MAX - len(MAGIC)))
    with pytest.raises(MissingError, match="truncated or corrupt"):
        audit_file(path, None)


@pytest.mark.slow
@pytest.mark.simulation
def test_status_of_a_store_with_forged_blocks_fails_in_one_line(
    example: ProofSamples, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    records = [
        with_fields(record, body=b"\x80") if isinstance(record, BlockLogged) else record
        for record in example.cluster.records
        if isinstance(record, BlockLogged | FinalLogged)
    ]
    root = example.cluster.write(tmp_path / "node", records)
    assert run_command(["status", "--data", str(root)]) == 1
    assert "store.db is damaged: " in capsys.readouterr().err


def _vote(kind: int, digest: bytes = bytes(32)) -> VoteLogged:
    return VoteLogged(kind=kind, epoch=0, view=999, digest=digest, envelope=b"")


@pytest.mark.slow
@pytest.mark.simulation
@pytest.mark.parametrize(
    ("forge", "problem"),
    [
        (lambda _, records: [*records, _vote(7)], "unknown kind"),
        (lambda _, records: [*records, _vote(1)], "lacks the block voted for"),
        (
            lambda first, records: [
                with_fields(r, header=first.header.replace(items_of(first.header)[7], bytes(32)))
                if r is first
                else r
                for r in records
            ],
            "has the wrong parent",
        ),
        (
            lambda _, records: [*records, RollLogged(session=-1, number=1, height=1, proof=b"")],
            "a negative number",
        ),
    ],
)
def test_status_names_the_impossible_record_in_a_store(
    example: ProofSamples,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    forge: Callable[[BlockLogged, list[LogRecord]], list[LogRecord]],
    problem: str,
) -> None:
    records: list[LogRecord] = [
        record
        for record in example.cluster.records
        if isinstance(record, BlockLogged | FinalLogged) and record.height <= 2
    ]
    root = example.cluster.write(tmp_path / "node", forge(records[0], records))  # type: ignore[arg-type]
    assert run_command(["status", "--data", str(root)]) == 1
    assert problem in capsys.readouterr().err


@pytest.mark.slow
@pytest.mark.simulation
def test_journal_without_a_final_block_is_refused(example: ProofSamples) -> None:
    finals = [record for record in example.cluster.records if isinstance(record, FinalLogged)]
    with pytest.raises(DecodeError, match="lacks the final block at height 1"):
        Replica(replica_setup(example.table, Keys(bytes(32))), Recovered.of(finals))


def test_bug_in_a_check_is_not_reported_as_damaged_data() -> None:
    with pytest.raises(KeyError):
        _run_check(lambda: dict[str, dict[str, object]]()["missing"])


def test_forged_certificate_of_a_seal_is_inconclusive() -> None:
    zero = bytes(32)
    seal = Header(1, zero, 0, 1, 1, 1, 0, zero, 0, BlockFlag.SEAL, zero, zero, zero)
    chain = StoredChain(
        newest=1,
        final={1: FinalBlock(b"seal", encode(seal), b"", b"")}.get,
        block=lambda _hash: None,  # the finalized tail block is missing
        seals={0: encode(Certificate(3, 0, 1, zero, b"\x01", (bytes(64),)))},
    )
    assert finality_of(chain, 1) is None
    malformed = replace(chain, seals={0: b"\x80"})
    assert _run_check(lambda: {"proof": finality_of(malformed, 1)})[0] == EXIT_INCONCLUSIVE
