"""Model-based test of `GameState` against an independent reference model.

The model is written from the rules and shares no code with `GameState`. It keeps stacks, bets and
the bank in plain lists and dictionaries. It computes the cost of every die face before it accepts a
bet, and pays according to `TinyGame.resolve`. After every step, the model and the state must agree
on whether the operation succeeded, and on all chips, all seats and the shooter.
"""

from copy import deepcopy
from dataclasses import dataclass, field

import msgspec
import pytest
from hypothesis import settings, strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule

from node.game.operations import (
    CreateSession,
    Finish,
    Leave,
    Operation,
    PassDice,
    PlaceBet,
    Ready,
    Reduce,
    Roll,
    SetPaused,
    Sit,
    TakeDown,
    Tick,
    Working,
    place,
)
from node.game.rules import Bet, BetKey
from node.game.session import Phase
from tests.node.game.tables import SHORT_TIMERS, GameHarness, roots
from tests.node.game.tiny import ACE, FIELD, GAME, LAY, MOVE, OFF, RIDE, SIDE, SIDES, STAY, TinyGame

PLAYERS, SLOTS, BETS_MAX, BANK, BUY_IN = 3, 2, 4, 90, 150
PARAMS = msgspec.structs.replace(
    SHORT_TIMERS, bank=BANK, buy_in=BUY_IN, max_sessions=SLOTS, bets_per_seat=BETS_MAX, rake_bp=700
)
RULES = TinyGame()


@dataclass
class ModelBet:
    """A bet in the model. `order` records when it was first made, relative to other bets."""

    stake: int
    order: int
    working: int = 0


@dataclass
class ModelSeat:
    player: int
    has_left: bool = False
    ready: bool = False
    last_active_ms: int = 0
    sitting_out: bool = False
    bets: dict[BetKey, ModelBet] = field(default_factory=dict)

    def rule_bets(self) -> dict[BetKey, Bet]:
        """Return the bets in the form that `GameRules` expects."""
        return {key: Bet(bet.stake, 0, bet.working) for key, bet in self.bets.items()}


@dataclass
class ModelSession:
    """A session in the model."""

    creator: int
    seats: list[ModelSeat | None] = field(default_factory=list)
    board: tuple[int, ...] = (0, 0)
    dice: int = 0
    dice_held: bool = False
    closed: bool = False
    window_start_ms: int = 0
    first_bet_ms: int = 0
    idle_ms: int = 0

    def find_seat(self, player: int) -> ModelSeat | None:
        return next((seat for seat in self.seats if seat and seat.player == player), None)

    def all_bets(self) -> list[tuple[int, BetKey, ModelBet]]:
        return [
            (index, key, bet)
            for index, seat in enumerate(self.seats)
            if seat
            for key, bet in seat.bets.items()
        ]

    def exposure(self, face: int) -> int:
        """Return the bank's exposure to a face. Only contract bets count as sure bank wins."""
        total = 0
        for _, key, bet in self.all_bets():
            needed = bet.stake // RULES.unit(key) * RULES.unit_exposure(key, bet.working, face)
            total += needed if RULES.is_contract(self.board, key) else max(needed, 0)
        return total

    def worst_case(self) -> int:
        return max(0, *map(self.exposure, SIDES))

    def shooter_index(self) -> int | None:
        shooter = self.seats[self.dice] if self.dice_held else None
        if shooter and not shooter.sitting_out:
            return self.dice
        count = len(self.seats)
        order = [(self.dice + step) % count for step in range(count)]
        seated = [(i, seat) for i in order if (seat := self.seats[i]) and not seat.has_left]
        active = [(i, seat) for i, seat in seated if not seat.sitting_out] or seated
        eligible = [i for i, seat in active if RULES.may_shoot(self.board, seat.rule_bets())]
        return eligible[0] if eligible else active[0][0] if active else None

    def move_dice(self, index: int) -> None:
        if index != self.dice:
            self.dice, self.dice_held = index, False

    def end_turn(self) -> None:
        self.move_dice(self.next_seat(self.dice))
        self.dice_held = False

    def close(self, *, is_automatic: bool = False) -> None:
        shooter_index = self.shooter_index()
        if shooter_index is not None:
            is_holder = self.dice_held and shooter_index == self.dice
            self.move_dice(shooter_index)
            shooter = self.seats[shooter_index]
            assert shooter
            self.dice_held = RULES.may_shoot(self.board, shooter.rule_bets())
            shooter.sitting_out |= is_automatic and is_holder and self.dice_held
        for seat in self.seats:
            if seat and not (seat.has_left or seat.ready):
                seat.sitting_out |= seat.last_active_ms < self.window_start_ms
        self.closed = True

    def bets_at(self, index: int) -> dict[BetKey, ModelBet]:
        seat = self.seats[index]
        return seat.bets if seat else {}

    def next_seat(self, index: int) -> int:
        count = len(self.seats)
        order = [(index + step) % count for step in range(1, count)]
        seated = [i for i in order if (seat := self.seats[i]) and not seat.has_left]
        return ([i for i in seated if not self.is_sitting_out(i)] or seated or [index])[0]

    def is_sitting_out(self, index: int) -> bool:
        seat = self.seats[index]
        return seat is not None and seat.sitting_out


def prize_above_stake(key: BetKey, stake: int) -> int:
    return max(RULES.prize(key, stake) - stake, 0)


class ReferenceModel:
    """The model of a whole table: stacks, bank and sessions."""

    def __init__(self) -> None:
        self.stacks = [BUY_IN] * PLAYERS
        self.bank = BANK
        self.tables: list[ModelSession | None] = []
        self.now = self.bet_counter = self.automatic_rolls = self.resumed_ms = 0
        self.is_paused_manually = False
        self.pausers: set[int] = set()

    def is_covered(self) -> bool:
        return sum(table.worst_case() for table in self.tables if table) <= self.bank

    def reserved(self, player: int) -> int:
        """Return the total by which a player's prizes exceed their stakes, over all sessions."""
        return sum(
            prize_above_stake(key, bet.stake)
            for table in self.tables
            if table and (seat := table.find_seat(player))
            for key, bet in seat.bets.items()
        )

    def bank_share(self, table: ModelSession) -> int:
        """Divide the bank among the players at `table` and at the sessions that have bets (R29)."""
        counted = [other for other in self.tables if other and (other is table or other.all_bets())]
        players = {seat.player for other in counted for seat in other.seats if seat}
        return self.bank // max(len(players), 2)

    def refund(self, table: ModelSession, index: int, key: BetKey) -> None:
        seat = table.seats[index]
        assert seat
        stake = seat.bets.pop(key).stake
        self.stacks[seat.player] += stake + RULES.vig(key, stake)

    def refund_with_dependents(self, table: ModelSession, index: int, key: BetKey) -> None:
        self.refund(table, index, key)
        side = BetKey(SIDE, 0)
        if key.kind == RIDE and side in table.bets_at(index):
            self.refund(table, index, side)

    def refund_uncovered(self, table: ModelSession, won: list[tuple[int, BetKey]]) -> None:
        """Refund bets that won and stayed up, newest first, until the bank covers the rest."""
        while not self.is_covered():
            face = max(SIDES, key=lambda f: (table.exposure(f), -f))
            _, index, key = max(
                (bet.order, index, key)
                for index, key, bet in table.all_bets()
                if (index, key) in won and RULES.unit_exposure(key, bet.working, face) > 0
            )
            self.refund_with_dependents(table, index, key)
            self.free_empty_seats(table)

    def free_empty_seats(self, table: ModelSession) -> None:
        table.seats = [None if s and s.has_left and not s.bets else s for s in table.seats]

    # Each operation returns True if it succeeded.

    def create(self, player: int) -> bool:
        free = [i for i, table in enumerate(self.tables) if table is None]
        if not free and len(self.tables) < SLOTS:
            self.tables.append(None)
            free = [len(self.tables) - 1]
        free = free or [i for i, table in enumerate(self.tables) if table and self.is_idle(table)]
        if free:
            self.tables[free[0]] = ModelSession(player, idle_ms=self.now)
        return bool(free)

    def is_idle(self, table: ModelSession) -> bool:
        last_ms = max([table.idle_ms, *(seat.last_active_ms for seat in table.seats if seat)])
        return not table.all_bets() and self.now - last_ms >= PARAMS.absent_ms

    def table(self, slot: int) -> ModelSession | None:
        return self.tables[slot] if slot < len(self.tables) else None

    def active_seat(self, player: int, slot: int) -> tuple[ModelSession, ModelSeat, int] | None:
        table = self.table(slot)
        seat = table.find_seat(player) if table else None
        if not table or not seat or seat.has_left or table.closed:
            return None
        return table, seat, table.seats.index(seat)

    def sit(self, player: int, slot: int) -> bool:
        if not slot and not any(self.tables):
            self.create(player)
        table = self.table(slot)
        if not table:
            return False
        seat = table.find_seat(player)
        if seat and not seat.has_left:
            return False
        if seat:
            seat.has_left = False
        else:
            seat = ModelSeat(player)
            if None in table.seats:
                table.seats[table.seats.index(None)] = seat
            else:
                table.seats.append(seat)
        self.record_activity(seat)
        return True

    def record_activity(self, seat: ModelSeat, *, ready: bool = False) -> None:
        seat.last_active_ms, seat.sitting_out, seat.ready = self.now, False, ready

    def leave(self, player: int, slot: int) -> bool:
        seating = self.active_seat(player, slot)
        if not seating:
            return False
        self.vacate(seating[0], seating[2])
        return True

    def vacate(self, table: ModelSession, index: int) -> None:
        seat = table.seats[index]
        assert seat
        if table.dice == index:
            table.end_turn()
        for key in list(seat.bets):
            if not RULES.is_contract(table.board, key):
                self.refund(table, index, key)
        seat.has_left, seat.ready, seat.sitting_out = True, False, False
        table.idle_ms = self.now
        self.free_empty_seats(table)

    def bet(self, player: int, slot: int, key: BetKey, amount: int) -> bool:
        seating = self.active_seat(player, slot)
        if not seating or amount < 1:
            return False
        table, seat, _ = seating
        if RULES.check_bet(table.board, seat.rule_bets(), key, amount):
            return False
        existing = seat.bets.get(key)
        if existing is None and len(seat.bets) == BETS_MAX:
            return False
        old_stake = existing.stake if existing else 0
        cost = amount + RULES.vig(key, old_stake + amount) - RULES.vig(key, old_stake)
        if cost > self.stacks[player]:
            return False
        was_empty = not table.all_bets()
        self.bet_counter += 1
        order, working = (existing.order, existing.working) if existing else (self.bet_counter, 0)
        seat.bets[key] = ModelBet(old_stake + amount, order, working)
        if not self.is_covered() or (
            prize_above_stake(key, old_stake + amount) > prize_above_stake(key, old_stake)
            and self.reserved(player) > self.bank_share(table)
        ):
            del seat.bets[key]
            if existing:
                seat.bets[key] = existing
            return False
        self.stacks[player] -= cost
        self.record_activity(seat)
        if was_empty:
            table.window_start_ms = table.first_bet_ms = self.now
        return True

    def reduce(self, player: int, slot: int, key: BetKey, amount: int | None) -> bool:
        seating = self.active_seat(player, slot)
        if not seating or key not in seating[1].bets:
            return False
        table, seat, index = seating
        bet = seat.bets[key]
        reduction = bet.stake if amount is None else amount
        if not 1 <= reduction <= bet.stake:
            return False
        if RULES.check_reduce(table.board, seat.rule_bets(), key, reduction):
            return False
        if reduction == bet.stake:
            self.refund_with_dependents(table, index, key)
        else:
            remaining = bet.stake - reduction
            self.stacks[player] += reduction + RULES.vig(key, bet.stake) - RULES.vig(key, remaining)
            bet.stake = remaining
        self.record_activity(seat)
        return True

    def call(self, player: int, slot: int, key: BetKey, working: int) -> bool:
        seating = self.active_seat(player, slot)
        if not seating or key not in seating[1].bets or key.kind != STAY:
            return False
        bet = seating[1].bets[key]
        old_working, bet.working = bet.working, working
        if not self.is_covered():
            bet.working = old_working
            return False
        self.record_activity(seating[1])
        return True

    def ready(self, player: int, slot: int) -> bool:
        seating = self.active_seat(player, slot)
        if seating:
            self.record_activity(seating[1], ready=True)
        return seating is not None

    def roll(self, player: int, slot: int) -> bool:
        seating = self.active_seat(player, slot)
        if not seating:
            return False
        table, shooter, index = seating
        others = [
            seat for seat in table.seats if seat and not seat.has_left and seat is not shooter
        ]
        early = self.now < table.window_start_ms + PARAMS.betting_min_ms
        if (
            not table.all_bets()
            or self.is_paused_manually
            or table.shooter_index() != index
            or not RULES.may_shoot(table.board, shooter.rule_bets())
            or (early and not all(seat.ready for seat in others))
        ):
            return False
        shooter.last_active_ms = self.now
        table.close()
        self.record_activity(shooter, ready=shooter.ready)
        return True

    def pass_dice(self, player: int, slot: int) -> bool:
        seating = self.active_seat(player, slot)
        if not seating or seating[0].board[0] or seating[0].shooter_index() != seating[2]:
            return False
        table, shooter, index = seating
        next_index = table.next_seat(index)
        if next_index == index or table.is_sitting_out(next_index):
            return False
        table.move_dice(next_index)
        self.record_activity(shooter, ready=shooter.ready)
        return True

    def tick(self, slot: int) -> bool:
        table = self.table(slot)
        if not table or table.closed or not table.all_bets() or self.is_paused():
            return False
        deadlines_ms = [table.window_start_ms + PARAMS.betting_max_ms] + [
            max(seat.last_active_ms, table.first_bet_ms) + PARAMS.absent_ms
            for seat in table.seats
            if seat and not seat.has_left
        ]
        is_late = self.now - min(deadlines_ms) > 30_000
        if is_late:
            self.restart_timers()
        absent = [
            index
            for index, seat in enumerate(table.seats)
            if seat
            and not seat.has_left
            and self.now - max(seat.last_active_ms, table.first_bet_ms) >= PARAMS.absent_ms
        ]
        for index in absent:
            self.vacate(table, index)
        if not table.all_bets():
            return True
        if self.now - table.window_start_ms >= PARAMS.betting_max_ms:
            table.close(is_automatic=True)
            self.automatic_rolls += all(
                other.window_start_ms >= table.window_start_ms
                for other in self.tables
                if other and other.all_bets() and not other.closed
            )
            return True
        return bool(absent) or is_late

    def has_missed_heartbeat(self, parent_ms: int) -> bool:
        """Return True if a heartbeat that followed `parent_ms` was due more than 5 s ago."""
        timers_ms = []
        for table in self.tables:
            if table and table.all_bets() and not table.closed:
                timers_ms.append(table.window_start_ms + PARAMS.betting_max_ms)
                if seats := [seat for seat in table.seats if seat and not seat.has_left]:
                    idle_ms = min(seat.last_active_ms for seat in seats)
                    timers_ms.append(max(idle_ms, table.first_bet_ms) + PARAMS.absent_ms)
        next_ms = min((ms for ms in timers_ms if ms > parent_ms), default=parent_ms)
        heartbeats_ms = range(next_ms - 25_000, next_ms + 1, 5_000)
        is_missed = any(parent_ms < ms < self.now - 5_000 for ms in heartbeats_ms)
        return is_missed and not self.is_paused()

    def end_outage(self, parent_ms: int) -> None:
        """Restart the timers that an outage since `parent_ms` restarts, if there was one."""
        if self.has_missed_heartbeat(parent_ms):
            self.restart_timers()
        for table in filter(None, self.tables):
            if table.closed and self.now - parent_ms > 10_000:
                table.first_bet_ms = self.now

    def is_paused(self) -> bool:
        return self.is_paused_manually or self.automatic_rolls == 2

    def set_paused(self, player: int, paused: int) -> bool:
        if paused:
            if self.is_paused_manually or player in self.pausers:
                return False
            self.pausers.add(player)
        elif self.is_paused():
            self.restart_timers()
        else:
            return False
        self.is_paused_manually, self.automatic_rolls = bool(paused), 0
        return True

    def restart_timers(self) -> None:
        for table in filter(None, self.tables):
            table.first_bet_ms = self.now
            is_first_restart = table.window_start_ms > self.resumed_ms
            if not table.closed and (self.is_paused_manually or is_first_restart):
                table.window_start_ms = self.now
        self.resumed_ms = self.now

    def after_success(self, operation: Operation, closed_before: int) -> None:
        """End an automatic pause, and let the players pause again after a roll."""
        if not isinstance(operation, Tick):
            if self.automatic_rolls == 2:
                self.restart_timers()
            self.automatic_rolls = 0
        if self.count_closed() > closed_before and all(
            table.closed or not table.all_bets() or table.window_start_ms > self.resumed_ms
            for table in filter(None, self.tables)
        ):
            self.pausers.clear()

    def count_closed(self) -> int:
        return sum(table.closed for table in self.tables if table)

    def finish(self, player: int, slot: int) -> bool:
        table = self.table(slot)
        if not table or any(table.seats) or table.closed:
            return False
        if table.creator != player and self.now - table.idle_ms < PARAMS.absent_ms:
            return False
        self.tables[slot] = None
        return True

    def settle(self, slot: int, face: int) -> None:
        table = self.tables[slot]
        assert table
        won: list[tuple[int, BetKey]] = []
        self.bet_counter += 1
        for index, seat in enumerate(table.seats):
            if seat:
                self.settle_seat(index, seat, face, won)
        table.board = RULES.advance(table.board, face - 1)[0]
        self.refund_uncovered(table, won)
        for index, key in won:
            if key in table.bets_at(index):
                # A bet that wins and stays up counts as a new bet.
                table.bets_at(index)[key].order = self.bet_counter
        if face == 1:
            table.end_turn()
        for seat in table.seats:
            if seat:
                seat.ready = False
        self.free_empty_seats(table)
        table.closed, table.window_start_ms = False, self.now

    def settle_seat(
        self, index: int, seat: ModelSeat, face: int, won: list[tuple[int, BetKey]]
    ) -> None:
        traveling: dict[BetKey, ModelBet] = {}
        for key, bet in list(seat.bets.items()):
            result = RULES.resolve(key, bet.working, face)
            units, vig = bet.stake // RULES.unit(key), RULES.vig(key, bet.stake)
            if result.lost:
                self.bank += bet.stake + vig
            profit = units * result.profit
            rake = profit * PARAMS.rake_bp // 10_000
            self.bank -= profit - rake
            self.stacks[seat.player] += profit - rake
            if result.profit and not result.stays:
                self.stacks[seat.player] += bet.stake
                self.bank += vig
            if result.profit and result.stays:
                won.append((index, key))
            if not result.stays or result.moves_to is not None:
                del seat.bets[key]
            if result.moves_to is not None:
                traveling[BetKey(MOVE, result.moves_to)] = ModelBet(bet.stake, self.bet_counter)
        for key, bet in traveling.items():
            assert key not in seat.bets, "the previous bet on that number must have won"
            seat.bets[key] = bet


Players = st.integers(0, PLAYERS - 1)
Slots = st.integers(0, SLOTS - 1)
Keys = st.one_of(
    st.builds(BetKey, st.sampled_from([RIDE, SIDE, FIELD, LAY, MOVE, ACE]), st.just(0)),
    st.builds(BetKey, st.just(STAY), st.integers(2, 6)),
    st.builds(BetKey, st.just(MOVE), st.integers(2, 6)),
)
Amounts = st.one_of(st.sampled_from([6, 12, 20, 60]), st.integers(0, 40), st.just(200))


class ModelComparison(RuleBasedStateMachine):
    """Applies every step to both the real state and the reference model."""

    def __init__(self) -> None:
        super().__init__()
        self.game = GameHarness(players=PLAYERS, params=PARAMS)
        self.model = ReferenceModel()
        # Most interesting operations require a seat.
        self.step(0, CreateSession(GAME), lambda: self.model.create(0))
        for player in (0, 1):
            self.step(player, Sit(0), lambda seated_player=player: self.model.sit(seated_player, 0))

    def step(
        self, player: int, operation: Operation, apply_to_model: object, ms: int = 300
    ) -> None:
        assert callable(apply_to_model)
        roots_before = roots(self.game.state)
        self.model.now = self.game.state.time_ms + ms
        if ms > 5_000:
            # Some long gaps are outages, and the others have their heartbeats.
            for gap_ms in [ms] if player % 2 else [5_000] * (ms // 5_000) + [ms % 5_000]:
                parent_ms = self.game.state.time_ms
                self.model.now = parent_ms + gap_ms
                self.model.end_outage(parent_ms)
                self.game.run_block(ms=gap_ms, outage=True)
            roots_before, ms = roots(self.game.state), 0
        (receipt,) = self.game.run_block((player, operation), ms=ms)
        closed_before = self.model.count_closed()
        succeeded = apply_to_model()
        assert (receipt.code == 0) == succeeded, (operation, receipt)
        if succeeded:
            self.model.after_success(operation, closed_before)
        else:
            assert roots(self.game.state) == roots_before

    @rule(player=Players)
    def create(self, player: int) -> None:
        self.step(player, CreateSession(GAME), lambda: self.model.create(player))

    @rule(player=Players, slot=Slots)
    def sit(self, player: int, slot: int) -> None:
        self.step(player, Sit(slot), lambda: self.model.sit(player, slot))

    @rule(player=Players, slot=Slots)
    def leave(self, player: int, slot: int) -> None:
        self.step(player, Leave(slot), lambda: self.model.leave(player, slot))

    @rule(player=Players, slot=Slots, key=Keys, amount=Amounts)
    def bet(self, player: int, slot: int, key: BetKey, amount: int) -> None:
        operation = PlaceBet(slot, *key, amount)
        self.step(player, operation, lambda: self.model.bet(player, slot, key, amount))

    @rule(
        player=Players,
        slot=Slots,
        parts=st.lists(st.tuples(Keys, Amounts), min_size=2, max_size=4),
    )
    def bet_multi_part(self, player: int, slot: int, parts: list[tuple[BetKey, int]]) -> None:
        """Place a multi-part bet. The model places each part, and rolls back on a refusal."""

        def model() -> bool:
            saved_model = deepcopy(self.model)
            if all(self.model.bet(player, slot, key, amount) for key, amount in parts):
                return True
            self.model = saved_model
            return False

        self.step(player, place(slot, parts), model)

    @rule(player=Players, amount=st.integers(1, 30))
    def bet_to_qualify(self, player: int, amount: int) -> None:
        self.bet(player, 0, BetKey(RIDE, 0), amount)

    @rule(player=Players, slot=Slots, key=Keys, amount=Amounts)
    def reduce(self, player: int, slot: int, key: BetKey, amount: int) -> None:
        operation = Reduce(slot, *key, amount)
        self.step(player, operation, lambda: self.model.reduce(player, slot, key, amount))

    @rule(player=Players, slot=Slots, key=Keys)
    def take_down(self, player: int, slot: int, key: BetKey) -> None:
        operation = TakeDown(slot, *key)
        self.step(player, operation, lambda: self.model.reduce(player, slot, key, None))

    @rule(player=Players, slot=Slots, number=st.integers(2, 6), working=st.integers(0, OFF))
    def call(self, player: int, slot: int, number: int, working: int) -> None:
        operation = Working(slot, STAY, number, working)
        key = BetKey(STAY, number)
        self.step(player, operation, lambda: self.model.call(player, slot, key, working))

    @rule(player=Players, slot=Slots)
    def ready(self, player: int, slot: int) -> None:
        self.step(player, Ready(slot), lambda: self.model.ready(player, slot))

    @rule(player=Players, slot=Slots)
    def roll(self, player: int, slot: int) -> None:
        self.step(player, Roll(slot), lambda: self.model.roll(player, slot))

    @rule(player=Players, slot=Slots)
    def pass_dice(self, player: int, slot: int) -> None:
        self.step(player, PassDice(slot), lambda: self.model.pass_dice(player, slot))

    @rule(player=Players, slot=Slots)
    def finish(self, player: int, slot: int) -> None:
        self.step(player, Finish(slot), lambda: self.model.finish(player, slot))

    @rule(player=Players, paused=st.sampled_from([0, 0, 1]))
    def set_paused(self, player: int, paused: int) -> None:
        self.step(player, SetPaused(paused), lambda: self.model.set_paused(player, paused))

    @rule(slot=Slots, faces=st.lists(st.sampled_from(SIDES), min_size=1, max_size=3))
    def leave_unattended(self, slot: int, faces: list[int]) -> None:
        for face in faces:
            self.wait(0, slot, PARAMS.betting_max_ms)
            self.settle(face)

    @rule(player=Players, slot=Slots, ms=st.sampled_from([300, 2_500, 10_000, 31_000, 61_000]))
    def wait(self, player: int, slot: int, ms: int) -> None:
        self.step(player, Tick(slot), lambda: self.model.tick(slot), ms)

    @rule(slot=Slots, face=st.sampled_from(SIDES))
    def play_one_roll(self, slot: int, face: int) -> None:
        """Mark everyone ready, call the roll and settle it, as far as the rules allow."""
        table = self.model.table(slot)
        if table is None or table.closed:
            return
        for player in range(PLAYERS):
            self.ready(player, slot)
        shooter_index = table.shooter_index()
        if shooter_index is not None:
            seat = table.seats[shooter_index]
            assert seat
            self.roll(seat.player, slot)
        if table.closed:
            self.settle(face)

    @rule(
        slot=Slots,
        bets=st.lists(st.tuples(Players, Keys, Amounts), min_size=3, max_size=9),
        faces=st.lists(st.sampled_from(SIDES), min_size=1, max_size=3),
    )
    def play_rounds(self, slot: int, bets: list[tuple[int, BetKey, int]], faces: list[int]) -> None:
        """Play several rounds, so that later single steps act on a layout with many bets."""
        if self.model.table(slot) is None:
            self.create(0)
        for player in range(PLAYERS):
            self.sit(player, slot)
        for face in faces:
            self.bet(0, slot, BetKey(RIDE, 0), 1)
            for player, key, amount in bets:
                self.bet(player, slot, key, amount)
            self.play_one_roll(slot, face)

    @rule(data=st.data(), slot=Slots)
    def change_existing_bet(self, data: st.DataObject, slot: int) -> None:
        """Raise, reduce, take down or call a bet that is on the layout."""
        table = self.model.table(slot)
        bets = table.all_bets() if table else []
        if table is None or not bets:
            return
        index, key, bet = data.draw(st.sampled_from(bets))
        seat = table.seats[index]
        assert seat
        amount = data.draw(st.sampled_from([bet.stake, 6, 20, 1]))
        working = data.draw(st.integers(0, OFF))
        match data.draw(st.sampled_from(["bet", "reduce", "take down", "call"])):
            case "bet":
                self.bet(seat.player, slot, key, amount)
            case "reduce":
                self.reduce(seat.player, slot, key, amount)
            case "take down":
                self.take_down(seat.player, slot, key)
            case _:
                self.call(seat.player, slot, key.number, working)

    @precondition(lambda self: any(table and table.closed for table in self.model.tables))
    @rule(face=st.sampled_from(SIDES))
    def settle(self, face: int) -> None:
        closed = [slot for slot, table in enumerate(self.model.tables) if table and table.closed]
        self.model.now = self.game.state.time_ms + 300
        self.game.run_block(ms=300, outcomes=[(slot, face - 1) for slot in closed])
        for slot in closed:
            self.model.settle(slot, face)

    @invariant()
    def state_matches_model(self) -> None:
        model, state = self.model, self.game.state
        assert self.game.stacks == model.stacks
        assert state.bank == model.bank
        assert state.pause.is_paused == model.is_paused()
        assert len(state.sessions) == len(model.tables)
        for session, table in zip(state.sessions, model.tables, strict=True):
            assert (session is None) == (table is None)
            if session is None or table is None:
                continue
            assert [
                None if seat is None else (seat.player, seat.riding, seat.ready, seat.sitting_out)
                for seat in session.seats
            ] == [
                None if seat is None else (seat.player, seat.has_left, seat.ready, seat.sitting_out)
                for seat in table.seats
            ]
            assert {
                (index, key, bet.stake, bet.working, bet.vig)
                for index, seat in enumerate(session.seats)
                if seat
                for key, bet in seat.bets.items()
            } == {
                (index, key, bet.stake, bet.working, RULES.vig(key, bet.stake))
                for index, key, bet in table.all_bets()
            }
            # Use a copy, so that the real session's exposure cache stays empty as it does in play.
            assert session.copy().worst_case == table.worst_case()
            assert session.board == table.board
            assert (session.phase == Phase.CLOSED) == table.closed
            shooter_index = table.shooter_index()
            assert session.shooter_seat() == (-1 if shooter_index is None else shooter_index)


ModelComparison.TestCase.settings = settings(max_examples=60, stateful_step_count=30, deadline=None)
TestStateMatchesReferenceModel = pytest.mark.slow(ModelComparison.TestCase)
