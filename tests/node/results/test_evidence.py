"""A result's evidence proves its summary, and settles a pending roll exactly as the chain does."""

import itertools
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import pytest
from msgspec.structs import replace

from consensus.beacon.block_items import Settle
from consensus.crypto.signing import Domain, parse_envelope, sign_envelope, verify
from consensus.encoding import DecodeError, decode, decode_as, digest, encode
from consensus.protocol.effects import NOTHING_RECOVERED, Recovered
from consensus.protocol.messages import Certificate
from consensus.vss.dealing import DealHeader, HeldShares, parse_plaintext
from consensus.vss.reveal import RevealPayload
from node.game.receipts import RollResult
from node.game.seat import parse_seat
from node.game.session import GameSession
from node.game.state import GameState
from node.replica.membership import SetVote
from node.replica.state import Snapshot, decode_snapshot
from node.results import evidence as evidence_module
from node.results.evidence import (
    ProvedState,
    ResultEvidence,
    _settles,
    merge_result,
    read_evidence,
    result_of,
    settle_offline,
    verify_result,
)
from node.results.summary import Match, Result, Status, Summary
from tests.node.results.stalled_tables import ResultTable
from tests.wire.cddl import matches_rule

pytestmark = [pytest.mark.simulation, pytest.mark.slow]

WITHHOLDER = 2


@dataclass(frozen=True)
class Withheld:
    """A table of three in its second epoch, at which the reveals of a roll were withheld.

    Attributes:
        earlier: A result from before the roll was closed.
        stalled: The result of each node while the roll was pending.
        roll: The roll as the chain settled it afterwards.
        settled: The summary of the chain after that.
    """

    table: ResultTable
    genesis: Result
    sealed: Result
    earlier: Result
    stalled: list[Result]
    roll: RollResult
    settled: Summary


@pytest.fixture(scope="module")
def withheld() -> Withheld:
    table = ResultTable(4)
    genesis = table.result(0)
    table.change_vote(3, 0)
    sealed = table.result(0)
    table.play(3, 120_000)
    earlier = table.result(WITHHOLDER)
    table.stall()
    stalled = [table.result(host) for host in range(3)]
    table.resume()
    settled = table.result(0).summary
    return Withheld(table, genesis, sealed, earlier, stalled, table.rolls[-1], settled)


def evidence_of(result: Result) -> ResultEvidence:
    return decode_as(result.evidence, ResultEvidence)


def with_evidence(result: Result, **changes: Any) -> Result:
    return replace(result, evidence=encode(replace(evidence_of(result), **changes)))


def rolls_of(result: Result) -> tuple[RollResult, ...]:
    return settle_offline(read_evidence(result.evidence, verify))[1]


def money(summary: Summary) -> object:
    return summary.players, summary.bank_closing, summary.on_hold, summary.status


def holders(result: Result) -> set[int]:
    return {share.holder for known in evidence_of(result).shares for share in known.proven}


def as_observer(received: Result, stored: Result | None = None) -> Result | str:
    """Merge two results at a node that was not at the table."""
    proved = verify_result(received, verify)
    assert isinstance(proved, ProvedState), proved
    return merge_result(proved, stored, bytes(32), lambda: pytest.fail("the journal was read"))


def merged(*results: Result) -> Result:
    stored = None
    for result in results:
        outcome = as_observer(result, stored)
        assert isinstance(outcome, Result), outcome
        stored = outcome
    assert stored is not None
    return stored


def test_results_at_genesis_at_a_seal_and_in_a_later_epoch_verify(withheld: Withheld) -> None:
    results = withheld.genesis, withheld.sealed, withheld.earlier
    assert [merged(result) for result in results] == [*results]
    assert [len(read_evidence(r.evidence, verify).seals) for r in results] == [0, 1, 1]
    assert [len(evidence_of(result).epochs) for result in results] == [0, 0, 1]


def test_forged_summary_is_refused(withheld: Withheld) -> None:
    result, summary = withheld.earlier, withheld.earlier.summary
    first, second, *others = summary.players
    theft = replace(first, stack=first.stack + 1), replace(second, stack=second.stack - 1), *others
    for changes in (
        {"players": theft},
        {"height": summary.height + 1},
        {"group": b"another group id"},
        {"chain_id": bytes(32)},
        {"status": Status.ENDED},
    ):
        forged = replace(result, summary=replace(summary, **changes))
        assert verify_result(forged, verify) == "the summary does not follow from the evidence"


def test_forged_evidence_is_refused(withheld: Withheld) -> None:
    result, evidence = withheld.earlier, evidence_of(withheld.earlier)
    [block], snapshot = evidence.block, decode_as(evidence.snapshot, Snapshot)
    first, second, *others = snapshot.game.accounts
    swapped = replace(snapshot, game=replace(snapshot.game, accounts=(second, first, *others)))
    certificate = decode_as(block.certificate, Certificate)
    unsigned = replace(certificate, signatures=(bytes(64),) * len(certificate.signatures))
    forgeries: list[tuple[dict[str, Any], str]] = [
        ({"snapshot": encode(swapped)}, "is not the state after block"),
        ({"snapshot": evidence_of(withheld.stalled[0]).snapshot}, "is not the state after block"),
        ({"block": (replace(block, certificate=encode(unsigned)),)}, "is not final"),
        ({"block": (), "epochs": ()}, "the start is not the one"),
        ({"block": (), "snapshot": b""}, "but no block"),
        ({"epochs": ()}, "belongs to epoch 1"),
        ({"epochs": evidence.epochs * 2}, "invalid seal"),
        ({"accepts": evidence.accepts[::-1]}, "invalid signature"),
        ({"descriptor": replace(evidence.descriptor, name="other")}, "invalid signature"),
    ]
    for changes, problem in forgeries:
        assert problem in str(verify_result(with_evidence(result, **changes), verify)), changes
    for forged in replace(result, match=Match.FINISHED), replace(result, origins=((bytes(32), 1),)):
        assert "does not follow" in str(verify_result(forged, verify))
    for length in range(0, len(result.evidence), 97):
        truncated = replace(result, evidence=result.evidence[:length])
        assert "invalid evidence" in str(verify_result(truncated, verify))


def test_snapshot_with_bytes_that_the_root_does_not_cover_is_refused(withheld: Withheld) -> None:
    result = withheld.stalled[0]
    snapshot = decode_as(evidence_of(result).snapshot, Snapshot)
    padded = with_evidence(result, snapshot=encode(replace(snapshot, closed=snapshot.closed * 2)))
    assert "is not the state after block" in str(verify_result(padded, verify))


def test_earlier_block_never_replaces_a_later_one(withheld: Withheld) -> None:
    results = withheld.genesis, withheld.sealed, withheld.earlier, withheld.stalled[0]
    for order in itertools.permutations(results, 2):
        assert merged(*order) == max(order, key=lambda result: result.summary.height)


def test_evidence_has_only_this_nodes_shares_of_the_closed_roll(withheld: Withheld) -> None:
    result, recovered = withheld.stalled[0], withheld.table.network.hosts[0].disk.load()
    beacon = read_evidence(result.evidence, verify).state.beacon
    [roll] = beacon.pending
    holder = min(holders(result))
    found = set()
    for record in recovered.shares:
        header = decode_as(parse_envelope(record.deal).payload, DealHeader)
        held = parse_plaintext(header, holder, 3, record.shares)
        assert isinstance(held, HeldShares)
        assert not any(share in withheld.earlier.evidence for share in held.shares)
        found |= {
            (record.dealer, record.batch, index)
            for index, share in enumerate(held.shares)
            if share in result.evidence
        }
    assert found == {(secret.dealer, secret.batch, secret.index) for secret in roll.positions}


def test_roll_stays_on_hold_until_the_withholder_arrives(withheld: Withheld) -> None:
    table, stalled = withheld.table, withheld.stalled
    present = table.receive(0, stalled[1], stalled[0])
    assert (present.summary.status, len(holders(present))) == (Status.ROLL_PENDING, 2)
    assert present.summary.on_hold > 0
    for provisional, final in zip(present.summary.players, withheld.settled.players, strict=True):
        assert provisional.stack <= final.stack
    # The withholder's node has a result from before the close, and its shares only on its disk.
    arrived = table.receive(WITHHOLDER, present, withheld.earlier)
    for result in (arrived, table.receive(0, arrived, present)):
        assert rolls_of(result) == (withheld.roll,)
        assert money(result.summary) == money(withheld.settled)


def test_shares_merge_in_any_order_and_a_settled_roll_stays_settled(withheld: Withheld) -> None:
    for order in itertools.permutations(withheld.stalled):
        result = merged(*order)
        assert rolls_of(result) == (withheld.roll,)
        assert merged(result, order[0]) == merged(order[0], result) == result


def test_false_shares_and_settlements_are_dropped(withheld: Withheld) -> None:
    present = merged(*withheld.stalled[:2])
    [known] = evidence_of(withheld.stalled[WITHHOLDER]).shares
    [true] = evidence_of(merged(*withheld.stalled)).shares
    settle = decode_as(true.settle, Settle)
    false_share = digest("false", b"")[:31].rjust(32, b"\0")
    for false in (
        replace(known, proven=tuple(replace(share, value=false_share) for share in known.proven)),
        replace(known, proven=tuple(replace(share, secret=99) for share in known.proven)),
        replace(known, proven=tuple(replace(share, holder=99) for share in known.proven)),
        replace(known, proven=(), reveals=(b"no envelope",)),
        replace(known, close_hash=bytes(32)),
        replace(true, settle=encode(replace(settle, openings=settle.openings[::-1]))),
    ):
        assert merged(present, with_evidence(withheld.stalled[0], shares=(false,))) == present


def test_settlement_counts_only_for_the_roll_that_it_settles(withheld: Withheld) -> None:
    proved = read_evidence(merged(*withheld.stalled).evidence, verify)
    (roll,), (shares,) = proved.pending_rolls(), proved.evidence.shares
    assert _settles(proved.state.beacon, roll, shares.settle)
    assert not _settles(proved.state.beacon, replace(roll, roll=roll.roll + 1), shares.settle)


def signed_reveal(withheld: Withheld, change: Callable[[RevealPayload], RevealPayload]) -> bytes:
    """Return the withholder's reveal without paths, after `change`."""
    result = withheld.stalled[WITHHOLDER]
    beacon = read_evidence(result.evidence, verify).state.beacon
    [known], [roll] = evidence_of(result).shares, beacon.pending
    secrets = [(p.dealer, p.batch, p.index, beacon.dealing_at(p).root) for p in roll.positions]
    shares = tuple(share.value for share in known.proven)
    payload = RevealPayload(
        1, roll.roll, known.close_hash, digest("reveal", encode(secrets)), shares
    )
    keys = withheld.table.replicas[WITHHOLDER]._epoch.voting_keys
    assert keys is not None
    return sign_envelope(
        keys.signer, Domain.REVEAL, result.summary.chain_id, encode(change(payload))
    )


def with_reveal(result: Result, reveal: bytes) -> Result:
    [known] = evidence_of(result).shares
    proved = read_evidence(result.evidence, verify)
    return result_of(proved.with_shares([replace(known, reveals=(reveal,))]))


def test_signed_reveal_without_paths_helps_to_settle_the_roll(withheld: Withheld) -> None:
    reveal = signed_reveal(withheld, lambda payload: payload)
    first, second, _ = withheld.stalled
    assert rolls_of(merged(with_reveal(first, reveal), second)) == (withheld.roll,)
    for invalid in (
        reveal[:-1] + bytes((reveal[-1] ^ 1,)),
        reveal.replace(parse_envelope(reveal).kid, bytes(len(parse_envelope(reveal).kid))),
        signed_reveal(withheld, lambda payload: replace(payload, close_hash=bytes(32))),
    ):
        assert with_reveal(first, invalid) == first


def test_false_reveal_changes_no_dice_and_does_not_block_the_true_shares(
    withheld: Withheld,
) -> None:
    false = signed_reveal(withheld, lambda payload: replace(payload, shares=payload.shares[::-1]))
    first, second, third = withheld.stalled
    poisoned = merged(with_reveal(first, false), second)
    assert poisoned.summary.status == Status.ROLL_PENDING
    assert rolls_of(merged(poisoned, third)) == (withheld.roll,)


def test_result_keeps_the_reveals_that_the_node_received() -> None:
    table = ResultTable(3)
    table.stall(lambda sender, receiver: (sender, receiver) != (2, 0))
    result = merged(table.result(0), table.result(1))
    table.resume()
    assert rolls_of(result) == (table.rolls[-1],)


def test_false_dealing_is_settled_with_the_dice_of_the_chain() -> None:
    table = ResultTable(4, "false-dealer")
    table.stall()
    result = merged(*(table.result(host) for host in range(3)))
    table.resume()
    [known] = evidence_of(result).shares
    assert any(opening.fault for opening in decode_as(known.settle, Settle).openings)
    assert rolls_of(result) == (table.rolls[-1],)


def test_node_reveals_nothing_on_a_branch_that_its_journal_does_not_have(
    withheld: Withheld,
) -> None:
    """The validators of epoch 0 can sign another epoch 1, in which any roll is closed."""
    table, proved = withheld.table, read_evidence(withheld.stalled[0].evidence, verify)
    journal = table.network.hosts[1].disk.load()
    other_seals = tuple(replace(seal, hash=bytes(32)) for seal in journal.seals)

    def revealed_by(recovered: Recovered) -> int:
        result = merge_result(proved, None, table.identity_of(1), lambda: recovered)
        assert isinstance(result, Result)
        return len(holders(result))

    assert revealed_by(journal) == 2
    assert revealed_by(replace(journal, seals=other_seals)) == 1
    assert revealed_by(NOTHING_RECOVERED) == 1


@pytest.fixture(scope="module")
def first_epoch() -> ResultTable:
    """A table of three that has stalled in its first epoch, for which its founders can sign."""
    table = ResultTable(3)
    table.play(1, 120_000)
    table.stall()
    return table


def forged_branch(table: ResultTable, height: int, claimed: int = 0, **changes: Any) -> Result:
    state = read_evidence(table.result(0).evidence, verify).state
    return table.forge(replace(state, **changes), height, claimed)


def test_branch_signed_by_former_validators_replaces_nothing(withheld: Withheld) -> None:
    forged = withheld.table.forge(read_evidence(withheld.genesis.evidence, verify).state, 1_000_000)
    assert "conflicts with block" in str(as_observer(forged, withheld.earlier))


def test_former_validators_cannot_sign_a_roll_of_a_later_epoch_to_get_its_shares(
    withheld: Withheld,
) -> None:
    later = read_evidence(withheld.stalled[0].evidence, verify).state
    assert "is false" in str(verify_result(withheld.table.forge(later, 1_000_000), verify))


def test_two_states_at_one_height_conflict(first_epoch: ResultTable) -> None:
    position = first_epoch.replicas[0].final.position
    later = replace(position, time_ms=position.time_ms + 1)
    first, second = forged_branch(first_epoch, 50), forged_branch(first_epoch, 50, position=later)
    assert "conflicts with block" in str(as_observer(first, second))


def test_signed_state_that_the_rules_cannot_produce_is_refused(first_epoch: ResultTable) -> None:
    beacon = first_epoch.replicas[0].final.beacon
    [roll] = beacon.pending
    unknown = replace(roll.positions[0], batch=99)
    for pending, problem in (
        ((roll,) * 65, "length <= 64"),
        ((replace(roll, positions=(unknown,)),), "has no dealing"),
    ):
        forged = type(beacon).from_leaves(beacon.context, beacon.leaves())
        forged.pending = pending
        assert problem in str(verify_result(forged_branch(first_epoch, 50, beacon=forged), verify))
    too_high = forged_branch(first_epoch, 50, claimed=60)
    assert "not at the height" in str(verify_result(too_high, verify))


def changed(value: Any, path: tuple[int, ...], change: Callable[[Any], object]) -> object:
    """Apply `change` to the item at `path` in nested arrays, which may be encoded."""
    if not path:
        return change(value)
    items: Any = decode(value) if isinstance(value, bytes) else list(value)
    items[path[0]] = changed(items[path[0]], path[1:], change)
    return encode(items) if isinstance(value, bytes) else items


@pytest.mark.parametrize(
    ("path", "change", "problem"),
    [
        ((1,), lambda _closed: [], "pending rolls do not match"),
        ((1, 0, 0), lambda roll: roll + 1, "pending rolls do not match"),
        ((1, 0, 1), lambda _sessions: [7], "pending rolls do not match"),
        ((2, 1, 0, -3), lambda _history: b"x", "a roll history has 1 bytes"),
        ((2, 2, 0, 0, 3), lambda _board: [], "the rules cannot produce"),
        ((2, 2, 0, 1, 0, 0), lambda _player: 99, "has no account"),
        ((3,), lambda leaves: [*leaves[:-1], *leaves], "accounts for"),
        ((3, 0, 1), lambda _nickname: "\x1b[2J", "nickname"),
        ((3, -1, 2), lambda _slots: [], "not distinct members"),
        ((3, -1, 2), lambda slots: [*slots, 99], "not distinct members"),
        ((3, -1, 2), lambda slots: [*slots, slots[-1]], "not distinct members"),
        ((3, -1, 2), lambda slots: slots[::-1], "not distinct members"),
    ],
)
def test_snapshot_whose_parts_do_not_fit_together_is_refused(
    withheld: Withheld, path: tuple[int, ...], change: Callable[[Any], object], problem: str
) -> None:
    snapshot = changed(evidence_of(withheld.stalled[0]).snapshot, path, change)
    assert isinstance(snapshot, bytes)
    with pytest.raises(DecodeError, match=problem):
        decode_snapshot(snapshot, withheld.table.context)


def test_bug_while_verifying_a_result_is_logged_and_does_not_crash_the_node(
    withheld: Withheld, caplog: pytest.LogCaptureFixture
) -> None:
    def failing_verify(*_: object) -> bool:
        raise KeyError

    assert "a bug" in str(verify_result(withheld.stalled[0], failing_verify))
    assert "KeyError" in caplog.text


def with_game(table: ResultTable, change: Callable[[GameState, GameSession], object]) -> Result:
    """Return the stalled result, signed again after `change` has edited its game and session."""
    stalled = table.result(0)
    state = read_evidence(stalled.evidence, verify).state
    change(state.game, next(filter(None, state.game.sessions)))
    # Decoding rebuilds the Merkle trees, so that the root covers the change.
    game = GameState.from_leaves(table.params, state.game.leaves())
    closed = dict.fromkeys(state.closed, tuple(range(len(game.sessions))))
    return table.forge(replace(state, game=game, closed=closed), 50, summary=stalled.summary)


def test_signed_state_that_would_take_long_or_fill_the_caches_is_refused(
    first_epoch: ResultTable, monkeypatch: pytest.MonkeyPatch
) -> None:
    def set_point(_game: GameState, session: GameSession) -> None:
        session.board = (77, *session.board[1:])

    stalled = first_epoch.result(0)
    with monkeypatch.context() as patch:  # A valid state above the real limits is slow to build.
        patch.setattr(evidence_module, "WORK_MAX", 0)
        patch.setattr(evidence_module, "WORK_PER_MEMBER", 12)
        assert "units of work" in str(verify_result(stalled, verify))
    with pytest.raises(DecodeError, match="the rules cannot produce"):
        with_game(first_epoch, set_point)
    with pytest.raises(DecodeError):
        parse_seat(encode((0, 0, 0, 0, 0, ((1, 0, 10, 1, 77, 0),))))


def test_result_of_an_ended_table_verifies_and_no_later_block_replaces_it() -> None:
    table = ResultTable(2)
    table.play(1, 120_000)
    table.submit_and_wait(1, SetVote(0))
    table.network.run(table.network.now_ms + 60_000)
    ended = merged(table.result(0), table.result(1))
    assert ended.summary.status == Status.ENDED
    later = table.forge(ResultTable(2).proved(0).state, 1_000_000)
    assert "conflicts with block" in str(as_observer(later, ended))


def test_evidence_matches_its_schema(withheld: Withheld) -> None:
    assert matches_rule("result-evidence", withheld.stalled[0].evidence)
