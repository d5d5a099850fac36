"""Build the URLs with which phones and computers join a group (PROTOCOL 15.2).

A group's *site* is a static https website that serves the page for guests.
"""

from urllib.parse import urlencode

from consensus.encoding import digest
from node.storage.internet import InternetSettings
from node.texts import Text, Wording

API_VERSION = "v1"
"""The version of the web API. The static website for guests has one folder for each version."""


def guest_secret(rendezvous_secret: bytes) -> bytes:
    """Derive the secret with which browser guests connect to a group's nodes through its relays.

    It is a hash of the rendezvous secret that the nodes share, and does not reveal that secret.
    """
    return digest("guest-link", rendezvous_secret)[:16]


def site_link(
    internet: InternetSettings | None, identity: bytes, secret: bytes, invite: str = ""
) -> str:
    """Return the URL on the group's guest website that leads to the node with this identity key.

    `secret` is the invite secret, which a phone presents. `invite` is the invite text, which a
    computer uses. Both are in the URL's fragment, which a browser never sends. If the group has no
    website, the result is just `invite`.
    """
    if internet is None or not internet.site:
        return invite
    fields = {
        "node": identity.hex(),
        "secret": guest_secret(internet.secret).hex(),
        "relay": internet.relays,
        "invite": secret.hex(),
        "table": [invite] if invite else [],
    }
    fragment = urlencode(fields, doseq=True, safe=":/")
    return f"{internet.site.rstrip('/')}/{API_VERSION}/#{fragment}"


def guest_link(address: str, invite: str, table_invite: str = "") -> str:
    """Return the URL with which players join through the guest server at `address`.

    `address` is `host:port`, or a public address with its `https://`.
    `invite` is the secret that a phone presents to the server after it opens the URL.
    `table_invite` is the invite that another computer's node uses when its player pastes the URL.

    Both are parameters in the URL's fragment, which a browser never sends. An empty one is omitted.
    Code that parses the URL ignores unknown parameters.
    """
    parameters = {"invite": invite, "table": table_invite}
    fragment = "&".join(f"{name}={value}" for name, value in parameters.items() if value)
    origin = address if address.startswith("https://") else f"http://{address}"
    return f"{origin}/#{fragment}".removesuffix("#")


def internet_notice(internet: InternetSettings | None, *, is_host: bool) -> Wording:
    """Return a notice that names the servers used for internet play, or "" without any.

    If the group has no website for guests, the notice for a host also says that remote phones
    cannot join.
    """
    if internet is None:
        return ""
    if is_host and not internet.site:
        return Text("internet_without_site", {"notice": internet.notice})
    return internet.notice
