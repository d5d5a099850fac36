"""Planted bugs that break liveness. See `bugs`.

They take away a validator's right to vote, keep a player's actions from becoming final, or stall
the table.
"""

from collections.abc import Callable
from copy import copy
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from consensus.beacon.participant import Beacon
from consensus.simplex import coordinator
from consensus.simplex.backoff import ViewBackoff
from consensus.simplex.block_sync import Fetch
from netsim.runner.patcher import Patcher
from node.game.params import PLAYERS_MAX
from node.game.state import GameState
from node.replica import absence
from node.replica.execution import _Transition
from node.replica.inclusion import InclusionList
from node.replica.membership import Member, Membership, Motion
from node.replica.peer_budget import PeerBudget
from node.replica.state import ChainState
from node.replica.state_sync import StateSync
from tests.planted.declaration import bug

_MISSED_PERIODS_MAX = 4
"""The threshold at which the planted bug `_skipped_leader_dropped` makes a validator inactive.

The bug divides time into periods, and counts those in which the validator missed a turn as leader.
A period is half of `ABSENT_MS`, the time after which a validator counts as absent. Misses in four
different periods therefore span at least `ABSENT_MS`.
"""
_FETCHED_OPEN_BLOCKS_MAX = 48


@bug("skipped-leader-dropped", rule="vote", scenario="frame-cheats", seeds=10)
def _skipped_leader_dropped(patcher: Patcher) -> None:
    """A leader whose views are skipped loses its right to vote.

    This bug makes a validator inactive, so that it loses its right to vote, if the views that it
    leads are skipped for `ABSENT_MS`. No other validator has to report it as absent.

    The count of missed turns must survive forks, restarts and state sync, so it is stored in the
    validator's `reported_absent` field. That field gets one entry for each period (half of
    `ABSENT_MS`) in which the validator missed a turn since its last block.
    """
    begin_block = _Transition.__init__

    def set_missed(membership: Membership, slot: int, periods: tuple[int, ...]) -> None:
        membership._replace(slot, replace(membership.members[slot], reported_absent=periods))

    def count_turns(self: _Transition, *arguments: Any) -> None:
        begin_block(self, *arguments)
        membership, leader = self.membership, self._validators.leader
        period = self.time_ms // (absence.ABSENT_MS // 2) % PLAYERS_MAX
        for view in range(self._parent_state.position.view + 1, self.view):
            slot = membership.validator_slots[leader(view)]
            missed = membership.members[slot].reported_absent
            if period not in missed and len(missed) < _MISSED_PERIODS_MAX:
                set_missed(membership, slot, (*missed, period))
        set_missed(membership, membership.validator_slots[leader(self.view)], ())

    def is_inactive(self: Membership, slot: int) -> bool:
        member = self.members[slot]
        return bool(member.dropped) or len(member.reported_absent) == _MISSED_PERIODS_MAX

    patcher.patch(_Transition, "__init__", count_turns)
    patcher.patch(Membership, "is_inactive", is_inactive)
    patcher.patch(absence.AbsenceWatch, "due_report", lambda *_args: None)


@bug("long-fetch-abandoned", rule="L", scenario="frame-cheats", seeds=20)
def _long_fetch_abandoned(patcher: Patcher) -> None:
    """A long chain of non-final blocks is not fetched."""

    def is_dead_end(self: Fetch) -> bool:
        return not self.final and (self.is_fork or len(self._hashes) > _FETCHED_OPEN_BLOCKS_MAX)

    patcher.patch(Fetch, "is_dead_end", property(is_dead_end))
    # With the pauses, the chain of non-final blocks would not reach the limit within a run.
    patcher.patch(coordinator, "pause_ms", lambda *_args: 0)


@bug("backoff-ends-early", rule="L", scenario="own-blocks-only", seeds=5)
def _backoff_ends_early(patcher: Patcher) -> None:
    """One final block ends the backoff of the view timeouts.

    A correct node waits until blocks of f + 1 different leaders are final.
    """
    on_final = ViewBackoff.on_final

    def forget_failures(self: ViewBackoff, *block: Any) -> None:
        on_final(self, *block)
        self._failed_below_final = 0

    patcher.patch(ViewBackoff, "on_final", forget_failures)


@bug("old-snapshot-blamed", rule="blame", scenario="false-heights", seeds=3)
def _old_snapshot_blamed(patcher: Patcher) -> None:
    """A peer is blamed for an older snapshot.

    During state sync, a node treats an outdated snapshot as misbehavior, although an honest peer
    that is behind can offer one.
    """
    patcher.patch(StateSync, "_is_outdated", lambda *_args: False)


@bug("replay-charged-to-dealer", rule="budget", scenario="replayed-dealings", seeds=3)
def _replay_charged_to_dealer(patcher: Patcher) -> None:
    """Replayed dealings use up their dealer's work budget.

    A dealing is a message with dice secrets from one validator, its dealer. With this bug, an
    attacker who resends it exhausts the CPU time that the receiver allows for that validator.
    """
    is_responding = PeerBudget._is_responding

    def charge_validators_always(self: PeerBudget, peer: int, now_ms: int) -> bool:
        return peer in self._validators or is_responding(self, peer, now_ms)

    patcher.patch(Beacon, "_is_from_dealer", lambda *_args: True)
    patcher.patch(PeerBudget, "_is_responding", charge_validators_always)


def _do_not_insist(patcher: Patcher, is_ignored: Callable[[Membership, int], object]) -> None:
    """Let betting close without the overdue actions of some players."""
    is_overdue_after = InclusionList.is_overdue_after

    def is_another_overdue(self: InclusionList, state: ChainState, *rest: Any) -> bool:
        others = copy(self)
        others._entries = {
            key: entry
            for key, entry in self._entries.items()
            if not is_ignored(state.membership, entry.action.player)
        }
        return is_overdue_after(others, state, *rest)

    patcher.patch(InclusionList, "is_overdue_after", is_another_overdue)


@bug("sleeper-kept-out", rule="inclusion", scenario="omission", seeds=200)
def _sleeper_kept_out(patcher: Patcher) -> None:
    """Betting closes without the actions of a member who lost her vote while she was away.

    One of four can then give up its vote while she sleeps, which drops her too, and take it back.
    As one of three, it has a veto.
    """
    _do_not_insist(patcher, lambda membership, player: membership.members[player].dropped)


@bug("veto-keeps-bets-out", rule="inclusion", scenario="omission", seeds=200)
def _veto_keeps_bets_out(patcher: Patcher) -> None:
    """At a table of two or three, betting closes without a player's overdue actions."""
    _do_not_insist(patcher, lambda membership, _player: len(membership.members) < 4)


@bug("majority-admits-computer", rule="lifecycle", scenario="omission", seeds=200)
def _majority_admits_computer(patcher: Patcher) -> None:
    """A majority admits a computer, so two of three can make themselves a quorum."""
    approvals_needed = Membership.approvals_needed

    def as_for_a_guest(self: Membership, subject: Motion | Member) -> int:
        if isinstance(subject, Member):
            subject = replace(subject, guest=1)
        return approvals_needed(self, subject)

    patcher.patch(Membership, "approvals_needed", as_for_a_guest)


@bug("private-dice", rule="validity", scenario="omission", seeds=200)
def _private_dice(patcher: Patcher) -> None:
    """A player can open a second session late in a game, although the rules allow only one."""
    free_slot = GameState._free_slot

    def find_slot(self: GameState) -> int | None:
        # Before the first roll, honest players who open the session together would find the bug.
        has_rolled = any(session and session.rolls for session in self.sessions)
        return len(self.sessions) if has_rolled else free_slot(self)

    patcher.patch(GameState, "_free_slot", find_slot)


_CHEATERS = '[[byzantine]]\nstrategy = "scripted"\ncount = "f"\n'
LIVENESS_SCENARIOS = {
    "frame-cheats": Path(__file__).with_name("frame-cheats.toml").read_text(encoding="utf-8"),
    "own-blocks-only": 'duration = "10s"\n[nodes]\ncount = 4\n[liveness]\nwithin = "60s"\n'
    '[workload]\nkind = "bets-only"\n'  # The inclusion rule would end the attack at a roll.
    '[link]\nlatency = "uniform(1ms,4ms)"\n[[byzantine]]\nstrategy = "scripted"\nnodes = [3]\n'
    '[[fault]]\nkind = "distance"\nat = "0s"\nnodes = [2]\ndelay = "150ms"\n'
    '[[fault]]\nkind = "omit"\nat = "5s"\nfor = "1m"\ndirection = "in"\npeers = [2]\n'
    '[[fault]]\nkind = "omit"\nat = "5s"\nfor = "1m"\ndirection = "in"\n'
    'frames = ["action", "proposal", "certificate", "system-items"]\n',
    "false-heights": f'duration = "30s"\n[nodes]\ncount = 4\n{_CHEATERS}'
    "[limits]\nsnapshot_blocks = 20\n"
    '[[fault]]\nkind = "lie"\nat = "2s"\nfor = "28s"\nframes = ["status"]\n',
    "replayed-dealings": f'duration = "6s"\n[nodes]\ncount = 7\n{_CHEATERS}'
    '[[fault]]\nkind = "replay"\nat = "3s"\nfor = "1500ms"\npeers = "one"\nframes = ["deal"]\n'
    "per_s = 3000\n",
}
"""Scenarios as TOML, by name. Each has only the faults needed to trigger its planted bugs."""
