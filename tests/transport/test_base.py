"""Addresses, as they come from invites, announcements and the command line."""

import pytest

from transport.base import HOST_CHARS_MAX, Address, parse_address


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("7000", "is not host:port"),
        ("host:\u0667", "is not host:port"),
        ("host:+7", "is not host:port"),
        ("host:000007", "is not host:port"),
        ("host:65536", "is not host:port"),
        ("[host]:7", "no IPv6 address"),
        ("[fe80::1%\u00e9]:7", "no IPv6 address"),
        ("[fe80::1%\x1b]:7", "no IPv6 address"),
        (":7", "no host name"),
        ("h" * (HOST_CHARS_MAX + 1) + ":7", "no host name"),
        ("h\u00e9:7", "no host name"),
        ("a/b:7", "no host name"),
    ],
)
def test_malformed_address_is_rejected(text: str, error: str) -> None:
    with pytest.raises(ValueError, match=error):
        parse_address(text)


@pytest.mark.parametrize(
    ("host", "is_name", "is_public"),
    [
        ("example.test", True, True),
        ("1.1.1.1", False, True),
        ("192.168.0.1", False, False),
        ("2606:4700::1", False, False),
    ],
)
def test_only_names_and_routable_ipv4_addresses_count_as_public(
    host: str, is_name: bool, is_public: bool
) -> None:
    assert (Address(host, 7).is_name, Address(host, 7).is_public) == (is_name, is_public)
