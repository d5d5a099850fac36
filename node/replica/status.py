"""Where one node stands, for whoever asks why nothing moves (PROTOCOL 10)."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from consensus.beacon.participant import RollWaiting
from consensus.evidence import OffenceKind
from consensus.simplex.progress import EngineProgress
from node.replica.state import ChainState


@dataclass(frozen=True, slots=True, kw_only=True)
class ReplicaStatus:
    """One node as it stands.

    `muted` says why this node votes no more, `floor` up to which view it does not, None while it asks.
    `fetched` is the height of the state that is fetched, 0 before one is proven, and how many leaves
    of it are here. `rolls` are closed and not opened here. `accused` are members against whom a proof is
    here that no final block holds. `up` says whether a member is linked, if that is known.
    """

    halted: str
    muted: str
    floor: int | None
    standing: EngineProgress
    fetched: tuple[int, int] | None = None
    rolls: tuple[RollWaiting, ...]
    final: ChainState
    accused: Mapping[int, OffenceKind]
    up: Callable[[int], bool] | None = None

    @property
    def voters(self) -> tuple[int, ...]:
        """Slots by validator index."""
        return self.final.membership.voters

    @property
    def names(self) -> Sequence[str]:
        """Nicknames by slot."""
        return [member.nickname for member in self.final.membership.members]
