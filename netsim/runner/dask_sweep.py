"""Run a seed sweep on a Dask cluster, tolerating worker failures (needs the `dask` extra)."""

from collections.abc import Callable, Iterable
from typing import Any

from netsim.runner.plugins import plugin_sources
from netsim.runner.sweep import needs_rerun, run_seed, worker_failure_result
from netsim.scenario.schema import Scenario, format_scenario

RETRIES = 3
"""Retries on other workers after a task fails. After that, the seed is reported as a failure."""
CONNECT_TIMEOUT_SECONDS = 30


def run_on_dask(
    address: str,
    scenario: Scenario,
    seeds: Iterable[int],
    on_result: Callable[[int, dict[str, Any], bool], None],
) -> None:
    """Run all seeds on the workers of the Dask scheduler at `address`.

    `on_result` is called with the seed, its result, and True if the run was a rerun.

    Raises:
        ModuleNotFoundError: The `dask` extra is not installed.
        OSError: The scheduler is unreachable.
    """
    from distributed import Client, Future, as_completed

    text, plugins = format_scenario(scenario), plugin_sources(scenario)
    seed_list = list(seeds)
    with Client(address, timeout=CONNECT_TIMEOUT_SECONDS) as client:
        tasks: dict[Any, tuple[int, bool]] = {}

        def submit(seed: int, *, is_rerun: bool) -> Future:
            # `pure=False` stops Dask from reusing the first run's result for the rerun.
            future = client.submit(run_seed, text, seed, plugins, pure=False, retries=RETRIES)
            tasks[future.key] = (seed, is_rerun)
            return future

        # Submit reruns last, so that the results of new seeds arrive early.
        futures = [submit(seed, is_rerun=False) for seed in seed_list]
        futures += [submit(seed, is_rerun=True) for seed in seed_list if needs_rerun(seed)]
        early_reruns: list[tuple[int, dict[str, Any]]] = []
        done: set[int] = set()
        for future in as_completed(futures):
            seed, is_rerun = tasks[future.key]
            if future.status == "finished":
                result = future.result()
            else:
                result = worker_failure_result(
                    seed, "died", f"failed on every worker: {future.exception()}"
                )
            if is_rerun and seed not in done:
                early_reruns.append((seed, result))
                continue
            done.add(seed)
            on_result(seed, result, is_rerun)
        for seed, result in early_reruns:
            on_result(seed, result, True)
