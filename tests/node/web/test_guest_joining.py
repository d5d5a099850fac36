"""Joining as a guest in a browser: the guest invite, approval, restarts and keys."""

import json
import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.request import urlopen

import pytest
from playwright.sync_api import expect

from node.storage.app_settings import update_app_settings
from node.storage.config import DataDir
from tests.node.tables import free_ports
from tests.node.web.conftest import (
    GUEST_INVITES,
    Party,
    Visit,
    play_one_roll,
    read_guest_url,
    start_node,
    store_table,
)
from tests.node.web.test_guests import fetch, sit_down

pytestmark = pytest.mark.extended


@pytest.mark.process
def test_guest_server_reveals_the_invite_to_nobody(party: Party) -> None:
    invite = GUEST_INVITES[party.guest_url]
    assert invite not in json.dumps(fetch(f"{party.guest_url}api/v1/table")[1])

    def qr_code(query: str) -> bytes:
        with urlopen(f"{party.guest_url}guests.svg?invite={query}") as response:
            return bytes(response.read())

    assert qr_code("") == qr_code("%C3%A4") == qr_code(invite[:-1]) != qr_code(invite)


def test_guest_without_the_invite_waits_until_the_host_approves(visit: Visit, party: Party) -> None:
    host, phone = visit(party.host), visit(f"{party.guest_url}#invite=wrong")
    phone.locator("#name").fill("Uma")
    phone.get_by_role("button", name="Take a seat").click()
    expect(phone.get_by_role("heading", level=1)).to_have_text("Waiting for Anna to let you in.")
    phone.reload()
    phone.wait_for_event("request", lambda request: "/join?" in request.url)  # It asks again.
    host.get_by_role("button", name="Invite").click()
    assert GUEST_INVITES[party.guest_url] in str(host.locator("#sheet img").get_attribute("src"))
    request = host.get_by_role("group", name="Uma wants to join, without the QR code")
    request.get_by_role("button", name="Approve").click()
    expect(phone.locator("#players .me")).to_contain_text("You")


@contextmanager
def node_with_guests(data_dir: DataDir) -> Iterator[str]:
    """Run a node, yield the URL of its guest server, and then kill the node."""
    with start_node("run", "--data", data_dir.root, "--guests", 2, "--exit-on-eof") as node:
        try:
            yield read_guest_url(node)
        finally:
            node.kill()


def new_table(root: Path, guest_port: int) -> DataDir:
    """Create a data directory with a table in a group of its own and this port for guests."""
    store_table({"Anna": root}, group=root.name.encode().ljust(16))
    data_dir = DataDir(root)
    update_app_settings(data_dir, guest_port=guest_port)
    return data_dir


def test_join_survives_a_restart_and_another_group_gets_another_key(
    visit: Visit, tmp_path: Path
) -> None:
    (port,) = free_ports(1)
    friday = new_table(tmp_path / "friday", port)
    identity = "import('/lib/guest.js').then((guest) => guest.identity)"
    with node_with_guests(friday) as guest_url:
        phone = visit(f"{guest_url}#invite={GUEST_INVITES[guest_url]}")
        assert phone.url == guest_url
        # The node accepts the request, and loses it in the crash.
        phone.route("**/join?*", lambda route: route.fulfill(json=[{"refused": ""}]))
        phone.locator("#name").fill("Ben")
        with phone.expect_response("**/join?*"):
            phone.get_by_role("button", name="Take a seat").click()
    phone.unroute("**/join?*")
    with node_with_guests(friday):
        expect(phone.locator("#players .me")).to_contain_text("You")
    assert friday.guest_invite.stat().st_mode & 0o077 == 0
    first_key = phone.evaluate(identity)
    with node_with_guests(new_table(tmp_path / "saturday", port)):
        phone.locator("#name").wait_for()
        assert phone.evaluate(identity) != first_key


def test_page_requests_no_proof_of_a_block_from_before_a_restart(
    visit: Visit, tmp_path: Path
) -> None:
    data_dir = new_table(tmp_path / "friday", *free_ports(1))
    with node_with_guests(data_dir) as guest_url:
        phone = sit_down(visit, guest_url, "Ben")
        play_one_roll(guest_url, phone)
        expect(phone.locator("#history li").last).to_have_class(re.compile("verified"))
        phone.goto("about:blank")
    with node_with_guests(data_dir):
        requested: list[str] = []
        phone.on("request", lambda request: requested.append(request.url))
        phone.goto(guest_url)
        phone.locator("#history button").click()
        phone.get_by_role("button", name="Verify this roll").click()
        expect(phone.locator(".verify-result")).to_contain_text("signatures")
        assert not [url for url in requested if "/blocks/" in url]
        phone.locator("#sheet .close").click()
        play_one_roll(guest_url, phone)
        expect(phone.locator("#history li").last).to_have_class(re.compile("verified"))
