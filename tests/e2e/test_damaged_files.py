"""A node whose file a crash has zeroed or cut short resumes its game, or names a remedy."""

from collections.abc import Callable
from pathlib import Path

import pytest

from node.control.requests import GetStandings
from node.storage.config import TableDir
from tests.node.node_processes import NodeProcesses, nodes
from tests.node.processes import UNTIMED_OPTIONS, run
from tests.node.simulated_commands import Computers, computers, is_live

__all__ = ["computers", "nodes"]

pytestmark = pytest.mark.slow

DAMAGES: dict[str, Callable[[bytes], bytes]] = {
    "zeroed": lambda data: bytes(len(data)),
    "empty": lambda _: b"",
    "truncated": lambda data: data[: len(data) // 2],
}
REMEDIES = {
    "bitcraps-app.bin": "Delete that file, then check",
    "bitcraps-version.txt": "delete that file",
    "bitcraps.toml": 'a line such as `nickname = "anna"`',
    "current.txt": "delete it",
    "identity.key": "restore it from a backup",
    "store.db": "Move steps.bin and all store.db files",
    "table.bin": "from another player's computer",
}
"""The files without which a node does not start. Any other file must not stop it."""


def damage_file(path: Path, damage: str) -> None:
    path.write_bytes(DAMAGES[damage](path.read_bytes()))


@pytest.mark.process
def test_refusal_names_the_file_and_a_remedy_and_keeps_the_file(nodes: NodeProcesses) -> None:
    nodes.open_table(["anna"], *UNTIMED_OPTIONS)
    nodes.stop()
    for name, remedy in REMEDIES.items():
        (path,) = nodes.data_dir("anna").rglob(name)
        intact = path.read_bytes()
        for damaged in bytes(len(intact)), b"", intact[:15]:  # Half a TOML file can be valid.
            path.write_bytes(damaged)
            result = run("play", "--data", nodes.data_dir("anna"))
            assert result.returncode in {1, 2}
            assert str(path) in result.stderr
            assert remedy in result.stderr
            assert path.read_bytes() == damaged
        path.write_bytes(intact)


@pytest.mark.parametrize("damage", DAMAGES)
async def test_no_other_file_keeps_a_game_from_resuming(computers: Computers, damage: str) -> None:
    await computers.open_table(["anna"], *UNTIMED_OPTIONS)
    for line in "sit", "pass 10":
        await computers.type("anna", line)
    await computers.stop("anna")
    root = computers.data_dir("anna").root
    paths = sorted(path for path in root.rglob("*") if path.is_file() and path.name not in REMEDIES)
    assert {path.name for path in paths} >= {"peers.bin", "sign.mark", "steps.bin"}
    for path in paths:
        damage_file(path, damage)
    computers.start("anna", "run")
    assert (await computers.view("anna")).layout == 10
    messages = (await computers.call("anna", GetStandings())).damaged
    assert messages
    assert all("restore it from a backup" in message for message in messages)


async def seat_late_joiner(computers: Computers) -> TableDir:
    """Let Carla join a running table and sit down. Stop her node, and return its table's files."""
    await computers.open_table(["anna", "ben"], *UNTIMED_OPTIONS)
    computers.start("carla", "join", await computers.type("anna", "invite"), "--no-vote")
    for name in "anna", "ben":
        view = await computers.view(name, lambda view: view.join_requests or len(view.players) > 2)
        if view.join_requests:
            await computers.type(name, "admit carla")
    await computers.view("carla", lambda view: view.me >= 0 and is_live(view))
    await computers.type("carla", "sit")
    await computers.stop("carla")
    return computers.data_dir("carla").require_current()


async def test_late_joiner_plays_on_without_address_book_and_after_the_remedy_for_its_store(
    computers: Computers,
) -> None:
    table_dir = await seat_late_joiner(computers)
    damage_file(table_dir.address_book, "zeroed")
    computers.start("carla", "run", "--no-vote")
    await computers.view("carla", is_live)
    assert await computers.type("carla", "pass 10") == "you bet pass 10"
    await computers.stop("carla")

    for path in (*table_dir.root.glob("store.db*"), table_dir.root / "steps.bin"):
        path.rename(computers.root / path.name)
    computers.start("carla", "run", "--no-vote")
    await computers.view("carla", lambda view: view.layout == 10)


@pytest.mark.parametrize("has_moved", [False, True], ids=["same table", "continued"])
async def test_late_joiner_without_address_book_and_store_returns_with_an_invite(
    computers: Computers, *, has_moved: bool
) -> None:
    table_dir = await seat_late_joiner(computers)
    for path in (*table_dir.root.glob("store.db*"), table_dir.root / "steps.bin"):
        path.unlink()
    table_dir.address_book.unlink()
    refused = computers.start("carla", "run", "--no-vote")
    await refused.finish()
    assert "join with an invite" in refused.errors
    if has_moved:
        await computers.stop("ben")
        await computers.view("anna", lambda view: view.next_game.computers == ("anna",))
        assert "continues at a new table" in await computers.type("anna", "continue")

    computers.start("carla", "join", await computers.type("anna", "invite"), "--no-vote")
    if has_moved:
        await computers.view("carla", lambda view: view.offer)
        await computers.type("carla", "continue")
    await computers.view("carla", lambda view: view.me >= 0 and is_live(view))
    assert await computers.type("carla", "pass 10") == "you bet pass 10"
