"""The choice of addresses from what psutil reports on Windows: friendly names and no flags."""

import socket
from types import SimpleNamespace

import psutil
import pytest

from node.network.interfaces import local_addresses


def test_windows_interfaces_are_chosen_by_state_and_name(monkeypatch: pytest.MonkeyPatch) -> None:
    hosts = {
        "Tailscale": "198.51.100.1",
        "vEthernet (WSL)": "198.51.100.2",
        "Unplugged": "198.51.100.3",
        "Wi-Fi": "198.51.100.4",
    }
    states = {name: SimpleNamespace(flags="", isup=name != "Unplugged") for name in hosts}
    entries = {
        name: [SimpleNamespace(family=socket.AF_INET, address=host)] for name, host in hosts.items()
    }
    monkeypatch.setattr(psutil, "net_if_stats", lambda: states)
    monkeypatch.setattr(psutil, "net_if_addrs", lambda: entries)
    assert [address.interface for address in local_addresses()] == ["Wi-Fi", "Tailscale"]
