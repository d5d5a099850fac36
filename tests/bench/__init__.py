"""Smoke tests for the benchmarks in `bench/` and for the fields that they print."""
