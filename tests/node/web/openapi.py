"""Generates the OpenAPI document of the HTTP API from the declarations of its requests.

It avoids the valid constructs on which common client generators fail (`test_generated_client.py`).
"""

import inspect
import json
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
    exact = msgspec.json.schema_components(types, ref_template="#/components/schemas/{name}")
    schemas, components = json.loads(json.dumps(exact), object_hook=_portable)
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
            {"name": "everyone", "description": "Served by both."},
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


def _portable(schema: dict[str, Any]) -> dict[str, Any]:
    """Describe a tagged union with `oneOf`, and a tuple as an array of a fixed length."""
    if "discriminator" in schema:
        return {"oneOf" if key == "anyOf" else key: value for key, value in schema.items()}
    if "prefixItems" not in schema:
        return schema
    first, *others = schema["prefixItems"]
    assert all(item == first for item in others), f"use a struct for mixed types: {schema}"
    length = 1 + len(others)
    rest = {key: value for key, value in schema.items() if key != "prefixItems"}
    return rest | {"items": first, "minItems": length, "maxItems": length}


def _list_form(schema: dict[str, Any]) -> dict[str, Any]:
    """Describe a body that is one item or a list only as the list."""
    return next((form for form in schema.get("anyOf", ()) if form.get("type") == "array"), schema)


def _success(route: Route, summary: str, schema_of: dict[str, Any]) -> dict[str, object]:
    """Return the OpenAPI response of a route's status 200."""
    if route.media_type == "application/octet-stream":
        schema = {"type": "string", "format": "binary"}
    elif route.media_type:
        schema = {"type": "string"}
    elif (reply := reply_type(route.request)) is None:
        return {"description": "The request has succeeded. The body is always `null`."}
    else:
        schema = schema_of[repr(reply)]
    return {"description": summary, "content": {route.media_type or JSON: {"schema": schema}}}


def _types_of(route: Route) -> Iterator[object]:
    yield from (field.type for field in url_fields(route))
    if body_type(route) is not None:
        yield body_type(route)
    if not route.media_type:
        yield reply_type(route.request)


def _operation(route: Route, schema_of: dict[str, Any]) -> dict[str, object]:
    """Return the OpenAPI operation of a route. `schema_of` has each type's schema by its `repr`."""
    summary, _, description = inspect.cleandoc(route.request.__doc__ or "").partition("\n\n")
    errors = {str(status): {"$ref": "#/components/responses/Error"} for status in STATUSES.values()}
    operation: dict[str, object] = {
        "operationId": route.request.__name__,
        "summary": summary,
        "description": description or summary,
        "tags": [str(route.callers.name).lower()],  # With two, a client would define it twice.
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
        "responses": {"200": _success(route, summary, schema_of), **errors},
    }
    if (body := body_type(route)) is not None:
        fields = msgspec.structs.fields(route.request)
        operation["requestBody"] = {
            "required": route.body != ALL_FIELDS or any(field.required for field in fields),
            "content": {JSON: {"schema": _list_form(schema_of[repr(body)])}},
        }
    return operation
