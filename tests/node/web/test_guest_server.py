"""The guest server's checks of a request, in the test process with a real node."""

import json
import re
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path

import pytest
import trio
import trio.testing
from msgspec import structs
from trio.testing import MockClock

from node.app.requests import ROUTES
from node.game.operations import Sit
from node.game.receipts import BlockResult
from node.replica.genesis import NO_INVITE, Join
from node.replica.membership import JOIN_BYTES_MAX, Remove
from node.replica.mempool import sign_action
from node.runtime.guest_actions import FORWARDED_BYTES_MAX
from node.storage.keystore import Keys
from node.storage.table_file import member_of
from node.web.guests import ANONYMOUS, REPORT_LIFETIME_SECONDS
from node.web.http import Response
from node.web.routes import API
from tests.node.web.guest_host import INVITE, GuestHost, hosting_lobby, hosting_table, request_for

GUS, EVE = Keys(b"g" * 32), Keys(b"e" * 32)
GUEST_ROUTES = {
    "GET /app",
    "GET /table",
    "GET /odds",
    "GET /rolls/{number}",
    "GET /blocks/{height}",
    "GET /report",
    "GET /failover-frame",
    "POST /lobby",
    "POST /join",
    "POST /actions",
}


@pytest.fixture
async def host(tmp_path: Path) -> AsyncIterator[GuestHost]:
    async with hosting_table(tmp_path) as host:
        yield host


@pytest.mark.parametrize("is_remote", [False, True])
async def test_guest_is_refused_every_route_that_is_not_for_guests(
    host: GuestHost, *, is_remote: bool
) -> None:
    allowed = set()
    for route in (route for route in ROUTES if route.method):
        request = request_for(API + re.sub(r"\{\w+\}", "0", route.path))
        response = await host.server.handle_request(
            replace(request, method=route.method, is_remote=is_remote)
        )
        assert isinstance(response, Response)
        if response.status != 403:
            allowed.add(f"{route.method} {route.path}")
    assert allowed == GUEST_ROUTES


async def test_request_without_a_valid_key_is_anonymous_and_never_the_owners(
    host: GuestHost,
) -> None:
    for key in ("", "00", "xyz"):
        assert host.server.visitor(request_for("/")).viewer(key) == ANONYMOUS
    for query in ("", "as=", "as=00", "as=xyz"):
        state = json.loads((await host.fetch(f"/api/v1/table?{query}")).body)
        assert (state["view"]["me"], state["guest_invite"]) == (-1, "")


async def test_empty_invite_is_not_accepted_before_the_server_has_one(host: GuestHost) -> None:
    host.feed.set_guest_link("", "")
    assert await host.join(EVE, "Eve", "") == ""
    assert host.guests == []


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


async def test_only_the_lobby_is_served_while_it_is_open(tmp_path: Path) -> None:
    async with hosting_lobby(tmp_path) as host:
        for path, status in (("table", 503), ("report", 503), ("app", 200)):
            assert (await host.fetch(f"/api/v1/{path}")).status == status
        await host.start_game()
        assert await host.visit("Gus", is_remote=False) is None
        assert (await host.fetch("/api/v1/table")).status == 200


async def test_guest_invite_admits_only_on_the_local_network(host: GuestHost) -> None:
    assert await host.join(EVE, "Eve", "a guess") == ""
    assert await host.join(EVE, "Eve", INVITE, is_remote=True) == ""
    assert await host.join(GUS, "Gus", INVITE) == ""
    assert host.guests == ["Gus"]
    assert [request.name for request in host.table.view().join_requests] == ["Eve"]


async def test_remote_guest_gets_an_invite_for_one_name_and_one_key(tmp_path: Path) -> None:
    async with hosting_lobby(tmp_path) as host:
        assert (await host.visit("Uma", INVITE, is_remote=False))["invite"] == INVITE
        assert (await host.visit("Gus", INVITE, is_remote=True))["invite"] == ""
        (request,) = host.server.lobby.state().requests
        host.server.lobby.decide(request.id, approve=True)
        invite = (await host.visit("Gus", is_remote=True))["invite"]
        assert invite not in {"", INVITE}
        await host.start_game()
        await host.join(EVE, "Eve", invite, is_remote=True)
        await host.join(Keys(b"x" * 32), "Gus", "a guess", is_remote=True)
        assert host.guests == []
        await host.join(GUS, "Gus", invite, is_remote=True)
        assert host.guests == ["Gus"]
        await host.table.runtime.submit([Remove(1)])
        await host.join(Keys(b"y" * 32), "Gus", invite, is_remote=True)
        assert host.guests == ["Gus"], "the removed guest's invite admitted a new key"


async def test_invalid_join_request_is_refused_before_it_reaches_the_node(host: GuestHost) -> None:
    member = member_of(GUS, "Gus")
    misnamed = host.sign(GUS, Join(NO_INVITE, structs.replace(member, nickname="Gus\0"), ()))
    assert b"your name" in (await host.fetch("/api/v1/join", misnamed)).body
    oversized = host.sign(GUS, Join(NO_INVITE, member, ("ä" * 80,) * 8))
    assert len(oversized) > JOIN_BYTES_MAX
    for body in (b"junk", host.sign(GUS, Join(b"personal invite!", member, ())), oversized):
        assert (await host.fetch("/api/v1/join", body)).status == 400


async def test_invalid_action_gets_status_400_and_a_stopped_node_503(host: GuestHost) -> None:
    chain_id = host.table.runtime.table.chain_id
    action = sign_action(GUS.identity, chain_id, 1, 1, [Sit(0)]).envelope
    assert (await host.fetch("/api/v1/actions", action)).status == 400
    host.node.go_home()
    await host.node.wait_stopped()
    assert (await host.fetch("/api/v1/actions", action)).status == 503
    assert (await host.fetch("/api/v1/actions", bytes(FORWARDED_BYTES_MAX + 1))).status == 400


async def test_guests_share_one_report_until_the_next_block_or_its_lifetime(
    tmp_path: Path, mock_clock: MockClock
) -> None:
    mock_clock.rate = 1
    async with hosting_table(tmp_path) as host:
        replica = host.table.runtime.replica
        await host.fetch("/api/v1/report")
        await host.join(GUS, "Gus", INVITE)
        height, report = replica.final.height, await host.server.game_report("10.0.0.1")
        assert "Gus" in repr(report)
        assert await host.server.game_report("10.0.0.2") is report or replica.final.height > height
        report = await host.server.game_report("10.0.0.1")
        mock_clock.jump(REPORT_LIFETIME_SECONDS)
        assert await host.server.game_report("10.0.0.1") is not report


@pytest.mark.slow
@pytest.mark.parametrize(
    ("height", "addresses", "turns"),
    [(7_000, 1, 1), (9_000, 20, 0)],
    ids=["one address, a block that is not stored", "many addresses, a future block"],
)
async def test_backlog_of_slow_requests_delays_another_address_by_at_most_one_turn(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, height: int, addresses: int, turns: int
) -> None:
    monkeypatch.setattr("node.web.proofs.STORE_RETRIES", 5)
    monkeypatch.setattr("node.web.proofs.RESULT_TIMEOUT_SECONDS", 1_000)
    answered: list[str] = []

    async def request_block(host: GuestHost, address: str, height: int) -> None:
        request = request_for(f"/api/v1/blocks/{height}")
        await host.server.handle_request(replace(request, address=address))
        answered.append(address)

    async with hosting_table(tmp_path) as host, trio.open_nursery() as nursery:
        await trio.testing.wait_all_tasks_blocked()
        host.feed.proofs(host.table).add(BlockResult(7_000, 1, (), (), (), (), ()))
        for number in range(20):
            nursery.start_soon(request_block, host, f"10.0.1.{number % addresses}", height)
        await trio.testing.wait_all_tasks_blocked()
        await request_block(host, "10.0.0.2", 0)
        nursery.cancel_scope.cancel()
    assert answered.index("10.0.0.2") == turns
