"""Views and texts for agreeing to continue a game at a new table, or to start a new game.

The agreement is specified in PROTOCOL 15.4.
"""

from collections.abc import Sequence
from typing import Literal, TypeAlias

import msgspec
from msgspec.structs import replace

from node.texts import Text, Wording, join_names
from node.views.lobby import Agreement, PhoneStart

_WAIT_OR_END = (
    "Wait, or type `new game keep` to end this game early and start a new one with the same "
    "stacks. A match then has no winner."
)
_VOTER_NOTES = "note_house", "note_voters"

OfferKind: TypeAlias = Literal["table", "lobby", "stored", "next_game"]


class OfferView(msgspec.Struct, frozen=True):
    """Another table or a lobby at which this player's group is, and to which the player can follow.

    Attributes:
        names: The players whose computers are at that table.
        terms: Sentences on who made the dice there, and on what joining counts and discards.
        is_finished: The table has finished this player's game, and joining shows its result.
        discards: Joining discards what this player's table has played since the game split.
        is_smaller: The table has fewer of the game's computers than this player's.
        is_asking: This node waits to be admitted there, or for their next game to start.
        kind: What accepting does. `table` asks for a seat, and `lobby` enters a lobby. `stored`
            reopens this player's own table of their game. With `next_game`, they have finished
            another game, and the player takes part in the next one.
        result: The id of the verified result with which this player's game has ended, or "".
    """

    names: tuple[str, ...]
    terms: tuple[Text, ...] = ()
    is_finished: bool = False
    discards: bool = False
    is_smaller: bool = False
    is_asking: bool = False
    kind: OfferKind = "table"
    result: str = ""

    @property
    def text(self) -> str:
        """The sentences that offer this table to a player in the terminal."""
        names = join_names(self.names)
        if self.is_asking:
            awaited = "start the next game" if self.kind == "next_game" else "let you in"
            return f"Waiting for {names} to {awaited}."
        match self.kind:
            case "lobby":
                news, action = f"{names} opened a lobby for the next game.", "go there"
            case "stored":
                news, action = f"{names} went to another of your games.", "go there"
            case "next_game":
                news, action = f"{names} finished another game.", "take part in the next one"
            case "table" if self.is_finished:
                news, action = f"{names} finished the game without you.", "accept the result"
            case _:
                news, action = f"{names} continued without you.", "rejoin"
        advice = f"Type `continue` to {action}, or `cancel` to decline."
        return " ".join((news, *map(str, self.terms), advice))


class NextGameView(Agreement, frozen=True, kw_only=True):
    """The players' progress in agreeing on what to play after their table has stopped.

    They can continue the game at a new table, or start a new game. Players are given by name.

    Attributes:
        is_possible: The table has ended or is stalled, so `continue` and `new game` are accepted.
        reason: A sentence on why the table is stuck, or why it ended although nobody chose to end
            it. Otherwise "".
        absent: The validators that are not linked at this table.
        elsewhere: The validators that are linked, but are at another table or in a lobby.
        is_over: The table has not ended, but others have finished its game, or the player has left
            it for their next one.
        result: With `is_over`, the id of the result that has ended the game, if there is one.
        declined: The players at another table, which the node's owner has declined to join.
        removed_by: Those who have removed the node's owner from the group, if nobody else is left
            to play with. No next game is offered then.
        offer: The id of the terms with the most support, or "" if nobody has proposed any.
        terms: The stacks and each changed rule of these terms. Empty if both stay the same.
        supporters: The players who have consented to the offer, proposers first.
        dealers: The players whose computers would make the dice at the next table.
        may_lose_bets: So few validators would continue that they may lack the last final bets.
        is_minority: Fewer than half of the validators remain, so the others may be playing on.
        is_roll_held: A closed roll can be neither settled nor thrown, so `continue` is refused.
        lacks_game: The player has agreed to continue, but this node cannot prove the game's state.
        consequences: Sentences on what the next table would mean for a game that is not over.
        is_suggested: The player should be asked now, without having to look for the button.
        is_checking: The node is computing the house edges of unusual rules, and `text` says so.
        text: What the node's owner should know or type now, as sentences, or "".
        is_seating: The node has just arrived here, and is taking a seat for the viewer.
        phone_start: None unless phones could start the next match.
    """

    is_possible: bool = False
    reason: Wording = ""
    absent: tuple[str, ...] = ()
    elsewhere: tuple[str, ...] = ()
    is_over: bool = False
    result: str = ""
    declined: tuple[str, ...] = ()
    removed_by: tuple[str, ...] = ()
    offer: str = ""
    terms: tuple[Wording, ...] = ()
    supporters: tuple[str, ...] = ()
    dealers: tuple[str, ...] = ()
    may_lose_bets: bool = False
    is_minority: bool = False
    is_roll_held: bool = False
    lacks_game: bool = False
    consequences: tuple[Text, ...] = ()
    is_suggested: bool = False
    is_checking: bool = False
    text: str = ""
    is_seating: bool = False
    phone_start: PhoneStart | None = None

    @property
    def offer_ends_game(self) -> bool:
        """True if the offer is a new game, although this one is not over."""
        return bool(self.terms and self.consequences)

    @property
    def is_agreed(self) -> bool:
        """True if the player has agreed to the next game, and need not act again to start it."""
        is_blocked = self.must_confirm or self.disputed or self.lacks_game
        return self.is_possible and self.has_agreed and not is_blocked


def ending_texts(winners: tuple[str, ...]) -> tuple[Text, ...]:
    """Return the sentences on a game that has ended in the player's absence."""
    won = [Text("offer_winners", {"names": winners, "count": len(winners)})] if winners else []
    return Text("offer_ended"), *won


def with_consequences(
    view: NextGameView, holders: tuple[str, ...], *, has_left: bool, needed: tuple[str, ...] = ()
) -> NextGameView:
    """Return `view` with its `consequences`, which replace the lobby's notes on who votes.

    `holders` are those whom a closed roll waits for. `has_left` is `Move.has_left`. The screen
    offers to start without those in `needed`, although bets may then be lost.
    """
    texts = [Text("move_has_left")] if has_left and not view.has_agreed else []
    if view.declined:
        texts.append(Text("move_declined"))
    elif view.elsewhere:
        texts.append(Text("move_elsewhere", {"names": view.elsewhere}))
    elif view.is_minority:
        texts.append(Text("move_minority"))
    if view.is_roll_held:
        texts.append(Text("move_held_by", {"names": holders}) if holders else Text("move_held"))
    elif view.lacks_game:
        texts.append(Text("move_lacks_game"))
    elif not view.terms:
        texts.append(Text("move_may_lose_bets") if view.may_lose_bets else Text("move_keeps_game"))
        if needed and not view.may_lose_bets:
            texts.append(Text("move_may_lose_without", {"names": needed}))
        if away := tuple(name for name in view.absent if name not in view.computers):
            texts.append(Text("move_absent", {"names": away, "count": len(away)}))
    if view.terms:
        texts.append(Text("move_ends_game"))
    if len(view.dealers) == 1:
        texts.append(Text("move_house", {"names": view.dealers}))
    else:
        texts.append(Text("move_dealers", {"names": view.dealers}))
        staying = [name for name in view.dealers if name not in view.waiting_for]
        if view.has_agreed and len(staying) == 1:
            texts.append(
                Text("move_house_without", {"names": view.waiting_for, "name": staying[0]})
            )
    notes = tuple(note for note in view.notes if note.code not in _VOTER_NOTES)
    return replace(view, consequences=tuple(texts), notes=notes)


def start_without_text(names: Sequence[str]) -> str:
    """Return a hint that tells the player what to type to start without one of `names`."""
    if len(names) == 1:
        return f"To leave {names[0]} out, type `start without {names[0]}`."
    return "To leave one of them out, type `start without NAME`."


def next_game_text(view: NextGameView, reader: str) -> str:
    """Return the text that tells the player named `reader` how to get to the next game.

    Depending on `view`, it suggests the command `continue`, shows what other players propose, or
    lists those who have yet to agree.
    """
    notes = "".join(f"{note.said_to(reader)} " for note in (*view.consequences, *view.notes))
    if view.lacks_game or (view.is_roll_held and not view.offer):
        return f"{notes}{_WAIT_OR_END}"
    command = "accept" if view.terms else "continue"  # A script's `continue` takes no new terms.
    if view.must_confirm:
        awaited = join_names(view.waiting_for) if view.waiting_for != view.without else ""
        refusal = f", or `start` to go on without {awaited}" if awaited else ""
        return f"{notes}Type `{command}` to agree{refusal}."
    if view.disputed and (view.has_agreed or not view.without):
        return f"{notes}{start_without_text(view.disputed)}"
    if view.has_agreed:
        if awaited := join_names(view.waiting_for):
            return f"Waiting for {awaited} to agree. Type `start` to go on without {awaited}."
        if view.consequences and not view.terms:  # The player may have typed before being asked.
            return f"{notes}Moving the game to a new table."
        return "Starting the next game."
    if view.offer:
        wish = f"a new game ({'; '.join(map(str, view.terms))})" if view.terms else "to continue"
        left_out = join_names(sorted({*view.absent, *view.without}))
        without = f" without {left_out}" if left_out else ""
        verb = "wants" if len(view.supporters) == 1 else "want"
        proposal = f"{join_names(view.supporters)} {verb} {wish}{without}"
        return f"{proposal}. {notes}Type `{command}` to agree."
    return _text_without_proposal(view, notes)


def _text_without_proposal(view: NextGameView, notes: str) -> str:
    if view.is_over:
        return f"{notes}Type `standings` to see the scores, or `new game` to play again."
    if view.absent:
        offline = [name for name in view.absent if name not in view.elsewhere]
        verb = "is" if len(offline) == 1 else "are"
        news = f"{join_names(offline)} {verb} disconnected. " if offline else ""
        return f"{news}{notes}Wait, or type `continue` to go on without {join_names(view.absent)}."
    return f"Play has not resumed yet. {notes}Wait, or type `continue` to go on at a new table."
