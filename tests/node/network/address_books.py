"""The address book of a table of three, and the keys of its members."""

from pathlib import Path

from node.network.address_book import AddressBook, genesis_entries
from tests.node.tables import make_table

TABLE, KEYS, _ = make_table(3, ports=[7001, 7002, 7003])
ANNOUNCER = KEYS[1].identity.public_key


def make_book(path: Path | None = None) -> AddressBook:
    return AddressBook(TABLE.chain_id, genesis_entries(TABLE), path)
