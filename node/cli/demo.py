"""`bitcraps demo`: run a table of local node processes, to play at or to watch."""

import json
import sys
from collections.abc import Mapping
from functools import partial
from pathlib import Path

import click

from node.app.demo_table import (
    DEFAULT_NODES,
    MATCH,
    MATCH_RULES,
    NAMES,
    DemoPlan,
    DemoReport,
    play_rolls,
    practice_plan,
    prepare,
)
from node.app.run import run_app
from node.app.signals import run_until_ended
from node.cli.app import ask_for_passphrase
from node.cli.options import WholeNumber, data_option, input_validation
from node.cli.run_options import guests_option
from node.cli.status import roll_to_dict
from node.cli.table_options import game_option
from node.errors import OperatorError, trying_to
from node.game.params import KB_PER_MINUTE_MAX
from node.output import wait_for_reader
from node.results.inspection import NodeSummary, common_height
from node.storage.config import DataDir
from node.storage.files import exists, list_directory
from node.storage.folder import kept_or_temporary
from node.storage.internet import NO_OPTIONS
from node.system import is_terminal

DEFAULT_BOT_ROLLS = 20
"""Number of rolls that bots play when there is no terminal and no `--rolls`."""
ROLLS_MAX = 10_000
QUICK_RULES = ("betting_min_ms=2000", "betting_max_ms=4000", f"kb_per_minute={KB_PER_MINUTE_MAX}")
"""Short timers for a bots-only table, so that an offline shooter delays play only briefly."""


@click.command()
@data_option
@game_option
@click.option(
    "--nodes", type=WholeNumber(1, len(NAMES)), default=DEFAULT_NODES, show_default=True,
    help="Number of node processes at the table.",
)  # fmt: skip
@click.option(
    "--rolls", type=WholeNumber(1, ROLLS_MAX), metavar="N",
    help="Let bots play N rolls, then compare the nodes. Default without a terminal: "
    f"{DEFAULT_BOT_ROLLS}.",
)  # fmt: skip
@click.option(
    "--keep", type=click.Path(path_type=Path), metavar="DIR",
    help="Create the nodes' data directories in DIR and keep them afterwards.",
)  # fmt: skip
@click.option(
    "--join", "joining", type=WholeNumber(0, len(NAMES) - 1), default=0, metavar="K",
    help="Add K more nodes as validators while the game is running.",
)  # fmt: skip
@guests_option
@click.option("--json", "as_json", is_flag=True, help="Print the result as one JSON object.")
def demo(  # noqa: PLR0917  # click passes every option by keyword
    data_dir: DataDir,
    game: str,
    nodes: int,
    rolls: int | None,
    keep: Path | None,
    joining: int,
    guests: bool,
    as_json: bool,
) -> int | None:
    """Try the game against bots, or watch bots play.

    Every player has a node of their own on this computer. In a terminal, you take one of the seats,
    and the table also opens in the app. The default game is then a match.

    With --rolls or without a terminal, only bots play, and the nodes' databases are compared at the
    end. The exit code is 0 only if all nodes have the same rolls and state root and the total of
    chips is unchanged. Latency is measured from bet to finalized block: p50_ms is the median of the
    nodes' medians, and p99_ms is their highest 99th percentile.
    """
    bots_only = (
        rolls is not None or as_json or not (is_terminal(sys.stdin) and is_terminal(sys.stdout))
    )
    with input_validation():
        if keep is not None and exists(keep) and (not keep.is_dir() or list_directory(keep)):
            raise OperatorError(
                f"{str(keep)!r} is not an empty directory; --keep needs a new or empty one"
            )
        if joining and not bots_only:
            raise OperatorError("--join works only in a bots-only demo: add --rolls N")
        if guests and bots_only:
            raise OperatorError("--guests works only when you play in a terminal")
        if nodes + joining > len(NAMES):
            raise OperatorError(
                f"--nodes {nodes} and --join {joining} make {nodes + joining} nodes; the "
                f"limit is {len(NAMES)}"
            )
        if keep is not None:
            with trying_to(f"create {str(keep)!r}"):
                keep.mkdir(parents=True, exist_ok=True)
    with kept_or_temporary(keep) as root:
        if bots_only:
            plan = DemoPlan(
                root=root, names=NAMES[:nodes], you=None, rolls=rolls or DEFAULT_BOT_ROLLS,
                rules=QUICK_RULES, game=game, joining=NAMES[nodes : nodes + joining],
            )  # fmt: skip
            return _run_bots_only(plan, as_json)
        rules = MATCH_RULES if game == MATCH.game else ()
        plan = practice_plan(root, "", nodes, game, rules)
        run_until_ended(
            partial(
                run_app, data_dir, ask_for_passphrase(data_dir), NO_OPTIONS, demo=(plan, guests)
            )
        )
    return 0


def _run_bots_only(plan: DemoPlan, as_json: bool) -> int:
    nodes = prepare(plan)

    async def play() -> int:
        report = await play_rolls(plan, nodes, (lambda _text: None) if as_json else click.echo)
        if as_json:
            click.echo(json.dumps(_report_to_dict(report)))
        elif report.difference is None:
            click.echo(_report_text(report))
        await wait_for_reader()
        if report.difference is not None:
            click.echo(f"bitcraps: the nodes disagree: {report.difference}", err=True)
            return 1
        return 0

    click.echo(f"Starting {len(nodes)} node processes in {plan.root}", err=True)
    code = run_until_ended(play)
    return 1 if code is None else code


def _report_to_dict(report: DemoReport) -> dict[str, object]:
    height = common_height(report.summaries) if report.summaries else 0
    first = next(iter(report.summaries.values()), None)
    return {
        "agree": report.difference is None,
        "difference": report.difference,
        "rolls": [roll_to_dict(roll) for roll in first.rolls] if first else [],
        "heights": {name: summary.height for name, summary in report.summaries.items()},
        "height": height,
        "state_roots": {
            name: summary.roots.get(height, "") for name, summary in report.summaries.items()
        },
        "chips": _chips(first) if first else {},
        "seconds": round(report.seconds, 3),
        "p50_ms": round(report.p50_ms, 3),
        "p99_ms": round(report.p99_ms, 3),
    }


def _chips(summary: NodeSummary) -> Mapping[str, int]:
    table = {"bank": summary.bank, "layout": summary.layout, "minted": summary.minted}
    return {**summary.chips, **table}


def _report_text(report: DemoReport) -> str:
    height = common_height(report.summaries)
    first = next(iter(report.summaries.values()))
    stacks = " · ".join(f"{name} {chips:,}" for name, chips in _chips(first).items())
    return (
        f"{len(report.summaries)} nodes agree at block {height}: state root {first.roots[height]}\n"
        f"chips: {stacks}\n"
        f"{len(first.rolls)} rolls in {report.seconds:.1f} s; bet to final block "
        f"{report.p50_ms:.1f} ms (median), {report.p99_ms:.1f} ms (99th percentile)"
    )
