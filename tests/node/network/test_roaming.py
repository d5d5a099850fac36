"""A two-player table with TCP links resumes after one computer changes networks."""

from itertools import count
from pathlib import Path

import pytest

from netsim.cluster.genesis import build_signed_table
from node.game.params import encode_params
from node.group.stored_tables import store_new_table
from node.storage.config import DataDir, write_config
from node.storage.keystore import Keys, create_keys
from tests.namespaces import run_script
from tests.node.runtime.members import PARAMS
from tests.transport.udp.roaming import FIRST_IP, FRIEND, PORT


def create_two_player_table(root: Path, first: str) -> None:
    """Create data directories for a laptop and a friend. The one named `first` dials first.

    New keys are generated until `first` has the smaller identity key.
    """
    players: dict[str, tuple[Keys, DataDir]] = {}
    for number in count():
        for name in ("laptop", "friend"):
            data_dir = DataDir(root / f"{name}-{number}")
            write_config(data_dir, name, f"0.0.0.0:{PORT}")
            players[name] = (create_keys(data_dir.identity), data_dir)
        if min(players, key=lambda name: players[name][0].identity.public_key) == first:
            break
    names = sorted(players, key=lambda name: players[name][0].consensus.public_key)
    hosts = {"laptop": FIRST_IP, "friend": FRIEND}
    table = build_signed_table(
        [players[name][0] for name in names],
        encode_params(PARAMS),
        nicknames=names,
        addresses=[(f"{hosts[name]}:{PORT}",) for name in names],
    )
    for name in names:
        store_new_table(DataDir(players[name][1].root.rename(root / name)), table)


@pytest.mark.namespace
@pytest.mark.needs("namespaces")
@pytest.mark.slow
@pytest.mark.parametrize("first", ["laptop", "friend"])
def test_play_over_tcp_resumes_before_the_idle_timeout_after_a_network_change(
    first: str, tmp_path: Path
) -> None:
    create_two_player_table(tmp_path, first)
    run_script("tests.node.network.netns_roaming", tmp_path)
