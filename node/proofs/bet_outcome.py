"""Determine how a bet ended, using only proved rolls and layouts (PROTOCOL 9.4).

Each bet has exactly one provable end: the first roll that decided it, or the block in which it was
taken down before that.

A proof need not contain every roll since the bet was made. Each bet on the layout carries a
position in the chain (`Bet.id`), and no roll after that position has affected it. Suppose that a
later layout still shows the bet with a position at or before the operation that made it. Then no
roll in between has affected the bet, and the proof can omit those rolls. If a roll moves the bet,
such as a come bet to its number, later layouts are compared with that roll's position instead.
"""

from collections.abc import Sequence

import msgspec

from node.game.operations import PlaceBet
from node.game.receipts import BetResult, RollResult
from node.game.rules import Bet, BetKey, ordinal
from node.game.session import GameSession, Phase
from node.proofs.replay import RefutedError
from node.replica.state import ChainState


class BetId(msgspec.Struct, frozen=True, order=True):
    """Identifier of a bet: the height of a block and the index of the operation in it.

    If the operation placed several bets, `part` is the zero-based index of one of them.
    """

    height: int
    index: int
    part: int | None = None

    @property
    def text(self) -> str:
        """The id as users type it: `HEIGHT.INDEX` or `HEIGHT.INDEX.PART`."""
        return f"{self.height}.{self.index}" + ("" if self.part is None else f".{self.part}")


class ProvedSession(msgspec.Struct, frozen=True, kw_only=True):
    """The verified state of the game session in `slot` after the block at `height`.

    `session` is None if no session was using that slot.
    """

    height: int
    slot: int
    session: GameSession | None

    @classmethod
    def of(cls, state: ChainState, slot: int) -> ProvedSession:
        """Return a session of a state that the caller has computed itself."""
        return cls(height=state.height, slot=slot, session=state.game.sessions[slot])


class ProvedRoll(msgspec.Struct, frozen=True, kw_only=True):
    """A verified roll, settled at `height`, with the session's state when betting closed."""

    height: int
    result: RollResult
    proved: ProvedSession


class BetTracker:
    """Tracks one bet through rolls and checks that no roll that affected it is omitted."""

    def __init__(self, player: int, placed: PlaceBet, bet_id: BetId) -> None:
        """Start tracking at the operation `bet_id`, in which `player` made the bet `placed`."""
        self._player, self._slot = player, placed.session
        self._key = BetKey(placed.kind, placed.number)
        self._unchanged_since = ordinal(bet_id.height, bet_id.index)
        self.height = bet_id.height
        """The height of the last block that affected the bet, or in which the bet ended."""
        self.stake = placed.amount
        """The total chips on the bet, in the last block that proved the bet to be on the layout."""
        self.rows: list[BetResult] = []
        """The bet's result in each roll that affected it."""
        self._last_roll_had_no_effect = False

    @property
    def is_decided(self) -> bool:
        """True if a roll won, lost or pushed the bet.

        Chips that stay on the layout after that roll count as a new bet.
        """
        return bool(self.rows) and is_decided(self.rows[-1])

    def find(self, proved: ProvedSession) -> Bet | None:
        """Return the tracked bet as it stands in `proved`, a session's state with its proof.

        Return None if the bet is not on that layout, or if it was changed by a roll that this
        tracker has not seen.
        """
        if proved.slot != self._slot or proved.session is None:
            return None
        index = proved.session.seat_of.get(self.holder_in(proved))
        seat = None if index is None else proved.session.seats[index]
        bet = None if seat is None else seat.bets.get(self._key)
        return (
            bet
            if bet is not None and bet.id <= self._unchanged_since < ordinal(proved.height + 1)
            else None
        )

    def holder_in(self, proved: ProvedSession) -> int:
        """Return the member who has the bettor's seat in `proved`, which may have been restored."""
        return self._player if proved.session is None else proved.session.holder_of(self._player)

    def apply_roll(self, roll: ProvedRoll) -> None:
        """Apply the next roll of a proof to the bet.

        Every roll in the proof must affect the bet, except the last. That exception is for a bet
        that was taken down immediately after a roll that did not affect it.

        Raises:
            RefutedError: The bet was already decided, or was not on the layout unchanged when
                betting closed.
        """
        if self.is_decided:
            raise RefutedError(f"the bet was decided before roll {roll.result.number}")
        if self._last_roll_had_no_effect:
            raise RefutedError(f"the roll before roll {roll.result.number} did not affect the bet")
        self._require_on_layout(roll.proved)
        row = self.row_of(roll.result, roll.proved)
        self._last_roll_had_no_effect = row is None
        if row is not None:
            self.rows.append(row)
            self._key = BetKey(row.new_kind, row.new_number)
        self._unchanged_since, self.height = ordinal(roll.height), roll.height

    def row_of(self, result: RollResult, closed: ProvedSession) -> BetResult | None:
        """Return the bet's entry in a roll result, or None if the roll did not affect it.

        `closed` is the session's state while that roll was pending.
        """
        row_key = (self.holder_in(closed), *self._key)
        return next(
            (row for row in result.bets if (row.player, row.kind, row.number) == row_key), None
        )

    def check_end(self, down: Sequence[ProvedSession]) -> None:
        """Check that the proof shows how the bet ended: decided by a roll, or taken down.

        Args:
            down: Empty if a roll decided the bet. Otherwise, the session's state just before and
                just after the block in which the bet was taken down. The state before is omitted if
                the bet was placed, or last affected by a roll, in that same block.

        Raises:
            RefutedError: The rolls and layouts do not show how the bet ended.
        """
        if self.is_decided and down:
            raise RefutedError("a roll decided the bet, so it was not taken down")
        if self.is_decided:
            return
        if not down:
            raise RefutedError("the proof does not show how the bet ended")
        *before, after = down
        for proved in before:
            self._require_on_layout(proved)
            if proved.session is not None and proved.session.phase == Phase.CLOSED:
                raise RefutedError("betting had closed, but the proof omits the pending roll")
            self.height = proved.height + 1
        if (after.height, after.slot) != (self.height, self._slot):
            raise RefutedError(
                f"the layout of block {after.height} cannot show that the bet was taken down"
            )
        if self.find(after) is not None:
            raise RefutedError(f"the bet is still on the layout after block {after.height}")

    def _require_on_layout(self, proved: ProvedSession) -> None:
        bet = self.find(proved)
        if bet is None:
            raise RefutedError(f"the bet is not on the layout of block {proved.height}")
        self.stake = bet.stake


def is_decided(row: BetResult) -> bool:
    """Return True if a roll won, lost or pushed the bet, rather than only moving it."""
    return bool(row.lost or row.profit or row.returned)
