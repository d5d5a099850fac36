"""How much of a table a screen lists."""

from typing import NamedTuple


class Sizes(NamedTuple):
    """The lengths at which a screen cuts its lists off. The defaults are the real ones.

    Attributes:
        rail: The players around the table. More than these are a crowd.
        rolls: The recent rolls.
        names: The winners of a roll in a crowd, and those of a finale.
        page: The players on one page of a search.
        leaders: The first rows of a crowd's report.
    """

    rail: int = 16
    rolls: int = 24
    names: int = 3
    page: int = 20
    leaders: int = 10


SMALL_SIZES = Sizes(rail=2, rolls=2, names=2, page=2, leaders=1)
"""The sizes under the limit `small_screens`."""
