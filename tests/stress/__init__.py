"""Long crash, flood, catch-up and Byzantine tests: `python -m tests.stress`."""
