"""PROTOCOL 14: members who listen elsewhere than at the start of the table find each other again."""

from pathlib import Path

import trio

from node.game.params import GameParams, encode_params
from node.runtime.control_socket import open_control
from node.runtime.startup import begin_table, serve_node
from node.storage.config import Config, DataDir, write_config
from tests.e2e.test_joining import NodeProcesses, linked, nodes  # noqa: F401  (a fixture)
from tests.node.tables import HOST, free_ports, make_table
from transport.base import Address

SECONDS_MAX = 60


async def test_two_who_moved_one_after_the_other_link_though_the_table_knows_neither_place(
    tmp_path: Path,
) -> None:
    table, keys, _ = make_table(2, params=encode_params(GameParams()))
    folders = [DataDir(tmp_path / str(at)) for at in range(2)]
    for folder in folders:
        folder.root.mkdir()
        begin_table(folder, table)
    first, second = free_ports(2)

    async def meet(*ports: int) -> None:
        """Run both nodes, each on its port or on the one that it told, until they are linked."""
        with trio.fail_after(SECONDS_MAX):
            async with trio.open_nursery() as nursery:
                for folder, key, port in zip(folders, keys, ports, strict=True):
                    config = Config(nickname="player", listen=Address(HOST, port))
                    await nursery.start(serve_node, folder, table, key, config)
                for folder in folders:
                    async with await open_control(folder.root) as client:
                        while not all(  # noqa: ASYNC110  (a status has no event)
                            peer["up"] for peer in (await client.status())["peers"]
                        ):
                            await trio.sleep(0.05)
                nursery.cancel_scope.cancel()

    await meet(first, 0)
    await meet(first, second)
    await meet(0, 0)


def test_all_who_moved_at_once_meet_again_where_an_invite_says(nodes: NodeProcesses) -> None:  # noqa: F811
    nodes.open_table(["anna", "ben"], bot=())
    nodes.stop()
    for name, port in zip(("anna", "ben"), free_ports(2), strict=True):
        write_config(DataDir(nodes.folder(name)), name, f"{HOST}:{port}")
    nodes.start("anna", "run")
    nodes.until("anna", lambda view: view.me >= 0)
    nodes.start("ben", "join", nodes.say("anna", "invite"))
    nodes.until("ben", lambda _: linked(nodes, "ben", "anna"))
