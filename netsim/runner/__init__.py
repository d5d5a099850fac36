"""Scenario runners: single runs, seed sweeps, shrinking, reports and the planted-bug selftest."""
