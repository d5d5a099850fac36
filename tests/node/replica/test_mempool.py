"""The mempool: bounded storage of pending actions, each verified once (PROTOCOL 11.8)."""

import pytest
from msgspec.structs import replace

from consensus.crypto.signing import (
    Domain,
    PublicKey,
    SigningKey,
    parse_envelope,
    sign_envelope,
    verify,
)
from consensus.encoding import digest, encode
from consensus.protocol.messages import ACTION_BYTES_MAX
from node.game.operations import PlaceBet, PlaceBets, Ready, Roll
from node.game.params import GUESTS_MAX
from node.game.players import BURST_ALLOWANCE_MS, Account
from node.replica.membership import Admit, Membership, new_member
from node.replica.mempool import (
    ACTIONS_AHEAD_MAX,
    OPERATIONS_PER_ACTION_MAX,
    OPERATIONS_PER_BLOCK_MAX,
    RESEND_BYTES_MAX,
    Action,
    ActionBody,
    Mempool,
    rotation,
    sign_action,
)

CHAIN = digest("test", b"chain")
KEYS = [SigningKey(digest("key", bytes((i,)))) for i in range(4)]


class CountingVerify:
    def __init__(self) -> None:
        self.calls = 0

    def __call__(self, key: PublicKey, message: bytes, signature: bytes, /) -> bool:
        self.calls += 1
        return verify(key, message, signature)


MEMBERS = [
    new_member(key.public_key, f"player {slot}", key.public_key, bytes(32), votes=True)
    for slot, key in enumerate(KEYS)
]
ROSTER = Membership.genesis(MEMBERS, range(len(MEMBERS)))


def always_eligible(_player: int) -> bool:
    return True


def make_pool() -> tuple[Mempool, CountingVerify]:
    verifier = CountingVerify()
    pool = Mempool(CHAIN, verifier)
    pool.prune([0] * 4)
    return pool, verifier


def action(player: int, seq: int, *, session: int = 0, operations: int = 1) -> Action:
    return sign_action(KEYS[player], CHAIN, player, seq, [Ready(session)] * operations)


def admit(pool: Mempool, envelope: bytes) -> str | None:
    return pool.add_from_peer(parse_envelope(envelope), envelope, ROSTER)


def test_action_signature_is_verified_once_across_gossip_and_blocks() -> None:
    pool, verifier = make_pool()
    sent = action(1, 1)
    assert admit(pool, sent.envelope) is None
    assert admit(pool, sent.envelope) is None
    assert pool.verify_and_add(sent.envelope, ROSTER) == sent
    assert verifier.calls == 1
    other = action(2, 1)
    assert pool.verify_and_add(other.envelope, ROSTER) == other
    assert admit(pool, other.envelope) is None
    assert pool.verify_and_add(other.envelope, ROSTER) == other
    assert verifier.calls == 2


def test_forged_wrong_chain_and_non_member_actions_are_not_stored() -> None:
    pool, _ = make_pool()
    non_member = sign_action(SigningKey(bytes(32)), CHAIN, 0, 1, [Roll(0)]).envelope
    # Not a peer fault: the peer may have admitted a member that this node has not seen yet.
    assert admit(pool, non_member) is None
    assert pool.verify_and_add(non_member, ROSTER) == "action is not from a player at this table"
    good = action(0, 1).envelope
    forged = good[:-1] + bytes((good[-1] ^ 1,))
    assert admit(pool, forged) == "action has an invalid signature"
    wrong_chain = sign_action(KEYS[0], digest("test", b"other"), 0, 1, [Roll(0)]).envelope
    assert pool.verify_and_add(wrong_chain, ROSTER) == "action has an invalid signature"
    assert len(pool) == 0


def test_malformed_or_oversized_action_is_rejected() -> None:
    pool, _ = make_pool()
    for payload in (
        encode((1, ((99, 0),))),
        encode((1, ())),
        encode((0, ((9, 0, 0),))),
        encode((1, ((9, 0, 0, 0),))),
        encode((1, ((9, 0),))),  # The roll number has a default, but must be spelled out.
        encode(ActionBody(1, (Ready(0),) * (OPERATIONS_PER_ACTION_MAX + 1))),
    ):
        envelope = sign_envelope(KEYS[0], Domain.ACTION, CHAIN, payload)
        fault = admit(pool, envelope)
        assert fault is not None
        assert "malformed action" in fault
        assert isinstance(pool.verify_and_add(envelope, ROSTER), str)
    assert len(pool) == 0


def test_largest_action_of_bets_fits_within_the_byte_limit() -> None:
    operations = [PlaceBet(1023, 255, 255, 2**53 - 1, 2**32 - 1)] * OPERATIONS_PER_ACTION_MAX
    assert len(sign_action(KEYS[0], CHAIN, 0, 2**62, operations).envelope) <= ACTION_BYTES_MAX


def test_actions_with_stale_or_far_future_sequence_numbers_are_dropped() -> None:
    pool, verifier = make_pool()
    for seq in range(1, 100):
        assert admit(pool, action(0, seq).envelope) is None
    assert len(pool) == ACTIONS_AHEAD_MAX
    assert verifier.calls == ACTIONS_AHEAD_MAX
    pool.prune([5, 0, 0, 0])
    assert len(pool) == ACTIONS_AHEAD_MAX - 5
    assert admit(pool, action(0, 5).envelope) is None
    assert len(pool) == ACTIONS_AHEAD_MAX - 5


def test_second_action_with_the_same_sequence_number_is_valid_in_blocks_but_not_stored() -> None:
    pool, _ = make_pool()
    first, second = action(0, 1, session=1), action(0, 1, session=2)
    assert admit(pool, first.envelope) is None
    assert admit(pool, second.envelope) is None
    assert pool.next_actions([0] * 4, 1, 1 << 20, ROSTER, is_eligible=always_eligible) == [first]
    assert pool.verify_and_add(second.envelope, ROSTER) == second
    assert pool.next_actions([0] * 4, 1, 1 << 20, ROSTER, is_eligible=always_eligible) == [first]


@pytest.mark.parametrize("height", range(9))
def test_next_actions_rotates_players_by_height_and_stops_at_sequence_gaps(
    height: int,
) -> None:
    pool, _ = make_pool()
    for player, seq in ((0, 1), (0, 2), (1, 1), (2, 2), (3, 4), (3, 5)):
        admit(pool, action(player, seq).envelope)
    selected = [
        (entry.player, entry.seq)
        for entry in pool.next_actions(
            [0, 0, 0, 3], height, 1 << 20, ROSTER, is_eligible=always_eligible
        )
    ]
    expected = {0: [(0, 1), (0, 2)], 1: [(1, 1)], 2: [], 3: [(3, 4), (3, 5)]}
    assert selected == [
        player_seq for player in rotation((0, 1, 3), height) for player_seq in expected[player]
    ]
    assert selected[0][0] == (0, 1, 3)[height % 3]


def test_players_take_equal_turns_to_be_first_however_many_members_are_absent() -> None:
    pool, _ = make_pool()
    seqs = [0] * 104
    pool.prune(seqs)
    for player in range(4):
        admit(pool, action(player, 1).envelope)
    firsts = [
        pool.next_actions(seqs, height, 1 << 20, ROSTER, is_eligible=always_eligible)[0].player
        for height in range(8)
    ]
    assert firsts == [0, 1, 2, 3] * 2


@pytest.mark.parametrize("height", range(4))
def test_full_blocks_serve_the_player_who_has_waited_longest_at_any_height(height: int) -> None:
    pool, _ = make_pool()
    for player in (2, 0, 3, 1):
        for seq in (1, 2):
            admit(pool, action(player, seq).envelope)
    seqs, served = [0] * 4, []
    for _ in range(8):
        (only,) = pool.next_actions(seqs, height, 10, ROSTER, is_eligible=always_eligible)
        served.append(only.player)
        seqs[only.player] += 1
        pool.prune(seqs)
    assert served == [2, 0, 3, 1] * 2


def test_next_actions_respects_block_limits_but_returns_at_least_one_action() -> None:
    pool, _ = make_pool()
    for seq in range(1, 6):
        admit(pool, action(0, seq, operations=2_800).envelope)
    sizes = [
        len(action.operations)
        for action in pool.next_actions([0] * 4, 1, 1 << 20, ROSTER, is_eligible=always_eligible)
    ]
    assert sum(sizes) <= OPERATIONS_PER_BLOCK_MAX
    assert len(sizes) == OPERATIONS_PER_BLOCK_MAX // 2_800
    assert len(pool.next_actions([0] * 4, 1, 10, ROSTER, is_eligible=always_eligible)) == 1


def test_earliest_inclusion_follows_the_rate_limit_of_players_with_a_next_action() -> None:
    pool, _ = make_pool()
    for seq in (1, 2, 3):
        admit(pool, action(0, seq).envelope)
    limited = [Account(0, seq=2, owed_ms=BURST_ALLOWANCE_MS + 7)]
    assert [pool.earliest_inclusion_ms(limited, held) for held in ({}, {0: 6}, {0: 8})] == [7, 7, 8]
    assert pool.earliest_inclusion_ms([Account(0, seq=3)], {}) is None


def test_player_with_many_actions_leaves_room_in_each_block_for_other_players() -> None:
    pool, _ = make_pool()
    for seq in range(1, 9):
        admit(pool, action(0, seq, operations=2_800).envelope)
    for player in (1, 2):
        for seq in range(1, 4):
            admit(pool, action(player, seq, operations=100).envelope)
    for height in range(4):
        selected = pool.next_actions([0] * 4, height, 1 << 20, ROSTER, is_eligible=always_eligible)
        sizes = dict.fromkeys(range(4), 0)
        for entry in selected:
            sizes[entry.player] += len(entry.operations)
        assert sizes == {0: 5_600, 1: 300, 2: 300, 3: 0}, height
        assert [(entry.player, entry.seq) for entry in selected] == [
            (player, seq)
            for player in rotation(range(3), height)
            for seq in range(1, {0: 3, 1: 4, 2: 4, 3: 1}[player])
        ]
    eligible_only = pool.next_actions(
        [0] * 4, 0, 1 << 20, ROSTER, is_eligible=lambda player: player == 1
    )
    assert [(entry.player, entry.seq) for entry in eligible_only] == [(1, 1), (1, 2), (1, 3)]


def test_action_of_a_member_whose_admission_is_not_final_is_verified_but_not_stored() -> None:
    pool = Mempool(CHAIN, verify)
    pool.prune([0] * 2)
    newcomer_action = action(3, 1)
    assert pool.verify_and_add(newcomer_action.envelope, ROSTER) == newcomer_action
    assert len(pool) == 0
    pool.prune([0] * 4)
    assert admit(pool, newcomer_action.envelope) is None
    assert len(pool) == 1


def test_each_part_of_a_multi_part_bet_counts_toward_action_and_block_limits() -> None:
    pool, _ = make_pool()
    multi_part = PlaceBets(0, ((1, 0, 5),) * 50)
    fault = admit(pool, sign_action(KEYS[0], CHAIN, 0, 1, [multi_part] * 71).envelope)
    assert fault == f"action has 3550 operations; the limit is {OPERATIONS_PER_ACTION_MAX}"
    for seq in (1, 2, 3):
        assert admit(pool, sign_action(KEYS[0], CHAIN, 0, seq, [multi_part] * 56).envelope) is None
    assert len(pool.next_actions([0] * 4, 1, 1 << 20, ROSTER, is_eligible=always_eligible)) == 2


def test_action_over_the_byte_limit_is_rejected() -> None:
    pool, _ = make_pool()
    oversized = sign_action(KEYS[0], CHAIN, 0, 1, [Admit(bytes(1_000), 0, ())] * 70).envelope
    assert len(oversized) > ACTION_BYTES_MAX
    assert (
        admit(pool, oversized)
        == f"action has {len(oversized)} bytes; the limit is {ACTION_BYTES_MAX}"
    )


def test_guest_has_lower_limits_in_gossip_and_in_blocks() -> None:
    roster = Membership.genesis([*MEMBERS[:3], replace(MEMBERS[3], guest=1)], range(3))
    pool, _ = make_pool()
    long = sign_action(KEYS[3], CHAIN, 3, 1, [Admit(bytes(1_000), 0, ())] * 4).envelope
    for envelope, fault in (
        (long, f"action has {len(long)} bytes; the limit is 4096"),
        (action(3, 1, operations=201).envelope, "action has 201 operations; the limit is 200"),
    ):
        assert pool.add_from_peer(parse_envelope(envelope), envelope, roster) == fault
        assert pool.verify_and_add(envelope, roster) == fault
    largest = action(3, 1, operations=200)
    assert (pool.verify_and_add(largest.envelope, roster), len(pool)) == (largest, 1)


def test_action_from_a_stored_block_returns_to_the_mempool_without_verification() -> None:
    """The stored block may never become final, so its actions must stay available."""
    pool, verifier = make_pool()
    stored = action(1, 1)
    assert pool.verify_and_add(stored.envelope, ROSTER, trusted=True) == stored
    assert (len(pool), verifier.calls) == (1, 0)
    assert pool.next_actions([0] * 4, 1, ACTION_BYTES_MAX, ROSTER, is_eligible=always_eligible) == [
        stored
    ]


def test_block_gets_no_more_actions_of_one_player_than_validators_accept() -> None:
    pool, _ = make_pool()
    for seq in range(1, ACTIONS_AHEAD_MAX + 2):
        pool.add(action(0, seq))
    selected = pool.next_actions([0] * 4, 1, 1 << 20, ROSTER, is_eligible=always_eligible)
    assert len(selected) == ACTIONS_AHEAD_MAX


@pytest.mark.parametrize("weight", [1, 4, 8])
def test_flood_of_phones_leaves_room_for_a_computers_taps_and_a_guests_tap(weight: int) -> None:
    roster = Membership.genesis([*MEMBERS, *[replace(MEMBERS[0], guest=1)] * GUESTS_MAX], range(4))
    pool, seqs = Mempool(CHAIN, verify), [0] * len(roster.members)
    first, *phones, guest = range(len(MEMBERS), len(seqs))
    pool.add(replace(action(0, 1, operations=OPERATIONS_PER_ACTION_MAX), player=first))
    for flood in (action(0, seq, operations=weight) for seq in (1, 2, 3)):
        for phone in phones:
            pool.add(replace(flood, player=phone))
    bet = PlaceBet(0, 1, 0, 500, roll=300)
    taps = [sign_action(KEYS[1], CHAIN, 1, seq + 1, [bet]) for seq in range(ACTIONS_AHEAD_MAX)]
    taps.append(sign_action(KEYS[2], CHAIN, guest, 1, [bet]))
    for tap in taps:
        pool.add(tap)
    selected = pool.next_actions(seqs, 0, RESEND_BYTES_MAX, roster, is_eligible=always_eligible)
    assert [each for each in selected if each.player in {1, guest}] == taps
