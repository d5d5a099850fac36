"""Derive the layouts of all stored data from the source, and tell whether one can read another.

A layout is JSON data. It refers to a record type by the type's package and name, and that type has
an entry of its own.
"""

import ast
import enum
import importlib
import re
import struct
from collections import defaultdict
from collections.abc import Iterator, Mapping
from functools import cache
from pathlib import Path
from types import ModuleType
from typing import Any

import msgspec
import msgspec.inspect as mi

from consensus.encoding import Record

Layout = Any
Layouts = dict[str, list[Layout]]

ROOT = Path(__file__).parents[2]
PACKAGES = ("consensus", "netsim", "node", "transport")
REPLICATED = re.compile(r"consensus\.|node\.(game|replica|proofs)\.")
"""All records of these modules are stored: in blocks, in proofs, or as frames in a recording."""
HASHED = {"node.results.Summary"}
"""The other records whose hash is stored, so that they cannot gain a field either."""
READERS = re.compile(
    r"node\.(storage|recording|results\.(evidence|summary)|runtime\.statistics|network\.invite)"
    r"|netsim\.(scenario\.parse|runner\.sweep$|runner\.sweep_report)"
)
"""The modules that define a format, although another module writes the file."""
WRITE = re.compile(
    r"\b(write_file|write_atomic|atomic_file|create_private|open_private|write_text|ZipFile|touch"
    r"|sqlite3\.connect|os\.open)\(|(?<!stream)(?<!self)(?<!def )\.write_bytes\("
    r"|\bopen\([^)]*\"(?:[wax]|r\+)[b+]*\""
)
EXACT_DECODERS = {"decode_as": 1, "decode_any_rules": 1}
"""The functions that refuse a record without its last fields, and the position of their type."""
LENIENT_DECODERS = {
    "read_record": 3, "read_choices": 3, "convert_as": 1, "convert": 1, "Decoder": 0,
}  # fmt: skip
MARKER = re.compile(
    r"(\w*_)?(TAG|MAGIC|SUFFIX|FILE|DIR|FORMAT|FORMAT_VERSION|SCHEMA_VERSION|APPLICATION_ID|COST"
    r"|HIDDEN|DIRECT|BOUND|SIGNED|(HASH|CHECKSUM|SLOT|SECTOR|SALT|SECRET)_BYTES)"
)
"""The names of the constants by which a reader finds, recognizes or divides a file."""
NOT_STORED = re.compile(r".*\.(Record|VersionedParams|_HEAD|REPORT_FILE|\w*(LOG|LOCK)_FILE)")
"""The records and constants that look like part of a stored format, but are not."""
FILE_NAME = re.compile(r"[a-z-]*\.[a-z]+")
PHONE_STORAGE = re.compile(r'localStorage\.getItem\((`.*?`)\)|recall\(("seat")\)')
"""Finds the two parts of the name under which a phone stores its key."""
COLUMNS = re.compile(r"\w+ (TEXT|INTEGER|REAL|BLOB)\b")


@cache
def sources() -> dict[str, str]:
    """Return the source of each module of the product, by the module's name."""
    return {
        ".".join(path.relative_to(ROOT).with_suffix("").parts): path.read_text("utf-8")
        for package in PACKAGES
        for path in sorted((ROOT / package).rglob("*.py"))
        if not path.stem.startswith("__")
    }


def writers() -> set[str]:
    """Return the names of the modules that write a file."""
    return {name for name, source in sources().items() if WRITE.search(source)}


def name_of(kind: type) -> str:
    return f"{kind.__module__.rpartition('.')[0]}.{kind.__name__}"


class Collector:
    """Collects layouts. `earlier` names the record or constant that each old reader stands for."""

    def __init__(self, earlier: Mapping[str, str]) -> None:
        self._earlier = earlier
        self._found: Layouts = defaultdict(list)
        self._records: dict[type, Layout] = {}

    def layouts(self) -> Layouts:
        names = sorted(name for name in self._found if not NOT_STORED.fullmatch(name))
        return {name: sorted(self._found[name], key=str) for name in names}

    def add(self, name: str, layout: Layout) -> None:
        if layout not in (found := self._found[self._earlier.get(name, name)]):
            found.append(layout)

    def add_type(self, package: str, kind: object, *, is_exact: bool) -> None:
        layout = self._describe(mi.type_info(kind), is_exact)
        is_any_list = layout in ({"list": [{"is": "any"}]}, {"list": [{"is": "object"}]})
        if not isinstance(layout, str) and not is_any_list:
            self.add(f"{package} (a type without a name)", layout)

    def add_module(self, module: ModuleType) -> None:
        """Add the types that a module decodes, its SQL, and its constants that define a layout."""
        package, tree = module.__package__, ast.parse(sources()[module.__name__])
        for node in ast.walk(tree):
            match node:
                case ast.Call():
                    for kind, is_exact in _decoded_types(node, module):
                        self.add_type(package, kind, is_exact=is_exact)
                case (
                    ast.BinOp(op=ast.Div(), right=ast.Constant(value=str(text)))
                    | ast.BinOp(right=ast.JoinedStr(values=[*_, ast.Constant(value=str(text))]))
                ) if FILE_NAME.fullmatch(text):
                    self.add(f"{package} (a file name)", {"constant": repr(text)})
                case ast.Constant(value=str(text)) if COLUMNS.match(text):
                    self.add(f"{package} (SQL columns)", {"sequence": text.split(", ")})
        for statement in tree.body:
            if isinstance(statement, ast.ClassDef):
                self._add_class(getattr(module, statement.name))
            elif isinstance(statement, ast.Assign | ast.AnnAssign):
                for node in ast.walk(statement):
                    if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store):
                        self._add_constant(module, node.id)

    def _add_class(self, kind: type) -> None:
        is_replicated = REPLICATED.match(kind.__module__)
        if issubclass(kind, enum.IntEnum):
            self.add(name_of(kind), {"codes": {each.name: each.value for each in kind}})
        elif is_replicated and issubclass(kind, Record):
            self.add_type("", kind, is_exact=True)

    def _add_constant(self, module: ModuleType, name: str) -> None:
        label = f"{module.__name__}.{name}"
        match value := vars(module).get(name):
            case struct.Struct():
                self.add(label, {"constant": value.format})
            case [str(first), *_] if first.startswith("CREATE "):
                self.add(label, {"schema": sorted(value)})
            case [type() as first, *_] if issubclass(first, msgspec.Struct) and "_TYPES" in name:
                # A record's position in such a tuple is its code on disk.
                kinds = [self._describe(mi.type_info(kind), is_exact=False) for kind in value]
                self.add(label, {"sequence": kinds})
            case str() | bytes() | int() if MARKER.fullmatch(name) or label in self._earlier:
                self.add(label, {"constant": repr(value)})

    def _describe(self, info: mi.Type, is_exact: bool) -> Layout:
        def inner(*infos: mi.Type) -> list[Layout]:
            return [self._describe(each, is_exact) for each in infos]

        match info:
            case mi.Metadata():
                return self._describe(info.type, is_exact)
            case mi.StructType() | mi.DataclassType() | mi.NamedTupleType() | mi.TypedDictType():
                return self._add_record(info, is_exact)
            case mi.UnionType():
                return {"union": inner(*info.types)}
            case mi.LiteralType():
                return {"union": [{"constant": repr(value)} for value in info.values]}
            case mi.EnumType():
                return {"codes": {each.name: each.value for each in info.cls}}
            case mi.TupleType():
                return {"tuple": inner(*info.item_types)}
            case mi.DictType():
                return {"map": inner(info.key_type, info.value_type)} | _bounds(info)
            case mi.CollectionType():
                return {"list": inner(info.item_type)} | _bounds(info)
            case mi.CustomType():
                return {"is": info.cls.__name__}
            case _:
                return {"is": type(info).__name__.removesuffix("Type").lower()} | _bounds(info)

    def _add_record(self, info: Any, is_exact: bool) -> str:
        name, known = name_of(info.cls), self._records.get(info.cls)
        is_exact |= name in HASHED
        if known is None or is_exact > known["is_exact"]:
            layout = self._records.setdefault(info.cls, {})
            is_array = getattr(info, "array_like", isinstance(info, mi.NamedTupleType))
            layout |= {"form": "array" if is_array else "object", "is_exact": is_exact}
            layout["tag"] = getattr(info, "tag", None)
            layout["fields"] = {
                field.encode_name: self._describe(field.type, is_exact) for field in info.fields
            }
            layout["optional"] = [field.encode_name for field in info.fields if not field.required]
            if known is None:
                self._found[self._earlier.get(name, name)].append(layout)
        return self._earlier.get(name, name)


def _bounds(info: mi.Type) -> dict[str, object]:
    step = int(isinstance(info, mi.IntType))
    limits = {
        "min": {"ge": 0, "gt": step, "min_length": 0},
        "max": {"le": 0, "lt": -step, "max_length": 0},
    }
    bounds = {
        side: limit + offset
        for side, offsets in limits.items()
        for name, offset in offsets.items()
        if (limit := getattr(info, name, None)) is not None
    }
    return bounds | ({"pattern": pattern} if (pattern := getattr(info, "pattern", None)) else {})


def _decoded_types(call: ast.Call, module: ModuleType) -> Iterator[tuple[object, bool]]:
    """Yield the type that a call decodes, if any, and whether it needs all fields."""
    function = ast.unparse(call.func).rpartition(".")[2]
    position = (EXACT_DECODERS | LENIENT_DECODERS).get(function, len(call.args))
    named = [each.value for each in call.keywords if (function, each.arg) == ("decode", "type")]
    for argument in *call.args[position : position + 1], *named:
        try:
            kind = eval(ast.unparse(argument), vars(module))
        except NameError:
            continue  # The type is a parameter, so it is found at the caller.
        yield kind, function in EXACT_DECODERS


def derive(stored: set[str], earlier: Mapping[str, str]) -> Layouts:
    """Return the layouts that the program can read. The modules in `stored` write lasting files."""
    collector = Collector(earlier)
    for name in sources():
        if name in stored or REPLICATED.match(name) or READERS.match(name):
            collector.add_module(importlib.import_module(name))
    for script in (ROOT / "node/web/page/net").glob("*.js"):
        for match in PHONE_STORAGE.finditer(script.read_text("utf-8")):
            collector.add("the phone's key", {"constant": match[match.lastindex]})
    return collector.layouts()


def differences(old: Layout, new: Layout) -> Iterator[str]:
    """Yield each reason why a reader of the layout `new` would refuse or misread `old` data."""
    match old, new:
        case {"fields": _}, {"fields": _}:
            yield from _record_differences(old, new)
        case {"union": choices}, _:
            for choice in choices:
                yield from differences(choice, new)
        case _, {"union": choices}:
            if all(any(differences(old, choice)) for choice in choices):
                yield f"{old} is no longer accepted"
        case {"codes": before}, {"codes": after}:
            yield from (f"{name} was {code}" for name, code in before.items() - after.items())
        case {"sequence": before}, {"sequence": after}:
            if after[: len(before)] != before:
                yield f"it no longer starts with {before}"
        case {"schema": before}, {"schema": after}:
            yield from (f"it differs in `{each}`" for each in sorted({*before} ^ {*after}))
        case {"constant": before}, {"constant": after} if before != after:
            yield f"{before} became {after}"
        case dict(), dict() if _kind(old) == _kind(new):
            yield from _part_differences(old, new)
        case _ if old != new:
            yield f"{old} became {new}"


def _kind(layout: dict[str, Any]) -> tuple[str, object]:
    key, value = next(iter(layout.items()))
    return key, len(value) if isinstance(value, list) else value


def _part_differences(old: dict[str, Any], new: dict[str, Any]) -> Iterator[str]:
    if isinstance(old[key := next(iter(old))], list):
        for before, after in zip(old[key], new[key], strict=True):
            yield from differences(before, after)
    if (
        new.get("min", -float("inf")) > old.get("min", -float("inf"))
        or new.get("max", float("inf")) < old.get("max", float("inf"))
        or new.get("pattern") not in {None, old.get("pattern")}
    ):
        yield "its limits are narrower"


def _record_differences(old: dict[str, Any], new: dict[str, Any]) -> Iterator[str]:
    before, after = old["fields"], new["fields"]
    if (old["form"], old["tag"]) != (new["form"], new["tag"]):
        yield f"it was an {old['form']} with the tag {old['tag']}"
    for position, (name, layout) in enumerate(before.items()):
        if name not in after:
            yield f"`{name}` was removed"
            continue
        if old["form"] == "array" and list(after).index(name) != position:
            yield f"`{name}` has moved"
        is_needed = new["is_exact"] or name not in new["optional"]
        if name in old["optional"] and not old["is_exact"] and is_needed:
            yield f"`{name}` is now required"
        yield from (f"`{name}`: {each}" for each in differences(layout, after[name]))
    for name in (name for name in after if name not in before):
        if new["is_exact"]:
            yield f"`{name}` was added to a record that must be complete"
        elif name not in new["optional"]:
            yield f"`{name}` was added without a default"


def unreadable(recorded: Layouts, current: Layouts) -> list[str]:
    """Describe each recorded layout that no current layout of the same name can read."""
    problems = []
    for name, layouts in recorded.items():
        for old in layouts:
            reasons = [list(differences(old, new)) for new in current.get(name, ())]
            if all(reasons):
                closest = min(reasons, key=len, default=["nothing reads it any more"])
                problems.append(f"{name}: {'; '.join(closest)}")
    return problems
