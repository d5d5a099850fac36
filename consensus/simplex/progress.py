"""Read-only snapshots of the consensus coordinator, used to diagnose stalls.

Indices refer to the validators of the epoch. A snapshot shows only the messages that this node has
received, which can differ from the true state of its peers.
"""

import msgspec

from consensus.protocol.messages import VoteKind
from consensus.protocol.validators import ValidatorIndex, Validators
from consensus.simplex.peers import Peers
from consensus.simplex.views import Views, ViewState
from consensus.simplex.votes import FINALIZE, NOTARIZE, NULLIFY, mask_indices


class ViewProgress(msgspec.Struct, frozen=True, kw_only=True):
    """The leader, proposal and votes that this node has seen for one view.

    `is_nullified` is True if the view has no notarization, and this node or more than f validators
    voted to nullify it.
    """

    view: int
    leader: ValidatorIndex
    proposed: bool
    is_nullified: bool
    notarize: tuple[ValidatorIndex, ...]
    nullify: tuple[ValidatorIndex, ...]
    finalize: tuple[ValidatorIndex, ...]

    def missing_validators(self, n: int) -> tuple[ValidatorIndex, ...]:
        """Return those of the `n` validators whose vote is still needed to end this view.

        If `is_nullified` is True, these are the validators that have not voted to nullify (skip)
        the view, because every running validator then does so (R6). Otherwise they are those that
        have cast no vote in it.
        """
        voted = (
            self.nullify if self.is_nullified else (*self.notarize, *self.nullify, *self.finalize)
        )
        return tuple(ValidatorIndex(i) for i in range(n) if i not in voted)


class ConsensusProgress(msgspec.Struct, frozen=True, kw_only=True):
    """A snapshot of the coordinator's views, votes and pending fetch.

    Attributes:
        open: The notarized views above the finalized one, lowest first.
        fetching: The hash of a certified block that this node lacks, or empty.
        behind: The validators that were last seen below the finalized view.
        restored: The validators that report having lost the record of their own votes. These
            reports are not verified.
        own_index: This node's validator index, or None if it may not vote in the current view.
    """

    view: int
    q: int
    active: bool
    current: ViewProgress
    open: tuple[ViewProgress, ...]
    fetching: bytes
    behind: tuple[ValidatorIndex, ...]
    restored: tuple[ValidatorIndex, ...] = ()
    own_index: ValidatorIndex | None


def consensus_progress(
    views: Views,
    peers: Peers,
    validators: Validators,
    *,
    active: bool,
    fetching: bytes,
    own_index: ValidatorIndex | None,
) -> ConsensusProgress:
    """Build a `ConsensusProgress` snapshot from the components of a coordinator."""
    return ConsensusProgress(
        view=views.view,
        q=validators.q,
        active=active,
        current=_view_progress(validators, views.view, views.get(views.view)),
        open=tuple(
            _view_progress(validators, view_state.view, view_state) for view_state in views.open
        ),
        fetching=fetching,
        own_index=own_index,
        behind=tuple(
            index
            for index, peer in peers.others
            if index < validators.n and peer.final_view < views.final.view
        ),
        restored=tuple(index for index, peer in peers.others if peer.claims_lost_votes),
    )


def _view_progress(validators: Validators, view: int, view_state: ViewState | None) -> ViewProgress:
    nullify = _signers(view_state, NULLIFY)
    return ViewProgress(
        view=view,
        leader=validators.leader(view),
        proposed=view_state is not None and view_state.proposal is not None,
        is_nullified=view_state is not None
        and view_state.notarization is None
        and (view_state.nullify is not None or len(nullify) > validators.f),
        notarize=_signers(view_state, NOTARIZE),
        nullify=nullify,
        finalize=_signers(view_state, FINALIZE),
    )


def _signers(view_state: ViewState | None, kind: VoteKind) -> tuple[ValidatorIndex, ...]:
    mask = 0
    if view_state is not None:
        for statement in view_state.tally.statements.values():
            if statement.kind is kind:
                mask |= statement.signers
    return tuple(mask_indices(mask))
