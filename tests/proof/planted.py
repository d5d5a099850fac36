"""Bugs in the specification, each of which must break the proof and a guarantee."""

from msgspec.structs import replace

from netsim.checkers import specification as spec
from netsim.checkers.specification import MEMORY, NOTARIZE, STEPS, Condition, Step


def with_conditions(name: str, *conditions: Condition) -> dict[str, Step]:
    """Return the specification's steps, with other conditions for the step `name`."""
    return {**STEPS, name: replace(STEPS[name], conditions=conditions)}


def without(name: str, removed: Condition) -> dict[str, Step]:
    """Return the specification's steps, without one condition of the step `name`."""
    return with_conditions(name, *(kept for kept in STEPS[name].conditions if kept is not removed))


BUGS = {
    "two blocks in a view": without("sign notarize", spec.ONE_BLOCK_PER_VIEW),
    "skips not checked": without("sign notarize", spec.SKIPS_ARE_NULLIFIED),
    "any block after a seal": without("sign notarize", spec.TAILS_FOLLOW_SEAL),
    "finalize after nullify": without("sign finalize", spec.NO_NULLIFY_VOTE),
    "nullify after finalize": without("sign nullify", spec.NO_FINALIZE_VOTE),
    "send before store": with_conditions("send notarize", spec.held_in(MEMORY, NOTARIZE)),
    "reveal when notarized": with_conditions("reveal", spec.IS_NOTARIZED),
}
