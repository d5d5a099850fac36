"""The lobby as the web UI shows it to the host, to the other computers and to phones."""

from functools import lru_cache

import msgspec
from msgspec.structs import replace

from consensus.protocol.validators import faults_tolerated
from node.game.params import JoinRule, decode_params
from node.game.registry import presentation_of, valid_rules
from node.game.rules import GameRules
from node.group.open_group import OpenGroup
from node.network.adapter import hosting_warning
from node.network.interfaces import local_networks
from node.network.invite import guest_link
from node.qr import qr_rows
from node.replica.genesis import lobby_id_of
from node.replica.names import TABLE_MARK
from node.settings.new_table import table_summary
from node.storage.internet import internet_notice
from node.texts import Text, Wording
from node.views.crowd import RAIL_PLAYERS
from node.views.lobby import (
    AddressView,
    Agreement,
    JoinRequestView,
    LobbyPlayer,
    LobbyView,
    PhoneStart,
)

NO_PHONES = Text("phones_not_allowed")
NO_GUEST_SERVER = Text("phones_not_served")


class LobbyState(msgspec.Struct, frozen=True, kw_only=True):
    """Everything that the web UI needs to draw a lobby for one viewer.

    Attributes:
        table: The table's name.
        group: The group id in hexadecimal. A guest has one key for each group.
        chain: The id for which a guest signs a join request while this lobby is open.
        host: The host's name.
        is_table: Whether the host's computer is the table. It is then in `players`, but no player.
        you: On a computer, the viewer's nickname.
        is_host: Whether the viewer is the host. Only the host gets `link`, `address`, `qr` and
            `requests`.
        terms: The table's main rules, as short labels.
        hands: The length of the match, or 0 in other games.
        hall: Whether more than 64 phones may join.
        game: The name of the game or of its variant, which selects the help that the page shows.
        players: The host and then the others, in order of arrival, which gives their colors. A
            phone gets only the first `RAIL_PLAYERS`.
        count: The length of the whole list of `players`.
        computers: How many computers would start the game. Start may leave out a listed one.
        tolerated: How many of those may go offline without pausing the game.
        agreement: On a computer, what Start or Ready would agree to, and the missing players.
        removed_names: On a computer, the names on its player's removed list.
        link: The link for phones and computers, or only the invite if phones cannot join.
        address: The guest server's `host:port` or public address, or "" if phones cannot join or
            use the site. With a public address, `link` is only for phones.
        networks: The host's address on each interface. Any of them can become that of `address`.
        qr: The QR code for phones as rows of "0" and "1", without a margin.
        has_network: False if the host has no IP network, so that its link cannot be sent.
        bluetooth: Whether computers in the host's Bluetooth range can join.
        requests: The uninvited players who wait for the host's approval.
        addresses: For the host, the addresses that phones share, or that it keeps out.
        asks_for_hall: For the host, whether to ask if more than 64 phones may join.
        notice: The lobby's warning, or why phones cannot join; otherwise "".
        internet_notice: On a computer, which servers internet play uses, or "" if it is off.
        phone_start: Which phone can start the game. None unless the host could allow that.
    """

    table: str
    group: str
    chain: str
    host: str
    is_table: bool = False
    you: str = ""
    is_host: bool = False
    terms: tuple[Wording, ...]
    hands: int = 0
    hall: bool = False
    game: str = ""
    players: tuple[LobbyPlayer, ...]
    count: int
    computers: int
    tolerated: int
    agreement: Agreement = msgspec.field(default_factory=Agreement)
    removed_names: tuple[str, ...] = ()
    link: str = ""
    address: str = ""
    networks: dict[str, str] = msgspec.field(default_factory=dict)
    qr: tuple[str, ...] = ()
    has_network: bool = True
    bluetooth: bool = False
    requests: tuple[JoinRequestView, ...] = ()
    addresses: tuple[AddressView, ...] = ()
    asks_for_hall: bool = False
    notice: Wording = ""
    internet_notice: Wording = ""
    phone_start: PhoneStart | None = None


class NearbyTable(msgspec.Struct, frozen=True):
    """A table that is advertised nearby. Anyone there can forge all of the fields.

    Attributes:
        id: Selects this advertisement in a request to join.
        table: The table's name.
        host: The nickname of the player who advertises it.
        address: The host name or IP address that joining would dial, or "" for Bluetooth.
        started: Whether the game is already running.
        version_text: If the table has other rules, a sentence that says so, or else "".
    """

    id: str
    table: str
    host: str
    address: str
    started: bool
    version_text: Wording = ""


def public_lobby(lobby: LobbyView, group: OpenGroup) -> LobbyState:
    """Return the lobby's state as it is shown to guests, who play in a browser."""
    is_table = lobby.players[0].name.endswith(TABLE_MARK)
    params, rules = decode_params(lobby.params), _rules(lobby.params)
    terms = table_summary(params, rules)
    computers = max(1, len(lobby.agreement.computers))
    return LobbyState(
        game=presentation_of(rules.name).variant(rules),
        table=lobby.table,
        group=group.id.hex(),
        chain=lobby_id_of(group.id).hex(),
        host=lobby.players[0].name.removesuffix(TABLE_MARK),
        is_table=is_table,
        terms=(*terms, Text("terms_stacks_kept")) if lobby.keeps_stacks else terms,
        hands=params.hands,
        hall=bool(params.hall),
        players=tuple(
            LobbyPlayer(player.name, player.kind) for player in lobby.players[:RAIL_PLAYERS]
        ),
        count=len(lobby.players),
        computers=computers,
        tolerated=faults_tolerated(computers),
        phone_start=lobby.phone_start,
    )


def owners_lobby(lobby: LobbyView, group: OpenGroup, guest_address: str) -> LobbyState:
    """Return the lobby as this computer's player sees it."""
    internet, is_host = group.internet, bool(lobby.invite)
    is_closed = decode_params(lobby.params).join_rule == JoinRule.CLOSED
    state = replace(
        public_lobby(lobby, group),
        you=group.player.config.nickname, agreement=lobby.agreement,
        removed_names=lobby.removed_names, notice=lobby.warning,
        internet_notice=internet_notice(internet, is_host=False),
        players=lobby.players,
    )  # fmt: skip
    if not is_host:
        return state
    state = replace(
        state, is_host=True, requests=lobby.requests, link=lobby.invite,
        addresses=lobby.addresses, asks_for_hall=lobby.asks_for_hall,
        bluetooth=group.player.bluetooth is not None and not hosting_warning(),
    )  # fmt: skip
    if not (guest_address or local_networks()):
        return replace(state, has_network=False)
    # Phones do not need the invite, and a smaller code scans from farther away.
    phone_link = group.remote_link
    if is_closed or not (phone_link or guest_address):
        return replace(state, notice=state.notice or (NO_PHONES if is_closed else NO_GUEST_SERVER))
    if group.public_url and guest_address:
        # The invite for computers is left out, because it lists this computer's addresses.
        link = guest_link(group.public_url, group.phone_secret.hex())
        return replace(state, address=group.public_url, link=link, qr=qr_rows(link))
    if phone_link:
        return replace(state, qr=qr_rows(phone_link))
    secret = group.secret.hex()
    return replace(
        state, address=guest_address, link=guest_link(guest_address, secret, lobby.invite),
        qr=qr_rows(guest_link(guest_address, secret)), networks=local_networks(),
    )  # fmt: skip


@lru_cache(maxsize=1)
def _rules(encoded_params: bytes) -> GameRules:
    """Return the game's rules in encoded `GameParams`, which must be valid."""
    return valid_rules(decode_params(encoded_params))
