"""STUN from the listening UDP socket: a real server, and forged or malformed responses."""

import contextlib
import ipaddress
from collections.abc import AsyncIterator

import pytest
import trio
from hypothesis import given, strategies as st

from tests.harness.hangs import TIMEOUT_SECONDS
from tests.harness.ports import free_address
from tests.harness.servers import LOOPBACK, Server
from tests.node.group.lobbies import run_in_virtual_time
from transport.base import Address
from transport.dns import NameLookupError
from transport.udp import stun
from transport.udp.connection import UdpListener
from transport.udp.stun import Binding, parse_mapped_address

RFC_5769_TRANSACTION = bytes.fromhex("b7e7a701bc34d686fa87dfae")
MAPPED = Address("192.0.2.1", 32853)
FORGED = Address("198.51.100.6", 666)


def response(transaction: bytes, attributes: bytes, kind: bytes = b"\1\1") -> bytes:
    return kind + len(attributes).to_bytes(2, "big") + stun.MAGIC_COOKIE + transaction + attributes


def mapping(transaction: bytes, address: Address) -> bytes:
    """Return a success response whose address follows a padded SOFTWARE attribute."""
    ip = ipaddress.ip_address(address.host).packed
    masked = bytes(a ^ b for a, b in zip(ip, stun.MAGIC_COOKIE + transaction, strict=False))
    value = bytes((0, 1 if len(ip) == 4 else 2)) + (address.port ^ 0x2112).to_bytes(2, "big")
    attribute = bytes((0, 0x20, 0, 4 + len(ip))) + value + masked
    return response(transaction, b"\x80\x22\0\5probe\0\0\0" + attribute)


@contextlib.asynccontextmanager
async def listening() -> AsyncIterator[tuple[UdpListener, Address]]:
    address = free_address()
    listener = UdpListener(address, lambda stream, _: stream.abort())
    with trio.fail_after(TIMEOUT_SECONDS):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(listener.serve)
            yield listener, address
            nursery.cancel_scope.cancel()


@pytest.mark.parametrize(
    ("attribute", "host"),
    [
        ("002000080001a147e112a643", "192.0.2.1"),
        (
            "002000140002a1470113a9faa5d3f179bc25f4b5bed2b9d9",
            "2001:db8:1234:5678:11:2233:4455:6677",
        ),
    ],
)
def test_addresses_of_the_rfc_5769_test_vectors_are_decoded(attribute: str, host: str) -> None:
    datagram = response(RFC_5769_TRANSACTION, bytes.fromhex(attribute))
    assert parse_mapped_address(datagram) == Address(host, 32853)


@given(st.lists(st.sampled_from([b"\0\x20", b"\0\1", b"\0\2", b"\0\x08", b"\0\x14", b"\0\0"])))
def test_arbitrary_attributes_never_raise(parts: list[bytes]) -> None:
    parse_mapped_address(response(RFC_5769_TRANSACTION, b"".join(parts)))


@pytest.mark.parametrize(
    "attributes",
    ["002000080001a147e112a64300", "0020000c0001a147e112a643", "002000080002a147e112a643"],
    ids=["not padded", "longer than the datagram", "too short for its family"],
)
def test_address_with_an_inconsistent_length_is_ignored(attributes: str) -> None:
    assert parse_mapped_address(response(RFC_5769_TRANSACTION, bytes.fromhex(attributes))) is None


def test_datagram_that_is_shorter_than_a_header_is_ignored() -> None:
    assert parse_mapped_address(response(RFC_5769_TRANSACTION, b"")[:16]) is None


def test_request_is_not_taken_for_a_response() -> None:
    assert stun.response_transaction(stun.binding_request(RFC_5769_TRANSACTION)) == b""


async def test_coturn_reports_the_listening_port(coturn: Server) -> None:
    async with listening() as (listener, address):
        assert await listener.query_stun(coturn.address) == Binding(coturn.address, address)


async def test_server_name_that_dns_cannot_encode_is_reported() -> None:
    async with listening() as (listener, _):
        with pytest.raises(NameLookupError, match=r"could not look up the name a\.\.b"):
            await listener.query_stun(Address("a..b", 3478))


@pytest.mark.trio(run=run_in_virtual_time)
async def test_forged_and_malformed_responses_are_ignored_and_the_request_is_repeated() -> None:
    async with listening() as (listener, address), trio.open_nursery() as nursery:
        with (
            trio.socket.socket(type=trio.socket.SOCK_DGRAM) as server,
            trio.socket.socket(type=trio.socket.SOCK_DGRAM) as stranger,
        ):
            await server.bind((LOOPBACK, 0))
            server_address = Address(*server.getsockname())

            async def query() -> None:
                assert await listener.query_stun(server_address) == Binding(server_address, MAPPED)

            nursery.start_soon(query)
            request = await server.recv(100)
            transaction = request[8:]
            forged = mapping(transaction, FORGED)
            await stranger.sendto(forged, address)
            for datagram in (
                mapping(bytes(12), FORGED),
                b"\1\x11" + forged[2:],  # An error response.
                forged + bytes(4),
                *(forged[:size] for size in range(len(forged))),
                response(transaction, forged[20:-4]),
                mapping(transaction, Address("224.0.0.1", 9)),
                mapping(transaction, Address("0.0.0.0", 9)),
                mapping(transaction, Address(FORGED.host, 0)),
                mapping(transaction, Address("2001:db8::1", 9)),
            ):
                await server.sendto(datagram, address)
            # A response that was mistaken for a HELLO would be answered with a WELCOME first.
            assert await server.recv(100) == request
            await server.sendto(mapping(transaction, MAPPED), address)
            await server.sendto(forged, address)
