"""The list of all planted bugs, their scenarios, and the search for each.

Each bug patches one rule out of the production code. It names a scenario in which that rule
matters, and a budget of seeds within which the simulator must find it. Without the bug, the same
seeds must pass.
"""

import os
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from types import ModuleType, SimpleNamespace
from typing import Any
from unittest.mock import ANY

from msgspec.structs import replace

import consensus.beacon.participant
import consensus.beacon.reconstruction
import consensus.protocol.validators
import consensus.simplex.recovery
import node.game.state
import node.replica.epoch
import node.replica.execution
import node.replica.peer_budget
import node.replica.replica
from consensus.beacon.participant import Beacon
from consensus.beacon.state import BeaconState, open_roll
from consensus.evidence import OffenceKind
from consensus.protocol.effects import (
    ActionLogged,
    CertificateLogged,
    FinalLogged,
    LogRecord,
    Persist,
    Recovered,
    Send,
    VoteLogged,
)
from consensus.protocol.messages import FrameType
from consensus.simplex.coordinator import ConsensusCoordinator
from consensus.simplex.dissemination import Dissemination
from consensus.simplex.views import Views
from consensus.simplex.votes import Tally
from netsim.checkers import accounting
from netsim.checkers.dice_fairness import validate_dice
from netsim.checkers.dice_reference import dice_from_proof
from netsim.checkers.house_edge import ALL_TABLES, Sums, combine_sums, validate_edges
from netsim.checkers.invariants import InvariantViolationError
from netsim.runner.patcher import Patcher
from netsim.runner.simulate import simulate
from netsim.scenario.parse import parse_scenario
from netsim.scenario.schema import Scenario
from netsim.scenario.sources import load_scenario
from node.game import dice
from node.game.craps import resolution
from node.game.craps.bets import CrapsBet
from node.game.craps.board import POINT
from node.game.craps.rules import CrapsRules
from node.game.operations import bets_of
from node.game.players import Account
from node.game.rules import Odds
from node.game.session import GameSession
from node.game.shared_state import SharedState
from node.game.sicbo import rules as sicbo
from node.game.state import GameState
from node.game.treasury import TreasuryManager
from node.network.mesh import Mesh
from node.network.nat_traversal import NatTraversal
from node.replica import block_space, mempool
from node.replica.early_proposal import order_effects
from node.replica.epoch import Epoch
from node.replica.evidence_pool import EvidencePool
from node.replica.execution import Execution
from node.replica.membership import Membership
from node.replica.peer_budget import PeerBudget
from node.replica.replica import Replica
from tests.fork_server import ROOT
from tests.planted import (  # noqa: F401  (they declare bugs)
    approval_bugs,
    decision_bugs,
    flood_bugs,
    link_bugs,
    move_bugs,
    night_bugs,
    party_bugs,
    restart_bugs,
    return_bugs,
    screen_bugs,
    server_bugs,
)
from tests.planted.declaration import DECLARED_BUGS, Bug, bug
from tests.planted.group_bugs import GROUP_BUGS, GROUP_SCENARIO
from tests.planted.lifecycle_bugs import LIFECYCLE_SCENARIOS
from tests.planted.liveness_bugs import LIVENESS_SCENARIOS
from tests.stress.groups import GroupRun
from tests.stress.stopping import STRATEGIES, StoppingRun
from tests.stress.stopping_gains import validate_gains
from transport.base import parse_address


@dataclass(frozen=True, slots=True)
class Finding:
    """Result of a search for a bug. `seed` exposed it, and is None if no seed did."""

    bug: Bug
    seed: int | None
    text: str

    @property
    def is_expected(self) -> bool:
        """True if the bug was found through the rule that it is meant to violate."""
        return self.text.partition(" ")[0].rstrip(":") == self.bug.rule


# Consensus.


@bug("small-quorum", rule="G1", scenario="no-faults", seeds=3)
def _small_quorum(patcher: Patcher) -> None:
    """With four validators, two votes form a certificate instead of the required three."""
    # The invariant checker computes the quorum independently, so it detects every short
    # certificate.
    patcher.patch(
        consensus.protocol.validators, "quorum", lambda n: 2 * ((n - 1) // 3) + 1 - (n == 4)
    )


@bug("votes-not-restored", rule="I1", scenario="unstable", seeds=40)
def _votes_not_restored(patcher: Patcher) -> None:
    """A restart does not restore stored votes."""
    patcher.patch(consensus.simplex.recovery, "_restore_vote", lambda *_args: None)


@bug("vote-sent-early", rule="I6", scenario="no-faults", seeds=3)
def _sent_before_durable(patcher: Patcher) -> None:
    """A vote is sent before it is durable."""
    step = Replica._step

    def reordered(self: Replica, now: Any) -> Any:
        effects = step(self, now)
        return sorted(
            effects,
            key=lambda effect: type(effect) is Persist and VoteLogged in map(type, effect.records),
        )

    patcher.patch(Replica, "_step", reordered)


@bug("draft-leaks-vote", rule="I6", scenario="unstable", seeds=40)
def _draft_leaks_vote(patcher: Patcher) -> None:
    """A leader sends its signed proposal, not an unsigned draft, before its vote is on disk."""

    def send_proposal_first(persist: Persist, urgent: Any, effects: Any) -> Any:
        blocks = [
            effect
            for effect in effects
            if type(effect) is Send and effect.frame[0] == FrameType.PROPOSAL
        ]
        return order_effects(
            persist, urgent[-2:], [*blocks, *(other for other in effects if other not in blocks)]
        )

    patcher.patch(node.replica.replica, "order_effects", send_proposal_first)


def _never_store(patcher: Patcher, kind: type[LogRecord]) -> None:
    flush = Replica.flush

    def flush_without_records(self: Replica) -> Any:
        stored = [
            tuple(record for record in persist.records if not isinstance(record, kind))
            for persist in flush(self)
        ]
        return tuple(Persist(records) for records in stored if records)

    patcher.patch(Replica, "flush", flush_without_records)


@bug("action-not-stored", rule="I7", scenario="no-faults", seeds=3)
def _action_not_stored(patcher: Patcher) -> None:
    """A node never stores its own actions."""
    _never_store(patcher, ActionLogged)


@bug("final-not-stored", rule="I7", scenario="no-faults", seeds=3)
def _final_not_stored(patcher: Patcher) -> None:
    """Finalizations are never stored."""
    _never_store(patcher, FinalLogged)


@bug("certificate-not-stored", rule="I3", scenario="no-faults", seeds=3)
def _certificate_not_stored(patcher: Patcher) -> None:
    """Certificates are never stored."""
    _never_store(patcher, CertificateLogged)


@bug("finalize-nullified", rule="I2", scenario="unstable", seeds=30)
def _finalize_nullified(patcher: Patcher) -> None:
    """A node finalizes a view that it nullified.

    That is, it votes to finalize a consensus view although it has already voted to skip that view.
    """
    vote = ConsensusCoordinator._try_finalize

    def finalize_ignoring_nullify(self: ConsensusCoordinator) -> bool:
        saved = [(view_state, view_state.nullify) for view_state in self._views.open]
        for view_state, _ in saved:
            view_state.nullify = None
        fired = vote(self)
        for view_state, nullify in saved:
            view_state.nullify = nullify
        return fired

    patcher.patch(ConsensusCoordinator, "_try_finalize", finalize_ignoring_nullify)


@bug("no-retransmission", rule="L", scenario="lossy", seeds=10)
def _no_retransmission(patcher: Patcher) -> None:
    """Lost messages are never retransmitted."""

    def postpone(self: Dissemination, now: Any) -> None:
        self._retry_ms = now.mono_ms + 1_000

    patcher.patch(Dissemination, "_retransmit", postpone)


@bug("no-catch-up-help", rule="L", scenario="unstable", seeds=40)
def _no_catch_up_help(patcher: Patcher) -> None:
    """Idle nodes ignore a lagging peer."""
    patcher.patch(Dissemination, "_send_catch_up", lambda *_args: False)


@bug("state-root-unchecked", rule="G6", scenario="thief", seeds=10)
def _root_unchecked(patcher: Patcher) -> None:
    """A node accepts a proposed block without checking its state root."""
    execute = Execution.execute

    def execute_unchecked(self: Execution, block: Any, header: Any, body: Any) -> Any:
        return execute(self, block, replace(header, state_root=ANY), body)

    patcher.patch(Execution, "execute", execute_unchecked)


# Dice.


@bug("early-reveal", rule="reveal", scenario="no-faults", seeds=5)
def _early_reveal(patcher: Patcher) -> None:
    """Shares are revealed before the closing block is final.

    The shares are the secret shares that determine a roll's dice. The closing block is the block
    that ends betting for that roll.
    """
    advance = Epoch.advance

    def reveal_at_tip(self: Epoch, now: Any) -> Any:
        tip = self.coordinator.tip.hash
        state = self.execution.state_of(tip)
        if self.beacon is not None and state is not self.execution.final:
            self.beacon.finalized(state.beacon, now, block=tip, needed=True)
        return advance(self, now)

    patcher.patch(Epoch, "advance", reveal_at_tip)


@bug("dice-before-final", rule="early-dice", scenario="no-faults", seeds=5)
def _dice_before_final(patcher: Patcher) -> None:
    """A node shows dice before the block that closes betting is final."""
    advance = Replica._advance_components

    def show_dice_at_tip(self: Replica, now: Any) -> Any:
        deadline_ms = advance(self, now)
        if self._tip is not self.final:
            guessing_beacon: Any = SimpleNamespace(seed=lambda _roll: self._tip.root)
            self._effects += self.early_dice.reveal(self._tip, guessing_beacon)
        return deadline_ms

    patcher.patch(Replica, "_advance_components", show_dice_at_tip)


@bug("other-early-dice", rule="early-dice", scenario="no-faults", seeds=5)
def _other_early_dice(patcher: Patcher) -> None:
    """A node shows wrong dice: it omits from their seed the block that closed betting."""

    # The final state lacks the hash of its own block, so a node must add it to the pending roll.
    def open_without_close_hash(context: Any, roll: Any, *rest: Any) -> Any:
        return open_roll(context, roll.with_close_hash(bytes(32)), *rest)

    patcher.patch(consensus.beacon.reconstruction, "open_roll", open_without_close_hash)


@bug("too-few-dealers", rule="dice", scenario="no-faults", seeds=5)
def _too_few_dealers(patcher: Patcher) -> None:
    """A roll uses fewer dealers than required.

    A dealer is a validator that contributes a random secret to the dice.
    """

    def too_few_dealers(self: BeaconState, _roll: int) -> Any:
        return self._usable()[: self._context.t]

    patcher.patch(BeaconState, "_dealers", too_few_dealers)


@bug("secret-reused", rule="dice", scenario="no-faults", seeds=5)
def _secret_reused(patcher: Patcher) -> None:
    """One secret is used for two rolls."""
    close = BeaconState.close

    def close_without_advancing(self: BeaconState, height: int) -> int:
        cursors = self._cursors
        roll = close(self, height)
        self._cursors = cursors
        return roll

    patcher.patch(BeaconState, "close", close_without_advancing)


@bug("loaded-dice", rule="dice", scenario="no-faults", seeds=5)
def _loaded_dice(patcher: Patcher) -> None:
    """A die shows 1 and 2 slightly more often than its other faces.

    Sampling accepts 128 byte values instead of 252, and 128 is not a multiple of 6.
    """
    patcher.patch(dice, "_UNBIASED_BYTE_LIMIT", 128)


@bug("four-sided-dice", rule="unfair", scenario="no-faults", seeds=25)
def _four_sided_dice(patcher: Patcher) -> None:
    """The dice have four sides."""
    roll_dice, checker_roll = dice.roll_dice, dice_from_proof

    def four_sided(seed: bytes, count: int, tag: str) -> tuple[int, ...]:
        return tuple((side + 2) // 2 for side in roll_dice(seed, count, tag))

    def checker_four_sided(*roll: Any) -> tuple[int, int]:
        first, second = checker_roll(*roll)
        return (first + 2) // 2, (second + 2) // 2

    patcher.patch(dice, "roll_dice", four_sided)
    # Patch the checker's dice too, so that only statistics can reveal the bug.
    patcher.patch(accounting, "dice_from_proof", checker_four_sided)


@bug("pass-line-bias", rule="unfair", scenario="no-faults", seeds=60)
def _pass_line_bias(patcher: Patcher) -> None:
    """The dice favor the pass line.

    On a come-out roll, each pair becomes a seven. With a point on, each seven becomes a pair. The
    overall frequencies of the outcomes thus stay nearly uniform.
    """
    roll_dice, checker_roll = dice.roll_dice, dice_from_proof
    roll_session = node.game.state._roll_dice
    check = accounting.AccountingChecker._check_dice
    point = [0]

    def bias(first: int, second: int) -> tuple[int, int]:
        changes = first + second == 7 if point[0] else first == second
        return (first, first if point[0] else 7 - first) if changes else (first, second)

    def roll_with_point(session: GameSession, seed: bytes) -> Any:
        point[0] = session.board[POINT]
        return roll_session(session, seed)

    def check_with_point(self: accounting.AccountingChecker, session: Any, roll: Any) -> None:
        point[0] = session.point
        check(self, session, roll)

    patcher.patch(dice, "roll_dice", lambda seed, count, tag: bias(*roll_dice(seed, count, tag)))
    patcher.patch(accounting, "dice_from_proof", lambda *roll: bias(*checker_roll(*roll)))
    patcher.patch(node.game.state, "_roll_dice", roll_with_point)
    patcher.patch(accounting.AccountingChecker, "_check_dice", check_with_point)


# Chips.


def _ignore_rule(patcher: Patcher, module: ModuleType, function: str, **default: int) -> None:
    """Patch `function` to ignore the house rules named in `default`, and use the values given."""
    pay = getattr(module, function)
    patcher.patch(module, function, lambda rules, *rest: pay(replace(rules, **default), *rest))


@bug("wrong-sicbo-payout", rule="payout", scenario="guests", seeds=2)
def _wrong_sicbo_payout(patcher: Patcher) -> None:
    """A sic bo pair pays 5 to 1, although the house rules say 6 to 1."""
    _ignore_rule(patcher, sicbo, "_payout", pair_pay=5)


@bug("field-rule-ignored", rule="payout", scenario="friendly", seeds=8)
def _field_rule_ignored(patcher: Patcher) -> None:
    """The field pays double on 12, not triple."""
    _ignore_rule(patcher, resolution, "_field", field_12=2)


def _change_odds(patcher: Patcher, kind: CrapsBet, number: int, odds: Odds) -> None:
    tables = {**resolution._BY_NUMBER, kind: {**resolution._BY_NUMBER[kind], number: odds}}
    patcher.patch(resolution, "_BY_NUMBER", tables)


@bug("wrong-place-payout", rule="payout", scenario="no-faults", seeds=20)
def _wrong_place_payout(patcher: Patcher) -> None:
    """A place bet on 6 pays 8 to 6 instead of 7 to 6."""
    _change_odds(patcher, CrapsBet.PLACE, 6, Odds(8, 6))


@bug("wrong-hardway-payout", rule="payout", scenario="no-faults", seeds=40)
def _wrong_hardway_payout(patcher: Patcher) -> None:
    """Hard 8 pays 10 to 1 instead of 9 to 1."""
    _change_odds(patcher, CrapsBet.HARD, 8, Odds(10, 1))


@bug("overpaid-win", rule="conservation", scenario="no-faults", seeds=5)
def _overpaid_win(patcher: Patcher) -> None:
    """Each win pays one chip too many."""
    pay = TreasuryManager.pay

    def overpay(self: TreasuryManager, account: Any, collected: int, stakes: int, won: int) -> None:
        pay(self, account, collected, stakes, won + (won > 0))

    patcher.patch(TreasuryManager, "pay", overpay)


@bug("late-bet", rule="late-bet", scenario="fast-players", seeds=20)
def _bets_after_close(patcher: Patcher) -> None:
    """Bets are accepted after betting has closed."""
    change = GameState._seat_for_change

    def allow_after_close(self: GameState, player: int, slot: int) -> Any:
        session = self.sessions[slot] if 0 <= slot < len(self.sessions) else None
        if session is not None and session.phase == 4 and player in session.seat_of:
            index = session.seat_of[player]
            seat = session.seats[index]
            if seat is not None and not seat.riding:
                return session, index, seat
        return change(self, player, slot)

    patcher.patch(GameState, "_seat_for_change", allow_after_close)


@bug("free-chip", rule="conservation", scenario="no-faults", seeds=5)
def _free_chip(patcher: Patcher) -> None:
    """A large bet costs one chip too few."""
    stake = TreasuryManager.stake

    def discount(self: TreasuryManager, account: Any, chips: int, prize: int) -> None:
        stake(self, account, chips, prize)
        if chips > 10:
            account.chips += 1
            self.bank -= 1

    patcher.patch(TreasuryManager, "stake", discount)


@bug("bet-on-credit", rule="conservation", scenario="overspender", seeds=5)
def _on_credit(patcher: Patcher) -> None:
    """A bet may exceed the player's stack."""
    apply = GameState.apply

    def apply_with_credit(self: GameState, player: int, operation: Any, index: int) -> Any:
        credit = 100_000 if bets_of(operation) else 0
        self._writable_account(player).chips += credit
        receipt = apply(self, player, operation, index)
        self._writable_account(player).chips -= credit
        return receipt

    patcher.patch(GameState, "apply", apply_with_credit)


@bug("uncovered-bet", rule="cover", scenario="small-bank", seeds=20)
def _bank_overdrawn(patcher: Patcher) -> None:
    """The bank accepts bets that it could not pay."""
    patcher.patch(TreasuryManager, "covers", lambda *_args: True)
    patcher.patch(TreasuryManager, "spare_capacity", lambda *_args: 2**60)
    patcher.patch(SharedState, "is_solvent", lambda _self: True)


@bug("contract-bet-removed", rule="validity", scenario="no-faults", seeds=20)
def _contract_taken_down(patcher: Patcher) -> None:
    """Contract bets can be taken down."""
    patcher.patch(CrapsRules, "is_contract", lambda *_args: False)


@bug("shared-seat", rule="blame", scenario="unstable", seeds=20)
def _shared_seat(patcher: Patcher) -> None:
    """Forks of the state share a mutable seat.

    A fork is a copy-on-write copy of the game state. With this bug, changing a player's seat in one
    copy also changes it in the others.
    """

    writable_seat = GameSession.writable_seat

    def own_seat(self: GameSession, index: int) -> Any:
        # The seat counts as copied, so changing it also changes other forks of the state.
        self.touched[index] = None
        return writable_seat(self, index)

    patcher.patch(GameSession, "writable_seat", own_seat)


# Actions.


@bug("sequence-reused", rule="G8", scenario="no-faults", seeds=5)
def _sequence_reused(patcher: Patcher) -> None:
    """An action's sequence number is accepted twice."""
    next_seq = GameState.next_seq

    def repeating_next_seq(self: GameState, player: int) -> int:
        seq = next_seq(self, player)
        if seq % 5 == 0:
            self.accounts[player].seq -= 1
        return seq

    patcher.patch(SharedState, "next_seq", repeating_next_seq)


@bug("signature-unchecked", rule="validity", scenario="thief", seeds=20)
def _signature_unchecked(patcher: Patcher) -> None:
    """Action signatures are not verified."""
    patcher.patch(mempool.Mempool, "_is_signed", lambda *_args: True)


@bug("set-order", rule="digests", scenario="fast-players", seeds=5)
def _set_order(patcher: Patcher) -> None:
    """Actions are ordered by iterating over a set, so their order differs between processes."""
    rotation = block_space.rotation

    def by_hash(players: Iterable[int], height: int) -> Any:
        players_by_key = {str((player, height)): player for player in rotation(players, height)}
        # The order differs between processes.
        return tuple(players_by_key[name] for name in set(players_by_key))

    patcher.patch(block_space, "rotation", by_hash)
    patcher.patch(node.replica.execution, "rotation", by_hash)


@bug("impure-execution", rule="blame", scenario="no-faults", seeds=10)
def _impure_execution(patcher: Patcher) -> None:
    """The state depends on more than the block.

    Block execution is no longer deterministic: every 97th execution adds 1 ms to the block's time.
    """
    begin = GameState.begin_block
    count = [0]

    def impure(self: GameState, height: int, time_ms: int, can_close: bool) -> None:
        count[0] += 1
        begin(self, height, time_ms + (count[0] % 97 == 0), can_close)

    patcher.patch(GameState, "begin_block", impure)


@bug("no-spam-delay", rule="rate-limit", scenario="invalid-bet-spammer", seeds=3)
def _no_spam_delay(patcher: Patcher) -> None:
    """The rate limit delays no action, so a player can spam the table at no cost."""
    patcher.patch(Account, "free_ms", property(lambda _account: 0))


@bug("absent-shooter", rule="dice", scenario="offline-player", seeds=4)
def _absent_shooter(patcher: Patcher) -> None:
    """An absent player keeps getting the dice instead of being marked as sitting out."""
    patcher.patch(GameSession, "_sit_out_idle", lambda *_: None)


@bug("short-window", rule="window", scenario="churn", seeds=4)
def _short_window_after_pause(patcher: Patcher) -> None:
    """The time to bet keeps running while the table is paused."""
    patcher.patch(GameSession, "restart_timers", lambda *_args, **_options: None)


@bug("early-close", rule="window", scenario="fast-clock-leader", seeds=5)
def _early_close(patcher: Patcher) -> None:
    """Nodes trust the leader's timestamp for the minimum betting time.

    They should also measure that time on their own clocks, so that a leader with a fast clock
    cannot close betting early.
    """
    patcher.patch(Execution, "close_ms", lambda *_args: 0)


# Recovery, resource bounds and evidence.


@bug("final-not-restored", rule="G5", scenario="unstable", seeds=10)
def _final_not_restored(patcher: Patcher) -> None:
    """A restart loses the last finalized block."""
    init = Replica.__init__

    def init_without_last_final(
        self: Replica, setup: Any, recovered: Recovered, *rest: Any
    ) -> None:
        init(self, setup, replace(recovered, finals=recovered.finals[:-1]), *rest)

    patcher.patch(Replica, "__init__", init_without_last_final)


@bug("honest-signature-rejected", rule="blame", scenario="no-faults", seeds=5)
def _honest_signature_rejected(patcher: Patcher) -> None:
    """Some valid player signatures are rejected."""
    is_signed = mempool.Mempool._is_signed

    def reject_some(self: mempool.Mempool, parsed: Any, key: Any) -> bool:
        return is_signed(self, parsed, key) and parsed.signature[0] % 4 != 0

    patcher.patch(mempool.Mempool, "_is_signed", reject_some)


@bug("unbounded-actions", rule="bounded", scenario="overspender", seeds=5)
def _unbounded_actions(patcher: Patcher) -> None:
    """The mempool stores actions whose sequence numbers are far too high.

    Without the bug, an action may be at most `ACTIONS_AHEAD_MAX` ahead of its player's last
    finalized one.
    """
    patcher.patch(mempool, "ACTIONS_AHEAD_MAX", 1_000_000)


@bug("no-peer-budget", rule="L", scenario="request-flooder", seeds=2)
def _no_peer_budget(patcher: Patcher) -> None:
    """Peer requests are not rate-limited."""
    patcher.patch(node.replica.peer_budget, "COALITION_TIME_DIVISOR", 0)


@bug("budget-per-member", rule="budget", scenario="follower-flood", seeds=1)
def _budget_per_member(patcher: Patcher) -> None:
    """Each non-validator has its own work budget.

    Without the bug, all non-validators share one limit on how much of a node's CPU time they use.
    """
    set_validators = PeerBudget.set_validators

    def give_everyone_a_budget(self: Any, slots: Any) -> None:
        set_validators(self, slots)
        self._validators = range(sys.maxsize)
        self._spent_until_us = defaultdict(int, self._spent_until_us)

    patcher.patch(PeerBudget, "set_validators", give_everyone_a_budget)


@bug("unsigned-votes-stored", rule="bounded", scenario="memory-flooder", seeds=3)
def _unsigned_votes_stored(patcher: Patcher) -> None:
    """Votes with invalid signatures stay in memory."""
    verify = Tally.verify_one

    def verify_and_retain(self: Tally, statement: Any, signer: Any) -> bool:
        is_signed = verify(self, statement, signer)
        if not is_signed:
            self.statements.setdefault(statement.payload, statement)
        return is_signed

    patcher.patch(Tally, "verify_one", verify_and_retain)


@bug("unbounded-views", rule="bounded", scenario="memory-flooder", seeds=3)
def _unbounded_views(patcher: Patcher) -> None:
    """Votes for views far in the future are stored instead of dropped."""
    note = Views.add_vote

    def accept_future_views(self: Views, sender: Any, envelope: Any) -> Any:
        view, self.view = self.view, self.view + 100
        try:
            return note(self, sender, envelope)
        finally:
            self.view = view

    patcher.patch(Views, "add_vote", accept_future_views)


@bug("unbounded-batches", rule="bounded", scenario="memory-flooder", seeds=3)
def _unbounded_batches(patcher: Patcher) -> None:
    """Dealings for any batch are stored.

    A dealing is a numbered batch of one validator's secrets for the dice, split into shares.
    Without the bug, a node bounds its storage by accepting only each validator's next few batches.
    """
    patcher.patch(Beacon, "_is_upcoming", lambda *_args: True)


@bug("unbounded-reveals", rule="bounded", scenario="memory-flooder", seeds=3)
def _unbounded_reveals(patcher: Patcher) -> None:
    """Reveals for any future roll are stored.

    A reveal is a validator's message with its secret shares for one roll. This bug lifts the limit
    on how many rolls ahead a node accepts such messages.
    """
    patcher.patch(consensus.beacon.participant, "EARLY_ROLLS_MAX", 1_000_000)


@bug("double-vote-ignored", rule="attribution", scenario="coalition-over-limit", seeds=5)
def _double_vote_ignored(patcher: Patcher) -> None:
    """Conflicting votes produce no evidence."""
    patcher.patch(Views, "_record_equivocation", lambda *_args: None)


@bug("evidence-not-proposed", rule="attribution", scenario="equivocator", seeds=3)
def _evidence_not_proposed(patcher: Patcher) -> None:
    """Evidence is never included in a block."""
    patcher.patch(EvidencePool, "pending", lambda *_args: ())


@bug("proposal-vote-ignored", rule="attribution", scenario="double-proposer", seeds=3)
def _proposal_vote_ignored(patcher: Patcher) -> None:
    """Votes inside proposals are not counted."""
    count = Views._count

    def count_direct_votes(self: Views, *args: Any, sender: Any) -> None:
        signer = args[4]
        if sender is not None or signer == self._me:
            count(self, *args, sender=sender)

    patcher.patch(Views, "_count", count_direct_votes)


@bug("certificate-not-compared", rule="attribution", scenario="double-voter", seeds=10)
def _certificate_not_compared(patcher: Patcher) -> None:
    """Votes in certificates produce no evidence.

    A node thus misses an equivocation if one of the conflicting votes arrives inside a certificate.
    """
    patcher.patch(Views, "_collect_evidence", lambda *_args: None)


def _discard_evidence(patcher: Patcher, kind: OffenceKind) -> None:
    """Make the beacon discard all evidence of one kind of offence."""
    advance = Beacon.advance

    def advance_without_evidence(self: Beacon, now: Any) -> Any:
        self._proofs = {key: proof for key, proof in self._proofs.items() if key[1] is not kind}
        return advance(self, now)

    patcher.patch(Beacon, "advance", advance_without_evidence)


@bug("double-dealing-ignored", rule="attribution", scenario="double-dealer", seeds=3)
def _double_dealing_ignored(patcher: Patcher) -> None:
    """Evidence of two dealings is discarded.

    Such evidence proves that a validator signed two different versions of one batch of dice
    secrets.
    """
    _discard_evidence(patcher, OffenceKind.TWO_DEALINGS)


@bug("false-share-ignored", rule="attribution", scenario="false-sharer", seeds=3)
def _false_share_ignored(patcher: Patcher) -> None:
    """Evidence of a false share is discarded."""
    _discard_evidence(patcher, OffenceKind.FALSE_SHARE)


@bug("false-dealing-ignored", rule="attribution", scenario="false-dealer", seeds=3)
def _false_dealing_ignored(patcher: Patcher) -> None:
    """A false dealing leads to no conviction.

    A dealing is a validator's batch of dice secrets, split into shares. It is false if the shares
    are inconsistent. With this bug, the chain does not record the validator as a cheater.
    """
    convict = Membership.convict

    def skip_false_dealings(self: Membership, slot: int, kind: OffenceKind) -> Any:
        return None if kind is OffenceKind.FALSE_DEALING else convict(self, slot, kind)

    patcher.patch(Membership, "convict", skip_false_dealings)


@bug("wrong-offender", rule="blame", scenario="equivocator", seeds=3)
def _wrong_offender(patcher: Patcher) -> None:
    """Evidence convicts the member in the next slot.

    That is, a proof of cheating convicts the member whose number follows the offender's.
    """
    find = node.replica.execution.find_offender

    def find_next_slot(proof: bytes, membership: Any, *rest: Any) -> Any:
        result = find(proof, membership, *rest)
        return result if isinstance(result, str) else ((result[0] + 1) % 4, result[1])

    for module in (node.replica.execution, node.replica.epoch):
        patcher.patch(module, "find_offender", find_next_slot)


# NAT traversal.


@bug("private-address", rule="L", scenario="behind-nat", seeds=1)
def _private_address(patcher: Patcher) -> None:
    """A node behind NAT advertises its private address."""

    async def find(self: NatTraversal) -> Any:
        mesh = self._mesh
        assert isinstance(mesh, Mesh), "only a mesh creates a NatTraversal"
        return tuple(map(parse_address, mesh._book.addresses_of(self._listener.identity)))

    patcher.patch(NatTraversal, "discover_addresses", find)


BUGS = sorted((*DECLARED_BUGS, *GROUP_BUGS), key=lambda bug: bug.name)
"""The bugs of this module and of the `_bugs` modules that it imports."""


def _with_byzantine(strategy: str, duration: str = "15s") -> str:
    """Return the TOML of a table of four with one Byzantine node."""
    return f'duration = "{duration}"\n[nodes]\ncount = 4\n[[byzantine]]\nstrategy = "{strategy}"\n'


_SCENARIO_TEXTS = {
    **LIFECYCLE_SCENARIOS,
    **decision_bugs.DECISION_SCENARIOS,
    **move_bugs.MOVE_SCENARIOS,
    **party_bugs.PARTY_SCENARIOS,
    **return_bugs.RETURN_SCENARIOS,
    **approval_bugs.APPROVAL_SCENARIOS,
    night_bugs.RESULT: night_bugs.RESULT_SCENARIO,
    night_bugs.PLAY_AGAIN: night_bugs.PLAY_AGAIN_SCENARIO,
    **LIVENESS_SCENARIOS,
    "double-proposer": _with_byzantine("double-proposer"),
    "double-voter": _with_byzantine("double-voter"),
    "double-dealer": _with_byzantine("double-dealer"),
    "false-sharer": _with_byzantine("false-sharer"),
    "false-dealer": _with_byzantine("false-dealer"),
    "overspender": _with_byzantine("overspender"),
    "thief": _with_byzantine("thief", "20s"),
    "memory-flooder": _with_byzantine("memory-flooder", "6s"),
    "invalid-bet-spammer": _with_byzantine("invalid-bet-spammer", "6s"),
    "fast-clock-leader": _with_byzantine("fast-clock-leader", "40s"),
    "request-flooder": 'duration = "1s"\n[nodes]\ncount = 4\n'
    '[workload]\nthink = "100ms"\n'
    '[[byzantine]]\nstrategy = "request-flooder"\n[liveness]\nwithin = "6s"\n',
    "follower-flood": 'duration = "2s"\n[nodes]\ncount = 4\nnewcomers = 4\n'
    '[workload]\nthink = "100ms"\n[[fault]]\nkind = "follower-flood"\nat = "500ms"\nfor = "1s"\n'
    '[liveness]\nwithin = "6s"\n',
    "no-faults": 'duration = "20s"\n[nodes]\ncount = 4\n',
    "offline-player": 'duration = "90s"\n[nodes]\ncount = 4\n'
    '[[fault]]\nkind = "crash"\nat = "2s"\nfor = "85s"\n',
    "fast-players": 'duration = "20s"\n[nodes]\ncount = 5\n[workload]\nthink = "30ms"\n'
    '[link]\nlatency = "uniform(20ms,60ms)"\n',
    "lossy": 'duration = "20s"\n[nodes]\ncount = 4\n[link]\nloss = 0.4\n'
    '[liveness]\nwithin = "120s"\n',
    "small-bank": 'duration = "20s"\n[nodes]\ncount = 4\n[table]\nrules = ["bank=300"]\n',
    "friendly": 'duration = "30s"\n[nodes]\ncount = 1\n[table]\nrules = ["field_12=3"]\n'
    '[workload]\nthink = "100ms"\n',
    "behind-nat": 'tier = "node"\nduration = "1s"\n[nodes]\ncount = 4\n[workload]\nkind = "idle"\n'
    '[link]\ntransport = "udp"\nnat = ["none", "cone", "cone", "symmetric"]\n'
    '[liveness]\nrolls = 0\nwithin = "20s"\n',
    "unstable": 'duration = "20s"\n[nodes]\ncount = 4\n[link]\nloss = 0.15\nduplication = 0.05\n'
    '[[fault]]\nkind = "crash"\nat = "1s..3s"\nevery = "exp(700ms)"\nfor = "exp(600ms)"\n'
    '[[fault]]\nkind = "partition"\nat = "1s..5s"\nevery = "exp(3s)"\nfor = "exp(1s)"\n'
    '[liveness]\nwithin = "120s"\n',
}
_KEY_LABELS = {
    "frame-cheats": "omission",
    "double-proposer": "proposer",
    "overspender": "spendthrift",
    "memory-flooder": "hoarder",
    "invalid-bet-spammer": "shouter",
    "fast-clock-leader": "clock-setter",
    "request-flooder": "asker",
    "no-faults": "party4",
    "offline-player": "gone",
    "fast-players": "auto_joiners",
    "small-bank": "poor",
    "unstable": "stormy",
}
"""The `key_label` of some of these scenarios, by scenario name.

The simulated nodes' keys are derived from this label, so it affects every run. Changing one can
therefore change how many seeds a bug in `BUGS` needs to be found.
"""


def load_bug_scenario(name: str) -> Scenario:
    """Return the planted bugs' own scenario with this name, or else the built-in one."""
    text = _SCENARIO_TEXTS.get(name)
    if text is None:
        return load_scenario(name)
    return parse_scenario(f'name = "{name}"\nkey_label = "{_KEY_LABELS.get(name, "")}"\n{text}')


@contextmanager
def planted(bug: Bug) -> Iterator[None]:
    """Context manager that patches a bug into the running code."""
    patcher = Patcher()
    try:
        bug.plant(patcher)
        yield
    finally:
        patcher.undo()


def search_for_bug(bug: Bug) -> Finding:
    """Run a bug's seeds until one violates the expected rule.

    A bug can also violate other rules. If it violates only those, return the first violation.
    """
    unexpected = None
    with planted(bug):
        for seed, text in _find_failures(bug):
            finding = Finding(bug, seed, text)
            if finding.is_expected:
                return finding
            unexpected = unexpected or finding
    return unexpected or Finding(bug, None, "")


def _find_failures(bug: Bug) -> Iterator[tuple[int, str]]:
    """Simulate a planted bug with each of its seeds; yield each failing seed and its failure text.

    Two statistical tests use the results of all seeds so far: that the dice are fair, and that an
    attacker gains nothing by stopping the game. The search ends when either test fails, or when a
    run with such an attacker violates an invariant.
    """
    sums: Sums = {}
    gains: list[float] = []
    for seed in range(bug.seeds):
        alarm_text = ""
        try:
            if bug.rule == "digests":
                first, second = (_digest_in_subprocess(bug, seed, each) for each in (1, 2))
                if first != second:
                    alarm_text = f"digests differ between processes: {first}, {second}"
            elif bug.scenario == GROUP_SCENARIO:
                GroupRun(seed).run()
            elif bug.scenario in STRATEGIES:
                gains += StoppingRun(seed).run(bug.scenario)
                alarm_text = validate_gains(bug.scenario, gains)
            else:
                outcome, _ = simulate(load_bug_scenario(bug.scenario), seed)
                if outcome.violations:
                    yield seed, outcome.violations[0].text
                elif sums := combine_sums((sums, outcome.dice)):
                    alarm_text = validate_dice(sums[ALL_TABLES]["rolls"]) or validate_edges(sums)
        except InvariantViolationError as error:
            yield seed, str(error)
            if bug.scenario in STRATEGIES:
                return
        if alarm_text:
            yield seed, alarm_text
            return


def _digest_in_subprocess(bug: Bug, seed: int, hash_seed: int) -> str:
    """Run `bug`'s scenario in a subprocess with the bug planted, and return the trace hash.

    `hash_seed` is the subprocess's PYTHONHASHSEED.
    """
    code = f"from tests.planted.bugs import print_digest; print_digest({bug.name!r}, {seed})"
    process = subprocess.run(
        [sys.executable, "-c", code],
        cwd=ROOT,  # An installed BitCraps has no package `tests`.
        env={**os.environ, "PYTHONHASHSEED": str(hash_seed)},
        check=True,
        capture_output=True,
        text=True,
    )
    return process.stdout.strip()


def print_digest(name: str, seed: int) -> None:
    """Plant the named bug, run its scenario and print the trace hash. Used in a subprocess."""
    [bug] = [candidate for candidate in BUGS if candidate.name == name]
    with planted(bug):
        outcome, _ = simulate(load_bug_scenario(bug.scenario), seed)
    print(outcome.digest)


def find_false_alarm(name: str, seeds: int) -> Finding | None:
    """Run a scenario with no bug planted. Return the false alarm if there is one, else None."""
    finding = search_for_bug(Bug("none", "No bug is planted.", lambda _: None, "", name, seeds))
    return None if finding.seed is None else finding


def seed_budgets(bugs: Iterable[Bug]) -> dict[str, int]:
    """Return, for each scenario, the largest seed budget of those `bugs` that use it."""
    largest: dict[str, int] = {}
    for each in bugs:
        largest[each.scenario] = max(largest.get(each.scenario, 0), each.seeds)
    return largest
