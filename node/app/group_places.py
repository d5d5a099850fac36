"""Where the player's groups are now, as far as the Home screen can verify that."""

from collections.abc import Callable, Collection, Sequence

import trio
from msgspec.structs import replace

from node.errors import OperatorError
from node.group.roster import load_roster
from node.group.whereabouts import REVISIT_SECONDS, KnownGroup, Place, Whereabouts, best_place
from node.lifecycle.node import Node
from node.network.mdns import DiscoveredTable
from node.results.stored_games import StoredGame, hides_address
from node.storage.files import exists
from node.storage.player import player_config
from node.views.lobby import GroupPlace
from node.watched import Watched


class GroupPlaces:
    """The best lobby or table of each of the player's groups that is on the LAN."""

    def __init__(self, node: Node, on_change: Callable[[], None]) -> None:
        """Start without a place. `on_change` is called when `listing` may change."""
        self._node = node
        self._names: dict[bytes, str] = {}  # By group id, the last one played first.
        self._whereabouts = Whereabouts(self._read_group, on_change)
        self._pause = trio.CancelScope()

    def set_games(self, games: Sequence[StoredGame]) -> None:
        """Take the player's groups from the result of `list_games`, and drop all places."""
        self._names = {}
        for game in reversed(games):
            self._names.setdefault(game.group, game.name)
        self._whereabouts.clear()
        self._pause.cancel()

    async def run(self, advertised: Watched[Collection[DiscoveredTable]]) -> None:
        """Follow the LAN's advertisements until cancelled."""
        while True:
            changed = advertised.changed
            self._pause = trio.move_on_after(REVISIT_SECONDS)
            await self._whereabouts.update(advertised.value)
            with self._pause:
                await changed.wait()

    def find(self, place_id: str) -> Place | None:
        """Return the place with this id, or None if no computer is there any more."""
        return best_place(place for place in self._whereabouts.places if place.id == place_id)

    def listing(self) -> tuple[GroupPlace, ...]:
        """Return one place for each group that has any, the last group played first."""
        places = self._whereabouts.places
        groups = {place.invite.group for place in places}
        ordered = (*filter(groups.__contains__, self._names), *sorted(groups - self._names.keys()))
        best = (best_place(p for p in places if p.invite.group == group) for group in ordered)
        return tuple(
            replace(place.view, name=place.name or self._names.get(place.invite.group, ""))
            for place in best
            if place is not None
        )

    def _read_group(self, group: bytes) -> KnownGroup | None:
        """Return None for a stranger's group, and for one from which the player hides."""
        node, path = self._node, self._node.data_dir.roster(group)
        try:
            # A game without a roll is not kept, but its players are still known.
            if not (group in self._names or exists(path)):
                return None
            saved = player_config(node.data_dir, None).internet
            if hides_address(node.data_dir, group, node.options.internet, saved):
                return None
            return KnownGroup.read(group, node.keys, load_roster(path), node.results)
        except OperatorError:  # Opening the group reports that.
            return None
