"""One game on a table: seats, bets, the dice and the timers, by agreed time only (PROTOCOL 12).

The life of a session is `MACHINE`, one literal table. A session holds no rack: what it takes and
gives back is returned as a number of chips, and the state posts it.

Dice. They lie before one seat. Once it has thrown, they are its own to the end of the hand, whether or
not it has a bet yet (R4). Before that who may throw is the first seat from there, clockwise, whose
bets let it throw (R2); if none do, the dice wait where they are. They move on when the hand ends, when
they are passed, when their seat leaves or is too slow (R5). A seat that sits out has them only if all do.

Timers run only while a bet lies on the layout: the betting window from the later of the last
payment and the first bet, the thrower's from when the dice came, a seat's from its last operation.
"""

import enum
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import ClassVar

import msgspec
from msgspec.structs import replace

from consensus.crypto.merkle import MerkleTree
from consensus.encoding import (
    Bytes32,
    DecodeError,
    Record,
    Uint,
    array_head,
    decode_as,
    encode_items,
)
from node.game.packed_vector import greatest, unpack
from node.game.params import GameParams
from node.game.position_cache import Restaked
from node.game.receipts import ReceiptCode
from node.game.rules import Bet, BetKey, Board, GameRules, Refusal
from node.game.seat import Bit, Seat, parse_seat
from node.game.state_machine import StateMachine, Transition, Transitions

NOBODY = -1


class Phase(enum.IntEnum):
    """Where a session stands. Numbers are in its leaf; CLOSING and SETTLING end with the block."""

    OPEN = 1
    """Bets are taken; none lies on the layout, so no timer runs."""
    BETTING = 2
    """Bets are taken, timers run."""
    CLOSING = 3
    """The roll has been called; bets are taken until the block ends (R7)."""
    CLOSED = 4
    """No more bets, no change, no leave: waiting for the dice."""
    SETTLING = 5
    """The dice are known, bets are being paid (R8)."""
    FINISHED = 6
    """Its slot is free."""


# Looked at in every block, and a member of an Enum is found slowly.
_BETTING, _WITHIN_BLOCK = Phase.BETTING, (Phase.CLOSING, Phase.SETTLING)


class SessionEvent(enum.Enum):
    """What happens to a session."""

    BET = "bet"
    EMPTIED = "emptied"
    ROLL = "roll"
    WINDOW_OVER = "window over"
    THROWER_SLOW = "thrower slow"
    DECLINE = "decline"
    BLOCK_END = "block end"
    DICE = "dice"
    PAID = "paid"
    FINISH = "finish"

    # A member is equal to itself alone, and looked up for every roll: Enum's own hash is slow.
    __hash__ = object.__hash__


class SessionEffect(enum.Enum):
    """What a transition asks its session to do."""

    START_TIMERS = "start timers"
    TAKE_DICE = "take dice"
    NOTE_CALLER = "note caller"
    FORGET_CALLER = "forget caller"
    MOVE_DICE = "move dice"
    SKIP_THROWER = "skip thrower"
    MISS_SILENT = "miss silent"
    OPEN_WINDOW = "open window"

    __hash__ = object.__hash__  # as for events


class GuardContext(msgspec.Struct, frozen=True, gc=False):
    """What the guards of a session read: the session, who acts (a seat or NOBODY), when.

    One is made for every event, so it is the cheapest kind of record.
    """

    session: "GameSession"
    seat: int
    time_ms: int
    can_close: bool
    params: GameParams


def guard_dice(moment: GuardContext) -> Refusal | None:
    """The players must have dealt enough to make dice from (PROTOCOL 10)."""
    return None if moment.can_close else Refusal(ReceiptCode.NO_DICE)


def guard_holder(moment: GuardContext) -> Refusal | None:
    """Only the seat that has the dice decides over them."""
    holder = moment.session.holder()
    if holder == moment.seat:
        return None
    return Refusal(ReceiptCode.NOT_THROWER, (moment.session.player_at(holder),))


def guard_willing(moment: GuardContext) -> Refusal | None:
    """R2: who throws has a bet that lets it."""
    return None if moment.session.is_willing(moment.seat) else Refusal(ReceiptCode.NOBODY_THROWS)


def guard_window(moment: GuardContext) -> Refusal | None:
    """R7: the others had time to bet, or said that they need none."""
    session = moment.session
    wait_ms = session.since_ms + moment.params.betting_min_ms - moment.time_ms
    if wait_ms <= 0 or session.all_ready(but=moment.seat):
        return None
    return Refusal(ReceiptCode.TOO_EARLY, (wait_ms,))


def guard_window_over(moment: GuardContext) -> Refusal | None:
    """The betting window has its greatest length."""
    return _due(moment, moment.session.window_over_ms(moment.params))


def guard_thrower_slow(moment: GuardContext) -> Refusal | None:
    """R5: the thrower had its time, and somebody else may throw."""
    return _due(moment, moment.session.thrower_slow_ms(moment.params))


def _due(moment: GuardContext, due_ms: int | None) -> Refusal | None:
    if due_ms is not None and due_ms <= moment.time_ms:
        return None
    next_ms = moment.session.due_ms(moment.params)
    assert next_ms is not None, "a timer runs while bets are taken"
    return Refusal(ReceiptCode.NOT_DUE, (next_ms - moment.time_ms,))


def guard_may_pass(moment: GuardContext) -> Refusal | None:
    """R5: dice are passed only when the game lets them."""
    session = moment.session
    return None if session.rules.may_pass_dice(session.board) else Refusal(ReceiptCode.HAND_GOES_ON)


def guard_company(moment: GuardContext) -> Refusal | None:
    """Somebody else is there to take the dice."""
    other = moment.session.next_seat(moment.seat)
    is_there = other != moment.seat and not moment.session.sits_out(other)
    return None if is_there else Refusal(ReceiptCode.NOBODY_ELSE)


def guard_empty(moment: GuardContext) -> Refusal | None:
    """Nobody is seated; that nothing lies on the layout is the phase."""
    taken, layout = moment.session.occupancy()
    return Refusal(ReceiptCode.NOT_EMPTY, (taken, layout)) if taken else None


_EMPTY_LAYOUT = Refusal(ReceiptCode.NOTHING_LIES)
_NO_TIMER = Refusal(ReceiptCode.NO_TIMER)
_CALLED = Refusal(ReceiptCode.ROLL_CALLED)
_OUT = Refusal(ReceiptCode.NO_MORE_BETS)
_BUSY = Refusal(ReceiptCode.NOT_EMPTY)

_PASS_GUARDS = (guard_holder, guard_may_pass, guard_company)

TABLE: Transitions[Phase, SessionEvent, GuardContext, SessionEffect] = {
    (Phase.OPEN, SessionEvent.BET): Transition(Phase.BETTING, (), (SessionEffect.START_TIMERS,)),
    (Phase.OPEN, SessionEvent.ROLL): _EMPTY_LAYOUT,
    (Phase.OPEN, SessionEvent.WINDOW_OVER): _NO_TIMER,
    (Phase.OPEN, SessionEvent.THROWER_SLOW): _NO_TIMER,
    (Phase.OPEN, SessionEvent.DECLINE): Transition(
        Phase.OPEN, _PASS_GUARDS, (SessionEffect.MOVE_DICE,)
    ),
    (Phase.OPEN, SessionEvent.FINISH): Transition(Phase.FINISHED, (guard_empty,)),
    (Phase.BETTING, SessionEvent.EMPTIED): Transition(Phase.OPEN),
    (Phase.BETTING, SessionEvent.ROLL): Transition(
        Phase.CLOSING,
        (guard_holder, guard_willing, guard_window, guard_dice),
        (SessionEffect.TAKE_DICE, SessionEffect.NOTE_CALLER, SessionEffect.MISS_SILENT),
    ),
    (Phase.BETTING, SessionEvent.WINDOW_OVER): Transition(
        Phase.CLOSING,
        (guard_window_over, guard_dice),
        (SessionEffect.TAKE_DICE, SessionEffect.MISS_SILENT),
    ),
    (Phase.BETTING, SessionEvent.THROWER_SLOW): Transition(
        Phase.BETTING, (guard_thrower_slow,), (SessionEffect.SKIP_THROWER,)
    ),
    (Phase.BETTING, SessionEvent.DECLINE): Transition(
        Phase.BETTING, _PASS_GUARDS, (SessionEffect.MOVE_DICE,)
    ),
    (Phase.BETTING, SessionEvent.FINISH): _BUSY,
    (Phase.CLOSING, SessionEvent.EMPTIED): Transition(
        Phase.OPEN, (), (SessionEffect.FORGET_CALLER,)
    ),
    (Phase.CLOSING, SessionEvent.ROLL): _CALLED,
    (Phase.CLOSING, SessionEvent.WINDOW_OVER): _CALLED,
    (Phase.CLOSING, SessionEvent.THROWER_SLOW): _CALLED,
    (Phase.CLOSING, SessionEvent.DECLINE): _CALLED,
    (Phase.CLOSING, SessionEvent.BLOCK_END): Transition(
        Phase.CLOSED, (), (SessionEffect.FORGET_CALLER,)
    ),
    (Phase.CLOSING, SessionEvent.FINISH): _BUSY,
    (Phase.CLOSED, SessionEvent.ROLL): _OUT,
    (Phase.CLOSED, SessionEvent.WINDOW_OVER): _OUT,
    (Phase.CLOSED, SessionEvent.THROWER_SLOW): _OUT,
    (Phase.CLOSED, SessionEvent.DECLINE): _OUT,
    (Phase.CLOSED, SessionEvent.DICE): Transition(Phase.SETTLING),
    (Phase.CLOSED, SessionEvent.FINISH): _BUSY,
    (Phase.SETTLING, SessionEvent.PAID): Transition(
        Phase.BETTING, (), (SessionEffect.OPEN_WINDOW,)
    ),
    (Phase.SETTLING, SessionEvent.EMPTIED): Transition(
        Phase.OPEN, (), (SessionEffect.OPEN_WINDOW,)
    ),
}
MACHINE = StateMachine(TABLE)


class _SessionLeaf(Record, frozen=True):
    """What the sessions root commits to for one session."""

    game: Uint
    serial: Uint
    creator: Uint
    board: tuple[Uint, ...]
    phase: Uint
    rolls: Uint
    dice: Uint
    since_ms: Uint
    dice_ms: Uint
    active_ms: Uint
    idle_ms: Uint
    seats_root: Bytes32
    held: Bit


_LEAF_HEAD = array_head(len(_SessionLeaf.__struct_fields__))
_ROOT_HEAD = b"\x58\x20"  # 32 bytes follow


class GameSession(msgspec.Struct, gc=False):
    """One game. Lists, the tree and the seats are shared between copies until `own_seat`.

    `touched` holds the seats that this copy made or copied since the seats root was last taken:
    those, and no others, may be written to in place.
    """

    rules: GameRules
    game: int
    serial: int
    """Creation height << 16 | index: names the session for good, while slots are used again."""
    creator: int
    board: Board
    phase: Phase = Phase.OPEN
    rolls: int = 0
    """Rolls settled."""
    dice: int = 0
    """The seat before which the dice lie."""
    held: bool = False
    """Whether that seat has thrown in this hand, and so keeps them."""
    caller: int = NOBODY
    """The seat that called the roll of this block, if one did."""
    since_ms: int = 0
    """Start of the betting window."""
    dice_ms: int = 0
    """When the dice last changed their seat."""
    active_ms: int = 0
    """When the layout last stopped being empty."""
    idle_ms: int = 0
    """When it was opened, or somebody last left."""
    layout: int = 0
    """Chips on it, vig included."""
    seats: list[Seat | None] = []
    seat_of: dict[int, int] = {}
    """Seat of each player here, riding ones included. Replaced, never changed."""
    prizes: int = 0
    """What the bets here could win, each for itself: at least `worst`."""
    known: tuple[int, int] | None = None
    """`exposure` and `worst`, None while nobody asked since the roll."""
    touched: dict[int, None] = {}
    tree: MerkleTree = msgspec.field(default_factory=MerkleTree)
    due_known: bool = False
    due_cache: int | None = None

    @classmethod
    def opened(
        cls, rules: GameRules, game: int, serial: int, creator: int, time_ms: int
    ) -> "GameSession":
        """Return a session with nobody seated."""
        return cls(
            rules,
            game,
            serial,
            creator,
            rules.opening_board(),
            idle_ms=time_ms,
        )

    def copy(self) -> "GameSession":
        """Return a session that may be changed while this one stays as it is.

        Neither may have seats touched since its last `seats_root`.
        """
        assert not self.touched, "copied between two roots"
        twin = replace(self)
        twin.seats = self.seats.copy()
        twin.touched = {}
        return twin

    def snapshot(self) -> "GameSession":
        """Return a session that stays as this one is, whatever is written to this one."""
        twin = replace(self)
        twin.seats = [seat and replace(seat, bets=dict(seat.bets)) for seat in self.seats]
        twin.touched = dict.fromkeys(range(len(self.seats)))
        return twin

    # Events.

    def perform(
        self, step: Transition[Phase, GuardContext, SessionEffect], moment: GuardContext
    ) -> None:
        """Do what a transition of the table says."""
        self.phase = step.target
        for effect in step.effects:
            self._PERFORM[effect](self, moment)

    def _start_timers(self, moment: GuardContext) -> None:
        self.since_ms = self.active_ms = moment.time_ms

    def _take_dice(self, moment: GuardContext) -> None:
        holder = self.holder()
        if holder != NOBODY:
            self._give_dice(holder, moment.time_ms)
            self.held = self.is_willing(holder)

    def _note_caller(self, moment: GuardContext) -> None:
        self.caller = moment.seat

    def _forget_caller(self, _moment: GuardContext) -> None:
        self.caller = NOBODY

    def _move_dice(self, moment: GuardContext) -> None:
        self._give_dice(self.next_seat(self.holder()), moment.time_ms)

    def _skip_thrower(self, moment: GuardContext) -> None:
        """Let the next seat throw; who had the dice sits out, whatever else it did meanwhile.

        If somebody is there who said something lately, those who did not are passed over.
        """
        slow = self.holder()
        self.own_seat(slow).out = True
        silent = self._silent(moment.time_ms - moment.params.thrower_ms // 2)
        if len(silent) < sum(
            seat is not None and not (seat.out or seat.riding) for seat in self.seats
        ):
            self._miss(silent)
        self._give_dice(self.next_seat(slow), moment.time_ms)

    def _miss_silent(self, moment: GuardContext) -> None:
        """Let those sit out who said nothing in this window, nor for as long as a thrower has."""
        self._miss(self._silent(min(self.since_ms - 1, moment.time_ms - moment.params.thrower_ms)))

    def _silent(self, heard_ms: int) -> Sequence[int]:
        """Return the seats that are there and said nothing after that; who is ready needs not."""
        return [
            index
            for index, seat in enumerate(self.seats)
            if seat is not None
            and seat.last_ms <= heard_ms
            and not (seat.out or seat.ready or seat.riding)
        ]

    def _miss(self, silent: Sequence[int]) -> None:
        for index in silent:
            self.own_seat(index).out = True

    def _give_dice(self, index: int, time_ms: int) -> None:
        if index != self.dice:
            self.dice, self.dice_ms, self.held = index, time_ms, False

    def _open_window(self, moment: GuardContext) -> None:
        """Start betting for the next roll: nobody is ready, and vacated seats are free (R7)."""
        self.since_ms = moment.time_ms
        for index, seat in enumerate(self.seats):
            if seat is None:
                continue
            if seat.ready:
                self.own_seat(index).ready = False
            if seat.riding:
                self.free_if_done(index)

    _PERFORM: ClassVar[Mapping[SessionEffect, Callable[["GameSession", GuardContext], None]]] = {
        SessionEffect.START_TIMERS: _start_timers,
        SessionEffect.TAKE_DICE: _take_dice,
        SessionEffect.NOTE_CALLER: _note_caller,
        SessionEffect.FORGET_CALLER: _forget_caller,
        SessionEffect.MOVE_DICE: _move_dice,
        SessionEffect.SKIP_THROWER: _skip_thrower,
        SessionEffect.MISS_SILENT: _miss_silent,
        SessionEffect.OPEN_WINDOW: _open_window,
    }

    # Seats.

    def own_seat(self, index: int) -> Seat:
        """Return a seat to write to, a copy of it if another session may share it."""
        seat = self.seats[index]
        assert seat is not None, f"seat {index} is free"
        if index not in self.touched:
            self.touched[index] = None
            seat = replace(seat)
            seat.bets = seat.bets.copy()
            self.seats[index] = seat
        return seat

    def sit(self, player: int, time_ms: int) -> int:
        """Give a player the seat where their bets ride, or the lowest free one; return it."""
        index = self.seat_of.get(player)
        if index is not None:
            seat = self.own_seat(index)
            seat.riding, seat.out, seat.last_ms = False, False, time_ms
        else:
            index = self.seats.index(None) if None in self.seats else len(self.seats)
            if index == len(self.seats):
                self.seats.append(None)
            self.seats[index] = Seat(player, time_ms, bets={})
            self.touched[index] = None
            self.seat_of = {**self.seat_of, player: index}
        return index

    def vacate(self, index: int, time_ms: int) -> list[Bet]:
        """Let the player of a seat leave (R30); return the bets that go back to the rack.

        Contract bets ride on; the dice go to the next seat (R5).
        """
        seat = self.own_seat(index)
        if self.dice == index:
            self._give_dice(self.next_seat(index), time_ms)
            self.held = False
        free = [key for key in seat.bets if not self.rules.is_contract(self.board, key)]
        back = [self.remove(seat, key) for key in free]
        seat.riding, seat.ready, seat.out = True, False, False
        self.idle_ms = time_ms
        self.free_if_done(index)
        return back

    def free_if_done(self, index: int) -> None:
        """Free a seat whose player left and whose last bet is gone."""
        seat = self.seats[index]
        if seat is not None and seat.riding and not seat.bets:
            self.seats[index] = None
            self.touched[index] = None
            self.seat_of = {p: i for p, i in self.seat_of.items() if i != index}

    def player_at(self, index: int) -> int:
        """Return the player of a taken seat."""
        seat = self.seats[index]
        assert seat is not None, f"seat {index} is free"
        return seat.player

    def is_seated(self, index: int) -> bool:
        """Say whether somebody sits there who has not left."""
        seat = self.seats[index]
        return seat is not None and not seat.riding

    def sits_out(self, index: int) -> bool:
        """Say whether nobody waits for who sits there (PROTOCOL 12.4)."""
        seat = self.seats[index]
        return seat is not None and seat.out

    def is_willing(self, index: int) -> bool:
        """Say whether the seat may throw with the bets it has (R2)."""
        seat = self.seats[index]
        return seat is not None and not seat.riding and self.rules.may_throw(self.board, seat.bets)

    def occupancy(self) -> tuple[int, int]:
        """Return how many seats are taken and how many chips lie on the layout."""
        return sum(seat is not None for seat in self.seats), self.layout

    def all_ready(self, but: int) -> bool:
        """Say whether every seated player but one has said that they need no more time."""
        return all(
            seat is None or seat.riding or seat.ready or index == but
            for index, seat in enumerate(self.seats)
        )

    # Dice.

    def holder(self) -> int:
        """Return the seat that has the dice: who threw last in this hand, or the first willing one.

        If nobody from there on is willing, the first seated one is offered them; NOBODY if none is.
        Who sits out comes behind all others.
        """
        dice, seats = self.dice, self.seats
        may_throw, board = self.rules.may_throw, self.board
        seat = seats[dice] if dice < len(seats) else None
        is_there = seat is not None and not (seat.riding or seat.out)
        if seat is not None and is_there and (self.held or may_throw(board, seat.bets)):
            return dice  # nearly always: who has the dice throws them
        found, best = NOBODY, (False, False)
        for index in (*range(dice, len(seats)), *range(min(dice, len(seats)))):
            seat = seats[index]
            if seat is None or seat.riding:
                continue
            claim = not seat.out, may_throw(board, seat.bets)
            if found == NOBODY or claim > best:
                found, best = index, claim
        return found

    def is_thrown(self) -> bool:
        """Say whether somebody throws: a session of riding bets alone is thrown by its timer."""
        return self.dice < len(self.seats) and self.is_seated(self.dice)

    def end_hand(self, time_ms: int) -> None:
        """Give the dice to the next seat (R4)."""
        self._give_dice(self.next_seat(self.dice), time_ms)
        self.held = False

    def next_seat(self, index: int) -> int:
        """Return the next seat clockwise that is there, else one that sits out, else `index` itself."""
        order: tuple[int, ...] = (*range(index + 1, len(self.seats)), *range(index))
        seated = [other for other in order if self.is_seated(other)]
        there = [other for other in seated if not self.sits_out(other)]
        return (there or seated or [index])[0]

    # Bets.

    @property
    def exposure(self) -> int:
        """What each outcome asks of the bank, all bets together, packed (see `lanes`)."""
        return (self.known or self._count_exposure())[0]

    @property
    def worst(self) -> int:
        """The most that an outcome asks, at least 0."""
        return (self.known or self._count_exposure())[1]

    def asked(self, key: BetKey, working: int, stake: int) -> int:
        """Return what so many chips on a bet ask of the bank, packed; negative for fewer chips.

        What the bank would win counts if the bet is a contract: any other may be gone by then.
        """
        one = self.rules.exposure(self.board, key, working)
        packed = one.packed if self.rules.is_contract(self.board, key) else one.alone
        return stake // one.unit * packed

    def reserved_by(self, index: int) -> int:
        """Return what the bets of a seat could win beyond the chips on them, each for itself."""
        seat = self.seats[index]
        assert seat is not None, f"seat {index} is free"
        if seat.reserved is None:
            seat.reserved = sum(self.beyond(key, bet.stake) for key, bet in seat.bets.items())
        return seat.reserved

    def beyond(self, key: BetKey, stake: int) -> int:
        """Return how much more than its own chips a bet of this stake could win."""
        return max(self.rules.prize(key, stake) - stake, 0)

    def remove(self, seat: Seat, key: BetKey) -> Bet:
        """Take a whole bet of an own seat off the layout; the caller gives its chips back."""
        bet = seat.bets.pop(key)
        seat.position = seat.reserved = None
        if self.known is not None:
            self.set_exposure(self.exposure + self.asked(key, bet.working, -bet.stake))
        self.prizes -= self.rules.prize(key, bet.stake)
        self.layout -= bet.stake + bet.vig
        return bet

    def restaked(self, seat: Seat, change: Restaked) -> int:
        """Return the exposure with more or fewer chips on a bet of a seat."""
        exposure = self.exposure
        for key in change.gone or (change.key,):
            bet = seat.bets.get(key) or Bet(0, 0)
            exposure += self.asked(key, bet.working, change.stake - bet.stake)
        return exposure

    def exposure_after_working_call(self, key: BetKey, bet: Bet, working: int) -> int:
        """Return the exposure with a bet called on, off, or as the rules say."""
        before, after = (self.asked(key, call, bet.stake) for call in (bet.working, working))
        return self.exposure + after - before

    def worst_of(self, exposure: int) -> int:
        """Return the most that an outcome asks with this exposure, at least 0."""
        return max(greatest(exposure, len(self.rules.outcome_names)), 0)

    def set_exposure(self, exposure: int) -> tuple[int, int]:
        """Replace what each outcome asks of the bank; return it with the worst of it."""
        self.known = known = exposure, self.worst_of(exposure)
        return known

    def count_layout(self) -> None:
        """Compute layout and prizes from the bets themselves."""
        bets = [item for seat in self.seats if seat is not None for item in seat.bets.items()]
        self.layout = sum(bet.stake + bet.vig for _, bet in bets)
        self.prizes = sum(self.rules.prize(key, bet.stake) for key, bet in bets)

    def _count_exposure(self) -> tuple[int, int]:
        """Compute the exposure from the bets themselves."""
        stakes: dict[tuple[BetKey, int], int] = {}
        for seat in self.seats:
            for key, bet in () if seat is None else seat.bets.items():
                name = key, bet.working
                stakes[name] = stakes.get(name, 0) + bet.stake
        return self.set_exposure(
            sum(self.asked(key, working, stake) for (key, working), stake in stakes.items())
        )

    def to_return(
        self, won: Iterable[tuple[int, BetKey]], before: "GameSession"
    ) -> tuple[int, BetKey] | None:
        """Return the newest of these bets, by seat and key, that the worst outcome pays, or None.

        A win that stays up is as new as any other of the roll, so `before` it tells their age.
        """
        exposure = unpack(self.exposure, len(self.rules.outcome_names))
        outcome = exposure.index(max(exposure))
        newest = None
        for index, key in won:
            seat = self.seats[index]
            bet = None if seat is None else seat.bets.get(key)
            if bet is None or self.rules.is_contract(self.board, key):
                continue
            if self.rules.exposure(self.board, key, bet.working).per_unit[outcome] > 0:
                old = before.seats[index]
                age = old.bets[key].id if old is not None and key in old.bets else bet.id
                newest = max(newest or (0, 0, key), (age, index, key))
        return None if newest is None else newest[1:]

    def call_off(self) -> list[tuple[int, BetKey, Bet]]:
        """Take every bet off the layout without asking the rules; return each with its player."""
        back = []
        for index, seat in enumerate(self.seats):
            if seat is not None and seat.bets:
                back += [(seat.player, key, bet) for key, bet in sorted(seat.bets.items())]
                own = self.own_seat(index)
                own.bets, own.position, own.reserved = {}, None, None
        self.board, self.known = self.rules.opening_board(), (0, 0)
        self.layout = self.prizes = 0
        return back

    # Timers.

    def window_over_ms(self, params: GameParams) -> int | None:
        """Return when the dice are thrown without being asked for, None while no timer runs."""
        return self.since_ms + params.betting_max_ms if self.phase == _BETTING else None

    def thrower_slow_ms(self, params: GameParams) -> int | None:
        """Return when the dice go on, None if nobody else would throw them."""
        if self.phase != _BETTING:
            return None
        willing = [
            index
            for index, seat in enumerate(self.seats)
            if seat
            and not (seat.out or seat.riding)
            and self.rules.may_throw(self.board, seat.bets)
        ]
        if not willing or willing == [self.holder()]:
            return None
        return max(self.since_ms, self.dice_ms) + params.thrower_ms

    def _absent_ms(self, last_ms: int, params: GameParams) -> int:
        """Return when a player counts as absent whose last operation was then."""
        return max(last_ms, self.active_ms) + params.absent_ms

    def _first_absent_ms(self, params: GameParams) -> int | None:
        """Return when the first of the seated counts as absent if nobody does anything."""
        last_ms = [seat.last_ms for seat in self.seats if seat is not None and not seat.riding]
        return self._absent_ms(min(last_ms), params) if last_ms else None

    def absent(self, time_ms: int, params: GameParams) -> tuple[int, ...]:
        """Return the seats whose players are absent at this time, lowest first."""
        if self.phase != Phase.BETTING:
            return ()
        return tuple(
            index
            for index, seat in enumerate(self.seats)
            if seat is not None
            and not seat.riding
            and self._absent_ms(seat.last_ms, params) <= time_ms
        )

    def due_ms(self, params: GameParams) -> int | None:
        """Return the agreed time of the next timer, None while none runs."""
        if not self.due_known:
            self.due_known, self.due_cache = True, self._find_due_ms(params)
        return self.due_cache

    def _find_due_ms(self, params: GameParams) -> int | None:
        due = self.window_over_ms(params)
        if due is None:
            return None
        slow = self.thrower_slow_ms(params)
        if slow is not None and slow < due:
            due = slow
        absent = self._first_absent_ms(params)
        return due if absent is None else min(due, absent)

    def due_diceless_ms(self, time_ms: int, params: GameParams) -> int | None:
        """Return the same if no roll can be called: absent seats leave, and a slow thrower's dice go on.

        The latter only while the window is not over at `time_ms`.
        """
        over_ms = self.window_over_ms(params)
        if over_ms is None:
            return None
        absent_ms, slow_ms = self._first_absent_ms(params), self.thrower_slow_ms(params)
        if slow_ms is None or max(slow_ms, time_ms) >= over_ms:
            return absent_ms
        return slow_ms if absent_ms is None else min(absent_ms, slow_ms)

    def is_idle(self, time_ms: int, params: GameParams) -> bool:
        """Say whether nothing lies here and nobody did anything for the time of an absent seat."""
        last = max((seat.last_ms for seat in self.seats if seat is not None), default=0)
        return self.phase == Phase.OPEN and max(last, self.idle_ms) + params.absent_ms <= time_ms

    # Roots.

    def leaf(self) -> bytes:
        """Return what the sessions root commits to: a `_SessionLeaf`."""
        assert self.phase not in _WITHIN_BLOCK, self.phase
        if self.touched:
            self.tree = self.tree.changed(
                {at: seat.leaf() if (seat := self.seats[at]) else b"" for at in self.touched}
            )
            self.touched = {}
        return b"".join(
            (
                _LEAF_HEAD,
                encode_items(self.game, self.serial, self.creator),
                array_head(len(self.board)),
                encode_items(*self.board, self.phase, self.rolls, self.dice),
                encode_items(self.since_ms, self.dice_ms, self.active_ms, self.idle_ms),
                _ROOT_HEAD,
                self.tree.root(),
                encode_items(self.held),
            )
        )

    def seat_leaves(self) -> tuple[bytes, ...]:
        """Return the leaves under the seats root; a free seat's is empty."""
        return tuple(b"" if seat is None else seat.leaf() for seat in self.seats)


def seats_root_of(leaf: bytes) -> bytes:
    """Return the root that a session's leaf holds over its seats; raises `DecodeError`."""
    return decode_as(leaf, _SessionLeaf).seats_root


def parse_session(
    rules: Mapping[int, GameRules], leaf: bytes, seats: Sequence[bytes]
) -> GameSession:
    """Return the session of its leaf and the leaves of its seats; raises `DecodeError`.

    Only the form is checked here: the leaves are under roots that somebody certified.
    """
    fields = decode_as(leaf, _SessionLeaf)
    if fields.game not in rules or not Phase.OPEN <= fields.phase <= Phase.CLOSED:
        raise DecodeError(f"session of game {fields.game} in phase {fields.phase}")
    session = GameSession(
        rules[fields.game],
        fields.game,
        fields.serial,
        fields.creator,
        fields.board,
        Phase(fields.phase),
        fields.rolls,
        fields.dice,
        bool(fields.held),
        NOBODY,
        fields.since_ms,
        fields.dice_ms,
        fields.active_ms,
        fields.idle_ms,
        seats=[parse_seat(seat) for seat in seats],
        tree=MerkleTree(seats),
    )
    session.seat_of = {
        seat.player: index for index, seat in enumerate(session.seats) if seat is not None
    }
    session.count_layout()
    return session
