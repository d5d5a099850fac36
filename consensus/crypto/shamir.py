"""Shamir secret sharing over GF(2**255 - 19) (PROTOCOL 11).

The secret is the value at 0 of a polynomial of degree t - 1. Holder `j` receives the value at `j +
1`. Any t shares determine the polynomial; fewer reveal nothing about the secret. Field elements are
integers in this module and 32 big-endian bytes elsewhere.

Source: A. Shamir, "How to share a secret", CACM 22(11), 1979.
"""

import math
from collections.abc import Sequence
from functools import lru_cache
from operator import mul

PRIME = 2**255 - 19
ELEMENT_BYTES = 32
_MATRIX_CACHE_SIZE = 32
"""Number of cached interpolation matrices. One takes up to 0.5 MiB with 128 holders."""


def evaluate(coefficients: Sequence[int], x: int) -> int:
    """Evaluate a polynomial at `x`. `coefficients` starts with the constant term.

    The result is reduced once, at the end. For a small `x`, such as a holder's, the intermediate
    value grows by only a few bits per step.
    """
    value = 0
    for coefficient in reversed(coefficients):
        value = value * x + coefficient
    return value % PRIME


def recover(holders: tuple[int, ...], values: Sequence[int], n: int) -> tuple[int, list[int]]:
    """Interpolate the secret and the shares of all `n` holders.

    `holders` must list at least t distinct holders, and `values` their shares. The threshold t is
    not checked here.
    """
    secret_row, rows = _matrix(holders, n)
    all_shares = [0] * n
    for holder, value in zip(holders, values, strict=True):
        all_shares[holder] = value
    for holder, row in rows:
        all_shares[holder] = sum(map(mul, row, values, strict=False)) % PRIME
    return sum(map(mul, secret_row, values, strict=False)) % PRIME, all_shares


_Row = tuple[int, ...]


@lru_cache(maxsize=_MATRIX_CACHE_SIZE)
def _matrix(holders: tuple[int, ...], n: int) -> tuple[_Row, tuple[tuple[int, _Row], ...]]:
    """Return the Lagrange coefficients for interpolating from the shares of `holders`.

    The first item is the row of coefficients that yields the secret, the value at 0. The second has
    a (holder, row) pair for each of the `n` holders not in `holders`; that row yields its share.
    """
    assert len(set(holders)) == len(holders), f"duplicate holders in {holders}"
    points = [holder + 1 for holder in holders]
    weights = [
        pow(math.prod(point - other for other in points if other != point), -1, PRIME)
        for point in points
    ]
    inverses = {d: pow(d, -1, PRIME) for d in range(-n, n + 1) if d}

    def row(x: int) -> _Row:
        product = math.prod(x - point for point in points)
        return tuple(
            product * weight * inverses[x - point] % PRIME
            for weight, point in zip(weights, points, strict=True)
        )

    present = frozenset(holders)
    return row(0), tuple((j, row(j + 1)) for j in range(n) if j not in present)
