"""Save a finished run: its resolved scenario, plug-ins, result, trace events and SQLite summary."""

import json
import shlex
import sqlite3
import subprocess
from collections.abc import Iterable
from contextlib import closing
from pathlib import Path

import msgspec

from netsim.model.trace import write_events
from netsim.scenario.schema import Scenario, format_scenario
from netsim.tiers.outcome import Outcome, Run
from node.system import IS_WINDOWS, is_link, remove

SCENARIO_FILE, RESULT_FILE = "scenario.toml", "result.json"
EVENTS_FILE, TRAFFIC_FILE, DATABASE_FILE = "events.jsonl", "traffic.json", "results.sqlite"
_SCHEMA = (
    "CREATE TABLE run (name TEXT, seed INTEGER, verdict TEXT, digest TEXT, token TEXT,"
    " events INTEGER, sim_seconds REAL, wall_seconds REAL)",
    "CREATE TABLE violation (rule TEXT, text TEXT, tbl INTEGER, at_ms INTEGER)",
    "CREATE TABLE counter (name TEXT PRIMARY KEY, count INTEGER)",
    "CREATE TABLE traffic (tbl INTEGER, host INTEGER, kind TEXT, frames INTEGER, bytes INTEGER)",
)


def start_results(directory: Path, scenario: Scenario, result: object) -> None:
    """Write a scenario, its plug-ins and a JSON result, in place of any earlier results.

    The directory's name is predictable, so a link in it or in its place must not redirect the new
    files. Raises `OSError`.
    """
    if is_link(directory):
        raise OSError(f"{directory} is a link, but must be a directory")
    directory.mkdir(parents=True, exist_ok=True)
    texts = {plugin.name: plugin.source or "" for plugin in scenario.plugins}
    texts[SCENARIO_FILE] = format_scenario(scenario)
    texts[RESULT_FILE] = f"{json.dumps(result, indent=1)}\n"
    for name in (*texts, EVENTS_FILE, TRAFFIC_FILE, DATABASE_FILE):
        remove(directory / name)
    for name, text in texts.items():
        (directory / name).write_bytes(text.encode())


def replay_command(token: str, seed: int, plugins: Iterable[str], directory: Path) -> str:
    """Return the shell command that repeats a run, or a seed of a sweep, saved in `directory`.

    Without a token, it runs the saved scenario. It uses the saved copy of each plug-in, because the
    original may have been edited since. If there is no copy, it names a file in the current folder.
    """
    words = (
        ["replay", token] if token else ["run", str(directory / SCENARIO_FILE), f"--seed={seed}"]
    )
    for name in plugins:
        words += ["--plugin", str(directory / name) if (directory / name).exists() else name]
    return f"netsim {subprocess.list2cmdline(words) if IS_WINDOWS else shlex.join(words)}"


def save_run(root: Path, outcome: Outcome, run: Run) -> Path:
    """Save a run in its own directory, or else in a new one under `root`; return the path."""
    directory = run.directory or root / f"{outcome.name}-{outcome.seed}-{outcome.digest[:8]}"
    start_results(directory, run.resolved, outcome.to_dict())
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
