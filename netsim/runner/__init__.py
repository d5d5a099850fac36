"""Scenario runners: single runs, seed sweeps, shrinking, reports and plug-ins."""
