"""The table parameters that the game enforces: chips, limits and timers (PROTOCOL 12.8).

They are part of the table descriptor, which every genesis member signs before the first block. They
never change afterwards.
"""

import enum
from functools import lru_cache
from typing import Annotated

import msgspec

from consensus.encoding import Record, decode_as, encode
from node.game.options import NO_YES, Bit, RuleHelp
from node.game.versions import KNOWN_RULES
from node.texts import Text, Wording

CHIPS_MAX = 2**53 - 1
"""The most chips a table can have in total: the largest safe integer in JavaScript."""
GUESTS_MAX = 5_000
"""The most phones that have a seat in a hall at the same time."""
PLAYERS_MAX = 6_144
"""The most members that a table can ever have. A removed or restored seat keeps its slot.

A list of that many still fits into one frame, and their results into one encoded value.
"""
OPENING_STACK_MAX = CHIPS_MAX // (2 * PLAYERS_MAX)
"""The most chips that a player who joins late may start with, unless the buy-in is larger.

Even if every player starts with this many, the total stays below half of `CHIPS_MAX`. Late joiners
therefore cannot use up the chips that other players need for their buy-ins.
"""
REBUYS_MAX = 1_000
"""Upper bound of `GameParams.rebuys_max`. It is far more than one game needs."""
SESSIONS_MAX = 1_024
"""Upper bound of `GameParams.max_sessions`. A session number in an operation has ten bits."""
RULES_BYTES_MAX = 10_240
"""Size limit of the encoded game choice. It fits in a descriptor beside the longest `barred`."""
BASIS = 10_000
"""The number of basis points in 100%."""
RESERVE_BP_MAX = 100 * BASIS
RAKE_BP_MAX = 1_000
"""The rake is limited to 10% of a win, which is enough for a game among friends."""
TIMER_MS_MAX = 24 * 60 * 60 * 1_000
MINUTES_MAX = 24 * 60
HANDS_MAX = 10
"""The longest match. By then, a few bets take a whole buy-in."""
KB_PER_MINUTE_MIN = 600
"""The default and lowest rate limit. It allows eight taps a second, which no person keeps up."""
KB_PER_MINUTE_MAX = 10**9
"""A rate limit at which every action is free, for benchmarks and for bots that never wait."""

Chips = Annotated[int, msgspec.Meta(ge=0, le=CHIPS_MAX)]
Timer = Annotated[int, msgspec.Meta(ge=0, le=TIMER_MS_MAX)]
Minutes = Annotated[int, msgspec.Meta(ge=0, le=MINUTES_MAX)]

PEOPLE_MAX = 64
"""The most players whose display colors carry over to the next table."""
BARRED_MAX = 512
"""The most keys on a table's list of banned players, `GameParams.barred`.

Each of a table's up to 16 founders can contribute the 32 keys that it has removed.
"""
BarredId = Annotated[bytes, msgspec.Meta(min_length=8, max_length=8)]


class JoinRule(enum.IntEnum):
    """Whether the validators may admit new players to a running table (PROTOCOL 13.3)."""

    CLOSED = 0
    OPEN = 1
    CODE = 2
    """Like `OPEN`, but a phone with an invite needs no player's approval."""


class GameParams(Record, frozen=True):
    """A table's chips, limits and timers. Times are in milliseconds, rates in basis points.

    Players see and set a field as a table rule only if it has a `RuleHelp`.
    """

    version: Annotated[int, msgspec.Meta(ge=1, le=len(KNOWN_RULES))] = len(KNOWN_RULES)
    """The encoding of `rules_version`, in which 1 stands for the first of `KNOWN_RULES`."""
    buy_in: Chips = 10_000
    """The chips that a new player starts with, and to which a rebuy tops a player up."""
    bank: Chips = 1_000_000
    """The chips that the bank starts with."""
    reserve_bp: Annotated[int, msgspec.Meta(ge=BASIS, le=RESERVE_BP_MAX)] = BASIS
    """The reserve that the bank must hold, in basis points of its worst possible loss (R29)."""
    rake_bp: Annotated[
        int,
        msgspec.Meta(ge=0, le=RAKE_BP_MAX),
        RuleHelp(
            Text("rule_rake_bp"),
            "basis points",
            "Share of every win that the bank keeps, rounded down; 100 is 1%.",
        ),
    ] = 0
    max_sessions: Annotated[
        int,
        msgspec.Meta(ge=1, le=SESSIONS_MAX),
        RuleHelp(
            Text("rule_max_sessions"),
            "sets",
            "Maximum number of sets of dice in play at the same time.",
        ),
    ] = 1
    """With more than one, a player who is behind can roll alone, at any speed, until they lead."""
    sessions_per_player: Annotated[
        int,
        msgspec.Meta(ge=1, le=SESSIONS_MAX),
        RuleHelp(
            "Sets of dice for one player",
            "sets",
            "Maximum number of the sets in play that one player may have opened.",
        ),
    ] = 32
    """It keeps one player from taking all sessions of a large table."""
    operations_per_block: Annotated[int, msgspec.Meta(ge=1, le=65_536)] = 4_096
    """The most game operations by one player in one block. Further ones are refused."""
    bets_per_seat: Annotated[int, msgspec.Meta(ge=1, le=256)] = 64
    """The most bets that one seat may have on the layout."""
    betting_min_ms: Annotated[
        Timer,
        RuleHelp(
            Text("rule_betting_min_ms"),
            "ms",
            "Time to bet before the shooter may roll, unless everyone is ready. In a match, "
            "most rolls for a point give at most 5 s.",
        ),
    ] = 15_000
    betting_max_ms: Annotated[
        Timer,
        RuleHelp(
            Text("rule_betting_max_ms"),
            "ms",
            "Time after which the dice are rolled for a slow shooter. In a match, most rolls "
            "for a point come after at most 8 s.",
            reference="R5",
        ),
    ] = 30_000
    absent_ms: Annotated[
        Timer,
        RuleHelp(
            Text("rule_absent_ms"),
            "ms",
            "Idle time, while bets are up, after which a player loses the seat.",
            reference="R30",
        ),
    ] = 180_000
    join_rule: Annotated[
        int,
        msgspec.Meta(ge=0, le=2),
        RuleHelp(
            Text("rule_join_rule"),
            "choice",
            Text("rule_join_rule_help"),
            {0: Text("rule_join_closed"), 1: Text("rule_join_open"), 2: Text("rule_join_code")},
        ),
    ] = JoinRule.CODE
    rules: Annotated[bytes, msgspec.Meta(max_length=RULES_BYTES_MAX)] = b""
    """The encoded choice of game and house options. Empty means the defaults."""
    rebuys_max: Annotated[
        int,
        msgspec.Meta(ge=0, le=REBUYS_MAX),
        RuleHelp(Text("rule_rebuys_max"), "rebuys", Text("rule_rebuys_max_help")),
    ] = 3
    barred: Annotated[tuple[BarredId, ...], msgspec.Meta(max_length=BARRED_MAX)] = ()
    """The ids of the keys that may never join, because a founder of the table has banned them."""
    minutes: Annotated[
        Minutes,
        RuleHelp(Text("rule_minutes"), "minutes", Text("rule_minutes_help"), reference="R32"),
    ] = 0
    kb_per_minute: Annotated[
        int,
        msgspec.Meta(ge=KB_PER_MINUTE_MIN, le=KB_PER_MINUTE_MAX),
        RuleHelp(
            Text("rule_kb_per_minute"),
            "kB",
            "What a computer may add to the game's record in a minute.",
        ),
    ] = KB_PER_MINUTE_MIN
    hands: Annotated[
        int,
        msgspec.Meta(ge=0, le=HANDS_MAX),
        RuleHelp(Text("rule_hands"), "hands", Text("rule_hands_help"), reference="R33"),
    ] = 0
    hall: Annotated[
        Bit,
        RuleHelp(Text("rule_hall"), "0 or 1", Text("rule_hall_help"), NO_YES),
    ] = 0
    """Whether the table starts as a hall. Its validators can also make it one (PROTOCOL 13.5)."""

    @property
    def rules_version(self) -> int:
        """The version of the rules that the table keeps. All replicated code gets it from here."""
        return KNOWN_RULES[self.version - 1]


def dice_text(params: GameParams) -> Wording:
    """Return the phrase that warns of a table with several sets of dice, or "" if it has one."""
    sets = params.max_sessions
    return Text("terms_sets_of_dice", {"count": sets}) if sets > 1 else ""


def encode_params(params: GameParams) -> bytes:
    """Encode the game parameters for the table descriptor."""
    return encode(params)


@lru_cache(maxsize=2)  # Each view of a table asks for them.
def decode_params(data: bytes) -> GameParams:
    """Decode the game parameters from a table descriptor; raises `DecodeError`."""
    return decode_as(data, GameParams)


def with_newest_rules(data: bytes) -> bytes:
    """Return encoded parameters with the same house rules for a new game; raises `DecodeError`."""
    return encode_params(msgspec.structs.replace(decode_params(data), version=len(KNOWN_RULES)))
