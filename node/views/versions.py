"""The notice that players use different versions of BitCraps."""

from collections import Counter
from collections.abc import Sequence
from typing import TypeAlias

from node.texts import Text, TextValue, Wording

Version: TypeAlias = tuple[int, ...]
"""The rules version and the release's major, minor and patch number, or () if it is unknown."""
NAMES_MAX = 3
"""More players than this are counted instead of named, so that the notice fits on a phone."""


def versions_text(computers: Sequence[tuple[str | Text, Version]]) -> Wording:
    """Return a sentence on who has another version, or "" if all known versions are equal.

    A computer can claim any version, to lure the others into installing a false update. The
    sentence therefore names and recommends a version only if more than half of the computers have
    it. Computers with different rules cannot play together, so it always says who has the older
    ones. It names players instead of saying "you", because guests see it too.

    Args:
        computers: The nickname and version of each computer, starting with this one. Those whose
            version is unknown count too. Phones do not, because anybody can invent them.
    """
    known = [(name, version) for name, version in computers if version]
    if len(counts := Counter(version for _, version in known)) < 2:
        return ""
    newest_rules = max(counts)[0]
    behind = [name for name, version in known if version[0] < newest_rules]
    ((common, count),) = counts.most_common(1)
    outdated = [name for name, version in known if version < common]
    if outdated and 2 * count > len(computers) and common[0] == newest_rules:
        release = ".".join(map(str, common[1:]))
        values = {"release": release, **_listed(outdated)}
        return Text("rules_outdated", values) if behind else Text("release_outdated", values)
    if behind:
        ahead = next(name for name, version in known if version[0] == newest_rules)
        return Text("rules_differ", {"name": ahead, **_listed(behind)})
    own_name, own_version = computers[0]
    others = [name for name, version in known if version != own_version]
    return Text("release_differs", {"name": own_name, **_listed(others)})


def _listed(names: Sequence[str | Text]) -> dict[str, TextValue]:
    counted = Text("versions_players", {"count": len(names)})
    return {"names": tuple(names) if len(names) <= NAMES_MAX else counted, "count": len(names)}
