"""Shared fixtures for the tests of `bitcraps log`."""

import ctypes
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import platformdirs
import pytest

from tests.node.analysis.recordings import (
    FAULTY_SCENARIO,
    HEALTHY_SCENARIO,
    LogCommand,
    record_scenario,
)


@pytest.fixture(scope="session")
def healthy_table(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A directory with the recordings of four simulated nodes that had no faults."""
    return record_scenario(HEALTHY_SCENARIO, tmp_path_factory.mktemp("calm"))


@pytest.fixture(scope="session")
def faulty_table(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A directory with the recordings of four nodes with a stall, a restart and clock skew."""
    return record_scenario(FAULTY_SCENARIO, tmp_path_factory.mktemp("rough"))


@pytest.fixture(autouse=True)
def cache_dir(tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Give each test its own cache for analysis results, and return its directory."""
    directory = tmp_path_factory.mktemp("kept")
    monkeypatch.setenv("XDG_CACHE_HOME", str(directory))
    monkeypatch.setenv("WIN_PD_OVERRIDE_LOCAL_APPDATA", str(directory))
    return platformdirs.user_cache_path("bitcraps", appauthor=False)


@pytest.fixture(autouse=True)
def _utc(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Use UTC, so that printed times do not depend on this machine's time zone."""
    if sys.platform == "win32":
        tzset = ctypes.cdll.ucrtbase._tzset
    else:
        tzset = time.tzset
    monkeypatch.setenv("TZ", "UTC")
    tzset()
    yield
    monkeypatch.undo()
    tzset()


@pytest.fixture
def log(capsys: pytest.CaptureFixture[str]) -> LogCommand:
    return LogCommand(capsys)
