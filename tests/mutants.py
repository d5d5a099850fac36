"""Take out one check of the protocol's rules at a time, and see whether a test notices.

    make mutants

A check is a condition that makes a function refuse: `if C: return "why"`, `False`, a refusal, or an
error, each part of an `or` for itself; and each part of an `and` by which a function says that all is
well. In a copy of the tree every check goes through `_refuses` or `_holds`, which note where one
fires. Only a test in which it fires can notice that it is gone. So behind each test a child process
runs it again without each check that has fired in it and that nobody has missed yet.

What was found stands in `runs/mutants.jsonl`, and the next run goes on from there; a test is tried
again when its file, or the list of checks, is another one.
"""

# mypy: disable-error-code="explicit-override"
# The decorator is of Python 3.12.

import argparse
import ast
import functools
import hashlib
import json
import os
import resource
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

ROOT = Path(__file__).parent.parent
PACKAGES = ("consensus", "docs", "netsim", "node", "tests", "transport")
FOUND = ROOT / "runs" / "mutants.jsonl"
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
    "node/game/session.py",
    "node/game/shared_state.py",
    "node/game/state.py",
)  # fmt: skip
"""Where others' words are judged."""
TESTS = (
    "tests/consensus/simplex/test_engine.py",
    "tests/consensus/simplex/test_views.py",
    "tests/consensus/test_evidence.py",
    "tests/consensus/test_light_client.py",
    "tests/consensus/protocol/test_messages.py",
    "tests/consensus/crypto/test_signing.py",
    "tests/consensus/crypto/test_merkle.py",
    "tests/consensus/crypto/test_shamir.py",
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
    "tests/node/game/test_dice.py",
    "tests/node/game/test_sessions.py",
    "tests/node/game/test_pool.py",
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
"""The quick ones first: what they miss need not be tried in the others."""
REASONS: Mapping[str, str] = {
    "consensus/beacon/participant.py Beacon._is_due: state.is_faulty(dealer)": (
        "no block takes the certificate of such a dealing"
    ),
    "consensus/beacon/reconstruction.py _Secret.needs_paths: self.opening is None": (
        "it saves questions about a secret that is open"
    ),
    "consensus/simplex/chain.py Chain.execute: header.parent_view != parent.view": (
        "the certificate that proves the parent names its view"
    ),
    "consensus/vss/dealing.py read_text: len(box.paths) != BATCH * depth * DIGEST_BYTES": (
        "shorter paths prove nothing, and what stands behind longer ones is not read"
    ),
    "consensus/simplex/engine.py Engine._recheck_signing_floor: key.remembers and (not forgotten)": (
        "a short cut: without a doubt there is nothing to review"
    ),
    "consensus/simplex/engine.py Engine._check_proposal: header.epoch != self._electorate.epoch": (
        "a proposal of another epoch is passed over before"
    ),
    "consensus/protocol/messages.py parse_frame: record is None": "what has no form does not parse either",
    "consensus/crypto/signing.py parse_envelope: payload_end <= _HEAD_AT": (
        "what is too short for a head has none that fits"
    ),
    "consensus/crypto/signing.py verify: len(key) != 32": (
        "libsodium reads on behind a shorter key, and what it finds there verifies nothing"
    ),
    "consensus/simplex/views.py Views._is_by_leader: envelope.kid != self._validators.kids[leader]": (
        "the signature is checked under the leader's key"
    ),
    "consensus/simplex/views.py Views._is_by_leader: envelope.payload != payload": (
        "the signature is checked over the right words"
    ),
    "consensus/simplex/views.py Views._proves: FINALIZE in kinds": "the view tells the two apart already",
    "consensus/simplex/views.py Views._proves: about == self.final.hash": (
        "the view tells the two apart already"
    ),
    "consensus/simplex/views.py Views.given_up: known is None": "the next part says the same",
    "consensus/simplex/views.py Views.given_up: statement.count > f": (
        "a short cut: as many votes are verified one by one behind it"
    ),
    "consensus/simplex/views.py Views.certify_quorums: not self._ripe": "a short cut past an empty list",
    "node/replica/membership.py Membership.refusal_of: len(self.members) >= PLAYERS_MAX": (
        "the books have the same bound, and are asked first"
    ),
    "node/replica/state_sync.py StateTransfer.is_wanted: now.mono_ms >= self._not_before_ms": (
        "it puts off a question, to which only proofs are an answer"
    ),
    "node/game/session.py GameSession.is_thrown: self.dice < len(self.seats)": (
        "where somebody bets, the dice lie before a seat"
    ),
    "node/game/state.py GameState._change: index is None": "who has no number of a seat has none",
    "node/game/state.py GameState._change: seat is None": "who has no seat has no number of one",
    "node/game/state.py GameState._tick: due_ms is not None and due_ms > self.time_ms": (
        "a short cut: each timer says the same of itself"
    ),
}
"""Checks that no test misses, and why none has to."""
QUICK_SECONDS = 0.3
CPU_SECONDS = 5
"""What a test may take longer without a check; then it hangs, which nobody overlooks."""

Value = TypeVar("Value")


# In the copy of the tree.


@dataclass
class _Probe:
    """Which check is out, and which have fired."""

    out: int = -1
    fired: dict[int, None] = field(default_factory=dict)


_PROBE = _Probe()


def _refuses(check: int, value: Value) -> Value | bool:
    """Return whether a check refuses, which one that is out never does."""
    if check == _PROBE.out:
        return False
    if value:
        _PROBE.fired[check] = None
    return value


def _holds(check: int, value: Value) -> Value | bool:
    """Return whether a check is content, as one that is out always is."""
    if check == _PROBE.out:
        return True
    if not value:
        _PROBE.fired[check] = None
    return value


class Marker(ast.NodeTransformer):
    """Send the checks of a module through the probe; `checks` names them in order."""

    def __init__(self, path: str, checks: list[str]) -> None:
        self._path, self.checks = path, checks
        self._within: list[str] = []
        self._says = [False]  # whether the function around says yes or no

    def visit_ClassDef(self, node: ast.ClassDef) -> ast.AST:
        self._within.append(node.name)
        self.generic_visit(node)
        self._within.pop()
        return node

    def visit_FunctionDef(self, node: ast.FunctionDef) -> ast.AST:
        self._within.append(node.name)
        self._says.append(isinstance(node.returns, ast.Name) and node.returns.id == "bool")
        self.generic_visit(node)
        self._says.pop()
        self._within.pop()
        return node

    def visit_If(self, node: ast.If) -> ast.AST:
        self.generic_visit(node)
        if not node.orelse and _is_refusal(node.body, node.test):
            node.test = self._split(node.test, refuses=True)
        return node

    def visit_Return(self, node: ast.Return) -> ast.AST:
        self.generic_visit(node)
        match node.value:
            case ast.BoolOp(op=ast.And()) if self._says[-1]:
                node.value = self._split(node.value, refuses=False)
            case ast.IfExp(body=ast.Constant(value=None), orelse=other) if _refuses_by(other):
                node.value.test = self._split(node.value.test, refuses=False)
            case ast.IfExp(body=other, orelse=ast.Constant(value=None)) if _refuses_by(other):
                node.value.test = self._split(node.value.test, refuses=True)
            case _:
                pass
        return node

    def _split(self, test: ast.expr, *, refuses: bool) -> ast.expr:
        """Mark each part of a condition of which one alone decides."""
        match test:
            case ast.UnaryOp(op=ast.Not(), operand=ast.BoolOp() as inner):
                return ast.UnaryOp(ast.Not(), self._split(inner, refuses=not refuses))
            case ast.BoolOp(op=op) if isinstance(op, ast.Or if refuses else ast.And):
                return ast.BoolOp(op, [self._split(one, refuses=refuses) for one in test.values])
            case _:
                return self._mark(test, refuses=refuses)

    def _mark(self, test: ast.expr, *, refuses: bool) -> ast.expr:
        name = f"{self._path} {'.'.join(self._within)}: {ast.unparse(test)}"
        same = sum(one.partition(" #")[0] == name for one in self.checks)
        self.checks.append(f"{name} #{same + 1}" if same else name)
        probe = ast.Name("_refuses" if refuses else "_holds")
        return ast.Call(probe, [ast.Constant(len(self.checks) - 1), test], [])


def _is_refusal(body: Sequence[ast.stmt], test: ast.expr) -> bool:
    """Say whether these statements refuse something."""
    said = [node.target.id for node in ast.walk(test) if isinstance(node, ast.NamedExpr)]
    match body[-1]:
        case ast.Raise():
            return True
        case ast.Return(value=ast.Name(id=name)) if name in said:
            return True
        case ast.Return(value=value):
            blames = any(
                isinstance(node, ast.Attribute) and node.attr in {"faults", "_report"}
                for statement in body
                for node in ast.walk(statement)
            )
            return blames or (value is not None and _refuses_by(value))
        case _:
            return False


def _refuses_by(value: ast.expr) -> bool:
    """Say whether a function that returns this refuses."""
    match value:
        case ast.Constant(value=said):
            return said is False or (isinstance(said, str) and said != "")
        case ast.JoinedStr():
            return True
        case ast.Call(func=ast.Name(id=name)):
            return name in {"Receipt", "Refusal"}
        case ast.Name(id=name):
            return name.startswith("_") and name.isupper()
        case _:
            return False


def mark(path: str, source: str, checks: list[str]) -> str:
    """Return a module whose checks can be taken out; their names are added to `checks`."""
    tree = Marker(path, checks).visit(ast.parse(source))
    imports = ast.parse("from tests.mutants import _holds, _refuses").body
    tree.body[1:1] = imports  # behind the module's text
    return ast.unparse(ast.fix_missing_locations(tree))


# As a plugin of pytest, in the copy.


@dataclass
class _Ran:
    """A test that ran with all checks in place, and which of them fired in it."""

    item: pytest.Item
    seconds: float
    fired: list[str]


@dataclass
class _Hunt:
    """What one process of pytest looks for."""

    file: Path
    checks: list[str]
    half: float
    """When the slow tests have their turn, so that a short run gets on with them as well."""
    until: float
    missed: dict[str, str]
    done: dict[str, str]
    failed: bool = False
    slow: list[_Ran] = field(default_factory=list)
    """Tests for what the quick ones have not missed."""

    def stamp(self, item: pytest.Item) -> str:
        """Return what a test's result depends on, as far as it is looked at."""
        text = item.path.read_bytes() + json.dumps(sorted(self.checks)).encode()
        return hashlib.sha256(text).hexdigest()[:16]

    def look(self, ran: _Ran) -> None:
        """Run a test without each check that fired in it and that nobody has missed yet."""
        limit, name = int(ran.seconds) + CPU_SECONDS, ran.item.nodeid
        missed = [
            check
            for check in ran.fired
            if check not in self.missed and _misses(ran.item, self.checks.index(check), limit)
        ]
        self.missed.update(dict.fromkeys(missed, name))
        found = {"test": name, "stamp": self.stamp(ran.item), "fired": ran.fired, "missed": missed}
        with self.file.open("a", encoding="utf-8") as file:
            file.write(json.dumps(found) + "\n")


_hunts: list[_Hunt] = []


def pytest_configure(config: pytest.Config) -> None:
    """Begin where the last run ended."""
    del config
    if "MUTANTS" in os.environ:
        told = json.loads(os.environ["MUTANTS"])
        file = Path(told["found"])
        now, seconds = time.monotonic(), told["seconds"]
        times = now + seconds / 2, now + seconds
        _hunts.append(_Hunt(file, told["checks"], *times, *_read(file)))


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Leave out what was tried."""
    for hunt in _hunts:
        items[:] = [item for item in items if hunt.done.get(item.nodeid) != hunt.stamp(item)]


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    """Note a test that fails with all checks in place: it tells nothing."""
    for hunt in _hunts:
        hunt.failed |= report.failed


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(
    item: pytest.Item, nextitem: pytest.Item | None
) -> Generator[None, object, object]:
    """Run a test, then again without each check that fired in it; slow ones wait for the end."""
    _forget()
    _PROBE.fired = {}
    began = time.process_time()
    result = yield
    for hunt in _hunts:
        fired = [] if hunt.failed else [hunt.checks[check] for check in sorted(_PROBE.fired)]
        hunt.failed = False
        ran = _Ran(item, time.process_time() - began, fired)
        if ran.seconds > QUICK_SECONDS:
            hunt.slow.append(ran)
        else:
            hunt.look(ran)
        if nextitem is None or time.monotonic() > hunt.half:
            hunt.slow.sort(key=lambda one: one.seconds)
            while hunt.slow and time.monotonic() < hunt.until:
                hunt.look(hunt.slow.pop(0))
        if time.monotonic() > hunt.until:
            item.session.shouldstop = "time is over; the next run goes on from here"
    return result


def _misses(item: pytest.Item, check: int, seconds: int) -> bool:
    """Say whether a test fails without a check: in a child, so that nothing of it stays."""
    child = os.fork()
    if child == 0:
        try:
            resource.setrlimit(resource.RLIMIT_CPU, (seconds, seconds))
            _PROBE.out = check
            _forget()
            item._initrequest()  # type: ignore[attr-defined]
            reports = runtestprotocol(item, log=False, nextitem=item)
            os._exit(any(report.failed for report in reports))
        finally:
            os._exit(1)
    return os.waitpid(child, 0)[1] != 0


def _forget() -> None:
    """Clear what was worked out before: a check that is remembered is not asked."""
    for name, module in list(sys.modules.items()):
        if name.partition(".")[0] in PACKAGES:
            for value in vars(module).values():
                if isinstance(value, functools._lru_cache_wrapper):
                    value.cache_clear()


# The command.


def _read(file: Path) -> tuple[dict[str, str], dict[str, str]]:
    """Return which test missed which check, and the stamps of the tests that were tried."""
    missed: dict[str, str] = {}
    done: dict[str, str] = {}
    for found in _lines(file):
        missed.update(dict.fromkeys(found["missed"], found["test"]))
        done[found["test"]] = found["stamp"]
    return missed, done


def _lines(file: Path) -> Iterator[dict[str, Any]]:
    if file.exists():
        yield from map(json.loads, file.read_text("utf-8").splitlines())


def copy_marked(folder: Path) -> list[str]:
    """Copy the tree, with all checks marked; return their names."""
    checks: list[str] = []
    for package in PACKAGES:
        shutil.copytree(
            ROOT / package, folder / package, ignore=shutil.ignore_patterns("__pycache__")
        )
    shutil.copy(ROOT / "pyproject.toml", folder)
    for path in MODULES:
        marked = mark(path, (ROOT / path).read_text("utf-8"), checks)
        (folder / path).write_text(marked, "utf-8")
    return checks


def main(arguments: Sequence[str] | None = None) -> int:
    """Look for checks that no test misses; return 0 if each of them has its reason."""
    parser = argparse.ArgumentParser(
        prog="python -m tests.mutants", description="See `make mutants`."
    )
    parser.add_argument("--seconds", type=int, default=3_600, help="to stop after")
    parser.add_argument("tests", nargs="*", default=TESTS, help="files or folders of tests")
    words = parser.parse_args(arguments)
    FOUND.parent.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="mutants-") as name:
        folder = Path(name)
        checks = copy_marked(folder)
        told = {"found": str(FOUND), "checks": checks, "seconds": words.seconds}
        plugins = ["-p", "tests.mutants", "-p", "no:xdist", "-p", "no:cacheprovider"]
        plugins.append("--continue-on-collection-errors")
        code = subprocess.run(
            [sys.executable, "-m", "pytest", "-q", *plugins, *words.tests],
            cwd=folder,
            env={**os.environ, "MUTANTS": json.dumps(told)},
            check=False,
        ).returncode
    missed = _read(FOUND)[0]
    fired = {name for found in _lines(FOUND) for name in found["fired"]}
    left = [name for name in checks if name not in missed]
    for name in left:
        why = REASONS.get(name) or ("NO TEST MISSES IT" if name in fired else "NO TEST NEEDS IT")
        print(f"{name}\n    {why}")
    known = [name for name in left if name in REASONS]
    print(
        f"{len(checks)} checks, {len(checks) - len(left)} missed by a test, {len(known)} with a reason"
    )
    for name in REASONS.keys() - set(left):
        print(f"a reason for what a test misses, or for no check: {name}")
    return int(len(known) < len(left) or len(known) < len(REASONS) or code not in {0, 5})


if __name__ == "__main__":
    sys.exit(main())
