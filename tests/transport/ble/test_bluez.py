"""The tests of `bluez_contract.py`, with fake daemons."""

import pytest

pytest.importorskip("dbus_fast", reason="BlueZ exists only on Linux")

from tests.transport.ble import bluez_contract, virtual_radio
from tests.transport.ble.bluez_contract import *  # noqa: F403  (the tests)
from tests.transport.ble.virtual_radio import Computers

pytestmark = [pytest.mark.extended, pytest.mark.needs("dbus-daemon")]


@pytest.fixture
def computers(monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest) -> Computers:
    """Fake daemons, on which only a signal can restart an advertisement in time."""
    monkeypatch.setattr("transport.ble.adapter.SCAN_SECONDS", 0.5)
    if request.function is bluez_contract.test_link_survives_when_both_computers_dial_at_once:
        monkeypatch.setattr("transport.ble.adapter.CONNECT_TIMEOUT_SECONDS", 3)  # It has to expire.
    monkeypatch.setattr("transport.ble.bluez.RETRY_SECONDS", 1000)
    return virtual_radio.computers
