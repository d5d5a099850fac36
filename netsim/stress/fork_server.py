"""Fork server that starts nodes under strace without the cost of interpreter startup.

Starting Python and importing the node takes a second, which would dominate a test with hundreds of
restarts. The crash tests instead run `python -m netsim.stress.fork_server`, which forks a node for
each input line.

A line is a JSON list of the log file's path, the strace options and the node's arguments. The
response is a line with the node's exit code. The node inherits standard input, so with
`--exit-on-eof` it exits when the test closes that pipe.
"""

# mypy: disable-error-code="attr-defined"
# This module runs only on Linux, and uses functions that Windows lacks.

import json
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import node.cli.lifecycle  # noqa: F401  (preload the lazy imports of `bitcraps run`)
from node.__main__ import main


def serve_forks() -> None:
    """Fork and trace one node for each line of standard input, until end of file."""
    while line := sys.stdin.readline():
        log, options, arguments = json.loads(line)
        child = os.fork()
        if not child:
            os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
            os.dup2(
                os.open(log, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600), sys.stderr.fileno()
            )
            sys.argv[1:] = arguments
            os.kill(os.getpid(), signal.SIGSTOP)  # Wait until strace has attached.
            main()
        os.waitpid(child, os.WUNTRACED)
        tracer = subprocess.Popen(["strace", *options, "-p", str(child)])  # noqa: S603, S607  (our own options)
        while "TracerPid:\t0" in Path(f"/proc/{child}/status").read_text(encoding="ascii"):
            time.sleep(0.001)
        os.kill(child, signal.SIGCONT)
        _, status = os.waitpid(child, 0)
        tracer.wait()
        os.write(sys.stdout.fileno(), f"{os.waitstatus_to_exitcode(status)}\n".encode())


if __name__ == "__main__":
    serve_forks()
