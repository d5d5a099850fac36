"""How a computer or a guest gets a place at a table: the lobby and requests to join."""
