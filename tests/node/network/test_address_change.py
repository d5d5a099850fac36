"""Members reconnect after their addresses have changed since genesis (PROTOCOL 14)."""

from pathlib import Path

import pytest
import trio

from node.game.params import GameParams, encode_params
from node.runtime.runtime import ProtocolRuntime
from node.storage.config import Config, DataDir, write_config
from tests.harness.ports import free_address, free_ports
from tests.node.nodes import run_node, until
from tests.node.simulated_commands import Computers, computers, is_live
from tests.node.tables import HOST, make_table
from transport.base import Address

__all__ = ["computers"]

TIMEOUT_SECONDS = 60


def has_found(runtime: ProtocolRuntime, other: ProtocolRuntime) -> bool:
    """Return True if `runtime` has a link to `other`, and knows where that listens now."""
    (peer,) = runtime.mesh.other_peers
    addresses = runtime.book.addresses_of(peer.identity)
    return peer.channel is not None and str(other.bound_addresses[0]) in addresses


@pytest.mark.slow
async def test_two_members_that_change_address_in_turn_reconnect_using_announcements(
    tmp_path: Path,
) -> None:
    """The table file lists neither member's new address."""
    table, keys, _ = make_table(2, params=encode_params(GameParams()))
    data_dirs = [DataDir(tmp_path / str(index)) for index in range(2)]
    first, second = free_ports(2)

    async def run_until_connected(*ports: int) -> None:
        """Run both nodes until they are connected. Port 0 selects the last announced port."""
        with trio.fail_after(TIMEOUT_SECONDS):
            async with trio.open_nursery() as nursery:
                runtimes = []
                for data_dir, key, port in zip(data_dirs, keys, ports, strict=True):
                    config = Config(nickname="player", listen=Address(HOST, port))
                    node = await nursery.start(run_node, data_dir, table, key, config)
                    runtimes.append((await node.at_table()).runtime)
                await until(lambda: has_found(*runtimes) and has_found(*reversed(runtimes)))
                nursery.cancel_scope.cancel()

    await run_until_connected(first, 0)
    await run_until_connected(first, second)
    await run_until_connected(0, 0)


@pytest.mark.slow
async def test_members_that_all_changed_address_at_once_reconnect_using_a_new_invite(
    computers: Computers,
) -> None:
    await computers.open_table(["anna", "ben"])
    await computers.stop("anna", "ben")
    for name in "anna", "ben":
        write_config(computers.data_dir(name), name, str(free_address()))
    computers.start("anna", "run")
    await computers.view("anna", lambda view: view.me >= 0)
    computers.start("ben", "join", await computers.type("anna", "invite"))
    await computers.view("ben", is_live)
