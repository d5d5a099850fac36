"""Planted bugs that need a rare turn of a party: a tie, a long wait, or the same mishap twice."""

from typing import Any

from msgspec.structs import replace

from netsim.runner.patcher import Patcher
from node.group.admission.policy import AdmissionFacts
from node.group.autopilot.phone_start import StartVote
from node.group.driver import Driver
from node.group.next_table.commands import Cancel, Command
from node.results import standings
from node.storage.store import NodeStore
from node.views import table
from node.web.http.websocket import WebSocket
from node.web.state import feed, service
from tests.planted.declaration import bug

_PARTY = """
tier = "node"
liveness.within = "600s"
workload.buttons = ["play-again", "continue", "offer"]
table.rules = ["hands=1", "betting_min_ms=1000"]
"""
_ONE_HOST = f'{_PARTY}nodes.count = 1\ntable.guests = [0]\nworkload.think = "2s"\n'
PARTY_SCENARIOS = {
    "same-bets": f"""{_ONE_HOST}
duration = "50s"
workload.players = ["cautious"]
liveness.podiums = 4
limits.small_screens = true
""",
    "close-race": f"""{_PARTY}
duration = "30s"
nodes.count = 1
table.guests = [0, 0, 0]
workload.think = "2s"
liveness.podiums = 3
limits.small_screens = true
""",
    "sofa": f"""{_PARTY}
duration = "150s"
nodes.count = 1
table.lobby = true
table.guests = [0, 0]
workload.think = "4s"
workload.whims = ["use-as-table"]
""",
    "long-wait": """
tier = "node"
duration = "25s"
nodes.count = 1
table.guests = [0]
workload.think = "4s"
limits.short_leases = true
fault = [{kind = "gate-crasher", at = "5s", every = "2s", for = "16s"}]
""",
    "second-thoughts": f"""{_PARTY}
duration = "30s"
nodes.count = 2
workload.think = "4s"
workload.whims = ["cancel"]
fault = [{{kind = "end-game", at = "1s"}}, {{kind = "distraction", on = "endings", for = "25s"}}]
""",
    "two-hands": """
tier = "node"
duration = "5s"
nodes.count = 1
table = {guests = [0], rules = ["hands=2", "betting_min_ms=1000"]}
workload.think = "2s"
""",
    "one-of-three-alone": """
tier = "node"
duration = "25s"
nodes.count = 3
table.guests = [0]
workload.think = "4s"
fault = [{kind = "partition", at = "3s", for = "20s", nodes = [0]}]
""",
    "two-power-cuts": """
tier = "node"
duration = "6s"
nodes.count = 2
workload.think = "1s"
link.latency = "uniform(1ms,8ms)"
fault = [
    {kind = "crash", on = "pipelines", nodes = "all", for = "500ms"},
    {kind = "crash", on = "pipelines", after = "505ms", nodes = "all", for = "500ms"},
]
""",
}
"""Each is a corner of `party-swarm`, in which most seeds show its bugs."""


@bug("tie-without-winner", rule="standings", scenario="same-bets", seeds=3)
def _tie_without_winner(patcher: Patcher) -> None:
    """Players who share the first place get no win."""
    winners = standings.winners

    def sole_winners(*args: Any) -> list[tuple[str, ...]]:
        return [names if len(names) == 1 else () for names in winners(*args)]

    patcher.patch(standings, "winners", sole_winners)


@bug("pong-ignored", rule="phone", scenario="long-wait", seeds=3)
def _pong_ignored(patcher: Patcher) -> None:
    """A phone that waits silently counts as gone, although it answers the ping."""
    ping, probe, pinged = WebSocket.ping, WebSocket.probe, set[WebSocket]()

    def note_ping(self: WebSocket) -> None:
        pinged.add(self)
        ping(self)

    patcher.patch(WebSocket, "ping", note_ping)
    patcher.patch(WebSocket, "probe", lambda self: self not in pinged and probe(self))


@bug("cancel-ignored", rule="decision", scenario="second-thoughts", seeds=3)
def _cancel_ignored(patcher: Patcher) -> None:
    """Cancel leaves the agreement to the next game in force."""
    step = Driver.step

    def keep_click(self: Driver, command: Command | None = None) -> None:
        step(self, None if command == Cancel() and self.situation.click else command)

    patcher.patch(Driver, "step", keep_click)


@bug("minority-starts", rule="consent", scenario="sofa", seeds=6)
def _minority_starts(patcher: Patcher) -> None:
    """One tap on Again starts the next match, however many players are connected."""
    is_due = StartVote.is_due

    def ignore_the_others(self: StartVote, now_ms: int) -> bool:
        if self._counted:
            self._voters = self._counted
        return is_due(self, now_ms)

    patcher.patch(StartVote, "is_due", ignore_the_others)


@bug("pipeline-forgotten", rule="raised", scenario="two-power-cuts", seeds=3)
def _pipeline_forgotten(patcher: Patcher) -> None:
    """After a restart, a store knows only the first of its blocks that are not final."""
    open_store = NodeStore.__init__

    def forget(self: NodeStore, *args: Any, **options: Any) -> None:
        open_store(self, *args, **options)
        blocks, height = self._pending_blocks.values(), self._manifest.newest + 1
        self._pending_blocks = {block.hash: block for block in blocks if block.height == height}

    patcher.patch(NodeStore, "__init__", forget)


@bug("oldest-rolls-shown", rule="screen", scenario="same-bets", seeds=3)
def _oldest_rolls_shown(patcher: Patcher) -> None:
    """A page's history of the dice stops once it is full."""
    state_of = feed.TableFeed._state_of

    def keep_oldest(self: feed.TableFeed, at: Any, view: Any) -> Any:
        oldest = view.recent_rolls[: feed.RECENT_ROLLS]
        return state_of(self, at, replace(view, recent_rolls=oldest))

    patcher.patch(feed.TableFeed, "_state_of", keep_oldest)


@bug("phone-stack-not-kept", rule="standings", scenario="close-race", seeds=3)
def _phone_stack_not_kept(patcher: Patcher) -> None:
    """A new game with the same stacks gives each phone the buy-in."""
    expected_stack = AdmissionFacts.expected_stack

    def buy_in(self: AdmissionFacts, applicant: Any) -> int:
        return self.params.buy_in if applicant.guest else expected_stack(self, applicant)

    patcher.patch(AdmissionFacts, "expected_stack", buy_in)


@bug("win-given-early", rule="standings", scenario="reunion", seeds=3)
def _win_given_early(patcher: Patcher) -> None:
    """The leader of a casino game has a win while it still runs."""
    winners = standings.winners

    def as_if_followed(games: Any, void: Any = ()) -> list[tuple[str, ...]]:
        return winners([*games, [*games[-1]]], void)[:-1] if games else []

    patcher.patch(standings, "winners", as_if_followed)


@bug("next-stake-outdated", rule="screen", scenario="two-hands", seeds=1)
def _next_stake_outdated(patcher: Patcher) -> None:
    """A match announces this hand's stake for the next hand."""
    match_view = table._match

    def repeat_stake(*args: Any) -> Any:
        view = match_view(*args)
        return replace(view, next_stake=view.stake) if view and view.next_stake else view

    patcher.patch(table, "_match", repeat_stake)


@bug("cut-off-denied", rule="screen", scenario="one-of-three-alone", seeds=1)
def _cut_off_denied(patcher: Patcher) -> None:
    """A computer that has lost the others tells its phones that it only waits."""
    status = service.service_status
    patcher.patch(feed, "service_status", lambda at: status(at).replace("cut_off", "waiting"))
