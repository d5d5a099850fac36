"""Complete a partly typed command at the prompt."""

import re
from collections.abc import Callable, Sequence
from typing import TypeAlias

from node.control.commands import COMMAND_NAMES
from node.game.rules import GameRules
from node.terminal.table_text import COMMAND_HELP, DETAILED_HELP
from node.views.table import TableView

Complete: TypeAlias = Callable[[str], Sequence[str]]
"""Function that returns the lines that could replace a partly typed line."""


def complete_line(typed: str, view: TableView, rules: GameRules) -> list[str]:
    """Return the sorted completions of the partial command line `typed`.

    If `typed` has no space, they are single command words. Otherwise they are whole phrases, such
    as `help bets`. Case is ignored. Amounts and numbers are not completed.
    """
    forms = [
        form
        for usage, _ in (*COMMAND_HELP, *DETAILED_HELP, *view.current_rules(rules).bet_help)
        for form in usage.split(", ")
    ]
    words = {*COMMAND_NAMES, *(form.split()[0] for form in forms)}
    arguments = {
        "help": [*words, "bets"],
        "admit": [request.name for request in view.join_requests if not request.replaces],
        "restore": [request.name for request in view.join_requests if request.replaces],
        "let back": list(view.removed_names),
        **{
            f"address {verb}": [each.address for each in view.addresses]
            for verb in ("allow", "decline", "remove", "unblock")
        },
        "remove": [
            player.name for player in view.players if not player.removed and player != view.own
        ],
    }
    for word in ("default", *(form.split()[0] for form in forms if "BET" in form)):
        arguments[word] = [bet.name for bet in view.own.bets]
    phrases = {f"{word} {name}" for word, names in arguments.items() for name in names}
    phrases |= {re.split(r" [A-Z[]", form)[0] for form in forms}  # Up to the first placeholder.
    lines = phrases if " " in typed else words
    return sorted(line for line in lines if line.casefold().startswith(typed.casefold()))
