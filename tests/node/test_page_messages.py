"""No message that can reach the page names a command or an option: its reader has no terminal.

Errors and notices pass through many layers, so every string counts as reaching the page, unless it
is the `hint` of an `OperatorError` or its place is listed here.
"""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from node.cli.main import commands
from node.control.commands import COMMAND_NAMES
from node.web.catalogs import read_catalog
from node.web.static_files import read_static_files
from tests.node.processes import usage_error
from tests.node.web.apps import running_app

ROOT = Path(__file__).parent.parent.parent
_COMMANDS = "|".join(commands.commands)
_PROMPT_COMMANDS = "|".join(COMMAND_NAMES)
TERMINAL_ADVICE = re.compile(
    rf"(?<![\w-])--[a-z]|`bitcraps(?![.\w-])|\bbitcraps ({_COMMANDS})\b"
    rf"|`({_COMMANDS}|{_PROMPT_COMMANDS})[` ]"
)
TERMINAL_ONLY = (
    # The commands, and the code that only they call.
    "node/cli/", "node/terminal/", "node/analysis/", "node/proofs/prover.py",
    "node/app/hosting.py", "node/app/lobby_console.py", "node/app/run.py", "node/app/standby.py",
    "node/app/verdict.py", "node/settings/table_arguments.py:with_preset",
    "node/control/control_socket.py:_connect", "node/network/diagnostics.py:_check_bluetooth",
    "node/bots/simulation.py", "node/proofs/audit.py:audit_file",
    "node/control/commands.py", "node/web/guests/public_check.py:_loopback_advice",
    "node/results/standings_text.py:standings_text", "node/results/standings_text.py:results_text",
    # Command lines of child processes, parts of hints, and comments in the configuration file.
    "node/app/demo_table.py", "node/app/servers.py:handle", "node/errors.py:install_hint",
    "node/storage/config.py:write_config",
    # The page has its own texts for these states, and leaves out notices.
    "node/views/diagnosis.py", "node/views/next_game.py", "node/web/guests/server.py:open_unasked",
    "node/group/roles/elsewhere.py:_choose",
)  # fmt: skip


def advice_in(node: ast.AST, function: str = "") -> Iterator[tuple[str, str]]:
    """Yield each string with advice for a terminal, after the name of its function."""
    match node:
        case ast.Expr(ast.Constant()) | ast.keyword(arg="hint"):  # The first is a docstring.
            return
        case ast.Constant(str(text)) if TERMINAL_ADVICE.search(text):
            yield function, text
        case ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name):
            function = name
        case _:
            pass
    for child in ast.iter_child_nodes(node):
        yield from advice_in(child, function)


@pytest.mark.slow
def test_only_texts_for_the_terminal_name_a_command_or_an_option() -> None:
    found = [
        f"{path.relative_to(ROOT).as_posix()}:{function} {text!r}"
        for package in ("node", "transport", "consensus")
        for path in (ROOT / package).rglob("*.py")
        for function, text in advice_in(ast.parse(path.read_bytes()))
    ]
    assert [line for line in found if not line.startswith(TERMINAL_ONLY)] == []
    unused = [place for place in TERMINAL_ONLY if not any(line.startswith(place) for line in found)]
    assert unused == []


def test_the_pages_own_texts_name_no_command_or_option() -> None:
    sentences = [
        text
        for name, content in read_static_files().items()
        if name.endswith(".json")
        for text in read_catalog(content).values()
    ]
    assert "BitCraps has ended." in sentences
    assert [*filter(TERMINAL_ADVICE.search, sentences)] == []


@pytest.mark.extended
@pytest.mark.process
def test_the_terminal_adds_its_hint_to_the_message_of_the_page(tmp_path: Path) -> None:
    with running_app(tmp_path / "Anna") as app:
        refusal = app.call("app/tables", {"nickname": "Anna", "name": "A", "rules": {"zzz": "1"}})
    assert refusal["error"] == "unknown rule 'zzz'"
    errors = usage_error("host", "--data", tmp_path / "Anna", "--rule", "zzz=1")
    assert "unknown rule 'zzz': `bitcraps rules` lists them" in errors
