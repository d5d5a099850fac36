"""Message format for NAT hole punching between two members (PROTOCOL 14.3).

Over an indirect link, each member sends the addresses at which other peers observe its UDP port.
Both then send probes to each other's addresses at the same time. The addresses cannot be verified,
so the frame is padded to the size of all the probes that it triggers. This prevents amplification
attacks.
"""

from collections.abc import Sequence

import msgspec

from node.network.frames import ServiceFrame
from transport.base import PACKED_ADDRESS_BYTES, Address, pack_address, unpack_address
from transport.udp.connection import HELLO_ATTEMPTS_MAX, WELCOME_BYTES

OBSERVED_ADDRESSES_MAX = 2
_HEADER_BYTES = 28
"""Size of the IPv4 and UDP headers of one probe."""
OBSERVED_ADDRESSES_FRAME_BYTES = (
    OBSERVED_ADDRESSES_MAX * HELLO_ATTEMPTS_MAX * (WELCOME_BYTES + _HEADER_BYTES)
)
"""Padded size of the frame in which a member lists its external addresses for hole punching.

The recipient sends probes to those addresses. The padding prevents amplification: an attacker that
lists a victim's address must send as many bytes as the victim receives.
"""


class ObservedAddresses(msgspec.Struct, frozen=True):
    """The addresses at which other peers see a member's UDP port.

    If `is_request` is True, the sender is about to dial and expects the receiver's addresses in
    response.
    """

    addresses: tuple[Address, ...]
    is_request: bool

    def to_frame(self) -> bytes:
        """Return this message as a padded frame."""
        assert len(self.addresses) <= OBSERVED_ADDRESSES_MAX, (
            f"too many observed addresses: {len(self.addresses)}"
        )
        packed = b"".join(pack_address(*address) for address in self.addresses)
        return (bytes((ServiceFrame.OBSERVED_ADDRESSES, self.is_request)) + packed).ljust(
            OBSERVED_ADDRESSES_FRAME_BYTES, b"\0"
        )


def parse_observed_addresses(frame: bytes) -> ObservedAddresses | None:
    """Decode an observed-addresses frame, skipping unusable addresses. Return None if malformed."""
    if len(frame) != OBSERVED_ADDRESSES_FRAME_BYTES or frame[1] > 1:
        return None
    starts = (2 + index * PACKED_ADDRESS_BYTES for index in range(OBSERVED_ADDRESSES_MAX))
    addresses = (unpack_address(frame[start : start + PACKED_ADDRESS_BYTES]) for start in starts)
    # This also skips the all-zero addresses that pad a frame.
    return ObservedAddresses(tuple(each for each in addresses if each.is_unicast), bool(frame[1]))


def public_first(addresses: Sequence[Address]) -> list[Address]:
    """Return the addresses sorted so that public ones come first."""
    return sorted(addresses, key=lambda address: not address.is_public)


def credible_addresses(
    from_stun: Sequence[Address], from_members: Sequence[Address]
) -> list[Address]:
    """Return the reports of this node's address, without those of members that STUN contradicts.

    A member could report an address of its own, and then carry a link that seems direct. STUN comes
    first, so that members cannot displace its answer either.
    """
    if any(address.is_public for address in from_stun):
        hosts = {address.host for address in from_stun}
        from_members = [each for each in from_members if each.host in hosts or not each.is_routable]
    return list(dict.fromkeys((*from_stun, *from_members)))
