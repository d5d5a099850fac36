"""Run the jobs of the release check as child processes, and store their results.

A step is one suite, and a job is one command of that suite. The job is the unit of resumption: its
result is stored when its command has ended, and a job with a result never runs again, even if it
failed. A step's results are stored under a hash of its commands and of the files that they use, so
they never count for other code.
"""

import hashlib
import os
import platform
import re
import shlex
import signal
import subprocess
import sys
import time
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path

import msgspec
import psutil

from node.errors import OperatorError
from node.storage.files import write_file
from node.system import OWN_PROCESS_GROUP, count_cores

EXIT_UNFINISHED = 3
"""The exit code of a command that has saved its progress and must be run again."""
EXIT_HUNG = 124
"""The exit code that is stored for a command that did not end, as in `timeout`."""
JOB_SECONDS_MAX = 3_600
"""A command that runs longer counts as hung, and fails. The longest takes about 40 minutes."""
STOP_SECONDS = 10
"""How long a command may take to exit after SIGTERM, before it is killed."""
POLL_SECONDS = 0.02
REMOVED_VARIABLES = ("MAKEFLAGS", "MFLAGS", "MAKELEVEL", "ARGS", "PYTEST_ADDOPTS")
"""Environment variables through which the caller could change what a job tests."""
ALL_CODE = (".", ":(exclude)*.md")
"""A Git pathspec for the files that count as code."""
PRODUCT_CODE = (
    "consensus", "transport", "node", "netsim", "pyproject.toml", "requirements*.lock",
    ":(exclude)node/web/page",
    ":(exclude)node/web/static",
    ":(exclude)node/web/texts",
)  # fmt: skip
"""The files that a `netsim` command can use. import-linter ensures that it imports no others."""


class CriterionError(Exception):
    """All commands of a step succeeded, but their results do not meet the step's criterion."""


class Result(msgspec.Struct, frozen=True):
    """The result of a job. `output` has standard output and standard error, and `date` is UTC."""

    code: int
    seconds: float
    date: str
    machine: str
    output: str


@dataclass(frozen=True)
class Job:
    """One command, which runs in the root of the repository.

    Attributes:
        name: Unique within the step, and usable as a file name.
        command: The arguments. `{directory}` stands for the step's directory of results, and
            `{python}` for this interpreter. The step's hash is thus the same in every clone.
            `new_seed` returns a further placeholder.
        environment: Additional environment variables.
        is_exclusive: The command uses all cores or depends on real time, so it runs alone.
            Otherwise it gets one core.
        saves_progress: The command is run again for as long as it exits with `EXIT_UNFINISHED`.
    """

    name: str
    command: Sequence[str]
    environment: Mapping[str, str] = field(default_factory=dict)
    is_exclusive: bool = True
    saves_progress: bool = False


@dataclass(frozen=True)
class Step:
    """One suite, and one row of the report.

    Attributes:
        name: Selects the step on the command line.
        title: Describes the step in the report, in Markdown.
        jobs: Started in this order. A failure skips the remaining exclusive jobs of the step. The
            others still run, so that one pass finds as many failing seeds as possible.
        summarize: Gets the results in the order of `jobs`, once all have succeeded. Returns the
            counts for the report, or raises `CriterionError`.
        programs: Must be on the PATH.
        inputs: A Git pathspec. If one of these files changes, the step starts again.
    """

    name: str
    title: str
    jobs: Sequence[Job]
    summarize: Callable[[Sequence[Result]], str]
    programs: Sequence[str] = ()
    inputs: tuple[str, ...] = ALL_CODE


def new_seed(offset: int = 0) -> str:
    """Return the placeholder for a seed that follows from the step's hash, plus `offset`."""
    return f"{{seed+{offset}}}"


def fill_in_seeds(argument: str, step_hash: str) -> str:
    """Replace each `new_seed` in an argument of a step whose `hash_step` is `step_hash`."""
    first = int(step_hash[:8], 16)
    return re.sub(r"\{seed\+(\d+)\}", lambda offset: str(first + int(offset[1])), argument)


def git(root: Path, *arguments: str) -> str:
    """Return the output of a Git command. Raises `OperatorError` if it fails."""
    process = subprocess.run(
        ["git", *arguments], cwd=root, capture_output=True, encoding="utf-8", check=False,
        **OWN_PROCESS_GROUP,
    )  # fmt: skip
    if process.returncode:
        raise OperatorError(f"git {arguments[0]} failed in {root}: {process.stderr.strip()}")
    return str(process.stdout)


def uncommitted_files(root: Path) -> list[str]:
    """Return the changed and the untracked files, except for Markdown and ignored files."""
    status = git(root, "status", "--porcelain", "--untracked-files=all", "--", *ALL_CODE)
    return [line[3:] for line in status.splitlines()]


def hash_step(root: Path, step: Step) -> str:
    """Return a hash of a step's jobs, and of its input files in the working tree."""
    options = ("-z", "--cached", "--others", "--exclude-standard")
    names = git(root, "ls-files", *options, "--", *step.inputs)
    digest = hashlib.sha256(repr(step.jobs).encode())
    for name in sorted(names.split("\0")):
        if (root / name).is_file():
            digest.update(name.encode() + hashlib.sha256((root / name).read_bytes()).digest())
    return digest.hexdigest()[:12]


def describe_machine() -> str:
    """Return the operating system, the number of cores and the processor's name."""
    processor = platform.machine()
    with suppress(OSError):
        if match := re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text("utf-8")):
            processor = match[1]
    return f"{platform.system()} with {count_cores()} cores ({processor})"


class ResultStore:
    """The results for the current code of the repository `root`, below `directory`.

    `hashes` has the `hash_step` of each step at the start, by the step's name.
    """

    def __init__(self, root: Path, directory: Path, steps: Sequence[Step]) -> None:
        self.root, self.directory = root, directory.resolve()
        self.hashes = {step.name: hash_step(root, step) for step in steps}

    def log_path(self, step: Step, job: Job) -> Path:
        """Return the file to which a job's command writes its output."""
        return self.directory / step.name / self.hashes[step.name] / f"{job.name}.log"

    def _result_path(self, step: Step, job: Job) -> Path:
        return self.log_path(step, job).with_suffix(".json")

    def read(self, step: Step) -> dict[str, Result]:
        """Return the results of a step's finished jobs, by name and in the step's order."""
        paths = {job.name: self._result_path(step, job) for job in step.jobs}
        return {
            name: msgspec.json.decode(path.read_bytes(), type=Result)
            for name, path in paths.items()
            if path.exists()
        }

    def pending_jobs(self, step: Step) -> list[Job]:
        """Return the jobs of a step that must still run."""
        results = self.read(step)
        has_failed = any(result.code for result in results.values())
        return [
            job
            for job in step.jobs
            if job.name not in results and not (has_failed and job.is_exclusive)
        ]

    def require_unchanged_code(self, step: Step) -> None:
        """Raise `OperatorError` if one of the step's input files has changed since the start."""
        if hash_step(self.root, step) != self.hashes[step.name]:
            changed = ", ".join(uncommitted_files(self.root)[:5]) or "a new commit"
            raise OperatorError(
                f"the code changed during the check ({changed}), so the running jobs do not count; "
                "undo the change to resume, or start again on the new code"
            )

    def add_seconds(self, step: Step, job: Job, seconds: float) -> float:
        """Count one more run of a job that saves its progress, and return the time of all runs."""
        path = self.log_path(step, job).with_suffix(".seconds")
        total = seconds + (float(path.read_bytes()) if path.exists() else 0)
        write_file(path, str(total).encode(), replace=True)
        return total

    def write(self, step: Step, job: Job, code: int, seconds: float) -> None:
        """Store the result of a job whose command has ended."""
        output = self.log_path(step, job).read_text("utf-8", errors="replace")
        date = time.strftime("%Y-%m-%d", time.gmtime())
        result = Result(code, seconds, date, describe_machine(), output)
        write_file(self._result_path(step, job), msgspec.json.encode(result), replace=True)


class _RunningJob:
    """A job and its child process."""

    def __init__(self, store: ResultStore, step: Step, job: Job) -> None:
        self.step, self.job = step, job
        log_path = store.log_path(step, job)
        log_path.parent.mkdir(parents=True, exist_ok=True)
        parts = (fill_in_seeds(part, store.hashes[step.name]) for part in job.command)
        command = [
            part.replace("{directory}", str(log_path.parent)).replace("{python}", sys.executable)
            for part in parts
        ]
        inherited = {key: text for key, text in os.environ.items() if key not in REMOVED_VARIABLES}
        self._started = time.monotonic()
        with log_path.open("wb", buffering=0) as log:
            log.write(f"$ {shlex.join(command)}\n".encode())
            # In its own process group, the command gets no Ctrl-C, which would look like a failure.
            self.process = subprocess.Popen(
                command, cwd=store.root, env={**inherited, **job.environment},
                stdin=subprocess.DEVNULL, stdout=log, stderr=log, **OWN_PROCESS_GROUP,
            )  # fmt: skip

    @property
    def seconds(self) -> float:
        """The time since the command started."""
        return time.monotonic() - self._started

    def stop(self) -> None:
        """End the command and all processes that it has started."""
        if self.process.poll() is not None:
            return
        descendants = psutil.Process(self.process.pid).children(recursive=True)
        self.process.terminate()
        for process in descendants:
            with suppress(psutil.NoSuchProcess):
                process.terminate()
        with suppress(subprocess.TimeoutExpired):
            self.process.wait(STOP_SECONDS)
        for process in descendants:
            with suppress(psutil.NoSuchProcess):
                process.kill()
        self.process.kill()
        self.process.wait()


@contextmanager
def _receive_stop_signals() -> Iterator[list[int]]:
    """Yield a list that collects Ctrl-C and SIGTERM.

    An exception instead could interrupt the start of a process, which nothing would then stop.
    """
    received: list[int] = []
    previous = {
        number: signal.signal(number, lambda number, _frame: received.append(number))
        for number in (signal.SIGINT, signal.SIGTERM)
    }
    try:
        yield received
    finally:
        for number, handler in previous.items():
            signal.signal(number, handler)


def run_jobs(store: ResultStore, steps: Sequence[Step], cores: int, seconds: float) -> None:
    """Run the pending jobs of the steps, and print one line for each.

    Ctrl-C, SIGTERM and errors stop the running jobs, which then have no result.

    Args:
        store: Gets each result as soon as the job has ended.
        steps: The steps, in the order in which they start.
        cores: How many jobs that are not exclusive may run at a time.
        seconds: No job starts after this time. Running jobs are completed.

    Raises:
        OperatorError: The code has changed.
    """
    deadline = time.monotonic() + seconds
    waiting = deque((step, job) for step in steps for job in store.pending_jobs(step))
    running: list[_RunningJob] = []

    def can_start_next_job() -> bool:
        if not waiting or time.monotonic() >= deadline:
            return False
        jobs = [waiting[0][1], *(other.job for other in running)]
        return sum(cores if job.is_exclusive else 1 for job in jobs) <= cores

    with _receive_stop_signals() as signals:
        try:
            while not signals and (running or can_start_next_job()):
                if can_start_next_job():
                    step, job = waiting.popleft()
                    if job in store.pending_jobs(step):  # A failure may have made it pointless.
                        running.append(_RunningJob(store, step, job))
                else:
                    time.sleep(POLL_SECONDS)
                    running[:] = [one for one in running if not _finish_job(store, one, waiting)]
        finally:
            for other in running:
                other.stop()


def _finish_job(store: ResultStore, running: _RunningJob, waiting: deque[tuple[Step, Job]]) -> bool:
    """If a job's command has ended, store the result or queue the job again, and return True."""
    step, job, seconds = running.step, running.job, running.seconds
    code = running.process.poll()
    if code is None and seconds > JOB_SECONDS_MAX:
        running.stop()
        code = EXIT_HUNG
    if code is None:
        return False
    store.require_unchanged_code(step)
    if job.saves_progress:
        seconds = store.add_seconds(step, job, seconds)
    if job.saves_progress and code == EXIT_UNFINISHED:
        waiting.appendleft((step, job))
        status = "to be continued"
    else:
        store.write(step, job, code, seconds)
        status = f"FAILED, see {store.log_path(step, job)}" if code else "ok"
    print(f"{step.name} {job.name} ({seconds:.0f} s, {len(waiting)} waiting): {status}", flush=True)
    return True
