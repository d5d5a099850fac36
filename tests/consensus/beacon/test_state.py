"""Tests of the replicated beacon state (PROTOCOL 11.3 and 11.6).

They cover deal certificates, the selection of a roll's secrets, and settlements.
"""

from itertools import combinations, product

import pytest
from hypothesis import given, settings, strategies as st

from consensus.beacon.block_items import (
    DealCertificate,
    SecretPosition,
    Settle,
    check_counts,
    recompute_seed,
)
from consensus.beacon.state import (
    PENDING_ROLLS_MAX,
    UNUSED_BATCHES_MAX,
    BeaconState,
    RollsLeaf,
    SettledRoll,
)
from consensus.crypto.shamir import PRIME, recover
from consensus.encoding import DecodeError, decode_as, digest, encode
from consensus.protocol.validators import quorum
from consensus.vss.dealing import BATCH, FIRST_BATCH, Dealing
from tests.consensus.beacon.dealt_chain import CLOSE, DealtChain, replace, with_first_opening
from tests.consensus.beacon.harness import (
    CHAIN,
    certify,
    corrupt_share,
    make_context,
    make_dealing,
    open_secret,
    open_void_secret,
)


def settle_or_fail(chain: DealtChain, roll: int) -> SettledRoll:
    result = chain.settle(roll)
    assert isinstance(result, SettledRoll), result
    return result


# Deal certificates.


@pytest.mark.parametrize(
    ("n", "ackers", "published", "error"),
    [
        (4, (0, 1, 2, 3), (), None),
        (4, (0, 1, 2), (3,), None),
        (4, (0, 1, 2), (), "3 acks and 0 published; 4 together are needed"),
        (4, (0, 1), (2,), "2 acks; 3 are needed"),
        (4, (0, 1, 2), (2,), "shares are published for a holder that acknowledged them"),
        (4, (0, 1, 2, 3), (3,), "shares are published for a holder that acknowledged them"),
        (5, (0, 1, 2, 3), (4,), None),
        (5, (0, 1, 2, 3), (), "4 acks and 0 published; 5 together are needed"),
        (7, (0, 1, 2, 3, 4), (5, 6), None),
        (7, (0, 1, 2, 3, 4), (5,), "5 acks and 1 published; 7 together are needed"),
        (7, (0, 1, 2, 3, 4, 5), (6,), None),
        (7, (0, 1, 2, 3), (4, 5, 6), "4 acks; 5 are needed"),
        (1, (0,), (), None),
        (2, (0, 1), (), None),
        (2, (0,), (1,), "1 acks; 2 are needed"),
        (3, (0, 1), (2,), "2 acks; 3 are needed"),
    ],
)
def test_secret_sharing_certificate_needs_enough_acks_and_published_shares(
    n: int, ackers: tuple[int, ...], published: tuple[int, ...], error: str | None
) -> None:
    state = BeaconState.genesis(make_context(n))
    item = encode(certify(make_dealing(n, 0), n, ackers, published))
    assert state.add_certificate(item) == error


def test_deal_certificate_with_too_many_published_shares_is_rejected_for_that_reason() -> None:
    # With t = q, the other conditions imply this one. It is checked because secrecy depends on it.
    error = check_counts(make_context(4), (0, 1, 2), (3, 4))
    assert error == "shares of 2 holders are published; at most 1"


@pytest.mark.slow
@pytest.mark.parametrize("n", range(1, 129))
def test_f_byzantine_validators_can_neither_reconstruct_nor_withhold_a_certified_secret(
    n: int,
) -> None:
    context = make_context(n)
    f, q, t = context.validators.f, context.validators.q, context.t
    assert t == q
    certified = 0
    for acks, published in product(range(n + 1), range(n // 2 + 1)):
        ackers = range(min(acks, n - published))
        if check_counts(context, ackers, range(n - published, n)) is None:
            certified += 1
            assert published + f < t
            assert len(ackers) - f + published >= t
            assert len(ackers) >= q
    assert certified
    # A certificate is always possible: with acks from all holders, or with f holders offline.
    assert check_counts(context, range(n), ()) is None
    assert check_counts(context, range(n - f), range(n - f, n)) is None


def test_threshold_and_published_share_limit_match_the_specification() -> None:
    contexts = {n: make_context(n) for n in (1, 2, 3, 4, 5, 6, 7, 16, 31, 64)}
    assert {n: c.t for n, c in contexts.items()} == {
        1: 1, 2: 2, 3: 3, 4: 3, 5: 4, 6: 5, 7: 5, 16: 11, 31: 21, 64: 43
    }  # fmt: skip
    assert {n: c.published_max for n, c in contexts.items()} == {
        1: 0, 2: 1, 3: 2, 4: 1, 5: 2, 6: 3, 7: 2, 16: 5, 31: 10, 64: 21
    }  # fmt: skip


def make_invalid_certificates() -> dict[str, DealCertificate]:
    """Return deal certificates that each have one defect, by description."""
    good = certify(make_dealing(4, 0), 4, (0, 1, 2), (3,))
    full = certify(make_dealing(4, 0), 4, (0, 1, 2, 3))
    other = certify(make_dealing(4, 1), 4, (0, 1, 2), (3,))
    first, second, third = good.signatures
    return {
        "an ack of another dealing": replace(good, signatures=(first, second, other.signatures[2])),
        "acks in another order": replace(good, signatures=(second, first, third)),
        "one ack twice": replace(good, signatures=(first, first, third)),
        "missing ack": replace(good, signatures=(first, second)),
        "extra ack": replace(good, signatures=(first, second, third, third)),
        "other ackers": replace(good, ackers=b"\x0b", published=b"\x04"),
        "ackers out of range": replace(good, ackers=b"\x17"),
        "published out of range": replace(good, published=b"\x18"),
        "a longer bitmap": replace(good, ackers=b"\x07\x00"),
        "another dealer's header": replace(good, deal=other.deal),
        "another dealer's published shares": replace(good, grid=other.grid),
        "no published shares": replace(good, grid=b""),
        "a grid without published holders": replace(full, grid=good.grid),
        "a published share changed": replace(good, grid=good.grid[:-1] + bytes((1,))),
        "a truncated header": replace(good, deal=good.deal[:-1]),
        "a header with another signature": replace(good, deal=good.deal[:-64] + bytes(64)),
        "another epoch": certify(make_dealing(4, 0, epoch=1), 4, (0, 1, 2, 3)),
        "an unknown dealer": replace(good, deal=certify(make_dealing(16, 9), 16, ()).deal),
        "another kind": replace(good, kind=2),
    }


@pytest.mark.parametrize("defect", make_invalid_certificates())
def test_secret_sharing_certificate_with_any_defect_is_rejected(defect: str) -> None:
    state = BeaconState.genesis(make_context(4))
    root = state.root()
    assert state.add_certificate(encode(make_invalid_certificates()[defect])) is not None
    assert (state.root(), state.can_close()) == (root, False)


@pytest.mark.slow
@settings(deadline=None, max_examples=150)
@given(st.data())
def test_secret_sharing_certificate_with_any_flipped_bit_is_rejected(data: st.DataObject) -> None:
    item = bytearray(encode(certify(make_dealing(4, 0), 4, (0, 1, 2), (3,))))
    bit = data.draw(st.integers(0, 8 * len(item) - 1))
    item[bit // 8] ^= 1 << bit % 8
    assert BeaconState.genesis(make_context(4)).add_certificate(bytes(item)) is not None


@pytest.mark.slow
@settings(deadline=None)
@given(st.binary(max_size=300))
def test_arbitrary_bytes_are_rejected_as_deal_certificate_and_as_settlement(item: bytes) -> None:
    chain = DealtChain(1)
    chain.close()
    assert isinstance(chain.state.add_certificate(item), str)
    assert isinstance(chain.state.settle(item), str)


def test_dealers_batches_of_secrets_must_be_consecutive_with_at_most_two_unused() -> None:
    assert UNUSED_BATCHES_MAX == 2
    chain = DealtChain(4)
    assert chain.add(make_dealing(4, 0, batch=2)) == "dealer 0 sent batch 2, expected batch 1"
    assert chain.add(make_dealing(4, 0, batch=0)) == "dealer 0 sent batch 0, expected batch 1"
    assert chain.add(make_dealing(4, 0, batch=1)) is None
    error = "dealer 0 has 2 unused batches; the limit is 2"
    assert chain.add(make_dealing(4, 0, batch=2)) == error
    for height in range(1, FIRST_BATCH + 1):
        assert chain.add(make_dealing(4, 0, batch=2)) == error
        settle_or_fail(chain, chain.close(height))
    assert chain.add(make_dealing(4, 0, batch=2)) is None


# Closing a roll.


@pytest.mark.slow
@pytest.mark.parametrize("n", [1, 2, 3, 4, 5, 7, 16, 31])
def test_roll_uses_a_secret_of_every_usable_dealer_and_needs_a_threshold_of_dealers(n: int) -> None:
    t = quorum(n)
    for dealers in sorted({t - 1, t, n}):
        chain = DealtChain(n, dealers=dealers)
        assert chain.state.can_close() == (dealers >= t)
        if dealers >= t:
            chain.close()
            positions = chain.state.pending[0].positions
            assert positions == tuple(SecretPosition(dealer, 0, 0) for dealer in range(dealers))


def test_closing_a_roll_with_too_few_secret_dealers_fails_an_assertion() -> None:
    with pytest.raises(AssertionError, match="t usable dealers"):
        DealtChain(4, dealers=2).state.close(1)


@pytest.mark.slow
@pytest.mark.parametrize("usable", [32, 29])
def test_rolls_rotate_through_usable_secret_dealers_with_more_than_31_validators(
    usable: int,
) -> None:
    n, t = 32, quorum(32)
    chain = DealtChain(n, dealers=usable)
    for dealer in range(usable):
        assert chain.add(make_dealing(n, dealer, batch=1)) is None
    for height in range(1, 40):
        roll = chain.close(height)
        rotation = [(roll + i) % n for i in range(n) if (roll + i) % n < usable]
        assert [p.dealer for p in chain.state.pending[0].positions] == rotation[:t]
        settle_or_fail(chain, roll)


def test_each_secret_is_used_by_exactly_one_roll_in_any_settlement_order() -> None:
    chain = DealtChain(4)
    for dealer in range(4):
        assert chain.add(make_dealing(4, dealer, batch=1)) is None
    used: set[SecretPosition] = set()
    for height in range(1, FIRST_BATCH + BATCH + 1):
        roll = chain.close(height)
        positions = chain.state.pending[-1].positions
        assert used.isdisjoint(positions)
        used.update(positions)
        if len(chain.state.pending) > 5:
            settle_or_fail(chain, chain.state.pending[roll % 5].roll)
    assert used == {
        SecretPosition(d, b, k)
        for d in range(4)
        for b, size in enumerate((FIRST_BATCH, BATCH))
        for k in range(size)
    }
    assert not chain.state.can_close()


def test_roll_uses_the_batch_of_secrets_with_fewest_published_shares_then_the_oldest() -> None:
    chain = DealtChain(4, dealers=0)
    for dealer in range(4):
        assert chain.add(make_dealing(4, dealer, batch=0), () if dealer else (3,)) is None
        assert chain.add(make_dealing(4, dealer, batch=1)) is None
    batches = []
    for height in range(1, FIRST_BATCH + BATCH + 1):
        roll = chain.close(height)
        batches.append(tuple(position.batch for position in chain.state.pending[0].positions))
        settle_or_fail(chain, roll)
    assert (
        batches
        == [(1, 0, 0, 0)] * FIRST_BATCH
        + [(1, 1, 1, 1)] * (BATCH - FIRST_BATCH)
        + [(0, 1, 1, 1)] * FIRST_BATCH
    )


def test_no_roll_closes_at_the_limit_of_unsettled_rolls_until_one_is_settled() -> None:
    chain = DealtChain(4)
    for dealer in range(4):
        assert chain.add(make_dealing(4, dealer, batch=1)) is None
    for height in range(1, PENDING_ROLLS_MAX + 1):
        assert chain.state.can_close()
        chain.close(height)
    assert not chain.state.can_close()
    settle_or_fail(chain, 0)
    assert chain.state.can_close()


def test_closing_two_rolls_in_one_block_fails_an_assertion() -> None:
    chain = DealtChain(4)
    chain.close(5)
    with pytest.raises(AssertionError, match="two closes at height 5"):
        chain.state.close(5)


def test_hash_of_the_block_that_closes_betting_is_recorded_only_once() -> None:
    chain = DealtChain(4)
    assert chain.state.close(7) == 0
    assert (chain.state.pending[0].height, chain.state.pending[0].close_hash) == (7, b"")
    chain.state.bind(CLOSE)
    chain.state.bind(digest("block", b"another"))
    assert chain.state.pending[0].close_hash == CLOSE


# Settlements.


@pytest.mark.parametrize("n", [1, 2, 3, 4, 5, 7, 16])
def test_roll_settlement_derives_the_dice_seed_from_all_secrets_as_specified(n: int) -> None:
    chain = DealtChain(n)
    result = settle_or_fail(chain, chain.close(3))
    assert (result.roll, result.height) == (0, 3)
    assert recompute_seed(result.proof) == result.seed
    assert chain.state.pending == ()
    # Compute the seed as in PROTOCOL 11.6, without the record classes of the implementation.
    secrets = []
    for dealer in range(n):
        rows = chain.dealings[dealer, 0].shares
        values = [int.from_bytes(row[0], "big") for row in rows]
        secret, _ = recover(tuple(range(chain.t)), values[: chain.t], n)
        secrets.append((dealer, 0, 0, secret.to_bytes(32, "big")))
    assert result.proof == encode((CHAIN, 0, 0, CLOSE, tuple(secrets)))
    assert result.seed == digest("roll", result.proof)


def test_recomputing_the_seed_from_a_malformed_proof_raises_decode_error() -> None:
    chain = DealtChain(1)
    proof = settle_or_fail(chain, chain.close()).proof
    for wrong in (b"", proof[:-1], proof + b"\0", b"\x81\x00"):
        with pytest.raises(DecodeError):
            recompute_seed(wrong)


def test_roll_seeds_do_not_depend_on_settlement_order() -> None:
    chain = DealtChain(4)
    rolls = [chain.close(height) for height in (1, 2, 3)]
    seeds = {roll: settle_or_fail(chain.fork(), roll).seed for roll in rolls}
    assert {roll: settle_or_fail(chain, roll).seed for roll in reversed(rolls)} == seeds
    assert len(set(seeds.values())) == 3


def test_roll_cannot_be_settled_twice_or_before_its_closing_block_hash_is_recorded() -> None:
    chain = DealtChain(4)
    chain.state.close(1)
    item = encode(chain.settle_item(0))
    assert chain.state.settle(item) == "roll 0 is not awaiting a settle"
    chain.state.bind(CLOSE)
    assert isinstance(chain.state.settle(item), SettledRoll)
    assert chain.state.settle(item) == "roll 0 is not awaiting a settle"


def test_merkle_leaf_of_pending_rolls_verifies_only_the_roll_closed_in_that_block() -> None:
    """A verifier that has only the rolls leaf gets the same result as one with the whole state."""
    chain = make_chain_with_void_secret(published=(3,))
    chain.close(1)
    chain.state.close(2)
    leaf = decode_as(chain.state.leaves()[-1], RollsLeaf)
    chain.state.bind(CLOSE)
    first, second = chain.settle_item(0), chain.settle_item(1)
    context = make_context(4)
    assert leaf.open_newest(context, CLOSE, first) == "roll 0 was not closed in that block"
    empty_leaf = replace(leaf, pending=())
    assert empty_leaf.open_newest(context, CLOSE, first) == "roll 0 was not closed in that block"
    opened = leaf.open_newest(context, CLOSE, second)
    assert isinstance(opened, SettledRoll)
    wrong = leaf.open_newest(context, CLOSE, replace(first, roll=1))
    assert isinstance(wrong, str)
    assert opened == settle_or_fail(chain, 1)
    later = decode_as(chain.state.leaves()[-1], RollsLeaf)
    assert later.open_newest(context, CLOSE, first) == "roll 0 was not closed in that block"


def make_invalid_settlements(chain: DealtChain) -> dict[str, Settle]:
    """Return settlements of roll 0 that each have one defect, by description."""
    good = chain.settle_item(0)
    first, second, *rest = good.openings
    swapped = replace(first, shares=first.shares[32:64] + first.shares[:32] + first.shares[64:])
    out_of_field = (int.from_bytes(first.shares[:32], "big") + PRIME).to_bytes(32, "big")
    void_claim = open_void_secret(chain.dealings[0, 0], 0, (0, 1, 2))
    return {
        "another roll": replace(good, roll=1),
        "missing secret": replace(good, openings=good.openings[:3]),
        "extra secret": replace(good, openings=(*good.openings, first)),
        "secrets in another order": replace(good, openings=(second, first, *rest)),
        "shares in another order": with_first_opening(good, swapped),
        "missing share": with_first_opening(good, replace(first, shares=first.shares[:-32])),
        "extra share": with_first_opening(good, replace(first, shares=first.shares + bytes(32))),
        "two holders": with_first_opening(
            good, replace(first, holders=b"\x03", shares=first.shares[:64])
        ),
        "four holders": with_first_opening(
            good, open_secret(chain.dealings[0, 0], 0, (0, 1, 2, 3))
        ),
        "other holders": with_first_opening(good, replace(first, holders=b"\x0e")),
        "holders out of range": with_first_opening(good, replace(first, holders=b"\x13")),
        "a share of the next secret": with_first_opening(
            good, open_secret(chain.dealings[0, 0], 1, (0, 1, 2))
        ),
        "another path": with_first_opening(good, replace(first, path=second.path)),
        "a share outside the field": with_first_opening(
            good, replace(first, shares=out_of_field + first.shares[32:])
        ),
        "a consistent secret claimed void": with_first_opening(good, void_claim),
        "void claim with another root": with_first_opening(
            good, replace(void_claim, fault=(bytes(32), *void_claim.fault[1:]))
        ),
        "void claim with a missing path": with_first_opening(
            good, replace(void_claim, fault=void_claim.fault[:-1])
        ),
        "void claim without a root": with_first_opening(good, replace(first, fault=(b"",))),
        "void claim from a forged tree": with_first_opening(
            good, open_void_secret(make_inconsistent_dealing(), 0, (1, 2, 3))
        ),
    }


def make_inconsistent_dealing() -> Dealing:
    dealing = make_dealing(4, 0)
    corrupt_share(dealing, 0, 3, bytes(32))
    return dealing


@pytest.mark.parametrize("is_cached", [False, True], ids=["uncached", "cached"])
def test_roll_settlement_with_any_defect_is_rejected_and_leaves_the_state_unchanged(
    is_cached: bool,
) -> None:
    chain = DealtChain(4)
    chain.close()
    if is_cached:
        settle_or_fail(chain.fork(), 0)
    before = (chain.state.root(), chain.state.pending)
    for defect, settle in make_invalid_settlements(chain).items():
        assert isinstance(chain.state.settle(encode(settle)), str), defect
        assert (chain.state.root(), chain.state.pending) == before, defect
    settle_or_fail(chain, 0)


@pytest.mark.slow
@settings(deadline=None, max_examples=150)
@given(st.data())
def test_roll_settlement_with_any_flipped_bit_is_rejected(data: st.DataObject) -> None:
    chain = DealtChain(4)
    chain.close()
    item = bytearray(encode(chain.settle_item(0)))
    if data.draw(st.booleans()):
        settle_or_fail(chain.fork(), 0)
    bit = data.draw(st.integers(0, 8 * len(item) - 1))
    item[bit // 8] ^= 1 << bit % 8
    assert isinstance(chain.state.settle(bytes(item)), str)


@pytest.mark.parametrize("n", [4, 5, 7])
def test_any_threshold_of_share_holders_gives_the_same_seed_with_or_without_the_cache(
    n: int,
) -> None:
    chain = DealtChain(n)
    chain.close()
    cached = chain.fork(fresh=True)
    settle_or_fail(cached.fork(), 0)
    results = set()
    for holders in combinations(range(n), chain.t):
        for other in (chain.fork(fresh=True), cached.fork()):
            result = other.settle(0, holders)
            assert isinstance(result, SettledRoll)
            results.add((result.seed, result.proof, other.state.root()))
    assert len(results) == 1


# Inconsistent dealings.


def make_chain_with_void_secret(*, published: tuple[int, ...] = ()) -> DealtChain:
    """Return a chain on which secret 0 of dealer 0 is inconsistent: holder 3's share is wrong."""
    chain = DealtChain(4, dealers=0)
    dealing = make_dealing(4, 0)
    corrupt_share(dealing, 0, 3, bytes(32))
    assert chain.add(dealing, published) is None
    for dealer in (1, 2, 3):
        assert chain.add(make_dealing(4, dealer)) is None
    return chain


@pytest.mark.parametrize("published", [(), (3,)])
def test_claim_that_a_secret_is_invalid_is_rejected_if_a_share_lacks_its_merkle_path(
    published: tuple[int, ...],
) -> None:
    """Published shares need a path too. Otherwise a verifier would need all published shares."""
    chain = make_chain_with_void_secret(published=published)
    chain.close()
    void_claim = open_void_secret(chain.dealings[0, 0], 0, (1, 2, 3))
    for path_index in (1, 2, 3):
        fault = list(void_claim.fault)
        fault[path_index] = b""
        item = encode(
            with_first_opening(chain.settle_item(0), replace(void_claim, fault=tuple(fault)))
        )
        assert isinstance(chain.state.settle(item), str)


def test_secret_with_an_out_of_field_share_is_proven_void_only_by_the_other_shares() -> None:
    chain = DealtChain(4, dealers=0)
    dealing = make_dealing(4, 0)
    corrupt_share(dealing, 0, 3, PRIME.to_bytes(32, "big"))
    for added in (dealing, *(make_dealing(4, dealer) for dealer in (1, 2, 3))):
        assert chain.add(added) is None
    chain.close()
    good = chain.settle_item(0)
    for holders in combinations(range(4), 3):
        void_claim = with_first_opening(good, open_void_secret(dealing, 0, holders))
        result = chain.fork(fresh=True).state.settle(encode(void_claim))
        assert isinstance(result, SettledRoll) == (3 not in holders)


def test_faulty_secret_dealer_is_excluded_from_new_rolls_but_its_pending_rolls_settle() -> None:
    chain = make_chain_with_void_secret()
    assert [chain.close(height) for height in (1, 2)] == [0, 1]
    void_claim = open_void_secret(chain.dealings[0, 0], 0, (0, 1, 2))
    item = encode(with_first_opening(chain.settle_item(0), void_claim))
    assert isinstance(chain.state.settle(item), SettledRoll)
    assert chain.state.is_faulty(0)
    assert chain.add(make_dealing(4, 0, batch=1)) == "dealer 0 was proven faulty"
    assert chain.close(3) == 2
    assert [position.dealer for position in chain.state.pending[1].positions] == [1, 2, 3]
    # Roll 1 uses secret 1 of the faulty dealer, which is consistent.
    assert isinstance(chain.settle(1), SettledRoll)
    assert chain.state.dealings(0) == ()


# Forks, leaves and the state root.


def test_copy_of_the_beacon_state_is_independent_of_the_original() -> None:
    chain = DealtChain(4)
    chain.close()
    before, root = chain.state.leaves(), chain.state.root()
    fork = chain.fork()
    assert fork.state.root() == root
    settle_or_fail(fork, 0)
    fork.close(2)
    assert fork.add(make_dealing(4, 0, batch=1)) is None
    assert fork.state.root() != root
    assert (chain.state.leaves(), chain.state.root()) == (before, root)
    assert chain.add(make_dealing(4, 1, batch=1)) is None
    for branch in (chain, fork):
        rebuilt = BeaconState.from_leaves(branch.context, branch.state.leaves())
        assert branch.state.root() == rebuilt.root()


def test_beacon_state_rebuilt_from_its_merkle_leaves_is_equal_and_can_settle_its_rolls() -> None:
    chain = make_chain_with_void_secret(published=(3,))
    chain.close(1)
    chain.state.close(2)
    for _ in range(2):
        copy = BeaconState.from_leaves(make_context(4), chain.state.leaves())
        assert (copy.root(), copy.leaves()) == (chain.state.root(), chain.state.leaves())
        assert (copy.pending, copy.next_roll) == (chain.state.pending, chain.state.next_roll)
        chain.state = copy
        chain.state.bind(CLOSE)
    void_claim = open_void_secret(chain.dealings[0, 0], 0, (0, 1, 2))
    item = encode(with_first_opening(chain.settle_item(0), void_claim))
    assert isinstance(chain.state.settle(item), SettledRoll)


def test_rebuilding_a_state_from_inconsistent_merkle_leaves_raises_decode_error() -> None:
    leaves = DealtChain(4).state.leaves()
    empty = DealtChain(4, dealers=0).state.leaves()
    for wrong in (
        leaves[1:],
        (*leaves, leaves[4]),
        (*leaves[:4], empty[4]),
        (*empty[:4], leaves[4]),
        (b"",) * 5,
    ):
        with pytest.raises(DecodeError):
            BeaconState.from_leaves(make_context(4), wrong)


def test_state_root_is_updated_after_every_change() -> None:
    chain = DealtChain(4)
    roots = [chain.state.root()]

    def has_new_root() -> bool:
        roots.append(chain.state.root())
        rebuilt = BeaconState.from_leaves(chain.context, chain.state.leaves())
        assert rebuilt.root() == roots[-1]
        return len(set(roots)) == len(roots)

    chain.state.close(1)
    assert has_new_root()
    chain.state.bind(CLOSE)
    assert has_new_root()
    assert chain.add(make_dealing(4, 2, batch=1)) is None
    assert has_new_root()
    settle_or_fail(chain, 0)
    assert has_new_root()
