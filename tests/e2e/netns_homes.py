"""Child script: games between homes, through real brokers and a real STUN server.

Run `python -m tests.e2e.netns_homes GAME DIR` in a new network namespace. `GAME` is a key of
`GAMES`. The script prints each step, and exits with an error and the nodes' logs if one fails.
`tests/harness/homes.py` describes the network.
"""

import base64
import itertools
import random
import ssl
import statistics
import sys
import threading
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import trio
from playwright.sync_api import Page, expect, sync_playwright

from consensus.encoding import encode
from node.control.control_socket import ControlClient
from node.network.invite import parse_invite
from tests.aimed_clicks import aim_each_click
from tests.harness.chromium import CHROMIUM, CHROMIUM_ARGS
from tests.harness.hangs import TIMEOUT_MS, TIMEOUT_SECONDS
from tests.harness.homes import (
    SERVER_IPS,
    Home,
    Internet,
    Player,
    emulated_internet,
    place_bets,
    roll,
)
from tests.harness.internet_tables import TABLE_NAME, Servers, host_lobby, open_table, start_servers
from tests.harness.servers import Server
from tests.node.processes import run_checked
from transport.broker.mqtt import connect_broker
from transport.broker.session import BrokerError, parse_broker_url

STARTED_AT = time.monotonic()
ANSWERED_BYTES_MAX = 4_000
"""mosquitto 2.0.11 forwards larger messages at 40 kB/s, so their copies would stall the broker."""


def step(text: str) -> None:
    print(f"{time.monotonic() - STARTED_AT:5.1f} s  {text}", flush=True)


class Stranger:
    """A client that subscribes to every topic of some brokers, and answers each message there.

    It publishes the message again: unchanged, with a flipped bit, cut short, and as random bytes.
    """

    def __init__(self, servers: Servers) -> None:
        """Connect in background threads, and wait until all subscriptions are confirmed."""
        self.messages: list[tuple[Server, str, bytes]] = []
        for broker in servers.brokers:
            subscribed = threading.Event()
            arguments = (self._run, broker, subscribed)
            threading.Thread(target=trio.run, args=arguments, daemon=True).start()
            assert subscribed.wait(TIMEOUT_SECONDS)

    async def _run(self, broker: Server, subscribed: threading.Event) -> None:
        rng, known = random.Random(1), set[bytes]()
        async with connect_broker(parse_broker_url(broker.url)) as session:
            await session.subscribe("#")
            subscribed.set()
            while True:
                try:
                    topic, payload = await session.receive()
                except BrokerError:  # The test has killed the broker.
                    return
                if payload in known or topic.startswith("$"):  # The topics of the broker itself.
                    continue
                self.messages.append((broker, topic, payload))
                if len(payload) > ANSWERED_BYTES_MAX:
                    continue
                flipped, index = bytearray(payload), rng.randrange(len(payload))
                flipped[index] ^= 1
                for forged in (payload, bytes(flipped), payload[:index], rng.randbytes(index)):
                    known.add(forged)
                    session.publish(topic, forged)

    def busiest_broker(self) -> Server:
        """Return the broker that carried most of the latest messages."""
        return statistics.mode(broker for broker, _, _ in self.messages[-20:])

    def assert_has_not_seen(self, secrets: Iterable[bytes]) -> None:
        """Check that no topic or message contains a secret, as bytes, hexadecimal or base64."""
        seen = b"".join(topic.encode() + payload for _, topic, payload in self.messages)
        assert self.messages, "the stranger has missed the game"
        for secret in secrets:
            in_base64 = base64.urlsafe_b64encode(secret).rstrip(b"=")[:-1]
            for form in (secret, secret.hex().encode(), in_base64):
                assert form not in seen, f"the broker has seen {form!r}"


def secrets_of(players: Sequence[Player], invite_text: str) -> Iterator[bytes]:
    """Yield a table's names and bets, and the first 8 bytes of its keys, ids and secrets."""
    invite, view = parse_invite(invite_text), players[0].call(ControlClient.view)
    keys = [invite.group, invite.secret, invite.rendezvous, bytes.fromhex(view.chain)]
    for player in players:
        keys += [player.keys.identity.public_key, player.keys.consensus.public_key]
    yield from (key[:8] for key in keys)
    yield from (name.encode() for name in (TABLE_NAME, *(each.name for each in view.players)))
    yield encode(players[0].parse("pass 5").operations)


def play_in_two_homes(internet: Internet, servers: Servers) -> None:
    """Meet at a broker at which a stranger interferes, and punch holes with the help of STUN."""
    stranger = Stranger(servers)
    players = [internet.add_player(name, "cone") for name in ("annabel", "benedict")]
    step("two homes join with one invite")
    invite = open_table(players, *servers.options)
    step("their cone NATs connect directly")
    for player, other in itertools.permutations(players):
        link = player.wait_for_link(other, "punched")
        assert link["remote"].startswith(f"{internet.homes[other].public_ip}:"), link
    roll(players)
    stranger.assert_has_not_seen(secrets_of(players, invite))


@contextmanager
def serving_site(directory: Path, servers: Servers) -> Iterator[str]:
    """Write the guest page to `directory`, serve it over https, and yield its URL."""
    run_checked("site", directory)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(*servers.authority.issue(SERVER_IPS[1]))
    # GitHub Pages serves a repository's site below the root of its origin.
    SimpleHTTPRequestHandler.protocol_version = "HTTP/1.1"  # One TLS handshake for many files.
    handler = partial(SimpleHTTPRequestHandler, directory=str(directory.parent))
    with ThreadingHTTPServer((SERVER_IPS[1], 443), handler) as server:
        server.socket = tls.wrap_socket(
            server.socket, server_side=True, do_handshake_on_connect=False
        )
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"https://{SERVER_IPS[1]}/{directory.name}"
        server.shutdown()


@contextmanager
def open_phone(home: Home, root: Path) -> Iterator[Page]:
    """Run Chromium in a home, and yield a phone-sized page. A JavaScript error fails the test."""
    program = root / "chromium"
    program.write_text(f'#!/bin/sh\nexec {" ".join(home.prefix)} {CHROMIUM} "$@"\n')
    program.chmod(0o700)
    errors: list[str] = []
    with sync_playwright() as playwright:
        # Chromium does not read SSL_CERT_FILE.
        arguments = (*CHROMIUM_ARGS, "--ignore-certificate-errors", "--no-proxy-server")
        aim_each_click()
        browser = playwright.chromium.launch(executable_path=program, args=arguments)
        page = browser.new_page(viewport={"width": 390, "height": 760})
        page.set_default_timeout(TIMEOUT_MS)
        expect.set_options(timeout=TIMEOUT_MS)
        page.on("pageerror", lambda error: errors.append(str(error)))
        try:
            yield page
        except Exception:
            print(errors, page.locator("body").inner_text(), file=sys.stderr)
            raise
    assert errors == []


def play_with_a_phone(internet: Internet, servers: Servers) -> None:
    """Seat a browser behind another NAT, and keep its seat when the host's address changes."""
    stranger = Stranger(servers)
    annabel = internet.add_player("annabel", "symmetric")
    with (
        serving_site(internet.root / "www" / "bitcraps", servers) as site,
        open_phone(internet.add_home("no-udp"), internet.root) as phone,
    ):

        def bet_and_verify_roll() -> None:
            shooter, number = place_bets([annabel])
            before = annabel.call(ControlClient.view).players[1].bets
            phone.locator("#bet-field").click()
            annabel.wait_for_view(lambda view: view.players[1].bets != before)
            shooter.play("roll")
            expect(phone.locator("#history li[title^='Rolled by']")).to_have_count(number)
            (*_, settled) = annabel.call(ControlClient.view).recent_rolls
            expect(phone.locator("#history li").last).to_have_text(str(sum(settled.dice)))
            assert any(payout.player == 1 for payout in settled.payouts), settled

        step("the phone opens the https link and gets a seat")
        invite = host_lobby(annabel, 2, *servers.options, "--site", site)
        annabel.run("play", "-c", "start")
        phone.goto(annabel.wait_for_output(rf"{site}\S+(?=\s)"))
        annabel.wait_for_output("at the table")
        phone.locator("#name").fill("philippa")
        phone.get_by_role("button", name="Take a seat").click()
        expect(phone.locator("#players .me")).to_contain_text("You")
        step("it bets, and verifies the roll")
        bet_and_verify_roll()

        step("it keeps its seat when its broker dies and the host's address changes")
        stranger.busiest_broker().kill()
        internet.homes[annabel].move()
        bet_and_verify_roll()
        stranger.assert_has_not_seen(secrets_of([annabel], invite))


GAMES = {"homes": play_in_two_homes, "phone": play_with_a_phone}

if __name__ == "__main__":
    with emulated_internet(Path(sys.argv[2])) as network:
        GAMES[sys.argv[1]](network, start_servers(network))
        step("done")
