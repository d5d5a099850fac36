"""Four nodes play over real UDP sockets with packet loss, and must reach the same state."""

from pathlib import Path

import pytest
import trio

from node.cli.status import link_text
from node.game.params import encode_params
from node.runtime.reporting import node_status, table_view
from tests.harness.ports import free_ports
from tests.node.runtime.members import PARAMS, MemberNode, sit_and_bet, wait_for_agreement
from tests.node.tables import HOST, make_table
from tests.transport.udp.lossy_proxy import LossyProxy
from transport.base import Address


def has_direct_links(member: MemberNode) -> bool:
    """Return True if the member is connected to the three others without a forwarder."""
    peers = node_status(member.runtime)["peers"]
    assert isinstance(peers, list)
    return sum(peer["transport"] not in {"", "forwarded"} for peer in peers) == 3


@pytest.mark.slow
@pytest.mark.parametrize("loss", [0.0, 0.1, 0.3])
async def test_four_nodes_agree_on_a_roll_over_udp_only_with_packet_loss(
    tmp_path: Path, loss: float
) -> None:
    ports = free_ports(4)
    with trio.fail_after(60):
        async with trio.open_nursery() as nursery:
            proxies = [LossyProxy(Address(HOST, port), loss, max_delay=0.005) for port in ports]
            proxy_ports = [(await nursery.start(proxy.run)).port for proxy in proxies]
            table, keys, _ = make_table(4, proxy_ports, params=encode_params(PARAMS))
            members = [MemberNode(tmp_path, table, keys, ports, index) for index in range(4)]
            for member in members:
                await nursery.start(member.run)
            await sit_and_bet(members)
            await members[table_view(members[0].runtime).shooter].roll()
            views = await wait_for_agreement(members)
            assert views[0].rolls == 1
            for member in members:
                # Three nodes form a quorum, so the fourth may not be connected directly yet.
                while not has_direct_links(member):  # noqa: ASYNC110  (no event)
                    await trio.sleep(0.05)
                peer_statuses = node_status(member.runtime)["peers"]
                assert isinstance(peer_statuses, list)
                texts = [
                    link_text(peer)
                    for peer in peer_statuses
                    if peer["name"] != f"player {member.index}"
                ]
                assert all(" via UDP at " in text for text in texts), texts
                assert any("% packet loss" in text for text in texts) == (loss > 0)
            nursery.cancel_scope.cancel()
