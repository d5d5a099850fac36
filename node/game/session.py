"""One session at a table: its seats, bets, shooter and timers (PROTOCOL 12).

The transition table `TRANSITIONS` defines a session's life cycle. A session does not hold stacks.
It reports chip movements to `GameState`, which records them in the ledger.

One seat has the dice. After rolling once, that seat keeps them until the hand ends, even while it
has no bet (R4). Until its first roll, the shooter is the first seat that has a qualifying bet,
counting clockwise from the seat with the dice (R2). If no seat qualifies, the dice stay where they
are. They move on when the hand ends, or when the shooter passes them or leaves (R5). A player who
is sitting out gets the dice only if all players are sitting out. In a match, the shooter needs
no bet, and is chosen before betting opens (R33).

Timers use block time, and run only while the session `needs_roll` and the table is not paused:

- The betting window starts at the last payout, the first bet or the end of a pause, whichever is
  latest. When it is over, the dice are rolled automatically.
- A player's absence timer starts at their last operation.
"""

import enum
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, TypeAlias

import msgspec
from msgspec.structs import asdict, replace

from consensus.crypto.merkle import MerkleTree
from consensus.encoding import INT_MAX, Bytes32, DecodeError, Record, Uint, decode_as, encode_values
from node.game.craps.match import deciding_totals, session_rules
from node.game.options import Bit
from node.game.packed_vector import max_entry, unpack
from node.game.params import PLAYERS_MAX, GameParams
from node.game.receipts import ReceiptCode
from node.game.rules import NO_BET, Bet, BetKey, Board, GameRules, Refusal
from node.game.seat import Seat, parse_seat
from node.game.seat_sets import NOBODY, SeatSet, SeatSets, ascending, first_from, without
from node.game.state_machine import StateMachine, Transition, Transitions

SHORT_WINDOW_MS = 3_000
"""The shortened time to bet for a player who is sitting out or has asked not to be waited for.

It is enough to see the payout and tap a bet (PROTOCOL 12.4). If the table's `betting_min_ms` is
shorter, that applies instead.
"""
COUNTDOWN_MS = 5_000
"""The time to bet before a quick roll (R33), unless the table's `betting_min_ms` is shorter."""
QUICK_ROLL_MS = 3_000
"""The shooter's time to make a quick roll after the countdown, before it is made automatically."""
PLAYERS_PER_SECOND = 100
"""A betting window lasts at least one second for every so many seated players (PROTOCOL 12.4).

That is about as many as a slow host serves. A party has fewer players, so its timers never change.
"""
CROWD_MS_MAX = 30_000
"""The longest time to bet that a crowd gets, and so the longest that invented phones can cause.

A match's first window can start again once for each of these seconds.
"""


class Phase(enum.IntEnum):
    """The phase of a session, as stored in its Merkle leaf.

    CLOSING and SETTLING occur only while a block is being executed.
    """

    OPEN = 1
    """Betting is open, but a roll would decide nothing, so no timers run."""
    BETTING = 2
    """Betting is open, a roll is needed, and the timers run."""
    CLOSING = 3
    """The roll has been requested. Bets are still accepted until the end of this block (R7)."""
    CLOSED = 4
    """Waiting for the dice. Players cannot bet, change bets or leave."""
    SETTLING = 5
    """The dice are known and bets are being paid (R8)."""
    FINISHED = 6
    """The session has ended and its slot is free."""


class SessionEvent(enum.StrEnum):
    """An event that drives a session's state machine. A string hashes faster (`bench.game`)."""

    BET = "bet"
    EMPTIED = "emptied"
    ROLL = "roll"
    WINDOW_OVER = "window over"
    DECLINE = "decline"
    BLOCK_END = "block end"
    DICE = "dice"
    PAID = "paid"
    FINISH = "finish"


SessionEffect: TypeAlias = Callable[["GameSession", "GuardContext"], None]
"""A method of `GameSession` that is performed as part of a phase transition."""


class GuardContext(msgspec.Struct, frozen=True, gc=False):
    """The input to the conditions and actions of a session's state machine.

    `seat` is the seat that caused the event, or NOBODY.
    """

    session: GameSession
    seat: int
    time_ms: int
    can_close: bool
    params: GameParams


def guard_dice_ready(context: GuardContext) -> Refusal | None:
    """Refuse to roll until validators have dealt enough secrets for dice (PROTOCOL 11.3)."""
    return None if context.can_close else Refusal(ReceiptCode.NO_DICE)


def guard_is_shooter(context: GuardContext) -> Refusal | None:
    """Refuse the event unless the acting seat is the shooter."""
    shooter = context.session.shooter_seat()
    if shooter == context.seat:
        return None
    return Refusal(ReceiptCode.NOT_SHOOTER, (context.session.player_at(shooter),))


def guard_qualifying_bet(context: GuardContext) -> Refusal | None:
    """Refuse the roll unless the shooter has a qualifying bet (R2)."""
    return (
        None if context.session.can_shoot(context.seat) else Refusal(ReceiptCode.SHOOTER_NEEDS_BET)
    )


def guard_min_betting_time(context: GuardContext) -> Refusal | None:
    """Refuse the roll until the other players have had time to bet, or are all ready (R7)."""
    session = context.session
    if session.is_everyone_ready(context.seat):
        return None
    wait_ms = session.roll_allowed_ms(context.seat, context.params) - context.time_ms
    return Refusal(ReceiptCode.TOO_EARLY, (wait_ms,)) if wait_ms > 0 else None


def guard_window_over(context: GuardContext) -> Refusal | None:
    """Refuse the automatic roll until the maximum betting time is over."""
    over_ms = context.session.window_over_ms(context.params)
    assert over_ms is not None, "the betting window is open in the BETTING phase"
    wait_ms = over_ms - context.time_ms
    return Refusal(ReceiptCode.NOT_DUE, (wait_ms,)) if wait_ms > 0 else None


def guard_may_pass(context: GuardContext) -> Refusal | None:
    """Refuse to pass the dice unless the game's rules allow it now (R5)."""
    session = context.session
    return (
        None
        if session.rules.may_pass_dice(session.board)
        else Refusal(ReceiptCode.CANNOT_PASS_DICE)
    )


def guard_other_player(context: GuardContext) -> Refusal | None:
    """Refuse to pass the dice unless another player is seated and not sitting out."""
    other = context.session.next_seat(context.seat)
    is_active = other != context.seat and not context.session.sits_out(other)
    return None if is_active else Refusal(ReceiptCode.NO_OTHER_SHOOTER)


def guard_empty(context: GuardContext) -> Refusal | None:
    """Refuse to end the session while a seat is taken.

    Bets need no check, because this guard runs only in the phase OPEN, which has no bets.
    """
    taken, layout = context.session.occupancy()
    return Refusal(ReceiptCode.NOT_EMPTY, (taken, layout)) if taken else None


class BetChange(msgspec.Struct, frozen=True, gc=False):
    """A change of one bet, and what it adds to each running total. Amounts can be negative.

    Attributes:
        old: The bet before the change, or `NO_BET`.
        new: The bet after the change, or `NO_BET`.
        chips: Added to the chips on the layout, including vig.
        prize: Added to the bet's largest possible win.
        reserve: Added to the part of that win which exceeds the stake (R29).
    """

    key: BetKey
    old: Bet
    new: Bet
    chips: int
    prize: int
    reserve: int


class _SessionLeaf(Record, frozen=True):
    """The fields of one session's leaf in the sessions Merkle tree."""

    game: Uint
    serial: Uint
    creator: Uint
    board: tuple[Uint, ...]
    phase: Uint
    rolls: Uint
    dice: Uint
    since_ms: Uint
    active_ms: Uint
    idle_ms: Uint
    seats_root: Bytes32
    held: Bit
    crowd_ms: Uint
    is_quick: Bit


class GameSession(msgspec.Struct, gc=False):
    """The state of one session: its phase, board, seats and timers.

    Seats are copy-on-write: copies of a session share them until `writable_seat` is called.
    `touched` lists the seats that this copy has created or copied since `leaf` last encoded the
    session. Only those seats may be modified in place.
    """

    rules: GameRules
    game: int
    serial: int
    """The session's unique id, which is the `ordinal` of the operation that created it.

    The session's index at the table cannot serve as an id, because later sessions reuse it.
    """
    creator: int
    board: Board
    is_match: bool = False
    """True at a table that plays a match. Like `rules`, it follows from the table's parameters."""
    is_quick: bool = False
    """True if the next roll of a match is quick, and so waits for nobody (R33)."""
    phase: Phase = Phase.OPEN
    rolls: int = 0
    """The number of settled rolls."""
    dice: int = 0
    """The index of the seat that has the dice."""
    held: bool = False
    """True if the shooter keeps the dice even when they no longer have a qualifying bet.

    A qualifying bet is one that the game's rules require of a shooter. At each roll, the flag is
    set to whether the shooter has one. It is cleared when the dice move on.
    """
    caller: int = NOBODY
    """The seat that requested the roll in the current block, or NOBODY."""
    since_ms: int = 0
    """The block time at which the current betting window started."""
    crowd_ms: int = 0
    """The least length of this betting window, for the most players that were seated during it."""
    active_ms: int = 0
    """The block time at which the absence timers of all seats last started."""
    idle_ms: int = 0
    """The block time at which a player last left, or at which the session opened if nobody has."""
    layout: int = 0
    """The total chips on the layout, including vig."""
    seats: list[Seat | None] = []
    seat_of: dict[int, int] = {}
    """Each player's seat index, including players who have left but still have undecided bets."""
    players: int = 0
    """The keys of `seat_of` as a bit set, to count the players of several sessions together."""
    prizes: int = 0
    """The sum of each bet's largest possible win.

    It is an upper bound on `worst_case`, the most that the next roll can cost the bank.
    """
    exposure_cache: tuple[int, int] | None = None
    """Cached `exposure` and `worst_case`, or None if not computed since the last roll."""
    touched: dict[int, None] = {}
    tree: MerkleTree = msgspec.field(default_factory=MerkleTree)
    _sets: SeatSets = msgspec.field(default_factory=SeatSets)
    _stale: dict[int, int] = {}
    """The seats for which `_sets` may be out of date, each with its `last_ms` in those sets."""

    @classmethod
    def create(
        cls, rules: GameRules, game: int, serial: int, creator: int, time_ms: int
    ) -> GameSession:
        """Create a new session with no seated players."""
        return cls(
            rules,
            game,
            serial,
            creator,
            rules.opening_board(),
            idle_ms=time_ms,
        )

    def copy(self) -> GameSession:
        """Return a copy-on-write copy that can be modified without affecting this session.

        The copy's `touched` starts empty, so its `leaf` lacks the seat changes that this session's
        `leaf` has not encoded yet.
        """
        return replace(
            self,
            seats=self.seats.copy(),
            seat_of=self.seat_of.copy(),
            touched={},
            _sets=self._sets.copy(),
            _stale=self._stale.copy(),
        )

    # Events.

    def perform(
        self, transition: Transition[Phase, GuardContext, SessionEffect], context: GuardContext
    ) -> None:
        """Enter the transition's target phase and perform its effects in order."""
        self.phase = transition.target
        for effect in transition.effects:
            effect(self, context)

    def start_timers(self, context: GuardContext) -> None:
        """Start the betting window and the absence timers."""
        self.since_ms = self.active_ms = context.time_ms
        self.crowd_ms = self._time_for_crowd_ms()

    def call_roll(self, context: GuardContext) -> None:
        """Give the dice to the shooter, and let the players who have missed this roll sit out.

        A shooter who has a qualifying bet now keeps the dice after it has won or lost (R4).
        """
        holder, shooter = self.dice if self.held else NOBODY, self.shooter_seat()
        if shooter != NOBODY:
            self._give_dice(shooter)
            self.held = self.can_shoot(shooter)
        if self.is_quick:
            self.active_ms = context.time_ms  # It requires nobody to act, so nobody is absent.
        else:
            self._sit_out_idle(context, holder if holder == shooter else NOBODY)

    def set_caller(self, context: GuardContext) -> None:
        """Record which seat has requested the roll in this block."""
        self.caller = context.seat

    def clear_caller(self, _context: GuardContext) -> None:
        """Reset the record of which seat has requested the roll."""
        self.caller = NOBODY

    def move_dice(self, _context: GuardContext) -> None:
        """Pass the dice from the shooter to the next seat (R5)."""
        self._give_dice(self.next_seat(self.shooter_seat()))

    def _sit_out_idle(self, context: GuardContext, holder: int) -> None:
        """Mark the players who did nothing in this betting window as sitting out (R5, R33).

        A player who `stays_ready` is exempt, and so is one who has a bet in a match.

        Args:
            context: That of the roll's call.
            holder: The shooter if they also made the last roll, or else NOBODY. Outside a match,
                they sit out for leaving a roll to the timer. A new shooter does not, because a
                rival may have handed over the dice at the last moment.
        """
        had_time_to_roll = not self.crowd_ms or self.crowd_ms < context.params.betting_max_ms
        has_missed_roll = holder != NOBODY and self.held and self.caller == NOBODY
        if has_missed_roll and had_time_to_roll and not self.is_match:
            self.writable_seat(holder).sitting_out = True
        sets = self.sets
        if not (awaited := without(sets.active & ~sets.ready, self.caller)):
            return
        if not (idle := awaited & ~sets.last_active(self.since_ms, INT_MAX)):
            return
        exempt = without(idle & sets.stays_ready, holder)
        if self.is_match:
            exempt |= idle & sets.with_bets
        for index in ascending(idle & ~exempt):
            self.writable_seat(index).sitting_out = True
        for index in ascending(exempt & sets.with_bets):
            self.writable_seat(index).last_ms = context.time_ms  # Watching bets is not absence.

    def _give_dice(self, index: int) -> None:
        if index != self.dice:
            self.dice, self.held = index, False

    def open_window(self, context: GuardContext) -> None:
        """Start the next betting window: clear the ready flags and free vacated seats (R7)."""
        self.since_ms, self.crowd_ms = context.time_ms, self._time_for_crowd_ms()
        for index, seat in enumerate(self.seats):
            if seat is None:
                continue
            if seat.ready:
                self.writable_seat(index).ready = False
            if seat.riding:
                self.free_if_done(index)
        self.skip_idle_shooter()

    def skip_idle_shooter(self) -> None:
        """In a match, move the dice on to the first player who is not sitting out (R33).

        Other games need no such step, because `shooter_seat` skips those players.
        """
        if self.is_match and (active := self.sets.active):
            self._give_dice(first_from(active, self.dice))

    # Seats.

    @property
    def sets(self) -> SeatSets:
        """The seats grouped by their properties. Reading it costs only what has changed."""
        if self._stale:
            for index, last_ms in self._stale.items():
                self._sets.remove(index, last_ms)
                if (seat := self.seats[index]) is not None:
                    self._sets.add(index, seat, is_eligible=self.can_shoot(index))
            self._stale = {}
        return self._sets

    def writable_seat(self, index: int) -> Seat:
        """Return a seat for modification, copying it first if another session may share it.

        Every change of a seat starts here, and must be complete before `sets` is read again.
        """
        seat = self.seats[index]
        assert seat is not None, f"seat {index} is free"
        self._stale.setdefault(index, seat.last_ms)
        if index not in self.touched:
            self.touched[index] = None
            seat = self.seats[index] = replace(seat, bets=seat.bets.copy())
        return seat

    def sit(self, player: int, time_ms: int) -> int:
        """Seat a player and return the seat index.

        A player who left a seat that still has undecided bets gets that seat back. Any other player
        gets the lowest free seat.
        """
        index = self.seat_of.get(player)
        if index is None:
            index = first_from(~self.sets.taken, 0)
            self._occupy(index, Seat(player, time_ms))
        seat = self.writable_seat(index)
        seat.riding, seat.sitting_out, seat.last_ms = False, False, time_ms
        if self.phase == Phase.BETTING and (crowd_ms := self._time_for_crowd_ms()) > self.crowd_ms:
            self.crowd_ms = crowd_ms
            if self.awaits_arrivals():  # A full lobby takes longer to sit down than to bet.
                self.since_ms = time_ms
        return index

    def _occupy(self, index: int, seat: Seat) -> None:
        """Put `seat` at a free index, or append it if `index` is the number of seats."""
        self.seats[index : index + 1] = [seat]
        self.seat_of[seat.player] = index
        self.players |= 1 << seat.player
        self._stale[index] = seat.last_ms

    def hand_over(self, old: int, new: int, time_ms: int) -> None:
        """Give the seat of player `old` to player `new`, with its bets and any dice.

        That counts as activity, or else the time without a phone could cost the seat at once.
        """
        index = self.seat_of[new] = self.seat_of.pop(old)
        self.players ^= 1 << old | 1 << new
        seat = self.writable_seat(index)
        seat.player, seat.earlier = new, (*seat.earlier, old)
        seat.sitting_out, seat.last_ms = False, time_ms

    def holder_of(self, player: int) -> int:
        """Return the player to whom the seat of `player` has been handed over, or else `player`."""
        if player in self.seat_of:
            return player
        return next((s.player for s in self.seats if s and player in s.earlier), player)

    def restore_seats(self, seats: Sequence[Seat | None]) -> None:
        """Give a session without seats these decoded ones, and add their bets to its totals."""
        self.seats = [None] * len(seats)
        for index, seat in enumerate(seats):
            if seat is not None:
                self._occupy(index, seat)
                for change in self.price_bets(seat):
                    self.layout += change.chips
                    self.prizes += change.prize

    def vacate(self, index: int, time_ms: int) -> None:
        """Remove a seat's player from the session. The seat's bets stay up (R30).

        If the seat has the dice, they go to the next seat (R5).
        """
        if self.dice == index:
            self.end_hand()
        seat = self.writable_seat(index)
        seat.riding, seat.ready, seat.stays_ready, seat.sitting_out = True, False, False, False
        self.idle_ms = time_ms
        self.free_if_done(index)

    def free_if_done(self, index: int) -> None:
        """Free the seat if its player has left and it has no bets."""
        seat = self.seats[index]
        if seat is not None and seat.riding and not seat.bets:
            self.writable_seat(index)
            self.seats[index] = None
            del self.seat_of[seat.player]
            self.players ^= 1 << seat.player

    def player_at(self, index: int) -> int:
        """Return the player in an occupied seat."""
        seat = self.seats[index]
        assert seat is not None, f"seat {index} is free"
        return seat.player

    def is_seated(self, index: int) -> bool:
        """Return True if the seat has a player who has not left the session."""
        seat = self.seats[index]
        return seat is not None and not seat.riding

    def seated_at(self, player: int) -> int | None:
        """Return a player's seat index, or None if they have no seat or have left it."""
        index = self.seat_of.get(player)
        return index if index is not None and self.is_seated(index) else None

    def sits_out(self, index: int) -> bool:
        """Return True if the seat's player is sitting out (PROTOCOL 12.4)."""
        seat = self.seats[index]
        return seat is not None and seat.sitting_out

    def can_shoot(self, index: int) -> bool:
        """Return True if the seat's player has not left, and has any bet that R2 requires."""
        seat = self.seats[index]
        if seat is None or seat.riding:
            return False
        return self.is_match or self.rules.may_shoot(self.board, seat.bets)

    def occupancy(self) -> tuple[int, int]:
        """Return the number of occupied seats and the total chips on the layout."""
        return len(self.seat_of), self.layout

    def _not_ready(self, shooter: int) -> SeatSet:
        """Return the seats whose players are not ready for this roll, except the seat `shooter`."""
        sets = self.sets
        return without(sets.seated & ~sets.ready, shooter)

    def awaits_arrivals(self) -> bool:
        """Return True before a match's first roll, whose time to bet nobody can shorten (R33).

        Otherwise those who sit down first could use up the hands before the others have a seat.
        """
        return self.is_match and not self.rolls

    def is_everyone_ready(self, shooter: int) -> bool:
        """Return True if the seat `shooter` has nobody to wait for."""
        return not (self.awaits_arrivals() or self._not_ready(shooter))

    # Dice.

    def shooter_seat(self) -> int:
        """Return the shooter's seat index, or NOBODY if no player is seated.

        A seat that has rolled in this hand keeps the dice. Otherwise the shooter is the first seat
        clockwise with a qualifying bet, or else the first seated player. Players who are sitting
        out rank after all others. In a match, no bet takes the dice from a seated player.
        """
        seat = self.seats[self.dice] if self.dice < len(self.seats) else None
        if seat and not seat.riding and (self.is_match or (self.held and not seat.sitting_out)):
            return self.dice
        sets = self.sets
        candidates = sets.active or sets.seated
        return first_from(candidates & sets.eligible or candidates, self.dice)

    def has_shooter(self) -> bool:
        """Return True if the seat with the dice has a player. If not, only a timer can roll."""
        return self.dice < len(self.seats) and self.is_seated(self.dice)

    def needs_roll(self) -> bool:
        """Return True if there is a bet, or a match's board has `deciding_totals`.

        If only bets counted, the owner of the last one could stop or restart a match's countdown.
        """
        return self.layout > 0 or (self.is_match and bool(deciding_totals(self.board)))

    def is_in_hand(self) -> bool:
        """Return True if a hand has begun with a bet or a roll, and has not ended."""
        return self.layout > 0 or self.board != self.rules.opening_board()

    def set_board(self, board: Board, *, is_last_hand: bool = False) -> None:
        """Set the board after a roll. It decides who may make the next roll, and how soon."""
        has_point = self.is_match and bool(deciding_totals(board))
        opens_finale = is_last_hand and not deciding_totals(self.board)
        self.is_quick = has_point and not opens_finale
        if board != self.board:
            self.board = board
            self._sets.eligible = 0
            for index in self.seat_of.values():
                if self.can_shoot(index):
                    self._sets.eligible |= 1 << index

    def end_hand(self) -> None:
        """End the shooter's hand and give the dice to the next seat (R4)."""
        self.dice, self.held = self.next_seat(self.dice), False

    def next_seat(self, index: int) -> int:
        """Return the next seated player clockwise from `index`, preferring active players.

        Falls back to a player who is sitting out, and then to `index` itself.
        """
        sets = self.sets
        others = without(sets.active, index) or without(sets.seated, index)
        return first_from(others, index) if others else index

    # Bets.

    @property
    def exposure(self) -> int:
        """The bank's total liability for each outcome, as a packed vector (see `packed_vector`)."""
        return (self.exposure_cache or self._compute_exposure())[0]

    @property
    def worst_case(self) -> int:
        """What the bank must pay for the costliest outcome of the next roll; at least 0."""
        return (self.exposure_cache or self._compute_exposure())[1]

    def bet_exposure(self, key: BetKey, working: int, stake: int) -> int:
        """Return what the bank must pay on `stake` chips of a bet, for each outcome of the roll.

        The amounts are packed into one integer. Where the bet loses, the amount is negative only
        for a contract bet (one that cannot be taken down). For any other bet it is 0, because the
        player could remove the bet before the roll.
        """
        exposure = self.rules.exposure(self.board, key, working)
        packed = (
            exposure.packed
            if self.rules.is_contract(self.board, key)
            else exposure.packed_nonnegative
        )
        return stake // exposure.unit * packed

    def price(self, key: BetKey, old: Bet, new: Bet) -> BetChange:
        """Return the change that replaces `old`, a seat's bet at `key`, with `new`."""
        # Every bet comes here. Calls of `max` and `Bet.chips` would show in `bench.commit`.
        chips = prize = reserve = 0
        if stake := new.stake:
            win = self.rules.prize(key, stake)
            chips += stake + new.vig
            prize += win
            reserve += win - stake if win > stake else 0
        if stake := old.stake:
            win = self.rules.prize(key, stake)
            chips -= stake + old.vig
            prize -= win
            reserve -= win - stake if win > stake else 0
        return BetChange(key, old, new, chips, prize, reserve)

    def price_bets(self, seat: Seat) -> list[BetChange]:
        """Return the changes that would make a seat's bets."""
        return [self.price(key, NO_BET, bet) for key, bet in seat.bets.items()]

    def exposure_after(self, change: BetChange) -> int:
        """Return what `exposure` would be after `change`."""
        key, old, new = change.key, change.old, change.new
        removed = self.bet_exposure(key, old.working, old.stake) if old.stake else 0
        added = self.bet_exposure(key, new.working, new.stake) if new.stake else 0
        return self.exposure - removed + added

    def worst_case_of(self, exposure: int) -> int:
        """Return the most that any outcome of the next roll would cost the bank, and at least 0.

        `exposure` holds the cost of each outcome, packed into one integer.
        """
        return max(max_entry(exposure, len(self.rules.outcome_names)), 0)

    def set_exposure(self, exposure: int) -> tuple[int, int]:
        """Cache what each outcome of the next roll would cost the bank, and the highest such cost.

        `exposure` holds the costs, packed into one integer. Returns `exposure` and the highest
        cost.
        """
        self.exposure_cache = cached = exposure, self.worst_case_of(exposure)
        return cached

    def _compute_exposure(self) -> tuple[int, int]:
        """Recompute and cache what each outcome of the next roll would cost the bank.

        The costs are computed from the seats' bets. Returns them packed into one integer, and the
        highest cost.
        """
        stakes: dict[tuple[BetKey, int], int] = {}
        for seat in self.seats:
            for key, bet in () if seat is None else seat.bets.items():
                group = key, bet.working
                stakes[group] = stakes.get(group, 0) + bet.stake
        return self.set_exposure(
            sum(self.bet_exposure(key, working, stake) for (key, working), stake in stakes.items())
        )

    def bets_to_refund(
        self, won: Iterable[tuple[int, BetKey]], before: GameSession
    ) -> Iterator[tuple[int, BetKey]]:
        """Choose the winning bets to refund while the bank cannot cover the bets that stay up.

        The caller must remove each bet before it asks for the next.

        Args:
            won: The seat index and key of each bet that won and stays up.
            before: The session before the roll. It gives each bet's age, because the roll assigned
                the same new id to all winners.

        Yields:
            The seat index and key of the newest bet in `won` that adds to the bank's payout on its
            costliest outcome of the next roll. Contract bets are never chosen.
        """
        newest_first = sorted(
            (
                ((before.bet_at(index, key) or bet).id, index, key)
                for index, key in won
                if (bet := self.bet_at(index, key)) and not self.rules.is_contract(self.board, key)
            ),
            reverse=True,
        )
        # A bet that was skipped for an outcome would be skipped again, so each search continues.
        searches = [iter(newest_first) for _ in self.rules.outcome_names]
        while True:
            exposure = unpack(self.exposure, len(searches))
            outcome = exposure.index(max(exposure))
            for _, index, key in searches[outcome]:
                bet = self.bet_at(index, key)
                if bet and self.rules.exposure(self.board, key, bet.working).per_unit[outcome] > 0:
                    yield index, key
                    break
            else:
                return

    def bet_at(self, index: int, key: BetKey) -> Bet | None:
        """Return a seat's bet at `key`, or None if it has none or the seat is free."""
        seat = self.seats[index]
        return None if seat is None else seat.bets.get(key)

    # Timers.

    def _time_for_crowd_ms(self) -> int:
        if len(self.seat_of) < PLAYERS_PER_SECOND:
            return 0  # A party does not pay for an update of `sets`.
        return min(self.sets.seated.bit_count() // PLAYERS_PER_SECOND * 1_000, CROWD_MS_MAX)

    def time_to_bet_ms(self, params: GameParams) -> int:
        """Return how long this betting window stays open for a player who is not ready."""
        minimum_ms = params.betting_min_ms
        return max(min(minimum_ms, COUNTDOWN_MS) if self.is_quick else minimum_ms, self.crowd_ms)

    def window_ms(self, params: GameParams) -> int:
        """Return the time from the start of this betting window to the automatic roll."""
        full_ms = max(params.betting_max_ms, self.crowd_ms)
        if self.is_quick:
            return min(full_ms, max(COUNTDOWN_MS, self.crowd_ms) + QUICK_ROLL_MS)
        return full_ms

    def roll_allowed_ms(self, shooter: int, params: GameParams) -> int:
        """Return the block time from which seat `shooter` may roll although others are not ready.

        That is normally `time_to_bet_ms` after the betting window started. It can be earlier if all
        players who are not ready are sitting out, or have asked never to be waited for. They get
        only `SHORT_WINDOW_MS`, counted from the window's start or their last operation, whichever
        is later. Neither time is shorter than `crowd_ms`. A quick roll has a fixed time.
        """
        full_ms = self.since_ms + self.time_to_bet_ms(params)
        sets, others = self.sets, self._not_ready(shooter)
        is_anybody_awaited = others & ~sets.sitting_out & ~sets.stays_ready
        if self.is_quick or self.awaits_arrivals() or is_anybody_awaited or not others:
            return full_ms
        # The short window that follows an older activity is over already.
        last_ms = sets.newest_activity_ms(others, within_ms=SHORT_WINDOW_MS) or 0
        short_ms = max(self.since_ms, last_ms) + SHORT_WINDOW_MS
        return min(full_ms, max(short_ms, self.since_ms + self.crowd_ms))

    def window_over_ms(self, params: GameParams) -> int | None:
        """Return the block time of the automatic roll, or None if no timers are running."""
        return self.since_ms + self.window_ms(params) if self.phase == Phase.BETTING else None

    def restart_timers(self, time_ms: int, *, with_window: bool) -> None:
        """Restart at `time_ms` the timers that mark idle players as absent.

        If `with_window` is true, the betting period restarts too, unless the roll has already been
        called. From then on its start time must not change, because validators use it to check that
        betting was open for the minimum time (PROTOCOL 12.5).
        """
        self.active_ms = time_ms
        if with_window and self.phase == Phase.BETTING:
            self.since_ms = time_ms

    def first_absent_ms(self, params: GameParams) -> int | None:
        """Return the earliest time at which a seated player will lose the seat for being idle.

        Returns None if betting is not open, or if no player is seated.
        """
        if self.phase != Phase.BETTING or not (times_ms := self.sets.times_ms):
            return None
        return max(times_ms[0], self.active_ms) + params.absent_ms

    def absent_seats(self, time_ms: int, params: GameParams) -> tuple[int, ...]:
        """Return the seats whose players count as absent at `time_ms`, in ascending order."""
        cutoff_ms = time_ms - params.absent_ms
        if self.phase != Phase.BETTING or self.active_ms > cutoff_ms:
            return ()
        return tuple(ascending(self.sets.last_active(0, cutoff_ms + 1)))

    def timers_ms(self, params: GameParams) -> list[int]:
        """Return the block time at which each running timer expires."""
        timers = self.window_over_ms(params), self.first_absent_ms(params)
        return [ms for ms in timers if ms is not None]

    def due_ms(self, params: GameParams) -> int | None:
        """Return the block time at which the next timer expires, or None if none is running."""
        return min(self.timers_ms(params), default=None)

    def is_idle(self, time_ms: int, params: GameParams) -> bool:
        """Return True if the session has no bets and no activity for `params.absent_ms`."""
        last = max((seat.last_ms for seat in self.seats if seat is not None), default=0)
        return self.phase == Phase.OPEN and max(last, self.idle_ms) + params.absent_ms <= time_ms

    # Merkle leaves.

    def leaf(self) -> bytes:
        """Update the seats tree, and encode the session as a `_SessionLeaf`."""
        assert self.phase not in {Phase.CLOSING, Phase.SETTLING}, self.phase
        if self.touched:
            self.tree = self.tree.updated(
                {at: seat.leaf() if (seat := self.seats[at]) else b"" for at in self.touched}
            )
            self.touched = {}
        origin = self.game, self.serial, self.creator
        play = self.board, int(self.phase), self.rolls, self.dice
        times = self.since_ms, self.active_ms, self.idle_ms
        window = self.crowd_ms, int(self.is_quick)
        return encode_values((*origin, *play, *times, self.tree.root(), int(self.held), *window))

    def seat_leaves(self) -> tuple[bytes, ...]:
        """Return the Merkle leaf of each seat; a free seat has an empty leaf."""
        return tuple(b"" if seat is None else seat.leaf() for seat in self.seats)


_EMPTY_LAYOUT = Refusal(ReceiptCode.NO_BETS_PLACED)
_NO_TIMER = Refusal(ReceiptCode.NO_TIMER)
_ROLL_CALLED = Refusal(ReceiptCode.ROLL_CALLED)
_NO_MORE_BETS = Refusal(ReceiptCode.NO_MORE_BETS)
_NOT_EMPTY = Refusal(ReceiptCode.NOT_EMPTY)

_PASS_GUARDS = (guard_is_shooter, guard_may_pass, guard_other_player)

TRANSITIONS: Transitions[Phase, SessionEvent, GuardContext, SessionEffect] = {
    (Phase.OPEN, SessionEvent.BET): Transition(Phase.BETTING, (), (GameSession.start_timers,)),
    (Phase.OPEN, SessionEvent.ROLL): _EMPTY_LAYOUT,
    (Phase.OPEN, SessionEvent.WINDOW_OVER): _NO_TIMER,
    (Phase.OPEN, SessionEvent.DECLINE): Transition(
        Phase.OPEN, _PASS_GUARDS, (GameSession.move_dice,)
    ),
    (Phase.OPEN, SessionEvent.FINISH): Transition(Phase.FINISHED, (guard_empty,)),
    (Phase.BETTING, SessionEvent.EMPTIED): Transition(Phase.OPEN),
    (Phase.BETTING, SessionEvent.ROLL): Transition(
        Phase.CLOSING,
        (guard_is_shooter, guard_qualifying_bet, guard_min_betting_time, guard_dice_ready),
        (GameSession.set_caller, GameSession.call_roll),
    ),
    (Phase.BETTING, SessionEvent.WINDOW_OVER): Transition(
        Phase.CLOSING,
        (guard_window_over, guard_dice_ready),
        (GameSession.call_roll,),
    ),
    (Phase.BETTING, SessionEvent.DECLINE): Transition(
        Phase.BETTING, _PASS_GUARDS, (GameSession.move_dice,)
    ),
    (Phase.BETTING, SessionEvent.FINISH): _NOT_EMPTY,
    (Phase.CLOSING, SessionEvent.EMPTIED): Transition(Phase.OPEN, (), (GameSession.clear_caller,)),
    (Phase.CLOSING, SessionEvent.ROLL): _ROLL_CALLED,
    (Phase.CLOSING, SessionEvent.WINDOW_OVER): _ROLL_CALLED,
    (Phase.CLOSING, SessionEvent.DECLINE): _ROLL_CALLED,
    (Phase.CLOSING, SessionEvent.BLOCK_END): Transition(
        Phase.CLOSED, (), (GameSession.clear_caller,)
    ),
    (Phase.CLOSING, SessionEvent.FINISH): _NOT_EMPTY,
    (Phase.CLOSED, SessionEvent.ROLL): _NO_MORE_BETS,
    (Phase.CLOSED, SessionEvent.WINDOW_OVER): _NO_MORE_BETS,
    (Phase.CLOSED, SessionEvent.DECLINE): _NO_MORE_BETS,
    (Phase.CLOSED, SessionEvent.DICE): Transition(Phase.SETTLING),
    (Phase.CLOSED, SessionEvent.FINISH): _NOT_EMPTY,
    (Phase.SETTLING, SessionEvent.PAID): Transition(Phase.BETTING, (), (GameSession.open_window,)),
    (Phase.SETTLING, SessionEvent.EMPTIED): Transition(Phase.OPEN, (), (GameSession.open_window,)),
}
MACHINE = StateMachine(TRANSITIONS)


def seats_root_of(leaf: bytes) -> bytes:
    """Return the root of the seats tree stored in a session leaf; raises `DecodeError`."""
    return decode_as(leaf, _SessionLeaf).seats_root


def next_roll_of(leaf: bytes) -> tuple[int, int]:
    """Return a session leaf's serial and the number of its next roll; raises `DecodeError`."""
    fields = decode_as(leaf, _SessionLeaf)
    return fields.serial, fields.rolls + 1


def parse_session(
    params: GameParams, rules: Mapping[int, GameRules], leaf: bytes, seats: Sequence[bytes]
) -> GameSession:
    """Decode a session from its Merkle leaf and the leaves of its seats.

    `rules` are those that `load_games` returns for the table's `params`.

    Raises:
        DecodeError: A leaf is malformed, or has an unknown game, an invalid phase or player, or a
            board or bet for which the rules are not defined.
    """
    fields = decode_as(leaf, _SessionLeaf)
    if fields.game not in rules or fields.phase not in {Phase.OPEN, Phase.BETTING, Phase.CLOSED}:
        raise DecodeError(f"invalid session of game {fields.game} in phase {fields.phase}")
    played, is_match = session_rules(params, rules[fields.game]), params.hands > 0
    flags = {"held": bool(fields.held), "is_quick": bool(fields.is_quick), "is_match": is_match}
    values: dict[str, Any] = asdict(fields) | flags | {"phase": Phase(fields.phase)}
    del values["seats_root"]
    session = GameSession(played, **values, tree=MerkleTree(seats))
    parsed = [parse_seat(seat, params.rules_version) for seat in seats]
    taken = [seat for seat in parsed if seat is not None]
    if len({seat.player for seat in taken if seat.player < PLAYERS_MAX}) < len(taken):
        raise DecodeError(f"a player in session {fields.serial} has no account, or two seats")
    for bets in ({}, *(seat.bets for seat in taken)):
        if not session.rules.is_valid(session.board, bets):
            raise DecodeError(
                f"the rules cannot produce the board or bets of session {fields.serial}"
            )
    session.restore_seats(parsed)
    return session
