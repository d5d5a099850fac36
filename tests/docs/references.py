"""Generate the site's references, as MyST Markdown, from the code and from `docs/openapi.json`."""

import inspect
import json
import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, TypeAlias

import click

from netsim.cli import cli as netsim_commands
from node.cli.main import COMMAND_GROUPS, commands
from node.cli.run_options import NodeCommand

Schema: TypeAlias = Mapping[str, Any]

OPENAPI = Path(__file__).parents[2] / "docs/openapi.json"
LIMITS = {
    "minimum": "at least {}", "maximum": "at most {}", "exclusiveMaximum": "less than {}",
    "minLength": "length at least {}", "maxLength": "length at most {}",
    "minItems": "length at least {}", "maxItems": "length at most {}", "contentEncoding": "{}",
}  # fmt: skip
PYTHON_MODULES = {
    "node.api": "[Run nodes in your own program](../tutorials/embed-a-node.md) is the tutorial.",
    "netsim.api": "Import these names from `netsim`. [Extend netsim](../how-to/extend-netsim.md) "
    "has examples.",
    "node.game.rules": "The interface of a game. See [Add a game](../writing-a-game.md).",
    "node.game.one_roll": "Rules for a game in which the next roll decides every bet.",
    "consensus.api": "Import these names from `consensus`. "
    "[key_value.py](../examples/key_value.py) is a complete program.",
}


def command_reference() -> Iterator[str]:
    """Yield the paragraphs that describe every command and option of both programs."""
    yield "# Command options"
    yield (
        "This page is generated from the same text as `bitcraps COMMAND --help`. "
        "[Commands](commands.md) has an overview and the exit codes, and the simulator has "
        "[its own reference](netsim.md)."
    )
    root = click.Context(commands, info_name="bitcraps")
    for title, names in COMMAND_GROUPS.items():
        yield f"## {title}"
        for name in names:
            yield from _command(commands.commands[name], name, root)
    yield "## Simulator"
    root = click.Context(netsim_commands, info_name="netsim")
    for name, command in sorted(netsim_commands.commands.items()):
        yield from _command(command, name, root)


def _command(command: click.Command, name: str, parent: click.Context) -> Iterator[str]:
    context = click.Context(command, parent, name)
    yield f"### {context.command_path}"
    usage = " ".join((context.command_path, *command.collect_usage_pieces(context)))
    yield f"```text\n{usage}\n```"
    for paragraph in inspect.cleandoc(command.help or "").split("\n\n"):
        # In click, a paragraph that starts with a backspace keeps its line breaks.
        yield f"```text{paragraph[1:]}\n```" if paragraph.startswith("\b") else paragraph
    options = (each for each in command.params if isinstance(each, click.Option))
    sections = {"": [row for each in options if (row := each.get_help_record(context))]}
    if isinstance(command, NodeCommand):
        context.help_option_names = []
        sections = command.help_sections(context)
    for title, rows in sections.items():
        if title:
            yield f"**{title}**"
        for row in rows:
            # The default data directory would name the user who builds the site.
            yield "`{}`\n: {}".format(*row).replace(f"default: {Path.home()}", "default: ~")
    if isinstance(command, click.Group):
        for subname, subcommand in command.commands.items():
            yield from _command(subcommand, subname, context)


def http_reference() -> Iterator[str]:
    """Yield the paragraphs that describe every request and type of the OpenAPI file."""
    api = json.loads(OPENAPI.read_text("utf-8"))
    yield "# HTTP requests and types"
    yield (
        "This page is generated from the [OpenAPI file](../openapi.json). The "
        "[HTTP API](../api.md) explains authentication, the socket and limits. Paths are "
        f"relative to `{api['servers'][0]['url']}`. A request that fails returns an "
        "[ErrorReply](#errorreply)."
    )
    yield "## Requests"
    for path, methods in api["paths"].items():
        for method, request in methods.items():
            yield f"### {method.upper()} {path}"
            yield request["summary"]
            for each in request.get("parameters", ()):
                kind = f"{each['in']} parameter" + ("" if each["required"] else ", optional")
                yield f"`{each['name']}` ({kind})\n: {_type(each['schema'])}"
            bodies = {"Body": request.get("requestBody", {}), "Reply": request["responses"]["200"]}
            for title, body in bodies.items():
                for media_type, content in body.get("content", {}).items():
                    note = "" if media_type == "application/json" else f" (`{media_type}`)"
                    yield f"{title}\n: {_type(content['schema'])}{note}"
    yield "## Types"
    for name, schema in sorted(api["components"]["schemas"].items()):
        yield f"### {name}"
        yield from _object(schema)


def _object(schema: Schema) -> Iterator[str]:
    docstring = inspect.cleandoc(schema.get("description", ""))
    text, _, attributes = docstring.partition("Attributes:\n")
    meanings = dict(re.findall(r"^ {4}(\w+): (.*(?:\n {8}.*)*)", attributes, re.MULTILINE))
    yield text
    if "properties" not in schema:
        yield _type(schema)
        return
    rows = ["| Field | Type | Notes |", "|---|---|---|"]
    for name, field in schema["properties"].items():
        notes = field.get("description") or meanings.get(name, "")
        if "default" in field:
            notes += f" Default: `{json.dumps(field['default'])}`."
        elif name not in schema["required"]:
            notes += " Optional."
        cells = (f"`{name}`", _type(field), " ".join(notes.split()).replace("|", r"\|"))
        rows.append(f"| {' | '.join(cells)} |")
    if schema["properties"]:
        yield "\n".join(rows)


def _type(schema: Schema) -> str:
    match schema:
        case {"$ref": reference}:
            name = reference.rpartition("/")[2]
            text = f"[{name}](#{name.lower()})"
        case {"anyOf": choices}:
            text = " or ".join(map(_type, choices))
        case {"enum": values}:
            text = " or ".join(f"`{json.dumps(value)}`" for value in values)
        case {"prefixItems": items}:
            return f"array ({', '.join(map(_type, items))})"
        case {"items": {"anyOf": _} as item}:
            text = f"array of ({_type(item)})"
        case {"items": item}:
            text = f"array of {_type(item)}"
        case {"additionalProperties": dict(value)}:
            text = f"object with values of {_type(value)}"
        case _:
            text = schema.get("type", "any")
    limits = [phrase.format(schema[key]) for key, phrase in LIMITS.items() if key in schema]
    return f"{text} ({', '.join(limits)})" if limits else text


def python_reference() -> Iterator[str]:
    """Yield the paragraphs that make Sphinx render the docstrings of the public interfaces."""
    yield "# Python interfaces"
    yield "This page is generated from the docstrings. Other modules may change in any release."
    for module, introduction in PYTHON_MODULES.items():
        # The other packages export the names of their `api` module themselves.
        yield f"## {module if module == 'node.api' else module.removesuffix('.api')}"
        yield introduction
        options = "   :members:\n"
        if module == "netsim.api":
            # Sphinx describes a class only once.
            options += "   :exclude-members: Body, Header, OperatorError, Send\n"
            yield "`Body`, `Header` and `Send` are the same classes as in [consensus](#consensus)."
            yield "`OperatorError` is the same class as in `node.api`."
        yield f"```{{eval-rst}}\n.. automodule:: {module}\n{options}```"


REFERENCES = {
    "docs/reference/options.md": command_reference,
    "docs/reference/http.md": http_reference,
    "docs/reference/python.md": python_reference,
}
"""The generator of each page, by its path in the site's sources."""
