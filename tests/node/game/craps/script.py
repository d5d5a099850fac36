"""Golden scripts: one seat at a table, a line for each thing that it does, and what came of it.

A line is `COMMAND => RESULT`; `#` begins a comment. Commands: `table NAME=VALUE` (first), `bet
WORDS`, `down NAME [CHIPS]`, `on NAME`, `off NAME`, `default NAME`, `roll DIE DIE`. The rack begins
with 1,000 chips. Another player keeps a bet up, so that the dice can always be thrown.
"""

from collections.abc import Mapping

from node.game.craps.bets import CrapsBet
from node.game.craps.board import POINT
from node.game.craps.dice import outcome_of
from node.game.craps.params import CrapsParams
from node.game.operations import Operation, PlaceBet, Reduce, TakeDown, Tick, Working, place
from node.game.options import parse_options
from node.game.params import TIMER_MS_MAX, GameParams
from node.game.receipts import describe
from node.game.registry import CRAPS, GAMES, encode_choice
from node.game.rules import Bet, BetKey
from tests.node.game.tables import Game

ARROW = " => "
RACK = 1_000
WINDOW_MS = 1_000


class Script:
    """The table that a script plays at."""

    def __init__(self) -> None:
        self._open(CrapsParams())

    def _open(self, options: CrapsParams) -> None:
        rules = encode_choice(CRAPS, options)
        params = GameParams(
            buy_in=RACK, betting_min_ms=0, betting_max_ms=WINDOW_MS, thrower_ms=WINDOW_MS,
            absent_ms=TIMER_MS_MAX, rules=rules,
        )  # fmt: skip
        self._game = Game(2, params, GAMES).seated(0, 1, game=CRAPS)
        self._rules = self._game.session().rules
        self._line = PlaceBet(0, CrapsBet.PASS, 0, options.line.least)

    def play(self, command: str) -> str:
        """Do what a line says and return what came of it."""
        word, *words = command.split()
        match word:
            case "table":
                return self._options(words)
            case "bet":
                wanted = self._rules.parse_bet(words, self._game.session().board, self._bets)
                return wanted if isinstance(wanted, str) else self._do(place(0, wanted))
            case "down":
                if words[-1].isdigit() and (key := self._find(words[:-1])):
                    return self._do(Reduce(0, *key, int(words[-1])))
                return self._do(TakeDown(0, *self._named(words)))
            case "on" | "off" | "default":
                working = {"default": 0, "on": 1, "off": 2}[word]
                return self._do(Working(0, *self._named(words), working), "ok")
            case "roll":
                return self._roll(int(words[0]), int(words[1]))
            case _:
                raise ValueError(f"no such command: {command}")

    @property
    def _bets(self) -> Mapping[BetKey, Bet]:
        seat = self._game.session().seats[0]
        assert seat is not None
        return seat.bets

    def _options(self, words: list[str]) -> str:
        named = dict(word.split("=") for word in words)
        options = {
            name: [int(part) for part in text.split(",")] if "," in text else int(text)
            for name, text in named.items()
        }
        params = parse_options(CrapsParams, "craps", options)
        assert isinstance(params, CrapsParams), params
        self._open(params)
        return "ok"

    def _find(self, words: list[str]) -> BetKey | None:
        return next((k for k in self._bets if self._rules.bet_name(k) == " ".join(words)), None)

    def _named(self, words: list[str]) -> BetKey:
        key = self._find(words)
        assert key is not None, f"no bet {words}"
        return key

    def _do(self, operation: Operation, done: str = "") -> str:
        (receipt,) = self._game.block((0, operation))
        return describe(receipt, self._rules) if receipt.code else done or self._rack()

    def _roll(self, low: int, high: int) -> str:
        # The other's bet is refused while it is a contract, which is as good.
        self._game.block((1, self._line))
        self._game.done((1, Tick(0)), ms=WINDOW_MS)
        self._game.block(faces=[(0, outcome_of(low, high))])
        result, said = self._game.results[-1], []
        for row in result.bets:
            if row.player == 0:
                name = self._rules.bet_name(BetKey(row.kind, row.number))
                vig = f" vig {row.vig}" if row.vig else ""
                if row.lost:
                    said.append(f"{name} -{row.lost}{vig}")
                elif row.profit:
                    said.append(f"{name} +{row.profit}{vig}{' stays' if row.left else ''}")
                elif row.left:
                    to = BetKey(row.new_kind, row.new_number)
                    said.append(f"{name} goes to {self._rules.bet_name(to)}")
                else:
                    said.append(f"{name} back")
        point = self._game.session().board[POINT]
        puck = f"puck ON {point}" if point else "puck OFF"
        over = "; hand over" if result.hand_ended else ""
        return f"{low + high}: {', '.join(said) or 'nothing'}; {puck}{over}; {self._rack()}"

    def _rack(self) -> str:
        return f"rack {self._game.racks[0]}"


def play(text: str) -> str:
    """Return a script with the result of every line as the rules have it now."""
    script, lines = Script(), []
    for line in text.splitlines():
        command = line.partition(ARROW)[0].rstrip()
        if command and not command.startswith("#"):
            lines.append(f"{command}{ARROW}{script.play(command)}")
        else:
            lines.append(line.rstrip())
    return "\n".join(lines) + "\n"
