"""When the players are asked about Continue, and how soon they play on (PROTOCOL 15.6)."""

import math
from collections import defaultdict
from contextlib import suppress
from unittest.mock import patch

import pytest
import trio

from netsim.runner.simulate import simulate
from netsim.scenario.parse import parse_scenario
from netsim.tiers.node.buttons import agree
from netsim.tiers.node.players import Player
from node.control.requests import GetView, Submit
from node.errors import OperatorError
from node.game.operations import SetPaused, Sit
from node.replica.membership import SetLocked
from node.views.next_game import NextGameView

pytestmark = [pytest.mark.slow, pytest.mark.simulation]

LID_AT = 6.9


class ClosedLids:
    """Runs a table at which the last computers sleep, and notes what each player sees and when.

    Times are seconds after the lids close, on a clock that stops while its computer sleeps.
    """

    def __init__(self, *, clicks: bool = False, pauses: bool = False) -> None:
        self._clicks, self._pauses = clicks, pauses
        self.asked_at = defaultdict[int, float](lambda: math.inf)
        self.tap_counted_at = defaultdict[int, float](lambda: math.inf)
        self.last_seen: dict[int, NextGameView] = {}

    def run(
        self, count: int, asleep: list[int], away: float, seconds: float, more: str = ""
    ) -> None:
        scenario = parse_scenario(
            f'name = "lid"\ntier = "node"\nduration = "300s"\nnodes.count = {count}\n{more}\n'
            f'[[fault]]\nkind = "closed-lid"\nat = "{LID_AT}s"\nnodes = {asleep}\nfor = "{away}s"'
        )
        with patch.object(Player, "run", lambda player: self._play(player)):  # noqa: PLW0108
            outcome, _ = simulate(scenario, 1, until_ms=int(1000 * (LID_AT + seconds)))
        assert outcome.violations == ()

    async def _play(self, player: Player) -> None:
        index, call = player.computer.index, player.computer.call
        await trio.sleep(3)
        await call(Submit((Sit(0), SetPaused(1)) if self._pauses and not index else (Sit(0),)))
        first = await call(GetView())
        while True:
            await trio.sleep(0.5)
            with suppress(OperatorError):
                view = await call(GetView())
                self.last_seen[index] = view.next_game
                if view.chain != first.chain:
                    await call(Submit((SetLocked(1),)))
                    self.tap_counted_at[index] = trio.current_time() - LID_AT
                    await trio.sleep_forever()
                if view.next_game.is_suggested and index not in self.asked_at:
                    self.asked_at[index] = trio.current_time() - LID_AT
                    if self._clicks:
                        await player._press(agree(view, (), player._rng))


@pytest.mark.parametrize(
    ("count", "asleep", "transport"), [(2, [1], "tcp"), (3, [2], "udp"), (4, [2, 3], "tcp")]
)
def test_one_click_each_lets_a_tap_count_within_20_seconds(
    count: int, asleep: list[int], transport: str
) -> None:
    lids = ClosedLids(clicks=True)
    lids.run(count, asleep, 100, 20, f'link.transport = "{transport}"\nworkload.reaction = "3s"')
    for index in range(asleep[0]):
        assert 10 <= lids.asked_at[index] < lids.tap_counted_at[index] <= 20


@pytest.mark.parametrize("transport", ["tcp", "udp"])
@pytest.mark.parametrize("asleep", [0, 1])
def test_absence_of_under_10_seconds_asks_nobody(asleep: int, transport: str) -> None:
    lids = ClosedLids()
    lids.run(2, [asleep], 9.9, 16, f'link.transport = "{transport}"')
    assert not lids.asked_at


def test_question_is_withdrawn_on_her_return_and_she_is_not_asked() -> None:
    lids = ClosedLids()
    lids.run(2, [1], 40, 50)
    assert list(lids.asked_at) == [0]
    assert lids.last_seen == {0: NextGameView(), 1: NextGameView()}


def test_computer_that_wakes_up_alone_first_looks_for_the_other() -> None:
    lids = ClosedLids()
    lids.run(2, [1], 5, 40, '[[fault]]\nkind = "crash"\nat = "8s"\nnodes = [0]\nfor = "99s"')
    assert 30 <= lids.asked_at[1] < 40


def test_forwarded_link_may_be_silent_for_a_minute() -> None:
    lids = ClosedLids()
    cut = '[[fault]]\nkind = "partition"\nat = "0s"\ngroups = [[0], [2]]\nfor = "200s"'
    lids.run(3, [2], 100, 66, cut)
    assert lids.asked_at[1] < 15
    assert 60 <= lids.asked_at[0] < 66


def test_paused_table_keeps_the_button_and_asks_nothing() -> None:
    lids = ClosedLids(pauses=True)
    lids.run(2, [1], 100, 45)
    assert not lids.asked_at
    assert (lids.last_seen[0].is_possible, lids.last_seen[0].text) == (True, "")


def test_minority_keeps_the_button_and_is_told_that_the_others_may_play_on() -> None:
    lids = ClosedLids()
    lids.run(4, [1, 2, 3], 100, 15)
    assert not lids.asked_at
    for words in ("may be playing on", "may be lost", "would be the house", "type `continue`"):
        assert words in lids.last_seen[0].text
