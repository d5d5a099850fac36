"""Who plays together: the roster, join requests, the lobby and the next game (PROTOCOL 15)."""
