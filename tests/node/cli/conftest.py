"""Fixtures for tests that start `bitcraps` commands."""

from collections.abc import Callable, Iterator
from typing import TypeAlias

import pytest

from node.cli.main import run_command
from tests.node.processes import Process

UsageErrorRunner: TypeAlias = Callable[..., str]


@pytest.fixture
def processes() -> Iterator[list[Process]]:
    """Yield a list of processes that are killed when the test ends."""
    started: list[Process] = []
    yield started
    for process in started:
        process.kill()
        process.communicate()


@pytest.fixture
def usage_error_of(capsys: pytest.CaptureFixture[str]) -> UsageErrorRunner:
    """Return a function that runs a command in-process and returns its one-line usage error."""

    def run(*args: object) -> str:
        capsys.readouterr()
        assert run_command([str(word) for word in args]) == 2
        output, errors = capsys.readouterr()
        assert output == ""
        (line,) = errors.splitlines()
        return line.removeprefix("bitcraps: ")

    return run
