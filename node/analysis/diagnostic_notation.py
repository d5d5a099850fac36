"""Print a frame in CBOR's diagnostic notation (RFC 8949 section 8, RFC 8610 appendix G).

Field names are comments, and a byte string that holds CBOR is written as `<< >>`, so the text
stands for exactly the frame's body. The names come from `wire_schema.json`, which is generated from
`docs/bitcraps.cddl`. In that file, a *shape* is one of:

- a rule's name, an integer constant, or null for any other single value;
- `{"fields": [[name, shape], ...]}` or `{"items": shape}` for an array;
- `{"choice": [shape, ...]}`.
"""

import json
from collections.abc import Iterator, Sequence
from functools import cache
from importlib.resources import files
from typing import Any, NamedTuple, TypeAlias

from consensus.crypto.signing import parse_envelope
from consensus.encoding import DecodeError, Value, decode, decode_as
from consensus.protocol.messages import ENVELOPE_TYPES, DealMessage, FrameType

LINE_CHARS = 100
"""An array that is longer than this is written with one item per line."""
SYSTEM_ITEM = {"choice": ["deal-certificate", "settle", "evidence", "false-share"]}
EMBEDDED: dict[str, Any] = {
    "header-bytes": "header", "descendants": "header", "body-bytes": "body",
    "parent-cert": "certificate", "skips": "certificate", "proof": "certificate",
    "system": SYSTEM_ITEM, "items": SYSTEM_ITEM, "steps": "epoch-step", "final": "final-header",
}  # fmt: skip
"""The shape of the CBOR in the byte strings of each field. The schema says so only in comments."""
SIGNED = {
    "vote": "vote-payload", "actions": "action-payload", "signed-deal": "deal-payload",
    "reveal": "reveal-payload", "join": "join-payload",
}  # fmt: skip
"""The rule for the payload of the envelopes in each field."""
WITHHELD_FIELD = "ciphertext"
"""The encrypted dice shares in a DEAL, which decide future rolls.

No other frame on a table's link holds a secret. Shares are revealed only after betting has closed.
"""
_Shape: TypeAlias = Any
_FRAME_TYPES = {int(frame_type): frame_type for frame_type in FrameType}


class _Group(NamedTuple):
    """An array or an embedded value, between its brackets."""

    start: str
    items: Sequence[_Node]
    end: str


_Node: TypeAlias = str | _Group


def diagnostic_lines(frame: bytes) -> list[str]:
    """Return the body of any frame as text, after a comment with its type.

    What does not fit the schema has no names, and what is not the protocol's CBOR is a byte string.
    """
    number, body = int.from_bytes(frame[:1]), frame[1:]
    frame_type = _FRAME_TYPES.get(number)
    name = "unknown" if frame_type is None else frame_type.name
    rule = name.lower().replace("_", "-")
    try:
        if frame_type in ENVELOPE_TYPES:
            node = _envelope(body, f"{rule}-payload")
        elif frame_type is FrameType.DEAL and not _is_deal(body):
            node = _withheld(body)  # The secret part cannot be told from the rest.
        else:
            node = _value(decode(body), rule if rule in _rules() else None)
    except DecodeError:
        node = f"/ malformed / h'{body.hex()}'"
    return [f"/ frame type {number}, {name} /", *_lines(node)]


def _is_deal(body: bytes) -> bool:
    try:
        decode_as(body, DealMessage)
    except DecodeError:
        return False
    return True


@cache
def _rules() -> dict[str, _Shape]:
    rules: dict[str, _Shape] = json.loads((files(__package__) / "wire_schema.json").read_bytes())
    return rules


def _fit(value: Value, shape: _Shape) -> tuple[str, _Shape] | None:
    """Return the form of `shape` that the top level of a value has, and its name in a choice."""
    match shape:
        case str():
            return _fit(value, _rules()[shape])
        case {"choice": choices}:
            fits = ((choice, fit[1]) for choice in choices if (fit := _fit(value, choice)))
            return next(fits, None)
        case {"fields": fields} if isinstance(value, list) and len(value) == len(fields):
            pairs = zip(value, fields, strict=True)
            differs = any(isinstance(code, int) and code != item for item, (_, code) in pairs)
            return None if differs else ("", shape)
        case {"items": _} if isinstance(value, list):
            return "", shape
        case _:
            return None


def _value(value: Value, shape: _Shape, field: str = "") -> _Node:
    """Convert a value, which is in the field of this name or in an array there."""
    if isinstance(value, bytes):
        return _byte_string(value, field)
    if isinstance(value, int | str):
        return json.dumps(value)
    match _fit(value, shape):
        case choice, {"fields": fields}:
            items = [
                _named(name, _value(item, item_shape, name))
                for item, (name, item_shape) in zip(value, fields, strict=True)
            ]
            items[0] = _named(choice, items[0])
        case _, {"items": item_shape}:
            items = [_value(item, item_shape, field) for item in value]
        case _:
            items = [_value(item, None) for item in value]
    return _Group("[", items, "]")


def _byte_string(data: bytes, field: str) -> _Node:
    if field == WITHHELD_FIELD:
        return _withheld(data)
    try:
        if field in SIGNED:
            return _Group("<<", [_envelope(data, SIGNED[field])], ">>")
        if field in EMBEDDED and _fit(value := decode(data), EMBEDDED[field]):
            return _Group("<<", [_value(value, EMBEDDED[field])], ">>")
    except DecodeError:
        pass  # It is empty, malformed, or another field of that name.
    return f"h'{data.hex()}'"


def _envelope(data: bytes, rule: str) -> _Node:
    envelope = parse_envelope(data)
    payload: _Node
    try:
        payload = _Group("<<", [_value(decode(envelope.payload), rule)], ">>")
    except DecodeError:
        payload = f"h'{envelope.payload.hex()}'"
    protected = f"<<{{/ alg / 1: -8, / kid / 4: h'{envelope.kid.hex()}'}}>>"
    items = protected, "{}", payload, f"h'{envelope.signature.hex()}'"
    names = (name for name, _ in _rules()["envelope"]["fields"])
    return _Group("[", [*map(_named, names, items, strict=True)], "]")


def _withheld(data: bytes) -> str:
    return f"h'' / {len(data)} bytes withheld: dice shares for future rolls /"


def _named(name: str, node: _Node) -> _Node:
    comment = f"/ {name} / " if name else ""
    return comment + node if isinstance(node, str) else node._replace(start=comment + node.start)


def _lines(node: _Node, indent: str = "", suffix: str = "") -> Iterator[str]:
    while isinstance(node, _Group) and node.end == ">>" and isinstance(node.items[0], _Group):
        inner = node.items[0]
        node = _Group(node.start + inner.start, inner.items, inner.end + node.end)
    line = indent + _one_line(node) + suffix
    if isinstance(node, str) or len(line) <= LINE_CHARS:
        yield line
        return
    yield indent + node.start
    for number, item in enumerate(node.items, 1):
        yield from _lines(item, indent + "  ", "," * (number < len(node.items)))
    yield indent + node.end + suffix


def _one_line(node: _Node) -> str:
    if isinstance(node, str):
        return node
    return node.start + ", ".join(map(_one_line, node.items)) + node.end
