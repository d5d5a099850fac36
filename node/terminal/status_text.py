"""Terminal messages about the table as a whole: open games, offline validators, quitting."""

from collections.abc import Iterator, Sequence

import msgspec

from node.control.commands import motion_code
from node.control.requests import LeaveReply, RemoveReply
from node.replica.genesis import MEMBERS_MAX
from node.replica.guest_budget import PARTY_GUESTS_MAX
from node.replica.names import name_key, normalize_name
from node.texts import Text, join_names, some_names
from node.views.columns import align_columns
from node.views.lobby import AddressView, LobbyView, address_text
from node.views.next_game import start_without_text
from node.views.table import MotionView, SessionView, TableView
from node.views.unapproved import is_unapproved_warning, unapproved_warning
from node.views.wording import as_sentence, plural

GAME_OVER = "Game over. Type `continue` to play on with the same stacks, or `new game`."
MATCH_OVER = "The match is over. Type `new game` to play again."


class QuitTexts(msgspec.Struct, frozen=True):
    """Messages that explain what the terminal's `quit` command does.

    Attributes:
        help: The description of `quit` in the help.
        farewell: The message that is printed on quitting.
        way_back: How to rejoin. It follows `farewell` if the player is still in a running game.
        leaves_table: Whether quitting gives up the seat and the vote, and stops the node.
        ends_table: Whether quitting ends the table.
    """

    help: str
    farewell: str
    way_back: str = ""
    leaves_table: bool = False
    ends_table: bool = False


QUIT_DETACHES = QuitTexts(
    "close this terminal; your node keeps running and your bets stay up",
    "Your node keeps running. Come back with `bitcraps play`.",
)
QUIT_STOPS_NODE = QuitTexts(
    "leave the table and stop your node",
    "Your node is stopping.",
    "Run the same command to rejoin.",
    leaves_table=True,
)


def quit_messages(view: TableView, pending: Sequence[str], quit_texts: QuitTexts) -> Iterator[str]:
    """Yield the lines that tell a quitting player what happens to their chips and bets.

    `pending` lists the player's commands that have not been finalized yet.
    """
    if view.me >= 0 and not (quit_texts.ends_table or view.ended):
        player = view.own
        bets = join_names([f"{bet.name} {bet.stake:,}" for bet in player.bets])
        and_bets = f" and your bets, {bets}," if bets else ""
        yield f"Your {player.stack:,} chips{and_bets} stay at the table."
        if bets and player.seated:
            yield (
                "Idle players lose their seat. Removable bets then go back to your "
                "stack, and the others are paid to you if they win."
            )
        if pending:
            yield f"Still pending, and will go through when play resumes: {', '.join(pending)}."
    can_rejoin = quit_texts.way_back and not (view.ended or view.own.removed)
    yield f"{quit_texts.farewell} {quit_texts.way_back}" if can_rejoin else quit_texts.farewell


def _slots_named(name: str, view: TableView) -> list[int]:
    key = name_key(normalize_name(name))
    return [slot for slot, player in enumerate(view.players) if name_key(player.name) == key]


def removal_text(name: str, reply: RemoveReply, view: TableView) -> str:
    """Return the reply to `remove NAME`: the player is excluded from the next or later games."""
    players = [view.players[slot] for slot in _slots_named(name, view)]
    name = players[-1].name if players else name
    if reply.continues:
        return f"The game will continue at a new table without {name}."
    later = f"{name} cannot join the games that you start."
    if view.ended or view.own.votes or all(player.removed for player in players):
        return later
    return f"{later} Only the players who vote can remove someone from this table."


def removal_progress(name: str, view: TableView) -> str:
    """Return a sentence on the vote to remove a player from this table or its result, or ""."""
    slots = _slots_named(name, view)
    if slots and all(view.players[slot].removed for slot in slots):
        return f"{view.players[slots[-1]].name} was removed from the table."
    return next((motion_text(each, view) for each in view.motions if each.removes in slots), "")


def lobby_advice(
    lobby: LobbyView, how_to_start: str = "Type `start`", *, is_asked: bool = True
) -> str:
    """Return what the player in a lobby should do or is waiting for, or "".

    Args:
        lobby: The lobby.
        how_to_start: The start of a sentence that tells the host how to start the game.
        is_asked: False if the node agrees without asking its player.
    """
    agreement = lobby.agreement
    if not lobby.invite:
        if is_asked and (agreement.must_confirm or not agreement.has_agreed):
            return "Type `ready` to agree."
        return "Waiting for the host to start the game."
    if is_asked and agreement.disputed:
        return start_without_text(agreement.without or agreement.disputed)
    if is_asked and agreement.must_confirm:
        return "Type `start` to agree."
    if is_asked and (awaited := agreement.waiting_for):
        return f"Waiting for {join_names(awaited)} to be ready. {start_without_text(awaited)}"
    if lobby.seats == MEMBERS_MAX and not agreement.has_agreed:
        return f"{how_to_start} to begin when everyone is here."
    return ""


def leave_text(reply: LeaveReply) -> str:
    """Return the message that tells a player the outcome of their request to leave the table."""
    if reply.ended:
        return "The game is over, and anyone who stays can start a `new game`."
    if reply.handed_over:
        return "You have left the table, and it no longer needs your computer."
    return (
        "The game is not over. The others can wait for you, or `continue` without you, and their "
        "dice then decide the bets that you left up."
    )


def table_notices(view: TableView) -> list[str]:
    """Return the notices that players must see about the table's current state.

    They say that one validator alone makes the dice, that nobody can join, how far the game has
    come, or that the validators are voting on something.
    """
    if view.ended:
        return []
    texts = []
    if len(view.voters) == 1 and len(view.players) > 1:
        (house,) = view.voters
        who = "You're the house: your" if house == view.own.name else f"{house} is the house: that"
        texts.append(f"{who} computer alone makes the dice and could fix them.")
    if view.locked:
        texts.append("The table is locked: nobody can join until a voting player types `unlock`.")
    if match := view.match:
        texts.append(f"Hand {match.hand} of {match.hands}, stakes {match.stake:,}.")
        if totals := match.ending_totals:
            texts.append(f"The next {' or '.join(map(str, totals))} ends the match.")
    if view.minutes_left == 0:  # In a game without a board, every roll is a whole hand.
        call = "Last shooter! The game ends with this hand." if view.board else "Last roll!"
        texts.append(f"Time is up. {call}")
    return texts + [motion_text(motion, view) for motion in view.motions]


def seat_questions(view: TableView | LobbyView) -> list[str]:
    """Return a notice for each decision that phones are waiting for, with its commands."""
    hall = (
        f"All {PARTY_GUESTS_MAX} seats for phones are taken, and another phone is waiting: type "
        "`hall open` to let a whole hall in, or `hall decline`."
    )
    return [hall] * view.asks_for_hall + [
        f"{plural(each.keys, 'phone')} {'has' if each.keys == 1 else 'have'} joined "
        f"{address_text(each.address)}, and another is waiting: "
        f"type `address allow {each.address}` or `address decline {each.address}`."
        for each in view.addresses
        if each.is_asking
    ]


def approval_questions(view: TableView) -> list[str]:
    """Return the warning about unapproved computers, with the commands that approve them."""
    if names := [computer.name for computer in view.unapproved]:
        advice = "Type `approve`, or `leave table`."
        return [f"{unapproved_warning(names)} {Text('unapproved_bets')} {advice}"]
    # After a game, nothing else tells the player whom the next one would approve.
    return [
        f"{note} Playing on with `continue` or `new game` approves them."
        for note in view.next_game.notes
        if is_unapproved_warning(note) and str(note) not in view.next_game.text
    ]


def addresses_text(addresses: Sequence[AddressView]) -> str:
    """Return a line for each address that phones share, or that the player keeps out."""
    rows = [(each.address, each.state, some_names(each.names)) for each in addresses]
    return f"{align_columns(rows)}\n" if rows else "No phones share an address here.\n"


def motion_text(motion: MotionView, view: TableView) -> str:
    """Return a message with the approvals that a motion has so far.

    If the local player can still approve `motion`, the message includes the command for that.
    """
    match motion.kind:
        case "remove":
            goal = command = f"remove {view.players[motion.removes].name}"
        case "remove_guests":
            names = some_names(motion.names, motion.count)
            goal, command = f"remove the phones of {names}", f"agree {motion_code(motion)}"
        case "open_hall":
            goal, command = f"let more than {PARTY_GUESTS_MAX} phones in", "hall open"
        case _:
            goal, command = "end the game", "end game"
    names = join_names([view.players[slot].name for slot in motion.approvers])
    verb = "wants" if len(motion.approvers) == 1 else "want"
    text = f"{names} {verb} to {goal} ({len(motion.approvers)} of {motion.needed} approvals)"
    may_agree = view.own.votes and view.me not in (*motion.approvers, motion.removes)
    return f"{text}: type `{command}` to agree." if may_agree else f"{text}."


def removed_text(removers: Sequence[str]) -> str:
    """Return the sentence that tells the player who has removed them."""
    return f"{join_names(removers)} removed you from the group."


def waiting_text(waits_for: int, away: Sequence[str], elsewhere: Sequence[str] = ()) -> str:
    """Return the message that the table waits for `waits_for` more validators (PROTOCOL 5).

    This node has no link to the players in `away`. They may well be online, as after its restart.
    Those in `elsewhere` are linked, but not at this table.
    """
    needed = plural(waits_for, "more voting player")
    reasons = (
        f"{join_names(names)} {'is' if len(names) == 1 else 'are'} {state}"
        for names, state in ((away, "not connected"), (elsewhere, "no longer at this table"))
        if names
    )
    return f"Waiting for {needed}: {', and '.join(reasons)}."


def waiting_changes(before: TableView, after: TableView) -> list[str]:
    """Return the status messages to show when the table's view changes from `before` to `after`.

    Most concern problems that can hold up play: this node is not voting, its clock is wrong, the
    table has no quorum, or versions differ. The others offer another game or welcome a newly
    admitted player.
    """
    messages = []
    if after.no_vote_text != before.no_vote_text:
        messages.append(as_sentence(after.no_vote_text or "this node is voting again"))
    if after.clock_text != before.clock_text:
        messages.append(as_sentence(after.clock_text or "the computers' clocks agree again"))
    is_same = after.quorum_shortfall == before.quorum_shortfall and after.offline == before.offline
    if not (messages or is_same):
        # After `continue`, a player who seems offline may only have moved to the next game first.
        if after.quorum_shortfall and not (
            after.next_game.has_agreed or after.next_game.removed_by
        ):
            messages.append(waiting_text(after.quorum_shortfall, after.offline, after.elsewhere))
        elif before.quorum_shortfall and not after.quorum_shortfall:
            messages.append("Enough players are connected again. Play resumes.")
    if after.next_game.text not in {"", before.next_game.text}:
        messages.append(after.next_game.text)
    if after.version_text and after.version_text != before.version_text:
        messages.append(str(after.version_text))
    if after.offer_text != before.offer_text:
        messages.append(str(after.offer_text) or "The other game is no longer available.")
    if after.welcome_text and before.me < 0:
        messages.append(after.welcome_text)
    return messages


def sessions_text(view: TableView) -> str:
    """Return one line per open session, with a `*` next to the session that is displayed."""
    lines = [_session_text(session, view) for session in view.sessions]
    return "".join(f"  {line}\n" for line in lines or ["nobody is playing: type `sit`"])


def session_changes(before: TableView, after: TableView) -> list[str]:
    """Return a message for each session that was opened or ended between two views.

    A table's only session is not announced, because the terminal already displays it.
    """
    old = {session.session: session for session in before.sessions}
    new = {session.session: session for session in after.sessions}
    opened = [
        f"{after.players[new[session].opener].name} opened session {session}: `sit "
        f"{session}` to play, `game {session}` to watch."
        for session in new
        if session not in old and len(new) > 1
    ]
    return opened + [f"Session {session} has ended." for session in old if session not in new]


def _session_text(session: SessionView, view: TableView) -> str:
    players = some_names([view.players[player].name for player in session.seated]) or "nobody"
    marker = "*" if session.session == view.session else " "
    state = f"{session.layout:,} chips on the layout" if session.betting else "the dice are out"
    return f"{marker} session {session.session}: {players}; roll {session.rolls}, {state}"
