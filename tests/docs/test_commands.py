"""Run every command in the README and the tutorials, exactly as it is written there.

Each document has a walkthrough, which fails if it leaves out a command of the document. Commands of
installers and of `make` need no walkthrough: each becomes a test of its own. The tutorial of the
simulator is followed by `tests/netsim/test_tutorial.py`, which runs whatever commands it finds.
"""

import os
import re
import shlex
import shutil
import subprocess
import sys
import sysconfig
import tomllib
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from importlib import metadata
from pathlib import Path
from urllib.request import urlopen
from zipfile import ZipFile

import pytest
from packaging.requirements import Requirement
from packaging.tags import parse_tag, sys_tags

from node.storage.config import DataDir, write_config
from tests.docs.markdown import find_commands
from tests.docs.reader import LOOPBACK, Reader, Terminal
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.node.analysis.recordings import HEALTHY_SCENARIO, record_scenario
from tests.node.processes import ROOT

DOCUMENTS = {path.name: path for path in (ROOT / "README.md", *ROOT.glob("docs/tutorials/*.md"))}
COMMANDS = {name: find_commands(path.read_text("utf-8")) for name, path in DOCUMENTS.items()}
INSTALLERS = ("uv tool install ", "pipx install ")
MAKE = "make "
SCRIPTS = Path(sysconfig.get_path("scripts"))


def commands_starting_with(*prefixes: str) -> list[str]:
    lines = {line for lines in COMMANDS.values() for line in lines}
    return sorted(line for line in lines if line.startswith(prefixes))


def open_app(reader: Reader, player: str = "anna", line: str = "bitcraps") -> None:
    """Start the app and load its page. The browser tests cover what the reader does there."""
    write_config(DataDir(reader.directory / player), player, LOOPBACK)
    link = reader.start(player, line).read(r"http://\S+(?=\s)")
    with urlopen(link, timeout=TIMEOUT_SECONDS) as page:
        assert b"<title>BitCraps" in page.read()


def follow_readme(reader: Reader) -> None:
    report = reader.run_netsim("netsim run nodes --seed 1 && netsim report runs/nodes-1-*")
    assert "nodes, seed 1" in (reader.directory / report.strip()).read_text("utf-8")

    pause = '[[fault]]\nkind = "pause"\nat = "2s"\nfor = "12s"\nnodes = [2, 3]\n'
    record_scenario(HEALTHY_SCENARIO.replace("9s", "15s") + pause, reader.directory)
    for number, name in enumerate(("anna", "ben", "carla", "dev")):
        (reader.directory / f"node-{number}").rename(reader.directory / name)
    summary = reader.run("elena", "bitcraps log anna ben carla dev", code=1)
    assert re.findall(r"lost 1\d s +(\S+)", summary) == ["pause", "pause"], summary
    assert "the table finalized no block" in summary

    open_app(reader, "elena")
    host_and_join(reader)

    save_programs(reader, "README.md")
    reader.start_script(".venv/bin/python four_nodes.py").read(r"The dice show \([1-6], [1-6]\)")


def host_and_join(reader: Reader) -> None:
    """Start a game from two terminals of one user."""
    host = reader.start("fred", "bitcraps host")
    host.read("Your name")
    host.type("fred")
    invite = host.read(r"bitcraps\d+:\S+(?=\s)")
    shutil.rmtree(reader.directory / "ben")  # The recording has a player of that name.
    joiner = reader.start("fred", "bitcraps join --data ben")
    joiner.read("Your name")
    joiner.type("ben")
    joiner.read("Invite")
    joiner.type(invite)
    joiner.read("Type `ready`")
    joiner.type("ready")
    host.read("In the lobby: fred, ben")
    host.type("start")
    for terminal in (host, joiner):
        terminal.read("type `sit`")


def save_programs(reader: Reader, document: str) -> None:
    """Save each Python program of a document under the name in its first line."""
    text = DOCUMENTS[document].read_text("utf-8")
    for name, source in re.findall(r"```python\n# (\w+\.py)\n(.*?)```", text, re.DOTALL):
        (reader.directory / name).write_text(source, "utf-8")


def open_two_apps(reader: Reader) -> None:
    open_app(reader)
    write_config(DataDir(reader.directory / "ben"), "ben", LOOPBACK)
    ben = reader.start("anna", "bitcraps app --data ben")
    ben.read("Keep this window open")  # A second app, and not Anna's.


def join_and_start(reader: Reader, host: Terminal, invite: str, *, is_new_player: bool) -> Terminal:
    """Let Ben join Anna's lobby, start the game, and return Ben's terminal."""
    ben = reader.start("ben", "bitcraps join" if is_new_player else "bitcraps join --new-game")
    if is_new_player:
        ben.read("Your name")
        ben.type("ben")
    ben.read("Invite")
    ben.type(invite)
    ben.read("Rules of friday: craps, bank 500,000,000, buy-in 1,000")
    ben.read("New to you: anna. Type `ready` to agree." if is_new_player else "Type `ready`")
    ben.type("ready")
    host.read("In the lobby: anna, ben")
    host.type("start")
    for terminal in (host, ben):
        terminal.read("type `sit`")
        terminal.type("sit")
        terminal.read("you take a seat")
    return ben


def play_in_the_terminal(reader: Reader) -> None:
    anna = reader.start("anna", "bitcraps host --name friday")
    anna.read("Your name")
    anna.type("anna")
    invite = anna.read(r"bitcraps\d+:\S+(?=\s)")
    ben = join_and_start(reader, anna, invite, is_new_player=True)

    for terminal in (anna, ben):
        terminal.type("pass 10")
        terminal.read("you bet pass 10")
    ben.type("ready")
    anna.read("You're the shooter and everyone is ready: type `roll`.")
    first_roll = r" 1  [1-6] [1-6]  = "
    anna.type("roll")
    while "again" in (result := anna.read(f"{first_roll}|roll again in a moment|not sent again")):
        anna.type("roll")  # The dealers have not finished, and the terminal asks for this.
    ben.read(first_roll)

    dice = re.findall(r"\d", result)[1:]
    summary, _, check = reader.run("anna", "bitcraps status --roll 1").splitlines()
    assert summary.split()[-2:] == dice
    recomputed = subprocess.check_output([sys.executable, *shlex.split(check)[1:]], text=True)
    assert re.findall(r"\d", recomputed) == dice

    ben.process.kill()
    ben.process.wait()
    ben = reader.start("ben", "bitcraps play")
    ben.read("friday: at the table")
    ben.type("field 5")
    ben.read("you bet field 5")
    assert re.search(r"anna +[\d,]+", reader.run("ben", "bitcraps status"))

    for terminal in (ben, anna):
        terminal.type("quit")
        assert terminal.process.wait(TIMEOUT_SECONDS) == 0
    anna = reader.start("anna", "bitcraps host --name friday --new-game")
    anna.read("In the lobby: anna")
    join_and_start(reader, anna, invite, is_new_player=False)
    assert "friday" in reader.run("anna", "bitcraps tables")


def embed_a_node(reader: Reader) -> None:
    python, invites = ".venv/bin/python", r"bitcraps\d+:\S+(?=\s)"
    reader.start_script(f"{python} docs/examples/hundred_games.py").read("The nodes agree")

    save_programs(reader, "embed-a-node.md")
    anna = reader.start_script(f"{python} anna.py")
    ben = reader.start_script(f"{python} ben.py INVITE", anna.read(invites))
    ben.read("Refused: .*500")
    roll = ben.read(r"\(\d, \d\) .*Payout.*(?=\s)")
    anna.read(re.escape(roll))
    (chips,) = re.findall(r"player='Ben', bet='field', chips=(-?\d+)", roll)
    ben.read(f"Ben has {1_000 + int(chips)} chips")
    assert [each.process.wait(TIMEOUT_SECONDS) for each in (anna, ben)] == [0, 0]

    options = "--data runs/bot --nickname Bot --seats 2 --bot pass --pace 2"
    invite = reader.start("bot", f".venv/bin/bitcraps host {options}").read(invites)
    watcher = reader.start_script(f"{python} docs/examples/watch_table.py INVITE", invite)
    watcher.read("Watching Bot's table")
    watcher.read(r"Roll \d+: \([1-6], [1-6]\)")
    script = f"{python} docs/examples/scoreboard.py INVITE runs/scoreboard"
    reader.start_script(script, invite).read(r"Score: Bot [-+]\d+")

    service = reader.start_script(f"{python} docs/examples/asyncio_service.py")
    service.read(r"Roll 3: \([1-6], [1-6]\)")
    assert service.process.wait(TIMEOUT_SECONDS) == 0

    example = reader.start_script(f"{python} docs/examples/key_value.py")
    text = DOCUMENTS["embed-a-node.md"].read_text("utf-8")
    for line in re.findall(r"```text\n(Node .*?)```", text, re.DOTALL)[0].splitlines():
        example.read(re.escape(line))


WALKTHROUGHS: dict[str, Callable[[Reader], None]] = {
    "README.md": follow_readme,
    "embed-a-node.md": embed_a_node,
    "first-game.md": open_app,
    "play-with-friends.md": open_two_apps,
    "play-in-the-terminal.md": play_in_the_terminal,
}
AT_PROMPTS = ("README.md", "play-in-the-terminal.md")
"""The documents whose reader answers a command's questions."""


@pytest.mark.process
@pytest.mark.parametrize(
    "name",
    [
        pytest.param(name, marks=[pytest.mark.posix("pseudo-terminals")] * (name in AT_PROMPTS))
        for name in sorted(DOCUMENTS.keys() - {"first-simulation.md"})
    ],
)
def test_walkthrough_runs_exactly_the_commands_of_its_document(name: str, tmp_path: Path) -> None:
    with ExitStack() as stack:
        reader = Reader(tmp_path, stack)
        WALKTHROUGHS[name](reader)
    documented = {line for line in COMMANDS[name] if not line.startswith((*INSTALLERS, MAKE))}
    assert set(reader.executed) == documented


def test_commands_are_found_in_shell_blocks_and_code_spans_but_not_in_output() -> None:
    text = (
        "Run `uv tool\ninstall .`, `.venv/bin/netsim list` or `bitcraps`. `make` and `pass 10`.\n"
        "```sh\ncurl -I localhost\n```\n```text\nShare it with `bitcraps join`.\n```\n"
    )
    assert find_commands(text) == [
        "curl -I localhost", "uv tool install .", ".venv/bin/netsim list", "bitcraps",
    ]  # fmt: skip


@pytest.mark.parametrize("block", ["```\nmake x\n```", "```bash\nmake x\n```", "    make x"])
def test_block_that_could_hide_a_command_is_refused(block: str) -> None:
    with pytest.raises(ValueError, match="make x"):
        find_commands(f"Run:\n\n{block}\n")


# Installers and `make`. `tests/e2e/test_wheel.py` and the demo's tests are the cheaper relatives.


def run_in_repository(line: str, **environment: object) -> str:
    result = subprocess.run(
        shlex.split(line), cwd=ROOT, check=False, stdin=subprocess.DEVNULL, capture_output=True,
        env=os.environ | {"PYTHONPATH": ""} | {key: str(v) for key, v in environment.items()},
        encoding="utf-8", timeout=TIMEOUT_SECONDS,
    )  # fmt: skip
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


def pack_wheels(requirements: Iterable[str], directory: Path) -> None:
    """Pack installed packages and their dependencies into wheels, so that no index is needed."""
    for requirement in map(Requirement, requirements):
        if requirement.marker and not requirement.marker.evaluate({"extra": ""}):
            continue
        package = metadata.distribution(requirement.name)
        tags = re.findall(r"Tag: (\S+)", package.read_text("WHEEL") or "")
        tag = next(tag for tag in tags if not parse_tag(tag).isdisjoint(sys_tags()))
        path = directory / f"{re.sub(r'[-.]', '_', package.name)}-{package.version}-{tag}.whl"
        if path.exists():
            continue
        files = [
            file
            for file in package.files or ()
            if not {"..", "__pycache__", "INSTALLER", "REQUESTED"}.intersection(file.parts)
        ]
        with ZipFile(path, "w") as wheel:
            for file in files:
                if file.name == "RECORD":
                    wheel.writestr(str(file), "".join(f"{each},,\n" for each in files))
                else:
                    wheel.write(file.locate(), file)
        pack_wheels(package.requires or (), directory)


@pytest.mark.process
@pytest.mark.posix("finding a program in the PATH of the child process")
@pytest.mark.parametrize("line", commands_starting_with(*INSTALLERS))
def test_installer_provides_working_programs(line: str, tmp_path: Path) -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))
    wheels, programs = tmp_path / "wheels", tmp_path / "bin"
    wheels.mkdir()
    pack_wheels([*project["project"]["dependencies"], *project["build-system"]["requires"]], wheels)
    run_in_repository(
        line, PATH=f"{SCRIPTS}{os.pathsep}{os.environ['PATH']}",
        UV_OFFLINE=1, UV_FIND_LINKS=wheels, UV_PYTHON=sys.executable, UV_CACHE_DIR=tmp_path / "uv",
        UV_TOOL_DIR=tmp_path / "tools", UV_TOOL_BIN_DIR=programs,
        PIP_NO_INDEX=1, PIP_FIND_LINKS=wheels, PIPX_HOME=tmp_path / "pipx", PIPX_BIN_DIR=programs,
        PIPX_MAN_DIR=tmp_path / "man",
    )  # fmt: skip
    assert "pass" in run_in_repository("bitcraps odds", PATH=programs)
    assert "crashes" in run_in_repository("netsim list", PATH=programs)


@pytest.mark.process
@pytest.mark.needs("make")
@pytest.mark.parametrize("line", commands_starting_with(MAKE))
def test_make_target_succeeds_in_an_installed_environment(line: str, tmp_path: Path) -> None:
    (tmp_path / "bin").symlink_to(SCRIPTS)
    for stamp in ".python", ".runtime":  # They tell make that everything is installed.
        (tmp_path / stamp).touch()
    # The suite cannot run inside itself. `make dist` would install packages into this environment,
    # so `make test-dist` is what builds the file and plays with it.
    dry_run = "n" if line.startswith(("make test", "make dist")) else ""
    assert run_in_repository(line, MAKEFLAGS=f"{dry_run} -- VENV={tmp_path}")
