"""Connectivity checks for `bitcraps doctor` and for "Nobody can connect?" in the lobby."""
