"""Ways through two home routers, opened by both members at the same time (PROTOCOL 14.3).

Over the link through a third member each says as what its UDP port is seen from outside, then knocks at
the other's place. It is the member's word alone that somebody is there, so that costs whoever gives it
as much as it makes the other one send.
"""

import ipaddress
from collections.abc import Sequence
from dataclasses import dataclass

from transport.base import PLACE_BYTES, Address, pack_address, unpack_address
from transport.udp.connection import KNOCKS_MAX, WELCOME_BYTES

PLACES = 129
"""The first byte of frames in which a member says as what others see its UDP port."""
PLACES_MAX = 2
_HEADS_BYTES = 28
"""Of IPv4 and UDP, before every knock."""
PLACES_BYTES = PLACES_MAX * KNOCKS_MAX * (WELCOME_BYTES + _HEADS_BYTES)
"""The length of such a frame: whoever names a victim has to send as much as arrives there."""


@dataclass(frozen=True, slots=True)
class ObservedAddresses:
    """As what a member's UDP port is seen; with `asks` it is about to call, and wants to know the same."""

    places: tuple[Address, ...]
    asks: bool

    def frame(self) -> bytes:
        """Return the frame that says so."""
        assert len(self.places) <= PLACES_MAX, f"{len(self.places)} places"
        packed = b"".join(pack_address(*place) for place in self.places)
        return (bytes((PLACES, self.asks)) + packed).ljust(PLACES_BYTES, b"\0")


def parse_observed_addresses(frame: bytes) -> ObservedAddresses | None:
    """Return what a frame says, None if it is none."""
    if len(frame) != PLACES_BYTES or frame[1] > 1:
        return None
    ends = range(2 + PLACE_BYTES, 2 + PLACES_MAX * PLACE_BYTES + 1, PLACE_BYTES)
    places = (unpack_address(frame[end - PLACE_BYTES : end]) for end in ends)
    return ObservedAddresses(
        tuple(place for place in places if _is_somewhere(place)), bool(frame[1])
    )


def _is_somewhere(place: Address) -> bool:
    """Say whether one computer may be there; zeros stand for no place."""
    ip = ipaddress.ip_address(place.host)
    return bool(place.port) and not (ip.is_unspecified or ip.is_multicast)


def public_first(places: Sequence[Address]) -> list[Address]:
    """Return places in order: first those that are not of a home or an office alone."""
    return sorted(places, key=lambda place: not place.is_routable)
