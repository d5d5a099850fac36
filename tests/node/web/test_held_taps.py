"""A tap reaches the node while earlier taps have no result, and still gets its own result."""

from contextlib import ExitStack
from pathlib import Path

import pytest

from node.replica.guest_budget import GUEST_ACTIONS_AHEAD_MAX
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.node.web.conftest import (
    CONNECTIONS_PER_BROWSER,
    Party,
    Visit,
    read_page_url,
    start_guest_server,
    start_node,
    store_table,
    suspended,
    wait_for_table,
)
from tests.node.web.interception import Interceptor
from tests.node.web.phones import sit_down
from tests.node.web.playing import TAP_JS, TOO_MUCH, assert_results, place_first_bet, tap

pytestmark = [pytest.mark.extended, pytest.mark.page_modules]


@pytest.mark.parametrize(
    ("viewer", "taps"), [("owner", CONNECTIONS_PER_BROWSER + 2), ("guest", GUEST_ACTIONS_AHEAD_MAX)]
)
def test_taps_reach_the_node_in_order_at_a_stalled_table(
    visit: Visit, tmp_path: Path, viewer: str, taps: int
) -> None:
    store_table({name: tmp_path / name for name in ("Anna", "Carl")})
    with ExitStack() as stack:
        anna, carl = (
            start_node("run", "--data", tmp_path / name, "--exit-on-eof", "--admit-all", "--page")
            for name in ("Anna", "Carl")
        )
        for node in (anna, carl):
            stack.callback(node.communicate, timeout=TIMEOUT_SECONDS)
        wait_for_table(address := read_page_url(anna))
        if viewer == "owner":
            page = visit(address)
            page.evaluate("import('/game/operations.js').then((m) => m.submit([m.op.sit()]))")
        else:
            page = sit_down(visit, start_guest_server(address), "Ben")
        place_first_bet(page)
        amounts = [10, TOO_MUCH, *[-10, 10] * (taps // 2 - 1)]
        wire = Interceptor(page)
        with suspended(carl):
            for chips in amounts:
                tap(wire, chips, "operations" if viewer == "owner" else "action")
            page.evaluate(TAP_JS, 7)  # The guest's is one too many, and has to wait.
            assert page.evaluate("accepted") == [None] * (taps + 1)
        assert_results(page, [chips != TOO_MUCH for chips in (*amounts, 7)], 22)
        page.close()


def test_next_tap_fills_the_gap_of_a_lost_action(visit: Visit, party: Party) -> None:
    phone = sit_down(visit, party.guest_url, "Ben")
    place_first_bet(phone)
    wire = Interceptor(phone)
    wire.on_sent["action"] = lambda _held: None
    tap(wire, 10)
    tap(wire, 20)
    lost, delayed = wire.sent("action")
    wire.on_sent.clear()
    lost.refuse()
    tap(wire, 7)
    delayed.forward()
    assert_results(phone, [False, True, True], 32)


def test_actions_are_sent_again_oldest_first(visit: Visit, party: Party) -> None:
    phone = sit_down(visit, party.guest_url, "Cleo")
    place_first_bet(phone)
    wire = Interceptor(phone)
    wire.on_sent["action"] = lambda _held: None
    tap(wire, 10)
    tap(wire, 20)
    first, second = wire.sent("action")
    wire.on_sent.clear()
    first.refuse("unavailable")
    second.disconnect()
    assert_results(phone, [True, True], 35)
    assert [sent.envelope for sent in wire.sent("action")[-2:]] == [first.envelope, second.envelope]
