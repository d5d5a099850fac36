"""Copy-on-write storage and Merkle trees of the replicated game state (PROTOCOL 12).

The state is forked for every block. A fork copies an account, session or seat the first time it
modifies it, and marks it as touched. Everything that has not been touched since the Merkle roots
were last computed may be shared with other states.

Session slots never move. A finished session leaves an empty leaf, and a later session reuses the
slot under a new serial number.
"""

from collections.abc import Mapping, Sequence
from typing import Self

import msgspec
from msgspec.structs import astuple, replace

from consensus.crypto.merkle import MerkleTree
from consensus.encoding import DecodeError, Digest, Uint, decode_as, encode_values
from node.game.craps.match import deciding_totals, rules_in_hand, stake_in_hand
from node.game.game_clock import CLOCK_STEP_MS_MAX, CLOCK_TICK_MS, GameClock
from node.game.params import CHIPS_MAX, PLAYERS_MAX, Chips, GameParams
from node.game.pause import HEARTBEAT_MS, HEARTBEATS_MAX, Pause
from node.game.players import Account, parse_account
from node.game.registry import GAMES, Game, load_games, validate_params
from node.game.rules import GameRules, Refusal
from node.game.seat_sets import NOBODY
from node.game.session import (
    MACHINE,
    GameSession,
    GuardContext,
    SessionEvent,
    parse_session,
)
from node.game.snapshot import GameLeaves
from node.game.treasury import TreasuryManager


class SharedState(msgspec.Struct, eq=False):
    """The accounts, sessions and bank of a table, after a block or during its execution.

    Create one with `genesis`, `fork` or `from_leaves`.
    """

    params: GameParams
    _games: Mapping[int, GameRules]
    accounts: list[Account]
    treasury: TreasuryManager
    sessions: list[GameSession | None] = []
    height: int = 0
    time_ms: int = 0
    can_close: bool = False
    pause: Pause = Pause()
    clock: GameClock = GameClock()
    failures: list[str] = []
    """Exceptions raised by game rules in this block, formatted for the local log."""
    _operation_counts: dict[int, int] = {}
    _account_tree: MerkleTree = msgspec.field(default_factory=MerkleTree)
    _session_tree: MerkleTree = msgspec.field(default_factory=MerkleTree)
    _touched_accounts: dict[int, None] = {}
    _touched_sessions: dict[int, GameSession | None] = {}

    @classmethod
    def genesis(
        cls,
        params: GameParams,
        players: int,
        games: Mapping[int, Game] = GAMES,
        *,
        stacks: Sequence[int] = (),
    ) -> Self:
        """Create the state before the first block, minting the bank and the opening stacks.

        `stacks` has one entry per player. If it is empty, every player starts with the buy-in.
        """
        error = validate_params(params, players)
        assert error is None, error
        treasury = TreasuryManager(params.bank, params.bank, params.reserve_bp)
        state = cls(params, _valid_games(params, games), [], treasury)
        for stack in stacks or [params.buy_in] * players:
            state.admit(stack)
        assert len(state.accounts) == players, f"stacks {stacks} do not fit {players} players"
        return state

    def fork(self) -> Self:
        """Return a copy-on-write copy that can be modified without affecting this state."""
        self._update_trees()
        clone: Self = replace(self)
        clone.accounts, clone.sessions = list(self.accounts), list(self.sessions)
        clone.treasury, clone.can_close = self.treasury.fork(), False
        clone.failures, clone._operation_counts = [], {}
        clone._touched_accounts, clone._touched_sessions = {}, {}
        return clone

    @property
    def game_name(self) -> str:
        """The name of the table's game."""
        return next(iter(self._games.values())).name

    @property
    def bank(self) -> int:
        """The number of chips in the bank."""
        return self.treasury.bank

    @property
    def minted(self) -> int:
        """The total number of chips at the table."""
        return self.treasury.minted

    def next_seq(self, player: int) -> int:
        """Increment and return a player's action sequence number."""
        account = self._writable_account(player)
        account.seq += 1
        return account.seq

    def seqs(self) -> tuple[int, ...]:
        """Return the sequence number of each player's last applied action."""
        return tuple(account.seq for account in self.accounts)

    def has_room(self, stack: int) -> bool:
        """Return True if one more player with this opening stack fits within the table's limits."""
        return len(self.accounts) < PLAYERS_MAX and self.treasury.minted + stack <= CHIPS_MAX

    def seated_in(self, player: int) -> int | None:
        """Return the lowest session slot in which the player is seated, or None."""
        for slot, session in enumerate(self.sessions):
            if session is not None and session.seated_at(player) is not None:
                return slot
        return None

    def admit(self, stack: int) -> int | None:
        """Add an account with a newly minted opening stack; return its number, or None if full."""
        if not self.has_room(stack):
            return None
        player, account = len(self.accounts), Account(0)
        self.treasury.buy_in(account, stack)
        self.accounts.append(account)
        self._touched_accounts[player] = None
        return player

    # Queries.

    def chips_of(self, player: int) -> int:
        """Return a player's stack plus their bets in all sessions, with vig, at face value."""
        return self.accounts[player].chips + self.chips_at_stake(player)

    def net_of(self, player: int) -> int:
        """Return the chips that one member has won, with open bets at face value."""
        account = self.accounts[player]
        return self.chips_of(player) + account.handed_over - account.bought_in

    def _count_minted(self) -> int:
        """Add up the initial bank and all buy-ins, except the chips of restored seats."""
        return self.params.bank + sum([each.bought_in - each.handed_over for each in self.accounts])

    def chips_at_stake(self, player: int) -> int:
        """Return the total of a player's bets in all sessions, including vig."""
        chips = 0
        for session in self.sessions if self.accounts[player].open_bets else ():
            if session is not None and player in session.seat_of:
                seat = session.seats[session.seat_of[player]]
                assert seat is not None, f"player {player} has an empty seat"
                for bet in seat.bets.values():
                    chips += bet.chips
        return chips

    def needs_roll(self) -> bool:
        """Return True if any session has something for a roll to decide."""
        return any(session.needs_roll() for session in self.sessions if session is not None)

    def due(self, *, can_close: bool = True) -> tuple[int, int] | None:
        """Return the deadline and session slot of the next timer, or None if none is running.

        If `can_close` is False, betting cannot close now, so the timer of the automatic roll is
        ignored.

        A game of limited length also has a clock, which belongs to no session and is reported as
        slot 0. The caller fires it with a `Tick` operation for that slot. Even if the `Tick` is
        refused, the block that contains it advances the clock.
        """
        if self.pause.is_paused:
            return None
        params, earliest = self.params, None
        if self._is_clock_running():
            earliest = self.time_ms + CLOCK_TICK_MS - self.clock.played_ms % CLOCK_TICK_MS, 0
        for slot, session in enumerate(self.sessions):
            if session is not None and session.needs_roll():
                due_ms = session.due_ms(params) if can_close else session.first_absent_ms(params)
                if due_ms is not None and (earliest is None or due_ms < earliest[0]):
                    earliest = due_ms, slot
        return earliest

    def heartbeat(self) -> tuple[int, int] | None:
        """Return the block time by which the next block is expected, and a session slot, or None.

        Heartbeats count down to the next timer that has not expired, and the last one is that
        timer's own deadline. Validators cause the block with a `Tick` for the slot (PROTOCOL 12.4).
        """
        timers = [
            (due_ms, slot)
            for slot, session in enumerate(self.sessions)
            if session is not None and session.needs_roll()
            for due_ms in session.timers_ms(self.params)
            if due_ms > self.time_ms
        ]
        if self.pause.is_paused or not timers:
            return None
        due_ms, slot = min(timers)
        remaining = min((due_ms - self.time_ms - 1) // HEARTBEAT_MS, HEARTBEATS_MAX)
        return due_ms - remaining * HEARTBEAT_MS, slot

    def may_restart_window(self, session: GameSession) -> bool:
        """Return True if the timers have not restarted since a session's betting window opened."""
        return session.since_ms > self.pause.resumed_ms

    def total_exposure(self) -> int:
        """Return the most that the next rolls of all sessions together can cost the bank (R29)."""
        return sum(session.worst_case for session in self.sessions if session is not None)

    def covers(self) -> bool:
        """Return True if the bank holds the chips that it must keep in reserve for all open bets.

        The sum of each bet's largest possible win is tried first, because it is a cheap upper
        bound. The exact worst case is computed only if the bank does not cover that sum.
        """
        treasury = self.treasury
        return treasury.covers(treasury.prizes) or treasury.covers(self.total_exposure())

    def is_solvent(self) -> bool:
        """Return True if the bank can pay all bets even if every session rolls its worst outcome.

        Unlike `covers`, this ignores any safety margin that `GameParams.reserve_bp` requires.
        """
        bank = self.treasury.bank
        return self.treasury.prizes <= bank or self.total_exposure() <= bank

    def session_in(self, slot: int) -> GameSession:
        """Return the session in `slot`, which must not be free."""
        session = self.sessions[slot]
        assert session is not None, f"no session {slot}"
        return session

    def shooter(self, slot: int) -> int | None:
        """Return the player who is the shooter in a session, or None if nobody is seated."""
        session = self.session_in(slot)
        seat_index = session.shooter_seat()
        return None if seat_index == NOBODY else session.player_at(seat_index)

    def rules_of(self, slot: int) -> GameRules | None:
        """Return the rules of the session in `slot`, or None if there is no such session."""
        return None if (session := self._session(slot)) is None else session.rules

    # The game clock (R32, R33).

    def stake(self, hand: int) -> int:
        """Return the smallest main bet in `hand` of a match, or 0 if the game has no such hand."""
        (rules,) = self._games.values()
        return stake_in_hand(rules, hand) if 1 <= hand <= self.params.hands else 0

    def ending_totals(self, session: GameSession) -> tuple[int, ...]:
        """Return the totals with which a session's next roll would end the match, lowest first."""
        return deciding_totals(session.board) if self.is_last_hand() else ()

    def is_last_hand(self) -> bool:
        """Return True during the last hand of a match."""
        return self.clock.hands + 1 == self.params.hands

    def _current_rules(self, session: GameSession) -> GameRules:
        """Return a session's rules with the limits that apply to a change of a bet now."""
        if not self.params.hands:
            return session.rules
        return rules_in_hand(self._games[session.game], self.clock.hand(self.params))

    def _is_clock_running(self) -> bool:
        if not self.params.minutes or self.pause.is_paused or self.clock.is_over(self.params):
            return False
        return self.clock.played_ms > 0 or self.needs_roll()

    def _run_clock(self, time_ms: int) -> None:
        """Advance a timed game's clock to `time_ms`, and track which sessions may still play.

        A session that is in a hand when the time runs out may finish it. It loses that right only
        after a whole betting window without bets, because a payout can leave it briefly without
        bets in the middle of a hand.
        """
        if not self._is_clock_running():
            return
        params, hands = self.params, self.clock.last_hands
        step_ms = max(0, time_ms - self.time_ms)  # A sole validator can forge the state's time.
        clock = GameClock(self.clock.played_ms + min(step_ms, CLOCK_STEP_MS_MAX))
        if clock.is_up(params) and not self.clock.is_up(params):
            hands = tuple(slot for slot, s in enumerate(self.sessions) if s and s.is_in_hand())
        resumed_ms = self.pause.resumed_ms
        live = (
            slot
            for slot in hands
            if (session := self._session(slot))
            and (
                session.layout
                or max(session.since_ms, resumed_ms) + session.window_ms(params) > time_ms
            )
        )
        self.clock = replace(clock, last_hands=tuple(live))

    # Copy-on-write access.

    def _writable_account(self, player: int) -> Account:
        if player not in self._touched_accounts:
            self._touched_accounts[player] = None
            self.accounts[player] = replace(self.accounts[player])
        return self.accounts[player]

    def _writable_session(self, slot: int) -> GameSession:
        session = self._touched_sessions.get(slot)
        if session is None:
            session = self.session_in(slot).copy()
            self._put_session(slot, session)
        return session

    def _session(self, slot: int) -> GameSession | None:
        return self.sessions[slot] if 0 <= slot < len(self.sessions) else None

    def _put_session(self, slot: int, session: GameSession | None) -> None:
        if slot == len(self.sessions):
            self.sessions.append(None)
        self.sessions[slot] = self._touched_sessions[slot] = session

    def _fire(self, slot: int, event: SessionEvent, seat: int = NOBODY) -> Refusal | None:
        """Send an event to a session's state machine, and return the refusal if there is one.

        A refused event copies and changes nothing.
        """
        session = self.session_in(slot)
        context = GuardContext(session, seat, self.time_ms, self.can_close, self.params)
        transition = MACHINE.fire(session.phase, event, context)
        if type(transition) is Refusal:
            return transition
        self._writable_session(slot).perform(transition, context)
        return None

    def _force(self, slot: int, event: SessionEvent) -> GameSession:
        """Apply `event` to the session in `slot`, and return the writable session.

        The event must be one that the session cannot refuse.
        """
        session = self._writable_session(slot)
        context = GuardContext(session, NOBODY, self.time_ms, self.can_close, self.params)
        transition = MACHINE.fire(session.phase, event, context)
        assert type(transition) is not Refusal, transition
        session.perform(transition, context)
        return session

    # Roots and leaves.

    def _update_trees(self) -> None:
        """Rehash the changed accounts and sessions into their Merkle trees.

        Afterwards nothing counts as changed, so copies of this state may share every account and
        session with it.
        """
        if self._touched_accounts:
            leaves = {player: self.accounts[player].leaf() for player in self._touched_accounts}
            self._account_tree, self._touched_accounts = self._account_tree.updated(leaves), {}
        if self._touched_sessions:
            leaves = {
                slot: session.leaf() if session else b""
                for slot, session in self._touched_sessions.items()
            }
            self._session_tree, self._touched_sessions = self._session_tree.updated(leaves), {}

    def accounts_root(self) -> Digest:
        """Return the Merkle root of the accounts, with one leaf per player."""
        return self.accounts_tree().root()

    def accounts_tree(self) -> MerkleTree:
        """Return the tree under `accounts_root`."""
        self._update_trees()
        return self._account_tree

    def sessions_root(self) -> Digest:
        """Return the Merkle root of the session slots; a free slot has an empty leaf."""
        self._update_trees()
        return self._session_tree.root()

    def leaf(self) -> bytes:
        """Encode the Merkle leaf with the state that belongs to no account or session.

        It holds the block's height and time, the bank's totals, the pause state and the game clock.
        """
        treasury = self.treasury
        totals = treasury.bank, treasury.minted, treasury.vig, treasury.rake
        timers = astuple(self.pause), astuple(self.clock)
        return encode_values((self.height, self.time_ms, *totals, *timers))

    def leaves(self) -> GameLeaves:
        """Serialize the whole state. `from_leaves` restores an identical state from the result."""
        return GameLeaves(
            self.leaf(),
            tuple(account.leaf() for account in self.accounts),
            tuple(
                (b"", ()) if session is None else (session.leaf(), session.seat_leaves())
                for session in self.sessions
            ),
        )

    @classmethod
    def from_leaves(
        cls,
        params: GameParams,
        leaves: GameLeaves,
        games: Mapping[int, Game] = GAMES,
    ) -> Self:
        """Restore the state between two blocks from its leaves.

        The caller must have verified leaves from a peer against a certified header (PROTOCOL 10).

        Raises:
            DecodeError: A leaf is malformed, or the chips do not add up to the minted total.
        """
        height, time_ms, bank, minted, vig, rake, pause, clock = decode_as(
            leaves.treasury, tuple[Uint, Uint, Chips, Chips, Uint, Uint, Pause, GameClock]
        )
        treasury = TreasuryManager(bank, minted, params.reserve_bp, vig=vig, rake=rake)
        rules = _valid_games(params, games)
        accounts = [parse_account(leaf, params.rules_version) for leaf in leaves.accounts]
        state = cls(params, rules, accounts, treasury)
        state.height, state.time_ms, state.pause, state.clock = height, time_ms, pause, clock
        state._touched_accounts = dict.fromkeys(range(len(state.accounts)))
        for slot, (leaf, seats) in enumerate(leaves.sessions):
            session = parse_session(params, rules, leaf, seats) if leaf else None
            state._put_session(slot, session)
            if session is not None:
                if max(session.seat_of, default=0) >= len(state.accounts):
                    raise DecodeError(f"a player in session {session.serial} has no account")
                for seat in filter(None, session.seats):
                    reserved = sum(change.reserve for change in session.price_bets(seat))
                    state.accounts[seat.player].reserved += reserved
                treasury.layout += session.layout
                treasury.prizes += session.prizes
        stacks = sum(account.chips for account in state.accounts)
        if stacks + treasury.layout + bank != minted:
            raise DecodeError(
                f"{stacks} + {treasury.layout} + {bank} chips do not add up to {minted}"
            )
        if state._count_minted() != minted:
            raise DecodeError(f"the initial bank and the buy-ins do not add up to {minted}")
        return state


def _valid_games(params: GameParams, games: Mapping[int, Game]) -> Mapping[int, GameRules]:
    rules = load_games(params, games)
    assert not isinstance(rules, str), rules
    return rules
