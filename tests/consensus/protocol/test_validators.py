"""Tests of quorum sizes, the leader schedule and signer bitmaps (PROTOCOL 5)."""

import pytest

from consensus.crypto.signing import SigningKey
from consensus.encoding import digest
from consensus.protocol.validators import Validators, bitmap, faults_tolerated, parse_bitmap, quorum


def make_validators(n: int) -> Validators:
    keys = sorted(SigningKey(bytes((i,)) * 32).public_key for i in range(n))
    return Validators(tuple(keys), digest("test", b"seed"))


@pytest.mark.parametrize("n", range(1, 129))
def test_quorums_overlap_in_an_honest_validator_and_honest_validators_form_a_quorum(n: int) -> None:
    f, q = faults_tolerated(n), quorum(n)
    assert 3 * f < n <= 3 * f + 3
    assert 2 * q - n >= f + 1
    assert n - f >= q


def test_quorum_is_all_validators_if_there_are_at_most_three() -> None:
    assert [quorum(n) for n in range(1, 8)] == [1, 2, 3, 3, 4, 5, 5]


def test_each_validator_leads_once_in_n_views() -> None:
    for n in (1, 4, 7):
        validator_set = make_validators(n)
        assert sorted(validator_set.leader(view) for view in range(5, 5 + n)) == list(range(n))


def test_signer_bitmap_round_trips_and_rejects_out_of_range_bits_or_wrong_length() -> None:
    assert parse_bitmap(bitmap((0, 3, 9), 10), 10) == (0, 3, 9)
    assert parse_bitmap(b"\x00\x04", 10) is None
    assert parse_bitmap(b"\x01", 10) is None
