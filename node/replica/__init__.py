"""The deterministic core of a node, which performs no I/O.

A replica takes messages, player operations and the time as input, and returns effects for the
runtime or the simulator to perform.
"""
