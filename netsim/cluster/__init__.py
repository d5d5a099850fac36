"""In-memory clusters of replicas on a discrete-event loop."""
