"""Source tree rules that linters do not cover: determinism, size limits and naming.

Each check is a function from source code to a list of violations. Each is also tested on a small
violating example, so a check that stops detecting anything fails its own test.
"""

import ast
import functools
import re
import shutil
import subprocess
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from textwrap import dedent
from typing import TypeAlias

import pytest

from tests.programs import BIOME

Check: TypeAlias = Callable[["Module"], Iterator[str]]

ROOT = Path(__file__).parent.parent
PACKAGES = ("bench", "consensus", "netsim", "node", "tests", "transport")
FUNCTION_LINES_MAX = 70
MODULE_LINES_MAX = 800

SYSTEM_MODULES = ("node/system.py", "transport/features.py")
"""The modules that know the operating system. `transport` has its own, as it cannot import ours."""
SYSTEM_NAMES = {
    "sys.platform", "os.name", "platform.system", "fcntl", "msvcrt", "winreg", "ctypes.WinDLL",
    "os.fsync", "os.fdatasync", "os.pread", "os.pwrite", "os.replace", "os.rename",
}  # fmt: skip
"""Tests of the platform, and calls that are missing or weaker on some systems."""
LOG_METHODS = {"debug", "info", "warning", "error", "exception", "critical", "log"}
LOG_FIELDS = {
    "peer": r"(.*\.)?(name|nickname)",
    "remote": r"(.*\.)?address|Address\(.*|\*split_remote\(.*",
}
"""The expressions that a log call may pass for these fields."""
PURE = (
    "consensus",
    "node/game",
    "node/replica",
    "node/views/diagnosis",
    "node/views/wording",
    "node/results/summary",
    "node/results/standings",
)
"""Code that must compute the same results on every node, and so may not import `IMPURE`."""
IMPURE = {
    "trio",
    "socket",
    "threading",
    "asyncio",
    "time",
    "datetime",
    "os",
    "secrets",
    "random",
    "logging",
    "sqlite3",
    "subprocess",
    "pathlib",
    "uuid",
    "tempfile",
    "glob",
    "platform",
    "multiprocessing",
    "concurrent",
    "queue",
    "select",
    "selectors",
    "signal",
    "weakref",
    "gc",
}
PROCESS_DEPENDENT_BUILTINS = {"id", "hash"}
"""Builtins whose results differ between processes."""
IO_BUILTINS = {"open", "input"}
SIMULATIONS = (
    "netsim",
    "tests/harness/craps_cluster.py",
    "tests/harness/scripted_network.py",
    "tests/planted",
    "tests/stress",
)
"""Code whose runs must depend only on their seed."""
PLANTED_BUGS = PurePosixPath("tests/planted/bugs.py")
"""This module breaks the determinism rules on purpose, to test the simulator."""
ORDER_INDEPENDENT = {"sorted", "len", "min", "max", "sum", "any", "all", "set", "frozenset", "bool"}
"""Functions that may receive a set, because their results do not depend on its iteration order."""
NOT_A_STRUCT = "# Not a Struct, because"
VAGUE_NAMES = {"utils", "helpers", "managers", "types", "constants"}
# The pattern is split into pieces so that it does not match this file.
MACHINE_SPECIFIC = re.compile(
    r"\b(?:pypi|pythonhosted|piwheels|anaconda)\.(?:org|com)\b"
    r"|(?<![\w.}])/(?:work|root|home)\b"
    r"|\.\./" + "shared"
)


@dataclass
class Module:
    """A Python source file, with its path relative to the repository root."""

    path: PurePosixPath
    source: str

    @functools.cached_property
    def nodes(self) -> list[ast.AST]:
        """All nodes of the syntax tree."""
        return list(ast.walk(self.tree))

    @functools.cached_property
    def tree(self) -> ast.Module:
        """The syntax tree."""
        return ast.parse(self.source)


def imported_names(module: Module) -> Iterator[str]:
    """Yield every import as an absolute dotted name; `from a import b` yields `a.b`."""
    parts = module.path.parts
    for node in module.nodes:
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            package = parts[: len(parts) - node.level] if node.level else ()
            base = ".".join((*package, *(node.module or "").split("."))).rstrip(".")
            yield from (f"{base}.{alias.name}" for alias in node.names)


def check_test_imports(module: Module) -> Iterator[str]:
    """Report imports of test modules."""
    for name in imported_names(module):
        if name.startswith("tests.") and ".test_" in name:
            yield f"imports {name}; move what tests share to a module that is named for its subject"


def check_subprocesses(module: Module) -> Iterator[str]:
    """Report Python subprocesses that could import code from the user's current directory."""
    if not module.path.is_relative_to("tests") and re.search(
        r'sys\.executable(?!,\s+"-P")', module.source
    ):
        yield "starts Python without -P"


def check_platform(module: Module) -> Iterator[str]:
    """Report product code outside `SYSTEM_MODULES` that depends on the operating system."""
    if module.path.parts[0] in {"tests", "bench"} or str(module.path) in SYSTEM_MODULES:
        return
    attributes = (
        f"{node.value.id}.{node.attr}"
        for node in module.nodes
        if isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name)
    )
    for name in (*imported_names(module), *attributes):
        if name in SYSTEM_NAMES:
            yield f"uses {name}, which belongs in {SYSTEM_MODULES[0]}"


def check_path_exists(module: Module) -> Iterator[str]:
    """Report `Path.exists` in the node, which takes a disk error for a missing file."""
    if module.path.parts[0] != "node" or str(module.path) in {"node/errors.py", "node/system.py"}:
        return  # Those two modules lie below `node.storage`, and look at none of the node's files.
    for node in module.nodes:
        match node:
            case ast.Call(func=ast.Attribute(attr="exists"), args=[]):
                yield f"line {node.lineno} uses Path.exists instead of node.storage.files.exists"
            case _:
                pass


def is_pure(path: PurePosixPath) -> bool:
    """Return True if a file, or a dotted name written as a path, is part of the `PURE` code."""
    return any(path.with_suffix("").is_relative_to(prefix) for prefix in PURE)


def check_pure(module: Module) -> Iterator[str]:
    """Report floats, true division and imports of I/O, clocks or randomness in pure code."""
    if not is_pure(module.path):
        return
    for name in imported_names(module):
        if name.startswith("node.texts."):
            continue  # It reads only the package's own catalog, and no state depends on words.
        if name.startswith("node.game_packages."):
            continue  # It only imports rules, which must then match the table's manifest.
        top = name.partition(".")[0]
        if top in IMPURE or (top in PACKAGES and not is_pure(PurePosixPath(*name.split(".")))):
            yield f"imports {name} into pure code"
    for node in module.nodes:
        if isinstance(node, ast.Constant) and isinstance(node.value, float | complex):
            yield f"line {node.lineno}: {node.value} is not an integer"
        elif isinstance(node, ast.BinOp | ast.AugAssign) and isinstance(node.op, ast.Div):
            yield f"line {node.lineno}: / returns a float; use //"


def check_deterministic(module: Module) -> Iterator[str]:
    """Report code whose result depends on set iteration order, memory addresses or the hash seed.

    The check applies to pure code and to `SIMULATIONS`. Pure code may also not call `open` or
    `input`.
    """
    path = module.path
    if path == PLANTED_BUGS or not (is_pure(path) or any(map(path.is_relative_to, SIMULATIONS))):
        return
    banned = (
        PROCESS_DEPENDENT_BUILTINS | IO_BUILTINS if is_pure(path) else PROCESS_DEPENDENT_BUILTINS
    )
    names = {name for node in module.nodes for name in set_names(node)}
    inside_hash_method = {
        call
        for node in module.nodes
        if isinstance(node, ast.FunctionDef) and node.name == "__hash__"
        for call in ast.walk(node)
    }
    for node in module.nodes:
        match node:
            case ast.For() | ast.AsyncFor() | ast.comprehension():
                iterated = [node.iter]
            case ast.Starred():
                iterated = [node.value]
            case ast.Call(func=ast.Name(id=name)) if name not in ORDER_INDEPENDENT:
                iterated = node.args
                if name in banned and node not in inside_hash_method:
                    yield f"line {node.lineno}: {name}() is not deterministic across processes"
            case ast.Call(func=ast.Attribute(value=owner, attr="pop"), args=[]):
                iterated = [owner]
            case ast.Call(func=ast.Attribute(attr="join" | "extend" | "fromkeys")):
                iterated = node.args
            case _:
                continue
        for operand in iterated:
            if is_set(operand, names):
                yield f"line {operand.lineno}: set iteration order varies; sort the set first"


def set_names(node: ast.AST) -> Iterator[str]:
    """Yield the name that an assignment or parameter declares as a set (`x` for `self.x`)."""
    match node:
        case ast.AnnAssign(target=target, annotation=annotation) if is_set_type(annotation):
            yield from last_name_part(target)
        case ast.arg(arg=name, annotation=annotation) if is_set_type(annotation):
            yield name
        case ast.Assign(targets=[target], value=value) if is_set(value, set()):
            yield from last_name_part(target)
        case _:
            pass


def last_name_part(node: ast.expr) -> Iterator[str]:
    """Yield the last component of a name or attribute, and nothing for other expressions."""
    if isinstance(node, ast.Name | ast.Attribute):
        yield node.id if isinstance(node, ast.Name) else node.attr


def is_set_type(annotation: ast.expr | None) -> bool:
    """Return True if an annotation names a set type."""
    if isinstance(annotation, ast.Subscript):
        annotation = annotation.value
    return next(last_name_part(annotation), "") in SET_TYPES if annotation is not None else False


SET_TYPES = {"set", "frozenset", "Set", "AbstractSet", "MutableSet"}


def is_set(node: ast.expr, names: set[str]) -> bool:
    """Return True if an expression is evidently a set. `names` are the variables that hold sets."""
    match node:
        case ast.Call(func=ast.Name(id="set" | "frozenset")) | ast.Set() | ast.SetComp():
            return True
        case ast.BinOp(left=left, right=right, op=ast.BitOr() | ast.BitAnd() | ast.Sub()):
            return any(is_set(operand, names) or is_keys_call(operand) for operand in (left, right))
        case ast.Name() | ast.Attribute():
            return next(last_name_part(node)) in names
        case _:
            return False


def is_keys_call(node: ast.expr) -> bool:
    """Return True if an expression is a `.keys()` call, which `|`, `&` and `-` turn into a set."""
    return isinstance(node, ast.Call) and next(last_name_part(node.func), "") == "keys"


def code_line_numbers(module: Module) -> set[int]:
    """Return the numbers of all lines that are not blank, a comment or part of a docstring."""
    lines = enumerate(module.source.split("\n"), start=1)
    numbers = {number for number, line in lines if line.strip()[:1] not in {"", "#"}}
    for node in module.nodes:
        match node:
            case ast.Expr(value=ast.Constant(value=str())):
                numbers -= set(line_range(node))
            case _:
                pass
    return numbers


def line_range(node: ast.stmt) -> range:
    """Return the line numbers that a statement spans."""
    return range(node.lineno, (node.end_lineno or node.lineno) + 1)


def check_sizes(module: Module) -> Iterator[str]:
    """Report functions and modules that have too many lines of code."""
    code_lines = code_line_numbers(module)
    for node in module.nodes:
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            size = len(code_lines.intersection(line_range(node)))
            if size > FUNCTION_LINES_MAX:
                yield f"{node.name} has {size} lines of code; the limit is {FUNCTION_LINES_MAX}"
    if len(code_lines) > MODULE_LINES_MAX:
        yield f"the module has {len(code_lines)} lines of code; the limit is {MODULE_LINES_MAX}"


def check_records(module: Module) -> Iterator[str]:
    """Report frozen dataclasses in the product, unless the line above gives a reason.

    A `msgspec.Struct` is many times faster to define and to copy.
    """
    if module.path.parts[0] in {"tests", "bench"}:
        return
    lines = ["", *module.source.split("\n")]
    for node in module.nodes:
        for decorator in node.decorator_list if isinstance(node, ast.ClassDef) else ():
            is_frozen = re.search(r"dataclass\(.*frozen=True", ast.unparse(decorator))
            if is_frozen and NOT_A_STRUCT not in lines[decorator.lineno - 1]:
                yield f"line {decorator.lineno}: use msgspec.Struct, or write `{NOT_A_STRUCT} ...`"


def check_name(module: Module) -> Iterator[str]:
    """Report module and package names that do not describe their contents."""
    for part in module.path.with_suffix("").parts:
        if part in VAGUE_NAMES:
            yield f"the name {part} is too vague; name it after its contents"


INSTALL_BY_NAME = re.compile(
    r"""bitcraps\[\w|\b(pip3?|pipx|tool) install( +-\S+)* +['"]?bitcraps\b(?![/-])""", re.IGNORECASE
)
"""BitCraps is on no package index, so such a command could install someone else's package."""


def check_text(text: str) -> Iterator[str]:
    """Report machine-specific paths, package index URLs and installation by name in `text`."""
    for match in (*MACHINE_SPECIFIC.finditer(text), *INSTALL_BY_NAME.finditer(text)):
        line = text.count("\n", 0, match.start()) + 1
        yield f"line {line}: {match.group()}"


def check_log_calls(module: Module) -> Iterator[str]:
    """`peer=` gets a name and `remote=` an address. A line that is recorded has a constant format.

    A bundle keeps the format of a recorded line, so a name in it would not be removed.
    """
    if module.path.parts[0] not in {"node", "transport"}:
        return
    for node in module.nodes:
        match node:
            case ast.Call(ast.Attribute(ast.Name("log"), method)) if method in LOG_METHODS:
                message, *arguments = node.args[method == "log" :]
                if isinstance(message, ast.Constant):
                    problems = [*_misused_fields(str(message.value), arguments)]
                else:
                    is_recorded = method not in {"debug", "info"} or node.keywords
                    problems = ["the format is not constant"] if is_recorded else []
                yield from (f"line {node.lineno}: {problem}" for problem in problems)
            case _:
                pass


def _misused_fields(message: str, arguments: Iterable[ast.expr]) -> Iterator[str]:
    sources = [
        source
        for source in map(ast.unparse, arguments)
        for _ in range(2 if source.startswith("*split_remote(") else 1)
    ]
    for field, source in zip(re.findall(r"(\w*)=?%", message), sources, strict=True):
        if not re.fullmatch(LOG_FIELDS.get(field, ".*"), source):
            yield f"{field}= gets {source}"
    if re.search(r"\b(peer|remote)=(?!%s)", message):
        yield "peer= and remote= need %s"


CHECKS: tuple[Check, ...] = (
    check_log_calls,
    check_subprocesses,
    check_platform,
    check_path_exists,
    check_test_imports,
    check_pure,
    check_deterministic,
    check_sizes,
    check_records,
    check_name,
)


def python_files() -> list[PurePosixPath]:
    """Return the sorted paths of all project modules, relative to the repository root."""
    paths = (path for package in PACKAGES for path in (ROOT / package).rglob("*.py"))
    return sorted(PurePosixPath(path.relative_to(ROOT).as_posix()) for path in paths)


def read_module(path: PurePosixPath) -> Module:
    """Read the module at `path`, which is relative to the repository root."""
    return Module(path, (ROOT / path).read_text(encoding="utf-8"))


def committed_files() -> list[Path]:
    """Return every file that git tracks and that exists in the working tree."""
    if not (ROOT / ".git").exists():
        pytest.skip("not a git checkout")
    # In a container the checkout may belong to another user. `git ls-files` runs no hooks.
    command = ["git", "-c", "safe.directory=*", "ls-files", "-z"]
    listing = subprocess.run(command, cwd=ROOT, check=True, capture_output=True, text=True)
    paths = [ROOT / name for name in listing.stdout.split("\0") if name]
    return [path for path in paths if path.is_file()]


@pytest.fixture(scope="module")
def modules() -> list[Module]:
    """All project modules. The tests share their syntax trees."""
    return [read_module(path) for path in python_files()]


@pytest.mark.parametrize("check", CHECKS)
def test_every_module_passes_the_source_check(check: Check, modules: list[Module]) -> None:
    violations = [f"{module.path}: {text}" for module in modules for text in check(module)]
    assert not violations, "\n".join(violations)


def test_source_checks_cover_every_top_level_package() -> None:
    assert {path.parts[0] for path in python_files()} == set(PACKAGES)


def duplicate_class_names(modules: Iterable[Module]) -> dict[str, list[str]]:
    """Return the public class names that one directory defines twice, with the defining files."""
    files: dict[str, list[str]] = defaultdict(list)
    for module in modules:
        for node in module.tree.body:
            if isinstance(node, ast.ClassDef) and not node.name.startswith("_"):
                files[".".join((*module.path.parent.parts, node.name))].append(module.path.name)
    return {name: paths for name, paths in files.items() if len(paths) > 1}


@pytest.mark.slow
def test_class_names_are_unique_within_each_package(modules: list[Module]) -> None:
    assert duplicate_class_names(modules) == {}


def test_public_class_name_is_a_duplicate_only_within_one_directory() -> None:
    source = "class Seat: pass\nclass _Row: pass"
    paths = ["a/x.py", "a/y.py", "a/b/x.py", "c/x.py"]
    modules = [Module(PurePosixPath(path), source) for path in paths]
    assert duplicate_class_names(modules) == {"a.Seat": ["x.py", "y.py"]}


@pytest.mark.needs("git")
def test_committed_files_contain_no_local_path_or_package_index_url() -> None:
    violations = []
    for path in committed_files():
        try:
            text = path.read_text(encoding="utf-8")
        except UnicodeDecodeError:
            continue  # binary file
        violations += [f"{path.relative_to(ROOT)}: {violation}" for violation in check_text(text)]
    assert violations == []


LONG_FUNCTION = "def roll():\n" + "    pass\n" * FUNCTION_LINES_MAX
LONG_MODULE = "x = 1\n" * (MODULE_LINES_MAX + 1)
FROZEN_DATACLASS = "@dataclass(slots=True, frozen=True)\nclass Bet: pass"
NOT_CODE = '    """A docstring\n    of two lines."""\n\n    # A comment.\n'


@pytest.mark.parametrize(
    ("check", "path", "source"),
    [
        (check_test_imports, "tests/node/test_node.py", "from tests.test_docs import ROOT"),
        (check_test_imports, "tests/node/nodes.py", "from . import test_node"),
        (check_log_calls, "node/network/mesh.py", "log.info('up peer=%s', peer.index)"),
        (check_log_calls, "node/network/mesh.py", "log.info('up peer=%d', name)"),
        (check_log_calls, "transport/link.py", "log.log(10, 'up n=%d remote=%s', 1, link.remote)"),
        (check_log_calls, "node/group/notices.py", "log.warning(text)"),
        (check_platform, "node/cli/web.py", "is_mac = sys.platform == 'darwin'"),
        (check_path_exists, "node/storage/wal.py", "is_new = not path.exists()"),
        (check_platform, "node/storage/wal.py", "from os import fsync"),
        (check_pure, "consensus/simplex/coordinator.py", "import time"),
        (check_pure, "consensus/simplex/coordinator.py", "from os import path"),
        (check_pure, "node/game/craps/dice.py", "import random"),
        (check_pure, "node/replica/replica.py", "import trio.abc"),
        (check_pure, "node/replica/mempool.py", "from logging import getLogger"),
        (check_pure, "node/replica/execution.py", "import sqlite3"),
        (check_pure, "node/replica/epoch.py", "from node.errors import OperatorError"),
        (check_pure, "node/views/diagnosis.py", "from node.views.players import by_name"),
        (check_pure, "node/game/treasury.py", "RAKE = 0.5"),
        (check_pure, "node/game/treasury.py", "RAKE = 5e3"),
        (check_pure, "node/game/treasury.py", "share = chips / 2"),
        (check_pure, "node/game/treasury.py", "share /= 2"),
        (check_pure, "node/replica/epoch.py", "import uuid"),
        (check_pure, "node/replica/membership.py", "from datetime import datetime"),
        (check_deterministic, "consensus/simplex/votes.py", "for x in {1, 2}: pass"),
        (check_deterministic, "consensus/simplex/votes.py", "for x in set(votes): pass"),
        (check_deterministic, "consensus/simplex/votes.py", "y = [x for x in frozenset(votes)]"),
        (check_deterministic, "consensus/simplex/votes.py", "y = [x for x in {z for z in votes}]"),
        (
            check_deterministic,
            "consensus/simplex/votes.py",
            "def f(a: set[int]):\n    return tuple(a)",
        ),
        (
            check_deterministic,
            "consensus/simplex/votes.py",
            "def f(a: frozenset):\n    return [*a]",
        ),
        (
            check_deterministic,
            "consensus/simplex/votes.py",
            "self.x: set[int] = set()\nself.x.pop()",
        ),
        (check_deterministic, "consensus/simplex/votes.py", "x = {1}\nb','.join(x)"),
        (
            check_deterministic,
            "consensus/simplex/votes.py",
            "x = set()\nfor y in enumerate(x): pass",
        ),
        (check_deterministic, "netsim/tiers/core/run.py", "for x in a.keys() & b.keys(): pass"),
        (check_deterministic, "netsim/tiers/core/run.py", "x = {1}\ny = next(iter(x | z))"),
        (
            check_deterministic,
            "node/replica/replica.py",
            "order = sorted(peers, key=lambda p: id(p))",
        ),
        (check_deterministic, "netsim/tiers/core/run.py", "seed = hash(name)"),
        (check_deterministic, "tests/stress/groups.py", "seed = hash(name)"),
        (check_deterministic, "node/game/rules.py", "table = open('pays')"),
        (check_sizes, "node/runtime/runtime.py", LONG_FUNCTION),
        (check_sizes, "node/runtime/runtime.py", "async " + LONG_FUNCTION),
        (check_sizes, "node/runtime/runtime.py", LONG_MODULE),
        (check_sizes, "node/runtime/runtime.py", f"TEXT = '''{LONG_MODULE}'''"),
        (check_records, "node/views/table.py", FROZEN_DATACLASS),
        (check_name, "node/utils.py", ""),
        (check_name, "node/helpers/__init__.py", ""),
        (check_name, "tests/node/constants.py", ""),
    ],
)
def test_source_check_reports_exactly_one_violation_in_a_bad_example(
    check: Check, path: str, source: str
) -> None:
    assert len(list(check(Module(PurePosixPath(path), source)))) == 1


@pytest.mark.parametrize(
    ("path", "source"),
    [
        ("consensus/encoding.py", "import cbor2"),
        ("node/views/table.py", f"{NOT_A_STRUCT} it hides a field.\n{FROZEN_DATACLASS}"),
        (
            "consensus/crypto/signing.py",
            "import nacl.bindings\nfrom consensus.encoding import digest",
        ),
        (
            "node/game/rules.py",
            "from consensus.crypto import merkle\nfrom consensus.encoding import encode",
        ),
        ("node/game/rules.py", "from .craps import dice"),
        ("node/storage/keystore.py", "import time, os\nrate = 0.5 / 2"),
        (
            "netsim/cluster/event_loop.py",
            "import random\nfrom node.storage.keystore import Identity",
        ),
        ("tests/node/test_noise.py", "import nacl.bindings, cbor2, netsim"),
        ("consensus/simplex/votes.py", "for x in sorted({1, 2}): pass\nhalf = 7 // 2"),
        (
            "consensus/simplex/votes.py",
            "x: set[int] = set()\nn = len(x) + max(x)\nfor y in sorted(x): pass",
        ),
        (
            "netsim/model/distributions.py",
            "class A:\n    def __hash__(self):\n        return hash(self.x)",
        ),
        ("node/game/rules.py", "for x in table.keys(): pass\ny = b - c\nfor z in (y,): pass"),
        ("consensus/simplex/votes.py", LONG_FUNCTION.removesuffix("    pass\n")),
        ("consensus/simplex/votes.py", LONG_MODULE.removesuffix("x = 1\n")),
        ("consensus/simplex/votes.py", LONG_FUNCTION.replace("    pass\n", NOT_CODE, 1)),
        ("consensus/simplex/votes.py", LONG_MODULE.removesuffix("x = 1\n") + dedent(NOT_CODE)),
    ],
)
def test_source_checks_report_nothing_for_allowed_code(path: str, source: str) -> None:
    module = Module(PurePosixPath(path), source)
    assert [violation for check in CHECKS for violation in check(module)] == []


@pytest.mark.parametrize(
    "text",
    [
        "see https://" + "pypi" + ".org/simple",
        "files." + "pythonhosted" + ".org",
        "cd /" + "work/main",
        "HOME=/" + "root",
        "'/" + "home/alice/.bitcraps'",
        "../" + "shared/notes.md",
    ],
)
def test_text_check_reports_local_paths_and_package_index_urls(text: str) -> None:
    assert len(list(check_text(text))) == 1


@pytest.mark.parametrize("text", ["accounts/root", "at work/home", "make demo", "a/../b"])
def test_text_check_accepts_ordinary_relative_paths_and_words(text: str) -> None:
    assert list(check_text(text)) == []


def test_text_check_reports_an_installation_by_project_name() -> None:
    for command in ("pip install '{}[ble]'", "uv tool install {}", "pipx install --force {}"):
        assert len(list(check_text(command.format("bitcraps")))) == 1
    assert list(check_text('uv tool install ".[ble]"')) == []


@pytest.mark.needs("biome")
@pytest.mark.posix("Wine cannot run the Linux build of Biome")
def test_javascript_check_does_not_scan_the_virtual_environment(tmp_path: Path) -> None:
    """`make test-windows` leaves a Wine prefix there, with a link to the whole file system."""
    shutil.copy(ROOT / "biome.json", tmp_path)
    (tmp_path / ".venv").mkdir()
    (tmp_path / ".venv" / "biome.json").write_text("{}")  # Biome rejects a second configuration.
    result = subprocess.run([BIOME, "check"], cwd=tmp_path, capture_output=True, check=False)
    assert result.returncode == 0, result.stderr
