"""Mutation testing: disable one check at a time, and verify that some test fails.

Run it with `make mutants`. A mutant is the code with one check disabled, and a test kills the
mutant if it fails on it. `checks` defines what a check is, `targets` lists the modules and their
tests, and `plugin` runs the mutants inside pytest.
"""
