"""What a node says about a computer's Bluetooth adapter."""

from pathlib import Path

import pytest

from node.lifecycle.node import NodeOptions
from node.network.adapter import bluetooth_notice
from tests.node.group.groups import party
from transport.ble.gatt import CONNECTIONS_MAX
from transport.features import HAS_BLUEZ

pytestmark = pytest.mark.extended

ROOT = Path(__file__).parents[3]


@pytest.mark.skipif(not HAS_BLUEZ, reason="on other systems this would use the real adapter")
@pytest.mark.parametrize("is_linux", [True, False])
async def test_host_that_cannot_accept_connections_is_told_to_let_linux_host(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, is_linux: bool
) -> None:
    monkeypatch.setenv("DBUS_SYSTEM_BUS_ADDRESS", f"unix:path={tmp_path / 'missing'}")
    monkeypatch.setattr("node.network.adapter.HAS_BLUEZ", is_linux)
    async with party(tmp_path) as group:
        anna = await group.player("anna", options=NodeOptions(bluetooth=True))
        await anna.host()
        assert ("unless a Linux computer hosts" in (await anna.lobby()).warning) != is_linux


@pytest.mark.parametrize("document", ["README.md", "docs/how-to/connect-players.md"])
def test_documents_give_the_same_limit_as_the_app(document: str) -> None:
    limit = f"Linux computer can carry {CONNECTIONS_MAX} others"
    assert limit in bluetooth_notice()
    assert limit in " ".join((ROOT / document).read_text("utf-8").split())
