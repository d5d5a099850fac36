"""Convert to and from the JSON that the node exchanges with the page."""

import json
from typing import Any

import msgspec
from msgspec.structs import replace

from node.game.rules import GameRules
from node.replica.mempool import AnyOperation
from node.views.table import TableView
from node.web.api.operations import to_protocol
from node.web.api.requests import ROUTES, SubmitOperations
from node.web.state.feed import game_page_state
from tests.node.view_fixtures import RULES

SESSION = 3


def page_state(view: TableView) -> Any:
    """Return the JSON state that the server would send for `view`."""
    state = replace(game_page_state(RULES, view), host="anna")
    return json.loads(msgspec.json.encode(state))


def translate(body: object, rules: GameRules = RULES, session: int = SESSION) -> list[AnyOperation]:
    (route,) = (route for route in ROUTES if route.request is SubmitOperations)
    request = route.decode({"operations": body})
    assert isinstance(request, SubmitOperations)
    named = request.operations if isinstance(request.operations, tuple) else (request.operations,)
    return [to_protocol(operation, rules, session) for operation in named]
