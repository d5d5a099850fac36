"""The mempool: bounded storage of pending actions, each verified once (PROTOCOL 11.8)."""

from msgspec.structs import replace

from consensus.crypto.signing import (
    Domain,
    PublicKey,
    SigningKey,
    sign_envelope,
    verify,
)
from consensus.encoding import digest, encode
from consensus.protocol.messages import ACTION_BYTES_MAX
from node.game.operations import PlaceBet, PlaceBets, Ready, Roll
from node.game.players import Account
from node.replica.genesis import MemberKeys
from node.replica.membership import Admit, Membership, new_member
from node.replica.mempool import (
    ACTIONS_AHEAD_MAX,
    OPERATIONS_PER_ACTION_MAX,
    Action,
    ActionBody,
    Mempool,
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
    new_member(MemberKeys(key.public_key, key.public_key, bytes(32), f"player {slot}"), votes=True)
    for slot, key in enumerate(KEYS)
]
ROSTER = Membership.genesis(MEMBERS, range(len(MEMBERS)))


def accounts(*seqs: int) -> list[Account]:
    return [Account(0, seq=seq) for seq in seqs]


def make_pool(roster: Membership = ROSTER) -> tuple[Mempool, CountingVerify]:
    verifier = CountingVerify()
    pool = Mempool(CHAIN, verifier)
    pool.prune(accounts(0, 0, 0, 0), roster)
    return pool, verifier


def action(player: int, seq: int, *, session: int = 0, operations: int = 1) -> Action:
    return sign_action(KEYS[player], CHAIN, player, seq, [Ready(session)] * operations)


def admit(pool: Mempool, envelope: bytes) -> str | None:
    return pool.add_from_peer([envelope], ROSTER)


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
    pool.prune(accounts(5, 0, 0, 0), ROSTER)
    assert len(pool) == ACTIONS_AHEAD_MAX - 5
    assert admit(pool, action(0, 5).envelope) is None
    assert len(pool) == ACTIONS_AHEAD_MAX - 5


def test_second_action_with_the_same_sequence_number_is_valid_in_blocks_but_not_stored() -> None:
    pool, _ = make_pool()
    first, second = action(0, 1, session=1), action(0, 1, session=2)
    assert admit(pool, first.envelope) is None
    assert admit(pool, second.envelope) is None
    assert pool.actions_after(0, 0) == [first]
    assert pool.verify_and_add(second.envelope, ROSTER) == second
    assert pool.actions_after(0, 0) == [first]


def test_smaller_action_replaces_a_larger_one_with_its_number() -> None:
    pool, _ = make_pool()
    small = action(0, 1, operations=2)
    for sent in action(0, 1, operations=9), small, action(0, 1, operations=3):
        assert admit(pool, sent.envelope) is None
    assert (pool.actions_after(0, 0), len(pool)) == ([small], 1)


def test_only_players_with_newer_actions_are_listed_as_changed() -> None:
    pool, _ = make_pool()
    for player in (0, 1, 2):
        admit(pool, action(player, 1).envelope)
    changes = pool.changes
    assert [*pool.players_since(changes)] == []
    for player, seq in (3, 1), (0, 2):
        admit(pool, action(player, seq).envelope)
    assert [*pool.players_since(changes)] == [0, 3]
    pool.prune(accounts(1, 1, 0, 1), ROSTER)
    assert [*pool.players_since(-1)] == [0, 2]


def test_action_of_a_member_whose_admission_is_not_final_is_verified_but_not_stored() -> None:
    pool = Mempool(CHAIN, verify)
    pool.prune(accounts(0, 0), Membership.genesis(MEMBERS[:2], range(2)))
    newcomer_action = action(3, 1)
    assert pool.verify_and_add(newcomer_action.envelope, ROSTER) == newcomer_action
    assert len(pool) == 0
    pool.prune(accounts(0, 0, 0, 0), ROSTER)
    assert admit(pool, newcomer_action.envelope) is None
    assert len(pool) == 1


def test_each_part_of_a_multi_part_bet_counts_toward_the_limit_and_the_size() -> None:
    pool, _ = make_pool()
    multi_part = PlaceBets(0, ((1, 0, 5),) * 50)
    fault = admit(pool, sign_action(KEYS[0], CHAIN, 0, 1, [multi_part] * 71).envelope)
    assert fault == f"action has 3550 operations; the limit is {OPERATIONS_PER_ACTION_MAX}"
    assert sign_action(KEYS[0], CHAIN, 0, 1, [multi_part] * 2).size == 2_000


def test_action_over_the_byte_limit_is_rejected() -> None:
    pool, _ = make_pool()
    oversized = sign_action(KEYS[0], CHAIN, 0, 1, [Admit(bytes(1_000), 0, ())] * 70).envelope
    assert len(oversized) > ACTION_BYTES_MAX
    assert (
        admit(pool, oversized)
        == f"action has {len(oversized)} bytes; the limit is {ACTION_BYTES_MAX}"
    )


def roster_with_guest(*, removed: int = 0) -> Membership:
    guest = replace(MEMBERS[3], guest=1, removed=removed)
    return Membership.genesis([*MEMBERS[:3], guest], range(3))


def test_guest_has_lower_limits_in_gossip_and_in_blocks() -> None:
    roster = roster_with_guest()
    pool, _ = make_pool(roster)
    long = sign_action(KEYS[3], CHAIN, 3, 1, [Admit(bytes(240), 0, ())]).envelope
    for envelope, fault in (
        (long, f"action has {len(long)} bytes; the limit is 320"),
        (action(3, 1, operations=17).envelope, "action has 17 operations; the limit is 16"),
    ):
        assert pool.add_from_peer([envelope], roster) == fault
        assert pool.verify_and_add(envelope, roster) == fault
    largest = [action(3, seq, operations=16) for seq in range(1, 9)]
    assert [pool.verify_and_add(each.envelope, roster) for each in largest] == largest
    assert pool.actions_after(3, 0) == largest[:4]


def test_removed_guests_actions_are_dropped_without_blaming_the_sender() -> None:
    pool, verifier = make_pool(roster_with_guest())
    assert admit(pool, action(3, 2).envelope) is None
    pool.prune(accounts(0, 0, 0, 0), roster_with_guest(removed=1))
    assert admit(pool, action(3, 1).envelope) is None
    assert (len(pool), verifier.calls) == (0, 1)


def test_action_from_a_stored_block_returns_to_the_mempool_without_verification() -> None:
    """The stored block may never become final, so its actions must stay available."""
    pool, verifier = make_pool()
    stored = action(1, 1)
    assert pool.verify_and_add(stored.envelope, ROSTER, trusted=True) == stored
    assert (len(pool), verifier.calls) == (1, 0)
    assert pool.actions_after(1, 0) == [stored]
