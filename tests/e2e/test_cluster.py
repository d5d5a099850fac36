"""Four unattended servers behind one name, run by their commands (PROTOCOL 15.9).

`tests/node/web/test_balancer.py` runs them as processes behind a real proxy.
"""

from collections import defaultdict
from pathlib import Path

import pytest
import trio

from netsim.tiers.node.browser import Browser, Json
from netsim.tiers.node.live_protocol import RefusedError
from node.control.requests import DecideAddress, LetBack, RemovePlayer, ResetInvite, Submit
from node.game.operations import SetPaused
from node.game.versions import NEWEST_RULES
from node.network.invite import INVITE_PREFIX, Invite, format_invite
from node.storage.player import unlock_keys
from node.storage.table_file import load_table
from node.views.table import TableView
from tests.e2e.visitors import guest_address, read_secret, visit, without_tls
from tests.harness.ports import free_ports, on_host_of
from tests.harness.unattended import SHORT_MATCH
from tests.node.group.lobbies import KEYS
from tests.node.processes import run_checked
from tests.node.simulated_commands import (
    POLL_SECONDS,
    TIMEOUT_SECONDS,
    Command,
    Computers,
    computers,
    read_invite,
)

__all__ = ["computers", "without_tls"]

pytestmark = pytest.mark.slow

URL = "https://127.0.0.1:9"
"""No proxy listens there. The phones use each node's own port."""
ALL = "A", "B", "C", "D"
"""The nodes, of which the first is the host."""


class Cluster:
    """The nodes of one operator.

    Attributes:
        code: The secret in the link that the host has last printed at its start.
        invite: The host's invite for further nodes.
    """

    def __init__(self, computers: Computers) -> None:
        self.computers, self.stop, self.view = computers, computers.stop, computers.view
        self.code = self.invite = ""
        self._health_ports = defaultdict[str, int](lambda: free_ports(1)[0])

    def command(self, name: str, *arguments: str, secret: str = "s") -> Command:
        """Start a node whose cluster secret repeats the letter `secret`."""
        (secret_file := self.computers.root / f"secret-{secret}").write_text(32 * secret)
        return self.computers.start(
            name, *arguments, "--unattended", "--public-url", URL,
            "--cluster-secret", str(secret_file), "--metrics", str(self._health_ports[name]),
        )  # fmt: skip

    async def start(self, name: str, *options: str, secret: str = "s") -> str:
        """Start a node with its usual command, and return the secret in the link that it prints."""
        if name != "A":
            return await read_secret(self.command(name, "join", self.invite, secret=secret))
        host = self.command(name, "host", *SHORT_MATCH, *options)
        self.code, self.invite = await read_secret(host), await read_invite(host)
        return self.code

    async def visit(self, name: str, number: int, *, finishes: bool = False) -> Json:
        return await visit(self.computers, name, self.code, number, finishes=finishes)

    async def end_game(self, *names: str) -> str:
        """End the game at the first of these nodes. Return its id once all show the podium."""
        await self.computers.type(names[0], "end game")
        (chain,) = {(await self.view(name, lambda view: view.ended)).chain for name in names}
        return chain

    async def health(self, name: str) -> str:
        """Return a node's verdict, which is "healthy" or a problem."""
        with on_host_of(self.computers.port(name)):
            stream = await trio.open_tcp_stream("127.0.0.1", self._health_ports[name])
        async with stream:
            await stream.send_all(
                b"GET /health HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"
            )
            return b"".join([data async for data in stream]).decode().splitlines()[-1]

    async def wait_for_health(self, name: str, text: str) -> None:
        with trio.move_on_after(TIMEOUT_SECONDS):
            while text not in await self.health(name):  # noqa: ASYNC110
                await trio.sleep(POLL_SECONDS)
        assert text in await self.health(name)

    async def wait_for_votes(self, *names: str) -> None:
        """Wait until these nodes are healthy validators of one table, and know it of each other."""

        def all_vote(view: TableView) -> bool:
            voters = {*view.voters} - {*view.offline}
            return {f"{name} (table)" for name in names} <= voters

        with trio.fail_after(TIMEOUT_SECONDS):
            while len({(await self.view(name, all_vote)).chain for name in names}) > 1:  # noqa: ASYNC110
                await trio.sleep(POLL_SECONDS)
        for name in names:
            await self.wait_for_health(name, "healthy")

    async def accepts(self, name: str, code: str) -> bool:
        address = guest_address(self.computers, name)
        with on_host_of(self.computers.port(name)):
            try:
                await Browser().fetch(address, "GET", f"app?invite={code}")
            except RefusedError as error:
                if error.code != "status 403":
                    raise
                return False
        return True

    async def next_code(self, name: str) -> str:
        return await read_secret(self.computers.nodes[name])


@pytest.fixture
async def cluster(computers: Computers, monkeypatch: pytest.MonkeyPatch) -> Cluster:
    monkeypatch.setattr("node.group.autopilot.phone_start.COUNTDOWN_MS", 1_000)
    nodes = Cluster(computers)
    assert len({await nodes.start(name) for name in ALL}) == 1
    await nodes.wait_for_votes(*ALL)
    return nodes


async def test_matches_go_on_without_the_host_which_gets_its_vote_back(cluster: Cluster) -> None:
    first = await cluster.visit("A", 1)
    await cluster.stop("A")
    assert (await cluster.visit("B", 1, finishes=True))["chain"] == first["chain"]
    second = await cluster.visit("C", 2)
    await cluster.end_game("C", "B", "D")
    third = await cluster.visit("D", 3)
    assert len({view["chain"] for view in (first, second, third)}) == 3
    assert third["has_one_operator"]
    await cluster.start("A", "--name", "Sunday")
    await cluster.wait_for_votes(*ALL)
    await cluster.end_game(*ALL)
    await cluster.stop("A")
    assert (await cluster.visit("B", 4))["table"] == "Sunday"


async def test_no_match_starts_without_a_quorum_and_the_nodes_say_so(cluster: Cluster) -> None:
    first = await cluster.end_game(*ALL)
    await cluster.stop("A", "B")
    for name in "C", "D":
        await cluster.wait_for_health(name, "quorum")
        view = await cluster.view(name)
        assert (view.chain, view.next_game.phone_start) == (first, None)
    await cluster.start("B")
    assert (await cluster.visit("C", 1))["chain"] != first
    await cluster.wait_for_votes("B", "C", "D")


async def test_returning_node_makes_up_for_one_of_the_three_that_have_gone_on(
    cluster: Cluster,
) -> None:
    await cluster.end_game(*ALL)
    await cluster.stop("D")
    await cluster.visit("B", 1)
    last = await cluster.end_game("B", "A", "C")
    await cluster.stop("A")
    await cluster.start("D")
    await cluster.wait_for_votes("B", "C", "D")
    assert (await cluster.visit("D", 2))["chain"] != last


async def test_founder_that_crashed_before_it_stored_the_table_completes_its_quorum(
    cluster: Cluster, computers: Computers
) -> None:
    await cluster.end_game(*ALL)
    # The lowest key drafts the table, and the others get it from there.
    victim = max(ALL, key=lambda name: unlock_keys(computers.data_dir(name)).identity.public_key)
    stopped, *others = (name for name in ALL if name != victim)
    (tables := computers.data_dir(victim).tables_root).rename(aside := tables.with_name("aside"))
    tables.touch()
    second = await cluster.visit(others[0], 1)
    await cluster.stop(victim, stopped)
    tables.unlink()
    aside.rename(tables)
    await cluster.start(victim)
    await cluster.wait_for_votes(victim, *others)
    assert (await cluster.visit(victim, 2))["chain"] == second["chain"]


async def test_further_node_takes_over_the_rules_with_the_hosts_command(
    cluster: Cluster, computers: Computers
) -> None:
    await cluster.end_game(*ALL)
    await cluster.stop("A", "B")
    group = load_table(computers.data_dir("B").require_current().table).descriptor.group
    cluster.command("B", "host", *SHORT_MATCH, "--name", "Monday", "--group", group.hex())
    assert (await cluster.visit("C", 1))["table"] == "Monday"


async def test_pause_by_a_validator_that_is_not_enrolled_does_not_keep_an_empty_game(
    cluster: Cluster, computers: Computers, monkeypatch: pytest.MonkeyPatch
) -> None:
    await cluster.stop("D")
    await cluster.start("D", secret="x")
    await computers.call("D", Submit((SetPaused(1),)))
    await cluster.view("B", lambda view: view.paused)
    monkeypatch.setattr("node.group.autopilot.abandonment.EMPTY_MS", 2_000)
    await cluster.view("B", lambda view: view.ended)


async def test_host_that_knows_no_other_node_is_unhealthy(computers: Computers) -> None:
    cluster = Cluster(computers)
    code = await cluster.start("A")
    await cluster.visit("A", 1)
    await cluster.wait_for_health("A", "quorum")
    await cluster.stop("A")
    (decisions,) = computers.data_dir("A").results.glob("*.cluster")
    decisions.unlink()
    assert await cluster.start("A") == code
    await cluster.start("B")
    await cluster.wait_for_votes("A", "B")


async def test_node_joins_with_the_invite_that_its_command_had_before_an_update(
    computers: Computers,
) -> None:
    cluster = Cluster(computers)
    code = await cluster.start("A")
    cluster.invite = cluster.invite.replace(INVITE_PREFIX, f"bitcraps{NEWEST_RULES - 1}:")
    assert await cluster.start("B") == code
    await cluster.wait_for_votes("A", "B")


@pytest.mark.process
def test_node_refuses_the_invite_of_a_newer_version(tmp_path: Path) -> None:
    (secret := tmp_path / "secret").write_text(32 * "s")
    invite = format_invite(Invite(bytes(16), KEYS[0].identity.public_key, b"", ("127.0.0.1:9",)))
    _, errors = run_checked(
        "join", invite.replace(INVITE_PREFIX, f"bitcraps{NEWEST_RULES + 1}:"), "--unattended",
        "--public-url", URL, "--cluster-secret", secret, "--data", tmp_path / "B", code=2,
    )  # fmt: skip
    assert "you need to update BitCraps" in errors


def removed(view: TableView) -> list[str]:
    return [player.name for player in view.players if player.removed]


async def test_decisions_at_one_node_take_effect_at_all_also_at_one_that_was_down(
    cluster: Cluster, computers: Computers
) -> None:
    for number in 1, 2, 3:
        await cluster.visit("B", number)
    old = cluster.code
    await cluster.view("C", lambda view: [len(each.names) for each in view.addresses] == [3])
    await cluster.stop("A")
    await computers.call("C", RemovePlayer("Guest 1"))
    # Without a proxy's header, all phones have one address.
    (address,) = (await cluster.view("D", lambda view: removed(view) == ["Guest 1"])).addresses
    await computers.call("D", DecideAddress(address.address, "blocked"))
    await cluster.view("C", lambda view: len(removed(view)) == 3)
    link = await computers.type("D", "invite reset")
    (new,) = {await cluster.next_code(name) for name in ALL[1:]}
    assert link.split()[0] == f"{URL}/#invite={new}"
    if await cluster.start("A") == old:  # Decisions follow the proof of the secret.
        assert await cluster.next_code("A") == new
    await cluster.wait_for_votes(*ALL)
    for name in ALL:
        assert (await cluster.accepts(name, old), await cluster.accepts(name, new)) == (False, True)
        view = await cluster.view(name)
        assert (view.removed_names, view.addresses[0].state) == (("Guest 1",), "blocked")
    await computers.call("A", LetBack("Guest 1"))
    for name in ALL:
        await cluster.view(name, lambda view: not view.removed_names)


async def test_validator_that_only_claims_the_name_shares_nothing_and_loses_its_place(
    cluster: Cluster, computers: Computers
) -> None:
    await cluster.stop("D")
    await cluster.start("D", secret="x")
    for name in "A", "D":
        await cluster.view(name, lambda view: not view.offline)
    await computers.call("D", ResetInvite())
    forged = await cluster.next_code("D")
    await cluster.end_game(*ALL)
    next_game = await cluster.visit("B", 1)
    names = {player["name"] for player in next_game["players"].values()}
    assert names == {"A (table)", "B (table)", "C (table)", "Guest 1"}
    await computers.call("B", ResetInvite())
    new = await cluster.next_code("A")
    await cluster.wait_for_health("D", "quorum")
    assert [await cluster.accepts(name, forged) for name in ALL] == [False, False, False, True]
    assert [await cluster.accepts(name, new) for name in ALL] == [True, True, True, False]
    stranger = cluster.command("Stranger", "join", cluster.invite, secret="x")
    assert "this node is not enrolled" in await stranger.wait(code=1)
