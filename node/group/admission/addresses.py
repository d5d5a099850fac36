"""The addresses from which phones have joined at this node, and its player's decisions on them.

Keys cost nothing, so the limit on new phones counts addresses (PROTOCOL 15.3). An *address* here is
a result of `address_group`, or `RELAY`. The list belongs to one group. Only the nodes of a
cluster tell each other about it.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterable
from heapq import nlargest
from itertools import islice
from pathlib import Path

from msgspec.structs import replace

from consensus.encoding import Bytes32, Record, encode
from node.errors import DiskError, OperatorError
from node.game.params import PLAYERS_MAX
from node.group.presence import SHARED_ADDRESSES_MAX, SharedAddress
from node.replica.membership import Member, Membership
from node.storage.files import exists, read_record, write_atomic
from node.views.lobby import AddressState, AddressView

SEATS_PER_ADDRESS = 20
"""How many new keys one address gets without a click. A household or a party has fewer phones."""
KEYS_MAX = 2 * PLAYERS_MAX
"""The most keys whose address is stored. It leaves room for a full table and a full lobby."""
_FILE_BYTES_MAX = 1 << 20
_TAG = "addresses"


class StoredAddresses(Record, frozen=True):
    """Each identity key with its address, oldest first, and the player's decisions."""

    keys: tuple[tuple[Bytes32, str], ...] = ()
    states: tuple[tuple[str, AddressState], ...] = ()


NO_ADDRESSES = StoredAddresses()


class Addresses:
    """The address of each phone that this node has let in, and the state of each address.

    A key keeps its first address, and counts even after it has withdrawn or lost its seat. So
    neither a race, a new game nor another network gives an address its seats again. Only an
    unattended server calls `release`.
    """

    def __init__(
        self, limit: int = SEATS_PER_ADDRESS, stored: StoredAddresses = NO_ADDRESSES
    ) -> None:
        """`limit` is the number of new keys that an address gets without a click, or 0 for any."""
        self._limit = limit
        self._addresses: dict[bytes, str] = dict(stored.keys)
        self._counts = Counter(self._addresses.values())
        self._states: dict[str, AddressState] = dict(stored.states)
        self._is_saved = True

    def __contains__(self, identity: bytes) -> bool:
        """Return True if this key already counts for an address."""
        return identity in self._addresses

    def add(self, identity: bytes, address: str) -> None:
        """Count a key for `address`, unless it already counts for one."""
        if identity not in self._addresses:
            self._addresses[identity] = address
            self._counts[address] += 1
            self._is_saved = False

    def add_phones_of_removed(self, membership: Membership) -> None:
        """Give the phones that a removed computer has let in an address that stands for it.

        It may have invented them, and the player can then remove all of them at once.
        """
        for guest in membership.guests():
            for sponsor in filter(membership.is_removed, guest.sponsor):
                key = membership.identity_of(sponsor)
                self.add(guest.identity, f"removed-computer-{key[:3].hex()}")

    def trim(self, is_present: Callable[[bytes], bool]) -> None:
        """Forget the oldest keys beyond `KEYS_MAX`, except those that have or await a seat."""
        gone = (identity for identity in self._addresses if not is_present(identity))
        for identity in list(islice(gone, max(0, len(self._addresses) - KEYS_MAX))):
            address = self._addresses.pop(identity)
            self._counts[address] -= 1
            if not self._counts[address]:
                del self._counts[address]

    def release(self, staying: Collection[bytes]) -> None:
        """Give the addresses the seats of all other keys back. Those of a blocked one stay."""
        kept = {
            identity: address
            for identity, address in self._addresses.items()
            if identity in staying or self.is_blocked(identity)
        }
        self._is_saved &= kept == self._addresses
        self._addresses, self._counts = kept, Counter(kept.values())

    def state_of(self, address: str) -> AddressState:
        """Return the player's decision on an address."""
        return self._states.get(address, "limited")

    def knows(self, address: str) -> bool:
        """Return True if a phone has joined from this address, or the player has decided on it."""
        return address in self._counts or address in self._states

    def set_state(self, address: str, state: AddressState) -> None:
        """Record the player's decision."""
        self._is_saved &= self._states.get(address) == state
        self._states[address] = state

    def is_full(self, address: str) -> bool:
        """Return True if a new key from this address needs the player's decision, or is refused."""
        return 0 < self._limit <= self._counts[address] and self.state_of(address) != "allowed"

    def is_blocked(self, identity: bytes) -> bool:
        """Return True if this key has joined from an address that the player has blocked."""
        address = self._addresses.get(identity)
        return address is not None and self.state_of(address) == "blocked"

    def views(self, phones: Iterable[Member], asking: Iterable[str]) -> tuple[AddressView, ...]:
        """Return the addresses that several of `phones` share, that ask, or that are kept out."""
        asked = dict.fromkeys(address for address in asking if self.state_of(address) == "limited")
        kept_out = {
            a: None for a, state in self._states.items() if state in {"declined", "blocked"}
        }
        names: dict[str, list[str]] = {address: [] for address in kept_out | asked}
        for phone in phones:
            address = self._addresses.get(phone.identity, "")
            if address in names or self._counts[address] > 1:
                names.setdefault(address, []).append(phone.nickname)
        return tuple(
            AddressView(
                address=address, names=tuple(names[address]), keys=self._counts[address],
                state=self.state_of(address), is_asking=address in asked,
            )
            for address in sorted(names)
            if len(names[address]) > 1 or address in asked or address in kept_out
        )  # fmt: skip

    def merged(
        self, own: Iterable[AddressView], shared: Iterable[SharedAddress]
    ) -> tuple[AddressView, ...]:
        """Add the addresses that other nodes have `shared` to the result of `views`."""
        views = {view.address: view for view in own}
        for other in shared:
            state = self.state_of(other.address)
            old = views.get(other.address, AddressView(address=other.address, state=state))
            views[other.address] = replace(
                old, names=(*old.names, *other.names), keys=old.keys + other.keys,
                is_asking=old.is_asking or bool(other.is_asking),
            )  # fmt: skip
        return tuple(views[address] for address in sorted(views))

    def save(self, path: Path) -> None:
        """Store the list atomically if it has changed. Raises `OperatorError`."""
        if not self._is_saved:
            stored = StoredAddresses(tuple(self._addresses.items()), tuple(self._states.items()))
            write_atomic(path, _TAG, encode(stored), replace=True)
            self._is_saved = True


def to_share(views: Iterable[AddressView]) -> tuple[SharedAddress, ...]:
    """Return the most urgent of a node's addresses, for the other nodes of its cluster."""
    used = (view for view in views if view.names or view.is_asking)
    urgent = nlargest(SHARED_ADDRESSES_MAX, used, key=lambda view: (view.is_asking, view.keys))
    return tuple(
        SharedAddress(v.address, v.names[:SHARED_ADDRESSES_MAX], v.keys, int(v.is_asking))
        for v in urgent
    )


def load_addresses(path: Path, limit: int) -> Addresses:
    """Return a stored list, or an empty one. Raises `OperatorError` if the file is damaged."""
    if not exists(path):
        return Addresses(limit)
    try:
        return Addresses(limit, read_record(path, _TAG, _FILE_BYTES_MAX, StoredAddresses))
    except DiskError:
        raise
    except OperatorError:
        raise OperatorError(
            f"the list of this group's addresses is damaged: delete {path}, then allow or remove "
            "them again"
        ) from None
