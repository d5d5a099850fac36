"""What a node does for an owner who is absent. `autopilot.py` makes every automatic click.

This package does no I/O and reads no clock. Times are monotonic, in milliseconds.
"""
