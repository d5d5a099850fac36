"""The traffic of a table with followers, which does not depend on the machine (PROTOCOL 8)."""

import pytest

from bench.agreement import BET_BYTES_MAX, TARGET_TABLE, TableWithFollowers


@pytest.mark.simulation
@pytest.mark.parametrize(
    ("size", "bytes_max"),
    [((4, 8), 45_000), pytest.param(TARGET_TABLE, BET_BYTES_MAX, marks=pytest.mark.slow)],
    ids=["4+8", "16+48"],
)
def test_bytes_of_a_bet_stay_within_the_limit(size: tuple[int, int], bytes_max: int) -> None:
    assert TableWithFollowers(*size).bytes_per_bet() <= bytes_max
