"""How a bet ended, from proved rolls and layouts alone: for each bet there is one end (PROTOCOL 9.4).

That is the first roll behind the operation that decided the bet, or the block in which it came down
before. Every bet on a layout says since when no roll has done anything to it (`Bet.id`). So where it
lies unchanged since the operation, nothing happened to it in between, and nothing in between has to
be shown. A roll that moved it is the next thing since when it has to lie unchanged.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from node.game.operations import PlaceBet
from node.game.receipts import BetResult, RollResult
from node.game.rules import Bet, BetKey, ordinal
from node.game.session import GameSession, Phase
from node.proofs.replay import RefutedError


@dataclass(frozen=True, slots=True, order=True)
class BetName:
    """What a bet is called: the operation at `index` of a block placed it.

    Where that placed several at once, `part` says which of them, from 0 on.
    """

    height: int
    index: int
    part: int | None = None

    @property
    def text(self) -> str:
        """The name as it is typed."""
        return f"{self.height}.{self.index}" + ("" if self.part is None else f".{self.part}")


@dataclass(frozen=True, slots=True, kw_only=True)
class ProvedGame:
    """The game in a slot of the table behind a block, None if there was none."""

    height: int
    slot: int
    session: GameSession | None


@dataclass(frozen=True, slots=True, kw_only=True)
class ProvedRoll:
    """A roll that the block at `height` settled, and the game as betting had closed."""

    height: int
    result: RollResult
    game: ProvedGame


class BetTrail:
    """A bet on its way: where its chips lie, and since when no roll did anything to them."""

    def __init__(self, player: int, placed: PlaceBet, name: BetName) -> None:
        """Start where the named operation put chips on a bet."""
        self._player, self._slot = player, placed.session
        self._key = BetKey(placed.kind, placed.number)
        self._since = ordinal(name.height, name.index)
        self.height = name.height
        """Of the last block in which something happened to the bet, at the end that of the end."""
        self.stake = placed.amount
        """All that lay on the bet when it was last seen."""
        self.rows: list[BetResult] = []
        """What rolls did to it."""
        self._is_spared = False

    @property
    def is_decided(self) -> bool:
        """Whether a roll ended the bet. What stays up of it then is another one."""
        return bool(self.rows) and is_decided(self.rows[-1])

    def find(self, game: ProvedGame) -> Bet | None:
        """Return the bet if it lies there, and no roll did anything to it before."""
        if game.slot != self._slot or game.session is None:
            return None
        index = game.session.seat_of.get(self._player)
        seat = None if index is None else game.session.seats[index]
        bet = None if seat is None else seat.bets.get(self._key)
        return bet if bet is not None and bet.id <= self._since < ordinal(game.height + 1) else None

    def follow(self, roll: ProvedRoll) -> None:
        """Go through a roll; `RefutedError` if the bet did not lie there untouched.

        One that did nothing to the bet can only be the last, when the bet came down right behind it.
        """
        if self.is_decided:
            raise RefutedError(f"the bet was decided before roll {roll.result.number}")
        if self._is_spared:
            raise RefutedError(f"the roll before roll {roll.result.number} did nothing to the bet")
        self._see(roll.game)
        row = self.row_of(roll.result)
        self._is_spared = row is None
        if row is not None:
            self.rows.append(row)
            self._key = BetKey(row.new_kind, row.new_number)
        self._since, self.height = ordinal(roll.height), roll.height

    def row_of(self, result: RollResult) -> BetResult | None:
        """Return what a roll of the game did to the bet, None if nothing."""
        name = (self._player, *self._key)
        return next(
            (row for row in result.bets if (row.player, row.kind, row.number) == name), None
        )

    def end(self, down: Sequence[ProvedGame]) -> None:
        """See that a roll decided the bet or else, in these games, that it came down before one did.

        The last game is that behind the block in which it came down. If nothing else is known to have
        happened to the bet there, the one behind the block before comes first.

        Raises:
            RefutedError: That is not shown.
        """
        if self.is_decided and down:
            raise RefutedError("a roll decided the bet, so it did not come down")
        if self.is_decided:
            return
        if not down:
            raise RefutedError("nothing shows how the bet ended")
        *before, after = down
        for game in before:
            self._see(game)
            if game.session is not None and game.session.phase == Phase.CLOSED:
                raise RefutedError("the dice were out, and nothing shows what they did to the bet")
            self.height = game.height + 1
        if (after.height, after.slot) != (self.height, self._slot):
            raise RefutedError(f"block {after.height} is not where the bet may have come down")
        if self.find(after) is not None:
            raise RefutedError(f"the bet still lies there behind block {after.height}")

    def _see(self, game: ProvedGame) -> None:
        bet = self.find(game)
        if bet is None:
            raise RefutedError(f"this bet does not lie on the layout of block {game.height}")
        self.stake = bet.stake


def is_decided(row: BetResult) -> bool:
    """Say whether a roll won, lost or gave back a bet, and did not only move it."""
    return bool(row.lost or row.profit or row.returned)
