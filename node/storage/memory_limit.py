"""Limit the memory of this process while it analyzes a file that someone else may have made.

Decoded data can be a hundred times larger than its file, and replaying it runs most of the program.
A limit enforced by the kernel covers every such path. It works only on Linux.
"""

import resource
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path


@contextmanager
def limit_memory(extra_bytes: int) -> Iterator[None]:
    """Make allocations raise `MemoryError` once the process has grown by `extra_bytes`.

    Each child process inherits the same limit. A lower limit that is already set stays in effect.
    """
    soft, hard = resource.getrlimit(resource.RLIMIT_DATA)
    if sys.platform == "linux":
        data_pages = int(Path("/proc/self/statm").read_bytes().split()[5])
        limit = data_pages * resource.getpagesize() + extra_bytes
        if soft == resource.RLIM_INFINITY or limit < soft:
            resource.setrlimit(resource.RLIMIT_DATA, (limit, hard))
    try:
        yield
    finally:
        if sys.platform == "linux":
            resource.setrlimit(resource.RLIMIT_DATA, (soft, hard))
