"""Admission: the roster, the join requests, and the lobby that founds a table (PROTOCOL 15)."""
