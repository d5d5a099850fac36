"""The Simplex BFT consensus engine, without I/O (PROTOCOL 7 to 10)."""
