"""Invented tables, and a live socket that shows them on a page without a node."""

from collections.abc import Callable, Iterator
from mimetypes import guess_type
from urllib.parse import urlsplit

import msgspec
import pytest
from msgspec.structs import replace
from playwright.sync_api import BrowserContext, Page, Route, expect

from node.game.craps.params import CrapsParams
from node.game.craps.rules import CrapsRules
from node.game.rules import GameRules
from node.texts import Text
from node.views.lobby import LobbyPlayer
from node.views.table import BetView, PayoutView, PlayerView, RollView, TableView
from node.web.state.app_state import AppState
from node.web.state.feed import PageState, TablePart, game_page_state
from node.web.state.lobby import LobbyState
from node.web.static_files import build_id, read_static_files
from tests.node.view_fixtures import RULES, TABLE
from tests.node.web.layout import WIDE

CRAPLESS = CrapsRules(CrapsParams(crapless=1))
BET_KEYS = {
    area.name: (area.kind, area.number) for area in game_page_state(RULES, TABLE).betting_areas
}
DICE = ((3, 2), (6, 1), (2, 2), (3, 1), (4, 2), (5, 4), (4, 4))
STAGED_NODE_JS = """(() => {
  const states = [];
  let socket, onHello;
  window.connected = new Promise((resolve) => (onHello = resolve));
  const push = (message) => socket?.onmessage({ data: JSON.stringify(message) });
  window.sendEvent = (type, json) => {
    const reset = !states.some((earlier) => earlier.type === "table");
    const state = JSON.parse(json);
    states.push(type === "app" ? { type, state } : { type, patch: state, reset });
    push(states.at(-1));
  };
  window.push = push;
  window.posted = [];
  window.holdsReplies = false;
  window.WebSocket = class {
    constructor() {
      queueMicrotask(() => this.onopen());
      this.heartbeats = setInterval(() => push({ type: "heartbeat" }), 1000);
    }
    async send(text) {
      const { type, id, operations, envelope } = await JSON.parse(text);
      if (type === "hello") {
        socket = this;
        onHello();
        return states.forEach(push);
      }
      if (operations || envelope) {
        posted.push([type, operations ?? envelope]);
        window.reply = (result) => push({ type: "reply", id, result: [result] });
        const results = (result) => (operations ?? [envelope]).map(() => result);
        window.replyToAll = (result) => push({ type: "reply", id, result: results(result) });
        if (holdsReplies) return;
      }
      push({ type: "error", id, error: "", code: "refused" });
    }
    close() {
      socket = undefined;
      clearInterval(this.heartbeats);
    }
  };
  const fetchFile = fetch;
  window.fetch = async (url, { method, body } = {}) => {
    if (!String(url).includes("/api/")) return fetchFile(url);
    if (method === "POST") posted.push([url.split("/api/v1/")[1], JSON.parse(body ?? "{}")]);
    return Response.json({ error: "" });
  };
  window.vibrations = [];
  navigator.vibrate = (pattern) => vibrations.push([pattern].flat()[0]);
})()"""
"""Replaces the network. `sendEvent` sends a state, and `push` any message.

`posted` lists what the page submits. Every request fails at once.
With `holdsReplies`, a tap instead waits for a call of `reply`.
"""
Open = Callable[..., Page]
LOBBY = LobbyState(
    table="Friday", group="", chain="", host="Anna", you="Anna", is_host=True,
    terms=(Text("terms_craps"),), game="craps",
    computers=1, tolerated=0, count=1, players=(LobbyPlayer("Anna", "computer"),),
)  # fmt: skip


def player(name: str, net: int, stakes: dict[str, int]) -> PlayerView:
    """Return a seated player who bought in for 10,000."""
    bets = []
    for bet, stake in stakes.items():
        word, _, number = bet.partition(" ")
        kind, own_number = BET_KEYS.get(bet) or BET_KEYS[word]
        bets.append(BetView(kind=kind, number=int(number or own_number), name=bet, stake=stake))
    stack = 10_000 + net - sum(stakes.values())
    return PlayerView(
        name=name, stack=stack, seated=True, bought_in=10_000, net=net, bets=tuple(bets),
        is_ranked=True,
    )  # fmt: skip


def rolls(*dice: tuple[int, ...], payouts: tuple[PayoutView, ...] = ()) -> tuple[RollView, ...]:
    """Return a game's first rolls. The last one has `payouts`."""
    *earlier, last = (RollView(serial=0, number=n, dice=pair) for n, pair in enumerate(dice, 1))
    return (*earlier, replace(last, payouts=payouts))


FULL_TABLE = replace(
    TABLE,
    me=0,
    shooter=6,
    players=(
        player("Anna", 245, {"pass": 10, "odds": 50, "place 8": 12, "come 9": 10, "hard 8": 5}),
        player("Ben", 30_001, {"pass": 25, "odds": 125, "place 8": 30, "place 9": 1_500}),
        player("Carla", -125, {"dont": 25, "lay": 60, "dontcome 4": 25}),
        player("Dev", 90, {"pass": 10, "odds": 20, "come": 5, "come 5": 5, "place 4": 10}),
        player("Elena", -38, {"pass": 5, "place 6": 12, "come 9": 5, "place 8": 6}),
        replace(player("Gus", -9_915, {"field": 25, "place 8": 30}), sits_out=True),
        player("Maximilian Featherstone", -210, {"pass": 15, "place 8": 18, "yo": 5}),
        replace(player("Priya", 0, {"pass": 35, "odds": 25, "buy 10": 20}), ready=True),
    ),
    rolls=len(DICE),
    recent_rolls=rolls(
        *DICE,
        payouts=(
            PayoutView(player=0, name="place 8", chips=14),
            PayoutView(player=0, name="hard 8", chips=45),
            PayoutView(player=1, name="place 8", chips=35),
            PayoutView(player=5, name="field", chips=-25),
        ),
    ),
)


def send_event(page: Page, kind: str, state: AppState | PageState) -> None:
    if isinstance(state, AppState):  # A constant is older than the choice of the page's build.
        state = replace(state, build=build_id())
    page.evaluate("(event) => sendEvent(...event)", [kind, msgspec.json.encode(state).decode()])


def send(
    page: Page, view: TableView, rules: GameRules = RULES, warnings: tuple[str, ...] = ()
) -> None:
    """Send a state to the page, and wait until it shows that state's dice."""
    send_event(page, "table", replace(game_page_state(rules, view), host="Anna", warnings=warnings))
    page.locator(f"#die-{view.rolls + bool(view.early_roll)}-0").wait_for()


def take_posted(page: Page) -> object:
    """Wait until the page has submitted something, and remove and return all of `posted`."""
    page.wait_for_function("() => posted.length")
    return page.evaluate("posted.splice(0)")


def wait_for_roll_checks(page: Page) -> None:
    """Wait until the page has marked every roll as unchecked. A staged node sends no proofs."""
    expect(page.locator("#history li:not(.unchecked)")).to_have_count(0)


@pytest.fixture
def show(context: BrowserContext) -> Iterator[Open]:
    """Return a function that opens the page at a table or on another screen, without a node."""
    files = read_static_files()
    errors: list[str] = []

    def serve(route: Route) -> None:
        name = urlsplit(route.request.url).path.strip("/") or "index.html"
        route.fulfill(body=files[name], content_type=guess_type(name)[0])

    def open_page(state: TableView | AppState, rules: GameRules = RULES, query: str = "") -> Page:
        page = context.new_page()
        page.set_viewport_size(WIDE)
        page.on("pageerror", lambda error: errors.append(str(error)))
        page.goto(f"http://table.example/{query}#secret")
        page.evaluate("connected")
        if isinstance(state, AppState):
            send_event(page, "app", state)
        else:
            send_event(page, "app", AppState())
            send(page, state, rules)
        return page

    context.route("**", serve)
    context.add_init_script(STAGED_NODE_JS)
    yield open_page
    assert errors == []


def table_of(size: int, me: int) -> TableView:
    """Return a table whose players are ranked by slot. Every second one is ready."""
    players = []
    for slot in range(size):
        model = FULL_TABLE.players[slot % len(FULL_TABLE.players)]
        stakes = {bet.name: bet.stake for bet in model.bets} | {"pass": 10}
        seated = player(f"{model.name[:20]} {slot}", 900 - 3 * slot, stakes)
        players.append(
            replace(seated, color=slot, guest=slot > 0, votes=not slot, ready=slot % 2 == 0)
        )
    payouts = tuple(PayoutView(player=slot, name="place 8", chips=slot) for slot in range(size))
    return replace(
        FULL_TABLE, me=me, shooter=1, players=tuple(players), validator_slots=(0,),
        member_keys=("",) * size, connections=("",) * size,
        recent_rolls=rolls(*DICE, payouts=payouts),
    )  # fmt: skip


def show_table(show: Open, view: TableView, query: str = "") -> Page:
    """Open a page that gets only as much of `view` as a node sends."""
    part = TablePart(RULES, game_page_state(RULES, replace(view, me=-1)), 0)
    event = msgspec.json.encode(part.document | {"seat": part.seat(view.me)})
    page = show(AppState(), query=query)
    page.evaluate("(json) => sendEvent('table', json)", event.decode())
    page.locator("#players li").first.wait_for(state="attached")
    return page
