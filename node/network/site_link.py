"""Build the URL that leads to a node through its group's site (PROTOCOL 15.2).

A group's *site* is a static https website that serves the page for guests.
"""

from urllib.parse import urlencode

from consensus.encoding import digest
from node.storage.internet import InternetSettings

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
