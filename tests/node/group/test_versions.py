"""A notice appears when versions of BitCraps differ, and strangers cannot fake that."""

from pathlib import Path

import pytest
import trio
from msgspec.structs import astuple, replace

from consensus.encoding import DecodeError, encode
from node.cli.main import run_command
from node.game.params import GameParams, encode_params
from node.game.versions import NEWEST_RULES
from node.group.presence import (
    Computer,
    Presence,
    SignedRequest,
    parse_presence,
    parse_presence_of_other_rules,
    presence_frame,
)
from node.network.invite import INVITE_PREFIX, Invite, format_invite, parse_invite
from node.storage.config import Config, DataDir
from node.storage.keystore import VERSION, Keys, credentials_of
from node.storage.table_file import member_of
from node.terminal.status_text import waiting_changes
from node.terminal.table_text import member_notices
from node.texts import as_clause
from node.views.versions import OTHER_RULES_REFUSAL, Version, versions_text
from node.views.wording import as_sentence
from tests.english import english
from tests.harness import runtimes
from tests.harness.ports import address_at, free_address
from tests.node.group.groups import party, start
from tests.node.group.lobbies import KEYS, visit
from tests.node.nodes import running_node
from tests.node.processes import new_data_dir
from tests.node.runtime.members import MemberNode, started, wait_for_view
from tests.node.tables import make_table
from transport.base import Counters
from transport.endpoint import LinkListener
from transport.link import Link

NEWER_RULES = (NEWEST_RULES + 1, 9, 0, 0)
REQUEST_OF_0_5_0 = bytes.fromhex(
    "8d981883845820f9a7ff645447ba551d0196035a27269d89f989175a28b57aa6fb37ee199643ea5820c045685bd58e"
    "e88cae049d0702e667766a4a4564c8723ce58f4a79327335fd17582006da66d91d6d0e0591e637cc9172113a2745d5"
    "ffdf8a6d4921df7bbb5f8113346362656e800158200000000000000000000000000000000000000000000000000000"
    "0000000000008080800080808081824000507373737373737373737373737373737380800000000040808000400080"
)
"""The frame with which release 0.5.0 reports its version for "ben", with the secret `b"s" * 16`."""
OLD, NEW, CLAIMED = (12, 0, 3, 0), (12, 0, 3, 1), (12, 65_535, 0, 0)


@pytest.mark.parametrize(
    ("versions", "ending"),
    [
        ([OLD], ""),
        ([OLD, OLD, ()], ""),
        ([OLD, CLAIMED], "B does not have the same version as A"),
        ([NEW, OLD], "B does not have the same version as A"),
        ([OLD, OLD, CLAIMED], "C does not have the same version as A"),
        ([OLD, OLD, CLAIMED, CLAIMED], "C and D do not have the same version as A"),
        ([OLD, CLAIMED, CLAIMED, (), (), (), ()], "B and C do not have the same version as A"),
        ([NEW, *[OLD] * 4], "4 players do not have the same version as A"),
        ([OLD, NEW, NEW], "A should update to 0.3.1, like most computers"),
        ([NEW, NEW, NEW, OLD, CLAIMED], "D should update to 0.3.1, like most computers"),
    ],
)
def test_version_is_named_only_if_most_computers_have_it(
    versions: list[Version], ending: str
) -> None:
    text = versions_text(list(zip("ABCDEFG", versions, strict=False)))
    assert as_clause(text) == (
        ending and f"different versions of BitCraps can slow or stop the game: {ending}"
    )


def test_applicant_cannot_hide_the_notice_by_using_the_hosts_name() -> None:
    assert versions_text([("Ann", OLD), ("Ann", NEWER_RULES)])


@pytest.mark.slow
async def test_linked_members_with_different_releases_both_see_a_notice(tmp_path: Path) -> None:
    table, keys, ports = make_table(2, params=encode_params(GameParams()))
    other = MemberNode(tmp_path, table, keys, ports, 1)
    other.credentials = replace(other.credentials, version=(NEWEST_RULES, 9, 1, 2))
    config = Config(nickname="player", listen=address_at(ports[0]))
    async with (
        running_node(DataDir(tmp_path / "own"), table, keys[0], config) as node,
        started([other], start=()) as nursery,
    ):
        opened = await node.at_table()
        before = opened.view()
        assert not before.version_text
        await nursery.start(other.run)
        for own, runtime in enumerate((opened.runtime, other.runtime)):
            notice = (
                "different versions of BitCraps can slow or stop the game: "
                f"player {1 - own} does not have the same version as player {own}"
            )
            view = await runtimes.wait_for_view(runtime, lambda view: view.version_text != "")
            assert as_sentence(notice) in member_notices(view)
            assert as_sentence(notice) in waiting_changes(before, view)
        diagnosis = opened.diagnose()
        assert diagnosis.player.endswith("player 1 does not have the same version as player 0")


@pytest.mark.slow
async def test_computers_without_a_link_count_against_a_claimed_version(tmp_path: Path) -> None:
    seating = make_table(4, params=encode_params(GameParams()))
    members = [MemberNode(tmp_path, *seating, index) for index in range(3)]
    for member in members[1:]:
        member.credentials = replace(member.credentials, version=(NEWEST_RULES, 9, 1, 2))
    async with started(members, start=range(3)):
        view = await wait_for_view(members[0], lambda view: " and " in english(view.version_text))
        assert as_clause(view.version_text).endswith("do not have the same version as player 0")


@pytest.mark.slow
@pytest.mark.parametrize("has_started", [False, True])
async def test_other_rules_are_reported_only_for_holders_of_the_invite(
    tmp_path: Path, has_started: bool
) -> None:
    async with party(tmp_path) as group:
        ann = await group.player("Ann")
        invite = parse_invite(await ann.host())
        if has_started:
            await start(ann)
        for name, secret in (("stranger", b"x" * 16), ("nearby", b""), ("ben", invite.secret)):
            assert not (await ann.node.driver()).requests.version_text
            peer = await visit(group.nursery, invite, name, version=NEWER_RULES)
            assert await peer.ask(replace(invite, secret=secret)) == OTHER_RULES_REFUSAL
        shown = (await ann.view()).version_text if has_started else (await ann.lobby()).warning
        assert as_clause(shown) == (
            "different versions of BitCraps cannot play together: "
            "ben does not have the same version as Ann"
        )


@pytest.mark.slow
async def test_host_sees_a_warning_about_an_invited_player_whose_request_has_another_format(
    tmp_path: Path,
) -> None:
    async with party(tmp_path) as group:
        ann = await group.player("Ann")
        invite = parse_invite(await ann.host())
        for secret, shows_warning in (b"s" * 16, False), (invite.secret, True):
            peer = await visit(group.nursery, invite, "ben", version=(18, 0, 5, 0))
            await peer.link.send([REQUEST_OF_0_5_0.replace(b"s" * 16, secret)])
            (answer,) = (await peer.hear(lambda presence: presence.answer)).answer
            assert answer.refusal == OTHER_RULES_REFUSAL
            warning = english((await ann.lobby()).warning)
            assert ("ben does not have the same version as Ann" in warning) == shows_warning


@pytest.mark.parametrize(
    ("old", "new"),
    [
        pytest.param(b"ben", b"b\x1bn", id="invalid name"),
        pytest.param(b"\xf9\xa7", b"\xf9\xa8", id="another sender"),
        pytest.param(b"\x81\x82\x40\x00", b"\x80", id="no request"),
        pytest.param(b"\x50" + b"s" * 16, b"\x00", id="a number as secret"),
        pytest.param(b"\x50" + b"s" * 16, b"\x51" + b"s" * 17, id="long secret"),
    ],
)
def test_request_in_another_format_is_still_checked(old: bytes, new: bytes) -> None:
    ben = Keys(b"ben".ljust(32)).identity.public_key
    assert parse_presence_of_other_rules(REQUEST_OF_0_5_0, ben).secret == b"s" * 16
    with pytest.raises(DecodeError):
        parse_presence_of_other_rules(REQUEST_OF_0_5_0.replace(old, new), ben)


def test_request_of_this_version_can_be_read_after_a_change_of_format() -> None:
    own = Computer(member_of(KEYS[0], "Ann"))
    request = Presence(own, requests=(SignedRequest(b""),), secret=b"s" * 16)
    frame = presence_frame(request)[:1] + encode((*astuple(request), "a further field"))
    read = parse_presence_of_other_rules(frame, own.identity)
    assert (read.sender.member.nickname, read.secret) == ("Ann", request.secret)


@pytest.mark.slow
@pytest.mark.real_os("a command runs in a thread")
async def test_join_with_an_invite_for_other_rules_tells_both_the_player_and_the_host(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    group, secret, requests = bytes(16), b"s" * 16, []

    async def record_request(link: Link) -> None:
        request = parse_presence((await link.receive())[0], link.peer)
        requests.append((request.sender.member.nickname, request.secret, link.peer_version))

    host = replace(credentials_of(KEYS[0]), version=NEWER_RULES)
    listener = LinkListener(host, group, lambda _: True, Counters(), record_request)
    async with trio.open_nursery() as nursery:
        [address] = await nursery.start(listener.serve, free_address())
        text = format_invite(Invite(group, host.identity, secret, (str(address),)))
        text = text.replace(INVITE_PREFIX, f"bitcraps{NEWER_RULES[0]}:")
        argv = ["join", "--data", str(new_data_dir(tmp_path / "ben")), text]
        assert await trio.to_thread.run_sync(run_command, argv) == 2
        nursery.cancel_scope.cancel()
    assert "you need to update BitCraps" in capsys.readouterr().err
    assert requests == [("ben", secret, VERSION)]
