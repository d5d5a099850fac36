"""Byzantine node behaviours."""
