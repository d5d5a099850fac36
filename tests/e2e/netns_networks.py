"""Child script: two apps meet through a relay, on a network with one obstacle.

Run `python -m tests.e2e.netns_networks CASE DIR` in new network and mount namespaces. `CASE` is a
key of `CASES`. The apps may use only the relay, and all servers are on the loopback device.
"""

import os
import re
import socket
import sys
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import override
from urllib.request import ProxyHandler, build_opener, install_opener

import pytest
import trio
from playwright.sync_api import expect, sync_playwright

from node.errors import OperatorError
from node.network.invite import Invite
from node.network.invite_dialing import dial_inviter
from node.network.server_checks import check_servers
from node.storage.internet import NO_PUBLIC_SERVERS_VARIABLE, PUBLIC_RELAYS
from tests.aimed_clicks import aim_each_click
from tests.harness.chromium import CHROMIUM, CHROMIUM_ARGS
from tests.harness.hangs import TIMEOUT_MS
from tests.harness.homes import ip, run_in_namespace
from tests.harness.servers import (
    Authority,
    Server,
    find_program,
    mosquitto_with,
    running_coturn,
    running_nats,
    running_server,
)
from tests.node.web.apps import App, running_app
from tests.servers import running_tinyproxy
from tests.transport.links import TABLE, A, B, accept_any, credentials
from transport.base import Address, Counters
from transport.broker.session import parse_broker_url
from transport.endpoint import LinkListener, dial
from transport.link import Link

SERVER, NAME_SERVER, DEAD_NAME_SERVER, PROXY = (f"11.0.0.{number}" for number in range(1, 5))
NAME, PORT = "relay.example", 8884
RELAY = f"wss://{NAME}:{PORT}/mqtt"
PASSWORD = "hunter2"


class NamedAuthority(Authority):
    """Issues every certificate for `NAME`."""

    @override
    def issue(self, host: str) -> tuple[Path, Path]:
        return super().issue(NAME)


class Network:
    """This namespace, with a name server that resolves every name to `SERVER`."""

    def __init__(self, root: Path, stack: ExitStack) -> None:
        self.root, self.enter = root, stack.enter_context
        self.authority = NamedAuthority(root / "authority")
        os.environ["SSL_CERT_FILE"] = str(self.authority.file)
        hosts = SERVER, NAME_SERVER, DEAD_NAME_SERVER, PROXY
        ip("link set lo up", *(f"addr add {host} dev lo" for host in hosts))
        self.drop(f"ip daddr {DEAD_NAME_SERVER}")
        self.use_name_servers(NAME_SERVER)
        run_in_namespace(0, f"mount --bind {root / 'resolv.conf'} /etc/resolv.conf")
        command = [
            str(find_program("dnsmasq")), "--no-daemon", "--conf-file", "--no-resolv", "--no-hosts",
            "--bind-interfaces", f"--listen-address={NAME_SERVER}", f"--address=/#/{SERVER}",
            "--local=/#/", "--log-queries",
        ]  # fmt: skip
        self.name_server: Server = self.enter(
            running_server(command, str(root), Address(NAME_SERVER, 53), "")
        )

    def use_name_servers(self, *hosts: str) -> None:
        (self.root / "resolv.conf").write_text("".join(f"nameserver {host}\n" for host in hosts))

    def drop(self, match: str) -> None:
        chain = f"chain in {{ type filter hook input priority filter; {match} drop; }}"
        run_in_namespace(0, "nft -f -", f"table ip firewall {{\n{chain}\n}}\n")

    def start_relay(self) -> None:
        self.enter(running_nats(self.authority, SERVER, PORT))

    def allow_only_a_proxy(self, *settings: str) -> Server:
        """Start a proxy with a password. Only the proxy can reach the relay."""
        login = f"BasicAuth anna {PASSWORD}"
        proxy = self.enter(running_tinyproxy(PROXY, f"Bind {PROXY}", login, *settings))
        self.drop(f"ip saddr != {PROXY} ip daddr {SERVER} tcp dport {PORT}")
        for name in ("http_proxy", "https_proxy"):
            os.environ[name] = f"http://anna:{PASSWORD}@{proxy.address}"
        return proxy


@contextmanager
def host_and_joiner(network: Network, relays: Sequence[str]) -> Iterator[tuple[App, App]]:
    """Open a lobby in one app, follow its link in another, and yield both."""
    options = ("--internet", "--relay-only", *(f"--relay={relay}" for relay in relays))
    with (
        running_app(network.root / "anna", *options) as anna,
        running_app(network.root / "ben", "--relay-only") as ben,
    ):
        install_opener(build_opener(ProxyHandler({})))  # For this script's calls to the apps.
        link = anna.open_lobby(internet=True)["lobby"]["link"]
        ben.call("app/join", {"nickname": "Benedict", "link": link})
        yield anna, ben
        assert not any(PASSWORD in str(app.call("app")) for app in (anna, ben))
    files = [path for name in ("anna", "ben") for path in (network.root / name).rglob("*")]
    assert not [path for path in files if path.is_file() and PASSWORD.encode() in path.read_bytes()]


def expect_meeting(network: Network) -> None:
    with host_and_joiner(network, [RELAY]) as (host, joiner):
        joiner.wait_for_stage("lobby")
        host.wait_for(lambda state: len(state["lobby"]["players"]) == 2 and not state["warnings"])


def expect_cause_on_pages(network: Network, cause: str, advice: str) -> None:
    """Check that a host with the built-in relays and a joiner read this cause and this advice."""
    with host_and_joiner(network, ()) as apps, sync_playwright() as playwright:
        arguments = (*CHROMIUM_ARGS, "--no-proxy-server")
        aim_each_click()
        page = playwright.chromium.launch(executable_path=CHROMIUM, args=arguments).new_page()
        page.set_default_timeout(TIMEOUT_MS)
        expect.set_options(timeout=TIMEOUT_MS)
        for app, selector in zip(apps, ("p.warning", "p.error"), strict=True):
            page.goto(app.link)
            message = page.locator(selector, has_text="No relay can be reached")
            expect(message).to_contain_text(re.compile(f"{cause}.*{advice}"))
            assert "--" not in message.inner_text()


def expect_diagnosis(relay: str, cause: str, advice: str) -> None:
    """Check that `doctor` gives this cause and this advice."""
    (result,) = trio.run(check_servers, [parse_broker_url(relay)], [])
    assert not result.works
    assert re.search(f"{cause}.*{advice}", f"{result.message} {result.advice}"), result


async def reach_stun_and_a_peer_by_name(network: Network) -> None:
    async def serve(link: Link) -> None:
        await trio.sleep_forever()

    async def dial_peer() -> None:
        link = await dial(
            Address("peer.example", 4000), credentials(A), TABLE, accept_any, Counters()
        )
        await link.aclose()

    listener = LinkListener(credentials(B), TABLE, accept_any, Counters(), serve)
    async with trio.open_nursery() as nursery:
        await nursery.start(listener.serve, Address(SERVER, 4000))
        async with trio.open_nursery() as dials:
            dials.start_soon(dial_peer)
            for _ in range(2):
                found = await listener.query_stun([Address("stun.example", 3478)])
                assert found == (Address(SERVER, 4000),)
        nursery.cancel_scope.cancel()
    # A peer that waits for the second query would not wait for another lookup.
    assert network.name_server.log.read_text().count("query[A] stun.example") == 1


def first_name_server_is_dead(network: Network) -> None:
    network.start_relay()
    network.enter(running_coturn(SERVER, 3478))
    network.use_name_servers(DEAD_NAME_SERVER, NAME_SERVER)
    with ThreadPoolExecutor() as threads:
        others = threads.submit(trio.run, reach_stun_and_a_peer_by_name, network)
        expect_meeting(network)
    others.result()


def no_name_server_works(network: Network) -> None:
    network.name_server.kill()
    cause = f"this computer could not look up the name {NAME} (no DNS server answered)"
    expect_diagnosis(RELAY, re.escape(cause), "DNS settings")
    (result,) = trio.run(check_servers, [], [Address("stun.example", 3478)])
    assert "could not look up the name stun.example" in result.message
    invite = Invite(bytes(16), B.identity.public_key, b"", ("peer.example:4000",))
    with pytest.raises(OperatorError, match=r"^this computer could not look up the name peer"):
        trio.run(dial_inviter, A, invite, None, None)


def only_way_out_is_a_proxy(network: Network) -> None:
    network.start_relay()
    proxy = network.allow_only_a_proxy(f"ConnectPort {PORT}")
    expect_meeting(network)
    requests = re.findall(r"Request \(.*?\): (\S+ \S+)", proxy.log.read_text())
    assert set(requests) == {f"CONNECT {NAME}:{PORT}"}
    cause = f"the proxy {proxy.address} refused to connect to port 8000"
    advice = "only port 443, and the chosen relays use other ports"
    expect_diagnosis(f"wss://{NAME}:8000", cause, advice)
    os.environ["no_proxy"] = "example.org,.example"
    (result,) = trio.run(check_servers, [parse_broker_url(f"wss://{NAME}:1")], [])
    assert result.message.endswith("cannot be used: it refused the connection"), result


def start_broker_that_delivers_nothing(network: Network, port: int) -> None:
    certificate, key = network.authority.issue(NAME)
    (acl := network.root / "acl").write_text("topic read #\n")
    config = (
        f"allow_anonymous true\nacl_file {acl}\nlistener 0 mqtt.socket\nlistener {port} {SERVER}\n"
        f"protocol websockets\nsocket_domain ipv4\ncertfile {certificate}\nkeyfile {key}"
    )
    network.enter(mosquitto_with(config, Address(SERVER, port)))


def relays_do_not_respond(network: Network) -> None:
    """A firewall drops the ports of the built-in relays, whose names lead to `SERVER`.

    Of two further relays, one never answers, and one delivers no message.
    """
    del os.environ[NO_PUBLIC_SERVERS_VARIABLE]  # This namespace has no way out.
    silent, useless = 9001, 9002
    network.drop(f"ip daddr {SERVER} tcp flags == syn tcp dport != {{ 443, {silent}, {useless} }}")
    network.enter(socket.create_server((SERVER, silent)))
    start_broker_that_delivers_nothing(network, useless)
    blocked = "did not respond", "only port 443, and the built-in relays use other"
    diagnoses = (
        (next(iter(PUBLIC_RELAYS)), *blocked),
        (f"wss://{NAME}:{silent}", "accepted the connection, but it did not", "another relay"),
        (f"wss://{NAME}:{useless}/mqtt", "delivered no test message", "another relay"),
    )
    with ThreadPoolExecutor() as threads:
        checks = [threads.submit(expect_diagnosis, *each) for each in diagnoses]
        expect_cause_on_pages(network, *blocked)
    for check in checks:
        check.result()


CASES: dict[str, Callable[[Network], None]] = {
    case.__name__: case
    for case in (
        first_name_server_is_dead, no_name_server_works, only_way_out_is_a_proxy,
        relays_do_not_respond,
    )
}  # fmt: skip

if __name__ == "__main__":
    with ExitStack() as cleanup:
        CASES[sys.argv[1]](Network(Path(sys.argv[2]), cleanup))
