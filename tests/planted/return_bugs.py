"""Planted bugs that show when a player comes back: from sleep, from Home, or after a Quit."""

from typing import Any

from msgspec.structs import replace

from netsim.runner.patcher import Patcher
from node.group import whereabouts
from node.group.next_table import offers
from node.group.next_table.facts import Quorum
from node.group.roles.other_tables import OtherTables
from tests.planted.declaration import bug

_PARTY = """
tier = "node"
liveness.within = "600s"
workload.buttons = ["play-again", "continue", "offer"]
workload.think = "2s"
nodes.count = 2
"""
RETURN_SCENARIOS = {
    "overslept": f"""{_PARTY}
duration = "10s"
table.rules = ["hands=1", "betting_min_ms=1000"]
fault = [{{kind = "long-sleep", on = "rolls", after = "500ms", for = "300s"}}]
expect.counters = ["games_slept_through", "offers_checked", "distant_links_checked"]
""",
    "next-evening": f"""{_PARTY}
duration = "35s"
fault = [{{kind = "all-quit", on = "rolls", for = "35s"}}]
expect.counters = ["offers_checked"]
""",
    "early-night": f"""{_PARTY}
duration = "30s"
workload.whims = ["home"]
workload.reaction = "3s"
fault = [
    {{kind = "end-game", on = "rolls"}},
    {{kind = "distraction", on = "endings", nodes = [0], for = "30s"}},
]
""",
    "new-phone": f"""{_PARTY}
duration = "30s"
table.guests = [0]
fault = [{{kind = "phone-reset", at = "3s", every = "6s", on = "betting_closes", for = "100ms"}}]
expect.counters = ["seats_restored_with_bets"]
""",
}
"""Each is a corner of `party-swarm`."""


@bug("lobby-not-offered", rule="offered", scenario="next-evening", seeds=4)
def _lobby_not_offered(patcher: Patcher) -> None:
    """A computer at an old table is not told of the group's lobby."""
    patcher.patch(OtherTables, "read_lobbies", lambda _self: [])


@bug("podium-not-offered", rule="offered", scenario="overslept", seeds=2)
def _podium_not_offered(patcher: Patcher) -> None:
    """A sleeper is not told that the others have finished a later game."""
    way = offers._way_to_other_game
    patcher.patch(
        offers,
        "_way_to_other_game",
        lambda other, own: way(other, own) if other.branch.is_live else None,
    )


@bug("group-not-on-home", rule="offered", scenario="early-night", seeds=4)
def _group_not_on_home(patcher: Patcher) -> None:
    """Home does not lead back to the results that the others are on."""
    place_of = whereabouts._place_of

    def skip_results(*args: Any) -> Any:
        place = place_of(*args)
        return None if place and place.kind == "results" else place

    patcher.patch(whereabouts, "_place_of", skip_results)


@bug("elsewhere-is-offline", rule="connected", scenario="overslept", seeds=2)
def _elsewhere_is_offline(patcher: Patcher) -> None:
    """A linked computer at another table is shown as not connected."""
    count = Quorum.count
    patcher.patch(Quorum, "count", lambda *args: replace(count(*args), elsewhere=()))
