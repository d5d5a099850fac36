"""Build the URLs with which phones and computers join a group (PROTOCOL 15.2).

A group's *site* is a static https website that serves the page for guests.
"""

from urllib.parse import urlencode

from consensus.encoding import digest
from node.storage.internet import InternetSettings

API_VERSION = "v1"
"""The version of the web API. A site has one folder for each version."""
NO_SITE = (
    "Friends in other homes must run BitCraps and paste your link into Join. For their phones to "
    "open it, see “Let phones join from anywhere” in the documentation."
)


def guest_secret(rendezvous_secret: bytes) -> bytes:
    """Return the secret of a group's guest links. It does not reveal the rendezvous secret."""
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

    A phone opens the URL and presents `invite`, the invite secret. A player at a computer pastes
    the URL, and that node uses `table_invite`. Each is a parameter in the fragment, which a browser
    never sends, and is omitted if empty. Readers ignore the parameters that they do not know.
    """
    parameters = {"invite": invite, "table": table_invite}
    fragment = "&".join(f"{name}={value}" for name, value in parameters.items() if value)
    return f"http://{address}/#{fragment}".removesuffix("#")


def internet_notice(internet: InternetSettings | None, *, is_host: bool) -> str:
    """Return a notice that names the servers used for internet play, or "" without any.

    If the group has no website for guests, the notice for a host also says that remote phones
    cannot join.
    """
    if internet is None:
        return ""
    return f"{internet.notice} {NO_SITE}" if is_host and not internet.site else internet.notice
