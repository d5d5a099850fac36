"""`bitcraps simulate`: compare betting strategies by playing many hands offline."""

import json
import sys
from collections.abc import Sequence
from contextlib import redirect_stdout
from typing import Any

import click

from node.bots.simulated_player import StrategyOutcome
from node.bots.simulation import Result, SimulationPlan, simulate as play
from node.bots.strategies import check_strategy, is_strategy_file, strategies_of
from node.bots.strategies.user_file import check_strategy_file
from node.cli.options import WholeNumber, input_validation
from node.cli.progress import ProgressLine
from node.cli.table_options import params_options
from node.errors import OperatorError
from node.game.params import GameParams
from node.game.registry import BUILT_IN
from node.game.rules import GameRules
from node.views.columns import max_width, pad
from node.views.wording import plural

HANDS_MAX = 1_000_000
SEED_MAX = 2**63 - 1
STRATEGIES_MAX = 16
PERCENTS = (5, 25, 50, 75, 95)
SESSION_HANDS = 20
"""Default length of a simulated session: about two hours, at about eight rolls per hand."""
BUY_IN = 500


@click.command()
@params_options
@click.option(
    "--strategy", "names", required=True, metavar="A,B,...",
    help="Strategies to compare: Python files of your own (FILE.py), or built-in ones. "
    + "; ".join(f"{game}: {', '.join(strategies_of(game))}" for game in BUILT_IN) + ".",
)  # fmt: skip
@click.option(
    "--hands", type=WholeNumber(1, HANDS_MAX), default=10_000, show_default=True,
    help="Total number of hands that each strategy plays.",
)  # fmt: skip
@click.option(
    "--session-hands", type=WholeNumber(1, HANDS_MAX), default=SESSION_HANDS, show_default=True,
    help="Hands per session. Each session starts with a fresh buy-in.",
)  # fmt: skip
@click.option(
    "--buy-in", type=WholeNumber(1, 10**9), default=BUY_IN, show_default=True, metavar="CHIPS",
    help="Chips at the start of each session.",
)  # fmt: skip
@click.option(
    "--seed", type=WholeNumber(0, SEED_MAX), default=1, show_default=True,
    help="Seed for the dice and the random strategies.",
)  # fmt: skip
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object.")
def simulate(
    params: GameParams,
    rules: GameRules,
    *,
    names: str,
    hands: int,
    session_hands: int,
    buy_in: int,
    seed: int,
    as_json: bool,
) -> None:
    """Compare betting strategies over many simulated hands.

    Uses the real game engine, but no network, and does not change the data directory. The results
    are percentiles of the bankroll at the end of a session, including bets still on the layout. A
    strategy is ruined when it has no bets up and cannot afford its next bet.
    """
    # A strategy file may print, and standard output is only for the results.
    with input_validation(), redirect_stdout(sys.stderr):
        plan = SimulationPlan(
            params=params, rules=rules, names=_parse_strategies(names, rules),
            hands=hands, session_hands=session_hands, buy_in=buy_in, seed=seed,
        )  # fmt: skip
    with redirect_stdout(sys.stderr), ProgressLine() as line:
        result = play(plan, line.warn, lambda done: line.count(done, hands, "hands"))
    click.echo(json.dumps(_result_to_dict(plan, result)) if as_json else _result_text(plan, result))


def _parse_strategies(names: str, rules: GameRules) -> tuple[str, ...]:
    selected = tuple(name.strip() for name in names.split(","))
    for name in selected:
        check_strategy(rules, name)
        if is_strategy_file(name):
            check_strategy_file(name)
    if len(selected) > STRATEGIES_MAX or len(dict.fromkeys(selected)) < len(selected):
        raise OperatorError(
            f"{names!r}: name each strategy once, and at most {STRATEGIES_MAX} of them"
        )
    return selected


def percentile(ascending: Sequence[int], percent: int) -> int:
    """Return the nearest-rank percentile of values that are sorted in ascending order."""
    return ascending[max(0, -(-len(ascending) * percent // 100) - 1)]


def _outcome_to_dict(outcome: StrategyOutcome) -> dict[str, Any]:
    final = outcome.final()
    quantiles = {f"p{percent}": percentile(final, percent) for percent in PERCENTS}
    quantiles["median"] = quantiles.pop("p50")
    return {
        **quantiles,
        "mean": sum(final) / len(final),
        "ruin": outcome.ruined / len(final),
        "refused": outcome.refused,
    }


def _result_to_dict(plan: SimulationPlan, result: Result) -> dict[str, Any]:
    return {
        "game": plan.rules.name,
        "seed": plan.seed,
        "hands": result.hands,
        "rolls": result.rolls,
        "sessions": len(result.outcomes[0].bankrolls),
        "hands_per_session": plan.session_hands,
        "buy_in": plan.buy_in,
        "strategies": {outcome.name: _outcome_to_dict(outcome) for outcome in result.outcomes},
    }


def _result_text(plan: SimulationPlan, result: Result) -> str:
    sessions = len(result.outcomes[0].bankrolls)
    width = max(12, max_width(plan.names))
    lines = [
        f"{plural(sessions, 'session')} of {plural(plan.session_hands, 'hand')} "
        f"at {plan.rules.name}, {plural(result.rolls, 'roll')}, "
        f"{plan.buy_in:,} starting chips, seed {plan.seed}",
        f"{'strategy':<{width}}{'p5':>8}{'p25':>8}{'median':>8}{'p75':>8}{'p95':>8}"
        f"{'mean':>10}{'ruin':>9}",
    ]
    for outcome in result.outcomes:
        row = _outcome_to_dict(outcome)
        lines.append(
            f"{pad(outcome.name, width)}"
            f"{row['p5']:>8}{row['p25']:>8}{row['median']:>8}{row['p75']:>8}"
            f"{row['p95']:>8}{row['mean']:>10.1f}{row['ruin'] * 100:>8.1f}%"
        )
    return "\n".join(lines)
