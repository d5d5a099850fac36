"""Decide for which person each device counts in a group's standings (PROTOCOL 16.3).

Anybody can take a seat under an absent player's name. A name therefore belongs to the first key
that played under it. Another key has a row of its own, until this node's player recognizes it.

A key that takes an unused name keeps its row, so a person can have several names. In this module, a
person is identified by the `name_key` of their first name.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence

from msgspec.structs import replace

from consensus.encoding import Record, Uint
from node.replica.names import is_table_name, name_key
from node.results.order import GameOrder
from node.results.standings import HeldResult, Source, games_of, own_identity
from node.results.summary import PlayerResult, Summary

KEY_CHARS = 8
"""How many leading characters of a device's identity key are displayed to identify the device."""

type Device = tuple[bytes, str]
"""An identity key, and the name under which it plays."""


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


def _first_played(tables: Sequence[HeldResult]) -> HeldResult:
    """Return a game's first table that has a block, or else its first table."""
    return next((held for held in tables if held.summary.time_ms), tables[0])


def _games_before(click: Recognition, games: Sequence[Sequence[HeldResult]]) -> set[bytes]:
    """Return the ids of the games that `click` does not cover. `games` are in their order.

    The first game that the node attended after the click ends them. Clocks can be wrong, so time
    decides only for the missed games before that one.
    """
    earlier = set(click.earlier)
    for tables in games:
        first = _first_played(tables).summary
        if all(held.source != Source.OWN for held in tables):
            if first.time_ms < click.time_ms:
                earlier.add(first.game)
        elif first.time_ms and first.game not in earlier:  # A table without a block has no place.
            break
    return earlier


class People:
    """The people of one group and their devices, as one node knows them.

    Attributes:
        renamed: The newest name of each key that has used several of its person's names.
    """

    def __init__(
        self, results: Sequence[HeldResult] = (), labels: Labels = NO_LABELS, group: bytes = b""
    ) -> None:
        """Assign the names in `results`, which are the group's own and counted results."""
        self._me, self._aliases = own_identity(results), dict(labels.aliases)
        self._restored = {held.summary.chain_id: {*held.result.restored} for held in results}
        games = games_of(results)
        first_tables = [*map(_first_played, games)]  # A continued game keeps its first place.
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
            first = _first_played(tables).summary
            clicks_before = sum(first.game not in earlier for _, earlier in clicks)
            return clicks_before, not first.time_ms, starts.place(first.game)

        ordered = {held.id: held for tables in sorted(games, key=order) for held in tables}.values()
        self._owners: dict[str, bytes] = {}
        self._homes: dict[bytes, str] = {}
        """For each key, the first person for whom it has counted. An unused name joins them."""
        self._unconfirmed = self._assign_names(ordered)
        """The keys and names whose use neither passes a row on nor inherits one."""
        self._persons: dict[str, str] = {}  # By the `name_key` of each row.
        self._newest: dict[str, str] = {}  # Each person's name.
        self._devices = defaultdict[str, dict[bytes, int]](dict)  # By person, with their order.
        self._first_rows: dict[bytes, str] = {}  # Stands in for the home of an unrecognized key.
        self._rows: dict[tuple[bytes, bytes, str], str] = {}  # By game, key and name.
        self._first_names: dict[bytes, str] = {}
        self.renamed: dict[bytes, str] = {}
        for held in ordered:
            self._add(held.summary)
        for identity, key in self._uncovered:
            self._add_device(self._persons.get(key, key), identity)
        self._chosen = {
            self._homes[identity]: alias
            for identity, alias in self._aliases.items()
            if self._owners.get(name_key(alias)) == identity and self.is_own(identity, alias)
        }
        """By person, the name that the player has chosen among those that one key has taken."""

    def _assign_names(self, results: Iterable[HeldResult]) -> set[tuple[bytes, str]]:
        """Give each name to its first key. Return the uses of names that must not link people.

        A peer's result can claim that any key had any name first. If several keys count under a
        name, the node therefore relies only on the first one that it has seen, and on its player.
        """
        users = defaultdict[str, set[bytes]](set)
        first_seen: dict[str, bytes] = {}
        confirmed = {*self._uncovered, *((key, name_key(n)) for key, n in self._aliases.items())}
        for held in results:
            for player in held.summary.players:
                identity = player.identity
                row = self._row_of(identity, player.name, held.summary.game)
                for taken in (row, self._aliases.get(identity, row)):
                    self._owners.setdefault(name_key(taken), identity)
                users[key := name_key(row)].add(identity)
                is_seen = held.source == Source.OWN
                if is_seen and identity in {first_seen.setdefault(key, identity), self._me}:
                    confirmed.add((identity, key))
        shared = ((key, name) for name, keys in users.items() if len(keys) > 1 for key in keys)
        return {*shared} - confirmed

    def _add(self, summary: Summary) -> None:
        """Assign the members of a table to people."""
        game = summary.game
        devices = [(p.identity, self._row_of(p.identity, p.name, game)) for p in summary.players]
        persons = {
            identity: self._person(identity, row) if row == player.name else name_key(row)
            for player, (identity, row) in zip(summary.players, devices, strict=True)
        }
        holders = self._holders(devices, persons)
        for player, (identity, row) in zip(summary.players, devices, strict=True):
            if holders[person := persons[identity]] == name_key(row):
                self._add_member(summary, player, row, person)
            elif name_key(row) in self._persons:
                apart = self._row_apart(identity, row)
                self._owners.setdefault(name_key(apart), identity)
                self._add_member(summary, player, apart, name_key(apart))
            else:  # The device has a new name beside its owner, so somebody else has it now.
                self._homes[identity] = name_key(row)
                self._add_member(summary, player, row, name_key(row))
        seated = {name_key(player.name) for player in summary.players if not player.removed}
        for player in summary.players:
            if player.removed and name_key(player.name) in seated:  # Its seat was restored.
                self._homes.pop(player.identity, None)

    def _add_member(self, summary: Summary, player: PlayerResult, row: str, person: str) -> None:
        """Count a member in `row`, which becomes a name of `person` if it is unused."""
        identity, person = player.identity, self._persons.setdefault(name_key(row), person)
        self._rows[summary.game, identity, player.name] = row
        self._add_device(person, identity)
        has_started = bool(summary.time_ms)  # A table that never starts renames nobody.
        if has_started or person not in self._newest:
            self._newest[person] = row
        if row != player.name:
            self._first_rows.setdefault(identity, person)
        elif self._may_link(identity, row):
            is_own = self._homes.setdefault(identity, person) == person
            is_first = self._first_names.setdefault(identity, row) == row
            if is_own and has_started and (identity in self.renamed or not is_first):
                self.renamed[identity] = row

    def _add_device(self, person: str, identity: bytes) -> None:
        self._devices[person].setdefault(identity, len(self._devices[person]))

    def _may_link(self, identity: bytes, name: str) -> bool:
        return not is_table_name(name) and (identity, name_key(name)) not in self._unconfirmed

    def _person(self, identity: bytes, name: str) -> str:
        """Return the person who has `name`, or who gets it if this key is the first to use it."""
        key = name_key(name)
        if key in self._persons or not self._may_link(identity, name):
            return self._persons.get(key, key)
        return self._homes.get(identity) or self._first_rows.get(identity, key)

    def _holders(self, devices: Iterable[Device], persons: Mapping[bytes, str]) -> dict[str, str]:
        """Return the `name_key` under which each person sits at a table with these devices.

        Two names at one table are two players. A used name comes first, and then the older device.
        """

        def rank(device: Device) -> tuple[bool, int, bytes]:
            identity, name = device
            known = self._devices.get(persons[identity], {})
            return name_key(name) not in self._persons, known.get(identity, len(known)), identity

        has_rivals = len({*persons.values()}) < len(persons)
        ranked = sorted(devices, key=rank, reverse=True) if has_rivals else devices
        return {persons[identity]: name_key(name) for identity, name in ranked}

    def _row_of(self, identity: bytes, name: str, game: bytes) -> str:
        key = name_key(name)
        uncovered = self._uncovered.get((identity, key))
        is_merged = name_key(self._aliases.get(identity, "")) == key
        is_recognized = self.is_own(identity, name) if uncovered is None else game not in uncovered
        is_owner = self._owners.get(key, identity) == identity
        if identity == self._me or is_owner or is_merged or is_recognized:
            return name
        return self._row_apart(identity, name)

    def _row_apart(self, identity: bytes, name: str) -> str:
        row = f"{name} ({identity.hex()[:KEY_CHARS]})"
        is_free = self._owners.get(name_key(row), identity) == identity
        return row if is_free else f"{name} ({identity.hex()})"

    def has_name(self, name: str) -> bool:
        """Return True if somebody has played under `name`."""
        return name_key(name) in self._owners

    def owner_of(self, name: str) -> bytes:
        """Return the first key that has played under `name`, or b"" if there is none."""
        return self._owners.get(name_key(name), b"")

    def has_row(self, identity: bytes) -> bool:
        """Return True if this key has a row that it would keep under an unused name."""
        return identity in self._homes or identity in self._first_rows

    def is_own(self, identity: bytes, name: str) -> bool:
        """Return True if `name` is an earlier or the newest name of this key's person."""
        return (
            identity in self._homes and self._persons.get(name_key(name)) == self._homes[identity]
        )

    def newest_name(self, name: str) -> str:
        """Return the newest name of the person who has used `name`, or else `name` itself."""
        newest = self._newest.get(self._persons.get(name_key(name), ""), name)
        return name if name_key(newest) == name_key(name) else newest

    def name_of(self, identity: bytes, name: str, game: bytes = b"") -> str:
        """Return `name` if the device is that person's in `game`, or else its own row's name.

        The default is a game that has yet to start. An alias of another name is ignored, because
        stacks follow this name, and the nodes must agree on them.
        """
        return self._rows.get((game, identity, name)) or self._row_of(identity, name, game)

    def devices_of(self, identity: bytes, name: str) -> Collection[bytes]:
        """Return the keys of the person for whom a device counts under `name`."""
        return self._devices.get(self._person(identity, name), ())

    def stack_name(self, identity: bytes, name: str, seated: Iterable[Device] = ()) -> str:
        """Return the name whose closing stack a device gets if it counts under `name`.

        A stack is handed out once, so one of the devices in `seated` may have it already.
        """
        others = {self._person(*each) for each in seated if name_key(each[1]) != name_key(name)}
        return self._stack_name(identity, name, is_second=self._person(identity, name) in others)

    def stack_names(self, devices: Collection[Device]) -> dict[bytes, str]:
        """Return the `stack_name` of all devices of one table, by identity key."""
        persons = {identity: self._person(identity, name) for identity, name in devices}
        holders = self._holders(devices, persons)
        return {
            key: self._stack_name(key, name, is_second=holders[persons[key]] != name_key(name))
            for key, name in devices
        }

    def _stack_name(self, identity: bytes, name: str, *, is_second: bool) -> str:
        if name_key(name) in self._persons:
            return self._row_apart(identity, name) if is_second else name
        return name if is_second else self._newest.get(self._person(identity, name), name)

    def stacks(self, closing: Iterable[tuple[bytes, str, int]]) -> dict[str, int]:
        """Return each person's last stack under each of their names, by `name_key`.

        `closing` has the key, the result of `name_of` and the stack of members, oldest first.
        """
        rows = [(name_key(row), self._person(key, row), stack) for key, row, stack in closing]
        stacks = {person: stack for _, person, stack in rows}
        persons = {row: person for row, person, _ in rows} | self._persons
        return {row: stacks[person] for row, person in persons.items() if person in stacks}

    def named(self, summary: Summary) -> Summary:
        """Return `summary` with each player under the name of their row in the standings."""
        names = [
            self._shown(self._aliases.get(key) or self.name_of(key, name, summary.game))
            for key, name in ((player.identity, player.name) for player in summary.players)
        ]
        self._follow_restored_seats(summary, names)
        taken = {*map(name_key, names)}
        for slot, player in enumerate(summary.players):
            home = self._homes.get(player.identity)
            # A table that places bets is its owner, unless the owner's phone plays against it.
            if home and player.has_played and is_table_name(names[slot]):
                owner = self._shown(self._newest[home])
                names[slot] = names[slot] if name_key(owner) in taken else owner
        players = zip(summary.players, names, strict=True)
        return replace(summary, players=tuple(replace(p, name=name) for p, name in players))

    def _follow_restored_seats(self, summary: Summary, rows: list[str]) -> None:
        """Give each restored seat one row, so that a game has the same winner on every computer.

        The new key is not recognized by that. It gets neither a stack nor the row in a later game.
        """
        restored = self._restored.get(summary.chain_id, ())
        latest: dict[str, str] = {}
        for slot, player in enumerate(summary.players if restored else ()):
            key = name_key(player.name)
            if slot in restored and player.identity not in self._aliases:
                rows[slot] = latest.get(key, rows[slot])
            latest[key] = rows[slot]

    def _shown(self, row: str) -> str:
        """Return the newest name of a row, unless the player has chosen one of the others."""
        return self._chosen.get(self._persons.get(name_key(row), "")) or self.newest_name(row)
