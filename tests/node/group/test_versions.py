"""A notice appears when versions of BitCraps differ, and strangers cannot fake that."""

from pathlib import Path

import pytest
import trio
from msgspec.structs import replace

from node.cli.main import run_command
from node.game.params import GameParams, encode_params
from node.game.versions import NEWEST_RULES
from node.group.roster import Entry
from node.network.invite import INVITE_PREFIX, Invite, format_invite, parse_invite
from node.network.invite_dialing import OtherHostVersionError, dial_inviter
from node.storage.config import Config, DataDir
from node.storage.keystore import VERSION, Keys, credentials_of
from node.storage.table_file import member_of
from node.terminal.status_text import waiting_changes
from node.terminal.table_text import member_notices
from node.texts import Text, as_clause
from node.views.versions import Version, versions_text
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


@pytest.mark.parametrize(
    ("rules", "ending"),
    [
        ([1, 2], "A must update to play with B"),
        ([2, 1], "B must update to play with A"),
        ([1, 1, 2], "A and B must update to play with C"),
        ([1, 2, 2], "A should update to 0.2.0, like most computers"),
        ([1, 2, 2, 2, 3], "4 players must update to play with E"),
    ],
)
def test_notice_of_different_rules_says_who_must_update(rules: list[int], ending: str) -> None:
    text = versions_text([(name, (n, 0, n, 0)) for name, n in zip("ABCDE", rules, strict=False)])
    assert as_clause(text) == f"different versions of BitCraps cannot play together: {ending}"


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
@pytest.mark.parametrize("step", [-1, 1])
async def test_members_with_other_rules_get_no_link_and_see_who_must_update(
    tmp_path: Path, step: int
) -> None:
    seating = make_table(2, params=encode_params(GameParams()))
    members = [MemberNode(tmp_path, *seating, index) for index in range(2)]
    members[1].credentials = replace(members[1].credentials, version=(NEWEST_RULES + step, 0, 1, 0))
    older, newer = (0, 1)[::step]
    async with started(members, start=range(2)):
        for member in members:
            view = await wait_for_view(member, lambda view: view.version_text != "")
            assert as_clause(view.version_text) == (
                "different versions of BitCraps cannot play together: "
                f"player {older} must update to play with player {newer}"
            )
        await trio.sleep(30)
        for member in members:
            assert member.runtime.replica.final.height == 0
            assert [peer.counters.links for peer in member.runtime.mesh.other_peers] == [0]


@pytest.mark.slow
@pytest.mark.parametrize("has_started", [False, True])
async def test_computer_with_other_rules_gets_no_frame_and_is_named_only_if_known(
    tmp_path: Path, has_started: bool
) -> None:
    async def notice_after(name: str, keys: Keys) -> str:
        peer = await visit(group.nursery, invite, name, keys, version=NEWER_RULES)
        await peer.closed.wait()
        assert peer.frames == []
        await trio.sleep(2)
        return await notice()

    async def notice() -> str:
        shown = (await ann.view()).version_text if has_started else (await ann.lobby()).warning
        return english(shown)

    async with party(tmp_path) as group:
        ann = await group.player("Ann")
        invite = parse_invite(await ann.host())
        if has_started:
            await start(ann)
        unknown = "" if has_started else english(Text("versions_unknown"))
        assert await notice_after("Cy", KEYS[1]) == unknown
        own = ann.node.group
        own.set_roster(own.roster.approve([Entry.of(member_of(KEYS[2], "Ben"))]))
        assert (await notice_after("Mallory", KEYS[2])).endswith(
            "Ann must update to play with Ben."
        )
        await visit(group.nursery, invite, "Ben", KEYS[2])
        await trio.sleep(2)
        assert await notice() == ""


@pytest.mark.slow
@pytest.mark.parametrize("is_invited", [False, True])
async def test_applicant_with_another_release_causes_a_notice_only_if_invited(tmp_path, is_invited):
    async with party(tmp_path) as group:
        ann = await group.player("Ann")
        invite = parse_invite(await ann.host())
        peer = await visit(group.nursery, invite, "Cy", version=(NEWEST_RULES, 9, 1, 2))
        await peer.send(
            requests=(peer.request(invite),), secret=invite.secret if is_invited else bytes(16)
        )
        await trio.sleep(2)
        assert bool((await ann.lobby()).warning) == is_invited


@pytest.mark.slow
@pytest.mark.parametrize(("step", "advice"), [(-1, "ask them to update"), (1, "update yours")])
async def test_handshake_tells_a_joining_player_who_must_update(step: int, advice: str) -> None:
    async def close(_link: Link) -> None:
        pass

    host = replace(credentials_of(KEYS[0]), version=(NEWEST_RULES + step, 0, 1, 0))
    listener = LinkListener(host, bytes(16), lambda _: True, Counters(), close)
    async with trio.open_nursery() as nursery:
        [address] = await nursery.start(listener.serve, free_address())
        invite = Invite(bytes(16), host.identity, b"", (str(address),))
        with pytest.raises(OtherHostVersionError, match=advice):
            await dial_inviter(KEYS[1], invite, None, None)
        nursery.cancel_scope.cancel()


@pytest.mark.slow
@pytest.mark.real_os("a command runs in a thread")
async def test_join_with_an_invite_for_other_rules_tells_both_the_player_and_the_host(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    group, secret, versions = bytes(16), b"s" * 16, []

    async def record_version(link: Link) -> None:
        versions.append(link.peer_version)

    host = replace(credentials_of(KEYS[0]), version=NEWER_RULES)
    listener = LinkListener(host, group, lambda _: True, Counters(), record_version)
    async with trio.open_nursery() as nursery:
        [address] = await nursery.start(listener.serve, free_address())
        text = format_invite(Invite(group, host.identity, secret, (str(address),)))
        text = text.replace(INVITE_PREFIX, f"bitcraps{NEWER_RULES[0]}:")
        argv = ["join", "--data", str(new_data_dir(tmp_path / "ben")), text]
        assert await trio.to_thread.run_sync(run_command, argv) == 2
        nursery.cancel_scope.cancel()
    assert "you need to update BitCraps" in capsys.readouterr().err
    assert versions == [VERSION]
