"""Frame types that the node's services handle, and that never reach consensus (PROTOCOL 14)."""

import enum


class ServiceFrame(enum.IntEnum):
    """The first byte of a frame for one of the node's services. See `Mesh.register`."""

    FORWARDING = 128
    """A record of a link between two members, which a third member forwards (PROTOCOL 14.2)."""
    OBSERVED_ADDRESSES = 129
    """The addresses at which other nodes see the sender's UDP port (PROTOCOL 14.3)."""
    RESULT = 140
    """A message of the result exchange (PROTOCOL 16.6)."""
    PRESENCE = 141
    """The sender's status message (PROTOCOL 15.2).

    It holds the sender's current lobby or table, its join requests, and its player's agreement to
    start a new table.
    """
