"""A node's roles in a group: `LobbyHost`, `Joiner` and `TableMember`.

Each role opens its own links, reads the facts for the `Driver`, and shows the outcome of a step.
"""
