"""Run the `netsim` command as a child process."""

from pathlib import Path

from tests.fork_server import ROOT, run_module


def run_netsim(*args: str, hash_seed: str = "", cwd: Path = ROOT) -> tuple[int, str, str]:
    """Run `netsim` in a subprocess and return its exit code, stdout and stderr."""
    variables = {"PYTHONHASHSEED": hash_seed} if hash_seed else {}
    process = run_module(["netsim", *args], cwd=cwd, variables=variables)
    return process.returncode, process.stdout, process.stderr
