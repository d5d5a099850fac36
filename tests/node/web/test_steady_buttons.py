"""A button stays the same element when its neighbors change, so a tap in progress still counts."""

import pytest
from msgspec.structs import replace
from playwright.sync_api import expect

from node.views.lobby import Agreement
from node.web.state.app_state import AppState
from tests.node.web.staged_matches import RULES, match
from tests.node.web.staged_tables import LOBBY, send, send_event, show, take_posted

__all__ = ["show"]

pytestmark = pytest.mark.extended


def my_throw(stakes):
    view = match(stakes, 6, "24", {})
    players = tuple(replace(each, ready=True) for each in view.players)
    return replace(view, shooter=0, roll_allowed_ms=1, players=players)


def in_lobby(**fields):
    return AppState(stage="lobby", lobby=replace(LOBBY, **fields))


@pytest.mark.parametrize("appears", [True, False])
def test_throw_counts_if_take_back_comes_or_goes_during_the_tap(show, appears):
    views = [my_throw({"pass": 40}), my_throw({"pass": 40, "buy 6": 40})]
    before, after = views if appears else reversed(views)
    page = show(before, RULES)
    button = page.locator("button#primary:not([aria-disabled])")
    button.hover(position={"x": button.bounding_box()["width"] - 30, "y": 20})
    page.mouse.down()
    send(page, after, RULES)
    expect(page.locator("#take-back")).to_have_count(int(appears))
    assert button.evaluate("(button) => button.matches(':active')")
    page.mouse.up()
    assert [each["op"] for _, tap in take_posted(page) for each in tap] == ["roll"]


def test_start_stays_when_a_notice_appears_above_it(show):
    page = show(in_lobby())
    button = page.locator("footer .primary").element_handle()
    send_event(page, "app", in_lobby(notice="The disk is full."))
    page.get_by_text("The disk is full.").wait_for()
    assert button.evaluate("(button) => button.isConnected")


def test_cancel_does_not_turn_into_the_button_that_leaves_somebody_out(show):
    agreed = Agreement(has_agreed=True)
    page = show(in_lobby(agreement=agreed))
    button = page.get_by_role("button", name="Cancel").element_handle()
    send_event(page, "app", in_lobby(agreement=replace(agreed, waiting_for=("Ben",))))
    page.get_by_role("button", name="Start without Ben").wait_for()
    assert button.evaluate("(button) => [button.isConnected, button.innerText]") == [True, "Cancel"]
