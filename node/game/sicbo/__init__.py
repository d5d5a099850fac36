"""Sic bo: a three-dice game in which the next roll decides every bet."""
