"""The names of simulated players. One who changes their name keeps it as the start of the new."""

import re

_RENAMED = re.compile(r" v(\d+)")


def renames_in(nickname: str) -> int:
    """Return how often a player has changed their name to arrive at `nickname`."""
    return sum(map(int, _RENAMED.findall(nickname)))


def first_name(nickname: str) -> str:
    """Return the nickname that a device would have if its player had never changed their name."""
    return _RENAMED.sub("", nickname)


def next_name(nickname: str) -> str:
    """Return a name for the same player that nobody has used."""
    return f"{first_name(nickname)} v{renames_in(nickname) + 1}"
