"""A phone in a browser at four servers behind real HAProxy, with the file of the server guide."""

from contextlib import ExitStack
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from node.app.servers import GetPublicFinding
from node.control.requests import GetView
from tests.harness.ports import free_address
from tests.harness.proxies import Backend, haproxy
from tests.harness.servers import Authority
from tests.harness.unattended import NO_COUNTDOWN, Cluster
from tests.node.clusters import call, views, wait_for_votes
from tests.node.processes import TIMEOUT_SECONDS, wait_until
from tests.node.web.conftest import TAP_JS
from tests.node.web.phones import ask_for_seat, play_to_the_podium, remote, wait_for_seat
from transport.base import parse_address

__all__ = ["remote"]

pytestmark = [pytest.mark.extended, pytest.mark.process, pytest.mark.needs("servers")]

ALL = range(4)
MATCH = (
    "--preset", "match", "--rule", "hands=3", "--rule", "betting_min_ms=0",
    "--rule", "betting_max_ms=600000", "--rule", "absent_ms=3600000",
)  # fmt: skip
"""At least four of its rolls wait for the player, so it outlasts four restarts."""
WAITS_MS = NO_COUNTDOWN | {"auto_start.PODIUM_COUNTDOWN_MS": 15_000}
TIMEOUT_MS = 1_000 * TIMEOUT_SECONDS


def assert_address_works(cluster: Cluster, url: str, *numbers: int) -> None:
    """All nodes ask from one IP address, so one node answers the checks of all."""
    findings = [call(cluster, number, GetPublicFinding()).message for number in numbers]
    assert findings == [f"the address {url} works"] * len(numbers)


def play_on(phone: Page, cluster: Cluster) -> None:
    """Tap until the table has executed a further action of the phone."""

    def actions() -> int:
        return sum(player.seq for player in views(cluster, 0)[0].players if player.name == "Gus")

    def tap_counts() -> bool:
        phone.locator("#primary").evaluate(TAP_JS)
        phone.wait_for_timeout(100)
        return actions() > before

    before = actions()
    wait_until(tap_counts)


def test_page_plays_on_while_each_node_restarts_and_without_the_host(
    authority: Authority, remote: Page, tmp_path: Path
) -> None:
    url = f"https://{(address := free_address())}"
    remote.set_default_timeout(TIMEOUT_MS)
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
        match = call(cluster, 0, GetView()).chain
        for number in ALL:
            cluster.start(number)
            wait_for_votes(cluster, *ALL)
            play_on(remote, cluster)

        rolls = remote.locator("#history li")
        expect(rolls.last).to_have_attribute("title", "Rolled by the house", timeout=TIMEOUT_MS)
        expect(remote.locator("#history .verified")).to_have_count(0)

        cluster.kill(0)
        assert call(cluster, 1, GetView()).chain == match
        play_to_the_podium(remote)
        expect(remote.locator("#results")).to_have_count(0, timeout=TIMEOUT_MS)
        wait_for_seat(remote)
        assert call(cluster, 1, GetView()).chain != match

        cluster.kill(1)
        wait_until(lambda: "Running on backup" in balancer.log.read_text())
        assert_address_works(cluster, url, 2, 3)
