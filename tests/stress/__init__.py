"""Long-running crash, flood and catch-up tests, run by `netsim stress`."""
