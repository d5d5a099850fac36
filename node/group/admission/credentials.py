"""What a phone presents to a node, and the codes with which the `Admission` compares that."""

import msgspec

from consensus.encoding import digest


class Codes(msgspec.Struct, frozen=True):
    """The secrets of a node's current links (PROTOCOL 15.2).

    Attributes:
        invite: The secret in the invite, for computers and phones.
        phone: The secret in the QR code. Without a public address, it equals `invite`.
    """

    invite: bytes
    phone: bytes


class SeatPass(msgspec.Struct, frozen=True):
    """A phone's unverified claim to own `key`, as presented at the server `server_address`."""

    key: bytes
    signature: bytes
    server_address: str


class PhoneRequest(msgspec.Struct, frozen=True, kw_only=True):
    """A phone's new or repeated join request, unverified.

    Attributes:
        envelope: The signed request.
        source: The `address_group` from which it comes, or `RELAY`.
        secret: The secret of the link that the phone has opened.
        withdraws: The phone cancels its request.
        new_seat: The phone does not want a namesake's seat, and is offered a free name instead.
    """

    envelope: bytes
    source: str
    secret: bytes
    withdraws: bool
    new_seat: bool


def pass_digest(server_address: str) -> bytes:
    """Return what a guest signs to prove its seat at `host:port`, and at no other server."""
    return digest("seat-pass", server_address.encode())
