"""Interpreter for golden craps scripts, which list one player's commands and their results.

A line has the form `COMMAND => RESULT`, and `#` starts a comment. The commands are `table
NAME=VALUE` (which must come first), `bet BET`, `down NAME [CHIPS]`, `on NAME`, `off NAME`, `default
NAME` and `roll DIE DIE`. The player starts with 1,000 chips. A second player always has a bet up,
so that the dice can always be rolled.
"""

from collections.abc import Mapping

from node.game.craps.bets import CrapsBet
from node.game.craps.board import POINT
from node.game.craps.dice import outcome_of
from node.game.craps.params import CrapsParams
from node.game.operations import Operation, PlaceBet, Ready, Reduce, TakeDown, Tick, Working, place
from node.game.options import parse_options
from node.game.params import TIMER_MS_MAX, GameParams
from node.game.receipts import describe
from node.game.registry import CRAPS, GAMES, encode_choice
from node.game.rules import Bet, BetKey
from tests.node.game.tables import GameHarness

ARROW = " => "
STACK = 1_000
WINDOW_MS = 1_000


class ScriptRunner:
    """Executes script commands at a two-player craps table."""

    def __init__(self) -> None:
        self._open(CrapsParams())

    def _open(self, options: CrapsParams) -> None:
        rules = encode_choice(CRAPS, options)
        params = GameParams(
            buy_in=STACK, betting_min_ms=0, betting_max_ms=WINDOW_MS,
            absent_ms=TIMER_MS_MAX, rules=rules,
        )  # fmt: skip
        self._game = GameHarness(2, params, GAMES).open_session(0, 1, game=CRAPS)
        self._rules = self._game.session().rules
        self._line_bet = PlaceBet(0, CrapsBet.PASS, 0, options.line.minimum)

    def execute(self, command: str) -> str:
        """Execute one command and return its result text."""
        verb, *tokens = command.split()
        match verb:
            case "table":
                return self._set_options(tokens)
            case "bet":
                parsed = self._rules.parse_bet(tokens, self._game.session().board, self._bets)
                return parsed if isinstance(parsed, str) else self._apply(place(0, parsed))
            case "down":
                if tokens[-1].isdigit() and (key := self._find_bet(tokens[:-1])):
                    return self._apply(Reduce(0, *key, int(tokens[-1])))
                return self._apply(TakeDown(0, *self._require_bet(tokens)))
            case "on" | "off" | "default":
                working = {"default": 0, "on": 1, "off": 2}[verb]
                return self._apply(Working(0, *self._require_bet(tokens), working), "ok")
            case "roll":
                return self._roll(int(tokens[0]), int(tokens[1]))
            case _:
                raise ValueError(f"unknown script command: {command}")

    @property
    def _bets(self) -> Mapping[BetKey, Bet]:
        seat = self._game.session().seats[0]
        assert seat is not None
        return seat.bets

    def _set_options(self, tokens: list[str]) -> str:
        assignments = dict(token.split("=") for token in tokens)
        options = {
            name: [int(part) for part in text.split(",")] if "," in text else int(text)
            for name, text in assignments.items()
        }
        params = parse_options(CrapsParams, "craps", options)
        assert isinstance(params, CrapsParams), params
        self._open(params)
        return "ok"

    def _find_bet(self, tokens: list[str]) -> BetKey | None:
        return next((k for k in self._bets if self._rules.bet_name(k) == " ".join(tokens)), None)

    def _require_bet(self, tokens: list[str]) -> BetKey:
        key = self._find_bet(tokens)
        assert key is not None, f"the player has no bet named {tokens}"
        return key

    def _apply(self, operation: Operation, success_text: str = "") -> str:
        (receipt,) = self._game.run_block((0, operation))
        return (
            describe(receipt, self._rules) if receipt.code else success_text or self._stack_text()
        )

    def _roll(self, low: int, high: int) -> str:
        # This bet is refused if a point is set, but then the earlier line bet is still up.
        self._game.run_block((1, self._line_bet), (1, Ready(0)))  # `Ready` prevents a pause.
        self._game.expect_ok((1, Tick(0)), ms=WINDOW_MS)
        self._game.run_block(outcomes=[(0, outcome_of(low, high))])
        result, descriptions = self._game.results[-1], []
        for row in result.bets:
            if row.player == 0:
                name = self._rules.bet_name(BetKey(row.kind, row.number))
                vig = f" vig {row.vig}" if row.vig else ""
                if row.lost:
                    descriptions.append(f"{name} -{row.lost}{vig}")
                elif row.profit:
                    descriptions.append(f"{name} +{row.profit}{vig}{' stays' if row.left else ''}")
                elif row.left:
                    new_key = BetKey(row.new_kind, row.new_number)
                    descriptions.append(f"{name} goes to {self._rules.bet_name(new_key)}")
                else:
                    descriptions.append(f"{name} back")
        point = self._game.session().board[POINT]
        puck = f"puck ON {point}" if point else "puck OFF"
        hand_suffix = "; hand over" if result.hand_ended else ""
        summary = ", ".join(descriptions) or "nothing"
        return f"{low + high}: {summary}; {puck}{hand_suffix}; {self._stack_text()}"

    def _stack_text(self) -> str:
        return f"stack {self._game.stacks[0]}"


def run_script(text: str) -> str:
    """Run a script and return it with each result replaced by the current one."""
    runner, lines = ScriptRunner(), []
    for line in text.splitlines():
        command = line.partition(ARROW)[0].rstrip()
        if command and not command.startswith("#"):
            lines.append(f"{command}{ARROW}{runner.execute(command)}")
        else:
            lines.append(line.rstrip())
    return "\n".join(lines) + "\n"
