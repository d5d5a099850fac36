"""What a node knows of where its peers stand, and what it owes each of them (PROTOCOL 8).

Only what came over a peer's own link counts, so nothing here is verified, and a lie costs its teller
a certificate that it might have missed.
"""

from consensus.protocol.messages import VoteKind
from consensus.protocol.validators import ValidatorIndex

_FINALIZE = VoteKind.FINALIZE


class Peer:
    """One peer, as its own messages show it."""

    __slots__ = (
        "answered_view",
        "final_view",
        "help_ms",
        "reminded",
        "silent",
        "stated",
        "view",
    )

    def __init__(self) -> None:
        """Know nothing."""
        self.view = 0
        self.final_view = 0
        self.reminded = True  # was shown its own votes since its link came up
        self.stated = False  # told where it stands since this node started
        # Where it was by its newest answer since then: it was asked, so it said this afterwards.
        self.answered_view: int | None = None
        self.silent = False  # missed its last turn, not heard since
        self.help_ms = 0  # when it may be helped again

    def voted(self, kind: VoteKind, view: int) -> None:
        """It sent its vote: it is in that view, or has seen its notarization."""
        if kind is _FINALIZE:
            self.final_view = max(self.final_view, view)
            view += 1
        self.view = max(self.view, view)


class Peers(list[Peer]):
    """All parties: the validators by their index, then those who only follow."""

    def __init__(self, parties: int, me: ValidatorIndex) -> None:
        """Know nothing of anybody."""
        self.me = me
        self._turn = me
        self.others: tuple[tuple[ValidatorIndex, Peer], ...] = ()
        """Every peer with its index, in order."""
        self.grow(parties)

    def grow(self, parties: int) -> None:
        """Take in parties that joined behind the known ones."""
        self.extend([Peer() for _ in range(parties - len(self))])
        self.others = tuple(
            (ValidatorIndex(index), peer) for index, peer in enumerate(self) if index != self.me
        )

    def next_turn(self) -> ValidatorIndex:
        """Return the peers one after the other, for ever; there must be one."""
        self._turn = self.after(self._turn)
        return self._turn

    def after(self, index: int) -> ValidatorIndex:
        """Return the peer that follows an index, around the table."""
        following = (index + 1) % len(self)
        return ValidatorIndex(following if following != self.me else (following + 1) % len(self))
