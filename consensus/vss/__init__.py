"""Hash-based verifiable secret sharing: dealings, reveals and the keys for them."""
