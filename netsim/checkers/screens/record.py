"""The past of one table, against which a screen is checked however late it arrives."""

from collections import defaultdict
from collections.abc import Iterator
from typing import NamedTuple

from netsim.checkers.accounting import AccountingChecker
from netsim.checkers.invariants import InvariantViolationError
from netsim.checkers.position import Position
from netsim.checkers.screens.compare import Json
from netsim.checkers.screens.forecasts import OpenBet
from netsim.checkers.screens.sizes import Sizes
from node.game.receipts import BlockResult, RollResult
from node.game.rules import BetKey
from node.replica.state import ChainState
from node.storage.table_file import Table, params_of, rules_of


class SettledRoll(NamedTuple):
    """A roll of the block at `height`, with the right payouts in `payout_order`."""

    height: int
    dice: list[int]
    payouts: list[Json]
    shooter: int


def payout_order(payout: Json) -> tuple[int, str, int]:
    """Return a key that sorts the payouts of one roll."""
    return payout["player"], payout["name"], payout["stake"]


class TableRecord:
    """Keeps what was true at each height of a table.

    Attributes:
        positions: The independent ledger by height.
        states: The replicated state at each height at which a node has been. It is the source of
            what the ledger does not model, such as who votes.
        rolls: The settled rolls, by their session's serial number and their own number.
        early_dice: The dice that screens have shown before the roll was settled, likewise.
        first_decided: For each slot, the height at which a roll first affected one of its bets.
        executed: For each node, the heights of the blocks whose rolls it must know.
        restarted_at: For each node, the table's height when the node last opened it.
    """

    def __init__(self, table: Table, ledger: AccountingChecker, sizes: Sizes) -> None:
        """Follow `ledger`, which is at the beginning of the table's game."""
        self.table, self.ledger, self.sizes = table, ledger, sizes
        self.params, self.rules = params_of(table), rules_of(table)
        self.positions = [ledger.position()]
        self.states: dict[int, ChainState] = {}
        self.rolls: dict[tuple[int, int], SettledRoll] = {}
        self.early_dice: dict[tuple[int, int], list[int]] = {}
        self.first_decided: dict[int, int] = {}
        self.executed = defaultdict[int, set[int]](set)
        self.restarted_at: dict[int, int] = {}

    def on_start(self, node: int, state: ChainState, *, has_snapshot: bool) -> None:
        """Note that a node opens the table. A crash can lose the rolls before its snapshot."""
        self.states.setdefault(state.height, state)
        self.restarted_at[node] = self.ledger.height
        kept = () if has_snapshot else range(state.height + 1)
        self.executed[node].intersection_update(kept)

    def on_block(self, result: BlockResult) -> None:
        """Add the block that the ledger has just checked.

        Raises:
            InvariantViolationError: A screen has shown other dice for one of its rolls.
        """
        for roll in result.rolls:
            key, dice = (roll.serial, roll.number), list(roll.dice)
            if (early := self.early_dice.setdefault(key, dice)) != dice:
                raise InvariantViolationError(f"screen: the roll {dice} was shown as {early}")
            payouts = sorted(self._payouts(roll), key=payout_order)
            self.rolls[key] = SettledRoll(result.height, dice, payouts, (*roll.shooter, -1)[0])
            for bet in roll.bets:
                self.first_decided.setdefault(bet.player, result.height)
        self.positions.append(self.ledger.position())

    def bet_name(self, kind: int, number: int) -> str:
        """Return the game's name for a bet."""
        return self.rules.bet_name(BetKey(kind, number))

    def open_bets(self, position: Position, slot: int) -> dict[int, tuple[OpenBet, ...]]:
        """Return each player's bets in the session at `slot`, ordered by kind and number."""
        session = position.sessions[slot]
        terms = session.point, self.params.rake_bp, position.game
        return {
            player: tuple(
                OpenBet(kind, number, bet.stake, bet.vig, bet.working, *terms)
                for (kind, number), bet in sorted(bets.items())
            )
            for player, bets in session.seats.items()
        }

    def _payouts(self, roll: RollResult) -> Iterator[Json]:
        for player, bets in self.open_bets(self.positions[-1], roll.session).items():
            for bet in bets:
                if (effect := bet.resolve(roll.dice)).outcome != "stays":
                    yield {
                        "player": player,
                        "name": self.bet_name(bet.kind, bet.number),
                        "chips": bet.gain(roll.dice),
                        "moved_to": self.bet_name(bet.kind, effect.to) if effect.to else "",
                        "stake": bet.stake,
                        "vig": bet.vig,
                    }
        for refund in roll.returned:
            names = {"player": refund.player, "name": self.bet_name(refund.kind, refund.number)}
            yield names | {"chips": 0, "moved_to": "", "stake": 0, "vig": 0}
