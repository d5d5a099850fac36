"""Browser tests of the `dice` message, which reaches a page ahead of the roll's state."""

import msgspec
import pytest
from msgspec.structs import replace
from playwright.sync_api import Page, expect

from consensus.encoding import encode
from node.game.params import GameParams, encode_params
from node.views.table import TableView
from node.web.state.feed import game_page_state
from node.web.state.messages import DiceMessage
from tests.node.view_fixtures import RULES
from tests.node.web.staged_tables import DICE, FULL_TABLE, Open, rolls, send, send_event, show

__all__ = ["show"]

pytestmark = [pytest.mark.extended, pytest.mark.slow]

CHAIN, NEXT_CHAIN = "aa" * 32, "bb" * 32
BETTING = replace(FULL_TABLE, chain=CHAIN)
MESSAGE = DiceMessage(CHAIN, BETTING.height + 5, session=0, serial=0, number=8, dice=(1, 2))


def push(page: Page, message: DiceMessage) -> None:
    page.evaluate("(json) => push(JSON.parse(json))", msgspec.json.encode(message).decode())


def settled(dice: tuple[int, int]) -> TableView:
    return replace(BETTING, height=MESSAGE.height + 2, rolls=8, recent_rolls=rolls(*DICE, dice))


def expect_verdict(page: Page, dice: str, *, accuses: bool) -> None:
    expect(page.locator("#dice")).to_have_attribute("aria-label", dice)
    assert bool(page.get_by_text("Stop playing.").count()) == accuses


def test_older_state_does_not_take_the_dice_back(show: Open) -> None:
    page = show(BETTING)
    push(page, MESSAGE)
    die = page.locator("#die-8-0").element_handle()
    older = replace(BETTING, height=BETTING.height + 1, version_text="Older.")
    send_event(page, "table", game_page_state(RULES, older))
    expect(page.locator("#versions")).to_have_text("Older.")
    expect(page.locator("#status")).to_contain_text("Ace-deuce! No more bets.")
    send(page, settled((1, 2)))
    expect(page.locator("#status")).not_to_contain_text("No more bets.")
    expect_verdict(page, "1 and 2", accuses=False)
    assert die.evaluate("(die) => die.isConnected"), "a new element would be animated again"


def test_node_whose_message_differs_from_the_roll_is_reported(show: Open) -> None:
    page = show(BETTING)
    push(page, MESSAGE)
    send(page, settled((6, 6)))
    expect_verdict(page, "6 and 6", accuses=True)


def test_message_counts_only_as_the_next_roll_of_the_pages_session(show: Open) -> None:
    page = show(BETTING)
    for change in {"chain": NEXT_CHAIN}, {"session": 1}, {"serial": 1}, {"number": 9}:
        push(page, replace(MESSAGE, **change))
    send(page, settled((6, 6)))
    expect_verdict(page, "6 and 6", accuses=False)


@pytest.mark.parametrize("has_close", [False, True])
def test_dice_bind_only_a_continued_table_that_has_their_block(
    show: Open, *, has_close: bool
) -> None:
    page = show(BETTING)
    push(page, MESSAGE)
    page.locator("#die-8-0").wait_for()
    first = bytes.fromhex(CHAIN)
    origin = first, MESSAGE.height if has_close else MESSAGE.height - 1
    # The owner's page reads only the parameters and the last three fields.
    descriptor = encode((*[0] * 6, encode_params(GameParams()), 0, 0, first, (), (origin,)))
    state = game_page_state(RULES, replace(settled((6, 6)), chain=NEXT_CHAIN))
    send_event(page, "table", replace(state, descriptor=descriptor.hex()))
    expect_verdict(page, "6 and 6", accuses=has_close)
