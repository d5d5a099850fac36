"""Parse the text commands of players and bots into operations, requests or things to display.

Bets are parsed by the game's rules. This module does no I/O; `node/terminal/execute.py` executes
the parsed commands.
"""

import difflib
from collections.abc import Sequence
from functools import lru_cache
from typing import TypeAlias

import msgspec
from msgspec.structs import replace

from consensus.encoding import digest
from node.control.requests import (
    APPROVED_KEYS_MAX,
    AgreeToLobby,
    ApproveComputers,
    DecideAddress,
    DecideHall,
    DecideRequest,
    GetInvite,
    JoinGroup,
    LeaveTable,
    LetBack,
    NextGame,
    RemovePlayer,
    ResetInvite,
    ServePhones,
    StartGame,
)
from node.game.operations import (
    STAY_READY,
    STOP_STAYING_READY,
    CreateSession,
    Finish,
    Leave,
    PassDice,
    Ready,
    Rebuy,
    Reduce,
    Roll,
    SetPaused,
    Sit,
    TakeDown,
    Working,
    place,
)
from node.game.parsing import example_command, parse_amount, tokenize
from node.game.receipts import Receipt, ReceiptCode, describe
from node.game.registry import game_named
from node.game.rules import Bet, BetKey, GameRules
from node.replica.membership import EndGame, RemoveGuests, SetLocked
from node.replica.mempool import AnyOperation
from node.replica.names import name_key, normalize_name
from node.texts import as_clause, join_names
from node.views.lobby import AddressState, JoinRequestView, LobbyView
from node.views.next_game import next_game_text
from node.views.table import MotionView, PayoutView, TableView

LINE_CHARS_MAX = 200
ID_CHARS = 6
"""The number of characters of a join request's id that a player types to choose it.

That is needed only if several requests have the same name.
"""
MOTION_CODE_BYTES = 6
"""The size of the code that names a motion. Another motion with the same code is hard to find."""
_ADDRESS_STATES: dict[str, AddressState] = {
    "allow": "allowed", "decline": "declined", "remove": "blocked", "unblock": "limited",
}  # fmt: skip
SUGGESTION_CUTOFF = 0.7
"""Minimum `difflib` similarity for a "did you mean" hint: allows one typo, but not two."""
COMMAND_NAMES = (
    "roll", "ready", "down", "off", "on", "default", "decline", "sit", "leave", "table", "quit",
    "help", "games", "players", "open", "finish", "game", "admit", "remove", "lock", "unlock",
    "end", "same", "rebuy", "pause", "resume", "continue", "start", "new", "standings",
    "restore", "guests", "invite", "hall", "address", "agree", "accept", "approve",
)  # fmt: skip
_TERMINAL_WORDS = frozenset((
    "table", "quit", "help", "games", "players", "game", "admit", "remove", "continue", "start",
    "new", "standings", "restore", "guests", "invite", "hall", "address", "accept", "let",
    "approve",
))  # fmt: skip
"""The first words of commands that neither play nor vote, and which `node.api` therefore lacks."""
QUIT_WORDS = frozenset(("quit", "exit", "q"))
_FILLER_WORDS = frozenset(
    ("all", "everything", "me", "them", "it", "im", "i'm", "my", "the", "bets")
)
"""Filler words. A phrase that consists only of these refers to all of the player's bets."""
_DICE_WORDS = frozenset(("the", "dice", "em", "'em", "them", "bones"))


class Play(msgspec.Struct, frozen=True):
    """Command that submits operations together, in order.

    Attributes:
        operations: The operations to submit.
        shows: The session to display once they have succeeded, if any.
        note: Explains any part of the input that was skipped.
    """

    operations: tuple[AnyOperation, ...]
    shows: int | None = None
    note: str = ""


class Refused(msgspec.Struct, frozen=True):
    """A line that cannot be carried out. `text` tells the player why."""

    text: str


class Redraw(msgspec.Struct, frozen=True):
    """Command that redraws the table."""


class WatchSession(msgspec.Struct, frozen=True):
    """Command that switches the display to another session at the table."""

    session: int


class ListPlayers(msgspec.Struct, frozen=True):
    """Command that lists all players at the table."""


class ListAddresses(msgspec.Struct, frozen=True):
    """Command that lists the addresses that phones share."""


class ListSessions(msgspec.Struct, frozen=True):
    """Command that lists the open sessions."""


class ShowQrCode(msgspec.Struct, frozen=True):
    """Command that prints the invite as a QR code."""


class ShowStandings(msgspec.Struct, frozen=True):
    """Command that prints the standings of this game and of its group."""


class Quit(msgspec.Struct, frozen=True):
    """Command that exits the terminal, and leaves the table if the node runs in this process."""


class Help(msgspec.Struct, frozen=True):
    """Command that prints the list of commands, or the help for one `topic`."""

    topic: str = ""


RequestCommand: TypeAlias = (
    GetInvite | ResetInvite | ShowQrCode | LetBack | DecideRequest | StartGame | AgreeToLobby
    | NextGame | DecideHall | DecideAddress | ListAddresses | ApproveComputers | JoinGroup
)  # fmt: skip
"""A command that is one request to the node, and whose answer needs no view of a table."""
RemoteCommand: TypeAlias = (
    RequestCommand | Play | ServePhones | RemovePlayer | LeaveTable | ListPlayers | ShowStandings
)
"""A command that waits for a reply from the node."""
Command: TypeAlias = RemoteCommand | Refused | Redraw | WatchSession | ListSessions | Help | Quit


def parse_lobby_line(line: str, lobby: LobbyView | None) -> RequestCommand | Help | Refused:
    """Parse one line of player input before the game has started.

    `lobby` is the lobby as the player last saw it, or None if the node has not reached one.
    """
    if len(line) > LINE_CHARS_MAX:
        return _too_long()
    if line.lower().split() == ["join"]:
        return JoinGroup()
    if lobby is None:
        return Refused(lobby_help(None))
    words, shown, is_host = line.lower().split(), lobby.agreement.shown, bool(lobby.invite)
    match words:
        case ["help" | "?", *_]:
            return Help()
        case ["start"] if is_host:
            return StartGame(shown)
        case ["start", "without", *name] if is_host and name:
            return StartGame(shown, (" ".join(name),))
        case ["admit", *name] if is_host:
            return _parse_admit(" ".join(name), lobby.requests)
        case ["ready"] if not is_host:
            return AgreeToLobby(shown)
        case _:
            return _parse_invitation(words) or Refused(lobby_help(lobby))


def lobby_help(lobby: LobbyView | None) -> str:
    """Return a clause that lists the commands in a lobby. None means that there is none yet."""
    if lobby is None:
        return "you are not at the table yet: wait, or press Ctrl-C to quit"
    own = (
        "`start`, `start without NAME`, `admit NAME`, `hall open`, `address`"
        if lobby.invite
        else "`ready`"
    )
    return f"the table has not started yet: type {own}, `invite`, `invite reset` or `let back NAME`"


def _too_long() -> Refused:
    return Refused(f"that line is longer than the limit of {LINE_CHARS_MAX} characters")


def not_playable(line: str) -> Refused:
    """Return the refusal of a command that only a terminal has."""
    return Refused(f"{line!r} is neither a bet nor a command that plays or votes")


def parse_line(
    line: str, view: TableView, rules: GameRules, *, is_terminal: bool = True
) -> Command:
    """Parse one line of player input, given the current state of the table.

    Without `is_terminal`, a refusal suggests only bets and commands that play or vote.
    """
    if len(line) > LINE_CHARS_MAX:
        return _too_long()
    rules = view.current_rules(rules)
    if view.session >= 0 and view.own.seated and _is_plain_bet(line.lower().split(), rules):
        return _parse_bet(tokenize(line), view, rules, is_terminal=is_terminal)
    return _parse_command(line, view, rules, is_terminal=is_terminal)


def _parse_command(line: str, view: TableView, rules: GameRules, *, is_terminal: bool) -> Command:
    words = line.lower().split()
    if not (is_terminal or _TERMINAL_WORDS.isdisjoint(words[:1])):
        return not_playable(line)
    if words[:1] == ["agree"]:
        return _parse_agreement(" ".join(words[1:]), view, is_terminal=is_terminal)
    if request := _parse_next_game(words, view) or _parse_group_command(words, view):
        return request
    if words[:1] not in (["help"], ["?"]):
        words = _verb_first(tokenize(line))
    match words:
        case [] | ["table"]:
            return Redraw()
        case [word] if word in QUIT_WORDS:
            return Quit()
        case ["help" | "?", *topic]:
            return Help(" ".join(topic))
        case ["games"]:
            return ListSessions()
        case ["players"]:
            return ListPlayers()
        case ["standings"]:
            return ShowStandings()
        case ["open"]:
            return Play((CreateSession(game_named(rules.name).number),))
        case ["sit" | "game" | "finish" as word, number]:
            return _parse_session_command(word, number, view)
        case ["lock" | "unlock" as word]:
            return Play((SetLocked(int(word == "lock")),))
        case ["end", "game"] | ["end", "the", "game"]:
            return Play((EndGame(),))
        case ["end", *_]:
            return Refused("type `end game` to ask the voting players to end the game")
        case ["rebuy"]:
            return Play((Rebuy(),))
        case ["pause" | "resume" as word]:
            return Play((SetPaused(int(word == "pause")),))
        case ["sit"]:
            return _sit(view)
        case [word, *_] if view.session < 0 or not view.own.seated:
            return Refused(f"{word!r} needs a seat: type `sit` first")
        case ["leave"]:
            return Play((Leave(view.session),))
        case ["ready"]:
            return Play((Ready(view.session),))
        case ["ready", "always" | "manually" as word]:
            stay = STAY_READY if word == "always" else STOP_STAYING_READY
            return Play((Ready(view.session, stay),))
        case ["roll"]:
            return Play((Roll(view.session),))
        case ["decline"]:
            return Play((PassDice(view.session),))
        case ["down", *name]:
            return _take_down(name, view, rules)
        case ["take", amount, "off", *name]:
            return _take_off(amount, name, view, rules)
        case ["on" | "off" | "default" as word, *name]:
            return _call_bets(word, name, view, rules)
        case ["same", "bet"]:
            return _same_bet(view, rules)
        case [word, *_] if word in COMMAND_NAMES:
            advice = f": type `help {word}` to see how to use it" if is_terminal else ""
            return Refused(f"can't understand {' '.join(words)!r}{advice}")
        case _:
            return _parse_bet(words, view, rules, is_terminal=is_terminal)


def _is_plain_bet(words: Sequence[str], rules: GameRules) -> bool:
    """Return True for a bet's name and an amount. A package may name a bet like a command."""
    return " ".join(words[:-1]) in _bet_names(rules) and parse_amount(words[-1]) is not None


@lru_cache(maxsize=16)
def _bet_names(rules: GameRules) -> frozenset[str]:
    return frozenset(map(rules.bet_name, rules.bet_keys))


def refusal_text(
    receipts: Sequence[Receipt], view: TableView, rules: GameRules, note: str = ""
) -> str:
    """Return the distinct reasons for the refusals among `receipts`, followed by `note`."""
    reasons = []
    for receipt in receipts:
        reason = describe(receipt, rules) if receipt.code else ""
        if receipt.code == ReceiptCode.NOT_SHOOTER:
            (player,) = receipt.values
            reason = reason.replace(f"player {player:,}", view.players[player].name)
        reasons.append(reason)
    return "; ".join(dict.fromkeys(filter(None, (*reasons, note))))


def _parse_next_game(words: Sequence[str], view: TableView) -> NextGame | Refused | None:
    """Parse a command about the next game. Return None for any other command."""
    shown, without = view.next_game.shown, view.next_game.without
    harmless_offer = "" if view.next_game.offer_ends_game else view.next_game.offer
    match words:
        case ["continue"] if view.next_game.is_roll_held and view.offer is None:
            return Refused(next_game_text(view.next_game, view.own.name))
        case ["continue"]:
            return NextGame(offer=harmless_offer, shown=shown, without=without)
        case ["accept"] if not view.next_game.offer and view.offer is None:
            return Refused(
                "nobody is proposing a game: type `continue` or `new game` to propose one"
            )
        case ["accept"]:
            return NextGame(offer=view.next_game.offer, shown=shown, without=without)
        case ["cancel"]:
            return NextGame(action="cancel")
        case ["start"]:
            return NextGame(action="start", shown=shown, without=view.next_game.waiting_for)
        case ["start", "without", *name] if name:
            gone = {*view.next_game.absent} - {*view.next_game.computers}
            is_gone = name_key(normalize_name(" ".join(name))) in map(name_key, gone)
            start = NextGame("start", shown, without=() if is_gone else (" ".join(name),))
            if view.next_game.has_agreed:
                return start
            return replace(start, action="continue", offer=harmless_offer)
        case ["new", "game", *options]:
            choices = {word for word in options if "=" not in word} - {"stacks"}
            if choices not in (set(), {"keep"}, {"fresh"}):
                return Refused(
                    "type `new game` for fresh stacks or `new game keep`, followed by any rules "
                    "to change, such as buy_in=500"
                )
            rules = tuple(word for word in options if "=" in word)
            return NextGame("new", shown, without, keep_stacks="keep" in choices, rules=rules)
        case _:
            return None


def _parse_group_command(words: Sequence[str], view: TableView) -> RemoteCommand | Refused | None:
    """Parse a command that changes who plays at the table. Return None for any other."""
    match words:
        case ["guests", "on" | "off" as choice]:
            return ServePhones(choice == "on")
        case ["guests", *_]:
            return Refused("type `guests off` to stop serving phones, or `guests on` to undo that")
        case ["admit" | "restore" as word, *name]:
            return _parse_approval(" ".join(name), view, restores=word == "restore")
        case ["approve"] if view.unapproved:
            return ApproveComputers(tuple(each.key for each in view.unapproved[:APPROVED_KEYS_MAX]))
        case ["approve"]:
            return Refused("no computer at this table is waiting for your approval")
        case ["approve", *_]:
            return Refused("type `approve` for all computers at the table, or `admit NAME`")
        case ["remove"]:
            return Refused("add a player's name, as in `remove NAME`")
        case ["remove", *name]:
            return RemovePlayer(" ".join(name))
        case ["leave", "table"]:
            return LeaveTable()
        case _:
            return _parse_invitation(words)


def motion_code(motion: MotionView) -> str:
    """Return the code with which a player agrees to a motion to remove several phones."""
    return digest("motion", motion.guests.encode())[:MOTION_CODE_BYTES].hex()


def _parse_agreement(code: str, view: TableView, *, is_terminal: bool) -> Play | Refused:
    for motion in view.motions:
        if motion.kind == "remove_guests" and motion_code(motion) == code:
            return Play((RemoveGuests(bytes.fromhex(motion.guests)),))
    advice = ": `table` shows the open votes" if is_terminal else ""
    return Refused(f"no open vote has the code {code!r}{advice}")


def _parse_invitation(words: Sequence[str]) -> RequestCommand | Refused | None:
    """Parse the commands on who may join that also work in a lobby. Return None for any other."""
    match words:
        case ["hall", "open" | "decline" as word]:
            return DecideHall("approve" if word == "open" else "decline")
        case ["hall", *_]:
            return Refused("type `hall open` to seat a whole hall of phones, or `hall decline`")
        case ["address" | "addresses"]:
            return ListAddresses()
        case ["address", word, address] if word in _ADDRESS_STATES:
            return DecideAddress(address, _ADDRESS_STATES[word])
        case ["address", *_]:
            return Refused(
                "type `address allow`, `decline`, `remove` or `unblock`, and the address"
            )
        case ["invite"]:
            return GetInvite()
        case ["invite", "reset"]:
            return ResetInvite()
        case ["invite", "qr"]:
            return ShowQrCode()
        case ["invite", *_]:
            return Refused("type `invite`, `invite qr` or `invite reset`")
        case ["let"] | ["let", "back"]:
            return Refused("add a player's name, as in `let back NAME`")
        case ["let", "back", *name]:
            return LetBack(" ".join(name))
        case _:
            return None


def _verb_first(words: list[str]) -> list[str]:
    """Normalize a phrase so that the command comes first: `take the 6 down` -> `down the 6`."""
    match words:
        case ["take" | "bring" | "pull", "down", *name] | [
            "take" | "bring" | "pull",
            *name,
            "down",
        ]:
            return ["down", *name]
        case ["take" | "pull", amount, "chip" | "chips", "off" | "from", *name] | [
            "take" | "pull",
            amount,
            "off" | "from",
            *name,
        ] if name and _count_numbers([amount]):
            return ["take", amount, "off", *(word for word in name if word != "of")]
        case ["turn" | "call" | "take", ("off" | "on") as call, *name]:
            return [call, *name]
        case ["turn" | "call" | "take", *name, ("off" | "on") as call]:
            return [call, *name]
        case [*name, "not", "working"]:
            return ["off", *name]
        case [*name, "working"]:
            return ["on", *name]
        case [*name, ("off" | "on") as call] if name:
            return [call, *name]
        case ["roll" | "throw" | "shoot", *rest] if _DICE_WORDS.issuperset(rest):
            return ["roll"]
        case ["pass", "dice"] | ["pass", "the", "dice"]:
            return ["decline"]
        case ["same"] | ["again"] | ["same", "again" | "bets"] | ["same", "bet", "again"]:
            return ["same", "bet"]
        case _:
            return words


def _parse_approval(
    name: str, view: TableView, *, restores: bool
) -> DecideRequest | ApproveComputers | Refused:
    """Parse a command that approves `name`'s request to join the running table.

    Returns a message if the game is over or that player is already at the table, and otherwise the
    result of `_parse_admit`. With `restores`, the request must be to take over an existing seat.
    If the others have admitted that computer first, the command still approves it.
    """
    if view.ended:
        return Refused("the game is over: whoever is waiting can join the next one")
    key = name_key(normalize_name(name))
    is_asking = any(name_key(request.name) == key for request in view.join_requests)
    if not (is_asking or restores):
        if keys := tuple(each.key for each in view.unapproved if name_key(each.name) == key):
            return ApproveComputers(keys)
        for player in view.players:
            if name_key(player.name) == key and not player.removed:
                return Refused(f"{player.name} is already at the table")
    return _parse_admit(name, view.join_requests, restores=restores)


def _parse_admit(
    name: str, requests: Sequence[JoinRequestView], *, restores: bool = False
) -> DecideRequest | Refused:
    """Return the command that approves one of `requests`, or an error message for the player.

    `name` is the applicant's name, or the start of the request's id if several applicants use one
    name. With `restores`, only requests to take over an existing seat match; otherwise only
    requests to join do.
    """
    key = name_key(normalize_name(name))
    named = [request for request in requests if request.id[:ID_CHARS] == name.lower()]
    named = named or [request for request in requests if name_key(request.name) == key]
    matches = [request for request in named if bool(request.replaces) == restores]
    if len(matches) > 1:
        command = "restore" if restores else "admit"
        choices = (f"`{command} {r.id[:ID_CHARS]}` for {_applicant_text(r)}" for r in matches)
        return Refused(f"{len(matches)} devices ask as {name}: type {', or '.join(choices)}")
    if matches:
        return DecideRequest(matches[0].id, "approve")
    if restores:
        return Refused(
            f"nobody is asking for the seat of {name!r}: the guest asks on the page under that name"
        )
    if named:
        return Refused(join_request_text(named[0], named[0].stack))
    if not requests:
        return Refused("nobody is waiting to join: send them the invite")
    waiting = join_names([request.name for request in requests])
    return Refused(f"{name!r} has not asked to join; waiting: {waiting}")


def join_request_text(request: JoinRequestView, buy_in: int) -> str:
    """Return the notice for a request to join, with the command that approves it."""
    progress = f" ({request.approvals} of {request.needed} approvals)" if request.needed > 1 else ""
    if request.replaces:
        name = request.name
        advice = "you approved" if request.approved else f"if it is {name}, type `restore {name}`"
        return f"Someone asks for {name}'s seat and chips{progress}: {advice}."
    if request.stack != buy_in:
        progress = f" with {request.stack:,} chips{progress}"
    if request.approved:
        return f"{request.name} wants to join{progress}: you approved."
    if request.uninvited:
        progress += " without an invite"
    note = f", {request.note}," if request.note else ""
    device = "phone" if request.guest else "computer"
    return (
        f"{request.name}{note} wants to join on a {device}{progress}: type `admit {request.name}`."
    )


def _applicant_text(request: JoinRequestView) -> str:
    """Return a phrase that distinguishes a join request from others with the same name."""
    facts = (
        f"the {'phone' if request.guest else 'computer'} with {request.stack:,} chips",
        "without an invite" * request.uninvited,
        "that you have approved" * request.approved,
    )
    return " ".join(filter(None, facts))


def _parse_bet(
    words: Sequence[str], view: TableView, rules: GameRules, *, is_terminal: bool
) -> Command:
    parsed = rules.parse_bet(words, view.board, view.own_bets)
    if isinstance(parsed, str):
        is_unknown = parsed.endswith(" is not a bet")
        advice = "; `help bets` lists them" if is_terminal and is_unknown else ""
        commands = [name for name in COMMAND_NAMES if is_terminal or name not in _TERMINAL_WORDS]
        return Refused(parsed + advice + _hint(parsed, words, view, rules, commands))
    return Play((place(view.session, parsed),))


def _hint(
    error: str, words: Sequence[str], view: TableView, rules: GameRules, commands: Sequence[str]
) -> str:
    """Return a "did you mean" or example suffix for an unknown-bet error, else ""."""
    vocabulary = [*(form.split()[0] for form, _ in rules.bet_help), *commands]
    unknown_word = next((word for word in words if error == f"{word!r} is not a bet"), None)
    if unknown_word is None or unknown_word in vocabulary:
        return ""
    board, bets = view.board, view.own_bets
    for suggestion in difflib.get_close_matches(unknown_word, vocabulary, 1, SUGGESTION_CUTOFF):
        if suggestion in commands:
            return f". Did you mean `{suggestion}`?"
        corrected = [suggestion if word == unknown_word else word for word in words]
        parsed = rules.parse_bet(corrected, board, bets)
        if isinstance(parsed, str):
            example = example_command(rules, board, bets, suggestion)
            advice = f"`{example}`?" if example else f"{suggestion!r}? {parsed}"
            return f". Did you mean {advice}"
        refusals = [rules.check_bet(board, bets, key, chips) for key, chips in parsed]
        for refusal in filter(None, refusals):
            return f". Did you mean {suggestion!r}? {as_clause(rules.describe(refusal))}"
        return f". Did you mean `{' '.join(corrected)}`?"
    example = example_command(rules, board, bets)
    return f". You could type `{example}`" if example else ""


def _same_bet(view: TableView, rules: GameRules) -> Command:
    """Return a command that places again the player's bets that were decided most recently."""
    board, bets = view.board, dict(view.own_bets)
    decided: list[PayoutView] = []
    for roll in view.recent_rolls:
        mine = [paid for paid in roll.payouts if paid.player == view.me and not paid.moved_to]
        decided = mine or decided
    if not decided:
        return Refused("nothing to repeat: none of your bets was decided in the last rolls")
    repeated: list[tuple[BetKey, int]] = []
    skipped: list[str] = []
    for paid in decided:
        chips = str(paid.stake)
        parsed = rules.parse_bet([*paid.name.split(), chips], board, bets)
        # A bet that had traveled to its number starts over, as a new come bet does.
        if isinstance(parsed, str):
            parsed = rules.parse_bet([paid.name.split()[0], chips], board, bets)
        for key, stake in () if isinstance(parsed, str) else parsed:
            existing = bets.get(key)
            extra = stake - (existing.stake if existing else 0)
            if extra <= 0:
                continue
            if refusal := rules.check_bet(board, bets, key, extra):
                skipped.append(as_clause(rules.describe(refusal)))
                continue
            bets[key] = Bet(stake, 0)
            repeated.append((key, extra))
    note = "; ".join(dict.fromkeys(skipped))
    if not repeated:
        return Refused(note or "those bets are already up")
    return Play((place(view.session, repeated),), note=note and f"skipped: {note}")


def _sit(view: TableView) -> Command:
    if view.own.seated:
        return Refused("you already have a seat")
    return Play((Sit(max(0, view.session)),))


def _parse_session_command(word: str, number: str, view: TableView) -> Command:
    """Parse `sit N`, `game N` or `finish N`, where N must be the number of an open session."""
    sessions = {str(session.session): session for session in view.sessions}
    session = sessions.get(number)
    if session is None:
        return Refused(
            f"there is no session {number!r}; open sessions: {', '.join(sessions) or 'none'}"
        )
    if word == "game":
        return WatchSession(session.session)
    if word == "finish":
        return Play((Finish(session.session),))
    if view.me in session.seated:
        return WatchSession(session.session)
    return Play((Sit(session.session),), shows=session.session)


def _match_bets(name: Sequence[str], view: TableView, rules: GameRules) -> Sequence[BetKey]:
    """Return the player's bets that a phrase refers to; all of them if it names none."""
    bets = view.own_bets
    for key in bets:
        if rules.bet_name(key) == " ".join(name):
            return (key,)
    rest = [word for word in name if word not in _FILLER_WORDS]
    if not rest:
        return tuple(bets)
    matches = rules.match_bets(rest, bets)
    if not matches and "and" in rest:
        position = rest.index("and")
        first, second = (
            _match_bets(part, view, rules) for part in (rest[:position], rest[position + 1 :])
        )
        matches = (*first, *second) if first and second else ()
    return matches


def _no_such_bet(words: Sequence[str], view: TableView) -> Refused:
    names = ", ".join(bet.name for bet in view.own.bets)
    if not names:
        return Refused("you have no bets up")
    return Refused(f"you have no bet {' '.join(words)!r}; your bets: {names}")


def _take_down(words: Sequence[str], view: TableView, rules: GameRules) -> Command:
    """Parse `down`: remove all bets or the named ones, or reduce one by a trailing amount."""
    board, bets = view.board, view.own_bets
    keys = _match_bets(words, view, rules)
    terms = [word for word in words if word not in _FILLER_WORDS]
    if len(terms) > 1 and terms[-2] not in {"and", "&"} and not "".join(terms).isdigit():
        reduced = _match_bets(terms[:-1], view, rules)
        if len(reduced) == 1 and _count_numbers(
            rules.bet_name(reduced[0]).split()
        ) < _count_numbers(words):
            return _reduce(reduced[0], words[-1], view, rules)
    if not keys:
        return _no_such_bet(words, view)
    refusals = {key: rules.check_reduce(board, bets, key, bets[key].stake) for key in keys}
    note = "; ".join(as_clause(rules.describe(refusal)) for refusal in refusals.values() if refusal)
    removable = [key for key in keys if refusals[key] is None]
    dependents = [other for key in removable for other in rules.dependents(bets, key)]
    operations = tuple(TakeDown(view.session, *key) for key in removable if key not in dependents)
    return Play(operations, note=note) if operations else Refused(note)


def _take_off(amount: str, name: Sequence[str], view: TableView, rules: GameRules) -> Command:
    """Parse `take 6 off the 8`, which reduces exactly one bet."""
    keys = _match_bets(name, view, rules)
    if not keys:
        return _no_such_bet(name, view)
    if len(keys) > 1:
        return Refused(f"name one bet, as in `take {amount} off {rules.bet_name(keys[0])}`")
    return _reduce(keys[0], amount, view, rules)


def _count_numbers(words: Sequence[str]) -> int:
    """Count the words that contain a digit, whether or not they are valid numbers."""
    return sum(any(letter.isdigit() for letter in word) for word in words)


def _reduce(key: BetKey, text: str, view: TableView, rules: GameRules) -> Command:
    chips, stake = parse_amount(text), view.own_bets[key].stake
    if chips is None or not 1 <= chips <= stake:
        name = rules.bet_name(key)
        return Refused(f"{text!r} is not an amount from 1 to {stake}, your bet on {name}")
    return Play((Reduce(view.session, *key, chips),))


def _call_bets(word: str, name: Sequence[str], view: TableView, rules: GameRules) -> Command:
    """Parse a command that turns the player's bets on or off, or back to their default.

    `word` is `on`, `off` or `default`. `name` holds the words that select the bets; if it is empty,
    all bets are selected. Bets for which the rules refuse the change are skipped.
    """
    working = {"default": 0, "on": 1, "off": 2}[word]
    is_all = _FILLER_WORDS.issuperset(name)  # Here, `all` never means the bet of that name.
    keys = tuple(view.own_bets) if is_all else _match_bets(name, view, rules)
    if not keys:
        return _no_such_bet(name, view)
    refusals = {key: rules.check_working(view.board, view.own_bets, key, working) for key in keys}
    callable_keys = [key for key in keys if refusals[key] is None]
    if not callable_keys:
        reasons = map(rules.describe, filter(None, refusals.values()))
        return Refused("; ".join(map(as_clause, reasons)))
    return Play(tuple(Working(view.session, *key, working) for key in callable_keys))
