"""Browser tests of the screens at a table that has too many players to list."""

from pathlib import Path

import pytest
import trio
from msgspec.structs import replace
from playwright.sync_api import expect

from node.control.control_socket import open_control
from node.replica.genesis import Join
from node.replica.membership import Admit
from node.storage.keystore import Keys
from node.storage.table_file import member_of, sign_join
from node.views.lobby import Agreement, LobbyPlayer
from node.web.state.app_state import AppState
from tests.node.web.accessibility import assert_accessible
from tests.node.web.conftest import Party, Visit
from tests.node.web.layout import CLIPPED_JS, PHONE, SIZES, SMALL, WIDE
from tests.node.web.pages import TRANSLATE_JS
from tests.node.web.staged_tables import (
    LOBBY,
    Open,
    show,
    show_table,
    table_of,
)

__all__ = ["show"]

pytestmark = [pytest.mark.extended, pytest.mark.slow]


def lobby_of(size: int) -> AppState:
    """Return Anna's lobby, in which everybody else is on a phone."""
    names = tuple(f"Guest {number}" for number in range(1, size))
    players = *LOBBY.players, *(LobbyPlayer(name, "phone", name[6:]) for name in names)
    agreement = Agreement(computers=("Anna", "Ben"), phones=names)
    return AppState(stage="lobby", lobby=replace(LOBBY, players=players, agreement=agreement))


@pytest.mark.parametrize(("size", "rows", "summary"), [(16, 16, 0), (17, 8, 1)])
def test_everybody_is_shown_up_to_16(show: Open, size: int, rows: int, summary: int) -> None:
    page = show_table(show, table_of(size, me=2))
    expect(page.locator("#players li")).to_have_count(rows)
    expect(page.get_by_text(f"You are 3rd of {size}")).to_have_count(summary)


def test_player_sees_own_place_and_chips_beside_the_totals(show: Open) -> None:
    page = show_table(show, table_of(1_000, me=211))
    wins = "Top wins: Priya 999 +999 · Maximilian Featherst 998 +998 · Gus 997 +997"
    summary = ["You are 212th of 1,000", "500 ready", wins]
    page.set_viewport_size(PHONE)
    expect(page.locator("#players .player-name b:visible")).to_have_text(
        ["You", "Anna 0", "Ben 1", "Carla 2"]
    )
    expect(page.locator("#bet-pass .chips > *")).to_have_text(["10", "10K"])
    problems = {}
    for name, size in {**SIZES, "small": SMALL, "wide": WIDE, "phone": PHONE}.items():
        page.set_viewport_size(size)
        page.evaluate("new Promise(requestAnimationFrame)")
        problems[name] = page.evaluate(CLIPPED_JS)
    assert not any(problems.values()), str(problems)
    assert_accessible(page)
    page.evaluate(TRANSLATE_JS)
    expect(page.locator("#crowd button > *")).to_have_text(summary)


def test_big_screen_shows_totals_leaders_and_top_wins(show: Open) -> None:
    page = show_table(show, table_of(1_000, me=0), "?view=big-screen")
    expect(page.locator("#crowd p > *")).to_have_text(["1,000 players", "500 ready"])
    expect(page.locator("#bet-pass .chips > *")).to_have_text(["10K"])
    expect(page.locator("#winners li").first).to_have_text("Priya 999+999")
    expect(page.locator("#players li")).to_have_count(8)
    assert_accessible(page)


@pytest.mark.parametrize("is_seated", [True, False])
def test_shooter_waits_for_a_seated_player_who_is_not_listed(
    show: Open, *, is_seated: bool
) -> None:
    view = table_of(30, me=1)
    *others, last = view.players
    players = *(replace(other, ready=True) for other in others), replace(last, seated=is_seated)
    page = show_table(show, replace(view, players=players, roll_allowed_ms=10**9))
    expect(page.locator("#primary strong")).to_have_text(
        "You roll next" if is_seated else "Roll the dice"
    )


def test_lobby_counts_only_the_computers_that_would_start(show: Open) -> None:
    players = tuple(LobbyPlayer(name, "computer") for name in ("Anna", "Ben", "Carla", "Dev"))
    page = show(AppState(stage="lobby", lobby=replace(LOBBY, players=players, computers=3)))
    expect(page.get_by_text("3 computers: play pauses if one drops.")).to_be_visible()


def test_host_finds_and_declines_one_of_a_crowded_lobby(show: Open) -> None:
    page = show(lobby_of(1_000))
    expect(page.locator(".arrivals li")).to_have_count(20)
    expect(page.locator(".agreement")).to_contain_text("Guest 1, Guest 2, Guest 3 and 996 others")
    page.get_by_role("searchbox").fill("guest 777")
    page.get_by_label("Decline Guest 777").click()
    assert page.evaluate("posted") == [["requests/777/decline", {}]]
    assert_accessible(page)


async def admit(data_dir: Path, names: list[str]) -> None:
    async with await open_control(data_dir) as node:
        view = await node.view()
        for name in names:
            keys = Keys(name.encode().ljust(32))
            join = sign_join(keys, bytes.fromhex(view.chain), Join(member_of(keys, name), guest=1))
            await node.submit((Admit(join, view.buy_in, ()),))


def test_unlisted_player_can_be_found_and_removed(
    visit: Visit, own_party: Party, tmp_path: Path
) -> None:
    trio.run(admit, tmp_path / "anna", [*(f"Joe {number}" for number in range(28)), "Zoe"])
    owner = visit(own_party.host)
    owner.locator("#crowd button").click()
    status = owner.locator(".search small")
    owner.get_by_label("Next page").click()
    expect(status).to_have_text("21–30 of 30")
    owner.get_by_role("searchbox").press_sequentially("zoe")
    expect(owner.locator(".roster .who b")).to_have_text(["Zoe"])
    owner.locator(".roster .member").click()
    assert_accessible(owner)
    owner.get_by_role("button", name="Remove").click()
    owner.locator("#confirm .primary").click()
    expect(status).to_have_text("Nobody found.")
    phone = visit(own_party.guest_url)
    expect(phone.locator(".faces")).to_contain_text("29 players are here")
