"""A group that meets only through a real broker: lobby, newcomer, next game and rejoining.

Every node has `relay_only`, so none of them listens or knows an address of another.
"""

from pathlib import Path

import pytest

from node.network.address_book import dialable
from node.network.invite import Invite, format_invite, parse_invite
from node.storage.config import DataDir, load_internet
from node.storage.keystore import Keys
from node.storage.table_file import load_table
from node.views.table import TableView
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.harness.servers import Authority, Server, running_mosquitto
from tests.node.node_processes import NodeProcesses, nodes, read_until
from tests.node.processes import read_files
from tests.node.web.apps import running_app

__all__ = ["nodes"]

pytestmark = pytest.mark.process
PASSWORD = "correct-horse"
BOT = ("--bot", "pass", "--rolls", "0")
"""Admits newcomers, and agrees to the next game and to rejoining."""


def test_group_plays_on_through_a_relay_without_a_new_invite(
    nodes: NodeProcesses,
    authority: Authority,
) -> None:
    def has_three_voters(view: TableView) -> bool:
        return len(view.voters) == 3 and not view.quorum_shortfall

    with running_mosquitto(authority, password=PASSWORD) as relay:
        anna = nodes.start(
            "anna", "host", "--seats", "2", "--relay", relay.url, "--relay-only", *BOT
        )
        invite = read_until(anna.stdout, r"bitcraps\S+")[0]
        assert parse_invite(invite).addresses == ()
        ben = nodes.start("ben", "join", invite, "--relay-only", *BOT)
        read_until(ben.stderr, r"Internet play uses 127\.0\.0\.1\.")
        nodes.wait_for("ben", lambda view: view.me >= 0)
        nodes.start("carla", "join", nodes.type("ben", "invite"), "--relay-only", *BOT)
        for name in ("carla", "ben", "anna"):
            old = nodes.wait_for(name, has_three_voters)

        # Carla stops her node, and the others continue without her.
        carla = nodes.processes.pop("carla")
        carla.terminate()
        carla.communicate(timeout=TIMEOUT_SECONDS)
        nodes.wait_for("anna", lambda view: view.next_game.dealers == ("anna", "ben"))
        with nodes.type_in_background("anna", "continue") as proposal:
            proposal.communicate(timeout=TIMEOUT_SECONDS)
        new = nodes.wait_for("ben", lambda v: v.chain != old.chain and not v.quorum_shortfall)
        nodes.start("carla", "run", *BOT)
        nodes.wait_for("carla", lambda view: view.chain == new.chain and has_three_voters(view))
        nodes.stop()

        # The next lobby inherits the relay, the secret and the player's choice.
        anna = nodes.start("anna", "host", "--new-game", "--seats", "2", *BOT)
        next_invite = parse_invite(read_until(anna.stdout, r"bitcraps\S+")[0])
        assert next_invite.internet == parse_invite(invite).internet
        assert next_invite.addresses == ()

        # Ben starts in the old game, and follows to that lobby without showing his address.
        nodes.start("ben", "run", *BOT)
        nodes.wait_for("ben", lambda view: view.chain != new.chain and not view.quorum_shortfall)
        followed = load_table(DataDir(nodes.data_dir("ben")).require_current().table)
        assert not dialable(address for own in followed.addresses for address in own)

    settings = load_internet(DataDir(nodes.data_dir("carla")).require_current())
    assert settings is not None
    assert settings.secret == next_invite.rendezvous
    for name in ("anna", "ben", "carla"):
        for path, data in read_files(nodes.data_dir(name)).items():
            has_relays = path.name in {"internet.bin", "lobby.bin"}  # Anna's lobby is still open.
            assert (PASSWORD.encode() in data) == has_relays, path
            if path.name in {"table.bin", "peers.bin"}:
                assert b"127.0.0.1" not in data


def test_app_joins_through_the_relay_of_an_invite(
    nodes: NodeProcesses,
    mosquitto: Server,
    tmp_path: Path,
) -> None:
    anna = nodes.start("anna", "host", "--seats", "2", "--relay", mosquitto.url, "--relay-only")
    with running_app(tmp_path / "Ben") as ben:
        ben.join_lobby("Ben", read_until(anna.stdout, r"\S+")[0])
        ben.wait_for_stage("table")
        ben.wait_for_view(lambda view: not view["quorum_shortfall"])
        nodes.wait_for("anna", lambda view: not view.quorum_shortfall)


def test_relay_only_player_does_not_dial_an_invite_without_a_relay(
    nodes: NodeProcesses,
) -> None:
    invite = Invite(bytes(16), Keys(bytes(32)).identity.public_key, bytes(16), ("127.0.0.1:9",))
    refusal = nodes.cli("ben", "join", format_invite(invite), "--relay-only", code=1)
    assert "joining would reveal your IP address" in refusal
