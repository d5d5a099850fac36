"""Settings for internet play: the servers through which a group's nodes meet (PROTOCOL 14.6).

`InternetOptions` is what a player has asked for, and `InternetSettings` is what a table uses. Each
table stores its settings, and the group's next table inherits them. A table without settings
contacts no server.
"""

import os
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated
from urllib.parse import urlsplit

import msgspec

from consensus.encoding import Record, encode
from node.errors import OperatorError
from node.replica.genesis import SECRET_BYTES, Bytes16
from node.storage import release_site
from node.storage.files import read_if_present, read_record, write_atomic
from node.texts import Text, Wording
from transport.base import Address, parse_address
from transport.broker.session import BROKERS_MAX, BrokerUrl, parse_broker_url

PUBLIC_RELAYS = {
    "wss://broker.hivemq.com:8884/mqtt": "HiveMQ",
    "wss://test.mosquitto.org:8081/mqtt": "the Eclipse Mosquitto project",
    "wss://broker.emqx.io:8084/mqtt": "EMQ",  # It is one of the `SLOW_BROKERS`.
}
PUBLIC_STUN_SERVERS = {
    "stun.cloudflare.com:3478": "Cloudflare",
    "stun.l.google.com:19302": "Google",
}
"""The built-in STUN servers, each with the name of the company that runs it.

These servers are open to anyone, and come with no guarantee of service.
"""
NO_PUBLIC_SERVERS_VARIABLE = "BITCRAPS_NO_PUBLIC_SERVERS"
"""If this environment variable is set, no built-in relay, STUN server or site is used.

The tests set it.
"""
SERVERS_MAX = BROKERS_MAX
"""Maximum number of relays, and also of STUN servers. An invite names them all, and must fit into a
QR code.
"""
SERVER_CHARS_MAX = 128
SETTINGS_BYTES_MAX = 4 << 10
_TAG = "internet-settings"
_VISIBLE_ASCII = re.compile(r"[!-~]+")

Servers = Annotated[
    tuple[Annotated[str, msgspec.Meta(max_length=SERVER_CHARS_MAX)], ...],
    msgspec.Meta(max_length=SERVERS_MAX),
]


class InternetSettings(Record, frozen=True):
    """How the nodes of a group meet over the internet.

    Attributes:
        relays: The URLs of the MQTT brokers, in order of preference. They may contain passwords.
        stun: The STUN servers, as `HOST:PORT`.
        site: The https address of the guest page, or "".
        secret: The group's rendezvous secret, from which its topic and its keys are derived.
        relay_only: 1 if this node hides its IP address from the other members. In a stored copy,
            it counts only until `node.storage.relay_only` has the choice for the group.
    """

    relays: Servers
    stun: Servers
    site: str
    secret: Bytes16
    relay_only: Annotated[int, msgspec.Meta(ge=0, le=1)] = 0

    @property
    def brokers(self) -> tuple[BrokerUrl, ...]:
        """The parsed `relays`."""
        return tuple(map(parse_broker_url, self.relays))

    @property
    def stun_servers(self) -> tuple[Address, ...]:
        """The STUN servers that this node may contact."""
        return () if self.relay_only else tuple(map(parse_address, self.stun))

    @property
    def notice(self) -> Text:
        """The sentences that tell a player which servers their computer contacts."""
        operators = PUBLIC_RELAYS | PUBLIC_STUN_SERVERS
        servers = [
            *zip(self.relays, (url.host for url in self.brokers), strict=True),
            *zip(self.stun, (address.host for address in self.stun_servers), strict=False),
        ]
        names: dict[str, str | Text] = {host: host for _, host in servers}
        for text, host in servers:
            if text in operators:
                names[host] = Text("internet_server", {"host": host, "operator": operators[text]})
        return Text("internet_notice", {"servers": tuple(names.values())})


class InternetOptions(msgspec.Struct, frozen=True, kw_only=True):
    """A player's options for internet play, from the command line or the configuration file.

    A field that is None or empty has not been set.
    """

    enabled: bool | None = msgspec.field(default=None, name="internet")
    relays: tuple[str, ...] = ()
    stun: tuple[str, ...] = ()
    site: str = ""
    relay_only: bool | None = None

    def over(self, saved: InternetOptions) -> InternetOptions:
        """Return these command-line options, with those of `saved` wherever they are unset."""
        enabled = bool(self.relays or self.relay_only) or saved.enabled
        return InternetOptions(
            enabled=enabled if self.enabled is None else self.enabled,
            relays=self.relays or saved.relays,
            stun=self.stun or saved.stun,
            site=self.site or saved.site,
            relay_only=saved.relay_only if self.relay_only is None else self.relay_only,
        )

    def validated(self) -> InternetOptions:
        """Return the options without repeated servers. Raises `OperatorError` if one is invalid."""
        relays, stun = tuple(dict.fromkeys(self.relays)), tuple(dict.fromkeys(self.stun))
        if problem := validate_servers(relays, stun):
            raise OperatorError(problem)
        if self.site and not _is_site(self.site):
            raise OperatorError(
                f"site {self.site[:80]!r} must be an https address of at most {SERVER_CHARS_MAX} "
                "characters, without `@`, `?` or `#`"
            )
        return msgspec.structs.replace(self, relays=relays, stun=stun)


NO_OPTIONS = InternetOptions()


def validate_servers(relays: Sequence[str], stun: Sequence[str]) -> str | None:
    """Return an error message for the first invalid relay or STUN server, or None."""
    for kind, texts, parse in (
        ("relay", relays, parse_broker_url),
        ("STUN server", stun, parse_address),
    ):
        if len(texts) > SERVERS_MAX:
            return f"{len(texts)} {kind}s; the limit is {SERVERS_MAX}"
        for text in texts:
            if len(text) > SERVER_CHARS_MAX:
                return f"a {kind} has {len(text)} characters; the limit is {SERVER_CHARS_MAX}"
            if not _VISIBLE_ASCII.fullmatch(text):
                return f"a {kind} must be written in ASCII, without spaces"
            try:
                parse(text)
            except ValueError as error:
                return f"invalid {kind}: {error}"
    return None


def _is_site(text: str) -> bool:
    if len(text) > SERVER_CHARS_MAX or not _VISIBLE_ASCII.fullmatch(text) or {*"@?#"} & {*text}:
        return False
    try:
        parts = urlsplit(text)
        return parts.scheme == "https" and bool(parts.hostname) and parts.port != 0
    except ValueError:
        return False


def built_in_site() -> str:
    """Return the site of a player who has set none. It is "" except in a release's files."""
    is_usable = release_site.SITE and not os.environ.get(NO_PUBLIC_SERVERS_VARIABLE)
    return release_site.SITE if is_usable else ""


def choose_internet(
    options: InternetOptions,
    saved: InternetOptions,
    known: InternetSettings | None = None,
    *,
    is_new_table: bool = False,
) -> InternetSettings | None:
    """Return a table's settings for internet play, or None if it must contact no server.

    Args:
        options: The command line, which overrides everything else. Naming a relay or asking for
            `relay_only` there turns internet play on.
        saved: The configuration file. Its servers replace the built-in ones. They do not replace
            those in `known`, because the other members connect there. It can turn internet play off
            for any table.
        known: The settings from the invite, from this table, or from the group's last table.
        is_new_table: True if this node is creating the table. Only then can `saved` turn internet
            play on, because joining nodes need the table's shared secret, which comes in the
            invite.

    Raises:
        OperatorError: Internet play is on, but there is no relay; or it is turned off for a player
            who wants to hide their address.
    """
    enabled = options.over(saved).enabled
    is_hidden = known is not None and not is_new_table and (saved.relay_only or known.relay_only)
    if enabled is False and (is_hidden if options.relay_only is None else options.relay_only):
        raise OperatorError(
            "playing without a relay would reveal your IP address",
            hint="use --internet, or use --direct instead of --relay-only",
        )
    is_asked_for = enabled if is_new_table else options.over(NO_OPTIONS).enabled
    if enabled is False or not (known or is_asked_for):
        return None
    if known is None:
        has_public = not os.environ.get(NO_PUBLIC_SERVERS_VARIABLE)
        known = InternetSettings(
            saved.relays or tuple(PUBLIC_RELAYS if has_public else ()),
            saved.stun or tuple(PUBLIC_STUN_SERVERS if has_public else ()),
            "",
            os.urandom(SECRET_BYTES),
        )
    # A group can have stored the built-in relays in another order.
    is_built_in = not saved.relays and set(known.relays) == set(PUBLIC_RELAYS)
    if not (relays := options.relays or (tuple(PUBLIC_RELAYS) if is_built_in else known.relays)):
        raise OperatorError(
            f"{NO_PUBLIC_SERVERS_VARIABLE} turns the built-in relays off: set `relays` in "
            "bitcraps.toml",
            hint="or name one with --relay",
        )
    relay_only = saved.relay_only or known.relay_only
    return InternetSettings(
        relays,
        options.stun or known.stun,
        options.site or saved.site or known.site or built_in_site(),
        known.secret,
        int(relay_only if options.relay_only is None else options.relay_only),
    )


def public_hosts(configured: Sequence[str], internet: InternetSettings | None) -> Sequence[str]:
    """Return the hosts to announce to peers: `configured`, or 0.0.0.0 in relay-only mode."""
    return ("0.0.0.0",) if internet is not None and internet.relay_only else configured  # noqa: S104


def read_internet(path: Path) -> InternetSettings | None:
    """Return a table's stored settings, or None if it has none.

    Raises:
        OperatorError: The file is unreadable or damaged.
    """
    try:
        if read_if_present(path, 1) is None:
            return None
    except OperatorError as error:
        raise OperatorError(
            f"it is unknown whether you hid your IP address at a table ({error}): to play without "
            f"that table, rename the folder {path.parent}"
        ) from None
    try:
        settings = read_record(path, _TAG, SETTINGS_BYTES_MAX, InternetSettings)
        InternetOptions(relays=settings.relays, stun=settings.stun, site=settings.site).validated()
    except OperatorError as error:
        raise OperatorError(
            f"the internet settings cannot be used ({error}): delete {path}, then join with a "
            "new invite"
        ) from None
    return settings


def write_internet(path: Path, settings: InternetSettings) -> None:
    """Store a table's settings atomically. Raises `OperatorError`."""
    write_atomic(path, _TAG, encode(settings), replace=True)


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
