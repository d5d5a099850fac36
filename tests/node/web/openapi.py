"""Generates the OpenAPI document of the HTTP API from the declarations of its requests."""

import inspect
import operator
from collections.abc import Iterator, Sequence
from functools import reduce
from typing import Any

import msgspec

from node.control.api import ALL_FIELDS, Callers, Route, reply_type
from node.web.api.routes import API, body_type, url_fields
from node.web.http.server import JSON, STATUSES, ErrorReply
from node.web.state.messages import Hello, LiveRequest, NodeMessage

_SECURITY: dict[Callers, list[dict[str, list[str]]]] = {
    Callers.OWNER: [{"token": []}],
    Callers.GUESTS: [],
    Callers.EVERYONE: [{"token": []}, {}],
}


def openapi(routes: Sequence[Route]) -> dict[str, Any]:
    """Return the OpenAPI document of the routes that have an HTTP method, and of messages."""
    served = [route for route in routes if route.method]
    types = [ErrorReply, *(kind for route in served for kind in _types_of(route))]
    live = [route.request for route in routes if issubclass(route.request, LiveRequest)]
    messages = {"ClientMessage": reduce(operator.or_, live, Hello), "NodeMessage": NodeMessage}
    types += [*messages.values(), *map(reply_type, live)]
    schemas, components = msgspec.json.schema_components(
        types, ref_template="#/components/schemas/{name}"
    )
    for component in components.values():  # Python 3.13 removes this indentation by itself.
        if "description" in component:
            component["description"] = inspect.cleandoc(component["description"])
    schema_of = dict(zip(map(repr, types), schemas, strict=True))
    components |= {name: schema_of[repr(kind)] for name, kind in messages.items()}
    paths: dict[str, dict[str, object]] = {}
    for route in served:
        paths.setdefault(route.path, {})[route.method.lower()] = _operation(route, schema_of)
    return {
        "openapi": "3.1.0",
        "info": {"title": "BitCraps web API", "version": "1"},
        "servers": [{"url": API}],
        "tags": [
            {"name": "owner", "description": "Served on loopback, with the token in the link."},
            {"name": "guests", "description": "Served by the guest server, without a token."},
        ],
        "components": {
            "schemas": components,
            "responses": {
                "Error": {
                    "description": "The request failed. Repeat it only after 429 and 503.",
                    "content": {JSON: {"schema": schemas[0]}},
                }
            },
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
        },
        "paths": paths,
    }


def _types_of(route: Route) -> Iterator[object]:
    yield from (field.type for field in url_fields(route))
    if body_type(route) is not None:
        yield body_type(route)
    if not route.media_type:
        yield reply_type(route.request)


def _operation(route: Route, schema_of: dict[str, Any]) -> dict[str, object]:
    """Return the OpenAPI operation of a route. `schema_of` has each type's schema by its `repr`."""
    summary, _, description = inspect.cleandoc(route.request.__doc__ or "").partition("\n\n")
    text = {"schema": {"type": "string"}}
    content: dict[str, object] = (
        {route.media_type: text}
        if route.media_type
        else {JSON: {"schema": schema_of[repr(reply_type(route.request))]}}
    )
    errors = {str(status): {"$ref": "#/components/responses/Error"} for status in STATUSES.values()}
    operation: dict[str, object] = {
        "operationId": route.request.__name__,
        "summary": summary,
        "description": description or summary,
        "tags": [str(role.name).lower() for role in route.callers],
        "security": _SECURITY[route.callers],
        "parameters": [
            {
                "name": field.encode_name,
                "in": "path" if f"{{{field.name}}}" in route.path else "query",
                "required": field.required,
                "schema": schema_of[repr(field.type)],
            }
            for field in url_fields(route)
        ],
        "responses": {"200": {"description": summary, "content": content}, **errors},
    }
    if (body := body_type(route)) is not None:
        fields = msgspec.structs.fields(route.request)
        operation["requestBody"] = {
            "required": route.body != ALL_FIELDS or any(field.required for field in fields),
            "content": {JSON: {"schema": schema_of[repr(body)]}},
        }
    return operation
