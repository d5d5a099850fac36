"""The settings of a *public address*: the https name at which a reverse proxy serves a table."""

import ipaddress
import re
from contextlib import suppress
from typing import TypeAlias

import msgspec

URL_CHARS_MAX = 270
"""Enough for the longest DNS name with a port."""
_URL = re.compile(r"(?:https://)?([a-z0-9_-]{1,63}(?:\.[a-z0-9_-]{1,63})*)(?::([0-9]{1,5}))?/?")

IpNetwork: TypeAlias = ipaddress.IPv4Network | ipaddress.IPv6Network


class PublicOptions(msgspec.Struct, frozen=True):
    """What the command line says about the public address.

    Attributes:
        url: A result of `parse_public_url`, or "" to use the one that is stored for the group.
        proxies: The addresses from which the proxy connects, besides loopback.
    """

    url: str = ""
    proxies: tuple[IpNetwork, ...] = ()


NOT_PUBLIC = PublicOptions()


def parse_public_url(text: str) -> str:
    """Return `https://NAME[:PORT]` as a browser writes it in an Origin header.

    `text` may leave out `https://`.

    Raises:
        ValueError: `text` has another form. A path is refused because the browser would share the
            guests' keys with all other pages of that name.
    """
    if len(text) <= URL_CHARS_MAX and (match := _URL.fullmatch(text.strip().lower())):
        name, port = match[1], int(match[2] or 443)
        if 0 < port <= 65_535:
            return f"https://{name}:{port}".removesuffix(":443")
    raise ValueError(
        f"the public address must be https://NAME or https://NAME:PORT, not {text[:80]!r}"
    )


def parse_proxy(text: str) -> IpNetwork:
    """Parse an IP address or a network. Raises `ValueError`, also for the whole internet."""
    with suppress(ValueError):
        if (network := ipaddress.ip_network(text, strict=False)).prefixlen:
            return network
    raise ValueError(f"{text[:80]!r} is not the proxy's IP address or network, such as 172.17.0.1")
