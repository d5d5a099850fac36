"""Test harness that runs blocks against a `GameState` and checks invariants after each."""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import TypeAlias

import msgspec

from consensus.crypto.merkle import merkle_root
from consensus.encoding import Digest, decode_as, digest
from node.game.game_clock import GameClock
from node.game.operations import CreateSession, Operation, PlaceBet, Ready, Roll, Sit
from node.game.params import GameParams
from node.game.pause import Pause
from node.game.receipts import Receipt, RollResult
from node.game.registry import Game
from node.game.session import GameSession, Phase, seats_root_of
from node.game.snapshot import GameLeaves
from node.game.state import GameState
from tests.node.game.tiny import GAME, GAMES

SHORT_TIMERS = GameParams(
    betting_min_ms=2_000, betting_max_ms=30_000, absent_ms=90_000, max_sessions=100
)


def count_chips(state: GameState) -> int:
    """Count the chips in stacks, bets and the bank, without using the ledger's totals."""
    stacks = sum(account.chips for account in state.accounts)
    bets = sum(
        bet.stake + bet.vig
        for session in state.sessions
        if session is not None
        for seat in session.seats
        if seat is not None
        for bet in seat.bets.values()
    )
    return stacks + bets + state.bank


def ledger_balances(state: GameState) -> list[int]:
    """Return the balances of bank, layout and stacks, indexed by ledger account number."""
    return [state.bank, state.treasury.layout, *(account.chips for account in state.accounts)]


def roots_of(leaves: GameLeaves) -> tuple[Digest, Digest] | None:
    """Return the accounts root and sessions root of untrusted leaves.

    The result is None if a session's leaf does not match its seats. A node that has fetched a state
    compares these roots, and `leaves.treasury`, with a certified header before it calls
    `GameState.from_leaves`.
    """
    for leaf, seats in leaves.sessions:
        if leaf and seats_root_of(leaf) != merkle_root(seats):
            return None
        if seats and not leaf:
            return None
    return merkle_root(leaves.accounts), merkle_root([leaf for leaf, _ in leaves.sessions])


Roots: TypeAlias = tuple[bytes, bytes, tuple[object, ...]]


def roots(state: GameState) -> Roots:
    """Return the game state that a header commits to, except the block height and time."""
    return state.accounts_root(), state.sessions_root(), treasury_totals(state.leaf())


def treasury_totals(leaf: bytes) -> tuple[object, ...]:
    """Return the bank, minted chips, vig, rake, pause and clock stored in a treasury leaf."""
    _height, _time_ms, *totals = decode_as(
        leaf, tuple[int, int, int, int, int, int, Pause, GameClock]
    )
    return tuple(totals)


def roots_from_scratch(state: GameState) -> Roots:
    """Return the same values as `roots`, but rebuild every Merkle tree from its leaves."""
    leaves = state.leaves()
    tree_roots = roots_of(leaves)
    assert tree_roots is not None, "a seat changed without its session's leaf being updated"
    return *tree_roots, treasury_totals(leaves.treasury)


class GameHarness:
    """Runs blocks against a game state, each on a new fork as the execution layer does.

    Attributes:
        results: The result of every roll settled so far.
        closed: The slots of the sessions whose betting closed in the last block.
    """

    def __init__(
        self,
        players: int = 4,
        params: GameParams = SHORT_TIMERS,
        games: Mapping[int, Game] = GAMES,
    ) -> None:
        self.games = games
        self.state = GameState.genesis(params, players, games)
        self.results: list[RollResult] = []
        self.closed: tuple[int, ...] = ()

    @property
    def stacks(self) -> list[int]:
        return [account.chips for account in self.state.accounts]

    def session(self, slot: int = 0) -> GameSession:
        session = self.state.sessions[slot]
        assert session is not None
        return session

    def bets(self, player: int, slot: int = 0) -> dict[tuple[int, int], int]:
        """Return a player's stakes, keyed by (kind, number)."""
        session = self.session(slot)
        index = session.seat_of.get(player)
        seat = None if index is None else session.seats[index]
        return (
            {} if seat is None else {(k.kind, k.number): bet.stake for k, bet in seat.bets.items()}
        )

    def run_block(
        self,
        *actions: tuple[int, Operation],
        ms: int = 1_000,
        can_close: bool = True,
        outcomes: Sequence[tuple[int, int]] = (),
        outage: bool = False,
    ) -> list[Receipt]:
        """Run one block, check the invariants and return the receipts of its operations.

        Args:
            actions: The (player, operation) pairs to apply, in order.
            ms: The time since the previous block.
            can_close: Whether the dice beacon is ready, so that a roll can be called.
            outcomes: The (session slot, outcome index) pairs to settle before the operations.
            outage: If True, `ms` pass without the empty blocks that heartbeats would cause.
        """
        time_ms = self.state.time_ms + ms
        while not outage and (heartbeat := self.state.heartbeat()) and heartbeat[0] < time_ms:
            self.run_block(ms=heartbeat[0] - self.state.time_ms, outage=True)
        parent = self.state
        roots_before = roots(parent)
        state = parent.fork()
        state.begin_block(parent.height + 1, time_ms, can_close)
        for slot, outcome in outcomes:
            balances = ledger_balances(state)
            self.results.append(state.settle(slot, seed_for(state, slot, outcome)))
            for posting in self.results[-1].postings:
                balances[posting.debit] -= posting.amount
                balances[posting.credit] += posting.amount
            assert balances == ledger_balances(state), (
                "the roll's postings do not match the balances"
            )
            assert count_chips(state) == state.minted
        receipts = []
        for index, (player, operation) in enumerate(actions):
            receipts.append(state.apply(player, operation, index))
            assert count_chips(state) == state.minted
            assert min(account.chips for account in state.accounts) >= 0
        self.closed = state.end_block()
        assert roots_from_scratch(parent) == roots_before, "a fork modified its parent state"
        self.state = state
        self.check_invariants()
        return receipts

    def check_invariants(self) -> None:
        """Assert that roots and cached totals match those of a state rebuilt from its leaves."""
        state = self.state
        assert roots(state) == roots_from_scratch(state)
        rebuilt = GameState.from_leaves(state.params, state.leaves(), self.games)
        assert roots(rebuilt) == roots(state)
        assert rebuilt.leaf() == state.leaf()
        assert rebuilt.accounts == state.accounts
        assert rebuilt.treasury.prizes == state.treasury.prizes
        assert rebuilt.total_exposure() <= state.treasury.prizes
        assert state.treasury.covers(rebuilt.total_exposure())
        seats = [seat for session in state.sessions if session for seat in session.seats if seat]
        bets = Counter(seat.player for seat in seats for _ in seat.bets)
        assert [account.open_bets for account in state.accounts] == [
            bets[player] for player in range(len(state.accounts))
        ]
        for slot, session in enumerate(state.sessions):
            if session is None:
                continue
            rebuilt_session = rebuilt.sessions[slot]
            assert rebuilt_session is not None
            # Reading `session.exposure` would fill the cache and change the next bet's code path.
            assert session.exposure_cache in (
                None,
                (rebuilt_session.exposure, rebuilt_session.worst_case),
            )
            assert (rebuilt_session.prizes, rebuilt_session.layout) == (
                session.prizes,
                session.layout,
            )
            assert rebuilt_session.worst_case <= rebuilt_session.prizes
            assert rebuilt_session.seat_of == session.seat_of
            assert rebuilt_session.players == session.players
            assert rebuilt_session.sets == session.sets
            assert session.needs_roll() != (session.phase == Phase.OPEN)

    def expect_ok(self, *actions: tuple[int, Operation], ms: int = 1_000) -> list[tuple[int, ...]]:
        """Run a block whose operations must all succeed, and return their receipt values."""
        receipts = self.run_block(*actions, ms=ms)
        assert [receipt.code for receipt in receipts] == [0] * len(receipts), receipts
        return [receipt.values for receipt in receipts]

    def expect_refusal(self, player: int, operation: Operation, *, ms: int = 1_000) -> Receipt:
        """Run one operation that must be refused without any effect, and return its receipt."""
        roots_before = roots(self.state)
        (receipt,) = self.run_block((player, operation), ms=ms)
        assert receipt.code != 0
        assert roots(self.state) == roots_before
        return receipt

    def open_session(self, *players: int, game: int = GAME) -> GameHarness:
        """Create a session, seat the players in the given order and return `self`."""
        slot = self.expect_ok((players[0], CreateSession(game)))[0][0]
        self.expect_ok(*((player, Sit(slot)) for player in players))
        return self

    def bet(self, player: int, kind: int, amount: int, number: int = 0, slot: int = 0) -> None:
        self.expect_ok((player, PlaceBet(slot, kind, number, amount)))

    def roll(self, outcome: int, slot: int = 0, *, ms: int = 1_000) -> RollResult:
        """Mark the other players ready, have the shooter roll, and settle with `outcome`."""
        session = self.session(slot)
        shooter = self.state.shooter(slot)
        assert shooter is not None
        others = [
            seat.player
            for seat in session.seats
            if seat is not None and not seat.riding and seat.player != shooter
        ]
        ready = [(player, Ready(slot)) for player in others]
        self.expect_ok(*ready, (shooter, Roll(slot)), ms=ms)
        assert self.closed == (slot,)
        self.run_block(outcomes=[(slot, outcome)], ms=ms)
        return self.results[-1]


def seed_for(state: GameState, slot: int, outcome: int) -> bytes:
    """Search for a beacon seed that gives the session this outcome on its next roll."""
    session = state.sessions[slot]
    assert session is not None
    roll_id = session.serial.to_bytes(8, "big") + (session.rolls + 1).to_bytes(8, "big")
    for number in range(1 << 16):
        seed = number.to_bytes(32, "big")
        if session.rules.outcome(digest("dice", seed + roll_id))[0] == outcome:
            return seed
    raise AssertionError(f"no seed gives outcome {outcome}")


def sitting_out(game: GameHarness) -> list[int]:
    """Return the players who are sitting out."""
    return [seat.player for seat in game.session().seats if seat is not None and seat.sitting_out]


def with_bank(bank: int, **changes: int) -> GameParams:
    return msgspec.structs.replace(SHORT_TIMERS, bank=bank, **changes)
