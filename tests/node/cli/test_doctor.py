"""`bitcraps doctor` reports connectivity problems and how to fix them."""

import json
import socket
import subprocess
from pathlib import Path

import pytest

from node.network.diagnostics import DiagnosticResult, run_diagnostics
from node.storage.config import Config
from tests.harness.ports import free_address
from tests.node.processes import command, run_checked
from transport.base import Address


async def diagnostics_for(listen: Address) -> dict[str, DiagnosticResult]:
    config = Config(nickname="anna", listen=listen)
    return {check.name: check async for check in run_diagnostics(config, 0, None)}


@pytest.mark.parametrize(
    ("kind", "check_name"), [(socket.SOCK_STREAM, "TCP"), (socket.SOCK_DGRAM, "UDP")]
)
@pytest.mark.real_os("another program has a real socket")
async def test_port_used_by_another_program_is_reported_with_its_address(
    kind: socket.SocketKind, check_name: str
) -> None:
    with socket.socket(socket.AF_INET, kind) as other:
        other.bind(free_address())
        if kind == socket.SOCK_STREAM:
            other.listen()
        address = Address(*other.getsockname())
        check = (await diagnostics_for(address))[check_name]
    assert not check.works
    assert str(address) in check.message
    assert (await diagnostics_for(address))[check_name].works


@pytest.mark.process
def test_loopback_only_node_is_advised_to_change_its_listen_address(
    tmp_path: Path,
) -> None:
    run_checked("init", "--data", tmp_path / "a", "--nickname", "anna", "--listen", "127.0.0.1:0")
    output, _ = run_checked("doctor", "--data", tmp_path / "a", code=1)
    assert "no   This node listens on loopback only" in output
    assert '"0.0.0.0:0"` in bitcraps.toml' in " ".join(output.split())


@pytest.mark.namespace
@pytest.mark.needs("namespaces")
def test_machine_without_a_network_is_reported(tmp_path: Path) -> None:
    argv = ["unshare", "-rn", *command("doctor", "--json", "--data", tmp_path)]
    result = subprocess.run(argv, check=False, capture_output=True, text=True)
    assert result.returncode == 1, result.stderr
    checks = {check["name"]: check for check in map(json.loads, result.stdout.splitlines())}
    assert checks["network"]["message"] == "this computer is not connected to a network"
    assert [checks[name]["works"] for name in ("TCP", "network", "Bluetooth")] == [
        True,
        False,
        False,
    ]
