"""What must become true in the node tier once all faults have ended.

Each function returns a violation's message if its condition does not hold yet, and otherwise "".
"""

from collections.abc import Iterator, Mapping, Sequence
from itertools import permutations

from consensus.crypto.signing import key_id
from netsim.checkers.consent import person_of
from netsim.checkers.invariants import InvariantViolationError
from netsim.checkers.liveness import have_converged
from netsim.checkers.standings import CountedGame, check_group, expect
from netsim.model.lan import VirtualLan
from netsim.tiers.node.guests import PhoneGuest
from netsim.tiers.node.party import Party
from netsim.tiers.node.players import Player
from netsim.tiers.node.tables import ObservedTable
from node.control.requests import GetStandings
from node.errors import OperatorError
from node.group.table_place import TablePlace
from node.results.report import UNCOUNTED, StandingsReport
from node.runtime.runtime import ProtocolRuntime
from node.web.api.requests import GetReport


class Recovery:
    """Follows the nodes from the moment of healing. Nodes that the players removed do not count."""

    def __init__(
        self, party: Party, players: Sequence[Player], guests: Sequence[PhoneGuest], lan: VirtualLan
    ) -> None:
        """Start now: only later rolls count."""
        self._party, self._everybody, self._guests, self._lan = party, players, guests, lan
        self._scenario, self._tables = party.scenario, party.tables
        self._earlier_rolls = {table: len(table.roll_heights) for table in party.tables}

    @property
    def _players(self) -> list[Player]:
        return [each for each in self._everybody if each.computer.name not in self._party.outcasts]

    def _is_owed_a_seat(self, guest: PhoneGuest) -> bool:
        """Return False if the guest or the friend is removed, or was when their table began."""
        if guest.friend not in self._players or guest.name in self._party.unwelcome:
            return False
        runtime = guest.friend.computer.runtime
        is_outcast = guest.name in self._party.outcasts
        return not (is_outcast and runtime and keeps_out(runtime, guest.identity))

    def _parts(self) -> dict[ObservedTable, dict[Player, ProtocolRuntime]]:
        """Return the tables that are in use, each with the players who are there."""
        parts: dict[ObservedTable, dict[Player, ProtocolRuntime]] = {}
        for player in self._players:
            if (runtime := player.computer.runtime) is not None:
                parts.setdefault(self._tables.of(runtime), {})[player] = runtime
        return parts

    def find_problem_in_play(self) -> str:
        """Check that each node has rolled at a table where it can stay."""
        scenario = self._scenario
        if (podiums := sum(t.has_podium for t in self._tables)) < scenario.liveness.podiums:
            return f"L {podiums} of {scenario.liveness.podiums} matches were played to their end"
        for computer in (player.computer for player in self._players):
            if (runtime := computer.runtime) is None:
                return f"L node {computer.index} is at no table"
            table, final = self._tables.of(runtime), runtime.replica.final
            if final.membership.has_ended and "play-again" not in scenario.workload.buttons:
                continue
            new_rolls = table.roll_heights[self._earlier_rolls.get(table, 0) :]
            if sum(height <= final.height for height in new_rolls) < scenario.liveness.rolls:
                return f"L node {computer.index} has not rolled"
            if table.has_ended or table in self._party.ending:
                return f"L node {computer.index} is still at a table that ends"
            for name in (
                member.nickname for member in final.membership.members if not member.removed
            ):
                if person_of(name) in self._party.unwelcome:
                    return f"decision: node {computer.index} still plays with {name}"
        for guest in filter(self._is_owed_a_seat, self._guests):
            if (runtime := guest.runtime) is not None:
                table = self._tables.of(runtime)
                if guest.refused_at is table and not table.has_ended:
                    return f"phone: {self._tables.hosts.names[guest.host]} cannot bet"
        return next(self._find_needless_splits(), "")

    def _find_needless_splits(self) -> Iterator[str]:
        """Describe each node that is near a table with which it could unite (PROTOCOL 15.5)."""
        parts = self._parts() if "offer" in self._scenario.workload.buttons else {}
        for (own, players), (table, others) in permutations(parts.items(), 2):
            host, *company = (player.computer.index for player in players)
            is_near = any(self._lan.is_shared_by(host, each.computer.index) for each in others)
            is_reopened = own.game == table.game and table.has_ended and not own.has_ended
            if is_near and is_reopened and len(others) > len(players):
                yield f"split: node {host} plays on in a game that table {table.number} has ended"
            if table.has_ended or not is_near:
                continue
            if own.game == table.game and not own.has_ended:
                yield f"split: tables {own.number} and {table.number} play the same game"
            elif not (company or (host, table.game) in self._tables.last_opened):
                (alone,) = players
                if any(self._knows(alone, each) and self._knows(each, alone) for each in others):
                    yield f"split: node {host} plays alone instead of at table {table.number}"

    def _knows(self, player: Player, other: Player) -> bool:
        """Return True if `other` is approved, or was in the last company (PROTOCOL 15.1)."""
        computer, tables = player.computer, self._tables
        if computer.place is None or computer.runtime is None:
            return True  # It is between two tables, and a later call will tell.
        roster, current = computer.place.group.roster, tables.of(computer.runtime)
        approved = (tables.hosts.numbers.get(entry.identity) for entry in roster.entries)
        earlier = (table.visitors for table in tables if table is not current)
        shared = [hosts for hosts in earlier if computer.index in hosts and len(hosts) > 1]
        return other.computer.index in {*approved, *(shared[-1] if shared else ())}

    async def find_problem_at_rest(self) -> str:
        """Check that the tables are idle, and that phones and standings are up to date.

        Raises:
            InvariantViolationError: A node's standings differ from the independent ledgers.
        """
        parts = self._parts()
        replicas = ([runtime.replica for runtime in part.values()] for part in parts.values())
        if not all(map(have_converged, replicas)):
            return "L the table is still not idle"
        if self._scenario.uses_screens and not all(each.has_looked for each in self._players):
            return "L a screen does not show its table"
        for guest in filter(self._is_owed_a_seat, self._guests):
            if problem := self._find_phone_problem(guest, parts):
                return f"phone: {self._tables.hosts.names[guest.host]} {problem}"
        for players in parts.values():
            try:
                if problem := await self._find_standings_problem(list(players)):
                    return problem
            except OperatorError as error:  # A result was replaced meanwhile.
                return f"standings: {error}"
        return ""

    def _find_phone_problem(
        self, guest: PhoneGuest, parts: Mapping[ObservedTable, Mapping[Player, ProtocolRuntime]]
    ) -> str:
        if guest.phone is None or (runtime := guest.runtime) is None:
            return "is not connected to a table"
        table, state = self._tables.of(runtime), guest.phone.state
        view, final = state["view"], runtime.replica.final
        if (state["chain"], view["height"]) != (table.table.chain_id.hex(), final.height):
            return f"does not show the newest block of table {table.number}"
        if guest.is_waiting:
            return "has no answer to an action"
        if table.has_ended:
            return ""
        if view["me"] < 0:
            return f"has no seat at table {table.number}"
        if guest.phone.has_failed_over:
            return "has not returned to the computer whose code it scanned"
        origin = guest.friend.computer.index
        others = (player.computer for player in parts[table] if player is not guest.friend)
        near = sum(self._lan.is_shared_by(origin, other.index) for other in others)
        if len(guest.phone.fallbacks) < near:
            return f"knows {len(guest.phone.fallbacks)} of the {near} computers to fail over to"
        return ""

    async def _find_standings_problem(self, players: Sequence[Player]) -> str:
        """Check that the players of one table have the same standings, with all that they saw."""
        hosts = [player.computer.index for player in players]
        required = {
            table: max(table.stored_height(host) for host in hosts if host in table.visitors)
            for table in self._tables
            if any(self._tables.last_opened.get((host, table.game)) is table for host in hosts)
        }
        totals = []
        for host, player in zip(hosts, players, strict=True):
            report = await player.standings()
            try:
                heights = await self._audit(player, report)
            except InvariantViolationError as error:
                raise InvariantViolationError(f"standings: node {host} shows {error}") from None
            if self._can_reopen(player, heights):
                return f"reopened: node {host} offers to continue a match whose end it counts"
            counted = {table.game: table for table in heights}
            for table, height in required.items():
                is_in_group = table.table.descriptor.group.hex() == report.group.id
                has_rolled = any(each <= height for each in table.roll_heights)
                chosen = counted.get(table.game, table)
                blocks = chosen.blocks[: heights.get(chosen, 0)]
                is_behind = len(blocks) < height and blocks == table.blocks[: len(blocks)]
                if is_in_group and has_rolled and is_behind:
                    return (
                        f"standings: node {host} counts table {chosen.number} up to block "
                        f"{len(blocks)}, but a node at its table has block {height} of "
                        f"table {table.number}"
                    )
            totals.append(shared_totals(report))
            if totals[-1] != totals[0]:
                return (
                    f"standings: node {hosts[0]} has {totals[0]}, but node {host} has {totals[-1]}"
                )
        return ""

    def _can_reopen(self, player: Player, heights: Mapping[ObservedTable, int]) -> bool:
        """Return True if the player can continue a match that is finished at a counted height."""
        place, runtime = player.computer.place, player.computer.runtime
        if not (runtime and isinstance(place, TablePlace) and place.next_game.dealers):
            return False
        ended = (each for each in heights if each.has_ended and heights[each] == len(each.blocks))
        return any(each.has_podium and each.game == self._tables.of(runtime).game for each in ended)

    async def _audit(self, player: Player, report: StandingsReport) -> dict[ObservedTable, int]:
        """Check a node's standings against the ledgers, and return each table's counted height."""
        computer, runtime = player.computer, player.computer.runtime
        games, heights = [], {}
        for last in (each for each in report.results if each.state not in UNCOUNTED):
            shown = await computer.call(GetStandings(result=last.chain))
            page = await computer.call(GetReport(result=last.chain))
            is_same = report.results == shown.results == page.standings.results
            if not is_same or runtime is None or computer.runtime is not runtime:
                raise OperatorError(f"the standings of node {computer.index} keep changing")
            current, height = self._tables.of(runtime), runtime.replica.final.height
            parts = [self._tables.count(part, current, height) for part in shown.tables]
            game = CountedGame(parts, shown.game)
            game.check_standings()
            if not page.standings.history.omitted:  # A page lists only a part of a crowd.
                expect("on its page the result", page.standings.game, shown.game)
                expect("on its page the standings", page.standings.history, report.history)
                if page.charts is not None:
                    game.check_charts(page.charts)
            games.append(game)
            heights[self._tables.by_chain[game.table.ledger.chain_id]] = game.table.ledger.height
        expect("the number of games", len(games), len({table.game for table in heights}))
        check_group(report.history, games)
        return heights


def keeps_out(runtime: ProtocolRuntime, identity: bytes) -> bool:
    """Return True if the table of `runtime` has removed this key, or bars it."""
    membership = runtime.replica.final.membership
    if (slot := membership.slot_of(key_id(identity))) is None:
        return key_id(identity) in runtime.replica.setup.params.barred
    return membership.is_removed(slot)


def shared_totals(report: StandingsReport) -> object:
    """Return what all must agree on. Each half keeps its own chips of a disputed match."""
    history = report.history
    wins = {row.name: row.wins for row in history.players if row.wins}
    counted = (result for result in report.results if result.state not in UNCOUNTED)
    if any(result.no_winner == "disputed" for result in counted):
        return wins
    nets = {row.name: row.net for row in history.players if row.net}
    return wins, nets, history.bank, history.on_hold
