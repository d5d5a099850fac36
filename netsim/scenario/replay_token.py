"""Replay tokens: single-line strings that contain everything needed to repeat a run."""

import base64
import binascii
import re
import zlib
from dataclasses import dataclass

from netsim.scenario.schema import (
    SCENARIO_CHARS_MAX,
    SEED_MAX,
    Scenario,
    ScenarioError,
    format_scenario,
    list_builtin_scenarios,
    load_scenario,
    parse_scenario,
    scenario_hash,
)

PREFIX = "netsim1"
TOKEN_PATTERN = re.compile(rf"{PREFIX}(?::[\w.-]*){{5}}", re.ASCII)
"""Matches every token that `netsim` prints, and nothing that is special to a shell."""


class TokenError(Exception):
    """The token is malformed, or refers to a built-in scenario that is missing or has changed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Token:
    """A parsed replay token.

    `commit` and `python` identify the code and interpreter version of the original run, and
    `digest` is the hash of its trace.
    """

    scenario: Scenario
    seed: int
    commit: str
    python: str
    digest: str


def encode_scenario(scenario: Scenario) -> str:
    """Return the scenario field of a replay token.

    An unmodified built-in scenario is encoded as its name and hash. Any other scenario is embedded
    as compressed TOML.
    """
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
    if len(parts) != 6 or parts[0] != PREFIX or not "".join(parts).isprintable():
        raise TokenError(
            f"{text[:40]!r} is not a token; expected netsim1:SCENARIO:SEED:COMMIT:PYTHON:DIGEST"
        )
    _, scenario_field, seed, commit, python, digest = parts
    if not seed.isdecimal() or len(seed) > len(str(SEED_MAX)):
        raise TokenError(f"{seed[:20]!r} is not a seed")
    return Token(
        scenario=_decode_scenario(scenario_field),
        seed=int(seed),
        commit=commit,
        python=python,
        digest=digest,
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
    except (binascii.Error, zlib.error, UnicodeDecodeError):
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
