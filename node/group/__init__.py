"""The results of a group's games, and the standings that they add up to (PROTOCOL 16)."""
