"""Test keys, and helpers that open both ends of a link over in-memory carriers."""

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial

import trio

from node.storage.keystore import Keys, verify_link_signature
from tests.transport.memory import MemoryCarrier, memory_pair
from transport.base import Carrier, Counters, LinkFault, LinkRefused
from transport.link import Credentials, Link, open_link

A, B, STRANGER = (Keys(bytes([i]) * 32) for i in range(3))
TABLE = b"the table's chain id"


def credentials(keys: Keys) -> Credentials:
    """Return the credentials that a node with these keys presents in a link handshake."""
    return Credentials(
        keys.link_secret,
        keys.identity.public_key,
        keys.sign_link,
        verify_link_signature,
        (0, 0, 0, 0),
    )


def accept_any(_key: bytes) -> bool:
    """Accept every peer identity."""
    return True


@dataclass
class LinkEnd:
    """The handshake inputs of one end of a link and, after `open`, its link or fault."""

    credentials: Credentials
    prologue: bytes = TABLE
    roster: Callable[[bytes], bool] = accept_any
    counters: Counters = field(default_factory=Counters)
    link: Link | None = None
    fault: LinkFault | None = None

    async def open(self, carrier: Carrier, *, initiator: bool) -> None:
        """Run the handshake and store the link, or the fault if the handshake is refused."""
        try:
            self.link = await open_link(
                carrier,
                self.credentials,
                self.prologue,
                self.roster,
                self.counters,
                initiator=initiator,
            )
        except LinkRefused as error:
            self.fault = error.fault


@dataclass
class LinkPair:
    """Two ends and the carriers between them; `left` is the initiator."""

    left: LinkEnd
    right: LinkEnd
    carriers: tuple[MemoryCarrier, MemoryCarrier]

    @property
    def links(self) -> tuple[Link, Link]:
        """Both links. Fails the test if either handshake was refused."""
        assert self.left.link is not None, self.left.fault
        assert self.right.link is not None, self.right.fault
        return self.left.link, self.right.link


async def open_link_pair(left: LinkEnd | None = None, right: LinkEnd | None = None) -> LinkPair:
    """Run a handshake over in-memory carriers. By default, A is the initiator and B responds."""
    pair = LinkPair(
        left or LinkEnd(credentials(A)), right or LinkEnd(credentials(B)), memory_pair()
    )
    async with trio.open_nursery() as nursery:
        nursery.start_soon(partial(pair.left.open, pair.carriers[0], initiator=True))
        nursery.start_soon(partial(pair.right.open, pair.carriers[1], initiator=False))
    return pair
