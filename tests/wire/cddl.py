"""Check CBOR data against the protocol's CDDL schema (RFC 8610)."""

from functools import cache
from pathlib import Path

import zcbor

CDDL = (Path(__file__).parents[2] / "docs/bitcraps.cddl").read_text(encoding="utf-8")
UNBOUNDED_ITEMS = 1 << 32
"""zcbor needs a limit for the arrays that have none in the schema."""


@cache
def schema_rules() -> dict[str, zcbor.DataTranslator]:
    """Return the rules of the schema by name."""
    return dict(zcbor.DataTranslator.from_cddl(CDDL, UNBOUNDED_ITEMS).my_types)


def matches_rule(rule: str, data: bytes) -> bool:
    """Return True if `data` is valid for the schema's rule of this name."""
    try:
        schema_rules()[rule].validate_str(data)
    except zcbor.CddlValidationError:
        return False
    return True
