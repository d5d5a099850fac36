"""Save a finished run: its resolved scenario, result, trace events and SQLite summary."""

import json
import sqlite3
from contextlib import closing
from pathlib import Path

import msgspec

from netsim.model.trace import write_events
from netsim.scenario.schema import format_scenario
from netsim.tiers.outcome import Outcome, Run
from node.system import is_link, remove

SCENARIO_FILE, RESULT_FILE = "scenario.toml", "result.json"
EVENTS_FILE, TRAFFIC_FILE, DATABASE_FILE = "events.jsonl", "traffic.json", "results.sqlite"
_SCHEMA = (
    "CREATE TABLE run (name TEXT, seed INTEGER, verdict TEXT, digest TEXT, token TEXT,"
    " events INTEGER, sim_seconds REAL, wall_seconds REAL)",
    "CREATE TABLE violation (rule TEXT, text TEXT, tbl INTEGER, at_ms INTEGER)",
    "CREATE TABLE counter (name TEXT PRIMARY KEY, count INTEGER)",
    "CREATE TABLE traffic (tbl INTEGER, host INTEGER, kind TEXT, frames INTEGER, bytes INTEGER)",
)


def clear_results(directory: Path) -> None:
    """Create a directory for results, or delete the earlier results in it. Raises `OSError`.

    Its name is predictable, so a link in it or in its place must not redirect the new files.
    """
    if is_link(directory):
        raise OSError(f"{directory} is a link, but must be a directory")
    directory.mkdir(parents=True, exist_ok=True)
    for name in (SCENARIO_FILE, RESULT_FILE, EVENTS_FILE, TRAFFIC_FILE, DATABASE_FILE):
        remove(directory / name)


def save_run(root: Path, outcome: Outcome, run: Run) -> Path:
    """Save a run in its own directory, or else in a new one under `root`; return the path."""
    directory = run.directory or root / f"{outcome.name}-{outcome.seed}-{outcome.digest[:8]}"
    clear_results(directory)
    (directory / SCENARIO_FILE).write_bytes(format_scenario(run.resolved).encode())
    result = json.dumps(outcome.to_dict(), indent=1)
    (directory / RESULT_FILE).write_bytes(f"{result}\n".encode())
    write_events(directory / EVENTS_FILE, run.traces)
    (directory / TRAFFIC_FILE).write_bytes(msgspec.json.encode(run.traffic))
    with closing(sqlite3.connect(directory / DATABASE_FILE)) as db, db:
        _write_database(db, outcome, run)
    return directory


def _write_database(db: sqlite3.Connection, outcome: Outcome, run: Run) -> None:
    for statement in _SCHEMA:
        db.execute(statement)
    db.execute(
        "INSERT INTO run VALUES (?, ?, ?, ?, ?, ?, ?, ?)",
        (
            outcome.name, outcome.seed, outcome.verdict, outcome.digest, outcome.token,
            outcome.events, outcome.sim_seconds, outcome.wall_seconds,
        ),
    )  # fmt: skip
    db.executemany(
        "INSERT INTO violation VALUES (?, ?, ?, ?)",
        [(v.rule, v.text, v.table, v.at_ms) for v in outcome.violations],
    )
    db.executemany("INSERT INTO counter VALUES (?, ?)", sorted(outcome.counters.items()))
    db.executemany(
        "INSERT INTO traffic VALUES (?, ?, ?, ?, ?)",
        sorted(
            (table, host, kind, totals.count, totals.size)
            for table, traffic in run.traffic.items()
            for kind, senders in traffic.totals.items()
            for host, totals in senders.items()
        ),
    )
