"""The table's chip ledger, and the reserve that the bank must hold (R29).

Ledger. Chips only move between stacks, layouts and the bank, in double entry. They are minted only
for the bank and for buy-ins, which are opening stacks and rebuys. Every block asserts that
stacks + layouts + bank = minted = the table's initial bank + all buy-ins.
A restored seat's chips only change accounts (see `Account.handed_over`).
Vig and rake go to the bank, and their totals are also tracked separately.

Reserve. A session's worst case is the most that any one outcome would cost the bank, and at least
0. A losing bet counts in the bank's favor only if it is a contract bet, because any other bet can
be taken down before the roll. Sessions roll independently and share one bank, so the bank must hold
the sum of their worst cases times the reserve ratio. A bet that would break this rule is refused,
and taking a bet down can never break it. The sum of all bets' top prizes is an upper bound that
costs one addition per bet. While the bank holds that much, the worst cases are not computed.

Share. A player could tie up the bank at no cost with long-shot bets, and take them down before the
roll. One player's bets, across all sessions, may therefore reserve at most the bank divided by the
number of seated players. Only the part of a prize above the bet's stake counts, because the player
has put up as many chips for the rest.

Shortfall. Only a roll can leave the bank short. Winning bets that stay up count as new bets, and
the bank might not cover them after paying the roll. They are then refunded with their vig, newest
first, until the rest are covered. A bet is skipped if it does not add to its session's worst case.
All other prizes were reserved before the roll, so no contract bet is ever refunded. The only other
bets that are refunded are those that depend on a refunded bet, such as its odds.
"""

from collections.abc import Sequence
from typing import Final

import msgspec

from consensus.encoding import INT_MAX
from node.game.params import BASIS
from node.game.players import Account
from node.game.receipts import BetResult, Posting
from node.game.rules import NO_BET, BetKey, Settlement
from node.game.session import GameSession
from node.game.settlement import apply_settlement, rake_of

BANK: Final = 0
LAYOUT: Final = 1
FIRST_STACK: Final = 2
"""In a `Posting`, the stack of player p is account `FIRST_STACK + p`."""


class TreasuryManager(msgspec.Struct, eq=False, gc=False):
    """The bank's balance and the ledger's running totals. No balance is ever negative."""

    bank: int
    minted: int
    reserve_bp: int
    layout: int = 0
    prizes: int = 0
    """The sum of each bet's largest possible win; an upper bound of what the bank may owe."""
    vig: int = 0
    """The total vig that the bank has collected. Like `rake`, it saturates at `INT_MAX`."""
    rake: int = 0
    """The total rake that the bank has collected."""

    def fork(self) -> TreasuryManager:
        """Return an independent copy of the ledger."""
        return msgspec.structs.replace(self)

    def spare_capacity(self, exposed: int) -> int:
        """Return how many more chips of possible payouts the bank can cover, beyond `exposed`.

        The result is negative if the bank cannot even cover `exposed`.
        """
        return self.bank * BASIS // self.reserve_bp - exposed

    def covers(self, exposed: int) -> bool:
        """Return True if the bank holds the reserve required for a possible loss of `exposed`."""
        return exposed * self.reserve_bp <= self.bank * BASIS

    def stake(self, account: Account, chips: int, prize: int) -> None:
        """Move `chips` from a player's stack to the layout, for a new or raised bet.

        `prize` is the change in the bet's largest possible win, and is added to `prizes`. Both
        amounts are negative when a bet is reduced.
        """
        account.chips -= chips
        self.layout += chips
        self.prizes += prize

    def pay(self, account: Account, collected: int, stakes: int, won: int) -> None:
        """Move the chips for one seat's settlement.

        Args:
            account: The account of the seat's player.
            collected: Chips that go from the layout to the bank.
            stakes: Chips that go from the layout to the stack; negative for the other direction.
            won: Chips that go from the bank to the stack.
        """
        self.layout -= collected + stakes
        self.bank += collected - won
        account.chips += stakes + won

    def buy_in(self, account: Account, chips: int) -> None:
        """Mint chips for a player and record them as a buy-in."""
        self.minted += chips
        account.bought_in += chips
        account.chips += chips

    def check(self, stacks: int, layouts: int, prizes: int) -> None:
        """Assert that the ledger matches the given totals and that chips are conserved.

        Args:
            stacks: The chips in all players' stacks.
            layouts: The chips in all bets.
            prizes: The sum of each bet's largest possible win.
        """
        assert self.layout == layouts, f"layout {self.layout} in the ledger, {layouts} in bets"
        assert self.prizes == prizes, f"prizes {self.prizes} in the ledger, {prizes} in bets"
        assert self.bank >= 0, f"bank is negative: {self.bank}"
        total = stacks + layouts + self.bank
        assert total == self.minted, f"{total} chips exist, but {self.minted} were minted"


def bet_result(player: int, row: Settlement, rake_bp: int) -> BetResult:
    """Convert a player's `Settlement` to the `BetResult` in a block's result, with the rake."""
    rake = rake_of(row, rake_bp)
    (kind, number), (new_kind, new_number) = row.before, row.key
    return BetResult(
        player,
        kind,
        number,
        row.lost,
        row.profit,
        row.vig,
        rake,
        row.returned - rake,
        new_kind,
        new_number,
        row.left,
        row.left_vig,
    )


class Payment:
    """Pays out one roll: moves each seat's chips, and records the bet results and transfers."""

    def __init__(self, treasury: TreasuryManager, rake_bp: int, now: int) -> None:
        self._treasury, self._now = treasury, now
        self._rake_bp = rake_bp
        self._transfers: dict[tuple[int, int], int] = {}
        self.bets: list[BetResult] = []
        self.won: dict[tuple[int, BetKey], None] = {}
        """The seat index and key of every bet that won and remains on the layout."""

    def pay_seat(
        self, session: GameSession, index: int, account: Account, rows: Sequence[Settlement]
    ) -> None:
        """Apply a seat's settlements to its bets, its session, its account and the bank.

        The caller must recompute the session's exposure, because a roll can change that even for
        bets that it does not settle.
        """
        seat, treasury = session.writable_seat(index), self._treasury
        bets_before = len(seat.bets)
        collected = stakes = won = prizes = 0
        for row in rows:
            bet, result = seat.bets[row.before], bet_result(seat.player, row, self._rake_bp)
            after = row.returned + row.lost + row.vig + row.left + row.left_vig
            assert bet.chips + row.profit == after, f"{row} turns {bet.chips} chips into {after}"
            self.bets.append(result)
            collected += row.lost + row.vig
            stakes += row.returned - row.profit  # Negative if the win pays the bet's next vig.
            won += row.profit - result.rake
            if row.vig or result.rake:
                treasury.vig = min(treasury.vig + row.vig, INT_MAX)
                treasury.rake = min(treasury.rake + result.rake, INT_MAX)
            # A bet that moves also changes the bet at its new key.
            old_bets = {row.before: bet, row.key: seat.bets.get(row.key, NO_BET)}
            apply_settlement(seat.bets, row, self._now)
            for key, old in old_bets.items():
                change = session.price(key, old, seat.bets.get(key, NO_BET))
                prizes += change.prize
                account.reserved += change.reserve
            if row.left and row.profit:
                self.won[index, row.key] = None
        session.layout -= collected + stakes
        session.prizes += prizes
        treasury.prizes += prizes
        account.open_bets += len(seat.bets) - bets_before
        treasury.pay(account, collected, stakes, won)
        self.post(LAYOUT, BANK, collected)
        self.post(LAYOUT, FIRST_STACK + seat.player, stakes)
        self.post(BANK, FIRST_STACK + seat.player, won)
        account.record_roll(session.serial, session.rolls + 1, won, collected)

    def post(self, debit: int, credit: int, amount: int) -> None:
        """Record that `amount` chips go from account `debit` to `credit`, or back if negative."""
        if amount:
            key = (debit, credit) if amount > 0 else (credit, debit)
            self._transfers[key] = self._transfers.get(key, 0) + abs(amount)

    def postings(self) -> tuple[Posting, ...]:
        """Return one `Posting` per pair of accounts, in the order of their first transfer."""
        return tuple([Posting(*key, amount) for key, amount in self._transfers.items()])
