"""Clients that play at a node: the terminal UI, the web UI and bots."""
