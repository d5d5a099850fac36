"""The files in a node's data directory: journal, keys, configuration and table file."""
