"""Dates that come from files or peers can always be shown."""

import pytest

from consensus.encoding import INT_MAX
from consensus.protocol.messages import BLOCK_TIME_MS_MAX
from node.time_format import format_date, utc_time


def test_ordinary_time_is_converted_exactly() -> None:
    assert utc_time(1_798_761_599_250).isoformat() == "2026-12-31T23:59:59.250000+00:00"


@pytest.mark.parametrize("ms", [BLOCK_TIME_MS_MAX, INT_MAX])
def test_time_after_the_year_3000_is_shown_as_the_start_of_that_year(ms: int) -> None:
    assert utc_time(ms).isoformat() == "3000-01-01T00:00:00+00:00"
    assert format_date(ms) in {"Tue 31 Dec 2999", "Wed 01 Jan 3000"}  # by time zone


def test_time_before_1970_is_shown_as_the_start_of_that_year() -> None:
    assert utc_time(-INT_MAX).isoformat() == "1970-01-01T00:00:00+00:00"
    assert format_date(-INT_MAX) in {"Wed 31 Dec 1969", "Thu 01 Jan 1970"}  # by time zone
