"""Mutation tests: the simulator must detect the removal of a consensus rule.

Each mutation removes one rule of PROTOCOL 7 to 9 that another implementation has lacked. The same
runs pass without the mutation; see test_liveness.py and test_attacks.py.
"""

from collections.abc import Callable
from typing import Any

import pytest

import consensus.protocol.validators
import consensus.simplex.recovery
import netsim.checkers.invariants
from consensus.protocol.effects import Effect, Now
from consensus.protocol.messages import NO_DIGEST, VoteKind
from consensus.simplex.coordinator import ConsensusCoordinator
from consensus.simplex.dissemination import Dissemination
from consensus.simplex.views import Views
from tests.simulated import scenarios
from tests.simulated.scenarios import first_failure

Patch = pytest.MonkeyPatch


def quorum_of_2f_plus_1(patch: Patch) -> None:
    """Use a quorum of 2f + 1, which is too small unless n = 3f + 1."""
    patch.setattr(consensus.protocol.validators, "quorum", lambda n: 2 * ((n - 1) // 3) + 1)
    # Patch the checker too, so that it reports a fork rather than a wrong quorum size.
    patch.setattr(netsim.checkers.invariants, "quorum_of", lambda n: 2 * ((n - 1) // 3) + 1)


def fresh_votes_on_rebroadcast(patch: Patch) -> None:
    """Sign new votes on retransmission instead of resending the stored ones."""
    advance = ConsensusCoordinator.advance

    def advance_with_new_votes(self: ConsensusCoordinator, now: Now) -> list[Effect]:
        retries = self._dissemination._retries
        effects = advance(self, now)
        if self._dissemination._retries <= retries:
            return effects
        for view_state in self._views.open:
            saved, view_state.nullify, view_state.finalize = (
                (view_state.nullify, view_state.finalize),
                None,
                None,
            )
            assert view_state.notarization is not None
            if self._chain.tip_of(view_state.notarization.digest) is not None:
                self._vote(VoteKind.FINALIZE, view_state, view_state.notarization.digest)
            view_state.nullify, view_state.finalize = saved
        return [*effects, *advance(self, now)]

    patch.setattr(ConsensusCoordinator, "advance", advance_with_new_votes)


def skipped_views_not_checked(patch: Patch) -> None:
    """Accept a block without proof that the views it skips were nullified."""
    proves = Views._proves

    def accept_any_skip(
        self: Views, data: bytes, kinds: Any, view: int, block_digest: bytes
    ) -> bool:
        return block_digest == NO_DIGEST or proves(self, data, kinds, view, block_digest)

    patch.setattr(Views, "_proves", accept_any_skip)
    patch.setattr(Views, "is_nullified", lambda *_args: True)


def votes_lost_on_restart(patch: Patch) -> None:
    """Do not restore votes after a restart, and ignore own votes that peers send back."""
    patch.setattr(consensus.simplex.recovery, "_restore_vote", lambda *_args: None)
    patch.setattr(Views, "_record_unknown_own_vote", lambda *_args: None)


def ancestry_from_local_certificates_only(patch: Patch) -> None:
    """Validate a block's ancestry only with local certificates, and never ask for or get others."""
    try_notarize = ConsensusCoordinator._try_notarize

    def notarize_from_local_certificates(self: ConsensusCoordinator) -> bool:
        view_state = self._views.get(self.view)
        if view_state is not None and view_state.proposal is not None and not view_state.justified:
            header = view_state.proposal.header
            parent_state = self._views.get(header.parent_view)
            if header.parent_view > self.final.view and (
                parent_state is None
                or (parent_state.notarization or parent_state.finalization) is None
            ):
                return False
            for view in range(header.parent_view + 1, header.view):
                skipped = self._views.get(view)
                if skipped is None or skipped.nullification is None:
                    return False
        return try_notarize(self)

    patch.setattr(ConsensusCoordinator, "_try_notarize", notarize_from_local_certificates)
    patch.setattr(Dissemination, "_request_certificates", lambda *_args: None)
    send_catch_up = Dissemination._send_catch_up

    def send_catch_up_without_tip(self: Dissemination, to: Any) -> bool:
        open_views, self._views.open = self._views.open, []
        has_helped = send_catch_up(self, to)
        self._views.open = open_views
        return has_helped

    patch.setattr(Dissemination, "_send_catch_up", send_catch_up_without_tip)


def idle_with_unfinalized_tip(patch: Patch) -> None:
    """Stop the view timers although a notarized block is not final yet."""
    update_timers = ConsensusCoordinator._update_timers

    def update_timers_ignoring_tip(self: ConsensusCoordinator) -> None:
        views = self._views
        views.open, saved = [], views.open
        update_timers(self)
        views.open = saved

    patch.setattr(ConsensusCoordinator, "_update_timers", update_timers_ignoring_tip)


def no_amplification(patch: Patch) -> None:
    """Do not join a nullification that the leader or f + 1 validators have voted for."""
    patch.setattr(Views, "must_nullify", lambda _views: False)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("mutate", "scenario", "n", "seeds", "expected"),
    [
        (quorum_of_2f_plus_1, scenarios.run_equivocating_leader, 5, 5, "G1|G4|two chains"),
        (quorum_of_2f_plus_1, scenarios.run_equivocating_leader, 6, 5, "G1|G4|two chains"),
        (fresh_votes_on_rebroadcast, scenarios.run_random_faults, 4, 10, "I1|I2|I6"),
        (votes_lost_on_restart, scenarios.run_random_faults, 4, 20, "I1|I2"),
        (skipped_views_not_checked, scenarios.run_forking_leaders, 4, 20, "I4"),
        (skipped_views_not_checked, scenarios.run_forking_leaders, 7, 20, "I4"),
        (ancestry_from_local_certificates_only, scenarios.run_split_certificates, 4, 3, "L "),
        (idle_with_unfinalized_tip, scenarios.run_split_finalization, 4, 3, "L "),
        # This mutation only slows the cluster down, so the scenario checks a time limit.
        (no_amplification, scenarios.run_missed_action, 4, 3, "L "),
    ],
)
def test_simulator_detects_removal_of_consensus_rule(
    monkeypatch: Patch,
    mutate: Callable[[Patch], None],
    scenario: Callable[[int, int], None],
    n: int,
    seeds: int,
    expected: str,
) -> None:
    mutate(monkeypatch)
    report = first_failure(scenario, n, seeds)
    assert any(f": {name}" in report or name in report for name in expected.split("|")), report
