"""A terminal or pipe that takes no output blocks no node, and a script still gets its answers."""

import os
import re
import signal
import sys
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, redirect_stderr, redirect_stdout, suppress
from pathlib import Path
from subprocess import PIPE
from typing import BinaryIO

import pytest
import trio
import trio.testing

from node.output import BACKLOG_MESSAGES_MAX, queued_output, wait_for_reader
from node.storage.files import LOCK_FILE
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.node.processes import (
    ROOT,
    UNTIMED_OPTIONS,
    Process,
    fetch_view,
    is_node_running,
    new_data_dir,
    run,
    run_checked,
    start,
    wait_until,
)
from tests.node.terminal.screen import CTRL_C, Screen

pytestmark = pytest.mark.posix("non-blocking pipes, pseudo-terminals and signals")

IMPATIENT_NODE = """
from node import output
output.FLUSH_SECONDS = 0.1
from node.__main__ import main
main()
"""
"""Runs `bitcraps`, but hardly waits for its readers when it ends."""
STOP_OUTPUT = """
import os, sys, termios
termios.tcflow(1, termios.TCOOFF)
os.execv(sys.argv[1], sys.argv[1:])
"""
"""Stops the terminal's output, and then runs its arguments."""
ALONE = ("--name", "alone", "--seats", "1", *UNTIMED_OPTIONS)
LOSS = re.compile(r"bitcraps: output was blocked for too long; lines dropped here: ([\d,]+)")


def impatient(*args: object) -> list[str]:
    return [sys.executable, "-P", "-c", IMPATIENT_NODE, *map(str, args)]


@contextmanager
def full_pipe(*, is_blocking: bool = True) -> Iterator[tuple[BinaryIO, BinaryIO]]:
    """Yield both ends of a pipe that is filled with zero bytes."""
    if sys.platform == "win32":
        raise NotImplementedError
    read_end, write_end = os.pipe()
    os.set_blocking(write_end, False)
    with suppress(BlockingIOError):
        while True:
            os.write(write_end, bytes(512))
    os.set_blocking(write_end, is_blocking)
    with os.fdopen(read_end, "rb") as reader, os.fdopen(write_end, "wb") as writer:
        yield reader, writer


class LateReader:
    """Reads a full pipe in a thread, but only after `begin`."""

    def __init__(self, pipe: BinaryIO) -> None:
        self.lines: list[str] = []
        self._pipe, self._has_begun = pipe, threading.Event()
        self.thread = threading.Thread(target=self._read, daemon=True)
        self.thread.start()

    def begin(self) -> None:
        self._has_begun.set()

    def _read(self) -> None:
        self._has_begun.wait(TIMEOUT_SECONDS)
        self.lines = self._pipe.read().lstrip(b"\0").decode().splitlines()


@contextmanager
def blocked_output(*, is_blocking: bool = True) -> Iterator[LateReader]:
    """Queue both standard streams for one full pipe. After the block, all of it has been read."""
    with full_pipe(is_blocking=is_blocking) as (pipe, writer):
        reader = LateReader(pipe)
        with ExitStack() as stack:
            stack.enter_context(writer)
            for redirect in redirect_stdout, redirect_stderr:
                stream = stack.enter_context(os.fdopen(os.dup(writer.fileno()), "w"))
                stack.enter_context(redirect(stream))
            stack.enter_context(queued_output())
            stack.callback(reader.begin)
            yield reader
        reader.thread.join(TIMEOUT_SECONDS)


@pytest.mark.parametrize("is_blocking", [True, False])
def test_two_streams_to_one_pipe_stay_in_order(is_blocking: bool) -> None:
    with blocked_output(is_blocking=is_blocking) as reader:
        for number in range(100):
            (sys.stdout, sys.stderr)[number % 2].write(f"{number}\n")
    assert reader.lines == [str(number) for number in range(100)]


@pytest.mark.real_os("a thread writes to a real pipe")
async def test_oldest_lines_are_dropped_and_counted_but_never_a_result() -> None:
    with blocked_output() as reader:
        sys.stdout.write("first\n")
        sys.stdout.write("result\nprompt> ")
        await wait_for_reader(except_bytes=100)
        for number in range(BACKLOG_MESSAGES_MAX + 3):
            sys.stdout.write(f"{number}\n")
    assert reader.lines[:3] == ["first", "result", "prompt> "]
    assert LOSS.findall(reader.lines[3]) == ["3"]
    assert reader.lines[4:] == [str(3 + number) for number in range(BACKLOG_MESSAGES_MAX)]


@pytest.mark.real_os("a thread writes to a real pipe")
async def test_large_result_waits_for_its_reader_while_other_tasks_run() -> None:
    result = "x" * (4 << 20)
    with blocked_output() as reader:
        sys.stdout.write(f"{result}\n")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(wait_for_reader)
            await trio.testing.wait_all_tasks_blocked(0.05)
            assert nursery.child_tasks
            reader.begin()
    assert reader.lines == [result]


def assert_that_a_bet_counts(data_dir: Path) -> None:
    wait_until(lambda: is_node_running(data_dir))
    run("play", "--data", data_dir, "-c", "sit")  # It is refused if the player already sits.
    wait_until(lambda: trio.run(fetch_view, data_dir).betting)
    run_checked("play", "--data", data_dir, "-c", "field 5")


@pytest.fixture
def anna(tmp_path: Path) -> Path:
    """A data directory with a table of one, whose node has stopped."""
    data_dir = new_data_dir(tmp_path / "anna")
    with start("host", "--data", data_dir, *ALONE) as host:
        wait_until(lambda: is_node_running(data_dir))
        host.terminate()
    return data_dir


@contextmanager
def stopped_terminal(argv: list[str], *, stops_at: str = "") -> Iterator[Screen]:
    """Run a command on a terminal whose output stops, as after Ctrl-S, once it shows `stops_at`."""
    if sys.platform == "win32":
        raise NotImplementedError
    import termios

    screen = Screen("xterm", argv if stops_at else [sys.executable, "-P", "-c", STOP_OUTPUT, *argv])
    try:
        if stops_at:
            screen.expect(stops_at)
            attributes = termios.tcgetattr(screen.fd)
            attributes[0] |= termios.IXON  # The prompt has turned Ctrl-S off.
            termios.tcsetattr(screen.fd, termios.TCSANOW, attributes)
            screen.press("\x13")
        yield screen
    finally:
        screen.process.kill()
        os.close(screen.fd)
        screen.process.wait()


@pytest.mark.slow
@pytest.mark.process
@pytest.mark.parametrize(("keys", "code"), [("", 0), (CTRL_C, 130), ("quit\r", 0)])
def test_node_plays_and_stops_on_a_terminal_that_never_takes_output(
    tmp_path: Path, keys: str, code: int
) -> None:
    anna = new_data_dir(tmp_path / "anna")
    with stopped_terminal(impatient("host", "--data", anna, "--qr", *ALONE)) as screen:
        assert_that_a_bet_counts(anna)
        wait_until(screen.is_raw)
        if keys:
            screen.press(keys)
        else:
            screen.process.terminate()
        assert screen.process.wait(TIMEOUT_SECONDS) == code
        assert not screen.is_raw()


@pytest.mark.slow
@pytest.mark.process
def test_prompt_takes_commands_after_ctrl_s_and_catches_up_after_ctrl_q() -> None:
    program = [sys.executable, "-m", "tests.node.terminal.keyboard_program"]
    with stopped_terminal(program, stops_at="bitcraps>") as screen:
        screen.press("sit\r\x04")
        wait_until(lambda: not screen.is_raw())  # Ctrl-D has closed the prompt.
        screen.press("\x11")
        screen.expect("bitcraps> sit", "got 'sit' of 4", "ended, prompt_toolkit imported: True")


@pytest.mark.slow
@pytest.mark.process
@pytest.mark.parametrize("is_closed", [False, True], ids=["full", "closed"])
def test_node_plays_and_stops_if_its_pipes_take_nothing(tmp_path: Path, is_closed: bool) -> None:
    anna = new_data_dir(tmp_path / "anna")
    argv = impatient("host", "--data", anna, "--exit-on-eof", *ALONE)
    with full_pipe() as (output, stdout), full_pipe() as (errors, stderr):
        if is_closed:
            output.close()
            errors.close()
        with Process(argv, stdin=PIPE, stdout=stdout, stderr=stderr, cwd=ROOT) as node:
            assert_that_a_bet_counts(anna)
            node.terminate()
            assert node.wait(TIMEOUT_SECONDS) == 0


@pytest.mark.slow
@pytest.mark.process
def test_standby_takes_over_on_a_terminal_that_takes_no_output(anna: Path) -> None:
    if sys.platform == "win32":
        raise NotImplementedError

    def holder() -> int:
        return int((anna / LOCK_FILE).read_text() or 0)

    shell = ["/bin/sh", "-c", '"$@"; read line', "sh"]  # It keeps the terminal open.
    with stopped_terminal([*shell, *impatient("run", "--standby", "--data", anna)]) as screen:
        try:
            assert_that_a_bet_counts(anna)
            os.kill(first := holder(), signal.Signals["SIGKILL"])
            wait_until(lambda: holder() not in {0, first})
            assert_that_a_bet_counts(anna)
        finally:
            os.killpg(screen.process.pid, signal.Signals["SIGKILL"])


@pytest.mark.slow
@pytest.mark.process
def test_script_gets_all_answers_although_it_reads_them_after_the_last_command(anna: Path) -> None:
    count = BACKLOG_MESSAGES_MAX + 100
    with full_pipe() as (pipe, stdout):
        argv = impatient("play", "--data", anna)
        with Process(argv, stdin=PIPE, stdout=stdout, cwd=ROOT, encoding="utf-8") as player:
            stdout.close()
            assert player.stdin is not None
            player.stdin.write("nonsense\n" * count + "quit\n")
            player.stdin.close()
            wait_until(lambda: is_node_running(anna))
            wait_until(lambda: not is_node_running(anna))
            answers = pipe.read().decode()
    assert (answers.count("nonsense"), LOSS.findall(answers)) == (count, [])


@pytest.mark.slow
@pytest.mark.process
@pytest.mark.parametrize("options", [(), ("-c", "help")], ids=["piped", "-c"])
def test_script_ends_with_141_if_its_reader_has_gone(anna: Path, options: tuple[str, ...]) -> None:
    with start("run", "--data", anna, "--exit-on-eof"), full_pipe() as (pipe, stdout):
        wait_until(lambda: is_node_running(anna))
        pipe.close()
        with start("play", "--data", anna, *options, stdout=stdout) as player:
            _, errors = player.communicate("help\n", TIMEOUT_SECONDS)
    assert (player.returncode, "Traceback" in errors) == (141, False)
