"""What a node says about a computer's Bluetooth adapter."""

from pathlib import Path

import pytest

from node.errors import OperatorError
from node.lifecycle.node import NodeOptions
from node.network.adapter import Adapter, bluetooth_notice
from node.texts import Text
from tests.english import english
from tests.node.group.groups import party
from transport.ble.gatt import CONNECTIONS_MAX
from transport.features import HAS_BLUEZ

pytestmark = [pytest.mark.extended, pytest.mark.real_os("the adapter runs in a thread")]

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
        assert (
            "unless a Linux computer hosts" in english((await anna.lobby()).warning)
        ) != is_linux


@pytest.mark.skipif(not HAS_BLUEZ, reason="on other systems this would use the real adapter")
async def test_problem_has_a_code_for_the_page_and_a_clause_for_the_terminal(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("DBUS_SYSTEM_BUS_ADDRESS", f"unix:path={tmp_path / 'missing'}")
    async with Adapter().running() as adapter:
        with pytest.raises(OperatorError, match=r"^Bluetooth is unavailable: .* bluez$") as caught:
            await adapter.check()
    assert isinstance(caught.value.wording, Text)


@pytest.mark.parametrize("document", ["README.md", "docs/how-to/connect-players.md"])
def test_documents_give_the_same_limit_as_the_app(document: str) -> None:
    limit = f"Linux computer can carry {CONNECTIONS_MAX} others"
    assert limit in english(bluetooth_notice())
    assert limit in " ".join((ROOT / document).read_text("utf-8").split())
