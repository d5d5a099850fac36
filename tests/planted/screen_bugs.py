"""Planted bugs in what the screens show: in the views, their caches and the feed."""

from typing import Any

from msgspec.structs import replace

from netsim.runner.patcher import Patcher
from node.app import home_groups
from node.game.rules import GameRules
from node.results.game_report import Excerpts
from node.views import table
from node.views.crowd import Ranking
from node.views.finale import Finale, _OpenBet
from node.views.table import RollView, TableView
from node.web.api.live import LiveSessions
from node.web.state import feed, patches
from node.web.state.app_state import EarlierGame
from node.web.state.feed import TableFeed, TablePart, Viewer
from node.web.state.messages import DiceMessage
from node.web.state.shared_report import SharedReport
from tests.planted.declaration import bug

PARTY = "party-swarm"


@bug("tie-broken", rule="screen", scenario="same-bets", seeds=3)
def _tie_broken(patcher: Patcher) -> None:
    """Tied players are shown different places."""
    rank = Ranking.rank
    patcher.patch(Ranking, "rank", lambda self, n: rank(self, n) and 1 + self.slots.index(n))


@bug("finale-misplaced", rule="screen", scenario=PARTY, seeds=10)
def _finale_misplaced(patcher: Patcher) -> None:
    """A finale shows everybody the first member's places."""
    places = Finale.places
    patcher.patch(Finale, "places", lambda self, _slot: places(self, 0))


@bug("bet-to-win-ties", rule="screen", scenario="close-race", seeds=5)
def _bet_to_win_ties(patcher: Patcher) -> None:
    """The bet to win only draws level with the leader."""
    least = _OpenBet.least_to_add

    def level(self: _OpenBet, stake: int, total: int, gap: int, rake_bp: int) -> int:
        return least(self, stake, total, gap - 1, rake_bp)

    patcher.patch(_OpenBet, "least_to_add", level)


@bug("bet-to-win-too-large", rule="screen", scenario="close-race", seeds=3)
def _bet_to_win_too_large(patcher: Patcher) -> None:
    """The bet to win is always the maximum."""
    least = _OpenBet.least_to_add

    def most(self: _OpenBet, stake: int, *args: int) -> int:
        return least(self, stake, *args) and self.stakes[-1] - stake

    patcher.patch(_OpenBet, "least_to_add", most)


@bug("seat-outdated", rule="screen", scenario="close-race", seeds=3)
def _seat_outdated(patcher: Patcher) -> None:
    """A phone keeps its forecast when only another player has bet."""
    look = TableFeed._look

    def keep_seat(self: TableFeed, at: Any, viewer: Viewer) -> tuple[TablePart, Any]:
        part, seat = look(self, at, viewer)
        is_same = viewer.member and seat | {"places": ()} == viewer.seat | {"places": ()}
        return part, viewer.seat if is_same else seat

    patcher.patch(TableFeed, "_look", keep_seat)


@bug("patch-keeps-keys", rule="screen", scenario=PARTY, seeds=5)
def _patch_keeps_keys(patcher: Patcher) -> None:
    """A patch removes no key of a nested object."""
    make_patch = patches.make_patch
    patcher.patch(patches, "make_patch", lambda old, new: make_patch(old, old | new))


@bug("table-limits-offered", rule="screen", scenario=PARTY, seeds=5)
def _table_limits_offered(patcher: Patcher) -> None:
    """A match offers the table's amounts instead of the hand's."""
    patcher.patch(TableView, "current_rules", lambda _self, rules: rules)


@bug("losses-unlisted", rule="screen", scenario=PARTY, seeds=5)
def _losses_unlisted(patcher: Patcher) -> None:
    """A roll's results omit the lost bets."""
    results = table._bet_results

    def wins(roll: Any, rules: GameRules) -> Any:
        return (each for each in results(roll, rules) if each.chips >= 0)

    patcher.patch(table, "_bet_results", wins)


@bug("top-wins-miscredited", rule="screen", scenario="close-race", seeds=3)
def _top_wins_miscredited(patcher: Patcher) -> None:
    """A crowd's top wins are shown under the wrong names."""
    winners = vars(RollView)["winners"].func
    shifted = property(lambda roll: [(slot - 1, chips) for slot, chips in winners(roll)])
    patcher.patch(RollView, "winners", shifted)


@bug("bets-shown-late", rule="screen", scenario=PARTY, seeds=10)
def _bets_shown_late(patcher: Patcher) -> None:
    """A bet is shown only with the next heartbeat."""
    patcher.patch(feed, "BATCH_SECONDS", 20)


@bug("dice-message-wrong", rule="screen", scenario=PARTY, seeds=5)
def _dice_message_wrong(patcher: Patcher) -> None:
    """The dice that a crowd gets ahead of its payouts are upside down."""
    send_dice = LiveSessions.send_dice

    async def send_flipped(self: LiveSessions, message: DiceMessage) -> None:
        await send_dice(self, replace(message, dice=tuple(7 - face for face in message.dice)))

    patcher.patch(LiveSessions, "send_dice", send_flipped)


@bug("podium-outdated", rule="screen", scenario=PARTY, seeds=10)
def _podium_outdated(patcher: Patcher) -> None:
    """Phones get a recent report although the table has rolled since."""
    get = SharedReport.get

    async def ignore_height(self: SharedReport, at: Any) -> Excerpts:
        self._height = at.runtime.replica.final.height
        return await get(self, at)

    patcher.patch(SharedReport, "get", ignore_height)


@bug("networks-leaked", rule="screen", scenario=PARTY, seeds=5)
def _networks_leaked(patcher: Patcher) -> None:
    """Phones get all addresses of the owner's computer."""
    state_of = TableFeed._state_of

    def leak(self: TableFeed, *args: Any) -> Any:
        return replace(state_of(self, *args), guest_networks=self.guest_networks)

    patcher.patch(TableFeed, "_state_of", leak)


@bug("home-miscounted", rule="screen", scenario=PARTY, seeds=30)
def _home_miscounted(patcher: Patcher) -> None:
    """Home shows a game's losses as winnings."""
    patcher.patch(home_groups, "EarlierGame", lambda net, **rest: EarlierGame(net=-net, **rest))
