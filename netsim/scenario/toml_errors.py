"""What is wrong with a TOML file: on which line, what stands there, and what may."""

import re
from collections.abc import Iterable, Iterator, Mapping

import msgspec
from msgspec import inspect
from msgspec.inspect import Field, LiteralType, StructType, Type, UnionType, VarTupleType

_HEADER = re.compile(r"\s*(\[\[?)\s*([\w.\-]+)\s*\]")
_KEY = re.compile(r"\s*[\"']?([\w\-]+(?:\.[\w\-]+)*)[\"']?\s*=")
_UNKNOWN = re.compile(r"Object contains unknown field `(.*)`")


def located(text: str, where: str, path: str, reason: str) -> str:
    """Say where in the file a reason applies: the line of the key, else of what holds it."""
    lines = _lines(text)
    place = path
    while place not in lines and place != "$":
        place = place[: max(place.rfind("."), place.rfind("["))]
    key = f" ({path.removeprefix('$.')})" if path != "$" else ""
    return f"{where}, line {lines[place]}: {reason}{key}"


def _lines(text: str) -> dict[str, int]:
    """Return the line on which each key and section stands, by its path."""
    lines = {"$": 1}
    section, counts = "$", dict[str, int]()
    for number, line in enumerate(text.splitlines(), 1):
        if found := _HEADER.match(line):
            section = f"$.{found[2]}"
            if found[1] == "[[":
                counts[section] = counts.get(section, -1) + 1
                section = f"{section}[{counts[section]}]"
            lines[section] = number
        elif found := _KEY.match(line):
            lines.setdefault(f"{section}.{found[1]}", number)
    return lines


def unfit(error: msgspec.ValidationError, data: object, schema: type) -> tuple[str, str]:
    """Return path and reason of what does not fit a schema, with what would."""
    reason, _, path = str(error).partition(" - at ")
    path = path.strip("`") or "$"
    value, kinds = data, [inspect.type_info(schema)]
    for step in re.findall(r"[\w\-]+", path):
        if isinstance(value, list):
            value = value[int(step)]
        elif isinstance(value, dict):
            fields = [field for one in _structs(kinds, value) for field in _fields(one)]
            kinds = [field.type for field in fields if field.encode_name == step]
            value = value.get(step)
    if found := _UNKNOWN.fullmatch(reason):
        keys = [field.encode_name for one in _structs(kinds, value) for field in _fields(one)]
        return f"{path}.{found[1]}", f"unknown key {found[1]!r}, not one of {_listed(keys)}"
    if reason.startswith(("Invalid value", "Invalid enum value")):
        words = [w for one in _members(kinds) if isinstance(one, LiteralType) for w in one.values]
        return path, f"{value!r} is not one of {_listed(words)}"
    shown = reason.startswith("Expected") and isinstance(value, (bool, int, float, str))
    return path, f"{reason}, not {value!r}" if shown else reason


def _listed(words: Iterable[object]) -> str:
    return ", ".join(sorted(set(map(str, words))))


def _members(kinds: Iterable[Type]) -> Iterator[Type]:
    """Yield all that a value, or one in a list of values, may be."""
    for kind in kinds:
        if isinstance(kind, UnionType):
            yield from _members(kind.types)
        elif isinstance(kind, VarTupleType):
            yield from _members([kind.item_type])
        else:
            yield kind


def _structs(kinds: Iterable[Type], value: object) -> list[StructType]:
    """Return the tables that may stand there; only the one of its kind, if the value names one."""
    found = [one for one in _members(kinds) if isinstance(one, StructType)]
    named = [one for one in found if isinstance(value, dict) and _is_of(value, one)]
    return named or found


def _is_of(value: Mapping[str, object], struct: StructType) -> bool:
    return struct.tag_field is not None and value.get(struct.tag_field) == struct.tag


def _fields(struct: StructType) -> Iterator[Field]:
    """Yield the keys of a table, that of its kind among them."""
    yield from struct.fields
    if struct.tag_field is not None and struct.tag is not None:
        yield Field(struct.tag_field, struct.tag_field, LiteralType((struct.tag,)))
