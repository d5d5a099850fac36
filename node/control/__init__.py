"""The API of a node, and the local socket that carries it."""
