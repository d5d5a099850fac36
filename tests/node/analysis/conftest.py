"""What the tests of `bitcraps log` have in common."""

import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.node.analysis.recordings import CALM, ROUGH, Spoken, simulated


@pytest.fixture(scope="session")
def calm(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """An evening without trouble: the folder of four nodes' folders."""
    return simulated(CALM, tmp_path_factory.mktemp("calm"))


@pytest.fixture(scope="session")
def rough(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """An evening with a stall, a restart and a wrong clock."""
    return simulated(ROUGH, tmp_path_factory.mktemp("rough"))


@pytest.fixture(autouse=True)
def kept(tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return where this test alone keeps what it has worked out of recordings."""
    folder = tmp_path_factory.mktemp("kept")
    monkeypatch.setenv("XDG_CACHE_HOME", str(folder))
    return folder / "bitcraps"


@pytest.fixture(autouse=True)
def _utc(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Let the time of the day be that of simulated clocks, wherever this machine is."""
    monkeypatch.setenv("TZ", "UTC")
    time.tzset()
    yield
    monkeypatch.undo()
    time.tzset()


@pytest.fixture
def log(capsys: pytest.CaptureFixture[str]) -> Spoken:
    return Spoken(capsys)
