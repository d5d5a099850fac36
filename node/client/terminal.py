"""The table as text: what a terminal shows, and the help on what may be typed there.

All of it is pure; `node/client/play.py` moves these lines between a terminal and a node.
"""

import re
import textwrap
from collections.abc import Sequence

from node.client.status_text import STAYS, as_sentence, game_changes, waiting_changes, waiting_text
from node.game.parsing import spoken
from node.game.rules import GameRules
from node.replica.membership import caught_text
from node.views.table import AskingView, BetView, PaidView, PlayerView, RollView, TableView

WIDTH = 78
"""Of what is drawn, in columns; on a narrower terminal its width."""
TEXT_WIDTH_MIN = 22
"""Columns that a text beside something needs; with fewer it stands below."""
_GLUE = "\xa0"
"""Stands between words that stay on one line until the line is made."""
HEAD_WIDTH = 28
"""Of a player's line without name and bets: whose dice, who is here, rack and state."""
BOARD_WIDTH = 12
"""Of the first text of the board; the rest stands beside it."""
TABLE_WORDS = (
    ("roll", "throw, when you have the dice"),
    ("ready", "no more bets from me before this roll"),
    ("down [BET [CHIPS]]", "take bets down, those that the rules let go"),
    ("off BET, on BET", "call a bet off or on, or `all off`; `default BET` as the rules say"),
    ("same bet", "bet again what the last roll took that decided a bet of yours"),
    ("decline", "pass the dice to the next seat, when the game lets you"),
    ("sit, leave", "take a seat, or leave it"),
    ("games, players", "list the games of the table, or its players"),
    ("open, finish N", "open another game, or end an empty one"),
    ("sit N, game N", "take a seat in game N, or only watch it"),
    ("admit NAME", "let somebody in who asks to join"),
    ("vote on, vote off", "ask for a vote, or give yours up and only play"),
    ("retire for good", "leave the table, and your chips in its books"),
    ("table", "show the table again (or just press Enter)"),
)


def render_table(view: TableView, pending: Sequence[str] = (), width: int = WIDTH) -> str:
    """Return the table as lines of at most `width` characters.

    `pending` are the lines typed here that no final block holds yet; everything else is final.
    """
    parts = [
        *_head(view, width),
        *_board(view, width),
        "",
        *_players(view, width),
        *_rolls(view, width),
        *_wrapped(
            "  pending  ", " · ".join(pending) or "nothing: all of the above is final", width
        ),
        *_wrapped("  ", absence_text(len(view.players), view.tolerated, len(view.voters)), width),
        *(line for text in standing_texts(view) for line in _wrapped("  ", text, width)),
        *_wrapped("  ", turn_text(view), width),
    ]
    return "\n".join(line.rstrip() for line in parts) + "\n"


def absence_text(members: int, tolerated: int, voters: int | None = None) -> str:
    """Say in words what one absent player means at this table (PROTOCOL 5).

    All members vote unless there are fewer `voters`.
    """
    if voters is not None and voters != members:
        if voters == 1:
            return "One player votes for all: without that one the table stops."
        if tolerated == 0:
            return (
                f"{voters} of {members} players vote and all {voters} must agree: "
                "a voter who is absent stops the table until they are back."
            )
        some = "1 voter" if tolerated == 1 else f"{tolerated} voters"
        return f"{voters} of {members} players vote: the table goes on with up to {some} absent."
    if members == 1:
        return "You are alone at this table: it plays whenever you do."
    if tolerated == 0:
        return (
            f"With {members} players every one of them must agree: "
            "one who is absent stops the table until they are back."
        )
    some = "1 player" if tolerated == 1 else f"{tolerated} players"
    return f"The table goes on with up to {some} absent."


def standing_texts(view: TableView) -> list[str]:
    """Say who does not vote and why, who misses turns, and who waits to be let in."""
    texts = [as_sentence(text) for text in (view.no_vote_text, view.clock_text) if text]
    staying = [player for player in view.players if not player.left]
    for names, what in (
        ([p.name for p in staying if not p.votes and not p.wants_vote and not p.cheated],
         ("plays without a vote", "play without a vote")),
        ([p.name for p in staying if p.wants_vote and not p.votes],
         ("waits for a vote", "wait for a vote")),
        ([p.name for p in view.players if p.left], ("has left the table", "have left the table")),
    ):  # fmt: skip
        if names:
            texts.append(f"{_listed(names)} {what[len(names) > 1]}.")
    texts += [
        f"{caught_text(player.name, player.offence, votes=player.votes)}."
        for player in view.players
        if player.cheated
    ]
    texts += [
        f"{player.name} missed {player.missed} turns in a row."
        for player in view.players
        if player.votes and player.missed > 1
    ]
    texts += [asking_text(asking) for asking in view.asking]
    return texts


def asking_text(asking: AskingView) -> str:
    """Say who asks to join, and what the player here can do about it."""
    stands = f" ({asking.approvals} of {asking.needed} votes)" if asking.needed > 1 else ""
    if asking.approved:
        return f"{asking.name} asks to join{stands}: you have said yes."
    return f"{asking.name} asks to join{stands}: type `admit {asking.name}`."


def _listed(names: Sequence[str]) -> str:
    return ", ".join(names[:-1]) + (" and " if len(names) > 1 else "") + names[-1]


def turn_text(view: TableView) -> str:
    """Say what the table waits for, as a sentence to the player here."""
    if view.me < 0:
        return "You are not at the table yet: this node is catching up."
    if view.own.left:
        return "You have left the table: `quit` when you like."
    if view.waits_for:
        return waiting_text(view.waits_for, view.away)
    if view.session < 0:
        return "No game is open yet: type `sit` to open one."
    if not view.own.seated:
        return "You are watching: type `sit` to take a seat."
    if not view.betting:
        return "No more bets: the dice are out."
    if view.thrower < 0:
        return f"Nobody can throw: it takes {view.thrower_needs}."
    waiting = [
        player.name
        for index, player in enumerate(view.players)
        if player.seated and not (player.ready or player.sits_out) and index != view.thrower
    ]
    if view.thrower_open and not view.own.sits_out:
        if view.thrower == view.me and view.may_throw:
            return (
                "Unless somebody before you bets too, you have the dice: `roll`, soon or when all are "
                f"ready. Not yet: {_listed(waiting)}."
            )
        if view.own.ready:
            return f"You are ready. Not yet: {_listed(waiting)}."
        return f"The next in turn with {view.thrower_needs} throws. Type your bets, then `ready`."
    if view.thrower == view.me:
        if waiting:
            return f"You have the dice: `roll`, soon or when all are ready. Not yet: {_listed(waiting)}."
        if not view.own.bets:
            return "Type a bet, then `roll`."
        if not view.may_throw:
            return f"You have the dice; to throw them you need {view.thrower_needs}."
        return "You have the dice and all are ready: type `roll`."
    if view.own.sits_out:
        return "You sit out until you bet or type `ready`."
    thrower = view.players[view.thrower].name
    if view.own.ready:
        return f"You are ready; {thrower} has the dice."
    return f"{thrower} has the dice. Type your bets, then `ready`."


def fitted(text: str, columns: int) -> str:
    """Return a text with its longer lines broken between words, what follows indented by two."""
    lines = []
    for line in text.splitlines():
        indent = " " * (len(line) - len(line.lstrip()) + 2)
        lines += textwrap.wrap(line, columns, subsequent_indent=indent, break_on_hyphens=False) or [
            ""
        ]
    return "\n".join(lines) + "\n"


def _head(view: TableView, width: int) -> list[str]:
    right = f"roll {view.rolls} · block {view.height}"
    return [*_sides(f"  {view.table}", right, width), f"  {'─' * (width - 2)}"]


def _board(view: TableView, width: int) -> list[str]:
    whole = (text.rstrip().replace(" ", _GLUE) for text in view.board_texts)
    texts = "".join(f"{text:<{BOARD_WIDTH}}" for text in whole)
    return _sides(f"  {texts}", f"bank {view.bank:,}", width)


def _sides(left: str, right: str, width: int) -> list[str]:
    """Return a line with a text at either end, or two where they do not fit on one."""
    if len(left.rstrip()) + len(right) < width:
        return [f"{left:<{width - len(right)}}{right}".replace(_GLUE, " ")]
    lines = textwrap.wrap(left, width, subsequent_indent="  ")
    return [*(line.replace(_GLUE, " ") for line in lines), f"{right:>{width}}"]


def _players(view: TableView, columns: int) -> list[str]:
    longest = max(len(player.name) for player in view.players)
    width = max(len("player"), min(longest, columns - HEAD_WIDTH))
    titles = f"    {'player':<{width}} {'rack':>11}            bets"
    lines = [titles if len(titles) <= columns else titles.removesuffix("bets")]
    for index, player in enumerate(view.players):
        dice = "*" if index == view.thrower and not view.thrower_open else " "
        you = ">" if index == view.me else " "
        state = "" if player.seated else "watching"
        state = "sits out" if player.sits_out else "ready" if player.ready else state
        head = f" {dice}{you} {player.name:<{width}} {player.rack:>11,}  {state:<8}  "
        lines += _wrapped(head, _bets_text(player.bets), columns)
    return [*lines, ""]


def _bets_text(bets: Sequence[BetView]) -> str:
    called = {0: "", 1: " on", 2: " off"}
    texts = (f"{bet.name} {bet.stake:,}{called[bet.working]}" for bet in bets)
    return " · ".join(text.replace(" ", _GLUE) for text in texts) or "-"


def _rolls(view: TableView, width: int) -> list[str]:
    if not view.last:
        return []
    lines = ["  last rolls"]
    for roll in view.last:
        lines += render_roll(roll, [player.name for player in view.players], width)
    return [*lines, ""]


def render_roll(roll: RollView, names: Sequence[str], width: int = WIDTH) -> list[str]:
    """Return the lines of one settled roll: the dice, and what every bet was paid."""
    dice = " ".join(map(str, roll.dice))
    head = f"  {roll.number:>5}  {dice}  = {sum(roll.dice):<2}  "
    if roll.failure:
        text = f"the game failed ({roll.failure}): nobody wins or loses, all bets went back"
        return _wrapped(head, text, width)
    texts = []
    for index, name in enumerate(names):
        own = [
            f"{paid.name} {_change(paid)}".replace(" ", _GLUE)
            for paid in roll.paid
            if paid.player == index
        ]
        if own:
            texts.append(f"{name}: {', '.join(own)}")
    return _wrapped(head, " · ".join(texts) or "no bet decided", width)


def changes(before: TableView, after: TableView, width: int = WIDTH) -> list[str]:
    """Return what is new in `after`, a line each: rolls with their pays, bets, whose turn it is."""
    names = [player.name for player in after.players]
    same = before.session in {-1, after.session}
    rolled = [roll for roll in after.last if same and roll.number > before.rolls]
    lines = [line for roll in rolled for line in render_roll(roll, names, width)]
    if after.board_texts[:1] != before.board_texts[:1]:
        lines += [f"  {text}" for text in after.board_texts[:1]]
    for index, (old, new) in enumerate(zip(before.players, after.players, strict=False)):
        done = [] if rolled else _bet_changes(old, new)
        if new.seated != old.seated:
            done.insert(0, ("take", "a seat") if new.seated else ("leave", "the game"))
        if new.sits_out and not old.sits_out and index != after.me:
            done.append(("sit", "out"))
        if index == after.me:
            lines += [f"  you {verb} {what}" for verb, what in done]
            if old.seated and not new.seated:
                lines.append("  `sit` brings you back; who does nothing for long loses the seat")
            if old.seated and not new.seated and new.bets:
                lines.append(f"  {_riding_text(new.bets)}")
        else:
            lines += [f"  {new.name} {verb}s {what}" for verb, what in done]
    lines += [f"  {text}" for text in _membership_changes(before, after)]
    lines += [f"  {text}" for text in game_changes(before, after)]
    lines += [f"  {text}" for text in waiting_changes(before, after)]
    mine = after.thrower == after.me or not after.betting
    is_settled = before.thrower_open and not after.thrower_open
    is_new = turn_text(after) != turn_text(before) and not after.waits_for
    begins = before.waits_for or before.me < 0
    had_dice = before.own.seated and before.thrower == before.me
    if is_new and (begins or had_dice or (after.own.seated and (rolled or mine or is_settled))):
        lines.append(f"  {turn_text(after)}")
    return lines


def _riding_text(bets: Sequence[BetView]) -> str:
    """Say what stays on the layout of who leaves: bets that may not be taken down (R11)."""
    names = _listed([f"{bet.name} {bet.stake:,}" for bet in bets])
    if len(bets) == 1:
        return f"{names} rides on: once it is decided, what it pays is yours"
    return f"{names} ride on: once they are decided, what they pay is yours"


def _membership_changes(before: TableView, after: TableView) -> list[str]:
    """Return what changed about who belongs to the table and who votes, a sentence each."""
    texts = [f"{player.name} joins the table." for player in after.players[len(before.players) :]]
    for old, new in zip(before.players, after.players, strict=False):
        if new.cheated and not old.cheated:
            texts.append(f"{caught_text(new.name, new.offence, votes=True)}.")
        if new.left and not old.left:
            texts.append(f"{new.name} leaves the table for good.")
    if after.epoch != before.epoch:
        vote = "votes" if len(after.voters) == 1 else "vote"
        texts.append(f"From now on {_listed(after.voters)} {vote}.")
    known = {asking.name for asking in before.asking}
    return texts + [asking_text(one) for one in after.asking if one.name not in known]


def _bet_changes(old: PlayerView, new: PlayerView) -> list[tuple[str, str]]:
    """Return which bets a player made, called or took down, as a verb and what it is about."""
    stakes = {bet.name: bet.stake for bet in old.bets}
    calls = {bet.name: bet.working for bet in old.bets}
    done = []
    for bet in new.bets:
        more = bet.stake - stakes.pop(bet.name, 0)
        if more > 0:
            done.append(("bet", f"{bet.name} {more:,}"))
        elif more < 0:
            done.append(("take", f"{-more:,} off {bet.name}"))
        if bet.working != calls.get(bet.name, 0):
            done.append(("call", f"{bet.name} {('as the rules say', 'on', 'off')[bet.working]}"))
    return done + [("take", f"{name} down") for name in stakes]


def _change(paid: PaidView) -> str:
    if paid.moved:
        return f"to {paid.moved}"
    return f"{paid.chips:+,}" if paid.chips else "back"


def _wrapped(head: str, text: str, width: int) -> list[str]:
    """Return a text beside its head, or below it where that leaves too little room."""
    above: list[str] = []
    if width - len(head) < TEXT_WIDTH_MIN:
        above, head = textwrap.wrap(head, width, subsequent_indent="    "), "      "
    lines = textwrap.wrap(
        text,
        width,
        initial_indent=head,
        subsequent_indent=" " * len(head),
        break_on_hyphens=False,
    )
    return above + [line.replace(_GLUE, " ") for line in lines]


def help_text(
    rules: GameRules, topic: str = "", *, quitting: str = STAYS.about, width: int = WIDTH
) -> str:
    """Return words and what they do: how to bet and all others, or what `topic` asks for.

    Topics are "bets", with what each pays, and any word. `quitting` says what becomes of the table.
    """
    bets, others = rules.bet_words, (*TABLE_WORDS, ("quit", quitting))
    if topic == "bets":
        rows = bets
    elif topic:
        rows = [row for row in (*bets, *others) if topic in _words_of(row)]
        if not rows and (word := _bet_word(topic, rules)):
            rows = [row for row in bets if word in _words_of(row)]
    else:
        example = f"{bets[0][0].split()[0]} 10"
        how = f"bet: its word, then chips; `help bets` lists all {len(bets)}"
        rows = [(example, how), *others, ("help WORD", "what one word does, or what a bet pays")]
    if not rows:
        return f"  no word {topic!r}: `help` lists them, `help bets` the bets\n"
    wide = max(len(word) for word, _ in rows)
    lines = [line for word, text in rows for line in _wrapped(f"  {word:<{wide}}  ", text, width)]
    return "\n".join(line.rstrip() for line in lines) + "\n"


def _words_of(row: tuple[str, str]) -> list[str]:
    return re.findall(r"\b[a-z0-9]+\b", row[0])


def _bet_word(topic: str, rules: GameRules) -> str:
    """Return the first word of the bet that players call so, in one word or in several."""
    for chips in ("60", "6 60"):
        wanted = rules.parse_bet([*spoken(topic), *chips.split()], rules.opening_board(), {})
        if not isinstance(wanted, str):
            return rules.bet_name(wanted[0][0]).split()[0]
    return ""
