"""A page without a node, whose taps the real rules answer, and whose dice the test chooses."""

import json
from typing import Any

import msgspec
from playwright.sync_api import Page

from consensus.protocol.messages import NO_DIGEST
from node.game.operations import Operation
from node.game.registry import CRAPS
from node.views.table import TableView, build_view
from node.web.api.requests import operation_results
from node.web.state.feed import game_page_state
from tests.node.game.real_games import craps_game, outcome_of
from tests.node.view_fixtures import RULES
from tests.node.web.page_json import translate
from tests.node.web.staged_tables import Open

FORWARD_JS = """() => {
  const { send } = WebSocket.prototype;
  WebSocket.prototype.send = async function (text) {
    const { id, operations } = JSON.parse(text);
    if (!operations) return send.call(this, text);
    const [result, state] = await play(operations);
    sendEvent("table", JSON.stringify(state));
    this.onmessage({ data: JSON.stringify({ type: "reply", id, result }) });
  };
}"""


def show_game(show: Open, *dice: tuple[int, int]) -> Page:
    """Open the page of a craps game in which Anna sits alone. Her rolls have these dice."""
    game = craps_game(1, betting_min_ms=0).open_session(0, game=CRAPS)
    outcomes = (outcome_of(game, *pair) for pair in dice)

    def view() -> TableView:
        return build_view(
            game.state, game.results, table="Friday", names=("Anna",), me=0, state_root=NO_DIGEST
        )

    def play(named: object) -> Any:
        operations = [each for each in translate(named) if isinstance(each, Operation)]
        receipts = game.run_block(*((0, each) for each in operations), ms=1)
        results = operation_results(((game.state.height, each) for each in receipts), RULES)
        if game.closed:
            game.run_block(outcomes=[(0, next(outcomes))], ms=1)
        return json.loads(msgspec.json.encode([results, game_page_state(RULES, view())]))

    page = show(view())
    page.expose_function("play", play)
    page.evaluate(FORWARD_JS)
    return page
