"""Assembles a process from a node, its servers and its user interfaces."""
