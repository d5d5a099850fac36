"""What the guest server gives to requests from outside, with and without the table's code."""

import sys
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from socket import MSG_PEEK, socketpair
from typing import Any
from urllib.parse import parse_qsl

import pytest
import trio
import trio.testing
from msgspec.structs import replace
from websockets import Headers, http11

from netsim.tiers.node.browser import Browser
from node.app.requests import ROUTES
from node.control.control import Control
from node.control.requests import NextGame, ResetInvite
from node.errors import OperatorError
from node.group.admission.credentials import pass_digest
from node.group.open_group import OpenGroup
from node.group.roster import Entry, load_roster
from node.network.public_url import parse_proxy, parse_public_url
from node.storage.keystore import Keys
from node.storage.store import STORE_FILE
from node.views.lobby import PROXY, RELAY
from node.web.api.routes import API
from node.web.guests.public_check import explain_reply
from node.web.http.budget import Budget, Client, Part
from node.web.http.proxy import CREDENTIALS_COOKIE, FORGED_ADDRESS, ReverseProxy
from node.web.http.server import HttpRequest, HttpServer, Response
from tests.harness import raw_socket as raw
from tests.node.nodes import until
from tests.node.web.guest_host import GuestHost, Socket, hosting_lobby, request_for
from transport.base import parse_address

NAME = "craps.example.org"
URL = f"https://{NAME}"
OTHER_NAME = "other.example"
OTHER_URL = f"https://{OTHER_NAME}"
CLIENT = "198.51.100.7"
FORWARDED = "x-forwarded-for"
GUS, MAL = Keys(bytes([7]) * 32), Keys(bytes([8]) * 32)


@pytest.fixture
async def lobby(tmp_path: Path) -> AsyncIterator[GuestHost]:
    async with hosting_lobby(tmp_path) as host:
        await host.server.set_public_url(URL)
        yield host


@pytest.fixture
async def host(lobby: GuestHost) -> GuestHost:
    await lobby.start_game()
    return lobby


def from_outside(host: GuestHost, target: str, credentials: str, **headers: str) -> HttpRequest:
    name = host.feed.public_url.removeprefix("https://")
    cookie = f"{CREDENTIALS_COOKIE}={credentials}"
    headers = {"cookie": cookie, **headers, "host": name, FORWARDED: CLIENT}
    request = replace(request_for(target), headers=headers, address="127.0.0.1")
    return host.server.proxy.resolve(request)


async def get(host: GuestHost, target: str, credentials: str = "", **headers: str) -> Any:
    return await host.server.handle_request(from_outside(host, target, credentials, **headers))


@asynccontextmanager
async def outside_socket(host: GuestHost, credentials: str) -> AsyncIterator[Socket]:
    async with Browser().open_live(host.address, dict(parse_qsl(credentials))) as live:
        yield Socket(live)


async def ask(host: GuestHost, keys: Keys, name: str) -> Any:
    async with outside_socket(host, code_of(host)) as socket:
        fields = await host.join_fields(keys, name)
        return await socket.call("join", **fields, invite=host.feed.guest_invite)


async def is_admitted(host: GuestHost, credentials: str) -> bool:
    """Return whether a request and a socket are let in. Both must get the same answer."""
    status = (await get(host, f"{API}/app", credentials)).status
    async with outside_socket(host, credentials) as socket:
        first = await socket.live.receive()
    return {(200, "app"): True, (403, "error"): False}[status, first["type"]]


def code_of(host: GuestHost) -> str:
    return f"invite={host.feed.guest_invite}"


def pass_of(keys: Keys, server: str = NAME) -> str:
    return f"pass={(keys.identity.public_key + keys.sign_link(pass_digest(server))).hex()}"


def test_url_is_written_as_a_browser_writes_its_origin() -> None:
    assert parse_public_url(" HTTPS://Craps.Example.org:443/ ") == URL
    assert parse_public_url(NAME) == URL
    assert parse_public_url(f"{URL}:8443") == f"{URL}:8443"


@pytest.mark.parametrize(
    "text",
    [f"{NAME}/a", f"http://{NAME}", f"{URL}/a", f"{URL}:0", f"{URL}:65536", "https://a@b", ""],
)
def test_other_urls_are_refused(text: str) -> None:
    with pytest.raises(ValueError, match="must be https://NAME"):
        parse_public_url(text)


@pytest.mark.parametrize("text", ["caddy", "0.0.0.0/0"])
def test_proxy_needs_an_address_of_its_own(text: str) -> None:
    with pytest.raises(ValueError, match="not the proxy's IP address"):
        parse_proxy(text)


@pytest.mark.parametrize(
    ("peer", "headers", "client"),
    [
        ("127.0.0.1", {FORWARDED: f"10.0.0.5, {CLIENT}"}, CLIENT),
        ("172.17.0.1", {FORWARDED: CLIENT}, CLIENT),
        ("::1", {FORWARDED: "10.0.0.5"}, "10.0.0.5"),
        ("127.0.0.1", {FORWARDED: "2001:db8::1%" + "a" * 52}, "2001:db8::1"),
        ("127.0.0.1", {FORWARDED: "a" * 64}, PROXY),
        ("127.0.0.1", {}, PROXY),
        ("10.0.0.5", {FORWARDED: CLIENT}, PROXY),
        ("10.0.0.5", {"host": NAME}, PROXY),
        ("10.0.0.5", {"host": "127.0.0.1:7777"}, PROXY),
        ("93.184.216.34", {}, PROXY),
        ("10.0.0.5", {}, None),
    ],
)
def test_only_the_proxy_is_believed_and_no_header_makes_a_request_local(
    peer: str, headers: dict[str, str], client: str | None
) -> None:
    proxy = ReverseProxy(lambda: URL, [parse_proxy("172.17.0.0/16")])
    request = proxy.resolve(replace(request_for("/", b"", **headers), address=peer))
    assert (request.is_outside, request.address) == (client is not None, client or peer)


async def test_each_request_on_a_proxys_connection_is_charged_to_its_own_client(
    nursery: trio.Nursery,
) -> None:
    budget, payers = Budget(1 << 20), list[Client]()

    async def handle(_request: HttpRequest) -> Response:
        payers.extend(ticket.payer for ticket in budget._tickets.values())
        return Response(200)

    listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
    server = HttpServer(handle, budget, proxy=ReverseProxy(lambda: URL, ()))
    nursery.start_soon(budget.run)
    nursery.start_soon(server.serve, listeners)
    clients = CLIENT, "198.51.100.8"
    async with await trio.open_tcp_stream(*listeners[0].socket.getsockname()) as stream:
        for client in clients:
            head = f"GET / HTTP/1.1\r\nHost: {NAME}\r\n{FORWARDED}: {client}\r\n\r\n"
            await stream.send_all(head[:-2].encode())
            await trio.testing.wait_all_tasks_blocked(0.05)
            assert [ticket.client.name for ticket in budget._tickets.values()] == [PROXY]
            await stream.send_all(b"\r\n")
            await stream.receive_some()
        await trio.testing.wait_all_tasks_blocked()
        assert [ticket.client.part for ticket in budget._tickets.values()] == [Part.ENTRANCE]
    assert payers == [Client(Part.STRANGERS, client) for client in clients]


@pytest.mark.parametrize(
    ("rest", "sender"),
    [("\r\n", CLIENT), ("", PROXY), ("Padding: a", PROXY), (f"{FORWARDED}: ::2\r\n\r\n", "::2")],
)
def test_sender_is_known_only_from_a_complete_head(rest: str, sender: str) -> None:
    start = f"GET / HTTP/1.1\r\n{FORWARDED}: {CLIENT}\r\n{rest}"
    assert ReverseProxy(lambda: URL, ()).sender_of(start.encode()) == sender


def test_clients_are_one_address_from_a_forgery_until_a_check_passes() -> None:
    proxy = ReverseProxy(lambda: URL, ())

    def request(client: str, peer: str = "127.0.0.1") -> HttpRequest:
        return replace(request_for("/", b"", **{FORWARDED: client}), address=peer)

    open_socket = proxy.resolve(request(CLIENT))
    head = f"GET / HTTP/1.1\r\n{FORWARDED}: {CLIENT}\r\n\r\n".encode()
    for check, address in (
        (request(FORGED_ADDRESS), PROXY),
        (request("10.0.0.9", peer="10.0.0.5"), PROXY),
        (request(f"{FORGED_ADDRESS}, 10.0.0.9"), CLIENT),
    ):
        query = proxy.check_query()
        ((_, report),) = proxy.resolve(replace(check, query=query)).reply_headers
        arrival = proxy.arrival_of(query, report)
        assert arrival is not None
        proxy.record_check(arrival)
        assert proxy.resolve(request(CLIENT)).address == address
        assert proxy.resolve(open_socket).address == address
        assert proxy.sender_of(head) == address


async def test_flood_through_the_proxy_is_shed_but_a_seats_connection_is_not(
    lobby: GuestHost,
) -> None:
    budget = Budget(1 << 20)
    server = HttpServer(lobby.server.handle_request, budget, proxy=lobby.server.proxy)
    budget.client("a seat", CLIENT)

    def is_shed(client: str) -> bool:
        near, far = socketpair()
        with near, far:
            body = f"\r\n{FORWARDED}: {CLIENT}\r\n"
            far.sendall(f"POST / HTTP/1.1\r\nX-Forwarded-For: {client}\r\n\r\n{body}".encode())
            near.recv(1, MSG_PEEK)  # It waits for the data.
            return server._sheds("127.0.0.1", near)

    assert any(is_shed(f"203.0.113.{number}") for number in range(100))
    assert not is_shed(CLIENT)


async def test_without_the_code_only_the_pages_files_are_served(host: GuestHost) -> None:
    assert (await get(host, "/")).status == 200
    assert (await get(host, "/guests.svg")).status == 404
    for credentials in "", "invite=", f"invite={'0' * 32}", pass_of(MAL):
        assert not await is_admitted(host, credentials)
        for route in ROUTES:
            if route.method:
                request = from_outside(host, API + route.path, credentials)
                response = await host.server.handle_request(replace(request, method=route.method))
                assert isinstance(response, Response)
                assert response.status == 403, route.path
                assert b'"needs_link"' in response.body, route.path
    assert (await host.fetch(f"{API}/table")).status == 200, "the Wi-Fi needs no code"


async def test_password_and_cookies_of_a_proxy_change_nothing(host: GuestHost) -> None:
    ours = f"{CREDENTIALS_COOKIE}={code_of(host)}"
    for cookie, status in (f"a=1; {ours}; b=2", 200), (f"other{ours}", 403), (f"a={ours}", 403):
        response = await get(host, f"{API}/app", cookie=cookie, authorization="Basic dGVhbTpkaWNl")
        assert response.status == status, cookie
        assert "WWW-Authenticate" not in dict(response.headers)


@pytest.mark.parametrize(
    ("status", "locations", "words"),
    [
        (101, [], "leads to another server (status 101): point the proxy at port 7777"),
        (200, [], "shows another web site"),
        (302, [f"{OTHER_URL}/in?token=1", "/"], f"redirects to {OTHER_URL}/in (status 302)"),
        (307, ["/" + "a" * 500], f"redirects to /{'a' * 99} (status"),
        (308, ["\x9b2J"], "redirects to another address"),
        (301, [], "redirects to another address"),
        (401, [], "asks for a password"),
        (403, [], "refuses this computer"),
        (404, [], "pass all paths of this name to port 7777"),
        (429, [], "limits requests"),
        (502, [], "cannot reach this table (status 502): point the proxy at port 7777"),
        (599, [], "(status 599): look for the reason in the proxy's log"),
    ],
)
def test_check_names_what_the_proxy_has_answered(
    status: int, locations: list[str], words: str
) -> None:
    headers = Headers([("Location", each) for each in locations])
    assert words in explain_reply(http11.Response(status, "", headers), 7777)


def test_server_on_loopback_tells_its_operator_how_to_admit_a_proxy_elsewhere() -> None:
    reply = http11.Response(502, "", http11.Headers())
    assert "--trusted-proxy" in explain_reply(reply, 7777, is_loopback_only=True)
    assert "--trusted-proxy" not in explain_reply(reply, 7777)


async def test_code_shows_the_table_but_no_local_address(host: GuestHost) -> None:
    local = host.server.address.value
    while not host.table.view().guest_servers:
        await host.feed._updated.wait()
    for path in "app", "table", "players", "report", "failover-frame":
        response = await get(host, f"{API}/{path}", code_of(host), origin=URL)
        assert response.status == 200
        assert local.rpartition(":")[0] not in repr(response)
    assert (await get(host, f"{API}/invite", code_of(host))).status == 403
    for origin in f"http://{local}", f"http://{NAME}", "https://other.example":
        assert (await get(host, f"{API}/table", code_of(host), origin=origin)).status == 403
        assert (await get(host, f"{API}/live", origin=origin)).status == 403


@pytest.mark.slow
@pytest.mark.skipif(sys.platform == "win32", reason="Windows cannot rename an open file")
async def test_unreadable_store_shows_no_local_path(host: GuestHost, tmp_path: Path) -> None:
    assert (await get(host, f"{API}/rolls/1", code_of(host))).status == 404
    (store,) = (table.root / STORE_FILE for table in host.node.data_dir.tables())
    moved = store.rename(tmp_path / "moved")
    response = await get(host, f"{API}/rolls/1", code_of(host))
    moved.rename(store)
    assert tmp_path.name not in response.body.decode()
    assert response.status == 500


async def test_public_code_invites_no_computer(host: GuestHost) -> None:
    group, key = host.table.group, MAL.identity.public_key
    for code, invites in (host.invite, True), (host.feed.guest_invite, False):
        secret = bytes.fromhex(code)
        assert group.admission.invites_computer(group.roster, group.codes(), key, secret) == invites


@pytest.mark.slow
async def test_removal_keeps_the_link_and_reset_keeps_only_the_seats(host: GuestHost) -> None:
    code, local_code = code_of(host), host.invite
    for keys, name in (GUS, "Gus"), (MAL, "Mal"):
        await ask(host, keys, name)
        await host.wait_for_guest(name)
    await host.table.member.remove("Mal")
    assert host.invite != local_code
    assert await is_admitted(host, code)
    await Control(host.node).call(ResetInvite())
    assert await is_admitted(host, code_of(host))
    assert await is_admitted(host, pass_of(GUS))
    for refused in code, pass_of(MAL), pass_of(GUS, host.server.address.value):
        assert not await is_admitted(host, refused)


@pytest.mark.slow
async def test_only_a_phone_that_nobody_has_removed_needs_no_code(host: GuestHost) -> None:
    driver = host.table.driver
    for keys, name in (GUS, "Gus"), (MAL, "Mal"):
        await ask(host, keys, name)
        await host.wait_for_guest(name)
    members = host.table.runtime.replica.final.membership.members
    passes = [pass_of(keys) for keys in (host.node.keys, GUS, MAL)]
    assert [await is_admitted(host, each) for each in passes] == [False, True, True]
    await host.table.member.remove("Mal")
    await until(lambda: driver.group.roster.is_removed(MAL.identity.public_key))
    driver.group.set_roster(driver.group.roster.let_back("Mal").remove([Entry.of(members[1])]))
    assert [await is_admitted(host, each) for each in passes] == [False, False, False]


async def test_pass_counts_only_at_a_table_that_still_has_its_address(
    host: GuestHost, monkeypatch: pytest.MonkeyPatch
) -> None:
    await ask(host, GUS, "Gus")
    await host.wait_for_guest("Gus")
    request = from_outside(host, f"{API}/app", pass_of(GUS))
    assert host.server.visitor(request).address == CLIENT
    with monkeypatch.context() as patch:
        patch.setattr(host.table.group, "role", None)  # As while the group is being opened.
        with pytest.raises(OperatorError, match="link"):
            host.server.visitor(request)
    await host.server.set_public_url("https://other.example")
    with pytest.raises(OperatorError, match="link"):
        host.server.visitor(request)


async def test_code_admits_nobody_before_the_group_has_a_lobby_or_a_table(
    host: GuestHost, monkeypatch: pytest.MonkeyPatch
) -> None:
    request = from_outside(host, f"{API}/app", code_of(host))
    assert host.server.visitor(request).address == CLIENT
    with monkeypatch.context() as patch:
        patch.setattr(host.table.group, "role", None)
        with pytest.raises(OperatorError, match="link"):
            host.server.visitor(request)


@pytest.mark.slow
async def test_no_code_outlasts_its_address_but_a_seat_does(host: GuestHost) -> None:
    await ask(host, GUS, "Gus")
    await host.wait_for_guest("Gus")
    driver, seen = host.table.driver, set[str]()
    envelope = (await host.join_fields(MAL, "Mal"))["envelope"]
    for url in OTHER_URL, URL, "", OTHER_URL:
        if driver.group.public_url:
            seen |= {host.feed.guest_invite, host.invite}
        await host.server.set_public_url(url)
        for code in seen:
            driver.requests.receive_phone(envelope, RELAY, bytes.fromhex(code), withdraws=False)
            assert [request.uninvited for request in driver.requests.pending()] == [True]
            assert not url or not await is_admitted(host, f"invite={code}")
    assert await is_admitted(host, code_of(host))
    assert await is_admitted(host, pass_of(GUS, OTHER_NAME))


async def test_new_address_keeps_the_places_in_a_lobby(lobby: GuestHost) -> None:
    await ask(lobby, GUS, "Gus")
    await lobby.server.set_public_url(OTHER_URL)
    assert await is_admitted(lobby, pass_of(GUS, OTHER_NAME))


async def test_restart_keeps_the_code_only_under_the_same_address(lobby: GuestHost) -> None:
    group = (await lobby.node.driver()).group

    def code_after_start(option: str) -> bytes:
        player = replace(group.player, public_url=option)
        return OpenGroup(player, group.id, group.results, group.events, group.notices).phone_secret

    first = group.phone_secret
    group.set_public_url(URL)
    assert code_after_start("") == code_after_start(URL) == first
    second = code_after_start(OTHER_URL)
    assert code_after_start(OTHER_URL) == second
    assert len({first, second, code_after_start(""), code_after_start(OTHER_URL)}) == 4


async def test_phone_in_the_lobby_keeps_its_place_after_a_reset(lobby: GuestHost) -> None:
    code = code_of(lobby)
    assert (await ask(lobby, GUS, "Gus"))["status"] == "seated"
    await Control(lobby.node).call(ResetInvite())
    assert not await is_admitted(lobby, code)
    assert await is_admitted(lobby, pass_of(GUS))
    await lobby.start_game()
    assert await is_admitted(lobby, pass_of(GUS))


async def test_pass_from_a_blocked_address_does_not_outlast_a_reset(lobby: GuestHost) -> None:
    await ask(lobby, MAL, "Mal")
    await Control(lobby.node).call(ResetInvite())
    async with outside_socket(lobby, pass_of(MAL)) as socket:
        # Only a change of the shown lobby makes the server check an idle socket again.
        while len((await socket.next("app"))["state"]["lobby"]["players"]) < 2:
            pass
        (await lobby.node.driver()).requests.decide_address(PROXY, "blocked")
        assert not await is_admitted(lobby, pass_of(MAL))
        assert (await socket.next("error"))["code"] == "needs_link"


@pytest.mark.parametrize("resets", [True, False])
async def test_watcher_is_cut_off_when_the_link_ends(host: GuestHost, *, resets: bool) -> None:
    async with outside_socket(host, code_of(host)) as socket:
        await socket.next("table")
        await (Control(host.node).call(ResetInvite()) if resets else host.server.set_public_url(""))
        assert (await socket.next("error"))["code"] == "needs_link"
        assert socket.document["guest_address"] == URL


@pytest.mark.slow
async def test_socket_of_a_seat_outlasts_a_reset_but_not_its_removal(host: GuestHost) -> None:
    await ask(host, GUS, "Gus")
    await host.wait_for_guest("Gus")
    async with outside_socket(host, f"{code_of(host)}&{pass_of(GUS)}") as socket:
        await socket.next("table")
        await Control(host.node).call(ResetInvite())
        assert (await socket.call("join", **await host.join_fields(GUS, "Gus")))["status"] == "done"
        await host.table.member.remove("Gus")
        assert (await socket.next("error"))["code"] == "needs_link"


@pytest.mark.extended
async def test_seat_and_its_socket_outlast_every_moment_of_a_move(host: GuestHost) -> None:
    await ask(host, GUS, "Gus")
    await host.wait_for_guest("Gus")
    old, key = host.table, GUS.identity.public_key
    async with outside_socket(host, f"{pass_of(GUS)}&key={key.hex()}") as socket:
        slot = (await socket.next_view())["me"]
        signatures = old.member._signatures
        signatures.set(signatures.value.leave())  # A sole validator never takes that back.
        await until(lambda: old.view().next_game.is_possible)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(Control(host.node).call, NextGame())
            await old.runtime.ended.wait()
            assert (host.node.table, host.server.is_seated(key)) == (None, True)
        while (view := await socket.next_view())["chain"] == old.runtime.table.chain_id.hex():
            pass
    assert view["me"] == slot > 0
    assert await is_admitted(host, pass_of(GUS))


async def test_sockets_without_the_code_do_not_evict_a_phone_in_the_lobby(lobby: GuestHost) -> None:
    lobby.server.budget.bytes_max = 256 << 10
    unfinished = raw.frame(bytes(4_000))[:-1]
    async with outside_socket(lobby, code_of(lobby)) as socket, AsyncExitStack() as stack:
        await socket.next("app")
        for number in range(16):
            stream = await trio.open_tcp_stream(*parse_address(lobby.address))
            stack.push_async_exit(stream)
            client = f"{FORWARDED}: 203.0.113.{number}\r\n"
            await stream.send_all(raw.handshake(NAME, client) + unfinished)
            await stream.receive_some()
            await trio.testing.wait_all_tasks_blocked()
        assert len(lobby.server.live.admitted) == 1


@pytest.mark.slow
async def test_socket_that_looked_local_ends_when_the_table_becomes_public(host: GuestHost) -> None:
    await host.server.set_public_url("")
    async with host.socket() as socket:
        await socket.next("table")
        await host.server.set_public_url(URL)
        assert (await socket.next("error"))["code"] == "needs_link"


async def test_pages_policy_does_not_repeat_the_host_that_a_proxy_has_set(host: GuestHost) -> None:
    request = replace(from_outside(host, "/", ""), headers={"host": "10.0.0.9:7777"})
    response = await host.server.handle_request(request)
    assert "connect-src 'self';" in repr(response)
    assert "10.0.0.9" not in repr(response)


async def test_proxy_is_refused_until_the_address_is_entered(host: GuestHost) -> None:
    roster = host.node.data_dir.roster(host.table.group.id)
    assert load_roster(roster).public_url == URL
    await host.server.set_public_url("")
    assert not load_roster(roster).public_url
    assert (await host.fetch(f"{API}/table", b"", **{FORWARDED: CLIENT})).status == 421
