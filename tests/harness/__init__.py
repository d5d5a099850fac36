"""Harnesses that both tests and benchmarks use. They do not depend on pytest."""
