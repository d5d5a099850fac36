"""The randomness beacon that produces the dice rolls (PROTOCOL 11)."""
