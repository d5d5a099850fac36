"""Decide for which person each device counts in a group's standings (PROTOCOL 16.3).

Anybody can take a seat under an absent player's name. A name therefore belongs to the first key
that played under it. Another key has a row of its own, until this node's player recognizes it.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from consensus.encoding import Record, Uint
from node.replica.names import name_key
from node.results.order import GameOrder
from node.results.standings import HeldResult, Source, games_of, own_identity
from node.results.summary import Summary

KEY_CHARS = 8
"""How many leading characters of a device's identity key are displayed to identify the device."""


class Recognition(Record, frozen=True):
    """One click with which the player agreed that new keys belong to the people whom they name.

    Attributes:
        devices: The identity keys, each with its name.
        earlier: The ids of the group's games that the node knew then. They are not covered.
        time_ms: The Unix time of the click. A missed game from before it is not covered either.
    """

    group: bytes
    devices: tuple[tuple[bytes, str], ...]
    earlier: tuple[bytes, ...]
    time_ms: Uint


class ServedGame(Record, frozen=True):
    """A game that this node has played only as an unattended server, which may delete it.

    `game` is the chain id of its first table. `tables` has the chain ids of those that it opened.
    """

    group: bytes
    game: bytes
    tables: tuple[bytes, ...] = ()


class Labels(Record, frozen=True):
    """A player's local notes on devices, groups and tables. They are sent to no other node.

    Attributes:
        aliases: Identity keys, each with the name under which that device counts in all games.
        hosted: The ids of the groups for which the player has hosted a lobby.
        empty: The chain ids of the tables of games that ended without a roll. Their results are
            not kept, and are refused if a peer sends them.
        recognitions: The new devices that the player has agreed to, oldest first.
        choices: The ids of the tables that the player has opened, and of the results that they have
            confirmed, the latest last. The last one of each game decides which table counts.
        served: The games of an unattended server that it has not deleted yet, oldest first.
    """

    aliases: tuple[tuple[bytes, str], ...] = ()
    hosted: tuple[bytes, ...] = ()
    empty: tuple[bytes, ...] = ()
    recognitions: tuple[Recognition, ...] = ()
    choices: tuple[bytes, ...] = ()
    served: tuple[ServedGame, ...] = ()

    def served_game(self, group: bytes, game: bytes) -> ServedGame | None:
        """Return the entry of a game in `served`, or None."""
        return next((e for e in self.served if (e.group, e.game) == (group, game)), None)


NO_LABELS = Labels()


def _games_before(click: Recognition, games: Sequence[Sequence[HeldResult]]) -> set[bytes]:
    """Return the ids of the games that `click` does not cover. `games` are in their order.

    The first game that the node attended after the click ends them. Clocks can be wrong, so time
    decides only for the missed games before that one.
    """
    earlier = set(click.earlier)
    for tables in games:
        first = tables[0].summary
        if all(held.source != Source.OWN for held in tables):
            if first.time_ms < click.time_ms:
                earlier.add(first.game)
        elif first.time_ms and first.game not in earlier:  # A table without a block has no place.
            break
    return earlier


class People:
    """The people of one group and their devices, as one node knows them."""

    def __init__(
        self, results: Sequence[HeldResult] = (), labels: Labels = NO_LABELS, group: bytes = b""
    ) -> None:
        """Assign the names in `results`, which are the group's own and counted results."""
        self._me, self._aliases = own_identity(results), dict(labels.aliases)
        games = games_of(results)
        first_tables = [tables[0] for tables in games]  # A continued game keeps its first place.
        starts = GameOrder(first_tables, first_tables)
        games = sorted(games, key=lambda tables: starts.place(tables[0].summary.game))
        clicks = [(c, _games_before(c, games)) for c in labels.recognitions if c.group == group]
        self._uncovered = {
            (identity, name_key(name)): earlier
            for click, earlier in reversed(clicks)
            for identity, name in click.devices
        }
        """For each recognized key and name, the games that its first click does not cover."""

        def order(tables: Sequence[HeldResult]) -> tuple[int, bool, int]:
            first = tables[0].summary
            clicks_before = sum(first.game not in earlier for _, earlier in clicks)
            return clicks_before, not first.time_ms, starts.place(first.game)

        self._owners: dict[str, bytes] = {}
        for summary in (held.summary for tables in sorted(games, key=order) for held in tables):
            for player in summary.players:
                name = self.name_of(player.identity, player.name, summary.game)
                for taken in (name, self._aliases.get(player.identity, name)):
                    self._owners.setdefault(name_key(taken), player.identity)

    def has_name(self, name: str) -> bool:
        """Return True if somebody has played under `name`."""
        return name_key(name) in self._owners

    def name_of(self, identity: bytes, name: str, game: bytes = b"") -> str:
        """Return `name` if the device is that person's in `game`, or else its own row's name.

        The default is a game that has yet to start. An alias of another name is ignored, because
        stacks follow this name, and the nodes must agree on them.
        """
        key = name_key(name)
        uncovered = self._uncovered.get((identity, key))
        is_merged = name_key(self._aliases.get(identity, "")) == key
        if identity == self._me or is_merged or (uncovered is not None and game not in uncovered):
            return name
        for row in (name, f"{name} ({identity.hex()[:KEY_CHARS]})"):
            if self._owners.get(name_key(row), identity) == identity:
                return row
        return f"{name} ({identity.hex()})"

    def named(self, summary: Summary) -> Summary:
        """Return `summary` with each player under the name of their row in the standings."""
        players = []
        for player in summary.players:
            name = self.name_of(player.identity, player.name, summary.game)
            players.append(replace(player, name=self._aliases.get(player.identity, name)))
        return replace(summary, players=tuple(players))
