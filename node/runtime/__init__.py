"""The running node: event loop around the replica, control API, statistics and logging."""
