"""The guest server's checks of a request, in the test process with a real node."""

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import trio
from msgspec import structs
from trio.testing import MockClock

from node.control.control_socket import serve_control
from node.game.operations import Sit
from node.replica.genesis import NO_INVITE, Join
from node.replica.membership import JOIN_BYTES_MAX, Remove
from node.replica.mempool import sign_action
from node.runtime.guest_actions import RELAYED_BYTES_MAX
from node.storage.guest_server import PortFile
from node.storage.keystore import Keys
from node.storage.table_file import member_of, rules_of, sign_join
from node.web.feed import ServedTable, TableFeed
from node.web.guests import ANONYMOUS, REPORT_LIFETIME_SECONDS, GuestServer
from node.web.http import Request, Response
from node.web.lobby import LobbyPlayer, LobbyState, LobbyVisit, LobbyVisitReply
from tests.node.admission.test_guest_admission import guests, make_members, running, waiting
from tests.node.web.test_feed import no_store

INVITE = "invite-in-the-qr-code"
GUS, EVE = Keys(b"g" * 32), Keys(b"e" * 32)


class GuestHost:
    """A one-player table and its guest server, which gets its requests without HTTP."""

    def __init__(self, directory: Path) -> None:
        (self.node,) = make_members(directory, 1)
        table = ServedTable(rules_of(self.node.table), self.node.table.chain_id, no_store, no_store)
        feed = TableFeed(self.node.data_dir, lambda: table)
        feed.guest_invite = INVITE
        self.server = GuestServer(
            feed, str, PortFile(directory / "port"), print, str, allows_address=bool
        )

    @asynccontextmanager
    async def running(self) -> AsyncIterator[trio.Nursery]:
        async with running([self.node]) as nursery:
            await nursery.start(serve_control, self.node.runtime, self.node.data_dir)
            nursery.start_soon(self.server.feed.run)
            await self.server.feed.started.wait()
            self.node.runtime.guest_admission.seats = 8
            yield nursery

    async def fetch(
        self, target: str, body: bytes = b"", *, is_remote: bool = False, **headers: str
    ) -> Response:
        response = await self.server.handle_request(
            replace(request_for(target, body, **headers), is_remote=is_remote)
        )
        assert isinstance(response, Response)
        return response

    async def join(self, keys: Keys, name: str, invite: str, *, is_remote: bool = False) -> str:
        """Send a join request, and return the refusal or ""."""
        body = self.sign(keys, Join(NO_INVITE, member_of(keys, name), ()))
        response = await self.fetch(f"/api/v1/join?invite={invite}", body, is_remote=is_remote)
        return str(json.loads(response.body)[0]["refused"])

    async def visit(self, name: str, invite: str = "", *, is_remote: bool) -> Any:
        body = json.dumps({"ticket": name * 16, "name": name}).encode()
        response = await self.fetch(f"/api/v1/lobby?invite={invite}", body, is_remote=is_remote)
        return json.loads(response.body)

    def sign(self, keys: Keys, join: Join) -> bytes:
        return sign_join(keys, self.node.table.chain_id, join)


def request_for(target: str, body: bytes = b"", **headers: str) -> Request:
    path, _, query = target.partition("?")
    method = "POST" if body else "GET"
    headers.setdefault("host", "10.0.0.9")
    return Request(
        address="10.0.0.1", method=method, path=path, query=query, headers=headers, body=body
    )


class LobbyThatApprovesGus:
    """A `GuestLobby` whose host approves the name Gus. Other guests need the invite."""

    def visit(self, visit: LobbyVisit, address: str, *, is_invited: bool) -> LobbyVisitReply:
        players = LobbyPlayer("Anna", "computer"), LobbyPlayer(visit.name, "phone", is_you=True)
        state = LobbyState(table="t", host="Anna", terms="", players=players, tolerated=0)
        if is_invited or visit.name == "Gus":
            return LobbyVisitReply(state, "seated", invite=INVITE)
        return LobbyVisitReply(state, "waiting")


@pytest.fixture
def host(tmp_path: Path) -> GuestHost:
    return GuestHost(tmp_path)


@pytest.mark.parametrize("query", ["", "as=", "as=00", "as=xyz"])
def test_request_without_a_valid_key_is_anonymous_and_never_the_owners(
    host: GuestHost, query: str
) -> None:
    assert host.server.viewer_key(request_for(f"/?{query}")) == ANONYMOUS


def test_empty_invite_is_not_accepted_before_the_server_has_one(host: GuestHost) -> None:
    host.server.feed.guest_invite = ""
    assert not host.server.has_guest_invite(request_for("/?invite="))


async def test_other_sites_get_nothing_and_another_members_page_gets_only_the_api(
    host: GuestHost,
) -> None:
    host.server._known_addresses["ben"].append("10.0.0.2:7777")
    assert (await host.fetch("/")).status == 200
    assert (await host.fetch("/", host="bank.example")).status == 421
    for target, origin, status in (
        ("/api/v1/app", "http://10.0.0.2:7777", 200),
        ("/api/v1/app", "http://bank.example", 403),
        ("/", "http://10.0.0.2:7777", 403),
    ):
        assert (await host.fetch(target, origin=origin)).status == status


async def test_previous_table_is_hidden_while_a_lobby_is_open(host: GuestHost) -> None:
    async with host.running():
        assert await host.visit("Gus", is_remote=False) is None
        assert (await host.fetch("/api/v1/table")).status == 200
        host.server.app.update(stage="lobby")
        assert (await host.fetch("/api/v1/table")).status == 503
        assert (await host.fetch("/api/v1/app")).status == 200


async def test_guest_invite_admits_only_on_the_local_network(host: GuestHost) -> None:
    async with host.running():
        assert await host.join(EVE, "Eve", "a guess") == ""
        assert await host.join(EVE, "Eve", INVITE, is_remote=True) == ""
        assert await host.join(GUS, "Gus", INVITE) == ""
        assert (guests(host.node), waiting(host.node)) == (["Gus"], ["Eve"])


async def test_remote_guest_gets_an_invite_for_one_name_and_one_key(host: GuestHost) -> None:
    host.server.lobby = LobbyThatApprovesGus()
    assert (await host.visit("Eve", INVITE, is_remote=False))["invite"] == INVITE
    assert (await host.visit("Eve", INVITE, is_remote=True))["invite"] == ""
    invite = (await host.visit("Gus", is_remote=True))["invite"]
    assert invite not in {"", INVITE}
    async with host.running():
        await host.join(EVE, "Eve", invite, is_remote=True)
        await host.join(Keys(b"x" * 32), "Gus", "a guess", is_remote=True)
        assert guests(host.node) == []
        await host.join(GUS, "Gus", invite, is_remote=True)
        assert guests(host.node) == ["Gus"]
        await host.node.runtime.submit([Remove(1)])
        await host.join(Keys(b"y" * 32), "Gus", invite, is_remote=True)
        assert guests(host.node) == ["Gus"], "the removed guest's invite admitted a new key"


async def test_invalid_join_request_is_refused_before_it_reaches_the_node(host: GuestHost) -> None:
    member = member_of(GUS, "Gus")
    misnamed = host.sign(GUS, Join(NO_INVITE, structs.replace(member, nickname="Gus\0"), ()))
    assert b"your name" in (await host.fetch("/api/v1/join", misnamed)).body
    oversized = host.sign(GUS, Join(NO_INVITE, member, ("ä" * 80,) * 8))
    assert len(oversized) > JOIN_BYTES_MAX
    for body in (b"junk", host.sign(GUS, Join(b"personal invite!", member, ())), oversized):
        assert (await host.fetch("/api/v1/join", body)).status == 400


async def test_invalid_action_gets_status_400_and_an_unreachable_node_503(host: GuestHost) -> None:
    action = sign_action(GUS.identity, host.node.table.chain_id, 1, 1, [Sit(0)]).envelope
    assert (await host.fetch("/api/v1/actions", action)).status == 503
    assert (await host.fetch("/api/v1/actions", bytes(RELAYED_BYTES_MAX + 1))).status == 400
    async with host.running():
        assert (await host.fetch("/api/v1/actions", action)).status == 400


async def test_shared_report_is_replaced_after_a_block_or_its_lifetime(
    host: GuestHost, mock_clock: MockClock
) -> None:
    mock_clock.rate = 1
    async with host.running():
        await host.fetch("/api/v1/standings")
        await host.join(GUS, "Gus", INVITE)
        await host.server.feed.wait_for_block(host.node.runtime.replica.final.height)
        report = await host.fetch("/api/v1/standings")
        assert b"Gus" in report.body
    host.server._reports_block = host.server.feed.newest_block  # A later block may have arrived.
    mock_clock.jump(REPORT_LIFETIME_SECONDS)
    assert not host.server._has_current_reports()
