"""Render the table, its changes and the command help as terminal text.

This module does no I/O; `node/terminal/play.py` prints the results.
"""

import re
from collections.abc import Sequence

from node.control.commands import join_request_text
from node.errors import OperatorError
from node.game.parsing import tokenize
from node.game.rules import GameRules
from node.replica.membership import conviction_text
from node.terminal.status_text import (
    GAME_OVER,
    MATCH_OVER,
    QUIT_DETACHES,
    approval_questions,
    removed_text,
    seat_questions,
    session_changes,
    table_notices,
    waiting_changes,
    waiting_text,
)
from node.texts import Text, join_names, some_names
from node.views.columns import isolate_names, max_width, pad, text_width, wrap
from node.views.crowd import RAIL_PLAYERS, Ranking
from node.views.diagnosis import pause_text
from node.views.restored import bets_in_play, replaced_slots
from node.views.table import BetView, PayoutView, PlayerView, RollView, TableView
from node.views.wording import as_sentence, fault_tolerance_text, roll_text, signed

WIDTH = 78
"""Maximum width of the rendered table, in columns."""
TEXT_WIDTH_MIN = 22
"""Minimum width of a text next to its label. With less room, the text goes below the label."""
_NBSP = "\xa0"
"""Non-breaking space, which keeps words together during wrapping and is replaced afterwards."""
PLAYER_ROW_WIDTH = 18
"""Width of a player's row without the name, chips and bets: markers, state and spacing."""
BETS_IN_HELP_MAX = 10
"""`help` also explains the bets of a game that has no more kinds than this."""
BOARD_WIDTH = 12
"""Width to which each label, such as the point, is padded in the line that shows the board."""
COMMAND_HELP = (
    ("roll", "start the roll when you're the shooter"),
    ("ready", "tell the shooter that you're done betting"),
    ("down [BET [CHIPS]]", "take down bets, or part of one: `take 6 off the 8`"),
    ("off BET, on BET", "turn a bet (or `all`) off or on; `default BET` resets"),
    ("same bet", "repeat your last bets"),
    ("rebuy", "top your chips up to the buy-in, if the table allows"),
    ("decline", "let the next player shoot, when allowed"),
    ("pause, resume", "stop or restart the rolls for everyone"),
    ("sit, leave", "take a seat, or give it up; see also `help leave`"),
    ("games, players", "list the open sessions, or the players"),
    ("standings", "show who is winning, in this game and in all games"),
    ("open, finish N", "open another session, or end an empty one"),
    ("sit N, game N", "take a seat in session N, or just watch it"),
    ("invite, admit NAME", "print the invite, or let in a player who asked to join"),
    ("remove NAME", "remove a player from this game and from later ones"),
    ("guests on|off", "serve phones, or stop"),
    ("lock, unlock", "stop letting new players in, or start again"),
    ("end game", "vote to end the game for everyone"),
    ("continue, new game", "play on after a game has stopped, or start afresh"),
    ("table", "show the table again (or just press Enter)"),
)
DETAILED_HELP = (
    ("ready always", "stay ready for every roll; `ready manually` ends that"),
    ("approve", "approve the computers that others have let in, so that you can bet"),
    ("hall open", "vote to seat more than 64 phones; `hall decline` says no"),
    ("address", "list the addresses that several phones share"),
    ("address allow ADDRESS", "let more phones in from there; `address decline` says no"),
    ("address remove ADDRESS", "remove its phones, and keep it out until `address unblock`"),
    ("agree CODE", "join another player's vote to remove several phones"),
    ("let back NAME", "let a removed player ask to join again"),
    ("leave table", "leave the game, and stop your node"),
    ("invite qr", "show the invite as a QR code"),
    ("invite reset", "replace the invite and the QR code"),
    ("start without NAME", "start the next game without waiting for a player"),
    ("accept", "agree to a proposed game, even if that ends this one"),
    ("cancel", "take back your `continue`, or decline to rejoin the others"),
    ("restore NAME", "give a guest's seat to their new browser"),
    ("new game keep", "keep everyone's stack instead of starting with the buy-in"),
    ("new game NAME=VALUE", "also change game, buy_in, bank or any table rule"),
    ("start", "begin the next game without those who have not agreed"),
)
"""Entries that only `help NAME` shows, so that the list of commands fits on one screen."""
MINUTES_ANNOUNCED = (30, 10, 5, 1)


def render_table(view: TableView, pending: Sequence[str] = (), width: int = WIDTH) -> str:
    """Render the table as lines of at most `width` columns.

    `pending` lists the player's commands that are not finalized yet; everything else shown is
    final.
    """
    members = sum(not player.removed for player in view.players)
    tolerance = fault_tolerance_text(members, view.tolerated, len(view.voters))
    notices = [] if view.ended or view.me < 0 else [tolerance]
    notices += member_notices(view)
    notices += filter(None, (turn_text(view), view.next_game.text))
    parts = [*_header(view, width), *_board(view, width), "", *_players(view, width)]
    parts += _rolls(view, width)
    if pending:
        parts += _wrap_labeled("  pending  ", " · ".join(pending), width)
    for text in notices:
        parts += _wrap_labeled("  ", text, width)
    return "\n".join(line.rstrip() for line in parts) + "\n"


def member_notices(view: TableView) -> list[str]:
    """Return notices about players who do not vote, cheated, are absent or want to join."""
    warnings = str(view.dice_text), view.no_vote_text, view.clock_text
    texts = [as_sentence(text) for text in warnings if text]
    texts += filter(None, (str(view.version_text), str(view.offer_text), view.welcome_text))
    if view.ended:
        return [*texts, *approval_questions(view)]
    active = [player for player in view.players if not player.removed]
    replaced = replaced_slots(view.players)
    for names, predicates in (
        ([p.name for p in active if p.seated and not (p.votes or p.wants_vote or p.cheated)],
         ("is playing without voting", "are playing without voting")),
        ([p.name for p in active if p.wants_vote and not (p.votes or p.inactive)],
         ("is waiting to vote", "are waiting to vote")),
        ([p.name for slot, p in enumerate(view.players) if p.removed and slot not in replaced],
         ("was removed", "were removed")),
    ):  # fmt: skip
        if names == [view.own.name]:
            texts.append(f"You {predicates[1]}.")
        elif names:
            texts.append(f"{some_names(names)} {predicates[len(names) > 1]}.")
    return [*texts, *member_warnings(view), *member_questions(view), *table_notices(view)]


def member_warnings(view: TableView) -> list[str]:
    """Return the notices about members that cheat or are lost."""
    texts = [
        f"{conviction_text(player.name, player.offence, votes=player.votes)}."
        for player in view.players
        if player.cheated
    ]
    texts += [
        f"The table has lost contact with {player.name}'s node."
        for slot, player in enumerate(view.players)
        if (player.votes or player.wants_vote) and player.inactive and slot != view.me
    ]
    return texts


def member_questions(view: TableView) -> list[str]:
    """Return the questions about those who wait to join, or for a seat."""
    texts = [join_request_text(request, view.buy_in) for request in view.join_requests]
    return [*approval_questions(view), *texts, *seat_questions(view)]


def _no_seat_text(view: TableView) -> str:
    if view.next_game.is_seating:
        return "Taking your seat..."
    if view.session < 0:
        return "Nobody is playing yet: type `sit` to begin."
    return "You're watching: type `sit` to take a seat."


def turn_text(view: TableView) -> str:
    """Return the prompt that tells the local player whose turn it is and what to do next."""
    if view.me < 0:
        return "You're not at the table yet: your node is catching up."
    if view.own.removed:
        return "You have been removed from the table."
    if removers := view.next_game.removed_by:
        return removed_text(removers)
    if view.ended:
        advice = MATCH_OVER if view.match and view.match.is_over else GAME_OVER
        return f"{advice} {Text('next_game_unlocked')}" if view.locked else advice
    if view.quorum_shortfall and (view.offer or view.next_game.is_over):
        return "Play at this table has stopped."
    if view.quorum_shortfall:
        return waiting_text(view.quorum_shortfall, view.offline, view.elsewhere)
    if view.paused and (view.betting or view.session < 0):
        return as_sentence(pause_text("you" if view.paused_by == view.own.name else view.paused_by))
    if view.early_roll is not None and view.early_roll.outcome_name:
        return f"No more bets: the roll is {view.early_roll.outcome_name}."
    if view.early_roll is not None:
        dice = view.early_roll.dice
        return f"No more bets: the dice show {join_names([*map(str, dice)])}, total {sum(dice)}."
    if view.session < 0 or not view.own.seated:
        return _no_seat_text(view)
    if not view.betting:
        return "No more bets: the dice are out."
    if not (view.own.stack or view.own.bets):
        if not view.own.rebuy:
            return "You're out of chips, and you can't rebuy in this game."
        return f"You're out of chips: type `rebuy` for {view.own.rebuy:,} more."
    if view.unapproved and not (view.shooter == view.me and view.own.bets):
        return "You can make no new bet until you type `approve`."
    if view.shooter < 0:
        return f"No shooter yet: the shooter needs {view.shooter_requirement}."
    return _quick_roll_text(view) if view.is_quick else _betting_text(view)


def _quick_roll_text(view: TableView) -> str:
    if view.shooter == view.me:
        return "You're the shooter. Type `roll` in a few seconds, or the dice roll by themselves."
    return f"{view.players[view.shooter].name} rolls again in a few seconds. You can still bet."


def _betting_text(view: TableView) -> str:
    not_ready = [
        player.name
        for index, player in enumerate(view.players)
        if player.is_awaited and index != view.shooter
    ]
    if view.shooter_tentative and not view.own.sits_out:
        if view.shooter == view.me and view.may_shoot:
            return (
                "You're the shooter, unless a player ahead of you bets too. Type `roll` "
                f"when betting is done. Not ready: {some_names(not_ready)}."
            )
        if not view.own.is_awaited:
            return f"You're ready. Not ready: {some_names(not_ready)}."
        return (
            f"The next player with {view.shooter_requirement} shoots. "
            "Place your bets, then type `ready`."
        )
    if view.shooter == view.me:
        if not_ready:
            return (
                "You're the shooter. Type `roll` when betting is done. Not ready: "
                f"{some_names(not_ready)}."
            )
        can_roll = (view.layout or view.due_ms) if view.match else view.own.bets
        if not can_roll:
            return "Place a bet, then type `roll`."
        if not view.may_shoot:
            return f"You're the shooter, but you need {view.shooter_requirement} to roll."
        if view.awaits_arrivals:
            return "You're the shooter. Others may sit down: type `roll` after the time to bet."
        return "You're the shooter and everyone is ready: type `roll`."
    if view.own.sits_out:
        return "You're sitting out. Bet or type `ready` to rejoin."
    shooter = view.players[view.shooter].name
    if not view.own.is_awaited:
        return f"You're ready. {shooter} is the shooter."
    return f"{shooter} is the shooter. Place your bets, then type `ready`."


def wrap_lines(text: str, columns: int) -> str:
    """Word-wrap each line to `columns`, indenting continuation lines by two more spaces."""
    lines = []
    for line in text.splitlines():
        indent = len(line) - len(line.lstrip()) + 2
        lines += wrap(line, columns, indent=indent) or [""]
    return isolate_names("\n".join(lines)) + "\n"


def _header(view: TableView, width: int) -> list[str]:
    right = f"roll {view.rolls} · block {view.height}"
    if view.minutes_left and not view.ended:
        right = f"{view.minutes_left} min left · {right}"
    return [*_justify(f"  {view.table}", right, width), f"  {'─' * (width - 2)}"]


def _board(view: TableView, width: int) -> list[str]:
    unbroken = (text.rstrip().replace(" ", _NBSP) for text in view.board_texts)
    texts = "".join(f"{text:<{BOARD_WIDTH}}" for text in unbroken)
    return _justify(f"  {texts}", f"bank {view.bank:,}", width)


def _justify(left: str, right: str, width: int) -> list[str]:
    """Align one text left and one right, on one line if they fit and otherwise on two."""
    if text_width(left.rstrip()) + len(right) < width:
        return [f"{pad(left, width - len(right))}{right}".replace(_NBSP, " ")]
    lines = wrap(left, width, indent=2)
    return [*(line.replace(_NBSP, " ") for line in lines), f"{right:>{width}}"]


def _players(view: TableView, columns: int) -> list[str]:
    ranking, replaced = Ranking(view), replaced_slots(view.players)
    slots = [slot for slot in ranking.shown if slot not in replaced]
    players = [view.players[slot] for slot in slots]
    longest = max_width(player.name for player in players)
    chips_title, *rows = _chip_columns(players)
    width = max(len("player"), min(longest, columns - PLAYER_ROW_WIDTH - len(chips_title)))
    titles = f"    {'player':<{width}}  {chips_title}            bets"
    lines = [titles if len(titles) <= columns else titles.removesuffix("bets")]
    for index, player, chips in zip(slots, players, rows, strict=True):
        dice = "*" if index == view.shooter and not view.shooter_tentative else " "
        you = ">" if index == view.me else " "
        state = "" if player.seated else "removed" if player.removed else "watching"
        is_ready = player.ready or player.stays_ready
        state = "sits out" if player.sits_out else "ready" if is_ready else state
        label = f" {dice}{you} {pad(player.name, width)}  {chips}  {state:<8}  "
        lines += _wrap_labeled(label, _bets_text(bets_in_play(view.players, index)), columns)
    if ranking.is_crowd:
        text = f"{len(ranking.slots):,} players in all: type `standings` to list them."
        lines += _wrap_labeled("    ", text, columns)
    return [*lines, ""]


def _chip_columns(players: Sequence[PlayerView]) -> list[str]:
    """Return the titles and then each player's stack and net result, in two aligned columns."""
    rows = [("stack", "net"), *((f"{player.stack:,}", signed(player.net)) for player in players)]
    stack_width, net_width = (max(map(len, column)) for column in zip(*rows, strict=True))
    return [f"{stack:>{stack_width}}  {net:>{net_width}}" for stack, net in rows]


def _bets_text(bets: Sequence[BetView]) -> str:
    suffixes = {0: "", 1: " on", 2: " off"}
    texts = (f"{bet.name} {bet.stake:,}{suffixes[bet.working]}" for bet in bets)
    return " · ".join(text.replace(" ", _NBSP) for text in texts) or "-"


def _rolls(view: TableView, width: int) -> list[str]:
    if not view.recent_rolls:
        return []
    lines = ["  last rolls"]
    for roll in view.recent_rolls:
        lines += render_roll(roll, [player.name for player in view.players], width, view.me)
    return [*lines, ""]


def render_roll(
    roll: RollView, names: Sequence[str], width: int = WIDTH, me: int = -1
) -> list[str]:
    """Render one settled roll: the dice, and the result of every bet that it decided.

    If those are a crowd's bets, only the biggest winners and the player `me` are listed.
    """
    total = "" if roll.outcome_name else f"= {sum(roll.dice):<2}  "
    label = f"  {roll.number:>5}  {roll_text(roll.dice, roll.outcome_name)}  {total}"
    if roll.failure:
        text = "no roll: the game hit an error, and all bets were returned"
        return _wrap_labeled(label, text, width)
    texts, by_player = [], roll.payouts_by_player
    slots = {me, *dict(roll.winners)} if len(by_player) > RAIL_PLAYERS else {*by_player}
    for slot, name in enumerate(names):
        if slot not in slots or not (payouts := by_player.get(slot)):
            continue
        results = [f"{paid.name} {_payout_text(paid)}".replace(" ", _NBSP) for paid in payouts]
        amounts = [paid.chips for paid in payouts if paid.chips]
        net = f" (net{_NBSP}{signed(sum(amounts))})" if len(amounts) > 1 else ""
        texts.append(f"{name}: {', '.join(results)}{net}")
    if unlisted := len(by_player.keys() - slots):
        texts.append(f"and {unlisted:,} others" if texts else f"{unlisted:,} players, no winner")
    return _wrap_labeled(label, " · ".join(texts) or "no bet decided", width)


def describe_changes(
    before: TableView, after: TableView, width: int = WIDTH, *, is_quitting: bool = False
) -> list[str]:
    """Return one line for each change between two views: rolls, bets, players and turn.

    A player who `is_quitting` gets no advice on what to type next.
    """
    names = [player.name for player in after.players]
    rolled = new_rolls(before, after)
    lines = [line for roll in rolled for line in render_roll(roll, names, width, after.me)]
    if after.board_texts[:1] != before.board_texts[:1]:
        lines += [f"  {text}" for text in after.board_texts[:1]]
    listed = (slot for slot in Ranking(after).shown if slot < len(before.players))
    for index in sorted({*listed} - replaced_slots(after.players)):
        changes = player_changes(before, after, index, is_quitting=is_quitting)
        lines += [f"  {text}" for text in changes]
    lines += [f"  {text}" for text in _membership_changes(before, after)]
    lines += [f"  {text}" for text in session_changes(before, after)]
    lines += [f"  {text}" for text in waiting_changes(before, after)]
    if before.paused and not after.paused:
        lines.append("  Play resumes.")
    if before.minutes_left != after.minutes_left and after.minutes_left in MINUTES_ANNOUNCED:
        lines.append(f"  {after.minutes_left} min left.")
    concerns_me = after.shooter == after.me or not after.betting
    shooter_decided = before.shooter_tentative and not after.shooter_tentative
    shows_prompt = not (after.quorum_shortfall or is_quitting)
    prompt_changed = shows_prompt and turn_text(after) != turn_text(before)
    was_waiting = before.quorum_shortfall or before.me < 0 or before.next_game.is_seating
    was_shooter = before.own.seated and before.shooter == before.me
    if prompt_changed and (
        was_waiting
        or (before.paused, before.paused_by) != (after.paused, after.paused_by)
        or after.ended
        or after.early_roll
        or was_shooter
        or (after.own.seated and (rolled or concerns_me or shooter_decided))
    ):
        lines.append(f"  {turn_text(after)}")
    return lines


def new_rolls(before: TableView, after: TableView) -> list[RollView]:
    """Return the rolls of the displayed session that were settled between two views."""
    same_session = before.session in {-1, after.session}
    return [roll for roll in after.recent_rolls if same_session and roll.number > before.rolls]


def player_changes(
    before: TableView, after: TableView, index: int, *, is_quitting: bool = False
) -> list[str]:
    """Return a line for each thing that the player at `index` did between two views."""
    old, new = before.players[index], after.players[index]
    has_rolled = bool(new_rolls(before, after))
    actions = [] if has_rolled else _bet_changes(old, new)
    if new.seated != old.seated:
        actions.insert(0, ("take", "a seat") if new.seated else ("leave", "a seat"))
    # Under rules version 19, an inherited bet that loses adds to a restored seat's buy-ins.
    if new.bought_in > old.bought_in and not (new.replaces and has_rolled):
        actions.insert(0, ("rebuy", f"for {new.bought_in - old.bought_in:,}"))
    if index != after.me:
        if new.sits_out and not old.sits_out:
            actions.append(("sit", "out"))
        return [f"{new.name} {verb}s {target}" for verb, target in actions]
    lines = [f"you {verb} {target}" for verb, target in actions]
    if old.seated and not (new.seated or new.removed or is_quitting):
        lines.append("type `sit` to rejoin; idle players lose their seat")
    if old.seated and not new.seated and new.bets:
        lines.append(_riding_text(new.bets))
    return lines


def _riding_text(bets: Sequence[BetView]) -> str:
    """Return the notice that a departing player's contract bets stay on the layout.

    Such bets cannot be taken down until a roll decides them (rule R11 in docs/craps.md).
    """
    names = join_names([f"{bet.name} {bet.stake:,}" for bet in bets])
    if len(bets) == 1:
        return f"{names} stays up until it is decided; any winnings are yours"
    return f"{names} stay up until they are decided; any winnings are yours"


def _membership_changes(before: TableView, after: TableView) -> list[str]:
    """Return a message for each change in the table's members, validators or join requests."""
    texts = [
        f"{each.name} {'is back on another device' if each.replaces else 'joins the table'}."
        for each in after.players[len(before.players) :]
    ]
    replaced = replaced_slots(after.players)
    for slot, (old, new) in enumerate(zip(before.players, after.players, strict=False)):
        if new.cheated and not old.cheated:
            texts.append(f"{conviction_text(new.name, new.offence, votes=True)}.")
        if new.removed and not old.removed and slot not in replaced:
            who = "You were" if slot == after.me else f"{new.name} was"
            texts.append(f"{who} removed from the table.")
    if after.epoch != before.epoch and not after.ended:
        vote = "votes" if len(after.voters) == 1 else "vote"
        voters = f"{join_names(after.voters)} {vote}"
        is_alone = [*after.voters] == [after.own.name]
        texts.append(f"From now on {'only you vote' if is_alone else voters}.")
    if after.hall and not before.hall:
        texts.append("The table is now a hall, and seats more phones.")
    if before.locked and not after.locked:
        texts.append("The table is unlocked.")
    texts += [text for text in table_notices(after) if text not in table_notices(before)]
    texts += [text for text in seat_questions(after) if text not in seat_questions(before)]
    texts += [text for text in approval_questions(after) if text not in approval_questions(before)]
    approved = {request.id: request.approved for request in before.join_requests}
    for request in after.join_requests:
        if request.id not in approved and not request.approved:
            texts.append(join_request_text(request, after.buy_in))
        elif request.approved > approved.get(request.id, True) and request.needed > 1:
            texts.append(f"You approved {request.name}. It takes {request.needed} approvals.")
    return texts


def _bet_changes(old: PlayerView, new: PlayerView) -> list[tuple[str, str]]:
    """Return a (verb, object) pair for each change that a player made to their bets.

    A change is placing or raising a bet, reducing it, taking it down, or turning it on or off.
    """
    stakes = {bet.name: bet.stake for bet in old.bets}
    calls = {bet.name: bet.working for bet in old.bets}
    actions = []
    for bet in new.bets:
        difference = bet.stake - stakes.pop(bet.name, 0)
        if difference > 0:
            actions.append(("bet", f"{bet.name} {difference:,}"))
        elif difference < 0:
            actions.append(("take", f"{-difference:,} off {bet.name}"))
        if bet.working != calls.get(bet.name, 0):
            actions.append(("call", f"{bet.name} {('back to default', 'on', 'off')[bet.working]}"))
    return actions + [("take", f"{name} down") for name in stakes]


def _payout_text(paid: PayoutView) -> str:
    if paid.moved_to:
        return f"to {paid.moved_to}"
    return f"{paid.chips:+,}" if paid.chips else "returned"


def _wrap_labeled(label: str, text: str, width: int) -> list[str]:
    """Wrap `text` next to its label, or below the label if there is too little room."""
    above: list[str] = []
    if width - text_width(label) < TEXT_WIDTH_MIN:
        above, label = wrap(label, width, indent=4), "      "
    lines = wrap(text, width, label=label, indent=text_width(label))
    return above + [line.replace(_NBSP, " ") for line in lines]


def help_text(
    rules: GameRules, topic: str = "", *, quit_help: str = QUIT_DETACHES.help, width: int = WIDTH
) -> str:
    """Return the terminal's help: the list of commands, or the entries for one topic.

    Args:
        rules: Provides the game's bets and their payouts.
        topic: "" for all commands, "bets" for all bets, or the name of one command or bet.
        quit_help: The description of `quit`, which depends on how the terminal was started.
        width: The maximum line width.

    Raises:
        OperatorError: The topic is unknown.
    """
    bets, others = rules.bet_help, (*COMMAND_HELP, ("quit", quit_help))
    topic = "new" if topic == "new game" else topic
    if topic == "bets":
        rows = bets
    elif topic:
        rows = [row for row in (*bets, *others, *DETAILED_HELP) if topic in _keywords(row)]
        if not rows and (word := _bet_word(topic, rules)):
            rows = [row for row in bets if word in _keywords(row)]
    else:
        example = f"{rules.shooter_bet} 10"
        bet_usage = f"place a bet: name, then amount; `help bets` lists all {len(bets)}"
        help_usage = "explain one command, or what a bet pays"
        rows = [(example, bet_usage), *others, ("help NAME", help_usage)]
        if len(bets) <= BETS_IN_HELP_MAX:
            rows += bets
    if not rows:
        raise OperatorError(
            f"unknown topic {topic!r}: `help` lists the commands, `help bets` the bets"
        )
    column = max(len(word) for word, _ in rows)
    lines = [
        line for word, text in rows for line in _wrap_labeled(f"  {word:<{column}}  ", text, width)
    ]
    return "\n".join(line.rstrip() for line in lines) + "\n"


def _keywords(row: tuple[str, str]) -> list[str]:
    return re.findall(r"\b[a-z0-9]+\b", row[0])


def _bet_word(topic: str, rules: GameRules) -> str:
    """Return the first word of the standard name of the bet that a help topic refers to.

    `topic` may be any name that the bet parser accepts. Return "" if it names no bet.
    """
    for chips in ("60", "6 60"):
        parsed = rules.parse_bet([*tokenize(topic), *chips.split()], rules.opening_board(), {})
        if not isinstance(parsed, str):
            return rules.bet_name(parsed[0][0]).split()[0]
    return ""
