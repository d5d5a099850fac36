"""An independent ledger that re-executes every finalized block and recounts every chip.

The checker trusts only signatures and the receipts of refused operations. It recomputes the effect
of each operation, the dice and the payouts from the encoded blocks and roll proofs, using
the game's reference model and SHA-256. It then compares them with the replicas' results.
"""

import hashlib
from collections.abc import Collection, Iterator, Sequence
from copy import copy
from itertools import product
from math import floor
from operator import sub
from typing import Any

from consensus import encoding
from consensus.crypto.signing import Domain, PublicKey, Verify, parse_envelope, verify_envelope
from consensus.protocol.messages import Body, Header, block_hash
from netsim.checkers import house_edge
from netsim.checkers.applicants import JoinRequestLog
from netsim.checkers.blocks import MoveHeader
from netsim.checkers.dealers import DealerModel
from netsim.checkers.dice_reference import dice_from_proof
from netsim.checkers.game_reference import Resolution
from netsim.checkers.invariants import InvariantViolationError
from netsim.checkers.lifecycle import LifecycleChecker
from netsim.checkers.operation_tags import Tag
from netsim.checkers.pauses import PauseChecker
from netsim.checkers.play_counts import PlayCounts
from netsim.checkers.position import Position
from netsim.checkers.rate_limit import RateLimitChecker
from netsim.checkers.references import reference_in_hand
from netsim.checkers.session_model import BetModel, Key, SessionModel
from node.game.params import GameParams
from node.game.receipts import BlockResult, Receipt, ReturnedBet, RollResult
from node.replica.state import ChainState

BET_CHANGES = frozenset(
    {Tag.LEAVE, Tag.PLACE_BET, Tag.PLACE_BETS, Tag.REDUCE, Tag.TAKE_DOWN, Tag.WORKING}
)
"""The operations that must be refused once betting has closed."""
DONE, TOO_LATE = 0, 57
DONE_BETTING, STAY_READY = 0, 1
"""Values of the field `stay` of a ready operation."""
CLOCK_STEP_MS = 30_000
"""In a game with a time limit, the most playing time that one block can use up."""
HEARTBEATS_MS = (25_000, 20_000, 15_000, 10_000, 5_000, 0)
"""How long before a game timer expires the table must make a block (PROTOCOL 12.4)."""
LATE_HEARTBEAT_MS, LATE_DICE_MS = 5_000, 10_000
"""A block ends an outage if a heartbeat is more overdue, or if dice were awaited for longer."""
LATE_TICK_MS = 30_000
"""How overdue a game timer may be and still fire.

A tick, the operation that fires expired timers, restarts a timer that is more overdue than this.
"""


class AccountingChecker:
    """Maintains an independent ledger for one game, and checks each block against it.

    The methods raise `InvariantViolationError` when a replica's result differs from the ledger.
    """

    def __init__(
        self,
        chain_id: bytes,
        params: GameParams,
        identities: Sequence[PublicKey],
        verify: Verify,
        *,
        stacks: Sequence[int] = (),
        validators: int = 0,
    ) -> None:
        """Create the genesis ledger of the players with these keys, in slot order.

        By default, their opening `stacks` are the buy-in, and all of them are `validators`.
        """
        self.chain_id, self._params, self._verify = chain_id, params, verify
        self._hand = 1
        self._game = reference_in_hand(params, self._hand)
        self._distinct_rolls = [dice for dice in self._game.rolls if list(dice) == sorted(dice)]
        self.guests: list[int] = []
        self.identities = list(identities)
        self.chips = list(stacks) or [params.buy_in] * len(identities)
        self.bought_in = list(self.chips)
        self.handed_over: dict[int, int] = {}
        """The chips that each restored seat took along, by the old member's slot."""
        self.rebuys = [0] * len(identities)
        self._requests = JoinRequestLog()
        self.seqs = [0] * len(identities)
        self._rate_limit = RateLimitChecker(params.kb_per_minute, self.guests)
        self.bank = params.bank
        self.tally = PlayCounts()
        self.outcome_counts = [0] * 36
        """The frequency of each outcome of the first two dice, in order from 1-1 to 6-6."""
        self.bet_sums: dict[str, list[int]] = {}
        """The four totals that estimate a bet's house edge, by bet name (see `house_edge.Sums`)."""
        self.lifecycle = LifecycleChecker(validators or len(identities), self.guests)
        self._pauses = PauseChecker()
        self._resumed_ms = self._played_ms = 0
        self._last_hands: list[int] | None = None  # session slots, once time is up
        self._provisional_stacks: Sequence[int] = ()  # as reported for the previous block
        self._closing: Sequence[int] = ()  # the sessions that close in the current block
        self.height = self._time_ms = 0
        self._has_just_moved = False
        self._sessions: dict[int, SessionModel] = {}
        self._closes: dict[int, bytes] = {}  # height -> block hash
        self.roll_proofs: dict[tuple[int, int], bytes] = {}
        """The proofs from `record_proof`, by session serial and roll number."""
        self._dealers = DealerModel(validators or len(identities))
        self._used_secret_ids: dict[tuple[int, int, int, int], None] = {}
        # closing height -> the dealers whose secrets the roll must use
        self._dealers_at: dict[int, tuple[int, ...]] = {}

    def position(self) -> Position:
        """Return a copy of the chips, the seats and the progress of the game."""
        return Position(
            game=self._game, hand=self._hand, played_ms=self._played_ms, bank=self.bank,
            chips=tuple(self.chips), bought_in=tuple(self.bought_in), rebuys=tuple(self.rebuys),
            handed_over=dict(self.handed_over), seqs=tuple(self.seqs),
            is_paused=self._pauses.is_paused(),
            sessions={slot: session.copy() for slot, session in self._sessions.items()},
        )  # fmt: skip

    # Blocks.

    def post_block(
        self,
        header: Header | MoveHeader,
        body: Body,
        result: BlockResult,
        validators: Sequence[int],
    ) -> None:
        """Apply the next finalized block, whose epoch has the members in `validators`.

        This adds to `apply_block` what depends on the epoch.
        """
        if isinstance(header, MoveHeader):
            self.tally = PlayCounts()
            self.apply_block(b"", self._time_ms, body, result)
            self._move(header, validators)
            return
        if self._has_just_moved:  # The time that the move took does not count.
            self._has_just_moved, self._time_ms, self._resumed_ms = False, header.time_ms, 0
            self._restart_timers(was_manual=False)
        if header.parent_view == 0 and header.epoch:
            self._dealers = DealerModel(len(validators))
        carried = {slot for slot, session in self._sessions.items() if session.is_carried}
        closes_betting = not carried.issuperset(result.closed)
        self.lifecycle.on_block(header.epoch, validators, closes_betting=closes_betting)
        self.apply_block(block_hash(encoding.encode(header)), header.time_ms, body, result)

    def _move(self, move: MoveHeader, validators: Sequence[int]) -> None:
        """Go on at a new table, which has its own validators and dice (PROTOCOL 15.6)."""
        self.chain_id, self._params, self._has_just_moved = move.chain_id, move.params, True
        self._dealers = DealerModel(len(validators))
        self._used_secret_ids, self._requests = {}, JoinRequestLog()
        barred = [slot for slot, key in enumerate(self.identities) if self._is_barred(key)]
        self.lifecycle.on_move(validators, barred)
        for slot in barred:
            self._unseat(slot)
        present = {*move.founders, *self.guests}
        for session in self._sessions.values():
            session.is_carried = session.closed_at > 0
            session.sitting_out |= {slot: None for slot in session.seats if slot not in present}
            if not session.is_carried and any(p in session.sitting_out for p in session.shooter):
                session.shooter = ()

    def _is_barred(self, identity: bytes) -> bool:
        return hashlib.sha256(identity).digest()[:8] in self._params.barred

    def apply_block(self, hash_: bytes, time_ms: int, body: Body, result: BlockResult) -> None:
        """Apply the next finalized block, and check the result that a replica reported for it."""
        self.height += 1
        self._run_clock(time_ms)
        self._advance_time(time_ms)
        height = self.height
        if (result.height, result.time_ms) != (height, time_ms):
            raise InvariantViolationError(
                f"ledger: block {height} at time {time_ms} is reported as block "
                f"{result.height} at time {result.time_ms}"
            )
        rolls, actions = iter(result.rolls), body.actions
        for item in body.system:
            self._apply_system_item(item, rolls)
        if (extra_roll := next(rolls, None)) is not None:
            raise InvariantViolationError(
                f"dice: block {height} reports roll {extra_roll.number} but has no "
                "settlement for it"
            )
        self._check_provisional_stacks()
        self._finish_removals()
        self.lifecycle.must_end |= self._last_hands == []
        if len(actions) != len(result.actions):
            raise InvariantViolationError(
                f"ledger: block {height} has {len(actions)} actions but reports "
                f"{len(result.actions)}"
            )
        self._closing = result.closed
        index = 0
        guests = {slot: None for slot in self.guests if not self.lifecycle.is_removed(slot)}
        for envelope, (player, seq, receipts) in zip(actions, result.actions, strict=True):
            operations = self._verify_action(envelope, player, seq)
            if len(operations) != len(receipts):
                raise InvariantViolationError(
                    f"ledger: an action has {len(operations)} operations but "
                    f"{len(receipts)} receipts"
                )
            size, charged = len(envelope), []
            for operation, receipt in zip(operations, receipts, strict=True):
                guest_count = len(self.guests)
                self._apply(player, operation, receipt, index)
                index += 1
                if len(self.guests) > guest_count:
                    size -= len(operation[1])  # The approval that adds a guest is free.
                else:
                    charged.append(operation)
            self._rate_limit.charge(player, size, charged, guests, time_ms)
        for slot in result.closed:
            self._sessions[slot].closed_at, self._sessions[slot].is_carried = height, False
        if result.closed:
            self._pauses.on_close()
            self._check_cover()
            self._closes[height] = hash_
            self._dealers_at[height] = self._dealers.consume_secrets()
        self._check_conservation()

    def _advance_time(self, time_ms: int) -> None:
        """Take the time of a new block, and restart the timers if it ends an outage."""
        parent_ms, self._time_ms = self._time_ms, time_ms
        timers_ms = [each.since_ms + self._window_ms(each) for each in self._betting_sessions()]
        for session in self._sessions.values():
            if session.is_called:
                if time_ms - parent_ms > LATE_DICE_MS:
                    session.active_ms = time_ms
            elif self._needs_roll(session):
                timers_ms += sorted(self._absence_deadlines_ms(session).values())[:1]
        pending_ms = [ms for ms in timers_ms if ms > parent_ms]
        if pending_ms and not self._pauses.is_paused():
            heartbeats_ms = (min(pending_ms) - before_ms for before_ms in HEARTBEATS_MS)
            if any(parent_ms < ms < time_ms - LATE_HEARTBEAT_MS for ms in heartbeats_ms):
                self._restart_timers(was_manual=False)

    def _window_ms(self, session: SessionModel) -> int:
        return session.window_ms(self._params)

    def _needs_roll(self, session: SessionModel) -> bool:
        return any(session.seats.values()) or bool(self._params.hands and session.point)

    def _betting_sessions(self) -> list[SessionModel]:
        """Return the sessions that need a roll and have not requested it."""
        uncalled = (session for session in self._sessions.values() if not session.is_called)
        return [session for session in uncalled if self._needs_roll(session)]

    def _run_clock(self, time_ms: int) -> None:
        """In a game with a time limit, count the playing time up to a new block (PROTOCOL 12.4).

        Once the time is up, each session may finish its shooter's turn, the last hand. This method
        tracks the sessions that have not finished yet. The limit on how long those hands may take
        is not modeled.
        """
        params, sessions = self._params, self._sessions
        with_bets = [slot for slot, session in sessions.items() if any(session.seats.values())]
        if not params.minutes or self._pauses.is_paused() or not (self._played_ms or with_bets):
            return
        self._played_ms += min(time_ms - self._time_ms, CLOCK_STEP_MS)
        if self._played_ms >= params.minutes * 60_000:
            begun = [slot for slot, s in sessions.items() if s.is_in_hand or slot in with_bets]
            self._last_hands = [
                slot
                for slot in (begun if self._last_hands is None else self._last_hands)
                if slot in with_bets
                or max(sessions[slot].since_ms, self._resumed_ms) + self._window_ms(sessions[slot])
                > time_ms
            ]

    def is_everyone_ready(self, slot: int) -> bool:
        """Return True if all players in session `slot` were ready when its roll was requested.

        The player who requested the roll counts as ready.
        """
        session = self._sessions[slot]
        return not session.not_ready(session.caller)

    def _call_roll(self, session: SessionModel, caller: int | None) -> None:
        """Record the request for a roll, and check that betting was open long enough.

        Also record which players did nothing while it was open (PROTOCOL 12.4). `caller` is the
        shooter, or None for an automatic roll.
        """
        is_oldest = all(each.since_ms >= session.since_ms for each in self._betting_sessions())
        self._pauses.on_roll(is_counted=caller is None and is_oldest and not session.is_quick)
        waiting = session.not_ready(caller)
        needed_ms = session.shooter_wait_ms(self._params, waiting)
        if caller is None:
            needed_ms = self._window_ms(session)
        if (open_ms := self._time_ms - session.since_ms) < needed_ms:
            raise InvariantViolationError(
                f"window: a roll was called after {open_ms} ms of block time instead of {needed_ms}"
            )
        session.is_called, session.caller = True, caller
        seats = session.seats.items()
        session.eligible = {p: None for p, bets in seats if self._may_shoot(session, bets)}
        self.tally.guest_rolls += caller in self.guests
        if session.is_quick:
            session.idle, session.could_roll, session.active_ms = {}, {}, self._time_ms
            return
        watching = [p for p, bets in seats if bets and self._params.hands]
        idle = (p for p in waiting if session.last_ms[p] < session.since_ms)
        session.idle = {p: None for p in idle if p not in watching}
        had_time = not session.crowd_ms or session.crowd_ms < self._params.betting_max_ms
        has_timed_out = caller is None and had_time and not self._params.hands
        session.could_roll = dict(session.eligible) if has_timed_out else {}

    def _may_shoot(self, session: SessionModel, bets: Collection[Key]) -> bool:
        return bool(self._params.hands) or self._game.may_shoot(session.point, bets)

    def _restart_timers(self, *, was_manual: bool) -> None:
        for session in self._sessions.values():
            session.active_ms = self._time_ms
            if not session.is_called and (was_manual or session.since_ms > self._resumed_ms):
                session.since_ms = self._time_ms
        self._resumed_ms = self._time_ms

    def _check_next_shooter(
        self, session: SessionModel, roll: RollResult, *, seven_out: bool
    ) -> None:
        """Check after a roll that the next shooter is not sitting out while others are active.

        Before the check, record which idle players now sit out, and whether a hand has ended.
        """
        holder = [player for player in roll.shooter if player in session.holder]
        session.holder = tuple(p for p in roll.shooter if p in session.eligible and not seven_out)
        for player in [p for p in session.idle if p not in holder]:
            if session.stays_ready.get(player):
                del session.idle[player]
        if seven_out and self._last_hands and roll.session in self._last_hands:
            self._last_hands.remove(roll.session)
        session.is_in_hand = not seven_out
        session.sitting_out |= session.idle
        session.sitting_out |= {p: None for p in holder if p in session.could_roll}
        # Only players who acted in this window are certain not to be sitting out.
        acted = (player for player, ms in session.last_ms.items() if ms >= session.since_ms)
        active = [
            player
            for player in acted
            if player not in session.departed and player not in session.sitting_out
        ]
        if active and any(player in session.sitting_out for player in roll.next_shooter):
            raise InvariantViolationError(
                f"dice: the next shooter {roll.next_shooter} is sitting out, while "
                f"players {active} are active"
            )

    def _follow_match(self, session: SessionModel, roll: RollResult, point: int) -> None:
        """Check the shooter of a match's roll that was made with `point` on, and count the hand."""
        if session.shooter and roll.shooter != session.shooter:
            raise InvariantViolationError(
                f"dice: {roll.shooter} rolled, but {session.shooter} was announced as the shooter"
            )
        is_last = self._hand == self._params.hands
        session.shooter = roll.next_shooter
        session.is_quick = bool(session.point and (point or not is_last))
        if point and not session.point and (is_last or sum(roll.dice) == 7):
            self._hand += 1
            self.lifecycle.must_end |= is_last
            self._game = reference_in_hand(self._params, self._hand)

    def _verify_action(self, envelope: bytes, player: int, seq: int) -> Sequence[Any]:
        """Verify an action's signature and sequence number, and return its operations."""
        parsed = parse_envelope(envelope)
        key = self.identities[player]
        if not verify_envelope(self._verify, key, Domain.ACTION, self.chain_id, parsed):
            raise InvariantViolationError(
                f"validity: block {self.height} has an action that player {player} did not sign"
            )
        signed_seq, operations = _decode(parsed.payload)
        self.seqs[player] += 1
        if signed_seq != seq or seq != self.seqs[player]:
            raise InvariantViolationError(
                f"spent-twice: block {self.height} has action {signed_seq} of player "
                f"{player}, but the next sequence number is {self.seqs[player]}"
            )
        return list(operations)

    def _check_conservation(self) -> None:
        bets = (bet for session in self._sessions.values() for _, _, bet in session.bets())
        layout = sum(bet.stake + bet.vig for bet in bets)
        minted = self._params.bank + sum(self.bought_in) - sum(self.handed_over.values())
        if min(self.chips) < 0 or self.bank < 0:
            raise InvariantViolationError(
                f"conservation: negative balance at height {self.height}: stacks "
                f"{self.chips}, bank {self.bank}"
            )
        if sum(self.chips) + layout + self.bank != minted:
            raise InvariantViolationError(
                f"conservation: stacks {sum(self.chips)} + layout {layout} + bank "
                f"{self.bank} at height {self.height} differ from the {minted} chips "
                "minted"
            )

    def _check_cover(self) -> None:
        """Check that the bank could pay if every session rolled its most expensive dice at once.

        This is craps rule R29.
        """
        worst = sum(
            max(0, *(self._cost_of_roll(session, dice) for dice in self._distinct_rolls))
            for session in self._sessions.values()
        )
        if worst > self.bank:
            raise InvariantViolationError(
                f"cover: the worst rolls would cost {worst} chips at height "
                f"{self.height}, but the bank has {self.bank}"
            )

    def _cost_of_roll(self, session: SessionModel, dice: Sequence[int]) -> int:
        """Return what the bank would pay out if a session rolled `dice`, net of sure income.

        Only losing contract bets, which cannot be taken down, are subtracted from the payouts.
        """
        cost = 0
        for _, key, bet in session.bets():
            resolution = self._game.resolve_bet(*key, bet.working, session.point, dice)
            if resolution.outcome == "wins":
                cost += bet.stake * resolution.win // resolution.per
            elif resolution.outcome == "loses" and self._game.is_contract(*key, session.point):
                cost -= bet.stake
        return cost

    def compare_state(self, host: int, state: ChainState) -> None:
        """Check the members and the chips in a host's state at the current height."""
        membership = state.membership
        removed = [slot for slot, member in enumerate(membership.members) if member.removed]
        # First, because a wrong admission or removal also changes the balances.
        if len(membership.members) != len(self.identities):
            raise InvariantViolationError(
                f"lifecycle: host {host} has {len(membership.members)} members, but the approvals "
                f"have admitted {len(self.identities)}"
            )
        self.lifecycle.compare(
            host, removed, is_locked=membership.is_locked, ended=membership.has_ended
        )
        chips = [account.chips for account in state.game.accounts]
        bank = state.game.bank
        if chips != self.chips or bank != self.bank:
            raise InvariantViolationError(
                f"conservation: host {host} has stacks {chips} and bank {bank} at "
                f"height {self.height}, but the checker has {self.chips} and {self.bank}"
            )

    def compare_closing(self, host: int, stacks: Sequence[int], bought_in: Sequence[int]) -> None:
        """Check a host's record of each player's buy-ins and closing stack.

        A closing stack is the chips that the player would have if play ended now. While a roll is
        pending, the correct values depend on its dice, so `stacks` is saved for a later check. Once
        the roll is settled, no saved stack may exceed that player's actual closing stack.
        """
        if list(bought_in) != self.bought_in:
            raise InvariantViolationError(
                f"conservation: host {host} has the buy-ins {list(bought_in)} at height "
                f"{self.height}, but the checker has {self.bought_in}"
            )
        if self._has_pending_roll():
            self._provisional_stacks = stacks
        elif list(stacks) != self._closing_stacks():
            raise InvariantViolationError(
                f"cash-out: host {host} has the closing stacks {list(stacks)} at height "
                f"{self.height}, but the checker has {self._closing_stacks()}"
            )

    def _check_provisional_stacks(self) -> None:
        provisional, self._provisional_stacks = self._provisional_stacks, ()
        if provisional and not self._has_pending_roll():
            self.tally.provisional_stacks += 1
            settled = self._closing_stacks()
            if any(before > after for before, after in zip(provisional, settled, strict=True)):
                raise InvariantViolationError(
                    f"cash-out: the stacks were {list(provisional)} while the roll was pending, "
                    f"but only {settled} after block {self.height} settled it"
                )

    def possible_nets(self) -> list[tuple[int, ...]]:
        """Return each list of the players' winnings that is right if play ends now (PROTOCOL 16.1).

        There are several only while a roll is pending: one for each way that the dice can fall,
        and one in which every player has the least of these.
        """
        pending = [slot for slot, session in self._sessions.items() if session.closed_at]
        paid = [chips - self.handed_over.get(n, 0) for n, chips in enumerate(self.bought_in)]
        cases = []
        for rolls in product(self._distinct_rolls, repeat=len(pending)):
            settled = copy(self)
            sessions = {slot: session.copy() for slot, session in self._sessions.items()}
            settled.chips, settled._sessions = list(self.chips), sessions  # noqa: SLF001
            for slot, dice in zip(pending, rolls, strict=True):
                settled._apply_dice(slot, dice)  # noqa: SLF001
            cases.append(tuple(map(sub, settled._closing_stacks(), paid, strict=False)))  # noqa: SLF001
        return [*cases, tuple(map(min, zip(*cases, strict=True)))]

    def _has_pending_roll(self) -> bool:
        return any(session.closed_at for session in self._sessions.values())

    def _closing_stacks(self) -> list[int]:
        stacks, rake_bp = list(self.chips), self._params.rake_bp
        for session in self._sessions.values():
            for player, key, bet in session.bets():
                value = self._game.fair_value(*key, session.point, bet.stake, rake_bp)
                stacks[player] += floor(value) + bet.vig
        return stacks

    # Operations.

    def _apply(self, player: int, operation: Sequence[Any], receipt: Receipt, index: int) -> None:
        """Apply the operation at position `index` of the block, unless its receipt refuses it."""
        if receipt.code != DONE:
            self._note_refusal(player, operation, receipt)
            return
        tag, *fields = operation
        removed = self.lifecycle.on_operation(player, operation, self._time_ms)
        is_membership_operation = tag >= Tag.ADMIT and tag != Tag.SET_PAUSED
        if is_membership_operation:
            self._apply_membership(player, operation, removed)
            return
        self._follow_pauses(player, tag, fields)
        match tag:
            case Tag.CREATE:
                (slot,) = receipt.values
                self._create_session(slot, index)
            case Tag.SIT if not self._sessions:  # The first player to sit creates the session.
                self._create_session(0, index)
                self._apply_in_session(player, operation, receipt)
            case Tag.REBUY:
                self._rebuy(player)
            case Tag.FINISH | Tag.SET_PAUSED:
                pass  # They change no seat and no bet.
            case _:
                self._apply_in_session(player, operation, receipt)

    def _note_refusal(self, player: int, operation: Sequence[Any], receipt: Receipt) -> None:
        """Count a refusal. An operation that came too late still shows that its player is there."""
        self.tally.refusals += 1
        if receipt.code != TOO_LATE:
            return
        _, slot, *_ = operation
        session = self._sessions[slot]
        if player in session.seats:
            self._record_activity(player, session, Tag.ROLL)  # Like a roll, it keeps `ready`.
        if self._pauses.on_player_operation():
            self._restart_timers(was_manual=False)

    def _create_session(self, slot: int, index: int) -> None:
        if slot >= self._params.max_sessions:
            raise InvariantViolationError(f"validity: session {slot} exceeds max_sessions")
        self._sessions[slot] = SessionModel(serial=self.height << 16 | index)

    def _apply_in_session(self, player: int, operation: Sequence[Any], receipt: Receipt) -> None:
        """Apply an accepted operation whose first field is the slot of a session."""
        tag, slot, *fields = operation
        session = self._sessions.get(slot)
        if session is None:
            return
        self._record_activity(player, session, tag)
        if session.closed_at and tag in BET_CHANGES:
            raise InvariantViolationError(
                f"late-bet: player {player} changed a bet after betting closed"
            )
        match tag, fields:
            case Tag.SIT, _:
                session.seats.setdefault(player, {})
                session.departed.pop(player, None)
                if not session.is_called and self._needs_roll(session):
                    session.raise_crowd_time(self._params, self._time_ms)
            case Tag.LEAVE, _:
                self._leave(player, session)
            case Tag.PLACE_BET, [kind, number, amount, *_]:
                self._place_bet(player, session, (kind, number), amount)
            case Tag.PLACE_BETS, [parts, *_]:
                for kind, number, amount in parts:
                    self._place_bet(player, session, (kind, number), amount)
            case Tag.REDUCE, [kind, number, amount, *_]:
                self._take_down(player, session, (kind, number), amount)
            case Tag.TAKE_DOWN, [kind, number, *_]:
                self._take_down(player, session, (kind, number), amount=None)
            case Tag.WORKING, [kind, number, working, *_]:
                session.seats[player][kind, number].working = working
            case Tag.READY, [stay, *_] if stay != DONE_BETTING:
                session.stays_ready[player] = stay == STAY_READY
                del session.ready[player]
            case Tag.ROLL, _:
                self._call_roll(session, player)
            case Tag.TICK, _:
                self._tick(session, removed=receipt.values[0], is_closing=slot in self._closing)
            case _:
                pass  # The others count only as activity.

    def _follow_pauses(self, player: int, tag: int, fields: Sequence[Any]) -> None:
        if tag == Tag.SET_PAUSED:
            self.tally.table_pauses += fields[0]
            was_manual = self._pauses.is_manual
            self._pauses.on_set_paused(player, fields[0], is_alone=self.lifecycle.has_one_validator)
            if not fields[0]:
                self._restart_timers(was_manual=was_manual)
        elif tag == Tag.TICK:
            self._pauses.on_tick()
        elif self._pauses.on_player_operation():
            if tag == Tag.ROLL:  # The roll keeps its window, which has been open all along.
                self._sessions[fields[0]].is_called = True
            self._restart_timers(was_manual=False)

    def _apply_membership(self, player: int, operation: Sequence[Any], removed: int | None) -> None:
        if operation[0] == Tag.ADMIT:
            self._approve(player, *operation[1:4])
        elif operation[0] == Tag.SET_LOCKED and operation[1]:
            self.tally.locks += 1
        if removed is not None:
            self._unseat(removed)

    def _unseat(self, removed: int) -> None:
        for session in self._sessions.values():
            if removed in session.seats and removed not in session.departed:
                if session.closed_at or (session.is_called and session.caller == removed):
                    session.removed.append(removed)
                else:
                    self._leave(removed, session)

    def _finish_removals(self) -> None:
        for session in self._sessions.values():
            while session.removed and not session.closed_at:
                self._leave(session.removed.pop(), session)

    def _record_activity(self, player: int, session: SessionModel, tag: int) -> None:
        if tag == Tag.TICK:
            return
        session.last_ms[player] = self._time_ms
        session.sitting_out.pop(player, None)
        session.idle.pop(player, None)
        session.could_roll.pop(player, None)
        if tag == Tag.PASS_DICE:
            session.shooter = session.holder = ()
        if tag == Tag.READY:
            session.ready[player] = None
        elif tag not in {Tag.ROLL, Tag.PASS_DICE}:
            session.ready.pop(player, None)

    def _place_bet(self, player: int, session: SessionModel, key: Key, amount: int) -> None:
        bets = session.seats[player]
        if not self._needs_roll(session):
            session.active_ms = session.since_ms = self._time_ms
            session.is_called, session.crowd_ms = False, session.time_for_crowd_ms()
        bet = bets.setdefault(key, BetModel())
        flat = bets.get((self._game.flat_kinds.get(key[0], 0), key[1]))
        stake = bet.stake + amount
        if amount <= 0 or not self._game.is_legal(
            *key, stake, session.point, flat.stake if flat else 0
        ):
            raise InvariantViolationError(
                f"validity: player {player} has an illegal stake of {stake} on {key} with "
                f"point {session.point}"
            )
        vig = self._vig_up_front(key, stake)
        self.chips[player] -= amount + vig - bet.vig
        bet.stake, bet.vig = stake, vig
        self.tally.guest_bets += player in self.guests

    def _vig_up_front(self, key: Key, stake: int) -> int:
        return 0 if self._game.vig_on_win else self._game.vig(*key, stake)

    def _take_down(self, player: int, session: SessionModel, key: Key, amount: int | None) -> None:
        bets = session.seats[player]
        if self._game.is_contract(*key, session.point):
            raise InvariantViolationError(
                f"validity: player {player} took down the contract bet {key}"
            )
        bet = bets[key]
        if amount is not None and amount < bet.stake:
            vig = self._vig_up_front(key, bet.stake - amount)
            self.chips[player] += amount + bet.vig - vig
            bet.stake, bet.vig = bet.stake - amount, vig
            return
        self._refund(player, bets, key)
        for odds, flat in self._game.flat_kinds.items():
            if flat == key[0] and (odds, key[1]) in bets:
                self._refund(player, bets, (odds, key[1]))

    def _refund(self, player: int, bets: dict[Key, BetModel], key: Key) -> None:
        bet = bets.pop(key)
        self.chips[player] += bet.stake + bet.vig

    def _leave(self, player: int, session: SessionModel) -> None:
        bets = session.seats[player]
        for key in [key for key in bets if not self._game.is_contract(*key, session.point)]:
            self._refund(player, bets, key)
        session.departed[player] = None
        if player in session.shooter:
            session.shooter = ()
        if player in session.holder:
            session.holder = ()
        session.stays_ready[player] = False
        session.ready.pop(player, None)

    def _tick(self, session: SessionModel, removed: int, *, is_closing: bool) -> None:
        """Update the checker's model for an accepted tick, which enforces a session's deadlines.

        `removed` is the number of absent players that the tick removed (PROTOCOL 12.4).
        """
        window_ms = self._window_ms(session)
        deadlines_ms = list(self._absence_deadlines_ms(session).values())
        # Without dice, the window does not make a tick late. Such a tick is accepted only if it
        # removes a player, which a late tick never does.
        if not removed:
            deadlines_ms.append(session.since_ms + window_ms)
        is_late = any(self._time_ms - due_ms > LATE_TICK_MS for due_ms in deadlines_ms)
        if is_late:
            self._restart_timers(was_manual=False)
        self._remove_absent(session, removed)
        is_over = session.since_ms + window_ms <= self._time_ms
        # A tick that is late or removes players succeeds even if it cannot call the roll.
        if not (removed or is_late) or (is_over and is_closing):
            self._call_roll(session, None)

    def _absence_deadlines_ms(self, session: SessionModel) -> dict[int, int]:
        """Return the block time at which each seated player counts as absent."""
        return {
            player: max(session.last_ms.get(player, 0), session.active_ms) + self._params.absent_ms
            for player in session.seats
            if player not in session.departed
        }

    def _remove_absent(self, session: SessionModel, count: int) -> None:
        deadlines_ms = self._absence_deadlines_ms(session)
        absent = [player for player, due_ms in deadlines_ms.items() if due_ms <= self._time_ms]
        if len(absent) != count:
            raise InvariantViolationError(
                f"ledger: block {self.height} reports {count} absent players, but the "
                f"checker finds {absent}"
            )
        for player in absent:
            self._leave(player, session)

    def _refund_returned(self, returned: ReturnedBet) -> None:
        bets = self._sessions[returned.session].seats[returned.player]
        bet = bets[returned.kind, returned.number]
        if bet.stake + bet.vig != returned.chips:
            raise InvariantViolationError(
                f"ledger: {returned} does not match the stake {bet.stake} and vig {bet.vig}"
            )
        self._refund(returned.player, bets, (returned.kind, returned.number))

    def chips_of(self, player: int) -> int:
        """Return all chips of a player: the stack, plus the stake and vig of each open bet."""
        seats = (session.seats.get(player, {}).values() for session in self._sessions.values())
        return self.chips[player] + sum(bet.stake + bet.vig for bets in seats for bet in bets)

    def _rebuy(self, player: int) -> None:
        chips = self._params.buy_in - self.chips_of(player)
        count = self.rebuys[player] = self.rebuys[player] + 1
        is_priced_out = self._params.hands and self.chips_of(player) < self._game.limits(1).minimum
        if chips <= 0 or (count > self._params.rebuys_max and not is_priced_out):
            raise InvariantViolationError(
                f"validity: player {player} made rebuy {count}, of {chips} chips"
            )
        self.chips[player] += chips
        self.bought_in[player] += chips
        self.tally.rebuys += 1

    def _approve(self, player: int, join: bytes, stack: int, replaces: Sequence[int]) -> None:
        """Count validator `player`'s approval of a request to join the table.

        Once enough have approved, add the new player to the ledger with `stack` chips. `join` is
        the signed request or its id. A player who `replaces` a guest gets that seat instead.
        """
        request_id, identity, is_guest = self._requests.read(player, join)
        if not self._params.join_rule:
            raise InvariantViolationError(
                "validity: a table without late arrivals took an approval"
            )
        if self._is_barred(identity):
            raise InvariantViolationError(f"validity: player {player} approved a barred key")
        is_agreed = self.lifecycle.admits(player, request_id, stack, replaces, is_guest=is_guest)
        needs_one = is_guest and stack == self._params.buy_in and self._params.join_rule == 2
        if not (is_agreed or (needs_one and not replaces)):
            return
        if is_guest:
            self.guests.append(len(self.identities))
        self.identities.append(PublicKey(identity))
        self.chips.append(stack)
        self.bought_in.append(stack)
        self.rebuys.append(0)
        self.seqs.append(0)
        for old in replaces:
            self._restore_seat(old, len(self.identities) - 1)

    def _restore_seat(self, old: int, new: int) -> None:
        """Give a guest's stack, bets and dice to a new member, without minting (PROTOCOL 13.3)."""
        self.bought_in[new] = self.handed_over[old] = self.chips_of(old)
        self.chips[new], self.chips[old], self.rebuys[new] = self.chips[old], 0, self.rebuys[old]
        for session in (each for each in self._sessions.values() if old in each.seats):
            if session.closed_at and (session.seats[old] or old not in session.departed):
                raise InvariantViolationError(
                    f"late-bet: the seat of player {old} moved after betting closed"
                )
            session.hand_over(old, new, self._time_ms)

    # Dice.

    def _apply_system_item(self, item: bytes, rolls: Iterator[RollResult]) -> None:
        kind, *fields = _decode(item)
        if kind == 1:
            _, dealer, batch, *_ = _decode(parse_envelope(fields[0]).payload)
            self._dealers.add_dealing(dealer, batch)
            self.tally.dealings += 1
        elif kind == 2:
            closed = [s for s in self._sessions.values() if s.closed_at]
            oldest = min((s.closed_at for s in closed), default=0)
            for session in [s for s in closed if s.closed_at == oldest]:
                roll = next(rolls, None)
                if roll is None or roll.serial != session.serial:
                    raise InvariantViolationError(
                        f"dice: a settlement in block {self.height} omits a closed session"
                    )
                self._settle_roll(session, roll)

    def record_proof(self, host: int, serial: int, number: int, proof: bytes) -> None:
        """Record the roll proof that a host stores, and check that it equals the other hosts'."""
        if self.roll_proofs.setdefault((serial, number), proof) != proof:
            raise InvariantViolationError(
                f"dice: host {host} has a different proof of roll {number} than other hosts"
            )

    def _settle_roll(self, session: SessionModel, roll: RollResult) -> None:
        session.rolls += 1
        if roll.number != session.rolls:
            raise InvariantViolationError(
                f"dice: a roll is numbered {roll.number}, but it is roll {session.rolls} "
                "of its session"
            )
        if roll.failure:
            raise InvariantViolationError(
                f"payout: the game rules failed in roll {roll.number}: {roll.failure}"
            )
        self._check_dice(session, roll)
        dice, point = roll.dice, session.point
        if len(dice) > 1:  # The test of fairness counts pairs.
            self.outcome_counts[6 * dice[0] + dice[1] - 7] += 1
        if not self._params.rules:  # The expected gains are those of standard craps.
            self._update_edge_sums(session, dice)
        rows = {(row.player, row.kind, row.number): row for row in roll.bets}
        for player, key, bet in session.bets():
            resolution = self._game.resolve_bet(*key, bet.working, point, dice)
            row = rows.pop((player, *key), None)
            if (row is None) != (resolution.outcome == "stays"):
                raise InvariantViolationError(
                    f"payout: bet {key} of player {player} {resolution.outcome} on "
                    f"{dice}, but the roll result disagrees"
                )
            if row is None:
                continue
            is_win = resolution.outcome == "wins"
            profit = bet.stake * resolution.win // resolution.per if is_win else 0
            if row.profit != profit or (bet.stake * resolution.win) % resolution.per:
                raise InvariantViolationError(
                    f"payout: {bet.stake} on {key} paid {row.profit} on {dice} with "
                    f"point {point}; the correct payout is {profit}"
                )
            self.tally.bets_settled += resolution.outcome != "moves"
        if rows:
            raise InvariantViolationError(
                f"payout: roll {roll.number} settles bets that do not exist: {list(rows)}"
            )
        seven_out = self._apply_dice(roll.session, dice)
        for returned in roll.returned:
            self._refund_returned(returned)
        self._check_next_shooter(session, roll, seven_out=seven_out)
        if self._params.hands:
            self._follow_match(session, roll, point)
        session.closed_at, session.is_called, session.ready = 0, False, {}
        session.since_ms, session.crowd_ms = self._time_ms, session.time_for_crowd_ms()
        self.tally.rolls += 1
        self.tally.seven_outs += bool(point) and seven_out
        self.tally.points_made += bool(point) and not session.point and not seven_out

    def _apply_dice(self, slot: int, dice: Sequence[int]) -> bool:
        """Pay, take and move the bets of a session. Return True if the shooter's hand ends."""
        session = self._sessions[slot]
        for player, bets in session.seats.items():
            moved: list[tuple[Key, BetModel]] = []
            for key, bet in list(bets.items()):
                resolution = self._game.resolve_bet(*key, bet.working, session.point, dice)
                if resolution.outcome == "moves":
                    moved.append(((key[0], resolution.to), bets.pop(key)))
                elif resolution.outcome != "stays":
                    self._move_chips(player, bets, key, resolution)
            for key, bet in moved:
                target = bets.setdefault(key, BetModel())
                target.stake, target.vig = target.stake + bet.stake, target.vig + bet.vig
        session.point, seven_out = self._game.next_point(session.point, sum(dice))
        return seven_out

    def _update_edge_sums(self, session: SessionModel, dice: Sequence[int]) -> None:
        """Add a roll to the statistics from which the house edge of some bets is estimated.

        `house_edge.BETS` lists these bets.
        """
        for name, kind in house_edge.BETS.items():
            tracked = [bets.get((kind, 0)) for bets in session.seats.values()]
            if chips := sum(bet.stake for bet in tracked if bet is not None):
                sums = self.bet_sums.setdefault(name, [0] * 4)
                increments = house_edge.roll_increments(name, session.point, dice, chips)
                sums[:] = [a + b for a, b in zip(sums, increments, strict=True)]

    def _move_chips(
        self, player: int, bets: dict[Key, BetModel], key: Key, resolution: Resolution
    ) -> None:
        """Settle a bet that a roll has decided."""
        bet = bets[key]
        match resolution.outcome:
            case "loses":
                self.bank += bet.stake + bet.vig
                del bets[key]
            case "pushes":
                self._refund(player, bets, key)
            case _:
                profit = bet.stake * resolution.win // resolution.per
                vig = self._game.vig(*key, bet.stake)
                # A bet that stays up keeps its stake and its vig, so the win pays the vig.
                returned = profit - vig
                if not resolution.stays:
                    returned += bet.stake + bets.pop(key).vig
                rake = min(profit, returned) * self._params.rake_bp // 10_000
                self.bank -= profit - rake - vig
                self.chips[player] += returned - rake

    def _check_dice(self, session: SessionModel, roll: RollResult) -> None:
        """Check a roll's proof against the block that closed betting, and recompute the dice."""
        proof = self.roll_proofs.get((session.serial, roll.number))
        if proof is None:
            raise InvariantViolationError(
                f"dice: roll {roll.number} of session {session.serial} has no proof"
            )
        chain_id, epoch, _, close_hash, secrets = _decode(proof)
        height = session.closed_at
        if chain_id != self.chain_id or close_hash != self._closes[height]:
            raise InvariantViolationError(
                f"dice: the proof of roll {roll.number} does not refer to closing block {height}"
            )
        dealers = tuple(dealer for dealer, *_ in secrets)
        if dealers != self._dealers_at[height]:
            raise InvariantViolationError(
                f"dice: roll {roll.number} used dealers {dealers}, but closing block "
                f"{height} fixed {self._dealers_at[height]}"
            )
        is_last = sum(other.closed_at == height for other in self._sessions.values()) == 1
        for dealer, batch, index, _ in secrets:
            secret_id = (epoch, dealer, batch, index)
            if is_last and secret_id in self._used_secret_ids:
                raise InvariantViolationError(
                    f"dice: secret {index} of dealer {dealer} is used twice"
                )
            self._used_secret_ids[secret_id] = None
        if roll.dice != dice_from_proof(proof, session.serial, roll.number, self._game):
            raise InvariantViolationError(
                f"dice: roll {roll.number} reports {roll.dice}, but its proof yields different dice"
            )


def _decode(data: bytes) -> Any:  # noqa: ANN401  (decodes without a schema)
    return encoding.decode(data)
