"""Benchmark the game rules: how fast bets are placed and settled.

If the craps simulator crapssim is installed (group `bench`), it plays the same strategies.

The parts named `simulate` do the same job as crapssim, for one player who bets the pass line with
double odds. They run `bitcraps simulate` in this process, with the built-in strategy and with a
strategy file, and as a command. A command's time includes its start and its worker processes.

The parts named `blocks` include all game work of a node: timers, a receipt for each operation, the
result and ledger postings of each roll, and the ledger check after each block. With the same dice,
both programs must end with the same balances (`balance_difference` is 0). Eight players have up to
13 bets each, a different strategy with one to four bets each, or pass line with double odds.

Run `python -m bench.game [--json]`. The two programs run alternately, and results are medians over
the runs. Rates are per second of CPU time, so other load on the machine affects neither.
"""

import argparse
import gc
import json
import os
import platform
import random
import statistics
import subprocess
import sys
import tempfile
import time
import tracemalloc
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from bench import print_interpreter
from bench.measures import medians, quantile, rounded
from bench.targets import Target, exit_if_missed
from consensus.encoding import digest
from node.bots.simulation import SimulationPlan, simulate
from node.game.craps.bets import CrapsBet, bet_key
from node.game.craps.board import POINT
from node.game.craps.rules import rules_for
from node.game.operations import CreateSession, Operation, PlaceBet, Ready, Roll, Sit, TakeDown
from node.game.params import TIMER_MS_MAX, GameParams
from node.game.registry import CRAPS, PRESETS, valid_rules, validate_offered_params
from node.game.rules import BetKey, Bets
from node.game.state import GameState
from node.settings.new_table import TableRequest, table_settings

BUY_IN = 10**7
BANK = 10**12
FLAT, ODDS, LAY, FLAT_DONT = 10, 20, 24, 12
BLOCK_MS = 1_000
WARMUP_ROLLS = 500
"""Rolls that each program plays before timing starts, to fill the rules' caches."""
PARAMS = GameParams(
    buy_in=BUY_IN,
    bank=BANK,
    max_sessions=1_024,
    sessions_per_player=1_024,
    operations_per_block=65_536,
    betting_min_ms=0,
    betting_max_ms=TIMER_MS_MAX,
    absent_ms=TIMER_MS_MAX,
)

SPEEDUP_MIN = 2
"""How many times as fast as crapssim `simulate` must be with a built-in strategy."""
STRATEGY_FILE = f"""
def strategy(table):
    if not table.point:
        return ["pass {FLAT}"]
    return [] if "odds" in table.bets else ["odds {ODDS}"]
"""
CRAPSSIM_SCRIPT = f"""
import sys
from crapssim import Table
from crapssim.strategy import BetPassLine, PassLineOddsMultiplier
table = Table()
table.add_player({BUY_IN}, BetPassLine({FLAT}) + PassLineOddsMultiplier(2))
table.run(int(sys.argv[1]), verbose=False)
"""

BetPlan = tuple[tuple[BetKey, Operation], ...]
"""Bets that a player keeps on the layout, each with the operation that places it."""


class BettingStyle(NamedTuple):
    """Betting strategy: the bets to keep up while the puck is off and while it is on.

    A player has at most two come bets at a time.
    """

    off: BetPlan
    on: BetPlan


def _key(kind: CrapsBet, number: int = 0) -> BetKey:
    return bet_key(kind, number)


PASS, DONT, COME = _key(CrapsBet.PASS), _key(CrapsBet.DONT_PASS), _key(CrapsBet.COME)
PASS_ODDS, DONT_ODDS, FIELD = (
    _key(CrapsBet.PASS_ODDS),
    _key(CrapsBet.DONT_PASS_ODDS),
    _key(CrapsBet.FIELD),
)
COMES = tuple(_key(CrapsBet.COME, number) for number in (4, 5, 6, 8, 9, 10))
INSIDE = {5: 10, 6: 12, 8: 12, 9: 10}
CROSS = {5: 10, 6: 12, 8: 12}
ALL_PLACES = {4: 10, 5: 10, 6: 12, 8: 12, 9: 10, 10: 10}


def _plan(*stakes: tuple[BetKey, int]) -> BetPlan:
    return tuple((key, PlaceBet(0, *key, chips)) for key, chips in stakes)


def _place_bets(stakes: Mapping[int, int]) -> BetPlan:
    return _plan(*((_key(CrapsBet.PLACE, number), chips) for number, chips in stakes.items()))


def _hardway_bets(*numbers: int) -> BetPlan:
    return _plan(*((_key(CrapsBet.HARD, number), 5) for number in numbers))


def _count_come_bets(bets: Bets) -> int:
    return sum(key in bets for key in COMES)


_LINE, _LINE_ODDS, _FIELD = _plan((PASS, FLAT)), _plan((PASS_ODDS, ODDS)), _plan((FIELD, 5))

PASS_WITH_ODDS = BettingStyle(_LINE, _LINE_ODDS)
DONT_WITH_ODDS = BettingStyle(_plan((DONT, FLAT_DONT)), _plan((DONT_ODDS, LAY)))
SIX_AND_EIGHT = BettingStyle((), _place_bets({6: 12, 8: 12}))
FIELD_ALWAYS = BettingStyle(_FIELD, _FIELD)
PASS_AND_COMES = BettingStyle(_LINE, _plan((COME, FLAT)))
PLACE_INSIDE = BettingStyle((), _place_bets(INSIDE))
HARD_SIX_EIGHT = BettingStyle(_hardway_bets(6, 8), _hardway_bets(6, 8))
FIELD_AND_PLACES = BettingStyle(_FIELD, _FIELD + _place_bets(CROSS))
MANY_BETS = BettingStyle(
    _LINE + _hardway_bets(4, 6, 8, 10) + _FIELD,
    _LINE_ODDS + _place_bets(ALL_PLACES) + _hardway_bets(4, 6, 8, 10) + _FIELD,
)
"""Strategy with up to 13 bets at a time."""

ONE_PLAYER = (PASS_WITH_ODDS,)
EIGHT_SAME_STYLE = ONE_PLAYER * 8
EIGHT_STYLES = (
    PASS_WITH_ODDS, DONT_WITH_ODDS, SIX_AND_EIGHT, FIELD_ALWAYS,
    PASS_AND_COMES, PLACE_INSIDE, HARD_SIX_EIGHT, FIELD_AND_PLACES,
)  # fmt: skip
EIGHT_BUSY = (MANY_BETS,) * 8


class BitCrapsGame:
    """One BitCraps game session with its players, advanced block by block without a node."""

    def __init__(self, players: Sequence[BettingStyle], seed: int) -> None:
        self.players = players
        self.seed = digest("bench", seed.to_bytes(8, "big"))
        self.closed: tuple[int, ...] = ()
        self.state = GameState.genesis(PARAMS, len(players))
        self.bets = 0
        self.dice: list[tuple[int, ...]] = []
        self._apply_block((0, CreateSession(CRAPS)), *((i, Sit(0)) for i in range(len(players))))

    def _apply_block(self, *actions: tuple[int, Operation]) -> tuple[int, ...]:
        state = self.state
        state.begin_block(state.height + 1, state.time_ms + BLOCK_MS, can_close=True)
        for index, (player, operation) in enumerate(actions):
            receipt = state.apply(player, operation, index)
            assert receipt.code == 0, (operation, receipt)
        return state.end_block()

    def play(self, rolls: int) -> None:
        """Play `rolls` rolls. Each block settles one roll, places bets and starts the next."""
        state = self.state
        for _ in range(rolls):
            state.begin_block(state.height + 1, state.time_ms + BLOCK_MS, can_close=True)
            self._settle()
            session = state.sessions[0]
            assert session is not None
            on, index = session.board[POINT] > 0, 0
            for player, style in enumerate(self.players):
                seat = session.seats[player]
                assert seat is not None
                bets = seat.bets
                for key, operation in style[on]:
                    if key in bets or (key is COME and _count_come_bets(bets) == 2):
                        continue
                    receipt = state.apply(player, operation, index)
                    assert receipt.code == 0, (player, key, receipt)
                    index += 1
            self.bets += index
            shooter = state.shooter(0)
            assert shooter is not None
            receipt = state.apply(shooter, Roll(0), index)
            assert receipt.code == 0, receipt
            self.closed = state.end_block()
        state.begin_block(state.height + 1, state.time_ms + BLOCK_MS, can_close=True)
        self._settle()
        state.end_block()

    def _settle(self) -> None:
        if self.closed:
            self.closed = ()
            self.seed = digest("bench", self.seed)
            self.dice.append(self.state.settle(0, self.seed).dice)

    def balances(self) -> list[int]:
        """Return each player's chips, including those on the layout."""
        session = self.state.sessions[0]
        assert session is not None
        stacks = [account.chips for account in self.state.accounts]
        for seat in session.seats:
            if seat is not None:
                stacks[seat.player] += sum(bet.stake + bet.vig for bet in seat.bets.values())
        return stacks


def crapssim_table(players: Sequence[BettingStyle]) -> Any | None:
    """Return a crapssim table with the same strategies, or None if it is not installed."""
    try:
        from crapssim.strategy.examples import Pass2Come
        from crapssim.strategy.odds import DontPassOddsMultiplier, PassLineOddsMultiplier
        from crapssim.strategy.single_bet import (
            BetDontPass,
            BetField,
            BetHardWay,
            BetPassLine,
            BetPlace,
            StrategyMode,
        )
        from crapssim.table import Table
    except ImportError:
        return None
    on = StrategyMode.ADD_IF_POINT_ON

    def place(stakes: Mapping[int, int]) -> BetPlace:
        amounts = {number: float(chips) for number, chips in stakes.items()}
        return BetPlace(amounts, mode=on, skip_point=False)

    hard: Any = BetHardWay  # crapssim annotates this argument as a tuple, but expects a number.
    line = BetPassLine(FLAT) + PassLineOddsMultiplier(2)
    strategies = dict(zip(EIGHT_STYLES, (
        line,
        BetDontPass(FLAT_DONT) + DontPassOddsMultiplier(2),
        place({6: 12, 8: 12}),
        BetField(5),
        Pass2Come(FLAT),
        place(INSIDE),
        hard(6, 5) + hard(8, 5),
        BetField(5) + place(CROSS),
    ), strict=True))  # fmt: skip
    hards = hard(4, 5) + hard(6, 5) + hard(8, 5) + hard(10, 5)
    numbers = place(ALL_PLACES)
    strategies[MANY_BETS] = line + numbers + hards + BetField(5)
    table = Table()
    for style in players:
        table.add_player(BUY_IN, strategies[style])
    return table


@dataclass(frozen=True)
class RunResult:
    """Throughput and final balances of one program. `bets_per_s` is 0 for crapssim."""

    rolls_per_s: float
    bets_per_s: float
    balances: list[int]


def run_bitcraps(
    players: Sequence[BettingStyle], rolls: int, seed: int
) -> tuple[RunResult, list[tuple[int, ...]]]:
    """Time one run of BitCraps, and return the result and the dice that were rolled."""
    game = BitCrapsGame(players, seed)
    game.play(WARMUP_ROLLS)
    bets, start = game.bets, time.process_time()
    game.play(rolls)
    seconds = time.process_time() - start
    return RunResult(rolls / seconds, (game.bets - bets) / seconds, game.balances()), game.dice


def run_crapssim(
    players: Sequence[BettingStyle], dice: Iterable[tuple[int, ...]], rolls: int
) -> RunResult | None:
    """Time `rolls` rolls of crapssim, or return None if it is not installed.

    The timed run uses crapssim's own dice. The balances come from a second run that replays `dice`.
    """
    table, replay = crapssim_table(players), crapssim_table(players)
    if table is None or replay is None:
        return None
    table.run(WARMUP_ROLLS, verbose=False)
    start = time.process_time()
    table.run(rolls, verbose=False)
    seconds = time.process_time() - start
    replay.fixed_run(dice)
    return RunResult(
        rolls / seconds, 0, [round(player.total_player_cash) for player in replay.players]
    )


def compare(players: Sequence[BettingStyle], rolls: int, seed: int) -> dict[str, object]:
    """Measure one run of each program with the same strategies and compare their balances."""
    bitcraps, dice = run_bitcraps(players, rolls, seed)
    reference = run_crapssim(players, dice, rolls)
    return {
        **_speedup(bitcraps.rolls_per_s, reference.rolls_per_s if reference else 0.0),
        "bets_per_s": bitcraps.bets_per_s,
        "balance_difference": sum(
            abs(a - b) for a, b in zip(bitcraps.balances, reference.balances, strict=True)
        )
        if reference
        else 0,
    }


def compare_simulation(strategy: str, hands: int, seed: int) -> dict[str, object]:
    """Time both programs in this process. The simulation is one session, so it has no workers."""
    plan = SimulationPlan(
        params=PARAMS, rules=valid_rules(PARAMS), names=(strategy,), hands=hands,
        session_hands=hands, buy_in=BUY_IN, seed=seed,
    )  # fmt: skip
    start = time.process_time()
    rolls = simulate(plan).rolls
    rolls_per_s = rolls / (time.process_time() - start)
    reference = run_crapssim(ONE_PLAYER, (), rolls)
    return _speedup(rolls_per_s, reference.rolls_per_s if reference else 0.0)


def compare_strategy_file(hands: int, seed: int) -> dict[str, object]:
    """Like `compare_simulation`, with the strategy in a user's file."""
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder, "line.py")
        path.write_text(STRATEGY_FILE, encoding="utf-8")
        return compare_simulation(str(path), hands, seed)


def compare_commands(hands: int, seed: int) -> dict[str, object]:
    """Time `bitcraps simulate`, and a script that makes as many rolls with crapssim."""
    options = f"--strategy pass --game craps --json --hands {hands} --buy-in {BUY_IN} --seed {seed}"
    output, seconds = _run_python("-m", "node", "simulate", *options.split())
    rolls = json.loads(output)["rolls"]
    if crapssim_table(ONE_PLAYER) is None:
        return _speedup(rolls / seconds, 0.0)
    _, reference_seconds = _run_python("-c", CRAPSSIM_SCRIPT, str(rolls))
    return _speedup(rolls / seconds, rolls / reference_seconds)


def _run_python(*arguments: str) -> tuple[bytes, float]:
    """Return a Python process's output, and the CPU seconds of it and its children."""
    before = os.times()
    output = subprocess.check_output([sys.executable, "-P", *arguments])
    after = os.times()
    user = after.children_user - before.children_user
    return output, user + after.children_system - before.children_system


def _speedup(rolls_per_s: float, crapssim_rolls_per_s: float) -> dict[str, object]:
    return {
        "rolls_per_s": rolls_per_s,
        "crapssim_rolls_per_s": crapssim_rolls_per_s,
        "crapssim_speedup": rolls_per_s / crapssim_rolls_per_s if crapssim_rolls_per_s else 0.0,
    }


def measure_blocks(operations: int) -> dict[str, object]:
    """Time the execution of one block, including the state fork and the state roots.

    The block holds `operations` operations from 64 players in 16 sessions.
    """
    state = seated_state(sessions=16, seats=4)
    block: list[tuple[int, Operation]] = []
    for number in range(operations // 2):
        player, slot = number % 64, number % 64 % 16
        block += [
            (player, PlaceBet(slot, CrapsBet.PLACE, 6, 6)),
            (player, TakeDown(slot, CrapsBet.PLACE, 6)),
        ]
    start = time.process_time()
    fork = state.fork()
    fork.begin_block(fork.height + 1, fork.time_ms + BLOCK_MS, can_close=True)
    for index, (player, operation) in enumerate(block):
        assert fork.apply(player, operation, index).code == 0
    fork.end_block()
    fork.accounts_root(), fork.sessions_root()
    return {"apply_block_ms": (time.process_time() - start) * 1_000}


def measure_root(players: int, runs: int = 200) -> dict[str, object]:
    """Time one bet and the update of both state roots, with four players per session."""
    state = seated_state(sessions=players // 4, seats=4)
    apply_us, root_us = [], []
    for number in range(runs):
        player = number * 7 % players
        fork = state.fork()
        fork.begin_block(fork.height + 1, fork.time_ms + 1, can_close=True)
        start = time.perf_counter()
        receipt = fork.apply(player, PlaceBet(player % (players // 4), CrapsBet.PLACE, 6, 6), 0)
        placed = time.perf_counter()
        fork.accounts_root(), fork.sessions_root()
        done = time.perf_counter()
        assert receipt.code == 0
        fork.end_block()
        apply_us.append((placed - start) * 1e6)
        root_us.append((done - placed) * 1e6)
        state = fork
    return {"bet_us": statistics.median(apply_us), "root_us": statistics.median(root_us)}


def seated_state(sessions: int, seats: int) -> GameState:
    """Return a state of full sessions. Player p is seated in session p mod `sessions`."""
    players = sessions * seats
    params = msgspec.structs.replace(PARAMS, buy_in=10_000)
    state = GameState.genesis(params, players)
    state.begin_block(1, BLOCK_MS, can_close=True)
    index = 0
    for _ in range(sessions):
        state.apply(0, CreateSession(CRAPS), index)
        index += 1
    for player in range(players):
        assert state.apply(player, Sit(player % sessions), index).code == 0
        index += 1
    state.end_block()
    state.accounts_root(), state.sessions_root()
    return state


def measure_sessions(sessions: int, rounds: int, seed: int) -> dict[str, object]:
    """Measure memory per session and latency per operation with `sessions` concurrent sessions.

    Each session has up to four players, within a total of 1,000. Each round is one block, in which
    every game settles its last roll, takes bets and starts the next roll.
    """
    gc.collect()
    tracemalloc.start()
    before = tracemalloc.get_traced_memory()[0]
    state = seated_state(sessions, min(4, 1_000 // sessions) or 1)
    allocated_bytes = tracemalloc.get_traced_memory()[0] - before
    tracemalloc.stop()
    rng = random.Random(seed)
    latencies: list[float] = []
    players = len(state.accounts)
    seats = players // sessions
    for _ in range(rounds):
        state = state.fork()
        state.begin_block(state.height + 1, state.time_ms + BLOCK_MS, can_close=True)
        for slot in _closed_sessions(state):
            state.settle(slot, digest("bench", state.height.to_bytes(8, "big")))
        index = 0
        for slot in rng.sample(range(sessions), sessions):
            session = state.sessions[slot]
            assert session is not None
            point = session.board[POINT]
            line: list[Operation] = [] if point else [PlaceBet(slot, CrapsBet.PASS, 0, 10)]
            for seat in range(seats):
                player = slot + seat * sessions
                moves = [*line, PlaceBet(slot, CrapsBet.FIELD, 0, 5), Ready(slot)]
                for operation in moves:
                    index = (index + 1) % 65_536
                    start = time.perf_counter()
                    state.apply(player, operation, index)
                    latencies.append(time.perf_counter() - start)
            shooter = state.shooter(slot)
            assert shooter is not None
            state.apply(shooter, Roll(slot), index)
        state.end_block()
        state.accounts_root(), state.sessions_root()
    latencies.sort()
    return {
        "players": len(state.accounts),
        "kib_per_session": allocated_bytes / sessions / 1_024,
        "action_p50_us": quantile(latencies, 500) * 1e6,
        "action_p99_us": quantile(latencies, 990) * 1e6,
    }


def _closed_sessions(state: GameState) -> list[int]:
    return [
        slot
        for slot, session in enumerate(state.sessions)
        if session is not None and session.phase.name == "CLOSED"
    ]


def measure_new_tables() -> dict[str, object]:
    """Time the validation of the app's New table form with each preset, as host and as joiner."""
    cpu_ms: dict[str, object] = {}
    for preset in PRESETS:
        rules_for.cache_clear()  # Host and joiner are different processes, and share no rules.
        start = time.process_time()
        _, params = table_settings(TableRequest("Anna", preset=preset.id))
        hosted = time.process_time()
        rules_for.cache_clear()
        problem = validate_offered_params(params)
        joined = time.process_time()
        assert problem is None, problem
        cpu_ms[f"{preset.id}_host_ms"] = (hosted - start) * 1_000
        cpu_ms[f"{preset.id}_joiner_ms"] = (joined - hosted) * 1_000
    return cpu_ms


def run(runs: int, rolls: int, hands: int) -> dict[str, Any]:
    """Run every measurement `runs` times and return the medians."""
    parts: dict[str, Callable[[int], dict[str, object]]] = {
        "simulate": lambda seed: compare_simulation("pass", hands, seed),
        "simulate_file": lambda seed: compare_strategy_file(hands, seed),
        "simulate_command": lambda seed: compare_commands(hands, seed),
        "simulate_command_long": lambda seed: compare_commands(10 * hands, seed),
        "blocks_eight_players_busy": lambda seed: compare(EIGHT_BUSY, rolls // 4, seed),
        "blocks_eight_same_style": lambda seed: compare(EIGHT_SAME_STYLE, rolls, seed),
        "blocks_eight_styles": lambda seed: compare(EIGHT_STYLES, rolls, seed),
        "blocks_one_player": lambda seed: compare(ONE_PLAYER, rolls * 4, seed),
        "block_of_1000": lambda _seed: measure_blocks(1_000),
        "thousand_players": lambda _seed: measure_root(1_000),
        "sessions_100": lambda seed: measure_sessions(100, 20, seed),
        "sessions_1000": lambda seed: measure_sessions(1_000, 5, seed),
        "new_table": lambda _seed: measure_new_tables(),
    }
    results: dict[str, object] = {"python": platform.python_version(), "runs": runs, "rolls": rolls}
    for name, measure in parts.items():
        results[name] = rounded(medians([measure(seed) for seed in range(runs)]))
    return results


def main() -> None:
    """Run the benchmark from the command line."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--json", action="store_true", help="print one JSON object")
    parser.add_argument("--runs", type=int, default=5)
    parser.add_argument("--rolls", type=int, default=5_000, help="rolls per eight-player run")
    parser.add_argument("--hands", type=int, default=10_000, help="hands per simulation")
    arguments = parser.parse_args()
    results = run(arguments.runs, arguments.rolls, arguments.hands)
    if arguments.json:
        print(json.dumps(results))
    else:
        _print_text(results)
    exit_if_missed(
        *(
            Target(f"{name}, times the speed of crapssim", speedup, minimum=SPEEDUP_MIN)
            for name in ("simulate", "simulate_command_long")
            if (speedup := results[name]["crapssim_speedup"])
        )
    )


def _print_text(results: Mapping[str, object]) -> None:
    for name, value in results.items():
        if isinstance(value, dict):
            print(name)
            for key, metric in value.items():
                print(f"  {key:<22}{metric}")
        else:
            print(f"{name:<24}{value}")


if __name__ == "__main__":
    print_interpreter()
    main()
