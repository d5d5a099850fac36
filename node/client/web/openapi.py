"""Generates the OpenAPI document of the owner's HTTP API from the served types."""

from collections.abc import Callable
from functools import partial
from typing import Any

import msgspec

from node.client.web.feed import BlockReply, PageState, RollReply
from node.client.web.reports import ReportReply
from node.client.web.routes import API, OddsReply, OperationResult
from node.client.web.server import GuestsReply, Operations
from node.group.report import StandingsReport
from node.runtime.control import (
    Decline,
    DeclineReply,
    InviteReply,
    LeaveReply,
    NextGame,
    NextGameReply,
)

_TYPES = (
    PageState,
    Operations,
    tuple[OperationResult, ...],
    InviteReply,
    LeaveReply,
    GuestsReply,
    OddsReply,
    RollReply,
    BlockReply,
    StandingsReport,
)


class ErrorReply(msgspec.Struct, frozen=True):
    """The body of an error response. `error` is a message that can be shown to a player."""

    error: str


def openapi() -> dict[str, Any]:
    """Return the OpenAPI document, with schemas derived from the request and reply types."""
    (consent, next_game, decline, declined, *schemas), components = msgspec.json.schema_components(
        (NextGame, NextGameReply, Decline, DeclineReply, *_TYPES, ErrorReply, ReportReply),
        ref_template="#/components/schemas/{name}",
    )
    report = schemas.pop()
    table, operations, results, invite, leave, guests, odds, roll, block, standings, error = schemas
    bet = {"name": "bet", "in": "query", "required": True, "schema": {"type": "string"}}
    number = {"name": "number", "in": "path", "required": True, "schema": {"type": "integer"}}

    height = {**number, "name": "height"}
    game = {**number, "name": "game", "in": "query", "required": False}
    force, seats = ({**game, "name": name} for name in ("force", "seats"))

    def endpoint(summary: str, schema: object, **extra: object) -> dict[str, object]:
        failure = {"description": "The request failed.", "content": _json_content(error)}
        return {
            "summary": summary,
            "responses": {
                "200": {"description": summary, "content": _json_content(schema)},
                "default": failure,
            },
            **extra,
        }

    return {
        "openapi": "3.1.0",
        "info": {"title": "BitCraps web API", "version": "1"},
        "servers": [{"url": API}],
        "components": {
            "schemas": components,
            "securitySchemes": {"secret": {"type": "http", "scheme": "bearer"}},
        },
        "security": [{"secret": []}],
        "paths": {
            "/table": {
                "get": endpoint(
                    "Get the table state, or stream it and its changes as events.", table
                )
            },
            "/operations": {
                "post": endpoint(
                    "Submit operations and wait until each is final or refused.",
                    results,
                    requestBody=_body(operations),
                )
            },
            "/next-game": {
                "post": endpoint("Consent to the next game.", next_game, requestBody=_body(consent))
            },
            "/decline": {
                "post": endpoint("Decline a join request.", declined, requestBody=_body(decline))
            },
            "/invite": {"post": endpoint("Create a single-use invite.", invite)},
            "/leave": {
                "post": endpoint(
                    "Give up the seat and the vote, and stop the node.", leave, parameters=[force]
                )
            },
            "/guests": {
                "post": endpoint("Host guests, and get their address.", guests, parameters=[seats])
            },
            **_standings_paths(partial(endpoint, schema=standings), report),
            "/odds": {
                "get": endpoint("Get a bet's house edge and win rate.", odds, parameters=[bet])
            },
            "/rolls/{number}": {
                "get": endpoint(
                    "Get a settled roll with its proof.", roll, parameters=[number, game]
                )
            },
            "/blocks/{height}": {
                "get": endpoint(
                    "Get the proof of a recent final block's results.", block, parameters=[height]
                )
            },
        },
    }


def _standings_paths(endpoint: Callable[..., Any], report: object) -> dict[str, object]:
    text = {"schema": {"type": "string"}}
    query = [{"name": name, "in": "query", **text} for name in ("group", "result")]
    path = [{"name": "id", "in": "path", "required": True, **text}]
    csv = endpoint("Get the standings as `bitcraps standings --csv` prints them.", parameters=query)
    csv["responses"]["200"]["content"] = {"text/csv": text}
    return {
        "/report": {
            "get": endpoint(
                "Get a game's standings and charts.", schema=report, parameters=query[1:]
            )
        },
        "/standings.csv": {"get": csv},
        "/standings": {
            "get": endpoint("Get the standings of a game and of its group.", parameters=query)
        },
        "/results/{id}/confirm": {"post": endpoint("Make a result count.", parameters=path)},
        "/results/{id}/reject": {"post": endpoint("Stop a result from counting.", parameters=path)},
    }


def _body(schema: object) -> dict[str, object]:
    return {"required": True, "content": _json_content(schema)}


def _json_content(schema: object) -> dict[str, object]:
    return {"application/json": {"schema": schema}}
