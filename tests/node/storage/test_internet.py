"""Settings for internet play: who may turn it on, which servers it uses, and what invites carry."""

import base64
import os
from pathlib import Path

import msgspec
import pytest
import segno

from consensus.encoding import digest, encode
from node.errors import OperatorError
from node.game.params import GameParams, encode_params
from node.group.roles.lobby_host import NewTable
from node.network.invite import INVITE_PREFIX, Invite, format_invite, parse_invite
from node.network.mdns import parse_advertisement
from node.storage import release_site
from node.storage.config import load_internet, parse_config
from node.storage.internet import (
    NO_OPTIONS,
    NO_PUBLIC_SERVERS_VARIABLE,
    PUBLIC_RELAYS,
    PUBLIC_STUN_SERVERS,
    InternetOptions,
    InternetSettings,
    choose_internet,
    internet_notice,
    validate_servers,
    write_internet,
)
from node.storage.keystore import Keys
from node.texts import Text
from tests.english import english
from tests.node.group.groups import party

PRIVATE = InternetSettings(("wss://anna:hunter2@a.invalid",), ("s.invalid:3478",), "", b"s" * 16)
PUBLIC = InternetSettings(tuple(PUBLIC_RELAYS), tuple(PUBLIC_STUN_SERVERS), "", b"s" * 16)
LAN_INVITE = Invite(bytes(16), Keys(bytes(32)).identity.public_key, bytes(16), ("10.0.0.1:7700",))
OTHER_RELAYS = ("wss://b.invalid",)
CLOSED_RELAYS = ("ws://127.0.0.1:1",)


def test_saved_servers_alone_do_not_turn_internet_play_on() -> None:
    saved = InternetOptions(relays=OTHER_RELAYS, stun=PRIVATE.stun, site="https://c.invalid")
    assert choose_internet(NO_OPTIONS, saved, is_new_table=True) is None


def test_saved_choice_applies_only_to_new_tables_and_the_command_line_overrides_it() -> None:
    saved = InternetOptions(enabled=True, relays=OTHER_RELAYS)
    first, second = (choose_internet(NO_OPTIONS, saved, is_new_table=True) for _ in range(2))
    assert first is not None
    assert second is not None
    assert first.relays == OTHER_RELAYS
    assert first.secret != second.secret
    assert choose_internet(NO_OPTIONS, saved) is None
    assert choose_internet(InternetOptions(enabled=False), saved, PRIVATE) is None
    assert choose_internet(NO_OPTIONS, InternetOptions(enabled=False), PRIVATE) is None


def test_only_the_command_line_replaces_the_relays_of_a_group() -> None:
    options = InternetOptions(relays=OTHER_RELAYS)
    assert choose_internet(NO_OPTIONS, options, PRIVATE) == PRIVATE
    replaced = msgspec.structs.replace(PRIVATE, relays=OTHER_RELAYS)
    assert choose_internet(options, NO_OPTIONS, PRIVATE) == replaced


def test_group_that_stored_the_slow_built_in_relay_first_gets_it_last() -> None:
    *others, slow = PUBLIC_RELAYS
    stored = msgspec.structs.replace(PUBLIC, relays=(slow, *others))
    assert choose_internet(NO_OPTIONS, NO_OPTIONS, stored) == PUBLIC
    chosen = InternetOptions(relays=stored.relays)
    assert choose_internet(chosen, NO_OPTIONS, PUBLIC) == stored
    assert choose_internet(NO_OPTIONS, chosen, stored) == stored


def test_player_who_hides_their_address_cannot_turn_the_relay_off() -> None:
    hidden = msgspec.structs.replace(PRIVATE, relay_only=1)
    with pytest.raises(OperatorError, match="would reveal your IP address"):
        choose_internet(InternetOptions(enabled=False), NO_OPTIONS, hidden)


def test_tests_cannot_use_the_built_in_servers() -> None:
    assert os.environ[NO_PUBLIC_SERVERS_VARIABLE]
    with pytest.raises(OperatorError, match="set `relays` in bitcraps"):
        choose_internet(InternetOptions(enabled=True), NO_OPTIONS)
    settings = choose_internet(InternetOptions(relays=OTHER_RELAYS), NO_OPTIONS)
    assert settings is not None
    assert settings.stun == ()


def test_notice_names_servers_and_their_operators_but_no_password() -> None:
    assert validate_servers(PUBLIC.relays, PUBLIC.stun) is None
    for operator in (PUBLIC_RELAYS | PUBLIC_STUN_SERVERS).values():
        assert f"(run by {operator})" in english(PUBLIC.notice)
    assert english(PRIVATE.notice).startswith("Internet play uses a.invalid and s.invalid. ")
    assert "hunter2" not in english(PRIVATE.notice)


def test_notice_mentions_remote_phones_only_to_a_host_without_a_site() -> None:
    with_site = msgspec.structs.replace(PRIVATE, site="https://c.invalid")
    assert internet_notice(with_site, is_host=True) == with_site.notice
    assert internet_notice(PRIVATE, is_host=False) == PRIVATE.notice
    expected = Text("internet_without_site", {"notice": PRIVATE.notice})
    assert internet_notice(PRIVATE, is_host=True) == expected


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"internet": "yes"}, "must be true or false"),
        ({"relays": "wss://ann:secret@a.invalid"}, "relays = 'wss://a.invalid' must be a list of"),
        ({"relays": [443]}, "must be a list of strings"),
        ({"relays": ["ws://a.invalid"]}, "invalid relay"),
        ({"relays": [f"wss://{n}.invalid" for n in "abcde"]}, "5 relays; the limit is 4"),
        ({"relays": ["wss://a.invalid/" + "a" * 113]}, "129 characters; the limit is 128"),
        ({"stun": ["s.invalid"]}, "invalid STUN server"),
        ({"site": "http://a.invalid"}, "must be an https address"),
        ({"site": "https://a.invalid/#x"}, "must be an https address"),
        ({"site": "https://a.invalid/" + "a" * 111}, "at most 128 characters"),
        ({"site": "https://a.invalid/a b"}, "must be an https address"),
        ({"site": "https:///page"}, "must be an https address"),
        ({"site": "https://a.invalid:0"}, "must be an https address"),
        ({"site": 443}, "site = 443 must be a string"),
    ],
)
def test_invalid_setting_is_refused(settings: dict[str, object], message: str) -> None:
    with pytest.raises(OperatorError, match=message):
        parse_config({"nickname": "anna", **settings})


def test_invite_with_the_built_in_servers_has_a_qr_code_that_fits_a_terminal() -> None:
    text = format_invite(LAN_INVITE.with_internet(PUBLIC))
    assert parse_invite(text).internet == PUBLIC
    assert segno.make(text, error="l").symbol_size()[0] <= 80


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"addresses": (), "relays": (), "rendezvous": b""}, "neither an address nor a relay"),
        ({"rendezvous": b"short"}, "do not match"),
        ({"relays": ("http://a.invalid",)}, "invalid relay"),
        ({"stun": ("\x1b[2J:1",)}, "without spaces"),
    ],
)
def test_invite_with_invalid_relays_is_refused(changes: dict[str, object], message: str) -> None:
    invite = msgspec.structs.replace(LAN_INVITE.with_internet(PRIVATE), **changes)
    with pytest.raises(OperatorError, match=message):
        parse_invite(format_invite(invite))


@pytest.mark.parametrize("omitted", [1, 2, 3])
def test_invite_that_omits_its_empty_internet_fields_is_refused(omitted: int) -> None:
    def text_of(fields: tuple[object, ...]) -> str:
        body = encode(fields)
        data = len(body).to_bytes(2) + digest("invite", body)[:4] + body
        return INVITE_PREFIX + base64.urlsafe_b64encode(data).decode().rstrip("=")

    fields = msgspec.structs.astuple(LAN_INVITE)
    assert parse_invite(text_of(fields)) == LAN_INVITE
    with pytest.raises(OperatorError, match="unsupported format: the record omits optional fields"):
        parse_invite(text_of(fields[:-omitted]))


@pytest.mark.slow
async def test_advertisements_neither_reveal_nor_name_a_relay(tmp_path: Path) -> None:
    async with party(tmp_path) as friends:
        anna = await friends.player("anna")
        internet = InternetOptions(enabled=True, relays=CLOSED_RELAYS, stun=("127.0.0.1:1",))
        plan = NewTable(name="friday", params=encode_params(GameParams()), internet=internet)
        assert parse_invite(await anna.host(plan)).relays == CLOSED_RELAYS
        table = (await anna.node.driver()).requests.advertisement("friday", "10.0.0.1:7700")
    assert table is not None
    advertised = table.require_invite()
    assert advertised.secret == b""
    assert (advertised.relays, advertised.stun, advertised.rendezvous) == ((), (), b"")
    hostile = format_invite(LAN_INVITE.with_internet(PRIVATE))
    assert [table.invite for table in parse_advertisement(hostile, "t", "eve", "")] == [LAN_INVITE]


@pytest.mark.slow
@pytest.mark.parametrize("is_forged", [False, True])
async def test_known_players_invite_replaces_a_tables_relays_but_not_the_players_choice(
    tmp_path: Path, is_forged: bool
) -> None:
    async with party(tmp_path) as friends:
        anna, ben = await friends.table("anna", "ben")
        invite, table_dir = parse_invite(await anna.link()), ben.data_dir.require_current()
        await ben.go_home()
        own = InternetSettings(("ws://127.0.0.1:2",), (), "https://b.invalid", bytes(16))
        write_internet(table_dir.internet, own)
        offered = InternetSettings(CLOSED_RELAYS, (), "", b"s" * 16)
        if is_forged:  # Its writer cannot prove the key that it names.
            invite = msgspec.structs.replace(invite, addresses=("127.0.0.1:1",))
        ben.join(format_invite(invite.with_internet(offered)))
        await ben.view()
    expected = msgspec.structs.replace(offered, site=own.site)
    assert load_internet(table_dir) == (own if is_forged else expected)


def test_invite_secret_differs_between_groups_and_after_a_reset() -> None:
    keys, group, other = Keys(bytes(32)), b"a" * 16, b"b" * 16
    cases = (group, b""), (other, b""), (group, b"s" * 16)
    assert len({keys.invite_secret(*case) for case in cases}) == len(cases)


def test_built_in_site_is_the_last_choice(monkeypatch: pytest.MonkeyPatch) -> None:
    def chosen(known: str) -> str:
        stored = InternetSettings(OTHER_RELAYS, (), known, bytes(16))
        settings = choose_internet(NO_OPTIONS, NO_OPTIONS, stored)
        assert settings is not None
        return settings.site

    monkeypatch.setattr(release_site, "SITE", "https://release.example/")
    assert chosen("") == ""
    monkeypatch.delenv(NO_PUBLIC_SERVERS_VARIABLE)
    assert chosen("") == "https://release.example/"
    assert chosen("https://own.example/") == "https://own.example/"
