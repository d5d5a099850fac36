"""Membership, validator set changes and epochs (PROTOCOL 13)."""

from operator import attrgetter
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from consensus.crypto.signing import (
    Domain,
    SigningKey,
    Verify,
    build_envelope,
    key_id,
    parse_envelope,
    sign_envelope,
    verify,
)
from consensus.encoding import DecodeError, digest, encode
from consensus.evidence import OffenceKind
from consensus.protocol.validators import faults_tolerated, quorum
from node.game.receipts import DONE, Receipt, ReceiptCode
from node.replica.genesis import Join
from node.replica.guest_budget import PARTY_GUESTS_MAX
from node.replica.key_binding import BoundKeys, prove_key
from node.replica.membership import (
    APPROVAL_MS,
    APPROVALS_PER_VALIDATOR,
    EPOCH_MS_MIN,
    MEMBER_VOTE_REQUESTS,
    REQUESTS_PER_VALIDATOR,
    TABLE_VALIDATORS_MAX,
    TABLE_VOTE_REQUESTS,
    EndGame,
    Member,
    Membership,
    NextKeys,
    OpenHall,
    Remove,
    RemoveGuests,
    RenewEpoch,
    ReportAbsent,
    SetLocked,
    SetVote,
    new_member,
    verify_join_request,
)
from tests.node.replica.memberships import key_of, make_member, make_membership

NO_PROOF = bytes(64)
"""Block execution checks the proof of `NextKeys`, so `Membership` ignores it."""
NOW_MS = 1_700_000_000_000


def next_keys(epoch: int, consensus_key: bytes, dealing_key: bytes = bytes(32)) -> NextKeys:
    return NextKeys(epoch, BoundKeys(consensus_key, dealing_key), NO_PROOF)


def is_changing(membership: Membership) -> bool:
    return membership.is_change_due(NOW_MS, in_play=False)


def previous_keys(membership: Membership) -> tuple[bytes, ...]:
    previous = membership.previous_validators()
    assert previous is not None
    return previous.keys


def make_inactive(membership: Membership, *slots: int) -> None:
    """Let every validator report these slots as absent."""
    for reporter in membership.validator_slots:
        assert membership.apply(reporter, ReportAbsent(slots), NOW_MS) == DONE


def test_validators_are_sorted_by_key_and_members_keep_their_member_numbers() -> None:
    membership = make_membership(7)
    keys = membership.validators(digest("seed", b"")).keys
    assert list(keys) == sorted(keys)
    for index, slot in enumerate(membership.validator_slots):
        assert membership.members[slot].consensus_key == keys[index]
        assert membership.slot_of(key_id(membership.members[slot].identity)) == slot


def test_last_member_numbers_are_kept_for_computers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.replica.membership.GUEST_SLOTS_MAX", 2)
    monkeypatch.setattr("node.replica.membership.PLAYERS_MAX", 3)
    computer = make_member("new", wants_vote=0)
    phone = replace(computer, guest=1)
    assert make_membership(1).validate_applicant(phone) is None
    assert make_membership(2).validate_applicant(phone) == Receipt(ReceiptCode.TABLE_FULL, (2,))
    assert make_membership(2).validate_applicant(computer) is None
    assert make_membership(3).validate_applicant(computer) == Receipt(ReceiptCode.TABLE_FULL, (3,))


def test_refused_membership_operation_does_not_change_the_state_root() -> None:
    membership = make_membership(1)
    root = membership.root()
    for operation, code in (
        (next_keys(2, key_of("new")), ReceiptCode.KEYS_FOR_WRONG_EPOCH),
        (next_keys(0, key_of("new")), ReceiptCode.KEYS_FOR_WRONG_EPOCH),
        (next_keys(1, membership.members[0].consensus_key), ReceiptCode.KEYS_IN_USE),
        (next_keys(1, membership.members[0].identity), ReceiptCode.KEYS_IN_USE),
    ):
        assert membership.apply(0, operation, NOW_MS).code == code
        assert Membership.from_leaves(membership.leaves()).root() == root


def test_member_can_stop_and_resume_being_a_validator_from_the_next_epoch() -> None:
    membership = make_membership(4)
    assert not is_changing(membership)
    assert membership.apply(2, SetVote(0), NOW_MS) == DONE
    assert is_changing(membership)
    membership.seal(NOW_MS)
    assert membership.epoch == 1
    assert sorted(membership.validator_slots) == [0, 1, 3]
    assert not is_changing(membership)
    membership.apply(2, SetVote(1), NOW_MS)
    membership.seal(NOW_MS)
    assert sorted(membership.validator_slots) == [0, 1, 2, 3]


def test_new_keys_take_effect_at_epoch_end_and_the_old_key_is_kept_for_one_epoch() -> None:
    membership = make_membership(4)
    old_key = membership.members[1].consensus_key
    consensus_key, dealing_key = key_of("1 in epoch 1"), digest("box", b"1 in epoch 1")
    keys = next_keys(1, consensus_key, dealing_key)
    assert membership.apply(1, keys, NOW_MS) == DONE
    assert membership.apply(0, keys, NOW_MS).code == ReceiptCode.KEYS_IN_USE
    assert membership.members[1].consensus_key == old_key
    assert not is_changing(membership)
    membership.apply(3, SetVote(0), NOW_MS)
    membership.seal(NOW_MS)
    assert membership.members[1].consensus_key == consensus_key
    assert membership.members[1].dealing_key == dealing_key
    assert old_key in previous_keys(membership)
    assert membership.apply(0, next_keys(2, old_key), NOW_MS).code == ReceiptCode.KEYS_IN_USE
    membership.apply(3, SetVote(1), NOW_MS)
    membership.seal(NOW_MS)
    assert old_key not in previous_keys(membership)


@pytest.mark.parametrize(
    ("n", "inactive", "removed"),
    [
        (4, 1, False),
        (5, 1, True),
        (6, 1, True),
        (7, 1, False),
        (7, 2, True),
        (8, 1, True),
        (10, 3, True),
        (10, 2, True),
        (10, 1, False),
        (1, 1, False),
        (2, 1, False),
        (3, 1, False),
    ],
)
def test_inactive_validators_are_removed_only_if_that_improves_fault_tolerance(
    n: int, inactive: int, *, removed: bool
) -> None:
    tolerance_now = max(faults_tolerated(n) - inactive, 0)
    assert removed == (n > inactive and faults_tolerated(n - inactive) > tolerance_now)
    membership = make_membership(n)
    make_inactive(membership, *range(inactive))
    assert is_changing(membership) == removed
    if removed:
        membership.seal(NOW_MS)
        assert sorted(membership.validator_slots) == list(range(inactive, n))
        for _ in range(3):
            assert not is_changing(membership), "a removed validator must not return without asking"
            membership.seal(NOW_MS)
        assert membership.apply(0, SetVote(1), NOW_MS) == DONE
        assert 0 in membership.next_validators()


def test_one_sleeping_validator_gives_two_cheaters_of_seven_a_lasting_veto() -> None:
    """This is the example in `docs/threat-model.md`."""
    membership, sleeper, cheaters = make_membership(7), 0, {5, 6}

    def has_honest_quorum() -> bool:
        slots = membership.validator_slots
        return len({*slots} - cheaters - {sleeper}) >= quorum(len(slots))

    assert not has_honest_quorum()
    make_inactive(membership, sleeper)
    assert not membership.needs_new_epoch, "the set does not shrink by itself"

    assert membership.apply(6, SetVote(0), NOW_MS) == DONE
    membership.seal(NOW_MS)
    assert membership.apply(6, SetVote(1), NOW_MS) == DONE
    membership.seal(NOW_MS)
    assert sorted(membership.validator_slots) == [1, 2, 3, 4, 5, 6]
    assert len(cheaters) > faults_tolerated(6)
    assert not has_honest_quorum()

    assert membership.apply(sleeper, SetVote(1), NOW_MS) == DONE
    assert len(membership.next_validators()) == 7


def test_validator_is_inactive_only_while_a_quorum_reports_it() -> None:
    membership = make_membership(7, followers=1)
    assert membership.apply(7, ReportAbsent((0,)), NOW_MS).code == ReceiptCode.NOT_A_VALIDATOR
    for reporter in (0, 1, 1, 2, 3, 4):  # Neither its own report nor a repeated one counts.
        assert membership.apply(reporter, ReportAbsent((0, 0)), NOW_MS) == DONE
    assert not membership.is_inactive(0)
    membership.apply(5, ReportAbsent((0,)), NOW_MS)
    assert membership.is_inactive(0)
    membership.apply(1, ReportAbsent((6,)), NOW_MS)
    assert not membership.is_inactive(0)


def test_report_keeps_only_the_f_lowest_slots_of_other_validators() -> None:
    membership = make_membership(7, followers=1)
    membership.apply(1, ReportAbsent((1_000, 7, 6, 4, 1, 3)), NOW_MS)
    assert membership.members[1].reported_absent == (3, 4)
    three_validators = make_membership(3)
    make_inactive(three_validators, 2)
    assert three_validators.root() == make_membership(3).root()


def test_epoch_starts_without_reports_but_an_inactive_validator_stays_so_until_it_asks() -> None:
    membership = make_membership(4)
    make_inactive(membership, 3)
    membership.apply(0, RenewEpoch(0), NOW_MS)
    membership.seal(NOW_MS)
    assert (len(membership.validator_slots), membership.is_inactive(3)) == (4, True)
    assert not any(member.reported_absent for member in membership.members)
    assert membership.apply(3, SetVote(1), NOW_MS) == DONE
    assert not membership.is_inactive(3)


def test_renewal_ends_only_the_named_epoch_and_keeps_the_validators() -> None:
    membership = make_membership(4, followers=1)
    assert membership.apply(4, RenewEpoch(0), NOW_MS).code == ReceiptCode.NOT_A_VALIDATOR
    assert membership.apply(0, RenewEpoch(0), NOW_MS) == DONE
    root = membership.root()
    assert (membership.apply(1, RenewEpoch(0), NOW_MS), membership.root()) == (DONE, root)
    membership = Membership.from_leaves(membership.leaves()).fork()
    assert is_changing(membership)
    assert not membership.is_change_due(EPOCH_MS_MIN - 1, in_play=True)
    membership.seal(NOW_MS)
    assert sorted(membership.validator_slots) == [0, 1, 2, 3]
    assert membership.apply(1, RenewEpoch(0), NOW_MS) == DONE
    assert not is_changing(membership)


def test_validator_can_renew_the_epoch_only_a_few_times_and_then_once_per_interval() -> None:
    membership, (burst, interval_ms) = make_membership(4), MEMBER_VOTE_REQUESTS
    for epoch in range(burst):
        assert membership.apply(0, RenewEpoch(epoch), NOW_MS) == DONE
        membership.seal(NOW_MS)
    refusal = Receipt(ReceiptCode.VOTE_REQUESTED_TOO_OFTEN, (60,))
    assert membership.apply(0, RenewEpoch(burst), NOW_MS) == refusal
    assert not is_changing(membership)
    assert membership.apply(0, RenewEpoch(burst), NOW_MS + interval_ms) == DONE
    assert is_changing(membership)


def test_candidate_waits_at_the_validator_limit_until_a_validator_leaves() -> None:
    membership = make_membership(TABLE_VALIDATORS_MAX, followers=1)
    assert membership.apply(TABLE_VALIDATORS_MAX, SetVote(1), NOW_MS) == DONE
    assert not is_changing(membership)
    membership.apply(0, SetVote(0), NOW_MS)
    assert membership.next_validators() == tuple(range(1, TABLE_VALIDATORS_MAX + 1))


def test_convicted_validator_is_removed_permanently_even_if_fault_tolerance_drops() -> None:
    membership = make_membership(4)
    assert membership.convict(2, OffenceKind.TWO_FINALIZE) is None
    assert membership.convict(2, OffenceKind.TWO_FINALIZE) == "member 2 is already convicted"
    membership.seal(NOW_MS)
    assert sorted(membership.validator_slots) == [0, 1, 3]
    assert membership.apply(2, SetVote(1), NOW_MS).code == ReceiptCode.CHEATED
    assert not is_changing(membership)


def test_new_members_need_validator_approvals_and_become_validators_gradually() -> None:
    membership = make_membership(4, followers=1)
    newcomer = make_member("carla")
    assert membership.approve(4, newcomer) == Receipt(ReceiptCode.NOT_A_VALIDATOR)
    assert membership.approve(0, newcomer) == DONE
    assert membership.approve(0, newcomer) == Receipt(ReceiptCode.APPROVED_ALREADY)
    assert membership.approve(1, newcomer) == DONE
    assert len(membership.members) == 5
    assert membership.approve(2, newcomer) == 5
    assert membership.slot_of(key_id(newcomer.identity)) == 5
    assert membership.approve(3, newcomer).code == ReceiptCode.DUPLICATE_MEMBER  # type: ignore[union-attr]
    assert [membership.approve(slot, make_member("dora")) for slot in range(3)] == [DONE, DONE, 6]
    assert len(membership.next_validators()) == 5
    membership.seal(NOW_MS)
    assert sorted(membership.validator_slots) == [0, 1, 2, 3, 5]
    assert is_changing(membership)


@pytest.mark.parametrize(
    ("field", "member_field"),
    [
        ("nickname", "nickname"),
        ("identity", "identity"),
        ("consensus_key", "consensus_key"),
        ("consensus_key", "identity"),
        ("consensus_key", "next_keys.consensus_key"),
    ],
)
def test_applicant_with_the_name_or_a_key_of_an_existing_member_is_refused(
    field: str, member_field: str
) -> None:
    membership = make_membership(3)
    assert membership.apply(0, next_keys(1, key_of("next")), NOW_MS) == DONE
    member_value = attrgetter(member_field)(membership.members[0])
    copied = {field: member_value.upper() if field == "nickname" else member_value}
    newcomer = new_member(replace(make_member("fresh").as_founder(), **copied), votes=True)
    assert membership.approve(1, newcomer) == Receipt(ReceiptCode.DUPLICATE_MEMBER)


@pytest.mark.parametrize(
    ("validators", "for_computer", "for_guest"),
    [(1, 1, 1), (2, 2, 2), (3, 3, 2), (4, 3, 3), (5, 4, 3), (6, 5, 4), (7, 5, 4)],
)
def test_admission_takes_a_quorum_or_for_a_guest_a_majority(
    validators: int, for_computer: int, for_guest: int
) -> None:
    for guest, needed in enumerate((for_computer, for_guest)):
        membership = make_membership(validators)
        applicant = replace(make_member("carla", wants_vote=0), guest=guest)
        outcomes = [membership.approve(slot, applicant) for slot in range(needed)]
        assert outcomes == [*[DONE] * (needed - 1), validators]


def test_two_of_three_gain_no_vote_through_a_guest_or_by_taking_turns_to_leave() -> None:
    membership, computer = make_membership(3), make_member("computer")
    phone = replace(make_member("phone", wants_vote=0), guest=1)
    assert [membership.approve(slot, phone) for slot in (1, 2)] == [DONE, 3]
    assert membership.apply(3, SetVote(1), NOW_MS) == Receipt(ReceiptCode.GUEST)
    heir = replace(computer, replaces=(3,))
    assert membership.approve(1, heir) == Receipt(ReceiptCode.NOT_A_GUEST)
    for slot, vote in ((1, 0), (1, 1), (2, 0), (2, 1)):
        assert membership.apply(slot, SetVote(vote), NOW_MS) == DONE
        assert all(isinstance(membership.approve(own, computer), Receipt) for own in (1, 2))
        membership.seal(NOW_MS)
    assert sorted(membership.validator_slots) == [0, 1, 2]
    assert membership.validate_removal(1, Remove(0)) == Receipt(ReceiptCode.VOTE_IS_NEEDED)


def test_validator_with_too_many_pending_join_requests_evicts_only_its_own() -> None:
    membership = make_membership(3)
    assert membership.approve(1, make_member("of 1")) == DONE
    for i in range(REQUESTS_PER_VALIDATOR + 2):
        assert membership.approve(0, make_member(f"new {i}")) == DONE
    pending = [request.member.nickname for request in membership.join_requests]
    assert pending == ["of 1", *(f"new {i}" for i in range(2, REQUESTS_PER_VALIDATOR + 2))]
    assert [membership.approve(slot, make_member("of 2")) for slot in (2, 1, 0)] == [DONE, DONE, 3]


def test_admission_drops_pending_requests_with_the_same_name() -> None:
    membership = make_membership(2)
    namesake = msgspec.structs.replace(make_member("other"), nickname="Carla")
    for applicant in (namesake, make_member("carla"), make_member("dan")):
        assert membership.approve(0, applicant) == DONE
    assert membership.approve(1, make_member("carla")) == 2
    assert [request.member.nickname for request in membership.join_requests] == ["dan"]


def test_approvals_count_only_from_current_validators_that_are_not_convicted() -> None:
    membership = make_membership(7)
    for slot in (0, 1, 2):
        assert membership.approve(slot, make_member("carla")) == DONE
    assert membership.convict(0, OffenceKind.TWO_DEALINGS) is None
    assert membership.approve(3, make_member("carla")) == DONE
    membership.apply(1, SetVote(0), NOW_MS)
    membership.seal(NOW_MS)
    assert membership.join_requests == ()
    assert membership.approve(1, make_member("carla")) == Receipt(ReceiptCode.NOT_A_VALIDATOR)
    assert membership.approve(0, make_member("carla")) == Receipt(ReceiptCode.NOT_A_VALIDATOR)
    assert [membership.approve(slot, make_member("carla")) for slot in (2, 3, 4, 5)] == [
        DONE,
        DONE,
        DONE,
        7,
    ]


def test_approval_from_a_validator_that_has_since_been_removed_is_not_counted() -> None:
    membership = make_membership(5)
    assert membership.approve(0, make_member("carla")) == DONE
    for slot in range(1, 5):
        membership.approve_motion(slot, Remove(0), NOW_MS)
    assert membership.approve(1, make_member("carla")) == DONE
    assert membership.approve(2, make_member("carla")) == DONE
    assert [membership.approve(slot, make_member("carla")) for slot in (3, 4)] == [DONE, 5]


@pytest.mark.parametrize(
    ("overrides", "verifier"),
    [
        ({"identity": bytes(32)}, lambda *_signed: True),
        ({"consensus_key": bytes(32)}, lambda *_signed: True),
        ({"identity": key_of("another")}, verify),
        ({"nickname": "two  spaces"}, verify),
        ({"chain_id": bytes(32)}, verify),
    ],
)
def test_join_request_with_a_wrong_signer_or_chain_or_invalid_key_or_name_is_rejected(
    overrides: dict[str, Any], verifier: Verify
) -> None:
    """Low-order keys allow forged signatures that some verifiers accept.

    The cases with such keys therefore use a verifier that accepts every signature.
    """
    chain_id, key = digest("test", b"chain"), SigningKey(digest("key", b"carla"))
    member_keys = make_member("carla").as_founder()

    def verify_request(chain_id: bytes = chain_id, **fields: Any) -> Member | None:
        proof = prove_key(
            SigningKey(digest("key", b"carla vote")), key.public_key, digest("test", b"chain")
        )
        payload = encode(Join(replace(member_keys, **fields), 0, proof))
        signed = parse_envelope(sign_envelope(key, Domain.JOIN, chain_id, payload))
        kid = key_id(fields.get("identity", member_keys.identity))
        envelope = build_envelope(kid, signed.payload, signed.signature)
        return verify_join_request(envelope, digest("test", b"chain"), verifier)

    assert verify_request() is not None
    assert verify_request(**overrides) is None


def test_guest_cannot_become_a_validator_even_by_running_a_node_with_its_key() -> None:
    """Otherwise, a guest who votes and then leaves would stall a one-validator table."""
    signer = SigningKey(digest("key", b"carla"))
    member_keys = make_member("carla").as_founder()
    proof = prove_key(SigningKey(digest("key", b"carla vote")), signer.public_key, bytes(32))
    for guest, code in ((1, ReceiptCode.GUEST), (0, ReceiptCode.DONE)):
        membership = make_membership(1)
        request = sign_envelope(
            signer, Domain.JOIN, bytes(32), encode(Join(member_keys, guest, proof))
        )
        newcomer = verify_join_request(request, bytes(32), verify)
        assert newcomer is not None
        assert membership.approve(0, newcomer) == 1
        assert membership.apply(1, SetVote(1), NOW_MS).code == code
        assert membership.apply(1, SetVote(0), NOW_MS) == DONE


def test_validator_change_waits_for_the_minimum_epoch_length_while_bets_are_in_play() -> None:
    membership = make_membership(5)
    membership.seal(NOW_MS)
    membership.apply(4, SetVote(0), NOW_MS)
    assert membership.is_change_due(NOW_MS + 1, in_play=False)
    assert not membership.is_change_due(NOW_MS + EPOCH_MS_MIN - 1, in_play=True)
    assert membership.is_change_due(NOW_MS + EPOCH_MS_MIN, in_play=True)


def test_inactive_validator_is_dropped_if_a_departure_would_leave_it_blocking_the_quorum() -> None:
    membership = make_membership(4)
    make_inactive(membership, 3)
    assert not membership.needs_new_epoch
    assert membership.apply(0, SetVote(0), NOW_MS) == DONE
    assert membership.next_validators() == (1, 2)


def test_only_one_candidate_is_added_if_one_of_sixteen_validators_remains() -> None:
    membership = make_membership(16, followers=3)
    for slot in (16, 17, 18):
        assert membership.apply(slot, SetVote(1), NOW_MS) == DONE
    assert {membership.apply(slot, SetVote(0), NOW_MS) for slot in range(15)} == {DONE}
    assert membership.next_validators() == (15, 16)
    assert membership.apply(15, SetVote(0), NOW_MS) == DONE
    assert membership.is_ending


def test_stepping_down_and_back_up_does_not_clear_the_reports_about_a_validator() -> None:
    membership = make_membership(5)
    make_inactive(membership, 0)
    assert membership.apply(0, SetVote(1), NOW_MS) == DONE
    assert membership.apply(0, SetVote(0), NOW_MS) == DONE
    assert membership.apply(0, SetVote(1), NOW_MS) == DONE
    assert is_changing(membership)


def test_two_members_toggling_validator_status_cannot_starve_a_third_candidate() -> None:
    membership = make_membership(4, followers=3)
    membership.apply(6, SetVote(1), NOW_MS)
    for turn in range(8):
        joining, leaving = (4, 5) if turn % 2 else (5, 4)
        membership.apply(joining, SetVote(1), NOW_MS)
        membership.apply(leaving, SetVote(0), NOW_MS)
        membership.seal(NOW_MS)
    assert 6 in membership.validator_slots


def test_table_ends_at_once_if_fewer_than_two_founding_validators_would_remain() -> None:
    membership = make_membership(2)
    validators = membership.validator_slots
    assert membership.apply(0, SetVote(0), 0) == DONE
    assert membership.is_change_due(0, in_play=True)
    membership.seal(0)
    restored = Membership.from_leaves(membership.fork().leaves())
    assert (restored.has_ended, restored.validator_slots) == (True, validators)
    assert restored.admission_refusal() == Receipt(ReceiptCode.GAME_OVER)


def test_table_that_has_only_had_one_validator_continues_with_one() -> None:
    membership = make_membership(1)
    assert membership.apply(0, RenewEpoch(0), NOW_MS) == DONE
    membership.seal(NOW_MS)
    assert (membership.has_ended, membership.is_ending) == (False, False)
    assert membership.apply(0, SetVote(0), NOW_MS) == DONE
    assert membership.is_ending


@pytest.mark.parametrize(
    "losses",
    [
        ("leaves",),
        ("convicted",),
        ("leaves", "convicted"),
        ("absent", "leaves", "leaves"),
        ("absent", "removed", "convicted"),
        ("absent", "absent", "removed", "leaves", "leaves", "convicted"),
    ],
)
def test_table_that_grew_from_one_validator_ends_instead_of_returning_to_one(
    losses: tuple[str, ...],
) -> None:
    membership = make_membership(1, followers=len(losses))
    for slot in range(1, len(losses) + 1):
        membership.apply(slot, SetVote(1), NOW_MS)
        membership.seal(NOW_MS)
    membership = Membership.from_leaves(membership.leaves())
    make_inactive(membership, *range(losses.count("absent")))
    for slot, loss in enumerate(losses):
        assert not membership.is_ending
        if loss == "leaves":
            membership.apply(slot, SetVote(0), NOW_MS)
        elif loss == "convicted":
            membership.convict(slot, OffenceKind.TWO_FINALIZE)
        elif loss == "removed":
            for approver in membership.validator_slots:
                membership.approve_motion(approver, Remove(slot), NOW_MS)
    assert membership.is_ending


def test_ending_the_game_takes_recent_approvals_of_a_majority_of_validators() -> None:
    membership = make_membership(4, followers=1)
    assert membership.apply(4, EndGame(), 0) == Receipt(ReceiptCode.NOT_A_VALIDATOR)
    for slot, time_ms in ((0, 0), (1, 1), (1, 2), (2, APPROVAL_MS)):
        assert membership.apply(slot, EndGame(), time_ms) == DONE
        assert not membership.is_ending
    assert membership.open_motions(APPROVAL_MS) == {EndGame(): (1, 2)}
    membership = Membership.from_leaves(membership.leaves())
    assert membership.apply(3, EndGame(), APPROVAL_MS) == DONE
    assert Membership.from_leaves(membership.leaves()).is_ending
    membership.seal(NOW_MS)
    assert (membership.has_ended, membership.lacks_validators) == (True, False)
    assert not make_membership(4).lacks_validators


def phone(number: int) -> Member:
    key = number.to_bytes(32, "big")
    keys = BoundKeys(key, key)
    return Member(key, f"phone {number}", keys, keys, wants_vote=0, guest=1)


def test_guest_beyond_a_party_needs_a_free_seat_or_a_hall_that_a_quorum_has_opened() -> None:
    membership = make_membership(5)
    for number in range(PARTY_GUESTS_MAX - 1):
        membership.approve(0, phone(number), is_enough=True)
    assert membership.approve(0, proposed := phone(100)) == DONE
    assert membership.approve(0, phone(101), is_enough=True) == 4 + PARTY_GUESTS_MAX
    is_full = Receipt(ReceiptCode.PARTY_FULL, (PARTY_GUESTS_MAX,))
    assert membership.approve(1, proposed, is_enough=True) == is_full
    restored = replace(phone(102), nickname=membership.members[5].nickname, replaces=(5,))
    assert isinstance(membership.approve(0, restored, is_enough=True), int)
    for slot in range(3):
        membership.approve_motion(slot, Remove(6), NOW_MS)
    assert isinstance(membership.approve(0, phone(103), is_enough=True), int)
    for slot in range(4):
        assert membership.approve(0, proposed, is_enough=True) == is_full
        assert membership.apply(slot, OpenHall(), NOW_MS) == DONE
    assert membership.apply(4, OpenHall(), NOW_MS) == DONE
    assert membership.open_motions(NOW_MS) == {}
    membership.seal(NOW_MS)
    membership = Membership.from_leaves(membership.leaves())
    assert isinstance(membership.approve(0, proposed, is_enough=True), int)


def test_majority_removes_several_guests_with_one_motion_that_can_name_no_computer() -> None:
    members = (*make_membership(5, followers=1).members, *map(phone, range(4)))
    membership, motion = Membership.genesis(members, range(5)), RemoveGuests.of((6, 7, 9))
    for slots, named in ((5, 6), 5), ((0, 6), 0), ((6, 10), 10), ((), 0):
        refusal = Receipt(ReceiptCode.NO_SUCH_PLAYER, (named,))
        assert membership.validate_removal(0, RemoveGuests.of(slots)) == refusal
    assert membership.validate_removal(5, motion) == Receipt(ReceiptCode.NOT_A_VALIDATOR)
    membership.approve_motion(0, motion, NOW_MS)
    membership.approve_motion(0, Remove(7), NOW_MS)
    for slot in range(3):
        membership.approve_motion(slot, Remove(9), NOW_MS)
    for slot in (1, 2):
        assert (membership.guest_count, membership.validate_removal(slot, motion)) == (3, None)
        membership.approve_motion(slot, motion, NOW_MS)
    assert (membership.guests(), membership.open_motions(NOW_MS)) == ([phone(2)], {})
    assert membership.validate_removal(0, motion) == Receipt(ReceiptCode.NO_SUCH_PLAYER, (9,))
    restored = replace(phone(5), nickname=membership.members[8].nickname, replaces=(8,))
    assert membership.approve(0, restored, is_enough=True) == len(membership.members) - 1
    copy = Membership.from_leaves(membership.leaves())
    assert copy.removed_guests == membership.removed_guests == (6, 7, 9)


def test_epoch_starts_without_approvals_of_motions() -> None:
    membership = make_membership(5)
    membership.apply(1, EndGame(), NOW_MS)
    assert membership.open_motions(NOW_MS) == {EndGame(): (1,)}
    membership.apply(0, RenewEpoch(0), NOW_MS)
    membership.seal(NOW_MS)
    assert membership.approvals == ()


def test_validator_displaces_only_its_own_approvals() -> None:
    membership = make_membership(4, followers=9)
    membership.approve_motion(1, Remove(4), NOW_MS)
    for target in range(4, 13):
        membership.approve_motion(0, Remove(target), NOW_MS)
    assert len(membership.approvals) == APPROVALS_PER_VALIDATOR + 1
    assert membership.open_motions(NOW_MS)[Remove(4)] == (1,)


@pytest.mark.parametrize(("target", "needed"), [(6, 3), (5, 4), (4, 4)])
def test_removal_takes_a_quorum_or_for_a_guest_a_majority(target: int, needed: int) -> None:
    guest = replace(make_member("guest", wants_vote=0), guest=1)
    membership = Membership.genesis((*make_membership(5, followers=1).members, guest), range(5))
    for slot in range(needed):
        assert membership.validate_removal(slot, Remove(target)) is None
        membership.approve_motion(slot, Remove(target), NOW_MS)
    assert membership.validate_removal(0, Remove(target)) == Receipt(
        ReceiptCode.NO_SUCH_PLAYER, (target,)
    )
    assert membership.open_motions(NOW_MS) == {}
    assert target not in membership.next_validators()


def test_removal_is_refused_for_followers_strangers_and_one_of_three_validators() -> None:
    membership = make_membership(3, followers=1)
    assert membership.validate_removal(3, Remove(0)) == Receipt(ReceiptCode.NOT_A_VALIDATOR)
    assert membership.validate_removal(0, Remove(4)) == Receipt(ReceiptCode.NO_SUCH_PLAYER, (4,))
    assert membership.validate_removal(0, Remove(2)) == Receipt(ReceiptCode.VOTE_IS_NEEDED)


def test_removal_frees_the_name_but_the_key_is_never_readmitted() -> None:
    membership = make_membership(1, followers=1)
    old = membership.members[1]
    membership.approve_motion(0, Remove(1), NOW_MS)
    same_key = replace(make_member("other"), identity=old.identity)
    assert membership.approve(0, same_key) == Receipt(ReceiptCode.REMOVED)
    assert membership.approve(0, replace(make_member("other"), nickname=old.nickname)) == 2


def test_locked_table_admits_nobody_until_a_validator_unlocks_it() -> None:
    membership = make_membership(2, followers=1)
    assert membership.approve(0, make_member("carla")) == DONE
    assert membership.apply(2, SetLocked(1), NOW_MS) == Receipt(ReceiptCode.NOT_A_VALIDATOR)
    assert membership.apply(0, SetLocked(1), NOW_MS) == DONE
    membership = Membership.from_leaves(membership.fork().leaves())
    assert membership.join_requests == ()
    assert membership.approve(1, make_member("carla")) == Receipt(ReceiptCode.LOCKED)
    assert membership.apply(1, SetLocked(0), NOW_MS) == DONE
    assert [membership.approve(slot, make_member("carla")) for slot in (1, 0)] == [DONE, 3]


def test_membership_round_trips_through_its_merkle_leaves_and_copies_are_independent() -> None:
    membership = make_membership(5, followers=2)
    membership.approve(0, make_member("x"))
    make_inactive(membership, 1)
    membership.convict(3, OffenceKind.FALSE_SHARE)
    rebuilt = Membership.from_leaves(membership.leaves())
    assert rebuilt.root() == membership.root()
    fork = membership.fork()
    fork.seal(NOW_MS)
    assert fork.root() != membership.root() == rebuilt.root()
    rebuilt.seal(NOW_MS)
    assert rebuilt.root() == fork.root()
    with pytest.raises(DecodeError):
        Membership.from_leaves(())


def toggle_vote(membership: Membership, slot: int, time_ms: int = NOW_MS) -> Receipt:
    """Let a follower ask for a vote and then give it up. Return the receipt of the request."""
    receipt = membership.apply(slot, SetVote(1), time_ms)
    for _ in range(2):
        if is_changing(membership):
            membership.seal(time_ms)
        assert membership.apply(slot, SetVote(0), time_ms) == DONE
    return receipt


def test_member_can_regain_its_vote_only_a_few_times_and_then_once_per_interval() -> None:
    membership, (burst, interval_ms) = make_membership(4, followers=2), MEMBER_VOTE_REQUESTS
    assert [toggle_vote(membership, 4) for _ in range(burst)] == [DONE] * burst
    membership = Membership.from_leaves(membership.leaves())
    root = membership.root()
    assert toggle_vote(membership, 4) == Receipt(ReceiptCode.VOTE_REQUESTED_TOO_OFTEN, (60,))
    assert toggle_vote(membership, 4, NOW_MS + interval_ms - 1).values == (1,)
    assert (membership.epoch, membership.root()) == (2 * burst, root)
    assert [toggle_vote(membership, 5) for _ in range(2)] == [DONE] * 2
    assert toggle_vote(membership, 4, NOW_MS + interval_ms) == DONE
    assert toggle_vote(membership, 4, NOW_MS + interval_ms) != DONE


def test_members_who_take_turns_share_one_limit_that_does_not_stop_a_newcomer() -> None:
    membership, (burst, interval_ms) = make_membership(2, followers=17), TABLE_VOTE_REQUESTS
    for _ in range(MEMBER_VOTE_REQUESTS.burst):
        for slot in range(2, 18):
            toggle_vote(membership, slot)
        membership = Membership.from_leaves(membership.leaves()).fork()
    assert membership.epoch == 2 * (16 + burst)
    assert toggle_vote(membership, 18) == DONE
    assert toggle_vote(membership, 18).code == ReceiptCode.VOTE_REQUESTED_TOO_OFTEN
    for _ in range(2):  # Nor does it stop a validator that needs a new epoch to deal.
        assert membership.apply(0, RenewEpoch(membership.epoch), NOW_MS) == DONE
        membership.seal(NOW_MS)
    assert toggle_vote(membership, 18, NOW_MS + interval_ms) == DONE


def test_repeated_request_of_a_candidate_or_validator_does_not_count_toward_the_limit() -> None:
    membership = make_membership(4, followers=1)
    for _ in range(2 * MEMBER_VOTE_REQUESTS.burst):
        for slot, vote in ((4, 1), (0, 0), (0, 1)):
            assert membership.apply(slot, SetVote(vote), NOW_MS) == DONE


def test_member_cannot_keep_an_applicant_out_by_registering_its_dealing_key() -> None:
    membership, newcomer = make_membership(2, followers=1), make_member("carla")
    assert membership.approve(0, newcomer) == DONE
    copy = next_keys(1, key_of("own"), newcomer.dealing_key)
    assert membership.apply(2, copy, NOW_MS) == DONE
    assert membership.approve(1, newcomer) == 3


def test_removed_member_is_no_candidate_and_is_discharged_once_its_vote_is_not_needed() -> None:
    membership = make_membership(4, followers=2)
    for slot in (3, 4):
        membership._replace(slot, replace(membership.members[slot], removed=1, wants_vote=1))
    assert [membership.is_discharged(slot) for slot in (3, 4, 5)] == [False, True, False]
    assert not membership._is_candidate(4)


def test_snapshot_with_an_invalid_name_or_validator_list_is_refused() -> None:
    valid = make_membership(2)
    renamed = (replace(valid.members[0], nickname="two\nlines"), valid.members[1])
    for forged, match in (
        (replace(valid, members=renamed), "nickname"),
        (replace(valid, validator_slots=()), "the validators are not|length"),
        (replace(valid, validator_slots=(0, 9)), "the validators are not"),
        (replace(valid, validator_slots=valid.validator_slots[::-1]), "the validators are not"),
    ):
        with pytest.raises(DecodeError, match=match):
            Membership.from_leaves(forged.leaves())


def test_only_a_computer_with_the_mark_in_its_name_is_the_table() -> None:
    marked = make_member("Ann (table)")
    members = marked, replace(marked, guest=1), make_member("Ann")
    assert [member.is_table for member in members] == [True, False, False]
