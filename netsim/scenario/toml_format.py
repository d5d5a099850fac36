"""Write a scenario as TOML, for saved runs, replay tokens and shrunk scenarios."""

import json
from collections.abc import Sequence
from functools import cache
from hashlib import blake2b
from typing import Any

import msgspec

from netsim.scenario.schema import Scenario, to_dict


def format_scenario(scenario: Scenario) -> str:
    """Format a scenario as TOML that parses to an equal scenario. Defaults are omitted."""
    blocks, nested = [], []
    for name, value in msgspec.structs.asdict(scenario).items():
        if isinstance(value, msgspec.Struct):
            blocks += [f"[{name}]\n{keys}"] if (keys := _format_keys(value)) else []
        elif isinstance(value, tuple) and name != "plugins":
            blocks += [f"[[{name}]]\n{_format_keys(entry)}" for entry in value]
        else:
            continue
        nested.append(name)
    return "\n".join((_format_keys(scenario, nested), *blocks))


def scenario_hash(scenario: Scenario) -> str:
    """Return a short hash of a scenario's content, including its default values."""
    text = json.dumps(to_dict(scenario), sort_keys=True, separators=(",", ":"))
    return blake2b(text.encode(), digest_size=6).hexdigest()


def _format_keys(section: msgspec.Struct, skipped: Sequence[str] = ()) -> str:
    """Return a section's keys as TOML lines, omitting `skipped` and keys with default values.

    The keys `format` and `at` are written even if they have their default.
    """
    defaults = _defaults_of(type(section))
    # These values are written alike in JSON and TOML, except that TOML needs DEL escaped.
    return "".join(
        f"{key} = {json.dumps(value, ensure_ascii=False)}\n".replace("\x7f", "\\u007f")
        for key, value in to_dict(section).items()
        if key not in skipped and (key in {"format", "at"} or value != defaults.get(key, ...))
        if value is not None
    )


@cache
def _defaults_of(kind: type[msgspec.Struct]) -> dict[str, Any]:
    fields = [field for field in msgspec.structs.fields(kind) if not field.required]
    return {field.encode_name: msgspec.to_builtins(field.default, enc_hook=str) for field in fields}
