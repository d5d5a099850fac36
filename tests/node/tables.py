"""Builders for signed test tables whose members listen on free loopback ports."""

import os
import secrets
import socket
from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import cycle, islice
from typing import TypeAlias

from netsim.cluster.genesis import build_signed_table, member_keys
from node.network.address_book import AddressBook, genesis_entries
from node.network.interfaces import PORTS
from node.network.mesh import Contact, LinkSetup, Mesh
from node.storage.config import Config
from node.storage.keystore import Keys, credentials_of
from node.storage.table_file import Table
from transport.base import Address

HOST = "127.0.0.1"
LOOPBACK_CONFIG = Config(nickname="player", listen=Address(HOST, 0))
"""Configuration of a loopback node with port 0, which uses its port in the table file."""

TableSetup: TypeAlias = tuple[Table, list[Keys], list[int]]
"""A table, its members' keys and their listening ports, both in member order."""


def _candidate_ports() -> Iterator[int]:
    """Cycle through this test process's ports, from a random one on.

    They are below the ephemeral range and the ports that a node picks by itself, and parallel
    workers have different ones. A port is therefore not taken before its test binds it.
    """
    worker = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw"))
    workers = int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1"))
    ports = range(10_000, PORTS.start)[worker % workers :: workers]
    return islice(cycle(ports), secrets.randbelow(len(ports)), None)


def _is_free(port: int) -> bool:
    with suppress(OSError), socket.socket() as probe:
        probe.bind(("", port))
        return True
    return False


_PORTS = _candidate_ports()


def free_ports(count: int) -> list[int]:
    """Return `count` free ports that no other test gets at the same time."""
    return list(islice(filter(_is_free, _PORTS), count))


def make_table(
    size: int, ports: list[int] | None = None, name: str = "friday", params: bytes = b""
) -> TableSetup:
    """Return (table, keys, ports) in member order. A member with port 0 has no address."""
    keys = member_keys(bytes([i + 1]) * 32 for i in range(size))
    ports = ports or free_ports(size)
    addresses = [(f"{HOST}:{port}",) if port else () for port in ports]
    table = build_signed_table(keys, params, name=name, addresses=addresses)
    assert table.validate() is None
    return table, keys, ports


def make_mesh(table: Table, keys: Keys, wake: Callable[[], None]) -> Mesh:
    """Return a member's mesh, initialized with the addresses in the table file."""
    entries = genesis_entries(table)
    contacts = [Contact(slot, entry.identity, entry.nickname) for slot, entry in enumerate(entries)]
    book = AddressBook(table.chain_id, entries)
    return Mesh(table, contacts, book, LinkSetup(credentials_of(keys)), wake)
