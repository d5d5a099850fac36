"""The join requests that wait at a node, indexed so that no lookup passes over all of them."""

import enum
from collections import Counter, OrderedDict
from collections.abc import Collection, Iterator
from functools import cached_property

import msgspec

from consensus.encoding import digest, encode
from node.group.roster import Entry, Roster
from node.replica.membership import Member
from node.replica.names import name_key


class Standing(enum.IntEnum):
    """How an applicant is related to this node. Join requests are listed in this order.

    An applicant is on the player's roster, has presented an invite, or neither.
    """

    KNOWN = 0
    INVITED = 1
    UNINVITED = 2


class PendingRequest(msgspec.Struct, frozen=True, dict=True):
    """A pending request to join a table.

    `applicant` is the proposed member record, with its opening stack or the member that it
    replaces. `envelope` is the signed request, or empty if the request is known only from the
    chain. `approvers` are the member indexes of the validators whose approvals are on the chain.
    `claims_place` is True for a phone that asks under the name of another phone from the lobby. It
    counts as uninvited, and only the player can approve it.
    """

    applicant: Member
    envelope: bytes = b""
    is_invited: bool = False
    approvers: tuple[int, ...] = ()
    claims_place: bool = False

    @cached_property
    def id(self) -> str:
        """The id by which a client approves or declines this request: a hash of the applicant.

        It changes if any of the applicant's details change, so a decision cannot apply to details
        that the player has not seen.
        """
        return digest("decision", encode(self.applicant))[:16].hex()

    def standing(self, roster: Roster) -> Standing:
        """Return whether the applicant is already approved (on `roster`), invited, or neither."""
        if roster.knows(Entry.of(self.applicant)) and not self.claims_place:
            return Standing.KNOWN
        return Standing.INVITED if self.is_invited else Standing.UNINVITED


class Pool(enum.Enum):
    """A class of places in the queue. A request competes only with the others in its pool."""

    KNOWN_COMPUTERS = enum.auto()
    INVITED_COMPUTERS = enum.auto()
    UNINVITED_COMPUTERS = enum.auto()
    ARRIVALS = enum.auto()
    """Known and invited phones that ask for a new seat."""
    RESTORES = enum.auto()
    """Known and invited phones that ask for a guest's seat."""
    UNINVITED_PHONES = enum.auto()
    DECLINED = enum.auto()
    """Arrivals that the player has declined. They stay until they have been told."""


class Waiting(msgspec.Struct, frozen=True):
    """A pending join request that this node received from the address `source`.

    `arrival` grows with each new request.
    """

    request: PendingRequest
    source: str
    expires_ms: int
    pool: Pool
    arrival: int

    @property
    def identity(self) -> bytes:
        """The applicant's identity key."""
        return self.request.applicant.identity


class RequestQueue:
    """At most one request for each identity key, in order of arrival."""

    def __init__(self) -> None:
        """Start empty."""
        self._all: dict[bytes, Waiting] = {}
        self._by_name: dict[str, dict[bytes, Waiting]] = {}
        self._by_pool = {pool: OrderedDict[bytes, Waiting]() for pool in Pool}

    def __iter__(self) -> Iterator[Waiting]:
        """Iterate over a copy of the queue, oldest first."""
        return iter(list(self._all.values()))

    def get(self, identity: bytes) -> Waiting | None:
        """Return the request of the applicant with this identity key, or None."""
        return self._all.get(identity)

    def named(self, name: str) -> list[Waiting]:
        """Return the requests whose nickname looks like `name`."""
        return list(self._by_name.get(name_key(name), {}).values())

    def pool(self, pool: Pool) -> Collection[Waiting]:
        """Return the requests in a pool, starting with the one that was `put` longest ago."""
        return self._by_pool[pool].values()

    def put(self, waiting: Waiting) -> None:
        """Add a request. If its key has one already, replace that and keep its place."""
        identity = waiting.identity
        if identity in self._all:
            self._unindex(self._all[identity])
        self._all[identity] = self._by_pool[waiting.pool][identity] = waiting
        name = name_key(waiting.request.applicant.nickname)
        self._by_name.setdefault(name, {})[identity] = waiting

    def pop(self, identity: bytes) -> Waiting | None:
        """Remove and return the request of this identity key, or return None."""
        if (waiting := self._all.pop(identity, None)) is not None:
            self._unindex(waiting)
        return waiting

    def _unindex(self, waiting: Waiting) -> None:
        name = name_key(waiting.request.applicant.nickname)
        del self._by_pool[waiting.pool][waiting.identity], self._by_name[name][waiting.identity]
        if not self._by_name[name]:
            del self._by_name[name]

    def crowded_out(self, pool: Pool, source: str) -> Waiting | None:
        """Return the request that gives its place to one from `source` in a small, full pool.

        That is the newest request of the address with the most places, if that address has at
        least two more than `source`.
        """
        places = Counter(waiting.source for waiting in self.pool(pool))
        address, count = places.most_common(1)[0]
        if count <= places[source] + 1:
            return None
        own = (waiting for waiting in self.pool(pool) if waiting.source == address)
        return max(own, key=lambda waiting: waiting.arrival)
