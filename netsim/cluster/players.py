"""Simulated players that randomly sit, bet, roll, leave and return."""

import random
from collections.abc import Mapping, Sequence
from typing import override

from netsim.checkers.references import reference_in_hand
from netsim.scenario.schema import ScriptedOperation, WorkloadSection
from node.game.craps.board import POINT
from node.game.operations import (
    STAY_READY,
    STOP_STAYING_READY,
    CreateSession,
    Leave,
    PassDice,
    PlaceBet,
    Ready,
    Rebuy,
    Roll,
    SetPaused,
    Sit,
    TakeDown,
    Working,
)
from node.game.params import GameParams
from node.game.registry import decode_choice
from node.game.rules import BetKey
from node.game.seat import Seat
from node.game.session import GameSession, Phase
from node.replica.membership import SetLocked
from node.replica.mempool import AnyOperation
from node.replica.replica import Replica

_PASS, _DONT_PASS, _COME, _DONT_COME = 1, 2, 3, 4
_PLACE, _BUY, _LAY, _FIELD, _HARD = 9, 11, 12, 16, 17
_PLACE_SIX = (_PLACE, 6)
_LINE_BETS = frozenset({(_PASS, 0), (_DONT_PASS, 0)})
CREATE_SESSION_PROBABILITY = 0.2
"""The probability per decision that a player creates a game session.

It applies while the table has fewer sessions than the scenario's workload asks for.
"""
RESUME_PROBABILITY = 0.2
"""The probability per decision that a player resumes a paused table, or unlocks a locked one."""
STAY_PROBABILITY = 0.05
"""The probability per decision that a player toggles the option to be ready for every roll.

Simulated players use this option only in games with a time limit.
"""
BETS_MAX = 8
"""A simulated player with this many bets adds only line bets."""
BETS_PER_BUY_IN = 200
"""Limits the size of a simulated player's random stakes at a table with house rules.

A stake is the table minimum plus a random amount of up to the buy-in divided by this number. Odds
bets and deliberately illegal stakes can be larger.
"""
STAKES_DRAWN = 12
"""How many random stakes a player draws to find a legal one, at a table with house rules."""
WATCHED_ROLLS_PERIOD = 4
"""In a match, all players leave one in this many quick rolls to the clock."""
_SIDE_BETS = (
    (_FIELD, 0, 5), (_HARD, 4, 1), (_HARD, 6, 2), (_HARD, 8, 1), (_HARD, 10, 2), (18, 0, 1),
    (19, 0, 1), (20, 2, 1), (20, 11, 2), (21, 13, 1), (21, 66, 1), (_PLACE, 4, 5), (_PLACE, 5, 10),
    (_PLACE, 6, 12), (_PLACE, 8, 6), (_PLACE, 9, 5), (_PLACE, 10, 10), (10, 5, 8), (10, 6, 5),
    (_BUY, 4, 20), (_BUY, 9, 40), (_LAY, 10, 40), (_LAY, 6, 24), (15, 6, 5), (13, 8, 10),
)  # fmt: skip
"""The (kind, number, stake) of the extra bets from which a random player chooses.

None of them requires another bet. The put bet is legal only while a point is set.
"""
_ODDS_STAKES = {4: (5, 10), 5: (4, 6), 6: (5, 6), 8: (5, 6), 9: (4, 6), 10: (5, 10)}
"""The stakes of pass line odds and of don't pass odds, by point."""


class Behavior:
    """The decisions of one simulated player. This base class never acts.

    Attributes:
        slot: The player's member slot. Except for a guest, it is also the number of its node.
        rng: The player's own random generator, derived from the seed of the run.
    """

    def __init__(self, slot: int, rng: random.Random, workload: WorkloadSection) -> None:
        """Create the player. It keeps its state when its node restarts."""
        self.slot = slot
        self.rng = rng
        self._workload = workload

    def next_operations(self, replica: Replica) -> Sequence[AnyOperation]:
        """Return the operations to submit now. `replica` is the player's node; only read it."""
        return ()

    def _seat_in(self, session: GameSession) -> Seat | None:
        return session.seats[session.seat_of[self.slot]] if self.slot in session.seat_of else None


class Spectator(Behavior):
    """Never acts, so its node has to keep up with the table without any work of its own."""


class RandomPlayer(Behavior):
    """Sits down, places a random mix of many kinds of bet, and rolls when it has the dice."""

    def __init__(self, slot: int, rng: random.Random, workload: WorkloadSection) -> None:
        """Create the player, who leaves, pauses and rebuys as often as `workload` specifies."""
        super().__init__(slot, rng, workload)
        self._leave_probability = workload.leave_per_min * workload.think.us / 60_000_000
        self._manage_probability = workload.manage_per_min * workload.think.us / 60_000_000
        self._pause_probability = workload.pause_per_min * workload.think.us / 60_000_000

    @override
    def next_operations(self, replica: Replica) -> Sequence[AnyOperation]:
        """Return the player's next operations, based on the finalized state of its node."""
        if replica.pending or replica.player is None:
            return ()
        game, membership = replica.final.game, replica.final.membership
        self._params, self._hand = game.params, game.clock.hand(game.params)
        if membership.has_ended:
            return ()
        if self._manage_probability:
            if self.rng.random() < self._manage_probability:
                return (self.rng.choice((Rebuy(), Rebuy(), SetLocked(1))),)
            if membership.is_locked and self.rng.random() < RESUME_PROBABILITY:
                return (SetLocked(0),)
        if len(game.sessions) < self._workload.sessions:
            # Usually only one player creates the session. An extra one is harmless.
            creates = self.rng.random() < CREATE_SESSION_PROBABILITY
            return (create_session(game.params),) if creates else ()
        slot = self.rng.randrange(self._workload.sessions)
        session = game.sessions[slot]
        if session is None or session.phase >= Phase.CLOSED:
            return ()
        seat = self._seat_in(session)
        if seat is None or seat.riding:
            return (Sit(slot),)
        if self._leave_probability and self.rng.random() < self._leave_probability:
            return (Leave(slot),)
        if game.pause.manual and self.rng.random() < RESUME_PROBABILITY:
            return (SetPaused(0),)
        if self._pause_probability and self.rng.random() < self._pause_probability:
            return (SetPaused(1),)
        if session.is_quick and session.rolls % WATCHED_ROLLS_PERIOD == 0:
            return ()
        if game.shooter(slot) == self.slot and (seat.bets or session.is_match):
            if not _point_of(session) and self.rng.random() < 0.02:
                return (PassDice(slot),)
            return (*self.choose_bets(slot, session, seat), Roll(slot))
        bets = self.choose_bets(slot, session, seat)
        if game.params.minutes:
            if self.rng.random() < STAY_PROBABILITY:
                return (Ready(slot, STOP_STAYING_READY if seat.stays_ready else STAY_READY),)
            if seat.stays_ready:
                return () if seat.bets else bets
        return (*bets, Ready(slot)) if self.rng.random() < 0.5 else bets

    def choose_bets(self, slot: int, session: GameSession, seat: Seat) -> Sequence[AnyOperation]:
        """Return the operations that place or change the player's bets in session `slot`.

        `seat.bets` has the player's open bets, each with its `kind` and `number`.
        """
        if self._params.rules or self._params.hands:
            return self._try_house_rules(slot, session, seat)
        rng, point, bets = self.rng, session.board[POINT], seat.bets
        operations: list[AnyOperation] = []
        keys = {(key.kind, key.number) for key in bets}
        if not point and not keys & _LINE_BETS:
            operations.append(PlaceBet(slot, _PASS if rng.random() < 0.7 else _DONT_PASS, 0, 10))
        if len(bets) >= BETS_MAX or rng.random() < 0.3:
            return operations
        if point:
            pass_odds, dont_pass_odds = _ODDS_STAKES[point]
            if (_PASS, 0) in keys and (5, 0) not in keys:
                operations.append(PlaceBet(slot, 5, 0, pass_odds))
            if (_DONT_PASS, 0) in keys and (6, 0) not in keys:
                operations.append(PlaceBet(slot, 6, 0, dont_pass_odds))
            if rng.random() < 0.3:
                operations.append(PlaceBet(slot, _COME if rng.random() < 0.7 else _DONT_COME, 0, 5))
        kind, number, chips = rng.choice(_SIDE_BETS)
        operations.append(PlaceBet(slot, kind, number, chips))
        return [*operations, *self._change_a_bet(slot, seat)]

    def _try_house_rules(self, slot: int, session: GameSession, seat: Seat) -> list[AnyOperation]:
        """Return random bets for a table with house rules. Some have illegal stakes on purpose.

        The bets can be of any kind that the game's reference model covers.
        """
        rng, point, game = self.rng, _point_of(session), reference_in_hand(self._params, self._hand)
        main_kinds = list(game.numbers)[:2]
        has_main_bet = any(key.kind in main_kinds for key in seat.bets)
        kinds = [] if point or has_main_bet else [rng.choice(main_kinds)]
        if len(seat.bets) < BETS_MAX:
            kinds += rng.sample(list(game.numbers), min(2, len(game.numbers)))
        operations: list[AnyOperation] = []
        if self._params.hands and point:  # A match closes most kinds, so it would see few bets.
            kinds.append(rng.choice([_BUY, _LAY, _FIELD]))
        for kind in kinds:
            number, limits = rng.choice(game.numbers[kind]), game.limits(kind)
            if self._params.hands and kind in {_BUY, _LAY} and point and rng.random() < 0.9:
                number = point
            flat = seat.bets.get(BetKey(game.flat_kinds.get(kind, 0), number))
            flat_stake = flat.stake if flat else 0
            spread = 12 * flat_stake or self._params.buy_in // BETS_PER_BUY_IN
            if self._params.hands:
                spread = flat_stake or 2 * limits.minimum
            stakes = [limits.minimum + rng.randint(0, spread) for _ in range(STAKES_DRAWN)]
            legal = [
                each for each in stakes if game.is_legal(kind, number, each, point, flat_stake)
            ]
            if not legal or rng.random() < 0.2:
                legal = [stakes[0], limits.minimum, max(limits.minimum - 1, 1), limits.maximum + 1]
            operations.append(PlaceBet(slot, kind, number, rng.choice(legal)))
        return [*operations, *self._change_a_bet(slot, seat)]

    def _change_a_bet(self, slot: int, seat: Seat) -> Sequence[AnyOperation]:
        """Sometimes return an operation that takes a random bet down, or turns it on or off."""
        if not seat.bets or self.rng.random() >= 0.15:
            return ()
        key = self.rng.choice(list(seat.bets))
        set_working = Working(slot, *key, self.rng.randrange(3))
        return (TakeDown(slot, *key) if self.rng.random() < 0.6 else set_working,)


class ImpatientPlayer(RandomPlayer):
    """Plays like `random`, and goes on betting on the field while its operations are pending."""

    @override
    def next_operations(self, replica: Replica) -> Sequence[AnyOperation]:
        """Return the operations of a random player, or one more bet if that player would wait."""
        if 0 < len(replica.pending) < BETS_MAX:
            return (PlaceBet(0, _FIELD, 0, 5),)
        return super().next_operations(replica)


class CautiousPlayer(RandomPlayer):
    """Plays like `random`, but bets only the minimum on the pass line, so that players tie."""

    @override
    def choose_bets(self, slot: int, session: GameSession, seat: Seat) -> Sequence[AnyOperation]:
        """Return the game's first kind of bet, unless the player has a bet or a point is on."""
        if seat.bets or _point_of(session):
            return ()
        game = reference_in_hand(self._params, self._hand)
        kind = next(iter(game.numbers))
        return (PlaceBet(slot, kind, game.numbers[kind][0], game.limits(kind).minimum),)


class PassivePlayer(RandomPlayer):
    """Bets on the field before each roll, and leaves the rolling to the table's timers."""

    @override
    def next_operations(self, replica: Replica) -> Sequence[AnyOperation]:
        """Return the operations of a random player, except those that bring a roll forward."""
        operations = super().next_operations(replica)
        return [each for each in operations if not isinstance(each, Roll | Ready | PassDice)]

    @override
    def choose_bets(self, slot: int, session: GameSession, seat: Seat) -> Sequence[AnyOperation]:
        """Return a bet on the field, unless the player has one."""
        return () if seat.bets else (PlaceBet(slot, _FIELD, 0, 5),)


def _point_of(session: GameSession) -> int:
    return session.board[POINT] if session.board else 0


class BetsOnlyPlayer(Behavior):
    """Repeatedly places and takes down one bet, and never rolls."""

    @override
    def next_operations(self, replica: Replica) -> Sequence[AnyOperation]:
        """Return the next operation: create a session, sit, or place or take down the bet."""
        if replica.pending or replica.player is None:
            return ()
        game = replica.final.game
        if not game.sessions:
            return (create_session(game.params),)
        session = game.sessions[0]
        if session is None or session.phase >= Phase.CLOSED:
            return ()
        seat = self._seat_in(session)
        if seat is None or seat.riding:
            return (Sit(0),)
        has_bet = _PLACE_SIX in seat.bets
        return (TakeDown(0, *_PLACE_SIX) if has_bet else PlaceBet(0, *_PLACE_SIX, 6),)


class PacedPlayer(BetsOnlyPlayer):
    """A simulated player whose caller decides when it bets and when it rolls.

    Each decision is submitted as its own signed action. The player keeps a pass line bet up,
    because the shooter must have one.
    """

    def is_seated(self, replica: Replica) -> bool:
        """Return True if the player has a seat in the first session."""
        sessions = replica.final.game.sessions
        return bool(sessions) and sessions[0] is not None and self.slot in sessions[0].seat_of

    def bet(self, replica: Replica) -> Sequence[AnyOperation]:
        """Return the player's next bet operation.

        Before a come-out roll, that is a pass line bet if the player has none: 10 chips, or the
        nearest stake that the table allows. Otherwise it is the result of `next_operations`.
        """
        session = replica.final.game.sessions[0] if self.is_seated(replica) else None
        if session is not None and not _point_of(session):
            seat = self._seat_in(session)
            if seat is not None and (_PASS, 0) not in seat.bets:
                game = replica.final.game
                limits = reference_in_hand(game.params, game.clock.hand(game.params)).limits(_PASS)
                return (PlaceBet(0, _PASS, 0, min(max(10, limits.minimum), limits.maximum)),)
        return self.next_operations(replica)

    def roll(self, replica: Replica) -> Sequence[AnyOperation]:
        """Return a roll if the player is the shooter."""
        is_shooter = self.is_seated(replica) and replica.final.game.shooter(0) == self.slot
        return (Roll(0),) if is_shooter else ()


BEHAVIORS: Mapping[str, type[Behavior]] = {
    "random": RandomPlayer,
    "impatient": ImpatientPlayer,
    "cautious": CautiousPlayer,
    "passive": PassivePlayer,
    "bets-only": BetsOnlyPlayer,
    "spectator": Spectator,
}
"""The built-in player behaviors by name.

The reference page describes each behavior with the first paragraph of its class's docstring.
"""


def create_session(params: GameParams) -> CreateSession:
    """Return the operation that starts a session of a table's game."""
    choice = decode_choice(params.rules)
    assert not isinstance(choice, str), choice
    return CreateSession(choice.game)


def operation_of(scripted: ScriptedOperation, params: GameParams) -> AnyOperation:
    """Convert a scenario's scripted operation into an operation on session 0."""
    match scripted.command:
        case "open":
            return create_session(params)
        case "sit":
            return Sit(0)
        case "leave":
            return Leave(0)
        case "bet":
            return PlaceBet(0, scripted.kind, scripted.number, scripted.chips)
        case "take-down":
            return TakeDown(0, scripted.kind, scripted.number)
        case "ready":
            return Ready(0)
        case "roll":
            return Roll(0)
