"""Deterministic, seed-driven simulator for testing BitCraps tables under injected faults."""
