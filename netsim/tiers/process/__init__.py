"""The process tier: real processes on loopback."""
