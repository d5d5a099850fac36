"""Four real nodes that only UDP connects, on a road that loses: they play and agree to the chip."""

from pathlib import Path

import pytest
import trio

from node.cli.status import road_text
from node.game.params import encode_params
from tests.node.runtime.test_runtime_table import PARAMS, MemberPlace, all_agree, sit_down
from tests.node.tables import free_ports, make_table
from tests.transport.udp.lossy_proxy import HOST, LossyRoad
from transport.base import Address


@pytest.mark.parametrize("loss", [0.0, 0.1, 0.3])
async def test_four_nodes_play_over_udp_alone(tmp_path: Path, loss: float) -> None:
    ports = free_ports(4)
    with trio.fail_after(60):
        async with trio.open_nursery() as nursery:
            roads = [LossyRoad(Address(HOST, port), loss, late=0.005) for port in ports]
            places = [(await nursery.start(road.run)).port for road in roads]
            table, keys, _ = make_table(4, places, params=encode_params(PARAMS))
            members = [MemberPlace(tmp_path, table, keys, ports, index) for index in range(4)]
            for member in members:
                await nursery.start(member.run)
            await sit_down(members)
            await members[members[0].runtime.view().thrower].roll()
            views = await all_agree(members)
            assert views[0].rolls == 1
            for member in members:
                peers = member.runtime.mesh.statistics  # three are enough to play
                while not all(peer.up for peer in peers()):  # noqa: ASYNC110  (they still dial)
                    await trio.sleep(0.05)
                facts = member.runtime.status()["peers"]
                assert isinstance(facts, list)
                texts = [
                    road_text(peer) for peer in facts if peer["name"] != f"player {member.index}"
                ]
                assert all(" by UDP at " in text for text in texts)
                assert any("% lost" in text for text in texts) == (loss > 0)
            nursery.cancel_scope.cancel()
