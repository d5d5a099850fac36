"""Builders for signed test tables whose members listen on free ports."""

from collections.abc import Callable
from typing import TypeAlias

from netsim.cluster.genesis import build_signed_table, member_keys
from node.network.address_book import AddressBook, genesis_entries
from node.network.invite import Invite
from node.network.mesh import Contact, LinkSetup, Mesh
from node.storage.config import Config
from node.storage.keystore import Keys, credentials_of
from node.storage.table_file import Table
from tests.harness.ports import address_at, free_ports
from transport.base import Address

HOST = "127.0.0.1"
LOOPBACK_CONFIG = Config(nickname="player", listen=Address(HOST, 0))
"""Configuration of a loopback node with port 0, which uses its port in the table file."""

TableSetup: TypeAlias = tuple[Table, list[Keys], list[int]]
"""A table, its members' keys and their listening ports, both in member order."""
INVITE = Invite(bytes(16), Keys(bytes(32)).identity.public_key, bytes(16), ("10.0.0.1:1",))
"""A well-formed invite to a table that does not exist."""


def make_table(
    size: int, ports: list[int] | None = None, name: str = "friday", params: bytes = b""
) -> TableSetup:
    """Return (table, keys, ports) in member order. A member with port 0 has no address."""
    keys = member_keys(bytes([i + 1]) * 32 for i in range(size))
    ports = ports or free_ports(size)
    addresses = [(str(address_at(port)),) if port else () for port in ports]
    table = build_signed_table(keys, params, name=name, addresses=addresses)
    assert table.validate() is None
    return table, keys, ports


def make_mesh(table: Table, keys: Keys, wake: Callable[[], None]) -> Mesh:
    """Return a member's mesh, initialized with the addresses in the table file."""
    entries = genesis_entries(table)
    contacts = [Contact(slot, entry.identity, entry.nickname) for slot, entry in enumerate(entries)]
    book = AddressBook(table.chain_id, entries)
    return Mesh(table, contacts, book, LinkSetup(credentials_of(keys)), wake)
