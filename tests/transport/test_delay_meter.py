"""Both ends of a link see what a third party does to either direction (PROTOCOL 14.8)."""

import pytest

from transport.delay_meter import DelayMeter

OFFSET = 7.0
"""How much earlier the second end's clock has started."""


def exchange(outward: list[float], *, is_ping: bool = False) -> list[float]:
    """Return both ends' round trips after records with these delays, each answered in 20 ms."""
    a, b, now = DelayMeter(0), DelayMeter(-OFFSET), 0.0
    for index, delay in enumerate([0.02] * 1_000 + outward):
        b.on_received(a.stamp(now), now := now + delay, is_ping=is_ping and index >= 1_000)
        a.on_received(b.stamp(now), now := now + 0.02, is_ping=False)
    return [a.seconds(now), b.seconds(now)]


def test_round_trip_survives_a_clock_offset_and_the_wrap_of_the_clock() -> None:
    assert exchange([0.5] * 600) == pytest.approx([0.52] * 2, abs=0.01)


def test_many_quick_records_do_not_hide_a_stall() -> None:
    assert min(exchange([2] + [0.02] * 25)) > 0.7


def test_ping_that_waited_at_its_sender_is_no_delay() -> None:
    assert max(exchange([1.8] * 5, is_ping=True)) < 0.06


def test_both_ends_notice_that_one_direction_is_dropped() -> None:
    a, b = DelayMeter(0), DelayMeter(0)
    a.on_received(b.stamp(6), 6, is_ping=True)
    assert [a.seconds(6), b.seconds(6)] == pytest.approx([2, 2])
