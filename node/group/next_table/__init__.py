"""The way from a lobby or a table to the next table (PROTOCOL 15.4 to 15.6).

Start with `states.py` and `machine.py`. In each step, the machine gets a snapshot of the facts
(`facts.py`) and at most one command (`commands.py`), and returns effects (`effects.py`). Its state
and that snapshot make up a `Situation`. The node's vote, its messages (`outgoing.py`) and its
screen (`view.py`) all follow from the situation.

This package does no I/O and reads no clock. Times are monotonic, in milliseconds.
"""
