"""The address book of a table of three, and the keys of its members."""

from collections.abc import Sequence
from pathlib import Path

from consensus.crypto.signing import Domain, sign_envelope
from consensus.encoding import encode
from node.network.address_book import AddressBook, PeerAddrs, genesis_entries
from node.storage.keystore import Keys
from tests.node.tables import make_table

TABLE, KEYS, _ = make_table(3, ports=[7001, 7002, 7003])
NEW_ADDRESSES = ("192.0.2.7:7100",)
ANNOUNCER = KEYS[1].identity.public_key


def make_book(path: Path | None = None) -> AddressBook:
    return AddressBook(TABLE.chain_id, genesis_entries(TABLE), path)


def make_announcement(
    keys: Keys = KEYS[1],
    issued_ms: int = 5,
    chain_id: bytes = TABLE.chain_id,
    guest_address: str = "",
    addresses: Sequence[str] = NEW_ADDRESSES,
) -> bytes:
    payload = encode(PeerAddrs(issued_ms, tuple(addresses), guest_address))
    return sign_envelope(keys.identity, Domain.PEER_ADDRS, chain_id, payload)
