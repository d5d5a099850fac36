"""A phone in a browser at four servers behind real HAProxy, with the file of the server guide."""

from contextlib import ExitStack
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from node.app.servers import GetPublicFinding
from tests.harness.hangs import TIMEOUT_MS
from tests.harness.ports import free_address
from tests.harness.proxies import Backend, haproxy
from tests.harness.servers import Authority
from tests.harness.unattended import NO_COUNTDOWN, Cluster
from tests.node.clusters import call, wait_for_votes
from tests.node.processes import UNTIMED_OPTIONS, wait_until
from tests.node.web.phones import ask_for_seat, remote, wait_for_seat
from tests.node.web.playing import throw_first_dice
from transport.base import parse_address

__all__ = ["remote"]

pytestmark = [pytest.mark.extended, pytest.mark.process, pytest.mark.needs("servers")]

ALL = range(4)
MATCH = "--preset", "match", *UNTIMED_OPTIONS
WAITS_MS = NO_COUNTDOWN | {"abandonment.EMPTY_MS": 3_600_000}
"""No game is abandoned while a slow machine restarts a node."""


def assert_address_works(cluster: Cluster, url: str, *numbers: int) -> None:
    """All nodes ask from one IP address, so one node answers the checks of all."""
    findings = [call(cluster, number, GetPublicFinding()).message for number in numbers]
    assert findings == [f"the address {url} works"] * len(numbers)


def test_page_plays_on_without_its_node_and_the_address_works_without_a_quorum(
    authority: Authority, remote: Page, tmp_path: Path
) -> None:
    url = f"https://{(address := free_address())}"
    with ExitStack() as stack:
        cluster = Cluster(stack, tmp_path, url, MATCH, WAITS_MS)
        backends = [
            Backend(parse_address(cluster.start(number).code[0]), cluster.health_port(number))
            for number in ALL
        ]
        wait_for_votes(cluster, *ALL)
        # HAProxy prefers its last server for 127.0.0.1, so the page starts at the host.
        balancer = stack.enter_context(haproxy(authority, address, backends[::-1]))
        assert_address_works(cluster, url, *ALL)

        remote.goto(f"{url}/#invite={cluster.nodes[0].code[1]}")
        wait_for_seat(ask_for_seat(remote, "Gus"))
        remote.locator("#trust").click()
        expect(remote.get_by_role("dialog")).to_contain_text("The server’s operator is the house")
        remote.locator("#sheet .close").click()

        cluster.kill(0)
        wait_until(lambda: "nodes/node4 is DOWN" in balancer.log.read_text())
        expect(remote.locator("#primary")).to_contain_text("Tap a card")
        remote.locator("button.offer-card").first.click()
        throw_first_dice(remote, remote.get_by_role("button", name="Roll the dice").click)
        rolls = remote.locator("#history li")
        expect(rolls.last).to_have_attribute("title", "Rolled by the house", timeout=TIMEOUT_MS)
        expect(remote.locator("#history .verified")).to_have_count(0)

        cluster.kill(1)
        wait_until(lambda: "Running on backup" in balancer.log.read_text())
        assert_address_works(cluster, url, 2, 3)
        cluster.start(1)
        wait_until(lambda: "nodes/node3 is UP" in balancer.log.read_text())
