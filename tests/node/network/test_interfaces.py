"""The choice of addresses from what psutil reports on Windows: friendly names and no flags."""

import socket
from types import SimpleNamespace

import psutil
import pytest

from node.network.interfaces import address_group, local_addresses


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


@pytest.mark.parametrize(
    ("address", "group"),
    [
        ("192.0.2.7", "192.0.2.7"),
        ("::ffff:192.0.2.7", "192.0.2.7"),
        ("2001:DB8:0:1ff::9", "2001:db8:0:100::/56"),
        ("2001:db8:0:200::", "2001:db8:0:200::/56"),
        ("fe80::1%eth0", "fe80::/56"),
        ("relay", "relay"),
    ],
)
def test_address_group(address: str, group: str) -> None:
    assert address_group(address) == group
