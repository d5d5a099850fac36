"""Create a table with a signed descriptor directly from its members' keys, without a lobby."""

from collections.abc import Iterable, Sequence

from node.replica.genesis import Addresses, build_descriptor
from node.storage.keystore import Keys
from node.storage.table_file import Table, member_of, sign_accept


def member_keys(seeds: Iterable[bytes]) -> list[Keys]:
    """Derive keys from 32-byte seeds, and sort them into member order (by consensus key)."""
    return sorted(map(Keys, seeds), key=lambda keys: keys.consensus.public_key)


def build_signed_table(
    keys: Sequence[Keys],
    params: bytes = b"",
    *,
    name: str = "friday",
    nonce: bytes = bytes(16),
    nicknames: Sequence[str] = (),
    addresses: Sequence[Addresses] = (),
) -> Table:
    """Return a table whose descriptor is signed by all of `keys`.

    `keys`, `nicknames` and `addresses` must be in member order. The default nicknames are "player
    0", "player 1" and so on. Without `addresses`, no member can be dialed.
    """
    names = nicknames or [f"player {i}" for i in range(len(keys))]
    members = [member_of(member, name) for member, name in zip(keys, names, strict=True)]
    descriptor = build_descriptor(name, nonce, members, params)
    accepts = tuple(sign_accept(member, descriptor) for member in keys)
    return Table(descriptor, accepts, tuple(addresses) or ((),) * len(keys))
