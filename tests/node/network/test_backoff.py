"""The retry policy of each path has the intended delays."""

from itertools import islice

import pytest

from node.network import backoff


@pytest.mark.parametrize(
    ("policy", "head_starts", "pauses"),
    [
        (backoff.DIRECT, (0, 5), [0.1, 0.2, 0.4, 0.8, 1.6, 3.2, 5, 5]),
        (backoff.FORWARDED, (0.3, 5.3), [0.1, 0.2, 0.4, 0.8, 1.6, 3.2, 6.4, 12.8, 25.6, 30, 30]),
        (backoff.PUNCHED, (0, 5), [15, 30, 60, 120, 240, 480, 600, 600]),
        (backoff.BROKERED, (0.2, 1), [0.1, 0.4, 1.6, 5, 5]),
        (backoff.BLUETOOTH, (0, 10), [1, 2, 4, 8, 16, 30, 30]),
    ],
)
def test_smaller_key_dials_first_and_pauses_grow_to_their_limit(
    policy: backoff.RetryPolicy, head_starts: tuple[float, float], pauses: list[float]
) -> None:
    assert (policy.head_start(b"a", b"b"), policy.head_start(b"b", b"a")) == head_starts
    assert list(islice(policy.pauses(), len(pauses))) == pauses
