"""The choice of addresses from what psutil reports on Windows: friendly names and no flags."""

import socket
from types import SimpleNamespace

import psutil
import pytest

from node.network import interfaces
from node.network.interfaces import address_group, local_addresses, local_networks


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
    ("name", "hardware"),
    [
        ("NordLynx", None),
        ("My office", None),
        ("Ethernet 2", "00-05-9A-3C-7A-00"),
        ("LAN-Verbindung", "00-FF-11-22-33-44"),
        ("CloudflareWARP", "02-00-00-00-00-02"),
    ],
)
def test_windows_prefers_the_wifi_to_a_vpn_with_the_default_route(
    monkeypatch: pytest.MonkeyPatch, name: str, hardware: str | None
) -> None:
    def entries(host: str, hardware: str | None) -> list[SimpleNamespace]:
        addresses = {socket.AF_INET: host, psutil.AF_LINK: hardware}
        return [
            SimpleNamespace(family=key, address=text) for key, text in addresses.items() if text
        ]

    listed = {name: entries("10.5.0.2", hardware), "WLAN": entries("10.0.0.7", "02-00-00-00-00-01")}
    states = dict.fromkeys(listed, SimpleNamespace(flags="", isup=True))
    monkeypatch.setattr(psutil, "net_if_stats", lambda: states)
    monkeypatch.setattr(psutil, "net_if_addrs", lambda: listed)
    monkeypatch.setattr(interfaces, "local_address_for", lambda *_: "10.5.0.2")
    assert list(local_networks()) == ["WLAN", name]
    assert [address.is_tunnel for address in local_addresses()] == [False, True]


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
