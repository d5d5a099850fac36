"""Checks that the call of a match is true, the same on all screens, and not the previous one."""

from collections import Counter, defaultdict
from itertools import takewhile

from netsim.checkers.screens.compare import Json, require
from netsim.checkers.screens.record import TableRecord
from netsim.checkers.screens.truth import Truth
from netsim.checkers.standings import expect

ROLLS_NEEDED = 6
"""A node that has skipped one of this many last rolls may make no call."""
_SIDES = {"pass": "Target", "buy": "Target", "dont": "Seven", "lay": "Seven"}


class CallChecker:
    """Checks the calls of one table."""

    def __init__(self, record: TableRecord) -> None:
        """Check against `record`, which grows with the table."""
        self._record = record
        self._by_height: dict[tuple[int, int], Json | None] = {}
        self._by_roll = defaultdict[tuple[int, int], list[Json]](list)

    def check(self, call: Json | None, truth: Truth, view: Json, node: int) -> None:
        """Check the `call` that `node` has sent with `view`. Raises `InvariantViolationError`."""
        record, serial, count = self._record, truth.session.serial, truth.session.rolls
        needed = (record.rolls[serial, n] for n in range(1, count + 1)[-ROLLS_NEEDED:])
        if call or all(roll.height in record.executed[node] for roll in needed):
            expect("the call", call, self._by_height.setdefault((view["height"], serial), call))
        if not call or call in self._by_roll[serial, count]:
            return
        require(count and view.get("match") and not view["ended"], "a call outside of a match")
        adjacent = self._by_roll[serial, count - 1] + self._by_roll[serial, count + 1]
        require(call not in adjacent, f"the call {call} twice in a row")
        require(self._is_true(call, truth), f"the false call {call}")
        self._by_roll[serial, count].append(call)

    def _gains(self, truth: Truth) -> list[Counter[int]]:
        """Return what each seat has won in each of the last rolls, the newest first."""
        seats = [*range(len(truth.players))]
        for slot, player in enumerate(truth.players):
            seats = [slot if seat in player["replaces"] else seat for seat in seats]
        gains = []
        for number in range(truth.session.rolls, 0, -1)[:ROLLS_NEEDED]:
            gains.append(gain := Counter[int]())
            for payout in self._record.rolls[truth.session.serial, number].payouts:
                gain[seats[payout["player"]]] += payout["chips"]
        return gains

    def _is_true(self, call: Json, truth: Truth) -> bool:
        players, point, n = truth.players, truth.session.point, call["n"]
        present = {each["name"]: slot for slot, each in enumerate(players) if not each["removed"]}
        slot, gains = present.get(call["name"], -1), self._gains(truth)
        roll = self._record.rolls[truth.session.serial, truth.session.rolls]
        has_rolled = roll.shooter >= 0 and slot >= 0 and (
            roll.shooter == slot or players[roll.shooter]["removed"]
        )  # fmt: skip
        winners, losers = [*+gains[0]], [*-gains[0]]
        nets = {slot: each["net"] for slot, each in enumerate(players) if each["is_ranked"]}
        others = sorted(net for other, net in nets.items() if other != slot)
        leads = slot in nets and bool(others) and nets[slot] > others[-1]
        unbeaten = takewhile(lambda gain: gain[slot] >= 0, gains)
        backers = defaultdict[str, set[int]](set)
        for backer, player in enumerate(players):
            for bet in player["bets"]:
                backers[_SIDES.get(bet["name"].split()[0], "")].add(backer)
        on_target, on_seven = backers["Target"], backers["Seven"]
        hopes_for_point = has_rolled and point and slot not in on_seven
        claims = {
            "comeback": leads and n in _deficits(slot, nets, gains),
            "streak": slot in winners and sum(gain[slot] > 0 for gain in unbeaten) >= n > 1,
            "loneWinner": winners == [slot],
            "allWin": len(winners) == n and not losers,
            "allLose": len(losers) == n and not winners,
            "nearTarget": hopes_for_point and abs(sum(roll.dice) - point) == 1,
            "nearSeven": hopes_for_point and sum(roll.dice) in {6, 8} - {point},
            "pair": has_rolled and roll.dice == [n, n],
            "sideWin": point and slot in winners,
            "aloneOnTarget": point and on_target == {slot} and on_seven - {slot},
            "aloneOnSeven": point and on_seven == {slot} and on_target - {slot},
            "split": point and on_target and on_seven,
            "chaser": slot in nets and others and 0 < n == others[-1] - nets[slot],
            "leader": leads,
            "question": point and slot == truth.view["shooter"],
            "nextShooter": slot == truth.view["shooter"],
            "open": point,
        }
        return bool(claims.get(call["kind"]))


def _deficits(slot: int, nets: dict[int, int], gains: list[Counter[int]]) -> set[int]:
    """Return by how many chips a player has trailed the leader before each of the last rolls."""
    deficits = set()
    for gain in gains:
        nets = {each: net - gain[each] for each, net in nets.items()}
        deficits.add(max(nets.values()) - nets[slot])
    return deficits - {0}
