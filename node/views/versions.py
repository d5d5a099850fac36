"""The notice that players use different versions of BitCraps (PROTOCOL 14)."""

from collections.abc import Mapping
from typing import TypeAlias

Version: TypeAlias = tuple[int, ...]
"""The rules version, followed by the major, minor and patch number of the release."""
OTHER_RULES_REFUSAL = "your version of BitCraps has other rules; all players need the same version"


def versions_text(versions: Mapping[str, Version]) -> str:
    """Return a sentence that says who should update, or "" if all versions are equal.

    `versions` maps nicknames to versions. The sentence names players instead of saying "you",
    because guests see it too.
    """
    if len(set(versions.values())) < 2:
        return ""
    newest_name, newest = max(versions.items(), key=lambda item: item[1])
    older = {name: version for name, version in versions.items() if version != newest}
    same_rules = all(version[0] == newest[0] for version in older.values())

    def label(version: Version) -> str:
        release = ".".join(map(str, version[1:]))
        return release if same_rules else f"{release}, rules {version[0]}"

    problem = (
        "different versions of BitCraps can slow or stop the game"
        if same_rules
        else "different versions of BitCraps cannot play together"
    )
    names = " and ".join(f"{name} ({label(version)})" for name, version in older.items())
    return (
        f"{problem}: {names} should update to the version that {newest_name} has ({label(newest)})"
    )
