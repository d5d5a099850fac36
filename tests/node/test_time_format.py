"""Dates that come from files or peers can always be shown."""

import os
import subprocess
import sys
from datetime import UTC

import pytest

from consensus.encoding import INT_MAX
from consensus.protocol.messages import BLOCK_TIME_MS_MAX
from node.time_format import format_date, local_time


def test_ordinary_time_is_converted_exactly() -> None:
    assert (
        local_time(1_798_761_599_250).astimezone(UTC).isoformat()
        == "2026-12-31T23:59:59.250000+00:00"
    )


@pytest.mark.parametrize("ms", [BLOCK_TIME_MS_MAX, INT_MAX])
def test_time_after_the_year_3000_is_shown_as_the_start_of_that_year(ms: int) -> None:
    assert local_time(ms).astimezone(UTC).isoformat() == "3000-01-01T00:00:00+00:00"
    assert format_date(ms) in {"Tue 31 Dec 2999", "Wed 01 Jan 3000"}  # by time zone


def test_time_before_1970_is_shown_as_the_start_of_that_year() -> None:
    assert local_time(-INT_MAX).astimezone(UTC).isoformat() == "1970-01-01T00:00:00+00:00"
    assert format_date(-INT_MAX) in {"Wed 31 Dec 1969", "Thu 01 Jan 1970"}  # by time zone


@pytest.mark.process
def test_tables_standings_and_proofs_give_the_same_local_day() -> None:
    script = """
from node.proofs.receipt import when_text
from node.results.standings_text import _date
from node.time_format import format_date
ms = 1_798_800_360_000  # 10:46 UTC on 1 January 2027
print(format_date(ms), _date(ms), when_text(1, ms))
"""
    command, zone = [sys.executable, "-P", "-c", script], {"TZ": "SST11"}
    printed = subprocess.check_output(command, env=os.environ | zone, encoding="utf-8")
    assert printed == "Thu 31 Dec 2026 2026-12-31 in block 1 (2026-12-31 23:46 -1100)\n"
