"""A cluster whose operator has gone on without half of it (PROTOCOL 15.9), with real nodes."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from node.control.requests import NextGame
from node.game.params import encode_params
from node.group.autopilot.phone_start import tap_digest
from node.group.autopilot.settings import Unattended
from node.group.presence import Terms
from node.group.roles.lobby_host import NewTable
from node.lifecycle.node import NodeOptions
from node.network.public_url import PublicOptions
from node.replica.membership import EndGame
from node.storage.keystore import Keys
from node.storage.table_file import load_table
from tests.node.group.groups import PARAMS, Party, Player, party, table_of

TERMS = Terms("Friday", encode_params(replace(PARAMS, minutes=60)))
PHONE = Keys(bytes(32))


async def start_cluster(group: Party) -> list[Player]:
    """Start four nodes that keep only their current game, and wait until all of them vote."""
    nodes = []
    for name, terms in ("A", TERMS), ("B", None), ("C", None), ("D", None):
        settings = Unattended(terms=terms, games_kept=1, cluster_secret=b"s" * 32)
        public = PublicOptions("https://craps.example.org")
        options = NodeOptions(unattended=settings, public=public, confirms=True)
        nodes.append(await group.player(name, options=options))
    link = await nodes[0].host(NewTable(name=TERMS.name, params=TERMS.params, is_table=True))
    for node in nodes[1:]:
        node.join(link)
        await node.view(lambda view: view.own.votes)
    await voting_together(*nodes)
    return nodes


async def voting_together(*nodes: Player, after: str = "") -> str:
    """Wait until just these nodes vote at a table other than `after`, and return its id."""
    views = [
        await node.view(
            lambda view: view.chain != after and len(view.validator_slots) == len(nodes)
        )
        for node in nodes
    ]
    (chain,) = {view.chain for view in views}
    return chain


async def end_game(node: Player) -> str:
    """End the game as the operator, and return the id of the podium's button."""
    await node.control.submit((EndGame(),))
    start = (await node.view(lambda view: view.next_game.phone_start)).next_game.phone_start
    assert start is not None
    return start.id


@pytest.mark.slow
async def test_two_nodes_start_the_next_game_and_the_others_cannot_lead_them_back(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.group.autopilot.phone_start.COUNTDOWN_MS", 0)
    async with party(tmp_path) as group:
        nodes = await start_cluster(group)
        staying, lost, first = nodes[:2], nodes[2:], (await nodes[0].view()).chain
        for node in lost:
            await node.go_home()
        for node in staying:
            await node.view(lambda view: view.next_game.is_possible and len(view.offline) == 2)
            await node.control.call(NextGame())
        continued = await voting_together(*staying, after=first)
        start = await end_game(nodes[0])
        signature = PHONE.sign_link(tap_digest(start))
        table_of(nodes[0]).driver.tap_start(start, PHONE.identity.public_key, signature)
        second = await voting_together(*staying, after=continued)
        for node in staying:
            assert node.data_dir.table_ids() == [bytes.fromhex(second)]

        # With either of the two, the lost nodes would have a quorum at the deleted table.
        await end_game(nodes[0])
        monkeypatch.setattr("node.group.autopilot.phone_start.COUNTDOWN_MS", 5_000)
        for node in lost:
            node.node.resume(node.config, load_table(node.data_dir.require_current().table))
        for node in staying:
            assert (await node.view(lambda view: view.chain != second)).chain != first
        last = bytes.fromhex(await voting_together(*nodes, after=first))
        for node in nodes:
            assert node.data_dir.table_ids() == [last]
            assert len([*node.data_dir.results.glob("*.result")]) == 1
