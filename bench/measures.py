"""Statistics helpers and machine speed probes shared by the benchmarks.

The probes measure fsync time and Ed25519 speed during the same run. Results that involve the disk
or signatures can be interpreted only together with these values.
"""

import os
import statistics
import time
from collections.abc import Mapping, Sequence
from pathlib import Path

from consensus.crypto.signing import SigningKey, verify
from consensus.encoding import digest
from node.system import open_private, sync_data

FSYNC_PROBES = 200
FSYNC_BYTES = 4096
"""One page, the minimum that a small commit writes."""
VERIFY_SECONDS = 0.2
VERIFY_MESSAGE = bytes(150)
"""Approximately the size of a vote's signed payload."""


def quantile(ascending: Sequence[float], per_mille: int) -> float:
    """Return the nearest-rank quantile of sorted values, or 0 if there are none.

    Args:
        ascending: The values in ascending order.
        per_mille: The quantile in thousandths, such as 990 for p99.
    """
    if not ascending:
        return 0.0
    return ascending[max(0, -(-len(ascending) * per_mille // 1000) - 1)]


def probe_fsync_ms(directory: Path, samples: int = FSYNC_PROBES) -> float:
    """Return the median milliseconds to sync one page appended to a file in `directory`."""
    path = directory / "fsync-probe"
    page = os.urandom(FSYNC_BYTES)
    durations_ms = []
    fd = open_private(path, os.O_WRONLY | os.O_CREAT)
    try:
        for _ in range(samples):
            os.write(fd, page)
            start = time.perf_counter()
            sync_data(fd)
            durations_ms.append((time.perf_counter() - start) * 1000)
    finally:
        os.close(fd)
        path.unlink()
    return statistics.median(durations_ms)


def probe_verify_per_s(seconds: float = VERIFY_SECONDS) -> float:
    """Return the number of Ed25519 signatures that one core verifies per second."""
    key = SigningKey(digest("bench", b"verify"))
    signature = key.sign(VERIFY_MESSAGE)
    count, start = 0, time.perf_counter()
    while time.perf_counter() - start < seconds:
        for _ in range(100):
            verify(key.public_key, VERIFY_MESSAGE, signature)
        count += 100
    return count / (time.perf_counter() - start)


def cpu_seconds(pid: int) -> float:
    """Return the CPU time that a process has used so far. Needs Linux; see proc(5)."""
    fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
    ticks_per_second: int = os.sysconf("SC_CLK_TCK")  # type: ignore[attr-defined, unused-ignore]
    return (int(fields[11]) + int(fields[12])) / ticks_per_second


def medians(runs: Sequence[Mapping[str, object]]) -> dict[str, object]:
    """Return the median of each numeric field over `runs`. Other fields must not vary."""
    result: dict[str, object] = {}
    for name, first in runs[0].items():
        values = [run[name] for run in runs]
        if isinstance(first, int | float) and not isinstance(first, bool):
            result[name] = statistics.median(values)  # type: ignore[type-var]
        else:
            assert all(value == first for value in values), f"{name} differs between runs: {values}"
            result[name] = first
    return result


def rounded(metrics: Mapping[str, object], digits: int = 4) -> dict[str, object]:
    """Return `metrics` with each float rounded to `digits` significant digits."""
    return {
        name: float(f"{value:.{digits}g}") if isinstance(value, float) else value
        for name, value in metrics.items()
    }
