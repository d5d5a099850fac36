"""Long-running crash, flood and catch-up tests."""
