"""The operations that the clients of `bench.commit` submit.

A workload returns an endless sequence of operations for each of a node's clients. They all act as
that node's player, so each client has bets of its own for as long as there are enough. Clients who
share a bet remove only their own chips.
"""

import itertools
import math
import random
from collections.abc import Callable, Iterator, Mapping, Sequence

from bench.commit_node import SESSIONS, STAKE
from node.game.craps.bets import POINTS, CrapsBet
from node.game.operations import Operation, PlaceBet, Reduce, TakeDown
from node.game.rules import BetKey, GameRules, intern_key

_NUMBERS = {
    CrapsBet.PASS: (0,),
    CrapsBet.DONT_PASS: (0,),
    CrapsBet.FIELD: (0,),
    CrapsBet.ANY_SEVEN: (0,),
    CrapsBet.ANY_CRAPS: (0,),
    CrapsBet.PLACE: POINTS,
    CrapsBet.BUY: POINTS,
    CrapsBet.LAY: POINTS,
    CrapsBet.HARD: (4, 6, 8, 10),
    CrapsBet.HORN: (2, 3, 11, 12),
}
VARIED_BETS = [intern_key(kind, number) for kind in _NUMBERS for number in _NUMBERS[kind]]
"""The common bets that can be made before a come-out roll."""
VARIED_CHIPS_MAX = 1_000
"""The largest total of one bet. It allows far more distinct operations than a cache holds."""


def varied(clients: int, rules: GameRules, seed: int) -> list[Iterator[Operation]]:
    """Each client makes a random bet of a random amount, may raise it, and takes it down."""
    rng = random.Random(seed)
    per_session = math.ceil(clients / SESSIONS)
    per_bet = math.ceil(per_session / len(VARIED_BETS))
    amounts = {key: _amounts(rules, key, parts=2 * per_bet) for key in VARIED_BETS}
    sources = []
    for client in range(clients):
        rank, session = divmod(client, SESSIONS)
        keys = VARIED_BETS[rank % len(VARIED_BETS) :: per_session]
        sources.append(_vary(session, keys, amounts, rng, is_shared=per_bet > 1))
    return sources


def _amounts(rules: GameRules, key: BetKey, parts: int) -> list[int]:
    """Return the amounts of which any `parts` fit into one bet, or else the smallest amount."""
    board = rules.opening_board()
    candidates = range(1, VARIED_CHIPS_MAX + 1)
    allowed = [chips for chips in candidates if rules.check_bet(board, {}, key, chips) is None]
    return [chips for chips in allowed if chips * parts <= allowed[-1]] or allowed[:1]


def _vary(
    session: int,
    keys: Sequence[BetKey],
    amounts: Mapping[BetKey, Sequence[int]],
    rng: random.Random,
    *,
    is_shared: bool,
) -> Iterator[Operation]:
    while True:
        key = rng.choice(keys)
        parts = rng.choices(amounts[key], k=rng.choice((1, 2)))
        for chips in parts:
            yield PlaceBet(session, *key, chips)
        yield Reduce(session, *key, sum(parts)) if is_shared else TakeDown(session, *key)


def repeated(clients: int, _rules: GameRules, _seed: int) -> list[Iterator[Operation]]:
    """Each client makes the same place bet again and again, and takes it down."""
    is_shared = clients > SESSIONS * len(POINTS)
    sources: list[Iterator[Operation]] = []
    for client in range(clients):
        rank, session = divmod(client, SESSIONS)
        key = CrapsBet.PLACE, POINTS[rank % len(POINTS)]
        take_down = Reduce(session, *key, STAKE) if is_shared else TakeDown(session, *key)
        sources.append(itertools.cycle((PlaceBet(session, *key, STAKE), take_down)))
    return sources


WORKLOADS: Mapping[str, Callable[[int, GameRules, int], list[Iterator[Operation]]]] = {
    "varied": varied,
    "repeated": repeated,
}
