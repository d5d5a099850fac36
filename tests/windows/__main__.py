"""`make test-windows`: run the test suite under Wine, and then play the mixed table.

Arguments are passed to pytest under Wine, and the mixed table is then left out. For example:
`python -m tests.windows tests/node/storage`. With `--mixed-table`, only that is played.
With `--standalone` (`make test-dist`), it builds the file for Windows and runs `standalone.py`.
"""

import subprocess
import sys
from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from xml.etree import ElementTree as ET

from tests.node.processes import ROOT
from tests.windows import wine

REPORT = wine.DIRECTORY / "report.xml"
PYTEST = ("-P", "-m", "pytest", "-q")


def summarize(report: Path) -> str:
    """Return the counts in a JUnit report, and how many tests were skipped for each reason."""
    outcomes, reasons = Counter[str](), Counter[str]()
    for case in ET.parse(report).iter("testcase"):
        if case.find("failure") is not None or case.find("error") is not None:
            outcomes["failed"] += 1
        elif (skip := case.find("skipped")) is not None:
            reasons[skip.get("message", "")] += 1
        else:
            outcomes["passed"] += 1
    counts = f"{outcomes['passed']} passed, {outcomes['failed']} failed, {reasons.total()} skipped"
    lines = (f"{count:6} skipped: {reason}" for reason, count in reasons.most_common())
    return "\n".join((f"Windows CPython under Wine: {counts}", *lines))


def run_suite(arguments: Sequence[str]) -> int:
    """Run pytest under Wine, without the simulated operating system, and return its exit code."""
    options = (f"--junit-xml={wine.windows_path(REPORT)}", "-p", "no:cacheprovider", "--real-os")
    with wine.server(has_mount_manager=False), subprocess.Popen(
        [*wine.PYTHON, *PYTEST, *options, *arguments], cwd=ROOT, env=wine.environment(),
        stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, bufsize=0,
    ) as pytest:  # fmt: skip
        assert pytest.stdout is not None
        while output := pytest.stdout.read(4096):
            sys.stdout.buffer.write(output)
            sys.stdout.flush()
    return pytest.returncode


def run_on_linux(module: str) -> int:
    """Run a module of this directory with this system's pytest, and return the exit code."""
    tests = Path(__file__).with_name(module)
    return subprocess.run([sys.executable, *PYTEST, "-rs", tests], cwd=ROOT, check=False).returncode


def main(arguments: Sequence[str]) -> int:
    wine.install()
    REPORT.unlink(missing_ok=True)
    if not arguments:
        codes = [run_suite(["-n", "logical", "--dist", "worksteal"])]
        codes.append(run_on_linux("mixed_table.py"))
    elif "--mixed-table" in arguments:
        codes = [run_on_linux("mixed_table.py")]
    elif "--standalone" in arguments:
        with wine.server():
            wine.build_standalone()
        codes = [run_on_linux("standalone.py")]
    else:
        codes = [run_suite(arguments)]
    if REPORT.exists():
        print(summarize(REPORT))
    return int(any(codes))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
