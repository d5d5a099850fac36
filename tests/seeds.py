"""A pytest plug-in that gives tests a seed, and runs trio tests on the simulated operating system.

docs/how-to/write-tests.md describes the options.
"""

import inspect
import os
import re
import shlex
from collections.abc import Awaitable, Callable, Generator, Sequence
from pathlib import Path

import pytest

from tests.harness.simulated_os import run_simulated
from tests.servers import SERVER_FIXTURES

DEFAULT_SEED = 0
REAL_OS_MARKS = ("real_os", "process", "namespace", "needs")
OWN_CLOCK_FIXTURES = frozenset({"autojump_clock", "mock_clock"})
TRANSPORT_TESTS = Path(__file__).parent / "transport"
"""These tests cover the code that the simulated sockets replace."""
_SEED_ID = re.compile(r"\[seed=\d+\]$|(?<=\[)seed=\d+-|-seed=\d+(?=[-\]])")
"""Matches what `--seeds` adds to the id of a test."""


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the options `--seed`, `--seeds` and `--real-os`."""
    parser.addoption(
        "--seed", type=int, default=DEFAULT_SEED, help="the seed of the tests that have one"
    )
    parser.addoption(
        "--seeds",
        type=int,
        default=1,
        metavar="COUNT",
        help="run each test that has a seed with this many seeds, from --seed on",
    )
    parser.addoption(
        "--real-os",
        action="store_true",
        default=os.name != "posix",  # There, a node's control socket uses its host's loopback.
        help="run trio tests with real time, sockets and threads, instead of simulated ones",
    )


def _is_simulated(test: pytest.Function, fixtures: Sequence[str]) -> bool:
    """Return True for a trio test that asks for neither the real system nor a clock of its own."""
    return (
        inspect.iscoroutinefunction(test.function)
        and not test.config.getoption("--real-os")
        and not test.path.is_relative_to(TRANSPORT_TESTS)
        and not any(map(test.get_closest_marker, REAL_OS_MARKS))
        and not any("run" in mark.kwargs for mark in test.iter_markers("trio"))
        and OWN_CLOCK_FIXTURES.isdisjoint(fixtures)
        and SERVER_FIXTURES.isdisjoint(fixtures)
    )


def _is_seeded(test: pytest.Function, fixtures: Sequence[str]) -> bool:
    """Return True if `--seed` affects a test. It does not replace a parameter named `seed`."""
    parameters = (str(mark.args[0]) for mark in test.iter_markers("parametrize"))
    lists_seeds = any(re.search(r"\bseed\b", names) for names in parameters)
    return _is_simulated(test, fixtures) or ("seed" in fixtures and not lists_seeds)


def _seed_of(test: pytest.Item) -> int:
    parameters = test.callspec.params if hasattr(test, "callspec") else {}
    return int(parameters.get("_further_seeds", test.config.getoption("--seed")))


@pytest.fixture(autouse=True)
def _further_seeds() -> None:
    """Exists so that `--seeds` can parametrize any test."""


@pytest.fixture
def seed(request: pytest.FixtureRequest) -> int:
    """The seed for a test that builds its own simulation. The test must pass with any seed."""
    return _seed_of(request.node)


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Repeat each seeded test for the seeds that `--seeds` asks for."""
    first, count = metafunc.config.getoption("--seed"), metafunc.config.getoption("--seeds")
    if count > 1 and _is_seeded(metafunc.definition, metafunc.fixturenames):
        seeds = range(first, first + count)
        metafunc.parametrize("_further_seeds", seeds, indirect=True, ids="seed={}".format)


def pytest_itemcollected(item: pytest.Item) -> None:
    """Mark a seeded test, and give a simulated one its operating system."""
    if not isinstance(item, pytest.Function):
        return
    if _is_seeded(item, item.fixturenames):
        item.add_marker("seeded")
    if _is_simulated(item, item.fixturenames):

        def run(main: Callable[[], Awaitable[None]], **_options: object) -> None:
            # With the name in it, one seed gives the tests different dice and networks.
            seed = f"{_seed_of(item)} {item.originalname}"
            run_simulated(main, seed, is_fast=bool(item.get_closest_marker("fast_network")))

        item.add_marker(pytest.mark.trio(run=run), append=False)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item,
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Add the command that repeats a failure of a seeded test to its report."""
    report = yield
    if report.failed and item.get_closest_marker("seeded"):
        test = shlex.quote(_SEED_ID.sub("", item.nodeid))
        command = f".venv/bin/python -m pytest {test} --seed {_seed_of(item)}"
        report.user_properties.append(("repeat", command))
    return report


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Print the commands that repeat the failures."""
    stats = terminalreporter.stats
    failures = (*stats.get("failed", ()), *stats.get("error", ()))
    commands = [dict(getattr(each, "user_properties", ())).get("repeat") for each in failures]
    if any(commands):
        terminalreporter.section("commands that repeat the failures")
        for command in filter(None, commands):
            terminalreporter.line(command)
