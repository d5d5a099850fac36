"""Nodes that start in an instant, under strace: `python -m netsim.stress.fork_server`.

An interpreter and its imports take a second, and where a node is struck hundreds of times that is nearly all. This
process has them in memory, and splits off a node for each line that it reads: a JSON list of its log, the options of
strace and its own arguments. The answer is its exit code. Until then standard input is the node's leash.
"""

import json
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import node.cli.lifecycle  # noqa: F401  (what `bitcraps run` imports when it is called)
from node.__main__ import main


def serve_forks() -> None:
    """Run a node for each line; this returns when there are no more."""
    while line := sys.stdin.readline():
        log, options, arguments = json.loads(line)
        child = os.fork()
        if not child:
            os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
            os.dup2(
                os.open(log, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600), sys.stderr.fileno()
            )
            sys.argv[1:] = arguments
            os.kill(os.getpid(), signal.SIGSTOP)  # until it is traced
            main()
        os.waitpid(child, os.WUNTRACED)
        tracer = subprocess.Popen(["strace", *options, "-p", str(child)])  # noqa: S603, S607  (our own words)
        while "TracerPid:\t0" in Path(f"/proc/{child}/status").read_text(encoding="ascii"):
            time.sleep(0.001)
        os.kill(child, signal.SIGCONT)
        _, status = os.waitpid(child, 0)
        tracer.wait()
        os.write(sys.stdout.fileno(), f"{os.waitstatus_to_exitcode(status)}\n".encode())


if __name__ == "__main__":
    serve_forks()
