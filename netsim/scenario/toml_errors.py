"""Error messages for TOML files, with the line, the invalid value and the valid choices."""

import re
from collections.abc import Iterable, Iterator

import msgspec
from msgspec import inspect
from msgspec.inspect import Field, LiteralType, StructType, Type, UnionType, VarTupleType

REASON_CHARS_MAX = 2_000
"""Limit on a message, which may quote a huge value. It leaves room for all valid choices."""

_LONG_WORD = re.compile(r"(\S{80})\S{20,}(\S{10})")
_HEADER = re.compile(r"\s*(\[\[?)\s*([\w.\-]+)\s*\]")
_KEY = re.compile(r"\s*[\"']?([\w\-]+(?:\.[\w\-]+)*)[\"']?\s*=")
_UNKNOWN_FIELD = re.compile(r"Object contains unknown field `(.*)`", re.DOTALL)
_PLAIN_KEY = re.compile(r"[\w\-]{1,80}")


def format_error(text: str, source: str, path: str, reason: str) -> str:
    """Format an error message with the line number of the key at `path`.

    If the key is absent from the file, the message gives the line of the enclosing section.
    """
    lines = _index_lines(text)
    enclosing_path = path
    while enclosing_path not in lines and enclosing_path != "$":
        enclosing_path = enclosing_path[: max(enclosing_path.rfind("."), enclosing_path.rfind("["))]
    key = f" ({path.removeprefix('$.')})" if path != "$" else ""
    return f"{source}, line {lines[enclosing_path]}: {shorten(reason + key)}"


def shorten(message: str) -> str:
    """Leave out the middle of a huge value in a message. The limit often stands at the end."""
    if len(message) > REASON_CHARS_MAX:
        message = f"{message[:200]}...{message[-200:]}"
    return _LONG_WORD.sub(r"\1...\2", message)


def _index_lines(text: str) -> dict[str, int]:
    """Return the line number of each key and section, by its path such as `$.fault[0].at`."""
    lines = {"$": 1}
    section, counts = "$", dict[str, int]()
    for number, line in enumerate(text.splitlines(), 1):
        if match := _HEADER.match(line):
            section = f"$.{match[2]}"
            if match[1] == "[[":
                counts[section] = counts.get(section, -1) + 1
                section = f"{section}[{counts[section]}]"
            lines[section] = number
        elif match := _KEY.match(line):
            lines.setdefault(f"{section}.{match[1]}", number)
    return lines


def explain_validation_error(
    error: msgspec.ValidationError, data: object, schema: type
) -> tuple[str, str]:
    """Return the key path and a message for a schema error, listing valid choices if any."""
    # An unknown key may itself contain " - at ". At the top level, no real path follows it.
    reason, path = str(error), "$"
    unknown = _UNKNOWN_FIELD.fullmatch(reason)
    if " - at `$" in reason and not (unknown and isinstance(data, dict) and unknown[1] in data):
        reason, _, path = reason.removesuffix("`").rpartition(" - at `")
    value, kinds = data, [inspect.type_info(schema)]
    for step in re.findall(r"[\w\-]+", path):
        if isinstance(value, list):
            value = value[int(step)]
        elif isinstance(value, dict):
            kinds = [field.type for field in _fields(kinds, value) if field.encode_name == step]
            value = value.get(step)
    if match := _UNKNOWN_FIELD.fullmatch(reason):
        keys = [field.encode_name for field in _fields(kinds, value)]
        if _PLAIN_KEY.fullmatch(match[1]):
            path = f"{path}.{match[1]}"
        return path, f"unknown key {match[1][:80]!r}, not one of {_format_choices(keys)}"
    if reason.startswith(("Invalid value", "Invalid enum value")):
        literals = [kind for kind in _leaf_types(kinds) if isinstance(kind, LiteralType)]
        choices = [choice for literal in literals for choice in literal.values]
        return path, f"{value!r} is not one of {_format_choices(choices)}"
    include_value = reason.startswith("Expected") and isinstance(value, (bool, int, float, str))
    return path, f"{reason}, not {value!r}" if include_value else reason


def _format_choices(choices: Iterable[object]) -> str:
    return ", ".join(sorted(set(map(str, choices))))


def _leaf_types(kinds: Iterable[Type]) -> Iterator[Type]:
    """Yield the leaf types of the given types, expanding unions and the items of lists."""
    for kind in kinds:
        if isinstance(kind, UnionType):
            yield from _leaf_types(kind.types)
        elif isinstance(kind, VarTupleType):
            yield from _leaf_types([kind.item_type])
        else:
            yield kind


def _fields(kinds: Iterable[Type], value: object) -> Iterator[Field]:
    """Yield the keys that the TOML table `value` may have, given that its type is one of `kinds`.

    If the table's tag selects one struct, only the keys of that struct are yielded.
    """
    structs = [kind for kind in _leaf_types(kinds) if isinstance(kind, StructType)]
    keys = value if isinstance(value, dict) else {}
    tagged = [each for each in structs if each.tag_field and keys.get(each.tag_field) == each.tag]
    for struct in tagged or structs:
        yield from struct.fields
        if struct.tag_field is not None and struct.tag is not None:
            yield Field(struct.tag_field, struct.tag_field, LiteralType((struct.tag,)))
