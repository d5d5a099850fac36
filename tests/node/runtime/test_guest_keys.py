"""A guest's key has none of the network rights of a member that runs a node (PROTOCOL 14)."""

import pytest

from node.api import host_table
from node.network.address_book import AddressBook, AddressEntry
from node.network.forwarding import Direction, forwarding_frame
from node.replica.genesis import Join
from node.replica.membership import Admit
from node.runtime.runtime import ProtocolRuntime
from node.storage.keystore import Keys, credentials_of
from node.storage.table_file import member_of, sign_join
from tests.node.nodes import runtime_of
from transport.base import Counters, LinkClosed
from transport.endpoint import dial
from transport.link import Link

pytestmark = pytest.mark.slow

GUEST, FOLLOWER = Keys(b"g" * 32), Keys(b"f" * 32)
GUEST_KEY = GUEST.identity.public_key


async def admit_guest_and_follower(host: ProtocolRuntime) -> None:
    for keys, name, guest in ((GUEST, "Gil", 1), (FOLLOWER, "Fay", 0)):
        join = sign_join(keys, host.table.chain_id, Join(member_of(keys, name), guest))
        (result,) = await host.submit([Admit(join, 10_000, ())])
        assert not result.receipt.code


async def connect(keys: Keys, host: ProtocolRuntime) -> Link:
    credentials, group = credentials_of(keys, host.table.chain_id), host.table.descriptor.group
    return await dial(host.bound_addresses[0], credentials, group, lambda _: True, Counters())


def announcement(keys: Keys, chain_id: bytes) -> bytes:
    book = AddressBook(chain_id, [AddressEntry(keys.identity.public_key, "anyone", ())])
    return book.update_own_addresses(keys.identity, ["127.0.0.1:9"], 1)


async def test_guest_key_gets_no_link_to_the_table() -> None:
    async with host_table("Anna") as anna:
        host = runtime_of(anna)
        await admit_guest_and_follower(host)
        link = await connect(GUEST, host)
        try:
            with pytest.raises(LinkClosed):  # noqa: PT012  (either call may detect the close)
                await link.send([announcement(GUEST, host.table.chain_id)])
                await link.receive()
        finally:
            await link.aclose()
        assert host.book.addresses_of(GUEST_KEY) == ()
        assert GUEST_KEY not in host.mesh.path_ranks(), "Bluetooth would dial the guest"


async def test_member_cannot_forward_a_link_or_an_announcement_for_a_guest() -> None:
    async with host_table("Anna") as anna:
        host = runtime_of(anna)
        await admit_guest_and_follower(host)
        link = await connect(FOLLOWER, host)
        try:
            handshake = forwarding_frame(Direction.FORWARDED_FROM_INITIATOR, GUEST_KEY, b"e" * 32)
            await link.send([announcement(GUEST, host.table.chain_id), handshake])
            await link.receive()  # The host has read both frames before it sends anything.
            assert not host.mesh.nat.forwarding._carriers
            assert host.book.addresses_of(GUEST_KEY) == ()
        finally:
            await link.aclose()
