"""Read-only views of a table for display, derived from the replicated state."""
