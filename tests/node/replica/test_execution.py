"""Building blocks within their limits, and rejecting invalid blocks (PROTOCOL 12.1)."""

from collections.abc import Callable

import pytest
from msgspec.structs import replace

from consensus.crypto.merkle import merkle_root
from consensus.crypto.signing import Domain, key_id, sign_envelope, verify
from consensus.encoding import digest, encode
from consensus.evidence import ITEM_EVIDENCE, build_evidence
from consensus.protocol.messages import (
    BODY_BYTES_MAX,
    BlockFlag,
    Header,
    VoteKind,
    vote_payload,
)
from node.game.operations import (
    CreateSession,
    PlaceBet,
    Ready,
    Rebuy,
    Roll,
    SetPaused,
    Sit,
    TakeDown,
)
from node.game.params import CHIPS_MAX, OPENING_STACK_MAX, GameParams, JoinRule
from node.game.pause import HEARTBEAT_MS
from node.game.players import BURST_ALLOWANCE_MS
from node.game.receipts import ReceiptCode
from node.game.session import Phase
from node.replica import block_space, mempool
from node.replica.batch_wait import BATCH_WAIT_DELTAS, BUSY_STREAK
from node.replica.execution import MEMBER_OPERATIONS_MAX, SYSTEM_ITEMS_MAX, Execution, _Transition
from node.replica.membership import (
    EPOCH_MS_MIN,
    Admit,
    EndGame,
    Remove,
    ReportAbsent,
    SetVote,
    request_id,
    verify_join_request,
)
from node.replica.mempool import (
    OPERATIONS_PER_ACTION_MAX,
    Action,
    AnyOperation,
    sign_action,
)
from node.replica.state import open_epoch
from node.views.table import PlayerViews
from tests.harness.craps_cluster import CrapsCluster
from tests.node.replica.executions import KEYS, PLAYERS, ExecutionHarness
from tests.node.replica.memberships import CHAIN, signed_join


def bet(player: int, seq: int) -> Action:
    operations = (CreateSession(1), Sit(0), PlaceBet(0, 1, 0, 10))
    return sign_action(KEYS[player], CHAIN, player, seq, operations)


@pytest.mark.parametrize("kib", [0, 100, 300, 380])
def test_leader_includes_all_protocol_entries_and_its_actions_only_if_all_of_them_fit(
    kib: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Real items of this size would need a hundred validators. Their content is irrelevant here.
    monkeypatch.setattr(_Transition, "apply_item", lambda _transition, _item: None)
    items = (bytes(10 << 10),) * (kib // 10)
    bets = [PlaceBet(1023, 255, 255, 2**53 - 1, 2**32 - 1)] * OPERATIONS_PER_ACTION_MAX
    actions = [sign_action(key, CHAIN, player, 1, bets) for player, key in enumerate(KEYS)]
    _, body = ExecutionHarness(PLAYERS, items).build(*actions)
    assert body.system == items
    assert len(body.actions) == (2 if kib <= 300 else 0)
    size = sum(len(item) for item in (*body.system, *body.actions))
    assert size <= BODY_BYTES_MAX


def test_block_built_by_an_honest_leader_is_valid() -> None:
    validator = ExecutionHarness(4)
    assert validator.execute(*ExecutionHarness(4).build(bet(1, 1), bet(0, 1))) is None


@pytest.mark.parametrize(
    ("falsify", "error"),
    [
        (lambda header: replace(header, flags=BlockFlag.SEAL), "block has flags 1, expected 0"),
        (lambda header: replace(header, flags=BlockFlag.TAIL), "block has flags 2, expected 0"),
        (lambda header: replace(header, state_root=bytes(32)), "state root differs"),
        (lambda header: replace(header, receipts_root=bytes(32)), "receipts root differs"),
    ],
    ids=["seal", "tail", "state", "receipts"],
)
def test_block_with_wrong_flags_or_roots_in_its_header_is_rejected(
    falsify: Callable[[Header], Header], error: str
) -> None:
    header, body = ExecutionHarness(4).build(bet(0, 1))
    assert ExecutionHarness(4).execute(falsify(header), body) == error


def test_block_that_replays_an_action_or_skips_a_sequence_number_is_rejected() -> None:
    validator, first = ExecutionHarness(4), bet(0, 1)
    header, body = ExecutionHarness(4).build(first)
    assert validator.execute(header, body) is None
    next_header = replace(header, height=2, parent_hash=validator.tip)
    assert validator.execute(next_header, body) == "action 1 of player 0 is out of sequence"
    with_gap = replace(body, actions=(bet(0, 3).envelope,))
    assert validator.execute(next_header, with_gap) == "action 3 of player 0 is out of sequence"


def test_block_with_actions_in_the_wrong_player_order_is_rejected() -> None:
    header, body = ExecutionHarness(4).build(bet(0, 1), bet(1, 1))
    reversed_body = replace(body, actions=body.actions[::-1])
    assert ExecutionHarness(4).execute(header, reversed_body) == "actions out of order"


def test_block_with_too_many_actions_of_one_player_is_rejected() -> None:
    header, body = ExecutionHarness(4).build(bet(0, 1))
    envelopes = tuple(bet(0, seq).envelope for seq in range(1, mempool.ACTIONS_AHEAD_MAX + 2))
    error = ExecutionHarness(4).execute(header, replace(body, actions=envelopes))
    assert error == f"block has more than {mempool.ACTIONS_AHEAD_MAX} actions of one player"


def test_block_with_too_many_operations_is_rejected(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    actions = [sign_action(KEYS[slot], CHAIN, slot, 1, [Ready(0)] * 2_049) for slot in range(4)]
    with monkeypatch.context() as leader:
        leader.setattr(block_space, "COMPUTERS_PART_BYTES", 200_000)
        header, body = ExecutionHarness(4).build(*actions)
    error = "block has more than 163840 bytes of computers' actions"
    assert len(body.actions) == len(actions)
    assert ExecutionHarness(4).execute(header, body) == error


def test_block_with_too_many_protocol_entries_is_rejected() -> None:
    header, body = ExecutionHarness(4).build()
    oversized_body = replace(body, system=(b"\x81\x03",) * (SYSTEM_ITEMS_MAX + 1))
    error = f"block has {SYSTEM_ITEMS_MAX + 1} system items; the limit is {SYSTEM_ITEMS_MAX}"
    assert ExecutionHarness(4).execute(header, oversized_body) == error


def flood(*operations: AnyOperation) -> list[Action]:
    """Return player 0's first three actions, whose 7,200 operations exceed the rate limit."""
    repeated = operations * (2_400 // len(operations))
    return [sign_action(KEYS[0], CHAIN, 0, seq, repeated) for seq in (1, 2, 3)]


def test_player_who_floods_refused_operations_is_rate_limited_and_others_are_not() -> None:
    validator, leader = ExecutionHarness(4), ExecutionHarness(4)
    actions = flood(PlaceBet(0, 1, 0, 10))
    block = leader.build(*actions, bet(1, 1))
    assert leader.execute(*block) is validator.execute(*block) is None
    cost_ms = sum(len(action.envelope) // 10 + 100 + 24_000 for action in actions)
    free_ms = block[0].time_ms + cost_ms - BURST_ALLOWANCE_MS
    accounts = validator.execution.final.game.accounts
    assert [account.free_ms for account in accounts] == [free_ms, 0, 0, 0]
    early_block = leader.build(
        sign_action(KEYS[0], CHAIN, 0, 4, [Ready(0)]), bet(1, 2), time_ms=free_ms - 1
    )
    assert early_block[1].actions == (bet(1, 2).envelope,)
    timely_block = leader.build(time_ms=free_ms)
    assert len(timely_block[1].actions) == 2
    premature_header = replace(timely_block[0], time_ms=free_ms - 1)
    assert (
        validator.execute(premature_header, timely_block[1])
        == "player 0 is rate limited for another 1 ms"
    )
    assert validator.execute(*timely_block) is None


@pytest.mark.parametrize(
    ("actions", "pairs", "kb_per_minute", "is_limited"),
    [(1, 1, 600, False), (16, 1, 600, True), (1, 100, 600, True), (1, 100, 10**9, False)],
    ids=["a fast person", "many small actions", "large actions", "a benchmark"],
)
def test_player_who_places_and_takes_down_bets_adds_no_more_than_the_rules_allow(
    actions: int, pairs: int, kb_per_minute: int, *, is_limited: bool
) -> None:
    """The player offers this many actions seven times a second, for seven seconds."""
    leader = ExecutionHarness(1, params=GameParams(kb_per_minute=kb_per_minute))
    assert leader.apply(0, Sit(0)) == ReceiptCode.DONE
    operations: list[AnyOperation] = [PlaceBet(0, 1, 0, 10), TakeDown(0, 1, 0)]
    stored = 0
    for time_ms in range(2_000, 9_000, 140):
        seqs = range(stored + 2, stored + 2 + actions)
        offered = (sign_action(KEYS[0], CHAIN, 0, seq, operations * pairs) for seq in seqs)
        header, body = leader.build(*offered, time_ms=time_ms)
        assert leader.execute(header, body) is None
        stored += len(body.actions)
    assert (stored < 50 * actions) == is_limited
    # Only the last block may exceed the allowance for a minute and seven seconds.
    assert (stored - actions) * (1_000 + 200 * pairs) <= kb_per_minute * 67_000 // 60
    assert is_limited or leader.execution.final.game.accounts[0].owed_ms <= 9_000, "no debt grows"


def test_rate_limited_action_does_not_trigger_a_new_block_until_the_limit_expires() -> None:
    validator = ExecutionHarness(4)
    assert validator.execute(*ExecutionHarness(4).build(*flood(Ready(0)))) is None
    validator.pool.add(sign_action(KEYS[0], CHAIN, 0, 4, [Ready(0)]))
    execution, free_ms = validator.execution, validator.execution.final.game.accounts[0].free_ms
    assert not execution.set_clocks(1, free_ms - 7, 1)
    assert not execution.has_work(validator.tip)
    assert execution.eligible_ms() == 8
    assert not execution.set_clocks(7, free_ms - 1, 1)
    assert execution.set_clocks(8, free_ms, 1)
    assert execution.has_work(validator.tip)
    assert execution.eligible_ms() is None
    assert not execution.set_clocks(9, free_ms + 1, 1)


def test_batching_delay_does_not_grow_when_the_table_clock_falls() -> None:
    """A cheater can move the table clock at will between the honest clocks."""
    leader, hour_ms = ExecutionHarness(4), 3_600_000
    execution = leader.execution
    for seq in range(1, BUSY_STREAK + 2):
        leader.execute(*leader.build(sign_action(KEYS[0], CHAIN, 0, seq, [Ready(0)] * 4)))
        execution.set_clocks(0, 2 * hour_ms, 50)
        execution.has_work(leader.tip)
    leader.pool.add(bet(1, 1))
    assert not execution.has_work(leader.tip)
    assert execution.set_clocks(10, hour_ms, 50)
    assert not execution.has_work(leader.tip)
    assert execution.eligible_ms() == BATCH_WAIT_DELTAS * 50


@pytest.mark.parametrize("field", ["system", "actions"])
def test_block_after_the_end_of_an_epoch_must_be_empty(field: str) -> None:
    leader, validator = ExecutionHarness(4, sealed=True), ExecutionHarness(4, sealed=True)
    header, body = leader.build(bet(0, 1))
    assert (header.flags, body.actions) == (BlockFlag.TAIL, ())
    leader.execution.set_clocks(1, 2**40, 1)
    assert not leader.execution.has_work(leader.tip)
    nonempty_body = replace(body, **{field: (bet(0, 1).envelope,)})
    assert (
        validator.execute(header, nonempty_body)
        == "a block after the seal of an epoch must be empty"
    )
    assert validator.execute(header, body) is None


def test_block_with_unknown_or_misordered_protocol_entries_is_rejected(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    header, body = ExecutionHarness(4).build()
    unknown = replace(body, system=(b"\x81\x09",))
    assert ExecutionHarness(4).execute(header, unknown) == "system item has unknown kind 9"
    monkeypatch.setattr(_Transition, "_apply_settlement", lambda _transition, _item: None)
    reversed_body = replace(body, system=(b"\x81\x02", b"\x81\x03"))
    assert ExecutionHarness(4).execute(header, reversed_body) == "system items out of order"


def test_membership_operations_beyond_a_players_limit_for_one_block_are_refused() -> None:
    validator = ExecutionHarness(4)
    operations = [SetVote(1)] * (MEMBER_OPERATIONS_MAX + 1)
    assert (
        validator.execute(*ExecutionHarness(4).build(sign_action(KEYS[0], CHAIN, 0, 1, operations)))
        is None
    )
    [(_, _, receipts)] = validator.execution.final.result.actions
    assert [receipt.code for receipt in receipts] == [0] * MEMBER_OPERATIONS_MAX + [
        ReceiptCode.TOO_MANY_OPERATIONS
    ]


@pytest.mark.parametrize(
    ("rule", "player", "code"),
    [
        (JoinRule.CLOSED, 0, ReceiptCode.CLOSED_TABLE),
        (JoinRule.OPEN, 3, ReceiptCode.NOT_A_VALIDATOR),
        (JoinRule.OPEN, 0, ReceiptCode.JOIN_INVALID),
    ],
)
def test_admitting_a_member_is_refused_if_table_closed_sender_non_voting_or_request_bad(
    rule: JoinRule, player: int, code: ReceiptCode
) -> None:
    params = GameParams(join_rule=rule)
    validator, leader = (ExecutionHarness(4, params=params, validators=3) for _ in range(2))
    admit = sign_action(KEYS[player], CHAIN, player, 1, [Admit(b"no request", 0, ())])
    assert validator.execute(*leader.build(admit)) is None
    [(_, _, [receipt])] = validator.execution.final.result.actions
    assert receipt.code == code


@pytest.mark.parametrize(("validators", "code"), [(1, 0), (2, ReceiptCode.PAUSE_USED)])
def test_only_a_sole_validator_can_pause_twice_before_a_roll(validators: int, code: int) -> None:
    table = CrapsCluster(validators, seed=1)
    receipts = [table.submit_and_wait(0, SetPaused(paused)) for paused in (1, 0, 1)]
    assert [receipt.code for receipt in receipts] == [0, 0, code]


@pytest.mark.parametrize(
    ("player", "code"), [(2, ReceiptCode.DONE), (3, ReceiptCode.PAUSE_NEEDS_VOTE)]
)
def test_only_a_validator_can_pause_the_table(player: int, code: ReceiptCode) -> None:
    validator, leader = (ExecutionHarness(4, validators=3) for _ in range(2))
    pause = sign_action(KEYS[player], CHAIN, player, 1, [SetPaused(1)])
    assert validator.execute(*leader.build(pause)) is None
    [(_, _, [receipt])] = validator.execution.final.result.actions
    assert receipt.code == code
    assert validator.execution.final.game.pause.is_paused == (code == ReceiptCode.DONE)


def test_new_member_is_refused_if_another_buy_in_would_exceed_the_chip_limit() -> None:
    params = GameParams(buy_in=CHIPS_MAX // 4, bank=0)
    _, request = signed_join(b"newcomer", guest=0, name="carla")
    for players, code in ((3, ReceiptCode.DONE), (4, ReceiptCode.TABLE_FULL)):
        validator, leader = (ExecutionHarness(players, params=params) for _ in range(2))
        admit = sign_action(KEYS[0], CHAIN, 0, 1, [Admit(request, params.buy_in, ())])
        assert validator.execute(*leader.build(admit)) is None
        [(_, _, [receipt])] = validator.execution.final.result.actions
        assert receipt.code == code


def admit_with(harness: ExecutionHarness, player: int, stack: int) -> int:
    """Execute one validator's approval of the same applicant, and return the receipt's code."""
    _, request = signed_join(b"newcomer", guest=0, name="carla")
    seq = harness.execution.final.game.accounts[player].seq + 1
    action = sign_action(KEYS[player], CHAIN, player, seq, [Admit(request, stack, ())])
    assert harness.execute(*harness.build(action)) is None
    [(_, _, [receipt])] = harness.execution.final.result.actions
    return receipt.code


@pytest.mark.parametrize("stack", [0, GameParams().buy_in, 8_400, OPENING_STACK_MAX])
def test_admission_needs_a_quorum_that_agrees_on_the_opening_stack(stack: int) -> None:
    harness = ExecutionHarness(4)
    for player, approved_stack in ((0, stack), (1, 77), (2, stack)):
        assert admit_with(harness, player, approved_stack) == ReceiptCode.DONE
    assert len(harness.execution.final.game.accounts) == 4
    assert admit_with(harness, 3, stack) == ReceiptCode.DONE
    account = harness.execution.final.game.accounts[4]
    assert (account.chips, account.bought_in) == (stack, stack)
    assert not harness.execution.final.membership.join_requests


def test_opening_stack_that_could_use_up_the_chip_limit_is_refused() -> None:
    assert admit_with(ExecutionHarness(1), 0, OPENING_STACK_MAX + 1) == ReceiptCode.STACK_TOO_LARGE


def test_block_with_evidence_from_an_epoch_with_unknown_validators_is_rejected() -> None:
    votes = [
        sign_envelope(
            KEYS[0], Domain.VOTE, CHAIN, vote_payload(VoteKind.NOTARIZE, 5, 1, voted_hash)
        )
        for voted_hash in (digest("block", b"a"), digest("block", b"b"))
    ]
    header, body = ExecutionHarness(4).build()
    body_with_evidence = replace(body, system=(build_evidence(Domain.VOTE, *votes),))
    assert (
        ExecutionHarness(4).execute(header, body_with_evidence)
        == "evidence from epoch 5 is not valid in epoch 0"
    )


def test_no_block_is_valid_after_the_terminal_seal() -> None:
    validator = ExecutionHarness(1)
    assert validator.apply(0, EndGame()) == ReceiptCode.DONE
    sealed = validator.execution
    state = open_epoch(sealed.final, validator.tip)
    validator.execution = Execution(
        sealed.context, validator.tip, state, validator.pool, lambda _: ()
    )
    header, body = validator.build(bet(0, 2))
    assert not validator.execution.has_work(validator.tip)
    assert validator.execute(header, body) == "the table has ended"


def test_table_ends_in_the_block_in_which_its_time_runs_out() -> None:
    validator = ExecutionHarness(1, params=GameParams(minutes=1))
    for operation in (Sit(0), PlaceBet(0, 1, 0, 10), TakeDown(0, 1, 0)):
        assert validator.apply(0, operation) == ReceiptCode.DONE
    for time_ms in (30_000, 60_000, 61_999, 62_000):
        assert not validator.execution.final.membership.has_ended
        assert validator.execute(*validator.build(time_ms=time_ms)) is None
    assert validator.execution.final.membership.has_ended


def test_removal_returns_removable_bets() -> None:
    params = GameParams()
    validator = ExecutionHarness(2, params=params, validators=1)
    for operation in (Sit(0), PlaceBet(0, 1, 0, 10)):
        assert validator.apply(1, operation) == ReceiptCode.DONE
    assert validator.apply(1, Remove(0)) == ReceiptCode.NOT_A_VALIDATOR
    assert validator.apply(0, Remove(1)) == ReceiptCode.DONE
    assert validator.execution.final.game.accounts[1].chips == params.buy_in
    assert validator.apply(1, PlaceBet(0, 1, 0, 10)) == ReceiptCode.REMOVED


def test_restoring_a_guests_seat_takes_a_majority() -> None:
    validator = ExecutionHarness(3)
    (old_key, old), (_, new) = signed_join(b"old"), signed_join(b"new")
    for slot in (0, 1):
        assert validator.apply(slot, Admit(old, 777, ())) == ReceiptCode.DONE
    for operation in (Sit(0), PlaceBet(0, 1, 0, 10)):
        assert validator.apply(3, operation, old_key) == ReceiptCode.DONE
    assert validator.apply(0, Admit(new, 0, (2,))) == ReceiptCode.NOT_A_GUEST
    assert validator.apply(0, Admit(new, 0, (9,))) == ReceiptCode.NO_SUCH_PLAYER
    computer = signed_join(b"new", guest=0)[1]
    assert validator.apply(0, Admit(computer, 0, (3,))) == ReceiptCode.NOT_A_GUEST
    for slot in (0, 1):
        assert not validator.execution.final.membership.is_removed(3)
        assert validator.apply(slot, Admit(new, slot, (3,))) == ReceiptCode.DONE
    final = validator.execution.final
    assert [final.game.chips_of(slot) for slot in (3, 4)] == [0, 777]
    assert [member.removed for member in final.membership.members[3:]] == [1, 0]
    assert (
        validator.apply(0, Admit(signed_join(b"third")[1], 0, (3,))) == ReceiptCode.NO_SUCH_PLAYER
    )


@pytest.mark.parametrize("rule", [JoinRule.OPEN, JoinRule.CODE])
@pytest.mark.parametrize("guest", [0, 1])
@pytest.mark.parametrize("stack", [776, 777, 778])
def test_one_validator_alone_admits_only_a_phone_with_the_buy_in(
    rule: JoinRule, guest: int, stack: int
) -> None:
    validator = ExecutionHarness(3, params=GameParams(buy_in=777, join_rule=rule))
    assert validator.apply(0, Admit(signed_join(b"new", guest)[1], stack, ())) == ReceiptCode.DONE
    membership = validator.execution.final.membership
    assert len(membership.members) == 3 + ((rule, guest, stack) == (JoinRule.CODE, 1, 777))
    assert membership.root() == merkle_root(membership.leaves())


def test_approval_from_before_a_guests_removal_is_refused() -> None:
    validator = ExecutionHarness(1)
    old, restored, other, new = (signed_join(bytes(seed))[1] for seed in range(4))
    restorations = Admit(restored, 0, (1,), (0,)), Admit(other, 0, (2,), (0,))
    for operation in (Admit(old, 777, (), (0,)), *restorations, Remove(3)):
        assert validator.apply(0, operation) == ReceiptCode.DONE
    assert validator.apply(0, Admit(new, 777, (), (0,))) == ReceiptCode.JOIN_INVALID
    assert validator.apply(0, Admit(new, 777, (), (1,))) == ReceiptCode.DONE


def test_barred_key_is_refused_as_a_computer_as_a_phone_and_as_a_replacement() -> None:
    barred_key, phone = signed_join(b"barred", name="eve")
    validator = ExecutionHarness(1, params=GameParams(barred=(key_id(barred_key.public_key),)))
    assert validator.apply(0, Admit(signed_join(b"old")[1], 777, ())) == ReceiptCode.DONE
    computer, replacement = signed_join(b"barred", 0, name="eve")[1], signed_join(b"barred")[1]
    for admit in (Admit(phone, 777, ()), Admit(computer, 777, ()), Admit(replacement, 0, (1,))):
        assert validator.apply(0, admit) == ReceiptCode.REMOVED
    assert [member.removed for member in validator.execution.final.membership.members] == [0, 0]


@pytest.mark.parametrize(("guest", "name"), [(0, "bob"), (1, "rob")])
@pytest.mark.parametrize("order", [1, -1])
def test_approval_by_request_id_counts_only_for_that_role_and_name_of_the_key(
    guest: int, name: str, order: int
) -> None:
    validator = ExecutionHarness(5)
    (key, meant), (_, other) = signed_join(b"key"), signed_join(b"key", guest, name=name)
    applicant = verify_join_request(meant, CHAIN, verify)
    assert applicant is not None
    approval = Admit(request_id(applicant), 777, ())
    assert validator.apply(0, approval) == ReceiptCode.JOIN_INVALID
    for slot, envelope in ((0, other), (1, other), (2, meant))[::order]:
        assert validator.apply(slot, Admit(envelope, 777, ())) == ReceiptCode.DONE
    assert validator.apply(3, Admit(key.public_key, 777, ())) == ReceiptCode.JOIN_INVALID
    for slot in (3, 4):
        assert len(validator.execution.final.membership.members) == 5
        assert validator.apply(slot, approval) == ReceiptCode.DONE
    membership = validator.execution.final.membership
    assert (membership.members[5].guest, membership.members[5].nickname) == (1, "bob")
    assert not membership.join_requests


def test_restored_seat_takes_over_the_rank_and_the_net_of_the_old_one() -> None:
    validator = ExecutionHarness(1)
    assert validator.apply(0, Admit(signed_join(b"old")[1], 777, ())) == ReceiptCode.DONE
    host, guest = validator.execution.final.game.accounts
    host.chips, guest.chips = host.chips - 50, guest.chips + 50
    assert validator.apply(0, Admit(signed_join(b"new")[1], 0, (1,))) == ReceiptCode.DONE
    final = validator.execution.final
    _, old, new = PlayerViews().build(final.game, None, "abb", final.membership)
    assert (old.is_ranked, new.is_ranked, new.bought_in, new.net) == (False, True, 777, 50)


def test_restored_seat_waits_for_a_closed_roll_and_keeps_the_number_of_rebuys() -> None:
    validator = ExecutionHarness(1, params=GameParams(rebuys_max=1))
    (old_key, old), (new_key, new) = signed_join(b"old"), signed_join(b"new")
    assert validator.apply(0, Admit(old, 777, ())) == ReceiptCode.DONE
    for operation in (Rebuy(), Sit(0), PlaceBet(0, 1, 0, 10)):
        assert validator.apply(1, operation, old_key) == ReceiptCode.DONE
    session = validator.execution.final.game.sessions[0]
    assert session is not None
    session.phase = Phase.CLOSED  # The harness has no dealings, so it cannot call a roll.
    assert validator.apply(0, Admit(new, 0, (1,))) == ReceiptCode.DICE_ARE_OUT
    assert [member.removed for member in validator.execution.final.membership.members] == [0, 0]
    session.phase = Phase.BETTING
    assert validator.apply(0, Admit(new, 0, (1,))) == ReceiptCode.DONE
    assert validator.apply(2, Rebuy(), new_key) == ReceiptCode.NO_REBUYS_LEFT


def test_guest_cannot_create_a_session_or_be_restored_at_a_full_table(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    validator = ExecutionHarness(1)
    (old_key, old), (_, new) = signed_join(b"old"), signed_join(b"new")
    assert validator.apply(0, Admit(old, 777, ())) == ReceiptCode.DONE
    assert validator.apply(1, CreateSession(1), old_key) == ReceiptCode.GUEST
    monkeypatch.setattr("node.game.shared_state.PLAYERS_MAX", 2)
    assert validator.apply(0, Admit(new, 0, (1,))) == ReceiptCode.TABLE_FULL


def test_roll_during_a_change_of_validators_is_refused_with_that_reason() -> None:
    validator = ExecutionHarness(4, params=GameParams(betting_min_ms=0))
    validator.execute(*validator.build(bet(0, 1)))
    assert validator.apply(0, Roll(0)) == ReceiptCode.NO_DICE
    action = sign_action(KEYS[0], CHAIN, 0, 3, (SetVote(0), Roll(0)))
    assert validator.execute(*validator.build(action, time_ms=EPOCH_MS_MIN)) is None
    ((_, _, (_, receipt)),) = validator.execution.final.result.actions
    assert receipt.code == ReceiptCode.VALIDATORS_CHANGING


@pytest.mark.parametrize(
    ("cause", "undo"), [(SetVote(0), SetVote(1)), (ReportAbsent((7,)), ReportAbsent(()))]
)
@pytest.mark.parametrize("is_due", [False, True])
def test_validator_can_call_off_a_change_of_validators_only_until_it_is_due(
    cause: AnyOperation, undo: AnyOperation, is_due: bool
) -> None:
    validator = ExecutionHarness(8)
    validator.execute(*validator.build(bet(0, 1)))
    for player in range(1, 6):  # One report is missing from a quorum.
        assert validator.apply(player, ReportAbsent((7,))) == ReceiptCode.DONE
    assert validator.apply(6, cause) == ReceiptCode.DONE
    action = sign_action(KEYS[6], CHAIN, 6, 2, (undo,))
    assert validator.execute(*validator.build(action, time_ms=EPOCH_MS_MIN - (not is_due))) is None
    final = validator.execution.final
    ((_, _, (receipt,)),) = final.result.actions
    expected = (ReceiptCode.VALIDATORS_CHANGING, 7) if is_due else (ReceiptCode.DONE, 8)
    assert (receipt.code, len(final.membership.next_validators())) == expected


@pytest.mark.parametrize(
    ("is_ready", "open_ms", "needed_ms"),
    [
        (False, 2_999, 0),
        (False, 3_000, 3_000),
        (False, 14_999, 3_000),
        (False, 15_000, 15_000),
        (True, 3_000, 0),
        (True, 29_999, 0),
        (True, 30_000, 15_000),  # The timer may have rolled, so the shooter needs the time.
    ],
)
def test_validator_measures_the_betting_time_that_a_block_claims_on_its_own_clock(
    is_ready: bool, open_ms: int, needed_ms: int
) -> None:
    validator = ExecutionHarness(4)
    execution = validator.execution
    validator.execute(*validator.build(bet(0, 1), time_ms=1_000))
    operations = (Sit(0), Ready(0)) if is_ready else (Sit(0),)
    validator.execute(
        *validator.build(sign_action(KEYS[1], CHAIN, 1, 1, operations), time_ms=1_001)
    )
    execution.set_clocks(100, 1_100, 50)
    for block_ms in *range(HEARTBEAT_MS, open_ms, HEARTBEAT_MS), open_ms:
        validator.execute(*validator.build(time_ms=1_000 + block_ms))
    # This harness has no dice, so a block of it cannot close betting by itself.
    state = execution.final
    execution._states[validator.tip] = replace(state, result=replace(state.result, closed=(0,)))
    assert execution.early_ms(validator.tip) == max(0, needed_ms - 100)
    assert execution.close_ms(None, state.time_ms) == 0, "a slot without a session"


def test_validator_measures_a_quick_rolls_countdown_on_its_own_clock() -> None:
    validator = ExecutionHarness(4)
    validator.execute(*validator.build(bet(0, 1), time_ms=1_000))
    quick = replace(validator.execution.final.game.session_in(0), is_quick=True)
    assert validator.execution.close_ms(quick, 6_000) == 5_000


def test_evidence_alone_is_no_work_and_an_ended_table_has_none() -> None:
    validator = ExecutionHarness(1, (encode((ITEM_EVIDENCE,)),))
    assert not validator.execution.has_work(validator.tip)
    validator = ExecutionHarness(1, (b"another item",))
    assert validator.execution.has_work(validator.tip)
    execution = validator.execution
    validator.pool.add(bet(0, 1))
    assert execution.has_actions(execution.final)
    execution.final.membership.has_ended = True
    assert not execution.has_actions(execution.final)
    assert not execution.has_work(validator.tip)


def test_second_action_with_a_pending_sequence_number_is_new_only_if_smaller() -> None:
    pool, second = ExecutionHarness(4).pool, sign_action(KEYS[0], CHAIN, 0, 1, [Ready(0)])
    assert pool._is_new(second)
    pool.add(bet(0, 1))
    assert pool._is_new(second)
    pool.add(second)
    assert not pool._is_new(second)
    assert not pool._is_new(bet(0, 1))
