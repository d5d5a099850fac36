"""Players are told when their versions of BitCraps differ, and strangers cannot fake that."""

from contextlib import aclosing
from dataclasses import replace
from pathlib import Path

import msgspec
import pytest
import trio

from node.admission.lobby_messages import LobbyFrameType, lobby_frame
from node.cli.main import run_command
from node.game.params import GameParams, encode_params
from node.network.invite import INVITE_PREFIX, Invite, format_invite, parse_invite
from node.replica.genesis import RULES_VERSION, Join
from node.runtime.reporting import table_view
from node.storage.keystore import VERSION, Keys, credentials_of
from node.storage.table_file import member_of, sign_join, verify_join
from node.terminal.status_text import as_sentence, waiting_changes
from node.terminal.table_text import member_notices
from node.views.versions import OTHER_RULES_REFUSAL
from tests.node.admission.lobbies import KEYS, LOOPBACK, lobby, refusal_reason
from tests.node.processes import new_data_dir
from tests.node.runtime.test_runtime_table import (
    FullMember,
    MemberNode,
    running_members,
    started,
    wait_for_view,
)
from tests.node.tables import make_table
from transport.base import Counters, parse_address
from transport.endpoint import LinkListener, dial
from transport.link import Link

NEWER_RULES = (RULES_VERSION + 1, 9, 0, 0)
RELEASE = ".".join(map(str, VERSION[1:]))


async def refusal_with_newer_rules(invite: Invite, nickname: str) -> str:
    """Request a seat with new keys as a node with newer rules, and return the refusal."""
    keys = Keys(nickname.encode().ljust(32))
    credentials = replace(credentials_of(keys, invite.lobby_id), version=NEWER_RULES)
    address = parse_address(invite.addresses[0])
    request = sign_join(keys, invite.lobby_id, Join(invite.secret, member_of(keys, nickname), ()))
    link = await dial(address, credentials, invite.prologue, lambda _: True, Counters())
    async with aclosing(link):
        await link.send([lobby_frame(LobbyFrameType.JOIN, request)])
        return refusal_reason(await link.receive())


def with_secret(invite: Invite, secret: bytes) -> Invite:
    return msgspec.structs.replace(invite, secret=secret)


@pytest.mark.slow
async def test_linked_members_with_different_releases_both_see_who_should_update(
    tmp_path: Path,
) -> None:
    notice = (
        f"different versions of BitCraps can slow or stop the game: player 0 ({RELEASE}) should "
        "update to the version that player 1 has (9.1.2)"
    )
    seating = make_table(2, params=encode_params(GameParams()))
    members = FullMember(tmp_path, *seating, 0), MemberNode(tmp_path, *seating, 1)
    async with started(members, start=[0]) as nursery:
        before = table_view(members[0].runtime)
        assert not before.version_text
        members[1].credentials = replace(members[1].credentials, version=(RULES_VERSION, 9, 1, 2))
        await nursery.start(members[1].run)
        for member in members:
            view = await wait_for_view(member, lambda view: view.version_text != "")
            assert as_sentence(notice) in member_notices(view)
            assert as_sentence(notice) in waiting_changes(before, view)
        assert (await members[0].node.at_table()).diagnose().player.endswith(notice)


@pytest.mark.slow
async def test_running_table_reports_other_rules_once_per_personal_invite(tmp_path: Path) -> None:
    async with running_members(tmp_path, 1) as ([member], _):
        admission, membership = member.runtime.admission, member.runtime.replica.final.membership
        invite = parse_invite(admission.invite(membership, 0, 0))
        nearby = admission.nearby_invite(membership, 0, invite.addresses[0])
        assert nearby is not None
        for public in (nearby, with_secret(invite, b"x" * 16)):
            assert await refusal_with_newer_rules(public, "stranger") == OTHER_RULES_REFUSAL
        assert not table_view(member.runtime).version_text
        for nickname in ("ben", "spam"):
            assert await refusal_with_newer_rules(invite, nickname) == OTHER_RULES_REFUSAL
        assert table_view(member.runtime).version_text == (
            f"different versions of BitCraps cannot play together: player 0 ({RELEASE}, rules "
            f"{RULES_VERSION}) should update to the version that ben has (9.0.0, rules "
            f"{RULES_VERSION + 1})"
        )


async def test_lobby_reports_other_rules_only_for_a_few_holders_of_the_invite() -> None:
    async with lobby(2) as room:
        invite = parse_invite(room.invite)
        await refusal_with_newer_rules(with_secret(invite, b"x" * 16), "stranger")
        assert not any(view.version_text for view in room.views)
        for nickname in ("ben", "ben", "spam 1", "spam 2", "spam 3"):
            assert await refusal_with_newer_rules(invite, nickname) == OTHER_RULES_REFUSAL
        notices = [view.version_text for view in room.views if view.version_text]
        assert len(notices) == room.seats
        assert "should update to the version that ben has" in notices[0]
        await room.join_as(1)


@pytest.mark.slow
async def test_join_with_an_invite_for_other_rules_tells_both_the_player_and_the_host(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    lobby_id, secret, requests = bytes(32), b"s" * 16, []

    async def record_request(link: Link) -> None:
        request = verify_join(lobby_id, (await link.receive())[0][1:])
        requests.append((request.member.nickname, request.secret, link.peer_version))

    host = replace(credentials_of(KEYS[0]), version=NEWER_RULES)
    listener = LinkListener(host, lobby_id, lambda _: True, Counters(), record_request)
    async with trio.open_nursery() as nursery:
        [address] = await nursery.start(listener.serve, LOOPBACK)
        text = format_invite(Invite(1, lobby_id, host.identity, secret, (str(address),), 0))
        text = text.replace(INVITE_PREFIX, f"bitcraps{NEWER_RULES[0]}:")
        argv = ["join", "--data", str(new_data_dir(tmp_path / "ben")), text]
        assert await trio.to_thread.run_sync(run_command, argv) == 2
        nursery.cancel_scope.cancel()
    assert "you need to update BitCraps" in capsys.readouterr().err
    assert requests == [("ben", secret, VERSION)]
