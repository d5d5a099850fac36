"""The three ways to run a scenario: core, node and process."""
