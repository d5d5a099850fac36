"""Tests of the craps rules."""
