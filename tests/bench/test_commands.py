"""Test that `bench.commands` leaves out no command or call, and measures what it says."""

import inspect
import re
import sys

import click
import pytest

from bench import commands, commands_runs
from bench.commands_cases import CASES, Command, Size
from bench.commands_inputs import Inputs
from bench.commands_runs import LIBRARY_SCRIPT, RunFailedError, complete
from bench.processes import ROOT
from netsim.cli import cli as netsim_commands
from node import api
from node.cli.main import commands as bitcraps_commands

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the benchmark needs Linux")

ORPHAN_AT_WORK = """
import subprocess, sys
work = "import time\\nwhile time.process_time() < 0.5: pass\\nprint(flush=True)\\nopen(0).read()"
pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
worker = subprocess.Popen([sys.executable, "-c", work], **pipes)
worker.stdout.readline()
print("worked", flush=True)
worker.wait()
"""


def command_lines(name, command):
    if not isinstance(command, click.Group):
        return [name]
    return [
        line
        for each, child in command.commands.items()
        for line in command_lines(f"{name} {each}", child)
    ]


def test_every_command_has_a_case():
    lines = command_lines("bitcraps", bitcraps_commands) + command_lines("netsim", netsim_commands)
    assert "bitcraps log explain" in lines
    assert [
        line for line in lines if not any(f"{case.line} ".startswith(f"{line} ") for case in CASES)
    ] == []


def test_every_call_of_the_library_is_timed():
    calls = {name for name in api.__all__ if inspect.isfunction(getattr(api, name))} | {
        f"{kind.__name__}.{name}"
        for kind in (api.Player, api.Session)
        for name, _ in inspect.getmembers(kind, inspect.isfunction)
        if not name.startswith("_")
    }
    source = LIBRARY_SCRIPT.read_text(encoding="utf-8")
    assert set(re.findall(r'work\.(?:timing|time_each)\("([\w.]+)"', source)) == calls


@pytest.mark.process
def test_time_of_a_worker_counts_although_nobody_has_waited_for_it(tmp_path, monkeypatch):
    monkeypatch.setitem(commands_runs.PROGRAMS, "python", ("-c",))
    with commands_runs.start(ROOT, ["python", ORPHAN_AT_WORK], tmp_path) as run:
        assert run.wait("worked").cpu_s > 0.4


@pytest.mark.process
def test_command_that_fails_has_no_time(tmp_path):
    with pytest.raises(RunFailedError, match="roulade"):
        complete(ROOT, ["bitcraps", "odds", "--game", "roulade"], tmp_path)


@pytest.mark.process
@pytest.mark.slow
def test_command_reads_a_generated_game(tmp_path):
    inputs = Inputs(ROOT, tmp_path, "sicbo", 1)
    case = Command("bitcraps prove --data {anna} --out proof --roll {size}", Size.ROLLS)
    assert commands.measure_command(case, inputs, 2)[case.line].memory_mb > 10
    with pytest.raises(RunFailedError, match="roll 3"):
        commands.measure_command(case._replace(line=case.line.replace("{size}", "3")), inputs, 2)


@pytest.mark.process
@pytest.mark.slow
@pytest.mark.parametrize("task", commands.LIBRARY_TASKS)
def test_tasks_time_calls(task, tmp_path):
    costs = commands.measure_calls(task, Inputs(ROOT, tmp_path, "craps", 1), 2)
    assert costs
    assert all(cost.cpu_s > 0 for cost in costs.values())
