"""The core tier: replicas without I/O."""
