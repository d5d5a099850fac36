"""The notice that players use different versions of BitCraps."""

from collections import Counter
from collections.abc import Sequence
from typing import TypeAlias

from node.texts import Text, TextValue, Wording

Version: TypeAlias = tuple[int, ...]
"""The rules version and the release's major, minor and patch number, or () if it is unknown."""
OTHER_RULES_REFUSAL = "your version of BitCraps has other rules; all players need the same version"
NAMES_MAX = 3
"""More players than this are counted instead of named, so that the notice fits on a phone."""


def versions_text(computers: Sequence[tuple[str | Text, Version]]) -> Wording:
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
    ((common, count),) = counts.most_common(1)
    outdated = [name for name, version in known if version < common]
    if outdated and 2 * count > len(computers):
        release = ".".join(map(str, common[1:]))
        values = {"release": release, **_listed(outdated)}
        if has_same_rules:
            return Text("release_outdated", values)
        return Text("rules_outdated", values)
    own_name, own_version = computers[0]
    others = [name for name, version in known if version != own_version]
    values = {"name": own_name, **_listed(others)}
    return Text("release_differs", values) if has_same_rules else Text("rules_differ", values)


def _listed(names: Sequence[str | Text]) -> dict[str, TextValue]:
    counted = Text("versions_players", {"count": len(names)})
    return {"names": tuple(names) if len(names) <= NAMES_MAX else counted, "count": len(names)}
