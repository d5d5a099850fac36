"""The table of results that the release check prints, and writes into the testing guide."""

import textwrap
from collections.abc import Sequence
from pathlib import Path
from typing import Literal

from node.errors import OperatorError
from tests.release.runner import CriterionError, ResultStore, Step

GUIDE = Path("docs/testing.md")
BEGIN_MARKER = "<!-- begin of the release results -->\n"
END_MARKER = "<!-- end of the release results -->\n"
COLUMNS = 120

Status = Literal["passed", "failed", "unfinished"]


def judge(store: ResultStore, step: Step) -> tuple[Status, str]:
    """Return the status of a step, with its counts or the reason why it has not passed."""
    results = store.read(step)
    if failed := [name for name, result in results.items() if result.code]:
        return "failed", f"failed jobs: {', '.join(failed)}"
    if len(results) < len(step.jobs):
        return "unfinished", f"{len(results)} of {len(step.jobs)} jobs done"
    try:
        return "passed", step.summarize(list(results.values()))
    except CriterionError as error:
        return "failed", str(error)


def format_report(store: ResultStore, steps: Sequence[Step], commit: str) -> str:
    """Return the results of all steps as Markdown, with the commit, the dates and the machines."""
    results = [result for step in steps for result in store.read(step).values()]
    dates = sorted({result.date for result in results})
    when = f"on {dates[0]}" if len(dates) == 1 else f"from {dates[0]} to {dates[-1]}"
    machines = " and on ".join(sorted({result.machine for result in results}))
    introduction = (
        f"`make release-check` gave these results for commit {commit} {when}, on {machines}. Later "
        "commits may change Markdown files, for example to add this table; `make test` checks them."
    )
    lines = [*textwrap.wrap(introduction, COLUMNS, break_on_hyphens=False), ""]
    lines += ["| Step | Suite | Status | Result |", "|---|---|---|---|"]
    for step in steps:
        status, text = judge(store, step)
        lines.append(f"| {step.name} | {step.title} | {status} | {text} |")
    return "\n".join(lines) + "\n"


def write_report(root: Path, report: str) -> None:
    """Replace the text between the markers in the testing guide."""
    before, begin, rest = (root / GUIDE).read_text("utf-8").partition(BEGIN_MARKER)
    _, end, after = rest.partition(END_MARKER)
    if not end:
        raise OperatorError(f"{GUIDE} lacks the comments around the release results; restore them")
    (root / GUIDE).write_bytes(f"{before}{begin}\n{report}\n{end}{after}".encode())
