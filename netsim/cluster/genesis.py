"""A table whose members agreed to its terms, without the lobby that brings people to it."""

from collections.abc import Iterable, Sequence

from node.replica.genesis import Addresses, build_descriptor
from node.storage.keystore import Keys
from node.storage.table_file import Table, member_of, sign_accept


def member_keys(seeds: Iterable[bytes]) -> list[Keys]:
    """Return the keys of these 32-byte seeds in the order in which their owners are members."""
    return sorted(map(Keys, seeds), key=lambda keys: keys.consensus.public_key)


def agreed_table(
    keys: Sequence[Keys],
    params: bytes = b"",
    *,
    name: str = "friday",
    nonce: bytes = bytes(16),
    nicknames: Sequence[str] = (),
    addresses: Sequence[Addresses] = (),
) -> Table:
    """Return the table of these keys, which are in member order as all that names members is.

    Without nicknames they are "player 0" and so on; without addresses nobody can be dialled.
    """
    names = nicknames or [f"player {i}" for i in range(len(keys))]
    members = [member_of(each, name) for each, name in zip(keys, names, strict=True)]
    descriptor = build_descriptor(name, nonce, members, params)
    accepts = tuple(sign_accept(each, descriptor) for each in keys)
    return Table(descriptor, accepts, tuple(addresses) or ((),) * len(keys))
