"""Find out who holds the dice in a simulated session.

That depends on what all players have done, so it takes a whole table that executes a block for each
roll. Few strategies ask, and the table plays only as far as they do.

An extra house player, funded by the bank, keeps a bet up so that the table's timer rolls the dice.
"""

from collections import deque
from collections.abc import Iterator, Sequence

from node.errors import OperatorError
from node.game.felt import nearest_amount
from node.game.operations import BET_OPERATIONS, Operation, PlaceBet, SetPaused, Sit, Tick
from node.game.params import GameParams
from node.game.rules import Board, GameRules, ordinal
from node.game.session import Phase
from node.game.state import GameState

SESSION_SERIAL = ordinal(1, 0)
"""The serial of the table's session, which the first operation of its first block opens."""
HOUSE_PLAYER_CHIPS = 10**9
HOUSE_STAKE = 60
"""The house player's bet, if the limits allow it. It pays in whole chips at the usual odds."""
BLOCK_MS = 1_000
BLOCKS_PER_ROLL_MAX = 10
"""A roll normally takes one block. After this many without one, the simulation gives up."""
BACKLOG_MAX = 500_000
"""The most turns that the table may lag behind. They take some 100 MB."""


class Shooters:
    """The shooter before each roll of one session. The house player sits behind the others."""

    def __init__(self, params: GameParams, players: int, seeds: Iterator[bytes]) -> None:
        """Prepare a session whose rolls have these `seeds`."""
        self._backlog: deque[tuple[int, int, Sequence[Operation]]] = deque()
        self._shooters: list[int | None] = []
        self._states = self._play(params, players, seeds)

    def note(self, rolls: int, player: int, operations: Sequence[Operation]) -> None:
        """Record a player's operations after `rolls` rolls."""
        self._backlog.append((rolls, player, operations))
        if len(self._backlog) > BACKLOG_MAX:
            self.is_shooter(player, rolls)

    def is_shooter(self, player: int, rolls: int) -> bool:
        """Return True if `player` holds the dice after `rolls` rolls, before anybody bets.

        Raises:
            OperatorError: The table cannot roll that often, because it accepts no bet.
        """
        while len(self._shooters) <= rolls:
            self._shooters.append(next(self._states).shooter(0))
        return self._shooters[rolls] == player

    def _play(self, params: GameParams, house: int, seeds: Iterator[bytes]) -> Iterator[GameState]:
        """Play the session, and yield the table whenever its players are about to bet."""
        state = GameState.genesis(params, house + 1)
        state.treasury.bank -= HOUSE_PLAYER_CHIPS
        state.accounts[house].chips += HOUSE_PLAYER_CHIPS
        state.begin_block(1, BLOCK_MS, can_close=True)
        for player in range(house + 1):
            state.apply(player, Sit(0), player)
        _next_block(state)
        while True:
            yield state
            self._close_betting(state, house)
            state.settle(0, next(seeds))

    def _close_betting(self, state: GameState, house: int) -> None:
        """Apply the players' operations, and execute blocks until the table awaits its dice."""
        rolls = state.session_in(0).rolls
        while self._backlog and self._backlog[0][0] == rolls:
            _, player, operations = self._backlog.popleft()
            for operation in operations:
                if isinstance(operation, BET_OPERATIONS):
                    state.apply(player, operation, 0)
        for _ in range(BLOCKS_PER_ROLL_MAX):
            session = state.session_in(0)
            if not state.accounts[house].open_bets and (
                bet := house_bet(session.rules, session.board)
            ):
                state.apply(house, bet, 0)
            if state.pause.is_paused:  # No strategy has bet during the last rolls.
                state.apply(house, SetPaused(0), 0)
            state.apply(house, Tick(0), 0)
            _next_block(state)
            if state.session_in(0).phase == Phase.CLOSED:
                return
        raise no_bet_error(rolls + 1)


def _next_block(state: GameState) -> None:
    state.end_block()
    state.begin_block(state.height + 1, state.time_ms + BLOCK_MS, can_close=True)


def house_bet(rules: GameRules, board: Board) -> PlaceBet | None:
    """Return the first bet that the rules allow a player without bets to make now."""
    for key in rules.bet_keys:
        if amount := nearest_amount(rules, board, {}, key, HOUSE_STAKE):
            return PlaceBet(0, *key, amount)
    return None


def no_bet_error(roll: int) -> OperatorError:
    """Return the error for a table at which nobody can bet before roll number `roll`."""
    return OperatorError(
        f"the table accepts no bet before roll {roll}, so the dice cannot be rolled; "
        "close fewer bets, or change their limits"
    )
