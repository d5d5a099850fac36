"""A player's seat in one session: bets, rolls and the other commands of the prompt."""

import math
from collections.abc import Sequence
from functools import partial

import trio

from node.api.cursor import game_of
from node.api.events import DiceRolled
from node.api.live_blocks import AwaitedRoll
from node.api.watcher import TableWatcher
from node.control.commands import Play, Refused, not_playable, parse_line, refusal_text
from node.errors import ErrorCode, NoTableError, OperatorError
from node.game.operations import Ready, Roll, bets_of, for_roll
from node.game.receipts import Receipt, ReceiptCode, describe, receipt_text
from node.game.session import GameSession, Phase
from node.lifecycle.open_table import OpenTable
from node.replica.effects import SubmissionResult
from node.replica.mempool import AnyOperation
from node.replica.state import ChainState
from node.texts import Text

_ROLL_IS_COMING = frozenset({
    ReceiptCode.DONE, ReceiptCode.ROLL_CALLED, ReceiptCode.TOO_LATE, ReceiptCode.NOT_SHOOTER,
    ReceiptCode.TOO_EARLY, ReceiptCode.NO_DICE, ReceiptCode.VALIDATORS_CHANGING,
})  # fmt: skip
"""The receipts of a `Roll` after which the player only has to wait."""


class RefusedError(OperatorError):
    """The table or its rules refuse a request. The message says why. The game is not affected."""


def require_accepted(table: OpenTable, results: Sequence[SubmissionResult]) -> None:
    """Raise `RefusedError` with the reasons, if any of `results` is a refusal."""
    receipts = [result.receipt for result in results]
    if any(receipt.code for receipt in receipts):
        raise RefusedError(refusal_text(receipts, table.view(), table.rules))


class Session:
    """A player's seat in one session, which has its own dice, bets and shooter.

    `Player.sit` and `Player.create_session` return it. It stays valid if the game is continued at
    another table. A new game needs a new one.

    Attributes:
        number: The number with which other players can `sit` here, from 0.
    """

    def __init__(self, watcher: TableWatcher, table: OpenTable, number: int) -> None:
        self.number = number
        self._watcher, self._game = watcher, game_of(table.runtime.table)
        self._serial: int | None = None  # A later session may get the same number.
        self._serial = self._state().serial
        self._bet_roll: AwaitedRoll | None = None  # That of the last bet, until it is returned.

    async def bet(self, text: str) -> str:
        """Place a bet, and return once it is final. If the dice are out, it is for the next roll.

        Args:
            text: The bet and its chips, as in the terminal: `pass 10`, `field 5` or `place 6 12`.

        Returns:
            The bet's id, such as `12.0`, as in `BetPlaced`.

        Raises:
            RefusedError: The text is no bet, or the table refuses the bet. Or the table has
                computers that need `Player.approve`, which the message names. Nothing has changed.
        """
        while True:
            (operation, *_) = (await self._parse(text)).operations
            if not bets_of(operation):
                raise RefusedError(
                    f"{text!r} is not a bet: use `Session.roll` or `Session.command`"
                )
            roll = self._next_roll()
            operation = for_roll(operation, roll.number)
            awaited = self._watcher.blocks.expect_bets(operation)
            (result,) = await self._submit(operation)
            if result.receipt.code != ReceiptCode.TOO_LATE:
                break
            await self._watcher.wait(partial(self._is_settled, roll))
        require_accepted(self._table, [result])
        self._bet_roll = roll
        return awaited.ids[result.height].popleft()

    async def roll(self) -> DiceRolled:
        """Finish betting, and return the roll once it is settled.

        Every player at the session can call this. The shooter rolls as soon as the others have
        finished too, or have used up their time to bet. If the shooter does not, a timer rolls.

        After `bet`, the result is the roll for which that bet was placed, even if it is over.

        Raises:
            RefusedError: Nobody has a bet, the table is paused, or this player has lost the seat.
                Or this player is the shooter, and lacks the bet that a shooter needs.
            OperatorError: The node was far behind, and has skipped the roll's block. Or the move to
                another table has settled the roll, which `Player.events` then has.
        """
        await self._watcher.table()
        roll = self._bet_roll or self._next_roll()
        while not self._is_settled(roll):
            await self._call_roll(roll)
        if self._bet_roll is roll:
            self._bet_roll = None
        if roll.result is None:
            raise OperatorError(Text("outcome_unknown_after_download"))
        return roll.result

    async def command(self, text: str) -> None:
        """Carry out a command of the terminal that plays or votes, and return once it is final.

        Args:
            text: A command such as `down field`, `rebuy`, `pause`, `leave` or `end game`.

        Raises:
            RefusedError: The command is invalid, of another kind, or refused. If it concerns
                several bets, it may have changed some of them.
        """
        play = await self._parse(text)
        require_accepted(self._table, await self._submit(*play.operations))

    async def _submit(self, *operations: AnyOperation) -> list[SubmissionResult]:
        """Submit operations that may make a bet."""
        try:
            return await self._watcher.submit(*operations)
        except OperatorError as error:
            if error.code != ErrorCode.UNAPPROVED_COMPUTERS:
                raise
            raise RefusedError(f"{error}: call `Player.approve`", error.code) from None

    async def _parse(self, text: str) -> Play:
        await self._watcher.table()
        self._state()  # The view of a session that has ended would show another one.
        view = self._table.view(self.number)
        match parse_line(text, view, self._table.rules, is_terminal=False):
            case Play() as play:
                return play
            case Refused(reason):
                raise RefusedError(reason)
            case _:
                raise RefusedError(not_playable(text).text)

    async def _call_roll(self, roll: AwaitedRoll) -> None:
        """Ask for the roll, and wait until it is settled or asking again could succeed."""
        height = self._final.height
        (result,) = await self._watcher.submit(Roll(self.number, roll.number))
        if (receipt := result.receipt).code not in _ROLL_IS_COMING:
            require_accepted(self._table, [result])
        if receipt.code:
            await self._watcher.submit(Ready(self.number, roll=roll.number))

        def is_wait_over() -> bool:
            has_new_block = self._final.height > height
            return self._is_settled(roll) or (has_new_block and self._may_ask_again(receipt))

        is_early = receipt.code == ReceiptCode.TOO_EARLY
        with trio.move_on_after(sum(receipt.values) / 1000 if is_early else math.inf):
            await self._watcher.wait(is_wait_over)

    def _may_ask_again(self, receipt: Receipt) -> bool:
        """Return True if the reason for the `receipt` of a `Roll` no longer applies."""
        session = self._state()
        if session.phase != Phase.BETTING:
            return session.phase == Phase.OPEN  # The last bet is gone, so no roll will come.
        match receipt.code:
            case ReceiptCode.NOT_SHOOTER:
                return self._final.game.shooter(self.number) == self._table.runtime.replica.player
            case ReceiptCode.TOO_EARLY:
                return session.is_everyone_ready(session.shooter_seat())
            case ReceiptCode.NO_DICE:
                return self._final.beacon.can_close()
            case _:
                return True

    def _next_roll(self) -> AwaitedRoll:
        session = self._state()
        return self._watcher.blocks.expect_roll(self._game, session.serial, session.rolls + 1)

    def _is_settled(self, roll: AwaitedRoll) -> bool:
        return roll.result is not None or self._state().rolls >= roll.number

    @property
    def _table(self) -> OpenTable:
        if game_of((table := self._watcher.latest).runtime.table) != self._game:
            raise NoTableError(receipt_text(Receipt(ReceiptCode.GAME_OVER)))
        return table

    @property
    def _final(self) -> ChainState:
        return self._table.runtime.replica.final

    def _state(self) -> GameSession:
        """Return the session after the last final block. Raises `RefusedError` if it has ended."""
        game = self._final.game
        session = game.session_in(self.number) if game.rules_of(self.number) else None
        if session is None or self._serial not in {None, session.serial}:
            raise RefusedError(describe(Receipt(ReceiptCode.NO_SESSION, (self.number,))))
        return session
