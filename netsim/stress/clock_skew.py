"""A node on a computer whose clock goes wrong: `python -m netsim.stress.clock_skew JUMPS COMMAND`.

JUMPS are seconds after the start, each with the hours by which the clock is wrong from then on, such as
`0:5,3:-7`. COMMAND starts a node, as `python -m node run`, and is run by this process.
"""

import sys
import time

from node.__main__ import main

HOUR_NS = 3_600_000_000_000


def install_clock_jumps(jumps: str) -> None:
    """Let the time of the day jump in this process."""
    wrong = [tuple(map(int, jump.split(":"))) for jump in jumps.split(",")]
    really, began = time.time_ns, time.monotonic()

    def time_ns() -> int:
        ran = time.monotonic() - began
        return really() + [0, *(hours for at, hours in wrong if ran >= at)][-1] * HOUR_NS

    time.time_ns = time_ns


if __name__ == "__main__":
    install_clock_jumps(sys.argv[1])
    sys.argv[1:] = sys.argv[sys.argv.index("node") + 1 :]
    main()
