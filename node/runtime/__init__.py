"""The runtime of one table: the replica's event loop, events, limits and statistics."""
