"""Replay tokens: single-line strings that contain everything needed to repeat a run.

The fields are `netsim1:SCENARIO:SEED:BUILD:PYTHON:DIGEST`, and then one field `FILE.HASH` for each
plug-in. `BUILD` is the release, and in a checkout also `-COMMIT`. A token identifies plug-ins, but
never contains code.
"""

import base64
import binascii
import re
import zlib
from collections.abc import Mapping, Sequence

import msgspec
from msgspec.structs import replace

from netsim.scenario.parse import parse_scenario
from netsim.scenario.plugin_file import NAME_PATTERN, PluginFile
from netsim.scenario.schema import SCENARIO_CHARS_MAX, SEED_MAX, Scenario, ScenarioError
from netsim.scenario.sources import list_builtin_scenarios, load_scenario
from netsim.scenario.toml_format import format_scenario, scenario_hash
from node.errors import OperatorError

PREFIX = "netsim1"
TOKEN_PATTERN = re.compile(rf"{PREFIX}(?::[\w.-]*){{5,}}", re.ASCII)
"""Matches every token that `netsim` prints, and nothing that is special to a shell."""


class TokenError(OperatorError):
    """The token is malformed, or its built-in scenario or a plug-in is missing or has changed."""


class Token(msgspec.Struct, frozen=True, kw_only=True):
    """A parsed replay token.

    `build` and `python` identify the code and interpreter version of the original run, and
    `digest` is the hash of its trace. `plugins` maps the file name of each plug-in to its hash.
    """

    scenario: Scenario
    seed: int
    build: str
    python: str
    digest: str
    plugins: Mapping[str, str]

    def check_plugins(self, plugins: Sequence[PluginFile]) -> None:
        """Raise `TokenError` unless `plugins` includes those of the original run, unchanged."""
        given = {plugin.name: plugin.digest for plugin in plugins}
        for name, digest in self.plugins.items():
            if name not in given:
                raise TokenError(f"the token needs the plug-in {name}; pass it with --plugin FILE")
            if given[name] != digest:
                raise TokenError(
                    f"the plug-in {name} has changed since the token was created; restore it, or "
                    f"get a new token from `netsim run` with --seed {self.seed}"
                )


def encode_scenario(scenario: Scenario) -> str:
    """Return the scenario field of a replay token.

    An unmodified built-in scenario is encoded as its name and hash. Any other scenario is embedded
    as compressed TOML.
    """
    scenario = replace(scenario, plugins=())  # They have fields of their own.
    content_hash = scenario_hash(scenario)
    if (
        scenario.name in list_builtin_scenarios()
        and scenario_hash(load_scenario(scenario.name)) == content_hash
    ):
        return f"{scenario.name}.{content_hash}"
    compressed = zlib.compress(format_scenario(scenario).encode(), 9)
    return "z." + base64.urlsafe_b64encode(compressed).rstrip(b"=").decode()


def parse_token(text: str) -> Token:
    """Parse a replay token, ignoring whitespace.

    Raises:
        TokenError: The token is malformed, or its scenario cannot be loaded.
    """
    parts = "".join(text.split()).split(":")
    if len(parts) < 6 or parts[0] != PREFIX or not "".join(parts).isprintable():
        raise TokenError(
            f"{text[:40]!r} is neither a directory nor a token; "
            "a token is netsim1:SCENARIO:SEED:BUILD:PYTHON:DIGEST"
        )
    _, scenario_field, seed, build, python, digest, *plugins = parts
    for field in plugins:
        if not re.fullmatch(rf"{NAME_PATTERN}\.[0-9a-f]+", field, re.ASCII):
            raise TokenError(f"{field[:80]!r} is not the name and hash of a plug-in")
    if not seed.isdecimal() or len(seed) > len(str(SEED_MAX)) or int(seed) > SEED_MAX:
        raise TokenError(f"{seed[:20]!r} is not a seed between 0 and {SEED_MAX}")
    return Token(
        scenario=_decode_scenario(scenario_field),
        seed=int(seed),
        build=build,
        python=python,
        digest=digest,
        plugins=dict(field.rsplit(".", 1) for field in plugins),
    )


def _decode_scenario(scenario_field: str) -> Scenario:
    prefix, _, suffix = scenario_field.rpartition(".")
    try:
        if prefix == "z":
            compressed = base64.urlsafe_b64decode(suffix + "=" * (-len(suffix) % 4))
            decompressor = zlib.decompressobj()
            text = decompressor.decompress(compressed, SCENARIO_CHARS_MAX)
            if not decompressor.eof:
                raise TokenError(
                    f"the scenario in the token is damaged or exceeds {SCENARIO_CHARS_MAX:,} bytes"
                )
            return parse_scenario(text.decode(), "token")
    except binascii.Error, zlib.error, UnicodeDecodeError:
        raise TokenError("the scenario in the token is damaged") from None
    except ScenarioError as error:
        raise TokenError(f"the scenario in the token is invalid: {error}") from None
    if prefix not in list_builtin_scenarios():
        raise TokenError(
            f"the token names {scenario_field[:40]!r}, which is not a built-in scenario"
        )
    scenario = load_scenario(prefix)
    if scenario_hash(scenario) != suffix:
        raise TokenError(f"the built-in scenario {prefix} has changed since the token was created")
    return scenario
