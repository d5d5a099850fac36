"""The machine-checked proof of `netsim/checkers/specification.py`, and a bounded search."""
