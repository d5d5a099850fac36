"""What operations and rolls do to the game of a table (PROTOCOL 12).

An operation is checked whole before anything is written, so a refused one changes nothing.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, ClassVar, TypeAlias, get_args

from msgspec.structs import replace

from consensus.encoding import Record, digest
from node.game import operations as op
from node.game.params import CHIPS_MAX, BankMode
from node.game.position_cache import Restaked
from node.game.receipts import (
    DONE,
    FAILURE_CHARS_MAX,
    Posting,
    Receipt,
    ReceiptCode,
    ReturnedBet,
    RollResult,
)
from node.game.rules import Bet, BetKey, Refusal, key_of, ordinal
from node.game.seat import Seat
from node.game.session import NOBODY, GameSession, Phase, SessionEvent
from node.game.shared_state import SharedState
from node.game.treasury import FIRST_RACK, LAYOUT, Payment, apportion

INDEX_MAX = 0xFFFF
"""Operations of a block are counted in sixteen bits (see `ordinal`)."""

# Looked up for every bet, and a member of an Enum is found slowly.
_OPEN, _CLOSING, _CLOSED = Phase.OPEN, Phase.CLOSING, Phase.CLOSED
_BET, _EMPTIED = SessionEvent.BET, SessionEvent.EMPTIED
_RESTAKING = frozenset(get_args(op.Restaking))

_NOT_SEATED = Receipt(ReceiptCode.NOT_SEATED)
_NO_MORE_BETS = Receipt(ReceiptCode.NO_MORE_BETS)
_OWN_ROLL = Receipt(ReceiptCode.OWN_ROLL)
_NO_BET = Receipt(ReceiptCode.NO_BET)


Thrown: TypeAlias = tuple[bytes, int, tuple[int, ...]]
"""The seed of the roll, outcome and dice."""


class GameState(SharedState):
    """What operations and rolls do to all chips and games of a table."""

    __slots__ = ()

    # A block.

    def begin_block(self, height: int, time_ms: int, can_close: bool) -> None:
        """Set what all operations of a block share: its height, agreed time, and dice at hand."""
        self.height, self.time_ms, self.can_close = height, time_ms, can_close
        self._counts = {}

    def apply(self, player: int, operation: Record, index: int) -> Receipt:
        """Apply the operation at `index` of the block, or refuse it and change nothing."""
        handler = self._HANDLERS.get(type(operation))
        if handler is None:
            return Receipt(ReceiptCode.UNKNOWN_OPERATION)
        if not 0 <= player < len(self.accounts):
            return Receipt(ReceiptCode.STRANGER, (max(player, 0),))
        if index > INDEX_MAX:
            return Receipt(ReceiptCode.BLOCK_FULL)
        count = self._counts.get(player, 0)
        if count >= self.params.operations_per_block:
            return Receipt(ReceiptCode.OPERATIONS, (self.params.operations_per_block,))
        self._counts[player] = count + 1
        return handler(self, player, operation, index)

    def apply_batch(
        self, player: int, operations: Sequence[Any], first: int
    ) -> list[Receipt] | None:
        """Do as `apply` with each operation of a member, from index `first` on, in half the time.

        Returns None, with nothing done, unless all are `Restaking` and within the bounds of a block.
        """
        count = self._counts.get(player, 0) + len(operations)
        fits = count <= self.params.operations_per_block and first + len(operations) <= INDEX_MAX
        if not (fits and _RESTAKING.issuperset(map(type, operations))):
            return None
        self._counts[player] = count
        return self._restake(player, operations, first)

    def end_block(self) -> tuple[int, ...]:
        """Close the betting where the roll was called, assert the books, return those sessions."""
        layouts = prizes = 0
        closed = []
        for slot, session in enumerate(self.sessions):
            if session is not None:
                layouts += session.layout
                prizes += session.prizes
                if session.phase == _CLOSING:
                    closed.append(slot)
        for slot in closed:
            self._must(slot, SessionEvent.BLOCK_END)
        racks = 0
        for account in self.accounts:
            racks += account.chips
        self.treasury.check(racks, layouts, prizes)
        assert self.is_solvent(), (
            f"a bank of {self.bank} for a worst case of {self.exposed()} (R29)"
        )
        return tuple(closed)

    def _change(self, player: int, slot: int) -> tuple[GameSession, int, Seat] | Receipt:
        """Return session and seat if the player may change bets there now (R7), or why not."""
        sessions = self.sessions
        session = sessions[slot] if 0 <= slot < len(sessions) else None
        if session is None:
            return Receipt(ReceiptCode.NO_SESSION, (max(slot, 0),))
        index = session.seat_of.get(player)
        seat = None if index is None else session.seats[index]
        if seat is None or index is None or seat.riding:
            return _NOT_SEATED
        if session.phase >= _CLOSED:
            return _NO_MORE_BETS
        return _OWN_ROLL if session.caller == index else (session, index, seat)

    def _hear(self, session: GameSession, index: int, seat: Seat) -> None:
        """Take note that a player is there. Dice that lie before who sat out come with that word."""
        if seat.out or seat.ready:
            if seat.out and session.dice == index:
                session.dice_ms = self.time_ms
            seat.ready = seat.out = False
        seat.last_ms = self.time_ms

    # Sessions and seats.

    def _create_session(self, player: int, operation: op.CreateSession, index: int) -> Receipt:
        game = self._games.get(operation.game)
        if game is None:
            return Receipt(ReceiptCode.NO_GAME, (max(operation.game, 0),))
        own = sum(s is not None and s.creator == player for s in self.sessions)
        if own >= self.params.sessions_per_player:
            return Receipt(ReceiptCode.SESSIONS_OF_PLAYER, (own,))
        slot = self._free_slot()
        if slot is None:
            return Receipt(ReceiptCode.SESSIONS, (self.params.max_sessions,))
        serial = ordinal(self.height, index)
        session = GameSession.opened(game.rules, operation.game, serial, player, self.time_ms)
        self._put_session(slot, session)
        return Receipt(ReceiptCode.DONE, (slot,))

    def _free_slot(self) -> int | None:
        """Return the lowest free slot, a new one, or that of a game that everybody abandoned."""
        if None in self.sessions:
            return self.sessions.index(None)
        if len(self.sessions) < self.params.max_sessions:
            return len(self.sessions)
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
            # What the table refuses outright has no values yet.
            return Receipt(refusal.code, refusal.values or session.occupancy())
        self._put_session(slot, None)
        return DONE

    def _sit(self, player: int, operation: op.Sit, index: int) -> Receipt:
        slot = operation.session
        if self.params.bank_mode == BankMode.BANKER and player == self.params.banker:
            return Receipt(ReceiptCode.BANKER)
        if slot == 0 and not any(self.sessions):
            # Several who sit down at an empty table at one moment meet in one game.
            (game,) = self._games
            self._create_session(player, op.CreateSession(game), index)
        session = self._session(slot)
        if session is None:
            return Receipt(ReceiptCode.NO_SESSION, (max(slot, 0),))
        seat = session.seat_of.get(player)
        if seat is not None and session.is_seated(seat):
            return Receipt(ReceiptCode.SEATED)
        return Receipt(ReceiptCode.DONE, (self._own_session(slot).sit(player, self.time_ms),))

    def _leave(self, player: int, operation: op.Leave, _index: int) -> Receipt:
        found = self._change(player, operation.session)
        if type(found) is Receipt:
            return found
        return Receipt(ReceiptCode.DONE, (self._vacate(operation.session, found[1]),))

    def _vacate(self, slot: int, index: int) -> int:
        """Let a seat leave; return the chips that went back to its rack (R30)."""
        session = self._own_session(slot)
        player = session.player_at(index)
        prizes = session.prizes
        back = session.vacate(index, self.time_ms)
        chips = sum(bet.stake + bet.vig for bet in back)
        if back:
            self._give_back(player, chips, len(back))
            self.treasury.prizes += session.prizes - prizes
            if session.layout == 0 and session.phase != _OPEN:
                self._must(slot, SessionEvent.EMPTIED)
        return chips

    def _give_back(self, player: int, chips: int, bets: int) -> None:
        account = self._own_account(player)
        self.treasury.unstake(account, chips)
        account.open_bets -= bets

    def _cover(
        self, slot: int, won: Mapping[tuple[int, BetKey], None], before: GameSession
    ) -> list[ReturnedBet]:
        """Give back what won and stays up, the newest first, until the bank covers it again.

        `before` is the session as the dice found it.
        Nothing else can be short: before the roll the bank held the prize of every other bet.
        """
        returned: list[ReturnedBet] = []
        while won and not self.covers():
            session = self._own_session(slot)
            found = session.to_return(won, before)
            if found is None:
                break
            index, key = found
            seat = session.own_seat(index)
            for each in (key, *session.rules.dependents(seat.bets, key)):
                prizes = session.prizes
                bet = session.remove(seat, each)
                chips = bet.stake + bet.vig
                self.treasury.prizes += session.prizes - prizes
                self._give_back(seat.player, chips, 1)
                returned.append(ReturnedBet(slot, seat.player, *each, chips))
            session.free_if_done(index)
        return returned

    # Bets.

    def _restake_one(self, player: int, operation: op.Restaking, index: int) -> Receipt:
        return self._restake(player, (operation,), index)[0]

    def _restake(
        self, player: int, operations: Sequence[op.Restaking], first: int
    ) -> list[Receipt]:
        """Put chips on bets and take them off; the bank covers the rest, for these had offset nothing.

        The hot path. None of it closes a session or moves the bank, so who has changed a bet at a
        seat is not asked again whether it may.
        """
        treasury, account, receipts = self.treasury, self.accounts[player], []
        share = treasury.free(0) // len(self.accounts)
        own: dict[int, tuple[GameSession, int, Seat]] = {}
        for now, operation in enumerate(operations, ordinal(self.height, first)):
            slot = operation.session
            found = own.get(slot) or self._change(player, slot)
            if type(found) is Receipt:
                receipts.append(found)
                continue
            session, index, seat = found
            change = self._games[session.game].restake(
                seat.bets, seat.position, session.board, operation
            )
            if type(change) is Refusal:
                receipts.append(Receipt(change.code, change.values))
                continue
            if type(operation) is op.PlaceBet and (
                refused := self._beyond_means(session, seat, change, share)
            ):
                receipts.append(refused)
                continue
            if slot not in own:
                account = account if own else self._own_account(player)
                session = self._own_session(slot)
                seat = session.own_seat(index)
                own[slot] = session, index, seat
                self._hear(session, index, seat)
            if session.known is not None:
                session.set_exposure(session.restaked(seat, change))
            treasury.stake(account, change.chips, change.prize)
            account.open_bets += change.bets
            session.layout += change.chips
            session.prizes += change.prize
            change.apply(seat.bets, now)
            seat.position, seat.reserved = change.after, None
            if session.phase is _OPEN or not session.layout:
                self._must(slot, _BET if session.layout else _EMPTIED)
            receipts.append(change.receipt)
        return receipts

    def _beyond_means(
        self, session: GameSession, seat: Seat, change: Restaked, share: int
    ) -> Receipt | None:
        """Refuse more chips that seat, rack or bank have no room for; each player has a `share` of that."""
        if change.bets and len(seat.bets) >= self.params.bets_per_seat:
            return Receipt(ReceiptCode.BETS, (self.params.bets_per_seat,))
        chips = self.accounts[seat.player].chips
        if change.chips > chips:
            return Receipt(ReceiptCode.RACK, (change.chips, chips))
        if self.treasury.prizes + change.prize <= share:
            return None  # one share could pay every prize
        uncovered = self._uncovered(session, session.restaked(seat, change))
        return uncovered or self._over_share(session, seat, change)

    def _place_bets(self, player: int, operation: op.PlaceBets, index: int) -> Receipt:
        """Place every part; if one is refused, what was written for those before it is put back."""
        slot = operation.session
        found = self._change(player, slot)
        if type(found) is Receipt:
            return found
        at = found[1]
        account, session = self._own_account(player), self._own_session(slot)
        seat = session.own_seat(at)
        before = replace(account), replace(session), replace(seat, bets=dict(seat.bets))
        treasury = self.treasury.fork()
        # A block's bound on a player's operations is one on the work they make.
        self._counts[player] += len(operation.parts) - 1
        for part in op.bets_of(operation):
            receipt = self._restake_one(player, part, index)
            if receipt.code:
                chips = self.accounts[player].chips
                self.accounts[player], self.sessions[slot], session.seats[at] = before
                self.treasury = treasury
                return _whole(receipt, operation, before[0].chips, chips)
        return DONE

    def cost(self, player: int, bet: op.PlaceBet) -> int:
        """Return the chips that a bet would take from the rack: those on it, and more vig."""
        found = self._change(player, bet.session)
        if type(found) is Receipt:
            return bet.amount
        session, _, seat = found
        placed = self._games[session.game].restake(seat.bets, seat.position, session.board, bet)
        return bet.amount if type(placed) is Refusal else placed.chips

    def _over_share(self, session: GameSession, seat: Seat, change: Restaked) -> Receipt | None:
        """Refuse what would let one player's bets reserve more of the bank than a share (R29)."""
        player, key = seat.player, change.key
        before = 0 if change.bets else seat.bets[key].stake
        more = session.beyond(key, change.stake) - session.beyond(key, before)
        players = len(self.accounts) - (self.params.bank_mode == BankMode.BANKER)
        if not more or players == 1:
            return None
        reserved = more + sum(
            one.reserved_by(one.seat_of[player])
            for one in self.sessions
            if one is not None and player in one.seat_of
        )
        share = self.treasury.free(0) // players
        return Receipt(ReceiptCode.SHARE, (reserved, share)) if reserved > share else None

    def _uncovered(self, session: GameSession, exposure: int) -> Receipt | None:
        """Refuse what would make the exposure of a session more than the bank can cover (R29)."""
        exposed, more = self.exposed(), session.worst_of(exposure) - session.worst
        if self.treasury.covers(exposed + more):
            return None
        return Receipt(ReceiptCode.BANK, (more, max(self.treasury.free(exposed), 0)))

    def _working(self, player: int, operation: op.Working, _index: int) -> Receipt:
        slot = operation.session
        found = self._change(player, slot)
        if type(found) is Receipt:
            return found
        session, index, seat = found
        key, working = key_of(operation.kind, operation.number), operation.working
        bet = seat.bets.get(key)
        if bet is None:
            return _NO_BET
        if not 0 <= working <= 2:
            return Receipt(ReceiptCode.WORKING, (max(working, 0),))
        refusal = session.rules.check_working(session.board, seat.bets, key, working)
        if refusal is not None:
            return Receipt(refusal.code, refusal.values)
        sure, exposure = self.treasury.covers(self.treasury.prizes), None
        if not sure or session.known is not None:
            exposure = session.exposure_after_working_call(key, bet, working)
            if not sure and (refused := self._uncovered(session, exposure)):
                return refused
        session = self._own_session(slot)
        seat = session.own_seat(index)
        self._hear(session, index, seat)
        seat.bets[key], seat.position = Bet(bet.stake, bet.id, working, bet.vig), None
        if exposure is not None:
            session.set_exposure(exposure)
        return DONE

    # The dice.

    def _ready(self, player: int, operation: op.Ready, _index: int) -> Receipt:
        slot = operation.session
        found = self._change(player, slot)
        if type(found) is Receipt:
            return found
        session, index = self._own_session(slot), found[1]
        seat = session.own_seat(index)
        self._hear(session, index, seat)
        seat.ready = True
        return DONE

    def _roll(self, player: int, operation: op.Roll, _index: int) -> Receipt:
        return self._throw(player, operation.session, SessionEvent.ROLL)

    def _pass_dice(self, player: int, operation: op.PassDice, _index: int) -> Receipt:
        return self._throw(player, operation.session, SessionEvent.DECLINE)

    def _throw(self, player: int, slot: int, event: SessionEvent) -> Receipt:
        session = self._session(slot)
        if session is None:
            return Receipt(ReceiptCode.NO_SESSION, (max(slot, 0),))
        index = session.seat_of.get(player)
        if index is None or not session.is_seated(index):
            return _NOT_SEATED
        if refusal := self._fire(slot, event, index):
            return Receipt(refusal.code, refusal.values)
        seat = self._own_session(slot).own_seat(index)
        seat.out, seat.last_ms = False, self.time_ms
        return DONE

    def _tick(self, player: int, operation: op.Tick, _index: int) -> Receipt:
        """Fire what is due: absent seats leave, then the roll is called or the dice go on."""
        slot = operation.session
        session = self._session(slot)
        if session is None:
            return Receipt(ReceiptCode.NO_SESSION, (max(slot, 0),))
        due_ms = session.due_ms(self.params)
        if due_ms is not None and due_ms > self.time_ms:
            # Remembered with the session, so a flood of ticks costs little.
            return Receipt(ReceiptCode.NOT_DUE, (due_ms - self.time_ms,))
        absent = session.absent(self.time_ms, self.params)
        for index in absent:
            self._vacate(slot, index)
        refusal = self._fire(slot, SessionEvent.WINDOW_OVER)
        if refusal is not None and refusal.code == ReceiptCode.NOT_DUE:
            refusal = self._fire(slot, SessionEvent.THROWER_SLOW)
        if refusal is None or absent:
            return Receipt(ReceiptCode.DONE, (len(absent),))
        return Receipt(refusal.code, refusal.values)

    # The pool.

    def _fund(self, player: int, operation: op.Fund, _index: int) -> Receipt:
        if code := self._pool_is_shut():
            return Receipt(code)
        amount, chips = operation.amount, self.accounts[player].chips
        if not 0 < amount <= CHIPS_MAX:
            return Receipt(ReceiptCode.AMOUNT, (max(amount, 0), CHIPS_MAX))
        if amount > chips:
            return Receipt(ReceiptCode.RACK, (amount, chips))
        self.treasury.fund(self._own_account(player), amount)
        self._share_pool()
        return DONE

    def _withdraw(self, player: int, operation: op.Withdraw, _index: int) -> Receipt:
        if code := self._pool_is_shut():
            return Receipt(code)
        amount, part = operation.amount, self.accounts[player].pooled
        if not 0 < amount <= part:
            return Receipt(ReceiptCode.POOL_PART, (max(amount, 0), part))
        idle = self.treasury.idle(self.exposed())
        if amount > idle:
            return Receipt(ReceiptCode.POOL_PROMISED, (idle,))
        self.treasury.fund(self._own_account(player), -amount)
        return DONE

    def _pool_is_shut(self) -> ReceiptCode | None:
        if self.params.bank_mode != BankMode.POOL:
            return ReceiptCode.NO_POOL
        shut = any(s is not None and s.phase == Phase.CLOSED for s in self.sessions)
        return ReceiptCode.POOL_WAITS if shut else None

    def _share_pool(self) -> None:
        """Give the owners of the pool what it gained or lost since it was last shared out."""
        if self.params.bank_mode != BankMode.POOL:
            return
        parts = [account.pooled for account in self.accounts]
        if sum(parts) in {0, self.bank}:
            return
        for player, part in enumerate(apportion(parts, self.bank)):
            if part != parts[player]:
                self._own_account(player).pooled = part

    _HANDLERS: ClassVar[Mapping[type, Callable[["GameState", int, Any, int], Receipt]]] = {
        op.CreateSession: _create_session,
        op.Sit: _sit,
        op.Leave: _leave,
        op.PlaceBet: _restake_one,
        op.PlaceBets: _place_bets,
        op.Reduce: _restake_one,
        op.TakeDown: _restake_one,
        op.Working: _working,
        op.Ready: _ready,
        op.Roll: _roll,
        op.PassDice: _pass_dice,
        op.Tick: _tick,
        op.Finish: _finish,
        op.Fund: _fund,
        op.Withdraw: _withdraw,
    }

    def settle(self, slot: int, seed: bytes) -> RollResult:
        """Roll and pay a closed session from the 32-byte seed of its beacon roll (R8).

        Sessions that closed in one block share a seed; the serial and roll number make each
        session's dice its own. Whatever the rules of the game raise costs that game its round and
        nobody else anything: all is as before the roll, and its bets go back.
        """
        session, accounts, touched = self.sessions[slot], self.accounts, self._touched_accounts
        assert session is not None, f"no session {slot}"
        before, treasury = session.snapshot(), self.treasury.fork()
        # Accounts that are written to from here on are copied first, as at the beginning of a block.
        self.accounts, self._touched_accounts = list(accounts), {}
        thrown: Thrown = (seed, 0, ())
        try:
            thrown = _throw(before, seed)
            result = self._settle(slot, before, thrown)
        except MemoryError:
            raise  # this computer's fault, not that of the rules: others may have paid
        except Exception as error:  # noqa: BLE001  (a game is somebody else's program)
            self.sessions[slot], self.accounts, self.treasury = before, accounts, treasury
            self._touched_accounts, self._touched_sessions[slot] = touched, None
            return self._call_off(slot, thrown, error)
        self._touched_accounts.update(touched)
        return result

    def _settle(self, slot: int, before: GameSession, thrown: Thrown) -> RollResult:
        session = self._must(slot, SessionEvent.DICE)
        rules, board = session.rules, session.board
        number, (seed, outcome, dice) = session.rolls + 1, thrown
        thrower = (session.player_at(session.dice),) if session.is_thrown() else ()
        now = ordinal(self.height)
        payment = Payment(self.treasury, self.params.rake_bp, now)
        self._pay(session, outcome, payment, now)
        session.rolls = number
        session.board, ended = rules.advance(board, outcome)
        session.known = None
        returned = self._cover(slot, payment.won, before)
        for bet in returned:
            payment.post(LAYOUT, FIRST_RACK + bet.player, bet.chips)
        assert self.is_solvent(), f"{rules.name} paid more than it had said"
        self._share_pool()
        if ended:
            session.end_hand(self.time_ms)
        self._must(slot, SessionEvent.PAID if session.layout else SessionEvent.EMPTIED)
        holder = session.holder()
        return RollResult(
            session=slot,
            serial=session.serial,
            number=number,
            outcome=outcome,
            dice=dice,
            board_before=board,
            board=session.board,
            thrower=thrower,
            next_thrower=() if holder == NOBODY else (session.player_at(holder),),
            hand_ended=int(ended),
            bets=tuple(payment.bets),
            returned=tuple(returned),
            postings=payment.postings(),
            seed=seed,
        )

    def _call_off(self, slot: int, thrown: Thrown, error: Exception) -> RollResult:
        """Send back every bet of a game whose rules failed; it may be played on from its beginning."""
        session = self._must(slot, SessionEvent.DICE)
        board, session.rolls = session.board, session.rolls + 1
        seed, outcome, dice = thrown
        self.treasury.prizes -= session.prizes
        returned = []
        for player, key, bet in session.call_off():
            self._give_back(player, bet.stake + bet.vig, 1)
            returned.append(ReturnedBet(slot, player, *key, bet.stake + bet.vig))
        self._must(slot, SessionEvent.EMPTIED)
        self.failures.append(f"{session.rules.name} game={slot} roll={session.rolls}: {error!r}")
        return RollResult(
            session=slot,
            serial=session.serial,
            number=session.rolls,
            outcome=outcome,
            dice=dice,
            board_before=board,
            board=session.board,
            thrower=(),
            next_thrower=(),
            hand_ended=0,
            bets=(),
            returned=tuple(returned),
            postings=tuple(Posting(LAYOUT, FIRST_RACK + bet.player, bet.chips) for bet in returned),
            seed=seed,
            failure=type(error).__name__[:FAILURE_CHARS_MAX],
        )

    def _pay(self, session: GameSession, outcome: int, payment: Payment, now: int) -> None:
        """Pay every seat what an outcome does to its bets."""
        game, rules, board = self._games[session.game], session.rules, session.board
        remembered = game.remembered(board, outcome)
        for index, seat in enumerate(session.seats):
            if seat is None or not seat.bets:
                continue
            position = seat.position
            settled = remembered.get(position)
            if settled is None:
                rows = rules.settle(board, seat.bets, outcome)
                if position is not None:
                    settled = game.learn(position, board, outcome, rows)
                if settled is None and rows:
                    settled = game.apply(session.own_seat(index).bets, rows, now)
            if settled is not None and settled.rows:
                payment.pay_seat(session, index, self._own_account(seat.player), settled)


def _throw(session: GameSession, seed: bytes) -> Thrown:
    number = (session.rolls + 1).to_bytes(8, "big")
    own = digest("dice", seed + session.serial.to_bytes(8, "big") + number)
    return (seed, *session.rules.outcome(own))


def _whole(refused: Receipt, operation: op.PlaceBets, chips: int, left: int) -> Receipt:
    """Return the refusal of a part as one of the whole: the rack of `chips` had `left` by then."""
    if refused.code != ReceiptCode.RACK:
        return refused
    wanted = max(refused.values[0] + chips - left, sum(amount for *_, amount in operation.parts))
    return Receipt(ReceiptCode.RACK, (wanted, chips))
