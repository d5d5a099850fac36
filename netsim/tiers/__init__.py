"""The three simulation tiers: replicas only (core), full nodes (node), and OS processes."""
