"""Game packages for tests, laid out as pip installs them. Each needs only a place on the path."""

import sys
from contextlib import contextmanager

from netsim.checkers.references import reference_class
from node.game import packaged
from node.game_packages import offers_in
from node.group.next_table.terms import validate_terms
from node.settings import new_table
from tests.node.processes import ROOT

ROULETTE = (ROOT / "docs/examples/roulette/roulette/__init__.py").read_text("utf-8")
HEAD = """
from itertools import product
from typing import Annotated

from consensus.encoding import Record
from netsim.checkers.game_reference import LOSES, GameReference, Resolution
from node.game.dice import roll_dice
from node.game.one_roll import BetFamily, OneRollRules, Outcomes, PayLine
from node.game.options import AllowUnsound, RuleHelp, StakeLimits, load_options
from node.game.registry import Game
from node.game.rules import Odds

class Options(Record, frozen=True):
    limits: Annotated[StakeLimits, RuleHelp("Limits", "chips", "Min-max.")] = StakeLimits(1, 500)
    odds: Annotated[int, RuleHelp("Long shot", "to 1", "What the rarest bet pays.")] = 17
    allow_unsound: AllowUnsound = 0

def line(name, pays, *winners):
    return PayLine(name, tuple(pays if n in winners else None for n in range(len(OUTCOMES.names))))

def load_rules(encoded):
    options = load_options(Options, NAME, encoded)
    if isinstance(options, str):
        return options
    return OneRollRules(
        NAME, OUTCOMES, families(options), options=options, allows_unsound=options.allow_unsound
    )

class Reference(GameReference):
    def __init__(self, options):
        self.options = options

    def limits(self, kind):
        return self.options.limits
"""
WHEEL = (
    HEAD
    + """
# Its names are markup, commands, and names that craps and the page use for other things.
NAME = "wheel"
OUTCOMES = Outcomes(("<b>one</b>", "two & two", "=five()", "Jackpot!"), (9, 6, 4, 1))

def families(options):
    places = {1: line("place 1", Odds(1, 1), 0), 2: line("place 2", Odds(2, 1), 1)}
    others = {0: line("come 5", Odds(7, 2), 2), 1: line("table", Odds(7, 2), 2)}
    top = {0: line("field", Odds(options.odds, 1), 3)}
    return {
        1: BetFamily("total", "place NUMBER CHIPS", "<i>that</i> segment", "limits", places),
        2: BetFamily("constructor", "come 5 CHIPS", "the five", "limits", others),
        3: BetFamily("jackpot", "field CHIPS", "<img src=x onerror=alert(1)>", "limits", top),
    }

class Model(Reference):
    weights = (9, 6, 4, 1)
    numbers = {1: (1, 2), 2: (0, 1), 3: (0,)}

    def resolve_bet(self, kind, number, working, point, dice):
        winner, *pays = {1: (number - 1, number), 2: (2, 7, 2), 3: (3, self.options.odds)}[kind]
        return Resolution("wins", *pays) if dice[0] == winner else LOSES

    def is_legal(self, kind, number, stake, point, flat):
        limits, step = self.options.limits, 2 if kind == 2 else 1
        is_offered = number in self.numbers.get(kind, ()) and not stake % step
        return is_offered and limits.minimum <= stake <= limits.maximum

GAME = Game(NAME, Options, load_rules, title="Wheel <of> fortune")
"""
)
DUEL = (
    HEAD
    + """
# The order of its dice matters.
NAME = "duel"

def roll(seed):
    left, right = faces = roll_dice(seed, 2, "duel/dice")
    return 0 if left > right else 1 if left < right else 2, faces

OUTCOMES = Outcomes(("left wins", "right wins", "a tie"), (15, 15, 6), roll)

def families(options):
    sides = {0: line("left", Odds(1, 1), 0), 1: line("right", Odds(1, 1), 1)}
    return {1: BetFamily("side", "left CHIPS", "the higher die", "limits", sides)}

class Model(Reference):
    dice_tag = b"duel/dice"
    rolls = tuple(product(range(1, 7), repeat=2))
    numbers = {1: (0, 1)}

    def resolve_bet(self, kind, number, working, point, dice):
        return Resolution("wins", 1) if dice[number] > dice[1 - number] else LOSES

    def is_legal(self, kind, number, stake, point, flat):
        limits = self.options.limits
        return kind == 1 and number < 2 and limits.minimum <= stake <= limits.maximum

GAME = Game(NAME, Options, load_rules)
"""
)
UNORDERED = DUEL.replace(
    "0 if left > right else 1 if left < right else 2", "min(2, (left + right) % 6)"
).replace("15, 15, 6", "1, 1, 4")


def write_package(directory, name, source, version="1.0", package=""):
    """Write a package whose entry points `name` are the `GAME` and the `Model` of `source`."""
    package = package or f"game_{name}"
    info = directory / f"{package}-{version}.dist-info"
    info.mkdir(parents=True)
    (info / "METADATA").write_text(f"Name: {package}\nVersion: {version}\n", "utf-8")
    points = f"[bitcraps.games]\n{name} = {package}:GAME\n"
    if "class Model" in source:
        points += f"[bitcraps.references]\n{name} = {package}:Model\n"
    (info / "entry_points.txt").write_text(points, "utf-8")
    (directory / f"{package}.py").write_text(source, "utf-8")
    return directory


def _forget_packages():
    """Make this process find its games again, as after a restart."""
    found = offers_in, packaged.installed_game, packaged._edition, reference_class
    for cached in (*found, validate_terms, new_table.table_form, new_table._bounds):
        cached.cache_clear()
    for module in [name for name in sys.modules if name.startswith("game_")]:
        del sys.modules[module]


@contextmanager
def installed(directory):
    """Let this process see the packages in `directory`."""
    sys.path.insert(0, str(directory))
    _forget_packages()
    try:
        yield
    finally:
        sys.path.remove(str(directory))
        _forget_packages()
