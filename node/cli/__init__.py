"""The `bitcraps` command-line interface, with one module for each group of related commands."""
