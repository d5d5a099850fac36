"""Network topologies: nodes in cities around the world, or a mobile ad hoc network in a room."""

import math
import random
from collections.abc import Mapping, Sequence
from types import MappingProxyType

from netsim.model.distributions import US_PER_MS, US_PER_S
from netsim.model.network_model import Topology

FIBER_KM_PER_MS = 200
ROUTE_STRETCH = 1.4
"""The average ratio of a cable route's length to the great-circle distance."""
LAST_MILE_US = 4 * US_PER_MS
EARTH_RADIUS_KM = 6371
MOVE_INTERVAL_US = 500 * US_PER_MS
"""The interval at which the positions of moving nodes are updated."""

CITIES: Mapping[str, tuple[float, float]] = MappingProxyType(
    {
        "amsterdam": (52.4, 4.9), "athens": (38.0, 23.7), "auckland": (-36.8, 174.8),
        "bangalore": (13.0, 77.6), "bangkok": (13.8, 100.5), "beijing": (39.9, 116.4),
        "berlin": (52.5, 13.4), "bogota": (4.7, -74.1), "buenos-aires": (-34.6, -58.4),
        "cairo": (30.0, 31.2), "chicago": (41.9, -87.6), "dubai": (25.2, 55.3),
        "dublin": (53.3, -6.3), "frankfurt": (50.1, 8.7), "helsinki": (60.2, 24.9),
        "hong-kong": (22.3, 114.2), "istanbul": (41.0, 29.0), "jakarta": (-6.2, 106.8),
        "johannesburg": (-26.2, 28.0), "lagos": (6.5, 3.4), "las-vegas": (36.2, -115.1),
        "lima": (-12.0, -77.0), "lisbon": (38.7, -9.1), "london": (51.5, -0.1),
        "los-angeles": (34.1, -118.2), "macau": (22.2, 113.5), "madrid": (40.4, -3.7),
        "mexico-city": (19.4, -99.1), "milan": (45.5, 9.2), "montreal": (45.5, -73.6),
        "moscow": (55.8, 37.6), "mumbai": (19.1, 72.9), "nairobi": (-1.3, 36.8),
        "new-york": (40.7, -74.0), "paris": (48.9, 2.4), "santiago": (-33.4, -70.7),
        "sao-paulo": (-23.6, -46.6), "seoul": (37.6, 127.0), "singapore": (1.4, 103.8),
        "stockholm": (59.3, 18.1), "sydney": (-33.9, 151.2), "tokyo": (35.7, 139.7),
        "toronto": (43.7, -79.4), "vienna": (48.2, 16.4), "warsaw": (52.2, 21.0),
    }
)  # fmt: skip
"""Latitude and longitude of each city, in degrees north and east."""


class Cities:
    """A topology with the delay of optical fiber between cities, plus the last mile at each end."""

    def __init__(self, nodes: int, cities: Sequence[str]) -> None:
        """Assign the nodes to `cities` round-robin."""
        locations = [CITIES[cities[node % len(cities)]] for node in range(nodes)]
        self._delays_us = [[_cable_us(a, b) for b in locations] for a in locations]

    def route(self, now_us: int, a: int, b: int) -> tuple[int, int]:
        """Return the delay in microseconds between two nodes' cities, and a hop count of 1."""
        return self._delays_us[a][b], 1


def _cable_us(a: tuple[float, float], b: tuple[float, float]) -> int:
    lat_a, lon_a, lat_b, lon_b = map(math.radians, (*a, *b))
    haversine = (
        math.sin((lat_b - lat_a) / 2) ** 2
        + math.cos(lat_a) * math.cos(lat_b) * math.sin((lon_b - lon_a) / 2) ** 2
    )
    km = 2 * EARTH_RADIUS_KM * math.asin(math.sqrt(haversine))
    return round(km * ROUTE_STRETCH / FIBER_KM_PER_MS * US_PER_MS) + 2 * LAST_MILE_US


class DistantNodes:
    """A topology that wraps another one and adds a delay to all links of the given nodes."""

    def __init__(self, base: Topology, nodes: Sequence[int], delay_us: int) -> None:
        """Add `delay_us` to every route of `base` that starts or ends at one of `nodes`."""
        self._base, self._nodes, self._delay_us = base, nodes, delay_us

    def route(self, now_us: int, a: int, b: int) -> tuple[int, int]:
        """Return the delay in microseconds and the number of hops from `a` to `b`."""
        delay_us, hops = self._base.route(now_us, a, b)
        is_distant = a in self._nodes or b in self._nodes
        return delay_us + is_distant * self._delay_us, hops


class Room:
    """A topology of nodes in a rectangular room that forward frames for each other.

    Nodes within radio range are directly connected. Each node moves between random waypoints. A
    frame takes the shortest path at the time of sending, and each hop adds the link's latency and
    loss.
    """

    def __init__(
        self,
        nodes: int,
        rng: random.Random,
        area_m: tuple[float, float],
        range_m: float,
        speed_mps: float,
    ) -> None:
        """Place the nodes at random positions. Distances are in meters, speed in meters/second."""
        self._rng = rng
        self._area, self._range, self._speed = area_m, range_m, speed_mps
        self.positions = [self._random_position() for _ in range(nodes)]
        self._waypoints = [self._random_position() for _ in range(nodes)]
        self._moved_us = 0
        self._new_pairs: list[tuple[int, int]] = []
        self._hops = self._count_hops()

    def _random_position(self) -> tuple[float, float]:
        return self._rng.random() * self._area[0], self._rng.random() * self._area[1]

    def route(self, now_us: int, a: int, b: int) -> tuple[int, int]:
        """Return a delay of 0 and the current number of hops between the nodes `a` and `b`."""
        self._move(now_us)
        return 0, self._hops[a][b]

    def _move(self, now_us: int) -> None:
        if not self._speed or now_us - self._moved_us < MOVE_INTERVAL_US:
            return
        seconds = (now_us - self._moved_us) / US_PER_S
        self._moved_us = now_us
        for node, (x, y) in enumerate(self.positions):
            step_m = seconds * self._speed
            goal_x, goal_y = self._waypoints[node]
            distance = math.hypot(goal_x - x, goal_y - y)
            if distance <= step_m:
                self.positions[node] = goal_x, goal_y
                self._waypoints[node] = self._random_position()
            else:
                fraction = step_m / distance
                self.positions[node] = x + (goal_x - x) * fraction, y + (goal_y - y) * fraction
        old_hops, self._hops = self._hops, self._count_hops()
        nodes = range(len(self.positions))
        self._new_pairs += [
            (a, b) for a in nodes for b in range(a) if self._hops[a][b] and not old_hops[a][b]
        ]

    def pairs(self, now_us: int) -> list[tuple[int, int]]:
        """Return the pairs of nodes that have become connected since the last call."""
        self._move(now_us)
        pairs, self._new_pairs = self._new_pairs, []
        return pairs

    def _count_hops(self) -> list[list[int]]:
        """Return the shortest hop count between each pair of nodes, with 0 for unreachable."""
        places, hops = self.positions, []
        for start in range(len(places)):
            row, reached = [0] * len(places), [start]
            for current in reached:  # breadth first
                for other, place in enumerate(places):
                    is_new = other != start and not row[other]
                    if is_new and math.dist(places[current], place) <= self._range:
                        row[other] = row[current] + 1
                        reached.append(other)
            hops.append(row)
        return hops
