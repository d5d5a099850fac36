"""The server for guests, who play in a phone's browser."""
