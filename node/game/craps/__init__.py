"""Craps as a `GameRules` implementation. R1 to R31 cite the rules in `docs/craps.md`."""
