"""Benchmark the game rules, the ledger and the state roots, without network or disk.

`bet` is one accepted place bet, from operation to receipt, at a table with 1,000 sessions. `block`
is building a block of 1,000 such operations from verified actions: state fork, rules, ledger,
receipts and both roots. `root` is updating the roots after one bet at a table with 1,000 players.
"""

import argparse
import gc
import json
import time
from collections.abc import Callable, Sequence
from typing import Any

from bench import print_interpreter
from bench.commit_node import STAKE
from bench.measures import quantile, rounded
from bench.table import PARAMS, SESSIONS_MAX, make_keys
from bench.targets import Target, exit_if_missed
from consensus.crypto.signing import verify
from consensus.encoding import Digest, digest
from consensus.protocol.messages import BlockHash
from node.game.craps.bets import POINTS, CrapsBet
from node.game.operations import CreateSession, Operation, PlaceBet, Sit, TakeDown
from node.game.registry import CRAPS
from node.game.state import GameState
from node.replica.execution import Execution
from node.replica.membership import Membership, new_member
from node.replica.mempool import Mempool, sign_action
from node.replica.state import ChainContext, genesis_state
from node.storage.table_file import member_of

PLAYERS = 4
MANY_PLAYERS = 1_000
BETS = 20_000
BLOCKS = 30
BLOCK_OPERATIONS = 1_000
ROOTS = 300
BET_P99_US_MAX = 1_000
"""Target for the p99 time of one bet, low enough that a player never notices it."""


def timed_us(function: Callable[[], object]) -> float:
    """Return the wall-clock microseconds of one call."""
    start = time.perf_counter_ns()
    function()
    return (time.perf_counter_ns() - start) / 1000


def apply_checked(state: GameState, player: int, operation: Operation) -> None:
    """Apply `operation` and assert that it is accepted."""
    receipt = state.apply(player, operation, 0)
    assert receipt.code == 0, receipt


def apply_refused(state: GameState, player: int, operation: Operation) -> None:
    """Apply `operation` and assert that it is refused."""
    receipt = state.apply(player, operation, 0)
    assert receipt.code != 0, receipt


def summarize(name: str, durations_us: Sequence[float]) -> dict[str, object]:
    """Return the p50 and p99 of `durations_us`, under keys that start with `name`."""
    ascending = sorted(durations_us)
    return {f"{name}_p50_us": quantile(ascending, 500), f"{name}_p99_us": quantile(ascending, 990)}


def measure_bets() -> dict[str, object]:
    """Time creating 1,000 sessions, then placing and taking down bets across all of them."""
    state = GameState.genesis(PARAMS, PLAYERS)
    state.begin_block(1, 1, can_close=False)
    created = [
        timed_us(lambda: apply_checked(state, 0, CreateSession(CRAPS))) for _ in range(SESSIONS_MAX)
    ]
    for session in range(SESSIONS_MAX):
        for player in range(PLAYERS):
            apply_checked(state, player, Sit(session))
    bets, refusals, downs = [], [], []
    for i in range(BETS):
        if i % BLOCK_OPERATIONS == 0:
            state.end_block()
            state = state.fork()
            state.begin_block(state.height + 1, state.time_ms + 1, can_close=False)
        player, session = i % PLAYERS, i * 7 % SESSIONS_MAX
        number = POINTS[i % len(POINTS)]
        place = PlaceBet(session, CrapsBet.PLACE, number, STAKE)
        down = TakeDown(session, CrapsBet.PLACE, number)
        bets.append(timed_us(lambda: apply_checked(state, player, place)))  # noqa: B023  (called at once)
        too_large = PlaceBet(session, CrapsBet.PLACE, number, PARAMS.buy_in)
        refusals.append(timed_us(lambda: apply_refused(state, player, too_large)))  # noqa: B023
        downs.append(timed_us(lambda: apply_checked(state, player, down)))  # noqa: B023
    return {
        "sessions": len(created),
        **summarize("create_session", created),
        **summarize("bet", bets),
        **summarize("refusal", refusals),
        **summarize("take_down", downs),
    }


def measure_blocks() -> dict[str, object]:
    """Time building blocks of 1,000 operations, with one signed action from each of 4 players."""
    keys = make_keys(PLAYERS)
    chain_id = digest("bench", b"chain")
    context = ChainContext(chain_id, PARAMS, verify)
    membership = Membership.genesis(
        [
            new_member(member_of(member_keys, f"player {i}"), votes=True, stack=PARAMS.buy_in)
            for i, member_keys in enumerate(keys)
        ],
        range(PLAYERS),
    )
    mempool = Mempool(chain_id, verify)
    base = BlockHash(Digest(bytes(32)))
    state = genesis_state(context, membership)
    mempool.prune(state.game.accounts, membership)
    execution = Execution(context, base, state, mempool, lambda _state: ())
    sit: list[Operation] = [Sit(session) for session in range(16)]
    per_player = BLOCK_OPERATIONS // PLAYERS
    place: list[Operation] = [
        PlaceBet(i % 16, CrapsBet.PLACE, POINTS[i // 16 % 6], STAKE) for i in range(per_player)
    ]
    contents: list[list[Operation]] = [[CreateSession(CRAPS)] * 16, sit, *[place] * BLOCKS]
    durations_us = []
    for height, operations in enumerate(contents, start=1):
        for player in range(1 if height == 1 else PLAYERS):
            seq = height if player == 0 else height - 1
            mempool.add(sign_action(keys[player].identity, chain_id, player, seq, operations))
        durations_us.append(timed_us(lambda: execution.build(base, height, height, height)))  # noqa: B023
        block = BlockHash(digest("bench", height.to_bytes(8, "big")))
        execution.adopt(block)
        execution.finalize(block)
        codes = {r.code for _, _, receipts in execution.final.result.actions for r in receipts}
        assert codes == {0}, codes
        base = block
    metrics = summarize("block", durations_us[2:])
    return {"block_operations": per_player * PLAYERS, **metrics}


def measure_roots() -> dict[str, object]:
    """Time the state fork and root update for one bet per block, with 1,000 players."""
    state = GameState.genesis(PARAMS, MANY_PLAYERS)
    state.begin_block(1, 1, can_close=False)
    for session in range(MANY_PLAYERS // 10):
        apply_checked(state, 0, CreateSession(CRAPS))
        for player in range(10 * session, 10 * session + 10):
            apply_checked(state, player, Sit(session))
    forks, roots = [], []
    for i in range(ROOTS):
        state.accounts_root(), state.sessions_root()
        start = time.perf_counter_ns()
        state = state.fork()
        forks.append((time.perf_counter_ns() - start) / 1000)
        state.begin_block(i + 2, i + 2, can_close=False)
        player = i * 37 % MANY_PLAYERS
        apply_checked(
            state, player, PlaceBet(player // 10, CrapsBet.PLACE, POINTS[i % len(POINTS)], STAKE)
        )
        roots.append(timed_us(lambda: (state.accounts_root(), state.sessions_root())))  # noqa: B023
    return {"players": MANY_PLAYERS, **summarize("fork", forks), **summarize("root", roots)}


def measure() -> dict[str, Any]:
    """Run all measurements and return the results."""
    gc.collect()
    gc.freeze()
    metrics = {**measure_bets(), **measure_blocks(), **measure_roots()}
    return {"benchmark": "runtime", **rounded(metrics)}


def format_results(result: dict[str, Any]) -> str:
    """Format the results as a text table."""
    lines = [f"{'':34}{'p50 us':>10}{'p99 us':>10}"]
    for name, label in (
        ("bet", "one accepted bet"),
        ("refusal", "refusing a bet that is too large"),
        ("take_down", "taking down one bet"),
        ("create_session", f"creating one of {result['sessions']} sessions"),
        ("block", f"a block of {result['block_operations']} operations"),
        ("fork", f"forking a state of {result['players']} players"),
        ("root", "state roots after one bet"),
    ):
        lines.append(
            f"{label:34}{result[f'{name}_p50_us']:>10.4g}{result[f'{name}_p99_us']:>10.4g}"
        )
    return "\n".join(lines)


def main() -> None:
    """Run the benchmark from the command line."""
    parser = argparse.ArgumentParser(
        prog="python -m bench.runtime", description="Time the game rules."
    )
    parser.add_argument("--json", action="store_true", help="print one JSON object")
    arguments = parser.parse_args()
    result = measure()
    print(json.dumps(result, indent=2) if arguments.json else format_results(result))
    names = "bet_p99_us", "refusal_p99_us"
    exit_if_missed(*(Target(name, result[name], BET_P99_US_MAX) for name in names))


if __name__ == "__main__":
    print_interpreter()
    main()
