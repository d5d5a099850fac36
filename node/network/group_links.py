"""Group links: links between nodes of one group that are not at the same table (PROTOCOL 14.5).

A link is a group link if the peer's handshake names another table's chain id, or none. The mesh
passes such a link to a `GroupLinks` object, and `node/group/peers.py` serves it. Its frames
never reach the replica and are never forwarded.
"""

from typing import Protocol

from transport.link import Link


class GroupLinks(Protocol):
    """Handles links to computers that are in this node's group of players but not at its table."""

    def knows(self, identity: bytes, /) -> bool:
        """Return True if the player knows this identity key from the group.

        Such a peer is exempt from the limit on the number of links to strangers.
        """
        ...

    def is_linked(self, identity: bytes, /) -> bool:
        """Return True if this peer has a group link that has delivered its status."""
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
        """Return False, because without a group the player knows no identity key from one.

        No peer is therefore exempt from the limit on the number of links to strangers.
        """
        return False

    def is_linked(self, _identity: bytes) -> bool:
        """Return False, because this stand-in has no links."""
        return False

    async def serve(self, _link: Link) -> None:
        """Return at once, so that the caller closes the link."""

    async def wait_closed(self, _identity: bytes) -> bool:
        """Return False at once, because this stand-in has no links that could close."""
        return False


NO_GROUP_LINKS = NoGroupLinks()
