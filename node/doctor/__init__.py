"""Connectivity checks for `bitcraps doctor`."""
