"""Four nodes play over real UDP sockets with packet loss, and must reach the same state."""

from pathlib import Path

import pytest
import trio

from node.cli.status import link_text
from node.game.operations import Ready
from node.game.params import encode_params
from node.runtime.reporting import node_status, table_view
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.harness.ports import address_at, free_ports
from tests.node.runtime.members import (
    PARAMS,
    MemberNode,
    running_members,
    sit_and_bet,
    wait_for_agreement,
)
from tests.node.tables import make_table
from tests.transport.udp.lossy_proxy import LossyProxy


def link_texts(member: MemberNode) -> list[str]:
    """Return what `bitcraps status` says about the member's links to the others."""
    peers = node_status(member.runtime)["peers"]
    assert isinstance(peers, list)
    return [link_text(peer) for peer in peers if peer["name"] != f"player {member.index}"]


def shows_lossy_udp(member: MemberNode) -> bool:
    texts = link_texts(member)
    is_direct = all(" via UDP at " in text for text in texts)
    return is_direct and any("% packet loss" in text for text in texts)


@pytest.mark.slow
@pytest.mark.real_os("this is the one game over real UDP sockets")
async def test_four_nodes_agree_on_a_roll_over_udp_only_with_packet_loss(tmp_path: Path) -> None:
    ports = free_ports(4)
    with trio.fail_after(TIMEOUT_SECONDS):
        async with trio.open_nursery() as nursery:
            proxies = [LossyProxy(address_at(port), 0.2, max_delay=0.005) for port in ports]
            proxy_ports = [(await nursery.start(proxy.run)).port for proxy in proxies]
            table, keys, _ = make_table(4, proxy_ports, params=encode_params(PARAMS))
            members = [MemberNode(tmp_path, table, keys, ports, index) for index in range(4)]
            for member in members:
                await nursery.start(member.run)
            await sit_and_bet(members)
            await members[table_view(members[0].runtime).shooter].roll()
            assert (await wait_for_agreement(members))[0].rolls == 1
            for member in members:
                # Three nodes form a quorum, so the fourth may not be connected directly yet. And
                # only traffic shows a loss.
                while not shows_lossy_udp(member):
                    await member.runtime.submit([Ready(0)])
                    await trio.sleep(0.05)
            nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_status_shows_no_packet_loss_on_a_network_without_any(tmp_path: Path) -> None:
    async with running_members(tmp_path, 2) as (members, _):
        await sit_and_bet(members)
        for member in members:
            (text,) = link_texts(member)
            assert " via " in text
            assert "packet loss" not in text
