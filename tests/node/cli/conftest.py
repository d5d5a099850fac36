"""Fixtures for tests that start `bitcraps` commands."""

from collections.abc import Iterator

import pytest

from tests.node.processes import Process


@pytest.fixture
def processes() -> Iterator[list[Process]]:
    """Yield a list of processes that are killed when the test ends."""
    started: list[Process] = []
    yield started
    for process in started:
        process.kill()
        process.communicate()
