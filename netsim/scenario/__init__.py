"""Scenario files: schema, validation, seed resolution and replay tokens."""
