"""Mutation testing: disable one protocol check at a time and verify that some test fails.

Run it with `make mutants`.

A check is a condition that makes a function reject its input by returning an error message, `False`
or a refusal, or by raising. Each operand of an `or` counts as a separate check. So does each
operand of an `and` that a predicate returns. A mutant is the code with one check disabled, and a
test kills the mutant if it fails on it.

The tool copies the source tree and routes every check through `_rejects` or `_accepts`, which
record when the check fires. Only a test in which a check fires can kill its mutant. After each
test, a child process therefore reruns it once for each check that fired and whose mutant is still
alive.

Results are appended to `runs/mutants.jsonl`, and the next run resumes from them. A test is tried
again if its file or the list of checks has changed.
"""

# mypy: disable-error-code="explicit-override"
# `typing.override` needs Python 3.12.

import argparse
import ast
import functools
import hashlib
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Generator, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, TypeVar

import pytest
from _pytest.runner import runtestprotocol

from node.system import IS_WINDOWS

ROOT = Path(__file__).parent.parent
PACKAGES = ("bench", "consensus", "docs", "netsim", "node", "tests", "transport")
RESULTS = ROOT / "runs" / "mutants.jsonl"
MODULES = (
    "consensus/beacon/participant.py",
    "consensus/beacon/block_items.py",
    "consensus/beacon/reconstruction.py",
    "consensus/beacon/state.py",
    "consensus/simplex/chain.py",
    "consensus/vss/dealing.py",
    "consensus/simplex/engine.py",
    "consensus/evidence.py",
    "consensus/light_client.py",
    "consensus/crypto/merkle.py",
    "consensus/protocol/messages.py",
    "consensus/crypto/shamir.py",
    "consensus/crypto/signing.py",
    "consensus/simplex/block_sync.py",
    "consensus/simplex/views.py",
    "consensus/simplex/votes.py",
    "node/replica/execution.py",
    "node/replica/membership.py",
    "node/replica/mempool.py",
    "node/replica/state.py",
    "node/replica/state_sync.py",
    "node/group/result_store.py",
    "node/group/summary.py",
    "node/network/group_links.py",
    "node/game/cash_out.py",
    "node/group/next_game.py",
    "node/game/session.py",
    "node/game/shared_state.py",
    "node/game/state.py",
    "node/group/evidence.py",
    "node/network/result_exchange.py",
    "node/network/table_offer.py",
    "node/runtime/readmission.py",
    "node/runtime/rejoining.py",
    "node/runtime/next_game.py",
    "node/storage/internet.py",
    "transport/broker/envelope.py",
    "transport/broker/mqtt.py",
    "transport/broker/rendezvous.py",
    "transport/broker/session.py",
    "transport/broker/stream.py",
    "transport/udp/stun.py",
)  # fmt: skip
"""The modules to mutate: those that validate input from other nodes and players."""
TESTS = (
    "tests/consensus/simplex/test_engine.py",
    "tests/consensus/simplex/test_views.py",
    "tests/consensus/test_evidence.py",
    "tests/consensus/test_light_client.py",
    "tests/node/group/test_evidence.py",
    "tests/node/network/test_result_exchange.py",
    "tests/consensus/protocol/test_messages.py",
    "tests/consensus/crypto/test_signing.py",
    "tests/consensus/crypto/test_merkle.py",
    "tests/consensus/crypto/test_shamir.py",
    "tests/transport/udp/test_stun.py",
    "tests/node/storage/test_internet.py",
    "tests/transport/broker/test_rendezvous.py",
    "tests/transport/broker/test_mqtt.py",
    "tests/consensus/test_known_bugs.py",
    "tests/consensus/simplex/test_timeouts.py",
    "tests/consensus/simplex/test_block_sync.py",
    "tests/consensus/simplex/test_double_sign_guard.py",
    "tests/consensus/simplex/test_faulty_leaders.py",
    "tests/consensus/test_edge_cases.py",
    "tests/node/replica/test_execution.py",
    "tests/node/replica/test_mempool.py",
    "tests/node/replica/test_membership.py",
    "tests/node/proofs/test_offences.py",
    "tests/node/replica/test_epoch_change.py",
    "tests/node/replica/test_replica.py",
    "tests/node/replica/test_own_votes.py",
    "tests/node/group/test_result_store.py",
    "tests/node/network/test_group_links.py",
    "tests/node/game/test_cash_out.py",
    "tests/node/group/test_next_game.py",
    "tests/node/runtime/test_next_game.py",
    "tests/node/runtime/test_rejoining.py",
    "tests/node/game/test_dice.py",
    "tests/node/game/test_pause.py",
    "tests/node/game/test_sitting_out.py",
    "tests/node/game/test_sessions.py",
    "tests/node/game/test_pool.py",
    "tests/node/game/test_rebuy.py",
    "tests/node/game/test_edge_cases.py",
    "tests/node/game/test_craps_table.py",
    "tests/node/game/test_treasury.py",
    "tests/node/game/test_state.py",
    "tests/consensus/vss/test_dealing.py",
    "tests/consensus/beacon/test_invalid_messages.py",
    "tests/consensus/beacon/test_participant.py",
    "tests/consensus/beacon/test_state.py",
    "tests/consensus/beacon/test_attacks.py",
    "tests/consensus/simplex/test_invalid_messages.py",
    "tests/simulated/test_state_sync.py",
)  # fmt: skip
"""The test files to run, fastest first, so that slow tests see only the surviving mutants."""
REASONS: Mapping[str, str] = {
    "consensus/beacon/participant.py Beacon._is_upcoming: state.is_faulty(dealer)": (
        "no block accepts a deal certificate from a faulty dealer"
    ),
    "consensus/beacon/reconstruction.py _Secret.needs_paths: self.opening is None": (
        "an optimization: it avoids requests for a secret that is already opened"
    ),
    "consensus/simplex/chain.py Chain.execute: header.parent_view != parent.view": (
        "the parent's certificate already fixes the parent's view"
    ),
    ("consensus/vss/dealing.py parse_plaintext: len(box.paths) != BATCH * depth * DIGEST_BYTES"): (
        "shorter paths fail verification, and the excess of longer paths is never read"
    ),
    (
        "consensus/simplex/engine.py Engine._recheck_signing_floor: "
        "guard.journal_is_complete and (not unknown_votes)"
    ): ("an optimization: if no vote may have been lost, there is nothing to recheck"),
    (
        "consensus/simplex/engine.py Engine._check_proposal: "
        "header.epoch != self._vote_verifier.epoch"
    ): ("proposals from other epochs are dropped earlier"),
    "consensus/protocol/messages.py parse_frame: record is None": (
        "a frame type without a schema also fails to parse"
    ),
    "consensus/crypto/signing.py verify: len(key) != 32": (
        "libsodium reads past the end of a shorter key, and those bytes verify no signature"
    ),
    (
        "consensus/simplex/views.py Views._is_by_leader: "
        "envelope.kid != self._validators.kids[leader]"
    ): ("the signature is verified with the leader's key anyway"),
    "consensus/simplex/views.py Views._is_by_leader: envelope.payload != payload": (
        "the signature is verified over the expected payload anyway"
    ),
    "consensus/simplex/views.py Views._proves: FINALIZE in kinds": (
        "the view number already distinguishes the two cases"
    ),
    "consensus/simplex/views.py Views._proves: block_digest == self.final.hash": (
        "the view number already distinguishes the two cases"
    ),
    "consensus/simplex/views.py Views.must_nullify: view_state is None": (
        "the next operand covers the same case"
    ),
    "consensus/simplex/views.py Views.must_nullify: statement.count > f": (
        "an optimization: the code after it verifies the same number of votes individually"
    ),
    "consensus/simplex/views.py Views.certify_quorums: not self._with_quorum": (
        "an optimization: it skips an empty list"
    ),
    (
        "node/replica/membership.py Membership.validate_applicant: len(self.members) >= PLAYERS_MAX"
    ): ("the ledger has the same limit and is checked first"),
    ("node/replica/state_sync.py StateTransfer.should_start: now.mono_ms >= self._not_before_ms"): (
        "it only delays a request, and the response must carry a proof anyway"
    ),
    "node/game/session.py GameSession.has_shooter: self.dice < len(self.seats)": (
        "if any player has a bet, some seat holds the dice"
    ),
    "node/game/state.py GameState._seat_for_change: index is None": (
        "a player without a seat index has no seat either"
    ),
    "node/game/state.py GameState._seat_for_change: seat is None": (
        "a player without a seat has no seat index either"
    ),
    "node/game/state.py GameState._tick: due_ms is not None and due_ms > self.time_ms": (
        "an optimization: each timer repeats this check"
    ),
}
"""Checks whose mutants no test kills, each with the reason why that is acceptable."""
QUICK_SECONDS = 0.3
"""Tests that use more CPU time than this are run against mutants after all faster tests."""
CPU_SECONDS = 5
"""Extra CPU time that a test may use on a mutant. Beyond that it hangs, which counts as a kill."""

Value = TypeVar("Value")


# Instrumentation. The probe runs in the copy of the tree.


@dataclass
class _Probe:
    """The index of the disabled check (-1 for none), and the indices of the checks that fired."""

    disabled: int = -1
    fired: dict[int, None] = field(default_factory=dict)


_PROBE = _Probe()


def _rejects(check: int, value: Value) -> Value | bool:
    """Wrap a condition that rejects when true. Return `value`, or False if `check` is disabled."""
    if check == _PROBE.disabled:
        return False
    if value:
        _PROBE.fired[check] = None
    return value


def _accepts(check: int, value: Value) -> Value | bool:
    """Wrap a condition that rejects when false. Return `value`, or True if `check` is disabled."""
    if check == _PROBE.disabled:
        return True
    if not value:
        _PROBE.fired[check] = None
    return value


class Instrumenter(ast.NodeTransformer):
    """Wraps each check of a module in a probe call, and appends its name to `checks`."""

    def __init__(self, path: str, checks: list[str]) -> None:
        self._path, self.checks = path, checks
        self._scope: list[str] = []
        self._returns_bool = [False]  # for each enclosing function: does it return bool?

    def visit_ClassDef(self, node: ast.ClassDef) -> ast.AST:
        self._scope.append(node.name)
        self.generic_visit(node)
        self._scope.pop()
        return node

    def visit_FunctionDef(self, node: ast.FunctionDef) -> ast.AST:
        self._scope.append(node.name)
        self._returns_bool.append(isinstance(node.returns, ast.Name) and node.returns.id == "bool")
        self.generic_visit(node)
        self._returns_bool.pop()
        self._scope.pop()
        return node

    def visit_If(self, node: ast.If) -> ast.AST:
        self.generic_visit(node)
        if not node.orelse and _is_rejecting_branch(node.body, node.test):
            node.test = self._split(node.test, rejects=True)
        return node

    def visit_Return(self, node: ast.Return) -> ast.AST:
        self.generic_visit(node)
        match node.value:
            case ast.BoolOp(op=ast.And()) if self._returns_bool[-1]:
                node.value = self._split(node.value, rejects=False)
            case ast.IfExp(body=ast.Constant(value=None), orelse=other) if _is_rejection(other):
                node.value.test = self._split(node.value.test, rejects=False)
            case ast.IfExp(body=other, orelse=ast.Constant(value=None)) if _is_rejection(other):
                node.value.test = self._split(node.value.test, rejects=True)
            case _:
                pass
        return node

    def _split(self, test: ast.expr, *, rejects: bool) -> ast.expr:
        """Wrap separately each operand of a condition that can cause the rejection on its own."""
        match test:
            case ast.UnaryOp(op=ast.Not(), operand=ast.BoolOp() as inner):
                return ast.UnaryOp(ast.Not(), self._split(inner, rejects=not rejects))
            case ast.BoolOp(op=op) if isinstance(op, ast.Or if rejects else ast.And):
                return ast.BoolOp(
                    op, [self._split(operand, rejects=rejects) for operand in test.values]
                )
            case _:
                return self._wrap(test, rejects=rejects)

    def _wrap(self, test: ast.expr, *, rejects: bool) -> ast.expr:
        name = f"{self._path} {'.'.join(self._scope)}: {ast.unparse(test)}"
        duplicates = sum(check.partition(" #")[0] == name for check in self.checks)
        self.checks.append(f"{name} #{duplicates + 1}" if duplicates else name)
        probe = ast.Name("_rejects" if rejects else "_accepts")
        return ast.Call(probe, [ast.Constant(len(self.checks) - 1), test], [])


def _is_rejecting_branch(body: Sequence[ast.stmt], test: ast.expr) -> bool:
    """Return True if the body of an `if` with the condition `test` rejects the input."""
    assigned_names = [node.target.id for node in ast.walk(test) if isinstance(node, ast.NamedExpr)]
    match body[-1]:
        case ast.Raise():
            return True
        case ast.Return(value=ast.Name(id=name)) if name in assigned_names:
            return True
        case ast.Return(value=value):
            reports_fault = any(
                isinstance(node, ast.Attribute) and node.attr in {"faults", "_report"}
                for statement in body
                for node in ast.walk(statement)
            )
            return reports_fault or (value is not None and _is_rejection(value))
        case _:
            return False


def _is_rejection(value: ast.expr) -> bool:
    """Return True if returning this expression means that the function rejects its input."""
    match value:
        case ast.Constant(value=constant):
            return constant is False or (isinstance(constant, str) and constant != "")
        case ast.JoinedStr():
            return True
        case ast.Call(func=ast.Name(id=name)):
            return name in {"Receipt", "Refusal"}
        case ast.Name(id=name):
            return name.startswith("_") and name.isupper()
        case _:
            return False


def instrument(path: str, source: str, checks: list[str]) -> str:
    """Return `source` with a probe call around each check, and append their names to `checks`."""
    tree = Instrumenter(path, checks).visit(ast.parse(source))
    imports = ast.parse("from tests.mutants import _accepts, _rejects").body
    tree.body[1:1] = imports  # after the module docstring
    return ast.unparse(ast.fix_missing_locations(tree))


# The pytest plugin, which runs in the copy of the tree.


@dataclass
class _Baseline:
    """A test's run on the unmutated code: its CPU time and the checks that fired."""

    item: pytest.Item
    seconds: float
    fired: list[str]


@dataclass
class _Session:
    """The state of mutation testing in one pytest process."""

    file: Path
    checks: list[str]
    halfway: float
    """Halfway through the time budget. Slow tests start then, so short runs also reach them."""
    deadline: float
    killed: dict[str, str]
    tried: dict[str, str]
    failed: bool = False
    slow: list[_Baseline] = field(default_factory=list)
    """Slow tests, deferred so that they only run against mutants that the fast tests left alive."""

    def fingerprint(self, item: pytest.Item) -> str:
        """Return a hash of the test's file and the list of checks, to detect outdated results."""
        text = item.path.read_bytes() + json.dumps(sorted(self.checks)).encode()
        return hashlib.sha256(text).hexdigest()[:16]

    def run_mutants(self, baseline: _Baseline) -> None:
        """Run a test against the live mutants of the checks that it fired, and log the result."""
        limit, name = int(baseline.seconds) + CPU_SECONDS, baseline.item.nodeid
        killed = [
            check
            for check in baseline.fired
            if check not in self.killed and _kills(baseline.item, self.checks.index(check), limit)
        ]
        self.killed.update(dict.fromkeys(killed, name))
        record = {
            "test": name,
            "stamp": self.fingerprint(baseline.item),
            "fired": baseline.fired,
            "missed": killed,
        }
        with self.file.open("a", encoding="utf-8") as file:
            file.write(json.dumps(record) + "\n")


_sessions: list[_Session] = []


def pytest_configure(config: pytest.Config) -> None:
    """Load the results of earlier runs, if `main` started this pytest process."""
    del config
    if "MUTANTS" in os.environ:
        options = json.loads(os.environ["MUTANTS"])
        file = Path(options["results"])
        now, seconds = time.monotonic(), options["seconds"]
        times = now + seconds / 2, now + seconds
        _sessions.append(_Session(file, options["checks"], *times, *_read_results(file)))


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Deselect the tests whose results are up to date."""
    for session in _sessions:
        items[:] = [
            item for item in items if session.tried.get(item.nodeid) != session.fingerprint(item)
        ]


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    """Record that a test fails on the unmutated code, in which case it cannot kill mutants."""
    for session in _sessions:
        session.failed |= report.failed


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(
    item: pytest.Item, nextitem: pytest.Item | None
) -> Generator[None, object, object]:
    """Run a test, then rerun it against mutants. The reruns of slow tests are deferred."""
    _clear_caches()
    _PROBE.fired = {}
    started = time.process_time()
    result = yield
    for session in _sessions:
        fired = [] if session.failed else [session.checks[check] for check in sorted(_PROBE.fired)]
        session.failed = False
        baseline = _Baseline(item, time.process_time() - started, fired)
        if baseline.seconds > QUICK_SECONDS:
            session.slow.append(baseline)
        else:
            session.run_mutants(baseline)
        if nextitem is None or time.monotonic() > session.halfway:
            session.slow.sort(key=lambda run: run.seconds)
            while session.slow and time.monotonic() < session.deadline:
                session.run_mutants(session.slow.pop(0))
        if time.monotonic() > session.deadline:
            item.session.shouldstop = "the time budget is used up; the next run resumes here"
    return result


def _kills(item: pytest.Item, check: int, seconds: int) -> bool:
    """Return True if a test fails with `check` disabled, or uses more than `seconds` of CPU time.

    The test runs in a forked child, so the mutant cannot affect later tests.
    """
    import resource  # Windows lacks it, and the other functions are tested there.

    child = os.fork()  # type: ignore[attr-defined, unused-ignore]
    if child == 0:
        try:
            resource.setrlimit(resource.RLIMIT_CPU, (seconds, seconds))  # type: ignore[attr-defined, unused-ignore]
            _PROBE.disabled = check
            _clear_caches()
            item._initrequest()  # type: ignore[attr-defined]
            reports = runtestprotocol(item, log=False, nextitem=item)
            os._exit(any(report.failed for report in reports))
        finally:
            os._exit(1)
    return os.waitpid(child, 0)[1] != 0


def _clear_caches() -> None:
    """Clear all function caches, because a cached result would bypass the checks."""
    for name, module in list(sys.modules.items()):
        if name.partition(".")[0] in PACKAGES:
            for value in vars(module).values():
                if isinstance(value, functools._lru_cache_wrapper):
                    value.cache_clear()


# The command line.


def _read_results(file: Path) -> tuple[dict[str, str], dict[str, str]]:
    """Return the test that killed each mutant, and the fingerprint of each test already tried."""
    killed: dict[str, str] = {}
    tried: dict[str, str] = {}
    for record in _read_records(file):
        killed.update(dict.fromkeys(record["missed"], record["test"]))
        tried[record["test"]] = record["stamp"]
    return killed, tried


def _read_records(file: Path) -> Iterator[dict[str, Any]]:
    if file.exists():
        yield from map(json.loads, file.read_text("utf-8").splitlines())


def copy_instrumented(directory: Path) -> list[str]:
    """Copy the source tree to `directory`, instrument `MODULES`, and return the check names."""
    checks: list[str] = []
    for package in PACKAGES:
        shutil.copytree(
            ROOT / package, directory / package, ignore=shutil.ignore_patterns("__pycache__")
        )
    shutil.copy(ROOT / "pyproject.toml", directory)
    for path in MODULES:
        instrumented = instrument(path, (ROOT / path).read_text("utf-8"), checks)
        (directory / path).write_text(instrumented, "utf-8")
    return checks


def main(arguments: Sequence[str] | None = None) -> int:
    """Run mutation testing. Return 0 if the surviving mutants are exactly those in `REASONS`."""
    parser = argparse.ArgumentParser(
        prog="python -m tests.mutants", description="See `make mutants`."
    )
    parser.add_argument("--seconds", type=int, default=3_600, help="time budget in seconds")
    parser.add_argument("tests", nargs="*", default=TESTS, help="test files or directories")
    args = parser.parse_args(arguments)
    if IS_WINDOWS:
        parser.error("mutation testing needs a POSIX system, because it forks")
    RESULTS.parent.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="mutants-") as name:
        directory = Path(name)
        checks = copy_instrumented(directory)
        options = {"results": str(RESULTS), "checks": checks, "seconds": args.seconds}
        plugins = ["-p", "tests.mutants", "-p", "no:xdist", "-p", "no:cacheprovider"]
        plugins.append("--continue-on-collection-errors")
        code = subprocess.run(
            [sys.executable, "-m", "pytest", "-q", *plugins, *args.tests],
            cwd=directory,
            env={**os.environ, "MUTANTS": json.dumps(options)},
            check=False,
        ).returncode
    killed = _read_results(RESULTS)[0]
    fired = {name for record in _read_records(RESULTS) for name in record["fired"]}
    survivors = [name for name in checks if name not in killed]
    for name in survivors:
        reason = REASONS.get(name) or (
            "NO TEST KILLS THIS MUTANT" if name in fired else "NO TEST TRIGGERS THIS CHECK"
        )
        print(f"{name}\n    {reason}")
    explained = [name for name in survivors if name in REASONS]
    print(
        f"{len(checks)} checks, {len(checks) - len(survivors)} killed, "
        f"{len(explained)} survived with a reason"
    )
    for name in REASONS.keys() - set(survivors):
        print(f"obsolete REASONS entry (its mutant is killed or its check is gone): {name}")
    return int(
        len(explained) < len(survivors) or len(explained) < len(REASONS) or code not in {0, 5}
    )


if __name__ == "__main__":
    sys.exit(main())
