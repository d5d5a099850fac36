"""Which phones a node pings to learn whether they are still there."""

from node.recording.notes import PINGS_MAX
from node.web.guests.attendance import due_for_ping
from node.web.http.websocket import PING_SECONDS


def test_every_phone_of_a_party_is_pinged_in_every_sample():
    assert sorted(due_for_ping(dict.fromkeys(range(PINGS_MAX), 0.0))) == [*range(PINGS_MAX)]


def test_hall_pings_only_the_phones_that_have_been_quiet_for_a_round():
    tapping = dict.fromkeys(range(1_000), 13.0)
    assert due_for_ping(tapping) == []
    assert due_for_ping(tapping | {7: 14.0, 9: 30.0}) == [9, 7]


def test_largest_hall_pings_a_quiet_phone_long_before_a_round_has_passed():
    assert due_for_ping(dict.fromkeys(range(5_000), 1.0) | {7: PING_SECONDS}) == [7]


def test_quiet_hall_takes_turns():
    assert len(due_for_ping(dict.fromkeys(range(1_000), 60.0))) == PINGS_MAX
