"""The command line: `init`, help, configuration errors and exit codes."""

import errno
import os
import re
import socket
import subprocess
import sys
from pathlib import Path

import click
import pytest

from node.cli.main import run_command
from node.errors import OperatorError
from node.network.interfaces import announced_addresses, reserve_port
from node.storage.config import (
    DataDir,
    parse_config,
    read_config,
)
from node.storage.keystore import load_keys
from node.system import is_private
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.node.cli.conftest import UsageErrorRunner
from tests.node.processes import ROOT, is_node_running, read_files, run, wait_until
from transport.base import Address


@pytest.mark.process
@pytest.mark.parametrize(
    "args",
    [("node", "verify", "nothing", "--json"), ("netsim", "list"), ("netsim", "run", "--help")],
)
def test_broken_stdout_pipe_exits_with_141_and_no_error_output(args: tuple[str, ...]) -> None:
    """Click would exit with 1, which means a forgery in `verify` and a violation in `netsim`."""
    reader, writer = os.pipe()
    os.close(reader)
    with os.fdopen(writer, "wb") as broken_pipe:
        result = subprocess.run(
            [sys.executable, "-m", *args],
            cwd=ROOT,
            stdin=subprocess.DEVNULL,
            stdout=broken_pipe,
            stderr=subprocess.PIPE,
            timeout=TIMEOUT_SECONDS,
            check=False,
        )
    assert (result.returncode, result.stderr) == (141, b"")


@pytest.fixture
def anna(tmp_path: Path) -> Path:
    data_dir = tmp_path / "anna"
    assert run_command(["init", "--data", str(data_dir), "--nickname", "anna"]) == 0
    return data_dir


def test_init_creates_an_owner_only_key_file_and_a_default_config(anna: Path) -> None:
    data_dir = DataDir(anna)
    assert is_private(data_dir.identity)
    config = read_config(data_dir)
    assert (config.nickname, config.listen, config.public) == ("anna", ("0.0.0.0", 0), ())


@pytest.mark.process
def test_init_takes_the_data_dir_from_bitcraps_home(tmp_path: Path) -> None:
    result = run("init", "--nickname", "ben", BITCRAPS_HOME=tmp_path / "ben")
    assert result.returncode == 0
    assert (
        load_keys(tmp_path / "ben" / "identity.key").identity.public_key.hex()[:16] in result.stdout
    )


def test_second_init_is_refused_and_changes_nothing(
    anna: Path, usage_error_of: UsageErrorRunner
) -> None:
    before = read_files(anna)
    assert "will not be overwritten" in usage_error_of(
        "init", "--data", anna, "--nickname", "other"
    )
    assert read_files(anna) == before


@pytest.mark.process
def test_init_with_passphrase_encrypts_the_key_file(tmp_path: Path) -> None:
    result = run(
        "init", "--data", tmp_path / "ben", "--nickname", "ben", "--passphrase",
        BITCRAPS_PASSPHRASE="corkscrew",
    )  # fmt: skip
    assert result.returncode == 0
    load_keys(tmp_path / "ben" / "identity.key", "corkscrew")
    with pytest.raises(OperatorError, match="is encrypted"):
        load_keys(tmp_path / "ben" / "identity.key")


def test_every_command_and_option_has_help_text() -> None:
    from node.cli.main import commands

    for name, command in commands.commands.items():
        text = command.get_help(click.Context(command, info_name=name))
        assert command.help, name
        for parameter in command.params:
            if parameter.param_type_name == "option":
                assert getattr(parameter, "help", None), (name, parameter.name)
                assert parameter.opts[0] in text, (name, parameter.name)


@pytest.mark.parametrize("name", ["host", "join", "run"])
def test_options_for_bots_and_operators_have_sections_of_their_own(name: str) -> None:
    from node.cli.main import commands

    command = commands.commands[name]
    text = command.get_help(click.Context(command, info_name=name))
    _, players, bots, operators = (
        re.findall(r"^  (--[a-z-]+)", section, re.MULTILINE)
        for section in re.split(r"\nOptions(?: for bots| for operators)?:\n", text)
    )
    assert {"--data", "--page", "--guests"} <= set(players)
    assert bots == ["--bot", "--rolls", "--pace", "--votes-with"]
    assert {"--metrics", "--exit-on-eof", "--relay"} <= set(operators) - set(players)


@pytest.mark.process
def test_help_lists_a_complete_summary_of_each_command_in_order_of_use() -> None:
    from node.cli.main import COMMAND_GROUPS

    text = run("--help").stdout
    listed = re.findall(r"^  ([a-z][a-z-]*) +[A-Z].*[^.]\.$", text, re.MULTILINE)
    assert listed[:6] == ["app", "demo", "host", "join", "play", "status"]
    assert len(listed) == sum(map(len, COMMAND_GROUPS.values()))


@pytest.mark.process
def test_every_command_is_in_exactly_one_help_group() -> None:
    from node.cli.main import COMMAND_GROUPS, commands

    assert sorted(name for names in COMMAND_GROUPS.values() for name in names) == sorted(
        commands.commands
    )
    text = run("--help").stdout
    for title, names in COMMAND_GROUPS.items():
        section = text.partition(f"\n{title}:\n")[2].partition("\n\n")[0]
        assert tuple(line.split()[0] for line in section.splitlines()) == tuple(names)


def test_each_summary_is_the_first_line_of_its_commands_help() -> None:
    from node.cli.main import COMMAND_GROUPS, commands

    for summaries in COMMAND_GROUPS.values():
        for name, summary in summaries.items():
            assert (commands.commands[name].help or "").partition("\n")[0] == summary


def test_there_are_at_most_26_commands_including_those_of_log() -> None:
    """A new way to manage a table belongs in the prompt, where `play -c` reaches it."""
    from node.cli.main import commands

    counts = (
        len(command.commands) if isinstance(command, click.Group) else 1
        for command in commands.commands.values()
    )
    assert sum(counts) <= 26


def test_every_command_that_uses_a_data_dir_has_an_option_for_it() -> None:
    from node.cli.main import commands

    for name, command in commands.commands.items():
        if name == "log":
            continue  # It takes several paths as arguments.
        if name in {"rules", "site"}:
            continue  # They use only what is built into the program.
        assert "data_dir" in [parameter.name for parameter in command.params], name


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["statsu"], "Did you mean 'status'?"),
        (["init"], "Missing option '--nickname'"),
        (["init", "--nickname", "x" * 25], "has 25 characters; it must have 1 to 24"),
        (["init", "--nickname", "a\x07b"], "unprintable character"),
        (["init", "--nickname", "ben", "--listen", "nowhere"], "'nowhere' is not host:port"),
        (["init", "--nickname", "ben", "--listen", "1.2.3.4:65536"], "a port of 0 to 65535"),
        (["init", "--nickname", "ben", "--passphrase"], "set BITCRAPS_PASSPHRASE"),
        (["init", "--nickname", "ben", "--data", ""], "'' is not a directory"),
        (["init", "--nickname", "ben", "--frobnicate"], "No such option '--frobnicate'"),
    ],
)
def test_invalid_arguments_give_a_one_line_error_and_write_nothing(
    tmp_path: Path,
    usage_error_of: UsageErrorRunner,
    monkeypatch: pytest.MonkeyPatch,
    arguments: list[str],
    message: str,
) -> None:
    data_dir = tmp_path / "new"
    monkeypatch.setenv("BITCRAPS_HOME", str(data_dir))
    assert message in usage_error_of(*arguments)
    assert not data_dir.exists()


def test_regular_file_is_refused_as_data_dir(
    tmp_path: Path, usage_error_of: UsageErrorRunner
) -> None:
    path = tmp_path / "file"
    path.write_text("")
    assert "is not a directory" in usage_error_of("init", "--data", path, "--nickname", "ben")


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({}, "nickname is missing: add a line"),
        ({"nickname": 5}, "nickname = 5 must be a string"),
        ({"nickname": "ben (table)"}, "marks a table's screen"),
        ({"nickname": "ben", "lisen": "x"}, "unknown setting 'lisen'; did you mean 'listen'?"),
        ({"nickname": "ben", "zzz": 1}, "the settings are nickname, listen, public"),
        ({"nickname": "ben", "listen": 80}, "listen = 80 must be a string"),
        ({"nickname": "ben", "listen": "[::1:80"}, "no host name or IP address"),
        ({"nickname": "ben", "public": "a.example"}, "must be a list"),
        ({"nickname": "ben", "public": ["a b"]}, "public host 'a b' is not a host name"),
        ({"nickname": "ben", "public": ["0.0.0.0"]}, "is a wildcard address"),
        ({"nickname": "ben", "public": ["h"] * 9}, "9 public hosts; the limit is 8"),
    ],
)
def test_invalid_setting_is_refused_with_a_specific_message(
    settings: dict[str, object], message: str
) -> None:
    with pytest.raises(OperatorError) as raised:
        parse_config(settings)
    assert message in str(raised.value)


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (b"nickname", "is not valid TOML"),
        (b"\xff", "is not valid TOML"),
        (b"#" * 70_000, "longer than 65536 bytes"),
        (None, "create this data directory with `host`, `join` or `init`"),
    ],
)
def test_unusable_config_file_is_reported_with_its_path(
    tmp_path: Path, content: bytes | None, message: str
) -> None:
    data_dir = DataDir(tmp_path)
    if content is not None:
        data_dir.config.write_bytes(content)
    with pytest.raises(OperatorError) as raised:
        read_config(data_dir)
    assert str(data_dir.config) in str(raised.value)
    assert message in raised.value.terminal_text


def test_reserve_port_picks_a_free_port_for_zero_and_holds_it() -> None:
    with reserve_port(Address("127.0.0.1", 0)) as reserved:
        assert reserved.port
        with pytest.raises(OSError, match=str(errno.EADDRINUSE)):
            socket.create_server(reserved)


def test_reserve_port_fails_for_an_address_of_another_machine() -> None:
    with (
        pytest.raises(OperatorError, match="cannot listen on"),
        reserve_port(Address("192.0.2.7", 0)),
    ):
        pass


def test_announced_addresses_replace_a_wildcard_with_reachable_hosts() -> None:
    assert announced_addresses(Address("127.0.0.1", 7), ()) == (("127.0.0.1", 7),)
    assert announced_addresses(Address("0.0.0.0", 7), ("a.example", "::1")) == (
        ("a.example", 7),
        ("::1", 7),
    )
    guess, *_ = announced_addresses(Address("0.0.0.0", 7), ())
    assert guess.port == 7
    assert guess.host != "0.0.0.0"


@pytest.mark.process
@pytest.mark.posix("a shell that closes standard input")
def test_node_keeps_running_when_started_with_stdin_closed(tmp_path: Path) -> None:
    program = f'"{sys.executable}" -m node'
    init = f'{program} init --data "{tmp_path}" --nickname anna --listen 127.0.0.1:0'
    subprocess.run(["/bin/sh", "-c", init], check=True, capture_output=True, cwd=ROOT)
    host = f'exec {program} host --data "{tmp_path}" --name z --seats 1 <&-'
    node = subprocess.Popen(["/bin/sh", "-c", host], stderr=subprocess.PIPE, text=True, cwd=ROOT)
    try:
        wait_until(lambda: is_node_running(tmp_path) or node.poll() is not None)
        assert node.poll() is None, node.communicate()[1]
    finally:
        node.terminate()
        _, errors = node.communicate()
    assert "Traceback" not in errors


@pytest.mark.process
def test_help_imports_no_command_and_no_library_but_click() -> None:
    report = run("--help", PYTHONVERBOSE=1).stderr
    imported = set(re.findall(r"^import '([\w.]+)'", report, re.MULTILINE))
    assert {name for name in imported if name.startswith("node.cli.")} == {
        "node.cli.broken_pipe", "node.cli.main",
    }  # fmt: skip
    assert not imported & {"trio", "msgspec", "psutil", "consensus", "transport"}


@pytest.mark.process
@pytest.mark.skipif(sys.version_info < (3, 15), reason="imports can be lazy since Python 3.15")
def test_simulate_imports_no_node_and_no_network() -> None:
    report = run("simulate", "--strategy", "pass", "--hands", "1", PYTHONVERBOSE=1).stderr
    imported = set(re.findall(r"^import '([\w.]+)'", report, re.MULTILINE))
    assert "node.bots.simulation" in imported
    assert not imported & {"node.lifecycle", "node.network.mdns"}


def test_summary_in_the_list_of_commands_is_the_first_line_of_the_commands_help() -> None:
    from node.cli.main import commands

    lines = commands.get_help(click.Context(commands, terminal_width=80)).splitlines()
    for name, command in commands.commands.items():
        assert [name, *str(command.help).splitlines()[0].split()] in map(str.split, lines)
