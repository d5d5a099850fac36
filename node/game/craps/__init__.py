"""Craps as a `GameRules` implementation. R1 to R32 cite the rules in `docs/craps.md`."""
