"""The running program: a node opens a table, runs it and moves to the next."""
