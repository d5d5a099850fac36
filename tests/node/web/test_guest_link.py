"""The page's MQTT client, Noise handshake and link, in Chromium against real brokers and nodes."""

import json
import subprocess
from base64 import b64encode
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Event, Thread
from typing import Any

import pytest
import trio
from msgspec.structs import replace
from playwright.sync_api import Browser, Page

from node.control.control_socket import open_control
from node.control.requests import DecideRequest
from node.replica.genesis import Join
from node.storage.config import DataDir
from node.storage.internet import InternetSettings, write_internet
from node.storage.keystore import Keys, credentials_of
from node.storage.table_file import member_of, sign_join
from node.web.api.routes import LIVE_PATH
from node.web.guests.server import PARTY_BYTES
from node.web.http.budget import Budget
from node.web.http.channel import Channel, Piece
from node.web.http.server import JSON, HttpRequest, Identify, Response, Upgrade
from node.web.site.gateway import Gateway
from tests.fork_server import QuickPopen
from tests.harness.hangs import TIMEOUT_MS, TIMEOUT_SECONDS
from tests.harness.servers import Authority, running_mosquitto, running_nats
from tests.node.web.conftest import BITCRAPS, ROOT, store_table
from tests.vectors import NOISE_PSK_VECTOR
from transport.broker.session import parse_broker_url
from transport.link import Credentials

pytestmark = pytest.mark.extended

SECRET = bytes(range(16))
SET_UP_JS = """async (timeoutMs) => {
  for (const name of ["site/noise", "site/link", "net/seat_pass", "net/patches", "verify/proof"])
    Object.assign(window, await import(`/${name}.js`));
  window.linkTo = (relays, group, node) => {
    const secret = digest("guest-link", fromHex(group)).slice(0, 16);
    window.link = new GuestLink({ relays, secret, node: fromHex(node) });
  };
  window.openSocket = (...messages) => {
    Object.assign(window, { received: [], isClosed: false });
    return link.openChannel({
      signal: new AbortController().signal,
      onOpen: (send) => messages.forEach((message) => send(JSON.stringify(message))),
      onMessage: (text) => received.push(text),
      onClose: () => (isClosed = true),
      isAwaitingReply: () => false,
    });
  };
  window.call = async (path) => {
    const { signal } = new AbortController();
    const deadline = Date.now() + timeoutMs; // A node that is still starting answers 503.
    for (let attempts = 10; ; ) {
      const response = await link.get(`/api/v1/${path}`, signal).catch((error) => {
        if (!attempts-- || error.name !== "TypeError") throw error;
      });
      if (response && (response.status !== 503 || Date.now() > deadline)) return response.json();
    }
  };
}"""
TRANSCRIPT_JS = """async ({ psk, prologue, init_ephemeral: secret, messages }) => {
  const payloads = messages.map((message) => fromHex(message.payload));
  const sealed = messages.map((message) => fromHex(message.ciphertext));
  const pkcs8 = fromHex(`302e020100300506032b656e04220420${secret}`);
  const ephemeral = {
    privateKey: await crypto.subtle.importKey("pkcs8", pkcs8, "X25519", false, ["deriveBits"]),
    publicKey: await crypto.subtle.importKey("raw", sealed[0].slice(0, 32), "X25519", true, []),
  };
  const handshake = await initiate(fromHex(psk), fromHex(prologue), ephemeral, () => payloads[0]);
  const forged = await handshake.finish(sealed[1].with(40, 0)).then(() => "accepted", () => "");
  const { payload, hash, sending, receiving } = await handshake.finish(sealed[1]);
  const results = [handshake.message, payload];
  for (const nonce of [0, 1]) {
    results.push(await sending.encrypt(nonce, payloads[2 + 2 * nonce]));
    results.push(await receiving.decrypt(nonce, sealed[3 + 2 * nonce]));
  }
  return [forged, toHex(hash), results.map(toHex)];
}"""
BURST_JS = """async () => {
  await call("table");
  const [times, send] = [[], WebSocket.prototype.send];
  WebSocket.prototype.send = function (packet) {
    if (new Uint8Array(packet)[0] === 0x30) times.push(performance.now()); // PUBLISH
    send.call(this, packet);
  };
  await Promise.all(Array.from({ length: 15 }, () => call("table")));
  return times;
}"""
"""Sends 15 requests at once, and returns the time of each message to the relay."""
OPEN_SOCKET_JS = "(messages) => openSocket(...messages)"
HAS_RECEIVED_JS = "(part) => received.some((text) => text.includes(part))"


@pytest.fixture
def phone(browser: Browser, modules_build: Path) -> Iterator[Page]:
    """A page on loopback that has loaded the link's modules."""
    errors: list[object] = []
    handler = partial(SimpleHTTPRequestHandler, directory=modules_build)
    with (
        ThreadingHTTPServer(("127.0.0.1", 0), handler) as server,
        browser.new_context(ignore_https_errors=True) as context,
    ):
        Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        page = context.new_page()
        page.on("pageerror", lambda error: errors.append(error.message))
        page.goto(f"http://127.0.0.1:{server.server_port}/lib/")
        page.evaluate(SET_UP_JS, TIMEOUT_MS)
        yield page
        server.shutdown()
    assert errors == []


@contextmanager
def running_table(root: Path, relays: Sequence[str]) -> Iterator[dict[str, str]]:
    """Run two nodes without a web UI, and yield their identity keys. Only Anna has a site."""
    keys = store_table({name: root / name for name in ("Anna", "Ben")})
    with ExitStack() as stack:
        for name, site in (("Anna", "https://site.test/"), ("Ben", "")):
            settings = InternetSettings(tuple(relays), (), site, SECRET)
            write_internet(DataDir(root / name).require_current().internet, settings)
            command = [*BITCRAPS, "run", "--exit-on-eof", "--data", str(root / name)]
            stack.enter_context(QuickPopen(command, cwd=ROOT, stdin=subprocess.PIPE))
        yield {name: keys[name].identity.public_key.hex() for name in keys}


async def approve(data_dir: Path) -> None:
    with trio.fail_after(TIMEOUT_SECONDS):
        async with await open_control(data_dir) as node:
            view = await node.wait_for_view(lambda view: bool(view.join_requests))
            (request,) = view.join_requests
            await node.call(DecideRequest(request.id, "approve"))


def test_handshake_reproduces_the_transcript_of_an_independent_implementation(phone: Page) -> None:
    fields = ("ciphertext", "payload") * 3
    expected = [
        message[field] for message, field in zip(NOISE_PSK_VECTOR["messages"], fields, strict=True)
    ]
    assert phone.evaluate(TRANSCRIPT_JS, NOISE_PSK_VECTOR) == [
        "",
        NOISE_PSK_VECTOR["handshake_hash"],
        expected,
    ]


def test_guest_is_approved_and_then_switches_relay_and_node(
    phone: Page, authority: Authority, tmp_path: Path
) -> None:
    def call(path: str) -> Any:
        return phone.evaluate("(path) => call(path)", path)

    def link_to(relays: Sequence[str], node: str) -> None:
        phone.evaluate("(args) => void linkTo(...args)", [relays, SECRET.hex(), node])

    guest = Keys(bytes([7]) * 32)
    with (
        running_mosquitto(authority, password="sesame") as first,
        running_nats(authority, password="sesame") as second,
        running_table(tmp_path, [first.url, second.url]) as nodes,
        ThreadPoolExecutor() as pool,
    ):
        link_to([first.url], nodes["Anna"])
        state = call("table")
        assert set(state["view"]["member_keys"]) == set(nodes.values())
        assert call("invite")["code"] == "forbidden"
        join = sign_join(guest, bytes.fromhex(state["chain"]), Join(member_of(guest, "Dev"), 1))
        fields = {"chain": state["chain"], "envelope": b64encode(join).decode()}
        phone.evaluate(OPEN_SOCKET_JS, [{"type": "hello"}, {"type": "join", "id": 1, **fields}])
        phone.wait_for_function(HAS_RECEIVED_JS, arg='"status":"waiting"')
        own_view = f"table?as={guest.identity.public_key.hex()}"
        (request,) = call(own_view)["view"]["join_requests"]
        assert not request["approved"]
        approval = pool.submit(trio.run, approve, tmp_path / "Anna")
        phone.wait_for_function(HAS_RECEIVED_JS, arg=f'"2":"{guest.identity.public_key.hex()}"')
        approval.result()

        link_to([first.url, second.url], nodes["Anna"])
        assert call(own_view)["view"]["me"] == 2
        first.kill()
        assert call(own_view)["host"] == "Anna"
        link_to([first.url, second.url], nodes["Ben"])
        assert call(own_view)["host"] == "Ben"


def test_page_gets_exact_events_and_only_from_the_node_with_the_identity_key(
    phone: Page, authority: Authority
) -> None:
    genuine = credentials_of(Keys(bytes([1]) * 32))
    forged = replace(genuine, sign=Keys(bytes([2]) * 32).sign_link)
    is_done = Event()

    rolls = [{"number": number, "payouts": [{"chips": number}]} for number in range(4)]
    proof = {"descriptor": "ab" * 20, "steps": ["cd" * 20]}
    updates = [
        {"proof": None, "view": {"rolls": rolls[:3], "names": ["Anna"]}},
        {"proof": proof},
        {"proof": {**proof, "steps": ["cd" * 20, "ef"]}, "view": {"rolls": rolls[1:]}},
        {"view": {"rolls": [{**rolls[1], "number": 9}, rolls[2]], "names": []}},
    ]

    async def echo(channel: Channel, _identify: Identify) -> None:
        for _ in updates:
            channel.send((Piece(await channel.receive()),))

    budget = Budget(PARTY_BYTES)

    def gateway(url: str, credentials: Credentials, name: str) -> Gateway:
        async def handle(request: HttpRequest) -> Response | Upgrade:
            if request.path == LIVE_PATH:
                return Upgrade(echo)
            return Response(200, f'"{name}"'.encode(), JSON)

        return Gateway([parse_broker_url(url)], SECRET, credentials, handle, budget, is_seated=bool)

    async def run(*gateways: Gateway) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(budget.run)
            for each in gateways:
                nursery.start_soon(each.run)
            await trio.to_thread.run_sync(is_done.wait)
            nursery.cancel_scope.cancel()

    with (
        running_mosquitto(authority) as first,
        running_nats(authority) as second,
        ThreadPoolExecutor() as pool,
        ExitStack() as stack,
    ):
        impostor = gateway(first.url, forged, "impostor")
        pool.submit(trio.run, run, impostor, gateway(second.url, genuine, "genuine"))
        stack.callback(is_done.set)
        target = [[first.url, second.url], SECRET.hex(), genuine.identity.hex()]
        while not impostor._links:  # It may not have subscribed yet.
            phone.evaluate("(args) => void linkTo(...args)", target)
            assert phone.evaluate("call('table')") == "genuine"
        phone.evaluate(OPEN_SOCKET_JS, updates)
        phone.wait_for_function("isClosed")
        assert list(map(json.loads, phone.evaluate("received"))) == updates


def test_page_publishes_at_most_7_records_in_any_second(phone: Page, authority: Authority) -> None:
    credentials, budget = credentials_of(Keys(bytes([1]) * 32)), Budget(PARTY_BYTES)
    is_done = Event()

    async def handle(_: HttpRequest) -> Response:
        return Response(200, b"{}", JSON)

    async def run(url: str) -> None:
        brokers = [parse_broker_url(url)]
        gateway = Gateway(brokers, SECRET, credentials, handle, budget, is_seated=bool)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(budget.run)
            nursery.start_soon(gateway.run)
            await trio.to_thread.run_sync(is_done.wait)
            nursery.cancel_scope.cancel()

    with running_mosquitto(authority) as relay, ThreadPoolExecutor() as pool, ExitStack() as stack:
        pool.submit(trio.run, run, relay.url)
        stack.callback(is_done.set)
        target = [[relay.url], SECRET.hex(), credentials.identity.hex()]
        phone.evaluate("(args) => void linkTo(...args)", target)
        times = phone.evaluate(BURST_JS)
    assert len(times) >= 15
    assert min(late - early for early, late in zip(times, times[7:], strict=False)) > 990


def test_page_refuses_hostile_events_before_they_fill_its_memory(phone: Page) -> None:
    error = phone.evaluate("""() => {
      const text = "x".repeat(400_000);
      const view = { recent_rolls: {}, players: {}, member_keys: {}, connections: {} };
      const table = { view, betting_areas: {}, combinations: [] };
      const growing = Array.from({ length: 50 }, (_, key) => ({ ...table, [key]: text }));
      try {
        growing.forEach(createStateReader());
      } catch (error) {
        return error.message;
      }
    }""")
    assert error == "the table's state is too large"
