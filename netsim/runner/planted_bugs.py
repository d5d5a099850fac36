"""Planted bugs for `netsim selftest`, which checks that the simulator can detect real bugs.

Each bug patches one rule out of the production code. It names a scenario in which that rule
matters, and a budget of seeds within which the simulator must find it. Without the bug, the same
seeds must pass.
"""

# ruff: noqa: ANN401, SLF001
# Planting a bug means patching private attributes with loosely typed functions.

import os
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import Any
from unittest.mock import ANY

from msgspec import structs

import consensus.beacon.participant
import consensus.protocol.validators
import consensus.simplex.recovery
import netsim.checkers.accounting
import node.game.craps.payouts
import node.game.state
import node.replica.epoch
import node.replica.execution
import node.replica.peer_budget
import node.replica.replica
from consensus.beacon.participant import Beacon
from consensus.beacon.state import BeaconState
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
from consensus.simplex.dissemination import Dissemination
from consensus.simplex.engine import Engine
from consensus.simplex.views import Views
from consensus.simplex.votes import Tally
from netsim.checkers.dice_fairness import validate_dice
from netsim.checkers.house_edge import ALL_TABLES, Sums, combine_sums, validate_edges
from netsim.checkers.invariants import InvariantViolationError
from netsim.checkers.stopping_gains import validate_gains
from netsim.runner.patcher import Bug, Patcher, Plant
from netsim.runner.planted_early_dice_bugs import EARLY_DICE_BUGS
from netsim.runner.planted_group_bugs import GROUP_BUGS, GROUP_SCENARIO, search_groups
from netsim.runner.planted_lifecycle_bugs import LIFECYCLE_BUGS, LIFECYCLE_SCENARIOS
from netsim.runner.planted_liveness_bugs import LIVENESS_BUGS, LIVENESS_SCENARIOS
from netsim.runner.planted_rules import EXPECTED_RULES
from netsim.runner.planted_table_bugs import TABLE_BUGS, TABLE_SCENARIOS
from netsim.runner.simulate import simulate
from netsim.scenario.schema import Scenario, load_scenario, parse_scenario
from netsim.stress.stopping import STRATEGIES, StoppingRun
from node.game.craps.board import POINT
from node.game.players import Account
from node.game.rules import Odds
from node.game.session import GameSession, SessionEffect
from node.game.shared_state import SharedState
from node.game.state import GameState
from node.game.treasury import TreasuryManager
from node.network.mesh import Mesh
from node.network.nat_traversal import NatTraversal
from node.replica import mempool
from node.replica.early_proposal import order_effects
from node.replica.epoch import Epoch
from node.replica.evidence_pool import EvidencePool
from node.replica.execution import Execution
from node.replica.membership import Membership
from node.replica.peer_budget import PeerBudget
from node.replica.replica import Replica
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
        return self.text.partition(" ")[0].rstrip(":") == EXPECTED_RULES.get(self.bug.name)


# Consensus.


def _small_quorum(patcher: Patcher) -> None:
    # The invariant checker computes the quorum independently, so it detects every short
    # certificate.
    patcher.patch(
        consensus.protocol.validators, "quorum", lambda n: 2 * ((n - 1) // 3) + 1 - (n == 4)
    )


def _votes_not_restored(patcher: Patcher) -> None:
    patcher.patch(consensus.simplex.recovery, "_restore_vote", lambda *_args: None)


def _sent_before_durable(patcher: Patcher) -> None:
    step = Replica._step

    def reordered(self: Replica, now: Any) -> Any:
        effects = step(self, now)
        return sorted(
            effects,
            key=lambda effect: type(effect) is Persist and VoteLogged in map(type, effect.records),
        )

    patcher.patch(Replica, "_step", reordered)


def _draft_leaks_vote(patcher: Patcher) -> None:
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


def _never_stored(kind: type[LogRecord]) -> Plant:
    def plant(patcher: Patcher) -> None:
        rest = Replica.flush

        def flush_without_records(self: Replica) -> Any:
            stored = [
                tuple(record for record in persist.records if not isinstance(record, kind))
                for persist in rest(self)
            ]
            return tuple(Persist(records) for records in stored if records)

        patcher.patch(Replica, "flush", flush_without_records)

    return plant


def _finalize_nullified(patcher: Patcher) -> None:
    vote = Engine._try_finalize

    def finalize_ignoring_nullify(self: Engine) -> bool:
        saved = [(view_state, view_state.nullify) for view_state in self._views.open]
        for view_state, _ in saved:
            view_state.nullify = None
        fired = vote(self)
        for view_state, nullify in saved:
            view_state.nullify = nullify
        return fired

    patcher.patch(Engine, "_try_finalize", finalize_ignoring_nullify)


def _no_retransmission(patcher: Patcher) -> None:
    def postpone(self: Dissemination, now: Any) -> None:
        self._retry_ms = now.mono_ms + 1_000

    patcher.patch(Dissemination, "_retransmit", postpone)


def _no_catch_up_help(patcher: Patcher) -> None:
    patcher.patch(Dissemination, "_send_catch_up", lambda *_args: False)


def _root_unchecked(patcher: Patcher) -> None:
    execute = Execution.execute

    def execute_unchecked(self: Execution, block: Any, header: Any, body: Any) -> Any:
        return execute(self, block, structs.replace(header, state_root=ANY), body)

    patcher.patch(Execution, "execute", execute_unchecked)


# Dice.


def _early_reveal(patcher: Patcher) -> None:
    advance = Epoch.advance

    def reveal_at_tip(self: Epoch, now: Any) -> Any:
        tip = self.engine.tip.hash
        state = self.execution.state_of(tip)
        if self.beacon is not None and state is not self.execution.final:
            self.beacon.finalized(state.beacon, now, block=tip, needed=True)
        return advance(self, now)

    patcher.patch(Epoch, "advance", reveal_at_tip)


def _too_few_dealers(patcher: Patcher) -> None:
    def too_few_dealers(self: BeaconState, _roll: int) -> Any:
        return self._usable()[: self._context.t]

    patcher.patch(BeaconState, "_dealers", too_few_dealers)


def _secret_reused(patcher: Patcher) -> None:
    close = BeaconState.close

    def close_without_advancing(self: BeaconState, height: int) -> int:
        cursors = self._cursors
        roll = close(self, height)
        self._cursors = cursors
        return roll

    patcher.patch(BeaconState, "close", close_without_advancing)


def _loaded_dice(patcher: Patcher) -> None:
    from node.game import dice

    patcher.patch(dice, "_UNBIASED_BYTE_LIMIT", 128)


def _four_sided_dice(patcher: Patcher) -> None:
    from node.game import dice

    roll_dice, checker_roll = dice.roll_dice, netsim.checkers.accounting.dice_from_proof

    def four_sided(seed: bytes, count: int, tag: str) -> tuple[int, ...]:
        return tuple((side + 2) // 2 for side in roll_dice(seed, count, tag))

    def checker_four_sided(*roll: Any) -> tuple[int, int]:
        first, second = checker_roll(*roll)
        return (first + 2) // 2, (second + 2) // 2

    patcher.patch(dice, "roll_dice", four_sided)
    # Patch the checker's dice too, so that only statistics can reveal the bug.
    patcher.patch(netsim.checkers.accounting, "dice_from_proof", checker_four_sided)


def _pass_line_bias(patcher: Patcher) -> None:
    """Bias the dice toward the pass line while keeping the outcome frequencies nearly uniform.

    On a come-out roll, each pair becomes a seven. With a point on, each seven becomes a pair.
    """
    from node.game import dice

    roll_dice, checker_roll = dice.roll_dice, netsim.checkers.accounting.dice_from_proof
    roll_session = node.game.state._roll_dice
    check = netsim.checkers.accounting.AccountingChecker._check_dice
    point = [0]

    def bias(first: int, second: int) -> tuple[int, int]:
        changes = first + second == 7 if point[0] else first == second
        return (first, first if point[0] else 7 - first) if changes else (first, second)

    def roll_with_point(session: GameSession, seed: bytes) -> Any:
        point[0] = session.board[POINT]
        return roll_session(session, seed)

    def check_with_point(
        self: netsim.checkers.accounting.AccountingChecker, session: Any, roll: Any
    ) -> None:
        point[0] = session.point
        check(self, session, roll)

    patcher.patch(dice, "roll_dice", lambda seed, count, tag: bias(*roll_dice(seed, count, tag)))
    patcher.patch(
        netsim.checkers.accounting, "dice_from_proof", lambda *roll: bias(*checker_roll(*roll))
    )
    patcher.patch(node.game.state, "_roll_dice", roll_with_point)
    patcher.patch(netsim.checkers.accounting.AccountingChecker, "_check_dice", check_with_point)


# Chips.


def _wrong_payout(name: str, key: int, odds: Odds) -> Plant:
    def plant(patcher: Patcher) -> None:
        table = dict(getattr(node.game.craps.payouts, name))
        table[key] = odds
        patcher.patch(node.game.craps.payouts, name, table)

    return plant


def _overpaid_win(patcher: Patcher) -> None:
    pay = TreasuryManager.pay

    def overpay(self: TreasuryManager, account: Any, collected: int, stakes: int, won: int) -> None:
        pay(self, account, collected, stakes, won + (won > 0))

    patcher.patch(TreasuryManager, "pay", overpay)


def _bets_after_close(patcher: Patcher) -> None:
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


def _free_chip(patcher: Patcher) -> None:
    stake = TreasuryManager.stake

    def discount(self: TreasuryManager, account: Any, chips: int, prize: int) -> None:
        stake(self, account, chips, prize)
        if chips > 10:
            account.chips += 1
            self.bank -= 1

    patcher.patch(TreasuryManager, "stake", discount)


def _on_credit(patcher: Patcher) -> None:
    restake = GameState._change_stakes

    def bet_with_credit(self: GameState, player: int, operations: Any, first: int) -> Any:
        self._writable_account(player).chips += 100_000
        receipts = restake(self, player, operations, first)
        self._writable_account(player).chips -= 100_000
        return receipts

    patcher.patch(GameState, "_change_stakes", bet_with_credit)


def _bank_overdrawn(patcher: Patcher) -> None:
    patcher.patch(TreasuryManager, "covers", lambda *_args: True)
    patcher.patch(GameState, "_check_bank_share", lambda *_args: None)
    patcher.patch(SharedState, "is_solvent", lambda _self: True)


def _contract_taken_down(patcher: Patcher) -> None:
    from node.game.craps.rules import CrapsRules

    patcher.patch(CrapsRules, "is_contract", lambda *_args: False)


def _shared_seat(patcher: Patcher) -> None:
    def own_seat(self: GameSession, index: int) -> Any:
        self.touched[index] = None
        # Not a copy, so changing the seat also changes other forks of the state.
        return self.seats[index]

    patcher.patch(GameSession, "writable_seat", own_seat)


# Actions.


def _sequence_reused(patcher: Patcher) -> None:
    next_seq = GameState.next_seq

    def repeating_next_seq(self: GameState, player: int) -> int:
        seq = next_seq(self, player)
        if seq % 5 == 0:
            self.accounts[player].seq -= 1
        return seq

    patcher.patch(SharedState, "next_seq", repeating_next_seq)


def _signature_unchecked(patcher: Patcher) -> None:
    patcher.patch(mempool.Mempool, "_is_signed", lambda *_args: True)


def _set_order(patcher: Patcher) -> None:
    rotation = mempool.rotation

    def by_hash(players: Iterable[int], height: int) -> Any:
        players_by_key = {str((player, height)): player for player in rotation(players, height)}
        # The order differs between processes.
        return tuple(players_by_key[name] for name in set(players_by_key))

    patcher.patch(mempool, "rotation", by_hash)
    patcher.patch(node.replica.execution, "rotation", by_hash)


def _impure_execution(patcher: Patcher) -> None:
    begin = GameState.begin_block
    count = [0]

    def impure(self: GameState, height: int, time_ms: int, can_close: bool) -> None:
        count[0] += 1
        begin(self, height, time_ms + (count[0] % 97 == 0), can_close)

    patcher.patch(GameState, "begin_block", impure)


def _no_spam_delay(patcher: Patcher) -> None:
    patcher.patch(Account, "free_ms", property(lambda _account: 0))


def _absent_shooter(patcher: Patcher) -> None:
    handlers = {**GameSession._EFFECT_HANDLERS, SessionEffect.SIT_OUT_IDLE: lambda *_args: None}
    patcher.patch(GameSession, "_EFFECT_HANDLERS", handlers)


def _short_window_after_pause(patcher: Patcher) -> None:
    patcher.patch(GameSession, "restart_timers", lambda *_args, **_options: None)


def _early_close(patcher: Patcher) -> None:
    patcher.patch(Execution, "early_ms", lambda *_args: 0)


# Recovery, resource bounds and evidence.


def _final_not_restored(patcher: Patcher) -> None:
    init = Replica.__init__

    def init_without_last_final(
        self: Replica, setup: Any, recovered: Recovered, *rest: Any
    ) -> None:
        init(self, setup, replace(recovered, finals=recovered.finals[:-1]), *rest)

    patcher.patch(Replica, "__init__", init_without_last_final)


def _honest_signature_rejected(patcher: Patcher) -> None:
    is_signed = mempool.Mempool._is_signed

    def reject_some(self: mempool.Mempool, parsed: Any, key: Any) -> bool:
        return is_signed(self, parsed, key) and parsed.signature[0] % 4 != 0

    patcher.patch(mempool.Mempool, "_is_signed", reject_some)


def _unbounded_actions(patcher: Patcher) -> None:
    patcher.patch(mempool, "ACTIONS_AHEAD_MAX", 1_000_000)


def _no_peer_budget(patcher: Patcher) -> None:
    patcher.patch(node.replica.peer_budget, "COALITION_TIME_DIVISOR", 0)


def _budget_per_member(patcher: Patcher) -> None:
    set_validators = PeerBudget.set_validators

    def give_everyone_a_budget(self: Any, slots: Any) -> None:
        set_validators(self, slots)
        self._validators = range(sys.maxsize)
        self._spent_until_us = defaultdict(int, self._spent_until_us)

    patcher.patch(PeerBudget, "set_validators", give_everyone_a_budget)


def _unsigned_votes_stored(patcher: Patcher) -> None:
    verify = Tally.verify_one

    def verify_and_retain(self: Tally, statement: Any, signer: Any) -> bool:
        is_signed = verify(self, statement, signer)
        if not is_signed:
            self.statements.setdefault(statement.payload, statement)
        return is_signed

    patcher.patch(Tally, "verify_one", verify_and_retain)


def _unbounded_views(patcher: Patcher) -> None:
    note = Views.add_vote

    def accept_future_views(self: Views, sender: Any, envelope: Any) -> Any:
        view, self.view = self.view, self.view + 100
        try:
            return note(self, sender, envelope)
        finally:
            self.view = view

    patcher.patch(Views, "add_vote", accept_future_views)


def _unbounded_batches(patcher: Patcher) -> None:
    patcher.patch(Beacon, "_is_upcoming", lambda *_args: True)


def _unbounded_reveals(patcher: Patcher) -> None:
    patcher.patch(consensus.beacon.participant, "EARLY_ROLLS_MAX", 1_000_000)


def _double_vote_ignored(patcher: Patcher) -> None:
    patcher.patch(Views, "_record_equivocation", lambda *_args: None)


def _evidence_not_proposed(patcher: Patcher) -> None:
    patcher.patch(EvidencePool, "pending", lambda *_args: ())


def _proposal_vote_ignored(patcher: Patcher) -> None:
    count = Views._count

    def count_direct_votes(self: Views, *args: Any, sender: Any) -> None:
        signer = args[4]
        if sender is not None or signer == self._me:
            count(self, *args, sender=sender)

    patcher.patch(Views, "_count", count_direct_votes)


def _certificate_not_compared(patcher: Patcher) -> None:
    patcher.patch(Views, "_collect_evidence", lambda *_args: None)


def _evidence_discarded(kind: OffenceKind) -> Plant:
    """Return a bug that makes the beacon discard all evidence of one kind of offence."""

    def plant(patcher: Patcher) -> None:
        advance = Beacon.advance

        def advance_without_evidence(self: Beacon, now: Any) -> Any:
            self._proofs = {
                key: evidence for key, evidence in self._proofs.items() if key[1] is not kind
            }
            return advance(self, now)

        patcher.patch(Beacon, "advance", advance_without_evidence)

    return plant


def _false_dealing_ignored(patcher: Patcher) -> None:
    convict = Membership.convict

    def skip_false_dealings(self: Membership, slot: int, kind: OffenceKind) -> Any:
        return None if kind is OffenceKind.FALSE_DEALING else convict(self, slot, kind)

    patcher.patch(Membership, "convict", skip_false_dealings)


def _wrong_offender(patcher: Patcher) -> None:
    find = node.replica.execution.find_offender

    def find_next_slot(proof: bytes, membership: Any, *rest: Any) -> Any:
        result = find(proof, membership, *rest)
        return result if isinstance(result, str) else ((result[0] + 1) % 4, result[1])

    for module in (node.replica.execution, node.replica.epoch):
        patcher.patch(module, "find_offender", find_next_slot)


# NAT traversal.


def _private_address(patcher: Patcher) -> None:
    async def find(self: NatTraversal) -> Any:
        mesh = self._mesh
        assert isinstance(mesh, Mesh), "only a mesh creates a NatTraversal"
        return tuple(map(parse_address, mesh._book.addresses_of(self._credentials.identity)))

    patcher.patch(NatTraversal, "discover_addresses", find)


BUGS: tuple[Bug, ...] = (
    Bug("small-quorum", "two of four votes form a certificate", _small_quorum, "no-faults", 3),
    Bug(
        "votes-not-restored",
        "a restart does not restore stored votes",
        _votes_not_restored,
        "unstable",
        40,
    ),
    Bug(
        "vote-sent-early",
        "a vote is sent before it is durable",
        _sent_before_durable,
        "no-faults",
        3,
    ),
    Bug(
        "draft-leaks-vote",
        "a draft exposes a vote that is not durable",
        _draft_leaks_vote,
        "unstable",
        40,
    ),
    Bug(
        "action-not-stored",
        "a node never stores its own actions",
        _never_stored(ActionLogged),
        "no-faults",
        3,
    ),
    Bug(
        "final-not-stored",
        "finalizations are never stored",
        _never_stored(FinalLogged),
        "no-faults",
        3,
    ),
    Bug(
        "certificate-not-stored",
        "certificates are never stored",
        _never_stored(CertificateLogged),
        "no-faults",
        3,
    ),
    Bug(
        "finalize-nullified",
        "a node finalizes a view that it nullified",
        _finalize_nullified,
        "unstable",
        30,
    ),
    Bug(
        "no-retransmission",
        "lost messages are never retransmitted",
        _no_retransmission,
        "lossy",
        10,
    ),
    Bug("no-catch-up-help", "idle nodes ignore a lagging peer", _no_catch_up_help, "unstable", 40),
    Bug(
        "state-root-unchecked", "a proposal may carry any state root", _root_unchecked, "thief", 10
    ),
    Bug(
        "early-reveal",
        "shares are revealed before the close is final",
        _early_reveal,
        "no-faults",
        5,
    ),
    *EARLY_DICE_BUGS,
    Bug(
        "too-few-dealers",
        "a roll uses fewer dealers than required",
        _too_few_dealers,
        "no-faults",
        5,
    ),
    Bug("secret-reused", "one secret is used for two rolls", _secret_reused, "no-faults", 5),
    Bug(
        "loaded-dice", "dice sampling rejects half of all byte values", _loaded_dice, "no-faults", 5
    ),
    Bug("four-sided-dice", "the dice have four sides", _four_sided_dice, "no-faults", 25),
    Bug("pass-line-bias", "the dice favor the pass line", _pass_line_bias, "no-faults", 60),
    Bug(
        "final-not-restored",
        "a restart loses the last finalized block",
        _final_not_restored,
        "unstable",
        10,
    ),
    Bug(
        "honest-signature-rejected",
        "some valid player signatures are rejected",
        _honest_signature_rejected,
        "no-faults",
        5,
    ),
    Bug(
        "double-vote-ignored",
        "conflicting votes produce no evidence",
        _double_vote_ignored,
        "coalition-over-limit",
        5,
    ),
    Bug(
        "evidence-not-proposed",
        "evidence is never included in a block",
        _evidence_not_proposed,
        "equivocator",
        3,
    ),
    Bug(
        "proposal-vote-ignored",
        "votes inside proposals are not counted",
        _proposal_vote_ignored,
        "double-proposer",
        3,
    ),
    Bug(
        "certificate-not-compared",
        "votes in certificates produce no evidence",
        _certificate_not_compared,
        "double-voter",
        10,
    ),
    Bug(
        "double-dealing-ignored",
        "evidence of two dealings is discarded",
        _evidence_discarded(OffenceKind.TWO_DEALINGS),
        "double-dealer",
        3,
    ),
    Bug(
        "false-share-ignored",
        "evidence of a false share is discarded",
        _evidence_discarded(OffenceKind.FALSE_SHARE),
        "false-sharer",
        3,
    ),
    Bug(
        "false-dealing-ignored",
        "a false dealing leads to no conviction",
        _false_dealing_ignored,
        "false-dealer",
        3,
    ),
    Bug(
        "wrong-offender",
        "evidence convicts the member in the next slot",
        _wrong_offender,
        "equivocator",
        3,
    ),
    Bug(
        "unbounded-actions",
        "actions with any sequence number are stored",
        _unbounded_actions,
        "overspender",
        5,
    ),
    Bug(
        "no-peer-budget",
        "peer requests are not rate-limited",
        _no_peer_budget,
        "request-flooder",
        2,
    ),
    Bug(
        "budget-per-member",
        "each non-validator has its own work budget",
        _budget_per_member,
        "follower-flood",
        1,
    ),
    Bug(
        "unsigned-votes-stored",
        "votes with invalid signatures stay in memory",
        _unsigned_votes_stored,
        "memory-flooder",
        3,
    ),
    Bug(
        "unbounded-views",
        "votes for far future views are stored",
        _unbounded_views,
        "memory-flooder",
        3,
    ),
    Bug(
        "unbounded-batches",
        "dealings for any batch are stored",
        _unbounded_batches,
        "memory-flooder",
        3,
    ),
    Bug(
        "unbounded-reveals",
        "reveals for any future roll are stored",
        _unbounded_reveals,
        "memory-flooder",
        3,
    ),
    Bug(
        "wrong-place-payout",
        "place 6 pays 8 to 6",
        _wrong_payout("PLACE", 6, Odds(8, 6)),
        "no-faults",
        20,
    ),
    Bug(
        "wrong-hardway-payout",
        "hard 8 pays 10 to 1",
        _wrong_payout("HARD", 8, Odds(10, 1)),
        "no-faults",
        40,
    ),
    Bug("overpaid-win", "each win pays one chip too many", _overpaid_win, "no-faults", 5),
    Bug(
        "late-bet",
        "bets are accepted after betting has closed",
        _bets_after_close,
        "fast-players",
        20,
    ),
    Bug("free-chip", "a large bet costs one chip too few", _free_chip, "no-faults", 5),
    Bug("bet-on-credit", "a bet may exceed the player's stack", _on_credit, "overspender", 5),
    Bug(
        "uncovered-bet",
        "the bank accepts bets that it could not pay",
        _bank_overdrawn,
        "small-bank",
        20,
    ),
    Bug(
        "contract-bet-removed",
        "contract bets can be taken down",
        _contract_taken_down,
        "no-faults",
        20,
    ),
    Bug("shared-seat", "forks of the state share a mutable seat", _shared_seat, "unstable", 20),
    Bug(
        "sequence-reused",
        "an action's sequence number is accepted twice",
        _sequence_reused,
        "no-faults",
        5,
    ),
    Bug(
        "signature-unchecked",
        "action signatures are not verified",
        _signature_unchecked,
        "thief",
        20,
    ),
    Bug(
        "set-order",
        "actions are ordered by iterating over a set",
        _set_order,
        "fast-players",
        5,
        True,
    ),
    Bug(
        "no-spam-delay",
        "actions that move no chips are not delayed",
        _no_spam_delay,
        "invalid-bet-spammer",
        3,
    ),
    Bug(
        "absent-shooter",
        "an absent player keeps getting the dice",
        _absent_shooter,
        "offline-player",
        4,
    ),
    Bug("short-window", "a pause uses up betting time", _short_window_after_pause, "churn", 4),
    Bug(
        "early-close",
        "the leader's clock alone can close betting",
        _early_close,
        "fast-clock-leader",
        5,
    ),
    Bug(
        "impure-execution",
        "the state depends on more than the block",
        _impure_execution,
        "no-faults",
        10,
    ),
    Bug(
        "private-address",
        "a node behind NAT advertises its private address",
        _private_address,
        "behind-nat",
        1,
    ),
    *LIFECYCLE_BUGS,
    *TABLE_BUGS,
    *LIVENESS_BUGS,
    *GROUP_BUGS,
)


def _with_byzantine(strategy: str, duration: str = "15s") -> str:
    """Return the TOML of a table of four with one Byzantine node."""
    return f'duration = "{duration}"\n[nodes]\ncount = 4\n[[byzantine]]\nstrategy = "{strategy}"\n'


_SCENARIO_TEXTS = {
    **LIFECYCLE_SCENARIOS,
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
    "request-flooder": 'duration = "1s"\n[nodes]\ncount = 4\nmessage_costs = true\n'
    '[workload]\nthink = "100ms"\n'
    '[[byzantine]]\nstrategy = "request-flooder"\n[liveness]\nwithin = "6s"\n',
    "follower-flood": 'duration = "2s"\n[nodes]\ncount = 4\nnewcomers = 4\nmessage_costs = true\n'
    '[workload]\nthink = "100ms"\n[[fault]]\nkind = "follower-flood"\nat = "500ms"\nfor = "1s"\n'
    '[liveness]\nwithin = "6s"\n',
    "no-faults": 'duration = "20s"\n[nodes]\ncount = 4\n',
    "offline-player": 'duration = "90s"\n[nodes]\ncount = 4\n'
    '[[fault]]\nkind = "crash"\nat = "2s"\nfor = "85s"\n',
    "fast-players": 'duration = "20s"\n[nodes]\ncount = 5\n[workload]\nthink = "30ms"\n'
    '[link]\nlatency = "uniform(20ms,60ms)"\n',
    "lossy": 'duration = "20s"\n[nodes]\ncount = 4\n[link]\nloss = 0.4\n'
    '[liveness]\nwithin = "120s"\n',
    **TABLE_SCENARIOS,
    "behind-nat": 'tier = "node"\nduration = "1s"\n[nodes]\ncount = 4\n[workload]\nkind = "idle"\n'
    '[link]\ntransport = "udp"\nnat = ["none", "cone", "cone", "symmetric"]\n'
    '[liveness]\nrolls = 0\nwithin = "20s"\n',
    "unstable": 'duration = "20s"\n[nodes]\ncount = 4\n[link]\nloss = 0.15\nduplication = 0.05\n'
    '[[fault]]\nkind = "crash"\nat = "1s..3s"\nevery = "exp(700ms)"\nfor = "exp(600ms)"\n'
    '[[fault]]\nkind = "partition"\nat = "1s..5s"\nevery = "exp(3s)"\nfor = "exp(1s)"\n'
    '[liveness]\nwithin = "120s"\n',
}
_KEY_LABELS = {
    "double-proposer": "proposer",
    "overspender": "spendthrift",
    "memory-flooder": "hoarder",
    "invalid-bet-spammer": "shouter",
    "fast-clock-leader": "clock-setter",
    "request-flooder": "asker",
    "no-faults": "party4",
    "offline-player": "gone",
    "fast-players": "eager",
    "small-bank": "poor",
    "unstable": "stormy",
}
"""The `key_label` of each scenario that has one. The seed budgets in `BUGS` depend on these."""


def load_selftest_scenario(name: str) -> Scenario:
    """Return the selftest scenario with this name, or else the built-in one."""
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


def search_for_bug(bug: Bug, seeds: int | None = None) -> Finding:
    """Search for a planted bug, within its own budget of seeds unless `seeds` is given."""
    budget = bug.seeds if seeds is None else seeds
    if bug.needs_two_processes:
        for seed in range(budget):
            digests = [_digest_in_subprocess(bug, seed, hash_seed) for hash_seed in (1, 2)]
            if digests[0] != digests[1]:
                return Finding(
                    bug, seed, f"digests differ between processes: {digests[0]}, {digests[1]}"
                )
        return Finding(bug, None, "")
    with planted(bug):
        return _search(bug, budget)


def _search_for_gain(bug: Bug, seeds: int) -> Finding:
    """Run a stopping strategy with more and more seeds, until it proves to be profitable."""
    gains: list[float] = []
    for seed in range(seeds):
        try:
            gains += StoppingRun(seed).run(bug.scenario)
        except InvariantViolationError as error:
            return Finding(bug, seed, str(error))
        if alarm_text := validate_gains(bug.scenario, gains):
            return Finding(bug, seed, alarm_text)
    return Finding(bug, None, "")


def _search(bug: Bug, seeds: int) -> Finding:
    """Run seeds until one violates the expected rule, or until the accumulated dice show a bias.

    A bug can also violate other rules. If it violates only those, return the first violation.
    """
    if bug.scenario in STRATEGIES:
        return _search_for_gain(bug, seeds)
    if bug.scenario == GROUP_SCENARIO:
        return Finding(bug, *search_groups(bug, seeds))
    scenario = load_selftest_scenario(bug.scenario)
    dice: Sums = {}
    unexpected = None
    for seed in range(seeds):
        outcome, _ = simulate(scenario, seed)
        if outcome.violations:
            finding = Finding(bug, seed, outcome.violations[0].text)
            if finding.is_expected:
                return finding
            unexpected = unexpected or finding
            continue
        dice = combine_sums((dice, outcome.dice))
        if dice and (
            alarm_text := validate_dice(dice[ALL_TABLES]["rolls"]) or validate_edges(dice)
        ):
            return Finding(bug, seed, alarm_text)
    return unexpected or Finding(bug, None, "")


def _digest_in_subprocess(bug: Bug, seed: int, hash_seed: int) -> str:
    """Run with a planted bug in a subprocess with this hash seed; return the trace hash."""
    code = (
        f"from netsim.runner.planted_bugs import print_digest; print_digest({bug.name!r}, {seed})"
    )
    process = subprocess.run(  # noqa: S603  (our own interpreter and code)
        [sys.executable, "-P", "-c", code],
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
        outcome, _ = simulate(load_selftest_scenario(bug.scenario), seed)
    print(outcome.digest)  # noqa: T201  (read by the parent process)


def find_false_alarm(name: str, seeds: int) -> Finding | None:
    """Run a scenario with no bug planted. Return the false alarm if there is one, else None."""
    bug = Bug("none", "no bug is planted", lambda _patcher: None, name, seeds)
    finding = _search(bug, seeds)
    return None if finding.seed is None else finding


def seed_budgets() -> dict[str, int]:
    """Return, for each scenario, the largest seed budget of any bug that uses it."""
    largest: dict[str, int] = {}
    for bug in BUGS:
        largest[bug.scenario] = max(largest.get(bug.scenario, 0), bug.seeds)
    return largest
