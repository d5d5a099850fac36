"""Offline analysis of node recordings, used by `bitcraps log`."""
