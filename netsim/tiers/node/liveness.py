"""What must become true in the node tier once all faults have ended.

Each function returns a violation's message if its condition does not hold yet, and otherwise "".
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from itertools import permutations
from typing import override

from consensus.crypto.signing import key_id
from netsim.checkers.consent import person_of
from netsim.checkers.invariants import InvariantViolationError, quorum_of
from netsim.checkers.liveness import have_converged
from netsim.checkers.standings import CountedGame, check_group, expect, without_device
from netsim.model.host import WALL_MS_START
from netsim.model.lan import VirtualLan
from netsim.tiers.node.guests import PhoneGuest
from netsim.tiers.node.party import Party
from netsim.tiers.node.players import Player
from netsim.tiers.node.server import GAMES_KEPT
from netsim.tiers.node.tables import ObservedTable
from node.control.requests import GetStandings
from node.errors import OperatorError
from node.results.report import UNCOUNTED, StandingsReport
from node.runtime.runtime import ProtocolRuntime
from node.web.api.requests import GetReport

TIMER_LATE_MS = 20_000
"""How long an expired game timer may wait while a quorum is linked.

A table drops a lost validator only after two minutes, and must keep playing in the meantime.
"""


class Recovery:
    """Follows the nodes from the moment of healing. Lost and removed nodes do not count."""

    def __init__(
        self, party: Party, players: Sequence[Player], guests: Sequence[PhoneGuest], lan: VirtualLan
    ) -> None:
        """Start now: only later rolls count."""
        self._party, self._everybody, self._guests, self._lan = party, players, guests, lan
        self._scenario, self._tables = party.scenario, party.tables
        self._earlier_rolls = {table: len(table.roll_heights) for table in party.tables}
        self._overdue: dict[tuple[ObservedTable, int], int] = {}  # Since when, by final height.

    @property
    def _players(self) -> list[Player]:
        expected = self._party.expected_computers
        return [each for each in self._everybody if each.computer in expected]

    @property
    def _plays_again(self) -> bool:
        return "play-again" in self._scenario.workload.buttons

    def _is_owed_a_seat(self, guest: PhoneGuest) -> bool:
        """Return False if the guest or the friend is lost, or was removed for their table."""
        if (
            guest.is_lost
            or guest.friend not in self._players
            or guest.name in self._party.unwelcome
        ):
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
        """Check that each node has rolled at a table where it can stay.

        Raises:
            InvariantViolationError: Nobody fires a timer in place of a lost computer.
        """
        if any(computer.is_lost for computer in self._party.computers):
            self._check_timers()
        scenario, podiums = self._scenario, sum(table.has_podium for table in self._tables)
        if self._players and podiums < scenario.liveness.podiums:
            return f"L {podiums} of {scenario.liveness.podiums} matches were played to their end"
        for index in self._party.awaited:
            return f"L node {index} has not been offered its group's lobby or table"
        for computer in (player.computer for player in self._players):
            if (runtime := computer.runtime) is None:
                return f"L node {computer.index} is at no table"
            table, final = self._tables.of(runtime), runtime.replica.final
            if final.membership.has_ended and not self._plays_again:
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

    def _check_timers(self) -> None:
        now_ms, earlier, self._overdue = self._tables.now_ms(), self._overdue, {}
        for table, height in self._find_expired_timers():
            since_ms = self._overdue[table, height] = earlier.get((table, height), now_ms)
            if now_ms > since_ms + TIMER_LATE_MS:
                raise InvariantViolationError(
                    f"timer: table {table.number} has a quorum, but stays at block {height} "
                    f"although a timer expired {now_ms - since_ms} ms ago"
                )

    def _find_expired_timers(self) -> Iterator[tuple[ObservedTable, int]]:
        """Yield the table and height of each validator that has a quorum and an expired timer."""
        wall_ms = WALL_MS_START + self._tables.now_ms()
        for table, players in self._parts().items():
            voting = {
                table.hosts.index(player.computer.index): runtime
                for player, runtime in players.items()
                if _is_voting(runtime)
            }
            for runtime in voting.values():
                final, linked = runtime.replica.final, sum(map(runtime.mesh.is_up, voting))
                has_quorum = linked >= quorum_of(len(final.membership.validator_slots))
                if has_quorum and (due := final.next_due()) and due[0] <= wall_ms:
                    yield table, final.height

    def _find_needless_splits(self) -> Iterator[str]:
        """Describe each node that is near a table with which it could unite (PROTOCOL 15.5)."""
        parts = self._parts() if "offer" in self._scenario.workload.buttons else {}
        for (own, players), (table, others) in permutations(parts.items(), 2):
            host, *company = (player.computer.index for player in players)
            is_near = any(self._lan.is_shared_by(host, each.computer.index) for each in others)
            is_reopened = own.game == table.game and table.has_ended and not own.has_ended
            if is_near and is_reopened and len(others) > len(players):
                yield f"split: node {host} plays on in a game that table {table.number} has ended"
            if table.has_ended or not is_near or table.group != own.group:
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
        if computer.driver is None or computer.runtime is None:
            return True  # It is between two tables, and a later call will tell.
        roster, current = computer.driver.group.roster, tables.of(computer.runtime)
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
        for player in (each for each in self._players if each.is_asked):
            return f"L node {player.computer.index} still takes no bets"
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
        if view["unapproved"]:
            return "is still told to wait for an approval"
        if guest.is_waiting:
            return "has no answer to an action"
        if table.has_ended:
            return ""
        if view["me"] < 0:
            return f"has no seat at table {table.number}"
        if guest.phone.has_failed_over:
            return "has not returned to the computer whose code it scanned"
        if self._scenario.table.unattended:  # The balancer takes the place of fallbacks.
            return ""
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
            for table in self._remembered_tables(players[0])
            if any(self._tables.last_opened.get((host, table.game)) is table for host in hosts)
        }
        totals = []
        for host, player in zip(hosts, players, strict=True):
            report = await player.standings()
            if any(map(player.is_needless_question, report.results)):
                return f"standings: node {host} asks about a branch whose players have come over"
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

    def _remembered_tables(self, player: Player) -> list[ObservedTable]:
        """Return the tables that the standings of a player's node may count."""
        return list(self._tables)

    def _can_reopen(self, player: Player, heights: Mapping[ObservedTable, int]) -> bool:
        """Return True if the player can continue a match that is finished at a counted height."""
        member, runtime = player.computer.member, player.computer.runtime
        if not (runtime and member and member.next_game.dealers):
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


class ServerRecovery(Recovery):
    """Follows the unattended servers of one operator, and the phones that have their link."""

    @property
    @override
    def _plays_again(self) -> bool:
        return True

    @override
    def _is_owed_a_seat(self, guest: PhoneGuest) -> bool:
        return not guest.is_lost

    @override
    def find_problem_in_play(self) -> str:
        """Check that all nodes play one game, or that they have ended it if no guest is left."""
        parts = self._parts()
        if any(map(self._is_owed_a_seat, self._guests)):
            if problem := super().find_problem_in_play():
                return problem
        elif running := [table for table in parts if not table.has_ended]:
            return f"server: the game at table {running[0].number} goes on without any player"
        if len(parts) > 1:
            return f"split: the cluster is at the tables {[table.number for table in parts]}"
        return ""

    @override
    def _find_needless_splits(self) -> Iterator[str]:
        return iter(())

    @override
    async def find_problem_at_rest(self) -> str:
        """Also check each node's health, its vote, and the games on its disk."""
        assert self._party.balancer is not None, "servers have one"
        # The last node of a cluster cannot know that the others will never come back.
        is_last = len(self._players) == 1 < len(self._everybody)
        for computer in (player.computer for player in self._players):
            if not (is_last or self._party.balancer.is_healthy.get(computer.index)):
                return f"server: node {computer.index} is not healthy"
            if (runtime := computer.runtime) is None:
                continue
            if not (self._tables.of(runtime).has_ended or _is_voting(runtime)):
                return f"server: node {computer.index} has no vote"
            stored = computer.data_dir.table_ids()
            opened = (table for table in self._tables if computer.index in table.visitors)
            kept = len({table.game for table in opened if table.table.chain_id in stored})
            if kept > GAMES_KEPT:
                return f"server: node {computer.index} keeps {kept} games, not {GAMES_KEPT}"
        return await super().find_problem_at_rest()

    @override
    def _remembered_tables(self, player: Player) -> list[ObservedTable]:
        runtime = player.computer.runtime
        return [
            each for each in self._tables if runtime and each.game == self._tables.of(runtime).game
        ]


def _is_voting(runtime: ProtocolRuntime) -> bool:
    """Return True if a node is a validator of a running game, and has not stopped voting."""
    membership = runtime.replica.final.membership
    is_validator = runtime.replica.player in membership.validator_slots
    return is_validator and not (membership.has_ended or runtime.is_suspended)


def keeps_out(runtime: ProtocolRuntime, identity: bytes) -> bool:
    """Return True if the table of `runtime` has removed this key, or bars it."""
    membership = runtime.replica.final.membership
    if (slot := membership.slot_of(key_id(identity))) is None:
        return key_id(identity) in runtime.replica.setup.params.barred
    return membership.is_removed(slot)


def shared_totals(report: StandingsReport) -> object:
    """Return what all must agree on. Each half keeps its own chips of a disputed match."""
    history = report.history
    wins, nets = Counter[str](), Counter[str]()
    for row in history.players:  # A node may lack the game without a roll that has a newer name.
        person = person_of(without_device(row.name))  # Not all may have recognized a new device.
        wins[person] += row.wins
        nets[person] += row.net
    counted = (result for result in report.results if result.state not in UNCOUNTED)
    if any(result.no_winner == "disputed" for result in counted):
        return wins
    return wins, nets, history.bank, history.on_hold
