"""The https link that invites phones and computers to a table with a static site (PROTOCOL 15)."""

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


def site_link(internet: InternetSettings | None, identity: bytes, invite: str = "") -> str:
    """Return the link to the node with this identity key, or just `invite` if there is no site.

    Everything but the site is in the fragment, which a browser never sends. A phone ignores
    `invite`, and a computer uses nothing else.
    """
    if internet is None or not internet.site:
        return invite
    fields = {
        "node": identity.hex(),
        "secret": guest_secret(internet.secret).hex(),
        "relay": internet.relays,
        "table": [invite] if invite else [],
    }
    fragment = urlencode(fields, doseq=True, safe=":/")
    return f"{internet.site.rstrip('/')}/{API_VERSION}/#{fragment}"


def internet_notice(internet: InternetSettings | None, *, is_host: bool) -> str:
    """Return the sentences that name a table's servers. A host also learns of a missing site."""
    if internet is None:
        return ""
    return f"{internet.notice} {NO_SITE}" if is_host and not internet.site else internet.notice
