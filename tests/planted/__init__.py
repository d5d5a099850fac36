"""Planted bugs, which show that the simulator can detect real ones: `python -m tests.planted`."""
