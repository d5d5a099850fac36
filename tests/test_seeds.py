"""A test's run follows from its seed, and a failure says how to repeat it."""

import re
import shlex
import threading
from functools import partial
from pathlib import Path

import pytest
import trio

from netsim.model.determinism import NondeterminismError
from node.game.craps.bets import CrapsBet
from node.game.operations import PlaceBet, Sit
from tests.fork_server import ROOT, run_module
from tests.harness.simulated_os import run_simulated
from tests.node.group.groups import party, roll, table_of

FAILING_TEST = """
import pytest, secrets

@pytest.mark.parametrize("number", [1])
async def test_random(number):
    assert secrets.token_hex(8) == "", "no luck"
"""


async def play_a_roll(root: Path) -> tuple[str, float, list[tuple[str, str]]]:
    """Return the state root after a roll, the time, and each node's transport and peer address."""
    await trio.Path(root).mkdir()
    async with party(root) as group:
        ann, bob = await group.table("Ann", "Bob")
        await ann.control.submit((Sit(0), PlaceBet(0, CrapsBet.PASS, 0, 10)))
        await roll(ann)
        view = await bob.view(lambda view: view.rolls)
        links = [
            (peer.transport, peer.remote.partition(":")[0])
            for player in (ann, bob)
            for peer in table_of(player).runtime.mesh.statistics()
            if peer.transport
        ]
    return view.state_root, trio.current_time(), links


@pytest.mark.slow
@pytest.mark.simulation
def test_game_follows_from_the_seed_and_runs_between_two_hosts_over_udp(tmp_path: Path) -> None:
    first, again, other = (
        run_simulated(partial(play_a_roll, tmp_path / str(run)), seed)
        for run, seed in enumerate("aab")
    )
    assert first == again
    assert first[0] != other[0]
    assert first[2] == [("udp", "10.0.0.3"), ("udp", "10.0.0.2")]


def test_real_thread_is_refused_with_advice() -> None:
    async def start_thread() -> None:
        threading.Thread().start()

    with pytest.raises(NondeterminismError, match="real_os"):
        run_simulated(start_thread, "a")


@pytest.mark.process
@pytest.mark.posix("elsewhere, --real-os is the default")
def test_failure_prints_a_command_that_repeats_it(tmp_path: Path) -> None:
    (tmp_path / "test_luck.py").write_text(FAILING_TEST, "utf-8")
    (tmp_path / "pytest.ini").write_text("[pytest]\ntrio_mode = true\n", "utf-8")
    variables = {"PYTHONPATH": ROOT, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": 1}

    def run(*argv: str) -> tuple[list[str], str]:
        """Return the random values of the failures, and the whole output."""
        plugins = "-p", "pytest_trio.plugin", "-p", "tests.seeds"
        output = run_module((*argv, *plugins), cwd=tmp_path, variables=variables).stdout
        return [*dict.fromkeys(re.findall(r"assert '(\w{16})' ==", output))], output

    (_, second), output = run("pytest", "--seed=7", "--seeds=2")
    command = re.findall(r"^\.venv/bin/python -m (.*)", output, re.MULTILINE)[1]
    assert command == "pytest 'test_luck.py::test_random[1]' --seed 8"
    assert run(*shlex.split(command))[0] == [second]
