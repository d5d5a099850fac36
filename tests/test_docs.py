"""Check that the documentation matches the code: links resolve, and commands and names exist."""

import ast
import json
import re
import shlex
import typing
from pathlib import Path

import click
import pytest

from consensus.protocol.validators import faults_tolerated, quorum
from netsim.cli import cli as netsim_commands
from node.cli.main import commands
from node.game.operations import Operation
from node.game.params import GameParams
from node.game.receipts import ReceiptCode
from node.game.registry import BUILT_IN, encode_choice, rules_of_table
from node.game.rules import GameRules
from node.replica.membership import MemberOperation
from node.storage.config import DataDir, TableDir
from node.terminal.table_text import help_text
from tests.planted.bugs import BUGS

ROOT = Path(__file__).parent.parent
DOCUMENTS = sorted([*ROOT.glob("*.md"), *(ROOT / "docs").rglob("*.md")])
PACKAGES = ("bench", "consensus", "netsim", "node", "tests", "transport")
LINK = re.compile(r"\[[^\]]*\]\(([^)\s]+)\)")
CODE_SPAN = re.compile(r"`([^`\n]+)`")
FENCED_BLOCK = re.compile(r"^ *```.*?^ *```", re.DOTALL | re.MULTILINE)
SHELL_BLOCK = re.compile(r"^ *```sh\n(.*?)^ *```", re.DOTALL | re.MULTILINE)
IDENTIFIER = re.compile(
    r"(?:\w+\.)*_?[A-Z][A-Z0-9]*_[A-Z0-9_]+"  # a constant
    r"|[A-Z][a-z]+(?:[A-Z][a-z]+)+(?:\.\w+)?"  # a class
    r"|[a-z]\w*\.\w+"  # an attribute of a module
)
CITATION = re.compile(r"PROTOCOL (\d+(?:\.\d+)?)(?:, (\d+(?:\.\d+)?))?(?:(?: and| to) (\d+))?")
PYTHON_IN_TEXT = re.compile(
    r"\b(?:[Pp]ython|\w+\.py|[A-Z]\w+(?:Error|Exception)|__\w+__)\b"
    r"|\b(?:casefold|unicodedata|ipaddress|msgspec|cbor2|trio|dataclass|tuple|dict)s?\b"
    r"| (?://|<<|>>|\*\*) |\[-?\d*:-?\d*\]"  # operators and slices
)
PYTHON_IN_CODE = re.compile(
    r"\b(?:None|True|False)\b|\b(?:len|sorted|range|int|str|bytes|hex|repr)\(|\.\w+\("
    r"|^[A-Z][a-z]+(?:[A-Z][a-z]+)+\b"  # a class
)
NODE_SOURCES = sorted(
    path
    for package in ("consensus", "node", "transport")
    for path in (ROOT / package).rglob("*.py")
)
SOURCES = sorted(path for package in PACKAGES for path in (ROOT / package).rglob("*.py"))
SCRIPTS = sorted(
    path
    for package in ("node", "tests")
    for path in (ROOT / package).rglob("*.js")
    if path.parent.name != "static"
)
SPECIFICATION = sorted((ROOT / "docs/protocol").glob("*.md"))


def read_text(name: str | Path) -> str:
    return (ROOT / name).read_text(encoding="utf-8")


def relative_name(path: Path) -> str:
    return path.relative_to(ROOT).as_posix()


def read_prose(path: Path) -> str:
    """Return the text of a Markdown file without its fenced code blocks."""
    return FENCED_BLOCK.sub("", read_text(path))


def section_numbers(text: str) -> set[str]:
    return set(re.findall(r"^#+ (\d+(?:\.\d+)?)\.? ", text, re.MULTILINE))


def heading_anchors(path: Path) -> set[str]:
    """Return the link anchors that GitHub generates from the headings of a Markdown file."""
    headings = re.findall(r"^#+ (.*)$", read_text(path), re.MULTILINE)
    unpunctuated = (re.sub(r"[^\w\- ]", "", heading.lower()) for heading in headings)
    return {heading.replace(" ", "-") for heading in unpunctuated}


def table_rows(document: str, section: str) -> list[list[str]]:
    """Return the cells of each table row, except headers, in a section of a document."""
    text = read_text(document).split(f"\n## {section}\n")[1].partition("\n## ")[0]
    rows = re.findall(r"^\| (.*) \|$(?!\n\|---)", text, re.MULTILINE)
    return [row.split(" | ") for row in rows]


def example_commands(path: Path) -> list[str]:
    """Return the `bitcraps`, `netsim` and `make` command lines in a document's code blocks."""
    lines = [line for body in SHELL_BLOCK.findall(read_text(path)) for line in body.splitlines()]
    lines += re.findall(r"^    (.*)$", read_text(path), re.MULTILINE)
    stripped = (line.strip().removeprefix(".venv/bin/") for line in lines)
    return [line for line in stripped if re.match(r"(?:bitcraps|netsim|make) ", line)]


# Commands and messages.


def test_command_reference_lists_every_bitcraps_command() -> None:
    first_cells = re.findall(
        r"^\| (`.*?) \|", read_text("docs/reference/commands.md"), re.MULTILINE
    )
    documented = {name for cell in first_cells for name in CODE_SPAN.findall(cell)}
    assert set(commands.commands) <= documented, set(commands.commands) - documented


@pytest.mark.parametrize(
    ("document", "pattern"),
    [
        pytest.param("docs/reference/messages.md", r"^- \*\*(.*)\*\*$", id="errors"),
        pytest.param("docs/reference/logs.md", r"^\| `([^`]*=…)` \|", id="log"),
    ],
)
def test_documented_messages_appear_in_the_source_code(document: str, pattern: str) -> None:
    messages = re.findall(pattern, read_text(document), re.MULTILINE)
    assert len(messages) > 10
    # Join adjacent string literals, because a long message spans several source lines.
    source = "".join(re.sub(r'"\s+f?"', "", read_text(path)) for path in NODE_SOURCES)
    for text in json.loads(read_text("node/web/texts/en.json"))["node"].values():
        source += f"\n{text}\n{text[0].lower()}{text[1:]}"  # A sentence, and an error's clause.
    missing = [
        (fragment.strip(), message)
        for message in messages
        for fragment in re.split(r"…|; |: |\d+", message)
        if fragment.strip() not in source
    ]
    assert missing == []


def all_options(group: click.Group) -> set[str]:
    """Return the option names of all commands in a click group, including nested groups."""
    options = {"--help", "--version", "--licenses"}  # Only the standalone file has the last one.
    for command in group.commands.values():
        options |= {
            option
            for parameter in command.params
            for option in (*parameter.opts, *parameter.secondary_opts)
        }
        options |= all_options(command) if isinstance(command, click.Group) else set()
    return options


@pytest.mark.parametrize("path", DOCUMENTS, ids=relative_name)
def test_command_line_options_in_a_document_exist(path: Path) -> None:
    snippets = [*CODE_SPAN.findall(read_prose(path)), *example_commands(path)]
    for code in snippets:
        if re.match(r"\S*(?:python|pipx?|pytest|ruff|dask|docker)\b", code):
            continue  # These programs have their own options.
        valid_options = all_options(
            netsim_commands if "netsim" in f"{path.stem} {code.split()[0]}" else commands
        )
        for option in re.findall(r"(?<![\w-])--[a-z][a-z-]+", code):
            assert option in valid_options, f"{option} in {code}"


def test_netsim_guide_shows_every_command_and_only_valid_options() -> None:
    lines = [shlex.split(line) for line in example_commands(ROOT / "docs/netsim.md")]
    examples = [argv for program, *argv in lines if program == "netsim"]
    assert {argv[0] for argv in examples} == set(netsim_commands.commands)
    for name, *arguments in examples:
        command = netsim_commands.commands[name]
        valid_options = {
            option
            for parameter in command.params
            for option in (*parameter.opts, *parameter.secondary_opts)
        }
        options = {argument for argument in arguments if argument.startswith("--")}
        assert options <= valid_options, name


def test_make_targets_in_documents_exist() -> None:
    targets = set(re.findall(r"^([a-z-]+):", read_text("Makefile"), re.MULTILINE))
    for path in DOCUMENTS:
        text = "\n".join([read_prose(path), *(f"`{line}`" for line in example_commands(path))])
        documented = re.findall(r"`make ([a-z-]+)\b", text)
        assert set(documented) <= targets, relative_name(path)


@pytest.mark.slow
@pytest.mark.parametrize("game", BUILT_IN)
def test_terminal_help_explains_every_bet_of_the_game(game: str) -> None:
    rules = rules_of_table(GameParams(rules=encode_choice(BUILT_IN[game].number)))
    assert not isinstance(rules, str), rules
    bet_words = {form.split()[0] for form, _ in rules.bet_help}
    names = {
        rules.bet_name(key).split()[0] for offer in rules.bet_catalog() for key, _ in offer.bets
    }
    assert names <= bet_words, names - bet_words
    bets_help = help_text(rules, "bets")
    for form, payout in rules.bet_help:
        assert form in bets_help
        assert payout.split()[0] in bets_help


def test_game_guide_mentions_every_member_of_game_rules() -> None:
    guide = read_text("docs/writing-a-game.md")
    members = (name for name in dir(GameRules) if not name.startswith("_"))
    assert [name for name in members if f"`{name}`" not in guide] == []


def test_craps_rules_document_lists_every_bet() -> None:
    rules = rules_of_table(GameParams(rules=encode_choice(BUILT_IN["craps"].number)))
    assert not isinstance(rules, str), rules
    text = read_text("docs/craps.md")
    bet_words = dict.fromkeys(form.split()[0] for form, _ in rules.bet_help)
    missing = [
        word for word in bet_words if not re.search(rf"(?:^\| |, |`){word}\b", text, re.MULTILINE)
    ]
    assert missing == []


# Links, files and identifiers.


def test_documents_that_a_newcomer_reads_first_have_at_most_6000_words() -> None:
    names = ("README.md", "docs/architecture.md", "CONTRIBUTING.md")
    assert sum(len(read_text(name).split()) for name in names) <= 6_000


def test_architecture_lists_every_package_of_the_node() -> None:
    listed = re.findall(r"^- `node/(\w+)`:", read_text("docs/architecture.md"), re.MULTILINE)
    assert set(listed) == {path.parent.name for path in ROOT.glob("node/*/__init__.py")}


def test_each_part_of_the_runtime_names_existing_code_and_an_existing_test() -> None:
    rows = table_rows("docs/architecture.md", "Parts of the runtime")
    assert rows
    for part, _, code, test in rows:
        *names, file = CODE_SPAN.findall(code)
        defined = re.findall(r"^(?:class |def )?(\w+)", read_text(file), re.MULTILINE)
        assert names, part
        assert set(names) <= set(defined), part
        test_file, test_name = test.strip("`").split("::")
        assert f"def {test_name}(" in read_text(f"tests/{test_file}"), part


def test_documentation_index_links_to_every_document() -> None:
    index = ROOT / "docs/README.md"
    linked = {index.parent / link.partition("#")[0] for link in LINK.findall(read_prose(index))}
    unlinked = set(index.parent.rglob("*.md")) - linked - {index}
    assert sorted(map(relative_name, unlinked)) == []


@pytest.mark.parametrize("path", DOCUMENTS, ids=relative_name)
def test_relative_links_point_to_existing_files_and_headings(path: Path) -> None:
    for link in LINK.findall(read_prose(path)):
        if re.match(r"[a-z]+:", link):
            continue
        name, _, anchor = link.partition("#")
        target = path.parent / name if name else path
        assert target.exists(), link
        assert not anchor or anchor in heading_anchors(target), link


@pytest.mark.parametrize("path", DOCUMENTS, ids=relative_name)
def test_repository_files_mentioned_in_a_document_exist(path: Path) -> None:
    directories = (*PACKAGES, "docs")
    for code in CODE_SPAN.findall(read_prose(path)):
        if "NAME" in code:  # A placeholder, not a real path.
            continue
        if re.fullmatch(r"[\w./-]+", code) and code.split("/")[0] in directories and "/" in code:
            assert (ROOT / code).exists(), code
        elif re.fullmatch(r"\w+\.(?:py|md|cddl)", code):
            assert list(ROOT.glob(code)) or any(
                path.name == code
                for directory in directories
                for path in (ROOT / directory).rglob(f"*{Path(code).suffix}")
            ), code


def source_identifiers() -> set[str]:
    """Return every word that occurs in a Python file of the project."""
    return {name for path in SOURCES for name in re.findall(r"\w+", path.read_text("utf-8"))}


def test_constants_and_classes_mentioned_in_documents_exist() -> None:
    identifiers = source_identifiers()
    for path in DOCUMENTS:
        for code in CODE_SPAN.findall(read_prose(path)):
            if IDENTIFIER.fullmatch(code):
                assert {*code.split(".")} <= identifiers or (ROOT / code).exists(), (
                    f"{relative_name(path)}: {code}"
                )


def test_data_directory_reference_lists_every_file_that_a_node_writes() -> None:
    # Each file name is either a `*_FILE` constant or a property of `DataDir` or `TableDir`.
    constants = (
        re.findall(r'^[A-Z_]*FILE = "(.*)"$', p.read_text("utf-8"), re.MULTILINE)
        for p in NODE_SOURCES
    )
    names = {name for matches in constants for name in matches}
    assert {"store.db", "control.sock"} <= names
    for paths in (DataDir(Path()), TableDir(Path())):
        properties = [
            name for name, kind in vars(type(paths)).items() if isinstance(kind, property)
        ]
        names |= {str(getattr(paths, name)) for name in properties}
    assert "table.bin" in names
    for name in names:
        assert f"`{name}`" in read_text("docs/reference/data-directory.md"), name


# The protocol specification and the testing guide.


def test_protocol_citations_refer_to_existing_sections_and_rules() -> None:
    protocol = "\n".join(map(read_text, SPECIFICATION))
    sections = section_numbers(protocol)
    for path in [*SOURCES, *SCRIPTS, *DOCUMENTS, *(ROOT / "docs").glob("*.cddl")]:
        text = path.read_text(encoding="utf-8")
        for match in CITATION.finditer(text):
            for number in filter(None, match.groups()):
                assert number in sections, f"{relative_name(path)}: {match.group()}"
        for rule in re.findall(r"PROTOCOL 7 (R\d)", text):
            assert f"**{rule} " in protocol, f"{relative_name(path)}: {rule}"
    own_citations = re.sub(r"RFC \d+, section", "", protocol)
    for numbers in re.findall(r"[Ss]ections?((?:(?:,|\s+and|\s+to)?\s+\d[\d.]*)+)", own_citations):
        assert set(re.findall(r"\d+(?:\.\d+)*", numbers)) <= sections, numbers


def test_protocol_index_links_each_section_number_to_its_file() -> None:
    index = read_text("docs/protocol/README.md")
    rows = re.findall(r"^\| (\d+) \|.*\]\((.*)#.*\) \|$", index, re.MULTILINE)
    assert sorted((number, name or "README.md") for number, name in rows) == sorted(
        {
            (number.partition(".")[0], path.name)
            for path in SPECIFICATION
            for number in section_numbers(read_text(path))
        }
    )


@pytest.mark.parametrize("path", [*SPECIFICATION, ROOT / "docs/bitcraps.cddl"], ids=relative_name)
def test_protocol_needs_no_knowledge_of_python(path: Path) -> None:
    text = read_text(path)
    code = [*CODE_SPAN.findall(text), *re.findall(r"^    .*", text, re.MULTILINE)]
    assert PYTHON_IN_TEXT.findall(text) == []
    assert [line for line in code if PYTHON_IN_CODE.search(line)] == []


def test_documented_quorum_sizes_and_fault_limits_match_the_code() -> None:
    protocol = read_text("docs/protocol/consensus.md")
    rows = re.findall(r"^\| ([nfq]) \| ([\d |]+) \|$", protocol, re.MULTILINE)
    table = {name: [int(cell) for cell in cells.split("|")] for name, cells in rows}
    assert table["f"] == [faults_tolerated(n) for n in table["n"]]
    assert table["q"] == [quorum(n) for n in table["n"]]
    guide = read_text("docs/how-to/manage-players.md")
    for low, high, offline in re.findall(r"^\| (\d+) to (\d+) \| (\w+) \|", guide, re.MULTILINE):
        tolerated = {faults_tolerated(n) for n in range(int(low), int(high) + 1)}
        assert tolerated == {0 if offline == "nobody" else int(offline)}


def test_protocol_lists_every_operation_with_its_wire_tag() -> None:
    rows = re.findall(r"^\| ([\d, ]+) \| ([a-z-]+(?:, [a-z-]+)*) \|.*\| 1\d\.\d \|$",
                      read_text("docs/protocol/dice.md"), re.MULTILINE)  # fmt: skip
    documented = {
        int(number): name
        for numbers, names in rows
        for number, name in zip(numbers.split(", "), names.split(", "), strict=True)
    }
    kinds = (*typing.get_args(Operation), *typing.get_args(MemberOperation))
    implemented = {
        kind.__struct_config__.tag: re.sub(r"(?<!^)(?=[A-Z])", "-", kind.__name__).lower()
        for kind in kinds
    }
    assert documented == implemented


def test_every_receipt_code_has_a_unique_number() -> None:
    # Enum turns a repeated value into an alias without an error, so count the assignments.
    tree = ast.parse(read_text("node/game/receipts.py"))
    codes = next(n for n in tree.body if isinstance(n, ast.ClassDef) and n.name == "ReceiptCode")
    assert sum(isinstance(statement, ast.Assign) for statement in codes.body) == len(ReceiptCode)


def test_each_guarantee_names_existing_tests_or_planted_bugs_with_their_invariant() -> None:
    rules = {bug.name: bug.rule for bug in BUGS}
    cells = [row[-1] for row in table_rows("docs/testing.md", "Guarantees and their tests")]
    assert cells
    for evidence in (part for cell in cells for part in cell.split("; ")):
        if test := re.fullmatch(r"`([\w/]+\.py)::(test_\w+)`", evidence):
            assert f"def {test[2]}(" in read_text(f"tests/{test[1]}"), evidence
        elif " finds " in evidence:
            invariant, *bugs = CODE_SPAN.findall(evidence)
            assert {rules.get(bug) for bug in bugs} == {invariant}, evidence
        else:
            assert evidence == "the [safety proof](#the-safety-proof)"


# Measurements.


def test_documented_measurements_state_the_command_machine_and_date() -> None:
    for path in DOCUMENTS:
        for paragraph in re.split(r"\n\s*\n", read_prose(path)):
            if re.search(r"\bmeasured\b", paragraph, re.IGNORECASE) and re.search(r"\d", paragraph):
                excerpt = f"{relative_name(path)}: {paragraph[:60]}"
                assert re.search(r"`[^`]*(?:make|python|bitcraps|bench)[^`]*`", paragraph), excerpt
                assert re.search(r"\b\d{4}-\d{2}-\d{2}\b", paragraph), excerpt
                assert re.search(r"\bcores?\b|\bCPU\b", paragraph), excerpt
