"""PROTOCOL 14.4 in virtual time: who calls whom, how often, and whom the last places are kept for."""

import random

import pytest

from node.network.bluetooth import (
    LASTING_SECONDS,
    PAUSE_SECONDS_MAX,
    PAUSE_SECONDS_MIN,
    SECOND_CALL_SECONDS,
    BleDialSchedule,
)
from node.network.channel import PathRank
from transport.ble.gatt import PLACES

SMALL, OWN, GREAT = b"\1", b"\2", b"\3"


def test_the_smaller_key_calls_at_once_and_the_greater_one_if_nobody_has() -> None:
    calls = BleDialSchedule(OWN)
    nobody = {SMALL: PathRank.NONE, GREAT: PathRank.NONE}
    assert calls.wanted(nobody, 100) == {GREAT}
    assert calls.wanted(nobody, 100 + SECOND_CALL_SECONDS) == {GREAT, SMALL}


def test_a_relayed_member_is_called_and_one_with_a_link_is_not() -> None:
    calls = BleDialSchedule(OWN)
    for reach in PathRank:
        assert calls.wanted({GREAT: reach}, 100) == ({GREAT} if reach < PathRank.NEAR else set())


def test_who_is_lost_is_called_at_once_though_others_were_looked_for_in_vain() -> None:
    calls = BleDialSchedule(OWN)
    other = b"\4"
    assert calls.wanted({GREAT: PathRank.NONE, other: PathRank.NEAR}, 0) == {GREAT}
    now, pauses = 0.0, []
    for _ in range(8):
        calls.missed(now)
        began = now
        while not calls.wanted({GREAT: PathRank.NONE, other: PathRank.NEAR}, now):
            now += 0.5
        pauses.append(now - began)
    assert pauses == [1, 2, 4, 8, 16, PAUSE_SECONDS_MAX, PAUSE_SECONDS_MAX, PAUSE_SECONDS_MAX]
    calls.missed(now)
    assert calls.wanted({GREAT: PathRank.NONE, other: PathRank.NONE}, now) == {GREAT, other}


def test_who_refuses_is_called_less_and_less_often_until_a_link_has_lasted() -> None:
    calls = BleDialSchedule(OWN)
    lacking = {GREAT: PathRank.NONE}
    now, pauses = 0.0, []
    for _ in range(7):
        assert calls.wanted(lacking, now) == {GREAT}
        calls.begun(GREAT)
        assert calls.wanted(lacking, now + 1000) == set()
        calls.ended(GREAT, 0, now)
        began = now
        while not calls.wanted(lacking, now):
            now += 0.5
        pauses.append(now - began)
    assert pauses == [1, 2, 4, 8, 16, PAUSE_SECONDS_MAX, PAUSE_SECONDS_MAX]
    calls.begun(GREAT)
    assert calls.wanted({GREAT: PathRank.NEAR}, now) == set()
    calls.ended(GREAT, LASTING_SECONDS, now)
    assert calls.wanted(lacking, now) == {GREAT}
    calls.ended(GREAT, 0, now)
    assert calls.wanted(lacking, now + PAUSE_SECONDS_MIN) == {GREAT}


class OneRoom:
    """Members in range of each other with nothing but `BleDialSchedule`: each second one call a member."""

    def __init__(self, count: int, seed: int) -> None:
        self._rng = random.Random(seed)
        self.members = [bytes((i,)) for i in range(count)]
        self.calls = {one: BleDialSchedule(one) for one in self.members}
        self.links: dict[bytes, set[bytes]] = {one: set() for one in self.members}

    def connected(self, one: bytes) -> set[bytes]:
        found, new = {one}, [one]
        while new:
            new = [far for near in new for far in self.links[near] - found]
            found.update(new)
        return found

    def step(self, now: float) -> None:
        for one in self._rng.sample(self.members, len(self.members)):
            there = self.connected(one)
            reached = {
                other: PathRank.NEAR
                if other in self.links[one]
                else PathRank.RELAYED
                if other in there
                else PathRank.NONE
                for other in self.members
                if other != one
            }
            if not (wanted := sorted(self.calls[one].wanted(reached, now))):
                continue
            other = self._rng.choice(wanted)
            self.calls[one].begun(other)
            if len(self.links[other]) >= PLACES:
                self.calls[one].ended(other, 0, now)
            else:
                self.links[one].add(other)
                self.links[other].add(one)


@pytest.mark.parametrize("count", [2, 5, 8, 16])
def test_members_in_one_room_are_all_connected_and_no_adapter_has_too_many(count: int) -> None:
    for seed in range(20):
        room = OneRoom(count, seed)
        for now in range(60):
            room.step(now)
        assert len(room.connected(room.members[0])) == count, seed
        assert max(map(len, room.links.values())) <= PLACES, seed


def test_two_groups_that_meet_become_one_though_most_of_their_places_are_taken() -> None:
    for seed in range(20):
        room = OneRoom(16, seed)
        half, all_of_them = room.members[:8], room.members
        for members in (half, all_of_them[8:]):
            room.members = members
            for now in range(60):
                room.step(now)
        room.members = all_of_them
        assert len(room.connected(half[0])) == 8
        for now in range(60, 240):
            room.step(now)
        assert len(room.connected(half[0])) == 16, seed
