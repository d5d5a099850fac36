"""The node's way from one table to the next."""
