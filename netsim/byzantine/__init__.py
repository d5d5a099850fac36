"""Byzantine node behaviors."""
