"""The Simplex BFT consensus coordinator, without I/O (PROTOCOL 7 to 10)."""
