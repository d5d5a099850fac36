"""The result of a game in the browser: at its end, during play, and from stored files."""

import codecs
import random
from functools import partial
from pathlib import Path
from urllib.parse import urlsplit

import msgspec
import pytest
import trio
from playwright.sync_api import Page, Route, expect

from node.app.requests import ROUTES
from node.lifecycle.node import Node, NodeOptions
from node.results.result_store import ResultStore, Source
from node.results.stored_reports import StoredReports
from node.results.summary import Status
from node.runtime.saved_statistics import write_statistics
from node.runtime.statistics import LifetimeCounts, SavedStatistics
from node.storage.config import DataDir
from node.storage.keystore import Keys
from node.views.history import GameHistory, Hand
from node.watched import Watched
from node.web.api.visitor import Visitor
from node.web.http.server import HttpRequest, Response
from node.web.owner import OwnerServer
from node.web.state.app_state import AppState
from node.web.state.feed import TableFeed
from tests.node.processes import binary_output
from tests.node.results.summaries import key_of, result_of
from tests.node.web.accessibility import assert_accessible
from tests.node.web.apps import fetch
from tests.node.web.conftest import (
    Party,
    Visit,
)
from tests.node.web.phones import sit_down
from tests.node.web.playing import place_first_bet
from tests.node.web.started_games import Game, game

__all__ = ["game"]

pytestmark = [pytest.mark.extended, pytest.mark.page_modules]

NAMES = ("Anna", "Ben", "<b>Carla<b>", "Dev", "Elena", "Gus", "Maximilian Featherstone", "Priya")
RESULTS = "import('/panels/report/report.js')"


def downloaded_csv(page: Page) -> bytes:
    """Return the file that Download CSV saves, without its byte order mark."""
    with page.expect_download() as download:
        page.get_by_role("button", name="Download CSV").click()
    content = download.value.path().read_bytes()
    assert content.startswith(codecs.BOM_UTF8), "Excel would not read the file as UTF-8"
    return content.removeprefix(codecs.BOM_UTF8)


def test_phone_keeps_the_result_and_its_csv_after_the_host_has_stopped(
    visit: Visit, game: Game
) -> None:
    data_dir, guest_url = game.anna.data_dir, game.party.guest_url
    phone = sit_down(visit, guest_url, "=1+Zoë")
    place_first_bet(phone)
    game.roll()
    phone.locator("#open-players").click()
    phone.get_by_role("button", name="Standings").click()
    expect(phone.get_by_role("dialog")).to_contain_text("This game has not ended.")
    phone.keyboard.press("Escape")
    game.anna.call("operations", {"op": "end_game"})
    phone.get_by_role("button", name="Ledger and charts").click()
    sheet = phone.get_by_role("dialog")
    expect(sheet.get_by_role("img", name="Net result of each player")).to_be_visible()
    expect(sheet).not_to_contain_text("missed part of the game")
    report = fetch(f"{guest_url}api/v1/report?result=another")[1]
    assert report["standings"]["results"] == report["standings"]["groups"] == []
    served = report["csv"].encode()
    game.anna.stop()
    printed = binary_output("standings", "--csv", "--data", data_dir)
    assert ",'=1+Zoë,".encode() in served
    assert downloaded_csv(phone) == served == printed
    expect(phone.get_by_role("rowheader", name="=1+Zoë (you)")).to_be_visible()
    stored = trio.run(StoredReports(DataDir(data_dir)).game_report)
    assert msgspec.json.decode(msgspec.json.encode(stored.charts)) == report["charts"]


def store_games(data_dir: DataDir) -> bytes:
    """Store a long game of eight players and a game that Anna missed. Return the first one's id."""
    dice, history = random.Random(1), GameHistory(owner=key_of("Anna").hex(), height=9, dice=2)
    nets = (0,) * len(NAMES)
    for _ in range(169):
        total = dice.randint(1, 6) + dice.randint(1, 6)
        nets = tuple(net + dice.randint(-45, 50) for net in nets)
        history.totals[total] = history.totals.get(total, 0) + 1
        history.samples.append(nets)
    history.rolls, history.rebuys, history.gaps = 169, [(5, 93)], [20]
    history.longest = Hand(shooter=1, start=134, end=169, rolls=35, points=5)
    result = result_of("Friday Night", dict(zip(NAMES, nets, strict=True)), height=9)
    summary = msgspec.structs.replace(result.summary, status=Status.ENDED)
    store = ResultStore(data_dir.results, key_of("Anna"))
    assert store.add(msgspec.structs.replace(result, summary=summary), Source.OWN)
    assert store.add(result_of("Monday", {"Ben": 5_000}), Source.VERIFIED, key_of("Ben"))
    saved = SavedStatistics(
        chain_id=summary.chain_id.hex(), height=9, counts=LifetimeCounts(), latencies={},
        fairness=None, rolls=[], history=history,
    )  # fmt: skip
    (table_dir := data_dir.table_dir(summary.chain_id).root).mkdir(parents=True)
    write_statistics(table_dir, msgspec.json.encode(saved))
    return summary.chain_id


def answer_from_files(data_dir: DataDir, route: Route) -> None:
    """Answer as a node at Home would."""
    node = Node(data_dir, NodeOptions(), Keys(bytes(32)))
    owner = Visitor(node, feed=TableFeed(node), app=Watched(AppState()), app_viewers=Watched(0))
    url = urlsplit(route.request.url)
    request = HttpRequest(
        address="", method=route.request.method, path=url.path, query=url.query,
        headers={"authorization": "Bearer token"}, body=route.request.post_data_buffer or b"",
    )  # fmt: skip
    response = trio.run(OwnerServer(ROUTES, "token", lambda: owner).handle_api, request)
    assert isinstance(response, Response)
    route.fulfill(body=response.body, content_type=response.content_type)


def test_stored_game_is_shown_and_a_missed_one_counts_once_confirmed(
    visit: Visit, party: Party, tmp_path: Path
) -> None:
    chain_id = store_games(data_dir := DataDir(tmp_path))
    page = visit(party.host)
    for pattern in ("**/api/v1/report?*", "**/api/v1/results/**"):
        page.route(pattern, partial(answer_from_files, data_dir))
    page.set_viewport_size({"width": 320, "height": 640})
    page.evaluate(f"{RESULTS}.then((results) => results.openResult('{chain_id.hex()}'))")
    sheet = page.get_by_role("dialog")
    for text in ("wins this game.", "Longest hand", "missed part", *NAMES):
        expect(sheet).to_contain_text(text)
    expect(sheet.locator(".summary")).not_to_contain_text("169 rolls")
    expect(sheet.get_by_role("img", name="expected 28.2")).to_be_visible()
    assert_accessible(page)
    sheet.get_by_role("button", name="Review Monday").click()
    expect(sheet).to_contain_text("From Ben; one computer made the dice")
    expect(sheet).to_contain_text("no record of this game's rolls")
    games = sheet.get_by_role("table", name="All games").get_by_role("row", name="Ben")
    expect(games.get_by_role("cell").nth(1)).to_have_text("1")
    assert_accessible(page)
    sheet.get_by_role("button", name="Confirm").click()
    expect(games.get_by_role("cell").nth(1)).to_have_text("2")
    sheet.get_by_role("button", name="Reject").click()
    expect(games.get_by_role("cell").nth(1)).to_have_text("1")


@pytest.mark.parametrize(
    ("nets", "text"),
    [
        ((10, -5, -20), "You finished 2nd of 3"),
        ((10, -5, -5), "You tied for 2nd"),
        ((-5, 10), "You win!"),
        ((10, 10), "You tied for 1st"),
    ],
)
def test_summary_gives_the_viewers_place_and_names_a_tie(
    static_page: Page, nets: tuple[int, ...], text: str
) -> None:
    ranking = [
        {"name": NAMES[n], "net": net, "place": 1 + sum(x > net for x in nets), "isMe": n == 1}
        for n, net in enumerate(nets)
    ]
    script = """async (ranking) => {
        const { summary } = await import('/panels/report/sections.js');
        const { patch } = await import('/ui/dom.js');
        const parent = document.createElement('div');
        patch(parent, summary('Friday', null, ranking, 'final', 0, ranking.length));
        return parent.textContent;
    }"""
    assert text in static_page.evaluate(script, ranking)


@pytest.mark.parametrize(
    ("bankrolls", "text"),
    [
        ([[0, -5], [0, -20]], "Anna wins this game."),
        ([[0, 5, 0], [0, -5, -5]], "Anna wins this game."),
        ([[0, 0], [0, 0]], "Everyone breaks even."),
        ([[0, -5]], "Anna played alone."),
    ],
    ids=["all lost", "one broke even", "nobody played", "alone"],
)
def test_summary_names_the_best_player_and_never_the_bank(
    static_page: Page, bankrolls: list[list[int]], text: str
) -> None:
    ranking = [
        {"name": NAMES[n], "net": nets[-1], "place": n + 1} for n, nets in enumerate(bankrolls)
    ]
    charts = {"rolls": 2, "gaps": [], "bankrolls": bankrolls}
    script = """async ([charts, ranking]) => {
        const { summary } = await import('/panels/report/sections.js');
        const { patch } = await import('/ui/dom.js');
        const parent = document.createElement('div');
        patch(parent, summary('Friday', charts, ranking, 'final', 0, ranking.length));
        return parent.querySelector('h1').textContent;
    }"""
    assert static_page.evaluate(script, [charts, ranking]) == text


@pytest.mark.parametrize(
    ("on_hold", "text"),
    [
        (1_010, "The lead depends on the unsettled roll.Your result is at least"),
        (495, "The lead depends on the unsettled roll.Your result is at least"),
        (494, "You’re ahead.You are 1st of 2"),
    ],
)
def test_summary_names_no_leader_or_place_that_chips_on_hold_could_change(
    static_page: Page, on_hold: int, text: str
) -> None:
    ranking = [
        {"name": "Anna", "net": -5, "place": 1, "isMe": True},
        {"name": "Ben", "net": -500, "place": 2},
    ]
    script = """async ([ranking, onHold]) => {
        const { summary } = await import('/panels/report/sections.js');
        const { patch } = await import('/ui/dom.js');
        const parent = document.createElement('div');
        patch(parent, summary('Friday', null, ranking, 'open', onHold, ranking.length));
        return parent.textContent;
    }"""
    assert text in static_page.evaluate(script, [ranking, on_hold])


def test_crowd_is_shown_as_its_leaders_and_a_new_device_is_merged_by_one_click(
    visit: Visit, party: Party, tmp_path: Path
) -> None:
    data_dir = DataDir(tmp_path)
    store = ResultStore(data_dir.results, key_of("Anna"))
    store.add(result_of("Monday", {"Gina": 2_000}), Source.OWN)
    nets = {f"Guest {n}": n for n in range(998)} | {"Anna": 787, "Gina/new": 1_000}
    store.add(result_of("Fair", nets, height=2), Source.OWN)
    saved = SavedStatistics(
        chain_id=key_of("Fair").hex(), height=2, counts=LifetimeCounts(), latencies={}, rolls=[],
        history=GameHistory(owner=key_of("Anna").hex(), height=2, rolls=1, dice=2, totals={7: 1}),
        fairness=None,
    )  # fmt: skip
    (table_dir := data_dir.table_dir(key_of("Fair")).root).mkdir(parents=True)
    write_statistics(table_dir, msgspec.json.encode(saved))
    page = visit(party.host)
    for pattern in ("**/api/v1/report?*", "**/api/v1/aliases"):
        page.route(pattern, partial(answer_from_files, data_dir))
    page.evaluate(f"{RESULTS}.then((results) => results.openResult('{saved.chain_id}'))")
    sheet = page.get_by_role("dialog")
    for text in ("212th of 999", "987 others"):  # Guest 0 has no place.
        expect(sheet).to_contain_text(text)
    assert_accessible(page)
    sheet.get_by_role("button", name="Count as Gina").click()
    expect(sheet.get_by_role("table", name="All games")).to_contain_text("+3,000")
    assert downloaded_csv(page).count(b"game,player") == 1_000
