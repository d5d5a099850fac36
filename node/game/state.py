"""Apply player operations and dice rolls to a table's game state (PROTOCOL 12).

Operations are atomic: a refused operation changes nothing, with one exception. An operation that
came too late for its roll still counts as activity, so its player stops sitting out, and an
automatic pause ends.

No operation searches all seats, because a phone could repeat it at no cost (see `seat_sets`).
"""

from collections.abc import Callable, Mapping
from typing import Any, ClassVar, TypeAlias

from msgspec.structs import replace

from consensus.encoding import Record
from node.game import operations as op
from node.game.craps.match import session_rules
from node.game.params import CHIPS_MAX, REBUYS_MAX
from node.game.pause import HEARTBEAT_LATE_MS_MAX, HEARTBEAT_MS, TICK_LATE_MS_MAX
from node.game.players import Account
from node.game.receipts import (
    DONE,
    RULES_FAILED,
    Posting,
    Receipt,
    ReceiptCode,
    ReturnedBet,
    RollResult,
)
from node.game.rules import NO_BET, Bet, BetKey, derive_roll, intern_key, ordinal
from node.game.seat import Seat
from node.game.seat_sets import NOBODY, ascending
from node.game.session import BetChange, GameSession, Phase, SessionEvent
from node.game.shared_state import SharedState
from node.game.treasury import FIRST_STACK, LAYOUT, Payment

INDEX_MAX = 0xFFFF
"""The highest operation index in a block. The function `ordinal` packs the index into 16 bits."""
BANK_SHARES_MIN = 2
"""The smallest number of equal shares into which the bank is divided (R29).

One player's bets may reserve at most one share. A player who is seated alone thus gets half of the
bank, so that the next player to sit down can bet too.
"""

_NOT_SEATED = Receipt(ReceiptCode.NOT_SEATED)
_NO_MORE_BETS = Receipt(ReceiptCode.NO_MORE_BETS)
_OWN_ROLL = Receipt(ReceiptCode.OWN_ROLL)
_PAUSED = Receipt(ReceiptCode.PAUSED)
_NO_BET = Receipt(ReceiptCode.NO_BET)


DiceRoll: TypeAlias = tuple[bytes, int, tuple[int, ...]]
"""A roll's seed, outcome index and dice."""


class GameState(SharedState):
    """The game's state transition function: applies operations and settles rolls."""

    # Block execution.

    def begin_block(self, height: int, time_ms: int, can_close: bool) -> None:
        """Start executing the block with this height and timestamp.

        `can_close` is True if dice can be generated, so that this block may close betting for a
        roll. The first block after an outage restarts the timers, because the players could not act
        during the outage (PROTOCOL 12.4).
        """
        gap_ms = time_ms - self.time_ms
        heartbeat = self.heartbeat() if gap_ms > HEARTBEAT_LATE_MS_MAX else None
        self._run_clock(time_ms)
        self.height, self.time_ms, self.can_close = height, time_ms, can_close
        self._operation_counts = {}
        if heartbeat is not None and time_ms - heartbeat[0] > HEARTBEAT_LATE_MS_MAX:
            self._restart_timers()
        elif gap_ms > HEARTBEAT_MS + HEARTBEAT_LATE_MS_MAX:
            # A session that waits for its dice needs no heartbeat, because they are due at once.
            for slot, session in enumerate(self.sessions):
                if session is not None and session.phase == Phase.CLOSED:
                    self._writable_session(slot).restart_timers(time_ms, with_window=False)

    def continue_at(self, time_ms: int) -> None:
        """Skip the time that a move to a new table took. Call this before its first block."""
        self.time_ms = time_ms
        self.pause = replace(self.pause, resumed_ms=0)  # Even a restarted window restarts again.
        self._restart_timers()

    def apply(self, player: int, operation: Record, index: int) -> Receipt:
        """Apply a player's operation at `index` in the block, and return its receipt."""
        handler = self._HANDLERS.get(type(operation))
        if handler is None:
            return Receipt(ReceiptCode.UNKNOWN_OPERATION)
        if not 0 <= player < len(self.accounts):
            return Receipt(ReceiptCode.NOT_A_MEMBER, (max(player, 0),))
        if index > INDEX_MAX:
            return Receipt(ReceiptCode.BLOCK_FULL)
        count = self._operation_counts.get(player, 0)
        if count >= self.params.operations_per_block:
            return Receipt(ReceiptCode.TOO_MANY_OPERATIONS, (self.params.operations_per_block,))
        self._operation_counts[player] = count + 1
        if getattr(operation, "roll", 0) and self._note_if_late(player, operation):
            if self.pause.automatic_rolls:
                self._end_automatic_pause()
            return Receipt(ReceiptCode.TOO_LATE)
        receipt = handler(self, player, operation, index)
        if self.pause.automatic_rolls and not receipt.code and type(operation) is not op.Tick:
            self._end_automatic_pause()
        return receipt

    def end_block(self) -> tuple[int, ...]:
        """Close betting in each session whose roll was requested in this block.

        Returns the indexes of those sessions. Also asserts that the ledger balances and that the
        bank is solvent.
        """
        closed, layouts, prizes = [], 0, 0
        for slot, session in enumerate(self.sessions):
            if session is not None:
                layouts += session.layout
                prizes += session.prizes
                if session.phase == Phase.CLOSING:
                    closed.append(slot)
                    self._force(slot, SessionEvent.BLOCK_END)
        if closed and self.pause.pausers:
            self._renew_pauses()
        stacks = sum([account.chips for account in self.accounts])
        minted = self._count_minted()
        assert minted == self.minted, f"{self.minted} chips were minted, but {minted} bought in"
        self.treasury.check(stacks, layouts, prizes)
        assert self.is_solvent(), (
            f"bank of {self.bank} cannot cover a worst case of {self.total_exposure()} (R29)"
        )
        return tuple(closed)

    def _seat_for_change(self, player: int, slot: int) -> tuple[GameSession, int, Seat] | Receipt:
        """Return (session, seat index, seat) if the player may change bets now (R7).

        Otherwise return the receipt that refuses the change.
        """
        session = self._session(slot)
        if session is None:
            return Receipt(ReceiptCode.NO_SESSION, (max(slot, 0),))
        index = session.seat_of.get(player)
        seat = None if index is None else session.seats[index]
        if seat is None or index is None or seat.riding:
            return _NOT_SEATED
        if session.phase >= Phase.CLOSED:
            return _NO_MORE_BETS
        return _OWN_ROLL if session.caller == index else (session, index, seat)

    def _note_if_late(self, player: int, operation: Any) -> bool:  # noqa: ANN401  (it has a `roll`)
        """Return True if an operation names a roll that is not open for betting.

        Such an operation is refused, but it shows that its player is present. This method therefore
        ends the player's sitting out, so that the table waits for their bets again (PROTOCOL 12.4).
        """
        session = self._session(operation.session)
        if session is None or (
            operation.roll == session.rolls + 1 and session.phase < Phase.CLOSED
        ):
            return False
        if (index := session.seated_at(player)) is not None:
            seat = self._writable_session(operation.session).writable_seat(index)
            seat.sitting_out, seat.last_ms = False, self.time_ms
        return True

    def _mark_active(self, seat: Seat) -> None:
        """Record a player's activity, and clear the seat's ready and sitting-out flags."""
        seat.ready = seat.sitting_out = False
        seat.last_ms = self.time_ms

    # Sessions and seats.

    def _create_session(self, player: int, operation: op.CreateSession, index: int) -> Receipt:
        if operation.game not in self._games:
            return Receipt(ReceiptCode.NO_GAME, (max(operation.game, 0),))
        open_count = sum(s is not None and s.creator == player for s in self.sessions)
        if open_count >= self.params.sessions_per_player:
            return Receipt(ReceiptCode.TOO_MANY_OWN_SESSIONS, (open_count,))
        slot = self._free_slot()
        if slot is None:
            return Receipt(ReceiptCode.TOO_MANY_SESSIONS, (self.params.max_sessions,))
        serial = ordinal(self.height, index)
        rules = session_rules(self.params, self._games[operation.game])
        session = GameSession.create(rules, operation.game, serial, player, self.time_ms)
        session.is_match = self.params.hands > 0
        self._put_session(slot, session)
        return Receipt(ReceiptCode.DONE, (slot,))

    def _free_slot(self) -> int | None:
        """Return the index in `sessions` for a new session, or None if there is no room.

        Prefer the lowest empty entry, then a new one at the end, then that of an idle session. A
        table's only session is never replaced, because that would unseat everybody after a break.
        """
        if None in self.sessions:
            return self.sessions.index(None)
        if len(self.sessions) < self.params.max_sessions:
            return len(self.sessions)
        if self.params.max_sessions == 1:
            return None
        for slot, session in enumerate(self.sessions):
            if session is not None and session.is_idle(self.time_ms, self.params):
                return slot
        return None

    def _finish(self, player: int, operation: op.Finish, _index: int) -> Receipt:
        slot = operation.session
        session = self._session(slot)
        if session is None:
            return Receipt(ReceiptCode.NO_SESSION, (max(slot, 0),))
        wait_ms = session.idle_ms + self.params.absent_ms - self.time_ms
        if player != session.creator and wait_ms > 0:
            return Receipt(ReceiptCode.NOT_IDLE, (wait_ms,))
        if refusal := self._fire(slot, SessionEvent.FINISH):
            # A fixed refusal from the transition table has no values, so add them here.
            return Receipt(refusal.code, refusal.values or session.occupancy())
        self._put_session(slot, None)
        return DONE

    def _sit(self, player: int, operation: op.Sit, index: int) -> Receipt:
        slot = operation.session
        if slot == 0 and not any(self.sessions):
            # Open session 0 here, so that players who sit down at the same time share it.
            (game,) = self._games
            self._create_session(player, op.CreateSession(game), index)
        session = self._session(slot)
        if session is None:
            return Receipt(ReceiptCode.NO_SESSION, (max(slot, 0),))
        if session.seated_at(player) is not None:
            return Receipt(ReceiptCode.ALREADY_SEATED)
        return Receipt(ReceiptCode.DONE, (self._writable_session(slot).sit(player, self.time_ms),))

    def _leave(self, player: int, operation: op.Leave, _index: int) -> Receipt:
        seat_or_refusal = self._seat_for_change(player, operation.session)
        if type(seat_or_refusal) is Receipt:
            return seat_or_refusal
        return Receipt(ReceiptCode.DONE, (self._vacate(operation.session, seat_or_refusal[1]),))

    def awaits_dice(self, player: int) -> bool:
        """Return True if the player cannot leave a seat until a roll is settled (R7)."""
        slots = range(len(self.sessions))
        return any(
            self._seat_for_change(player, slot) in (_NO_MORE_BETS, _OWN_ROLL) for slot in slots
        )

    def hand_over(self, old: int) -> int | None:
        """Move a player's stack, seats and bets to a new account, and return its number.

        The caller has checked `has_room`. No chip is minted, and the old account keeps its result.
        While a roll is pending for one of the seats, nothing changes and the result is None,
        because the roll must pay the players who had the bets when betting closed.
        """
        held = [slot for slot, each in enumerate(self.sessions) if each and old in each.seat_of]
        if any(self.session_in(slot).phase == Phase.CLOSED for slot in held):
            return None
        chips, new = self.chips_of(old), len(self.accounts)
        closed = self._writable_account(old)
        self.accounts.append(
            Account(
                closed.chips, open_bets=closed.open_bets, bought_in=chips, rebuys=closed.rebuys,
                reserved=closed.reserved,
            )
        )  # fmt: skip
        self._touched_accounts[new] = None
        closed.chips = closed.open_bets = closed.reserved = 0
        closed.handed_over += chips
        for slot in held:
            self._writable_session(slot).hand_over(old, new, self.time_ms)
        return new

    def evict(self, player: int) -> None:
        """Remove a player from their seat in every session, as the operation `Leave` would (R30).

        The player stays seated in a session that has closed betting for a roll, or in which they
        have requested the roll.
        """
        for slot in range(len(self.sessions)):
            self._leave(player, op.Leave(slot), 0)

    def sit_out(self, player: int) -> None:
        """Stop waiting for a player in every session. Their seats and bets stay.

        The dice pass on (R5), but only after any roll for which betting has closed.
        """
        for slot, session in enumerate(self.sessions):
            if session is not None and (index := session.seated_at(player)) is not None:
                writable = self._writable_session(slot)
                writable.writable_seat(index).sitting_out = True
                if writable.phase != Phase.CLOSED:
                    writable.skip_idle_shooter()

    def _vacate(self, slot: int, index: int) -> int:
        """Remove a seat's player, and return the number of chips refunded to their stack (R30)."""
        session = self._writable_session(slot)
        seat = session.writable_seat(index)
        removable = [key for key in seat.bets if not session.rules.is_contract(session.board, key)]
        refund = sum(self._refund(session, seat, key) for key in removable)
        session.vacate(index, self.time_ms)
        if removable and not session.needs_roll() and session.phase != Phase.OPEN:
            self._force(slot, SessionEvent.EMPTIED)
        return refund

    def _refund_uncovered_wins(
        self, slot: int, won: Mapping[tuple[int, BetKey], None], before: GameSession
    ) -> list[ReturnedBet]:
        """Refund bets that just won and stayed up, newest first, until the bank can cover all bets.

        Such a bet can win again, but the bank reserved chips only for its first win. Bets that
        depend on a refunded bet, such as its odds, are refunded with it. The bank has reserved
        chips for all other bets. `before` is the session before the roll.
        """
        if not won or self.covers():
            return []
        session, returned = self._writable_session(slot), []
        for index, key in session.bets_to_refund(won, before):
            seat = session.writable_seat(index)
            for refund_key in (key, *session.rules.dependents(seat.bets, key)):
                chips = self._refund(session, seat, refund_key)
                returned.append(ReturnedBet(slot, seat.player, *refund_key, chips))
            session.free_if_done(index)
            if self.covers():
                break
        return returned

    # Bets.

    def _book(self, session: GameSession, seat: Seat, change: BetChange) -> None:
        """Change a bet of a writable seat, and with it every total that counts the bet."""
        account = self._writable_account(seat.player)
        if session.exposure_cache is not None:
            session.set_exposure(session.exposure_after(change))
        if change.old is NO_BET:
            account.open_bets += 1
        if change.new.stake:
            seat.bets[change.key] = change.new
        else:
            del seat.bets[change.key]
            account.open_bets -= 1
        session.layout += change.chips
        session.prizes += change.prize
        account.reserved += change.reserve
        self.treasury.stake(account, change.chips, change.prize)

    def _refund(self, session: GameSession, seat: Seat, key: BetKey) -> int:
        """Remove a bet of a writable seat, and return the chips that the stack gains."""
        change = session.price(key, seat.bets[key], NO_BET)
        self._book(session, seat, change)
        return -change.chips

    def _change_bet(self, slot: int, index: int, change: BetChange) -> None:
        """Make a change that a seat's player asked for, which counts as activity."""
        session = self._writable_session(slot)
        seat = session.writable_seat(index)
        self._mark_active(seat)
        self._book(session, seat, change)
        if (session.phase == Phase.OPEN) == session.needs_roll():  # The first or the last bet.
            self._force(slot, SessionEvent.BET if session.layout else SessionEvent.EMPTIED)

    def _place_bet(self, player: int, operation: op.PlaceBet, index: int) -> Receipt:
        seat_or_refusal = self._seat_for_change(player, operation.session)
        if type(seat_or_refusal) is Receipt:
            return seat_or_refusal
        session, seat_index, seat = seat_or_refusal
        change = self._price_bet(session, seat, operation, index)
        if type(change) is Receipt:
            return change
        self._change_bet(operation.session, seat_index, change)
        return DONE

    def _price_bet(
        self, session: GameSession, seat: Seat, operation: op.PlaceBet, index: int
    ) -> BetChange | Receipt:
        """Return the change that makes or raises a bet, or the receipt that refuses it."""
        key, amount = intern_key(operation.kind, operation.number), operation.amount
        if not 0 < amount <= CHIPS_MAX:
            return Receipt(ReceiptCode.INVALID_AMOUNT, (max(amount, 0), CHIPS_MAX))
        rules = self._current_rules(session)
        if refusal := rules.check_bet(session.board, seat.bets, key, amount):
            return Receipt(refusal.code, refusal.values)
        old = seat.bets.get(key, NO_BET)
        if old is NO_BET and len(seat.bets) >= self.params.bets_per_seat:
            return Receipt(ReceiptCode.TOO_MANY_BETS, (self.params.bets_per_seat,))
        stake = old.stake + amount
        bet_id = ordinal(self.height, index) if old is NO_BET else old.id
        change = session.price(key, old, Bet(stake, bet_id, old.working, rules.vig(key, stake)))
        return self._check_funds(session, seat.player, change) or change

    def _reduce(self, player: int, operation: op.Reduce | op.TakeDown, _index: int) -> Receipt:
        """Take chips off a bet. Taking down a whole bet also removes the bets that depend on it.

        The bank needs no check: it never counts on winning a removable bet to pay another one.
        """
        seat_or_refusal = self._seat_for_change(player, operation.session)
        if type(seat_or_refusal) is Receipt:
            return seat_or_refusal
        session, index, seat = seat_or_refusal
        key, rules = intern_key(operation.kind, operation.number), self._current_rules(session)
        if (bet := seat.bets.get(key)) is None:
            return _NO_BET
        amount = operation.amount if type(operation) is op.Reduce else bet.stake
        if not 0 < amount <= bet.stake:
            return Receipt(ReceiptCode.EXCEEDS_STAKE, (max(amount, 0), bet.stake))
        if refusal := rules.check_reduce(session.board, seat.bets, key, amount):
            return Receipt(refusal.code, refusal.values)
        slot, stack = operation.session, self.accounts[player].chips
        if stake := bet.stake - amount:
            reduced = replace(bet, stake=stake, vig=rules.vig(key, stake))
            self._change_bet(slot, index, session.price(key, bet, reduced))
        else:
            for removed in (key, *rules.dependents(seat.bets, key)):
                self._change_bet(slot, index, session.price(removed, seat.bets[removed], NO_BET))
        return Receipt(DONE.code, (self.accounts[player].chips - stack,))

    def _place_bets(self, player: int, operation: op.PlaceBets, index: int) -> Receipt:
        """Place several bets atomically. If one is refused, undo the earlier ones."""
        slot = operation.session
        seat_or_refusal = self._seat_for_change(player, slot)
        if type(seat_or_refusal) is Receipt:
            return seat_or_refusal
        session, seat_index = self._writable_session(slot), seat_or_refusal[1]
        seat = session.writable_seat(seat_index)
        # The per-block operation limit bounds work, so each part counts as one operation.
        self._operation_counts[player] += len(operation.parts) - 1
        booked: list[BetChange] = []
        for part in op.bets_of(operation):
            change = self._price_bet(session, seat, part, index)
            if type(change) is Receipt:
                for earlier in reversed(booked):
                    self._book(session, seat, session.price(earlier.key, earlier.new, earlier.old))
                return _combined_refusal(change, operation, sum(each.chips for each in booked))
            self._book(session, seat, change)
            booked.append(change)
        self._mark_active(seat)
        if session.phase == Phase.OPEN:
            self._force(slot, SessionEvent.BET)
        return DONE

    def _check_funds(self, session: GameSession, player: int, change: BetChange) -> Receipt | None:
        """Return a refusal unless the stack, the bank and the `bank_share` cover `change` (R29).

        The bank's exact exposure and the exact share take a pass over all sessions, so each is
        computed only if a cheap bound does not settle the question.
        """
        account = self.accounts[player]
        if change.chips > account.chips:
            return Receipt(ReceiptCode.NOT_ENOUGH_CHIPS, (change.chips, account.chips))
        capacity = self.treasury.spare_capacity(0)
        if self.treasury.prizes + change.prize > capacity:
            spare = capacity - self.total_exposure()
            added = session.worst_case_of(session.exposure_after(change)) - session.worst_case
            if added > spare:
                return Receipt(ReceiptCode.BANK_CANNOT_COVER, (max(added, 0), max(spare, 0)))
        reserved, members = account.reserved + change.reserve, len(self.accounts)
        if change.reserve and members > 1 and reserved > capacity // members:
            share = self.bank_share(session)
            if reserved > share:
                return Receipt(ReceiptCode.EXCEEDS_BANK_SHARE, (reserved, share))
        return None

    def bank_share(self, session: GameSession) -> int:
        """Return how many of the bank's chips one player who bets in `session` may reserve (R29).

        What the bank can cover is divided equally among the players, so that nobody can tie up all
        of it. The only player of a table has no limit, which is returned as `CHIPS_MAX`.
        """
        if len(self.accounts) == 1:
            return CHIPS_MAX
        # Seats in a session without bets never expire, so their players may have gone home.
        players = session.players
        for other in self.sessions:
            if other is not None and other.layout:
                players |= other.players
        return self.treasury.spare_capacity(0) // max(players.bit_count(), BANK_SHARES_MIN)

    def bank_spare(self) -> int:
        """Return a lower bound on the further payouts that the bank can take on (rule R29).

        The bank's exposure is what it would pay on the worst roll. Tracking it exactly slows down
        every later bet, so it is overestimated as the sum of each bet's largest prize. Once that
        sum exceeds half of what the bank can cover, the exact exposure is used, and the bound is
        exact.
        """
        treasury = self.treasury
        exposed = treasury.prizes if treasury.covers(2 * treasury.prizes) else self.total_exposure()
        return treasury.spare_capacity(exposed)

    def _set_working(self, player: int, operation: op.Working, _index: int) -> Receipt:
        slot = operation.session
        seat_or_refusal = self._seat_for_change(player, slot)
        if type(seat_or_refusal) is Receipt:
            return seat_or_refusal
        session, index, seat = seat_or_refusal
        key, working = intern_key(operation.kind, operation.number), operation.working
        bet = seat.bets.get(key)
        if bet is None:
            return _NO_BET
        if not 0 <= working <= 2:
            return Receipt(ReceiptCode.INVALID_CALL, (max(working, 0),))
        refusal = session.rules.check_working(session.board, seat.bets, key, working)
        if refusal is not None:
            return Receipt(refusal.code, refusal.values)
        change = session.price(key, bet, replace(bet, working=working))
        if refused := self._check_funds(session, player, change):
            return refused
        self._change_bet(slot, index, change)
        return DONE

    # The dice.

    def _ready(self, player: int, operation: op.Ready, _index: int) -> Receipt:
        slot = operation.session
        seat_or_refusal = self._seat_for_change(player, slot)
        if type(seat_or_refusal) is Receipt:
            return seat_or_refusal
        session, index = self._writable_session(slot), seat_or_refusal[1]
        seat = session.writable_seat(index)
        self._mark_active(seat)
        if operation.stay:
            seat.stays_ready = operation.stay == op.STAY_READY
        else:
            seat.ready = True
        return DONE

    def _roll(self, player: int, operation: op.Roll, _index: int) -> Receipt:
        return self._shooter_event(player, operation.session, SessionEvent.ROLL)

    def _pass_dice(self, player: int, operation: op.PassDice, _index: int) -> Receipt:
        return self._shooter_event(player, operation.session, SessionEvent.DECLINE)

    def _shooter_event(self, player: int, slot: int, event: SessionEvent) -> Receipt:
        session = self._session(slot)
        if session is None:
            return Receipt(ReceiptCode.NO_SESSION, (max(slot, 0),))
        if (index := session.seated_at(player)) is None:
            return _NOT_SEATED
        if event is SessionEvent.ROLL and self.pause.manual:
            return _PAUSED
        if refusal := self._fire(slot, event, index):
            return Receipt(refusal.code, refusal.values)
        seat = self._writable_session(slot).writable_seat(index)
        seat.sitting_out, seat.last_ms = False, self.time_ms
        return DONE

    def _tick(self, player: int, operation: op.Tick, _index: int) -> Receipt:
        """Apply a session's expired timeouts: unseat absent players, then roll automatically.

        If this `Tick` operation arrives more than `TICK_LATE_MS_MAX` after the timeout, the timers
        of all sessions are restarted first, and nobody is unseated.
        """
        slot = operation.session
        session = self._session(slot)
        if session is None:
            return Receipt(ReceiptCode.NO_SESSION, (max(slot, 0),))
        if self.pause.is_paused:
            return _PAUSED
        due_ms = session.due_ms(self.params)
        if due_ms is not None and due_ms > self.time_ms:
            return Receipt(ReceiptCode.NOT_DUE, (due_ms - self.time_ms,))
        # Without dice, the automatic roll has to wait, which does not make a tick late.
        expired_ms = due_ms if self.can_close else session.first_absent_ms(self.params)
        is_late = expired_ms is not None and self.time_ms - expired_ms > TICK_LATE_MS_MAX
        if is_late:
            self._restart_timers()
        absent = () if is_late else session.absent_seats(self.time_ms, self.params)
        for index in absent:
            self._vacate(slot, index)
        refusal = self._fire(slot, SessionEvent.WINDOW_OVER)
        # A roll that overtakes an older window does not count. Otherwise a player with several
        # sessions could keep the table paused, so that the timer of that window never fires.
        is_missed = refusal is None and not session.is_quick
        if is_missed and not self._has_window_before(self.session_in(slot).since_ms):
            self.pause = replace(self.pause, automatic_rolls=self.pause.automatic_rolls + 1)
        if refusal is None or absent or is_late:
            return Receipt(ReceiptCode.DONE, (len(absent),))
        return Receipt(refusal.code, refusal.values)

    # Rebuys.

    def check_rebuy(self, player: int) -> Receipt:
        """Return the receipt that a `Rebuy` would get now, without changing the state.

        The value of a successful receipt is the number of chips that the player would get. In a
        match, `rebuys_max` does not stop a player who cannot afford the stake (R33).
        """
        params, owned = self.params, self.chips_of(player)
        is_priced_out = owned < self.stake(self.clock.hand(params))
        if self.accounts[player].rebuys >= (REBUYS_MAX if is_priced_out else params.rebuys_max):
            return Receipt(ReceiptCode.NO_REBUYS_LEFT, (params.rebuys_max,))
        if owned >= params.buy_in:
            return Receipt(ReceiptCode.REBUY_NOT_NEEDED, (owned, params.buy_in))
        if self.minted + params.buy_in - owned > CHIPS_MAX:
            return Receipt(ReceiptCode.TOO_MANY_CHIPS, (CHIPS_MAX,))
        return Receipt(ReceiptCode.DONE, (params.buy_in - owned,))

    def _rebuy(self, player: int, _operation: op.Rebuy, _index: int) -> Receipt:
        receipt = self.check_rebuy(player)
        if receipt.code == ReceiptCode.DONE:
            account = self._writable_account(player)
            account.rebuys += 1
            self.treasury.buy_in(account, receipt.values[0])
        return receipt

    # Pauses.

    def _set_paused(self, player: int, operation: op.SetPaused, _index: int) -> Receipt:
        """Pause or resume the table. The caller has checked that the player is a validator."""
        pause = self.pause
        if not operation.paused:
            if not pause.is_paused:
                return Receipt(ReceiptCode.NOT_PAUSED)
            self._resume()
        elif pause.manual:
            return _PAUSED
        elif player in pause.pausers:
            return Receipt(ReceiptCode.PAUSE_USED)
        else:
            self.pause = replace(
                pause, manual=1, automatic_rolls=0, pausers=(*pause.pausers, player)
            )
        return DONE

    def _end_automatic_pause(self) -> None:
        """Reset the count of automatic rolls, because a player has acted.

        If the table has paused itself after too many automatic rolls, it resumes.
        """
        if self.pause.is_paused:  # never a manual pause, during which the count stays 0
            self._resume()
        else:
            self.pause = replace(self.pause, automatic_rolls=0)

    def _resume(self) -> None:
        """End a pause, and restart the timers."""
        self._restart_timers()
        self.pause = replace(self.pause, manual=0, automatic_rolls=0)

    def _restart_timers(self) -> None:
        """Restart the running timers of all sessions, after a pause, an outage or a late `Tick`.

        Absence timers always restart. The betting window, which ends in an automatic roll, restarts
        only once per roll, unless a validator paused the table. Otherwise a player could postpone a
        roll forever, by making the table pause itself or by delaying the `Tick` operations.
        """
        for slot, session in enumerate(self.sessions):
            if session is not None and session.needs_roll():
                with_window = bool(self.pause.manual) or self.may_restart_window(session)
                self._writable_session(slot).restart_timers(self.time_ms, with_window=with_window)
        self.pause = replace(self.pause, resumed_ms=self.time_ms)

    def _renew_pauses(self) -> None:
        """Give every validator back the right to pause the table, once play has moved on.

        Resuming restarts the time to bet in every session, so repeated pauses could keep a bet from
        ever being decided. A validator may therefore pause again only after all the betting windows
        that were restarted have ended. Waiting for just one session would not be enough, because a
        validator could alternate between pausing and rolling in a session of its own.
        """
        if not self._has_window_before(self.pause.resumed_ms + 1):
            self.clear_pausers()

    def clear_pausers(self) -> None:
        """Let every validator pause the table again, unless one has paused it now."""
        if not self.pause.manual:
            self.pause = replace(self.pause, pausers=())

    def _has_window_before(self, time_ms: int) -> bool:
        """Return True if an open betting window started before `time_ms`."""
        sessions = filter(None, self.sessions)
        return any(s.phase == Phase.BETTING and s.since_ms < time_ms for s in sessions)

    _HANDLERS: ClassVar[Mapping[type, Callable[[GameState, int, Any, int], Receipt]]] = {
        op.CreateSession: _create_session,
        op.Sit: _sit,
        op.Leave: _leave,
        op.PlaceBet: _place_bet,
        op.PlaceBets: _place_bets,
        op.Reduce: _reduce,
        op.TakeDown: _reduce,
        op.Working: _set_working,
        op.Ready: _ready,
        op.Roll: _roll,
        op.PassDice: _pass_dice,
        op.Tick: _tick,
        op.SetPaused: _set_paused,
        op.Finish: _finish,
        op.Rebuy: _rebuy,
    }

    def dice_for(self, slot: int, seed: bytes) -> tuple[int, ...]:
        """Return the dice that `settle` would roll, or () if the game's rules raise an error."""
        session = self.session_in(slot)
        try:
            return _roll_dice(session, seed)[2]
        except Exception:  # noqa: BLE001  (game rules may be third-party code)
            return ()

    def settle(self, slot: int, seed: bytes) -> RollResult:
        """Roll the dice for a closed session from a 32-byte beacon seed, and pay its bets (R8).

        Sessions that closed in the same block share a seed. The seed is hashed with the session's
        serial and roll number, so each session gets independent dice.

        If the game's rules raise an exception, the state is rolled back and all bets of this
        session are refunded. Other sessions are not affected.
        """
        accounts, touched = self.accounts, self._touched_accounts
        before, treasury = self.session_in(slot), self.treasury.fork()
        # Reset the touched sets, so that seats and accounts are copied on write, for a rollback.
        self._put_session(slot, before.copy())
        self.accounts, self._touched_accounts = list(accounts), {}
        dice_roll: DiceRoll = (seed, 0, ())
        try:
            dice_roll = _roll_dice(before, seed)
            result = self._settle(slot, before, dice_roll)
        except MemoryError:
            raise  # A local failure, not a bug in the rules: other nodes may have settled normally.
        except Exception as error:  # noqa: BLE001  (game rules may be third-party code)
            self.accounts, self._touched_accounts, self.treasury = accounts, {}, treasury
            self._put_session(slot, before.copy())
            result = self._void_roll(slot, dice_roll, error)
        self._touched_accounts.update(touched)
        self.session_in(slot).touched.update(before.touched)
        if result.hand_ended:
            self.clock = self.clock.after_hand(slot, self.params)
        return result

    def _settle(self, slot: int, before: GameSession, dice_roll: DiceRoll) -> RollResult:
        session = self._force(slot, SessionEvent.DICE)
        rules, board = session.rules, session.board
        number, (seed, outcome, dice) = session.rolls + 1, dice_roll
        shooter = (session.player_at(session.dice),) if session.has_shooter() else ()
        payment = Payment(self.treasury, self.params.rake_bp, ordinal(self.height))
        for index, seat in enumerate(session.seats):
            if seat and seat.bets and (rows := rules.settle(board, seat.bets, outcome)):
                payment.pay_seat(session, index, self._writable_account(seat.player), rows)
        session.rolls = number
        next_board, ended = rules.advance(board, outcome)
        ended = ended or sum(dice) in self.ending_totals(before)
        session.set_board(next_board, is_last_hand=self.is_last_hand())
        session.exposure_cache = None
        returned = self._refund_uncovered_wins(slot, payment.won, before)
        for bet in returned:
            payment.post(LAYOUT, FIRST_STACK + bet.player, bet.chips)
        assert self.is_solvent(), f"{rules.name} paid more than its declared exposure"
        if ended:
            session.end_hand()
        self._force(slot, SessionEvent.PAID if session.needs_roll() else SessionEvent.EMPTIED)
        next_seat = session.shooter_seat()
        return RollResult(
            session=slot,
            serial=session.serial,
            number=number,
            outcome=outcome,
            dice=dice,
            board_before=board,
            board=session.board,
            shooter=shooter,
            next_shooter=() if next_seat == NOBODY else (session.player_at(next_seat),),
            hand_ended=int(ended),
            bets=tuple(payment.bets),
            returned=tuple(returned),
            postings=payment.postings(),
            seed=seed,
        )

    def _void_roll(self, slot: int, dice_roll: DiceRoll, error: Exception) -> RollResult:
        """Refund every bet of a session whose rules raised an exception, and reset its board."""
        session = self._force(slot, SessionEvent.DICE)
        board, session.rolls = session.board, session.rolls + 1
        seed, outcome, dice = dice_roll
        session.exposure_cache = None
        returned = []
        for index in ascending(session.sets.taken):
            seat = session.writable_seat(index)
            for key in sorted(seat.bets):
                chips = self._refund(session, seat, key)
                returned.append(ReturnedBet(slot, seat.player, *key, chips))
        session.set_board(session.rules.opening_board())
        self._force(slot, SessionEvent.EMPTIED)
        self.failures.append(f"{session.rules.name} session={slot} roll={session.rolls}: {error!r}")
        return RollResult(
            session=slot,
            serial=session.serial,
            number=session.rolls,
            outcome=outcome,
            dice=dice,
            board_before=board,
            board=session.board,
            shooter=(),
            next_shooter=(),
            hand_ended=0,
            bets=(),
            returned=tuple(returned),
            postings=tuple(
                Posting(LAYOUT, FIRST_STACK + bet.player, bet.chips) for bet in returned
            ),
            seed=seed,
            failure=RULES_FAILED,
        )


def _roll_dice(session: GameSession, seed: bytes) -> DiceRoll:
    return (seed, *derive_roll(session.rules, seed, session.serial, session.rolls + 1))


def _combined_refusal(refusal: Receipt, operation: op.PlaceBets, spent: int) -> Receipt:
    """Convert the refusal of one bet in a `PlaceBets` into a refusal of the whole operation.

    `spent` is what the bets before the refused one cost.
    """
    if refusal.code != ReceiptCode.NOT_ENOUGH_CHIPS:
        return refusal
    cost, left = refusal.values
    needed = max(spent + cost, sum(amount for *_, amount in operation.parts))
    return Receipt(ReceiptCode.NOT_ENOUGH_CHIPS, (needed, spent + left))
