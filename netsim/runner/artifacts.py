"""The saved files of a run or a sweep: scenario, plug-ins, result, trace and SQLite summary."""

import errno
import json
import os
import shlex
import sqlite3
import subprocess
import sys
from collections.abc import Callable, Iterable, Sequence
from contextlib import closing
from pathlib import Path
from time import time_ns

import msgspec

from netsim.model.trace import write_events
from netsim.scenario.schema import Scenario
from netsim.scenario.toml_format import format_scenario
from netsim.tiers.outcome import Outcome, Run
from node.errors import OperatorError
from node.storage.files import open_regular, write_file
from node.system import IS_WINDOWS, create_private, is_link, remove

SCENARIO_FILE, RESULT_FILE = "scenario.toml", "result.json"
EVENTS_FILE, TRAFFIC_FILE, DATABASE_FILE = "events.jsonl", "traffic.json", "results.sqlite"
REPORT_FILE = "report.html"
TABLE_TRACE_MAX = 40_000
"""Limit on the messages that a run retains per table for its report."""
RUN_TRACE_MAX = 400_000
"""Limit on retained messages for all tables of a run together; about 100 MiB."""
QUERY_STEPS_MAX = 200_000_000
"""Limit on SQLite's steps in one query, because a forged database could make it run forever.

It is enough to sort several million seeds.
"""
COUNTER_COLUMNS = "name TEXT PRIMARY KEY, count INTEGER"
_RUN_COLUMNS = (
    "name TEXT, tier TEXT, seed INTEGER, verdict TEXT, digest TEXT, token TEXT, events INTEGER,"
    " sim_seconds REAL, wall_seconds REAL"
)
"""The SQL columns that summarize a run. Each holds the `Outcome` attribute of the same name."""


def trace_limit_of(scenario: Scenario) -> int:
    """Return how many messages each table of a run retains if the run is saved."""
    return min(TABLE_TRACE_MAX, RUN_TRACE_MAX // scenario.table_count)


def failed_run_name(token: str) -> str:
    """Return the name of the subdirectory in which a sweep saves the failed run of a valid token.

    It includes the digest, so that a run from an earlier sweep is not mistaken for this one.
    """
    _, _, seed, _, _, digest, *_ = token.split(":")
    return f"seed-{seed}-{digest[:8]}"


def prepare_directory(path: Path, option: str) -> None:
    """Create the output directory and check that it is writable, before the run starts.

    Raises:
        OperatorError: It is not. The message suggests `option`.
    """
    # Not `TemporaryFile`, which on Windows retries for hours if it is denied access.
    probe = path / f"probe-{os.getpid()}-{time_ns()}"
    try:
        if any(parent.is_file() for parent in probe.parents):  # Windows reports "not found".
            raise NotADirectoryError(errno.ENOTDIR, "Not a directory")
        path.mkdir(parents=True, exist_ok=True)
        create_private(probe).close()
        remove(probe)
    except OSError as error:
        message = f"{error.strerror}: {path}; choose another directory with {option}"
        raise OperatorError(message) from None


def try_save(save: Callable[[], Path | None]) -> Path | None:
    """Call `save` and return its directory. On failure, print a warning and return None."""
    try:
        return save()
    except (OSError, OperatorError, sqlite3.Error) as error:
        sys.stderr.write(f"Could not save all results: {error}\n")
        return None


def save_shrunk(directory: Path, scenario: Scenario, outcome: Outcome) -> Path:
    """Write a shrunk scenario to a new file in `directory`, and return the file's path."""
    stem = f"shrunk-{outcome.violations[0].rule}.{outcome.seed}"
    # An earlier result may have been edited since, so keep it.
    path, number = directory / f"{stem}.toml", 1
    while os.path.lexists(path):
        number += 1
        path = directory / f"{stem}-{number}.toml"
    write_file(path, format_scenario(scenario).encode(), replace=False)
    return path


def start_results(directory: Path, scenario: Scenario, result: object) -> None:
    """Write a scenario, its plug-ins and a JSON result to `directory`, replacing earlier results.

    The directory's name is predictable, so someone could prepare a symbolic link that redirects the
    new files. Links in the directory are therefore removed, and not followed. Raises `OSError`,
    also if the directory itself is a link.
    """
    if is_link(directory):
        raise OSError(f"{directory} is a link, but must be a directory")
    directory.mkdir(parents=True, exist_ok=True)
    texts = {plugin.name: plugin.source or "" for plugin in scenario.plugins}
    texts[SCENARIO_FILE] = format_scenario(scenario)
    texts[RESULT_FILE] = f"{json.dumps(result, indent=1)}\n"
    for name in (*texts, EVENTS_FILE, TRAFFIC_FILE, DATABASE_FILE, REPORT_FILE):
        remove(directory / name)
    for name, text in texts.items():
        (directory / name).write_bytes(text.encode())


def format_command(words: Sequence[str], plugins: Iterable[str], directory: Path) -> str:
    """Return the `netsim` shell command `words`, with the plug-ins of a saved run or sweep.

    The command loads the copy of each plug-in in `directory`, because the original may have been
    edited since. A plug-in without such a copy is loaded from the current folder.
    """
    words = list(words)
    for name in plugins:
        words += ["--plugin", str(directory / name) if (directory / name).exists() else name]
    return f"netsim {subprocess.list2cmdline(words) if IS_WINDOWS else shlex.join(words)}"


def save_run(root: Path, outcome: Outcome, run: Run) -> Path:
    """Save a simulation run's results, and return the directory that holds them.

    That is `run.directory` if it is set, and otherwise a directory under `root`.
    """
    directory = run.directory or root / f"{outcome.name}-{outcome.seed}-{outcome.digest[:8]}"
    start_results(directory, run.resolved, outcome.to_dict())
    write_events(directory / EVENTS_FILE, run.traces)
    (directory / TRAFFIC_FILE).write_bytes(msgspec.json.encode(run.traffic))
    totals = [getattr(outcome, column.split()[0]) for column in _RUN_COLUMNS.split(",")]
    violations = [(v.rule, v.text, v.table, v.at_ms) for v in outcome.violations]
    frames = sorted(
        (table, host, kind, sent.count, sent.size)
        for table, traffic in run.traffic.items()
        for kind, senders in traffic.totals.items()
        for host, sent in senders.items()
    )
    write_database(
        directory,
        ("run", _RUN_COLUMNS, [totals]),
        ("violation", "rule TEXT, text TEXT, tbl INTEGER, at_ms INTEGER", violations),
        ("counter", COUNTER_COLUMNS, outcome.counters.items()),
        ("traffic", "tbl INTEGER, host INTEGER, kind TEXT, frames INTEGER, bytes INTEGER", frames),
    )
    return directory


def write_database(directory: Path, *tables: tuple[str, str, Iterable[Sequence[object]]]) -> None:
    """Create the SQLite summary from each table's name, column definitions and rows."""
    with closing(sqlite3.connect(directory / DATABASE_FILE)) as db, db:
        for name, columns, rows in tables:
            db.execute(f"CREATE TABLE {name} ({columns})")
            marks = ", ".join("?" for _ in columns.split(","))
            db.executemany(f"INSERT INTO {name} VALUES ({marks})", rows)  # noqa: S608  (our own names)


def query_sweep(directory: Path, query: str, *values: int) -> list[tuple[object, ...]]:
    """Return the rows of a query on a saved sweep's database. Their values may be forged.

    Raises:
        OperatorError: `directory` has no readable database of a sweep.
    """
    path = directory / DATABASE_FILE
    try:
        open_regular(path).close()  # SQLite would create a missing file, and wait for a pipe.
        with closing(sqlite3.connect(path)) as db:
            db.set_progress_handler(lambda: 1, QUERY_STEPS_MAX)
            return db.execute(query, values).fetchall()
    except (OSError, sqlite3.Error) as error:
        raise OperatorError(f"{directory} does not contain a saved sweep: {error}") from None
