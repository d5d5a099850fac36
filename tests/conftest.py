"""Pytest configuration for the whole suite: kinds and parts, Hypothesis, Chromium, options."""

import gc
import logging
import os
import re
import signal
import sys
from collections.abc import Generator, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
import trio
from hypothesis import given, settings, strategies as st

from node.network import upnp
from node.recording.log_routing import capture_libraries
from node.storage.internet import NO_PUBLIC_SERVERS_VARIABLE
from tests.fork_server import fork_server
from tests.harness.chromium import CHROMIUM, CHROMIUM_ARGS
from tests.harness.hangs import TIMEOUT_MS
from tests.page_builds import choose_page_build, modules_build  # noqa: F401
from tests.private_network import enter_private_network
from tests.programs import REQUIREMENTS, is_available
from tests.servers import SERVER_FIXTURES, authority, coturn, each_broker, mosquitto  # noqa: F401

if TYPE_CHECKING:
    from playwright.sync_api import Browser

pytest_plugins = ["tests.seeds"]

KINDS = ("namespace", "browser", "process", "simulation", "unit")
"""The marks of which every test has exactly one, slowest first. `pyproject.toml` describes them."""
IN_PROCESS_KINDS = ("unit", "simulation")
SIMULATED_TESTS = Path(__file__).parent / "simulated"
EXTENDED_MODULE = re.compile(r"^pytestmark = (\[[^]]*|)pytest\.mark\.extended\b", re.MULTILINE)
"""Matches the source of a module whose tests are all `extended`."""

# By default, pytest shows the values of a failed `assert` only in test modules.
pytest.register_assert_rewrite(
    "tests.consensus",
    "tests.e2e",
    "tests.netsim",
    "tests.node",
    "tests.simulated",
    "tests.transport",
)

# Tests start hundreds of Python processes, and each takes twice as long without cached bytecode.
os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
sys.dont_write_bytecode = False
# No test, and no node that a test starts, may contact the developer's router. Only test_upnp.py
# removes this variable, where the router is on loopback or in a network namespace.
os.environ[upnp.DISABLE_VARIABLE] = "1"
# Nor may they use the built-in relays and STUN servers.
os.environ[NO_PUBLIC_SERVERS_VARIABLE] = "1"
# The tests' relays cannot be reached through the developer's proxy.
for _name in [name for name in os.environ if name.lower().endswith("_proxy")]:
    del os.environ[_name]
# A shell script starts background jobs with SIGINT ignored, and their children inherit that.
# Restore the default handler so that tests can send Ctrl-C to the processes they start.
signal.signal(signal.SIGINT, signal.default_int_handler)
# `nohup` does the same with SIGHUP. Children do not inherit a handler, not even an empty one.
if sys.platform != "win32" and signal.getsignal(signal.SIGHUP) == signal.SIG_IGN:
    signal.signal(signal.SIGHUP, lambda _number, _frame: None)

# Generate the same examples in every run, so that anyone can reproduce a failure. Disable the
# per-example deadline, which a busy machine would exceed.
settings.register_profile("repeatable", derandomize=True, deadline=None)
settings.load_profile("repeatable")

# The test modules and their parameters are millions of objects that live until the end. With the
# default threshold of 700, the garbage collector examines them again and again.
gc.set_threshold(50_000)

_child_processes: list[str] = []
"""The Python processes that the current test and its fixtures have started."""


def _record_child_process(event: str, arguments: tuple[Any, ...]) -> None:
    """Audit hook that records forks and Python subprocesses.

    Other programs are ignored, because libraries run tools such as `ldconfig` on first use.
    """
    if event == "os.fork" or (event == "subprocess.Popen" and sys.executable in str(arguments[1])):
        _child_processes.append(f"{event}{arguments[1:2]}")


sys.addaudithook(_record_child_process)


def _default_kind(item: pytest.Item) -> str:
    """Return the kind of a test that has no explicit kind mark."""
    if "browser" in getattr(item, "fixturenames", ()):
        return "browser"
    return "simulation" if item.path.is_relative_to(SIMULATED_TESTS) else "unit"


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_auto_num_workers(config: pytest.Config) -> int:
    """Return the number of workers: one per core for `-n logical`, and two for `-n auto`.

    The tests with real processes and browsers spend about half of their time waiting.
    """
    cores = os.process_cpu_count() or 1
    return cores if config.option.numprocesses == "logical" else 2 * cores


def _requirements(item: pytest.Item) -> list[str]:
    """Return the names in `REQUIREMENTS` that a test needs, by its marks and its fixtures."""
    names = [name for mark in item.iter_markers("needs") for name in mark.args]
    fixtures = getattr(item, "fixturenames", ())
    if "browser" in fixtures:
        names.append("chromium")
    if "modules_build" in fixtures or item.get_closest_marker("page_modules"):
        names.append("esbuild")
    if not SERVER_FIXTURES.isdisjoint(fixtures):
        names.append("servers")
    return names


def _is_extended(item: pytest.Item) -> bool:
    """Return True if a test needs more time or more programs than `make test` has."""
    marks = {mark.name for mark in item.iter_markers()}
    is_expensive = not marks.isdisjoint({"slow", "process"}) and "smoke" not in marks
    return is_expensive or bool(_requirements(item))


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Do not import an `extended` module if `-m` excludes its tests.

    Such a module may import packages that `make test` does not install.
    """
    is_excluded = config.option.markexpr.endswith("not extended")
    if is_excluded and collection_path.match("test_*.py"):
        return bool(EXTENDED_MODULE.search(collection_path.read_text("utf-8"))) or None
    return None


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Give each test exactly one kind before `-m` selects tests, and apply the other marks."""
    for item in items:
        kinds = {mark.name for mark in item.iter_markers() if mark.name in KINDS}
        assert len(kinds) <= 1, f"{item.nodeid} is marked with several kinds: {sorted(kinds)}"
        if not kinds:
            item.add_marker(_default_kind(item))
        if _is_extended(item):
            item.add_marker("extended")
        if "rewrite" in getattr(item, "fixturenames", ()):
            item.add_marker("generated")
        if mark := item.get_closest_marker("posix"):
            (reason,) = mark.args
            item.add_marker(pytest.mark.skipif(os.name != "posix", reason=f"POSIX only: {reason}"))
        # pytest-trio reads only the test's own marks, so copy a module-level mark to the test.
        if mark := item.get_closest_marker("trio"):
            item.add_marker(pytest.mark.trio(**mark.kwargs))
    _sort_modules(items)


def _sort_modules(items: list[pytest.Item]) -> None:
    """Order the modules by the first of `KINDS` that they contain, and keep their tests in order.

    The longest modules thus start first, and all workers finish at about the same time.
    """
    ranks: dict[Path, int] = {}
    for item in items:
        rank = min(KINDS.index(mark.name) for mark in item.iter_markers() if mark.name in KINDS)
        ranks[item.path] = min(rank, ranks.get(item.path, rank))
    items.sort(key=lambda item: ranks[item.path])


@pytest.fixture(scope="session", autouse=True)
def _prepare_session(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Enter a private network, freeze the collected tests' objects, and enable the fork server."""
    enter_private_network()
    # `bitcraps log` caches its reports, which must not end up in the developer's home directory.
    os.environ["XDG_CACHE_HOME"] = str(tmp_path_factory.mktemp("cache"))
    # On first use, Hypothesis looks for the owner of its random generator among the objects that
    # are not frozen, and on newer Pythons warns if it finds none.
    given(st.none())(lambda _: None)()
    gc.freeze()
    fork_server.enable()
    yield
    fork_server.close()


@pytest.fixture
def autojump_clock(
    autojump_clock: trio.abc.Clock, request: pytest.FixtureRequest
) -> trio.abc.Clock:
    """Simulated time, in which the test's name also seeds the order of trio's tasks."""
    trio._core._run._r.seed(request.node.name)
    return autojump_clock


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Check the test's requirements, and discard the child processes of the previous test."""
    for name in _requirements(item):
        if not is_available(name):
            stop = pytest.fail if item.config.getoption("--require-programs") else pytest.skip
            stop(f"needs {REQUIREMENTS[name].description}")
    _child_processes.clear()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None]:
    """Fail a `unit` or `simulation` test that starts a Python process."""
    yield
    if _child_processes and any(map(item.get_closest_marker, IN_PROCESS_KINDS)):
        pytest.fail(f"mark this test with @pytest.mark.process; it called {_child_processes[0]}")


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the options `--require-programs` and `--rewrite`."""
    parser.addoption(
        "--require-programs",
        action="store_true",
        help="fail a test that needs a missing program or kernel feature, instead of skipping it",
    )
    parser.addoption(
        "--rewrite",
        action="store_true",
        help="regenerate golden files instead of comparing them; a change may break the protocol",
    )


@pytest.fixture
def captured_libraries(caplog: pytest.LogCaptureFixture) -> Iterator[None]:
    """Route the log lines of libraries, as the `bitcraps` command does."""
    with caplog.at_level(logging.INFO):
        capture_libraries()
        handler = logging.getLogger().handlers[-1]
        yield
        logging.getLogger().removeHandler(handler)


@pytest.fixture
def rewrite(request: pytest.FixtureRequest) -> bool:
    """Return True if golden files should be regenerated instead of compared."""
    return bool(request.config.getoption("--rewrite"))


@pytest.fixture(scope="session")
def browser() -> Iterator[Browser]:
    """The one Chromium of this test process. Playwright cannot be started twice in a thread."""
    from playwright.sync_api import expect, sync_playwright

    from tests.aimed_clicks import aim_each_click

    aim_each_click()
    expect.set_options(timeout=TIMEOUT_MS)
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=CHROMIUM, args=CHROMIUM_ARGS)
        browser.on("context", lambda context: context.set_default_timeout(TIMEOUT_MS))
        yield browser
        browser.close()
