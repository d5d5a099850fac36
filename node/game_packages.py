"""Finds what installed packages offer under an entry point group (docs/writing-a-game.md).

A name from a peer or a file only selects among the entry points. It never becomes an import path.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import cache
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from importlib.metadata import EntryPoint

GAMES_GROUP = "bitcraps.games"
REFERENCES_GROUP = "bitcraps.references"


class PackageError(Exception):
    """An installed package cannot be used. The message is a clause that gives the reason."""


class Offer(NamedTuple):
    """An entry point, with the name and the version of the package that declares it."""

    package: str
    version: str
    entry_point: EntryPoint


@cache
def offers_in(group: str) -> Mapping[str, Sequence[Offer]]:
    """Return the entry points of a group by name, in alphabetical order. No package is imported."""
    from importlib.metadata import distributions  # Tables of the built-in games start without it.

    found: dict[str, dict[str, Offer]] = {}
    for package in distributions():
        with suppress(ValueError, TypeError):  # Its metadata is malformed.
            for entry_point in package.entry_points.select(group=group):
                offer = Offer(package.name, package.version, entry_point)
                # If a package is on the path twice, Python imports the first.
                found.setdefault(entry_point.name, {}).setdefault(offer.package, offer)
    return {name: [*found[name].values()] for name in sorted(found)}


def load_offer(offers: Sequence[Offer]) -> object:
    """Import the object of the only entry point with one name. Raises `PackageError`."""
    if len(offers) > 1:
        raise PackageError("several packages use this name, so uninstall all but one")
    try:
        return offers[0].entry_point.load()
    except (Exception, SystemExit) as error:
        raise PackageError(f"importing it raised {error!r}") from error
