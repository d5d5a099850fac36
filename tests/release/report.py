"""The page with the table of results.

The table is the lasting record of the release check. Each row names the commit that it tested, and
stays until its step has finished on other code. The check can therefore resume in another clone.
"""

import re
import textwrap
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from node.errors import OperatorError
from node.system import count_cores
from tests.release.runner import CriterionError, ResultStore, Step

RESULTS_PAGE = Path("docs/release-results.md")
BEGIN_MARKER = "<!-- begin of the release results -->\n"
END_MARKER = "<!-- end of the release results -->\n"
COLUMNS = 120
HEADER = (
    "| Step | Suite | Commit | Date | Minutes | Status | Result |",
    "|---|---|---|---|--:|---|---|",
)
ROW = re.compile(
    r"^\| (?P<step>\S+) \| .*? \| (?P<commit>\w+) <!-- (?P<code_hash>\w+) (?P<machine>.*?) --> "
    r"\| (?P<date>\S+) \| (?P<minutes>\d+) \| (?P<status>\w+) \| (?P<text>.*) \|$",
    re.MULTILINE,
)
"""Matches the row of a step that has finished. The comment is invisible in the rendered page."""


@dataclass(frozen=True)
class Row:
    """The outcome of one step.

    Attributes:
        status: `passed`, `failed` or `unfinished`. An unfinished row has only this and `text`.
        text: The step's counts, or the reason why it has not passed.
        commit: The commit that was tested.
        code_hash: The hash of the step's jobs and input files, from `hash_step`.
        machine: The machine on which the last job ran.
        date: The day on which the last job ended, in UTC.
        minutes: How long the step occupied the machine. A job on one of two cores counts half.
    """

    status: str
    text: str
    commit: str = ""
    code_hash: str = ""
    machine: str = ""
    date: str = ""
    minutes: int = 0


def judge(store: ResultStore, step: Step, commit: str) -> Row:
    """Return the outcome of a step's jobs on the current code, which is that of `commit`."""
    results = store.read(step)
    if failed := [name for name, result in results.items() if result.code]:
        status, text = "failed", f"failed jobs: {', '.join(failed)}"
    elif len(results) < len(step.jobs):
        return Row("unfinished", f"{len(results)} of {len(step.jobs)} jobs done")
    else:
        try:
            status, text = "passed", step.summarize(list(results.values()))
        except CriterionError as error:
            status, text = "failed", str(error)
    seconds = sum(
        results[job.name].seconds / (1 if job.is_exclusive else count_cores())
        for job in step.jobs
        if job.name in results
    )
    last = max(results.values(), key=lambda result: result.date)
    minutes = round(seconds / 60)
    return Row(status, text, commit, store.hashes[step.name], last.machine, last.date, minutes)


def _split_page(root: Path) -> tuple[str, str, str]:
    """Return the text of the results page before, between and after the markers."""
    before, _, rest = (root / RESULTS_PAGE).read_text("utf-8").partition(BEGIN_MARKER)
    table, end, after = rest.partition(END_MARKER)
    if not end:
        raise OperatorError(
            f"{RESULTS_PAGE} lacks the comments around the release results; restore them"
        )
    return before, table, after


def read_rows(root: Path) -> dict[str, Row]:
    """Return the finished rows of the table in the results page, by the name of their step."""
    return {
        match["step"]: Row(
            match["status"], match["text"], match["commit"], match["code_hash"], match["machine"],
            match["date"], int(match["minutes"]),
        )
        for match in ROW.finditer(_split_page(root)[1])
    }  # fmt: skip


def format_total(rows: Sequence[Row]) -> str:
    """Return a sentence that says how many steps have passed, and how long all of them took."""
    passed = sum(row.status == "passed" for row in rows)
    hours, minutes = divmod(sum(row.minutes for row in rows), 60)
    duration = f"{hours} h {minutes} min"
    return f"{passed} of {len(rows)} steps have passed. The finished steps took {duration}."


def write_rows(root: Path, steps: Sequence[Step], rows: Sequence[Row]) -> None:
    """Replace the table in the results page. `rows` has one row for each step, in their order."""
    introduction = format_total(rows)
    if machines := sorted({row.machine for row in rows if row.machine}):
        introduction += f" They ran on {' and on '.join(machines)}."
    lines = [*textwrap.wrap(introduction, COLUMNS, break_on_hyphens=False), "", *HEADER]
    for step, row in zip(steps, rows, strict=True):
        run = ("", "", "")
        if row.commit:
            run = (
                f"{row.commit} <!-- {row.code_hash} {row.machine} -->",
                row.date,
                str(row.minutes),
            )
        lines.append(f"| {' | '.join((step.name, step.title, *run, row.status, row.text))} |")
    before, _, after = _split_page(root)
    table = "\n".join(lines)
    (root / RESULTS_PAGE).write_bytes(
        f"{before}{BEGIN_MARKER}\n{table}\n\n{END_MARKER}{after}".encode()
    )
