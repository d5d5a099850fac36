"""What a player sees of `continue` and `new game` (PROTOCOL 17)."""

from dataclasses import dataclass

from node.views.wording import join_names


@dataclass(frozen=True, slots=True)
class OfferView:
    """Another table of the group: its computers, the viewer's stack there, and its house or ""."""

    names: tuple[str, ...]
    stack: int
    house: str


@dataclass(frozen=True, slots=True, kw_only=True)
class NextGameView:
    """The way from a table that has stopped to the next one. Players are given by name.

    Attributes:
        is_possible: The table has ended or is stalled, so `continue` and `new game` are accepted.
        reason: Why the table is stuck, or has ended without a decision to, as a clause, or "".
        absent: The validators to which this node has no link.
        offer: The id of the terms with the most support, or "" if nobody has proposed any.
        terms: A description of these terms, or "" if rules and stacks stay the same.
        supporters: The players who have consented to the offer, proposers first.
        has_agreed: The local player is one of them.
        waiting_for: The players that `start` would leave out.
        is_left_alone: The others have gone, so only `start` begins the next game.
        is_checking: The node is computing the house edges of unusual rules, and `text` says so.
        text: What the node's owner should know or type now, as sentences, or "".
        has_moved: The node has moved to this table, and no roll has been settled since.
        cashed_out: While `has_moved`, a sentence for each bet that the viewer had at the old table.
        is_seating: While `has_moved`, the node is taking a seat for the viewer, who had one before.
        was_locked: While `has_moved`, the old table was locked and this one is not. A new table
            starts unlocked, because guests and absent players have to join it.
    """

    is_possible: bool = False
    reason: str = ""
    absent: tuple[str, ...] = ()
    offer: str = ""
    terms: str = ""
    supporters: tuple[str, ...] = ()
    has_agreed: bool = False
    waiting_for: tuple[str, ...] = ()
    is_left_alone: bool = False
    is_checking: bool = False
    text: str = ""
    has_moved: bool = False
    cashed_out: tuple[str, ...] = ()
    is_seating: bool = False
    was_locked: bool = False

    @property
    def move_notices(self) -> tuple[str, ...]:
        """The sentences that tell a terminal's user what the move has changed."""
        unlocked = "The new table is unlocked, so that players can return. Type `lock` to lock it."
        return (*self.cashed_out, unlocked) if self.was_locked else self.cashed_out


def next_game_text(view: NextGameView) -> str:
    """Return the sentences that suggest `continue`, show an offer, or list the awaited players."""
    absent = join_names(view.absent)
    if view.has_agreed:
        if awaited := join_names(view.waiting_for):
            return f"Waiting for {awaited} to agree. Type `start` to go on without {awaited}."
        if view.is_left_alone:
            return "The others have gone. Wait for them, or type `start` to go on alone."
        return "Starting the next game."
    if view.offer:
        wish = f"a new game ({view.terms})" if view.terms else "to continue"
        without = f" without {absent}" if absent else ""
        verb = "wants" if len(view.supporters) == 1 else "want"
        return f"{join_names(view.supporters)} {verb} {wish}{without}. Type `continue` to agree."
    if absent:
        verb = "is" if len(view.absent) == 1 else "are"
        return f"{absent} {verb} disconnected. Wait, or type `continue` to go on without {absent}."
    return "The game is stuck. Wait, or type `continue` to go on at a new table."
