"""Fuzz the targets with atheris, two at a time: `make fuzz`.

The time is divided among the targets by weight. A run that was stopped continues where it left off,
unless the code has changed. The corpus is kept in either case.

The exit code is 1 after a failure.
"""

import hashlib
import io
import math
import multiprocessing
import os
import re
import signal
import sys
from collections import deque
from contextlib import redirect_stderr, suppress
from multiprocessing.connection import wait
from multiprocessing.process import BaseProcess
from pathlib import Path
from random import Random

import click
import msgspec

try:
    import atheris
except ImportError:
    sys.exit("atheris is not installed: it needs x86-64 Linux and Python 3.14")

INSTRUMENTED = ["consensus", "transport", "node"]

# Instrumenting is slow, so it happens once, and a fork of this process fuzzes each target.
with atheris.instrument_imports(include=INSTRUMENTED), redirect_stderr(io.StringIO()):
    from tests.fuzz.structure import mutate
    from tests.fuzz.targets import FINDINGS, TARGETS

ROOT = Path(__file__).parents[2]
JOBS = 2
SLICE_SECONDS = 150
"""Progress is saved after this long. Each slice first runs the whole corpus, which takes time."""
MUTATION_ATTEMPTS = 20
GROWTH_BYTES_MAX = 64
"""How much longer one mutation by libFuzzer may make a byte string."""
LIBFUZZER_FLAGS = (
    "-max_len=400000", "-timeout=30", "-rss_limit_mb=2048", "-print_final_stats=1",
    "-cross_over=0", "-reduce_inputs=0", "-len_control=0",
)  # fmt: skip


def fuzz(name: str, directory: Path, seconds: int) -> None:
    """Run libFuzzer on one target, and exit. Its output goes to `directory/log.txt`."""
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    target, corpus = TARGETS[name], directory / "corpus"
    corpus.mkdir(parents=True, exist_ok=True)
    with (directory / "log.txt").open("wb") as log:
        os.dup2(log.fileno(), sys.stdout.fileno())
        os.dup2(log.fileno(), sys.stderr.fileno())
    with atheris.instrument_imports(include=INSTRUMENTED):  # Commands import modules lazily.
        for number, seed in enumerate(target.encoded_seeds()):
            (corpus / f"seed-{number}").write_bytes(seed)
            target.run(target.decode(seed))

    def mutate_bytes(data: bytes) -> bytes:
        return bytes(atheris.Mutate(data, len(data) + GROWTH_BYTES_MAX))

    def mutate_input(data: bytes, bytes_max: int, seed: int) -> bytes:
        rng = Random(seed)
        for _ in range(MUTATION_ATTEMPTS):
            with suppress(msgspec.DecodeError, OverflowError, TypeError, ValueError):
                value = mutate(msgspec.msgpack.decode(data), rng, mutate_bytes)
                mutated = msgspec.msgpack.encode(value)
                target.decode(mutated)
                if mutated != data and len(mutated) <= bytes_max:
                    return mutated
        return data

    def run_input(data: bytes) -> None:
        try:
            value = target.decode(data)
        except msgspec.DecodeError:  # It is empty, or from a corpus with an earlier schema.
            return
        try:
            target.run(value)
        except BaseException:  # libFuzzer saves the input in an exit handler, which a fork skips.
            (path := directory / f"crash-{hashlib.sha1(data).hexdigest()}").write_bytes(data)
            print(f"Test unit written to {path}", flush=True)
            raise

    flags = (f"-max_total_time={seconds}", f"-artifact_prefix={directory}/", *LIBFUZZER_FLAGS)
    atheris.Setup([name, str(corpus), *flags], run_input, custom_mutator=mutate_input)
    atheris.Fuzz()


class Progress(msgspec.Struct):
    seconds: int = 0
    inputs: int = 0


class Run:
    """The progress, corpus, log and failing inputs of each target, in `directory/TARGET`."""

    def __init__(self, directory: Path, seconds: int) -> None:
        packages = (*INSTRUMENTED, "tests/fuzz")
        sources = sorted(path for name in packages for path in (ROOT / name).rglob("*.py"))
        version = hashlib.sha256(b"".join(path.read_bytes() for path in sources)).hexdigest()
        self._progress_file = f"progress-{version[:12]}.json"
        self._directory = directory
        self._seconds_per_weight = JOBS * seconds / sum(each.weight for each in TARGETS.values())
        self.failures = 0

    def progress(self, name: str) -> Progress:
        path = self._directory / name / self._progress_file
        return msgspec.json.decode(path.read_bytes() if path.exists() else b"{}", type=Progress)

    def missing_seconds(self, name: str) -> int:
        share = math.ceil(self._seconds_per_weight * TARGETS[name].weight)
        return max(share - self.progress(name).seconds, 0)

    def fuzz_targets(self, names: list[str]) -> None:
        """Give each target its missing time, unless it fails.

        The targets take turns, and those with the least time so far go first. Even a short run
        thus tries many of them.
        """
        by_size = sorted(names, key=self.missing_seconds)
        waiting = deque(sorted(by_size, key=lambda name: self.progress(name).seconds))
        running: dict[BaseProcess, tuple[str, int]] = {}
        while waiting or running:
            if waiting and len(running) < JOBS:
                name = waiting.popleft()
                if seconds := min(self.missing_seconds(name), SLICE_SECONDS):
                    process = multiprocessing.get_context("fork").Process(  # type: ignore[attr-defined,unused-ignore]  # not on Windows
                        target=fuzz, args=(name, self._directory / name, seconds), daemon=True
                    )
                    process.start()
                    running[process] = name, seconds
                continue
            sentinels = wait([each.sentinel for each in running])
            for ended in [each for each in running if each.sentinel in sentinels]:
                ended.join()
                name, seconds = running.pop(ended)
                if self._record(name, seconds, ended.exitcode):
                    waiting.append(name)

    def _record(self, name: str, seconds: int, exit_code: int | None) -> bool:
        """Print and save the outcome of a slice. Return False if it failed."""
        directory = self._directory / name
        log = (directory / "log.txt").read_text(encoding="utf-8", errors="replace")
        done = re.search(r"#(\d+)\s+DONE\s+cov: (\d+)", log)
        if exit_code or done is None:
            saved = re.findall(r"Test unit written to (.*)", log)
            advice = "".join(f"; copy {path} to {FINDINGS / name}" for path in saved)
            print(f"{name}: FAILED, see {directory / 'log.txt'}{advice}", flush=True)
            self.failures += 1
            return False
        old = self.progress(name)
        new = Progress(old.seconds + seconds, old.inputs + int(done[1]))
        (temporary := directory / "progress.tmp").write_bytes(msgspec.json.encode(new))
        temporary.replace(directory / self._progress_file)
        print(f"{name}: {new.seconds} s, {new.inputs} inputs, {done[2]} edges", flush=True)
        return True


@click.command(help=__doc__)
@click.argument("names", nargs=-1, type=click.Choice(list(TARGETS)))
@click.option("--seconds", type=click.IntRange(1), default=1_800, help="Time on each of two cores.")
@click.option("--directory", type=click.Path(path_type=Path), default="runs/fuzz")
def main(names: tuple[str, ...], seconds: int, directory: Path) -> None:
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # A normal exit stops the forks.
    run, selected = Run(directory, seconds), list(dict.fromkeys(names or TARGETS))
    run.fuzz_targets(selected)
    done = [run.progress(name) for name in selected]
    print(
        f"fuzzed {len(done)} targets for {sum(each.seconds for each in done) // JOBS} of "
        f"{seconds} s: {sum(each.inputs for each in done)} inputs, {run.failures} failures"
    )
    sys.exit(1 if run.failures else 0)


if __name__ == "__main__":
    main()
