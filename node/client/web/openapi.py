"""What the page may ask of a node, as an OpenAPI document: written from the types that are served."""

from typing import Any

import msgspec

from node.client.web.feed import BlockReply, RollReply, TablePage
from node.client.web.routes import API, Answered, CostReply
from node.client.web.server import GuestsReply, Operations
from node.runtime.control import InviteReply

_TYPES = (
    TablePage,
    Operations,
    tuple[Answered, ...],
    InviteReply,
    GuestsReply,
    CostReply,
    RollReply,
    BlockReply,
)


class Problem(msgspec.Struct, frozen=True):
    """Why there is no answer, in one sentence for a player."""

    error: str


def openapi() -> dict[str, Any]:
    """Return the document; its schemas are those by which requests are read and answers written."""
    schemas, components = msgspec.json.schema_components(
        (*_TYPES, Problem), ref_template="#/components/schemas/{name}"
    )
    table, operations, answers, invite, entrance, cost, roll, block, problem = schemas
    bet = {"name": "bet", "in": "query", "required": True, "schema": {"type": "string"}}
    number = {"name": "number", "in": "path", "required": True, "schema": {"type": "integer"}}

    height = {**number, "name": "height"}
    game = {**number, "name": "game", "in": "query", "required": False}

    def answered(about: str, schema: object, **rest: object) -> dict[str, object]:
        wrong = {"description": "Why not.", "content": _json(problem)}
        return {
            "summary": about,
            "responses": {
                "200": {"description": about, "content": _json(schema)},
                "default": wrong,
            },
            **rest,
        }

    return {
        "openapi": "3.1.0",
        "info": {"title": "BitCraps: the page of a seat", "version": "1"},
        "servers": [{"url": API}],
        "components": {
            "schemas": components,
            "securitySchemes": {"secret": {"type": "http", "scheme": "bearer"}},
        },
        "security": [{"secret": []}],
        "paths": {
            "/table": {
                "get": answered("The table now; as events, that and then what changes.", table)
            },
            "/operations": {
                "post": answered(
                    "Submit operations; answered when each is final or refused.",
                    answers,
                    requestBody={"required": True, "content": _json(operations)},
                )
            },
            "/invite": {"post": answered("An invite for one person.", invite)},
            "/guests": {"post": answered("Let guests in by their browsers; say where.", entrance)},
            "/odds": {"get": answered("What a bet costs in the long run.", cost, parameters=[bet])},
            "/rolls/{number}": {
                "get": answered("A roll with its proof.", roll, parameters=[number, game])
            },
            "/blocks/{height}": {
                "get": answered(
                    "What proves what one of the newest blocks did.", block, parameters=[height]
                )
            },
        },
    }


def _json(schema: object) -> dict[str, object]:
    return {"application/json": {"schema": schema}}
