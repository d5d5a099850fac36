"""The prompt on a real pseudo-terminal, judged by what the screen shows."""

import os
import shlex
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress

import psutil
import pytest

from tests.harness.hangs import TIMEOUT_SECONDS
from tests.node.processes import ROOT, wait_until
from tests.node.terminal.screen import (
    CTRL_C,
    CTRL_D,
    CTRL_Q,
    CTRL_S,
    CTRL_U,
    CTRL_Z,
    LEFT,
    UP,
    Screen,
    render,
)

pytestmark = [pytest.mark.process, pytest.mark.posix("pseudo-terminals and SIGUSR1")]

PROGRAM = [sys.executable, "-m", "tests.node.terminal.keyboard_program"]
ENDED = "ended, prompt_toolkit imported: True"


@contextmanager
def open_screen(term: str) -> Iterator[Screen]:
    screen = Screen(term, PROGRAM)
    try:
        yield screen
    finally:
        screen.process.kill()
        os.close(screen.fd)
        screen.process.wait()


@pytest.fixture
def screen() -> Iterator[Screen]:
    with open_screen("xterm") as screen:
        screen.expect("bitcraps>")
        yield screen


@pytest.fixture(scope="module")
def shared() -> Iterator[Screen]:
    """A screen that each test leaves at an empty prompt."""
    with open_screen("xterm") as screen:
        screen.expect("bitcraps>")
        yield screen


def test_output_appears_above_the_line_being_typed(shared: Screen) -> None:
    shared.press(f"first\rpass 0{LEFT}")
    shared.expect("bitcraps> first", "got 'first' of 6", "bitcraps> pass 0")
    shared.process.send_signal(signal.Signals["SIGUSR1"])
    shared.expect("got 'first' of 6", "echo", "error", "print in a thread", "bitcraps> pass 0")
    shared.press("1\r")
    shared.expect("print in a thread", "bitcraps> pass 10", "got 'pass 10' of 8", "bitcraps>")


def test_tab_completes_and_up_recalls(shared: Screen) -> None:
    shared.press("pl\t")
    shared.expect("bitcraps> place")
    shared.press(" 6\r")
    shared.expect("got 'place 6' of 8", "bitcraps>")
    shared.press(UP)
    shared.expect("got 'place 6' of 8", "bitcraps> place 6")
    shared.press(CTRL_U)
    shared.expect("got 'place 6' of 8", "bitcraps>")


def test_pasted_lines_are_separate_commands(screen: Screen) -> None:
    screen.press("\x1b[200~sit\rready\r\x1b[201~\r" + CTRL_D)
    screen.expect(ENDED)
    lines = [line for line in render(screen.output.decode()) if line.startswith("got")]
    assert lines == ["got 'sit' of 4", "got 'ready' of 6"]


def test_long_line_is_truncated(shared: Screen) -> None:
    shared.press("x" * 500 + "\r")
    shared.expect(f"got '{'x' * 20}' of 202", "bitcraps>")


def test_ctrl_d_does_not_end_the_input_within_a_line(shared: Screen) -> None:
    shared.press(f"sit{CTRL_D}\r")
    shared.expect("bitcraps> sit", "got 'sit' of 4", "bitcraps>")


@pytest.mark.parametrize(
    ("keys", "last_line"),
    [(CTRL_D, ENDED), (f"pass{CTRL_C}", "interrupted"), ("fail\r", "failed"), ("", ENDED)],
    ids=["ctrl-d", "ctrl-c", "error", "sigterm"],
)
def test_every_exit_restores_the_terminal(screen: Screen, keys: str, last_line: str) -> None:
    assert screen.is_raw()
    if keys:
        screen.press(keys)
    else:
        screen.process.terminate()
    screen.expect(last_line)
    assert not screen.is_raw()
    assert screen.process.wait(TIMEOUT_SECONDS) == 0


def test_program_exits_cleanly_if_the_terminal_closes_before_sighup_arrives() -> None:
    """The kernel signals only the shell, which passes the signal on later or, as here, never."""
    screen = Screen("xterm", ["/bin/sh", "-c", 'trap : HUP; "$@"; exit $?', "sh", *PROGRAM])
    try:
        screen.expect("bitcraps>")
    finally:
        os.close(screen.fd)
    assert screen.process.wait(TIMEOUT_SECONDS) == 0


def test_dumb_terminal_reads_plain_lines() -> None:
    with open_screen("dumb") as screen:
        screen.press("sit\r" + CTRL_D)
        screen.expect("sit", "got 'sit' of 4", "ended, prompt_toolkit imported: False")
        assert b"\x1b" not in screen.output


def test_pipe_reads_plain_lines() -> None:
    output = subprocess.check_output(PROGRAM, input="sit\n", text=True, cwd=ROOT)
    assert output == "got 'sit' of 4\nended, prompt_toolkit imported: False\n"


def test_ctrl_s_and_ctrl_q_swallow_no_command(screen: Screen) -> None:
    screen.press(f"s{CTRL_S}it{CTRL_Q}\r")
    screen.expect("bitcraps> sit", "got 'sit' of 4", "bitcraps>")


@pytest.fixture
def suspended_job() -> Iterator[tuple[Screen, int]]:
    """A shell in which the program was suspended after "pass" was typed, and the program's id."""
    screen = Screen("xterm", ["/usr/bin/env", "PS1=$ ", "HISTFILE=", "bash", "--norc", "-ib"])
    try:
        screen.expect("$")
        screen.press(f"{shlex.join(PROGRAM)}\r")
        screen.expect("bitcraps>")
        (job,) = psutil.Process(screen.process.pid).children()
        try:
            screen.press(f"first\rpass{CTRL_Z}")
            screen.expect("$")
            assert job.status() == psutil.STATUS_STOPPED
            yield screen, job.pid
        finally:
            with suppress(psutil.NoSuchProcess):
                job.kill()
    finally:
        screen.process.kill()
        os.close(screen.fd)
        screen.process.wait()


def test_program_runs_after_bg_and_prompts_again_after_fg(
    suspended_job: tuple[Screen, int],
) -> None:
    screen, pid = suspended_job
    screen.press("bg; echo resumed\r")
    screen.expect("resumed", "$")
    os.kill(pid, signal.Signals["SIGUSR1"])
    screen.expect("$ echo", "error", "print in a thread")
    screen.press("fg\r")
    screen.expect("bitcraps> pass")
    screen.press(" 10\r")
    screen.expect("got 'pass 10' of 8", "bitcraps>")


def test_suspended_program_can_be_terminated(suspended_job: tuple[Screen, int]) -> None:
    screen, pid = suspended_job
    screen.press("kill %1\r")
    wait_until(lambda: not psutil.pid_exists(pid))
