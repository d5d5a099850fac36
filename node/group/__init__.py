"""Admit players to a group, and move the group from one table to the next (PROTOCOL 15).

Three folders hold the decisions. They do no networking and read no clock.

- `admission` decides who gets a seat.
- `next_table` is the state machine that leads from a lobby or a table to the next table.
- `autopilot` gives that machine the commands of an owner who is absent.

`driver.py` has the one loop that runs all three. It gets its facts from the node's role in the
group, which is that of a lobby's host, of a joiner or of a table's member (`roles`).
`open_group.py` holds what outlasts a table, such as the roster and the links to the peers.
"""
