"""Group links: links between nodes of one group that are not at the same table (PROTOCOL 14.5).

The mesh hands over every link whose handshake names another chain id. No frame of such a link
reaches the replica or is forwarded. `node/admission/peers.py` serves them.
"""

from typing import Protocol

from transport.link import Link


class GroupLinks(Protocol):
    """Handles links to computers that are in this node's group of players but not at its table."""

    def knows(self, identity: bytes, /) -> bool:
        """Return True if the peer is known, and so exempt from the limit on links to strangers."""
        ...

    async def serve(self, link: Link, /) -> object:
        """Run a group link until it ends. The caller closes it."""
        ...

    async def wait_closed(self, identity: bytes, /) -> bool:
        """Wait until the link to `identity`, a computer that is not at this table, has closed.

        Return False if there was no such link.
        """
        ...


class NoGroupLinks:
    """A `GroupLinks` that refuses all links from outside the table's own mesh.

    It is used where a mesh runs by itself, without a `Node` that manages a group of players.
    """

    def knows(self, _identity: bytes) -> bool:
        """Return False, because no key is exempt from the limit on strangers' links."""
        return False

    async def serve(self, _link: Link) -> None:
        """Return at once, so that the caller closes the link."""

    async def wait_closed(self, _identity: bytes) -> bool:
        """Return False at once, because this stand-in has no links that could close."""
        return False


NO_GROUP_LINKS = NoGroupLinks()
