"""The node tier: whole programs and phones on a simulated operating system."""
