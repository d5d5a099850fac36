"""`host`, `join`, `run`, `play` and `status`, with several processes at one table."""

import errno
import json
import os
import re
import select
import socket
import subprocess
import sys
import time
from pathlib import Path

import pytest
import trio

from node.cli.main import run_command
from node.game.params import decode_params
from node.game.registry import CHECKING_EDGES
from node.game.versions import NEWEST_RULES
from node.group.roles import joiner
from node.network.invite import INVITE_PREFIX, Invite, format_invite
from node.storage.config import DataDir
from node.storage.files import write_file
from node.storage.keystore import Keys
from node.storage.table_file import load_table
from node.storage.wal import WAL_BYTES
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.harness.ports import free_address
from tests.node.cli.conftest import UsageErrorRunner
from tests.node.node_processes import roll_if_dealt
from tests.node.processes import (
    UNTIMED_OPTIONS,
    Process,
    command,
    is_node_running,
    messages,
    new_data_dir,
    read_files,
    run_checked,
    spawn_on_terminal,
    start,
    stop_node,
    wait_until,
)

HOST_ALONE = ["host", "--name", "x", "--seats", "1"]
"""Valid arguments for hosting a one-player table."""
FILE_BYTES_MAX = WAL_BYTES
"""File size limit that the store reaches during play. Startup preallocates a file of this size."""
KEY = Keys(b"k" * 32).identity.public_key
"""A valid public key, for invites to a host that does not exist."""


@pytest.fixture
def data_dirs(tmp_path: Path) -> list[Path]:
    """Return two initialized data directories whose nodes listen on loopback."""
    return [new_data_dir(tmp_path / name) for name in ("anna", "ben")]


def start_two_player_table(
    data_dirs: list[Path], processes: list[Process], *options: object
) -> tuple[Process, Process, str]:
    """Start a table with Anna hosting and Ben joining; return both processes and the invite."""
    anna, ben = data_dirs
    host = start("host", "--data", anna, "--name", "friday", "--seats", 2, *options)
    processes.append(host)
    assert host.stdout is not None
    invite = host.stdout.readline().strip()
    joiner = start("join", invite, "--data", ben)
    processes.append(joiner)
    wait_until(lambda: is_node_running(anna) and is_node_running(ben))
    return host, joiner, invite


def stop(process: Process) -> int:
    process.terminate()
    process.communicate(timeout=TIMEOUT_SECONDS)
    return process.returncode


@pytest.mark.process
def test_two_players_host_join_play_stop_and_resume_with_the_same_commands(
    data_dirs: list[Path], processes: list[Process], usage_error_of: UsageErrorRunner
) -> None:
    anna, ben = data_dirs
    rules = "--rule", "field=5-50", "--rule", "odds=2.5x", "--rule", "closed=replay,all,fire"
    # Each node checks the house edges under this rule. The closed bets would take most of the time.
    options = "--bank", 5000, *rules, "--rule", "bar=2", *UNTIMED_OPTIONS
    host, joiner, invite = start_two_player_table(data_dirs, processes, *options)
    assert load_table(DataDir(anna).require_current().table) == load_table(
        DataDir(ben).require_current().table
    )
    params = decode_params(load_table(DataDir(anna).require_current().table).descriptor.params)
    assert params.bank == 5000
    status, _ = run_checked("status", "--data", ben)
    assert re.search(
        r"rules   craps, bank 5,000, buy-in 1,000, .*odds=2.5x, closed=.*, field=5-50", status
    )
    (line,) = run_checked("run", "--data", anna, code=1)[1].splitlines()
    assert "another node" in line.lower()

    output, _ = run_checked(
        "play", "--data", anna, stdin_text="sit\npass 10\nfield 51\nready\n\n", code=1
    )
    assert "you bet pass 10" in output
    assert re.search(r"field 51: .*50", output)
    output, _ = run_checked("play", "--data", ben, stdin_text="sit\nready\n\nquit\nnever read\n")
    assert re.search(r"anna +990 +0 +ready +pass 10", output)
    balances = json.loads(run_checked("status", "--data", ben, "--json")[0])["chips"]
    assert balances == {"anna": 1_000, "ben": 1_000}

    for process in host, joiner:
        process.terminate()
        assert str(CHECKING_EDGES) in messages(process.communicate(timeout=TIMEOUT_SECONDS)[1])
        assert process.returncode == 0
    before = DataDir(anna).tables()
    assert "'friday' has different rules" in usage_error_of(
        "host", "--data", anna, "--name", "friday", "--seats", 2, "--bank", 7
    )
    assert DataDir(anna).tables() == before
    assert re.search(
        r"chips .*anna 1,000.*; open bets included", run_checked("status", "--data", ben)[0]
    )
    restarted = [
        start("host", "--data", anna, "--name", "friday", "--seats", 2, *options),
        start("join", invite, "--data", ben),
    ]
    processes += restarted
    wait_until(lambda: is_node_running(anna) and is_node_running(ben))
    output, _ = run_checked("play", "--data", anna, stdin_text="dance 5\n", code=1)
    assert "'dance' is not a bet; `help bets` lists them" in output
    wait_until(lambda: roll_if_dealt(DataDir(anna)))
    wait_until(lambda: json.loads(run_checked("status", "--data", ben, "--json")[0])["rolls"] == 1)
    status_json = json.loads(run_checked("status", "--data", ben, "--json")[0])
    assert status_json["me"] == "ben"
    assert status_json["live"]["halted"] == ""
    annas_roll, bens_roll = (
        json.loads(run_checked("status", "--data", data_dir, "--json", "--roll", 1)[0])
        for data_dir in data_dirs
    )
    assert annas_roll == bens_roll
    _, errors = run_checked("status", "--data", ben, "--roll", 99, code=2)
    assert "no settled roll 99; the latest is roll" in errors


@pytest.mark.process
def test_port_in_use_exits_with_1_and_changes_nothing(data_dirs: list[Path]) -> None:
    before = read_files(data_dirs[0])
    with socket.create_server(("127.0.0.1", 0)) as other:
        listen = f"127.0.0.1:{other.getsockname()[1]}"
        with (
            socket.socket() as second,
            pytest.raises(OSError, match=str(errno.EADDRINUSE)) as in_use,
        ):
            second.bind(other.getsockname())
        _, errors = run_checked(
            "host", "--data", data_dirs[0], "--name", "x", "--seats", 2, "--listen", listen, code=1
        )
    (line,) = errors.splitlines()
    assert line == f"bitcraps: cannot listen on {listen}: {in_use.value.strerror}"
    assert read_files(data_dirs[0]) == before


@pytest.mark.process
@pytest.mark.posix("resource limits")
def test_disk_write_failure_stops_the_node_with_an_error_and_loses_nothing(
    data_dirs: list[Path], processes: list[Process]
) -> None:
    def limit_file_size() -> None:
        if sys.platform != "win32":
            import resource

            resource.setrlimit(resource.RLIMIT_FSIZE, (FILE_BYTES_MAX, FILE_BYTES_MAX))

    args = ("--data", data_dirs[0], "--name", "solo", "--seats", 1, "--bot", "pass")
    host = start("host", *args, preexec_fn=limit_file_size)
    processes.append(host)
    _, errors = host.communicate(timeout=TIMEOUT_SECONDS)
    assert host.returncode == 1
    *_, line = messages(errors).splitlines()
    assert re.match(r"bitcraps: (disk error on|the disk is full)", line), errors
    assert "Traceback" not in messages(errors)
    height = json.loads(run_checked("status", "--data", data_dirs[0], "--json")[0])["height"]
    assert height > 0
    run_checked("verify", "--data", data_dirs[0])
    output, _ = run_checked("play", "--data", data_dirs[0], stdin_text="lock\n")
    assert f"block {height}\n" in output


@pytest.mark.process
def test_join_reads_the_invite_from_stdin_and_needs_none_to_rejoin(
    data_dirs: list[Path], processes: list[Process]
) -> None:
    anna, ben = data_dirs
    host = start("host", "--data", anna, "--name", "friday", "--seats", 2)
    processes.append(host)
    assert host.stdout is not None
    invite = host.stdout.readline()
    for command_name, code in ("play", 0), ("status", 2):
        _, errors = run_checked(command_name, "--data", anna, code=code)
        assert "has not started: 1 more player needs to join with the invite" in errors
        assert "; joined so far: anna" in errors
    joiner = start("join", "-", "--data", ben)
    processes.append(joiner)
    assert joiner.stdin is not None
    joiner.stdin.write(f"Come and play:\n{invite}")
    joiner.stdin.flush()
    wait_until(lambda: is_node_running(anna) and is_node_running(ben))
    assert stop(joiner) == 0
    rejoined = start("join", "--data", ben)
    processes.append(rejoined)
    wait_until(lambda: is_node_running(ben))
    assert stop(rejoined) == 0
    rejoined = start("join", "-", "--data", ben, "--bot", "pass", stdin=subprocess.DEVNULL)
    processes.append(rejoined)
    wait_until(lambda: is_node_running(ben))
    trio.run(stop_node, ben)
    _, errors = rejoined.communicate(timeout=TIMEOUT_SECONDS)
    assert (rejoined.returncode, messages(errors)) == (0, "friday: at the table\n"), (
        "the bot must stop with its node"
    )


@pytest.mark.process
def test_players_found_a_table_at_their_terminals_and_one_is_left_out_admitted_and_removed(
    data_dirs: list[Path], tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    def open_terminal(*args: object) -> PseudoTerminal:
        terminal = PseudoTerminal(*args)
        request.addfinalizer(terminal.kill)
        return terminal

    anna = open_terminal("host", "--data", data_dirs[0], "--name", "two", "--buy-in", 700)
    old_invite = anna.read_until(r"bitcraps\d+:\S+\n").split()[-1]
    anna.type("invite reset")
    invite = anna.read_until(r"bitcraps\d+:\S+\n").split()[-1]
    _, errors = run_checked("join", "--data", data_dirs[1], old_invite, code=1)
    assert errors.endswith("this link is no longer valid: ask for the new one\n")
    ben = open_terminal("join", "--data", data_dirs[1], invite)
    assert "buy-in 700" in ben.read_until("New to you: anna. Type `ready` to agree.")
    carla = open_terminal("join", "--data", new_data_dir(tmp_path / "carla"), invite)
    for terminal in (anna, ben):
        assert "Type" not in terminal.read_until("anna, ben, carla.*\n").splitlines()[-1]
    ben.type("ready")
    ben.read_until("Waiting for the host to start")
    anna.type("start")
    anna.read_until("Waiting for carla to be ready.*`start without carla`")
    anna.type("start without carla")
    ben.read_until("carla is left out. Type `ready`")
    ben.type("ready")

    for terminal in (anna, ben):
        terminal.read_until("carla wants to join")
    anna.type("admit carla")
    anna.read_until("You approved carla. It takes 2 approvals.")
    carla.read_until("1 of 2 approvals")
    anna.type("remove Ben")
    output = anna.read_until("two: at the table")
    assert "continue at a new table without ben" in output
    assert "Type `continue`" not in output
    ben.read_until("anna has removed you from the group")
    carla.read_until("two: at the table")
    anna.type("let back ben")
    anna.read_until("ben may ask to join again")
    ben.type("continue")
    assert "waiting to vote" not in ben.read_until("You're the house")


@pytest.mark.process
@pytest.mark.parametrize("is_new", [False, True])
def test_join_prompts_for_the_invite_at_a_terminal(
    data_dirs: list[Path], request: pytest.FixtureRequest, *, is_new: bool
) -> None:
    data_dir = data_dirs[1].with_name("new") if is_new else data_dirs[1]
    terminal = PseudoTerminal("join", "--data", data_dir, "--listen", "127.0.0.1:0")
    request.addfinalizer(terminal.kill)
    with socket.create_server(address := free_address()) as host:
        invite, other = (
            format_invite(Invite(bytes(16), KEY, bytes([n] * 16), (str(address),))) for n in (0, 1)
        )
        if is_new:
            terminal.read_until("Your name at the table")
            terminal.type("carla")
            terminal.read_until("Invite: ")
            terminal.type(f"> Join: {invite[:60]}\n> {invite[60:]}.")
            terminal.read_until("cut off")
            terminal.read_until('Created player "carla"')
        else:
            terminal.read_until("Invite: ")
            terminal.type("hello")
            terminal.read_until("'hello' is not an invite")
            terminal.type(f"{invite} {other}")
            terminal.read_until("2 different invites")
            terminal.type(invite)  # The two earlier invites have been discarded.
        host.settimeout(TIMEOUT_SECONDS)
        host.accept()[0].close()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("args", "message"),
    [
        (["host", "--name", "friday", "--seats", "17"], "17 is not in the range 1<=x<=16"),
        (["host", "--name", "friday", "--seats", "0"], "0 is not in the range"),
        (["host", "--name", " ", "--seats", "1"], "table name has 0 characters"),
        (["host", "--name", "x" * 25, "--seats", "1"], "has 25 characters; it must have 1 to 24"),
        ([*HOST_ALONE, "--bank", "-1"], "-1 is not in the range x>=0"),
        ([*HOST_ALONE, "--bank", str(2**53)], f"bank = {2**53}"),
        ([*HOST_ALONE, "--buy-in", "1.5"], "'1.5' is not a valid int"),
        ([*HOST_ALONE, "--rule", "bra=2"], "did you mean 'bar'?"),
        ([*HOST_ALONE, "--rule", "bar"], "is not NAME=VALUE"),
        ([*HOST_ALONE, "--rule", "bar=7"], "bar is 7"),
        ([*HOST_ALONE, "--rule", "bar=x"], "'x' is not a whole number"),
        ([*HOST_ALONE, "--rule", "line=9-5"], "line limits of 9 to 5 chips"),
        ([*HOST_ALONE, "--rule", "betting_max_ms=1"], "minimum betting time"),
        ([*HOST_ALONE, "--listen", "here"], "'here' is not host:port"),
        ([*HOST_ALONE, "--public", "0.0.0.0"], "wildcard address"),
        ([*HOST_ALONE, "--bot", "lucky"], "'lucky' is not one of"),
        ([*HOST_ALONE, "--game", "sicbo", "--bot", "pass"], "sicbo has no strategy 'pass'"),
        ([*HOST_ALONE, "--game", "sicbo", "--rule", "bar=2"], "unknown rule 'bar'"),
        ([*HOST_ALONE, "--rolls", "-1"], "-1 is not in the range"),
        ([*HOST_ALONE, "--rolls", "3"], "choose one with --bot"),
        (["run", "--pace", "3"], "choose one with --bot"),
        (["run", "--pace", "nan", "--bot", "pass"], "--pace nan is not in the range"),
        ([*HOST_ALONE, "--buy-in", "0"], "0 is not in the range x>=1"),
        ([*HOST_ALONE, "--rule", "bar=2", "--rule", "bar=12"], "rule bar is given twice"),
        ([*HOST_ALONE, "--rule", "line=5-"], "'5-' is not MIN-MAX"),
        (["join", "hello"], "'hello' is not an invite: paste the host's whole link"),
        (["join", f"{INVITE_PREFIX}hellohello"], "the invite is damaged"),
        (
            ["join", "bitcraps1:hellohello"],
            f"rules version 1, but this BitCraps uses version {NEWEST_RULES}: ask the host",
        ),
        (
            ["join", f"bitcraps{NEWEST_RULES + 1}:hellohello"],
            f"rules version {NEWEST_RULES + 1}, but "
            f"this BitCraps uses version {NEWEST_RULES}: you need to update",
        ),
        (["join", f"{INVITE_PREFIX}!"], "the invite is cut off"),
        (["join"], "no invite: pass it as an argument, or pass `-`"),
        (["run"], "has no table yet: open one with `host`, or use an invite with `join`"),
        (["play"], "has no table yet"),
        (["status"], "has no table yet"),
        (["status", "--session", "1"], "has no table yet"),
        (["fairness"], "has no table yet"),
        (["play", "-c", "sit", "--page"], "takes no other option than --data"),
        (["status", "--roll", "0"], "0 is not in the range x>=1"),
        (["odds", "--with", "pass"], "is not in the form BET:CHIPS"),
        (["odds", "--with", "dance:5"], "'dance' is not a bet"),
        (["odds", "--rule", "odds=1-2x"], "rule odds: '1-2x' is not an odds multiple"),
        (["odds", "--rule", "line=0"], "rule line: '0' is not MIN-MAX, such as line=1-500"),
        (
            ["odds", "--rule", "line=0-5"],
            "line limits of 0 to 5 chips are invalid: need 1 <= min <= max",
        ),
    ],
)
def test_invalid_arguments_give_a_one_line_error_and_change_nothing(
    data_dirs: list[Path], usage_error_of: UsageErrorRunner, args: list[str], message: str
) -> None:
    before = read_files(data_dirs[0])
    assert message in usage_error_of(args[0], "--data", data_dirs[0], *args[1:])
    assert read_files(data_dirs[0]) == before


@pytest.mark.process
@pytest.mark.parametrize(
    ("options", "message"),
    [
        (["--rule", "field_12=9"], "house edge"),
        (
            ["--game", "sicbo", "--rule", "triple_pay=150"],
            "triple 1 at 150:1 has a house edge of 30.09 %",
        ),
    ],
)
def test_unsound_rules_give_a_notice_and_a_one_line_error_and_change_nothing(
    data_dirs: list[Path], options: list[str], message: str
) -> None:
    before = read_files(data_dirs[0])
    output, errors = run_checked(*HOST_ALONE, "--data", data_dirs[0], *options, code=2)
    notice, error = errors.splitlines()
    assert (output, notice) == ("", str(CHECKING_EDGES))
    assert message in error
    assert read_files(data_dirs[0]) == before


@pytest.mark.parametrize(
    "args", [[*HOST_ALONE, "--bank", "-1"], ["join", "x"], ["run"], ["tables"]]
)
def test_invalid_command_creates_no_data_dir(
    tmp_path: Path, usage_error_of: UsageErrorRunner, args: list[str]
) -> None:
    data_dir = tmp_path / "new"
    assert usage_error_of(args[0], "--data", data_dir, *args[1:])
    assert not data_dir.exists()


@pytest.mark.slow
def test_join_with_unreachable_host_exits_with_1_and_saves_no_table(
    data_dirs: list[Path], capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(joiner, "ANSWER_SECONDS", 0)
    invite = format_invite(Invite(bytes(16), KEY, bytes(16), ("127.0.0.1:9",)))
    assert run_command(["join", invite, "--data", str(data_dirs[1])]) == 1
    (line,) = messages(capsys.readouterr().err).splitlines()
    assert line.startswith("bitcraps: the host is not responding")
    assert DataDir(data_dirs[1]).current() is None


def test_damaged_table_file_is_reported_by_name(
    data_dirs: list[Path], usage_error_of: UsageErrorRunner
) -> None:
    data_dir = DataDir(data_dirs[0])
    write_file(data_dir.table_dir(bytes(32)).table, b"x" * 100, replace=False)
    data_dir.make_current(bytes(32))
    assert "table.bin is damaged" in usage_error_of("run", "--data", data_dirs[0])


@pytest.mark.process
def test_odds_command_prints_exact_house_edges_under_the_given_rules(data_dirs: list[Path]) -> None:
    def edge(*args: str) -> str:
        (row,) = json.loads(run_checked("odds", "--data", data_dirs[0], "--json", *args)[0])
        return str(row["house_edge"])

    assert edge("--with", "pass:10") == "7/495"
    assert edge("--with", "field:5") == "1/18"
    assert edge("--with", "field:5", "--rule", "field_12=3") == "1/36"
    output, _ = run_checked("odds", "--data", data_dirs[0], "--with", "pass:10,odds:20")
    assert "0.6061 %" in output


ERASED_OR_INVISIBLE = r"(?m)^.*\x1b\[J|\x1b\[[0-9;?]*[A-Za-z]|\r"
"""Matches a prompt that has been erased, an escape sequence or a carriage return."""


class PseudoTerminal:
    """Runs a command on a pseudo-terminal, so that a test can type and read like a user."""

    def __init__(self, *args: object) -> None:
        self.text = ""
        self.process, self.fd = spawn_on_terminal(command(*args))

    def type(self, line: str) -> None:
        os.write(self.fd, line.encode() + b"\n")

    def read_until(self, pattern: str) -> str:
        """Wait for `pattern` in the output, and consume and return the output through it."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not (match := re.search(pattern, self.text)):
            assert time.monotonic() < deadline, (
                f"timed out waiting for {pattern!r} in {self.text!r}"
            )
            if select.select([self.fd], [], [], 0.2)[0]:
                self.text += os.read(self.fd, 65536).decode(errors="replace")
                self.text = re.sub(ERASED_OR_INVISIBLE, "", self.text)
        before, self.text = self.text[: match.end()], self.text[match.end() :]
        return before

    def roll(self) -> None:
        """Type `roll` until the first roll appears.

        It is refused until betting and dice are ready.
        """
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while time.monotonic() < deadline:
            self.type("roll")
            output = self.read_until(r"(?:^|\n) +1  [1-6] [1-6]  = \d+|\n  roll: .*(?=\n)")
            if re.search(r"= \d+$", output):
                return
            time.sleep(0.2)
        raise AssertionError("timed out waiting for the first roll")

    def kill(self) -> None:
        self.process.kill()
        self.close()

    def close(self) -> None:
        """Wait for the process to exit on its own, and close the terminal."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while self.process.poll() is None:
            assert time.monotonic() < deadline, "timed out waiting for the process to exit"
            if select.select([self.fd], [], [], 0.1)[0]:
                try:
                    os.read(self.fd, 65536)
                except OSError:
                    continue
        os.close(self.fd)


@pytest.mark.slow
@pytest.mark.process
def test_demo_is_playable_at_a_terminal(tmp_path: Path) -> None:
    terminal = PseudoTerminal("demo", "--nodes", 3, "--data", tmp_path)
    terminal.read_until(r"you take a seat|> Player +1,000 +0 +-")  # The node may be faster.
    terminal.type("pass 10")
    terminal.read_until(r"you bet pass 10")
    terminal.type("feild 12")
    terminal.read_until(r"Did you mean `field 12`\?")
    os.write(terminal.fd, b"standi\t")
    terminal.read_until(r"ngs")
    terminal.type("")
    terminal.read_until(r"Player +Buy-ins")
    terminal.type("x" * 500)
    terminal.read_until(r"that line is longer than the limit of 200 characters")
    terminal.type("help")
    terminal.read_until(r"quit +end the demo and stop its bots")
    terminal.type("")
    while "pending" in (output := terminal.read_until(r"(?s)stack +net +bets.*?goes offline")):
        terminal.type("")  # the block is final, but its receipt has not arrived yet
    assert re.search(r"> Player +990 +0 +pass 10", output)
    terminal.type("ready")
    terminal.roll()
    terminal.type("quit")
    terminal.close()


@pytest.mark.process
def test_single_player_hosts_and_plays_in_one_terminal(data_dirs: list[Path]) -> None:
    terminal = PseudoTerminal(
        "host", "--data", data_dirs[0], "--name", "solo", "--seats", 1, *UNTIMED_OPTIONS
    )
    terminal.read_until(INVITE_PREFIX)
    terminal.type("sit")
    terminal.read_until(r"you take a seat")
    terminal.type("pass 10")
    terminal.read_until(r"everyone is ready|Place your bets|you bet pass 10")
    terminal.type("ready")
    terminal.roll()
    terminal.process.terminate()  # `quit` would end a game with one computer.
    terminal.close()
    roll = json.loads(run_checked("status", "--data", data_dirs[0], "--json", "--roll", 1)[0])
    line_bet = "pass 10\n" if sum(roll["dice"]) in {2, 3, 7, 11, 12} else ""
    # No node is running now, so `play` starts one.
    output, _ = run_checked("play", "--data", data_dirs[0], stdin_text=f"{line_bet}field 5\nroll\n")
    assert "you bet field 5" in output
    assert re.search(r"\n +2  [1-6] [1-6]  = \d+ +anna: .*field [+-]", output)


@pytest.mark.process
def test_encrypted_key_file_requires_the_correct_passphrase(
    tmp_path: Path, processes: list[Process]
) -> None:
    data_dir = new_data_dir(tmp_path / "anna", "corkscrew")
    args = ("host", "--data", data_dir, "--name", "solo", "--seats", 1)
    _, errors = run_checked(*args, code=2)
    assert "set BITCRAPS_PASSPHRASE" in errors
    _, errors = run_checked(*args, code=2, BITCRAPS_PASSPHRASE="opener")
    assert "wrong passphrase for" in errors
    environment = {**os.environ, "BITCRAPS_PASSPHRASE": "corkscrew"}
    host = start(*args, env=environment)
    processes.append(host)
    wait_until(lambda: is_node_running(data_dir))
    stop(host)
    output, _ = run_checked(
        "play", "--data", data_dir, stdin_text="sit\n", BITCRAPS_PASSPHRASE="corkscrew"
    )
    assert "you take a seat" in output
