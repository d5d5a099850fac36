"""The pytest plugin that runs mutants, and the file in which it records their results.

Only a test in which a check fires can kill its mutant. Each test therefore runs once on the intact
code. A forked child then reruns it for each check that fired and whose mutant is still alive.
"""

import functools
import hashlib
import json
import os
import signal
import sys
import time
from collections.abc import Collection, Generator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import spec_from_file_location
from pathlib import Path
from types import CodeType, ModuleType
from typing import override

import pytest
from _pytest.runner import runtestprotocol
from hypothesis import Phase, settings

from tests.mutation.checks import Probe
from tests.mutation.targets import FILTERS, ROOT, instrument_module

PACKAGES = ("consensus", "netsim", "node", "tests", "transport")
QUICK_SECONDS = 0.3
"""Tests that take longer than this are run against mutants after all faster tests."""
HANG_FACTOR, HANG_SECONDS = 3, 5
"""A mutant that makes a test take this many times as long, plus this time, hangs and is killed."""
EXIT_FAILED, EXIT_UNFINISHED = 1, 3

_PROBE = Probe()


class Results:
    """A file of JSON lines that several processes append to. It is valid for one version of code.

    Attributes:
        killers: The test that killed each mutant.
        fired: For each test, the checks that fire in it.
        survived: Each pair of a test and a mutant on which it passed.
    """

    def __init__(self, file: Path, checks: Sequence[str]) -> None:
        """Read the records whose test file is unchanged. `checks` are those of all modules."""
        self.killers: dict[str, str] = {}
        self.fired: dict[str, list[str]] = {}
        self.survived: set[tuple[str, str]] = set()
        self._file, self._offset = file, 0
        self._checks_hash = _hash(json.dumps(checks).encode())
        self._file_hash = functools.cache(_hash_file)
        file.parent.mkdir(parents=True, exist_ok=True)
        file.touch()
        self.refresh()

    def refresh(self) -> None:
        """Read the complete lines that were added since the last call."""
        with self._file.open("rb") as file:
            file.seek(self._offset)
            lines = [line for line in file if line.endswith(b"\n")]
        self._offset += sum(map(len, lines))
        for record in map(json.loads, lines):
            test = record["test"]
            if record["file"] != self._file_hash(test.partition("::")[0]):
                continue
            if "killed" in record:
                self.killers[record["killed"]] = test
            elif "survived" in record:
                self.survived.add((test, record["survived"]))
            elif record["checks"] == self._checks_hash:
                self.fired[test] = record["fired"]

    def add(self, test: str, **fields: object) -> None:
        """Record that a test has `killed` a mutant, that one `survived` it, or what `fired`."""
        hashes = {"file": self._file_hash(test.partition("::")[0]), "checks": self._checks_hash}
        with self._file.open("ab", buffering=0) as file:
            file.write(json.dumps({"test": test, **hashes, **fields}).encode() + b"\n")
        self.refresh()


def _hash(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()[:16]


def _hash_file(path: str) -> str:
    return _hash((ROOT / path).read_bytes()) if (ROOT / path).exists() else ""


class _InstrumentingLoader(SourceFileLoader):
    """Imports the modules to mutate with their probe calls. No file is changed."""

    @classmethod
    def find_spec(cls, name: str, *_arguments: object) -> ModuleSpec | None:
        if (path := name.replace(".", "/") + ".py") not in FILTERS:
            return None
        loader = cls(name, str(ROOT / path))
        # The type stubs require the method `load_module`, which Python 3.15 has removed.
        return spec_from_file_location(name, ROOT / path, loader=loader)  # type: ignore[arg-type, unused-ignore]

    @override
    def get_code(self, fullname: str) -> CodeType:
        tree, _ = instrument_module(fullname.replace(".", "/") + ".py")
        return compile(tree, self.path, "exec", dont_inherit=True)

    @override
    def exec_module(self, module: ModuleType) -> None:
        vars(module)["_probe"] = _PROBE
        super().exec_module(module)


@dataclass(eq=False)
class _Worker:
    """The hooks of one pytest process."""

    results: Results
    mutants: frozenset[str]
    halfway: float
    """Halfway through the time budget. Slow tests start then, so short runs also make progress."""
    deadline: float
    is_failed: bool = False
    is_unfinished: bool = False
    _is_baseline_valid: bool = False
    _slow: dict[pytest.Item, float] = field(default_factory=dict)  # With their seconds.

    def _untried(self, item: pytest.Item) -> list[str]:
        """Return the live mutants that a test may kill."""
        self.results.refresh()
        return [
            check
            for check in self.results.fired.get(item.nodeid, self.mutants)
            if check in self.mutants
            and check not in self.results.killers
            and (item.nodeid, check) not in self.results.survived
        ]

    def _has_time(self) -> bool:
        self.is_unfinished |= time.monotonic() > self.deadline
        return not self.is_unfinished

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self.is_failed |= report.failed
        self._is_baseline_valid &= report.passed

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        self.is_failed |= session.testsfailed > 0  # Errors during collection.
        for argument in session.config.args:  # `conftest.py` has put the slowest files first.
            items = [item for item in session.items if item.nodeid.partition("::")[0] == argument]
            for item in items:
                if self._untried(item) and self._has_time():
                    self._run_test(item)
                if time.monotonic() > self.halfway:
                    self._run_slow(session.items)
            # Later, each mutant would have to set up the module's fixtures again.
            self._run_slow([item for item in items if _has_module_fixture(item)])
        self._run_slow(session.items)
        return True

    def _run_slow(self, items: Collection[pytest.Item]) -> None:
        """Run the postponed tests among `items` against mutants, fastest first."""
        for item in sorted(self._slow.keys() & items, key=self._slow.__getitem__):
            self._run_mutants(self._slow.pop(item), item)

    def _run_test(self, item: pytest.Item) -> None:
        """Run a test on the intact code, and then against mutants unless it is slow."""
        _switch_module(item)
        _clear_caches()
        _PROBE.fired, self._is_baseline_valid, started = set(), True, time.monotonic()
        # With its parent as the next item, the module's fixtures remain for the reruns.
        item.ihook.pytest_runtest_protocol(item=item, nextitem=item.parent)
        seconds = time.monotonic() - started
        if self._is_baseline_valid:
            self.results.add(item.nodeid, fired=sorted(_PROBE.fired))
            if seconds > QUICK_SECONDS:
                self._slow[item] = seconds
            else:
                self._run_mutants(seconds, item)

    def _run_mutants(self, seconds: float, item: pytest.Item) -> None:
        limit, is_repeatable = int(HANG_FACTOR * seconds) + HANG_SECONDS, False
        while (untried := self._untried(item)) and self._has_time():
            _switch_module(item)
            if not _fails(item, untried[0], limit):
                self.results.add(item.nodeid, survived=untried[0])
            elif is_repeatable := is_repeatable or not _fails(item, "", limit):
                self.results.add(item.nodeid, killed=untried[0])
            else:
                print(f"\n{item.nodeid} fails when repeated, so it cannot kill mutants")
                self.results.add(item.nodeid, fired=[])

    @pytest.hookimpl(trylast=True)
    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        if self.is_failed or session.exitstatus != pytest.ExitCode.OK:
            session.exitstatus = EXIT_FAILED
        elif self.is_unfinished:
            session.exitstatus = EXIT_UNFINISHED


@pytest.hookimpl(wrapper=True)
def pytest_load_initial_conftests() -> Generator[None]:
    """Instrument the modules, before `conftest.py` imports them."""
    sys.meta_path.insert(0, _InstrumentingLoader)
    return (yield)


def pytest_configure(config: pytest.Config) -> None:
    """Start the worker with the options that `__main__` wrote to the file `$MUTANTS`."""
    options = json.loads(Path(os.environ["MUTANTS"]).read_text("utf-8"))
    results, deadline = Results(Path(options["results"]), options["checks"]), options["deadline"]
    halfway = (time.monotonic() + deadline) / 2
    config.pluginmanager.register(
        _Worker(results, frozenset(options["mutants"]), halfway, deadline)
    )
    # Any failing example kills a mutant, so shrinking it would waste time.
    settings.register_profile(
        "mutants", settings.get_profile("repeatable"), phases=(Phase.explicit, Phase.generate)
    )
    settings.load_profile("mutants")


def _has_module_fixture(item: pytest.Item) -> bool:
    definitions = item._fixtureinfo.name2fixturedefs.values()  # type: ignore[attr-defined, unused-ignore]
    return any(fixture.scope == "module" for fixtures in definitions for fixture in fixtures)


def _switch_module(item: pytest.Item) -> None:
    """Tear down the fixtures that belong to other modules than the one of `item`."""
    item.session._setupstate.teardown_exact(item)


def _fails(item: pytest.Item, check: str, seconds: int) -> bool:
    """Return True if a test fails with `check` disabled, or takes more than `seconds`.

    The test runs in a forked child, so the mutant cannot affect later tests.
    """
    if sys.platform == "win32":
        raise OSError("Windows cannot fork")
    child = os.fork()
    if child == 0:
        try:
            os.setpgid(0, 0)
            signal.alarm(seconds)
            _PROBE.disabled = check
            _clear_caches()
            item._initrequest()  # type: ignore[attr-defined, unused-ignore]
            reports = runtestprotocol(item, log=False, nextitem=item.parent)  # type: ignore[arg-type, unused-ignore]
            os._exit(any(report.failed for report in reports))
        finally:
            os._exit(1)
    status = os.waitpid(child, 0)[1]
    with suppress(ProcessLookupError):
        os.killpg(child, signal.SIGKILL)  # The servers of a test that hung.
    return status != 0


def _clear_caches() -> None:
    """Clear all function caches, because a cached result would bypass the checks."""
    for name, module in list(sys.modules.items()):
        if name.partition(".")[0] in PACKAGES:
            for value in vars(module).values():
                if isinstance(value, functools._lru_cache_wrapper):
                    value.cache_clear()
