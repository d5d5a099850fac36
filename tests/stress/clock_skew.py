"""Run a node with a jumping wall clock: `python -P clock_skew.py JUMPS COMMAND`.

JUMPS is a list of SECONDS:HOURS pairs, such as `0:5,3:-7`. From SECONDS after the start, the clock
is off by HOURS. COMMAND is a node's command line, such as `python -m node run`, and runs inside
this process.
"""

import sys
import time

from node.__main__ import main

HOUR_NS = 3_600_000_000_000


def install_clock_jumps(jumps: str) -> None:
    """Patch `time.time_ns` in this process, so that the wall clock jumps at given times.

    `jumps` lists SECONDS:HOURS pairs, such as `0:5,3:-7`. From SECONDS after this call, the clock
    is off by HOURS.
    """
    offsets = [tuple(map(int, jump.split(":"))) for jump in jumps.split(",")]
    real_time_ns, started = time.time_ns, time.monotonic()

    def time_ns() -> int:
        elapsed = time.monotonic() - started
        return (
            real_time_ns()
            + [0, *(hours for after, hours in offsets if elapsed >= after)][-1] * HOUR_NS
        )

    time.time_ns = time_ns


if __name__ == "__main__":
    install_clock_jumps(sys.argv[1])
    sys.argv[1:] = sys.argv[sys.argv.index("node") + 1 :]
    main()
