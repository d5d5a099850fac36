"""The settings of an unattended server (PROTOCOL 15.8)."""

import msgspec

from node.group.presence import Terms

GAMES_KEPT = 3
"""The default of `Unattended.games_kept`. That leaves time to investigate a game that has ended."""


class Unattended(msgspec.Struct, frozen=True, kw_only=True):
    """The settings of a node that serves phones with nobody in front of it.

    Attributes:
        terms: The name and the rules of each game that it starts, or None if it has joined a
            cluster, whose host sets them.
        games_kept: How many of its latest games it keeps on disk, including the current one.
        guest_port: The port for phones, or 0 for that of the last start, which is 7777 at first.
        cluster_secret: Enrolls the operator's further nodes. It is empty for a single server.
    """

    terms: Terms | None = None
    games_kept: int = GAMES_KEPT
    guest_port: int = 0
    cluster_secret: bytes = b""
