"""Generate `docs/reference/netsim.md` from the simulator's types, registries and docstrings.

The description of a scenario key is its entry under `Attributes:` in the docstring of its class or
of a base class. Types, limits and defaults come from the schema itself.
"""

import inspect
import json
import re
import textwrap
import typing
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress

import click
import msgspec
from msgspec import inspect as types

from netsim.byzantine.strategies import STRATEGIES
from netsim.checkers.rules import RULES
from netsim.cli import cli
from netsim.cluster.players import BEHAVIORS
from netsim.model.distributions import ClockJump, Duration, DurationDistribution, Offset, Window
from netsim.model.topology import CITIES
from netsim.scenario import schema as s
from netsim.scenario.buttons import USUAL_BUTTONS, WHIMS
from netsim.scenario.counters import COUNTERS
from netsim.scenario.parse import parse_scenario
from netsim.scenario.plugin_file import PluginFile
from netsim.scenario.sources import list_builtin_scenarios, load_scenario
from netsim.scenario.targets import EVENTS, FRAME_KINDS

LINE_CHARS = 120
TIME_TYPES: Mapping[type, tuple[str, str]] = {
    Duration: (
        "duration",
        'A number with a unit, such as `"250us"`, `"20ms"`, `"1.5s"`, `"2m"` or `"1h"`.',
    ),
    ClockJump: ("signed duration", 'A duration that may be negative, such as `"-90s"`.'),
    DurationDistribution: (
        "distribution",
        'A duration, or one of `"uniform(5ms,20ms)"` (bounds), `"normal(1s,200ms)"` (mean and '
        'standard deviation), `"lognormal(20ms,0.5)"` (median and standard deviation of the '
        'logarithm) and `"exp(8s)"` (mean).',
    ),
    Offset: ("signed distribution", "A distribution whose durations may be negative."),
    Window: (
        "time or range",
        'A time since the start, such as `"10s"`, or a range such as `"2s..20s"` from which the '
        "seed draws one.",
    ),
}
"""The name and the syntax of each type of time."""
NAMED_RANGES = {
    "number from 0 to 1": "fraction",
    "integer from 0 to 1,000,000,000": "quantity",
    "integer from 0 to 63": "index",
}
"""The ranges that many keys have, and the name by which the reference calls each."""
SHARED_KINDS_MIN = 3
"""A key that this many kinds of fault have in common is described only once."""
HEADER = """\
# netsim reference

<!-- Generated from the code. To update it: make generated -->

This page lists everything that a scenario can contain, and the names that `netsim` prints. To get started, follow
[Your first simulation](../tutorials/first-simulation.md). The [simulator guide](../netsim.md) explains how the parts
work together, and [Extend netsim](../how-to/extend-netsim.md) shows how to add strategies, invariants and behaviors."""  # noqa: E501  (documents have longer lines)


def generate_reference() -> str:
    """Return the reference as Markdown.

    Raises:
        ValueError: An entry has no description, or a docstring describes a key that does not exist.
    """
    chapters = {
        "Commands": _commands(),
        "Scenario keys": _scenario_keys(),
        "Faults": _faults(),
        "Byzantine strategies": _registry(
            "Use these names for `strategy` in a [`[[byzantine]]`](#byzantine) entry.", STRATEGIES
        ),
        "Player behaviors": _registry(
            "Use these names for `players` under [`[workload]`](#workload).", BEHAVIORS
        ),
        "Invariants": _invariants(),
        "Coverage counters": _counters(),
        "Built-in scenarios": _builtin_scenarios(),
    }
    blocks = [HEADER, "\n".join(f"- {_link(title)}" for title in chapters)]
    for title, chapter in chapters.items():
        blocks += [f"## {title}", *chapter]
    return "\n\n".join(blocks) + "\n"


# Chapters. Each function yields Markdown blocks.


def _commands() -> Iterator[str]:
    yield _wrap(
        "`netsim COMMAND --help` lists every option of a command, and so does the "
        "[documentation site](../how-to/write-documentation.md#the-documentation-site)."
    )
    rows = []
    for name, command in sorted(cli.commands.items()):
        pieces = command.collect_usage_pieces(click.Context(command))
        usage = " ".join(("netsim", name, *(word for word in pieces if word != "[OPTIONS]")))
        rows.append((f"`{usage}`", " ".join(_paragraphs(name, command.help)[0].split())))
    yield _table(("Command", "Purpose"), rows)


def _scenario_keys() -> Iterator[str]:
    yield _wrap(
        "A scenario is a TOML file. Only `name` is required. Nodes, tables and relays are numbered "
        "from 0. The simulator rejects an unknown key, an invalid value, or a feature that the "
        "[tier](../netsim.md#choose-a-tier) lacks, and prints the line number and the reason."
    )
    yield "Besides the types of TOML, the keys use these. Times are strings."
    ranges = [(name, _sentence(f"any {meaning}")) for meaning, name in NAMED_RANGES.items()]
    yield _table(("Type", "Syntax"), [*ranges, *TIME_TYPES.values()])
    sections: dict[str, type[msgspec.Struct]] = {}
    top_level = []
    for field in _fields(s.Scenario):
        match field.type:
            case types.StructType(cls=section):
                sections[f"[{field.encode_name}]"] = section
            case types.VarTupleType(item_type=types.StructType(cls=section)):
                sections[f"[[{field.encode_name}]]"] = section
            case _ if field.name != "fault":
                top_level.append(field)
    yield "### Top level"
    yield "These keys must come before the first section."
    yield key_list(s.Scenario, top_level)
    for heading, section in sections.items():
        yield f"### `{heading}`"
        first, *rest = _paragraphs(heading, section.__doc__)
        summary = " ".join(first.split()).partition(": ")[2]  # The heading names the section.
        yield from (_wrap(_sentence(summary)), *rest, key_list(section))
        if section is s.TopologySection:
            yield _wrap(f"The cities are {_names(CITIES)}.")
        elif section is s.ScriptedOperation:
            yield "The protocol lists the [kinds of bet](../protocol/games.md#craps-bets)."


def _faults() -> Iterator[str]:
    kinds = {str(kind.__struct_config__.tag): kind for kind in typing.get_args(s.AnyFault)}
    common = [*_fields(s.Fault), *(field for field in _fields(s.Pause) if field.name == "nodes")]
    uses = Counter(row for kind in kinds.values() for row in _key_rows(kind))
    shared = _key_rows(s.Pause, common)
    shared += [row for row, n in uses.items() if n >= SHARED_KINDS_MIN and row not in shared]
    link_rows = _key_rows(s.LinkSection)
    links = ", ".join(_link(f"`{tag}`") for tag in kinds)
    yield _wrap(f"Each `[[fault]]` entry needs a `kind`, which is one of {links}.")
    yield _wrap(
        "Every kind takes the keys up to `tables` in this list. The section of a kind says "
        "which of the other shared keys it takes, and in which tiers it works."
    )
    yield _list(shared)
    for tag, kind in kinds.items():
        yield f"### `{tag}`"
        yield from _paragraphs(tag, kind.__doc__)
        rows = [row for row in _key_rows(kind) if row not in _key_rows(s.Pause, _fields(s.Fault))]
        notes = [f"Tiers: {', '.join(_tiers_of(tag))}."]
        if keys := [row[0] for row in rows if row in shared]:
            notes.append(f"Shared keys: {', '.join(keys)}.")
        if keys := [row[0] for row in rows if row in link_rows]:
            notes.append(f"Keys as under [`[link]`](#link): {', '.join(keys)}.")
        if kind.counts_as_faulty:
            notes.append("The nodes count as [`faulty`](#nodes).")
        yield _wrap(" ".join(notes))
        if own := [row for row in rows if row not in (*shared, *link_rows)]:
            yield _list(own)
    yield "### Events"
    yield _wrap(
        "The key `on` accepts these events. Each happens once, when the first node that is not "
        "faulty sees it. `on` also accepts the counter of a [button](#buttons) or of a plug-in."
    )
    yield _table(("Event", "Meaning"), ((f"`{name}`", text) for name, text in EVENTS.items()))
    yield "### Buttons"
    yield _wrap(
        "Each button of the node tier has a counter, such as `play_again_clicks` for `play-again`. "
        f"The simulated people press these when a screen calls for it: {_names(USUAL_BUTTONS)}."
    )
    yield "They press the following only if `whims` under `[workload]` lists them:"
    yield _table(("Whim", "Meaning"), ((f"`{name}`", text) for name, text in WHIMS.items()))
    yield "### Roles"
    yield _wrap(
        "The key `nodes` accepts the `leader` of the newest view, the `next-leader` after it, and "
        "the `shooter` of the first session. In the node tier, they are those of the newest table "
        "in use. That tier also has the `host`: the node that runs the lobby, or at a table the "
        "one that will draft the next table. Its `decider` is the node of the latest of the "
        "`decisions`, and its `sender` that of the message at which the fault starts. "
        "[Aim a fault](../netsim.md#aim-a-fault) has examples."
    )
    yield "### Kinds of frame"
    yield _wrap(f"The key `frames` accepts {_names(FRAME_KINDS)}. The first three are votes.")


def _tiers_of(tag: str) -> Iterator[str]:
    """Yield the tiers in which the simulator accepts some scenario with this kind of fault."""
    for tier in typing.get_args(s.Tier):
        text = f'name = "x"\ntier = "{tier}"\n[[fault]]\nkind = "{tag}"\nat = "1s"\n'
        text += "loss = 0.1\n" if tag.startswith("degraded-") else ""
        cheater = '[[byzantine]]\nstrategy = "scripted"'
        newcomer = "[nodes]\ncount = 1\nnewcomers = 1"
        buttons = f"[workload]\nbuttons = {[*typing.get_args(s.Button)]}"
        for prerequisite in ("", "[relays]\ncount = 1", newcomer, cheater, buttons):
            with suppress(s.ScenarioError):
                parse_scenario(text + prerequisite)
                yield tier
                break


def _registry(introduction: str, classes: Mapping[str, type]) -> Iterator[str]:
    yield _wrap(introduction)
    yield _table(
        ("Name", "Behavior"), ((f"`{name}`", _summary(classes[name])) for name in sorted(classes))
    )


def _invariants() -> Iterator[str]:
    yield _wrap(
        "Each violation message starts with the name of the rule that failed. Some rules belong to "
        "one tier. The numbered ones come from the "
        "[specification](../protocol/consensus.md#71-safety)."
    )
    names = sorted(RULES)
    yield _table(("Rule", "Requirement"), ((f"`{name}`", RULES[name]) for name in names))


def _counters() -> Iterator[str]:
    yield _wrap(
        "A run prints the counters that are not zero, summed over its tables. To require one, list "
        "it in [`[expect]`](#expect). The node and process tiers keep only some of them. "
        "Each [button](#buttons) has a counter too, and so have the [events](#events) "
        f"{_names(name for name in EVENTS if name in COUNTERS)}. A counter whose name ends in "
        "`_checked` says how often the simulator has checked that subject."
    )
    names = sorted(
        name
        for name in COUNTERS.keys() - EVENTS.keys()
        if not name.endswith(("_clicks", "_checked"))
    )
    yield _table(("Counter", "What it counts"), ((f"`{name}`", COUNTERS[name]) for name in names))


def _builtin_scenarios() -> Iterator[str]:
    yield _wrap(
        "`netsim list` describes each of these scenarios, `netsim run NAME` runs one, and "
        "`netsim show NAME` prints its file."
    )
    tiers = {name: load_scenario(name).tier for name in list_builtin_scenarios()}
    yield _table(
        ("Tier", "Scenarios"),
        (
            (tier, _names(name for name in tiers if tiers[name] == tier))
            for tier in typing.get_args(s.Tier)
        ),
    )


# Keys.


def key_list(section: type[msgspec.Struct], fields: Sequence[types.Field] | None = None) -> str:
    """Return the list of a section's keys, or only of `fields`. See `generate_reference`."""
    return _list(_key_rows(section, fields))


def _list(rows: Iterable[tuple[str, str, str, str]]) -> str:
    """Return a list item for each key, with its type, default and meaning."""
    items = []
    for key, kind, default, meaning in rows:
        if not meaning:
            raise ValueError(f"{key} has no description")
        note = f"default {default}" if default.startswith("`") else default
        items.append(_wrap(f"- {key} ({kind}; {note}): {meaning}", indent="  "))
    return "\n".join(items)


def _key_rows(
    section: type[msgspec.Struct], fields: Sequence[types.Field] | None = None
) -> list[tuple[str, str, str, str]]:
    names = {field.name for field in _fields(section)}
    if unknown := _attributes(section).keys() - names:
        raise ValueError(f"{section.__name__} describes keys that it lacks: {sorted(unknown)}")
    meanings = {
        name: text for base in reversed(section.__mro__) for name, text in _attributes(base).items()
    }
    return [
        (
            f"`{field.encode_name}`",
            _type_name(field.type),
            _default(field),
            meanings.get(field.name, ""),
        )
        for field in fields or _fields(section)
    ]


def _fields(section: type[msgspec.Struct]) -> Sequence[types.Field]:
    info = types.type_info(section)
    assert isinstance(info, types.StructType)
    return info.fields


def _attributes(owner: type) -> dict[str, str]:
    """Return the entries under `Attributes:` in the class's own docstring."""
    block = inspect.cleandoc(owner.__doc__ or "").partition("\nAttributes:\n")[2]
    entries = re.findall(r"^    (\w+): (.*(?:\n {8}.*)*)", block, re.MULTILINE)
    return {name: " ".join(text.split()) for name, text in entries}


def _default(field: types.Field) -> str:
    if field.required:
        return "required"
    if field.default is None:
        return "not set"
    return f"`{json.dumps(field.default, default=str)}`"


def _type_name(info: types.Type) -> str:
    match info:
        case types.BoolType():
            name = "boolean"
        case types.StrType(max_length=limit):
            name = f"string of up to {limit} characters" if limit else "string"
        case types.IntType() | types.FloatType():
            name = _number_name(info)
            name = NAMED_RANGES.get(name, name)
        case types.LiteralType(values=values):
            *others, last = (f"`{json.dumps(value)}`" for value in values)
            name = f"{', '.join(others)} or {last}" if others else last
        case types.UnionType(types=choices):
            name = ", or ".join(_type_name(each) for each in choices if each != types.NoneType())
        case types.VarTupleType(item_type=item):
            name = f"list of {_plural(item)}"
        case types.TupleType(item_types=(first, second)) if first == second:
            name = f"two {_plural(first)}"
        case types.CustomType(cls=custom):
            name = "string" if custom is PluginFile else TIME_TYPES[custom][0]
        case _:
            raise ValueError(f"the reference has no name for the type {info}")
    return name


def _plural(info: types.Type) -> str:
    return re.sub(r"^\w+", r"\g<0>s", _type_name(info)).replace("indexs", "indexes")


def _number_name(info: types.IntType | types.FloatType) -> str:
    low = f"from {info.ge:,}" if info.ge is not None else f"above {info.gt:,}"
    if isinstance(info, types.IntType):
        name, high = "integer", info.le if info.lt is None else info.lt - 1
        return f"{name} {low}" if high is None else f"{name} {low} to {high:,}"
    return f"number {low}{'' if info.gt is None else ', up'} to {info.le:,}"


# Markdown.


def _paragraphs(name: str, docstring: str | None) -> list[str]:
    """Return the paragraphs of a docstring that precede `Attributes:`."""
    text = inspect.cleandoc(docstring or "").partition("\nAttributes:\n")[0].strip()
    if not text:
        raise ValueError(f"{name} has no description")
    return [_wrap(paragraph) for paragraph in text.split("\n\n")]


def _summary(owner: type) -> str:
    return " ".join(_paragraphs(owner.__name__, owner.__doc__)[0].split())


def _names(names: Iterable[str]) -> str:
    return ", ".join(f"`{name}`" for name in names)


def _sentence(text: str) -> str:
    return text and f"{text[0].upper()}{text[1:].removesuffix('.')}."


def _wrap(text: str, indent: str = "") -> str:
    words = " ".join(text.split())
    return textwrap.fill(
        words, LINE_CHARS, subsequent_indent=indent, break_long_words=False, break_on_hyphens=False
    )


def _link(heading: str) -> str:
    return f"[{heading}](#{heading.strip('`').lower().replace(' ', '-')})"


def _table(header: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    lines = [f"| {' | '.join(header)} |", "|---" * len(header) + "|"]
    for row in rows:
        if not all(row):
            raise ValueError(f"{row[0]} has no description")
        lines.append("| " + " | ".join(cell.replace("|", r"\|") for cell in row) + " |")
    return "\n".join(lines)
