"""Who gets a seat in a lobby or at a table (PROTOCOL 15.3). `policy.py` has the decisions."""
