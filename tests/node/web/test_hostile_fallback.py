"""A guest's page must limit what a dishonest member's guest server can do after a failover."""

import json
import re
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from queue import Queue
from typing import Any
from unittest.mock import patch

import pytest
import trio
from msgspec.structs import replace
from playwright.sync_api import Page, expect
from websockets import Frame, Headers, Opcode, Request, ServerProtocol, State

from consensus.encoding import decode_as, encode
from node.app.servers import Servers
from node.group.admission.policy import Approves
from node.group.next_table.situation import Situation
from node.lifecycle.node import Node, NodeOptions
from node.replica.genesis import Descriptor, Origin, chain_id_of
from node.storage.config import DataDir, read_config
from node.storage.table_file import load_table
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.node.processes import wait_until
from tests.node.web.apps import fetch
from tests.node.web.conftest import (
    GUEST_INVITES,
    Visit,
    play_one_roll,
    start_guest_server,
    store_table,
    wait_for_table,
)
from tests.node.web.interception import Interceptor, Message
from tests.node.web.pages import skip_ahead
from tests.node.web.phones import FRAME_IS_LOADED_JS, sit_down
from tests.node.web.playing import TAP_ALL_JS, bet_on_field

pytestmark = [pytest.mark.extended, pytest.mark.page_modules]

HEARTBEAT_SECONDS = 0.5
EXPECT_ERROR_JS = """() => {
  window.reported = "";
  addEventListener("error", (event) => {
    window.reported = event.error.name;
    event.preventDefault();
  }, { once: true });
}"""
RECONNECT_JS = """async () => {
  (await (await import("/net/live.js")).readySocket())?.close();
  setTimeout(() => dispatchEvent(new Event("online")));
}"""
"""Closes the page's socket, and ends the wait before the next one."""


class HostileServer(ThreadingHTTPServer):
    """A guest server that serves the host's table with forged fields, and forwards nothing.

    Attributes:
        forged_view: Fields that replace those of the real view. With None, it sends no state.
        forge: Changes the rest of the state in place.
        app: The app state that it sends.
        service: Its answer to each GET.
        reply: The result of each action and join request. With None, it never answers.
        received: The messages that it has received.
    """

    def __init__(self, guest_url: str) -> None:
        super().__init__(("127.0.0.1", 0), HostileHandler)
        self.guest_url = guest_url
        self.address = f"127.0.0.1:{self.server_port}"
        self.forged_view: dict[str, Any] | None = {}
        self.forge: Callable[[Any], object] = lambda _state: None
        self.reply: object = None
        self.service: Message = {}
        self.app: dict[str, Any] = {"stage": "table"}
        self.received: list[Message] = []
        self.stopped = threading.Event()

    def count(self, kind: str) -> int:
        return sum(message["type"] == kind for message in self.received)

    def answer(self, message: Message) -> Iterator[Message]:
        self.received.append(message)
        if message["type"] == "hello":
            yield {"type": "app", "state": self.app}
            if self.forged_view is not None:
                state = fetch(f"{self.guest_url}api/v1/table?as={message['key']}")[1]
                state["host"] = "Mallory"
                state["view"] |= {"table": "Forged", **self.forged_view}
                self.forge(state)
                yield {"type": "table", "patch": state, "reset": True, "key": message["key"]}
        elif "envelope" in message and self.reply is not None:
            yield {"type": "reply", "id": message["id"], "result": self.reply}


class HostileHandler(BaseHTTPRequestHandler):
    server: HostileServer

    def do_GET(self) -> None:
        with suppress(OSError):
            if "Upgrade" in self.headers:
                self.serve_socket()
            else:
                self.server.received.append({"type": "GET", "target": self.path})
                self.wfile.write(b"HTTP/1.0 200 OK\r\nAccess-Control-Allow-Origin: *\r\n\r\n")
                self.wfile.write(json.dumps(self.server.service).encode())

    def serve_socket(self) -> None:
        def send(message: Message) -> None:
            self.wfile.write(Frame(Opcode.TEXT, json.dumps(message).encode()).serialize(mask=False))

        socket, text = ServerProtocol(state=State.OPEN), b""
        request = Request(self.path, Headers(self.headers.items()))
        self.wfile.write(socket.accept(request).serialize())
        self.connection.settimeout(HEARTBEAT_SECONDS)
        while socket.state is State.OPEN and not self.server.stopped.is_set():
            try:
                if not (data := self.connection.recv(4096)):
                    return
                socket.receive_data(data)
            except TimeoutError:
                send({"type": "heartbeat"})
            for event in socket.events_received():
                if isinstance(event, Frame) and event.opcode in {Opcode.TEXT, Opcode.CONT}:
                    text += event.data
                    if event.fin:
                        for answer in self.server.answer(json.loads(text)):
                            send(answer)
                        text = b""


@pytest.fixture(scope="module")
def host(data_dir: Path) -> Iterator[tuple[Node, str, trio.lowlevel.TrioToken]]:
    """Anna's node, its page's link and its event loop. Playwright's loop occupies this thread."""
    keys, directory = store_table({"Anna": data_dir})["Anna"], DataDir(data_dir)
    node = Node(directory, NodeOptions(approves=Approves.EVERYONE), keys)
    started: Queue[tuple[Node, str, trio.lowlevel.TrioToken]] = Queue()

    async def run() -> None:
        async with node.running() as nursery:
            node.resume(read_config(directory), load_table(directory.require_current().table))
            link = await Servers(node, nursery).page.link(0, "")
            started.put((node, link, trio.lowlevel.current_trio_token()))
            await node.wait_stopped()

    with ThreadPoolExecutor(1) as thread:
        running = thread.submit(trio.run, run)
        yield (result := started.get(timeout=TIMEOUT_SECONDS))
        result[2].run_sync_soon(node.go_home)
        running.result()


@pytest.fixture(scope="module")
def guest_url(host: tuple[Node, str, trio.lowlevel.TrioToken]) -> str:
    wait_for_table(host[1])
    return start_guest_server(host[1])


@pytest.fixture
def hostile(
    host: tuple[Node, str, trio.lowlevel.TrioToken], guest_url: str
) -> Iterator[HostileServer]:
    """A hostile server that the table lists as Anna's, while the real one serves the page."""
    node, _, loop = host

    async def announce(address: str) -> None:
        table = await node.at_table()
        table.runtime.announcer.set_guest_address(address)
        with trio.fail_after(TIMEOUT_SECONDS):
            while True:
                if table.view().guest_servers == (("Anna", address),):
                    return
                await trio.sleep(0.05)

    with HostileServer(guest_url) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        trio.from_thread.run(announce, server.address, trio_token=loop)
        yield server
        server.stopped.set()
        server.shutdown()


def cut_off_host(phone: Page, hostile: HostileServer) -> Interceptor:
    """Make the host's API unreachable, and wait until the page has connected to `hostile`."""
    phone.wait_for_function(FRAME_IS_LOADED_JS)
    phone.route(f"{hostile.guest_url}api/**", lambda route: route.abort())
    wire = Interceptor(phone)
    wire.on_sent["hello"] = lambda sent: (
        sent.forward() if hostile.address in sent.url else sent.disconnect()
    )
    phone.evaluate(RECONNECT_JS)
    wire.wait_until(lambda: hostile.count("hello"))
    return wire


def lose_host(phone: Page, hostile: HostileServer) -> Interceptor:
    """Like `cut_off_host`, and wait until the page shows the forged table."""
    wire = cut_off_host(phone, hostile)
    expect(phone.locator("#bar")).not_to_contain_text("Friday")
    return wire


def regain_host(wire: Interceptor) -> None:
    """Make the host reachable again, and hasten the page's looks until it has gone back."""

    def has_returned() -> bool:
        skip_ahead(phone, 3_000)
        phone.evaluate("import('/net/probes.js').then((m) => m.returnToOriginal())")
        return not phone.evaluate("import('/net/servers.js').then((m) => m.hasFailedOver())")

    phone = wire.page
    wire.on_sent.clear()
    phone.unroute_all()
    wait_until(has_returned)
    expect(phone.locator("#bar")).to_contain_text("Friday")
    expect(phone.locator(".trust")).to_be_visible()


def test_fallback_cannot_add_elements_or_addresses_to_the_page(
    visit: Visit, hostile: HostileServer
) -> None:
    """Either could lead the guest to a page that the fallback controls."""
    link = {"tag": "a", "properties": {"href": "http://192.0.2.1/"}, "children": ["Rejoin"]}
    hostile.forged_view = {"table": [link], "guest_servers": [["Anna", "192.0.2.1:7777"]]}
    networks = {"eth0": "192.0.2.1", "eth1": "192.0.2.1"}
    hostile.forge = lambda state: state.update(guest_address="192.0.2.1", guest_networks=networks)
    phone = sit_down(visit, hostile.guest_url, "Ben")
    expect(phone.locator("#players .me:not(.watching)")).to_be_visible()
    lose_host(phone, hostile)
    phone.locator("#bar .table").click()
    expect(phone.locator("figure.qr strong")).to_have_text(hostile.address)
    store = phone.evaluate_handle("import('/lib/store.js')")
    servers = store.evaluate("({ game }) => `${game.view.guest_servers}`")
    assert "192.0.2.1" not in phone.content() + servers


def test_fallback_gets_one_signature_per_tap_and_its_results_do_not_outlast_it(
    visit: Visit, hostile: HostileServer
) -> None:
    hostile.forged_view = {"seq": 1_000}
    hostile.reply = [{"height": 0, "refused": "sign it again"}]
    phone = sit_down(visit, hostile.guest_url, "Cleo")
    expect(phone.locator("#players .me:not(.watching)")).to_be_visible()
    wire = lose_host(phone, hostile)
    phone.locator("#bet-field").click()
    expect(phone.locator("body > .toast")).to_have_text("Sign it again.")
    assert hostile.count("action") == 1

    hostile.reply = None
    phone.locator("#bet-field").click()
    wire.wait_until(lambda: hostile.count("action") == 2)
    regain_host(wire)
    expect(phone.locator("#bet-field .my-chip")).to_have_count(0)
    bet_on_field(phone, 5)


def test_malformed_value_from_a_fallback_leaves_no_tap_pending(
    visit: Visit, hostile: HostileServer
) -> None:
    def tap_twice(result: Message) -> None:
        hostile.reply = [result, result]
        phone.evaluate(EXPECT_ERROR_JS)
        phone.evaluate(TAP_ALL_JS, ["#bet-field"] * 2)
        expect(phone.locator("#bet-field .my-chip")).to_have_count(0)
        assert phone.evaluate("window.reported") == "TypeError"

    phone = sit_down(visit, hostile.guest_url, "Kim")
    expect(phone.locator("#players .me:not(.watching)")).to_be_visible()
    wire = lose_host(phone, hostile)
    tap_twice({"refused": "no", "text": {"code": {"toString": 0}}})
    tap_twice({"height": {"toString": 0}})
    hostile.forged_view = {"session": 0.5, "table": "Half a session"}
    phone.evaluate(RECONNECT_JS)
    expect(phone.locator("#bar")).to_contain_text("Half a session")
    tap_twice({})
    regain_host(wire)
    bet_on_field(phone, 5)


def test_fallback_cannot_add_validators_rename_the_house_or_make_the_page_reload(
    visit: Visit, hostile: HostileServer
) -> None:
    def forge(state: Any) -> None:
        view = state["view"]
        anna = view["players"][0] | {"name": "Nobody"}
        view["players"] = [anna, *view["players"][1:], anna, anna, anna]
        view["validator_slots"] = [0, *range(len(view["players"]))[-3:]]

    hostile.forge, hostile.app = forge, {"stage": "lobby", "build": "0-other"}
    phone = sit_down(visit, hostile.guest_url, "Finn")
    phone.evaluate("window.stays = true; addEventListener('beforeunload', () => (stays = false))")
    lose_host(phone, hostile)
    expect(phone.locator("#bar")).to_contain_text("Forged")
    expect(phone.locator(".trust")).to_contain_text("Anna is the house here")
    assert phone.evaluate("window.stays"), "the page would be gone, because its own server is down"


def test_page_refuses_the_descriptor_of_another_table(visit: Visit, hostile: HostileServer) -> None:
    def forge(state: Any) -> None:
        state["chain"] = bytes(32).hex()

    phone = sit_down(visit, hostile.guest_url, "Gus")
    hostile.forge = forge
    cut_off_host(phone, hostile)
    store = phone.evaluate_handle("import('/lib/store.js')")
    phone.wait_for_function(
        "({ game }) => /rules that are not/.test(game.connectionError)", arg=store
    )
    expect(phone.locator("#bar")).to_contain_text("Friday")


def invent_continuation(state: Any, height: int, **changes: Any) -> None:
    """Make `state` that of a table which continues from the block at `height`."""
    descriptor = decode_as(bytes.fromhex(state["descriptor"]), Descriptor)
    origin = Origin(chain_id_of(descriptor), height, bytes(32), ("Anna",))
    descriptor = replace(descriptor, continues=origin.chain_id, origins=(origin,), **changes)
    state.update(chain=chain_id_of(descriptor).hex(), descriptor=encode(descriptor).hex())
    state.update(proof=None, account_proof=None)


def test_invented_continuation_cannot_pose_as_the_players_computers(
    visit: Visit, hostile: HostileServer
) -> None:
    def forge(trick: str, state: Any) -> None:
        state["view"]["table"] = trick
        (anna,) = decode_as(bytes.fromhex(state["descriptor"]), Descriptor).members
        members = {
            "Other key": [replace(anna, consensus_key=bytes(32))],
            "Other name": [replace(anna, nickname="Carl")],
            "Twice": [anna, anna],
        }[trick]
        invent_continuation(state, 10**6, members=members, validators=[*range(len(members))])
        state["founding_keys"] = [[each.nickname, each.consensus_key.hex()] for each in members]

    phone = sit_down(visit, hostile.guest_url, "Lou")
    lose_host(phone, hostile)
    expect(phone.locator(".trust")).to_contain_text("Anna is the house here")
    for trick in ("Other key", "Other name", "Twice"):  # The page judges each table by itself.
        hostile.forge = partial(forge, trick)
        phone.evaluate(RECONNECT_JS)
        expect(phone.locator("#bar")).to_contain_text(trick)
        expect(phone.locator(".trust")).to_contain_text("Unknown computers")
        expect(phone.locator("#hint")).to_contain_text("can’t tell who makes the dice")


def test_page_drops_a_discarded_roll_without_alarm_and_returns_to_a_table_that_plays_on(
    visit: Visit, hostile: HostileServer
) -> None:
    phone = sit_down(visit, hostile.guest_url, "Nia")
    play_one_roll(hostile.guest_url, phone)
    proven = phone.locator("#history li:last-child[title^='Rolled by Anna']")
    expect(proven).to_have_count(1)
    hostile.forge = lambda state: invent_continuation(state, 1)
    wire = lose_host(phone, hostile)
    expect(phone.locator("#hint")).to_contain_text("rolls that you saw may not count")
    expect(proven).to_have_count(0)
    regain_host(wire)
    expect(proven).to_have_count(1)
    expect(phone.locator(".trust")).to_contain_text("Anna is the house here")


def test_page_claims_no_pause_at_a_suspended_host_and_leaves_once_a_fallback_plays(
    visit: Visit, hostile: HostileServer, host: tuple[Node, str, trio.lowlevel.TrioToken]
) -> None:
    phone, table = sit_down(visit, hostile.guest_url, "Ola"), host[0].table
    assert table is not None
    service = fetch(f"{hostile.guest_url}api/v1/service")[1]
    hostile.forge = lambda state: state.update(service="playing")
    hostile.service = service | {"status": "waiting"}
    with patch.object(Situation, "is_suspended", True):
        expect(phone.locator("#headline")).to_have_text("No contact with the table.")
        phone.evaluate("import('/net/probes.js').then((m) => m.leaveIfStranded(() => false))")
        wait_until(lambda: hostile.count("GET") > 1)
        assert not hostile.count("hello")
        assert not re.search("paused|safe", phone.inner_text("body"), re.IGNORECASE)
        hostile.service = service
        expect(phone.locator("#bar")).to_contain_text("Forged")


def test_page_takes_no_table_of_another_group_from_a_fallback(
    visit: Visit, hostile: HostileServer
) -> None:
    """The page would otherwise sign for the fallback with the key of that group."""
    phone = sit_down(visit, hostile.guest_url, "Hal")
    expect(phone.locator("#bar")).to_contain_text("Friday")
    hostile.forge = lambda state: state.update(group="ab" * 16)
    wire = cut_off_host(phone, hostile)
    wire.wait_until(lambda: hostile.count("hello") > 1)  # It has dropped the first socket.
    expect(phone.locator("#bar")).to_contain_text("Friday")


def test_fallback_does_not_get_the_guest_invite(visit: Visit, hostile: HostileServer) -> None:
    invite = GUEST_INVITES[hostile.guest_url]
    hostile.reply = {"status": "refused", "refused": "no"}
    phone = visit(f"{hostile.guest_url}#invite={invite}")
    lose_host(phone, hostile)
    phone.locator("#name").fill("Dan")
    phone.get_by_role("button", name="Take a seat").click()
    expect(phone.get_by_role("alert")).to_contain_text("No")
    assert hostile.count("join") == 1
    assert invite not in json.dumps(hostile.received)


def test_page_leaves_a_server_that_sends_only_heartbeats(
    visit: Visit, hostile: HostileServer
) -> None:
    """An honest guest server does that too, while its node is down."""
    hostile.forged_view = None
    phone = visit(hostile.guest_url)
    cut_off_host(phone, hostile)
    phone.wait_for_event("request", lambda request: request.url.startswith(hostile.guest_url))


def test_failover_frame_that_fails_to_load_is_requested_again(
    visit: Visit, hostile: HostileServer
) -> None:
    phone = visit(hostile.guest_url)
    phone.route("**/failover-frame", lambda route: route.abort(), times=1)
    with phone.expect_event("requestfailed", lambda request: "failover-frame" in request.url):
        phone.reload()
    lose_host(phone, hostile)
