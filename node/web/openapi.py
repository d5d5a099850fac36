"""Generates the OpenAPI document of the HTTP API's JSON routes from the served types."""

import inspect
from dataclasses import dataclass
from typing import Any

import msgspec

from node.control.control import (
    Decline,
    DeclineReply,
    InviteReply,
    LeaveReply,
    NextGame,
    NextGameReply,
)
from node.group.report import StandingsReport
from node.settings.new_table import TableForm, TableRequest
from node.web.app_server import JoinTableRequest, PracticeRequest, ResumeRequest
from node.web.app_state import AppState
from node.web.feed import BlockReply, PageState, RollReply
from node.web.lobby import LobbyVisit, LobbyVisitReply
from node.web.operations import OperationsRequest
from node.web.reports import ReportReply
from node.web.routes import API, OddsReply, OperationResult
from node.web.server import GuestsReply


class ErrorReply(msgspec.Struct, frozen=True):
    """The body of an error response. `error` is a message that can be shown to a player."""

    error: str


@dataclass(frozen=True, slots=True)
class _Endpoint:
    """A route with the types of its JSON bodies. A `reply` of None stands for CSV."""

    route: str
    summary: str
    reply: object
    body: object = None
    parameters: tuple[dict[str, object], ...] = ()
    needs_token: bool = True


def _parameter(name: str, kind: str, place: str = "query", **extra: object) -> dict[str, object]:
    is_required = place == "path"
    return {"name": name, "in": place, "required": is_required, "schema": {"type": kind}, **extra}


_ID = (_parameter("id", "string", "path"),)
_GROUP, _RESULT = _parameter("group", "string"), _parameter("result", "string")
_ENDPOINTS = (
    _Endpoint("get /app", "Get the app's state, or stream each new state as an event.", AppState),
    _Endpoint("get /app/rules", "Get the choices for a new table.", TableForm),
    _Endpoint("post /app/tables", "Open a lobby.", AppState, TableRequest),
    _Endpoint("post /app/join", "Join a lobby or a running table.", AppState, JoinTableRequest),
    _Endpoint("post /app/practice", "Open a table with bots.", AppState, PracticeRequest),
    _Endpoint("post /app/resume", "Return to an unfinished game.", AppState, ResumeRequest),
    _Endpoint("post /app/home", "Stop the lobby or the node, and keep the seat.", AppState),
    _Endpoint("post /app/start", "Start the game with the players in the lobby.", AppState),
    _Endpoint("post /app/requests/{id}/approve", "Let a player in.", AppState, None, _ID),
    _Endpoint("post /app/requests/{id}/decline", "Keep a player out.", AppState, None, _ID),
    _Endpoint(
        "post /lobby", "On a guest server: wait in the lobby. The reply is null if none is open.",
        LobbyVisitReply | None, LobbyVisit, (_parameter("invite", "string"),), needs_token=False,
    ),
    _Endpoint(
        "get /table", "Get the table state, or stream it and its changes as events.", PageState
    ),
    _Endpoint(
        "post /operations", "Submit operations and wait until each is final or refused.",
        tuple[OperationResult, ...], OperationsRequest,
    ),
    _Endpoint("post /next-game", "Consent to the next game.", NextGameReply, NextGame),
    _Endpoint("post /decline", "Decline a join request.", DeclineReply, Decline),
    _Endpoint("post /invite", "Create a single-use invite.", InviteReply),
    _Endpoint(
        "post /leave", "Give up the seat and the vote, and stop the node.", LeaveReply,
        parameters=(_parameter("force", "integer"),),
    ),
    _Endpoint(
        "post /guests", "Host guests, and get their address.", GuestsReply,
        parameters=(_parameter("seats", "integer"),),
    ),
    _Endpoint("get /report", "Get a game's standings and charts.", ReportReply, None, (_RESULT,)),
    _Endpoint(
        "get /standings.csv", "Get the standings as `bitcraps standings --csv` prints them.", None,
        parameters=(_GROUP, _RESULT),
    ),
    _Endpoint(
        "get /standings", "Get the standings of a game and of its group.", StandingsReport,
        parameters=(_GROUP, _RESULT),
    ),
    _Endpoint("post /results/{id}/confirm", "Make a result count.", StandingsReport, None, _ID),
    _Endpoint(
        "post /results/{id}/reject", "Stop a result from counting.", StandingsReport, None, _ID
    ),
    _Endpoint(
        "get /odds", "Get a bet's house edge and win rate.", OddsReply,
        parameters=(_parameter("bet", "string", required=True),),
    ),
    _Endpoint(
        "get /rolls/{number}", "Get a settled roll with its proof.", RollReply,
        parameters=(_parameter("number", "integer", "path"), _parameter("game", "integer")),
    ),
    _Endpoint(
        "get /blocks/{height}", "Get the proof of a recent final block's results.", BlockReply,
        parameters=(_parameter("height", "integer", "path"),),
    ),
)  # fmt: skip


def openapi() -> dict[str, Any]:
    """Return the OpenAPI document, with schemas derived from the request and reply types."""
    types = [ErrorReply, *(kind for each in _ENDPOINTS for kind in (each.reply, each.body) if kind)]
    schemas, components = msgspec.json.schema_components(
        types, ref_template="#/components/schemas/{name}"
    )
    for component in components.values():  # Python 3.13 removes this indentation by itself.
        if "description" in component:
            component["description"] = inspect.cleandoc(component["description"])

    def content(kind: object) -> dict[str, object]:
        if kind is None:
            return {"text/csv": {"schema": {"type": "string"}}}
        return {"application/json": {"schema": schemas[types.index(kind)]}}

    paths = {}
    for endpoint in _ENDPOINTS:
        method, path = endpoint.route.split()
        operation: dict[str, object] = {
            "summary": endpoint.summary,
            "responses": {
                "200": {"description": endpoint.summary, "content": content(endpoint.reply)},
                "default": {"description": "The request failed.", "content": content(ErrorReply)},
            },
        }
        if endpoint.body:
            operation["requestBody"] = {"required": True, "content": content(endpoint.body)}
        if endpoint.parameters:
            operation["parameters"] = list(endpoint.parameters)
        if not endpoint.needs_token:
            operation["security"] = []
        paths[path] = {method: operation}
    return {
        "openapi": "3.1.0",
        "info": {"title": "BitCraps web API", "version": "1"},
        "servers": [{"url": API}],
        "components": {
            "schemas": components,
            "securitySchemes": {"secret": {"type": "http", "scheme": "bearer"}},
        },
        "security": [{"secret": []}],
        "paths": paths,
    }
