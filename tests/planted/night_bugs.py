"""Planted bugs outside the replica: in the group, the result exchange and the guest server."""

from collections.abc import Callable, Sequence
from typing import Any

from msgspec.structs import replace

from netsim.runner.patcher import Patcher
from node.errors import ErrorCode, OperatorError
from node.group.autopilot.autopilot import Autopilot
from node.group.next_table.commands import Agree, Command
from node.group.next_table.facts import JoinerFacts, TableFacts
from node.group.next_table.situation import Situation
from node.group.next_table.states import Reason, Stopped
from node.results import game_report, report, standings
from node.results.result_exchange import ResultExchange
from node.results.standings import PlayerStanding, Standings
from node.web.guests.requests import ForwardAction
from node.web.guests.server import Guest, GuestServer
from node.web.http.channel import Message
from node.web.state.app_state import AppState
from node.web.state.feed import TableFeed, Viewer
from tests.planted.declaration import bug

NIGHT = "game-night"
RESULT = "short-game"
RESULT_SCENARIO = """
tier = "node"
duration = "12s"
nodes.count = 4
table.rules = ["betting_min_ms=1000"]
workload.think = "1s"
fault = [
    {kind = "remove", on = "rolls", nth = 3, nodes = [3]},
    {kind = "end-game", on = "epochs"},
]
"""
PLAY_AGAIN = "play-again"
PLAY_AGAIN_SCENARIO = """
tier = "node"
duration = "12s"
nodes.count = 4
table.rules = ["betting_min_ms=1000"]
workload = {think = "1s", buttons = ["play-again"]}
fault = [{kind = "end-game", on = "rolls"}]
"""
"""No computer fails here. In `NIGHT`, an outage also moves the players on from an ended table."""


def _agree_unasked(patcher: Patcher, role: type[JoinerFacts | TableFacts]) -> None:
    step = Autopilot.step

    def agree(self: Autopilot, now: Situation, facts: Any) -> Command | None:
        if isinstance(facts.role, role) and isinstance(now.state, Stopped) and now.screen.terms:
            return Agree(now.screen, now.screen.terms)
        return step(self, now, facts)

    patcher.patch(Autopilot, "step", agree)


@bug("ready-unasked", rule="consent", scenario=NIGHT, seeds=3)
def _ready_unasked(patcher: Patcher) -> None:
    """A node in a lobby is ready without a click."""
    _agree_unasked(patcher, JoinerFacts)


@bug("next-game-unasked", rule="consent", scenario=NIGHT, seeds=3)
def _next_game_unasked(patcher: Patcher) -> None:
    """A node agrees to any next game that another proposes."""
    _agree_unasked(patcher, TableFacts)


@bug("ended-table-runs", rule="L", scenario=PLAY_AGAIN, seeds=3)
def _ended_table_runs(patcher: Patcher) -> None:
    """Only a table without a quorum counts as stopped."""

    def stop_reason(self: Situation) -> Reason | None:
        if not self.facts.is_at_table:
            return Reason.NO_TABLE
        return Reason.NO_QUORUM if self.lacks_quorum else None

    patcher.patch(Situation, "stop_reason", property(stop_reason))


@bug("results-not-offered", rule="standings", scenario=NIGHT, seeds=20)
def _results_not_offered(patcher: Patcher) -> None:
    """A node offers no result to its peers."""
    patcher.patch(ResultExchange, "supplied", lambda _self, _peer: [])


@bug("later-result-ignored", rule="standings", scenario=NIGHT, seeds=20)
def _later_result_ignored(patcher: Patcher) -> None:
    """A node fetches no later result of a table that it knows."""
    patcher.patch(
        ResultExchange, "wants", lambda self, _peer, offer: self._store.best(offer.chain_id) is None
    )


@bug("first-table-uncounted", rule="standings", scenario=NIGHT, seeds=3)
def _first_table_uncounted(patcher: Patcher) -> None:
    """Every node's standings omit the first of several tables."""
    add_up = standings.standings
    patcher.patch(standings, "standings", lambda tables, *rest: add_up(tables[1:] or tables, *rest))


def _change_rows(
    patcher: Patcher, change: Callable[[Sequence[PlayerStanding]], Sequence[PlayerStanding]]
) -> None:
    """Change the rows of each game's result, but not the group's standings."""

    def add_up(*args: Any) -> Standings:
        totals = standings.standings(*args)
        return replace(totals, players=tuple(change(totals.players)))

    patcher.patch(report, "standings", add_up)


@bug("last-player-wins", rule="screen", scenario=RESULT, seeds=3)
def _last_player_wins(patcher: Patcher) -> None:
    """The player who has lost most takes first place."""
    patcher.patch(standings, "_best_first", lambda row: (-row.wins, row.net, row.name))


@bug("runners-up-swapped", rule="screen", scenario=RESULT, seeds=3)
def _runners_up_swapped(patcher: Patcher) -> None:
    """A result swaps the second and third place."""
    swap = {2: 3, 3: 2}
    _change_rows(patcher, lambda rows: [replace(r, place=swap.get(r.place, r.place)) for r in rows])


@bug("winnings-off-by-one", rule="screen", scenario=RESULT, seeds=3)
def _winnings_off_by_one(patcher: Patcher) -> None:
    """A result gives its winner one chip too many."""
    _change_rows(patcher, lambda rows: [replace(r, net=r.net + (r.place == 1)) for r in rows])


@bug("player-unlisted", rule="screen", scenario=RESULT, seeds=3)
def _player_unlisted(patcher: Patcher) -> None:
    """A result omits its last player."""
    _change_rows(patcher, lambda rows: rows[:-1])


@bug("removed-player-placed", rule="screen", scenario=RESULT, seeds=3)
def _removed_player_placed(patcher: Patcher) -> None:
    """A removed player keeps a place."""
    patcher.patch(standings, "UNRANKED_REMOVAL_VERSION", 2**32)


@bug("win-miscredited", rule="screen", scenario=RESULT, seeds=3)
def _win_miscredited(patcher: Patcher) -> None:
    """The group credits each win to the last player."""

    def losers(games: Any, _void: Any) -> list[list[str]]:
        return [[row.name for row in standings.standings(game).players[-1:]] for game in games]

    patcher.patch(standings, "winners", losers)


@bug("win-uncounted", rule="standings", scenario=RESULT, seeds=3)
def _win_uncounted(patcher: Patcher) -> None:
    """No game has a winner."""
    patcher.patch(standings, "winners", lambda *_: [])


@bug("award-unearned", rule="screen", scenario=RESULT, seeds=3)
def _award_unearned(patcher: Patcher) -> None:
    """The winner gets every award for a record."""
    patcher.patch(game_report, "_sole_record", lambda amounts: (0, max(amounts)))


@bug("guest-sees-owner", rule="screen", scenario=NIGHT, seeds=1)
def _guest_sees_owner(patcher: Patcher) -> None:
    """A guest gets the view of the node's owner."""
    patcher.patch(Guest, "viewer", lambda _self, _key: b"")


@bug("refusal-hidden", rule="phone", scenario=NIGHT, seeds=3)
def _refusal_hidden(patcher: Patcher) -> None:
    """A guest is told that a refused bet was accepted."""
    handle = ForwardAction.handle

    async def hide(self: ForwardAction, caller: Guest) -> Any:
        return tuple(replace(result, refused="") for result in await handle(self, caller))

    patcher.patch(ForwardAction, "handle", hide)


@bug("fallback-unannounced", rule="decision", scenario=NIGHT, seeds=3)
def _fallback_unannounced(patcher: Patcher) -> None:
    """A guest server is not announced at the next table."""

    async def start_table(self: GuestServer, _table: object) -> None:
        self._app.set(AppState())

    patcher.patch(GuestServer, "_follow_table", start_table)


@bug("stream-stays-behind", rule="screen", scenario=NIGHT, seeds=5)
def _stream_stays_behind(patcher: Patcher) -> None:
    """An open live socket keeps showing the table that has ended."""
    next_message, ended = TableFeed.next_message, list[Viewer]()

    def keep_ended(self: TableFeed, viewer: Viewer) -> Message:
        if any(each is viewer for each in ended):
            return ()
        message = next_message(self, viewer)
        if viewer.member and (table := viewer.table()) and table["view"]["ended"]:
            ended.append(viewer)
        return message

    patcher.patch(TableFeed, "next_message", keep_ended)


@bug("phones-bet-once", rule="phone", scenario=NIGHT, seeds=5)
def _phones_bet_once(patcher: Patcher) -> None:
    """A guest server forwards actions only at the first table of a night."""
    handle, first = ForwardAction.handle, dict[bytes, bytes]()

    async def forward(self: ForwardAction, caller: Guest) -> Any:
        table = (await caller.node.at_table()).runtime.table
        if first.setdefault(table.descriptor.group, table.chain_id) != table.chain_id:
            raise OperatorError("this table is unknown", ErrorCode.INVALID)
        return await handle(self, caller)

    patcher.patch(ForwardAction, "handle", forward)
