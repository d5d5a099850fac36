"""Who won: each game's result, its exchange between nodes, and the standings (PROTOCOL 16)."""
