"""What is replicated of a game, shared between the states of blocks until somebody writes (PROTOCOL 12).

A state is forked for every block and copies what it writes to, once: an account, a session, a seat
that this state has `touched` since its roots were last taken is its own, everything else may be
shared.

Slots never move. A finished session leaves an empty leaf, and its slot is used again under a new
serial number.
"""

from collections.abc import Mapping
from typing import Self

from msgspec.structs import replace

from consensus.crypto.merkle import MerkleTree
from consensus.encoding import DecodeError, Digest, Uint, decode_as, encode_values
from node.game.params import CHIPS_MAX, PLAYERS_MAX, BankMode, Chips, GameParams, validate_params
from node.game.players import Account, parse_account
from node.game.position_cache import Positions, positions_under
from node.game.registry import GAMES, GameFactory, load_games
from node.game.rules import GameRules, Refusal
from node.game.session import (
    MACHINE,
    NOBODY,
    GameSession,
    GuardContext,
    SessionEvent,
    parse_session,
)
from node.game.snapshot import GameLeaves
from node.game.treasury import TreasuryManager


class SharedState:
    """All chips and games of a table after some block, or while one is applied."""

    __slots__ = (
        "_account_tree",
        "_counts",
        "_games",
        "_seqs",
        "_session_tree",
        "_touched_accounts",
        "_touched_sessions",
        "accounts",
        "can_close",
        "failures",
        "height",
        "params",
        "sessions",
        "time_ms",
        "treasury",
    )

    def __init__(
        self,
        params: GameParams,
        games: Mapping[int, Positions],
        accounts: list[Account],
        treasury: TreasuryManager,
    ) -> None:
        """Take the parts of a state without sessions; use `genesis`, `fork` or `from_leaves`."""
        self.params = params
        self._games = games
        self.accounts = accounts
        self.sessions: list[GameSession | None] = []
        self.treasury = treasury
        self.height = self.time_ms = 0
        self.can_close = False
        self.failures: list[str] = []
        """What the rules of games raised in this block, for this node's log."""
        self._counts: dict[int, int] = {}
        self._seqs: tuple[int, ...] | None = None
        self._account_tree = MerkleTree()
        self._session_tree = MerkleTree()
        self._touched_accounts: dict[int, None] = dict.fromkeys(range(len(accounts)))
        self._touched_sessions: dict[int, None] = {}

    @classmethod
    def genesis(
        cls, params: GameParams, players: int, games: Mapping[int, GameFactory] = GAMES
    ) -> Self:
        """Return the state before the first block: all chips that will ever be are minted here."""
        problem = validate_params(params, players)
        assert problem is None, problem
        accounts = [Account(params.buy_in) for _ in range(players)]
        bank, minted = params.bank, params.bank + players * params.buy_in
        if params.bank_mode == BankMode.BANKER:
            bank, accounts[params.banker].chips = params.buy_in, 0
        treasury = TreasuryManager(bank, minted, params.reserve_bp)
        return cls(params, _load(params, games), accounts, treasury)

    def fork(self) -> Self:
        """Return a state that may be changed while this one stays as it is."""
        self._take_leaves()
        twin: Self = type(self).__new__(type(self))
        twin.params, twin._games = self.params, self._games
        twin.accounts, twin.sessions = list(self.accounts), list(self.sessions)
        twin.treasury = self.treasury.fork()
        twin.height, twin.time_ms, twin.can_close = self.height, self.time_ms, False
        twin.failures, twin._counts, twin._seqs = [], {}, self._seqs
        twin._account_tree, twin._session_tree = self._account_tree, self._session_tree
        twin._touched_accounts, twin._touched_sessions = {}, {}
        return twin

    @property
    def bank(self) -> int:
        """Chips of the bank."""
        return self.treasury.bank

    @property
    def minted(self) -> int:
        """All chips of the table."""
        return self.treasury.minted

    def next_seq(self, player: int) -> int:
        """Count an action of a player; return its number."""
        account = self._own_account(player)
        account.seq += 1
        self._seqs = None
        return account.seq

    def seqs(self) -> tuple[int, ...]:
        """Return the number of every player's last action."""
        if self._seqs is None:
            self._seqs = tuple([account.seq for account in self.accounts])
        return self._seqs

    def has_place(self) -> bool:
        """Say whether one more player fits, with a buy-in, into the bounds of a table."""
        minted = self.treasury.minted + self.params.buy_in
        return len(self.accounts) < PLAYERS_MAX and minted <= CHIPS_MAX

    def seated_in(self, player: int) -> int | None:
        """Return the lowest session in which a player has a seat, None without one."""
        for slot, session in enumerate(self.sessions):
            index = None if session is None else session.seat_of.get(player)
            if session is not None and index is not None and session.is_seated(index):
                return slot
        return None

    def admit(self) -> int | None:
        """Mint the buy-in of a newcomer; return its player number, None if the table is full."""
        minted = self.treasury.minted + self.params.buy_in
        if len(self.accounts) >= PLAYERS_MAX or minted > CHIPS_MAX:
            return None
        self.treasury.minted = minted
        self.accounts.append(Account(self.params.buy_in))
        self._seqs = None
        player = len(self.accounts) - 1
        self._touched_accounts[player] = None
        return player

    # What nodes ask.

    def has_bets(self) -> bool:
        """Say whether a bet lies on any layout."""
        return self.treasury.layout > 0

    def due(self, *, can_close: bool = True) -> tuple[int, int] | None:
        """Return time and session of the next timer; unless betting `can_close`, of one without dice."""
        params, now_ms, first = self.params, self.time_ms, None
        for slot, one in enumerate(self.sessions):
            if one is not None and one.layout:
                due_ms = one.due_ms(params) if can_close else one.due_diceless_ms(now_ms, params)
                if due_ms is not None and (first is None or due_ms < first[0]):
                    first = due_ms, slot
        return first

    def exposed(self) -> int:
        """Return what the bank must hold: the sum of the worst cases of all sessions (R29)."""
        return sum(session.worst for session in self.sessions if session is not None)

    def covers(self) -> bool:
        """Say whether the bank holds what it must. That it could pay every prize says so too."""
        treasury = self.treasury
        return treasury.covers(treasury.prizes) or treasury.covers(self.exposed())

    def is_solvent(self) -> bool:
        """Say whether the bank could pay the worst throw of every game, whatever else it must hold."""
        bank = self.treasury.bank
        return self.treasury.prizes <= bank or self.exposed() <= bank

    def thrower(self, slot: int) -> int | None:
        """Return the player who has the dice of a session, or to whom they are offered."""
        session = self.sessions[slot]
        assert session is not None, f"no session {slot}"
        holder = session.holder()
        return None if holder == NOBODY else session.player_at(holder)

    def rules_of(self, slot: int) -> GameRules | None:
        """Return the rules of an open session."""
        session = self.sessions[slot] if 0 <= slot < len(self.sessions) else None
        return None if session is None else session.rules

    # Writing.

    def _own_account(self, player: int) -> Account:
        account = self.accounts[player]
        if player not in self._touched_accounts:
            self._touched_accounts[player] = None
            account = replace(account)
            self.accounts[player] = account
        return account

    def _own_session(self, slot: int) -> GameSession:
        session = self.sessions[slot]
        assert session is not None, f"no session {slot}"
        if slot not in self._touched_sessions:
            self._touched_sessions[slot] = None
            session = session.copy()
            self.sessions[slot] = session
        session.due_known = False
        return session

    def _session(self, slot: int) -> GameSession | None:
        return self.sessions[slot] if 0 <= slot < len(self.sessions) else None

    def _put_session(self, slot: int, session: GameSession | None) -> None:
        if slot == len(self.sessions):
            self.sessions.append(None)
        self.sessions[slot] = session
        self._touched_sessions[slot] = None

    def _fire(self, slot: int, event: SessionEvent, seat: int = NOBODY) -> Refusal | None:
        """Let a session's table decide on an event; nothing is copied or changed by a refusal."""
        session = self.sessions[slot]
        assert session is not None, f"no session {slot}"
        moment = GuardContext(session, seat, self.time_ms, self.can_close, self.params)
        step = MACHINE.fire(session.phase, event, moment)
        if type(step) is Refusal:
            return step
        self._own_session(slot).perform(step, moment)
        return None

    def _must(self, slot: int, event: SessionEvent) -> GameSession:
        """Perform what follows from an event that nothing can stand against."""
        session = self._own_session(slot)
        moment = GuardContext(session, NOBODY, self.time_ms, self.can_close, self.params)
        step = MACHINE.fire(session.phase, event, moment)
        assert type(step) is not Refusal, step
        session.perform(step, moment)
        return session

    # Roots and leaves.

    def _take_leaves(self) -> None:
        """Bring both trees up to date; from here on every part may be shared."""
        if self._touched_accounts:
            leaves = {player: self.accounts[player].leaf() for player in self._touched_accounts}
            self._account_tree, self._touched_accounts = self._account_tree.changed(leaves), {}
        if self._touched_sessions:
            leaves = {
                slot: session.leaf() if (session := self.sessions[slot]) else b""
                for slot in self._touched_sessions
            }
            self._session_tree, self._touched_sessions = self._session_tree.changed(leaves), {}

    def accounts_root(self) -> Digest:
        """Return the root over the accounts, one leaf a player."""
        self._take_leaves()
        return self._account_tree.root()

    def sessions_root(self) -> Digest:
        """Return the root over the session slots; a free slot's leaf is empty."""
        self._take_leaves()
        return self._session_tree.root()

    def leaf(self) -> bytes:
        """Return height, time, and the treasury: bank, minted chips, what vig and rake came to."""
        books = self.treasury
        return encode_values(
            (self.height, self.time_ms, books.bank, books.minted, books.vig, books.rake)
        )

    def leaves(self) -> GameLeaves:
        """Return the whole state; `from_leaves` of it is a state that nobody can tell from this."""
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
        games: Mapping[int, GameFactory] = GAMES,
    ) -> Self:
        """Return the state of these leaves, between two blocks.

        Leaves that came from a peer have been compared with a certified header (PROTOCOL 10).

        Raises:
            DecodeError: A leaf does not have its form, or the books do not agree.
        """
        height, time_ms, bank, minted, vig, rake = decode_as(
            leaves.treasury, tuple[Uint, Uint, Chips, Chips, Uint, Uint]
        )
        treasury = TreasuryManager(bank, minted, params.reserve_bp)
        treasury.vig, treasury.rake = vig, rake
        loaded = _load(params, games)
        rules = {number: game.rules for number, game in loaded.items()}
        state = cls(params, loaded, [parse_account(leaf) for leaf in leaves.accounts], treasury)
        state.height, state.time_ms = height, time_ms
        for slot, (leaf, seats) in enumerate(leaves.sessions):
            session = parse_session(rules, leaf, seats) if leaf else None
            state._put_session(slot, session)
            if session is not None:
                treasury.layout += session.layout
                treasury.prizes += session.prizes
        racks = sum(account.chips for account in state.accounts)
        if racks + treasury.layout + bank != minted:
            raise DecodeError(f"{racks} + {treasury.layout} + {bank} chips are not {minted}")
        return state


def _load(params: GameParams, games: Mapping[int, GameFactory]) -> dict[int, Positions]:
    rules = load_games(params.rules, games)
    assert not isinstance(rules, str), rules
    return {number: positions_under(rule, params.rake_bp) for number, rule in rules.items()}
