"""Group links: links between nodes of one group that are not at the same table (PROTOCOL 14.5).

The mesh hands over every link whose handshake names another chain id. No frame of such a link
reaches the replica or is forwarded. `node/admission/peers.py` serves them.
"""

from typing import Protocol

from transport.link import Link


class GroupLinks(Protocol):
    """Serves a node's links to the computers of its group that are not at its table."""

    def knows(self, identity: bytes, /) -> bool:
        """Return True if this key is exempt from the limit on links that strangers share."""
        ...

    async def serve(self, link: Link, /) -> object:
        """Run a group link until it ends. The caller closes it."""
        ...

    async def wait_closed(self, identity: bytes, /) -> bool:
        """Wait until this node has no group link to a key. Return False if it had none."""
        ...


class NoGroupLinks:
    """A `GroupLinks` that refuses every link, for a mesh that runs without a `Node`."""

    def knows(self, _identity: bytes) -> bool:
        """Return False."""
        return False

    async def serve(self, _link: Link) -> None:
        """Return at once, so that the caller closes the link."""

    async def wait_closed(self, _identity: bytes) -> bool:
        """Return False, because a node without group links has none to wait for."""
        return False


NO_GROUP_LINKS = NoGroupLinks()
