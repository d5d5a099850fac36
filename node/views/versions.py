"""The notice that players use different versions of BitCraps (PROTOCOL 14)."""

from collections import Counter
from collections.abc import Sequence
from typing import TypeAlias

from node.views.wording import join_names

Version: TypeAlias = tuple[int, ...]
"""The rules version and the release's major, minor and patch number, or () if it is unknown."""
OTHER_RULES_REFUSAL = "your version of BitCraps has other rules; all players need the same version"
NAMES_MAX = 3
"""More players than this are counted instead of named, so that the notice fits on a phone."""


def versions_text(computers: Sequence[tuple[str, Version]]) -> str:
    """Return a sentence on who has another version, or "" if all known versions are equal.

    A computer can claim any version, to lure the others into installing a false update. The
    sentence therefore names and recommends a version only if more than half of the computers have
    it. It names players instead of saying "you", because guests see it too.

    Args:
        computers: The nickname and version of each computer, starting with this one. Those whose
            version is unknown count too. Phones do not, because anybody can invent them.
    """
    known = [(name, version) for name, version in computers if version]
    if len(counts := Counter(version for _, version in known)) < 2:
        return ""
    has_same_rules = len({version[0] for version in counts}) == 1
    problem = (
        "different versions of BitCraps can slow or stop the game"
        if has_same_rules
        else "different versions of BitCraps cannot play together"
    )
    ((common, count),) = counts.most_common(1)
    outdated = [name for name, version in known if version < common]
    if outdated and 2 * count > len(computers):
        release = ".".join(map(str, common[1:]))
        return f"{problem}: {_listed(outdated)} should update to {release}, like most computers"
    own_name, own_version = computers[0]
    others = [name for name, version in known if version != own_version]
    verb = "does" if len(others) == 1 else "do"
    return f"{problem}: {_listed(others)} {verb} not have the same version as {own_name}"


def _listed(names: Sequence[str]) -> str:
    return join_names(names) if len(names) <= NAMES_MAX else f"{len(names)} players"
