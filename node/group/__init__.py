"""The results of the games that a group of players has played, and their totals (PROTOCOL 16)."""
