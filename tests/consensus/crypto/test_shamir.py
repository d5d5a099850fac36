"""Tests of Shamir secret sharing: recovery, secrecy and inconsistent shares (PROTOCOL 11.1)."""

from itertools import combinations
from random import Random

import pytest
from hypothesis import given, settings, strategies as st

from consensus.crypto.shamir import PRIME, evaluate, recover

elements = st.integers(0, PRIME - 1)
no_deadline = settings(deadline=None)


@st.composite
def sharings(draw: st.DrawFn) -> tuple[int, list[int], list[int]]:
    """Draw (n, coefficients, all shares), with any threshold up to n."""
    n = draw(st.integers(1, 20))
    t = draw(st.integers(1, n))
    coefficients = draw(st.lists(elements, min_size=t, max_size=t))
    return n, coefficients, [evaluate(coefficients, j + 1) for j in range(n)]


def test_field_prime_is_the_curve25519_prime() -> None:
    assert PRIME == 2**255 - 19
    assert all(pow(base, PRIME - 1, PRIME) == 1 for base in (2, 3, 5, 7, 11))


@pytest.mark.slow
@no_deadline
@given(st.lists(elements, min_size=1, max_size=8), st.integers(0, 128))
def test_polynomial_evaluation_equals_the_sum_of_its_terms(coefficients: list[int], x: int) -> None:
    powers = sum(c * pow(x, i, PRIME) for i, c in enumerate(coefficients))
    assert evaluate(coefficients, x) == powers % PRIME


def test_recovery_matches_a_hand_computed_example() -> None:
    # The polynomial 7 + 3x + 2x**2, evaluated at 1, 2, 3 and 4.
    shares = [12, 21, 34, 51]
    assert [evaluate([7, 3, 2], x) for x in (1, 2, 3, 4)] == shares
    for holders in combinations(range(4), 3):
        assert recover(holders, [shares[j] for j in holders], 4) == (7, shares)


@pytest.mark.slow
@no_deadline
@given(sharings(), st.randoms(use_true_random=False))
def test_any_t_shares_recover_the_secret_and_all_other_shares(
    sharing: tuple[int, list[int], list[int]], random: Random
) -> None:
    n, coefficients, shares = sharing
    holders = tuple(random.sample(range(n), len(coefficients)))
    assert recover(holders, [shares[j] for j in holders], n) == (coefficients[0], shares)


@pytest.mark.parametrize(("n", "t"), [(16, 11), (31, 21), (64, 43), (128, 86)])
def test_secret_with_many_shares_is_recovered_from_the_first_or_the_last_t_shares(
    n: int, t: int
) -> None:
    coefficients = [pow(3, i, PRIME) for i in range(1, t + 1)]
    shares = [evaluate(coefficients, j + 1) for j in range(n)]
    for holders in (tuple(range(t)), tuple(range(n - t, n))):
        assert recover(holders, [shares[j] for j in holders], n) == (3, shares)


@pytest.mark.slow
@no_deadline
@given(st.lists(elements, min_size=3, max_size=3), st.integers(0, 4), st.integers(1, PRIME - 1))
def test_one_wrong_share_is_detected_from_every_subset_of_t_shares(
    coefficients: list[int], holder: int, error: int
) -> None:
    shares = [evaluate(coefficients, j + 1) for j in range(5)]
    shares[holder] = (shares[holder] + error) % PRIME
    for holders in combinations(range(5), 3):
        _, implied = recover(holders, [shares[j] for j in holders], 5)
        assert implied != shares


@pytest.mark.slow
@no_deadline
@given(sharings(), elements)
def test_t_minus_1_shares_are_consistent_with_every_secret(
    sharing: tuple[int, list[int], list[int]], guess: int
) -> None:
    n, coefficients, shares = sharing
    t = len(coefficients)
    coalition = range(t - 1)
    # The point (0, guess) and t - 1 shares determine exactly one polynomial. `recover` returns its
    # values with the indexes shifted by one. So t - 1 shares are consistent with any `guess`.
    _, shifted = recover(tuple(range(t)), [guess, *(shares[j] for j in coalition)], n + 1)
    assert shifted[0] == guess
    assert shifted[1:t] == shares[: t - 1]
    _, recovered = recover(tuple(range(n + 1 - t, n + 1)), shifted[n + 1 - t :], n + 1)
    assert recovered == shifted
