"""The versions of the rules that determine a table's state (PROTOCOL 15).

A table keeps the version with which it was founded, and the program executes it under that version.
"""

NEWEST_RULES = 20
"""The rules version of this program, and of every new game.

The handshake, new invites, advertisements, the build id and the version mark contain it. Two
computers play together only if they have the same value.
"""
KNOWN_RULES = range(19, NEWEST_RULES + 1)
"""The rules versions whose tables this program can execute. Test with `version in KNOWN_RULES`.

Stored invites, lobbies, tables, results and proofs are accepted if they have one of these versions.
"""
SEAT_MOVES_RULES = 20
"""From this rules version on, a restored seat moves to the new member with its chips and bets."""
PACKAGED_GAMES_RULES = 20
"""From this rules version on, a table can play a game from a package."""
RELEASES = {
    3: "0.1.0",
    9: "0.2.0",
    12: "0.3.0",
    15: "0.4.0",
    18: "0.5.0",
    19: "0.6.0",
    20: "0.7.0",
}
"""The first release with each rules version. The versions in between were never released."""


def release_of(version: int) -> str:
    """Name the program that has a rules version, for a message such as "open it with …"."""
    if version in RELEASES:
        return f"BitCraps {RELEASES[version]}"
    later = [release for rules, release in RELEASES.items() if rules > version]
    if not later:
        return "a newer version of BitCraps"
    return f"the development version of BitCraps that made it, from before {later[0]}"
