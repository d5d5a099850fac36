"""`bitcraps doctor`: each thing that can be wrong with a computer's ways to others, and the way out."""

import json
import socket
import subprocess
from pathlib import Path

import pytest

from node.network.diagnostics import DiagnosticResult, run_diagnostics
from node.storage.config import Config
from tests.namespaces import own_network
from tests.node.processes import command, once
from transport.base import Address


async def found(listen: Address) -> dict[str, DiagnosticResult]:
    config = Config(nickname="anna", listen=listen)
    return {ability.what: ability async for ability in run_diagnostics(config, 0, None)}


@pytest.mark.parametrize(
    ("kind", "what"), [(socket.SOCK_STREAM, "TCP"), (socket.SOCK_DGRAM, "UDP")]
)
async def test_a_port_that_another_program_has_is_named(kind: socket.SocketKind, what: str) -> None:
    with socket.socket(socket.AF_INET, kind) as other:
        other.bind(("127.0.0.1", 0))
        if kind == socket.SOCK_STREAM:
            other.listen()
        address = Address(*other.getsockname())
        ability = (await found(address))[what]
    assert not ability.works
    assert str(address) in ability.told
    assert (await found(address))[what].works


def test_a_node_that_listens_to_its_computer_alone_is_told_how_to_be_reached(
    tmp_path: Path,
) -> None:
    once("init", "--data", tmp_path / "a", "--nickname", "anna", "--listen", "127.0.0.1:0")
    output, _ = once("doctor", "--data", tmp_path / "a", code=1)
    assert "no   This node listens to this computer alone" in output
    assert '"0.0.0.0:0"` in bitcraps.toml' in output


@own_network
def test_a_computer_without_a_network_is_told_so(tmp_path: Path) -> None:
    words = ["unshare", "-rn", *command("doctor", "--json", "--data", tmp_path)]
    done = subprocess.run(words, check=False, capture_output=True, text=True)
    assert done.returncode == 1, done.stderr
    told = {one["what"]: one for one in map(json.loads, done.stdout.splitlines())}
    assert told["network"]["told"] == "this computer is in no network"
    assert [told[way]["works"] for way in ("TCP", "network", "Bluetooth")] == [True, False, False]
