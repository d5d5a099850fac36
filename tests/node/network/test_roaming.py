"""A small table whose links are TCP's goes on soon after one of its computers is in another network."""

import subprocess
import sys
from itertools import count
from pathlib import Path

import pytest

from netsim.cluster.genesis import agreed_table
from node.game.params import encode_params
from node.runtime.startup import begin_table
from node.storage.config import DataDir, write_config
from node.storage.keystore import Keys, create_keys
from tests.namespaces import own_network
from tests.node.processes import ROOT
from tests.node.runtime.test_runtime_table import PARAMS
from tests.transport.udp.roaming import AT_HOME, FRIEND, PORT

SECONDS_MAX = 5


def make_two(root: Path, first: str) -> None:
    """Make a table of a laptop and a friend, of which one dials `first`."""
    made: dict[str, tuple[Keys, DataDir]] = {}
    for number in count():
        for name in ("laptop", "friend"):
            folder = DataDir(root / f"{name}-{number}")
            write_config(folder, name, f"0.0.0.0:{PORT}")
            made[name] = (create_keys(folder.identity), folder)
        if min(made, key=lambda name: made[name][0].identity.public_key) == first:
            break
    names = sorted(made, key=lambda name: made[name][0].consensus.public_key)
    places = {"laptop": AT_HOME, "friend": FRIEND}
    table = agreed_table(
        [made[name][0] for name in names],
        encode_params(PARAMS),
        nicknames=names,
        addresses=[(f"{places[name]}:{PORT}",) for name in names],
    )
    for name in names:
        begin_table(DataDir(made[name][1].root.rename(root / name)), table)


@own_network
@pytest.mark.slow
@pytest.mark.parametrize("first", ["laptop", "friend"])
def test_two_play_on_within_5_s_of_a_change_of_network_over_tcp(first: str, tmp_path: Path) -> None:
    make_two(tmp_path, first)
    words = [
        "unshare",
        "-rn",
        sys.executable,
        "-m",
        "tests.node.network.netns_roaming",
        str(tmp_path),
    ]
    took = []
    for _ in range(3):  # beside other tests a process may have to wait for its turn
        done = subprocess.run(words, cwd=ROOT, check=True, capture_output=True, text=True)
        took.append(float(done.stdout))
        if took[-1] < SECONDS_MAX:
            return
    pytest.fail(f"the next blocks in another network took {took} s")
