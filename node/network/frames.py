"""The types of the frames that pass between nodes, but not between replicas (PROTOCOL 14)."""

import enum

from node.group.next_game import NEXT_GAME_FRAME


class ServiceFrame(enum.IntEnum):
    """The first byte of a frame for one of the node's services. See `Mesh.register`."""

    FORWARDING = 128
    """A record of a link between two members, which a third member forwards (PROTOCOL 14.2)."""
    OBSERVED_ADDRESSES = 129
    """The addresses at which other nodes see the sender's UDP port (PROTOCOL 14.3)."""
    DELEGATED_INVITE = 130
    """An invite that a reachable member serves for one without a public address (PROTOCOL 15)."""
    RESULT = 140
    """A message of the result exchange (PROTOCOL 16.6)."""
    NEXT_GAME = NEXT_GAME_FRAME
    """141: the agreement on the next table (PROTOCOL 17). `node.group` cannot import this enum."""
    TABLE_OFFER = 142
    """An offer of a seat, on group links only. An empty body withdraws it (PROTOCOL 14.5)."""
