"""Bluetooth dial schedule: order, backoff and reserved connections."""

import random
from itertools import combinations

import pytest

from node.network.backoff import BLUETOOTH
from node.network.bluetooth import BleDialSchedule
from node.network.channel import PathRank
from transport.ble.gatt import CONNECTIONS_MAX

SMALLER_KEY, LOCAL_KEY, GREATER_KEY = b"\1", b"\2", b"\3"


def test_member_with_smaller_key_dials_at_once_and_the_other_after_a_delay() -> None:
    schedule = BleDialSchedule(LOCAL_KEY)
    no_links = {SMALLER_KEY: PathRank.NONE, GREATER_KEY: PathRank.NONE}
    assert schedule.due_members(no_links, 100) == {GREATER_KEY}
    assert schedule.due_members(no_links, 100 + BLUETOOTH.second_dial) == {GREATER_KEY, SMALLER_KEY}


@pytest.mark.parametrize("count", range(2, 9))
def test_one_member_of_each_pair_dials_at_once_and_all_share_the_dials_evenly(count: int) -> None:
    keys = [bytes((i,)) for i in range(count)]
    dials = {
        key: BleDialSchedule(key).due_members(dict.fromkeys({*keys} - {key}, PathRank.NONE), 0)
        for key in keys
    }
    assert all((a in dials[b]) != (b in dials[a]) for a, b in combinations(keys, 2))
    assert max(map(len, dials.values())) == count // 2


def test_members_whose_dials_have_failed_together_do_not_retry_together() -> None:
    retries = []
    for own, other in ((SMALLER_KEY, GREATER_KEY), (GREATER_KEY, SMALLER_KEY)):
        schedule, no_link = BleDialSchedule(own), {other: PathRank.NONE}
        schedule.due_members(no_link, 0)
        schedule.on_dial_ended(other, 0, 30)
        retries.append(next(now for now in range(30, 99) if schedule.due_members(no_link, now)))
    assert retries == [31, 31 + BLUETOOTH.second_dial]


def test_member_that_cannot_listen_dials_everyone_at_once() -> None:
    no_links = dict.fromkeys((SMALLER_KEY, GREATER_KEY), PathRank.NONE)
    assert BleDialSchedule(LOCAL_KEY, can_listen=False).due_members(no_links, 0) == no_links.keys()


def test_member_is_dialed_only_if_it_has_no_link_or_a_forwarded_one() -> None:
    schedule = BleDialSchedule(LOCAL_KEY)
    for rank in PathRank:
        assert schedule.due_members({GREATER_KEY: rank}, 100) == (
            {GREATER_KEY} if rank < PathRank.BLUETOOTH else set()
        )


def test_member_is_dialed_again_after_a_link_that_began_and_ended_during_another_dial() -> None:
    schedule, no_link = BleDialSchedule(LOCAL_KEY), {GREATER_KEY: PathRank.NONE}
    assert schedule.due_members(no_link, 0) == {GREATER_KEY}
    schedule.on_dial_started(GREATER_KEY)
    schedule.on_dial_ended(GREATER_KEY, BLUETOOTH.stable, 15)
    assert schedule.due_members(no_link, 20) == {GREATER_KEY}


def test_empty_scans_back_off_until_another_member_loses_its_link() -> None:
    schedule = BleDialSchedule(LOCAL_KEY)
    other_key = b"\4"
    assert schedule.due_members({GREATER_KEY: PathRank.NONE, other_key: PathRank.BLUETOOTH}, 0) == {
        GREATER_KEY
    }
    now, pauses = 0.0, []
    for _ in range(8):
        schedule.on_empty_scan(now)
        start = now
        while not schedule.due_members(
            {GREATER_KEY: PathRank.NONE, other_key: PathRank.BLUETOOTH}, now
        ):
            now += 0.5
        pauses.append(now - start)
    assert pauses == [1, 2, 4, 8, 16, 30, 30, 30]
    schedule.on_empty_scan(now)
    no_links = {GREATER_KEY: PathRank.NONE, other_key: PathRank.NONE}
    assert schedule.due_members(no_links, now) == {GREATER_KEY}
    assert schedule.due_members(no_links, now + BLUETOOTH.second_dial) == no_links.keys()


def test_failed_dials_back_off_until_a_link_is_stable() -> None:
    schedule = BleDialSchedule(LOCAL_KEY)
    no_link = {GREATER_KEY: PathRank.NONE}
    now, pauses = 0.0, []
    for _ in range(7):
        assert schedule.due_members(no_link, now) == {GREATER_KEY}
        schedule.on_dial_started(GREATER_KEY)
        assert schedule.due_members(no_link, now + 1000) == set()
        schedule.on_dial_ended(GREATER_KEY, 0, now)
        start = now
        while not schedule.due_members(no_link, now):
            now += 0.5
        pauses.append(now - start)
    assert pauses == [1, 2, 4, 8, 16, 30, 30]
    schedule.on_dial_started(GREATER_KEY)
    assert schedule.due_members({GREATER_KEY: PathRank.BLUETOOTH}, now) == set()
    schedule.on_dial_ended(GREATER_KEY, BLUETOOTH.stable, now)
    assert schedule.due_members(no_link, now) == {GREATER_KEY}
    schedule.on_dial_ended(GREATER_KEY, 0, now)
    assert schedule.due_members(no_link, now + BLUETOOTH.pause_min) == {GREATER_KEY}


class BleNetworkModel:
    """Model of members that are all in Bluetooth range, each with its own `BleDialSchedule`.

    In each one-second step, every member dials at most one other member.
    """

    def __init__(self, count: int, seed: int) -> None:
        self._rng = random.Random(seed)
        self.members = [bytes((i,)) for i in range(count)]
        self.schedules = {member: BleDialSchedule(member) for member in self.members}
        self.links: dict[bytes, set[bytes]] = {member: set() for member in self.members}

    def reachable_from(self, member: bytes) -> set[bytes]:
        """Return all members that `member` can reach over any number of links, including itself."""
        reachable, frontier = {member}, [member]
        while frontier:
            frontier = [
                neighbor for current in frontier for neighbor in self.links[current] - reachable
            ]
            reachable.update(frontier)
        return reachable

    def step(self, now: float) -> None:
        for member in self._rng.sample(self.members, len(self.members)):
            reachable = self.reachable_from(member)
            ranks = {
                other: PathRank.BLUETOOTH
                if other in self.links[member]
                else PathRank.FORWARDED
                if other in reachable
                else PathRank.NONE
                for other in self.members
                if other != member
            }
            if not (due := sorted(self.schedules[member].due_members(ranks, now))):
                continue
            other = self._rng.choice(due)
            self.schedules[member].on_dial_started(other)
            if len(self.links[other]) >= CONNECTIONS_MAX:
                self.schedules[member].on_dial_ended(other, 0, now)
            else:
                self.links[member].add(other)
                self.links[other].add(member)


@pytest.mark.slow
@pytest.mark.parametrize("count", [2, 5, 8, 16])
def test_members_in_range_form_one_network_within_the_connection_limit(count: int) -> None:
    for seed in range(20):
        network = BleNetworkModel(count, seed)
        for now in range(60):
            network.step(now)
        assert len(network.reachable_from(network.members[0])) == count, seed
        assert max(map(len, network.links.values())) <= CONNECTIONS_MAX, seed


@pytest.mark.slow
def test_two_groups_merge_although_most_of_their_connections_are_in_use() -> None:
    for seed in range(20):
        network = BleNetworkModel(16, seed)
        first_group, all_members = network.members[:8], network.members
        for members in (first_group, all_members[8:]):
            network.members = members
            for now in range(60):
                network.step(now)
        network.members = all_members
        assert len(network.reachable_from(first_group[0])) == 8
        for now in range(60, 240):
            network.step(now)
        assert len(network.reachable_from(first_group[0])) == 16, seed
