"""Single runs, seed sweeps, shrinking and reports."""
