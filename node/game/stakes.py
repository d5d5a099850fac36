"""The rules that all games share for changing a stake and settling a seat's bets (PROTOCOL 12).

A game's `GameRules` decide what is allowed and what each bet pays. These functions derive the
effects on the seat's bets, and the chips to move. `PositionCache` stores their results.
"""

from collections.abc import Sequence
from functools import lru_cache

import msgspec

from node.game.params import BASIS, CHIPS_MAX
from node.game.receipts import DONE, Receipt, ReceiptCode
from node.game.rules import Bet, BetKey, Bets, Board, GameRules, Refusal, Settlement
from node.game.seat import Position


class StakeChange(msgspec.Struct, frozen=True, gc=False):
    """The effect of raising or reducing a bet: its new stake, and the changes to the seat."""

    key: BetKey
    stake: int
    vig: int
    chips: int
    """Chips moved from the stack to the layout, including vig; negative for a refund."""
    prize: int
    """The change in the seat's maximum possible winnings."""
    bets: int
    """The change in the seat's number of bets."""
    removed: tuple[BetKey, ...] = ()
    """The bets that are removed: `key` if it is taken down, and the bets that depend on it."""
    receipt: Receipt = DONE
    after: Position | None = None

    def apply(self, bets: dict[BetKey, Bet], now: int) -> None:
        """Apply the change to `bets` in place.

        `now` is the operation's position in the table's history. A new bet gets it as its id.
        """
        if self.removed:
            for key in self.removed:
                del bets[key]
        elif self.bets:
            bets[self.key] = Bet(self.stake, now, 0, self.vig)
        else:
            existing = bets[self.key]
            bets[self.key] = Bet(self.stake, existing.id, existing.working, self.vig)


class SeatSettlement(msgspec.Struct, frozen=True, gc=False):
    """The result of one roll for all bets of a seat, per bet and as totals."""

    rows: Sequence[Settlement]
    collected: int
    """Chips moved from the layout to the bank: lost stakes and vig."""
    stakes: int
    """Chips moved from the layout back to the player's stack, not counting winnings.

    It can be negative, because a bet that wins and stays up pays its next vig out of the win.
    """
    won: int
    """Chips moved from the bank to the stack, after the rake."""
    vig: int
    rake: int
    chips: int
    """The change in the seat's chips on the layout, computed from its bets."""
    prizes: int
    """The change in the seat's maximum possible winnings."""
    bets: int
    """The change in the seat's number of bets."""
    moves: Sequence[Settlement] = ()
    """Settlements that the caller must still apply to the seat's bets with `apply_settlement`."""
    after: Position | None = None


def increase_stake(
    rules: GameRules, bets: Bets, board: Board, key: BetKey, amount: int
) -> StakeChange | Refusal:
    """Compute the effect of adding `amount` chips to a bet."""
    if not 0 < amount <= CHIPS_MAX:
        return Refusal(ReceiptCode.INVALID_AMOUNT, (max(amount, 0), CHIPS_MAX))
    existing = bets.get(key)
    if refusal := rules.check_bet(board, bets, key, amount):
        return refusal
    if existing is not None:
        return _set_stake(rules, key, existing, existing.stake + amount)
    vig = rules.vig(key, amount)
    return StakeChange(key, amount, vig, amount + vig, rules.prize(key, amount), 1)


def decrease_stake(
    rules: GameRules, bets: Bets, board: Board, key: BetKey, amount: int | None
) -> StakeChange | Refusal:
    """Compute the effect of taking `amount` chips off a bet, or all chips if it is None.

    Removing a whole bet also removes the bets that depend on it.
    """
    existing = bets.get(key)
    if existing is None:
        return Refusal(ReceiptCode.NO_BET)
    amount = existing.stake if amount is None else amount
    if not 0 < amount <= existing.stake:
        return Refusal(ReceiptCode.EXCEEDS_STAKE, (max(amount, 0), existing.stake))
    if refusal := rules.check_reduce(board, bets, key, amount):
        return refusal
    if amount < existing.stake:
        return _set_stake(rules, key, existing, existing.stake - amount)
    removed, chips, prize = (key, *rules.dependents(bets, key)), 0, 0
    for removed_key in removed:
        chips += bets[removed_key].stake + bets[removed_key].vig
        prize += rules.prize(removed_key, bets[removed_key].stake)
    return StakeChange(key, 0, 0, -chips, -prize, -len(removed), removed, _refund_receipt(chips))


def _set_stake(rules: GameRules, key: BetKey, existing: Bet, stake: int) -> StakeChange:
    """Compute the effect of changing the stake of a bet that stays on the layout."""
    vig, prize = rules.vig(key, stake), rules.prize
    chips = stake + vig - existing.stake - existing.vig
    receipt = DONE if stake > existing.stake else _refund_receipt(-chips)
    return StakeChange(
        key, stake, vig, chips, prize(key, stake) - prize(key, existing.stake), 0, (), receipt
    )


@lru_cache
def _refund_receipt(chips: int) -> Receipt:
    return Receipt(DONE.code, (chips,))


def settle_seat(
    rules: GameRules, rake_bp: int, bets: dict[BetKey, Bet], rows: Sequence[Settlement], now: int
) -> SeatSettlement:
    """Apply a roll's settlements, `rows`, to a seat's `bets` in place, and return the totals.

    `now` is the roll's position in the table's history, which is stored in each settled bet that
    stays up or moves. The caller must recompute what the bank could lose on the bets, because a
    roll can change that even for bets that it does not settle.
    """
    prize, count = rules.prize, len(bets)
    collected = stakes = won = vigs = rakes = chips = prizes = 0
    for row in rows:
        before, profit, vig, left = row.before, row.profit, row.vig, row.left
        bet = bets[before]
        chips_before, chips_left = bet.stake + bet.vig, left + row.left_vig
        after = row.returned + row.lost + vig + chips_left
        assert chips_before + profit == after, (
            f"{row} of {bet} turns {chips_before} chips into {after}"
        )
        collected += row.lost + vig
        stakes += row.returned - profit
        vigs += vig
        if profit:
            rake = rake_of(row, rake_bp) if rake_bp else 0
            won += profit - rake
            rakes += rake
        apply_settlement(bets, row, now)
        chips += chips_left - chips_before
        prizes -= prize(before, bet.stake)
        if left:
            merged_stake = bets[row.key].stake
            prizes += prize(row.key, merged_stake) - prize(row.key, merged_stake - left)
    bet_count_change = len(bets) - count
    return SeatSettlement(
        rows, collected, stakes, won, vigs, rakes, chips, prizes, bet_count_change
    )


def apply_settlement(bets: dict[BetKey, Bet], row: Settlement, now: int) -> None:
    """Update `bets` with `row`, the result of one roll for one bet.

    The bet is removed. Any stake that stays on the layout becomes a bet at `row.key`, with the id
    `now`. If the seat already has a bet at that key, the two are merged and keep that bet's id.
    """
    bet = bets.pop(row.before)
    if not row.left:
        return
    key, stake, vig, bet_id = row.key, row.left, row.left_vig, now
    working = bet.working if key == row.before else 0
    existing = bets.get(key)
    if existing is not None:
        stake, vig = stake + existing.stake, vig + existing.vig
        bet_id, working = existing.id, existing.working
    bets[key] = Bet(stake, bet_id, working, vig)


def rake_of(row: Settlement, rake_bp: int) -> int:
    """Return the rake, which is the part of a win that the bank keeps.

    It is `rake_bp` basis points of the profit, rounded down. If a bet stays up and pays its vig out
    of the win, only the profit that is left after the vig counts.
    """
    return min(row.profit, row.returned) * rake_bp // BASIS
