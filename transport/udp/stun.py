"""STUN Binding messages (RFC 8489), with which a node learns its public address (PROTOCOL 14.3).

Only the client's side of the Binding method is implemented, without authentication. A server can
therefore report a false address, which makes hole punching fail. No library is used, because the
request must leave from the listening socket, and existing clients open their own or need asyncio.
"""

import ipaddress
import struct
from typing import NamedTuple

from transport.base import Address

MAGIC_COOKIE = bytes.fromhex("2112a442")
TRANSACTION_BYTES = 12
ATTEMPTS_MAX = 3
RETRANSMIT_SECONDS = 0.5
"""Interval between retransmissions of a request: the initial timeout of RFC 8489, section 6.2.1.
Unlike there, it does not double, because a peer is waiting for the result.
"""

_HEADER = struct.Struct(f"!HH4s{TRANSACTION_BYTES}s")
_ATTRIBUTE = struct.Struct("!HH")
_BINDING_REQUEST, _BINDING_SUCCESS = 0x0001, 0x0101
_XOR_MAPPED_ADDRESS = 0x0020
_ADDRESS_VALUE_BYTES = {b"\1": 8, b"\2": 20}
"""Size of an address attribute by its family: IPv4 or IPv6."""


class Binding(NamedTuple):
    """The result of a query: the server's IP address, and the address at which it saw this node."""

    server: Address
    mapped: Address


def binding_request(transaction: bytes) -> bytes:
    """Return a Binding request with a 12-byte transaction ID. It has no attributes."""
    return _HEADER.pack(_BINDING_REQUEST, 0, MAGIC_COOKIE, transaction)


def response_transaction(datagram: bytes) -> bytes:
    """Return the transaction ID of a STUN response, or empty bytes for any other datagram."""
    is_response = datagram[4:8] == MAGIC_COOKIE and datagram[0] == _BINDING_SUCCESS >> 8
    return datagram[8 : _HEADER.size] if is_response else b""


def parse_mapped_address(datagram: bytes) -> Address | None:
    """Return the first XOR-MAPPED-ADDRESS of a Binding success response (RFC 8489, section 14.2).

    Returns None if the datagram is anything else, or if the address cannot be that of one host.
    """
    if len(datagram) < _HEADER.size or len(datagram) % 4:
        return None
    kind, length, cookie, transaction = _HEADER.unpack_from(datagram)
    if (kind, length, cookie) != (_BINDING_SUCCESS, len(datagram) - _HEADER.size, MAGIC_COOKIE):
        return None
    offset = _HEADER.size
    while offset < len(datagram):
        attribute, size = _ATTRIBUTE.unpack_from(datagram, offset)
        offset += _ATTRIBUTE.size
        if offset + size > len(datagram):
            return None
        if attribute == _XOR_MAPPED_ADDRESS:
            return _decode_address(datagram[offset : offset + size], cookie + transaction)
        offset += size + -size % 4
    return None


def _decode_address(value: bytes, mask: bytes) -> Address | None:
    if len(value) != _ADDRESS_VALUE_BYTES.get(value[1:2]):
        return None
    plain = bytes(a ^ b for a, b in zip(value[2:], mask[:2] + mask, strict=False))
    address = Address(str(ipaddress.ip_address(plain[2:])), int.from_bytes(plain[:2], "big"))
    return address if address.is_unicast else None
