"""The search for superlinear time: all patterns, and faults that it must find."""

import re

import pytest
from h11 import _abnf

from tests.fuzz.growth import pattern_finding, search_target
from tests.fuzz.patterns import PatternUse, pattern_uses

pytestmark = [pytest.mark.slow, pytest.mark.posix("needs a fine clock for CPU time")]


def test_no_regular_expression_takes_more_than_linear_time() -> None:
    uses = [*pattern_uses()]
    assert "h11._readers.request_line_re" in {use.place for use in uses}
    assert any(use.place.startswith("node.network.invite:") for use in uses)
    assert not [*filter(None, map(pattern_finding, uses))]


@pytest.mark.parametrize(
    "pattern", [_abnf.header_field, _abnf.chunk_header], ids=["header", "chunk"]
)
def test_quadratic_patterns_of_h11_are_found(pattern: str) -> None:
    assert pattern_finding(PatternUse("h11", re.compile(pattern), "fullmatch"))


def test_unlimited_run_of_blanks_is_found_through_a_target(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("transport.http._has_long_run", lambda _data: False)
    # The search is deterministic. Starting just before its first finding saves a thousand trials.
    _, finding = search_target("proxy-replies", first=1_030, seconds=60)
    assert "bytes take" in str(finding)
