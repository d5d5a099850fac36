"""Benchmarks, some of which compare BitCraps with other libraries.

Run each one as `python -m bench.NAME`. Results are in `docs/performance.md`.
"""
