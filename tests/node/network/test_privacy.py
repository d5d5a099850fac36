"""What a node reveals: nothing with `--relay-only`, and the kind of its NAT to `doctor`."""

import socket
from pathlib import Path

import pytest

from node.game.versions import NEWEST_RULES
from node.network.invite import INVITE_PREFIX, Invite, format_invite
from tests.namespaces import run_script
from tests.node.group.lobbies import KEYS
from tests.node.processes import new_data_dir, run

SCRIPT = "tests.node.network.netns_privacy"


@pytest.mark.namespace
@pytest.mark.needs("nat-routers", "servers")
def test_doctor_names_the_kind_of_a_real_nat(tmp_path: Path) -> None:
    cone, symmetric, blocked = run_script(SCRIPT, "doctor", tmp_path).splitlines()
    assert "cone NAT" in cone
    assert "symmetric NAT" in symmetric
    assert "blocks UDP" in blocked


@pytest.mark.namespace
@pytest.mark.needs("nat-routers", "servers")
def test_relay_only_player_sends_packets_only_to_the_relay_and_announces_no_address(
    tmp_path: Path,
) -> None:
    run_script(SCRIPT, "hidden", tmp_path)


@pytest.mark.process
@pytest.mark.parametrize(
    ("version", "options", "refusal"),
    [
        (NEWEST_RULES + 1, (), "update BitCraps"),
        (NEWEST_RULES, ("--no-internet",), "would reveal your IP address"),
    ],
)
def test_relay_only_player_never_dials_the_address_in_an_invite(
    tmp_path: Path, version: int, options: tuple[str, ...], refusal: str
) -> None:
    with socket.create_server(("127.0.0.1", 0)) as host:
        invite = Invite(
            bytes(16), KEYS[0].identity.public_key, bytes(16),
            (f"127.0.0.1:{host.getsockname()[1]}",),
            relays=("wss://127.0.0.1:9",), rendezvous=bytes(16),
        )  # fmt: skip
        text = format_invite(invite).replace(INVITE_PREFIX, f"bitcraps{version}:")
        data = new_data_dir(tmp_path / "ben")
        assert refusal in run("join", text, "--data", data, "--relay-only", *options).stderr
        host.setblocking(False)
        with pytest.raises(BlockingIOError):
            host.accept()[0].close()
