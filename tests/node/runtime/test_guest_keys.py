"""A guest's key has none of the network rights of a member that runs a node (PROTOCOL 14)."""

from pathlib import Path

import pytest

from node.network.address_book import AddressBook, AddressEntry
from node.network.forwarding import Direction, forwarding_frame
from node.replica.genesis import Join
from node.replica.membership import Admit
from node.storage.keystore import Keys, credentials_of
from node.storage.table_file import member_of, sign_join
from tests.node.runtime.members import MemberNode, running_full_members, running_members
from transport.base import Counters, LinkClosed
from transport.endpoint import dial
from transport.link import Link

pytestmark = pytest.mark.slow

GUEST, FOLLOWER = Keys(b"g" * 32), Keys(b"f" * 32)
GUEST_KEY = GUEST.identity.public_key


async def admit_guest_and_follower(host: MemberNode) -> None:
    for keys, name, guest in ((GUEST, "Gil", 1), (FOLLOWER, "Fay", 0)):
        join = sign_join(keys, host.table.chain_id, Join(member_of(keys, name), guest))
        (result,) = await host.runtime.submit([Admit(join, 10_000, ())])
        assert not result.receipt.code


async def connect(keys: Keys, host: MemberNode) -> Link:
    credentials, group = credentials_of(keys, host.table.chain_id), host.table.descriptor.group
    return await dial(host.address, credentials, group, lambda _: True, Counters())


def announcement(keys: Keys, chain_id: bytes) -> bytes:
    book = AddressBook(chain_id, [AddressEntry(keys.identity.public_key, "anyone", ())])
    return book.update_own_addresses(keys.identity, ["127.0.0.1:9"], 1)


async def test_guest_key_gets_no_link_to_the_table(tmp_path: Path) -> None:
    async with running_full_members(tmp_path, 1) as ((host,), _):
        await admit_guest_and_follower(host)
        link = await connect(GUEST, host)
        try:
            with pytest.raises(LinkClosed):  # noqa: PT012  (either call may detect the close)
                await link.send([announcement(GUEST, host.table.chain_id)])
                await link.receive()
        finally:
            await link.aclose()
        assert host.runtime.book.addresses_of(GUEST_KEY) == ()
        assert GUEST_KEY not in host.runtime.mesh.path_ranks(), "Bluetooth would dial the guest"


async def test_member_cannot_forward_a_link_or_an_announcement_for_a_guest(
    tmp_path: Path,
) -> None:
    async with running_members(tmp_path, 1) as ((host,), _):
        await admit_guest_and_follower(host)
        link = await connect(FOLLOWER, host)
        try:
            handshake = forwarding_frame(Direction.FORWARDED_FROM_INITIATOR, GUEST_KEY, b"e" * 32)
            await link.send([announcement(GUEST, host.table.chain_id), handshake])
            await link.receive()  # The host has read both frames before it sends anything.
            assert not host.runtime.mesh.nat.forwarding._carriers
            assert host.runtime.book.addresses_of(GUEST_KEY) == ()
        finally:
            await link.aclose()
