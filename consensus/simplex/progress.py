"""Where an engine stands, for who asks why nothing moves: read-only, and of use to nobody else.

Indices are those of the epoch's validators. What is seen of others came over their own links or in
certificates, so it is what this node could act on, not what is true.
"""

from dataclasses import dataclass

from consensus.protocol.messages import VoteKind
from consensus.protocol.validators import ValidatorIndex, Validators
from consensus.simplex.peers import Peers
from consensus.simplex.views import Views, ViewState
from consensus.simplex.votes import FINALIZE, NOTARIZE, NULLIFY, members


@dataclass(frozen=True, slots=True, kw_only=True)
class ViewProgress:
    """What is seen of one view: its leader, whether its block came, who voted how.

    It is `given_up` if this node or more than f have nullified it, and no notarization is here.
    """

    view: int
    leader: ValidatorIndex
    proposed: bool
    given_up: bool
    notarize: tuple[ValidatorIndex, ...]
    nullify: tuple[ValidatorIndex, ...]
    finalize: tuple[ValidatorIndex, ...]

    def silent(self, n: int) -> tuple[ValidatorIndex, ...]:
        """Return the validators of whom no vote that could end this view is here.

        Whoever is awake gives a view up in its turn (R6), so an earlier vote is no sign of life then.
        """
        heard = self.nullify if self.given_up else (*self.notarize, *self.nullify, *self.finalize)
        return tuple(ValidatorIndex(i) for i in range(n) if i not in heard)


@dataclass(frozen=True, slots=True, kw_only=True)
class EngineProgress:
    """What keeps an engine where it is.

    `open` are the notarized views above the final one, lowest first. `fetching` names a block that
    is certified and not here. `behind` were last seen below the final view. `voter` is this node, if
    it may vote in the current view.
    """

    view: int
    q: int
    awake: bool
    current: ViewProgress
    open: tuple[ViewProgress, ...]
    fetching: bytes
    behind: tuple[ValidatorIndex, ...]
    voter: ValidatorIndex | None


def engine_progress(
    rounds: Views,
    peers: Peers,
    validators: Validators,
    *,
    awake: bool,
    fetching: bytes,
    voter: ValidatorIndex | None,
) -> EngineProgress:
    """Return where the parts of an engine stand."""
    return EngineProgress(
        view=rounds.view,
        q=validators.q,
        awake=awake,
        current=_view(validators, rounds.view, rounds.get(rounds.view)),
        open=tuple(_view(validators, known.view, known) for known in rounds.open),
        fetching=fetching,
        voter=voter,
        behind=tuple(
            index
            for index, peer in peers.others
            if index < validators.n and peer.final_view < rounds.final.view
        ),
    )


def _view(validators: Validators, view: int, known: ViewState | None) -> ViewProgress:
    nullify = _voters(known, NULLIFY)
    return ViewProgress(
        view=view,
        leader=validators.leader(view),
        proposed=known is not None and known.proposal is not None,
        given_up=known is not None
        and known.notarization is None
        and (known.nullify is not None or len(nullify) > validators.f),
        notarize=_voters(known, NOTARIZE),
        nullify=nullify,
        finalize=_voters(known, FINALIZE),
    )


def _voters(known: ViewState | None, kind: VoteKind) -> tuple[ValidatorIndex, ...]:
    mask = 0
    if known is not None:
        for statement in known.tally.statements.values():
            if statement.kind is kind:
                mask |= statement.voters
    return tuple(members(mask))
