"""The order in which a group has played its games (PROTOCOL 16.7).

A table's clock can be wrong by years. Each result therefore names the games that it follows, and
time orders only the games that these links leave unordered.

Nobody signs a link. The node trusts those in its own results, and lets a peer's link give way if
it contradicts them, unless the signed blocks and their times support it.
"""

import enum
import heapq
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence

from node.results.standings import HeldResult, Source
from node.results.summary import FOLLOWS_MAX, Follows


class _Strength(enum.IntEnum):
    """How firmly a link holds a game back. In a cycle, the weakest link gives way."""

    NONE = 0
    OUTDATED = 1
    """The earlier game has gone on since the link was made, so it may have been resumed."""
    CLAIMED = 2
    """A peer has sent the link."""
    WITNESSED = 3
    """This node has made the link."""


class GameOrder:
    """The order of one group's games, each at the place where it was last played.

    Any links give an order, also cycles and links to unknown games. The work for n results is
    O(n log n).
    """

    def __init__(self, results: Iterable[HeldResult], counted: Iterable[HeldResult]) -> None:
        """Order the games of `results`, of which `counted` count in the standings.

        A game that does not count gets a place too, but has no influence on the others.
        """
        self._counted = {held.summary.game: held for held in sorted(counted, key=_by_time)}
        self._sources: dict[bytes, list[HeldResult]] = defaultdict(list)
        for held in results:
            counting = self._counted.get(held.summary.game, held)
            if held.id == counting.id or held.source == Source.OWN:
                self._sources[held.summary.game].append(held)
        self._places = {game: place for place, game in enumerate(self._sort())}

    def place(self, game: bytes) -> int:
        """Return the number of games before the game with this id, which must have a result."""
        return self._places[game]

    def key(self, held: HeldResult) -> tuple[int, int, int, bytes]:
        """Return a key that sorts results by their games, and then by their tables."""
        return self.place(held.summary.game), len(held.result.origins), *_by_time(held)

    def followed_by(self, game: bytes, height: int) -> Follows:
        """Return `Result.follows` for a running game that has just reached `height`.

        It names several games, because a reader may lack some. Half of the places are for games
        in which chips were won or lost, because games without a roll are deleted.
        """
        later: set[bytes] = set()  # A node that catches up reaches old blocks after such games.
        earlier: list[HeldResult] = []
        for other in self._places:
            if other == game or other not in self._counted:
                continue
            links = (link for held in self._sources[other] for link in held.result.follows)
            if any(named in later or (named == game and seen >= height) for named, seen in links):
                later.add(other)
            elif self._counted[other].summary.time_ms:
                earlier.append(self._counted[other])
        played = [held for held in earlier if any(player.net for player in held.summary.players)]
        half = FOLLOWS_MAX // 2
        games = dict.fromkeys(held.summary.game for held in (*played[-half:], *earlier[-half:]))
        return tuple((each, max(h.summary.height for h in self._sources[each])) for each in games)

    def _sort(self) -> list[bytes]:
        """Sort topologically (Kahn), taking the oldest of the least held back games."""
        unmet = {game: defaultdict[_Strength, int](int) for game in self._sources}
        followers = defaultdict[bytes, list[tuple[bytes, _Strength]]](list)
        for game, earlier, strength in self._links():
            unmet[game][strength] += 1
            followers[earlier].append((game, strength))
        times = {
            game: _by_time(self._counted.get(game) or min(results, key=_by_time))
            for game, results in self._sources.items()
        }

        def entry(game: bytes) -> tuple[_Strength, tuple[int, bytes], bytes]:
            strengths = (strength for strength, count in unmet[game].items() if count)
            return max(strengths, default=_Strength.NONE), times[game], game

        queue = sorted(map(entry, unmet))
        ordered: dict[bytes, None] = {}
        while queue:
            *_, game = heapq.heappop(queue)
            ordered.setdefault(game)
            for follower, strength in followers.pop(game, ()):
                unmet[follower][strength] -= 1
                if not unmet[follower][strength]:  # Otherwise its entry is still right.
                    heapq.heappush(queue, entry(follower))
        return list(ordered)

    def _links(self) -> Iterable[tuple[bytes, bytes, _Strength]]:
        """Yield each link to a game that counts, as the later game, the earlier and a strength."""
        heights = {game: self._heights_of(game) for game in self._counted}
        for game, results in self._sources.items():
            for held in results:
                if not (time_ms := held.summary.time_ms):
                    continue  # A table that never starts must not replace stacks.
                trust = _Strength.WITNESSED if held.source == Source.OWN else _Strength.CLAIMED
                for earlier, seen in held.result.follows:
                    if earlier != game and earlier in heights:
                        attended, highest, highest_ms = heights[earlier]
                        has_gone_on = seen < (highest if highest_ms > time_ms else attended)
                        yield game, earlier, _Strength.OUTDATED if has_gone_on else trust

    def _heights_of(self, game: bytes) -> tuple[int, int, int]:
        """Return a game's height without and with the blocks that this node missed, and its time.

        Blocks that this node has missed at a game that it attended may be older than a link. A peer
        could then reverse the order with one false link. They count only if their time is later.
        """
        counted = self._counted[game].summary
        _, height = max((each.source, each.summary.height) for each in self._sources[game])
        return height, max(height, counted.height), counted.time_ms


def _by_time(held: HeldResult) -> tuple[int, bytes]:
    return held.summary.time_ms, held.id


def interleave[T](groups: Iterable[Sequence[T]], time_ms: Callable[[T], int]) -> list[T]:
    """Merge the games of several groups by time, oldest first, and keep each group's own order."""
    return [*heapq.merge(*map(reversed, groups), key=time_ms, reverse=True)][::-1]
