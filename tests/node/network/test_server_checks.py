"""`doctor` for internet play, and the how-to's private relay, against real servers."""

import json
from pathlib import Path

import pytest

from node.network.server_checks import check_servers, describe_nat
from tests.harness.ports import free_address
from tests.harness.servers import Authority, Server
from tests.node.processes import new_data_dir, run, usage_error
from tests.servers import private_relay
from transport.base import parse_address
from transport.broker.session import parse_broker_url
from transport.udp.stun import Binding


@pytest.mark.parametrize(
    ("answers", "expected"),
    [
        ({}, "blocks UDP"),
        ({"11.0.0.1:3478": "127.0.0.1:7"}, "no NAT"),
        ({"11.0.0.1:3478": "192.0.2.9:7", "11.0.0.2:3478": "192.0.2.9:7"}, "cone NAT"),
        ({"11.0.0.1:3478": "192.0.2.9:7", "11.0.0.2:3478": "192.0.2.9:8"}, "symmetric NAT"),
        ({"11.0.0.1:3478": "192.0.2.9:7", "11.0.0.1:3479": "192.0.2.9:7"}, "unknown kind"),
        ({"11.0.0.1:3478": "192.0.2.9:7"}, "unknown kind"),
    ],
)
def test_kind_of_nat_follows_from_the_mapped_addresses(
    answers: dict[str, str], expected: str
) -> None:
    bindings = [Binding(*map(parse_address, pair)) for pair in answers.items()]
    assert expected in describe_nat(bindings).message


async def test_each_broker_passes_the_relay_check(each_broker: Server) -> None:
    (result,) = await check_servers([parse_broker_url(each_broker.url)], [])
    assert result.works, result.message


async def test_private_relay_of_the_how_to_accepts_only_its_password(authority: Authority) -> None:
    with private_relay(authority, "sesame") as server:
        urls = server.url, server.url.replace("sesame", "guess"), f"wss://{server.address}"
        results = await check_servers([parse_broker_url(url) for url in urls], [])
    assert [result.works for result in results] == [True, False, False]
    assert all("refused the user name or password" in result.message for result in results[1:])
    assert "sesame" not in str(results)


@pytest.mark.process
def test_doctor_tests_the_configured_servers_only_if_internet_play_is_asked_for(
    tmp_path: Path, mosquitto: Server, coturn: Server
) -> None:
    data = new_data_dir(tmp_path / "anna")
    relays = [f"wss://{free_address()}", mosquitto.url]
    with (data / "bitcraps.toml").open("a") as config:
        config.write(f"relays = {json.dumps(relays)}\nstun = {json.dumps([coturn.url])}\n")

    def server_checks(*options: str) -> tuple[int, list[tuple[str, bool]]]:
        result = run("doctor", "--json", "--data", data, *options)
        assert ("Internet play uses" in result.stderr) == bool(options)
        checks = [(c["name"], c["works"]) for c in map(json.loads, result.stdout.splitlines())]
        return result.returncode, [c for c in checks if c[0] in {"relay", "STUN", "NAT"}]

    assert server_checks()[1] == []
    assert "New client" not in mosquitto.log.read_text()
    assert server_checks("--internet") == (
        0,
        [("relay", False), ("relay", True), ("STUN", True), ("NAT", True)],
    )
    assert "add --internet" in usage_error("doctor", "--data", data, "--stun", coturn.url)
