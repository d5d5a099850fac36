"""Terminal messages about the table as a whole: open games, offline validators, quitting."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from node.views.table import GameView, TableView


@dataclass(frozen=True, slots=True)
class QuitTexts:
    """Messages that explain what the terminal's `quit` command does.

    Attributes:
        help: The description of `quit` in the help.
        farewell: The message that is printed on quitting.
        stops_node: Whether quitting also stops the node.
        ends_table: Whether quitting ends the table.
    """

    help: str
    farewell: str
    stops_node: bool = True
    ends_table: bool = False


QUIT_DETACHES = QuitTexts(
    "close this terminal; your node keeps running and your bets stay up",
    "Your node keeps running. Come back with `bitcraps play`.",
    stops_node=False,
)
QUIT_STOPS_NODE = QuitTexts(
    "stop your node; your bets stay up, and the same command rejoins",
    "Your node is stopping. Run the same command to rejoin.",
)


def quit_messages(view: TableView, pending: Sequence[str], quit_texts: QuitTexts) -> Iterator[str]:
    """Yield the lines that tell a quitting player what happens to their chips and bets.

    `pending` lists the player's commands that have not been finalized yet.
    """
    if view.me >= 0 and not quit_texts.ends_table:
        player = view.own
        bets = join_names([f"{bet.name} {bet.stake:,}" for bet in player.bets])
        and_bets = f" and your bets, {bets}," if bets else ""
        yield f"Your {player.rack:,} chips{and_bets} stay at the table."
        if bets:
            yield (
                "Idle players lose their seat. Removable bets then go back to your "
                "stack, and the others are paid to you if they win."
            )
        if pending:
            yield f"Still pending, and will go through when play resumes: {', '.join(pending)}."
        if quit_texts.stops_node and player.votes and not view.tolerated and len(view.voters) > 1:
            yield "This table needs every voting player, so the game pauses until you are back."
    yield quit_texts.farewell


def waiting_text(waits_for: int, away: Sequence[str]) -> str:
    """Return a message with the number of validators needed and those offline (PROTOCOL 5)."""
    needed = "1 more voting player" if waits_for == 1 else f"{waits_for} more voting players"
    verb = "is" if len(away) == 1 else "are"
    return f"Waiting for {needed}: {join_names(away)} {verb} offline."


def waiting_changes(before: TableView, after: TableView) -> list[str]:
    """Return a message for each change in this node's voting or clock, versions or quorum."""
    messages = []
    if after.no_vote_text != before.no_vote_text:
        messages.append(as_sentence(after.no_vote_text or "this node is voting again"))
    if after.clock_text != before.clock_text:
        messages.append(as_sentence(after.clock_text or "this computer's clock is correct again"))
    if not messages and (after.quorum_shortfall, after.offline) != (
        before.quorum_shortfall,
        before.offline,
    ):
        if after.quorum_shortfall:
            messages.append(waiting_text(after.quorum_shortfall, after.offline))
        elif before.quorum_shortfall:
            messages.append("Enough players are back online. Play resumes.")
    if after.version_text not in {"", before.version_text}:
        messages.append(as_sentence(after.version_text))
    return messages


def games_text(view: TableView) -> str:
    """Return one line per open game, with a `*` next to the game that is displayed."""
    lines = [_game_text(game, view) for game in view.games]
    return "\n  ".join(lines) or "no game is open: `sit` opens one"


def game_changes(before: TableView, after: TableView) -> list[str]:
    """Return a message for each game that was opened or ended between two views.

    A table's only game is not announced, because the terminal already displays it.
    """
    old = {game.session: game for game in before.games}
    new = {game.session: game for game in after.games}
    opened = [
        f"{after.players[new[session].opener].name} opened game {session}: `sit "
        f"{session}` to play, `game {session}` to watch."
        for session in new
        if session not in old and len(new) > 1
    ]
    return opened + [f"Game {session} has ended." for session in old if session not in new]


def _game_text(game: GameView, view: TableView) -> str:
    players = join_names([view.players[player].name for player in game.seated]) or "nobody"
    marker = "*" if game.session == view.session else " "
    state = f"{game.layout:,} chips on the layout" if game.betting else "the dice are out"
    return f"{marker} game {game.session}: {players}; roll {game.rolls}, {state}"


def as_sentence(clause: str) -> str:
    """Capitalize a clause and end it with a period."""
    return f"{clause[:1].upper()}{clause[1:]}."


def join_names(names: Sequence[str]) -> str:
    """Join names as an English list, such as `anna, ben and carla`."""
    *leading, last = names or [""]
    return f"{', '.join(leading)} and {last}" if leading else last
