"""What is around the game that a terminal shows: the other games, and who keeps the table waiting."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from node.views.table import GameView, TableView


@dataclass(frozen=True, slots=True)
class QuitTexts:
    """What it means to quit a terminal: `about` in the help, `after` when somebody has done it.

    `stops` says whether the node ends as well, `ends` whether the table does.
    """

    about: str
    after: str
    stops: bool = True
    ends: bool = False


STAYS = QuitTexts(
    "leave the terminal; the node goes on and your bets stay",
    "This node goes on, and `play` brings you back.",
    stops=False,
)
STOPS = QuitTexts(
    "stop here; your bets stay, and the same command brings you back",
    "This node stops; the same command brings you back.",
)


def parting_texts(view: TableView, waiting: Sequence[str], parting: QuitTexts) -> Iterator[str]:
    """Yield what becomes of the chips and bets of who quits; `waiting` lines are not done yet."""
    if view.me >= 0 and not parting.ends:
        own = view.own
        bets = listed([f"{bet.name} {bet.stake:,}" for bet in own.bets])
        yield f"Your {own.rack:,} chips{f' and your bets, {bets},' if bets else ''} stay at the table."
        if bets:
            yield (
                "If you stay away, your seat is given up after a while: bets that may come down go back "
                "to you, the others are paid to you when they are decided."
            )
        if waiting:
            yield f"Still done when the table goes on: {', '.join(waiting)}."
        if parting.stops and own.votes and not view.tolerated and len(view.voters) > 1:
            yield "The table needs every voter, so the others wait until you are back."
    yield parting.after


def waiting_text(waits_for: int, away: Sequence[str]) -> str:
    """Say for how many voters the table waits, and who is away (PROTOCOL 5)."""
    voters = "1 more voter" if waits_for == 1 else f"{waits_for} more voters"
    are = "is" if len(away) == 1 else "are"
    return f"The table waits for {voters}: {listed(away)} {are} away."


def waiting_changes(before: TableView, after: TableView) -> list[str]:
    """Return what is new about this node's vote and clock, or who is away, a sentence each."""
    new = []
    if after.no_vote_text != before.no_vote_text:
        new.append(as_sentence(after.no_vote_text or "this node votes again"))
    if after.clock_text != before.clock_text:
        new.append(as_sentence(after.clock_text or "the clock of this computer is right again"))
    if new:
        return new
    if (after.waits_for, after.away) == (before.waits_for, before.away):
        return []
    if after.waits_for:
        return [waiting_text(after.waits_for, after.away)]
    return ["Enough voters are back: the table goes on."] if before.waits_for else []


def games_text(view: TableView) -> str:
    """Return a line for each open game, the one that is shown marked."""
    lines = [_game_text(game, view) for game in view.games]
    return "\n  ".join(lines) or "no game is open: `sit` opens one"


def game_changes(before: TableView, after: TableView) -> list[str]:
    """Return which games were opened and which have ended, a sentence each.

    The first game of a table needs no words: it is what the terminal shows.
    """
    old = {game.session: game for game in before.games}
    new = {game.session: game for game in after.games}
    opened = [
        f"Game {session} is open, by {after.players[new[session].opener].name}: "
        f"`sit {session}` to play, `game {session}` to watch."
        for session in new
        if session not in old and len(new) > 1
    ]
    return opened + [f"Game {session} has ended." for session in old if session not in new]


def _game_text(game: GameView, view: TableView) -> str:
    players = listed([view.players[player].name for player in game.seated]) or "nobody"
    mark = "*" if game.session == view.session else " "
    state = f"{game.layout:,} chips on the layout" if game.betting else "the dice are out"
    return f"{mark} game {game.session}: {players}; roll {game.rolls}, {state}"


def as_sentence(clause: str) -> str:
    """Return a clause as a sentence of its own."""
    return f"{clause[:1].upper()}{clause[1:]}."


def listed(names: Sequence[str]) -> str:
    """Return names as a sentence holds them: `anna, ben and carla`."""
    *most, last = names or [""]
    return f"{', '.join(most)} and {last}" if most else last
