"""What the words mean that a player types: operations for the table, or something to show.

The words of bets are the game's. All of it is pure; `node/client/play.py` does what a command says.
"""

import difflib
from collections.abc import Sequence
from dataclasses import dataclass
from typing import TypeAlias

from node.client.status_text import games_text, listed
from node.game.operations import (
    CreateSession,
    Finish,
    Leave,
    PassDice,
    Ready,
    Reduce,
    Roll,
    Sit,
    TakeDown,
    Working,
    place,
)
from node.game.parsing import example_of, spoken, whole_number
from node.game.registry import NUMBERS
from node.game.rules import Bet, BetKey, GameRules
from node.replica.membership import Admit, Retire, SetVote
from node.replica.mempool import AnyOperation
from node.replica.names import name_key, typed_name
from node.views.table import PaidView, TableView

LINE_CHARS_MAX = 200
NEAR_ENOUGH = 0.7
"""Of a word that is suggested for another: one slip of the finger, not two."""
_FIRST_WORDS = (
    "roll", "ready", "down", "off", "on", "default", "decline", "sit", "leave", "table", "quit", "help",
    "games", "players", "open", "finish", "game", "admit", "vote", "retire", "same",
)  # fmt: skip
_EVERYTHING = frozenset(("all", "everything", "me", "them", "it", "im", "i'm", "my", "the", "bets"))
"""Words that name all bets if no others stand beside them."""
_DICE = frozenset(("the", "dice", "em", "'em", "them", "bones"))


@dataclass(frozen=True, slots=True)
class Play:
    """Operations to submit together, in order; `shows` is the game to look at when they are done.

    `note` says what of the line they leave out, and why.
    """

    operations: tuple[AnyOperation, ...]
    shows: int | None = None
    note: str = ""


@dataclass(frozen=True, slots=True)
class Say:
    """A text for the player; nothing is submitted."""

    text: str


@dataclass(frozen=True, slots=True)
class Show:
    """Draw the table again."""


@dataclass(frozen=True, slots=True)
class Look:
    """Show another game of the table from now on."""

    session: int


@dataclass(frozen=True, slots=True)
class Players:
    """Show everybody at the table."""


@dataclass(frozen=True, slots=True)
class Quit:
    """Leave the terminal; the bets stay."""


@dataclass(frozen=True, slots=True)
class Help:
    """Show the words: the usual ones, or those of a `topic`."""

    topic: str = ""


Command: TypeAlias = Play | Say | Show | Look | Players | Help | Quit


def parse_line(line: str, view: TableView, rules: GameRules) -> Command:
    """Return what a typed line means at this table now; the words of bets are the game's."""
    if len(line) > LINE_CHARS_MAX:
        return Say(f"a line of {len(line)} characters; the limit is {LINE_CHARS_MAX}")
    words = line.lower().split()
    if words[:1] not in (["admit"], ["vote"], ["help"], ["?"]):
        words = _verb_first(spoken(line))
    match words:
        case [] | ["table"]:
            return Show()
        case ["quit" | "exit" | "q"]:
            return Quit()
        case ["help" | "?", *topic]:
            return Help(" ".join(topic))
        case ["games"]:
            return Say(games_text(view))
        case ["players"]:
            return Players()
        case ["open"]:
            return Play((CreateSession(NUMBERS[rules.name]),))
        case ["sit" | "game" | "finish" as word, number]:
            return _at_game(word, number, view)
        case ["admit", *name]:
            return admission(" ".join(name), view)
        case ["vote", "on" | "off" as wish]:
            return Play((SetVote(int(wish == "on")),))
        case ["vote", *_]:
            return Say("say `vote on` to ask for a vote, `vote off` to give yours up")
        case ["retire", "for", "good"]:
            return Play((Retire(),))
        case ["retire", *_]:
            return Say("nobody comes back from that: say `retire for good` if you mean it")
        case ["sit"]:
            return _sit(view)
        case [word, *_] if view.session < 0 or not view.own.seated:
            return Say(f"{word!r} needs a seat: type `sit` first")
        case ["leave"]:
            return Play((Leave(view.session),))
        case ["ready"]:
            return Play((Ready(view.session),))
        case ["roll"]:
            return Play((Roll(view.session),))
        case ["decline"]:
            return Play((PassDice(view.session),))
        case ["down", *name]:
            return _take_down(name, view, rules)
        case ["on" | "off" | "default" as word, *name]:
            return _call(word, name, view, rules)
        case ["same", "bet"]:
            return _same_bet(view, rules)
        case [word, *_] if word in _FIRST_WORDS:
            return Say(
                f"{' '.join(words)!r} means nothing: `help {word}` says how {word!r} is used"
            )
        case _:
            return _bet(words, view, rules)


def _verb_first(words: list[str]) -> list[str]:
    """Return words with the verb first, as the others have it: `take the 6 down` is `down the 6`."""
    match words:
        case ["take" | "bring" | "pull", "down", *name] | [
            "take" | "bring" | "pull",
            *name,
            "down",
        ]:
            return ["down", *name]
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
        case ["roll" | "throw" | "shoot", *rest] if _DICE.issuperset(rest):
            return ["roll"]
        case ["pass", "dice"] | ["pass", "the", "dice"]:
            return ["decline"]
        case ["same"] | ["again"] | ["same", "again" | "bets"] | ["same", "bet", "again"]:
            return ["same", "bet"]
        case _:
            return words


def admission(name: str, view: TableView) -> Play | Say:
    """Return what lets in the one of this name who asks to join."""
    for asking in view.asking:
        if name_key(asking.name) == name_key(typed_name(name)):
            return Play((Admit(asking.join),))
    if any(name_key(one.name) == name_key(typed_name(name)) for one in view.players):
        return Say(f"{name} belongs to the table already")
    if not view.asking:
        return Say("nobody asks to join yet: who made the invite says yes first, then others can")
    return Say(f"no {name!r} asks to join; {listed([one.name for one in view.asking])} would")


def _bet(words: Sequence[str], view: TableView, rules: GameRules) -> Command:
    wanted = rules.parse_bet(words, view.board, view.own_bets)
    if isinstance(wanted, str):
        return Say(wanted + _hint(wanted, words, view, rules))
    return Play((place(view.session, wanted),))


def _hint(said: str, words: Sequence[str], view: TableView, rules: GameRules) -> str:
    """Return what may have been meant where `said` begins with a word that is none, or an example."""
    known = [*(form.split()[0] for form, _ in rules.bet_words), *_FIRST_WORDS]
    strange = next((word for word in words if said.startswith(f"{word!r} is no bet; `help`")), None)
    if strange is None or strange in known:
        return ""
    board, bets = view.board, view.own_bets
    for near in difflib.get_close_matches(strange, known, 1, NEAR_ENOUGH):
        if near in _FIRST_WORDS:
            return f". Did you mean `{near}`?"
        meant = [near if word == strange else word for word in words]
        wanted = rules.parse_bet(meant, board, bets)
        if isinstance(wanted, str):
            example = example_of(rules, board, bets, near)
            return (
                f". Did you mean `{example}`?" if example else f". Did you mean {near!r}? {wanted}"
            )
        refusals = [rules.check_bet(board, bets, key, chips) for key, chips in wanted]
        for refusal in filter(None, refusals):
            return f". Did you mean {near!r}? {rules.describe(refusal)}"
        return f". Did you mean `{' '.join(meant)}`?"
    example = example_of(rules, board, bets)
    return f". Now you could type `{example}`" if example else ""


def _same_bet(view: TableView, rules: GameRules) -> Command:
    """Bet again what the last roll took away that decided a bet of this player."""
    board, bets = view.board, dict(view.own_bets)
    decided: list[PaidView] = []
    for roll in view.last:
        own = [paid for paid in roll.paid if paid.player == view.me and not paid.moved]
        decided = own or decided
    if not decided:
        return Say("no bet of yours was decided in the last rolls; what is up stays up")
    again: list[tuple[BetKey, int]] = []
    left: list[str] = []
    for paid in decided:
        chips = str(paid.stake)
        wanted = rules.parse_bet([*paid.name.split(), chips], board, bets)
        if isinstance(wanted, str):  # it had moved to its number: it begins in its box again
            wanted = rules.parse_bet([paid.name.split()[0], chips], board, bets)
        for key, stake in () if isinstance(wanted, str) else wanted:
            lies = bets.get(key)
            more = stake - (lies.stake if lies else 0)
            if more <= 0:
                continue
            if refusal := rules.check_bet(board, bets, key, more):
                left.append(rules.describe(refusal))
                continue
            bets[key] = Bet(stake, 0)
            again.append((key, more))
    note = "; ".join(dict.fromkeys(left))
    if not again:
        return Say(note or "your bets are up as they were")
    return Play((place(view.session, again),), note=note and f"left out: {note}")


def _sit(view: TableView) -> Command:
    if view.own.seated:
        return Say("you have a seat already")
    return Play((Sit(max(0, view.session)),))


def _at_game(word: str, number: str, view: TableView) -> Command:
    """Return what `sit N`, `game N` and `finish N` mean: at an open game, the one of that number."""
    games = {str(game.session): game for game in view.games}
    game = games.get(number)
    if game is None:
        return Say(f"there is no game {number!r}; open are: {', '.join(games) or 'none'}")
    if word == "game":
        return Look(game.session)
    if word == "finish":
        return Play((Finish(game.session),))
    if view.me in game.seated:
        return Look(game.session)
    return Play((Sit(game.session),), shows=game.session)


def _named(name: Sequence[str], view: TableView, rules: GameRules) -> Sequence[BetKey]:
    """Return the own bets that words speak of: by their name, as the game hears them, or all."""
    bets = view.own_bets
    for key in bets:
        if rules.bet_name(key) == " ".join(name):
            return (key,)
    rest = [word for word in name if word not in _EVERYTHING]
    if not rest:
        return tuple(bets)
    found = rules.own_bets(rest, bets)
    if not found and "and" in rest:
        at = rest.index("and")
        first, second = (_named(part, view, rules) for part in (rest[:at], rest[at + 1 :]))
        found = (*first, *second) if first and second else ()
    return found


def _no_such_bet(words: Sequence[str], view: TableView) -> Say:
    names = ", ".join(bet.name for bet in view.own.bets)
    if not names:
        return Say("you have no bet up")
    return Say(f"you have no bet {' '.join(words)!r}; yours are: {names}")


def _take_down(words: Sequence[str], view: TableView, rules: GameRules) -> Command:
    """Take bets down, all of them without a name, or the chips at the end off the one named."""
    board, bets = view.board, view.own_bets
    keys = _named(words, view, rules)
    said = [word for word in words if word not in _EVERYTHING]
    if len(said) > 1 and said[-2] not in {"and", "&"} and not "".join(said).isdigit():
        less = _named(said[:-1], view, rules)
        if len(less) == 1 and _numbers(rules.bet_name(less[0]).split()) < _numbers(words):
            return _reduce(less[0], words[-1], view, rules)
    if not keys:
        return _no_such_bet(words, view)
    stay = {key: rules.check_reduce(board, bets, key, bets[key].stake) for key in keys}
    note = "; ".join(rules.describe(refusal) for refusal in stay.values() if refusal)
    going = [key for key in keys if stay[key] is None]
    followers = [other for key in going for other in rules.dependents(bets, key)]
    operations = tuple(TakeDown(view.session, *key) for key in going if key not in followers)
    return Play(operations, note=note) if operations else Say(note)


def _numbers(words: Sequence[str]) -> int:
    """Return how many words are meant as numbers, wrong ones too."""
    return sum(any(letter.isdigit() for letter in word) for word in words)


def _reduce(key: BetKey, text: str, view: TableView, rules: GameRules) -> Command:
    chips, stake = whole_number(text), view.own_bets[key].stake
    if chips is None or not 1 <= chips <= stake:
        name = rules.bet_name(key)
        return Say(f"{text!r} is not a number of chips from 1 to the {stake} of {name}")
    return Play((Reduce(view.session, *key, chips),))


def _call(word: str, name: Sequence[str], view: TableView, rules: GameRules) -> Command:
    """Call bets off or on; where several are meant, those that can be called."""
    called = {"default": 0, "on": 1, "off": 2}[word]
    keys = tuple(view.own_bets) if _EVERYTHING.issuperset(name) else _named(name, view, rules)
    if not keys:
        return _no_such_bet(name, view)
    refusals = {key: rules.check_working(view.board, view.own_bets, key, called) for key in keys}
    can = [key for key in keys if refusals[key] is None]
    if not can:
        return Say("; ".join(rules.describe(refusal) for refusal in refusals.values() if refusal))
    return Play(tuple(Working(view.session, *key, called) for key in can))
