"""Flight recorder: records a node's inputs so that its behavior can be replayed."""
