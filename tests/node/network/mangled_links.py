"""What mail programs and messengers do to a link. The node and the page must undo all of it."""

import html
import quopri
import textwrap
from collections.abc import Callable
from urllib.parse import quote

from node.network.invite import Invite, format_invite, guest_link
from node.network.site_link import site_link
from node.storage.internet import InternetSettings
from tests.transport.links import A

SITE = InternetSettings(
    ("wss://anna:a&b+c=%40@relay.example/mqtt", "wss://other.example"), (), "https://site.example",
    bytes(range(16)),
)  # fmt: skip
INVITE = Invite(bytes(16), A.identity.public_key, bytes(range(0x80, 0x90)), ("192.0.2.1:7",))
WIFI_LINK = guest_link("192.0.2.1:7777", INVITE.secret.hex(), format_invite(INVITE))
SITE_LINK = site_link(SITE, INVITE.host, INVITE.secret, format_invite(INVITE))
PHONE_LINKS = (
    guest_link("192.0.2.1:7777", INVITE.secret.hex()),
    site_link(SITE, INVITE.host, INVITE.secret),
)


def wrapped(link: str, separator: str, width: int = 39) -> str:
    """Insert `separator` after each `width` characters, but not inside a percent-encoded byte."""
    lines = [""]
    for character in link:
        if len(lines[-1]) >= width and "%" not in lines[-1][-2:]:
            lines.append("")
        lines[-1] += character
    return separator.join(lines)


def quoted_printable(text: str) -> str:
    return quopri.encodestring(text.encode()).decode().replace("\n", "\r\n")


def encoded_fragment(link: str) -> str:
    address, _, fragment = link.partition("#")
    return f"{address}#{quote(fragment, safe='')}"


CASES: dict[str, Callable[[str], str]] = {
    "unchanged": lambda link: link,
    "soft line breaks": lambda link: wrapped(link, "=\r\n"),
    "soft line breaks in a one-line field": lambda link: wrapped(link, "= "),
    "soft line breaks without the line ends": lambda link: wrapped(link, "=", 31),
    "quoted-printable": quoted_printable,
    "quoted-printable with curly quotes": lambda link: quoted_printable(f"\u201c{link}\u201d"),
    "quoted-printable with an invisible space": lambda link: wrapped(link, "=E2=80=8B"),
    "curly quotes around": lambda link: f"\u201c{link}\u201d",
    "curly quotes inside": lambda link: wrapped(link, "\u201d\n\u201c"),
    "straight quotes": lambda link: f'"{link}"',
    "angle brackets": lambda link: f"<{link}>",
    "line wraps": lambda link: wrapped(link, "\r\n"),
    "quoted reply": lambda link: textwrap.indent(wrapped(link, "\n"), "> > "),
    "quoted reply in a one-line field": lambda link: wrapped(link, " > "),
    "punctuation": lambda link: f"({link}).",
    "invisible characters": lambda link: wrapped(link, "\u200b\u00ad\u2060\u00a0") + "\ufeff",
    "encoded #": lambda link: link.replace("#", "%23"),
    "encoded =": lambda link: link.replace("=", "%3D"),
    "encoded fragment": encoded_fragment,
    "fragment encoded twice": lambda link: encoded_fragment(encoded_fragment(link)),
    "HTML": html.escape,
    "tracking query": lambda link: link.replace("#", "?fbclid=IwAR0#"),
    "tracking parameter": lambda link: f"{link}&utm_source=mail",
    "tracking query at the end": lambda link: f"{link}?utm_source=mail",
    "surrounding text": lambda link: f"Join us at 8: {link} and be 100% on time",
}
"""A phone opens the text from `http` on, and a computer gets all of it."""
WRAPPERS: dict[str, Callable[[str], str]] = {
    "safe link": lambda link: f"https://safe.example/?url={quote(link, safe='')}&data=05%7C02",
    "safe link in a safe link": lambda link: WRAPPERS["safe link"](WRAPPERS["safe link"](link)),
    "safe link in quoted-printable": lambda link: quoted_printable(WRAPPERS["safe link"](link)),
    "safe link with stars": lambda link: f"https://safe.example/__{link.replace('#', '*')}__;Iw!!",
}
"""Only for computers. A phone is redirected to the original link."""
