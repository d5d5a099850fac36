"""Benchmarks, some of which compare BitCraps with other libraries.

Run each one as `python -m bench.NAME`. Results are in `docs/performance.md`.
"""

import platform
import sys


def print_interpreter() -> None:
    """Name the interpreter on standard error, which keeps a benchmark's own output valid JSON."""
    print(platform.python_implementation(), platform.python_version(), file=sys.stderr)
