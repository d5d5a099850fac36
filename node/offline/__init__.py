"""Reads and moves a data directory while no node is running."""
