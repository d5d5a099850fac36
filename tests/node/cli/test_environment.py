"""An unusual environment gets the usual behavior or one sentence."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from node.analysis.run_cache import RecordedRun, map_runs_cached
from tests.harness.hangs import TIMEOUT_SECONDS

pytestmark = pytest.mark.posix("user entries, and the removal of the current directory")

HOME_VARIABLES = ("HOME", "XDG_DATA_HOME", "XDG_CACHE_HOME", "BITCRAPS_HOME", "USER", "LOGNAME")
NO_USER = "import pwd; pwd.getpwuid = {}.__getitem__"
LATIN_1 = "sys.stdout.reconfigure(encoding='latin-1')"
NO_TEMP = "import tempfile; tempfile._candidate_tempdir_list = list"
FULL_OUTPUT = (
    "import resource; sys.dont_write_bytecode = True; sys.stdout = open('out', 'w'); "
    "resource.setrlimit(resource.RLIMIT_FSIZE, (0, 0))"
)


@pytest.mark.process
@pytest.mark.parametrize(
    ("setup", "command", "code", "text"),
    [
        (NO_USER, "init --data d --nickname Anna", 0, 'Created player "Anna"'),
        (NO_USER, "status", 2, "no home directory: choose a folder with --data"),
        (NO_USER, "verify proof", 2, "proof"),
        (NO_USER, "log .", 2, "recording"),
        ("sys.stdout = None; sys.stdin.isatty = lambda: True", "demo --guests", 2, "in a terminal"),
        (LATIN_1, "init --data d --nickname 葛", 0, r'Created player "\u845b"'),
        ("os.rmdir(os.getcwd())", "status --data d", 2, "cannot find the current directory"),
        (FULL_OUTPUT, "rules", 1, "cannot continue: File too large"),
        (NO_TEMP, "demo --json --rolls 1", 1, "No usable temporary directory"),
    ],
)
def test_command_prints_one_line(
    tmp_path: Path, setup: str, command: str, code: int, text: str
) -> None:
    script = f"import os, sys; {setup}; from node.__main__ import main; main()"
    result = subprocess.run(
        [sys.executable, "-P", "-c", script, *command.split()],
        env={name: value for name, value in os.environ.items() if name not in HOME_VARIABLES},
        cwd=tmp_path, input="", capture_output=True, text=True, check=False,
        timeout=TIMEOUT_SECONDS,
    )  # fmt: skip
    output = result.stdout + result.stderr
    assert (result.returncode, output.count("\n")) == (code, 1), output
    assert text in output


@pytest.mark.parametrize("home", [None, "/" + "a" * 300], ids=["no home", "unusable home"])
def test_runs_are_analyzed_without_a_cache(
    monkeypatch: pytest.MonkeyPatch, home: str | None
) -> None:
    for name in HOME_VARIABLES:
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setattr("pwd.getpwuid", dict[int, object]().__getitem__)
    if home:
        monkeypatch.setenv("HOME", home)
    assert list(map_runs_cached("report", lambda _: b"result", [RecordedRun(())])) == [b"result"]
