"""Search for each planted bug. The exit code is 1 if one is missed, or after a false alarm."""

import sys

import click

from node.system import use_utf8_streams
from tests.planted.bugs import BUGS, find_false_alarm, search_for_bug, seed_budgets


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@click.option("--bug", "names", multiple=True, type=click.Choice([bug.name for bug in BUGS]),
              metavar="NAME", help="Test only this planted bug (repeatable).")  # fmt: skip
@click.option("--search-only", is_flag=True, help="Do not run the seeds without a bug.")
def check_bugs(names: tuple[str, ...], *, search_only: bool) -> None:
    """Check that the simulator detects deliberately planted bugs.

    Each bug must violate the expected rule within its budget of seeds, and the same seeds must
    pass without it.
    """
    bugs = [bug for bug in BUGS if not names or bug.name in names]
    found = alarms = 0
    for bug in bugs:
        finding = search_for_bug(bug)
        found += finding.is_expected
        status = f"seed {finding.seed}: {finding.text[:70]}"
        if not finding.is_expected:
            status = "NOT FOUND" if finding.seed is None else f"WRONG RULE at {status}"
        click.echo(f"{bug.name:25} {bug.description:48} {status}")
    budgets = {} if search_only else seed_budgets(bugs)
    for scenario, seeds in budgets.items():
        alarm = find_false_alarm(scenario, seeds)
        alarms += alarm is not None
        status = f"seed {alarm.seed}: {alarm.text}" if alarm else f"{seeds} seeds pass"
        click.echo(f"{'without a bug':25} {scenario:48} {status}")
    click.echo(
        f"{found} of {len(bugs)} planted bugs found, "
        f"{alarms} false alarms in {sum(budgets.values())} seeds"
    )
    sys.exit(int(found < len(bugs) or alarms > 0))


if __name__ == "__main__":
    use_utf8_streams()
    check_bugs()
