"""Ctrl-C ends both programs without a traceback, however early it comes."""

import signal
import subprocess
import sys

import pytest

from node.startup import EXIT_INTERRUPTED, exiting_on_interrupt
from tests.harness.hangs import TIMEOUT_SECONDS

INTERRUPT_AN_IMPORT = """
import _signal, sys
package, moment = sys.argv[1:]
sys.argv[1:] = ["--help"]

class Interrupter:
    def __del__(self):  # Python ignores an exception here, as it does in its import locks.
        _signal.raise_signal(_signal.SIGINT)

def on_event(event, details):
    global moment
    if event == "import" and details[0] not in (package, f"{package}.__main__"):
        if moment == "first":
            moment = ""
            _signal.raise_signal(_signal.SIGINT)
        elif moment == details[0]:
            Interrupter()

_signal.signal(_signal.SIGINT, _signal.default_int_handler)
sys.addaudithook(on_event)
__import__(f"{package}.__main__", fromlist=["main"]).main()
"""


@pytest.mark.process
@pytest.mark.parametrize("package", ["node", "netsim"])
@pytest.mark.parametrize("moment", ["first", "click", "node.system", "trio"])
def test_ctrl_c_during_an_import_prints_nothing(package: str, moment: str) -> None:
    script = INTERRUPT_AN_IMPORT
    if package == "node":  # `bitcraps --help` imports no command.
        script = script.replace('"--help"', '"host", "--help"')
    result = subprocess.run(
        [sys.executable, "-P", "-c", script, package, moment],
        capture_output=True, text=True, check=False, timeout=TIMEOUT_SECONDS,
    )  # fmt: skip
    assert (result.returncode, result.stdout, result.stderr) == (EXIT_INTERRUPTED, "", "")


@pytest.mark.parametrize("is_ignored", [False, True])
def test_loading_restores_the_handler_and_keeps_ignoring_an_ignored_ctrl_c(
    is_ignored: bool,
) -> None:
    handler = signal.SIG_IGN if is_ignored else signal.default_int_handler
    original = signal.signal(signal.SIGINT, handler)
    try:
        with exiting_on_interrupt():
            assert (signal.getsignal(signal.SIGINT) is handler) == is_ignored
        assert signal.getsignal(signal.SIGINT) is handler
    finally:
        signal.signal(signal.SIGINT, original)
