"""The versions of the rules that determine a table's state (PROTOCOL 15).

A table keeps the version with which it was founded, and the program executes it under that version.
"""

NEWEST_RULES = 19
"""The rules version of this program, and of every new game.

The handshake, new invites, advertisements, the build id and the version mark contain it. Two
computers play together only if they have the same value.
"""
KNOWN_RULES = range(19, NEWEST_RULES + 1)
"""The rules versions whose tables this program can execute. Test with `version in KNOWN_RULES`.

Stored invites, lobbies, tables, results and proofs are accepted if they have one of these versions.
"""
