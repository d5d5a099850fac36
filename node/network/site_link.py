"""The https link that invites phones and computers to a group with a site (PROTOCOL 15.2)."""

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
    """Return the link to the node with this identity key, or just `invite` if there is no site.

    Everything but the site is in the fragment, which a browser never sends. A phone presents
    the invite's `secret`, and a computer uses only `invite`.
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
    """Return the URL of the guest server at `address`, with the values that are not empty.

    A phone opens the link and presents `invite`, the secret. A computer's player pastes it, and the
    node uses `table_invite`. Both are URL parameters in the fragment, which a browser never sends.
    Readers ignore the parameters that they do not know.
    """
    parameters = {"invite": invite, "table": table_invite}
    fragment = "&".join(f"{name}={value}" for name, value in parameters.items() if value)
    return f"http://{address}/#{fragment}".removesuffix("#")


def internet_notice(internet: InternetSettings | None, *, is_host: bool) -> str:
    """Return the sentences that name a table's servers. A host also learns of a missing site."""
    if internet is None:
        return ""
    return f"{internet.notice} {NO_SITE}" if is_host and not internet.site else internet.notice
