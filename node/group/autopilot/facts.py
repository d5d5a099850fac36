"""The snapshot of one step, with the facts that only the autopilot reads."""

from collections.abc import Callable, Collection, Sequence

from node.group.next_table.facts import Facts
from node.group.presence import Terms
from node.group.roster import Entry
from node.replica.state import ChainState


class AutopilotFacts(Facts, frozen=True, kw_only=True):
    """The `Facts` of a step, and what else decides whether to click for the owner.

    Attributes:
        final: The state after the table's newest final block, or None without a table.
        phones_may_start: The owner lets phones start a game.
        is_public: Phones can reach this node from beyond its Wi-Fi.
        enrolled: The identity keys of the linked nodes of this node's cluster.
        server_terms: The terms of a server's games, if it has heard of any.
        sound_params: The encoded game parameters that have passed the check of their rules.
        read_connected_phones: Returns the identity keys of the phones that have a live socket here.
        read_welcome_phones: Returns the phones in the lobby or at the table that this node admits
            without asking its owner, in order of arrival.
    """

    final: ChainState | None = None
    phones_may_start: bool = False
    is_public: bool = False
    enrolled: Collection[bytes] = ()
    server_terms: Terms | None = None
    sound_params: Collection[bytes] = ()
    read_connected_phones: Callable[[], Collection[bytes]] = tuple
    read_welcome_phones: Callable[[], Sequence[Entry]] = tuple
