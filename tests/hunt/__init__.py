"""`make hunt`: try new seeds of the tests and of the scenarios for a given time."""
